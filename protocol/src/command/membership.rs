//! The cluster's membership, and the chain of signed changes that anyone with the genesis file can verify
//! (`docs/spec/membership.md`).
//!
//! - [`Membership`]: the members and administrators at one version, and the rules for changing them. `apply` and chain
//!   verification use the same function.
//! - [`Link`]: one change with its proof: the signed request, its position in the history, and head signatures from a
//!   majority of the previous voters.
//! - [`Followed`]: the verified chain of memberships since genesis. [`JoinTicket`]: the links as a file, for a new
//!   node.

mod signers;
#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
pub(crate) mod tests;
pub(crate) mod vouched;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use self::vouched::Demand;
use super::request::strict::StrictCommand;
use super::request::{Action, Command, RequestBody, SignedRequest, VerifiedRequest};
use crate::base::collect::CollectMap as _;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{ClusterId, Digest, Name, NodeId, StoreId};
use crate::base::identity::scope::VoucherScope;
use crate::base::identity::voucher::Vouchers;
use crate::base::identity::{Domain, PublicKey, Signature, tagged_hash};
use crate::base::limits;
use crate::base::wire::{Wire, WireError, decode, encode};
use crate::crypto::merkle::{Head, Leaf, includes_last};
use crate::format::v1::certificate::Activation;
use crate::format::v1::genesis::{Genesis, Member, MemberRole, hex_lines};
use crate::format::v1::outcome::Outcome;
use crate::format::v5::strictness::Strictness;
use crate::format::v5::switch::Pin;

/// The rules for membership changes that differ between state versions.
#[derive(Clone, Copy)]
pub(crate) struct MembershipRules {
    /// Whether a new node is refused if it has the identity of an operator.
    pub(crate) reserves_operator_identities: bool,
}

impl MembershipRules {
    /// The rules of state version 1.
    pub(crate) const FIRST: Self = Self { reserves_operator_identities: false };
}

/// Members and administrators at one version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Membership {
    /// The number of changes since genesis.
    pub version: u64,
    /// The members.
    pub members: BTreeMap<NodeId, Member>,
    /// Administrators by name. They may sign any membership change.
    pub administrators: BTreeMap<Name, PublicKey>,
    /// Operators by name. They may sign changes to the set of nodes.
    pub operators: BTreeMap<Name, PublicKey>,
    /// Former members and their identities. Neither a node id nor an identity is ever reused.
    pub departed: BTreeMap<NodeId, PublicKey>,
}
crate::wire_struct!(Membership { version, members, administrators, operators, departed });

/// The attribute of an `AddClient` or `RemoveClient` that changes only the client's entry in the membership.
pub const SEAT_ONLY: &str = "symbolon.seat-only";

fn refuse<T>(code: ErrorCode, message: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::new(code, message))
}

impl Membership {
    /// The initial membership.
    #[must_use]
    pub fn genesis(genesis: &Genesis) -> Self {
        Self {
            version: 0,
            members: genesis.members.clone(),
            administrators: genesis.administrators.clone(),
            operators: BTreeMap::new(),
            departed: BTreeMap::new(),
        }
    }

    /// The hash by which outcomes refer to this membership.
    #[must_use]
    pub fn digest(&self) -> Digest {
        tagged_hash("symbolon/membership/v1", &encode(self))
    }

    /// The voters and their identities.
    #[must_use]
    pub fn voters(&self) -> BTreeMap<NodeId, PublicKey> {
        self.voting().map(|(id, member)| (*id, member.key)).collect_map()
    }

    fn voting(&self) -> impl Iterator<Item = (&NodeId, &Member)> {
        self.members.iter().filter(|(_, member)| member.role == MemberRole::Voter)
    }

    /// The membership after `action`, or `None` if the action does not change it. A link does not record its state
    /// version, so this uses the rules of version 1. Later versions are only stricter.
    ///
    /// # Errors
    /// The rule that is broken: `already_exists`, `not_found`, `invalid_argument`, `wrong_state`, `last_administrator`.
    pub fn after(&self, action: &Action) -> Result<Option<Self>, Refusal> {
        self.after_under(MembershipRules::FIRST, action)
    }

