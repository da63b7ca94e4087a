//! The handler of [`Action`], the commands of state version 1. One released enum holds them all, so this file
//! dispatches each to its area.

use super::Stop;
use super::access::{clients, consents, delegation, policies, proposals};
use super::backup::statuses;
use super::backup::updates::Updater;
use super::cluster::{links, members, upgrade};
use super::handler::{Executed, Execution, Handler, Query};
use super::keys::{self, ceremonies, classes, generation, schedules};
use super::shares::redistributions;
use crate::base::table::{Tables, Transaction};
use crate::command::request::Action;
use crate::model::change::Change;

impl Handler for Action {
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
        let &Execution { cluster, index, client, signed, .. } = cx;
        let body = cx.body();
        let change = match self {
            Self::CreateKey { .. } => return generation::create(tables, cx),
            Self::RotateKey { plan, expires_ms } => generation::rotate(tables, cx, plan, *expires_ms),
            Self::SuspendKey
            | Self::ResumeKey
            | Self::RevokeKey { .. }
            | Self::DestroyKey { .. }
            | Self::CancelDestroyKey => keys::change(tables, cluster, index, body, self),
            Self::AddClient { name, key, grant } => clients::add(tables, cx, name, key, grant),
            Self::RemoveClient { name } => clients::remove(tables, cx, name),
            Self::AddCredential { client, key, kind } => clients::add_credential(tables, client, key, kind),
            Self::RemoveCredential { client, key } => clients::remove_credential(tables, client, key),
            Self::AddMember { .. }
            | Self::RemoveMember { .. }
            | Self::ReplaceMember { .. }
            | Self::MoveMember { .. } => members::change(tables, cx),
            Self::UpgradeCluster { to } => upgrade::upgrade(tables, cluster, *to),
            Self::RefreshKey { .. } | Self::ReshareKey { .. } => {
                redistributions::begin_requested(tables, cluster, body)
            }
            Self::SetKeyPolicy { policy } => keys::set_policy(tables, cluster, index, body.key, policy.clone()),
            Self::ScheduleKey { at_ms, planned } => schedules::schedule(tables, cx, *at_ms, planned),
            Self::CancelSchedule { number } => schedules::cancel(tables, body.key, *number),
            Self::SetClass { class, rules } => classes::set(tables, *class, rules.as_ref()),
            Self::PutPolicy { name, text } => policies::put(tables, cluster, client, name, text),
            Self::RemovePolicy { name } => policies::remove(tables, name),
            Self::AddToGroup { group, clients } => policies::add_to_group(tables, cx.index, group, clients),
            Self::RemoveFromGroup { group, clients } => policies::remove_from_group(tables, cx.index, group, clients),
            Self::AllowSignatures => consents::allow(tables, cx),
            Self::AttestCeremony { .. } | Self::CloseCeremony { .. } => ceremonies::change(tables, cx, self),
            // The last approval executes the proposed command, which runs the checks below itself.
            Self::Approve { .. } | Self::Reject { .. } | Self::Withdraw { .. } => {
                return proposals::record_vote(tables, cx);
            }
            Self::Sign
            | Self::ListProposals
            | Self::ListClasses
            | Self::ShowCeremony { .. }
            | Self::ShowKey { .. }
            | Self::ListKeys { .. }
            | Self::Status
            | Self::Explain { .. }
            | Self::Doctor
            | Self::ShowBlame { .. }
            | Self::ListClients { .. }
            | Self::ListMembers { .. }
            | Self::ListOperations { .. }
            | Self::ListPolicies
            | Self::ListGroups { .. }
            | Self::CheckPolicy { .. }
            | Self::ReadEvents { .. }
            | Self::Audit(_) => cx.refuse_as_read(),
        }?;
        policies::check_lockout_after(tables, cx)?;
        if let Change::Membership { version, .. } = &change {
            links::begin_link(tables, *version, signed)?;
        }
        Ok(change)
    }

    fn read(&self, _: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        // Each read of state version 1 has an RPC of its own.
        cx.not_from_tables()
    }

    fn on_restore(&self, updater: &mut Updater<'_>, cx: &Executed<'_>) {
        let snapshot = &mut *updater.snapshot;
        let change = match self {
            Self::SetKeyPolicy { policy } => {
                return updater.change_key(cx.body.key, |saved| {
                    saved.record.policy = policy.clone();
                    format!("the rules of key `{}` were changed", saved.record.name)
                });
            }
            Self::RemoveClient { .. }
                if updater.has_movable_seats
                    && cx.body.context.contains_key(crate::command::membership::SEAT_ONLY)
                    && matches!(cx.outcome, crate::format::v1::outcome::Outcome::MembershipChanged { .. }) =>
            {
                return;
            }
            Self::RemoveClient { name } => {
                statuses::follow_removal(updater, cx, name);
                let snapshot = &mut *updater.snapshot;
                for removed in snapshot.clients.extract_if(.., |client| client.record.name == *name) {
                    snapshot.secrets.unshare_all(&removed.record.key);
                }
                delegation::restore::follow_owner_removal(updater, name);
                format!("client `{name}` was removed")
            }
            Self::RemoveCredential { client, key } => {
                let named = snapshot.clients.iter_mut().filter(|saved| saved.record.name == *client);
                named.for_each(|saved| drop(saved.record.credentials.remove(key)));
                format!("client `{client}` lost a credential")
            }
            Self::RemoveFromGroup { group, clients } => {
                let named = snapshot.clients.iter_mut().filter(|saved| clients.contains(&saved.record.name));
                named.for_each(|saved| saved.groups.retain(|other| other != group));
                format!("clients left group `{group}`")
            }
            Self::AddToGroup { group, clients } => {
                let named = snapshot.clients.iter_mut().filter(|saved| clients.contains(&saved.record.name));
                named.for_each(|saved| saved.groups.extend([group.clone()]));
                format!("clients joined group `{group}`")
            }
            Self::PutPolicy { name, text } => {
                snapshot.policies.insert(name.clone(), text.clone());
                format!("policy `{name}` was written")
            }
            Self::RemovePolicy { name } => {
                snapshot.policies.remove(name);
                format!("policy `{name}` was removed")
            }
            Self::SetClass { class, rules } => {
                snapshot.classes.remove(class);
                snapshot.classes.extend(rules.clone().map(|rules| (*class, rules)));
                format!("the rules of class `{class}` were changed")
            }
            // The restore takes the new states of key versions from these commands' outcomes.
            Self::RotateKey { .. }
            | Self::SuspendKey
            | Self::ResumeKey
            | Self::RevokeKey { .. }
            | Self::DestroyKey { .. }
            | Self::CancelDestroyKey => return,
            // These add a right, concern something that a snapshot does not hold, or change nothing.
            Self::CreateKey { .. }
            | Self::Sign
            | Self::ShowKey { .. }
            | Self::ListKeys { .. }
            | Self::Status
            | Self::Explain { .. }
            | Self::AddClient { .. }
            | Self::ListClients { .. }
            | Self::UpgradeCluster { .. }
            | Self::RefreshKey { .. }
            | Self::ReshareKey { .. }
            | Self::ListOperations { .. }
            | Self::AddMember { .. }
            | Self::RemoveMember { .. }
            | Self::ReplaceMember { .. }
            | Self::MoveMember { .. }
            | Self::ListMembers { .. }
            | Self::Doctor
            | Self::ListPolicies
            | Self::ListGroups { .. }
            | Self::CheckPolicy { .. }
            | Self::Audit(_)
            | Self::ShowBlame { .. }
            | Self::Approve { .. }
            | Self::Reject { .. }
            | Self::Withdraw { .. }
            | Self::ListProposals
            | Self::AllowSignatures
            | Self::ScheduleKey { .. }
            | Self::CancelSchedule { .. }
            | Self::ListClasses
            | Self::ReadEvents { .. }
            | Self::AddCredential { .. }
            | Self::AttestCeremony { .. }
            | Self::CloseCeremony { .. }
            | Self::ShowCeremony { .. } => return,
        };
        updater.report(change);
    }
}
