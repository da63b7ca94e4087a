//! symbolond: the node.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, CommandFactory as _, Parser, Subcommand};
use symbolon_files::{escape, input, is_stdio, output, public_key, secret, usage};
use symbolon_node::config::Config;
use symbolon_node::seal::{self, Seal, SealArgs};
use symbolon_node::{account, daemon, join, setup, split};
use symbolon_protocol::genesis::Enrolment;
use symbolon_protocol::id::{ClusterId, Name};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::seats::TooFewSeats;
use symbolon_protocol::internal::strict::{Pin, Strictness, opening_of};

/// A signature allocates many small things.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The longest genesis line that is offered for pasting, in bytes.
const PASTED_BYTES: usize = 4096;

/// Symbolon cluster node. Stores key shares, never a complete private key.
#[derive(Parser)]
#[command(name = "symbolond", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Create a node directory and print its enrolment line
    #[command(help_template = usage::with_example(&[
        "sudo symbolond init --dir /var/lib/symbolon --owner symbolon --name node1 \\",
        "  --peer node1.example.net:7400 --client node1.example.net:7401",
    ]))]
    Init(InitArgs),
    /// Create a cluster's genesis file from enrolment lines and administrator keys
    #[command(help_template = usage::with_example(&[
        "symbolond genesis --name prod --admin alice=alice.pub --admin bob=bob.pub \\",
        "  --enrolment node1.line node2.line node3.line --out genesis",
    ]))]
    Genesis(GenesisArgs),
    /// Confirm and install the genesis file on an initialised node
    #[command(help_template = usage::with_example(&["sudo symbolond join --dir /var/lib/symbolon --start genesis"]))]
    Join(JoinArgs),
    /// Run a node
    #[command(help_template = usage::with_example(&["symbolond run --config /var/lib/symbolon/symbolond.toml"]))]
    Run(RunArgs),
    /// Check a node's configuration and files without starting it
    #[command(help_template = usage::with_example(&["symbolond check --config /var/lib/symbolon/symbolond.toml"]))]
    Check(CheckArgs),
    /// Remove a torn write from the end of the store's write-ahead log (the node must be stopped)
    #[command(help_template = usage::with_example(&["symbolond repair --config /var/lib/symbolon/symbolond.toml"]))]
    Repair(ConfigArgs),
    /// Query a local node's health; exit 0 if it is healthy
    #[command(help_template = usage::with_example(&["symbolond health --config /var/lib/symbolon/symbolond.toml"]))]
    Health(ConfigArgs),
    /// Ask a local node whether it can serve requests; exit 0 if it can, and name the causes if not
    #[command(help_template = usage::with_example(&["symbolond ready --config /var/lib/symbolon/symbolond.toml"]))]
    Ready(ConfigArgs),
    /// Recover from a forked log (the nodes must be stopped)
    #[command(subcommand)]
    History(HistoryCommand),
    /// Restore keys into a new cluster from this node's directory (the node must be stopped)
    #[command(subcommand)]
    Restore(RestoreCommand),
    /// Show or change how the node's secrets are sealed
    #[command(subcommand)]
    Seal(SealCommand),
    /// Print this node's key for `symbolon cluster strict switch`
    #[command(help_template = usage::with_example(&["sudo symbolond strict-key --config /var/lib/symbolon/symbolond.toml"]))]
    StrictKey(ConfigArgs),
    /// Create and run a local development cluster
    #[command(help_template = usage::with_example(&["symbolond dev --dir cluster --nodes 3"]))]
    Dev(DevArgs),
}

#[derive(Args)]
struct ConfigArgs {
    /// Node configuration file
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
}

