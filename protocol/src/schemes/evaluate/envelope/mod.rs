//! Envelopes: one client's concurrent evaluations travel together (`docs/spec/envelopes.md`).
//!
//! Each request is still signed, authorised, limited, recorded and answered by itself. They share the messages, a
//! holder's sync of its usage log, one proof, and a reply key that is agreed once in some minutes.
//!
//! ```text
//! client       Recipient::session    requests that name the reply key of its Offer, in an Envelope
//! coordinator  Tally                 one for each request; one HolderCall for all that go to the same holder
//! holder       Prover                takes each through `release`, then proves and seals all partials in one Reply
//! client       Recipient::open       checks each Reply's proof; Senders::check and Proved::combine then serve each request
//! ```

mod holder;
mod proof;
mod recipient;
mod reply_key;
mod seats;
mod senders;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use self::holder::{Partials, Prover, forge_reply};
pub use self::recipient::{Opened, Proved, Recipient};
pub use self::reply_key::{Agreement, Offer, REPLY_KEY_MS, ReplyKeys};
pub use self::seats::Decryption;
pub use self::senders::{SenderFlaw, Senders};
use super::Call;
pub use super::collector::Tally;
use crate::base::error::{Detail, ErrorCode, Refusal};
use crate::base::id::{ClusterId, Digest, Epoch, KeyVersion, NodeId};
use crate::base::identity::voucher::Vouchers;
use crate::base::limits;
use crate::base::wire::{Bytes, Reader, Wire, WireError, Writer, joined, take_list};
use crate::command::request::SignedRequest;
use crate::format::v1::certificate::CertificateCore;
use crate::model::seats::PIECES;

/// The most items of all requests in an envelope.
pub const ENVELOPE_ITEMS: usize = limits::MESSAGES_PER_REQUEST;

/// The detail that marks the refusal of [`check_single`].
const NEEDS_ENVELOPE: &str = "needs_envelope";

/// Refuses a post-quantum version outside an envelope, where replies are sealed to an X25519 key alone.
///
/// # Errors
/// `unsupported`. Clients that know envelopes never show it.
pub fn check_single(core: &CertificateCore) -> Result<(), Refusal> {
    if !core.is_post_quantum() {
        return Ok(());
    }
    let version = core.version;
    let name = &core.name;
    let message = format!("version {version} of key `{name}` is post-quantum: upgrade this client or agent to use it");
    Err(Refusal::new(ErrorCode::Unsupported, message).with(NEEDS_ENVELOPE, Detail::Number(1)))
}

/// Whether a refusal only asks for the same request in an envelope.
#[must_use]
pub fn needs_envelope(refusal: &Refusal) -> bool {
    refusal.details.contains_key(NEEDS_ENVELOPE)
}

/// A client's message to a coordinator: several requests with one offer.
#[derive(Debug, Clone)]
pub struct Envelope {
    /// The keys to which holders seal their replies.
    pub offer: Arc<Offer>,
    /// The requests.
    pub requests: Vec<Enclosed>,
}

impl Wire for Envelope {
    fn put(&self, w: &mut Writer) {
        self.offer.put(w);
        self.requests.put(w);
    }
    fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(Self {
            offer: Wire::take(r)?,
            requests: take_list(r, ENVELOPE_ITEMS, "an envelope of at most 64 requests")?,
        })
    }
}

/// One request in an envelope.
#[derive(Debug, Clone)]
pub struct Enclosed {
    /// The signed request.
    pub request: SignedRequest,
    /// The request's encoded items.
    pub items: Vec<Bytes>,
    /// The digest of a certificate that the client need not be sent again.
    pub known_certificate: Option<Digest>,
    /// Holders whose replies the client found invalid.
    pub excluded: Vec<NodeId>,
    /// Whether to ask all holders, because some gave different PRF values.
    pub asks_everyone: bool,
}

