//! Imports through `apply`, with holders that run the real checks.

use std::collections::BTreeMap;

use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng as _;

use super::*;
use crate::base::error::Refusal;
use crate::base::id::{Epoch, NodeId, RequestId};
use crate::base::identity::Identity;
use crate::base::table::{Overlay, write_to};
use crate::base::wire::decode;
use crate::command::entry::{Payload, Witness};
use crate::command::request::{
    Action, Command, DeletionRules, Grant, KeyPolicy, MessageDigest, Role, SettingsCommand, SignedRequest,
    VerifiedRequest,
};
use crate::crypto::group::testing::release;
use crate::format::v1::outcome::Outcome;
use crate::format::v1::payload::ContentRule;
use crate::holder::dealing::import::{Asked, Offer, OneTimeKeys};
use crate::holder::dealing::{Effect, Host, ShareId, reconcile};
use crate::model::lifecycle::KeyState;
use crate::model::suite::KeySuite;
use crate::sharing::escrow::envelope::SealingKey;
use crate::sharing::generate::{ShareSecret, activated_vote, sign_ready};
use crate::sharing::import::{Delivery, WholeKey};
use crate::sharing::rsa::tests::whole as rsa;
use crate::state::access::signing::{Clocks, Standing};
use crate::state::cluster::members::tests::World;
use crate::state::records::VersionRecord;
use crate::state::shares::upkeep;
use crate::testing::{create_key_with, identity, name, node, plan};

const ROOT: u16 = 100;
const OTHER_ADMIN: u16 = 101;
const KEY_ADMIN: u16 = 110;
const FIRST: KeyVersion = KeyVersion::FIRST;

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

fn whole(suite: KeySuite, filler: u8) -> WholeKey {
    WholeKey::new(suite, &[filler; 32]).unwrap()
}

fn begin_command(text: &str, key: &WholeKey, policy: KeyPolicy) -> ImportCommand {
    let public_key = key.public_key().clone();
    let token = Digest::from_bytes([9; 32]);
    let action = create_key_with(text, plan(2, 3), policy, None);
    ImportCommand::Begin { public_key, token, rules: DeletionRules::default(), no_backup: false, action }
}

fn rotation() -> Action {
    Action::RotateKey { plan: plan(2, 3), expires_ms: None }
}

fn rotate_command(key: &WholeKey) -> ImportCommand {
    ImportCommand::Rotate {
        public_key: key.public_key().clone(),
        token: Digest::from_bytes([9; 32]),
        action: rotation(),
    }
}

fn deal_to(key: &WholeKey, ceremony: &Ceremony, holder: (NodeId, &SealingKey), rng: &mut ChaCha20Rng) -> Delivery {
    key.deal(ceremony, &[holder], rng).unwrap().remove(0)
}

/// One of each.
pub(crate) fn commands(key: &str) -> [Command; 6] {
    let begin = begin_command(key, &whole(KeySuite::Ed25519, 5), KeyPolicy::default());
    let deliver = ImportCommand::Deliver { version: FIRST, attachment: Digest::from_bytes([3; 32]) };
    let rotate = rotate_command(&rsa(0));
    [begin, ImportCommand::Show(FIRST), ImportCommand::Offer(FIRST), deliver, ImportCommand::Cancel(FIRST), rotate]
        .map(Command::Import)
}

struct Node<'a> {
    number: u16,
    identity: Identity,
    state: &'a Rows,
    private: &'a Rows,
}

impl Host for Node<'_> {
    fn me(&self) -> NodeId {
        node(self.number)
    }
    fn identity(&self) -> &Identity {
        &self.identity
    }
    fn state(&self) -> impl Tables {
        Overlay::new(self.state)
    }
    fn private(&self) -> impl Tables {
        Overlay::new(self.private)
    }
    fn share(&self, core: &CertificateCore) -> Result<ShareSecret, Refusal> {
        Ok(ShareSecret::from_bytes(&self.private[&ShareId::of(core).record_key()]).unwrap())
    }
}

