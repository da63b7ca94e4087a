//! A cluster's state with dealt keys, and evaluations against it from the client to the holders and back.

mod catalog;
mod collector;
mod envelopes;
pub(crate) mod gate;
mod lies;
mod rules;
mod secrets;
mod vectors;

use std::collections::BTreeMap;

use rand_chacha::ChaCha20Rng;
use rand_core::{RngCore as _, SeedableRng as _};

use super::*;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, KeyId, KeyVersion, RequestId};
use crate::base::table::read;
use crate::command::entry::Payload;
use crate::command::request::*;
use crate::crypto::prf::PrfKey;
use crate::format::schema::replicated as schema;
use crate::format::v1::certificate::CertificateCore;
use crate::format::v1::outcome::Outcome;
use crate::model::pieces::Pieces;
use crate::model::purpose::KeyPurpose;
use crate::schemes::sign::HolderShare;
use crate::sharing::escrow::dealing::ready_vote;
use crate::sharing::generate::{ShareSecret, Vote};
use crate::state::access::signing::Clocks;
use crate::state::cluster::members::tests::World;
use crate::state::keys::post_quantum;
use crate::state::operation_id;
use crate::state::records::OperationRecord;
use crate::testing::{create_key_with, identity, name, plan};

/// An administrator.
pub(crate) const ROOT: u16 = 100;

/// One command for each row that these areas have in the table of properties, except for evaluations.
pub(crate) fn commands() -> Vec<Command> {
    let path = SecretPath::new("a").unwrap();
    let client = name("client");
    let version = 1;
    let grace_ms = 0;
    let grant = DataGrant { role: DataRole::Deriver, pattern: "*".to_owned() };
    let create = create_key_with("team/one", plan(2, 3), KeyPolicy::default(), None);
    vec![
        KeyCommand::Create { purpose: KeyPurpose::Encrypt, action: create }.into(),
        KeyCommand::SetMinVersion(KeyVersion::FIRST).into(),
        KeyCommand::Reopen(KeyVersion::FIRST).into(),
        KeyCommand::ShowControls.into(),
        KeyCommand::ShowExposed.into(),
        KeyCommand::ShowSeats.into(),
        KeyCommand::CancelGeneration(KeyVersion::FIRST).into(),
        KeyCommand::ShowGeneration(KeyVersion::FIRST).into(),
        KeyCommand::Attest { version: KeyVersion::FIRST, challenge: "1".to_owned() }.into(),
        GrantCommand::Add { name: client.clone(), key: identity(120).public(), grant }.into(),
        GrantCommand::List { after: String::new() }.into(),
        SecretCommand::Show(path.clone()).into(),
        SecretCommand::List { prefix: String::new(), after: String::new() }.into(),
        SecretCommand::Rollback { path: path.clone(), version, grace_ms }.into(),
        SecretCommand::Delete { path: path.clone(), version: None }.into(),
        SecretCommand::Share { path: path.clone(), client: client.clone(), until_ms: 1 }.into(),
        SecretCommand::SetAvailability { path: path.clone(), versions: [1].into(), to: Availability::Disabled }.into(),
        SecretCommand::Unshare { path, client }.into(),
        CatalogCommand::Show(name("team/one")).into(),
        CatalogCommand::List { prefix: String::new(), after: String::new() }.into(),
        CatalogCommand::Change(name("team/one"), EntryChange::default()).into(),
        CatalogCommand::Remove(name("team/one")).into(),
        DeletionCommand::Delete { confirm: name("team/one"), wait_ms: 0, companion: None }.into(),
        DeletionCommand::Undelete { companion: None }.into(),
        DeletionCommand::SetRules { locked: None, min_wait_ms: None, companion: None }.into(),
        DeletionCommand::Show.into(),
    ]
}

/// A request for every operation, to run it and to have it approved.
pub(crate) fn evaluations() -> Vec<Command> {
    let secret = SecretId { path: SecretPath::new("a").unwrap(), generation: 0, version: 1 };
    let derive = Operation::Derive { path: "a".to_owned() };
    let read = Operation::ReadSecret { secret: secret.clone(), as_current: true };
    let plain = [Operation::Encrypt, Operation::Decrypt, Operation::Agree, Operation::MacKey, Operation::Mac];
    let reply_key = contribution::ReplyKeyPair::generate(&mut ChaCha20Rng::seed_from_u64(0)).public;
    let both = |operation: Operation| {
        [EvaluateCommand::Allow(operation.clone()), EvaluateCommand::Run { operation, reply_key }]
    };
    plain.into_iter().chain([derive, read, Operation::SealSecret(secret)]).flat_map(both).map(Command::from).collect()
}

