//! Verifying signatures: arithmetic alone, under public keys whose certificate was checked.

use std::io::{self, Read};

use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::identity::{PublicKey, Signature};
use symbolon_protocol::internal::ml_dsa::{Mu, MuHasher};
use symbolon_protocol::lifecycle::{Event, KeyState, Verdict, decide};
use symbolon_protocol::state::view::VersionView;
use symbolon_protocol::suite::{MlDsaContext, TaprootTweak, VerifyingKey};

use crate::format::any::{AnySignature, in_either_encoding};
use crate::format::{FormatError, ParsedSignature, Sshsig};
use crate::trust::VerifiedKey;

/// The version of a key under which a signature verifies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Signer<K = PublicKey> {
    /// The version.
    pub version: KeyVersion,
    /// The version's lifecycle state.
    pub state: KeyState,
    /// The reason for the revocation, if the version is revoked.
    pub reason: Option<String>,
    /// The version's public key.
    pub public_key: K,
    /// Whether the version was rotated out, and its grace period is over.
    pub is_too_old: bool,
}

impl<K> Signer<K> {
    /// Whether signatures of this version still count: not when it was revoked, its shares are being erased, or its grace is over.
    #[must_use]
    pub fn counts(&self) -> bool {
        !self.is_too_old && decide(self.state, Event::Verify) != Verdict::No
    }
}

/// Whether the grace of a version is over, where its key has one.
fn is_too_old(key: &VerifiedKey, version: &VersionView) -> bool {
    version.grace_ends_ms.is_some_and(|at_ms| at_ms <= key.time_ms)
}

/// Whether signatures of a version still count, by its state and the grace of its key.
#[must_use]
pub fn may_verify(key: &VerifiedKey, version: &VersionView) -> bool {
    !is_too_old(key, version) && decide(version.state, Event::Verify) != Verdict::No
}

/// [`any_signer`] for an Ed25519 key.
#[must_use]
pub fn signer(key: &VerifiedKey, message: &[u8], signature: &Signature) -> Option<Signer> {
    let Signer { version, state, reason, public_key, is_too_old } = any_signer(key, message, signature.as_bytes())?;
    Some(Signer { version, state, reason, public_key: public_key.ed25519()?, is_too_old })
}

/// Whether a signature is valid. An ECDSA signature may be in DER, or r and s. An RSA signature may be in any
/// scheme: [`crate::RsaScheme::verifies`] demands one.
#[must_use]
pub fn verifies(key: &VerifyingKey, message: &[u8], signature: &[u8]) -> bool {
    in_either_encoding(key, signature, |signature| key.verifies(message, signature))
}

/// Like [`verifies`], for an ECDSA or RSA signature of a SHA-256 digest.
#[must_use]
pub fn verifies_digest(key: &VerifyingKey, digest: &[u8; 32], signature: &[u8]) -> bool {
    verifies_any_digest(key, digest, signature)
}

/// Like [`verifies_digest`]; for RSA, the digest may also be of SHA-384 or SHA-512. For ML-DSA it is μ.
#[must_use]
pub fn verifies_any_digest(key: &VerifyingKey, digest: &[u8], signature: &[u8]) -> bool {
    in_either_encoding(key, signature, |signature| key.verifies_digest(digest, signature))
}

/// Finds the version that made a signature over a message: the newest whose signatures still count, or else the newest
/// of the others. A key that protects data has made none.
#[must_use]
pub fn any_signer(key: &VerifiedKey, message: &[u8], signature: &[u8]) -> Option<Signer<VerifyingKey>> {
    find_signer(key, |public_key| verifies(public_key, message, signature).then(|| public_key.clone()))
}

/// Like [`any_signer`], for an ECDSA or RSA signature of a SHA-256 digest.
#[must_use]
pub fn digest_signer(key: &VerifiedKey, digest: &[u8; 32], signature: &[u8]) -> Option<Signer<VerifyingKey>> {
    any_digest_signer(key, digest, signature)
}

