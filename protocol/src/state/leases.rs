//! Credential leases (`docs/spec/engines.md`): the database users that agents have created and must drop again.
//!
//! A lease has *ended* once it is revoked or expired, or its holder is gone. It stays in the table until an agent closes it.

use std::collections::{BTreeMap, BTreeSet};

use super::access::rights::Viewer;
use super::access::sessions;
use super::backup::updates::Updater;
use super::counters::{add, counter};
use super::handler::{Executed, Execution, Handler, Query};
use super::records::{self, ClientRecord};
use super::{Stop, mounts, refuse, secrets};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{LeaseId, Name};
use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::{decode, encode};
use crate::command::request::{LeaseCommand, LeaseTerms};
use crate::format::schema::replicated as schema;
use crate::model::change::Change;
use crate::model::mount::{Engine, Mount};
use crate::model::secret::SecretPath;

/// The rows that one page of ended leases examines at most.
const EXAMINED: usize = 2_048;

/// A credential lease.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lease {
    /// Its id.
    pub id: LeaseId,
    /// Its role and lifetime.
    pub terms: LeaseTerms,
    /// The identity of the client, or the id of the principal, that may renew and revoke it.
    pub owner: PublicKey,
    /// The session that it ends with, unless a client holds it.
    pub session: Option<PublicKey>,
    /// When it was opened, in state time.
    pub opened_ms: u64,
    /// Whether it has ended for good.
    pub is_revoked: bool,
}
crate::wire_struct!(Lease { id, terms, owner, session, opened_ms, is_revoked });

/// The answer to [`LeaseCommand::List`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeasePage {
    /// The leases, by id. There may be none even if more follow.
    pub leases: Vec<Lease>,
    /// The id to continue after.
    pub next: Option<LeaseId>,
}
crate::wire_struct!(LeasePage { leases, next });

/// Tells which leases have ended at a time, and looks each holder up once.
struct Endings {
    time_ms: u64,
    /// Since when each holder has existed, if it still does.
    holders: BTreeMap<PublicKey, Option<u64>>,
}

impl Endings {
    const fn at(time_ms: u64) -> Self {
        Self { time_ms, holders: BTreeMap::new() }
    }

    fn has_ended(&mut self, tables: &impl Tables, lease: &Lease) -> Result<bool, StoreFault> {
        if lease.is_revoked || lease.terms.expires_ms <= self.time_ms {
            return Ok(true);
        }
        let holder = lease.session.unwrap_or(lease.owner);
        let since_ms = match (self.holders.get(&holder), lease.session) {
            (Some(known), _) => *known,
            (None, Some(session)) => sessions::opened_ms(tables, &session, self.time_ms)?,
            (None, None) => records::client_of(tables, &lease.owner)?.map(|client| client.added_ms),
        };
        self.holders.insert(holder, since_ms);
        // An identity that was registered again is another holder.
        Ok(since_ms.is_none_or(|since_ms| since_ms > lease.opened_ms))
    }
}

pub(super) fn count(tables: &impl Tables, mount: &Name) -> Result<u64, StoreFault> {
    counter(tables, &schema::credential_lease_count(mount.as_str()))
}

fn recount(tables: &mut Transaction<'_>, mount: &Name, change: i64) -> Result<(), StoreFault> {
    ["", mount.as_str()].into_iter().try_for_each(|of| add(tables, schema::credential_lease_count(of), change))
}

fn existing(tables: &impl Tables, mount: &Name, ids: &BTreeSet<LeaseId>) -> Result<Vec<Lease>, StoreFault> {
    ids.iter().filter_map(|id| read(tables, &schema::credential_lease(mount, id)).transpose()).collect()
}

/// The client or principal behind the identity that an agent acts for.
fn client_behind(tables: &impl Tables, cx: &Execution<'_>, holder: &PublicKey) -> Result<ClientRecord, Stop> {
    let unknown = || Refusal::new(ErrorCode::PermissionDenied, "the holder is neither a client nor a valid session");
    Ok(sessions::requester(tables, holder, cx.cluster.time_ms)?.ok_or_else(unknown)?.client)
}

