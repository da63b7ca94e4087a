//! Whole sessions, with a thread for each signer; and the choice of signers.

mod holders;

use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};

use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng as _;
use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

use super::cggmp24::paillier::{Material, PRIMES, Prime, Primes, Setup};
use super::rounds::{Inbox, Outgoing, Seat, Step};
use super::session::drive;
use super::*;
use crate::base::id::KeyId;
use crate::base::wire::{decode, encode};
use crate::crypto::group::Ed25519;
use crate::crypto::group::testing::{generation, identity, nodes};
use crate::format::v1::certificate::CertificateCore;
use crate::model::suite::quorum::PART_BYTES;
use crate::model::suite::spec::EcdsaCurve;
use crate::sharing::generate::message::SecretBytes;
use crate::sharing::generate::{Ceremony, ShareSecret};
use crate::testing::node;

type Tamper = fn(usize, &mut Vec<u8>);
const HONEST: Tamper = |_, _| ();

/// One signer's links. It can change what it sends, and refuse to release.
struct Wires {
    me: NodeId,
    peers: BTreeMap<NodeId, Sender<(NodeId, Vec<u8>)>>,
    inbox: Receiver<(NodeId, Vec<u8>)>,
    sent: usize,
    tamper: Tamper,
    is_permitted: bool,
}

impl Channel for Wires {
    fn send(&mut self, to: NodeId, mut message: Vec<u8>) -> Result<(), Refusal> {
        (self.tamper)(self.sent, &mut message);
        self.sent += 1;
        self.peers[&to].send((self.me, message)).map_err(aborted)
    }
    fn receive(&mut self) -> Result<(NodeId, Vec<u8>), Refusal> {
        self.inbox.recv().map_err(aborted)
    }
    fn release(&mut self, contribution: Contribution) -> Result<Vec<u8>, Refusal> {
        self.is_permitted.then_some(contribution.0).ok_or(Refusal::new(ErrorCode::PermissionDenied, "revoked"))
    }
}

/// Runs a session. The first signer is the one that may tamper or be refused.
fn run<T: Send>(
    signers: &[NodeId],
    (tamper, is_permitted): (Tamper, bool),
    protocol: impl Fn(NodeId, Session<'_>, &mut ChaCha20Rng) -> Result<T, Refusal> + Sync,
) -> Vec<Result<T, ErrorCode>> {
    let (senders, inboxes): (BTreeMap<_, _>, Vec<_>) =
        signers.iter().map(|me| (me, channel())).map(|(me, (to, from))| ((*me, to), from)).unzip();
    let wires = signers.iter().zip(inboxes).map(|(&me, inbox)| {
        let peers = senders.iter().filter(|(node, _)| **node != me).map(|(node, to)| (*node, to.clone())).collect();
        let (tamper, is_permitted) = if me == signers[0] { (tamper, is_permitted) } else { (HONEST, true) };
        Wires { me, peers, inbox, sent: 0, tamper, is_permitted }
    });
    let wires: Vec<Wires> = wires.collect();
    drop(senders);
    let signer = |mut wires: Wires| {
        let me = wires.me;
        let rng = &mut ChaCha20Rng::seed_from_u64(wires.me.get().into());
        protocol(me, Session::open(Digest::from_bytes([1; 32]), (me, signers), &mut wires, rng)?, rng)
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = wires.into_iter().map(|wires| scope.spawn(|| signer(wires))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap().map_err(|refusal| refusal.code)).collect()
    })
}

struct Key {
    core: Arc<CertificateCore>,
    shares: BTreeMap<NodeId, ShareSecret>,
    setups: BTreeMap<NodeId, Arc<Setup>>,
}

impl Key {
    fn new(suite: KeySuite, (t, n): (usize, u16), seed: u8) -> Self {
        let ceremony = Ceremony {
            key: suite.mark(KeyId::from_bytes([3; 32])),
            ..generation::<Ed25519>((1..=n).map(node).collect(), t)
        };
        let (core, shares) = crate::model::suite::tests::deal(
            &ceremony,
            &ShareSecret::new(&[seed; 32]),
            &mut ChaCha20Rng::seed_from_u64(0),
        );
        Self { core: Arc::new(core), shares, setups: BTreeMap::new() }
    }

