//! Key versions and their states.
//!
//! The holders refuse a whole key, or its versions below a minimum. So a version can be disabled once all older ones are.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use symbolon_client::deletion::scheduled_steps;
use symbolon_client::{KeyPurpose, KeySuite};
use symbolon_protocol::date::rfc3339_ms;
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::state::controls::Controls;
use symbolon_protocol::state::view::VersionView;

use super::call::{Call, enumerated, page_of};
use super::error::{Result, invalid, precondition};
use super::properties::{PROTECTION, algorithm, destroy_after};
use super::resources::CryptoKey;
use crate::backend::{Age, Key};
use crate::base::fields::extend;

const ENABLED: &str = "ENABLED";
const DISABLED: &str = "DISABLED";
const DESTROY_SCHEDULED: &str = "DESTROY_SCHEDULED";
const PENDING_GENERATION: &str = "PENDING_GENERATION";
const GENERATION_FAILED: &str = "GENERATION_FAILED";
const STATES: [&str; 6] = [ENABLED, DISABLED, DESTROY_SCHEDULED, "DESTROYED", PENDING_GENERATION, GENERATION_FAILED];

/// What decides, beside their states, which versions of a key the holders would use.
struct Usable {
    suspended: bool,
    min_version: KeyVersion,
    /// The earlier versions that sign while the key is active.
    earlier: BTreeSet<KeyVersion>,
}

impl Usable {
    async fn of(call: &Call<'_>, key: &Key) -> Result<Self> {
        let Controls { suspended, min_version, .. } = call.backend.lifecycle.controls(key).await?;
        let earlier = call.backend.client().earlier_signers(key).await?.into_keys().collect();
        Ok(Self { suspended, min_version, earlier })
    }
}

fn is_usable(key: &Key, usable: &Usable, version: KeyVersion) -> bool {
    match key.purpose() {
        KeyPurpose::Sign => {
            key.state(if usable.earlier.contains(&version) { key.current } else { version }) == Some(KeyState::Active)
        }
        _ => key.is_open(version) && !usable.suspended && version >= usable.min_version,
    }
}

fn state(key: &Key, usable: &Usable, version: KeyVersion) -> &'static str {
    match key.state(version) {
        Some(KeyState::Destroyed) => "DESTROYED",
        Some(KeyState::Pending) => PENDING_GENERATION,
        Some(KeyState::Failed) => GENERATION_FAILED,
        Some(KeyState::Destroying) => DESTROY_SCHEDULED,
        _ if is_usable(key, usable, version) => ENABLED,
        _ if key.deletion_ms(Some(version)).is_some() => DESTROY_SCHEDULED,
        _ => DISABLED,
    }
}

/// Refuses the use of a version that has no key material.
pub(super) fn check_generated(key: &CryptoKey, version: KeyVersion) -> Result<()> {
    let state = match key.key.state(version) {
        Some(KeyState::Pending) => PENDING_GENERATION,
        Some(KeyState::Failed) => GENERATION_FAILED,
        _ => return Ok(()),
    };
    precondition(format!("{} is not enabled, current state is: {state}.", key.version_resource(version)))
}

fn shown(crypto_key: &CryptoKey, usable: &Usable, version: &VersionView) -> Value {
    let key = &crypto_key.key;
    let time = rfc3339_ms(version.created_ms);
    let state = state(key, usable, version.number);
    let origin_time = if key.is_imported(version.number) { "importTime" } else { "generateTime" };
    let mut shown = json!({
        "name": crypto_key.version_resource(version.number), "state": state, "algorithm": algorithm(key, version.number),
        "protectionLevel": PROTECTION, "createTime": time,
    });
    match state {
        PENDING_GENERATION => {}
        GENERATION_FAILED => {
            let reason = format!("it was cancelled, or its attempts failed: see `symbolon key show {}`", key.name());
            extend(&mut shown, json!({"generationFailureReason": reason}));
        }
        _ => extend(&mut shown, json!({origin_time: time})),
    }
    if let Some(at_ms) = key.deletion_ms(Some(version.number)) {
        let field = if state == DESTROY_SCHEDULED { "destroyTime" } else { "destroyEventTime" };
        extend(&mut shown, json!({field: rfc3339_ms(at_ms)}));
    }
    shown
}

pub(super) async fn get(call: &Call<'_>, key: &CryptoKey, version: KeyVersion) -> Result<Value> {
    let usable = &Usable::of(call, &key.key).await?;
    Ok(key.key.view.version(version).map_or(Value::Null, |version| shown(key, usable, version)))
}

