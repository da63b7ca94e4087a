//! Files that a node is set up with: identity, seal key, genesis; and whole clusters for development.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use rand_core::{OsRng, RngCore as _};
use symbolon_files::config::address;
use symbolon_files::{escape, input, output, secret};
use symbolon_protocol::genesis::{Enrolment, Genesis, Member, MemberRole, NO_CLUSTER};
use symbolon_protocol::id::{Name, NodeId, StoreId};
use symbolon_protocol::identity::{Domain, Identity, PublicKey};
use symbolon_protocol::internal::strict::{CommittingKey, Strictness, enrolment_line, parse_enrolment};
use symbolon_protocol::limits;
use symbolon_rpc::identity_file;

use crate::config::{AuditConfig, Config, LogFormat, MetricsConfig, SealMethod, SigningConfig};
use crate::seal::{IdentityFile, Seal};

/// File in a node's directory with the id of the store that it will make; the first start removes it.
pub const STORE_ID: &str = "store-id";

/// File in a node's directory with a copy of its enrolment line.
pub const ENROLMENT: &str = "enrolment";

fn at(path: &Path, what: impl std::fmt::Display) -> String {
    format!("{}: {what}", secret::show_path(path))
}

/// Writes a new identity; the file is readable by its owner alone and never overwritten.
///
/// # Errors
/// When the file exists or cannot be written.
pub fn write_identity(path: &Path, identity: &Identity) -> Result<(), String> {
    identity_file::create(path, identity).map_err(|e| at(path, e))
}

/// Reads an identity.
///
/// # Errors
/// When others may read the file, or it holds something else.
pub fn read_identity(path: &Path) -> Result<Identity, String> {
    identity_file::read(path).map_err(|error| match error.hint {
        // Other hints advise a new identity, which would not be this node's.
        Some(hint) if error.is_exposed => format!("{}: run {hint}", error.message),
        _ => error.message,
    })
}

/// Reads a genesis file.
///
/// # Errors
/// When it cannot be read or holds something else.
pub fn read_genesis(path: &Path) -> Result<Genesis, String> {
    let text = input::read_lines(path, limits::GENESIS_BYTES).map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound => {
            at(path, format!("{error}; install the file that `symbolond genesis` wrote with `symbolond join`"))
        }
        _ => at(path, error),
    })?;
    Genesis::parse_file(&text).map_err(|e| at(path, e))
}

/// Where to listen for an advertised address: there if it is a loopback address, otherwise on every interface of its family.
#[must_use]
pub fn default_bind(advertised: &str) -> String {
    let (host, port) = advertised.rsplit_once(':').unwrap_or_default();
    if advertised.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback()) {
        return advertised.to_owned();
    }
    if host.eq_ignore_ascii_case("localhost") {
        return format!("127.0.0.1:{port}");
    }
    format!("{}:{port}", if host.contains(':') { "[::]" } else { "0.0.0.0" })
}

/// What `symbolond init` is told.
pub struct Init<'a> {
    /// Directory that is made.
    pub directory: &'a Path,
    /// Name of the node.
    pub name: Name,
    /// Where peers reach it.
    pub peer: String,
    /// Where clients reach it.
    pub client: String,
    /// Where it listens for peers.
    pub peer_bind: String,
    /// Where it listens for clients.
    pub client_bind: String,
    /// Where it serves metrics, if it does.
    pub metrics: Option<SocketAddr>,
    /// Failure domain.
    pub zone: String,
    /// How it is sealed. Paths in it are absolute.
    pub seal: Seal,
    /// Whether it can join a strict cluster.
    pub strictness: Strictness,
}

impl Init<'_> {
    /// Refuses what `check` or `genesis` would refuse later.
    ///
    /// # Errors
    /// Names the argument that is wrong.
    pub fn check(&self) -> Result<(), String> {
        for (flag, advertised, bind) in
            [("--peer", &self.peer, &self.peer_bind), ("--client", &self.client, &self.client_bind)]
        {
            if address(advertised).map_err(|why| format!("{flag}: {why}"))? != *advertised {
                return Err(format!("{flag}: host:port is expected, without blanks"));
            }
            let Ok(bind) = bind.parse::<SocketAddr>() else {
                return Err(format!(
                    "{flag}-bind: `{}` is not an IP address and port, such as 0.0.0.0:7400",
                    escape::excerpt(bind)
                ));
            };
            if self.metrics.is_some_and(|metrics| overlap(metrics, bind)) {
                return Err(format!("--metrics: port {} is that of {flag}; choose another", bind.port()));
            }
        }
        if self.peer_bind == self.client_bind || self.peer == self.client {
            return Err("the peer address and the client address must differ".to_owned());
        }
        if self.zone.len() > limits::NAME_BYTES {
            return Err(format!("--zone exceeds the limit of {} bytes", limits::NAME_BYTES));
        }
        Ok(())
    }
}

