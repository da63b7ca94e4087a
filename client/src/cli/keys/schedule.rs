//! `symbolon key schedule`: what is to happen to keys at a time.

use std::collections::BTreeMap;

use clap::ValueEnum;
use symbolon_client::{Name, Planned, now_ms};
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::request::VersionSelector;
use symbolon_protocol::state::view::{KeyView, ScheduledView};

use super::json;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::keys;
use crate::cli::common::out::{Done, usage};
use crate::cli::common::parse::{self, When};

/// What can be scheduled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum What {
    /// Create the next version
    Rotate,
    /// Refresh the holders' shares
    Refresh,
    /// Refuse every use of the key until it is resumed
    Suspend,
    /// Revoke a key permanently
    Revoke,
    /// Erase all shares of versions that are revoked or expired by then
    Destroy,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Schedule {
    /// Name of the key [default: list scheduled actions for all keys]
    #[arg(value_parser = parse::name)]
    key: Option<Name>,
    /// Action to schedule [default: list scheduled actions]
    #[arg(value_enum, requires = "at")]
    what: Option<What>,
    /// Time to run: 2027-01-31, 2027-01-31T12:00:00Z or a duration such as 90d
    #[arg(long, value_name = "TIME", value_parser = parse::when, requires = "what")]
    at: Option<When>,
    /// Key version [default: the action's own default]
    #[arg(long, value_parser = parse::version, requires = "what")]
    version: Option<KeyVersion>,
    /// For revoke: the reason
    #[arg(long, value_name = "TEXT", requires = "what")]
    reason: Option<String>,
    /// For destroy: repeat the key name to confirm
    #[arg(long, value_name = "KEY", value_parser = parse::name, requires = "what")]
    confirm: Option<Name>,
    /// Cancel the scheduled action with this number
    #[arg(long, value_name = "NUMBER", requires = "key", conflicts_with = "what")]
    cancel: Option<u32>,
}

pub(crate) async fn run(context: &Context, args: Schedule) -> Done {
    let Some(key) = args.key else { return list(context, None).await };
    if let Some(number) = args.cancel {
        let request = context.client(DEADLINE).await?.cancel_schedule(&key, number).await?;
        if context.out.is_json() {
            return context.out.json(&json::Unscheduled {
                key: key.to_string(),
                number,
                request_id: request.to_string(),
            });
        }
        return context.out.line(&format!("action {number} of key {key} is called off"));
    }
    let (Some(what), Some(at)) = (args.what, args.at) else { return list(context, Some(&key)).await };
    let planned = planned(what, args.reason, args.confirm)?;
    let name = planned.name();
    let at_ms = at.at_ms(now_ms());
    let (number, request) = context.client(DEADLINE).await?.schedule_key(&key, args.version, at_ms, planned).await?;
    if context.out.is_json() {
        let at = parse::rfc3339(at_ms);
        let key = key.to_string();
        let request_id = request.to_string();
        return context.out.json(&json::ScheduledNow { key, number, action: name, at, request_id });
    }
    context.out.line(&format!("key {key}: {name} at {}, action {number}", parse::rfc3339(at_ms)))
}

fn planned(what: What, reason: Option<String>, confirm: Option<Name>) -> Done<Planned> {
    match (what, reason, confirm) {
        (What::Rotate, None, None) => Ok(Planned::Rotate),
        (What::Refresh, None, None) => Ok(Planned::Refresh),
        (What::Suspend, None, None) => Ok(Planned::Suspend),
        (What::Revoke, Some(reason), None) => Ok(Planned::Revoke { reason }),
        (What::Destroy, None, Some(confirm)) => Ok(Planned::Destroy { confirm }),
        (What::Revoke, None, _) => usage("a revocation requires a reason", "add --reason TEXT"),
        (What::Destroy, _, None) => {
            usage("the destruction is not confirmed", "type the name of the key with --confirm KEY")
        }
        _ => {
            usage("--reason is for revoke, --confirm for destroy", "omit the option that does not apply to this action")
        }
    }
}

async fn list(context: &Context, key: Option<&Name>) -> Done {
    let client = context.client(DEADLINE).await?;
    let found = match key {
        Some(key) => vec![client.peek_key(key).await?],
        None => keys::all(&client, &BTreeMap::new(), None).await?,
    };
    let all = || found.iter().flat_map(|key| key.view.schedules.iter().map(move |action| (&key.view, action)));
    if context.out.is_json() {
        let actions = all().map(|(key, action)| json::ScheduledAction::new(&key.name, action)).collect();
        return context.out.json(&json::ScheduledActions { actions });
    }
    let mut rows: Vec<(&KeyView, &ScheduledView)> = all().collect();
    rows.sort_by_key(|(_, action)| action.at_ms);
    let rows = rows.into_iter().map(|(key, action)| {
        vec![
            key.name.to_string(),
            action.number.to_string(),
            action.planned.name().to_owned(),
            version(action.version),
            parse::rfc3339(action.at_ms),
            by(action),
        ]
    });
    context.out.table(&["KEY", "NUMBER", "ACTION", "VERSION", "AT", "BY"], rows.collect())
}

fn version(selector: VersionSelector) -> String {
    match selector {
        VersionSelector::Active => "active".to_owned(),
        VersionSelector::All => "all".to_owned(),
        VersionSelector::Number(number) => number.to_string(),
    }
}

fn by(action: &ScheduledView) -> String {
    action.client.as_ref().map_or_else(|| "a client that was removed: nothing will happen".to_owned(), Name::to_string)
}

/// What `key show` says of a scheduled action.
pub(super) fn describe(action: &ScheduledView) -> String {
    let at = parse::rfc3339(action.at_ms);
    let name = action.planned.name();
    format!("{name} at {at}, action {}, wanted by {}", action.number, by(action))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_an_action_takes_is_asked_for() {
        let reason = || Some("old".to_owned());
        let name = || Name::new("release").ok();
        assert!(matches!(planned(What::Revoke, reason(), None), Ok(Planned::Revoke { .. })));
        assert!(matches!(planned(What::Destroy, None, name()), Ok(Planned::Destroy { .. })));
        assert!(planned(What::Revoke, None, None).is_err() && planned(What::Destroy, None, None).is_err());
        assert!(planned(What::Rotate, reason(), None).is_err() && planned(What::Suspend, None, name()).is_err());
    }
}
