//! Runs commands as a user would type them.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tempfile::TempDir;

use crate::{Cli, Output, programs, run};

const TIMEOUT: Duration = Duration::from_secs(180);

/// Bash in an empty directory, with the programs on `PATH`.
#[derive(Debug)]
pub struct Shell {
    cli: Cli,
    directory: TempDir,
}

impl Shell {
    /// With the environment of a client.
    #[must_use]
    pub fn new(cli: &Cli) -> Self {
        Self { cli: cli.clone(), directory: TempDir::with_prefix("symbolon-shell-").unwrap() }
    }

    /// Without a cluster.
    #[must_use]
    pub fn offline() -> Self {
        let directory = TempDir::with_prefix("symbolon-shell-").unwrap();
        Self { cli: Cli::new(&[].into(), &directory.path().join("home")), directory }
    }

    /// A file in the working directory.
    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// The text of a file in the working directory.
    #[must_use]
    #[track_caller]
    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    /// The key in a public key file, without the opening that may follow it.
    #[must_use]
    pub fn public_key(&self, file: &str) -> String {
        self.read(file).lines().next().unwrap().to_owned()
    }

    /// A script, not started. It stops at the first command that fails. `$STRICT` is `--strict` if every cluster is strict.
    #[must_use]
    pub fn command(&self, script: &str) -> Command {
        let mut command = Command::new("bash");
        // Under libfaketime, programs would share the shell's semaphore, which the first subshell to exit removes.
        let script = format!("unset FAKETIME_SHARED; {script}");
        command.args(["-euo", "pipefail", "-c", &script]).current_dir(self.directory.path());
        self.cli.configure(&mut command);
        command.env("STRICT", if crate::strictness().is_strict() { "--strict" } else { "" });
        command.env("PATH", format!("{}:{}", programs().display(), std::env::var("PATH").unwrap()));
        command
    }

    /// Starts a script that runs beside the test.
    #[must_use]
    pub fn spawn(&self, script: &str) -> Background {
        Background(self.command(script).stdin(Stdio::null()).stdout(Stdio::null()).process_group(0).spawn().unwrap())
    }

    /// Runs a script.
    #[track_caller]
    pub fn run(&self, script: &str) -> Output {
        run(&mut self.command(script), b"", TIMEOUT)
    }

    /// Runs a script that must succeed.
    #[track_caller]
    pub fn ok(&self, script: &str) -> Output {
        self.run(script).exits(0)
    }

    /// Runs a script that must fail with this exit code and name this cause.
    #[track_caller]
    pub fn fails(&self, code: i32, cause: &str, script: &str) -> Output {
        self.run(script).exits(code).says(cause)
    }
}

/// A running script, killed with its children on drop.
#[derive(Debug)]
pub struct Background(Child);

impl Background {
    /// Its process id.
    #[must_use]
    pub fn pid(&self) -> Pid {
        Pid::from_raw(self.0.id().cast_signed())
    }

    /// Whether it succeeded; none while it runs.
    pub fn succeeded(&mut self) -> Option<bool> {
        self.0.try_wait().unwrap().map(|status| status.success())
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let _ = killpg(self.pid(), Signal::SIGKILL);
        let _ = self.0.wait();
    }
}
