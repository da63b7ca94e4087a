//! The connection options of a program that parses its arguments with clap.

use std::path::PathBuf;

use clap::ArgMatches;
use clap::parser::ValueSource;
use symbolon_protocol::error::ErrorCode;

use super::Connection;
use crate::base::error::Error;
use crate::transport::connect::profiles::Profiles;

/// The connection flags and variables, to flatten into a program's clap parser.
#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Common options")]
pub struct ConnectionArgs {
    /// Saved connection to use; with this flag, the other SYMBOLON_* connection variables are ignored
    #[arg(long, global = true, env = "SYMBOLON_PROFILE", hide_env_values = true, value_name = "NAME")]
    profile: Option<String>,
    /// The connection as given by flags and variables, without the profile.
    #[command(flatten)]
    pub given: Connection,
}

impl ConnectionArgs {
    /// Combines flags, variables and the profile, in that order. `matches` tells flags from variables.
    ///
    /// So that two clusters' settings never mix, `--profile` ignores the variables, and naming a genesis file ignores
    /// the default profile.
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
            require_majority: self.given.require_majority || saved.require_majority,
            strict_pin: self.given.pin().filter(|_| counts("strict_pin")).map(str::to_owned).or(saved.strict_pin),
        })
    }
}
