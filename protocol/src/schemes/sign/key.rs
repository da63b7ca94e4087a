//! Decoded keys for signing: the public data of a version and epoch, and a holder's share.

use std::sync::{Arc, OnceLock};

use curve25519_dalek_5::edwards::CompressedEdwardsY;
use curve25519_dalek_5::traits::Identity as _;
use curve25519_dalek_5::{EdwardsPoint, Scalar};
use zeroize::Zeroizing;

use super::arithmetic::{Backend, LagrangeCache, decode_point};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{NodeId, Threshold};
use crate::base::identity::PublicKey;
use crate::crypto::group::{self, Ed25519};
use crate::format::v1::certificate::CertificateCore;
use crate::model::suite::spec::Protocol;

/// A certificate core, decoded for signing. Decoding points is costly, so it is cached per key version and epoch.
pub struct KeyGroup {
    core: CertificateCore,
    backend: Backend,
    public_key: PublicKey,
    public_point: EdwardsPoint,
    /// The verifying shares, decoded on first use. Those that are not points of prime order are omitted.
    verifying: OnceLock<Box<[(NodeId, EdwardsPoint)]>>,
    lagrange: LagrangeCache,
}

impl KeyGroup {
    /// Decodes the core of a verified certificate, for use with [`Backend::Fast`].
    ///
    /// # Errors
    /// As [`KeyGroup::with_backend`].
    pub fn new(core: &CertificateCore) -> Result<Self, Refusal> {
        Self::with_backend(core, Backend::default())
    }
    /// Like [`KeyGroup::new`], with an explicit arithmetic backend.
    ///
    /// # Errors
    /// `bad_certificate` if the key is not plain Ed25519, the core is inconsistent, or the public key is not a point of
    /// prime order.
    pub fn with_backend(core: &CertificateCore, backend: Backend) -> Result<Self, Refusal> {
        let refuse = |what: &str| Refusal::new(ErrorCode::BadCertificate, format!("key `{}`: {what}", core.name));
        if core.key.suite().spec().protocol != Protocol::CoordinatedFrost {
            return Err(refuse("it is not a plain Ed25519 key"));
        }
        let nodes = core.roster.len();
        if core.split_words().0.len() != nodes || Threshold::new(core.threshold.get(), nodes).is_none() {
            return Err(refuse("roster, threshold and verifying shares do not fit together"));
        }
        let public = decode_point(&core.public_key).zip(PublicKey::from_bytes(&core.public_key).ok());
        let (public_point, public_key) =
            public.ok_or_else(|| refuse("its public key is not a point of prime order"))?;
        let verifying = OnceLock::new();
        let lagrange = LagrangeCache::default();
        Ok(Self { core: core.clone(), backend, public_key, public_point, verifying, lagrange })
    }
    /// The core.
    #[must_use]
    pub fn core(&self) -> &CertificateCore {
        &self.core
    }
    /// The arithmetic backend.
    #[must_use]
    pub fn backend(&self) -> Backend {
        self.backend
    }
    /// The public key, for checking signatures.
    #[must_use]
    pub fn public_key(&self) -> &PublicKey {
        &self.public_key
    }
    pub(super) fn public_point(&self) -> &EdwardsPoint {
        &self.public_point
    }
    /// A node's verifying share, if it is a point of prime order.
    pub(super) fn verifying_point(&self, node: NodeId) -> Option<&EdwardsPoint> {
        let decode = |node: &NodeId| Some((*node, decode_point(self.core.verifying_share(*node)?)?));
        let points = self.verifying.get_or_init(|| self.core.roster.iter().filter_map(decode).collect());
        points.iter().find_map(|(holder, point)| (*holder == node).then_some(point))
    }
    pub(super) fn lagrange(&self) -> &LagrangeCache {
        &self.lagrange
    }
}

impl_fmt!(Debug for KeyGroup, |this|
    "KeyGroup({:?} version {} epoch {})", this.core.name, this.core.version, this.core.epoch);

/// A holder's secret share in usable form. Wiped when dropped; never shown, cloned or compared.
pub struct HolderShare {
    node: NodeId,
    group: Arc<KeyGroup>,
    /// Boxed, so that a move leaves no copy.
    secret: Box<Zeroizing<Scalar>>,
}

