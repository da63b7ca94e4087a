//! Owners: clients that subdivide their own rights (`docs/spec/delegation.md`).
//!
//! The cluster keeps an owner's [`records`] and opens its delegated sessions, the [`tokens`]. Holders authorise such a
//! session as its owner, and agents narrow its rights by its ACL policies.

mod accessors;
mod groups;
pub(crate) mod lineage;
pub(crate) mod records;
pub(crate) mod restore;
pub(super) mod tokens;

use std::collections::BTreeSet;

use self::records::Stored;
use self::tokens::Login;
use super::policy::{Approval, Circumstances};
use super::principals::{self, Owner, RightsSource};
use super::rights::find_case;
use super::{clients, identities, proposals, sessions};
use crate::base::error::ErrorCode;
use crate::base::id::Name;
use crate::base::identity::PublicKey;
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::base::wire::encode;
use crate::command::request::delegation::{Delegation, DelegationCommand, TokenEnd};
use crate::command::request::{Command, RequestBody};
use crate::format::schema::replicated as schema;
use crate::model::change::Change;
use crate::model::delegation::{Collection, Delegate, ExternalGroup, Record, RecordId};
use crate::state::backup::updates::Updater;
use crate::state::handler::{Executed, Execution, Handler, Query};
use crate::state::records::ClientRecord;
use crate::state::{Stop, refuse};

/// A client with the role `delegator`.
#[derive(Clone, Copy)]
struct OwnerRecord {
    /// The index of the entry that last gave the owner its role, identity or tenant. Delegated sessions opened before
    /// that entry have ended.
    since_index: u64,
    /// The index of the last entry that changed one of the owner's policies or groups, or its consent to administration
    /// by policy.
    revision: u64,
}
crate::wire_struct!(OwnerRecord { since_index, revision });

/// The answer to [`Delegation::Show`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Shown {
    /// Changes whenever one of the owner's policies or groups does, or its consent to administration by policy.
    pub revision: u64,
    /// The requested records that exist.
    pub records: Vec<Stored>,
}
crate::wire_struct!(Shown { revision, records });

fn owner_record(tables: &impl Tables, name: &Name) -> Result<Option<OwnerRecord>, StoreFault> {
    read(tables, &schema::owner(name))
}

fn existing_owner(tables: &impl Tables, name: &Name) -> Result<OwnerRecord, Stop> {
    owner_record(tables, name)?.map_or_else(|| no_owner(name), Ok)
}

fn no_owner<T>(name: &Name) -> Result<T, Stop> {
    let remedy = format!(
        "`symbolon client add {name} --public-key KEY --role delegator` grants it, except to an administrator or operator"
    );
    refuse(ErrorCode::PermissionDenied, format!("client `{name}` does not have the role `delegator`: {remedy}"))
}

/// Makes a client an owner without records.
pub(super) fn appoint(tables: &mut Transaction<'_>, index: u64, name: &Name) -> Result<(), Stop> {
    tables.put(schema::owner(name), &OwnerRecord { since_index: index, revision: index });
    check_client(tables, name)
}

/// Removes an owner's records, and ends its delegated sessions. Writes nothing for a client that is not an owner.
pub(super) fn forget(tables: &mut Transaction<'_>, name: &Name) -> Result<(), StoreFault> {
    if owner_record(tables, name)?.is_none() {
        return Ok(());
    }
    tables.remove(schema::owner(name));
    records::remove_all(tables, name)
}

/// Ends a client's delegated sessions, and keeps its records.
pub(super) fn end_sessions(tables: &mut Transaction<'_>, index: u64, name: &Name) -> Result<(), StoreFault> {
    if let Some(owner) = owner_record(tables, name)? {
        tables.put(schema::owner(name), &OwnerRecord { since_index: index, ..owner });
    }
    Ok(())
}

/// Checks that an owner is not also an administrator or operator, because an owner's identity is held by an agent.
pub(super) fn check_client(tables: &impl Tables, name: &Name) -> Result<(), Stop> {
    if owner_record(tables, name)?.is_some() && clients::named(tables, name)?.is_steward() {
        let message = format!("client `{name}` cannot be both a delegator and an administrator or operator");
        return refuse(ErrorCode::InvalidArgument, message);
    }
    Ok(())
}

/// Refuses a request signed by an owner's former identity, which could otherwise create something that outlives that
/// identity's overlap.
pub(super) fn check_current(tables: &impl Tables, client: &ClientRecord, signer: &PublicKey) -> Result<(), Stop> {
    owner_record(tables, &client.name)?.map_or(Ok(()), |_| identities::check_current(tables, client, signer))
}

