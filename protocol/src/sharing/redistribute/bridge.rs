//! The secret side of a resharing, on vsss-rs: splits a share into subshares and combines subshares into a share
//! (Feldman).
//!
//! vsss-rs 6 has these pitfalls:
//! - It stores the generator in the first slot of a commitment and verifies against whatever is there, for any degree.
//!   So the generator is never sent, and [`super::arithmetic::fits`] verifies subshares.
//! - It combines any two or more shares without an error. So exactly t are passed, and the caller compares the result
//!   with a known verifying share.
//! - It numbers receivers from 1 by default, accepts duplicates, and returns the secret itself for number 0. So the
//!   numbers are node numbers, which are distinct (`Ceremony::check`) and never 0.
//! - It copies, prints and compares scalars and never wipes them. So its storage is [`Wiped`], and its types stay in
//!   this file. Temporary copies on the stack remain, as with every `Copy` scalar.

use std::collections::BTreeMap;
use std::marker::PhantomData;

use rand_core::{CryptoRng, RngCore};
use vsss_rs::elliptic_curve::ff::PrimeField;
use vsss_rs::{
    Feldman, FeldmanVerifierSet, IdentifierPrimeField, Polynomial, PrimeFieldShare, ReadableShareSet as _, Shamir,
    Share as _, ShareElement as _, ShareVerifierGroup, WriteableShareSet,
};
use zeroize::{Zeroize, Zeroizing};

use crate::base::collect::CollectMap as _;
use crate::base::id::{NodeId, Threshold};
use crate::crypto::group::{Group, abscissa, scalar};
use crate::crypto::rng::Rng;
use crate::format::words::{self, Word};
use crate::sharing::generate::ShareSecret;

type Share<G> = PrimeFieldShare<<G as Group>::Scalar>;
type Commitment<G> = ShareVerifierGroup<<G as Group>::Point>;

/// A dealer's commitments and subshares.
pub(crate) struct Dealing {
    /// Commitments to the t coefficients of the dealer's polynomial.
    pub(crate) commitments: Vec<Word>,
    /// The polynomial evaluated at each receiver's id.
    pub(crate) subshares: BTreeMap<NodeId, ShareSecret>,
}

/// Splits a share: samples a polynomial of degree t-1 with the share as its constant term, and evaluates it at each
/// receiver's id.
///
/// Returns `None` if the share is not a canonical scalar or there are fewer than t receivers.
pub(crate) fn deal<G: Group>(
    share: &ShareSecret,
    threshold: Threshold,
    receivers: &[NodeId],
    rng: &mut (impl RngCore + CryptoRng),
) -> Option<Dealing> {
    let mut secret = IdentifierPrimeField(scalar::<G>(share.expose())?);
    let dealt = WipedFeldman::<G>::split_secret_with_participant_ids_iter_and_verifiers(
        threshold.get(),
        receivers.len(),
        &secret,
        Some(Commitment::<G>::one()),
        Rng(rng),
        receivers.iter().map(|node| IdentifierPrimeField(abscissa(*node))),
    );
    secret.0.zeroize();
    let (shares, commitments) = dealt.ok()?;
    let coefficients = FeldmanVerifierSet::<Share<G>, Commitment<G>>::verifiers(&commitments);
    let values = shares.0.iter().map(|share| export::<G>(&share.value.0));
    Some(Dealing {
        commitments: words::pack::<G>(&coefficients.iter().map(|point| G::encode(&point.0)).collect::<Vec<_>>()),
        subshares: receivers.iter().copied().zip(values).collect_map(),
    })
}

/// Combines exactly t subshares, by dealer: `sum over i of λ_i · f_i(node)`, with λ the Lagrange coefficients at 0.
///
/// Returns `None` unless there are exactly t and all are canonical scalars. The caller must verify the result.
pub(crate) fn combine<G: Group>(subshares: &[(NodeId, &ShareSecret)], threshold: Threshold) -> Option<ShareSecret> {
    if subshares.len() != threshold.get() {
        return None;
    }
    let mut list = Wiped::<G>(Vec::with_capacity(subshares.len()));
    for (node, share) in subshares {
        let x = abscissa(*node);
        let y = scalar::<G>(share.expose())?;
        list.0.push(Share::<G>::with_identifier_and_value(IdentifierPrimeField(x), IdentifierPrimeField(y)));
    }
    let mut sum = IdentifierPrimeField::ZERO;
    let share = list.combine_in_place(&mut sum).ok().map(|()| export::<G>(&sum.0));
    sum.0.zeroize();
    share
}

fn export<G: Group>(scalar: &G::Scalar) -> ShareSecret {
    ShareSecret::new(&Zeroizing::new(scalar.to_repr().into()))
}

/// Coefficients or shares as vsss-rs stores them, wiped when dropped. It never grows, so it leaves no copy behind.
pub(crate) struct Wiped<G: Group>(pub(crate) Vec<Share<G>>);

impl<G: Group> Zeroize for Wiped<G> {
    fn zeroize(&mut self) {
        for share in &mut self.0 {
            // vsss-rs stores a polynomial's coefficients, except the constant term, in the identifier field.
            share.identifier.0.zeroize();
            share.value.0.zeroize();
        }
    }
}

impl<G: Group> Drop for Wiped<G> {
    fn drop(&mut self) {
        self.zeroize();
    }
}

impl<G: Group> AsRef<[Share<G>]> for Wiped<G> {
    fn as_ref(&self) -> &[Share<G>] {
        &self.0
    }
}

impl<G: Group> AsMut<[Share<G>]> for Wiped<G> {
    fn as_mut(&mut self) -> &mut [Share<G>] {
        &mut self.0
    }
}

impl<G: Group> WriteableShareSet<Share<G>> for Wiped<G> {
    fn create(size_hint: usize) -> Self {
        Self(vec![Share::<G>::default(); size_hint])
    }
}

impl<G: Group> Polynomial<Share<G>> for Wiped<G> {
    fn create(size_hint: usize) -> Self {
        Self(vec![Share::<G>::default(); size_hint])
    }
    fn coefficients(&self) -> &[Share<G>] {
        &self.0
    }
    fn coefficients_mut(&mut self) -> &mut [Share<G>] {
        &mut self.0
    }
}

/// The Feldman VSS of vsss-rs, on [`Wiped`] storage.
struct WipedFeldman<G>(PhantomData<G>);

impl<G: Group> Shamir<Share<G>> for WipedFeldman<G> {
    type InnerPolynomial = Wiped<G>;
    type ShareSet = Wiped<G>;
}

impl<G: Group> Feldman<Share<G>, Commitment<G>> for WipedFeldman<G> {
    type VerifierSet = Vec<Commitment<G>>;
}
