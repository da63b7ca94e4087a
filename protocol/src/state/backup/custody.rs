//! The backup custodians. Changing them is as serious as exporting every included key, so it is delayed.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::date::rfc3339;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::Digest;
use crate::base::identity::tagged_hash;
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::{decode, encode};
use crate::format::schema::replicated as schema;
use crate::format::v2::backup::DELAY_MS;
use crate::sharing::escrow::custodian::{Custodian, Custody};
use crate::state::records::ClusterRecord;
use crate::state::rules::Rules;
use crate::state::{Stop, refuse};

/// The number of registered custodians at which those outside the current and pending custody are evicted.
const REGISTERED: usize = 64;

/// The current custodians, and any pending change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CustodyRecord {
    /// The custodians in force.
    pub current: Custody,
    /// The state time since which the current custodians are in force.
    pub since_ms: u64,
    /// The state time of a pending change, and the new custodians.
    pub next: Option<(u64, Custody)>,
}
crate::wire_struct!(CustodyRecord { current, since_ms, next });

impl CustodyRecord {
    /// The delay for including a key created at `created_ms`. A key that predates the custodians waits at least the
    /// default delay, so appointing custodians with a short one does not speed up its export.
    #[must_use]
    pub fn delay_for(&self, created_ms: u64) -> u64 {
        if created_ms > self.since_ms { self.current.delay_ms } else { self.current.delay_ms.max(DELAY_MS) }
    }

    /// The digest with which a create request names everybody who will get its key: the custodians in force, and those
    /// of a pending change.
    #[must_use]
    pub fn recipients_digest(&self) -> Digest {
        let current = self.current.digest();
        self.next
            .as_ref()
            .map_or(current, |(_, next)| tagged_hash("symbolon/custody-change/v1", &encode(&(current, next.digest()))))
    }
}

/// The custody record at a state time. A pending change takes effect when it is due, without a log entry.
///
/// # Errors
/// [`StoreFault`] when it cannot be read.
pub fn at(tables: &impl Tables, time_ms: u64) -> Result<Option<CustodyRecord>, StoreFault> {
    Ok(read(tables, &schema::custody())?.map(|record| match record {
        CustodyRecord { next: Some((from_ms, current)), .. } if from_ms <= time_ms => {
            CustodyRecord { current, since_ms: from_ms, next: None }
        }
        record => record,
    }))
}

pub(crate) fn in_force(tables: &impl Tables, time_ms: u64) -> Result<Option<Custody>, StoreFault> {
    Ok(at(tables, time_ms)?.map(|record| record.current))
}

/// The custodians in force; `wrong_state` if there are none.
pub(crate) fn required(tables: &impl Tables, time_ms: u64) -> Result<CustodyRecord, Stop> {
    let none = || Refusal::new(ErrorCode::WrongState, "the cluster has no custodians: run `symbolon custodian set`");
    Ok(at(tables, time_ms)?.ok_or_else(none)?)
}

/// Checks that no change is pending and that `named` is the digest of the custodians in force, so that an included key
/// goes to exactly those that its request names.
pub(crate) fn check_settled(tables: &impl Tables, time_ms: u64, named: Option<Digest>) -> Result<CustodyRecord, Stop> {
    match required(tables, time_ms)? {
        CustodyRecord { next: Some((from_ms, _)), .. } => {
            let message =
                format!("the custodians change at {}: this request cannot include a key until then", rfc3339(from_ms));
            refuse(ErrorCode::WrongState, message)
        }
        record if named == Some(record.current.digest()) => Ok(record),
        _ => refuse(ErrorCode::WrongState, "the request does not name the cluster's current custodians: repeat it"),
    }
}

/// Checks that `named` identifies everybody who will get a new key. Unlike [`check_settled`], it accepts a pending
/// change of custodians if the request names both sides of it.
pub(crate) fn check_recipients(tables: &impl Tables, time_ms: u64, named: Option<Digest>) -> Result<(), Stop> {
    let is_named = named == Some(required(tables, time_ms)?.recipients_digest());
    if is_named && Rules::in_force(tables)?.includes_during_custody_change {
        return Ok(());
    }
    check_settled(tables, time_ms, named).map(drop)
}