pub(super) async fn list(call: &Call<'_>, key: &CryptoKey) -> Result<Value> {
    let usable = &Usable::of(call, &key.key).await?;
    let filter = call.query.text("filter")?.unwrap_or_default().replace([' ', '"'], "");
    let only = filter.strip_prefix("state").and_then(|rest| rest.strip_prefix(['=', ':']));
    if !filter.is_empty() && !only.is_some_and(|only| STATES.contains(&only)) {
        return invalid("the only supported filter is `state=STATE`");
    }
    let wanted = key.versions().filter(|one| only.is_none_or(|only| only == state(&key.key, usable, one.number)));
    let mut all: Vec<_> = wanted.map(|one| (one.number.to_string(), shown(key, usable, one))).collect();
    match call.query.text("orderBy")?.unwrap_or_default() {
        "" | "name" => {}
        "name desc" => all.reverse(),
        _ => return invalid("`orderBy` must be `name` or `name desc`"),
    }
    page_of(call, "cryptoKeyVersions", all)
}

pub(super) async fn create(call: &Call<'_>, before: &CryptoKey) -> Result<Value> {
    enumerated(&call.body, "state", &[(1, ENABLED)])?;
    if before.key.suite() == KeySuite::Rsa {
        return Box::pin(begin_rsa(call, before)).await;
    }
    let usable = &Usable::of(call, &before.key).await?;
    let key = match usable.suspended && !before.key.is_deleted() {
        true => rotate_disabled(call, &before.key, usable).await?,
        false => call.backend.generator.rotate(&before.key).await?,
    };
    let key = CryptoKey { key, resource: before.resource.clone() };
    get(call, &key, key.key.current).await
}

/// Each call stands for a version of its own, so one that finds a job running is refused.
async fn begin_rsa(call: &Call<'_>, before: &CryptoKey) -> Result<Value> {
    if let Some(job) = before.key.job {
        let pending = before.version_resource(job.version);
        return precondition(format!("{pending} is {PENDING_GENERATION}: wait until it is {ENABLED}, or destroy it"));
    }
    if before.key.has_failed() {
        return precondition(format!(
            "the first version of {} was never generated: create the key again",
            before.resource
        ));
    }
    let version = call.backend.generator.begin_rotation(&before.key).await?;
    get(call, &before.reloaded(call).await?, version).await
}

/// A suspended key does not rotate. It is resumed, and the minimum keeps its old versions disabled. Below state
/// version 3 that can be raised only after the rotation.
async fn rotate_disabled(call: &Call<'_>, key: &Key, before: &Usable) -> Result<Key> {
    let lifecycle = &call.backend.lifecycle;
    let steps = async {
        if let Some(next) = key.current.next()
            && call.backend.client().supports_deletion().await?
        {
            lifecycle.set_min_version(key, next).await?;
        }
        lifecycle.set_enabled(key, true).await?;
        let rotated = call.backend.generator.rotate(key).await?;
        lifecycle.set_min_version(&rotated, rotated.current).await.map(|()| rotated)
    };
    let result = steps.await;
    if result.is_err()
        && let Some(now) = call.backend.key(key.name(), Age::Fresh).await?
    {
        lifecycle.set_enabled(&now, false).await?;
        if lifecycle.controls(&now).await?.min_version > now.current {
            lifecycle.set_min_version(&now, before.min_version).await?;
        }
    }
    Ok(result?)
}

/// Whether a version can be disabled, and no other with it.
fn can_disable(key: &Key, usable: &Usable, version: KeyVersion) -> bool {
    !usable.earlier.contains(&version)
        && !key.versions().any(|one| one.number < version && is_usable(key, usable, one.number))
}

async fn disable(
    call: &Call<'_>,
    key: &Key,
    usable: &Usable,
    version: KeyVersion,
) -> std::result::Result<(), symbolon_client::Error> {
    let lifecycle = &call.backend.lifecycle;
    match version.next() {
        Some(next) if version < key.current && key.purpose().protects_data() && next > usable.min_version => {
            lifecycle.set_min_version(key, next).await
        }
        _ if version == key.current => lifecycle.set_enabled(key, false).await,
        _ => Ok(()),
    }
}

