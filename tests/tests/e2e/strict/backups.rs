//! Backups and restores of strict clusters, and what an attacker who breaks the curve can do to their files.

use std::fs;

use rand_core::OsRng;
use symbolon_protocol::backup::envelope::OpeningKey;
use symbolon_protocol::backup::file::File;
use symbolon_protocol::backup::handover::{Invitation, OneTimeKey};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::identity::Identity;
use symbolon_protocol::internal::backup::{
    CustodianKey, Dealer, DealingsFile, DealingsReceipt, Dealt, HANDOVER_HEADER, HandoverWriter, Receipts, StateFile,
};
use symbolon_protocol::internal::strict::{Vouched, Vouchers, committing_identity, forging_identity};
use symbolon_tests::{Cluster, Shell};

use super::strict_cluster;
use crate::backup::{deal, deal_directory};
use crate::backup_service::{ONCE, files, restore};

/// Ends a cluster, and starts a strict one with a shell that has the old shell's files.
pub(super) fn strict_successor(old: Cluster, files: &Shell) -> (Cluster, Shell) {
    drop(old);
    let new = strict_cluster();
    let sh = Shell::new(new.cli());
    sh.ok(&format!("cp -a {}. .", files.path("").display()));
    (new, sh)
}

/// With custodians, the backup client `job`, a secret under the key `data`, and the file `sealed`.
pub(super) fn with_backups(cluster: &Cluster, custodian_options: &str) -> Shell {
    let sh = Shell::new(cluster.cli());
    sh.ok(&format!(
        "for name in alice bob carol; do symbolon custodian new $name {custodian_options}; done
         symbolon custodian set --threshold 2 --delay 10s *.custodian
         symbolon identity new --file job; symbolon client add job --public-key job.pub --role backup
         symbolon cluster settings --enable post-quantum; symbolon key create data --purpose encrypt --backup
         echo text >plain; symbolon encrypt data plain --out sealed; echo value | symbolon secret put db --key data"
    ));
    sh
}

pub(super) const IS_RESTORED: &str =
    "symbolon restore confirm --all; symbolon decrypt sealed | cmp - plain; test $(symbolon secret get db) = value";

/// Runs `check` while a file is changed.
fn while_altered<F: File>(path: &std::path::Path, alter: impl FnOnce(&mut F), check: impl FnOnce()) {
    let genuine = fs::read(path).unwrap();
    let mut file = F::from_file(&genuine).unwrap();
    alter(&mut file);
    fs::write(path, file.to_file()).unwrap();
    check();
    fs::write(path, genuine).unwrap();
}

/// Puts the attacker's key into an invitation, signed with the node's scalar.
fn swap_key(cluster: &Cluster, Vouched { value: invitation, .. }: &mut Vouched<Invitation>) {
    let forger = forging_identity(&cluster.identity(1));
    let key = OpeningKey::from_seed(&[66; 32]).public();
    let key = OneTimeKey::new(key, &cluster.genesis().cluster_id(), (&invitation.restore, &invitation.terms), &forger);
    invitation.keys.insert(NodeId::new(1).unwrap(), key);
}

