//! The rule by which earlier versions of a key keep signing: its options, and how it is shown.

use symbolon_client::mounts::Engine;
use symbolon_client::pki::PkiMount;
use symbolon_client::{Client, EarlierSigning, EarlierVersions, KeyChange, KeyPurpose, Name, VerifiedKey, now_ms};
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::payload::{PayloadRule, X509};

use super::json;
use crate::cli::common::context::Context;
use crate::cli::common::out::{Done, first_of};
use crate::cli::common::parse;

#[derive(Debug, clap::Args)]
pub(super) struct EarlierOptions {
    /// How long a version can still sign after it is rotated out, for requests that name it; `never` ends that
    /// permanently
    #[arg(long, value_name = "TIME", value_parser = parse::every)]
    earlier_versions_sign: Option<parse::Every>,
    /// With --earlier-versions-sign: earlier versions sign only X.509 revocation lists, until you pass
    /// --only-crls=false
    #[arg(long, requires = "earlier_versions_sign", value_name = "BOOL")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    only_crls: Option<bool>,
}

impl EarlierOptions {
    pub(super) const fn is_empty(&self) -> bool {
        self.earlier_versions_sign.is_none()
    }

    /// Sets the rule, and warns of the versions that it does not help.
    pub(super) async fn apply(&self, context: &Context, client: &Client, key: &VerifiedKey) -> Done<KeyChange> {
        let before = client.earlier_versions(key).await?;
        let only_crls = self.only_crls.or(before.rule.map(|rule| rule.only_crls)).unwrap_or(false);
        let rule = if only_crls { EarlierSigning::crls } else { EarlierSigning::anything };
        let rule = self.earlier_versions_sign.and_then(parse::Every::milliseconds).map(rule);
        let changed = client.set_earlier_signing(&key.view.name, rule).await?;
        if let Some(rule) = rule {
            warn_of_early_expiry(context, key, key.view.policy.grace_ms, rule.duration_ms);
            let signing = key.signers_under(&before);
            let is_silent = |number: &KeyVersion| !signing.contains_key(number);
            let rotated = key.view.versions.iter().filter(|version| version.state == KeyState::Rotated);
            if let Some(number) = rotated.map(|version| version.number).rfind(is_silent) {
                context.out.warn(&format!("version {number} has stopped signing, and this rule does not revive it"));
            }
        }
        Ok(changed)
    }
}

/// The rule and the versions that sign by it; none without a rule, or if it cannot be read.
pub(super) async fn summary(context: &Context, client: &Client, key: &VerifiedKey) -> Option<json::EarlierSigning> {
    let earlier = client.earlier_versions(key).await;
    let earlier =
        earlier.inspect_err(|error| context.out.warn(&format!("earlier versions: {}", error.message()))).ok()?;
    let rule = earlier.rule?;
    let current = key.view.current.and_then(|number| key.view.version(number));
    let is_active = current.is_some_and(|current| current.state == KeyState::Active);
    let signing = (key.signers_under(&earlier).into_iter().filter(|_| is_active))
        .map(|(version, until_ms)| json::EarlierVersion { version: version.get(), until: parse::rfc3339(until_ms) });
    Some(json::EarlierSigning { duration_ms: rule.duration_ms, only_crls: rule.only_crls, versions: signing.collect() })
}

pub(super) fn line(earlier: &json::EarlierSigning) -> String {
    let what = if earlier.only_crls { " revocation lists" } else { "" };
    let versions: String =
        earlier.versions.iter().map(|one| format!("; version {} until {}", one.version, one.until)).collect();
    format!(
        "earlier versions sign{what} for {} after their rotation{versions}",
        parse::format_duration(earlier.duration_ms)
    )
}

/// The command that keeps a CA's revocation lists alive across rotations.
fn advice(key: &VerifiedKey) -> String {
    format!("`symbolon key policy {} --earlier-versions-sign TIME --only-crls`", key.view.name)
}

/// A key that may sign revocation lists.
struct Authority {
    earlier: EarlierVersions,
    /// Whether its payload rule or a PKI mount shows that it is a CA's. Nothing records that `x509 root` used a key.
    is_known: bool,
}

