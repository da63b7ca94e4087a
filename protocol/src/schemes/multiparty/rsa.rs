//! Threshold RSA signatures, after Shoup (`docs/spec/rsa.md`). Each signer raises the padded
//! digests to its share, and the coordinator combines the results.

pub(crate) mod partials;

use super::Contribution;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{NodeId, Threshold};
use crate::base::wire::{Bytes, decode, encode};
use crate::command::request::VerifiedRequest;
use crate::crypto::hash::hash64;
use crate::crypto::rsa::{DELTA, EXPONENT, Element, Integer, Modulus, RsaError, SCALE};
use crate::format::v1::certificate::CertificateCore;
use crate::model::payload;
use crate::model::suite::RsaScheme;
use crate::sharing::generate::ShareSecret;
use crate::sharing::rsa::weights;

const E: i128 = EXPONENT as i128;
/// The number a for which e divides 1 + a·Δ⁴.
const BEZOUT: i128 = {
    let step = (DELTA % E).pow(4) % E;
    let mut a = 1;
    while (1 + a * step) % E != 0 {
        a += 1;
    }
    a
};

/// The padded digests of one request. It is built from the request, so no caller chooses a number that is signed.
pub struct RsaJob {
    modulus: Modulus,
    share_bits: u32,
    roster: Vec<NodeId>,
    threshold: Threshold,
    padded: Vec<Element>,
}

impl RsaJob {
    /// Pads the messages of a request.
    ///
    /// - `core` describes the shares that will sign.
    /// - `request` names the scheme, and says whether the messages are digests.
    /// - `messages` are those whose hashes the request lists.
    ///
    /// # Errors
    /// `invalid_argument` for an unknown scheme, a digest of another length, or a key that is not RSA.
    pub fn new(core: &CertificateCore, request: &VerifiedRequest, messages: &[Bytes]) -> Result<Self, Refusal> {
        let scheme = RsaScheme::of_request(&request.body().context)?;
        Self::pad(core, scheme, request, messages)
            .map_err(|_| Refusal::new(ErrorCode::InvalidArgument, format!("this cannot be signed with {scheme}")))
    }

    /// Step 2 of signing: the encoding x of each message. The salts of PSS follow from the request, so all signers
    /// agree on them.
    ///
    /// # Errors
    /// As [`CertificateCore::rsa_sharing`] and [`RsaScheme::encode`].
    fn pad(
        core: &CertificateCore,
        scheme: RsaScheme,
        request: &VerifiedRequest,
        messages: &[Bytes],
    ) -> Result<Self, RsaError> {
        let sharing = core.rsa_sharing()?;
        let modulus = Modulus::new(&sharing.modulus.0)?;
        let request_digest = request.digest();
        let are_digests = request.body().payload_type == payload::DIGEST;
        let pad = |(index, Bytes(message)): (u8, &Bytes)| {
            let salt = hash64("symbolon/rsa/salt/v1", &[request_digest.as_bytes(), &[index]]);
            let salt = salt.get(..scheme.digest_bytes()).ok_or(RsaError::DigestLength)?;
            let digest = if are_digests { message.clone() } else { scheme.digest(message) };
            modulus.decode(&scheme.encode(&digest, salt, modulus.bits())?)
        };
        let padded = (0..=u8::MAX).zip(messages).map(pad).collect::<Result<_, _>>()?;
        Ok(Self {
            modulus,
            share_bits: sharing.share_bits,
            roster: core.roster.clone(),
            threshold: core.threshold,
            padded,
        })
    }

    /// The work of one signer, in partial signatures of RSA-2048.
    #[must_use]
    pub fn cost(&self) -> usize {
        self.padded.len() * self.modulus.as_bytes().len().pow(3).div_ceil(256usize.pow(3))
    }

    /// An empty contribution. Releasing it uses up the request's serials, before any partial signature leaves.
    #[must_use]
    pub const fn claim() -> Contribution {
        Contribution(Vec::new())
    }

    /// A signer's partial signatures with its share, in constant time.
    ///
    /// # Errors
    /// `storage_failed` if the secret is not an RSA share of this size.
    pub fn contribute(&self, share: &ShareSecret) -> Result<Contribution, Refusal> {
        let partials = self.partials(share).map_err(|_| {
            Refusal::new(ErrorCode::StorageFailed, "this node's share does not match the key's certificate")
        })?;
        Ok(Contribution(encode(&partials)))
    }

