//! Principals: the clients and subjects that sessions act for. Limits, proposals, consents and schedules belong to the
//! principal, and outlive a session.
//!
//! The rest of the state machine sees a principal as a [`ClientRecord`] whose identity is the principal's id.

use std::collections::BTreeSet;

use super::delegation::lineage::{self, Lineage};
use super::login_roles::{self, LoginRoleRecord};
use super::policy::Asker;
use super::sessions::store::{self, Expiring};
use super::{delegation, identities, removals};
use crate::base::id::{Digest, Name};
use crate::base::identity::{PublicKey, tagged_hash};
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::base::wire::{Wire as _, joined};
use crate::command::request::{Credentials, DataGrant, LoginRole};
use crate::format::schema::replicated as schema;
use crate::model::delegation::Delegate;
use crate::model::login::{SESSIONS_GROUP, login_group};
use crate::model::tenant::Tenant;
use crate::state::handler::Execution;
use crate::state::records::{self, ClientRecord};

/// The client or subject that a session acts for.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Owner {
    /// A subject that logged in under a login role.
    Subject {
        /// The login role.
        role: Name,
        /// The log index that distinguishes the role from other roles that had this name.
        role_index: u64,
        /// The subject.
        subject: String,
    },
    /// A client that opened the session for itself.
    Client {
        /// The client's name.
        name: Name,
        /// The client's identity.
        key: PublicKey,
        /// When the client was registered, so that its sessions stay ended if it is removed and added again.
        added_ms: u64,
    },
    /// A delegated session: a client with the role `delegator`, limited to some of its ACL policies. Any release may
    /// change this variant's Rust type.
    #[doc(hidden)]
    Delegate(Box<Delegate>),
}
crate::wire_enum!(Owner {
    1 => Subject { role, role_index, subject },
    2 => Client { name, key, added_ms },
    3 => Delegate(delegate),
});

impl Owner {
    pub(crate) fn subject(record: &LoginRoleRecord, subject: &str) -> Self {
        Self::Subject { role: record.role.name.clone(), role_index: record.created_index, subject: subject.to_owned() }
    }

    pub(crate) fn client(client: &ClientRecord) -> Self {
        Self::Client { name: client.name.clone(), key: client.key, added_ms: client.added_ms }
    }

    /// The id of the owner's principal: a hash in the form of a public key, whose private key nobody has.
    pub(crate) fn id(&self) -> Result<PublicKey, StoreFault> {
        hash_to_id(|attempt| tagged_hash("symbolon/principal/v1", &joined!(self, attempt)))
    }

    /// The login role, if the owner is a subject.
    #[must_use]
    pub const fn role(&self) -> Option<&Name> {
        match self {
            Self::Subject { role, .. } => Some(role),
            Self::Client { .. } | Self::Delegate(_) => None,
        }
    }

    /// The client whose rights the session has. `None` for the subject of a login role.
    #[must_use]
    pub fn client_name(&self) -> Option<&Name> {
        match self {
            Self::Subject { .. } => None,
            Self::Client { name, .. } => Some(name),
            Self::Delegate(delegate) => Some(&delegate.owner),
        }
    }

    /// Who logged in, or the name of a delegated token.
    #[must_use]
    pub fn subject_name(&self) -> Option<&str> {
        match self {
            Self::Subject { subject, .. } => Some(subject),
            Self::Client { .. } => None,
            Self::Delegate(delegate) => Some(&delegate.subject),
        }
    }

    /// The identity of the client whose limits the session's uses count against. `None` for the subject of a login
    /// role.
    pub(crate) fn client_key(&self) -> Option<PublicKey> {
        match self {
            Self::Subject { .. } => None,
            Self::Client { key, .. } => Some(*key),
            Self::Delegate(delegate) => Some(delegate.key),
        }
    }

    /// The owner's label: a client's name, or else a text with a colon such as `ROLE:SUBJECT`, which no client can be
    /// called.
    #[must_use]
    pub fn label(&self) -> String {
        match self {
            Self::Subject { role, subject, .. } => format!("{role}:{subject}"),
            Self::Client { name, .. } => name.to_string(),
            Self::Delegate(delegate) => delegate.label(),
        }
    }

    /// The owner's label as a valid [`Name`], for fields that hold only names. Two subjects may get the same one.
    fn name(&self) -> Name {
        match self {
            Self::Subject { role, subject, .. } => Name::sanitised(&format!("login/{role}/{subject}")),
            Self::Client { name, .. } => name.clone(),
            Self::Delegate(delegate) => delegate.name(),
        }
    }

    /// The login role or client that the owner's rights come from now. `None` once that is removed.
    pub(super) fn source(&self, tables: &impl Tables) -> Result<Option<RightsSource>, StoreFault> {
        Ok(match self {
            Self::Subject { role, role_index, .. } => login_roles::record(tables, role)?
                .filter(|now| now.created_index == *role_index)
                .map(RightsSource::Role),
            Self::Client { key, added_ms, .. } => records::client_of(tables, key)?
                .filter(|now| (now.key, now.added_ms) == (*key, *added_ms))
                .map(RightsSource::Client),
            Self::Delegate(delegate) => delegation::tokens::owner_of(tables, delegate)?.map(RightsSource::Client),
        })
    }

