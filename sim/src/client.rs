//! Simulated clients: their open requests, their retries, and their checks of the replies.

mod random;
mod script;
mod withdraw;

use std::collections::{BTreeMap, BTreeSet};

use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::error::Refusal;
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::id::{ClusterId, Digest, KeyId, KeyVersion, Name, NodeId, RequestId};
use symbolon_protocol::identity::{Identity, PublicKey, Signature};
use symbolon_protocol::membership::Followed;
use symbolon_protocol::request::{
    Action, KeyPolicy, MessageDigest, Purpose, RequestBody, SignedRequest, VersionSelector,
};
use symbolon_protocol::wire::{Bytes, decode};

use crate::bugs::Bug;
use crate::draw::Draw;
use crate::options::Options;

/// Who asks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Who {
    /// The administrator of genesis.
    Admin,
    /// A client that may sign with every key.
    Signer,
    /// The guest that came last; gone, perhaps.
    Guest,
    /// Somebody whom nobody registered.
    Stranger,
}

/// Why something is asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Goal {
    /// Registers the signer.
    Register,
    /// A key or a version is to be made.
    Make,
    /// A state is to be changed.
    Change,
    /// Shares are to be moved.
    Move,
    /// Signatures.
    Sign,
    /// Signatures with what is being withdrawn, as long as that works.
    Siege,
    /// Signatures that must be refused.
    Forbidden,
    /// When faults are over: a key of honest nodes must come about.
    ProveMakes,
    /// When faults are over: signatures must be answered.
    ProveSigns,
    /// When faults are over: signatures must be refused by an honest node.
    ProveSilent,
}

impl Goal {
    /// Whether it is about signatures.
    pub(crate) const fn signs(self) -> bool {
        matches!(self, Self::Sign | Self::Siege | Self::Forbidden | Self::ProveSigns | Self::ProveSilent)
    }
    /// How long an answer is waited for, milliseconds.
    pub(crate) const fn timeout_ms(self) -> u64 {
        match self {
            Self::Siege => 900,
            Self::Sign | Self::Forbidden | Self::Register | Self::Move => 5_000,
            // As long as a barrier may hold the answer.
            Self::Change => 14_000,
            Self::Make => 14_000,
            Self::ProveMakes | Self::ProveSigns | Self::ProveSilent => 12_000,
        }
    }
}

/// What is wanted.
#[derive(Debug, Clone)]
pub(crate) struct Wish {
    pub(crate) goal: Goal,
    pub(crate) who: Who,
    pub(crate) action: Action,
    pub(crate) key: Option<KeyId>,
    pub(crate) version: VersionSelector,
    pub(crate) messages: Vec<Bytes>,
    /// Who is asked first; anybody where that is none.
    pub(crate) first: Option<NodeId>,
}

/// Something that a client asked.
#[derive(Debug)]
pub(crate) struct Op {
    pub(crate) wish: Wish,
    pub(crate) request: SignedRequest,
    pub(crate) expires_ms: u64,
    /// How often it was asked.
    pub(crate) tries: u32,
    /// The number of initial tries that were allowed to fail. The first always is.
    excused_tries: u32,
    pub(crate) open: bool,
}

impl Op {
    /// The tries since the last one that was allowed to fail.
    pub(crate) const fn counted_tries(&self) -> u32 {
        self.tries.saturating_sub(self.excused_tries)
    }
}

/// Lifetime of requests, milliseconds.
const LIFETIME_MS: u64 = 90_000;
/// How long before a request is made it is valid, because clocks differ, milliseconds.
const BEFORE_MS: u64 = 30_000;

/// All clients.
pub(crate) struct Clients {
    draw: Draw,
    cluster: ClusterId,
    followed: Followed,
    byzantine: BTreeSet<NodeId>,
    nodes: Vec<NodeId>,
    admin: Identity,
    signer: Identity,
    stranger: Identity,
    guests: Vec<Identity>,
    /// Whether the last one was not asked to go.
    guest_here: bool,
    ops: BTreeMap<u64, Op>,
    next: u64,
    registered: bool,
    named: u32,
    said: u64,
    /// Keys that a client was told of.
    keys: BTreeMap<KeyId, Name>,
    /// Keys that a client asked to be revoked.
    revoked: Vec<KeyId>,
    /// Certificates that were checked: digest of the core.
    believed: BTreeMap<(KeyId, KeyVersion), Digest>,
    /// What is planted in them.
    bug: Option<Bug>,
    /// Now, milliseconds since 1970, while keys get dates.
    dates: Option<u64>,
    /// Keys per thousand that get a limit.
    limited: u32,
    /// The policy that each key was created with.
    policies: BTreeMap<Name, KeyPolicy>,
    /// The id for the next request, if that is to reuse one.
    reused: Option<RequestId>,
}

