//! The list of owners, and the pages of one owner and of one of its ACL policies.

use symbolon_client::delegation::{
    AuthRole, Collection, Delegations, ExternalGroup, GroupSettings, MountWithRoles, Record, RecordId, Stored,
    shown_name, stored_name,
};
use symbolon_client::logins::{Owner, Session};
use symbolon_client::tenants::Tenant;
use symbolon_client::{Client, DataGrant, Error, Name, Registered};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::identity::PublicKey;

use super::DEADLINE;
use super::cell::{self, Cell, client_link, code, moment, optional, owner_link, text};
use super::page::{Page, ROWS, Section};
use super::query::Query;

pub(super) async fn list(client: &Client, query: &Query) -> Page {
    let section = Section::of("Owners", client.registered_clients().await, |heading, mut owners| {
        let after = query.get("after").unwrap_or_default();
        owners
            .retain(|one| one.access.data_grants.contains(&DataGrant::delegator()) && one.record.name.as_str() > after);
        let rows = owners.iter().take(ROWS).map(|Registered { record, access }| {
            [owner_link(&record.name, &record.name), optional(Tenant::of_groups(&access.groups).next())]
        });
        let last = owners.get(ROWS - 1).filter(|_| owners.len() > ROWS);
        Section::table(heading, &["Owner", "Tenant"], rows, "No client has the role `delegator`.")
            .with([text("An owner subdivides its own rights with Vault's policies and auth methods.")])
            .with(last.map(|last| query.link("Next page", "/owners", ("after", last.record.name.as_str()))))
    });
    Page::new(client, "Owners", vec![section])
}

/// The owner that the query names, and its records.
async fn named(client: &Client, query: &Query) -> Result<(Name, Delegations), Error> {
    let name = query.subject("owner")?;
    if !client.owners().await?.contains(&name) {
        return Err(Error::new(ErrorCode::NotFound, format!("no client `{name}` has the role `delegator`")));
    }
    Ok((name.clone(), Delegations::new(client.with_deadline(DEADLINE), name)))
}

pub(super) async fn one(client: &Client, query: &Query) -> Page {
    let (name, records) = match named(client, query).await {
        Ok(found) => found,
        Err(error) => return Page::failed(client, "Owner", &error),
    };
    let (policies, mounts, sessions) =
        tokio::join!(records.list(&Collection::Policies), records.mounts_with_roles(), sessions(&records, query));
    let (consent, groups, authors) = tokio::join!(records.administration(), records.groups(), records.authors());
    let command = format!("symbolon owner show {name}");
    let sections = vec![
        Section::of("Owner", consent, |heading, consent| {
            let by = if consent.is_some() { "also by policy" } else { "only by its own token" };
            Section::facts(heading, [("Within the rights of", client_link(&name)), ("Administered", text(by))])
        }),
        Section::of("ACL policies", policies, |heading, policies| {
            let rows = policies.iter().take(ROWS).filter_map(policy_row);
            Section::table(heading, &["Policy", "Created"], rows, "It has stored none.")
                .limited(policies.len(), &command)
        }),
        Section::of("Auth mounts and roles", mounts, |heading, mounts| role_table(heading, &mounts, &command)),
        Section::of("External groups", groups, |heading, groups| {
            let rows = groups.iter().take(ROWS).map(group_row);
            Section::table(heading, &["Group", "Mount", "Alias", "Policies"], rows, "None.")
                .limited(groups.len(), &command)
        }),
        Section::of("Written by tokens", authors, |heading, authors| {
            let rows = authors.iter().take(ROWS).map(|(record, subjects)| [text(record), cell::list(subjects)]);
            Section::table(heading, &["Record", "Subjects"], rows, "None.").limited(authors.len(), &command)
        }),
        Section::of("Delegated sessions", sessions, |heading, sessions| session_table(heading, &sessions, query)),
    ];
    Page::new(client, &format!("Owner {name}"), sections)
}

fn policy_row(stored: &Stored) -> Option<[Cell; 2]> {
    let Record::Policy(policy) = &stored.record else { return None };
    let name = shown_name(&policy.name);
    let query = [("name", stored.owner.as_str()), ("policy", name.as_str())];
    Some([text(&name).linked("/acl-policy", query), moment(stored.created_ms)])
}

fn group_row(group: &ExternalGroup) -> [Cell; 4] {
    [
        text(GroupSettings::name_of(group)),
        optional(group.mount()),
        optional(group.alias.as_ref().map(|alias| &alias.name)),
        cell::list(group.policies.iter().map(shown_name)),
    ]
}

fn role_table(heading: &'static str, mounts: &[MountWithRoles], command: &str) -> Section {
    let mut rows = Vec::new();
    for MountWithRoles { mount, roles } in mounts {
        let row = |role: Option<&AuthRole>| {
            let policies = cell::list(role.into_iter().flat_map(|role| &role.policies).map(shown_name));
            [text(&mount.path), text(mount.method), optional(role.map(|role| shown_name(&role.name))), policies]
        };
        rows.extend(roles.iter().map(Some).chain(roles.is_empty().then_some(None)).map(row));
    }
    let count = rows.len();
    Section::table(heading, &["Mount", "Method", "Role", "Policies"], rows.into_iter().take(ROWS), "None.")
        .limited(count, command)
}

async fn sessions(records: &Delegations, query: &Query) -> Result<Vec<Session>, Error> {
    records.tokens(query.parsed("after", "a session's id", |text| text.parse::<PublicKey>().ok())?, ROWS).await
}

fn session_table(heading: &'static str, sessions: &[Session], query: &Query) -> Section {
    let row = |session: &Session| {
        let Owner::Delegate(delegate) = &session.owner else { return None };
        Some([
            text(&delegate.subject),
            optional(delegate.login.as_ref().map(|login| format!("{}/{}", login.mount, shown_name(&login.role)))),
            cell::list(delegate.policies.iter().map(shown_name)),
            moment(session.opened_ms),
            moment(session.ends_ms),
            code(session.identity),
        ])
    };
    let columns = &["Subject", "Role", "Policies", "Opened", "Ends", "Id"];
    let last = sessions.get(ROWS - 1).filter(|_| sessions.len() > ROWS);
    Section::table(heading, columns, sessions.iter().take(ROWS).filter_map(row), "None.")
        .with((!sessions.is_empty()).then(|| text("`symbolon session revoke ID` ends one.")))
        .with(last.map(|last| query.link("Next page", "/owner", ("after", &last.identity.to_string()))))
}

pub(super) async fn policy(client: &Client, query: &Query) -> Page {
    read_policy(client, query).await.unwrap_or_else(|error| Page::failed(client, "ACL policy", &error))
}

async fn read_policy(client: &Client, query: &Query) -> Result<Page, Error> {
    let (owner, records) = named(client, query).await?;
    let name = query
        .parsed("policy", "the name of a policy", stored_name)?
        .ok_or_else(|| Error::new(ErrorCode::InvalidArgument, "no policy is named"))?;
    let shown = shown_name(&name);
    let id = RecordId::Policy(name);
    let Some(Record::Policy(policy)) = records.get(&id).await?.map(|stored| stored.record) else {
        return Err(Error::new(ErrorCode::NotFound, format!("owner `{owner}` has stored no ACL policy `{shown}`")));
    };
    let source = Section::listing("Text", &policy.text).with([owner_link(format!("Of owner {owner}"), &owner)]);
    Ok(Page::new(client, &format!("ACL policy {shown}"), vec![source]))
}
