//! A key as other services see one: enabled, disabled or deleted as a whole.

use std::ops::Deref;
use std::sync::Arc;

use symbolon_client::{
    Client, Error, KeyOrigin, KeyPurpose, KeySuite, Name, Planned, RsaScheme, VerifiedKey, VerifyingKey, verify,
};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::internal::ml_dsa::MU_BYTES;
use symbolon_protocol::internal::{Algorithm, EcdsaCurve};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::request::VersionSelector;
use symbolon_protocol::state::view::VersionView;
use symbolon_protocol::suite::RsaSize;

/// How often a key is read again because it has got another pending version.
const SHOW_ATTEMPTS: usize = 4;

/// A version number from a request.
pub(crate) fn version(number: i64) -> Option<KeyVersion> {
    KeyVersion::new(u32::try_from(number).ok()?)
}

/// What is signed or verified.
#[derive(Clone, Copy)]
pub(crate) struct Input<'a> {
    data: &'a [u8],
    is_digest: bool,
    /// Set for an RSA key.
    scheme: Option<RsaScheme>,
}

impl<'a> Input<'a> {
    /// Fails with the length that a digest should have: that of μ for ML-DSA, or of the scheme's hash, or of SHA-256.
    pub(crate) fn new(
        suite: KeySuite,
        data: &'a [u8],
        is_digest: bool,
        scheme: Option<RsaScheme>,
    ) -> Result<Self, usize> {
        let length = if suite.is_ml_dsa() { MU_BYTES } else { scheme.unwrap_or_default().digest_bytes() };
        if is_digest && data.len() != length { Err(length) } else { Ok(Self { data, is_digest, scheme }) }
    }

    pub(crate) const fn of_message(data: &'a [u8], scheme: Option<RsaScheme>) -> Self {
        Self { data, is_digest: false, scheme }
    }

    /// The message, unless it is a digest.
    pub(super) fn message(self) -> Option<&'a [u8]> {
        (!self.is_digest).then_some(self.data)
    }

    pub(super) async fn sign(self, client: &Client, key: &Key) -> Result<(KeyVersion, Vec<u8>), Error> {
        let client = client.with_deadline_for(key.suite());
        let data = vec![self.data.to_vec()];
        let client = self.scheme.map(|scheme| client.with_rsa_scheme(scheme)).unwrap_or(client);
        let signed = match self.is_digest {
            true => client.sign_digests(key.name(), data).await?,
            false => client.sign_any_approved(key.name(), data).await?,
        };
        Ok((signed.version, signed.signatures.concat()))
    }

    pub(crate) fn verifies(self, key: &VerifyingKey, signature: &[u8]) -> bool {
        match (self.scheme, self.is_digest) {
            (Some(scheme), true) => scheme.verifies_digest(key, self.data, signature),
            (Some(scheme), false) => scheme.verifies(key, self.data, signature),
            (None, true) => key.verifies_digest(self.data, signature),
            (None, false) => key.verifies(self.data, signature),
        }
    }
}

/// The signature algorithms that the agent's protocols have names for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SigningAlgorithm {
    Ed25519,
    Ecdsa,
    Rsa,
    MlDsa,
}

impl SigningAlgorithm {
    pub(crate) const fn of(suite: KeySuite) -> Option<Self> {
        match suite.spec().algorithm {
            Algorithm::Ed25519 => Some(Self::Ed25519),
            // A curve that is listed here also needs its names in the AWS and Google APIs.
            Algorithm::Ecdsa(EcdsaCurve::P256 | EcdsaCurve::Secp256k1) => Some(Self::Ecdsa),
            Algorithm::Rsa => Some(Self::Rsa),
            Algorithm::MlDsa(_) => Some(Self::MlDsa),
            Algorithm::Bip340 | Algorithm::Ed25519MlDsa65 => None,
        }
    }
}

/// The generation of an RSA version, while it waits or runs, and while its result is staged until a backup holds it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Job {
    pub(crate) version: KeyVersion,
    size: RsaSize,
}

pub(super) fn is_finished(version: &VersionView) -> bool {
    !matches!(version.state, KeyState::Pending | KeyState::Failed)
}

/// Whether the newest version of a key may be the subject of a [`Job`]. It may also be an import.
pub(super) fn may_have_job(key: &VerifiedKey) -> bool {
    key.suite() == KeySuite::Rsa && key.view.latest().is_some_and(|latest| latest.state == KeyState::Pending)
}

async fn show(client: &Client, name: &Name) -> Result<Option<VerifiedKey>, Error> {
    match client.show_key(name).await {
        Err(error) if error.code() == ErrorCode::NotFound => Ok(None),
        shown => shown.map(Some),
    }
}

/// A key with its job, from two reads that agree.
async fn show_with_job(client: &Client, name: &Name) -> Result<Option<(VerifiedKey, Option<Job>)>, Error> {
    let newest = |key: &VerifiedKey| (key.view.id, key.view.latest().map(|latest| latest.number));
    let mut without_job = None;
    for _ in 0..SHOW_ATTEMPTS {
        let Some(key) = show(client, name).await? else { return Ok(None) };
        // A version that is still pending after it had no job is being imported.
        if !may_have_job(&key) || without_job == Some(newest(&key)) {
            return Ok(Some((key, None)));
        }
        if let Some((version, size)) = Box::pin(client.pending_rsa_size(&key)).await? {
            return Ok(Some((key, Some(Job { version, size }))));
        }
        without_job = Some(newest(&key));
    }
    Err(Error::new(ErrorCode::OperationRunning, format!("key `{name}` keeps getting new versions: repeat this call")))
}

