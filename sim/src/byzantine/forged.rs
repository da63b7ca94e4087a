//! Requests that nobody with the right made.

use std::collections::BTreeMap;

use symbolon_protocol::entry::Payload;
use symbolon_protocol::id::{Name, RequestId};
use symbolon_protocol::peer::WorkCall;
use symbolon_protocol::request::{Action, Grant, Purpose, RequestBody, Role, SignedRequest, VersionSelector};
use symbolon_protocol::state::records;
use symbolon_protocol::wire::{decode, encode};

use super::Byzantine;
use crate::disk::Column;
use crate::node::{Frame, Node};

/// How long a forged request is valid before and after now, milliseconds.
const LIFETIME_MS: u64 = 60_000;

impl Byzantine {
    /// A notice of a withdrawal that nobody with the right asked for.
    pub(super) fn forged_notice(&mut self, node: &Node, frame: &Frame) -> Option<Frame> {
        let round1 = match decode(&frame.bytes) {
            Ok(WorkCall::SignRound1(round1)) => round1,
            Ok(WorkCall::SignOneRound(one)) => one.round1,
            _ => return None,
        };
        let body: RequestBody = decode(&round1.request.body.0).ok()?;
        let mut body = RequestBody { request_id: RequestId::from_bytes(self.draw.bytes()), ..body };
        body.action = if self.draw.chance(500) {
            Action::SuspendKey
        } else {
            Action::RevokeKey { reason: "because I say so".to_owned() }
        };
        body.messages.clear();
        // In its own name, which nobody registered, or in that of the client, whose signature it lacks.
        if self.draw.chance(500) {
            body.client = node.identity().public();
        }
        let request = SignedRequest::sign(&body, node.identity());
        Some(Frame { call: 0, answer: false, bytes: encode(&WorkCall::Withdrawn(request)) })
    }

    /// A request to let a thief in, in the name of an administrator or in its own.
    pub(super) fn forged_order(&mut self, node: &Node) -> Vec<u8> {
        let own = node.identity().public();
        let administrator = node.genesis().administrators.values().next().copied();
        let action = match Name::new("thief") {
            Ok(name) => Action::AddClient { name, key: own, grant: Grant { role: Role::Signer, keys: "*".to_owned() } },
            Err(_) => Action::SuspendKey,
        };
        let now_ms = records::cluster(node.disk().live(Column::State)).map_or(0, |cluster| cluster.time_ms);
        let body = RequestBody {
            cluster: node.cluster(),
            client: administrator.filter(|_| self.draw.chance(500) || self.stolen.is_some()).unwrap_or(own),
            request_id: RequestId::from_bytes(self.draw.bytes()),
            not_before_ms: now_ms.saturating_sub(LIFETIME_MS),
            expires_ms: now_ms + LIFETIME_MS,
            action,
            key: None,
            version: VersionSelector::Active,
            purpose: Purpose::Sign,
            payload_type: "raw".to_owned(),
            context: BTreeMap::new(),
            messages: Vec::new(),
        };
        encode(&Payload::Request(SignedRequest::sign(&body, self.stolen.as_ref().unwrap_or(node.identity()))))
    }
}
