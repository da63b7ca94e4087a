//! Opens delegated sessions, and checks that a session's owner and auth role still exist.

use std::collections::BTreeSet;

use super::lineage::{self, Lineage};
use super::records::{self, Stored};
use super::{existing_owner, groups, owner_record};
use crate::base::error::ErrorCode;
use crate::base::id::{Digest, Name};
use crate::base::identity::PublicKey;
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::command::request::delegation::{NewToken, TokenEnd};
use crate::format::schema::replicated as schema;
use crate::model::change::Change;
use crate::model::delegation::{Delegate, Entity, LoggedIn, Record, RecordId, TokenDetails};
use crate::state::access::principals::{Owner, Principal};
use crate::state::access::sessions::store::{Origin, SessionRecord};
use crate::state::access::sessions::{self, Session};
use crate::state::access::{clients, identities};
use crate::state::handler::Execution;
use crate::state::records::ClientRecord;
use crate::state::rules::Rules;
use crate::state::{Stop, refuse};

/// The owner whose rights a delegate has. `None` once the owner has lost its role or changed its identity, or the auth
/// role is removed.
pub(in crate::state::access) fn owner_of(
    tables: &impl Tables,
    delegate: &Delegate,
) -> Result<Option<ClientRecord>, StoreFault> {
    let Delegate { owner, key, owner_index, login, .. } = delegate;
    if owner_record(tables, owner)?.is_none_or(|now| now.since_index != *owner_index) {
        return Ok(None);
    }
    if let Some(LoggedIn { mount, role, role_index }) = login {
        let role = records::get(tables, owner, &RecordId::Role(mount.clone(), role.clone()))?;
        if role.is_none_or(|now| now.created_index != *role_index) {
            return Ok(None);
        }
    }
    Ok(read::<ClientRecord>(tables, &schema::client(owner))?.filter(|client| client.key == *key))
}

/// A valid session that acts for an owner, delegated or not.
pub(super) fn existing(
    tables: &impl Tables,
    owner: &Name,
    identity: &PublicKey,
    time_ms: u64,
) -> Result<(SessionRecord, Session), Stop> {
    match sessions::valid(tables, identity, time_ms)? {
        Some(found) if found.1.owner.client_name() == Some(owner) => Ok(found),
        _ => refuse(ErrorCode::NotFound, format!("client `{owner}` has no session {identity}")),
    }
}

/// An auth role, if the role and its mount still match the digest `checked` that the login was checked against.
pub(super) fn checked_role(
    tables: &impl Tables,
    owner: &Name,
    mount: &Name,
    role: &Name,
    checked: &Digest,
) -> Result<Stored, Stop> {
    let id = RecordId::Role(mount.clone(), role.clone());
    match records::get(tables, owner, &RecordId::Mount(mount.clone()))?.zip(records::get(tables, owner, &id)?) {
        Some((mount, role)) if mount.requirements(&role) == *checked => Ok(role),
        _ => refuse(ErrorCode::WrongState, format!("{id} was changed meanwhile")),
    }
}

/// The one refusal for a missing, unknown or expired secret id, so that a caller cannot tell these apart.
fn invalid_secret_id() -> Result<(), Stop> {
    refuse(ErrorCode::NotFound, "invalid role or secret ID")
}

/// Consumes one use of an AppRole secret id, and removes the secret id with its last use.
fn spend(tables: &mut Transaction<'_>, owner: &Name, id: Option<RecordId>, time_ms: u64) -> Result<(), Stop> {
    let Some(mut stored) = id.map_or(Ok(None), |id| records::get(tables, owner, &id))? else {
        return invalid_secret_id();
    };
    match &mut stored.record {
        Record::SecretId(secret) if secret.expires_ms.is_none_or(|end_ms| time_ms < end_ms) => {
            match &mut secret.uses_left {
                None => {}
                Some(0 | 1) => records::remove(tables, owner, &stored.record.id())?,
                Some(left) => {
                    *left -= 1;
                    records::write(tables, &stored)?;
                }
            }
            Ok(())
        }
        _ => invalid_secret_id(),
    }
}

fn new_delegate(
    tables: &impl Tables,
    owner: &Name,
    policies: &BTreeSet<Name>,
    token: &NewToken,
) -> Result<Delegate, Stop> {
    Ok(Delegate {
        owner: owner.clone(),
        key: clients::named(tables, owner)?.key,
        owner_index: existing_owner(tables, owner)?.since_index,
        login: None,
        subject: token.subject.clone(),
        policies: policies.clone(),
        details: token.details.clone(),
    })
}

