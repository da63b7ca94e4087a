//! Verifiable resharing for every suite: Feldman VSS in a group of prime order, or over the integers for RSA.
//!
//! The protocols treat every failed check alike, whatever its suite and cause, so RSA's detailed errors are discarded
//! here.

use rand_core::{CryptoRng, RngCore};

use super::generate::{Ceremony, ShareSecret};
use super::redistribute::arithmetic::{self, Commitments};
use super::redistribute::bridge::{self, Dealing};
use super::rsa::{self, Sharing};
use crate::base::id::{NodeId, Threshold};
use crate::format::v1::certificate::CertificateCore;
use crate::format::words::{self, Word};
use crate::model::suite::{KeySuite, in_group};

const TRANSCRIPT: &str = "symbolon/redistribute/transcript/v1";

/// One sharing that is reshared to a roster and threshold.
#[derive(Clone, Copy)]
pub(crate) struct Vss<'a> {
    pub(crate) base: &'a CertificateCore,
    pub(crate) roster: &'a [NodeId],
    pub(crate) threshold: Threshold,
}

impl<'a> Vss<'a> {
    pub(super) fn of(ceremony: &'a Ceremony, base: &'a CertificateCore) -> Self {
        Self { base, roster: &ceremony.roster, threshold: ceremony.threshold }
    }

    /// Splits a share with a fresh polynomial, into subshares for some nodes of the roster.
    pub(super) fn deal(
        self,
        share: &ShareSecret,
        receivers: &[NodeId],
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Option<Dealing> {
        in_group!(self.base.key.suite(),
            G => bridge::deal::<G>(share, self.threshold, receivers, rng),
            Rsa => Sharing::of(self.base).ok()?.deal(share, self.roster, self.threshold, receivers, rng).ok(),
        )
    }

    /// The log's check of a dealing. For RSA, [`is_sound`] is too slow for that, so each holder runs it.
    pub(super) fn admits(self, commitments: &[Word], dealer: NodeId) -> bool {
        match self.base.key.suite() {
            KeySuite::Rsa => {
                Sharing::of(self.base).and_then(|base| base.check_shape(commitments, self.threshold)).is_ok()
            }
            _ => is_sound(self.base, dealer, commitments, self.threshold),
        }
    }

    /// A holder's check of a dealing that the log admitted, and of its subshare. The holder is `node`.
    pub(super) fn accepts(self, commitments: &[Word], dealer: NodeId, node: NodeId, subshare: &ShareSecret) -> bool {
        let is_checked = self.base.key.suite() != KeySuite::Rsa;
        (is_checked || is_sound(self.base, dealer, commitments, self.threshold))
            && self.fits(commitments, node, subshare)
    }

    /// Whether a node's subshare lies on the committed polynomial.
    pub(super) fn fits(self, commitments: &[Word], node: NodeId, subshare: &ShareSecret) -> bool {
        in_group!(self.base.key.suite(),
            G => arithmetic::fits::<G>(commitments, self.threshold, node, subshare),
            Rsa => Sharing::of(self.base)
                .and_then(|base| base.check_subshare(commitments, self.roster, self.threshold, node, subshare))
                .is_ok(),
        )
    }

    /// Combines the subshares of a whole dealing set, each with its dealer and commitments. The caller must verify the
    /// result.
    pub(super) fn combine(self, parts: &[(NodeId, &[Word], &ShareSecret)]) -> Option<ShareSecret> {
        let subshares = || Vec::from_iter(parts.iter().map(|(dealer, _, subshare)| (*dealer, *subshare)));
        in_group!(self.base.key.suite(),
            G => bridge::combine::<G>(&subshares(), self.base.threshold),
            Rsa => Sharing::of(self.base).ok()?.combine(parts, self.threshold).ok(),
        )
    }
}

/// How many coefficients are committed to; 0 if the commitments are malformed.
pub(super) fn coefficients(suite: KeySuite, commitments: &[Word]) -> usize {
    in_group!(suite,
        G => commitments.len().saturating_sub(words::extra::<G>()),
        Rsa => rsa::coefficients(commitments).unwrap_or(0),
    )
}

/// Whether a dealer committed to a polynomial of degree t-1 that splits its share of `base`.
pub(super) fn is_sound(base: &CertificateCore, dealer: NodeId, commitments: &[Word], t: Threshold) -> bool {
    in_group!(base.key.suite(),
        G => arithmetic::are_sound::<G>(commitments, t, base, dealer),
        Rsa => Sharing::of(base).and_then(|base| base.check_dealing(commitments, t, dealer)).is_ok(),
    )
}

/// Whether a dealing set preserves an RSA key's secret; always true for other suites. [`result`] leaves this check to
/// the holders, because it is too slow for the log.
pub(super) fn keeps_secret(base: &CertificateCore, dealt: &Commitments, t: Threshold) -> bool {
    base.key.suite() != KeySuite::Rsa || Sharing::of(base).and_then(|base| base.check_secret_kept(dealt, t)).is_ok()
}

/// The certificate core that a dealing set yields, without its pieces.
///
/// # Errors
/// As [`arithmetic::result`].
pub(super) fn result(
    ceremony: &Ceremony,
    base: &CertificateCore,
    dealt: &Commitments,
) -> Result<CertificateCore, Vec<NodeId>> {
    in_group!(base.key.suite(),
        G => arithmetic::result::<G>(ceremony, TRANSCRIPT, base, dealt),
        Rsa => Sharing::of(base).and_then(|base| base.result(ceremony, TRANSCRIPT, dealt)).map_err(|_| Vec::new()),
    )
}
