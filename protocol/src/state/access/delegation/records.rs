//! The rows of an owner's records, their quotas, and the index of the names by which logins find roles.

use std::collections::BTreeMap;

use super::{accessors, groups};
use crate::base::collect::CollectMap as _;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, Name};
use crate::base::identity::tagged_hash;
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, paged, read, rows};
use crate::base::wire::{Wire as _, decode, encode, joined};
use crate::format::schema::replicated as schema;
use crate::model::delegation::{
    AuthMethod, AuthMount, AuthRole, Authored, Collection, Record, RecordId, login_name_hash,
};
use crate::model::tenant::Tenant;
use crate::state::access::clients;
use crate::state::access::principals::Rights;
use crate::state::counters::{add, counter};
use crate::state::handler::Execution;
use crate::state::{Stop, refuse};

const POLICIES: u8 = 1;
const MOUNTS: u8 = 2;
const ROLES: u8 = 3;
const SECRET_IDS: u8 = 4;
const GROUPS: u8 = 5;
const ADMINISTRATION: u8 = 6;
const AUTHORS: u8 = 7;
const ACCESSORS: u8 = 8;
/// The encoded size at which a page of records ends.
const PAGE_BYTES: usize = 256 * 1024;
/// How many existing secret ids are checked for expiry when a new one is stored.
const SWEPT: usize = 16;

/// An owner's record as the cluster stores it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stored {
    /// The client that owns the record.
    pub owner: Name,
    /// What the owner stored.
    pub record: Record,
    /// The index of the entry that created the record, which distinguishes it from earlier records with the same id.
    pub created_index: u64,
    /// The state time at which the record was created.
    pub created_ms: u64,
}
crate::wire_struct!(Stored { owner, record, created_index, created_ms });

impl Stored {
    /// The digest by which a request names this record, in order to replace it or to add a record below it.
    #[must_use]
    pub fn digest(&self) -> Digest {
        tagged_hash("symbolon/delegation-record/v1", &encode(self))
    }

    /// The digest of this mount and one of its roles, which a login states that it was checked against. A node that
    /// misreports either record to the agent therefore gets nobody admitted.
    #[must_use]
    pub fn requirements(&self, role: &Self) -> Digest {
        tagged_hash("symbolon/auth-requirements/v1", &joined!(self, role))
    }
}

/// Encodes names as a row path. Each name ends with a zero byte, so that a path is a prefix only of the paths below it.
fn path(names: &[&Name]) -> Vec<u8> {
    names.iter().flat_map(|name| name.as_str().bytes().chain([0])).collect()
}

/// The table of a record, and its path there.
fn place(owner: &Name, id: &RecordId) -> (u8, Vec<u8>) {
    match id {
        RecordId::Policy(name) => (POLICIES, path(&[owner, name])),
        RecordId::Mount(mount) => (MOUNTS, path(&[owner, mount])),
        RecordId::Role(mount, role) => (ROLES, path(&[owner, mount, role])),
        RecordId::SecretId(mount, role, hash) => {
            (SECRET_IDS, [&path(&[owner, mount, role]), hash.as_bytes().as_slice()].concat())
        }
        RecordId::Group(id) => (GROUPS, path(&[owner, id])),
        RecordId::Administration => (ADMINISTRATION, path(&[owner])),
        RecordId::Authors(of) => (AUTHORS, place(owner, &of.id()).1),
        RecordId::Accessor(mount) => (ACCESSORS, path(&[owner, mount])),
    }
}

fn row(owner: &Name, id: &RecordId) -> Vec<u8> {
    let (kind, path) = place(owner, id);
    schema::delegation(kind, &path)
}

fn prefix(owner: &Name, collection: &Collection) -> Vec<u8> {
    match collection {
        Collection::Policies => schema::delegation(POLICIES, &path(&[owner])),
        Collection::Mounts => schema::delegation(MOUNTS, &path(&[owner])),
        Collection::Roles(mount) => schema::delegation(ROLES, &path(&[owner, mount])),
        Collection::SecretIds(mount, role) => schema::delegation(SECRET_IDS, &path(&[owner, mount, role])),
        Collection::Groups => schema::delegation(GROUPS, &path(&[owner])),
        Collection::Authors => schema::delegation(AUTHORS, &path(&[owner])),
        Collection::Accessors => schema::delegation(ACCESSORS, &path(&[owner])),
    }
}

pub(crate) fn get(tables: &impl Tables, owner: &Name, id: &RecordId) -> Result<Option<Stored>, StoreFault> {
    read(tables, &row(owner, id))
}

