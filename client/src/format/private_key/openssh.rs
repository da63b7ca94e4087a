//! OpenSSH's own format (its `PROTOCOL.key`). ssh-key's parser refuses the ECDSA keys whose secret has fewer than 32 bytes,
//! which is one in 512.

use ed25519_dalek::SigningKey;
use ssh_encoding::Decode;
use ssh_key::public::KeyData;
use ssh_key::{Cipher, EcdsaCurve, Kdf};
use symbolon_protocol::suite::KeySuite;
use zeroize::Zeroizing;

use super::errors::{damaged, unsupported, wrong_passphrase};
use super::key::{Ask, PrivateKey};
use super::rsa;
use crate::base::error::Error;
use crate::base::key_form::{OPENSSH_MAGIC, openssh_cipher};

pub(super) fn parse(file: &[u8], passphrase: impl Ask) -> Result<PrivateKey, Error> {
    openssh_cipher(file).map_or(Ok(()), Err)?;
    let rest = &mut file.strip_prefix(OPENSSH_MAGIC).ok_or_else(malformed)?;
    let cipher: Cipher = take(rest)?;
    let kdf: Kdf = take(rest)?;
    let count: u32 = take(rest)?;
    let public: KeyData = take(&mut take::<Vec<u8>>(rest)?.as_slice())?;
    let (suite, point) = match &public {
        _ if count != 1 => return Err(malformed()),
        KeyData::Ed25519(key) => (KeySuite::Ed25519, key.0.as_slice()),
        KeyData::Ecdsa(key) if key.curve() == EcdsaCurve::NistP256 => (KeySuite::EcdsaP256, key.as_sec1_bytes()),
        KeyData::Rsa(key) => (KeySuite::Rsa, key.n.as_positive_bytes().ok_or_else(malformed)?),
        other => return Err(unsupported(other.algorithm().as_str())),
    };
    let mut private = Zeroizing::new(take::<Vec<u8>>(rest)?);
    if cipher.is_some() {
        let (key, iv) = kdf.derive_key_and_iv(cipher, &*passphrase()?).map_err(|_| wrong_passphrase())?;
        let tag = rest.first_chunk().copied().filter(|_| cipher.has_tag());
        cipher.decrypt(&key, &iv, &mut private, tag).map_err(|_| wrong_passphrase())?;
    }
    let rest = &mut private.as_slice();
    if take::<u32>(rest)? != take::<u32>(rest)? {
        return Err(if cipher.is_some() { wrong_passphrase() } else { malformed() });
    }
    if suite == KeySuite::Rsa {
        take::<String>(rest)?;
        let [n, e, d, _, p, q] = [(); 6].map(|()| take::<Vec<u8>>(rest).map(Zeroizing::new));
        return rsa::from_numbers([&n?, &e?, &d?, &p?, &q?].map(|number| number.as_slice()))?.matching(Some(point));
    }
    // The public key comes again, before the secret.
    take::<KeyData>(rest)?;
    let secret = Zeroizing::new(take::<Vec<u8>>(rest)?);
    let key = match suite {
        KeySuite::Ed25519 => PrivateKey::ed25519(&SigningKey::from_bytes(secret.first_chunk().ok_or_else(malformed)?)),
        _ => PrivateKey::ecdsa(suite, &secret),
    };
    key?.matching(Some(point))
}

fn take<T: Decode>(rest: &mut &[u8]) -> Result<T, Error> {
    T::decode(rest).map_err(|_| malformed())
}

fn malformed() -> Error {
    damaged("it does not follow OpenSSH's format")
}
