//! Decides whether a jump of the wall clock is real.

use std::sync::Arc;
use std::time::Duration;

use symbolon_protocol::error::Refusal;
use symbolon_protocol::internal::duration::format_rounded;
use symbolon_protocol::limits::{CLOCK_PAUSE_MS, CLOCK_SETTLE_MS, CLOCK_STEP_MS};
use symbolon_protocol::membership::is_majority;
use symbolon_protocol::state::clock::ClockRecord;

use super::replica::Replica;
use crate::core::clock::Jump;
use crate::core::context::OrStop as _;
use crate::core::types::Platform;

const INTERVAL: Duration = Duration::from_millis(250);

/// What the cluster says about the time.
struct Evidence {
    state_ms: u64,
    /// The time that an administrator last set.
    confirmed_ms: u64,
    /// Whether a majority of the voters, not counting this node, use the time that its wall clock shows.
    peers_agree: bool,
}

/// Returns the reason to follow a jump of the wall clock, or `None` to keep the previous time.
fn reason_to_follow(jump: Jump, evidence: &Evidence) -> Option<&'static str> {
    if evidence.peers_agree {
        Some("a majority of the voters has the new time")
    } else if jump.wall_ms <= evidence.state_ms.max(evidence.confirmed_ms).saturating_add(CLOCK_STEP_MS) {
        Some("the cluster has the new time")
    } else if jump.ahead_ms() <= CLOCK_PAUSE_MS && jump.lasted_ms >= CLOCK_SETTLE_MS {
        Some("it has lasted, as after a pause of the machine")
    } else {
        None
    }
}

/// Watches the wall clock until the node stops, and follows a jump once there is evidence that it is real.
pub(crate) async fn run<P: Platform>(replica: Arc<Replica<P>>) {
    let clock = &replica.cx.clock;
    let mut reported = false;
    loop {
        let Ok(clocks) = replica.clocks() else { return };
        clock.note_state_time(clocks.state_ms);
        P::sleep(INTERVAL).await;
        let Some(jump) = clock.jump() else {
            if std::mem::take(&mut reported) {
                tracing::info!("the system clock is correct again");
            }
            continue;
        };
        let Ok(evidence) = evidence(&replica, jump) else { return };
        let by = format_rounded(jump.ahead_ms());
        if let Some(reason) = reason_to_follow(jump, &evidence) {
            clock.accept(jump);
            reported = false;
            tracing::warn!(%by, reason, "following a forward jump of the system clock");
        } else if !std::mem::replace(&mut reported, true) {
            tracing::error!(%by, "the system clock jumped forward: this node keeps its previous time and does not sign");
        }
    }
}

fn evidence<P: Platform>(replica: &Replica<P>, jump: Jump) -> Result<Evidence, Refusal> {
    let voters = replica.members.voters();
    let reports = voters.iter().filter_map(|node| replica.peers.last_report(*node));
    let agreeing = reports.filter(|report| report.status.time_ms.abs_diff(jump.wall_ms) <= CLOCK_STEP_MS).count();
    let confirmed_ms = ClockRecord::read(&replica.cx.tables()).or_stop(&replica.cx)?.confirmed_ms;
    Ok(Evidence {
        state_ms: replica.clocks()?.state_ms,
        confirmed_ms,
        peers_agree: is_majority(agreeing, voters.len()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jump_is_followed_only_on_evidence() {
        const NOW: u64 = 1_800_000_000_000;
        let follows = |ahead_ms, lasted_ms, state_ms, peers_agree| {
            let jump = Jump { wall_ms: NOW + ahead_ms, now_ms: NOW, lasted_ms };
            reason_to_follow(jump, &Evidence { state_ms, confirmed_ms: 0, peers_agree }).is_some()
        };
        let pause = CLOCK_PAUSE_MS;
        let far = CLOCK_PAUSE_MS + 1;
        assert!(!follows(far, u64::MAX, NOW, false));
        assert!(follows(far, 0, NOW, true));
        assert!(!follows(pause, CLOCK_SETTLE_MS - 1, NOW, false) && follows(pause, CLOCK_SETTLE_MS, NOW, false));
    }
}
