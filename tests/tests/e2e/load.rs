//! Many requests at once: a stream takes messages as fast as somebody takes signatures, and a node without room for more says so.

use std::fs;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};

use symbolon_client::{Client, Config, Name};
use symbolon_protocol::limits::MESSAGES_PER_REQUEST;
use symbolon_tests::metrics::{ask, serve_metrics};
use symbolon_tests::{Cluster, assert_signs};
use tokio::runtime::Builder;
use tokio_stream::StreamExt as _;

#[test]
fn a_stream_takes_messages_as_fast_as_somebody_takes_signatures() {
    const MESSAGES: usize = 4_000;
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    let public = cli.create_key("release", &["--threshold", "2"]);
    let config = Config::load(&cli.path("SYMBOLON_GENESIS"), &cli.path("SYMBOLON_IDENTITY")).unwrap();
    let message = |number: usize| format!("message {number}").into_bytes();
    let taken = AtomicUsize::new(0);
    let messages = (0..MESSAGES).map(|number| {
        taken.fetch_add(1, Ordering::Relaxed);
        message(number)
    });
    Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let client = Client::connect(config).await.unwrap();
        let key = Name::new("release").unwrap();
        let mut signed = pin!(client.sign_many(&key, tokio_stream::iter(messages)));
        for number in 0..MESSAGES {
            let one = signed.next().await.unwrap().unwrap();
            assert!(public.verifies_raw(&message(number), &one.signature), "another message than {number} was signed");
            let ahead = taken.load(Ordering::Relaxed) - number;
            assert!(ahead <= 20 * MESSAGES_PER_REQUEST, "{ahead} messages wait for somebody who takes signatures");
        }
        assert!(signed.next().await.is_none());
    });
}

/// Else a node that hangs would cost each stream half of its deadline.
#[test]
fn a_stream_begins_at_the_node_that_answered_the_one_before() {
    static CONNECTIONS: AtomicUsize = AtomicUsize::new(0);
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    cli.ok(&["key", "create", "release", "--threshold", "2"]);
    let mut config = Config::load(&cli.path("SYMBOLON_GENESIS"), &cli.path("SYMBOLON_IDENTITY")).unwrap();
    Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let useless = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        config.endpoints = vec![useless.local_addr().unwrap().to_string(), cluster.endpoint(1)];
        tokio::spawn(async move {
            while let Ok(_closed) = useless.accept().await {
                CONNECTIONS.fetch_add(1, Ordering::SeqCst);
            }
        });
        let client = Client::connect(config).await.unwrap();
        let key = Name::new("release").unwrap();
        let mut tried = Vec::new();
        for _ in 0..2 {
            pin!(client.sign_many(&key, tokio_stream::once(vec![1]))).next().await.unwrap().unwrap();
            tried.push(CONNECTIONS.swap(0, Ordering::SeqCst) > 0);
        }
        assert_eq!(tried, [true, false]);
    });
}

#[test]
fn whoever_finds_no_room_is_told_so_and_comes_again() {
    let mut cluster = Cluster::made(3);
    let metrics = serve_metrics(&cluster, 1, 10);
    for node in 1..=3 {
        let text = fs::read_to_string(cluster.config(node)).unwrap();
        fs::write(cluster.config(node), text.replace("max_requests = 1024", "max_requests = 8")).unwrap();
        cluster.start_node(node);
    }
    cluster.wait_ready();
    let cli = cluster.cli();
    let public = cli.create_key("release", &["--threshold", "2"]);
    let report = cli.json(&["bench", "sign", "--key", "release", "--clients", "200", "--seconds", "3"]);
    assert!(report["signatures"].as_u64().unwrap() > 200, "{report}");
    let codes: Vec<&String> = report["error_codes"].as_object().unwrap().keys().collect();
    assert!(codes.iter().all(|code| *code == "overloaded"), "{report}");
    let counted = ask(&metrics, "GET", "/metrics").2;
    let turned_away = counted.lines().find_map(|line| line.strip_prefix("symbolon_requests_turned_away_total "));
    assert!(turned_away.is_some_and(|count| count != "0"), "nobody was turned away\n{counted}");
    // Nothing of it is left.
    assert_signs(cli, "release", &public, b"after the rush");
}

