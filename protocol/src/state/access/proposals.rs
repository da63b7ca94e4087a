//! Proposals: changes that wait for approvals, the votes on them, and their execution (`docs/spec/approval.md`).

mod commands;
pub(crate) mod details;
pub(crate) mod replacements;
mod view;
mod votes;

use std::collections::{BTreeMap, BTreeSet};

use super::policy::Approval;
use super::principals::{self, acts_for, stored_requester};
use super::rights::approvals_of;
use super::{identities, suspensions};
use crate::base::error::ErrorCode;
use crate::base::id::{Digest, Name};
use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::base::wire::decode;
use crate::command::request::{
    Action, ClientCommand, Command, GrantCommand, LoginCommand, RestoreCommand, RestoreStep, SecretCommand,
    SignedRequest, TenantCommand, VerifiedRequest,
};
use crate::format::schema::replicated as schema;
use crate::model::change::Change;
use crate::model::delegation::Delegate;
use crate::model::secret::SecretPath;
use crate::state::audit::log_key;
use crate::state::backup::restore::steps;
use crate::state::handler::Execution;
use crate::state::keys::ceremonies::{self, Spoken};
use crate::state::records::{ClientRecord, ClusterRecord};
use crate::state::rules::Rules;
use crate::state::{Stop, check_right, refuse, unknown_client};

pub(crate) use self::view::awaited;
pub use self::view::{AwaitedApproval, ProposalView, expired, list};
use self::votes::{Voter, awaits_second_person, count, has_second_person};

/// The state of a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProposalState {
    /// The proposal waits for approvals.
    Waiting,
    /// The change was executed, exactly once.
    Executed,
    /// As many clients rejected the proposal as would have had to approve it, or a participant rejected its key
    /// ceremony.
    Rejected,
    /// The requester withdrew the proposal.
    Withdrawn,
    /// The proposal expired.
    Expired,
}
crate::wire_enum!(ProposalState { 1 => Waiting, 2 => Executed, 3 => Rejected, 4 => Withdrawn, 5 => Expired });

impl_name!(ProposalState {
    Waiting => "waiting",
    Executed => "executed",
    Rejected => "rejected",
    Withdrawn => "withdrawn",
    Expired => "expired",
});

/// A client's vote on a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Voice {
    /// A rejection.
    Against,
    /// An approval.
    For,
    /// An approval with a second factor.
    Confirmed,
}
crate::wire_enum!(Voice { 1 => Against, 2 => For, 3 => Confirmed });

/// A pending or finished proposal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProposalRecord {
    /// The signed request, which is exactly what will be executed.
    pub request: SignedRequest,
    /// The requester.
    pub client: PublicKey,
    /// When the proposal was made, in state time, milliseconds since 1970.
    pub proposed_ms: u64,
    /// The deadline for approvals. The request's own expiry applies only to its submission.
    pub expires_ms: u64,
    /// The proposal's state. [`ProposalState::Expired`] is never stored, but derived from the time.
    pub state: ProposalState,
    /// The required approvals, as of the submission or the last vote.
    pub approvals: BTreeSet<Approval>,
    /// The votes, by the identity of each voter.
    pub voices: BTreeMap<PublicKey, Voice>,
    /// For a key ceremony: the participants' signed approvals, by name.
    pub confirmations: BTreeMap<Name, Spoken>,
}
crate::wire_struct!(ProposalRecord {
    request,
    client,
    proposed_ms,
    expires_ms,
    state,
    approvals,
    voices,
    confirmations
});

impl ProposalRecord {
    /// Whether the proposal is a [remedy](suspensions::is_remedy), in which suspended clients can take part.
    fn is_remedy(&self) -> Result<bool, StoreFault> {
        Ok(suspensions::is_remedy(&self.request.unverified_body()?.action))
    }

    fn check_waiting(&self, time_ms: u64) -> Result<(), Stop> {
        match self.state_at(time_ms) {
            ProposalState::Waiting => Ok(()),
            state => refuse(ErrorCode::WrongState, format!("too late: the proposal is {}", state.name())),
        }
    }

