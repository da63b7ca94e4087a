//! Whole set-ups and signatures in one thread, with every field of every message corrupted in turn.

mod constant_time;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Barrier};

use dkls23_core::protocols::signing::{TransmitPhase1to2, TransmitPhase2to3};
use dkls23_core::protocols::{AbortReason, PartyIndex};
use k256::Secp256k1;
use k256::ecdsa::signature::hazmat::PrehashVerifier as _;
use p256::NistP256;
use p256::elliptic_curve::ff::{Field as _, PrimeField as _};
use p256::elliptic_curve::group::{Curve as _, Group as _, GroupEncoding as _};
use serde_json::Value;

use super::setup::OfferMessage;
use super::signing::{SignatureShare, Signer};
use super::*;

type Setups = BTreeMap<Node, BTreeMap<Node, Arc<Setup>>>;
type Outcomes = BTreeMap<Node, Result<Vec<[u8; 64]>, Abort>>;

const DIGEST: [u8; 32] = [0xfe; 32];

fn set_up(curve: Curve, nodes: &[Node]) -> Setups {
    let mut setups = Setups::new();
    for (a, b) in nodes.iter().flat_map(|a| nodes.iter().map(move |b| (*a, *b))).filter(|(a, b)| a < b) {
        let [(of_a, to_b), (of_b, to_a)] =
            [(a, b), (b, a)].map(|(me, peer)| Offer::new(curve, &[1; 32], me, peer).unwrap());
        let of_a = of_a.complete(&to_a).unwrap();
        let of_b = of_b.complete(&to_b).unwrap();
        assert_eq!(of_a.id(), of_b.id());
        setups.entry(a).or_default().insert(b, Arc::new(of_a));
        setups.entry(b).or_default().insert(a, Arc::new(of_b));
    }
    setups
}

struct Key {
    curve: Curve,
    public_key: Vec<u8>,
    shares: BTreeMap<Node, [u8; 32]>,
}

impl Key {
    fn deal<C: Arithmetic>(curve: Curve, threshold: usize, nodes: &[Node]) -> Self {
        let polynomial = Vec::from_iter((0..threshold).map(|_| C::Scalar::random(&mut rand::rng())));
        let at = |x: Node| polynomial.iter().rfold(C::Scalar::ZERO, |sum, a| sum * C::Scalar::from(u64::from(x)) + a);
        let public_key = (C::ProjectivePoint::generator() * at(0)).to_affine().to_bytes().as_ref().to_vec();
        let shares = nodes.iter().map(|node| (*node, at(*node).to_repr()[..].try_into().unwrap())).collect();
        Self { curve, public_key, shares }
    }

    fn share(&self, holder: Node) -> Share<'_> {
        Share { curve: self.curve, public_key: &self.public_key, label: b"key", holder, secret: &self.shares[&holder] }
    }

    fn start(&self, me: Node, signers: &[Node], setups: &Setups, digests: &[[u8; 32]]) -> Result<Progress, Abort> {
        let own = setups[&me].clone().into_iter().filter(|(node, _)| signers.contains(node)).collect();
        let started = Signing::start(&self.share(me), own, &[2; 32], digests);
        started.map(|(signing, messages)| Progress::Round(signing, messages))
    }

    /// `tamper` may change a message, given its round, sender and recipient. A signer whose input is missing is left out.
    fn sign(
        &self,
        (signers, setups): (&[Node], &Setups),
        digests: &[[u8; 32]],
        mut tamper: impl FnMut(usize, (Node, Node), &mut Vec<u8>),
    ) -> Outcomes {
        let mut states = Vec::from_iter(signers.iter().map(|me| (*me, self.start(*me, signers, setups, digests))));
        let mut outcomes = Outcomes::new();
        for round in 1..=4 {
            let mut waiting = Vec::new();
            let mut inboxes = BTreeMap::<Node, Messages>::new();
            for (me, state) in states {
                match state {
                    Ok(Progress::Round(signing, messages)) => {
                        waiting.push((me, signing));
                        for (to, mut message) in messages {
                            tamper(round, (me, to), &mut message);
                            inboxes.entry(to).or_default().insert(me, message);
                        }
                    }
                    Ok(Progress::Signed(signatures)) => drop(outcomes.insert(me, Ok(signatures))),
                    Err(abort) => drop(outcomes.insert(me, Err(abort))),
                }
            }
            waiting.retain(|(me, _)| inboxes.get(me).is_some_and(|inbox| inbox.len() == signers.len() - 1));
            states = waiting.into_iter().map(|(me, signing)| (me, signing.advance(&inboxes[&me]))).collect();
        }
        outcomes
    }

    fn verifies(&self, digest: &[u8; 32], signature: &[u8; 64]) -> bool {
        macro_rules! with {
            ($curve:ident) => {
                $curve::ecdsa::VerifyingKey::from_sec1_bytes(&self.public_key)
                    .and_then(|key| key.verify_prehash(digest, &$curve::ecdsa::Signature::from_slice(signature)?))
            };
        }
        signature[32] < 0x80 && if self.curve == Curve::P256 { with!(p256) } else { with!(k256) }.is_ok()
    }

    fn assert_signs(&self, signers: &[Node], setups: &Setups, digests: &[[u8; 32]]) {
        let outcomes = self.sign((signers, setups), digests, |_, _, _| ());
        assert_eq!(outcomes.len(), signers.len());
        for signatures in outcomes.into_values().map(Result::unwrap) {
            assert_eq!(signatures.len(), digests.len());
            assert!(digests.iter().zip(&signatures).all(|(digest, signature)| self.verifies(digest, signature)));
            assert_eq!(
                BTreeSet::from_iter(signatures.iter().map(|one| &one[..32])).len(),
                digests.len(),
                "one nonce each"
            );
        }
    }
}

