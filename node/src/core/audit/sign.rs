//! Checkpoints: signed by holders of the log key, each by its own tables, and cosigned by every member. So are events, by the holders.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::type_config::TypeConfigExt as _;
use rand_core::RngCore as _;
use symbolon_protocol::audit::Statement;
use symbolon_protocol::audit::note::{Checkpoint, Note, NoteSignature, VerifierKey, origin};
use symbolon_protocol::audit::question::Signed;
use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::events::Place;
use symbolon_protocol::history::root_of;
use symbolon_protocol::id::{NodeId, RequestId};
use symbolon_protocol::identity::{PublicKey, Signature};
use symbolon_protocol::limits;
use symbolon_protocol::peer::{WorkAnswer, WorkCall};
use symbolon_protocol::request::{Action, MessageDigest, Purpose, RequestBody, SignedRequest, VersionSelector};
use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::state::log_key::{LOG_KEY, log_key};
use symbolon_protocol::state::records::{self, VersionRecord};
use symbolon_protocol::state::revocations;
use symbolon_protocol::table::read;
use symbolon_protocol::wire::Bytes;

use crate::core::types::{NodeTypes, Surroundings, Transport};
use crate::core::{Core, lock};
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

fn peer_misbehaved(message: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::PeerMisbehaved, message)
}

impl<C: NodeTypes, T: Transport, S: Store, E: Surroundings> Core<C, T, S, E> {
    /// Decides, as a holder of the log key, whether this node stands for what a request names: only for what its own tables say,
    /// and only as long as they continue what it signed before. Requests for other keys pass.
    ///
    /// # Errors
    /// `not_fresh` when this node is not so far, `peer_misbehaved` when its tables say something else, `not_found` for an event that it
    /// does not know or tells in other words.
    pub(crate) fn vouch(&self, body: &RequestBody) -> Result<(), Refusal> {
        if body.purpose != Purpose::Checkpoint {
            return Ok(());
        }
        let statement = Statement::from_context(&body.context)?;
        let text = self.text_of(statement)?;
        let is_own = body.messages == [MessageDigest::of(text.as_bytes())];
        match statement {
            // Another release may have other words, and a client that was removed has no name any more: that is no other history.
            Statement::Event { index } if !is_own => {
                let message = format!("{} tells of entry {index} in other words", self.name_of(self.0.me));
                Err(Refusal::new(ErrorCode::NotFound, message))
            }
            _ if !is_own => {
                tracing::error!(client = %body.client, ?statement, "member requested a signature over another history");
                Err(peer_misbehaved("what is to be signed is not what this node's history says"))
            }
            Statement::Event { .. } => Ok(()),
            Statement::Checkpoint { .. } => self.continue_signed(&text.parse()?),
            Statement::Revocations { size, time_s } => self.check_date(size, time_s),
        }
    }

    /// Whether a revocation list is as new as it says: an old one with the date of today would hide what was revoked since.
    fn check_date(&self, size: u64, time_s: u64) -> Result<(), Refusal> {
        let refuse = |message: &str| Err(Refusal::new(ErrorCode::NotFresh, message));
        if time_s.abs_diff(self.now_s()) > limits::REVOCATIONS_S {
            return refuse("the clocks of the nodes differ too much for a list with a date");
        }
        let since_ms = time_s.saturating_sub(limits::REVOCATIONS_S).saturating_mul(1_000);
        if revocations::lacks(&self.tables(), size, since_ms).map_err(|e| self.fail(&e))? {
            return refuse("the list lacks what was revoked before its date");
        }
        Ok(())
    }

    /// What a statement says by this node's own history.
    fn text_of(&self, statement: Statement) -> Result<String, Refusal> {
        let text = statement.text(&self.0.cluster, &self.tables(), |index| self.first_record(index));
        text.map_err(|e| self.fail(&e))?.ok_or_else(|| {
            let (me, size) = (self.name_of(self.0.me), statement.size());
            if self.history_size() < size {
                return Refusal::new(ErrorCode::NotFresh, format!("{me} has not applied {size} entries yet"));
            }
            Refusal::new(ErrorCode::NotFound, format!("{me} knows of no event that the last of {size} entries makes"))
        })
    }

