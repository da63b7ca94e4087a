//! The operations that create and change keys.

use std::time::Duration;

use serde_json::{Value, json};
use symbolon_client::catalog::EntryChange;
use symbolon_client::deletion::scheduled_steps;
use symbolon_client::{KeyPurpose, Name, now_ms};
use symbolon_files::escape::excerpt;
use symbolon_protocol::date::DAY_MS;
use symbolon_protocol::identity::tagged_hash;
use symbolon_protocol::suite::RsaSize;

use super::call::{Call, PREFIX, Target, changeable, timestamp};
use super::error::{Error, Result, invalid, unsupported};
use super::metadata::{self, DESCRIPTION, SIGNING_SPECS, SYMMETRIC, usage_of};
use super::policy::with_policy;
use super::tags;
use crate::backend::mac::{BITS_TAG, Hash};
use crate::backend::{Age, Key, Template, fit};
use crate::base::random::random_uuid;

const DESCRIPTION_CHARS: usize = 8192;
const MIN_PENDING_WINDOW: Duration = Duration::from_millis(7 * DAY_MS);

fn template(call: &Call<'_>) -> Result<Template> {
    let spec = match (call.fields.text("KeySpec")?, call.fields.text("CustomerMasterKeySpec")?) {
        (Some(spec), Some(old)) if spec != old => return invalid("`KeySpec` and `CustomerMasterKeySpec` differ"),
        (spec, old) => spec.or(old).unwrap_or(SYMMETRIC),
    };
    let mut template = Template::new(KeyPurpose::Encrypt);
    template.set_min_deletion_wait(MIN_PENDING_WINDOW);
    match (spec, spec.strip_prefix("HMAC_")) {
        (SYMMETRIC, _) => {}
        _ if let Some((_, suite)) = SIGNING_SPECS.into_iter().find(|(name, _)| *name == spec) => {
            template.purpose = KeyPurpose::Sign;
            template.suite = suite;
        }
        (_, Some(bits)) if Hash::sha2(bits).is_some() => {
            template.purpose = KeyPurpose::Derive;
            template.tag(BITS_TAG, bits);
        }
        _ if let Some(size) = RsaSize::ALL.iter().find(|size| format!("RSA_{size}") == spec) => template.set_rsa(*size),
        _ => {
            return unsupported(format!(
                "KeySpec {} is not supported: use {SYMMETRIC}, {}, an RSA spec or an HMAC spec",
                excerpt(spec),
                SIGNING_SPECS.map(|(name, _)| name).join(", ")
            ));
        }
    }
    let usage = usage_of(template.purpose);
    if call.fields.text("KeyUsage")?.unwrap_or("ENCRYPT_DECRYPT") != usage {
        if template.rsa_size.is_some() {
            return unsupported(format!("RSA keys only sign: give the KeyUsage {usage}, or encrypt with {SYMMETRIC}"));
        }
        return invalid(format!("KeySpec {spec} takes the KeyUsage {usage}"));
    }
    Ok(template)
}

fn with_description(call: &Call<'_>, change: EntryChange) -> Result<EntryChange> {
    match call.fields.text("Description")? {
        Some(text) if text.chars().count() > DESCRIPTION_CHARS => {
            invalid(format!("`Description` must have at most {DESCRIPTION_CHARS} characters"))
        }
        Some(text) => Ok(change.with_label(DESCRIPTION, text)),
        None => Ok(change),
    }
}

/// The id of a new RSA key. An SDK's attempts at one call get the same, and so the same job.
fn rsa_key_id(call: &Call<'_>) -> String {
    let Some(invocation) = call.invocation else { return random_uuid() };
    let hash = tagged_hash("symbolon/aws-key-id/v1", &[call.backend.token_secret(), invocation.as_bytes()].concat());
    let bytes = hash.as_bytes().first_chunk().copied().unwrap_or_default();
    uuid::Builder::from_random_bytes(bytes).into_uuid().to_string()
}

/// The key is unfinished if its job outlasts the wait.
async fn create_rsa(
    call: &Call<'_>,
    name: &Name,
    template: Template,
) -> std::result::Result<Key, symbolon_client::Error> {
    let generator = &call.backend.generator;
    let key = generator.join(name, template).await?;
    Ok(generator.wait(name, key.current).await?.unwrap_or(key))
}

/// Whether a key has this name, or that is unknown.
async fn has_key(call: &Call<'_>, name: &Name) -> bool {
    call.backend.key_with_job(name, Age::Fresh).await.map_or(true, |key| key.is_some_and(|key| !key.has_failed()))
}

