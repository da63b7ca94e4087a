//! Envelopes as a node between the library and the cluster sees them, and what it gains by changing their answers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use nix::sys::signal::Signal;
use symbolon_client::Name;
use symbolon_client::encryption::{Ciphertext, EncryptOptions, EncryptionContext};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::internal::envelope::{EnvelopeAnswer, Outcome};
use symbolon_protocol::wire::{decode, encode};
use symbolon_rpc::v1::SignReply;
use symbolon_tests::Cluster;
use symbolon_tests::liar::{Liar, Lies};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

use super::node;
use super::spoiler::{HONEST, LIAR, PLAINTEXT, Witness};

const CALLERS: usize = 24;

type Change = fn(&mut EnvelopeAnswer);

/// Node 1 coordinates for the liar. The key `data` is on nodes 1 to 3.
fn start() -> (Cluster, Liar, Runtime) {
    let mut cluster = Cluster::start(4);
    create(&cluster, "data", &[]);
    cluster.stop(LIAR);
    cluster.wait_ready();
    let liar = Liar::start(cluster.genesis(), &cluster.identity(LIAR), &cluster.endpoint(1));
    // On one thread, all callers are ready before the first envelope leaves.
    (cluster, liar, Builder::new_current_thread().enable_all().build().unwrap())
}

fn create(cluster: &Cluster, key: &str, more: &[&str]) {
    let roster = ["--threshold", "2", "--roster", "node1,node2,node3"];
    cluster.cli().ok(&[&["key", "create", key, "--purpose", "encrypt"], &roster[..], more].concat());
}

fn change_answers(liar: &Liar, change: impl Fn(&mut EnvelopeAnswer) + Send + 'static) {
    let lie = move |_: &_, reply: SignReply| {
        let Ok(mut answer) = decode(&reply.envelope) else { return reply };
        change(&mut answer);
        SignReply { envelope: encode(&answer).into(), ..reply }
    };
    liar.tell(Lies { sign: Some(Box::new(lie)), ..Lies::default() });
}

/// A client that has made enough single requests to go on with envelopes, and the ciphertexts that it got.
async fn warmed_up(cluster: &Cluster, nodes: &[usize]) -> (Witness, Vec<Ciphertext>) {
    let witness = Witness::connect(cluster, nodes).await;
    let mut ciphertexts = Vec::new();
    for _ in 0..3 {
        ciphertexts.push(witness.encrypt().await.unwrap());
    }
    (witness, ciphertexts)
}

#[test]
fn calls_that_share_an_envelope_are_decided_and_logged_apart() {
    let (mut cluster, liar, runtime) = start();
    create(&cluster, "counted", &["--uses", "100000"]);
    create(&cluster, "off", &[]);
    cluster.cli().ok(&["key", "suspend", "off"]);
    let served_together = Arc::new(AtomicUsize::new(0));
    let deferred = Arc::new(AtomicUsize::new(0));
    let seen = (Arc::clone(&served_together), Arc::clone(&deferred));
    change_answers(&liar, move |answer| {
        let count = |wanted: fn(&Outcome) -> bool| answer.outcomes.iter().filter(|outcome| wanted(outcome)).count();
        seen.0.fetch_max(count(|outcome| matches!(outcome, Outcome::Served { .. })), Ordering::SeqCst);
        seen.1.fetch_add(count(|outcome| matches!(outcome, Outcome::Deferred)), Ordering::SeqCst);
    });
    let Witness { client, reports } = runtime.block_on(warmed_up(&cluster, &[LIAR])).0;
    let call = async |number: usize| {
        let key = Name::new(["data", "off", "data", "counted"][number % 4]).unwrap();
        let context = EncryptionContext::from([("record".to_owned(), number.to_string())]);
        let options = EncryptOptions::default().with_context(context.clone());
        let ciphertext = client.encrypt(&key, &number.to_be_bytes(), &options).await?;
        let decrypted = client.decrypt(&ciphertext, &context).await?;
        assert_eq!(*decrypted.plaintext, number.to_be_bytes());
        Ok::<_, symbolon_client::Error>(decrypted.request_id)
    };
    let round = || {
        let results = runtime.block_on(join_all((0..CALLERS).map(&call)));
        for (number, result) in results.iter().enumerate() {
            let refused = result.as_ref().err().map(|error| error.code());
            assert_eq!(refused, (number % 4 == 1).then_some(ErrorCode::WrongState), "{number}: {result:?}");
        }
        results
    };
    // The first round fills the cache of keys.
    round();
    let request = round().swap_remove(CALLERS - 2).unwrap();
    assert!(served_together.load(Ordering::SeqCst) > 1 && deferred.load(Ordering::SeqCst) > 0);
    assert_eq!(*reports.lock().unwrap(), [""; 0]);
    let explained = cluster.cli_at(1).ok(&["request", "explain", &request.to_string()]).text();
    assert!(explained.contains("record") && explained.contains(&(CALLERS - 2).to_string()), "{explained}");

    // Holders that restart have forgotten their reply keys.
    cluster.restart(2);
    cluster.restart(3);
    round();
}