pub(crate) fn custodians(tables: &impl Tables, custody: &Custody) -> Result<Vec<Custodian>, StoreFault> {
    let missing = |name| StoreFault(format!("the keys of custodian `{name}` are missing"));
    let find = |(name, fingerprint): &(_, Digest)| {
        read(tables, &schema::custodian(fingerprint))?.ok_or_else(|| missing(Clone::clone(name)))
    };
    custody.custodians.iter().map(find).collect()
}

pub(crate) fn register(tables: &mut Transaction<'_>, custodian: &Custodian) -> Result<(), Stop> {
    let stored: Vec<_> = rows(tables, schema::CUSTODIANS).collect::<Result<_, _>>()?;
    if stored.len() >= REGISTERED {
        let record: Option<CustodyRecord> = read(tables, &schema::custody())?;
        let named = record.into_iter().flat_map(|record| [Some(record.current), record.next.map(|(_, next)| next)]);
        let named: BTreeSet<Digest> =
            named.flatten().flat_map(|custody| custody.custodians).map(|(_, print)| print).collect();
        for (row, value) in stored {
            if !named.contains(&decode::<Custodian>(&value).map_err(StoreFault::from)?.fingerprint()) {
                tables.remove(row);
            }
        }
    }
    tables.put(schema::custodian(&custodian.fingerprint()), custodian);
    Ok(())
}

/// When a change of custodians takes effect.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Onset {
    /// After the current custodians' delay, as a change must once any key is included in backups.
    AfterDelay,
    /// Immediately.
    AtOnce,
}

/// Sets the custodians. The first custodians of a cluster take effect at once, whatever `onset` says.
pub(crate) fn set(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    custody: &Custody,
    onset: Onset,
) -> Result<(), Stop> {
    custody.check()?;
    let mut identities = BTreeMap::new();
    for (name, fingerprint) in &custody.custodians {
        let stored: Option<Custodian> = read(tables, &schema::custodian(fingerprint))?;
        let Some(custodian) = stored.filter(|custodian| custodian.name == *name) else {
            return refuse(
                ErrorCode::NotFound,
                format!("the keys of custodian `{name}` are not registered: ask again"),
            );
        };
        if let Some(other) = identities.insert(custodian.identity, name) {
            return refuse(ErrorCode::InvalidArgument, format!("custodians `{other}` and `{name}` have the same key"));
        }
    }
    let record = match at(tables, cluster.time_ms)? {
        Some(record) if record.current == *custody => {
            return refuse(ErrorCode::AlreadyExists, format!("the custodians are {custody} already, with this delay"));
        }
        Some(record) if onset == Onset::AfterDelay => CustodyRecord {
            next: Some((cluster.time_ms.saturating_add(record.current.delay_ms), custody.clone())),
            ..record
        },
        _ => CustodyRecord { current: custody.clone(), since_ms: cluster.time_ms, next: None },
    };
    tables.put(schema::custody(), &record);
    Ok(())
}

pub(crate) fn cancel(tables: &mut Transaction<'_>, cluster: &ClusterRecord) -> Result<(), Stop> {
    let mut record = required(tables, cluster.time_ms)?;
    if record.next.take().is_none() {
        return refuse(ErrorCode::WrongState, "no change of custodians is pending");
    }
    tables.put(schema::custody(), &record);
    Ok(())
}

/// Maps the times of the record, as it is at `time_ms`.
pub(crate) fn retime(tables: &mut Transaction<'_>, time_ms: u64, map: impl Fn(u64) -> u64) -> Result<(), StoreFault> {
    if let Some(CustodyRecord { current, since_ms, next }) = at(tables, time_ms)? {
        let next = next.map(|(from_ms, custody)| (map(from_ms), custody));
        tables.put(schema::custody(), &CustodyRecord { current, since_ms: map(since_ms), next });
    }
    Ok(())
}
