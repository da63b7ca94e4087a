//! What production clusters should have on each node. A site may provide it by other means, so none of it fails `--production`.

use symbolon_client::Examination;
use symbolon_protocol::state::view::{Check, Level};

use crate::cli::common::out::first_of;

struct Recommendation {
    name: &'static str,
    /// The name and text of the check by which a node says that it lacks this.
    lacking: (&'static str, &'static str),
    detail: &'static str,
    advice: &'static str,
}

const RECOMMENDATIONS: [Recommendation; 2] = [
    Recommendation {
        name: "sealing",
        lacking: ("seal", "key-file"),
        detail: "the seal key lies beside the shares, so a stolen disk exposes them",
        advice: "stop one node at a time, and run `symbolond seal migrate --config FILE --tpm`",
    },
    Recommendation {
        name: "metrics",
        lacking: ("metrics", "off"),
        detail: "no metrics are served, so no alert can fire",
        advice: "set `metrics.listen` in symbolond.toml, restart the node, and scrape it",
    },
];

/// A warning for each recommendation that some node does not follow.
pub(super) fn recommendations(examined: &[Examination]) -> Vec<Check> {
    RECOMMENDATIONS.iter().filter_map(|recommendation| recommendation.warning(examined)).collect()
}

impl Recommendation {
    fn warning(&self, examined: &[Examination]) -> Option<Check> {
        let says_so = |check: &Check| (check.name.as_str(), check.detail.as_str()) == self.lacking;
        let lacks = |node: &&Examination| node.result.as_ref().is_ok_and(|view| view.checks.iter().any(says_so));
        let nodes = Vec::from_iter(examined.iter().filter(lacks).map(|node| &node.node));
        let detail = format!("{}: {}", first_of(nodes.iter()), self.detail);
        (!nodes.is_empty()).then(|| Check::new(self.name, Level::Warning, detail, self.advice))
    }
}
