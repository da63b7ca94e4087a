//! Post-quantum versions: which keys get them, and what it takes to compute their outputs.

use curve25519_dalek_5::Scalar;

use super::*;
use crate::base::id::NodeId;
use crate::command::operation::Points;
use crate::model::deletion::DeletionRules;
use crate::model::suite::KeySuite;
use crate::schemes::evaluate::session::{hashed_output, hybrid_output};
use crate::state::records;

fn create_command(called: &str, purpose: KeyPurpose, post_quantum: bool, parent: Option<KeyId>) -> KeyCommand {
    let action = create_key_with(called, plan(2, 3), KeyPolicy::for_new_key(), None);
    let suite = KeySuite::Ed25519;
    let rules = DeletionRules::default();
    KeyCommand::CreateWithRules { purpose, suite, rules, no_backup: false, parent, post_quantum, action }
}

fn rotation() -> Action {
    Action::RotateKey { plan: plan(2, 3), expires_ms: None }
}

impl Cluster {
    pub(super) fn create_post_quantum(&mut self, called: &str, purpose: KeyPurpose) -> Result<KeyId, ErrorCode> {
        self.ask(ROOT, None, create_command(called, purpose, true, None)).map(|outcome| self.deal(outcome))
    }

    fn set_post_quantum(&mut self, is_enabled: bool) {
        let chosen = [Setting::PostQuantum].into();
        let none = [].into();
        let (enable, disable) = if is_enabled { (chosen, none) } else { (none, chosen) };
        self.ask(ROOT, None, SettingsCommand::Change { enable, disable }).unwrap();
    }

    /// For each version, whether it is post-quantum.
    fn protection(&self, key: KeyId) -> Vec<bool> {
        let versions = records::versions(&self.world.tables, &key).unwrap();
        versions.iter().map(|version| version.core().unwrap().is_post_quantum()).collect()
    }
}

/// One encryption under a post-quantum version, with the replies of all three holders.
struct Encryption {
    cluster: Cluster,
    recipient: Recipient,
    asked: [Asked; 1],
    body: Unwrapped,
    replies: [Reply; 3],
}

impl Encryption {
    fn new() -> Self {
        let mut cluster = Cluster::new();
        let key = cluster.create_post_quantum("data", KeyPurpose::Encrypt).unwrap();
        let recipient = cluster.recipient(ROOT);
        let body = Seed::generate(&mut cluster.rng).encrypt(PLAINTEXT).unwrap();
        let asked = [cluster.enclose((ROOT, &recipient), key, Operation::Encrypt, vec![body.item(context("a"), 0)])];
        let replies = [1, 2, 3]
            .map(|number| cluster.serve((number, &ReplyKeys::default()), recipient.offer(), &asked).0.unwrap());
        Self { cluster, recipient, asked, body, replies }
    }

    fn proved(&self, replies: &[&Reply]) -> Vec<Proved> {
        let replies = Vec::from_iter(replies.iter().copied().cloned());
        take(&mut open(&self.recipient, &self.asked, &replies), &self.asked[0].request.digest())
    }

    fn output(&self, core: &CertificateCore, replies: &[&Reply]) -> Result<Output, Flaw> {
        Ok(Proved::combine(core, &self.asked[0].request.digest(), &self.proved(replies))?.remove(0))
    }
}

#[test]
fn a_key_stays_post_quantum_once_it_has_asked_for_it() {
    let mut cluster = Cluster::new();
    let key = cluster.create("data", KeyPurpose::Encrypt);
    let outcome = cluster.ask(ROOT, Some(key), KeyCommand::RotatePostQuantum(rotation())).unwrap();
    cluster.deal(outcome);
    cluster.rotate(key);
    assert_eq!(cluster.protection(key), [false, true, true]);

    let outcome = cluster.ask(ROOT, None, create_command("data/hmac", KeyPurpose::Derive, false, Some(key))).unwrap();
    let companion = cluster.deal(outcome);
    assert_eq!(cluster.protection(companion), [true]);
}