#[test]
fn callers_that_give_up_fail_no_other_call_in_their_envelope() {
    let (cluster, liar, runtime) = start();
    let (witness, ciphertexts) = runtime.block_on(warmed_up(&cluster, &[LIAR]));
    let (signal, is_under_way) = watch::channel(false);
    change_answers(&liar, move |answer| {
        signal.send_if_modified(|seen| answer.outcomes.len() > 1 && !std::mem::replace(seen, true));
    });
    let call = async |number: usize| {
        let mut is_under_way = is_under_way.clone();
        tokio::select! {
            biased;
            _ = is_under_way.wait_for(|seen| *seen), if number % 2 == 1 => None,
            plaintext = witness.decrypt(&ciphertexts[0]) => Some(plaintext.unwrap()),
        }
    };
    let results = runtime.block_on(join_all((0..CALLERS).map(&call)));
    assert!(results.contains(&None) && results.iter().flatten().all(|plaintext| plaintext == PLAINTEXT));
    assert_eq!(*witness.reports.lock().unwrap(), [""; 0]);
}

#[tokio::test]
async fn holders_that_hang_fail_no_call_for_another_key() {
    let mut cluster = Cluster::start(5);
    create(&cluster, "data", &[]);
    cluster.cli().ok(&[
        "key",
        "create",
        "far",
        "--purpose",
        "encrypt",
        "--threshold",
        "2",
        "--roster",
        "node1,node4,node5",
    ]);
    let (witness, near) = warmed_up(&cluster, &[1]).await;
    let far = witness.client.encrypt(&Name::new("far").unwrap(), PLAINTEXT, &EncryptOptions::default()).await.unwrap();
    cluster.signal(4, Signal::SIGSTOP);
    cluster.signal(5, Signal::SIGSTOP);
    let call = async |number: usize| {
        let is_near = number.is_multiple_of(2);
        assert_eq!(witness.decrypt(if is_near { &near[0] } else { &far }).await.is_ok(), is_near, "call {number}");
        is_near
    };
    let calls: FuturesUnordered<_> = (0..CALLERS).map(&call).collect();
    let served = calls.filter(|is_near| std::future::ready(*is_near)).take(CALLERS / 2).count().await;
    assert_eq!(served, CALLERS / 2);
}

#[test]
fn the_library_accepts_no_changed_answer_to_an_envelope() {
    let (cluster, liar, runtime) = start();
    let decrypt_all = async |nodes: &[usize]| {
        let (witness, ciphertexts) = warmed_up(&cluster, nodes).await;
        let results = join_all(ciphertexts.iter().cycle().take(CALLERS).map(|one| witness.decrypt(one))).await;
        assert!(results.iter().flatten().all(|plaintext| plaintext == PLAINTEXT));
        assert!(
            results.iter().all(|result| result.as_ref().err().is_none_or(|e| e.code() == ErrorCode::BadCertificate))
        );
        (results.iter().flatten().count(), witness)
    };
    runtime.block_on(async {
        // One bad holder is excluded, and the same coordinator then succeeds.
        change_answers(&liar, |answer| {
            answer.replies.iter_mut().filter(|reply| reply.node == node(1)).for_each(|reply| reply.nonce[0] ^= 1);
        });
        let (opened, witness) = decrypt_all(&[LIAR]).await;
        assert_eq!(opened, CALLERS);
        witness.assert_reported("node4 passed on an invalid contribution in the name of node1");

        let lies: [(Change, &str); 4] = [
            (
                |answer| answer.replies.iter_mut().for_each(|reply| reply.claims.clear()),
                "passed on an invalid contribution",
            ),
            (|answer| answer.replies.truncate(1), "do not combine to the key"),
            (|answer| drop(answer.outcomes.pop()), "does not fit the envelope"),
            (|answer| answer.outcomes.fill(Outcome::Deferred), "defers a request that was alone in its envelope"),
        ];
        for (lie, report) in lies {
            change_answers(&liar, lie);
            let (opened, witness) = decrypt_all(&[LIAR, HONEST]).await;
            assert_eq!(opened, CALLERS, "{report}");
            witness.assert_reported(report);
        }
    });
}