fn revived(setups: &Setups) -> Setups {
    let copy = |(peer, setup): (&Node, &Arc<Setup>)| (*peer, Arc::new(setup.revived::<Secp256k1>().unwrap()));
    setups.iter().map(|(me, own)| (*me, own.iter().map(copy).collect())).collect()
}

fn burnt(setups: &Setups) -> Vec<(Node, Node)> {
    let all = setups.iter().flat_map(|(me, own)| own.iter().map(move |(peer, setup)| ((*me, *peer), setup)));
    all.filter(|(_, setup)| setup.is_burnt()).map(|(pair, _)| pair).collect()
}

/// JSON pointers to the leaves of a value. Of a list, only the first and the last item are visited.
fn leaves(value: &Value, path: &str) -> Vec<String> {
    match value {
        Value::Object(fields) => {
            fields.iter().flat_map(|(name, field)| leaves(field, &format!("{path}/{name}"))).collect()
        }
        Value::Array(items) => {
            let ends = BTreeSet::from([0, items.len() - 1]);
            ends.into_iter().flat_map(|at| leaves(&items[at], &format!("{path}/{at}"))).collect()
        }
        _ => vec![path.to_owned()],
    }
}

/// Replaces a number, scalar or point with another valid one.
fn corrupt(leaf: &mut Value) {
    *leaf = match (leaf.as_u64(), leaf.as_str()) {
        (Some(number), _) => Value::from(number ^ 3),
        (_, Some(point)) if point.len() == 66 => {
            format!("0{}{}", if &point[..2] == "02" { 3 } else { 2 }, &point[2..]).into()
        }
        (_, scalar) => format!("{}{}", &scalar.unwrap()[..63], u8::from(scalar.unwrap().ends_with('0'))).into(),
    };
}

fn fields<T: Serialize + DeserializeOwned>(message: &[u8]) -> Vec<String> {
    leaves(&serde_json::to_value(decode::<T>(0, message).unwrap()).unwrap(), "")
}

fn corrupted<T: Serialize + DeserializeOwned>(message: &[u8], pointer: &str) -> Vec<u8> {
    let mut value = serde_json::to_value(decode::<T>(0, message).unwrap()).unwrap();
    corrupt(value.pointer_mut(pointer).unwrap());
    encode(&serde_json::from_slice::<T>(&serde_json::to_vec(&value).unwrap()).unwrap()).unwrap()
}

/// A pointer without its indexes.
fn field_name(pointer: &str) -> String {
    Vec::from_iter(pointer.split('/').filter(|part| part.starts_with(char::is_alphabetic))).join(".")
}

