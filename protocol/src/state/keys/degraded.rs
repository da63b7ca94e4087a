//! Degraded operations: key generation and resharing without some nodes of the roster (`docs/spec/redistribute.md`).
//!
//! The certificate names only the nodes that took part, so every release can verify it. The others are *awaited*: they
//! are recorded as stale, and healing adds each to the roster when it asks for a share. The threshold never changes.
//!
//! A request names the absent nodes in a signed attribute. It remains an ordinary `create key`, `rotate key` or
//! `reshare key`, so stored policies and approvals apply to it, and clients of every release can read it.

use std::collections::BTreeSet;

use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::NodeId;
use crate::command::request::RequestBody;
pub use crate::format::v2::absent::{ABSENT, attribute, declared};
use crate::model::roster::RosterPlan;
use crate::model::suite::KeySuite;
use crate::state::records::VersionRecord;
use crate::state::rules::Rules;
use crate::state::{Stop, refuse};

/// Checks that a state version has degraded operations.
///
/// # Errors
/// `invalid_argument` naming the upgrade.
pub fn check_supported(state_version: u32) -> Result<(), Refusal> {
    match Rules::of(state_version) {
        Ok(rules) if !rules.degraded_operations => Err(rules.needs_upgrade()),
        _ => Ok(()),
    }
}

/// The nodes that a request [declares](declared) absent. Always `None` under state version 1, which ignores the
/// attribute.
///
/// # Errors
/// `invalid_argument` if the attribute is malformed.
pub fn absent<A>(state_version: u32, body: &RequestBody<A>) -> Result<Option<BTreeSet<NodeId>>, Refusal> {
    check_supported(state_version).map_or(Ok(None), |()| declared(&body.context))
}

/// The [`absent`] nodes of a request that generates a key version. Refuses absent nodes for a hybrid key, because
/// healing cannot add a node to the ML-DSA keys that its public key lists.
pub(crate) fn absent_from_generation<A>(
    state_version: u32,
    body: &RequestBody<A>,
    suite: KeySuite,
) -> Result<Option<BTreeSet<NodeId>>, Refusal> {
    match absent(state_version, body)? {
        Some(absent) if suite.spec().has_holder_keys && !absent.is_empty() => {
            let message =
                format!("suite {suite} needs every node of its roster: name the nodes that are up with --roster");
            Err(Refusal::new(ErrorCode::InvalidArgument, message))
        }
        absent => Ok(absent),
    }
}

/// The plan without the absent nodes.
///
/// # Errors
/// `below_threshold` when fewer nodes than the threshold remain.
pub fn reduced(plan: &RosterPlan, absent: &BTreeSet<NodeId>) -> Result<RosterPlan, Refusal> {
    let present = |nodes: &[NodeId]| nodes.iter().copied().filter(|node| !absent.contains(node)).collect::<Vec<_>>();
    let roster = present(&plan.roster);
    let threshold = plan.threshold;
    if roster.len() < threshold.get() {
        let left = roster.len();
        let all = plan.roster.len();
        let message =
            format!("only {left} of the {all} nodes of the roster can take part, and the threshold is {threshold}");
        return Err(Refusal::new(ErrorCode::BelowThreshold, message));
    }
    Ok(RosterPlan { roster, spares: present(&plan.spares), threshold })
}

/// The nodes that get a share now (`plan`), and those that get one later by healing (`awaited`).
pub(crate) struct Placement {
    pub(crate) plan: RosterPlan,
    pub(crate) awaited: BTreeSet<NodeId>,
}

impl Placement {
    /// Places a new key version on the roster of `plan`. The absent nodes become awaited.
    pub(crate) fn generated(plan: &RosterPlan, absent: Option<BTreeSet<NodeId>>) -> Result<Self, Stop> {
        let Some(awaited) = absent else { return Ok(Self { plan: plan.clone(), awaited: BTreeSet::new() }) };
        if let Some(node) = awaited.iter().find(|node| !plan.roster.contains(node)) {
            return refuse(ErrorCode::InvalidArgument, format!("absent node {node} is not in the roster"));
        }
        Ok(Self { plan: reduced(plan, &awaited)?, awaited })
    }

    /// Places the successor of the version `before`. Clients copy its certified roster and name the other members as
    /// spares, so an awaited node among the spares stays awaited. An explicit roster has no spares.
    pub(crate) fn rotated(
        plan: &RosterPlan,
        absent: Option<BTreeSet<NodeId>>,
        before: &VersionRecord,
    ) -> Result<Self, Stop> {
        let mut placement = Self::generated(plan, absent)?;
        if plan.roster == before.roster && plan.threshold == before.threshold {
            placement.awaited.extend(before.awaited().filter(|node| plan.spares.contains(node)));
            placement.plan.spares.retain(|node| !placement.awaited.contains(node));
        }
        Ok(placement)
    }

    /// Places a resharing of the version `before`. A degraded resharing may not change the threshold or add a holder:
    /// clients learn who is awaited from a single node, whose lie must not gain anybody a share.
    pub(crate) fn reshared(
        plan: &RosterPlan,
        absent: Option<BTreeSet<NodeId>>,
        before: &VersionRecord,
    ) -> Result<Self, Stop> {
        let Some(awaited) = absent else { return Self::generated(plan, None) };
        let placement = Self { plan: reduced(plan, &awaited)?, awaited };
        let are_known = placement.awaited.iter().all(|node| before.roster.contains(node) || before.awaits(*node));
        if are_known && plan.threshold == before.threshold && placement.intended_holders() <= before.intended_holders()
        {
            return Ok(placement);
        }
        let message =
            "a degraded resharing keeps the threshold, adds no holder, and leaves out only nodes of the roster";
        refuse(ErrorCode::InvalidArgument, message)
    }

    /// Whether this placement and a version have the same threshold and, once both are healed, the same holders.
    pub(crate) fn keeps(&self, version: &VersionRecord) -> bool {
        let before: BTreeSet<NodeId> = version.roster.iter().copied().chain(version.awaited()).collect();
        self.plan.threshold == version.threshold
            && before == self.plan.roster.iter().chain(&self.awaited).copied().collect()
    }

    /// The number of holders once the key is healed. Class rules apply to this number.
    pub(crate) fn intended_holders(&self) -> usize {
        self.plan.roster.len() + self.awaited.len()
    }
}

impl VersionRecord {
    /// The nodes that a degraded operation left out, and that join the roster when they ask for a share.
    pub fn awaited(&self) -> impl Iterator<Item = NodeId> {
        self.stale.iter().copied().filter(|node| !self.roster.contains(node))
    }

    /// Whether a node is [awaited](Self::awaited).
    #[must_use]
    pub fn awaits(&self, node: NodeId) -> bool {
        self.awaited().any(|awaited| awaited == node)
    }

    /// The number of holders once the version is healed.
    pub(crate) fn intended_holders(&self) -> usize {
        self.roster.len() + self.awaited().count()
    }
}
