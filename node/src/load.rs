//! What a node reads before it starts anything: configuration, genesis, identity and, when it joined later, its ticket.

use std::collections::BTreeMap;
use std::path::Path;

use symbolon_files::input::read_lines;
use symbolon_files::output::Output;
use symbolon_protocol::genesis::{Genesis, Member};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::identity::{Identity, PublicKey};
use symbolon_protocol::internal::strict::{VOUCHED_TICKET_BYTES, follow_ticket_file, ticket_file};
use symbolon_protocol::membership::Followed;

use crate::account::as_owner;
use crate::config::Config;
use crate::join::check_pin;
use crate::link::member_with;
use crate::seal::staging::{DirectoryLock, Staging};
use crate::seal::{IdentityFile, SealKey};
use crate::setup::read_genesis;

/// Where the join ticket is kept, in the data directory.
pub(crate) const TICKET: &str = "ticket";

/// Everything that is read before anything is started.
pub(crate) struct Loaded {
    pub(crate) config: Config,
    pub(crate) genesis: Genesis,
    pub(crate) identity: Identity,
    pub(crate) me: NodeId,
    /// As far as the join ticket leads; genesis without one.
    pub(crate) followed: Followed,
    /// Present if the identity needed it.
    seal_key: Option<SealKey>,
    _lock: DirectoryLock,
}

impl Loaded {
    /// The members that this node begins with.
    pub(crate) fn members(&self) -> &BTreeMap<NodeId, Member> {
        &self.followed.newest().members
    }

    /// Runs `work` with the seal key, without asking a device or the operator a second time.
    pub(crate) fn with_seal_key<T>(&self, work: impl FnOnce(&SealKey) -> T) -> Result<T, String> {
        Ok(match &self.seal_key {
            Some(key) => work(key),
            None => work(&self.config.open_seal()?),
        })
    }

    /// Keeps the ticket, so that the next start needs none.
    pub(crate) fn keep_ticket(&self) -> Result<(), String> {
        let path = self.config.data.join(TICKET);
        if self.followed.version() == 0 {
            return Ok(());
        }
        let text = ticket_file(&self.followed);
        let written = Output::new(&path).and_then(|file| file.write(text.as_bytes()));
        written.map_err(|e| format!("{}: {e}", path.display()))
    }
}

/// Follows the ticket that was given now, else in the configuration, else at an earlier start.
fn follow_ticket(config: &Config, genesis: &Genesis, given: Option<&Path>) -> Result<Followed, String> {
    let kept = config.data.join(TICKET);
    let Some(path) = given.or(config.ticket.as_deref()) else {
        return if kept.exists() { read_ticket(&kept, genesis) } else { Ok(Followed::genesis(genesis)) };
    };
    let followed = read_ticket(path, genesis)?;
    // Only `symbolond join` installs a ticket with a switch, and no other ticket replaces its pin.
    let pin = read_ticket(&kept, genesis).ok().and_then(|installed| installed.pin());
    check_pin(&followed, pin).map(|()| followed)
}

fn read_ticket(path: &Path, genesis: &Genesis) -> Result<Followed, String> {
    let text = read_lines(path, VOUCHED_TICKET_BYTES).map_err(|e| format!("{}: {e}", path.display()))?;
    follow_ticket_file(&text, genesis).map_err(|e| format!("{}: {e}", path.display()))
}

/// Reads everything; a join ticket is walked from genesis.
///
/// # Errors
/// What the operator should know, with the file.
pub(crate) fn load(path: &Path, ticket: Option<&Path>) -> Result<Loaded, String> {
    let (config, lock) = load_config(path)?;
    let file = IdentityFile::read(config.identity.existing()?)?;
    let (genesis, me, followed) = read_membership(&config, &file.public(), ticket)?;
    let (identity, seal_key) = match file {
        IdentityFile::Plain(identity) => (identity, None),
        sealed => {
            let key = config.open_seal()?;
            (open_identity(&config, sealed, &key)?, Some(key))
        }
    };
    Ok(Loaded { config, genesis, identity, me, followed, seal_key, _lock: lock })
}

/// Reads the configuration after settling an interrupted seal migration, and keeps another from starting.
pub(crate) fn load_config(path: &Path) -> Result<(Config, DirectoryLock), String> {
    let read = || Config::load(path).map_err(|error| error.to_string());
    loop {
        let lock = DirectoryLock::shared(&read()?.data)?;
        let config = read()?;
        if !(Staging { config_path: path, config: &config }).is_pending() {
            return Ok((config, lock));
        }
        drop(lock);
        let lock = DirectoryLock::exclusive(&config.data)?;
        as_owner(&config.data, || Staging { config_path: path, config: &read()? }.settle(&lock))?;
    }
}

pub(crate) fn open_identity(config: &Config, file: IdentityFile, seal: &SealKey) -> Result<Identity, String> {
    match file {
        IdentityFile::Plain(identity) => Ok(identity),
        IdentityFile::Sealed(sealed) => sealed.open(seal).ok_or_else(|| {
            format!("{} is damaged, or was not sealed with {}", config.identity, config.seal_file().display())
        }),
    }
}

/// The genesis, the number of the node with this key, and the membership that it begins with.
pub(crate) fn read_membership(
    config: &Config,
    key: &PublicKey,
    ticket: Option<&Path>,
) -> Result<(Genesis, NodeId, Followed), String> {
    let genesis = read_genesis(&config.genesis)?;
    let followed = follow_ticket(config, &genesis, ticket)?;
    let joined = member_with(&followed.newest().members, key);
    let me = joined.or_else(|| member_with(&genesis.members, key)).ok_or_else(|| {
        format!(
            "{}: this identity is not in the genesis file and has no join ticket: to join an existing cluster, get a \
             ticket from `symbolon member add` and start with `symbolond run --ticket FILE`",
            config.identity
        )
    })?;
    Ok((genesis, me, followed))
}
