//! What a co-signer can measure. No valid signature shows any of the faults that are planted here.
//!
//! Every measure is a score that is about standard normal if nothing is wrong. The runs are seeded, and
//! `SYMBOLON_SCALE=long` makes them ten times as long.

use std::collections::BTreeSet;
use std::f64::consts::TAU;

use super::{MU, others, randomness, settings, signers};
use crate::ball::{Ball, FRACTION_BITS, Nonce};
use crate::encoding::{self, POLYNOMIAL_BYTES};
use crate::key::expand_piece;
use crate::ring::{self, N, Polynomial};
use crate::sampling::{self, shake256};
use crate::signing::Challenge;
use crate::{Level, PublicMatrix, Shape};

/// A score beyond this has a probability of 7 in a million.
const ALARM: f64 = 4.5;

fn scaled(count: usize) -> usize {
    if std::env::var("SYMBOLON_SCALE").is_ok() { 10 * count } else { count }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    None,
    /// Nonces are rounded before they are stretched.
    CoarseGrid,
    /// The norm is taken of the stretched coordinates.
    StretchInNorm,
    /// The norm divides the nonce by ν, but not the secret.
    SecretNotScaled,
    RejectionOff,
    RadiiSwapped,
}

impl Fault {
    fn draw(self, ball: Ball, stream: &mut impl shake::XofReader) -> Nonce {
        match self {
            Self::RadiiSwapped => Ball { nonce_radius: ball.response_radius, ..ball }.draw(stream),
            Self::CoarseGrid => {
                let mut nonce = ball.draw(stream);
                let step = i64::from(ball.stretch) << FRACTION_BITS;
                nonce.0[..ball.stretched].iter_mut().for_each(|x| *x = (*x + step / 2).div_euclid(step) * step);
                nonce
            }
            _ => ball.draw(stream),
        }
    }

    fn accepts(self, ball: Ball, nonce: &Nonce, shift: &[Polynomial]) -> bool {
        match self {
            Self::None | Self::CoarseGrid => ball.accepts(nonce, shift),
            Self::StretchInNorm => Ball { stretch: 1, ..ball }.accepts(nonce, shift),
            Self::SecretNotScaled => {
                let mut shift = shift.to_vec();
                shift.as_flattened_mut()[..ball.stretched].iter_mut().for_each(|x| *x *= ball.stretch as i32);
                ball.accepts(nonce, &shift)
            }
            Self::RejectionOff => true,
            Self::RadiiSwapped => Ball { response_radius: ball.nonce_radius, ..ball }.accepts(nonce, shift),
        }
    }
}

/// Counts of values that should be equally likely.
struct Histogram(Vec<f64>);

impl Histogram {
    fn new(bins: usize) -> Self {
        Self(vec![0.0; bins])
    }

    /// Adds a value from 0 to 1.
    fn add(&mut self, value: f64) {
        let bins = self.0.len();
        self.0[((value * bins as f64) as usize).min(bins - 1)] += 1.0;
    }

    /// Pearson's χ², made normal as Wilson and Hilferty do.
    fn score(&self) -> f64 {
        let expected = self.0.iter().sum::<f64>() / self.0.len() as f64;
        let freedom = (self.0.len() - 1) as f64;
        let chi_square: f64 = self.0.iter().map(|count| (count - expected).powi(2) / expected).sum();
        let variance = 2.0 / (9.0 * freedom);
        ((chi_square / freedom).cbrt() - 1.0 + variance) / variance.sqrt()
    }
}

/// The score of a sum whose terms should be uncorrelated, with a mean of 0.
#[derive(Default, Clone, Copy)]
struct Balance {
    sum: f64,
    squares: f64,
}

impl Balance {
    fn add(&mut self, term: f64) {
        self.sum += term;
        self.squares += term * term;
    }

    fn score(self) -> f64 {
        self.sum / self.squares.sqrt()
    }
}

/// The coordinates of a point, without the stretch and in units of `radius`.
fn unstretched(ball: Ball, radius: f64, point: impl Iterator<Item = f64>) -> Vec<f64> {
    let scale = |index| if index < ball.stretched { radius * f64::from(ball.stretch) } else { radius };
    point.enumerate().map(|(index, coordinate)| coordinate / scale(index)).collect()
}

/// The part of the unit ball that is nearer to its centre than a point. It is uniform if the point is.
fn volume_within(point: &[f64]) -> f64 {
    point.iter().map(|x| x * x).sum::<f64>().powi(point.len() as i32 / 2)
}

