//! What auditors are answered.

use openraft::type_config::TypeConfigExt as _;
use symbolon_protocol::audit::event::{Event, Filter, Wanted};
use symbolon_protocol::audit::proof::{Proven, Shown};
use symbolon_protocol::audit::question::{
    CheckpointAnswer, EventAnswer, Examined, ExportPage, LogLine, LogPage, Page, PlaceAnswer, ProofAnswer, Question,
    RevocationsAnswer, Target, UsageLine, UsagePage,
};
use symbolon_protocol::audit::{Record, Statement};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::history::{consistency, path, root_of};
use symbolon_protocol::id::{Digest, KeyId, Name, RequestId};
use symbolon_protocol::request::{Action, SignedRequest};
use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::state::anchors::anchors;
use symbolon_protocol::state::{decide_right, records, revocations};
use symbolon_protocol::table::read;
use symbolon_protocol::wire::{Bytes, encode};

use crate::core::Core;
use crate::core::types::{NodeTypes, Surroundings, Transport};
use crate::store::Store;

/// Records that are looked at for one page.
const LOOKED_AT: usize = 10_000;
/// All records on one page, bytes.
const PAGE_BYTES: usize = 1 << 20;
/// Entries are not quite in the order of their times: a search backwards goes on for so long, milliseconds.
const OUT_OF_ORDER_MS: u64 = 600_000;
/// A revocation list is signed anew after so long, seconds, if nothing was revoked since.
const REVOCATIONS_S: u64 = 30;

impl<C: NodeTypes, T: Transport, S: Store, E: Surroundings> Core<C, T, S, E> {
    /// Answers a question about the audit log, in its canonical form.
    ///
    /// # Errors
    /// `permission_denied`, `not_found`, or what the door says.
    pub async fn audit(&self, request: &SignedRequest) -> Result<Vec<u8>, Refusal> {
        let (verified, client) = self.admit_read(request).await?;
        decide_right(&self.tables(), &client, &verified).map_err(|e| self.fail(&e))??;
        let Action::Audit(question) = &verified.body().action else {
            return Err(Refusal::new(ErrorCode::InvalidArgument, "the request asks for something else than the call"));
        };
        let answer: Vec<u8> = match question {
            Question::Log { page, filter } => encode(&self.log_page(page, &self.wanted(filter)?)?),
            Question::Usage { page, filter } => encode(&self.usage_page(page, &self.wanted(filter)?)?),
            Question::Prove(target) => encode(&self.prove(target).await?),
            Question::Export { page, size } => encode(&self.export_page(page, *size)?),
            Question::Checkpoint { since } => encode(&self.newest_since(*since).await?),
            Question::Place { size } => encode(&self.place(*size)?),
            Question::Examine { after } => encode(&self.examine_aside(after.clone()).await?),
            Question::Revocations => encode(&self.revocation_list().await?),
            Question::Event { index } => {
                let (_, signature) = self.sign_event(*index).await?;
                encode(&EventAnswer { signature, certificate: self.log_certificate()? })
            }
        };
        Ok(answer)
    }

    /// A part of the examination, on another thread. Once more if a checkpoint may have replaced the tables under it.
    async fn examine_aside(&self, after: Bytes) -> Result<Examined, Refusal> {
        let part = || {
            let (core, after) = (self.clone(), after.clone());
            C::spawn_blocking(move || core.examine_part(&after))
        };
        let (before, mut examined) = (self.0.generation.of(None), part().await);
        if self.0.generation.of(None) != before {
            examined = part().await;
        }
        let examined = examined.map_err(|e| Refusal::new(ErrorCode::Internal, e.to_string()))?;
        examined.map_err(|e| Refusal::new(ErrorCode::StorageFailed, e.to_string()))
    }

    fn wanted(&self, filter: &Filter) -> Result<Wanted, Refusal> {
        filter.resolve(&self.tables()).map_err(|e| self.fail(&e))?
    }

    pub(super) fn history_size(&self) -> u64 {
        self.applied_index().map_or(0, |index| index.saturating_add(1))
    }

    fn record_at(&self, index: u64) -> Result<Option<Record>, Refusal> {
        self.0.audit.records.get(index).map_err(|e| self.fail(&e))
    }

