//! Checks a database server's certificate. Like libpq, it takes the plain ones that PostgreSQL's manual makes, which the
//! web's rules refuse: self-signed, of version 1, or with the host only in the common name.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use symbolon_rpc::http::post::system_authorities;
use x509_cert::der::oid::db::rfc5280::{
    ID_CE_BASIC_CONSTRAINTS, ID_CE_EXT_KEY_USAGE, ID_CE_KEY_USAGE, ID_CE_NAME_CONSTRAINTS, ID_CE_SUBJECT_ALT_NAME,
    ID_KP_SERVER_AUTH,
};
use x509_cert::der::{Decode as _, Encode as _};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage, SubjectAltName};
use x509_cert::{Certificate, Version};

use super::handshake::provider;
use crate::base::pem::stored_blocks;

/// What is checked of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    Nothing,
    Issuer,
    IssuerAndHost,
}

/// `ca_pem` is empty for the system's CAs. Anybody gets a certificate from those, so with them the host is checked too.
pub(super) fn client_config(check: Check, ca_pem: &str) -> Result<ClientConfig, String> {
    let provider = Arc::new(provider());
    let algorithms = provider.signature_verification_algorithms;
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?;
    if check != Check::Nothing && ca_pem.is_empty() {
        let roots = system_authorities().map_err(|problem| format!("{problem}, or give `tls_ca`"))?;
        return Ok(builder.with_root_certificates(roots).with_no_client_auth());
    }
    let given = certificates(ca_pem);
    let trusted = Vec::from_iter(given.iter().filter_map(|der| Certificate::from_der(der).ok()));
    if check != Check::Nothing && roots(given.iter()).is_empty() && trusted.is_empty() {
        return Err("`tls_ca` has no certificate".to_owned());
    }
    let verifier = Verifier { check, given, trusted, algorithms };
    Ok(builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth())
}

fn certificates(pem: &str) -> Vec<CertificateDer<'static>> {
    stored_blocks(pem).into_iter().map(|block| block.into_contents().into()).collect()
}

#[derive(Debug)]
struct Verifier {
    check: Check,
    given: Vec<CertificateDer<'static>>,
    /// The trusted CA certificates, parsed.
    trusted: Vec<Certificate>,
    algorithms: WebPkiSupportedAlgorithms,
}

fn parse(der: &CertificateDer<'_>) -> Result<Certificate, Error> {
    Certificate::from_der(der).map_err(|_| CertificateError::BadEncoding.into())
}

fn roots<'a>(given: impl Iterator<Item = &'a CertificateDer<'static>>) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(given.cloned());
    roots
}

/// Whether rustls reads it. One of version 1 it does not.
fn is_modern(der: &CertificateDer<'_>) -> bool {
    ParsedCertificate::try_from(der).is_ok()
}

/// Whether a certificate's key has signed a message with one of these algorithms.
fn has_signed(
    signer: &Certificate,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = signer.tbs_certificate().subject_public_key_info();
    let Ok(kind) = key.algorithm.to_der() else { return false };
    algorithms.iter().any(|algorithm| {
        // Its identifiers lack the two bytes that begin the sequence.
        kind.get(2..) == Some(algorithm.public_key_alg_id().as_ref())
            && algorithm.verify_signature(key.subject_public_key.raw_bytes(), message, signature).is_ok()
    })
}

fn is_valid_at(certificate: &Certificate, now: UnixTime) -> bool {
    let validity = certificate.tbs_certificate().validity();
    let seconds = |time: x509_cert::time::Time| time.to_unix_duration().as_secs();
    (seconds(validity.not_before)..=seconds(validity.not_after)).contains(&now.as_secs())
}

/// Whether it is valid now, and a CA by OpenSSL's rules. rustls checks neither of a root.
fn may_issue(certificate: &Certificate, now: UnixTime) -> bool {
    let signed = certificate.tbs_certificate();
    let Ok(constraints) = signed.get_extension::<BasicConstraints>() else { return false };
    let Ok(usage) = signed.get_extension::<KeyUsage>() else { return false };
    let is_plain_root = signed.version() == Version::V1 && signed.subject() == signed.issuer();
    is_valid_at(certificate, now)
        && constraints.map_or(usage.is_some() || is_plain_root, |(_, constraints)| constraints.ca)
        && usage.is_none_or(|(_, usage)| usage.key_cert_sign())
}

/// Whether it is valid now, and nothing in it rules out a server.
fn may_serve(certificate: &Certificate, now: UnixTime) -> bool {
    let signed = certificate.tbs_certificate();
    let is_for_servers = signed
        .get_extension::<ExtendedKeyUsage>()
        .is_ok_and(|found| found.is_none_or(|(_, usages)| usages.0.contains(&ID_KP_SERVER_AUTH)));
    let understood = [ID_CE_BASIC_CONSTRAINTS, ID_CE_EXT_KEY_USAGE, ID_CE_KEY_USAGE, ID_CE_SUBJECT_ALT_NAME];
    is_valid_at(certificate, now)
        && is_for_servers
        && signed.extensions().into_iter().flatten().all(|one| !one.critical || understood.contains(&one.extn_id))
}

