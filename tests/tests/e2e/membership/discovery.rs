//! A client that missed a membership change finds the current members.

use std::cell::Cell;
use std::fs;
use std::net::TcpListener;
use std::time::Duration;

use serde_json::json;
use symbolon_client::import::PrivateKey;
use symbolon_client::{CreateOptions, Name, NewKey, PlanOptions, keyfile};
use symbolon_protocol::audit::event::Filter;
use symbolon_protocol::audit::question::Page;
use symbolon_protocol::events::{Place, webhook};
use symbolon_protocol::id::NodeId;
use symbolon_tests::liar::{Liar, Lies};
use symbolon_tests::{Cli, Cluster, PATIENCE, Shell, eventually, wait_until};
use tokio::runtime::Runtime;

use super::{Newcomer, holders, join, members, nodes_in, stranger};

const ALL: [&str; 4] = ["node1", "node2", "node3", "node4"];

/// Three founding nodes with a log key, and a fourth that joined.
fn grown_cluster() -> (Cluster, Newcomer) {
    let cluster = Cluster::start(3);
    cluster.cli().ok(&["audit", "init"]);
    let mut fourth = Newcomer::init(&cluster, "node4");
    join(&cluster, &mut fourth, "4");
    (cluster, fourth)
}

/// Each call gives a new client that knows only the genesis.
fn unaware_clients(cluster: &Cluster) -> impl Fn() -> Cli {
    let homes = Cell::new(0);
    move || stranger(cluster, &format!("home{}", homes.replace(homes.get() + 1)))
}

#[test]
fn a_client_that_missed_a_change_finds_the_new_node() {
    let (cluster, mut fourth) = grown_cluster();
    let unaware = unaware_clients(&cluster);

    unaware().ok(&["key", "create", "later", "--roster", "node1,node2,node4"]);
    unaware().refused(4, "roster_unreachable", &["key", "refresh", "later", "--absent", "node4"]);
    unaware().call(&["blame", "show", "node4"]).says("nothing of this kind against node4");
    unaware().ok(&["audit", "log", "--node", "node4"]);
    unaware().ok(&["audit", "key"]).prints("node4");
    let examined = eventually("a healthy cluster", PATIENCE, || {
        Some(unaware().call(&["doctor", "-o", "json"])).filter(|doctor| doctor.code == 0)
    });
    assert_eq!(nodes_in(&examined.json()), ALL);

    // Gives node4 a usage record.
    unaware().ok(&["key", "create", "pair", "--roster", "node1,node4", "--threshold", "2"]);
    unaware().ok(&["sign", "pair", &cluster.write("message", "text")]);
    let archive = cluster.scratch("node4.archive");
    unaware().ok(&["audit", "archive", "create", "--node", "node4", "--out", archive.to_str().unwrap()]);
    assert!(archive.exists());
    Runtime::new().unwrap().block_on(async {
        let node = Name::new("node4").unwrap();
        let page = Page { from: u64::MAX, down: true, limit: 1 };
        let client = cluster.cli().library().await;
        assert_eq!(client.usage_log(&node, page, &Filter::default()).await.unwrap().lines.len(), 1);
        let unknown = client.usage_log(&Name::new("node9").unwrap(), page, &Filter::default()).await.unwrap_err();
        assert_eq!(unknown.message(), "there is no node `node9`");
        let client = cluster.cli().library().await;
        assert_eq!(client.archive_usage_log(&node, 1, &mut Vec::new()).await.unwrap(), 1);
    });

    let id = cluster.genesis().cluster_id();
    let place = Place::of_entry(1);
    let event = json!({ "id": place.id(&id), "cluster_id": id.to_string(), "text": "news" }).to_string();
    let identity = keyfile::load(&fourth.directory.join("identity")).unwrap();
    let signature = webhook::sign((place, &id), (1, event.as_bytes()), &[], &identity);
    let verify = ["events", "verify", &cluster.write("event", event), "--timestamp", "1", "--signature", &signature];
    unaware().ok(&verify).prints("node4 sent this");

    fourth.kill();
    unaware().call(&["audit", "log", "--refused", "--timeout", "2s"]).says("cannot read refusals from node4");
}

