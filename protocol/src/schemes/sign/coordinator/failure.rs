//! Explains to the client why too few holders contributed.

use std::collections::{BTreeMap, BTreeSet};

use super::Coordinator;
use crate::base::error::{Detail, ErrorCode, Refusal};
use crate::base::id::NodeId;
use crate::format::v1::certificate::CertificateCore;
use crate::model::seats::HAS_THRESHOLD;

impl Coordinator {
    /// The refusal with which the request fails.
    pub(super) fn failure_reason(&self) -> Refusal {
        let core = self.plan.group.core();
        let plan = &self.plan;
        let shortfall = Shortfall {
            core,
            needed: core.threshold.get(),
            preference: &plan.preference,
            excluded: &plan.excluded,
            failed: &self.failed,
        };
        let no_session_left = || {
            let message = "no set of holders completed a signature within the request's limit of sessions";
            (shortfall.reachable().len() >= core.threshold.get())
                .then(|| Refusal::new(ErrorCode::DeadlineExceeded, message))
        };
        shortfall.refusal().or_else(no_session_left).unwrap_or_else(|| shortfall.below_threshold())
    }
}

/// The status of the holders after a request has failed.
pub(crate) struct Shortfall<'a> {
    pub(crate) core: &'a CertificateCore,
    /// How many holders the request needs.
    pub(crate) needed: usize,
    /// The holders that could be asked.
    pub(crate) preference: &'a [NodeId],
    pub(crate) excluded: &'a BTreeSet<NodeId>,
    /// Holders that failed, each with its refusal if it answered.
    pub(crate) failed: &'a BTreeMap<NodeId, Option<Refusal>>,
}

impl Shortfall<'_> {
    /// A holder's refusal that explains the failure.
    pub(crate) fn refusal(&self) -> Option<Refusal> {
        self.common_refusal().or_else(|| self.transient_refusal())
    }

    /// A refusal whose code so many holders gave that the others are below the threshold.
    fn common_refusal(&self) -> Option<Refusal> {
        let core = self.core;
        let mut by_code: BTreeMap<ErrorCode, Vec<&Refusal>> = BTreeMap::new();
        for refusal in self.failed.values().flatten() {
            by_code.entry(refusal.code).or_default().push(refusal);
        }
        let others_too_few = |refusals: usize| core.holders.len().saturating_sub(refusals) < self.needed;
        by_code.into_values().find(|list| others_too_few(list.len())).and_then(|list| list.first().copied().cloned())
    }

    /// A refusal that a retry with newer state or other serials may overcome: the holder has or awaits another epoch,
    /// has not applied an approval or a login yet, or rejects these serials.
    fn transient_refusal(&self) -> Option<Refusal> {
        let transient =
            [ErrorCode::EpochChanged, ErrorCode::SerialsRefused, ErrorCode::ApprovalNeeded, ErrorCode::UnknownClient];
        self.failed.values().flatten().find(|refusal| transient.contains(&refusal.code)).cloned()
    }

    fn reachable(&self) -> BTreeSet<NodeId> {
        self.preference.iter().copied().filter(|node| !self.failed.contains_key(node)).collect()
    }

    pub(crate) fn below_threshold(&self) -> Refusal {
        let core = self.core;
        let needed = self.needed;
        let reachable = self.reachable();
        let refused: Vec<String> = self
            .failed
            .iter()
            .filter_map(|(node, refusal)| refusal.as_ref().map(|refusal| format!("{node}: {}", refusal.code)))
            .collect();
        let is_unreachable = |node: &&NodeId| {
            let has_refused = self.failed.get(*node).is_some_and(Option::is_some);
            !reachable.contains(*node) && !has_refused && !self.excluded.contains(*node)
        };
        let unreachable: Vec<String> = core.holders.iter().filter(is_unreachable).map(NodeId::to_string).collect();
        let excluded: Vec<String> = self.excluded.iter().map(NodeId::to_string).collect();
        let number = |count: usize| Detail::Number(u64::try_from(count).unwrap_or(u64::MAX));
        let mut message = format!("key `{}` needs {needed} holders and {} can take part", core.name, reachable.len());
        for (what, list) in [("unreachable", &unreachable), ("refused", &refused), ("excluded", &excluded)] {
            if !list.is_empty() {
                message.push_str(&format!("; {what}: {}", list.join(", ")));
            }
        }
        let mut refusal = Refusal::new(ErrorCode::BelowThreshold, message);
        if needed > core.threshold.get() && reachable.len() >= core.threshold.get() {
            refusal = refusal.with(HAS_THRESHOLD, Detail::Number(1));
        }
        refusal
            .with("reachable", number(reachable.len()))
            .with("needed", number(needed))
            .with("unreachable", Detail::List(unreachable))
            .with("refused", Detail::List(refused))
            .with("excluded", Detail::List(excluded))
    }
}
