//! The genesis file, which is identical on all nodes and whose hash is the cluster id, and the start certificate.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::id::{ClusterId, Name, NodeId, StoreId};
use crate::base::identity::{Domain, PublicKey, Signature, tagged_hash};
use crate::base::limits;
use crate::base::wire::{Wire, WireError, Writer, decode, encode};
use crate::format::v5::enrolment::parse_enrolment;
use crate::format::v5::strictness::Strictness;
use crate::format::{FIRST_STATE_VERSION, STATE_VERSION};

/// A node's role in Raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberRole {
    /// Votes and may lead.
    Voter,
    /// Follows the log.
    Learner,
}
crate::wire_enum!(MemberRole { 1 => Voter, 2 => Learner });

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The member's name, unique in the cluster.
    pub name: Name,
    /// The member's identity key.
    pub key: PublicKey,
    /// Where peers reach the member, `host:port`.
    pub peer_address: String,
    /// Where clients reach the member, `host:port`.
    pub client_address: String,
    /// The member's failure domain, such as a rack or site. Rosters are spread across zones.
    pub zone: String,
    /// Voter or learner.
    pub role: MemberRole,
}
crate::wire_struct!(Member { name, key, peer_address, client_address, zone, role });

/// A node's self-signed description, which `symbolond init` prints as one line of hexadecimal before the node joins a
/// cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Enrolment {
    /// The proposed member record. Whoever writes the genesis file or adds the node decides the role.
    pub member: Member,
    /// The id of the node's store, which is empty.
    pub store: StoreId,
    /// The node's own signature over [`Enrolment::payload`].
    pub signature: Signature,
}
crate::wire_struct!(Enrolment { member, store, signature });

/// The placeholder cluster id under which enrolments are signed, since there is no cluster yet.
pub const NO_CLUSTER: ClusterId = ClusterId::from_bytes([0; 32]);

impl Enrolment {
    /// The signed bytes.
    #[must_use]
    pub fn payload(member: &Member, store: StoreId) -> Vec<u8> {
        let mut w = Writer::default();
        w.raw(&encode(member));
        store.put(&mut w);
        w.finish()
    }
    /// Whether a text starts like an enrolment line, valid or not, and so is not a file name.
    #[must_use]
    pub fn is_line(text: &str) -> bool {
        text.trim_start().starts_with(ENROLMENT_PREFIX)
    }
    /// Parses the line and checks the self-signature.
    ///
    /// # Errors
    /// [`WireError`] when the line is damaged or was not signed by the key in it.
    pub fn parse(line: &str) -> Result<Self, WireError> {
        parse_enrolment(line).map(|(enrolment, _)| enrolment)
    }
    /// Formats the enrolment line.
    #[must_use]
    pub fn to_line(&self) -> String {
        format!("{ENROLMENT_PREFIX}{}", hex::encode(encode(self)))
    }
}

pub(crate) const ENROLMENT_PREFIX: &str = "symbolon-node:";

/// The founding document of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Genesis {
    /// The cluster's display name.
    pub name: Name,
    /// First members.
    pub members: BTreeMap<NodeId, Member>,
    /// First administrators, by name.
    pub administrators: BTreeMap<Name, PublicKey>,
    /// The Raft snapshot interval: the number of log entries between two snapshots.
    pub checkpoint_entries: u64,
    /// Random bytes, so that two clusters with the same members have different ids.
    pub salt: [u8; 16],
}
crate::wire_struct!(Genesis { name, members, administrators, checkpoint_entries, salt });

const FILE_HEAD: &str = "symbolon-genesis-v1";

impl Genesis {
    /// Parses and checks a genesis file: a line with its kind, then hexadecimal in lines of at most 96 digits.
    ///
    /// # Errors
    /// [`WireError`] that says which rule is broken.
    pub fn parse_file(text: &str) -> Result<Self, WireError> {
        // Some editors add a byte order mark.
        let mut lines = text.trim_start_matches('\u{feff}').lines();
        if lines.next().map(str::trim) != Some(FILE_HEAD) || text.len() > limits::GENESIS_BYTES {
            return Err(WireError::Invalid("the first line of a genesis file"));
        }
        let digits: String = lines.map(str::trim).filter(|line| !line.starts_with('#')).collect();
        let genesis: Self =
            decode(&hex::decode(digits).map_err(|_| WireError::Invalid("the hexadecimal of genesis"))?)?;
        genesis.check()?;
        Ok(genesis)
    }

    /// The file, with a readable comment per member and administrator; comments are not part of the cluster id.
    #[must_use]
    pub fn to_file(&self) -> String {
        let mut text = format!("{FILE_HEAD}\n# cluster {} {}\n", self.name, self.cluster_id());
        for (id, member) in &self.members {
            text += &format!(
                "# node {id} {} {} {} {}\n",
                member.name, member.key, member.peer_address, member.client_address
            );
        }
        for (name, key) in &self.administrators {
            text += &format!("# administrator {name} {key}\n");
        }
        text + &hex_lines(self)
    }

