//! Jumps of state time (`docs/spec/time.md`).
//!
//! A long gap between two entries is either downtime or a wrong clock, and nothing in the log tells which. So a gap
//! counts towards nothing irreversible until an administrator confirms the time, or sets it back.

mod forgotten;
mod rewind;

use self::forgotten::Forgotten;
pub(crate) use self::rewind::move_destruction;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::limits::{CLOCK_STEP_MS, ENTRY_AHEAD_MS};
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::base::wire::encode;
use crate::command::request::{Command, RequestBody, TimeCommand, VerifiedRequest};
use crate::format::schema::replicated as schema;
use crate::model::change::Change;
use crate::state::access::proposals::ProposalRecord;
use crate::state::access::{identities, sessions};
use crate::state::backup::updates::Updater;
use crate::state::handler::{Executed, Execution, Handler, Query};
use crate::state::records::{self, ClusterRecord};
use crate::state::rules::Rules;
use crate::state::{Stop, refuse};

/// The request attribute that proves that a request was made after state time was last set back.
pub const AFTER_SET_TIME: &str = "after-set-time";

/// The record of corrections and unconfirmed gaps of state time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClockRecord {
    /// The number of times that the time was set.
    pub sequence: u64,
    /// The time to which it was last set, milliseconds since the Unix epoch.
    pub confirmed_ms: u64,
    /// The total length of the gaps since then, milliseconds.
    pub unconfirmed_ms: u64,
    /// The current value of [`AFTER_SET_TIME`]; empty until state time is set back.
    token: String,
    forgotten: Forgotten,
}
crate::wire_struct!(ClockRecord { sequence, confirmed_ms, unconfirmed_ms, token, forgotten });

impl ClockRecord {
    /// Reads the record, which is empty under state version 1.
    ///
    /// # Errors
    /// [`StoreFault`] when the store cannot be read.
    pub fn read(tables: &impl Tables) -> Result<Self, StoreFault> {
        Ok(read(tables, &schema::clock())?.unwrap_or_default())
    }

    /// The unconfirmed part of an advance of state time; zero unless that is a gap.
    fn unconfirmed(&self, before: &ClusterRecord, time_ms: u64) -> u64 {
        let beyond_ms = time_ms.saturating_sub(self.confirmed_ms);
        if beyond_ms > CLOCK_STEP_MS { gap_ms(before, time_ms).min(beyond_ms) } else { 0 }
    }
}

/// The answer to [`TimeCommand::Show`]. Times are milliseconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TimeView {
    /// State time.
    pub state_ms: u64,
    /// The total length of the unconfirmed gaps in state time, milliseconds.
    pub unconfirmed_ms: u64,
    /// The number of times that the time was set.
    pub sequence: u64,
}
crate::wire_struct!(TimeView { state_ms, unconfirmed_ms, sequence });

/// The cluster's time, for a client.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn view(tables: &impl Tables) -> Result<TimeView, StoreFault> {
    let ClockRecord { unconfirmed_ms, sequence, .. } = ClockRecord::read(tables)?;
    Ok(TimeView { state_ms: records::cluster(tables)?.time_ms, unconfirmed_ms, sequence })
}

/// State time minus its unconfirmed gaps. Everything that is erased after a delay uses this time.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn settled_ms(tables: &impl Tables) -> Result<u64, StoreFault> {
    Ok(records::cluster(tables)?.time_ms.saturating_sub(ClockRecord::read(tables)?.unconfirmed_ms))
}

/// State time minus its unconfirmed gaps ([`settled_ms`]), for use while an entry is being applied. That entry may
/// itself end a gap.
pub(crate) fn settled_at(tables: &impl Tables, cluster: &ClusterRecord) -> Result<u64, StoreFault> {
    if !Rules::of(cluster.state_version)?.tracks_time {
        return Ok(cluster.time_ms);
    }
    let clock = ClockRecord::read(tables)?;
    let pending_ms = clock.unconfirmed(&records::cluster(tables)?, cluster.time_ms);
    Ok(cluster.time_ms.saturating_sub(clock.unconfirmed_ms).saturating_sub(pending_ms))
}

/// The advance of state time to `time_ms` if it is a gap, and otherwise zero.
fn gap_ms(before: &ClusterRecord, time_ms: u64) -> u64 {
    let advance_ms = time_ms.saturating_sub(before.time_ms);
    if before.started && before.time_ms > 0 && advance_ms > CLOCK_STEP_MS { advance_ms } else { 0 }
}

