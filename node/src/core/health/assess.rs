//! Turns a node's vitals into the problems that every report shows. It does no I/O.

use symbolon_protocol::date::DAY_MS;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::internal::duration::format_rounded;
use symbolon_protocol::limits;

use super::round_trip;
use super::vitals::{Departed, Peer, Vitals};
use crate::core::conditions::{Condition, Problem, listed};
use crate::core::consensus::sightings::RESTART_WINDOW_MS;

/// An expired lease becomes a failure at this multiple of its staleness bound.
const LEASE_FAIL_FACTOR: u64 = 10;
const SECRETS_WARN_PERCENT: u64 = 75;
const OPEN_FILES_PERCENT: u64 = 90;
/// How long a repair is reported. It may be the first sign of a failing disk.
const REPAIR_REPORTED_MS: u64 = DAY_MS;

impl Vitals {
    /// Every condition that holds, root causes first.
    pub(super) fn problems(&self) -> Vec<Problem> {
        let own = [lease, lag, damage, repair, changed_files, open_files, overload, unreadable_shares, worn_shares]
            .into_iter()
            .filter_map(|find| find(self))
            .chain(false_partial(self.me, &self.name, self));
        let shared = [unconfirmed_time, clock_skew, round_trip::problem, voters, secrets, login_roles, mounts, restore];
        (self.readiness.iter().cloned())
            .chain(own.map(|problem| problem.on(self.me, &self.name)))
            .chain(shared.into_iter().filter_map(|find| find(self)))
            .chain(self.peers.iter().flat_map(|peer| of_peer(peer, self)))
            .chain(self.departed.iter().map(leaked_shares))
            .chain(self.keys.problems(self.now_ms))
            .collect()
    }
}

fn lease(vitals: &Vitals) -> Option<Problem> {
    let lease = &vitals.lease;
    let allowed_ms = vitals.lease.staleness_ms?;
    // A recently expired lease is renewed on demand.
    let is_recent = lease.age_ms.is_some_and(|age_ms| age_ms < allowed_ms.saturating_mul(LEASE_FAIL_FACTOR));
    Some(Problem::new(Condition::LeaseExpired, lease.not_fresh.clone()?).failing_if(!is_recent))
}

fn lag(vitals: &Vitals) -> Option<Problem> {
    let behind = vitals.behind.filter(|behind| *behind > limits::LAG_WARN_ENTRIES)?;
    let detail = format!("{} is {behind} entries behind the leader", vitals.name);
    Some(Problem::new(Condition::Lagging, detail).failing_if(behind > limits::LAG_FAIL_ENTRIES))
}

fn damage(vitals: &Vitals) -> Option<Problem> {
    let detail = format!("the disk of {} is damaged: {}", vitals.name, vitals.disk.damage.as_ref()?);
    Some(Problem::new(Condition::StoreDamaged, detail).failing_if(true))
}

fn repair(vitals: &Vitals) -> Option<Problem> {
    let repair = vitals.disk.last_repair.as_ref()?;
    let detail = format!("{} found damage on its disk, and repaired it: {}", vitals.name, repair.what);
    (vitals.now_ms.saturating_sub(repair.time_ms) < REPAIR_REPORTED_MS)
        .then(|| Problem { weight: vitals.disk.repairs, ..Problem::new(Condition::DiskRepaired, detail) })
}

fn changed_files(vitals: &Vitals) -> Option<Problem> {
    let files = &vitals.disk.changed_files;
    let detail =
        format!("{} needs files to start that are changed, invalid or gone: {}", vitals.name, listed(files.iter()));
    (!files.is_empty()).then(|| Problem::new(Condition::FilesChanged, detail))
}

fn open_files(vitals: &Vitals) -> Option<Problem> {
    let (used, allowed) = vitals.open_files?;
    let detail = format!("{} has {used} files open, and accepts no connection at {allowed}", vitals.name);
    (used.saturating_mul(100) >= allowed.saturating_mul(OPEN_FILES_PERCENT))
        .then(|| Problem::new(Condition::OpenFiles, detail).failing_if(true))
}

fn overload(vitals: &Vitals) -> Option<Problem> {
    let detail =
        format!("{} has rejected requests within the last minute, because too many were in flight", vitals.name);
    vitals.is_overloaded.then(|| Problem::new(Condition::Overloaded, detail))
}

fn unreadable_shares(vitals: &Vitals) -> Option<Problem> {
    let detail = format!("{} cannot unseal its share", vitals.name);
    Problem::new(Condition::SharesUnreadable, detail).failing_if(true).of_keys(vitals.unreadable.iter().cloned())
}

fn worn_shares(vitals: &Vitals) -> Option<Problem> {
    let detail = format!("{} has made more signatures with one P-256 or ML-DSA version than is advised", vitals.name);
    Problem::new(Condition::SharesWorn, detail).of_keys(vitals.ecdsa.worn.iter().cloned())
}

fn unconfirmed_time(vitals: &Vitals) -> Option<Problem> {
    let detail =
        format!("state time skipped {}, through downtime or a wrong clock", format_rounded(vitals.unconfirmed_ms));
    (vitals.unconfirmed_ms > limits::UNCONFIRMED_WARN_MS).then(|| Problem::new(Condition::TimeUnconfirmed, detail))
}

