//! The properties of every action, in one table. It has no wildcard and no defaults, so a new action does not compile
//! until each property is stated.

use super::Action;
use crate::base::id::Digest;
use crate::command::request::{DataRole, Planned, Role};

/// The name of a rotation, whether requested or scheduled.
pub(crate) const ROTATE: &str = "rotate key";
/// The name of an import.
pub(crate) const IMPORT: &str = "import key";
/// The actions that name a key before it exists.
pub(crate) const CREATING_ACTIONS: [&str; 2] = ["create key", IMPORT];

/// Where a request is decided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Path {
    /// Committed through Raft, and decided in `apply` on every node.
    Ordered,
    /// Forwarded verbatim to the holders. Each decides from its own state before it releases a contribution.
    Direct,
    /// Answered by the asked node from its own state.
    Read,
}

/// The resource that a request is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum About {
    /// An existing key, by the id in the request body.
    KeyId,
    /// A key that the action names. It need not exist.
    KeyName,
    /// The secret at a path, and so the key that protects it. Neither need exist.
    Secret,
    /// A mount, and so every key or secret below it.
    Mount,
    /// The set of nodes, which operators may change.
    Members,
    /// The rest of the cluster.
    Cluster,
}

/// What an action does to the use of keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Counts as a use of the key. The master-key rule must cover it.
    Uses,
    /// Asks for approval of a use, and names the same messages.
    PlansUse,
    /// May withdraw a permission, so the reply waits for a barrier.
    Withdraws,
    /// May restrict what others read or enforce, so the reply waits for a barrier. Nodes of releases up to 0.4.0 run no
    /// barrier for these commands.
    Restricts(Enforcers),
    /// Neither uses a key nor withdraws a permission.
    Neutral,
}

/// Who enforces a restriction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Enforcers {
    /// Clients and agents, which read the restriction from a majority of the voters.
    Readers,
    /// The holders, under their leases, as well as clients and agents.
    Holders,
}

/// Who may ask for an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// Policies decide. The built-in ones permit administrators and these roles.
    Roles(&'static [Role]),
    /// Policies decide. The built-in ones permit administrators, these roles, and these roles for encryption,
    /// derivation and secrets.
    DataRoles(&'static [Role], &'static [DataRole]),
    /// Policies decide. The built-in ones permit every client.
    Anybody,
    /// Every client may, whatever the policies: the answer is needed to verify the cluster, or is filtered for the
    /// client.
    Always,
    /// Every administrator may, whatever the policies, and nobody else.
    Administrator,
    /// The requester of the proposal, or those whose approval it needs.
    Proposal,
    /// The participants of the key ceremony.
    Ceremony,
    /// A broker of the login role, or whoever the session belongs to.
    Session,
    /// A client with the role `delegator`, or its own child session. Policies can only forbid.
    Owner,
}

/// The properties of one command: its names, where it is decided, its resource, its effect, and who may ask for it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Properties {
    /// The name in logs and errors.
    pub(crate) name: &'static str,
    /// The name in policies.
    pub(crate) verb: &'static str,
    pub(crate) path: Path,
    pub(crate) about: About,
    pub(crate) effect: Effect,
    pub(crate) access: Access,
}

pub(crate) const fn row(name: &'static str, path: Path, about: About, effect: Effect, access: Access) -> Properties {
    Properties { name, verb: name, path, about, effect, access }
}

impl Properties {
    /// Sets the name in policies, where it differs from the name in logs.
    pub(crate) const fn decided_as(self, verb: &'static str) -> Self {
        Self { verb, ..self }
    }
}

