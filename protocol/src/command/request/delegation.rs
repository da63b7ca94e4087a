//! The commands with which an owner subdivides its rights (`docs/spec/delegation.md`).

use std::collections::BTreeSet;

use super::login::check_lifetime;
use super::properties::{About, Access, Effect, Properties, row};
use super::{Area, Description, Path};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, Name};
use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::base::wire::encode;
use crate::model::delegation::{
    Collection, Entity, Record, RecordId, TokenDetails, TokenKind, check_policy_count, listed,
};
use crate::model::event_kind::Kind;
use crate::model::login::{SessionKey, check_subject};

/// A delegated session that is to be opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewToken {
    /// The key that signs the session's requests.
    pub identity: SessionKey,
    /// The subject that the session is for. The child of a delegated session keeps its parent's subject.
    pub subject: String,
    /// How long the session lasts unless it is renewed, in milliseconds.
    pub ttl_ms: u64,
    /// How long the session lasts with renewals, in milliseconds.
    pub max_ttl_ms: u64,
    /// The token's attributes that agents enforce or show.
    pub details: TokenDetails,
}
crate::wire_struct!(NewToken { identity, subject, ttl_ms, max_ttl_ms, details });

/// When the renewals of a token end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenEnd {
    /// Renewals end at the token's `max_ttl_ms`.
    AtMaxTtl,
    /// Renewals end only when the parent session does. Allowed only for a periodic token.
    Never,
}
crate::wire_enum!(TokenEnd { 1 => AtMaxTtl, 2 => Never });

impl NewToken {
    /// How long the session lasts with renewals, in milliseconds.
    pub(crate) const fn longest_ms(&self, end: TokenEnd) -> u64 {
        match end {
            TokenEnd::AtMaxTtl => self.max_ttl_ms,
            TokenEnd::Never => u64::MAX,
        }
    }

    fn check(&self, end: TokenEnd) -> Result<(), Refusal> {
        if end == TokenEnd::Never && self.details.kind != TokenKind::Periodic {
            return Err(Refusal::new(ErrorCode::InvalidArgument, "only a periodic token can be renewed indefinitely"));
        }
        if encode(&self.details).len() > limits::TOKEN_DETAILS_BYTES {
            let message = format!("a token's metadata and networks have at most {} bytes", limits::TOKEN_DETAILS_BYTES);
            return Err(Refusal::new(ErrorCode::TooLarge, message));
        }
        check_subject(&self.subject).and(check_lifetime(self.ttl_ms)).and(check_lifetime(self.max_ttl_ms))
    }

    fn describe(&self) -> String {
        format!("session {} for subject {:?}", self.identity.public, self.subject)
    }
}

/// A command about one owner's records or sessions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DelegationCommand {
    /// The owner. Only the owner and its own child sessions change anything, and its delegated sessions if it has
    /// consented.
    pub owner: Name,
    /// The requested operation.
    pub operation: Delegation,
}
crate::wire_struct!(DelegationCommand { owner, operation });

