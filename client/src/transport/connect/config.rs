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

/// Deadline of a call, unless another is set.
pub(crate) const DEADLINE: Duration = Duration::from_secs(10);

/// Called for each node whose answer does not verify or is overruled, and when the client takes an answer without a majority.
pub type Report = Arc<dyn Fn(&Refusal) + Send + Sync>;

/// What a client is made from.
pub struct Config {
    /// The founding document of the cluster: who its members are.
    pub genesis: Genesis,
    /// Who asks.
    pub identity: Identity,
    /// What signs every change and every request for signatures beside the identity.
    pub second_factor: Option<SecondFactor>,
    /// Endpoints (`host:port`) in the order in which they are asked; empty for those in genesis, from a random one on.
    pub endpoints: Vec<String>,
    /// Deadline of one call.
    pub deadline: Duration,
    /// Directory for what outlives the process: how the members changed, and the highest version of that which was seen.
    pub state: Option<PathBuf>,
    /// Attributes of every request, which policies may go by. To encrypt and decrypt, the encryption context takes their place.
    pub context: BTreeMap<String, String>,
    /// Who is told of nodes that lie or hang, and of answers that no majority has confirmed.
    pub report: Option<Report>,
}

impl Config {
    /// A configuration with defaults for the rest.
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
