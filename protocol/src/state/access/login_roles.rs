//! The records of login roles, and the subjects that clients are known by (`docs/spec/logins.md`).

use std::collections::{BTreeMap, BTreeSet};

use super::{clients, delegation, principals, proposals, sessions, tenants};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, Name};
use crate::base::identity::{PublicKey, tagged_hash};
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, paged, read, rows};
use crate::base::wire::{Wire as _, decode, encode, joined};
use crate::command::request::{LoginCommand, LoginRole};
use crate::format::schema::replicated as schema;
use crate::model::change::Change;
use crate::model::login::LoginMethod;
use crate::state::backup::updates::Updater;
use crate::state::handler::{Executed, Execution, Handler, Query};
use crate::state::records::ClientRecord;
use crate::state::rules::Rules;
use crate::state::{Stop, refuse};

/// The number of login roles on one page.
const PAGE: usize = 8;

/// A login role as the cluster stores it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LoginRoleRecord {
    /// What the administrator defined.
    pub role: LoginRole,
    /// The hashes of the role's secret ids, by subject.
    pub secret_ids: BTreeMap<String, Digest>,
    /// The index of the entry since which the role's subjects have meant the same people and programs. It distinguishes
    /// roles that had the same name.
    pub(crate) created_index: u64,
    /// The identities of the role's brokers, each with the index of the entry after which the sessions that it opened
    /// are valid.
    pub(crate) valid_after: BTreeMap<PublicKey, u64>,
}
crate::wire_struct!(LoginRoleRecord { role, secret_ids, created_index, valid_after });

impl LoginRoleRecord {
    /// The digest of everything that a broker checks at a login. A session is opened only under the current digest, so
    /// a broker that was given false requirements admits nobody.
    #[must_use]
    pub fn requirements(&self) -> Digest {
        tagged_hash("symbolon/login-requirements/v1", &joined!(self.role.method, self.secret_ids))
    }

    /// Ends every session of this role that was opened up to the entry `index`.
    pub(crate) fn end_sessions(&mut self, index: u64) {
        self.valid_after.values_mut().for_each(|after| *after = index);
    }
}

pub(crate) fn record(tables: &impl Tables, name: &Name) -> Result<Option<LoginRoleRecord>, StoreFault> {
    read(tables, &schema::login_role(name))
}

pub(crate) fn named(tables: &impl Tables, name: &Name) -> Result<LoginRoleRecord, Stop> {
    Ok(record(tables, name)?.ok_or_else(|| unknown(name))?)
}

fn unknown(name: &Name) -> Refusal {
    Refusal::new(ErrorCode::NotFound, format!("there is no login role `{name}`"))
}

pub(crate) fn all(tables: &impl Tables) -> Result<Vec<LoginRoleRecord>, StoreFault> {
    rows(tables, schema::LOGIN_ROLES).map(|row| Ok(decode(&row?.1)?)).collect()
}

/// The number of roles that admit nobody, because their last broker was removed.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn count_without_broker(tables: &impl Tables) -> Result<usize, StoreFault> {
    Ok(all(tables)?.iter().filter(|record| record.role.brokers.is_empty()).count())
}

pub(crate) fn subjects(tables: &impl Tables, client: &Name) -> Result<BTreeSet<String>, StoreFault> {
    Ok(read(tables, &schema::subjects(client))?.unwrap_or_default())
}

/// Writes a role, within the limits.
pub(crate) fn store(tables: &mut Transaction<'_>, record: &LoginRoleRecord) -> Result<(), Stop> {
    let row = schema::login_role(&record.role.name);
    if tables.get(&row)?.is_none() {
        if tables.scan(schema::LOGIN_ROLES, b"", limits::LOGIN_ROLES)?.len() >= limits::LOGIN_ROLES {
            let message = format!("a cluster has at most {} login roles", limits::LOGIN_ROLES);
            return refuse(ErrorCode::InvalidArgument, message);
        }
        delegation::records::check_login_role(tables, &record.role.name)?;
    }
    if record.secret_ids.len() > limits::SECRET_IDS {
        return refuse(
            ErrorCode::InvalidArgument,
            format!("a login role has at most {} secret ids", limits::SECRET_IDS),
        );
    }
    tables.put(row, record);
    Ok(())
}

/// Removes a client's subjects, and removes the client from every role that it brokers. Writes nothing if there are
/// none.
pub(crate) fn forget(tables: &mut Transaction<'_>, client: &ClientRecord) -> Result<(), StoreFault> {
    if !subjects(tables, &client.name)?.is_empty() {
        tables.remove(schema::subjects(&client.name));
    }
    for mut record in all(tables)? {
        if record.valid_after.remove(&client.key).is_some() {
            record.role.brokers.remove(&client.name);
            tables.put(schema::login_role(&record.role.name), &record);
        }
    }
    Ok(())
}