#[test]
fn one_set_up_serves_every_key_and_signer_set_whatever_the_node_numbers() {
    let nodes = [2, 300, 65_535];
    let setups = set_up(Curve::Secp256k1, &nodes);
    let two_of_three = Key::deal::<Secp256k1>(Curve::Secp256k1, 2, &nodes);
    for signers in [[2, 300], [2, 65_535], [300, 65_535]] {
        two_of_three.assert_signs(&signers, &setups, &[DIGEST]);
    }
    let digests = [DIGEST, DIGEST, [0; 32], [0xff; 32]];
    Key::deal::<Secp256k1>(Curve::Secp256k1, 3, &nodes).assert_signs(&nodes, &setups, &digests);

    let other_curve = Key::deal::<NistP256>(Curve::P256, 2, &nodes);
    assert!(matches!(other_curve.start(2, &[2, 300], &setups, &[DIGEST]), Err(Abort::Local(_))));
}

#[test]
fn six_p256_digests_fit_the_quota_of_a_session() {
    let nodes = [1, 2];
    let mut sent = 0;
    let key = Key::deal::<NistP256>(Curve::P256, 2, &nodes);
    let setups = set_up(Curve::P256, &nodes);
    key.assert_signs(&nodes, &setups, &[DIGEST]);
    key.sign((&nodes, &setups), &[DIGEST; 6], |_, (from, _), message| sent += usize::from(from == 1) * message.len());
    assert!((480_000..500_000).contains(&sent), "{sent}");
}

#[test]
fn every_corrupted_field_of_an_offer_is_rejected_or_changes_the_id() {
    let offer = |execution, (me, peer)| Offer::new(Curve::Secp256k1, execution, me, peer).unwrap();
    let (own, reflected) = offer(&[1; 32], (1, 2));
    let (_, message) = offer(&[1; 32], (2, 1));
    let complete = |message: &[u8]| own.0.complete(message).map(|setup| setup.id());
    let honest = complete(&message).unwrap();
    let rejected = Err(Abort::Rejected(Some(2), Check::BaseTransfer));
    // The proofs are verified in a loop, and reaching the last takes long.
    let is_sampled = |pointer: &String| !pointer.starts_with("/choices/255") || pointer.ends_with("challenge1");
    for pointer in fields::<OfferMessage<Secp256k1>>(&message).into_iter().filter(is_sampled) {
        let outcome = complete(&corrupted::<OfferMessage<Secp256k1>>(&message, &pointer));
        match field_name(&pointer).as_str() {
            "gadget_nonce" | "zero_seed" => assert_ne!(outcome.unwrap(), honest, "{pointer}"),
            _ => assert_eq!(outcome, rejected, "{pointer}"),
        }
    }
    assert_eq!(complete(&reflected), rejected);
    assert_eq!(complete(&offer(&[9; 32], (2, 1)).1), rejected, "an offer of another execution");
    for malformed in [&message[..message.len() - 1], &[&message[..], &[0]].concat(), &[]] {
        assert_eq!(complete(malformed), Err(Abort::Rejected(Some(2), Check::Encoding)));
    }
}

