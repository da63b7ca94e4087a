//! `symbolon-agent` translates the protocols of existing tools into requests to a cluster.
//!
//! It holds client identities and no share, keeps no state, and decides nothing: the key's holders authorise every use.
//!
//! The source is arranged in layers. Each uses only those before it in this table, which is also the reading order:
//!
//! | Folder | Contents |
//! |---|---|
//! | [`base`] | The configuration, secret files, sockets, metrics, the audit log, the fields of requests and the parameter tables |
//! | [`backend`] | One identity's use of keys, secrets and mounts, with its caches |
//! | [`auth`] | Credentials from files, logins and the tokens of sessions |
//! | [`engines`] | Short-lived credentials: PKI, SSH and database |
//! | [`http`] | The HTTP server: TLS, limits, requests and responses |
//! | [`api`] | Vault, AWS KMS, Google Cloud KMS, Kubernetes, SSH, PKCS#11, the TLS proxy and the console. None uses another |
//! | [`serve`](mod@serve) | The command line, binding the listeners, and reloading |

mod api;
mod auth;
mod backend;
mod base;
mod engines;
mod http;
mod serve;

#[cfg(not(feature = "jemalloc"))]
use std::alloc::System as Allocator;
use std::io::{self, Write as _};
use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use rand_core::{OsRng, RngCore as _};
use symbolon_client::Error;
use symbolon_client::connection::Connection;
use symbolon_files::{escape, secret, usage};
use symbolon_protocol::error::ErrorCode;
// A call allocates many small things, and often frees them on another thread.
#[cfg(feature = "jemalloc")]
use tikv_jemallocator::Jemalloc as Allocator;
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};
use zeroizing_alloc::ZeroAlloc;

use self::base::{audit, parameters, stacks};
use self::serve::args::Args;
use self::serve::{init, listeners};

/// Plaintexts pass through strings, JSON values and HTTP buffers, so every block is wiped when it is freed.
#[global_allocator]
static ALLOCATOR: ZeroAlloc<Allocator> = ZeroAlloc(Allocator);

/// Without optimisation, each frame holds copies of the futures below it. The deepest calls then need the default 2 MiB.
const STACK_BYTES: usize = 16 << 20;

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
    secret::protect_memory().map_err(internal)?;
    if let Some(directory) = &args.init {
        return init::run(directory, &args);
    }
    let mut connection = args.connection.resolve(&matches)?;
    args.audit_log.as_deref().map_or(Ok(()), audit::open)?;
    if args.shuffle_endpoints {
        connection.endpoints.sort_by_cached_key(|_| OsRng.next_u64());
    }
    // The usual soft limit is below the number of connections that the listeners allow.
    let _ = getrlimit(Resource::RLIMIT_NOFILE).and_then(|(_, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard));
    let mut builder = Builder::new_multi_thread();
    // A task that is woken then runs after those that are ready, whose calls can join its request.
    #[cfg(tokio_unstable)]
    builder.disable_lifo_slot();
    let runtime = builder.thread_stack_size(STACK_BYTES).enable_all().build().map_err(internal)?;
    stacks::wipe_while_idle(runtime.handle().clone()).map_err(internal)?;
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
