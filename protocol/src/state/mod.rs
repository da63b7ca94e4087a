//! The replicated state: `apply` is a pure function from tables and an entry to writes and an outcome.
//!
//! `apply` is total: a refused or malformed entry yields an [`Outcome`], and the only failure is a [`StoreFault`]. It
//! reads no clock and draws no randomness; the time is in the entry. Raft is trusted only for order and durability:
//! whatever needs authority in an entry is proved by a signature that every node checks here.

pub(crate) mod access;
mod action;
pub(crate) mod audit;
pub(crate) mod backup;
pub mod catalog;
pub(crate) mod cluster;
pub(crate) mod configuration;
mod counters;
pub(crate) mod forecast;
pub(crate) mod handler;
pub(crate) mod keys;
pub mod leases;
pub mod mounts;
pub(crate) mod pki;
pub mod records;
pub(crate) mod rules;
pub mod secrets;
pub(crate) mod shares;
pub(crate) mod signing;
pub mod view;

pub use self::access::rights::{KeyUser, KeyUsers, Viewer, decide_right, foresee};
pub(crate) use self::access::rights::{case_of, check_right, check_version, find_case, judge_right, key_of};
pub use self::access::{data_grants, login_roles, policies, principals, proposals, sessions};
use self::audit::history;
pub use self::audit::{anchors, log_key, revocations};
pub use self::backup::{backups, custody, restore};
pub use self::cluster::upgrade::{LACKING, SupportRecord, support_of};
pub use self::cluster::{clock, links, members};
use self::cluster::{strict, upgrade};
use self::handler::Execution;
pub use self::keys::next_destruction;
pub use self::keys::rotations::due_rotations;
pub use self::keys::schedules::due_schedules;
pub(crate) use self::keys::select as select_versions;
pub use self::keys::serials::{Serials, serials_of};
pub use self::keys::{ceremonies, classes, controls, degraded, deletion};
use self::keys::{rotations, schedules, serials};
use self::records::{ClusterRecord, RequestRecord, VersionRecord};
use self::rules::Rules;
use self::sessions::Requester;
pub use self::shares::redistributions::ACTIVATED;
pub use self::shares::turns::{next_operations, other_operations, running_operations};
pub use self::shares::upkeep::due_refreshes;
pub use self::shares::{OwedErasure, owed_erasures, owes_witness};
use self::shares::{operations, redistributions, upkeep};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, KeyId, KeyVersion};
use crate::base::identity::voucher::Vouchers;
use crate::base::limits;
use crate::base::table::{Overlay, StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::encode;
use crate::command::entry::{Entry, LogEntry, Payload};
use crate::command::request::{AsCommand, Command, RequestBody, SignedRequest, VerifiedRequest};
use crate::command::vouched::VouchedEntry;
use crate::crypto::merkle::{Head, Leaf};
use crate::format::schema::replicated as schema;
use crate::format::v1::certificate::Activation;
use crate::format::v1::genesis::{Genesis, StartCertificate};
use crate::format::v1::outcome::Outcome;
use crate::model::change::Change;

/// Why an entry changed nothing: it was refused, or the store failed and the node must stop.
#[derive(Debug)]
pub(crate) enum Stop {
    Refused(Refusal),
    Fault(StoreFault),
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<StoreFault> for Stop {
    fn from(fault: StoreFault) -> Self {
        Self::Fault(fault)
    }
}

pub(crate) fn refuse<T>(code: ErrorCode, message: impl Into<String>) -> Result<T, Stop> {
    Err(Stop::Refused(Refusal::new(code, message)))
}

/// Separates the two kinds of [`Stop`], for callers outside `apply`: a refusal is an answer, and a fault stops the
/// node.
pub(crate) fn split_stop<T>(result: Result<T, Stop>) -> Result<Result<T, Refusal>, StoreFault> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(Stop::Refused(refusal)) => Ok(Err(refusal)),
        Err(Stop::Fault(fault)) => Err(fault),
    }
}

