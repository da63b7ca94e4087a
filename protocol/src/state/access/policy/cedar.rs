//! Parses and evaluates policies. No other module uses the Cedar crates.
//!
//! The Cedar version is pinned exactly and is part of the state version, because another release might decide
//! differently.

mod dialect;
mod effect;

use std::collections::BTreeSet;

use cedar_policy::{
    ActionConstraint, Authorizer, Context, Decision, Effect, Entities, Entity, EntityId, EntityTypeName, EntityUid,
    Policy, PolicyId, PolicySet, PrincipalConstraint, Request, ResourceConstraint, Response, RestrictedExpression,
};

pub(crate) use self::dialect::Dialect;
use self::dialect::Language;
pub(super) use self::effect::{Effect as StatementEffect, Membership};
use super::facts::{Asker, Circumstances, Subject, calendar};
use super::{Approval, Fault, Findings};
use crate::base::table::StoreFault;
use crate::command::request::{DataRole, Role};
use crate::format::v1::key_facts::KeyFacts;

/// Separates the policy name from the statement number in a Cedar policy id. Names cannot contain it.
const SEPARATOR: char = '#';
/// The annotation that names a statement. It identifies a built-in role; in stored policies it is only documentation.
const ID: &str = "id";
/// The annotation that names the approval that overrides a `forbid`.
const APPROVAL: &str = "approval";
/// The annotation that lets a second factor override a `forbid`.
const SECOND_FACTOR: &str = "second_factor";
/// The only valid value of `@second_factor`.
const REQUIRED: &str = "required";
/// Every known annotation.
pub(super) const ANNOTATIONS: [&str; 3] = [ID, APPROVAL, SECOND_FACTOR];
/// The action group of state changes, which can require approvals or a second factor.
const CHANGES: &str = "changes";
/// The action group for uses of keys that protect data, which can require approvals or a second factor.
const DATA: &str = "data";
/// The action of signing, the only one outside [`CHANGES`] and [`DATA`] that can require approvals or a second factor.
const SIGN: &str = "sign";

/// The conditions under which a `forbid` is waived. All of them must be met.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Waiver {
    approval: Option<Approval>,
    second_factor: bool,
}

/// The byte offset of the first `@approval` or `@second_factor` in a policy, or 0.
pub(super) fn waiver_offset(text: &str) -> usize {
    let places = [APPROVAL, SECOND_FACTOR].map(|name| text.find(&format!("@{name}")));
    places.into_iter().flatten().min().unwrap_or(0)
}

impl Language {
    /// A statement's waiver: `None` if it has neither annotation, or an error message if they are invalid.
    fn waiver(&self, policy: &Policy) -> Option<Result<Waiver, String>> {
        let approval = policy.annotation(APPROVAL);
        let factor = policy.annotation(SECOND_FACTOR);
        (approval.is_some() || factor.is_some()).then(|| self.parse_waiver(policy, approval, factor))
    }

    /// Whether a `forbid` of this action can be waived: only signing, uses of data keys and state changes can.
    fn is_waivable(&self, action: &EntityUid) -> bool {
        let groups = [SIGN, DATA, CHANGES].map(|name| uid(&self.action, name));
        groups.iter().any(|group| action == group || self.actions.is_ancestor_of(group, action))
    }

    fn parse_waiver(&self, policy: &Policy, approval: Option<&str>, factor: Option<&str>) -> Result<Waiver, String> {
        if policy.effect() != Effect::Forbid {
            return Err(
                "`@approval` and `@second_factor` belong before a `forbid`: they state what overrides it".to_owned()
            );
        }
        if !names_only(policy, |action| self.is_waivable(action)) {
            let message = "only uses of keys and changes wait for approvals or take a second factor, and reads never do. \
                 Name only actions that are Action::\"sign\", in Action::\"data\" or in Action::\"changes\"";
            return Err(message.to_owned());
        }
        if let Some(text) = factor.filter(|text| *text != REQUIRED) {
            return Err(format!(
                "`@second_factor(\"{text}\")` is not valid; the only valid form is `@second_factor(\"{REQUIRED}\")`"
            ));
        }
        let approval = approval.map(|text| Approval::parse(text).ok_or_else(|| invalid_approval(text))).transpose()?;
        Ok(Waiver { approval, second_factor: factor.is_some() })
    }
}

