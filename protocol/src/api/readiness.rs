//! What is wrong with a cluster, and why a node cannot serve requests (`docs/operating/monitoring.md`).

use std::fmt;

pub use crate::base::duration::format_rounded as span;
use crate::base::id::{Name, NodeId};
use crate::state::view::StatusView;

/// The detail of a refusal that holds the code of its root cause.
pub const CAUSE: &str = "cause";

/// The code of the cause that keeps a node from signing, although it takes part in everything else.
pub const USAGE_LOG_FULL: &str = "usage_log_full";

/// The code of the cause that reports a nearly full disk, which also keeps a node from signing.
pub const DISK_FULL: &str = "disk_full";

/// How much a health condition affects the service, least first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Impact {
    /// Everything works, but an outage or a loss threatens.
    Risk,
    /// Some valid requests fail.
    Degraded,
    /// The node cannot serve requests.
    NotReady,
    /// The node is not ready, and refuses to use its shares for other nodes too.
    HolderStopped,
}
crate::wire_enum!(Impact { 1 => Risk, 2 => Degraded, 3 => NotReady, 4 => HolderStopped });
impl_names!(Impact { Risk => "risk", Degraded => "degraded", NotReady => "not_ready", HolderStopped => "holder_stopped" });

/// A health condition that currently holds, as one node reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProblemView {
    /// The stable name of the condition, such as `disk_low`. Later releases add conditions.
    pub code: String,
    /// How much the condition affects the service.
    pub impact: Impact,
    /// The node that the condition concerns, if it concerns one.
    pub node: Option<NodeId>,
    /// The first few keys that the condition concerns.
    pub keys: Vec<Name>,
    /// What is wrong, with the names of the node and keys concerned.
    pub detail: String,
    /// What to do about the condition.
    pub advice: String,
}
crate::wire_struct!(ProblemView { code, impact, node, keys, detail, advice });

impl ProblemView {
    /// Creates a problem that concerns no key.
    #[must_use]
    pub fn new(Cause { code, detail, advice }: Cause, impact: Impact, node: Option<NodeId>) -> Self {
        Self { code, impact, node, keys: Vec::new(), detail, advice }
    }
}

impl fmt::Display for ProblemView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let before = if self.advice.is_empty() { "" } else { BEFORE_ADVICE };
        write!(f, "{}{before}{}", self.detail, self.advice)
    }
}

/// Starts the warning by which a status reports a cause. Clients that know no causes still show it.
const PREFIX: &str = "not ready (";
const BEFORE_ADVICE: &str = ". To fix: ";

/// One reason why a node is not ready.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Cause {
    /// A stable name for scripts, such as `no_majority`.
    pub code: String,
    /// What is wrong.
    pub detail: String,
    /// What to do about the cause.
    pub advice: String,
}

impl Cause {
    /// Creates a cause.
    #[must_use]
    pub fn new(code: &str, detail: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { code: code.to_owned(), detail: detail.into(), advice: advice.into() }
    }

    /// The cause as one line, as in [`StatusView::warnings`].
    #[must_use]
    pub fn to_warning(&self) -> String {
        format!("{PREFIX}{}): {self}", self.code)
    }

    /// The cause in one of [`StatusView::warnings`], if it reports one.
    #[must_use]
    pub fn from_warning(warning: &str) -> Option<Self> {
        let (code, text) = warning.strip_prefix(PREFIX)?.split_once("): ")?;
        let (detail, advice) = text.split_once(BEFORE_ADVICE).unwrap_or((text, ""));
        Some(Self::new(code, detail, advice))
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{BEFORE_ADVICE}{}", self.detail, self.advice)
    }
}

impl StatusView {
    /// Why the asked node is not ready, parsed from its warnings; empty if it is, or if it runs release 0.1.0.
    /// From release 0.3.0 on, a node also sends each cause as a [`ProblemView`], which clients read first.
    #[must_use]
    pub fn causes(&self) -> Vec<Cause> {
        self.warnings.iter().filter_map(|warning| Cause::from_warning(warning)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_survives_as_a_warning() {
        let cause = Cause::new("no_majority", "one (of three): too few", "bring them back");
        assert_eq!(Cause::from_warning(&cause.to_warning()), Some(cause));
        assert_eq!(Cause::from_warning("key `not ready (x): y` expires"), None);
    }
}
