//! What the history says of identities: under which names they were registered, and who opened which session.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_protocol::audit::event::{Event, Filter};
use symbolon_protocol::audit::question::{LogLine, LogPage, Page, Question};
use symbolon_protocol::entry::Payload;
use symbolon_protocol::id::{Digest, KeyId, Name};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::config::{ConfigCommand, Edit, Piece};
use symbolon_protocol::internal::delegation::{Delegation, DelegationCommand};
use symbolon_protocol::internal::search::Actor;
use symbolon_protocol::limits;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{
    Action, ClientCommand, Command, GrantCommand, LoginCommand, RequestBody, SessionCommand, SignedRequest,
    TenantCommand,
};

use crate::base::error::Error;
use crate::transport::client::Client;
use crate::transport::link::Link;

/// The most identities that a registry holds, unless they are clients.
const REGISTRY_IDENTITIES: usize = 250_000;

/// A request that the cluster did not refuse.
struct Accepted {
    line: LogLine,
    time_ms: u64,
    request: SignedRequest,
    body: RequestBody<Command>,
}

impl Accepted {
    fn of(line: LogLine) -> Option<Self> {
        let entry = line.record.entry().filter(|_| !matches!(line.record.outcome, Outcome::Refused(_)))?;
        let Payload::Request(request) = entry.payload else { return None };
        Some(Self { line, time_ms: entry.time_ms, body: request.unverified_body().ok()?, request })
    }
}

/// Visits the accepted requests in one node's history, oldest first.
async fn visit_requests(client: &Client, link: &Link, mut visit: impl FnMut(Accepted)) -> Result<(), Error> {
    let mut next = Some(0);
    while let Some(from) = next {
        let page = Page { from, down: false, limit: limits::PAGE_ITEMS };
        let page: LogPage = client.ask_audit_at(link, Question::Log { page, filter: Filter::default() }).await?;
        next = page.next.filter(|next| *next > from);
        page.lines.into_iter().filter_map(Accepted::of).for_each(&mut visit);
    }
    Ok(())
}

/// The sessions that an identity opened, and those that they opened. A node cannot add one, since each opening is signed.
pub(super) async fn descendants(client: &Client, link: &Link, root: PublicKey) -> Result<BTreeSet<PublicKey>, Error> {
    let cluster = client.trust().cluster();
    let mut family = BTreeSet::from([root]);
    let add_children = |Accepted { request, body, .. }| {
        let children = opened_sessions(&body.action, None);
        if family.contains(&body.client) && !children.is_empty() && request.verify_command(&cluster).is_ok() {
            family.extend(children.into_iter().map(|(identity, _)| identity));
        }
    };
    visit_requests(client, link, add_children).await?;
    Ok(family)
}

/// The sessions that a command opens. Some have an actor only if that of the `opener` is known.
fn opened_sessions(command: &Command, opener: Option<&Actor>) -> Vec<(PublicKey, Option<Actor>)> {
    let session = |client: Option<&Name>, subject| Some(Actor::Session { client: client.cloned(), subject });
    let inherited = opener.and_then(|opener| session(opener.client(), opener.subject().map(str::to_owned)));
    match command {
        Command::Session(SessionCommand::Open { role, sessions, .. }) => sessions
            .iter()
            .map(|new| (new.identity.public, session(None, Some(format!("{role}:{}", new.subject)))))
            .collect(),
        Command::Session(SessionCommand::OpenChild { identity, .. }) => vec![(identity.public, inherited)],
        Command::Delegation(DelegationCommand { owner, operation: Delegation::LogIn { mount, role, token, .. } }) => {
            vec![(
                token.identity.public,
                session(Some(owner), Some(format!("{owner}/{mount}/{role}:{}", token.subject))),
            )]
        }
        Command::Delegation(DelegationCommand { owner, operation: Delegation::CreateToken { token, .. } }) => {
            // The child of a delegated token keeps its parent's subject.
            let subject = opener.and_then(Actor::subject).map(str::to_owned);
            let subject = subject.unwrap_or_else(|| format!("{owner}/token:{}", token.subject));
            vec![(token.identity.public, session(Some(owner), Some(subject)))]
        }
        _ => Vec::new(),
    }
}

/// The identities that a change gives to clients, with their names.
type Registrations = Vec<(PublicKey, Name)>;