pub(crate) struct Cluster {
    pub(crate) world: World,
    time_ms: u64,
    /// How far the holders' own clocks are ahead of state time.
    ahead_ms: u64,
    rng: ChaCha20Rng,
    shares: BTreeMap<(KeyId, KeyVersion), Vec<HolderShare>>,
    /// Those of the post-quantum versions.
    prf_keys: BTreeMap<(KeyId, KeyVersion), [u8; 32]>,
}

/// A request that has been authorised, with what each of the three holders gives for it.
struct Answered {
    session: Session,
    request: Request,
    digest: Digest,
    core: CertificateCore,
    contributions: Vec<Contribution>,
}

impl Answered {
    fn finish(&self, contributions: &[Contribution]) -> Result<Vec<Output>, Flaw> {
        self.session.finish(&self.core, &self.digest, contributions)
    }

    fn output(&self) -> Output {
        self.finish(&self.contributions[1..]).unwrap().remove(0)
    }
}

impl Cluster {
    pub(crate) fn new() -> Self {
        Self {
            world: World::new(3),
            time_ms: 1_000,
            ahead_ms: 0,
            rng: ChaCha20Rng::seed_from_u64(1),
            shares: BTreeMap::new(),
            prf_keys: BTreeMap::new(),
        }
    }

    pub(crate) fn order(&mut self, payload: Payload) -> Result<Outcome, Refusal> {
        match self.world.order_at(self.time_ms, payload) {
            Outcome::Refused(refusal) => Err(refusal),
            outcome => Ok(outcome),
        }
    }

    fn wait(&mut self, ms: u64) {
        self.time_ms += ms;
        self.order(Payload::Tick).unwrap();
    }

    pub(crate) fn body(&mut self, by: u16, key: Option<KeyId>, command: impl Into<Command>) -> RequestBody<Command> {
        let mut id = [0; 16];
        self.rng.fill_bytes(&mut id);
        let body =
            RequestBody::for_test(self.world.genesis.cluster_id(), identity(by).public(), self.time_ms, command.into());
        RequestBody { request_id: RequestId::from_bytes(id), key, ..body }
    }

    fn submit(&mut self, by: u16, body: &RequestBody<Command>) -> Result<Outcome, ErrorCode> {
        self.order(Payload::Request(SignedRequest::sign_command(body, &identity(by)))).map_err(|refusal| refusal.code)
    }

    pub(crate) fn ask(
        &mut self,
        by: u16,
        key: Option<KeyId>,
        command: impl Into<Command>,
    ) -> Result<Outcome, ErrorCode> {
        let body = self.body(by, key, command);
        self.submit(by, &body)
    }

    /// An administrator's change to one version of a key.
    fn change(&mut self, key: KeyId, version: u32, action: Action) -> Result<Outcome, ErrorCode> {
        let version = VersionSelector::Number(KeyVersion::new(version).unwrap());
        let body = RequestBody { version, ..self.body(ROOT, Some(key), action) };
        self.submit(ROOT, &body)
    }

    pub(crate) fn policy(&mut self, text: &str) {
        self.ask(ROOT, None, Action::PutPolicy { name: name("rule"), text: text.to_owned() }).unwrap();
    }

    /// Registers client `cNUMBER` with a role, and returns the number.
    pub(crate) fn grant(&mut self, number: u16, role: DataRole, pattern: &str) -> u16 {
        let name = name(&format!("c{number}"));
        let grant = DataGrant { role, pattern: pattern.to_owned() };
        self.ask(ROOT, None, GrantCommand::Add { name, key: identity(number).public(), grant }).unwrap();
        number
    }

    pub(crate) fn create(&mut self, called: &str, purpose: KeyPurpose) -> KeyId {
        let action = create_key_with(called, plan(2, 3), KeyPolicy::for_new_key(), None);
        let outcome = self.ask(ROOT, None, KeyCommand::Create { purpose, action });
        self.deal(outcome.unwrap())
    }

    pub(crate) fn rotate(&mut self, key: KeyId) {
        let outcome = self.ask(ROOT, Some(key), Action::RotateKey { plan: plan(2, 3), expires_ms: None });
        self.deal(outcome.unwrap());
    }

