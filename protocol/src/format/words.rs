//! Lists of points as records hold them: one 32-byte word for each point.
//!
//! A point of a Weierstrass curve has 33 bytes. Its word is its x coordinate, and one more word at the end of the list
//! holds the prefix bytes of all points, padded with zeros.

use crate::base::id::NodeId;
use crate::crypto::group::Group;
use crate::model::public_shares::PublicShares;

/// One 32-byte element of a list of points.
pub(crate) type Word = [u8; 32];

/// How many words a list has in addition to one per point.
pub(crate) const fn extra<G: Group>() -> usize {
    size_of::<G::Encoding>() - size_of::<Word>()
}

/// The words of at most 32 points.
pub(crate) fn pack<G: Group>(points: &[G::Encoding]) -> Vec<Word> {
    let mut prefixes = Word::default();
    for (prefix, point) in prefixes.iter_mut().zip(points) {
        *prefix = point.as_ref().first().copied().unwrap_or_default();
    }
    points.iter().map(G::short).chain([prefixes].into_iter().take(extra::<G>())).collect()
}

/// The inverse of [`pack`]; none for words that it does not produce. The points are not validated.
pub(crate) fn unpack<G: Group>(words: &[Word]) -> Option<Vec<G::Encoding>> {
    let (points, prefixes) = words.split_at_checked(words.len().checked_sub(extra::<G>())?)?;
    let (prefixes, padding) = prefixes.as_flattened().split_at_checked(points.len() * extra::<G>())?;
    let join = |(at, word): (usize, &Word)| {
        G::Encoding::try_from(&[prefixes.get(at..=at).unwrap_or_default(), word].concat()).ok()
    };
    padding.iter().all(|byte| *byte == 0).then(|| points.iter().enumerate().map(join).collect())?
}

impl<G: Group> PublicShares<G> {
    /// Decodes the `public_key` and `verifying_shares` of a certificate core. They are one list of points, followed by
    /// the holder keys.
    pub(super) fn from_words(roster: &[NodeId], public_key: Word, rest: &[Word]) -> Option<Self> {
        let (shares, holder_keys) = rest.split_at_checked(roster.len() + extra::<G>())?;
        let mut points = unpack::<G>(&[&[public_key], shares].concat())?.into_iter();
        let public_key = points.next()?;
        Some(Self {
            public_key,
            shares: roster.iter().copied().zip(points).collect(),
            holder_keys: holder_keys.to_vec(),
        })
    }

    /// The inverse of [`PublicShares::from_words`].
    pub(crate) fn to_words(&self) -> (Word, Vec<Word>) {
        let points: Vec<_> = [self.public_key].into_iter().chain(self.shares.iter().map(|(_, share)| *share)).collect();
        let rest = pack::<G>(&points).into_iter().skip(1).chain(self.holder_keys.iter().copied());
        (G::short(&self.public_key), rest.collect())
    }
}
