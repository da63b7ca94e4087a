//! A cluster of pure state with real certificates, whose holders, custodians and clients are played by the test.

mod data;
mod files;
mod journey;
mod rules;
mod secrecy;

use std::collections::{BTreeMap, BTreeSet};

use rand_chacha::ChaCha20Rng;
use rand_core::{RngCore as _, SeedableRng as _};

use super::archive::{Archive, Part, SignedManifest};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{ClusterId, Digest, Epoch, KeyId, KeyVersion, NodeId, RequestId, Threshold};
use crate::base::identity::Domain;
use crate::base::table::{Tables, read};
use crate::base::wire::encode;
use crate::command::entry::{Entry, LogEntry, Payload, Witness};
use crate::command::record::Record;
use crate::command::request::{
    Action, BackupCommand, Command, KeyPolicy, RequestBody, RestoreCommand, RestoreStep, ServiceCommand,
    SettingsCommand, SignedRequest,
};
use crate::crypto::group::Ed25519;
use crate::format::schema::replicated as schema;
use crate::format::v1::certificate::CertificateCore;
use crate::format::v1::outcome::Outcome;
use crate::format::v2::backup::{ATTRIBUTE, DELAY_MS, Manifest, Origin, Receipt, Terms, VersionId};
use crate::sharing::escrow::custodian::{Custodian, Custody};
use crate::sharing::escrow::dealing::{Dealing, ready_vote};
use crate::sharing::generate::{ShareSecret, Vote};
use crate::sharing::redistribute::bridge;
use crate::state::backup::backups::view::{Coverage, OpenBackup, overview};
use crate::state::backup::snapshot::Lineage;
use crate::state::cluster::members::tests::World;
use crate::state::records::{self, OperationRecord, VersionRecord};
use crate::state::{Viewer, operation_id};
use crate::testing::{create_key_with, identity, name, node, plan};

const ROOT: u16 = 100;
const SECOND: u16 = 101;
/// The identities of alice, bob and carol.
const CUSTODIANS: [u16; 3] = [200, 201, 202];

fn custodian(number: u16) -> Custodian {
    Custodian::new(name(["alice", "bob", "carol", "dave"][usize::from(number - 200)]), &identity(number))
}

fn custody(threshold: usize, numbers: &[u16]) -> Custody {
    let custodians = numbers.iter().map(|number| (custodian(*number).name, custodian(*number).fingerprint())).collect();
    Custody { threshold: Threshold::new(threshold, numbers.len()).unwrap(), custodians, delay_ms: DELAY_MS }
}

/// Every command of the two areas that has a row of its own, for the tests of roles.
pub(crate) fn commands() -> Vec<Command> {
    let digest = Digest::from_bytes([3; 32]);
    let cluster = ClusterId::from_bytes([4; 32]);
    let origin = Origin { cluster, index: 1, root: digest, time_ms: 0 };
    let snapshot = digest;
    let contents = digest;
    let parts = digest;
    let omitted = BTreeSet::new();
    let manifest = Manifest { backup: digest, origin, membership: 0, snapshot, contents, parts, omitted };
    let receipt = Receipt { signature: manifest.sign(&identity(1)), manifest: manifest.clone(), custodian: node(1) };
    let backups = [
        BackupCommand::Register(custodian(200)),
        BackupCommand::SetCustodians(custody(2, &CUSTODIANS)),
        BackupCommand::CancelCustodians,
        BackupCommand::Include { custody: digest },
        BackupCommand::CancelInclusion,
        BackupCommand::Exclude,
        BackupCommand::Begin,
        BackupCommand::Confirm(receipt),
        BackupCommand::Show { key: None, after: None },
        BackupCommand::Attest(manifest),
    ];
    let service = [
        ServiceCommand::Begin,
        ServiceCommand::Poll { session: digest, since: 0, root: None, reported: 0 },
        ServiceCommand::Written { session: digest, through: 0, dealings: Vec::new() },
        ServiceCommand::Promote(name("key")),
        ServiceCommand::ShowApproval,
        ServiceCommand::Show { key: None, after: None },
    ];
    let settings = [SettingsCommand::Show, SettingsCommand::Change { enable: [].into(), disable: [].into() }];
    (backups.map(Command::Backup).into_iter().chain(service.map(Command::Service)))
        .chain(settings.map(Command::Settings))
        .chain(
            [RestoreCommand::Finish, RestoreCommand::CloseStep(RestoreStep::DeletionSuspended)].map(Command::Restore),
        )
        .collect()
}

struct Cluster {
    world: World,
    time_ms: u64,
    rng: ChaCha20Rng,
    shares: BTreeMap<(VersionId, NodeId), ShareSecret>,
    history: Vec<Record>,
    /// A request of the client that collects backups.
    collector: RequestBody<Command>,
}

impl Cluster {
    fn new(voters: u16) -> Self {
        Self::of(World::new(voters))
    }

