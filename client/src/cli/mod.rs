//! The command line: its list of commands, and how one is parsed and run.
//!
//! [`common`] has what all commands use. Each other folder is a group of `symbolon --help`, with a file or folder for each
//! command, and its JSON views in `json`. The everyday commands stand with their subject. A folder uses only [`common`] and
//! those before it:
//!
//! | Folder | Commands |
//! |---|---|
//! | [`signing`] | `sign`, `verify` |
//! | [`access`] | `connect`, `identity`, `profile`, `client`, `group`, `policy`, `approval` |
//! | [`login`] | `login`, `login-role`, `session`, `tenant`, `owner`, `move-in` |
//! | [`audit`] | `audit`, `events`, `monitor`, `report`, `request`, `revocations` |
//! | [`backup`] | `custodian`, `backup`, `restore` |
//! | [`keys`] | `key`, `class`, `ceremony`, `operation`, `catalog` |
//! | [`certificates`] | `ssh-cert`, `x509`, `jwt`, `attest` |
//! | [`data`] | `encrypt`, `decrypt`, `secret`, `datakey`, `rewrap`, `age`, `derive`, `mac` |
//! | [`cluster`] | `status`, `doctor`, `member`, `cluster`, `blame`, `bench` |
//! | [`config`] | `config` |
//! | [`help`] | `help`, `completions`, `man` |

mod access;
mod audit;
mod backup;
mod certificates;
mod cluster;
mod common;
mod config;
mod data;
mod help;
mod keys;
mod login;
mod signing;

use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use symbolon_client::Error;
use symbolon_files::secret;
use symbolon_files::usage::safe_error;
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};

use self::common::context::{Context, Global};
use self::common::out::{Done, Out, Stop, Style};
use self::common::runtime::block_on;

/// Sign, encrypt and keep secrets with the threshold keys of a Symbolon cluster, and manage it.
///
/// To connect, pass a genesis file and a client identity as options or in SYMBOLON_GENESIS and SYMBOLON_IDENTITY. Save
/// them as a profile with `symbolon profile add NAME`, and switch profiles with --profile or `symbolon profile use`.
/// Commands contact the nodes in the genesis file unless --endpoints, SYMBOLON_ENDPOINTS or the profile lists others.
///
/// Exit codes: 0 success, 1 other failure, 2 usage, 3 denied, 4 unavailable, 5 wrong state, 6 verification failed.
/// `symbolon help errors` lists every error code.
#[derive(Debug, Parser)]
#[command(name = "symbolon", version, disable_help_subcommand = true, arg_required_else_help = true)]
pub(crate) struct Args {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Connect this host to a cluster, given its address and id
    Connect(access::connect::Args),
    /// Create or show this client's identity
    #[command(subcommand)]
    Identity(access::identity::Command),
    /// Save and select named connections
    #[command(subcommand)]
    Profile(access::profile::Command),
    /// Sign in through an agent, and save the session as a profile
    Login(login::Args),
    /// Define who may log in, and what their sessions may do
    #[command(subcommand)]
    LoginRole(login::role::Command),
    /// Show, renew, list and revoke sessions
    #[command(subcommand)]
    Session(login::session::Command),
    /// Add, list and remove tenants
    #[command(subcommand)]
    Tenant(login::tenant::Command),
    /// Show the owners, with their Vault policies and auth roles
    #[command(subcommand)]
    Owner(login::owner::Command),
    /// Copy a Vault's KV secrets, policies and auth roles to an agent
    ///
    /// It only reads the source, compares all that it has copied, and lists what it has left behind. Repeat it to catch up
    /// with the source: it deletes nothing, and replaces nothing without --overwrite.
    ///
    /// Exits with 4 if a server failed, 6 if the target differs, 3 if a token was denied something, and 5 if anything else
    /// is left behind.
    MoveIn(login::move_in::Args),
    /// Register, list and remove clients
    #[command(subcommand)]
    Client(access::client::Command),
    /// Manage and test access policies
    #[command(subcommand)]
    Policy(access::policy::Command),
    /// Review, approve and reject pending changes
    #[command(subcommand)]
    Approval(access::approval::Command),
    /// Manage the client groups used in policies
    #[command(subcommand)]
    Group(access::group::Command),
    /// Show, plan and apply the cluster's rules as one file
    #[command(subcommand)]
    Config(config::Command),
    /// Add, remove, replace and list the nodes of the cluster
    #[command(subcommand)]
    Member(cluster::member::Command),
    /// Change settings, state version or time; print CA certificates
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Show one node's view of the members, leader and keys
    Status,
    /// Show and verify evidence of node misbehaviour
    #[command(subcommand)]
    Blame(cluster::blame::Command),
    /// Check every node, and list what is missing for production
    ///
    /// Exits with 0 if no check fails, and with 4 otherwise. A missing production step is a warning, unless you pass
    /// --production.
    Doctor(cluster::doctor::Args),
    /// Create, show and manage keys
    #[command(subcommand)]
    Key(keys::Command),
    /// Show and change the cluster-wide rules for key classes
    #[command(subcommand)]
    Class(keys::class::Command),
    /// Run a witnessed key creation with a verifiable record
    #[command(subcommand)]
    Ceremony(keys::ceremony::Command),
    /// Create and appoint the custodians, who can restore backups
    #[command(subcommand)]
    Custodian(backup::custodian::Command),
    /// Create, verify and inspect backups
    #[command(subcommand)]
    Backup(backup::Command),
    /// Restore keys into a new cluster from a backup or stopped nodes
    #[command(subcommand)]
    Restore(backup::restore::Command),
    /// Show share operations: key generation, refresh and resharing
    #[command(subcommand)]
    Operation(keys::operation::Command),
    /// Sign a file
    Sign(signing::sign::Args),
    /// Verify a signature
    Verify(signing::verify::Args),
    #[command(flatten)]
    Data(data::Command),
    /// List and remove the labels and aliases of symbolon-agent
    #[command(subcommand)]
    Catalog(keys::catalog::Command),
    /// Issue OpenSSH certificates
    #[command(subcommand)]
    SshCert(certificates::ssh_cert::Command),
    /// Issue X.509 certificates
    #[command(subcommand)]
    X509(certificates::x509::Command),
    /// Issue JSON Web Tokens
    #[command(subcommand)]
    Jwt(certificates::jwt::Command),
    /// Sign an in-toto statement about files, as a DSSE envelope
    Attest(certificates::attest::Args),
    /// Inspect how the nodes handled a request
    #[command(subcommand)]
    Request(audit::request::Command),
    /// Show or follow operational events
    Events(audit::events::Args),
    /// Follow the usage logs and report unusual uses of keys
    Monitor(audit::monitor::Args),
    /// Report on compliance, algorithms and cost
    #[command(subcommand)]
    Report(audit::report::Command),
    /// Read, prove and verify the cluster's audit history
    #[command(subcommand)]
    Audit(audit::Command),
    /// Print the signed list of revoked key versions, or verify one
    Revocations(audit::revocations::Args),
    /// Benchmark the cluster
    #[command(subcommand)]
    Bench(cluster::bench::Command),
    /// Print shell completions
    Completions(help::completions::Completions),
    /// Print the manual page, or write pages for all commands
    Man(help::man::Man),
    /// Print a command's help; `help errors` lists the error codes
    Help(help::Help),
}