/// Whether a statement's scope names specific actions, all of which satisfy `kind`.
fn names_only(policy: &Policy, kind: impl Fn(&EntityUid) -> bool) -> bool {
    match policy.action_constraint() {
        ActionConstraint::Any => false,
        ActionConstraint::Eq(one) => kind(&one),
        ActionConstraint::In(some) => some.iter().all(kind),
    }
}

fn invalid_approval(text: &str) -> String {
    format!(
        "`@approval(\"{text}\")` is not valid: write `@approval(\"2 of custodians\")`, optionally with `, requester counts`, \
         `, second factor` and `, within 3d`, in this order"
    )
}

fn uid(kind: &EntityTypeName, id: &str) -> EntityUid {
    EntityUid::from_type_name_and_id(kind.clone(), EntityId::new(id))
}

/// One statement of a policy, with its scope constraints.
#[derive(Debug, Clone)]
pub(super) struct Statement {
    /// The schema that the statement was validated against.
    language: &'static Language,
    policy: Policy,
    principal: PrincipalConstraint,
    action: ActionConstraint,
    resource: ResourceConstraint,
    /// Whether the statement reads `context`, so that its result can differ between requests.
    reads_context: bool,
    /// The statement's waiver. An invalid one waives nothing.
    waiver: Option<Result<Waiver, String>>,
}

