//! `symbolon key policy --all`: a minimum waiting time before deletion for every key.
//!
//! Each key takes a request of its own, and no plan is kept: a second run finds what is left.

use std::cmp::min_by_key;
use std::collections::BTreeMap;
use std::time::Duration;

use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use symbolon_client::{Client, Error, Name, VerifiedKey};
use symbolon_protocol::date::DAY_MS;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{Digest, KeyId};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::limits::DESTROY_WAIT_MS;
use symbolon_protocol::request::{Command, DeletionCommand};

use super::json;
use crate::cli::access::approvers;
use crate::cli::common::context::{Context, DEADLINE, is_outage};
use crate::cli::common::out::{Done, Stop, usage};
use crate::cli::common::{keys, parse};

const CONCURRENT_READS: usize = 16;

/// Where a key stands.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Pending,
    Changed,
    Skipped(String),
    Waiting(Digest),
    Failed(Error),
}

/// A waiting time that this client has asked for, and that waits for approvals.
#[derive(Clone, Copy)]
struct Proposed {
    digest: Digest,
    wait_ms: u64,
}

/// The keys among `keys` that can be erased in less than a day, which is too soon for somebody to notice.
pub(crate) async fn lacking<'a>(client: &Client, keys: &'a [VerifiedKey]) -> Result<Vec<&'a Name>, Error> {
    let steps = plan(client, keys, DAY_MS).await?;
    Ok(keys.iter().zip(steps).filter(|(_, step)| *step == Step::Pending).map(|(key, _)| &key.view.name).collect())
}

pub(super) async fn raise_all(context: &Context, wait_ms: u64, is_dry_run: bool) -> Done {
    if !(1..=DESTROY_WAIT_MS).contains(&wait_ms) {
        return usage("with --all, --min-deletion-wait must be above 0s and at most 365d", "give a time such as 7d");
    }
    let client = context.client(DEADLINE).await?;
    if !client.supports_deletion().await? {
        return usage("waiting times need state version 3", "raise it with `symbolon cluster upgrade` first");
    }
    let keys = keys::all(&client.with_confirmed_lists(), &BTreeMap::new(), None).await?;
    let mut steps = plan(&client, &keys, wait_ms).await?;
    let mut proposed = proposed(&client).await;
    for (key, step) in keys.iter().zip(&mut steps).filter(|(_, step)| **step == Step::Pending) {
        *step = match proposed.get(&key.view.id) {
            Some(earlier) if earlier.wait_ms >= wait_ms => {
                if !is_dry_run {
                    client.justify_earlier(earlier.digest).await;
                }
                Step::Waiting(earlier.digest)
            }
            // Approved after this one, it would shorten the time.
            Some(Proposed { digest, .. }) => Step::Failed(Error::new(
                ErrorCode::WrongState,
                format!("a shorter time waits for approvals: run `symbolon approval withdraw {digest}`"),
            )),
            None if is_dry_run => Step::Pending,
            None => raise(&client, key, wait_ms, &mut proposed).await.unwrap_or_else(Step::Failed),
        };
        if matches!(step, Step::Failed(error) if is_outage(error)) {
            break;
        }
    }
    print(context, &keys, &steps)?;
    if is_dry_run { Ok(()) } else { conclude(context, &steps) }
}

/// A step for each key: pending if its waiting time is shorter than this.
async fn plan(client: &Client, keys: &[VerifiedKey], wait_ms: u64) -> Result<Vec<Step>, Error> {
    stream::iter(keys).map(|key| examine(client, key, wait_ms)).buffered(CONCURRENT_READS).try_collect().await
}

async fn examine(client: &Client, key: &VerifiedKey, wait_ms: u64) -> Result<Step, Error> {
    if key.view.is_log_key() {
        return Ok(Step::Skipped("the log key cannot be deleted".to_owned()));
    }
    // A waiting time would postpone an erasure whose date was already given.
    let is_gone = |state| matches!(state, KeyState::Destroying | KeyState::Destroyed | KeyState::Failed);
    if key.view.versions.iter().all(|version| is_gone(version.state)) {
        return Ok(Step::Skipped("it is deleted, or was never generated".to_owned()));
    }
    if key.view.current.is_none() {
        return Ok(Step::Skipped("its first version is not finished".to_owned()));
    }
    Ok(match own_wait_ms(client, key).await? {
        own_ms if own_ms < wait_ms => Step::Pending,
        own_ms => Step::Skipped(format!("it already waits {}", parse::format_duration(own_ms))),
    })
}