#[test]
fn a_folder_is_restored_with_its_history_and_nothing_in_it_can_be_forged() {
    let old = strict_cluster();
    let sh = with_backups(&old, "--strict");
    // The full snapshot has the voucher of this link, and the part after it does not repeat that.
    sh.ok(&format!(
        "symbolon audit init; symbolon identity new --file op; symbolon client add op --public-key op.pub --role operator
         {ONCE}; symbolon key rotate data; {ONCE}
         for name in alice bob; do symbolon backup verify folder --key $name.key --out $name.receipt; done
         echo later | symbolon secret put later --key data; symbolon audit export --out history
         symbolon audit prove 1 --out proof; symbolon audit verify --strict history proof"
    ));
    let states = files(&sh, "state");
    let has_link_vouchers = |path| {
        let file = StateFile::from_file(&fs::read(path).unwrap()).unwrap();
        file.vouchers.len() > file.signatures.len()
    };
    assert!(has_link_vouchers(states.first().unwrap()) && !has_link_vouchers(states.last().unwrap()));

    let forgers = [1, 2, 3].map(|node| forging_identity(&old.identity(node)));
    let forge_state = |file: &mut StateFile| {
        file.increment.secrets.clear();
        file.manifest.increment = file.increment.digest();
        for (node, signature) in &mut file.signatures {
            *signature = file.manifest.sign(&forgers[usize::from(node.get()) - 1]);
        }
    };
    let verify = "symbolon backup verify folder";
    while_altered(&states[0], forge_state, || _ = sh.fails(6, "not signed and vouched for", verify));
    let set = &files(&sh, "dealings")[0];
    let unvouched = || _ = sh.fails(6, "no majority of the voters vouches for the dealings", verify);
    while_altered(set, |file: &mut DealingsFile| file.proof = None, unvouched);
    while_altered(set, |file: &mut DealingsFile| _ = file.value.part.dealings.pop_first(), unvouched);
    while_altered(
        set,
        |file: &mut DealingsFile| file.proof.as_mut().unwrap().votes.vouchers = Vouchers::default(),
        unvouched,
    );

    let confirm = "symbolon backup confirm alice.receipt";
    let unconfirmed = || _ = sh.run(confirm).says("the receipt lacks the voucher");
    while_altered(&sh.path("alice.receipt"), |file: &mut Vouched<Receipts>| file.proof = None, unconfirmed);
    let forge_receipt = |file: &mut Vouched<Receipts>| {
        let forger = forging_identity(&custodian(&sh, "alice"));
        let batch = &mut file.value.batches[0];
        *batch = DealingsReceipt::new(&file.value.cluster, batch.custodian, batch.dealings.clone(), &forger);
        file.proof = Vouchers::of_own(&forger, &file.value.cluster, &batch.signature).ok();
    };
    while_altered(&sh.path("alice.receipt"), forge_receipt, unconfirmed);
    sh.ok("symbolon backup confirm alice.receipt bob.receipt").prints("every included key is verified");

    let (new, sh) = strict_successor(old, &sh);
    let id = new.genesis().cluster_id();
    sh.ok("symbolon restore begin --from folder --out invitation");
    let deal =
        format!("symbolon restore deal folder --key alice.key --invitation invitation --fingerprint {id} --out stolen");
    let refused = || _ = sh.fails(6, "node 1 does not vouch for the invitation", &deal);
    while_altered(&sh.path("invitation"), |file| swap_key(&new, file), refused);

    sh.ok(r"sed -E '1s/\\n— [^ ]+:voters [^\\]+//' history >stripped; ! cmp -s history stripped");
    let apply = format!("{} --history", restore(&new, "alice carol", ""));
    sh.fails(6, "no majority of the backup's voters vouches for the history", &format!("{apply} stripped"));
    let genuine = fs::read(sh.path("alice.handover")).unwrap();
    fs::write(sh.path("forged"), without_vouchers(&genuine)).unwrap();
    sh.fails(6, "neither vouchers nor a given state digest", "symbolon restore apply forged carol.handover");
    deal_as_two_dealers(&sh, &new);
    sh.fails(4, "needs 2 dealers", "symbolon restore apply both");
    sh.ok(&format!("symbolon restore apply alice.handover carol.handover --history history; {IS_RESTORED}"));
    assert_eq!(sh.ok("symbolon secret get later").text(), "later");
    // A strict cluster refuses an operator's key without its opening.
    sh.run("symbolon restore status").prints("client add op --public-key FILE.pub --role operator");
}

/// Writes the handover `both`, in which Alice also deals Bob's shares, as she could after breaking the curve.
fn deal_as_two_dealers(sh: &Shell, new: &Cluster) {
    fn read<F: File>(path: &std::path::PathBuf) -> F {
        F::from_file(&fs::read(path).unwrap()).unwrap()
    }
    let invitation: Vouched<Invitation> = read(&sh.path("invitation"));
    let accepted = invitation.accept(&new.genesis().cluster_id(), &invitation.value.terms.source).unwrap();
    let mut file = HANDOVER_HEADER.to_vec();
    let mut writer = HandoverWriter::default();
    for set in files(sh, "dealings").iter().map(|path| read::<DealingsFile>(path).value) {
        for identity in ["alice", "bob"].map(|name| custodian(sh, name)) {
            let key = CustodianKey::new(&identity);
            let seat = key.seat(&set.custody).unwrap();
            let (sharing, share) = key.share(&set, &seat, &Default::default()).unwrap();
            let (base, dealing) =
                accepted.deal(sharing, (seat.number, &share), set.custody.threshold, &mut OsRng).unwrap();
            file.append(&mut writer.push(&Dealt { dealer: seat.number, base, dealing }));
        }
    }
    let alice = custodian(sh, "alice");
    let files = files(sh, "state").iter().map(read).collect();
    let dealer = Dealer::Custodian { name: "alice".parse().unwrap(), identity: alice.public(), files, later: None };
    file.append(&mut writer.finish(&accepted, dealer, &alice, Vouchers::default()).unwrap());
    fs::write(sh.path("both"), file).unwrap();
}