/// Seed of the administrator's identity, as genesis needs it.
pub(crate) fn admin_of(seed: u64) -> Identity {
    Identity::generate(Draw::new(seed, "administrator").rng())
}

impl Clients {
    pub(crate) fn new(options: &Options, genesis: &Genesis, bug: Option<Bug>) -> Self {
        let mut draw = Draw::new(options.seed, "clients");
        let signer = Identity::generate(draw.rng());
        let stranger = Identity::generate(draw.rng());
        Self {
            draw,
            cluster: genesis.cluster_id(),
            followed: Followed::genesis(genesis),
            byzantine: options.byzantine.clone(),
            nodes: options.ids(),
            admin: admin_of(options.seed),
            signer,
            stranger,
            guests: Vec::new(),
            guest_here: false,
            ops: BTreeMap::new(),
            next: 1,
            registered: false,
            named: 0,
            said: 0,
            keys: BTreeMap::new(),
            revoked: Vec::new(),
            believed: BTreeMap::new(),
            bug,
            dates: None,
            // That bug also resets the meters, whose invariants would find it first.
            limited: if bug == Some(Bug::ForgetsRequests) { 0 } else { options.limited },
            policies: BTreeMap::new(),
            reused: None,
        }
    }

    fn identity(&self, who: Who) -> &Identity {
        match who {
            Who::Admin => &self.admin,
            Who::Signer => &self.signer,
            Who::Guest => self.guests.last().unwrap_or(&self.stranger),
            Who::Stranger if self.bug == Some(Bug::StolenKey) => &self.signer,
            Who::Stranger => &self.stranger,
        }
    }

    /// Makes a request of a wish; its ticket.
    pub(crate) fn open(&mut self, now_ms: u64, wish: Wish) -> u64 {
        let ticket = self.next;
        self.next += 1;
        let request = self.request(now_ms, &wish);
        let expires_ms = now_ms + LIFETIME_MS;
        let op = Op { wish, request, expires_ms, tries: 0, excused_tries: 1, open: true };
        self.ops.insert(ticket, op);
        ticket
    }

    /// Makes the next request reuse the id of an earlier one.
    pub(crate) fn reuse_id(&mut self, ticket: u64) {
        let body = self.op(ticket).and_then(|op| decode::<RequestBody>(&op.request.body.0).ok());
        self.reused = body.map(|body| body.request_id);
    }

    fn request(&mut self, now_ms: u64, wish: &Wish) -> SignedRequest {
        let request_id = self.reused.take().unwrap_or_else(|| RequestId::from_bytes(self.draw.bytes()));
        let identity = self.identity(wish.who);
        let body = RequestBody {
            cluster: self.cluster,
            client: identity.public(),
            request_id,
            not_before_ms: now_ms.saturating_sub(BEFORE_MS),
            expires_ms: now_ms + LIFETIME_MS,
            action: wish.action.clone(),
            key: wish.key,
            version: wish.version,
            purpose: Purpose::Sign,
            payload_type: "raw".to_owned(),
            context: BTreeMap::new(),
            messages: wish.messages.iter().map(|message| MessageDigest::of(&message.0)).collect(),
        };
        SignedRequest::sign(&body, identity)
    }

