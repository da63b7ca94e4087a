//! The store of release 0.2.0, which has one of everything in state version 2.
//!
//! Proposals, shares of secrets and deletions have deadlines, so every process runs with its clock set to just after the freeze.

use std::collections::BTreeMap;
use std::fs;

use serde_json::{Value, json};
use symbolon_protocol::state::records::STATE_VERSION;
use symbolon_tests::{Background, Cli, Cluster, PATIENCE, Shell, clock, lock, now_ms, skip, wait_until, workspace};

use super::{NODES, Thawed};
use crate::degraded::wait_healed;

/// Fields that differ from call to call, or are prose.
const VARYING: [&str; 5] = ["request_id", "index", "last_used", "message", "hint"];

/// Asserts that every value in `frozen` is in `now` too. Objects may have gained fields.
fn assert_kept(place: &str, frozen: &Value, now: &Value) {
    match (frozen, now) {
        (Value::Object(frozen), Value::Object(now)) => {
            for (name, value) in frozen.iter().filter(|(name, _)| !VARYING.contains(&name.as_str())) {
                let place = format!("{place}.{name}");
                assert_kept(&place, value, now.get(name).unwrap_or_else(|| panic!("{place} is gone")));
            }
        }
        (Value::Array(frozen), Value::Array(now)) if frozen.len() == now.len() => {
            for (position, (frozen, now)) in frozen.iter().zip(now).enumerate() {
                assert_kept(&format!("{place}[{position}]"), frozen, now);
            }
        }
        _ => assert_eq!(now, frozen, "{place}"),
    }
}

fn answers(lines: &str) -> BTreeMap<&str, Value> {
    let pairs = lines.lines().map(|line| line.split_once('\t').unwrap());
    pairs.map(|(name, json)| (name, serde_json::from_str(json).unwrap())).collect()
}

fn source(script: &str) -> String {
    format!(". '{}'", workspace().join("tests/fixtures/released").join(script).display())
}

/// Reads, decrypts, derives and signs with everything, and compares the answers with those of the release.
fn assert_all_is_there(sh: &Shell, is_upgraded: bool) {
    let (frozen, now) = (sh.read("expected"), sh.ok(&source("read-state-v2.sh")).text());
    let (frozen, mut now) = (answers(&frozen), answers(&now));
    if is_upgraded {
        // State version 3 also backs up a version that awaits destruction.
        let unsaved = &mut now.get_mut("key show doomed").unwrap()["backup"]["versions_without_backup"];
        assert_eq!(std::mem::replace(unsaved, json!([])), json!([1]));
        now.get_mut("backup status").unwrap()["keys"].as_array_mut().unwrap().retain(|key| key["name"] != "doomed");
    }
    assert!(frozen.keys().eq(now.keys()) && frozen.len() > 90, "{:#?}", now.keys());
    frozen.iter().for_each(|(name, answer)| assert_kept(name, answer, &now[name]));
    assert_eq!(now["secret get shop/db --identity secret-reader"]["text"], "four");
}

/// A shell among the fixture's files, and an agent that has its credentials.
fn shell_with_agent(cluster: &Cluster, cli: &Cli) -> (Shell, Background) {
    let cli = ["VAULT", "AWS", "GCP"].iter().fold(cli.clone(), |cli, api| cli.with(api, cluster.free_address()));
    let sh = Shell::new(&cli);
    sh.ok(&format!("cp -a '{}/files/.' .", cluster.root().display()));
    let agent = sh.spawn(
        "exec symbolon-agent --vault $VAULT --aws $AWS --gcp $GCP --token-file kms/token \
           --aws-credentials kms/aws-credentials 2>agent.log",
    );
    let is_healthy = format!("{}; vault GET sys/health", source("agent.sh"));
    wait_until("the agent", PATIENCE, || sh.run(&is_healthy).code == 0);
    (sh, agent)
}

fn wait_for_signatures(sh: &Shell) {
    let everywhere = "for node in ${SYMBOLON_ENDPOINTS//,/ }; do symbolon --endpoints $node sign ed25519 message; done";
    wait_until("a signature", PATIENCE, || sh.run(everywhere).code == 0);
}

