//! Replicated secret sharing from seeds (`docs/spec/rsa-generation.md`), for RSA and ML-DSA keys.
//!
//! A secret is a sum of pieces, one for each set of t-1 parties, and the other parties hold that piece. They draw it
//! from a seed that they have agreed on, so sharing a random secret takes no message.

use std::collections::BTreeMap;

use rand_core::CryptoRngCore;
use shake::{ExtendableOutput as _, Shake256, Update as _, XofReader as _};
use zeroize::Zeroizing;

use crate::base::id::Digest;
use crate::base::party_set::PartySet;
use crate::crypto::hash::hash32;
use crate::crypto::secrecy::declassify;

/// The length of a seed, of a contribution to it, and of the commitment to a contribution.
const SEED_BYTES: usize = 32;

/// Why a round's messages are unusable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mismatch {
    /// This party's message has the wrong length.
    Length(u8),
    /// This party revealed another contribution than it had committed to.
    Reveal(u8),
    /// The holders of a piece sent different values.
    Copies,
}

/// What a party sends in a round.
pub enum Outgoing {
    /// The same public message to everybody.
    Broadcast(Vec<u8>),
    /// A secret message for each party.
    Private(Vec<Zeroizing<Vec<u8>>>),
}

impl Outgoing {
    /// The message for a party, which may be the sender itself.
    #[must_use]
    pub fn to(&self, party: usize) -> &[u8] {
        match self {
            Self::Broadcast(message) => message,
            Self::Private(messages) => messages.get(party).map(|message| message.as_slice()).unwrap_or_default(),
        }
    }
}

/// Who holds which piece, as one party sees it.
#[derive(Debug)]
pub(crate) struct Layout {
    /// The number of parties, at most 7.
    pub(crate) parties: u8,
    pub(crate) me: u8,
    /// For each piece, the parties that lack it.
    pieces: Vec<PartySet>,
}

impl Layout {
    pub(crate) fn new(parties: u8, threshold: u8, me: u8) -> Self {
        Self { parties, me, pieces: PartySet::all(parties, threshold - 1).collect() }
    }

    /// All pieces, each as the set of parties that lack it.
    pub(crate) fn pieces(&self) -> &[PartySet] {
        &self.pieces
    }

    /// Whether a piece is the first one, to which public constants are added.
    pub(crate) fn is_first(&self, piece: PartySet) -> bool {
        self.pieces.first() == Some(&piece)
    }

    /// The pieces that this party holds.
    pub(crate) fn held(&self) -> impl Iterator<Item = PartySet> {
        self.held_by(self.me)
    }

    fn held_by(&self, party: u8) -> impl Iterator<Item = PartySet> {
        self.pieces.iter().copied().filter(move |piece| !piece.contains(party))
    }

    /// The first party that holds all of `pieces`, counting from `start` and wrapping around.
    pub(crate) fn first_holder(&self, pieces: &[PartySet], start: u8) -> Option<u8> {
        PartySet::first_outside(pieces, self.parties, start)
    }

    /// The numbered groups that share a seed and include `party`: the holders of each piece, and then the pairs.
    fn groups_of(&self, party: u8) -> impl Iterator<Item = (u16, PartySet)> {
        let holders = self.pieces.iter().map(|piece| piece.complement(self.parties));
        (0..).zip(holders.chain(PartySet::all(self.parties, 2))).filter(move |(_, group)| group.contains(party))
    }

    /// Opens `count` secrets. Each message has its sender's pieces of each secret, of `width` bytes each. Returns all
    /// pieces of each secret.
    ///
    /// # Errors
    /// [`Mismatch::Length`] or [`Mismatch::Copies`].
    pub(crate) fn open<'a>(
        &self,
        messages: &[&'a [u8]],
        count: usize,
        width: usize,
    ) -> Result<Vec<Vec<&'a [u8]>>, Mismatch> {
        let mut secrets = vec![BTreeMap::new(); count];
        for (party, message) in (0..).zip(messages) {
            let mut values = split(party, message, count * self.held_by(party).count(), width)?;
            for pieces in &mut secrets {
                for (piece, value) in self.held_by(party).zip(&mut values) {
                    if *pieces.entry(piece).or_insert(value) != value {
                        return Err(Mismatch::Copies);
                    }
                }
            }
        }
        Ok(secrets.into_iter().map(|pieces| pieces.into_values().collect()).collect())
    }
}

/// Splits the message of `party` into exactly `count` values of `width` bytes.
///
/// # Errors
/// [`Mismatch::Length`].
pub(crate) fn split(
    party: u8,
    message: &[u8],
    count: usize,
    width: usize,
) -> Result<impl Iterator<Item = &[u8]>, Mismatch> {
    if message.len() != count * width {
        return Err(Mismatch::Length(party));
    }
    Ok(message.chunks(width))
}

fn commitment(session: &Digest, group: u16, party: u8, contribution: &[u8]) -> [u8; SEED_BYTES] {
    *hash32("symbolon/replicated/commitment/v1", &[session.as_bytes(), &group.to_be_bytes(), &[party], contribution])
}