    /// Whether this node's history still continues the largest checkpoint that it signed. The new one is remembered, and durable with
    /// the usage record, before a share leaves.
    fn continue_signed(&self, new: &Checkpoint) -> Result<(), Refusal> {
        let records = &self.0.audit.records;
        let _taking = lock(&self.0.audit.taking);
        let tables = self.tables();
        let continues = records.continue_signed((new.size, new.root), |size| root_of(&tables, size));
        if continues.map_err(|e| self.fail(&e))? {
            return Ok(());
        }
        tracing::error!(
            size = new.size,
            "local history does not extend what this node signed: its tables were replaced"
        );
        let message = format!("{} signs no history: its own does not continue", self.name_of(self.0.me));
        Err(Refusal::new(ErrorCode::Quarantined, message))
    }

    pub(super) fn now_s(&self) -> u64 {
        self.now_ms() / 1_000
    }

    /// The certificate of the log key.
    ///
    /// # Errors
    /// `not_found` while there is no such key.
    pub(super) fn log_certificate(&self) -> Result<KeyCertificate, Refusal> {
        let tables = self.tables();
        let read_it = || {
            let Some(key) = log_key(&tables)? else { return Ok(None) };
            let Some(number) = key.current else { return Ok(None) };
            let version: Option<VersionRecord> = read(&tables, &schema::version(&key.id, number))?;
            version.map_or(Ok(None), |version| records::shown_certificate(&tables, &key.id, &version))
        };
        let certificate = read_it().map_err(|e| self.fail(&e))?;
        certificate.ok_or_else(|| {
            let message = "the history is not signed yet: an administrator makes its key with `symbolon audit init`";
            Refusal::new(ErrorCode::NotFound, message)
        })
    }

    pub(super) fn signed(&self, note: &Note) -> Result<Signed, Refusal> {
        Ok(Signed { note: note.to_string(), certificate: self.log_certificate()? })
    }

    /// Has the holders of the log key sign a statement.
    pub(super) async fn sign_statement(&self, statement: Statement) -> Result<Note, Refusal> {
        let (certificate, text) = (self.log_certificate()?, self.text_of(statement)?);
        let mut id = [0; 16];
        self.0.surroundings.rng().fill_bytes(&mut id);
        let body = RequestBody {
            cluster: self.0.cluster,
            client: self.0.identity.public(),
            request_id: RequestId::from_bytes(id),
            not_before_ms: self.now_ms().saturating_sub(VALID_MS),
            expires_ms: self.now_ms().saturating_add(VALID_MS),
            action: Action::Sign,
            key: Some(certificate.core.key),
            version: VersionSelector::Active,
            purpose: Purpose::Checkpoint,
            payload_type: "raw".to_owned(),
            context: statement.context(),
            messages: vec![MessageDigest::of(text.as_bytes())],
        };
        let request = SignedRequest::sign(&body, &self.0.identity);
        let signed = self.coordinate_own(request, vec![Bytes(text.clone().into_bytes())]).await?;
        let verifier = VerifierKey::of_log(&self.0.cluster, PublicKey::from_bytes(&signed.core.public_key)?);
        let lines = signed.signatures.into_iter().map(|bytes| verifier.line(&Signature::from_bytes(bytes)));
        Ok(Note { text, signatures: lines.collect() })
    }

