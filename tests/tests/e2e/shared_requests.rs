//! The library saves requests for many callers and many keys, and its answers stay current.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures::future::join_all;
use symbolon_client::batch::BatchSigner;
use symbolon_client::secrets::{PutOptions, SecretPath, SecretRules};
use symbolon_client::{Client, Config, Name, NewKey, PlanOptions};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::request::{Action, Command, RequestBody, SecretCommand, SignedRequest, VersionSelector};
use symbolon_tests::metrics::{ask, serve_metrics};
use symbolon_tests::{Cluster, PATIENCE, Raw, Shell, body, now_ms, wait_until};
use tokio::time::sleep;

/// A cluster, a client that asks its node 1, and the address of that node's metrics.
async fn start() -> (Cluster, Client, String) {
    let mut cluster = Cluster::made(3);
    let metrics = serve_metrics(&cluster, 1, 1);
    cluster.start_all();
    let client = connect(&cluster, 1).await;
    (cluster, client, metrics)
}

async fn connect(cluster: &Cluster, node: usize) -> Client {
    let config = Config::new(cluster.genesis().clone(), cluster.administrator());
    Client::connect(Config { endpoints: vec![cluster.endpoint(node)], deadline: PATIENCE, ..config }).await.unwrap()
}

fn answered(metrics: &str, call: &str) -> usize {
    let name = format!(r#"symbolon_requests_total{{call="{call}",code="ok"}} "#);
    ask(metrics, "GET", "/metrics").2.lines().find_map(|line| line.strip_prefix(&name)?.parse().ok()).unwrap_or(0)
}

#[tokio::test]
async fn concurrent_readers_share_queries_and_see_every_earlier_change() {
    const READERS: usize = 24;
    const ROUNDS: u8 = 6;
    let (cluster, reader, metrics) = start().await;
    let writer = connect(&cluster, 2).await;
    let sh = Shell::new(&cluster.cli_at(2));
    sh.ok("symbolon key create secrets --purpose encrypt");
    let path = SecretPath::new("db").unwrap();
    let read = || join_all((0..READERS).map(|_| reader.get_secret_with_details(&path)));
    for round in 0..ROUNDS {
        writer.put_secret(&path, &[round], &PutOptions::default()).await.unwrap();
        assert!(read().await.into_iter().all(|read| *read.unwrap().0.value == [round]));
        // No holder checks the labels.
        let label = round.to_string();
        writer.change_secret_metadata(&path, [("round".to_owned(), Some(label.clone()))].into(), None).await.unwrap();
        assert!(read().await.into_iter().all(|read| read.unwrap().1.metadata.unwrap().labels["round"] == label));
    }
    let deadline = Instant::now() + PATIENCE;
    loop {
        let before = answered(&metrics, "query");
        assert!(read().await.iter().all(Result::is_ok));
        if answered(&metrics, "query") - before < READERS / 2 {
            break;
        }
        assert!(Instant::now() < deadline, "the readers share no query");
    }
    writer.delete_secret(&path, None).await.unwrap();
    assert!(read().await.into_iter().all(|read| read.is_err_and(|error| error.code() == ErrorCode::NotFound)));
}

/// No log entry marks the expiry, so the kept answer stays current, and only the holders can refuse it.
#[tokio::test]
async fn a_reused_ciphertext_does_not_outlive_its_version() {
    // Midway between two sweeps of the kept answers.
    const LIFETIME_MS: u64 = 2_500;
    let (cluster, client, metrics) = start().await;
    Shell::new(cluster.cli()).ok("symbolon key create secrets --purpose encrypt");
    let [lasting, expiring] = ["lasting", "expiring"].map(|path| SecretPath::new(path).unwrap());
    let mut rules = SecretRules::default();
    rules.lifetime_ms = Some(LIFETIME_MS);
    client.change_secret_metadata(&expiring, BTreeMap::new(), Some(rules)).await.unwrap();
    let deadline = Instant::now() + PATIENCE;
    // On a busy machine, no answer may be reused before it expires.
    loop {
        for path in [&lasting, &expiring] {
            client.put_secret(path, b"value", &PutOptions::default()).await.unwrap();
        }
        let expired_by = now_ms() + LIFETIME_MS;
        let mut is_expired = false;
        let mut unshared = answered(&metrics, "query");
        while !is_expired {
            is_expired = now_ms() > expired_by;
            // The first query goes at once, and the third reader joins the second.
            let reads = join_all([&lasting, &lasting, &expiring].map(|path| client.get_secret(path, None))).await;
            unshared += reads.len();
            assert!(reads[..2].iter().all(Result::is_ok));
            match &reads[2] {
                Ok(secret) => assert!(!is_expired && *secret.value == b"value"),
                Err(error) => assert!(error.code() == ErrorCode::NotFound && error.to_string().contains("expired at")),
            }
        }
        if answered(&metrics, "query") < unshared {
            break;
        }
        assert!(Instant::now() < deadline, "no answer was reused");
    }
}

/// Its answer may be stale, so no reader may rely on it.
#[test]
fn a_node_that_cannot_catch_up_names_no_index() {
    let mut cluster = Cluster::start(3);
    let admin = cluster.administrator();
    let mut raw = Raw::connect(cluster.genesis(), &cluster.endpoint(1));
    let mut index = |genesis: &Genesis| {
        let RequestBody { cluster, client, request_id, not_before_ms, expires_ms, purpose, payload_type, .. } =
            body(genesis, &admin, Action::ListPolicies);
        let list = RequestBody {
            action: Command::from(SecretCommand::List { prefix: String::new(), after: String::new() }),
            key: None,
            version: VersionSelector::All,
            context: BTreeMap::new(),
            messages: Vec::new(),
            cluster,
            client,
            request_id,
            not_before_ms,
            expires_ms,
            purpose,
            payload_type,
        };
        raw.query(&SignedRequest::sign_command(&list, &admin)).unwrap().index
    };
    wait_until("an index", PATIENCE, || index(cluster.genesis()).is_some());
    cluster.kill(2);
    cluster.kill(3);
    assert_eq!(index(cluster.genesis()), None);
}

#[tokio::test]
async fn a_client_with_many_keys_looks_up_only_those_that_change() {
    let (cluster, client, metrics) = start().await;
    // A majority without node 1, whose lookups are counted.
    let config = Config::new(cluster.genesis().clone(), cluster.administrator());
    let endpoints = vec![cluster.endpoint(2), cluster.endpoint(3)];
    let admin = Client::connect(Config { endpoints, deadline: PATIENCE, ..config }).await.unwrap();
    let names = (0..103).map(|number| Name::new(&format!("key{number}")).unwrap());
    let names: Vec<_> = names.collect();
    let plan = admin.plan(&names[0], &PlanOptions::default()).await.unwrap();
    for some in names.chunks(16) {
        let created = join_all(some.iter().map(|name| admin.create_key(name, NewKey::new(plan.clone())))).await;
        assert!(created.iter().all(Result::is_ok), "{created:?}");
    }
    for name in &names {
        client.suite_of(name).await.unwrap();
    }
    let same = &names[101];
    let rotated = &names[102];
    let deadline = Instant::now() + PATIENCE;
    // If the events are slow to come, the client rightly looks both keys up.
    loop {
        let before = answered(&metrics, "show key");
        let in_use = async {
            loop {
                client.suite_of(same).await.and(client.suite_of(rotated).await).unwrap();
                sleep(Duration::from_millis(50)).await;
            }
        };
        let rotation = async {
            admin.rotate_key(rotated, plan.clone(), None).await.unwrap();
            // Longer than an entry lasts by itself, and than a client may miss a change.
            sleep(Duration::from_secs(11)).await;
        };
        tokio::select! {
            () = in_use => {}
            () = rotation => {}
        }
        // This would take another lookup if the client had missed the rotation.
        client.sign_any(rotated, vec![b"message".to_vec()]).await.unwrap();
        let lookups = answered(&metrics, "show key") - before;
        if lookups == 1 {
            break;
        }
        assert!(lookups > 0 && Instant::now() < deadline, "{lookups} lookups");
    }
}

#[tokio::test]
async fn concurrent_signatures_share_requests_and_a_refused_one_fails_no_other() {
    const CALLERS: usize = 24;
    let (cluster, client, metrics) = start().await;
    Shell::new(cluster.cli())
        .ok("symbolon key create www --payload tls13-server; symbolon key create other --suite bip340");
    let signer = BatchSigner::new(&client);
    let [www, other] = ["www", "other"].map(|name| Name::new(name).unwrap());
    let handshake =
        |number: usize| [&[b' '; 64][..], b"TLS 1.3, server CertificateVerify\0", &[number as u8; 32]].concat();
    let call = async |key: &Name, message: Vec<u8>| {
        let signed = signer.sign(key, message.clone()).await.map_err(|error| error.code())?;
        assert!(matches!(&signed.signatures[..], [one] if signed.public_key.verifies(&message, one)));
        Ok(signed.request_id)
    };
    call(&other, handshake(0)).await.unwrap();
    let before = answered(&metrics, "show key");
    let sign_together = async || {
        let requests = join_all((0..CALLERS).map(|number| call(&www, handshake(number)))).await;
        requests.into_iter().map(Result::unwrap).collect::<BTreeSet<_>>()
    };
    sign_together().await;
    assert!(answered(&metrics, "show key") - before < CALLERS / 2, "the callers share no lookup");
    assert!(sign_together().await.len() < CALLERS / 2);

    let message = |number| if number % 5 == 3 { b"no handshake".to_vec() } else { handshake(number) };
    for (number, result) in join_all((0..CALLERS).map(|number| call(&www, message(number)))).await.iter().enumerate() {
        assert_eq!(result.err(), (number % 5 == 3).then_some(ErrorCode::PayloadRefused), "{number}");
    }
}