    /// Names of the client and of the key of an event.
    fn names(&self, event: &Event) -> Result<(Option<Name>, Option<Name>), Refusal> {
        let client = match &event.client {
            Some(client) => records::client_of(&self.tables(), client).map_err(|e| self.fail(&e))?,
            None => None,
        };
        Ok((client.map(|client| client.name), self.key_name(event.key)?))
    }

    fn key_name(&self, key: Option<KeyId>) -> Result<Option<Name>, Refusal> {
        let record = key.map_or(Ok(None), |key| self.key_record(&key)).map_err(|e| self.fail(&e))?;
        Ok(record.map(|record| record.name))
    }

    fn log_page(&self, page: &Page, wanted: &Wanted) -> Result<LogPage, Refusal> {
        let size = self.history_size();
        let first = self.0.audit.records.kept_from().map_err(|e| self.fail(&e))?;
        let (mut lines, mut bytes) = (Vec::new(), 0);
        for (looked_at, index) in page.numbers(first, size).enumerate() {
            let full = lines.len() as u64 >= u64::from(page.limit) || bytes > PAGE_BYTES;
            if full || looked_at >= LOOKED_AT {
                return Ok(LogPage { lines, next: Some(index), size });
            }
            let Some(record) = self.record_at(index)? else { continue };
            let event = Event::of(&record);
            if wanted.takes(&event) {
                let (client, key) = self.names(&event)?;
                bytes += encode(&record).len();
                lines.push(LogLine { record, client, key });
            } else if page.down
                && event.time_ms.is_some_and(|time_ms| wanted.is_after(time_ms.saturating_add(OUT_OF_ORDER_MS)))
            {
                break;
            }
        }
        Ok(LogPage { lines, next: None, size })
    }

    fn usage_page(&self, page: &Page, wanted: &Wanted) -> Result<UsagePage, Refusal> {
        let (last, _) = self.0.usage.end();
        let (removed, _) = self.0.usage.removed().map_err(|e| self.fail(&e))?.end();
        let mut lines = Vec::new();
        for (looked_at, sequence) in page.numbers(removed.saturating_add(1), last.saturating_add(1)).enumerate() {
            if lines.len() as u64 >= u64::from(page.limit) || looked_at >= LOOKED_AT {
                return Ok(UsagePage { lines, next: Some(sequence), last });
            }
            let Some(record) = self.0.usage.record(sequence).map_err(|e| self.fail(&e))? else { continue };
            let (time_ms, body) = (record.time_ms, record.body());
            if page.down && wanted.is_after(time_ms) {
                break;
            }
            let key = record.used.map(|(key, _)| key).or(body.as_ref().and_then(|body| body.key));
            let client = body.as_ref().map(|body| &body.client);
            let is_wanted = wanted.is_at(time_ms) && wanted.takes_end(record.refused.is_some());
            if is_wanted && wanted.is_of(client) && wanted.is_about(key.as_ref()) {
                let name = self.key_name(key)?;
                let views = self.explain_views(vec![record])?;
                lines.extend(views.into_iter().map(|view| UsageLine { sequence, view, key: name.clone() }));
            }
        }
        Ok(UsagePage { lines, next: None, last })
    }

    /// A leaf as this node has it, with its path in the tree of a size.
    fn proven(&self, index: u64, size: u64) -> Result<Proven, Refusal> {
        let tables = self.tables();
        let found = path(&tables, index, size).map_err(|e| self.fail(&e))?;
        let leaf: Option<Digest> = read(&tables, &schema::tree(0, index)).map_err(|e| self.fail(&e))?;
        let (Some(path), Some(leaf)) = (found, leaf) else {
            return Err(Refusal::new(ErrorCode::NotFound, format!("a history of {size} entries has no entry {index}")));
        };
        let shown = self.record_at(index)?.map_or(Shown::Hash(leaf), Shown::Record);
        Ok(Proven { index, shown, path })
    }