    /// A client record that stands for the principal. It has no grants, so it is never taken for an administrator;
    /// [`Rights`] has the real ones.
    pub(super) fn as_client(&self, id: PublicKey) -> ClientRecord {
        ClientRecord {
            name: self.name(),
            key: id,
            grants: BTreeSet::new(),
            added_ms: 0,
            credentials: Credentials::new(),
        }
    }
}

/// The first candidate hash that is a valid public key.
fn hash_to_id(candidate: impl Fn(u32) -> Digest) -> Result<PublicKey, StoreFault> {
    // About half of all hashes encode a curve point.
    let id = (0..256).find_map(|attempt| PublicKey::from_bytes(candidate(attempt).as_bytes()).ok());
    id.ok_or_else(|| StoreFault("a principal has no id".to_owned()))
}

/// Everything that a principal's id is derived from.
pub(super) struct Principal {
    pub(super) owner: Owner,
    pub(super) lineage: Lineage,
}

impl From<Owner> for Principal {
    fn from(owner: Owner) -> Self {
        Self { owner, lineage: Lineage::default() }
    }
}

impl Principal {
    pub(super) fn has_lineage(&self) -> bool {
        self.lineage != Lineage::default()
    }

    pub(super) fn id(&self) -> Result<PublicKey, StoreFault> {
        if !self.has_lineage() {
            return self.owner.id();
        }
        hash_to_id(|attempt| tagged_hash("symbolon/principal/v2", &joined!(self.owner, self.lineage, attempt)))
    }
}

/// The record from which a session takes its rights.
pub(super) enum RightsSource {
    Role(LoginRoleRecord),
    Client(ClientRecord),
}

/// A principal that has sessions, or a pending proposal or schedule.
pub(crate) struct PrincipalRecord {
    pub(super) owner: Owner,
    /// The number of the principal's rows in the table of sessions.
    pub(super) sessions: u64,
    /// The index of the entry after which the principal's sessions are valid.
    pub(super) valid_after: u64,
    /// Until when a proposal or a schedule needs the principal, in state time.
    pub(super) needed_until_ms: Option<u64>,
}
crate::wire_struct!(PrincipalRecord { owner, sessions, valid_after, needed_until_ms });

pub(super) fn record(tables: &impl Tables, id: &PublicKey) -> Result<Option<PrincipalRecord>, StoreFault> {
    read(tables, &schema::principal(id))
}

/// The delegate behind the principal `id`. `None` unless that is the principal of a delegated session.
pub(crate) fn delegate(tables: &impl Tables, id: &PublicKey) -> Result<Option<Delegate>, StoreFault> {
    Ok(match record(tables, id)?.map(|principal| principal.owner) {
        Some(Owner::Delegate(delegate)) => Some(*delegate),
        _ => None,
    })
}

/// Writes a principal, or removes it if nothing needs it.
pub(super) fn save(
    tables: &mut Transaction<'_>,
    id: &PublicKey,
    principal: &PrincipalRecord,
    time_ms: u64,
) -> Result<(), StoreFault> {
    if principal.sessions > 0 || principal.needed_until_ms.is_some() {
        tables.put(schema::principal(id), principal);
        return Ok(());
    }
    tables.remove(schema::principal(id));
    if tables.get(&schema::lineage(id))?.is_some() {
        tables.remove(schema::lineage(id));
    }
    store::remember(tables, id, &principal.owner, time_ms)
}

/// Keeps the record of the principal `id` until a state time, for a proposal or schedule. Does nothing for a client.
pub(crate) fn retain(tables: &mut Transaction<'_>, id: &PublicKey, until_ms: u64) -> Result<(), StoreFault> {
    let Some(mut principal) = record(tables, id)?.filter(|known| known.needed_until_ms < Some(until_ms)) else {
        return Ok(());
    };
    if let Some(before_ms) = principal.needed_until_ms.replace(until_ms) {
        store::unschedule(tables, Expiring::Principal, before_ms, id)?;
    }
    tables.put(schema::principal(id), &principal);
    store::schedule(tables, Expiring::Principal, until_ms, id)
}

/// Ends the sessions that an owner has opened up to this entry, and their proposals. Returns whether it had any
/// sessions.
pub(super) fn end_sessions(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    owner: &Owner,
) -> Result<bool, StoreFault> {
    let index = cx.index;
    let id = owner.id()?;
    let Some(principal) = record(tables, &id)? else { return Ok(false) };
    super::proposals::expire_revoked(tables, cx.cluster.time_ms, |_, requester, _| Ok(*requester == id))?;
    let had_sessions = principal.sessions > 0;
    tables.put(schema::principal(&id), &PrincipalRecord { valid_after: index, ..principal });
    tables.put(schema::session_revocation(), &index);
    Ok(had_sessions)
}

