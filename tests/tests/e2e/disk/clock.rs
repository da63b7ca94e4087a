//! Clocks that are wrong: from the start of a node, and on one that runs.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use nix::sys::signal::Signal;
use symbolon_protocol::identity::PublicKey;
use symbolon_tests::{Cluster, PATIENCE, assert_signs, clock, clock_in, date_in, skip, wait_until};

use super::{cluster, doctor};

/// Leaders that go away while a clock is wrong.
const ELECTIONS: usize = 2;

/// A key that signs for another month.
fn dated(cluster: &Cluster) -> PublicKey {
    let in_a_month = date_in(Duration::from_secs(30 * 86_400));
    cluster.cli().create_key("dated", &["--threshold", "2", "--expires", &in_a_month])
}

#[test]
fn a_clock_that_is_a_year_off_stops_nobody_else() {
    if clock("+0").is_none() {
        return skip("clock", "wrong clocks", "libfaketime is not installed");
    }
    let (mut cluster, two, three) = cluster();
    let dated = dated(&cluster);
    for offset in ["+1y", "-1y"] {
        cluster.stop(3);
        cluster.start_node_with(3, &clock(offset).unwrap());
        let side = if offset == "+1y" { "ahead" } else { "behind" };
        wait_until("a good node to see the wrong clock", PATIENCE, || {
            let clock = doctor(&cluster, 1, "clock").filter(|clock| clock["level"] == "failure");
            let detail = clock.and_then(|clock| Some(clock["detail"].as_str()?.to_owned())).unwrap_or_default();
            detail.contains("node3") && detail.contains(side)
        });

        // No key expires by one wrong clock, and the other two go on.
        let first = cluster.cli_at(1);
        assert_eq!(first.state("dated", 1), "active", "{offset}");
        for (key, public) in [("two", &two), ("dated", &dated)] {
            wait_until("the two good clocks to sign", PATIENCE, || first.sign(key, b"x").code == 0);
            let answer = assert_signs(&first, key, public, b"with two good clocks");
            assert!(!answer["holders"].to_string().contains("node3"), "{offset}: {answer}");
        }
        // Changes are ordered too, and when the leader is away for a while the wrong clock does not keep its place.
        for _ in 0..ELECTIONS {
            let leader = cluster.leader();
            assert!(leader != 3, "{offset}: a node whose clock is wrong leads");
            let other = cluster.cli_at(3 - leader);
            let withdrawals = |cluster: &Cluster| cluster.log(3 - leader).matches("leadership disabled").count();
            let before = withdrawals(&cluster);
            cluster.signal(leader, Signal::SIGSTOP);
            // A voter whose clock is behind accepts no entries. The other node therefore stops campaigning once it
            // finds the leader unreachable, which can happen before it wins the election.
            wait_until("somebody else to lead, or nobody to be able to", PATIENCE, || {
                let is_replaced =
                    |led: serde_json::Value| !led["leader"].is_null() && led["leader"] != format!("node{leader}");
                other.status().is_some_and(is_replaced) || (side == "behind" && withdrawals(&cluster) > before)
            });
            cluster.signal(leader, Signal::SIGCONT);
            wait_until("a change to be ordered", PATIENCE, || {
                matches!(other.call(&["key", "suspend", "two"]).code, 0 | 5) && other.state("two", 1) == "suspended"
            });
            wait_until("a change to be ordered", PATIENCE, || {
                matches!(other.call(&["key", "resume", "two"]).code, 0 | 5) && other.state("two", 1) == "active"
            });
        }
        // A share of that node is for nobody.
        let answer = first.sign("three", b"x");
        assert!(answer.code != 0, "{offset}: a node whose clock is wrong signed: {answer}");
    }
    cluster.restart(3);
    wait_until("all three to sign again", PATIENCE, || cluster.cli().sign("three", b"x").code == 0);
    assert_signs(cluster.cli(), "three", &three, b"with three good clocks");
}

/// Somebody sets the clock of the node that leads.
#[test]
fn a_clock_that_is_set_while_its_node_leads_moves_no_date_and_holds_nobody_up() {
    if clock("+0").is_none() {
        return skip("clock", "clocks that are set", "libfaketime is not installed");
    }
    let (mut cluster, ..) = cluster();
    let dated = dated(&cluster);
    let clocks: Vec<PathBuf> = (1..=3).map(|node| cluster.scratch(&format!("clock{node}"))).collect();
    let set = |node: usize, offset: &str| fs::write(&clocks[node - 1], offset).unwrap();
    for node in 1..=3 {
        set(node, "+0");
        cluster.stop(node);
        cluster.start_node_with(node, &clock_in(&clocks[node - 1]).unwrap());
    }
    cluster.wait_ready();
    for offset in ["+1y", "-1y"] {
        let wrong = cluster.leader();
        set(wrong, offset);
        let other = cluster.cli_at(wrong % 3 + 1);
        // A leader keeps its previous time after a jump ahead, and gives way after one back.
        wait_until("the wrong clock to be noticed", PATIENCE, || {
            let status = other.call(&["status", "-o", "json"]);
            let is_other = |leader: &str| leader != format!("node{wrong}");
            let gave_way = status.code == 0 && status.json()["leader"].as_str().is_some_and(is_other);
            if offset == "+1y" { cluster.log(wrong).contains("clock jumped") } else { gave_way }
        });
        for (verb, state) in [("suspend", "suspended"), ("resume", "active")] {
            wait_until("a change to be ordered", PATIENCE, || {
                matches!(other.call(&["key", verb, "dated"]).code, 0 | 5) && other.state("dated", 1) == state
            });
        }
        let answer = assert_signs(&other, "dated", &dated, b"beside a clock that was set");
        assert!(!answer["holders"].to_string().contains(&format!("node{wrong}")), "{offset}: {answer}");
        set(wrong, "+0");
        wait_until("all three to sign again", PATIENCE, || cluster.cli().sign("three", b"x").code == 0);
    }
}
