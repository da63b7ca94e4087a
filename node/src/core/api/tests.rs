//! Outcomes of committed requests, admission of proposals, and the status.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::FutureExt as _;
use symbolon_protocol::audit::Record;
use symbolon_protocol::entry::{Entry, LogEntry, Payload};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{Digest, KeyId, KeyVersion, Name, Threshold};
use symbolon_protocol::limits;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{
    Action, Credentials, Grant, KeyPolicy, MessageDigest, Purpose, RequestBody, Role, SignedRequest, Suite,
};
use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::state::records::{
    ClientRecord, ClusterRecord, KeyRecord, RequestRecord, Schedules, VersionRecord,
};
use symbolon_protocol::wire::{Wire, encode};

use super::Admission;
use crate::core::consensus::records::Records;
use crate::core::testing::{MemoryStore, NOW_MS, Voter, identity, node, request_body, voter};
use crate::store::{Batch, Column, Store as _};

/// The administrator of the test genesis.
const ADMIN: u16 = 100;
/// An outcome that the leader reports and no node has recorded.
const FORGED: Outcome = Outcome::Upgraded { to: 99 };

/// `to` distinguishes bodies with the same client and id.
fn request(voter: &Voter, client: u16, id: u8, to: u32) -> SignedRequest {
    SignedRequest::sign(&request_body(voter.cluster(), client, id, Action::UpgradeCluster { to }), &identity(client))
}

async fn local_outcome(voter: &Voter, request: &SignedRequest, reported: Outcome) -> Result<Outcome, Refusal> {
    voter.0.api.committer.local_outcome(request, &request.verify_command(&voter.cluster()).unwrap(), reported).await
}

fn put(voter: &Voter, key: Vec<u8>, value: &impl Wire) {
    voter.0.cx.store.put(Column::State, &key, value).unwrap();
}

fn record_outcome(voter: &Voter, request: &SignedRequest, outcome: &Outcome) {
    let request = request.verify_command(&voter.cluster()).unwrap();
    let body = request.body();
    let record = RequestRecord { digest: request.digest(), expires_ms: body.expires_ms, outcome: outcome.clone() };
    put(voter, schema::request(&body.client, &body.request_id), &record);
}

fn refused(message: &str) -> Outcome {
    Outcome::Refused(Refusal::new(ErrorCode::PermissionDenied, message))
}

#[tokio::test]
async fn recorded_outcome_overrides_the_leaders_report() {
    let voter = voter(2).await;
    let request = request(&voter, 1, 1, 2);
    for recorded in [Outcome::Upgraded { to: 2 }, refused("by the cluster")] {
        record_outcome(&voter, &request, &recorded);
        for reported in [FORGED, refused("by the leader")] {
            assert_eq!(local_outcome(&voter, &request, reported).await, Ok(recorded.clone()));
        }
    }
}

#[tokio::test]
async fn outcome_of_another_request_is_never_returned() {
    let voter = voter(2).await;
    let asked = request(&voter, 1, 1, 2);
    // The same id with another body, the same id from another client, and another id.
    for (client, id, to) in [(1, 1, 3), (2, 1, 2), (1, 2, 2)] {
        record_outcome(&voter, &request(&voter, client, id, to), &Outcome::Upgraded { to: 50 });
    }
    let waiting = tokio::time::timeout(Duration::from_millis(300), local_outcome(&voter, &asked, FORGED)).await;
    assert!(waiting.is_err(), "{waiting:?}");
}

#[tokio::test]
async fn a_leaders_refusal_counts_only_once_the_own_log_has_it() {
    let voter = voter(2).await;
    let request = request(&voter, 1, 1, 2);
    let reported = refused("by the leader");
    let outcome = || Box::pin(local_outcome(&voter, &request, reported.clone())).now_or_never();
    let log = |index, request: SignedRequest, outcome: &Outcome| {
        let entry = encode(&Entry { time_ms: NOW_MS, payload: Payload::Request(request) });
        let record = Record::new(index, LogEntry::Normal(&entry), outcome, Digest::from_bytes([0; 32]));
        let mut batch = Batch::default();
        Records::<MemoryStore>::add(&mut batch, &record);
        voter.0.cx.store.write(batch).unwrap();
    };
    assert_eq!(outcome(), None);
    log(7, SignedRequest { signatures: Vec::new(), ..request.clone() }, &reported);
    log(8, request.clone(), &Outcome::Refused(Refusal::new(ErrorCode::RequestExpired, "")));
    assert_eq!(outcome(), None, "other signatures, or another refusal");
    log(9, request.clone(), &reported);
    assert_eq!(outcome(), Some(Ok(reported.clone())));
}