#[test]
fn the_setting_covers_new_versions_of_encryption_and_derivation_keys() {
    let mut cluster = Cluster::new();
    let [rotated, untouched] = ["rotated", "untouched"].map(|called| cluster.create(called, KeyPurpose::Encrypt));
    cluster.set_post_quantum(true);
    cluster.rotate(rotated);
    let [derive, agree] =
        [KeyPurpose::Derive, KeyPurpose::Agree].map(|purpose| cluster.create(purpose.name(), purpose));
    cluster.set_post_quantum(false);
    [rotated, untouched].into_iter().for_each(|key| cluster.rotate(key));
    let found = [rotated, untouched, derive, agree].map(|key| cluster.protection(key));
    assert_eq!(found, [&[false, true, true][..], &[false, false], &[true], &[false]]);
}

#[test]
fn a_refused_request_makes_nothing_post_quantum() {
    let mut cluster = Cluster::new();
    for purpose in [KeyPurpose::Sign, KeyPurpose::Agree] {
        assert_eq!(cluster.create_post_quantum("other", purpose), Err(ErrorCode::InvalidArgument));
    }
    let [data, inbox] = [KeyPurpose::Encrypt, KeyPurpose::Agree].map(|purpose| cluster.create(purpose.name(), purpose));
    let app = cluster.grant(120, DataRole::Encrypter, "*");
    let mut rotate = |by, key, action| cluster.ask(by, Some(key), KeyCommand::RotatePostQuantum(action)).unwrap_err();
    assert_eq!(rotate(ROOT, inbox, rotation()), ErrorCode::InvalidArgument);
    assert_eq!(rotate(ROOT, data, Action::SuspendKey), ErrorCode::InvalidArgument);
    assert_eq!(rotate(app, data, rotation()), ErrorCode::PermissionDenied);
    assert_eq!(
        rotate(ROOT, data, Action::RotateKey { plan: plan(2, 9), expires_ms: None }),
        ErrorCode::InvalidArgument
    );
    cluster.rotate(data);
    assert_eq!(cluster.protection(data), [false, false]);
}

