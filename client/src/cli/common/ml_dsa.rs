//! What people are told about ML-DSA keys, whose pieces no refresh ever replaces.

use symbolon_client::{Client, KeySuite};
use symbolon_protocol::id::{NodeId, Threshold};
use symbolon_protocol::internal::seats::SeatHistory;

use super::names::{counted, node_names};
use super::out::Out;

/// Said wherever such a key is made or shown.
pub(crate) fn never_refreshed(threshold: Threshold) -> String {
    format!("never refreshed: whoever gets {threshold} seats, at any times and from any disks, has the key")
}

/// For the commands that make a key without `key create`.
pub(crate) fn advise(out: &Out, suite: KeySuite, threshold: Threshold) {
    if suite.is_ml_dsa() {
        out.note(&never_refreshed(threshold));
        suite.spec().preview.iter().for_each(|notice| out.note(notice));
    }
}

/// The former holders of a version, and what is left of its threshold.
pub(crate) fn history(client: &Client, history: &SeatHistory, roster: &[NodeId]) -> Vec<String> {
    let names = |nodes: &[NodeId]| node_names(client, nodes).join(", ");
    let former = Vec::from_iter(history.seats.keys().copied().filter(|node| !roster.contains(node)));
    let lost = names(&Vec::from_iter(history.lost.iter().copied()));
    let loss = match history.margin() {
        _ if !history.has_lost_seats() => None,
        _ if history.is_restored => Some("restored: the disks of the earlier cluster may hold the key".to_owned()),
        0 => Some(format!("the lost seats of {lost} are enough for the key")),
        left => {
            Some(format!("with the lost seats of {lost}, an attacker needs only {}", counted(left as u64, "holder")))
        }
    };
    let former = (!former.is_empty()).then(|| format!("formerly held by {}", names(&former)));
    former.into_iter().chain(loss.map(|loss| format!("{loss}; rotate it"))).collect()
}
