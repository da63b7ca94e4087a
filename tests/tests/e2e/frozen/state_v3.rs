//! The store, backup file and backup folder of release 0.3.0, which have one of everything in state version 3.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;
use symbolon_tests::{Background, Cluster, PATIENCE, Shell, lock, skip, wait_until, workspace};

use super::answers::{Answers, answers, assert_all_kept, source};
use super::dated::{Dated, FrozenClock, shell_among, start_agent, wait_for_signatures};
use super::state_v2::what_was_pending_goes_on;
use super::{NODES, Thawed, extract};
use crate::degraded::wait_healed;

const FIXTURE: &str = "state-v3.tar.xz";
const BROKER: &str = "--config agent.toml";
/// The lock of the fixture's ports. Every agent that has its database mount connects to one of them.
const PORTS: &str = "state-v3-ports";

/// Runs commands that may use the functions of the fixture's script, and returns their output.
#[track_caller]
fn run(sh: &Shell, commands: &str) -> String {
    sh.ok(&format!("{}\n{commands}", source("read-state-v3.sh"))).text()
}

/// Runs functions of the fixture's script, and compares the answers with those of the release.
#[track_caller]
fn read(sh: &Shell, functions: &str) -> Answers {
    let now = answers(&run(sh, functions));
    assert_all_kept(&answers(&sh.read("expected")), &now);
    now
}

fn assert_all_is_there(sh: &Shell) {
    wait_for_signatures(sh);
    let now = read(sh, "read_store");
    assert!(now.keys().eq(answers(&sh.read("expected")).keys()) && now.len() > 140, "{:#?}", now.keys());
    assert_eq!(now["session of a tenant"]["data"]["data"]["owner"], "acme");
}

/// PostgreSQL at the address that the fixture has, with the engine's administrator and the user of its lease.
struct Database {
    _server: Background,
    sh: Shell,
}

impl Database {
    fn start(files: &Shell) -> Option<Self> {
        if !Path::new("/usr/lib/postgresql").exists() {
            skip("interop", "a frozen database mount", "PostgreSQL is not installed");
            return None;
        }
        let sh = Shell::offline();
        let server = sh.spawn(&format!(
            ". '{}'; BASE_PORT=25950; start_postgres
             psql -Xq --set ON_ERROR_STOP=1 --file '{}'
             declare -p PATH PG{{HOST,PORT,PASSWORD,DATABASE}} >connect.new; mv connect.new connect; wait",
            workspace().join("scripts/cluster.sh").display(),
            files.path("users.sql").display()
        ));
        wait_until("PostgreSQL", PATIENCE, || sh.path("connect").exists());
        Some(Self { _server: server, sh })
    }

    fn leased_users(&self) -> BTreeSet<String> {
        let query = "SELECT rolname FROM pg_roles WHERE rolname LIKE 'v-%'";
        let users = self.sh.ok(&format!(". ./connect; psql -XAt --username postgres --command \"{query}\"")).text();
        users.lines().map(str::to_owned).collect()
    }

    /// The engine logs in with the password that only the cluster has, and creates a user. Returns its name.
    fn assert_creates_user(&self, sh: &Shell) -> String {
        let user = run(sh, "vault GET db/creds/app | value username").trim().to_owned();
        assert!(self.leased_users().contains(&user), "{user}");
        user
    }
}

impl Drop for Database {
    /// A server that is killed leaves shared memory behind.
    fn drop(&mut self) {
        self.sh.run(
            "pid=$(head -n 1 postgres/data/postmaster.pid); kill -QUIT $pid; tail --pid $pid -s 0.05 -f /dev/null",
        );
    }
}