    async fn prove(&self, target: &Target) -> Result<ProofAnswer, Refusal> {
        let (index, size) = match target {
            Target::Index(index) => (*index, self.history_size()),
            Target::Request(request) => (self.index_of(request)?, u64::MAX),
        };
        if index >= size {
            let message = format!("the history has no entry {index} yet: it has {size}");
            return Err(Refusal::new(ErrorCode::NotFound, message));
        }
        let (checkpoint, note) = self.checkpoint_of(index.saturating_add(1)).await?;
        Ok(ProofAnswer { proven: self.proven(index, checkpoint.size)?, signed: self.signed(&note)? })
    }

    fn index_of(&self, request: &RequestId) -> Result<u64, Refusal> {
        if let Some(index) = self.0.audit.records.index_of(request).map_err(|e| self.fail(&e))? {
            return Ok(index);
        }
        let used = !self.0.usage.explain(request).map_err(|e| self.fail(&e))?.is_empty();
        let message = if used {
            "a signature is in the usage logs of its holders, not in the history: `symbolon request explain` shows them"
        } else {
            "no entry of the history has this request, or its record is gone: name the index"
        };
        Err(Refusal::new(ErrorCode::NotFound, message))
    }

    fn export_page(&self, page: &Page, size: u64) -> Result<ExportPage, Refusal> {
        let (mut leaves, mut names, mut bytes) = (Vec::new(), Vec::new(), 0);
        for index in page.numbers(0, size.min(self.history_size())).take(usize::try_from(page.limit).unwrap_or(1)) {
            let proven = self.proven(index, size)?;
            bytes += encode(&proven).len();
            names.push(match &proven.shown {
                Shown::Record(record) => self.names(&Event::of(record))?,
                Shown::Hash(_) => (None, None),
            });
            leaves.push(proven);
            if bytes > PAGE_BYTES {
                break;
            }
        }
        Ok(ExportPage { leaves, names })
    }

    async fn newest_since(&self, since: u64) -> Result<CheckpointAnswer, Refusal> {
        // Anybody may ask. Who asks for what cannot be must not wait for it, in everybody's way.
        let (tables, own) = (self.tables(), self.history_size());
        if since > own {
            return Err(Refusal::new(ErrorCode::NotFound, format!("the history has {own} entries, not {since}")));
        }
        let (checkpoint, note) = self.checkpoint_of(since.max(1)).await?;
        let path = consistency(&tables, since, checkpoint.size).map_err(|e| self.fail(&e))?;
        let path = path.ok_or_else(|| Refusal::new(ErrorCode::NotFound, "the history was never so long"))?;
        Ok(CheckpointAnswer { signed: self.signed(&note)?, path })
    }

    fn place(&self, size: u64) -> Result<PlaceAnswer, Refusal> {
        let (tables, records) = (self.tables(), &self.0.audit.records);
        let answer = || {
            Ok(PlaceAnswer {
                node: self.0.me,
                size: self.history_size(),
                root: root_of(&tables, size)?,
                checkpoint: records.checkpoint()?.map(|note| note.to_string()),
                usage: self.0.usage.end().0,
                anchors: anchors(&tables)?.into_iter().collect(),
                gaps: records.gaps()?,
                kept_from: records.kept_from()?,
            })
        };
        answer().map_err(|e: symbolon_protocol::table::StoreFault| self.fail(&e))
    }

    async fn revocation_list(&self) -> Result<RevocationsAnswer, Refusal> {
        let mut last = self.0.audit.revocations.lock().await;
        let (now, tables) = (self.now_s(), self.tables());
        // One that says the same is as good, for a while.
        let lines = revocations::lines(&tables, u64::MAX).map_err(|e| self.fail(&e))?;
        if let Some((signed_s, answer)) = &*last
            && answer.lines == lines
            && answer.signed.certificate.core == self.log_certificate()?.core
            && now.abs_diff(*signed_s) < REVOCATIONS_S
        {
            return Ok(answer.clone());
        }
        let (checkpoint, _) = self.checkpoint_of(self.history_size()).await?;
        let note = self.sign_statement(Statement::Revocations { size: checkpoint.size, time_s: now }).await?;
        let lines = revocations::lines(&tables, checkpoint.size).map_err(|e| self.fail(&e))?;
        let answer = RevocationsAnswer { signed: self.signed(&note)?, lines };
        *last = Some((now, answer.clone()));
        Ok(answer)
    }
}
