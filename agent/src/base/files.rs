//! Reads the secrets and certificates that the flags and the configuration name.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use symbolon_client::Error;
use symbolon_client::keyfile::unsupported_form;
use symbolon_files::input::{self, SMALL_BYTES, read_text};
use symbolon_files::secret::{is_private, show_path};
use symbolon_files::text::{decode_pem, tidy};
use symbolon_protocol::error::ErrorCode;
use zeroize::Zeroizing;

/// Reads a text file, and warns if other users can too.
pub(crate) fn read_secret(path: &Path) -> Result<Zeroizing<String>, Error> {
    let text = read_text(path, SMALL_BYTES).map_err(|error| Error::file("read", path, &error))?;
    warn_if_exposed(path);
    Ok(Zeroizing::new(text))
}

fn warn_if_exposed(path: &Path) {
    if path.metadata().is_ok_and(|file| file.is_file() && !is_private(path, file.mode())) {
        tracing::warn!("other users may read {}: chmod 600 it", show_path(path));
    }
}

/// Reads the key of a TLS certificate, in PEM or DER.
pub(crate) fn read_private_key(path: &Path) -> Result<PrivateKeyDer<'static>, Error> {
    let bytes = Zeroizing::new(input::read(path, SMALL_BYTES).map_err(|error| Error::file("read", path, &error))?);
    warn_if_exposed(path);
    let unusable = |problem: &str, hint: &str| {
        Error::new(ErrorCode::LocalFile, format!("{} {problem}", show_path(path))).with_hint(hint)
    };
    if let Some(form) = unsupported_form(&bytes) {
        return Err(unusable(&format!("is not a usable key: {}", form.message()), form.hint()));
    }
    let text = Zeroizing::new(tidy(&Zeroizing::new(decode_pem(&bytes))));
    let from_der = || PrivateKeyDer::try_from(bytes.as_slice()).ok().map(|key| key.clone_key());
    PrivateKeyDer::from_pem_slice(text.as_bytes()).ok().or_else(from_der).ok_or_else(|| {
        unusable(
            "holds no private key in PKCS#8, PKCS#1 or SEC1",
            "give the certificate's unencrypted key, in PEM or DER",
        )
    })
}

pub(crate) fn read_chain(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let bytes = input::read(path, SMALL_BYTES).map_err(|error| Error::file("read", path, &error))?;
    let text = tidy(&decode_pem(&bytes));
    let chain = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>().ok();
    chain.filter(|chain| !chain.is_empty()).ok_or_else(|| {
        Error::new(ErrorCode::LocalFile, format!("{} holds no certificate", show_path(path)))
            .with_hint("give a PEM file with the server's certificate, then its intermediates; `openssl x509 -inform DER` converts")
    })
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_tls_key_is_read_in_pem_and_der_and_another_form_is_named() {
        let key = rcgen::KeyPair::generate().unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |bytes: &[u8]| {
            std::fs::write(&file, bytes).unwrap();
            read_private_key(file.path()).map(|key| key.secret_der().to_vec()).map_err(|error| error.to_string())
        };
        let pem = key.serialize_pem();
        for bytes in [key.serialize_der(), [b"friendlyName: M\xfcller\n", pem.as_bytes()].concat()] {
            assert_eq!(read(&bytes).unwrap(), key.serialize_der());
        }
        assert!(read(pem.replace("PRIVATE", "ENCRYPTED PRIVATE").as_bytes()).unwrap_err().contains("encrypted PKCS#8"));
        assert!(read(b"\x30\x82\x04\xff\x02\x01\x03").unwrap_err().contains("PKCS#12"));
    }
}