/// The result of [`apply`], apart from the writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// The outcome of the entry.
    pub outcome: Outcome,
    /// The root of the history right after the entry.
    pub root: Digest,
    /// The hash of the entry's writes in key order, as recorded in its leaf.
    pub writes: Digest,
}

/// Applies one entry. The writes are in the overlay, sealed.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read; then nothing was applied.
pub fn apply<T: Tables>(
    tables: &mut Overlay<'_, T>,
    genesis: &Genesis,
    index: u64,
    entry: LogEntry<'_>,
) -> Result<Applied, StoreFault> {
    tables.transact(|tables| apply_entry(tables, genesis, index, entry))
}

fn apply_entry(
    tables: &mut Transaction<'_>,
    genesis: &Genesis,
    index: u64,
    entry: LogEntry<'_>,
) -> Result<Applied, StoreFault> {
    let outcome = match entry {
        LogEntry::Blank => Outcome::Noted,
        LogEntry::Membership { voters, .. } => members::apply_raft_membership(tables, voters)?,
        LogEntry::Normal(bytes) => apply_normal(tables, genesis, index, bytes)?,
    };
    let writes = tables.entry_digest();
    let leaf = Leaf { index, entry: entry.digest(), outcome: outcome.digest(), writes };
    let appended = history::append(tables, &leaf)?;
    if matches!(outcome, Outcome::Activated { .. } | Outcome::MembershipChanged { .. }) {
        let membership = records::cluster(tables)?.membership;
        let head = Head { index, root: appended.root, membership, state: None };
        put_place(tables, &outcome, Activation { entry: leaf.entry, writes, path: appended.path, head })?;
    }
    tables.seal_entry();
    Ok(Applied { outcome, root: appended.root, writes })
}

/// Applies an entry as a dry run, and returns whether it would change anything other than state time.
///
/// # Errors
/// Inner: the refusal that the entry would get. Outer: [`StoreFault`] when the store cannot be read.
pub fn rehearse(
    tables: &impl Tables,
    genesis: &Genesis,
    index: u64,
    entry: Entry,
) -> Result<Result<bool, Refusal>, StoreFault> {
    rehearse_entry(tables, genesis, index, entry)
}

fn rehearse_entry(
    tables: &dyn Tables,
    genesis: &Genesis,
    index: u64,
    entry: Entry,
) -> Result<Result<bool, Refusal>, StoreFault> {
    let mut overlay = Transaction::new(&tables);
    let mut cluster = records::cluster(&overlay)?;
    if let Err(refusal) = Rules::of(cluster.state_version)?.decode::<Entry>(&encode(&entry)) {
        return Ok(Err(refusal));
    }
    cluster.time_ms = cluster.time_ms.max(entry.time_ms);
    match apply_payload(&mut overlay, genesis, &mut cluster, index, entry.payload) {
        Ok(Outcome::Refused(refusal)) | Err(Stop::Refused(refusal)) => return Ok(Err(refusal)),
        Err(Stop::Fault(fault)) => return Err(fault),
        Ok(_) => {}
    }
    for (row, value) in overlay.into_writes() {
        if tables.get(&row)? != value {
            return Ok(Ok(true));
        }
    }
    Ok(Ok(false))
}

/// Stores the history position of an activation or membership change, for its proof. The position contains the root
/// over the entry's leaf, so it is written after the leaf and is not covered by it.
fn put_place(tables: &mut Transaction<'_>, outcome: &Outcome, place: Activation) -> Result<(), StoreFault> {
    match outcome {
        Outcome::Activated { key, version, .. } => {
            let record = read::<VersionRecord>(tables, &schema::version(key, *version))?;
            if let Some(core) = record.as_ref().and_then(VersionRecord::core) {
                tables.put(schema::place(key, *version, core.epoch), &place);
            }
            Ok(())
        }
        Outcome::MembershipChanged { version, .. } => links::place_link(tables, *version, place),
        _ => Ok(()),
    }
}