#[derive(Subcommand)]
enum HistoryCommand {
    /// Export this node's history to a file (contains no secrets)
    #[command(help_template = usage::with_example(&[
        "symbolond history export --config /var/lib/symbolon/symbolond.toml \\",
        "  --out node1.history",
    ]))]
    Export {
        #[command(flatten)]
        config: ConfigArgs,
        /// File to write
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
    },
    /// Preview what adopting another node's history would discard; apply with --confirm
    #[command(help_template = usage::with_example(&[
        "symbolond history adopt --config /var/lib/symbolon/symbolond.toml \\",
        "  node1.history",
    ]))]
    Adopt {
        #[command(flatten)]
        config: ConfigArgs,
        /// File written by `history export` on the other node
        file: PathBuf,
        /// Replace this node's history
        #[arg(long)]
        confirm: bool,
    },
}

#[derive(Subcommand)]
enum SealCommand {
    /// Show the sealing method, and the fingerprint of a TPM's attestation key
    #[command(help_template = usage::with_example(&["symbolond seal show --config /var/lib/symbolon/symbolond.toml"]))]
    Show(ConfigArgs),
    /// Seal the node with a new key, by the same method or another (the node must be stopped)
    #[command(help_template = usage::with_example(&[
        "sudo symbolond seal migrate --config /var/lib/symbolon/symbolond.toml --tpm",
    ]))]
    Migrate {
        #[command(flatten)]
        config: ConfigArgs,
        #[command(flatten)]
        seal: SealArgs,
    },
}

#[derive(Subcommand)]
enum RestoreCommand {
    /// Reshare this node's shares to a new cluster, as a handover file; the directory is not changed
    #[command(help_template = usage::with_example(&[
        "symbolond restore deal --config /var/lib/symbolon/symbolond.toml \\",
        "  --invitation invitation --fingerprint $CLUSTER_ID --out node1.handover",
    ]))]
    Deal {
        #[command(flatten)]
        config: ConfigArgs,
        /// File written by `symbolon restore begin`
        #[arg(long, value_name = "FILE")]
        invitation: PathBuf,
        /// Id of the new cluster, obtained from its administrators in person or by phone
        #[arg(long, value_name = "ID")]
        fingerprint: symbolon_protocol::id::ClusterId,
        /// Handover file to create
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        /// Give every node all PRF keys of a key with seats, if the new cluster has too few nodes for it to encrypt
        ///
        /// Its quantum threshold is then 1. Every dealer must add this flag.
        #[arg(long)]
        merge_seats: bool,
    },
}

#[derive(Args)]
struct CheckArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Also verify the whole store and decrypt every share (read-only)
    #[arg(long)]
    store: bool,
}

#[derive(Args)]
struct RunArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Join ticket, required at the first start of a node that is not in the genesis file
    #[arg(long, value_name = "FILE")]
    ticket: Option<PathBuf>,
}

#[derive(Args)]
struct JoinArgs {
    /// Directory that `init` created
    #[arg(long)]
    dir: PathBuf,
    /// The line that `genesis` printed, or the file that it wrote
    #[arg(value_name = "LINE|FILE")]
    genesis: String,
    /// Expected cluster id [default: show the cluster and ask for confirmation]
    #[arg(long, value_name = "ID")]
    cluster: Option<ClusterId>,
    /// Join ticket, for a node that is not in the genesis file
    #[arg(long, value_name = "FILE")]
    ticket: Option<PathBuf>,
    /// Pin of a cluster that has switched to strictness, from `symbolon cluster strict status`
    #[arg(long, value_name = "PIN", requires = "ticket")]
    strict_pin: Option<Pin>,
    /// Then run `systemctl enable --now symbolond`; the packaged unit uses /var/lib/symbolon
    #[arg(long)]
    start: bool,
}

