//! The PRF key of a post-quantum version on its way through generation, resharing, a backup and a restore.

mod constant_time;
mod seats;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng as _;
use zeroize::Zeroizing;

use super::escrow::dealing::{BadDealers, Dealing, Recipients, Resharing, Target, ready_vote};
use super::escrow::envelope::OpeningKey;
use super::generate::message::{Body, SecretBytes};
use super::generate::{self, Base, Ceremony, FaultKind, Generate, OwnVotes, PrfKeys, ShareSecret, SignedMessage, Vote};
use super::redistribute::{self, Dealings, Redistribute, SubshareMessage};
use crate::base::id::{Digest, Epoch, NodeId, Threshold};
use crate::base::identity::PublicKey;
use crate::base::wire::WireError;
use crate::crypto::group::Ed25519;
use crate::crypto::group::testing::{generation, identity, key_of, nodes, release};
use crate::format::v1::certificate::CertificateCore;
use crate::model::pieces::Pieces;
use crate::model::purpose::KeyPurpose;
use crate::testing::node;

const CONTEXT: Digest = Digest::from_bytes([5; 32]);

struct Sharing {
    core: CertificateCore,
    shares: BTreeMap<NodeId, ShareSecret>,
}

impl Sharing {
    fn of(staged: BTreeMap<NodeId, (CertificateCore, ShareSecret)>) -> Self {
        let core = staged.values().next().unwrap().0.clone();
        assert!(staged.values().all(|(own, _)| *own == core));
        Self { core, shares: staged.into_iter().map(|(node, (_, share))| (node, share)).collect() }
    }

    /// The key that every holder has.
    fn prf_key(&self) -> [u8; 32] {
        assert!(self.shares.iter().all(|(node, share)| share.is_complete_for(&self.core, *node)));
        *self.shares.values().next().unwrap().prf_key(&self.core).unwrap()
    }
}

fn rng() -> ChaCha20Rng {
    ChaCha20Rng::seed_from_u64(1)
}

fn keys() -> BTreeMap<NodeId, PublicKey> {
    (1..=15).map(|number| (node(number), identity(node(number)).public())).collect()
}

fn ceremony() -> Ceremony {
    Ceremony { key: KeyPurpose::Encrypt.key_id(&CONTEXT), ..generation::<Ed25519>(nodes(&[1, 2, 3]), 2) }
}

fn flip_last(bytes: &[u8]) -> Zeroizing<Vec<u8>> {
    let mut flipped = Zeroizing::new(bytes.to_vec());
    *flipped.last_mut().unwrap() ^= 1;
    flipped
}

type Faults = Vec<(FaultKind, Vec<NodeId>)>;

fn generate(seeds: [u64; 3], cheat: Option<(u16, u16)>) -> Result<Sharing, Faults> {
    generate_with(&ceremony(), PrfKeys::One, seeds, cheat)
}

/// Runs a DKG in which each node has its own seed. `cheat` is a sender and a receiver, who gets another secret.
fn generate_with(
    ceremony: &Ceremony,
    prf_keys: PrfKeys,
    seeds: impl IntoIterator<Item = u64>,
    cheat: Option<(u16, u16)>,
) -> Result<Sharing, Faults> {
    let keys = keys();
    let mut machines = BTreeMap::new();
    let mut queue = VecDeque::new();
    for (me, seed) in ceremony.roster.iter().copied().zip(seeds) {
        let start = generate::Start { ceremony: ceremony.clone(), me, keys: keys.clone(), own: OwnVotes::default() };
        let started = Generate::start_with(start, prf_keys, &identity(me), &mut ChaCha20Rng::seed_from_u64(seed));
        let (machine, step) = started.unwrap();
        machines.insert(me, machine);
        queue.extend(release(step).1.into_iter().map(|effect| (me, effect)));
    }
    let mut staged = BTreeMap::new();
    let mut faults = Vec::new();
    while let Some((from, effect)) = queue.pop_front() {
        match effect {
            generate::Effect::Send { to, message } => {
                let mut message = SignedMessage::from_bytes(&message.to_bytes()).unwrap();
                if let (Body::Round2 { package }, true) = (&message.body, cheat == Some((from.get(), to.get()))) {
                    let body = Body::Round2 { package: SecretBytes::new(flip_last(package.expose())) };
                    message =
                        SignedMessage::sign(&ceremony.cluster, message.ceremony, from, Some(to), body, &identity(from));
                }
                let input = generate::Input::Message { from, message };
                let advance = machines.remove(&to).unwrap().handle(input, &identity(to), &mut rng());
                machines.insert(to, advance.next);
                queue.extend(release(advance.step).1.into_iter().map(|effect| (to, effect)));
            }
            generate::Effect::Stage { core, secret } => drop(staged.insert(from, (core, secret))),
            generate::Effect::Propose(Vote::Fault { report, .. }) => faults.push((report.kind, report.culprits)),
            generate::Effect::Propose(vote) => unreachable!("{vote:?}"),
        }
    }
    if faults.is_empty() { Ok(Sharing::of(staged)) } else { Err(faults) }
}