    /// Step 3: `x_i = x^s_i` for each message.
    ///
    /// # Errors
    /// [`RsaError::NotAnRsaShare`], or as [`Modulus::secret_power`].
    fn partials(&self, share: &ShareSecret) -> Result<Vec<Bytes>, RsaError> {
        let sign = |padded| {
            let partial = Modulus::secret_power(padded, share.integer()?, self.share_bits)?;
            Ok(Bytes(self.modulus.encode(&partial)))
        };
        self.padded.iter().map(sign).collect()
    }

    /// Step 4: the verified signature of each message, from the released contributions of t distinct signers.
    ///
    /// # Errors
    /// - [`RsaError::MalformedContribution`], [`RsaError::PartialCount`], [`RsaError::ElementLength`],
    ///   [`RsaError::ElementNotReduced`] or [`RsaError::NotAUnit`] for a contribution that no share can give.
    /// - [`RsaError::NotInRoster`] for a signer.
    /// - [`RsaError::InvalidSignature`] if a partial signature is false, or they are too few.
    pub fn combine(&self, contributions: &[(NodeId, Bytes)]) -> Result<Vec<Bytes>, RsaError> {
        let partials: Vec<_> =
            contributions.iter().map(|(_, contribution)| self.read(contribution)).collect::<Result<_, _>>()?;
        let weights = weights(&self.roster, contributions.iter().map(|(node, _)| *node))?;
        // The weighted product of the partials is y^(Δ⁴), and y^e = x. So y = x^b / (y^(Δ⁴))^a, where b·e = 1 + a·Δ⁴.
        let signature = |(index, padded): (usize, &Element)| {
            let b = Integer::from(SCALE).times(DELTA * BEZOUT).plus(&1.into()).divided_vartime(E)?;
            let mut terms = vec![(padded, b)];
            for (of_signer, weight) in partials.iter().zip(&weights) {
                terms.push((of_signer.get(index).ok_or(RsaError::PartialCount)?, Integer::from(-BEZOUT * weight)));
            }
            let signature = self.modulus.product(terms)?;
            if Modulus::power(&signature, EXPONENT.into()) != *padded {
                return Err(RsaError::InvalidSignature);
            }
            Ok(Bytes(self.modulus.encode(&signature)))
        };
        self.padded.iter().enumerate().map(signature).collect()
    }

