//! KV version 1: the body is the secret, and its mount keeps one version of each.

use serde_json::value::RawValue;
use serde_json::{Value, json};
use symbolon_client::secrets::SecretPath;

use super::lookup::{Location, found};
use super::{Secret, as_object, folder};
use crate::api::vault::call::{Call, Verb};
use crate::api::vault::error::{Error, Result};
use crate::api::vault::reply::{Reply, no_content};
use crate::base::fields::{Fields, seconds};

pub(crate) async fn route(call: &Call<'_>, location: &Location, lease_s: u64, body: &[u8]) -> Result<Reply> {
    let path = match (call.verb, location.stored()) {
        (Verb::List, _) => return folder::list(call, location).await,
        (_, Ok(path)) => path,
        (_, Err(refusal)) => return location.unstorable(call.verb, refusal),
    };
    match call.verb {
        Verb::Read => read(call, &path, lease_s).await,
        Verb::Write => {
            let value = serde_json::from_slice::<&RawValue>(body).ok().filter(|_| has_fields(body));
            let value = value.ok_or_else(|| Error::bad("missing data fields"))?;
            // A field named `options` is no parameter here.
            let call = &Call { fields: Fields::default(), ..*call };
            Secret { call, backend: call.backend, path }.write(value.get()).await?;
            no_content()
        }
        Verb::Delete => {
            found(call.backend.lifecycle.delete_secret(&path, None).await)?;
            no_content()
        }
        Verb::List | Verb::Patch => Err(Error::unsupported_operation()),
    }
}

fn has_fields(body: &[u8]) -> bool {
    body.trim_ascii_start().strip_prefix(b"{").is_some_and(|rest| !rest.trim_ascii_start().starts_with(b"}"))
}

/// The lease, which the field `ttl` or `lease` may set, only tells clients when to read again.
async fn read(call: &Call<'_>, path: &SecretPath, lease_s: u64) -> Result<Reply> {
    #[derive(serde::Deserialize)]
    struct Hint {
        ttl: Option<Value>,
        lease: Option<Value>,
    }
    let secret = found(call.backend.client().get_secret(path, None).await)?.ok_or_else(Error::absent)?;
    let data = as_object(&secret.value)?;
    let ttl = serde_json::from_str::<Hint>(data.get()).ok().and_then(|hint| seconds(&hint.ttl.or(hint.lease)?));
    Ok(Reply { top: json!({"lease_duration": ttl.unwrap_or(lease_s)}), ..Reply::exact(data) })
}
