//! What goes into an X.509 certificate, as RFC 5280 and strict verifiers require it.

mod constraints;
pub mod crl;
pub mod names;
pub mod request;

use std::fmt;
use std::time::Duration;

use aws_lc_rs::signature::{RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY, UnparsedPublicKey};
use rand_core::{OsRng, RngCore as _};
use rustls::pki_types::SubjectPublicKeyInfoDer;
use symbolon_protocol::suite::{KeySuite, RsaScheme, VerifyingKey};
use x509_cert::builder::profile::BuilderProfile;
use x509_cert::builder::{self, Builder as _, CertificateBuilder};
use x509_cert::der::asn1::BitString;
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::oid::db::{rfc5280, rfc5912};
use x509_cert::der::{DateTime, Decode as _, Document, Encode as _};
use x509_cert::ext::pkix::crl::dp::DistributionPoint;
use x509_cert::ext::pkix::name::{DistributionPointName, GeneralName};
use x509_cert::ext::pkix::{
    AuthorityKeyIdentifier, BasicConstraints, CrlDistributionPoints, ExtendedKeyUsage, KeyUsage, KeyUsages,
    SubjectAltName, SubjectKeyIdentifier,
};
use x509_cert::ext::{Extension, ToExtension as _};
use x509_cert::name::Name;
use x509_cert::serial_number::SerialNumber;
use x509_cert::spki::{self, AlgorithmIdentifierOwned, SubjectPublicKeyInfoOwned, SubjectPublicKeyInfoRef};
use x509_cert::time::{Time, Validity};
use x509_cert::{Certificate, TbsCertificate};

pub use self::constraints::check_name_constraints;
use crate::format::any::{in_either_encoding, to_spki_der};

const SERIAL_BYTES: usize = 17;

/// The subject of a certificate. A CSR's other extensions are in [`request::Request`].
pub struct Subject {
    pub name: Name,
    pub key: SubjectPublicKeyInfoOwned,
    pub alternative_names: Vec<GeneralName>,
}

