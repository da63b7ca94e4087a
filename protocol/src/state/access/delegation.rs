//! Owners: clients that subdivide their own rights (`docs/spec/delegation.md`).
//!
//! The cluster keeps an owner's [`records`] and opens its delegated sessions, the [`tokens`]. Holders decide such a session
//! as its owner, and agents narrow it by its ACL policies.

pub(crate) mod records;
pub(crate) mod restore;
pub(super) mod tokens;

use std::collections::BTreeSet;

use self::records::Stored;
use super::policy::{Approval, Circumstances};
use super::principals::{self, Owner, RightsSource};
use super::rights::find_case;
use super::{clients, identities, proposals, sessions};
use crate::base::error::ErrorCode;
use crate::base::id::Name;
use crate::base::identity::PublicKey;
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::base::wire::encode;
use crate::command::request::delegation::{Delegation, DelegationCommand};
use crate::command::request::{Command, RequestBody};
use crate::format::schema::replicated as schema;
use crate::model::change::Change;
use crate::model::delegation::{Collection, Record, RecordId};
use crate::state::backup::updates::Updater;
use crate::state::handler::{Executed, Execution, Handler, Query};
use crate::state::records::ClientRecord;
use crate::state::{Stop, refuse};

/// A client with the role `delegator`.
#[derive(Clone, Copy)]
struct OwnerRecord {
    /// The entry that gave it the role, its identity or its tenant. Delegated sessions from before have ended.
    since_index: u64,
    /// The last entry that changed one of its policies.
    revision: u64,
}
crate::wire_struct!(OwnerRecord { since_index, revision });

/// The answer to [`Delegation::Show`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Shown {
    /// Changes whenever one of the owner's policies does.
    pub revision: u64,
    /// The records.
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

/// Removes an owner's records, and ends its delegated sessions. It writes nothing for any other client.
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

/// Checks that a client is not both an owner and a steward. An owner's identity sits in an agent.
pub(super) fn check_client(tables: &impl Tables, name: &Name) -> Result<(), Stop> {
    if owner_record(tables, name)?.is_some() && clients::named(tables, name)?.is_steward() {
        let message = format!("client `{name}` cannot be both a delegator and an administrator or operator");
        return refuse(ErrorCode::InvalidArgument, message);
    }
    Ok(())
}

/// Refuses an owner's former identity, which could otherwise leave something behind that outlives its overlap.
pub(super) fn check_current(tables: &impl Tables, client: &ClientRecord, signer: &PublicKey) -> Result<(), Stop> {
    owner_record(tables, &client.name)?.map_or(Ok(()), |_| identities::check_current(tables, client, signer))
}

/// Ends the delegated sessions of a client that joins or leaves a tenant, where their paths would mean other things.
/// It cannot take auth mounts along, whose paths are unique in the tenant that it had.
pub(super) fn change_tenant(tables: &mut Transaction<'_>, index: u64, name: &Name) -> Result<(), Stop> {
    match records::page(tables, name, &Collection::Mounts, None)?.first() {
        Some(Stored { record, .. }) => {
            let message = format!("client `{name}` cannot change its tenant while it has the {}", record.id());
            refuse(ErrorCode::WrongState, message)
        }
        None => Ok(end_sessions(tables, index, name)?),
    }
}

/// Whether a requester is a client, or a child session that has all of that client's rights.
fn is_client(tables: &impl Tables, requester: &ClientRecord, name: &Name) -> Result<bool, StoreFault> {
    Ok(match principals::record(tables, &requester.key)?.map(|principal| principal.owner) {
        None => requester.name == *name,
        Some(owner @ Owner::Client { .. }) => {
            matches!(owner.source(tables)?, Some(RightsSource::Client(client)) if client.name == *name)
        }
        Some(Owner::Subject { .. } | Owner::Delegate(_)) => false,
    })
}

