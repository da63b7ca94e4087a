//! What a restore leaves to do, and what a strict one keeps closed meanwhile.

use std::path::Path;

use serde_json::Value;
use symbolon_tests::{Cluster, PATIENCE, Shell, wait_until, workspace};

use crate::backup::successor;
use crate::backup_service::{ONCE, prepared};
use crate::guides::blocks;

/// Begins a strict restore, and applies the handovers of alice and bob.
fn apply(new: &Cluster, from: &str, options: &str) -> String {
    format!(
        "symbolon restore begin --strict --from {from} --out invitation
         for name in alice bob; do
           symbolon restore deal {from} --key $name.key --invitation invitation --fingerprint {} --out $name.handover {options}
         done
         symbolon restore apply alice.handover bob.handover",
        new.genesis().cluster_id()
    )
}

fn steps(sh: &Shell) -> Vec<Value> {
    sh.ok("symbolon restore status -o json").json()["steps"].as_array().unwrap().clone()
}

fn command_for(sh: &Shell, words: &str) -> String {
    let open = steps(sh);
    let step = open.iter().find(|step| step["what"].as_str().unwrap().contains(words));
    step.unwrap_or_else(|| panic!("no step has `{words}`: {open:#?}"))["command"].as_str().unwrap().to_owned()
}

