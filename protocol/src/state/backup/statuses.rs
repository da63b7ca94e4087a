//! The suspended and removed clients in a backup, from state version 5 on.

use std::collections::BTreeMap;

use super::restore::steps;
use super::updates::Updater;
use crate::base::collect::CollectMap as _;
use crate::base::id::Name;
use crate::base::identity::PublicKey;
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::command::request::RestoreStep;
use crate::format::schema::replicated as schema;
use crate::model::client_status::{RemovedClient, Suspension};
use crate::state::access::{removals, suspensions};
use crate::state::handler::Executed;
use crate::state::records::ClientRecord;

/// The clients that a cluster has shut out.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientStatuses {
    /// The suspensions, by client. A format or cluster that cannot hold them must refuse the backup.
    pub suspended: BTreeMap<Name, Suspension>,
    pub(crate) removed: BTreeMap<PublicKey, RemovedClient>,
}
crate::wire_struct!(ClientStatuses { suspended, removed });

impl ClientStatuses {
    pub(super) fn of(tables: &impl Tables) -> Result<Self, StoreFault> {
        let suspended = suspensions::all(tables)?.into_iter().map(|one| (one.client.clone(), one)).collect_map();
        let mut removed = BTreeMap::new();
        for one in removals::all(tables)? {
            // An identity that was registered again is saved as a client instead.
            if tables.get(&schema::client_name(&one.key))?.is_none() {
                removed.insert(one.key, one);
            }
        }
        Ok(Self { suspended, removed })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.suspended.is_empty() && self.removed.is_empty()
    }

    /// Stores the suspensions and removals, except for the new cluster's own clients: its administrators must be able
    /// to finish the restore.
    pub(crate) fn import(&self, tables: &mut Transaction<'_>) -> Result<(), StoreFault> {
        for suspension in self.suspended.values() {
            let name = &suspension.client;
            if tables.get(&schema::client(name))?.is_none() {
                tables.put(schema::suspension(name), suspension);
            } else {
                let what = format!("client `{name}` was suspended, and this cluster's client of that name is not");
                steps::add(tables, &RestoreStep::Lost(what));
            }
        }
        for removed in self.removed.values() {
            let Some(holder) = read::<Name>(tables, &schema::client_name(&removed.key))? else {
                tables.put(schema::removed_client(&removed.key), removed);
                continue;
            };
            let what =
                format!("client `{holder}` has an identity that the old cluster had removed, and that may be stolen");
            steps::add(tables, &RestoreStep::Lost(what));
        }
        Ok(())
    }
}

/// Ends the suspensions of the clients that a restore has left out, so that none awaits a later client of that name.
pub(super) fn forget_unrestored(tables: &mut Transaction<'_>) -> Result<(), StoreFault> {
    for suspension in suspensions::all(tables)? {
        if tables.get(&schema::client(&suspension.client))?.is_none() {
            tables.remove(schema::suspension(&suspension.client));
        }
    }
    Ok(())
}

/// Carries over a suspension from after the backup.
pub(crate) fn follow_suspension(updater: &mut Updater<'_>, cx: &Executed<'_>, name: &Name) {
    let suspension = Suspension { client: name.clone(), by: requester(updater, cx), since_ms: cx.time_ms };
    updater.change_supplement(|saved| saved.clients.suspended.insert(name.clone(), suspension));
}

/// Carries over a removal from after the backup, before the snapshot loses that client.
pub(crate) fn follow_removal(updater: &mut Updater<'_>, cx: &Executed<'_>, name: &Name) {
    let by = requester(updater, cx);
    let client = updater.snapshot.clients.iter().map(|saved| &saved.record).find(|client| client.name == *name);
    let removed = client.map(|&ClientRecord { key, added_ms, .. }| {
        (key, RemovedClient { key, name: name.clone(), by, added_ms, removed_ms: cx.time_ms })
    });
    updater.change_supplement(|saved| {
        saved.clients.suspended.remove(name);
        saved.clients.removed.extend(removed);
    });
}

/// The name of the client that made a request, or its pseudonym if the snapshot lacks it.
fn requester(updater: &Updater<'_>, cx: &Executed<'_>) -> Name {
    let saved = updater.snapshot.clients.iter().find(|saved| saved.record.key == cx.body.client);
    saved.map_or_else(|| Name::pseudonym(&cx.body.client), |saved| saved.record.name.clone())
}
