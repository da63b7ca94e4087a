//! Honest nodes that are cut off: from their peers, or from the client.

use std::collections::BTreeMap;

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::request::{Action, SignedRequest};
use symbolon_rpc::v1::Current;
use symbolon_tests::proxy::Flow;
use symbolon_tests::{Cluster, PATIENCE, Raw, Shell, body, wait_until};

use super::tasks::Agent;

#[test]
fn a_node_that_cannot_catch_up_accepts_no_revoked_token() {
    let (cluster, network) = Cluster::start_on_network(3);
    let cut = cluster.leader() % 3 + 1;
    let others = Vec::from_iter((1..=3).filter(|node| *node != cut).map(|node| cluster.endpoint(node)));
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon-agent --init kms");
    let addresses = || [(); 3].map(|()| cluster.free_address());
    let beside = Agent::start(&sh, "beside", &[cluster.endpoint(cut)], addresses());
    let elsewhere = Agent::start(&sh, "elsewhere", &others, addresses());
    sh.ok(&beside.script(
        r#"vault POST secret/data/db '{"data":{"v":"one"}}'
           vault POST auth/token/create '{}' | value client_token >child; vault_as child GET auth/token/lookup-self"#,
    ));

    network.around(cut, Flow::Cut);
    sh.ok(&elsewhere.script(r#"vault POST auth/token/revoke '{"token":"'"$(<child)"'"}'"#));
    sh.ok(&beside.script(
        "for path in auth/token/lookup-self secret/metadata/db secret/data/db; do fails 22 vault_as child GET $path; done
         fails 22 vault_as child LIST secret/metadata",
    ));
    // A list is one node's word, but not that of one which is behind. Its status still is.
    let at_cut = cluster.cli_at(cut);
    at_cut.call(&["secret", "get", "secret/db", "--timeout", "1s"]).exits(4);
    at_cut.call(&["key", "list", "--timeout", "6s"]).exits(4).says("still waiting");
    assert!(at_cut.status().is_some());
}

#[test]
fn a_client_that_reaches_one_node_says_so_unless_that_is_forbidden() {
    let mut cluster = Cluster::made(3);
    for hidden in [2, 3] {
        let _unknown_to_clients = cluster.listen_elsewhere(hidden, &cluster.endpoint(hidden));
    }
    cluster.start_all();
    let cli = cluster.cli_at(1);
    cli.ok(&["key", "create", "release"]);
    cli.ok(&["key", "suspend", "release"]).says("taking the word of node1").prints("even if one node is malicious");
    cli.call(&["key", "show", "other"]).exits(5).says("taking the word of node1");

    let strict = cli.with("SYMBOLON_REQUIRE_MAJORITY", "1");
    for arguments in [&["key", "show", "release"][..], &["key", "show", "other"], &["client", "remove", "nobody"]] {
        strict.refused(4, "no_quorum", &[arguments, &["--timeout", "1s"]].concat());
    }
    strict.call(&["key", "show", "release"]).says("only node1 (").says("hint: let this machine reach the other voters");
    let sh = Shell::new(&cli);
    let saved = sh.run(&format!(
        "export XDG_CONFIG_HOME=$PWD; symbolon profile add added --require-majority
         symbolon connect {} --cluster {} --save-as connected --require-majority
         grep --count 'require_majority = true' symbolon/profiles.toml",
        cluster.endpoint(1),
        cluster.genesis().cluster_id()
    ));
    assert!(saved.text().ends_with("\n2"), "{saved}");
    let connect = format!("symbolon connect {} --cluster {}", cluster.endpoint(1), cluster.genesis().cluster_id());
    sh.ok("XDG_CONFIG_HOME=$PWD symbolon profile list").prints("required");
    sh.ok(&format!(
        "{connect} --dir service --name service --require-majority; {connect} --dir service --name service"
    ));
    assert_eq!(sh.read("service/connection.env").matches("SYMBOLON_REQUIRE_MAJORITY=1\n").count(), 1);

    sh.ok("symbolon-agent --init kms");
    let vault = cluster.free_address();
    let _agent = sh.spawn(&format!("exec symbolon-agent --require-majority --vault {vault} --token-file kms/token"));
    let health = format!("curl --silent --noproxy '*' http://{vault}/v1/sys/health");
    wait_until("the agent", PATIENCE, || sh.run(&health).code == 0);
    assert_eq!(sh.ok(&health).json()["sealed"], true);

    // A change brings its proof along.
    strict.ok(&["group", "add", "team", "admin"]);
}

#[test]
fn writes_fail_no_read_although_both_remaining_voters_must_agree() {
    let mut cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon key create secrets --purpose encrypt --threshold 2; printf 0 | symbolon secret put busy");
    cluster.stop(cluster.leader() % 3 + 1);
    let read = sh.ok(
        "(for value in {1..12}; do printf $value | symbolon secret put busy --grace 0s >/dev/null; done) & writer=$!
         while kill -0 $writer 2>/dev/null; do symbolon secret get busy; echo; done
         wait $writer; symbolon secret get busy",
    );
    let values = Vec::from_iter(read.text().split_whitespace().map(|value| value.parse::<u32>().unwrap()));
    assert!(values.is_sorted() && values.last() == Some(&12), "{values:?}");
}

#[test]
fn a_node_that_lacks_a_proved_entry_answers_no_read() {
    let cluster = Cluster::start(1);
    let admin = cluster.administrator();
    let list = Action::ListKeys { after: String::new(), limit: 1, tags: BTreeMap::new() };
    let request = SignedRequest::sign(&body(cluster.genesis(), &admin, list), &admin);
    let mut raw = Raw::connect(cluster.genesis(), &cluster.endpoint(1));
    raw.list_keys_since(&request, Current::default()).unwrap();
    // One that is on another branch, and one that the node has not received.
    for proved_index in [1, 1 << 20] {
        let proved = Current { proved_index, proved_leaf: vec![9; 32].into() };
        assert_eq!(raw.list_keys_since(&request, proved).unwrap_err().code, ErrorCode::NotFresh);
    }
}
