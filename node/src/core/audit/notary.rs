//! Obtains signatures of the log key over checkpoints, events and revocation lists, and cosigns checkpoints.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use symbolon_protocol::audit::Statement;
use symbolon_protocol::audit::note::{Checkpoint, Note, NoteSignature, VerifierKey, origin};
use symbolon_protocol::audit::question::Signed;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::events::Place;
use symbolon_protocol::history::root_of;
use symbolon_protocol::id::{NodeId, RequestId};
use symbolon_protocol::identity::{PublicKey, Signature};
use symbolon_protocol::peer::{WorkAnswer, WorkCall};
use symbolon_protocol::request::{Action, MessageDigest, Purpose, RequestBody, SignedRequest, VersionSelector};
use symbolon_protocol::wire::Bytes;

use super::history::History;
use crate::core::consensus::{Consensus, Members, Peers, Replica};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::Holder;
use crate::core::holder::coordinator::SigningCoordinator;
use crate::core::lock;
use crate::core::types::Platform;
use crate::store::Store;

const EVENT_TIMEOUT: Duration = Duration::from_secs(3);
/// After a failure, events go unsigned for this long, so that they do not each wait for the timeout.
const BACKOFF_MS: u64 = 60_000;
/// How long to wait for a threshold of holders to apply an entry.
const APPLY_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// This node's own requests are valid this long before and after now, to allow for clock skew.
const VALIDITY_MS: u64 = 60_000;

/// The boot time, in milliseconds, until which events go unsigned.
#[derive(Debug, Default)]
struct Backoff(AtomicU64);

impl Backoff {
    fn begin(&self, now_ms: u64) {
        self.0.store(now_ms.saturating_add(BACKOFF_MS), Ordering::Relaxed);
    }

    fn is_over(&self, now_ms: u64) -> bool {
        now_ms >= self.0.load(Ordering::Relaxed)
    }
}

pub(crate) struct Notary<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    coordinator: Arc<SigningCoordinator<P>>,
    history: Arc<History<P>>,
    /// Held while a checkpoint is signed, so that one signature serves all waiters.
    signing: tokio::sync::Mutex<()>,
    /// Held while a checkpoint is compared with the newest one, and stored.
    storing: Mutex<()>,
    backoff: Backoff,
}

