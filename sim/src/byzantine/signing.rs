//! What a Byzantine node makes of what it says when signatures are made: as a coordinator, and as a holder.

use std::sync::Arc;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::fresh::Enforced;
use symbolon_protocol::id::{Digest, SigningSession};
use symbolon_protocol::identity::Domain;
use symbolon_protocol::peer::{WorkAnswer, WorkCall};
use symbolon_protocol::sign::lot::Lot;
use symbolon_protocol::sign::{Commitments, OneRound, Round1, Round2, Shares};
use symbolon_protocol::wire::{Bytes, encode};

use super::Byzantine;
use crate::node::{Frame, Node, Reply};

/// Sessions with which a request is asked for at once.
const FLOOD: usize = 7;

impl Byzantine {
    /// Another question in the place of the true one; or the true one in so many sessions that no request needs them.
    pub(super) fn twist_question(&mut self, round1: &Round1, frame: Frame) -> Vec<Frame> {
        let call = |round1| encode(&WorkCall::SignRound1(Arc::new(round1)));
        if self.draw.chance(750) {
            let other = self.twist_round1(round1.clone());
            return vec![Frame { bytes: call(other), ..frame }];
        }
        let mut frames = vec![frame];
        for _ in 0..FLOOD {
            let session = SigningSession::from_bytes(self.draw.bytes());
            frames.push(Frame { call: 0, answer: false, bytes: call(Round1 { session, ..round1.clone() }) });
        }
        frames
    }

    /// A question that the client did not ask.
    fn twist_round1(&mut self, mut round1: Round1) -> Round1 {
        match self.draw.below(4) {
            0 => round1.messages = vec![Bytes(b"pay everything to the coordinator".to_vec())],
            1 => {
                let at = self.draw.place(round1.request.body.0.len());
                if let Some(byte) = round1.request.body.0.get_mut(at) {
                    *byte ^= 1;
                }
            }
            2 => round1.epoch = round1.epoch.next().unwrap_or(round1.epoch),
            _ => round1.version = round1.version.next().unwrap_or(round1.version),
        }
        round1
    }

    /// A package with other commitments of this node, well signed; or with one signer less.
    pub(super) fn twist_round2(&mut self, node: &Node, mut round2: Round2) -> Round2 {
        let me = node.id();
        let others: Vec<Commitments> = round2.signers.iter().filter(|c| c.node != me).cloned().collect();
        let points = self.draw.pick(&others).map(|c| c.pairs);
        let request = self.sessions.get(&round2.session);
        if let (Some(pairs), Some(request)) = (points, request)
            && let Some(own) = round2.signers.iter_mut().find(|signer| signer.node == me)
        {
            let other = Commitments { pairs, ..own.clone() };
            *own = other.signed(node.identity(), &node.cluster(), request);
            return round2;
        }
        if self.draw.chance(300) {
            // More signers than the key has holders.
            let again = round2.signers.clone();
            (0..60).for_each(|_| round2.signers.extend(again.iter().cloned()));
        } else {
            round2.signers.pop();
        }
        round2
    }

    /// A package of one round for nonces that are used, in another session; or with other commitments, or one signer less.
    pub(super) fn twist_one_round(&mut self, mut one: OneRound) -> OneRound {
        match self.draw.below(4) {
            0 => {
                let session = SigningSession::from_bytes(self.draw.bytes());
                one.round1 = Arc::new(Round1 { session, ..Round1::clone(&one.round1) });
            }
            1 => one.round1 = Arc::new(self.twist_round1(Round1::clone(&one.round1))),
            2 => {
                let mut signers = Vec::clone(&one.signers);
                let pairs = signers.first().map(|signer| signer.pairs.clone());
                if let (Some(pairs), Some(last)) = (pairs, signers.last_mut()) {
                    last.pairs = pairs;
                }
                one.signers = Arc::new(signers);
            }
            _ => {
                let mut signers = Vec::clone(&one.signers);
                signers.pop();
                one.signers = Arc::new(signers);
            }
        }
        one
    }

