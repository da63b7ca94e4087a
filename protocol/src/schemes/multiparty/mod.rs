//! Signing for every suite but plain Ed25519: t holders run a protocol among themselves (`docs/spec/suites.md`).
//!
//! The coordinator probes the holders, [chooses](Selection) t signers and asks each to sign. Except for RSA, they talk
//! to each other directly, in rounds. A message that depends on the share is a [`Contribution`], which leaves through
//! [`crate::release`] like any other.
//!
//! The protocols are state machines without I/O, and a [`Session`] drives them over a blocking [`Channel`]. Only
//! CGGMP24, the ECDSA of clusters below state version 3, needs that.

pub(crate) mod cggmp24;
pub(crate) mod dkls23;
pub(crate) mod frost;
mod holder;
pub(crate) mod mithril;
pub(crate) mod rounds;
pub(crate) mod rsa;
pub(crate) mod selection;
mod session;
mod signer;
#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests;
pub(crate) mod verification;

use std::collections::BTreeMap;
use std::time::Duration;

pub use self::cggmp24::paillier;
pub use self::holder::{Contribution, Release, authorise, release_again};
pub use self::rounds::aborted;
use self::selection::Pairs;
pub use self::selection::{Choice, Selection};
pub use self::session::{Channel, Session};
pub use self::signer::Signer;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, Epoch, KeyVersion, NodeId, SigningSession};
use crate::base::identity::tagged_hash;
use crate::base::table::{StoreFault, Tables};
use crate::base::wire::{Bytes, Wire as _, joined};
use crate::command::request::{RequestBody, SignedRequest};
use crate::model::payload;
use crate::model::suite::ml_dsa::MU_BYTES;
use crate::model::suite::spec::{Multiparty, Protocol};
use crate::model::suite::{KeySuite, RsaScheme, VerifyingKey};
use crate::state::rules::Rules;

/// The detail of a refusal that says how far the set-up for ECDSA is. The client should wait and ask again.
pub const PROGRESS: &str = "progress";

/// Nodes that sign together, ascending.
pub type Signers = Vec<NodeId>;

/// What a coordinator asks of a holder.
#[derive(Debug, Clone)]
pub struct Call {
    /// The client's request, which must authorise every task.
    pub request: SignedRequest,
    /// The version that is to sign.
    pub version: KeyVersion,
    /// The epoch of the shares to use.
    pub epoch: Epoch,
    /// The session id. It is random, except that it carries the first serial if the key has a usage limit.
    pub session: SigningSession,
    /// What to do.
    pub task: Task,
}
crate::wire_struct!(Call { request, version, epoch, session, task });

/// The steps of a request.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Task {
    /// Report a [`Status`].
    Probe,
    /// Start the Paillier set-up of these signers, unless it is running.
    SetUp(Signers),
    /// Sign these messages with these signers.
    Sign(Signers, Vec<Bytes>),
    /// Sign these messages with these signers in DKLs23, using the pairwise set-ups with these ids.
    SignPaired(Signers, Vec<Bytes>, Vec<Digest>),
}
crate::wire_enum!(Task {
    1 => Probe,
    2 => SetUp(signers),
    3 => Sign(signers, messages),
    4 => SignPaired(signers, messages, setups),
});

impl Task {
    /// The signers and messages, if the task asks for signatures.
    #[must_use]
    pub fn signing(&self) -> Option<(&Signers, &[Bytes])> {
        match self {
            Self::Sign(signers, messages) | Self::SignPaired(signers, messages, _) => Some((signers, messages)),
            Self::Probe | Self::SetUp(_) => None,
        }
    }
}

impl Multiparty {
    /// The protocol by which a suite signs under the rules in force; `None` for plain Ed25519.
    ///
    /// # Errors
    /// The tables cannot be read.
    pub fn in_force(suite: KeySuite, tables: &impl Tables) -> Result<Option<Self>, StoreFault> {
        Ok(match suite.spec().protocol {
            Protocol::CoordinatedFrost => None,
            Protocol::Multiparty(Self::Dkls23(curve)) if !Rules::in_force(tables)?.has_dkls23 => {
                Some(Self::Cggmp24(curve))
            }
            Protocol::Multiparty(protocol) => Some(protocol),
        })
    }

    /// The timeout of a whole signing session.
    #[must_use]
    pub fn session_timeout(self, signers: usize) -> Duration {
        match self {
            Self::FrostEd25519 | Self::FrostBip340 | Self::Dkls23(_) => Duration::from_secs(4),
            Self::Rsa => Duration::from_secs(6),
            Self::Mithril(_) => Duration::from_secs(8),
            Self::Cggmp24(_) => Duration::from_secs(20) * u32::try_from(signers).unwrap_or(u32::MAX),
        }
    }

    /// How many round trips a signing session is given beyond its timeout.
    #[must_use]
    pub const fn round_trips(self) -> u32 {
        match self {
            Self::FrostEd25519 | Self::FrostBip340 | Self::Dkls23(_) | Self::Rsa | Self::Cggmp24(_) => 4,
            Self::Mithril(_) => 64,
        }
    }

