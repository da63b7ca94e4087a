//! A Byzantine node: it follows the protocol with one hand and says what it likes with the other, over the real codec,
//! something else to each receiver. It has the identity and the shares of one node, and what it heard; nothing else.
//!
//! What it lies as ([`Part`]) is drawn from the seed, so that an attack is also met alone.

mod forged;
mod position;
mod shares;
mod signing;

use std::collections::BTreeMap;
use std::sync::Arc;

use symbolon_protocol::entry::Payload;
use symbolon_protocol::fresh::SignedPosition;
use symbolon_protocol::generate::{Effect, Vote};
use symbolon_protocol::id::{Digest, NodeId, SigningSession};
use symbolon_protocol::identity::Identity;
use symbolon_protocol::peer::{WorkAnswer, WorkCall};
use symbolon_protocol::request::SignedRequest;
use symbolon_protocol::step::Step;
use symbolon_protocol::wire::{decode, encode};

use crate::bugs::Bug;
use crate::client::admin_of;
use crate::count::{Counters, fault, situation};
use crate::draw::Draw;
use crate::node::{Frame, Node, Out};
use crate::options::Options;

/// Things that are kept for a replay.
const KEPT: usize = 24;
/// Lies of a thousand that are no lie but come too late.
const LATE: u32 = 80;
/// What is held back comes when so many of a thousand other things happen.
const AT_LAST: u32 = 120;

/// What a Byzantine node lies as.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    /// One that makes a new key with others.
    Maker,
    /// A holder that is asked for signature shares.
    Holder,
    /// A coordinator of signatures, and the node that a client asked.
    Coordinator,
    /// One that gives or takes shares when they move.
    Dealer,
    /// A voter that says where it is, and what it has of a key.
    Voter,
    /// The leader of the log.
    Leader,
}

impl Part {
    pub(crate) const fn class(self) -> &'static str {
        match self {
            Self::Maker => fault::BYZANTINE_MAKER,
            Self::Holder => fault::BYZANTINE_HOLDER,
            Self::Coordinator => fault::BYZANTINE_COORDINATOR,
            Self::Dealer => fault::BYZANTINE_DEALER,
            Self::Voter => fault::BYZANTINE_VOTER,
            Self::Leader => fault::BYZANTINE_LEADER,
        }
    }

    /// As what somebody says this to a peer.
    fn of_frame(frame: &Frame) -> Self {
        if frame.answer {
            return match decode::<WorkAnswer>(&frame.bytes) {
                Ok(WorkAnswer::Position(_)) => Self::Voter,
                _ => Self::Holder,
            };
        }
        match decode::<WorkCall>(&frame.bytes) {
            Ok(WorkCall::Generate(_)) => Self::Maker,
            Ok(WorkCall::Subshare(_)) => Self::Dealer,
            Ok(WorkCall::Position(_)) => Self::Voter,
            _ => Self::Coordinator,
        }
    }

    /// As what somebody wants this to be committed.
    fn of_payload(payload: Option<&Payload>) -> Self {
        match payload {
            Some(Payload::Generate(Vote::Ready { core, .. })) if core.previous.is_some() => Self::Dealer,
            Some(Payload::Generate(_)) => Self::Maker,
            Some(Payload::Deal(_) | Payload::Need(_)) => Self::Dealer,
            Some(Payload::Witness(_) | Payload::Erased(_)) => Self::Voter,
            _ => Self::Coordinator,
        }
    }
}

/// The Byzantine side of a node.
pub(crate) struct Byzantine {
    draw: Draw,
    /// Lies of a thousand things said, by part.
    malice: BTreeMap<Part, u32>,
    /// A second round-1 message for an attempt, as good as the first one.
    faces: BTreeMap<Digest, Vec<u8>>,
    /// Digest of the request of a session, to sign with.
    sessions: BTreeMap<SigningSession, Digest>,
    frames: Vec<Frame>,
    payloads: Vec<Vec<u8>>,
    /// What is said too late.
    late: Vec<Out>,
    /// Its own positions.
    positions: Vec<SignedPosition>,
    /// Up to which index it shows its history to whom.
    shown: BTreeMap<NodeId, u64>,
    /// The administrator's identity, where a planted bug gives it away.
    stolen: Option<Identity>,
}

