//! What goes into an X.509 certificate, as RFC 5280 and strict verifiers require it.

use symbolon_client::format::public::to_spki_der;
use symbolon_protocol::identity::PublicKey;
use x509_cert::TbsCertificate;
use x509_cert::builder::profile::BuilderProfile;
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::oid::db::{rfc5280, rfc5912, rfc8410};
use x509_cert::der::{Decode as _, Document};
use x509_cert::ext::pkix::crl::dp::DistributionPoint;
use x509_cert::ext::pkix::name::{DistributionPointName, GeneralName};
use x509_cert::ext::pkix::{
    AuthorityKeyIdentifier, BasicConstraints, CrlDistributionPoints, ExtendedKeyUsage, KeyUsage, KeyUsages,
    SubjectAltName, SubjectKeyIdentifier,
};
use x509_cert::ext::{Extension, ToExtension as _};
use x509_cert::name::Name;
use x509_cert::spki::{self, AlgorithmIdentifierOwned, SubjectPublicKeyInfoRef};

use super::csr::Subject;

/// An extended key usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Usage {
    Server,
    Client,
    CodeSigning,
    Email,
}

impl Usage {
    pub(super) const fn oid(self) -> ObjectIdentifier {
        match self {
            Self::Server => rfc5280::ID_KP_SERVER_AUTH,
            Self::Client => rfc5280::ID_KP_CLIENT_AUTH,
            Self::CodeSigning => rfc5280::ID_KP_CODE_SIGNING,
            Self::Email => rfc5280::ID_KP_EMAIL_PROTECTION,
        }
    }
}

/// The content of one certificate.
pub(super) struct Profile<'a> {
    pub(super) subject: Subject,
    /// The issuer's certificate; none for a root.
    pub(super) parent: Option<&'a TbsCertificate>,
    pub(super) constraints: BasicConstraints,
    pub(super) usages: &'a [Usage],
    pub(super) crl_url: Option<GeneralName>,
}

/// As the issuer's certificate states it, because another CA may have derived it in another way.
pub(super) fn authority_key_id(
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

/// A key of the cluster, as the certificate builder wants its signer described.
#[derive(Clone)]
pub(super) struct ClusterKey(pub(super) PublicKey);

impl signature::Keypair for ClusterKey {
    type VerifyingKey = Self;

    fn verifying_key(&self) -> Self {
        self.clone()
    }
}

impl spki::EncodePublicKey for ClusterKey {
    fn to_public_key_der(&self) -> spki::Result<Document> {
        Ok(Document::from_der(&to_spki_der(self.0.as_bytes()))?)
    }
}

impl spki::DynSignatureAlgorithmIdentifier for ClusterKey {
    fn signature_algorithm_identifier(&self) -> spki::Result<AlgorithmIdentifierOwned> {
        Ok(AlgorithmIdentifierOwned { oid: rfc8410::ID_ED_25519, parameters: None })
    }
}
