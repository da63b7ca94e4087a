//! Generates the PRF keys of a post-quantum version, inside the messages of its DKG.
//!
//! Each node draws some secrets, and appends their hashes to its round-1 package, which the echoes compare. It appends
//! the secrets themselves to the subshares of the peers that are to know them.
//!
//! Without seats, each node contributes one secret for everybody, and the key is the hash of all contributions. With
//! seats, each secret is one of the keys (`docs/spec/seats.md`).

use std::collections::BTreeMap;

use rand_core::{CryptoRng, RngCore};
use zeroize::Zeroizing;

use super::dkg::{Dealt, Polynomial, Subshares, malformed};
use super::message::{FaultKind, FaultReport, SecretBytes};
use super::{Ceremony, ShareSecret};
use crate::base::id::{Digest, NodeId};
use crate::base::identity::Identity;
use crate::base::wire::Bytes;
use crate::crypto::hash::hash32;
use crate::crypto::prf::PrfKey;
use crate::crypto::secrecy::declassify;
use crate::format::v1::certificate::CertificateCore;
use crate::format::words::Word;
use crate::model::pieces::{Pieces, Placement, Seating};
use crate::model::seats::Seats;

/// The PRF keys that a new version gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PrfKeys {
    None,
    /// One, which every holder has.
    One,
    /// One for each piece of these seats.
    Seated(Seats),
}

impl PrfKeys {
    /// The indexes of the secrets that `author` draws, and that `holder` is to know.
    pub(super) fn secrets(self, ceremony: &Ceremony, author: NodeId, holder: NodeId) -> Vec<usize> {
        let position = |node| (0..).zip(&ceremony.roster).find(|(_, other)| **other == node).map(|(at, _)| at);
        let Some((author, holder)) = position(author).zip(position(holder)) else { return Vec::new() };
        match self {
            Self::None => Vec::new(),
            Self::One => vec![usize::from(author)],
            Self::Seated(seats) => {
                let authors = Vec::from_iter(seats.authors());
                seats.held_by(holder).filter(|index| authors.get(*index) == Some(&author)).collect()
            }
        }
    }

    /// The public hash of a secret that `author` has drawn.
    fn hash(self, ceremony: &Ceremony, author: NodeId, secret: &PrfKey) -> Word {
        if self != Self::One {
            return secret.hash();
        }
        let digest = ceremony.digest();
        declassify(*hash32(
            "symbolon/prf/contribution/v1",
            &[digest.as_bytes(), &author.get().to_be_bytes(), secret.expose()],
        ))
    }

    /// Adds secrets to the polynomial and the package that [`super::dkg::draw`] returned.
    pub(super) fn contribute(
        self,
        dkg: Box<dyn Polynomial>,
        mut package: Bytes,
        ceremony: &Ceremony,
        me: NodeId,
        identity: &Identity,
        rng: &mut (impl RngCore + CryptoRng),
    ) -> (Box<dyn Polynomial>, Bytes) {
        let mut own = BTreeMap::new();
        for index in self.secrets(ceremony, me, me) {
            let mut random = Zeroizing::new([0; 32]);
            rng.fill_bytes(random.as_mut_slice());
            if self != Self::One {
                // No other node contributes to this key, so it must not rest on the random source alone.
                let digest = ceremony.digest();
                let index = (index as u64).to_be_bytes();
                random =
                    hash32("symbolon/prf/seat-key/v1", &[identity.expose_seed(), digest.as_bytes(), &index, &*random]);
            }
            let secret = PrfKey::new(&random);
            package.0.extend(self.hash(ceremony, me, &secret));
            own.insert(index, secret);
        }
        (Box::new(WithPrf { dkg, keys: self, me, own, hashes: BTreeMap::new() }), package)
    }
}

/// A round of the DKG, with the secrets that this node has drawn.
struct WithPrf<T: ?Sized> {
    dkg: Box<T>,
    keys: PrfKeys,
    me: NodeId,
    own: BTreeMap<usize, PrfKey>,
    /// The hashes of the whole roster's secrets, once round 1 is over.
    hashes: BTreeMap<usize, Word>,
}

