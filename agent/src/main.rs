//! `symbolon-agent` translates the protocols of existing tools into requests to a cluster.
//!
//! It holds client identities and no share, keeps no state, and decides nothing: the key's holders authorise every use.
//! Each protocol is one module. They share [`backend`], which talks to the cluster, and [`http`].

mod access;
mod api;
mod auth;
mod backend;
mod base;
mod http;
mod init;
mod listeners;
mod reload;

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{ArgGroup, CommandFactory as _, FromArgMatches as _, Parser};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use symbolon_client::connection::{Connection, ConnectionArgs};
use symbolon_client::{Error, Name};
use symbolon_files::secret::{self, SecretFile};
use symbolon_files::{escape, usage};
use symbolon_protocol::error::ErrorCode;
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};

use self::base::parameters;

/// Without optimisation, each frame holds copies of the futures below it. The deepest calls then need the default 2 MiB.
const STACK_BYTES: usize = 16 << 20;

/// Lets ssh, git, TLS servers, PKCS#11 programs, Kubernetes, and clients of Vault, AWS KMS and Google Cloud KMS use the keys of a Symbolon cluster.
///
/// Runs in the foreground until SIGINT or SIGTERM, and reloads credentials and certificates on SIGHUP. Logs the reason for each
/// refusal, and each SSH or PKCS#11 signature, to standard error.
#[derive(Debug, Parser)]
#[command(name = "symbolon-agent", version, arg_required_else_help = true)]
#[command(group = ArgGroup::new("task").required(true).multiple(true))]
#[command(group = ArgGroup::new("certified").args(["tls", "pkcs11"]))]
struct Args {
    /// Serve the SSH agent protocol on this Unix socket, created with mode 0600
    #[arg(long, value_name = "SOCKET", group = "task")]
    ssh: Option<PathBuf>,
    /// Serve libsymbolon_pkcs11.so on this Unix socket, created with mode 0600
    #[arg(long, value_name = "SOCKET", group = "task", conflicts_with = "kubernetes")]
    pkcs11: Option<PathBuf>,
    /// Create the socket of --pkcs11 with mode 0660, so that members of the agent's group can sign
    #[arg(long, requires = "pkcs11")]
    pkcs11_group: bool,
    /// Serve Vault's Transit, KV version 2, PKI, SSH and database engines on this HOST:PORT
    #[arg(long, value_name = "ADDR", group = "task")]
    vault: Option<String>,
    /// Serve the AWS KMS API on this HOST:PORT
    #[arg(long, value_name = "ADDR", group = "task")]
    aws: Option<String>,
    /// Serve Google Cloud KMS, over REST and gRPC, on this HOST:PORT
    #[arg(long, value_name = "ADDR", group = "task")]
    gcp: Option<String>,
    /// Serve a read-only web console on this HOST:PORT; a browser gives a token as the password
    #[arg(long, value_name = "ADDR", group = "task")]
    console: Option<String>,
    /// Serve Kubernetes KMS v2 on this Unix socket, created with mode 0600
    #[arg(long, value_name = "SOCKET", group = "task", requires = "keys", conflicts_with = "ssh")]
    kubernetes: Option<PathBuf>,
    /// Terminate TLS 1.3 on this HOST:PORT, with a key of the cluster
    #[arg(long, value_name = "ADDR", group = "task", requires_all = ["keys", "upstream", "cert"], conflicts_with_all = ["ssh", "kubernetes"])]
    tls: Option<String>,
    /// The HOST:PORT to which --tls relays connections, unencrypted
    #[arg(long, value_name = "ADDR", requires = "tls")]
    upstream: Option<String>,
    /// In PEM: the certificate of --tls, followed by its intermediates; or those of the keys of --pkcs11 and of their issuers
    #[arg(long, value_name = "FILE", requires = "certified")]
    cert: Option<PathBuf>,
    /// For browsers: --key and --cert are those of a CA, which certifies a short-lived local key for these DNS names or addresses
    #[arg(long, value_name = "HOST,...", value_delimiter = ',', requires = "tls")]
    leaf: Vec<String>,
    /// The lifetime of a --leaf certificate, which is renewed halfway
    #[arg(long, value_name = "SECONDS", requires = "leaf", default_value_t = 3600, value_parser = clap::value_parser!(u64).range(20..=90 * 86_400))]
    leaf_seconds: u64,
    /// For --kubernetes or --tls, its key. For --ssh and --pkcs11, offer only these keys, in this order [default: every key that the identity may sign with]
    #[arg(long = "key", value_name = "KEY,...", value_delimiter = ',', value_parser = |text: &str| Name::new(text.trim()))]
    keys: Vec<Name>,
    /// Tokens that --vault, --gcp and --console accept, one on each line
    #[arg(long, value_name = "FILE")]
    token_file: Option<SecretFile>,
    /// Access keys that --aws accepts, in the format of ~/.aws/credentials
    #[arg(long, value_name = "FILE")]
    aws_credentials: Option<SecretFile>,
    /// Serve logins, for the login roles that name the agent's identity as their broker
    #[arg(long)]
    broker: bool,
    /// TOML file with TLS settings, and with credentials for further identities
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Write a token, an access key, a TLS certificate and agent.toml into this directory, unless they exist, and exit
    #[arg(long, value_name = "DIR", group = "task", conflicts_with_all = ["ssh", "pkcs11", "vault", "aws", "gcp", "console", "kubernetes", "tls"])]
    init: Option<PathBuf>,
    /// A further name or address for the certificate of --init
    #[arg(long = "host", value_name = "NAME", requires = "init", value_delimiter = ',', value_parser = init::host)]
    hosts: Vec<String>,
    /// Print as JSON which parameters of Vault, AWS and Google Cloud KMS each endpoint applies, refuses or ignores, and exit
    #[arg(long, group = "task", conflicts_with_all = ["ssh", "pkcs11", "vault", "aws", "gcp", "console", "kubernetes", "tls", "init"])]
    parameters: bool,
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
    let matches =
        Args::command().try_get_matches().unwrap_or_else(|error| usage::safe_error(error, &Args::command()).exit());
    let args = Args::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    tracing_subscriber::fmt()
        // rustls warns of what any TLS client may send, such as an address for a host name. A database chooses the
        // text of its notices.
        .with_env_filter("info,rustls=error,tokio_postgres=off")
        .with_writer(io::stderr)
        .with_ansi(false)
        .with_target(false)
        .log_internal_errors(false)
        .init();
    if args.parameters {
        return writeln!(io::stdout(), "{:#}", parameters::describe())
            .map_err(|error| Error::new(ErrorCode::LocalFile, format!("cannot write to standard output: {error}")));
    }
    if let Some(directory) = &args.init {
        return init::write(directory, &args.hosts);
    }
    let connection = args.connection.resolve(&matches)?;
    // Identities stay in memory for long: keep them from core dumps and debuggers, as ssh-agent does.
    nix::sys::prctl::set_dumpable(false).map_err(|error| internal(error.into()))?;
    // The usual soft limit is below the number of connections that the listeners allow.
    let _ = getrlimit(Resource::RLIMIT_NOFILE).and_then(|(_, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard));
    let runtime = Builder::new_multi_thread().thread_stack_size(STACK_BYTES).enable_all().build().map_err(internal)?;
    let ended = runtime.block_on(serve(args, connection));
    // A reload may be waiting for a file.
    runtime.shutdown_background();
    ended
}

async fn serve(args: Args, connection: Connection) -> Result<(), Error> {
    let mut terminate = signal(SignalKind::terminate()).map_err(internal)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(internal)?;
    let hangups = signal(SignalKind::hangup()).map_err(internal)?;
    let (listeners, reloader) = listeners::bind(args, connection).await?;
    tokio::spawn(reloader.run(hangups));
    tokio::select! {
        _ = futures::future::join_all(listeners) => {}
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    http::finish_open_requests().await;
    Ok(())
}

fn internal(error: io::Error) -> Error {
    Error::new(ErrorCode::Internal, format!("the agent cannot start: {error}"))
}
