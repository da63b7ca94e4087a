//! `--init`: credentials, a self-signed certificate, and a configuration that names them. With `--connect`, also the genesis file
//! and an identity.

use std::fs::DirBuilder;
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::time::Duration;

use rcgen::{CertificateParams, DnType, KeyPair};
use symbolon_client::Error;
use symbolon_client::bootstrap::{Bootstrap, ENVIRONMENT_FILE, Registration, unused_by_service};
use symbolon_files::account::in_private_directory;
use symbolon_files::output::{PRIVATE, PUBLIC, create_new};
use symbolon_files::secret::show_path;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::ClusterId;
use tokio::runtime::Builder;
use zeroize::Zeroizing;

use super::args::Args;
use crate::base::error::misconfigured;
use crate::base::files::read_secret;
use crate::base::random::random;

/// The wait for the node of `--connect`.
const DEADLINE: Duration = Duration::from_secs(30);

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
pub(crate) fn run(directory: &Path, args: &Args) -> Result<(), Error> {
    // First, so that a wrong address or id leaves nothing behind.
    let bootstrap = args.connect.as_deref().zip(args.cluster).map(|(host, id)| fetch(host, id)).transpose()?;
    if bootstrap.is_none() && args.owner.is_none() {
        return write(directory, &args.hosts);
    }
    let written = in_private_directory(directory, args.owner.as_deref(), || {
        let saved = bootstrap.map(|bootstrap| bootstrap.save_service(directory, &args.connection.given)).transpose()?;
        write(directory, &args.hosts).map(|()| saved)
    });
    let Some(saved) = written.map_err(|message| Error::new(ErrorCode::LocalFile, message))?? else { return Ok(()) };
    if let Some(warning) = unused_by_service(&args.connection.given) {
        tracing::warn!("{warning}");
    }
    tracing::info!("verified {}", show_path(&saved.genesis));
    tracing::info!("{} {}", if saved.is_new { "wrote" } else { "kept" }, show_path(&saved.identity));
    tracing::info!("wrote {}", show_path(&directory.join(ENVIRONMENT_FILE)));
    print(&Registration::of_saved(args.name.clone(), &saved, args.roles.clone()))
}

fn fetch(host: &str, cluster: ClusterId) -> Result<Bootstrap, Error> {
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime =
        runtime.map_err(|error| Error::new(ErrorCode::Internal, format!("cannot start the runtime: {error}")))?;
    runtime.block_on(Bootstrap::fetch(host, cluster, DEADLINE))
}

fn print(registration: &Registration) -> Result<(), Error> {
    tracing::info!("send an administrator these lines for the cluster's configuration file:");
    writeln!(io::stdout(), "{}", registration.config())
        .map_err(|error| Error::new(ErrorCode::LocalFile, format!("cannot write to standard output: {error}")))?;
    for command in registration.commands() {
        tracing::info!("without such a file, the administrator runs: {command}");
    }
    Ok(())
}

fn write(directory: &Path, hosts: &[String]) -> Result<(), Error> {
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
