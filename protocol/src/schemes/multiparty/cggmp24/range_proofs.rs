//! Enforces both first-round range proofs of ECDSA signing.
//!
//! `cggmp24` 0.7.0-alpha.3 accepts a signer if *either* of its two proofs holds. With an oversized ciphertext, one
//! cheating signer would read every other signer's share out of the second round. So the second proof is verified here,
//! and the crate gets an invalid one in its place: it then accepts a signer only if the first holds. A corrected crate
//! would refuse everybody, and fail the tests.

use std::collections::BTreeMap;

use cggmp24::backend::Integer;
use cggmp24::generic_ec::Curve;
use cggmp24::key_share::DirtyAuxInfo;
use cggmp24::paillier_zk::paillier_encryption_in_range_with_el_gamal::{
    Data, NiProof, SecurityParams, non_interactive,
};
use cggmp24::security_level::{SecurityLevel as _, SecurityLevel128};
use cggmp24::signing::msg::{Msg, MsgRound1a};
use cggmp24::{ExecutionId, fast_paillier};
use sha2::Sha256;

/// The context to which `cggmp24` binds a range proof.
#[derive(udigest::Digestable)]
#[udigest(tag = "dfns.cggmp24.signing.proof_enc")]
struct Binding<'a> {
    sid: ExecutionId<'a>,
    prover: u16,
    num: u8,
}

/// The first-round messages that one signer has received.
pub(crate) struct RangeProofs<'a, E: Curve> {
    execution: ExecutionId<'a>,
    me: u16,
    aux: &'a DirtyAuxInfo,
    ciphertexts: BTreeMap<u16, MsgRound1a<E>>,
    proofs: BTreeMap<u16, NiProof<E>>,
}

impl<'a, E: Curve> RangeProofs<'a, E> {
    pub(crate) fn new(execution: ExecutionId<'a>, me: u16, aux: &'a DirtyAuxInfo) -> Self {
        Self { execution, me, aux, ciphertexts: BTreeMap::new(), proofs: BTreeMap::new() }
    }

    /// Whether a message may be passed to `cggmp24`. The later of a sender's two first-round messages passes only if
    /// its second proof verifies.
    pub(crate) fn admit(&mut self, sender: u16, message: &mut Msg<E, Sha256>) -> bool {
        let is_first = match message {
            Msg::Round1a(ciphertexts) => self.ciphertexts.insert(sender, ciphertexts.clone()).is_none(),
            Msg::Round1b(proofs) => {
                let second = proofs.psi1.clone();
                // Zero is in no multiplicative group, which is among the first things that the crate checks.
                proofs.psi1.commitment.s = Integer::zero();
                self.proofs.insert(sender, second).is_none()
            }
            _ => return true,
        };
        let both = self.ciphertexts.get(&sender).zip(self.proofs.get(&sender));
        is_first && both.is_none_or(|(ciphertexts, proof)| self.verify(sender, ciphertexts, proof))
    }

    fn verify(&self, prover: u16, sent: &MsgRound1a<E>, proof: &NiProof<E>) -> bool {
        let keys = self.aux.N.get(usize::from(prover)).zip(self.aux.pedersen_params.get(usize::from(self.me)));
        let Some((modulus, own)) = keys else { return false };
        let key = &fast_paillier::EncryptionKey::from_n(modulus.clone());
        let own = own.into();
        let security = SecurityParams { l: SecurityLevel128::ELL, epsilon: SecurityLevel128::EPSILON };
        let data = Data { key, ciphertext: &sent.G, a: &sent.Y, b: &sent.B1, x: &sent.B2 };
        non_interactive::verify::<E, Sha256>(
            &Binding { sid: self.execution, prover, num: 1 },
            &own,
            data,
            proof,
            &security,
        )
        .is_ok()
    }
}
