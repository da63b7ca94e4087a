//! The configuration of a client.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use symbolon_files::input::read_lines;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::identity::Identity;
use symbolon_protocol::limits;

use crate::base::error::Error;
use crate::base::keyfile;
use crate::transport::connect::factor::SecondFactor;

/// The default deadline of a call.
pub(crate) const DEADLINE: Duration = Duration::from_secs(10);

/// A callback for each node whose answer does not verify or is overruled, and for each fallback to an answer without a
/// majority.
pub type Report = Arc<dyn Fn(&Refusal) + Send + Sync>;

/// The configuration of a client.
pub struct Config {
    /// The cluster's genesis file, which lists its first members.
    pub genesis: Genesis,
    /// The identity that signs requests.
    pub identity: Identity,
    /// A second credential that co-signs every change and every signing request.
    pub second_factor: Option<SecondFactor>,
    /// The endpoints (`host:port`), in the order in which they are tried. If empty, the members' addresses are used,
    /// starting at a random one.
    pub endpoints: Vec<String>,
    /// The deadline of each call.
    pub deadline: Duration,
    /// A directory for state that outlives the process: the chain of membership changes, and the highest version seen.
    pub state: Option<PathBuf>,
    /// The attributes of every request, which policies can test. Encryption and decryption use the encryption context
    /// instead.
    pub context: BTreeMap<String, String>,
    /// The callback that is told of nodes that misbehave or hang, and of answers that no majority has confirmed.
    pub report: Option<Report>,
}

impl Config {
    /// A configuration for this cluster and identity, with defaults for everything else.
    #[must_use]
    pub fn new(genesis: Genesis, identity: Identity) -> Self {
        let endpoints = Vec::new();
        let context = BTreeMap::new();
        let second_factor = None;
        Self { genesis, identity, second_factor, endpoints, deadline: DEADLINE, state: None, context, report: None }
    }

    /// Reads genesis and identity from files.
    ///
    /// # Errors
    /// `local_file` when one of them cannot be read or holds something else.
    pub fn load(genesis: &Path, identity: &Path) -> Result<Self, Error> {
        Ok(Self::new(load_genesis(genesis)?, keyfile::load(identity)?))
    }
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config").field("endpoints", &self.endpoints).finish_non_exhaustive()
    }
}

/// Reads a genesis file.
///
/// # Errors
/// `local_file` when it cannot be read or holds something else.
pub fn load_genesis(path: &Path) -> Result<Genesis, Error> {
    let hint = "name the genesis file of the cluster with --genesis or SYMBOLON_GENESIS";
    let text =
        read_lines(path, limits::GENESIS_BYTES).map_err(|error| Error::file("read", path, &error).with_hint(hint))?;
    Genesis::parse_file(&text).map_err(|error| {
        let message = format!("{} is not a genesis file: {error}", path.display());
        Error::new(ErrorCode::LocalFile, message).with_hint(hint)
    })
}
