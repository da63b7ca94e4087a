//! Generates the key of a PKI or SSH CA.
//!
//! An RSA key outlasts the call that asks for it, and nothing is written to the mount until a repeat of that call finds
//! it finished.

use std::time::Duration;

use symbolon_client::{KeyPurpose, KeySuite, Name};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::payload::ContentRule;
use symbolon_protocol::suite::RsaSize;

use super::catalog::{entries, named};
use super::error::{Error, Result, bad};
use super::mounted::Mounted;
use crate::backend::{Age, Awaited, Backend, Key, Template};
use crate::base::random::random;

/// What the name of a generated key starts with, after its mount.
pub(crate) const KEY_PREFIX: &str = "ca-";
/// The hexadecimal digits that follow it.
pub(crate) const NAME_DIGITS: usize = 8;
/// Marks a generated key.
pub(crate) const AUTHORITY_TAG: &str = "agent.authority";
/// How long a generated key can be undeleted, as for Transit.
const DELETION_WAIT: Duration = Duration::from_hours(7 * 24);

/// What a call says about a new key, beside `key_type` and `key_bits`.
pub(super) struct NewKey<'a> {
    /// The size of Vault's default key type, which is RSA.
    pub(super) default: RsaSize,
    /// The suite of a call without a `key_type`, where the cluster cannot generate RSA keys.
    pub(super) fallback: KeySuite,
    pub(super) rule: ContentRule,
    /// What its repeats have in common, and what distinguishes it from other calls in the mount.
    pub(super) call: String,
    /// The keys that have a certificate in the mount.
    pub(super) certified: Vec<&'a Name>,
}

/// The key of a new CA.
pub(super) struct CaKey {
    pub(super) key: Key,
    pub(super) warnings: Vec<String>,
    pub(super) claim: Claim,
}

/// The RSA key that every repeat of a call gets, until it is [handed over](Mounted::hand_over).
pub(super) struct Claim(Option<Name>);

impl From<Key> for CaKey {
    fn from(key: Key) -> Self {
        Self { key, warnings: Vec::new(), claim: Claim(None) }
    }
}

/// Whether a curve is as strong as `key_bits` asks. One of 256 bits is as strong as RSA with 3072. For ML-DSA,
/// `key_bits` has already chosen the suite.
pub(super) fn fits_curve(suite: Option<KeySuite>, bits: i64) -> bool {
    suite.is_some_and(|suite| suite == KeySuite::Ed25519 || suite.is_ml_dsa()) || [0, 256, 2048, 3072].contains(&bits)
}

fn template(suite: KeySuite, payloads: ContentRule) -> Template {
    let mut template = Template { suite, payloads, ..Template::new(KeyPurpose::Sign) };
    template.tag(AUTHORITY_TAG, true);
    template.set_min_deletion_wait(DELETION_WAIT);
    template
}

