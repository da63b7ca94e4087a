//! How the history records a [`Change`].
//!
//! An outcome is hashed into the history, so the mapping of a released command never changes. It also decides whose
//! leases a barrier waits for, and which cached permissions a holder drops: `AccessChanged` covers every key.

use super::v1::outcome::Outcome;
use crate::base::id::Name;
use crate::model::change::Change;

impl From<Change> for Outcome {
    fn from(change: Change) -> Self {
        match change {
            Change::GenerationBegun { key, version } => Self::Generating { key, version },
            Change::ResharingBegun { key, version, epoch } => Self::Redistributing { key, version, epoch },
            Change::VersionRestored { key, version, core } => Self::Activated { key, version, core },
            Change::KeyStates { key, versions } => Self::KeyChanged { key, versions },
            Change::KeyPolicy { key }
            | Change::MinVersion { key }
            | Change::DeletionRules { key }
            | Change::EarlierSigning { key }
            | Change::ScheduleCancelled { key }
            | Change::BackupInclusion { key } => Self::PolicyChanged { key },
            Change::Scheduled { key, number } => Self::Scheduled { key, number },
            Change::CeremonyAttested { key, node } => Self::Attested { key, node },
            Change::CeremonyClosed { key, record } => Self::CeremonyClosed { key, record },
            Change::Client { name } => Self::ClientChanged { name },
            Change::Policy { name }
            | Change::Group { name }
            | Change::Access { name }
            | Change::CatalogEntry { name } => Self::AccessChanged { name },
            Change::Class(class) => Self::AccessChanged { name: Name::constant(class.name()) },
            // The versions of a secret can be under any keys. The name is only a placeholder.
            Change::Secret => Self::AccessChanged { name: Name::constant("secrets") },
            Change::AllAccess => Self::AccessChanged { name: Name::constant("access") },
            Change::ProposalWaiting { proposal } => Self::Waiting { proposal },
            Change::ProposalDropped { proposal } => Self::Dropped { proposal },
            Change::UseAllowed { key, until_ms } => Self::Allowed { key, until_ms },
            Change::Membership { version, request, membership } => {
                Self::MembershipChanged { version, request, membership }
            }
            Change::Upgraded { to } => Self::Upgraded { to },
            Change::Custodians
            | Change::IdentityDeclared
            | Change::BackupBegun
            | Change::BackupConfirmed
            | Change::BackupWritten
            | Change::Settings
            | Change::BansLifted
            | Change::Session
            | Change::SecretId
            | Change::ProposalJustified
            | Change::ReplacementPlanned
            | Change::AccessPiece
            | Change::Mount
            | Change::CredentialLease
            | Change::RestoreAdvanced
            | Change::AlreadyUpgraded
            | Change::TimeSet
            | Change::UsageLogTrimmed => Self::Noted,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::wire::{decode, encode};
    use crate::model::class::KeyClass;

    #[test]
    fn outcomes_with_constant_names_can_be_decoded() {
        for outcome in
            KeyClass::ALL.map(Change::Class).into_iter().chain([Change::Secret, Change::AllAccess]).map(Outcome::from)
        {
            assert_eq!(decode(&encode(&outcome)), Ok(outcome));
        }
    }
}