pub(super) fn existing(tables: &impl Tables, owner: &Name, id: &RecordId) -> Result<Stored, Stop> {
    Ok(get(tables, owner, id)?.ok_or_else(|| Refusal::new(ErrorCode::NotFound, format!("there is no {id}")))?)
}

fn below(tables: &impl Tables, prefix: &[u8]) -> Result<Vec<Stored>, StoreFault> {
    rows(tables, prefix).map(|row| Ok(decode(&row?.1)?)).collect()
}

pub(crate) fn collection(tables: &impl Tables, owner: &Name, which: &Collection) -> Result<Vec<Stored>, StoreFault> {
    below(tables, &prefix(owner, which))
}

/// Whether some owner has a record that state version 4 lacks, other than an accessor.
pub(crate) fn has_later_rules(tables: &impl Tables) -> Result<bool, StoreFault> {
    for kind in [GROUPS, ADMINISTRATION, AUTHORS] {
        if !tables.scan(&schema::delegation(kind, b""), b"", 1)?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Every owner's records.
pub(crate) fn all(tables: &impl Tables) -> Result<Vec<Stored>, StoreFault> {
    below(tables, schema::DELEGATIONS)
}

/// A page of an owner's records in a collection, starting after `after`. An empty page is the last.
pub(super) fn page(
    tables: &impl Tables,
    owner: &Name,
    collection: &Collection,
    after: Option<&RecordId>,
) -> Result<Vec<Stored>, StoreFault> {
    let prefix = prefix(owner, collection);
    let start = after.map(|id| row(owner, id)).filter(|row| row.starts_with(&prefix)).unwrap_or_default();
    let mut page = Vec::new();
    let mut bytes = 0;
    for found in paged(|last| tables.scan(&prefix, last.max(start.as_slice()), 32)) {
        let (_, value) = found?;
        page.push(decode(&value)?);
        bytes += value.len();
        if bytes >= PAGE_BYTES {
            break;
        }
    }
    Ok(page)
}

/// The index rows of an auth role. Two reserve its name and role id in lower case; the last maps its exact login name
/// to the role.
fn index_rows(owner: &Name, role: &AuthRole) -> BTreeMap<Vec<u8>, Option<Name>> {
    let row = |name: &str| schema::auth_role_name(&login_name_hash(name), &path(&[owner, &role.mount, &role.name]));
    let reserved = [role.name.as_str(), role.login_name()].map(|name| (row(&name.to_ascii_lowercase()), None));
    reserved.into_iter().chain([(row(role.login_name()), Some(role.name.clone()))]).collect_map()
}

pub(super) fn find_role(
    tables: &impl Tables,
    owner: &Name,
    mount: &Name,
    login_name: &Digest,
) -> Result<Option<Stored>, StoreFault> {
    for found in rows(tables, &schema::auth_role_name(login_name, &path(&[owner, mount]))) {
        if let Some(role) = decode::<Option<Name>>(&found?.1)? {
            return get(tables, owner, &RecordId::Role(mount.clone(), role));
        }
    }
    Ok(None)
}

/// Refuses a new login role whose name is the name or role id of an auth role. A login role works at every mount, and
/// Vault ignores case.
pub(crate) fn check_login_role(tables: &impl Tables, name: &Name) -> Result<(), Stop> {
    let reserved = schema::auth_role_name(&login_name_hash(&name.as_str().to_ascii_lowercase()), b"");
    if tables.scan(&reserved, b"", 1)?.is_empty() {
        return Ok(());
    }
    let message = format!("`{name}` is the name or role id of a role in an auth mount: choose another name");
    refuse(ErrorCode::AlreadyExists, message)
}

/// Checks that a record still has the digest that the requester read. `None` requires that the record does not exist.
pub(super) fn check_unchanged(
    tables: &impl Tables,
    owner: &Name,
    id: &RecordId,
    digest: Option<Digest>,
) -> Result<(), Stop> {
    if get(tables, owner, id)?.map(|stored| stored.digest()) == digest {
        return Ok(());
    }
    refuse(ErrorCode::WrongState, format!("{id} was changed meanwhile"))
}

fn tenant_of(tables: &impl Tables, owner: &Name) -> Result<Option<Tenant>, Stop> {
    Ok(Rights::of(tables, &clients::named(tables, owner)?)?.tenant())
}

/// Whether the mount path `inner` equals `outer` or lies below it.
fn contains(outer: &Name, inner: &Name) -> bool {
    format!("{inner}/").starts_with(&format!("{outer}/"))
}

/// Checks that a new auth mount overlaps no other in the same tenant, and fits the owner's quota.
fn check_new_mount(tables: &impl Tables, owner: &Name, mount: &AuthMount) -> Result<(), Stop> {
    let all = below(tables, &schema::delegation(MOUNTS, b""))?;
    for other in &all {
        if let Record::Mount(AuthMount { path, .. }) = &other.record
            && (contains(path, &mount.path) || contains(&mount.path, path))
            && tenant_of(tables, &other.owner)? == tenant_of(tables, owner)?
        {
            return refuse(ErrorCode::AlreadyExists, format!("path is already in use at {path}/"));
        }
    }
    if all.iter().filter(|other| other.owner == *owner).count() >= limits::AUTH_MOUNTS_OF_OWNER {
        return refuse(
            ErrorCode::TooLarge,
            format!("an owner has at most {} auth mounts", limits::AUTH_MOUNTS_OF_OWNER),
        );
    }
    Ok(())
}

fn check_role(tables: &impl Tables, owner: &Name, role: &AuthRole) -> Result<(), Stop> {
    for found in rows(tables, schema::LOGIN_ROLES) {
        let (row, _) = found?;
        let other = row.get(schema::LOGIN_ROLES.len()..).unwrap_or_default();
        if [role.name.as_str(), role.login_name()].iter().any(|name| other.eq_ignore_ascii_case(name.as_bytes())) {
            let message = format!("the name or role id of role `{}` is that of a login role", role.name);
            return refuse(ErrorCode::AlreadyExists, message);
        }
    }
    let namesake = find_role(tables, owner, &role.mount, &login_name_hash(role.login_name()))?;
    if namesake.is_some_and(|other| other.record.id() != RecordId::Role(role.mount.clone(), role.name.clone())) {
        return refuse(ErrorCode::AlreadyExists, "role_id already in use");
    }
    Ok(())
}

/// Checks a record against its parent, the record that it replaces, and the records of other owners.
fn check_fit(tables: &impl Tables, owner: &Name, record: &Record) -> Result<(), Stop> {
    let id = record.id();
    let parent = id.parent().map(|parent| existing(tables, owner, &parent)).transpose()?.map(|parent| parent.record);
    match (record, get(tables, owner, &id)?.map(|before| before.record), parent) {
        (Record::Policy(_) | Record::Administration(_) | Record::Authors(_) | Record::Accessor(_), ..) => Ok(()),
        (Record::Group(group), ..) => groups::check(tables, owner, group),
        (Record::Mount(mount), None, _) => check_new_mount(tables, owner, mount),
        (Record::Mount(mount), Some(Record::Mount(before)), _) if mount.method == before.method => Ok(()),
        (Record::Role(role), _, Some(Record::Mount(mount)))
            if role.role_id.is_some() == (mount.method == AuthMethod::AppRole) =>
        {
            check_role(tables, owner, role)
        }
        (Record::SecretId(_), Some(_), _) => refuse(ErrorCode::AlreadyExists, "the secret id is already registered"),
        (Record::SecretId(_), None, Some(Record::Role(AuthRole { role_id: Some(_), .. }))) => Ok(()),
        _ => refuse(ErrorCode::InvalidArgument, format!("{id} does not fit the method of its mount")),
    }
}

/// Stores a record, within the quotas. A refusal stores nothing.
///
/// A restore stores the messages of these refusals in the replicated state, so they must never change.
pub(super) fn put(tables: &mut Transaction<'_>, cx: &Execution<'_>, owner: &Name, record: &Record) -> Result<(), Stop> {
    check_fit(tables, owner, record)?;
    let id = record.id();
    if let RecordId::SecretId(mount, role, _) = &id {
        let prefix = prefix(owner, &Collection::SecretIds(mount.clone(), role.clone()));
        sweep(tables, &prefix, &row(owner, &id), cx.cluster.time_ms)?;
    }
    let new = Stored {
        owner: owner.clone(),
        record: record.clone(),
        created_index: cx.index,
        created_ms: cx.cluster.time_ms,
    };
    let before = get(tables, owner, &id)?;
    let freed = before.as_ref().map_or(0, size);
    let is_new = before.is_none();
    let stored = before.map_or(new, |before| Stored { record: record.clone(), ..before });
    let quotas =
        [(owner.as_str(), "an owner", limits::DELEGATION_BYTES_OF_OWNER), ("", "a cluster", limits::DELEGATION_BYTES)];
    for (of, whose, quota) in quotas {
        if counter(tables, &schema::delegation_size(of))? + size(&stored) > quota + freed {
            let message = format!("the policies, auth roles and secret ids of {whose} have at most {quota} bytes");
            return refuse(ErrorCode::TooLarge, message);
        }
    }
    write(tables, &stored)?;
    match record {
        Record::Mount(mount) if is_new => Ok(accessors::draw(tables, cx, owner, &mount.path)?),
        _ => Ok(()),
    }
}

/// Stores an annotation: the authors or accessor of another record. Quotas do not apply, since the annotated write may
/// narrow access.
pub(super) fn annotate(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    owner: &Name,
    record: Record,
) -> Result<(), StoreFault> {
    write(tables, &Stored { owner: owner.clone(), record, created_index: cx.index, created_ms: cx.cluster.time_ms })
}

/// Checks a few secret ids after the row `after`, and removes the expired ones. Their hashes are random, so each call
/// checks different ones.
fn sweep(tables: &mut Transaction<'_>, prefix: &[u8], after: &[u8], time_ms: u64) -> Result<(), StoreFault> {
    let mut found = tables.scan(prefix, after, SWEPT)?;
    found.extend(tables.scan(prefix, b"", SWEPT - found.len())?);
    for (_, value) in found {
        let Stored { owner, record, .. } = decode(&value)?;
        if matches!(&record, Record::SecretId(secret) if secret.expires_ms.is_some_and(|end_ms| end_ms <= time_ms)) {
            remove(tables, &owner, &record.id())?;
        }
    }
    Ok(())
}

fn size(stored: &Stored) -> u64 {
    (row(&stored.owner, &stored.record.id()).len() + encode(stored).len()) as u64
}

fn resize(tables: &mut Transaction<'_>, stored: &Stored, sign: i64) -> Result<(), StoreFault> {
    let change = sign * i64::try_from(size(stored)).unwrap_or(i64::MAX);
    ["", stored.owner.as_str()].into_iter().try_for_each(|of| add(tables, schema::delegation_size(of), change))
}

/// Writes a record's row, and updates the role index and the size counters.
pub(super) fn write(tables: &mut Transaction<'_>, stored: &Stored) -> Result<(), StoreFault> {
    let id = stored.record.id();
    erase(tables, &stored.owner, &id)?;
    if let Record::Role(role) = &stored.record {
        index_rows(&stored.owner, role).into_iter().for_each(|(row, name)| tables.put(row, &name));
    }
    tables.put(row(&stored.owner, &id), stored);
    resize(tables, stored, 1)
}

fn erase(tables: &mut Transaction<'_>, owner: &Name, id: &RecordId) -> Result<(), StoreFault> {
    let Some(stored) = get(tables, owner, id)? else { return Ok(()) };
    if let Record::Role(role) = &stored.record {
        index_rows(owner, role).into_keys().for_each(|row| tables.remove(row));
    }
    tables.remove(row(owner, id));
    resize(tables, &stored, -1)
}

/// Removes a record, the records below it, and their annotations.
pub(super) fn remove(tables: &mut Transaction<'_>, owner: &Name, id: &RecordId) -> Result<(), StoreFault> {
    match id {
        RecordId::Mount(mount) => {
            clear(tables, owner, &Collection::Roles(mount.clone()))?;
            erase(tables, owner, &RecordId::Accessor(mount.clone()))?;
        }
        RecordId::Role(mount, role) => clear(tables, owner, &Collection::SecretIds(mount.clone(), role.clone()))?,
        RecordId::Policy(_) | RecordId::SecretId(..) | RecordId::Group(_) | RecordId::Administration => {}
        RecordId::Authors(_) | RecordId::Accessor(_) => {}
    }
    Authored::of(id).map_or(Ok(()), |of| erase(tables, owner, &RecordId::Authors(of)))?;
    erase(tables, owner, id)
}

fn clear(tables: &mut Transaction<'_>, owner: &Name, which: &Collection) -> Result<(), StoreFault> {
    collection(tables, owner, which)?.iter().try_for_each(|stored| remove(tables, owner, &stored.record.id()))
}

pub(super) fn remove_all(tables: &mut Transaction<'_>, owner: &Name) -> Result<(), StoreFault> {
    erase(tables, owner, &RecordId::Administration)?;
    [Collection::Policies, Collection::Groups, Collection::Mounts]
        .iter()
        .try_for_each(|which| clear(tables, owner, which))
}
