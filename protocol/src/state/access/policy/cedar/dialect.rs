//! The Cedar schema and roles of a state version, and the validation of policies against that schema.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::str::FromStr as _;
use std::sync::OnceLock;

use cedar_policy::ffi::DetailedError;
use cedar_policy::{Entities, EntityTypeName, EntityUid, PolicySet, Schema, ValidationMode, Validator};

use super::{Fault, ID, SEPARATOR, Statement, uid};
use crate::base::table::StoreFault;
use crate::command::request::{DataRole, Role};

/// The id of the only `Request` entity: the request being decided.
const THIS: &str = "this";
/// The text in a schema after which the attributes of a key are listed.
const KEY_ENTITY: &str = "entity Key = {";

/// A schema, compiled on first use, and the roles that go with it.
#[derive(Debug)]
pub(crate) struct Dialect {
    pub(crate) schema: &'static str,
    pub(crate) roles: &'static str,
    /// Whether a key has the attribute `origin`.
    pub(super) has_origin: bool,
    compiled: OnceLock<Result<Language, String>>,
}

impl Dialect {
    pub(crate) const fn new(schema: &'static str, roles: &'static str) -> Self {
        Self { schema, roles, has_origin: false, compiled: OnceLock::new() }
    }

    /// Gives keys the attribute `origin`. It is patched into the text, because a later part of a schema cannot extend
    /// an entity that an earlier part declares.
    pub(crate) const fn with_origin(mut self) -> Self {
        self.has_origin = true;
        self
    }

    /// The compiled schema. Fails only if a built-in schema is invalid, which tests rule out.
    pub(super) fn language(&self) -> Result<&Language, StoreFault> {
        let compiled = self.compiled.get_or_init(|| {
            let origin = if self.has_origin { " origin: String," } else { "" };
            Language::read(&self.schema.replacen(KEY_ENTITY, &format!("{KEY_ENTITY}{origin}"), 1))
        });
        compiled.as_ref().map_err(|error| StoreFault(format!("the schema of policies: {error}")))
    }

    /// Parses the statements of a policy and validates them against the schema in strict mode. `owner` is the name of
    /// the policy, or empty for the built-in roles.
    ///
    /// # Errors
    /// Inner: the first fault, with its position in the text.
    pub(in crate::state::access::policy) fn statements(
        &'static self,
        owner: &str,
        text: &str,
    ) -> Result<Result<Vec<Statement>, Fault>, StoreFault> {
        let language = self.language()?;
        let fault = |error: DetailedError| {
            let at = error.source_locations.first().map_or(0, |label| label.loc.start);
            Ok(Err(Fault::at(text, at, error.message)))
        };
        let set = match PolicySet::from_str(text) {
            Ok(set) => set,
            Err(errors) => return fault(errors.iter().next().map_or_else(|| (&errors).into(), Into::into)),
        };
        if set.num_of_templates() > 0 {
            return Ok(Err(Fault::at(text, 0, "templates are not supported: remove `?principal` and `?resource`")));
        }
        if set.is_empty() {
            return Ok(Err(Fault::at(text, 0, "a policy has at least one statement")));
        }
        let validated = language.validator.validate(&set, ValidationMode::Strict);
        // Warnings flag statements that never apply, and confusable characters. They count as errors except in the
        // built-in roles.
        let warnings = validated.validation_warnings().filter(|_| !owner.is_empty()).map(DetailedError::from);
        if let Some(error) =
            validated.validation_errors().map(DetailedError::from).chain(warnings).min_by_key(innermost)
        {
            return fault(error);
        }
        let mut list = Vec::new();
        for (number, policy) in set.policies().enumerate() {
            let owner = policy.annotation(ID).filter(|_| owner.is_empty()).unwrap_or(owner);
            let statement = Statement::new(language, policy, &format!("{owner}{SEPARATOR}{number}"));
            list.push(statement.map_err(|error| StoreFault(format!("policy `{owner}`: {error}")))?);
        }
        Ok(Ok(list))
    }

    /// The roles that permit an action.
    pub(in crate::state::access::policy) fn roles_for(&self, verb: &str) -> Vec<String> {
        let Ok(language) = self.language() else { return Vec::new() };
        let groups = language.actions.ancestors(&uid(&language.action, verb));
        let names: BTreeSet<String> =
            groups.into_iter().flatten().map(|group| group.id().unescaped().to_owned()).collect();
        let roles = Role::ALL.map(Role::name).into_iter().chain(DataRole::ALL.map(DataRole::name));
        roles.filter(|role| names.contains(*role)).map(str::to_owned).collect()
    }

    /// Whether an action belongs to a group of actions.
    pub(in crate::state::access::policy) fn is_in_group(&self, verb: &str, group: &str) -> bool {
        self.language().is_ok_and(|Language { actions, action, .. }| {
            actions.is_ancestor_of(&uid(action, group), &uid(action, verb))
        })
    }

    /// Whether an action applies to a key. `None` if the schema does not know the action.
    pub(crate) fn is_about_key(&self, verb: &str) -> Option<bool> {
        let language = self.language().ok()?;
        let mut about = language.validator.schema().resources_for_action(&uid(&language.action, verb))?;
        about.next().map(|kind| *kind == language.key)
    }
}

/// Orders errors by position. Of two nested errors the inner one comes first, since it causes the outer one.
fn innermost(error: &DetailedError) -> (usize, Reverse<usize>) {
    let place = error.source_locations.first().map(|label| (label.loc.end, Reverse(label.loc.start)));
    place.unwrap_or((usize::MAX, Reverse(0)))
}

/// A compiled schema.
#[derive(Debug)]
pub(super) struct Language {
    validator: Validator,
    pub(super) actions: Entities,
    pub(super) client: EntityTypeName,
    pub(super) group: EntityTypeName,
    pub(super) role: EntityTypeName,
    pub(super) key: EntityTypeName,
    pub(super) cluster: EntityTypeName,
    pub(super) action: EntityTypeName,
    pub(super) request: EntityUid,
}

impl Language {
    fn read(schema: &str) -> Result<Self, String> {
        let schema = Schema::from_cedarschema_str(schema);
        let (schema, _) = schema.map_err(|error| error.to_string())?;
        let named = |name: &str| EntityTypeName::from_str(name).map_err(|error| error.to_string());
        Ok(Self {
            actions: schema.action_entities().map_err(|error| error.to_string())?,
            validator: Validator::new(schema),
            client: named("Client")?,
            group: named("Group")?,
            role: named("Role")?,
            key: named("Key")?,
            cluster: named("Cluster")?,
            action: named("Action")?,
            request: uid(&named("Request")?, THIS),
        })
    }
}
