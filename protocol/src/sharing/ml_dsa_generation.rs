//! Generates an ML-DSA key among 2t-1 parties, without a dealer (`docs/spec/ml-dsa.md`).
//!
//! The holders of each piece agree on its seed, toss a coin, and publish the piece's public side. All of its holders
//! must publish the same, and one of them is honest, so nobody chooses any part of the key.
//!
//! The seeds also give a Shamir sharing of a scalar that signs nothing. With it a holder proves possession and
//! authenticates its dealings, as for any other key.

use rand_core::CryptoRngCore;
use symbolon_mithril::{Level, PublicMatrix};
use vsss_rs::elliptic_curve::ff::PrimeField as _;
use zeroize::Zeroizing;

use super::generate::{Ceremony, ShareSecret};
use super::replicated::{Commitments, Contributions, Layout, Mismatch, Outgoing, Seed, Seeds};
use crate::base::id::{Digest, NodeId};
use crate::base::party_set::PartySet;
use crate::crypto::group::polynomial::weighted_sum;
use crate::crypto::group::{Ed25519, Group, abscissa, commit};
use crate::crypto::hash::{hash32, hash64};
use crate::crypto::prf::PrfKey;
use crate::format::v1::certificate::CertificateCore;
use crate::format::words::Word;
use crate::model::pieces::{Pieces, Placement, Seating};
use crate::model::public_shares::PublicShares;
use crate::model::seats::Seats;
use crate::model::suite::ml_dsa::seats_at;

type Scalar = <Ed25519 as Group>::Scalar;

/// What a value is drawn from a seed for.
#[derive(Clone, Copy)]
enum Label {
    Coin = 0,
    Piece = 1,
    Scalar = 2,
}

fn draw(seed: &Seed, label: Label) -> Zeroizing<Vec<u8>> {
    seed.expand(label as u8, 0, size_of::<Word>())
}

/// What follows a round.
pub(crate) enum Next {
    /// The party sends these messages, and waits for those of the others.
    Round(Box<Party>, Outgoing),
    /// The attempt has succeeded.
    Done(CertificateCore, ShareSecret),
}

/// One party in one attempt. Its number is its seat. Dropping it wipes its secrets.
pub(crate) struct Party {
    terms: Terms,
    stage: Stage,
}

struct Terms {
    ceremony: Ceremony,
    session: Digest,
    level: Level,
    seats: Seats,
    layout: Layout,
}

/// The round whose messages a party waits for.
enum Stage {
    Commit(Contributions),
    Reveal(Commitments),
    Coin(Seeds),
    /// With the coin, which is ρ, and this party's share.
    Publish(Word, ShareSecret),
}

impl Party {
    /// Draws the contributions of node `me` to the seeds, and returns the messages of the first round. `None` unless
    /// the attempt generates an ML-DSA version in a supported shape, with that node.
    pub(crate) fn start(
        ceremony: &Ceremony,
        me: NodeId,
        rng: &mut impl CryptoRngCore,
    ) -> Option<(Box<Self>, Outgoing)> {
        let level = ceremony.key.suite().ml_dsa_level().filter(|_| ceremony.check().is_ok())?;
        let seats = seats_at(ceremony.threshold).filter(|seats| seats.count() == ceremony.roster.len())?;
        let seat = *Seats::at_generation(&ceremony.roster).get(&me)?;
        let layout = Layout::new(seats.count().try_into().ok()?, seats.tolerance() + 1, seat);
        let session = Digest::from_bytes(*hash32("symbolon/ml-dsa/session/v1", &[ceremony.digest().as_bytes()]));
        let contributions = Contributions::draw(&layout, rng);
        let message = contributions.commit(&layout, &session);
        let terms = Terms { ceremony: ceremony.clone(), session, level, seats, layout };
        Some((Box::new(Self { terms, stage: Stage::Commit(contributions) }), Outgoing::Broadcast(message)))
    }

