//! What a holder releases stays within what it must count: one request for each id, the key's rate, and its usage limit.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_protocol::id::{BootId, Digest, KeyId, KeyVersion, NodeId, RequestId};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::request::KeyPolicy;

use super::{REQUEST_ONCE, Violation, WITHIN_RATE, WITHIN_USES, safety};
use crate::node::{Permitted, Released};

/// What one holder has released, over all its starts.
#[derive(Default)]
pub(super) struct Uses {
    requests: BTreeSet<Digest>,
    /// The expiry of the request that each id was last used for.
    ids: BTreeMap<(PublicKey, RequestId), u64>,
    /// Since when signatures were counted, and how many.
    rates: BTreeMap<(BootId, PublicKey, KeyId), (u64, u64)>,
    serials: BTreeMap<(KeyId, KeyVersion, u64), Digest>,
}

impl Uses {
    /// `state_ms` is the holder's state time. The clients never change a key's limits, so any `policy` of the key will do.
    pub(super) fn check(
        &mut self,
        node: NodeId,
        released: &Released,
        policy: &KeyPolicy,
        state_ms: u64,
    ) -> Result<(), Violation> {
        let Permitted { key, version, client } = released.permitted;
        let request = released.verified.digest();
        let body = released.verified.body();
        let now_ms = released.now_ms;
        let count = released.messages.len() as u64;
        if let Some(limit) = policy.uses {
            for serial in (0..count).map(|at| released.session.serial().saturating_add(at)) {
                if serial >= limit || *self.serials.entry((key, version, serial)).or_insert(request) != request {
                    let what =
                        format!("node {node} accepted serial {serial} of key {key}: reused, or not below {limit}");
                    return Err(safety(WITHIN_USES, what));
                }
            }
        }
        if !self.requests.insert(request) {
            return Ok(());
        }
        // An id is free again once state time has passed the expiry of its request.
        if self.ids.insert((client, body.request_id), body.expires_ms).is_some_and(|expires_ms| state_ms < expires_ms) {
            let what = format!("node {node} released shares for two requests with the id {}", body.request_id);
            return Err(safety(REQUEST_ONCE, what));
        }
        if let Some(rate) = policy.rate.map(u64::from) {
            let (since_ms, total) = self.rates.entry((released.boot, client, key)).or_insert((u64::MAX, 0));
            *since_ms = body.not_before_ms.min(*since_ms);
            *total += count;
            // A full bucket, and what has flowed in since the first of these requests became valid.
            if *total > rate + (now_ms.saturating_sub(*since_ms) * rate).div_ceil(60_000) {
                let what = format!("node {node} gave one client {total} shares of key {key}, at {rate} a minute");
                return Err(safety(WITHIN_RATE, what));
            }
        }
        Ok(())
    }
}
