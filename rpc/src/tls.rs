//! TLS 1.3 with keys pinned by identity: no authority, no names, no dates.
//!
//! A node's certificate is made from its identity and signed by itself; it is only the envelope in which TLS carries an
//! Ed25519 key. Each side asks one question: is this key allowed here? The handshake signature proves that the other
//! side holds it. Nodes use only X25519MLKEM768 with each other; clients may fall back to X25519 or P-256. Sessions are
//! never resumed, so every connection is checked anew. A key that is no longer allowed keeps the connections that it
//! already has: whoever changes the set must close them.
//!
//! Clients that cannot pin an Ed25519 key get a P-256 certificate that the identity signed: see [`trust_anchor`].

mod authority;
mod signer;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WantsClientCert};
use rustls::crypto::aws_lc_rs::{cipher_suite, default_provider, kx_group};
use rustls::crypto::{CryptoProvider, SupportedKxGroup, WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, ParsedCertificate};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, DistinguishedName, ServerConfig,
    SignatureScheme,
};
use symbolon_protocol::identity::{Identity, PublicKey};

use self::authority::Certificates;
pub use self::authority::{MEMBER_NAME, trust_anchor};
use self::signer::IdentitySigner;

/// The name in every pinned certificate and in the hello of every client that pins. It identifies nobody.
pub const SERVER_NAME: &str = "symbolon-node";

/// HTTP/2, the only protocol behind these connections.
pub const ALPN_H2: &[u8] = b"h2";

/// `SubjectPublicKeyInfo` of an Ed25519 key up to the key (RFC 8410): fixed, because the algorithm has no parameters.
const ED25519_SPKI: [u8; 12] = [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];

const BETWEEN_NODES: &[&dyn SupportedKxGroup] = &[kx_group::X25519MLKEM768];
const TO_CLIENTS: &[&dyn SupportedKxGroup] = &[kx_group::X25519MLKEM768, kx_group::X25519];
/// The key exchanges accepted from clients. Older releases of the gRPC C core offer only P-256.
const FROM_CLIENTS: &[&dyn SupportedKxGroup] = &[kx_group::X25519MLKEM768, kx_group::X25519, kx_group::SECP256R1];

/// Whether a key may be on the other side. Asked in every handshake, so that the answer may change while a node runs.
pub type Allowed = Arc<dyn Fn(&PublicKey) -> bool + Send + Sync>;

/// Allows exactly these keys.
pub fn only(keys: impl IntoIterator<Item = PublicKey>) -> Allowed {
    let keys: BTreeSet<PublicKey> = keys.into_iter().collect();
    Arc::new(move |key| keys.contains(key))
}

/// A failure to build a TLS configuration, or to extract the other side's key.
#[derive(Debug)]
pub enum TlsError {
    /// The certificate could not be made.
    Certificate(rcgen::Error),
    /// The private key could not be encoded.
    PrivateKey,
    /// TLS refused a certificate or a configuration.
    Tls(rustls::Error),
    /// The other side showed this many certificates; one is expected.
    Certificates(usize),
    /// The key in the certificate is not a sound Ed25519 key.
    NotEd25519,
}

impl fmt::Display for TlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Certificate(error) => write!(f, "the TLS certificate cannot be made: {error}"),
            Self::PrivateKey => write!(f, "the identity cannot be encoded as a TLS key"),
            Self::Tls(error) => write!(f, "TLS: {error}"),
            Self::Certificates(count) => write!(f, "{count} certificates where one is expected"),
            Self::NotEd25519 => write!(f, "the key in the certificate is not an Ed25519 key"),
        }
    }
}

impl std::error::Error for TlsError {}

impl From<rcgen::Error> for TlsError {
    fn from(error: rcgen::Error) -> Self {
        Self::Certificate(error)
    }
}

impl From<rustls::Error> for TlsError {
    fn from(error: rustls::Error) -> Self {
        Self::Tls(error)
    }
}

/// The parameters that all certificates share. The dates are fixed and far apart: membership decides whether a key is
/// trusted, not the clock.
fn parameters(common_name: &str, dns_names: Vec<String>) -> Result<rcgen::CertificateParams, TlsError> {
    let mut params = rcgen::CertificateParams::new(dns_names)?;
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(rcgen::DnType::CommonName, common_name);
    params.not_before = rcgen::date_time_ymd(2020, 1, 1);
    params.not_after = rcgen::date_time_ymd(4096, 1, 1);
    Ok(params)
}