/// The measures on which the responses to `count` challenges differ from uniform points of the smaller ball.
fn alarms(level: Level, shape: Shape, fault: Fault, count: usize) -> BTreeSet<&'static str> {
    let ball = level.ball(shape);
    let signer = signers(level, shape).1.remove(0);
    let shifts = Vec::from_iter((0..64).map(|index| signer.shift(&Challenge::new(level, &[index; 64], &[]))));
    let mut stream = shake256(&[b"responses"]);
    let mut accepted = 0.0;
    let mut correlations = [Balance::default(); 2];
    let mut residues = Vec::from_iter((2..=8).map(Histogram::new));
    let mut volumes = Histogram::new(8);
    for shift in shifts.iter().cycle().take(count) {
        let nonce = fault.draw(ball, &mut stream);
        if !fault.accepts(ball, &nonce, shift) {
            continue;
        }
        accepted += 1.0;
        let rounded = nonce.rounded();
        let nonce = rounded.as_flattened();
        let shift = shift.as_flattened();
        for (half, range) in [0..ball.stretched, ball.stretched..ball.dimension].into_iter().enumerate() {
            correlations[half].add(range.map(|at| f64::from(nonce[at] + shift[at]) * f64::from(shift[at])).sum());
        }
        // If z - c·s favours a residue, then z tells c·s modulo that number.
        for histogram in &mut residues {
            let modulus = histogram.0.len() as i32;
            nonce.iter().step_by(61).for_each(|value| histogram.0[value.rem_euclid(modulus) as usize] += 1.0);
        }
        let response = nonce.iter().zip(shift).map(|(nonce, shift)| f64::from(nonce + shift));
        volumes.add(volume_within(&unstretched(ball, ball.response_radius.into(), response)));
    }
    let rate = (f64::from(ball.response_radius) / f64::from(ball.nonce_radius)).powi(ball.dimension as i32);
    let expected = rate * count as f64;
    let mut scores = vec![("acceptance", (accepted - expected) / (expected * (1.0 - rate)).sqrt())];
    scores.extend(correlations.map(|balance| ("correlation", balance.score())));
    scores.extend(residues.iter().map(|histogram| ("residues", histogram.score())));
    scores.push(("length", volumes.score()));
    scores.into_iter().filter(|(_, score)| score.abs() > ALARM).map(|(name, _)| name).collect()
}

#[test]
fn responses_are_uniform_in_the_smaller_ball_whatever_the_secret() {
    for (level, shape) in settings() {
        let count = if (level, shape) == (Level::MlDsa44, Shape::TwoOfThree) { 40_000 } else { 3_000 };
        assert_eq!(alarms(level, shape, Fault::None, scaled(count)), BTreeSet::new(), "{level:?} {shape:?}");
    }
}

#[test]
fn every_planted_fault_raises_its_alarm() {
    for (fault, count, expected) in [
        (Fault::CoarseGrid, 100, &["residues"][..]),
        (Fault::StretchInNorm, 100, &["acceptance"]),
        (Fault::SecretNotScaled, 40_000, &["correlation"]),
        (Fault::RejectionOff, 12_000, &["acceptance", "correlation", "length"]),
        (Fault::RadiiSwapped, 12_000, &["acceptance", "correlation"]),
    ] {
        let raised = alarms(Level::MlDsa44, Shape::TwoOfThree, fault, count);
        assert!(expected.iter().all(|alarm| raised.contains(alarm)), "{fault:?}: {raised:?}");
    }
}

#[test]
fn nonces_are_uniform_in_the_larger_ball() {
    for (level, shape) in settings() {
        let ball = level.ball(shape);
        let pairs = ball.dimension / 2;
        let mut stream = shake256(&[b"nonces"]);
        let [mut volumes, mut angles, mut fractions] = [16, 256, 256].map(Histogram::new);
        // For the pairs that the sampler makes, for those across them, and for both ends of the sorted list.
        let mut lengths = [256, 256, 16, 16].map(Histogram::new);
        let mut neighbours = Balance::default();
        for _ in 0..scaled(500) {
            let nonce = ball.draw(&mut stream);
            let radius = f64::from(ball.nonce_radius) * 2_f64.powi(FRACTION_BITS as i32);
            let point = unstretched(ball, radius, nonce.0.iter().map(|x| *x as f64));
            let volume = volume_within(&point);
            assert!(volume <= 1.0 + 1e-9);
            volumes.add(volume);
            // The distribution function of the squared length of any two coordinates.
            let quantile = |pair: &[f64]| 1.0 - (1.0 - pair[0].powi(2) - pair[1].powi(2)).powi(pairs as i32);
            for (offset, histogram) in lengths[..2].iter_mut().enumerate() {
                point[offset..].chunks_exact(2).for_each(|pair| histogram.add(quantile(pair)));
            }
            lengths[2].add(quantile(&point[..2]));
            lengths[3].add(quantile(&point[ball.dimension - 2..]));
            point.chunks(2).for_each(|pair| angles.add(pair[1].atan2(pair[0]) / TAU + 0.5));
            point.windows(2).for_each(|pair| neighbours.add(pair[0] * pair[1]));
            nonce.0.iter().for_each(|x| fractions.0[(x >> 8) as usize % 256] += 1.0);
        }
        let histograms = [&volumes, &angles, &fractions].into_iter().chain(&lengths);
        let scores = Vec::from_iter(histograms.map(Histogram::score).chain([neighbours.score()]));
        assert!(scores.iter().all(|score| score.abs() < ALARM), "{level:?} {shape:?}: {scores:?}");
    }
}

