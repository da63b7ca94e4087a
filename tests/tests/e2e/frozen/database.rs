//! The server behind the database mount of a fixture.

use std::collections::BTreeSet;
use std::path::Path;

use symbolon_tests::{Background, PATIENCE, Shell, skip, wait_until, workspace};

use super::answers::source;

/// PostgreSQL at the address that the fixture has, with the engine's administrator and the user of its lease.
pub(super) struct Database {
    _server: Background,
    sh: Shell,
}

impl Database {
    pub(super) fn start(files: &Shell, base_port: u16) -> Option<Self> {
        if !Path::new("/usr/lib/postgresql").exists() {
            skip("interop", "a frozen database mount", "PostgreSQL is not installed");
            return None;
        }
        let sh = Shell::offline();
        let server = sh.spawn(&format!(
            ". '{}'; BASE_PORT={base_port}; start_postgres
             psql -Xq --set ON_ERROR_STOP=1 --file '{}'
             declare -p PATH PG{{HOST,PORT,PASSWORD,DATABASE}} >connect.new; mv connect.new connect; wait",
            workspace().join("scripts/cluster.sh").display(),
            files.path("users.sql").display()
        ));
        wait_until("PostgreSQL", PATIENCE, || sh.path("connect").exists());
        Some(Self { _server: server, sh })
    }

    pub(super) fn leased_users(&self) -> BTreeSet<String> {
        let query = "SELECT rolname FROM pg_roles WHERE rolname LIKE 'v-%'";
        let users = self.sh.ok(&format!(". ./connect; psql -XAt --username postgres --command \"{query}\"")).text();
        users.lines().map(str::to_owned).collect()
    }

    /// The engine logs in with the password that only the cluster has, and creates a user. Returns its name.
    pub(super) fn assert_creates_user(&self, sh: &Shell) -> String {
        let user = sh.ok(&format!("{}; vault GET db/creds/app | value username", source("agent.sh"))).text();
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