/// The unpacked store, and the environment that sets a process's clock.
fn thaw() -> Option<(Thawed, Vec<(&'static str, String)>)> {
    let mut thawed = Thawed::unpack("state-v2.tar.gz");
    let frozen_at: i64 =
        fs::read_to_string(thawed.cluster.root().join("files/frozen-at")).unwrap().trim().parse().unwrap();
    let Some(environment) = clock(&format!("{:+}", frozen_at + 10 - (now_ms() / 1000).cast_signed())) else {
        skip("clock", "the store of state version 2", "libfaketime is not installed");
        return None;
    };
    thawed.cli = environment.iter().fold(thawed.cli.clone(), |cli, (name, value)| cli.with(name, value));
    Some((thawed, environment.to_vec()))
}

#[test]
fn the_store_of_state_version_2_opens_and_survives_an_upgrade() {
    let _ports = lock("state-v2-ports");
    let Some((mut thawed, environment)) = thaw() else { return };
    // A Paillier signature takes seconds of CPU time, and must be done within 40 s.
    thawed.cluster.raise_priority(-17);
    let cli = thawed.cli.clone();

    // As it was frozen: without node 3.
    (1..NODES).for_each(|node| thawed.cluster.start_node_with(node, &environment));
    let (sh, agent) = shell_with_agent(&thawed.cluster, &cli.endpoints(&[1, 2].map(|node| thawed.endpoint(node))));
    wait_for_signatures(&sh);
    assert_all_is_there(&sh, false);
    sh.ok("symbolon key show degraded").says("no spare holder");
    for key in ["ecdsa-p256", "ecdsa-secp256k1"] {
        let signed = sh.ok(&format!(
            "symbolon sign {key} message --format raw --out new.der
             openssl dgst -sha256 -verify {key}.pem -signature new.der message"
        ));
        assert!(!signed.stderr.contains("Paillier"), "the stored primes and set-up were not used: {signed}");
    }
    drop(agent);

    // Node 3 applies the entries that it missed, and then stands in for node 1.
    thawed.cluster.start_node_with(3, &environment);
    thawed.wait_ready();
    wait_healed(&cli, "degraded");
    assert_eq!(cli.json(&["status"])["state_version"], 2, "only an administrator raises it");
    for version in 3..=STATE_VERSION {
        assert_eq!(cli.json(&["cluster", "upgrade", "--to", &version.to_string(), "--wait", "30s"])["changed"], true);
    }
    thawed.cluster.stop(1);
    let (sh, agent) = shell_with_agent(&thawed.cluster, &cli.endpoints(&[2, 3].map(|node| thawed.endpoint(node))));
    wait_for_signatures(&sh);
    assert_all_is_there(&sh, true);
    sh.ok("for key in ecdsa-p256 ecdsa-secp256k1; do
             symbolon sign $key message --format raw --out upgraded.der
             openssl dgst -sha256 -verify $key.pem -signature upgraded.der message
           done");
    for node in [2, 3] {
        wait_until("the erasure of the primes", PATIENCE, || thawed.cluster.log(node).contains("erased the Paillier"));
    }

    thawed.cluster.start_node_with(1, &environment);
    thawed.wait_ready();
    what_was_pending_goes_on(&sh);
    drop((agent, thawed));
    its_backup_restores(&sh);
}

/// The agent and the command line of this release on a cluster at state version 2.
#[test]
fn a_deletion_at_state_version_2_is_whole_or_harmless() {
    let _ports = lock("state-v2-ports");
    let Some((mut thawed, environment)) = thaw() else { return };
    (1..=NODES).for_each(|node| thawed.cluster.start_node_with(node, &environment));
    thawed.wait_ready();
    let (sh, _agent) = shell_with_agent(&thawed.cluster, &thawed.cli);
    let agent = |script: &str| sh.run(&format!("{}\n{script}", source("agent.sh")));
    let scheduled = |key: &str| thawed.cli.json(&["key", "show", key])["scheduled"].as_array().unwrap().len();

    sh.fails(2, "cluster upgrade --to 3", "symbolon key delete orders --confirm orders");
    agent(r#"vault POST transit/keys/orders/config '{"deletion_allowed":true}'"#).exits(0);
    for action in ["suspend key", "revoke key", "destroy key"] {
        sh.ok(&format!(
            r#"echo 'forbid (principal, action == Action::"{action}", resource == Key::"orders");' >keep.cedar
               symbolon policy put keep keep.cedar"#
        ));
        agent("vault DELETE transit/keys/orders").exits(22).prints("permission denied");
        assert_eq!([scheduled("orders"), scheduled("orders/hmac")], [0, 0], "{action}");
        sh.ok("symbolon encrypt orders message >/dev/null; symbolon mac orders/hmac message");
    }
    sh.ok("symbolon policy remove keep");

    agent("vault DELETE transit/keys/orders").exits(0);
    assert_eq!([scheduled("orders"), scheduled("orders/hmac")], [2, 2]);
    sh.ok("symbolon key show orders").prints("pending deletion");
    for command in ["resume", "rotate"] {
        sh.fails(5, "symbolon key undelete orders", &format!("symbolon key {command} orders"));
    }
    sh.ok(crate::deletion::FORBID_STATUS);
    sh.ok("symbolon key undelete orders; symbolon policy remove blind");
    sh.ok("symbolon key resume orders; symbolon key resume orders/hmac");
    assert_eq!([scheduled("orders"), scheduled("orders/hmac")], [0, 0]);

    agent(
        "gcp POST 'keyRings/default/cryptoKeys?cryptoKeyId=new' '{\"purpose\":\"ENCRYPT_DECRYPT\"}'
           gcp POST keyRings/default/cryptoKeys/new/cryptoKeyVersions/1:destroy {}",
    )
    .exits(0);
    sh.fails(5, "symbolon key undelete new --version 1", "symbolon key resume new");

    // An error would say that the key is not deleted.
    sh.ok(r#"sed -i 's|"orders"|"orders/hmac"|' keep.cedar; symbolon policy put keep keep.cedar"#);
    agent("vault DELETE transit/keys/orders").exits(0);
    assert_eq!([scheduled("orders"), scheduled("orders/hmac")], [2, 0]);
}

fn what_was_pending_goes_on(sh: &Shell) {
    sh.ok("symbolon approval approve $(<proposal) --identity auditor");
    sh.fails(5, "suspended", "symbolon sign ed25519 message");
    let saved = sh.ok(&format!(
        r#"{}
           key="{{\"KeyId\":\"$(<aws.deleted)\"}}" files=keyRings/ring/cryptoKeys/files
           {{ aws CancelKeyDeletion $key; aws EnableKey $key
              gcp POST $files/cryptoKeyVersions/1:restore {{}}
              gcp PATCH $files/cryptoKeyVersions/1?updateMask=state '{{"state":"ENABLED"}}'; }} >&2
           aws Decrypt "{{\"CiphertextBlob\":\"$(<aws.saved)\"}}" | value Plaintext | base64 --decode
           gcp POST $files:decrypt "{{\"ciphertext\":\"$(<gcp.saved)\"}}" | value plaintext | base64 --decode"#,
        source("agent.sh")
    ));
    assert_eq!(saved.text(), "savedsaved");
    sh.ok("symbolon key destroy doomed --cancel
           for key in data ecdsa-p256 bip340; do symbolon key refresh $key; done
           symbolon key export-public ecdsa-p256 | cmp - ecdsa-p256.pem
           symbolon decrypt data-2.age --context tenant=a | cmp - message
           printf five | symbolon secret put shop/db --if-latest 4
           symbolon backup create --out new.backup
           symbolon backup verify new.backup --key bob.key
           symbolon audit verify --cluster");
}

fn its_backup_restores(files: &Shell) {
    let (_cluster, sh) = crate::longevity::restore(files);
    sh.ok("symbolon restore confirm --all
           symbolon decrypt data-3.age --context tenant=a --identity decrypter | cmp - message
           symbolon sign bip340 message --out new.sig
           symbolon verify bip340 message new.sig --public-key bip340.pem");
    assert_eq!(sh.ok("symbolon secret get shop/db").text(), "four");
}
