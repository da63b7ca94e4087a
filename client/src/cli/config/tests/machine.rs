//! The replicated state of a cluster in memory, on which the steps of a plan run.

use std::collections::BTreeMap;
use std::path::Path;

use symbolon_client::Name;
use symbolon_protocol::entry::{Entry, LogEntry, Payload};
use symbolon_protocol::error::Refusal;
use symbolon_protocol::genesis::{Genesis, Member, MemberRole, NewStore, StartCertificate};
use symbolon_protocol::id::{NodeId, RequestId, StoreId};
use symbolon_protocol::identity::{Domain, Identity};
use symbolon_protocol::internal::Query;
use symbolon_protocol::internal::config::ConfigCommand;
use symbolon_protocol::membership::{Endorsement, SEAT_ONLY};
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{Action, Command, Purpose, RequestBody, SignedRequest, VersionSelector};
use symbolon_protocol::state::records::{self, STATE_VERSION};
use symbolon_protocol::state::{apply, links, members};
use symbolon_protocol::table::{Overlay, write_to};
use symbolon_protocol::wire::{decode, encode};
use symbolon_protocol::{limits, payload};

use crate::cli::common::out::Done;
use crate::cli::config::cluster::Cluster;
use crate::cli::config::plan::{Drift, Plan, Work};
use crate::cli::config::source::Source;

/// The identity of the administrator `root`, who makes every request.
pub(super) const ROOT: u8 = 100;
const VOTERS: [u8; 3] = [1, 2, 3];
const TIME_MS: u64 = 1_000;

pub(super) fn identity(number: u8) -> Identity {
    Identity::from_seed(&[number; 32])
}

pub(super) fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn node(number: u8) -> NodeId {
    NodeId::new(number.into()).unwrap()
}

fn member(number: u8) -> Member {
    Member {
        name: name(&format!("node{number}")),
        key: identity(number).public(),
        peer_address: format!("node{number}:1"),
        client_address: format!("node{number}:2"),
        zone: String::new(),
        role: MemberRole::Voter,
    }
}

pub(super) fn plan(cluster: &Cluster, text: &str, prune: bool) -> Done<Plan> {
    let source = Source::new(Path::new("cluster.toml"), text.to_owned());
    let drift = if prune { Drift::Prune } else { Drift::Keep };
    Plan::new(&source.parse()?, cluster, drift).map_err(|problem| source.locate(problem))
}

pub(super) struct Machine {
    genesis: Genesis,
    tables: BTreeMap<Vec<u8>, Vec<u8>>,
    index: u64,
}

impl Machine {
    pub(super) fn new() -> Self {
        let genesis = Genesis {
            name: name("test"),
            members: VOTERS.map(|number| (node(number), member(number))).into(),
            administrators: [(name("root"), identity(ROOT).public())].into(),
            checkpoint_entries: limits::CHECKPOINT_ENTRIES,
            salt: [7; 16],
        };
        let answers = VOTERS.map(|number| {
            let store = StoreId::from_bytes([number; 16]);
            let payload = NewStore::payload_for(node(number), store, STATE_VERSION);
            let signature = identity(number).sign(Domain::Start, &genesis.cluster_id(), &payload);
            NewStore { node: node(number), store, signature }
        });
        let mut machine = Self { tables: records::initial(&genesis), genesis, index: 0 };
        assert_eq!(machine.append(Payload::Start(StartCertificate { answers: answers.into() })), Outcome::Started);
        machine
    }

    fn append(&mut self, payload: Payload) -> Outcome {
        let entry = encode(&Entry { time_ms: TIME_MS, payload });
        let mut overlay = Overlay::new(&self.tables);
        let outcome = apply(&mut overlay, &self.genesis, self.index, LogEntry::Normal(&entry)).unwrap().outcome;
        let writes = overlay.into_writes();
        write_to(&mut self.tables, writes);
        self.index += 1;
        outcome
    }

