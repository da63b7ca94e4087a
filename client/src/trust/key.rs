//! Keys and versions whose certificates were verified.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{Digest, KeyVersion, Name};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::purpose::KeyPurpose;
use symbolon_protocol::request::HoldersNeeded;
use symbolon_protocol::state::view::KeyView;
use symbolon_protocol::suite::{KeySuite, VerifyingKey};

use super::replies::incomplete;

/// A version of a key whose certificate was checked.
#[derive(Debug, Clone)]
pub struct Certified<K = PublicKey> {
    /// The certificate core, for which the members voted.
    pub core: CertificateCore,
    /// The digest of the certificate core.
    pub digest: Digest,
    /// The public key.
    pub public_key: K,
}

/// [`Certified`] for a key of any suite.
pub type AnyCertified = Certified<VerifyingKey>;

impl AnyCertified {
    /// Narrows the version to a plain Ed25519 key; `None` for another suite.
    pub(crate) fn ed25519(&self) -> Option<Certified> {
        Some(Certified { core: self.core.clone(), digest: self.digest, public_key: self.public_key.ed25519()? })
    }
}

/// The refusal of a function that can only return Ed25519 values. `instead` names the function that works for every
/// suite.
pub(crate) fn not_ed25519(name: &Name, suite: KeySuite, instead: &str) -> Refusal {
    Refusal::new(
        ErrorCode::Unsupported,
        format!("key `{name}` has suite {suite}, and this call is for ed25519: use `{instead}`"),
    )
}

/// A key whose versions' certificates were verified. Certificates do not cover states, tags and dates: those come from
/// a majority of the voters, or from one node if the key was read in a list.
///
/// [`VerifiedKey::certified`], `public_key`, `current` and `active` know only Ed25519 keys. Their `any_` forms, and
/// [`VerifiedKey::verifying_key`], work for every suite.
#[derive(Debug, Clone)]
pub struct VerifiedKey {
    /// The key as the node reported it.
    pub view: KeyView,
    /// The log index of the state from which the key was read.
    pub index: u64,
    /// The state time at which the key was read, in milliseconds since 1970.
    pub time_ms: u64,
    pub(super) certified: BTreeMap<KeyVersion, AnyCertified>,
    ed25519: OnceLock<BTreeMap<KeyVersion, Certified>>,
}

impl VerifiedKey {
    pub(super) fn new(view: KeyView, index: u64, time_ms: u64, certified: BTreeMap<KeyVersion, AnyCertified>) -> Self {
        Self { view, index, time_ms, certified, ed25519: OnceLock::new() }
    }
    /// The key's purpose. It is encoded in the key id, which every certificate binds.
    #[must_use]
    pub fn purpose(&self) -> KeyPurpose {
        self.view.id.purpose()
    }
    /// The key's signature suite. It is encoded in the key id, which every certificate binds.
    #[must_use]
    pub fn suite(&self) -> KeySuite {
        self.view.id.suite()
    }
    /// Whether the certificate of a version says that its data resists a quantum computer.
    #[must_use]
    pub fn is_post_quantum(&self, version: KeyVersion) -> bool {
        self.any_certified(version).is_some_and(|certified| certified.core.is_post_quantum())
    }

    /// How many holders it takes to attack a version of an `encrypt` or `derive` key, and to use it. `None` for another
    /// key, and for a version that is not certified.
    #[must_use]
    pub fn holders_needed(&self, version: KeyVersion) -> Option<HoldersNeeded> {
        let certified = self.any_certified(version).filter(|_| self.purpose().can_be_post_quantum())?;
        Some(certified.core.holders_needed())
    }
    /// The threshold at which a version of an RSA key was generated, by its certificate. That many of its generators
    /// could have learned the key, whatever it was reshared to later.
    #[must_use]
    pub fn rsa_generation_threshold(&self, version: KeyVersion) -> Option<usize> {
        Some(self.any_certified(version)?.core.rsa_generation_threshold()?.get())
    }
    /// The verified certificate of a version, if it has one.
    #[must_use]
    pub fn any_certified(&self, version: KeyVersion) -> Option<&AnyCertified> {
        self.certified.get(&version)
    }
    /// The public key of a version; none unless it is certified.
    #[must_use]
    pub fn verifying_key(&self, version: KeyVersion) -> Option<&VerifyingKey> {
        self.any_certified(version).map(|certified| &certified.public_key)
    }
    /// Whether a version is certified, and has seats.
    pub(crate) fn has_seats(&self, version: KeyVersion) -> bool {
        self.any_certified(version).is_some_and(|certified| certified.core.seats().is_some())
    }
    /// The certified current version.
    #[must_use]
    pub fn any_current(&self) -> Option<&AnyCertified> {
        self.any_certified(self.view.current?)
    }
    /// The certified current version, unless it is suspended, expired or revoked.
    #[must_use]
    pub fn any_active(&self) -> Option<&AnyCertified> {
        self.any_current()
            .filter(|current| self.view.version(current.core.version).is_some_and(|v| v.state == KeyState::Active))
    }
    /// [`VerifiedKey::any_certified`] for an Ed25519 key.
    #[must_use]
    pub fn certified(&self, version: KeyVersion) -> Option<&Certified> {
        let narrow = || self.certified.iter().filter_map(|(version, any)| Some((*version, any.ed25519()?))).collect();
        self.ed25519.get_or_init(narrow).get(&version)
    }
    /// [`VerifiedKey::verifying_key`] for an Ed25519 key.
    #[must_use]
    pub fn public_key(&self, version: KeyVersion) -> Option<PublicKey> {
        self.verifying_key(version)?.ed25519()
    }
    /// [`VerifiedKey::any_current`] for an Ed25519 key.
    #[must_use]
    pub fn current(&self) -> Option<&Certified> {
        self.certified(self.any_current()?.core.version)
    }
    /// [`VerifiedKey::any_active`] for an Ed25519 key.
    #[must_use]
    pub fn active(&self) -> Option<&Certified> {
        self.certified(self.any_active()?.core.version)
    }
    /// A copy of the key in which one version has a newer certificate.
    pub(crate) fn with(&self, certified: AnyCertified) -> Self {
        let mut key = Self { ed25519: OnceLock::new(), ..self.clone() };
        key.certified.insert(certified.core.version, certified);
        key
    }
    /// Whether a version's certificate covers its current shares. Right after a redistribution the certificate is still
    /// the previous one, and the reported holders are unverified.
    #[must_use]
    pub fn is_settled(&self, version: KeyVersion) -> bool {
        let shares = self.view.version(version).and_then(|shown| shown.shares.as_ref());
        let certified = self.any_certified(version).map(|certified| certified.core.epoch);
        certified.is_some() && shares.is_none_or(|shares| Some(shares.epoch) <= certified)
    }
    /// Fails unless a version's certificate covers its current shares.
    pub(crate) fn demand_settled(&self, version: KeyVersion) -> Result<(), Refusal> {
        self.demand(version)?;
        if self.is_settled(version) {
            return Ok(());
        }
        let name = &self.view.name;
        Err(incomplete(format!("shows new shares of version {version} of key `{name}` that are not certified yet")))
    }
    /// Fails unless a version has a verified certificate.
    pub(crate) fn demand(&self, version: KeyVersion) -> Result<(), Refusal> {
        if self.certified.contains_key(&version) {
            return Ok(());
        }
        let name = &self.view.name;
        Err(incomplete(format!("shows no complete certificate for version {version} of key `{name}`")))
    }
}
