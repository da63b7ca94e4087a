//! Applying the log, and making this node's own part of the replicated state true; after any crash it simply looks again.

use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::entry::{Entry, LogEntry, Payload};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::fresh::Placed;
use symbolon_protocol::history::root_at;
use symbolon_protocol::id::{KeyId, KeyVersion};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::limits;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{RequestBody, SignedRequest};
use symbolon_protocol::schema::replicated;
use symbolon_protocol::state::records::{self, VersionRecord};
use symbolon_protocol::state::{self, Applied, due_refreshes, running_operations};
use symbolon_protocol::table::{Overlay, StoreFault, Tables as _, read};
use symbolon_protocol::wire::{FORMAT_VERSION, Reader, Wire, decode, encode};

use super::{APPLIED, Env, Halt, Node, PROPOSE_MS, Reply, payload_digest};
use crate::bugs::Bug;
use crate::disk::{Batch, Column};
use crate::invariants::Known;

/// Operations that are looked at in one round.
const BATCH: usize = 256;
/// One of so many entries is applied by a node itself though it is known what it does.
const BY_ITSELF: u64 = 16;
/// Refreshes that are started in one round.
const REFRESHES: usize = 8;

impl Node {
    /// Applies the next entry: tables and position in one batch, which is not synced; a crash may take it back.
    ///
    /// What the entry does to the state that everybody has may be known: then only a part of the nodes finds it out for itself.
    pub(crate) fn apply(
        &mut self,
        env: &mut Env<'_>,
        index: u64,
        entry: LogEntry<'_>,
        known: Option<&Known>,
    ) -> Result<Applied, Halt> {
        let own_time = if env.has(Bug::OwnClock) { with_own_time(entry, env.now_ms) } else { None };
        let applied_entry = own_time.as_deref().map_or(entry, LogEntry::Normal);
        let by_itself = own_time.is_some() || (index + u64::from(self.me.get())).is_multiple_of(BY_ITSELF);
        let (applied, writes) = match known.filter(|known| !by_itself && self.is_before(index, known)) {
            Some(known) => (known.applied.clone(), known.writes.clone()),
            None => {
                let mut overlay = Overlay::new(self.disk.live(Column::State));
                let applied = state::apply(&mut overlay, &self.genesis, index, applied_entry)?;
                (applied, overlay.into_writes())
            }
        };
        let bytes = if let LogEntry::Normal(bytes) = applied_entry { bytes } else { &[] };
        let placed = Placed::of(&self.cluster, self.disk.live(Column::State), index, bytes, &applied.outcome, &writes)?;
        self.invalidate(env, &applied.outcome, &writes);
        let mut batch: Batch = writes.into_iter().map(|(key, value)| (Column::State, key, value)).collect();
        let position = (Column::Position, APPLIED.to_vec(), Some(encode(&index)));
        if env.has(Bug::PositionFirst) {
            self.disk.write(vec![position]);
        } else {
            batch.push(position);
        }
        self.disk.write(batch);
        self.applied = Some(index);
        placed.into_iter().for_each(|placed| self.remember_placed(placed));
        self.note_applied(env, index, entry, &applied.outcome)?;
        Ok(applied)
    }

    /// Whether the tables are those that an entry is known to follow: roots bind every entry and every outcome before it.
    fn is_before(&self, index: u64, known: &Known) -> bool {
        let root = index.checked_sub(1).and_then(|before| root_at(self.tables(), before).ok().flatten());
        root.is_some() && root == known.before
    }

    fn note_applied(
        &mut self,
        env: &mut Env<'_>,
        index: u64,
        entry: LogEntry<'_>,
        outcome: &Outcome,
    ) -> Result<(), Halt> {
        match outcome {
            Outcome::Noted
            | Outcome::Started
            | Outcome::Upgraded { .. }
            | Outcome::Advanced { .. }
            | Outcome::Refused(_) => {}
            Outcome::Activated { key, version, .. } => {
                self.dealing.review(*key, *version);
                self.frost.unload(None);
                if let (true, Some(certificate)) = (env.has(Bug::EraseAtCommit), self.certificate(key, *version)?) {
                    let below = Some(encode(&certificate.core.epoch));
                    self.dealing.false_rows.insert(replicated::erasure(self.me, key, *version), below);
                }
            }
            _ => self.frost.unload(None),
        }
        if let Some(payload) = payload_of(entry) {
            let digest = payload_digest(&payload);
            self.proposals.remove(&digest);
            for ticket in self.awaiting_commit.remove(&digest).unwrap_or_default() {
                self.answer_ordered(env, ticket, index, &payload, outcome)?;
            }
        }
        self.answer_waiting(env)
    }

    /// A client's request was applied.
    fn answer_ordered(
        &mut self,
        env: &mut Env<'_>,
        ticket: u64,
        index: u64,
        payload: &[u8],
        outcome: &Outcome,
    ) -> Result<(), Halt> {
        match outcome {
            Outcome::Refused(refusal) => env.reply(ticket, Reply::Refused(refusal.clone())),
            Outcome::Generating { key, version } => drop(self.waiting.insert(ticket, (*key, *version))),
            outcome => match decode(payload)? {
                Payload::Request(request) if is_withdrawal(&request) => {
                    self.enforce(env, ticket, index, &request, outcome.clone())?;
                }
                _ => env.reply(ticket, Reply::Committed { index, outcome: outcome.clone(), report: None }),
            },
        }
        Ok(())
    }

