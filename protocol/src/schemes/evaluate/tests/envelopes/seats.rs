//! Versions with seats: what a client makes of every mix of honest, lying and absent holders.

use hex::encode as hex;
use serde_json::json;

use super::*;
use crate::base::id::{NodeId, Threshold};
use crate::base::party_set::PartySet;
use crate::crypto::group::Ed25519;
use crate::crypto::group::testing::generation;
use crate::crypto::secrecy::testing::{classify, sent, without_leaks};
use crate::model::pieces::{Placement, Seating};
use crate::model::seats::Seats;
use crate::sharing::generate::{Ceremony, PrfKeys};
use crate::state::keys::post_quantum;

const SECRET: [u8; 32] = [7; 32];

/// The threshold, the number of seats and the tolerance of every shape with up to seven nodes.
fn shapes() -> impl Iterator<Item = (usize, u8, u8)> {
    let all = (3..=7).flat_map(|count| {
        (2..usize::from(count)).flat_map(move |threshold| (1..4).map(move |f| (threshold, count, f)))
    });
    all.filter(|&(threshold, count, f)| {
        Seats::new(count.into(), f).is_some_and(|seats| seats.fit(Threshold::new(threshold, count.into()).unwrap()))
    })
}

struct Version {
    cluster: Cluster,
    recipient: Recipient,
    core: CertificateCore,
    shares: BTreeMap<NodeId, ShareSecret>,
    keys: Vec<[u8; 32]>,
}

/// One request, and for each holder its true reply and two false ones. All liars use the same false keys.
struct Replies {
    digest: Digest,
    by_holder: Vec<[Proved; 3]>,
}

impl Version {
    fn new(purpose: KeyPurpose, (threshold, count, tolerance): (usize, u8, u8)) -> Self {
        let mut cluster = Cluster::new();
        let roster = Vec::from_iter((1..=count.into()).map(node));
        let seats = Seats::new(roster.len(), tolerance).unwrap();
        let keys = Vec::from_iter((1..).zip(seats.pieces()).map(|(byte, _)| [byte; 32]));
        let placement = Placement::Seated(seats, Seats::at_generation(&roster));
        let seating = Seating { placement, hashes: keys.iter().map(|key| PrfKey::new(key).hash()).collect() };
        let ceremony =
            Ceremony { key: purpose.key_id(&Digest::from_bytes([1; 32])), ..generation::<Ed25519>(roster, threshold) };
        let (core, shares) = crate::model::suite::tests::deal(&ceremony, &ShareSecret::new(&SECRET), &mut cluster.rng);
        Self {
            recipient: cluster.recipient(ROOT),
            cluster,
            core: core.with_pieces(Pieces::Many(seating)),
            shares,
            keys,
        }
    }

    fn request(&mut self, operation: Operation, item: Item) -> (Session, Request) {
        let session = self.recipient.session(operation, vec![item]).unwrap();
        let body = self.cluster.request(ROOT, (self.core.key, Some(KeyVersion::FIRST)), &session);
        let verified = SignedRequest::sign_command(&body, &identity(ROOT)).verify_command(&body.cluster).unwrap();
        let request = Request::new(verified, &session.messages()).unwrap();
        (session, request)
    }

    fn keys_of(&self, holder: NodeId) -> Vec<[u8; 32]> {
        self.core.pieces().held_by(holder).into_iter().map(|index| self.keys[index]).collect()
    }

    fn reply(&self, request: &Request, holder: NodeId, keys: &[[u8; 32]]) -> Reply {
        let share = HolderShare::new(holder, (*self.shares[&holder].expose()).into(), &self.core).unwrap();
        forge_reply(
            self.recipient.offer(),
            request,
            share,
            keys,
            1,
            &identity(holder.get()),
            &mut self.cluster.rng.clone(),
        )
        .unwrap()
    }

    fn proved(&self, (session, request): &(Session, Request), holder: NodeId, keys: &[[u8; 32]]) -> Proved {
        let mut opened =
            self.recipient.open(&[(request.digest(), session)].into(), &[self.reply(request, holder, keys)]);
        take(&mut opened, &request.digest()).remove(0)
    }

    fn replies(&mut self, operation: Operation, item: Item) -> Replies {
        let asked = self.request(operation, item);
        let of = |holder: &NodeId| {
            let keys = self.keys_of(*holder);
            let one_false = [&[[0; 32]], &keys[1..]].concat();
            [keys.clone(), vec![[0; 32]; keys.len()], one_false].map(|keys| self.proved(&asked, *holder, &keys))
        };
        Replies { digest: asked.1.digest(), by_holder: self.core.roster.iter().map(of).collect() }
    }

