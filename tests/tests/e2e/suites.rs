//! Suites other than Ed25519 on real processes.

use std::fs;

use aws_lc_rs::signature::{ED25519, ML_DSA_65, UnparsedPublicKey};
use sha2::{Digest as _, Sha256};
use symbolon_tests::{Cluster, PATIENCE, Shell, wait_until, workspace};

use crate::backup::deal;
use crate::degraded::{take_down, wait_healed};

fn create(sh: &Shell, key: &str, options: &str) {
    sh.ok(&format!("symbolon key create {key} {options}; symbolon key export-public {key} --out {key}.pem"));
}

/// Adds the client `ann`, and a policy under which these actions take her approval.
pub(crate) fn let_ann_approve(sh: &Shell, actions: &[&str]) {
    let actions = Vec::from_iter(actions.iter().map(|action| format!("Action::{action:?}"))).join(", ");
    sh.ok(&format!(
        r#"symbolon identity new --file ann; symbolon client add ann --public-key ann.pub --role auditor --key '*'
        symbolon group add custodians ann
        echo '@approval("1 of custodians") forbid (principal, action in [{actions}], resource);' | symbolon policy put p -"#
    ));
}

/// A new signature verifies offline under the public key that was exported earlier.
fn assert_signs(sh: &Shell, key: &str) {
    sh.ok(&format!(
        "date >message; symbolon sign {key} message --format raw --out - >signature
         symbolon verify {key} message signature --public-key {key}.pem"
    ));
}

#[test]
fn keys_sign_without_a_holder_and_after_healing() {
    let mut cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon audit init");
    create(&sh, "schnorr", "--suite bip340");
    create(&sh, "hybrid", "--suite ed25519-mldsa65");
    create(&sh, "ecdsa", "--suite ecdsa-p256");
    take_down(&mut cluster, 1);
    sh.fails(2, "needs every node of its roster", "symbolon key create late --suite ed25519-mldsa65 --allow-degraded");
    sh.fails(2, "needs every node of its roster", "symbolon key rotate hybrid --allow-degraded");
    create(&sh, "late", "--suite bip340 --allow-degraded");
    sh.ok("for key in schnorr hybrid ecdsa; do symbolon key refresh $key --allow-degraded; done");
    let signing = ["schnorr", "hybrid", "late", "ecdsa"];
    signing.iter().for_each(|key| assert_signs(&sh, key));

    cluster.rejoin(1);
    signing.iter().for_each(|key| wait_healed(cluster.cli(), key));
    sh.ok("symbolon key export-public ecdsa | cmp - ecdsa.pem; symbolon audit verify --cluster");
    take_down(&mut cluster, 2);
    signing.iter().for_each(|key| assert_signs(&sh, key));
}

#[test]
fn limits_roles_and_revocation_bind_every_suite() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon identity new --file app; symbolon client add app --public-key app.pub --role signer --key other");
    for (key, suite) in [("schnorr", "bip340"), ("hybrid", "ed25519-mldsa65"), ("ecdsa", "ecdsa-secp256k1")] {
        create(&sh, key, &format!("--suite {suite} --uses 2"));
        assert_signs(&sh, key);
        sh.run(&format!("symbolon sign {key} message --identity app")).exits(3);
        assert_signs(&sh, key);
        sh.fails(5, "limit of 2 uses", &format!("symbolon sign {key} message"));
        sh.ok(&format!(
            "symbolon key rotate {key}; symbolon sign {key} message; symbolon key revoke {key} --reason test"
        ));
        sh.fails(5, key, &format!("symbolon sign {key} message"));
    }
}

#[test]
fn aws_lc_verifies_every_part_of_a_hybrid_signature() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    create(&sh, "hybrid", "--suite ed25519-mldsa65");
    assert_signs(&sh, "hybrid");
    sh.ok("symbolon key export-public hybrid --format raw --out public");
    let [public, message, signature] = ["public", "message", "signature"].map(|file| fs::read(sh.path(file)).unwrap());
    let (ed25519, parts) = signature.split_at(64);
    UnparsedPublicKey::new(&ED25519, &public[..32]).verify(&message, ed25519).unwrap();
    let bound = [b"symbolon/quorum/v1", &Sha256::digest(&public)[..], &message].concat();
    assert_eq!(parts.len(), 2 * (1952 + 3309));
    for (key, signature) in parts.chunks(1952 + 3309).map(|part| part.split_at(1952)) {
        UnparsedPublicKey::new(&ML_DSA_65, key).verify(&bound, signature).unwrap();
        UnparsedPublicKey::new(&ML_DSA_65, key).verify(&message, signature).unwrap_err();
    }
}

#[test]
fn a_key_that_only_claims_to_be_the_successor_is_not_vouched_for() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon key create old --threshold 3; symbolon key create old-bip340 --suite bip340 --tag predecessor=old");
    sh.fails(5, "is not a successor", "symbolon key migrate old --suite bip340");
    sh.ok("symbolon key migrate old --suite bip340 --name new --overlap 1d");
    sh.fails(5, "already migrating to `new`", "symbolon key migrate old --suite bip340 --name other");
    sh.fails(5, "before the overlap", "symbolon key migrate old --suite bip340 --name new --overlap 2d");
}

#[test]
fn a_migration_waits_for_the_approvals_of_a_rotation() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    create(&sh, "a", "");
    let_ann_approve(&sh, &["rotate key"]);
    let migrate = "symbolon key migrate a --suite bip340 --name b --out migration.json -o json";
    let proposal = || sh.run(migrate).exits(5).error()["details"]["proposal"].clone();
    for _ in ["the successor", "the old key"] {
        let waiting = proposal();
        assert_eq!(proposal(), waiting);
        sh.ok(&format!("symbolon --identity ann approval approve {waiting}"));
    }
    sh.ok(&format!("{migrate}; symbolon key verify-migration migration.json --public-key a.pem"));
}