    fn public(&self) -> VerifyingKey {
        self.core.verifying_key().unwrap()
    }

    fn signer(&self, me: NodeId) -> Signer {
        let share = ShareSecret::new(self.shares[&me].expose());
        Signer::new(Arc::clone(&self.core), share, &identity(me), self.setups.get(&me).cloned())
    }

    fn sign(
        &self,
        signers: &[u16],
        first: (Tamper, bool),
        payload_type: &str,
        messages: &[&[u8]],
    ) -> Vec<Result<Vec<Bytes>, ErrorCode>> {
        let messages: Vec<Bytes> = messages.iter().map(|message| Bytes(message.to_vec())).collect();
        run(&nodes(signers), first, |me, session, rng| session.sign(&self.signer(me), (payload_type, &messages), rng))
    }

    fn signature(&self, signers: &[u16], payload_type: &str, message: &[u8]) -> Vec<u8> {
        let mut all = self.sign(signers, (HONEST, true), payload_type, &[message]);
        assert!(all.iter().all(|one| *one == all[0]));
        all.remove(0).unwrap().remove(0).0
    }
}

mod constant_time {
    use super::*;
    use crate::crypto::secrecy::testing::{classify, without_leaks};

    /// The nonces are hashed from the shares, and so are secret too.
    fn sign(suite: KeySuite) {
        let key = Key::new(suite, (2, 2), 1);
        key.shares.values().for_each(|share| classify(share.expose()));
        without_leaks(|| assert!(key.public().verifies(b"message", &key.signature(&[1, 2], payload::RAW, b"message"))));
    }

    #[test]
    fn a_bip340_key_signs() {
        sign(KeySuite::Bip340);
    }

    #[test]
    fn a_hybrid_key_signs() {
        sign(KeySuite::Ed25519MlDsa65);
    }
}

#[test]
fn bip340_keys_of_both_parities_sign_with_any_threshold_of_holders() {
    let keys = (1..=6).map(|seed| Key::new(KeySuite::Bip340, (3, 5), seed));
    let mut prefixes = Vec::new();
    for (key, signers) in keys.zip([[1, 2, 3], [2, 4, 5]].iter().cycle()) {
        let messages: [&[u8]; 3] = [b"", &[7; 32], &[9; 100]];
        let signatures = key.sign(signers, (HONEST, true), payload::RAW, &messages).remove(1).unwrap();
        assert!(
            messages.iter().zip(&signatures).all(|(message, signature)| key.public().verifies(message, &signature.0))
        );
        assert!(!key.public().verifies(messages[0], &signatures[1].0));
        prefixes.push(key.core.verifying_shares[5][0]);
    }
    assert!(prefixes.contains(&2) && prefixes.contains(&3), "{prefixes:?}");
}

#[test]
fn a_hybrid_signature_needs_both_halves_and_distinct_holders() {
    let key = Key::new(KeySuite::Ed25519MlDsa65, (2, 3), 1);
    let public = key.public();
    let good = key.signature(&[1, 3], payload::RAW, b"message");
    let other = key.signature(&[1, 3], payload::RAW, b"other");
    assert!(public.verifies(b"message", &good));
    let ed25519 = &good[..64];
    let first = &good[64..64 + PART_BYTES];
    let second = &good[64 + PART_BYTES..];
    let stranger = crate::model::suite::quorum::HolderKey::of(&identity(node(9)), &key.core.key, key.core.version);
    let stranger = stranger.sign(&public, b"message", &mut ChaCha20Rng::seed_from_u64(1));
    let bad: [&[&[u8]]; 8] = [
        &[ed25519],
        &[ed25519, first],
        &[ed25519, first, first],
        &[ed25519, second, first],
        &[ed25519, first, &stranger],
        &[ed25519, first, &other[64 + PART_BYTES..]],
        &[&other[..64], first, second],
        &[&good, &[0]],
    ];
    for (case, parts) in bad.iter().enumerate() {
        assert!(!public.verifies(b"message", &parts.concat()), "case {case}");
    }
}

