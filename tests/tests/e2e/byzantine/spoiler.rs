//! A node that spoils the contributions in its replies to the client library. No client here makes enough calls to use envelopes.

use std::sync::{Arc, Mutex};

use symbolon_client::encryption::{Ciphertext, EncryptOptions, EncryptionContext};
use symbolon_client::{Client, Config, Name};
use symbolon_protocol::error::Refusal;
use symbolon_protocol::evaluate::Contribution;
use symbolon_protocol::id::Digest;
use symbolon_protocol::request::SignedRequest;
use symbolon_protocol::wire::{Bytes, decode, encode};
use symbolon_rpc::v1::SignReply;
use symbolon_tests::liar::{Liar, Lies, SignLie};
use symbolon_tests::{Cluster, PATIENCE};
use tokio::runtime::Runtime;

use super::node;

pub(super) const LIAR: usize = 4;
pub(super) const HONEST: usize = 2;
pub(super) const PLAINTEXT: &[u8] = b"card number";

/// A library client, and what it has reported.
pub(super) struct Witness {
    pub(super) client: Client,
    pub(super) reports: Arc<Mutex<Vec<String>>>,
}

impl Witness {
    /// It asks these nodes, in this order.
    pub(super) async fn connect(cluster: &Cluster, nodes: &[usize]) -> Self {
        let reports: Arc<Mutex<Vec<String>>> = Arc::default();
        let kept = Arc::clone(&reports);
        let config = Config {
            endpoints: nodes.iter().map(|number| cluster.endpoint(*number)).collect(),
            deadline: PATIENCE,
            report: Some(Arc::new(move |refusal: &Refusal| kept.lock().unwrap().push(refusal.message.clone()))),
            ..Config::new(cluster.genesis().clone(), cluster.administrator())
        };
        Self { client: Client::connect(config).await.unwrap(), reports }
    }

    pub(super) async fn encrypt(&self) -> Result<Ciphertext, symbolon_client::Error> {
        self.client.encrypt(&Name::new("data").unwrap(), PLAINTEXT, &EncryptOptions::default()).await
    }

    pub(super) async fn decrypt(&self, ciphertext: &Ciphertext) -> Result<Vec<u8>, symbolon_client::Error> {
        Ok(self.client.decrypt(ciphertext, &EncryptionContext::new()).await?.plaintext.to_vec())
    }

    #[track_caller]
    pub(super) fn assert_reported(&self, expected: &str) {
        let reports = self.reports.lock().unwrap();
        assert!(reports.iter().any(|report| report.contains(expected)), "`{expected}` is not in {reports:?}");
    }
}

/// Changes the contributions of each reply, given the digest of its request.
fn changing(change: impl Fn(&mut Vec<Contribution>, &Digest) + Send + 'static) -> SignLie {
    Box::new(move |call, reply| {
        let request = SignedRequest { body: Bytes(call.call.as_ref().unwrap().body.to_vec()), signatures: Vec::new() };
        let mut contributions = reply.contributions.iter().map(|bytes| decode(bytes).unwrap()).collect();
        change(&mut contributions, &request.digest());
        SignReply { contributions: contributions.iter().map(|one| encode(one).into()).collect(), ..reply }
    })
}

fn spoil(contribution: &mut Contribution) {
    *contribution.sealed.0.last_mut().unwrap() ^= 1;
}

/// Encrypts and decrypts through these nodes, with a new client each time, because a client avoids a node that has lied.
async fn assert_works(cluster: &Cluster, nodes: &[usize], report: &str) {
    let writer = Witness::connect(cluster, nodes).await;
    let ciphertext = writer.encrypt().await.unwrap();
    writer.assert_reported(report);
    let reader = Witness::connect(cluster, nodes).await;
    assert_eq!(reader.decrypt(&ciphertext).await.unwrap(), PLAINTEXT);
    reader.assert_reported(report);
}

#[test]
fn the_library_reports_spoiled_contributions_and_accepts_none() {
    let mut cluster = Cluster::start(4);
    cluster.cli().ok(&["key", "create", "data", "--purpose", "encrypt", "--threshold", "2"]);
    cluster.stop(LIAR);
    cluster.wait_ready();
    // Node 1 coordinates for the liar, so it contributes unless it is excluded.
    let liar = Liar::start(cluster.genesis(), &cluster.identity(LIAR), &cluster.endpoint(1));
    let tell = |lie| liar.tell(Lies { sign: Some(lie), ..Lies::default() });
    let accomplice = cluster.identity(1);
    let cluster_id = cluster.genesis().cluster_id();

    Runtime::new().unwrap().block_on(async {
        let truthful = Witness::connect(&cluster, &[LIAR]).await;
        let ciphertext = truthful.encrypt().await.unwrap();
        assert_eq!(*truthful.reports.lock().unwrap(), [""; 0]);

        // One bad holder is excluded, and the same coordinator then succeeds.
        tell(changing(|all, _| all.iter_mut().filter(|one| one.node == node(1)).for_each(spoil)));
        assert_works(&cluster, &[LIAR], "node4 passed on an invalid contribution in the name of node1").await;
        tell(changing(move |all, request| {
            for one in all.iter_mut().filter(|one| one.node == node(1)) {
                spoil(one);
                *one = one.clone().signed(&accomplice, &cluster_id, request);
            }
        }));
        assert_works(&cluster, &[LIAR], "node1 signed a contribution whose proof fails").await;

        // A coordinator that spoils every reply gives no result, and the next one does.
        let first = Mutex::new(None);
        let replay = move |all: &mut Vec<Contribution>, _: &Digest| {
            let earlier = first.lock().unwrap().get_or_insert_with(|| all.clone()).clone();
            *all = earlier;
        };
        let lies = [
            (changing(|all, _| all.iter_mut().for_each(spoil)), "node4 passed on an invalid contribution"),
            (changing(|all, _| all.truncate(1)), "returned contributions that do not combine to the key"),
            (changing(replay), "keeps returning invalid contributions"),
        ];
        for (lie, report) in lies {
            tell(lie);
            // The reply that is replayed from here on.
            drop(Witness::connect(&cluster, &[LIAR]).await.encrypt().await);
            let deceived = Witness::connect(&cluster, &[LIAR]).await;
            // It turns to the other voters, unless the liar has had too many holders excluded by then.
            let encrypted = deceived.encrypt().await;
            for ciphertext in encrypted.iter().chain([&ciphertext]) {
                assert!(deceived.decrypt(ciphertext).await.ok().is_none_or(|plaintext| plaintext == PLAINTEXT));
            }
            deceived.assert_reported(report);
            assert_works(&cluster, &[LIAR, HONEST], report).await;
        }
    });
}
