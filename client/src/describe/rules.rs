//! The rules of a key or class in words.

use symbolon_protocol::limits::WARN_MS;
use symbolon_protocol::purpose::KeyPurpose;
use symbolon_protocol::request::KeyPolicy;

use super::payload;
use super::time::format_duration;

/// What a key is used for, in words.
pub fn serves(policy: &KeyPolicy, purpose: KeyPurpose) -> String {
    match purpose {
        KeyPurpose::Sign => payload::signs(&policy.content),
        KeyPurpose::Encrypt => "encrypts and decrypts files, data keys and secrets".to_owned(),
        KeyPurpose::Derive => "derives keys and computes MACs".to_owned(),
        KeyPurpose::Agree => "decrypts what anybody encrypts to its public key".to_owned(),
        other => format!("has purpose {other}"),
    }
}

/// What the use limit of a key counts.
pub const fn counted(purpose: KeyPurpose) -> &'static str {
    if purpose.protects_data() { "encryptions" } else { "signatures" }
}

/// A policy in words.
pub fn kept(policy: &KeyPolicy, purpose: KeyPurpose) -> String {
    let signs = !purpose.protects_data();
    let (go_on, calls) = if signs { ("keep signing", "signatures") } else { ("keep serving it", "uses") };
    let refreshed = match policy.refresh_every_ms {
        Some(every) => format!("shares are renewed every {}", format_duration(every)),
        None => "shares are never renewed by schedule".to_owned(),
    };
    let rounds = if signs && policy.takes_two_rounds() { ", in two rounds" } else { "" };
    let rotated = policy.rotate_every_ms.map(|every| format!(", a new version every {}", format_duration(every)));
    let aged = policy.max_age_ms.map(|age| format!(", a version expires after {}", format_duration(age)));
    let uses = policy.uses.map(|uses| format!(", a version makes {uses} {}", counted(purpose)));
    let rate = policy.rate.map(|rate| format!(", {rate} {calls} a minute for a client"));
    let grace = policy.grace_ms.filter(|_| signs);
    let grace =
        grace.map(|grace| format!(", signatures of one that was rotated out count for {}", format_duration(grace)));
    let usual_warn_ms = policy.class.map_or(WARN_MS, |class| class.policy().warn_ms);
    let warned =
        (policy.warn_ms != usual_warn_ms).then(|| format!(", warnings come {} ahead", format_duration(policy.warn_ms)));
    let more: String = [rotated, aged, warned, grace, uses, rate].into_iter().flatten().collect();
    let class = policy.class.map(|class| format!("class {class}: ")).unwrap_or_default();
    let staleness = format_duration(policy.max_staleness_ms.into());
    format!("{class}{refreshed}, holders {go_on} for {staleness} without a majority{rounds}{more}")
}
