//! `symbolon session`.

use std::time::Duration;

use clap::Subcommand;
use symbolon_client::logins::SessionSelector;
use symbolon_client::{Client, Name};
use symbolon_protocol::error::Refusal;
use symbolon_protocol::identity::PublicKey;

use super::{fields, json};
use crate::cli::access::change;
use crate::cli::common::accessor::Accessor;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::enforcement::BARRIER_DEADLINE;
use crate::cli::common::out::{Done, usage};
use crate::cli::common::parse;

const ACCESSOR: Accessor =
    Accessor { for_file_token: "to withdraw it, remove it from that file on every agent, and reload them" };

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show who this client or session is, and its roles
    Show,
    /// Extend this session, as far as its login role allows
    Renew,
    /// End this session: log out
    End,
    /// List valid sessions
    List {
        /// Only sessions of this login role
        #[arg(long, value_parser = parse::name)]
        role: Option<Name>,
    },
    /// Revoke sessions, with their child tokens; their subjects can log in again
    Revoke {
        /// Id of one session, which is the accessor of a Vault token
        #[arg(required_unless_present = "role", conflicts_with_all = ["role", "subject"], value_parser = ACCESSOR)]
        id: Option<PublicKey>,
        /// Every session of this login role
        #[arg(long, value_parser = parse::name)]
        role: Option<Name>,
        /// Only sessions of this subject
        #[arg(long, requires = "role")]
        subject: Option<String>,
    },
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    let selector = match command {
        Command::Show => return show(context, &context.client(DEADLINE).await?).await,
        Command::Renew => return renew(context).await,
        Command::List { role } => return list(context, role.as_ref()).await,
        Command::End => None,
        Command::Revoke { id: Some(id), .. } => Some(SessionSelector::One(id)),
        Command::Revoke { role: Some(role), subject: Some(subject), .. } => {
            Some(SessionSelector::Subject(role, subject))
        }
        Command::Revoke { role: Some(role), .. } => Some(SessionSelector::Role(role)),
        Command::Revoke { .. } => return usage("no session is named", "give its id, or --role"),
    };
    let client = context.client(BARRIER_DEADLINE).await?;
    let (change, text) = match selector {
        Some(one @ SessionSelector::One(_)) => (client.revoke_sessions(one).await?, "the session is revoked"),
        Some(many) => (client.revoke_sessions(many).await?, "the sessions are revoked"),
        None => (client.end_session().await?, "the session has ended"),
    };
    change::changed(context, &client, &Name::new("sessions").map_err(Refusal::from)?, &change, text)
}

async fn renew(context: &Context) -> Done {
    let client = context.client(DEADLINE).await?;
    let Some(session) = client.caller().await?.session else {
        return usage("this identity is a client's, which does not expire", "select the profile of `symbolon login`");
    };
    client.renew_session(Duration::from_millis(session.ttl_ms)).await?;
    show(context, &client).await
}

pub(super) async fn show(context: &Context, client: &Client) -> Done {
    let caller = json::Caller::new(client.caller().await?);
    if context.out.is_json() {
        return context.out.json(&caller);
    }
    let grants: Vec<String> = caller.grants.iter().map(ToString::to_string).collect();
    let session = caller.session.as_ref();
    fields::print_fields(
        context,
        [
            ("name", caller.name),
            ("tenant", caller.tenant.unwrap_or_default()),
            ("roles", grants.join(", ")),
            ("groups", caller.groups.join(", ")),
            ("session", session.map(|one| one.id.clone()).unwrap_or_default()),
            (
                "ends",
                session.map(|one| format!("{}, with renewals {}", one.ends, one.renewable_until)).unwrap_or_default(),
            ),
        ],
    )
}

async fn list(context: &Context, role: Option<&Name>) -> Done {
    let mut sessions = context.client(DEADLINE).await?.sessions(role).await?;
    sessions.sort_by_key(|session| session.opened_ms);
    let sessions: Vec<_> = sessions.iter().map(json::Session::new).collect();
    if context.out.is_json() {
        return context.out.json(&json::Sessions { sessions });
    }
    print_table(context, sessions)
}

/// The last column is there only for delegated sessions.
pub(super) fn print_table(context: &Context, sessions: Vec<json::Session>) -> Done {
    let mut headings = vec!["ID", "LOGIN ROLE", "SUBJECT", "OPENED", "ENDS"];
    headings.extend(sessions.iter().any(|one| one.delegated.is_some()).then_some("ACL POLICIES"));
    let row = |one: json::Session| {
        let ends = match one.renewable_until.as_str() {
            json::NO_END => format!("{}, no end if renewed", one.ends),
            _ => one.ends,
        };
        let mut row = vec![one.id, one.login_role.unwrap_or_default(), one.subject, one.opened, ends];
        row.extend(one.delegated.map(|delegated| delegated.policies.join(", ")));
        row
    };
    context.out.table(&headings, sessions.into_iter().map(row).collect())
}