fn check_right(
    tables: &impl Tables,
    cx: &Execution<'_>,
    client: &ClientRecord,
    mount: &Name,
    role: &Name,
) -> Result<(), Stop> {
    let path = LeaseTerms::path(mount, role);
    Viewer::of(tables, client, cx.body())?.authorise(tables, "read secret", &path, cx.cluster.time_ms)
}

fn check_owner(tables: &impl Tables, client: &ClientRecord, lease: &Lease) -> Result<(), Stop> {
    // A client may have changed its identity since.
    if records::client_of(tables, &lease.owner)?.map_or(lease.owner, |owner| owner.key) == client.key {
        return Ok(());
    }
    refuse(ErrorCode::PermissionDenied, format!("lease {} does not belong to `{}`", lease.id, client.name))
}

/// What the paths of the secrets that hold a mount's connections start with.
fn connections_prefix(mount: &Name) -> String {
    format!("{}config/", Engine::Database.prefix(mount.as_str()))
}

fn check_room(tables: &impl Tables, mount: &Name, id: &LeaseId, terms: &LeaseTerms) -> Result<(), Stop> {
    if read::<Mount>(tables, &schema::mount(mount))?.is_none_or(|found| found.engine != Engine::Database) {
        return refuse(ErrorCode::NotFound, format!("there is no database mount `{mount}`"));
    }
    // Without its connection, the user could not be dropped.
    let connection = &terms.connection;
    let path = SecretPath::new(&format!("{}{connection}", connections_prefix(mount))).map_err(Refusal::from)?;
    if !secrets::stays_readable(tables, &path)? {
        let message = format!("connection `{connection}` of mount `{mount}` is missing, disabled or has a lifetime");
        return refuse(ErrorCode::NotFound, message);
    }
    if tables.get(&schema::credential_lease(mount, id))?.is_some() {
        return refuse(ErrorCode::AlreadyExists, format!("lease {id} exists"));
    }
    let of_mount = limits::CREDENTIAL_LEASES_OF_MOUNT;
    let of_cluster = limits::CREDENTIAL_LEASES;
    if count(tables, mount)? >= of_mount || counter(tables, &schema::credential_lease_count(""))? >= of_cluster {
        return refuse(
            ErrorCode::TooLarge,
            format!("a mount has at most {of_mount} leases, and a cluster {of_cluster}"),
        );
    }
    Ok(())
}

/// The database mount, and the name of the connection, that a secret holds.
fn connection_at<'a>(tables: &impl Tables, path: &'a SecretPath) -> Result<Option<(Name, &'a str)>, StoreFault> {
    let mount = mounts::holding(tables, path)?.filter(|mount| mount.engine == Engine::Database);
    Ok(mount
        .and_then(|mount| path.as_str().strip_prefix(&connections_prefix(&mount.path)).map(|name| (mount.path, name))))
}

/// Refuses a lifetime for a connection, whose secret may have the only copy of the administrator's password.
pub(super) fn check_may_expire(tables: &impl Tables, path: &SecretPath) -> Result<(), Stop> {
    if connection_at(tables, path)?.is_some() {
        return refuse(
            ErrorCode::InvalidArgument,
            format!("`{path}` is a database connection, and cannot have a lifetime"),
        );
    }
    Ok(())
}

/// Refuses a change after which the connection of a lease does not stay readable: its user could not be dropped.
pub(super) fn check_connection_kept(tables: &impl Tables, path: &SecretPath) -> Result<(), Stop> {
    let Some((mount, connection)) = connection_at(tables, path)? else { return Ok(()) };
    if secrets::stays_readable(tables, path)? {
        return Ok(());
    }
    for row in rows(tables, &schema::credential_leases_of(&mount)) {
        if decode::<Lease>(&row?.1).map_err(StoreFault::from)?.terms.connection.as_str() == connection {
            let message = format!("connection `{connection}` of mount `{mount}` still has leases: revoke them first");
            return refuse(ErrorCode::WrongState, message);
        }
    }
    Ok(())
}

