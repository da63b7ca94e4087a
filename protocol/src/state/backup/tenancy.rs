//! What a backup folder holds of tenants, logins and mounts. Sessions are never saved.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::collect::CollectMap as _;
use crate::base::id::Name;
use crate::base::table::{StoreFault, Tables, Transaction, rows};
use crate::base::wire::decode;
use crate::command::request::{Area as _, LoginCommand};
use crate::format::schema::replicated as schema;
use crate::model::mount::Mount;
use crate::model::tenant::Tenant;
use crate::state::access::login_roles::{self, LoginRoleRecord};
use crate::state::access::tenants;
use crate::state::{Stop, mounts};

/// Tenants, login roles, the subjects of clients, and mounts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tenancy {
    pub(crate) tenants: BTreeMap<Tenant, u64>,
    pub(crate) login_roles: BTreeMap<Name, LoginRoleRecord>,
    pub(crate) subjects: BTreeMap<Name, BTreeSet<String>>,
    pub(crate) mounts: BTreeMap<Name, Mount>,
}
crate::wire_struct!(Tenancy { tenants, login_roles, subjects, mounts });

impl Tenancy {
    pub(crate) const TABLES: [&[u8]; 6] = [
        schema::TENANTS,
        schema::LOGIN_ROLES,
        schema::SUBJECTS,
        schema::MOUNTS,
        schema::MOUNT_COUNT,
        schema::MOUNT_KEYS,
    ];

    pub(crate) fn of(tables: &impl Tables) -> Result<Self, StoreFault> {
        let subjects = rows(tables, schema::SUBJECTS).map(|row| {
            let (row, subjects) = row?;
            let name = String::from_utf8_lossy(row.get(schema::SUBJECTS.len()..).unwrap_or_default());
            Ok((Name::new(&name)?, decode(&subjects)?))
        });
        Ok(Self {
            tenants: tenants::all(tables)?,
            login_roles: login_roles::all(tables)?
                .into_iter()
                .map(|record| (record.role.name.clone(), record))
                .collect_map(),
            subjects: subjects.try_collect_map::<_, _, StoreFault>()?,
            mounts: mounts::all(tables)?.into_iter().map(|mount| (mount.path.clone(), mount)).collect_map(),
        })
    }

    /// The login roles that a later state defines otherwise, or lacks.
    pub(crate) fn roles_changed_in(&self, later: &Self) -> BTreeSet<Name> {
        let changed = self.login_roles.iter().filter(|(name, old)| !later.has_same_role(name, old));
        changed.map(|(name, _)| name.clone()).collect()
    }

    /// Whether the login role `name` exists here, with the same definition and secret ids as `other`.
    fn has_same_role(&self, name: &Name, other: &LoginRoleRecord) -> bool {
        self.login_roles.get(name).is_some_and(|own| own.role == other.role && own.secret_ids == other.secret_ids)
    }

    pub(crate) fn is_same_apart_from_roles(&self, other: &Self) -> bool {
        (&self.tenants, &self.subjects, &self.mounts) == (&other.tenants, &other.subjects, &other.mounts)
    }

    /// Stores the tenants, login roles, subjects and mounts at entry `index`. A login role admits nobody until one of
    /// its brokers is confirmed.
    pub(crate) fn import(self, tables: &mut Transaction<'_>, index: u64) -> Result<(), Stop> {
        self.tenants.iter().try_for_each(|(tenant, added_ms)| tenants::store(tables, tenant, *added_ms))?;
        for mut record in self.login_roles.into_values() {
            record.role.check()?;
            record.end_sessions(index);
            login_roles::store(tables, &LoginRoleRecord { created_index: index, ..record })?;
        }
        for (client, subjects) in self.subjects.into_iter().filter(|(_, subjects)| !subjects.is_empty()) {
            tables.put(schema::subjects(&client), &subjects);
            LoginCommand::SetSubjects { client, subjects }.check()?;
        }
        for mount in self.mounts.values() {
            mount.check()?;
            mounts::store(tables, mount)?;
        }
        Ok(())
    }
}
