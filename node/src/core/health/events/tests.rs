//! A node's events have one order, whatever cursor a reader resumes from.

use symbolon_protocol::audit::Record;
use symbolon_protocol::entry::{Entry, LogEntry, Payload};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::events::alarm::{Alarm, Alarms};
use symbolon_protocol::events::question::Filter;
use symbolon_protocol::events::{Kind, Severity};
use symbolon_protocol::id::Digest;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::wire::encode;

use super::*;
use crate::core::conditions::Problem;
use crate::core::consensus::records::Records;
use crate::core::health::inventory::Margin;
use crate::core::health::keys::KeyHealth;
use crate::core::health::vitals::tests::margin;
use crate::core::testing::{MemoryStore, Voter, node, voter};
use crate::store::Batch;

/// Applies the entries `from..=to`; every fifth yields an event.
fn apply(voter: &Voter, from: u64, to: u64) {
    let mut batch = Batch::default();
    for index in from..=to {
        let tick = encode(&Entry { time_ms: index, payload: Payload::Tick });
        let outcome = if index % 5 == 0 { Outcome::Started } else { Outcome::Noted };
        let record = Record::new(index, LogEntry::Normal(&tick), &outcome, Digest::from_bytes([0; 32]));
        Records::<MemoryStore>::add(&mut batch, &record);
    }
    voter.0.cx.store.write(batch).unwrap();
    voter.0.consensus.replica.set_applied(to);
}

async fn raise(voter: &Voter, alarms: &mut Alarms, about: &[&str]) {
    let now: Vec<Alarm> = about.iter().map(|about| Alarm::new(Kind::MemberBlamed, *about, "x")).collect();
    let next = voter.0.health.events.findings.begin(voter.me(), || voter.applied_index().unwrap());
    let findings = alarms.look(0, next, &now);
    voter.0.health.events.findings.commit(&findings, alarms).await.unwrap();
}

/// A node with events at 5, 10, …, 40, and findings after 12 (two), 15 and 40.
async fn voter_with_events() -> Voter {
    let voter = voter(2).await;
    let mut alarms = Alarms::default();
    apply(&voter, 1, 12);
    raise(&voter, &mut alarms, &["a", "b"]).await;
    apply(&voter, 13, 15);
    raise(&voter, &mut alarms, &["a", "b", "c"]).await;
    apply(&voter, 16, 40);
    raise(&voter, &mut alarms, &["a", "b", "c", "d"]).await;
    voter
}

fn places(events: &[Event]) -> Vec<(u64, u64)> {
    events.iter().map(|event| (event.place.index, event.place.number)).collect()
}

async fn read_all(voter: &Voter, mut after: Place, limit: usize) -> Vec<(u64, u64)> {
    let mut found = Vec::new();
    loop {
        let page = voter.own_events(Some(after), limit, &Filter::default()).await.unwrap();
        assert!(page.events.len() <= limit && page.next >= after, "{page:?}");
        found.extend(places(&page.events));
        after = page.next;
        if !page.more {
            return found;
        }
    }
}

const ORDER: [(u64, u64); 12] =
    [(5, 0), (10, 0), (12, 1), (12, 2), (15, 0), (15, 3), (20, 0), (25, 0), (30, 0), (35, 0), (40, 0), (40, 4)];

#[tokio::test]
async fn resuming_from_any_cursor_neither_skips_nor_repeats() {
    let voter = voter_with_events().await;
    for limit in 1..=13 {
        assert_eq!(read_all(&voter, Place::of_entry(0), limit).await, ORDER, "pages of {limit}");
    }
    for (at, (index, number)) in ORDER.into_iter().enumerate() {
        let after = Place { index, node: (number > 0).then_some(voter.me()), number };
        assert_eq!(read_all(&voter, after, 2).await, ORDER[at + 1..], "after {index}, {number}");
    }
    // Another node's finding numbers are ignored: the cursor resumes by index.
    let other = Place { index: 15, node: Some(node(9)), number: 77 };
    assert_eq!(read_all(&voter, other, 100).await, ORDER[5..]);
    let newest = voter.own_events(None, 3, &Filter::default()).await.unwrap();
    assert_eq!(places(&newest.events), ORDER[9..]);
    assert!(read_all(&voter, newest.next, 5).await.is_empty());
    let filter = Filter { severity: Severity::Critical, ..Filter::default() };
    let page = voter.own_events(Some(Place::of_entry(0)), 100, &filter).await.unwrap();
    assert_eq!(places(&page.events), [(12, 1), (12, 2), (15, 3), (40, 4)]);
}

#[tokio::test]
async fn later_events_wait_for_a_finding_being_written() {
    let voter = voter_with_events().await;
    let next = voter.0.health.events.findings.begin(voter.me(), || voter.applied_index().unwrap());
    apply(&voter, 41, 45);
    let before = voter.own_events(Some(Place::of_entry(40)), 100, &Filter::default()).await.unwrap();
    assert_eq!((places(&before.events), before.next.index), (vec![(40, 4)], 40));
    let mut alarms = Alarms::default();
    let findings = alarms.look(0, next, &[Alarm::new(Kind::MemberBlamed, "e", "x")]);
    voter.0.health.events.findings.commit(&findings, &alarms).await.unwrap();
    assert_eq!(read_all(&voter, before.next, 100).await, [(40, 5), (45, 0)]);
}

#[tokio::test]
async fn missing_records_are_reported() {
    let voter = voter_with_events().await;
    let mut batch = Batch::default();
    batch.remove(Column::Audit, [b"r", &20u64.to_be_bytes()[..]].concat());
    voter.0.cx.store.write(batch).unwrap();
    let filter = Filter::default();
    let ask = |after| voter.own_events(Some(Place::of_entry(after)), 100, &filter);
    assert_eq!(ask(3).await.unwrap_err().code, ErrorCode::NotFresh, "another node has them");
    assert!(ask(20).await.is_ok());
    voter.0.audit.history.records().prune(31, |_| true).unwrap();
    let refused = ask(3).await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::NotFound, "{refused}");
    assert!(refused.details.contains_key(KEPT_AFTER) && ask(30).await.is_ok());
}

#[tokio::test]
async fn finding_numbers_continue_after_a_restart() {
    let voter = voter_with_events().await;
    let again = Findings::open(voter.0.cx.store.clone()).unwrap();
    assert_eq!(again.begin(node(2), || 40), Place { index: 40, node: Some(node(2)), number: 5 });
    let mut alarms = again.alarms().unwrap();
    let known = ["a", "b", "c", "d"].map(|about| Alarm::new(Kind::MemberBlamed, about, "x"));
    assert!(alarms.look(0, Place::of_entry(0), &known).is_empty(), "told before");
}

#[test]
fn keys_at_the_margin_are_one_alarm() {
    let margin_alarms = |margins: &[Margin]| {
        let problems = KeyHealth { margins: margins.to_vec(), ..KeyHealth::default() }.problems(0);
        Vec::from_iter(problems.into_iter().rev().map(Problem::into_alarm))
    };
    let alarms = margin_alarms(&[margin("a", -1), margin("b", 0), margin("c", 0), margin("d", 2)]);
    let raised: Vec<(Kind, usize)> = alarms.iter().map(|alarm| (alarm.kind, alarm.keys.len())).collect();
    assert_eq!(raised, [(Kind::KeyAtMargin, 2), (Kind::KeyBelowThreshold, 1)]);
    assert!(margin_alarms(&[margin("d", 2)]).is_empty());
}
