//! A node that joins after genesis.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use symbolon_protocol::internal::strict::Strictness;
use symbolon_tests::{Cluster, PATIENCE, binary, run, say};

/// A node that is no member in genesis. It ends when it is dropped.
pub(crate) struct Newcomer {
    pub(super) name: String,
    pub(super) directory: PathBuf,
    pub(crate) client_address: String,
    pub(crate) line: String,
    child: Option<Child>,
}

impl Newcomer {
    /// Sets the files of a node up; nothing runs.
    pub(crate) fn init(cluster: &Cluster, name: &str) -> Self {
        Self::init_with(cluster, name, if Strictness::of(cluster.genesis()).is_strict() { &["--strict"] } else { &[] })
    }

    /// The same with these further arguments of `symbolond init`.
    pub(crate) fn init_with(cluster: &Cluster, name: &str, arguments: &[&str]) -> Self {
        let directory = cluster.root().join(name);
        let addresses = [cluster.free_address(), cluster.free_address()];
        let mut command = Command::new(binary("symbolond"));
        command.args(["init", "--name", name, "--peer", &addresses[0], "--client", &addresses[1]]);
        command.args(["--peer-bind", &addresses[0], "--client-bind", &addresses[1], "--zone", name, "--dir"]);
        let output = run(command.arg(&directory).args(arguments), b"", PATIENCE).exits(0);
        fs::copy(cluster.cli().path("SYMBOLON_GENESIS"), directory.join("genesis")).unwrap();
        let line = output.text().trim().to_owned();
        let client_address = addresses[1].clone();
        Self { name: name.to_owned(), directory, client_address, line, child: None }
    }

    pub(super) fn ticket(&self) -> PathBuf {
        self.directory.join("given-ticket")
    }

    fn config(&self) -> PathBuf {
        self.directory.join("symbolond.toml")
    }

    /// Starts it; with the ticket, or with what it kept.
    pub(crate) fn start(&mut self, ticket: Option<&Path>) {
        let log = File::options().create(true).append(true).open(self.directory.join("log")).unwrap();
        let mut command = Command::new(binary("symbolond"));
        command.arg("run").arg("--config").arg(self.config()).stdin(Stdio::null());
        if let Some(ticket) = ticket {
            command.arg("--ticket").arg(ticket);
        }
        command.stdout(log.try_clone().unwrap()).stderr(log);
        self.child = Some(command.spawn().unwrap());
    }

    pub(super) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    pub(super) fn log(&self) -> String {
        fs::read_to_string(self.directory.join("log")).unwrap_or_default()
    }

    pub(super) fn is_healthy(&self) -> bool {
        let mut command = Command::new(binary("symbolond"));
        command.arg("health").arg("--config").arg(self.config());
        run(&mut command, b"", PATIENCE).code == 0
    }
}

impl Drop for Newcomer {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            let end = lines.iter().skip(lines.len().saturating_sub(40)).copied().collect::<Vec<_>>().join("\n");
            say(&format!("--- the end of the log of {}\n{end}", self.name));
        }
    }
}