impl Wire for Enclosed {
    fn put(&self, w: &mut Writer) {
        self.request.put(w);
        self.items.put(w);
        self.known_certificate.put(w);
        self.excluded.put(w);
        self.asks_everyone.put(w);
    }
    fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let body = Wire::take(r)?;
        let signatures = take_list(r, 2, "a request with at most 2 signatures")?;
        Ok(Self {
            request: SignedRequest { body, signatures },
            items: take_list(r, ENVELOPE_ITEMS, "a request with at most 64 items")?,
            known_certificate: Wire::take(r)?,
            excluded: take_list(r, limits::ROSTER_NODES, "a list of at most 15 holders")?,
            asks_everyone: Wire::take(r)?,
        })
    }
}

/// A coordinator's message to a holder: the requests of an envelope that the holder is to serve.
#[derive(Debug, Clone)]
pub struct HolderCall {
    /// The client's offer.
    pub offer: Arc<Offer>,
    /// The requests that this holder is to serve.
    pub calls: Vec<Arc<Call>>,
}

impl Wire for HolderCall {
    fn put(&self, w: &mut Writer) {
        self.offer.put(w);
        self.calls.put(w);
    }
    fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(Self { offer: Wire::take(r)?, calls: take_list(r, ENVELOPE_ITEMS, "an envelope of at most 64 requests")? })
    }
}

impl Envelope {
    /// Checks the envelope's limits, and that its offer is signed by the client that it names.
    ///
    /// # Errors
    /// `invalid_argument` or `bad_signature`.
    pub fn check(&self, cluster: &ClusterId) -> Result<(), Refusal> {
        check_requests(self.requests.iter().map(|one| (&one.request, one.items.len())))?;
        self.offer.check(cluster)
    }
}

impl HolderCall {
    /// Checks the call's limits, and that its offer is signed by the client that it names.
    ///
    /// # Errors
    /// `invalid_argument` or `bad_signature`.
    pub fn check(&self, cluster: &ClusterId) -> Result<(), Refusal> {
        check_requests(self.calls.iter().map(|call| (&call.request, call.items.len())))?;
        self.offer.check(cluster)
    }
}

fn check_requests<'a>(requests: impl Iterator<Item = (&'a SignedRequest, usize)>) -> Result<(), Refusal> {
    let invalid = || {
        let message = format!("an envelope must have distinct requests, with 1 to {ENVELOPE_ITEMS} items in all");
        Err(Refusal::new(ErrorCode::InvalidArgument, message))
    };
    let mut bodies = BTreeSet::new();
    let mut total = 0_usize;
    for (request, items) in requests {
        total = total.saturating_add(items.max(1));
        if total > ENVELOPE_ITEMS || !bodies.insert(&request.body.0) {
            return invalid();
        }
    }
    if bodies.is_empty() { invalid() } else { Ok(()) }
}

/// A holder's statement of the share that it used for one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Claim {
    /// The request's digest.
    pub request: Digest,
    /// The key version.
    pub version: KeyVersion,
    /// The epoch of the share.
    pub epoch: Epoch,
    /// The version's public key, on which the request's points depend.
    pub public_key: [u8; 32],
    /// The holder's verifying share, against which the proof is checked.
    pub verifying_share: [u8; 32],
    /// The number of the holder's PRF keys, each of which gives a value with each partial.
    pub prf_keys: u8,
}
crate::wire_struct!(Claim { request, version, epoch, public_key, verifying_share, prf_keys });

impl Claim {
    /// The claim that an honest holder makes for a request.
    #[must_use]
    pub fn of(request: Digest, holder: NodeId, core: &CertificateCore) -> Self {
        let verifying_share = core.verifying_share(holder).copied().unwrap_or_default();
        let &CertificateCore { version, epoch, public_key, .. } = core;
        let prf_keys = u8::try_from(core.pieces().held_by(holder).len()).unwrap_or(u8::MAX);
        Self { request, version, epoch, public_key, verifying_share, prf_keys }
    }
}