fn page(
    tables: &impl Tables,
    mount: &Name,
    after: Option<&LeaseId>,
    mut only: Option<Endings>,
) -> Result<LeasePage, StoreFault> {
    let limit = if only.is_some() { EXAMINED } else { limits::CREDENTIAL_LEASES_PER_REQUEST };
    let start = after.map(|id| schema::credential_lease(mount, id)).unwrap_or_default();
    let mut page = LeasePage { leases: Vec::new(), next: None };
    for (examined, (_, row)) in (1..).zip(tables.scan(&schema::credential_leases_of(mount), &start, limit)?) {
        let lease: Lease = decode(&row)?;
        let id = lease.id;
        if only.as_mut().map_or(Ok(true), |endings| endings.has_ended(tables, &lease))? {
            page.leases.push(lease);
        }
        if examined == limit || page.leases.len() == limits::CREDENTIAL_LEASES_PER_REQUEST {
            page.next = Some(id);
            break;
        }
    }
    Ok(page)
}

impl Handler for LeaseCommand {
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
        let mount = self.mount();
        let mut endings = Endings::at(cx.cluster.time_ms);
        let store =
            |tables: &mut Transaction<'_>, lease: &Lease| tables.put(schema::credential_lease(mount, &lease.id), lease);
        match self {
            Self::Open { id, holder, terms, .. } => {
                let client = client_behind(tables, cx, holder)?;
                check_right(tables, cx, &client, mount, &terms.role)?;
                check_room(tables, mount, id, terms)?;
                let session = records::client_of(tables, holder)?.is_none().then_some(*holder);
                let terms = terms.clone();
                let opened_ms = cx.cluster.time_ms;
                store(tables, &Lease { id: *id, terms, owner: client.key, session, opened_ms, is_revoked: false });
                recount(tables, mount, 1)?;
            }
            Self::Renew { id, holder, expires_ms, .. } => {
                let ended = || Refusal::new(ErrorCode::NotFound, format!("lease {id} has ended"));
                let mut lease: Lease = read(tables, &schema::credential_lease(mount, id))?.ok_or_else(ended)?;
                let client = client_behind(tables, cx, holder)?;
                check_owner(tables, &client, &lease)?;
                check_right(tables, cx, &client, mount, &lease.terms.role)?;
                if endings.has_ended(tables, &lease)? {
                    return Err(ended().into());
                }
                lease.terms.expires_ms = lease.terms.limit_ms.min(*expires_ms);
                store(tables, &lease);
            }
            Self::Revoke { ids, holder, .. } => {
                let client = holder.as_ref().map(|holder| client_behind(tables, cx, holder)).transpose()?;
                for lease in existing(tables, mount, ids)? {
                    client.iter().try_for_each(|client| check_owner(tables, client, &lease))?;
                    store(tables, &Lease { is_revoked: true, ..lease });
                }
            }
            Self::Expire(_, ids) => {
                for lease in existing(tables, mount, ids)? {
                    if endings.has_ended(tables, &lease)? {
                        store(tables, &Lease { is_revoked: true, ..lease });
                    }
                }
            }
            Self::Close(_, ids) => {
                for lease in existing(tables, mount, ids)?.into_iter().filter(|lease| lease.is_revoked) {
                    tables.remove(schema::credential_lease(mount, &lease.id));
                    recount(tables, mount, -1)?;
                }
            }
            Self::Show(..) | Self::List { .. } => return cx.not_ordered(),
        }
        Ok(Change::CredentialLease)
    }

    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        match self {
            Self::Show(mount, ids) => Ok(encode(&existing(tables, mount, ids)?)),
            Self::List { mount, after, only_ended } => {
                Ok(encode(&page(tables, mount, after.as_ref(), only_ended.then(|| Endings::at(cx.now_ms)))?))
            }
            Self::Open { .. } | Self::Renew { .. } | Self::Revoke { .. } | Self::Expire(..) | Self::Close(..) => {
                cx.not_from_tables()
            }
        }
    }

    fn on_restore(&self, _: &mut Updater<'_>, _: &Executed<'_>) {
        match self {
            // No lease is restored. Agents drop the database users that have none, once those have expired.
            Self::Open { .. } | Self::Renew { .. } | Self::Revoke { .. } | Self::Expire(..) | Self::Close(..) => {}
            Self::Show(..) | Self::List { .. } => {}
        }
    }
}
