//! Whom a coordinator asks, and what it replies.

use std::sync::Arc;

use super::*;
use crate::testing::node;

fn begin(excluded: &[u16]) -> (Collector, Vec<Contribution>) {
    let mut cluster = Cluster::new();
    let key = cluster.create("tokens", KeyPurpose::Derive);
    let Answered { core, contributions, .. } =
        cluster.evaluate(ROOT, (key, None), Operation::MacKey, vec![Item::Empty]).unwrap();
    (
        Collector::new(Arc::new(core), [1, 2, 3].map(node).into(), excluded.iter().copied().map(node).collect()),
        contributions,
    )
}

fn step(collector: &mut Collector) -> String {
    match collector.progress() {
        Progress::Ask(nodes) => format!("ask {:?}", nodes.iter().map(|node| node.get()).collect::<Vec<_>>()),
        Progress::Done(all) => format!("done {:?}", all.iter().map(|one| one.node.get()).collect::<Vec<_>>()),
        Progress::Failed(refusal) => refusal.code.to_string(),
    }
}

#[test]
fn a_holder_that_is_silent_slow_or_wrong_is_replaced() {
    for trouble in 0..3 {
        let (mut collector, all) = begin(&[]);
        assert_eq!(step(&mut collector), "ask [1, 2]");
        collector.answered(node(1), Some(Ok(all[0].clone())));
        assert_eq!(step(&mut collector), "ask []");
        match trouble {
            0 => collector.answered(node(2), None),
            1 => collector.hedge(),
            _ => collector.answered(node(2), Some(Ok(Contribution { node: node(2), ..all[2].clone() }))),
        }
        assert_eq!(step(&mut collector), "ask [3]");
        collector.answered(node(3), Some(Ok(all[2].clone())));
        assert_eq!(step(&mut collector), "done [1, 3]");
    }
}

#[test]
fn a_contribution_is_no_larger_than_a_valid_one_can_be() {
    let longest = 32 * (3 + crate::base::limits::MESSAGES_PER_REQUEST) + 16;
    for (bytes, next) in [(longest, "done [1, 2]"), (longest + 1, "ask [3]")] {
        let (mut collector, mut all) = begin(&[]);
        step(&mut collector);
        all[1].sealed.0.resize(bytes, 0);
        all.into_iter().take(2).for_each(|one| collector.answered(one.node, Some(Ok(one))));
        assert_eq!(step(&mut collector), next);
    }
}

#[test]
fn a_refusal_is_passed_on_only_if_it_decided_the_outcome() {
    let denied = || Some(Err(Refusal::new(ErrorCode::PermissionDenied, "no")));
    for (third, expected) in [(denied(), "permission_denied"), (None, "below_threshold")] {
        let (mut collector, _) = begin(&[1]);
        assert_eq!(step(&mut collector), "ask [2, 3]");
        collector.answered(node(2), denied());
        collector.answered(node(3), third);
        assert_eq!(step(&mut collector), expected);
    }
}
