//! The PRF values of a version with seats, where each holder gives only some (`docs/spec/seats.md`).
//!
//! A value is *confirmed* when a threshold of holders gives it, since one of them is honest. Only a decryption does
//! without that, because its ciphertext shows whether the values were right.

use std::collections::BTreeSet;

use subtle::ConstantTimeEq as _;

use super::Proved;
use super::recipient::{Product, Values};
use crate::base::id::{Digest, NodeId};
use crate::base::party_set::PartySet;
use crate::format::v1::certificate::CertificateCore;
use crate::format::v2::ciphertext::Ciphertext;
use crate::model::pieces::Pieces;
use crate::model::seats::Seats;
use crate::schemes::evaluate::{Flaw, Output};

/// The outputs for the ciphertexts of a request.
#[derive(Debug)]
pub enum Decryption {
    /// Each output opens its ciphertext, or else it is confirmed and the ciphertext is false.
    Certain(Vec<Output>),
    /// This many outputs do not open their ciphertexts, and too few holders confirm them. More holders may do better.
    Doubtful(Vec<Output>, usize),
}

/// One holder's values of one PRF key.
struct Given<'a> {
    /// The position of the holder's reply.
    reply: u8,
    holder: NodeId,
    values: &'a Values,
}

impl Given<'_> {
    fn is(&self, values: &Values) -> bool {
        self.values.as_flattened().ct_eq(values.as_flattened()).into()
    }
}

/// What the holders gave for each PRF key.
pub(super) struct Copies<'a> {
    seats: Seats,
    threshold: usize,
    by_key: Vec<Vec<Given<'a>>>,
}

impl<'a> Copies<'a> {
    /// Sorts values by the seats that the certificate gives their holders. `None` for a version without seats.
    pub(super) fn of(certified: &CertificateCore, pieces: &Pieces, proved: &'a [Proved]) -> Option<Self> {
        let (seats, _) = pieces.seated()?;
        let mut by_key = Vec::from_iter(seats.pieces().map(|_| Vec::new()));
        let mut heard = BTreeSet::new();
        for (reply, one) in (0..=u8::MAX).zip(proved).filter(|(_, one)| heard.insert(one.node)) {
            for (index, values) in pieces.held_by(one.node).into_iter().zip(one.values()) {
                by_key.get_mut(index)?.push(Given { reply, holder: one.node, values });
            }
        }
        Some(Self { seats, threshold: certified.threshold.get(), by_key })
    }

    /// The values of one key that a threshold of holders gives.
    fn confirmed_among(&self, copies: &[Given<'a>]) -> Option<&'a Values> {
        let is_confirmed = |values: &&Values| copies.iter().filter(|copy| copy.is(values)).count() >= self.threshold;
        copies.iter().map(|copy| copy.values).find(is_confirmed)
    }

    /// The values of every key, if all are confirmed.
    pub(super) fn confirmed(&self) -> Option<Vec<&'a Values>> {
        self.by_key.iter().map(|copies| self.confirmed_among(copies)).collect()
    }

    /// Why not all values are confirmed.
    pub(super) fn flaw(&self) -> Flaw {
        let differ =
            |copies: &Vec<Given<'_>>| copies.iter().zip(copies.iter().skip(1)).any(|(one, next)| !one.is(next.values));
        if self.by_key.iter().any(differ) { Flaw::Disputed } else { Flaw::Mismatched }
    }

    /// The holders that contradict a confirmed value.
    pub(super) fn outvoted(&self) -> Vec<NodeId> {
        let mut outvoted = BTreeSet::new();
        for copies in &self.by_key {
            let Some(confirmed) = self.confirmed_among(copies) else { continue };
            outvoted.extend(copies.iter().filter(|copy| !copy.is(confirmed)).map(|copy| copy.holder));
        }
        outvoted.into_iter().collect()
    }

    /// The values of every key by the word of each set of f+1 replies, which has them all.
    fn candidates(&self, replies: usize) -> impl Iterator<Item = Vec<&'a Values>> {
        let sets = PartySet::all(u8::try_from(replies).unwrap_or(u8::MAX), self.seats.tolerance() + 1);
        sets.filter_map(|set| {
            let value_of = |copies: &Vec<Given<'a>>| Some(copies.iter().find(|copy| set.contains(copy.reply))?.values);
            self.by_key.iter().map(value_of).collect()
        })
    }
}

impl Proved {
    /// Like [`Proved::combine`] for a request to decrypt these ciphertexts. A threshold of honest holders is enough.
    ///
    /// # Errors
    /// As [`Proved::combine`].
    pub fn decrypt(
        certified: &CertificateCore,
        request: &Digest,
        proved: &[Self],
        ciphertexts: &[&Ciphertext],
    ) -> Result<Decryption, Flaw> {
        let pieces = certified.pieces();
        let Some(copies) = Copies::of(certified, &pieces, proved).filter(|copies| copies.confirmed().is_none()) else {
            return Self::combine(certified, request, proved).map(Decryption::Certain);
        };
        Self::check_claims(certified, &pieces, request, proved)?;
        let product = Product::of(certified, request, proved)?;
        let mut outputs = Vec::with_capacity(ciphertexts.len());
        let mut unopened = 0;
        for (index, ciphertext) in ciphertexts.iter().enumerate() {
            let opens = ciphertext.opener();
            let mut tried = copies.candidates(proved.len()).filter_map(|values| product.output(index, &values));
            let first = tried.next().ok_or(Flaw::Mismatched)?;
            let opening = std::iter::once(first.clone()).chain(tried).find(|output| opens(output));
            unopened += usize::from(opening.is_none());
            outputs.push(opening.unwrap_or(first));
        }
        Ok(if unopened == 0 { Decryption::Certain(outputs) } else { Decryption::Doubtful(outputs, unopened) })
    }

    /// Whether the certificate gives a seat to each of these holders, and each is still a member.
    pub(super) fn are_seated(certified: &CertificateCore, is_member: impl Fn(NodeId) -> bool, proved: &[Self]) -> bool {
        proved.iter().all(|one| certified.roster.contains(&one.node) && is_member(one.node))
    }
}
