//! Key ceremonies: a key that is made before witnesses, and the record of it (`docs/spec/ceremony.md`).
//!
//! [`Client::plan_ceremony`], then [`Client::approve`] by every participant, [`Client::run_ceremony`] by the one who planned it,
//! [`Client::shown_by`] and [`Client::attest`] for each holder, and [`Client::close_ceremony`]. What is left is a
//! [`CeremonyFile`], which needs no cluster.

mod document;
mod page;

use std::time::Instant;

use symbolon_protocol::ceremony::{Anchor, Record};
use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{Digest, KeyId, KeyVersion, Name, NodeId, RequestId};
use symbolon_protocol::internal::strict::Vouchers;
use symbolon_protocol::membership::Link as SignedLink;
use symbolon_protocol::purpose::KeyPurpose;
use symbolon_protocol::request::{Action, AsCommand, RequestBody, VersionSelector, check_value_of};
use symbolon_protocol::state::ceremonies::{CeremonyRecord, Spoken};
use symbolon_protocol::state::view::StatusView;
use symbolon_protocol::suite::{KeySuite, RsaSize};
use symbolon_protocol::wire::decode;

pub use self::document::{CeremonyFile, VouchedCeremony};
use crate::access::approvals::{Proposal, Said};
use crate::base::error::Error;
use crate::keys::create::generation::{CreateOptions, Created, KeyKind, NewKey};
use crate::transport::call::request::Prepared;
use crate::transport::client::Client;
use crate::transport::link::rpc::{ReadPolicies, ShowStatus};
use crate::trust::Basis;
use crate::trust::{bad, read};

/// Digits of a check value that people compare, and how many stand together.
const DIGITS: (usize, usize) = (32, 4);

/// Formats a check value for reading aloud.
#[must_use]
pub fn spoken(check: &Digest) -> String {
    let (digits, group) = DIGITS;
    let text: String = check.to_string().chars().take(digits).collect();
    let groups = text.as_bytes().chunks(group).map(|group| String::from_utf8_lossy(group).into_owned());
    groups.collect::<Vec<_>>().join(" ")
}

/// Whether `typed` is the check value: its spoken digits or all of them, with white space and hyphens anywhere.
#[must_use]
pub fn is_spoken(typed: &str, check: &Digest) -> bool {
    let typed: String = typed.chars().filter(|c| !c.is_whitespace() && *c != '-').collect::<String>().to_lowercase();
    typed.len() >= DIGITS.0 && check.to_string().starts_with(&typed)
}

/// One node's view of a key that was created in a ceremony.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shown {
    /// The key.
    pub key: KeyId,
    /// The node.
    pub node: NodeId,
    /// The check value of the public key that the node reports.
    pub check: Digest,
    /// The release that the node claims to run.
    pub release: String,
}

/// A ceremony, according to one node. Only its signed parts can be trusted, and [`Record::verify`] checks those.
#[derive(Debug, Clone)]
pub struct Ceremony {
    /// Who signed what.
    pub record: CeremonyRecord,
    /// The certificate of the key's first version, once there is one.
    pub certificate: Option<KeyCertificate>,
}

type Answer = (CeremonyRecord, Option<KeyCertificate>);

/// # Key ceremonies
impl Client {
    /// Plans the creation of a key in a ceremony. Returns the digest that every participant confirms; no key is created
    /// yet.
    ///
    /// # Errors
    /// As [`Client::create_key`], and `invalid_argument` or `not_found` for participants that do not fit.
    pub async fn plan_ceremony(&self, name: &Name, key: NewKey) -> Result<Digest, Error> {
        self.plan_ceremony_with(name, KeySuite::Ed25519, key).await
    }

    /// Like [`Client::plan_ceremony`], for a key of any suite. Other suites than Ed25519 need state version 3.
    ///
    /// # Errors
    /// As [`Client::plan_ceremony`].
    pub async fn plan_ceremony_with(&self, name: &Name, suite: KeySuite, key: NewKey) -> Result<Digest, Error> {
        self.propose_ceremony(name, suite, key, CreateOptions::default()).await
    }

    /// Like [`Client::plan_ceremony`], for an RSA key of this size. Its roster has exactly 2t-1 nodes. Needs state
    /// version 5.
    ///
    /// # Errors
    /// As [`Client::plan_ceremony`] and [`Client::begin_rsa_key`].
    pub async fn plan_rsa_ceremony(&self, name: &Name, size: RsaSize, key: NewKey) -> Result<Digest, Error> {
        let options = CreateOptions { rsa_size: Some(size), ..CreateOptions::default() };
        self.propose_ceremony(name, KeySuite::Rsa, key, options).await
    }

