//! `sys/capabilities-self`: what the cluster would let the caller do at a path.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::call::{Call, Verb};
use super::engine_routes::rights;
use super::error::{Result, bad};
use super::kv::lookup::secret_path;
use super::mounts;
use super::namespace::Namespace;
use super::need::Need;
use super::reply::{Reply, data};
use super::route::{Endpoint, KeyAction, Route};
use crate::backend::Scope;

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
        (List, Endpoint::Kv("metadata", _) | Endpoint::ListKeys)
        | (Read, Endpoint::KvConfig | Endpoint::KeysConfig)
        | (Write, Endpoint::Random(_) | Endpoint::Hash(_)) => return Ok(Need::Nothing),
        (_, Endpoint::Kv(word, path)) => (on_secret(verb, word), secret_path(route.mount, path)),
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

pub(super) async fn own(call: &Call<'_>, namespace: &Namespace<'_>) -> Result<Reply> {
    let paths: Vec<&str> = match call.fields.get("paths").or_else(|| call.fields.get("path")) {
        Some(Value::String(paths)) => paths.split(',').collect(),
        Some(Value::Array(paths)) => paths.iter().filter_map(Value::as_str).collect(),
        _ => Vec::new(),
    };
    if !(1..=MAX_PATHS).contains(&paths.len()) || paths.iter().any(|path| path.len() > 1024) {
        return bad(format!("paths must be supplied: at most {MAX_PATHS}, of 1024 bytes each"));
    }
    let mut answers = Map::new();
    for path in &paths {
        let capabilities: Value = at(call, namespace, path).await?.into_iter().collect();
        answers.extend((paths.len() == 1).then(|| ("capabilities".to_owned(), capabilities.clone())));
        answers.insert((*path).to_owned(), capabilities);
    }
    data(answers.into())
}
