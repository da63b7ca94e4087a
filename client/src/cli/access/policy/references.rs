//! What a policy refers to by name. A misspelt name forbids nothing.

use std::collections::BTreeSet;

use symbolon_client::secrets::SecretPath;
use symbolon_client::{Client, Error, Name};
use symbolon_files::escape::excerpt;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::internal::{LOGIN_GROUP_PREFIX, SESSIONS_GROUP};
use symbolon_protocol::policy;

use super::comparisons;
use crate::cli::common::{clients, parse};

/// The id of the only entity of the type `Request`.
pub(crate) const THIS_REQUEST: &str = "this";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Client,
    Group,
    /// A login role, whose sessions policies see as a client and as a group.
    LoginRole,
    Role,
    Key,
    Cluster,
    /// A key or the cluster.
    Resource,
    Request,
    Secret,
}

impl Kind {
    pub(crate) const fn noun(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Group => "group",
            Self::LoginRole => "login role",
            Self::Role => "role",
            Self::Key | Self::Resource => "key",
            Self::Cluster => "cluster",
            Self::Request => "request",
            Self::Secret => "secret",
        }
    }
}

pub(crate) type Reference = (Kind, String);

fn reference(kind: Kind, name: String) -> Reference {
    match (kind, name.strip_prefix(LOGIN_GROUP_PREFIX)) {
        (Kind::Client | Kind::Group, Some(role)) => (Kind::LoginRole, role.to_owned()),
        _ => (kind, name),
    }
}

/// The entities that a policy names, such as `Key::"release"`. Validation has checked its actions.
pub(crate) fn entities(text: &str) -> BTreeSet<Reference> {
    let kinds = [Kind::Client, Kind::Group, Kind::Role, Kind::Key, Kind::Cluster, Kind::Request];
    let known = |(entity_type, name): (String, String)| {
        Some(reference(kinds.into_iter().find(|kind| kind.noun().eq_ignore_ascii_case(&entity_type))?, name))
    };
    policy::named(text).into_iter().filter_map(known).collect()
}

/// The names that a policy compares an attribute with, as in `resource.name == "release"`.
pub(crate) fn compared(text: &str) -> BTreeSet<Reference> {
    comparisons::names(text).into_iter().map(|(kind, name)| reference(kind, name)).collect()
}

fn is_not_found(error: &Error) -> bool {
    error.code() == ErrorCode::NotFound
}

async fn lacks_key(client: &Client, name: &str) -> bool {
    let Ok(name) = Name::new(name) else { return true };
    client.peek_key(&name).await.map_or_else(|error| is_not_found(&error), |key| key.view.name != name)
}

/// Sessions are in the groups of their login role, and a tenant has its group also without a client.
async fn group_names(client: &Client) -> Option<BTreeSet<String>> {
    let mut groups = BTreeSet::from_iter(client.groups().await.ok()?.into_keys());
    groups.extend(client.login_roles().await.into_iter().flatten().flat_map(|record| record.role.groups));
    groups.extend(client.tenants().await.into_iter().flatten().map(|(tenant, _)| tenant.group()));
    Some(groups.iter().map(Name::to_string).chain([SESSIONS_GROUP.to_owned()]).collect())
}

/// All that exist of a kind, if the caller may list them.
async fn listed(client: &Client, kind: Kind) -> Option<BTreeSet<String>> {
    match kind {
        Kind::Client => Some(clients::all(client).await.ok()?.iter().map(|one| one.name.to_string()).collect()),
        Kind::Group => group_names(client).await,
        Kind::LoginRole => Some(client.login_roles().await.ok()?.iter().map(|one| one.role.name.to_string()).collect()),
        _ => None,
    }
}

/// A warning for each thing that a policy refers to and that does not exist. What the caller may not see draws none.
pub(super) async fn warnings(client: &Client, text: &str) -> Vec<String> {
    let references = Vec::from_iter(&entities(text) | &compared(text));
    let cluster = client.trust().genesis().name.to_string();
    let mut warnings = Vec::new();
    for of_kind in references.chunk_by(|one, other| one.0 == other.0) {
        let Some(&(kind, _)) = of_kind.first() else { continue };
        let known = listed(client, kind).await;
        for (_, name) in of_kind {
            let is_missing = match kind {
                Kind::Client | Kind::Group | Kind::LoginRole => known.as_ref().is_some_and(|all| !all.contains(name)),
                Kind::Role => parse::any_role(name).is_err(),
                Kind::Key => lacks_key(client, name).await,
                Kind::Cluster => *name != cluster,
                Kind::Resource => *name != cluster && lacks_key(client, name).await,
                Kind::Request => name != THIS_REQUEST,
                Kind::Secret => match SecretPath::new(name) {
                    Ok(path) => client.show_secret(&path).await.is_err_and(|error| is_not_found(&error)),
                    Err(_) => true,
                },
            };
            let noun = kind.noun();
            let name = excerpt(name);
            let warning = format!("the policy names {noun} `{name}`, which does not exist: check the spelling");
            warnings.extend(is_missing.then_some(warning));
        }
    }
    warnings.dedup();
    warnings
}
