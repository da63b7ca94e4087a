//! `symbolon report` on a real cluster, and what a status shows to whom.

use serde_json::{Value, json};
use symbolon_tests::{Cluster, PATIENCE, Shell, wait_until};

fn with_status(report: &Value, status: &str) -> Vec<String> {
    let controls = report["controls"].as_array().unwrap().iter().filter(|control| control["status"] == status);
    controls.map(|control| control["check"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn the_commands_of_a_compliance_report_fix_what_it_finds() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon key create data --purpose encrypt --refresh-every never; symbolon key create old; symbolon key revoke old --reason old
           for name in first second; do
             symbolon identity new --file $name; symbolon client add $name --public-key $name.pub --role auditor --key '*'
           done");
    let report = || sh.run("symbolon report compliance --standard pci-dss --identity first -o json").exits(5).json();
    let before = report();
    let failing = ["sealing", "split-knowledge", "cryptoperiod", "erasure", "dual-control", "audit-integrity"];
    assert_eq!(with_status(&before, "not_met"), failing);
    // Sealing takes a restart, and dual control would make the others wait for approval.
    for check in ["split-knowledge", "cryptoperiod", "erasure", "audit-integrity", "dual-control"] {
        let control = before["controls"].as_array().unwrap().iter().find(|control| control["check"] == check).unwrap();
        let fix = control["findings"][0]["fix"].as_str().unwrap();
        sh.ok(&fix.replace("VERSION", "1").replace("CLIENT...", "first second"));
    }
    assert_eq!(with_status(&report(), "not_met"), ["sealing"]);

    let hipaa = sh.run("symbolon report compliance --standard hipaa --html report.html").exits(5);
    hipaa.prints("not a certification").prints("symbolon backup include data");
    assert!(sh.read("report.html").contains("<b>Keys:</b> data") && !sh.read("report.html").contains("http:"));
    let fips = sh.run("symbolon report compliance --standard fips-140 -o json").exits(5).json();
    assert_eq!(with_status(&fips, "not_met")[0], "validation");
}

#[test]
fn a_sealed_cluster_passes_and_short_retention_fails() {
    let mut cluster = Cluster::made(3);
    let sh = Shell::offline();
    sh.ok("umask 077; echo 'a long test passphrase' >passphrase");
    for node in 1..=3 {
        let config = cluster.config(node);
        let passphrase = sh.path("passphrase");
        sh.ok(&format!(
            "symbolond seal migrate --config {} --passphrase-file {}",
            config.display(),
            passphrase.display()
        ));
    }
    cluster.start_all();
    let admin = Shell::new(cluster.cli());
    admin.ok("symbolon audit init
              symbolon identity new --file other; symbolon client add other --public-key other.pub --role auditor --key '*'
              symbolon group add approvers other admin
              symbolon report compliance --print-policy | sed '/state version 3/,$d' | symbolon policy put dual-control -");
    admin.run("symbolon report compliance --standard gdpr").exits(5).prints("admin may `change settings` alone");
    let waits = admin.run("symbolon report compliance --print-policy | symbolon policy put dual-control - -o json");
    let proposal = waits.exits(5).error()["details"]["proposal"].clone();
    admin.ok(&format!("symbolon --identity other approval approve {}", proposal.as_str().unwrap()));
    wait_until("dual control", PATIENCE, || admin.run("symbolon report compliance --standard gdpr").code == 0);
    admin.fails(5, "waits for approvals", "symbolon cluster settings --enable key-import");
    admin.run("symbolon report compliance --standard gdpr --strict").exits(5);

    let config = std::fs::read_to_string(cluster.config(2)).unwrap();
    let config = if config.contains("[audit]") { config } else { config + "\n[audit]\n" };
    std::fs::write(cluster.config(2), config.replace("[audit]", "[audit]\nretention_days = 30")).unwrap();
    cluster.restart(2);
    admin
        .run("symbolon report compliance --standard pci-dss")
        .exits(5)
        .prints("before 366 days")
        .prints("Nodes: node2\n");
    admin.ok("symbolon report compliance --standard pci-dss --retention-days 30");
}

#[test]
fn algorithms_and_cost_follow_the_keys_and_their_use() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon key create release; symbolon key create www --payload tls13-server; symbolon key create data --purpose encrypt
           date >m; for i in 1 2 3; do symbolon sign release m; done; symbolon encrypt data m --out m.age");
    let plan = |report: Value| {
        Value::from_iter(report["plan"].as_array().unwrap().iter().map(|step| json!([step["step"], step["keys"]])))
    };
    let expected = json!([["rotate", ["data"]], ["migrate", ["release"]], ["await_standard", ["www"]]]);
    assert_eq!(plan(sh.run("symbolon report algorithms --check -o json").exits(5).json()), expected);
    sh.ok("symbolon key migrate release --suite ed25519-mldsa65 --name next").says("this cluster is not strict");
    assert_eq!(plan(sh.ok("symbolon report algorithms --check -o json").json())[1], json!(["retire", ["release"]]));
    let broken_curve = sh.ok("symbolon report algorithms -o json").json()["broken_curve"].clone();
    let harms = broken_curve["keys"].as_array().unwrap().iter().map(|group| json!([group["harm"], group["keys"]]));
    assert_eq!(
        Value::from_iter(harms),
        json!([["computes_key", ["data", "release", "www"]], ["controls_key", ["next"]]])
    );
    // No suite fits `www`, so the step that it shares with `release` must name none.
    let step = broken_curve["keys"][0]["next_step"].as_str().unwrap();
    assert!(!step.contains("--suite") && step.contains("delete the earlier versions"), "{step}");
    assert_eq!(sh.run("symbolon doctor --production -o json").json()["broken_curve"], broken_curve);
    sh.run("symbolon doctor").says("can become an administrator");
    sh.run("symbolon doctor --production").says("not hybrid: next; run `symbolon cluster strict status`");
    sh.ok("symbolon key revoke release --reason migrated");
    sh.ok("symbolon report algorithms --check").prints("Ed25519+ML-DSA-65");

    sh.ok("symbolon report cost --print-prices | sed 's/= 70.0/= 100/; s/USD/<b>/' >prices.toml");
    let cost = sh.ok("symbolon report cost --prices prices.toml --html cost.html -o json").json();
    // Three signatures, and the two of the migration statement.
    let usage = ["signatures", "other_requests", "key_versions"].map(|field| cost["usage"][field].clone());
    assert_eq!((usage, &cost["symbolon"]), ([json!(5), json!(1), json!(3)], &json!(10_800.0)));
    assert!(sh.read("cost.html").contains("10800 &#60;b&#62;"));
    sh.run("symbolon report cost --budget 100").exits(5);
    sh.fails(1, "from 0 to", "sed 's/= 100$/= -1/' prices.toml >bad.toml; symbolon report cost --prices bad.toml");
    cluster.new_client("narrow", "auditor", "data").0.call(&["report", "algorithms"]).exits(3).says("auditor on '*'");
}

#[test]
fn a_role_on_all_keys_does_not_show_those_that_a_policy_hides() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    let (auditor, _) = cluster.new_client("audit", "auditor", "*");
    sh.ok("symbolon key create open; symbolon key create secret");
    assert_eq!(auditor.json(&["status"])["key_count"], 2);
    sh.ok(r#"echo 'forbid (principal == Client::"audit", action in Action::"auditor", resource == Key::"secret");' | symbolon policy put hide -"#);
    assert_eq!(auditor.json(&["status"])["key_count"], 1);
    let has_all_keys =
        |cli: &symbolon_tests::Cli| cli.ok(&["report", "algorithms", "-o", "json"]).json()["has_all_keys"].clone();
    assert_eq!([&auditor, cluster.cli()].map(has_all_keys), [false, true]);
}

#[test]
fn an_earlier_version_counts_as_in_use_only_while_it_signs() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon key create kept; symbolon key create plain; symbolon key policy kept --earlier-versions-sign 30d
           for key in kept plain; do symbolon key rotate $key; symbolon key revoke $key --version 2 --reason test; done");
    let report = sh.ok("symbolon report algorithms -o json").json();
    assert_eq!(report["inventory"][0]["keys"], json!(["kept"]), "{report}");
}
