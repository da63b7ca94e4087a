//! The way from an existing cluster to a strict one.

use std::sync::{Arc, mpsc};

use nix::sys::signal::{Signal, kill};
use symbolon_client::Client;
use symbolon_protocol::internal::strict::{Strictness, Switch};
use symbolon_tests::liar::{Liar, Lies};
use symbolon_tests::{Cluster, PATIENCE, Shell, wait_until};
use tokio::runtime::Runtime;

use super::attacks::check_attacks;
use super::backups::{IS_RESTORED, strict_successor, with_backups};
use super::reply_keys::forges_classical_replies;
use crate::backup_service::{ONCE, files, restore};
use crate::membership::{Newcomer, wait_member};
use crate::suites::let_ann_approve;

/// Gives a client an identity with an ML-DSA key, in the file of its former one.
fn renew(client: &str, file: &str) -> String {
    format!(
        "symbolon identity new --strict --file {client}.new; symbolon client set-identity {client} --public-key {client}.new.pub
         cp {client}.new {file}; symbolon cluster strict declare {client}.new.pub"
    )
}

/// Renews the administrator's identity, and writes the nodes' keys to the file `keys`.
fn prepare(cluster: &Cluster, sh: &Shell) {
    let admin = cluster.cli().path("SYMBOLON_IDENTITY");
    sh.ok(&format!(
        "symbolon identity new --strict --file second; symbolon client add second --public-key second.pub --role admin
         export SYMBOLON_IDENTITY=second; symbolon cluster strict declare; {}",
        renew("admin", &admin.display().to_string())
    ));
    for node in 1..=cluster.count() {
        sh.ok(&format!("symbolond strict-key --config {} >>keys", cluster.config(node).display()));
    }
}

fn status(sh: &Shell) -> serde_json::Value {
    sh.ok("symbolon cluster strict status -o json").json()
}

fn pin(sh: &Shell) -> String {
    status(sh)["pin"].as_str().unwrap().to_owned()
}