impl HolderShare {
    /// Decodes an unsealed share (a canonical scalar, 32 bytes, little-endian), for use with [`Backend::Fast`].
    ///
    /// # Errors
    /// As [`HolderShare::of_group`] and [`KeyGroup::new`].
    pub fn new(node: NodeId, secret: Zeroizing<[u8; 32]>, core: &CertificateCore) -> Result<Self, Refusal> {
        Self::of_group(node, secret, Arc::new(KeyGroup::new(core)?))
    }
    /// Like [`HolderShare::new`], with an existing [`KeyGroup`].
    ///
    /// # Errors
    /// `storage_failed` when the share does not belong to the node's verifying share, `internal` when the node is not
    /// in the roster.
    pub fn of_group(node: NodeId, secret: Zeroizing<[u8; 32]>, group: Arc<KeyGroup>) -> Result<Self, Refusal> {
        let core = group.core();
        let place = || format!("key `{}` version {} epoch {}", core.name, core.version, core.epoch);
        let Some(expected) = core.verifying_share(node) else {
            return Err(Refusal::new(ErrorCode::Internal, format!("node {node} is not a holder of {}", place())));
        };
        let broken = || {
            let message = format!("the stored share of node {node} for {} is not the one that was certified", place());
            Refusal::new(ErrorCode::StorageFailed, message)
        };
        let mut scalar = Box::new(Zeroizing::new(Scalar::ZERO));
        **scalar = group::scalar::<Ed25519>(&secret).ok_or_else(broken)?;
        let verifying_share = group::commit::<Ed25519>(&scalar);
        if verifying_share == CompressedEdwardsY::identity().0 || verifying_share != *expected {
            return Err(broken());
        }
        Ok(Self { node, group, secret: scalar })
    }
    /// The holder.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.node
    }
    /// The key that the share belongs to.
    #[must_use]
    pub fn group(&self) -> &Arc<KeyGroup> {
        &self.group
    }
    pub(crate) fn secret(&self) -> &Scalar {
        &self.secret
    }
}

impl_fmt!(Debug for HolderShare, |this| "HolderShare(node {}, {:?}, secret not shown)", this.node, this.group);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::schemes::sign::arithmetic::testing::core_of;

    fn secret(number: u64) -> [u8; 32] {
        Scalar::from(number).to_bytes()
    }

    fn verifying(number: u64) -> [u8; 32] {
        EdwardsPoint::mul_base(&Scalar::from(number)).compress().to_bytes()
    }

    #[test]
    fn a_share_must_belong_to_its_holder() {
        let one = NodeId::new(1).unwrap();
        let two = NodeId::new(2).unwrap();
        let core = core_of(verifying(4), 2, &[(one, verifying(5)), (two, verifying(6))]);
        let new = |node, secret| HolderShare::new(node, Zeroizing::new(secret), &core);
        assert!(new(one, secret(5)).is_ok());
        assert_eq!(new(one, secret(6)).unwrap_err().code, ErrorCode::StorageFailed);
        assert_eq!(new(one, [0xff; 32]).unwrap_err().code, ErrorCode::StorageFailed);
        assert_eq!(new(one, [0; 32]).unwrap_err().code, ErrorCode::StorageFailed);
        assert_eq!(new(NodeId::new(3).unwrap(), secret(5)).unwrap_err().code, ErrorCode::Internal);
        assert!(!format!("{:?}", new(one, secret(5)).unwrap()).contains(&hex::encode(secret(5))));
    }

    #[test]
    fn a_public_key_must_be_a_point_of_prime_order() {
        let shares = [(NodeId::new(1).unwrap(), verifying(5)), (NodeId::new(2).unwrap(), verifying(6))];
        let new = |public_key| KeyGroup::new(&core_of(public_key, 2, &shares));
        assert!(new(verifying(4)).is_ok());
        let torsion = curve25519_dalek_5::constants::EIGHT_TORSION[1];
        let mixed = EdwardsPoint::mul_base(&Scalar::from(4u64)) + torsion;
        for bad in [mixed.compress().to_bytes(), torsion.compress().to_bytes(), [0xff; 32]] {
            assert_eq!(new(bad).unwrap_err().code, ErrorCode::BadCertificate);
        }
    }
}