fn clock_skew(vitals: &Vitals) -> Option<Problem> {
    let far = Vec::from_iter(vitals.clock_offsets().filter(|(_, ms)| ms.unsigned_abs() > limits::CLOCK_WARN_MS));
    let worst = far.iter().map(|(_, ms)| ms.unsigned_abs()).max()?;
    let offsets = listed(far.iter().map(|(name, ms)| {
        format!("{name} is {:.1} s {}", ms.unsigned_abs() as f64 / 1000.0, if *ms < 0 { "behind" } else { "ahead" })
    }));
    let detail = format!("compared with the clock of {}, {offsets}", vitals.name);
    Some(Problem::new(Condition::ClockSkew, detail).failing_if(worst > limits::ENTRY_AHEAD_MS))
}

fn voters(vitals: &Vitals) -> Option<Problem> {
    (!vitals.are_voters_settled)
        .then(|| Problem::new(Condition::VotersChanging, "a change of the voters has not completed"))
}

fn secrets(vitals: &Vitals) -> Option<Problem> {
    let percent = vitals.secrets_percent();
    let detail = format!("secrets take {percent} % of their {} MiB", limits::SECRETS_BYTES >> 20);
    (percent > SECRETS_WARN_PERCENT).then(|| Problem::new(Condition::SecretsQuota, detail))
}

/// The roles are not named, because not every reader may list them.
fn login_roles(vitals: &Vitals) -> Option<Problem> {
    let detail = match vitals.roles_without_broker {
        0 => return None,
        1 => "1 login role has no broker, and admits nobody".to_owned(),
        count => format!("{count} login roles have no broker, and admit nobody"),
    };
    Some(Problem::new(Condition::RolesWithoutBroker, detail))
}

/// The mounts are not named, because a tenant's client may not know of others.
fn mounts(vitals: &Vitals) -> Option<Problem> {
    let detail = match vitals.missing_mount_keys {
        0 => return None,
        1 => "the key of a PKI or SSH mount does not exist, so that mount signs nothing".to_owned(),
        count => format!("{count} keys of PKI or SSH mounts do not exist, so those mounts sign nothing"),
    };
    Some(Problem::new(Condition::MountKeyMissing, detail))
}

fn restore(vitals: &Vitals) -> Option<Problem> {
    vitals.is_restore_incomplete.then(|| Problem::new(Condition::RestoreIncomplete, "the restore has left steps to do"))
}

fn of_peer(peer: &Peer, vitals: &Vitals) -> Vec<Problem> {
    let name = &peer.name;
    let me = &vitals.name;
    let failure = |condition, detail: String| Problem::new(condition, detail).failing_if(true);
    let all = [
        (!peer.reachable).then(|| failure(Condition::MemberUnreachable, format!("{name} cannot be reached from {me}"))),
        peer.quarantined.then(|| {
            let detail = format!("{name} is quarantined: its store went back in time, or it runs twice");
            failure(Condition::MemberQuarantined, detail)
        }),
        peer.crash_loop.map(|starts| {
            let detail = format!("{name} has started {starts} times within {}", format_rounded(RESTART_WINDOW_MS));
            Problem::new(Condition::MemberRestarting, detail)
        }),
        peer.is_duplicated.then(|| {
            let detail = format!("a second process with the identity of {name}, and an older store, is calling {me}");
            failure(Condition::MemberDuplicated, detail)
        }),
        peer.blamed.map(|blamed| {
            let kind = blamed.kind;
            let times = blamed.count;
            let detail = format!("{name} provably broke the signing protocol, {times} times so far; last: {kind}");
            Problem { weight: times, ..Problem::new(Condition::MemberBlamed, detail) }
        }),
        peer.equivocated_at.map(|index| {
            let detail = format!("{name} signed two histories at index {index}, so {me} ignores what it says");
            failure(Condition::MemberEquivocated, detail)
        }),
        peer.diverged_at.map(|index| {
            Problem::new(Condition::MemberDiverged, format!("{name} has another history than {me} at index {index}"))
        }),
        vitals.ecdsa.banned.contains(&peer.id).then(|| {
            failure(Condition::MemberBanned, format!("{name} failed a check of ECDSA signing, so {me} has banned it"))
        }),
        false_partial(peer.id, name, vitals),
        vitals.ecdsa.unpaired.contains(&peer.id).then(|| {
            Problem::new(Condition::PairingFails, format!("the set-up for ECDSA between {me} and {name} keeps failing"))
        }),
    ];
    all.into_iter().flatten().map(|problem| problem.on(peer.id, name)).collect()
}

/// A coordinator can also find its own partial signature false.
fn false_partial(holder: NodeId, name: &str, vitals: &Vitals) -> Option<Problem> {
    vitals.rsa_suspects.contains(&holder).then(|| {
        let detail = format!("{name} gave an RSA partial signature that contradicts those of other holders");
        Problem::new(Condition::FalsePartial, detail)
    })
}

fn leaked_shares(Departed { id, name, leaked, open, keys }: &Departed) -> Problem {
    let detail = format!("{name} left with shares of {leaked} key versions, of which {open} still count");
    Problem { keys: keys.clone(), ..Problem::new(Condition::SharesLeaked, detail).on(*id, name) }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
