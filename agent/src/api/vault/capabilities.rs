//! `sys/capabilities`: what a token may do at a path. That is what its policies say, and without any what the cluster would
//! let it do.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Map, Value};
use symbolon_client::logins::Owner;

use super::access;
use super::call::{Call, Verb};
use super::engine_routes::rights;
use super::error::{Error, Result, bad};
use super::guard::as_usually_spelt;
use super::kv::lookup::secret_path;
use super::mounts;
use super::namespace::Namespace;
use super::need::Need;
use super::reply::Reply;
use super::route::{Endpoint, KeyAction, Route};
use super::token::{Caller, by_accessor};
use crate::auth::acl::{self, Acl, Capabilities, Capability};
use crate::auth::credentials::Bearer;
use crate::auth::delegator::Delegator;
use crate::backend::{Backend, Scope};

const MAX_PATHS: usize = 32;
const VERBS: [(Verb, &[&str]); 5] = [
    (Verb::Read, &["read"]),
    (Verb::List, &["list"]),
    (Verb::Write, &["create", "update"]),
    (Verb::Patch, &["patch"]),
    (Verb::Delete, &["delete"]),
];

async fn need(call: &Call<'_>, verb: Verb, route: &Route<'_>) -> Result<Need> {
    use Verb::{List, Read, Write};
    let mount = route.mount.join("/");
    let (action, target) = match (verb, route.endpoint) {
        // Lists show only what the caller may see.
        (List, Endpoint::Kv("metadata", _) | Endpoint::KvV1 { .. } | Endpoint::ListKeys)
        | (Read, Endpoint::KvConfig | Endpoint::KeysConfig)
        | (Write, Endpoint::Random(_) | Endpoint::Hash(_)) => return Ok(Need::Nothing),
        (_, Endpoint::Kv(word, path)) => (on_secret(verb, word), secret_path(route.mount, path)),
        (Verb::Patch, Endpoint::KvV1 { .. }) => return Ok(Need::Impossible),
        (_, Endpoint::KvV1 { path, .. }) => (on_secret(verb, "data"), secret_path(route.mount, path)),
        (_, Endpoint::Key(id, action)) => (on_key(action), Scope::new(&mount, "transit").name(id)?.to_string()),
        (_, Endpoint::Engine(path)) => return Box::pin(rights::need(call, verb, &mount, path)).await,
        _ => return Ok(Need::Impossible),
    };
    Ok(action.map_or(Need::Impossible, |action| Need::Action(action, target)))
}

fn on_secret(verb: Verb, word: &str) -> Option<&'static str> {
    use Verb::{Delete, Patch, Read, Write};
    Some(match (verb, word) {
        (Read, "data" | "subkeys") => "read secret",
        (Read, "metadata") => "show secret",
        (Write | Patch, "data" | "metadata") => "write secret",
        (Delete, "data" | "metadata") | (Write, "delete" | "undelete" | "destroy") => "delete secret",
        _ => return None,
    })
}

const fn on_key(action: KeyAction<'_>) -> Option<&'static str> {
    Some(match action {
        KeyAction::Create => "create key",
        KeyAction::Read | KeyAction::ExportPublic { .. } | KeyAction::Verify(_) => "show key",
        KeyAction::Delete | KeyAction::Trim => "destroy key",
        KeyAction::Configure => "set key policy",
        KeyAction::Rotate => "rotate key",
        KeyAction::Encrypt | KeyAction::DataKey { .. } => "encrypt",
        KeyAction::Decrypt | KeyAction::Rewrap => "decrypt",
        KeyAction::Sign(_) => "sign",
        KeyAction::Hmac(_) => "mac",
        KeyAction::Import => return None,
    })
}

async fn at(call: &Call<'_>, namespace: &Namespace<'_>, path: &str) -> Result<BTreeSet<&'static str>> {
    let segments = namespace.with(&path.split('/').filter(|segment| !segment.is_empty()).collect::<Vec<_>>());
    let mut capabilities = BTreeSet::new();
    let mut asked = Vec::new();
    let mut target = String::new();
    for (verb, names) in VERBS {
        let route = match mounts::route(call.backend, verb, namespace, &segments).await {
            Err(error) if error.status < 429 => continue,
            route => route?,
        };
        match need(call, verb, &route).await? {
            Need::Nothing => capabilities.extend(names),
            Need::Action(action, on) => {
                target = on;
                asked.push((action, names));
            }
            Need::Impossible => {}
        }
    }
    if !asked.is_empty() {
        let actions = asked.iter().map(|(action, _)| (*action).to_owned()).collect();
        let permitted = call.backend.client().permitted(actions, &target).await?;
        capabilities
            .extend(asked.into_iter().filter(|(action, _)| permitted.contains(*action)).flat_map(|(_, names)| names));
    }
    Ok(if capabilities.is_empty() { BTreeSet::from(["deny"]) } else { capabilities })
}

