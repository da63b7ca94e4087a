//! OpenSSL's traditional PEM encryption: CBC under a key from one round of MD5, with the header `DEK-Info`.

use aes::{Aes128, Aes192, Aes256};
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt as _, KeyInit, KeyIvInit as _};
use des::TdesEde3;
use md5::{Digest as _, Md5};
use symbolon_files::escape;
use symbolon_protocol::error::ErrorCode;
use zeroize::Zeroizing;

use super::errors::{damaged, wrong_passphrase};
use super::key::Ask;
use crate::base::error::Error;

type Plaintext = Zeroizing<Vec<u8>>;

/// `header` is the cipher's name, a comma and the IV in hexadecimal.
pub(super) fn decrypt(header: &str, ciphertext: &[u8], passphrase: impl Ask) -> Result<Plaintext, Error> {
    let parsed = header.split_once(',').and_then(|(name, iv)| Some((name.trim(), hex::decode(iv.trim()).ok()?)));
    let (name, iv) = parsed.ok_or_else(|| damaged("its header DEK-Info is malformed"))?;
    let decrypt = match name {
        "AES-128-CBC" => decrypt_with::<Aes128>,
        "AES-192-CBC" => decrypt_with::<Aes192>,
        "AES-256-CBC" => decrypt_with::<Aes256>,
        "DES-EDE3-CBC" => decrypt_with::<TdesEde3>,
        _ => {
            let message = format!("its cipher, {}, is not supported", escape::excerpt(name));
            return Err(Error::new(ErrorCode::Unsupported, message)
                .with_hint("rewrite a copy: openssl pkey -in FILE -aes256 -out COPY"));
        }
    };
    decrypt(&passphrase()?, &iv, ciphertext).ok_or_else(wrong_passphrase)
}

fn decrypt_with<C: BlockCipherDecrypt + KeyInit>(passphrase: &[u8], iv: &[u8], ciphertext: &[u8]) -> Option<Plaintext> {
    let salt = iv.get(..8)?;
    let hash = |before: &[u8]| Md5::new().chain_update(before).chain_update(passphrase).chain_update(salt).finalize();
    let first = hash(&[]);
    let key = Zeroizing::new([first.as_slice(), &hash(&first)].concat());
    let cipher = cbc::Decryptor::<C>::new_from_slices(key.get(..C::key_size())?, iv).ok()?;
    let mut plaintext = Zeroizing::new(ciphertext.to_vec());
    let length = cipher.decrypt_padded::<Pkcs7>(&mut plaintext).ok()?.len();
    plaintext.truncate(length);
    Some(plaintext)
}
