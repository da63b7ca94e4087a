//! Who holds the shares of a new key version, where the caller leaves that open.
//!
//! The order is a rendezvous hash: a member's weight for a key is `SHA-256("symbolon/roster/v1", key name, node id)`, and the
//! lowest weights come first: the lowest of each zone, then the second of each, and so on, so that no zone has more shares of a key than
//! it must. So the keys of a large cluster spread evenly, and a member that joins or leaves moves few of them. Members that can
//! be reached come before those that cannot.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::genesis::Member;
use symbolon_protocol::id::{Digest, Name, NodeId, Threshold};
use symbolon_protocol::identity::tagged_hash;
use symbolon_protocol::limits;
use symbolon_protocol::request::{Quorum, RosterPlan};
use symbolon_protocol::suite::KeySuite;

/// A caller's choices about the holders of a key. Every field is optional.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PlanOptions {
    /// The threshold; by default floor(n/2) + 1, or that of the previous version.
    pub threshold: Option<usize>,
    /// The holders by name or number, in this order and without spares. By default they are chosen by rendezvous hash,
    /// with spares.
    pub roster: Vec<Name>,
    /// The number of holders, if they are not named; by default all members, up to [`limits::DEFAULT_ROSTER_NODES`].
    pub holders: Option<usize>,
    /// The fraction of a new key's holders that its class requires, used if no threshold is given.
    pub quorum: Option<Quorum>,
}

impl PlanOptions {
    /// These options, with the number of holders that a suite needs if they leave it open. That is 2t-1 for ML-DSA.
    #[doc(hidden)]
    #[must_use]
    pub fn for_suite(&self, suite: KeySuite, members: usize) -> Self {
        let holders = match self.threshold {
            _ if !suite.is_ml_dsa() || self.holders.is_some() => self.holders,
            Some(2) => Some(3),
            Some(3) => Some(members.min(5)),
            // Two thirds of five would be four.
            _ if members >= 5 && self.quorum.is_none_or(|quorum| quorum.of(5) == 3) => Some(5),
            _ => Some(3),
        };
        Self { holders, ..self.clone() }
    }
}

/// Who holds the shares of a version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holders {
    /// The version's roster, in order.
    pub roster: Vec<NodeId>,
    /// Holders needed for a signature.
    pub threshold: Threshold,
}

impl From<&CertificateCore> for Holders {
    fn from(core: &CertificateCore) -> Self {
        Self { roster: core.roster.clone(), threshold: core.threshold }
    }
}

/// The members in their order of preference as holders of a key. A member without a zone counts as a zone of its own.
#[must_use]
pub fn ordered<'a>(
    key: &Name,
    members: impl IntoIterator<Item = (&'a NodeId, &'a Member)>,
    reachable: &BTreeSet<NodeId>,
) -> Vec<NodeId> {
    let mut all: Vec<(NodeId, &str)> = members.into_iter().map(|(node, member)| (*node, &*member.zone)).collect();
    all.sort_by_cached_key(|(node, _)| (!reachable.contains(node), weight(key, *node)));
    let mut of_zone: BTreeMap<&str, usize> = BTreeMap::new();
    let mut place = |zone| {
        let before = of_zone.entry(zone).or_default();
        *before += 1;
        if zone.is_empty() { 1 } else { *before }
    };
    let mut placed: Vec<(usize, NodeId)> = all.into_iter().map(|(node, zone)| (place(zone), node)).collect();
    // Stable: within a place the order stays.
    placed.sort_by_key(|(place, node)| (!reachable.contains(node), *place));
    placed.into_iter().map(|(_, node)| node).collect()
}

fn weight(key: &Name, node: NodeId) -> Digest {
    let mut payload = key.as_str().as_bytes().to_vec();
    payload.extend_from_slice(&node.get().to_be_bytes());
    tagged_hash("symbolon/roster/v1", &payload)
}

