//! Takes the steps of a plan, and stops at the first that must wait.

use std::mem::discriminant;
use std::time::{Duration, Instant};

use symbolon_client::deletion::DeletionRules;
use symbolon_client::describe::proposal::requester;
use symbolon_client::{Client, Error, KeySuite, PlanOptions, Proposal};
use symbolon_protocol::backup::ATTRIBUTE;
use symbolon_protocol::backup::custodian::Custody;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::internal::config::ConfigCommand;
use symbolon_protocol::membership::SEAT_ONLY;
use symbolon_protocol::request::{
    Action, AsCommand as _, BackupCommand, ClientCommand, Command, DeletionCommand, KeyCommand, MountCommand,
    RequestBody, SigningCommand,
};
use symbolon_protocol::state::log_key::LOG_KEY;
use symbolon_protocol::state::proposals::ProposalState;

use super::plan::{Change, NewKey, Plan, Work};
use crate::cli::access::approvers;
use crate::cli::common::context::Context;
use crate::cli::common::enforcement::enforced;
use crate::cli::common::holders::warn_if_fragile;
use crate::cli::common::out::{Done, Stop, first_of};
use crate::cli::common::parse::rfc3339;
use crate::cli::common::post_quantum::note_broken_curve;
use crate::cli::common::seats;
use crate::cli::keys::generation;

/// Between two looks for the report of a backup service.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The waiting proposals of the caller that concern a plan.
#[derive(Default)]
pub(super) struct Waiting {
    /// The proposals that ask for a step of the plan.
    pub(super) asked: Vec<Proposal<Command>>,
    /// The proposals that the plan replaces.
    pub(super) replaced: Vec<Proposal<Command>>,
}

impl Waiting {
    /// Reads the waiting proposals. Also warns of the proposals that another file may have made, and that `apply`
    /// leaves alone.
    pub(super) async fn read(context: &Context, client: &Client, plan: &Plan) -> Done<Self> {
        let mut waiting = Self::default();
        let all = client.all_proposals().await?;
        for proposal in all.into_iter().filter(|proposal| proposal.view.state == ProposalState::Waiting) {
            let Proposal { digest, body, .. } = &proposal;
            let is_own = body.client == client.identity();
            let is_asked = plan.works().any(|work| work.is_asked_in(body));
            if is_asked && is_own {
                waiting.asked.push(proposal);
            } else if is_asked {
                let other = requester(&proposal);
                context.out.warn(&format!("proposal {digest} of {other} already asks for a step of this plan"));
            } else if is_own && is_replaced(body, plan) {
                waiting.replaced.push(proposal);
            } else if can_be_planned(&body.action) {
                context.out.warn(&format!(
                    "proposal {digest} of {} to {} still waits, and this file does not ask for it: if it is outdated, \
                     `symbolon approval withdraw` or `reject` ends it",
                    requester(&proposal),
                    body.action.name()
                ));
            }
        }
        Ok(waiting)
    }
}

/// `wait` is how long new keys wait for a backup service.
pub(super) async fn run(context: &Context, client: &Client, plan: &Plan, wait: Duration) -> Done {
    let Waiting { asked, replaced } = Waiting::read(context, client, plan).await?;
    for proposal in &replaced {
        client.withdraw(proposal).await.map_err(|error| explain(error.into(), &[]))?;
        context.out.warn(&format!("withdrew proposal {}, which this file replaces", proposal.digest));
    }
    for step in &plan.steps {
        take(context, client, &step.work, &asked, wait).await.map_err(|stop| explain(stop, &step.changes))?;
        if !step.changes.is_empty() {
            context.out.note(&format!("done: {}", headings(&step.changes)));
        }
    }
    Ok(())
}

/// Whether only another file makes this request, or the plan sets the same thing to another value.
fn is_replaced(body: &RequestBody<Command>, plan: &Plan) -> bool {
    let is_rival = |work: &Work| match (work, &body.action) {
        (Work::CreateKey(key), _) => created(body) == Some(key.name.as_str()),
        (Work::SetCustodians { .. }, Command::Backup(BackupCommand::SetCustodians(_))) => true,
        (
            Work::Commit { command, key },
            Command::Action(Action::SetKeyPolicy { .. }) | Command::Signing(SigningCommand::SetEarlier(_)),
        ) => *key == body.key && discriminant(command) == discriminant(&body.action),
        _ => false,
    };
    matches!(body.action, Command::Config(_)) || plan.works().any(is_rival)
}

/// Whether an earlier file may have asked for this. Somebody may also have typed it, so it is not withdrawn.
fn can_be_planned(command: &Command) -> bool {
    matches!(command.as_action(), Some(Action::CreateKey { .. }))
        || matches!(
            command,
            Command::Config(_)
                | Command::Settings(_)
                | Command::Mount(MountCommand::Put { .. })
                | Command::Signing(SigningCommand::SetEarlier(_))
                | Command::Deletion(DeletionCommand::SetRules { .. })
                | Command::Client(ClientCommand::SetIdentity { .. })
                | Command::Backup(
                    BackupCommand::SetCustodians(_)
                        | BackupCommand::CancelCustodians
                        | BackupCommand::Include { .. }
                        | BackupCommand::Exclude
                )
                | Command::Action(
                    Action::SetKeyPolicy { .. }
                        | Action::SetClass { .. }
                        | Action::AddClient { .. }
                        | Action::RemoveClient { .. }
                )
        )
}