/// Ends the delegated sessions of a client that joins or leaves a tenant, because their paths would change meaning.
/// Refuses if the client has auth mounts, whose paths are unique only within its former tenant.
pub(super) fn change_tenant(tables: &mut Transaction<'_>, index: u64, name: &Name) -> Result<(), Stop> {
    match records::page(tables, name, &Collection::Mounts, None)?.first() {
        Some(Stored { record, .. }) => {
            let message = format!("client `{name}` cannot change its tenant while it has the {}", record.id());
            refuse(ErrorCode::WrongState, message)
        }
        None => Ok(end_sessions(tables, index, name)?),
    }
}

/// Whether a requester is the client `name`, or a child session that has all of that client's rights.
fn is_client(tables: &impl Tables, requester: &ClientRecord, name: &Name) -> Result<bool, StoreFault> {
    Ok(match principals::record(tables, &requester.key)?.map(|principal| principal.owner) {
        None => requester.name == *name,
        Some(owner @ Owner::Client { .. }) => {
            matches!(owner.source(tables)?, Some(RightsSource::Client(client)) if client.name == *name)
        }
        Some(Owner::Subject { .. } | Owner::Delegate(_)) => false,
    })
}

/// Whether a requester is a delegated session of this owner.
fn is_delegate(tables: &impl Tables, requester: &ClientRecord, owner: &Name) -> Result<bool, StoreFault> {
    Ok(principals::delegate(tables, &requester.key)?.is_some_and(|delegate| delegate.owner == *owner))
}

/// Whether a requester is a delegated session whose owner lets ACL policies grant administration. Agents, not the
/// cluster, evaluate those policies.
fn may_administer(tables: &impl Tables, requester: &ClientRecord, owner: &Name) -> Result<bool, StoreFault> {
    Ok(is_delegate(tables, requester, owner)?
        && records::get(tables, owner, &RecordId::Administration)?.is_some()
        // Records written by such a session would outlive the former identity's overlap.
        && !lineage::of(tables, &requester.key)?.is_from_former_identity)
}

/// Whether a requester may send an operation at all. `signer` is the identity that signed it.
fn is_entitled(
    tables: &impl Tables,
    requester: &ClientRecord,
    signer: &PublicKey,
    DelegationCommand { owner, operation }: &DelegationCommand,
) -> Result<bool, StoreFault> {
    let is_owner = is_client(tables, requester, owner)?;
    Ok(match operation {
        // A child session may not give this consent, which would outlive the session.
        Delegation::Put { record: Record::Administration(_), .. } => is_owner && requester.key == *signer,
        Delegation::Remove(RecordId::Administration) | Delegation::LogIn { .. } | Delegation::LogInAs { .. } => {
            is_owner
        }
        Delegation::CreateToken { .. } => is_owner || is_delegate(tables, requester, owner)?,
        _ => is_owner || may_administer(tables, requester, owner)?,
    })
}

/// Checks that a requester may run an owner's command, and returns the approvals that it needs first.
pub(super) fn approvals(
    tables: &impl Tables,
    requester: &ClientRecord,
    body: &RequestBody<Command>,
    circumstances: &Circumstances<'_>,
) -> Result<BTreeSet<Approval>, Stop> {
    let Command::Delegation(command @ DelegationCommand { owner, operation }) = &body.action else {
        return refuse(ErrorCode::Internal, "the request is not a delegation command");
    };
    if !is_entitled(tables, requester, &body.client, command)? {
        let message = format!("only client `{owner}` itself may {} as that owner", body.properties().name);
        return refuse(ErrorCode::PermissionDenied, message);
    }
    existing_owner(tables, owner)?;
    let verb = body.properties().verb;
    match operation {
        Delegation::Put { .. } | Delegation::Remove(_) => {
            check_current(tables, requester, &body.client)?;
            // An owner's records stay within its own rights, and so within its tenant.
            Ok(find_case(tables, requester, body, verb, 0)?.unconfined().judge_forbids(circumstances)?)
        }
        Delegation::LogIn { .. }
        | Delegation::LogInAs { .. }
        | Delegation::CreateToken { .. }
        | Delegation::IssueToken { .. } => {
            find_case(tables, requester, body, verb, 0)?.check(circumstances)?;
            Ok(BTreeSet::new())
        }
        _ => Ok(BTreeSet::new()),
    }
}

/// Advances an owner's revision, which makes agents reload its policies and groups.
fn next_revision(tables: &mut Transaction<'_>, cx: &Execution<'_>, owner: &Name) -> Result<(), Stop> {
    let record = existing_owner(tables, owner)?;
    tables.put(schema::owner(owner), &OwnerRecord { revision: cx.index, ..record });
    Ok(())
}