impl Byzantine {
    pub(crate) fn new(options: &Options, node: NodeId, bug: Option<Bug>) -> Self {
        Self {
            draw: Draw::new(options.seed, &format!("evil {node}")),
            malice: options.malice(),
            faces: BTreeMap::new(),
            sessions: BTreeMap::new(),
            frames: Vec::new(),
            payloads: Vec::new(),
            late: Vec::new(),
            positions: Vec::new(),
            shown: BTreeMap::new(),
            stolen: (bug == Some(Bug::AdministratorsKey)).then(|| admin_of(options.seed)),
        }
    }

    /// Whether it lies this time, as something.
    pub(crate) fn lies(&mut self, part: Part, count: &mut Counters) -> bool {
        let malice = self.malice.get(&part).copied().unwrap_or(0);
        let lies = malice > 0 && self.draw.chance(malice);
        if lies {
            count.fault(part.class());
        }
        lies
    }

    /// Something to misuse came in.
    pub(crate) fn overhear(&mut self, node: &Node, frame: &Frame) {
        if frame.answer {
            return;
        }
        match decode(&frame.bytes) {
            Ok(WorkCall::SignRound1(round1)) => self.learn(node, round1.session, &round1.request),
            Ok(WorkCall::SignOneRound(one)) => self.learn(node, one.round1.session, &one.round1.request),
            _ => {}
        }
    }

    fn learn(&mut self, node: &Node, session: SigningSession, request: &SignedRequest) {
        if let Ok(verified) = request.verify(&node.cluster()) {
            self.sessions.insert(session, verified.digest());
        }
    }

    /// Makes of what an honest node would do what this one does.
    pub(crate) fn twist(&mut self, node: &Node, count: &mut Counters, out: Vec<Out>) -> Vec<Out> {
        if self.malice.values().all(|malice| *malice == 0) {
            return out;
        }
        let mut twisted = Vec::new();
        if !self.late.is_empty() && self.draw.chance(AT_LAST) {
            twisted.append(&mut self.late);
        }
        for one in out {
            match one {
                Out::Wake { .. } | Out::Saw(_) => twisted.push(one),
                Out::Send { to, frame } => {
                    let frames = self.twist_sent(node, count, to, frame);
                    twisted.extend(frames.into_iter().map(|frame| Out::Send { to, frame }));
                }
                Out::Propose(bytes) => {
                    let payloads = self.twist_proposed(node, count, bytes);
                    twisted.extend(payloads.into_iter().map(Out::Propose));
                }
                Out::Reply { ticket, reply } => {
                    let lies = self.lies(Part::Coordinator, count);
                    let reply = if lies { Box::new(self.twist_reply(*reply)) } else { reply };
                    twisted.push(Out::Reply { ticket, reply });
                }
            }
        }
        twisted
    }

    fn twist_sent(&mut self, node: &Node, count: &mut Counters, to: NodeId, frame: Frame) -> Vec<Frame> {
        if let Some(frames) = self.lie_of_position(node, count, to, &frame) {
            return frames;
        }
        let lies = self.lies(Part::of_frame(&frame), count);
        self.overhear(node, &frame);
        if self.frames.len() < KEPT {
            self.frames.push(frame.clone());
        }
        if !lies {
            return vec![frame];
        }
        if self.draw.chance(LATE) {
            self.late.push(Out::Send { to, frame });
            return Vec::new();
        }
        let forged = if frame.answer { None } else { self.forged_notice(node, &frame) };
        forged.into_iter().chain(self.twist_frame(node, frame)).collect()
    }

    fn twist_frame(&mut self, node: &Node, frame: Frame) -> Vec<Frame> {
        match self.draw.below(8) {
            0 => Vec::new(),
            1 => vec![self.garbled(frame)],
            2 => {
                let old = self.draw.pick(&self.frames);
                old.into_iter().chain([frame]).collect()
            }
            _ if frame.answer => match decode::<WorkAnswer>(&frame.bytes) {
                Ok(answer) => vec![Frame { bytes: encode(&self.twist_answer(node, answer)), ..frame }],
                Err(_) => vec![frame],
            },
            _ => match decode::<WorkCall>(&frame.bytes) {
                Ok(call) => self.twist_call(node, call, frame),
                Err(_) => vec![frame],
            },
        }
    }

