//! A cached summary of mounts and login roles, which are too many to read for every report.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use symbolon_protocol::id::Name;
use symbolon_protocol::schema::replicated;
use symbolon_protocol::state::{login_roles, mounts};
use symbolon_protocol::table::{StoreFault, Tables};

use crate::core::context::NodeContext;
use crate::core::lock;
use crate::core::types::Platform;

pub(super) struct AccessSummary {
    /// The revision of the tables before they were read.
    revision: u64,
    /// The keys with which PKI and SSH mounts sign.
    pub(super) authorities: BTreeSet<Name>,
    pub(super) roles_without_broker: usize,
}

impl AccessSummary {
    /// How many keys of mounts do not exist, as after a restore that lost them.
    pub(super) fn missing_authorities(&self, tables: &impl Tables) -> Result<usize, StoreFault> {
        self.authorities.iter().map(|name| Ok(usize::from(tables.get(&replicated::key_name(name))?.is_none()))).sum()
    }
}

#[derive(Default)]
pub(super) struct AccessCache(Mutex<Option<Arc<AccessSummary>>>);

impl AccessCache {
    pub(super) fn get<P: Platform>(&self, cx: &NodeContext<P>) -> Result<Arc<AccessSummary>, StoreFault> {
        let revision = cx.revisions.of(None) + cx.revisions.of_sessions();
        if let Some(cached) = lock(&self.0).clone().filter(|cached| cached.revision == revision) {
            return Ok(cached);
        }
        let summary = Arc::new(AccessSummary {
            revision,
            authorities: mounts::authorities(&cx.tables())?,
            roles_without_broker: login_roles::count_without_broker(&cx.tables())?,
        });
        *lock(&self.0) = Some(Arc::clone(&summary));
        Ok(summary)
    }
}