#[test]
fn an_idle_client_creates_rotates_and_imports_keys_after_a_replacement() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    let runtime = Runtime::new().unwrap();
    cli.ok(&["cluster", "settings", "--enable", "key-import"]);
    // A new version of this key has the third node as a spare.
    cli.ok(&["key", "create", "pair", "--roster", "node1,node2"]);
    // One client for each call, because the first call tells a client of the change.
    let [creator, rotator, importer] = [(); 3].map(|()| runtime.block_on(cli.library()));
    let pair = runtime.block_on(rotator.show_key(&Name::new("pair").unwrap())).unwrap();

    let mut fourth = Newcomer::init(&cluster, "node4");
    join(&cluster, &mut fourth, "4");
    let ticket = cluster.scratch("ticket");
    cli.ok(&["member", "replace", "node3", &fourth.line, "--id", "4", "--ticket", ticket.to_str().unwrap()]);
    wait_until("every node to know the change", PATIENCE, || {
        [1, 2].iter().all(|node| members(&cluster.cli_at(*node))["settled"] == true)
    });

    let pem = Shell::offline().ok("openssl genpkey -algorithm ed25519").text();
    runtime.block_on(async {
        let name = Name::new("created").unwrap();
        let plan = creator.plan(&name, &PlanOptions::default()).await.unwrap();
        creator.create_key(&name, NewKey::new(plan.clone())).await.unwrap();

        let rotation = rotator.plan_rotation(&pair, &PlanOptions::default()).await.unwrap();
        assert_eq!(rotation.spares, [NodeId::new(4).unwrap()]);
        rotator.rotate_key(&pair.view.name, rotation, None).await.unwrap();

        let private = PrivateKey::parse(pem.as_bytes(), || unreachable!("it has no passphrase")).unwrap();
        let name = Name::new("imported").unwrap();
        importer.import_key(&name, &private, NewKey::new(plan), CreateOptions::default()).await.unwrap();
    });
    for key in ["created", "imported"] {
        let mut holders = holders(cli, key);
        holders.sort();
        assert_eq!(holders, ["node1", "node2", "node4"]);
    }
}

#[test]
fn a_running_client_finds_a_node_that_moved() {
    let mut cluster = Cluster::start(3);
    let runtime = Runtime::new().unwrap();
    // Shorter than the timeout for connecting, so that a silent address causes a timeout and no connection error.
    let client = runtime.block_on(cluster.cli().library()).with_deadline(Duration::from_secs(2));
    let node = Name::new("node3").unwrap();
    let page = Page { from: 0, down: false, limit: 1 };
    let read_log = || runtime.block_on(client.usage_log(&node, page, &Filter::default()));
    wait_until("the log at the first address", PATIENCE, || read_log().is_ok());

    let config = cluster.config(3);
    let moved = cluster.free_address();
    cluster.stop(3);
    fs::write(&config, fs::read_to_string(&config).unwrap().replace(&cluster.endpoint(3), &moved)).unwrap();
    cluster.start_node(3);
    let _silent = TcpListener::bind(cluster.endpoint(3)).unwrap();
    cluster.cli().ok(&["member", "move", "node3", "--client", &moved]);
    wait_until("the log at the new address", PATIENCE, || {
        runtime.block_on(client.refresh_members());
        read_log().is_ok()
    });
}

#[test]
fn silent_endpoints_do_not_hide_a_new_node() {
    let (cluster, _fourth) = grown_cluster();
    let unaware = unaware_clients(&cluster);
    // These accept connections and never answer.
    let silent = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let addresses = silent.iter().map(|listener| listener.local_addr().unwrap().to_string());
    let endpoints = Vec::from_iter(addresses.chain([cluster.endpoint(1)]));
    wait_until("a refresh past the silent endpoint", PATIENCE, || {
        unaware().endpoints(&endpoints[2..]).call(&["audit", "log", "--node", "node4"]).code == 0
    });
    // Three silent endpoints outlast the refresh.
    assert_eq!(nodes_in(&unaware().endpoints(&endpoints).json(&["audit", "verify", "--cluster"])), ALL);
}

#[test]
fn a_store_check_fails_if_no_node_confirms_the_membership() {
    let cluster = Cluster::start(3);
    let endpoints = [(); 3].map(|()| cluster.free_address());
    let liars = [1, 2, 3].map(|node| {
        Liar::start_at(&endpoints[node - 1], cluster.genesis(), &cluster.identity(node), &cluster.endpoint(node))
    });
    let withhold = |liar: &Liar| liar.tell(Lies { withholds_members: true, ..Lies::default() });
    let cli = cluster.cli().endpoints(&endpoints);
    let verify = ["audit", "verify", "--cluster"];
    liars[..2].iter().for_each(withhold);
    assert_eq!(nodes_in(&cli.json(&verify)), ALL[..3]);
    withhold(&liars[2]);
    cli.refused(4, "unreachable", &verify).says("none confirmed the membership");
}

#[test]
fn a_store_check_finds_the_cluster_after_all_known_members_have_left() {
    let mut cluster = Cluster::start(3);
    let mut fourth = Newcomer::init(&cluster, "node4");
    join(&cluster, &mut fourth, "4");
    let endpoint = [fourth.client_address.clone()];
    let cli = cluster.cli().endpoints(&endpoint);
    for node in 1..=3 {
        cli.ok(&["member", "remove", &format!("node{node}")]);
        wait_until("the removal", PATIENCE, || members(&cli)["settled"] == true);
    }
    cluster.kill_all();
    let report = stranger(&cluster, "late").endpoints(&endpoint).json(&["audit", "verify", "--cluster"]);
    assert_eq!(nodes_in(&report), ["node4"]);

    // The genesis file names only nodes that have left.
    let sh = Shell::new(&stranger(&cluster, "later"));
    sh.ok(&format!(
        "symbolon connect {} --cluster {} --name a --save-as p",
        endpoint[0],
        cluster.genesis().cluster_id()
    ));
    let listed = sh.ok("symbolon --profile p member list -o json").json();
    assert_eq!(listed["members"][0]["name"], "node4", "{listed}");
}
