//! Commands that change a registered client, or ask what clients may do.

use std::collections::BTreeSet;

use super::check::invalid;
use super::properties::{About, Access, Effect, Properties, row};
use super::{Area, DataGrant, Description, Grant, Path, Role};
use crate::base::date::DAY_MS;
use crate::base::error::Refusal;
use crate::base::id::Name;
use crate::base::identity::PublicKey;
use crate::model::event_kind::Kind;

/// A command about clients.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClientCommand {
    /// Gives a client a new identity. If `key` is already its current identity, only shortens the overlap of earlier
    /// ones.
    SetIdentity {
        /// The client.
        name: Name,
        /// The client's identity from now on.
        key: PublicKey,
        /// How long earlier identities stay valid at most, in milliseconds; up to [`ClientCommand::MAX_OVERLAP_MS`].
        overlap_ms: u64,
    },
    /// Removes roles from a client, which stays registered.
    RemoveGrants {
        /// The client.
        name: Name,
        /// Roles on keys.
        grants: BTreeSet<Grant>,
        /// Roles for encryption, derivation and secrets.
        data_grants: BTreeSet<DataGrant>,
    },
    /// Asks who may use a key. The answer is a [`crate::state::KeyUsers`].
    ListUsers(Name),
    /// Asks for how many more milliseconds a former identity of a client is valid.
    ShowOverlap(Name),
    /// Suspends a client, and ends its sessions. This command never waits for approvals.
    Suspend(Name),
    /// Ends the suspensions of these clients. Clients that are not suspended are skipped.
    Resume(BTreeSet<Name>),
    /// Asks for every [`Suspension`](super::Suspension).
    ListSuspended,
    /// Asks for a page of the [removed clients](super::RemovedClient), after this identity.
    ListRemoved(Option<PublicKey>),
    /// Asks for the names of the clients that have or had these identities. Removed clients are left out.
    Identify(BTreeSet<PublicKey>),
}
crate::wire_enum!(ClientCommand {
    1 => SetIdentity { name, key, overlap_ms },
    2 => RemoveGrants { name, grants, data_grants },
    3 => ListUsers(key),
    4 => ShowOverlap(name),
    5 => Suspend(name),
    6 => Resume(names),
    7 => ListSuspended,
    8 => ListRemoved(after),
    9 => Identify(keys),
});

impl ClientCommand {
    /// The longest overlap of two identities, in milliseconds.
    pub const MAX_OVERLAP_MS: u64 = 90 * DAY_MS;
}

impl Area for ClientCommand {
    fn properties(&self) -> Properties {
        let change = |name| {
            row(name, Path::Ordered, About::Cluster, Effect::Withdraws, Access::Roles(&[])).decided_as("remove client")
        };
        let read = |name| row(name, Path::Read, About::Cluster, Effect::Neutral, Access::Roles(&[Role::Auditor]));
        match self {
            Self::SetIdentity { .. } => change("set identity"),
            Self::RemoveGrants { .. } => change("remove roles"),
            Self::Suspend(_) => change("suspend client"),
            Self::Resume(_) => row("resume client", Path::Ordered, About::Cluster, Effect::Neutral, Access::Roles(&[]))
                .decided_as("add client"),
            Self::ListUsers(_) => read("list users").decided_as("check policy"),
            Self::ShowOverlap(_) => read("show overlap").decided_as("list clients"),
            Self::ListSuspended => read("list suspended clients").decided_as("list clients"),
            Self::ListRemoved(_) => read("list removed clients").decided_as("list clients"),
            Self::Identify(_) => read("identify clients").decided_as("list clients"),
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        match self {
            Self::SetIdentity { overlap_ms, .. } if *overlap_ms > Self::MAX_OVERLAP_MS => {
                invalid(format!("two identities overlap for at most {} days", Self::MAX_OVERLAP_MS / DAY_MS))
            }
            Self::RemoveGrants { grants, data_grants, .. } if grants.is_empty() && data_grants.is_empty() => {
                invalid("no role is named")
            }
            Self::SetIdentity { .. } | Self::RemoveGrants { .. } | Self::ListUsers(_) | Self::ShowOverlap(_) => Ok(()),
            Self::Suspend(_) | Self::Resume(_) | Self::ListSuspended | Self::ListRemoved(_) | Self::Identify(_) => {
                Ok(())
            }
        }
    }

    fn describe(&self) -> Description {
        match self {
            Self::SetIdentity { name, key, overlap_ms } => {
                let change = format!("identity {key}; earlier ones end within {} s", overlap_ms / 1_000);
                Description::new(format!("client `{name}` gets {change}")).naming(name).with_summary(change)
            }
            Self::RemoveGrants { name, grants, data_grants } => {
                let on_keys = grants.iter().map(|grant| format!("{} on {:?}", grant.role, grant.keys));
                let on_data = data_grants.iter().map(|grant| format!("{} on {:?}", grant.role, grant.pattern));
                let roles = Vec::from_iter(on_keys.chain(on_data)).join(", ");
                Description::new(format!("client `{name}` loses {roles}")).naming(name).with_summary(roles)
            }
            Self::Suspend(name) => Description::new(format!("client `{name}`")).naming(name),
            Self::Resume(names) => {
                let names = Vec::from_iter(names.iter().map(|name| format!("`{name}`")));
                Description::new(format!("all rights return to {}", names.join(", ")))
            }
            Self::ListSuspended | Self::ListRemoved(_) | Self::Identify(_) => Description::default(),
            Self::ListUsers(key) => Description::new(format!("key `{key}`")),
            Self::ShowOverlap(name) => Description::new(format!("client `{name}`")),
        }
    }

    fn event(&self) -> Option<Kind> {
        match self {
            Self::SetIdentity { .. } | Self::RemoveGrants { .. } | Self::Suspend(_) | Self::Resume(_) => {
                Some(Kind::ClientChanged)
            }
            Self::ListUsers(_)
            | Self::ShowOverlap(_)
            | Self::ListSuspended
            | Self::ListRemoved(_)
            | Self::Identify(_) => None,
        }
    }
}