/// The certificate and TLS key of an identity; the same identity always gives the same two.
///
/// # Errors
/// [`TlsError::PrivateKey`] for an identity of a strict cluster, whose key PKCS#8 cannot express.
pub fn certificate(identity: &Identity) -> Result<(CertificateDer<'static>, PrivateKeyDer<'static>), TlsError> {
    let signer = IdentitySigner::new(identity);
    Ok((self_signed(&signer)?, signer.to_pkcs8().ok_or(TlsError::PrivateKey)?))
}

fn self_signed(signer: &IdentitySigner) -> Result<CertificateDer<'static>, TlsError> {
    Ok(parameters(SERVER_NAME, vec![SERVER_NAME.to_owned()])?.self_signed(signer)?.der().clone())
}

/// The certificate of an identity, with the identity as the signer of its handshakes.
fn certified_key(identity: &Identity) -> Result<Arc<CertifiedKey>, TlsError> {
    let signer = IdentitySigner::new(identity);
    Ok(Arc::new(CertifiedKey::new(vec![self_signed(&signer)?], Arc::new(signer))))
}

/// The identity key of the other side, from the certificates that it showed.
///
/// # Errors
/// [`TlsError`] unless there is exactly one certificate, and a sound Ed25519 key in it.
pub fn peer_key(certificates: &[CertificateDer<'_>]) -> Result<PublicKey, TlsError> {
    let [certificate] = certificates else {
        return Err(TlsError::Certificates(certificates.len()));
    };
    let spki = ParsedCertificate::try_from(certificate)?.subject_public_key_info();
    let bytes: &[u8; 32] =
        spki.as_ref().strip_prefix(&ED25519_SPKI).and_then(|key| key.try_into().ok()).ok_or(TlsError::NotEd25519)?;
    PublicKey::from_bytes(bytes).map_err(|_| TlsError::NotEd25519)
}

/// Accepts exactly the certificates whose key is allowed, from servers and from clients alike.
///
/// The certificate's own signature, names and dates are not looked at: the handshake signature, by the pinned key and
/// over this very handshake, proves more.
pub struct PinnedKeys {
    allowed: Allowed,
    algorithms: WebPkiSupportedAlgorithms,
}

impl PinnedKeys {
    /// A verifier that asks `allowed` in every handshake.
    ///
    /// # Errors
    /// [`TlsError::Tls`] when the TLS library knows no Ed25519.
    pub fn new(allowed: Allowed) -> Result<Self, TlsError> {
        Ok(Self { allowed, algorithms: ed25519_only()? })
    }

    fn check(&self, end_entity: &CertificateDer<'_>, others: &[CertificateDer<'_>]) -> Result<(), rustls::Error> {
        if !others.is_empty() {
            return Err(CertificateError::BadEncoding.into());
        }
        let key = peer_key(std::slice::from_ref(end_entity)).map_err(|_| CertificateError::BadEncoding)?;
        if (self.allowed)(&key) { Ok(()) } else { Err(CertificateError::ApplicationVerificationFailure.into()) }
    }
}

impl fmt::Debug for PinnedKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PinnedKeys").finish_non_exhaustive()
    }
}

/// The error for a TLS 1.2 signature. It is never returned, since no configuration offers TLS 1.2.
fn no_tls12() -> rustls::Error {
    rustls::Error::General("TLS 1.2 is not supported".to_owned())
}

impl ServerCertVerifier for PinnedKeys {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.check(end_entity, intermediates).map(|()| ServerCertVerified::assertion())
    }
    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(no_tls12())
    }
    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }
    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for PinnedKeys {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }
    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.check(end_entity, intermediates).map(|()| ClientCertVerified::assertion())
    }
    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(no_tls12())
    }
    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }
    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// The part of the provider's algorithms that verifies Ed25519 and nothing else.
fn ed25519_only() -> Result<WebPkiSupportedAlgorithms, TlsError> {
    let mapping = default_provider().signature_verification_algorithms.mapping;
    mapping
        .chunks(1)
        .find_map(|one| match one {
            [(SignatureScheme::ED25519, all)] => Some(WebPkiSupportedAlgorithms { all, mapping: one }),
            _ => None,
        })
        .ok_or_else(|| rustls::Error::General("the TLS library does not support Ed25519".to_owned()).into())
}