/// The state time from which the rest of a stored delay is measured. It excludes a gap that the current entry ends,
/// because stored delays have not been shifted by that gap yet.
pub(crate) fn before_gap_ms(tables: &impl Tables, cluster: &ClusterRecord) -> Result<u64, StoreFault> {
    Ok(cluster.time_ms.saturating_sub(gap_ms(&records::cluster(tables)?, cluster.time_ms)))
}

/// Refuses a request in the entry that ends a gap, where every delay would appear to have elapsed.
pub(crate) fn check_no_gap(tables: &impl Tables, cluster: &ClusterRecord) -> Result<(), Stop> {
    if gap_ms(&records::cluster(tables)?, cluster.time_ms) > 0 {
        return refuse(ErrorCode::WrongState, "the cluster's time has just jumped: repeat the request");
    }
    Ok(())
}

/// How delays move when state time jumps or is set back.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shift {
    pub(crate) from_ms: u64,
    pub(crate) to_ms: u64,
    /// The time from which the remaining waits continue; never before `to_ms`.
    resume_ms: u64,
}

impl Shift {
    fn gap(from_ms: u64, to_ms: u64) -> Self {
        Self { from_ms, to_ms, resume_ms: to_ms }
    }

    /// The shift for setting state time back. Delays move back by no more than gaps moved them forward; otherwise,
    /// repeated small corrections would run them down.
    fn rewind(from_ms: u64, to_ms: u64, unconfirmed_ms: u64) -> Self {
        Self { from_ms, to_ms, resume_ms: to_ms.max(from_ms.saturating_sub(unconfirmed_ms)) }
    }

    /// The new end of a delay. A delay that had elapsed stays elapsed.
    pub(crate) fn apply(self, at_ms: u64) -> u64 {
        match at_ms.saturating_sub(self.from_ms) {
            0 => at_ms.min(self.to_ms),
            left_ms => self.resume_ms.saturating_add(left_ms),
        }
    }
}

/// The advance of state time by one entry. Its writes come after the payload's, which a refusal discards.
pub(crate) struct Advance {
    before: ClusterRecord,
    /// If the advance is a gap, the destructions that were not yet due before the entry.
    waiting: Vec<rewind::Destruction>,
}

impl Advance {
    /// Moves state time to that of an entry, if that is later.
    pub(crate) fn begin(tables: &impl Tables, cluster: &mut ClusterRecord, time_ms: u64) -> Result<Self, StoreFault> {
        let before = cluster.clone();
        cluster.time_ms = cluster.time_ms.max(time_ms);
        let mut waiting = Vec::new();
        if Rules::of(before.state_version)?.tracks_time && gap_ms(&before, time_ms) > 0 {
            waiting = rewind::destructions(tables)?;
            waiting.retain(|(at_ms, ..)| *at_ms > before.time_ms);
        }
        Ok(Self { before, waiting })
    }

    /// Writes the cluster record, accounts for a gap, and forgets expired requests.
    pub(crate) fn finish(self, tables: &mut Transaction<'_>, mut cluster: ClusterRecord) -> Result<(), StoreFault> {
        let Self { before, waiting } = self;
        if !Rules::of(before.state_version)?.tracks_time {
            // Earlier state versions did not record which requests they forgot, so assume any that has expired.
            if before.started && Rules::of(cluster.state_version).is_ok_and(|rules| rules.tracks_time) {
                let forgotten = Forgotten::until(cluster.time_ms);
                tables.put(schema::clock(), &ClockRecord { forgotten, ..ClockRecord::default() });
            }
            tables.put(schema::cluster(), &cluster);
            return crate::state::forget_expired(tables, cluster.time_ms).map(drop);
        }
        let stored = ClockRecord::read(tables)?;
        let mut clock = stored.clone();
        clock.unconfirmed_ms = clock.unconfirmed_ms.saturating_add(clock.unconfirmed(&before, cluster.time_ms));
        if gap_ms(&before, cluster.time_ms) > 0 {
            let shift = Shift::gap(before.time_ms, cluster.time_ms);
            for (at_ms, key, number) in waiting {
                rewind::move_destruction(tables, &key, number, at_ms, shift.apply(at_ms))?;
            }
            crate::state::backup::backups::retime(tables, shift)?;
            crate::state::keys::deletion::retime(tables, shift)?;
        }
        // Only `TimeCommand::Set` writes this row during an entry.
        if !tables.written(schema::CLUSTER).is_empty() {
            cluster.time_ms = records::cluster(tables)?.time_ms;
        }
        tables.put(schema::cluster(), &cluster);
        for expires_ms in crate::state::forget_expired(tables, cluster.time_ms.saturating_sub(clock.unconfirmed_ms))? {
            clock.forgotten.insert(expires_ms);
        }
        if clock != stored {
            tables.put(schema::clock(), &clock);
        }
        Ok(())
    }
}