    /// The output when every holder is honest.
    fn truth(&self, replies: &Replies) -> Output {
        let honest = Vec::from_iter(replies.by_holder.iter().map(|[honest, ..]| honest.clone()));
        Proved::combine(&self.core, &replies.digest, &honest).unwrap().remove(0)
    }

    /// The replies to an encryption, its ciphertext, and the replies to the decryption of that.
    fn encrypt(&mut self) -> (Replies, Ciphertext, Replies) {
        let body = Seed::generate(&mut self.cluster.rng).encrypt(PLAINTEXT).unwrap();
        let writing = self.replies(Operation::Encrypt, body.item(context("a"), 0));
        let ciphertext = body.wrap_seed((self.core.key, self.core.version), 0, &self.truth(&writing));
        let reading = self.replies(Operation::Decrypt, ciphertext.header.item(context("a")));
        (writing, ciphertext, reading)
    }

    /// Whether the replies open the ciphertext.
    fn opens(&self, digest: &Digest, proved: &[Proved], ciphertext: &Ciphertext) -> bool {
        let Ok(Decryption::Certain(outputs)) = Proved::decrypt(&self.core, digest, proved, &[ciphertext]) else {
            return false;
        };
        assert_eq!(*ciphertext.clone().unwrap_seed(&outputs[0]).unwrap().plaintext().unwrap(), PLAINTEXT);
        true
    }
}

/// What each holder does.
#[derive(Clone)]
struct Mix {
    honest: Vec<usize>,
    liars: Vec<usize>,
    /// Which of the two false replies the liars give.
    lie: usize,
}

impl Mix {
    /// Every mix with fewer liars than the threshold.
    fn all(threshold: usize, count: u8) -> impl Iterator<Item = Self> {
        let mixes = (0..3_usize.pow(count.into())).map(move |number| {
            let with = |role| {
                Vec::from_iter((0..count).filter(|at| number / 3_usize.pow((*at).into()) % 3 == role).map(usize::from))
            };
            Self { honest: with(0), liars: with(1), lie: 1 }
        });
        let with_each_lie = |mix: Self| [Self { lie: 2, ..mix.clone() }, mix];
        mixes.filter(move |mix| mix.liars.len() < threshold).flat_map(with_each_lie)
    }

    /// The liars answer first.
    fn of(&self, replies: &Replies) -> Vec<Proved> {
        let liars = self.liars.iter().map(|at| &replies.by_holder[*at][self.lie]);
        liars.chain(self.honest.iter().map(|at| &replies.by_holder[*at][0])).cloned().collect()
    }

    /// Checks that the replies give the true output or none, and give it if t+f holders are honest.
    fn check_writing(&self, version: &Version, replies: &Replies, truth: &Output) {
        let proved = self.of(replies);
        match Proved::combine(&version.core, &replies.digest, &proved) {
            Ok(outputs) => assert_eq!(outputs[0].expose(), truth.expose()),
            Err(_) => assert!(self.honest.len() < version.core.holders_needed().to_write),
        }
        let is_liar = |holder: &NodeId| self.liars.contains(&(usize::from(holder.get()) - 1));
        assert!(Proved::outvoted(&version.core, &proved).iter().all(is_liar));
    }
}

#[test]
fn every_accepted_ciphertext_opens_with_any_threshold_of_honest_holders() {
    assert_eq!(shapes().count(), 22);
    for shape @ (threshold, count, _) in shapes() {
        let mut version = Version::new(KeyPurpose::Encrypt, shape);
        let (writing, ciphertext, reading) = version.encrypt();
        let truth = version.truth(&writing);
        for mix in Mix::all(threshold, count) {
            mix.check_writing(&version, &writing, &truth);
            // More honest holders only add to what these give.
            if mix.honest.len() == threshold {
                assert!(version.opens(&reading.digest, &mix.of(&reading), &ciphertext), "{shape:?}");
            }
        }
    }
}

#[test]
fn no_wrong_key_is_derived() {
    for shape @ (threshold, count, _) in shapes() {
        let mut version = Version::new(KeyPurpose::Derive, shape);
        let replies = version.replies(Operation::Derive { path: "a".to_owned() }, Item::Empty);
        let truth = version.truth(&replies);
        Mix::all(threshold, count).for_each(|mix| mix.check_writing(&version, &replies, &truth));
    }
}

