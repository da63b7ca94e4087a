//! Credential leases (`docs/spec/engines.md`): the database users that agents have created and must drop again.
//!
//! A lease has *ended* once it is revoked or expired, or its holder is gone. It stays in the table until an agent
//! closes it. A restored lease has no holder, and does not expire until its mount is confirmed: in a restore drill, the
//! original lease may have been renewed.

use std::collections::{BTreeMap, BTreeSet};

use super::access::rights::Viewer;
use super::access::sessions;
use super::backup::additions::Leases;
use super::backup::restore::steps;
use super::backup::updates::Updater;
use super::counters::{add, counter};
use super::handler::{Executed, Execution, Handler, Query};
use super::records::{self, ClientRecord};
use super::{Stop, mounts, refuse, secrets};
use crate::base::collect::CollectMap as _;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{LeaseId, Name};
use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::{decode, encode};
use crate::command::request::{LeaseCommand, LeaseTerms, RestoreStep};
use crate::format::schema::replicated as schema;
use crate::model::change::Change;
use crate::model::mount::{Engine, Mount};
use crate::model::secret::SecretPath;

/// The most rows that are examined for one page of ended leases.
const EXAMINED: usize = 2_048;

/// A credential lease.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lease {
    /// The lease's id.
    pub id: LeaseId,
    /// The lease's role and lifetime.
    pub terms: LeaseTerms,
    /// The identity of the client, or the id of the principal, that may renew and revoke the lease.
    pub owner: PublicKey,
    /// The session with which the lease ends. `None` if a client holds the lease directly.
    pub session: Option<PublicKey>,
    /// When the lease was opened, in state time.
    pub opened_ms: u64,
    /// Whether the lease was revoked, which is permanent.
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

/// Determines which leases of a mount have ended at a time. Caches the lookup of each holder.
struct Endings<'a> {
    mount: &'a Name,
    time_ms: u64,
    has_restored: bool,
    /// When each holder was registered or its session opened. `None` if the holder no longer exists.
    holders: BTreeMap<PublicKey, Option<u64>>,
}

impl<'a> Endings<'a> {
    fn at(tables: &impl Tables, mount: &'a Name, time_ms: u64) -> Result<Self, StoreFault> {
        let has_restored =
            !tables.scan(&[schema::RESTORED_LEASES, mount.as_str().as_bytes()].concat(), b"", 1)?.is_empty();
        Ok(Self { mount, time_ms, has_restored, holders: BTreeMap::new() })
    }

    fn is_restored(&self, tables: &impl Tables, id: &LeaseId) -> Result<bool, StoreFault> {
        Ok(self.has_restored && tables.get(&schema::restored_lease(self.mount, id))?.is_some())
    }

