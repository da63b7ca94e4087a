//! RSA generations through `apply`. The log checks no arithmetic, so the holders vote for made-up sharings.

use std::collections::{BTreeMap, BTreeSet};

use rand_chacha::ChaCha20Rng;
use rand_core::{RngCore as _, SeedableRng as _};

use super::*;
use crate::base::error::Refusal;
use crate::base::id::{ClusterId, Digest, Epoch, RequestId};
use crate::base::identity::Domain;
use crate::base::required_version::RequiredVersion;
use crate::base::wire::{Bytes, encode};
use crate::command::entry::Payload;
use crate::command::request::{
    Action, Command, DeletionCommand, DeletionRules, Grant, ImportCommand, KeyCeremony, KeyCommand, KeyPolicy,
    LoginCommand, LoginMethod, LoginRole, NewSession, Participant, Planned, RequestBody, RestoreCommand, Role,
    SessionCommand, SessionKey, SettingsCommand, SignedRequest, TenantCommand, TokenRule, VersionSelector,
};
use crate::crypto::rsa::testing::key;
use crate::format::v1::certificate::Ready;
use crate::format::v1::outcome::Outcome;
use crate::format::v2::absent::ABSENT;
use crate::format::v2::backup::Terms;
use crate::format::v3::rsa::{NO_POSSESSION, to_words};
use crate::model::lifecycle::KeyState;
use crate::model::origin::KeyOrigin;
use crate::model::payload::Pattern;
use crate::model::public_shares::RsaSharing;
use crate::model::roster::RosterPlan;
use crate::model::settings::Setting;
use crate::model::suite::{KeySuite, VerifyingKey};
use crate::sharing::generate::{FaultKind, FaultReport, Vote};
use crate::sharing::rsa::tests::Shared;
use crate::state::access::login_roles;
use crate::state::backup::backups::Inclusion;
use crate::state::backup::increment::Format;
use crate::state::cluster::members::tests::World;
use crate::state::key_of;
use crate::state::records::{self, VersionRecord};
use crate::state::rules::knows_extensions_at;
use crate::state::shares::{turns, upkeep};
use crate::testing::{create_key, create_key_with, identity, name, node, plan};

const ROOT: u16 = 100;
const SECOND: u16 = 101;
const FIRST: KeyVersion = KeyVersion::FIRST;
const SIZE: RsaSize = RsaSize::Bits2048;
const MINUTE_MS: u64 = 60_000;

fn modulus(bits: u32) -> Vec<u8> {
    let [modulus, _] = match bits {
        2048 => key(0),
        2049 => key(2),
        4096 => key(3),
        _ => return vec![0xfd; bits as usize / 8],
    };
    modulus
}

fn public_key(bits: u32) -> VerifyingKey {
    VerifyingKey::from_bytes(KeySuite::Rsa, &modulus(bits)).unwrap()
}

/// A well-formed result of an attempt.
fn core(attempt: &Ceremony, bits: u32, generated_at: Option<Threshold>) -> CertificateCore {
    let modulus = Bytes(modulus(bits));
    let commitments = vec![modulus.clone(); attempt.threshold.get() - 1];
    let sharing = RsaSharing { modulus, share_bits: bits, commitments, generated_at };
    attempt.core(public_key(bits).short(), to_words(&sharing), Digest::from_bytes([1; 32]))
}

fn ready(core: &CertificateCore, by: NodeId) -> Payload {
    let payload = Ready::payload(&core.digest(), &NO_POSSESSION);
    let signature = identity(by.get()).sign(Domain::Ready, &core.cluster, &payload);
    let ready = Ready { possession: NO_POSSESSION, signature };
    Payload::Generate(Vote::Ready { node: by, core: core.clone(), ready })
}

fn creation(action: Action) -> KeyCommand {
    KeyCommand::CreateRsa { size: SIZE, rules: DeletionRules::default(), no_backup: false, parent: None, action }
}

fn rotation() -> Action {
    Action::RotateKey { plan: plan(2, 3), expires_ms: None }
}

fn rotating() -> Action {
    Action::SetKeyPolicy { policy: KeyPolicy { rotate_every_ms: Some(MINUTE_MS), ..KeyPolicy::default() } }
}

fn version(number: u32) -> KeyVersion {
    KeyVersion::new(number).unwrap()
}

fn nodes(numbers: &[u16]) -> Vec<NodeId> {
    numbers.iter().copied().map(node).collect()
}

fn code<T: std::fmt::Debug>(result: Result<T, Refusal>) -> ErrorCode {
    result.unwrap_err().code
}