    /// The membership after `action` under the given rules, or `None` if the action does not change it.
    pub(crate) fn after_under(&self, rules: MembershipRules, action: &Action) -> Result<Option<Self>, Refusal> {
        let mut next = self.clone();
        next.version = self.version.saturating_add(1);
        match action {
            Action::AddMember { id, member, .. } => next.add(rules, *id, member)?,
            Action::RemoveMember { id, .. } => next.remove(*id)?,
            Action::ReplaceMember { old, id, member, .. } => {
                next.remove(*old)?;
                next.add(rules, *id, member)?;
            }
            Action::MoveMember { id, peer_address, client_address } => {
                next.relocate(*id, peer_address, client_address)?
            }
            Action::AddClient { name, key, grant } if grant.role.is_steward() => {
                next.appoint(name, *key, grant.role)?
            }
            Action::RemoveClient { name } if self.is_steward(name) => next.dismiss(name)?,
            _ => return Ok(None),
        }
        if next.voting().next().is_none() {
            return refuse(ErrorCode::WrongState, "the last voter cannot leave");
        }
        Ok(Some(next))
    }

    /// The membership after the switch to strictness, which changes only its version.
    pub(crate) fn after_switch(&self) -> Self {
        Self { version: self.version.saturating_add(1), ..self.clone() }
    }

    fn add(&mut self, rules: MembershipRules, id: NodeId, member: &Member) -> Result<(), Refusal> {
        if self.members.contains_key(&id) || self.departed.contains_key(&id) {
            let message = format!("number {id} belongs or belonged to a node, and node numbers are never reused");
            return refuse(ErrorCode::AlreadyExists, message);
        }
        let nodes = self.members.values().map(|other| &other.key).chain(self.departed.values());
        let operators = self.operators.values().filter(|_| rules.reserves_operator_identities);
        if nodes.chain(self.administrators.values()).chain(operators).any(|key| *key == member.key) {
            let message = format!(
                "identity {} belongs or belonged to a node or client: a new node needs a new identity",
                member.key
            );
            return refuse(ErrorCode::AlreadyExists, message);
        }
        if self.members.values().any(|other| other.name == member.name) {
            return refuse(ErrorCode::AlreadyExists, format!("there is a node named `{}`", member.name));
        }
        self.check_addresses(id, &member.peer_address, &member.client_address)?;
        if self.members.len() >= limits::MEMBERS {
            return refuse(ErrorCode::InvalidArgument, format!("a cluster has at most {} members", limits::MEMBERS));
        }
        if member.role == MemberRole::Voter && self.voting().count() >= limits::VOTERS {
            let message =
                format!("a cluster has at most {} voters: add it as a learner, or replace a voter", limits::VOTERS);
            return refuse(ErrorCode::InvalidArgument, message);
        }
        self.members.insert(id, member.clone());
        Ok(())
    }

    fn remove(&mut self, id: NodeId) -> Result<(), Refusal> {
        let Some(member) = self.members.remove(&id) else {
            return refuse(ErrorCode::NotFound, format!("node {id} is not a member"));
        };
        self.departed.insert(id, member.key);
        Ok(())
    }

    fn relocate(&mut self, id: NodeId, peer_address: &str, client_address: &str) -> Result<(), Refusal> {
        self.check_addresses(id, peer_address, client_address)?;
        let Some(member) = self.members.get_mut(&id) else {
            return refuse(ErrorCode::NotFound, format!("node {id} is not a member"));
        };
        if member.peer_address == peer_address && member.client_address == client_address {
            return refuse(ErrorCode::InvalidArgument, format!("`{}` has these addresses already", member.name));
        }
        peer_address.clone_into(&mut member.peer_address);
        client_address.clone_into(&mut member.client_address);
        Ok(())
    }

    fn check_addresses(&self, id: NodeId, peer_address: &str, client_address: &str) -> Result<(), Refusal> {
        let mut others = self.members.iter().filter(|(other, _)| **other != id).map(|(_, member)| member);
        match others.find(|other| other.peer_address == peer_address || other.client_address == client_address) {
            Some(other) => refuse(ErrorCode::AlreadyExists, format!("`{}` has one of these addresses", other.name)),
            None => Ok(()),
        }
    }

