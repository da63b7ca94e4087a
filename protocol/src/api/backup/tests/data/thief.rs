//! A thief has one identity of the recommended set-up, and issues random commands while the others follow
//! `docs/operating/incidents.md`.

use super::sessions::child;
use super::suspensions::{remove, resume, suspend};
use super::*;
use crate::command::query::Filter;
use crate::command::request::{ClientCommand, CredentialKind, Grant, RequestSignature, Role};
use crate::model::settings::Setting;
use crate::state::access::changes::access_state;
use crate::state::cluster::settings;
use crate::state::proposals::{self, ProposalState};

const POLICY: &str = include_str!("../../../../../../client/templates/dual-control.cedar");
const DANA: u16 = 102;
const PEOPLE: [(&str, u16); 3] = [("root", ROOT), ("second", SECOND), ("dana", DANA)];
/// The thief's own identities: one for a session, and one for an accomplice.
const SESSION: u16 = 140;
const PUPPET: u16 = 141;
/// What a client's second factor adds to its number.
const FACTOR: u16 = 60;

struct Incident {
    cluster: Cluster,
    thief: u16,
    dice: ChaCha20Rng,
    /// The commands of the honest people.
    commands: usize,
    /// The identities with which the thief has had a request accepted.
    accepted: BTreeSet<u16>,
}

impl Incident {
    /// Approvals need a second factor for odd seeds. The thief has stolen that too.
    fn new(thief: u16, seed: u64) -> Self {
        let mut cluster = Cluster::new(3);
        let grant = Grant { role: Role::Auditor, keys: "*".to_owned() };
        cluster.ask(Action::AddClient { name: name("dana"), key: identity(DANA).public(), grant }).unwrap();
        cluster.add_app();
        for (client, number) in PEOPLE {
            let key = identity(number + FACTOR).public();
            cluster.ask(Action::AddCredential { client: name(client), key, kind: CredentialKind::File }).unwrap();
            cluster.ask(Action::AddToGroup { group: name("approvers"), clients: [name(client)].into() }).unwrap();
        }
        cluster.allow_suspension();
        let rule = if seed % 2 == 1 { "1 of approvers, second factor" } else { "1 of approvers" };
        cluster.policy("dual-control", &POLICY.replace("1 of approvers", rule));
        Self { cluster, thief, dice: ChaCha20Rng::seed_from_u64(seed), commands: 0, accepted: BTreeSet::new() }
    }

    fn send(&mut self, by: u16, command: Command) -> Result<(Digest, Outcome), Refusal> {
        let body = self.cluster.body(by, None, command);
        let request = SignedRequest::sign_command(&body, &identity(by));
        let factor = RequestSignature::confirm(&identity(by + FACTOR), &body.cluster, &request.body.0);
        let digest = request.digest();
        let outcome = self.cluster.order(Payload::Request(request.with_factor(factor)))?;
        (1..=3).for_each(|voter| while self.cluster.world.endorse(voter) {});
        Ok((digest, outcome))
    }

    fn pick<T: Clone>(&mut self, options: &[T]) -> Option<T> {
        options.get(self.dice.next_u32() as usize % options.len().max(1)).cloned()
    }

    fn random_command(&mut self) -> Command {
        let (target, number) = self.pick(&[PEOPLE.as_slice(), &[("app", APP), ("puppet", PUPPET)]].concat()).unwrap();
        let puppet = identity(PUPPET).public();
        let group = name("approvers");
        let grant = |role| Grant { role, keys: "*".to_owned() };
        let mut commands: Vec<Command> = vec![
            suspend(target),
            suspend(target),
            resume(&[target]),
            remove(target),
            remove(target),
            child(SESSION).into(),
            Action::AddClient { name: name("puppet"), key: puppet, grant: grant(Role::Admin) }.into(),
            Action::AddClient { name: name("puppet"), key: puppet, grant: grant(Role::Auditor) }.into(),
            Action::AddToGroup { group: group.clone(), clients: [name(target)].into() }.into(),
            Action::RemoveFromGroup { group, clients: [name(target)].into() }.into(),
            Action::RemoveCredential { client: name(target), key: identity(number + FACTOR).public() }.into(),
            Action::RemovePolicy { name: name("dual-control") }.into(),
            ClientCommand::SetIdentity { name: name(target), key: puppet, overlap_ms: 0 }.into(),
            ClientCommand::RemoveGrants {
                name: name(target),
                grants: [grant(Role::Auditor)].into(),
                data_grants: [].into(),
            }
            .into(),
            SettingsCommand::Change { enable: [].into(), disable: [Setting::ClientSuspension].into() }.into(),
        ];
        let anybody = records::ClientRecord {
            name: name("nobody"),
            key: puppet,
            grants: [].into(),
            added_ms: 0,
            credentials: [].into(),
        };
        let mut waiting = proposals::list(&self.cluster.world.tables, &anybody, true).unwrap();
        waiting.retain(|view| view.state == ProposalState::Waiting);
        for _ in 0..4 {
            let Some(proposal) = self.pick(&waiting).map(|view| view.request.digest()) else { break };
            commands.extend([Action::Approve { proposal }, Action::Reject { proposal }].map(Command::from));
        }
        self.pick(&commands).unwrap()
    }