/// The name of the key that a request creates.
fn created(body: &RequestBody<Command>) -> Option<&str> {
    match body.action.as_action() {
        Some(Action::CreateKey { name, .. }) => Some(name.as_str()),
        _ => None,
    }
}

fn headings(changes: &[Change]) -> String {
    first_of(changes.iter().map(|change| change.difference.heading()))
}

/// Says where `apply` has stopped, and how it goes on from there.
fn explain(stop: Stop, changes: &[Change]) -> Stop {
    let Stop::Error(error) = &stop else { return stop };
    let place = if changes.is_empty() { String::new() } else { format!("stopped at: {}; ", headings(changes)) };
    let hint = format!("{place}{}", advice(error));
    stop.with_hint(&hint)
}

/// What to do about an error. Its own hint is written for a single command, whose flags `apply` lacks and which may not be
/// safe to repeat.
fn advice(error: &Error) -> String {
    const AGAIN: &str = "run this command again to continue";
    if let Some(proposal) = error.proposal() {
        return format!("{}; then {AGAIN}", Error::from(approvers::waiting_as(proposal)).hint());
    }
    match error.code() {
        ErrorCode::RosterUnreachable => format!("bring the named nodes back; then {AGAIN}"),
        ErrorCode::TooLarge => "apply the change in several parts".to_owned(),
        ErrorCode::LastAdministrator | ErrorCode::InvalidArgument => {
            format!("{}; then apply the file again", error.hint())
        }
        ErrorCode::WrongState | ErrorCode::NotFound | ErrorCode::AlreadyExists if !error.has_own_hint() => {
            format!("the cluster may have changed meanwhile: review `symbolon config plan`; then {AGAIN}")
        }
        _ if error.may_take_effect() => format!("this step may be done already: {AGAIN}"),
        _ => format!("{}; then {AGAIN}", error.hint()),
    }
}

impl Work {
    /// Whether an earlier run has asked for this with that request.
    fn is_asked_in(&self, body: &RequestBody<Command>) -> bool {
        match (self, &body.action) {
            (Self::Commit { command, key }, asked) => command == asked && *key == body.key,
            (Self::Access { change, .. }, Command::Config(ConfigCommand::Apply(asked))) => change == asked,
            (Self::SetCustodians { custody, .. }, Command::Backup(BackupCommand::SetCustodians(asked))) => {
                custody == asked
            }
            (
                Self::MoveSeats(client),
                Command::Action(Action::AddClient { name, .. } | Action::RemoveClient { name }),
            ) => *name == client.name && body.context.contains_key(SEAT_ONLY),
            (Self::CreateLogKey, _) => created(body) == Some(LOG_KEY),
            (Self::CreateKey(key), _) => key.is_created_by(body),
            _ => false,
        }
    }
}

impl NewKey {
    pub(super) fn is_created_by(&self, body: &RequestBody<Command>) -> bool {
        let asked = &body.action;
        let custodians = self.custody.as_ref().map(|custody| custody.digest().to_string());
        let Some(Action::CreateKey { name, plan, tags, policy, .. }) = asked.as_action() else { return false };
        let options = match *asked {
            Command::Key(KeyCommand::CreateWithRules { rules, post_quantum, no_backup, .. }) => {
                (rules, post_quantum, no_backup, None)
            }
            Command::Key(KeyCommand::CreateWithSeats { rules, no_backup, .. }) => (rules, true, no_backup, None),
            Command::Key(KeyCommand::CreateRsa { size, rules, no_backup, .. }) => (rules, false, no_backup, Some(size)),
            _ => (DeletionRules::default(), false, false, None),
        };
        (name, tags, policy, asked.new_kind()) == (&self.name, &self.tags, &self.policy, self.kind)
            && options
                == (self.options.deletion, self.options.post_quantum, self.options.no_backup, self.options.rsa_size)
            && asked.quantum_threshold() == self.options.quantum_threshold
            && body.context.get(ATTRIBUTE) == custodians.as_ref()
            && self.holders.holders.is_none_or(|count| count == plan.roster.len())
            && self.holders.threshold.is_none_or(|threshold| threshold == plan.threshold.get())
    }
}

