//! The steps from a cluster to what a file states. Planning is pure: it asks no node.
//!
//! The order keeps every state on the way within what the cluster or the file allows. So a key's rule tightens before
//! access changes, and loosens after it.

mod access;
mod appointments;
mod doubts;
mod drift;
mod key_changes;
mod keys;
mod outlook;
mod policies;
mod settings;
mod strictness;

use sha2::{Digest as _, Sha256};
use symbolon_client::{CreateOptions, EarlierSigning, KeyPolicy, Name, PlanOptions, RemovedClient};
use symbolon_protocol::backup::custodian::{Custodian, Custody};
use symbolon_protocol::id::{ClusterId, Digest, KeyId};
use symbolon_protocol::internal::config::{AccessState, AtomicChange, Difference, Piece};
use symbolon_protocol::internal::strict::Opening;
use symbolon_protocol::kind::KeyKind;
use symbolon_protocol::request::Command;
use symbolon_protocol::state::records::ClientRecord;

pub(super) use self::outlook::{Circumstances, Outlook};
use super::cluster::Cluster;
use super::source::{Checked, Place, Stated};

/// What `apply` would do.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    /// The removals that `--prune` would add.
    pub(super) drift: Vec<Difference>,
    /// The removals that `--prune` has added.
    pub(super) pruned: Vec<Difference>,
    /// The client for which the outlooks of the steps hold.
    pub(super) requester: Option<Name>,
    /// The access after the last step.
    target: AccessState,
    /// Why the steps cannot be taken while the drift stays.
    pub(super) conflicts: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// The clients to which the plan gives the identity of a removed client, which takes `--readmit`.
    pub(super) readmitted: Vec<(Name, RemovedClient)>,
}

/// One thing that `apply` does, and how it reads.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) work: Work,
    pub(super) changes: Vec<Change>,
    /// The approvals and refusals that the step will meet. Empty until [`Plan::foresee`] has run.
    pub(super) outlook: Outlook,
}

/// A difference, and what it means for access.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) difference: Difference,
    /// The ways in which the change widens access.
    pub(super) widens: Vec<String>,
    restrictions: Restrictions,
}

/// What a change does to the restrictions that are in force.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Restrictions {
    Kept,
    /// The change removes or alters a restriction, so `apply` makes it only with `--loosen`.
    Loosened,
}

impl Restrictions {
    const fn loosened_if(is_loosened: bool) -> Self {
        if is_loosened { Self::Loosened } else { Self::Kept }
    }
}

/// What becomes of the clients, login roles, policies and tenants that the cluster has and the file lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Drift {
    Keep,
    Prune,
}

#[derive(Debug)]
pub(super) enum Work {
    /// One ordinary command, about a key or about none.
    Commit {
        command: Command,
        key: Option<KeyId>,
    },
    /// The atomic change of access, after its uploads.
    Access {
        change: AtomicChange,
        pieces: Vec<Piece>,
    },
    /// Brings an administrator's or operator's new identity into the membership.
    MoveSeats(ClientRecord),
    SetCustodians {
        custody: Custody,
        custodians: Vec<Custodian>,
        /// Those of the custodians whose public files are for a strict cluster.
        openings: Vec<Opening>,
    },
    /// Stops unless these custodians are in force.
    AwaitCustodians(Custody),
    /// Stops unless a backup service has reported.
    AwaitService,
    CreateLogKey,
    CreateKey(Box<NewKey>),
}

/// A key to create.
#[derive(Debug)]
pub(super) struct NewKey {
    pub(super) name: Name,
    pub(super) kind: KeyKind,
    pub(super) holders: PlanOptions,
    pub(super) tags: std::collections::BTreeMap<String, String>,
    pub(super) policy: KeyPolicy,
    pub(super) options: CreateOptions,
    /// The custodians of its backups.
    pub(super) custody: Option<Custody>,
    pub(super) earlier: Option<EarlierSigning>,
}

impl Change {
    const fn new(difference: Difference, restrictions: Restrictions) -> Self {
        Self { difference, widens: Vec::new(), restrictions }
    }

    /// Whether the change takes `--loosen`.
    pub(super) fn loosens(&self) -> bool {
        self.restrictions == Restrictions::Loosened
    }

    fn loosen_if(&mut self, is_loosened: bool) {
        if is_loosened {
            self.restrictions = Restrictions::Loosened;
        }
    }
}

impl Step {
    fn new(work: Work, change: Change) -> Self {
        Self::of_several(work, vec![change])
    }

    fn of_several(work: Work, changes: Vec<Change>) -> Self {
        Self { work, changes, outlook: Outlook::default() }
    }

    fn commit(command: impl Into<Command>, key: Option<KeyId>, change: Change) -> Self {
        Self::new(Work::Commit { command: command.into(), key }, change)
    }

    fn wait(work: Work) -> Self {
        Self::of_several(work, Vec::new())
    }
}

impl Plan {
    pub(super) fn new(Stated { file, custodians }: &Stated, cluster: &Cluster, drift: Drift) -> Checked<Self> {
        if file.cluster.trim().to_ascii_lowercase().parse::<ClusterId>().ok() != Some(cluster.id) {
            let message = format!("this is not the id of the connected cluster, which is {}", cluster.id);
            return Place::of("cluster").refuse(message);
        }
        let mut plan = Self::default();
        let enabled = settings::enabled(file, cluster)?;
        let custody = settings::custody(file, custodians, cluster, &mut plan.warnings)?;
        let classes = settings::classes(file, cluster)?;
        let keys = keys::steps(file, cluster, &enabled, custody.wanted.as_ref(), &classes.wanted)?;
        let mounts = settings::mounts(file, cluster)?;
        let access = access::steps(file, cluster, drift, &mut plan)?;
        let settings = settings::steps(cluster, &enabled, &mounts);
        let widens = access.steps.iter().flat_map(|step| &step.changes).any(|change| !change.widens.is_empty());
        if let Some(key) = keys.mixed.filter(|_| widens) {
            return key.refuse(
                "its rules become stricter in one way and laxer in another, while the file also widens access: apply the \
                 change of this key first, without the new access",
            );
        }
        let order = [
            classes.steps,
            // A setting or the first custodians would include a key that is to be excluded.
            keys.early,
            Vec::from_iter(settings.safer),
            custody.steps,
            access.steps,
            Vec::from_iter(settings.laxer),
            mounts.plain,
            keys.late,
            mounts.with_key,
            Vec::from_iter(settings.after_mounts),
            Vec::from_iter(access.resignation),
        ];
        plan.steps = order.into_iter().flatten().collect();
        plan.warnings.extend(doubts::about(&plan, file, cluster)?);
        Ok(plan)
    }

    pub(super) fn works(&self) -> impl Iterator<Item = &Work> {
        self.steps.iter().map(|step| &step.work)
    }

    pub(super) fn changes(&self) -> impl Iterator<Item = &Change> {
        self.steps.iter().flat_map(|step| &step.changes)
    }

    /// Whether the cluster is as the file states.
    pub(super) fn is_empty(&self) -> bool {
        self.steps.is_empty() && self.drift.is_empty()
    }

    /// Identifies these changes to this access state, for `apply --plan`.
    pub(super) fn digest(&self, cluster: &Cluster) -> Digest {
        let mut hash = Sha256::new();
        hash.update(cluster.id.as_bytes());
        hash.update(cluster.configuration.access.digest().as_bytes());
        self.changes().for_each(|change| hash.update(format!("{}\n", change.difference)));
        Digest::from_bytes(hash.finalize().into())
    }
}
