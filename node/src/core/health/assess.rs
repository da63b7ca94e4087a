//! Turns a node's vitals into the problems that every report shows. It does no I/O.

use symbolon_protocol::limits;
use symbolon_protocol::readiness::span;

use super::round_trip;
use super::vitals::{Departed, Peer, Vitals};
use crate::core::conditions::{Condition, Problem, listed};

/// An expired lease becomes a failure at this multiple of its staleness bound.
const LEASE_FAIL_FACTOR: u64 = 10;
const SECRETS_WARN_PERCENT: u64 = 75;
const OPEN_FILES_PERCENT: u64 = 90;

impl Vitals {
    /// Every condition that holds, root causes first.
    pub(super) fn problems(&self) -> Vec<Problem> {
        let own = [lease, lag, open_files, overload, unreadable_shares, worn_shares]
            .into_iter()
            .filter_map(|find| find(self));
        let shared = [unconfirmed_time, clock_skew, round_trip::problem, voters, secrets, login_roles];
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
    let detail = format!("{} has made more signatures with one P-256 version than is advised", vitals.name);
    Problem::new(Condition::SharesWorn, detail).of_keys(vitals.ecdsa.worn.iter().cloned())
}

fn unconfirmed_time(vitals: &Vitals) -> Option<Problem> {
    let detail = format!("state time skipped {}, through downtime or a wrong clock", span(vitals.unconfirmed_ms));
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
        .then(|| Problem::new(Condition::VotersChanging, "a change of the voters is not through"))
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
        vitals.ecdsa.unpaired.contains(&peer.id).then(|| {
            Problem::new(Condition::PairingFails, format!("the set-up for ECDSA between {me} and {name} keeps failing"))
        }),
    ];
    all.into_iter().flatten().map(|problem| problem.on(peer.id, name)).collect()
}

fn leaked_shares(Departed { id, name, leaked, open, keys }: &Departed) -> Problem {
    let detail = format!("{name} left with shares of {leaked} key versions, of which {open} still count");
    Problem { keys: keys.clone(), ..Problem::new(Condition::SharesLeaked, detail).on(*id, name) }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