/// The client or principal that made a proposal or a schedule, if it still has its rights.
pub(crate) fn stored_requester(tables: &impl Tables, key: &PublicKey) -> Result<Option<ClientRecord>, StoreFault> {
    let Some(PrincipalRecord { owner, .. }) = record(tables, key)? else { return records::client_of(tables, key) };
    Ok(owner.source(tables)?.map(|_| owner.as_client(*key)))
}

/// Whether a requester's requests count as `client`'s own, which matters for self-approval. They do if the requester
/// is:
///
/// - that client, or a session that it opened or delegated;
/// - a subject that is linked to the client, or was admitted by a record that such a subject wrote; or
/// - any subject of a login role that the client brokers.
pub(crate) fn acts_for(tables: &impl Tables, requester: &PublicKey, client: &PublicKey) -> Result<bool, StoreFault> {
    Ok(match record(tables, requester)?.map(|principal| principal.owner) {
        None => identities::current(tables, requester)? == *client,
        Some(Owner::Client { key, .. }) => identities::current(tables, &key)? == *client,
        Some(Owner::Delegate(delegate)) => {
            let subjects = subjects_of(tables, client)?;
            identities::current(tables, &delegate.key)? == *client
                || subjects.contains(&delegate.subject)
                || lineage::of(tables, requester)?.authors.iter().any(|author| author.may_be_among(&subjects))
        }
        Some(Owner::Subject { role, subject, .. }) => {
            subjects_of(tables, client)?.contains(&subject)
                || login_roles::record(tables, &role)?.is_some_and(|record| record.valid_after.contains_key(client))
        }
    })
}

/// The subjects that are linked to the client with an identity.
fn subjects_of(tables: &impl Tables, client: &PublicKey) -> Result<BTreeSet<String>, StoreFault> {
    let name: Option<Name> = read(tables, &schema::client_name(client))?;
    name.map_or(Ok(BTreeSet::new()), |name| login_roles::subjects(tables, &name))
}

/// The rights of a client or principal.
pub(crate) struct Rights {
    pub(crate) asker: Asker,
    pub(crate) data_grants: BTreeSet<DataGrant>,
    /// The identity that secrets are shared with.
    pub(crate) reader: PublicKey,
}

impl Rights {
    pub(crate) fn of(tables: &impl Tables, client: &ClientRecord) -> Result<Self, StoreFault> {
        let Some(principal) = record(tables, &client.key)? else { return Self::of_client(tables, client) };
        let mut rights = match principal.owner.source(tables)? {
            Some(RightsSource::Client(owner)) => Self::of_client(tables, &owner)?,
            Some(RightsSource::Role(LoginRoleRecord { role, .. })) => Self::of_subject(role, client.key),
            None => {
                let name = login_group(&Name::constant("removed"));
                let asker = Asker { groups: BTreeSet::from([name.clone()]), name, grants: BTreeSet::new() };
                Self { asker, data_grants: BTreeSet::new(), reader: client.key }
            }
        };
        rights.asker.groups.insert(Name::constant(SESSIONS_GROUP));
        Ok(rights)
    }

    pub(super) fn of_subject(role: LoginRole, id: PublicKey) -> Self {
        Self { asker: Asker::of_login_role(&role), data_grants: role.data_grants, reader: id }
    }

    fn of_client(tables: &impl Tables, client: &ClientRecord) -> Result<Self, StoreFault> {
        let groups = read(tables, &schema::groups(&client.name))?.unwrap_or_default();
        Ok(Self {
            asker: Asker { name: client.name.clone(), groups, grants: client.grants.clone() },
            data_grants: read(tables, &schema::data_grants(&client.name))?.unwrap_or_default(),
            reader: client.key,
        })
    }

    pub(crate) fn tenant(&self) -> Option<Tenant> {
        Tenant::of_groups(&self.asker.groups).next()
    }
}

/// The owner behind a principal's id or a session's identity, including sessions that ended recently.
pub(crate) fn owner_of(tables: &impl Tables, key: &PublicKey) -> Result<Option<Owner>, StoreFault> {
    if let Some(principal) = record(tables, key)? {
        return Ok(Some(principal.owner));
    }
    match store::session(tables, key)? {
        Some(session) => Ok(record(tables, &session.principal)?.map(|principal| principal.owner)),
        None => read(tables, &schema::ended_session(key)),
    }
}

/// The name of the client, session or principal with an identity, as long as it is known.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn name_of(tables: &impl Tables, key: &PublicKey) -> Result<Option<Name>, StoreFault> {
    match read(tables, &schema::client_name(key))? {
        Some(name) => Ok(Some(name)),
        None => Ok(owner_of(tables, key)?.map(|owner| owner.name())),
    }
}

/// A display label for an identity: the name of its client, even a removed one, a session's exact
/// [label](Owner::label), or else the identity itself.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn label_of(tables: &impl Tables, key: &PublicKey) -> Result<String, StoreFault> {
    match read::<Name>(tables, &schema::client_name(key))? {
        Some(name) => Ok(name.to_string()),
        None if let Some(owner) = owner_of(tables, key)? => Ok(owner.label()),
        None => Ok(removals::removed(tables, key)?.map_or_else(|| key.to_string(), |removed| removed.name.to_string())),
    }
}