/// The operations of a [`DelegationCommand`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Delegation {
    /// Stores a record, if it and its parent are still as the requester has read them.
    Put {
        /// The new record.
        record: Record,
        /// The digest of the record that is replaced. `None` if the record is new.
        replaces: Option<Digest>,
        /// The digest of the record's parent, if it has one.
        parent: Option<Digest>,
    },
    /// Removes a record and the records below it. The sessions of a removed role end.
    Remove(RecordId),
    /// Opens a session with the policies of a role, for a credential that the requester has checked.
    LogIn {
        /// The path of the auth mount.
        mount: Name,
        /// The role.
        role: Name,
        /// The digest of the mount and role against which the credential was checked. They must still be unchanged.
        checked: Digest,
        /// For AppRole, the hash of the secret id, which loses one use.
        secret_id: Option<Digest>,
        /// The session.
        token: NewToken,
    },
    /// Opens a session with policies. A delegated session may ask too, for a child with a subset of its own policies.
    CreateToken {
        /// The names of the policies, which need not exist.
        policies: BTreeSet<Name>,
        /// Whether the new session outlives the requesting session.
        is_orphan: bool,
        /// The session.
        token: NewToken,
    },
    /// Extends one of the owner's sessions to this many milliseconds from now, within its limits.
    RenewToken(PublicKey, u64),
    /// Revokes one of the owner's sessions, and its children.
    RevokeToken(PublicKey),
    /// Asks for records by id. Records that do not exist are left out.
    Show(BTreeSet<RecordId>),
    /// Asks for a page of records.
    List {
        /// The collection to list.
        collection: Collection,
        /// List the records after this one.
        after: Option<RecordId>,
    },
    /// Asks for a mount's role, by the hash of its login name: its role id for AppRole, and otherwise its name.
    FindRole(Name, Digest),
    /// Asks for one of the owner's sessions.
    ShowToken(PublicKey),
    /// Asks for a page of the owner's sessions, after an identity.
    ListTokens(Option<PublicKey>),
    /// Opens a session as [`Delegation::LogIn`] does, and records what the credential has shown about its subject.
    LogInAs {
        /// The path of the auth mount.
        mount: Name,
        /// The role.
        role: Name,
        /// The digest of the mount and role against which the credential was checked. They must still be unchanged.
        checked: Digest,
        /// For AppRole, the hash of the secret id, which loses one use.
        secret_id: Option<Digest>,
        /// The session.
        token: NewToken,
        /// When the session's renewals end.
        end: TokenEnd,
        /// The subject's attributes, for policy templates and external groups.
        entity: Entity,
    },
    /// Opens a session with any policies. Unlike [`Delegation::CreateToken`], this is administration.
    IssueToken {
        /// The names of the policies, which need not exist.
        policies: BTreeSet<Name>,
        /// Whether the new session outlives the requesting session. An orphan has no entity.
        is_orphan: bool,
        /// The session.
        token: NewToken,
        /// When the session's renewals end.
        end: TokenEnd,
    },
    /// Asks for the optional [`Entity`] of one of the owner's sessions.
    ShowEntity(PublicKey),
}
crate::wire_enum!(Delegation {
    1 => Put { record, replaces, parent },
    2 => Remove(id),
    3 => LogIn { mount, role, checked, secret_id, token },
    4 => CreateToken { policies, is_orphan, token },
    5 => RenewToken(identity, ttl_ms),
    6 => RevokeToken(identity),
    7 => Show(ids),
    8 => List { collection, after },
    9 => FindRole(mount, login_name),
    10 => ShowToken(identity),
    11 => ListTokens(after),
    12 => LogInAs { mount, role, checked, secret_id, token, end, entity },
    13 => IssueToken { policies, is_orphan, token, end },
    14 => ShowEntity(identity),
});

