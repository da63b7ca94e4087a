//! A question to one member is answered by that member, whoever listens at its address.

use symbolon_client::Name;
use symbolon_protocol::audit::event::Filter;
use symbolon_protocol::audit::question::Page;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::readiness::{Cause, DISK_FULL, Impact, ProblemView};
use symbolon_protocol::state::view::StatusView;
use symbolon_tests::liar::{Liar, Lies};
use symbolon_tests::proxy::{Forward, Line, Switch};
use symbolon_tests::{Cluster, PATIENCE, Shell, wait_until};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use crate::import::ALLOW;

/// Restarts a node so that it listens for clients at an address that it does not advertise. Returns that address.
fn restart_elsewhere(cluster: &mut Cluster, node: usize) -> String {
    let moved = cluster.listen_elsewhere(node, &cluster.endpoint(node));
    cluster.restart(node);
    moved
}

#[test]
fn one_node_cannot_answer_for_the_others() {
    let mut cluster = Cluster::start(3);
    let runtime = Runtime::new().unwrap();
    let [moved, _] = [2, 3].map(|node| restart_elsewhere(&mut cluster, node));
    for node in [2, 3] {
        let listener = runtime.block_on(TcpListener::bind(cluster.endpoint(node))).unwrap();
        let open = || Switch::new(Line::default());
        drop(runtime.spawn(Forward { to: cluster.endpoint(1), there: open(), back: open() }.run(listener)));
    }
    let alias = Name::new("payments").unwrap();
    let node2 = Name::new("node2").unwrap();
    let advertised = || Vec::from([1, 2, 3].map(|node| cluster.endpoint(node)));
    let cli = cluster.cli();
    runtime.block_on(async {
        // The other voters are reached through endpoints, or else at their addresses in the membership.
        for endpoints in [advertised(), vec![cluster.endpoint(1)]] {
            let refused = cli.endpoints(&endpoints).library().await.resolve_alias(&alias).await.unwrap_err();
            assert_eq!(refused.code(), ErrorCode::NoQuorum, "{refused}");
        }
        let page = Page { from: 0, down: false, limit: 1 };
        let refused = cli.library().await.usage_log(&node2, page, &Filter::default()).await.unwrap_err();
        assert_eq!(refused.message(), format!("another node answers at {} in place of node2", cluster.endpoint(2)));

        let majority = cli.endpoints(&[advertised(), vec![moved]].concat()).library().await;
        assert_eq!(majority.resolve_alias(&alias).await.unwrap(), None);
    });

    let checked = cli.call(&["audit", "verify", "--cluster"]);
    checked.exits(4).prints("node2  -     -       does not answer").prints("node3  -     -       does not answer");
    let sh = Shell::new(&cluster.cli_at(1));
    sh.ok(ALLOW);
    sh.fails(4, "has an unexpected identity", "symbolon key import old ed.pem --timeout 4s").says("error: node");
}

#[test]
fn voters_are_found_through_endpoints_when_their_advertised_addresses_fail() {
    let mut cluster = Cluster::start(3);
    let runtime = Runtime::new().unwrap();
    // After a membership change, a client adds the advertised addresses to its endpoints.
    let _administrator = cluster.new_client("second", "admin", "*");
    let [second, third] = [2, 3].map(|node| restart_elsewhere(&mut cluster, node));
    let cli = cluster.cli().endpoints(&[cluster.endpoint(1), second, third]);
    assert_eq!(cli.json(&["audit", "log", "--node", "node2"])["node"], "node2");
    runtime.block_on(async {
        let client = cli.library().await;
        client.ticket(1).await.unwrap();
        assert_eq!(client.resolve_alias(&Name::new("payments").unwrap()).await.unwrap(), None);
    });
}

#[test]
fn the_search_for_full_nodes_ignores_a_reply_in_another_nodes_name() {
    // Neither has a warning, so only the typed problem can tell.
    fn is_full(status: &mut StatusView, problems: &mut Vec<ProblemView>) {
        let cause = Cause::new(DISK_FULL, "the disk is full", "free some space");
        problems.push(ProblemView::new(cause, Impact::HolderStopped, Some(status.asked)));
    }
    fn node2_is_full(status: &mut StatusView, problems: &mut Vec<ProblemView>) {
        status.asked = NodeId::new(2).unwrap();
        is_full(status, problems);
    }
    let cluster = Cluster::start(3);
    let runtime = Runtime::new().unwrap();
    let address = cluster.free_address();
    let liar = Liar::start_at(&address, cluster.genesis(), &cluster.identity(3), &cluster.endpoint(3));
    let status = runtime.block_on(async { cluster.cli_at(1).library().await.node_status().await });
    let status = status.unwrap();
    let client = runtime.block_on(cluster.cli().endpoints(&[address]).library());
    let reported_full = |lie| {
        liar.tell(Lies { status: Some(lie), ..Lies::default() });
        Vec::from_iter(runtime.block_on(client.full_nodes(&status)).unwrap().into_iter().map(|(node, _)| node.get()))
    };
    wait_until("node3 to report its own disk", PATIENCE, || reported_full(is_full) == [3]);
    assert!(reported_full(node2_is_full).is_empty());
}
