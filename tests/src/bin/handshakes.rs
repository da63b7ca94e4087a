//! Prints how many TLS connections a second a server on loopback completes, each with one HTTP request:
//!
//! ```text
//! handshakes PORT ROOT-CERTIFICATE CLIENTS SECONDS
//! ```
//!
//! OpenSSL 3.0 spends several times as long on a handshake as the cluster does, so load generators built on it measure themselves.

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::{CryptoProvider, aws_lc_rs};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

const REQUEST: &[u8] = b"GET /v1/sys/health HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";

async fn connect_until(connector: TlsConnector, port: u16, end: Instant) -> Outcome<u32> {
    let mut count = 0;
    while Instant::now() < end {
        let plain = TcpStream::connect(("127.0.0.1", port)).await?;
        plain.set_nodelay(true)?;
        let mut stream = connector.connect(ServerName::try_from("localhost")?, plain).await?;
        stream.write_all(REQUEST).await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        if !response.starts_with("HTTP/1.1 200") {
            return Err(response.into());
        }
        count += 1;
    }
    Ok(count)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [port, root, clients, seconds] = arguments.as_slice() else {
        return Err("usage: handshakes PORT ROOT-CERTIFICATE CLIENTS SECONDS".into());
    };
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(root)?)?;
    let provider = CryptoProvider { kx_groups: vec![aws_lc_rs::kx_group::X25519], ..aws_lc_rs::default_provider() };
    let config = ClientConfig::builder_with_provider(Arc::new(provider)).with_safe_default_protocol_versions()?;
    let connector = TlsConnector::from(Arc::new(config.with_root_certificates(roots).with_no_client_auth()));

    let port = port.parse()?;
    let start = Instant::now();
    let end = start + Duration::from_secs(seconds.parse()?);
    let clients: JoinSet<_> =
        (0..clients.parse::<u16>()?).map(|_| connect_until(connector.clone(), port, end)).collect();
    let count: u32 = clients.join_all().await.into_iter().sum::<Outcome<_>>()?;
    let rate = f64::from(count) / start.elapsed().as_secs_f64();
    Ok(std::io::Write::write_all(&mut std::io::stdout(), format!("{rate:.0}\n").as_bytes())?)
}
