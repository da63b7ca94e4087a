//! Honest nodes that are cut off: from their peers, or from the client.

use std::collections::BTreeMap;

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::request::{Action, SignedRequest};
use symbolon_rpc::v1::Current;
use symbolon_tests::proxy::Flow;
use symbolon_tests::{Cluster, Raw, Shell, body};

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
    at_cut.call(&["key", "list", "--timeout", "1s"]).exits(4);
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
    // A change brings its proof along.
    strict.ok(&["group", "add", "team", "admin"]);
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
