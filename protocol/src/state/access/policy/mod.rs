//! Authorisation: the single policy decision used by `apply`, reads, coordinators and holders (`docs/spec/policy.md`).
//!
//! The default is to deny, a `forbid` overrides a `permit`, and an evaluation error denies. Roles are built-in policies
//! that are always present. A [`Case`] is a client, an action and a resource. That alone settles most decisions. The
//! rest are made per request, because an applicable policy depends on the [`Circumstances`].

mod approval;
mod cedar;
mod confinement;
mod facts;
mod text;
pub(crate) mod widening;

use std::cmp::Ordering;
use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};

use super::policies::{self, PolicyRecord};
use crate::base::error::{Detail, ErrorCode, Refusal};
use crate::base::id::{Digest, Name};
use crate::base::table::{StoreFault, Tables, read};
use crate::command::request::DataRole;
use crate::format::schema::replicated as schema;
use crate::model::tenant::Tenant;
use crate::state::records::{ClusterRecord, FIRST_STATE_VERSION};
use crate::state::rules::{NEWEST, Rules};

pub use self::approval::Approval;
pub(crate) use self::cedar::Dialect;
use self::confinement::Confinement;
pub use self::confinement::TENANT as TENANT_RULE;
pub use self::facts::{Asker, Circumstances, Subject, verb};
pub use self::text::Fault;
pub use crate::format::v1::key_facts::KeyFacts;

/// The action that permits reading the nodes' records of another client's request.
pub const EXPLAIN_ANY: &str = "explain any request";

/// The name prefix of built-in policies. Other names cannot contain a colon.
const BUILT_IN: &str = "role:";

/// The result of evaluating policies: their names, grouped by effect.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Findings {
    permits: BTreeSet<String>,
    forbids: BTreeSet<String>,
    failed: BTreeSet<String>,
    /// The policies that forbid until an approval is given, each with that approval.
    needs_approval: BTreeSet<(String, Approval)>,
    /// The policies that forbid without a second factor.
    needs_factor: BTreeSet<String>,
}

impl Findings {
    fn and(mut self, mut other: Self) -> Self {
        self.permits.append(&mut other.permits);
        self.forbids.append(&mut other.forbids);
        self.failed.append(&mut other.failed);
        self.needs_approval.append(&mut other.needs_approval);
        self.needs_factor.append(&mut other.needs_factor);
        self
    }
    /// Whether the request is denied regardless of any other policy.
    fn denies(&self) -> bool {
        !self.forbids.is_empty() || !self.failed.is_empty()
    }

    /// Whether a second factor or an approval could change the decision.
    fn is_conditional(&self) -> bool {
        !self.denies() && (!self.needs_factor.is_empty() || !self.needs_approval.is_empty())
    }
}

/// A decision, and the policies that determined it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    /// Whether the request is permitted.
    pub permitted: bool,
    /// The determining policies. Empty if the request is denied by default.
    pub policies: BTreeSet<String>,
    /// The approvals that are all needed before the request is permitted.
    pub approvals: BTreeSet<Approval>,
    /// Whether a required second factor is missing.
    pub lacks_factor: bool,
}
crate::wire_struct!(Decision { permitted, policies, approvals, lacks_factor });

/// How restrictive a [`Decision`] is, in ascending order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    Permitted,
    /// Permitted only after approvals or with a second factor.
    Conditional,
    Denied,
}

impl Decision {
    fn permit(policies: BTreeSet<String>) -> Self {
        Self { permitted: true, policies, approvals: BTreeSet::new(), lacks_factor: false }
    }

    fn deny(policies: BTreeSet<String>) -> Self {
        Self { permitted: false, policies, approvals: BTreeSet::new(), lacks_factor: false }
    }

    /// Derives the decision for a request with or without a second factor.
    fn of(findings: Findings, with_factor: bool) -> Self {
        if findings.denies() {
            return Self::deny(findings.forbids.into_iter().chain(findings.failed).collect());
        }
        // Do not ask for approvals or a second factor if the request would be denied anyway.
        if findings.permits.is_empty() {
            return Self::deny(BTreeSet::new());
        }
        let lacks_factor = !with_factor && !findings.needs_factor.is_empty();
        if findings.needs_approval.is_empty() && !lacks_factor {
            return Self::permit(findings.permits);
        }
        let (needs_approval, approvals): (BTreeSet<_>, _) = findings.needs_approval.into_iter().unzip();
        Self {
            permitted: false,
            policies: if lacks_factor { findings.needs_factor } else { needs_approval },
            approvals,
            lacks_factor,
        }
    }

