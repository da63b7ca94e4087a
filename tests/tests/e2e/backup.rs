//! Backups and restores on real processes. Each test ends one cluster before it starts the next.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use serde_json::{Value, json};
use symbolon_client::secrets::{PutOptions, SecretPath};
use symbolon_protocol::backup::file::File as _;
use symbolon_protocol::backup::handover::{Accepted, Handover, Invitation};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{Digest, NodeId};
use symbolon_protocol::identity::Identity;
use symbolon_protocol::internal::backup::{Dealer, Dealt, HANDOVER_HEADER, HandoverWriter, Places};
use symbolon_protocol::wire::decode;
use symbolon_tests::{Cluster, PATIENCE, Shell, hurt, wait_until, workspace};

use crate::guides::blocks;

const PAGE: &str = "docs/operating/backup.md";

/// Starts a cluster, and a shell for it that has the files of the shell before.
pub(crate) fn successor(old: Cluster, files: &Shell, nodes: usize) -> (Cluster, Shell) {
    drop(old);
    let new = Cluster::start(nodes);
    let sh = Shell::new(new.cli());
    sh.ok(&format!("cp -a {}. .", files.path("").display()));
    (new, sh)
}

pub(crate) fn with_custodians(cluster: &Cluster) -> Shell {
    let sh = Shell::new(cluster.cli());
    sh.ok("for name in alice bob carol; do symbolon custodian new $name; done; symbolon custodian set --threshold 2 *.custodian");
    sh
}

fn create(sh: &Shell, key: &str, options: &str) {
    sh.ok(&format!("symbolon key create {key} {options}; symbolon key export-public {key} --out {key}.pem"));
}

/// OpenSSL verifies a new signature under the public key that the old cluster exported.
fn assert_signs(sh: &Shell, key: &str, options: &str) {
    sh.ok(&format!(
        "date >message; symbolon sign {key} message --format raw --out message.sig {options}
         openssl pkeyutl -verify -pubin -inkey {key}.pem -rawin -in message -sigfile message.sig"
    ));
}

pub(crate) fn deal(new: &Cluster, custodian: &str) -> String {
    let fingerprint = new.genesis().cluster_id();
    format!(
        "symbolon restore deal keys.backup --key {custodian}.key --invitation invitation --fingerprint {fingerprint} --out {custodian}.handover"
    )
}

pub(crate) fn deal_directory(new: &Cluster, directory: &str) -> String {
    let fingerprint = new.genesis().cluster_id();
    format!(
        "symbolond restore deal --config {directory}/symbolond.toml --invitation invitation --fingerprint {fingerprint} --out {directory}.handover"
    )
}

fn version(sh: &Shell, key: &str) -> Value {
    sh.ok(&format!("symbolon key show {key} -o json")).json()["versions"].as_array().unwrap().last().unwrap().clone()
}

#[test]
fn the_drill_restores_keys_clients_and_policies_into_a_larger_cluster() {
    let old = Cluster::start(3);
    let sh = Shell::new(old.cli());
    sh.ok(&format!(
        r#"symbolon identity new --file app
           symbolon client add app --public-key app.pub --role signer --key '*'
           echo 'forbid (principal, action == Action::"destroy key", resource);' >keep.cedar
           symbolon policy put keep keep.cedar
           {}"#,
        blocks(Path::new(PAGE), "sh")
    ));
    let id = sh.ok("symbolon key show release -o json").json()["id"].clone();

    let old_id = old.genesis().cluster_id();
    let (mut new, sh) = successor(old, &sh, 5);
    let drill = blocks(Path::new("docs/operating/drill.md"), "bash").replace("backups", "keys.backup");
    let genesis = new.cli().path("SYMBOLON_GENESIS");
    sh.ok(&format!("FINGERPRINT={}; cp {} spare.genesis\n{drill}", new.genesis().cluster_id(), genesis.display()));
    assert_signs(&sh, "release", "--identity app");
    assert_eq!(sh.ok("symbolon key show release -o json").json()["id"], id);
    sh.fails(3, "policy `keep`", "symbolon key destroy release --confirm release");
    sh.ok("symbolon audit log --action load-snapshot").prints(&format!("of cluster {old_id} at entry"));

    wait_until("the refresh and the erasure of the one-time keys", PATIENCE, || {
        let shown = sh.ok("symbolon key show release").text();
        shown.contains("epoch 2") && (1..=5).all(|node| new.log(node).contains("erased the one-time key"))
    });
    sh.ok("symbolon audit verify --cluster; symbolon backup create --out again.backup");
    new.stop(1);
    new.stop(2);
    wait_until("three of five to sign", PATIENCE, || sh.run("symbolon sign release message --out /dev/null").code == 0);
    assert_signs(&sh, "release", "");
}

