//! A TLS 1.3 server key that exists on no machine: the cluster signs each handshake (`docs/tls.md`).
//!
//! ```no_run
//! # async fn example(client: symbolon_client::Client) -> Result<(), Box<dyn std::error::Error>> {
//! use rustls::pki_types::{CertificateDer, pem::PemObject};
//!
//! let chain = CertificateDer::pem_file_iter("www.crt")?.collect::<Result<_, _>>()?;
//! let key = symbolon_client::tls::ServerKey::new(&client, &"www".parse()?, chain)?;
//! key.check().await?;
//! let config: rustls::ServerConfig = key.server_config()?;
//! # Ok(())
//! # }
//! ```

mod authority;

use std::fmt;
use std::sync::{Arc, mpsc};

use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer};
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, Signer, SigningKey, SingleCertAndKey};
use rustls::{OtherError, ServerConfig, SignatureAlgorithm, SignatureScheme};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::Name;
use symbolon_protocol::payload::{PayloadRule, TLS13_SERVER};
use symbolon_protocol::suite::{RsaScheme, VerifyingKey};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;
use x509_cert::Certificate;
use x509_cert::der::Decode as _;
use x509_cert::der::oid::db::rfc5280::ID_KP_SERVER_AUTH;
use x509_cert::ext::pkix::ExtendedKeyUsage;

pub use self::authority::Authority;
use crate::base::clock::now_ms;
use crate::base::error::Error;
use crate::base::request_ids::RequestIds;
use crate::format::any::{from_spki_der, to_spki_der};
use crate::signing::batch::BatchSigner;
use crate::transport::client::Client;

/// Handshakes that may wait for a signature at once, per key. Each blocks a thread; further ones fail.
pub const MAX_HANDSHAKES: usize = 256;

/// A [`SigningKey`] for rustls, with its certificate chain.
///
/// rustls signs synchronously, so a handshake blocks its thread until the cluster answers. Tokio's other tasks move to another
/// thread meanwhile. Tasks in a `LocalSet` cannot, and tokio panics there.
#[derive(Clone)]
pub struct ServerKey(Arc<Inner>);

struct Inner {
    client: Client,
    signer: BatchSigner,
    name: Name,
    chain: Vec<CertificateDer<'static>>,
    public_key: SubjectPublicKeyInfoDer<'static>,
    scheme: SignatureScheme,
    runtime: Handle,
    handshakes: Semaphore,
}

impl ServerKey {
    /// Creates a server key from its name and chain. `chain` starts with the key's own certificate. This does not
    /// contact the cluster.
    ///
    /// # Errors
    /// `invalid_argument` if that certificate is unreadable, or outside a multi-threaded tokio runtime.
    pub fn new(client: &Client, name: &Name, chain: Vec<CertificateDer<'static>>) -> Result<Self, Error> {
        let invalid = |message: &str| Error::new(ErrorCode::InvalidArgument, message);
        let runtime = Handle::try_current().ok().filter(is_multi_threaded);
        let runtime = runtime.ok_or_else(|| invalid("a TLS key needs tokio's multi-threaded runtime"))?;
        let leaf = chain.first().and_then(|leaf| webpki::EndEntityCert::try_from(leaf).ok());
        let public_key = leaf
            .ok_or_else(|| invalid("the chain does not start with an X.509 certificate"))?
            .subject_public_key_info();
        // No key of the cluster matches a certificate of another algorithm, which `check` reports.
        let scheme = from_spki_der(&public_key).and_then(|key| key.suite().spec().tls13);
        let scheme = scheme.map_or(SignatureScheme::ED25519, SignatureScheme::from);
        let mut client = client.without_proposals();
        let handshakes = Semaphore::new(MAX_HANDSHAKES);
        if scheme == SignatureScheme::RSA_PSS_SHA256 {
            client = client.with_rsa_scheme(RsaScheme::PssSha256);
        }
        let signer = BatchSigner::new(&client);
        Ok(Self(Arc::new(Inner { client, signer, name: name.clone(), chain, public_key, scheme, runtime, handshakes })))
    }

    /// Checks that the certificate is that of the key's current version, and that the key's payload rule allows handshakes.
    /// Also that the certificate is for a server, and has not expired.
    ///
    /// # Errors
    /// As [`Client::show_key`], and `invalid_argument` for a mismatch.
    pub async fn check(&self) -> Result<(), Error> {
        self.check_certificate()?;
        let key = self.0.client.show_key(&self.0.name).await?;
        let name = &self.0.name;
        key.suite().check_signs(TLS13_SERVER)?;
        if key.purpose().protects_data()
            || !matches!(key.view.payload_rule(), PayloadRule::Tls13Server | PayloadRule::Raw)
        {
            let error = Error::new(ErrorCode::InvalidArgument, format!("key `{name}` does not sign TLS handshakes"));
            return Err(error.with_hint("create one with `symbolon key create NAME --payload tls13-server`"));
        }
        let current = key
            .any_current()
            .ok_or_else(|| Error::new(ErrorCode::WrongState, format!("key `{name}` has no version")))?;
        self.check_certified(&current.public_key)
    }