    /// Like [`check_messages`], with the limit of this protocol.
    ///
    /// # Errors
    /// `too_large` or `invalid_argument`.
    pub fn check_messages(self, suite: KeySuite, body: &RequestBody, messages: &[Bytes]) -> Result<(), Refusal> {
        let most = match self {
            Self::Dkls23(_) => dkls23::MESSAGES_PER_REQUEST,
            Self::FrostEd25519 | Self::FrostBip340 | Self::Cggmp24(_) | Self::Rsa | Self::Mithril(_) => {
                messages_per_request(suite)
            }
        };
        check_at_most(most, suite, body, messages)
    }
}

impl Call {
    /// The id of the session that this call starts. A set-up has the same id whoever asks for it, so concurrent
    /// requests share it.
    #[must_use]
    pub fn session_id(&self, coordinator: NodeId) -> Digest {
        match &self.task {
            Task::Sign(signers, _) | Task::SignPaired(signers, ..) => {
                let Self { request, version, epoch, session, .. } = self;
                tagged_hash(
                    "symbolon/multiparty/sign/v1",
                    &joined!(coordinator, request.body, version, epoch, session, signers),
                )
            }
            Task::SetUp(signers) => tagged_hash("symbolon/multiparty/set-up/v1", &joined!(signers)),
            Task::Probe => tagged_hash("symbolon/multiparty/probe/v1", &[]),
        }
    }
}

/// A protocol message from one signer to another. An empty body aborts the session.
#[derive(Debug, Clone)]
pub struct Message {
    /// The session's id: see [`Call::session_id`].
    pub session: Digest,
    /// The content, which is opaque to the transport.
    pub body: Bytes,
}
crate::wire_struct!(Message { session, body });

/// The answer to a [`Call`] or a [`Message`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Answer {
    /// The message is delivered, or the set-up is running.
    Taken,
    /// The call was refused. Encoded like [`crate::peer::WorkAnswer::Refused`].
    Refused(Refusal),
    /// The answer to a probe.
    Status(Status),
    /// One signature for each message.
    Signatures(Vec<Bytes>),
    /// The answer to a probe for DKLs23.
    Paired(Status, Pairs),
    /// A signer's RSA partial signatures.
    Partials(Bytes),
}
crate::wire_enum!(Answer {
    1 => Taken,
    2 => Refused(refusal),
    52 => Status(status),
    53 => Signatures(signatures),
    54 => Paired(status, pairs),
    59 => Partials(partials),
});

/// A holder's readiness to sign, in answer to a probe.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Status {
    /// How many of its [`paillier::PRIMES`] primes the holder has found.
    pub primes: u8,
    /// The holder's status in each signer set that it belongs to.
    pub sets: BTreeMap<Signers, SetStatus>,
}
crate::wire_struct!(Status { primes, sets });

/// What a holder knows of one signer set.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SetStatus {
    /// The digest of the set's Paillier set-up, if the holder has one.
    pub setup: Option<Digest>,
    /// Whether a set-up is running, or ended so recently that other members may still be finishing it.
    pub is_setting_up: bool,
    /// Whether the set's last session failed a short while ago.
    pub has_failed: bool,
}
crate::wire_struct!(SetStatus { setup, is_setting_up, has_failed });

/// How many messages one request may have at every state version. From version 3, ECDSA takes up to six.
#[must_use]
pub const fn messages_per_request(suite: KeySuite) -> usize {
    suite.spec().messages_per_request
}

/// Checks the number of a request's messages, and the size of digests.
///
/// # Errors
/// `too_large` or `invalid_argument`.
pub fn check_messages(suite: KeySuite, body: &RequestBody, messages: &[Bytes]) -> Result<(), Refusal> {
    check_at_most(messages_per_request(suite), suite, body, messages)
}

fn check_at_most(most: usize, suite: KeySuite, body: &RequestBody, messages: &[Bytes]) -> Result<(), Refusal> {
    if messages.len() > most {
        return Err(Refusal::new(
            ErrorCode::TooLarge,
            format!("suite {suite} signs at most {most} messages in a request"),
        ));
    }
    let length = match suite {
        KeySuite::Rsa => RsaScheme::of_request(&body.context)?.digest_bytes(),
        _ if suite.is_ml_dsa() => MU_BYTES,
        _ => 32,
    };
    if body.payload_type == payload::DIGEST && messages.iter().any(|digest| digest.0.len() != length) {
        let what = if suite.is_ml_dsa() { "the digest of ML-DSA is μ, and not SHA-2: it" } else { "a digest" };
        return Err(Refusal::new(ErrorCode::InvalidArgument, format!("{what} has {length} bytes")));
    }
    Ok(())
}

/// Whether a signature is valid for a message of a request with this payload type.
#[must_use]
pub fn verifies(key: &VerifyingKey, payload_type: &str, message: &[u8], signature: &[u8]) -> bool {
    if payload_type == payload::DIGEST {
        key.verifies_digest(message, signature)
    } else {
        key.verifies(message, signature)
    }
}
