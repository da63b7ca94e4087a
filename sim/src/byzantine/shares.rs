//! What a Byzantine node makes of messages and votes by which shares come about and move.

use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::entry::{Payload, Witness};
use symbolon_protocol::generate::message::{Body, Seen};
use symbolon_protocol::generate::{
    Effect, FaultKind, FaultReport, Generate, OwnVotes, ShareSecret, SignedMessage, Start, Vote, ready_vote,
};
use symbolon_protocol::id::{Digest, NodeId};
use symbolon_protocol::identity::Signature;
use symbolon_protocol::redistribute::{DealingVote, SubshareMessage};
use symbolon_protocol::state::running_operations;
use symbolon_protocol::wire::{Bytes, FORMAT_VERSION, decode, encode};

use super::{Byzantine, unwritten};
use crate::disk::Column;
use crate::node::{Node, usable_share};

/// Before the first point of FROST's round-1 package: its header and the number of points.
const POINTS: usize = 6;
/// The encoding of the identity.
const IDENTITY: [u8; 32] = {
    let mut point = [0; 32];
    point[0] = 1;
    point
};

impl Byzantine {
    /// Another message of a generation, newly signed.
    pub(super) fn twist_message(&mut self, node: &Node, message: SignedMessage) -> Option<SignedMessage> {
        let SignedMessage { ceremony, to, body, .. } = message;
        let body = match body {
            Body::Round1 { package } if self.draw.chance(500) => Body::Round1 { package: self.bad_package(package) },
            Body::Round1 { .. } => {
                let face = self.other_face(node, &ceremony)?;
                return SignedMessage::from_bytes(&face).ok();
            }
            Body::Echo { mut seen } => {
                let victims: Vec<NodeId> = seen.keys().copied().collect();
                let victim = self.draw.pick(&victims)?;
                let signature = seen.get(&victim)?.signature;
                seen.insert(victim, Seen { body: Digest::from_bytes(self.draw.bytes()), signature });
                Body::Echo { seen }
            }
            Body::Round2 { package } => {
                let header = package.expose().get(..5)?;
                let mut scalar: [u8; 32] = self.draw.bytes();
                // Below 2^252, and so canonical.
                let [.., last] = &mut scalar;
                *last &= 0x0f;
                let tag_and_length = [FORMAT_VERSION, 3, 0, 0, 0, 37];
                decode(&[&tag_and_length[..], header, &scalar[..]].concat()).ok()?
            }
        };
        Some(SignedMessage::sign(&node.cluster(), ceremony, node.id(), to, body, node.identity()))
    }

    /// A commitment or a proof that is none: a point too few, the identity, no point at all, a proof for something else.
    fn bad_package(&mut self, package: Bytes) -> Bytes {
        let mut bytes = package.0;
        let points = bytes.len().saturating_sub(POINTS + 65) / 32;
        let at = POINTS + 32 * self.draw.place(points);
        match self.draw.below(4) {
            0 if points > 1 => {
                bytes.drain(at..at + 32);
                if let Some(count) = bytes.get_mut(POINTS - 1) {
                    *count -= 1;
                }
            }
            1 => bytes.iter_mut().skip(at).zip(IDENTITY).for_each(|(byte, other)| *byte = other),
            2 => bytes.iter_mut().skip(at).take(32).for_each(|byte| *byte = 0xff),
            _ => bytes.iter_mut().rev().take(1).for_each(|byte| *byte ^= 1),
        }
        Bytes(bytes)
    }

    /// A subshare that lies on no polynomial that was committed to, or for other commitments; newly signed.
    pub(super) fn twist_subshare(&mut self, node: &Node, message: &SubshareMessage) -> SubshareMessage {
        let mut scalar: [u8; 32] = self.draw.bytes();
        let [.., last] = &mut scalar;
        *last &= 0x0f;
        let commitments =
            if self.draw.chance(300) { Digest::from_bytes(self.draw.bytes()) } else { message.commitments };
        SubshareMessage::sign(
            &node.cluster(),
            message.ceremony,
            node.id(),
            message.to,
            commitments,
            &ShareSecret::new(&scalar),
            node.identity(),
        )
    }

