//! Evidence of where a key's shares are: its certificate, and a TPM quote from each holder (`docs/operating/sealing.md`).

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use rustls::pki_types::SubjectPublicKeyInfoDer;
pub use symbolon_protocol::attestation::Attestation;
use symbolon_protocol::attestation::{HolderQuote, Quote};
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::genesis::{Genesis, Member};
use symbolon_protocol::id::{Digest, KeyVersion, Name};
use symbolon_protocol::internal::strict::follow_on_curve;
use symbolon_protocol::membership::JoinTicket;
use symbolon_protocol::request::{KeyCommand, VersionSelector};

use crate::base::error::Error;
use crate::transport::client::Client;

/// One holder in a verified attestation.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct AttestedHolder {
    /// The node.
    pub name: Name,
    /// The fingerprint of the key that signed its quote, if it gave one. Any software can make such a key: the quote means
    /// something only if this is the fingerprint that `symbolond seal show` printed on the host.
    pub tpm_key: Option<Digest>,
    /// The quoted SHA-256 PCRs.
    pub pcrs: BTreeMap<u8, Digest>,
}

/// # Attesting shares
impl Client {
    /// Asks each holder of a version, by default the current one, for a quote over the challenge. Also returns why some gave none.
    ///
    /// # Errors
    /// As [`Client::show_key`], and `wrong_state` for a version without shares.
    pub async fn attest_key(
        &self,
        name: &Name,
        version: Option<KeyVersion>,
        challenge: &str,
    ) -> Result<(Attestation, BTreeMap<Name, Error>), Error> {
        let key = match version {
            Some(version) => self.show_version(name, version).await?,
            None => self.show_key(name).await?,
        };
        let shown = version.or(key.view.current).and_then(|version| key.view.version(version));
        let certificate = shown.filter(|shown| shown.shares.is_some()).and_then(|shown| shown.certificate.clone());
        let certificate = certificate
            .ok_or_else(|| Error::new(ErrorCode::WrongState, format!("that version of key `{name}` has no shares")))?;
        let core = self.trust().check_unserved_certificate(&certificate, &key.view.id, name)?.core;
        let followed = self.trust().followed();
        let command = KeyCommand::Attest { version: core.version, challenge: challenge.to_owned() };
        let ask = async |member: &Member| {
            let request = self.prepare_for(command.clone(), core.key, VersionSelector::All)?;
            let quote: HolderQuote = self.query_node(&member.name, "quote", request, Vec::new()).await?.for_check();
            check_quote(&quote, &core, member, challenge).map(|()| quote)
        };
        let holders: Vec<_> = core.holders.iter().filter_map(|node| Some((*node, followed.member(*node)?))).collect();
        let answers = join_all(holders.iter().map(|(_, member)| ask(member))).await;

        let mut attestation = Attestation::new(challenge.to_owned(), JoinTicket::of(&followed), certificate);
        let mut failures = BTreeMap::new();
        for ((node, member), answer) in holders.into_iter().zip(answers) {
            match answer {
                Ok(quote) => drop(attestation.quotes.insert(node, quote)),
                Err(error) => drop(failures.insert(member.name.clone(), error)),
            }
        }
        Ok((attestation, failures))
    }
}

/// Checks the certificate and every quote, offline, and lists the holders. The caller must compare [`AttestedHolder::tpm_key`].
///
/// # Errors
/// `verification_failed` with the cause.
pub fn verify(attestation: &Attestation, genesis: &Genesis, challenge: &str) -> Result<Vec<AttestedHolder>, Error> {
    if attestation.challenge != challenge {
        return Err(failed("the attestation answers another challenge"));
    }
    let followed = follow_on_curve(attestation.membership.clone(), genesis);
    let followed = followed.map_err(|why| failed(format!("the attestation's membership does not verify: {why}")))?;
    let members = |version| followed.at(version).map(|membership| &membership.members);
    attestation.certificate.verify_under(&genesis.cluster_id(), members).map_err(|why| failed(why.to_string()))?;
    let core = &attestation.certificate.core;
    let holders = BTreeSet::from_iter(&core.holders).into_iter().map(|node| {
        let member = followed.member(*node).ok_or_else(|| failed(format!("holder {node} is not a member")))?;
        let signed = attestation.quotes.get(node);
        signed.iter().try_for_each(|signed| check_quote(signed, core, member, challenge))?;
        Ok(AttestedHolder {
            name: member.name.clone(),
            tpm_key: signed.map(|signed| Quote::fingerprint(&signed.quote.key.0)),
            pcrs: signed.map(|signed| signed.quote.pcrs.clone()).unwrap_or_default(),
        })
    });
    holders.collect()
}

fn check_quote(signed: &HolderQuote, core: &CertificateCore, holder: &Member, challenge: &str) -> Result<(), Error> {
    let invalid = |why: &str| failed(format!("the quote of {} is invalid: {why}", holder.name));
    signed.check(core, &holder.key, challenge).map_err(invalid)?;
    let quote = &signed.quote;
    let algorithm = webpki::aws_lc_rs::ECDSA_P256_SHA256;
    webpki::RawPublicKeyEntity::try_from(&SubjectPublicKeyInfoDer::from(quote.key.0.as_slice()))
        .and_then(|key| key.verify_signature(algorithm, &quote.statement.0, &quote.signature.0))
        .map_err(|_| invalid("its attestation key did not sign it"))
}

fn failed(message: impl Into<String>) -> Error {
    Error::new(ErrorCode::VerificationFailed, message).with_hint("do not rely on this attestation")
}