    /// Checks what the codec cannot: counts, unique names, keys and addresses.
    ///
    /// # Errors
    /// [`WireError::Invalid`] that names the rule.
    pub fn check(&self) -> Result<(), WireError> {
        let rule = |holds: bool, what| if holds { Ok(()) } else { Err(WireError::Invalid(what)) };
        let voters = self.members.values().filter(|m| m.role == MemberRole::Voter).count();
        rule((1..=limits::MEMBERS).contains(&self.members.len()), "the number of members in genesis")?;
        rule((1..=limits::VOTERS).contains(&voters), "the number of voters in genesis (1 to 7)")?;
        let admins = self.administrators.len();
        rule(
            (1..=limits::GENESIS_ADMINISTRATORS).contains(&admins),
            "the number of administrators in genesis (1 to 16)",
        )?;
        rule(self.checkpoint_entries >= 16, "the checkpoint distance in genesis (at least 16)")?;
        let distinct = |values: BTreeSet<&str>| values.len() == self.members.len();
        rule(distinct(self.members.values().map(|m| m.name.as_str()).collect()), "genesis: two members share a name")?;
        rule(
            distinct(self.members.values().map(|m| m.peer_address.as_str()).collect()),
            "genesis: two members share a peer address",
        )?;
        let keys: BTreeSet<_> =
            self.members.values().map(|m| m.key).chain(self.administrators.values().copied()).collect();
        rule(keys.len() == self.members.len() + admins, "genesis: two members or administrators share a key")?;
        for member in self.members.values() {
            rule(valid_address(&member.peer_address), "a peer address in genesis (host:port)")?;
            rule(valid_address(&member.client_address), "a client address in genesis (host:port)")?;
            rule(member.zone.len() <= limits::NAME_BYTES, "a zone in genesis")?;
        }
        Ok(())
    }

    /// The cluster id: SHA-256 over the canonical encoding, with its tag.
    #[must_use]
    pub fn cluster_id(&self) -> ClusterId {
        ClusterId::from_bytes(*tagged_hash("symbolon/genesis/v1", &encode(self)).as_bytes())
    }

    /// The voters.
    #[must_use]
    pub fn voters(&self) -> BTreeSet<NodeId> {
        self.members.iter().filter(|(_, m)| m.role == MemberRole::Voter).map(|(id, _)| *id).collect()
    }
}

/// The encoding of a value in hexadecimal, 96 digits to a line.
pub(crate) fn hex_lines(value: &impl Wire) -> String {
    encode(value).chunks(48).map(|line| hex::encode(line) + "\n").collect()
}

/// `host:port` with a port that is not zero and a host without spaces.
#[must_use]
pub fn valid_address(address: &str) -> bool {
    address.len() <= 255
        && address.rsplit_once(':').is_some_and(|(host, port)| {
            !host.is_empty() && !host.contains(char::is_whitespace) && port.parse::<u16>().is_ok_and(|port| port != 0)
        })
}

/// A voter's signed statement, made before Raft starts, that its store is new and has this id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewStore {
    /// The voter.
    pub node: NodeId,
    /// The id of the voter's store.
    pub store: StoreId,
    /// The voter's signature over [`NewStore::payload_for`].
    pub signature: Signature,
}
crate::wire_struct!(NewStore { node, store, signature });

impl NewStore {
    /// Whether a member of `genesis` signed this statement for a start at `state_version`.
    fn verifies(&self, genesis: &Genesis, cluster: &ClusterId, state_version: u32) -> bool {
        let member = genesis.members.get(&self.node);
        let payload = Self::payload_for(self.node, self.store, state_version);
        member.is_some_and(|member| member.key.verifies(Domain::Start, cluster, &payload, &self.signature))
    }

    /// The bytes that are signed to start a cluster at state version 1.
    #[must_use]
    pub fn payload(node: NodeId, store: StoreId) -> Vec<u8> {
        Self::payload_for(node, store, FIRST_STATE_VERSION)
    }
    /// The bytes that are signed to start a cluster at a state version. Version 1 is implicit.
    #[must_use]
    pub fn payload_for(node: NodeId, store: StoreId, state_version: u32) -> Vec<u8> {
        let mut w = Writer::default();
        node.put(&mut w);
        store.put(&mut w);
        if state_version != FIRST_STATE_VERSION {
            state_version.put(&mut w);
        }
        w.finish()
    }
}

/// The first committed entry: a statement from every genesis voter that its store is new.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StartCertificate {
    /// One answer per voter of genesis.
    pub answers: Vec<NewStore>,
}
crate::wire_struct!(StartCertificate { answers });

impl StartCertificate {
    /// Checks that exactly the voters of genesis signed.
    ///
    /// # Errors
    /// [`WireError::Invalid`] otherwise.
    pub fn check(&self, genesis: &Genesis) -> Result<(), WireError> {
        self.state_version(genesis).map(drop)
    }
    /// The state version at which the cluster starts: the one that all voters signed for. Only the signatures carry it,
    /// so that genesis and the certificate keep the layouts that every release and client can read.
    pub(crate) fn state_version(&self, genesis: &Genesis) -> Result<u32, WireError> {
        let cluster = genesis.cluster_id();
        let signed: BTreeSet<NodeId> = self.answers.iter().map(|answer| answer.node).collect();
        if signed != genesis.voters() || self.answers.len() != signed.len() {
            return Err(WireError::Invalid("a start certificate: it must hold exactly the voters of genesis"));
        }
        let mut versions = (Strictness::of(genesis).first_state_version()..=STATE_VERSION).rev();
        let agreed =
            versions.find(|version| self.answers.iter().all(|answer| answer.verifies(genesis, &cluster, *version)));
        agreed.ok_or(WireError::Invalid("a signature in a start certificate"))
    }
    /// The store id that was certified for a node.
    #[must_use]
    pub fn store_of(&self, node: NodeId) -> Option<StoreId> {
        self.answers.iter().find(|answer| answer.node == node).map(|answer| answer.store)
    }
}