    fn has_ended(&mut self, tables: &impl Tables, lease: &Lease) -> Result<bool, StoreFault> {
        let is_expired = lease.terms.expires_ms <= self.time_ms;
        if !lease.is_revoked && self.is_restored(tables, &lease.id)? {
            return Ok(is_expired && !steps::is_left(tables, &RestoreStep::Database(self.mount.clone()))?);
        }
        if lease.is_revoked || is_expired {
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

/// The mount and id in the key of a lease's row.
pub(super) fn place_of(row: &[u8]) -> Option<(Name, LeaseId)> {
    let (mount, id) = row.strip_prefix(schema::CREDENTIAL_LEASES)?.split_last_chunk()?;
    Some((Name::new(std::str::from_utf8(mount.strip_suffix(&[0])?).ok()?).ok()?, LeaseId::from_bytes(*id)))
}

pub(super) fn all(tables: &impl Tables) -> Result<Leases<Lease>, StoreFault> {
    let placed = rows(tables, schema::CREDENTIAL_LEASES).map(|row| {
        let (row, lease) = row?;
        Ok((place_of(&row).ok_or_else(|| StoreFault("the row of a lease is damaged".to_owned()))?, decode(&lease)?))
    });
    placed.try_collect_map()
}

fn is_database(tables: &impl Tables, mount: &Name) -> Result<bool, StoreFault> {
    Ok(read::<Mount>(tables, &schema::mount(mount))?.is_some_and(|found| found.engine == Engine::Database))
}

/// Restores a lease, unless its mount is not restored.
pub(super) fn import(tables: &mut Transaction<'_>, mount: &Name, lease: Lease) -> Result<(), Stop> {
    let row = schema::credential_lease(mount, &lease.id);
    if is_database(tables, mount)? && tables.get(&row)?.is_none() {
        tables.put(schema::restored_lease(mount, &lease.id), &true);
        tables.put(row, &Lease { session: None, ..lease });
        recount(tables, mount, 1)?;
    }
    Ok(())
}

/// After a strict restore, refuses to read a database connection until its mount is confirmed, so that no agent reaches
/// the database before then.
pub(crate) fn check_confirmed(tables: &impl Tables, path: &SecretPath) -> Result<(), Stop> {
    if path.as_str().contains("/config/")
        && steps::is_strict(tables)?
        && let Some((mount, _)) = connection_at(tables, path)?
    {
        steps::check_lifted(tables, &RestoreStep::Database(mount))??;
    }
    Ok(())
}

fn existing(tables: &impl Tables, mount: &Name, ids: &BTreeSet<LeaseId>) -> Result<Vec<Lease>, StoreFault> {
    ids.iter().filter_map(|id| read(tables, &schema::credential_lease(mount, id)).transpose()).collect()
}

/// The client or principal behind the identity that an agent acts for.
fn client_behind(tables: &impl Tables, cx: &Execution<'_>, holder: &PublicKey) -> Result<ClientRecord, Stop> {
    let unknown = || Refusal::new(ErrorCode::PermissionDenied, "the holder is neither a client nor a valid session");
    Ok(sessions::requester(tables, holder, cx.cluster.time_ms)?.ok_or_else(unknown)?.client)
}

/// Checks that a lease's holder is not suspended, and may read the credentials of a role.
fn check_right(
    tables: &impl Tables,
    cx: &Execution<'_>,
    client: &ClientRecord,
    mount: &Name,
    role: &Name,
) -> Result<(), Stop> {
    super::access::suspensions::check_active(tables, client)?;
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

/// The path prefix of the secrets that hold a mount's connections.
fn connections_prefix(mount: &Name) -> String {
    format!("{}config/", Engine::Database.prefix(mount.as_str()))
}

fn check_room(tables: &impl Tables, mount: &Name, id: &LeaseId, terms: &LeaseTerms) -> Result<(), Stop> {
    if !is_database(tables, mount)? {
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

/// The database mount and the connection's name, if the secret at `path` holds a connection.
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

/// Refuses a change that makes a connection unreadable while it has leases, whose database users could then not be
/// dropped.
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
    mut only: Option<Endings<'_>>,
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
        let mut endings = Endings::at(tables, mount, cx.cluster.time_ms)?;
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
                if endings.is_restored(tables, id)? {
                    let message = format!("lease {id} was restored, and cannot be renewed: ask for new credentials");
                    return refuse(ErrorCode::WrongState, message);
                }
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
                    if endings.is_restored(tables, &lease.id)? {
                        tables.remove(schema::restored_lease(mount, &lease.id));
                    }
                    tables.remove(schema::credential_lease(mount, &lease.id));
                    recount(tables, mount, -1)?;
                }
            }
            Self::Show(..) | Self::List { .. } => return cx.refuse_as_read(),
        }
        Ok(Change::CredentialLease)
    }

    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        match self {
            Self::Show(mount, ids) => Ok(encode(&existing(tables, mount, ids)?)),
            Self::List { mount, after, only_ended } => {
                let endings = only_ended.then(|| Endings::at(tables, mount, cx.now_ms)).transpose()?;
                Ok(encode(&page(tables, mount, after.as_ref(), endings)?))
            }
            Self::Open { .. } | Self::Renew { .. } | Self::Revoke { .. } | Self::Expire(..) | Self::Close(..) => {
                cx.not_from_tables()
            }
        }
    }

    fn on_restore(&self, updater: &mut Updater<'_>, cx: &Executed<'_>) {
        let place = |id: &LeaseId| (self.mount().clone(), *id);
        updater.change_supplement(|saved| {
            let leases = &mut saved.additions.leases;
            match self {
                Self::Open { id, holder, terms, .. } => {
                    let terms = terms.clone();
                    let opened_ms = cx.time_ms;
                    let lease = Lease { id: *id, terms, owner: *holder, session: None, opened_ms, is_revoked: false };
                    leases.insert(place(id), lease);
                }
                Self::Renew { id, expires_ms, .. } => {
                    if let Some(Lease { terms, .. }) = leases.get_mut(&place(id)) {
                        terms.expires_ms = terms.limit_ms.min(*expires_ms);
                    }
                }
                Self::Revoke { ids, .. } => {
                    for id in ids {
                        leases.entry(place(id)).and_modify(|lease| lease.is_revoked = true);
                    }
                }
                // An agent closes only what it knows as revoked, perhaps because its holder was gone.
                Self::Close(_, ids) => ids.iter().for_each(|id| drop(leases.remove(&place(id)))),
                // The history does not say which of these leases had ended. They expire again in the restored cluster.
                Self::Expire(..) | Self::Show(..) | Self::List { .. } => {}
            }
        });
    }
}