#[test]
fn every_corrupted_field_of_every_round_aborts_with_its_check() {
    use Abort::{Cheated, Rejected};
    type Round1 = Vec<TransmitPhase1to2>;
    type Round2 = Vec<TransmitPhase2to3<Secp256k1>>;
    type Round3 = Vec<SignatureShare<Secp256k1>>;
    let expected = BTreeMap::from([
        ((1, "parties.sender"), Rejected(Some(7), Check::Routing)),
        ((1, "parties.receiver"), Rejected(Some(7), Check::Routing)),
        ((1, "session_binding"), Rejected(Some(7), Check::Binding)),
        ((1, "commitment"), Rejected(Some(7), Check::Commitment)),
        ((1, "mul_transmit.nonce"), Cheated(7, Check::Multiplication)),
        ((1, "mul_transmit.u"), Cheated(7, Check::Multiplication)),
        ((1, "mul_transmit.verify_x"), Cheated(7, Check::Multiplication)),
        ((1, "mul_transmit.verify_t"), Cheated(7, Check::Multiplication)),
        ((2, "parties.sender"), Rejected(Some(7), Check::Routing)),
        ((2, "parties.receiver"), Rejected(Some(7), Check::Routing)),
        ((2, "session_binding"), Rejected(Some(7), Check::Binding)),
        ((2, "instance_point"), Rejected(Some(7), Check::Commitment)),
        ((2, "psi"), Rejected(Some(7), Check::Commitment)),
        ((2, "salt"), Rejected(Some(7), Check::Commitment)),
        ((2, "mul_transmit.vector_of_tau"), Cheated(7, Check::Multiplication)),
        ((2, "mul_transmit.ote_salt"), Cheated(7, Check::Multiplication)),
        ((2, "mul_transmit.verify_r"), Cheated(7, Check::Multiplication)),
        ((2, "mul_transmit.verify_u"), Cheated(7, Check::Multiplication)),
        ((2, "mul_transmit.gamma_sender.0"), Cheated(7, Check::NonceInput)),
        ((2, "mul_transmit.gamma_sender.1"), Cheated(7, Check::ShareInput)),
        ((2, "gamma_u"), Cheated(7, Check::NonceInput)),
        ((2, "gamma_v"), Cheated(7, Check::ShareInput)),
        ((2, "public_share"), Cheated(7, Check::ShareInput)),
        ((3, "r"), Rejected(None, Check::SameNonce)),
        ((3, "share.u"), Rejected(None, Check::Signature)),
        ((3, "share.w"), Rejected(None, Check::Signature)),
    ]);
    let nodes = [7, 9];
    let mut honest = BTreeMap::new();
    let key = Key::deal::<Secp256k1>(Curve::Secp256k1, 2, &nodes);
    let fresh = set_up(Curve::Secp256k1, &nodes);
    key.sign((&nodes, &fresh), &[DIGEST; 2], |round, _, message| drop(honest.insert(round, message.clone())));
    let attack = |round: usize, change: &dyn Fn(&[u8]) -> Vec<u8>| {
        let setups = revived(&fresh);
        let outcomes = key.sign((&nodes, &setups), &[DIGEST; 2], |now, (from, _), message| {
            if (now, from) == (round, 7) {
                *message = change(message);
            }
        });
        let abort = outcomes[&9].clone().unwrap_err();
        let burnt_by_it = Vec::from_iter(matches!(abort, Cheated(..)).then_some((9, 7)));
        assert_eq!(burnt(&setups), burnt_by_it, "{abort}");
        abort
    };

    type Corrupt = fn(&[u8], &str) -> Vec<u8>;
    let rounds: [(_, _, Corrupt); 3] = [
        (1, fields::<Round1>(&honest[&1]), corrupted::<Round1>),
        (2, fields::<Round2>(&honest[&2]), corrupted::<Round2>),
        (3, fields::<Round3>(&honest[&3]), corrupted::<Round3>),
    ];
    let mut covered = BTreeSet::new();
    for (round, pointers, corrupted) in rounds {
        for pointer in pointers {
            let mut name = field_name(&pointer);
            if name.ends_with("gamma_sender") {
                name = format!("{name}.{}", &pointer[pointer.len() - 1..]);
            }
            let abort = attack(round, &|message| corrupted(message, &pointer));
            assert_eq!(Some(&abort), expected.get(&(round, &name)), "round {round}, {pointer}");
            covered.insert((round, name));
        }
        let malformed = Rejected(Some(7), Check::Encoding);
        assert_eq!(attack(round, &|message| message[..message.len() - 1].to_vec()), malformed);
        assert_eq!(attack(round, &|message| [message, &[0]].concat()), malformed);
        assert_eq!(attack(round, &|message| [&[1], &message[1..=message.len() / 2]].concat()), malformed, "one part");
    }
    assert_eq!(covered.len(), expected.len());
}

#[test]
fn a_wrong_share_yields_no_signature_share() {
    let nodes = [1, 2];
    let mut key = Key::deal::<Secp256k1>(Curve::Secp256k1, 2, &nodes);
    let setups = set_up(Curve::Secp256k1, &nodes);
    key.shares.get_mut(&1).unwrap()[31] ^= 1;
    let outcomes = key.sign((&nodes, &setups), &[DIGEST], |round, _, _| assert!(round < 3));
    assert_eq!(outcomes[&2], Err(Abort::Rejected(None, Check::PublicKey)));
}

