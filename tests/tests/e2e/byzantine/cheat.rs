//! A member that signs its lies: operators are told, and get proofs that hold without any node.

use std::collections::BTreeMap;
use std::sync::Mutex;

use rand_core::OsRng;
use serde_json::Value;
use symbolon_protocol::fresh::Position;
use symbolon_protocol::id::{BootId, ClusterId, Digest, SigningSession};
use symbolon_protocol::identity::{Identity, Signature, tagged_hash};
use symbolon_protocol::peer::{PeerStatus, WorkAnswer, WorkCall};
use symbolon_protocol::sign::{CommitmentPair, Commitments, Round1, Shares};
use symbolon_tests::impostor::Impostor;
use symbolon_tests::{Cluster, PATIENCE, assert_signs, now_ms, wait_until};

use super::node;

const UNSIGNED: Signature = Signature::from_bytes([0; 64]);

/// Node 3, asked by node 1: its shares are wrong, and it has another history for every question.
struct Cheat {
    me: Identity,
    cluster: ClusterId,
    requests: Mutex<BTreeMap<SigningSession, Digest>>,
}

impl Cheat {
    fn answer(&self, boot: BootId, call: WorkCall) -> Option<WorkAnswer> {
        Some(match call {
            WorkCall::Status => {
                let role = "follower".to_owned();
                let release = "hostile".to_owned();
                WorkAnswer::Status(PeerStatus {
                    role,
                    applied_index: 0,
                    release,
                    boot,
                    state_version: 1,
                    time_ms: now_ms(),
                })
            }
            WorkCall::SignRound1(round1) => WorkAnswer::Commitments(self.commit(boot, &round1)),
            WorkCall::SignRound2(round2) => {
                let request = self.requests.lock().unwrap()[&round2.session];
                let session = round2.session;
                let package = round2.digest(&request);
                let shares = Shares { session, package, shares: vec![[1; 32]], signature: UNSIGNED };
                WorkAnswer::Shares(shares.signed(&self.me, &self.cluster, &request))
            }
            WorkCall::Position(question) => {
                let nonce = question.nonce;
                let head = tagged_hash("any history", &question.nonce);
                let position = Position { node: node(3), boot, nonce, applied: 5, head, membership: 0 };
                WorkAnswer::Position(position.sign(&self.me, &self.cluster))
            }
            _ => return None,
        })
    }

    fn commit(&self, boot: BootId, round1: &Round1) -> Commitments {
        let Round1 { session, key, version, epoch, .. } = *round1;
        let request = round1.request.verify(&self.cluster).unwrap().digest();
        self.requests.lock().unwrap().insert(session, request);
        let point = || *Identity::generate(&mut OsRng).public().as_bytes();
        let pairs = vec![CommitmentPair { hiding: point(), binding: point() }];
        let coordinator = node(1);
        let node = node(3);
        let signature = UNSIGNED;
        Commitments { session, coordinator, node, boot, key, version, epoch, first_sequence: 0, pairs, signature }
            .signed(&self.me, &self.cluster, &request)
    }
}

#[test]
fn who_signs_its_lies_is_named_with_the_proof_and_signing_goes_on() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli_at(1);
    let public = cli.create_key("release", &["--threshold", "2", "--rounds", "2"]);
    cluster.stop(3);
    let cheat = Cheat { me: cluster.identity(3), cluster: cluster.genesis().cluster_id(), requests: Mutex::default() };
    let impostor = Impostor::start(cluster.genesis(), &cluster.identity(3), move |boot, call| cheat.answer(boot, call));
    let blamed = || -> Vec<Value> {
        let status = cli.call(&["status", "-o", "json"]).json();
        let nodes = status["nodes"].as_array().unwrap().iter();
        nodes.filter(|node| !node["blamed"].is_null()).map(|node| node["name"].clone()).collect()
    };
    wait_until("a wrong share", PATIENCE, || {
        assert_signs(&cli, "release", &public, b"beside a cheat");
        !blamed().is_empty()
    });
    wait_until("both lies among the events", PATIENCE, || {
        let events = cli.ok(&["events", "-o", "json"]).text();
        events.contains("member.blamed") && events.contains("member.equivocated")
    });

    drop(impostor);
    cluster.stop(1);
    cluster.start_node(1);
    wait_until("node1", PATIENCE, || cluster.is_healthy(1));
    assert_eq!(blamed(), ["node3"]);
    let file = cluster.scratch("proofs");
    cli.ok(&["blame", "show", "node3", "--out", file.to_str().unwrap()]);
    cluster.kill_all();
    let verify = ["blame", "verify", file.to_str().unwrap()];
    let proved = cli.ok(&verify).text();
    assert!(proved.contains("bad_share") && proved.contains("two_histories"), "{proved}");
    let honest = std::fs::read_to_string(&file).unwrap().replace(&"01".repeat(32), &"02".repeat(32));
    std::fs::write(&file, honest).unwrap();
    cli.refused(6, "verification_failed", &verify);
}
