//! Who may use a key.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Principal;
use crate::base::error::ErrorCode;
use crate::base::id::Name;
use crate::base::table::{StoreFault, Tables, rows};
use crate::base::wire::decode;
use crate::format::schema::replicated as schema;
use crate::model::purpose::KeyPurpose;
use crate::state::access::data_grants::DataGrants;
use crate::state::access::policy::{Circumstances, Decision, KeyFacts, Policies, Subject};
use crate::state::access::principals::Rights;
use crate::state::access::{login_roles, policies};
use crate::state::handler::Query;
use crate::state::records::{self, ClientRecord};
use crate::state::{Stop, refuse};

/// The most clients and login roles for which the policies are evaluated.
const EVALUATED: usize = 500;

/// A client or login role that may use a key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyUser {
    /// A client's name, or `ROLE:*` for the subjects of a login role.
    pub label: String,
    /// The decision for each use that is permitted now, or would be after approvals or with a second factor.
    pub uses: BTreeMap<String, Decision>,
}
crate::wire_struct!(KeyUser { label, uses });

/// The clients and login roles that may use a key directly, in a request without attributes. Roles on secrets are not
/// considered.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyUsers {
    /// Login roles, then clients.
    pub users: Vec<KeyUser>,
    /// Whether every candidate was examined.
    pub is_complete: bool,
}
crate::wire_struct!(KeyUsers { users, is_complete });

/// The policy actions that use a key with this purpose.
const fn uses(purpose: KeyPurpose) -> &'static [&'static str] {
    match purpose {
        KeyPurpose::Sign => &["sign"],
        KeyPurpose::Encrypt => &["encrypt", "decrypt"],
        KeyPurpose::Derive => &["derive", "mac"],
        KeyPurpose::Agree => &["decrypt"],
    }
}

pub(crate) fn users_of(tables: &impl Tables, cx: &Query<'_>, name: &Name) -> Result<KeyUsers, Stop> {
    let Some(key) = records::key_named(tables, name)? else {
        return refuse(ErrorCode::NotFound, format!("there is no key named `{name}`"));
    };
    let verbs = uses(key.id.purpose());
    let mut circumstances = Circumstances::of(cx.body, cx.now_ms);
    if !key.id.purpose().protects_data() {
        circumstances.messages = 1;
        circumstances.payload = key.policy.content.name();
    }
    let facts = KeyFacts::of(tables, key)?;
    // Access to a companion or successor is decided on its parent's name.
    let decided_name = facts.name.clone();
    let subject = Subject::Key(facts);
    let policies = Policies::of(tables)?;
    let may_permit = policies::all(tables)?.iter().any(|policy| policy.text.contains("permit"));

    let roles = login_roles::all(tables)?.into_iter().map(|record| {
        Ok::<_, Stop>((format!("{}:*", record.role.name), Rights::of_subject(record.role, cx.client.key)))
    });
    let clients = rows(tables, schema::CLIENTS).map(|row| {
        let client: ClientRecord = decode(&row?.1).map_err(StoreFault::from)?;
        Ok((client.name.to_string(), Rights::of(tables, &client)?))
    });
    let mut users = Vec::new();
    let mut evaluated = 0;
    for candidate in roles.chain(clients) {
        let (label, Rights { asker, data_grants, reader }) = candidate?;
        let principal =
            Principal { asker, grants: DataGrants::new(reader, data_grants), policies: Arc::clone(&policies) };
        let has_role = principal.asker.grants.iter().any(|grant| grant.covers(&decided_name))
            || !principal.grants.on(&subject).is_empty();
        if !has_role && !may_permit {
            continue;
        }
        if evaluated == EVALUATED {
            return Ok(KeyUsers { users, is_complete: false });
        }
        evaluated += 1;
        let mut uses = BTreeMap::new();
        for verb in verbs {
            let decision = principal.case_on_key(verb, &subject)?.decide(&circumstances);
            if decision.is_attainable() {
                uses.insert((*verb).to_owned(), decision);
            }
        }
        users.extend((!uses.is_empty()).then_some(KeyUser { label, uses }));
    }
    Ok(KeyUsers { users, is_complete: true })
}