/// One holder's partials for some requests. Only the client can open it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply {
    /// The holder.
    pub node: NodeId,
    /// The key agreement from which the client derives the reply key.
    pub agreement: Arc<Agreement>,
    /// One claim for each request, in the order of their partials.
    pub claims: Vec<Claim>,
    /// The cipher's random nonce.
    pub nonce: [u8; 12],
    /// The encrypted proof, partials and PRF values.
    pub sealed: Bytes,
    /// The holder's voucher for the agreement. It is not encoded, and travels beside the message that has the reply.
    pub vouchers: Vouchers,
}

impl Wire for Reply {
    fn put(&self, w: &mut Writer) {
        self.node.put(w);
        self.agreement.put(w);
        self.claims.put(w);
        self.nonce.put(w);
        self.sealed.put(w);
    }
    fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(Self {
            node: Wire::take(r)?,
            agreement: Wire::take(r)?,
            claims: Wire::take(r)?,
            nonce: Wire::take(r)?,
            sealed: Wire::take(r)?,
            vouchers: Vouchers::default(),
        })
    }
}

impl Reply {
    /// The longest sealed part: the challenge, a response, a partial and PRF values for each item, and the tag.
    const SEALED_BYTES: usize = 32 * (1 + (2 + PIECES) * ENVELOPE_ITEMS) + 16;

    /// Whether the reply is from this holder, is no larger than a valid one can be, and has at most one claim for each
    /// request. With two, a holder could have the coordinator accept one and the client the other.
    #[must_use]
    pub fn fits(&self, holder: NodeId) -> bool {
        let is_bounded = self.claims.len() <= ENVELOPE_ITEMS && self.sealed.0.len() <= Self::SEALED_BYTES;
        let requests = || BTreeSet::from_iter(self.claims.iter().map(|claim| claim.request));
        self.node == holder && is_bounded && requests().len() == self.claims.len()
    }

    /// The bytes to which the proof and the encryption are bound.
    fn binding(&self, offer: &Digest) -> Vec<u8> {
        joined!(offer, self.node, self.claims)
    }
}

/// A holder's answer to a [`HolderCall`].
#[derive(Debug, Clone)]
pub enum HolderAnswer {
    /// The whole call was refused. Encoded like [`WorkAnswer::Refused`](crate::peer::WorkAnswer::Refused).
    Refused(Refusal),
    /// A decision on each request.
    Decided {
        /// The reply to the requests that the holder granted, if any.
        reply: Option<Reply>,
        /// The refusals of the other requests, by request digest.
        refusals: BTreeMap<Digest, Refusal>,
    },
}
crate::wire_enum!(HolderAnswer { 2 => Refused(refusal), 56 => Decided { reply, refusals } });

/// A coordinator's answer to an [`Envelope`].
#[derive(Debug, Clone)]
pub struct EnvelopeAnswer {
    /// The outcome of each request, in the envelope's order.
    pub outcomes: Vec<Outcome>,
    /// The holders' replies.
    pub replies: Vec<Reply>,
}

impl Wire for EnvelopeAnswer {
    fn put(&self, w: &mut Writer) {
        self.outcomes.put(w);
        self.replies.put(w);
    }
    fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let outcomes: Vec<Outcome> = take_list(r, ENVELOPE_ITEMS, "an answer to at most 64 requests")?;
        let replies = take_list(r, outcomes.len() * limits::ROSTER_NODES, "an answer with a reply for each holder")?;
        Ok(Self { outcomes, replies })
    }
}

/// The outcome of one request in an envelope.
#[derive(Debug, Clone)]
pub enum Outcome {
    /// A threshold of holders served the request.
    Served {
        /// The key version.
        version: KeyVersion,
        /// The version's certificate; empty if the client knows it.
        certificate: Bytes,
        /// Indexes into [`EnvelopeAnswer::replies`].
        replies: Vec<u16>,
    },
    /// The request was refused.
    Refused(Refusal),
    /// The request would have delayed the others, and must be sent again in an envelope of its own.
    Deferred,
}
crate::wire_enum!(Outcome { 1 => Served { version, certificate, replies }, 2 => Refused(refusal), 3 => Deferred });