/// Whether a delegate logged in at the auth mount from which an external group takes its members.
fn may_be_member(delegate: &Delegate, group: &ExternalGroup) -> bool {
    delegate.login.as_ref().is_some_and(|login| group.mount() == Some(&login.mount))
}

/// Handles a changed ACL policy: advances the revision, and expires the proposals of the sessions that may have the
/// policy.
fn policy_changed(tables: &mut Transaction<'_>, cx: &Execution<'_>, owner: &Name, policy: &Name) -> Result<(), Stop> {
    next_revision(tables, cx, owner)?;
    let mut groups = groups::all(tables, owner)?;
    groups.retain(|group| group.policies.contains(policy));
    Ok(proposals::expire_of_delegates(tables, cx.cluster.time_ms, |delegate| {
        delegate.owner == *owner
            && (delegate.policies.contains(policy) || groups.iter().any(|group| may_be_member(delegate, group)))
    })?)
}

/// Handles a changed external group: advances the revision, and expires the proposals of its possible members. Does
/// nothing for any other record.
fn group_changed(tables: &mut Transaction<'_>, cx: &Execution<'_>, owner: &Name, record: &Record) -> Result<(), Stop> {
    let Record::Group(group) = record else { return Ok(()) };
    next_revision(tables, cx, owner)?;
    Ok(proposals::expire_of_delegates(tables, cx.cluster.time_ms, |delegate| {
        delegate.owner == *owner && may_be_member(delegate, group)
    })?)
}

fn put(tables: &mut Transaction<'_>, cx: &Execution<'_>, owner: &Name, record: &Record) -> Result<(), Stop> {
    let before = records::get(tables, owner, &record.id())?;
    records::put(tables, cx, owner, record)?;
    lineage::note_authors(tables, cx, owner, record)?;
    match record {
        Record::Policy(policy) => {
            accessors::pin(tables, cx, owner)?;
            policy_changed(tables, cx, owner, &policy.name)
        }
        Record::Group(_) => {
            accessors::pin(tables, cx, owner)?;
            before.map_or(Ok(()), |before| group_changed(tables, cx, owner, &before.record))?;
            group_changed(tables, cx, owner, record)
        }
        // The consent covers one revision. Otherwise a policy that the owner has not seen could gain administration.
        Record::Administration(consent) if consent.revision != existing_owner(tables, owner)?.revision => {
            refuse(ErrorCode::WrongState, "a policy was changed meanwhile")
        }
        // The tokens that a former identity opened before state version 5 are not marked as such.
        Record::Administration(_) if identities::last_overlap_end(tables, owner)? > cx.cluster.time_ms => refuse(
            ErrorCode::InvalidArgument,
            format!("a former identity of `{owner}` is still valid: end its overlap first"),
        ),
        Record::Administration(_) => next_revision(tables, cx, owner),
        Record::Mount(_) | Record::Role(_) | Record::SecretId(_) | Record::Authors(_) | Record::Accessor(_) => Ok(()),
    }
}

fn remove(tables: &mut Transaction<'_>, cx: &Execution<'_>, owner: &Name, id: &RecordId) -> Result<(), Stop> {
    let before = records::existing(tables, owner, id)?;
    records::remove(tables, owner, id)?;
    match id {
        RecordId::Policy(name) => policy_changed(tables, cx, owner, name)?,
        RecordId::Group(_) => group_changed(tables, cx, owner, &before.record)?,
        RecordId::Administration => next_revision(tables, cx, owner)?,
        RecordId::Mount(mount) => {
            tables.put(schema::session_revocation(), &cx.index);
            if groups::detach(tables, owner, mount)? {
                next_revision(tables, cx, owner)?;
            }
        }
        RecordId::Role(..) => tables.put(schema::session_revocation(), &cx.index),
        RecordId::SecretId(..) | RecordId::Authors(_) | RecordId::Accessor(_) => {}
    }
    Ok(())
}