#[test]
fn signing_goes_on_while_many_keys_are_refreshed() {
    let cluster = Cluster::start(3);
    let report =
        cluster.cli().json(&["bench", "refresh", "--keys", "100", "--parallel", "32", "--seconds", "1", "--keep"]);
    assert!(report["refreshes"] == 100, "{report}");
    let listed = |more: &[&str]| -> Vec<String> {
        let table = cluster.cli().ok(&[&["key", "list"], more].concat()).text();
        table.lines().skip(1).map(|row| row.split_whitespace().next().unwrap().to_owned()).collect()
    };
    let all = listed(&[]);
    assert_eq!(listed(&["--after", &all[9], "--limit", "5"]), all[10..15]);
    assert!(
        report["with"]["errors"] == serde_json::json!({})
            && report["with"]["signatures_per_second"].as_f64() > Some(0.0),
        "{report}"
    );
}

#[test]
fn benchmarks_tell_what_rules_and_the_audit_log_cost_and_leave_nothing() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    cli.ok(&["key", "create", "release"]);
    cli.call(&["bench", "audit"]).exits(5).says("run `symbolon audit init`");
    cli.call(&["bench", "secrets"]).exits(5).says("run `symbolon key create secrets --purpose encrypt`");
    cli.ok(&["audit", "init"]);
    let few = ["--key", "release", "--seconds", "1", "--clients", "4"];
    let rules = cli.json(&[&["bench", "rules", "--registered", "9", "--policies", "5"][..], &few].concat());
    assert!(rules["rows"].as_array().unwrap().iter().all(|row| row["node_cpu_us"].as_f64() > Some(0.0)), "{rules}");
    assert!(["client", "policy"].iter().all(|what| !cli.ok(&[what, "list"]).text().contains("bench-")));
    let audit = cli.json(&[&["bench", "audit", "--proofs", "9"][..], &few].concat());
    let part = audit["signing"]["usage_log_percent"].as_f64().unwrap();
    assert!(0.0 < part && part < 75.0, "{audit}");
}

/// One node computes with the reference, and each key is on some of the nodes.
#[test]
fn benchmarks_count_each_call_in_a_cluster_that_is_larger_than_its_rosters() {
    let mut cluster = Cluster::made(4);
    let text = fs::read_to_string(cluster.config(1)).unwrap();
    fs::write(cluster.config(1), format!("signing.backend = \"frost-core\"\n{text}")).unwrap();
    cluster.start_all();
    let cli = cluster.cli();
    let counted = |report: &serde_json::Value| {
        assert!(report["errors"] == 0, "{report}");
        report["histogram"].as_object().unwrap().values().map(|count| count.as_u64().unwrap()).sum::<u64>()
    };
    let made = cli.json(&["bench", "keygen", "--keys", "6", "--parallel", "3", "--holders", "3", "--keep"]);
    assert!(counted(&made) == 6 && made["holders"] == 3 && made["limit_per_second"].as_f64() > Some(0.0), "{made}");
    cli.ok(&["key", "create", "both", "--roster", "node1,node2", "--threshold", "2"]);
    let keys: Vec<String> = (1..=6).map(|number| format!("{}-{number}", made["prefix"].as_str().unwrap())).collect();
    let signed =
        cli.json(&["bench", "sign", "--key", "both", "--also", &keys.join(","), "--clients", "14", "--seconds", "1"]);
    assert!(signed["signatures"] == counted(&signed), "{signed}");
    let looked = cli.json(&["bench", "metadata", "--key", "both", "--clients", "1", "--seconds", "1"]);
    assert!(counted(&looked["reads"]) > 0 && counted(&looked["writes"]) > 0, "{looked}");
}
