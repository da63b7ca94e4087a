//! Reads the secrets and certificates that the flags and the configuration name.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use symbolon_client::Error;
use symbolon_files::input::{self, SMALL_BYTES, read_text};
use symbolon_files::secret::{is_private, show_path};
use symbolon_files::text::{decode_pem, tidy};
use symbolon_protocol::error::ErrorCode;
use zeroize::Zeroizing;

/// Reads a text file, and warns if other users can too.
pub(crate) fn read_secret(path: &Path) -> Result<Zeroizing<String>, Error> {
    let text = read_text(path, SMALL_BYTES).map_err(|error| Error::file("read", path, &error))?;
    if path.metadata().is_ok_and(|file| file.is_file() && !is_private(path, file.mode())) {
        tracing::warn!("other users may read {}: chmod 600 it", show_path(path));
    }
    Ok(Zeroizing::new(text))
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
