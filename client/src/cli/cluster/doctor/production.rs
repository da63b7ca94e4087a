//! The steps that a production cluster needs, and that a client can check (`docs/operating/monitoring.md`).
//!
//! A step is here if keys, data, the history or control of the cluster can be lost without it, wherever the cluster runs.
//! What depends on the site is [recommended](super::hosts), or left to `report compliance`.

use std::collections::BTreeMap;

use symbolon_client::backup::{Backlog, BackupStatus};
use symbolon_client::describe::compliance::Access;
use symbolon_client::settings::Setting;
use symbolon_client::{Client, Name, now_ms};
use symbolon_protocol::backup::WINDOW_MS;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::state::log_key::LOG_KEY;
use symbolon_protocol::state::records::STATE_VERSION;
use symbolon_protocol::state::view::{Check, Level};

use super::shutting_out::{Gap, People};
use crate::cli::backup::status::BEHIND_MS;
use crate::cli::cluster::settings::not_included;
use crate::cli::common::keys;
use crate::cli::common::out::{Done, Stop, first_of};
use crate::cli::common::parse::rfc3339;
use crate::cli::keys::deletion_wait;

const AS_AUDITOR: &str = "run `symbolon doctor` as an administrator, or as an auditor on '*' whom no policy restricts";

/// What a check found.
enum Verdict {
    Done(String),
    Open { detail: String, advice: String },
}

fn done(detail: impl Into<String>) -> Verdict {
    Verdict::Done(detail.into())
}

fn open(detail: impl Into<String>, advice: impl Into<String>) -> Verdict {
    Verdict::Open { detail: detail.into(), advice: advice.into() }
}

/// Every step, in the order in which to take them. One that cannot be checked is a warning too.
pub(super) async fn checks(client: &Client, key_limit: usize) -> Vec<Check> {
    let members = client.list_members().await.map(|_| client.members());
    let backups = client.backup_status(key_limit).await;
    let members = || members.as_ref().map_err(|error| Stop::from(error.clone()));
    let backups = || backups.as_ref().map_err(|error| Stop::from(error.clone()));
    let service = |status: &BackupStatus| backup_service(status.backlog, now_ms());
    vec![
        check("state_version", state_version(client).await),
        check("voters", members().map(|known| voters(known.voters().len()))),
        check("administrators", members().map(|known| administrators(known.administrators.len()))),
        check("operator", members().map(|known| operators(known.operators.len()))),
        check("restore", restore(client).await),
        check("log_key", log_key(client).await),
        check("custodians", backups().map(custodians)),
        check("backup_service", backups().map(service)),
        check("recommended_settings", settings(client).await),
        check("key_backups", backups().map(key_backups)),
        check("deletion_wait", deletion_waits(client, key_limit).await),
        check("shutting_out", shutting_out(client).await),
        check("visibility", visibility(client).await),
    ]
}

fn check(name: &str, verdict: Done<Verdict>) -> Check {
    let warning = |detail: String, advice: &str| Check::new(name, Level::Warning, detail, advice);
    match verdict {
        Ok(Verdict::Done(detail)) => Check::ok(name, detail),
        Ok(Verdict::Open { detail, advice }) => warning(detail, &advice),
        Err(Stop::Error(error)) => {
            let advice = if error.code() == ErrorCode::PermissionDenied { AS_AUDITOR } else { error.hint() };
            warning(format!("cannot tell: {error}"), advice)
        }
        Err(Stop::Gone | Stop::Told(_)) => warning("cannot tell".to_owned(), ""),
    }
}

async fn state_version(client: &Client) -> Done<Verdict> {
    let version = client.state_version().await?;
    if version >= STATE_VERSION {
        return Ok(done(format!("state version {version}")));
    }
    Ok(open(
        format!("the cluster is at state version {version}, and lacks the protections of version {STATE_VERSION}"),
        format!(
            "once every node is upgraded, run `symbolon cluster upgrade --to {}`; that cannot be undone",
            version + 1
        ),
    ))
}

