//! `age-plugin-symbolon`, which lets age encrypt and decrypt with keys of a Symbolon cluster.

use std::alloc::System;
use std::io::{self, Write as _};
use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser};
use symbolon_client::connection::{Connection, ConnectionArgs};
use symbolon_client::file::plugin;
use symbolon_client::{Config, Error};
use symbolon_files::{escape, secret, usage};
use symbolon_protocol::error::ErrorCode;
use zeroizing_alloc::ZeroAlloc;

/// Keys and plaintexts pass through buffers of other crates, which would free them unwiped.
#[global_allocator]
static ALLOCATOR: ZeroAlloc<System> = ZeroAlloc(System);

/// Lets age use keys of a Symbolon cluster. age starts this program itself when it is on PATH.
///
/// Encrypt with `age -r "$(symbolon age recipient KEY)"`. Decrypt with `age -d -j symbolon`, or with `age -d -i FILE` and an
/// identity from `symbolon age identity`.
///
/// It connects as `symbolon` does, by the SYMBOLON_* variables or the profile. Paths in them must be absolute.
#[derive(Debug, Parser)]
#[command(name = "age-plugin-symbolon", version, arg_required_else_help = true)]
struct Args {
    /// The state machine to run; age passes this
    #[arg(long, value_name = "STATE-MACHINE")]
    age_plugin: String,
    #[command(flatten)]
    connection: ConnectionArgs,
}

fn main() -> ExitCode {
    let Err(error) = secret::run_protected(run) else { return ExitCode::SUCCESS };
    // Nobody is left to tell when this fails.
    let _ = writeln!(io::stderr(), "error: {}", escape::line(&error.to_string()));
    ExitCode::FAILURE
}

fn run() -> io::Result<()> {
    secret::check_arguments().map_err(io::Error::other)?;
    let parsed = Args::command().try_get_matches().and_then(|matches| Ok((Args::from_arg_matches(&matches)?, matches)));
    let (args, matches) = parsed.unwrap_or_else(|error| usage::safe_error(error, &Args::command()).exit());
    plugin::serve_with(&args.age_plugin, async {
        let connection = args.connection.resolve(&matches)?;
        connection.connect(load(&connection)?).await
    })
}

/// age starts plugins in the temporary directory, where anybody could have put a file of a relative name.
fn load(connection: &Connection) -> Result<Config, Error> {
    let paths = [
        ("genesis file", &connection.genesis),
        ("identity", &connection.identity),
        ("second factor", &connection.second_factor),
    ];
    match paths.into_iter().find(|(_, path)| path.as_ref().is_some_and(|path| path.is_relative())) {
        Some((what, _)) => {
            let message =
                format!("the {what} has no absolute path (value hidden), and age starts plugins in another directory");
            Err(Error::new(ErrorCode::LocalFile, message)
                .with_hint("put absolute paths in the SYMBOLON_* variables, or use a profile"))
        }
        None => connection.load(),
    }
}