    /// Has the cluster say what it tells of an entry: the document of the event, and the signature of the log key.
    ///
    /// # Errors
    /// `not_found` without a log key or such an event, and why its holders do not sign.
    pub(super) async fn sign_event(&self, index: u64) -> Result<(String, Signature), Refusal> {
        self.reached_by_enough(index.saturating_add(1)).await?;
        let Note { text, signatures } = self.sign_statement(Statement::Event { index }).await?;
        let bytes = signatures.first().and_then(|line| line.bytes.as_slice().try_into().ok());
        let signature = bytes.map(Signature::from_bytes);
        Ok((text, signature.ok_or_else(|| Refusal::new(ErrorCode::Internal, "a statement without a signature"))?))
    }

    /// The signature of the cluster over the document of an event, as far as it can be had soon; of findings there is none.
    pub async fn signature_of_cluster(&self, place: Place, document: &str) -> Option<Signature> {
        let unsigned = &self.0.audit.unsigned;
        if place.node.is_some() || !self.has_log_key() || !unsigned.is_over(self.boot_ms()) {
            return None;
        }
        let why = match C::timeout(EVENT, self.sign_event(place.index)).await {
            Ok(Ok((text, signature))) if text == document => return Some(signature),
            Ok(Ok(_)) => "the event text has changed".to_owned(),
            Ok(Err(refusal)) => {
                // What is not found is this event alone.
                if refusal.code != ErrorCode::NotFound {
                    unsigned.begin(self.boot_ms());
                }
                refusal.to_string()
            }
            Err(_) => {
                unsigned.begin(self.boot_ms());
                "signing timed out".to_owned()
            }
        };
        tracing::info!(index = place.index, why, "sending event without the cluster signature");
        None
    }

    /// The newest checkpoint that this node took.
    pub(super) fn newest_checkpoint(&self) -> Result<Option<(Checkpoint, Note)>, Refusal> {
        let note = self.0.audit.records.checkpoint().map_err(|e| self.fail(&e))?;
        note.map(|note| Ok((note.text.parse()?, note))).transpose()
    }

    /// A checkpoint of at least this size: the newest one, or one that is made now.
    ///
    /// # Errors
    /// `not_found` without a log key, and why its holders do not sign.
    pub(super) async fn checkpoint_of(&self, size: u64) -> Result<(Checkpoint, Note), Refusal> {
        let _making = self.0.audit.making.lock().await;
        let (newest, key) = (self.newest_checkpoint()?, self.log_certificate()?.core.public_key);
        let key = VerifierKey::of_log(&self.0.cluster, PublicKey::from_bytes(&key)?);
        let signed = newest.as_ref().map_or(0, |(newest, _)| newest.size);
        // After a rotation of the log key the same history needs another signature.
        let is_good = |(newest, note): &(Checkpoint, Note)| newest.size >= size && note.signed_by(&key).is_some();
        if let Some(good) = newest.filter(is_good) {
            return Ok(good);
        }
        let size = self.reached_by_enough(size.max(signed)).await?;
        let note = self.sign_statement(Statement::Checkpoint { size }).await?;
        let note = self.have_cosigned(note).await?;
        Ok((note.text.parse()?, note))
    }

    /// The largest size that this node and as many holders as it takes have reached, once that is enough.
    async fn reached_by_enough(&self, wanted: u64) -> Result<u64, Refusal> {
        let core = self.log_certificate()?.core;
        let reached = || {
            let own = self.applied_index().unwrap_or(0);
            let heard = lock(&self.0.heard);
            let applied = |node: &NodeId| match heard.get(node) {
                _ if *node == self.0.me => own,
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
                C::sleep(LOOK).await;
            }
        };
        C::timeout(REACH, wait).await.map_err(|_| {
            let message = "too few holders of the key that signs the history have applied the entry yet";
            Refusal::new(ErrorCode::BelowThreshold, message)
        })
    }

