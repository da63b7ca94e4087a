//! The queue of RSA key generations, of which one runs at a time (`docs/spec/rsa-generation.md`).
//!
//! A job is a share operation like any generation. This table adds its size and its place in the queue.

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests;

use std::fmt;

use super::degraded::Placement;
use super::staging;
use crate::base::error::ErrorCode;
use crate::base::id::{KeyId, KeyVersion, Name, NodeId, OperationId, Threshold};
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::decode;
use crate::format::schema::replicated as schema;
use crate::format::v1::certificate::CertificateCore;
use crate::model::suite::RsaSize;
use crate::model::tenant::Tenant;
use crate::sharing::generate::Ceremony;
use crate::state::access::principals::{self, Rights};
use crate::state::records::{ClientRecord, OperationRecord, VersionRecord};
use crate::state::{Stop, operation_id, refuse};

/// Whose share of the queue a job uses. A client gets no more by opening sessions, nor a tenant by adding clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Account {
    /// The rotations by schedule of a tenant's keys, or of all other keys.
    Schedule(Option<Tenant>),
    Tenant(Tenant),
    Client(Name),
    LoginRole(Name),
}
crate::wire_enum!(Account { 1 => Schedule(tenant), 2 => Tenant(tenant), 3 => Client(name), 4 => LoginRole(name) });

impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Schedule(_) => f.write_str("the schedule"),
            Self::Tenant(tenant) => write!(f, "tenant `{tenant}`"),
            Self::Client(name) => write!(f, "client `{name}`"),
            Self::LoginRole(name) => write!(f, "login role `{name}`"),
        }
    }
}

impl Account {
    pub(crate) fn of(tables: &impl Tables, requester: &ClientRecord) -> Result<Self, StoreFault> {
        if let Some(tenant) = Rights::of(tables, requester)?.tenant() {
            return Ok(Self::Tenant(tenant));
        }
        let owner = principals::owner_of(tables, &requester.key)?;
        Ok(match owner.as_ref().map(|owner| (owner.role(), owner.client_name())) {
            Some((Some(role), _)) => Self::LoginRole(role.clone()),
            Some((None, Some(client))) => Self::Client(client.clone()),
            Some((None, None)) | None => Self::Client(requester.name.clone()),
        })
    }
}

/// A running or waiting generation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Job {
    pub(crate) operation: OperationId,
    pub(crate) size: RsaSize,
    account: Account,
    /// The account's place in the line of accounts, the same in all of its jobs.
    place: u64,
    /// The order among the account's jobs.
    arrival: u64,
}
crate::wire_struct!(Job { operation, size, account, place, arrival });

impl Job {
    /// A job at its place in the queue. It is not stored yet.
    ///
    /// # Errors
    /// `too_large` if the account has its share of the queue, or `operation_running`, which a schedule retries.
    pub(crate) fn new(
        tables: &impl Tables,
        operation: OperationId,
        size: RsaSize,
        account: Account,
    ) -> Result<Self, Stop> {
        let queue = queue(tables)?;
        let own = Vec::from_iter(queue.iter().filter(|job| job.account == account));
        if own.len() >= limits::RSA_JOBS_OF_ACCOUNT {
            if matches!(account, Account::Schedule(_)) {
                return refuse(
                    ErrorCode::OperationRunning,
                    "other RSA keys are waiting for their rotation by schedule",
                );
            }
            let message = format!(
                "{account} has {} RSA keys that are being generated or waiting: try again later, or cancel one",
                limits::RSA_JOBS_OF_ACCOUNT
            );
            return refuse(ErrorCode::TooLarge, message);
        }
        let place = own.first().map_or_else(|| end_of_line(&queue), |job| job.place);
        let arrival = own.last().map_or(0, |job| job.arrival + 1);
        Ok(Self { operation, size, account, place, arrival })
    }

    pub(crate) fn store(&self, tables: &mut Transaction<'_>) {
        tables.put(schema::rsa_job(&self.operation), self);
    }

    /// Removes the job. If it was running, its account has had its turn, and goes to the end of the line.
    pub(crate) fn remove(&self, tables: &mut Transaction<'_>) -> Result<(), StoreFault> {
        let queue = queue(tables)?;
        if queue.first() == Some(self) {
            let place = end_of_line(&queue);
            for job in queue.into_iter().filter(|job| job.account == self.account) {
                Self { place, ..job }.store(tables);
            }
        }
        tables.remove(schema::rsa_job(&self.operation));
        Ok(())
    }

    /// The time that an attempt may take, in milliseconds.
    pub(crate) const fn timeout_ms(&self) -> u64 {
        let hours = match self.size {
            RsaSize::Bits2048 => 2,
            RsaSize::Bits3072 => 6,
            RsaSize::Bits4096 => 24,
        };
        hours * 3_600_000
    }
}

/// The job of an operation, if that generates an RSA key.
pub(crate) fn job(tables: &impl Tables, operation: &OperationId) -> Result<Option<Job>, StoreFault> {
    read(tables, &schema::rsa_job(operation))
}

