//! The [`SigningCommand`] handler.

use super::backup::updates::Updater;
use super::handler::{Executed, Execution, Handler, Query};
use super::keys::earlier;
use super::{Stop, key_of, refuse};
use crate::base::error::ErrorCode;
use crate::base::id::NodeId;
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::base::wire::encode;
use crate::command::request::SigningCommand;
use crate::format::schema::replicated as schema;
use crate::model::change::Change;

/// The index of the last entry that lifted the bans on a node.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn bans_lifted_at(tables: &impl Tables, node: NodeId) -> Result<Option<u64>, StoreFault> {
    read(tables, &schema::ban_lift(node))
}

impl Handler for SigningCommand {
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
        match *self {
            Self::SetEarlier(rule) => earlier::set_rule(tables, cx.cluster, &key_of(tables, cx.body().key)?, rule),
            Self::LiftBans(node) => {
                if tables.get(&schema::member(node))?.is_none() {
                    return refuse(ErrorCode::NotFound, format!("node {node} is not a member of the cluster"));
                }
                tables.put(schema::ban_lift(node), &cx.index);
                Ok(Change::BansLifted)
            }
            Self::ShowEarlier => cx.refuse_as_read(),
        }
    }

    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        match self {
            Self::ShowEarlier => Ok(encode(&earlier::of(tables, &key_of(tables, cx.body.key)?.id)?)),
            Self::SetEarlier(_) | Self::LiftBans(_) => cx.not_from_tables(),
        }
    }

    fn on_restore(&self, updater: &mut Updater<'_>, cx: &Executed<'_>) {
        match *self {
            Self::SetEarlier(rule) => {
                let is_restored = updater.change_supplement(|supplement| {
                    let saved = cx.body.key.and_then(|key| supplement.keys.get_mut(&key));
                    saved.map(|extras| earlier::replace_rule(&mut extras.earlier, rule, cx.time_ms))
                });
                let Some(key) = cx.body.key.and_then(|id| updater.key(&id)) else { return };
                let change = format!("the rule for earlier versions of key `{}` was changed", key.record.name);
                match is_restored.flatten() {
                    Some(_) => updater.report(change),
                    None => updater.report_lost(format!("{change}, which is not restored")),
                }
            }
            // Bans belong to the nodes of the old cluster.
            Self::LiftBans(_) | Self::ShowEarlier => {}
        }
    }
}