/// Like [`digest_signer`]; for RSA, the digest may also be of SHA-384 or SHA-512. For ML-DSA it is μ.
#[must_use]
pub fn any_digest_signer(key: &VerifiedKey, digest: &[u8], signature: &[u8]) -> Option<Signer<VerifyingKey>> {
    find_signer(key, |public_key| verifies_any_digest(public_key, digest, signature).then(|| public_key.clone()))
}

/// Like [`any_signer`], for a signature under a Taproot tweak. The signer's public key is the output key.
#[must_use]
pub fn taproot_signer(
    key: &VerifiedKey,
    tweak: TaprootTweak,
    message: &[u8],
    signature: &[u8],
) -> Option<Signer<VerifyingKey>> {
    find_signer(key, |internal| tweak.output_key(internal).ok().filter(|output| verifies(output, message, signature)))
}

/// Like [`any_signer`], for an ML-DSA signature with a context, of a message of any size.
///
/// # Errors
/// The reader's.
pub fn ml_dsa_signer(
    key: &VerifiedKey,
    context: &MlDsaContext,
    message: impl Read,
    signature: &[u8],
) -> io::Result<Option<Signer<VerifyingKey>>> {
    let public_keys = key.view.versions.iter().filter_map(|version| key.verifying_key(version.number));
    let digests = ml_dsa_digests(public_keys, context, message)?;
    Ok(find_signer(key, |public_key| {
        let (_, mu) = digests.iter().find(|(hashed, _)| *hashed == public_key)?;
        public_key.verifies_digest(mu, signature).then(|| public_key.clone())
    }))
}

/// μ of a message of any size under an ML-DSA key, for [`Client::sign_digests`](crate::Client::sign_digests) and
/// [`verifies_any_digest`]. `None` for a key of another suite.
///
/// # Errors
/// The reader's.
pub fn ml_dsa_digest(key: &VerifyingKey, context: &MlDsaContext, message: impl Read) -> io::Result<Option<[u8; 64]>> {
    Ok(ml_dsa_digests([key], context, message)?.pop().map(|(_, mu)| mu))
}

/// μ under each of the keys that are ML-DSA. The message is read only once, since it may come from a pipe.
fn ml_dsa_digests<'a>(
    keys: impl IntoIterator<Item = &'a VerifyingKey>,
    context: &MlDsaContext,
    mut message: impl Read,
) -> io::Result<Vec<(&'a VerifyingKey, Mu)>> {
    let mut hashers = MuHashers(keys.into_iter().filter_map(|key| Some((key, context.hasher(key)?))).collect());
    io::copy(&mut message, &mut hashers)?;
    Ok(hashers.0.into_iter().map(|(key, hasher)| (key, hasher.finish())).collect())
}

struct MuHashers<'a>(Vec<(&'a VerifyingKey, MuHasher)>);

