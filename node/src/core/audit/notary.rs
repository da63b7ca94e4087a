//! Obtains signatures of the log key over checkpoints, events and revocation lists, and cosigns checkpoints.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand_core::RngCore as _;
use symbolon_protocol::audit::Statement;
use symbolon_protocol::audit::note::{Checkpoint, Note, NoteSignature, VerifierKey, origin};
use symbolon_protocol::audit::question::Signed;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::events::Place;
use symbolon_protocol::history::root_of;
use symbolon_protocol::id::{NodeId, RequestId};
use symbolon_protocol::identity::{PublicKey, Signature};
use symbolon_protocol::peer::{WorkAnswer, WorkCall};
use symbolon_protocol::request::{Action, MessageDigest, Purpose, RequestBody, SignedRequest, VersionSelector};
use symbolon_protocol::wire::Bytes;

use super::history::History;
use crate::core::consensus::Consensus;
use crate::core::consensus::members::Members;
use crate::core::consensus::peers::Peers;
use crate::core::consensus::replica::Replica;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::Holder;
use crate::core::holder::coordinator::SigningCoordinator;
use crate::core::lock;
use crate::core::types::{Platform, Surroundings};
use crate::store::Store;

/// How long an event may wait for the signature of the cluster.
const EVENT: Duration = Duration::from_secs(3);
/// So long events go without it after it could not be had, milliseconds: each would wait in vain.
const UNSIGNED_MS: u64 = 60_000;
/// How long enough holders may take to apply what a checkpoint is to reach.
const REACH: Duration = Duration::from_secs(3);
/// Between two looks at how far they are.
const LOOK: Duration = Duration::from_millis(50);
/// A request of this node is valid so long before and after it is made, milliseconds: clocks differ.
const VALID_MS: u64 = 60_000;

/// Until when events go without the signature of the cluster, boot time in milliseconds.
#[derive(Debug, Default)]
pub(super) struct Unsigned(AtomicU64);

impl Unsigned {
    fn begin(&self, now_ms: u64) {
        self.0.store(now_ms.saturating_add(UNSIGNED_MS), Ordering::Relaxed);
    }
    fn is_over(&self, now_ms: u64) -> bool {
        now_ms >= self.0.load(Ordering::Relaxed)
    }
}