    /// Decodes one signer's partial signatures.
    fn read(&self, contribution: &Bytes) -> Result<Vec<Element>, RsaError> {
        let partials: Vec<Bytes> = decode(&contribution.0).map_err(|_| RsaError::MalformedContribution)?;
        if partials.len() != self.padded.len() {
            return Err(RsaError::PartialCount);
        }
        partials.iter().map(|partial| self.modulus.decode(&partial.0)).collect()
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests {
    use super::*;
    use crate::base::id::RequestId;
    use crate::command::request::{Action, RequestBody, SignedRequest};
    use crate::crypto::rsa::testing::key;
    use crate::model::suite::spec::Multiparty;
    use crate::schemes::multiparty::{Choice, Selection, Status};
    use crate::sharing::rsa::tests::Shared;
    use crate::testing::{CLUSTER, identity, node};

    pub(super) const MESSAGE: &[u8] = b"message";

    pub(super) fn request(scheme: &str, payload_type: &str, id: u8) -> VerifiedRequest {
        let body = RequestBody {
            key: Some(crate::id::KeyId::from_bytes([1; 32])),
            request_id: RequestId::from_bytes([id; 16]),
            payload_type: payload_type.to_owned(),
            context: [(RsaScheme::ATTRIBUTE.to_owned(), scheme.to_owned())].into(),
            messages: vec![crate::request::MessageDigest::of(MESSAGE)],
            version: crate::request::VersionSelector::Active,
            ..RequestBody::for_test(CLUSTER, identity(100).public(), 1_000, Action::Sign)
        };
        SignedRequest::sign(&body, &identity(100)).verify(&CLUSTER).unwrap()
    }

    pub(super) fn contributions(job: &RsaJob, shared: &Shared, signers: &[u16]) -> Vec<(NodeId, Bytes)> {
        let contribute =
            |number: &u16| (node(*number), Bytes(job.contribute(&shared.shares[&node(*number)]).unwrap().0));
        signers.iter().map(contribute).collect()
    }

    fn sign(shared: &Shared, request: &VerifiedRequest, message: &[u8], signers: &[u16]) -> Vec<u8> {
        let job = RsaJob::new(&shared.core, request, &[Bytes(message.to_vec())]).unwrap();
        job.combine(&contributions(&job, shared, signers)).unwrap().remove(0).0
    }

    #[test]
    fn every_scheme_signs_messages_and_digests_and_verifies_as_no_other() {
        for number in [0, 2] {
            let shared = Shared::import(number, &[7, 3, 5], 2).reshare(&[7, 3, 5], 2);
            let key = shared.core.verifying_key().unwrap();
            for scheme in RsaScheme::ALL {
                let whole = sign(&shared, &request(scheme.name(), payload::RAW, 1), MESSAGE, &[3, 7]);
                let hashed =
                    sign(&shared, &request(scheme.name(), payload::DIGEST, 1), &scheme.digest(MESSAGE), &[5, 3]);
                assert_eq!(whole == hashed, !scheme.is_pss());
                assert_eq!(RsaScheme::of_pkcs1_signature(&key, &whole), Some(*scheme).filter(|one| !one.is_pss()));
                for signature in [whole, hashed] {
                    assert!(
                        RsaScheme::ALL.iter().all(|one| one.verifies(&key, MESSAGE, &signature) == (one == scheme))
                    );
                    assert!(!key.verifies(b"another", &signature));
                }
            }
        }
    }

    #[test]
    fn the_largest_key_and_roster_give_the_signature_of_the_whole_key() {
        let shared = Shared::import(3, &Vec::from_iter(1..=15), 8);
        let signature = sign(&shared, &request("pkcs1-sha256", payload::RAW, 1), MESSAGE, &[1, 3, 5, 7, 9, 11, 13, 15]);
        let modulus = Modulus::new(&key(3)[0]).unwrap();
        let exponent = Integer::from_bytes(&key(3)[1]).unwrap();
        let padded = RsaScheme::default().encode(&RsaScheme::default().digest(MESSAGE), &[], 4096).unwrap();
        let expected = Modulus::secret_power(&modulus.decode(&padded).unwrap(), &exponent, 4096).unwrap();
        assert_eq!(signature, modulus.encode(&expected));
    }

    mod constant_time {
        use super::*;
        use crate::crypto::secrecy::testing::{classify, sent, without_leaks};

        #[test]
        fn holders_give_partial_signatures() {
            let shared = Shared::import(0, &[1, 2], 2).reshare(&[1, 2], 2);
            let job =
                RsaJob::new(&shared.core, &request("pss-sha256", payload::RAW, 1), &[Bytes(MESSAGE.to_vec())]).unwrap();
            let contribute = |(node, share): (&NodeId, &ShareSecret)| {
                let bytes = share.integer().unwrap().to_bytes();
                classify(&bytes[..]);
                (*node, Bytes(sent(&job.contribute(&Integer::from_bytes(&bytes).unwrap().into()).unwrap().0)))
            };
            without_leaks(|| assert!(job.combine(&Vec::from_iter(shared.shares.iter().map(contribute))).is_ok()));
        }
    }

    #[test]
    fn the_salt_depends_on_the_request_and_not_on_the_signers() {
        let shared = Shared::import(0, &[1, 2, 3], 2);
        let sign = |id, signers: [u16; 2]| sign(&shared, &request("pss-sha256", payload::RAW, id), MESSAGE, &signers);
        assert_eq!(sign(1, [1, 2]), sign(1, [2, 3]));
        assert_ne!(sign(1, [1, 2]), sign(2, [1, 2]));
    }

    #[test]
    fn no_caller_chooses_the_number_that_is_signed() {
        let core = Shared::import(0, &[1, 2], 2).core;
        for (scheme, length) in [("pkcs1-sha256", 256), ("pkcs1-sha256", 48), ("pss-sha512", 32), ("none", 32)] {
            let job = RsaJob::new(&core, &request(scheme, payload::DIGEST, 1), &[Bytes(vec![1; length])]);
            assert_eq!(job.err().unwrap().code, ErrorCode::InvalidArgument);
        }
        let request = request("pkcs1-sha256", payload::DIGEST, 1);
        let job = RsaJob::pad(&core, RsaScheme::Pkcs1Sha256, &request, &[Bytes(vec![1; 256])]);
        assert_eq!(job.err(), Some(RsaError::DigestLength));
    }

    #[test]
    fn only_an_integer_within_the_bound_signs() {
        let core = Shared::import(0, &[1, 2], 2).core;
        let job = RsaJob::new(&core, &request("pkcs1-sha256", payload::RAW, 1), &[Bytes(MESSAGE.to_vec())]).unwrap();
        let long = ShareSecret::from(Integer::from_bytes(&[1; 400]).unwrap());
        for (share, cause) in [(ShareSecret::new(&[1; 32]), RsaError::NotAnRsaShare), (long, RsaError::ExponentTooLong)]
        {
            assert_eq!(job.partials(&share), Err(cause));
            assert_eq!(job.contribute(&share).err().unwrap().code, ErrorCode::StorageFailed);
        }
    }

    #[test]
    fn one_cheater_is_avoided_even_when_all_others_must_sign() {
        let core = std::sync::Arc::new(Shared::import(0, &Vec::from_iter(1..=15), 14).core);
        for cheater in &core.roster {
            let mut selection =
                Selection::new(core.clone(), Default::default()).using(Multiparty::Rsa, core.roster.clone());
            core.roster.iter().for_each(|node| selection.probed(*node, Status::default()));
            let mut sets =
                std::iter::from_fn(|| if let Choice::Sign(set) = selection.choose() { Some(set) } else { None });
            assert!(sets.any(|set| !set.contains(cheater)), "{cheater}");
        }
    }

    #[test]
    fn a_false_stale_or_missing_partial_gives_no_signature() {
        let shared = Shared::import(0, &[1, 2, 3], 2);
        let request = request("pkcs1-sha256", payload::RAW, 1);
        let job = |shared: &Shared| RsaJob::new(&shared.core, &request, &[Bytes(MESSAGE.to_vec())]).unwrap();
        let honest = contributions(&job(&shared), &shared, &[1, 2]);
        let refreshed = shared.reshare(&[1, 2, 3], 2);
        let listing =
            |partials: &[[u8; 256]]| Bytes(encode(&Vec::from_iter(partials.iter().map(|one| Bytes(one.to_vec())))));
        let stale = contributions(&job(&refreshed), &refreshed, &[2]).remove(0).1;
        for (lie, cause) in [
            (listing(&[]), RsaError::PartialCount),
            // Signer 2 has a positive exponent, so its partial signature is never inverted.
            (listing(&[[0; 256]]), RsaError::InvalidSignature),
            (listing(&[[1; 256]]), RsaError::InvalidSignature),
            (listing(&[[0xff; 256]]), RsaError::ElementNotReduced),
            (listing(&[[1; 256]; 2]), RsaError::PartialCount),
            (stale, RsaError::InvalidSignature),
            (honest[0].1.clone(), RsaError::InvalidSignature),
            (Bytes(Vec::new()), RsaError::MalformedContribution),
        ] {
            assert_eq!(job(&shared).combine(&[honest[0].clone(), (node(2), lie)]), Err(cause));
        }
        let zero = (node(1), listing(&[[0; 256]]));
        assert_eq!(job(&shared).combine(&[zero, honest[1].clone()]), Err(RsaError::NotAUnit));
        let stranger = (node(4), honest[1].1.clone());
        assert_eq!(job(&shared).combine(&[honest[0].clone(), stranger]), Err(RsaError::NotInRoster));
        assert_eq!(job(&shared).combine(&honest[..1]), Err(RsaError::InvalidSignature));
    }

    #[test]
    fn the_cost_is_counted_in_signatures_of_2048_bits() {
        // Its modulus is a little longer than that.
        let core = Shared::import(2, &[1, 2], 2).core;
        let request = request("pkcs1-sha256", payload::RAW, 1);
        let cost = |count| RsaJob::new(&core, &request, &vec![Bytes(MESSAGE.to_vec()); count]).unwrap().cost();
        assert_eq!([1, 2].map(cost), [2, 4]);
    }
}