#[test]
fn a_rule_on_rotations_covers_post_quantum_ones() {
    let mut cluster = Cluster::new();
    let key = cluster.create("data", KeyPurpose::Encrypt);
    cluster.policy(r#"forbid (principal, action == Action::"rotate key", resource);"#);
    let refused = cluster.ask(ROOT, Some(key), KeyCommand::RotatePostQuantum(rotation()));
    assert_eq!(refused, Err(ErrorCode::PermissionDenied));
}

#[test]
fn the_log_takes_no_vote_that_lacks_the_prf_key() {
    let mut cluster = Cluster::new();
    let outcome = cluster.ask(ROOT, None, create_command("data", KeyPurpose::Encrypt, true, None)).unwrap();
    let crate::format::v1::outcome::Outcome::Generating { key, version } = outcome else { unreachable!("{outcome:?}") };
    let row = schema::operation(&operation_id(&key, version));
    let ceremony = read::<OperationRecord>(&cluster.world.tables, &row).unwrap().unwrap().ceremony;
    let (core, shares) = crate::model::suite::tests::deal(&ceremony, &ShareSecret::new(&[7; 32]), &mut cluster.rng);
    let ready = ready_vote(&core, (node(1), &identity(1)), &shares[&node(1)], &mut cluster.rng).unwrap();
    let voted = cluster.order(Payload::Generate(Vote::Ready { node: node(1), core, ready }));
    assert_eq!(voted.map_err(|refusal| refusal.code), Err(ErrorCode::WrongState));
}

/// A quantum computer finds the scalar, and opens whatever is sealed to an X25519 key alone.
#[test]
fn a_ciphertext_opens_only_with_both_the_whole_scalar_and_the_prf_key() {
    let one = Encryption::new();
    let Asked { core, request, .. } = &one.asked[0];
    let output = one.output(core, &[&one.replies[0], &one.replies[2]]).unwrap();
    let ciphertext = one.body.wrap_seed((core.key, core.version), 0, &output);
    let item = ciphertext.header.item(context("a"));
    let Ok(Points::Hashed(points)) = Operation::Decrypt.points(&core.public_key, &request.digest(), &[item]) else {
        unreachable!()
    };
    let point = points[0].compress().0;
    let shares = &one.cluster.shares[&(core.key, core.version)];
    let scalar = shares[0].secret() * Scalar::from(2_u8) - shares[1].secret();
    let prf_value = PrfKey::new(&one.cluster.prf_keys[&(core.key, core.version)]).evaluate(&point);
    let opens = |value| ciphertext.clone().unwrap_seed(&Output { value, nonce: [0; 32] }).is_ok();
    let with = |scalar: &Scalar, prf_value: &[u8; 32]| opens(hybrid_output(&point, &(points[0] * scalar), prf_value));
    assert!(with(&scalar, &prf_value));

    assert!(!with(shares[0].secret(), &prf_value), "the PRF key with t-1 shares");
    assert!(!opens(hashed_output(&point, &(points[0] * scalar))), "the scalar alone");
    let traffic =
        [encode(one.recipient.offer()), encode(&*one.asked[0].call), encode(&one.replies.to_vec()), encode(core)];
    let recorded = [traffic.concat(), ciphertext.to_bytes()].concat();
    let result = points[0] * scalar;
    for word in recorded.windows(32).map(|window| window.first_chunk().unwrap()) {
        let as_key = PrfKey::new(word).evaluate(&point);
        assert!(word != &*prf_value && as_key != prf_value && !opens(hybrid_output(&point, &result, word)));
    }
}

#[test]
fn only_certified_holders_that_are_still_members_make_a_certified_quorum() {
    let one = Encryption::new();
    let core = &one.asked[0].core;
    let proved = one.proved(&[&one.replies[0], &one.replies[2]]);
    let [first, second, third] = [1, 2, 3].map(node);
    assert!(!Proved::has_uncertified_quorum(core, |node| node != second, &proved));
    assert!(Proved::has_uncertified_quorum(core, |node| node != third, &proved));

    // The shares of a later epoch's holders make up the same public key.
    let earlier = CertificateCore { holders: vec![first, second], ..core.clone() };
    assert!(Proved::combine(&earlier, &one.asked[0].request.digest(), &proved).is_ok());
    assert!(Proved::has_uncertified_quorum(&earlier, |_| true, &proved));
}

#[test]
fn each_sender_of_prf_values_is_a_known_node_that_signed_and_in_a_strict_cluster_vouches() {
    let one = Encryption::new();
    let core = &one.asked[0].core;
    let proved = one.proved(&[&one.replies[0], &one.replies[2]]);
    let check = |scope, identity_of: &dyn Fn(NodeId) -> Option<u16>| {
        let identity_of = &|node| identity_of(node).map(|number| identity(number).public());
        Senders { scope, is_member: &|_| true, identity_of }.check(core, &proved, &Default::default())
    };
    let strict = core.cluster.into();
    assert_eq!(check(None, &|node| Some(node.get())), Ok(()));
    assert_eq!(check(None, &|_| None), Err(SenderFlaw::Unknown));
    assert_eq!(check(None, &|_| Some(1)), Err(SenderFlaw::Impostor(node(3))));
    assert_eq!(check(Some(&strict), &|node| Some(node.get())), Err(SenderFlaw::Impostor(node(1))));
}

#[test]
fn the_x25519_key_alone_opens_no_reply() {
    let mut one = Encryption::new();
    let session = &one.asked[0].session;
    let id = one.cluster.world.genesis.cluster_id();
    let reply = &one.replies[0];
    assert!(one.recipient.unseal(reply).is_some());
    // The same X25519 key and offer, with another X-Wing key.
    let attacker = Recipient::for_session(session, &identity(ROOT), &id, &mut one.cluster.rng);
    assert!(attacker.claiming(one.recipient.offer()).unseal(reply).is_none());
}

#[test]
fn nobody_can_strip_the_prf_key() {
    let one = Encryption::new();
    let Asked { core, request, call, session } = &one.asked[0];
    let holder = Holder::of(&one.cluster, 1);
    let caller = Caller { coordinator: node(2), request: Arc::clone(request) };
    let refusal = holder.gate.begin(&holder, &holder.evaluator(), &caller, call).map(drop).unwrap_err();
    assert!(refusal.code == ErrorCode::Unsupported && needs_envelope(&refusal));

    // Even if a threshold of holders serves the version as a classical one, the client goes by its certificate.
    let stripped = CertificateCore { transcript: Digest::from_bytes([0; 32]), ..core.clone() };
    assert_ne!(stripped.digest(), core.digest());
    let mut contributions = Vec::new();
    let mut replies = Vec::new();
    for own in &one.cluster.shares[&(core.key, core.version)][..2] {
        assert!(contribute(own, &identity(1), request).is_err());
        let share = HolderShare::new(own.node(), own.secret().to_bytes().into(), &stripped).unwrap();
        contributions.push(contribute(&share, &identity(1), request).unwrap());
        replies.push(
            forge_reply(one.recipient.offer(), request, share, &[], 1, &identity(1), &mut one.cluster.rng.clone())
                .unwrap(),
        );
    }
    let digest = request.digest();
    let replies = [&replies[0], &replies[1]];
    assert!(session.finish(&stripped, &digest, &contributions).is_ok() && one.output(&stripped, &replies).is_ok());
    assert_eq!(session.finish(core, &digest, &contributions).err(), Some(Flaw::Mismatched));
    assert_eq!(one.output(core, &replies).err(), Some(Flaw::Mismatched));
}

#[test]
fn a_false_prf_value_is_outvoted_and_never_used() {
    let one = Encryption::new();
    let [first, second, third] = &one.replies;
    let core = &one.asked[0].core;
    let (_, mut content) = one.recipient.unseal(first).unwrap();
    *content.last_mut().unwrap() ^= 1;
    let lie = &one.recipient.reseal(first, &content).unwrap();
    let value = |replies: &[&Reply]| one.output(core, replies).map(|output| *output.expose());
    assert_eq!(value(&[lie, second]), Err(Flaw::Disputed));
    assert_eq!(value(&[lie, lie]), Err(Flaw::Mismatched));
    assert_eq!(value(&[lie, second, third]).unwrap(), value(&[first, third]).unwrap());
    assert_eq!(Proved::outvoted(core, &one.proved(&[lie, second, third])), [node(1)]);
    assert_eq!(Proved::outvoted(core, &one.proved(&[first, second, third])), []);

    // A dispute is no fault of the senders: the client must get to ask more holders.
    assert!(!Proved::has_uncertified_quorum(core, |_| false, &one.proved(&[lie, second])));

    let id = one.cluster.world.genesis.cluster_id();
    let proved = one.proved(&[first]).remove(0);
    assert_eq!([2, 1, 2].map(|holder| proved.is_agreed_by(&identity(holder).public(), &id)), [false, true, false]);
}

#[test]
fn a_coordinator_that_asks_everyone_awaits_every_holder_that_answers() {
    let one = Encryption::new();
    let tally = |answers: [bool; 3]| {
        let mut tally = Tally::new(Arc::new(one.asked[0].core.clone()), [1, 2, 3].map(node).into(), [].into());
        tally.ask_everyone();
        for (number, answers) in (1..).zip(answers) {
            assert!(matches!(tally.progress(), Progress::Ask(asked) if asked.len() == if number == 1 { 3 } else { 0 }));
            tally.answered(node(number), answers.then_some(Ok(number)), |_, _| true);
        }
        if let Progress::Done(all) = tally.progress() { Some(all) } else { None }
    };
    assert_eq!(tally([true; 3]), Some(vec![1, 2, 3]));
    assert_eq!(tally([true, false, true]), Some(vec![1, 3]));
    assert_eq!(tally([false, false, true]), None);
}
