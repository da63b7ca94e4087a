//! The operations of state version 1. [`properties`] classifies each action.

mod description;
pub(crate) mod properties;

use std::collections::{BTreeMap, BTreeSet};

use super::{Area, ClassRules, CredentialKind, Description, Grant, KeyCeremony, KeyPolicy, Planned};
use crate::base::error::Refusal;
use crate::base::id::{Digest, Name, NodeId, RequestId, StoreId};
use crate::base::identity::PublicKey;
use crate::command::event_filter::Filter;
use crate::command::query::Question;
use crate::format::v1::event_place::Place;
use crate::format::v1::genesis::Member;
use crate::format::v1::key::Suite;
use crate::model::class::KeyClass;
use crate::model::event_kind::Kind;
use crate::model::roster::RosterPlan;

pub use self::properties::Path;

/// An operation and its arguments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Creates a key and its first version.
    CreateKey {
        /// The key's name.
        name: Name,
        /// The key's algorithm.
        suite: Suite,
        /// Who holds shares of the first version.
        plan: RosterPlan,
        /// The key's tags, which policies can read.
        tags: BTreeMap<String, String>,
        /// When versions expire, milliseconds since 1970.
        expires_ms: Option<u64>,
        /// The key's policy.
        policy: KeyPolicy,
        /// The key ceremony, if the key is created in one.
        ceremony: Option<KeyCeremony>,
    },
    /// Creates a new version. Once that is active, the old version only verifies.
    RotateKey {
        /// Who holds shares of the new version.
        plan: RosterPlan,
        /// When the new version expires, milliseconds since 1970.
        expires_ms: Option<u64>,
    },
    /// Stops signing until resumed.
    SuspendKey,
    /// Resumes signing.
    ResumeKey,
    /// Revokes permanently.
    RevokeKey {
        /// The reason for the revocation.
        reason: String,
    },
    /// Erases every share.
    DestroyKey {
        /// The key's name, typed by a person as confirmation.
        confirm: Name,
        /// How long to wait before anything is erased, milliseconds.
        wait_ms: u64,
    },
    /// Cancels a destruction during its waiting period.
    CancelDestroyKey,
    /// Creates threshold signatures over the messages.
    Sign,
    /// Reads one key, by name.
    ShowKey {
        /// The key's name.
        name: Name,
    },
    /// Reads a page of keys.
    ListKeys {
        /// List the keys whose names sort after this one.
        after: String,
        /// The maximum number of keys.
        limit: u32,
        /// Only keys with all of these tags.
        tags: BTreeMap<String, String>,
    },
    /// Reads the cluster's state.
    Status,
    /// Reads the usage log of the asked node for a request.
    Explain {
        /// The request.
        request: RequestId,
    },
    /// Registers a client under a name, or adds a grant to it.
    AddClient {
        /// The client's name.
        name: Name,
        /// The client's identity.
        key: PublicKey,
        /// What the client may do.
        grant: Grant,
    },
    /// Removes a client.
    RemoveClient {
        /// The client's name.
        name: Name,
    },
    /// Reads a page of clients.
    ListClients {
        /// List the clients whose names sort after this one.
        after: String,
        /// The maximum number of clients.
        limit: u32,
    },
    /// Raises the state version.
    UpgradeCluster {
        /// The new state version.
        to: u32,
    },
    /// Gives the same roster new shares of the same key.
    RefreshKey {
        /// Unreachable roster nodes that do not take part, in ascending order.
        absent: Vec<NodeId>,
    },
    /// Moves the shares of a version to another roster or threshold; the public key stays.
    ReshareKey {
        /// The new roster and threshold, without spares.
        plan: RosterPlan,
        /// Unreachable nodes of the old or new roster that do not take part, in ascending order.
        absent: Vec<NodeId>,
    },
    /// Replaces a key's policy.
    SetKeyPolicy {
        /// The new policy.
        policy: KeyPolicy,
    },
    /// Reads a page of the running share operations.
    ListOperations {
        /// The id of the operation to continue after. Empty for the first page.
        after: Vec<u8>,
        /// The maximum number of operations.
        limit: u32,
    },
    /// Adds a member to the cluster.
    AddMember {
        /// The member's node id, which must never have been used.
        id: NodeId,
        /// The member; its role says whether it votes.
        member: Member,
        /// The id of the member's store.
        store: StoreId,
    },
    /// Removes a member.
    RemoveMember {
        /// The member's number.
        id: NodeId,
        /// Whether to remove the member even though keys need its shares. It will not return to erase them.
        lost: bool,
    },
    /// Replaces a member with a new one.
    ReplaceMember {
        /// The member to remove.
        old: NodeId,
        /// The new member's node id.
        id: NodeId,
        /// The new member.
        member: Member,
        /// The id of the new member's store.
        store: StoreId,
        /// Whether to remove the old member even though keys need its shares.
        lost: bool,
    },
    /// Changes a member's addresses.
    MoveMember {
        /// The member's number.
        id: NodeId,
        /// Where peers reach the member from now on.
        peer_address: String,
        /// Where clients reach the member from now on.
        client_address: String,
    },
    /// Reads the members, and the changes after a version of the membership.
    ListMembers {
        /// List the changes after this membership version.
        after_version: u64,
    },
    /// Reads the results of the asked node's self-checks.
    Doctor,
    /// Creates or replaces a policy.
    PutPolicy {
        /// The policy's name.
        name: Name,
        /// One or more statements in the language of `docs/spec/policy.md`.
        text: String,
    },
    /// Removes a policy.
    RemovePolicy {
        /// The policy's name.
        name: Name,
    },
    /// Adds clients to a group.
    AddToGroup {
        /// The group. A group exists as long as it has a member.
        group: Name,
        /// Clients that are registered.
        clients: BTreeSet<Name>,
    },
    /// Removes clients from a group.
    RemoveFromGroup {
        /// The group.
        group: Name,
        /// Clients that are in the group.
        clients: BTreeSet<Name>,
    },
    /// Reads all policies.
    ListPolicies,
    /// Reads a page of the clients that are in any group, with their groups.
    ListGroups {
        /// List the clients whose names sort after this one.
        after: String,
        /// The maximum number of clients.
        limit: u32,
    },
    /// Evaluates the policies for a hypothetical request that has this request's attributes.
    CheckPolicy {
        /// The requesting client.
        client: Name,
        /// The action's name in policies.
        action: String,
        /// The key, or `None` for an action on the cluster.
        key: Option<Name>,
        /// The time, milliseconds since 1970. Defaults to state time.
        at_ms: Option<u64>,
    },
    /// Reads the audit log.
    Audit(Question),
    /// Reads the blame evidence that the asked node holds against another node.
    ShowBlame {
        /// The accused node.
        accused: NodeId,
        /// The number of the blame record. Defaults to the newest.
        number: Option<u64>,
    },
    /// Approves a proposal. The last required approval executes it.
    Approve {
        /// Digest of the request that asks for the change.
        proposal: Digest,
    },
    /// Votes against a proposal.
    Reject {
        /// Digest of the request that asks for the change.
        proposal: Digest,
    },
    /// Withdraws the client's own proposal.
    Withdraw {
        /// The digest of the proposed request.
        proposal: Digest,
    },
    /// Reads pending and past proposals.
    ListProposals,
    /// Requests approval to sign the messages that the request names.
    AllowSignatures,
    /// Schedules an action on a key.
    ScheduleKey {
        /// When, milliseconds since 1970.
        at_ms: u64,
        /// The action.
        planned: Planned,
    },
    /// Cancels a scheduled action.
    CancelSchedule {
        /// The number of the scheduled action.
        number: u32,
    },
    /// Sets the cluster-wide rules for a key class.
    SetClass {
        /// The class.
        class: KeyClass,
        /// The new rules, or `None` for the built-in defaults, which are not enforced.
        rules: Option<ClassRules>,
    },
    /// Reads the rules that the cluster has for classes of keys.
    ListClasses,
    /// Reads the events that the client may see.
    ReadEvents {
        /// Events after this position, oldest first. `None` selects the newest events.
        after: Option<Place>,
        /// The maximum number of events.
        limit: u32,
        /// The events to include.
        filter: Filter,
    },
    /// Adds a second credential to a client.
    AddCredential {
        /// The client.
        client: Name,
        /// Public key of the credential.
        key: PublicKey,
        /// The credential's kind.
        kind: CredentialKind,
    },
    /// Removes a second credential from a client.
    RemoveCredential {
        /// The client.
        client: Name,
        /// Public key of the credential.
        key: PublicKey,
    },
    /// Records what a holder displays after a key ceremony. Sent by the participant responsible for that holder.
    AttestCeremony {
        /// The holder.
        node: NodeId,
        /// The check value.
        check: Digest,
        /// The release that the holder runs.
        release: String,
    },
    /// Commits the digest of a key ceremony's record to the history. No attestation is accepted afterwards.
    CloseCeremony {
        /// The digest of the ceremony's record.
        record: Digest,
    },
    /// Reads the ceremony of a key, by name.
    ShowCeremony {
        /// Name of the key.
        name: Name,
    },
}
crate::wire_enum!(Action {
    1 => CreateKey { name, suite, plan, tags, expires_ms, policy, ceremony },
    2 => RotateKey { plan, expires_ms },
    3 => SuspendKey,
    4 => ResumeKey,
    5 => RevokeKey { reason },
    6 => DestroyKey { confirm, wait_ms },
    7 => CancelDestroyKey,
    8 => Sign,
    9 => ShowKey { name },
    10 => ListKeys { after, limit, tags },
    11 => Status,
    12 => Explain { request },
    13 => AddClient { name, key, grant },
    14 => RemoveClient { name },
    15 => ListClients { after, limit },
    16 => UpgradeCluster { to },
    17 => RefreshKey { absent },
    18 => ReshareKey { plan, absent },
    19 => SetKeyPolicy { policy },
    20 => ListOperations { after, limit },
    21 => AddMember { id, member, store },
    22 => RemoveMember { id, lost },
    23 => ReplaceMember { old, id, member, store, lost },
    24 => MoveMember { id, peer_address, client_address },
    25 => ListMembers { after_version },
    30 => Doctor,
    70 => PutPolicy { name, text },
    71 => RemovePolicy { name },
    72 => AddToGroup { group, clients },
    73 => RemoveFromGroup { group, clients },
    74 => ListPolicies,
    75 => ListGroups { after, limit },
    76 => CheckPolicy { client, action, key, at_ms },
    60 => Audit(question),
    31 => ShowBlame { accused, number },
    80 => Approve { proposal },
    81 => Reject { proposal },
    82 => Withdraw { proposal },
    83 => ListProposals,
    84 => AllowSignatures,
    90 => ScheduleKey { at_ms, planned },
    91 => CancelSchedule { number },
    92 => SetClass { class, rules },
    93 => ListClasses,
    100 => ReadEvents { after, limit, filter },
    110 => AddCredential { client, key, kind },
    111 => RemoveCredential { client, key },
    112 => AttestCeremony { node, check, release },
    113 => CloseCeremony { record },
    114 => ShowCeremony { name },
});

impl Area for Action {
    fn properties(&self) -> properties::Properties {
        Self::properties(self)
    }
    fn check(&self) -> Result<(), Refusal> {
        super::check::check_action(self)
    }
    fn describe(&self) -> Description {
        description::describe(self)
    }
    fn event(&self) -> Option<Kind> {
        None
    }
}