    /// The outcome recorded for the request that produced this membership.
    #[must_use]
    pub fn outcome(&self, request: &VerifiedRequest) -> Outcome {
        Outcome::MembershipChanged { version: self.version, request: request.digest(), membership: self.digest() }
    }
}

/// A change of the membership with its proof.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    /// The request, signed by an administrator or operator.
    pub request: SignedRequest,
    /// The position of the change in the history.
    pub place: Activation,
    /// The previous voters' signatures over the head in `place`. [`Followed`] keeps only the valid ones.
    pub heads: BTreeMap<NodeId, Signature>,
}
crate::wire_struct!(Link { request, place, heads });

/// The smallest number that is more than half of `voters`.
#[must_use]
pub const fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// Whether `some` is more than half of `voters`.
#[must_use]
pub const fn is_majority(some: usize, voters: usize) -> bool {
    some >= majority(voters)
}

/// A signature over the head of a link. It is committed to the log so that every node has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endorsement {
    /// The membership version that the link created.
    pub version: u64,
    /// The signer: a voter of the previous version, or a member.
    pub node: NodeId,
    /// The signature over the head in [`Link::place`].
    pub signature: Signature,
}
crate::wire_struct!(Endorsement { version, node, signature });

/// The members of `nodes`, such as the voters before a change, that have a valid signature over `head` in `heads`.
#[must_use]
pub fn endorsers(
    cluster: &ClusterId,
    nodes: &BTreeMap<NodeId, PublicKey>,
    head: &Head,
    heads: &BTreeMap<NodeId, Signature>,
) -> BTreeSet<NodeId> {
    let payload = encode(head);
    let valid = heads.iter().filter(|(node, signature)| {
        nodes.get(node).is_some_and(|key| key.verifies(Domain::Head, cluster, &payload, signature))
    });
    valid.map(|(node, _)| *node).collect()
}

/// Why a link was rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChainError {
    /// The link is not for the next version, or is not later in the history than the previous link.
    Version {
        /// The version that comes next.
        expected: u64,
        /// The version in the link's head.
        found: u64,
    },
    /// The request is invalid, for example because of its cluster or its signature.
    Request(Refusal),
    /// The signer was neither an administrator nor, for a change of nodes, an operator.
    Signer(Box<PublicKey>),
    /// The rules do not allow the change.
    Rule(Refusal),
    /// The request does not change the membership.
    NoChange,
    /// The inclusion proof of the change does not verify against the head.
    History,
    /// The head is not signed by a majority of the previous voters.
    Heads,
}

impl fmt::Display for ChainError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Version { expected, found } => {
                write!(f, "a link creates membership version {found}, but version {expected} comes next")
            }
            Self::Request(refusal) => write!(f, "the request of a link does not verify: {}", refusal.message),
            Self::Signer(key) => {
                write!(f, "a link was signed by {key}, who was not allowed to make that change at the time")
            }
            Self::Rule(refusal) => write!(f, "a link makes a change that is not allowed: {}", refusal.message),
            Self::NoChange => f.write_str("the request of a link does not change the membership"),
            Self::History => f.write_str("the change is not in the history under the head of its link"),
            Self::Heads => f.write_str("no majority of the voters from before a link signed its head"),
        }
    }
}

impl std::error::Error for ChainError {}

/// The verified chain of memberships since genesis. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Followed {
    cluster: ClusterId,
    newest: Arc<Membership>,
    /// The earlier memberships, starting with genesis.
    before: Vec<Arc<Membership>>,
    links: Vec<Arc<Link>>,
    /// Whose vouchers count, once the cluster is strict.
    scope: Option<VoucherScope>,
    /// The pin of the switch, if a link has made the cluster strict.
    pin: Option<Pin>,
    demand: Demand,
    /// The vouchers of each link that needed any.
    vouchers: Vec<Arc<Vouchers>>,
}

impl Followed {
    /// The cluster id.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// A chain that holds only the genesis membership.
    #[must_use]
    pub fn genesis(genesis: &Genesis) -> Self {
        let newest = Arc::new(Membership::genesis(genesis));
        let (before, links, vouchers) = Default::default();
        let cluster = genesis.cluster_id();
        let scope = Strictness::of(genesis).is_strict().then(|| cluster.into());
        Self { cluster, newest, before, links, scope, pin: None, demand: Demand::Vouchers, vouchers }
    }

