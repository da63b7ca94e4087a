//! What goes into an X.509 certificate, as RFC 5280 and strict verifiers require it.

use rand_core::{OsRng, RngCore as _};
use symbolon_protocol::suite::{KeySuite, RsaScheme, VerifyingKey};
use x509_cert::builder::profile::BuilderProfile;
use x509_cert::builder::{self, Builder as _, CertificateBuilder};
use x509_cert::der::asn1::BitString;
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::oid::db::{rfc5280, rfc5912};
use x509_cert::der::{Decode as _, Document};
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
use x509_cert::time::Validity;
use x509_cert::{Certificate, TbsCertificate};

use crate::format::any::to_spki_der;

/// Whom a certificate is for. Nothing else is taken from a CSR: the issuer decides constraints and usages.
pub struct Subject {
    pub name: Name,
    pub key: SubjectPublicKeyInfoOwned,
    pub alternative_names: Vec<GeneralName>,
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
    pub crl_url: Option<GeneralName>,
}

/// As the issuer's certificate states it, because another CA may have derived it in another way.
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
        if let Some(url) = &self.crl_url {
            let distribution_point = Some(DistributionPointName::FullName(vec![url.clone()]));
            let points =
                CrlDistributionPoints(vec![DistributionPoint { distribution_point, reasons: None, crl_issuer: None }]);
            extensions.push((false, &points).to_extension(name, &[])?);
        }
        Ok(extensions)
    }
}

/// A key of the cluster, as the certificate builder wants its signer described. Only an RSA key uses the scheme.
#[derive(Clone)]
pub struct ClusterKey(pub VerifyingKey, pub RsaScheme);

impl ClusterKey {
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
    /// Positive and of fixed length, with 128 random bits.
    pub serial: [u8; 17],
}

impl<'a> Unsigned<'a> {
    pub fn new(profile: Profile<'a>, validity: Validity, signer: ClusterKey) -> Result<Self, builder::Error> {
        let mut serial = [1; 17];
        OsRng.fill_bytes(&mut serial[1..]);
        let key = profile.subject.key.clone();
        let mut builder = CertificateBuilder::new(profile, SerialNumber::new(&serial)?, validity, key)?;
        Ok(Self { payload: builder.finalize(&signer)?, builder, signer, serial })
    }

    pub fn signed(self, signature: &[u8]) -> Result<Certificate, builder::Error> {
        self.builder.assemble(self.signer.bits(signature)?, &self.signer)
    }
}