/// Four nodes that allow imports. The fourth holds no share.
struct Cluster {
    world: World,
    nodes: BTreeMap<u16, (OneTimeKeys, Rows)>,
    requests: u16,
    rng: ChaCha20Rng,
}

impl Cluster {
    fn new() -> Self {
        let nodes = (1..=4).map(|number| (number, Default::default())).collect();
        let mut cluster = Self { world: World::new(4), nodes, requests: 0, rng: ChaCha20Rng::seed_from_u64(1) };
        let grant = Grant { role: Role::KeyAdmin, keys: "*".to_owned() };
        cluster.world.ask(Action::AddClient { name: name("keys"), key: identity(KEY_ADMIN).public(), grant });
        cluster.allow_imports(true);
        cluster
    }

    fn allow_imports(&mut self, is_allowed: bool) {
        let [enable, disable] =
            [is_allowed, !is_allowed].map(|is| is.then_some(Setting::KeyImport).into_iter().collect());
        self.ask(ROOT, None, SettingsCommand::Change { enable, disable }).unwrap();
    }

    fn ask(&mut self, by: u16, key: Option<KeyId>, command: impl Into<Command>) -> Result<Outcome, ErrorCode> {
        self.ask_about(by, (key, VersionSelector::Active), command)
    }

    fn ask_about(
        &mut self,
        by: u16,
        (key, version): (Option<KeyId>, VersionSelector),
        command: impl Into<Command>,
    ) -> Result<Outcome, ErrorCode> {
        self.requests += 1;
        let request_id = RequestId::from_bytes((u128::from(self.requests) << 8).to_be_bytes());
        let body = RequestBody::for_test(self.world.genesis.cluster_id(), identity(by).public(), 1_000, command.into());
        let request = SignedRequest::sign_command(&RequestBody { request_id, key, version, ..body }, &identity(by));
        self.world.submit(request).map_err(|refusal| refusal.code)
    }

    fn begin(&mut self, by: u16, text: &str, key: &WholeKey) -> Result<KeyId, ErrorCode> {
        let policy = KeyPolicy { content: ContentRule::tls13_server(), ..KeyPolicy::default() };
        let policy = if key.public_key().suite() == KeySuite::Ed25519 { policy } else { KeyPolicy::default() };
        match self.ask(by, None, begin_command(text, key, policy))? {
            Outcome::Generating { key, .. } => Ok(key),
            Outcome::Waiting { .. } => Err(ErrorCode::ApprovalNeeded),
            other => unreachable!("{other:?}"),
        }
    }

    fn put_policy(&mut self, text: &str) {
        self.ask(ROOT, None, Action::PutPolicy { name: name("rule"), text: text.to_owned() }).unwrap();
    }

    fn offer(&mut self, number: u16, id: KeyId, by: u16) -> Result<Offer, ErrorCode> {
        let latest = self.latest(&id);
        let (keys, private) = self.nodes.get_mut(&number).unwrap();
        let host = Node { number, identity: identity(number), state: &self.world.tables, private };
        keys.offer(&host, Asked { key: id, version: latest, client: identity(by).public() }, &mut self.rng)
            .unwrap()
            .map_err(|refusal| refusal.code)
    }

    fn delivery(&mut self, number: u16, id: KeyId, key: &WholeKey) -> Delivery {
        let offer = self.offer(number, id, ROOT).unwrap();
        assert!(offer.is_signed_by(&identity(number).public()) && !offer.is_signed_by(&identity(4).public()));
        deal_to(key, &offer.ceremony, (node(number), &offer.key), &mut self.rng)
    }

