//! What ends an attempt before its time.

use super::*;

/// The word of a holder that lost what it dealt to itself ends the attempt at once, once, and only of such a holder.
#[test]
fn a_lost_own_dealing_ends_the_attempt() {
    let mut bench = Bench::settled(KeyState::Active);
    bench.refresh();
    let report = |bench: &Bench, by: u16, kind| {
        let report = FaultReport::new(kind, []);
        Payload::Generate(Vote::fault(&bench.attempt(), node(by), report, &identity(by)))
    };
    let said = report(&bench, 1, FaultKind::Restarted);
    assert_eq!(bench.refusal(said), ErrorCode::WrongState, "nothing was chosen");
    bench.choose(1..=3);
    for (by, kind) in [(4, FaultKind::Restarted), (1, FaultKind::WrongResult), (1, FaultKind::BadShare)] {
        let said = report(&bench, by, kind);
        assert!(matches!(bench.order(said), Outcome::Refused(_)), "{by} {kind:?}");
    }
    let before = bench.attempt();
    let said = report(&bench, 1, FaultKind::Restarted);
    let outcome = bench.order(said.clone());
    assert!(matches!(outcome, Outcome::AttemptEnded { next: Some(_), .. }), "{outcome:?}");
    let next = bench.attempt();
    assert_eq!(next.base.unwrap().dealers, nodes(2..=5), "it deals no more");
    assert_eq!(next.holders, before.holders, "and holds, as all others do");
    let version: VersionRecord = read(&bench.tables, &schema::version(&bench.key, KeyVersion::FIRST)).unwrap().unwrap();
    let ended = version.attempts.last().unwrap();
    assert_eq!((ended.fault, ended.reporter), (Some(FaultKind::Restarted), Some(node(1))));
    assert!(ended.culprits.is_empty());
    assert!(version.shares.iter().any(|set| set.epoch == before.epoch), "its shares may lie on disks");
    assert_eq!(bench.refusal(said), ErrorCode::WrongState, "the attempt is over");
}