fn provider(groups: &[&'static dyn SupportedKxGroup]) -> Result<Arc<CryptoProvider>, TlsError> {
    Ok(Arc::new(CryptoProvider {
        cipher_suites: vec![
            cipher_suite::TLS13_AES_256_GCM_SHA384,
            cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
            cipher_suite::TLS13_AES_128_GCM_SHA256,
        ],
        kx_groups: groups.to_vec(),
        signature_verification_algorithms: ed25519_only()?,
        ..default_provider()
    }))
}

fn finish_server(mut config: ServerConfig) -> Arc<ServerConfig> {
    config.alpn_protocols = vec![ALPN_H2.to_vec()];
    config.send_tls13_tickets = 0;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.max_early_data_size = 0;
    Arc::new(config)
}

fn client_builder(
    allowed: Allowed,
    groups: &[&'static dyn SupportedKxGroup],
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, TlsError> {
    Ok(ClientConfig::builder_with_provider(provider(groups)?)
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(PinnedKeys::new(allowed)?)))
}

fn finish_client(mut config: ClientConfig) -> Arc<ClientConfig> {
    config.alpn_protocols = vec![ALPN_H2.to_vec()];
    config.resumption = Resumption::disabled();
    config.enable_early_data = false;
    Arc::new(config)
}

/// The TLS configuration of the listener that other nodes connect to: a certificate with an allowed key is mandatory.
///
/// # Errors
/// [`TlsError`] when the certificate or the configuration cannot be made.
pub fn peer_server_config(identity: &Identity, allowed: Allowed) -> Result<Arc<ServerConfig>, TlsError> {
    let builder = ServerConfig::builder_with_provider(provider(BETWEEN_NODES)?)
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(Arc::new(PinnedKeys::new(allowed)?));
    Ok(finish_server(builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(certified_key(identity)?)))))
}

/// The certificate and key that a node presents to the peers that it dials, including those that join later.
#[derive(Clone)]
pub struct PeerCredentials(Arc<CertifiedKey>);

impl PeerCredentials {
    /// Makes the credentials of an identity.
    ///
    /// # Errors
    /// [`TlsError`] when the certificate cannot be made.
    pub fn new(identity: &Identity) -> Result<Self, TlsError> {
        certified_key(identity).map(Self)
    }

    /// The TLS configuration for a connection to another node, which must be exactly `expected`.
    ///
    /// # Errors
    /// [`TlsError`] when the configuration cannot be made.
    pub fn to(&self, expected: PublicKey) -> Result<Arc<ClientConfig>, TlsError> {
        let builder = client_builder(only([expected]), BETWEEN_NODES)?;
        let shown = SingleCertAndKey::from(Arc::clone(&self.0));
        Ok(finish_client(builder.with_client_cert_resolver(Arc::new(shown))))
    }
}

/// The TLS configuration for a single connection to another node, which must be exactly `expected`.
///
/// # Errors
/// [`TlsError`] when the certificate or the configuration cannot be made.
pub fn peer_client_config(identity: &Identity, expected: PublicKey) -> Result<Arc<ClientConfig>, TlsError> {
    PeerCredentials::new(identity)?.to(expected)
}

/// The TLS configuration of the listener that clients connect to. They present no certificate, because each of their
/// requests is signed.
///
/// # Errors
/// [`TlsError`] when the certificate or the configuration cannot be made.
pub fn client_server_config(identity: &Identity) -> Result<Arc<ServerConfig>, TlsError> {
    let provider = provider(FROM_CLIENTS)?;
    let certificates = Arc::new(Certificates::new(identity, &provider)?);
    let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(&[&TLS13])?;
    Ok(finish_server(builder.with_no_client_auth().with_cert_resolver(certificates)))
}

/// The TLS configuration of a client: the server must be one of the allowed nodes.
///
/// # Errors
/// [`TlsError`] when the configuration cannot be made.
pub fn client_config(allowed: Allowed) -> Result<Arc<ClientConfig>, TlsError> {
    Ok(finish_client(client_builder(allowed, TO_CLIENTS)?.with_no_client_auth()))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
