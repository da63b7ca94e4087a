//! The log key, which signs checkpoints of the history and nothing for clients.

use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{KeyId, Name};
use crate::base::identity::PublicKey;
use crate::base::table::{StoreFault, Tables};
use crate::command::request::{Action, Command, CreateKey, KeyPolicy, Planned, RequestBody, Role};
use crate::format::v1::key::Purpose;
use crate::format::v1::payload::ContentRule;
use crate::model::roster::RosterPlan;
use crate::state::records::{self, ClientRecord, KeyRecord};
use crate::state::{Stop, refuse};

/// The name of the log key. It is reserved for that key, which cannot have another.
pub const LOG_KEY: &str = "audit-log";

/// The minimum threshold of a log key with this many holders. Any two signing sets then overlap in more than f =
/// (holders - 1) / 3 nodes, and so in an honest one.
#[must_use]
pub const fn least_threshold(holders: usize) -> usize {
    let byzantine = holders.saturating_sub(1) / 3;
    (holders + byzantine) / 2 + 1
}

/// The log key, if it has been created.
///
/// # Errors
/// [`StoreFault`] when it cannot be read.
pub fn log_key(tables: &impl Tables) -> Result<Option<KeyRecord>, StoreFault> {
    // The constant is a valid name.
    Name::new(LOG_KEY).map_or(Ok(None), |name| records::key_named(tables, &name))
}

/// Enforces the additional rules for the log key. The ordinary permission check has already passed.
pub(crate) fn admit(tables: &impl Tables, client: &ClientRecord, body: &RequestBody<Command>) -> Result<(), Stop> {
    if let Some(create) = body.action.creates_key() {
        return admit_creation(client, body.purpose, &create);
    }
    let action = match &body.action {
        Command::Action(action) => action,
        Command::Deletion(_) if is_log_key(tables, body.key)? => return refuse_withdrawal(),
        _ => return Ok(()),
    };
    let plan = match action {
        _ if !is_log_key(tables, body.key)? => return Ok(()),
        Action::RotateKey { plan, expires_ms } => check_no_expiry(*expires_ms).map(|()| Some(plan))?,
        Action::ReshareKey { plan, .. } => Some(plan),
        Action::ScheduleKey { planned: Planned::Refresh, .. } => return Ok(()),
        Action::SuspendKey | Action::RevokeKey { .. } | Action::DestroyKey { .. } | Action::ScheduleKey { .. } => {
            return refuse_withdrawal();
        }
        Action::SetKeyPolicy { policy } => check_policy(policy).map(|()| None)?,
        _ => return Ok(()),
    };
    check_administrator(client)?;
    plan.map_or(Ok(()), check_plan)
}

/// Checks that a new key has the log key's name exactly if it has that purpose, and then that it follows the log key's
/// rules.
fn admit_creation(client: &ClientRecord, purpose: Purpose, create: &CreateKey<'_>) -> Result<(), Stop> {
    let is_named = create.name.as_str() == LOG_KEY;
    if is_named != (purpose == Purpose::Checkpoint) {
        let message =
            format!("the name `{LOG_KEY}` is reserved for the key that signs the history, which can have no other");
        return refuse(ErrorCode::InvalidArgument, message);
    }
    if !is_named {
        return Ok(());
    }
    check_policy(create.policy)?;
    check_no_expiry(create.expires_ms)?;
    check_administrator(client)?;
    check_plan(create.plan)
}

fn refuse_withdrawal() -> Result<(), Stop> {
    let message = "the key that signs the history cannot be withdrawn: replace it with `symbolon key rotate`";
    refuse(ErrorCode::WrongState, message)
}

fn check_administrator(client: &ClientRecord) -> Result<(), Stop> {
    if !client.grants.iter().any(|grant| grant.role == Role::Admin) {
        let message = format!("client `{}` may not do this with key `{LOG_KEY}`: it has no role `admin`", client.name);
        return refuse(ErrorCode::PermissionDenied, message);
    }
    Ok(())
}

/// Verifiers must be given a new log key before it is used, so its policy may neither rotate it nor end its use
/// automatically.
fn check_policy(policy: &KeyPolicy) -> Result<(), Stop> {
    let ends = policy.max_age_ms.is_some() || policy.grace_ms.is_some();
    let has_limits = ends || policy.uses.is_some() || policy.rate.is_some();
    let is_plain = policy.class.is_none() && policy.content == ContentRule::Raw;
    if policy.rotate_every_ms.is_none() && !has_limits && is_plain {
        return Ok(());
    }
    refuse(
        ErrorCode::InvalidArgument,
        format!(
            "key `{LOG_KEY}` cannot have automatic rotation, a maximum age, a grace period, a use or rate limit, \
             a class or a payload rule"
        ),
    )
}

fn check_no_expiry(expires_ms: Option<u64>) -> Result<(), Stop> {
    expires_ms.map_or(Ok(()), |_| refuse(ErrorCode::InvalidArgument, format!("key `{LOG_KEY}` does not expire")))
}

fn check_plan(plan: &RosterPlan) -> Result<(), Stop> {
    let holders = plan.roster.len();
    let least = least_threshold(plan.roster.len());
    if plan.threshold.get() >= least {
        return Ok(());
    }
    let message = format!("key `{LOG_KEY}` needs a threshold of at least {least} with {holders} holders");
    refuse(ErrorCode::InvalidArgument, message)
}

fn is_log_key(tables: &impl Tables, key: Option<KeyId>) -> Result<bool, StoreFault> {
    Ok(key.is_some() && log_key(tables)?.map(|record| record.id) == key)
}

/// Checks that a request for a log key signature comes from a member. Each holder decides for itself what it signs.
///
/// # Errors
/// Inner: `permission_denied`. Outer: [`StoreFault`] when the state cannot be read.
pub fn asked_by_member(tables: &impl Tables, body: &RequestBody) -> Result<Result<(), Refusal>, StoreFault> {
    check_member(tables, &body.client)
}

pub(crate) fn check_member(tables: &impl Tables, identity: &PublicKey) -> Result<Result<(), Refusal>, StoreFault> {
    if records::members(tables)?.values().any(|member| member.key == *identity) {
        return Ok(Ok(()));
    }
    let message = format!("key `{LOG_KEY}` signs the history and nothing that a client asks for");
    Ok(Err(Refusal::new(ErrorCode::PermissionDenied, message)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_log_key_does_not_come_by_itself() {
        assert!(check_policy(&KeyPolicy::default()).is_ok());
        assert!(check_policy(&KeyPolicy { rotate_every_ms: Some(u64::MAX), ..KeyPolicy::default() }).is_err());
        assert!(check_policy(&KeyPolicy { max_age_ms: Some(u64::MAX), ..KeyPolicy::default() }).is_err());
        assert!(check_policy(&KeyPolicy { grace_ms: Some(u64::MAX), ..KeyPolicy::default() }).is_err());
    }

    #[test]
    fn two_quorums_share_more_than_the_liars() {
        for holders in 2..=15 {
            let least = least_threshold(holders);
            let byzantine = (holders - 1) / 3;
            assert!(2 * least > holders + byzantine && least + byzantine <= holders, "{holders}");
        }
        assert_eq!([2, 3, 4, 5, 6, 7].map(least_threshold), [2, 2, 3, 4, 4, 5]);
    }
}
