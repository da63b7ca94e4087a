//! `symbolon-agent` translates the protocols of existing tools into requests to a cluster.
//!
//! It holds a client identity and no share, keeps no state, and decides nothing: the key's holders authorise every use.

mod socket;
mod ssh;

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use clap::{CommandFactory as _, FromArgMatches as _, Parser};
use symbolon_client::connection::ConnectionArgs;
use symbolon_client::{Client, Config, Error, Name};
use symbolon_files::{escape, secret};
use symbolon_protocol::error::ErrorCode;
use tokio::signal::unix::{SignalKind, signal};

use crate::socket::Socket;

/// Lets ssh, ssh-keygen and git sign with the keys of a Symbolon cluster.
///
/// Runs in the foreground until SIGINT or SIGTERM. Logs each signature, and the reason for each refusal, to standard error.
#[derive(Debug, Parser)]
#[command(name = "symbolon-agent", version, arg_required_else_help = true)]
struct Args {
    /// Serve the SSH agent protocol on this Unix socket, created with mode 0600
    #[arg(long, value_name = "SOCKET")]
    ssh: PathBuf,
    /// Offer only these keys, in this order [default: every key that the identity may sign with]
    #[arg(long = "key", value_name = "KEY,...", value_delimiter = ',', value_parser = |text: &str| Name::new(text.trim()))]
    keys: Vec<Name>,
    #[command(flatten)]
    connection: ConnectionArgs,
}

fn main() -> ExitCode {
    let Err(error) = run() else { return ExitCode::SUCCESS };
    let [message, hint] = [error.message(), error.hint()].map(|text| escape::line(&secret::redact(text)));
    let _ = writeln!(io::stderr(), "error: {message}\nhint: {hint}");
    ExitCode::from(error.code().row().exit)
}

fn run() -> Result<(), Error> {
    secret::check_arguments().map_err(|message| Error::new(ErrorCode::LocalFile, message))?;
    let matches = Args::command().try_get_matches().unwrap_or_else(|error| escape::usage_error(error).exit());
    let args = Args::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let mut config = args.connection.resolve(&matches)?.load()?;
    config.report = Some(Arc::new(|refusal| tracing::warn!("trying another node: {}", escape::line(&refusal.message))));
    // The identity stays in memory for long: keep it from core dumps and debuggers, as ssh-agent does.
    nix::sys::prctl::set_dumpable(false).map_err(|error| internal(error.into()))?;
    tracing_subscriber::fmt()
        .with_writer(io::stderr)
        .with_ansi(false)
        .with_target(false)
        .log_internal_errors(false)
        .init();
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(internal)?.block_on(serve(args, config))
}

async fn serve(args: Args, config: Config) -> Result<(), Error> {
    let mut terminate = signal(SignalKind::terminate()).map_err(internal)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(internal)?;
    let socket = Socket::bind(&args.ssh).map_err(|error| Error::file("listen on", &args.ssh, &error))?;
    let keys = Arc::new(ssh::Keys::new(Client::connect(config).await?, args.keys));
    tracing::info!("listening: export SSH_AUTH_SOCK={}", escape::line(&escape::shell(socket.path())));
    // An unreachable cluster does not stop the agent: it may start before the network does.
    let serving =
        async { tokio::join!(keys.announce(), socket.serve(|stream| ssh::session(stream, Arc::clone(&keys)))) };
    tokio::select! {
        _ = serving => {}
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    Ok(())
}

fn internal(error: io::Error) -> Error {
    Error::new(ErrorCode::Internal, format!("the agent cannot start: {error}"))
}