    /// A bit is another one, or the end is missing.
    fn garbled(&mut self, mut frame: Frame) -> Frame {
        let at = self.draw.place(frame.bytes.len());
        if self.draw.chance(300) {
            frame.bytes.truncate(at);
        } else if let Some(byte) = frame.bytes.get_mut(at) {
            *byte ^= 1 << self.draw.below(8);
        }
        frame
    }

    fn twist_call(&mut self, node: &Node, call: WorkCall, frame: Frame) -> Vec<Frame> {
        let other = match call {
            WorkCall::Generate(message) => self.twist_message(node, message).map(WorkCall::Generate),
            WorkCall::Subshare(message) => Some(WorkCall::Subshare(self.twist_subshare(node, &message))),
            WorkCall::SignRound1(round1) => return self.twist_question(&round1, frame),
            WorkCall::SignRound2(round2) => {
                let second = self.twist_round2(node, Arc::unwrap_or_clone(round2));
                return self.both(frame, &WorkCall::SignRound2(Arc::new(second)));
            }
            WorkCall::SignOneRound(one) => {
                let second = self.twist_one_round(one);
                return self.both(frame, &WorkCall::SignOneRound(second));
            }
            _ => None,
        };
        match other {
            Some(other) => vec![Frame { bytes: encode(&other), ..frame }],
            None => vec![frame],
        }
    }

    /// The true package first, then another one for the same nonces: what makes reuse give a share away.
    fn both(&mut self, first: Frame, second: &WorkCall) -> Vec<Frame> {
        let second = Frame { call: 0, answer: false, bytes: encode(second) };
        if self.draw.chance(700) { vec![first, second] } else { vec![second, first] }
    }

    fn twist_proposed(&mut self, node: &Node, count: &mut Counters, bytes: Vec<u8>) -> Vec<Vec<u8>> {
        if self.payloads.len() < KEPT {
            self.payloads.push(bytes.clone());
        }
        let payload = decode::<Payload>(&bytes).ok();
        if !self.lies(Part::of_payload(payload.as_ref()), count) {
            return vec![bytes];
        }
        match (self.draw.below(6), payload) {
            (0, _) => Vec::new(),
            (1, _) => vec![self.draw.bytes::<40>().to_vec(), bytes],
            (2, _) => {
                let old = self.draw.pick(&self.payloads);
                old.into_iter().chain([bytes]).collect()
            }
            (3, _) => match self.accusation(node) {
                Some(accusation) => {
                    count.situation(situation::ACCUSED);
                    vec![accusation, bytes]
                }
                None => vec![bytes],
            },
            (_, Some(Payload::Generate(Vote::Ready { core, .. }))) => {
                self.vote_for_another(node, &core).map_or_else(|| vec![bytes], |vote| vec![vote])
            }
            (_, Some(Payload::Deal(vote))) => self.twist_dealing(node, &vote).into_iter().chain([bytes]).collect(),
            (_, Some(Payload::Witness(witness))) => vec![self.twist_witness(witness)],
            _ => vec![bytes],
        }
    }

    /// What it commits as the leader in the place of what it was asked to: nothing, the same twice, something old too,
    /// or something that nobody with the right asked for.
    pub(crate) fn twist_proposal(&mut self, node: &Node, payload: &[u8]) -> Vec<Vec<u8>> {
        match self.draw.below(4) {
            0 => Vec::new(),
            1 => vec![payload.to_vec(), payload.to_vec()],
            2 => self.draw.pick(&self.payloads).into_iter().chain([payload.to_vec()]).collect(),
            _ => vec![self.forged_order(node), payload.to_vec()],
        }
    }
}

/// Effects of a step of which nothing was written: a Byzantine node owes its disk nothing.
fn unwritten(step: Step<Effect>) -> Vec<Effect> {
    let (writes, sealed) = step.split();
    sealed.release(&writes.durable())
}