/// Parses the arguments, runs the command and tells what went wrong.
pub(crate) fn main() -> ExitCode {
    if let Err(message) = secret::check_arguments() {
        let error =
            Error::new(ErrorCode::LocalFile, message).with_hint("save it to a file with mode 600 and pass the path");
        return Out::new(requested_style()).finish(Some(error.into()));
    }
    // A request for help is an error to clap, so only then is the help laid out.
    let matches = Args::command().try_get_matches().or_else(|_| with_help().try_get_matches());
    let parsed = matches.and_then(|matches| Ok((Args::from_arg_matches(&matches)?, matches)));
    let (args, matches) = match parsed {
        Ok(parsed) => parsed,
        Err(error) => return refused(&safe_error(without_common(error), &Args::command())),
    };
    let context = Context::new(args.global.connection.resolve(&matches), args.global);
    common::lint::warnings(&matches).iter().for_each(|warning| context.out.warn(warning));
    let result = run(&context, args.command).map_err(login::tenant::explain_confinement);
    context.out.finish(result.err().map(|stop| context.mention_commit(context.explain_ended_session(stop))))
}

/// The command line with its full help.
fn with_help() -> clap::Command {
    help::layout::lay_out(Args::command())
}

/// The usage line shows what was given beside what is missing; common options come from the environment and are never missing.
fn without_common(mut error: clap::Error) -> clap::Error {
    if let Some(ContextValue::StyledStr(usage)) = error.get(ContextKind::Usage) {
        let mut command = Args::command();
        command.build();
        let common = command.get_arguments().filter(|argument| argument.is_global_set());
        let usage = common.fold(usage.to_string(), |usage, argument| usage.replace(&format!(" {argument}"), ""));
        error.insert(ContextKind::Usage, ContextValue::StyledStr(usage.into()));
    }
    error
}

/// What clap has to say: help and versions are no errors.
fn refused(error: &clap::Error) -> ExitCode {
    if error.use_stderr() && requested_style() == Style::Json {
        return Out::new(Style::Json).finish(Some(Stop::from(usage_error(error))));
    }
    // Nobody left to tell when this fails.
    let _ = error.print();
    ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2))
}

/// What clap has to say as an error of ours: on one line, with the arguments that it is about.
fn usage_error(error: &clap::Error) -> Error {
    let named = match error.get(ContextKind::InvalidArg) {
        Some(ContextValue::String(name)) => vec![name.clone()],
        Some(ContextValue::Strings(names)) => names.clone(),
        _ => Vec::new(),
    };
    let message = match error.kind() {
        // What clap would print is the help.
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => "a command is missing".to_owned(),
        _ => first_paragraph(&error.render().to_string()),
    };
    let mut refusal = Refusal::new(ErrorCode::InvalidArgument, message);
    if !named.is_empty() {
        refusal = refusal.with("arguments", Detail::List(named));
    }
    Error::from(refusal).with_hint("see `symbolon help`")
}

