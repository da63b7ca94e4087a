//! How a program finds its cluster: flags, environment variables, a [profile](crate::profiles), or the default files.

#[cfg(feature = "clap")]
mod args;

use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Deserializer, Serialize};
use symbolon_files::config::address;
use symbolon_files::secret::SecretFile;
use symbolon_protocol::error::ErrorCode;

#[cfg(feature = "clap")]
pub use self::args::ConnectionArgs;
use crate::base::directories::{config_file, directory};
use crate::base::error::Error;
use crate::transport::client::Client;
use crate::transport::connect::config::{Config, load_genesis};
use crate::transport::connect::factor::SecondFactor;
use crate::trust::Trust;

/// The files and addresses of one connection.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "clap", derive(clap::Args))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Connection {
    /// Genesis file of the cluster
    #[cfg_attr(
        feature = "clap",
        arg(long, global = true, env = "SYMBOLON_GENESIS", hide_env_values = true, value_name = "FILE")
    )]
    pub genesis: Option<PathBuf>,
    /// Private key of the client: a Symbolon identity, or an OpenSSH or PKCS#8 Ed25519 key
    #[cfg_attr(
        feature = "clap",
        arg(long, global = true, env = "SYMBOLON_IDENTITY", hide_env_values = true, value_name = "FILE")
    )]
    #[serde(deserialize_with = "secret_path")]
    pub identity: Option<PathBuf>,
    /// Second credential that co-signs changes and signing requests: a key file or an OpenSSH security key
    #[cfg_attr(
        feature = "clap",
        arg(long, global = true, env = "SYMBOLON_SECOND_FACTOR", hide_env_values = true, value_name = "FILE")
    )]
    #[serde(deserialize_with = "secret_path")]
    pub second_factor: Option<PathBuf>,
    /// Nodes to try first, in order; the other members are the fallback
    #[cfg_attr(feature = "clap", arg(long, global = true, env = "SYMBOLON_ENDPOINTS", hide_env_values = true))]
    #[cfg_attr(feature = "clap", arg(value_name = "HOST:PORT,...", value_delimiter = ','))]
    pub endpoints: Vec<String>,
    /// Fail if no majority of the voters can be reached, instead of taking the word of fewer
    #[cfg_attr(feature = "clap", arg(long, global = true, env = "SYMBOLON_REQUIRE_MAJORITY", hide_env_values = true))]
    #[cfg_attr(feature = "clap", arg(value_parser = clap::builder::FalseyValueParser::new()))]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub require_majority: bool,
    /// Pin of a cluster that has switched to strictness, from an administrator's `cluster strict status`
    #[cfg_attr(feature = "clap", arg(long, global = true, env = "SYMBOLON_STRICT_PIN", hide_env_values = true))]
    #[cfg_attr(feature = "clap", arg(value_name = "PIN"))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub strict_pin: Option<String>,
}

fn state_directory() -> Option<PathBuf> {
    directory("XDG_STATE_HOME", ".local/state")
}

/// Reads a field that was released as a plain path, with the errors of a [`SecretFile`].
fn secret_path<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<PathBuf>, D::Error> {
    Ok(Option::<SecretFile>::deserialize(deserializer)?.map(|file| file.expose().to_owned()))
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { genesis, identity, second_factor, endpoints, require_majority, strict_pin } = self;
        f.debug_struct("Connection")
            .field("genesis", genesis)
            .field("identity", &identity.as_ref().map(|path| SecretFile::new("identity", path)))
            .field("second_factor", &second_factor.as_ref().map(|path| SecretFile::new("second_factor", path)))
            .field("endpoints", endpoints)
            .field("require_majority", require_majority)
            .field("strict_pin", strict_pin)
            .finish()
    }
}

impl Connection {
    /// The genesis file, by default `genesis` in the configuration directory.
    ///
    /// # Errors
    /// `local_file` when none is named and there is no home directory.
    pub fn genesis_path(&self) -> Result<PathBuf, Error> {
        self.genesis.clone().map_or_else(|| config_file("genesis"), Ok)
    }

    /// The identity file, by default `identity` in the configuration directory.
    ///
    /// # Errors
    /// As [`Connection::genesis_path`].
    pub fn identity_path(&self) -> Result<PathBuf, Error> {
        self.identity.clone().map_or_else(|| config_file("identity"), Ok)
    }

    /// The pin, unless it is missing or empty.
    pub(crate) fn pin(&self) -> Option<&str> {
        self.strict_pin.as_deref().filter(|pin| !pin.trim().is_empty())
    }

    /// What this machine knows of the cluster without asking it. Any release may change this.
    ///
    /// # Errors
    /// `local_file` if the genesis file cannot be used, and as [`Trust::pin_switch`].
    #[doc(hidden)]
    pub fn trust(&self) -> Result<Trust, Error> {
        let trust = Trust::new(load_genesis(&self.genesis_path()?)?, state_directory().as_deref());
        self.pin().map_or(Ok(()), |pin| trust.pin_switch(pin)).map(|()| trust)
    }

    /// Reads the connection's files into a [`Config`].
    ///
    /// # Errors
    /// `local_file` for a file that cannot be used, `invalid_argument` for an endpoint that is not `host:port`.
    pub fn load(&self) -> Result<Config, Error> {
        let mut config = Config::load(&self.genesis_path()?, &self.identity_path()?)?;
        config.second_factor = self.second_factor.as_deref().map(SecondFactor::load).transpose()?;
        let endpoints = self.endpoints.iter().map(|text| address(text)).collect::<Result<_, _>>();
        config.endpoints =
            endpoints.map_err(|why| Error::new(ErrorCode::InvalidArgument, format!("endpoint {why}")))?;
        config.state = state_directory();
        Ok(config)
    }

    /// Makes a client from what [`Connection::load`] returned, and applies `require_majority` and `strict_pin`, for which
    /// a [`Config`] has no fields.
    ///
    /// # Errors
    /// As [`Client::connect`] and [`Trust::pin_switch`].
    pub async fn connect(&self, config: Config) -> Result<Client, Error> {
        let client = Client::connect(config).await?;
        self.pin().map_or(Ok(()), |pin| client.trust().pin_switch(pin))?;
        Ok(if self.require_majority { client.without_fallback() } else { client })
    }
}