impl Action {
    pub(crate) const fn properties(&self) -> Properties {
        use About::{Cluster, KeyId, KeyName, Members};
        use Access::{Always, Anybody, Ceremony, Proposal, Roles};
        use Effect::{Neutral, PlansUse, Restricts, Uses, Withdraws};
        use Path::{Direct, Ordered, Read};
        const ADMIN: Access = Roles(&[]);
        const KEY_ADMIN: Access = Roles(&[Role::KeyAdmin]);
        const SIGNER: Access = Roles(&[Role::Signer]);
        const AUDITOR: Access = Roles(&[Role::Auditor]);
        const OPERATOR: Access = Roles(&[Role::Operator]);
        const SHARE_ADMIN: Access = Roles(&[Role::KeyAdmin, Role::Operator]);
        const MONITOR: Access = Roles(&[Role::Auditor, Role::Operator]);
        const ANY_ROLE: Access = Roles(&Role::ALL);

        match self {
            // Using keys.
            Self::Sign => row("sign", Direct, KeyId, Uses, SIGNER),
            Self::AllowSignatures => row("allow signatures", Ordered, KeyId, PlansUse, SIGNER).decided_as("sign"),

            // Managing keys. A new key policy can withdraw through its class, limits or payload rule.
            Self::CreateKey { .. } => row("create key", Ordered, KeyName, Neutral, KEY_ADMIN),
            Self::RotateKey { .. } => row(ROTATE, Ordered, KeyId, Withdraws, KEY_ADMIN),
            Self::SuspendKey => row("suspend key", Ordered, KeyId, Withdraws, KEY_ADMIN),
            Self::ResumeKey => row("resume key", Ordered, KeyId, Neutral, KEY_ADMIN),
            Self::RevokeKey { .. } => row("revoke key", Ordered, KeyId, Withdraws, KEY_ADMIN),
            Self::DestroyKey { .. } => row("destroy key", Ordered, KeyId, Withdraws, KEY_ADMIN),
            Self::CancelDestroyKey => row("cancel destruction", Ordered, KeyId, Neutral, KEY_ADMIN),
            Self::SetKeyPolicy { .. } => row("set key policy", Ordered, KeyId, Withdraws, KEY_ADMIN),
            Self::RefreshKey { .. } => row("refresh key", Ordered, KeyId, Neutral, SHARE_ADMIN),
            Self::ReshareKey { .. } => row("reshare key", Ordered, KeyId, Neutral, SHARE_ADMIN),
            Self::ScheduleKey { planned, .. } => {
                let access = if matches!(planned, Planned::Refresh) { SHARE_ADMIN } else { KEY_ADMIN };
                row("schedule", Ordered, KeyId, Neutral, access).decided_as(planned.verb())
            }
            Self::CancelSchedule { .. } => {
                row("cancel schedule", Ordered, KeyId, Neutral, KEY_ADMIN).decided_as("set key policy")
            }
            Self::ShowKey { .. } => row("show key", Read, KeyName, Neutral, ANY_ROLE),
            Self::ListKeys { .. } => row("list keys", Read, Cluster, Neutral, Anybody),
            Self::ListOperations { .. } => row("list operations", Read, Cluster, Neutral, Anybody),
            Self::SetClass { .. } => row("set class", Ordered, Cluster, Restricts(Enforcers::Readers), ADMIN),
            Self::ListClasses => row("list classes", Read, Cluster, Neutral, Anybody),

            // Approvals and key ceremonies. The last approval executes the change, which may be a withdrawal.
            Self::Approve { .. } => row("approve", Ordered, Cluster, Withdraws, Proposal),
            Self::Reject { .. } => row("reject", Ordered, Cluster, Neutral, Proposal),
            Self::Withdraw { .. } => row("withdraw", Ordered, Cluster, Neutral, Proposal),
            Self::ListProposals => row("list approvals", Read, Cluster, Neutral, Always),
            Self::AttestCeremony { .. } => row("attest ceremony", Ordered, KeyId, Neutral, Ceremony),
            Self::CloseCeremony { .. } => row("close ceremony", Ordered, KeyId, Withdraws, Ceremony),
            Self::ShowCeremony { .. } => row("show ceremony", Read, KeyName, Neutral, ANY_ROLE).decided_as("show key"),

            // Clients, groups and policies. Joining a group can bring a client under a `forbid`.
            Self::AddClient { grant, .. } if grant.role.is_steward() => {
                row("add client", Ordered, Cluster, Neutral, ADMIN).decided_as("appoint")
            }
            Self::AddClient { .. } => row("add client", Ordered, Cluster, Neutral, ADMIN),
            Self::RemoveClient { .. } => row("remove client", Ordered, Cluster, Withdraws, ADMIN),
            Self::ListClients { .. } => row("list clients", Read, Cluster, Neutral, AUDITOR),
            Self::AddCredential { .. } => row("add credential", Ordered, Cluster, Neutral, ADMIN),
            Self::RemoveCredential { .. } => row("remove credential", Ordered, Cluster, Withdraws, ADMIN),
            Self::AddToGroup { .. } => row("add to group", Ordered, Cluster, Withdraws, ADMIN),
            Self::RemoveFromGroup { .. } => row("remove from group", Ordered, Cluster, Withdraws, ADMIN),
            Self::ListGroups { .. } => row("list groups", Read, Cluster, Neutral, AUDITOR),
            Self::PutPolicy { .. } => row("put policy", Ordered, Cluster, Withdraws, ADMIN),
            Self::RemovePolicy { .. } => row("remove policy", Ordered, Cluster, Withdraws, ADMIN),
            Self::ListPolicies => row("list policies", Read, Cluster, Neutral, AUDITOR),
            Self::CheckPolicy { .. } => row("check policy", Read, Cluster, Neutral, AUDITOR),

            // The cluster.
            Self::AddMember { .. } => row("add member", Ordered, Members, Neutral, OPERATOR),
            Self::RemoveMember { .. } => row("remove member", Ordered, Members, Withdraws, OPERATOR),
            Self::ReplaceMember { .. } => row("replace member", Ordered, Members, Withdraws, OPERATOR),
            Self::MoveMember { .. } => row("move member", Ordered, Members, Neutral, OPERATOR),
            Self::ListMembers { .. } => row("list members", Read, Cluster, Neutral, Always),
            Self::UpgradeCluster { .. } => row("upgrade cluster", Ordered, Cluster, Neutral, ADMIN),

            // Monitoring and audit.
            Self::Status => row("status", Read, Cluster, Neutral, Anybody),
            Self::Doctor => row("examine nodes", Read, Cluster, Neutral, MONITOR),
            Self::Explain { .. } => row("explain request", Read, Cluster, Neutral, Anybody),
            Self::ReadEvents { .. } => row("read events", Read, Cluster, Neutral, Always),
            Self::ShowBlame { .. } => row("show blame", Read, Cluster, Neutral, AUDITOR),
            Self::Audit(question) if question.is_public() => {
                row("audit", Read, Cluster, Neutral, Anybody).decided_as("read proofs")
            }
            Self::Audit(_) => row("audit", Read, Cluster, Neutral, AUDITOR),
        }
    }

    /// The action's name in logs and errors.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.properties().name
    }

    /// Where the action is decided.
    #[must_use]
    pub const fn path(&self) -> Path {
        self.properties().path
    }

    /// Whether the action's request names an existing key by id.
    #[must_use]
    pub const fn names_key(&self) -> bool {
        matches!(self.properties().about, About::KeyId)
    }

    /// Whether the action's request names messages to sign.
    #[must_use]
    pub const fn names_messages(&self) -> bool {
        matches!(self.properties().effect, Effect::Uses | Effect::PlansUse)
    }

    /// Whether the action may withdraw a permission. The reply then waits for a barrier (`docs/spec/fresh.md`).
    #[must_use]
    pub const fn takes_away(&self) -> bool {
        matches!(self.properties().effect, Effect::Withdraws)
    }

    /// The proposal that the action approves, rejects or withdraws, by the digest of its request.
    #[must_use]
    pub const fn proposal(&self) -> Option<Digest> {
        match self {
            Self::Approve { proposal } | Self::Reject { proposal } | Self::Withdraw { proposal } => Some(*proposal),
            _ => None,
        }
    }
}
