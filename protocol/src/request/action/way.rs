//! What follows from an action: its name, which way it goes, and whether it takes a right away.

use super::Action;
use crate::id::Digest;

/// The name of making a new version: also what a schedule does by itself.
pub(crate) const ROTATE: &str = "rotate key";

/// Which way a request goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Path {
    /// Inside a Raft entry, decided in `apply` on every node.
    Ordered,
    /// Forwarded verbatim to the holders; each decides by its own state before a share leaves.
    Direct,
    /// Answered by the asked node from its own state.
    Read,
}

impl Action {
    /// Its name in logs and errors.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::CreateKey { .. } => "create key",
            Self::RotateKey { .. } => ROTATE,
            Self::SuspendKey => "suspend key",
            Self::ResumeKey => "resume key",
            Self::RevokeKey { .. } => "revoke key",
            Self::DestroyKey { .. } => "destroy key",
            Self::CancelDestroyKey => "cancel destruction",
            Self::Sign => "sign",
            Self::ShowKey { .. } => "show key",
            Self::ListKeys { .. } => "list keys",
            Self::Status => "status",
            Self::Explain { .. } => "explain request",
            Self::AddClient { .. } => "add client",
            Self::RemoveClient { .. } => "remove client",
            Self::ListClients { .. } => "list clients",
            Self::UpgradeCluster { .. } => "upgrade cluster",
            Self::RefreshKey { .. } => "refresh key",
            Self::ReshareKey { .. } => "reshare key",
            Self::SetKeyPolicy { .. } => "set key policy",
            Self::ListOperations { .. } => "list operations",
            Self::AddMember { .. } => "add member",
            Self::RemoveMember { .. } => "remove member",
            Self::ReplaceMember { .. } => "replace member",
            Self::MoveMember { .. } => "move member",
            Self::ListMembers { .. } => "list members",
            Self::Doctor => "examine nodes",
            Self::PutPolicy { .. } => "put policy",
            Self::RemovePolicy { .. } => "remove policy",
            Self::AddToGroup { .. } => "add to group",
            Self::RemoveFromGroup { .. } => "remove from group",
            Self::ListPolicies => "list policies",
            Self::ListGroups { .. } => "list groups",
            Self::CheckPolicy { .. } => "check policy",
            Self::Audit(_) => "audit",
            Self::ShowBlame { .. } => "show blame",
            Self::Approve { .. } => "approve",
            Self::Reject { .. } => "reject",
            Self::Withdraw { .. } => "withdraw",
            Self::ListProposals => "list approvals",
            Self::AllowSignatures => "allow signatures",
            Self::ScheduleKey { .. } => "schedule",
            Self::CancelSchedule { .. } => "cancel schedule",
            Self::SetClass { .. } => "set class",
            Self::ListClasses => "list classes",
            Self::ReadEvents { .. } => "read events",
            Self::AddCredential { .. } => "add credential",
            Self::RemoveCredential { .. } => "remove credential",
            Self::AttestCeremony { .. } => "attest ceremony",
            Self::CloseCeremony { .. } => "close ceremony",
            Self::ShowCeremony { .. } => "show ceremony",
        }
    }

    /// Whether its request names a key that exists by its id.
    #[must_use]
    pub const fn names_key(&self) -> bool {
        matches!(
            self,
            Self::RotateKey { .. }
                | Self::SuspendKey
                | Self::ResumeKey
                | Self::RevokeKey { .. }
                | Self::DestroyKey { .. }
                | Self::CancelDestroyKey
                | Self::RefreshKey { .. }
                | Self::ReshareKey { .. }
                | Self::SetKeyPolicy { .. }
                | Self::ScheduleKey { .. }
                | Self::CancelSchedule { .. }
                | Self::AttestCeremony { .. }
                | Self::CloseCeremony { .. }
                | Self::AllowSignatures
                | Self::Sign
        )
    }

    /// Whether its request names messages that are to be signed.
    #[must_use]
    pub const fn names_messages(&self) -> bool {
        matches!(self, Self::Sign | Self::AllowSignatures)
    }

    /// The proposal that it speaks about, by the digest of its request.
    #[must_use]
    pub const fn proposal(&self) -> Option<Digest> {
        match self {
            Self::Approve { proposal } | Self::Reject { proposal } | Self::Withdraw { proposal } => Some(*proposal),
            _ => None,
        }
    }

    /// Which way it goes.
    #[must_use]
    pub const fn path(&self) -> Path {
        match self {
            Self::Sign => Path::Direct,
            Self::ShowKey { .. }
            | Self::ListKeys { .. }
            | Self::Status
            | Self::Explain { .. }
            | Self::ListClients { .. }
            | Self::ListOperations { .. }
            | Self::ListMembers { .. }
            | Self::ListPolicies
            | Self::ListGroups { .. }
            | Self::CheckPolicy { .. }
            | Self::Doctor
            | Self::ShowBlame { .. }
            | Self::ListProposals
            | Self::ListClasses
            | Self::ReadEvents { .. }
            | Self::ShowCeremony { .. }
            | Self::Audit(_) => Path::Read,
            Self::CreateKey { .. }
            | Self::RotateKey { .. }
            | Self::SuspendKey
            | Self::ResumeKey
            | Self::RevokeKey { .. }
            | Self::DestroyKey { .. }
            | Self::CancelDestroyKey
            | Self::AddClient { .. }
            | Self::RemoveClient { .. }
            | Self::AddMember { .. }
            | Self::RemoveMember { .. }
            | Self::ReplaceMember { .. }
            | Self::MoveMember { .. }
            | Self::UpgradeCluster { .. }
            | Self::RefreshKey { .. }
            | Self::ReshareKey { .. }
            | Self::SetKeyPolicy { .. }
            | Self::ScheduleKey { .. }
            | Self::CancelSchedule { .. }
            | Self::SetClass { .. }
            | Self::PutPolicy { .. }
            | Self::RemovePolicy { .. }
            | Self::AddToGroup { .. }
            | Self::RemoveFromGroup { .. }
            | Self::Approve { .. }
            | Self::Reject { .. }
            | Self::Withdraw { .. }
            | Self::AllowSignatures
            | Self::AddCredential { .. }
            | Self::RemoveCredential { .. }
            | Self::AttestCeremony { .. }
            | Self::CloseCeremony { .. } => Path::Ordered,
        }
    }

    /// Whether it takes a right away, or may: such a request is answered after a barrier (`docs/spec/fresh.md`). A key's policy may do
    /// so by its class, its limits and what the key signs, and an approval when it is the last one.
    #[must_use]
    pub const fn takes_away(&self) -> bool {
        matches!(
            self,
            Self::RotateKey { .. }
                | Self::SuspendKey
                | Self::RevokeKey { .. }
                | Self::DestroyKey { .. }
                | Self::RemoveClient { .. }
                | Self::RemoveMember { .. }
                | Self::ReplaceMember { .. }
                | Self::PutPolicy { .. }
                | Self::RemovePolicy { .. }
                | Self::AddToGroup { .. }
                | Self::RemoveFromGroup { .. }
                | Self::Approve { .. }
                | Self::RemoveCredential { .. }
                | Self::CloseCeremony { .. }
                | Self::SetKeyPolicy { .. }
        )
    }
}
