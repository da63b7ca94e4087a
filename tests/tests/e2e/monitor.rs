//! `symbolon monitor` on real usage logs.

use serde_json::Value;
use symbolon_tests::{Cluster, PATIENCE, Shell, wait_until};

use crate::webhooks::Receiver;

/// The administrator has used the key `release`. The client `app` may use it too, and `stranger` may not.
fn prepare(cluster: &Cluster) -> Shell {
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon audit init; symbolon key create release; date >m; symbolon sign release m
           for name in app stranger; do symbolon identity new --file $name; done
           symbolon client add app --public-key app.pub --role signer --key release
           symbolon client add stranger --public-key stranger.pub --role auditor --key release");
    sh
}

/// The kind and client of each line.
fn anomalies(lines: &str) -> Vec<String> {
    let anomaly = |line| {
        serde_json::from_str::<Value>(line).ok().map(|it| format!("{} {}", it["kind"], it["client"]).replace('"', ""))
    };
    lines.lines().filter_map(anomaly).collect()
}

#[test]
fn anomalies_reach_the_output_the_metrics_and_a_webhook_while_a_node_is_down() {
    let mut cluster = Cluster::start(3);
    let sh = prepare(&cluster);
    let receiver = Receiver::start(None, &["503 Busy"]);
    let address = cluster.free_address();
    sh.ok(&format!("echo http://127.0.0.1:{}/hook >url; touch out", receiver.port));
    let _monitor = sh.spawn(&format!(
        "exec symbolon monitor -o json --metrics {address} --webhook-url-file url --min-rate 5 --refusals 3 >out 2>err"
    ));
    wait_until("the monitor to be ready", PATIENCE, || sh.run(&format!("curl -sf http://{address}/readyz")).code == 0);
    cluster.kill(3);
    cluster.wait_ready();
    sh.ok("for i in {1..12}; do symbolon sign release m --identity app; done
           for i in {1..3}; do ! symbolon sign release m --identity stranger; done");
    wait_until("three anomalies", PATIENCE, || anomalies(&sh.read("out")).len() >= 3);
    assert_eq!(anomalies(&sh.read("out")), ["new_client app", "rate_spike app", "refusal_burst stranger"]);
    let requests = receiver.wait_for(4);
    assert!(requests[0] == requests[1] && requests[0].1.starts_with("new_client-"), "{requests:?}");
    let metrics = sh.ok(&format!("curl -sf http://{address}/metrics"));
    metrics.prints(r#"anomalies_total{kind="rate_spike"} 1"#).prints(r#"readable{node="node3"} 0"#);
    assert!(sh.read("err").contains("cannot read the usage log of node3"));
}

#[test]
fn a_run_resumes_where_the_last_one_stopped() {
    let cluster = Cluster::start(3);
    let sh = prepare(&cluster);
    let once = "symbolon monitor --once --state state -o json --dormant 1s";
    assert_eq!(sh.ok(once).text(), "");
    let idle_from = symbolon_tests::now_ms();
    wait_until("the key to be idle", PATIENCE, || symbolon_tests::now_ms() > idle_from + 1_000);
    sh.ok("symbolon sign release m --identity app");
    assert_eq!(anomalies(&sh.run(once).exits(5).text()), ["new_client app", "dormant_key app"]);
    assert_eq!(sh.ok(once).text(), "");
    sh.run("symbolon monitor --once --since 1h").exits(5).prints("first use by this client of a key used by admin");
    sh.run("symbolon monitor --once --since 1h --identity app").exits(3);
    sh.fails(1, "is not a state file", "symbolon monitor --once --state m");
}

#[test]
fn an_undelivered_anomaly_survives_a_restart() {
    let cluster = Cluster::start(3);
    let sh = prepare(&cluster);
    let busy = Receiver::start(None, &["503 Busy"; 5]);
    let ready = Receiver::start(None, &[]);
    sh.ok(&format!("echo http://127.0.0.1:{}/ >url; symbolon monitor --once --state state", busy.port));
    let monitor = sh.spawn("exec symbolon monitor --state state --webhook-url-file url");
    sh.ok("symbolon sign release m --identity app");
    wait_until("the queue to be saved", PATIENCE, || sh.read("state").contains("new_client-"));
    let refused = busy.wait_for(1);
    drop(monitor);
    let again = format!(
        "echo http://127.0.0.1:{}/ >url; symbolon monitor --once --state state --webhook-url-file url",
        ready.port
    );
    sh.ok(&again);
    sh.ok(&again);
    assert_eq!(ready.wait_for(1), refused[..1]);
}