/// Moves a broker's roles from the identity `from` to `to`, and ends the sessions that it opened up to the entry
/// `index`.
pub(super) fn move_broker(
    tables: &mut Transaction<'_>,
    index: u64,
    from: &PublicKey,
    to: &PublicKey,
) -> Result<(), StoreFault> {
    for mut record in all(tables)? {
        if record.valid_after.remove(from).is_some() {
            record.valid_after.insert(*to, index);
            tables.put(schema::login_role(&record.role.name), &record);
        }
    }
    Ok(())
}

/// Refuses to replace a role that has a tenant by one that has none, which would open every other tenant to its grants.
fn check_keeps_tenant(before: &LoginRole, role: &LoginRole) -> Result<(), Stop> {
    let (Some(tenant), None) = (&before.tenant, &role.tenant) else { return Ok(()) };
    let message = format!(
        "this would free the subjects of `{}` from tenant {tenant}: name the tenant again, or remove the role first",
        role.name
    );
    refuse(ErrorCode::InvalidArgument, message)
}

/// Creates or replaces a login role. Its sessions survive only if its method, its tenant and their broker stay.
fn put(tables: &mut Transaction<'_>, index: u64, role: &LoginRole) -> Result<(), Stop> {
    let before = record(tables, &role.name)?;
    if let Some(before) = &before {
        check_keeps_tenant(&before.role, role)?;
    }
    role.tenant.iter().try_for_each(|tenant| tenants::check_exists(tables, tenant))?;
    // The role's limit is applied at each use, so raising it would revive the sessions that it has ended.
    if let Some(shorter_ms) = before.as_ref().map(|before| before.role.max_ttl_ms).filter(|ms| *ms < role.max_ttl_ms)
        && Rules::in_force(tables)?.keeps_session_limits
    {
        sessions::store::cap_lifetimes(tables, &role.name, shorter_ms)?;
    }
    let before = before.filter(|before| before.role.method.has_same_subjects(&role.method));
    let with_valid_sessions =
        before.as_ref().filter(|before| before.role.method == role.method && before.role.tenant == role.tenant);
    let mut valid_after = BTreeMap::new();
    for broker in &role.brokers {
        let key = checked_broker(tables, broker, role)?;
        let known = with_valid_sessions.and_then(|before| before.valid_after.get(&key));
        valid_after.insert(key, known.copied().unwrap_or(index));
    }
    let (created_index, secret_ids) =
        before.map_or((index, BTreeMap::new()), |before| (before.created_index, before.secret_ids));
    store(tables, &LoginRoleRecord { role: role.clone(), secret_ids, created_index, valid_after })
}

/// The identity of a client that is to become a role's broker. Refuses a client confined to another tenant, which could
/// open no session.
fn checked_broker(tables: &impl Tables, name: &Name, role: &LoginRole) -> Result<PublicKey, Stop> {
    let client = clients::named(tables, name)?;
    if Rules::in_force(tables)?.checks_broker_tenant
        && let Some(tenant) = principals::Rights::of(tables, &client)?.tenant()
        && role.tenant.as_ref() != Some(&tenant)
    {
        let message =
            format!("client `{name}` cannot be a broker of `{}`, which is not in its tenant `{tenant}`", role.name);
        return refuse(ErrorCode::InvalidArgument, message);
    }
    Ok(client.key)
}

fn assign_broker(tables: &mut Transaction<'_>, index: u64, role: &Name, client: &Name) -> Result<(), Stop> {
    let mut role = named(tables, role)?.role;
    if !role.brokers.insert(client.clone()) {
        return refuse(ErrorCode::AlreadyExists, format!("client `{client}` is a broker of `{}` already", role.name));
    }
    // Repeated assignments must not grow a role beyond what one request could have stored.
    if encode(&role).len() > limits::REQUEST_BODY_BYTES {
        return refuse(ErrorCode::TooLarge, format!("a login role has at most {} bytes", limits::REQUEST_BODY_BYTES));
    }
    put(tables, index, &role)
}

fn set_secret_id(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    role: &Name,
    subject: &str,
    hash: Option<Digest>,
) -> Result<(), Stop> {
    let mut record = named(tables, role)?;
    match hash {
        _ if record.role.method != LoginMethod::AppRole => {
            return refuse(ErrorCode::WrongState, format!("login role `{role}` takes tokens, not secret ids"));
        }
        Some(hash) if record.secret_ids.values().any(|known| *known == hash) => {
            return refuse(ErrorCode::AlreadyExists, format!("login role `{role}` has this secret id already"));
        }
        Some(hash) => drop(record.secret_ids.insert(subject.to_owned(), hash)),
        None if record.secret_ids.remove(subject).is_some() => {
            principals::end_sessions(tables, cx, &principals::Owner::subject(&record, subject))?;
        }
        None => return refuse(ErrorCode::NotFound, format!("login role `{role}` has no secret id for {subject:?}")),
    }
    store(tables, &record)
}

