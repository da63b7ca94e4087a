//! The last steps of every certificate: its lifetime, the issuer's limits and the signature.

use std::sync::Arc;

use serde_json::json;
use symbolon_client::x509::names::is_same_name;
use symbolon_client::x509::{ClusterKey, Profile, Subject, Unsigned, check_name_constraints, time};
use symbolon_protocol::date::rfc3339;
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::BasicConstraints;
use x509_cert::time::Validity;

use super::documents::{Document, pem, serial_text, unencodable};
use super::issuer::Issuer;
use super::issuers::Issuers;
use super::leaf_key::fit_key_usage;
use super::predecessors::Predecessors;
use super::records::{DEFAULT, ISSUING, Overrun};
use super::request::name_warnings;
use super::role::Role;
use super::store;
use super::usability::list_warning;
use crate::backend::{Age, Backend};
use crate::base::fields::base64;
use crate::engines::authority::{self, longest_lifetime};
use crate::engines::error::{Error, ErrorKind, Result, bad, own};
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
    pub(super) issuers: Arc<Issuers>,
    pub(super) issuer: Arc<Issuer>,
    pub(super) format: Format,
    pub(super) warnings: Vec<String>,
}

impl<'a> Issuance<'a> {
    /// Takes the issuer that the path names, or else the role's, or without a role the one in `issuer_ref`.
    pub(super) async fn new(mounted: &'a Mounted<'a>, in_path: Option<&str>, role: Option<&Role>) -> Result<Self> {
        let format = Format::of(mounted)?;
        let in_body = mounted.text("issuer_ref")?.filter(|reference| *reference != DEFAULT);
        let of_role = role.map(|role| role.issuer_ref.as_str());
        let reference = in_path.or(of_role).or(in_body).unwrap_or(DEFAULT);
        let mut issuers = Issuers::of(mounted.engines, &mounted.mount, Age::Recent).await?;
        if issuers.find(reference).is_err() {
            // Another agent may just have added it.
            issuers = Issuers::of(mounted.engines, &mounted.mount, Age::Fresh).await?;
        }
        let entry = issuers.find(reference)?;
        let is_chosen = |reference| issuers.find(reference).is_ok_and(|other| other.id == entry.id);
        if in_body.is_some_and(|reference| !is_chosen(reference)) {
            return bad(
                "`issuer_ref` is not the issuer of the role or the path: choose another with a path below issuer/REF/",
            );
        }
        // A right to a role reaches only the role's own issuer.
        if let Some(key) = entry.key.as_ref().filter(|_| of_role.is_some_and(|reference| !is_chosen(reference))) {
            mounted.caller.authorise("sign", key.as_str()).await?;
        }
        let issuer = issuers.signer(mounted.engines, entry).await?;
        if let Some(revoked) = &issuer.revoked {
            return bad(format!("{revoked} is revoked"));
        }
        if !issuer.record.settings.allows(ISSUING) {
            return bad(format!("the `usage` of {} lacks {ISSUING}", issuer.description));
        }
        Ok(Self { mounted, issuers, issuer, format, warnings: Vec::new() })
    }

    /// A default lifetime is cut to what the key and the issuer allow, and one that was asked for is refused, unless the
    /// issuer's settings say otherwise or it is a CA's.
    fn validity(&mut self, role: &Role, constraints: &BasicConstraints) -> Result<Validity> {
        let asked = self.mounted.seconds("ttl")?;
        let now_s = now_s();
        let is_cut = constraints.ca && self.mounted.fields.flag("enforce_leaf_not_after_behavior")? != Some(true);
        let overrun = match self.issuer.record.settings.overrun()? {
            Overrun::Refuse if is_cut => Overrun::Truncate,
            overrun => overrun,
        };
        let expiry_s = self.issuer.certificate.expiry_s();
        let limit_s = if overrun == Overrun::Permit && now_s < expiry_s { u64::MAX } else { expiry_s };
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
        if overrun == Overrun::Truncate && now_s < limit_s {
            if constraints.ca && ttl > limit_s - now_s {
                self.warnings.push("the new CA's notAfter was truncated to the issuer's notAfter".to_owned());
            }
            ttl = ttl.min(limit_s - now_s);
        }
        if now_s.saturating_add(ttl) > limit_s {
            let limit = rfc3339(limit_s.saturating_mul(1000));
            return bad(format!(
                "cannot satisfy request, as TTL would result in notAfter beyond the expiration of the CA certificate at {limit}"
            ));
        }
        let [start, end] = [now_s.saturating_sub(role.not_before_duration), now_s.saturating_add(ttl)]
            .map(|at| time(at).map_err(unencodable));
        Ok(Validity::new(start?, end?))
    }