/// Seven nodes that allow imports.
struct Cluster {
    world: World,
    time_ms: u64,
    requests: u128,
}

impl Cluster {
    fn new() -> Self {
        Self::at(records::STATE_VERSION)
    }

    fn at(state_version: u32) -> Self {
        let mut cluster = Self { world: World::at(state_version, 7), time_ms: 1_000, requests: 0 };
        let allow_imports = SettingsCommand::Change { enable: [Setting::KeyImport].into(), disable: [].into() };
        cluster.ask(ROOT, None, allow_imports).unwrap();
        cluster
    }

    fn order(&mut self, payload: Payload) -> Result<Outcome, Refusal> {
        match self.world.order_at(self.time_ms, payload) {
            Outcome::Refused(refusal) => Err(refusal),
            outcome => Ok(outcome),
        }
    }

    fn body(&mut self, by: u16, key: Option<KeyId>, command: impl Into<Command>) -> RequestBody<Command> {
        self.requests += 1;
        let request_id = RequestId::from_bytes(self.requests.to_be_bytes());
        let cluster = self.world.genesis.cluster_id();
        let body = RequestBody::for_test(cluster, identity(by).public(), self.time_ms, command.into());
        RequestBody { request_id, key, ..body }
    }

    fn submit(&mut self, by: u16, body: &RequestBody<Command>) -> Result<Outcome, Refusal> {
        self.order(Payload::Request(SignedRequest::sign_command(body, &identity(by))))
    }

    fn ask(&mut self, by: u16, key: Option<KeyId>, command: impl Into<Command>) -> Result<Outcome, Refusal> {
        let body = self.body(by, key, command);
        self.submit(by, &body)
    }

    fn begin(&mut self, by: u16, command: impl Into<Command>) -> Result<KeyId, Refusal> {
        match self.ask(by, None, command)? {
            Outcome::Generating { key, .. } => Ok(key),
            other => unreachable!("{other:?}"),
        }
    }

    fn create(&mut self, by: u16, text: &str) -> Result<KeyId, Refusal> {
        self.begin(by, creation(create_key(text, plan(2, 3))))
    }

    fn cancel(&mut self, id: KeyId) -> Result<Outcome, Refusal> {
        self.ask(ROOT, Some(id), KeyCommand::CancelGeneration(self.latest(id).number))
    }

    fn add_key_admin(&mut self, text: &str, number: u16) {
        let grant = Grant { role: Role::KeyAdmin, keys: "*".to_owned() };
        self.ask(ROOT, None, Action::AddClient { name: name(text), key: identity(number).public(), grant }).unwrap();
    }

    fn latest(&self, id: KeyId) -> VersionRecord {
        let tables = &self.world.tables;
        upkeep::version(tables, &id, key_of(tables, Some(id)).unwrap().latest).unwrap()
    }

    fn operation(&self, id: KeyId) -> OperationRecord {
        read(&self.world.tables, &schema::operation(&operation_id(&id, self.latest(id).number))).unwrap().unwrap()
    }

    fn generation(&self, id: KeyId) -> Option<RsaGeneration> {
        generation(&self.world.tables, &id, self.latest(id).number).unwrap()
    }

    /// The keys whose operations the nodes are told to run.
    fn running(&self) -> Vec<KeyId> {
        let operations = turns::next_operations(&self.world.tables, None, 100).unwrap();
        operations.iter().map(|operation| operation.ceremony.key).collect()
    }

    fn commit(&mut self, core: &CertificateCore) {
        let outcomes = Vec::from_iter(core.holders.iter().map(|node| self.order(ready(core, *node)).unwrap()));
        assert_eq!(outcomes.last(), Some(&Outcome::activated(core)));
    }

    fn finish(&mut self, id: KeyId) {
        let attempt = self.operation(id).ceremony;
        self.commit(&core(&attempt, self.generation(id).unwrap().size.bits(), Some(attempt.threshold)));
    }

    fn generate(&mut self, text: &str) -> KeyId {
        let id = self.create(ROOT, text).unwrap();
        self.finish(id);
        id
    }

    fn begin_import(&mut self, text: &str, bits: u32, plan: RosterPlan) -> KeyId {
        let begin = ImportCommand::Begin {
            public_key: public_key(bits),
            token: Digest::from_bytes([9; 32]),
            rules: DeletionRules::default(),
            no_backup: false,
            action: create_key(text, plan),
        };
        self.begin(ROOT, begin).unwrap()
    }