#[derive(Args)]
struct InitArgs {
    /// Directory to create
    #[arg(long)]
    dir: PathBuf,
    /// User who will own the directory and run the node; needs root [default: the current user]
    #[arg(long, value_name = "USER")]
    owner: Option<String>,
    /// Name of the node
    #[arg(long)]
    name: Name,
    /// Address at which peers reach the node
    #[arg(long, value_name = "HOST:PORT")]
    peer: String,
    /// Address at which clients reach the node
    #[arg(long, value_name = "HOST:PORT")]
    client: String,
    /// Address to listen on for peers [default: the port of --peer, on every interface unless that is a loopback address]
    #[arg(long, value_name = "ADDRESS:PORT")]
    peer_bind: Option<String>,
    /// Address to listen on for clients [default: the port of --client, on every interface unless that is a loopback
    /// address]
    #[arg(long, value_name = "ADDRESS:PORT")]
    client_bind: Option<String>,
    /// Address to serve Prometheus metrics on, without TLS or authentication, such as 127.0.0.1:7402 [default: none]
    #[arg(long, value_name = "ADDRESS:PORT")]
    metrics: Option<SocketAddr>,
    /// Failure domain such as a rack or a site
    #[arg(long, default_value = "")]
    zone: String,
    /// Give the node an identity that commits to an ML-DSA key, as a strict cluster needs (preview)
    #[arg(long)]
    strict: bool,
    #[command(flatten)]
    seal: SealArgs,
}

#[derive(Args)]
struct GenesisArgs {
    /// Name of the cluster
    #[arg(long)]
    name: Name,
    /// Initial administrators; give at least two in case an identity is lost
    #[arg(long = "admin", value_name = "NAME=KEY|FILE", required = true)]
    admins: Vec<String>,
    /// Enrolment lines, or files with one line each; the first becomes node 1
    #[arg(long = "enrolment", value_name = "LINE|FILE", required = true, num_args = 1..)]
    enrolments: Vec<String>,
    /// Nodes that replicate the log but do not vote
    #[arg(long = "learner", value_name = "NAME")]
    learners: Vec<Name>,
    /// Number of log entries between Raft snapshots
    #[arg(long)]
    checkpoint_entries: Option<u64>,
    /// Make the cluster strict, so that breaking 256-bit curves gives nobody control of it; cannot be undone (preview)
    #[arg(long)]
    strict: bool,
    /// File to write
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
}

#[derive(Args)]
struct DevArgs {
    /// Only create or only run the cluster [default: both]
    #[arg(value_enum)]
    step: Option<DevStep>,
    /// Directory of the cluster
    #[arg(long)]
    dir: PathBuf,
    /// Number of nodes [default: 5, or the size of the existing cluster]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=99))]
    nodes: Option<u16>,
    /// Node k listens on this port + 10*k for peers, and on the next port for clients [default: 7400]
    #[arg(long)]
    base_port: Option<u16>,
    /// Host names of the nodes; each listens on all interfaces, on 7400 for peers and 7401 for clients
    #[arg(long, value_delimiter = ',')]
    hosts: Vec<String>,
    /// Number of log entries between Raft snapshots
    #[arg(long)]
    checkpoint_entries: Option<u64>,
    /// Make the cluster strict, so that breaking 256-bit curves gives nobody control of it (preview)
    #[arg(long)]
    strict: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum DevStep {
    /// Create the cluster
    Init,
    /// Run the existing cluster
    Run,
}

fn main() -> ExitCode {
    let checked = secret::check_arguments().map_err(str::to_owned);
    let parse = || Cli::try_parse().unwrap_or_else(|error| usage::safe_error(error, &Cli::command()).exit());
    match checked.and_then(|()| work(parse().command)).and_then(|text| print(&text)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            let _ = writeln!(std::io::stderr(), "symbolond: {}", escape::block(&why));
            ExitCode::FAILURE
        }
    }
}

/// Prints a result.
fn print(text: &str) -> Result<(), String> {
    if text.is_empty() {
        return Ok(());
    }
    let mut out = std::io::stdout();
    writeln!(out, "{}", escape::block(text))
        .and_then(|()| out.flush())
        .map_err(|e| format!("cannot write to standard output: {e}"))
}

/// Prints progress: a node keeps running when nobody reads it.
fn say(text: &str) {
    let _ = print(text);
}

fn warn(text: &str) {
    let _ = writeln!(std::io::stderr(), "warning: {}", escape::line(text));
}