async fn is_of_a_pki_mount(client: &Client, key: &Name) -> Result<bool, symbolon_client::Error> {
    for mount in client.mounts("").await?.mounts.iter().filter(|mount| mount.engine == Engine::Pki) {
        let pki = PkiMount::new(client, &mount.path);
        if mount.authority.as_ref() == Some(key) || (pki.is_supported().await? && pki.keys().await?.contains(key)) {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Authority {
    async fn of(client: &Client, key: &VerifiedKey) -> Option<Self> {
        let is_known = match key.view.policy.content.decoded() {
            PayloadRule::X509(rule) if rule.allows(X509::CRL) => true,
            PayloadRule::Raw if key.purpose() == KeyPurpose::Sign && key.suite().signs("x509") => {
                is_of_a_pki_mount(client, &key.view.name).await.unwrap_or(false)
            }
            _ => return None,
        };
        Some(Self { earlier: client.earlier_versions(key).await.ok()?, is_known })
    }
}

/// Most keys without a payload rule are no CA's, so they share one note.
fn note_if_authority(context: &Context, keys: &[Name], text: &str) {
    match keys {
        [] => {}
        [key] => context.out.note(&format!("if key `{key}` is an X.509 CA: {text}")),
        _ => context.out.note(&format!("for each X.509 CA among the keys {}: {text}", first_of(keys.iter()))),
    }
}

/// Warns if the current version, rotated now, would expire before the rule's time is over.
pub(super) fn warn_of_early_expiry(context: &Context, key: &VerifiedKey, grace_ms: Option<u64>, duration_ms: u64) {
    let Some(current) = key.view.current.and_then(|number| key.view.version(number)) else { return };
    let grace_ends_ms = grace_ms.map(|grace_ms| now_ms().saturating_add(grace_ms));
    let expires_ms = current.expires_ms.into_iter().chain(grace_ends_ms).min();
    if let Some(at_ms) = expires_ms.filter(|at_ms| *at_ms < now_ms().saturating_add(duration_ms)) {
        context.out.warn(&format!(
            "version {} of key `{}` expires first, by its --expires, --max-age or --grace: rotated now, it signs only until {}",
            current.number,
            key.view.name,
            parse::rfc3339(at_ms)
        ));
    }
}

/// Warns if the version of a CA that a rotation has replaced signs no revocation lists. `key` was read before it.
pub(crate) async fn warn_of_rotated_authority(context: &Context, client: &Client, key: &VerifiedKey) {
    note_rotated(context, warn_if_known_authority(context, client, key).await.as_slice());
}

/// As [`warn_of_rotated_authority`], but returns the name of a key that only may be a CA's, for [`note_rotated`].
pub(super) async fn warn_if_known_authority(context: &Context, client: &Client, key: &VerifiedKey) -> Option<Name> {
    let (authority, before) = Authority::of(client, key).await.zip(key.view.current)?;
    if let Some(rule) = authority.earlier.rule.filter(|_| authority.earlier.covers(before, now_ms())) {
        warn_of_early_expiry(context, key, key.view.policy.grace_ms, rule.duration_ms);
    } else if authority.is_known {
        context.out.warn(&format!(
            "version {before} of `{}` can no longer sign CRLs, so its certificates cannot be revoked, and verifiers that \
             check CRLs will reject them: reissue them. Before the next rotation, run {}",
            key.view.name,
            advice(key)
        ));
    } else {
        return Some(key.view.name.clone());
    }
    None
}

/// Says what the rotation of these keys has done, if they are CAs'.
pub(super) fn note_rotated(context: &Context, keys: &[Name]) {
    let text = "its previous version can no longer sign CRLs; reissue its certificates, and see `key policy --earlier-versions-sign`";
    note_if_authority(context, keys, text);
}

/// As [`warn_of_rotated_authority`], for rotations that are only planned, or whose versions are still being generated.
pub(crate) async fn warn_of_coming_rotations(
    context: &Context,
    client: &Client,
    keys: impl IntoIterator<Item = &VerifiedKey>,
) {
    let mut possible = Vec::new();
    for key in keys {
        let Some((authority, before)) = Authority::of(client, key).await.zip(key.view.current) else { continue };
        match authority.earlier.rule {
            Some(rule) => warn_of_early_expiry(context, key, key.view.policy.grace_ms, rule.duration_ms),
            None if authority.is_known => context.out.warn(&format!(
                "version {before} of `{}` stops signing CRLs once the new version is active; before that, run {}",
                key.view.name,
                advice(key)
            )),
            None => possible.push(key.view.name.clone()),
        }
    }
    let text = "its version stops signing CRLs once the new version is active; before that, see `key policy --earlier-versions-sign`";
    note_if_authority(context, &possible, text);
}

/// Says, while there is still time, that a rotation would end a CA's revocation lists.
pub(crate) async fn note_missing_rule(context: &Context, client: &Client, key: &VerifiedKey) {
    if client.earlier_versions(key).await.is_ok_and(|earlier| earlier.rule.is_none()) {
        context.out.note(&format!(
            "before you rotate this CA's key, run {}, or the CA can no longer revoke its earlier certificates",
            advice(key)
        ));
    }
}

/// Warns if an automatic rotation would end the CRLs of a CA.
pub(super) async fn warn_of_automatic_rotation(context: &Context, client: &Client, key: &VerifiedKey) {
    let text = format!("an automatic rotation ends the CRLs of this CA's certificates: run {}", advice(key));
    match Authority::of(client, key).await.filter(|authority| authority.earlier.rule.is_none()) {
        Some(authority) if authority.is_known => context.out.warn(&text),
        Some(_) => note_if_authority(context, std::slice::from_ref(&key.view.name), &text),
        None => {}
    }
}
