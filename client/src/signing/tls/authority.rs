//! Short-lived server certificates from a CA in the cluster, for clients that need fast handshakes and do not accept Ed25519.

use std::fmt::Display;
use std::time::{Duration, SystemTime};

use rustls::pki_types::{CertificateDer, ServerName};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::Name;
use symbolon_protocol::suite::RsaScheme;
use x509_cert::Certificate;
use x509_cert::der::{Decode as _, Encode as _};
use x509_cert::ext::pkix::BasicConstraints;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::spki::SubjectPublicKeyInfoOwned;
use x509_cert::time::{Time, Validity};

use crate::base::error::Error;
use crate::format::any::from_spki_der;
use crate::format::x509::names::dns_name;
use crate::format::x509::{ClusterKey, Profile, Subject, Unsigned, Usage};
use crate::transport::client::Client;

/// Certificates start this long ago, for clients whose clocks are behind.
const BACKDATE: Duration = Duration::from_secs(60);

/// A CA whose key is in the cluster.
pub struct Authority {
    client: Client,
    name: Name,
    certificate: Certificate,
    key: ClusterKey,
    chain: Vec<CertificateDer<'static>>,
}

impl Authority {
    /// Creates a CA from its key's name and chain. `chain` starts with the CA certificate of the key. This does not
    /// contact the cluster.
    ///
    /// # Errors
    /// `invalid_argument` if it does not.
    pub fn new(client: &Client, name: &Name, chain: Vec<CertificateDer<'static>>) -> Result<Self, Error> {
        let is_ca = |one: &Certificate| {
            matches!(one.tbs_certificate().get_extension(), Ok(Some((_, BasicConstraints { ca: true, .. }))))
        };
        let certificate = chain.first().and_then(|first| Certificate::from_der(first).ok()).filter(is_ca);
        let certificate =
            certificate.ok_or_else(|| invalid("the chain does not start with the certificate of a CA"))?;
        let key =
            certificate.tbs_certificate().subject_public_key_info().to_der().ok().and_then(|der| from_spki_der(&der));
        let key = key.ok_or_else(|| invalid("the CA certificate is not for a key of a cluster"))?;
        let key = ClusterKey(key, RsaScheme::of_request(client.context())?);
        Ok(Self { client: client.without_proposals(), name: name.clone(), certificate, key, chain })
    }

    /// Certifies a server's SubjectPublicKeyInfo for DNS names and IP addresses. Returns the certificate followed by the CA's chain,
    /// and its expiry, which is no later than the CA's.
    ///
    /// # Errors
    /// `invalid_argument` for a bad name or key, or if the CA certificate is expired or not that of the key's current version;
    /// otherwise as [`Client::sign_any`].
    pub async fn certify_server(
        &self,
        public_key: &[u8],
        hosts: &[String],
        lifetime: Duration,
    ) -> Result<(Vec<CertificateDer<'static>>, SystemTime), Error> {
        if self.client.show_key(&self.name).await?.any_current().is_none_or(|current| current.public_key != self.key.0)
        {
            return Err(invalid(format!(
                "the first certificate is not for the current version of key `{}`",
                self.name
            )));
        }
        let parent = self.certificate.tbs_certificate();
        let now = SystemTime::now();
        let limit = parent.validity().not_after.to_system_time();
        let expiry = now.checked_add(lifetime).map_or(limit, |expiry| expiry.min(limit));
        if expiry <= now {
            return Err(invalid(format!("the CA certificate expired at {}", parent.validity().not_after)));
        }
        let subject = Subject {
            name: x509_cert::name::Name::default(),
            key: SubjectPublicKeyInfoOwned::from_der(public_key).map_err(invalid)?,
            alternative_names: hosts.iter().map(|host| alternative_name(host)).collect::<Result<_, _>>()?,
        };
        let constraints = BasicConstraints { ca: false, path_len_constraint: None };
        let profile =
            Profile { subject, parent: Some(parent), constraints, usages: &[Usage::Server], extensions: Vec::new() };
        let validity =
            Validity::new(Time::try_from(now - BACKDATE).map_err(invalid)?, Time::try_from(expiry).map_err(invalid)?);
        let unsigned = Unsigned::new(profile, validity, self.key.clone()).map_err(invalid)?;
        let signed = self.client.sign_any(&self.name, vec![unsigned.payload.clone()]).await?;
        if signed.public_key != self.key.0 {
            return Err(Error::new(ErrorCode::EpochChanged, format!("key `{}` was rotated meanwhile", self.name)));
        }
        let leaf = unsigned.signed(&signed.signatures.concat()).map_err(invalid)?.to_der().map_err(invalid)?;
        Ok(([leaf.into()].into_iter().chain(self.chain.iter().cloned()).collect(), expiry))
    }
}

fn alternative_name(host: &str) -> Result<GeneralName, Error> {
    let name = match ServerName::try_from(host.strip_prefix("*.").unwrap_or(host)) {
        Ok(ServerName::DnsName(_)) => dns_name(host).ok(),
        _ => host.parse::<std::net::IpAddr>().ok().map(GeneralName::from),
    };
    name.ok_or_else(|| invalid(format!("{host:?} is neither a DNS name in ASCII nor an IP address")))
}

fn invalid(why: impl Display) -> Error {
    Error::new(ErrorCode::InvalidArgument, why.to_string())
}