#[test]
fn a_schnorr_session_fails_on_any_changed_message_and_without_a_release() {
    let tampers: [Tamper; 4] = [
        |round, message| message.truncate(if round == 0 { 5 } else { usize::MAX }),
        |round, message| message[20] ^= u8::from(round == 1),
        |round, message| message[20] ^= u8::from(round == 2),
        |round, message| *message.last_mut().unwrap() ^= u8::from(round == 2),
    ];
    for suite in [KeySuite::Bip340, KeySuite::Ed25519MlDsa65] {
        let key = Key::new(suite, (2, 3), 1);
        for tamper in tampers {
            assert_eq!(
                key.sign(&[1, 2], (tamper, true), payload::RAW, &[b"message"])[1],
                Err(ErrorCode::PeerMisbehaved)
            );
        }
        let refused = key.sign(&[1, 2], (HONEST, false), payload::RAW, &[b"message"]);
        assert_eq!(refused, [Err(ErrorCode::PermissionDenied), Err(ErrorCode::PeerMisbehaved)]);
    }
}

fn primes() -> Vec<Prime> {
    let lines = include_str!("../../../tests/vectors/primes.txt").lines().skip(1);
    lines.map(|line| Prime(Arc::new(SecretBytes::new(Zeroizing::new(hex::decode(line).unwrap()))))).collect()
}

/// One test, because the set-up is slow.
#[test]
fn one_paillier_set_up_serves_both_curves_and_survives_sealing() {
    let signers = nodes(&[1, 3]);
    let primes = Mutex::new(primes());
    let setups = run(&signers, (HONEST, true), |_, session, rng| {
        let own = Primes(primes.lock().unwrap().drain(..4).collect());
        session.set_up(&own, rng)
    });
    let reopen = |(me, setup): (&NodeId, Result<Setup, _>)| {
        let mut material = Material::default();
        material.add_setup(signers.clone(), setup.unwrap());
        let (key, sealed) = material.seal(&mut ChaCha20Rng::seed_from_u64(1)).unwrap();
        assert!(Material::open(&[0; 32], &sealed).is_none() && !sealed.windows(5).any(|text| text == b"radix"));
        (*me, Arc::clone(&Material::open(&key, &sealed).unwrap().setups()[&signers]))
    };
    let setups: BTreeMap<_, _> = signers.iter().zip(setups).map(reopen).collect();
    assert_eq!(setups[&node(1)].digest(), setups[&node(3)].digest());
    let [p256, secp256k1] = [KeySuite::EcdsaP256, KeySuite::EcdsaSecp256k1]
        .map(|suite| Key { setups: setups.clone(), ..Key::new(suite, (2, 3), 1) });

    let signature = p256.signature(&[1, 3], payload::RAW, b"message");
    assert!(p256.public().verifies(b"message", &signature) && !p256.public().verifies(b"other", &signature));
    let signature = secp256k1.signature(&[1, 3], payload::DIGEST, &Sha256::digest(b"message"));
    assert!(secp256k1.public().verifies(b"message", &signature) && signature[32] < 0x80);

    let refused = p256.sign(&[1, 3], (HONEST, false), payload::RAW, &[b"message"]);
    assert_eq!(refused, [Err(ErrorCode::PermissionDenied), Err(ErrorCode::PeerMisbehaved)]);

    // Nothing but the proof is changed, so a signer that ignored it would sign.
    let bad_proofs: [Tamper; 2] = [|_, message| spoil(message, "psi0"), |_, message| spoil(message, "psi1")];
    for tamper in bad_proofs {
        let outcomes = p256.sign(&[1, 3], (tamper, true), payload::RAW, &[b"message"]);
        assert_eq!(outcomes, [Err(ErrorCode::PeerMisbehaved), Err(ErrorCode::PeerMisbehaved)]);
    }
}

