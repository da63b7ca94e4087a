//! What backups hold from state version 4 on, beside the released parts of an
//! [`Increment`](super::increment::Increment).

use std::collections::{BTreeMap, BTreeSet};

use super::custody;
use super::restore::steps;
use crate::base::id::{KeyId, KeyVersion, LeaseId, Name};
use crate::base::table::{StoreFault, Tables, Transaction};
use crate::command::request::RestoreStep;
use crate::model::delegation::{Record, RecordId};
use crate::sharing::escrow::custodian::{Custodian, Custody};
use crate::state::Stop;
use crate::state::access::delegation;
use crate::state::keys::post_quantum;
use crate::state::keys::schedules::Scheduled;
use crate::state::leases::Lease;
use crate::state::pki::{self, MountKeys};
use crate::state::records::{self, ClusterRecord, KeyRecord};

/// Credential leases, by mount and id.
pub(crate) type Leases<L> = BTreeMap<(Name, LeaseId), L>;

/// A change of custodians that waits for its delay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NextCustodians {
    pub(crate) custody: Custody,
    custodians: Vec<Custodian>,
}
crate::wire_struct!(NextCustodians { custody, custodians });

impl NextCustodians {
    /// Restores the pending change of custodians. Its whole delay begins again, so that the new administrators have
    /// time to cancel it.
    pub(crate) fn import(&self, tables: &mut Transaction<'_>, cluster: &ClusterRecord) -> Result<(), Stop> {
        custody::required(tables, cluster.time_ms)?;
        self.custodians.iter().try_for_each(|custodian| custody::register(tables, custodian))?;
        custody::set(tables, cluster, &self.custody, custody::Onset::AfterDelay)
    }
}

/// The cluster-wide state that backups hold from state version 4 on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RuleAdditions {
    pub(crate) next_custodians: Option<NextCustodians>,
    /// What a restore into the saved cluster had left to do.
    pub(crate) steps: Vec<RestoreStep>,
    /// The clients with the role `delegator`.
    pub(crate) owners: BTreeSet<Name>,
    pub(crate) mount_keys: MountKeys,
}
crate::wire_struct!(RuleAdditions { next_custodians, steps, owners, mount_keys });

impl RuleAdditions {
    pub(super) fn of(tables: &impl Tables) -> Result<Self, StoreFault> {
        let next = custody::at(tables, records::cluster(tables)?.time_ms)?.and_then(|record| record.next);
        let with_keys = |(_, custody): (u64, Custody)| {
            Ok::<_, StoreFault>(NextCustodians { custodians: custody::custodians(tables, &custody)?, custody })
        };
        Ok(Self {
            next_custodians: next.map(with_keys).transpose()?,
            steps: steps::all(tables)?,
            owners: delegation::restore::owners(tables)?,
            mount_keys: pki::all_keys(tables)?,
        })
    }
}

/// The state of one key that backups hold from state version 4 on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct KeyAdditions {
    pub(crate) schedules: Vec<Scheduled>,
    /// The post-quantum versions whose PRF key a lost node may know.
    pub(crate) exposed: BTreeSet<KeyVersion>,
}
crate::wire_struct!(KeyAdditions { schedules, exposed });

impl KeyAdditions {
    pub(super) fn of(tables: &impl Tables, key: KeyRecord) -> Result<Self, StoreFault> {
        let exposed = match post_quantum::is_required(tables, &key.id)? {
            true => post_quantum::exposed_versions(tables, &key.id)?.into_keys().collect(),
            false => BTreeSet::new(),
        };
        Ok(Self { schedules: key.schedules.list, exposed })
    }
}

/// The part of an increment that was added in state version 4.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Additions {
    /// The cluster-wide additions. Present if the increment has the rules.
    pub(crate) rules: Option<RuleAdditions>,
    /// The additions of each key in the increment that has any.
    pub(crate) keys: BTreeMap<KeyId, KeyAdditions>,
    /// The credential leases that changed; `None` for a lease that was closed.
    pub(crate) leases: Leases<Option<Lease>>,
    /// The delegation records that changed, by owner; `None` for a record that was removed.
    pub(crate) delegations: BTreeMap<(Name, RecordId), Option<Record>>,
}
crate::wire_struct!(Additions { rules, keys, leases, delegations });

impl Additions {
    /// Merges in the additions of a later increment, which contains `keys`.
    pub(super) fn updated<'a>(mut self, later: Self, keys: impl Iterator<Item = &'a KeyId>) -> Self {
        keys.for_each(|id| drop(self.keys.remove(id)));
        self.keys.extend(later.keys);
        self.leases.extend(later.leases);
        self.delegations.extend(later.delegations);
        Self { rules: later.rules.or(self.rules), ..self }
    }

    /// Whether the increment changes any credential lease.
    #[must_use]
    pub fn has_leases(&self) -> bool {
        !self.leases.is_empty()
    }
}