async fn enable(call: &Call<'_>, key: &Key, usable: &Usable, version: KeyVersion) -> Result<()> {
    let lifecycle = &call.backend.lifecycle;
    let would_enable =
        |one: &VersionView| one.number > version && one.number < usable.min_version && key.is_open(one.number);
    if key.purpose() == KeyPurpose::Sign && version < key.current {
        return precondition("an earlier version of a signing key cannot be enabled");
    }
    if version < key.current && (usable.suspended || key.versions().any(would_enable)) {
        return precondition("enable the newer versions first");
    }
    if version < key.current {
        lifecycle.clear_deletion(key).await?;
    }
    if key.state(version) == Some(KeyState::Revoked) {
        lifecycle.reopen(key, version).await?;
    }
    if version < usable.min_version {
        lifecycle.set_min_version(key, version).await?;
    }
    if version == key.current {
        lifecycle.set_enabled(key, true).await?;
    }
    Ok(())
}

pub(super) async fn update(call: &Call<'_>, crypto_key: &CryptoKey, version: KeyVersion) -> Result<Value> {
    let key = &crypto_key.key;
    let wanted = enumerated(&call.body, "state", &[(1, ENABLED), (2, DISABLED)])?;
    if call.update_mask()? != ["state"] || wanted.is_none() {
        return invalid("only `state` can be updated, to ENABLED or DISABLED");
    }
    let usable = &Usable::of(call, key).await?;
    match state(key, usable, version) {
        now if Some(now) == wanted => {}
        ENABLED if can_disable(key, usable, version) => disable(call, key, usable, version).await?,
        ENABLED if usable.earlier.contains(&version) => {
            return precondition("an earlier version of a signing key cannot be disabled: destroy it");
        }
        ENABLED => return precondition("disable or destroy the older versions first"),
        DISABLED => enable(call, key, usable, version).await?,
        now => return precondition(format!("{} is {now}", crypto_key.version_resource(version))),
    }
    get(call, &crypto_key.reloaded(call).await?, version).await
}

pub(super) async fn destroy(call: &Call<'_>, crypto_key: &CryptoKey, version: KeyVersion) -> Result<Value> {
    let key = &crypto_key.key;
    let lifecycle = &call.backend.lifecycle;
    let usable = &Usable::of(call, key).await?;
    let now = state(key, usable, version);
    if now == PENDING_GENERATION {
        call.backend.generator.cancel(key).await?;
    }
    // Such a version has nothing to destroy.
    if matches!(now, PENDING_GENERATION | GENERATION_FAILED) {
        return get(call, &crypto_key.reloaded(call).await?, version).await;
    }
    if !matches!(now, ENABLED | DISABLED) {
        return precondition(format!("{} is {now}", crypto_key.version_resource(version)));
    }
    if version == key.current && !can_disable(key, usable, version) {
        return precondition("destroy the older versions first, or create a newer one");
    }
    let stop = async {
        match now {
            DISABLED => Ok(()),
            _ if can_disable(key, usable, version) => disable(call, key, usable, version).await,
            _ => lifecycle.revoke(key, version).await,
        }
    };
    lifecycle.delete_version((key, version), destroy_after(key), stop).await?;
    get(call, &crypto_key.reloaded(call).await?, version).await
}

/// The version comes back disabled. One that cannot be disabled alone is revoked, and enabling it takes an approval.
pub(super) async fn restore(call: &Call<'_>, crypto_key: &CryptoKey, version: KeyVersion) -> Result<Value> {
    let key = &crypto_key.key;
    let lifecycle = &call.backend.lifecycle;
    let usable = &Usable::of(call, key).await?;
    // An interrupted deletion may have left a scheduled step on a version that is in use.
    if state(key, usable, version) != DESTROY_SCHEDULED && scheduled_steps(&key.view, Some(version)).next().is_none() {
        return precondition(format!("{} is not scheduled for destruction", crypto_key.version_resource(version)));
    }
    let would_open = key.purpose().protects_data()
        && (usable.min_version..key.current).contains(&version)
        && !usable.suspended
        && key.view.version(version).is_some_and(|one| one.state == KeyState::Destroying && one.reason.is_none());
    // The deletion is cancelled first, since that matters more than the state afterwards.
    lifecycle.undelete(key, Some(version)).await?;
    if would_open && can_disable(key, usable, version) {
        disable(call, key, usable, version).await?;
    } else if would_open {
        lifecycle.revoke(key, version).await?;
    }
    get(call, &crypto_key.reloaded(call).await?, version).await
}