/// Checks that a requester may run an owner's command, and returns the approvals that it needs first.
pub(super) fn approvals(
    tables: &impl Tables,
    requester: &ClientRecord,
    body: &RequestBody<Command>,
    circumstances: &Circumstances<'_>,
) -> Result<BTreeSet<Approval>, Stop> {
    let Command::Delegation(DelegationCommand { owner, operation }) = &body.action else {
        return refuse(ErrorCode::Internal, "no command of an owner");
    };
    let creates_child = matches!(operation, Delegation::CreateToken { .. })
        && principals::delegate(tables, &requester.key)?.is_some_and(|parent| parent.owner == *owner);
    if !creates_child && !is_client(tables, requester, owner)? {
        let message = format!("only client `{owner}` itself may {} as that owner", body.properties().name);
        return refuse(ErrorCode::PermissionDenied, message);
    }
    existing_owner(tables, owner)?;
    let case = || find_case(tables, requester, body, body.properties().verb, 0);
    match operation {
        Delegation::Put { .. } | Delegation::Remove(_) => {
            check_current(tables, requester, &body.client)?;
            // They stay within the owner's own rights, and so within its tenant.
            Ok(case()?.unconfined().judge_forbids(circumstances)?)
        }
        Delegation::LogIn { .. } | Delegation::CreateToken { .. } => {
            case()?.check(circumstances)?;
            Ok(BTreeSet::new())
        }
        _ => Ok(BTreeSet::new()),
    }
}

/// Makes agents read an owner's policies again. What was proposed under the former text lapses.
fn policy_changed(tables: &mut Transaction<'_>, cx: &Execution<'_>, owner: &Name, policy: &Name) -> Result<(), Stop> {
    let record = existing_owner(tables, owner)?;
    tables.put(schema::owner(owner), &OwnerRecord { revision: cx.index, ..record });
    Ok(proposals::expire_of_delegates(tables, cx.cluster.time_ms, |delegate| {
        delegate.owner == *owner && delegate.policies.contains(policy)
    })?)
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
                records::put(tables, cx, owner, record)?;
                match record {
                    Record::Policy(policy) => policy_changed(tables, cx, owner, &policy.name)?,
                    Record::SecretId(_) => return Ok(Change::SecretId),
                    Record::Mount(_) | Record::Role(_) => {}
                }
            }
            Delegation::Remove(id) => {
                records::existing(tables, owner, id)?;
                records::remove(tables, owner, id)?;
                match id {
                    RecordId::Policy(name) => policy_changed(tables, cx, owner, name)?,
                    RecordId::Mount(_) | RecordId::Role(..) => tables.put(schema::session_revocation(), &cx.index),
                    RecordId::SecretId(..) => {}
                }
            }
            Delegation::LogIn { mount, role, checked, secret_id, token } => {
                let role = tokens::checked_role(tables, owner, mount, role, checked)?;
                return tokens::log_in(tables, cx, owner, role, *secret_id, token);
            }
            Delegation::CreateToken { policies, is_orphan, token } => {
                return tokens::create(tables, cx, owner, policies, *is_orphan, token);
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
            | Delegation::ListTokens(_) => return cx.not_ordered(),
        }
        Ok(Change::Access { name: owner.clone() })
    }

    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        let owner = &self.owner;
        if !is_client(tables, cx.client, owner)? && !cx.viewer(tables)?.lists_clients()? {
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
            Delegation::ListTokens(after) => {
                let is_own = |session: &sessions::Session| session.owner.client_name() == Some(owner);
                Ok(encode(&sessions::page(tables, after.as_ref(), cx.now_ms, is_own)?))
            }
            Delegation::Put { .. } | Delegation::Remove(_) | Delegation::LogIn { .. } => cx.not_from_tables(),
            Delegation::CreateToken { .. } | Delegation::RenewToken(..) | Delegation::RevokeToken(_) => {
                cx.not_from_tables()
            }
        }
    }

    fn on_restore(&self, updater: &mut Updater<'_>, _: &Executed<'_>) {
        match &self.operation {
            Delegation::Put { record, .. } => restore::follow_put(updater, &self.owner, record),
            Delegation::Remove(id) => restore::follow_removal(updater, &self.owner, id),
            // No session is restored, and no secret id whose uses are counted.
            Delegation::LogIn { .. } | Delegation::CreateToken { .. } => {}
            Delegation::RenewToken(..) | Delegation::RevokeToken(_) => {}
            Delegation::Show(_) | Delegation::List { .. } | Delegation::FindRole(..) => {}
            Delegation::ShowToken(_) | Delegation::ListTokens(_) => {}
        }
    }
}
