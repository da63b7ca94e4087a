//! Executes and answers the [commands that accompany proposals](ApprovalCommand).

use super::{details, replacements};
use crate::base::table::{Tables, Transaction};
use crate::base::wire::encode;
use crate::command::request::approval::ApprovalCommand;
use crate::format::schema::replicated as schema;
use crate::model::change::Change;
use crate::state::Stop;
use crate::state::backup::updates::Updater;
use crate::state::handler::{Executed, Execution, Handler, Query};

impl Handler for ApprovalCommand {
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
        match self {
            Self::Justify { proposal, text } => {
                tables.put(schema::justification(proposal), text);
                Ok(Change::ProposalJustified)
            }
            // Nothing is stored here. The votes are stored when the last approval executes the proposal.
            Self::PlanReplacement(replacement) => {
                replacements::check(tables, replacement).map(|()| Change::ReplacementPlanned)
            }
            Self::ListDetails => cx.refuse_as_read(),
        }
    }

    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        match self {
            Self::ListDetails => Ok(encode(&details::list(tables, cx.client, cx.viewer(tables)?.audits()?)?)),
            Self::Justify { .. } | Self::PlanReplacement(_) => cx.not_from_tables(),
        }
    }

    fn on_restore(&self, _: &mut Updater<'_>, _: &Executed<'_>) {
        match self {
            // Proposals and approvals are not restored.
            Self::Justify { .. } | Self::ListDetails | Self::PlanReplacement(_) => {}
        }
    }
}