    /// The proposal's state at `time_ms`.
    fn state_at(&self, time_ms: u64) -> ProposalState {
        let is_over = self.state == ProposalState::Waiting && time_ms >= self.expires_ms;
        if is_over { ProposalState::Expired } else { self.state }
    }
}

/// Stores a request that needs approvals as a proposal. A dry run first refuses a request that would fail now.
pub(crate) fn propose(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    approvals: BTreeSet<Approval>,
) -> Result<Change, Stop> {
    let &Execution { cluster, client, signed, request, .. } = cx;
    cx.run(tables)?;
    tables.discard_entry();
    if ceremonies::of_request(signed)?.is_some() {
        identities::check_current(tables, client, &request.body().client)?;
    }
    make_room(tables, cluster.time_ms, client, &request.body().action)?;
    let record = ProposalRecord {
        request: signed.clone(),
        client: client.key,
        proposed_ms: cluster.time_ms,
        expires_ms: cluster.time_ms.saturating_add(lifetime_ms(&approvals)),
        state: ProposalState::Waiting,
        approvals,
        voices: BTreeMap::new(),
        confirmations: BTreeMap::new(),
    };
    let proposal = request.digest();
    principals::retain(tables, &client.key, record.expires_ms)?;
    tables.put(schema::proposal(&proposal), &record);
    Ok(Change::ProposalWaiting { proposal })
}

/// The lifetime of a proposal: the shortest that any rule states, or else the default.
fn lifetime_ms(approvals: &BTreeSet<Approval>) -> u64 {
    approvals.iter().filter_map(|approval| approval.within_ms).min().unwrap_or(limits::PROPOSAL_MS)
}

/// What a proposal asks for. The order is that of eviction: finished uses of keys go before other changes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ProposalKind {
    /// A use of a key, or a request about a secret.
    KeyUse,
    /// Any other change.
    Change,
}

impl ProposalKind {
    fn of(command: &Command) -> Self {
        if command.plans_use() || command.secret().is_some() { Self::KeyUse } else { Self::Change }
    }
}

/// Checks the quotas and, if the table is full, evicts the oldest finished proposal, those for uses of keys first.
/// Pending proposals are never evicted. Uses of keys have a quota of their own, so that a key's users cannot crowd out
/// other changes.
fn make_room(tables: &mut Transaction<'_>, time_ms: u64, client: &ClientRecord, command: &Command) -> Result<(), Stop> {
    let mut waiting = Vec::new();
    let mut ended = Vec::new();
    for (row, record) in all(tables)? {
        let kind = ProposalKind::of(&record.request.unverified_body().map_err(StoreFault::from)?.action);
        match record.state_at(time_ms) {
            ProposalState::Waiting => waiting.push((record.client, kind)),
            _ => ended.push((kind, record.proposed_ms, row, record.request.digest())),
        }
    }
    let quotas = &Rules::in_force(tables)?.quotas;
    // An owner's delegated sessions share one quota, since each can make others.
    let own_delegator = delegator_of(tables, &client.key)?;
    let mut own = 0;
    for (by, _) in &waiting {
        own +=
            usize::from(*by == client.key || (own_delegator.is_some() && delegator_of(tables, by)? == own_delegator));
    }
    if own >= quotas.proposals_of_client {
        let message = format!("client `{}` has {own} changes waiting for approvals: withdraw one", client.name);
        return refuse(ErrorCode::InvalidArgument, message);
    }
    let uses = waiting.iter().filter(|(_, kind)| *kind == ProposalKind::KeyUse).count();
    if ProposalKind::of(command) == ProposalKind::KeyUse && uses >= quotas.proposals_to_sign {
        let message = format!("{uses} requests to use keys wait for approvals already: ask again later");
        return refuse(ErrorCode::InvalidArgument, message);
    }
    if waiting.len() + ended.len() < quotas.proposals {
        return Ok(());
    }
    let Some((_, _, row, evicted)) = ended.into_iter().min() else {
        return refuse(ErrorCode::InvalidArgument, format!("{} changes wait for approvals already", quotas.proposals));
    };
    tables.remove(row);
    Ok(details::forget(tables, &evicted)?)
}