    fn import(&mut self, text: &str, bits: u32) -> KeyId {
        let id = self.begin_import(text, bits, plan(2, 3));
        self.commit(&core(&self.operation(id).ceremony, bits, None));
        id
    }

    /// The first generator reports a fault.
    fn report(&mut self, id: KeyId, kind: FaultKind, culprits: &[u16]) {
        let attempt = self.operation(id).ceremony;
        let by = attempt.roster[0];
        let vote = Vote::fault(&attempt, by, FaultReport::new(kind, nodes(culprits)), &identity(by.get()));
        assert!(matches!(self.order(Payload::Generate(vote)), Ok(Outcome::AttemptEnded { .. })));
    }

    fn rotate_when_due(&mut self, id: KeyId) -> Outcome {
        self.order(Payload::Rotate { key: id, version: FIRST }).unwrap()
    }
}

#[test]
fn one_job_runs_and_the_time_of_the_others_does_not() {
    let mut cluster = Cluster::new();
    let [first, second] = ["a", "b"].map(|text| cluster.create(ROOT, text).unwrap());
    assert_eq!(cluster.running(), [first]);
    assert_eq!([first, second].map(|id| cluster.generation(id).unwrap().ahead), [vec![], vec![SIZE]]);
    assert_eq!(code(cluster.create(ROOT, "b")), ErrorCode::AlreadyExists);

    let waiting = cluster.operation(second).ceremony;
    cluster.time_ms += 600 * MINUTE_MS;
    let expire = Payload::Expire { operation: waiting.operation, epoch: Epoch::FIRST };
    for early in [ready(&core(&waiting, 2048, Some(waiting.threshold)), node(1)), expire] {
        assert_eq!(code(cluster.order(early)), ErrorCode::WrongState);
    }
    cluster.finish(first);
    assert_eq!((cluster.latest(first).state, cluster.generation(first)), (KeyState::Active, None));
    assert_eq!(cluster.running(), [second]);
    assert_eq!(cluster.operation(second).deadline_ms, cluster.time_ms + 120 * MINUTE_MS);

    let curve = cluster.begin(ROOT, create_key("curve", plan(2, 3))).unwrap();
    assert_eq!(BTreeSet::from_iter(cluster.running()), [second, curve].into());
}

/// While an account's next job waits, no other account starts two.
#[test]
fn accounts_take_turns() {
    const CLIENTS: [u16; 4] = [110, 111, 112, 113];
    for seed in 0..6 {
        let mut rng = ChaCha20Rng::seed_from_u64(seed);
        let mut cluster = Cluster::new();
        CLIENTS.iter().for_each(|client| cluster.add_key_admin(&format!("client{client}"), *client));
        let mut jobs = BTreeMap::from(CLIENTS.map(|client| (client, Vec::new())));
        let mut overtaken_by = BTreeMap::from(CLIENTS.map(|client| (client, BTreeSet::new())));
        for step in 0..120 {
            let client = CLIENTS[rng.next_u32() as usize % CLIENTS.len()];
            // The first client has many jobs, and each of the others comes back with one.
            let wanted = if client == CLIENTS[0] { 5 } else { 1 };
            let own = jobs.get_mut(&client).unwrap();
            if own.len() < wanted {
                own.push(cluster.create(client, &format!("key{step}")).unwrap());
                continue;
            }
            let [running] = cluster.running().try_into().unwrap();
            if own.len() > 2 && rng.next_u32() % 4 == 0 {
                cluster.cancel(own.remove(1)).unwrap();
                continue;
            }
            let owner = *jobs.iter().find(|(_, own)| own.first() == Some(&running)).unwrap().0;
            cluster.cancel(jobs.get_mut(&owner).unwrap().remove(0)).unwrap();
            overtaken_by.insert(owner, BTreeSet::new());
            for (other, _) in jobs.iter().filter(|(other, own)| **other != owner && !own.is_empty()) {
                let is_first_time = overtaken_by.get_mut(other).unwrap().insert(owner);
                assert!(is_first_time, "seed {seed}, step {step}: {owner} overtook {other} twice");
            }
        }
    }
}

