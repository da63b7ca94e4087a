//! Forgets certificates, revocations and issuers that expired a while ago.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use symbolon_client::now_ms;
use symbolon_protocol::date::rfc3339;

use super::change::Change;
use super::config::{self, Config};
use super::lists::Revocation;
use super::{revocation, store};
use crate::base::fields::{Fields, extend};
use crate::engines::catalog::entries;
use crate::engines::error::Result;
use crate::engines::lifetimes::now_s;
use crate::engines::mounted::Mounted;
use crate::engines::outcome::Outcome;
use crate::engines::settings::Settings;

const SAFETY_BUFFER_S: u64 = 72 * 3600;
const ISSUER_SAFETY_BUFFER_S: u64 = 365 * 86_400;
/// Vault's switches for what to remove.
const SWITCHES: &str = "tidy_acme tidy_cert_metadata tidy_cert_store tidy_cmpv2_nonce_store tidy_cross_cluster_revoked_certs \
    tidy_expired_issuers tidy_move_legacy_ca_bundle tidy_revocation_queue tidy_revoked_cert_issuer_associations tidy_revoked_certs";
/// The fields of Vault's status that are about what a mount does not have here.
const UNKNOWN: &str = "acme_account_deleted_count acme_account_revoked_count acme_account_safety_buffer acme_orders_deleted_count \
    cert_metadata_deleted_count cmpv2_nonce_deleted_count cross_revoked_cert_deleted_count current_cert_store_count \
    current_revoked_cert_count error last_auto_tidy_finished message missing_issuer_cert_count pause_duration \
    revocation_queue_deleted_count total_acme_account_count";

/// The last run.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Status {
    time_started: Option<String>,
    time_finished: Option<String>,
    safety_buffer: Option<u64>,
    issuer_safety_buffer: Option<u64>,
    tidy_cert_store: Option<bool>,
    tidy_revoked_certs: Option<bool>,
    tidy_expired_issuers: Option<bool>,
    cert_store_deleted_count: Option<u64>,
    revoked_cert_deleted_count: Option<u64>,
}

impl Config for Status {
    const LABEL: &str = "vault.tidy";
}

impl Settings for Status {
    fn validate(&mut self) -> Result<()> {
        Ok(())
    }

    fn shown(&self) -> Value {
        let mut shown = Value::from_iter(SWITCHES.split(' ').chain(UNKNOWN.split(' ')).map(|name| (name, Value::Null)));
        let state = if self.time_finished.is_some() { "Finished" } else { "Inactive" };
        extend(&mut shown, json!(self));
        extend(&mut shown, json!({"state": state, "internal_backend_uuid": ""}));
        shown
    }
}

/// Vault's schedule, which is always off: an agent's own identity has no right to tidy. What clients write is kept for them.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Schedule {
    written: BTreeMap<String, Value>,
}

impl Config for Schedule {
    const LABEL: &str = "vault.auto-tidy";
}

impl Schedule {
    fn defaults() -> Value {
        let mut defaults = Value::from_iter(SWITCHES.split(' ').map(|name| (name, false)));
        let rest = json!({
            "enabled": false, "maintain_stored_certificate_counts": false, "publish_stored_certificate_count_metrics": false,
            "acme_account_safety_buffer": 2_592_000, "interval_duration": 43_200, "issuer_safety_buffer": ISSUER_SAFETY_BUFFER_S,
            "max_startup_backoff_duration": 900, "min_startup_backoff_duration": 300, "pause_duration": "0s",
            "revocation_queue_safety_buffer": 172_800, "safety_buffer": SAFETY_BUFFER_S,
        });
        extend(&mut defaults, rest);
        defaults
    }
}

impl Settings for Schedule {
    fn validate(&mut self) -> Result<()> {
        Ok(())
    }

