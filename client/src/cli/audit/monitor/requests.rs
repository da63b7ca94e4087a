//! Recognises the records that several holders wrote about one request.

use std::collections::{HashMap, VecDeque};

use symbolon_client::Name;
use symbolon_protocol::audit::question::UsageLine;
use symbolon_protocol::id::{NodeId, RequestId};

/// How many requests are remembered.
const REMEMBERED: usize = 200_000;

/// A client's request, its key, and whether it was granted.
type Decision = (String, RequestId, Option<Name>, bool);

#[derive(Default)]
pub(super) struct Requests {
    /// How many records each node has of a decision.
    seen: HashMap<Decision, Vec<(NodeId, u32)>>,
    seen_order: VecDeque<Decision>,
}

impl Requests {
    /// A client chooses its ids and may reuse them, so a record is new unless another node has as many of its kind.
    pub(super) fn is_new(&mut self, UsageLine { view, key, .. }: &UsageLine) -> bool {
        if self.seen_order.len() >= REMEMBERED {
            self.seen_order.pop_front().map(|oldest| self.seen.remove(&oldest));
        }
        let counts = self
            .seen
            .entry((view.client.clone(), view.request, key.clone(), view.granted))
            .or_insert_with_key(|decision| {
                self.seen_order.push_back(decision.clone());
                Vec::new()
            });
        let most = counts.iter().map(|(_, count)| *count).max().unwrap_or(0);
        let own = counts.iter().position(|(node, _)| *node == view.node).map_or(0, |at| counts.swap_remove(at).1);
        counts.push((view.node, own.saturating_add(1)));
        own == most
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use symbolon_protocol::state::view::ExplainView;

    use super::*;

    #[test]
    fn a_request_counts_once_and_a_reused_id_again() {
        let line = |node| {
            let node = NodeId::new(node).unwrap();
            let request = RequestId::from_bytes([1; 16]);
            let text = String::new;
            let view = ExplainView {
                node,
                request,
                client: text(),
                action: text(),
                time_ms: 0,
                granted: true,
                reason: text(),
                key: None,
                coordinator: node,
            };
            UsageLine { sequence: 1, view, key: None }
        };
        let mut requests = Requests::default();
        assert_eq!([1, 2, 2, 1, 3].map(|node| requests.is_new(&line(node))), [true, false, true, false, false]);
    }
}
