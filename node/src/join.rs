//! `symbolond join`: gives an initialised node its genesis file, once the operator has confirmed the cluster.

use std::io::{BufRead as _, Read as _, Write as _};
use std::path::Path;
use std::process::Command;

use symbolon_files::{escape, input, output, secret};
use symbolon_protocol::genesis::{Genesis, MemberRole};
use symbolon_protocol::id::{ClusterId, NodeId};
use symbolon_protocol::internal::strict::Strictness;
use symbolon_protocol::internal::strict::{Assurance, Pin, VOUCHED_TICKET_BYTES, follow_ticket_file, ticket_file};
use symbolon_protocol::limits;
use symbolon_protocol::membership::Followed;

use crate::account::as_owner;
use crate::link::member_with;
use crate::load::{TICKET, load_config};
use crate::seal::IdentityFile;
use crate::setup::read_genesis;

/// A genesis line is the file's first line, a colon and its digits.
const LINE_PREFIX: &str = "symbolon-genesis-v1:";
/// The longest answer that is read at the prompt, in bytes.
const ANSWER_BYTES: u64 = 64;

/// The genesis file as one word, for pasting.
#[must_use]
pub fn genesis_line(genesis: &Genesis) -> String {
    let file = genesis.to_file();
    let digits: String = file.lines().skip(1).filter(|line| !line.starts_with('#')).collect();
    format!("{LINE_PREFIX}{digits}")
}

/// Reads a genesis line, or the named file, which may also hold such a line.
fn genesis_from(argument: &str) -> Result<Genesis, String> {
    let (source, text) = if argument.trim_start().starts_with(LINE_PREFIX) {
        ("the genesis line".to_owned(), argument.to_owned())
    } else {
        let path = Path::new(argument);
        let source = escape::excerpt(&secret::show_path(Path::new(argument)));
        let text = input::read_lines(path, limits::GENESIS_BYTES).map_err(|error| format!("{source}: {error}"))?;
        (source, text)
    };
    let text = text.trim();
    let text = if text.starts_with(LINE_PREFIX) { text.replacen(':', "\n", 1) } else { text.to_owned() };
    Genesis::parse_file(&text).map_err(|error| format!("{source}: {error}; copy all of it again"))
}

/// The arguments of `symbolond join`.
pub struct Join<'a> {
    /// The directory that `init` created.
    pub directory: &'a Path,
    /// A genesis line, or the path of a genesis file.
    pub genesis: &'a str,
    /// The join ticket of a node that is not in the genesis file.
    pub ticket: Option<&'a Path>,
    /// The expected cluster id. Without it, the operator is asked.
    pub cluster: Option<ClusterId>,
    /// The pin of a cluster that has switched to strictness.
    pub strict_pin: Option<Pin>,
}

/// Checks that the cluster has this node, has the operator confirm it, and stores genesis and ticket. It can be repeated.
///
/// # Errors
/// When an input is damaged, the node is not a member, it belongs to another cluster, or the operator does not confirm.
pub fn join(join: &Join<'_>) -> Result<String, String> {
    let genesis = genesis_from(join.genesis)?;
    let cluster = genesis.cluster_id();
    if let Some(expected) = join.cluster.filter(|expected| *expected != cluster) {
        return Err(format!("this is the genesis of cluster {cluster}, not of {expected}"));
    }
    let followed = join.ticket.map_or_else(|| Ok(Followed::genesis(&genesis)), |path| follow(path, &genesis))?;
    check_pin(&followed, join.strict_pin)?;
    let path = join.directory.join("symbolond.toml");
    if matches!(path.try_exists(), Ok(false)) {
        return Err(format!("{} holds no node: run `symbolond init` first", join.directory.display()));
    }
    as_owner(join.directory, || {
        let (config, _lock) = load_config(&path)?;
        let me = member_with(&followed.newest().members, &IdentityFile::read(config.identity.existing()?)?.public()).ok_or(
            "this node is not a member of that cluster: create the genesis file with its enrolment line, or pass the ticket \
             from `symbolon member add` with --ticket",
        )?;
        let is_installed = is_installed(&config.genesis, cluster)?;
        if !is_installed && join.cluster.is_none() {
            confirm(&describe(&genesis, me))?;
        }
        if join.ticket.is_some() {
            let path = config.data.join(TICKET);
            let text = ticket_file(&followed);
            let written = output::Output::new(&path).and_then(|file| file.write(text.as_bytes()));
            written.map_err(|error| format!("{}: {error}", path.display()))?;
        }
        if !is_installed {
            let written = output::create_new(&config.genesis, output::PUBLIC, genesis.to_file().as_bytes());
            written.map_err(|error| format!("{}: {error}", config.genesis.display()))?;
        }
        Ok(format!("node {me} of cluster {} {cluster}", genesis.name))
    })
}

