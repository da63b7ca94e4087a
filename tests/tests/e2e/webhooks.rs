//! Webhook receivers as they are found in practice.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use symbolon_tests::{Cluster, PATIENCE, Shell, wait_until};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned, crypto, version};

/// A receiver that gives these responses in turn, and then 204.
pub(crate) struct Receiver {
    pub(crate) port: u16,
    /// The request line and `webhook-id` header of each request.
    requests: Arc<Mutex<Vec<(String, String)>>>,
}

impl Receiver {
    pub(crate) fn start(tls: Option<Arc<ServerConfig>>, responses: &'static [&'static str]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let receiver = Self { port: listener.local_addr().unwrap().port(), requests: Arc::default() };
        let requests = Arc::clone(&receiver.requests);
        std::thread::spawn(move || {
            for tcp in listener.incoming().flatten() {
                let response = responses.get(requests.lock().unwrap().len()).unwrap_or(&"204 No Content");
                let request = match tls.clone() {
                    Some(config) => answer(StreamOwned::new(ServerConnection::new(config).unwrap(), tcp), response),
                    None => answer(tcp, response),
                };
                requests.lock().unwrap().extend(request);
            }
        });
        receiver
    }

    #[track_caller]
    pub(crate) fn wait_for(&self, count: usize) -> Vec<(String, String)> {
        wait_until("webhook requests", PATIENCE, || self.requests.lock().unwrap().len() >= count);
        self.requests.lock().unwrap().clone()
    }
}

fn answer(stream: impl Read + Write, response: &str) -> Option<(String, String)> {
    let mut reader = BufReader::new(stream);
    let head: Vec<String> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name));
    reader.read_exact(&mut vec![0; header("content-length: ")?.parse().ok()?]).ok()?;
    write!(reader.get_mut(), "HTTP/1.1 {response}\r\ncontent-length: 0\r\n\r\n").ok()?;
    reader.get_mut().flush().ok()?;
    Some((head.first()?.clone(), header("webhook-id: ")?.to_owned()))
}

/// A TLS 1.2 server with a self-signed certificate, which is written to `NAME.crt`.
fn tls12(sh: &Shell, name: &str, is_ca: &str) -> Option<Arc<ServerConfig>> {
    sh.ok(&format!(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=hook -keyout {name}.key \
         -out {name}.crt -addext basicConstraints=critical,CA:{is_ca} -addext subjectAltName=IP:127.0.0.1"
    ));
    let certificate = CertificateDer::from_pem_file(sh.path(&format!("{name}.crt"))).unwrap();
    let key = PrivateKeyDer::from_pem_file(sh.path(&format!("{name}.key"))).unwrap();
    let builder = ServerConfig::builder_with_provider(Arc::new(crypto::aws_lc_rs::default_provider()));
    let builder = builder.with_protocol_versions(&[&version::TLS12]).unwrap().with_no_client_auth();
    Some(Arc::new(builder.with_single_cert(vec![certificate], key).unwrap()))
}

#[test]
fn receivers_that_are_old_busy_misconfigured_or_gone() {
    let mut cluster = Cluster::made(3);
    let sh = Shell::offline();
    let old = Receiver::start(tls12(&sh, "old", "FALSE"), &["401 Unauthorized"]);
    let authority = Receiver::start(tls12(&sh, "authority", "TRUE"), &[]);
    let busy = Receiver::start(None, &["429 Too Many Requests\r\nretry-after: 777"]);
    let gone = Receiver::start(None, &["410 Gone"]);
    let mut config = File::options().append(true).open(cluster.config(1)).unwrap();
    for (name, receiver) in [("old", &old), ("authority", &authority), ("busy", &busy), ("gone", &gone)] {
        let certificate = sh.path(&format!("{name}.crt"));
        let is_tls = fs::exists(&certificate).unwrap();
        let (scheme, ca_file) =
            if is_tls { ("https", format!("ca_file = {certificate:?}")) } else { ("http", String::new()) };
        let url = format!("{scheme}://127.0.0.1:{}?token=x", receiver.port);
        writeln!(config, "\n[[webhook]]\nname = {name:?}\nurl = {url:?}\nkinds = [\"key.*\"]\n{ca_file}").unwrap();
    }
    cluster.start_all();
    cluster.release_key(2);

    let requests = old.wait_for(2);
    assert_eq!(requests[0], requests[1]);
    assert_eq!(requests[0].0, "POST /?token=x HTTP/1.1");
    for message in ["seconds=777", "webhook disabled until reload", "CA:FALSE"] {
        wait_until(message, PATIENCE, || cluster.log(1).contains(message));
    }
    assert_eq!((busy.wait_for(1).len(), gone.wait_for(1).len()), (1, 1));
    cluster.restart(1);
    let requests = gone.wait_for(2);
    assert_eq!(requests[0], requests[1], "the event was kept");
}