    pub(super) fn body(&self, command: impl Into<Command>) -> RequestBody<Command> {
        RequestBody {
            cluster: self.genesis.cluster_id(),
            client: identity(ROOT).public(),
            request_id: RequestId::from_bytes(u128::from(self.index).to_be_bytes()),
            not_before_ms: TIME_MS,
            expires_ms: TIME_MS + 60_000,
            action: command.into(),
            key: None,
            version: VersionSelector::All,
            purpose: Purpose::Sign,
            payload_type: payload::RAW.to_owned(),
            context: BTreeMap::new(),
            messages: Vec::new(),
        }
    }

    /// Orders a request, and lets the voters endorse any change of the membership.
    fn commit(&mut self, body: &RequestBody<Command>) -> Result<(), Refusal> {
        let request = SignedRequest::sign_command(body, &identity(ROOT));
        if let Outcome::Refused(refusal) = self.append(Payload::Request(request)) {
            return Err(refusal);
        }
        for voter in VOTERS {
            for (version, head) in links::owed_endorsements(&self.tables, node(voter)).unwrap() {
                let signature = identity(voter).sign(Domain::Head, &body.cluster, &encode(&head));
                self.append(Payload::Endorse(Endorsement { version, node: node(voter), signature }));
            }
        }
        Ok(())
    }

    /// Takes a step that needs no holder.
    pub(super) fn take(&mut self, work: &Work) -> Result<(), Refusal> {
        match work {
            Work::Commit { command, key: None } => self.commit(&self.body(command.clone())),
            Work::Access { change, pieces } => {
                let uploads = pieces.iter().cloned().map(ConfigCommand::Upload);
                let mut commands = uploads.chain([ConfigCommand::Apply(change.clone())]);
                commands.try_for_each(|command| self.commit(&self.body(command)))
            }
            Work::MoveSeats(client) => {
                let seat = |grant| Action::AddClient { name: client.name.clone(), key: client.key, grant };
                let unseat = Action::RemoveClient { name: client.name.clone() };
                std::iter::once(unseat).chain(client.grants.iter().cloned().map(seat)).try_for_each(|action| {
                    let context = [(SEAT_ONLY.to_owned(), String::new())].into();
                    self.commit(&RequestBody { context, ..self.body(action) })
                })
            }
            other => unreachable!("{other:?} needs holders"),
        }
    }

    /// Whether [`ROOT`] may still read the configuration.
    pub(super) fn is_administered_by_root(&self) -> bool {
        records::client_of(&self.tables, &identity(ROOT).public()).unwrap().is_some_and(|client| {
            let query = Query { client: &client, body: &self.body(ConfigCommand::Show), now_ms: TIME_MS };
            query.answer(&self.tables).unwrap().is_ok()
        })
    }

    pub(super) fn cluster(&self) -> Cluster {
        let caller = identity(ROOT).public();
        let client = records::client_of(&self.tables, &caller).unwrap().unwrap();
        let query = Query { client: &client, body: &self.body(ConfigCommand::Show), now_ms: TIME_MS };
        Cluster {
            rsa_bits: std::collections::BTreeMap::new(),
            holders_needed: BTreeMap::new(),
            strictness: symbolon_protocol::internal::strict::Strictness::Off,
            id: self.genesis.cluster_id(),
            name: self.genesis.name.clone(),
            state_version: STATE_VERSION,
            configuration: decode(&query.answer(&self.tables).unwrap().unwrap()).unwrap(),
            keys: BTreeMap::new(),
            membership: members::membership(&self.tables).unwrap(),
            caller,
            removed: Vec::new(),
            suspended: Vec::new(),
            replaced: BTreeMap::new(),
            unproved: std::collections::BTreeSet::new(),
        }
    }

    pub(super) fn plan(&self, text: &str, prune: bool) -> Done<Plan> {
        plan(&self.cluster(), text, prune)
    }

    /// What `config show` prints.
    pub(super) fn show(&self) -> String {
        toml::to_string(&self.cluster().to_file()).unwrap()
    }
}