    fn of(world: World) -> Self {
        let rng = ChaCha20Rng::seed_from_u64(world.genesis.members.len() as u64);
        let collector =
            RequestBody::for_test(world.genesis.cluster_id(), identity(ROOT).public(), 0, Action::Status.into());
        Self { world, time_ms: 1_000, rng, shares: BTreeMap::new(), history: Vec::new(), collector }
    }

    /// Three nodes, with two of three custodians.
    fn with_custodians() -> Self {
        let mut cluster = Self::new(3);
        cluster.set_custodians(ROOT, 2, &CUSTODIANS).unwrap();
        cluster
    }

    fn set_state_version(&mut self, state_version: u32) {
        let cluster = records::ClusterRecord { state_version, ..records::cluster(&self.world.tables).unwrap() };
        self.world.tables.insert(schema::cluster(), encode(&cluster));
    }

    fn id(&self) -> ClusterId {
        self.world.genesis.cluster_id()
    }

    fn order(&mut self, payload: Payload) -> Result<Outcome, Refusal> {
        let entry = encode(&Entry { time_ms: self.time_ms, payload: payload.clone() });
        let outcome = self.world.order_at(self.time_ms, payload);
        let index = self.history.len() as u64 + 1;
        self.history.push(Record::new(index, LogEntry::Normal(&entry), &outcome, Digest::from_bytes([0; 32])));
        match outcome {
            Outcome::Refused(refusal) => Err(refusal),
            outcome => Ok(outcome),
        }
    }

    fn body(&mut self, by: u16, key: Option<KeyId>, command: impl Into<Command>) -> RequestBody<Command> {
        let mut id = [0; 16];
        self.rng.fill_bytes(&mut id);
        let body = RequestBody::for_test(self.id(), identity(by).public(), self.time_ms, command.into());
        RequestBody { request_id: RequestId::from_bytes(id), key, ..body }
    }

    fn submit(&mut self, by: u16, body: &RequestBody<Command>) -> Result<(Digest, Outcome), Refusal> {
        let request = SignedRequest::sign_command(body, &identity(by));
        Ok((request.digest(), self.order(Payload::Request(request))?))
    }

    fn ask_about(
        &mut self,
        by: u16,
        key: Option<KeyId>,
        command: impl Into<Command>,
    ) -> Result<(Digest, Outcome), Refusal> {
        let body = self.body(by, key, command);
        self.submit(by, &body)
    }

    fn ask(&mut self, command: impl Into<Command>) -> Result<(Digest, Outcome), Refusal> {
        self.ask_about(ROOT, None, command)
    }

    fn policy(&mut self, called: &str, text: &str) {
        self.ask(Action::PutPolicy { name: name(called), text: text.to_owned() }).unwrap();
    }

    fn set_custodians(&mut self, by: u16, threshold: usize, numbers: &[u16]) -> Result<Outcome, Refusal> {
        for number in numbers {
            self.ask_about(by, None, BackupCommand::Register(custodian(*number)))?;
        }
        Ok(self.ask_about(by, None, BackupCommand::SetCustodians(custody(threshold, numbers)))?.1)
    }

    fn create(&mut self, called: &str, included: bool) -> KeyId {
        self.create_with(called, included.then(|| custody(2, &CUSTODIANS)), KeyPolicy::default()).unwrap()
    }

    /// Creates a 2-of-3 key. The test deals its shares in place of a DKG.
    fn create_with(&mut self, called: &str, custody: Option<Custody>, policy: KeyPolicy) -> Result<KeyId, Refusal> {
        let mut body = self.body(ROOT, None, create_key_with(called, plan(2, 3), policy, None));
        body.context.extend(custody.map(|custody| (ATTRIBUTE.to_owned(), custody.digest().to_string())));
        let key = KeyId::from_bytes(*self.submit(ROOT, &body)?.0.as_bytes());
        self.generate(key, KeyVersion::FIRST);
        Ok(key)
    }

    fn generate(&mut self, key: KeyId, version: KeyVersion) {
        let row = schema::operation(&operation_id(&key, version));
        let ceremony = read::<OperationRecord>(&self.world.tables, &row).unwrap().unwrap().ceremony;
        let mut secret = [0; 32];
        self.rng.fill_bytes(&mut secret[..31]);
        let dealt = bridge::deal::<crate::group::Ed25519>(
            &ShareSecret::new(&secret),
            ceremony.threshold,
            &ceremony.roster,
            &mut self.rng,
        );
        let dealt = dealt.unwrap();
        let verifying = dealt.subshares.values().map(|share| share.verifying_share().unwrap()).collect();
        let core = ceremony.core(dealt.commitments[0], verifying, Digest::from_bytes([0; 32]));
        for (node, share) in dealt.subshares {
            let ready = ready_vote(&core, (node, &identity(node.get())), &share, &mut self.rng).unwrap();
            self.order(Payload::Generate(Vote::Ready { node, core: core.clone(), ready })).unwrap();
            self.shares.insert(((key, version), node), share);
        }
        self.witness(&core);
    }