/// Refuses a ticket that does not have the pin which the operator was told.
pub(crate) fn check_pin(ticket: &Followed, known: Option<Pin>) -> Result<(), String> {
    Assurance::of(ticket).check_pin(known).map_err(|refusal| {
        format!(
            "the ticket is refused: {}. Install it with `symbolond join --ticket FILE --strict-pin PIN`, and the pin that \
             an administrator's `symbolon cluster strict status` shows",
            refusal.message
        )
    })
}

fn follow(ticket: &Path, genesis: &Genesis) -> Result<Followed, String> {
    let failed = |why: String| format!("{}: {why}", secret::show_path(ticket));
    let text = input::read_lines(ticket, VOUCHED_TICKET_BYTES).map_err(|error| failed(error.to_string()))?;
    follow_ticket_file(&text, genesis).map_err(failed)
}

/// Whether the node has this cluster's genesis file already. Another one is never replaced.
fn is_installed(path: &Path, cluster: ClusterId) -> Result<bool, String> {
    if !path.exists() {
        return Ok(false);
    }
    match read_genesis(path)?.cluster_id() {
        installed if installed == cluster => Ok(true),
        other => {
            Err(format!("this node belongs to cluster {other}; if it has never started, delete {}", path.display()))
        }
    }
}

/// Everything that the operator is about to trust. Unlike the comments of the file, it is what the cluster id covers.
fn describe(genesis: &Genesis, me: NodeId) -> String {
    let nodes = genesis.members.iter().map(|(id, member)| {
        let role = if member.role == MemberRole::Voter { "voter" } else { "learner" };
        let mark = if *id == me { " (this node)" } else { "" };
        format!("{role} {} {} {} {}{mark}", member.name, member.key, member.peer_address, member.client_address)
    });
    let administrators = genesis.administrators.iter().map(|(name, key)| format!("administrator {name} {key}"));
    let title = format!("cluster {} {}", genesis.name, genesis.cluster_id());
    let strict =
        Strictness::of(genesis).is_strict().then(|| "strict: every signature needs an ML-DSA voucher".to_owned());
    std::iter::once(title)
        .chain(strict)
        .chain(nodes)
        .chain(administrators)
        .map(|line| escape::line(&line) + "\n")
        .collect()
}

fn confirm(description: &str) -> Result<(), String> {
    let _ = write!(std::io::stderr(), "{description}Compare the cluster id with the other operators. Join? [y/N] ");
    let mut answer = String::new();
    let read = std::io::stdin().lock().take(ANSWER_BYTES).read_line(&mut answer);
    if read.is_ok() && ["y", "yes"].contains(&answer.trim().to_lowercase().as_str()) {
        return Ok(());
    }
    Err("not confirmed, so nothing was written: answer `y`, or pass the expected id with --cluster".to_owned())
}

/// Enables and starts the systemd unit, which runs `symbolond check` first.
///
/// # Errors
/// When `systemctl` is missing or fails.
pub fn start_service() -> Result<(), String> {
    let why = match Command::new("systemctl").args(["enable", "--now", "symbolond"]).status() {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => format!("systemctl failed ({status}); see `journalctl -u symbolond`"),
        Err(error) => format!("cannot run systemctl: {error}; without systemd, use `symbolond run`"),
    };
    Err(format!("the genesis file is installed, but the node did not start: {why}"))
}