    fn severity(&self) -> Severity {
        if self.permitted {
            Severity::Permitted
        } else if self.lacks_factor || !self.approvals.is_empty() {
            Severity::Conditional
        } else {
            Severity::Denied
        }
    }

    /// Whether the request is permitted, or would be after approvals or with a second factor.
    pub(crate) fn is_attainable(&self) -> bool {
        self.severity() != Severity::Denied
    }

    /// The decision for a request that needs both this decision and `other`: the more restrictive of the two.
    pub(crate) fn and(mut self, mut other: Self) -> Self {
        match self.severity().cmp(&other.severity()) {
            Ordering::Less => other,
            Ordering::Greater => self,
            Ordering::Equal => {
                self.policies.append(&mut other.policies);
                self.approvals.append(&mut other.approvals);
                Self { lacks_factor: self.lacks_factor || other.lacks_factor, ..self }
            }
        }
    }
}

/// A cluster's compiled policies.
#[derive(Debug)]
pub struct Policies {
    dialect: &'static Dialect,
    statements: Vec<cedar::Statement>,
    has_tenants: bool,
}

/// The capacity of the cache of compiled policy sets. A cluster has one set, a simulation several at a time.
const SETS: usize = 8;

/// A state version, and the digest of the stored policies if there are any.
type CacheKey = (u32, Option<Digest>);

/// The cache of compiled policy sets. Compiling is a pure function of the key, so the cache never changes a decision.
static COMPILED: Mutex<VecDeque<(CacheKey, Arc<Policies>)>> = Mutex::new(VecDeque::new());

