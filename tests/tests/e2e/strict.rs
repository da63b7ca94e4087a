//! Strict clusters, as their users see them. `attacks` has the attacker who breaks the curve.

mod attacks;
mod backups;
mod frozen;
mod import_offers;
mod reply_keys;
mod switch;

use serde_json::json;
use symbolon_client::keyfile;
use symbolon_protocol::internal::strict::{forging_identity, is_unvouched};
use symbolon_protocol::request::{Action, RequestSignature, SignedRequest};
use symbolon_tests::{Cluster, Raw, Shell, body};

use crate::membership::{Newcomer, join, wait_member};
use crate::suites::let_ann_approve;

fn strict_cluster() -> Cluster {
    Cluster::start_with(3, &["--strict"])
}

#[test]
fn a_strict_cluster_serves_keys_secrets_and_audits_across_a_restart() {
    let mut cluster = strict_cluster();
    let sh = Shell::new(cluster.cli());
    sh.ok("date >message; symbolon audit init
           symbolon key create release;
           symbolon key create data --purpose encrypt --post-quantum; symbolon key create secrets --purpose encrypt
           symbolon encrypt data message --out message.age
           printf %s 'correct horse' | symbolon secret put shop/password
           symbolon key rotate data; symbolon key refresh release");
    sh.ok("symbolon key create hybrid --suite ed25519-mldsa65");
    for new in ["identity new --file", "custodian new"] {
        let name = &new[..1];
        sh.ok(&format!("symbolon {new} {name}1")).says("strict clusters accept it too");
        sh.ok(&format!("unset SYMBOLON_GENESIS; symbolon {new} {name}2")).says("has no ML-DSA key");
    }
    let report = sh.ok("symbolon report algorithms -o json").json();
    let harms = &report["broken_curve"]["keys"];
    assert_eq!(harms[0]["keys"].as_array().unwrap().iter().filter(|key| *key == "release").count(), 1, "{report}");
    assert_eq!([&harms[1]["harm"], &harms[1]["keys"]], [&json!("needs_one_holder"), &json!(["data", "secrets"])]);
    assert_eq!(harms[2], json!({"harm": "none", "next_step": null, "keys": ["hybrid"]}));
    cluster.kill_all();
    cluster.start_all();
    sh.ok("symbolon sign release message --out signature; symbolon verify release message signature
           symbolon decrypt message.age | cmp - message
           test \"$(symbolon secret get shop/password)\" = 'correct horse'
           symbolon key revoke release --reason retired
           symbolon audit verify --cluster");
    // The vouchers of seven voters make a proof this long.
    sh.ok("{ printf 'old 1\\n%070000d\\n\\n' 0; symbolon audit checkpoint; } >proof; symbolon audit checkpoint --since proof");
    sh.fails(5, "revoked", "symbolon sign release message --out -");
    // A node that cannot prove a certificate has not shown a false one.
    [2, 3].into_iter().for_each(|node| cluster.kill(node));
    sh.run("symbolon encrypt data message --out - --timeout 3").exits(4);
}

#[test]
fn a_strict_cluster_imports_a_key_and_closes_a_ceremony() {
    let cluster = strict_cluster();
    let sh = Shell::new(cluster.cli());
    sh.ok("openssl genpkey -algorithm ed25519 -out whole.pem; openssl pkey -in whole.pem -pubout -out public.pem
           symbolon cluster settings --enable key-import; symbolon key import old whole.pem
           date >message; symbolon sign old message --format raw --out signature
           openssl pkeyutl -verify -pubin -inkey public.pem -rawin -in message -sigfile signature
           symbolon identity new --file ann; symbolon client add ann --public-key ann.pub --role auditor --key none");
    let plan = "symbolon ceremony plan root --participant admin=node1,node2,node3 --participant ann -o json";
    let digest = sh.ok(plan).json()["digest"].clone();
    let made = sh
        .ok(&format!("symbolon --identity ann ceremony confirm {digest} >&2; symbolon ceremony run {digest} -o json"));
    sh.ok(&format!(
        "for node in node1 node2 node3; do symbolon ceremony attest root --node $node --check {}; done
         symbolon ceremony record root --out record; symbolon ceremony verify record",
        made.json()["check_value"]
    ));
}

#[test]
fn a_member_joins_after_an_approval_and_a_new_client_follows() {
    let cluster = strict_cluster();
    let sh = Shell::new(cluster.cli());
    cluster.release_key(2);
    let_ann_approve(&sh, &["add member"]);
    let mut fourth = Newcomer::init(&cluster, "node4");
    let add = format!("symbolon member add {} --id 4 --ticket ticket -o json", fourth.line);
    let proposal = sh.run(&add).exits(5).error()["details"]["proposal"].clone();
    sh.ok(&format!("symbolon --identity ann approval approve {proposal}"));
    sh.fails(5, "its ticket was written again", &add.replace(" -o json", ""));
    fourth.start(Some(&sh.path("ticket")));
    wait_member(cluster.cli(), "node4");
    sh.ok(&format!(
        "symbolon key reshare release --roster node1,node2,node3,node4 --threshold 4
         date | HOME=$PWD/new XDG_STATE_HOME=$PWD/new symbolon --endpoints {} sign release - --out -",
        fourth.client_address
    ));
}

#[test]
fn the_command_that_connect_prints_registers_a_backup_service() {
    let cluster = strict_cluster();
    let sh = Shell::new(cluster.cli());
    let host = cluster.endpoint(1);
    let id = cluster.genesis().cluster_id();
    sh.ok(&format!(
        "(unset SYMBOLON_IDENTITY; symbolon connect {host} --cluster {id} --dir job --name job --role backup) 2>printed
         grep 'symbolon client add' printed | sh; symbolon client list"
    ))
    .prints("backup on *");
}

#[test]
fn a_public_file_can_be_made_again_or_converted_and_an_ordinary_one_draws_a_warning() {
    let cluster = strict_cluster();
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon identity new --file olga; symbolon identity show --full --file olga | iconv -t UTF-16 >again.pub
           symbolon client add olga --public-key again.pub --role operator; symbolon --identity olga member list
           symbolon custodian new olga --existing --key olga --out olga.custodian");
    sh.ok("ssh-keygen -q -t ed25519 -N '' -f ssh; symbolon client add ci --public-key ssh.pub --role signer --key ci")
        .says("an identity without one cannot act here");
}

#[test]
fn a_second_factor_needs_its_own_voucher_and_its_whole_public_file() {
    let cluster = strict_cluster();
    let sh = Shell::new(cluster.cli());
    cluster.release_key(2);
    sh.ok(r#"date >message; symbolon identity new --file spare
        echo '@second_factor("required") forbid (principal, action == Action::"sign", resource);' | symbolon policy put p -"#);
    for change in ["credential add admin", "set-identity admin"] {
        sh.fails(2, "give the .pub file", &format!("symbolon client {change} --public-key $(head -1 spare.pub)"));
    }
    sh.ok("symbolon client credential add admin --public-key - <spare.pub");
    sh.fails(3, "second", "symbolon sign release message --out -");
    sh.ok("symbolon --second-factor spare sign release message --out -");

    let genesis = cluster.genesis();
    let admin = cluster.administrator();
    let forger = forging_identity(&keyfile::load(&sh.path("spare")).unwrap());
    let request =
        SignedRequest::sign(&body(genesis, &admin, Action::RemovePolicy { name: "p".parse().unwrap() }), &admin);
    let factor = RequestSignature::confirm(&forger, &genesis.cluster_id(), &request.body.0);
    let forged = request.clone().with_factor(factor);
    let mut raw = Raw::connect(genesis, &cluster.endpoint(1));
    raw.vouch(genesis, &admin, &request);
    assert!(is_unvouched(&raw.order(&forged).unwrap_err()));
    raw.order(&request).unwrap();
}

#[test]
fn what_a_strict_cluster_cannot_protect_is_refused_with_the_cause() {
    let cluster = strict_cluster();
    let sh = Shell::new(cluster.cli());
    sh.ok("(unset SYMBOLON_GENESIS; symbolon custodian new a); symbolon custodian new b
           (unset SYMBOLON_GENESIS; symbolon identity new --file plain)
           symbolon client add plain --public-key plain.pub --role auditor --key '*'");
    for (command, cause) in [
        ("cluster settings --disable post-quantum", "keeps the setting"),
        ("custodian set --threshold 2 a.custodian b.custodian", "custodian `a` has no ML-DSA key"),
        ("doctor --production", "since it is strict"),
        ("client add second --public-key plain.pub --role admin", "give the .pub file"),
        ("--identity plain key list", "commits to no ML-DSA key"),
    ] {
        let refused = sh.run(&format!("symbolon {command}")).says(cause);
        assert_ne!(refused.code, 0, "{refused}");
    }
    let with_operator = |key: &str| {
        format!(
            r#"symbolon config show >cluster.toml
               printf '[clients.otto]\npublic_key = """%s"""\nroles = ["operator"]\n' "$({key})" >>cluster.toml
               symbolon config apply cluster.toml"#
        )
    };
    sh.ok("symbolon identity new --file otto");
    assert_ne!(sh.run(&with_operator("head -n 1 otto.pub")).says("give the whole .pub file").code, 0);
    sh.ok(&with_operator("cat otto.pub"));
    sh.ok("symbolon key create data --purpose encrypt; symbolon bench decrypt --key data --clients 1 --seconds 1");
    sh.ok("symbolon --identity otto status").prints(", strict,");
    let id = cluster.genesis().cluster_id();
    let connect =
        format!("symbolon connect {} --cluster {id} --dir olga --name olga --role operator", cluster.endpoint(1));
    let register = sh.ok(&format!("{connect} -o json")).json()["commands"][0].as_str().unwrap().to_owned();
    sh.ok(&format!("{register}; symbolon --identity olga/identity status"));
    let strict = Newcomer::init(&cluster, "node5").line.clone();
    let forgetful = format!("symbolond genesis --name n --admin a=plain.pub --enrolment {strict} --out genesis");
    assert_ne!(sh.run(&forgetful).says("add --strict").code, 0);
    let plain = Newcomer::init_with(&cluster, "node4", &[]);
    sh.fails(2, "--strict", &format!("symbolon member add {} --id 4", plain.line));
}

#[test]
fn a_node_with_a_committing_identity_serves_a_cluster_that_is_not_strict() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    let mut fourth = Newcomer::init_with(&cluster, "node4", &["--strict"]);
    join(&cluster, &mut fourth, "4");
    sh.ok(&format!(
        "symbolon cluster settings --enable post-quantum; symbolon key create data --purpose encrypt --post-quantum --threshold 4
         date | symbolon --endpoints {} encrypt data >/dev/null",
        cluster.endpoint(1)
    ));
}