    /// Sends a checkpoint to all members, and then once more with the cosignatures of those who answered.
    async fn have_cosigned(&self, mut note: Note) -> Result<Note, Refusal> {
        let own = self.take_checkpoint(&note.to_string()).await?;
        note.signatures.push(own);
        let others = self.others();
        let ask = |node: NodeId, note: String| async move {
            let call = WorkCall::Cosign(note);
            match self.call_work(node, &call, self.0.timing.call).await {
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
    pub(crate) async fn take_checkpoint(&self, note: &str) -> Result<NoteSignature, Refusal> {
        let note: Note = note.parse()?;
        // Each line costs a look, so there is one for each key.
        let keys: BTreeSet<_> = note.signatures.iter().map(|line| (&line.name, line.id)).collect();
        if keys.len() < note.signatures.len() {
            return Err(peer_misbehaved("a checkpoint with two signatures of one key"));
        }
        let note = self.merge_checkpoint(note)?;
        self.0.store.sync().await.map_err(|e| self.fail(&e))?;
        let (own, _) = self.cosigner(self.0.me)?;
        let line = note.signatures.into_iter().find(|line| (&line.name, line.id) == (&own.name, own.id()));
        line.ok_or_else(|| Refusal::new(ErrorCode::Internal, "a checkpoint was kept without a cosignature"))
    }

    /// Keeps a checkpoint with every signature that verifies, this node's own among them.
    fn merge_checkpoint(&self, mut note: Note) -> Result<Note, Refusal> {
        let checkpoint: Checkpoint = note.text.parse()?;
        let log = PublicKey::from_bytes(&self.log_certificate()?.core.public_key)?;
        let log = VerifierKey::of_log(&self.0.cluster, log);
        if checkpoint.origin != origin(&self.0.cluster) || note.signed_by(&log).is_none() {
            return Err(peer_misbehaved("a checkpoint that the key of the log did not sign"));
        }
        match root_of(&self.tables(), checkpoint.size).map_err(|e| self.fail(&e))? {
            Some(own) if own == checkpoint.root => {}
            Some(own) => {
                let size = checkpoint.size;
                tracing::error!(size, signed = %checkpoint.root, %own, "signed checkpoint does not match the local history");
                return Err(peer_misbehaved("a checkpoint of another history than this node's"));
            }
            None => {
                let message = format!("{} has not applied {} entries yet", self.name_of(self.0.me), checkpoint.size);
                return Err(Refusal::new(ErrorCode::NotFresh, message));
            }
        }
        let _taking = lock(&self.0.audit.taking);
        if let Some((newest, known)) = self.newest_checkpoint()? {
            if newest.size > checkpoint.size {
                return Err(Refusal::new(ErrorCode::WrongState, "a larger checkpoint was taken before"));
            }
            if known.text == note.text {
                note.signatures.extend(known.signatures);
            }
        }
        note = self.with_good_lines(note, &log)?;
        self.0.audit.records.set_checkpoint(&note).map_err(|e| self.fail(&e))?;
        Ok(note)
    }

    /// The line of the log, then one of each member that cosigned.
    fn with_good_lines(&self, note: Note, log: &VerifierKey) -> Result<Note, Refusal> {
        let (own, _) = self.cosigner(self.0.me)?;
        let mut keys = vec![log.clone()];
        for node in self.membership().members.keys() {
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
            signatures.push(own.cosign(&self.0.identity, self.now_s(), &note.text));
        }
        Ok(Note { text: note.text, signatures })
    }

    /// The key with which a member cosigns, and its name.
    pub(super) fn cosigner(&self, node: NodeId) -> Result<(VerifierKey, String), Refusal> {
        let key = self.member_key(node);
        let key = key.ok_or_else(|| Refusal::new(ErrorCode::NotFound, format!("node {node} is no member")))?;
        let name = self.name_of(node);
        Ok((VerifierKey::of_member(&self.0.cluster, &name, key), name))
    }

    /// Whether the log has a key.
    pub(super) fn has_log_key(&self) -> bool {
        self.log_certificate().is_ok_and(|certificate| certificate.core.name.as_str() == LOG_KEY)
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