async fn own_wait_ms(client: &Client, key: &VerifiedKey) -> Result<u64, Error> {
    Ok(client.deletion_status(key).await?.rules.min_wait_ms)
}

/// For each key, the shortest time: that proposal may be approved last.
async fn proposed(client: &Client) -> BTreeMap<KeyId, Proposed> {
    let mut found = BTreeMap::new();
    for proposal in approvers::own_waiting(client).await {
        if let Command::Deletion(DeletionCommand::SetRules { min_wait_ms: Some(wait_ms), companion, .. }) =
            proposal.body.action
        {
            for key in proposal.body.key.into_iter().chain(companion) {
                let proposed = Proposed { digest: proposal.digest, wait_ms };
                let shortest = found.entry(key).or_insert(proposed);
                *shortest = min_by_key(*shortest, proposed, |one| one.wait_ms);
            }
        }
    }
    found
}

async fn raise(
    client: &Client,
    key: &VerifiedKey,
    wait_ms: u64,
    proposed: &mut BTreeMap<KeyId, Proposed>,
) -> Result<Step, Error> {
    // It was changed since the plan, as a companion is with its key.
    if own_wait_ms(client, key).await? >= wait_ms {
        return Ok(Step::Changed);
    }
    // The request sets the companion's time too, which must not become shorter.
    let companion = client.companion_of(&key.view.name).await?;
    let wait_ms = match &companion {
        Some(companion) => wait_ms.max(own_wait_ms(client, companion).await?),
        None => wait_ms,
    };
    let Err(error) = client.set_deletion_rules(&key.view.name, None, Some(Duration::from_millis(wait_ms))).await else {
        return Ok(Step::Changed);
    };
    let digest = error.proposal().ok_or(error)?;
    proposed.extend(companion.map(|companion| (companion.view.id, Proposed { digest, wait_ms })));
    Ok(Step::Waiting(digest))
}

impl Step {
    fn json(&self, key: &Name) -> json::DeletionWait {
        let entry = |state, reason| json::DeletionWait { key: key.to_string(), state, reason, proposal: None };
        match self {
            Self::Pending => entry("pending", None),
            Self::Changed => entry("changed", None),
            Self::Skipped(reason) => entry("skipped", Some(reason.clone())),
            Self::Waiting(digest) => json::DeletionWait {
                proposal: Some(digest.to_string()),
                ..entry("waiting", Some(format!("for approvals of {digest}")))
            },
            Self::Failed(error) => entry("failed", Some(format!("{}: {error}", error.code()))),
        }
    }
}

fn print(context: &Context, keys: &[VerifiedKey], steps: &[Step]) -> Done {
    let keys = Vec::from_iter(keys.iter().zip(steps).map(|(key, step)| step.json(&key.view.name)));
    if context.out.is_json() {
        return context.out.json(&json::DeletionWaits { keys });
    }
    let count = |state: &str| format!("{} {state}", keys.iter().filter(|key| key.state == state).count());
    let counts = ["changed", "skipped", "pending", "waiting", "failed"].map(count).join(", ");
    let rows = keys.into_iter().map(|key| vec![key.key, key.state.to_owned(), key.reason.unwrap_or_default()]);
    context.out.table(&["KEY", "WAITING TIME", "REASON"], rows.collect())?;
    context.out.line(&counts)
}

/// Fails unless every key has its waiting time.
fn conclude(context: &Context, steps: &[Step]) -> Done {
    let failure = steps.iter().find_map(|step| if let Step::Failed(error) = step { Some(error.code()) } else { None });
    // A client may have only so many proposals, so further keys fail until those are approved.
    let code = if steps.iter().any(|step| matches!(step, Step::Waiting(_))) {
        context.out.note("approvers find the proposals with `symbolon approval list`");
        Some(ErrorCode::ApprovalNeeded)
    } else {
        failure
    };
    if failure.is_some() {
        context.out.note("run the same command again to continue: what is changed stays so");
    }
    code.map_or(Ok(()), |code| Err(Stop::Told(code.row().exit)))
}