    /// Adds the cause to a refusal if the issuer's key has been rotated, which may have happened after it was read.
    async fn explain_rotation(&self, error: Error) -> Error {
        let Issuer { key, version, .. } = &*self.issuer;
        let mut current = key.current;
        if error.kind == ErrorKind::Invalid
            && let Ok(Some(fresh)) = self.mounted.engines.backend.key(key.name(), Age::Fresh).await
        {
            current = fresh.current;
        }
        if current == *version {
            return error;
        }
        Error::new(error.kind, format!("the mount needs a certificate for the key's new version: {}", error.message))
    }

    /// Has the cluster sign.
    pub(super) async fn certify(mut self, signer: Signer, role: &Role, content: Content) -> Result<Outcome> {
        let Content { subject, constraints, mut extensions } = content;
        let validity = self.validity(role, &constraints)?;
        let issuer = &*self.issuer;
        let is_ca = constraints.ca;
        if subject.name.is_empty() && subject.alternative_names.is_empty() {
            return bad("the certificate would have no name");
        }
        let parent = issuer.certificate.content();
        // A root may cross-sign its successor of the same name, which key ids tell apart.
        if is_same_name(&subject.name, parent.subject()) && (!is_ca || subject.key == *parent.subject_public_key_info())
        {
            return bad("the subject equals the issuer's name, so the certificate would look self-signed");
        }
        check_name_constraints(&subject, is_ca, &issuer.bounds).map_err(Error::bad)?;
        check_name_constraints(&subject, is_ca, issuer.chain.iter().map(|link| &link.parsed)).or_else(|problem| {
            bad(format!(
                "{problem}, and a cross-certificate puts that CA into `ca_chain`: once verifiers trust the new root, delete the \
                cross-certificate's issuer, or give {} a `manual_chain` without it",
                issuer.description
            ))
        })?;
        self.warnings.extend(name_warnings(self.mounted, &subject)?);
        self.warnings.extend(role.hash_warning(&issuer.key));
        self.warnings.extend(fit_key_usage(&mut extensions, &subject.key)?);
        extensions.extend(issuer.extensions.clone()?);

        let scheme = role.scheme()?;
        let profile = Profile { subject, parent: Some(parent), constraints, usages: &[], extensions };
        let unsigned =
            Unsigned::new(profile, validity, ClusterKey(issuer.public_key.0.clone(), scheme)).map_err(unencodable)?;
        let sign = |backend| authority::sign(backend, (&issuer.key, issuer.version), scheme, &unsigned.payload);
        let signature = match &signer {
            Signer::Deputy(deputy) => sign(deputy).await.map_err(own),
            Signer::Caller => sign(self.mounted.caller).await.map_err(Error::from),
        };
        let signature = match signature {
            Ok(signature) => signature,
            Err(error) => return Err(Box::pin(self.explain_rotation(error)).await),
        };
        let issued = Document::new(unsigned.signed(&signature).map_err(unencodable)?)?;
        if is_ca {
            let predecessors = Predecessors::of(&self.issuers, issued.content().subject_public_key_info());
            self.warnings.extend(predecessors.cross_signing_warnings(&issued));
            self.warnings.extend(list_warning(&issued));
        }
        if !role.no_store {
            self.warnings.extend(store::keep(self.mounted, &issued).await?);
        }

        let encode = |one: &Document| if self.format == Format::Der { base64(&one.der) } else { one.pem.clone() };
        let without_roots = self.mounted.fields.flag("remove_roots_from_chain")? == Some(true);
        let is_wanted = |one: &&Document| !without_roots || !one.is_root();
        let for_import = issuer.replaced_roots.iter().filter(|_| is_ca);
        let chain = Vec::from_iter(issuer.chain.iter().chain(for_import).filter(is_wanted).map(encode));
        let ca_chain = Vec::from_iter(is_ca.then(|| encode(&issued)).into_iter().chain(chain.iter().cloned()));
        let bundled = chain.into_iter().filter(|_| self.format == Format::Bundle);
        let data = json!({
            "certificate": Vec::from_iter([encode(&issued)].into_iter().chain(bundled)).join("\n"),
            "issuing_ca": encode(&issuer.certificate), "ca_chain": ca_chain, "serial_number": serial_text(issued.serial()),
            "expiration": issued.expiry_s(), "authority_key_id": issuer.key_id(),
        });
        Ok(Outcome { data, warnings: self.warnings })
    }
}