#[test]
fn status_follows_backups_and_bad_files_are_named() {
    let mut cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.fails(5, "no custodians", "symbolon key create early --backup");
    let sh = with_custodians(&cluster);
    sh.fails(2, "at least 2", "symbolon custodian set --threshold 1 alice.custodian bob.custodian");
    sh.fails(6, "not a Symbolon custodian file", "symbolon custodian set --threshold 2 alice.custodian bob.key");
    let repeated = sh.run("symbolon custodian set --threshold 2 *.custodian -o json").exits(5).error();
    assert!(!repeated.to_string().contains("committed"), "{repeated}");
    create(&sh, "kept", "--backup");
    create(&sh, "left", "");
    let unsaved = || sh.ok("symbolon status -o json").json()["backup"]["keys_without_backup"].clone();

    cluster.stop(3);
    cluster.wait_ready();
    sh.ok("symbolon backup create --out keys.backup").says("not included: left");
    sh.fails(4, "too few holders", "symbolon backup create --out none.backup --without node1");
    sh.fails(1, "it holds a backup", "symbolon backup create --out keys.backup");
    cluster.rejoin(3);
    sh.ok(
        "for name in alice bob carol; do symbolon backup verify keys.backup --key $name.key --out $name.receipt; done",
    );
    sh.ok("symbolon backup confirm alice.receipt bob.receipt").prints("awaits the receipts of carol");
    assert_eq!(unsaved(), json!(["kept", "left"]));
    sh.ok("symbolon backup confirm carol.receipt").prints("is good");
    assert_eq!(unsaved(), json!(["left"]));
    sh.ok("symbolon backup status --check; symbolon key rotate kept");
    sh.fails(5, "no good backup of kept", "symbolon backup status --check").prints("no good backup of version 2");
    sh.ok("symbolon key show kept").prints("does not reach them");

    sh.ok("symbolon backup include left").prints("included from");
    sh.ok("symbolon events").prints("include in backups");
    sh.ok("symbolon backup include left --cancel").prints("not included");
    sh.ok("symbolon custodian new dave; symbolon custodian set --threshold 2 alice.custodian dave.custodian")
        .prints("pending");
    sh.ok("symbolon custodian cancel");

    sh.fails(6, "no custodian of the backup", "symbolon backup verify keys.backup --key dave.key --out dave.receipt");
    assert!(!sh.path("dave.receipt").exists());
    fs::copy(sh.path("keys.backup"), sh.path("damaged")).unwrap();
    hurt::flip_bit(&sh.path("damaged"), 40_000);
    sh.fails(6, "damaged is damaged", "symbolon backup verify damaged");
    sh.fails(6, "is a backup receipt file", "symbolon backup inspect alice.receipt");
    sh.ok("symbolon key revoke kept --reason test; symbolon key destroy kept --confirm kept")
        .says("does not reach backups");
}

pub(crate) const GOOD_BACKUP: &str = "rm -f keys.backup *.receipt; symbolon backup create --out keys.backup
    for name in alice bob carol; do symbolon backup verify keys.backup --key $name.key --out $name.receipt; done
    symbolon backup confirm *.receipt";

