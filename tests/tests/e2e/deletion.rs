//! `symbolon key delete` and `key undelete`, with real shares.

use serde_json::json;
use symbolon_tests::{Cluster, PATIENCE, Shell, wait_until};

/// With the key `data`, the file `plain`, and its ciphertext `sealed`.
fn start(nodes: usize, options: &str) -> (Cluster, Shell) {
    let cluster = Cluster::start(nodes);
    let sh = Shell::new(cluster.cli());
    sh.ok(&format!(
        "for name in alice bob; do symbolon custodian new $name; done; symbolon custodian set --threshold 2 *.custodian
         symbolon key create data --purpose encrypt --backup {options}
         echo text >plain; symbolon encrypt data plain --out sealed"
    ));
    (cluster, sh)
}

/// A client must then learn the state version in another way.
pub(crate) const FORBID_STATUS: &str = r#"echo 'forbid (principal, action == Action::"status", resource);' >blind.cedar
    symbolon policy put blind blind.cedar"#;
const OPENS: &str = "symbolon decrypt sealed | cmp - plain";
const COMES_BACK: &str = "symbolon key undelete data --resume; symbolon decrypt sealed | cmp - plain";

#[test]
fn a_deleted_key_serves_nothing_until_it_is_undeleted_and_is_erased_otherwise() {
    let (cluster, sh) = start(3, "--deletion-lock on");
    sh.fails(5, "deletion lock", "symbolon key delete data --confirm data");
    sh.ok("symbolon key policy data --deletion-lock off");
    sh.fails(2, "confirmation", "symbolon key delete data --confirm date");
    sh.ok(OPENS);

    sh.ok("symbolon key delete data --confirm data").prints("version 1 is destroying").says("shares are erased at");
    sh.ok("symbolon key show data").prints("pending deletion");
    sh.ok("symbolon status 2>&1").prints("destroy, in 6 days");
    for command in
        ["decrypt sealed", "encrypt data plain --out new", "key resume data", "key rotate data", "key create data"]
    {
        sh.fails(5, "symbolon key undelete data", &format!("symbolon {command}"));
    }
    sh.ok("symbolon key create release; symbolon key delete release --confirm release");
    sh.fails(5, "symbolon key undelete release", "symbolon sign release plain");
    sh.ok("symbolon key undelete release --resume").prints("version 1 is active");
    sh.ok("symbolon sign release plain");
    sh.ok(COMES_BACK);
    let expected = json!({"locked": false, "min_wait_seconds": 0, "pending": false, "erases_at": null});
    assert_eq!(cluster.cli().json(&["key", "show", "data"])["deletion"], expected);

    sh.ok("symbolon key rotate data; symbolon key delete data --confirm data --version 1 --in 1h");
    sh.fails(5, "add `--version 1`", "symbolon decrypt sealed");
    let deleted = sh.ok("symbolon key delete data --confirm data -o json").json();
    assert!(deleted["versions"][0]["erases_at"].is_string(), "{deleted}");
    sh.ok("symbolon key undelete data").says("stays suspended").says("version 1 is still pending deletion");
    sh.ok(FORBID_STATUS);
    sh.ok("symbolon key undelete data --version 1; symbolon key delete data --confirm data --in 1s");
    wait_until("the key to be destroyed", PATIENCE, || cluster.cli().state("data", 1) == "destroyed");
    sh.run("symbolon key undelete data").exits(5);
}

#[test]
fn a_pending_deletion_outlives_a_holder_and_the_cluster() {
    let (cluster, sh) = start(4, "--roster node1,node2,node4 --min-deletion-wait 30d");
    sh.ok("symbolon key policy data --min-deletion-wait 0s").prints("the earlier minimum wait holds until");
    sh.ok("symbolon key delete data --confirm data --in 0s
           symbolon member remove node4 --drain
           symbolon key create other --purpose encrypt --backup; echo value | symbolon secret put db --key other
           symbolon identity new --file app; symbolon client add app --public-key app.pub --role decrypter --key '*'
           symbolon backup create --out keys.backup");
    let shown = cluster.cli().json(&["key", "show", "data"]);
    assert!(
        shown["deletion"]["pending"] == true && !shown["versions"][0]["holders"].to_string().contains("node4"),
        "{shown}"
    );
    drop(cluster);

    let (_cluster, sh) = crate::longevity::restore(&sh);
    sh.ok("symbolon restore confirm --all; symbolon key show data").prints("pending deletion without a date");
    sh.fails(5, "symbolon key undelete data", "symbolon decrypt sealed");
    sh.ok(COMES_BACK);
}
