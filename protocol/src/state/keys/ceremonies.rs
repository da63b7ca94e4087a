//! Key ceremonies (`docs/spec/ceremony.md`): the plan, its confirmations, the attestations and the final record.

use std::collections::BTreeMap;

use crate::base::error::{Detail, ErrorCode, Refusal};
use crate::base::id::{Digest, KeyId, KeyVersion, Name, NodeId};
use crate::base::identity::PublicKey;
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::command::request::{
    Action, Command, KeyCeremony, RequestBody, SignedRequest, VerifiedRequest, check_value_of,
};
use crate::format::schema::replicated as schema;
use crate::format::v1::certificate::KeyCertificate;
use crate::model::change::Change;
use crate::state::access::proposals::ProposalRecord;
use crate::state::handler::Execution;
use crate::state::records::{self, ClientRecord, VersionRecord};
use crate::state::{Stop, key_of, refuse};

/// A signed request, with the state time at which it was committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Spoken {
    /// The request as it was signed.
    pub request: SignedRequest,
    /// State time, milliseconds since 1970.
    pub time_ms: u64,
}
crate::wire_struct!(Spoken { request, time_ms });

/// The ceremony of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CeremonyRecord {
    /// The request that creates the key.
    pub plan: Spoken,
    /// The approvals of the participants, by name.
    pub confirmations: BTreeMap<Name, Spoken>,
    /// For each holder, a participant's attestation of the check value and release that it displayed.
    pub attestations: BTreeMap<NodeId, Spoken>,
    /// The digest of the ceremony's written record; `None` until the ceremony is closed.
    pub record: Option<Digest>,
}
crate::wire_struct!(CeremonyRecord { plan, confirmations, attestations, record });

/// The ceremony that a request plans, if it creates a key with one.
pub(crate) fn of_request(request: &SignedRequest) -> Result<Option<KeyCeremony>, StoreFault> {
    Ok(request.unverified_body()?.action.creates_key().and_then(|create| create.ceremony.cloned()))
}

/// Records the plan and its confirmations when an approved proposal creates a key with a ceremony. Does nothing for
/// other proposals.
pub(crate) fn begin(
    tables: &mut Transaction<'_>,
    proposal: &ProposalRecord,
    request: &VerifiedRequest<Command>,
) -> Result<(), StoreFault> {
    if of_request(&proposal.request)?.is_none() {
        return Ok(());
    }
    let plan = Spoken { request: proposal.request.clone(), time_ms: proposal.proposed_ms };
    let confirmations = proposal.confirmations.clone();
    let record = CeremonyRecord { plan, confirmations, attestations: BTreeMap::new(), record: None };
    tables.put(schema::ceremony(&request.key_id()), &record);
    Ok(())
}

/// Checks that the planner is a participant, and that each participant is a registered client with the stated name and
/// identity.
pub(crate) fn check_participants(
    tables: &impl Tables,
    ceremony: &KeyCeremony,
    planned_by: &ClientRecord,
) -> Result<(), Stop> {
    if !ceremony.has(&planned_by.key) {
        let message = format!("client `{}` plans the ceremony but is not one of its participants", planned_by.name);
        return refuse(ErrorCode::InvalidArgument, message);
    }
    for (name, participant) in &ceremony.participants {
        let client: Option<ClientRecord> = read(tables, &schema::client(name))?;
        if client.is_none_or(|client| client.key != participant.identity) {
            let message = format!("no client `{name}` is registered with the identity {}", participant.identity);
            return refuse(ErrorCode::NotFound, message);
        }
    }
    Ok(())
}

/// Builds a refusal that lists the missing participants or nodes, in its message and in the detail `missing`.
pub(crate) fn lacks(code: ErrorCode, what: &str, names: Vec<String>) -> Refusal {
    Refusal::new(code, format!("{what}: {}", names.join(", "))).with("missing", Detail::List(names))
}

/// Loads the ceremony record of a key, and the plan in it.
fn load(tables: &impl Tables, id: Option<KeyId>) -> Result<(KeyId, CeremonyRecord, KeyCeremony), Stop> {
    let key = key_of(tables, id)?;
    let record: Option<CeremonyRecord> = read(tables, &schema::ceremony(&key.id))?;
    let record = record.ok_or_else(|| no_ceremony(&key.name))?;
    let ceremony = of_request(&record.plan.request)?;
    let ceremony =
        ceremony.ok_or_else(|| StoreFault(format!("the stored plan of key `{}` contains no ceremony", key.name)))?;
    Ok((key.id, record, ceremony))
}

fn no_ceremony(key: &Name) -> Refusal {
    Refusal::new(ErrorCode::NotFound, format!("key `{key}` was made without a ceremony"))
}