/// The measures above are taken on the ball. This ties them to the messages.
#[test]
fn a_signer_sends_exactly_the_responses_that_the_ball_accepts() {
    let level = Level::MlDsa44;
    let shape = Shape::ThreeOfFive;
    let parameters = level.parameters();
    let ball = level.ball(shape);
    let signers = signers(level, shape).1;
    let mut secret = vec![[0; N]; 8];
    for seed in 0..4 {
        let piece = expand_piece(level, &[seed; 32]);
        secret.as_flattened_mut().iter_mut().zip(piece.as_flattened()).for_each(|(sum, term)| *sum += term);
    }
    let mut outcomes = BTreeSet::new();
    let mut seen = BTreeSet::new();
    for attempt in 0..4 {
        let mut committed = Vec::from_iter((0..3).map(|me| signers[me].commit(&randomness(attempt, me))));
        let commitments = Vec::from_iter(committed.iter().map(|one| one.commitment()));
        let own = committed.remove(0);
        let nonces = Vec::from_iter(own.nonces.iter().map(|nonce| Nonce(nonce.0.clone())));
        let response = signers[0].respond(own, &MU, &others(&commitments, 0)).unwrap().response();
        let mut rest = response.as_slice();
        for (repetition, nonce) in nonces.iter().enumerate() {
            assert!(seen.insert(nonce.0.to_vec()), "a nonce is used twice");
            let part = |bytes: &Vec<u8>| encoding::unpack(bytes, 23)[4 * repetition..][..4].to_vec();
            assert_eq!(part(&commitments[0]), PublicMatrix::new(level, &[1; 32]).image(&nonce.rounded()));
            let mut sum = vec![[0; N]; 4];
            commitments.iter().for_each(|bytes| ring::add_to(&mut sum, &part(bytes)));
            let high = Vec::from_iter(sum.iter().map(|w| encoding::high_bits(parameters, w)));
            let hash: [u8; 32] = sampling::read(&mut shake256(&[&MU, &encoding::encode_high_bits(parameters, &high)]));
            let challenge = sampling::challenge(parameters, &hash);
            let shift = Vec::from_iter(secret.iter().map(|secret| schoolbook_product(&challenge, secret)));
            let is_accepted = ball.accepts(nonce, &shift);
            outcomes.insert(is_accepted);
            assert_eq!(*rest.split_off_first().unwrap(), u8::from(is_accepted));
            if is_accepted {
                let expected = Vec::from_iter((0..4).map(|at| ring::add(&nonce.rounded()[at], &shift[at])));
                assert_eq!(encoding::unpack(rest.split_off(..4 * POLYNOMIAL_BYTES).unwrap(), 23), expected);
            }
        }
        assert!(rest.is_empty());
    }
    assert_eq!(outcomes.len(), 2);
}

/// A product modulo X^256 + 1, over the integers.
fn schoolbook_product(left: &Polynomial, right: &Polynomial) -> Polynomial {
    let term = |sum: usize, at: usize| left[at] * if at <= sum { right[sum - at] } else { -right[N + sum - at] };
    std::array::from_fn(|sum| (0..N).map(|at| term(sum, at)).sum())
}

/// The statistics miss a test that ignores part of c·s. So this puts responses just inside and outside their ball.
#[test]
fn a_signer_rejects_exactly_at_the_boundary() {
    for (level, shape) in settings() {
        let ball = level.ball(shape);
        let rows = level.parameters().rows;
        let signer = signers(level, shape).1.remove(0);
        for (factor, is_accepted) in [(1.0 - 1e-12, true), (1.0 + 1e-12, false)] {
            let mut own = signer.commit(&randomness(0, 0));
            let commitment = encoding::unpack(&own.commitment(), 23);
            for (nonce, w) in own.nonces.iter_mut().zip(commitment.chunks(rows)) {
                let shift = signer.shift(&Challenge::new(level, &MU, w));
                let radius = f64::from(ball.response_radius) * 2_f64.powi(FRACTION_BITS as i32);
                let point = unstretched(ball, radius, nonce.0.iter().map(|x| *x as f64));
                let scale = factor / point.iter().map(|x| x * x).sum::<f64>().sqrt();
                for (x, shift) in nonce.0.iter_mut().zip(shift.as_flattened()) {
                    *x = (*x as f64 * scale) as i64 - (i64::from(*shift) << FRACTION_BITS);
                }
            }
            let each = 1 + usize::from(is_accepted) * level.parameters().columns * POLYNOMIAL_BYTES;
            let response = signer.respond(own, &MU, &[]).unwrap().response();
            assert_eq!(response.len(), level.repetitions(shape) * each, "{level:?} {shape:?} {factor}");
        }
    }
}