impl Policies {
    /// Loads the stored policies, with the roles of the cluster's state version.
    ///
    /// # Errors
    /// [`StoreFault`] when they cannot be read or are invalid: they were checked before they were stored.
    pub fn of(tables: &impl Tables) -> Result<Arc<Self>, StoreFault> {
        // Callers outside a node may pass tables that hold only policies.
        let cluster: Option<ClusterRecord> = read(tables, &schema::cluster())?;
        let rules = Rules::of(cluster.map_or(FIRST_STATE_VERSION, |cluster| cluster.state_version))?;
        let key = (rules.version, read::<Digest>(tables, &schema::policy_set())?);
        let sets = || COMPILED.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, known)) = sets().iter().find(|(of, _)| *of == key) {
            return Ok(Arc::clone(known));
        }
        // Read no policies unless the key has their digest: the tables may have changed since, and the key for the
        // built-in roles alone must never map to stored policies.
        let records = if key.1.is_some() { policies::all(tables)? } else { Vec::new() };
        let policies = Arc::new(Self::compile(rules, &records)?);
        let mut sets = sets();
        sets.push_front((key, Arc::clone(&policies)));
        sets.truncate(SETS);
        Ok(policies)
    }

    /// Compiles `records`, with the roles of the newest state version.
    ///
    /// # Errors
    /// [`StoreFault`] when one of them is invalid: [`check`] says why.
    pub fn read(records: &[PolicyRecord]) -> Result<Self, StoreFault> {
        Self::compile(NEWEST, records)
    }

    fn compile(rules: &'static Rules, records: &[PolicyRecord]) -> Result<Self, StoreFault> {
        let damaged = |owner: &str, fault| StoreFault(format!("policy `{owner}` is damaged: {fault}"));
        let dialect = rules.policies;
        let mut statements = dialect.statements("", dialect.roles)?.map_err(|fault| damaged(BUILT_IN, fault))?;
        for PolicyRecord { name, text, .. } in records {
            statements
                .extend(compile_stored(rules, name.as_str(), text)?.map_err(|fault| damaged(name.as_str(), fault))?);
        }
        Ok(Self { dialect, statements, has_tenants: rules.has_tenants })
    }

    /// The groups that approval rules name, including the built-in rules.
    pub fn approving_groups(&self) -> impl Iterator<Item = &Name> {
        self.statements.iter().filter_map(cedar::Statement::approval).map(|approval| &approval.group)
    }

    /// Prepares the decision for a client, an action and a subject.
    ///
    /// # Errors
    /// [`StoreFault`] when the Cedar schema, entities or policy set cannot be built.
    pub fn case(&self, asker: &Asker, verb: &str, subject: &Subject) -> Result<Case, StoreFault> {
        self.case_with((asker, &BTreeSet::new()), verb, subject)
    }

    /// Whether a client may be unable to see some key: it has no role on all of them, or a statement may forbid showing
    /// one.
    ///
    /// # Errors
    /// [`StoreFault`] when the Cedar schema, entities or policy set cannot be built.
    pub fn may_hide_keys(&self, asker: &Asker) -> Result<bool, StoreFault> {
        // Any key will do. Every role includes `show key`.
        let subject = Subject::Key(KeyFacts::missing(asker.name.clone()));
        let scope = cedar::Scope::new(self.dialect, asker, &BTreeSet::new(), "show key", &subject)?;
        let may_forbid = scope.is_none_or(|scope| self.statements.iter().any(|statement| statement.may_forbid(&scope)));
        Ok(may_forbid || self.confining(asker).is_some() || !asker.grants.iter().any(|grant| grant.keys == "*"))
    }

    /// The tenant that confines a client or session.
    pub(crate) fn confining(&self, asker: &Asker) -> Option<Tenant> {
        confinement::tenants_of(asker).next().filter(|_| self.has_tenants)
    }

    /// Prepares the decision for a client, an action and a subject, where the client also has the data roles `roles` on
    /// the subject.
    ///
    /// # Errors
    /// [`StoreFault`] when the Cedar schema, entities or policy set cannot be built.
    pub fn case_with(
        &self,
        (asker, roles): (&Asker, &BTreeSet<DataRole>),
        verb: &str,
        subject: &Subject,
    ) -> Result<Case, StoreFault> {
        let owner = confinement::owning_client(asker).filter(|_| self.has_tenants);
        let scope = cedar::Scope::new(self.dialect, owner.as_ref().unwrap_or(asker), roles, verb, subject)?;
        let is_login = self.has_tenants && confinement::is_login(asker);
        let statements = self.statements.iter().filter(|statement| !is_login || statement.applies_to_logins());
        let prepared = scope.map(|scope| cedar::Prepared::new(scope, statements)).transpose()?;
        let confinement =
            if self.has_tenants { Confinement::of(self.dialect, asker, verb, subject) } else { Confinement::Free };
        let key = match subject {
            Subject::Key(key) => Some(key.name.clone()),
            Subject::Cluster(_) => None,
        };
        Ok(Case {
            dialect: self.dialect,
            client: asker.name.clone(),
            verb: verb.to_owned(),
            key,
            prepared,
            confinement,
        })
    }
}

/// Compiles a stored policy under the oldest schema that accepts it. So a later schema cannot invalidate it, and its
/// `permit`s do not extend to later actions unless its text needs the later schema.
fn compile_stored(
    rules: &'static Rules,
    owner: &str,
    text: &str,
) -> Result<Result<Vec<cedar::Statement>, Fault>, StoreFault> {
    match rules.previous.map(|previous| compile_stored(previous, owner, text)).transpose()? {
        Some(Ok(statements)) => Ok(Ok(statements)),
        Some(Err(_)) | None => rules.policies.statements(owner, text),
    }
}

/// The policies that apply to one client, action and subject, ready to decide requests.
#[derive(Debug, Clone)]
pub struct Case {
    dialect: &'static Dialect,
    client: Name,
    verb: String,
    key: Option<Name>,
    /// `None` if the schema does not know the action, which is then denied.
    prepared: Option<cedar::Prepared>,
    confinement: Confinement,
}

impl Case {
    /// Marks the case as forbidden, because it reaches outside the client's tenant.
    pub(crate) fn outside_tenant(self) -> Self {
        Self { confinement: Confinement::Forbidden(confinement::TENANT), ..self }
    }