    /// The newest verified membership version.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.links.len() as u64
    }

    /// The membership at the highest version.
    #[must_use]
    pub fn newest(&self) -> &Arc<Membership> {
        &self.newest
    }

    /// The membership at a version.
    #[must_use]
    pub fn at(&self, version: u64) -> Option<&Arc<Membership>> {
        if version == self.newest.version {
            Some(&self.newest)
        } else {
            self.before.get(usize::try_from(version).ok()?)
        }
    }

    /// The links, from the first one on.
    #[must_use]
    pub fn links(&self) -> &[Arc<Link>] {
        &self.links
    }

    /// Whether the index of `head` lies within the membership version that it names: at or after the link that began
    /// that version, and before the link that ended it.
    #[must_use]
    pub fn spans(&self, head: &Head) -> bool {
        let has_begun = (head.membership.checked_sub(1))
            .is_none_or(|before| self.end_index(before).is_some_and(|begin| begin <= head.index));
        let has_ended = self.end_index(head.membership).is_some_and(|end| end <= head.index);
        has_begun && head.membership <= self.version() && !has_ended
    }

    /// The log index of the link that ended a membership version. `None` if no known link has ended it.
    fn end_index(&self, version: u64) -> Option<u64> {
        self.links.get(usize::try_from(version).ok()?).map(|link| link.place.head.index)
    }

    /// Verifies and appends the next link.
    ///
    /// # Errors
    /// [`ChainError`] for the first check that fails. The chain is then unchanged. A link of a strict cluster always
    /// fails here, since it needs its vouchers.
    pub fn take(&mut self, link: Link) -> Result<(), ChainError> {
        self.take_vouched(link, &Vouchers::default())
    }

    fn take_vouched(&mut self, mut link: Link, offered: &Vouchers) -> Result<(), ChainError> {
        let expected = self.version().saturating_add(1);
        let head = &link.place.head;
        let after_last = self.links.last().is_none_or(|last| last.place.head.index < head.index);
        if head.membership != expected || !after_last {
            return Err(ChainError::Version { expected, found: head.membership });
        }
        let before = &self.newest;
        let request = link.request.verify_command(&self.cluster).map_err(ChainError::Request)?;
        let (next, switched) = self.after(request.body())?;
        let outcome =
            Outcome::MembershipChanged { version: next.version, request: request.digest(), membership: next.digest() };
        let leaf =
            Leaf { index: head.index, entry: link.place.entry, outcome: outcome.digest(), writes: link.place.writes };
        if !includes_last(&leaf.hash(), head.index, &link.place.path, &head.root) {
            return Err(ChainError::History);
        }
        let voters = before.voters();
        let endorsers = endorsers(&self.cluster, &voters, head, &link.heads);
        link.heads.retain(|node, _| endorsers.contains(node));
        let scope = self.scope.as_ref().filter(|_| self.demand == Demand::Vouchers);
        let vouchers = scope.map(|scope| vouched::retain_vouched_heads(&mut link, scope, &voters, offered));
        let vouchers = vouchers.transpose()?;
        if !is_majority(link.heads.len(), voters.len()) {
            return Err(ChainError::Heads);
        }
        self.vouchers.extend(vouchers.map(Arc::new));
        self.before.push(std::mem::replace(&mut self.newest, Arc::new(next)));
        self.links.push(Arc::new(link));
        if switched.is_some() {
            self.scope = switched;
            self.pin = Some(Pin::of(&self.cluster, self.links.iter().map(|link| link.place.head).collect()));
        }
        Ok(())
    }

    /// The membership after a request, and for a switch whose vouchers count from then on.
    fn after(&self, body: &RequestBody<Command>) -> Result<(Membership, Option<VoucherScope>), ChainError> {
        let before = &self.newest;
        match &body.action {
            Command::Action(action) if before.accepts(&body.client, action) => {
                Ok((before.after(action).map_err(ChainError::Rule)?.ok_or(ChainError::NoChange)?, None))
            }
            Command::Strict(StrictCommand::Switch(_)) if self.scope.is_some() => Err(ChainError::NoChange),
            Command::Strict(StrictCommand::Switch(switch)) if before.is_administrator(&body.client) => {
                let scope = switch.scope(self.cluster, &before.members).map_err(ChainError::Rule)?;
                Ok((before.after_switch(), Some(scope)))
            }
            _ => Err(ChainError::Signer(Box::new(body.client))),
        }
    }

    /// Verifies and appends links, skipping those that are already known. Returns the number appended.
    ///
    /// # Errors
    /// [`ChainError`] for the first invalid link. The links before it stay appended.
    pub fn take_all(&mut self, links: impl IntoIterator<Item = Link>) -> Result<usize, ChainError> {
        vouched::take_links(self, links, &Vouchers::default())
    }

    /// The most recent record of a current or former member.
    #[must_use]
    pub fn member(&self, node: NodeId) -> Option<&Member> {
        let all = std::iter::once(&self.newest).chain(self.before.iter().rev());
        all.filter_map(|membership| membership.members.get(&node)).next()
    }

    /// The store id with which a node was added, if a link added it.
    #[must_use]
    pub fn store_of(&self, node: NodeId) -> Option<StoreId> {
        self.links.iter().rev().find_map(|link| {
            let body = decode::<RequestBody>(&link.request.body.0).ok()?;
            match body.action {
                Action::AddMember { id, store, .. } | Action::ReplaceMember { id, store, .. } if id == node => {
                    Some(store)
                }
                _ => None,
            }
        })
    }
}

