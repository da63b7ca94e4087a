//! Fixtures with a store, a backup file and a backup folder that have one of everything, as releases from 0.3.0 on are frozen.

use std::collections::BTreeSet;
use std::fs::File;

use serde_json::Value;
use symbolon_tests::{Cli, Cluster, Shell, lock};

use super::answers::{Answers, answers, assert_all_kept, source};
use super::database::Database;
use super::dated::{Dated, FrozenClock, shell_among, start_agent, wait_for_signatures};
use super::state_v2::what_was_pending_goes_on;
use super::{NODES, Thawed, extract};
use crate::degraded::wait_healed;

const BROKER: &str = "--config agent.toml";

pub(super) struct WholeRelease {
    pub(super) file: &'static str,
    pub(super) state_version: u32,
    /// The ports of its nodes and its database follow this one.
    pub(super) base_port: u16,
    /// The script in `tests/fixtures/released` that has the next two functions.
    pub(super) script: &'static str,
    /// The function that reads and uses the whole store.
    pub(super) read_store: &'static str,
    /// The function that reads and uses all that a backup folder brings back.
    pub(super) read_backup: &'static str,
}

/// A new cluster that was restored from one of a fixture's backups.
pub(super) struct Restored {
    pub(super) sh: Shell,
    _cluster: Cluster,
    _ports: File,
}

impl WholeRelease {
    /// Every agent that has the fixture's database mount connects to one of its ports.
    fn lock_ports(&self) -> File {
        lock(&format!("state-v{}-ports", self.state_version))
    }

    /// Runs commands that may use the functions of the script, and returns their output.
    #[track_caller]
    pub(super) fn run(&self, sh: &Shell, commands: &str) -> String {
        sh.ok(&format!("{}\n{commands}", source(self.script))).text()
    }

    /// Runs functions of the script, and compares the answers with those of the release.
    #[track_caller]
    pub(super) fn read(&self, sh: &Shell, functions: &str) -> Answers {
        let now = answers(&self.run(sh, functions));
        assert_all_kept(&answers(&sh.read("expected")), &now);
        now
    }

    fn assert_all_is_there(&self, sh: &Shell) {
        wait_for_signatures(sh);
        let now = self.read(sh, self.read_store);
        assert!(now.keys().eq(answers(&sh.read("expected")).keys()) && now.len() > 140, "{:#?}", now.keys());
        assert_eq!(now["session of a tenant"]["data"]["data"]["owner"], "acme");
    }

    /// Reads the store as it was frozen: without node 3.
    pub(super) fn assert_store_opens(&self) {
        let _ports = self.lock_ports();
        let Some(mut store) = Dated::unpack(self.file) else { return };
        store.start(1..NODES);
        let sh = store.shell(1..NODES);
        let _agent = start_agent(&sh, BROKER);
        self.assert_all_is_there(&sh);
    }