/// Changes the first number after a field's name.
fn spoil(message: &mut [u8], field: &str) {
    let find = |text: &[u8], part: &str| text.windows(part.len()).position(|window| window == part.as_bytes());
    if let Some(start) = find(message, field) {
        let at = start + find(&message[start..], r#""value":""#).unwrap() + 20;
        message[at] = if message[at] == b'1' { b'2' } else { b'1' };
    }
}

#[test]
fn numbers_that_would_panic_or_stall_the_library_are_refused() {
    let read =
        |json: &str| cggmp24::read::<::cggmp24::backend::Integer>(&[b"\x01", json.as_bytes()].concat()).is_some();
    assert!(read(r#"{"radix":16,"value":"ff"}"#));
    let huge = format!(r#"{{"radix":16,"value":"{}"}}"#, "f".repeat(3_000));
    for json in [r#"{"radix":99,"value":"1"}"#, r#"{"radix":0,"value":"1"}"#, r#"[99,"1"]"#, &huge, "{"] {
        assert!(!read(json), "{json:.40}");
    }
}

#[test]
fn primes_are_replaced_when_old_and_stay_in_use_meanwhile() {
    let mut material = Material::default();
    let mut primes = primes().into_iter();
    let month_ms = crate::base::limits::DEFAULT_REFRESH_MS;
    for found in 0..PRIMES {
        assert!(material.needs_prime(0) && material.primes().is_none() && material.found() == found);
        material.add_prime(primes.next().unwrap(), 0);
    }
    assert!(!material.needs_prime(month_ms - 1));
    let first = |material: &Material| material.primes().unwrap().0[0].0.expose().to_vec();
    let old = first(&material);
    for prime in primes {
        assert!(material.needs_prime(month_ms) && first(&material) == old);
        material.add_prime(prime, month_ms);
    }
    assert!(!material.needs_prime(month_ms) && first(&material) != old);
}

/// Holders 1 to n, each with so many primes and the same report on these sets.
fn selection(suite: KeySuite, t: usize, primes: &[u8], sets: &[(&[u16], SetStatus)]) -> Selection {
    let mut selection =
        Selection::new(Key::new(suite, (t, primes.len().try_into().unwrap()), 1).core, Default::default());
    for (number, primes) in (1..).zip(primes) {
        selection.probed(
            node(number),
            Status { primes: *primes, sets: sets.iter().map(|(set, status)| (nodes(set), *status)).collect() },
        );
    }
    selection
}

#[test]
fn one_cheating_holder_is_routed_around_within_a_request() {
    for (t, n) in [(2, 3), (3, 5), (4, 7), (6, 7), (8, 15)] {
        for cheat in (1..=n).map(node) {
            let mut selection = selection(KeySuite::Bip340, t, &vec![0; n.into()], &[]);
            while let Choice::Sign(signers) = selection.choose()
                && signers.contains(&cheat)
            {
                assert!(selection.attempts() < 8, "{t} of {n}, cheat {cheat}");
            }
        }
    }
    let mut all_cheat = selection(KeySuite::Bip340, 2, &[0; 3], &[]);
    let end = std::iter::repeat_with(|| all_cheat.choose()).nth(3).unwrap();
    assert!(matches!(end, Choice::Fail(refusal) if refusal.code == ErrorCode::PeerMisbehaved));
}

#[test]
fn ecdsa_prefers_a_ready_set_then_a_running_set_up_and_avoids_a_failed_set() {
    let ready = SetStatus { setup: Some(Digest::from_bytes([1; 32])), ..SetStatus::default() };
    let running = SetStatus { is_setting_up: true, ..SetStatus::default() };
    let choose =
        |primes: [u8; 3], sets: &[(&[u16], SetStatus)]| selection(KeySuite::EcdsaP256, 2, &primes, sets).choose();
    assert_eq!(choose([4, 1, 3], &[]), Choice::AwaitPrimes([(node(2), 1), (node(3), 3)].into()));
    assert_eq!(choose([4, 1, 4], &[]), Choice::SetUp(nodes(&[1, 3])));
    assert_eq!(choose([4; 3], &[(&[2, 3], running)]), Choice::SetUp(nodes(&[2, 3])));
    assert_eq!(choose([4; 3], &[(&[1, 2], running), (&[2, 3], ready)]), Choice::Sign(nodes(&[2, 3])));
    assert_eq!(choose([4; 3], &[(&[1, 2], SetStatus { has_failed: true, ..ready })]), Choice::SetUp(nodes(&[1, 3])));

    let mut disowned = selection(KeySuite::EcdsaP256, 2, &[4; 3], &[(&[1, 2], ready), (&[1, 3], ready)]);
    disowned.probed(node(1), Status { primes: 4, ..Status::default() });
    assert_eq!(disowned.choose(), Choice::SetUp(nodes(&[2, 3])));

    let mut dead = selection(KeySuite::EcdsaP256, 2, &[4; 3], &[(&[1, 2], ready)]);
    dead.exclude(node(1), None);
    assert_eq!(dead.choose(), Choice::SetUp(nodes(&[2, 3])));
    dead.exclude(node(2), None);
    assert!(matches!(dead.choose(), Choice::Fail(refusal) if refusal.code == ErrorCode::BelowThreshold));
}

/// A holder's set-ups, each as peer and id, and its bans.
type Report<'a> = (&'a [(u16, u8)], &'a [u16]);

/// 2 of 3 with DKLs23.
fn paired(reports: [Report<'_>; 3]) -> Selection {
    let core = Key::new(KeySuite::EcdsaP256, (2, 3), 1).core;
    let protocol = Multiparty::Dkls23(crate::model::suite::spec::EcdsaCurve::P256);
    let mut selection = Selection::new(core, Default::default()).using(protocol, nodes(&[1, 2, 3]));
    for (number, (setups, banned)) in (1..).zip(reports) {
        let setups = setups.iter().map(|(peer, id)| (node(*peer), Digest::from_bytes([*id; 32]))).collect();
        let pairs = Pairs { setups, banned: nodes(banned).into_iter().collect() };
        selection.probed_pairs(node(number), Status::default(), pairs);
    }
    selection
}

#[test]
fn a_pair_signs_only_if_both_report_the_same_set_up_and_neither_bans_the_other() {
    let pair = |a, b| [node(a), node(b)];
    let choose = |reports| paired(reports).choose();
    assert_eq!(choose([(&[], &[]); 3]), Choice::AwaitPairs(vec![pair(1, 2)]));
    let disagree = [(&[(2, 1), (3, 2)][..], &[][..]), (&[(1, 9)], &[]), (&[(1, 2)], &[])];
    assert_eq!(choose(disagree), Choice::Sign(nodes(&[1, 3])));
    let task = paired(disagree).task(&nodes(&[1, 3]), &[]);
    assert!(matches!(task, Task::SignPaired(_, _, ids) if ids == [Digest::from_bytes([2; 32])]));

    // One node's bans cannot stop the other two.
    let slanders = [(&[(2, 1)][..], &[2, 3][..]), (&[(1, 1), (3, 3)], &[]), (&[(2, 3)], &[])];
    assert_eq!(choose(slanders), Choice::Sign(nodes(&[2, 3])));
    let mut without_third = paired(slanders);
    without_third.exclude(node(3), None);
    assert_eq!(without_third.choose(), Choice::Banned(vec![pair(1, 2)]));
}

#[test]
fn a_silent_holder_costs_one_timeout_even_if_the_others_failed_earlier() {
    let failed = SetStatus { has_failed: true, ..SetStatus::default() };
    let mut selection = selection(KeySuite::Bip340, 2, &[0; 3], &[(&[1, 2], failed)]);
    assert!(matches!(selection.choose(), Choice::Sign(signers) if signers.contains(&node(3))));
    selection.demote(node(3));
    assert_eq!(selection.choose(), Choice::Sign(nodes(&[1, 2])));
}

#[test]
fn the_preferred_holders_sign() {
    let mut selection = selection(KeySuite::Bip340, 2, &[0; 3], &[]).using(Multiparty::FrostBip340, nodes(&[3, 2, 1]));
    assert_eq!(selection.choose(), Choice::Sign(nodes(&[2, 3])));
}

#[test]
fn only_a_paillier_session_gets_more_time_for_each_signer() {
    let seconds = |protocol: Multiparty| [2, 3].map(|signers| protocol.session_timeout(signers).as_secs());
    let protocols = [Multiparty::FrostBip340, Multiparty::Rsa, Multiparty::Cggmp24(EcdsaCurve::P256)];
    assert_eq!(protocols.map(seconds), [[4, 4], [6, 6], [40, 60]]);
}

#[test]
fn a_signature_is_verified_as_its_payload_type_says() {
    let key = Key::new(KeySuite::Bip340, (2, 2), 1);
    let signature = key.signature(&[1, 2], payload::RAW, &[7; 32]);
    let is_valid = |payload_type, message| verifies(&key.public(), payload_type, message, &signature);
    assert!(is_valid(payload::RAW, &[7; 32]) && !is_valid(payload::RAW, &[8; 32]));
    assert!(!is_valid(payload::DIGEST, &[7; 32]));
}

#[test]
fn a_pair_is_set_up_only_if_both_saw_the_same_offers() {
    let rng = &mut ChaCha20Rng::seed_from_u64(1);
    let signers = nodes(&[1, 2]);
    let sent = |step| match step {
        Step::Send(Outgoing::Open(mut messages), round) => (messages.pop_first().unwrap().1, round),
        _ => unreachable!("a set-up has two open rounds"),
    };
    let [(first_offer, first), (second_offer, second)] = [1, 2].map(|me| {
        let seat = Seat { me: node(me), signers: signers.clone(), execution: Digest::from_bytes([1; 32]) };
        sent(dkls23::set_up_pair(seat, EcdsaCurve::Secp256k1).unwrap())
    });
    let (mut first_id, first) = sent(first.finish([(node(2), second_offer)].into(), rng).unwrap());
    let (second_id, second) = sent(second.finish([(node(1), first_offer)].into(), rng).unwrap());
    assert!(matches!(first.finish([(node(2), second_id)].into(), rng), Ok(Step::Done(_))));
    *first_id.0.last_mut().unwrap() ^= 1;
    let refusal = second.finish([(node(1), first_id)].into(), rng).err().unwrap();
    assert!(refusal.message.contains("another set-up"), "{refusal}");
}

#[test]
fn paillier_primes_are_sealed_under_a_fresh_key() {
    let rng = &mut ChaCha20Rng::seed_from_u64(1);
    let mut material = Material::default();
    material.add_prime(primes().remove(0), 0);
    let (key, sealed) = material.seal(rng).unwrap();
    let (other_key, _) = material.seal(rng).unwrap();
    assert_eq!(Material::open(&key, &sealed).map(|opened| opened.found()), Some(1));
    assert!(Material::open(&other_key, &sealed).is_none());
}

#[test]
fn a_paillier_message_says_whether_it_is_a_broadcast() {
    let kind = |mark: u8| cggmp24::read::<bool>(&[&[mark], &b"true"[..]].concat()).map(|(kind, _)| format!("{kind:?}"));
    assert_eq!([0, 1, 2].map(kind), [Some("P2P".to_owned()), Some("Broadcast".to_owned()), None]);
}

#[test]
fn a_repeated_call_is_another_execution_if_either_party_has_fresh_randomness() {
    let execution = |own_seed, peer_byte: u8| {
        let rng = &mut ChaCha20Rng::seed_from_u64(own_seed);
        let Step::Send(_, round) = Seat::open(Digest::from_bytes([1; 32]), node(1), &nodes(&[1, 2]), rng) else {
            unreachable!()
        };
        let received = [(node(2), Bytes(encode(&[peer_byte; 32])))];
        let Ok(Step::Done(seat)) = round.finish(received.into(), rng) else { unreachable!() };
        seat.execution
    };
    assert_eq!(execution(1, 1), execution(1, 1));
    assert_ne!(execution(1, 1), execution(2, 1));
    assert_ne!(execution(1, 1), execution(1, 2));
}

#[test]
fn a_message_that_overtook_the_opening_round_is_kept() {
    let mut inbox = Inbox::new(node(1), &nodes(&[1, 2, 3]));
    [(2, 1), (2, 2), (3, 1)].into_iter().for_each(|(from, round)| inbox.push(node(from), Bytes(vec![round])));
    assert!(inbox.take_round().is_some());
    assert_eq!([(); 2].map(|()| inbox.take_any()), [Some((node(2), Bytes(vec![2]))), None]);
}

#[test]
fn a_pair_signs_a_digest_with_dkls23() {
    let key = Key::new(KeySuite::EcdsaSecp256k1, (2, 2), 1);
    let signers = nodes(&[1, 2]);
    let signed = run(&signers, (HONEST, true), |me, Session { seat, channel, .. }, rng| {
        let inbox = &mut Inbox::new(me, &signers);
        let setup = drive(dkls23::set_up_pair(seat.clone(), EcdsaCurve::Secp256k1)?, channel, inbox, rng)?;
        let signer = key.signer(me).paired(seat.others().zip([Arc::new(setup)]).collect());
        let digest = Bytes(Sha256::digest(b"message").to_vec());
        drive(signer.start(seat, payload::DIGEST, &[digest], rng)?, channel, inbox, rng)
    });
    assert!(signed.into_iter().all(|signatures| key.public().verifies(b"message", &signatures.unwrap()[0].0)));
}

#[test]
fn a_tweaked_signature_verifies_under_the_output_key() {
    let key = Key::new(KeySuite::Bip340, (2, 2), 1);
    let tweak = crate::model::suite::TaprootTweak::KeyOnly;
    let signed = run(&nodes(&[1, 2]), (HONEST, true), |me, session, rng| {
        session.sign(&key.signer(me).tweaked(Some(tweak)), (payload::RAW, &[Bytes(vec![7; 32])]), rng)
    });
    assert!(tweak.output_key(&key.public()).unwrap().verifies(&[7; 32], &signed[0].as_ref().unwrap()[0].0));
}

#[test]
fn a_node_keeps_64_paillier_set_ups_and_drops_that_of_the_earliest_nodes() {
    let setup = encode(&(Digest::from_bytes([1; 32]), Bytes(Vec::new())));
    let mut material = Material::default();
    (1..=65).for_each(|peer| material.add_setup(nodes(&[peer, 100]), decode(&setup).unwrap()));
    assert!(material.setups().keys().map(|signers| signers[0].get()).eq(2..=65));
}

fn failure(selection: &mut Selection) -> ErrorCode {
    match selection.choose() {
        Choice::Fail(refusal) => refusal.code,
        other => unreachable!("{other:?}"),
    }
}

#[test]
fn a_request_tries_eight_sets() {
    let mut selection = selection(KeySuite::Bip340, 2, &[0; 5], &[]);
    assert!((0..8).all(|_| matches!(selection.choose(), Choice::Sign(_))));
    assert_eq!(failure(&mut selection), ErrorCode::PeerMisbehaved);
    assert_eq!(selection.attempts(), 8);
}

#[test]
fn a_ban_is_not_named_as_the_cause_once_a_set_has_failed() {
    let mut selection = paired([(&[], &[2, 3]), (&[(3, 3)], &[]), (&[(2, 3)], &[])]);
    assert_eq!(selection.choose(), Choice::Sign(nodes(&[2, 3])));
    assert_eq!(failure(&mut selection), ErrorCode::PeerMisbehaved);
}

#[test]
fn a_failure_is_temporary_if_a_holder_was_too_busy_to_take_part() {
    let mut selection = selection(KeySuite::Bip340, 2, &[0; 3], &[]);
    selection.exclude(node(3), Some(Refusal::new(ErrorCode::Overloaded, "busy")));
    assert_eq!(selection.choose(), Choice::Sign(nodes(&[1, 2])));
    assert_eq!(failure(&mut selection), ErrorCode::Overloaded);
}

#[test]
fn earlier_failures_guide_every_choice_but_for_rsa_only_the_first() {
    let core = Key::new(KeySuite::Bip340, (2, 5), 1).core;
    for (suite, second) in [(KeySuite::Bip340, [1, 3]), (KeySuite::Rsa, [1, 5])] {
        let core = CertificateCore { key: suite.mark(KeyId::from_bytes([3; 32])), ..CertificateCore::clone(&core) };
        let mut selection = Selection::new(Arc::new(core), [nodes(&[1, 2])].into());
        (1..=5).for_each(|number| selection.probed(node(number), Status::default()));
        assert_eq!(
            [(); 2].map(|()| selection.choose()),
            [[3, 4], second].map(|set| Choice::Sign(nodes(&set))),
            "{suite}"
        );
    }
}