fn voters(count: usize) -> Verdict {
    match count {
        3.. => done(format!("{count} voters")),
        _ => open(
            "with fewer than three voters, the loss of one stops the cluster",
            "initialise another node, and run `symbolon member add ENROLMENT --id NUMBER`",
        ),
    }
}

fn administrators(count: usize) -> Verdict {
    match count {
        2.. => done(format!("{count} administrators")),
        _ => open(
            "there is one administrator: if that identity is lost, so is control of the cluster",
            "run `symbolon client add NAME --public-key FILE.pub --role admin`",
        ),
    }
}

fn operators(count: usize) -> Verdict {
    match count {
        0 => open(
            "there is no operator, so only an administrator can replace a node",
            "run `symbolon client add NAME --public-key FILE.pub --role operator`",
        ),
        _ => done("an operator can replace nodes"),
    }
}

async fn restore(client: &Client) -> Done<Verdict> {
    let left = match client.restore_steps().await {
        // The nodes tell auditors that a restore is incomplete.
        Err(error) if error.code() == ErrorCode::PermissionDenied => {
            let problems = client.health().await?.problems;
            problems.iter().any(|problem| problem.code == "restore_incomplete")
        }
        steps => steps?.is_some_and(|steps| !steps.open.is_empty()),
    };
    Ok(match left {
        true => {
            open("a restore has left steps to do", "`symbolon restore status` lists them, with the command for each")
        }
        false => done("no restore has left anything to do"),
    })
}

async fn log_key(client: &Client) -> Done<Verdict> {
    match client.peek_key(&Name::new(LOG_KEY).map_err(Refusal::from)?).await {
        Ok(key) if key.view.current.is_some() => Ok(done("the history is signed")),
        Err(error) if error.code() != ErrorCode::NotFound => Err(error.into()),
        Ok(_) | Err(_) => Ok(open("there is no log key, so nothing signs the history", "run `symbolon audit init`")),
    }
}

fn custodians(status: &BackupStatus) -> Verdict {
    match &status.overview.custody {
        Some(record) => done(format!("{} custodians", record.current.custodians.len())),
        None => open(
            "there are no custodians, so no key can be backed up",
            "each runs `symbolon custodian new NAME`; then run `symbolon custodian set --threshold 2 FILE...`",
        ),
    }
}

fn backup_service(backlog: Option<Backlog>, now_ms: u64) -> Verdict {
    const CHECK: &str = "check that `symbolon backup run` runs, and read its warnings";
    let Some(backlog) = backlog else {
        return open(
            "no backup service has run",
            "run `symbolon client add NAME --public-key FILE.pub --role backup`, and as that client \
             `symbolon backup run --dir FOLDER`",
        );
    };
    if let Some(oldest_ms) = backlog.oldest_ms.filter(|oldest_ms| oldest_ms.saturating_add(BEHIND_MS) < now_ms) {
        return open(format!("no backup holds the changes since {}", rfc3339(oldest_ms)), CHECK);
    }
    match backlog.written_ms {
        None => open("the backup service has not written yet", CHECK),
        // Even in an idle cluster, a service writes whenever it renews its session.
        Some(written_ms) if written_ms.saturating_add(WINDOW_MS) < now_ms => {
            open(format!("the backup service has not written since {}", rfc3339(written_ms)), CHECK)
        }
        Some(written_ms) => done(format!("the backup service last wrote at {}", rfc3339(written_ms))),
    }
}

async fn settings(client: &Client) -> Done<Verdict> {
    let enabled = client.settings().await?;
    let off = Setting::ALL.iter().filter(|setting| setting.is_recommended() && !enabled.contains(*setting));
    Ok(match Vec::from_iter(off.map(|setting| setting.name())).as_slice() {
        [] => done("every recommended setting is on"),
        names => open(
            format!("these settings are off: {}", names.join(", ")),
            "`symbolon cluster settings` says what they do, and `symbolon cluster settings --recommended` enables them",
        ),
    })
}