    /// Answers clients whose key version is certified, or failed.
    fn answer_waiting(&mut self, env: &mut Env<'_>) -> Result<(), Halt> {
        for (ticket, (key, version)) in self.waiting.clone() {
            if let Some(reply) = self.certified(&key, version)? {
                self.waiting.remove(&ticket);
                match reply {
                    Reply::Created { certificate, .. } if version > KeyVersion::FIRST => {
                        self.enforce_rotation(env, ticket, *certificate)?;
                    }
                    reply => env.reply(ticket, reply),
                }
            }
        }
        Ok(())
    }

    fn certified(&self, key: &KeyId, version: KeyVersion) -> Result<Option<Reply>, Halt> {
        let record: Option<VersionRecord> = read(self.tables(), &replicated::version(key, version))?;
        let Some(record) = record else { return Ok(None) };
        if record.state == KeyState::Failed {
            let refusal = Refusal::new(ErrorCode::GenerationFailed, "the generation failed");
            return Ok(Some(Reply::Refused(refusal)));
        }
        let certificate = records::shown_certificate(self.tables(), key, &record)?;
        let voters = self.genesis.voters().len();
        let complete = certificate.filter(|certificate| certificate.is_complete(voters));
        Ok(complete.map(|certificate| Reply::Created { certificate: Box::new(certificate), report: None }))
    }

    /// The certificate of a version as it is shown to clients.
    pub(super) fn shown_certificate(&self, key: &KeyId, version: KeyVersion) -> Result<Option<KeyCertificate>, Halt> {
        let record: Option<VersionRecord> = read(self.tables(), &replicated::version(key, version))?;
        let Some(record) = record else { return Ok(None) };
        Ok(records::shown_certificate(self.tables(), key, &record)?)
    }

    /// The certificate of the epoch of a version that signs, as far as it is there.
    pub(super) fn certificate(&self, key: &KeyId, version: KeyVersion) -> Result<Option<KeyCertificate>, Halt> {
        let record: Option<VersionRecord> = read(self.tables(), &replicated::version(key, version))?;
        let Some(record) = record else { return Ok(None) };
        Ok(records::certificate(self.tables(), key, &record)?)
    }

    /// Looks at the state and does what is this node's to do.
    pub(crate) fn reconcile(&mut self, env: &mut Env<'_>) -> Result<(), Halt> {
        self.join_attempts(env)?;
        self.reconcile_shares(env)?;
        if env.leads {
            self.lead(env)?;
        }
        Ok(())
    }

    /// Reviews every version once, at the start.
    pub(super) fn survey(&mut self) -> Result<(), Halt> {
        for (row, _) in self.tables().scan(replicated::VERSIONS, b"", usize::MAX)? {
            let (key, version) =
                Wire::take(&mut Reader::new(row.get(replicated::VERSIONS.len()..).unwrap_or_default()))?;
            self.dealing.review(key, version);
        }
        Ok(())
    }

    /// The leader starts refreshes that are due, expires attempts and advances the replicated clock.
    fn lead(&mut self, env: &mut Env<'_>) -> Result<(), Halt> {
        for (key, version) in due_refreshes(self.tables(), env.now_ms, REFRESHES)? {
            self.propose(env, &Payload::Refresh { key, version }, PROPOSE_MS);
        }
        let cluster = records::cluster(self.tables())?;
        for operation in running_operations(self.tables(), BATCH)? {
            if env.now_ms > operation.deadline_ms {
                let epoch = operation.ceremony.epoch;
                let operation = operation.ceremony.operation;
                self.propose(env, &Payload::Expire { operation, epoch }, PROPOSE_MS);
            }
        }
        let waits = [replicated::DESTRUCTIONS, replicated::REFRESHES].iter().try_fold(false, |waits, prefix| {
            Ok::<bool, StoreFault>(waits || !self.tables().scan(prefix, b"", 1)?.is_empty())
        })?;
        let age_ms = if waits { 1_000 } else { limits::TICK_MS };
        if cluster.started && env.now_ms.saturating_sub(cluster.time_ms) >= age_ms {
            self.propose(env, &Payload::Tick, PROPOSE_MS);
        }
        Ok(())
    }
}

/// Whether a request withdraws a permission.
fn is_withdrawal(request: &SignedRequest) -> bool {
    decode::<RequestBody>(&request.body.0).is_ok_and(|body| body.action.takes_away())
}

/// The payload of an entry, in its stand-alone encoding: what follows the time.
fn payload_of(entry: LogEntry<'_>) -> Option<Vec<u8>> {
    let LogEntry::Normal(bytes) = entry else { return None };
    let payload = bytes.get(9..)?;
    Some([&[FORMAT_VERSION][..], payload].concat())
}

/// Only for a planted bug: the entry with another time.
fn with_own_time(entry: LogEntry<'_>, time_ms: u64) -> Option<Vec<u8>> {
    let LogEntry::Normal(bytes) = entry else { return None };
    let Entry { payload, .. } = decode(bytes).ok()?;
    Some(encode(&Entry { time_ms, payload }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_payload_follows_the_time() {
        let payload = Payload::Tick;
        let entry = encode(&Entry { time_ms: 77, payload: payload.clone() });
        assert_eq!(payload_of(LogEntry::Normal(&entry)), Some(encode(&payload)));
        assert_eq!(payload_of(LogEntry::Blank), None);
    }
}
