//! The Paillier and ring-Pedersen keys that ECDSA signers need. A node's primes serve all of its keys and both curves.
//!
//! Each set of signers runs one [`Setup`], in which every member proves to the others that its moduli are well formed.

use std::collections::BTreeMap;
use std::sync::Arc;

use aes_gcm::aead::Aead as _;
use aes_gcm::{Aes256Gcm, KeyInit as _};
use cggmp24::PregeneratedPrimes;
use cggmp24::backend::Integer;
use cggmp24::key_share::AuxInfo;
use cggmp24::security_level::{SecurityLevel as _, SecurityLevel128};
use rand_core::CryptoRngCore;
use zeroize::Zeroizing;

use crate::base::id::Digest;
use crate::base::identity::tagged_hash;
use crate::base::limits;
use crate::base::wire::{Bytes, decode, encode};
use crate::schemes::multiparty::Signers;
use crate::sharing::generate::message::SecretBytes;

/// How many safe primes a node needs.
pub const PRIMES: u8 = 4;
/// Primes are replaced at this age, in milliseconds. With stolen ones, a later co-signer would learn the key.
const LIFETIME_MS: u64 = limits::DEFAULT_REFRESH_MS;
/// How many set-ups a node keeps.
const SETUPS: usize = 64;

/// A secret safe prime.
#[derive(Clone)]
pub struct Prime(pub(crate) Arc<SecretBytes>);
wire_newtype!(Prime, |bytes: Arc<SecretBytes>| Ok(Self(bytes)));

impl Prime {
    /// Searches for a safe prime. This takes tens of seconds.
    pub fn generate(rng: &mut impl CryptoRngCore) -> Self {
        let prime = Integer::generate_safe_prime(rng, SecurityLevel128::RSA_PRIME_BITLEN);
        Self(Arc::new(SecretBytes::new(Zeroizing::new(prime.to_bytes_msf()))))
    }
}

/// A node's primes.
#[derive(Clone, Default)]
pub struct Primes(pub(crate) Vec<Prime>);
wire_newtype!(Primes, |primes: Vec<Prime>| Ok(Self(primes)));

impl Primes {
    pub(crate) fn read(&self) -> Option<PregeneratedPrimes> {
        let primes: Vec<Integer> = self.0.iter().map(|prime| Integer::from_bytes_msf(prime.0.expose())).collect();
        <[Integer; 4]>::try_from(primes).ok()?.try_into().ok()
    }

    fn count(&self) -> u8 {
        u8::try_from(self.0.len()).unwrap_or(PRIMES)
    }
}

/// One member's result of a set-up: its own secret keys, and the verified public keys of all members.
pub struct Setup {
    /// The digest of the public keys; the same for all members.
    digest: Digest,
    json: SecretBytes,
}
crate::wire_struct!(Setup { digest, json });

impl Setup {
    pub(crate) fn new(aux: &AuxInfo) -> Option<Self> {
        let pedersen = aux.pedersen_params.iter().flat_map(|params| [&params.hat_N, &params.s, &params.t]);
        let public: Vec<Bytes> = aux.N.iter().chain(pedersen).map(|number| Bytes(number.to_bytes_msf())).collect();
        let json = SecretBytes::new(Zeroizing::new(serde_json::to_vec(aux).ok()?));
        Some(Self { digest: tagged_hash("symbolon/multiparty/paillier/v1", &encode(&public)), json })
    }

    pub(crate) fn read(&self) -> Option<AuxInfo> {
        serde_json::from_slice(self.json.expose()).ok()
    }

    /// The digest by which members tell that they have the same set-up.
    #[must_use]
    pub const fn digest(&self) -> Digest {
        self.digest
    }
}

/// A node's primes and set-ups. Losing them costs time, but loses no threshold key.
#[derive(Default)]
pub struct Material {
    /// The current primes. Empty until the first set is complete.
    primes: Primes,
    completed_ms: u64,
    /// The primes found so far for the next set.
    next: Primes,
    setups: BTreeMap<Signers, Arc<Setup>>,
}
crate::wire_struct!(Material { primes, completed_ms, next, setups });

impl Material {
    /// Whether the node should search for a prime.
    #[must_use]
    pub fn needs_prime(&self, now_ms: u64) -> bool {
        self.primes.0.is_empty() || now_ms.saturating_sub(self.completed_ms) >= LIFETIME_MS
    }

    /// Adds a prime to the next set. The fourth completes it, which replaces the old primes and discards their set-ups.
    pub fn add_prime(&mut self, prime: Prime, now_ms: u64) {
        self.next.0.push(prime);
        if self.next.count() >= PRIMES {
            *self = Self { primes: std::mem::take(&mut self.next), completed_ms: now_ms, ..Self::default() };
        }
    }

    /// How many primes of its first set the node has found.
    #[must_use]
    pub fn found(&self) -> u8 {
        self.primes.count().max(self.next.count())
    }

    /// The primes, once they are complete.
    #[must_use]
    pub fn primes(&self) -> Option<Primes> {
        (!self.primes.0.is_empty()).then(|| self.primes.clone())
    }

    /// A number that changes whenever the primes are replaced.
    #[must_use]
    pub const fn generation(&self) -> u64 {
        self.completed_ms
    }

    /// The set-ups, by their signers.
    #[must_use]
    pub const fn setups(&self) -> &BTreeMap<Signers, Arc<Setup>> {
        &self.setups
    }

    /// Stores a set-up. If there are too many, a set-up of the lowest-numbered nodes is evicted, since those are
    /// likeliest to have left.
    pub fn add_setup(&mut self, signers: Signers, setup: Setup) {
        if self.setups.len() >= SETUPS {
            self.setups.pop_first();
        }
        self.setups.insert(signers, Arc::new(setup));
    }

    /// Encrypts the material under a new key, which is used once and so needs no nonce. Returns the key and the
    /// ciphertext.
    pub fn seal(&self, rng: &mut impl CryptoRngCore) -> Option<(Zeroizing<[u8; 32]>, Vec<u8>)> {
        let mut key = Zeroizing::new([0; 32]);
        rng.fill_bytes(&mut *key);
        let sealed = Aes256Gcm::new((&*key).into()).encrypt(&[0; 12].into(), Zeroizing::new(encode(self)).as_slice());
        Some((key, sealed.ok()?))
    }

    /// Decrypts and decodes material that [`Material::seal`] encrypted.
    #[must_use]
    pub fn open(key: &[u8; 32], sealed: &[u8]) -> Option<Self> {
        decode(&Zeroizing::new(Aes256Gcm::new(key.into()).decrypt(&[0; 12].into(), sealed).ok()?)).ok()
    }
}