/// What a token's policies allow at a path, without what they cannot grant.
async fn by_policies(acl: &Acl, owner: &Delegator, path: &str) -> Result<Capabilities> {
    let own = Vec::from_iter(path.split_terminator('/'));
    let verb = if path.ends_with('/') { Verb::List } else { Verb::Read };
    let allowed = as_usually_spelt(acl, verb, &own).into_iter().fold(acl.for_list(path), Capabilities::within);
    let none = Capabilities::default();
    let without_consent = match own.as_slice() {
        own if own == access::CONSENT => return Ok(none),
        ["auth", "token", "create"] => allowed.without(Capability::Sudo),
        ["auth", "token", "create-orphan" | "accessors" | "lookup-accessor" | "renew-accessor" | "revoke-accessor"]
        | ["sys", "capabilities-accessor"] => none,
        own if access::is_served(own) => none,
        _ => allowed,
    };
    Ok(if without_consent == allowed || owner.is_administered_by_policy().await? { allowed } else { without_consent })
}

/// What decides for a token.
enum Decider {
    Policies(Acl, Arc<Delegator>),
    /// The token is an owner's.
    Root,
    Cluster(Arc<Backend>),
}

impl Decider {
    async fn of(bearer: &Bearer) -> Result<Self> {
        Ok(match (&bearer.minter.delegator, &bearer.delegate) {
            (Some(delegator), Some(delegate)) => Self::Policies(
                delegator.acl(bearer.backend.client().identity(), delegate).await?,
                Arc::clone(delegator),
            ),
            (Some(_), None) => Self::Root,
            (None, _) => Self::Cluster(Arc::clone(&bearer.backend)),
        })
    }

    async fn named(call: &Call<'_>, caller: Caller<'_>, endpoint: &str) -> Result<Self> {
        match endpoint {
            "capabilities-self" => Self::of(caller.bearer).await,
            "capabilities" => {
                let token = call.fields.text("token")?.filter(|token| !token.is_empty());
                let token = token.ok_or_else(|| Error::bad("no token found"))?;
                Self::of(&caller.credentials.by_any_token(token).await?.ok_or_else(|| Error::bad("invalid token"))?)
                    .await
            }
            _ => {
                let delegator = access::administered(caller.bearer).await?;
                let session = by_accessor(call, delegator).await?;
                match session.owner {
                    Owner::Delegate(delegate) => {
                        Ok(Self::Policies(delegator.acl(session.identity, &delegate).await?, Arc::clone(delegator)))
                    }
                    _ => Ok(Self::Root),
                }
            }
        }
    }
}

pub(super) async fn answer(
    call: &Call<'_>,
    caller: Caller<'_>,
    namespace: &Namespace<'_>,
    endpoint: &str,
) -> Result<Reply> {
    let paths: Vec<&str> = match call.fields.get("paths").or_else(|| call.fields.get("path")) {
        Some(Value::String(paths)) => paths.split(',').collect(),
        Some(Value::Array(paths)) => paths.iter().filter_map(Value::as_str).collect(),
        _ => Vec::new(),
    };
    if !(1..=MAX_PATHS).contains(&paths.len()) || paths.iter().any(|path| path.len() > 1024) {
        return bad(format!("paths must be supplied: at most {MAX_PATHS}, of 1024 bytes each"));
    }
    let decider = Decider::named(call, caller, endpoint).await?;
    let mut answers = Map::new();
    for path in &paths {
        let capabilities: Value = match &decider {
            Decider::Policies(acl, owner) => {
                by_policies(acl, owner, path.trim_start_matches('/')).await?.names().into()
            }
            Decider::Root => [acl::ROOT].as_slice().into(),
            Decider::Cluster(backend) => {
                let call = Call { backend, fields: call.fields.clone(), permit: None, ..*call };
                at(&call, namespace, path).await?.into_iter().collect()
            }
        };
        answers.extend((paths.len() == 1).then(|| ("capabilities".to_owned(), capabilities.clone())));
        answers.insert((*path).to_owned(), capabilities);
    }
    Ok(Reply::flat(answers.into()))
}