    /// The key and chain, for a certificate resolver of your own. Restrict its configuration to TLS 1.3.
    #[must_use]
    pub fn certified_key(&self) -> CertifiedKey {
        CertifiedKey::new(self.0.chain.clone(), Arc::new(self.clone()))
    }

    /// A server configuration for TLS 1.3 without client certificates. Sessions are not resumed, so every connection
    /// needs the cluster's consent.
    ///
    /// # Errors
    /// `internal` if rustls lacks TLS 1.3.
    pub fn server_config(&self) -> Result<ServerConfig, Error> {
        let mut config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(|error| Error::new(ErrorCode::Internal, error.to_string()))?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(self.certified_key())));
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    fn check_certificate(&self) -> Result<(), Error> {
        let Some(leaf) = self.0.chain.first().and_then(|leaf| Certificate::from_der(leaf).ok()) else { return Ok(()) };
        let leaf = leaf.tbs_certificate();
        let expiry = leaf.validity().not_after;
        let usages = leaf.get_extension::<ExtendedKeyUsage>().ok().flatten();
        let problem = if expiry.to_unix_duration().as_secs() < now_ms() / 1000 {
            format!("expired at {expiry}")
        } else if usages.is_some_and(|(_, usages)| !usages.0.contains(&ID_KP_SERVER_AUTH)) {
            "is not for a TLS server".to_owned()
        } else {
            return Ok(());
        };
        let message = format!("the first certificate, of `{}`, {problem}", leaf.subject());
        Err(Error::new(ErrorCode::InvalidArgument, message)
            .with_hint("issue a new one with `symbolon x509 issue --subject-key`"))
    }

    fn check_certified(&self, key: &VerifyingKey) -> Result<(), Error> {
        if to_spki_der(key).is_ok_and(|der| der == self.0.public_key.as_ref()) {
            return Ok(());
        }
        let message = format!("the first certificate is not for the current version of key `{}`", self.0.name);
        Err(Error::new(ErrorCode::InvalidArgument, message)
            .with_hint("put the key's own certificate before its issuers; a rotated key needs a new one"))
    }

    fn sign_blocking(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let busy = |_| Error::new(ErrorCode::Overloaded, format!("{MAX_HANDSHAKES} handshakes wait for a signature"));
        let _permit = self.0.handshakes.try_acquire().map_err(busy)?;
        let key = Arc::clone(&self.0);
        let message = message.to_vec();
        let (reply, result) = mpsc::channel();
        let sign =
            RequestIds::current().scope(async move { drop(reply.send(key.signer.sign(&key.name, message).await)) });
        let wait = move || {
            // Spawned once this thread has given up its queue of tasks, where this one would be stuck.
            self.0.runtime.spawn(sign);
            result.recv()
        };
        let is_worker = Handle::try_current().is_ok_and(|current| is_multi_threaded(&current));
        let signed = if is_worker { tokio::task::block_in_place(wait) } else { wait() };
        let signed = signed.map_err(|_| Error::new(ErrorCode::Internal, "the runtime has shut down"))??;
        self.check_certified(&signed.public_key)?;
        Ok(signed.public_key.suite().signature_to_der(&signed.signatures.concat()))
    }
}

fn is_multi_threaded(runtime: &Handle) -> bool {
    runtime.runtime_flavor() == RuntimeFlavor::MultiThread
}

impl fmt::Debug for ServerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ServerKey").field(&self.0.name).finish()
    }
}

impl SigningKey for ServerKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&self.scheme()).then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(self.0.public_key.clone())
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        match self.0.scheme {
            SignatureScheme::ED25519 => SignatureAlgorithm::ED25519,
            SignatureScheme::ECDSA_NISTP256_SHA256 => SignatureAlgorithm::ECDSA,
            SignatureScheme::RSA_PSS_SHA256 => SignatureAlgorithm::RSA,
            // rustls uses it only to choose a cipher suite of TLS 1.2.
            _ => SignatureAlgorithm::Unknown(0),
        }
    }
}

impl Signer for ServerKey {
    /// A failure is [`rustls::Error::Other`] with an [`Error`].
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        self.sign_blocking(message).map_err(|error| OtherError(Arc::new(error)).into())
    }

    fn scheme(&self) -> SignatureScheme {
        self.0.scheme
    }
}