async fn take(context: &Context, client: &Client, work: &Work, waiting: &[Proposal<Command>], wait: Duration) -> Done {
    if let Some(proposal) = waiting.iter().find(|proposal| work.is_asked_in(&proposal.body)) {
        return Err(approvers::still_waiting(client, proposal.digest).await.into());
    }
    match work {
        Work::Commit { command, key } => match client.commit_planned(command.clone(), *key).await {
            // The setting `backup-data-keys` may have included the key in an earlier step.
            Err(error)
                if error.code() == ErrorCode::AlreadyExists
                    && matches!(command, Command::Backup(BackupCommand::Include { .. })) =>
            {
                Ok(())
            }
            enforcement => enforced(&context.out, client, enforcement?.as_ref()),
        },
        Work::Access { change, pieces } => {
            for piece in pieces {
                client.commit_planned(ConfigCommand::Upload(piece.clone()).into(), None).await?;
            }
            let enforcement = client.commit_planned(ConfigCommand::Apply(change.clone()).into(), None).await?;
            enforced(&context.out, client, enforcement.as_ref())
        }
        Work::MoveSeats(record) => Ok(client.move_seats(record).await?),
        Work::SetCustodians { custody, custodians, openings } => {
            let delay = Duration::from_millis(custody.delay_ms);
            Ok(client.set_committing_custodians(custody.threshold.get(), custodians, openings, delay).await?)
        }
        Work::AwaitCustodians(custody) => await_custodians(client, custody).await,
        Work::AwaitService => await_service(context, client, wait).await,
        Work::CreateLogKey => Ok(client.create_log_key(&PlanOptions::default()).await.map(drop)?),
        Work::CreateKey(key) => create(context, client, key).await,
    }
}

/// A service that an earlier step has registered takes some seconds to start again, and to write.
async fn await_service(context: &Context, client: &Client, wait: Duration) -> Done {
    let begun = Instant::now();
    context.out.note("waiting for the backup service to report");
    while !client.configuration().await?.has_backup_service {
        if begun.elapsed() >= wait {
            let message =
                "the keys wait for a backup service, because the setting `backup-require` is on and none has run";
            let hint = "check that `symbolon backup run` is running, as a client that the file gives the role `backup`";
            return Err(Error::new(ErrorCode::WrongState, message).with_hint(hint).into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn await_custodians(client: &Client, custody: &Custody) -> Done {
    let message = match client.configuration().await?.custody {
        Some(record) => match record.next {
            None if record.current == *custody => return Ok(()),
            Some((from_ms, next)) if next == *custody => {
                format!("the keys wait for the new custodians, who are in force from {}", rfc3339(from_ms))
            }
            _ => "somebody else has changed the custodians meanwhile".to_owned(),
        },
        None => "the cluster has no custodians".to_owned(),
    };
    Err(Error::new(ErrorCode::WrongState, message).with_hint("`symbolon custodian list` shows them").into())
}

async fn create(context: &Context, client: &Client, key: &NewKey) -> Done {
    let NewKey { name, kind, holders, tags, policy, options, custody, earlier } = key;
    let mut backed_up = None;
    if let Some(custody) = custody {
        // The request names its custodians, which may have changed since the plan.
        let (handle, record) = client.with_backup_recipients().await?;
        if record.current != *custody || record.next.is_some() {
            return Err(
                Error::new(ErrorCode::WrongState, "the cluster's custodians differ from those in the plan").into()
            );
        }
        backed_up = Some(handle);
    }
    let is_rsa = kind.suite() == KeySuite::Rsa;
    let plan = client.plan_for(name, kind.suite(), holders).await?;
    warn_if_fragile(context, &plan);
    let new =
        symbolon_client::NewKey { tags: tags.clone(), policy: policy.clone(), ..symbolon_client::NewKey::new(plan) };
    let creator = backed_up.as_ref().unwrap_or(client);
    if is_rsa {
        // An earlier run may have been cut off while it waited.
        let work = async {
            match creator.resumable_rsa_key(name, &new, *options).await? {
                Some(version) => creator.await_version(name, version).await.map(drop),
                None => creator.create_key_with(name, *kind, new, *options).await.map(drop),
            }
        };
        generation::with_progress(context, client, name, work).await?;
        generation::note_preview(context);
        note_broken_curve(context, client, KeySuite::Rsa, false);
    } else {
        let created = creator.create_key_with(name, *kind, new, *options).await?;
        seats::advise(&context.out, &created.key, created.version, options.quantum_threshold);
        note_broken_curve(context, client, kind.suite(), created.key.is_post_quantum(created.version));
    }
    if earlier.is_some() {
        client.set_earlier_signing(name, *earlier).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use symbolon_protocol::id::Digest;

    use super::*;

    #[test]
    fn advice_fits_this_command() {
        let staged = Error::from(approvers::waiting_as(Digest::from_bytes([1; 32]))).with_hint("do not repeat this");
        let down = Error::new(ErrorCode::RosterUnreachable, "node3 is down").with_hint("add --allow-degraded");
        let raced = Error::new(ErrorCode::WrongState, "plan again");
        for (error, wanted) in [(staged, "approval approve"), (down, "bring the named"), (raced, "config plan")] {
            let advice = advice(&error);
            assert!(advice.contains(wanted) && !advice.contains(error.hint()), "{advice}");
        }
    }
}
