//! What the history says of identities: under which names they were registered, and who opened which session.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_protocol::audit::event::{Event, Filter};
use symbolon_protocol::audit::question::{LogLine, LogPage, Page, Question};
use symbolon_protocol::entry::Payload;
use symbolon_protocol::id::{Digest, KeyId, Name};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::config::{ConfigCommand, Edit, Piece};
use symbolon_protocol::internal::delegation::{Delegation, DelegationCommand, TokenEnd};
use symbolon_protocol::internal::search::Actor;
use symbolon_protocol::limits;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{
    Action, ClientCommand, Command, GrantCommand, LoginCommand, RequestBody, SessionCommand, SignedRequest,
    TenantCommand,
};

use crate::audit::confirmed::HistoryStart;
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

/// Visits one node's history, oldest first.
async fn visit_history_at(client: &Client, link: &Link, mut visit: impl FnMut(LogLine)) -> Result<(), Error> {
    let mut next = Some(0);
    while let Some(from) = next {
        let page = Page { from, down: false, limit: limits::PAGE_ITEMS };
        let page: LogPage = client.ask_audit_at(link, Question::Log { page, filter: Filter::default() }).await?;
        next = page.next.filter(|next| *next > from);
        page.lines.into_iter().for_each(&mut visit);
    }
    Ok(())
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
        Command::Delegation(DelegationCommand {
            owner,
            operation: Delegation::LogIn { mount, role, token, .. } | Delegation::LogInAs { mount, role, token, .. },
        }) => {
            vec![(
                token.identity.public,
                session(Some(owner), Some(format!("{owner}/{mount}/{role}:{}", token.subject))),
            )]
        }
        Command::Delegation(DelegationCommand {
            owner,
            operation: Delegation::CreateToken { token, .. } | Delegation::IssueToken { token, .. },
        }) => {
            // The child of a delegated token keeps its parent's subject.
            let subject = opener.and_then(Actor::subject).map(str::to_owned);
            let subject = subject.unwrap_or_else(|| format!("{owner}/token:{}", token.subject));
            vec![(token.identity.public, session(Some(owner), Some(subject)))]
        }
        _ => Vec::new(),
    }
}

/// Whether a command opens a token that lives for as long as it is renewed.
const fn opens_endless(command: &Command) -> bool {
    let Command::Delegation(DelegationCommand { operation, .. }) = command else { return false };
    matches!(
        operation,
        Delegation::LogInAs { end: TokenEnd::Never, .. } | Delegation::IssueToken { end: TokenEnd::Never, .. }
    )
}

/// The identities that a change gives to clients, with their names.
type Registrations = Vec<(PublicKey, Name)>;

/// The actors and key names that the history shows.
#[derive(Default)]
pub(super) struct Registry {
    /// Where the history began. `None` if no majority has confirmed it.
    pub(super) start: Option<HistoryStart>,
    /// The token of the search, the sessions that it opened, and theirs.
    pub(super) family: BTreeSet<PublicKey>,
    /// For each identity, its actors with the times from which it stood for them.
    actors: BTreeMap<PublicKey, Vec<(u64, Actor)>>,
    keys: BTreeMap<KeyId, Name>,
    /// The registrations of proposals and uploaded pieces, by digest, until they take effect.
    pending: BTreeMap<Digest, Registrations>,
    /// Sessions that must have ended before this time are left out.
    since_ms: u64,
    /// Whether the history has the request that opened or registered the token.
    pub(super) has_token: bool,
}

impl Registry {
    /// Reads the history from a majority. An investigation must not depend on one, so the first node that answers will do without.
    pub(super) async fn read(client: &Client, links: &[Link], since_ms: u64, token: Option<PublicKey>) -> Self {
        let mut registry = Self::new(client, since_ms, token);
        if let Ok(start) = client.visit_confirmed_history(&Filter::default(), |line| registry.visit(line)).await {
            return Self { start: Some(start), ..registry };
        }
        for link in links.iter().filter(|link| link.is_working()) {
            let mut registry = Self::new(client, since_ms, token);
            if visit_history_at(client, link, |line| registry.visit(line)).await.is_ok() {
                return registry;
            }
        }
        Self::new(client, since_ms, token)
    }

    fn new(client: &Client, since_ms: u64, token: Option<PublicKey>) -> Self {
        let mut registry = Self { family: token.into_iter().collect(), since_ms, ..Self::default() };
        for (name, identity) in &client.trust().genesis().administrators {
            registry.add(*identity, 0, Actor::Client(name.clone()));
        }
        // Nodes ask for the signatures of the log key.
        for member in client.members().members.values() {
            registry.add(member.key, 0, Actor::Client(member.name.clone()));
        }
        // No request registered these, so knowing them says nothing about how far the history goes back.
        Self { has_token: false, ..registry }
    }

    /// Whether [`Self::family`] has every descendant. A periodic one may have been opened at any time since the token.
    pub(super) fn has_whole_family(&self) -> bool {
        self.start.is_some_and(|start| self.has_token || start.covers(0))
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

    fn visit(&mut self, line: LogLine) {
        let Some(Accepted { line, time_ms, request, body }) = Accepted::of(line) else { return };
        if let Some(name) = line.key {
            self.keys.extend(Event::of(&line.record).key.map(|id| (id, name)));
        }
        let is_recent = time_ms.saturating_add(limits::SESSION_MS) >= self.since_ms || opens_endless(&body.action);
        for (identity, actor) in opened_sessions(&body.action, self.actor_at(&body.client, time_ms)) {
            self.has_token |= self.family.contains(&identity);
            if self.family.contains(&body.client) {
                self.family.insert(identity);
            }
            if let Some(actor) = actor.filter(|_| is_recent && self.actors.len() < REGISTRY_IDENTITIES) {
                self.add(identity, time_ms, actor);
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
        self.has_token |= self.family.contains(&identity);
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
