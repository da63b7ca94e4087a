//! Who gets a secret: grants, shares and approvals, and what audit, events and metrics say about it.

use std::fs;

use serde_json::json;
use symbolon_tests::metrics::{ask, serve_metrics};
use symbolon_tests::{Cluster, PATIENCE, Shell, wait_until};

use super::{approve, assert_enforced, column, json, proposed, shell};

#[test]
fn access_to_secrets_is_granted_shared_approved_and_recorded() {
    let mut cluster = Cluster::made(3);
    let metrics = serve_metrics(&cluster, 1, 10);
    cluster.start_all();
    let grants = [
        ("shop", "secret-reader", "shop/*"),
        ("billing", "secret-reader", "billing/*"),
        ("keeper", "secret-admin", "*"),
        ("custodian", "encrypter", "*"),
    ];
    let sh = shell(&cluster, &grants);
    // Every holder takes part, so that each has a record of every use.
    sh.ok("symbolon key create secrets --purpose encrypt --threshold 3
           printf hunter2 | symbolon secret put shop/db; printf other | symbolon secret put billing/db");
    grants_and_shares(&sh);
    policies_know_paths(&sh);
    approvals(&sh);
    records(&sh);

    sh.ok(&format!("symbolon --endpoints {} secret get shop/db", cluster.endpoint(1)));
    let series = ask(&metrics, "GET", "/metrics").2;
    assert!(series.contains(r#"symbolon_requests_total{call="read secret",code="ok"}"#), "{series}");
    assert!(!series.contains("shop/db"));
    assert!((1..=3).all(|node| !cluster.log(node).contains("hunter2")));
}

fn grants_and_shares(sh: &Shell) {
    sh.ok("symbolon client list").prints("secret-reader on shop/*");
    let clients = json(sh, "symbolon client list");
    let keeper = clients["clients"].as_array().unwrap().iter().find(|client| client["name"] == "keeper").unwrap();
    assert_eq!(keeper["data_grants"], json!([{"role": "secret-admin", "keys": null, "secrets": "*"}]));

    let get = |client: &str| sh.run(&format!("symbolon --identity {client} secret get shop/db"));
    let seen = |flags: &str| column(&json(sh, &format!("symbolon secret list {flags}"))["secrets"], "path");
    assert_eq!(["shop", "billing", "keeper"].map(|client| get(client).code), [0, 3, 3]);
    assert_eq!([seen("--identity billing"), seen("shop/")], [json!(["billing/db"]), json!(["shop/db"])]);
    sh.fails(3, "secret-writer", "echo x | symbolon --identity shop secret put shop/db");

    let share = "symbolon --identity keeper secret share shop/db --with";
    sh.fails(3, "itself", &format!("{share} keeper --for 1h"));
    sh.fails(2, "366 days", &format!("{share} billing --until 2001-01-01"));
    sh.ok(&format!("{share} billing --for 1h"));
    assert_eq!(get("billing").exits(0).text(), "hunter2");
    sh.ok("symbolon secret history shop/db").prints("shared with billing until");
    assert_enforced(&json(sh, &format!("{share} billing --revoke")));
    get("billing").exits(3);
    sh.ok(&format!("{share} billing --for 4s"));
    wait_until("the share ends", PATIENCE, || get("billing").code == 3);
}

fn policies_know_paths(sh: &Shell) {
    let permitted = json(sh, "symbolon policy check --action read-secret --context path=shop/db");
    assert_eq!(permitted["clients"].as_object().unwrap().keys().collect::<Vec<_>>(), ["admin", "shop"]);
    sh.fails(2, "--context path=", "symbolon policy check --client shop --action read-secret");
    sh.ok("symbolon policy check --client admin --action sign --key secrets").says("purpose `encrypt`");

    let policy = r#"@approval("1 of custodians")
        forbid (principal, action in [Action::"read secret", Action::"write secret"], resource)
        when { context.path == "shop/root" && resource.purpose == "encrypt" } unless { principal in Role::"secret-admin" };"#;
    fs::write(sh.path("root.cedar"), policy).unwrap();
    let expect = |(path, permitted): (&str, bool)| {
        format!(
            "[[expect]]\nclient = 'shop'\naction = 'read secret'\ncontext.path = '{path}'\npermitted = {permitted}\n"
        )
    };
    let expected = [("shop/db", true), ("shop/root", false), ("billing/db", false)].map(expect).concat();
    let facts =
        "policies.root = 'root.cedar'\nclients.shop.roles = ['secret-reader shop/*']\nkeys.secrets.purpose = 'encrypt'";
    fs::write(sh.path("offline.toml"), format!("{facts}\n{expected}")).unwrap();
    fs::write(sh.path("online.toml"), expected).unwrap();
    let put = sh.ok("symbolon group add custodians custodian; symbolon policy put root root.cedar");
    assert!(put.stderr.matches("does not exist").count() == 1 && put.stderr.contains("secret `shop/root`"), "{put}");
    for file in ["offline.toml", "online.toml"] {
        sh.ok(&format!("symbolon policy test {file}")).prints("3 as expected");
    }
}

fn approvals(sh: &Shell) {
    let write = proposed(sh, "printf precious | symbolon secret put shop/root");
    sh.fails(5, "no secret", "symbolon secret history shop/root");
    approve(sh, &write, "write version 1 of secret `shop/root` under version 1 of key `secrets`: 8 bytes");

    let get = "symbolon --identity shop --context ticket=$'7\\napproved' secret get shop/root";
    let read = proposed(sh, get);
    sh.fails(5, "run this command again", get).says(&read);
    sh.ok("symbolon --identity custodian approval list")
        .prints(r#"secret `shop/root`, context "ticket"="7\napproved""#);
    approve(sh, &read, "read version 1 of secret `shop/root` with version 1 of key `secrets`");
    assert_eq!(sh.ok(get).text(), "precious");
}

fn records(sh: &Shell) {
    let log = json(sh, "symbolon audit log --action share-secret");
    assert!(log["entries"].to_string().contains("secret `shop/db` with client `billing`"), "{log}");
    let usage = json(sh, "symbolon audit log --node node2 --client shop --action read-secret");
    let entries = usage["entries"].as_array().unwrap();
    assert!(entries.iter().all(|entry| entry["action"] == "read secret"), "{usage}");
    let read = entries.iter().rfind(|entry| entry["granted"] == true).unwrap();
    let explained = sh.ok(&format!("symbolon request explain {}", read["request_id"]));
    explained.prints(r#"version 1 of secret `shop/root`, context "ticket"="#);
    sh.ok("symbolon audit log --refused --client billing").prints("shop/db");

    let events =
        |client: &str| json(sh, &format!("symbolon {client} events --kind key.changed,policy.changed")).to_string();
    let all = events("");
    let own = events("--identity billing");
    assert!(all.contains(r#""secret":"shop/db""#) && all.contains("unshare secret by keeper"), "{all}");
    assert!(own.contains("billing/db") && !own.contains("shop/root"), "{own}");
    assert!(!events("--identity custodian").contains("/db"), "seeing the key reveals no path");
}