    /// Deals shares in place of a DKG.
    pub(crate) fn deal(&mut self, outcome: Outcome) -> KeyId {
        let Outcome::Generating { key, version } = outcome else { unreachable!("{outcome:?}") };
        let row = schema::operation(&operation_id(&key, version));
        let ceremony = read::<OperationRecord>(&self.world.tables, &row).unwrap().unwrap().ceremony;
        let mut secret = [0; 32];
        self.rng.fill_bytes(&mut secret[..31]);
        let (core, shares) = crate::model::suite::tests::deal(&ceremony, &ShareSecret::new(&secret), &mut self.rng);
        let prf_key = post_quantum::is_required(&self.world.tables, &key).unwrap().then(|| {
            self.rng.fill_bytes(&mut secret);
            *self.prf_keys.entry((key, version)).or_insert(secret)
        });
        let core = core.with_pieces(prf_key.map_or(Pieces::None, |key| Pieces::One(PrfKey::new(&key).commitment())));
        for (node, share) in shares {
            let share = share.with_pieces(prf_key.as_slice());
            let ready = ready_vote(&core, (node, &identity(node.get())), &share, &mut self.rng).unwrap();
            self.order(Payload::Generate(Vote::Ready { node, core: core.clone(), ready })).unwrap();
            self.shares
                .entry((key, version))
                .or_default()
                .extend(HolderShare::new(node, (*share.expose()).into(), &core).ok());
        }
        key
    }

    /// The body that an honest client sends for a session.
    fn request(
        &mut self,
        by: u16,
        (key, version): (KeyId, Option<KeyVersion>),
        session: &Session,
    ) -> RequestBody<Command> {
        RequestBody {
            version: version.map_or(VersionSelector::Active, VersionSelector::Number),
            context: logged_context(session.items()),
            messages: session.messages().iter().map(|message| MessageDigest::of(&message.0)).collect(),
            ..self.body(by, Some(key), session.command())
        }
    }

    /// Decides and computes as every holder does.
    fn answer(&self, by: u16, body: &RequestBody<Command>, session: Session) -> Result<Answered, Refusal> {
        let verified = SignedRequest::sign_command(body, &identity(by)).verify_command(&body.cluster)?;
        let request = Request::new(verified, &session.messages())?;
        let clocks = Clocks { state_ms: self.time_ms, now_ms: self.time_ms + self.ahead_ms };
        let standing = request.look_up(&self.world.tables, clocks.now_ms).unwrap()?;
        let core = standing.allows(clocks, &request)?.as_ref().clone();
        let shares = self.shares[&(core.key, core.version)].iter();
        let contributions = shares.map(|share| contribute(share, &identity(share.node().get()), &request));
        Ok(Answered {
            session,
            digest: request.digest(),
            contributions: contributions.collect::<Result<_, _>>()?,
            core,
            request,
        })
    }

    fn evaluate(
        &mut self,
        by: u16,
        target: (KeyId, Option<KeyVersion>),
        operation: Operation,
        items: Vec<Item>,
    ) -> Result<Answered, ErrorCode> {
        let session = Session::new(operation, items, &mut self.rng).map_err(|refusal| refusal.code)?;
        let body = self.request(by, target, &session);
        self.answer(by, &body, session).map_err(|refusal| refusal.code)
    }

    fn seal(
        &mut self,
        by: u16,
        key: KeyId,
        operation: Operation,
        body: &Unwrapped,
        label: (&str, u64),
    ) -> Result<Ciphertext, ErrorCode> {
        let answered = self.evaluate(by, (key, None), operation, vec![body.item(context(label.0), label.1)])?;
        Ok(body.wrap_seed((key, answered.core.version), label.1, &answered.output()))
    }

    fn encrypt(&mut self, by: u16, key: KeyId, tenant: &str, not_before_ms: u64) -> Result<Ciphertext, ErrorCode> {
        let body = Seed::generate(&mut self.rng).encrypt(PLAINTEXT).unwrap();
        self.seal(by, key, Operation::Encrypt, &body, (tenant, not_before_ms))
    }

    fn open(
        &mut self,
        by: u16,
        operation: Operation,
        ciphertext: &Ciphertext,
        tenant: &str,
    ) -> Result<Unwrapped, ErrorCode> {
        let header = ciphertext.header;
        let answered =
            self.evaluate(by, (header.key, Some(header.version)), operation, vec![header.item(context(tenant))])?;
        ciphertext.clone().unwrap_seed(&answered.output()).map_err(|refusal| refusal.code)
    }

    /// Succeeds only with the plaintext of [`Cluster::encrypt`].
    fn decrypt(&mut self, by: u16, ciphertext: &Ciphertext, tenant: &str) -> Result<(), ErrorCode> {
        assert_eq!(*self.open(by, Operation::Decrypt, ciphertext, tenant)?.plaintext().unwrap(), PLAINTEXT);
        Ok(())
    }
}

const PLAINTEXT: &[u8] = b"attack at dawn";

/// With one pair, or none for an empty tenant.
fn context(tenant: &str) -> EncryptionContext {
    (!tenant.is_empty()).then(|| ("tenant".to_owned(), tenant.to_owned())).into_iter().collect()
}
