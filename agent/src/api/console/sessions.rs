//! The page of sessions, and of the login roles that open them.

use symbolon_client::describe::time::format_duration;
use symbolon_client::logins::{LoginRole, LoginRoleRecord, Owner, Session};
use symbolon_client::{Client, Error};
use symbolon_protocol::identity::PublicKey;

use super::cell::{Cell, client_link, code, lines, moment, optional, owner_link, text};
use super::form::Field;
use super::page::{Page, ROWS, Section};
use super::query::Query;

/// Few, since a node's answer holds only some.
const ROLES_SHOWN: usize = 30;

pub(super) async fn page(client: &Client, query: &Query) -> Page {
    let after = query.get("roles-after").unwrap_or_default().to_owned();
    let (sessions, roles) = tokio::join!(sessions(client, query), client.login_roles_after(after, ROLES_SHOWN));
    let names = roles.iter().flatten().map(|record| &record.role.name);
    let form = vec![Field::text(query, "role", "Login role").suggesting(names)];
    let sections = vec![
        Section::of("Valid sessions", sessions, |heading, sessions| session_table(heading, &sessions, query)),
        Section::of("Login roles", roles, |heading, roles| role_table(heading, &roles, query)),
    ];
    Page::new(client, "Sessions", sections).with_form("Search", form)
}

async fn sessions(client: &Client, query: &Query) -> Result<Vec<Session>, Error> {
    let after = query.parsed("after", "a session's id", |text| text.parse::<PublicKey>().ok())?;
    client.sessions_after(query.name("role")?.as_ref(), after, ROWS).await
}

fn session_table(heading: &'static str, sessions: &[Session], query: &Query) -> Section {
    let row = |session: &Session| {
        let subject = match &session.owner {
            Owner::Subject { subject, .. } => text(subject),
            Owner::Client { name, .. } => client_link(name),
            Owner::Delegate(delegate) => owner_link(delegate.label(), &delegate.owner),
            other => text(other.label()),
        };
        [
            subject,
            optional(session.owner.role()),
            moment(session.opened_ms),
            moment(session.ends_ms),
            session.limit().map_or_else(|| text("no end"), moment),
            code(session.identity),
        ]
    };
    let columns = &["Subject", "Login role", "Opened", "Ends", "Renewable until", "Id"];
    let last = sessions.get(ROWS - 1).filter(|_| sessions.len() > ROWS);
    Section::table(heading, columns, sessions.iter().take(ROWS).map(row), "None.")
        .with((!sessions.is_empty()).then(|| text("`symbolon session revoke ID` ends one.")))
        .with(last.map(|last| query.link("Next page", "/sessions", ("after", &last.identity.to_string()))))
}

fn role_table(heading: &'static str, roles: &[LoginRoleRecord], query: &Query) -> Section {
    let row = |LoginRoleRecord { role, .. }: &LoginRoleRecord| {
        let groups = role.groups.iter().map(|group| format!("in group {group}"));
        let tenant = role.tenant.iter().map(|tenant| format!("only in tenant {tenant}"));
        [
            text(&role.name).linked("/sessions", [("role", role.name.as_str())]),
            accepts(role),
            lines(role.roles().into_iter().chain(groups).chain(tenant)),
            lines(&role.brokers),
            text(format!("{}, with renewals {}", format_duration(role.ttl_ms), format_duration(role.max_ttl_ms))),
        ]
    };
    let columns = &["Login role", "Accepts", "Roles", "Brokers", "A session lasts"];
    let last = roles.get(ROLES_SHOWN - 1).filter(|_| roles.len() > ROLES_SHOWN);
    Section::table(heading, columns, roles.iter().take(ROLES_SHOWN).map(row), "None that you may see.")
        .with(last.map(|last| query.link("More login roles", "/sessions", ("roles-after", last.role.name.as_str()))))
}

fn accepts(role: &LoginRole) -> Cell {
    let mut parts = vec![role.method.name().to_owned()];
    if let Some(rule) = role.method.token_rule() {
        parts.extend([format!("issuer {:?}", rule.issuer), format!("audience {:?}", rule.audience)]);
        parts.push(format!("subject from claim {:?}", rule.subject_claim));
        for (claim, patterns) in &rule.claims {
            let patterns = Vec::from_iter(patterns.iter().map(|pattern| format!("{:?}", pattern.to_string())));
            parts.push(format!("claim {claim:?} is {}", patterns.join(" or ")));
        }
    }
    lines(parts)
}