fn apply_normal(
    tables: &mut Transaction<'_>,
    genesis: &Genesis,
    index: u64,
    bytes: &[u8],
) -> Result<Outcome, StoreFault> {
    let mut cluster = records::cluster(tables)?;
    let VouchedEntry { entry, vouchers } = match split_stop(decode_entry(tables, genesis, &cluster, bytes))? {
        Ok(vouched) => vouched,
        Err(refusal) => return Ok(Outcome::Refused(refusal)),
    };
    let advance = clock::Advance::begin(tables, &mut cluster, entry.time_ms)?;
    let vouched_payload = (!vouchers.is_empty()).then(|| entry.payload.clone());
    let result = apply_payload(tables, genesis, &mut cluster, index, entry.payload);
    let outcome = settle(tables, result)?;
    if let Some(payload) = vouched_payload {
        strict::keep_vouchers(tables, &payload, &vouchers, &outcome)?;
    }
    // A replayed request returns its original outcome, which must not lower either version.
    match outcome {
        Outcome::Upgraded { to } if to > cluster.state_version => {
            cluster.state_version = to;
            // Backups now have additions, which earlier files lack.
            if rules::Rules::of(to).is_ok_and(|rules| rules.has_restore_steps) {
                backup::journal::require_full_snapshot(tables, index)?;
            }
        }
        Outcome::MembershipChanged { version, .. } => cluster.membership = cluster.membership.max(version),
        _ => {}
    }
    sessions::sweep(tables, cluster.time_ms)?;
    advance.finish(tables, cluster)?;
    members::index_holders(tables)?;
    backup::restore::steps::settle(tables)?;
    backup::journal::record(tables, index)?;
    Ok(outcome)
}

/// Decodes an entry under the rules in force, and checks the vouchers that a strict cluster needs.
fn decode_entry(
    tables: &impl Tables,
    genesis: &Genesis,
    cluster: &ClusterRecord,
    bytes: &[u8],
) -> Result<VouchedEntry, Stop> {
    let rules = Rules::of(cluster.state_version)?;
    let Some(scope) = strict::scope(tables, genesis, cluster)? else {
        return Ok(VouchedEntry { entry: rules.decode(bytes)?, vouchers: Vouchers::default() });
    };
    let vouched: VouchedEntry = rules.decode(bytes)?;
    let signatures = strict::of_payload(tables, &vouched.entry.payload)?;
    strict::check_entry_vouchers(&scope, &signatures, &vouched.vouchers)?;
    Ok(vouched)
}

/// Turns a refusal into an outcome, and discards what was written before it.
fn settle(tables: &mut Transaction<'_>, result: Result<Outcome, Stop>) -> Result<Outcome, StoreFault> {
    match result {
        Ok(outcome) => Ok(outcome),
        Err(Stop::Refused(refusal)) => {
            tables.discard_entry();
            Ok(Outcome::Refused(refusal))
        }
        Err(Stop::Fault(fault)) => Err(fault),
    }
}