#[test]
fn a_burnt_set_up_stops_its_sessions_and_no_others() {
    let nodes = [1, 2, 3];
    let key = Key::deal::<Secp256k1>(Curve::Secp256k1, 2, &nodes);
    let fresh = set_up(Curve::Secp256k1, &nodes);
    for burnt_in in [1, 2] {
        let setups = revived(&fresh);
        let outcomes = key.sign((&[1, 2], &setups), &[DIGEST], |round, (from, _), _| {
            assert!(from == 1 || round <= burnt_in, "node 2 sent round {round}");
            if (round, from) == (burnt_in, 2) {
                let cheated = key.sign((&[1, 2], &setups), &[DIGEST], |round, (from, _), message| {
                    message[1_000] ^= u8::from((round, from) == (1, 1));
                });
                assert_eq!(cheated[&2], Err(Abort::Cheated(1, Check::Multiplication)));
            }
        });
        assert_eq!(outcomes[&2], Err(Abort::Burnt(1)));
        assert!(matches!(key.start(2, &[1, 2], &setups, &[DIGEST]), Err(Abort::Burnt(1))));
        key.assert_signs(&[2, 3], &setups, &[DIGEST]);
    }

    // Node 1 cheats under the name of node 3.
    let key = Key::deal::<Secp256k1>(Curve::Secp256k1, 3, &nodes);
    let setups = revived(&fresh);
    let outcomes = key.sign((&nodes, &setups), &[DIGEST], |round, route, message| {
        if (round, route) == (1, (1, 2)) {
            message[1] = 3;
            message[1_000] = !message[1_000];
        }
    });
    assert_eq!((&outcomes[&2], burnt(&setups)), (&Err(Abort::Rejected(Some(1), Check::Routing)), Vec::new()));
}

/// A seed that the public id or the execution determined would leave each public share unmasked.
#[test]
fn a_public_share_is_masked_by_a_secret_seed() {
    let nodes = [1, 2];
    let key = Key::deal::<Secp256k1>(Curve::Secp256k1, 2, &nodes);
    let [setups, others] = [(); 2].map(|()| set_up(Curve::Secp256k1, &nodes));
    let seed = |setups: &Setups| *setups[&1][&2].zero_seed;
    assert_eq!(seed(&setups), *setups[&2][&1].zero_seed);
    assert!(seed(&setups) != seed(&others) && seed(&setups) != setups[&1][&2].id());

    let public_share = |zero_seed: [u8; 32]| {
        let mut setups = revived(&setups);
        for setup in setups.values_mut().flat_map(BTreeMap::values_mut) {
            *Arc::get_mut(setup).unwrap().zero_seed = zero_seed;
        }
        let mut announced = None;
        let outcomes = key.sign((&nodes, &setups), &[DIGEST], |round, (from, _), message| {
            if (round, from) == (2, 1) {
                announced = Some(decode::<Vec<TransmitPhase2to3<Secp256k1>>>(1, message).unwrap()[0].public_share);
            }
        });
        assert!(outcomes[&1].is_ok());
        announced.unwrap()
    };
    assert_eq!(public_share(seed(&setups)), public_share(seed(&setups)));
    assert_ne!(public_share(seed(&setups)), public_share(seed(&others)));
}

#[test]
fn a_set_up_is_burnt_before_the_next_check_begins_and_voids_those_that_run() {
    let nodes = [1, 2, 3];
    let key = Key::deal::<Secp256k1>(Curve::Secp256k1, 3, &nodes);
    let fresh = set_up(Curve::Secp256k1, &nodes);
    let signer =
        |setups: &Setups| Signer::<Secp256k1>::new(&key.share(2), setups[&2].clone(), &[2; 32], &[DIGEST]).unwrap();

    // Another session catches node 1 while this check, which passes, is running.
    let setups = revived(&fresh);
    let passes = std::iter::once_with(|| {
        setups[&2][&1].burn();
        Ok(())
    });
    assert_eq!(signer(&setups).guarded(passes), Err(Abort::Burnt(1)));

    // The fourth check fails. Its thread is stopped after it has left its place to a fifth.
    let setups = revived(&fresh);
    let [of_cheater, of_other] = [1, 3].map(|node| &setups[&2][&node].ledger);
    let _running = [(); 3].map(|()| of_cheater.begin().unwrap());
    let in_step = Barrier::new(2);
    let fails = std::iter::once_with(|| {
        in_step.wait();
        in_step.wait();
        let [cheater, me] = [1, 2].map(|position| PartyIndex::new(position).unwrap());
        let reason = AbortReason::MultiplicationVerificationFailed { counterparty: cheater, detail: String::new() };
        Err::<(), _>(dkls23_core::protocols::Abort::ban(me, cheater, reason))
    });
    std::thread::scope(|scope| {
        let fourth = scope.spawn(|| signer(&setups).guarded(fails));
        in_step.wait();
        let frozen = of_other.freeze();
        in_step.wait();
        let has_fifth_begun = of_cheater.begin().is_some();
        drop(frozen);
        assert!(!has_fifth_begun);
        assert_eq!(fourth.join().unwrap(), Err(Abort::Cheated(1, Check::Multiplication)));
    });
}