    /// Lifts the built-in rules for tenants and sessions from the case.
    pub(crate) fn unconfined(self) -> Self {
        Self { confinement: Confinement::Free, ..self }
    }

    /// Applies the built-in confinement, and evaluates `findings` only if that allows the request. So a confined client
    /// does not learn which policies apply to another tenant's key.
    fn confine(&self, path: Option<&str>, findings: impl FnOnce() -> Findings) -> Findings {
        match self.confinement.forbids(path) {
            Some(rule) => Findings { forbids: BTreeSet::from([rule.to_owned()]), ..Findings::default() },
            None => findings(),
        }
    }

    fn findings(&self, circumstances: &Circumstances<'_>, path: Option<&str>) -> Findings {
        self.confine(path, || match &self.prepared {
            Some(prepared) => prepared.evaluate_in(circumstances, path),
            None => Findings::default(),
        })
    }

    /// Whether the decision is the same for every request.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        match self.confinement {
            Confinement::Free => self
                .prepared
                .as_ref()
                .is_none_or(|prepared| prepared.settled().is_some_and(|findings| !findings.is_conditional())),
            Confinement::Forbidden(_) => true,
            Confinement::PathIn(_) => false,
        }
    }

    /// The decision with or without a second factor, if it does not depend on the other circumstances.
    #[must_use]
    pub fn always(&self, with_factor: bool) -> Option<Decision> {
        let settled = self.prepared.as_ref()?.settled().cloned();
        settled.map(|findings| Decision::of(self.confine(None, || findings), with_factor))
    }

    /// Decides a request.
    #[must_use]
    pub fn decide(&self, circumstances: &Circumstances<'_>) -> Decision {
        self.decide_at(circumstances, None)
    }

    /// Decides a request about the secret or derived key at `path`.
    #[must_use]
    pub fn decide_at(&self, circumstances: &Circumstances<'_>, path: Option<&str>) -> Decision {
        Decision::of(self.findings(circumstances, path), circumstances.with_factor)
    }

    /// Checks that a request is permitted outright: one that needs approvals is refused too. The refusal lists the
    /// determining policies in the detail `policies`.
    ///
    /// # Errors
    /// `permission_denied`, or `second_factor_needed`.
    pub fn check(&self, circumstances: &Circumstances<'_>) -> Result<(), Refusal> {
        let decision = self.decide(circumstances);
        if decision.permitted { Ok(()) } else { Err(self.refusal(decision, None)) }
    }

    /// The approvals that the request needs. Empty if it is permitted outright.
    ///
    /// # Errors
    /// `permission_denied`, or `second_factor_needed`.
    pub fn judge(&self, circumstances: &Circumstances<'_>) -> Result<BTreeSet<Approval>, Refusal> {
        self.judge_at(circumstances, None)
    }

    /// The approvals that a request about the secret or derived key at `path` needs, or its refusal.
    pub(crate) fn judge_at(
        &self,
        circumstances: &Circumstances<'_>,
        path: Option<&str>,
    ) -> Result<BTreeSet<Approval>, Refusal> {
        self.approvals_or_refusal(self.decide_at(circumstances, path), path)
    }

    /// The approvals that a request needs, or its refusal, if only the `forbid`s count and no `permit` is required.
    pub(crate) fn judge_forbids(&self, circumstances: &Circumstances<'_>) -> Result<BTreeSet<Approval>, Refusal> {
        let mut findings = self.findings(circumstances, None);
        findings.permits.insert(BUILT_IN.to_owned());
        self.approvals_or_refusal(Decision::of(findings, circumstances.with_factor), None)
    }

    fn approvals_or_refusal(&self, decision: Decision, path: Option<&str>) -> Result<BTreeSet<Approval>, Refusal> {
        if decision.permitted || !(decision.approvals.is_empty() || decision.lacks_factor) {
            return Ok(decision.approvals);
        }
        Err(self.refusal(decision, path))
    }

    fn refusal(&self, decision: Decision, path: Option<&str>) -> Refusal {
        let refusal = if decision.lacks_factor {
            let Self { client, verb, .. } = self;
            let message =
                format!("to {verb}, client `{client}` must also sign the request with a second credential of its own");
            Refusal::new(ErrorCode::SecondFactorNeeded, message)
        } else {
            Refusal::new(ErrorCode::PermissionDenied, self.denial_message(&decision.policies, path))
        };
        if decision.policies.is_empty() {
            return refusal;
        }
        refusal.with("policies", Detail::List(decision.policies.into_iter().collect()))
    }

    fn denial_message(&self, policies: &BTreeSet<String>, path: Option<&str>) -> String {
        let Self { client, verb, key, .. } = self;
        // The name of a secret's key would reveal to an unauthorised client that the secret exists.
        let key = key.as_ref().filter(|_| !is_about_secret(verb));
        let verb = path.map_or_else(|| verb.clone(), |path| format!("{verb} `{}`", path.escape_debug()));
        if policies.contains(confinement::TENANT) {
            // The key is not named, because the request may have contained only its id.
            return format!("client `{client}` may not {verb}: that is outside its tenant");
        }
        if policies.contains(confinement::SESSION) {
            return format!("a session may not {verb}: that takes the identity of a client");
        }
        let own: Vec<String> =
            policies.iter().filter(|name| !name.starts_with(BUILT_IN)).map(|name| format!("`{name}`")).collect();
        if !own.is_empty() {
            let on = key.map(|name| format!(" with key `{name}`")).unwrap_or_default();
            return format!("client `{client}` may not {verb}{on}: policy {} forbids it", own.join(", "));
        }
        let roles = match self.dialect.roles_for(&self.verb).as_slice() {
            [] => "`admin`".to_owned(),
            roles => roles.iter().map(|role| format!("`{role}`")).collect::<Vec<_>>().join(" or "),
        };
        let on_all = if roles.contains("auditor") { " on `*`" } else { "" };
        let on = key.map_or_else(|| on_all.to_owned(), |name| format!(" on key `{name}`"));
        let on = if is_about_secret(&self.verb) { " for this path".to_owned() } else { on };
        // Every role on a key includes `show key`.
        let roles = if self.verb == "show key" { String::new() } else { format!(" {roles}") };
        format!("client `{client}` may not {verb}: it has no role{roles}{on}, and no policy permits it")
    }
}