fn apply_payload(
    tables: &mut Transaction<'_>,
    genesis: &Genesis,
    cluster: &mut ClusterRecord,
    index: u64,
    payload: Payload,
) -> Result<Outcome, Stop> {
    if let Payload::Start(certificate) = &payload {
        return start(tables, genesis, cluster, certificate);
    }
    if !cluster.started {
        return refuse(ErrorCode::NoQuorum, "the cluster has not started: its start certificate comes first");
    }
    strict::switch::admit(tables, cluster, &payload)?;
    match payload {
        Payload::Start(_) | Payload::Tick => Ok(Outcome::Noted),
        Payload::Request(request) => Ok(apply_request(tables, cluster, index, &request)?),
        Payload::Generate(vote) => operations::vote(tables, cluster, vote),
        Payload::Witness(witness) => shares::witness(tables, cluster, &witness),
        Payload::Expire { operation, epoch } => operations::expire(tables, cluster, &operation, epoch),
        Payload::Erased(erasure) => shares::record_erasure(tables, cluster, &erasure),
        Payload::Deal(vote) => redistributions::deal(tables, &vote),
        Payload::Refresh { key, version } => upkeep::start_due_refresh(tables, cluster, &key, version),
        Payload::Need(need) => upkeep::report_missing_share(tables, cluster, &need),
        Payload::Supports(support) => upgrade::record_support(tables, cluster, &support),
        Payload::Endorse(endorsement) => {
            let outcome = links::endorse(tables, cluster, &endorsement)?;
            strict::switch::complete(tables, cluster, index).map(|()| outcome)
        }
        Payload::Anchor(anchor) => anchors::anchor(tables, cluster, &anchor),
        Payload::Rotate { key, version } => rotations::start_due_rotation(tables, cluster, &key, version),
        Payload::Scheduled { key, number } => schedules::execute_due(tables, cluster, index, &key, number),
        Payload::Serials(wanted) => serials::grant(tables, cluster, index, &wanted),
    }
}

fn start(
    tables: &mut Transaction<'_>,
    genesis: &Genesis,
    cluster: &mut ClusterRecord,
    certificate: &StartCertificate,
) -> Result<Outcome, Stop> {
    if cluster.started {
        return refuse(ErrorCode::WrongState, "the cluster has started already");
    }
    cluster.state_version = certificate.state_version(genesis).map_err(Refusal::from)?;
    cluster.started = true;
    members::record_initial_stores(tables, certificate);
    Ok(Outcome::Started)
}

/// Verifies a committed request and decides it under the current permissions. Until the request expires, a replay
/// returns the same outcome.
fn apply_request(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    index: u64,
    request: &SignedRequest,
) -> Result<Outcome, StoreFault> {
    let verified = match verify_request(Rules::of(cluster.state_version)?, cluster, request) {
        Ok(verified) => verified,
        Err(refusal) => return Ok(Outcome::Refused(refusal)),
    };
    let body = verified.body();
    let record_key = schema::request(&body.client, &body.request_id);
    if let Some(seen) = read::<RequestRecord>(tables, &record_key)? {
        let replayed = Refusal::new(ErrorCode::RequestReplayed, "this request id was used for another request");
        return Ok(if seen.digest == verified.digest() { seen.outcome } else { Outcome::Refused(replayed) });
    }
    // Refusals up to the check of the client are not recorded. Otherwise unregistered identities, or requests outside
    // their validity period, could fill the tables.
    let is_correction = clock::is_correction(tables, body)?;
    if !is_correction && let Err(refusal) = clock::check_time(tables, cluster, &verified)? {
        return Ok(Outcome::Refused(refusal));
    }
    let Some(Requester { client, .. }) = sessions::requester(tables, &body.client, cluster.time_ms)? else {
        return Ok(Outcome::Refused(unknown_client(&verified)));
    };
    let result = decide(tables, &Execution { cluster, index, client: &client, signed: request, request: &verified });
    let outcome = settle(tables, result.map(Outcome::from))?;
    // Not recorded, or an attacker could get a request refused for good by stripping its second signature.
    if matches!(&outcome, Outcome::Refused(refusal) if refusal.code == ErrorCode::SecondFactorNeeded) {
        return Ok(outcome);
    }
    // A correction of state time is remembered for as long as it could be accepted, whatever its own expiry.
    let expires_ms =
        body.expires_ms.max(if is_correction { cluster.time_ms.saturating_add(2 * limits::CLOCK_STEP_MS) } else { 0 });
    let record = RequestRecord { digest: verified.digest(), expires_ms, outcome: outcome.without_words() };
    if cluster.time_ms < expires_ms {
        tables.put(record_key, &record);
        tables.put(schema::request_expiry(expires_ms, &body.client, &body.request_id), &true);
    }
    Ok(outcome)
}