impl Statement {
    fn new(language: &'static Language, policy: &Policy, id: &str) -> Result<Self, String> {
        let policy = policy.new_id(PolicyId::new(id));
        let tree = policy.to_json().map_err(|error| error.to_string())?.to_string();
        Ok(Self {
            principal: policy.principal_constraint(),
            action: policy.action_constraint(),
            resource: policy.resource_constraint(),
            // A string literal cannot match, because its quotes would be escaped.
            reads_context: tree.contains(r#"{"Var":"context"}"#),
            waiver: language.waiver(&policy),
            language,
            policy,
        })
    }

    /// The error message, if the statement's waiver is invalid.
    pub(super) fn fault(&self) -> Option<&str> {
        self.waiver.as_ref()?.as_ref().err().map(String::as_str)
    }

    /// The approval that the statement's waiver requires.
    pub(super) fn approval(&self) -> Option<&Approval> {
        self.waiver.as_ref()?.as_ref().ok()?.approval.as_ref()
    }

    /// The name of the statement's policy, if it is a `permit` in a stored one.
    pub(super) fn permitting_policy(&self) -> Option<String> {
        let is_permit = self.policy.effect() == Effect::Permit;
        Some(owner(self.policy.id())).filter(|policy| is_permit && !policy.starts_with(super::BUILT_IN))
    }

    fn covers_action(&self, scope: &Scope) -> bool {
        match &self.action {
            ActionConstraint::Any => true,
            ActionConstraint::Eq(one) => *one == scope.action,
            ActionConstraint::In(groups) => groups.iter().any(|group| scope.is_in(&scope.action, group)),
        }
    }

    /// Whether the statement may forbid the scope's action to its principal, on any resource. Roles depend on the
    /// resource; groups do not.
    pub(super) fn may_forbid(&self, scope: &Scope) -> bool {
        let is_for_others = match &self.principal {
            PrincipalConstraint::Eq(other) => *other != scope.principal,
            PrincipalConstraint::In(group) => {
                *group.type_name() == scope.language.group && !scope.entities.is_ancestor_of(group, &scope.principal)
            }
            _ => false,
        };
        self.policy.effect() == Effect::Forbid && self.covers_action(scope) && !is_for_others
    }

    /// Whether the statement applies to the subjects of login roles. A stored `permit` must name a group, because one
    /// for every client or for a role was not written with outsiders in mind.
    pub(super) fn applies_to_logins(&self) -> bool {
        let names_group = match &self.principal {
            PrincipalConstraint::In(group) | PrincipalConstraint::IsIn(_, group) => {
                *group.type_name() == self.language.group
            }
            PrincipalConstraint::Any | PrincipalConstraint::Eq(_) | PrincipalConstraint::Is(_) => false,
        };
        names_group || self.policy.effect() == Effect::Forbid || owner(self.policy.id()).starts_with(super::BUILT_IN)
    }

    /// Whether the statement's constraints match `scope`.
    fn applies_to(&self, scope: &Scope) -> bool {
        // A permit grants only actions of its own schema, and nothing if it has a waiver, which `check` refuses.
        let is_later_action = self.language.actions.get(&scope.action).is_none();
        if self.policy.effect() == Effect::Permit && (is_later_action || self.waiver.is_some()) {
            return false;
        }
        self.covers_action(scope) && self.covers_principal(scope) && self.covers_resource(scope)
    }

    fn covers_principal(&self, scope: &Scope) -> bool {
        let principal = &scope.principal;
        match &self.principal {
            PrincipalConstraint::Any => true,
            PrincipalConstraint::Eq(other) => principal == other,
            PrincipalConstraint::In(group) => scope.is_in(principal, group),
            PrincipalConstraint::Is(kind) => principal.type_name() == kind,
            PrincipalConstraint::IsIn(kind, group) => principal.type_name() == kind && scope.is_in(principal, group),
        }
    }

    fn covers_resource(&self, scope: &Scope) -> bool {
        let resource = &scope.resource;
        match &self.resource {
            ResourceConstraint::Any => true,
            ResourceConstraint::Eq(other) => resource == other,
            ResourceConstraint::In(group) => scope.is_in(resource, group),
            ResourceConstraint::Is(kind) => resource.type_name() == kind,
            ResourceConstraint::IsIn(kind, group) => resource.type_name() == kind && scope.is_in(resource, group),
        }
    }
}

/// The principal, action and resource of a request, as Cedar entities.
#[derive(Debug, Clone)]
pub(super) struct Scope {
    language: &'static Language,
    principal: EntityUid,
    action: EntityUid,
    resource: EntityUid,
    entities: Entities,
}

impl Scope {
    /// Builds the Cedar entities of a request. Returns `None` if the schema does not know the action.
    pub(super) fn new(
        dialect: &'static Dialect,
        asker: &Asker,
        data_roles: &BTreeSet<DataRole>,
        verb: &str,
        subject: &Subject,
    ) -> Result<Option<Self>, StoreFault> {
        let language = dialect.language()?;
        let action = uid(&language.action, verb);
        let Some(known) = language.actions.get(&action) else { return Ok(None) };
        let groups = asker.groups.iter().map(|group| uid(&language.group, group.as_str()));
        let roles = asker.roles(subject).into_iter().map(Role::name).chain(data_roles.iter().map(|role| role.name()));
        let roles = roles.map(|role| uid(&language.role, role));
        let principal = uid(&language.client, asker.name.as_str());
        let name = ("name".to_owned(), text(asker.name.as_str()));
        let client = Entity::new_with_tags(principal.clone(), [name], groups.chain(roles), []);
        let (resource, about) = match subject {
            Subject::Key(key) => (uid(&language.key, key.name.as_str()), key_entity(dialect, &language.key, key)?),
            Subject::Cluster(name) => {
                let cluster = uid(&language.cluster, name.as_str());
                let attributes = [("name".to_owned(), text(name.as_str()))];
                let about = Entity::new_with_tags(cluster.clone(), attributes, [], []);
                (cluster, about.map_err(|e| impossible(&e))?)
            }
        };
        let entities = [client.map_err(|e| impossible(&e))?, about, known.clone()];
        let entities = Entities::from_entities(entities, None).map_err(|e| impossible(&e))?;
        Ok(Some(Self { language, principal, action, resource, entities }))
    }

