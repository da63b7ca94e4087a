//! Nodes and their client far apart.

use std::fs;
use std::time::{Duration, Instant};

use symbolon_tests::network::Network;
use symbolon_tests::proxy::{Forward, Line, Switch};
use symbolon_tests::{Cluster, PATIENCE, assert_signs, say, wait_until};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

/// One way of a round trip that varies by 50 ms in either direction.
fn line(round_trip_ms: u64) -> Line {
    Line::late(Duration::from_millis(round_trip_ms / 2 - 25), Duration::from_millis(50))
}

/// Every operation, with the client as far from the nodes as they are from each other.
fn everything_works(round_trip_ms: u64, setting: &str) {
    let mut cluster = Cluster::made(3);
    for node in 1..=3 {
        let config = fs::read_to_string(cluster.config(node)).unwrap();
        fs::write(cluster.config(node), format!("{setting}\n{config}")).unwrap();
    }
    let line = line(round_trip_ms);
    let network = Network::between(&cluster);
    network.everywhere(line);
    let runtime = Runtime::new().unwrap();
    let far = |node: usize| {
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let forward = Forward { to: cluster.endpoint(node), there: Switch::new(line), back: Switch::new(line) };
        drop(runtime.spawn(forward.run(listener)));
        address
    };
    let cli = cluster.cli().endpoints(&[far(1), far(2), far(3)]);
    let mut last = Instant::now();
    let mut lap = |what: &str| {
        say(&format!("{round_trip_ms} ms: {what} in {:?}", std::mem::replace(&mut last, Instant::now()).elapsed()));
    };
    cluster.start_all();
    lap("start");

    let public = cli.create_key("release", &["--threshold", "2"]);
    lap("create and export");
    assert_signs(&cli, "release", &public, b"from afar");
    lap("sign");
    cli.ok(&["key", "refresh", "release"]);
    lap("refresh");
    assert_eq!(cli.json(&["key", "suspend", "release"])["enforced"], "byzantine");
    lap("suspend");
    cli.ok(&["member", "move", "node1", "--client", &cluster.endpoint(1).replace("127.0.0.1", "localhost")]);
    lap("member move");

    let leader = cluster.leader();
    cluster.kill(leader);
    let survivor = cluster.cli_at(leader % 3 + 1);
    wait_until("a new leader", PATIENCE, || survivor.call(&["status"]).code == 0);
    lap("failover");
    assert_eq!(cli.json(&["key", "revoke", "release", "--reason", "a test"])["enforced"], "crash");
    lap("revoke");
    cli.sign("release", b"x").exits(5);
}

#[test]
fn a_key_is_revoked_across_continents() {
    let (cluster, network) = Cluster::start_on_network(3);
    let (cli, public) = cluster.release_key(2);
    network.everywhere(line(350));
    wait_until("the delay to be measured", PATIENCE, || {
        let doctor = cluster.cli_at(1).call(&["doctor", "-o", "json"]).json();
        let check = doctor["nodes"][0]["checks"].as_array().unwrap().iter().find(|check| check["name"] == "round_trip");
        check.unwrap()["detail"]
            .as_str()
            .unwrap()
            .split(' ')
            .any(|word| word.parse().is_ok_and(|ms: u32| ms != 400 && ms >= 300))
    });
    assert_signs(&cli, "release", &public, b"from afar");
    assert_eq!(cli.json(&["key", "revoke", "release", "--reason", "a test"])["enforced"], "byzantine");
}

#[test]
#[ignore = "slow; level B's `timing` covers the nodes"]
fn the_defaults_work_across_continents() {
    everything_works(350, "");
}

#[test]
#[ignore = "slow; measures the documented limit"]
fn the_highest_setting_works() {
    everything_works(550, "max_round_trip_ms = 600");
}