    /// Finishes the round. `messages` has what each party sent to this one, in the order of the seats.
    ///
    /// # Errors
    /// The [`Mismatch`] that aborts the attempt. The party's secrets are wiped.
    pub(crate) fn advance(self, messages: &[&[u8]]) -> Result<Next, Mismatch> {
        let Self { terms, stage } = self;
        let Terms { layout, session, .. } = &terms;
        if messages.len() != usize::from(layout.parties) {
            return Err(Mismatch::Length(layout.me));
        }
        let (stage, outgoing) = match stage {
            Stage::Commit(contributions) => {
                let reveals = (0..layout.parties).map(|to| contributions.reveal(layout, to)).collect();
                (Stage::Reveal(Commitments::parse(layout, messages)?), Outgoing::Private(reveals))
            }
            Stage::Reveal(commitments) => {
                let seeds = commitments.agree(layout, session, messages)?;
                let coin = seeds.pieces.iter().flat_map(|(_, seed)| draw(seed, Label::Coin).to_vec()).collect();
                (Stage::Coin(seeds), Outgoing::Broadcast(coin))
            }
            Stage::Coin(seeds) => {
                let coin = *hash32("symbolon/ml-dsa/coin/v1", &layout.open(messages, 1, size_of::<Word>())?.concat());
                let (share, public) = terms.derive(&seeds, &coin);
                (Stage::Publish(coin, share), Outgoing::Broadcast(public))
            }
            Stage::Publish(coin, share) => {
                let width = 2 * size_of::<Word>() + terms.level.public_piece_bytes();
                let core = terms.conclude(&coin, &layout.open(messages, 1, width)?.concat());
                return Ok(Next::Done(core.ok_or(Mismatch::Copies)?, share));
            }
        };
        Ok(Next::Round(Box::new(Self { terms, stage }), outgoing))
    }
}

impl Terms {
    /// This party's share, and for each of its pieces the hash, the point and the public side.
    fn derive(&self, seeds: &Seeds, coin: &Word) -> (ShareSecret, Vec<u8>) {
        let matrix = PublicMatrix::new(self.level, coin);
        let mut pieces = Zeroizing::new(Vec::with_capacity(seeds.pieces.len()));
        let mut share = Zeroizing::new(Scalar::ZERO);
        let mut public = Vec::new();
        for (lacking, seed) in &seeds.pieces {
            let piece = PrfKey::new(&hash32("symbolon/ml-dsa/seed/v1", &[&draw(seed, Label::Piece), coin]));
            let wide = hash64("symbolon/ml-dsa/scalar/v1", &[&draw(seed, Label::Scalar), coin]);
            let scalar = Zeroizing::new(Ed25519::reduce(&wide));
            *share += *scalar * self.weight(*lacking, self.layout.me);
            public.extend(piece.hash().into_iter().chain(commit::<Ed25519>(&scalar)));
            public.extend(matrix.public_piece(piece.expose()));
            pieces.push(*piece.expose());
        }
        (ShareSecret::new(&Zeroizing::new(share.to_repr())).with_pieces(&pieces), public)
    }

    /// The value at a seat's node of the polynomial that is 1 at 0, and 0 at the nodes that lack a piece. The weighted
    /// sums of the pieces' scalars are thus Shamir shares of their sum (Cramer, Damgård and Ishai).
    fn weight(&self, lacking: PartySet, seat: u8) -> Scalar {
        let x = |seat: u8| self.ceremony.roster.get(usize::from(seat)).copied().map_or(Scalar::ZERO, abscissa);
        lacking.iter().map(|other| (x(other) - x(seat)) * x(other).invert()).product()
    }

    /// The certificate core, from what was published of each piece.
    fn conclude(&self, coin: &Word, published: &[&[u8]]) -> Option<CertificateCore> {
        let mut hashes = Vec::new();
        let mut points = Vec::new();
        let mut sides = Vec::new();
        for bytes in published {
            let (hash, rest) = bytes.split_first_chunk()?;
            let (point, side) = rest.split_first_chunk()?;
            hashes.push(*hash);
            points.push(Ed25519::decode(point)?);
            sides.push(side);
        }
        let verifying_share = |seat| {
            let weights = Vec::from_iter(self.seats.pieces().map(|lacking| self.weight(lacking, seat)));
            Ed25519::encode(&weighted_sum::<Ed25519>(&weights, points.iter().copied()))
        };
        let roster = &self.ceremony.roster;
        let public = PublicShares::<Ed25519> {
            public_key: Ed25519::encode(&points.iter().sum()),
            shares: roster.iter().copied().zip((0..).map(verifying_share)).collect(),
            holder_keys: PublicMatrix::new(self.level, coin).public_key(&sides)?.as_chunks().0.to_vec(),
        };
        let inputs = *hash32("symbolon/ml-dsa/published/v1", published);
        let seating = Seating { placement: Placement::Seated(self.seats, Seats::at_generation(roster)), hashes };
        Some(
            self.ceremony
                .conclude("symbolon/ml-dsa/certificate/v1", &inputs, &public)
                .with_pieces(Pieces::Many(seating)),
        )
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
pub(crate) mod tests;