/// Checks a client's role in the ceremony. Only the participant responsible for a node may attest it, and only the
/// planner may close the ceremony.
///
/// # Errors
/// `permission_denied`, `not_found`.
pub(crate) fn admit(tables: &impl Tables, client: &ClientRecord, body: &RequestBody<Command>) -> Result<(), Stop> {
    crate::state::access::identities::check_current(tables, client, &body.client)?;
    let (_, record, ceremony) = load(tables, body.key)?;
    let duty = match &body.action {
        Command::Action(Action::AttestCeremony { node, .. }) if ceremony.answers(&client.key, *node) => return Ok(()),
        Command::Action(Action::AttestCeremony { node, .. }) => format!("answers for node {node}"),
        _ if planned_by(&record)? == client.key => return Ok(()),
        _ => "planned it".to_owned(),
    };
    refuse(ErrorCode::PermissionDenied, format!("client `{}` is not the one in the ceremony that {duty}", client.name))
}

fn planned_by(record: &CeremonyRecord) -> Result<PublicKey, StoreFault> {
    Ok(record.plan.request.unverified_body()?.client)
}

/// Records the attestation of a holder, or closes the ceremony with the digest of its record.
pub(crate) fn change(tables: &mut Transaction<'_>, cx: &Execution<'_>, action: &Action) -> Result<Change, Stop> {
    let (key, mut record, ceremony) = load(tables, cx.body().key)?;
    // Closing again with the same digest is allowed, so that a client that lost its inclusion proof can get another.
    if record.record.is_some_and(|digest| *action != Action::CloseCeremony { record: digest }) {
        return refuse(ErrorCode::WrongState, "the ceremony is closed: its record was written");
    }
    let change = match action {
        Action::AttestCeremony { node, check, release } => {
            check_attestation(tables, &key, &ceremony, check, release)?;
            let attestation = Spoken { request: cx.signed.clone(), time_ms: cx.cluster.time_ms };
            if record.attestations.insert(*node, attestation).is_some() {
                return refuse(ErrorCode::AlreadyExists, format!("node {node} was attested before"));
            }
            Change::CeremonyAttested { key, node: *node }
        }
        Action::CloseCeremony { record: digest } => {
            let holders = ceremony.nodes();
            let missing = holders.iter().filter(|node| !record.attestations.contains_key(node));
            let missing: Vec<String> = missing.map(ToString::to_string).collect();
            if !missing.is_empty() {
                return Err(lacks(ErrorCode::WrongState, "these nodes have not been attested yet", missing).into());
            }
            record.record = Some(*digest);
            Change::CeremonyClosed { key, record: *digest }
        }
        other => return refuse(ErrorCode::Internal, format!("`{}` is not a ceremony action", other.name())),
    };
    tables.put(schema::ceremony(&key), &record);
    Ok(change)
}

/// Compares an attested check value with that of the certified public key, and the attested release with the plan.
fn check_attestation(
    tables: &impl Tables,
    key: &KeyId,
    ceremony: &KeyCeremony,
    check: &Digest,
    release: &str,
) -> Result<(), Stop> {
    let version: Option<VersionRecord> = read(tables, &schema::version(key, KeyVersion::FIRST))?;
    let Some(expected) = version.as_ref().and_then(VersionRecord::core).map(check_value_of) else {
        return refuse(ErrorCode::WrongState, "the key is not made yet: there is nothing to compare");
    };
    if *check != expected {
        return refuse(ErrorCode::WrongCheckValue, format!("the check value is {expected}, and {check} was shown"));
    }
    if *release != ceremony.release {
        let message = format!("release {} was planned, and {release:?} was shown", ceremony.release);
        return refuse(ErrorCode::WrongCheckValue, message);
    }
    Ok(())
}

/// Whether a client takes part in the ceremony of a key.
pub(crate) fn concerns(tables: &impl Tables, client: &ClientRecord, name: &Name) -> Result<bool, StoreFault> {
    let Some(key) = records::key_named(tables, name)? else { return Ok(false) };
    let Some(record) = read::<CeremonyRecord>(tables, &schema::ceremony(&key.id))? else { return Ok(false) };
    Ok(of_request(&record.plan.request)?.is_some_and(|ceremony| ceremony.has(&client.key)))
}

/// The ceremony of a key, with the certificate of its first version once there is one.
///
/// # Errors
/// Inner: `not_found`. Outer: [`StoreFault`] when the tables cannot be read.
pub fn show(
    tables: &impl Tables,
    name: &Name,
) -> Result<Result<(CeremonyRecord, Option<KeyCertificate>), Refusal>, StoreFault> {
    let Some(key) = records::key_named(tables, name)? else {
        return Ok(Err(Refusal::new(ErrorCode::NotFound, format!("there is no key named `{name}`"))));
    };
    let Some(record) = read(tables, &schema::ceremony(&key.id))? else { return Ok(Err(no_ceremony(name))) };
    let version: Option<VersionRecord> = read(tables, &schema::version(&key.id, KeyVersion::FIRST))?;
    let certificate = version.map_or(Ok(None), |version| records::shown_certificate(tables, &key.id, &version))?;
    Ok(Ok((record, certificate)))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