/// A page of the login roles that the requester brokers, or of all roles if it may list clients.
fn page(tables: &impl Tables, cx: &Query<'_>, after: &str) -> Result<Vec<LoginRoleRecord>, StoreFault> {
    let sees_all = cx.viewer(tables)?.lists_clients()?;
    let start = [schema::LOGIN_ROLES, after.as_bytes()].concat();
    let mut records = Vec::new();
    for row in paged(|last| tables.scan(schema::LOGIN_ROLES, last.max(start.as_slice()), PAGE)) {
        let record: LoginRoleRecord = decode(&row?.1)?;
        records.extend(Some(record).filter(|record| sees_all || record.valid_after.contains_key(&cx.client.key)));
        if records.len() == PAGE {
            break;
        }
    }
    Ok(records)
}

impl Handler for LoginCommand {
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
        let name = match self {
            Self::PutRole { role, replace } => {
                if !replace && record(tables, &role.name)?.is_some() {
                    return refuse(ErrorCode::AlreadyExists, format!("login role `{}` exists already", role.name));
                }
                put(tables, cx.index, role)?;
                proposals::expire_admissions_to(tables, &role.name, cx.cluster.time_ms)?;
                &role.name
            }
            Self::RemoveRole(name) => {
                named(tables, name)?;
                tables.remove(schema::login_role(name));
                proposals::expire_admissions_to(tables, name, cx.cluster.time_ms)?;
                name
            }
            Self::SetSecretId { role, subject, hash } => {
                set_secret_id(tables, cx, role, subject, *hash).map(|()| role)?
            }
            Self::AssignBroker { role, client } => assign_broker(tables, cx.index, role, client).map(|()| role)?,
            Self::AddBroker { name, key } => {
                if tables.get(&schema::client(name))?.is_some() {
                    return refuse(
                        ErrorCode::AlreadyExists,
                        format!("client `{name}` exists, and any client can be a broker"),
                    );
                }
                clients::register(tables, cx.cluster, name, key)?;
                return Ok(Change::Client { name: name.clone() });
            }
            Self::SetSubjects { client, subjects } => {
                clients::named(tables, client)?;
                match subjects.is_empty() {
                    true => tables.remove(schema::subjects(client)),
                    false => tables.put(schema::subjects(client), subjects),
                }
                client
            }
            Self::ShowRole(_) | Self::ListRoles { .. } | Self::ShowSubjects(_) => return cx.refuse_as_read(),
        };
        Ok(Change::Access { name: name.clone() })
    }

    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        match self {
            Self::ShowRole(name) => {
                let found = record(tables, name)?;
                let is_broker = found.as_ref().is_some_and(|record| record.valid_after.contains_key(&cx.client.key));
                if !is_broker && !cx.viewer(tables)?.lists_clients()? {
                    let message = format!("client `{}` is not a broker of login role `{name}`", cx.client.name);
                    return refuse(ErrorCode::PermissionDenied, message);
                }
                Ok(encode(&found.ok_or_else(|| unknown(name))?))
            }
            Self::ListRoles { after } => Ok(encode(&page(tables, cx, after)?)),
            Self::ShowSubjects(client) => Ok(encode(&subjects(tables, &clients::named(tables, client)?.name)?)),
            Self::PutRole { .. } | Self::RemoveRole(_) | Self::SetSecretId { .. } => cx.not_from_tables(),
            Self::AddBroker { .. } | Self::AssignBroker { .. } | Self::SetSubjects { .. } => cx.not_from_tables(),
        }
    }

    fn on_restore(&self, updater: &mut Updater<'_>, _: &Executed<'_>) {
        match self {
            // The saved role may admit somebody who was shut out since.
            Self::PutRole { role: LoginRole { name, .. }, .. } | Self::RemoveRole(name) => {
                updater.change_supplement(|saved| saved.tenancy.login_roles.remove(name));
                updater.report_lost(format!("login role `{name}` was changed or removed, and is not restored"));
            }
            Self::SetSecretId { role, subject, .. } => {
                updater.change_supplement(|saved| saved.tenancy.login_roles.get_mut(role)?.secret_ids.remove(subject));
                updater.report_lost(format!(
                    "the secret id of {subject:?} in login role `{role}` changed, and is not restored"
                ));
            }
            Self::AddBroker { name, .. } => {
                updater.report_lost(format!("client `{name}` was added, and is not restored"))
            }
            Self::AssignBroker { role, client } => {
                updater.report_lost(format!("client `{client}` became a broker of `{role}`, which is not restored"));
            }
            Self::SetSubjects { client, subjects } => {
                updater.change_supplement(|saved| saved.tenancy.subjects.insert(client.clone(), subjects.clone()));
                updater.report_once(format!("the subjects of client `{client}` were changed"));
            }
            Self::ShowRole(_) | Self::ListRoles { .. } | Self::ShowSubjects(_) => {}
        }
    }
}
