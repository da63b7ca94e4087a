//! A conventional certificate chain, for TLS libraries that cannot pin a key or do not offer Ed25519 in handshakes.
//!
//! Each node is its own certificate authority: its identity signs a certificate for a P-256 key that lives as long as
//! the process. The trust anchor follows from the identity's public key, so it needs no distribution beyond the
//! membership and survives restarts.

use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, NameConstraints,
};
use rustls::SignatureScheme;
use rustls::crypto::CryptoProvider;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use symbolon_protocol::identity::{Identity, PublicKey};

use super::{IdentitySigner, TlsError, certified_key, parameters};

/// The name in the P-256 certificate. A client that sends it as the server name (SNI) gets that certificate.
pub const MEMBER_NAME: &str = "symbolon-member";

/// A member's trust anchor, as a certificate in PEM format. Its signature is blank: verifiers take only the name, key
/// and constraints from an anchor (RFC 5280, section 6.1.1).
///
/// # Errors
/// [`TlsError::Certificate`] when encoding fails.
pub fn trust_anchor(member: &PublicKey) -> Result<String, TlsError> {
    Ok(authority(member)?.self_signed(&Unsigned(member))?.pem())
}

fn authority(member: &PublicKey) -> Result<CertificateParams, TlsError> {
    let mut params = parameters(&member.to_string(), Vec::new())?;
    params.distinguished_name.push(DnType::OrganizationName, "Symbolon");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    // Trusting a node must not let it impersonate other servers.
    let permitted_subtrees = vec![GeneralSubtree::DnsName(MEMBER_NAME.to_owned())];
    let all_addresses = [rcgen::CidrSubnet::V4([0; 4], [0; 4]), rcgen::CidrSubnet::V6([0; 16], [0; 16])];
    let excluded_subtrees = all_addresses.map(GeneralSubtree::IpAddress).into();
    params.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees });
    Ok(params)
}

struct Unsigned<'a>(&'a PublicKey);

impl rcgen::PublicKeyData for Unsigned<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        &rcgen::PKCS_ED25519
    }
}

impl rcgen::SigningKey for Unsigned<'_> {
    fn sign(&self, _: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        Ok(vec![0; 64])
    }
}

/// The two certificates of the client listener.
#[derive(Debug)]
pub(super) struct Certificates {
    pinned: Arc<CertifiedKey>,
    chained: Arc<CertifiedKey>,
}

impl Certificates {
    pub(super) fn new(identity: &Identity, provider: &CryptoProvider) -> Result<Self, TlsError> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let mut params = parameters(MEMBER_NAME, vec![MEMBER_NAME.to_owned()])?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let issuer = Issuer::new(authority(&identity.public())?, IdentitySigner::new(identity));
        let leaf = params.signed_by(&key, &issuer)?.der().clone();
        let chained = CertifiedKey::from_der(vec![leaf], key.into(), provider)?;
        Ok(Self { pinned: certified_key(identity)?, chained: Arc::new(chained) })
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        // A client that pins the identity may well offer P-256 too, and must keep getting the identity.
        let pins =
            hello.server_name() != Some(MEMBER_NAME) && hello.signature_schemes().contains(&SignatureScheme::ED25519);
        Some(Arc::clone(if pins { &self.pinned } else { &self.chained }))
    }
}
