//! What m-1 custodians, t-1 old nodes and t'-1 new nodes know together, as linear equations in every random coefficient.

use vsss_rs::elliptic_curve::ff::Field;

use super::*;
use crate::base::id::OperationId;
use crate::crypto::group::testing::rank;
use crate::crypto::group::{Group, abscissa};
use crate::sharing::escrow::dealing::{Recipients, Resharing, Target};
use crate::sharing::escrow::envelope::OpeningKey;
use crate::sharing::generate::Ceremony;

type Scalar = <Ed25519 as Group>::Scalar;
/// A linear combination of the unknowns, by their position. The first is the private key.
type Row = BTreeMap<usize, Scalar>;

/// A real sharing, with each share also as an equation.
struct Sharing {
    core: CertificateCore,
    shares: BTreeMap<NodeId, (ShareSecret, Row)>,
}

#[derive(Default)]
struct Model {
    /// The published commitment to each unknown.
    unknowns: Vec<[u8; 32]>,
    /// What each party has seen, by its group (0 old nodes, 1 custodians, 2 new nodes) and number.
    seen: BTreeMap<(usize, NodeId), Vec<Row>>,
}

impl Model {
    /// Adds the coefficients of a polynomial as unknowns, and returns its value for each recipient.
    fn polynomial(&mut self, constant: Row, higher: &[[u8; 32]]) -> (Vec<Row>, impl Fn(NodeId) -> Row + use<>) {
        let positions = self.unknowns.len()..self.unknowns.len() + higher.len();
        self.unknowns.extend(higher);
        let drawn = positions.clone().map(|position| Row::from([(position, Scalar::ONE)])).collect();
        (drawn, move |node| {
            let x: Scalar = abscissa(node);
            let powers = std::iter::successors(Some(x), |power| Some(power * x));
            constant.clone().into_iter().chain(positions.clone().zip(powers)).collect()
        })
    }

    /// Records a value that a party really obtained, after checking that the equation describes it.
    fn see(&mut self, party: (usize, NodeId), value: &ShareSecret, row: &Row) {
        let terms: Vec<_> =
            row.iter().map(|(at, factor)| (*factor, Ed25519::decode(&self.unknowns[*at]).unwrap())).collect();
        assert_eq!(Some(Ed25519::encode(&Ed25519::vartime_sum(&terms))), value.verifying_share());
        self.seen.entry(party).or_default().push(row.clone());
    }

    fn key(&mut self, t: usize, n: u16, rng: &mut ChaCha20Rng) -> Sharing {
        let roster = plan(t, n).roster;
        let threshold = plan(t, n).threshold;
        let dealt =
            bridge::deal::<crate::group::Ed25519>(&ShareSecret::new(&[7; 32]), threshold, &roster, rng).unwrap();
        self.unknowns.push(dealt.commitments[0]);
        let (_, at) = self.polynomial(Row::from([(0, Scalar::ONE)]), &dealt.commitments[1..]);
        let ceremony = Ceremony {
            cluster: crate::testing::CLUSTER,
            operation: OperationId::from_bytes([1; 32]),
            key: KeyId::from_bytes([2; 32]),
            name: name("key"),
            version: KeyVersion::FIRST,
            suite: crate::format::v1::key::Suite::Ed25519,
            holders: roster.clone(),
            roster,
            threshold,
            membership: 0,
            epoch: Epoch::FIRST,
            base: None,
        };
        let verifying = dealt.subshares.values().map(|share| share.verifying_share().unwrap()).collect();
        dealt.subshares.iter().for_each(|(node, share)| self.see((0, *node), share, &at(*node)));
        let shares = dealt.subshares.into_iter().map(|(node, share)| (node, (share, at(node)))).collect();
        Sharing { core: ceremony.core(dealt.commitments[0], verifying, Digest::from_bytes([0; 32])), shares }
    }