#[test]
fn neither_sessions_nor_further_clients_of_a_tenant_escape_the_quota() {
    let mut cluster = Cluster::new();
    let tenant = Tenant::new("acme").unwrap();
    cluster.ask(ROOT, None, TenantCommand::Add(tenant.clone())).unwrap();
    for (text, number) in [("one", 111), ("other", 112)] {
        let add = TenantCommand::AddClient { name: name(text), key: identity(number).public(), tenant: tenant.clone() };
        cluster.ask(ROOT, None, add).unwrap();
        cluster.add_key_admin(text, number);
    }
    cluster.add_key_admin("keys", 110);
    let identity = SessionKey::of(&identity(130));
    cluster.ask(110, None, SessionCommand::OpenChild { identity, ttl_ms: MINUTE_MS, max_ttl_ms: MINUTE_MS }).unwrap();

    for (prefix, client, companion) in [("plain", 110, 130), ("acme", 111, 112)] {
        let names = (0..limits::RSA_JOBS_OF_ACCOUNT).map(|number| format!("{prefix}/key{number}"));
        let jobs = Vec::from_iter(names.map(|text| cluster.create(client, &text).unwrap()));
        let more = format!("{prefix}/more");
        assert_eq!([client, companion].map(|by| code(cluster.create(by, &more))), [ErrorCode::TooLarge; 2]);
        cluster.cancel(jobs[3]).unwrap();
        cluster.create(companion, &more).unwrap();
    }
    let id = cluster.create(SECOND, "unaffected").unwrap();
    assert_eq!(cluster.generation(id).unwrap().ahead.len(), 2);
}

#[test]
fn the_subjects_of_a_login_role_share_one_quota() {
    const BROKER: u16 = 110;
    let mut cluster = Cluster::new();
    cluster.ask(ROOT, None, LoginCommand::AddBroker { name: name("broker"), key: identity(BROKER).public() }).unwrap();
    let mut rule = TokenRule::new("https://issuer.test".to_owned(), "symbolon".to_owned());
    rule.claims.insert("sub".to_owned(), [Pattern::new("*").unwrap()].into());
    let role = LoginRole {
        brokers: [name("broker")].into(),
        grants: [Grant { role: Role::KeyAdmin, keys: "*".to_owned() }].into(),
        ..LoginRole::new(name("ci"), LoginMethod::Jwt(rule))
    };
    cluster.ask(ROOT, None, LoginCommand::PutRole { role, replace: false }).unwrap();
    let checked = login_roles::record(&cluster.world.tables, &name("ci")).unwrap().unwrap().requirements();
    let sessions =
        [("one", 130), ("other", 131)].map(|(subject, key)| NewSession::new(subject, SessionKey::of(&identity(key))));
    cluster.ask(BROKER, None, SessionCommand::Open { role: name("ci"), checked, sessions: sessions.into() }).unwrap();

    for number in 0..limits::RSA_JOBS_OF_ACCOUNT {
        cluster.create(130, &format!("key{number}")).unwrap();
    }
    assert_eq!(code(cluster.create(131, "more")), ErrorCode::TooLarge);
}

#[test]
fn a_full_queue_delays_scheduled_rotations_but_not_those_of_a_tenant() {
    let mut cluster = Cluster::new();
    cluster.ask(ROOT, None, TenantCommand::Add(Tenant::new("acme").unwrap())).unwrap();
    let names = (0..limits::RSA_JOBS_OF_ACCOUNT).map(|number| format!("team{number}/key"));
    let busy = Vec::from_iter(names.map(|text| cluster.generate(&text)));
    let [late, planned, of_tenant] = ["late", "planned", "acme/key"].map(|text| cluster.generate(text));
    for id in busy.iter().chain([&late, &of_tenant]) {
        cluster.ask(ROOT, Some(*id), rotating()).unwrap();
    }
    let schedule = Action::ScheduleKey { at_ms: MINUTE_MS, planned: Planned::Rotate };
    let Ok(Outcome::Scheduled { number, .. }) = cluster.ask(ROOT, Some(planned), schedule) else { unreachable!() };

    cluster.time_ms += MINUTE_MS;
    for id in busy.iter().chain([&of_tenant]) {
        assert_eq!(cluster.rotate_when_due(*id), Outcome::Generating { key: *id, version: version(2) });
    }
    assert_eq!((cluster.rotate_when_due(late), cluster.latest(late).number), (Outcome::Noted, FIRST));
    let due = || Payload::Scheduled { key: planned, number };
    let missed = Outcome::Missed { key: planned, number, why: ErrorCode::OperationRunning, again: true };
    assert_eq!(cluster.order(due()), Ok(missed));

    cluster.finish(busy[0]);
    cluster.time_ms += MINUTE_MS;
    assert_eq!(cluster.order(due()), Ok(Outcome::Generating { key: planned, version: version(2) }));
}