#[test]
fn the_frozen_signatures_verify_and_their_keys_restore() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok(&format!("tar -xzf {}; chmod 600 *.key", workspace().join("tests/fixtures/suites-v1.tar.gz").display()));
    sh.ok("symbolon key verify-migration migration.json --public-key old.pem | cmp - successor.pem
           symbolon restore begin --from keys.backup --out invitation");
    sh.ok(&[deal(&cluster, "alice"), deal(&cluster, "bob")].join("\n"));
    sh.ok("symbolon restore apply alice.handover bob.handover; symbolon restore confirm --all");
    for key in ["ecdsa-p256", "ecdsa-secp256k1", "bip340", "ed25519-mldsa65"] {
        sh.ok(&format!(
            "symbolon verify {key} message {key}.sig --public-key {key}.pem; symbolon verify {key} message {key}.sig
             symbolon key export-public {key} | cmp - {key}.pem"
        ));
        wait_until("the refresh after the restore", PATIENCE, || {
            sh.ok(&format!("symbolon key show {key}")).text().contains("epoch 2")
        });
    }
    assert_signs(&sh, "bip340");
    assert_signs(&sh, "ecdsa-p256");
    sh.ok("openssl dgst -sha256 -verify ecdsa-p256.pem -signature signature message");
    sh.fails(5, "key rotate", "symbolon sign ed25519-mldsa65 message");
    sh.ok("symbolon key rotate ed25519-mldsa65; symbolon sign ed25519-mldsa65 message");
}

#[test]
fn only_the_holders_of_an_ecdsa_key_set_up_and_nobody_searches_for_primes() {
    let mut cluster = Cluster::start(4);
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon key create plain; symbolon key create schnorr --suite bip340");
    create(&sh, "ecdsa", "--suite ecdsa-secp256k1 --roster node1,node2,node3 --threshold 2");
    let setups = |cluster: &Cluster, node| cluster.log(node).matches("finished a pairwise set-up").count();
    wait_until("set-ups that no request has asked for", 4 * PATIENCE, || {
        (1..=3).all(|node| setups(&cluster, node) >= 2)
    });
    sh.ok("for n in {1..8}; do echo $n >$n; done; symbolon sign ecdsa {1..8} --format raw
           for n in {1..8}; do openssl dgst -sha256 -verify ecdsa.pem -signature $n.sig $n; done");
    sh.fails(2, "--prehash", "head -c 2M /dev/urandom >large; symbolon sign ecdsa large");
    sh.ok("sha256sum large >digest; symbolon sign ecdsa digest --digest --out large.sig
           symbolon verify ecdsa - large.sig <large; symbolon verify ecdsa digest large.sig --digest --public-key ecdsa.pem");
    sh.ok("symbolon sign ecdsa large --prehash --format raw --out large.der
           openssl dgst -sha256 -verify ecdsa.pem -signature large.der large");
    sh.fails(2, "cannot sign `digest`", "symbolon sign plain /dev/zero --prehash");
    sh.fails(6, "does not verify", "echo >>large; symbolon verify ecdsa large large.sig");
    sh.fails(6, "this large", "symbolon verify plain /dev/zero large.sig");
    sh.fails(2, "signs no digests", "symbolon verify plain digest large.sig --digest");

    sh.ok("symbolon bench sign --key ecdsa --seconds 1 --clients 1 --messages 6");
    sh.fails(2, "at most 6 messages", "symbolon bench sign --key ecdsa --seconds 1 --clients 1 --messages 7");

    // A restart loses the set-ups.
    cluster.restart(1);
    cluster.kill(2);
    assert_signs(&sh, "ecdsa");
    assert_eq!(setups(&cluster, 4), 0);
    assert!((1..=4).all(|node| !cluster.log(node).contains("prime")));
    sh.fails(2, "node9", "symbolon member unban node9");
    let (signer, _) = cluster.new_client("app", "signer", "*");
    signer.refused(3, "permission_denied", &["member", "unban", "node1"]);
}

#[test]
fn every_suite_has_a_benchmark_and_a_ceremony() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon identity new --file alice; symbolon client add alice --public-key alice.pub --role auditor --key none");
    for suite in ["bip340", "ed25519-mldsa65", "ecdsa-secp256k1"] {
        let people = "--participant admin=node1 --participant alice=node2,node3";
        let plan = sh.ok(&format!("symbolon ceremony plan {suite} --suite {suite} --class signing {people} -o json"));
        let digest = &plan.json()["digest"];
        let made = sh.ok(&format!(
            "symbolon ceremony confirm {digest} --identity alice >&2; symbolon ceremony run {digest} -o json"
        ));
        let attest = format!("symbolon ceremony attest {suite} --check {}", made.json()["check_value"]);
        sh.ok(&format!(
            "{attest} --node node1; for node in node2 node3; do {attest} --node $node --identity alice; done
             symbolon ceremony record {suite} --out {suite}.json; symbolon key export-public {suite} --out {suite}.pem"
        ));
        let recorded = sh.ok(&format!("symbolon ceremony verify {suite}.json -o json")).json();
        assert_eq!(recorded["public_key"], sh.ok(&format!("symbolon key export-public {suite} --format hex")).text());
        assert_signs(&sh, suite);
        let report =
            sh.ok(&format!("symbolon bench sign --key {suite} --seconds 1 --clients 1 --messages 2 -o json")).json();
        assert!(report["suite"] == suite && report["signatures"].as_u64() >= Some(2), "{report}");
    }
}