#[test]
fn the_switch_locks_nobody_out_unasked_and_then_withstands_the_attacks() {
    let mut cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    cluster.release_key(2);
    sh.ok("symbolon identity new --file app; symbolon client add app --public-key app.pub --role signer --key '*'
           symbolon key create classic --purpose encrypt; echo text >plain; symbolon encrypt classic plain --out sealed
           symbolon key create hybrid --suite ed25519-mldsa65")
        .says("whoever breaks 256-bit curves can still use the key");
    let_ann_approve(&sh, &["add member"]);
    sh.ok("symbolon cluster strict status")
        .prints("client `admin` is not known")
        .prints("run `symbolon cluster strict declare FILE.pub`. If its identity was not made with --strict, first")
        .prints("Or skip all this, and switch with --lock-out app");
    sh.fails(2, "your identity has no ML-DSA key", "symbolon cluster strict declare");
    prepare(&cluster, &sh);

    let refuses = |options: &str, cause: &str| {
        assert_ne!(sh.run(&format!("symbolon cluster strict switch {options}")).says(cause).code, 0);
    };
    // An approver cannot be locked out, even on request.
    refuses("keys --lock-out app,ann", "client `ann` is not known");
    sh.ok(&renew("ann", "ann"));
    refuses("keys", "client `app` is not known");
    refuses("$(head -2 keys) --lock-out app", "lacks the key of node `node3`");
    sh.ok("symbolon identity new --file slow; symbolon client add slow --public-key slow.pub --role signer --key '*'");
    sh.ok(&renew("slow", "slow").replace(".new.pub\n", ".new.pub --overlap 1h\n"));
    refuses("keys --lock-out app", "client `slow` may still use its former identity");
    let waiting = sh.run("symbolon cluster strict switch keys --lock-out app,slow -o json").exits(5).error();
    assert_eq!(status(&sh)["strict"], false);
    sh.ok(&format!("symbolon --identity ann approval approve {}", waiting["details"]["proposal"]));
    sh.ok("symbolon cluster strict switch keys; symbolon cluster strict status --check; symbolon status")
        .prints(", strict,");

    assert!(!forges_classical_replies(&mut cluster, "classic"));
    sh.ok("symbolon decrypt sealed | cmp - plain; symbolon key refresh release; symbolon key rotate classic
           for key in release hybrid; do symbolon sign $key plain --out - >/dev/null; done; symbolon audit verify --cluster");
    sh.fails(2, "commits to no ML-DSA key", "symbolon --identity app sign release plain --out -");
    let fresh = "XDG_STATE_HOME=$PWD/fresh symbolon --identity app sign release plain --out -";
    assert_ne!(sh.run(fresh).says("identity new --strict").code, 0);
    sh.ok(&format!("{}; {fresh}", renew("app", "app")));
    check_attacks(&cluster, Strictness::Strict);
}

#[test]
fn a_node_that_was_down_follows_and_newcomers_need_the_pin() {
    let mut cluster = Cluster::start_with(3, &["--checkpoint-entries", "20"]);
    let sh = Shell::new(cluster.cli());
    cluster.release_key(2);
    prepare(&cluster, &sh);
    let entries = "for n in $(seq 25); do symbolon cluster strict declare >/dev/null; done";
    sh.ok(entries);
    let (report, reported) = mpsc::channel();
    let mut config = cluster.cli().library_config();
    config.report = Some(Arc::new(move |refusal| _ = report.send(refusal.message.clone())));
    let runtime = Runtime::new().unwrap();
    let rival = runtime.block_on(Client::connect(config)).unwrap();
    cluster.stop(3);
    let waiting = sh.run("symbolon cluster strict switch keys --wait 1s").says("not yet applied on node3");
    assert_ne!(waiting.code, 0);
    assert!(!waiting.stderr.contains("shows the pin"), "{}", waiting.stderr);
    sh.ok("symbolon key suspend release; symbolon key resume release");
    cluster.start_node(3);
    sh.ok("symbolon cluster strict switch keys");
    let pin = pin(&sh);
    let wrong = format!("{}-{}", pin.split_once('-').unwrap().0, "ab".repeat(32));
    cluster.kill_all();
    cluster.start_all();
    let warning = format!("shows the pin {pin}");
    // An administrator whose own switch comes too late is warned of the other one.
    let late = runtime.block_on(rival.switch_to_strict(Switch::default())).unwrap_err();
    assert!(late.message().contains("strict already"), "{late}");
    assert_eq!(reported.try_iter().filter(|message| message.contains(&warning)).count(), 1);

    let mut fourth = Newcomer::init_with(&cluster, "node4", &["--strict"]);
    sh.ok(&format!("symbolon member add {} --id 4 --ticket ticket", fourth.line)).says(&format!("--strict-pin {pin}"));
    let id = cluster.genesis().cluster_id();
    let join = format!(
        "symbolond join --dir {}/node4 --cluster {id} --ticket ticket $SYMBOLON_GENESIS",
        cluster.root().display()
    );
    assert_ne!(sh.run(&join).says("no pin was given").code, 0);
    assert_ne!(sh.run(&format!("{join} --strict-pin {wrong}")).says("another pin").code, 0);
    sh.ok(&format!("{join} --strict-pin {pin}"));
    fourth.start(None);
    wait_member(cluster.cli(), "node4");
    sh.ok("symbolon key reshare release --roster node1,node2,node3,node4 --threshold 4; date | symbolon sign release - --out -");

    let fresh =
        |pin: &str| format!("XDG_STATE_HOME=$(mktemp -d -p .) symbolon --strict-pin {pin} key list --timeout 3");
    let refused = sh.run(&fresh(&wrong)).says("no node shows the switch that the given pin names");
    assert_ne!(refused.says("the pin comes from --strict-pin").code, 0);
    let saved = format!("export XDG_STATE_HOME=$PWD/saved; symbolon key list; symbolon --strict-pin {wrong} key list");
    assert_ne!(sh.run(&saved).says(&format!("/saved/symbolon/{id}")).code, 0);
    assert_eq!(sh.ok(&fresh(&pin)).prints("release").stderr, "");
    sh.ok("XDG_STATE_HOME=$PWD/unpinned symbolon key list").says(&warning);
    // An invalid link after the switch does not hide that the client has followed it.
    let address = cluster.free_address();
    let liar = Liar::start_at(&address, cluster.genesis(), &cluster.identity(3), &cluster.endpoint(3));
    liar.tell(Lies { members: Some(|view| view.links.last_mut().unwrap().heads.clear()), ..Lies::default() });
    sh.run(&format!("XDG_STATE_HOME=$PWD/misled symbolon --endpoints {address} member list --timeout 3"))
        .says(&warning);
    sh.ok(&format!(
        "symbolon profile add pinned --strict-pin {pin}; grep -rq {pin} ${{XDG_CONFIG_HOME:-$HOME/.config}}"
    ));
    assert_ne!(sh.run(&format!("symbolon --strict-pin {wrong} key list")).says("the pin does not match").code, 0);
    let connect = format!(
        "unset SYMBOLON_IDENTITY; symbolon connect {} --cluster {id} --dir service --name service",
        cluster.endpoint(1)
    );
    sh.fails(2, "give its pin with --strict-pin", &connect);
    sh.fails(2, "with another pin", &format!("{connect} --strict-pin {wrong}"));
    assert!(!sh.path("service/identity").exists());
    sh.ok(&format!(
        "{connect} --strict-pin {pin}; {connect}; grep -q {pin} service/connection.env; grep -q opening service/identity.pub"
    ));
}

#[test]
fn a_pin_keeps_a_client_from_a_cluster_that_shows_no_switch() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    let pinned = format!("symbolon --strict-pin 1-{} key list --timeout 3", "ab".repeat(32));
    assert_ne!(sh.run(&pinned).says("the given pin names membership version 1").code, 0);
    let connect = format!("symbolon connect {} --cluster {}", cluster.endpoint(1), cluster.genesis().cluster_id());
    let options = format!("--dir service --name service --strict-pin 1-{}", "ab".repeat(32));
    sh.fails(2, "shows no switch", &format!("unset SYMBOLON_IDENTITY; {connect} {options}"));
    sh.ok("symbolon identity new --file op; symbolon client add op --public-key op.pub --role operator");
    assert_ne!(sh.run(&format!("XDG_STATE_HOME=$PWD/fresh {pinned}")).says("do not have the given pin").code, 0);
}

#[test]
fn a_running_backup_service_follows_the_switch_and_a_restore_needs_the_pin() {
    let old = Cluster::start(3);
    let sh = with_backups(&old, "");
    let early = sh.ok(&format!("{ONCE} -o json")).json()["index"].clone();
    let serve = || sh.spawn("exec symbolon --identity job backup run --dir folder 2>>service.log");
    let is_written = || sh.run("symbolon backup status --check").code == 0;
    let rotate_and_wait = |what| {
        sh.ok("symbolon key rotate data");
        wait_until(what, PATIENCE, is_written);
    };
    let service = serve();
    rotate_and_wait("the service has a session");
    sh.ok(&renew("job", "job").replace(".new.pub\n", ".new.pub --overlap 1h\n"));
    rotate_and_wait("the service has written with its former identity");
    drop(service);
    sh.ok(&format!("rm job.new*; {}", renew("job", "job")));
    prepare(&old, &sh);
    let service = serve();
    sh.fails(5, "custodian `alice` is not known", "symbolon cluster strict switch keys");
    sh.ok("for name in alice bob carol; do symbolon custodian new $name --strict --existing --key $name.key --out $name.new; done
           symbolon custodian set --threshold 2 {alice,bob,carol}.new");
    let is_ready = || status(&sh)["blockers"] == serde_json::json!([]);
    wait_until("the new custodians are in force", PATIENCE, is_ready);
    wait_until("the key is dealt to them", PATIENCE, is_written);
    kill(service.pid(), Signal::SIGSTOP).unwrap();
    sh.ok("symbolon cluster strict switch keys");
    assert!(!is_written(), "a set from before the switch counts");
    kill(service.pid(), Signal::SIGCONT).unwrap();
    let pin = pin(&sh);
    let verify = format!("symbolon backup verify folder --backup-pin {pin}");
    wait_until("the folder has vouchers", PATIENCE, || sh.run(&verify).code == 0);
    drop(service);
    sh.fails(6, "no pin was given", "symbolon backup verify folder");
    sh.ok(&format!(
        "for name in alice bob; do {verify} --key $name.key --out $name.receipt; done; symbolon backup confirm *.receipt"
    ))
    .prints("every included key is verified");
    // A service without saved links keeps the verified sets.
    sh.ok(&format!("XDG_STATE_HOME=$PWD/fresh {ONCE}; {ONCE}; symbolon backup status --check --verified"));

    let (new, sh) = strict_successor(old, &sh);
    sh.fails(6, "neither vouchers", &restore(&new, "alice bob", &format!("--as-of {early}"))).says("its state digest");
    sh.fails(6, "no pin was given", &restore(&new, "alice bob", &format!("--backup-pin {pin}")));
    sh.ok(&format!("symbolon restore apply alice.handover bob.handover --backup-pin {pin}; {IS_RESTORED}"));
}

#[test]
fn the_backup_from_before_the_switch_stays_whole_until_every_key_is_dealt_again() {
    let mut cluster = Cluster::start(3);
    let sh = with_backups(&cluster, "--strict");
    sh.ok(&format!("symbolon key create late --roster node2,node3 --threshold 2 --backup; {ONCE}"));
    let earlier = [files(&sh, "state"), files(&sh, "dealings")].concat();
    sh.ok(&renew("job", "job"));
    prepare(&cluster, &sh);
    sh.ok("symbolon cluster strict switch keys");
    let pin = pin(&sh);
    let run = format!("{ONCE} --full-every 1s --retain 1s");
    let renew_and_prune = format!(
        "{run} || true
         for name in alice bob; do
           symbolon backup verify folder --backup-pin {pin} --key $name.key --out $name.receipt || true
         done
         symbolon backup confirm *.receipt || true; rm *.receipt; sleep 1; symbolon cluster strict declare; {run}"
    );

    cluster.stop(3);
    cluster.wait_ready();
    sh.run(&renew_and_prune).says("`late`");
    assert!(earlier.iter().all(|path| path.exists()), "{earlier:?}");
    cluster.rejoin(3);
    wait_until("the earlier files are pruned", PATIENCE, || {
        sh.ok(&renew_and_prune);
        earlier.iter().all(|path| !path.exists())
    });
}
