use std::time::Instant;

use symbolon_protocol::id::{Epoch, KeyId, KeyVersion};
use symbolon_protocol::request::{Action, MessageDigest, SignedRequest};

use super::*;
use crate::core::testing::{MemoryStore, NOW_MS, genesis, identity, node, request_body};
use crate::store::Change;
use crate::store::rocks::RocksStore;

/// Processor time of this process so far, seconds.
fn processor_time() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap().split_whitespace().collect();
    // In ticks of 10 ms.
    fields[11..13].iter().map(|ticks| ticks.parse::<f64>().unwrap()).sum::<f64>() / 100.0
}

pub(in crate::core) fn request(number: u32) -> (RequestBody, SignedRequest) {
    let mut request_id = [0; 16];
    request_id[..4].copy_from_slice(&number.to_be_bytes());
    let body = RequestBody {
        request_id: RequestId::from_bytes(request_id),
        key: Some(KeyId::from_bytes([7; 32])),
        messages: vec![MessageDigest::of(&number.to_be_bytes())],
        ..request_body(genesis().cluster_id(), 100, 0, Action::Sign)
    };
    let signed = SignedRequest::sign(&body, &identity(100));
    (body, signed)
}

/// A log with so many granted requests, a second between two of them.
fn log(store: &MemoryStore, count: u32) -> UsageLog<MemoryStore> {
    let log = UsageLog::open(store.clone(), u64::MAX).unwrap();
    for number in 1..=count {
        let (body, signed) = request(number);
        let now_ms = NOW_MS + u64::from(number) * 1_000;
        let decision = Decision { now_ms, request: &signed, coordinator: node(1), refused: None, used: None };
        log.append(&body, &decision).unwrap().unwrap();
    }
    log
}

fn expired(anchored: u64, oldest_ms: u64) -> Retention {
    Retention { anchored, oldest_ms: Some(oldest_ms), ..Retention::default() }
}

#[test]
fn trimming_by_size_keeps_that_size_and_the_anchored_record() {
    let log = log(&MemoryStore::default(), 10);
    let keep_bytes = Some(log.fill().0 / 2 - 1);
    let prune = |anchored| log.prune(&Retention { anchored, keep_bytes, ..Retention::default() }, u64::MAX).unwrap();
    assert_eq!([0, 3, 10, 10].map(prune), [0, 2, 3, 0]);
}

#[test]
fn archived_requests_stay_in_the_replay_window_until_they_expire() {
    let store = MemoryStore::default();
    let log = UsageLog::open(store.clone(), u64::MAX).unwrap();
    for (body, signed) in (1..=300).map(request) {
        let decision = Decision { now_ms: NOW_MS, request: &signed, coordinator: node(1), refused: None, used: None };
        log.append(&body, &decision).unwrap().unwrap();
    }
    let reopened = || UsageLog::open(store.clone(), u64::MAX).unwrap();
    for archived in [10, 300] {
        while log.prune(&Retention { archived, ..Retention::default() }, NOW_MS).unwrap() > 0 {}
        assert_eq!(log.forget_recent(NOW_MS + REQUEST_LIFETIME_MS - 1), Ok(0));
        assert_eq!(reopened().replay_window().unwrap().granted(), 300);
    }
    let id = request(7).0.request_id;
    let found = || reopened().records_of(&id, 9).unwrap().len();
    assert_eq!((found(), log.explain(&id).unwrap().len()), (1, 0));
    // As an earlier release left it.
    store.write(Batch(vec![Change::RemoveRange(Column::Usage, vec![BY_REQUEST], vec![BY_REQUEST + 1])])).unwrap();
    assert_eq!(found(), 1);
    assert_eq!((reopened().end(), reopened().fill().0, check_chain(&store)), (log.end(), 0, Ok(0)));
    while log.forget_recent(NOW_MS + REQUEST_LIFETIME_MS).unwrap() > 0 {}
    assert_eq!(reopened().replay_window().unwrap().granted(), 0);
    assert!(store.scan(Column::Usage, &[BY_REQUEST], b"", 1).unwrap().is_empty());
}