#[test]
fn a_job_is_cancelled_while_it_waits_or_runs_and_never_once_it_is_done() {
    let mut cluster = Cluster::new();
    let [running, waiting, last] = ["a", "b", "c"].map(|text| cluster.create(ROOT, text).unwrap());
    let signer = Grant { role: Role::Signer, keys: "*".to_owned() };
    cluster
        .ask(ROOT, None, Action::AddClient { name: name("app"), key: identity(110).public(), grant: signer })
        .unwrap();
    assert_eq!(code(cluster.ask(110, Some(waiting), KeyCommand::CancelGeneration(FIRST))), ErrorCode::PermissionDenied);

    let attempt = cluster.operation(running).ceremony;
    cluster.cancel(waiting).unwrap();
    assert_eq!(cluster.running(), [running]);
    cluster.cancel(running).unwrap();
    assert_eq!(cluster.running(), [last]);
    let late = ready(&core(&attempt, 2048, Some(attempt.threshold)), node(1));
    assert_eq!(code(cluster.order(late)), ErrorCode::WrongState);

    cluster.finish(last);
    let import = cluster.begin_import("import", 2048, plan(2, 3));
    assert_eq!([last, running, import].map(|id| code(cluster.cancel(id))), [ErrorCode::WrongState; 3]);
    let states = [running, waiting, last].map(|id| cluster.latest(id).state);
    assert_eq!(states, [KeyState::Failed, KeyState::Failed, KeyState::Active]);
    assert_eq!(queue(&cluster.world.tables), Ok(Vec::new()));
    assert_ne!(cluster.create(ROOT, "a").unwrap(), running);
}

#[test]
fn withdrawing_a_key_ends_its_job_and_starts_the_next() {
    let revoke = Action::RevokeKey { reason: "leaked".to_owned() };
    let delete = DeletionCommand::Delete { confirm: name("ca"), wait_ms: 7 * 24 * 60 * MINUTE_MS, companion: None };
    for (command, selector) in [
        (Command::from(Action::SuspendKey), VersionSelector::Active),
        (revoke.into(), VersionSelector::All),
        (delete.into(), VersionSelector::All),
    ] {
        for waits in [false, true] {
            let mut cluster = Cluster::new();
            let id = cluster.generate("ca");
            let before = waits.then(|| cluster.create(SECOND, "before").unwrap());
            cluster.ask(ROOT, Some(id), rotation()).unwrap();
            let after = cluster.create(ROOT, "after").unwrap();
            let body = RequestBody { version: selector, ..cluster.body(ROOT, Some(id), command.clone()) };
            cluster.submit(ROOT, &body).unwrap();
            assert_eq!((cluster.latest(id).state, cluster.generation(id)), (KeyState::Failed, None), "{command:?}");
            assert_eq!(cluster.running(), [before.unwrap_or(after)]);
        }
    }
}

#[test]
fn a_job_has_three_attempts() {
    let mut cluster = Cluster::new();
    let [id, next] = ["a", "b"].map(|text| cluster.create(ROOT, text).unwrap());
    cluster.report(id, FaultKind::Restarted, &[]);
    let OperationRecord { ceremony, deadline_ms, .. } = cluster.operation(id);
    cluster.time_ms = deadline_ms;
    cluster.order(Payload::Expire { operation: ceremony.operation, epoch: ceremony.epoch }).unwrap();
    assert_eq!((cluster.generation(id).unwrap().attempt, cluster.running()), (3, vec![id]));
    assert_eq!(cluster.operation(id).deadline_ms, deadline_ms + 120 * MINUTE_MS);
    cluster.report(id, FaultKind::WrongResult, &[]);
    assert_eq!((cluster.latest(id).state, cluster.running()), (KeyState::Failed, vec![next]));
}

#[test]
fn further_nodes_of_the_roster_are_awaited_and_only_spares_replace_a_generator() {
    let mut cluster = Cluster::new();
    let plan = RosterPlan { spares: nodes(&[6]), ..plan(2, 5) };
    let [id, failing] = ["a", "b"].map(|text| cluster.begin(ROOT, creation(create_key(text, plan.clone()))).unwrap());
    assert_eq!(cluster.generation(id).unwrap().generators, nodes(&[1, 2, 3]));
    cluster.report(id, FaultKind::Unresponsive, &[2]);
    assert_eq!(cluster.generation(id).unwrap().generators, nodes(&[1, 6, 3]));
    cluster.finish(id);
    let version = cluster.latest(id);
    assert_eq!((Vec::from_iter(version.awaited()), version.roster), (nodes(&[4, 5]), nodes(&[1, 6, 3])));

    cluster.report(failing, FaultKind::Unresponsive, &[2]);
    cluster.report(failing, FaultKind::Unresponsive, &[3]);
    assert_eq!(cluster.latest(failing).state, KeyState::Failed);
}