/// The attacker has every share on the curve, and guesses the keys of the seats that it lacks.
#[test]
fn an_attacker_who_breaks_the_curve_opens_nothing_with_f_seats_and_everything_with_one_more() {
    for shape @ (_, count, tolerance) in shapes() {
        let mut version = Version::new(KeyPurpose::Encrypt, shape);
        let (_, ciphertext, _) = version.encrypt();
        let asked = version.request(Operation::Decrypt, ciphertext.header.item(context("a")));
        for (size, succeeds) in [(tolerance, false), (tolerance + 1, true)] {
            for stolen in PartySet::all(count, size).step_by(5) {
                let known = Vec::from_iter(stolen.iter().flat_map(|seat| version.keys_of(node(u16::from(seat) + 1))));
                let pose = |holder: &NodeId| {
                    let guess = |key| if known.contains(&key) { key } else { [0; 32] };
                    version.proved(&asked, *holder, &Vec::from_iter(version.keys_of(*holder).into_iter().map(guess)))
                };
                let proved = Vec::from_iter(version.core.roster.iter().map(pose));
                let outputs = Proved::combine(&version.core, &asked.1.digest(), &proved).unwrap();
                assert_eq!(ciphertext.clone().unwrap_seed(&outputs[0]).is_ok(), succeeds, "{stolen:?} of {shape:?}");
            }
        }
    }
}

#[test]
fn a_ciphertext_is_called_false_only_once_every_value_is_confirmed() {
    let mut version = Version::new(KeyPurpose::Encrypt, (3, 5, 1));
    let (_, ciphertext, _) = version.encrypt();
    let other = version.replies(Operation::Decrypt, ciphertext.header.item(context("b")));
    let is_certain = |honest: usize| {
        let proved = Mix { honest: (0..honest).collect(), liars: Vec::new(), lie: 0 }.of(&other);
        matches!(
            Proved::decrypt(&version.core, &other.digest, &proved, &[&ciphertext]).unwrap(),
            Decryption::Certain(_)
        )
    };
    assert_eq!([3, 4].map(is_certain), [false, true]);
}

#[test]
fn a_holder_counts_once_and_only_for_its_certified_seat() {
    let mut version = Version::new(KeyPurpose::Derive, (2, 4, 1));
    let asked = version.request(Operation::MacKey, Item::Empty);
    let [first, second, third] =
        [1, 2, 3].map(|number| version.proved(&asked, node(number), &version.keys_of(node(number))));
    let combine = |proved: &[&Proved]| {
        Proved::combine(&version.core, &asked.1.digest(), &Vec::from_iter(proved.iter().copied().cloned())).map(drop)
    };
    assert_eq!(combine(&[&first, &second, &third]), Ok(()));
    assert!(combine(&[&first, &first, &second, &second]).is_err());
    let lie = version.proved(&asked, node(1), &[[0; 32]; 3]);
    assert_eq!(Proved::outvoted(&version.core, &[lie.clone(), lie, second.clone()]), []);

    let proved = [first, second, third];
    let identity_of = &|holder: NodeId| Some(identity(holder.get()).public());
    let check = |core, members: [u16; 3]| {
        let is_member = &|holder: NodeId| members.contains(&holder.get());
        Senders { scope: None, is_member, identity_of }.check(core, &proved, &Default::default())
    };
    let earlier = CertificateCore { roster: [1, 2, 5, 4].map(node).into(), ..version.core.clone() };
    assert_eq!(
        [check(&version.core, [1, 2, 3]), check(&version.core, [1, 2, 4]), check(&earlier, [1, 2, 3])],
        [Ok(()), Err(SenderFlaw::Uncertified), Err(SenderFlaw::Uncertified)]
    );

    // A holder that claims all keys, one, or none.
    let certified = version.core.clone();
    let bare = CertificateCore { verifying_shares: certified.split_words().0.to_vec(), ..certified.clone() };
    let merged = certified.pieces().placed(|_| Placement::Merged);
    let single = Pieces::One(PrfKey::new(&version.keys[0]).commitment());
    let [_, second, third] = proved;
    for (pieces, count) in [(merged, 4), (single, 1), (Pieces::None, 0)] {
        version.core = bare.clone().with_pieces(pieces);
        let claims = [version.proved(&asked, node(1), &version.keys[..count]), second.clone(), third.clone()];
        assert_eq!(Proved::combine(&certified, &asked.1.digest(), &claims).err(), Some(Flaw::Mismatched));
    }
}