fn end_of_line(queue: &[Job]) -> u64 {
    queue.iter().map(|job| job.place + 1).max().unwrap_or(0)
}

/// All jobs in their order: the first of each account, then the second of each, and so on. The first one runs.
pub(crate) fn queue(tables: &impl Tables) -> Result<Vec<Job>, StoreFault> {
    let jobs = rows(tables, schema::RSA_JOBS).map(|row| Ok(decode(&row?.1)?));
    let mut jobs = jobs.collect::<Result<Vec<Job>, StoreFault>>()?;
    jobs.sort_by_key(|job| (job.place, job.arrival));
    let by_account = jobs.chunk_by(|one, other| one.place == other.place);
    let mut ranked = Vec::from_iter(by_account.flat_map(|own| own.iter().enumerate()));
    ranked.sort_by_key(|(rank_in_account, job)| (*rank_in_account, job.place));
    Ok(ranked.into_iter().map(|(_, job)| job.clone()).collect())
}

/// Keeps the first 2t-1 nodes of the roster as generators. The others get their shares by healing.
pub(crate) fn choose_generators(mut placement: Placement) -> Result<Placement, Stop> {
    let plan = &mut placement.plan;
    RsaSize::check_shape(plan.threshold, plan.roster.len())?;
    placement.awaited.extend(plan.roster.split_off(RsaSize::generators(plan.threshold)));
    Ok(placement)
}

/// Refuses a vote for a key that has another size than was asked for, or misstates where it came from.
pub(crate) fn check_vote(tables: &impl Tables, ceremony: &Ceremony, core: &CertificateCore) -> Result<(), Stop> {
    let job = job(tables, &ceremony.operation)?;
    let has_size = |job: &Job| core.verifying_key().and_then(|key| key.rsa_bits()) == Some(job.size.bits());
    let is_as_asked = match &job {
        Some(job) => has_size(job) && core.rsa_generation_threshold() == Some(ceremony.threshold),
        None => core.rsa_generation_threshold().is_none(),
    };
    if is_as_asked {
        return Ok(());
    }
    refuse(ErrorCode::WrongState, "the vote is for an RSA key of another size or origin than was asked for")
}

/// How far an attempt has come, by the word of one of its nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct RsaProgress {
    /// The candidates that were tried.
    pub candidates: u64,
    /// Whether one of them has passed the first test, so that only seconds are left.
    pub is_found: bool,
    /// How long the attempt has run, in milliseconds.
    pub elapsed_ms: u64,
}
crate::wire_struct!(RsaProgress { candidates, is_found, elapsed_ms });

/// The generation of an RSA key version, while it waits or runs.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RsaGeneration {
    /// The size of the key.
    pub size: RsaSize,
    /// The threshold at which it is generated.
    pub threshold: Threshold,
    /// The nodes that generate it.
    pub generators: Vec<NodeId>,
    /// The other nodes of its roster, which get their shares afterwards.
    pub awaited: Vec<NodeId>,
    /// The sizes of the keys that are generated before it, the running one first. Empty once it runs itself.
    pub ahead: Vec<RsaSize>,
    /// The number of the attempt, from 1.
    pub attempt: u32,
    /// How far the attempt has come. Only a generator knows that.
    pub progress: Option<RsaProgress>,
}
crate::wire_struct!(RsaGeneration { size, threshold, generators, awaited, ahead, attempt, progress });

/// The generation of a version as the log shows it, without its progress.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn generation(tables: &impl Tables, key: &KeyId, version: KeyVersion) -> Result<Option<RsaGeneration>, StoreFault> {
    let operation = operation_id(key, version);
    let record: Option<OperationRecord> = read(tables, &schema::operation(&operation))?;
    let Some((job, record)) = job(tables, &operation)?.zip(record) else { return Ok(None) };
    let pending: Option<VersionRecord> = read(tables, &schema::version(key, version))?;
    let ahead = queue(tables)?.into_iter().take_while(|other| *other != job).map(|other| other.size).collect();
    Ok(Some(RsaGeneration {
        size: job.size,
        threshold: record.ceremony.threshold,
        generators: record.ceremony.roster,
        awaited: pending.iter().flat_map(VersionRecord::awaited).collect(),
        ahead,
        attempt: record.attempt,
        progress: None,
    }))
}

/// The size of a version that was generated, and is staged until a backup holds it.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn staged_size(tables: &impl Tables, key: &KeyId, version: KeyVersion) -> Result<Option<RsaSize>, StoreFault> {
    if staging::version(tables, key)? != Some(version) {
        return Ok(None);
    }
    let staged: Option<VersionRecord> = read(tables, &schema::version(key, version))?;
    let generated =
        staged.as_ref().and_then(VersionRecord::core).filter(|core| core.rsa_generation_threshold().is_some());
    Ok(generated.and_then(|core| core.verifying_key()?.rsa_bits()).map(RsaSize::at_least))
}
