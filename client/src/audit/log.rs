//! The log key, records, checkpoints and proofs.

use symbolon_protocol::audit::event::Filter;
use symbolon_protocol::audit::note::{Checkpoint, Note, VerifierKey, origin};
use symbolon_protocol::audit::proof::{ConsistencyFile, InclusionFile, Shown};
use symbolon_protocol::audit::question::{
    CheckpointAnswer, ExportPage, LogPage, Page, ProofAnswer, Question, Signed, Target, UsagePage,
};
use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{Name, Threshold};
use symbolon_protocol::internal::strict::votes_line;
use symbolon_protocol::request::Action;
use symbolon_protocol::state::log_key::{LOG_KEY, least_threshold};
use symbolon_protocol::wire::Wire;
use symbolon_rpc::v1;

use crate::base::error::Error;
use crate::keys::create::generation::{Created, NewKey};
use crate::keys::create::roster::PlanOptions;
use crate::transport::client::Client;
use crate::transport::link::Link;
use crate::transport::link::rpc::Audit;
use crate::trust::Basis;
use crate::trust::{Trust, bad, read};

/// A checkpoint whose signature was checked.
#[derive(Debug, Clone)]
pub struct SignedCheckpoint {
    /// Size and root of the history.
    pub checkpoint: Checkpoint,
    /// The checkpoint as a signed note.
    pub note: Note,
    /// The log key that verified the note.
    pub key: VerifierKey,
}

impl Trust {
    /// The key of the log: certified under the one name that only this key has.
    pub(crate) fn check_log_key(&self, certificate: &KeyCertificate) -> Result<VerifierKey, Refusal> {
        let core = &certificate.core;
        let name = log_key_name()?;
        // The log key is on the curve, and is also verified offline.
        let certified = self.check_on(Basis::Signatures, certificate, &core.key, &name, core.version)?;
        let certified = certified.ed25519().ok_or_else(|| bad("shows a log key that is no Ed25519 key"))?;
        if !self.is_strict() {
            self.note_served(&core.key, core.version);
        }
        Ok(VerifierKey::of_log(&self.cluster(), certified.public_key))
    }

    /// Checks that the key of the log signed a note.
    pub(crate) fn check_note(&self, signed: &Signed) -> Result<(Note, VerifierKey), Refusal> {
        let key = self.check_log_key(&signed.certificate)?;
        let note: Note =
            signed.note.parse().map_err(|error| bad(format!("answers with an invalid signed note: {error}")))?;
        match note.signed_by(&key) {
            Some(_) => Ok((note, key)),
            None => Err(bad("answers with a note that the log key did not sign")),
        }
    }

    /// Checks that the log key signed a note, and that the note is a checkpoint of this cluster's log.
    pub(crate) fn check_checkpoint(&self, signed: &Signed) -> Result<SignedCheckpoint, Refusal> {
        let (note, key) = self.check_note(signed)?;
        let checkpoint: Checkpoint =
            note.text.parse().map_err(|error| bad(format!("returned a note that is not a checkpoint: {error}")))?;
        if checkpoint.origin == origin(&self.cluster()) {
            Ok(SignedCheckpoint { checkpoint, note, key })
        } else {
            Err(bad("answers with the checkpoint of another log"))
        }
    }
}

/// # The audit log
impl Client {
    /// Creates the log key, which signs the history. Its threshold is the lowest allowed, unless the options name a
    /// higher one.
    ///
    /// # Errors
    /// As [`Client::create_key`]: `already_exists` when there is one.
    pub async fn create_log_key(&self, options: &PlanOptions) -> Result<Created, Error> {
        let name = log_key_name()?;
        let mut plan = self.plan(&name, &PlanOptions { threshold: None, ..options.clone() }).await?;
        let holders = plan.roster.len();
        let threshold = options.threshold.unwrap_or_else(|| least_threshold(holders));
        plan.threshold = Threshold::new(threshold, holders).ok_or_else(|| {
            let message = format!("threshold {threshold} does not fit {holders} holders");
            Error::new(ErrorCode::InvalidArgument, message)
        })?;
        self.create_key(&name, NewKey::new(plan)).await.map_err(|error| match error.code() {
            ErrorCode::RosterUnreachable => {
                error.with_hint("bring the named nodes back, or use `symbolon key create audit-log --allow-degraded`")
            }
            _ => error,
        })
    }

    /// Asks any node about the audit log.
    pub(crate) async fn ask_audit<A: Wire, T>(
        &self,
        question: Question,
        check: impl Fn(A) -> Result<T, Refusal> + Send + Sync,
    ) -> Result<T, Error> {
        let prepared = self.prepare(Action::Audit(question))?;
        let checked = |reply: v1::AuditReply| check(read("answer about the audit log", &reply.answer)?);
        Ok(self.read_one(Audit, prepared, checked).await?.for_display())
    }

    /// Asks one node about its own part of the audit log.
    pub(crate) async fn ask_audit_at<A: Wire>(&self, link: &Link, question: Question) -> Result<A, Error> {
        let prepared = self.prepare(Action::Audit(question))?;
        let reply = self.ask_at(link, Audit, &prepared, self.deadline()).await;
        let answer = reply.and_then(|reply| read("answer about the audit log", &reply.for_check().answer));
        answer.map_err(|refusal| Error::from(refusal).of_request(prepared.id))
    }

