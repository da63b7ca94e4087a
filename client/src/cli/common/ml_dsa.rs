//! What people are told about ML-DSA keys, whose pieces no refresh ever replaces.

use symbolon_client::{Client, KeySuite, PlanOptions};
use symbolon_protocol::id::{NodeId, Threshold};
use symbolon_protocol::internal::ml_dsa::is_trusted;
use symbolon_protocol::internal::seats::SeatHistory;
use symbolon_protocol::request::RosterPlan;
use symbolon_protocol::state::view::{KeyView, VersionView};

use super::names::{counted, node_names};
use super::out::Out;

/// Said wherever such a key is made or shown.
pub(crate) fn never_refreshed(threshold: Threshold) -> String {
    format!("never refreshed: whoever gets {threshold} seats, at any times and from any disks, has the key")
}

/// For the commands that make a key without `key create`.
pub(crate) fn advise(out: &Out, suite: KeySuite, threshold: Threshold) {
    if !suite.spec().is_refreshable {
        out.note(&never_refreshed(threshold));
        suite.spec().preview.iter().for_each(|notice| out.note(notice));
    }
}

/// Says why a new key is shared 2 of 3, if nobody asked for that and the cluster has the nodes for 3 of 5.
pub(crate) fn note_shape(out: &Out, client: &Client, options: &PlanOptions, plan: &RosterPlan) {
    let is_open = options.threshold.is_none() && options.holders.is_none() && options.roster.is_empty();
    if is_open && plan.roster.len() == 3 && client.trust().membership().members.len() >= 5 {
        out.warn(
            "the key is shared 2 of 3, since 3 of 5 falls short of the quorum of its class. So two nodes have the key: for \
             three, give --threshold 3, or another --class if the cluster's rules refuse that",
        );
    }
}

/// The former holders of a version, and what is left of its threshold.
pub(crate) fn history(client: &Client, history: &SeatHistory, key: &KeyView, version: &VersionView) -> Vec<String> {
    let names = |nodes: &[NodeId]| node_names(client, nodes).join(", ");
    let former = Vec::from_iter(history.seats.keys().copied().filter(|node| !version.roster.contains(node)));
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
    let advice = match is_trusted(version.state) {
        true if key.current == Some(version.number) => "; rotate it",
        true => "; revoke this version once verifiers have its successor",
        false => "",
    };
    former.into_iter().chain(loss.map(|loss| format!("{loss}{advice}"))).collect()
}