    /// The first holders of `from` deal to the group `to`, with the production code.
    fn reshare(&mut self, from: &Sharing, to: usize, (t, n): (usize, u16), rng: &mut ChaCha20Rng) -> Sharing {
        let key = |node: NodeId| OpeningKey::from_seed(identity(node.get()).expose_seed());
        let roster = plan(t, n).roster;
        let threshold = plan(t, n).threshold;
        let context = Digest::from_bytes([5; 32]);
        let recipients = Recipients { context, keys: roster.iter().map(|node| (*node, key(*node).public())).collect() };
        let dealers: Vec<NodeId> = from.shares.keys().copied().take(from.core.threshold.get()).collect();
        let mut dealings = BTreeMap::new();
        let mut rows = BTreeMap::<NodeId, Row>::new();
        for dealer in &dealers {
            let (share, row) = &from.shares[dealer];
            let dealing = Dealing::new(&from.core, (*dealer, share), (&recipients, threshold), rng).unwrap();
            let (drawn, at) = self.polynomial(row.clone(), &dealing.commitments[1..]);
            self.seen.entry((to - 1, *dealer)).or_default().extend(drawn);
            let others = dealers.iter().filter(|other| *other != dealer).map(|other| abscissa::<Scalar>(*other));
            let weight: Scalar =
                others.map(|x| x * Field::invert(&(x - abscissa::<Scalar>(*dealer))).unwrap()).product();
            for (node, envelope) in &dealing.subshares {
                let binding = dealing.binding(&context, &from.core.digest(), *dealer, *node);
                assert!(key(self::node(node.get() + 1)).open(&binding, envelope).is_none());
                self.see((to, *node), &key(*node).open(&binding, envelope).unwrap(), &at(*node));
                let sum = rows.entry(*node).or_default();
                at(*node)
                    .into_iter()
                    .for_each(|(at, factor)| *sum.entry(at).or_insert(Scalar::ZERO) += weight * factor);
            }
            dealings.insert(*dealer, dealing);
        }
        let resharing = Resharing { base: from.core.clone(), dealings };
        let target = Target { context, cluster: from.core.cluster, membership: 0, epoch: Epoch::FIRST, roster };
        let received = |(node, row)| (node, (resharing.receive(&target, node, &key(node)).unwrap().1, row));
        Sharing { core: resharing.result(&target).unwrap(), shares: rows.into_iter().map(received).collect() }
    }

    /// Whether the key follows from what the first few of each group know. If it does not, every key is equally likely.
    fn tells_the_key(&self, corrupt: [usize; 3]) -> bool {
        let dense =
            |row: &Row| (0..self.unknowns.len()).map(|at| row.get(&at).copied().unwrap_or(Scalar::ZERO)).collect();
        let known = self.seen.iter().filter(|((group, node), _)| usize::from(node.get()) <= corrupt[*group]);
        let mut rows: Vec<Vec<Scalar>> = known.flat_map(|(_, rows)| rows).map(dense).collect();
        let without = rank(rows.clone());
        rows.push(dense(&Row::from([(0, Scalar::ONE)])));
        rank(rows) == without
    }
}

/// Two backups and a restore, in which all the corrupt parties deal. One more of any group suffices, so the test can tell.
#[test]
fn fewer_than_each_threshold_learn_nothing_together() {
    for (seed, (t, m, new_t)) in (0..).zip([(2, 2, 2), (3, 2, 3), (2, 3, 2), (3, 3, 4)]) {
        let mut model = Model::default();
        let rng = &mut ChaCha20Rng::seed_from_u64(seed);
        let key = model.key(t, 5, rng);
        let [_, backup] = [(); 2].map(|()| model.reshare(&key, 1, (m, 4), rng));
        model.reshare(&backup, 2, (new_t, 5), rng);
        assert_eq!(BTreeSet::from_iter(&model.unknowns).len(), model.unknowns.len(), "every coefficient is fresh");
        assert!(!model.tells_the_key([t - 1, m - 1, new_t - 1]), "{t} {m} {new_t}");
        for one_more in [[t, m - 1, new_t - 1], [t - 1, m, new_t - 1], [t - 1, m - 1, new_t]] {
            assert!(model.tells_the_key(one_more), "{one_more:?}");
        }
    }
}
