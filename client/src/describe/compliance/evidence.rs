//! Reads from the cluster what compliance checks judge.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use symbolon_protocol::id::{Name, NodeId};
use symbolon_protocol::state::view::Safeguards;

use super::access::Access;
use super::dual_control::{cluster_actions, key_actions};
use super::inventory::{self, Key};
use crate::access::policies::Question;
use crate::audit::rights::is_open;
use crate::backup::BackupStatus;
use crate::base::clock::now_ms;
use crate::base::error::Error;
use crate::transport::client::Client;

/// The most policy decisions that a report asks for.
const QUESTIONS: usize = 20_000;
const CONCURRENCY: usize = 16;

#[derive(Debug, Clone, Default)]
pub(super) struct Evidence {
    pub(super) now_ms: u64,
    pub(super) keys: Vec<Key>,
    pub(super) may_hide_keys: bool,
    /// Whether the cluster signed a checkpoint of its history just now.
    pub(super) has_checkpoint: bool,
    pub(super) reachable: BTreeSet<NodeId>,
    pub(super) zones: BTreeMap<NodeId, String>,
    /// By node name. None for a node that does not say.
    pub(super) safeguards: BTreeMap<String, Option<Safeguards>>,
    /// The keys with a version that no good backup holds.
    pub(super) without_backup: BTreeSet<Name>,
    pub(super) has_backups: bool,
    pub(super) dual_control: DualControl,
}

/// What single clients may do without an approval.
#[derive(Debug, Clone, Default)]
pub(super) struct DualControl {
    /// A client and its action on the cluster.
    pub(super) cluster: Option<(Name, &'static str)>,
    /// For each key, a client and an action that it may take alone.
    pub(super) keys: BTreeMap<Name, (Name, &'static str)>,
    /// Keys for which no questions were left.
    pub(super) unexamined: Vec<Name>,
    /// See [`Access::conditional`].
    pub(super) conditional: Vec<Name>,
}

impl Evidence {
    pub(super) async fn gather(client: &Client, access: &Access) -> Result<Self, Error> {
        let members = client.list_members().await?.members;
        let keys = inventory::read(client).await?;
        let examined = client.doctor().await?;
        let safeguards_of = |node| {
            let mut views = examined.iter().filter_map(|examination| examination.result.as_ref().ok());
            Safeguards::from_checks(&views.find(|view| view.node == node)?.checks)
        };
        let state_version = client.state_version().await?;
        let (without_backup, has_backups) = if state_version > 1 {
            let BackupStatus { overview, backlog, .. } = client.backup_status(usize::MAX).await?;
            let unsaved = overview.keys.into_iter().filter(|key| !key.unsaved.is_empty());
            (unsaved.map(|key| key.name).collect(), !overview.backups.is_empty() || backlog.is_some())
        } else {
            (keys.iter().map(|key| key.name.clone()).collect(), false)
        };
        Ok(Self {
            now_ms: now_ms(),
            zones: members.iter().map(|member| (member.id, member.member.zone.clone())).collect(),
            safeguards: members
                .iter()
                .map(|member| (member.member.name.to_string(), safeguards_of(member.id)))
                .collect(),
            dual_control: DualControl::ask(client, access, &keys, state_version).await?,
            may_hide_keys: access.may_hide_keys,
            has_checkpoint: access.is_current && client.checkpoint(None).await.is_ok(),
            reachable: members.iter().filter(|member| member.reachable).map(|member| member.id).collect(),
            keys,
            without_backup,
            has_backups,
        })
    }
}

impl DualControl {
    async fn ask(client: &Client, access: &Access, keys: &[Key], state_version: u32) -> Result<Self, Error> {
        let managers = &access.managers;
        let key_actions = key_actions(state_version);
        let keys: Vec<&Name> =
            keys.iter().filter(|key| key.is_in_use() && !key.is_log_key()).map(|key| &key.name).collect();
        let affordable = QUESTIONS / (managers.len() * key_actions.len()).max(1);
        let (examined, unexamined) = keys.split_at(keys.len().min(affordable));
        let questions =
            Vec::from_iter(examined.iter().map(|key| acts_alone(client, managers, &key_actions, Some(key))));
        let found: Vec<_> = stream::iter(questions).buffered(CONCURRENCY).try_collect().await?;
        Ok(Self {
            cluster: acts_alone(client, managers, &cluster_actions(state_version), None).await?,
            conditional: access.conditional.clone(),
            keys: examined.iter().zip(found).filter_map(|(key, found)| Some(((*key).clone(), found?))).collect(),
            unexamined: unexamined.iter().copied().cloned().collect(),
        })
    }
}

/// The first client that may take one of the actions with no approval, as of now and without request attributes.
async fn acts_alone(
    client: &Client,
    managers: &[Name],
    actions: &[&'static str],
    key: Option<&Name>,
) -> Result<Option<(Name, &'static str)>, Error> {
    for manager in managers {
        for action in actions {
            let question = Question {
                client: manager.clone(),
                action: (*action).to_owned(),
                key: key.cloned(),
                at_ms: None,
                context: BTreeMap::new(),
            };
            let decision = client.check_policy(question).await?;
            let needs_another =
                decision.approvals.iter().any(|approval| approval.needed > u8::from(approval.requester_counts));
            if is_open(&decision) && !needs_another {
                return Ok(Some((manager.clone(), action)));
            }
        }
    }
    Ok(None)
}
