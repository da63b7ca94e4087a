//! A change that took effect, or may have, is never reported as refused.

use std::collections::BTreeMap;
use std::time::Duration;

use symbolon_client::{Client, Config, KeyPolicy, Name, NewKey, PlanOptions};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::request::{Action, SignedRequest, Suite, VersionSelector};
use symbolon_tests::proxy::{Flow, Forward, Line, Switch};
use symbolon_tests::{Cluster, PATIENCE, Raw, Shell, body, wait_until};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

/// A connected client that asks node 1 first, and its proxy to each node.
fn through_proxies(runtime: &Runtime, cluster: &Cluster) -> (Client, [Forward; 3]) {
    let open = || Switch::new(Line::default());
    let proxies = [1, 2, 3].map(|node| Forward { to: cluster.endpoint(node), there: open(), back: open() });
    let client = runtime.block_on(async {
        let mut config = Config::new(cluster.genesis().clone(), cluster.administrator());
        config.endpoints = Vec::new();
        config.deadline = PATIENCE;
        for proxy in &proxies {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            config.endpoints.push(listener.local_addr().unwrap().to_string());
            tokio::spawn(proxy.clone().run(listener));
        }
        let client = Client::connect(config).await.unwrap();
        client.node_status().await.unwrap();
        client
    });
    (client, proxies)
}

#[test]
fn a_key_is_not_refused_after_the_asked_node_died() {
    let mut cluster = Cluster::start(3);
    let runtime = Runtime::new().unwrap();
    let [(answer_lost, first), (request_lost, second)] = [(); 2].map(|()| through_proxies(&runtime, &cluster));
    let [made, unsent] = ["made", "unsent"].map(|name| Name::new(name).unwrap());
    let key = NewKey::new(runtime.block_on(answer_lost.plan(&made, &PlanOptions::default())).unwrap());

    // Node 1 creates one key, never hears of the other, and dies. Both clients see only that the connection broke.
    first[0].back.set(Line::flowing(Flow::Stalled));
    second.iter().for_each(|proxy| proxy.there.set(Line::flowing(Flow::Stalled)));
    let [unknown, created] = [(request_lost, unsent), (answer_lost, made)].map(|(client, name)| {
        let key = key.clone();
        runtime.spawn(async move { client.create_key(&name, key).await })
    });
    let others = [2, 3].map(|node| cluster.cli_at(node));
    wait_until("the key", PATIENCE, || others.iter().all(|cli| cli.call(&["key", "export-public", "made"]).code == 0));
    cluster.kill(1);
    // A survivor that has not noticed yet would accept the repeated request.
    wait_until("both survivors to miss node1", PATIENCE, || {
        others.iter().all(|cli| {
            let status = cli.call(&["status", "-o", "json"]);
            !status.stdout.is_empty() && status.json()["nodes"][0]["reachable"] == false
        })
    });
    let roster = ["key", "create", "refused", "--roster", "node1,node2,node3"];
    let refused = others[0].refused(4, "roster_unreachable", &roster).error();
    assert!(refused["details"].get("outcome").is_none(), "{refused}");
    second[1..].iter().for_each(|proxy| proxy.there.set(Line::default()));
    [&first[0], &second[0]].iter().for_each(|proxy| proxy.back.set(Line::flowing(Flow::Cut)));
    runtime.block_on(created).unwrap().unwrap();
    let error = runtime.block_on(unknown).unwrap().unwrap_err();
    assert!(error.may_take_effect() && error.hint().contains("may still take effect"), "{error:?}");
    assert_eq!(error.code(), ErrorCode::DeadlineExceeded);
}

#[test]
fn a_repeat_finds_its_outcome_and_a_late_error_names_the_commit() {
    let cluster = Cluster::start(3);
    let (cli, leaver) = cluster.new_client("leaver", "admin", "*");
    let sign = |action| SignedRequest::sign(&body(cluster.genesis(), &leaver, action), &leaver);
    let mut raw = Raw::connect(cluster.genesis(), &cluster.endpoint(1));

    // The second request takes away the permission for both.
    let runtime = Runtime::new().unwrap();
    let name = Name::new("release").unwrap();
    let plan = runtime.block_on(through_proxies(&runtime, &cluster).0.plan(&name, &PlanOptions::default())).unwrap();
    let tags = BTreeMap::new();
    let policy = KeyPolicy::default();
    cli.create_key("release", &[]);
    let taken =
        sign(Action::CreateKey { name, suite: Suite::Ed25519, plan, tags, expires_ms: None, policy, ceremony: None });
    let mut removal = body(cluster.genesis(), &leaver, Action::RemoveClient { name: Name::new("leaver").unwrap() });
    removal.version = VersionSelector::All;
    let removal = SignedRequest::sign(&removal, &leaver);
    let refusal = raw.order(&taken).unwrap_err();
    let removed = raw.order(&removal).unwrap();
    assert_eq!((refusal.code, refusal.details["outcome"].to_string().as_str()), (ErrorCode::AlreadyExists, "recorded"));
    assert_eq!(raw.order(&taken).unwrap_err(), refusal);
    assert_eq!(raw.order(&removal).unwrap().outcome, removed.outcome);
    cli.refused(3, "unknown_client", &["key", "suspend", "release"]);

    let sh = Shell::new(cluster.cli());
    let peer = cluster.free_address();
    let client = cluster.free_address();
    sh.ok(&format!("symbolond init $STRICT --dir new --name new --peer {peer} --client {client}"));
    let add = "symbolon member add new/enrolment --id 4 --learner";
    let error = sh.fails(1, "was committed", &format!("{add} -o json >/dev/full")).error();
    assert_eq!(error["details"]["outcome"], "committed", "{error}");
    sh.fails(5, "ticket was written again", &format!("{add} --ticket ticket"));
    assert!(!sh.read("ticket").is_empty());
}

#[test]
fn a_distant_client_gets_definite_answers() {
    let cluster = Cluster::start(3);
    let runtime = Runtime::new().unwrap();
    // A round trip of 350 to 450 ms.
    let line = Line::late(Duration::from_millis(175), Duration::from_millis(50));
    let endpoints = [1, 2, 3].map(|node| {
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let proxy = Forward { to: cluster.endpoint(node), there: Switch::new(line), back: Switch::new(line) };
        runtime.spawn(proxy.run(listener));
        address
    });
    let (auditor, _) = cluster.new_client("auditor", "auditor", "*");
    let remove = ["client", "remove", "auditor"];
    auditor.endpoints(&endpoints).refused(3, "permission_denied", &remove);
    cluster.cli().endpoints(&endpoints).ok(&remove);
}
