//! A holder's secrets for one session, and the choice of the protocol that uses them.

use std::collections::BTreeMap;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

use frost_ed25519::Ed25519Sha512;
use frost_secp256k1_tr::Secp256K1Sha256TR;
use frost_secp256k1_tr::keys::Tweak as _;
use rand_core::CryptoRngCore;

use super::cggmp24::paillier::Setup;
use super::dkls23::{self, PairSetup};
use super::frost::{self, Packages};
use super::mithril::{self, Moment};
use super::rounds::{Seat, Step};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::NodeId;
use crate::base::identity::Identity;
use crate::base::wire::Bytes;
use crate::crypto::group::{Ed25519, Secp256k1};
use crate::format::v1::certificate::CertificateCore;
use crate::model::suite::spec::{Multiparty, Protocol};
use crate::model::suite::{MlDsaContext, TaprootTweak, VerifyingKey, quorum};
use crate::sharing::generate::ShareSecret;

/// A signer's secrets and set-ups for one session.
pub struct Signer {
    pub(super) core: Arc<CertificateCore>,
    pub(super) share: ShareSecret,
    pub(super) ml_dsa: Option<Arc<quorum::HolderKey>>,
    pub(super) setup: Option<Arc<Setup>>,
    pub(super) pairs: BTreeMap<NodeId, Arc<PairSetup>>,
    tweak: Option<TaprootTweak>,
    pub(super) context: MlDsaContext,
    pub(super) moment: Moment,
}

// Part of the released API. A set-up hides its curve behind `dyn Any`, but that part never changes.
impl UnwindSafe for Signer {}
impl RefUnwindSafe for Signer {}

impl Signer {
    /// A holder's secrets for one key. CGGMP24 needs the Paillier set-up of the signers.
    #[must_use]
    pub fn new(core: Arc<CertificateCore>, share: ShareSecret, identity: &Identity, setup: Option<Arc<Setup>>) -> Self {
        let holder_key = || Arc::new(quorum::HolderKey::of(identity, &core.key, core.version));
        let ml_dsa = core.key.suite().spec().has_holder_keys.then(holder_key);
        Self {
            core,
            share,
            ml_dsa,
            setup,
            pairs: BTreeMap::new(),
            tweak: None,
            context: MlDsaContext::default(),
            moment: Moment::default(),
        }
    }

    /// Adds the set-ups with the other signers, for DKLs23. Not part of the public API.
    #[doc(hidden)]
    #[must_use]
    pub fn paired(self, pairs: BTreeMap<NodeId, Arc<PairSetup>>) -> Self {
        Self { pairs, ..self }
    }

    /// Makes a BIP-340 key sign under a Taproot tweak.
    #[must_use]
    pub fn tweaked(self, tweak: Option<TaprootTweak>) -> Self {
        Self { tweak, ..self }
    }

    /// Adds what an ML-DSA key needs. Not part of the public API.
    #[doc(hidden)]
    #[must_use]
    pub fn for_ml_dsa(self, context: MlDsaContext, moment: Moment) -> Self {
        Self { context, moment, ..self }
    }

    /// Begins to sign the messages of an [authorised](super::authorise) call. The signatures are verified. Not part of
    /// the public API.
    ///
    /// # Errors
    /// This node's share or set-ups are unusable.
    #[doc(hidden)]
    pub fn start(
        &self,
        seat: Seat,
        payload_type: &str,
        messages: &[Bytes],
        rng: &mut dyn CryptoRngCore,
    ) -> Result<Step<Vec<Bytes>>, Refusal> {
        let key = self.verifying_key(seat.me)?;
        match key.suite().spec().protocol {
            Protocol::Multiparty(Multiparty::FrostEd25519) => {
                let packages = Packages::<Ed25519Sha512>::of::<Ed25519>(&seat, self)?;
                frost::start(seat, packages, self.ml_dsa.clone(), key, messages, rng)
            }
            Protocol::Multiparty(Multiparty::FrostBip340) => {
                let mut packages = Packages::<Secp256K1Sha256TR>::of::<Secp256k1>(&seat, self)?;
                if let Some(root) = self.tweak.as_ref().map(TaprootTweak::merkle_root) {
                    packages = Packages { own: packages.own.tweak(root), public: packages.public.tweak(root) };
                }
                frost::start(seat, packages, None, key, messages, rng)
            }
            Protocol::Multiparty(Multiparty::Dkls23(curve)) => {
                dkls23::start(&seat, self, curve, &key, payload_type, messages)
            }
            Protocol::Multiparty(Multiparty::Mithril(level)) => {
                mithril::start(seat, self, level, &key, payload_type, messages, rng)
            }
            Protocol::Multiparty(Multiparty::Cggmp24(_) | Multiparty::Rsa) | Protocol::CoordinatedFrost => {
                let message = format!("suite {} does not sign in a multiparty session", key.suite());
                Err(Refusal::new(ErrorCode::InvalidArgument, message))
            }
        }
    }

    /// The key under which the signatures will verify, provided that the share belongs to it.
    pub(super) fn verifying_key(&self, me: NodeId) -> Result<VerifyingKey, Refusal> {
        let key = self.core.verifying_key().filter(|_| self.share.is_share_of(&self.core, me)).ok_or_else(|| {
            Refusal::new(ErrorCode::StorageFailed, "this node's share does not match the key's certificate")
        })?;
        self.tweak.map_or(Ok(key.clone()), |tweak| tweak.output_key(&key))
    }
}
