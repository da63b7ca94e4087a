//! The list of clients and groups, and the page that says what one client may do.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_client::describe::names::first_of;
use symbolon_client::describe::{credential, question, rights};
use symbolon_client::logins::LoginRoleRecord;
use symbolon_client::tenants::Tenant;
use symbolon_client::{Client, DataGrant, DataRole, Error, Name, Question, Registered};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::internal::backup::BACKUP_GROUP;
use symbolon_protocol::internal::widening::ClientAccess;
use symbolon_protocol::policy::Decision;
use symbolon_protocol::request::Role;

use super::cell::{self, Tone, client_link, code, lines, moment, optional, owner_link, text};
use super::form::{COMMON_ACTIONS, Field};
use super::page::{Page, ROWS, Section, failure};
use super::policies;
use super::query::Query;

/// What `client add --role backup` gives.
const BACKUP: &str = "backup";

/// A role that a client has.
struct Held<'a> {
    role: &'static str,
    pattern: &'a str,
    allows: &'static str,
}

impl Held<'_> {
    /// `delegator` covers nothing by itself.
    fn scope(&self) -> Option<&str> {
        (self.role != DataRole::Delegator.name()).then_some(self.pattern)
    }

    fn label(&self) -> String {
        self.scope().map_or_else(|| self.role.to_owned(), |pattern| format!("{} on {pattern}", self.role))
    }
}

fn roles(access: &ClientAccess) -> Vec<Held<'_>> {
    let runs_backups = access.groups.iter().any(|group| group.as_str() == BACKUP_GROUP);
    let on_keys = access.grants.iter().map(|grant| match (grant.role, grant.keys.as_str()) {
        (Role::Auditor, pattern @ "*") if runs_backups => {
            Held { role: BACKUP, pattern, allows: "Collect backups, and view all keys, clients, policies and logs" }
        }
        (role, pattern) => Held { role: role.name(), pattern, allows: allows(role, pattern) },
    });
    let on_data = (access.data_grants.iter()).map(|grant| Held {
        role: grant.role.name(),
        pattern: &grant.pattern,
        allows: allows_for_data(grant.role),
    });
    on_keys.chain(on_data).collect()
}

/// A backup service counts as the auditor that it is.
fn has_role(access: &ClientAccess, role: &str) -> bool {
    roles(access).iter().any(|held| held.role == role) || access.grants.iter().any(|grant| grant.role.name() == role)
}

fn allows(role: Role, pattern: &str) -> &'static str {
    match role {
        Role::Admin => "Everything, on all keys",
        Role::KeyAdmin => "Create, rotate, suspend, revoke and destroy these keys, but not use them",
        Role::Signer => "Sign with these keys",
        Role::Auditor if pattern == "*" => "View all keys, clients, policies and logs",
        Role::Auditor => "View these keys",
        Role::Operator => "Change the nodes, and refresh and reshare keys",
    }
}

fn allows_for_data(role: DataRole) -> &'static str {
    match role {
        DataRole::Encrypter => "Encrypt with these keys, and create data keys",
        DataRole::Decrypter => "Decrypt with these keys, and unwrap data keys",
        DataRole::Deriver => "Derive keys and compute MACs with these keys",
        DataRole::SecretReader => "Read these secrets",
        DataRole::SecretWriter => "Write these secrets, and roll them back",
        DataRole::SecretAdmin => "Share, roll back and delete these secrets",
        DataRole::DigestSigner => "Sign messages and bare digests with these keys",
        DataRole::Delegator => "Subdivide its other rights with Vault's policies and auth methods",
        _ => "",
    }
}

/// A client's groups, without the group of its tenant.
fn groups(access: &ClientAccess) -> impl Iterator<Item = &Name> {
    access.groups.iter().filter(|group| Tenant::of_group(group).is_none())
}

pub(super) async fn list(client: &Client, query: &Query) -> Page {
    let all = match client.registered_clients().await {
        Ok(all) => all,
        Err(error) => return Page::failed(client, "Clients", &error),
    };
    let mut members: BTreeMap<&Name, Vec<&Name>> = BTreeMap::new();
    for Registered { record, access } in &all {
        access.groups.iter().for_each(|group| members.entry(group).or_default().push(&record.name));
    }
    let role_names = Role::ALL
        .map(Role::name)
        .into_iter()
        .chain(DataRole::ALL.map(DataRole::name))
        .chain([DataRole::Delegator.name(), BACKUP]);
    let form = vec![
        Field::text(query, "name", "Name contains"),
        Field::one_of(query, "role", "Role", role_names),
        Field::one_of(query, "group", "Group", members.keys()),
    ];
    Page::new(client, "Clients", vec![matching(&all, query), group_table(&members)]).with_form("Search", form)
}

fn matching(all: &[Registered], query: &Query) -> Section {
    let is_wanted = |Registered { record, access }: &&Registered| {
        query.get("name").is_none_or(|part| record.name.as_str().contains(part))
            && query.get("role").is_none_or(|role| has_role(access, role))
            && query.get("group").is_none_or(|group| access.groups.iter().any(|own| own.as_str() == group))
    };
    let found = Vec::from_iter(all.iter().filter(is_wanted));
    let after = query.get("after").unwrap_or_default();
    let rest = Vec::from_iter(found.iter().copied().filter(|one| one.record.name.as_str() > after));
    let rows = rest.iter().take(ROWS).map(|Registered { record, access }| {
        [
            client_link(&record.name),
            lines(roles(access).iter().map(Held::label)),
            lines(groups(access)),
            optional(Tenant::of_groups(&access.groups).next()),
            text(if record.credentials.is_empty() { "no" } else { "yes" }),
        ]
    });
    let last = rest.get(ROWS - 1).filter(|_| rest.len() > ROWS);
    Section::table("Clients", &["Client", "Roles", "Groups", "Tenant", "Second factor"], rows, "No client matches.")
        .with((found.len() > ROWS).then(|| text(format!("{} clients, {ROWS} a page.", found.len()))))
        .with(last.map(|last| query.link("Next page", "/clients", ("after", last.record.name.as_str()))))
}