/// Whether a request sets the time, or approves, rejects or withdraws a proposal to do so. Its validity period is not
/// checked against state time.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn is_correction(tables: &impl Tables, body: &RequestBody<Command>) -> Result<bool, StoreFault> {
    let Some(digest) = body.action.proposal() else { return Ok(sets_time(&body.action)) };
    let proposal: Option<ProposalRecord> = read(tables, &schema::proposal(&digest))?;
    Ok(proposal.is_some_and(|proposal| proposal.request.unverified_body().is_ok_and(|body| sets_time(&body.action))))
}

fn sets_time(command: &Command) -> bool {
    matches!(command, Command::Time(TimeCommand::Set { .. }))
}

/// Checks that a request without a record is valid now, and cannot be one that ran and was forgotten.
pub(crate) fn check_time(
    tables: &impl Tables,
    cluster: &ClusterRecord,
    request: &VerifiedRequest<Command>,
) -> Result<Result<(), Refusal>, StoreFault> {
    let body = request.body();
    if let Err(refusal) = request.check_time(cluster.time_ms) {
        return Ok(Err(refusal));
    }
    let ClockRecord { token, forgotten, .. } = ClockRecord::read(tables)?;
    if !forgotten.covers(body.expires_ms) || body.context.get(AFTER_SET_TIME) == Some(&token) {
        return Ok(Ok(()));
    }
    let message = format!(
        "state time was set back over this period, so this request could be a replay: repeat it with \
         `--context {AFTER_SET_TIME}={token}`"
    );
    Ok(Err(Refusal::new(ErrorCode::RequestReplayed, message)))
}

impl Handler for TimeCommand {
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
        let &Execution { cluster, request, .. } = cx;
        let (time_ms, state_ms, sequence) = match *self {
            Self::Set { time_ms, state_ms, sequence } => (time_ms, state_ms, sequence),
            Self::Show => return cx.refuse_as_read(),
        };
        // Nodes compare the validity period with their clocks.
        if request.check_time(time_ms).is_err() {
            return refuse(ErrorCode::InvalidArgument, "the time to set lies outside the request's validity period");
        }
        let mut clock = ClockRecord::read(tables)?;
        // In the entry that ends a gap, waiting destructions would look due.
        let has_moved = cluster.time_ms.abs_diff(state_ms) > CLOCK_STEP_MS
            || gap_ms(&records::cluster(tables)?, cluster.time_ms) > 0;
        if sequence != clock.sequence || has_moved {
            return refuse(
                ErrorCode::WrongState,
                "the cluster's time has changed since this request was made: repeat it",
            );
        }
        if state_ms.min(cluster.time_ms) > time_ms.saturating_add(ENTRY_AHEAD_MS) {
            let rewound = ClusterRecord { time_ms, ..cluster.clone() };
            rewind::tables(tables, Shift::rewind(cluster.time_ms, time_ms, clock.unconfirmed_ms), &rewound)?;
            sessions::store::rewind(tables, cx.index, time_ms)?;
            identities::end_overlaps(tables)?;
            tables.put(schema::cluster(), &rewound);
            clock.token = request.digest().to_string().chars().take(16).collect();
        }
        rewind::schedules(tables, time_ms)?;
        clock.sequence = sequence.saturating_add(1);
        clock.confirmed_ms = time_ms;
        clock.unconfirmed_ms = 0;
        tables.put(schema::clock(), &clock);
        Ok(Change::TimeSet)
    }

    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        match self {
            Self::Show => Ok(encode(&view(tables)?)),
            Self::Set { .. } => cx.not_from_tables(),
        }
    }

    fn on_restore(&self, _: &mut Updater<'_>, _: &Executed<'_>) {
        match self {
            // A restored cluster has its own time.
            Self::Show | Self::Set { .. } => {}
        }
    }
}