fn custodian(sh: &Shell, name: &str) -> Identity {
    committing_identity(symbolon_client::keyfile::load(&sh.path(&format!("{name}.key"))).unwrap().expose_seed())
}

/// A handover from a folder, as whoever has only the dealer's scalar can write it.
fn without_vouchers(handover: &[u8]) -> Vec<u8> {
    // The marker, the length of the list, and one voucher with one signature.
    const VOUCHER_BYTES: usize = 1 + 4 + 3_832;
    let (rest, length) = handover.split_last_chunk().unwrap();
    let length = u64::from_be_bytes(*length) - VOUCHER_BYTES as u64;
    [&rest[..rest.len() - VOUCHER_BYTES], &length.to_be_bytes()].concat()
}

#[test]
fn a_file_and_a_directory_go_only_to_a_strict_cluster() {
    let mut old = strict_cluster();
    let sh = with_backups(&old, "--strict");
    sh.ok("symbolon backup create --out keys.backup
           for name in alice bob carol; do symbolon backup verify keys.backup --key $name.key --out $name.receipt; done
           symbolon backup confirm *.receipt; symbolon backup status --check");
    old.kill_all();
    sh.ok(&format!("cp -a {} {} .", old.node_directory(1).display(), old.node_directory(2).display()));

    let lax = Cluster::start(3);
    let lax_sh = Shell::new(lax.cli());
    lax_sh.ok(&format!(
        "symbolon restore begin --from {} --out {}",
        old.genesis().cluster_id(),
        sh.path("invitation").display()
    ));
    for dealing in [deal(&lax, "alice"), deal_directory(&lax, "node1")] {
        assert_ne!(sh.run(&dealing).says("go only to one that was created with --strict").code, 0);
    }
    drop(lax);

    let begin = "symbolon restore begin --from keys.backup --out invitation";
    let (new, sh) = strict_successor(old, &sh);
    sh.ok(&format!(
        "{begin}; {}; {}; symbolon restore apply {{alice,bob}}.handover; {IS_RESTORED}",
        deal(&new, "alice"),
        deal(&new, "bob")
    ));
    let (new, sh) = strict_successor(new, &sh);
    sh.ok(&format!(
        "{begin}; {}; {}; {}",
        deal_directory(&new, "node1"),
        deal_directory(&new, "node2"),
        deal(&new, "carol")
    ));
    sh.fails(2, "does not combine", "symbolon restore apply node?.handover carol.handover");
    sh.ok(&format!("symbolon restore apply node?.handover; {IS_RESTORED}"));
}

#[test]
fn a_backup_without_vouchers_enters_a_strict_cluster_only_by_its_digest() {
    let old = Cluster::start(3);
    let sh = with_backups(&old, "");
    let digest = sh.ok(&format!("{ONCE} >&2; symbolon backup verify folder -o json")).json()["state_digest"].clone();

    // The attack that a strict cluster's invitation withstands.
    let (lax, sh) = crate::backup::successor(old, &sh, 3);
    sh.ok("symbolon restore begin --from folder --out invitation");
    let id = lax.genesis().cluster_id();
    let deal =
        format!("symbolon restore deal folder --key alice.key --invitation invitation --fingerprint {id} --out stolen");
    while_altered(&sh.path("invitation"), |file| swap_key(&lax, file), || _ = sh.ok(&deal));

    let (new, sh) = strict_successor(lax, &sh);
    let cause = "neither vouchers nor a given state digest";
    sh.fails(6, cause, &restore(&new, "alice bob", ""));
    let apply = "symbolon restore apply alice.handover bob.handover --state-digest";
    sh.fails(6, "another state digest than the one given", &format!("{apply} {}", "ab".repeat(32)));
    sh.ok(&format!("{apply} {digest}; {IS_RESTORED}")).says("a handover has no vouchers");
    sh.run("symbolon restore status").prints("rotate the `encrypt` and `derive` keys").prints("custodian set");
}