#[test]
fn the_store_of_state_version_3_opens_and_survives_an_upgrade() {
    let _ports = lock(PORTS);
    let Some(mut store) = Dated::unpack(FIXTURE) else { return };
    store.thawed.cluster.raise_priority(-10);

    // As it was frozen: without node 3.
    store.start(1..NODES);
    let sh = store.shell(1..NODES);
    let agent = start_agent(&sh, BROKER);
    assert_all_is_there(&sh);
    drop(agent);

    // Node 3 applies the entries that it missed, and then stands in for node 1.
    store.start([3]);
    store.thawed.wait_ready();
    wait_healed(&store.thawed.cli, "degraded");
    store.thawed.upgrade_from(3);
    store.thawed.cluster.stop(1);
    let sh = store.shell([2, 3]);
    let _agent = start_agent(&sh, BROKER);
    assert_all_is_there(&sh);

    store.start([1]);
    store.thawed.wait_ready();
    the_cursors_go_on(&sh);
    the_backup_service_goes_on(&sh);
    what_was_pending_goes_on(&sh);
    run(
        &sh,
        "symbolon sign master message --out new.sig
         symbolon key undelete pending --resume; symbolon decrypt pending.age | cmp - message
         vault_as jobs.token POST auth/token/renew-self
         vault_as jobs.token POST auth/token/revoke-self
         refused vault_as jobs-child.token GET secret/data/kv
         symbolon key refresh rsa; symbolon sign rsa message --timeout 60 --format raw --out - | cmp - rsa.raw",
    );
    sh.fails(5, "lock", "symbolon key delete quantum --confirm quantum");

    let Some(database) = Database::start(&sh) else { return };
    assert_eq!(database.leased_users().len(), 1);
    let user = database.assert_creates_user(&sh);
    run(&sh, r#"vault POST "sys/leases/renew/$(<lease)"; vault POST "sys/leases/revoke/$(<lease)""#);
    assert_eq!(database.leased_users(), [user].into());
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

/// A new cluster that was restored from one of the fixture's backups.
struct Restored {
    sh: Shell,
    _cluster: Cluster,
}

impl Restored {
    fn from(backup: &str) -> Option<Self> {
        let mut cluster = Cluster::made(NODES);
        cluster.raise_priority(-10);
        let unpacked = Shell::offline();
        extract(FIXTURE, &unpacked.path(""));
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
             symbolon restore apply *.handover
             symbolon restore confirm --all",
            new.genesis.cluster_id()
        ));
        run(
            &sh,
            "for key in ed25519 bip340; do verifies $key --identity signer; done
             symbolon decrypt data-3.age --context tenant=a --identity decrypter | cmp - message
             symbolon decrypt inbox.age --key inbox | cmp - message
             refused symbolon decrypt loose.age",
        );
        Some(Self { sh, _cluster: new.cluster })
    }
}

#[test]
fn the_backup_file_of_state_version_3_restores() {
    let _ports = lock(PORTS);
    let Some(Restored { sh, _cluster }) = Restored::from("keys.backup") else { return };
    let _agent = start_agent(&sh, "");
    // A file has no tenants and no mounts.
    run(
        &sh,
        r#"symbolon tenant add acme
           for mount in apps/prod=kv-v2 cards=transit pki=pki ssh=ssh db=database; do
             vault POST sys/mounts/${mount%=*} "{\"type\":\"${mount#*=}\"}"
           done
           vault POST pki/config/ca "{\"key_ref\":\"pki/root\",\"pem_bundle\":\"$(sed -z 's/\n/\\n/g' root.crt)\"}"
           vault POST ssh/config/ca '{"key_ref":"ssh/ca"}'"#,
    );
    read(&sh, "read_backup_file; read_engines");
}

#[test]
fn the_backup_folder_of_state_version_3_restores() {
    let _ports = lock(PORTS);
    let Some(Restored { sh, _cluster }) = Restored::from("folder") else { return };
    let _agent = start_agent(&sh, BROKER);
    read(&sh, "read_backup_folder");
    sh.ok("symbolon group list").prints("later");
    sh.fails(5, "lock", "symbolon key delete quantum --confirm quantum");
    let Some(database) = Database::start(&sh) else { return };
    database.assert_creates_user(&sh);
}