fn work(command: Command) -> Result<String, String> {
    match command {
        Command::Init(args) => init(args),
        Command::Restore(RestoreCommand::Deal { config, invitation, fingerprint, out, merge_seats }) => {
            daemon::handover::deal_with(
                &config.config,
                &invitation,
                &fingerprint,
                &out,
                TooFewSeats::from_flag(merge_seats),
            )
        }
        Command::Genesis(args) => genesis(args),
        Command::Join(JoinArgs { dir, genesis, cluster, ticket, strict_pin, start }) => {
            print(&join::join(&join::Join {
                directory: &dir,
                genesis: &genesis,
                ticket: ticket.as_deref(),
                cluster,
                strict_pin,
            })?)?;
            if start {
                join::start_service()?;
            }
            Ok(String::new())
        }
        Command::Run(args) => {
            let config = load_and_warn(&args.config.config)?;
            say(&format!("cluster {}", setup::read_genesis(&config.genesis)?.cluster_id()));
            daemon::run(&args.config.config, args.ticket.as_deref()).map(|()| String::new())
        }
        Command::Check(args) => {
            load_and_warn(&args.config.config).and_then(|_| daemon::check(&args.config.config, args.store, warn))
        }
        Command::StrictKey(args) => daemon::strict_key(&args.config),
        Command::Repair(args) => daemon::repair(&args.config),
        Command::Health(args) => daemon::ask_health(&args.config),
        Command::Ready(args) => daemon::ask_ready(&args.config),
        Command::History(HistoryCommand::Export { config, out }) => split::export(&config.config, &out),
        Command::History(HistoryCommand::Adopt { config, file, confirm }) => {
            split::adopt(&config.config, &file, confirm)
        }
        Command::Seal(SealCommand::Show(args)) => daemon::show_seal(&args.config),
        Command::Seal(SealCommand::Migrate { config, seal }) => {
            let missing = "name the new seal: --key-file, --passphrase, --passphrase-file, --pkcs11 or --tpm";
            seal::migrate(&config.config, &seal.seal(warn)?.ok_or(missing)?)
        }
        Command::Dev(args) => dev(args),
    }
}

fn load_and_warn(path: &Path) -> Result<Config, String> {
    let config = Config::load(path).map_err(|e| e.to_string())?;
    config.warnings().iter().for_each(|warning| warn(warning));
    Ok(config)
}

fn init(args: InitArgs) -> Result<String, String> {
    let InitArgs { dir, owner, name, peer, client, peer_bind, client_bind, metrics, zone, strict, seal } = args;
    let init = setup::Init {
        directory: &dir,
        name,
        peer_bind: peer_bind.unwrap_or_else(|| setup::default_bind(&peer)),
        client_bind: client_bind.unwrap_or_else(|| setup::default_bind(&client)),
        peer,
        client,
        metrics,
        zone,
        seal: seal.seal(warn)?.unwrap_or(Seal::KeyFile),
        strictness: Strictness::from_flag(strict),
    };
    let line = match owner {
        Some(owner) => {
            init.check().and_then(|()| account::create_directory(&dir, &owner))?;
            account::as_owner(&dir, || setup::init(&init))?
        }
        None => setup::init(&init)?,
    };
    let saved = dir.join(setup::ENROLMENT);
    print(&line)
        .map_err(|why| format!("{why}; the node was created, and its enrolment line is in {}", saved.display()))?;
    Ok(String::new())
}

