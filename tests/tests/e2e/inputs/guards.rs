//! A guard that can never match is refused when it is written.

use std::collections::BTreeSet;

use serde_json::json;
use symbolon_tests::{Cluster, Shell};

const ADD_ROLE: &str = "symbolon login-role add jobs --replace --method jwt --broker broker";

#[tokio::test]
async fn guards_that_cannot_match_are_refused_and_stored_ones_can_be_removed() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon client add broker --public-key $(symbolon identity new --file broker) --role broker
           symbolon login-role add host --method approle --broker broker; symbolon login-role secret-id host web1 --out first");
    comparisons(&sh);
    token_rules(&sh);

    for (subject, cause) in [
        ("alice@example.com,alice@corp.example", "an argument of its own"),
        ("alice@example.com ", "ends with a space"),
        ("*@example.com", "without wildcards"),
    ] {
        sh.fails(2, cause, &format!("symbolon client subjects admin '{subject}'"));
    }
    sh.fails(2, "ends with a space", "symbolon login-role secret-id host 'web1 ' --out second");
    assert!(!sh.path("second").exists());
    sh.ok("symbolon login-role secret-id host Web1 --out second").says("its secret id stays valid");

    // As an earlier release stored them.
    let client = cluster.cli().library().await;
    client.set_subjects(&"admin".parse().unwrap(), BTreeSet::from(["a@x,a@y ".to_owned()])).await.unwrap();
    client.set_secret_id(&"host".parse().unwrap(), "web2 ", Some("old")).await.unwrap();
    sh.ok("symbolon client subjects admin a@x a@y; symbolon login-role secret-id host 'web2 ' --out third
           symbolon login-role secret-id host 'web2 ' --remove");
    assert_eq!(sh.ok("symbolon client subjects admin").text(), "a@x\na@y");
    assert_eq!(sh.ok("symbolon login-role show host -o json").json()["secret_ids"], json!(["Web1", "web1"]));
}

fn comparisons(sh: &Shell) {
    let put = |effect: &str, condition: &str| {
        format!(
            r#"echo '{effect} (principal, action == Action::"sign", resource) when {{ {condition} }};' | symbolon policy put p -"#
        )
    };
    sh.fails(2, "its values are generated, imported", &put("forbid", r#"resource.origin == "import""#));
    sh.fails(2, "only `like` takes *", &put("forbid", r#"resource.name == "release-*""#));
    assert_eq!(sh.ok("symbolon policy list -o json").json()["policies"], json!([]));
    sh.ok(&put("permit", r#"resource.name == "release-*""#)).says("can never hold");
    assert_eq!(sh.ok(&put("forbid", r#"resource.name like "release-*" && resource.origin == "imported""#)).stderr, "");
}

fn token_rules(sh: &Shell) {
    for (options, cause) in [
        ("--issuer https://a.test --audience a --claim 'repo = acme/shop'", "ends with a space"),
        ("--issuer https://a.test --audience 'a ' --claim repo=a", "ends with a space"),
        ("--issuer 'https://a.test ' --audience a --claim repo=a", "ends with a space"),
        ("--issuer https://a.test/.well-known/openid-configuration --audience a --claim repo=a", "discovery document"),
    ] {
        sh.fails(2, cause, &format!("{ADD_ROLE} {options}"));
    }
    let add = format!("{ADD_ROLE} --issuer https://a.test --audience a");
    sh.ok(&format!("{add} --claim repo=a,b")).says("`a,b` is one value");

    let with_claims = |count: usize| format!("{add} $(seq -f '--claim repository=acme/repository-%03g' {count})");
    sh.ok(&with_claims(150));
    let refused = sh.fails(2, "with 200 claim values", &with_claims(200)).says("the limit is about 3900 bytes");
    assert!(!refused.stderr.contains("sshsig"), "{refused}");
}