/// This party's random contribution to the seed of each of its groups. Each is boxed so that a move leaves no copy.
pub(crate) struct Contributions(BTreeMap<u16, Box<Zeroizing<[u8; SEED_BYTES]>>>);

impl Contributions {
    pub(crate) fn draw(layout: &Layout, rng: &mut impl CryptoRngCore) -> Self {
        let mut contributions = BTreeMap::new();
        for (group, _) in layout.groups_of(layout.me) {
            let mut own = Box::new(Zeroizing::new([0; SEED_BYTES]));
            rng.fill_bytes(own.as_mut_slice());
            contributions.insert(group, own);
        }
        Self(contributions)
    }

    /// The public message that commits to the contributions.
    pub(crate) fn commit(&self, layout: &Layout, session: &Digest) -> Vec<u8> {
        self.0.iter().flat_map(|(group, own)| commitment(session, *group, layout.me, own.as_slice())).collect()
    }

    /// The private message to a party, with the contributions to the groups that it shares with this one.
    pub(crate) fn reveal(&self, layout: &Layout, to: u8) -> Zeroizing<Vec<u8>> {
        let mut message = Zeroizing::new(Vec::with_capacity(self.0.len() * SEED_BYTES));
        message.extend(layout.groups_of(to).filter_map(|(group, _)| self.0.get(&group)).flat_map(|own| own.iter()));
        message
    }
}

/// Every party's commitments, by group and party.
pub(crate) struct Commitments(BTreeMap<(u16, u8), Vec<u8>>);

impl Commitments {
    /// Reads each party's message of [`Contributions::commit`].
    ///
    /// # Errors
    /// [`Mismatch::Length`].
    pub(crate) fn parse(layout: &Layout, messages: &[&[u8]]) -> Result<Self, Mismatch> {
        let mut commitments = BTreeMap::new();
        for (party, message) in (0..).zip(messages) {
            let values = split(party, message, layout.groups_of(party).count(), SEED_BYTES)?;
            let groups = layout.groups_of(party).map(|(group, _)| (group, party));
            commitments.extend(groups.zip(values.map(<[u8]>::to_vec)));
        }
        Ok(Self(commitments))
    }

    /// Checks each party's message of [`Contributions::reveal`], and derives this party's seeds.
    ///
    /// # Errors
    /// [`Mismatch::Length`] or [`Mismatch::Reveal`].
    pub(crate) fn agree(&self, layout: &Layout, session: &Digest, messages: &[&[u8]]) -> Result<Seeds, Mismatch> {
        let mut revealed: BTreeMap<u16, Vec<&[u8]>> = BTreeMap::new();
        for (party, message) in (0..).zip(messages) {
            let common = Vec::from_iter(layout.groups_of(layout.me).filter(|(_, members)| members.contains(party)));
            for ((group, _), contribution) in common.iter().zip(split(party, message, common.len(), SEED_BYTES)?) {
                // An honest party's hash is its commitment, which is public.
                let hash = declassify(commitment(session, *group, party, contribution));
                if self.0.get(&(*group, party)).is_none_or(|committed| *committed != hash) {
                    return Err(Mismatch::Reveal(party));
                }
                revealed.entry(*group).or_default().push(contribution);
            }
        }
        let mut seeds = revealed.into_iter().map(|(group, contributions)| {
            let group = group.to_be_bytes();
            let parts = [&[session.as_bytes().as_slice(), &group], contributions.as_slice()].concat();
            Seed::hash("symbolon/replicated/seed/v1", &parts)
        });
        let pieces = layout.held().zip(&mut seeds).collect();
        let peers = (0..layout.parties).filter(|party| *party != layout.me);
        Ok(Seeds { pieces, pairs: peers.zip(seeds).collect() })
    }
}

/// The seeds that one party shares with others.
pub(crate) struct Seeds {
    /// The seed of each piece that the party holds.
    pub(crate) pieces: Vec<(PartySet, Seed)>,
    /// The seed that it shares with each other party alone.
    pub(crate) pairs: Vec<(u8, Seed)>,
}

/// The key of a pseudorandom function. It is wiped when dropped, and boxed so that a move leaves no copy.
pub(crate) struct Seed(Box<Zeroizing<[u8; SEED_BYTES]>>);

impl Seed {
    /// The seed that is the hash of `parts` in the domain `tag`.
    pub(crate) fn hash(tag: &str, parts: &[&[u8]]) -> Self {
        Self(Box::new(hash32(tag, parts)))
    }

    /// The pseudorandom bytes for a label and an index.
    pub(crate) fn expand(&self, label: u8, index: u64, length: usize) -> Zeroizing<Vec<u8>> {
        let mut bytes = Zeroizing::new(vec![0; length]);
        let mut shake = Shake256::default();
        shake.update(self.0.as_slice());
        shake.update(&[label]);
        shake.update(&index.to_be_bytes());
        shake.finalize_xof().read(&mut bytes);
        bytes
    }
}
