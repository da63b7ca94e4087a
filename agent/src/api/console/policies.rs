//! The list of policies, the page of one, and whom each may apply to.

use symbolon_client::{Client, Error, Name, Registered};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::internal::widening::{AccessRules, Grantee, Reach};
use symbolon_protocol::policy::built_in;
use symbolon_protocol::state::policies::PolicyRecord;
use tokio::sync::Semaphore;

use super::cell::{Cell, client_link, moment, text};
use super::page::{Page, ROWS, Section};
use super::query::Query;

const CONDITIONS: &str = "A policy's own conditions decide whether it applies to a request.";

/// However many pages are open, they keep one thread busy.
static COMPILING: Semaphore = Semaphore::const_new(1);

fn link(name: &str) -> Cell {
    text(name).linked("/policy", [("name", name)])
}

/// The cluster limits their number, so all are shown.
pub(super) async fn list(client: &Client) -> Page {
    let stored = Section::of("Stored policies", client.policies().await, |heading, policies| {
        let rows = policies.iter().map(|policy| {
            [link(policy.name.as_str()), text(policy.text.lines().count()), text(&policy.put_by), moment(policy.put_ms)]
        });
        Section::table(
            heading,
            &["Policy", "Lines", "Written by", "Written"],
            rows,
            "There is none: roles alone decide.",
        )
    });
    let rows = built_in().into_iter().map(|(name, _)| [link(name)]);
    Page::new(client, "Policies", vec![stored, Section::table("Built-in policies", &["Policy"], rows, "")])
}

pub(super) async fn one(client: &Client, query: &Query) -> Page {
    if let Some((name, source)) = built_in().into_iter().find(|(name, _)| query.get("name") == Some(*name)) {
        let section =
            Section::listing("Text", source).with([text("It is part of this release, and cannot be changed.")]);
        return Page::new(client, &format!("Policy {name}"), vec![section]);
    }
    read(client, query).await.unwrap_or_else(|error| Page::failed(client, "Policy", &error))
}

async fn read(client: &Client, query: &Query) -> Result<Page, Error> {
    let name = query.subject("policy")?;
    let (policies, clients) = tokio::join!(client.policies(), client.registered_clients());
    let policy = policies?.into_iter().find(|policy| policy.name == name);
    let policy = policy.ok_or_else(|| Error::new(ErrorCode::NotFound, format!("there is no policy `{name}`")))?;
    let origin = [("Written by", text(&policy.put_by)), ("Written", moment(policy.put_ms))];
    let source = Section::listing("Text", &policy.text);
    let reaches = async { reaches(clients?, vec![policy]).await }.await;
    let scope = Section::of("Clients in its scope", reaches, |heading, reaches| {
        let reach = reaches.into_iter().next().map(|(_, reach)| reach).unwrap_or_default();
        let clients = Vec::from_iter(reach.permits.union(&reach.forbids).filter_map(|grantee| match grantee {
            Grantee::Client(name) => Some((name, effect(&reach, grantee)?)),
            Grantee::LoginRole(_) => None,
        }));
        let rows = clients.iter().take(ROWS).map(|(name, effect)| [client_link(name), text(effect)]);
        let more = (clients.len() > ROWS).then(|| text(format!("These are the first {ROWS} of {}.", clients.len())));
        Section::table(heading, &["Client", "Effect"], rows, "None.")
            .with(more)
            .with([text(format!("{CONDITIONS} It may also apply to sessions."))])
    });
    Ok(Page::new(client, &format!("Policy {name}"), vec![source, Section::facts("Last change", origin), scope]))
}

/// The section of a client's page with the stored policies that have it in their scope.
pub(super) async fn of_client(client: &Client, registered: &Registered) -> Section {
    let reaches = async { reaches(vec![registered.clone()], client.policies().await?).await }.await;
    Section::of("Policies", reaches, |heading, reaches| {
        let grantee = Grantee::Client(registered.record.name.clone());
        let rows = Vec::from_iter(
            reaches.iter().filter_map(|(name, reach)| Some([link(name.as_str()), text(effect(reach, &grantee)?)])),
        );
        let note = (!rows.is_empty()).then(|| text(CONDITIONS));
        Section::table(heading, &["Policy", "Effect"], rows, "No stored policy applies to it.").with(note)
    })
}

fn effect(reach: &Reach, grantee: &Grantee) -> Option<&'static str> {
    match (reach.permits.contains(grantee), reach.forbids.contains(grantee)) {
        (true, true) => Some("may permit or restrict"),
        (true, false) => Some("may permit"),
        (false, true) => Some("may restrict"),
        (false, false) => None,
    }
}

/// Which of these clients each policy reaches. Compiling hundreds of policies must not hold up the agent's other calls.
async fn reaches(clients: Vec<Registered>, policies: Vec<PolicyRecord>) -> Result<Vec<(Name, Reach)>, Error> {
    let mut rules = AccessRules::default();
    rules.clients.extend(clients.into_iter().map(|Registered { record, access }| (record.name, access)));
    rules.policies.extend(policies.into_iter().map(|policy| (policy.name, policy.text)));
    // It cannot be cancelled, so the permit goes with it.
    let permit = COMPILING.acquire().await;
    let compute = move || {
        let _permit = permit;
        let reach = |name: &Name| rules.reach_of(name).map(|reach| (name.clone(), reach));
        rules.policies.keys().map(reach).collect::<Result<Vec<_>, _>>()
    };
    let computed = tokio::task::spawn_blocking(compute).await;
    let computed = computed.map_err(|error| Error::new(ErrorCode::Internal, error.to_string()))?;
    computed.map_err(|fault| Error::new(ErrorCode::Unsupported, fault.0))
}