fn group_table(members: &BTreeMap<&Name, Vec<&Name>>) -> Section {
    let rows = members.iter().take(ROWS).map(|(group, clients)| {
        [text(group).linked("/clients", [("group", group.as_str())]), text(first_of(clients.iter()))]
    });
    Section::table("Groups", &["Group", "Clients"], rows, "There is none.")
        .limited(members.len(), "symbolon group list")
}

pub(super) async fn one(client: &Client, query: &Query) -> Page {
    read(client, query).await.unwrap_or_else(|error| Page::failed(client, "Client", &error))
}

async fn read(client: &Client, query: &Query) -> Result<Page, Error> {
    let name = query.subject("client")?;
    let (all, subjects, login_roles, decision) = tokio::join!(
        client.registered_clients(),
        client.subjects(&name),
        client.login_roles(),
        decide(client, &name, query)
    );
    let found = all?.into_iter().find(|one| one.record.name == name);
    let found = found.ok_or_else(|| Error::new(ErrorCode::NotFound, format!("there is no client `{name}`")))?;
    let policies = policies::of_client(client, &found).await;
    let mut sections = Vec::from_iter(decision.transpose().map(|decision| Section::of("Decision", decision, verdict)));
    sections.extend([role_table(&found), brokered(&name, login_roles), policies, identity(&found, subjects)]);
    let form = vec![
        Field::hidden(query, "name"),
        Field::text(query, "action", "May it (action)").suggesting(COMMON_ACTIONS),
        Field::text(query, "key", "With key"),
        Field::text(query, "path", "On secret or path"),
    ];
    Ok(Page::new(client, &format!("Client {name}"), sections).with_form("Check", form))
}

struct Answer {
    decision: Decision,
    is_suspended: bool,
    /// Why the key cannot be used all the same.
    obstacle: Option<String>,
}

/// What the cluster would decide about the form's action, if it has one.
async fn decide(client: &Client, name: &Name, query: &Query) -> Result<Option<Answer>, Error> {
    let Some(action) = query.get("action") else { return Ok(None) };
    let question = Question {
        client: name.clone(),
        action: question::action(action),
        key: query.name("key")?,
        at_ms: None,
        context: BTreeMap::from_iter(query.get("path").map(|path| ("path".to_owned(), path.to_owned()))),
    };
    let question = question::completed(client, question).await?;
    let obstacle = question::obstacle(client, &question).await;
    let is_suspended = question::is_suspended(client, &question).await?;
    Ok(Some(Answer { decision: client.check_policy(question).await?, is_suspended, obstacle }))
}

fn verdict(heading: &'static str, Answer { decision, is_suspended, obstacle }: Answer) -> Section {
    let conditions = rights::conditions(&decision);
    let answer = match decision.permitted {
        _ if is_suspended => text("Not while it is suspended").toned(Tone::Bad),
        _ if !conditions.is_empty() => text(format!("Only{conditions}")).toned(Tone::Warning),
        true => text("Yes").toned(Tone::Good),
        false => text("No").toned(Tone::Bad),
    };
    let by =
        if decision.policies.is_empty() { text("no role or policy permits it") } else { lines(&decision.policies) };
    Section::facts(heading, [("Allowed", answer), ("Decided by", by)])
        .with(obstacle.map(|obstacle| text(format!("Warning: {obstacle}")).toned(Tone::Warning)))
}

fn brokered(name: &Name, login_roles: Result<Vec<LoginRoleRecord>, Error>) -> Section {
    Section::of("Broker of", login_roles, |heading, records| {
        let roles =
            Vec::from_iter(records.iter().map(|record| &record.role).filter(|role| role.brokers.contains(name)));
        let rows = roles
            .iter()
            .take(ROWS)
            .map(|role| [text(&role.name).linked("/sessions", [("role", role.name.as_str())]), lines(role.roles())]);
        Section::table(heading, &["Login role", "Roles"], rows, "No login role that you may see.")
            .with((!roles.is_empty()).then(|| text("A broker can act as any subject of these.")))
            .limited(roles.len(), "symbolon login-role list")
    })
}

fn role_table(Registered { record, access }: &Registered) -> Section {
    let rows = roles(access).into_iter();
    let rows = rows.map(|held| [text(held.role), optional(held.scope()).toned(Tone::Code), text(held.allows)]);
    let is_owner = access.data_grants.contains(&DataGrant::delegator());
    let tenant = Tenant::of_groups(&access.groups).map(|tenant| text(format!("Only within tenant `{tenant}`.")));
    Section::table("Roles", &["Role", "On", "Allows"], rows, "It has none.")
        .with(tenant)
        .with(is_owner.then(|| owner_link("What it has delegated", &record.name)))
        .with([text("Secrets that are shared with it are not listed.")])
}

fn identity(Registered { record, access }: &Registered, subjects: Result<BTreeSet<String>, Error>) -> Section {
    let credentials = record.credentials.iter().map(|(key, kind)| format!("{}, {key}", credential(kind)));
    let facts = [
        ("Public key", code(record.key)),
        ("Second factors", lines(credentials)),
        ("Groups", cell::list(groups(access))),
        ("Logs in as", subjects.map_or_else(|error| failure(&error), lines)),
        ("Added", if record.added_ms == 0 { text("at the founding") } else { moment(record.added_ms) }),
    ];
    Section::facts("Identity", facts).with([text("Audit records").linked("/audit", [("client", record.name.as_str())])])
}
