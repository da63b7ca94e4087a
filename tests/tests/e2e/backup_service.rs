//! The backup service on real processes: its folder, staged versions, alarms, and restores from the folder.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use symbolon_client::mounts::{Engine, Mount};
use symbolon_protocol::backup::file::File as _;
use symbolon_protocol::backup::handover::Invitation;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::internal::backup::{Dealings, DealingsFile, verify_index};
use symbolon_tests::metrics::{ask, serve_metrics};
use symbolon_tests::{Background, Cluster, PATIENCE, Shell, eventually, hurt, skip, wait_until, workspace};

use crate::backup::successor;

pub(crate) const ONCE: &str = "symbolon --identity job backup run --dir folder --once";
const VERIFY: &str = "for name in alice bob; do symbolon backup verify folder --key $name.key --out $name.receipt; done
    symbolon backup confirm alice.receipt bob.receipt";

/// With two of three custodians, the client `job` in the role `backup`, and the included key `data`.
pub(crate) fn prepared(cluster: &Cluster) -> Shell {
    let sh = Shell::new(cluster.cli());
    sh.ok("for name in alice bob carol; do symbolon custodian new $name; done
           symbolon custodian set --threshold 2 --delay 10s *.custodian
           symbolon identity new --file job; symbolon client add job --public-key job.pub --role backup
           symbolon cluster settings --enable backup-data-keys; symbolon key create data --purpose encrypt; echo text >plain");
    sh
}

fn serve(sh: &Shell) -> Background {
    sh.spawn("exec symbolon --identity job backup run --dir folder 2>>service.log")
}

fn backup_of(sh: &Shell, key: &str) -> Value {
    let keys = sh.ok("symbolon backup status -o json").json()["keys"].clone();
    keys.as_array().unwrap().iter().find(|one| one["name"] == key).unwrap().clone()
}

fn current(sh: &Shell, key: &str) -> Value {
    sh.ok(&format!("symbolon key show {key} -o json")).json()["current"].clone()
}

pub(crate) fn files(sh: &Shell, directory: &str) -> Vec<PathBuf> {
    let mut paths = hurt::files(&sh.path("folder").join(directory), "", "");
    paths.sort();
    paths
}

/// Deals from the folder and applies the handovers.
pub(crate) fn restore(new: &Cluster, custodians: &str, options: &str) -> String {
    format!(
        "symbolon restore begin --from folder --out invitation
         for name in {custodians}; do
           symbolon restore deal folder --key $name.key --invitation invitation --fingerprint {} --out $name.handover {options}
         done
         symbolon restore apply {{{}}}.handover",
        new.genesis().cluster_id(),
        custodians.replace(' ', ",")
    )
}

#[test]
fn a_restore_from_the_folder_has_all_that_was_acknowledged_and_names_the_rest() {
    let old = Cluster::start(3);
    let sh = prepared(&old);
    sh.ok("symbolon client list").prints("  backup on *");
    sh.ok("symbolon custodian list").prints("`backup include`: 10s");
    let service = serve(&sh);
    sh.ok("symbolon audit init; symbolon cluster settings --recommended
           symbolon key create loose --purpose encrypt --no-backup; echo lost | symbolon secret put withheld --key loose
           symbolon key create deleted --purpose derive; symbolon key delete deleted --confirm deleted
           symbolon key policy data --deletion-lock on; symbolon key schedule data rotate --at 30d
           symbolon encrypt data plain --out moved; echo value | symbolon secret put db --key data
           symbolon key rotate data; symbolon rewrap moved; symbolon secret rewrap db; symbolon backup status --check");
    sh.fails(1, "another service writes to", ONCE);
    sh.fails(5, "no good backup of data", "symbolon backup status --check --verified");
    sh.ok(VERIFY).prints("every included key is verified");
    sh.ok(
        "symbolon backup status --check --verified; symbolon key rotate data; symbolon encrypt data plain --out last",
    );
    drop(service);

    let (new, sh) = successor(old, &sh, 3);
    sh.ok(&restore(&new, "alice carol", ""))
        .says("version 1 of key `loose` is lost")
        .says("secret `withheld` is lost")
        .says("key `data` loses its scheduled action")
        .says("key `deleted` is pending deletion without a date");
    sh.ok("symbolon restore confirm --all; for file in moved last; do symbolon decrypt $file | cmp - plain; done");
    assert_eq!(sh.ok("symbolon secret get db").text(), "value");
    sh.fails(5, "deletion lock", "symbolon key delete data --confirm data");
    sh.fails(5, "symbolon restore release loose", "symbolon key create loose --purpose encrypt");
    // This would wait for a service if the restore had kept `backup-require`.
    sh.ok("symbolon restore release loose; symbolon key create loose --purpose encrypt");
    assert_eq!(backup_of(&sh, "loose")["included"], true);
    sh.run(ONCE).says("give each cluster a folder of its own");
    sh.ok(&ONCE.replace("folder", "next"));
}

#[test]
fn a_restore_of_an_earlier_state_names_later_keys_and_reserves_their_names() {
    let old = Cluster::start(3);
    let sh = prepared(&old);
    sh.ok("symbolon key create stolen --purpose derive; symbolon key create release --backup");
    let _ = old.new_client("leaver", "auditor", "*");
    let entry = sh.ok(&format!("{ONCE} -o json")).json()["index"].clone();
    sh.ok(&format!(
        "symbolon key rotate data; symbolon key create later --purpose derive
         symbolon key revoke stolen --reason stolen; symbolon client remove leaver
         symbolon key rotate release; symbolon key suspend release; symbolon key policy data --deletion-lock on
         echo 'forbid (principal, action == Action::\"sign\", resource);' >quiet.cedar; symbolon policy put quiet quiet.cedar
         {ONCE}"
    ));
    let (new, sh) = successor(old, &sh, 3);
    let forgetful = restore(&new, "alice bob", &format!("$([ ! -e alice.handover ] && echo --as-of {entry})"));
    sh.run(&forgetful).says(&format!("chose entry {entry}, but"));
    sh.ok("rm *.handover invitation; echo junk >folder/state/999999.part");
    sh.ok(&restore(&new, "alice bob", &format!("--as-of {entry}")))
        .says("version 1 of key `stolen` was revoked after")
        .says("version 2 of key `release` was suspended after")
        .says("the rules of key `data` changed after")
        .says("policy `quiet` changed after")
        .says("some later changes may not be named")
        .says("client `leaver` was changed or removed after")
        .says("is left out, such as version 2 of key `data`")
        .says("key `data` loses its versions from after")
        .says("key `later` is lost");
    sh.fails(5, "symbolon restore confirm", "symbolon encrypt data plain --out file");
    sh.ok("symbolon restore confirm --all; symbolon encrypt data plain --out file");
    sh.fails(5, "symbolon restore release later", "symbolon key create later --purpose derive");
}

#[test]
fn a_key_serves_on_after_its_staged_version_is_revoked() {
    let cluster = Cluster::start(3);
    let sh = prepared(&cluster);
    sh.ok(&format!(
        "symbolon key create release --backup; symbolon encrypt data plain --out old; {ONCE}
         symbolon cluster settings --enable backup-require"
    ));
    let stage = |key: &str, version: u32| {
        let _rotation = sh.spawn(&format!("symbolon key rotate {key} 2>/dev/null"));
        wait_until("a staged version", PATIENCE, || backup_of(&sh, key)["staged_version"] == version);
    };
    stage("data", 2);
    stage("release", 2);
    sh.ok("symbolon rewrap old").says("version 2 of key `data` is staged: rewrap again");
    sh.ok("for key in data release; do symbolon key suspend $key; symbolon key resume $key; done
           symbolon encrypt data plain --out new; symbolon sign release plain --out signature")
        .says("staged version 2 is revoked");
    stage("data", 3);
    sh.ok("symbolon key delete data --confirm data").says("staged version 3 is revoked");
    sh.ok("symbolon key undelete data --resume; symbolon encrypt data plain --out newer");
}

#[test]
fn a_key_whose_next_version_is_staged_announces_no_rotation() {
    let cluster = Cluster::start(3);
    let sh = prepared(&cluster);
    sh.ok("symbolon key create once --backup --uses 1 --rotate-every 1y; symbolon cluster settings --enable backup-require");
    let rotation_due = || sh.ok("symbolon key show once -o json").json()["versions"][0]["rotation_due"].clone();
    sh.ok("symbolon key show once").prints("rotates in");
    assert!(rotation_due().is_string());

    sh.ok("symbolon sign once plain --out signature");
    wait_until("a staged version", PATIENCE, || backup_of(&sh, "once")["staged_version"] == 2);
    assert!(!sh.ok("symbolon key show once").text().contains("rotates in"));
    assert_eq!(rotation_due(), Value::Null);
    let warnings = sh.ok("symbolon status -o json").json()["warnings"].to_string();
    assert!(warnings.contains("key `once` has 0 uses left") && !warnings.contains("rotates"), "{warnings}");
}

#[test]
fn a_staged_master_key_names_the_approval_that_its_backup_needs() {
    let cluster = Cluster::start(3);
    let sh = prepared(&cluster);
    let _service = serve(&sh);
    sh.ok("symbolon cluster settings --recommended
           for name in erin maker; do symbolon identity new --file $name; done
           symbolon client add maker --public-key maker.pub --role key-admin --key '*'");
    // The creator is no approver, and cannot list the service's proposal.
    let error = sh.run("symbolon --identity maker key create root --class master --backup -o json").exits(5).error();
    let proposal = error["details"]["proposal"].as_str().unwrap();
    assert!(error["message"].as_str().unwrap().contains("1 of the clients in group `custodians`"), "{error}");
    assert!(error["hint"].as_str().unwrap().contains("holds approvers"), "{error}");
    let listed = sh.ok("symbolon approval list -o json").json();
    assert_eq!((&listed["proposals"][0]["digest"], &listed["proposals"][0]["key"]), (&json!(proposal), &json!("root")));

    let _console = sh.spawn(
        "symbolon-agent --init console; exec symbolon-agent --console 127.0.0.1:0 --token-file console/token 2>console.log",
    );
    let page = r#"curl --silent --noproxy '*' --oauth2-bearer "$(<console/token)" "$(grep -o 'http://[0-9.:]*' console.log)/key?name=root""#;
    wait_until("the console", PATIENCE, || sh.run(page).text().contains(&format!("waits for proposal {proposal}")));

    let approve = format!("approval approve {proposal}");
    wait_until("doctor", PATIENCE, || sh.run("symbolon doctor 2>&1 || true").text().contains(&approve));
    sh.ok(&format!(
        "symbolon client add erin --public-key erin.pub --role auditor --key root; symbolon group add custodians erin
         symbolon --identity erin {approve}"
    ));
    wait_until("the promotion", PATIENCE, || current(&sh, "root") == 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_key_of_a_mount_fails_every_check_until_it_is_included_or_excluded() {
    let cluster = Cluster::start(3);
    let sh = prepared(&cluster);
    sh.ok(&format!("symbolon key create ssh/ca; symbolon key create release; {ONCE}; symbolon backup status --check"));
    let mut mount = Mount::new("ssh".parse().unwrap(), Engine::Ssh);
    mount.authority = Some("ssh/ca".parse().unwrap());
    cluster.cli().library().await.put_mount(mount, None).await.unwrap();

    let is_named = || sh.run("symbolon doctor 2>&1 || true").text().contains("key `ssh/ca`: no backup");
    sh.run(&format!("{ONCE}; symbolon backup status --check"))
        .exits(5)
        .says("no good backup of ssh/ca\n")
        .says("symbolon backup include KEY");
    wait_until("doctor to name the key", PATIENCE, is_named);
    sh.ok(&format!("symbolon backup exclude ssh/ca; {ONCE}; symbolon backup status --check"));
    wait_until("doctor to accept the choice", PATIENCE, || !is_named());
}

#[test]
fn the_service_refills_an_emptied_folder_and_keeps_track_of_verified_sets() {
    let cluster = Cluster::start(3);
    let sh = prepared(&cluster);
    sh.ok(&format!("{ONCE}; {VERIFY}; cp -a folder copy"));
    let service = serve(&sh);
    sh.ok("symbolon key rotate data");
    wait_until("the service", PATIENCE, || backup_of(&sh, "data")["written"] == true);
    sh.ok("mkdir removed; mv folder/dealings folder/state removed");
    wait_until("a new folder", PATIENCE, || {
        sh.run("symbolon backup verify folder && echo whole").text().contains("whole")
    });
    drop(service);

    // The verified set is back, and the one that replaced it is pruned.
    sh.ok(&format!("{ONCE}; cp copy/dealings/* folder/dealings; {ONCE}"));
    assert_eq!(backup_of(&sh, "data")["versions_without_backup"], json!([2]));
}

/// Saves the directories of all nodes, runs `script`, and puts them back.
fn roll_back_after(cluster: &mut Cluster, script: impl FnOnce()) {
    let directories = [1, 2, 3].map(|node| (cluster.node_directory(node), cluster.scratch(&format!("earlier{node}"))));
    cluster.kill_all();
    directories.iter().for_each(|(directory, earlier)| hurt::copy(directory, earlier));
    cluster.start_all();
    script();
    cluster.kill_all();
    for (directory, earlier) in &directories {
        fs::remove_dir_all(directory).unwrap();
        hurt::copy(earlier, directory);
    }
    cluster.start_all();
}

#[test]
fn the_service_keeps_the_later_state_of_a_cluster_that_was_rolled_back() {
    let mut cluster = Cluster::start(3);
    let sh = prepared(&cluster);
    let mut service = serve(&sh);
    sh.ok("symbolon cluster settings --enable backup-require; symbolon key rotate data");
    // More entries than the rolled-back cluster reaches before the service looks.
    let later = "for key in later{1..12}; do symbolon key create $key --purpose derive; done; symbolon key rotate data";
    roll_back_after(&mut cluster, || drop(sh.ok(later)));
    let written = [files(&sh, "state"), files(&sh, "dealings")];
    assert!(!eventually("the service to stop", PATIENCE, || service.succeeded()));
    assert!(sh.read("service.log").contains("is later than the cluster's entry"), "{}", sh.read("service.log"));

    // A chain that cannot be continued is no reason to set it aside.
    sh.ok("rm folder/rolled-back; echo junk >folder/state/999999.full");
    sh.fails(3, "is later than the cluster's entry", ONCE);
    sh.ok("symbolon cluster settings --disable backup-require; rm -f folder/state/999999.full
           for key in other{1..30}; do symbolon key create $key --purpose derive; done");
    sh.fails(3, "give the service a new one", ONCE);
    assert!(written.iter().flatten().all(|path| path.exists()), "{written:?}");

    // A service that has missed the rollback continues neither the other history's chain nor its dealings.
    sh.ok(&format!("rm folder/rolled-back; {ONCE}")).says("wrote a full snapshot");
    assert_eq!(backup_of(&sh, "other1")["written"], true);
    sh.fails(3, "another version 3 of key `data`", &format!("symbolon key rotate data; {ONCE}"));
    assert_eq!(backup_of(&sh, "data")["written"], false);
}

#[test]
fn a_client_that_cannot_see_the_backups_does_not_rewrap_secrets_out_of_them() {
    const REWRAP: &str = "symbolon --identity mover secret rewrap --all";
    let cluster = Cluster::start(3);
    let sh = prepared(&cluster);
    sh.ok(&format!(
        "echo value | symbolon secret put db --key data; symbolon identity new --file mover
         for role in reader writer; do symbolon client add mover --public-key mover.pub --role secret-$role --secret '*'; done
         symbolon key rotate data; {REWRAP}; {ONCE}; symbolon key rotate data"
    ));
    sh.run(REWRAP).exits(3).prints("requires a role on both keys");
    sh.ok("symbolon client add mover --public-key mover.pub --role auditor --key data");
    sh.run(REWRAP).exits(5).prints("has no good backup");
    sh.ok(&format!("{ONCE}; {REWRAP}"));
}

#[test]
fn the_service_does_not_refill_the_mount_point_of_its_volume() {
    let cluster = Cluster::start(3);
    let sh = prepared(&cluster);
    let Some(_disk) = hurt::Memory::at(&sh.path("volume"), 16) else {
        return skip("disk", "a volume that goes away", "no file system can be mounted here");
    };
    sh.ok("mkdir bare; ln -s volume folder");
    let _service = serve(&sh);
    wait_until("the service", PATIENCE, || backup_of(&sh, "data")["written"] == true);
    sh.ok("ln -sfn bare folder");
    wait_until("the warning", PATIENCE, || sh.read("service.log").contains("no longer on its file system"));
    sh.ok("rmdir bare");
}

#[test]
fn the_first_run_of_the_service_ends_the_warning_about_secrets_newer_than_a_backup_file() {
    let cluster = Cluster::start(3);
    let sh = prepared(&cluster);
    sh.ok("echo value | symbolon secret put one --key data; symbolon backup create --out keys.backup");
    sh.ok("echo value | symbolon secret put two --key data");
    let warns = || sh.ok("symbolon status").stderr.contains("no backup of");
    wait_until("the warning", PATIENCE, warns);
    sh.ok(ONCE);
    wait_until("the warning to end", PATIENCE, || !warns());
}

#[test]
fn a_version_waits_for_its_backup_and_raises_every_alarm() {
    let mut cluster = Cluster::made(3);
    let address = serve_metrics(&cluster, 1, 0);
    cluster.start_all();
    let sh = prepared(&cluster);
    let has_metric = |line: &str| ask(&address, "GET", "/metrics").2.lines().any(|one| one == line);
    wait_until("the metric", PATIENCE, || has_metric("symbolon_backup_missing_versions 1"));
    sh.ok("symbolon status").says("no backup of 1 key version");
    sh.run("symbolon doctor").prints("key `data`: no backup of");
    wait_until("the event", PATIENCE, || sh.ok("symbolon events").text().contains("no backup of the latest state"));
    sh.ok(&format!("{ONCE}; symbolon cluster settings --enable backup-require"));
    wait_until("the alarm to end", PATIENCE, || has_metric("symbolon_backup_missing_versions 0"));

    let stage = |version: u64| {
        let _rotation = sh.spawn("symbolon key rotate data 2>/dev/null");
        wait_until("the version to be staged", PATIENCE, || backup_of(&sh, "data")["staged_version"] == version);
    };
    stage(2);
    let rows = sh.ok("symbolon status -o json").json()["keys"].clone();
    assert_eq!((&rows[0]["version"], &rows[0]["state"]), (&json!(1), &json!("active")));
    sh.run("symbolon key rotate data --timeout 5s").says("version 2 of key `data` is staged until");
    sh.fails(5, "is staged", "symbolon key delete data --version 2 --confirm data");
    wait_until("the metric", PATIENCE, || has_metric("symbolon_backup_staged_versions 1"));
    cluster.stop(3);
    cluster.wait_ready();
    sh.fails(5, "it is degraded: 2 holders have dealt it, and 3 should", ONCE);
    assert_eq!(current(&sh, "data"), 1);
    cluster.rejoin(3);
    let service = serve(&sh);
    wait_until("the promotion", PATIENCE, || current(&sh, "data") == 2);
    sh.ok("rm folder/state/* folder/dealings/*");
    wait_until("the folder to be whole again", PATIENCE, || sh.run("symbolon backup verify folder").code == 0);
    drop(service);

    stage(3);
    sh.fails(3, "promote staged version", "symbolon --identity job backup promote data");
    sh.ok("symbolon encrypt data plain --out file; symbolon backup promote data");
    assert_eq!(current(&sh, "data"), 3);
    sh.run("symbolon rewrap file").exits(5).prints("has no good backup");

    let creation =
        sh.fails(4, "of key `new` is staged until", "symbolon key create new --purpose encrypt --timeout 8s");
    assert!(!creation.stderr.contains("no answer"), "a healthy node is blamed: {creation}");
    sh.fails(5, "is staged until", "symbolon encrypt new plain --out other");

    stage(4);
    let (erin, _) = cluster.new_client("erin", "auditor", "*");
    let policy = r#"@approval("1 of staff") forbid (principal, action == Action::"promote staged version", resource);"#;
    sh.ok(&format!("symbolon group add staff erin; echo '{policy}' >rule.cedar; symbolon policy put rule rule.cedar"));
    let waits = sh.run("symbolon backup promote data -o json").exits(5).error();
    erin.ok(&["approval", "approve", waits["details"]["proposal"].as_str().unwrap()]);
    assert_eq!(current(&sh, "data"), 4);
}

#[test]
fn a_key_that_waits_for_approval_holds_up_no_other() {
    let cluster = Cluster::start(3);
    let sh = prepared(&cluster);
    let (erin, _) = cluster.new_client("erin", "auditor", "*");
    sh.ok("symbolon group add custodians erin; symbolon key create root --class master --backup");
    for _ in 0..2 {
        sh.fails(5, "version 1 of key `root` (it waits for approval", ONCE);
    }
    assert_eq!(["data", "root"].map(|key| backup_of(&sh, key)["written"].clone()), [true, false]);
    sh.fails(5, "the folder lacks version 1 of key `root`", "symbolon backup verify folder");
    sh.ok("symbolon backup create --out keys.backup --unattended").says("root");

    let proposals = erin.ok(&["approval", "list", "-o", "json"]).json()["proposals"].clone();
    let [proposal] = proposals.as_array().unwrap().as_slice() else { panic!("{proposals}") };
    erin.ok(&["approval", "approve", proposal["digest"].as_str().unwrap()]);
    sh.ok(&format!("{ONCE}; symbolon backup status --check"));
}

/// Gives alice the subshare that node 1 sealed for bob, which only she can notice.
fn cheat(path: &Path) {
    let mut set = Dealings::from_file(&fs::read(path).unwrap()).unwrap();
    let [first, second] = [1, 2].map(|number| NodeId::new(number).unwrap());
    let subshares = &mut set.part.dealings.get_mut(&first).unwrap().subshares;
    subshares.insert(first, subshares[&second].clone());
    replace_dealings(path, &set);
}

/// Replaces a file of dealings, whose name ends in their digest.
pub(crate) fn replace_dealings(path: &Path, set: &Dealings) {
    let name = path.to_str().unwrap();
    let digest = set.report().digest.to_string();
    fs::write(format!("{}{}", &name[..name.len() - 16], &digest[..16]), set.to_file()).unwrap();
    fs::remove_file(path).unwrap();
}

#[test]
fn damage_is_named_and_repaired_and_a_bad_dealer_is_left_out() {
    let old = Cluster::start(3);
    let sh = prepared(&old);
    sh.ok(&format!(
        "symbolon encrypt data plain --out file; {ONCE}; echo value | symbolon secret put db --key data; {ONCE}"
    ));
    sh.ok(VERIFY).prints("every included key is verified");
    hurt::flip_bit(&files(&sh, "dealings")[0], 40_000);
    sh.fails(6, "is damaged", "symbolon backup verify folder");
    sh.ok(ONCE).says("a damaged file is now");
    let state = files(&sh, "state");
    fs::remove_file(&state[1]).unwrap();
    sh.fails(6, "is missing", "symbolon backup verify folder").says("--as-of");
    sh.ok(&format!("echo junk >folder/state/999999.full; {ONCE}")).says("a new full snapshot is written");
    sh.fails(1, "inside a backup folder", &ONCE.replace("folder", "folder/state"));
    sh.ok("rm folder/dealings/*.damaged; symbolon backup verify folder");
    sh.fails(5, "no good backup of data", "symbolon backup status --check --verified");

    // A slow node may have left a degraded set too.
    cheat(&files(&sh, "dealings").into_iter().max_by_key(|path| path.metadata().unwrap().len()).unwrap());
    sh.fails(6, "node1 dealt an invalid subshare", "symbolon backup verify folder --key alice.key")
        .says("--without node1");
    let (new, sh) = successor(old, &sh, 3);
    sh.fails(6, "have every custodian deal again with --without node1", &restore(&new, "bob alice", ""));
    sh.ok(&format!("rm -f *.handover; {}", restore(&new, "alice bob", "--without node1")));
    sh.ok("symbolon restore confirm --all; symbolon decrypt file | cmp - plain; symbolon secret get db");
}

#[test]
fn pruning_keeps_verified_dealings_until_new_custodians_have_verified_theirs() {
    let cluster = Cluster::start(3);
    let sh = prepared(&cluster);
    let prune = format!("sleep 1; {ONCE} --full-every 1s --retain 1s");
    sh.ok(&format!("symbolon key rotate data; {ONCE}; {VERIFY}; {ONCE}"));
    let before = files(&sh, "dealings");
    sh.ok("symbolon custodian set --threshold 2 alice.custodian bob.custodian
           symbolon key delete data --version 1 --confirm data --in 1s");
    wait_until("the new custodians and the erasure", PATIENCE, || {
        // Its entries advance state time, which otherwise takes up to a minute.
        sh.run(ONCE);
        let custody = sh.ok("symbolon custodian list -o json").json();
        custody["next"].is_null() && cluster.cli().state("data", 1) == "destroyed"
    });
    sh.ok(&format!("{ONCE} --full-every 1s"));
    assert!(before.iter().all(|path| path.exists()), "the retention time has not passed");
    wait_until("the destroyed version to be pruned", PATIENCE, || {
        sh.ok(&prune);
        !before[0].exists()
    });
    assert!(files(&sh, "dealings").len() > 1 && before[1].exists());
    sh.ok(&format!("{VERIFY}; {prune}; symbolon backup verify folder --key alice.key"));
    assert_eq!((files(&sh, "dealings").len(), before[1].exists()), (1, false));
}

#[test]
fn the_service_outlasts_a_hanging_node_and_a_change_of_members() {
    let mut old = Cluster::start(4);
    let sh = prepared(&old);
    sh.ok("symbolon key create pair --purpose encrypt --threshold 2; symbolon encrypt pair plain --out first");
    let dealers = || {
        let read = |path| DealingsFile::from_file(&fs::read(path).unwrap()).unwrap().value;
        let sets = files(&sh, "dealings").into_iter().map(read);
        let sets = sets.filter(|set| set.part.certificate.core.name.as_str() == "pair");
        sets.map(|set| set.part.dealings.keys().map(|node| node.get()).collect()).collect::<BTreeSet<Vec<_>>>()
    };
    old.signal(4, Signal::SIGSTOP);
    wait_until("three holders to deal", PATIENCE, || {
        sh.run(ONCE).stderr.contains("not written: version 1 of key `data` (it is degraded: 3 holders have dealt it")
    });
    assert_eq!(dealers(), [vec![1, 2, 3]].into());
    old.signal(4, Signal::SIGCONT);
    old.wait_ready();
    wait_until("dealings without node 1", PATIENCE, || {
        sh.run(&format!("{ONCE} --without node1"));
        dealers().contains(&vec![2, 3, 4])
    });

    let service = serve(&sh);
    sh.ok("symbolon cluster settings --enable backup-require
           symbolon key reshare data --roster node1,node2,node3 --threshold 2; symbolon member remove node4 --drain
           symbolon key rotate pair; symbolon encrypt pair plain --out second");
    drop(service);
    let (new, sh) = successor(old, &sh, 3);
    sh.ok(&restore(&new, "alice bob", ""));
    sh.ok("symbolon restore confirm --all; for file in first second; do symbolon decrypt $file | cmp - plain; done");
}

#[test]
fn a_rotation_waits_until_the_disk_of_the_service_has_room() {
    let cluster = Cluster::start(3);
    let sh = prepared(&cluster);
    let Some(disk) = hurt::Memory::at(&sh.path("folder"), 16) else {
        return skip("disk", "a full backup folder", "no file system can be mounted here");
    };
    sh.ok(&format!("{ONCE}; symbolon cluster settings --enable backup-require"));
    disk.fill();
    let _service = serve(&sh);
    let mut rotation = sh.spawn("symbolon key rotate data --timeout 120s -o json >rotated 2>warnings");
    wait_until("the version to be staged", PATIENCE, || backup_of(&sh, "data")["staged_version"] == 2);
    wait_until("the warning", PATIENCE, || sh.read("service.log").contains("No space left on device"));
    assert_eq!((current(&sh, "data"), rotation.succeeded()), (json!(1), None));

    disk.free();
    assert!(eventually("the rotation", PATIENCE, || rotation.succeeded()), "{}", sh.read("warnings"));
    let rotated: Value = serde_json::from_str(&sh.read("rotated")).unwrap();
    assert!(rotated["version"] == 2 && rotated["enforced"].as_str().unwrap() != "no", "{rotated}");
    sh.ok("symbolon backup verify folder");
}

#[test]
fn the_frozen_folder_restores() {
    let new = Cluster::start(3);
    let sh = Shell::new(new.cli());
    sh.ok(&format!(
        "tar -xzf {}; chmod 600 *.key
         symbolon backup verify folder --key alice.key --out again.receipt; cmp again.receipt alice.receipt",
        workspace().join("tests/fixtures/folder-v1.tar.gz").display()
    ));
    let Invitation { restore: id, terms, .. } =
        Invitation::from_file(&fs::read(sh.path("invitation")).unwrap()).unwrap();
    for file in ["alice.handover", "node1.handover"] {
        let bytes = fs::read(sh.path(file)).unwrap();
        let (rest, length) = bytes.split_last_chunk().unwrap();
        let index = &rest[rest.len() - usize::try_from(u64::from_be_bytes(*length)).unwrap()..];
        let place = verify_index(index, &id, &terms.source).unwrap().2.into_values().next().unwrap()[0];
        place.decode(&bytes[usize::try_from(place.offset).unwrap()..][..place.length as usize]).unwrap();
    }
    sh.ok(&format!("rm *.handover; {}", restore(&new, "alice bob", ""))).says("secret `withheld` is lost");
    assert_eq!(
        sh.ok("symbolon restore confirm --all >&2; symbolon decrypt text.age; symbolon secret get db").text(),
        "textsecond"
    );
    sh.fails(5, "gone", "symbolon secret get gone");
    sh.ok("symbolon catalog list").prints("vault.deletion_allowed");
    sh.ok("symbolon tenant list").prints("acme").prints("hosts");
    let deletion = |key: &str| sh.ok(&format!("symbolon key show {key} -o json")).json()["deletion"].clone();
    assert_eq!(
        deletion("data"),
        json!({"locked": true, "min_wait_seconds": 30 * 86_400, "pending": false, "erases_at": null})
    );
    assert_eq!(deletion("deleted")["pending"], true);
}
