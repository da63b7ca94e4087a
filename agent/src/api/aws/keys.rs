//! The operations that create and change keys.

use std::time::Duration;

use serde_json::{Value, json};
use symbolon_client::KeyPurpose;
use symbolon_client::catalog::EntryChange;
use symbolon_client::deletion::scheduled_steps;
use symbolon_files::escape::excerpt;
use symbolon_protocol::date::DAY_MS;

use super::call::{Call, PREFIX, Target, changeable, timestamp};
use super::error::{Error, Result, invalid, unsupported};
use super::metadata::{self, DESCRIPTION, SIGNING_SPECS, SYMMETRIC, usage_of};
use super::policy::with_policy;
use super::tags;
use crate::backend::mac::{BITS_TAG, Hash};
use crate::backend::{Template, fit};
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
        _ if spec.starts_with("RSA_") => {
            return unsupported(
                "RSA keys cannot be generated without a dealer: import a signing key with `symbolon key import NAME FILE`, \
                 or use ECC_NIST_P256 to sign and SYMMETRIC_DEFAULT to encrypt",
            );
        }
        _ => {
            return unsupported(format!(
                "KeySpec {} is not supported: use {SYMMETRIC}, {} or an HMAC spec",
                excerpt(spec),
                SIGNING_SPECS.map(|(name, _)| name).join(", ")
            ));
        }
    }
    let usage = usage_of(template.purpose);
    if call.fields.text("KeyUsage")?.unwrap_or("ENCRYPT_DECRYPT") != usage {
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

/// The labels come first: if the key then fails, they are on a name that nobody knows.
pub(super) async fn create(call: &Call<'_>) -> Result<Value> {
    let template = template(call)?;
    let labels = with_policy(call, with_description(call, tags::given(call)?)?)?;
    let name = fit(&format!("{}{PREFIX}{}", call.root, random_uuid()))?;
    let lifecycle = &call.backend.lifecycle;
    lifecycle.change_entry(&name, labels).await?;
    match call.backend.generator.create(&name, template).await {
        Ok(key) => metadata::describe(call, &call.target(key)).await,
        Err(error) => {
            if !error.may_take_effect() && error.proposal().is_none() {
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
    call.backend.lifecycle.set_enabled(&changeable(call, "KeyId").await?.key, enabled).await?;
    Ok(json!({}))
}

pub(super) async fn schedule_deletion(call: &Call<'_>) -> Result<Value> {
    let days = call.number("PendingWindowInDays", 7..=30)?.unwrap_or(30);
    let Target { key, arn } = changeable(call, "KeyId").await?;
    let at_ms = call.backend.lifecycle.delete(&key, Duration::from_millis(days as u64 * DAY_MS)).await?;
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