fn key_backups(status: &BackupStatus) -> Verdict {
    let left_out = not_included(status);
    let unwritten = status.exposures.iter().filter(|(_, key)| !key.is_excluded && !key.unwritten.is_empty());
    let unwritten = Vec::from_iter(unwritten.map(|(name, _)| name));
    if status.overview.is_restoring {
        open("a restore is unfinished", "`symbolon restore status` says what is left")
    } else if !left_out.is_empty() {
        open(
            format!("not included in backups: {}", first_of(left_out.iter())),
            "run `symbolon backup include KEY`; for a key that may be lost, follow that with `symbolon backup exclude KEY`",
        )
    } else if !unwritten.is_empty() {
        open(
            format!("included, but not written yet: {}", first_of(unwritten.iter())),
            "`symbolon backup status` says what each waits for",
        )
    } else if status.overview.next.is_some() {
        partly_examined()
    } else {
        done("every key has a backup, or is excluded by choice")
    }
}

async fn deletion_waits(client: &Client, key_limit: usize) -> Done<Verdict> {
    let found = keys::some(client, &BTreeMap::new(), |_| true, (None, Some(key_limit))).await?;
    Ok(match deletion_wait::lacking(client, &found).await?.as_slice() {
        [] if found.len() == key_limit => partly_examined(),
        [] => done("every key waits a day or more before deletion"),
        names => open(
            format!("can be erased in less than a day: {}", first_of(names.iter())),
            "run `symbolon key policy --all --min-deletion-wait 7d`",
        ),
    })
}

/// Whether, under dual control, the others can shut out any one stolen administrator or approver.
async fn shutting_out(client: &Client) -> Done<Verdict> {
    let people = People::read(client).await?;
    if !people.has_dual_control()? {
        return Ok(done("there is no dual control, so any administrator can remove another at once"));
    }
    if !client.settings().await?.contains(&Setting::ClientSuspension) {
        return Ok(open(
            "a stolen administrator could veto its own removal, and remove the approvers",
            "run `symbolon cluster settings --enable client-suspension`",
        ));
    }
    Ok(match people.gap()? {
        None => done("the others can remove each administrator and approver"),
        Some(Gap::Alone { administrator, action }) => open(
            format!("{administrator} may `{action}` alone, so a thief could shut the others out first"),
            "require an approval for it, as `symbolon report compliance --print-policy` does",
        ),
        Some(Gap::Needed(client)) => open(
            format!("{client} cannot be removed without its own help"),
            "add an administrator, or an approver with `symbolon group add GROUP CLIENT`",
        ),
    })
}

fn partly_examined() -> Verdict {
    open("cannot tell: only the first keys were examined", "`symbolon doctor --production` examines all")
}

/// Whether the other checks have seen every key, in the current state.
async fn visibility(client: &Client) -> Done<Verdict> {
    let access = Access::read(client).await?;
    Ok(match Vec::from_iter(access.caveats()).as_slice() {
        [] => done("this client sees every key"),
        caveats => open(format!("cannot tell: {}", caveats.join("; ")), AS_AUDITOR),
    })
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use symbolon_protocol::wire::{decode, encode};

    use super::*;

    #[test]
    fn a_service_counts_as_stopped_once_a_change_or_its_session_is_overdue() {
        // Another crate can get a backlog only by decoding one.
        let idle: Backlog = decode(&encode(&((0_u64, None::<u64>), (Some(0_u64), 0_u64)))).unwrap();
        let runs = |backlog, now_ms| matches!(backup_service(Some(backlog), now_ms), Verdict::Done(_));
        assert_eq!([WINDOW_MS, WINDOW_MS + 1].map(|now_ms| runs(idle, now_ms)), [true, false]);
        let mut behind = idle;
        behind.oldest_ms = Some(0);
        assert_eq!([BEHIND_MS, BEHIND_MS + 1].map(|now_ms| runs(behind, now_ms)), [true, false]);
        let mut begun = idle;
        begun.written_ms = None;
        assert!(!runs(begun, 0));
    }
}