    /// Other commitments, or a lie about the dealings of others.
    pub(super) fn twist_dealing(&mut self, node: &Node, vote: &DealingVote) -> Option<Vec<u8>> {
        let running = running_operations(node.disk().live(Column::State), usize::MAX).ok()?;
        let ceremony = running.into_iter().map(|o| o.ceremony).find(|c| c.operation == vote.operation())?;
        let other = match vote {
            DealingVote::Dealt { commitments, .. } => {
                let mut commitments = commitments.clone();
                match self.draw.below(3) {
                    0 => drop(commitments.pop()),
                    1 => commitments.swap(0, 1),
                    _ => commitments.iter_mut().skip(1).for_each(|point| *point = self.draw.bytes()),
                }
                DealingVote::dealt(&ceremony, node.id(), commitments, node.identity())
            }
            DealingVote::Acknowledged { dealers, accused, .. } => {
                let mut dealers = dealers.clone();
                let mut accused = accused.clone();
                if self.draw.chance(300) {
                    dealers.append(&mut accused);
                } else if let Some(victim) = self.draw.pick(&dealers) {
                    dealers.retain(|dealer| *dealer != victim);
                    accused.push(victim);
                }
                dealers.sort_unstable();
                accused.sort_unstable();
                DealingVote::acknowledged(&ceremony, node.id(), dealers, accused, node.identity())
            }
        };
        Some(encode(&Payload::Deal(other)))
    }

    /// Round 1 once more, with another polynomial: good by itself.
    fn other_face(&mut self, node: &Node, digest: &Digest) -> Option<Vec<u8>> {
        if let Some(face) = self.faces.get(digest) {
            return Some(face.clone());
        }
        let ceremony = node.generations().find(|ceremony| ceremony.digest() == *digest)?.clone();
        let members = &node.genesis().members;
        let keys = ceremony.roster.iter().filter_map(|node| Some((*node, members.get(node)?.key))).collect();
        let start = Start { ceremony, me: node.id(), keys, own: OwnVotes::default() };
        let (_, step) = Generate::start(start, node.identity(), self.draw.rng()).ok()?;
        let sent = |effect: Effect| match effect {
            Effect::Send { message, .. } => Some(message.to_bytes().to_vec()),
            Effect::Stage { .. } | Effect::Propose(_) => None,
        };
        let face = unwritten(step).into_iter().find_map(sent)?;
        self.faces.insert(*digest, face.clone());
        Some(face)
    }

    /// An honest node is said to have cheated; without proof.
    pub(super) fn accusation(&mut self, node: &Node) -> Option<Vec<u8>> {
        let ceremony = node.generations().next()?;
        let others: Vec<NodeId> = ceremony.roster.iter().copied().filter(|other| *other != node.id()).collect();
        let victim = self.draw.pick(&others)?;
        let kind = self.draw.pick(&[FaultKind::BadShare, FaultKind::BadMessage, FaultKind::Unresponsive])?;
        let vote = Vote::fault(ceremony, node.id(), FaultReport::new(kind, [victim]), node.identity());
        Some(encode(&Payload::Generate(vote)))
    }

    /// READY for a result that nobody has.
    pub(super) fn vote_for_another(&mut self, node: &Node, core: &CertificateCore) -> Option<Vec<u8>> {
        let secret = usable_share(node.disk(), node.id(), core)?;
        let core = CertificateCore { transcript: Digest::from_bytes(self.draw.bytes()), ..core.clone() };
        let own = OwnVotes::default();
        let step = ready_vote(node.id(), &core, &secret, own, node.identity(), self.draw.rng()).ok()?;
        let proposed = |effect: Effect| match effect {
            Effect::Propose(vote) => Some(encode(&Payload::Generate(vote))),
            Effect::Send { .. } | Effect::Stage { .. } => None,
        };
        unwritten(step).into_iter().find_map(proposed)
    }

    /// ACTIVATED and heads that it did not sign, or not all of them.
    pub(super) fn twist_witness(&mut self, witness: Witness) -> Vec<u8> {
        let wrong = Signature::from_bytes([7; 64]);
        let other = match self.draw.below(4) {
            0 => Witness { activated: None, ..witness },
            1 => Witness { head: None, ..witness },
            2 => Witness { activated: witness.activated.map(|_| wrong), ..witness },
            _ => Witness { head: witness.head.map(|_| wrong), ..witness },
        };
        encode(&Payload::Witness(other))
    }
}