#[test]
fn the_automatic_quantum_threshold_lets_writing_survive_one_absent_holder() {
    let resolve = |asked: QuantumThreshold, (threshold, count)| {
        asked.resolve(Threshold::new(threshold, count).unwrap(), count).ok()
    };
    let automatic =
        [(2, 3), (3, 4), (2, 4), (3, 5), (4, 7), (8, 15)].map(|shape| resolve(QuantumThreshold::Auto, shape).unwrap());
    assert_eq!(automatic, [1, 1, 2, 2, 3, 2]);
    assert_eq!(
        [0, 1, 2, 3, 4].map(|count| resolve(QuantumThreshold::Holders(count), (3, 5))),
        [None, Some(1), Some(2), Some(3), None]
    );
}

#[test]
fn a_version_that_never_became_current_leaves_the_quantum_threshold_as_it_was() {
    let mut cluster = Cluster::new();
    let key = cluster.create_post_quantum("data", KeyPurpose::Encrypt).unwrap();
    let action = Action::RotateKey { plan: plan(2, 3), expires_ms: None };
    let raise = KeyCommand::RotateWithSeats { quantum_threshold: QuantumThreshold::Holders(2), action: action.clone() };
    let planned = |cluster: &Cluster, number| {
        post_quantum::prf_keys(&cluster.world.tables, &key, KeyVersion::new(number).unwrap()).unwrap()
    };
    cluster.ask(ROOT, Some(key), raise).unwrap();
    assert_eq!(planned(&cluster, 2), PrfKeys::Seated(Seats::new(3, 1).unwrap()));

    // The log takes no vote for a version with one key in place of the seats.
    let row = schema::operation(&operation_id(&key, KeyVersion::new(2).unwrap()));
    let ceremony = read::<OperationRecord>(&cluster.world.tables, &row).unwrap().unwrap().ceremony;
    let (core, _) = crate::model::suite::tests::deal(&ceremony, &ShareSecret::new(&SECRET), &mut cluster.rng);
    let core = core.with_pieces(Pieces::One(PrfKey::new(&SECRET).commitment()));
    assert!(post_quantum::check_generated(&cluster.world.tables, &core).is_err());

    cluster.change(key, 2, Action::RevokeKey { reason: "called off".to_owned() }).unwrap();
    cluster.ask(ROOT, Some(key), action).unwrap();
    assert_eq!(planned(&cluster, 3), PrfKeys::One);
}

/// `SYMBOLON_RECORD=1` writes the vector, and `check_evaluation.py` verifies it independently.
#[test]
fn the_published_seats_give_the_published_output() {
    let mut version = Version::new(KeyPurpose::Derive, (3, 5, 2));
    let path = "tenants/acme";
    let replies = version.replies(Operation::Derive { path: path.to_owned() }, Item::Empty);
    let core = &version.core;
    let holders = core
        .roster
        .iter()
        .map(|node| json!({ "node": node.get(), "prf_keys": Vec::from_iter(version.keys_of(*node).iter().map(hex)) }));
    let vector = json!({
        "secret": hex(SECRET),
        "public_key": hex(core.public_key),
        "tolerance": 2,
        "holders": Vec::from_iter(holders),
        "extensions": hex(core.split_words().1.as_flattened()),
        "derive_path": path,
        "output": hex(version.truth(&replies).expose()),
    });
    assert_eq!(crate::testing::published_vector("seats.json", &vector), vector);
}

mod constant_time {
    use super::*;

    #[test]
    fn holders_answer_with_the_keys_of_their_seats() {
        let mut version = Version::new(KeyPurpose::Derive, (2, 4, 1));
        let (session, request) = version.request(Operation::MacKey, Item::Empty);
        version.keys.iter().for_each(classify);
        without_leaks(|| {
            let replies = [1, 2, 3].map(node).map(|holder| {
                decode(&sent(&encode(&version.reply(&request, holder, &version.keys_of(holder))))).unwrap()
            });
            let mut opened = version.recipient.open(&[(request.digest(), &session)].into(), &replies);
            assert!(Proved::combine(&version.core, &request.digest(), &take(&mut opened, &request.digest())).is_ok());
        });
    }
}