    fn complete(&mut self, fields: &Fields) {
        for (name, default) in Self::defaults().as_object().into_iter().flatten() {
            let given = match default {
                Value::Bool(_) => fields.flag(name).ok().flatten().map(Value::from),
                Value::Number(_) => fields.duration(name).ok().flatten().map(|duration| duration.as_secs().into()),
                _ => fields.text(name).ok().flatten().map(Value::from),
            };
            if let Some(given) = given {
                self.written.remove(name);
                self.written.extend((given != *default).then(|| (name.clone(), given)));
            }
        }
    }

    fn shown(&self) -> Value {
        let mut shown = Self::defaults();
        extend(&mut shown, json!(self.written));
        shown
    }
}

async fn forget_revocations(mounted: &Mounted<'_>, before_s: u64) -> Result<u64> {
    let mut removed = 0;
    for (entry, mut labels) in entries(mounted.caller, &mounted.mount.revocations_prefix()).await? {
        labels.retain(|_, value| Revocation::parse(value).expiry_s.is_some_and(|expiry_s| expiry_s < before_s));
        removed += labels.len() as u64;
        mounted.label(&entry, labels.into_keys().map(|label| (label, None))).await?;
    }
    Ok(removed)
}

/// The default issuer and its chain stay. Returns warnings.
async fn forget_issuers(mounted: &Mounted<'_>, before_s: u64) -> Result<Vec<String>> {
    let mut change = Change::begin_withdrawal(mounted).await?;
    let issuers = &change.issuers;
    let in_use =
        Vec::from_iter(issuers.all().filter(|entry| issuers.is_default(entry)).flat_map(|entry| issuers.path(entry)));
    let expired = issuers.all().filter(|entry| entry.certificate.expiry_s() < before_s);
    let expired = expired.filter(|entry| in_use.iter().all(|used| used.id != entry.id));
    for id in Vec::from_iter(expired.map(|entry| entry.id.clone())) {
        change.remove(&id).await?;
    }
    Ok(change.save().await?.1)
}

pub(crate) async fn run(mounted: &Mounted<'_>) -> Result<Outcome> {
    let is_on = |name| Ok::<_, crate::engines::error::Error>(mounted.fields.flag(name)? == Some(true));
    let revocations = is_on("tidy_revoked_certs")? | is_on("tidy_revocation_list")?;
    let certificates = is_on("tidy_cert_store")?;
    let issuers = is_on("tidy_expired_issuers")?;
    let buffer_s = mounted.seconds("safety_buffer")?.unwrap_or(SAFETY_BUFFER_S);
    let issuer_buffer_s = mounted.seconds("issuer_safety_buffer")?.unwrap_or(ISSUER_SAFETY_BUFFER_S);
    revocation::authorise(mounted).await?;
    config::check_understood(mounted.caller, &mounted.mount).await?;
    let time_started = Some(rfc3339(now_ms()));
    let before_s = now_s().saturating_sub(buffer_s);
    let revoked = if revocations { forget_revocations(mounted, before_s).await? } else { 0 };
    let stored = if certificates { store::forget(mounted, before_s).await? } else { 0 };
    let mut warnings =
        if issuers { forget_issuers(mounted, now_s().saturating_sub(issuer_buffer_s)).await? } else { Vec::new() };
    let status = Status {
        time_started,
        time_finished: Some(rfc3339(now_ms())),
        safety_buffer: Some(buffer_s),
        issuer_safety_buffer: Some(issuer_buffer_s),
        tidy_cert_store: Some(certificates),
        tidy_revoked_certs: Some(revocations),
        tidy_expired_issuers: Some(issuers),
        cert_store_deleted_count: Some(stored),
        revoked_cert_deleted_count: Some(revoked),
    };
    let record = async { config::store(mounted, config::labels(mounted).await?, &status).await };
    if let Err(error) = record.await {
        warnings.push(format!("`tidy-status` will not show this run: {}", error.message));
    }
    Ok(Outcome { data: json!({"revoked_cert_deleted_count": revoked, "cert_store_deleted_count": stored}), warnings })
}