/// Separates a package of the DKG from the `count` words that follow it.
pub(super) fn split(package: &[u8], count: usize) -> Option<(&[u8], &[Word])> {
    let (package, words) = package.split_at_checked(package.len().checked_sub(count * size_of::<Word>())?)?;
    Some((package, words.as_chunks().0))
}

pub(super) fn secret_bytes(parts: &[&[u8]]) -> SecretBytes {
    SecretBytes::new(Zeroizing::new(parts.concat()))
}

impl Polynomial for WithPrf<dyn Polynomial> {
    fn deal(
        self: Box<Self>,
        ceremony: &Ceremony,
        packages: &BTreeMap<NodeId, Bytes>,
    ) -> Result<(Box<dyn Dealt>, Subshares), Box<FaultReport>> {
        let Self { dkg, keys, me, own, mut hashes } = *self;
        let mut plain = BTreeMap::new();
        for (node, package) in packages {
            let indexes = keys.secrets(ceremony, *node, *node);
            let (package, words) = split(&package.0, indexes.len()).ok_or_else(|| malformed(*node))?;
            plain.insert(*node, Bytes(package.to_vec()));
            hashes.extend(indexes.into_iter().zip(words.iter().copied()));
        }
        let (dkg, mut subshares) = dkg.deal(ceremony, &plain)?;
        for (node, subshare) in &mut subshares {
            let secrets = keys.secrets(ceremony, me, *node).into_iter().filter_map(|index| own.get(&index));
            let parts = [subshare.expose()].into_iter().chain(secrets.map(|secret| secret.expose().as_slice()));
            *subshare = secret_bytes(&Vec::from_iter(parts));
        }
        Ok((Box::new(WithPrf { dkg, keys, me, own, hashes }), subshares))
    }
}

impl Dealt for WithPrf<dyn Dealt> {
    fn finish(
        &self,
        ceremony: &Ceremony,
        round1: &Digest,
        subshares: &Subshares,
    ) -> Result<(CertificateCore, ShareSecret), Box<FaultReport>> {
        let mut plain = Subshares::new();
        let mut secrets = BTreeMap::from_iter(self.own.iter().map(|(index, secret)| (*index, secret.expose())));
        for (node, package) in subshares {
            let indexes = self.keys.secrets(ceremony, *node, self.me);
            let (subshare, words) = split(package.expose(), indexes.len()).ok_or_else(|| malformed(*node))?;
            for (index, secret) in indexes.into_iter().zip(words) {
                if self.hashes.get(&index) != Some(&self.keys.hash(ceremony, *node, &PrfKey::new(secret))) {
                    return Err(Box::new(FaultReport::new(FaultKind::BadShare, [*node])));
                }
                secrets.insert(index, secret);
            }
            plain.insert(*node, secret_bytes(&[subshare]));
        }
        let (core, share) = self.dkg.finish(ceremony, round1, &plain)?;
        Ok(match self.keys {
            PrfKeys::None => (core, share),
            PrfKeys::One => {
                // The contributions are hashed in the order of the nodes' numbers.
                let by_node = BTreeMap::from_iter(ceremony.roster.iter().zip(secrets.into_values()));
                let contributions = Vec::from_iter(by_node.into_values().map(<[u8; 32]>::as_slice));
                let key = PrfKey::new(&hash32("symbolon/prf/key/v1", &contributions));
                (core.with_pieces(Pieces::One(key.commitment())), share.with_pieces(std::slice::from_ref(key.expose())))
            }
            PrfKeys::Seated(seats) => {
                let placement = Placement::Seated(seats, Seats::at_generation(&ceremony.roster));
                let seating = Seating { placement, hashes: self.hashes.values().copied().collect() };
                let mut pieces = Zeroizing::new(Vec::with_capacity(secrets.len()));
                pieces.extend(secrets.into_values());
                (core.with_pieces(Pieces::Many(seating)), share.with_pieces(&pieces))
            }
        })
    }
}