    pub(super) fn twist_answer(&mut self, node: &Node, answer: WorkAnswer) -> WorkAnswer {
        let choice = self.draw.below(4);
        let lie = |code| WorkAnswer::Refused(Refusal::new(code, "because I say so"));
        match (answer, choice) {
            (WorkAnswer::Commitments(_) | WorkAnswer::Shares(_), 0) => lie(ErrorCode::PermissionDenied),
            (WorkAnswer::Commitments(commitments), _) => {
                WorkAnswer::Commitments(self.twist_commitments(node, commitments, choice))
            }
            (WorkAnswer::Shares(shares), _) => WorkAnswer::Shares(self.twist_shares(node, shares, choice)),
            (WorkAnswer::Lot(batch), _) => WorkAnswer::Lot(self.twist_batch(node, batch, choice)),
            (other, _) => other,
        }
    }

    fn twist_commitments(&mut self, node: &Node, mut commitments: Commitments, choice: u64) -> Commitments {
        match choice {
            1 => commitments.pairs.iter_mut().for_each(|pair| pair.hiding = [0xff; 32]),
            2 => commitments.first_sequence = self.draw.below(100),
            _ => commitments.pairs.clear(),
        }
        match self.sessions.get(&commitments.session) {
            Some(request) => commitments.signed(node.identity(), &node.cluster(), request),
            None => commitments,
        }
    }

    fn twist_shares(&mut self, node: &Node, mut shares: Shares, choice: u64) -> Shares {
        let first = shares.shares.first_mut();
        match (choice, first) {
            (1, Some([low, ..])) => *low ^= 1,
            (2, Some(share)) => *share = [0xff; 32],
            _ => shares.package = Digest::from_bytes(self.draw.bytes()),
        }
        match self.sessions.get(&shares.session) {
            Some(request) if self.draw.chance(800) => shares.signed(node.identity(), &node.cluster(), request),
            _ => shares,
        }
    }

    /// Nonces that cannot be used, or that it does not have; well signed.
    fn twist_batch(&mut self, node: &Node, mut batch: Lot, choice: u64) -> Lot {
        match choice {
            0 => batch.first_sequence = u64::MAX,
            1 => batch.pairs.iter_mut().for_each(|pair| pair.0.hiding = [0xff; 32]),
            2 => batch.first_sequence = batch.first_sequence.saturating_add(1000),
            _ => {
                let first = batch.pairs.first().copied();
                first.into_iter().for_each(|first| batch.pairs.fill(first));
            }
        }
        // What is signed is everything between the version of the format and the signature.
        let bytes = encode(&batch);
        let payload = bytes.get(1..bytes.len() - 64).unwrap_or_default();
        batch.signature = node.identity().sign(Domain::Lot, &node.cluster(), payload);
        batch
    }

    pub(super) fn twist_reply(&mut self, reply: Reply) -> Reply {
        match reply {
            Reply::Signed { mut signatures, mut certificate } => {
                if self.draw.chance(500) {
                    certificate.core.public_key = self.draw.bytes();
                } else if let Some([first, ..]) = signatures.first_mut() {
                    *first ^= 1;
                }
                Reply::Signed { signatures, certificate }
            }
            Reply::Created { mut certificate, report } => {
                certificate.core.public_key = self.draw.bytes();
                Reply::Created { certificate, report }
            }
            Reply::Committed { index, outcome, report: Some(mut report) } => {
                // It says more than anybody confirmed.
                report.enforced = Enforced::Byzantine;
                if self.draw.chance(500) {
                    report.positions.truncate(1);
                }
                Reply::Committed { index, outcome, report: Some(report) }
            }
            other @ (Reply::Committed { .. } | Reply::Refused(_)) => other,
        }
    }
}