#[test]
fn a_generator_of_a_waiting_job_leaves_only_as_lost_and_a_spare_takes_its_place() {
    let mut cluster = Cluster::new();
    let first = cluster.create(ROOT, "a").unwrap();
    let plan = RosterPlan { roster: nodes(&[1, 2, 7]), spares: nodes(&[4]), ..plan(2, 3) };
    let id = cluster.begin(ROOT, creation(create_key("b", plan))).unwrap();
    let remove = |lost| Action::RemoveMember { id: node(7), lost };
    assert_eq!(code(cluster.ask(ROOT, None, remove(false))), ErrorCode::StillNeeded);
    cluster.ask(ROOT, None, remove(true)).unwrap();
    cluster.finish(first);
    cluster.report(id, FaultKind::Unresponsive, &[7]);
    cluster.finish(id);
    assert_eq!(cluster.latest(id).roster, nodes(&[1, 2, 4]));
}

#[test]
fn a_vote_must_state_the_size_and_origin_that_were_asked_for() {
    let mut cluster = Cluster::new();
    let id = cluster.create(ROOT, "generated").unwrap();
    let import = cluster.begin_import("imported", 2048, plan(2, 3));
    let [two, three] = [2, 3].map(|threshold| Threshold::new(threshold, 5));
    let generating = cluster.operation(id).ceremony;
    let importing = cluster.operation(import).ceremony;
    for wrong in [
        core(&generating, 4096, two),
        core(&generating, 2049, two),
        core(&generating, 2048, three),
        core(&generating, 2048, None),
        core(&importing, 2048, two),
    ] {
        let refusal = cluster.order(ready(&wrong, node(1))).unwrap_err();
        assert_eq!(refusal.message, "the vote is for an RSA key of another size or origin than was asked for");
    }
    cluster.commit(&core(&generating, 2048, two));
    cluster.commit(&core(&importing, 2048, None));
}

#[test]
fn a_generated_key_takes_no_imported_version() {
    let mut cluster = Cluster::new();
    let generated = cluster.generate("generated");
    let imported = cluster.import("imported", 2048);
    let token = Digest::from_bytes([9; 32]);
    let import = ImportCommand::Rotate { public_key: public_key(4096), token, action: rotation() };
    assert_eq!(code(cluster.ask(ROOT, Some(generated), import.clone())), ErrorCode::InvalidArgument);

    // Nor does an import displace a generation, or end it.
    cluster.ask(ROOT, Some(imported), rotation()).unwrap();
    assert_eq!(code(cluster.ask(ROOT, Some(imported), import.clone())), ErrorCode::OperationRunning);
    assert_eq!(code(cluster.ask(ROOT, Some(imported), ImportCommand::Cancel(version(2)))), ErrorCode::WrongState);
    cluster.cancel(imported).unwrap();
    cluster.ask(ROOT, Some(imported), import).unwrap();
    assert_eq!(cluster.generation(imported), None);
}

#[test]
fn an_imported_key_rotates_to_a_generated_version_that_is_no_weaker() {
    let mut cluster = Cluster::new();
    for (bits, size) in [(2048, SIZE), (2049, RsaSize::Bits3072), (4096, RsaSize::Bits4096)] {
        let [asked, automatic] = ["asked", "automatic"].map(|text| cluster.import(&format!("{text}{bits}"), bits));
        cluster.ask(ROOT, Some(asked), rotation()).unwrap();
        cluster.ask(ROOT, Some(automatic), rotating()).unwrap();
        cluster.time_ms += MINUTE_MS;
        cluster.rotate_when_due(automatic);
        for id in [asked, automatic] {
            assert_eq!(cluster.generation(id).unwrap().size, size);
            cluster.finish(id);
            let versions = records::versions(&cluster.world.tables, &id).unwrap();
            let facts =
                Vec::from_iter(versions.iter().map(|version| (version.state, version.core().unwrap().origin())));
            assert_eq!(facts, [(KeyState::Rotated, KeyOrigin::Imported), (KeyState::Active, KeyOrigin::Generated)]);
        }
    }
}

#[test]
fn a_rotation_may_state_another_size_but_only_for_an_rsa_key() {
    let mut cluster = Cluster::new();
    let id = cluster.generate("ca");
    let larger = KeyCommand::RotateRsa { size: RsaSize::Bits4096, action: rotation() };
    let curve = cluster.begin(ROOT, create_key("curve", plan(2, 3))).unwrap();
    assert_eq!(code(cluster.ask(ROOT, Some(curve), larger.clone())), ErrorCode::InvalidArgument);
    cluster.ask(ROOT, Some(id), larger.clone()).unwrap();
    assert_eq!(cluster.generation(id).unwrap().size, RsaSize::Bits4096);
    assert_eq!(code(cluster.ask(ROOT, Some(id), larger)), ErrorCode::OperationRunning);
}

