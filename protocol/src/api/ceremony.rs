//! The record of a key ceremony, which anyone with the genesis file can verify (`docs/spec/ceremony.md`).

use std::collections::BTreeMap;

use crate::base::id::{ClusterId, Digest, KeyId, KeyVersion, Name, NodeId};
use crate::base::identity::voucher::Vouchers;
use crate::base::identity::{PublicKey, tagged_hash};
use crate::base::wire::encode;
use crate::command::membership::Followed;
use crate::command::request::{
    Action, AsCommand as _, Command, KeyCeremony, SignedRequest, VerifiedRequest, check_value_of,
};
use crate::format::v1::certificate::KeyCertificate;
use crate::format::v1::outcome::Outcome;
use crate::holder::fresh::vouched::claim_of_request;
use crate::holder::fresh::{Expected, Report};
use crate::model::electorate::Enforced;
use crate::model::roster::RosterPlan;
use crate::state::keys::ceremonies::Spoken;

/// Everything that was signed in a ceremony.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The request for the key.
    pub plan: Spoken,
    /// The approvals of the participants, by name.
    pub confirmations: BTreeMap<Name, Spoken>,
    /// For each holder, a participant's attestation of the check value and release that it displayed.
    pub attestations: BTreeMap<NodeId, Spoken>,
    /// The certificate of the key's first version.
    pub certificate: KeyCertificate,
}
crate::wire_struct!(Record { plan, confirmations, attestations, certificate });

/// Proof that the digest of a record is in the history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Anchor {
    /// The request that closed the ceremony with that digest.
    pub request: SignedRequest,
    /// The outcome of the closing request.
    pub outcome: Outcome,
    /// Signed positions of voters whose history includes the closing request.
    pub report: Report,
}
crate::wire_struct!(Anchor { request, outcome, report });

/// What a record proves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    /// Name of the key.
    pub name: Name,
    /// The key's id, which also identifies the ceremony.
    pub key: KeyId,
    /// The public key; for suites other than Ed25519, only the 32 bytes that identify it. The certificate has the whole
    /// key.
    pub public_key: [u8; 32],
    /// The check value that the participants compared.
    pub check: Digest,
    /// The planned holders and threshold.
    pub plan: RosterPlan,
    /// The participants, and the release that the holders run.
    pub ceremony: KeyCeremony,
    /// The participant that planned the ceremony.
    pub planned_by: PublicKey,
}

/// Verifies a recorded request: its signature, and that it was valid at the time of its log entry.
fn verify_recorded(cluster: &ClusterId, spoken: &Spoken, what: &str) -> Result<VerifiedRequest<Command>, String> {
    let verified =
        spoken.request.verify_command(cluster).and_then(|good| good.check_time(spoken.time_ms).map(|()| good));
    verified.map_err(|refusal| format!("{what} is invalid: {}", refusal.message))
}

impl Record {
    /// The digest that the [`Anchor`] commits to.
    #[must_use]
    pub fn digest(&self) -> Digest {
        tagged_hash("symbolon/ceremony-record/v1", &encode(self))
    }

    /// Verifies the whole record against the genesis file and the membership changes since.
    ///
    /// # Errors
    /// A description of the check that failed.
    pub fn verify(&self, followed: &Followed) -> Result<Facts, String> {
        let cluster = followed.cluster();
        let plan = verify_recorded(&cluster, &self.plan, "the plan")?;
        let planned_by = plan.body().client;
        let Some(Action::CreateKey { name, plan: roster, ceremony: Some(ceremony), .. }) =
            plan.body().action.as_action()
        else {
            return Err("the plan is not a request to create a key with a ceremony".to_owned());
        };
        if !ceremony.has(&planned_by) {
            return Err("the plan was not signed by a participant".to_owned());
        }
        let key = plan.key_id();
        self.check_certificate(followed, name, &key, roster)?;
        self.check_confirmations(&cluster, ceremony, &plan.digest())?;
        let public_key = self.certificate.core.public_key;
        let check = check_value_of(&self.certificate.core);
        self.check_attestations(&cluster, ceremony, &key, &check)?;
        let name = name.clone();
        let plan = roster.clone();
        let ceremony = ceremony.clone();
        Ok(Facts { name, key, public_key, check, plan, ceremony, planned_by })
    }

