//! What a command does to the replicated state. Each area implements [`Handler`] for its commands.

use super::access::rights::Viewer;
use super::backup::updates::Updater;
use super::records::{ClientRecord, ClusterRecord};
use super::{Stop, refuse, split_stop};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::table::{StoreFault, Tables, Transaction};
use crate::command::request::{Command, RequestBody, SignedRequest, VerifiedRequest, in_area};
use crate::format::v1::outcome::Outcome;
use crate::model::change::Change;

/// The commands of one area. No method has a default and no implementation has a wildcard arm, so a new command does
/// not compile until all three methods handle it.
pub(crate) trait Handler {
    /// Executes a committed command that has been authorised. A refusal discards its writes.
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop>;

    /// The encoded answer to a read that has been authorised.
    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop>;

    /// Carries a command that was executed after a backup over to that backup's snapshot. Whatever withdraws a
    /// permission must be carried over, or a restore would undo it. [`Updater`] itself follows the states of key
    /// versions.
    fn on_restore(&self, updater: &mut Updater<'_>, cx: &Executed<'_>);
}

/// A request that is being executed, with its requester and its position in the log.
#[derive(Clone, Copy)]
pub(crate) struct Execution<'a> {
    /// The cluster's record, with the state time of this entry.
    pub(crate) cluster: &'a ClusterRecord,
    /// The index of the entry.
    pub(crate) index: u64,
    /// The requester. For an approved proposal, the client that proposed it.
    pub(crate) client: &'a ClientRecord,
    pub(crate) signed: &'a SignedRequest,
    pub(crate) request: &'a VerifiedRequest<Command>,
}

impl<'a> Execution<'a> {
    pub(crate) fn body(&self) -> &'a RequestBody<Command> {
        self.request.body()
    }

    /// The refusal of a command that does not belong in the log, such as a read.
    pub(crate) fn refuse_as_read<T>(&self) -> Result<T, Stop> {
        refuse(
            ErrorCode::InvalidArgument,
            format!("`{}` cannot be committed to the log: it changes no replicated state", self.body().action.name()),
        )
    }

    /// Makes the change that the request asks for.
    pub(crate) fn run(&self, tables: &mut Transaction<'_>) -> Result<Change, Stop> {
        in_area!(&self.body().action, command => command.execute(tables, self))
    }
}

/// A read that is being answered.
#[derive(Clone, Copy)]
pub struct Query<'a> {
    /// The requester.
    pub client: &'a ClientRecord,
    /// The request.
    pub body: &'a RequestBody<Command>,
    /// The node's clock, in milliseconds since 1970.
    pub now_ms: u64,
}

impl<'a> Query<'a> {
    /// The encoded answer, for a read that has been authorised and that needs nothing but the tables.
    ///
    /// # Errors
    /// Inside: `invalid_argument` for any other command, or the read's own refusal. Outside: [`StoreFault`].
    pub fn answer(&self, tables: &dyn Tables) -> Result<Result<Vec<u8>, Refusal>, StoreFault> {
        let tables = &Transaction::new(&tables);
        split_stop(in_area!(&self.body.action, command => command.read(tables, self)))
    }

    /// What the requester may see.
    pub(crate) fn viewer(&self, tables: &impl Tables) -> Result<Viewer<'a>, StoreFault> {
        Viewer::of(tables, self.client, self.body)
    }

    /// The refusal of a command that is not a read, or that the node answers from its own data.
    pub(crate) fn not_from_tables<T>(&self) -> Result<T, Stop> {
        refuse(ErrorCode::InvalidArgument, format!("`{}` is not answered by this call", self.body.action.name()))
    }
}

/// A command that was executed, as the history shows it.
#[derive(Clone, Copy)]
pub(crate) struct Executed<'a> {
    /// The request. For an approved proposal, the proposed request and not the last vote.
    pub(crate) body: &'a RequestBody<Command>,
    /// The time of the command's log entry, in milliseconds since 1970.
    pub(crate) time_ms: u64,
    pub(crate) outcome: &'a Outcome,
}

impl Executed<'_> {
    /// Applies the command to a backup's snapshot.
    pub(crate) fn replay(&self, updater: &mut Updater<'_>) {
        in_area!(&self.body.action, command => command.on_restore(updater, self));
    }
}