#[tokio::test]
async fn lagging_node_waits_for_its_own_record() {
    let voter = voter(2).await;
    let request = request(&voter, 1, 1, 2);
    let recorded = Outcome::Upgraded { to: 2 };
    let apply = async {
        // An earlier entry does not end the wait.
        for index in 1..=2 {
            tokio::time::sleep(Duration::from_millis(100)).await;
            if index == 2 {
                record_outcome(&voter, &request, &recorded);
            }
            voter.0.consensus.replica.set_applied(index);
        }
    };
    let (outcome, ()) = tokio::join!(local_outcome(&voter, &request, FORGED), apply);
    assert_eq!(outcome, Ok(recorded.clone()));
}

#[tokio::test]
async fn unrecorded_success_is_never_returned() {
    let voter = voter(2).await;
    let request = request(&voter, 1, 1, 2);
    let outcome = local_outcome(&voter, &request, FORGED).await;
    assert_eq!(outcome.unwrap_err().code, ErrorCode::NoQuorum);
}

fn put_pending_key(voter: &Voter, number: u16, threshold: usize) -> KeyId {
    let mut id = [0; 32];
    id[..2].copy_from_slice(&number.to_be_bytes());
    let name = Name::new(&format!("key{number:03}")).unwrap();
    let key = KeyRecord {
        id: KeyId::from_bytes(id),
        name: name.clone(),
        purpose: Purpose::Sign,
        suite: Suite::Ed25519,
        tags: BTreeMap::new(),
        parent: None,
        created_by: name.clone(),
        created_ms: NOW_MS,
        current: None,
        latest: KeyVersion::FIRST,
        policy: KeyPolicy::default(),
        lowered: None,
        schedules: Schedules::default(),
    };
    let version = VersionRecord::pending(
        key.latest,
        vec![node(1), node(2), node(3)],
        Threshold::new(threshold, 3).unwrap(),
        NOW_MS,
    );
    put(voter, schema::key_name(&name), &key.id);
    put(voter, schema::key_record(&key.id), &key);
    put(voter, schema::version(&key.id, key.latest), &version);
    key.id
}

#[tokio::test]
async fn status_shows_smallest_margins_first_and_counts_all_keys() {
    let voter = voter(1).await;
    let count = u16::try_from(limits::STATUS_KEYS).unwrap() + 20;
    for number in 0..count {
        put_pending_key(&voter, number, if number == count - 1 { 3 } else { 2 });
    }
    let status = async |client: u16| {
        let body = request_body(voter.cluster(), client, 1, Action::Status);
        voter.status(&SignedRequest::sign(&body, &identity(client)), true).await.unwrap()
    };
    let shown = status(ADMIN).await;
    let names: Vec<&str> = shown.keys.iter().map(|key| key.name.as_str()).collect();
    assert_eq!(names.len(), limits::STATUS_KEYS);
    assert!(names.starts_with(&["key119", "key000", "key001"]), "{names:?}");
    assert_eq!((shown.key_count, shown.all_counted), (u64::from(count), true));

    // A client sees, and counts, only its own keys.
    let grants = BTreeSet::from([Grant { role: Role::Signer, keys: "key01*".to_owned() }]);
    let name = Name::new("signer").unwrap();
    let credentials = Credentials::new();
    let record = ClientRecord { name, key: identity(50).public(), grants, added_ms: NOW_MS, credentials };
    put(&voter, schema::client(&record.name), &record);
    put(&voter, schema::client_name(&record.key), &record.name);
    let shown = status(50).await;
    assert_eq!((shown.key_count, shown.keys.len()), (10, 10));
}

/// Neither approval requests nor key changes may flood the log.
#[tokio::test]
async fn proposals_must_be_approvable_and_are_rate_limited() {
    let voter = voter(1).await;
    let key = Some(put_pending_key(&voter, 1, 2));
    put(&voter, schema::cluster(), &ClusterRecord { started: true, ..voter.0.cx.cluster_record().unwrap() });
    let admission = Admission::new(&voter.0.consensus, &voter.0.holder);
    let admit = async |action: Action, messages: Vec<MessageDigest>| {
        let body = RequestBody { key, messages, ..request_body(voter.cluster(), ADMIN, 1, action) };
        let signed = SignedRequest::sign(&body, &identity(ADMIN));
        admission.admit_proposal(node(1), &signed, &signed.verify_command(&voter.cluster()).unwrap()).await
    };
    let refusal = admit(Action::AllowSignatures, vec![MessageDigest::of(b"message")]).await.unwrap_err();
    assert!(refusal.message.contains("no active version"), "{refusal}");
    // An authorised request is admitted even though `apply` will refuse it.
    for _ in 0..limits::CLIENT_ORDERS {
        assert_eq!(admit(Action::SuspendKey, Vec::new()).await, Ok(()));
    }
    assert_eq!(admit(Action::SuspendKey, Vec::new()).await.unwrap_err().code, ErrorCode::Overloaded);
}