/// The lineage of a session that the owner itself opens.
fn new_lineage(tables: &impl Tables, cx: &Execution<'_>) -> Result<Lineage, StoreFault> {
    let is_former = identities::overlap_end(tables, &cx.client.name, &cx.body().client)?.is_some();
    Ok(Lineage { is_from_former_identity: is_former && Rules::in_force(tables)?.has_entities, ..Lineage::default() })
}

fn open_orphan(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    principal: Principal,
    token: &NewToken,
    end: TokenEnd,
) -> Result<Change, Stop> {
    sessions::open(tables, cx, &token.identity, principal, Origin::Owner, token.ttl_ms, token.longest_ms(end))
}

/// What an agent has checked for a login.
pub(super) struct Login<'a> {
    pub(super) role: Stored,
    pub(super) secret_id: Option<Digest>,
    /// The subject's entity. `None` if the agent predates entities.
    pub(super) entity: Option<&'a Entity>,
}

/// Opens a delegated session for a login that an agent has checked, and consumes one use of its secret id.
pub(super) fn log_in(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    owner: &Name,
    Login { role: stored, secret_id, entity }: Login<'_>,
    token: &NewToken,
    end: TokenEnd,
) -> Result<Change, Stop> {
    let role_id = stored.record.id();
    let Record::Role(role) = stored.record else { return Err(StoreFault("a role is damaged".to_owned()).into()) };
    // The token would lack its groups' policies, which may deny.
    if entity.is_none() && groups::all(tables, owner)?.iter().any(|group| group.mount() == Some(&role.mount)) {
        let message = format!("auth mount `{}` has external groups, which this agent lacks: upgrade it", role.mount);
        return refuse(ErrorCode::Unsupported, message);
    }
    let secret_id = secret_id.map(|hash| RecordId::SecretId(role.mount.clone(), role.name.clone(), hash));
    let mut lineage = Lineage { entity: entity.cloned(), ..new_lineage(tables, cx)? };
    for id in [&RecordId::Mount(role.mount.clone()), &role_id].into_iter().chain(&secret_id) {
        lineage.authors.extend(lineage::authors_of(tables, owner, id)?);
    }
    if role.role_id.is_some() {
        spend(tables, owner, secret_id, cx.cluster.time_ms)?;
    }
    let login = Some(LoggedIn { mount: role.mount, role: role.name, role_index: stored.created_index });
    let delegate = Delegate { login, ..new_delegate(tables, owner, &role.policies, token)? };
    open_orphan(tables, cx, Principal { owner: Owner::Delegate(Box::new(delegate)), lineage }, token, end)
}

/// Keeps a delegated session from widening its rights: it may create neither an orphan token nor a child with policies
/// that it lacks itself.
pub(super) fn check_narrower(
    tables: &impl Tables,
    cx: &Execution<'_>,
    policies: &BTreeSet<Name>,
    is_orphan: bool,
) -> Result<(), Stop> {
    match sessions::valid(tables, &cx.body().client, cx.cluster.time_ms)?.map(|(_, session)| session.owner) {
        Some(Owner::Delegate(_)) if is_orphan => {
            refuse(ErrorCode::PermissionDenied, "only the owner creates an orphan token")
        }
        Some(Owner::Delegate(parent)) if !policies.is_subset(&parent.policies) => {
            refuse(ErrorCode::InvalidArgument, "child policies must be subset of parent")
        }
        _ => Ok(()),
    }
}

/// Opens a delegated session with the given policies. If the requester is a delegated session too, the new one inherits
/// its subject, role, networks and authors.
pub(super) fn create(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    owner: &Name,
    policies: &BTreeSet<Name>,
    is_orphan: bool,
    token: &NewToken,
    end: TokenEnd,
) -> Result<Change, Stop> {
    let creator = sessions::valid(tables, &cx.body().client, cx.cluster.time_ms)?;
    let (delegate, mut lineage) = match &creator {
        Some((record, Session { owner: Owner::Delegate(parent), .. })) => {
            let details = TokenDetails { networks: parent.details.networks.clone(), ..token.details.clone() };
            let delegate = Delegate { policies: policies.clone(), details, ..Delegate::clone(parent) };
            (delegate, lineage::of(tables, &record.principal)?)
        }
        _ => (new_delegate(tables, owner, policies, token)?, new_lineage(tables, cx)?),
    };
    if is_orphan {
        lineage.entity = None;
    }
    let principal = Principal { owner: Owner::Delegate(Box::new(delegate)), lineage };
    match creator.filter(|_| !is_orphan) {
        Some((_, parent)) => {
            sessions::open_child(tables, cx, &token.identity, principal, &parent, token.ttl_ms, token.longest_ms(end))
        }
        None => open_orphan(tables, cx, principal, token, end),
    }
}
