//! `--init`: credentials, a self-signed certificate, and a configuration that names them.

use std::fs::DirBuilder;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use rcgen::{CertificateParams, DnType, KeyPair};
use symbolon_client::Error;
use symbolon_files::output::{PRIVATE, PUBLIC, create_new};
use symbolon_files::secret::show_path;
use zeroize::Zeroizing;

use crate::base::error::misconfigured;
use crate::base::files::read_secret;
use crate::base::random::random;

const CONFIG: &str = r#"[tls]
certificate = "tls.crt"
key = "tls.key"

# Without `identity`, these credentials act as the identity that the agent is started with.
[[client]]
token_file = "token"
aws_credentials = "aws-credentials"
"#;

/// A value of `--host`.
pub(crate) fn host(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    let is_valid = rustls::pki_types::ServerName::try_from(text.strip_prefix("*.").unwrap_or(text)).is_ok();
    is_valid.then(|| text.to_owned()).ok_or("a DNS name or an IP address is expected, without a scheme or port")
}

/// Files that exist stay as they are, so it can run at every start.
pub(crate) fn write(directory: &Path, hosts: &[String]) -> Result<(), Error> {
    let invalid =
        |error: rcgen::Error| misconfigured(format!("cannot make a certificate: {error}"), "check --host and tls.key");
    let names = ["localhost", "127.0.0.1", "::1"].map(str::to_owned).into_iter().chain(hosts.iter().cloned());
    let mut certificate = CertificateParams::new(names.collect::<Vec<_>>()).map_err(invalid)?;
    certificate.distinguished_name.push(DnType::CommonName, "symbolon-agent");

    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)
        .map_err(|error| Error::file("create", directory, &error))?;
    let create = |name: &str, mode: u32, text: String| {
        let path = directory.join(name);
        match create_new(&path, mode, Zeroizing::new(text).as_bytes()) {
            Ok(()) => tracing::info!("wrote {}", show_path(&path)),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => tracing::info!("kept {}", show_path(&path)),
            Err(error) => return Err(Error::file("create", &path, &error)),
        }
        Ok(())
    };
    create("token", PRIVATE, format!("{}\n", hex::encode(random(32))))?;
    let id = hex::encode_upper(random(10));
    let secret = hex::encode(random(20));
    create(
        "aws-credentials",
        PRIVATE,
        format!("[default]\naws_access_key_id = {id}\naws_secret_access_key = {secret}\n"),
    )?;
    create("tls.key", PRIVATE, KeyPair::generate().map_err(invalid)?.serialize_pem())?;
    let key = KeyPair::from_pem(&read_secret(&directory.join("tls.key"))?).map_err(invalid)?;
    if !hosts.is_empty() && directory.join("tls.crt").exists() {
        tracing::warn!("--host changes no certificate that exists: delete tls.crt first");
    }
    create("tls.crt", PUBLIC, certificate.self_signed(&key).map_err(invalid)?.pem())?;
    create("agent.toml", PUBLIC, CONFIG.to_owned())
}