#[test]
fn the_recovery_page_leads_from_a_folder_to_production_in_eight_commands() {
    let old = Cluster::start(3);
    let sh = prepared(&old);
    let service = sh.spawn("exec symbolon --identity job backup run --dir backups 2>service.log");
    sh.ok("symbolon identity new --file olga; symbolon client add olga --public-key olga.pub --role operator
           symbolon audit init; symbolon cluster settings --recommended; symbolon key create release --backup
           symbolon key policy --all --min-deletion-wait 7d; symbolon key schedule release rotate --at 30d
           symbolon encrypt data plain --out sealed");
    drop(service);
    sh.ok(&ONCE.replace("folder", "backups"));

    let (new, sh) = successor(old, &sh, 3);
    // Founding names two administrators.
    let _ = new.new_client("second", "admin", "*");
    let page = blocks(Path::new("docs/operating/restore.md"), "bash");
    let commands = Vec::from_iter(page.lines().take_while(|line| !line.contains("restore lift")));
    assert!(commands.len() <= 8 && commands.last() == Some(&"symbolon doctor --production"), "{commands:#?}");
    sh.ok(&format!("FINGERPRINT={}\n{}", new.genesis().cluster_id(), commands.join("\n")))
        .prints("nothing is left to do");
    sh.ok("symbolon restore status --check; symbolon decrypt sealed | cmp - plain");
    assert_eq!(sh.ok("symbolon key show release -o json").json()["scheduled"][0]["action"], "rotate");
}

#[test]
fn the_commands_in_the_status_close_every_step() {
    let old = Cluster::start(3);
    let sh = prepared(&old);
    sh.ok("symbolon identity new --file olga; symbolon client add olga --public-key olga.pub --role operator
           symbolon key create hybrid --suite ed25519-mldsa65 --backup; symbolon key create loose
           symbolon key create release --backup; symbolon key rotate release
           symbolon key schedule release revoke --version 1 --at 30d --reason \"it's old\"
           symbolon key create deleted --purpose derive; symbolon key delete deleted --confirm deleted
           symbolon key create trimmed --purpose encrypt; symbolon key rotate trimmed
           symbolon key delete trimmed --confirm trimmed --version 1
           symbolon backup create --out keys.backup");
    let (new, sh) = successor(old, &sh, 3);
    sh.ok(&apply(&new, "keys.backup", "")).prints("symbolon restore confirm --all --operator olga");
    sh.fails(2, "not a former operator", "symbolon restore confirm --all --operator job");
    sh.fails(2, "both confirmed and left out", "symbolon restore confirm --all --operator olga --except-client olga");
    sh.ok("symbolon restore confirm --all");
    sh.fails(5, "steps to do", "symbolon restore status --check");
    sh.run("symbolon doctor --production").exits(4).prints("a restore has left steps to do");
    sh.ok("symbolon status -o json").prints("ml_dsa_keys_lost").prints("restore_incomplete");

    assert!(command_for(&sh, "scheduled action").contains("--version 1"));
    for words in ["`olga`", "`hybrid`", "`loose`", "scheduled action", "is valid again"] {
        sh.ok(&command_for(&sh, words).replace("FILE.pub", "olga.pub"));
    }
    assert_eq!(command_for(&sh, "`deleted`"), "symbolon key delete deleted --confirm deleted");
    assert_eq!(command_for(&sh, "`trimmed`"), "symbolon key delete trimmed --confirm trimmed --version 1");
    sh.ok(&format!("{}; {}; {ONCE}", command_for(&sh, "`deleted`"), command_for(&sh, "`trimmed`")));
    wait_until("no step to be left", PATIENCE, || steps(&sh).is_empty());
    sh.ok("symbolon restore status --check; symbolon sign hybrid plain --out signature");
}

#[test]
fn a_strict_restore_of_an_earlier_state_confirms_what_was_withdrawn_only_by_name() {
    let old = Cluster::start(3);
    let sh = prepared(&old);
    sh.ok("symbolon key create stolen --backup; symbolon key create paused --backup");
    sh.ok("symbolon identity new --file leaver; symbolon client add leaver --public-key leaver.pub --role operator");
    let entry = sh.ok(&format!("{ONCE} -o json")).json()["index"].clone();
    sh.ok(&format!(
        "symbolon key revoke stolen --reason stolen; symbolon key suspend paused; symbolon client remove leaver
         echo 'forbid (principal, action == Action::\"decrypt\", resource);' >quiet.cedar; symbolon policy put quiet quiet.cedar
         {ONCE}"
    ));
    let (new, sh) = successor(old, &sh, 3);
    sh.ok(&apply(&new, "folder", &format!("--as-of {entry}")));
    sh.fails(5, "policy `quiet` changed", "symbolon restore confirm --all");
    assert_eq!(steps(&sh)[0]["what"].as_str().map(|what| what.contains("policy `quiet`")), Some(true), "it blocks");
    assert!(command_for(&sh, "`leaver` had the role").contains("restore dismiss"));
    sh.ok("symbolon restore dismiss --all").says("only by id");
    assert_eq!(command_for(&sh, "key `paused` was suspended"), "symbolon restore confirm --all");
    sh.ok("symbolon restore confirm --all --key paused")
        .prints("still suspended: stolen")
        .prints("clients not restored: admin, leaver")
        .prints("created the log key");
    assert!(command_for(&sh, "key `paused` was suspended").contains("restore dismiss"), "it stays a step");
    sh.ok("symbolon sign paused plain --out signature");
    sh.fails(5, "suspended", "symbolon sign stolen plain --out other");
}

#[test]
fn an_export_says_nothing_about_later_withdrawals_and_one_from_before_the_backup_is_refused() {
    let old = Cluster::start(3);
    let sh = prepared(&old);
    sh.ok("symbolon audit init; symbolon audit export --out early; symbolon key create release --backup
           symbolon cluster settings --enable client-suspension; symbolon client suspend job
           symbolon backup create --out keys.backup; symbolon audit export --out late; symbolon key revoke release --reason stolen");
    sh.ok("for node in node1 node2 node3; do symbolon audit log --node $node; done")
        .prints("  node node")
        .prints("  granted  ");
    sh.fails(5, "suspended", "symbolon backup create --old-format --out old.backup");
    let (new, sh) = successor(old, &sh, 3);
    sh.fails(6, "before the snapshot", &format!("{} --history early", apply(&new, "keys.backup", "")));
    sh.ok("symbolon restore apply alice.handover bob.handover --history late").prints("is valid again");
    sh.ok("symbolon client list | grep ^job").prints("SUSPENDED by admin").prints("awaits `restore confirm`");
    sh.ok("symbolon restore confirm --all").prints("is valid again");
}

#[test]
fn the_backup_of_a_restored_master_key_is_a_step_until_it_is_approved() {
    let old = Cluster::start(3);
    let sh = prepared(&old);
    sh.ok("symbolon identity new --file dana; symbolon client add dana --public-key dana.pub --role auditor --key '*'
           symbolon group add custodians dana; symbolon key create root --class master --backup");
    let waiting = "symbolon approval list -o json | grep -oE '\"digest\":\"[0-9a-f]+' | cut -c11-";
    sh.ok(&format!("{ONCE} || symbolon --identity dana approval approve $({waiting}); {ONCE}"));
    let (new, sh) = successor(old, &sh, 3);
    sh.ok(&apply(&new, "folder", ""));
    let once = ONCE.replace("folder", "next");
    sh.ok("symbolon restore confirm --all; symbolon restore dismiss --all");
    sh.fails(5, "not written", &once);
    sh.fails(5, "steps to do", "symbolon restore status --check");
    sh.ok(&format!("{} --identity dana; {once}; symbolon restore status --check", command_for(&sh, "`root`")));
}

#[test]
fn dismissing_all_steps_leaves_backup_require_to_come_back() {
    let old = Cluster::start(3);
    let sh = prepared(&old);
    sh.ok(&format!("{ONCE}; symbolon cluster settings --enable backup-require; {ONCE}"));
    let (new, sh) = successor(old, &sh, 3);
    sh.ok(&apply(&new, "folder", ""));
    sh.ok("symbolon restore confirm --all; symbolon restore dismiss --all").says("keeps the setting off");
    sh.ok(&ONCE.replace("folder", "next"));
    sh.ok("symbolon cluster settings -o json").prints(r#"backup-require","enabled":true"#);
}

#[test]
fn a_strict_restore_of_a_first_format_file_holds_deletion_until_it_is_lifted() {
    let old = Cluster::start(3);
    let sh = prepared(&old);
    sh.ok("symbolon key policy data --deletion-lock on; symbolon backup create --old-format --out keys.backup")
        .says("deletion locks");
    let (new, sh) = successor(old, &sh, 3);
    sh.ok(&apply(&new, "keys.backup", ""));
    sh.ok("symbolon restore confirm --all; symbolon restore dismiss --all");
    sh.ok("symbolon cluster settings -o json").prints(r#"strict-mounts","enabled":true"#);
    let delete = "symbolon key delete data --confirm data";
    sh.fails(5, "deleting keys is suspended", delete);
    sh.fails(5, "cannot hold", "symbolon backup create --old-format --out again.backup");
    assert_eq!(steps(&sh).len(), 2);
    sh.ok(&format!("{}; {}; {delete}", command_for(&sh, "approvals"), command_for(&sh, "deleting")));
}

/// Restores the file and the folder of a fixture from `freeze-folder.sh`, and runs `check` on each new cluster.
fn restore_frozen(fixture: &str, check: fn(&Shell)) {
    let new = Cluster::start(3);
    let files = Shell::new(new.cli());
    files.ok(&format!("tar -xzf {}; chmod 600 *.key", workspace().join("tests/fixtures").join(fixture).display()));
    let mut last = Some(new);
    for from in ["keys.backup", "folder"] {
        let (new, sh) = successor(last.take().unwrap(), &files, 3);
        sh.ok(&format!("rm *.handover invitation; {}", apply(&new, from, "")))
            .prints("the custodians to alice, bob, carol");
        sh.ok("symbolon custodian cancel");
        sh.ok(&command_for(&sh, "the custodians to"));
        assert_eq!(sh.ok("symbolon restore confirm --all >&2; symbolon decrypt text.age").text(), "text");
        sh.ok("symbolon tenant list").prints("acme");
        assert_eq!(sh.ok("symbolon key show data -o json").json()["scheduled"][0]["action"], "rotate");
        check(&sh);
        last = Some(new);
    }
}

#[test]
fn the_frozen_file_and_folder_of_the_second_format_restore() {
    restore_frozen("backup-v2.tar.gz", |_| {});
}

#[test]
fn the_frozen_file_and_folder_of_the_third_format_restore() {
    restore_frozen("backup-v3.tar.gz", |sh| {
        sh.fails(3, "is suspended, by `admin`", "chmod 600 suspect; symbolon --identity suspect decrypt text.age");
        sh.ok("symbolon client list --removed").prints("former");
        let owner = sh.ok("symbolon owner show platform -o json").json();
        assert_eq!(owner["administration_by_policy"], true);
        assert_eq!(owner["groups"][0]["alias"], "dev");
        assert_eq!(owner["authors"][0]["record"], "auth/approle/role/builds");
        sh.fails(4, "from before the restore are missing", "symbolon audit search --key data --since 1d");
    });
}
