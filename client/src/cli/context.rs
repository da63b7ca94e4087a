//! What every command needs: the output and, when it asks for one, a client.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use symbolon_client::{Client, Config, Name, SecondFactor, load_genesis};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::id::NodeId;
use tokio::time::timeout;

use super::Global;
use super::out::{Done, Out, fail};
use super::outputs::Outputs;

/// Deadline of most calls.
pub(crate) const DEADLINE: Duration = Duration::from_secs(10);
/// Deadline where a key is made or shares are moved.
pub(crate) const KEY_DEADLINE: Duration = Duration::from_secs(60);

/// A change takes no longer while enough nodes are there.
const SOON: Duration = Duration::from_secs(4);

/// What every command needs.
pub(crate) struct Context {
    /// Where results and errors go.
    pub(crate) out: Arc<Out>,
    global: Global,
}

impl Context {
    pub(crate) fn new(global: Global) -> Self {
        Self { out: Arc::new(Out::new(global.output)), global }
    }

    /// A client with this deadline, unless the user set one.
    pub(crate) async fn client(&self, deadline: Duration) -> Done<Client> {
        let genesis = self.genesis_path()?;
        let mut config = Config::load(&genesis, &self.identity_path()?)?;
        let factor = self.global.second_factor.as_ref().filter(|path| !path.as_os_str().is_empty());
        config.second_factor = factor.map(|path| SecondFactor::load(path)).transpose()?;
        config.endpoints = self.global.endpoints.iter().filter(|text| !text.is_empty()).cloned().collect();
        config.deadline = self.global.timeout.unwrap_or(deadline);
        config.context = self.attributes();
        config.state = directory("XDG_STATE_HOME", ".local/state");
        let out = Arc::clone(&self.out);
        config.report = Some(Arc::new(move |refusal: &Refusal| {
            out.warn(&format!("{}: {}; going on with another node", refusal.code, refusal.message));
        }));
        Ok(Client::connect(config).await?)
    }

    /// Waits for a change that a majority of the nodes orders, and says so when that takes longer than it should.
    pub(crate) async fn patiently<T>(&self, change: impl Future<Output = T>) -> T {
        let mut change = pin!(change);
        match timeout(SOON, &mut change).await {
            Ok(done) => done,
            Err(_) => {
                self.out.note(
                    "still waiting: a change needs a majority of the nodes, and then all that can be had; `symbolon status` says who is missing",
                );
                change.await
            }
        }
    }

    /// The founding document, for what needs no cluster.
    pub(crate) fn genesis(&self) -> Done<Genesis> {
        Ok(load_genesis(&self.genesis_path()?)?)
    }

    /// Attributes of every request.
    pub(crate) fn attributes(&self) -> BTreeMap<String, String> {
        self.global.context.iter().cloned().collect()
    }

    /// Where a command claims its output files. The files of the connection count as inputs.
    pub(crate) fn outputs(&self) -> Outputs<'_> {
        let connection = [self.genesis_path().ok(), self.identity_path().ok(), self.global.second_factor.clone()];
        Outputs::new(&self.out).reading(connection.into_iter().flatten())
    }

    fn genesis_path(&self) -> Done<PathBuf> {
        file(self.global.genesis.as_ref(), "genesis", "--genesis", "SYMBOLON_GENESIS")
    }

    /// The file of the identity that asks.
    pub(crate) fn identity_path(&self) -> Done<PathBuf> {
        file(self.global.identity.as_ref(), "identity", "--identity", "SYMBOLON_IDENTITY")
    }
}

/// The file that was given, else the one in the user's configuration.
fn file(given: Option<&PathBuf>, name: &str, flag: &str, variable: &str) -> Done<PathBuf> {
    if let Some(path) = given.filter(|path| !path.as_os_str().is_empty()) {
        return Ok(path.clone());
    }
    match directory("XDG_CONFIG_HOME", ".config") {
        Some(directory) => Ok(directory.join(name)),
        None => fail(ErrorCode::LocalFile, format!("no {name} file: name it with {flag} or {variable}")),
    }
}

/// Our part of a directory of the XDG base directory specification.
fn directory(variable: &str, under_home: &str) -> Option<PathBuf> {
    let absolute = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    absolute(variable).or_else(|| Some(absolute("HOME")?.join(under_home))).map(|path| path.join("symbolon"))
}

/// Names of nodes.
pub(crate) fn node_names(client: &Client, nodes: &[NodeId]) -> Vec<String> {
    nodes.iter().map(|node| client.node_name(*node)).collect()
}

/// What keys are called in messages.
pub(crate) fn versioned(key: &Name, version: impl std::fmt::Display) -> String {
    format!("version {version} of key `{key}`")
}
