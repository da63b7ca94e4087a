//! Commands about credential leases. An agent sends them, for the client or session that holds a lease.

use std::collections::BTreeSet;

use super::properties::{About, Access, Effect, Enforcers, Properties, row};
use super::{Area, DataRole, Description, Path, Role};
use crate::base::date::rfc3339;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{LeaseId, Name};
use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::model::event_kind::Kind;
use crate::model::mount::{Engine, Mount};

/// What a credential lease is for, and how long it lasts. Times are milliseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeaseTerms {
    /// The database role of the mount that the lease was issued under.
    pub role: Name,
    /// The connection to the database that has the lease's user.
    pub connection: Name,
    /// When the lease ends, unless it is renewed.
    pub expires_ms: u64,
    /// When the lease ends at the latest.
    pub limit_ms: u64,
}
crate::wire_struct!(LeaseTerms { role, connection, expires_ms, limit_ms });

impl LeaseTerms {
    /// Terms that expire at the start of a range, and can be renewed up to its end.
    #[must_use]
    pub const fn new(role: Name, connection: Name, expiry_ms: &std::ops::RangeInclusive<u64>) -> Self {
        Self { role, connection, expires_ms: *expiry_ms.start(), limit_ms: *expiry_ms.end() }
    }

    /// The secret path on which a lease's holder needs `read secret`. No secret is stored there.
    #[must_use]
    pub fn path(mount: &Name, role: &Name) -> String {
        format!("{}creds/{role}", Engine::Database.prefix(mount.as_str()))
    }
}

/// A command about the credential leases of a database mount.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum LeaseCommand {
    /// Records a lease, before its database user is created.
    Open {
        /// The mount.
        mount: Name,
        /// A new id.
        id: LeaseId,
        /// The identity of the client or session that asked for the lease.
        holder: PublicKey,
        /// The lease's terms.
        terms: LeaseTerms,
    },
    /// Moves the expiry of a lease that has not ended, within its limit.
    Renew {
        /// The mount.
        mount: Name,
        /// The lease.
        id: LeaseId,
        /// The identity that asked for the renewal, which must act for the lease's owner.
        holder: PublicKey,
        /// The new expiry, in milliseconds since 1970.
        expires_ms: u64,
    },
    /// Revokes leases. Those that do not exist are skipped.
    Revoke {
        /// The mount.
        mount: Name,
        /// The leases.
        ids: BTreeSet<LeaseId>,
        /// The identity that asked for the revocation, which must act for the leases' owner. `None` if the requester
        /// revokes on its own authority.
        holder: Option<PublicKey>,
    },
    /// Permanently revokes each of these leases that has ended.
    Expire(Name, BTreeSet<LeaseId>),
    /// Removes each of these leases that is revoked. Sent after their database users were dropped.
    Close(Name, BTreeSet<LeaseId>),
    /// Asks for leases by id. Leases that do not exist are left out.
    Show(Name, BTreeSet<LeaseId>),
    /// Asks for a page of leases.
    List {
        /// The mount.
        mount: Name,
        /// List the leases after this id.
        after: Option<LeaseId>,
        /// Whether to list only the leases that have ended.
        only_ended: bool,
    },
}
crate::wire_enum!(LeaseCommand {
    1 => Open { mount, id, holder, terms },
    2 => Renew { mount, id, holder, expires_ms },
    3 => Revoke { mount, ids, holder },
    4 => Expire(mount, ids),
    5 => Close(mount, ids),
    6 => Show(mount, ids),
    7 => List { mount, after, only_ended },
});

impl LeaseCommand {
    pub(crate) const fn mount(&self) -> &Name {
        match self {
            Self::Open { mount, .. }
            | Self::Renew { mount, .. }
            | Self::Revoke { mount, .. }
            | Self::Expire(mount, _)
            | Self::Close(mount, _)
            | Self::Show(mount, _)
            | Self::List { mount, .. } => mount,
        }
    }
}

impl Area for LeaseCommand {
    fn properties(&self) -> Properties {
        let change = |name, effect| {
            row(name, Path::Ordered, About::Mount, effect, Access::DataRoles(&[], &[DataRole::SecretAdmin]))
                .decided_as("manage leases")
        };
        match self {
            Self::Open { .. } => change("open lease", Effect::Neutral),
            Self::Renew { .. } => change("renew lease", Effect::Neutral),
            Self::Revoke { .. } => change("revoke leases", Effect::Restricts(Enforcers::Readers)),
            Self::Expire(..) => change("expire leases", Effect::Neutral),
            Self::Close(..) => change("close leases", Effect::Neutral),
            Self::Show(..) | Self::List { .. } => {
                let access = Access::DataRoles(&[Role::Auditor], &[DataRole::SecretAdmin]);
                row("list leases", Path::Read, About::Mount, Effect::Neutral, access)
            }
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        Mount::new(self.mount().clone(), Engine::Database).check()?;
        match self {
            Self::Open { terms, .. } if terms.expires_ms > terms.limit_ms => {
                Err(Refusal::new(ErrorCode::InvalidArgument, "the lease expires after its limit"))
            }
            Self::Revoke { ids, .. } | Self::Expire(_, ids) | Self::Close(_, ids) | Self::Show(_, ids)
                if ids.len() > limits::CREDENTIAL_LEASES_PER_REQUEST =>
            {
                let message = format!("a request names at most {} leases", limits::CREDENTIAL_LEASES_PER_REQUEST);
                Err(Refusal::new(ErrorCode::TooLarge, message))
            }
            _ => Ok(()),
        }
    }

    fn describe(&self) -> Description {
        let what = match self {
            Self::Open { id, holder, terms: LeaseTerms { role, expires_ms, .. }, .. } => {
                format!("lease {id} of role `{role}` for {holder}, until {}", rfc3339(*expires_ms))
            }
            Self::Renew { id, expires_ms, .. } => format!("lease {id}, until {}", rfc3339(*expires_ms)),
            Self::Revoke { ids, .. } | Self::Expire(_, ids) | Self::Close(_, ids) => match ids.first() {
                Some(id) if ids.len() == 1 => format!("lease {id}"),
                _ => format!("{} leases", ids.len()),
            },
            Self::Show(..) | Self::List { .. } => return Description::default(),
        };
        Description::new(format!("mount `{}`: {what}", self.mount())).naming(self.mount())
    }

    fn event(&self) -> Option<Kind> {
        None
    }
}
