//! Fixtures with deadlines: proposals, sessions, leases and deletions. Every process runs with its clock set to just after the freeze.

use std::fs;
use std::path::Path;

use symbolon_tests::{Background, Cli, Cluster, PATIENCE, Shell, clock, now_ms, skip, wait_until};

use super::Thawed;
use super::answers::source;

/// The environment that sets a process's clock.
pub(super) struct FrozenClock(Vec<(&'static str, String)>);

impl FrozenClock {
    /// Of the fixture with this directory `files`. Skips the test without libfaketime.
    pub(super) fn of(files: &Path) -> Option<Self> {
        let frozen_at: i64 = fs::read_to_string(files.join("frozen-at")).unwrap().trim().parse().unwrap();
        let environment = clock(&format!("{:+}", frozen_at + 10 - (now_ms() / 1000).cast_signed()));
        if environment.is_none() {
            skip("clock", "a frozen store or backup", "libfaketime is not installed");
        }
        environment.map(Self)
    }

    pub(super) fn start(&self, cluster: &mut Cluster, nodes: impl IntoIterator<Item = usize>) {
        nodes.into_iter().for_each(|node| cluster.start_node_with(node, &self.0));
    }

    pub(super) fn set(&self, cli: &Cli) -> Cli {
        self.0.iter().fold(cli.clone(), |cli, (name, value)| cli.with(name, value))
    }
}

/// A store whose directory `files` has what its clients kept.
pub(super) struct Dated {
    pub(super) thawed: Thawed,
    clock: FrozenClock,
}

impl Dated {
    pub(super) fn unpack(name: &str) -> Option<Self> {
        let mut thawed = Thawed::unpack(name);
        let clock = FrozenClock::of(&thawed.cluster.root().join("files"))?;
        thawed.cli = clock.set(&thawed.cli);
        Some(Self { thawed, clock })
    }

    pub(super) fn start(&mut self, nodes: impl IntoIterator<Item = usize>) {
        self.clock.start(&mut self.thawed.cluster, nodes);
    }

    /// A shell with a copy of the files, whose commands go to these nodes.
    pub(super) fn shell(&self, nodes: impl IntoIterator<Item = usize>) -> Shell {
        let Thawed { cluster, cli, .. } = &self.thawed;
        let endpoints: Vec<String> = nodes.into_iter().map(|node| self.thawed.endpoint(node)).collect();
        shell_among(&cluster.root().join("files"), cluster, &cli.endpoints(&endpoints))
    }
}

/// A shell with a copy of the files, and addresses for an agent.
pub(super) fn shell_among(files: &Path, cluster: &Cluster, cli: &Cli) -> Shell {
    let cli = ["VAULT", "AWS", "GCP"].iter().fold(cli.clone(), |cli, api| cli.with(api, cluster.free_address()));
    let sh = Shell::new(&cli);
    sh.ok(&format!("cp -a '{}/.' .", files.display()));
    sh
}

/// Starts an agent with the fixture's credentials and further options.
pub(super) fn start_agent(sh: &Shell, options: &str) -> Background {
    let agent = sh.spawn(&format!(
        "exec symbolon-agent --vault $VAULT --aws $AWS --gcp $GCP --token-file kms/token \
           --aws-credentials kms/aws-credentials {options} 2>agent.log"
    ));
    let is_healthy = format!("{}; vault GET sys/health", source("agent.sh"));
    wait_until("the agent", PATIENCE, || sh.run(&is_healthy).code == 0);
    agent
}

pub(super) fn wait_for_signatures(sh: &Shell) {
    let everywhere = "for node in ${SYMBOLON_ENDPOINTS//,/ }; do symbolon --endpoints $node sign ed25519 message; done";
    wait_until("a signature", PATIENCE, || sh.run(everywhere).code == 0);
}