/// The owner of `requester`, if `requester` is a delegated session.
fn delegator_of(tables: &impl Tables, requester: &PublicKey) -> Result<Option<Name>, StoreFault> {
    Ok(principals::delegate(tables, requester)?.map(|delegate| delegate.owner))
}

/// Ends the proposals about a secret that is deleted, so that none applies to a later one at its path.
pub(crate) fn expire_about(tables: &mut Transaction<'_>, path: &SecretPath, time_ms: u64) -> Result<(), StoreFault> {
    expire_matching(tables, time_ms, |command| command.secret() == Some(path))
}

/// Ends the proposals that would give rights to a client that is removed, or leaves its tenant. Granting a role would
/// register the client again, or apply outside the tenant that the role was meant for.
pub(super) fn expire_grants_to(tables: &mut Transaction<'_>, client: &Name, time_ms: u64) -> Result<(), StoreFault> {
    expire_grants(tables, time_ms, |command| match command {
        Command::Action(Action::AddClient { name, .. })
        | Command::Grant(GrantCommand::Add { name, .. })
        | Command::Tenant(TenantCommand::AddClient { name, .. })
        | Command::Login(LoginCommand::AddBroker { name, .. } | LoginCommand::AssignBroker { client: name, .. })
        | Command::Secret(SecretCommand::Share { client: name, .. }) => name == client,
        Command::Action(Action::AddToGroup { clients, .. }) => clients.contains(client),
        Command::Login(LoginCommand::PutRole { role, .. }) => role.brokers.contains(client),
        Command::Delegation(command) => command.owner == *client,
        _ => false,
    })
}

/// Ends the proposals that would admit somebody to a login role that is removed or replaced. They name only the role,
/// so their approvers did not approve its new rights.
pub(super) fn expire_admissions_to(
    tables: &mut Transaction<'_>,
    login_role: &Name,
    time_ms: u64,
) -> Result<(), StoreFault> {
    expire_grants(tables, time_ms, |command| match command {
        Command::Login(
            LoginCommand::AssignBroker { role, .. } | LoginCommand::SetSecretId { role, hash: Some(_), .. },
        ) => role == login_role,
        _ => false,
    })
}

/// Ends the proposals of the delegated sessions that `matches` selects.
pub(super) fn expire_of_delegates(
    tables: &mut Transaction<'_>,
    time_ms: u64,
    matches: impl Fn(&Delegate) -> bool,
) -> Result<(), StoreFault> {
    expire(tables, time_ms, |tables, record| {
        Ok(principals::delegate(tables, &record.client)?.is_some_and(|delegate| matches(&delegate)))
    })
}

