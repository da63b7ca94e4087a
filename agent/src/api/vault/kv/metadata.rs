//! The settings of a KV mount, and the settings, labels and versions of a secret.

use serde_json::{Map, Value, json};
use symbolon_client::describe::time::format_as_go;
use symbolon_client::mounts::{Engine, Mount};
use symbolon_client::secrets::{Availability, SecretDetails, SecretPath, SecretRules};
use symbolon_client::{Name, STATE_VERSION_5, millis};
use symbolon_protocol::date::rfc3339_ms;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::limits;

use super::KEEPS_CHANGING;
use super::labels::{self, Changes, LABELS};
use crate::api::vault::call::{Call, Verb};
use crate::api::vault::error::{Error, Result};
use crate::api::vault::mounts;
use crate::api::vault::reply::{Reply, data, no_content};
use crate::backend::Writes;
use crate::base::fields::{Fields, extend};

/// The widest range of versions for which metadata also lists those that are gone.
const SHOWN_VERSIONS: u32 = 256;

/// The rules after the settings that a request gives.
fn changed(mut rules: SecretRules, fields: &Fields) -> Result<SecretRules> {
    if let Some(number) = fields.integer("max_versions")? {
        let kept = u32::try_from(number).ok().filter(|kept| *kept as usize <= limits::SECRET_VERSIONS);
        let too_many =
            || Error::bad(format!("`max_versions` must be at most {}, which is the default", limits::SECRET_VERSIONS));
        rules.max_versions = Some(kept.ok_or_else(too_many)?).filter(|kept| *kept > 0);
    }
    rules.requires_check_and_set = fields.flag("cas_required")?.unwrap_or(rules.requires_check_and_set);
    if fields.get("delete_version_after").is_some() {
        rules.lifetime_ms = fields.duration("delete_version_after")?.map(millis);
    }
    Ok(rules)
}

fn settings(rules: SecretRules) -> Value {
    let lifetime = format_as_go(rules.lifetime_ms.unwrap_or(0));
    json!({"max_versions": rules.max_versions.unwrap_or(0), "cas_required": rules.requires_check_and_set, "delete_version_after": lifetime})
}

/// Reads or changes the settings of a mount. A change records the mount.
pub(crate) async fn config(call: &Call<'_>, path: &str) -> Result<Reply> {
    let before = mounts::record(call.backend, path).await?;
    let present = before.as_ref().map(|mount| mount.rules).unwrap_or_default();
    let rules = match call.verb {
        Verb::Read => return data(settings(present)),
        Verb::Write | Verb::Patch => changed(present, &call.fields)?,
        Verb::List | Verb::Delete => return Err(Error::unsupported_operation()),
    };
    if rules != present {
        let name = Name::new(path)
            .map_err(|_| Error::bad("a mount with this path cannot be recorded, and has no settings"))?;
        let mut mount = before.clone().unwrap_or_else(|| Mount::new(name, Engine::Kv));
        mount.rules = rules;
        call.backend.put_mount(mount, before).await?;
    }
    no_content()
}

/// A write replaces all labels if it gives any, and a patch merges them.
pub(super) async fn change(call: &Call<'_>, path: &SecretPath, details: SecretDetails) -> Result<Reply> {
    let is_new = !super::exists(&details);
    let writes = match call.verb {
        Verb::Patch if is_new => return Err(Error::absent()),
        Verb::Patch if call.permit.is_some() => Writes::OnlyUpdate,
        _ => call.writes(),
    };
    writes.check(!is_new)?;
    let present = details.metadata.unwrap_or_default();
    let mut labels = Changes::new();
    if call.fields.get(LABELS).is_some_and(|given| call.verb == Verb::Write || given == "") {
        labels.extend(present.labels.keys().map(|name| (name.clone(), None)));
    }
    labels.extend(labels::given(&call.fields)?);
    labels.retain(|name, value| present.labels.get(name) != value.as_ref());
    let rules = Some(changed(present.rules, &call.fields)?).filter(|rules| *rules != present.rules);
    if rules.is_some() || !labels.is_empty() || (is_new && call.backend.is_upgraded().await?) {
        let client = call.backend.client();
        let mut requests = labels::requests(&present.labels, labels)?.into_iter();
        let first = requests.next().unwrap_or_default();
        let changed = match writes {
            Writes::Both => client.change_secret_metadata(path, first, rules).await.map(Some),
            _ => client.change_secret_metadata_if(!is_new, path, first, rules).await,
        };
        match changed {
            Err(error) if error.code() == ErrorCode::TooLarge => return Err(too_large(call, &error).await),
            Err(error) => return Err(error.into()),
            // Another call has just created or deleted it.
            Ok(None) if call.verb == Verb::Patch => return Err(Error::absent()),
            Ok(None) => writes.check(is_new)?,
            Ok(Some(_)) => {}
        }
        for further in requests {
            // The rest of the labels must not bring back a secret that was deleted meanwhile.
            let changed = client.change_secret_metadata_if(true, path, further, None).await?;
            changed.ok_or_else(|| Error::new(503, KEEPS_CHANGING))?;
        }
    }
    no_content()
}