    fn thief_acts(&mut self) {
        for _ in 0..self.dice.next_u32() % 24 {
            let command = self.random_command();
            let by = self.pick(&[self.thief, self.thief, self.thief, self.thief, SESSION, PUPPET]).unwrap();
            if self.send(by, command).is_ok() {
                self.accepted.insert(by);
            }
        }
    }

    /// From the first honest command on, the thief can change no other client.
    fn honestly(&mut self, by: u16, command: Command) -> Digest {
        self.commands += 1;
        let (digest, _) = self.send(by, command.clone()).unwrap_or_else(|refusal| panic!("{command:?}: {refusal}"));
        let thief = identity(self.thief).public();
        let others = |cluster: &Cluster| {
            let mut clients = access_state(&cluster.world.tables).unwrap().clients;
            clients.retain(|_, client| client.key != thief);
            clients
        };
        let before = others(&self.cluster);
        self.thief_acts();
        assert_eq!(others(&self.cluster), before, "after {command:?}");
        digest
    }
}

#[test]
fn the_others_shut_any_one_thief_out_within_six_commands() {
    for (seed, (stolen, thief)) in (0..60).zip(PEOPLE.into_iter().cycle()) {
        let mut incident = Incident::new(thief, seed);
        let before = access_state(&incident.cluster.world.tables).unwrap();
        let honest = Vec::from_iter(PEOPLE.into_iter().filter(|(_, number)| *number != thief));
        let [(_, administrator), (_, approver)] = honest[..] else { unreachable!() };
        incident.thief_acts();

        incident.honestly(administrator, suspend(stolen));
        let proposal = incident.honestly(administrator, remove(stolen));
        // The thief may have approved its own removal.
        if incident.cluster.client(stolen).is_some() {
            incident.honestly(approver, Action::Approve { proposal }.into());
        }
        let suspended = incident.cluster.suspended();
        if !suspended.is_empty() {
            let proposal =
                incident.honestly(administrator, resume(&Vec::from_iter(suspended.iter().map(String::as_str))));
            incident.honestly(approver, Action::Approve { proposal }.into());
        }

        let cluster = &incident.cluster;
        let after = access_state(&cluster.world.tables).unwrap();
        assert!(incident.commands <= 6 && cluster.suspended().is_empty(), "seed {seed}");
        assert!([stolen, "puppet"].iter().all(|client| cluster.client(client).is_none()), "seed {seed}");
        for (client, number) in honest {
            let record = cluster.client(client).unwrap();
            assert_eq!((record.key, record.credentials.len()), (identity(number).public(), 1), "seed {seed}");
            assert_eq!(after.clients[&record.name].access.groups, [name("approvers")].into(), "seed {seed}");
        }
        // `client changes` shows the entries of the history that this filter takes.
        let filter = Filter { client: Some(stolen.to_owned()), ..Filter::default() };
        let wanted = filter.resolve(&cluster.world.tables).unwrap().unwrap();
        let is_shown = |by: &u16| wanted.is_by(&cluster.world.tables, Some(&identity(*by).public())).unwrap();
        assert!(incident.accepted.iter().all(is_shown) && !is_shown(&administrator), "seed {seed}");
        assert_eq!(after.policies, before.policies, "seed {seed}");
        assert!(settings::is_enabled(&cluster.world.tables, Setting::ClientSuspension).unwrap(), "seed {seed}");
    }
}