    /// Reads the store after an upgrade. Then all that was under way goes on, beginning with `go_on`.
    pub(super) fn assert_store_survives_an_upgrade(&self, go_on: fn(&Shell)) {
        let _ports = self.lock_ports();
        let Some(mut store) = Dated::unpack(self.file) else { return };

        // Node 3 applies the entries that it missed, and then stands in for node 1.
        store.start(1..=NODES);
        store.thawed.wait_ready();
        wait_healed(&store.thawed.cli, "degraded");
        let uses = all_uses(&store.thawed.cli);
        store.thawed.upgrade_from(self.state_version);
        assert_eq!(all_uses(&store.thawed.cli), uses, "the nodes' own search and names are those of the client");
        store.thawed.cluster.stop(1);
        let sh = store.shell([2, 3]);
        let _agent = start_agent(&sh, BROKER);
        self.assert_all_is_there(&sh);

        store.start([1]);
        store.thawed.wait_ready();
        go_on(&sh);
        the_cursors_go_on(&sh);
        the_backup_service_goes_on(&sh);
        what_was_pending_goes_on(&sh);
        self.run(
            &sh,
            "symbolon sign master message --out new.sig
         symbolon key undelete pending --resume; symbolon decrypt pending.age | cmp - message
         vault_as jobs.token POST auth/token/renew-self
         vault_as jobs.token POST auth/token/revoke-self
         refused vault_as jobs-child.token GET secret/data/kv
         symbolon key refresh rsa; symbolon sign rsa message --timeout 60 --format raw --out - | cmp - rsa.raw",
        );
        sh.fails(5, "lock", "symbolon key delete quantum --confirm quantum");

        let Some(database) = Database::start(&sh, self.base_port) else { return };
        assert_eq!(database.leased_users().len(), 1);
        let user = database.assert_creates_user(&sh);
        self.run(&sh, r#"vault POST "sys/leases/renew/$(<lease)"; vault POST "sys/leases/revoke/$(<lease)""#);
        assert_eq!(database.leased_users(), [user].into());
    }

    /// Restores a backup that holds every rule, and reads it.
    pub(super) fn assert_restores_whole(&self, backup: &str) {
        let Some(restored) = self.restore(backup) else { return };
        let sh = &restored.sh;
        let _agent = start_agent(sh, BROKER);
        self.read(sh, self.read_backup);
        sh.ok("symbolon group list").prints("later");
        sh.fails(5, "lock", "symbolon key delete quantum --confirm quantum");
        let Some(database) = Database::start(sh, self.base_port) else { return };
        database.assert_creates_user(sh);
    }

    /// Restores a backup by its digest, since it has no vouchers. Only the new administrator can act there.
    pub(super) fn assert_restores_into_a_strict_cluster(&self, backup: &str) {
        let digest = format!(r#"$(symbolon backup verify {backup} -o json | grep -oP '"state_digest":"\K\w+')"#);
        let Some(restored) = self.restore_with(backup, &["--strict"], &format!("--state-digest {digest}")) else {
            return;
        };
        self.run(
            &restored.sh,
            "for key in ed25519 bip340; do verifies $key; done
             symbolon sign rsa message --timeout 60 --format raw --out - | cmp - rsa.raw
             symbolon decrypt data-3.age --context tenant=a | cmp - message
             symbolon decrypt post-quantum.age | cmp - message",
        );
        restored.sh.fails(2, "commits to no ML-DSA key", "symbolon --identity signer sign ed25519 message --out -");
    }

    pub(super) fn restore(&self, backup: &str) -> Option<Restored> {
        let restored = self.restore_with(backup, &[], "")?;
        self.run(
            &restored.sh,
            "for key in ed25519 bip340; do verifies $key --identity signer; done
             symbolon decrypt data-3.age --context tenant=a --identity decrypter | cmp - message
             symbolon decrypt inbox.age --key inbox | cmp - message
             refused symbolon decrypt loose.age",
        );
        Some(restored)
    }

    /// Restores with further options for `dev init` and for `restore apply`.
    fn restore_with(&self, backup: &str, init_options: &[&str], apply_options: &str) -> Option<Restored> {
        let ports = self.lock_ports();
        let mut cluster = Cluster::made_with(NODES, init_options);
        let unpacked = Shell::offline();
        extract(self.file, &unpacked.path(""));
        let files = unpacked.path("files");
        let clock = FrozenClock::of(&files)?;
        clock.start(&mut cluster, 1..=NODES);
        let mut new = Thawed { genesis: cluster.genesis().clone(), cli: clock.set(cluster.cli()), cluster };
        new.wait_ready();
        let sh = shell_among(&files, &new.cluster, &new.cli);
        sh.ok(&format!(
            "symbolon restore begin --from {backup} --out invitation
             for name in alice bob; do
               symbolon restore deal {backup} --key $name.key --invitation invitation --fingerprint {} --out $name.handover
             done
             symbolon restore apply *.handover {apply_options}
             symbolon restore confirm --all",
            new.genesis.cluster_id()
        ));
        Some(Restored { sh, _cluster: new.cluster, _ports: ports })
    }
}

fn all_uses(cli: &Cli) -> Value {
    let result = cli.call(&["audit", "search", "-o", "json"]).json();
    let uses = result["uses"].as_array().unwrap();
    let is_named = |one: &Value| one["client"].is_string() || one["subject"].is_string();
    assert!(uses.iter().all(is_named) && uses.iter().any(|one| one["token"].is_string()), "{result}");
    result["uses"].clone()
}

fn the_cursors_go_on(sh: &Shell) {
    let records = |lines: &str| -> BTreeSet<String> {
        let records = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        records.map(|record| format!("{} {}", record["node"], record["number"])).collect()
    };
    let frozen = records(&sh.read("uses"));
    let all = records(&sh.ok("symbolon audit follow --cursor new.cursor --once").text());
    let later = records(&sh.ok("symbolon audit follow --cursor uses.cursor --once").text());
    assert!(frozen.len() > 100 && frozen.is_subset(&all), "{:?}", &frozen - &all);
    assert_eq!(&later & &all, &all - &frozen);
    // The monitor remembers who used the key before the freeze.
    sh.run("symbolon monitor --state monitor.state --once").exits(5).prints("client signer  key ed25519  first use");
}

/// It continues its folder, which promotes the staged version.
fn the_backup_service_goes_on(sh: &Shell) {
    sh.ok("symbolon backup run --dir folder --once; symbolon backup verify folder --key bob.key");
    assert_eq!(sh.ok("symbolon key show staged -o json").json()["versions"][1]["state"], "active");
}