/// The plan for a new key.
///
/// # Errors
/// `invalid_argument` when the options do not fit the cluster.
pub fn plan(
    key: &Name,
    members: &BTreeMap<NodeId, Member>,
    options: &PlanOptions,
    reachable: &BTreeSet<NodeId>,
) -> Result<RosterPlan, Refusal> {
    let (roster, spares) = if options.roster.is_empty() {
        let mut all = ordered(key, members, reachable);
        let holders = options.holders.unwrap_or(limits::DEFAULT_ROSTER_NODES);
        if options.holders.is_some_and(|holders| holders > all.len()) {
            let message = format!("the cluster has {} nodes: fewer than {holders} holders", all.len());
            return Err(Refusal::new(ErrorCode::InvalidArgument, message));
        }
        let mut spares = all.split_off(all.len().min(holders));
        spares.truncate(limits::SPARES);
        (all, spares)
    } else {
        (named(members, &options.roster)?, Vec::new())
    };
    let threshold = options.threshold.or_else(|| options.quorum.map(|quorum| quorum.of(roster.len())));
    finish(roster, spares, threshold)
}

/// The plan for a new version of a key: like the version before, with the other members as spares. They also take the
/// places of holders that have left the cluster.
///
/// # Errors
/// `invalid_argument` when the options do not fit the cluster.
pub fn plan_like(
    before: &Holders,
    key: &Name,
    members: &BTreeMap<NodeId, Member>,
    options: &PlanOptions,
    reachable: &BTreeSet<NodeId>,
) -> Result<RosterPlan, Refusal> {
    if !options.roster.is_empty() {
        return plan_move(before, members, options);
    }
    let others = members.iter().filter(|(node, _)| !before.roster.contains(node));
    let mut others = ordered(key, others, reachable).into_iter();
    let roster =
        before.roster.iter().filter_map(|node| if members.contains_key(node) { Some(*node) } else { others.next() });
    let roster = roster.collect();
    finish(roster, others.take(limits::SPARES).collect(), Some(options.threshold.unwrap_or(before.threshold.get())))
}

/// The plan for moving the shares of a version: to the roster that is named, else to the one that it has. Without spares.
///
/// # Errors
/// `invalid_argument` when the options do not fit the cluster.
pub fn plan_move(
    before: &Holders,
    members: &BTreeMap<NodeId, Member>,
    options: &PlanOptions,
) -> Result<RosterPlan, Refusal> {
    let roster = if options.roster.is_empty() { before.roster.clone() } else { named(members, &options.roster)? };
    // Another roster has another natural threshold; the old one is kept where it still means something.
    let kept = (roster.len() == before.roster.len()).then(|| before.threshold.get());
    finish(roster, Vec::new(), options.threshold.or(kept))
}

/// Members by their names or, where no member has such a name, by their numbers.
///
/// # Errors
/// `invalid_argument` naming the node that is not a member.
pub fn named(members: &BTreeMap<NodeId, Member>, names: &[Name]) -> Result<Vec<NodeId>, Refusal> {
    let numbered = |name: &Name| {
        let id = name.as_str().parse().ok().and_then(NodeId::new)?;
        members.contains_key(&id).then_some(id)
    };
    names
        .iter()
        .map(|name| {
            let found = members.iter().find(|(_, member)| member.name == *name).map(|(id, _)| *id);
            found.or_else(|| numbered(name)).ok_or_else(|| {
                let known: Vec<&str> = members.values().map(|member| member.name.as_str()).collect();
                let message = format!("the cluster has no node `{name}`; its nodes are {}", known.join(", "));
                Refusal::new(ErrorCode::InvalidArgument, message)
            })
        })
        .collect()
}