impl io::Write for MuHashers<'_> {
    fn write(&mut self, part: &[u8]) -> io::Result<usize> {
        self.0.iter_mut().for_each(|(_, hasher)| hasher.update(part));
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// `verify` is given a version's public key, and returns the key under which the signature is valid.
fn find_signer(
    key: &VerifiedKey,
    verify: impl Fn(&VerifyingKey) -> Option<VerifyingKey>,
) -> Option<Signer<VerifyingKey>> {
    if key.purpose().protects_data() {
        return None;
    }
    let newest_first = || key.view.versions.iter().rev();
    let counting = newest_first().filter(|version| may_verify(key, version));
    let others = newest_first().filter(|version| !may_verify(key, version));
    counting.chain(others).find_map(|version| {
        let public_key = verify(key.verifying_key(version.number)?)?;
        Some(Signer {
            version: version.number,
            state: version.state,
            reason: version.reason.clone(),
            public_key,
            is_too_old: is_too_old(key, version),
        })
    })
}

/// The bytes that a signature covers, for a message from `reader`: the message itself, or for SSHSIG the structure
/// around its hash. `None` if a plain message is longer than `limit`; SSHSIG has no limit.
///
/// # Errors
/// The outer error is the reader's. The inner one is a [`FormatError`] for an invalid SSHSIG.
pub fn signed_bytes(
    signature: &ParsedSignature,
    reader: impl Read,
    limit: usize,
) -> io::Result<Result<Option<Vec<u8>>, FormatError>> {
    any_signed_bytes(&signature.clone().into(), reader, limit)
}

/// [`signed_bytes`] for a signature of any suite.
///
/// # Errors
/// As [`signed_bytes`].
pub fn any_signed_bytes(
    signature: &AnySignature,
    reader: impl Read,
    limit: usize,
) -> io::Result<Result<Option<Vec<u8>>, FormatError>> {
    match &signature.ssh {
        None => {
            let mut message = Vec::new();
            let most = u64::try_from(limit).unwrap_or(u64::MAX).saturating_add(1);
            reader.take(most).read_to_end(&mut message)?;
            Ok(Ok((message.len() <= limit).then_some(message)))
        }
        Some(ssh) => Ok(ssh.signed_data(&ssh.hash_algorithm.hash_reader(reader)?).map(Some)),
    }
}

/// Whether an SSHSIG names the key that made it. A file that names another one is refused by every other tool.
#[must_use]
pub fn names_signer(sshsig: &Sshsig, public_key: &PublicKey) -> bool {
    sshsig.public == *public_key.as_bytes()
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
pub(crate) mod tests {
    use symbolon_protocol::id::ClusterId;
    use symbolon_protocol::identity::{Domain, Identity};
    use symbolon_protocol::wire::{Wire as _, Writer};

    use super::*;
    use crate::trust::tests::verified;

    /// A message that `payload` is part of, and its signature by the identity with a seed: identities sign nothing else than
    /// such messages.
    pub(crate) fn signed(seed: u8, payload: &[u8]) -> (Vec<u8>, Signature) {
        let cluster = ClusterId::from_bytes([0; 32]);
        let mut message = Writer::default();
        message.bytes(Domain::Request.tag().as_bytes());
        cluster.put(&mut message);
        message.bytes(payload);
        (message.finish(), Identity::from_seed(&[seed; 32]).sign(Domain::Request, &cluster, payload))
    }

    #[test]
    fn a_signature_is_found_under_its_version() {
        let (message, signature) = signed(50, b"payload");
        for (state, counts) in [
            (KeyState::Active, true),
            (KeyState::Suspended, true),
            (KeyState::Rotated, true),
            (KeyState::Expired, true),
            (KeyState::Revoked, false),
            (KeyState::Destroying, false),
            (KeyState::Destroyed, false),
        ] {
            let found = signer(&verified(50, state), &message, &signature).unwrap();
            assert_eq!((found.version.get(), found.state, found.counts()), (1, state, counts));
        }
    }

    #[test]
    fn a_version_that_was_rotated_out_counts_until_its_grace_is_over() {
        let (message, signature) = signed(50, b"payload");
        for (state, grace_ends_ms, counts) in [
            (KeyState::Rotated, Some(6), true),
            (KeyState::Expired, Some(6), true),
            (KeyState::Expired, Some(5), false),
            (KeyState::Expired, None, true),
        ] {
            let mut key = verified(50, state);
            key.time_ms = 5;
            key.view.versions[0].grace_ends_ms = grace_ends_ms;
            let found = signer(&key, &message, &signature).unwrap();
            assert_eq!(found.counts(), counts, "{state}, {grace_ends_ms:?}");
        }
    }

    #[test]
    fn another_message_or_key_does_not_verify() {
        let (message, signature) = signed(50, b"payload");
        let key = verified(50, KeyState::Active);
        assert_eq!(signer(&key, b"another", &signature), None);
        assert_eq!(signer(&key, &message, &signed(51, b"payload").1), None);
        assert_eq!(signer(&verified(51, KeyState::Active), &message, &signature), None);
    }

    #[test]
    fn a_message_that_no_signature_can_be_over_is_not_read() {
        let plain = ParsedSignature::Plain([0; 64]);
        let read = |message: &[u8]| signed_bytes(&plain, message, 4).unwrap().unwrap();
        assert_eq!(read(b"1234"), Some(b"1234".to_vec()));
        assert_eq!(read(b"12345"), None);
    }
}