/// Checks that a policy parses, fits the newest schema, stays within the limits and has valid approval rules. Returns
/// those rules.
///
/// # Errors
/// Inner: the fault and its position.
pub fn check(text: &str) -> Result<Result<BTreeSet<Approval>, Fault>, StoreFault> {
    check_under(NEWEST, text)
}

/// Validates a policy as [`check`] does, against the schema of the state version of `rules`.
pub(crate) fn check_under(rules: &Rules, text: &str) -> Result<Result<BTreeSet<Approval>, Fault>, StoreFault> {
    if let Err(fault) = text::check_shape(text) {
        return Ok(Err(fault));
    }
    Ok(rules.policies.statements("policy", text)?.and_then(|statements| {
        match statements.iter().find_map(cedar::Statement::fault) {
            Some(reason) => Err(Fault::at(text, cedar::waiver_offset(text), reason)),
            None => Ok(statements.iter().filter_map(cedar::Statement::approval).cloned().collect()),
        }
    }))
}

/// The name and text of each built-in policy, including its comments.
#[must_use]
pub fn built_in() -> Vec<(&'static str, &'static str)> {
    let named = |text: &'static str| {
        let (_, rest) = text.split_once("@id(\"")?;
        Some((rest.split_once('"')?.0, text.trim()))
    };
    NEWEST.policies.roles.split("\n\n").filter_map(named).collect()
}

/// The entities that a policy names, each as its type (`Client`, `Group`, `Role`, `Key`) and name. Empty if the policy
/// does not parse. An entity that does not exist is no error, since it may be created later.
#[must_use]
pub fn named(text: &str) -> BTreeSet<(String, String)> {
    cedar::named(text)
}

/// Whether the action with this name in policies applies to a key. `None` if there is no such action.
#[must_use]
pub fn is_about_key(verb: &str) -> Option<bool> {
    NEWEST.policies.is_about_key(verb)
}

/// Whether an action is about a secret, by its name in policies.
#[must_use]
pub fn is_about_secret(verb: &str) -> bool {
    verb.ends_with(" secret")
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::panic, reason = "tests")]
mod tests;
