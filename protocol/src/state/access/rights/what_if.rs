//! The decision that a hypothetical request would get.

use super::{Principal, SIGN, SecretAt};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::command::request::{Action, AsCommand, CREATING_ACTIONS, Command, IMPORT, ROTATE, RequestBody};
use crate::format::schema::replicated as schema;
use crate::model::origin::KeyOrigin;
use crate::model::secret::SecretPath;
use crate::state::access::policy::{Circumstances, Decision, KeyFacts, Subject, is_about_secret};
use crate::state::records::{self, ClientRecord};
use crate::state::rules::Rules;
use crate::state::{Stop, refuse, secrets, split_stop};

/// Answers [`Action::CheckPolicy`]: the decision for a given client, action, key and time, with the attributes of
/// `body`.
///
/// # Errors
/// Inner: `not_found` or `invalid_argument` for an unknown client, key or action, or a key argument that does not fit
/// the action. Outer: [`StoreFault`] when the store fails.
pub fn foresee(
    tables: &impl Tables,
    body: &RequestBody<impl AsCommand>,
) -> Result<Result<Decision, Refusal>, StoreFault> {
    let tables: &dyn Tables = tables;
    split_stop(find_decision(&Transaction::new(&tables), &body.widen()))
}

fn find_decision(tables: &Transaction<'_>, body: &RequestBody<Command>) -> Result<Decision, Stop> {
    let Command::Action(Action::CheckPolicy { client, action, key, at_ms }) = &body.action else {
        return refuse(ErrorCode::InvalidArgument, "the request is not a policy check");
    };
    let Some(client) = read::<ClientRecord>(tables, &schema::client(client))? else {
        return refuse(ErrorCode::NotFound, format!("there is no client `{client}`"));
    };
    let cluster = records::cluster(tables)?;
    let subject = match (Rules::of(cluster.state_version)?.policies.is_about_key(action), key) {
        (None, _) => return refuse(ErrorCode::InvalidArgument, format!("policies know no action `{action}`")),
        (Some(true), None) => {
            return refuse(ErrorCode::InvalidArgument, format!("`{action}` applies to a key: name one"));
        }
        (Some(false), Some(_)) => {
            return refuse(ErrorCode::InvalidArgument, format!("`{action}` applies to the cluster: do not name a key"));
        }
        (Some(false), None) => Subject::Cluster(cluster.name),
        // An import takes over the name of a key that never had a version.
        (Some(true), Some(name))
            if action == IMPORT && records::key_named(tables, name)?.is_none_or(|key| key.current.is_none()) =>
        {
            Subject::Key(KeyFacts::missing(name.clone()).with_origin(KeyOrigin::Imported))
        }
        (Some(true), Some(name)) => match KeyFacts::named(tables, name)? {
            KeyFacts { state: None, .. } if !CREATING_ACTIONS.contains(&action.as_str()) => {
                return refuse(ErrorCode::NotFound, format!("there is no key named `{name}`"));
            }
            key => Subject::Key(key),
        },
    };
    let mut circumstances = Circumstances { messages: 1, ..Circumstances::of(body, at_ms.unwrap_or(cluster.time_ms)) };
    // Assume that the messages have the key's payload type.
    let signs = match key {
        Some(name) if action == SIGN => records::key_named(tables, name)?,
        _ => None,
    };
    if let Some(key) = &signs {
        circumstances.payload = key.policy.content.name();
    }
    let path = body.context.get(PATH).map(String::as_str);
    let secret = path.filter(|_| is_about_secret(action)).map(SecretPath::new).transpose().map_err(Refusal::from)?;
    let record = secret.as_ref().map(|path| secrets::record(tables, path)).transpose()?.flatten();
    let secret = secret.as_ref().map(|path| SecretAt { path, record: record.as_ref(), time_ms: circumstances.time_ms });
    let principal = Principal::of(tables, &client)?;
    let mut decision = principal.case(tables, action, &subject, secret)?.decide_at(&circumstances, path);
    if let Some(implied) = implied_by_import(action, &subject) {
        decision = decision.and(principal.case(tables, implied, &subject, secret)?.decide_at(&circumstances, path));
    }
    Ok(decision)
}

/// The second action that an import needs: it creates a missing key, or rotates an existing one.
fn implied_by_import(action: &str, subject: &Subject) -> Option<&'static str> {
    match subject {
        Subject::Key(KeyFacts { state: None, .. }) if action == IMPORT => Some("create key"),
        Subject::Key(_) if action == IMPORT => Some(ROTATE),
        _ => None,
    }
}

/// The attribute of a policy check that holds the path of a secret or of a derived key.
const PATH: &str = "path";