    async fn propose_ceremony(
        &self,
        name: &Name,
        suite: KeySuite,
        key: NewKey,
        options: CreateOptions,
    ) -> Result<Digest, Error> {
        match self.create_key_with(name, KeyKind::new(KeyPurpose::Sign, suite), key, options).await {
            Err(error) => error.proposal().ok_or(error),
            Ok(_) => Err(Error::new(ErrorCode::Internal, "the key was made without its ceremony")),
        }
    }

    /// Generates the key of a ceremony that this client planned. Returns once the key is certified.
    ///
    /// # Errors
    /// `approval_needed` whose detail `missing` names who has not confirmed the plan, and as [`Client::create_key`].
    pub async fn run_ceremony(&self, proposal: &Proposal<impl AsCommand>) -> Result<Created, Error> {
        let started = Instant::now();
        let Some(Action::CreateKey { name, ceremony: Some(_), .. }) = proposal.body.action.as_action() else {
            return Err(Error::new(ErrorCode::InvalidArgument, "this is not a plan of a key ceremony"));
        };
        // The approval of anybody else only confirms the plan.
        if proposal.body.client != self.identity() {
            let message = "the ceremony is run by the participant who planned it; others confirm the plan";
            return Err(Error::new(ErrorCode::PermissionDenied, message));
        }
        let (request_id, said) = self.approve(proposal).await?;
        let Said::Done { outcome, .. } = said else {
            return Err(Error::new(ErrorCode::Internal, "the plan was approved, but the key was not created")
                .of_request(request_id));
        };
        let (key, version) = self.wait_for(name, outcome, request_id, started).await?;
        Ok(Created { key, version, request_id, enforcement: None })
    }

    /// The ceremony in which a key was made.
    ///
    /// # Errors
    /// `not_found` for a key that was made without one, and the [general errors](Client#the-error-table) of a read.
    pub async fn ceremony(&self, key: &Name) -> Result<Ceremony, Error> {
        let (record, certificate): Answer = self.confirm_policies("ceremony", self.prepare_show_ceremony(key)?).await?;
        Ok(Ceremony { record, certificate })
    }

    /// A node shows the plan of an RSA key only to a client which says that it can decode all commands.
    fn prepare_show_ceremony(&self, key: &Name) -> Result<Prepared, Error> {
        let mut prepared = self.prepare(Action::ShowCeremony { name: key.clone() })?;
        prepared.call.all_commands = true;
        Ok(prepared)
    }

    /// Asks exactly one node for its view of a key that was created in a ceremony, and verifies the certificate that it
    /// returns.
    ///
    /// # Errors
    /// `not_found` without such a member, `unreachable`, `wrong_state` while there is no certificate, `bad_certificate` when it is false.
    pub async fn shown_by(&self, node: &Name, key: &Name) -> Result<Shown, Error> {
        // Whoever certified it may be a member that is not known here yet.
        self.list_members().await?;
        let link = self.link_to(node).await?;
        let request = self.prepare_show_ceremony(key)?;
        let reply = self.ask_at(&link, ReadPolicies, &request, self.deadline()).await?.for_check();
        let (record, certificate): Answer = read("ceremony", &reply.answer)?;
        let id = record.plan.request.verify_command(&self.trust().cluster())?.key_id();
        let Some(certificate) = certificate else {
            return Err(Error::new(ErrorCode::WrongState, format!("{node} shows no certificate of key `{key}` yet")));
        };
        // The cluster compares the check value with its own when it is attested.
        let certified = self.trust().check_on(Basis::Signatures, &certificate, &id, key, KeyVersion::FIRST)?;
        self.trust().note_served(&id, KeyVersion::FIRST);
        let request = self.prepare(Action::Status)?;
        let reply = self.ask_at(&link, ShowStatus, &request, self.deadline()).await?.for_display();
        let status: StatusView = read("status", &reply.status)?;
        let asked = self.member_id(node)?;
        let own = status.nodes.iter().find(|one| one.id == asked && status.asked == asked);
        let own = own.ok_or_else(|| bad(format!("answered in place of {node}")))?;
        let check = check_value_of(&certified.core);
        Ok(Shown { key: id, node: own.id, check, release: own.release.clone() })
    }

