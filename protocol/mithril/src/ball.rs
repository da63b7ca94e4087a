//! Nonces that are uniform in a real ball, and the rejection that hides a secret behind them (Mithril, figure 4).
//!
//! Take the coordinates of a point in pairs. It is uniform in the unit ball exactly if each pair has a uniform angle,
//! and the squared lengths of the pairs are the gaps between sorted uniform numbers from 0 to 1.

use shake::XofReader;
use zeroize::Zeroizing;

use crate::declassify;
use crate::fixed::{self, mask, multiply};
use crate::ring::{N, Polynomial};

/// The bits of a coordinate after the binary point. The other 23 hold the largest stretched radius.
pub(crate) const FRACTION_BITS: u32 = 40;

/// The two balls of a level and a shape. Both are stretched along their first coordinates.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ball {
    /// The number of coordinates.
    pub(crate) dimension: usize,
    /// How many of them are stretched.
    pub(crate) stretched: usize,
    /// ν.
    pub(crate) stretch: u32,
    /// r′, within which nonces are drawn.
    pub(crate) nonce_radius: u32,
    /// r, within which a response must lie.
    pub(crate) response_radius: u32,
}

/// A point of the stretched ball, in Q40. It hides one secret once, and is wiped when dropped.
pub(crate) struct Nonce(pub(crate) Zeroizing<Vec<i64>>);

impl Ball {
    /// Draws a nonce from 8 bytes of the stream for each coordinate.
    pub(crate) fn draw(&self, stream: &mut impl XofReader) -> Nonce {
        let mut cuts = read_words(stream, self.dimension / 2);
        cuts.iter_mut().for_each(|cut| *cut >>= 1);
        fixed::sort(&mut cuts);
        let directions = read_words(stream, self.dimension / 2);

        let mut coordinates = Zeroizing::new(Vec::with_capacity(self.dimension));
        let mut previous = 0;
        for (cut, direction) in cuts.iter().zip(directions.iter()) {
            let stretch = if coordinates.len() < self.stretched { self.stretch } else { 1 };
            let radius = u64::from(stretch * self.nonce_radius);
            let length = multiply(radius, fixed::square_root(cut - previous), 63 - FRACTION_BITS);
            coordinates.extend(pair(length, *direction));
            previous = *cut;
        }
        Nonce(coordinates)
    }

    /// Whether a nonce that is moved by `shift` lies in the ball of responses. Nothing is rounded before this test.
    pub(crate) fn accepts(&self, nonce: &Nonce, shift: &[Polynomial]) -> bool {
        let moved = nonce.0.iter().zip(shift.as_flattened());
        let mut squares = moved.map(|(coordinate, shift)| square(coordinate + (i64::from(*shift) << FRACTION_BITS)));
        let stretched: u128 = squares.by_ref().take(self.stretched).sum();
        let plain: u128 = squares.sum();
        // Both sides are multiplied by ν², in place of dividing the stretched coordinates by ν.
        let bound = square(i64::from(self.stretch * self.response_radius) << FRACTION_BITS);
        // The signer tells the others whether it responds.
        declassify(stretched + u128::from(self.stretch.pow(2)) * plain <= bound)
    }
}

impl Nonce {
    /// The nearest integer point.
    pub(crate) fn rounded(&self) -> Zeroizing<Vec<Polynomial>> {
        let round = |coordinate: i64| ((coordinate + (1 << (FRACTION_BITS - 1))) >> FRACTION_BITS) as i32;
        Zeroizing::new(self.0.as_chunks::<N>().0.iter().map(|coordinates| coordinates.map(round)).collect())
    }
}

fn read_words(stream: &mut impl XofReader, count: usize) -> Zeroizing<Vec<u64>> {
    let mut bytes = Zeroizing::new(vec![0; 8 * count]);
    stream.read(&mut bytes);
    Zeroizing::new(bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect())
}

/// The pair with a length and a direction. The direction's three highest bits choose the octant, and the others the
/// angle within it.
fn pair(length: u64, direction: u64) -> [i64; 2] {
    let [cosine, sine] = fixed::cosine_and_sine(direction << 3);
    let swapped = (cosine ^ sine) & mask(direction << 2);
    let coordinate = |factor: u64, negated: u64| (multiply(length, factor, 63) ^ negated).wrapping_sub(negated);
    [coordinate(cosine ^ swapped, mask(direction)), coordinate(sine ^ swapped, mask(direction << 1))]
        .map(u64::cast_signed)
}

fn square(value: i64) -> u128 {
    (i128::from(value) * i128::from(value)).cast_unsigned()
}
