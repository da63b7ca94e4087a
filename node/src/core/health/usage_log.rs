//! Alarms for a usage log that is filling up, and the cause for one that is full.

use symbolon_protocol::events::Kind;
use symbolon_protocol::events::alarm::Alarm;
use symbolon_protocol::readiness::{Cause, USAGE_LOG_FULL};

use crate::core::holder::usage::FULL_ADVICE;

/// The percentages that raise an alarm.
const LEVELS: [u64; 2] = [80, 95];

/// One alarm for each level that a node's log has reached, lowest first.
pub(super) fn alarms(node: &str, (bytes, max): (u64, u64)) -> impl Iterator<Item = Alarm> {
    let percent = bytes.saturating_mul(100) / max.max(1);
    LEVELS.into_iter().filter(move |level| percent >= *level).map(move |level| {
        let text =
            format!("the usage log of {node} is over {level} %, and signing stops when it is full: {FULL_ADVICE}");
        Alarm::new(Kind::ClusterWarning, format!("usage-log-{level}/{node}"), text)
    })
}

/// The cause for which a node with this log is not ready, if it is full.
pub(super) fn cause(node: &str, (bytes, max): (u64, u64)) -> Option<Cause> {
    let detail = || format!("the usage log of {node} has reached its limit of {} MiB, so it does not sign", max >> 20);
    (bytes >= max).then(|| Cause::new(USAGE_LOG_FULL, detail(), FULL_ADVICE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_level_is_an_alarm_of_its_own() {
        let about = |bytes| alarms("a", (bytes, 1_000)).map(|alarm| alarm.about).collect::<Vec<_>>().join(" ");
        assert_eq!([799, 800, 950].map(about), ["", "usage-log-80/a", "usage-log-80/a usage-log-95/a"]);
    }
}