/// What went wrong and with which arguments; tips and usage stand in further paragraphs.
fn first_paragraph(text: &str) -> String {
    let text = text.strip_prefix("error: ").unwrap_or(text);
    let mut lines = text.lines().map(str::trim).take_while(|line| !line.is_empty());
    let first = lines.next().unwrap_or_default();
    let rest = lines.collect::<Vec<_>>().join(", ");
    format!("{first} {rest}").trim_end().to_owned()
}

/// The output style of a command line that was not parsed.
fn requested_style() -> Style {
    let arguments = std::env::args_os().skip(1).map(|arg| arg.to_string_lossy().into_owned());
    if wants_json(arguments) { Style::Json } else { Style::Table }
}

/// Whether arguments that do not parse ask for JSON.
fn wants_json(args: impl Iterator<Item = String>) -> bool {
    let mut before = String::new();
    for arg in args {
        if matches!(arg.as_str(), "-ojson" | "-o=json" | "--output=json") {
            return true;
        }
        if arg == "json" && matches!(before.as_str(), "-o" | "--output") {
            return true;
        }
        before = arg;
    }
    false
}

fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Connect(args) => block_on(access::connect::run(context, args)),
        Command::Config(command) => block_on(config::run(context, command)),
        Command::Identity(command) => access::identity::run(context, command),
        Command::Client(command) => block_on(access::client::run(context, command)),
        Command::Login(args) => block_on(login::run(context, args)),
        Command::LoginRole(command) => block_on(login::role::run(context, command)).map_err(|stop| {
            stop.with_hint_for(
                ErrorCode::NotFound,
                "check the names with `symbolon login-role list`, `client list` and `tenant list`",
            )
            .with_hint_for(ErrorCode::AlreadyExists, "add --replace to change an existing role")
        }),
        Command::Session(command) => block_on(login::session::run(context, command)).map_err(|stop| {
            stop.with_hint_for(ErrorCode::NotFound, "check the id or name with `symbolon session list`")
        }),
        Command::Tenant(command) => block_on(login::tenant::run(context, command)).map_err(|stop| {
            let hint = "`symbolon tenant list` shows the tenants with their clients and login roles";
            let codes = [ErrorCode::NotFound, ErrorCode::WrongState, ErrorCode::AlreadyExists];
            codes.into_iter().fold(stop, |stop, code| stop.with_hint_for(code, hint))
        }),
        Command::Owner(command) => block_on(login::owner::run(context, command)),
        Command::MoveIn(args) => block_on(login::move_in::run(context, args)),
        Command::Policy(command) => block_on(access::policy::run(context, command)),
        Command::Approval(command) => block_on(access::approval::run(context, command)),
        Command::Group(command) => block_on(access::group::run(context, command)),
        Command::Member(command) => block_on(cluster::member::run(context, command)),
        Command::Cluster(command) => block_on(cluster::run(context, command)),
        Command::Status => block_on(cluster::status::run(context)),
        Command::Blame(command) => block_on(cluster::blame::run(context, command)),
        Command::Doctor(args) => block_on(cluster::doctor::run(context, args)),
        Command::Key(command) => block_on(keys::run(context, command)),
        Command::Class(command) => block_on(keys::class::run(context, command)),
        Command::Ceremony(command) => block_on(keys::ceremony::run(context, command)),
        Command::Custodian(command) => block_on(backup::custodian::run(context, command)),
        Command::Backup(command) => block_on(backup::run(context, command)),
        Command::Restore(command) => block_on(backup::restore::run(context, command)),
        Command::Operation(command) => block_on(keys::operation::run(context, command)),
        Command::Sign(args) => block_on(signing::sign::run(context, args)),
        Command::Verify(args) => block_on(signing::verify::run(context, args)),
        Command::SshCert(command) => block_on(certificates::ssh_cert::run(context, command)),
        Command::X509(command) => block_on(certificates::x509::run(context, command)),
        Command::Jwt(command) => block_on(certificates::jwt::run(context, command)),
        Command::Attest(args) => block_on(certificates::attest::run(context, args)),
        Command::Data(command) => block_on(data::run(context, command)),
        Command::Catalog(command) => block_on(keys::catalog::run(context, command)),
        Command::Profile(command) => access::profile::run(context, command),
        Command::Request(command) => block_on(audit::request::run(context, command)),
        Command::Events(args) => block_on(audit::events::run(context, args)),
        Command::Monitor(args) => block_on(audit::monitor::run(context, args)),
        Command::Report(command) => block_on(audit::report::run(context, command)),
        Command::Audit(command) => block_on(audit::run(context, command)),
        Command::Revocations(args) => block_on(audit::revocations::run(context, args)),
        Command::Bench(command) => cluster::bench::run(context, command),
        Command::Completions(args) => help::completions::run(context, Args::command(), &args),
        Command::Man(args) => help::man::run(context, with_help(), &args),
        Command::Help(args) => help::run(context, with_help(), &args),
    }
}

#[cfg(test)]
mod tests;