    fn version(&self, key: &KeyId) -> VersionRecord {
        self.numbered(key, KeyVersion::FIRST)
    }

    fn numbered(&self, key: &KeyId, version: KeyVersion) -> VersionRecord {
        read(&self.world.tables, &schema::version(key, version)).unwrap().unwrap()
    }

    fn witness(&mut self, core: &CertificateCore) {
        let certificate = records::certificate(&self.world.tables, &core.key, &self.numbered(&core.key, core.version))
            .unwrap()
            .unwrap();
        for node in core.holders.iter().copied() {
            let sign = |domain, payload: &[u8]| Some(identity(node.get()).sign(domain, &core.cluster, payload));
            let activated = sign(Domain::Activated, core.digest().as_bytes());
            let head = sign(Domain::Head, &encode(&certificate.activation.head));
            let witness = Witness { key: core.key, version: core.version, epoch: core.epoch, node, activated, head };
            self.order(Payload::Witness(witness)).unwrap();
        }
    }

    fn open(&self, backup: &Digest) -> Result<OpenBackup<'_, impl Tables + std::fmt::Debug>, Refusal> {
        OpenBackup::of(&self.world.tables, backup, &self.collector).unwrap()
    }

    /// The names of the keys that a new backup would hold.
    fn backed_up(&mut self) -> Result<Vec<String>, Refusal> {
        let (id, _) = self.ask(BackupCommand::Begin)?;
        let mut names: Vec<_> =
            self.open(&id)?.snapshot().unwrap().0.keys.iter().map(|key| key.record.name.to_string()).collect();
        names.sort();
        Ok(names)
    }

    /// A backup that nodes 1 and 2 deal and sign. `alter` changes the parts before they sign.
    fn backup_with(&mut self, alter: impl FnOnce(&mut Vec<Part>)) -> Archive {
        let (backup, _) = self.ask(BackupCommand::Begin).unwrap();
        let mut rng = ChaCha20Rng::from_seed(*backup.as_bytes());
        let open = self.open(&backup).unwrap();
        let (recipients, threshold) = open.recipients().unwrap();
        let mut parts = Vec::new();
        for (id, certificate) in open.certificates(None).unwrap().0 {
            let core = open.dealable(id, Epoch::FIRST).unwrap().unwrap();
            let deal = |dealer| {
                (
                    dealer,
                    Dealing::new(&core, (dealer, &self.shares[&(id, dealer)]), (&recipients, threshold), &mut rng)
                        .unwrap(),
                )
            };
            parts.push(Part { dealings: [node(1), node(2)].map(deal).into(), certificate: certificate.unwrap() });
        }
        alter(&mut parts);
        let (snapshot, (origin, membership)) = open.snapshot().unwrap();
        let manifest = Manifest {
            backup,
            origin,
            membership,
            snapshot: snapshot.digest(),
            contents: Manifest::contents_of(&parts.iter().map(Part::id).collect()),
            parts: Manifest::parts_of(&parts),
            omitted: BTreeSet::new(),
        };
        open.check(&manifest).unwrap().unwrap();
        let signatures = [1, 2].map(|voter| (node(voter), manifest.sign(&identity(voter)))).into();
        let lineage = Lineage::of(&self.world.tables, &self.world.genesis).unwrap();
        Archive { lineage, signed: SignedManifest { manifest, signatures }, snapshot, parts }
    }

    fn backup(&mut self) -> Archive {
        self.backup_with(|_| ())
    }

    fn coverage(&mut self, key: &str) -> Coverage {
        let body = self.body(ROOT, None, Action::Status);
        let tables = &self.world.tables;
        let client = records::client_of(tables, &body.client).unwrap().unwrap();
        let viewer = Viewer::of(tables, &client, &body).unwrap();
        overview(tables, &viewer, Some(&name(key)), None).unwrap().keys.remove(0)
    }

    fn terms(&self, source: ClusterId) -> Terms {
        Terms { source, roster: self.world.genesis.members.keys().copied().collect(), threshold: None }
    }

    /// Lets time pass as in a running cluster, without a gap.
    fn wait(&mut self, ms: u64) {
        let end_ms = self.time_ms + ms;
        while self.time_ms < end_ms {
            self.time_ms = end_ms.min(self.time_ms + crate::base::limits::CLOCK_STEP_MS);
            self.order(Payload::Tick).unwrap();
        }
    }
}

fn receipt(archive: &Archive, custodian: u16) -> Result<Receipt, Refusal> {
    archive.verify(&mut || ())?.receipt(&identity(custodian), &mut || ())
}

fn code<T: std::fmt::Debug>(result: Result<T, Refusal>) -> ErrorCode {
    result.unwrap_err().code
}