    /// Cedar's `in` operator: whether `entity` is `group` or one of its descendants.
    fn is_in(&self, entity: &EntityUid, group: &EntityUid) -> bool {
        entity == group || self.entities.is_ancestor_of(group, entity)
    }
}

/// The fault for an error that cannot occur: facts are plain strings, numbers and entity names, which need no
/// evaluation.
fn impossible(error: &impl std::fmt::Display) -> StoreFault {
    StoreFault(format!("cannot convert the facts of a request for Cedar: {error}"))
}

fn text(text: &str) -> RestrictedExpression {
    RestrictedExpression::new_string(text.to_owned())
}

fn number(number: usize) -> RestrictedExpression {
    RestrictedExpression::new_long(i64::try_from(number).unwrap_or(i64::MAX))
}

fn key_entity(dialect: &Dialect, kind: &EntityTypeName, key: &KeyFacts) -> Result<Entity, StoreFault> {
    let attributes = [
        ("name", text(key.name.as_str())),
        ("purpose", text(key.purpose_name())),
        ("suite", text(key.key_suite().name())),
        ("state", text(key.state.map_or("missing", crate::model::lifecycle::KeyState::name))),
        ("threshold", number(key.threshold)),
        ("class", text(key.class.map_or("none", crate::model::class::KeyClass::name))),
        ("signs", text(key.signs)),
    ];
    let origin = dialect.has_origin.then(|| ("origin", text(key.origin().name())));
    let attributes = attributes.into_iter().chain(origin).map(|(name, value)| (name.to_owned(), value));
    let tags = key.own_tags().map(|(name, value)| (name.clone(), text(value)));
    Entity::new_with_tags(uid(kind, key.name.as_str()), attributes, [], tags).map_err(|e| impossible(&e))
}

/// Statements that are evaluated together.
#[derive(Debug, Clone)]
struct StatementSet {
    /// The statements that cannot be waived.
    binding: PolicySet,
    /// The `forbid`s with a waiver, each in a set of its own.
    waivable: Vec<(Waiver, PolicySet)>,
}

impl StatementSet {
    fn new<'a>(statements: impl IntoIterator<Item = &'a Statement>) -> Result<Self, StoreFault> {
        let mut binding = Vec::new();
        let mut waivable = Vec::new();
        for statement in statements {
            match &statement.waiver {
                Some(Ok(waiver)) => waivable.push((waiver.clone(), policy_set(vec![statement.policy.clone()])?)),
                Some(Err(_)) | None => binding.push(statement.policy.clone()),
            }
        }
        Ok(Self { binding: policy_set(binding)?, waivable })
    }

    fn is_empty(&self) -> bool {
        self.binding.is_empty() && self.waivable.is_empty()
    }

    /// Evaluates the statements in a context.
    fn evaluate(&self, scope: &Scope, entities: &Entities, context: &Context) -> Findings {
        let mut all = evaluate(scope, entities, context.clone(), &self.binding);
        for (waiver, set) in &self.waivable {
            let Findings { forbids, failed, .. } = evaluate(scope, entities, context.clone(), set);
            if waiver.second_factor {
                all.needs_factor.extend(forbids.iter().cloned());
            }
            if let Some(approval) = &waiver.approval {
                all.needs_approval.extend(forbids.into_iter().map(|owner| (owner, approval.clone())));
            }
            all.failed.extend(failed);
        }
        all
    }

    /// The findings if evaluation is impossible: every statement counts as failed.
    fn failed(&self) -> Findings {
        let sets = std::iter::once(&self.binding).chain(self.waivable.iter().map(|(_, set)| set));
        let failed = sets.flat_map(PolicySet::policies).map(|policy| owner(policy.id())).collect();
        Findings { failed, ..Findings::default() }
    }
}

fn policy_set(policies: Vec<Policy>) -> Result<PolicySet, StoreFault> {
    PolicySet::from_policies(policies).map_err(|e| impossible(&e))
}

/// The statements that apply to a scope, with the context-independent ones already evaluated.
#[derive(Debug, Clone)]
pub(super) struct Prepared {
    scope: Scope,
    /// The findings of the statements that do not read the context.
    settled: Findings,
    /// The statements that must be evaluated for each request.
    per_request: StatementSet,
}