/// Whether a listener on one address keeps another from the other.
fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    one.port() == other.port() && (one.ip() == other.ip() || one.ip().is_unspecified() || other.ip().is_unspecified())
}

/// Makes a node's directory: identity, seal, configuration. Gives its enrolment line.
///
/// # Errors
/// When something of it exists or cannot be written, or an argument makes no sense.
pub fn init(init: &Init<'_>) -> Result<String, String> {
    init.check()?;
    let directory = init.directory;
    std::fs::create_dir_all(directory).map_err(|e| at(directory, e))?;
    std::fs::set_permissions(directory, std::fs::Permissions::from_mode(0o700)).map_err(|e| at(directory, e))?;
    if directory.join("identity").exists() {
        let saved = directory.join(ENROLMENT);
        let offer =
            if saved.exists() { format!(" (its enrolment line is in {})", saved.display()) } else { String::new() };
        return Err(at(directory, format!("a node already exists here{offer}; choose another directory")));
    }
    // The seal first: a missing passphrase or device then leaves no file behind.
    let seal_key = init.seal.create(&directory.join(init.seal.method().file_name()))?;
    let identity = init.strictness.generate(&mut OsRng);
    IdentityFile::create(&directory.join("identity"), &identity, init.seal.covers_identity().then_some(&seal_key))?;
    let mut config = Config {
        genesis: "genesis".into(),
        identity: secret::SecretFile::new("identity", "identity"),
        data: ".".into(),
        peer_bind: init.peer_bind.clone(),
        client_bind: init.client_bind.clone(),
        seal: SealMethod::KeyFile,
        seal_key: None,
        passphrase_file: None,
        pkcs11: None,
        tpm: None,
        ticket: None,
        health_socket: "health.sock".into(),
        max_round_trip_ms: None,
        scrub_minutes: None,
        max_connections: 4096,
        max_connections_per_address: 1024,
        max_requests: 1024,
        worker_threads: None,
        usage_log_max_mib: 16 * 1024,
        log_format: LogFormat::Text,
        log_filter: "info".to_owned(),
        signing: SigningConfig::default(),
        audit: AuditConfig::default(),
        metrics: MetricsConfig { listen: init.metrics.map(|address| address.to_string()), ..MetricsConfig::default() },
        peer_addresses: BTreeMap::new(),
        webhook: Vec::new(),
    };
    config.set_seal(&init.seal);
    let path = directory.join("symbolond.toml");
    write_new(&path, &config.to_toml())?;
    let member = Member {
        name: init.name.clone(),
        key: identity.public(),
        peer_address: init.peer.clone(),
        client_address: init.client.clone(),
        zone: init.zone.clone(),
        role: MemberRole::Voter,
    };
    let mut store = [0; 16];
    OsRng.fill_bytes(&mut store);
    let store = StoreId::from_bytes(store);
    write_new(&directory.join(STORE_ID), &format!("{store}\n"))?;
    let signature = identity.sign(Domain::Enrolment, &NO_CLUSTER, &Enrolment::payload(&member, store));
    let opening = CommittingKey::of(&identity).map(|key| key.opening());
    let line = enrolment_line(&Enrolment { member, store, signature }, opening);
    let saved = directory.join(ENROLMENT);
    let written = output::Output::new(&saved).and_then(|file| file.write(format!("{line}\n").as_bytes()));
    written.map_err(|e| at(&saved, e))?;
    Ok(line)
}