fn generated() -> Sharing {
    generate([1, 2, 3], None).unwrap()
}

/// Moves a key to nodes 3 to 5, while node 1 changes the subshares that it sends. Also returns the log.
fn reshare(key: &Sharing, cheat: impl Fn(&[u8]) -> Zeroizing<Vec<u8>>) -> (Sharing, Dealings) {
    let relay = |from, _, honest: &[u8]| if from == node(1) { cheat(honest) } else { Zeroizing::new(honest.to_vec()) };
    reshare_to(key, &nodes(&[3, 4, 5]), &key.core.pieces(), relay)
}

/// Moves a key to a roster that gets these pieces. `relay` sees each subshare with its sender and its receiver.
fn reshare_to(
    key: &Sharing,
    roster: &[NodeId],
    pieces: &Pieces,
    mut relay: impl FnMut(NodeId, NodeId, &[u8]) -> Zeroizing<Vec<u8>>,
) -> (Sharing, Dealings) {
    let ceremony = Ceremony {
        roster: roster.to_vec(),
        holders: roster.to_vec(),
        threshold: key.core.threshold,
        epoch: key.core.epoch.next().unwrap(),
        base: Some(Base { core: key.core.digest(), dealers: key.shares.keys().copied().collect() }),
        ..ceremony()
    };
    let keys = keys();
    let mut machines = BTreeMap::new();
    let mut queue = VecDeque::new();
    let mut rng = rng();
    for &me in BTreeSet::from_iter(key.shares.keys().chain(roster)) {
        let share = key.shares.get(&me).and_then(|share| ShareSecret::from_bytes(&share.to_bytes()));
        let ceremony = ceremony.clone();
        let base = key.core.clone();
        let own = OwnVotes::default();
        let start = redistribute::Start { ceremony, base, me, keys: keys.clone(), own, share };
        let (machine, step) = Redistribute::start_with(start, pieces.clone(), &identity(me), &mut rng).unwrap();
        machines.insert(me, machine);
        queue.extend(release(step).1.into_iter().map(|effect| (me, effect)));
    }
    let mut log = Dealings::default();
    let mut staged = BTreeMap::new();
    while let Some((from, effect)) = queue.pop_front() {
        let mut inputs = Vec::new();
        match effect {
            redistribute::Effect::Send { to, message } => {
                let subshare = ShareSecret::from_bytes(&relay(from, to, message.subshare.expose())).unwrap();
                let cluster = &ceremony.cluster;
                let digest = message.ceremony;
                let bound = message.commitments;
                let message = SubshareMessage::sign(cluster, digest, from, to, bound, &subshare, &identity(from));
                let message = SubshareMessage::from_bytes(&message.to_bytes()).unwrap();
                inputs.push((to, redistribute::Input::Message { from, message }));
            }
            redistribute::Effect::Deal(vote) => {
                log.take_with(&ceremony, &key.core, pieces, &vote, key_of).unwrap();
                inputs.extend(machines.keys().map(|to| (*to, redistribute::Input::Log(log.clone()))));
            }
            redistribute::Effect::Stage { core, secret } => drop(staged.insert(from, (core, secret))),
            redistribute::Effect::Propose(vote) => unreachable!("{vote:?}"),
        }
        for (to, input) in inputs {
            let advance = machines.remove(&to).unwrap().handle(input, &identity(to), &mut rng);
            machines.insert(to, advance.next);
            queue.extend(release(advance.step).1.into_iter().map(|effect| (to, effect)));
        }
    }
    assert_eq!(staged.len(), roster.len());
    (Sharing::of(staged), log)
}