/// Checks a committed request's size, encoding and signatures, and that the state version in force supports it.
fn verify_request(
    rules: &Rules,
    cluster: &ClusterRecord,
    request: &SignedRequest,
) -> Result<VerifiedRequest<Command>, Refusal> {
    // Every release refuses an oversized body as too large, before it decodes it.
    request.check_size_with(rules.large_requests())?;
    rules.decode::<RequestBody<Command>>(&request.body.0)?;
    let verified = request.verify_committed(&cluster.cluster, rules.has_ml_dsa)?;
    rules.admit(verified.body())?;
    Ok(verified)
}

/// The refusal for an unregistered identity.
#[must_use]
pub fn unknown_client(request: &VerifiedRequest<impl AsCommand>) -> Refusal {
    let message = format!("client identity {} is not registered", request.body().client);
    Refusal::new(ErrorCode::UnknownClient, message)
}

/// Authorises a request, and executes it unless it has to wait for approvals.
fn decide(tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
    let approvals = check_right(tables, cx.cluster.time_ms, cx.client, cx.request)?;
    log_key::admit(tables, cx.client, cx.body())?;
    strict::commands::admit(tables, &cx.body().action)?;
    let has_ceremony = cx.body().action.creates_key().is_some_and(|create| create.ceremony.is_some());
    let needs_second_person = access::suspensions::needs_second_person(tables, cx.client, &cx.body().action)?;
    let is_approved = approvals.is_empty() || proposals::replacements::is_approved_step(tables, cx, &approvals)?;
    if is_approved && !has_ceremony && !needs_second_person {
        cx.run(tables)
    } else {
        proposals::propose(tables, cx, approvals)
    }
}

/// Forgets some requests that expired, a few per entry so that no entry is slow. Returns their expiry times.
fn forget_expired(tables: &mut Transaction<'_>, now_ms: u64) -> Result<Vec<u64>, StoreFault> {
    let mut forgotten = Vec::new();
    for (key, _) in tables.scan(schema::REQUEST_EXPIRIES, b"", limits::FORGET_PER_ENTRY)? {
        let expires_ms = key.get(1..9).and_then(|ms| ms.try_into().ok()).map(u64::from_be_bytes);
        let Some(expires_ms) = expires_ms.filter(|ms| *ms <= now_ms) else { break };
        forgotten.push(expires_ms);
        // The rest of the index key, the client and request id, is the key of the record.
        tables.remove([schema::REQUESTS, key.get(9..).unwrap_or_default()].concat());
        tables.remove(key);
    }
    Ok(forgotten)
}

/// SHA-256 of the whole ordered key-value stream, as checkpoints sign it.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn stream_digest(tables: &impl Tables) -> Result<Digest, StoreFault> {
    let mut stream = StreamDigest::default();
    for pair in rows(tables, b"") {
        let (key, value) = pair?;
        stream.add(&key, &value);
    }
    Ok(stream.finish())
}

/// Computes [`stream_digest`] incrementally.
#[derive(Default)]
pub struct StreamDigest(sha2::Sha256);

impl StreamDigest {
    /// Adds the next pair.
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        use sha2::Digest as _;
        let mut w = crate::base::wire::Writer::default();
        w.bytes(key);
        w.bytes(value);
        self.0.update(w.finish());
    }
    /// The digest of all pairs that were added.
    #[must_use]
    pub fn finish(self) -> Digest {
        use sha2::Digest as _;
        Digest::from_bytes(self.0.finalize().into())
    }
}

/// The id of a version's share operations, of which only one runs at a time.
#[must_use]
pub fn operation_id(key: &KeyId, version: KeyVersion) -> crate::base::id::OperationId {
    let mut payload = key.as_bytes().to_vec();
    payload.extend_from_slice(&version.get().to_be_bytes());
    let digest = crate::base::identity::tagged_hash("symbolon/operation/generate/v1", &payload);
    crate::base::id::OperationId::from_bytes(*digest.as_bytes())
}