impl Prepared {
    pub(super) fn new<'a>(scope: Scope, statements: impl Iterator<Item = &'a Statement>) -> Result<Self, StoreFault> {
        let applicable = statements.filter(|statement| statement.applies_to(&scope));
        let (per_request, settled): (Vec<_>, Vec<_>) = applicable.partition(|statement| statement.reads_context);
        let settled = StatementSet::new(settled)?.evaluate(&scope, &scope.entities, &Context::empty());
        Ok(Self { scope, settled, per_request: StatementSet::new(per_request)? })
    }

    /// The findings, if they do not depend on the circumstances.
    pub(super) fn settled(&self) -> Option<&Findings> {
        (self.per_request.is_empty() || self.settled.denies()).then_some(&self.settled)
    }

    /// Evaluates the remaining statements in these circumstances. Any that cannot be evaluated count as failed.
    pub(super) fn evaluate_in(&self, circumstances: &Circumstances<'_>, path: Option<&str>) -> Findings {
        if let Some(settled) = self.settled() {
            return settled.clone();
        }
        let found = match self.cedar_context(circumstances, path) {
            Ok((entities, context)) => self.per_request.evaluate(&self.scope, &entities, &context),
            Err(_) => self.per_request.failed(),
        };
        self.settled.clone().and(found)
    }

    fn cedar_context(
        &self,
        circumstances: &Circumstances<'_>,
        path: Option<&str>,
    ) -> Result<(Entities, Context), StoreFault> {
        let this = &self.scope.language.request;
        let (date, clock, weekday) = calendar(circumstances.time_ms);
        let pairs = [
            ("date", RestrictedExpression::new_long(date)),
            ("clock", RestrictedExpression::new_long(clock)),
            ("weekday", RestrictedExpression::new_long(weekday)),
            ("payload", text(circumstances.payload)),
            ("messages", number(circumstances.messages)),
            ("request", RestrictedExpression::new_entity_uid(this.clone())),
        ];
        let pairs = pairs.into_iter().chain(path.map(|path| ("path", text(path))));
        let context = Context::from_pairs(pairs.map(|(name, value)| (name.to_owned(), value)));
        let tags = circumstances.attributes.iter().map(|(name, value)| (name.clone(), text(value)));
        let request = Entity::new_with_tags(this.clone(), [], [], tags).map_err(|e| impossible(&e))?;
        let entities = self.scope.entities.clone().add_entities([request], None).map_err(|e| impossible(&e))?;
        Ok((entities, context.map_err(|e| impossible(&e))?))
    }
}

fn evaluate(scope: &Scope, entities: &Entities, context: Context, set: &PolicySet) -> Findings {
    if set.is_empty() {
        return Findings::default();
    }
    let principal = scope.principal.clone();
    let action = scope.action.clone();
    let resource = scope.resource.clone();
    match Request::new(principal, action, resource, context, None) {
        Ok(request) => findings(&Authorizer::new().is_authorized(&request, set, entities)),
        Err(_) => Findings { failed: set.policies().map(|policy| owner(policy.id())).collect(), ..Findings::default() },
    }
}

fn findings(response: &Response) -> Findings {
    let reason: BTreeSet<String> = response.diagnostics().reason().map(owner).collect();
    let failed = response.diagnostics().errors().map(|error| match error {
        cedar_policy::AuthorizationError::PolicyEvaluationError(error) => owner(error.policy_id()),
    });
    let failed = failed.collect();
    match response.decision() {
        Decision::Allow => Findings { permits: reason, failed, ..Findings::default() },
        Decision::Deny => Findings { forbids: reason, failed, ..Findings::default() },
    }
}

/// The name of the policy that a statement belongs to.
fn owner(id: &PolicyId) -> String {
    let id = id.to_string();
    id.split_once(SEPARATOR).map_or(id.as_str(), |(owner, _)| owner).to_owned()
}

/// The type and id of every entity literal in a policy.
pub(super) fn named(text: &str) -> BTreeSet<(String, String)> {
    let Ok(policies) = text.parse::<PolicySet>() else { return BTreeSet::new() };
    let named = policies.policies().flat_map(Policy::entity_literals);
    named.map(|entity| (entity.type_name().to_string(), entity.id().unescaped().to_owned())).collect()
}
