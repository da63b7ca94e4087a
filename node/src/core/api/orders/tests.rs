//! Which outcome of a request that was ordered is given to whom; what a status shows.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_protocol::id::{Epoch, KeyVersion, Name, RequestId, Threshold};
use symbolon_protocol::identity::Identity;
use symbolon_protocol::limits;
use symbolon_protocol::request::{
    Credentials, Grant, KeyPolicy, MessageDigest, Purpose, RequestBody, Role, Suite, VersionSelector,
};
use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::state::records;
use symbolon_protocol::state::records::{ClientRecord, KeyRecord, RequestRecord, Schedules, VersionRecord};
use symbolon_protocol::wire::encode;

use super::*;
use crate::core::testing::{NOW_MS, Voter, node, voter};
use crate::store::{Batch, Column, Store as _};

/// A request of a client, both by number; `to` tells bodies apart.
fn request(voter: &Voter, client: u8, id: u8, to: u32) -> VerifiedRequest {
    let identity = Identity::from_seed(&[client; 32]);
    let body = RequestBody {
        cluster: voter.cluster(),
        client: identity.public(),
        request_id: RequestId::from_bytes([id; 16]),
        not_before_ms: NOW_MS,
        expires_ms: NOW_MS + 60_000,
        action: Action::UpgradeCluster { to },
        key: None,
        version: VersionSelector::Active,
        purpose: Purpose::Sign,
        payload_type: "raw".to_owned(),
        context: BTreeMap::new(),
        messages: Vec::new(),
    };
    SignedRequest::sign(&body, &identity).verify(&voter.cluster()).unwrap()
}

/// Puts into a node's tables what became of a request.
fn remember(voter: &Voter, request: &VerifiedRequest, outcome: &Outcome) {
    let body = request.body();
    let record = RequestRecord { digest: request.digest(), expires_ms: body.expires_ms, outcome: outcome.clone() };
    let mut batch = Batch::default();
    batch.put(Column::State, schema::request(&body.client, &body.request_id), encode(&record));
    voter.0.cx.store.write(batch).unwrap();
}

fn refused(message: &str) -> Outcome {
    Outcome::Refused(Refusal::new(ErrorCode::PermissionDenied, message))
}

/// What a leader says became of a request, and no node ever recorded.
const TOLD: Outcome = Outcome::Upgraded { to: 99 };

#[tokio::test]
async fn a_node_tells_what_stands_in_its_own_tables() {
    let voter = voter(2).await;
    let request = request(&voter, 1, 1, 2);
    for stands in [Outcome::Upgraded { to: 2 }, refused("by the cluster")] {
        remember(&voter, &request, &stands);
        for told in [TOLD, refused("by the leader")] {
            assert_eq!(voter.0.api.orders.own_outcome(&request, told).await, Ok(stands.clone()));
        }
    }
}

#[tokio::test]
async fn nobody_is_told_what_became_of_another_request() {
    let voter = voter(2).await;
    let asked = request(&voter, 1, 1, 2);
    // One id with two bodies, one id of two clients, two ids of one client.
    for (client, id, to) in [(1, 1, 3), (2, 1, 2), (1, 2, 2)] {
        remember(&voter, &request(&voter, client, id, to), &Outcome::Upgraded { to: 50 });
    }
    // A refusal may have no record: it withholds only.
    let told = refused("by the leader");
    assert_eq!(voter.0.api.orders.own_outcome(&asked, told.clone()).await, Ok(told));
    let waiting = tokio::time::timeout(Duration::from_millis(300), voter.0.api.orders.own_outcome(&asked, TOLD)).await;
    assert!(waiting.is_err(), "{waiting:?}");
}

#[tokio::test]
async fn a_node_that_lags_waits_for_its_own_record() {
    let voter = voter(2).await;
    let request = request(&voter, 1, 1, 2);
    let stands = Outcome::Upgraded { to: 2 };
    let apply = async {
        // An entry before it is no answer.
        for index in 1..=2 {
            tokio::time::sleep(Duration::from_millis(100)).await;
            if index == 2 {
                remember(&voter, &request, &stands);
            }
            voter.0.consensus.replica.set_applied(index);
        }
    };
    let (given, ()) = tokio::join!(voter.0.api.orders.own_outcome(&request, TOLD), apply);
    assert_eq!(given, Ok(stands.clone()));
}

#[tokio::test]
async fn a_success_that_is_only_told_is_never_passed_on() {
    let voter = voter(2).await;
    let request = request(&voter, 1, 1, 2);
    let given = voter.0.api.orders.own_outcome(&request, TOLD).await;
    assert_eq!(given.unwrap_err().code, ErrorCode::NoQuorum);
}

