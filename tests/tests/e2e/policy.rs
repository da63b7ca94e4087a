//! Policies and groups from the command line, and what comes of them when somebody signs.

use std::collections::BTreeMap;
use std::fs;

use serde_json::{Value, json};
use symbolon_tests::{Cli, Cluster, PATIENCE, public_key, signature_of, wait_until, workspace};

const CI: &str = r#"permit (principal in Group::"ci", action in Action::"signer", resource) when { resource.name like "release-*" };
forbid (principal in Group::"ci", action == Action::"sign", resource)
unless { context.request.hasTag("build") && context.request.getTag("build") like "v*" };
"#;

#[test]
fn a_group_signs_by_a_policy_and_by_nothing_else() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    for key in ["release-app", "other"] {
        cli.ok(&["key", "create", key]);
    }
    let public = public_key(cli, "release-app", None);
    // A role on a key that there is not is none.
    let (ci, _) = cluster.new_client("build-1", "signer", "nothing");
    let message = cluster.write("message", "a message");
    wait_until("every node to know the client", PATIENCE, || {
        let output = ci.call(&["sign", "release-app", &message, "-o", "json"]);
        output.code == 3 && output.error_code() == "permission_denied"
    });

    let policy = cluster.write("ci.cedar", CI);
    let put = cli.json(&["policy", "put", "ci", &policy]);
    assert_eq!((&put["name"], &put["enforced"]), (&json!("ci"), &json!("byzantine")), "{put}");
    let added = cli.json(&["group", "add", "ci", "build-1"]);
    assert_eq!(added["enforced"], "byzantine", "{added}");
    assert_eq!(cli.json(&["group", "list"]), json!({ "groups": { "ci": ["build-1"] } }));

    // It holds at every node as soon as the commands have ended.
    for node in 1..=3 {
        let ci = ci.endpoints(&[cluster.endpoint(node)]);
        let signed = ci.json(&["sign", "release-app", &message, "--context", "build=v7"]);
        assert!(public.verifies_raw(b"a message", &signature_of(&signed)), "{signed}");
        let refused = ci.refused(3, "permission_denied", &["sign", "release-app", &message]).error();
        assert_eq!(refused["details"]["policies"], json!(["ci"]), "{refused}");
        ci.refused(3, "permission_denied", &["sign", "other", &message, "--context", "build=v7"]);
    }
    let removed = cli.json(&["group", "remove", "ci", "build-1"]);
    assert_eq!(removed["enforced"], "byzantine", "{removed}");
    for node in 1..=3 {
        let ci = ci.endpoints(&[cluster.endpoint(node)]);
        ci.refused(3, "permission_denied", &["sign", "release-app", &message, "--context", "build=v7"]);
    }
}

#[test]
fn a_change_that_cannot_be_is_refused_and_says_why() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    let broken = cluster.write("broken.cedar", "permit (principal, action, resource)\n  when { principal.size == 1 };");
    let refused = cli.refused(2, "invalid_argument", &["policy", "put", "broken", &broken]).error();
    assert_eq!((&refused["details"]["line"], &refused["details"]["column"]), (&json!(2), &json!(10)), "{refused}");
    let closed = cluster.write("closed.cedar", r#"forbid (principal, action == Action::"remove policy", resource);"#);
    let refused = cli.refused(5, "last_administrator", &["policy", "put", "closed", &closed]).error();
    assert!(refused["hint"].as_str().unwrap().contains("narrow the rule"), "{refused}");
    cli.refused(5, "not_found", &["policy", "remove", "closed"]);
    cli.refused(5, "not_found", &["policy", "show", "closed"]);
    cli.refused(5, "not_found", &["group", "add", "ci", "nobody"]);
    assert_eq!(cli.json(&["policy", "list"]), json!({ "policies": [] }));

    for (arguments, exit, code) in [
        (&["--client", "nobody", "--action", "status"][..], 5, "not_found"),
        (&["--client", "admin", "--action", "fly"], 2, "invalid_argument"),
        (&["--client", "admin", "--action", "sign"], 2, "invalid_argument"),
        (&["--client", "admin", "--action", "sign", "--key", "nothing"], 5, "not_found"),
    ] {
        cli.refused(exit, code, &[&["policy", "check"], arguments].concat());
    }
}