impl<P: Platform> Notary<P> {
    pub(super) fn new(consensus: &Consensus<P>, holder: &Holder<P>, history: &Arc<History<P>>) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&consensus.cx),
            members: Arc::clone(&consensus.members),
            peers: Arc::clone(&consensus.peers),
            replica: Arc::clone(&consensus.replica),
            coordinator: Arc::clone(&holder.coordinator),
            history: Arc::clone(history),
            signing: tokio::sync::Mutex::default(),
            storing: Mutex::default(),
            backoff: Backoff::default(),
        })
    }

    /// A checkpoint of at least `size`: the newest one if it qualifies, otherwise a new one.
    pub(super) async fn checkpoint_of(&self, size: u64) -> Result<(Checkpoint, Note), Refusal> {
        let _signing = self.signing.lock().await;
        let newest = self.newest_checkpoint()?;
        let key = self.log_key(&self.history.log_certificate()?.core)?;
        let signed = newest.as_ref().map_or(0, |(newest, _)| newest.size);
        // After a rotation of the log key the same history needs another signature.
        let qualifies = |(newest, note): &(Checkpoint, Note)| newest.size >= size && note.signed_by(&key).is_some();
        if let Some(newest) = newest.filter(qualifies) {
            return Ok(newest);
        }
        let size = self.await_holders(size.max(signed)).await?;
        let note = self.sign_statement(Statement::Checkpoint { size }).await?;
        let note = self.collect_cosignatures(note).await?;
        Ok((note.text.parse()?, note))
    }

    /// Cosigns a checkpoint that the log key signed and that matches the local history. It is made durable first.
    pub(crate) async fn cosign(&self, note: &str) -> Result<NoteSignature, Refusal> {
        let note: Note = note.parse()?;
        // Verifying a signature is costly, so each key may have only one.
        let keys: BTreeSet<_> = note.signatures.iter().map(|line| (&line.name, line.id)).collect();
        if keys.len() < note.signatures.len() {
            return Err(Refusal::new(ErrorCode::PeerMisbehaved, "the checkpoint has two signatures from one key"));
        }
        let note = self.merge_checkpoint(note)?;
        self.cx.store.sync().await.or_stop(&self.cx)?;
        let own = self.member_key(self.cx.me)?;
        let line = note.signatures.into_iter().find(|line| (&line.name, line.id) == (&own.name, own.id()));
        line.ok_or_else(|| Refusal::new(ErrorCode::Internal, "a checkpoint was kept without a cosignature"))
    }

    /// The log key's signature over an event, if it can be had quickly. A node's own findings are never signed.
    pub(crate) async fn event_signature(&self, place: Place, document: &str) -> Option<Signature> {
        if place.node.is_some() || !self.history.has_log_key() || !self.backoff.is_over(self.cx.boot_ms()) {
            return None;
        }
        let (why, back_off) = match P::timeout(EVENT_TIMEOUT, self.sign_event(place.index)).await {
            Ok(Ok((text, signature))) if text == document => return Some(signature),
            Ok(Ok(_)) => ("the event text has changed".to_owned(), false),
            // `not_found` concerns only this event.
            Ok(Err(refusal)) => (refusal.to_string(), refusal.code != ErrorCode::NotFound),
            Err(_) => ("signing timed out".to_owned(), true),
        };
        if back_off {
            self.backoff.begin(self.cx.boot_ms());
        }
        tracing::info!(index = place.index, why, "sending event without the cluster signature");
        None
    }

    /// The event document of an entry, and the log key's signature over it.
    pub(super) async fn sign_event(&self, index: u64) -> Result<(String, Signature), Refusal> {
        self.await_holders(index.saturating_add(1)).await?;
        let Note { text, signatures } = self.sign_statement(Statement::Event { index }).await?;
        let bytes = signatures.first().and_then(|line| line.bytes.as_slice().try_into().ok());
        let signature = bytes.map(Signature::from_bytes);
        Ok((text, signature.ok_or_else(|| Refusal::new(ErrorCode::Internal, "the log key returned no signature"))?))
    }

    /// Coordinates a signature of the log key over a statement.
    pub(super) async fn sign_statement(&self, statement: Statement) -> Result<Note, Refusal> {
        let certificate = self.history.log_certificate()?;
        let text = self.history.text_of(statement)?;
        let body = RequestBody {
            cluster: self.cx.cluster,
            client: self.cx.identity.public(),
            request_id: RequestId::from_bytes(self.cx.new_nonce()),
            not_before_ms: self.cx.now_ms().saturating_sub(VALIDITY_MS),
            expires_ms: self.cx.now_ms().saturating_add(VALIDITY_MS),
            action: Action::Sign,
            key: Some(certificate.core.key),
            version: VersionSelector::Active,
            purpose: Purpose::Checkpoint,
            payload_type: "raw".to_owned(),
            context: statement.context(),
            messages: vec![MessageDigest::of(text.as_bytes())],
        };
        let request = SignedRequest::sign(&body, &self.cx.identity);
        let signed = self.coordinator.coordinate_own(request, vec![Bytes(text.clone().into_bytes())]).await?;
        let verifier = self.log_key(&signed.core)?;
        let lines = signed.signatures.into_iter().map(|bytes| verifier.line(&Signature::from_bytes(bytes)));
        Ok(Note { text, signatures: lines.collect() })
    }

    pub(super) fn signed(&self, note: &Note) -> Result<Signed, Refusal> {
        Ok(Signed { note: note.to_string(), certificate: self.history.log_certificate()? })
    }

    fn newest_checkpoint(&self) -> Result<Option<(Checkpoint, Note)>, Refusal> {
        let note = self.history.records().checkpoint().or_stop(&self.cx)?;
        note.map(|note| Ok((note.text.parse()?, note))).transpose()
    }

    /// Waits until this node and a threshold of holders have `wanted` entries, and returns the size that they all have.
    async fn await_holders(&self, wanted: u64) -> Result<u64, Refusal> {
        let core = self.history.log_certificate()?.core;
        let reached = || {
            let own = self.replica.applied_index().unwrap_or(0);
            let reported = |node| self.peers.last_report(node).map_or(0, |report| report.status.applied_index);
            let applied = |node: &NodeId| if *node == self.cx.me { own } else { reported(*node) };
            let mut holders: Vec<u64> = core.holders.iter().map(applied).collect();
            holders.sort_unstable_by(|a, b| b.cmp(a));
            holders.get(core.threshold.get() - 1).copied().unwrap_or(0).min(own).saturating_add(1)
        };
        let wait = async {
            while reached() < wanted {
                P::sleep(POLL_INTERVAL).await;
            }
            reached()
        };
        P::timeout(APPLY_TIMEOUT, wait).await.map_err(|_| {
            let message = "too few holders of the key that signs the history have applied the entry yet";
            Refusal::new(ErrorCode::BelowThreshold, message)
        })
    }

    /// Asks all members to cosign a checkpoint, then sends them the collected cosignatures.
    async fn collect_cosignatures(&self, mut note: Note) -> Result<Note, Refusal> {
        let own = self.cosign(&note.to_string()).await?;
        note.signatures.push(own);
        let others = self.members.others();
        let cosignatures = self.broadcast(&others, &note).await;
        note.signatures.extend(cosignatures);
        let note = self.merge_checkpoint(note)?;
        self.broadcast(&others, &note).await;
        Ok(note)
    }

    async fn broadcast(&self, nodes: &[NodeId], note: &Note) -> Vec<NoteSignature> {
        let call = WorkCall::Cosign(note.to_string());
        let answers = join_all(nodes.iter().map(|node| self.peers.call(*node, &call, self.cx.timing.call))).await;
        let cosignature = |answer| if let Ok(WorkAnswer::Cosigned(line)) = answer { line.parse().ok() } else { None };
        answers.into_iter().filter_map(cosignature).collect()
    }

    /// Validates a checkpoint and stores it with all valid signatures, including this node's.
    fn merge_checkpoint(&self, mut note: Note) -> Result<Note, Refusal> {
        let checkpoint: Checkpoint = note.text.parse()?;
        let size = checkpoint.size;
        let log = self.log_key(&self.history.log_certificate()?.core)?;
        if checkpoint.origin != origin(&self.cx.cluster) || note.signed_by(&log).is_none() {
            return Err(Refusal::new(ErrorCode::PeerMisbehaved, "the checkpoint is not signed by the log key"));
        }
        let Some(own) = root_of(&self.cx.tables(), size).or_stop(&self.cx)? else {
            let message = format!("{} has not applied {size} entries yet", self.members.name_of(self.cx.me));
            return Err(Refusal::new(ErrorCode::NotFresh, message));
        };
        if own != checkpoint.root {
            tracing::error!(size, signed = %checkpoint.root, %own, "signed checkpoint does not match the local history");
            return Err(Refusal::new(ErrorCode::PeerMisbehaved, "the checkpoint does not match this node's history"));
        }
        let _storing = lock(&self.storing);
        if let Some((newest, known)) = self.newest_checkpoint()? {
            if newest.size > size {
                return Err(Refusal::new(ErrorCode::WrongState, "a larger checkpoint has already been accepted"));
            }
            if known.text == note.text {
                note.signatures.extend(known.signatures);
            }
        }
        note = self.with_valid_signatures(note, &log)?;
        self.history.records().set_checkpoint(&note).or_stop(&self.cx)?;
        Ok(note)
    }

    /// Keeps the log key's signature, then one cosignature per member, adding this node's if it is missing.
    fn with_valid_signatures(&self, note: Note, log: &VerifierKey) -> Result<Note, Refusal> {
        let own = self.member_key(self.cx.me)?;
        let mut keys = vec![log.clone()];
        for node in self.members.current().members.keys() {
            keys.push(self.member_key(*node)?);
        }
        let mut signatures = Vec::new();
        let mut seen = BTreeSet::new();
        for key in &keys {
            for line in note.signatures.iter().filter(|line| (&line.name, line.id) == (&key.name, key.id())) {
                let single = Note { text: note.text.clone(), signatures: vec![line.clone()] };
                if !seen.contains(&key.name) && single.signed_by(key).is_some() {
                    seen.insert(key.name.clone());
                    signatures.push(line.clone());
                }
            }
        }
        if !seen.contains(&own.name) {
            signatures.push(own.cosign(&self.cx.identity, self.cx.now_s(), &note.text));
        }
        Ok(Note { text: note.text, signatures })
    }

    fn log_key(&self, core: &CertificateCore) -> Result<VerifierKey, Refusal> {
        Ok(VerifierKey::of_log(&self.cx.cluster, PublicKey::from_bytes(&core.public_key)?))
    }

    fn member_key(&self, node: NodeId) -> Result<VerifierKey, Refusal> {
        let unknown = || Refusal::new(ErrorCode::NotFound, format!("node {node} is not a member"));
        let key = self.members.key_of(node).ok_or_else(unknown)?;
        Ok(VerifierKey::of_member(&self.cx.cluster, &self.members.name_of(node), key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_lasts_for_its_period() {
        let backoff = Backoff::default();
        assert!(backoff.is_over(0), "nothing has failed yet");
        backoff.begin(5);
        assert!(!backoff.is_over(5) && !backoff.is_over(4 + BACKOFF_MS));
        assert!(backoff.is_over(5 + BACKOFF_MS));
    }
}