/// Coordinates the signing of audit statements.
pub(crate) struct Notary<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    coordinator: Arc<SigningCoordinator<P>>,
    history: Arc<History<P>>,
    /// Held while a checkpoint is signed: one serves all who wait.
    making: tokio::sync::Mutex<()>,
    /// Held while a checkpoint is compared with the newest one, and stored.
    taking: Mutex<()>,
    unsigned: Unsigned,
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
            making: tokio::sync::Mutex::default(),
            taking: Mutex::default(),
            unsigned: Unsigned::default(),
        })
    }

    pub(super) fn signed(&self, note: &Note) -> Result<Signed, Refusal> {
        Ok(Signed { note: note.to_string(), certificate: self.history.log_certificate()? })
    }

    /// Has the holders of the log key sign a statement.
    pub(super) async fn sign_statement(&self, statement: Statement) -> Result<Note, Refusal> {
        let (certificate, text) = (self.history.log_certificate()?, self.history.text_of(statement)?);
        let mut id = [0; 16];
        self.cx.surroundings.rng().fill_bytes(&mut id);
        let body = RequestBody {
            cluster: self.cx.cluster,
            client: self.cx.identity.public(),
            request_id: RequestId::from_bytes(id),
            not_before_ms: self.cx.now_ms().saturating_sub(VALID_MS),
            expires_ms: self.cx.now_ms().saturating_add(VALID_MS),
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
        let verifier = VerifierKey::of_log(&self.cx.cluster, PublicKey::from_bytes(&signed.core.public_key)?);
        let lines = signed.signatures.into_iter().map(|bytes| verifier.line(&Signature::from_bytes(bytes)));
        Ok(Note { text, signatures: lines.collect() })
    }

    /// Has the cluster say what it tells of an entry: the document of the event, and the signature of the log key.
    ///
    /// # Errors
    /// `not_found` without a log key or such an event, and why its holders do not sign.
    pub(super) async fn sign_event(&self, index: u64) -> Result<(String, Signature), Refusal> {
        self.await_holders(index.saturating_add(1)).await?;
        let Note { text, signatures } = self.sign_statement(Statement::Event { index }).await?;
        let bytes = signatures.first().and_then(|line| line.bytes.as_slice().try_into().ok());
        let signature = bytes.map(Signature::from_bytes);
        Ok((text, signature.ok_or_else(|| Refusal::new(ErrorCode::Internal, "a statement without a signature"))?))
    }

    /// The signature of the cluster over the document of an event, as far as it can be had soon; of findings there is none.
    pub(crate) async fn event_signature(&self, place: Place, document: &str) -> Option<Signature> {
        let unsigned = &self.unsigned;
        if place.node.is_some() || !self.history.has_log_key() || !unsigned.is_over(self.cx.boot_ms()) {
            return None;
        }
        let why = match P::timeout(EVENT, self.sign_event(place.index)).await {
            Ok(Ok((text, signature))) if text == document => return Some(signature),
            Ok(Ok(_)) => "the event text has changed".to_owned(),
            Ok(Err(refusal)) => {
                // What is not found is this event alone.
                if refusal.code != ErrorCode::NotFound {
                    unsigned.begin(self.cx.boot_ms());
                }
                refusal.to_string()
            }
            Err(_) => {
                unsigned.begin(self.cx.boot_ms());
                "signing timed out".to_owned()
            }
        };
        tracing::info!(index = place.index, why, "sending event without the cluster signature");
        None
    }

    /// The newest checkpoint that this node took.
    fn newest_checkpoint(&self) -> Result<Option<(Checkpoint, Note)>, Refusal> {
        let note = self.history.records().checkpoint().or_stop(&self.cx)?;
        note.map(|note| Ok((note.text.parse()?, note))).transpose()
    }

    /// A checkpoint of at least this size: the newest one, or one that is made now.
    ///
    /// # Errors
    /// `not_found` without a log key, and why its holders do not sign.
    pub(super) async fn checkpoint_of(&self, size: u64) -> Result<(Checkpoint, Note), Refusal> {
        let _making = self.making.lock().await;
        let (newest, key) = (self.newest_checkpoint()?, self.history.log_certificate()?.core.public_key);
        let key = VerifierKey::of_log(&self.cx.cluster, PublicKey::from_bytes(&key)?);
        let signed = newest.as_ref().map_or(0, |(newest, _)| newest.size);
        // After a rotation of the log key the same history needs another signature.
        let is_good = |(newest, note): &(Checkpoint, Note)| newest.size >= size && note.signed_by(&key).is_some();
        if let Some(good) = newest.filter(is_good) {
            return Ok(good);
        }
        let size = self.await_holders(size.max(signed)).await?;
        let note = self.sign_statement(Statement::Checkpoint { size }).await?;
        let note = self.collect_cosignatures(note).await?;
        Ok((note.text.parse()?, note))
    }

    /// The largest size that this node and as many holders as it takes have reached, once that is enough.
    async fn await_holders(&self, wanted: u64) -> Result<u64, Refusal> {
        let core = self.history.log_certificate()?.core;
        let reached = || {
            let own = self.replica.applied_index().unwrap_or(0);
            let applied = |node: &NodeId| match self.peers.last_report(*node) {
                _ if *node == self.cx.me => own,
                Some(heard) => heard.status.applied_index,
                None => 0,
            };
            let mut holders: Vec<u64> = core.holders.iter().map(applied).collect();
            holders.sort_unstable_by(|a, b| b.cmp(a));
            holders.get(core.threshold.get() - 1).copied().unwrap_or(0).min(own).saturating_add(1)
        };
        let wait = async {
            loop {
                let enough = reached();
                if enough >= wanted {
                    return enough;
                }
                P::sleep(LOOK).await;
            }
        };
        P::timeout(REACH, wait).await.map_err(|_| {
            let message = "too few holders of the key that signs the history have applied the entry yet";
            Refusal::new(ErrorCode::BelowThreshold, message)
        })
    }

    /// Sends a checkpoint to all members, and then once more with the cosignatures of those who answered.
    async fn collect_cosignatures(&self, mut note: Note) -> Result<Note, Refusal> {
        let own = self.cosign(&note.to_string()).await?;
        note.signatures.push(own);
        let others = self.members.others();
        let ask = |node: NodeId, note: String| async move {
            let call = WorkCall::Cosign(note);
            match self.peers.call(node, &call, self.cx.timing.call).await {
                Ok(WorkAnswer::Cosigned(line)) => line.parse::<NoteSignature>().ok(),
                _ => None,
            }
        };
        let text = note.to_string();
        let lines = futures::future::join_all(others.iter().map(|node| ask(*node, text.clone()))).await;
        note.signatures.extend(lines.into_iter().flatten());
        let note = self.merge_checkpoint(note)?;
        let text = note.to_string();
        futures::future::join_all(others.iter().map(|node| ask(*node, text.clone()))).await;
        Ok(note)
    }

    /// Takes a checkpoint that the log signed and that this node's own history has, durable before it is cosigned.
    ///
    /// # Errors
    /// `peer_misbehaved` when it is not signed or of another history, `not_fresh` when this node is not so far, `wrong_state` when it
    /// took a larger one.
    pub(crate) async fn cosign(&self, note: &str) -> Result<NoteSignature, Refusal> {
        let note: Note = note.parse()?;
        // Each line costs a look, so there is one for each key.
        let keys: BTreeSet<_> = note.signatures.iter().map(|line| (&line.name, line.id)).collect();
        if keys.len() < note.signatures.len() {
            return Err(Refusal::new(ErrorCode::PeerMisbehaved, "a checkpoint with two signatures of one key"));
        }
        let note = self.merge_checkpoint(note)?;
        self.cx.store.sync().await.or_stop(&self.cx)?;
        let (own, _) = self.cosigner(self.cx.me)?;
        let line = note.signatures.into_iter().find(|line| (&line.name, line.id) == (&own.name, own.id()));
        line.ok_or_else(|| Refusal::new(ErrorCode::Internal, "a checkpoint was kept without a cosignature"))
    }

    /// Keeps a checkpoint with every signature that verifies, this node's own among them.
    fn merge_checkpoint(&self, mut note: Note) -> Result<Note, Refusal> {
        let checkpoint: Checkpoint = note.text.parse()?;
        let log = PublicKey::from_bytes(&self.history.log_certificate()?.core.public_key)?;
        let log = VerifierKey::of_log(&self.cx.cluster, log);
        if checkpoint.origin != origin(&self.cx.cluster) || note.signed_by(&log).is_none() {
            return Err(Refusal::new(ErrorCode::PeerMisbehaved, "a checkpoint that the key of the log did not sign"));
        }
        match root_of(&self.cx.tables(), checkpoint.size).or_stop(&self.cx)? {
            Some(own) if own == checkpoint.root => {}
            Some(own) => {
                let size = checkpoint.size;
                tracing::error!(size, signed = %checkpoint.root, %own, "signed checkpoint does not match the local history");
                return Err(Refusal::new(
                    ErrorCode::PeerMisbehaved,
                    "a checkpoint of another history than this node's",
                ));
            }
            None => {
                let message =
                    format!("{} has not applied {} entries yet", self.members.name_of(self.cx.me), checkpoint.size);
                return Err(Refusal::new(ErrorCode::NotFresh, message));
            }
        }
        let _taking = lock(&self.taking);
        if let Some((newest, known)) = self.newest_checkpoint()? {
            if newest.size > checkpoint.size {
                return Err(Refusal::new(ErrorCode::WrongState, "a larger checkpoint was taken before"));
            }
            if known.text == note.text {
                note.signatures.extend(known.signatures);
            }
        }
        note = self.with_valid_signatures(note, &log)?;
        self.history.records().set_checkpoint(&note).or_stop(&self.cx)?;
        Ok(note)
    }

    /// The line of the log, then one of each member that cosigned.
    fn with_valid_signatures(&self, note: Note, log: &VerifierKey) -> Result<Note, Refusal> {
        let (own, _) = self.cosigner(self.cx.me)?;
        let mut keys = vec![log.clone()];
        for node in self.members.current().members.keys() {
            keys.push(self.cosigner(*node)?.0);
        }
        let (mut signatures, mut seen) = (Vec::new(), BTreeSet::new());
        for key in &keys {
            for line in note.signatures.iter().filter(|line| (&line.name, line.id) == (&key.name, key.id())) {
                let alone = Note { text: note.text.clone(), signatures: vec![line.clone()] };
                if !seen.contains(&key.name) && alone.signed_by(key).is_some() {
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

    /// The key with which a member cosigns, and its name.
    fn cosigner(&self, node: NodeId) -> Result<(VerifierKey, String), Refusal> {
        let key = self.members.key_of(node);
        let key = key.ok_or_else(|| Refusal::new(ErrorCode::NotFound, format!("node {node} is no member")))?;
        let name = self.members.name_of(node);
        Ok((VerifierKey::of_member(&self.cx.cluster, &name, key), name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_failure_events_go_without_the_signature_for_a_while() {
        let unsigned = Unsigned::default();
        assert!(unsigned.is_over(0), "nothing has failed yet");
        unsigned.begin(5);
        assert!(!unsigned.is_over(5) && !unsigned.is_over(4 + UNSIGNED_MS));
        assert!(unsigned.is_over(5 + UNSIGNED_MS));
    }
}