/// Needs no cluster.
#[test]
fn the_policies_to_begin_with_decide_as_is_said_of_them() {
    let home = tempfile::tempdir().unwrap();
    let documents = workspace().join("docs");
    let cli = Cli::new(&BTreeMap::new(), home.path());
    let page = ["policies.md", "approvals.md"]
        .map(|page| fs::read_to_string(documents.join("operating").join(page)).unwrap())
        .concat();
    let mut policies = 0;
    let mut tested = 0;
    for file in fs::read_dir(documents.join("policies")).unwrap() {
        let path = file.unwrap().path();
        if path.extension().is_some_and(|extension| extension == "toml") {
            let answer = cli.json(&["policy", "test", path.to_str().unwrap()]);
            assert_eq!(answer["failed"], json!([]), "{}", path.display());
            tested += 1;
        } else {
            let text = fs::read_to_string(&path).unwrap();
            assert!(page.contains(text.trim_end()), "the manual shows another {}", path.display());
            policies += 1;
        }
    }
    assert_eq!((policies, tested), (8, 2));
}

fn expectation(client: &str, action: &str, permitted: bool, by: &str) -> String {
    format!("[[expect]]\nclient = \"{client}\"\naction = \"{action}\"\npermitted = {permitted}\nby = [\"{by}\"]\n")
}

#[test]
fn a_policy_about_nobody_is_warned_of() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    let rule = |who: &str| {
        format!("forbid (principal == Client::\"{who}\", action == Action::\"sign\", resource == Key::\"relese\");")
    };
    let warned = cli.ok(&["policy", "put", "nobody", &cluster.write("nobody.cedar", rule("admn"))]).stderr;
    assert!(warned.contains("client `admn`") && warned.contains("key `relese`"), "{warned}");
    let warned = cli.ok(&["policy", "put", "nobody", &cluster.write("nobody.cedar", rule("admin"))]).stderr;
    assert!(!warned.contains("client `"), "{warned}");

    let others = r#"
        forbid (principal in Group::"symbolon/login/cj", action == Action::"audit", resource == Cluster::"prdo");
        forbid (principal in Group::"leeds", action == Action::"sign", resource)
        when { ["admin", "bbo"].contains(principal.name) && resource.name == "relaese" };
        forbid (principal in Group::"symbolon/sessions", action == Action::"read secret", resource)
        when { context.path == "shop/bd" };"#;
    let warned = cli.ok(&["policy", "put", "others", &cluster.write("others.cedar", others)]).stderr;
    let absent =
        ["login role `cj`", "cluster `prdo`", "group `leeds`", "client `bbo`", "key `relaese`", "secret `shop/bd`"];
    assert!(absent.iter().all(|one| warned.contains(one)), "{warned}");
    assert_eq!(warned.matches("does not exist").count(), absent.len(), "{warned}");
}

#[test]
fn the_cluster_says_what_it_would_decide() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    let rule = r#"forbid (principal, action in Action::"members", resource) unless { principal in Role::"operator" };"#;
    let policy = cluster.write("members.cedar", rule);
    cli.ok(&["policy", "put", "members", &policy]);
    let shown = cli.json(&["policy", "show", "members"]);
    assert_eq!((&shown["text"], &shown["put_by"]), (&json!(rule), &json!("admin")), "{shown}");
    let asked = ["policy", "check", "--client", "admin", "--action", "remove-member"];
    let denied: Value = cli.call(&[&asked[..], &["-o", "json"]].concat()).exits(3).json();
    assert_eq!(denied, json!({ "permitted": false, "policies": ["members"], "approvals": [], "second_factor": false }));
    cli.refused(3, "permission_denied", &["member", "remove", "node3", "--lost", "--confirm", "node3"]);

    let (olga, _) = cluster.new_client("olga", "operator", "*");
    let who = cli.json(&["policy", "check", "--action", "remove-member"]);
    let who: Vec<&String> = who["clients"].as_object().unwrap().keys().collect();
    assert_eq!(who, ["olga"], "everybody who may");
    let expected = expectation("olga", "remove-member", true, "role:operator")
        + &expectation("admin", "remove-member", false, "members");
    let file = cluster.write("expected.toml", &expected);
    assert_eq!(cli.json(&["policy", "test", &file]), json!({ "passed": 2, "failed": [] }));
    let wrong = cluster.write("wrong.toml", expectation("olga", "create-key", true, "role:operator"));
    cli.refused(2, "invalid_argument", &["policy", "test", &wrong]);
    let wrong = cluster.write("wrong.toml", expectation("olga", "upgrade-cluster", true, "role:operator"));
    assert_eq!(cli.call(&["policy", "test", &wrong]).exits(1).text().lines().count(), 2);
    wait_until("every node to know the operator", PATIENCE, || olga.call(&["doctor"]).code == 0);
}