#[test]
fn policies_take_the_rsa_commands_for_creation_rotation_and_revocation() {
    let mut cluster = Cluster::new();
    let id = cluster.generate("ca");
    let pending = cluster.create(ROOT, "pending").unwrap();
    for (verb, key, command) in [
        ("create key", None, creation(create_key("new", plan(2, 3)))),
        ("rotate key", Some(id), KeyCommand::RotateRsa { size: SIZE, action: rotation() }),
        ("revoke key", Some(pending), KeyCommand::CancelGeneration(FIRST)),
    ] {
        let text = format!(r#"forbid (principal, action == Action::"{verb}", resource);"#);
        cluster.ask(ROOT, None, Action::PutPolicy { name: name("rule"), text }).unwrap();
        assert_eq!(code(cluster.ask(ROOT, key, command)), ErrorCode::PermissionDenied, "{verb}");
    }
}

#[test]
fn a_shape_that_cannot_generate_is_refused_with_the_alternative() {
    let mut cluster = Cluster::new();
    for (plan, advice) in [
        (plan(2, 2), "takes 3 nodes, and the roster has 2: add a node"),
        (plan(3, 4), "takes 5 nodes, and the roster has 4: generate it with threshold 2"),
        (plan(5, 7), "at most 4, and not 5: generate it with threshold 4"),
    ] {
        let refusal = cluster.begin(ROOT, creation(create_key("new", plan.clone()))).unwrap_err();
        assert!(refusal.code == ErrorCode::InvalidArgument && refusal.message.contains(advice), "{refusal}");
        let id = cluster.begin_import(&format!("imported{}", plan.threshold), 2048, plan.clone());
        cluster.commit(&core(&cluster.operation(id).ceremony, 2048, None));
        assert_eq!(cluster.ask(ROOT, Some(id), Action::RotateKey { plan, expires_ms: None }), Err(refusal));
    }
    let mut degraded = cluster.body(ROOT, None, creation(create_key("new", plan(2, 5))));
    degraded.context.insert(ABSENT.to_owned(), "5".to_owned());
    assert!(cluster.submit(ROOT, &degraded).unwrap_err().message.contains("only while its whole roster is up"));
    assert_eq!(queue(&cluster.world.tables), Ok(Vec::new()));
    cluster.begin(ROOT, creation(create_key("new", plan(4, 7)))).unwrap();
}

#[test]
fn a_ceremony_has_exactly_the_generators_and_takes_no_place_before_it_is_confirmed() {
    let mut cluster = Cluster::new();
    let mut ceremony = |holders| {
        let plan = plan(2, holders);
        let root = Participant { identity: identity(ROOT).public(), nodes: plan.roster.iter().copied().collect() };
        let ceremony = KeyCeremony { participants: [(name("root"), root)].into(), release: "1".to_owned() };
        cluster.ask(ROOT, None, creation(create_key_with("ca", plan, KeyPolicy::default(), Some(ceremony))))
    };
    assert!(ceremony(4).unwrap_err().message.contains("on exactly 3 nodes"));
    assert!(matches!(ceremony(3), Ok(Outcome::Waiting { .. })));
    assert_eq!(queue(&cluster.world.tables), Ok(Vec::new()));
}

#[test]
fn resharing_keeps_the_threshold_at_generation() {
    let mut shared = Shared::import(0, &[1, 2, 3], 2);
    let generated_at = Some(shared.core.threshold);
    shared.core.verifying_shares = to_words(&RsaSharing { generated_at, ..shared.core.rsa_sharing().unwrap() });
    let core = shared.reshare(&[2, 3, 4, 5], 3).core;
    assert_eq!((core.threshold.get(), core.rsa_generation_threshold()), (3, generated_at));
    assert_eq!([4, 5].map(|state_version| knows_extensions_at(state_version, &core)), [false, true]);
}

#[test]
fn only_the_third_format_of_backups_holds_a_generated_version() {
    let mut cluster = Cluster::new();
    let admitted = |cluster: &Cluster| {
        [Format::First, Format::Second, Format::Third].map(|one| one.admit(&cluster.world.tables).unwrap().is_ok())
    };
    cluster.generate("not-included");
    let id = cluster.import("ca", 2048);
    let included = Inclusion { from_ms: Some(0), ..Inclusion::default() };
    cluster.world.tables.insert(schema::inclusion(&id), encode(&included));
    cluster.ask(ROOT, Some(id), rotating()).unwrap();
    assert_eq!(admitted(&cluster), [false, false, true]);
    cluster.ask(ROOT, Some(id), Action::SetKeyPolicy { policy: KeyPolicy::default() }).unwrap();
    cluster.ask(ROOT, Some(id), rotation()).unwrap();
    assert_eq!(admitted(&cluster), [true; 3]);
    cluster.finish(id);
    assert_eq!(admitted(&cluster), [false, false, true]);
}

#[test]
fn a_staged_version_has_a_size_only_if_it_was_generated() {
    let mut cluster = Cluster::new();
    let keys = [(cluster.generate("generated"), Some(SIZE)), (cluster.import("imported", 2048), None)];
    for (id, size) in keys {
        assert_eq!(staged_size(&cluster.world.tables, &id, FIRST), Ok(None));
        cluster.world.tables.insert(schema::staged(&id), encode(&FIRST));
        assert_eq!(staged_size(&cluster.world.tables, &id, FIRST), Ok(size));
    }
}

/// The codes are those of release 0.4.0, because the history records them.
#[test]
fn earlier_state_versions_generate_no_rsa_key_and_name_the_upgrade() {
    use ErrorCode::{InvalidArgument, Unsupported, WrongState};
    let mut cluster = Cluster::at(4);
    let id = cluster.import("ca", 2048);
    for (key, command, expected) in [
        (None, Command::from(creation(create_key("new", plan(2, 3)))), InvalidArgument),
        (Some(id), KeyCommand::RotateRsa { size: SIZE, action: rotation() }.into(), InvalidArgument),
        (Some(id), KeyCommand::CancelGeneration(FIRST).into(), InvalidArgument),
        (Some(id), rotating().into(), InvalidArgument),
        (Some(id), rotation().into(), Unsupported),
        (Some(id), Action::ScheduleKey { at_ms: MINUTE_MS, planned: Planned::Rotate }.into(), Unsupported),
    ] {
        let refusal = cluster.ask(ROOT, key, command).unwrap_err();
        assert_eq!((refusal.code, RequiredVersion::of(&refusal)), (expected, Some(RequiredVersion(5))), "{refusal}");
    }
    let released = KeyCommand::CreateWithSuite { suite: KeySuite::Rsa, action: create_key("new", plan(2, 3)) };
    assert_eq!(code(cluster.ask(ROOT, None, released)), Unsupported);

    // To that release the extension is malformed, which it notices after the voter and before the signature.
    let import = cluster.begin_import("other", 4096, plan(2, 3));
    let attempt = cluster.operation(import).ceremony;
    let extended = core(&attempt, 4096, Some(attempt.threshold));
    let Payload::Generate(Vote::Ready { ready: of_another, .. }) = ready(&extended, node(2)) else { unreachable!() };
    let forged = Payload::Generate(Vote::Ready { node: node(1), core: extended.clone(), ready: of_another });
    assert_eq!(code(cluster.order(forged)), WrongState);
    assert_eq!(code(cluster.order(ready(&extended, node(4)))), ErrorCode::PermissionDenied);
}

#[test]
fn an_earlier_state_version_restores_no_generated_version_and_says_why() {
    let mut old = Cluster::new();
    let id = old.generate("ca");
    let core = old.latest(id).core().unwrap().clone();
    let mut new = Cluster::at(4);
    let terms = Terms { source: ClusterId::from_bytes([1; 32]), roster: nodes(&[1, 2, 3]), threshold: None };
    new.ask(ROOT, None, RestoreCommand::Begin(terms)).unwrap();
    let refusal = new.ask(ROOT, None, RestoreCommand::Activate { core, ready: BTreeMap::new() }).unwrap_err();
    assert_eq!((refusal.code, RequiredVersion::of(&refusal)), (ErrorCode::WrongState, Some(RequiredVersion(5))));
}

#[test]
fn no_rotation_is_planned_for_a_key_whose_shape_cannot_generate() {
    let mut cluster = Cluster::new();
    let id = cluster.begin_import("all-three", 2048, plan(3, 3));
    cluster.commit(&core(&cluster.operation(id).ceremony, 2048, None));
    for action in [rotating(), Action::ScheduleKey { at_ms: MINUTE_MS, planned: Planned::Rotate }] {
        assert_eq!(code(cluster.ask(ROOT, Some(id), action)), ErrorCode::InvalidArgument);
    }
}