fn opening(number: NodeId) -> OpeningKey {
    OpeningKey::from_seed(identity(number).expose_seed())
}

type Deal = fn(&CertificateCore, (NodeId, &ShareSecret), (&Recipients, Threshold), &mut ChaCha20Rng) -> Option<Dealing>;
type Receive = fn(&Resharing, &Target, NodeId, &OpeningKey) -> Result<(CertificateCore, ShareSecret), BadDealers>;

const TO_CUSTODIANS: (Deal, Receive) = (Dealing::new, Resharing::receive_in_custody);
const TO_HOLDERS: (Deal, Receive) = (
    |base, (dealer, share), (recipients, threshold), rng| {
        Dealing::for_holders(base, dealer, share, recipients, threshold, rng)
    },
    Resharing::receive,
);

/// Dealers 1 and 2 deal to three recipients, of whom two are needed. `change` may replace a dealer's dealing.
fn escrow(
    key: &Sharing,
    (deal, receive): (Deal, Receive),
    change: impl Fn(NodeId, (&Recipients, Threshold)) -> Option<Dealing>,
) -> Result<Sharing, BadDealers> {
    let roster = nodes(&[1, 2, 3]);
    let mut rng = rng();
    let keys = roster.iter().map(|number| (*number, opening(*number).public())).collect();
    let to = (&Recipients { context: CONTEXT, keys }, key.core.threshold);
    let dealing = |dealer| change(dealer, to).or_else(|| deal(&key.core, (dealer, &key.shares[&dealer]), to, &mut rng));
    let dealings = [1, 2].map(node).into_iter().zip([1, 2].map(node).map(dealing).map(Option::unwrap)).collect();
    let resharing = Resharing { base: key.core.clone(), dealings };
    let cluster = key.core.cluster;
    let target = Target { context: CONTEXT, cluster, membership: 0, epoch: Epoch::FIRST, roster };
    let received = target.roster.iter().map(|me| Ok((*me, receive(&resharing, &target, *me, &opening(*me))?)));
    received.collect::<Result<_, _>>().map(Sharing::of)
}

/// A dealer with a valid share, which gives every recipient the same false words.
fn false_dealer(key: &Sharing, number: u16) -> impl Fn(NodeId, (&Recipients, Threshold)) -> Option<Dealing> {
    move |dealer, (recipients, threshold)| {
        let share = ShareSecret::new(key.shares[&dealer].expose()).with_pieces(&[[9; 32]; 2]);
        Dealing::for_holders(&key.core, dealer, &share, recipients, threshold, &mut rng())
            .filter(|_| dealer == node(number))
    }
}

#[test]
fn the_prf_key_depends_on_every_node_and_the_certificate_commits_to_it() {
    let all = [[1, 2, 3], [9, 2, 3], [1, 9, 3], [1, 2, 9]].map(|seeds| generate(seeds, None).unwrap());
    assert_eq!(BTreeSet::from(all.each_ref().map(Sharing::prf_key)).len(), 4);
    assert_eq!(all[0].shares[&node(1)].prf_key(&all[1].core), None);
}

#[test]
fn a_node_that_sends_two_contributions_is_blamed() {
    assert_eq!(generate([1, 2, 3], Some((2, 3))).err(), Some(vec![(FaultKind::BadShare, vec![node(2)])]));
}