#[test]
fn old_records_go_and_the_anchored_one_stays() {
    let store = MemoryStore::default();
    let kept = log(&store, 10);
    let end = kept.end();
    let full = kept.fill().0;
    assert_eq!(kept.prune(&expired(0, u64::MAX), u64::MAX).unwrap(), 0, "nothing is anchored");
    assert_eq!(kept.prune(&expired(8, NOW_MS + 4_000), u64::MAX).unwrap(), 3, "the others are too young");
    assert_eq!(kept.prune(&expired(8, u64::MAX), u64::MAX).unwrap(), 4);
    assert_eq!(kept.prune(&expired(8, u64::MAX), u64::MAX).unwrap(), 0);
    assert!(kept.record(7).unwrap().is_none() && kept.record(8).unwrap().is_some());
    assert!(kept.explain(&request(7).0.request_id).unwrap().is_empty());
    assert_eq!(kept.removed().unwrap().end().0, 7);

    // Who opens it again finds a whole log that goes on where it ended.
    assert_eq!(check_chain(&store), Ok(3));
    let again = UsageLog::open(store.clone(), u64::MAX).unwrap();
    assert_eq!((again.end(), again.fill().0), (end, kept.fill().0));
    assert!(again.fill().0 < full);
    store.write(Batch(vec![Change::Remove(Column::Usage, record_key(8))])).unwrap();
    assert!(check_chain(&store).is_err(), "another one is missing");
}

#[test]
fn the_replay_window_is_rebuilt_from_every_page_of_a_pruned_log() {
    let store = MemoryStore::default();
    let log = UsageLog::open(store.clone(), u64::MAX).unwrap();
    for (body, signed) in (1..=300).map(request) {
        let decision = Decision { now_ms: NOW_MS, request: &signed, coordinator: node(1), refused: None, used: None };
        log.append(&body, &decision).unwrap().unwrap();
    }
    assert_eq!(log.prune(&expired(11, u64::MAX), u64::MAX), Ok(10));
    assert_eq!(UsageLog::open(store, u64::MAX).unwrap().replay_window().unwrap().granted(), 290);
}

/// What is anchored or shown to auditors must be in the store.
#[test]
fn a_record_ends_the_log_once_it_is_written() {
    let store = MemoryStore::default();
    let log = log(&store, 2);
    for (body, signed) in [3, 4].map(request) {
        let decision = Decision { now_ms: NOW_MS, request: &signed, coordinator: node(1), refused: None, used: None };
        log.add(&body, &decision).unwrap();
    }
    assert_eq!((log.end().0, check_chain(&store)), (2, Ok(2)));
    assert_eq!(log.prune(&expired(2, u64::MAX), u64::MAX), Ok(1));
    assert_eq!((log.end().0, check_chain(&store)), (4, Ok(3)));
    assert_eq!(size_of(&store), Ok(UsageLog::open(store.clone(), u64::MAX).unwrap().fill().0));
}

#[test]
fn a_request_that_is_repeated_is_written_down_as_refused_once() {
    let log = UsageLog::open(MemoryStore::default(), u64::MAX).unwrap();
    let refuse = |number: u32, code: ErrorCode, now_ms: u64| {
        let (body, signed) = request(number);
        let refusal = Refusal::new(code, "no");
        let decision = Decision { now_ms, request: &signed, coordinator: node(1), refused: Some(&refusal), used: None };
        log.append(&body, &decision).unwrap().unwrap();
        log.end().0
    };
    assert_eq!([1, 1, 2].map(|number| refuse(number, ErrorCode::PermissionDenied, NOW_MS)), [1, 1, 2]);
    assert_eq!(refuse(1, ErrorCode::WrongState, NOW_MS), 3, "for another reason");
    refuse(3, ErrorCode::WrongState, request(1).0.expires_ms);
    assert_eq!(lock(&log.tail).refused.len(), 1, "what has expired cannot come again");
}

/// `cargo test --release --workspace -- --ignored --nocapture what_usage_records_cost`
#[tokio::test]
#[ignore = "a measurement: it writes a usage log to the disk, with as many records for each flush as a busy node has"]
#[expect(clippy::print_stdout, reason = "what it is for")]
async fn what_usage_records_cost() {
    const FLUSHES: u32 = 5_000;
    const TOGETHER: u32 = 10;
    let directory = tempfile::tempdir().unwrap();
    let store = RocksStore::open(directory.path()).unwrap();
    let log = UsageLog::open(store.clone(), u64::MAX).unwrap();
    let requests: Vec<_> = (0..FLUSHES * TOGETHER).map(request).collect();
    let begun = Instant::now();
    let before = processor_time();
    for together in requests.chunks(usize::try_from(TOGETHER).unwrap()) {
        for (body, signed) in together {
            let used = Some((KeyId::from_bytes([7; 32]), (KeyVersion::FIRST, Epoch::FIRST)));
            let decision = Decision { now_ms: NOW_MS, request: signed, coordinator: node(1), refused: None, used };
            log.add(body, &decision).unwrap();
        }
        log.write().unwrap();
        store.sync().await.unwrap();
    }
    let records = f64::from(FLUSHES * TOGETHER);
    println!(
        "{records} usage records, {TOGETHER} for each flush: {:.1} us of processor time each, {:.0} a second",
        (processor_time() - before) * 1e6 / records,
        records / begun.elapsed().as_secs_f64()
    );
}