fn finish(roster: Vec<NodeId>, spares: Vec<NodeId>, threshold: Option<usize>) -> Result<RosterPlan, Refusal> {
    let n = roster.len();
    let threshold = match threshold {
        Some(t) => Threshold::new(t, n),
        None => Threshold::default_for(n),
    }
    .ok_or_else(|| {
        let message = match threshold {
            Some(t) => format!("threshold {t} does not fit a roster of {n}: it must be between 2 and {n}"),
            None => format!("a roster of {n} is too small: at least 2 nodes hold shares"),
        };
        Refusal::new(ErrorCode::InvalidArgument, message)
    })?;
    let plan = RosterPlan { roster, spares, threshold };
    plan.check()?;
    Ok(plan)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests {
    use super::*;
    use crate::trust::tests::{genesis, name};

    fn nodes(numbers: &[u16]) -> Vec<NodeId> {
        numbers.iter().map(|number| NodeId::new(*number).unwrap()).collect()
    }

    /// Members 1 to `count`, in the zones that `zone` says.
    fn members(count: u16, zone: impl Fn(u16) -> String) -> BTreeMap<NodeId, Member> {
        let one = genesis().members.into_values().next().unwrap();
        let member = |number| (NodeId::new(number).unwrap(), Member { zone: zone(number), ..one.clone() });
        (1..=count).map(member).collect()
    }

    #[test]
    fn the_order_depends_on_key_and_members_only() {
        let mut members = members(9, |_| String::new());
        let all: BTreeSet<NodeId> = members.keys().copied().collect();
        let order = ordered(&name("release"), &members, &all);
        assert_eq!(ordered(&name("release"), members.iter().rev(), &all), order);
        assert_ne!(ordered(&name("another"), &members, &all), order);
        // A member that leaves moves nobody else.
        let gone = *order.get(4).unwrap();
        members.remove(&gone);
        let left: Vec<NodeId> = order.iter().copied().filter(|node| *node != gone).collect();
        assert_eq!(ordered(&name("release"), &members, &all), left);
    }

    #[test]
    fn shares_spread_over_zones() {
        let members = members(9, |number| format!("zone{}", number % 3));
        let zones = |nodes: &[NodeId]| nodes.iter().map(|node| members[node].zone.clone()).collect::<BTreeSet<_>>();
        let all: BTreeSet<NodeId> = members.keys().copied().collect();
        let mut held: BTreeMap<NodeId, usize> = BTreeMap::new();
        for number in 0..300 {
            let options = PlanOptions { holders: Some(3), ..PlanOptions::default() };
            let plan = plan(&name(&format!("key{number}")), &members, &options, &all).unwrap();
            assert_eq!((zones(&plan.roster).len(), plan.roster.len(), plan.threshold.get()), (3, 3, 2));
            assert_eq!(zones(&plan.spares[..3]).len(), 3, "spares too");
            plan.roster.iter().for_each(|node| *held.entry(*node).or_default() += 1);
        }
        assert!(held.len() == 9 && held.values().all(|keys| (50..200).contains(keys)), "{held:?}");
        // A zone that is out of reach comes last, whole.
        let reachable = all.iter().copied().filter(|node| members[node].zone != "zone1").collect();
        let order = ordered(&name("release"), &members, &reachable);
        assert_eq!((zones(&order[..2]).len(), zones(&order[6..]).len()), (2, 1));
        let options = PlanOptions { holders: Some(10), ..PlanOptions::default() };
        let refusal = plan(&name("release"), &members, &options, &all).unwrap_err();
        assert!(refusal.message.contains("fewer than 10"), "{refusal}");
    }

    #[test]
    fn the_weight_is_what_the_specification_says() {
        use sha2::{Digest as _, Sha256};
        let tag = "symbolon/roster/v1";
        let hash =
            Sha256::new().chain_update([0, 0, 0, 18]).chain_update(tag).chain_update("release").chain_update([0, 3]);
        assert_eq!(weight(&name("release"), NodeId::new(3).unwrap()).as_bytes().as_slice(), hash.finalize().as_slice());
    }

    #[test]
    fn reachable_members_come_first() {
        let reachable: BTreeSet<NodeId> = nodes(&[2, 4]).into_iter().collect();
        let order = ordered(&name("release"), &members(5, |_| String::new()), &reachable);
        let first: BTreeSet<NodeId> = order.iter().copied().take(2).collect();
        assert_eq!(first, reachable);
        assert_eq!(order.len(), 5);
    }

    #[test]
    fn default_and_named_rosters() {
        let members = genesis().members;
        let none = BTreeSet::new();
        let default = plan(&name("release"), &members, &PlanOptions::default(), &none).unwrap();
        assert_eq!((default.roster.len(), default.spares.len(), default.threshold.get()), (3, 0, 2));
        let options =
            PlanOptions { threshold: None, roster: vec![name("node3"), name("node1")], ..PlanOptions::default() };
        let two = plan(&name("release"), &members, &options, &none).unwrap();
        assert_eq!((two.roster, two.threshold.get()), (nodes(&[3, 1]), 2));
        for (threshold, roster) in [(Some(4), vec![]), (Some(1), vec![]), (None, vec!["node1"]), (None, vec!["node9"])]
        {
            let options =
                PlanOptions { threshold, roster: roster.into_iter().map(name).collect(), ..PlanOptions::default() };
            let refusal = plan(&name("release"), &members, &options, &none).unwrap_err();
            assert_eq!(refusal.code, ErrorCode::InvalidArgument);
        }
        let twice =
            PlanOptions { threshold: None, roster: vec![name("node1"), name("node1")], ..PlanOptions::default() };
        assert!(plan(&name("release"), &members, &twice, &none).unwrap_err().message.contains("twice"));
    }

    #[test]
    fn members_are_named_by_name_or_number() {
        let members = genesis().members;
        assert_eq!(named(&members, &[name("3"), name("node1")]), Ok(nodes(&[3, 1])));
        for stranger in ["4", "0", "65536", "node4"] {
            assert!(named(&members, &[name(stranger)]).unwrap_err().message.contains(stranger), "{stranger}");
        }
    }

    #[test]
    fn shares_move_where_the_options_say() {
        let before = Holders { roster: nodes(&[3, 1]), threshold: Threshold::new(2, 2).unwrap() };
        let members = genesis().members;
        let move_to = |threshold, roster: &[&str]| {
            let roster = roster.iter().copied().map(name).collect();
            plan_move(&before, &members, &PlanOptions { threshold, roster, ..PlanOptions::default() })
        };
        let same = move_to(None, &[]).unwrap();
        assert_eq!((same.roster, same.spares, same.threshold), (before.roster.clone(), vec![], before.threshold));
        let more = move_to(None, &["node1", "node2", "node3"]).unwrap();
        assert_eq!((more.roster, more.threshold.get()), (nodes(&[1, 2, 3]), 2));
        assert_eq!(move_to(Some(3), &["1", "2", "3"]).unwrap().threshold.get(), 3);
        for refused in [move_to(Some(3), &[]), move_to(None, &["node1"]), move_to(None, &["node1", "1"])] {
            assert_eq!(refused.unwrap_err().code, ErrorCode::InvalidArgument);
        }
    }

    #[test]
    fn a_new_version_keeps_roster_and_threshold() {
        let before = Holders { roster: nodes(&[2, 3]), threshold: Threshold::new(2, 2).unwrap() };
        let members = genesis().members;
        let none = BTreeSet::new();
        let plan = plan_like(&before, &name("release"), &members, &PlanOptions::default(), &none).unwrap();
        assert_eq!((plan.roster, plan.spares, plan.threshold.get()), (nodes(&[2, 3]), nodes(&[1]), 2));
        let with_departed = Holders { roster: nodes(&[9, 3]), ..before.clone() };
        let plan = plan_like(
            &with_departed,
            &name("release"),
            &members,
            &PlanOptions::default(),
            &nodes(&[2]).into_iter().collect(),
        );
        assert_eq!(plan.map(|plan| (plan.roster, plan.spares)), Ok((nodes(&[2, 3]), nodes(&[1]))));
        let three = PlanOptions {
            threshold: Some(3),
            roster: vec![name("node1"), name("node2"), name("node3")],
            ..PlanOptions::default()
        };
        let plan = plan_like(&before, &name("release"), &members, &three, &none).unwrap();
        assert_eq!((plan.roster.len(), plan.spares.len(), plan.threshold.get()), (3, 0, 3));
    }
}