/// The links from genesis to a membership that includes a new node, which needs them to start. Not secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinTicket {
    /// The cluster id.
    pub cluster: ClusterId,
    /// The version to which the links lead.
    pub version: u64,
    /// The links, from the first one on.
    pub links: Vec<Link>,
}
crate::wire_struct!(JoinTicket { cluster, version, links });

const TICKET_HEAD: &str = "symbolon-ticket-v1";

fn parse_ticket_file<T: Wire>(text: &str, head: &str, most_bytes: usize) -> Result<T, WireError> {
    let mut lines = text.lines();
    if text.len() > most_bytes || lines.next().map(str::trim) != Some(head) {
        return Err(WireError::Invalid("the first line of a join ticket"));
    }
    let digits: String = lines.map(str::trim).filter(|line| !line.starts_with('#')).collect();
    decode(&hex::decode(digits).map_err(|_| WireError::Invalid("the hexadecimal of a join ticket"))?)
}

impl JoinTicket {
    /// A ticket with every link of `followed`.
    #[must_use]
    pub fn of(followed: &Followed) -> Self {
        let links = followed.links.iter().map(|link| Link::clone(link)).collect();
        Self { cluster: followed.cluster, version: followed.version(), links }
    }

    /// Parses a ticket file. [`JoinTicket::follow`] verifies its links.
    ///
    /// # Errors
    /// [`WireError`] if the text is not a ticket.
    pub fn parse_file(text: &str) -> Result<Self, WireError> {
        parse_ticket_file(text, TICKET_HEAD, limits::TICKET_BYTES)
    }

    /// Encodes the ticket as a file.
    #[must_use]
    pub fn to_file(&self) -> String {
        format!("{TICKET_HEAD}\n# cluster {} membership {}\n{}", self.cluster, self.version, hex_lines(self))
    }

    /// Verifies the links, starting from genesis.
    ///
    /// # Errors
    /// A message if the ticket is for another cluster, has an invalid link, or does not reach the version that it
    /// names.
    pub fn follow(self, genesis: &Genesis) -> Result<Followed, String> {
        self.extend(Followed::genesis(genesis), &Vouchers::default())
    }

    fn extend(self, mut followed: Followed, vouchers: &Vouchers) -> Result<Followed, String> {
        if self.cluster != followed.cluster {
            return Err(format!("the join ticket is for cluster {}, this is {}", self.cluster, followed.cluster));
        }
        vouched::take_links(&mut followed, self.links, vouchers)
            .map_err(|error| format!("the join ticket does not verify: {error}"))?;
        if followed.version() != self.version {
            return Err("the join ticket does not lead to the version that it names".to_owned());
        }
        Ok(followed)
    }
}