    /// Asks once more: whom. A request for signatures is a new one each time, a request that is committed stays the
    /// same.
    pub(crate) fn ask_again(&mut self, now_ms: u64, ticket: u64) -> Option<(NodeId, SignedRequest)> {
        let op = self.ops.get(&ticket).filter(|op| op.open)?;
        let tries = op.tries;
        let renew = op.tries > 0 && op.wish.goal.signs();
        let wish = op.wish.clone();
        let nodes: Vec<NodeId> = match wish.goal {
            // A Byzantine node's refusal proves nothing.
            Goal::ProveSilent => self.nodes.iter().copied().filter(|node| !self.byzantine.contains(node)).collect(),
            _ => self.nodes.clone(),
        };
        let at = (ticket.wrapping_mul(7) + u64::from(tries)) % nodes.len().max(1) as u64;
        let node = nodes.get(usize::try_from(at).ok()?).copied()?;
        let node = wish.first.filter(|_| tries == 0).unwrap_or(node);
        let request = if renew { Some(self.request(now_ms, &wish)) } else { None };
        let op = self.ops.get_mut(&ticket)?;
        if let Some(request) = request {
            op.request = request;
            op.expires_ms = now_ms + LIFETIME_MS;
        }
        op.tries += 1;
        Some((node, op.request.clone()))
    }

    /// Whether a request to withdraw a key is open. Holders that have seen it do not sign until it is decided.
    pub(crate) fn is_being_withdrawn(&self, key: Option<KeyId>) -> bool {
        let takes = |action: &Action| {
            matches!(action, Action::SuspendKey | Action::RevokeKey { .. } | Action::DestroyKey { .. })
        };
        self.ops.values().any(|op| op.open && op.wish.key == key && takes(&op.wish.action))
    }

    /// Records that the tries so far, and the next one, do not have to succeed.
    pub(crate) fn excuse(&mut self, ticket: u64) {
        if let Some(op) = self.ops.get_mut(&ticket) {
            op.excused_tries = op.tries + 1;
        }
    }

    pub(crate) fn op(&self, ticket: u64) -> Option<&Op> {
        self.ops.get(&ticket)
    }

    pub(crate) fn close(&mut self, ticket: u64) {
        if let Some(op) = self.ops.get_mut(&ticket) {
            op.open = false;
        }
    }

    /// Something that is not answered yet; what it is.
    pub(crate) fn first_open(&self) -> Option<(u64, &Op)> {
        self.ops.iter().find(|(_, op)| op.open).map(|(ticket, op)| (*ticket, op))
    }

    /// Whether a client believes a certificate: it knows it, or the certificate verifies.
    pub(crate) fn believes(&mut self, certificate: &KeyCertificate) -> bool {
        if self.bug == Some(Bug::TrustingClient) {
            return true;
        }
        let core = &certificate.core;
        let place = (core.key, core.version);
        let digest = core.digest();
        if self.believed.get(&place) == Some(&digest) {
            return true;
        }
        let good = certificate.verify(&self.cluster, 0, &self.followed.newest().members).is_ok();
        if good {
            self.believed.insert(place, digest);
        }
        good
    }

    /// Whether a client takes signatures for good: the certificate is, and they verify for what it asked.
    pub(crate) fn accepts(&mut self, ticket: u64, signatures: &[[u8; 64]], certificate: &KeyCertificate) -> bool {
        if !self.believes(certificate) {
            return false;
        }
        let Some(op) = self.ops.get(&ticket) else { return false };
        if self.bug == Some(Bug::TrustingClient) {
            return true;
        }
        let Ok(public) = PublicKey::from_bytes(&certificate.core.public_key) else { return false };
        let messages = &op.wish.messages;
        op.wish.key == Some(certificate.core.key)
            && signatures.len() == messages.len()
            && messages
                .iter()
                .zip(signatures)
                .all(|(message, signature)| public.verifies_raw(&message.0, &Signature::from_bytes(*signature)))
    }

    /// A client was told of a key.
    pub(crate) fn learn(&mut self, certificate: &KeyCertificate) {
        self.keys.insert(certificate.core.key, certificate.core.name.clone());
    }

    /// How many nodes there are.
    pub(crate) fn nodes(&self) -> usize {
        self.nodes.len()
    }

    /// Whether Byzantine nodes may keep a request from being answered: a generation needs its whole roster.
    pub(crate) fn may_fail(&self, wish: &Wish) -> bool {
        match &wish.action {
            Action::CreateKey { plan, .. } | Action::RotateKey { plan, .. } => {
                plan.roster.iter().chain(&plan.spares).any(|node| self.byzantine.contains(node))
            }
            _ => false,
        }
    }
}

/// Whether a refusal may pass by itself, or at another node.
pub(crate) fn may_pass(refusal: &Refusal) -> bool {
    refusal.code.row().retryable
}
