//! Nodes with several worker threads, which sign and evaluate while the control thread changes the state.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::scope;
use std::time::Instant;

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::KeyId;
use symbolon_protocol::request::{MessageDigest, RequestBody, SignedRequest};
use symbolon_tests::load::{Done, Load, Traffic};
use symbolon_tests::{Cluster, PATIENCE, Raw, sign_body, wait_until};

fn cluster() -> Cluster {
    let mut cluster = Cluster::made(3);
    for node in 1..=3 {
        let text = fs::read_to_string(cluster.config(node)).unwrap();
        fs::write(cluster.config(node), format!("worker_threads = 4\n{text}")).unwrap();
    }
    cluster.start_all();
    cluster
}

fn await_more(load: &Load, signatures: usize) {
    let enough = load.signed() + signatures;
    wait_until("more signatures", 3 * PATIENCE, || load.signed() >= enough);
}

#[test]
fn workers_follow_refreshes_and_suspensions_and_keep_one_usage_log() {
    let cluster = cluster();
    let cli = cluster.cli();
    cli.ok(&["audit", "init"]);
    let public = cli.create_key("release", &["--threshold", "2"]);
    cli.ok(&["key", "create", "data", "--purpose", "encrypt", "--threshold", "2"]);
    let load = Load::start(cli, "release", &public, 12, &Traffic::default());
    let done = AtomicBool::new(false);
    scope(|scope| {
        let _done = Done(&done);
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                let encrypted = cli.feed(b"plaintext", &["encrypt", "data"]).exits(0);
                assert_eq!(cli.feed(&encrypted.stdout, &["decrypt"]).exits(0).stdout, b"plaintext");
            }
        });
        for key in ["release", "data", "release", "data"] {
            await_more(&load, 50);
            cli.ok(&["key", "refresh", key]);
        }
    });
    assert!(load.errors().is_empty());
    for _ in 0..3 {
        cli.ok(&["key", "suspend", "release"]);
        let suspended = Instant::now();
        let mut refusals = 0;
        wait_until("refusals", PATIENCE, || {
            refusals += load.errors().len();
            refusals >= 36
        });
        assert!(load.answered().iter().all(|answered| answered.asked < suspended));
        cli.ok(&["key", "resume", "release"]);
        await_more(&load, 50);
        drop(load.errors());
    }
    load.stop();
    cli.ok(&["audit", "verify", "--cluster"]);
    let pid = fs::read_to_string(cluster.node_directory(1).join("pid")).unwrap();
    let names = fs::read_dir(format!("/proc/{pid}/task")).unwrap();
    let names = names.filter_map(|task| fs::read_to_string(task.unwrap().path().join("comm")).ok());
    assert!(names.filter(|name| name.trim() == "worker").count() >= 4);
    // The flag in `.cargo/config.toml` reaches the build.
    let has_ifma = fs::read_to_string("/proc/cpuinfo").unwrap().contains("avx512ifma");
    assert_eq!(cluster.log(1).contains("avx512-ifma"), has_ifma);
}

#[test]
fn a_request_id_stays_taken_when_a_restart_reads_only_the_end_of_the_usage_log() {
    let mut cluster = cluster();
    let cli = cluster.cli().clone();
    let admin = cluster.administrator();
    let public = cli.create_key("release", &["--threshold", "3"]);
    let key: KeyId = cli.sign("release", b"first").json()["key_id"].as_str().unwrap().parse().unwrap();
    let mut first = sign_body(cluster.genesis(), &admin, key, b"once");
    first.expires_ms = first.not_before_ms + 290_000;
    let second = RequestBody { messages: vec![MessageDigest::of(b"twice")], ..first.clone() };
    let sign = |cluster: &Cluster, body: &RequestBody, message: &[u8]| {
        let signed =
            Raw::connect(cluster.genesis(), &cluster.endpoint(1)).sign(&SignedRequest::sign(body, &admin), &[message]);
        signed.map(drop).map_err(|refusal| refusal.code)
    };
    assert_eq!(sign(&cluster, &first, b"once"), Ok(()));
    let load = Load::start(&cli, "release", &public, 12, &Traffic::default());
    // More than a start reads.
    await_more(&load, 2_100);
    load.stop();
    cluster.kill_all();
    cluster.start_all();
    wait_until("a signature", PATIENCE, || cli.sign("release", b"again").code == 0);
    assert_eq!(sign(&cluster, &second, b"twice"), Err(ErrorCode::RequestReplayed));
}

#[test]
fn the_signing_benchmark_takes_keys_by_prefix() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    for (key, purpose) in [("app-a", "sign"), ("app-b", "sign"), ("app-data", "encrypt"), ("other", "sign")] {
        cli.ok(&["key", "create", key, "--purpose", purpose]);
    }
    let report = cli.json(&["bench", "sign", "--prefix", "app-", "--seconds", "1"]);
    assert!(report["keys"] == 2 && report["errors"] == 0, "{report}");
    cli.call(&["bench", "sign", "--prefix", "none"]).says("no active key");
}