    /// A page of records of the history, according to one node. [`Client::prove`] proves one of them.
    ///
    /// # Errors
    /// `not_found` for a name that does not exist, and the [general errors](Client#the-error-table) of a read.
    pub async fn audit_log(&self, page: Page, filter: &Filter) -> Result<LogPage, Error> {
        self.ask_audit(Question::Log { page, filter: filter.clone() }, Ok).await
    }

    /// A page of one node's usage log: who asked it to use which key, and what it decided.
    ///
    /// # Errors
    /// `not_found` without such a node or an endpoint of it, `unreachable` if an endpoint that may be its own is down,
    /// and the errors of any read.
    pub async fn usage_log(&self, node: &Name, page: Page, filter: &Filter) -> Result<UsagePage, Error> {
        let (id, member) = self.find_member(node).await?;
        // `audit follow` polls this, and any other link would reconnect each time.
        let link = self.find_endpoint(id, &member).await.ok_or_else(|| self.no_endpoint(&member))?;
        self.ask_audit_at(&link, Question::Usage { page, filter: filter.clone() }).await
    }

    /// The newest checkpoint, with a consistency proof from the older checkpoint `since`.
    ///
    /// # Errors
    /// `not_found` while the log has no key, `bad_certificate` when it does not continue the older one, and the
    /// [general errors](Client#the-error-table) of a read.
    pub async fn checkpoint(&self, since: Option<&Checkpoint>) -> Result<(SignedCheckpoint, ConsistencyFile), Error> {
        self.checkpoint_from(since.map_or(0, |since| since.size), since).await
    }

    /// The newest checkpoint, with a consistency proof from a tree size, for a witness that knows the root at that size.
    /// Only the checkpoint's signature is checked here.
    ///
    /// # Errors
    /// As [`Client::checkpoint`].
    pub async fn checkpoint_since_size(&self, size: u64) -> Result<(SignedCheckpoint, ConsistencyFile), Error> {
        self.checkpoint_from(size, None).await
    }

    async fn checkpoint_from(
        &self,
        old: u64,
        since: Option<&Checkpoint>,
    ) -> Result<(SignedCheckpoint, ConsistencyFile), Error> {
        let check = |answer: CheckpointAnswer| {
            let signed = self.trust().check_checkpoint(&answer.signed)?;
            let file = ConsistencyFile { old, path: answer.path, checkpoint: signed.note.clone() };
            match since {
                Some(since) if !file.continues(since, &signed.checkpoint) => {
                    Err(bad("returned a history that does not extend the one seen earlier"))
                }
                _ => Ok((signed, file)),
            }
        };
        let (mut signed, mut file) = self.ask_audit(Question::Checkpoint { since: old }, check).await?;
        self.add_votes(&mut signed.note, &signed.checkpoint).await?;
        file.checkpoint = signed.note.clone();
        Ok((signed, file))
    }

    /// In a strict cluster, has a majority of the voters vouch for a checkpoint, since the log key is on the curve.
    async fn add_votes(&self, note: &mut Note, checkpoint: &Checkpoint) -> Result<(), Error> {
        if self.trust().is_strict() {
            self.list_members().await?;
        }
        let proof = self.prove_history(checkpoint.size, checkpoint.root).await?;
        let line = proof.map(|proof| votes_line(checkpoint, &proof.votes));
        note.signatures.retain(|other| line.as_ref().is_none_or(|line| other.name != line.name));
        note.signatures.extend(line);
        Ok(())
    }

    /// Fetches and verifies the inclusion proof of an entry.
    ///
    /// # Errors
    /// `not_found` without such an entry or while the log has no key, and the [general errors](Client#the-error-table)
    /// of a read.
    pub async fn prove(&self, target: Target) -> Result<(InclusionFile, VerifierKey), Error> {
        let check = |answer: ProofAnswer| {
            let ProofAnswer { proven, signed } = answer;
            let SignedCheckpoint { checkpoint, note, key } = self.trust().check_checkpoint(&signed)?;
            let is_meant = match (&target, &proven.shown) {
                (Target::Index(index), _) => proven.index == *index,
                (Target::Request(request), Shown::Record(record)) => record.request_id() == Some(*request),
                (Target::Request(_), Shown::Hash(_)) => false,
            };
            if is_meant && proven.is_in(&checkpoint) {
                Ok((InclusionFile { proven, checkpoint: note }, key, checkpoint))
            } else {
                Err(bad("answers with no proof, or with a proof of another entry"))
            }
        };
        let (mut file, key, checkpoint) = self.ask_audit(Question::Prove(target), check).await?;
        self.add_votes(&mut file.checkpoint, &checkpoint).await?;
        Ok((file, key))
    }

    /// Fetches consecutive entries from an index on, and verifies the inclusion proof of each under a checkpoint.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn export(&self, under: &Checkpoint, from: u64, limit: u32) -> Result<ExportPage, Error> {
        let check = |page: ExportPage| {
            let in_row = (from..).zip(&page.leaves).all(|(index, leaf)| leaf.index == index && leaf.is_in(under));
            if in_row && page.names.len() == page.leaves.len() && !page.leaves.is_empty() {
                Ok(page)
            } else {
                Err(bad("answers with entries that do not match the checkpoint"))
            }
        };
        let page = Page { from, down: false, limit };
        self.ask_audit(Question::Export { page, size: under.size }, check).await
    }
}

/// The name of the log key.
fn log_key_name() -> Result<Name, Refusal> {
    Ok(Name::new(LOG_KEY)?)
}