/// The labels come first: if the key then fails, they are on a name that nobody knows.
pub(super) async fn create(call: &Call<'_>) -> Result<Value> {
    let template = template(call)?;
    let labels = with_policy(call, with_description(call, tags::given(call)?)?)?;
    let generator = &call.backend.generator;
    let is_rsa = template.rsa_size.is_some();
    let name = fit(&format!("{}{PREFIX}{}", call.root, if is_rsa { rsa_key_id(call) } else { random_uuid() }))?;
    if is_rsa && let Some(obstacle) = generator.rsa_obstacle(&name).await? {
        return unsupported(format!("{obstacle}; or import a key with `symbolon key import NAME FILE`"));
    }
    let lifecycle = &call.backend.lifecycle;
    lifecycle.change_entry(&name, labels).await?;
    let created = if is_rsa {
        Box::pin(create_rsa(call, &name, template)).await
    } else {
        generator.create(&name, template).await
    };
    match created {
        Ok(key) => metadata::describe(call, &call.target(key)).await,
        Err(error) => {
            // The entry of an RSA key may be that of an earlier attempt, whose job goes on.
            if !error.may_take_effect() && error.proposal().is_none() && !(is_rsa && has_key(call, &name).await) {
                let _ = lifecycle.remove_entry(&name).await;
            }
            Err(error.into())
        }
    }
}

pub(super) async fn set_description(call: &Call<'_>) -> Result<Value> {
    call.fields.get("Description").ok_or_else(|| Error::missing("Description"))?;
    let change = with_description(call, EntryChange::default())?;
    call.backend.lifecycle.change_entry(changeable(call, "KeyId").await?.key.name(), change).await?;
    Ok(json!({}))
}

pub(super) async fn set_enabled(call: &Call<'_>, enabled: bool) -> Result<Value> {
    let target = changeable(call, "KeyId").await?;
    target.check_finished()?;
    call.backend.lifecycle.set_enabled(&target.key, enabled).await?;
    Ok(json!({}))
}

pub(super) async fn schedule_deletion(call: &Call<'_>) -> Result<Value> {
    let days = call.number("PendingWindowInDays", 7..=30)?.unwrap_or(30);
    let Target { key, arn } = changeable(call, "KeyId").await?;
    let at_ms = if key.is_unfinished() {
        call.backend.generator.cancel(&key).await?;
        // The key is gone, so the call must not fail.
        let _ = call.backend.lifecycle.remove_entry(key.name()).await;
        now_ms()
    } else {
        call.backend.lifecycle.delete(&key, Duration::from_millis(days as u64 * DAY_MS)).await?
    };
    Ok(
        json!({"KeyId": arn, "DeletionDate": timestamp(at_ms), "KeyState": "PendingDeletion", "PendingWindowInDays": days}),
    )
}

pub(super) async fn cancel_deletion(call: &Call<'_>) -> Result<Value> {
    let Target { key, arn } = call.managed_key("KeyId").await?;
    // An interrupted deletion may have left a scheduled step on a key that is in use.
    if !key.is_deleted() && scheduled_steps(&key.view, None).next().is_none() {
        return Err(Error::new("KMSInvalidStateException", format!("{arn} is not pending deletion.")));
    }
    call.backend.lifecycle.undelete(&key, None).await?;
    Ok(json!({"KeyId": arn}))
}

/// Signatures and MACs name no version here, so as with AWS only encryption keys rotate.
async fn rotatable(call: &Call<'_>) -> Result<Target> {
    let target = call.managed_key("KeyId").await?;
    if target.key.purpose() != KeyPurpose::Encrypt {
        return unsupported(format!("{} is not a symmetric encryption key", target.arn));
    }
    target.check_enabled().map(|()| target)
}

pub(super) async fn set_rotation(call: &Call<'_>, enabled: bool) -> Result<Value> {
    let days = call.number("RotationPeriodInDays", 90..=2560)?.unwrap_or(365);
    call.backend.lifecycle.set_rotation(&rotatable(call).await?.key, enabled.then_some(days as u64 * DAY_MS)).await?;
    Ok(json!({}))
}

pub(super) async fn rotate(call: &Call<'_>) -> Result<Value> {
    let Target { key, arn } = rotatable(call).await?;
    call.backend.generator.rotate(&key).await?;
    Ok(json!({"KeyId": arn}))
}