impl Handler for DelegationCommand {
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
        let owner = &self.owner;
        let time_ms = cx.cluster.time_ms;
        match &self.operation {
            Delegation::Put { record, replaces, parent } => {
                let id = record.id();
                records::check_unchanged(tables, owner, &id, *replaces)?;
                id.parent().map_or(Ok(()), |id| records::check_unchanged(tables, owner, &id, *parent))?;
                put(tables, cx, owner, record)?;
                if matches!(record, Record::SecretId(_)) {
                    return Ok(Change::SecretId);
                }
            }
            Delegation::Remove(id) => remove(tables, cx, owner, id)?,
            Delegation::LogIn { mount, role, checked, secret_id, token } => {
                let role = tokens::checked_role(tables, owner, mount, role, checked)?;
                let login = Login { role, secret_id: *secret_id, entity: None };
                return tokens::log_in(tables, cx, owner, login, token, TokenEnd::AtMaxTtl);
            }
            Delegation::LogInAs { mount, role, checked, secret_id, token, end, entity } => {
                let role = tokens::checked_role(tables, owner, mount, role, checked)?;
                let login = Login { role, secret_id: *secret_id, entity: Some(entity) };
                return tokens::log_in(tables, cx, owner, login, token, *end);
            }
            Delegation::CreateToken { policies, is_orphan, token } => {
                tokens::check_narrower(tables, cx, policies, *is_orphan)?;
                return tokens::create(tables, cx, owner, policies, *is_orphan, token, TokenEnd::AtMaxTtl);
            }
            Delegation::IssueToken { policies, is_orphan, token, end } => {
                return tokens::create(tables, cx, owner, policies, *is_orphan, token, *end);
            }
            Delegation::RenewToken(identity, ttl_ms) => {
                let (record, session) = tokens::existing(tables, owner, identity, time_ms)?;
                return sessions::renew(tables, time_ms, record, &session, *ttl_ms);
            }
            Delegation::RevokeToken(identity) => {
                tokens::existing(tables, owner, identity, time_ms)?;
                sessions::revoke_one(tables, cx, identity)?;
            }
            Delegation::Show(_)
            | Delegation::List { .. }
            | Delegation::FindRole(..)
            | Delegation::ShowToken(_)
            | Delegation::ShowEntity(_)
            | Delegation::ListTokens(_) => return cx.refuse_as_read(),
        }
        Ok(Change::Access { name: owner.clone() })
    }

    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        let owner = &self.owner;
        if !is_entitled(tables, cx.client, &cx.body.client, self)? && !cx.viewer(tables)?.lists_clients()? {
            let message = format!("client `{}` may not see what `{owner}` has delegated", cx.client.name);
            return refuse(ErrorCode::PermissionDenied, message);
        }
        let revision = existing_owner(tables, owner)?.revision;
        match &self.operation {
            Delegation::Show(ids) => {
                let found = ids.iter().filter_map(|id| records::get(tables, owner, id).transpose());
                Ok(encode(&Shown { revision, records: found.collect::<Result<_, _>>()? }))
            }
            Delegation::List { collection, after } => {
                Ok(encode(&records::page(tables, owner, collection, after.as_ref())?))
            }
            Delegation::FindRole(mount, name) => Ok(encode(&records::find_role(tables, owner, mount, name)?)),
            Delegation::ShowToken(identity) => Ok(encode(&tokens::existing(tables, owner, identity, cx.now_ms)?.1)),
            Delegation::ShowEntity(identity) => {
                let (record, _) = tokens::existing(tables, owner, identity, cx.now_ms)?;
                Ok(encode(&lineage::of(tables, &record.principal)?.entity))
            }
            Delegation::ListTokens(after) => {
                let is_own = |session: &sessions::Session| session.owner.client_name() == Some(owner);
                Ok(encode(&sessions::page(tables, after.as_ref(), cx.now_ms, is_own)?))
            }
            Delegation::Put { .. } | Delegation::Remove(_) => cx.not_from_tables(),
            Delegation::LogIn { .. } | Delegation::LogInAs { .. } => cx.not_from_tables(),
            Delegation::CreateToken { .. } | Delegation::IssueToken { .. } => cx.not_from_tables(),
            Delegation::RenewToken(..) | Delegation::RevokeToken(_) => cx.not_from_tables(),
        }
    }

    fn on_restore(&self, updater: &mut Updater<'_>, cx: &Executed<'_>) {
        match &self.operation {
            Delegation::Put { record, .. } => {
                restore::follow_put(updater, &self.owner, record);
                restore::follow_author(updater, &self.owner, record, &cx.body.client);
            }
            Delegation::Remove(id) => restore::follow_removal(updater, &self.owner, id),
            // No session is restored, and no secret id whose uses are counted.
            Delegation::LogIn { .. } | Delegation::LogInAs { .. } => {}
            Delegation::CreateToken { .. } | Delegation::IssueToken { .. } => {}
            Delegation::RenewToken(..) | Delegation::RevokeToken(_) => {}
            Delegation::Show(_) | Delegation::List { .. } | Delegation::FindRole(..) => {}
            Delegation::ShowToken(_) | Delegation::ShowEntity(_) | Delegation::ListTokens(_) => {}
        }
    }
}
