//! The paths of an SSH mount.

use serde_json::{Value, json};
use symbolon_client::mounts::Mount;

use super::roles;
use crate::api::vault::call::Verb;
use crate::api::vault::error::{Result, unsupported_path};
use crate::api::vault::reply::{Data, Reply, data, done, no_content};
use crate::backend::Age;
use crate::base::fields::extend;
use crate::engines::mounted::Mounted;
use crate::engines::ssh::{self, Role};
use crate::engines::state::Engines;

/// The path of the CA's public key.
pub(super) const PUBLIC_KEY: [&str; 1] = ["public_key"];

pub(super) async fn dispatch(mounted: &Mounted<'_>, verb: Verb, path: &[&str]) -> Result<Reply> {
    match (verb, path) {
        (Verb::Write, ["sign", role]) => Ok(ssh::sign(mounted, role, Age::Recent).await?.into()),
        (Verb::Write | Verb::Patch, ["roles", name]) => {
            let outcome = roles::updated::<Role>(mounted, verb, name).await?.write(mounted, name).await?;
            if verb == Verb::Write && outcome.warnings.is_empty() { no_content() } else { Ok(outcome.into()) }
        }
        (_, ["roles", rest @ ..]) => {
            let mut reply = roles::dispatch::<Role>(mounted, verb, rest).await?;
            if let (Verb::List, Data::Parsed(list)) = (verb, &mut reply.data) {
                let names = list.get("keys").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
                let details = Value::from_iter(names.map(|name| (name, json!({"key_type": "ca"}))));
                extend(list, json!({"key_info": details}));
            }
            Ok(reply)
        }
        (Verb::Read, _) if path == PUBLIC_KEY => public_key_file(mounted.engines, &mounted.mount).await,
        (Verb::Read, ["config", "ca"]) => data(ssh::show(mounted).await?),
        (Verb::Write, ["config", "ca"]) => Ok(Box::pin(ssh::configure(&mounted.refreshed().await?)).await?.into()),
        (Verb::Delete, ["config", "ca"]) => {
            done(Some(mounted.unbind().await?.join("; ")).filter(|warning| !warning.is_empty()))
        }
        _ => unsupported_path(),
    }
}

pub(super) async fn public_key_file(engines: &Engines, mount: &Mount) -> Result<Reply> {
    Ok(Reply::file("text/plain", ssh::published_key(engines, mount).await?))
}