/// Ends the proposals of sessions that are being revoked. `is_revoked` is given a proposal's requester and the identity
/// that signed it.
pub(super) fn expire_revoked(
    tables: &mut Transaction<'_>,
    time_ms: u64,
    is_revoked: impl Fn(&Transaction<'_>, &PublicKey, &PublicKey) -> Result<bool, StoreFault>,
) -> Result<(), StoreFault> {
    if !Rules::in_force(tables)?.expires_revoked_proposals {
        return Ok(());
    }
    expire(tables, time_ms, |tables, record| {
        is_revoked(tables, &record.client, &record.request.unverified_body()?.client)
    })
}

/// Ends the proposals that a client made under any of its identities.
pub(super) fn expire_of_client(
    tables: &mut Transaction<'_>,
    time_ms: u64,
    client: &ClientRecord,
) -> Result<(), StoreFault> {
    replacements::forget(tables, &client.key)?;
    expire(tables, time_ms, |tables, record| Ok(identities::current(tables, &record.client)? == client.key))
}

/// Ends the proposals that count as a newly suspended client's own, except the remedies that it asked for itself.
/// Proposals to resume the client end too: their votes were about an earlier suspension.
pub(super) fn expire_on_suspension(
    tables: &mut Transaction<'_>,
    time_ms: u64,
    client: &ClientRecord,
) -> Result<(), StoreFault> {
    replacements::forget(tables, &client.key)?;
    expire(tables, time_ms, |tables, record| match record.request.unverified_body()?.action {
        Command::Client(ClientCommand::Resume(names)) if names.contains(&client.name) => Ok(true),
        command if suspensions::is_remedy(&command) && record.client == client.key => Ok(false),
        _ => acts_for(tables, &record.client, &client.key),
    })
}

fn expire_grants(
    tables: &mut Transaction<'_>,
    time_ms: u64,
    matches: impl Fn(&Command) -> bool,
) -> Result<(), StoreFault> {
    if Rules::in_force(tables)?.expires_proposed_grants { expire_matching(tables, time_ms, matches) } else { Ok(()) }
}

pub(crate) fn expire_matching(
    tables: &mut Transaction<'_>,
    time_ms: u64,
    matches: impl Fn(&Command) -> bool,
) -> Result<(), StoreFault> {
    expire(tables, time_ms, |_, record| Ok(matches(&record.request.unverified_body()?.action)))
}

/// Ends the waiting proposals that match.
fn expire(
    tables: &mut Transaction<'_>,
    time_ms: u64,
    matches: impl Fn(&Transaction<'_>, &ProposalRecord) -> Result<bool, StoreFault>,
) -> Result<(), StoreFault> {
    for (row, record) in all(tables)? {
        if record.state_at(time_ms) == ProposalState::Waiting && matches(tables, &record)? {
            tables.put(row, &ProposalRecord { expires_ms: time_ms, ..record });
        }
    }
    Ok(())
}

/// The commands of the pending proposals.
pub(super) fn waiting_commands(tables: &impl Tables, time_ms: u64) -> Result<Vec<Command>, StoreFault> {
    let waiting = all(tables)?.into_iter().filter(|(_, record)| record.state_at(time_ms) == ProposalState::Waiting);
    waiting.map(|(_, record)| Ok(record.request.unverified_body()?.action)).collect()
}

fn all(tables: &impl Tables) -> Result<Vec<(Vec<u8>, ProposalRecord)>, StoreFault> {
    let rows = tables.scan(schema::PROPOSALS, b"", limits::PROPOSALS)?;
    rows.into_iter().map(|(key, row)| Ok((key, decode(&row)?))).collect()
}

/// Loads the proposal that a client's request is about. A suspended client is refused unless the proposal is a remedy.
fn stored(tables: &impl Tables, client: &ClientRecord, proposal: &Digest) -> Result<ProposalRecord, Stop> {
    let Some(record) = read::<ProposalRecord>(tables, &schema::proposal(proposal))? else {
        return refuse(ErrorCode::NotFound, format!("nothing with digest {proposal} waits for approvals"));
    };
    if !record.is_remedy()? {
        suspensions::check_active(tables, client)?;
    }
    Ok(record)
}

/// Checks that a client may approve, reject or withdraw a proposal, and that its vote would count. Returns the
/// proposal, for a vote with the approvals that it requires now.
///
/// # Errors
/// `not_found`, `wrong_state` if the proposal is no longer pending, `permission_denied` if the client is not eligible,
/// `second_factor_needed`, or `already_exists` for a repeated vote.
pub(crate) fn admit(
    tables: &impl Tables,
    time_ms: u64,
    client: &ClientRecord,
    request: &VerifiedRequest<Command>,
) -> Result<(Digest, ProposalRecord), Stop> {
    let action = &request.body().action;
    let is_withdrawal = matches!(action, Command::Action(Action::Withdraw { .. }));
    if !is_withdrawal {
        identities::check_current(tables, client, &request.body().client)?;
    }
    let Some(proposal) = action.proposal() else {
        return refuse(ErrorCode::InvalidArgument, format!("`{}` does not refer to a proposal", action.name()));
    };
    let mut record = stored(tables, client, &proposal)?;
    let is_own = acts_for(tables, &record.client, &client.key)?
        || (record.client == client.key && Rules::in_force(tables)?.lets_sessions_withdraw);
    if is_withdrawal && !is_own {
        let message = format!(
            "client `{}` did not ask for this, so it cannot withdraw it: an approver can reject it",
            client.name
        );
        return refuse(ErrorCode::PermissionDenied, message);
    }
    record.check_waiting(time_ms)?;
    if is_withdrawal {
        return Ok((proposal, record));
    }
    if matches!(action, Command::Action(Action::Approve { .. })) && !helps_lift_approvals(&record)? {
        steps::check_lifted(tables, &RestoreStep::ApprovalsSuspended)??;
    }
    record.approvals = current_approvals(tables, time_ms, &record)?;
    let voter = Voter::of(tables, &client.key, &record)?;
    let takes_part = ceremonies::of_request(&record.request)?.is_some_and(|ceremony| ceremony.has(&client.key));
    if !voter.counts(&record) && !takes_part {
        let groups: Vec<&str> = record.approvals.iter().map(|approval| approval.group.as_str()).collect();
        let message = if is_own {
            format!("client `{}` asked for this itself: its own approval does not count", client.name)
        } else if awaits_second_person(&record)? {
            format!("client `{}` is neither an administrator nor an approver", client.name)
        } else {
            format!("client `{}` is in no group whose approval is needed: {}", client.name, groups.join(", "))
        };
        return refuse(ErrorCode::PermissionDenied, message);
    }
    check_vote(client, &voter, &record, vote_of(client, request))?;
    Ok((proposal, record))
}

/// Refuses an eligible client's vote if it lacks a required second factor, or repeats the client's last vote.
fn check_vote(client: &ClientRecord, voter: &Voter, record: &ProposalRecord, vote: Voice) -> Result<(), Stop> {
    let needs_factor = record.approvals.iter().any(|approval| voter.counts_for(approval) && approval.second_factor);
    if vote == Voice::For && needs_factor {
        let message =
            format!("client `{}` must also sign its approval with a second credential of its own", client.name);
        return refuse(ErrorCode::SecondFactorNeeded, message);
    }
    if record.voices.get(&client.key) == Some(&vote) {
        return refuse(ErrorCode::AlreadyExists, format!("client `{}` has already cast this vote", client.name));
    }
    Ok(())
}

/// Whether a proposal may be approved even while a restore has suspended approvals. Without this exception, dual
/// control would make that hold impossible to lift. No session can make either request, so the missing subjects cannot
/// enable self-approval.
fn helps_lift_approvals(record: &ProposalRecord) -> Result<bool, StoreFault> {
    Ok(matches!(
        record.request.unverified_body()?.action,
        Command::Login(LoginCommand::SetSubjects { .. })
            | Command::Restore(RestoreCommand::CloseStep(RestoreStep::ApprovalsSuspended))
    ))
}

/// The vote that a request casts.
fn vote_of(client: &ClientRecord, request: &VerifiedRequest<Command>) -> Voice {
    match request.body().action {
        Command::Action(Action::Approve { .. }) if request.is_confirmed_by(&client.credentials) => Voice::Confirmed,
        Command::Action(Action::Approve { .. }) => Voice::For,
        _ => Voice::Against,
    }
}

/// The approvals that the current policies require. If they now require none, or deny the request, the stored ones
/// remain: a pending proposal never loses its requirements.
fn current_approvals(
    tables: &impl Tables,
    time_ms: u64,
    record: &ProposalRecord,
) -> Result<BTreeSet<Approval>, StoreFault> {
    let Some(client) = stored_requester(tables, &record.client)? else { return Ok(record.approvals.clone()) };
    let approvals = approvals_of(tables, time_ms, &client, &record.request.unverified_body()?)?;
    Ok(if approvals.is_empty() { record.approvals.clone() } else { approvals })
}

/// The state of a proposal after a vote: executed, rejected or still waiting. It uses the current rules and groups,
/// under which earlier votes may already suffice, but only an approval triggers execution.
fn state_after_vote(
    tables: &impl Tables,
    record: &mut ProposalRecord,
    client: &ClientRecord,
    vote: Voice,
) -> Result<ProposalState, Stop> {
    let (yes, no) = count(tables, record)?;
    let approves = vote != Voice::Against;
    let is_approved = record.approvals.iter().all(|approval| yes.meets(approval)) && has_second_person(tables, record)?;
    let is_rejected =
        record.approvals.iter().any(|approval| no.meets(approval)) || (!approves && awaits_second_person(record)?);
    let Some(ceremony) = ceremonies::of_request(&record.request)? else {
        return Ok(if approves && is_approved {
            ProposalState::Executed
        } else if is_rejected {
            ProposalState::Rejected
        } else {
            ProposalState::Waiting
        });
    };
    if is_rejected || (!approves && ceremony.has(&client.key)) {
        return Ok(ProposalState::Rejected);
    }
    // The ceremony's planner triggers key creation once everyone else has confirmed.
    if !approves || client.key != record.client {
        return Ok(ProposalState::Waiting);
    }
    let mut missing: Vec<String> =
        ceremony.missing(&record.client, &record.confirmations).iter().map(ToString::to_string).collect();
    let open = record.approvals.iter().filter(|approval| !yes.meets(approval));
    missing.extend(open.map(ToString::to_string));
    if missing.is_empty() {
        return Ok(ProposalState::Executed);
    }
    Err(ceremonies::lacks(ErrorCode::ApprovalNeeded, "the key is made when these have confirmed the plan", missing)
        .into())
}

/// Applies an approval, rejection or withdrawal. The last approval executes the change under the current roles, groups
/// and policies. If the change is refused, so is that approval, and nothing is written.
pub(crate) fn record_vote(tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
    let &Execution { cluster, client, signed, request, .. } = cx;
    let (proposal, mut record) = admit(tables, cluster.time_ms, client, request)?;
    record.state = if matches!(request.body().action, Command::Action(Action::Withdraw { .. })) {
        ProposalState::Withdrawn
    } else {
        let vote = vote_of(client, request);
        record.voices.insert(client.key, vote);
        let ceremony = ceremonies::of_request(&record.request)?;
        if vote != Voice::Against && ceremony.is_some_and(|ceremony| ceremony.has(&client.key)) {
            let spoken = Spoken { request: signed.clone(), time_ms: cluster.time_ms };
            record.confirmations.insert(client.name.clone(), spoken);
        }
        state_after_vote(tables, &mut record, client, vote)?
    };
    let change = match record.state {
        ProposalState::Executed => execute(tables, cluster, cx.index, &record)?,
        ProposalState::Waiting => Change::ProposalWaiting { proposal },
        _ => Change::ProposalDropped { proposal },
    };
    tables.put(schema::proposal(&proposal), &record);
    Ok(change)
}

/// Executes a proposal as if it were requested now, except that it counts as approved and the request's expiry is
/// ignored.
fn execute(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    index: u64,
    record: &ProposalRecord,
) -> Result<Change, Stop> {
    let request = record.request.verify_command(&cluster.cluster)?;
    let Some(client) = stored_requester(tables, &record.client)? else {
        return Err(unknown_client(&request).into());
    };
    check_same_grantees(tables, &request.body().action, record.proposed_ms)?;
    check_right(tables, cluster.time_ms, &client, &request)?;
    log_key::admit(tables, &client, request.body())?;
    let change =
        Execution { cluster, index, client: &client, signed: &record.request, request: &request }.run(tables)?;
    ceremonies::begin(tables, record, &request)?;
    replacements::remember(tables, cluster.time_ms, record)?;
    Ok(change)
}

/// Refuses to give a group, a login role to broker, a second factor, an identity or a shared secret to a client that was
/// registered after `proposed_ms`. The approvals were meant for the client that had the name at that time.
fn check_same_grantees(tables: &impl Tables, command: &Command, proposed_ms: u64) -> Result<(), Stop> {
    let named: Vec<&Name> = match command {
        Command::Action(Action::AddToGroup { clients, .. }) => clients.iter().collect(),
        Command::Login(LoginCommand::PutRole { role, .. }) => role.brokers.iter().collect(),
        Command::Action(Action::AddCredential { client, .. })
        | Command::Client(ClientCommand::SetIdentity { name: client, .. })
        | Command::Secret(SecretCommand::Share { client, .. }) => vec![client],
        _ => Vec::new(),
    };
    for name in named {
        let client: Option<ClientRecord> = read(tables, &schema::client(name))?;
        if client.is_some_and(|client| client.added_ms > proposed_ms) {
            let message = format!("`{name}` is another client than when this was asked: ask again");
            return refuse(ErrorCode::WrongState, message);
        }
    }
    Ok(())
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