    /// Returns the outcome of the holder's vote.
    fn deliver(&mut self, number: u16, (id, by): (KeyId, u16), delivery: &Delivery) -> Result<Outcome, ErrorCode> {
        let latest = self.latest(&id);
        let (keys, private) = self.nodes.get_mut(&number).unwrap();
        let state = &self.world.tables;
        let host = Node { number, identity: identity(number), state, private };
        let received = keys
            .receive(&host, Asked { key: id, version: latest, client: identity(by).public() }, delivery)
            .unwrap()
            .map_err(|refusal| refusal.code)?;
        if let Some(share) = &received.share {
            let replaced = private.insert(ShareId::of(&received.core).record_key(), share.to_bytes().to_vec());
            assert!(replaced.is_none(), "a share with a vote was written again");
        }
        let host = Node { number, identity: identity(number), state, private };
        let (writes, effects) = release(received.vote(&host, &mut self.rng).unwrap().unwrap());
        write_to(private, writes.into_iter().map(|write| (write.key, write.value)).collect());
        let Some(Effect::Propose(vote)) = effects.into_iter().next() else { unreachable!() };
        Ok(self.world.order(vote))
    }

    fn deal(&mut self, number: u16, id: KeyId, key: &WholeKey) -> Result<Outcome, ErrorCode> {
        let delivery = self.delivery(number, id, key);
        self.deliver(number, (id, ROOT), &delivery)
    }

    fn import(&mut self, text: &str, key: &WholeKey) -> KeyId {
        let id = self.begin(ROOT, text, key).unwrap();
        let outcomes = [1, 2, 3].map(|number| self.deal(number, id, key).unwrap());
        assert!(matches!(outcomes, [Outcome::Noted, Outcome::Noted, Outcome::Activated { .. }]), "{outcomes:?}");
        id
    }

    fn latest(&self, id: &KeyId) -> KeyVersion {
        key_of(&self.world.tables, Some(*id)).unwrap().latest
    }

    fn states(&self, id: &KeyId) -> Vec<KeyState> {
        records::versions(&self.world.tables, id).unwrap().iter().map(|version| version.state).collect()
    }

    fn version(&self, id: &KeyId) -> VersionRecord {
        upkeep::version(&self.world.tables, id, FIRST).unwrap()
    }
}

#[test]
fn every_curve_suite_keeps_its_public_key_and_is_refreshed_once_it_is_activated() {
    for suite in [KeySuite::Ed25519, KeySuite::EcdsaP256, KeySuite::EcdsaSecp256k1, KeySuite::Bip340] {
        let mut cluster = Cluster::new();
        let key = whole(suite, 5);
        let id = cluster.import("ca", &key);
        let core = cluster.version(&id).core().unwrap().clone();
        assert_eq!((core.verifying_key().as_ref(), core.origin()), (Some(key.public_key()), KeyOrigin::Imported));
        let due = [1, 2].map(|number| {
            let activated = release(activated_vote(&core, &identity(number), None).unwrap()).1.pop();
            let witness =
                Witness { key: id, version: FIRST, epoch: Epoch::FIRST, node: node(number), activated, head: None };
            assert_eq!(cluster.world.order(Payload::Witness(witness)), Outcome::Noted);
            cluster.version(&id).refresh_ms
        });
        assert_eq!(due, [None, Some(1_000)]);
    }
    assert!(WholeKey::new(KeySuite::Ed25519MlDsa65, &[5; 32]).is_none());
    assert!([[0; 32], [0xff; 32]].iter().all(|scalar| WholeKey::new(KeySuite::EcdsaP256, scalar).is_none()));
}

#[test]
fn no_ml_dsa_key_is_imported() {
    let mut cluster = Cluster::new();
    let allow = SettingsCommand::Change { enable: [Setting::MlDsa].into(), disable: [].into() };
    cluster.ask(ROOT, None, allow).unwrap();
    for (suite, bytes) in [(KeySuite::MlDsa44, 1_312), (KeySuite::MlDsa65, 1_952), (KeySuite::MlDsa87, 2_592)] {
        let begin = ImportCommand::Begin {
            public_key: VerifyingKey::from_bytes(suite, &vec![5; bytes]).unwrap(),
            token: Digest::from_bytes([9; 32]),
            rules: DeletionRules::default(),
            no_backup: false,
            action: crate::testing::create_key("whole", plan(2, 3)),
        };
        assert_eq!(cluster.ask(ROOT, None, begin), Err(ErrorCode::InvalidArgument), "{suite}");
    }
}