#[test]
fn data_stays_within_reach_of_a_backup_and_a_lost_version_is_never_reused() {
    let old = Cluster::start(3);
    let sh = with_custodians(&old);
    sh.ok("symbolon key create loose --purpose encrypt").says("not included in backups");
    sh.ok(
        r#"symbolon key create data --purpose encrypt --backup; symbolon key create tenants --purpose derive --backup
             echo text >plain; for file in kept lost; do symbolon encrypt data plain --out $file; done; cp kept before
             symbolon datakey new data --no-plaintext >wrapped; echo one | symbolon secret put db --key data
             symbolon identity new --file app; symbolon client add app --public-key app.pub --role decrypter --key '*'
             symbolon identity new --file job; symbolon client add job --public-key job.pub --role signer --key none
             echo 'permit (principal == Client::"job", action in Action::"backups", resource);' >job.cedar
             symbolon policy put job job.cedar"#,
    );
    sh.fails(5, "no good backup of data, tenants", "symbolon backup status --check --identity job");
    sh.ok(&format!("{GOOD_BACKUP}; symbolon key rotate data"));
    for arguments in ["kept", "kept --dry-run", "wrapped", "kept --to loose"] {
        sh.run(&format!("symbolon rewrap {arguments}")).exits(5).prints("has no good backup");
    }
    sh.ok(&format!("cmp kept before; {GOOD_BACKUP}; symbolon rewrap kept wrapped; ! cmp -s kept before"));
    sh.ok("symbolon key rotate data; symbolon rewrap lost --without-backup
           symbolon key rotate tenants; symbolon derive tenants disk --version 2; echo two | symbolon secret put db");

    sh.ok("symbolon custodian new dave; symbolon custodian set --threshold 2 alice.custodian dave.custodian");
    sh.ok("symbolon key create during --purpose encrypt --backup").says("they go to 2 of alice, dave");
    drop(old);

    let (_new, sh) = crate::longevity::restore(&sh);
    sh.ok("symbolon restore confirm --all; symbolon key rotate data; symbolon key rotate tenants
           echo three | symbolon secret put db --if-latest 1; symbolon decrypt kept | cmp - plain");
    sh.run("symbolon rewrap kept").exits(5).prints("has no good backup");
    sh.ok("symbolon rewrap kept --without-backup; symbolon decrypt kept | cmp - plain");
    assert!(version(&sh, "tenants")["version"].as_u64().unwrap() > 1_000_000);
    sh.fails(5, "has no version 2", "symbolon derive tenants disk --version 2");
    sh.fails(5, "has no version 3", "symbolon decrypt lost");
    sh.fails(5, "version 2 of secret `db`", "symbolon secret get db --version 2");
    assert_eq!(sh.ok("symbolon secret get db").text(), "three");
}

#[test]
fn a_backup_of_a_master_key_waits_for_approval() {
    let cluster = Cluster::start(3);
    let sh = with_custodians(&cluster);
    let (erin, _) = cluster.new_client("erin", "auditor", "*");
    sh.ok("symbolon group add custodians erin; symbolon key create root --class master --backup");
    let waits = sh.run("symbolon backup create --out keys.backup -o json").exits(5).error();
    let proposal = waits["details"]["proposal"].as_str().unwrap();
    let collect = format!("symbolon backup create --out keys.backup --approved {proposal}");
    sh.run(&collect).exits(5);
    erin.ok(&["approval", "approve", proposal]).prints("create backup");
    sh.ok(&collect).prints("1 key version ");
}

/// A handover of the second format with each dealing altered, and signed again by its dealer.
pub(crate) fn forge_handover(
    sh: &Shell,
    file: &str,
    identity: &Identity,
    alter: impl Fn(&Accepted<'_>, Dealt) -> Dealt,
) -> Vec<u8> {
    let read = |file: &str| fs::read(sh.path(file)).unwrap();
    let invitation = Invitation::from_file(&read("invitation")).unwrap();
    let accepted = invitation.accept(&invitation.genesis.cluster_id(), &invitation.terms.source).unwrap();
    let file = read(file);
    // The file ends in its index, a signature, and the length of both.
    let (rest, length) = file.split_last_chunk().unwrap();
    let index = &rest[rest.len() - u64::from_be_bytes(*length) as usize..rest.len() - 64];
    let (_, (source, places)): (Digest, (Dealer, Places)) = decode(index).unwrap();
    let mut forged = HANDOVER_HEADER.to_vec();
    let mut writer = HandoverWriter::default();
    for place in places.into_values().flatten() {
        let dealt = place.decode(&file[place.offset as usize..][..place.length as usize]).unwrap();
        forged.append(&mut writer.push(&alter(&accepted, dealt)));
    }
    forged.append(&mut writer.finish(&accepted, source, identity, Default::default()).unwrap());
    forged
}

/// Has a custodian seal the wrong subshare to node 2, and sign that, in a handover of either format.
fn cheat(sh: &Shell, custodian: &str) {
    let file = format!("{custodian}.handover");
    let key = symbolon_client::keyfile::load(&sh.path(&format!("{custodian}.key"))).unwrap();
    let [first, second] = [1, 2].map(|number| NodeId::new(number).unwrap());
    let forged = match Handover::from_file(&fs::read(sh.path(&file)).unwrap()) {
        Ok(Handover { mut content, .. }) => {
            for (_, dealing) in &mut content.dealings {
                dealing.subshares.insert(second, dealing.subshares[&first].clone());
            }
            let invitation = Invitation::from_file(&fs::read(sh.path("invitation")).unwrap()).unwrap();
            let accepted = invitation.accept(&invitation.genesis.cluster_id(), &invitation.terms.source).unwrap();
            accepted.handover(content.source, (content.dealer, &key), content.dealings).to_file()
        }
        Err(_) => forge_handover(sh, &file, &key, |_, mut dealt| {
            dealt.dealing.subshares.insert(second, dealt.dealing.subshares[&first].clone());
            dealt
        }),
    };
    fs::write(sh.path(&file), forged).unwrap();
}

#[test]
fn a_custodian_who_cheats_with_a_file_of_the_second_format_is_named_and_left_out() {
    let old = Cluster::start(3);
    let sh = with_custodians(&old);
    create(&sh, "kept", "--backup");
    sh.ok("symbolon key export-public kept --out kept.pem; symbolon identity new --file service
           symbolon client add service --public-key service.pub --role backup
           symbolon backup create --out keys.backup");

    let (new, sh) = successor(old, &sh, 3);
    sh.ok("symbolon restore begin --strict --from keys.backup --out invitation");
    for custodian in ["alice", "bob", "carol"] {
        sh.ok(&deal(&new, custodian));
    }
    assert!(fs::read(sh.path("alice.handover")).unwrap().starts_with(HANDOVER_HEADER));
    cheat(&sh, "alice");
    let blame = "custodian `alice` (alice.handover) dealt an invalid subshare";
    sh.fails(4, blame, "symbolon restore apply {alice,bob}.handover");
    sh.ok("symbolon restore apply {alice,bob,carol}.handover").says("custodian `alice`").prints("backup on *");
    sh.ok("symbolon restore confirm --all").prints("confirmed 1 key and 1 client\n");
    assert_signs(&sh, "kept", "");
}

#[test]
fn an_interrupted_restore_is_repeated_past_a_bad_dealer_and_applies_later_withdrawals() {
    let old = Cluster::start(3);
    let sh = with_custodians(&old);
    for key in ["kept", "revoked", "destroyed", "late"] {
        create(&sh, key, "--backup");
    }
    sh.ok("symbolon key create data --backup --purpose encrypt");
    drop(old.new_client("gone", "signer", "*"));
    sh.ok("symbolon audit init; symbolon key rotate kept; symbolon key export-public kept --out kept.pem
           symbolon backup create --old-format --out keys.backup; symbolon audit checkpoint --out stale
           symbolon key revoke revoked --reason leaked; symbolon client remove gone; symbolon key rotate data
           symbolon key revoke destroyed --reason old; symbolon key destroy destroyed --confirm destroyed");
    wait_until("the key to be destroyed", PATIENCE, || old.cli().state("destroyed", 1) == "destroyed");
    sh.ok("symbolon backup exclude kept; symbolon custodian set --threshold 3 *.custodian
           symbolon audit export --out history
           symbolon key revoke late --reason stolen; symbolon revocations --out revocations");

    let (mut new, sh) = successor(old, &sh, 3);
    sh.ok("symbolon restore begin --from keys.backup --out invitation");
    let wrong = deal(&new, "alice").replace(&new.genesis().cluster_id().to_string(), &"0".repeat(64));
    sh.fails(6, "do not deal to it", &wrong);
    for custodian in ["alice", "bob", "carol"] {
        sh.ok(&deal(&new, custodian));
    }
    cheat(&sh, "alice");
    let apply = |names: &str| {
        format!("symbolon restore apply {{{names}}}.handover --history history --revocations revocations")
    };
    sh.fails(4, "needs 2 dealers", &apply("bob,bob"));
    sh.fails(4, "custodian `alice` (alice.handover) dealt an invalid subshare", &apply("alice,bob"));

    // The one-time keys outlive a crash of every node.
    new.kill_all();
    new.start_node(1);
    new.start_node(2);
    new.wait_ready();
    sh.fails(4, "node3", &apply("alice,bob,carol"));
    new.rejoin(3);
    sh.ok(&apply("alice,bob,carol"))
        .says("custodian `alice`")
        .says("key `data` lacks its current version")
        .prints("client `gone` was removed")
        .prints("version 1 of key `late` was revoked");
    sh.ok(&apply("bob,carol")).prints("confirming");

    sh.fails(5, "suspended", "symbolon sign kept keys.backup --out /dev/null");
    sh.ok("symbolon restore confirm --all").prints("2 keys and 0 clients");
    wait_until("the alarm", PATIENCE, || sh.ok("symbolon status").stderr.contains("no version serves new data"));
    assert_signs(&sh, "kept", "");
    sh.ok("symbolon key export-public kept --version 1");
    sh.ok("symbolon backup status").prints("no custodians are set").prints("not included");
    assert_eq!(
        [version(&sh, "revoked")["state"].clone(), version(&sh, "late")["state"].clone()],
        ["revoked", "revoked"]
    );
    sh.fails(5, "no key named", "symbolon key show destroyed");
    sh.ok("symbolon audit init; symbolon revocations").prints("leaked").prints("stolen");
    new.stop(2);
    wait_until("node2 to hold one share of each version, and nothing of earlier attempts", PATIENCE, || {
        let is_clean = hurt::check_store(&new.node_directory(2)).text().contains("; 6 shares open");
        if !is_clean {
            new.rejoin(2);
            new.stop(2);
        }
        is_clean
    });
}

#[tokio::test]
async fn the_survivors_of_a_lost_majority_restore_their_keys_and_secrets() {
    let mut old = Cluster::start(5);
    let sh = Shell::new(old.cli());
    create(&sh, "release", "--threshold 2");
    create(&sh, "strict", "--threshold 3");
    sh.ok("symbolon key create secrets --purpose encrypt --threshold 2; symbolon key create vault --purpose encrypt --threshold 3");
    let admin = old.cli().library().await;
    let [kept, lost] = ["kept", "lost"].map(|path| SecretPath::new(path).unwrap());
    admin.put_secret(&kept, b"value", &PutOptions::default()).await.unwrap();
    admin.put_secret(&lost, b"value", &PutOptions::default().with_key("vault".parse().unwrap())).await.unwrap();
    for node in [2, 5] {
        old.cli_at(node).library().await.show_secret(&lost).await.unwrap();
    }
    sh.ok("cp $SYMBOLON_GENESIS old.genesis");
    old.kill_all();
    for node in [2, 5] {
        hurt::copy(&old.node_directory(node), &sh.path(&format!("node{node}")));
    }

    let (new, sh) = successor(old, &sh, 3);
    sh.ok("symbolon restore begin --from old.genesis --out invitation");
    sh.ok(&[deal_directory(&new, "node2"), deal_directory(&new, "node5")].join("\n"));
    sh.fails(4, "needs 3 dealers", "symbolon restore apply node2.handover node5.handover")
        .says("version 1 of secret `lost`");
    sh.fails(5, "--abandon-missing", "symbolon restore confirm --all");
    sh.fails(5, "during a restore", "symbolon key create strict");
    sh.ok(
        "symbolon restore confirm --all --abandon-missing; symbolon restore release strict; symbolon key create strict",
    );
    assert_signs(&sh, "release", "");
    let admin = new.cli().library().await;
    assert_eq!(*admin.get_secret(&kept, None).await.unwrap().value, b"value");
    assert_eq!(admin.get_secret(&lost, None).await.unwrap_err().code(), ErrorCode::NotFound);
    admin.put_secret(&lost, b"anew", &PutOptions::default()).await.unwrap();
}

#[test]
fn cold_copies_taken_one_at_a_time_restore_the_newest_state() {
    let mut old = Cluster::start(3);
    let sh = Shell::new(old.cli());
    for key in ["release", "leaked"] {
        create(&sh, key, "");
    }
    let between = [
        "symbolon key refresh release",
        "symbolon key revoke leaked --reason leaked",
        "cp $SYMBOLON_GENESIS old.genesis",
    ];
    for (node, change) in (1..).zip(between) {
        old.stop(node);
        hurt::copy(&old.node_directory(node), &sh.path(&format!("node{node}")));
        old.rejoin(node);
        wait_until("every node to be reachable from every other", PATIENCE, || sh.run(change).code == 0);
        // A node may be copied only once it has what is to be restored from it.
        (1..=3).for_each(|node| drop(old.cli_at(node).ok(&["key", "show", "leaked"])));
    }

    let (new, sh) = successor(old, &sh, 4);
    sh.ok("symbolon restore begin --from old.genesis --out invitation --threshold 2");
    sh.ok(&["node1", "node2", "node3"].map(|directory| deal_directory(&new, directory)).join("\n"));
    sh.ok("symbolon restore apply node?.handover; symbolon restore confirm --all");
    assert_signs(&sh, "release", "");
    assert_eq!(version(&sh, "leaked")["state"], "revoked");
}

#[test]
fn the_frozen_backup_restores() {
    let new = Cluster::start(3);
    let sh = Shell::new(new.cli());
    sh.ok(&format!("tar -xzf {}", workspace().join("tests/fixtures/backup-v1.tar.gz").display()));
    for key in ["alice.key", "carol.key"] {
        fs::set_permissions(sh.path(key), fs::Permissions::from_mode(0o600)).unwrap();
    }
    sh.ok("symbolon backup verify keys.backup --key alice.key --out again.receipt; cmp again.receipt alice.receipt
           symbolon custodian new alice --existing --key alice.key --out again.custodian; cmp again.custodian alice.custodian");
    let invitation = Invitation::from_file(&fs::read(sh.path("invitation")).unwrap()).unwrap();
    invitation.accept(&invitation.genesis.cluster_id(), &invitation.terms.source).unwrap();
    for file in ["alice.handover", "node1.handover"] {
        let handover = Handover::from_file(&fs::read(sh.path(file)).unwrap()).unwrap();
        handover.verify(&invitation.restore, &invitation.terms.source).unwrap();
    }
    sh.ok("symbolon restore begin --from keys.backup --out invitation");
    sh.ok(&[deal(&new, "alice"), deal(&new, "carol")].join("\n"));
    sh.ok("symbolon restore apply alice.handover carol.handover; symbolon restore confirm --all");
    assert_signs(&sh, "release", "");
}