/// libpq's rule: the common name counts only if no alternative name has the host's type.
fn names_host(certificate: &Certificate, host: &ServerName<'_>) -> bool {
    let signed = certificate.tbs_certificate();
    let Ok(alternatives) = signed.get_extension::<SubjectAltName>() else { return false };
    let is_address = matches!(host, ServerName::IpAddress(_));
    let text = |name: GeneralName| match name {
        GeneralName::DnsName(name) if !is_address => Some(name.to_string()),
        GeneralName::IpAddress(octets) if is_address => {
            let octets = octets.as_bytes();
            let address = <[u8; 4]>::try_from(octets).map(std::net::IpAddr::from);
            Some(address.or_else(|_| <[u8; 16]>::try_from(octets).map(Into::into)).ok()?.to_string())
        }
        _ => None,
    };
    let mut names = Vec::from_iter(alternatives.into_iter().flat_map(|(_, names)| names.0).filter_map(text));
    if names.is_empty() {
        names.extend(signed.subject().common_name().ok().flatten().map(|name| name.value().into_owned()));
    }
    let host = host.to_str();
    let wildcard = host.split_once('.').filter(|_| !is_address).map(|(_, domain)| format!("*.{domain}"));
    names.iter().any(|name| wildcard.as_deref().into_iter().chain([&*host]).any(|own| own.eq_ignore_ascii_case(name)))
}

impl Verifier {
    /// Whether it is one of the trusted certificates, or was signed by one. No name constraint is evaluated here, so a CA
    /// with any does not count.
    fn trusts_directly(&self, certificate: &Certificate, now: UnixTime) -> bool {
        let signed = certificate.tbs_certificate();
        let Ok(message) = signed.to_der() else { return false };
        let has_issued = |ca: &Certificate| {
            let own = ca.tbs_certificate();
            own.subject() == signed.issuer()
                && may_issue(ca, now)
                && own.extensions().into_iter().flatten().all(|one| one.extn_id != ID_CE_NAME_CONSTRAINTS)
                && has_signed(ca, self.algorithms.all, &message, certificate.signature().raw_bytes())
        };
        self.trusted.iter().any(|one| one == certificate || has_issued(one))
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let checks_host = self.check == Check::IssuerAndHost;
        let by_web_rules = || {
            let parsed = ParsedCertificate::try_from(leaf)?;
            let roots = roots(self.given.iter().filter(|der| parse(der).ok().is_none_or(|ca| may_issue(&ca, now))));
            verify_server_cert_signed_by_trust_anchor(&parsed, &roots, intermediates, now, self.algorithms.all)?;
            if checks_host { verify_server_name(&parsed, host) } else { Ok(()) }
        };
        if self.check != Check::Nothing
            && let Err(error) = by_web_rules()
        {
            let leaf = parse(leaf)?;
            if !self.trusts_directly(&leaf, now) || !may_serve(&leaf, now) {
                return Err(error);
            }
            if checks_host && !names_host(&leaf, host) {
                return Err(CertificateError::NotValidForName.into());
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if is_modern(leaf) {
            return crypto::verify_tls12_signature(message, leaf, signed, &self.algorithms);
        }
        let leaf = parse(leaf)?;
        let mut of_scheme = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let is_valid = of_scheme.any(|(_, algorithms)| has_signed(&leaf, algorithms, message, signed.signature()));
        is_valid.then(HandshakeSignatureValid::assertion).ok_or_else(|| CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if is_modern(leaf) {
            return crypto::verify_tls13_signature(message, leaf, signed, &self.algorithms);
        }
        let key = parse(leaf)?.tbs_certificate().subject_public_key_info().to_der();
        let key = key.map_err(|_| CertificateError::BadEncoding)?;
        verify_tls13_signature_with_raw_key(message, &key.into(), signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use rustls::ServerConfig;
    use rustls::crypto::aws_lc_rs::default_provider;
    use rustls::crypto::aws_lc_rs::sign::any_supported_type;
    use rustls::pki_types::PrivateKeyDer;
    use rustls::sign::{CertifiedKey, SingleCertAndKey};
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;

    #[tokio::test]
    async fn a_server_must_have_the_key_of_its_certificate() {
        let [own, other] = [(); 2].map(|()| rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap());
        let modern = own.cert.der().clone();
        let mut of_version_2 = modern.to_vec();
        let version = of_version_2.windows(5).position(|bytes| bytes == [0xa0, 3, 2, 1, 2]).unwrap() + 4;
        *of_version_2.get_mut(version).unwrap() = 1;
        assert!(!is_modern(&of_version_2.as_slice().into()));
        for certificate in [modern, of_version_2.into()] {
            let ca_pem = pem::encode(&pem::Pem::new("CERTIFICATE", certificate.to_vec()));
            let connector = TlsConnector::from(Arc::new(client_config(Check::IssuerAndHost, &ca_pem).unwrap()));
            for version in rustls::ALL_VERSIONS {
                for (holder, is_accepted) in [(&own, true), (&other, false)] {
                    let key =
                        any_supported_type(&PrivateKeyDer::Pkcs8(holder.signing_key.serialize_der().into())).unwrap();
                    let presented = SingleCertAndKey::from(CertifiedKey::new(vec![certificate.clone()], key));
                    let server = ServerConfig::builder_with_provider(Arc::new(default_provider()))
                        .with_protocol_versions(&[version])
                        .unwrap()
                        .with_no_client_auth()
                        .with_cert_resolver(Arc::new(presented));
                    let (near, far) = tokio::io::duplex(1 << 16);
                    let connecting = connector.connect("localhost".try_into().unwrap(), near);
                    let (connected, _) = tokio::join!(connecting, TlsAcceptor::from(Arc::new(server)).accept(far));
                    assert_eq!(connected.is_ok(), is_accepted, "{version:?}");
                }
            }
        }
    }
}