/// The id that was enrolled for the store; none when a store has it already.
///
/// # Errors
/// When the file cannot be read or holds something else.
pub fn read_store_id(path: &Path) -> Result<Option<StoreId>, String> {
    match input::read_lines(path, input::SMALL_BYTES) {
        Ok(text) => text.trim().parse().map(Some).map_err(|e| at(path, e)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(at(path, error)),
    }
}

/// Writes a file that must not exist yet.
fn write_new(path: &Path, text: &str) -> Result<(), String> {
    output::create_new(path, output::PUBLIC, text.as_bytes()).map_err(|e| not_created(path, &e))
}

/// Why a file of a new cluster or node was not written.
#[must_use]
pub fn not_created(path: &Path, error: &std::io::Error) -> String {
    if error.kind() != std::io::ErrorKind::AlreadyExists {
        return at(path, error);
    }
    at(
        path,
        "it exists: choose another path. Do not delete an earlier cluster's genesis file, which a restore may need",
    )
}

/// Joins enrolment lines and administrators to a genesis.
///
/// # Errors
/// When a line is damaged, names repeat, or the cluster would make no sense.
pub fn genesis(
    name: Name,
    administrators: BTreeMap<Name, PublicKey>,
    lines: &[String],
    learners: &[Name],
    checkpoint_entries: Option<u64>,
    strictness: Strictness,
) -> Result<Genesis, String> {
    let mut members = BTreeMap::new();
    for (line, number) in lines.iter().zip(1u16..) {
        let (Enrolment { mut member, .. }, of_node) =
            parse_enrolment(line).map_err(|e| format!("enrolment line {number}: {e}"))?;
        if strictness.is_strict() && !of_node.is_strict() {
            return Err(format!(
                "node `{}` cannot join a strict cluster: create it again with `symbolond init --strict`",
                member.name
            ));
        }
        if of_node.is_strict() && !strictness.is_strict() {
            return Err(format!("node `{}` was created for a strict cluster: add --strict", member.name));
        }
        if learners.contains(&member.name) {
            member.role = MemberRole::Learner;
        }
        let id = NodeId::new(number).ok_or("node numbers begin at 1")?;
        members.insert(id, member);
    }
    if let Some(unknown) = learners.iter().find(|name| members.values().all(|member| member.name != **name)) {
        return Err(format!("--learner {unknown}: no enrolled node has that name"));
    }
    let mut salt = [0; 16];
    OsRng.fill_bytes(&mut salt);
    let checkpoint_entries = checkpoint_entries.unwrap_or(limits::CHECKPOINT_ENTRIES);
    let genesis = Genesis { name, members, administrators, checkpoint_entries, salt: strictness.salt(salt) };
    genesis.check().map_err(|e| e.to_string())?;
    Ok(genesis)
}

/// Nodes of a cluster for development, unless it is told otherwise.
const DEV_NODES: u16 = 5;
/// Its base port.
const DEV_PORT: u16 = 7400;

/// What `symbolond dev` is told; all but the directory may be left open.
#[derive(Default)]
pub struct Dev {
    /// Directory of the cluster.
    pub directory: PathBuf,
    /// Number of nodes.
    pub nodes: Option<u16>,
    /// Port 10·k above this one is node k's peer port, the next one its client port.
    pub base_port: Option<u16>,
    /// Host names of the nodes; with them every node uses ports 7400 and 7401 and listens everywhere.
    pub hosts: Vec<String>,
    /// Entries between two checkpoints.
    pub checkpoint_entries: Option<u64>,
    /// Whether the cluster must be strict. An existing one may be so anyway.
    pub strictness: Strictness,
}

impl Dev {
    fn addresses(&self, number: u16) -> Result<[String; 4], String> {
        if let Some(host) = self.hosts.get(usize::from(number) - 1) {
            let on = |port: u16| address(&format!("{}:{port}", host.trim())).map_err(|why| format!("--hosts: {why}"));
            return Ok([on(7400)?, on(7401)?, default_bind(&on(7400)?), default_bind(&on(7401)?)]);
        }
        let base = self.base_port.unwrap_or(DEV_PORT);
        let port = number.checked_mul(10).and_then(|offset| base.checked_add(offset));
        let port = port.filter(|port| *port < u16::MAX).ok_or("the base port is too high")?;
        let peer = format!("127.0.0.1:{port}");
        let client = format!("127.0.0.1:{}", port + 1);
        Ok([peer.clone(), client.clone(), peer, client])
    }

    /// The cluster that is there already; none when nothing was made yet.
    ///
    /// # Errors
    /// When it is another one than this asks for, naming the options, or cannot be read.
    pub fn existing(&self) -> Result<Option<Genesis>, String> {
        if !self.directory.join("env").exists() {
            return Ok(None);
        }
        let genesis = read_genesis(&self.directory.join("admin/genesis"))?;
        let first = genesis.members.values().next().map(|member| &member.peer_address);
        let wanted = self.addresses(1)?;
        let is_elsewhere = first != wanted.first();
        let other = [
            ("--nodes", self.nodes.is_some_and(|nodes| usize::from(nodes) != genesis.members.len())),
            ("--base-port", self.base_port.is_some() && is_elsewhere),
            ("--hosts", !self.hosts.is_empty() && is_elsewhere),
            ("--strict", self.strictness.is_strict() && !Strictness::of(&genesis).is_strict()),
            ("--checkpoint-entries", self.checkpoint_entries.is_some_and(|count| count != genesis.checkpoint_entries)),
        ];
        let other: Vec<&str> = other.iter().filter(|(_, differs)| *differs).map(|(option, _)| *option).collect();
        if other.is_empty() {
            return Ok(Some(genesis));
        }
        let what = format!(
            "a cluster of {} nodes was created here with different values of {}",
            genesis.members.len(),
            other.join(", ")
        );
        Err(at(&self.directory, format!("{what}: leave them out to run it, or name another directory")))
    }
}

/// Makes a whole cluster for development: nodes, genesis, one administrator, a file to source. Nothing is made twice.
///
/// # Errors
/// When something cannot be written, an argument makes no sense, or another cluster is there.
pub fn dev_init(dev: &Dev) -> Result<(), String> {
    if dev.existing()?.is_some() {
        return Ok(());
    }
    let nodes = dev.nodes.unwrap_or(DEV_NODES);
    if !dev.hosts.is_empty() && dev.hosts.len() != usize::from(nodes) {
        return Err(format!("{nodes} nodes need {nodes} hosts, and {} are named", dev.hosts.len()));
    }
    let addresses = (1..=nodes).map(|number| dev.addresses(number)).collect::<Result<Vec<_>, _>>()?;
    if addresses.iter().collect::<BTreeSet<_>>().len() < addresses.len() {
        return Err("--hosts names a host twice".to_owned());
    }
    if dev.checkpoint_entries.is_some_and(|entries| entries < 16) {
        return Err("--checkpoint-entries must be at least 16".to_owned());
    }
    let mut lines = Vec::new();
    let mut learners = Vec::new();
    for (number, [peer, client, peer_bind, client_bind]) in (1..=nodes).zip(addresses) {
        let name = Name::new(&format!("node{number}")).map_err(|e| e.to_string())?;
        let directory = dev.directory.join(name.as_str());
        // A larger cluster has three zones, and learners beside the voters.
        let is_large = usize::from(nodes) > limits::VOTERS;
        let zone = format!("zone{}", if is_large { (number - 1) % 3 + 1 } else { number });
        if usize::from(number) > limits::VOTERS {
            learners.push(name.clone());
        }
        lines.push(init(&Init {
            directory: &directory,
            name,
            peer,
            client,
            peer_bind,
            client_bind,
            metrics: None,
            zone,
            seal: Seal::KeyFile,
            strictness: dev.strictness,
        })?);
    }
    let admin = dev.strictness.generate(&mut OsRng);
    let admin_directory = dev.directory.join("admin");
    std::fs::create_dir_all(&admin_directory).map_err(|e| at(&admin_directory, e))?;
    write_identity(&admin_directory.join("identity"), &admin)?;
    let administrators = BTreeMap::from([(Name::new("admin").map_err(|e| e.to_string())?, admin.public())]);
    let name = Name::new("dev").map_err(|e| e.to_string())?;
    let genesis = genesis(name, administrators, &lines, &learners, dev.checkpoint_entries, dev.strictness)?;
    for member in genesis.members.values() {
        write_new(&dev.directory.join(member.name.as_str()).join("genesis"), &genesis.to_file())?;
    }
    write_new(&admin_directory.join("genesis"), &genesis.to_file())?;
    write_env(dev, &genesis)
}

/// The file to source is written last: with it the cluster is complete.
fn write_env(dev: &Dev, genesis: &Genesis) -> Result<(), String> {
    let directory = std::path::absolute(&dev.directory).map_err(|e| at(&dev.directory, e))?;
    let endpoints: Vec<&str> = genesis.members.values().map(|m| m.client_address.as_str()).collect();
    let text = format!(
        "export SYMBOLON_GENESIS={}\nexport SYMBOLON_IDENTITY={}\nexport SYMBOLON_ENDPOINTS={}\n",
        escape::shell(directory.join("admin/genesis")),
        escape::shell(directory.join("admin/identity")),
        escape::shell(endpoints.join(",")),
    );
    write_new(&dev.directory.join("env"), &text)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_is_made_once_and_its_files_load() {
        let directory = tempfile::tempdir().unwrap();
        let dev = Dev { directory: directory.path().join("c"), nodes: Some(3), ..Dev::default() };
        assert!(dev.existing().unwrap().is_none());
        dev_init(&dev).unwrap();
        let read = |node: &str| std::fs::read_to_string(dev.directory.join(node).join("genesis")).unwrap();
        let genesis = Genesis::parse_file(&read("node1")).unwrap();
        assert_eq!((genesis.members.len(), genesis.voters().len()), (3, 3));
        assert_eq!(read("node1"), read("node3"));
        let config = Config::load(&dev.directory.join("node2/symbolond.toml")).unwrap();
        let identity = read_identity(config.identity.expose()).unwrap();
        assert_eq!(genesis.members.get(&NodeId::new(2).unwrap()).unwrap().key, identity.public());
        dev_init(&dev).unwrap();
        assert_eq!(read("node1"), genesis.to_file());

        // What is there is run as it is: whoever wants something else is told so.
        let asked = |nodes, base_port, checkpoint_entries| {
            let asked =
                Dev { directory: dev.directory.clone(), nodes, base_port, checkpoint_entries, ..Dev::default() };
            asked.existing().map(|found| found.unwrap().members.len())
        };
        assert_eq!(asked(None, None, None), Ok(3));
        assert_eq!(asked(Some(3), Some(DEV_PORT), Some(limits::CHECKPOINT_ENTRIES)), Ok(3));
        let refused = asked(Some(5), Some(DEV_PORT + 1), Some(7)).unwrap_err();
        assert!(
            refused.contains("of 3 nodes") && refused.contains("--nodes, --base-port, --checkpoint-entries"),
            "{refused}"
        );
        assert!(asked(None, Some(DEV_PORT + 1), None).is_err_and(|refused| !refused.contains("--nodes")));
    }

    #[test]
    fn only_a_node_that_advertises_loopback_listens_there() {
        let advertised =
            ["127.0.0.2:1", "[::1]:1", "localhost:1", "192.0.2.1:1", "[2001:db8::1]:1", "node1.example.net:1"];
        assert_eq!(
            advertised.map(default_bind),
            ["127.0.0.2:1", "[::1]:1", "127.0.0.1:1", "0.0.0.0:1", "[::]:1", "0.0.0.0:1"]
        );
    }

    #[test]
    fn a_large_cluster_has_learners_and_zones() {
        let directory = tempfile::tempdir().unwrap();
        let base_port = None;
        let hosts = Vec::new();
        let checkpoint_entries = None;
        let dev = Dev {
            directory: directory.path().join("c"),
            nodes: Some(9),
            base_port,
            hosts,
            checkpoint_entries,
            ..Dev::default()
        };
        dev_init(&dev).unwrap();
        let genesis = std::fs::read_to_string(dev.directory.join("node9/genesis")).unwrap();
        let genesis = Genesis::parse_file(&genesis).unwrap();
        assert_eq!((genesis.members.len(), genesis.voters().len()), (9, 7));
        let zones: std::collections::BTreeSet<&str> = genesis.members.values().map(|m| m.zone.as_str()).collect();
        assert_eq!(zones.len(), 3);
    }

    #[test]
    fn an_enrolment_names_the_store_that_is_made_of_it() {
        let directory = tempfile::tempdir().unwrap();
        let node = directory.path().join("n");
        let line = init(&Init {
            directory: &node,
            name: Name::new("n").unwrap(),
            peer: "127.0.0.1:7400".to_owned(),
            client: "127.0.0.1:7401".to_owned(),
            peer_bind: "127.0.0.1:7400".to_owned(),
            client_bind: "127.0.0.1:7401".to_owned(),
            metrics: None,
            zone: String::new(),
            seal: Seal::KeyFile,
            strictness: Strictness::Off,
        });
        let enrolment = Enrolment::parse(&line.unwrap()).unwrap();
        assert_eq!(read_store_id(&node.join(STORE_ID)).unwrap(), Some(enrolment.store));
        assert_eq!(read_store_id(&node.join("nothing")).unwrap(), None);
        assert!(read_store_id(&node.join("identity")).is_err());
    }

    #[test]
    fn an_identity_that_others_may_read_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("identity");
        write_identity(&path, &Identity::from_seed(&[1; 32])).unwrap();
        assert!(write_identity(&path, &Identity::from_seed(&[2; 32])).is_err(), "never overwritten");
        assert_eq!(read_identity(&path).unwrap().public(), Identity::from_seed(&[1; 32]).public());
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o640)).unwrap();
        assert!(read_identity(&path).unwrap_err().contains("chmod 600"));
    }
}
