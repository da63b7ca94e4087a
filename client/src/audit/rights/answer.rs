//! The answer to "who may?".

use std::collections::{BTreeMap, BTreeSet};

use symbolon_protocol::id::Name;
use symbolon_protocol::policy::Decision;

/// Everybody who may take an action.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct WhoMay {
    /// Those whom roles and policies permit it: clients, then login roles.
    pub permitted: Vec<Entitled>,
    /// The clients that could grant the right, each with the actions that might do so, such as `add client`. A client that needs
    /// nobody for the right itself is left out.
    pub grantors: Vec<Entitled>,
    /// The members of each group whose approval one of these needs.
    pub approvers: BTreeMap<Name, BTreeSet<Name>>,
    /// Why the answer may be incomplete.
    pub gaps: Vec<String>,
}

/// Somebody with rights.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Entitled {
    /// Who it is.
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
        /// Its name.
        name: Name,
        /// Whether it has to be resumed first.
        is_suspended: bool,
        /// Set if it is an owner.
        delegated: Option<Delegated>,
    },
    /// Whoever logs in under a role.
    #[non_exhaustive]
    LoginRole {
        /// The role.
        name: Name,
        /// Each of them can act as any subject of the role.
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

    /// Whether it can use its rights now. A login role needs a broker that is not suspended.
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
    /// Its name.
    pub name: Name,
    /// Whether it has to be resumed first.
    pub is_suspended: bool,
}

/// What an owner has set up. Its tokens have its rights, as far as their ACL policies allow, which only its agent decides.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Delegated {
    /// All of its ACL policies, as the cluster stores their names.
    pub policies: BTreeSet<Name>,
    /// The policies of each of its auth roles, by `MOUNT/ROLE`.
    pub auth_roles: BTreeMap<String, BTreeSet<Name>>,
    /// The policies of each of its external groups, by the group's name.
    pub groups: BTreeMap<String, BTreeSet<Name>>,
    /// Whether its policies may grant administration. Whoever may then write policies or roles has all of its rights.
    pub is_administered_by_policy: bool,
    /// The subjects whose tokens wrote its auth mounts, roles and secret ids.
    pub authors: BTreeSet<String>,
}

/// Whether an action is permitted, or will be with approvals or a second factor.
#[must_use]
pub fn is_open(decision: &Decision) -> bool {
    decision.permitted || decision.lacks_factor || !decision.approvals.is_empty()
}