#[test]
fn a_node_votes_only_for_a_share_that_has_the_prf_key() {
    let key = generated();
    let me = node(1);
    let whole = key.shares[&me].to_bytes();
    let votes = |bytes: &[u8]| {
        ready_vote(&key.core, (me, &identity(me)), &ShareSecret::from_bytes(bytes).unwrap(), &mut rng()).is_some()
    };
    assert_eq!([&whole[..], &whole[..32], &flip_last(&whole)].map(votes), [true, false, false]);
}

#[test]
fn resharing_copies_the_prf_key_and_passes_over_a_dealer_that_changes_or_drops_it() {
    let key = generated();
    let (moved, log) = reshare(&key, |honest| Zeroizing::new(honest.to_vec()));
    assert_eq!((moved.prf_key(), log.accused.len()), (key.prf_key(), 0));
    for cheat in [flip_last, |honest: &[u8]| Zeroizing::new(honest[..32].to_vec())] {
        let (moved, log) = reshare(&key, cheat);
        assert_eq!(moved.prf_key(), key.prf_key());
        assert_eq!((log.accused.len(), log.result.unwrap().dealers), (3, nodes(&[2, 3])));
    }
}

#[test]
fn no_custodian_has_the_prf_key_and_one_honest_holder_suffices_to_restore_it() {
    let key = generated();
    for cheater in [1, 2, 3] {
        let backup = escrow(&key, TO_CUSTODIANS, false_dealer(&key, cheater)).unwrap();
        assert!(
            backup.shares.values().all(|share| share.pieces().len() == 2 && !share.pieces().contains(&key.prf_key()))
        );
        assert_eq!(escrow(&backup, TO_HOLDERS, |_, _| None).unwrap().prf_key(), key.prf_key());
        // The directories of stopped nodes.
        assert_eq!(escrow(&key, TO_HOLDERS, false_dealer(&key, cheater)).unwrap().prf_key(), key.prf_key());
    }
}

#[test]
fn a_restore_never_goes_on_without_the_prf_key() {
    let key = generated();
    let backup = escrow(&key, TO_CUSTODIANS, |_, _| None).unwrap();
    assert_eq!(escrow(&backup, TO_HOLDERS, false_dealer(&backup, 2)).err(), Some(Vec::new()));

    // A dealer that leaves its words out is named, by custodians and by new holders.
    for (from, way) in [(&key, TO_CUSTODIANS), (&backup, TO_HOLDERS)] {
        let bare = |dealer: NodeId, (recipients, threshold): (&Recipients, Threshold)| {
            let share = ShareSecret::new(from.shares[&dealer].expose());
            assert!(way.0(&from.core, (dealer, &share), (recipients, threshold), &mut rng()).is_none());
            Dealing::with_pieces(
                &from.core,
                dealer,
                &share,
                recipients,
                threshold,
                vec![Default::default(); recipients.keys.len()],
                &mut rng(),
            )
            .filter(|_| dealer == node(2))
        };
        assert_eq!(escrow(from, way, bare).err(), Some(vec![node(2)]));
    }
}

#[test]
fn a_message_beyond_its_size_is_not_parsed() {
    let too_large = ["the size of a Generate message", "the size of a subshare message"].map(WireError::Invalid);
    for excess in [0, 1] {
        let generation = vec![0; generate::message::MESSAGE_BYTES + excess];
        let subshare = vec![0; redistribute::vote::LARGEST_MESSAGE_BYTES + excess];
        let errors = [SignedMessage::from_bytes(&generation).err(), SubshareMessage::from_bytes(&subshare).err()];
        assert_eq!(errors.map(|error| too_large.contains(&error.unwrap())), [excess > 0; 2]);
    }
}

#[test]
fn verifying_shares_lie_on_one_polynomial_only_at_their_own_nodes() {
    let core = generate([1, 2, 3], None).unwrap().core;
    let is_sharing = |roster: [u16; 3]| {
        let shares = roster.map(node).into_iter().zip(core.verifying_shares.clone()).collect();
        generate::transcript::on_one_polynomial(&shares, core.threshold, &core.public_key)
    };
    assert_eq!([[1, 2, 3], [1, 2, 4]].map(is_sharing), [true, false]);
}
