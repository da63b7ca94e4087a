//! How a program finds its cluster: flags, environment variables, a [profile](crate::profiles), or the default files.

use std::path::PathBuf;

use clap::ArgMatches;
use clap::parser::ValueSource;
use serde::{Deserialize, Serialize};
use symbolon_files::config::address;
use symbolon_protocol::error::ErrorCode;

use crate::profiles::Profiles;
use crate::{Config, Error, SecondFactor};

/// The files and addresses of one connection.
#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Connection {
    /// Genesis file of the cluster
    #[arg(long, global = true, env = "SYMBOLON_GENESIS", hide_env_values = true, value_name = "FILE")]
    pub genesis: Option<PathBuf>,
    /// Private key of the client: a Symbolon identity, or an OpenSSH or PKCS#8 Ed25519 key
    #[arg(long, global = true, env = "SYMBOLON_IDENTITY", hide_env_values = true, value_name = "FILE")]
    pub identity: Option<PathBuf>,
    /// Second credential that co-signs changes and signing requests: a key file or an OpenSSH security key
    #[arg(long, global = true, env = "SYMBOLON_SECOND_FACTOR", hide_env_values = true, value_name = "FILE")]
    pub second_factor: Option<PathBuf>,
    /// Nodes to try first, in order; the other members are the fallback
    #[arg(long, global = true, env = "SYMBOLON_ENDPOINTS", hide_env_values = true)]
    #[arg(value_name = "HOST:PORT,...", value_delimiter = ',')]
    pub endpoints: Vec<String>,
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

    /// Reads the files.
    ///
    /// # Errors
    /// `local_file` for a file that cannot be used, `invalid_argument` for an endpoint that is not `host:port`.
    pub fn load(&self) -> Result<Config, Error> {
        let mut config = Config::load(&self.genesis_path()?, &self.identity_path()?)?;
        config.second_factor = self.second_factor.as_deref().map(SecondFactor::load).transpose()?;
        let endpoints = self.endpoints.iter().map(|text| address(text)).collect::<Result<_, _>>();
        config.endpoints =
            endpoints.map_err(|why| Error::new(ErrorCode::InvalidArgument, format!("endpoint {why}")))?;
        config.state = directory("XDG_STATE_HOME", ".local/state");
        Ok(config)
    }
}

/// The connection flags and variables, to flatten into a program's clap parser.
#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Common options")]
pub struct ConnectionArgs {
    /// Saved connection to use; as a flag it overrides the variables below
    #[arg(long, global = true, env = "SYMBOLON_PROFILE", hide_env_values = true, value_name = "NAME")]
    profile: Option<String>,
    /// What flags and variables say, without the profile.
    #[command(flatten)]
    pub given: Connection,
}

impl ConnectionArgs {
    /// Combines flags, variables and the profile, in that order. `matches` tells flags from variables.
    ///
    /// So that two clusters' settings never mix, `--profile` ignores the variables, and naming a genesis file ignores the
    /// default profile.
    ///
    /// # Errors
    /// As [`Profiles::load`] and [`Profiles::connection`].
    pub fn resolve(&self, matches: &ArgMatches) -> Result<Connection, Error> {
        let named = self.profile.as_deref().filter(|name| !name.is_empty());
        let is_flag = |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
        let counts = |id: &str| is_flag(id) || !(named.is_some() && is_flag("profile"));
        let path = |id: &str, path: &Option<PathBuf>| path.clone().filter(|p| counts(id) && !p.as_os_str().is_empty());

        let genesis = path("genesis", &self.given.genesis);
        let uses_profile = named.is_some() || genesis.is_none();
        let saved = if uses_profile { Profiles::load()?.connection(named)? } else { Connection::default() };
        if let (Some(name), Some(other)) = (named, &genesis)
            && !is_flag("genesis")
            && saved.genesis.as_ref().is_some_and(|own| own.canonicalize().ok() != other.canonicalize().ok())
        {
            let message = format!("SYMBOLON_GENESIS and profile `{name}` name different genesis files");
            return Err(
                Error::new(ErrorCode::InvalidArgument, message).with_hint("unset one of them, or use --profile")
            );
        }
        let mut endpoints = self.given.endpoints.clone();
        endpoints.retain(|text| counts("endpoints") && !text.trim().is_empty());
        Ok(Connection {
            genesis: genesis.or(saved.genesis),
            identity: path("identity", &self.given.identity).or(saved.identity),
            second_factor: path("second_factor", &self.given.second_factor).or(saved.second_factor),
            endpoints: if endpoints.is_empty() { saved.endpoints } else { endpoints },
        })
    }
}

/// A file in the user's configuration directory.
pub(crate) fn config_file(name: &str) -> Result<PathBuf, Error> {
    directory("XDG_CONFIG_HOME", ".config").map(|directory| directory.join(name)).ok_or_else(|| {
        Error::new(ErrorCode::LocalFile, format!("no {name} file: neither HOME nor XDG_CONFIG_HOME is set"))
            .with_hint("name the files with --genesis and --identity, or SYMBOLON_GENESIS and SYMBOLON_IDENTITY")
    })
}

/// Our part of a directory of the XDG base directory specification.
fn directory(variable: &str, under_home: &str) -> Option<PathBuf> {
    let absolute = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    absolute(variable).or_else(|| Some(absolute("HOME")?.join(under_home))).map(|path| path.join("symbolon"))
}