fn genesis(args: GenesisArgs) -> Result<String, String> {
    let strictness = Strictness::from_flag(args.strict);
    let mut administrators = BTreeMap::new();
    for admin in &args.admins {
        let pair = admin.split_once('=').ok_or_else(|| format!("`{admin}` is not NAME=PUBLIC-KEY"))?;
        let name = Name::new(pair.0).map_err(|e| e.to_string())?;
        let key = administrator_key(pair.1, strictness)
            .map_err(|e| format!("administrator {name}: {}: {e}", escape::excerpt(pair.1)))?;
        if administrators.insert(name.clone(), key).is_some_and(|other| other != key) {
            return Err(format!("administrator `{name}` is given twice: each key needs a name of its own"));
        }
    }
    if administrators.len() < 2 {
        warn("with one administrator, losing that identity means losing control of the cluster");
    }
    let mut lines = Vec::new();
    for enrolment in &args.enrolments {
        let read =
            || input::read_lines(Path::new(enrolment), input::SMALL_BYTES).map_err(|e| format!("{enrolment}: {e}"));
        lines.push(if Enrolment::is_line(enrolment) { enrolment.clone() } else { read()? });
    }
    let genesis =
        setup::genesis(args.name, administrators, &lines, &args.learners, args.checkpoint_entries, strictness)?;
    if is_stdio(&args.out) {
        let _ = writeln!(std::io::stderr(), "cluster {}", genesis.cluster_id());
        return Ok(genesis.to_file().trim_end().to_owned());
    }
    let file = output::create_new(&args.out, output::PUBLIC, genesis.to_file().as_bytes());
    file.map_err(|e| setup::not_created(&args.out, &e))?;
    let line = join::genesis_line(&genesis);
    if line.len() <= PASTED_BYTES {
        let _ = writeln!(std::io::stderr(), "pass this line, or the file, to `symbolond join` on each node:\n{line}");
    }
    Ok(format!("cluster {}", genesis.cluster_id()))
}

fn administrator_key(argument: &str, strictness: Strictness) -> Result<PublicKey, Box<dyn std::error::Error>> {
    let is_inline = public_key::is_inline(argument);
    let bytes = if is_inline { argument.into() } else { input::read(Path::new(argument), input::SMALL_BYTES)? };
    let key = PublicKey::from_bytes(&public_key::parse(&bytes)?)?;
    let text = symbolon_files::text::decode(&bytes).unwrap_or_default();
    if strictness.is_strict() && public_key::split_opening(&text).1.and_then(|text| opening_of(text, &key)).is_none() {
        return Err(
            "a strict cluster needs the whole .pub file of an identity from `symbolon identity new --strict`".into()
        );
    }
    Ok(key)
}

fn dev(args: DevArgs) -> Result<String, String> {
    let DevArgs { step, dir, nodes, base_port, hosts, checkpoint_entries, strict } = args;
    let strictness = Strictness::from_flag(strict);
    let dev = setup::Dev { directory: dir.clone(), nodes, base_port, hosts, checkpoint_entries, strictness };
    if step != Some(DevStep::Run) {
        setup::dev_init(&dev)?;
        say(&format!("source {}", escape::shell(dir.join("env"))));
    }
    if step != Some(DevStep::Init) {
        let made =
            dev.existing()?.ok_or_else(|| format!("{}: there is no cluster; create one with `init`", dir.display()))?;
        let nodes = u16::try_from(made.members.len()).map_err(|e| e.to_string())?;
        daemon::dev_run(&dir, nodes, || say("ready"))?;
    }
    Ok(String::new())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_examples(command: &clap::Command) -> usize {
        if command.has_subcommands() {
            return command.get_subcommands().map(check_examples).sum();
        }
        let help = command.clone().term_width(0).render_help().to_string();
        let example = help.split("\n\n").find_map(|section| section.strip_prefix("Example:\n")).unwrap_or_default();
        let example = example.replace("$CLUSTER_ID", &"ab".repeat(32));
        let words = Vec::from_iter(example.split_whitespace().filter(|word| !["sudo", "\\"].contains(word)));
        assert!(words.contains(&command.get_name()), "{help}");
        assert_eq!(Cli::try_parse_from(words).err().map(|error| error.to_string()), None);
        1
    }

    #[test]
    fn every_command_has_an_example_that_parses() {
        assert_eq!(check_examples(&Cli::command()), 15);
    }
}
