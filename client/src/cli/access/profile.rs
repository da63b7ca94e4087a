//! `symbolon profile`.

use std::path::PathBuf;

use clap::Subcommand;
use symbolon_client::connection::Connection;
use symbolon_client::profiles::Profiles;
use symbolon_client::{Error, Name};
use symbolon_files::secret::SecretFile;
use symbolon_protocol::error::ErrorCode;

use crate::cli::common::context::Context;
use crate::cli::common::out::Done;
use crate::cli::common::parse;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Save the current connection options and variables as a profile; the first profile becomes the default
    Add {
        /// Name of the profile
        #[arg(value_parser = parse::name)]
        name: Name,
        /// Replace an existing profile
        #[arg(long)]
        force: bool,
    },
    /// Make a profile the default
    Use {
        /// Name of the profile
        name: String,
    },
    /// List the profiles; * marks the default
    List,
    /// Remove a profile; its genesis and identity files are kept
    Remove {
        /// Name of the profile
        name: String,
    },
}

pub(crate) fn run(context: &Context, command: Command) -> Done {
    let profiles = match command {
        Command::Add { name, force } => {
            let given = context.connection()?;
            if std::env::var_os("SYMBOLON_GENESIS").is_some_and(|path| given.genesis != Some(path.into())) {
                context
                    .out
                    .warn("the SYMBOLON_* variables name another genesis file: check the saved identity and endpoints");
            }
            add(name.to_string(), checked(given)?, force)?
        }
        Command::Use { name } => {
            if ["SYMBOLON_GENESIS", "SYMBOLON_PROFILE"].iter().any(|variable| std::env::var_os(variable).is_some()) {
                context.out.warn("the SYMBOLON_* variables of this shell override the default profile: unset them");
            }
            Profiles::update(|all| all.connection(Some(&name)).map(|_| all.default = Some(name.clone())))?
        }
        Command::List => Profiles::load()?,
        Command::Remove { name } => Profiles::update(|all| {
            all.connection(Some(&name))?;
            all.profiles.remove(&name);
            all.default.take_if(|default| *default == name);
            Ok(())
        })?,
    };
    list(context, &without_secrets(&profiles)?)
}

/// The connection with absolute paths, once its files are known to load.
fn checked(given: &Connection) -> Result<Connection, Error> {
    let absolute = |path: PathBuf| std::path::absolute(&path).map_err(|error| Error::file("find", &path, &error));
    let mut connection = Connection::default();
    connection.endpoints = given.load()?.endpoints;
    connection.require_majority = given.require_majority;
    given.trust()?;
    connection.strict_pin.clone_from(&given.strict_pin);
    connection.genesis = Some(absolute(given.genesis_path()?)?);
    connection.identity = Some(absolute(given.identity_path()?)?);
    connection.second_factor = given.second_factor.clone().map(absolute).transpose()?;
    Ok(connection)
}

fn add(name: String, connection: Connection, force: bool) -> Result<Profiles, Error> {
    Profiles::update(|all| {
        if !force && all.profiles.get(&name).is_some_and(|saved| *saved != connection) {
            let error = Error::new(ErrorCode::AlreadyExists, format!("profile `{name}` exists"));
            return Err(error.with_hint("choose another name, or replace it with --force"));
        }
        if all.profiles.is_empty() {
            all.default = Some(name.clone());
        }
        all.profiles.insert(name, connection);
        Ok(())
    })
}

/// The profiles, without any value that names no file and so may be the secret itself.
fn without_secrets(all: &Profiles) -> Result<Profiles, Error> {
    let mut shown = all.clone();
    for (name, profile) in &mut shown.profiles {
        let resolved = all.connection(Some(name))?;
        let paths = [(&mut profile.identity, resolved.identity), (&mut profile.second_factor, resolved.second_factor)];
        for (path, resolved) in paths {
            if let Some(file) = resolved.map(|path| SecretFile::new(name, path)).filter(|file| file.existing().is_err())
            {
                *path = Some(file.to_string().into());
            }
        }
    }
    Ok(shown)
}

fn list(context: &Context, all: &Profiles) -> Done {
    if context.out.is_json() {
        return context.out.json(all);
    }
    let shown =
        |path: &Option<PathBuf>| path.as_ref().map_or_else(|| "-".to_owned(), |path| path.display().to_string());
    let rows = all.profiles.iter().map(|(name, profile)| {
        let mark = if all.default.as_ref() == Some(name) { " *" } else { "" };
        let majority = if profile.require_majority { "required" } else { "-" };
        let endpoints = if profile.endpoints.is_empty() { "-".to_owned() } else { profile.endpoints.join(",") };
        vec![format!("{name}{mark}"), shown(&profile.genesis), shown(&profile.identity), endpoints, majority.to_owned()]
    });
    context.out.table(&["PROFILE", "GENESIS", "IDENTITY", "ENDPOINTS", "MAJORITY"], rows.collect())
}