/// A key that encrypts, signs or computes MACs. It has a current version, unless it [is
/// unfinished](Key::is_unfinished).
#[derive(Debug, Clone)]
pub(crate) struct Key {
    key: Arc<VerifiedKey>,
    pub(crate) current: KeyVersion,
    /// How it signs, if it is a signing key.
    pub(crate) algorithm: SigningAlgorithm,
    /// Only a lookup that asks for it sets this.
    pub(crate) job: Option<Job>,
}

impl Deref for Key {
    type Target = VerifiedKey;

    fn deref(&self) -> &VerifiedKey {
        &self.key
    }
}

impl Key {
    pub(super) fn new(key: VerifiedKey) -> Option<Self> {
        let algorithm = SigningAlgorithm::of(key.suite())?;
        let is_usable = !key.view.is_log_key() && key.purpose() != KeyPurpose::Agree;
        Some(Self { current: key.view.current.filter(|_| is_usable)?, algorithm, job: None, key: Arc::new(key) })
    }

    /// Whether the private key of a version was once whole.
    pub(crate) fn is_imported(&self, version: KeyVersion) -> bool {
        self.view.origin_of(version) == KeyOrigin::Imported
    }

    /// The size of a version's modulus, if it is RSA.
    pub(crate) fn rsa_bits(&self, version: KeyVersion) -> Option<u32> {
        let planned = self.job.filter(|job| job.version == version).map(|job| job.size.bits());
        planned.or_else(|| self.verifying_key(version)?.rsa_bits())
    }

    pub(super) async fn fetch(client: &Client, name: &Name) -> Result<Option<Self>, Error> {
        Ok(show(client, name).await?.and_then(Self::new))
    }

    /// Like [`Key::fetch`], but with the key's job, and also for an unfinished key.
    pub(super) async fn fetch_with_job(client: &Client, name: &Name) -> Result<Option<Self>, Error> {
        let Some((key, job)) = show_with_job(client, name).await? else { return Ok(None) };
        if key.view.current.is_some() || key.suite() != KeySuite::Rsa {
            return Ok(Self::new(key).map(|key| Self { job, ..key }));
        }
        let first = key.view.latest().filter(|first| job.is_some() || first.state == KeyState::Failed);
        let current = first.map(|first| first.number);
        Ok(current.map(|current| Self { current, algorithm: SigningAlgorithm::Rsa, job, key: Arc::new(key) }))
    }

    /// Whether it is an RSA key whose first version is being generated, is staged, or has failed.
    pub(crate) fn is_unfinished(&self) -> bool {
        self.view.current.is_none()
    }

    /// Whether its first version will never come. Its name is free again.
    pub(crate) fn has_failed(&self) -> bool {
        self.is_unfinished() && self.state(self.current) == Some(KeyState::Failed)
    }

    pub(crate) fn name(&self) -> &Name {
        &self.view.name
    }

    pub(crate) fn tag(&self, name: &str) -> Option<&str> {
        self.view.tags.get(name).map(String::as_str)
    }

    pub(crate) fn state(&self, version: KeyVersion) -> Option<KeyState> {
        self.view.version(version).map(|version| version.state)
    }

    /// The versions whose generation has finished.
    pub(crate) fn versions(&self) -> impl DoubleEndedIterator<Item = &VersionView> {
        self.view.versions.iter().filter(|version| is_finished(version))
    }

    /// Whether a version's own state lets it decrypt or verify.
    pub(crate) fn is_open(&self, version: KeyVersion) -> bool {
        matches!(self.state(version), Some(KeyState::Active | KeyState::Rotated | KeyState::Expired))
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.is_open(self.current)
    }

    pub(crate) fn is_destroyed(&self) -> bool {
        !self.is_unfinished() && self.versions().all(|version| version.state == KeyState::Destroyed)
    }

    /// When a version is or was destroyed; without one, when the last is.
    pub(crate) fn deletion_ms(&self, version: Option<KeyVersion>) -> Option<u64> {
        let covers =
            |selector| selector == VersionSelector::All || version.map(VersionSelector::Number) == Some(selector);
        let scheduled = self
            .view
            .schedules
            .iter()
            .find(|one| matches!(one.planned, Planned::Destroy { .. }) && covers(one.version));
        let meant = self.versions().filter(|one| version.is_none_or(|number| number == one.number));
        let ordered =
            meant.map(|one| one.destroy_ms).collect::<Option<Vec<_>>>().and_then(|times| times.into_iter().max());
        ordered.or(scheduled.map(|one| one.at_ms))
    }

    /// Whether it is out of use, and its destruction is pending, scheduled or over.
    pub(crate) fn is_deleted(&self) -> bool {
        let is_ending = |version: &VersionView| matches!(version.state, KeyState::Destroying | KeyState::Destroyed);
        !self.is_unfinished()
            && (self.versions().all(is_ending) || (!self.is_enabled() && self.deletion_ms(None).is_some()))
    }

    /// When the next version is due. During a rotation that is the time of its retry, because Google's API has a time
    /// for every key with a period.
    pub(crate) fn rotation_ms(&self) -> Option<u64> {
        let scheduled = self.view.schedules.iter().filter(|one| one.planned == Planned::Rotate).map(|one| one.at_ms);
        scheduled.chain(self.view.version(self.current).and_then(|current| current.rotate_ms)).min()
    }

    /// Whether a version made a signature that still counts. An ECDSA signature is in DER.
    pub(crate) fn verifies(&self, version: KeyVersion, input: Input<'_>, signature: &[u8]) -> bool {
        let counts = self.view.version(version).is_some_and(|found| verify::may_verify(self, found));
        let Some(public) = self.verifying_key(version).filter(|_| counts) else { return false };
        public.suite().signature_from_der(signature).is_some_and(|signature| input.verifies(public, &signature))
    }
}