#[test]
fn an_import_needs_the_setting_and_both_rights() {
    let mut cluster = Cluster::new();
    let key = whole(KeySuite::Ed25519, 5);
    assert_eq!(cluster.begin(KEY_ADMIN, "a", &key), Err(ErrorCode::PermissionDenied));
    cluster.put_policy(r#"permit (principal == Client::"keys", action == Action::"import key", resource);"#);
    assert!(cluster.begin(KEY_ADMIN, "a", &key).is_ok());
    cluster.put_policy(
        r#"forbid (principal, action == Action::"create key", resource) when { resource.origin == "imported" };"#,
    );
    assert_eq!(cluster.begin(ROOT, "b", &key), Err(ErrorCode::PermissionDenied));
    assert!(cluster.ask(ROOT, None, crate::testing::create_key("c", plan(2, 3))).is_ok());

    let mut cluster = Cluster::new();
    let id = cluster.begin(ROOT, "a", &key).unwrap();
    cluster.allow_imports(false);
    assert_eq!(cluster.begin(ROOT, "b", &key), Err(ErrorCode::PermissionDenied));
    assert_eq!(cluster.offer(1, id, ROOT).err(), Some(ErrorCode::PermissionDenied));
}

#[test]
fn only_the_importer_deals_and_only_the_key_that_was_authorised() {
    let mut cluster = Cluster::new();
    let [key, other] = [5, 6].map(|filler| whole(KeySuite::EcdsaP256, filler));
    let id = cluster.begin(ROOT, "ca", &key).unwrap();
    assert_eq!(cluster.offer(1, id, OTHER_ADMIN).err(), Some(ErrorCode::PermissionDenied));
    assert_eq!(cluster.offer(4, id, ROOT).err(), Some(ErrorCode::WrongState));
    let delivery = cluster.delivery(1, id, &key);
    assert_eq!(cluster.deliver(1, (id, OTHER_ADMIN), &delivery), Err(ErrorCode::PermissionDenied));
    assert_eq!(cluster.deal(1, id, &other), Err(ErrorCode::WrongState));

    // Nor does the log take such a vote from a Byzantine holder.
    let ceremony = pending(&cluster.world.tables, &id, FIRST).unwrap().unwrap();
    let opening = opening_key();
    let delivery = deal_to(&other, &ceremony, (node(1), &opening.public()), &mut cluster.rng);
    let core = delivery.core(&ceremony).unwrap();
    let share = delivery.open(&ceremony, &core, node(1), &opening).unwrap();
    let vote = sign_ready(node(1), &core, &share, &identity(1), &mut cluster.rng).unwrap();
    assert!(matches!(cluster.world.order(Payload::Generate(vote)), Outcome::Refused(_)));
}

fn opening_key() -> crate::sharing::escrow::envelope::OpeningKey {
    crate::sharing::escrow::envelope::OpeningKey::from_seed(&[1; 32])
}

#[test]
fn a_holder_votes_for_no_share_that_is_misaddressed_or_contradicts_its_vote() {
    let mut cluster = Cluster::new();
    let key = whole(KeySuite::Ed25519, 5);
    let id = cluster.begin(ROOT, "ca", &key).unwrap();
    let offer = cluster.offer(1, id, ROOT).unwrap();
    let for_another = deal_to(&key, &offer.ceremony, (node(2), &offer.key), &mut cluster.rng);
    assert_eq!(cluster.deliver(1, (id, ROOT), &for_another), Err(ErrorCode::InvalidArgument));
    assert_eq!(cluster.deliver(1, (id, ROOT), &for_another), Err(ErrorCode::EpochChanged), "the one-time key is gone");

    assert_eq!(cluster.deal(1, id, &key), Ok(Outcome::Noted));
    let another_attempt = Ceremony { membership: 7, ..offer.ceremony };
    let another_polynomial = deal_to(&key, &another_attempt, (node(1), &offer.key), &mut cluster.rng);
    assert_eq!(cluster.deliver(1, (id, ROOT), &another_polynomial), Err(ErrorCode::WrongState));
    assert_eq!(decode::<Delivery>(&encode(&another_polynomial)), Ok(another_polynomial));
}

#[test]
fn an_interrupted_import_resumes_after_restarts_with_the_same_shares() {
    let mut cluster = Cluster::new();
    let key = whole(KeySuite::Ed25519, 5);
    let id = cluster.begin(ROOT, "ca", &key).unwrap();
    assert_eq!(cluster.deal(1, id, &key), Ok(Outcome::Noted));
    cluster.nodes.values_mut().for_each(|(keys, _)| *keys = OneTimeKeys::default());
    assert!([1, 2, 3].into_iter().all(|number| cluster.deal(number, id, &key).is_ok()));
    assert_eq!(cluster.version(&id).state, KeyState::Active);
    assert_eq!(cluster.begin(ROOT, "ca", &key), Err(ErrorCode::AlreadyExists));
    assert_eq!(cluster.ask(ROOT, Some(id), ImportCommand::Cancel(FIRST)), Err(ErrorCode::WrongState));
}

#[test]
fn a_pending_import_is_superseded_cancelled_or_expires_and_delays_nothing_else() {
    let mut cluster = Cluster::new();
    let key = whole(KeySuite::Ed25519, 5);
    let room = |world: &World| {
        [turns::room_for_rotations(&world.tables), turns::room_for_schedules(&world.tables)].map(Result::unwrap)
    };
    let before = room(&cluster.world);
    let [superseded, cancelled, expired] = ["a", "a", "b"].map(|text| cluster.begin(ROOT, text, &key).unwrap());
    assert_eq!(room(&cluster.world), before);
    assert_eq!(cluster.ask(ROOT, None, crate::testing::create_key("b", plan(2, 3))), Err(ErrorCode::AlreadyExists));
    assert_eq!(cluster.begin(OTHER_ADMIN, "a", &key), Err(ErrorCode::AlreadyExists));
    assert_eq!(cluster.ask(KEY_ADMIN, Some(cancelled), ImportCommand::Cancel(FIRST)), Err(ErrorCode::PermissionDenied));
    assert!(cluster.ask(OTHER_ADMIN, Some(cancelled), ImportCommand::Cancel(FIRST)).is_ok());

    cluster.deal(1, expired, &key).unwrap();
    let expire = || Payload::Expire { operation: operation_id(&expired, FIRST), epoch: Epoch::FIRST };
    assert!(matches!(cluster.world.order_at(limits::IMPORT_MS, expire()), Outcome::Refused(_)));
    assert!(matches!(
        cluster.world.order_at(1_000 + limits::IMPORT_MS, expire()),
        Outcome::AttemptEnded { next: None, .. }
    ));
    for id in [superseded, cancelled, expired] {
        assert_eq!(
            (cluster.version(&id).state, cluster.offer(2, id, ROOT).err()),
            (KeyState::Failed, Some(ErrorCode::WrongState))
        );
    }
    assert!(turns::pending_imports(&cluster.world.tables).unwrap().is_empty());
}

#[test]
fn only_the_shares_of_a_cancelled_import_are_erased_without_delay() {
    let mut cluster = Cluster::new();
    let key = whole(KeySuite::Ed25519, 5);
    let [id, aborted] = ["ca", "aborted"].map(|text| cluster.begin(ROOT, text, &key).unwrap());
    assert!([id, aborted].into_iter().all(|id| cluster.deal(1, id, &key).is_ok()));
    let expire = Payload::Expire { operation: operation_id(&aborted, FIRST), epoch: Epoch::FIRST };
    let orphans = |cluster: &Cluster| {
        let host =
            Node { number: 1, identity: identity(1), state: &cluster.world.tables, private: &cluster.nodes[&1].1 };
        reconcile::orphans(&host, 1_000, &mut Vec::new(), 10).unwrap().len()
    };
    assert_eq!(orphans(&cluster), 0);
    cluster.ask(ROOT, Some(id), ImportCommand::Cancel(FIRST)).unwrap();
    assert_eq!(orphans(&cluster), 1);
    // A leader could show this end to only some holders.
    cluster.world.order_at(1_000 + limits::IMPORT_MS, expire);
    assert_eq!((cluster.version(&aborted).state, orphans(&cluster)), (KeyState::Failed, 1));
}

#[test]
fn pending_imports_are_limited() {
    let mut cluster = Cluster::new();
    let key = whole(KeySuite::Ed25519, 5);
    assert!((0..limits::PENDING_IMPORTS).all(|number| cluster.begin(ROOT, &format!("key{number}"), &key).is_ok()));
    assert_eq!(cluster.begin(ROOT, "more", &key), Err(ErrorCode::TooLarge));
}

#[test]
fn only_the_importer_gets_only_the_proof_past_policies_and_payload_rules() {
    let mut cluster = Cluster::new();
    let id = cluster.import("ca", &whole(KeySuite::Ed25519, 5));
    let cluster_id = cluster.world.genesis.cluster_id();
    cluster.put_policy(
        r#"forbid (principal, action == Action::"sign", resource) when { resource.origin == "imported" };"#,
    );
    let sign = |cluster: &Cluster, by, attribute: &str, message: &[u8]| {
        let request = VerifiedRequest::for_test(RequestBody {
            key: Some(id),
            version: VersionSelector::Number(FIRST),
            payload_type: ContentRule::tls13_server().name().to_owned(),
            context: [(attribute.to_owned(), String::new())].into(),
            messages: vec![MessageDigest::of(message)],
            ..RequestBody::for_test(cluster_id, identity(by).public(), 1_000, Action::Sign)
        });
        let clocks = Clocks { now_ms: 1_000, state_ms: 1_000 };
        let standing = Standing::of(&cluster.world.tables, &request).unwrap();
        let allowed =
            standing.and_then(|one| one.allows_messages(clocks, &request, &[message.to_vec().into()]).map(drop));
        allowed.map_err(|refusal| refusal.code)
    };
    let proof = proof_message(&cluster_id, &id, FIRST);
    assert_eq!(sign(&cluster, ROOT, PROOF_ATTRIBUTE, &proof), Ok(()));
    assert_eq!(sign(&cluster, ROOT, PROOF_ATTRIBUTE, b"anything else"), Err(ErrorCode::PayloadRefused));
    assert_eq!(sign(&cluster, ROOT, "other", &proof), Err(ErrorCode::PermissionDenied));
    assert_eq!(sign(&cluster, OTHER_ADMIN, PROOF_ATTRIBUTE, &proof), Err(ErrorCode::PermissionDenied));
    assert_eq!(sign(&cluster, 120, PROOF_ATTRIBUTE, &proof), Err(ErrorCode::UnknownClient));
    cluster.allow_imports(false);
    assert_eq!(sign(&cluster, ROOT, PROOF_ATTRIBUTE, &proof), Err(ErrorCode::PermissionDenied));
}

#[test]
fn an_rsa_key_rotates_by_import_and_never_back() {
    use KeyState::{Active, Failed, Pending, Rotated};
    let mut cluster = Cluster::new();
    let [first, second] = [0, 1].map(rsa);
    let id = cluster.import("ca", &first);
    assert!([0, 1].iter().all(|_| cluster.ask(ROOT, Some(id), rotate_command(&second)).is_ok()));
    assert_eq!(cluster.ask(OTHER_ADMIN, Some(id), rotate_command(&second)), Err(ErrorCode::OperationRunning));
    assert_eq!(cluster.begin(ROOT, "ca", &second), Err(ErrorCode::AlreadyExists));
    assert_eq!(cluster.deal(1, id, &first), Err(ErrorCode::WrongState));
    assert_eq!(cluster.states(&id), [Active, Failed, Pending]);

    assert!([1, 2, 3].into_iter().all(|number| cluster.deal(number, id, &second).is_ok()));
    assert_eq!(cluster.states(&id), [Rotated, Failed, Active]);
    assert_eq!(id.origin_of(cluster.latest(&id)), KeyOrigin::Imported);
    for used in [first, second] {
        assert_eq!(cluster.ask(ROOT, Some(id), rotate_command(&used)), Err(ErrorCode::AlreadyExists));
    }
}

#[test]
fn a_revoked_key_is_not_imported_again_when_a_restore_has_dropped_its_version() {
    let mut cluster = Cluster::new();
    let id = cluster.import("ca", &rsa(0));
    cluster.ask(ROOT, Some(id), rotate_command(&rsa(1))).unwrap();
    assert!([1, 2, 3].into_iter().all(|number| cluster.deal(number, id, &rsa(1)).is_ok()));
    let revoke = Action::RevokeKey { reason: "leaked".to_owned() };
    cluster.ask_about(ROOT, (Some(id), VersionSelector::Number(FIRST)), revoke).unwrap();
    cluster.world.tables.remove(&schema::version(&id, FIRST));
    assert_eq!(cluster.ask(ROOT, Some(id), rotate_command(&rsa(0))), Err(ErrorCode::AlreadyExists));
}

#[test]
fn a_rotation_by_import_needs_the_setting_both_rights_and_an_rsa_key() {
    let mut cluster = Cluster::new();
    let curve = whole(KeySuite::Ed25519, 5);
    let [id, other] = [("ca", &rsa(0)), ("curve", &curve)].map(|(text, key)| cluster.import(text, key));
    for (id, key) in [(other, &rsa(1)), (other, &whole(KeySuite::Ed25519, 6)), (id, &curve)] {
        assert_eq!(cluster.ask(ROOT, Some(id), rotate_command(key)), Err(ErrorCode::InvalidArgument));
    }
    assert_eq!(cluster.ask(KEY_ADMIN, Some(id), rotate_command(&rsa(1))), Err(ErrorCode::PermissionDenied));
    cluster.allow_imports(false);
    assert_eq!(cluster.ask(ROOT, Some(id), rotate_command(&rsa(1))), Err(ErrorCode::PermissionDenied));
    cluster.allow_imports(true);
    cluster.put_policy(r#"forbid (principal, action == Action::"rotate key", resource);"#);
    assert_eq!(cluster.ask(ROOT, Some(id), rotate_command(&rsa(1))), Err(ErrorCode::PermissionDenied));
}

#[test]
fn a_suspension_or_revocation_is_not_undone_by_a_pending_import() {
    let revoke = Action::RevokeKey { reason: "leaked".to_owned() };
    for (action, version) in [(Action::SuspendKey, VersionSelector::Active), (revoke, VersionSelector::All)] {
        let mut cluster = Cluster::new();
        let id = cluster.import("ca", &rsa(0));
        cluster.ask(ROOT, Some(id), rotate_command(&rsa(1))).unwrap();
        cluster.ask_about(ROOT, (Some(id), version), action).unwrap();
        assert_eq!(cluster.offer(1, id, ROOT).err(), Some(ErrorCode::WrongState), "{:?}", cluster.states(&id));
    }
}