impl Mounted<'_> {
    /// Generates a key below the mount. The name of a key is never used again, so it ends in digits that differ for
    /// each.
    pub(super) async fn generate_key(&self, suite: Option<KeySuite>, bits: i64, new: NewKey<'_>) -> Result<CaKey> {
        let digits = hex::encode(random(NAME_DIGITS / 2));
        let name = named(&format!("{}/", self.mount.path), &format!("{KEY_PREFIX}{digits}"))?;
        self.caller.authorise("sign", name.as_str()).await?;
        let mut warnings = Vec::new();
        if suite.is_none_or(|suite| suite == KeySuite::Rsa) {
            let obstacle = match (suite, bits) {
                (None, 256) => Some("`key_bits` is 256".to_owned()),
                _ => Box::pin(self.caller.generator.rsa_obstacle(&name)).await?,
            };
            let Some(obstacle) = obstacle else { return Box::pin(self.generate_rsa(bits, new)).await };
            if suite.is_some() || !fits_curve(suite, bits) {
                return bad(format!(
                    "{obstacle}; or run `symbolon key import NAME FILE` and give that name as `key_ref`; or name a \
                     curve in `key_type`"
                ));
            }
            warnings.push(format!(
                "the key is {}, and not RSA as in Vault: {obstacle}. For RSA, change that and generate the CA again. \
                 Otherwise name the curve in `key_type`, which ends this warning",
                new.fallback
            ));
        }
        if !fits_curve(suite, bits) {
            return bad("`key_bits` must be 256 for a generated CA key on a curve");
        }
        let template = template(suite.unwrap_or(new.fallback), new.rule);
        let key = Box::pin(self.caller.generator.create(&name, template)).await?;
        warnings.extend(self.waiting_warning().await);
        Ok(CaKey { warnings, ..key.into() })
    }

    async fn generate_rsa(&self, bits: i64, new: NewKey<'_>) -> Result<CaKey> {
        let size = match u64::try_from(bits) {
            Ok(0) => new.default,
            Ok(bits) => RsaSize::from_bits(bits).map_err(|refusal| Error::bad(refusal.message))?,
            Err(_) => return bad("`key_bits` cannot be negative"),
        };
        let mut template = template(KeySuite::Rsa, new.rule);
        template.set_rsa(size);
        let generator = &self.caller.generator;
        let is_spent = |key: &Key, _| new.certified.contains(&key.name());
        let prefix = key_prefix(&self.mount.path);
        let name = generator.name_for((&prefix, NAME_DIGITS), new.call.as_bytes(), &template, is_spent).await?;
        self.caller.authorise("sign", name.as_str()).await?;
        generator.mark(&name, KeyVersion::FIRST).await?;
        let key = generator.provide(&name, template.clone()).await?;
        Box::pin(generator.check_own(&key, &template)).await?;
        Ok(CaKey { key, warnings: Vec::new(), claim: Claim(Some(name)) })
    }

    /// Ends a call that has given the mount its key. The next one gets another.
    pub(super) async fn hand_over(&self, Claim(name): Claim) -> Result<()> {
        let Some(name) = name else { return Ok(()) };
        Ok(Box::pin(self.caller.generator.hand_over(&name)).await?)
    }

    /// Warns a call that has got a curve of the RSA keys that earlier calls have left waiting. None also if the caller
    /// may not see them.
    async fn waiting_warning(&self) -> Option<String> {
        let names = Box::pin(awaited_keys(self.caller, &self.mount.path)).await.ok()?;
        names.first().map(|name| {
            format!(
                "an earlier call has asked for RSA key `{name}`, which this call does not use: repeat that call, \
                 or run `symbolon key cancel`, or `symbolon key delete` if the key is finished"
            )
        })
    }
}

fn key_prefix(mount: &Name) -> String {
    format!("{mount}/{KEY_PREFIX}")
}

/// The keys of a mount that calls have asked for, and that none has returned.
async fn awaited_keys(caller: &Backend, mount: &Name) -> Result<Vec<Name>> {
    let prefix = key_prefix(mount);
    let mut names = Vec::new();
    for (name, labels) in entries(caller, &prefix).await? {
        // A mount further down may have a path like that.
        let is_own = name.as_str().len() == prefix.len() + NAME_DIGITS && Awaited::of(&labels).is_some();
        let is_left = |key: Key| key.tag(AUTHORITY_TAG).is_some() && !key.has_failed() && !key.is_deleted();
        if is_own && caller.key_with_job(&name, Age::Fresh).await?.is_some_and(is_left) {
            names.push(name);
        }
    }
    Ok(names)
}

/// Gives up the keys that calls in a mount are waiting for, or `only` one. Their jobs are cancelled. Returns those that
/// had finished or are staged, which stay in the cluster.
pub(crate) async fn abandon_keys(caller: &Backend, mount: &Name, only: Option<&str>) -> Result<Vec<Name>> {
    let mut finished = Vec::new();
    for name in awaited_keys(caller, mount).await? {
        if only.is_some_and(|only| only != name.as_str()) {
            continue;
        }
        match caller.key_with_job(&name, Age::Fresh).await? {
            Some(key) if key.is_unfinished() => match caller.generator.cancel(&key).await {
                Err(error) if error.code() == ErrorCode::WrongState => finished.push(name.clone()),
                cancelled => cancelled?,
            },
            _ => finished.push(name.clone()),
        }
        caller.generator.hand_over(&name).await?;
    }
    Ok(finished)
}
