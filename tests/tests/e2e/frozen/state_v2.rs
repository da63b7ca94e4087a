//! The store of release 0.2.0, which has one of everything in state version 2.

use serde_json::json;
use symbolon_tests::{PATIENCE, Shell, lock, wait_until};

use super::NODES;
use super::answers::{answers, assert_all_kept, source};
use super::dated::{Dated, start_agent, wait_for_signatures};
use crate::degraded::wait_healed;

const FIXTURE: &str = "state-v2.tar.gz";

/// Reads, decrypts, derives and signs with everything, and compares the answers with those of the release.
fn assert_all_is_there(sh: &Shell, is_upgraded: bool) {
    let frozen = answers(&sh.read("expected"));
    let mut now = answers(&sh.ok(&source("read-state-v2.sh")).text());
    if is_upgraded {
        // State version 3 also backs up a version that awaits destruction.
        let unsaved = &mut now.get_mut("key show doomed").unwrap()["backup"]["versions_without_backup"];
        assert_eq!(std::mem::replace(unsaved, json!([])), json!([1]));
        now.get_mut("backup status").unwrap()["keys"].as_array_mut().unwrap().retain(|key| key["name"] != "doomed");
    }
    assert!(frozen.keys().eq(now.keys()) && frozen.len() > 90, "{:#?}", now.keys());
    assert_all_kept(&frozen, &now);
    assert_eq!(now["secret get shop/db --identity secret-reader"]["text"], "four");
}

#[test]
fn the_store_of_state_version_2_opens() {
    let _ports = lock("state-v2-ports");
    let Some(mut store) = Dated::unpack(FIXTURE) else { return };

    // As it was frozen: without node 3.
    store.start(1..NODES);
    let sh = store.shell(1..NODES);
    let _agent = start_agent(&sh, "");
    wait_for_signatures(&sh);
    assert_all_is_there(&sh, false);
    sh.ok("symbolon key show degraded").says("no spare holder");
}

#[test]
fn the_store_of_state_version_2_survives_an_upgrade() {
    let _ports = lock("state-v2-ports");
    let Some(mut store) = Dated::unpack(FIXTURE) else { return };
    let cli = store.thawed.cli.clone();

    // Until the upgrade, ECDSA signs with the stored Paillier keys of nodes 1 and 2.
    store.start(1..NODES);
    let sh = store.shell(1..NODES);
    wait_for_signatures(&sh);
    for key in ["ecdsa-p256", "ecdsa-secp256k1"] {
        let signed = sh.ok(&format!(
            "symbolon sign {key} message --format raw --out new.der
             openssl dgst -sha256 -verify {key}.pem -signature new.der message"
        ));
        assert!(!signed.stderr.contains("Paillier"), "the stored primes and set-up were not used: {signed}");
    }

    // Node 3 applies the entries that it missed, and then stands in for node 1.
    store.start([3]);
    store.thawed.wait_ready();
    wait_healed(&cli, "degraded");
    store.thawed.upgrade_from(2);
    store.thawed.cluster.stop(1);
    let sh = store.shell([2, 3]);
    let agent = start_agent(&sh, "");
    wait_for_signatures(&sh);
    assert_all_is_there(&sh, true);
    sh.ok("for key in ecdsa-p256 ecdsa-secp256k1; do
             symbolon sign $key message --format raw --out upgraded.der
             openssl dgst -sha256 -verify $key.pem -signature upgraded.der message
           done");
    for node in [2, 3] {
        wait_until("the erasure of the primes", PATIENCE, || {
            store.thawed.cluster.log(node).contains("erased the Paillier")
        });
    }

    store.start([1]);
    store.thawed.wait_ready();
    what_was_pending_goes_on(&sh);
    drop(agent);
    drop(store);
    its_backup_restores(&sh);
}

/// The agent and the command line of this release on a cluster at state version 2.
#[test]
fn a_deletion_at_state_version_2_is_whole_or_harmless() {
    let _ports = lock("state-v2-ports");
    let Some(mut store) = Dated::unpack(FIXTURE) else { return };
    store.start(1..=NODES);
    store.thawed.wait_ready();
    let sh = store.shell(1..=NODES);
    let _agent = start_agent(&sh, "");
    let agent = |script: &str| sh.run(&format!("{}\n{script}", source("agent.sh")));
    let scheduled = |key: &str| store.thawed.cli.json(&["key", "show", key])["scheduled"].as_array().unwrap().len();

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

/// The store of state version 3 has the same.
pub(super) fn what_was_pending_goes_on(sh: &Shell) {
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