impl Area for DelegationCommand {
    fn properties(&self) -> Properties {
        use Effect::{Neutral, Withdraws};
        let change = |name, effect| row(name, Path::Ordered, About::Cluster, effect, Access::Owner);
        let put = |name, effect| change(name, effect).decided_as("add client");
        let remove = |name| change(name, Withdraws).decided_as("remove client");
        match &self.operation {
            Delegation::Put { record, .. } => match record {
                Record::Policy(_) => put("put acl policy", Withdraws),
                Record::Mount(_) | Record::Authors(_) | Record::Accessor(_) => put("put auth mount", Withdraws),
                Record::Role(_) => put("put auth role", Withdraws),
                Record::SecretId(_) => put("add auth secret id", Neutral),
                Record::Group(_) => put("put external group", Withdraws),
                Record::Administration(_) => put("delegate administration", Withdraws),
            },
            Delegation::Remove(id) => match id {
                // The policy, or one of the group's, may deny.
                RecordId::Policy(_) => put("remove acl policy", Withdraws),
                RecordId::Group(_) => put("remove external group", Withdraws),
                RecordId::Mount(_) | RecordId::Authors(_) | RecordId::Accessor(_) => remove("remove auth mount"),
                RecordId::Role(..) => remove("remove auth role"),
                RecordId::SecretId(..) => remove("remove auth secret id"),
                RecordId::Administration => remove("end delegated administration"),
            },
            Delegation::LogIn { .. }
            | Delegation::LogInAs { .. }
            | Delegation::CreateToken { .. }
            | Delegation::IssueToken { .. } => change("open delegated session", Neutral).decided_as("open session"),
            Delegation::RenewToken(..) => change("renew delegated session", Neutral),
            Delegation::RevokeToken(_) => change("revoke delegated session", Withdraws),
            Delegation::Show(_)
            | Delegation::List { .. }
            | Delegation::FindRole(..)
            | Delegation::ShowToken(_)
            | Delegation::ShowEntity(_)
            | Delegation::ListTokens(_) => row("show delegation", Path::Read, About::Cluster, Neutral, Access::Always),
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        match &self.operation {
            Delegation::Put { record, .. } => check_writable(&record.id()).and_then(|()| record.check()),
            Delegation::Remove(id) => check_writable(id),
            Delegation::LogIn { token, .. } => token.check(TokenEnd::AtMaxTtl),
            Delegation::LogInAs { token, end, entity, .. } => token.check(*end).and(entity.check()),
            Delegation::CreateToken { policies, token, .. } => {
                check_policy_count(policies).and(token.check(TokenEnd::AtMaxTtl))
            }
            Delegation::IssueToken { policies, token, end, .. } => check_policy_count(policies).and(token.check(*end)),
            Delegation::RenewToken(_, ttl_ms) => check_lifetime(*ttl_ms),
            Delegation::Show(ids) if ids.len() > limits::POLICIES_OF_TOKEN => Err(Refusal::new(
                ErrorCode::TooLarge,
                format!("at most {} records are shown at once", limits::POLICIES_OF_TOKEN),
            )),
            Delegation::RevokeToken(_) | Delegation::Show(_) | Delegation::List { .. } => Ok(()),
            Delegation::FindRole(..) | Delegation::ShowToken(_) => Ok(()),
            Delegation::ShowEntity(_) | Delegation::ListTokens(_) => Ok(()),
        }
    }

    fn describe(&self) -> Description {
        let of_owner = |what: String| Description::new(format!("owner `{}`: {what}", self.owner)).naming(&self.owner);
        match &self.operation {
            Delegation::Put { record, .. } => {
                of_owner(format!("{}: {}", record.id(), record.describe())).with_summary(record.id().to_string())
            }
            Delegation::Remove(id) => of_owner(id.to_string()),
            Delegation::LogIn { mount, role, token, .. } | Delegation::LogInAs { mount, role, token, .. } => {
                of_owner(format!("{} under role `{role}` of auth mount `{mount}`", token.describe()))
            }
            Delegation::CreateToken { policies, token, .. } | Delegation::IssueToken { policies, token, .. } => {
                of_owner(format!("{} with policies {}", token.describe(), listed(policies)))
            }
            Delegation::RenewToken(identity, _) | Delegation::RevokeToken(identity) => {
                of_owner(format!("session {identity}"))
            }
            Delegation::Show(_)
            | Delegation::List { .. }
            | Delegation::FindRole(..)
            | Delegation::ShowToken(_)
            | Delegation::ShowEntity(_)
            | Delegation::ListTokens(_) => Description::default(),
        }
    }

    fn event(&self) -> Option<Kind> {
        match &self.operation {
            Delegation::Put { record: Record::SecretId(_), .. }
            | Delegation::Remove(RecordId::SecretId(..))
            | Delegation::RevokeToken(_) => Some(Kind::ClientChanged),
            Delegation::Put { .. } | Delegation::Remove(_) => Some(Kind::PolicyChanged),
            Delegation::LogIn { .. } | Delegation::LogInAs { .. } => None,
            Delegation::CreateToken { .. } | Delegation::IssueToken { .. } | Delegation::RenewToken(..) => None,
            Delegation::Show(_) | Delegation::List { .. } | Delegation::FindRole(..) => None,
            Delegation::ShowToken(_) | Delegation::ShowEntity(_) | Delegation::ListTokens(_) => None,
        }
    }
}

fn check_writable(id: &RecordId) -> Result<(), Refusal> {
    if id.is_annotation() {
        return Err(Refusal::new(ErrorCode::InvalidArgument, format!("only the cluster writes the {id}")));
    }
    Ok(())
}