/// Puts a key that is being made into a node's tables.
fn make(voter: &Voter, number: u16, threshold: usize) {
    let (low, high) = (u8::try_from(number % 256).unwrap(), u8::try_from(number / 256).unwrap());
    let mut id = [0; 32];
    id[..2].copy_from_slice(&[high, low]);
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
    let version = VersionRecord {
        number: key.latest,
        state: KeyState::Pending,
        created_ms: NOW_MS,
        expires_ms: None,
        reason: None,
        roster: vec![node(1), node(2), node(3)],
        threshold: Threshold::new(threshold, 3).unwrap(),
        attempts: Vec::new(),
        epoch: Epoch::FIRST,
        certificate: None,
        retiring: None,
        shares: Vec::new(),
        stale: BTreeSet::new(),
        committed_ms: NOW_MS,
        refresh_ms: None,
        healed: BTreeMap::new(),
        found: BTreeMap::new(),
        destruction: None,
        rotate_ms: None,
        ends_ms: None,
        grace_ends_ms: None,
        uses: 0,
    };
    let mut batch = Batch::default();
    batch.put(Column::State, schema::key_name(&name), encode(&key.id));
    batch.put(Column::State, schema::key_record(&key.id), encode(&key));
    batch.put(Column::State, schema::version(&key.id, key.latest), encode(&version));
    voter.0.cx.store.write(batch).unwrap();
}

#[tokio::test]
async fn a_status_shows_the_smallest_margins_first_and_counts_all_keys() {
    let voter = voter(1).await;
    let count = u16::try_from(limits::STATUS_KEYS).unwrap() + 20;
    for number in 0..count {
        make(&voter, number, if number == count - 1 { 3 } else { 2 });
    }
    let status = async |client: &Identity| {
        let body =
            RequestBody { client: client.public(), action: Action::Status, ..request(&voter, 1, 1, 2).body().clone() };
        voter.status(&SignedRequest::sign(&body, client), true).await.unwrap()
    };
    let shown = status(&Identity::from_seed(&[100; 32])).await;
    let names: Vec<&str> = shown.keys.iter().map(|key| key.name.as_str()).collect();
    assert_eq!(names.len(), limits::STATUS_KEYS);
    assert!(names.starts_with(&["key119", "key000", "key001"]), "{names:?}");
    assert_eq!((shown.key_count, shown.all_counted), (u64::from(count), true));

    // Whoever may see few keys is told of these alone.
    let signer = Identity::from_seed(&[50; 32]);
    let grants = BTreeSet::from([Grant { role: Role::Signer, keys: "key01*".to_owned() }]);
    let (name, credentials) = (Name::new("signer").unwrap(), Credentials::new());
    let record = ClientRecord { name, key: signer.public(), grants, added_ms: NOW_MS, credentials };
    let mut batch = Batch::default();
    batch.put(Column::State, schema::client(&record.name), encode(&record));
    batch.put(Column::State, schema::client_name(&record.key), encode(&record.name));
    voter.0.cx.store.write(batch).unwrap();
    let shown = status(&signer).await;
    assert_eq!((shown.key_count, shown.keys.len()), (10, 10));
}

/// Who signs may ask for approvals, and who changes keys for changes: neither fills the log.
#[tokio::test]
async fn a_client_gets_places_in_the_log_for_what_can_be_approved_and_not_too_many() {
    let voter = voter(1).await;
    make(&voter, 1, 2);
    let mut cluster = records::cluster(&voter.state_tables()).unwrap();
    cluster.started = true;
    let mut batch = Batch::default();
    batch.put(Column::State, schema::cluster(), encode(&cluster));
    voter.0.cx.store.write(batch).unwrap();
    let key = records::key_named(&voter.state_tables(), &Name::new("key001").unwrap()).unwrap().map(|key| key.id);
    let admin = Identity::from_seed(&[100; 32]);
    let place = async |action: Action, messages: Vec<MessageDigest>| {
        let (client, like) = (admin.public(), request(&voter, 1, 1, 2));
        let signed = SignedRequest::sign(&RequestBody { client, action, key, messages, ..like.body().clone() }, &admin);
        voter.0.api.orders.admission.check_orderable(node(1), &signed, &signed.verify(&voter.cluster()).unwrap()).await
    };
    let refusal = place(Action::AllowSignatures, vec![MessageDigest::of(b"message")]).await.unwrap_err();
    assert!(refusal.message.contains("no active version"), "{refusal}");
    // Who may change the key is told by the log that this cannot be done now.
    for _ in 0..limits::CLIENT_ORDERS {
        assert_eq!(place(Action::SuspendKey, Vec::new()).await, Ok(()));
    }
    assert_eq!(place(Action::SuspendKey, Vec::new()).await.unwrap_err().code, ErrorCode::Overloaded);
}
