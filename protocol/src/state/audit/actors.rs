//! Names the identities and keys in usage records.

use std::collections::BTreeSet;

use crate::base::id::KeyId;
use crate::base::identity::PublicKey;
use crate::base::table::{StoreFault, Tables, read};
use crate::command::usage_search::Identified;
use crate::format::schema::replicated as schema;
use crate::model::actor::{Actor, Tenure};
use crate::state::access::{principals, removals};
use crate::state::backup::restore;
use crate::state::records::{self, KeyRecord};

/// The actors that have used an identity, as far as the tables remember: the client that was last removed with it, the
/// client that has it now, and the owner of a current or recently ended session.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn tenures(tables: &impl Tables, identity: &PublicKey) -> Result<Vec<Tenure>, StoreFault> {
    let removed = removals::removed(tables, identity)?.map(|client| Tenure {
        actor: Actor::Client(client.name),
        from_ms: client.added_ms,
        until_ms: client.removed_ms,
    });
    let registered = records::client_of(tables, identity)?.map(|client| Tenure {
        actor: Actor::Client(client.name),
        from_ms: client.added_ms,
        until_ms: u64::MAX,
    });
    let session = principals::owner_of(tables, identity)?.map(|owner| Tenure {
        actor: Actor::Session {
            client: owner.client_name().cloned(),
            subject: owner.subject_name().map(|_| owner.label()),
        },
        from_ms: 0,
        until_ms: u64::MAX,
    });
    Ok([removed, registered, session].into_iter().flatten().collect())
}

pub(super) fn identify(
    tables: &impl Tables,
    identities: &BTreeSet<PublicKey>,
    keys: &BTreeSet<KeyId>,
) -> Result<Identified, StoreFault> {
    let is_restored = restore::record(tables)?.is_some_and(|restore| restore.loaded.is_some());
    let mut identified = Identified { is_restored, ..Identified::default() };
    for identity in identities {
        identified.identities.insert(*identity, tenures(tables, identity)?);
    }
    for id in keys {
        identified.keys.extend(read::<KeyRecord>(tables, &schema::key_record(id))?.map(|key| (*id, key.name)));
    }
    Ok(identified)
}