async fn too_large(call: &Call<'_>, refusal: &symbolon_client::Error) -> Error {
    let is_older = call.backend.client().state_version().await.is_ok_and(|version| version < STATE_VERSION_5);
    let hint = if is_older { "; a higher limit needs `symbolon cluster upgrade --to 5`" } else { "" };
    Error::bad(format!("`{LABELS}` is too large: {}{hint}", refusal.message()))
}

fn labels(details: &SecretDetails) -> Value {
    json!(details.metadata.as_ref().map(|metadata| &metadata.labels).filter(|labels| !labels.is_empty()))
}

/// A version that is no longer kept shows as destroyed, with the time of the next that is.
fn version(details: &SecretDetails, number: u32) -> Value {
    let Some(record) = &details.record else { return Value::Null };
    let next = record.versions.range(number..).next().or(record.versions.last_key_value());
    let expiry_ms = details.metadata.as_ref().and_then(|metadata| metadata.expiries.get(&number));
    let (deleted_ms, destroyed) = match record.closed.get(&number) {
        Some((Availability::Disabled, time_ms)) => (Some(time_ms), false),
        closed => (expiry_ms, closed.is_some() || !record.versions.contains_key(&number)),
    };
    json!({
        "created_time": rfc3339_ms(next.map_or(0, |(_, version)| version.created_ms)),
        "deletion_time": deleted_ms.copied().map(rfc3339_ms).unwrap_or_default(), "destroyed": destroyed,
    })
}

/// What a read or write says about one version.
pub(super) fn numbered(details: &SecretDetails, number: u32) -> Value {
    let mut shown = version(details, number);
    extend(&mut shown, json!({"version": number, LABELS: labels(details)}));
    shown
}

pub(super) fn read(details: &SecretDetails) -> Result<Reply> {
    let changed_ms = details.metadata.as_ref().and_then(|metadata| metadata.changed_ms);
    let mut current = 0;
    let mut oldest = 0;
    let mut numbers = Vec::new();
    match &details.record {
        None if details.metadata.is_none() => return Err(Error::absent()),
        None => {}
        Some(record) => {
            let kept = details.rules.max_versions.unwrap_or(u32::try_from(limits::SECRET_VERSIONS).unwrap_or(u32::MAX));
            let first_kept = record.versions.keys().next().copied().unwrap_or(1);
            current = record.current;
            oldest = if record.latest > kept && first_kept > 1 { first_kept } else { 0 };
            // A restore skips many numbers, and those are not listed.
            let is_dense = record.latest.saturating_sub(oldest) <= SHOWN_VERSIONS;
            numbers = if is_dense {
                (oldest.max(1)..=record.latest).collect()
            } else {
                record.versions.keys().copied().collect()
            };
        }
    }
    let versions: Map<_, _> =
        numbers.into_iter().map(|number| (number.to_string(), version(details, number))).collect();
    let times = || {
        details.record.iter().flat_map(|record| record.versions.values()).map(|one| one.created_ms).chain(changed_ms)
    };
    let mut shown = settings(details.metadata.as_ref().map(|metadata| metadata.rules).unwrap_or_default());
    extend(
        &mut shown,
        json!({
            "current_version": current, "oldest_version": oldest, "versions": versions, LABELS: labels(details),
            "created_time": rfc3339_ms(times().min().unwrap_or(0)), "updated_time": rfc3339_ms(times().max().unwrap_or(0)),
        }),
    );
    data(shown)
}
