//! The last steps of every certificate: its lifetime, the issuer's limits and the signature.

use std::sync::Arc;

use serde_json::json;
use symbolon_client::x509::{ClusterKey, Profile, Subject, Unsigned, check_name_constraints, time};
use symbolon_protocol::date::rfc3339;
use x509_cert::der::Encode as _;
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::BasicConstraints;
use x509_cert::time::Validity;

use super::issuer::{Issuer, pem, unencodable};
use super::request::name_warnings;
use super::role::Role;
use crate::backend::{Age, Backend};
use crate::base::fields::base64;
use crate::engines::authority::{self, longest_lifetime};
use crate::engines::error::{Error, Result, bad, own};
use crate::engines::lifetimes::now_s;
use crate::engines::mounted::Mounted;
use crate::engines::outcome::Outcome;

/// How a reply encodes documents.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Pem,
    Der,
    /// Like `Pem`, with the key and the chain in the field of the certificate too.
    Bundle,
}

impl Format {
    pub(super) fn of(mounted: &Mounted<'_>) -> Result<Self> {
        match mounted.text("format")? {
            None | Some("pem") => Ok(Self::Pem),
            Some("der") => Ok(Self::Der),
            Some("pem_bundle") => Ok(Self::Bundle),
            Some(_) => bad(r#"the "format" path parameter must be "pem", "der", or "pem_bundle""#),
        }
    }

    pub(super) fn encode(self, label: &str, der: Vec<u8>) -> String {
        if self == Self::Der { base64(der) } else { pem(label, der) }
    }
}

pub(super) fn serial_text(serial: &[u8]) -> String {
    Vec::from_iter(serial.iter().map(|byte| format!("{byte:02x}"))).join(":")
}

/// What a certificate says, beyond what its issuer adds.
pub(super) struct Content {
    pub(super) subject: Subject,
    pub(super) constraints: BasicConstraints,
    pub(super) extensions: Vec<Extension>,
}

/// Whose identity asks the cluster for the signature.
pub(super) enum Signer {
    /// The agent's, on behalf of a role.
    Deputy(Arc<Backend>),
    Caller,
}

/// A certificate that is being issued.
pub(super) struct Issuance<'a> {
    mounted: &'a Mounted<'a>,
    pub(super) issuer: Arc<Issuer>,
    pub(super) format: Format,
    pub(super) warnings: Vec<String>,
}

impl<'a> Issuance<'a> {
    pub(super) async fn new(mounted: &'a Mounted<'a>) -> Result<Self> {
        let format = Format::of(mounted)?;
        let issuer = Issuer::of(mounted.engines, &mounted.mount, Age::Recent).await?;
        Ok(Self { mounted, issuer, format, warnings: Vec::new() })
    }

    /// A default lifetime is cut to what the key and the issuer allow, and one that was asked for is refused.
    fn validity(&mut self, role: &Role) -> Result<Validity> {
        let asked = self.mounted.seconds("ttl")?;
        let now_s = now_s();
        let limit_s = self.issuer.expiry_s();
        let (mut ttl, max_ttl) = self.mounted.lifetime(asked, (role.ttl, role.max_ttl));
        match asked {
            Some(asked) if asked > max_ttl => self.warnings.push(format!(
                "TTL \"{asked}s\" is longer than permitted maxTTL \"{max_ttl}s\", so maxTTL is being used"
            )),
            Some(_) => {}
            None => {
                ttl = ttl
                    .min(longest_lifetime(&self.issuer.key, role.not_before_duration))
                    .min(limit_s.saturating_sub(now_s))
                    .max(1)
            }
        }
        if now_s.saturating_add(ttl) > limit_s {
            let limit = rfc3339(limit_s.saturating_mul(1000));
            return bad(format!(
                "cannot satisfy request, as TTL would result in notAfter beyond the expiration of the CA certificate at {limit}"
            ));
        }
        let [start, end] =
            [now_s.saturating_sub(role.not_before_duration), now_s + ttl].map(|at| time(at).map_err(unencodable));
        Ok(Validity::new(start?, end?))
    }

    /// Has the cluster sign.
    pub(super) async fn certify(mut self, signer: Signer, role: &Role, content: Content) -> Result<Outcome> {
        let Content { subject, constraints, mut extensions } = content;
        let validity = self.validity(role)?;
        let issuer = &*self.issuer;
        let is_ca = constraints.ca;
        if subject.name.is_empty() && subject.alternative_names.is_empty() {
            return bad("the certificate would have no name");
        }
        if subject.name == *issuer.certificate.subject() {
            return bad("the subject equals the issuer's name, so the certificate would look self-signed");
        }
        check_name_constraints(&subject, is_ca, &issuer.chain).map_err(Error::bad)?;
        self.warnings.extend(name_warnings(self.mounted, &subject)?);
        self.warnings.extend(role.hash_warning(&issuer.key));
        extensions.extend_from_slice(&issuer.extensions);

        let scheme = role.scheme()?;
        let profile = Profile { subject, parent: Some(&issuer.certificate), constraints, usages: &[], extensions };
        let unsigned =
            Unsigned::new(profile, validity, ClusterKey(issuer.public_key.0.clone(), scheme)).map_err(unencodable)?;
        let sign = |backend| authority::sign(backend, (&issuer.key, issuer.version), scheme, &unsigned.payload);
        let signature = match &signer {
            Signer::Deputy(deputy) => sign(deputy).await.map_err(own),
            Signer::Caller => sign(self.mounted.caller).await.map_err(Error::from),
        };
        let explain = |error: Error| match issuer.version == issuer.key.current {
            true => error,
            false => Error::new(
                error.kind,
                format!("the mount needs a certificate for the key's new version: {}", error.message),
            ),
        };
        let signature = signature.map_err(explain)?;
        let serial = serial_text(&unsigned.serial);
        let der = unsigned.signed(&signature).map_err(unencodable)?.to_der().map_err(unencodable)?;

        let mut certificate = self.format.encode("CERTIFICATE", der);
        let chain = match self.format {
            Format::Der => {
                issuer.chain.iter().map(|one| one.to_der().map(base64).map_err(unencodable)).collect::<Result<_>>()?
            }
            Format::Pem | Format::Bundle => issuer.chain_pem.clone(),
        };
        let ca_chain = Vec::from_iter(is_ca.then(|| certificate.clone()).into_iter().chain(chain.iter().cloned()));
        if self.format == Format::Bundle {
            certificate = format!("{certificate}\n{}", chain.join("\n"));
        }
        let expiration = validity.not_after.to_unix_duration().as_secs();
        let data = json!({"certificate": certificate, "issuing_ca": chain.first(), "ca_chain": ca_chain, "serial_number": serial, "expiration": expiration, "authority_key_id": serial_text(&issuer.key_id())});
        Ok(Outcome { data, warnings: self.warnings })
    }
}
