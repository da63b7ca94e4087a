//! The answer to "who may?".

use std::collections::{BTreeMap, BTreeSet};

use symbolon_protocol::id::Name;
use symbolon_protocol::policy::Decision;

/// Everybody who may take an action.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct WhoMay {
    /// The clients, then the login roles, that roles and policies permit to take the action.
    pub permitted: Vec<Entitled>,
    /// The clients that could grant the right, each with the actions that might do so, such as `add client`. A client
    /// that already has the right unconditionally is left out.
    pub grantors: Vec<Entitled>,
    /// The members of each group whose approval a listed principal needs.
    pub approvers: BTreeMap<Name, BTreeSet<Name>>,
    /// Why the answer may be incomplete.
    pub gaps: Vec<String>,
}

/// A principal, and the actions that it may take.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Entitled {
    /// The client or login role.
    pub principal: Principal,
    /// What roles and policies decide about each action that [is open](is_open) to it.
    pub actions: BTreeMap<String, Decision>,
}

/// A client, or any subject of a login role.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Principal {
    /// A client, with its own sessions and the tokens that agents map to it.
    #[non_exhaustive]
    Client {
        /// The client's name.
        name: Name,
        /// Whether the client is suspended, and must be resumed first.
        is_suspended: bool,
        /// What the client has delegated, if it is an owner.
        delegated: Option<Delegated>,
    },
    /// Whoever logs in under a role.
    #[non_exhaustive]
    LoginRole {
        /// The role.
        name: Name,
        /// The role's brokers, each of which can act as any of its subjects.
        brokers: Vec<Broker>,
    },
}

impl Principal {
    /// The name of the client or login role.
    #[must_use]
    pub const fn name(&self) -> &Name {
        let (Self::Client { name, .. } | Self::LoginRole { name, .. }) = self;
        name
    }

    /// Whether the principal can use its rights now. A login role needs a broker that is not suspended.
    #[must_use]
    pub fn can_act(&self) -> bool {
        match self {
            Self::Client { is_suspended, .. } => !is_suspended,
            Self::LoginRole { brokers, .. } => brokers.iter().any(|broker| !broker.is_suspended),
        }
    }
}

/// A client that opens the sessions of a login role.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Broker {
    /// The broker's name.
    pub name: Name,
    /// Whether the broker is suspended, and must be resumed first.
    pub is_suspended: bool,
}

/// What an owner has delegated. Its tokens have its rights within their ACL policies, which only its agent enforces.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Delegated {
    /// All of the owner's ACL policies, as the cluster stores their names.
    pub policies: BTreeSet<Name>,
    /// The policies of each of the owner's auth roles, by `MOUNT/ROLE`.
    pub auth_roles: BTreeMap<String, BTreeSet<Name>>,
    /// The policies of each of the owner's external groups, by the group's name.
    pub groups: BTreeMap<String, BTreeSet<Name>>,
    /// Whether the owner's policies may grant administration. Whoever may then write policies or roles has all of its
    /// rights.
    pub is_administered_by_policy: bool,
    /// The subjects whose tokens wrote the owner's auth mounts, roles and secret ids.
    pub authors: BTreeSet<String>,
}

/// Whether an action is permitted, or will be with approvals or a second factor.
#[must_use]
pub fn is_open(decision: &Decision) -> bool {
    decision.permitted || decision.lacks_factor || !decision.approvals.is_empty()
}
