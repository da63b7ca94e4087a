//! Why a set-up or a signature fails.

use std::fmt;

use dkls23_core::protocols::{AbortKind, AbortReason, PartyIndex};

use crate::Node;

/// The reason why a set-up or a signing session was aborted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Abort {
    /// A check failed that reveals nothing about a set-up. The node is named if the failure can be attributed to its
    /// message.
    Rejected(Option<Node>, Check),
    /// The named node's message failed a check that may have leaked a bit of the pair's set-up, which is now burnt.
    Cheated(Node, Check),
    /// The set-up with the named node was burnt by another session.
    Burnt(Node),
    /// This node's own inputs are unusable.
    Local(&'static str),
}

/// A check on other nodes' messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Check {
    /// The message decodes, and has one part for each digest.
    Encoding,
    /// The proofs of the base oblivious transfers hold.
    BaseTransfer,
    /// The message names its true sender and recipient.
    Routing,
    /// Both signers have the same session, key, digest and set-up.
    Binding,
    /// The nonce point and the mask are those committed to in round 1, and the point is not the identity.
    Commitment,
    /// The consistency checks of the OT extension and of the multiplication.
    Multiplication,
    /// The signer multiplied with the nonce behind its nonce point.
    NonceInput,
    /// The signer multiplied with the share behind its public share.
    ShareInput,
    /// The public shares sum to the public key.
    PublicKey,
    /// All signers computed the same r.
    SameNonce,
    /// The signature verifies.
    Signature,
}

impl Abort {
    /// Converts an abort of `dkls23-core`. `node` maps a signer's position to its node.
    pub(crate) fn of(abort: &dkls23_core::protocols::Abort, node: impl Fn(PartyIndex) -> Option<Node>) -> Self {
        let (culprit, check) = match abort.reason {
            AbortReason::SessionBindingMismatch { counterparty } => (Some(counterparty), Check::Binding),
            AbortReason::CommitmentMismatch { counterparty } | AbortReason::TrivialInstancePoint { counterparty } => {
                (Some(counterparty), Check::Commitment)
            }
            AbortReason::GammaUInconsistency { .. } => (None, Check::NonceInput),
            // This is what `dkls23-core` calls the second point check.
            AbortReason::OtConsistencyCheckFailed { .. } => (None, Check::ShareInput),
            AbortReason::PolynomialInconsistency => (None, Check::PublicKey),
            AbortReason::SignatureVerificationFailed | AbortReason::ZeroDenominator => (None, Check::Signature),
            _ if abort.kind != AbortKind::Recoverable => (None, Check::Multiplication),
            _ => return Self::Local("dkls23-core refused this node's own inputs"),
        };
        match abort.kind {
            AbortKind::BanCounterparty(cheater) => {
                node(cheater).map_or(Self::Local("dkls23-core blamed no signer"), |node| Self::Cheated(node, check))
            }
            AbortKind::Recoverable => Self::Rejected(culprit.and_then(node), check),
        }
    }
}

impl fmt::Display for Abort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rejected(Some(node), check) | Self::Cheated(node, check) => {
                write!(f, "a message of node {node} failed the {check} check")
            }
            Self::Rejected(None, check) => write!(f, "the {check} check failed"),
            Self::Burnt(node) => write!(f, "the set-up with node {node} is burnt"),
            Self::Local(why) => f.write_str(why),
        }
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Encoding => "encoding",
            Self::BaseTransfer => "base OT",
            Self::Routing => "routing",
            Self::Binding => "session binding",
            Self::Commitment => "commitment",
            Self::Multiplication => "multiplication",
            Self::NonceInput => "nonce input",
            Self::ShareInput => "share input",
            Self::PublicKey => "public key",
            Self::SameNonce => "common nonce",
            Self::Signature => "signature",
        })
    }
}

impl std::error::Error for Abort {}