/// Shows every name, since a CSR may ask for more than its sender said.
impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`", self.name)?;
        self.alternative_names.iter().try_for_each(|name| write!(f, ", {}", names::describe(name)))
    }
}

/// An extended key usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
pub enum Usage {
    Server,
    Client,
    CodeSigning,
    Email,
}

impl Usage {
    pub const fn oid(self) -> ObjectIdentifier {
        match self {
            Self::Server => rfc5280::ID_KP_SERVER_AUTH,
            Self::Client => rfc5280::ID_KP_CLIENT_AUTH,
            Self::CodeSigning => rfc5280::ID_KP_CODE_SIGNING,
            Self::Email => rfc5280::ID_KP_EMAIL_PROTECTION,
        }
    }
}

/// The content of one certificate.
pub struct Profile<'a> {
    pub subject: Subject,
    /// The issuer's certificate; none for a root.
    pub parent: Option<&'a TbsCertificate>,
    pub constraints: BasicConstraints,
    pub usages: &'a [Usage],
    /// Further extensions, which replace standard ones of their type.
    pub extensions: Vec<Extension>,
}

/// The authority key identifier, as the issuer's certificate states it, because another CA may have derived it in
/// another way.
pub fn authority_key_id(
    issuer: Option<&TbsCertificate>,
    key: SubjectPublicKeyInfoRef<'_>,
) -> x509_cert::der::Result<AuthorityKeyIdentifier> {
    let id = match issuer.map(TbsCertificate::get_extension::<SubjectKeyIdentifier>).transpose()? {
        Some(Some((_, stated))) => stated,
        _ => key.try_into()?,
    };
    Ok(AuthorityKeyIdentifier { key_identifier: Some(id.0), ..Default::default() })
}

impl BuilderProfile for Profile<'_> {
    fn get_issuer(&self, subject: &Name) -> Name {
        self.parent.map_or(subject, TbsCertificate::subject).clone()
    }

    fn get_subject(&self) -> Name {
        self.subject.name.clone()
    }

    fn build_extensions(
        &self,
        key: SubjectPublicKeyInfoRef<'_>,
        issuer_key: SubjectPublicKeyInfoRef<'_>,
        _: &TbsCertificate,
    ) -> Result<Vec<Extension>, x509_cert::builder::Error> {
        let key_usage = KeyUsage(match key.algorithm.oid {
            _ if self.constraints.ca => KeyUsages::KeyCertSign | KeyUsages::CRLSign,
            rfc5912::RSA_ENCRYPTION => KeyUsages::DigitalSignature | KeyUsages::KeyEncipherment,
            _ => KeyUsages::DigitalSignature.into(),
        });
        let authority_id = authority_key_id(self.parent, issuer_key)?;
        let name = &self.subject.name;
        let mut extensions = vec![
            (true, &self.constraints).to_extension(name, &[])?,
            (true, &key_usage).to_extension(name, &[])?,
            (false, &SubjectKeyIdentifier::try_from(key)?).to_extension(name, &[])?,
            (false, &authority_id).to_extension(name, &[])?,
        ];
        if !self.usages.is_empty() {
            let usages = ExtendedKeyUsage(self.usages.iter().map(|usage| usage.oid()).collect());
            extensions.push((false, &usages).to_extension(name, &[])?);
        }
        if !self.subject.alternative_names.is_empty() {
            let names = SubjectAltName(self.subject.alternative_names.clone());
            extensions.push((name.is_empty(), &names).to_extension(name, &[])?);
        }
        extensions.retain(|standard| self.extensions.iter().all(|given| given.extn_id != standard.extn_id));
        Ok([extensions.as_slice(), &self.extensions].concat())
    }
}

/// The extension that says where the issuer's revocation list is; none without a URL.
pub fn crl_location(urls: Vec<GeneralName>) -> x509_cert::der::Result<Option<Extension>> {
    let point = |url| DistributionPoint {
        distribution_point: Some(DistributionPointName::FullName(vec![url])),
        reasons: None,
        crl_issuer: None,
    };
    let points = CrlDistributionPoints(urls.into_iter().map(point).collect());
    (!points.0.is_empty()).then(|| (false, &points).to_extension(&Name::default(), &[])).transpose()
}

/// A time in seconds since 1970, in the encoding that RFC 5280 requires for its year.
pub fn time(seconds: u64) -> x509_cert::der::Result<Time> {
    DateTime::from_unix_duration(Duration::from_secs(seconds)).map(Time::from)
}

/// Checks that a certificate may issue others, or with `path_length` that of a CA with this limit.
pub fn check_issuer(issuer: &TbsCertificate, path_length: Option<Option<u8>>) -> Result<(), String> {
    let constraints = issuer.get_extension::<BasicConstraints>().map_err(|error| error.to_string())?;
    let usage = issuer.get_extension::<KeyUsage>().map_err(|error| error.to_string())?;
    let may_certify = usage.is_none_or(|(_, usage)| usage.key_cert_sign());
    match constraints.filter(|(_, found)| found.ca && may_certify).map(|(_, found)| found.path_len_constraint) {
        None => Err("it is not a CA certificate".to_owned()),
        Some(Some(levels)) if path_length.is_some_and(|asked| asked.is_none_or(|asked| asked >= levels)) => {
            Err(format!("its path length allows only {levels} levels of CAs below it"))
        }
        Some(_) => Ok(()),
    }
}

/// Checks that verifiers accept the revocation lists of a CA.
pub fn check_crl_issuer(issuer: &TbsCertificate) -> Result<(), String> {
    let usage = issuer.get_extension::<KeyUsage>().map_err(|error| error.to_string())?;
    if usage.is_some_and(|(_, usage)| !usage.crl_sign()) {
        return Err("its key usage lacks cRLSign, so no verifier would accept the list".to_owned());
    }
    Ok(())
}

/// A certificate, followed by its ancestors among `others`.
pub fn chain<'a>(first: &'a Certificate, others: &'a [Certificate]) -> Vec<&'a Certificate> {
    let mut chain = vec![first];
    while let Some(above) = chain.last().and_then(|below| issuer_of(below, others)).filter(|one| !chain.contains(one)) {
        chain.push(above);
    }
    chain
}

/// None for a root. A root may have cross-signed its successor of the same name.
fn issuer_of<'a>(certificate: &Certificate, others: &'a [Certificate]) -> Option<&'a Certificate> {
    let content = certificate.tbs_certificate();
    let is_other_ca = |above: &&Certificate| {
        let above = above.tbs_certificate();
        above.subject() != content.subject() || above.subject_public_key_info() != content.subject_public_key_info()
    };
    issuers_of(certificate, others).into_iter().next().filter(is_other_ca)
}

/// The certificates, among some others, of the CA that issued one. Several CAs may have one name, so the signature decides.
/// Key ids do where its algorithm is not supported.
pub fn issuers_of<'a>(
    certificate: &Certificate,
    others: impl IntoIterator<Item = &'a Certificate>,
) -> Vec<&'a Certificate> {
    let content = certificate.tbs_certificate();
    let Ok(signed) = content.to_der() else { return Vec::new() };
    let named = others.into_iter().filter(|one| one.tbs_certificate().subject() == content.issuer());
    let has_signed = |one: &&Certificate| {
        is_signed_by(one.tbs_certificate().subject_public_key_info(), &signed, certificate.signature())
    };
    let wanted = content.get_extension::<AuthorityKeyIdentifier>().ok().flatten().and_then(|(_, id)| id.key_identifier);
    let may_have_signed = |one: &&Certificate| {
        let stated = one.tbs_certificate().get_extension::<SubjectKeyIdentifier>().ok().flatten();
        stated.zip(wanted.as_ref()).is_none_or(|((_, stated), wanted)| stated.0 == *wanted)
    };
    let (signers, rest): (Vec<_>, Vec<_>) = named.partition(has_signed);
    if signers.is_empty() { rest.into_iter().filter(may_have_signed).collect() } else { signers }
}

/// Whether a signature is valid under any algorithm of the web PKI.
pub fn is_signed_by(key: &SubjectPublicKeyInfoOwned, content: &[u8], signature: &BitString) -> bool {
    let der = SubjectPublicKeyInfoDer::from(key.to_der().unwrap_or_default());
    webpki::RawPublicKeyEntity::try_from(&der).is_ok_and(|key| {
        webpki::ALL_VERIFICATION_ALGS
            .iter()
            .any(|algorithm| key.verify_signature(*algorithm, content, signature.raw_bytes()).is_ok())
    })
}

/// A key of the cluster, as a signer for the certificate builder. Only an RSA key uses the scheme.
#[derive(Clone)]
pub struct ClusterKey(pub VerifyingKey, pub RsaScheme);

impl ClusterKey {
    pub fn info(&self) -> spki::Result<SubjectPublicKeyInfoOwned> {
        SubjectPublicKeyInfoOwned::from_key(self)
    }

    /// Whether this key made a signature. Before it was imported, it may have used another hash, and as an RSA key
    /// SHA-1.
    pub fn has_signed(&self, content: &[u8], signature: &BitString) -> bool {
        let legacy = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY, self.0.uncompressed());
        in_either_encoding(&self.0, signature.raw_bytes(), |signature| self.0.verifies(content, signature))
            || self.info().is_ok_and(|info| is_signed_by(&info, content, signature))
            || legacy.verify(content, signature.raw_bytes()).is_ok()
    }

    pub fn has_issued(&self, certificate: &Certificate) -> bool {
        certificate.tbs_certificate().to_der().is_ok_and(|signed| self.has_signed(&signed, certificate.signature()))
    }

    /// A signature by this key, as X.509 holds it.
    pub fn bits(&self, signature: &[u8]) -> x509_cert::der::Result<BitString> {
        BitString::from_bytes(&self.0.suite().signature_to_der(signature))
    }
}

impl signature::Keypair for ClusterKey {
    type VerifyingKey = Self;

    fn verifying_key(&self) -> Self {
        self.clone()
    }
}

impl spki::EncodePublicKey for ClusterKey {
    fn to_public_key_der(&self) -> spki::Result<Document> {
        Ok(Document::from_der(&to_spki_der(&self.0).map_err(|_| spki::Error::KeyMalformed)?)?)
    }
}

impl spki::DynSignatureAlgorithmIdentifier for ClusterKey {
    fn signature_algorithm_identifier(&self) -> spki::Result<AlgorithmIdentifierOwned> {
        if self.0.suite() == KeySuite::Rsa {
            return self.1.x509_algorithm().ok_or(spki::Error::KeyMalformed);
        }
        Ok(AlgorithmIdentifierOwned {
            oid: self.0.suite().x509_algorithm().ok_or(spki::Error::KeyMalformed)?,
            parameters: None,
        })
    }
}

/// A certificate that waits for the cluster's signature.
pub struct Unsigned<'a> {
    builder: CertificateBuilder<Profile<'a>>,
    signer: ClusterKey,
    /// What is to be signed.
    pub payload: Vec<u8>,
    /// The serial number: positive and of fixed length, with 128 random bits.
    pub serial: [u8; SERIAL_BYTES],
}

impl<'a> Unsigned<'a> {
    pub fn new(profile: Profile<'a>, validity: Validity, signer: ClusterKey) -> Result<Self, builder::Error> {
        let mut serial = [1; SERIAL_BYTES];
        OsRng.fill_bytes(&mut serial[1..]);
        let key = profile.subject.key.clone();
        let mut builder = CertificateBuilder::new(profile, SerialNumber::new(&serial)?, validity, key)?;
        Ok(Self { payload: builder.finalize(&signer)?, builder, signer, serial })
    }

    pub fn signed(self, signature: &[u8]) -> Result<Certificate, builder::Error> {
        self.builder.assemble(self.signer.bits(signature)?, &self.signer)
    }
}