/// The actors and key names that one node's history shows.
#[derive(Default)]
pub(super) struct Registry {
    /// For each identity, its actors with the times from which it stood for them.
    actors: BTreeMap<PublicKey, Vec<(u64, Actor)>>,
    keys: BTreeMap<KeyId, Name>,
    /// The registrations of proposals and uploaded pieces, by digest, until they take effect.
    pending: BTreeMap<Digest, Registrations>,
}

impl Registry {
    /// Leaves out the sessions that must have ended before `since_ms`.
    pub(super) async fn read(client: &Client, link: &Link, since_ms: u64) -> Result<Self, Error> {
        let mut registry = Self::default();
        for (name, identity) in &client.trust().genesis().administrators {
            registry.add(*identity, 0, Actor::Client(name.clone()));
        }
        // Nodes ask for the signatures of the log key.
        for member in client.members().members.values() {
            registry.add(member.key, 0, Actor::Client(member.name.clone()));
        }
        visit_requests(client, link, |accepted| registry.follow(accepted, since_ms)).await?;
        Ok(registry)
    }

    pub(super) fn actor_at(&self, identity: &PublicKey, time_ms: u64) -> Option<&Actor> {
        let actors = self.actors.get(identity)?;
        actors.iter().rfind(|(from_ms, _)| *from_ms <= time_ms).or(actors.first()).map(|(_, actor)| actor)
    }

    pub(super) fn key_name(&self, id: &KeyId) -> Option<Name> {
        self.keys.get(id).cloned()
    }

    pub(super) fn has_client(&self, name: &Name) -> bool {
        self.actors.values().flatten().any(|(_, actor)| actor.client() == Some(name))
    }

    fn follow(&mut self, Accepted { line, time_ms, request, body }: Accepted, since_ms: u64) {
        if let Some(name) = line.key {
            self.keys.extend(Event::of(&line.record).key.map(|id| (id, name)));
        }
        if time_ms.saturating_add(limits::SESSION_MS) >= since_ms && self.actors.len() < REGISTRY_IDENTITIES {
            for (identity, actor) in opened_sessions(&body.action, self.actor_at(&body.client, time_ms)) {
                actor.into_iter().for_each(|actor| self.add(identity, time_ms, actor));
            }
        }
        let effective = match (&body.action, line.record.outcome) {
            (Command::Config(ConfigCommand::Upload(piece)), _) => return self.defer(piece.digest(), edited(piece)),
            (command, Outcome::Waiting { .. }) => return self.defer(request.digest(), self.registered(command)),
            (Command::Action(Action::Approve { proposal }), _) => self.pending.remove(proposal).unwrap_or_default(),
            (command, _) => self.registered(command),
        };
        effective.into_iter().for_each(|(identity, name)| self.add(identity, time_ms, Actor::Client(name)));
    }

    fn registered(&self, command: &Command) -> Registrations {
        match command {
            Command::Action(Action::AddClient { name, key, .. })
            | Command::Grant(GrantCommand::Add { name, key, .. })
            | Command::Tenant(TenantCommand::AddClient { name, key, .. })
            | Command::Login(LoginCommand::AddBroker { name, key })
            | Command::Client(ClientCommand::SetIdentity { name, key, .. }) => vec![(*key, name.clone())],
            Command::Config(ConfigCommand::Apply(change)) => {
                let uploaded = change.uploaded.iter().filter_map(|piece| self.pending.get(piece));
                uploaded.flatten().cloned().chain(edited(&change.last)).collect()
            }
            _ => Vec::new(),
        }
    }

    fn defer(&mut self, digest: Digest, registrations: Registrations) {
        if !registrations.is_empty() {
            self.pending.insert(digest, registrations);
        }
    }

    fn add(&mut self, identity: PublicKey, from_ms: u64, actor: Actor) {
        let actors = self.actors.entry(identity).or_insert_with(|| Vec::with_capacity(1));
        if actors.last().is_none_or(|(_, last)| *last != actor) {
            actors.push((from_ms, actor));
        }
    }
}

fn edited(piece: &Piece) -> Registrations {
    let registration = |edit: &Edit| match edit {
        Edit::Client(delta) => Some((delta.after.as_ref()?.key, delta.name.clone())),
        Edit::AddTenant(_) | Edit::RemoveTenant(_) | Edit::LoginRole(_) | Edit::Policy(_) => None,
    };
    piece.edits.iter().filter_map(registration).collect()
}