    /// Checks that the certificate is valid and is for the planned key. The key's id is derived from the plan, so a
    /// holder that certified the key also accepted the plan.
    fn check_certificate(
        &self,
        followed: &Followed,
        name: &Name,
        key: &KeyId,
        plan: &RosterPlan,
    ) -> Result<(), String> {
        let core = &self.certificate.core;
        if (&core.name, &core.key, core.version) != (name, key, KeyVersion::FIRST) {
            return Err("the certificate is that of another key".to_owned());
        }
        // A later epoch may have other holders.
        if core.previous.is_none() && (&core.roster, core.threshold) != (&plan.roster, plan.threshold) {
            return Err("the certificate names other holders than the plan".to_owned());
        }
        let members = |version| followed.at(version).map(|membership| &membership.members);
        let checked = self.certificate.verify_under(&followed.cluster(), members);
        checked.map_err(|error| error.to_string())?;
        if followed.spans(&self.certificate.activation.head) {
            return Ok(());
        }
        Err("the head of the certificate lies outside of the membership that it names".to_owned())
    }

    fn check_confirmations(&self, cluster: &ClusterId, ceremony: &KeyCeremony, plan: &Digest) -> Result<(), String> {
        if !ceremony.participants.keys().eq(self.confirmations.keys()) {
            return Err("the plan was not confirmed by all participants, and by nobody else".to_owned());
        }
        for (name, spoken) in &self.confirmations {
            let what = format!("the confirmation of `{name}`");
            let request = verify_recorded(cluster, spoken, &what)?;
            let by = ceremony.participants.get(name).map(|participant| participant.identity);
            if by != Some(request.body().client)
                || request.body().action != Command::from(Action::Approve { proposal: *plan })
            {
                return Err(format!("{what} is of another plan, or by somebody else"));
            }
        }
        Ok(())
    }

    fn check_attestations(
        &self,
        cluster: &ClusterId,
        ceremony: &KeyCeremony,
        key: &KeyId,
        check: &Digest,
    ) -> Result<(), String> {
        if !ceremony.nodes().iter().eq(self.attestations.keys()) {
            return Err("not every holder was attested, or somebody else was".to_owned());
        }
        for (node, spoken) in &self.attestations {
            let what = format!("the attestation of node {node}");
            let request = verify_recorded(cluster, spoken, &what)?;
            let body = request.body();
            let release = ceremony.release.clone();
            let expected = Action::AttestCeremony { node: *node, check: *check, release };
            if body.action != Command::from(expected)
                || body.key != Some(*key)
                || !ceremony.answers(&body.client, *node)
            {
                return Err(format!("{what} names another check value or release, or was signed by somebody else"));
            }
        }
        Ok(())
    }
}

impl Anchor {
    /// Checks that a majority of the voters signed a history that includes the record. Returns the index of the entry.
    ///
    /// # Errors
    /// A description of the check that failed.
    pub fn verify(&self, followed: &Followed, facts: &Facts, record: &Digest) -> Result<u64, String> {
        self.verify_vouched(followed, facts, record, &Vouchers::default())
    }

    /// Like [`Self::verify`], for a request that was committed with these vouchers. Any release may change this.
    #[doc(hidden)]
    pub fn verify_vouched(
        &self,
        followed: &Followed,
        facts: &Facts,
        record: &Digest,
        vouchers: &Vouchers,
    ) -> Result<u64, String> {
        let cluster = followed.cluster();
        let request = self.request.verify(&cluster).map_err(|refusal| refusal.message)?;
        let body = request.body();
        let key = facts.key;
        let is_by_planner = body.client == facts.planned_by && body.key == Some(key);
        if !is_by_planner || body.action != (Action::CloseCeremony { record: *record }) {
            return Err("the anchor is that of another record, or by somebody else".to_owned());
        }
        if self.outcome != (Outcome::CeremonyClosed { key, record: *record }) {
            return Err("the anchor's outcome does not show that the ceremony was closed with this record".to_owned());
        }
        let claim = claim_of_request(
            &self.request,
            vouchers,
            &self.outcome,
            self.report.index,
            &self.report,
            self.report.place.as_ref(),
        );
        let checked = self.report.check(&Expected { cluster, followed, claim });
        match checked.map_err(|what| format!("the anchor has a report {what}"))? {
            checked if checked.enforced == Enforced::No => {
                Err("fewer than a majority of the voters signed that the anchor is in their history".to_owned())
            }
            checked => Ok(checked.index),
        }
    }
}