    /// Signs a node's view of the key, as the participant who is responsible for that node.
    ///
    /// # Errors
    /// `wrong_check_value`, `permission_denied`, `already_exists`, `wrong_state`, and the
    /// [general errors](Client#the-error-table) of a change.
    pub async fn attest(&self, shown: &Shown) -> Result<RequestId, Error> {
        let Shown { key, node, check, release } = shown.clone();
        let action = Action::AttestCeremony { node, check, release };
        let prepared = self.prepare_for(action, key, VersionSelector::All)?;
        let request = prepared.id;
        self.commit(prepared, Some(key), None).await.map(|_| request)
    }

    /// Fetches and verifies the current record of a ceremony. [`Client::close_ceremony`] then puts it into the history.
    ///
    /// # Errors
    /// `wrong_state` with what is missing, and as [`Client::ceremony`].
    pub async fn ceremony_record(&self, key: &Name) -> Result<CeremonyFile, Error> {
        let Ceremony { record, certificate } = self.ceremony(key).await?;
        let Some(certificate) = certificate else {
            return Err(Error::new(ErrorCode::WrongState, format!("key `{key}` has no certificate yet")));
        };
        // Whoever certified it may be a member that is not known here yet.
        self.list_members().await?;
        let CeremonyRecord { plan, confirmations, attestations, .. } = record;
        if let Some(node) = certificate.core.roster.iter().find(|node| !attestations.contains_key(node)) {
            let error = Error::new(ErrorCode::WrongState, format!("{} is not attested yet", self.node_name(*node)));
            return Err(error.with_hint("`symbolon ceremony show` says who has attested which node"));
        }
        let record = Record { plan, confirmations, attestations, certificate };
        let file = CeremonyFile { record, anchor: None, links: self.links_now() };
        file.verify(self.trust().genesis()).map_err(|what| Error::new(ErrorCode::WrongState, what))?;
        Ok(file)
    }

    fn links_now(&self) -> Vec<SignedLink> {
        self.trust().followed().links().iter().map(|link| link.as_ref().clone()).collect()
    }

    /// Puts the digest of a record into the history, and the proof of that into the file. May be repeated with the same record.
    ///
    /// # Errors
    /// `permission_denied` unless this client planned the ceremony, `wrong_state` when another record was closed
    /// before, `unsupported` in a strict cluster, and the [general errors](Client#the-error-table) of a change.
    pub async fn close_ceremony(&self, file: &mut CeremonyFile) -> Result<(), Error> {
        if self.trust().is_strict() {
            let error = Error::new(
                ErrorCode::Unsupported,
                "this type has no room for the vouchers of a strict cluster's record",
            );
            return Err(error.with_hint("use `symbolon ceremony record`"));
        }
        *file = self.close_vouched_ceremony(file.clone()).await?.file;
        Ok(())
    }

    /// Like [`Client::close_ceremony`], also in a strict cluster.
    #[doc(hidden)]
    pub async fn close_vouched_ceremony(&self, mut file: CeremonyFile) -> Result<VouchedCeremony, Error> {
        let key = file.record.certificate.core.key;
        let digest = file.record.digest();
        let prepared = self.prepare_for(Action::CloseCeremony { record: digest }, key, VersionSelector::All)?;
        let id = prepared.id;
        let signed = prepared.change.as_ref().map(|change| change.request().clone());
        let vouchers = prepared.change.as_ref().map(|change| change.vouchers().clone()).unwrap_or_default();
        let committed = self.commit(prepared, Some(key), None).await?;
        let lost = || Error::from(bad("answers without a proof that the record is in the history")).of_request(id);
        let (request, enforcement) = signed.zip(committed.enforcement).ok_or_else(lost)?;
        file.anchor = Some(Anchor { request, outcome: committed.outcome, report: enforcement.report });
        file.links = self.links_now();
        let file =
            VouchedCeremony { file, vouchers: if self.trust().is_strict() { vouchers } else { Vouchers::default() } };
        file.verify(self.trust().genesis()).map_err(|what| Error::from(bad(what)).of_request(id))?;
        Ok(file)
    }
}

/// The body of what was signed; it was checked before.
fn body_of(spoken: &Spoken) -> Result<RequestBody<symbolon_protocol::request::Command>, Refusal> {
    Ok(decode(&spoken.request.body.0)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_value_is_compared_as_it_is_spoken() {
        let check = Digest::from_bytes([0xab; 32]);
        let said = spoken(&check);
        assert_eq!(said, ["abab"; 8].join(" "));
        for typed in [said.as_str(), &said.to_uppercase(), &said.replace(' ', "-"), &check.to_string()] {
            assert!(is_spoken(typed, &check), "{typed}");
        }
        for typed in ["", "abab", &said.replacen('a', "b", 1), &"ab".repeat(33)] {
            assert!(!is_spoken(typed, &check), "{typed}");
        }
    }
}
