//! Answers auditors' queries.

use std::sync::Arc;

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
use symbolon_protocol::request::RequestBody;
use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::state::anchors::anchors;
use symbolon_protocol::state::view::ExplainView;
use symbolon_protocol::state::{records, revocations};
use symbolon_protocol::table::{StoreFault, read};
use symbolon_protocol::usage::UsageRecord;
use symbolon_protocol::wire::{Bytes, decode, encode};

use super::Auditing;
use super::examine::Examiner;
use super::history::History;
use super::notary::Notary;
use crate::core::consensus::Consensus;
use crate::core::consensus::replica::Replica;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::Holder;
use crate::core::holder::recorder::UsageRecorder;
use crate::core::holder::shares::ShareStore;
use crate::core::types::Platform;

/// Records that are looked at for one page.
const LOOKED_AT: usize = 10_000;
/// All records on one page, bytes.
const PAGE_BYTES: usize = 1 << 20;
/// Entries are not quite in the order of their times: a search backwards goes on for so long, milliseconds.
const OUT_OF_ORDER_MS: u64 = 600_000;
/// A revocation list is signed anew after so long, seconds, if nothing was revoked since.
const REVOCATIONS_S: u64 = 30;

/// Reads and proves the history and the usage log, for clients that are already authorised.
pub(crate) struct AuditQueries<P: Platform> {
    cx: Arc<NodeContext<P>>,
    replica: Arc<Replica<P>>,
    usage: Arc<UsageRecorder<P>>,
    shares: Arc<ShareStore<P>>,
    history: Arc<History<P>>,
    notary: Arc<Notary<P>>,
    auditing: Auditing,
    /// The last signed revocation list, with its time in seconds since 1970.
    revocations: tokio::sync::Mutex<Option<(u64, RevocationsAnswer)>>,
}

impl<P: Platform> AuditQueries<P> {
    pub(super) fn new(
        consensus: &Consensus<P>,
        holder: &Holder<P>,
        history: &Arc<History<P>>,
        notary: &Arc<Notary<P>>,
        auditing: Auditing,
    ) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&consensus.cx),
            replica: Arc::clone(&consensus.replica),
            usage: Arc::clone(&holder.usage),
            shares: Arc::clone(&holder.shares),
            history: Arc::clone(history),
            notary: Arc::clone(notary),
            auditing,
            revocations: tokio::sync::Mutex::default(),
        })
    }

    /// The canonical answer to a query.
    pub(crate) async fn answer(self: &Arc<Self>, question: &Question) -> Result<Vec<u8>, Refusal> {
        let answer: Vec<u8> = match question {
            Question::Log { page, filter } => encode(&self.log_page(page, &self.wanted(filter)?)?),
            Question::Usage { page, filter } => encode(&self.usage_page(page, &self.wanted(filter)?)?),
            Question::Prove(target) => encode(&self.prove(target).await?),
            Question::Export { page, size } => encode(&self.export_page(page, *size)?),
            Question::Checkpoint { since } => encode(&self.newest_since(*since).await?),
            Question::Place { size } => encode(&self.place(*size)?),
            Question::Examine { after } => encode(&self.examine(after.clone()).await?),
            Question::Revocations => encode(&self.revocation_list().await?),
            Question::Event { index } => {
                let (_, signature) = self.notary.sign_event(*index).await?;
                encode(&EventAnswer { signature, certificate: self.history.log_certificate()? })
            }
        };
        Ok(answer)
    }

    /// A part of the examination, on another thread. Once more if a checkpoint may have replaced the tables under it.
    async fn examine(self: &Arc<Self>, after: Bytes) -> Result<Examined, Refusal> {
        let part = || {
            let (this, after) = (Arc::clone(self), after.clone());
            P::spawn_blocking(move || this.examine_part(&after))
        };
        let (before, mut examined) = (self.cx.generation.of(None), part().await);
        if self.cx.generation.of(None) != before {
            examined = part().await;
        }
        let examined = examined.map_err(|e| Refusal::new(ErrorCode::Internal, e.to_string()))?;
        examined.map_err(|e| Refusal::new(ErrorCode::StorageFailed, e.to_string()))
    }

    fn wanted(&self, filter: &Filter) -> Result<Wanted, Refusal> {
        filter.resolve(&self.cx.tables()).or_stop(&self.cx)?
    }

    fn record_at(&self, index: u64) -> Result<Option<Record>, Refusal> {
        self.history.records().get(index).or_stop(&self.cx)
    }

    /// Names of the client and of the key of an event.
    fn names(&self, event: &Event) -> Result<(Option<Name>, Option<Name>), Refusal> {
        let client = match &event.client {
            Some(client) => records::client_of(&self.cx.tables(), client).or_stop(&self.cx)?,
            None => None,
        };
        Ok((client.map(|client| client.name), self.key_name(event.key)?))
    }

    fn key_name(&self, key: Option<KeyId>) -> Result<Option<Name>, Refusal> {
        let record = key.map_or(Ok(None), |key| self.cx.key_record(&key)).or_stop(&self.cx)?;
        Ok(record.map(|record| record.name))
    }

    fn log_page(&self, page: &Page, wanted: &Wanted) -> Result<LogPage, Refusal> {
        let size = self.replica.history_size();
        let first = self.history.records().kept_from().or_stop(&self.cx)?;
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
        let (last, _) = self.usage.log().end();
        let (removed, _) = self.usage.log().removed().or_stop(&self.cx)?.end();
        let mut lines = Vec::new();
        for (looked_at, sequence) in page.numbers(removed.saturating_add(1), last.saturating_add(1)).enumerate() {
            if lines.len() as u64 >= u64::from(page.limit) || looked_at >= LOOKED_AT {
                return Ok(UsagePage { lines, next: Some(sequence), last });
            }
            let Some(record) = self.usage.log().record(sequence).or_stop(&self.cx)? else { continue };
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
        let tables = self.cx.tables();
        let found = path(&tables, index, size).or_stop(&self.cx)?;
        let leaf: Option<Digest> = read(&tables, &schema::tree(0, index)).or_stop(&self.cx)?;
        let (Some(path), Some(leaf)) = (found, leaf) else {
            return Err(Refusal::new(ErrorCode::NotFound, format!("a history of {size} entries has no entry {index}")));
        };
        let shown = self.record_at(index)?.map_or(Shown::Hash(leaf), Shown::Record);
        Ok(Proven { index, shown, path })
    }

    async fn prove(&self, target: &Target) -> Result<ProofAnswer, Refusal> {
        let (index, size) = match target {
            Target::Index(index) => (*index, self.replica.history_size()),
            Target::Request(request) => (self.index_of(request)?, u64::MAX),
        };
        if index >= size {
            let message = format!("the history has no entry {index} yet: it has {size}");
            return Err(Refusal::new(ErrorCode::NotFound, message));
        }
        let (checkpoint, note) = self.notary.checkpoint_of(index.saturating_add(1)).await?;
        Ok(ProofAnswer { proven: self.proven(index, checkpoint.size)?, signed: self.notary.signed(&note)? })
    }

    fn index_of(&self, request: &RequestId) -> Result<u64, Refusal> {
        if let Some(index) = self.history.records().index_of(request).or_stop(&self.cx)? {
            return Ok(index);
        }
        let used = !self.usage.log().explain(request).or_stop(&self.cx)?.is_empty();
        let message = if used {
            "a signature is in the usage logs of its holders, not in the history: `symbolon request explain` shows them"
        } else {
            "no entry of the history has this request, or its record is gone: name the index"
        };
        Err(Refusal::new(ErrorCode::NotFound, message))
    }

    fn export_page(&self, page: &Page, size: u64) -> Result<ExportPage, Refusal> {
        let (mut leaves, mut names, mut bytes) = (Vec::new(), Vec::new(), 0);
        for index in
            page.numbers(0, size.min(self.replica.history_size())).take(usize::try_from(page.limit).unwrap_or(1))
        {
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
        let (tables, own) = (self.cx.tables(), self.replica.history_size());
        if since > own {
            return Err(Refusal::new(ErrorCode::NotFound, format!("the history has {own} entries, not {since}")));
        }
        let (checkpoint, note) = self.notary.checkpoint_of(since.max(1)).await?;
        let path = consistency(&tables, since, checkpoint.size).or_stop(&self.cx)?;
        let path = path.ok_or_else(|| Refusal::new(ErrorCode::NotFound, "the history was never so long"))?;
        Ok(CheckpointAnswer { signed: self.notary.signed(&note)?, path })
    }

    fn place(&self, size: u64) -> Result<PlaceAnswer, Refusal> {
        let (tables, records) = (self.cx.tables(), self.history.records());
        let answer = || {
            Ok(PlaceAnswer {
                node: self.cx.me,
                size: self.replica.history_size(),
                root: root_of(&tables, size)?,
                checkpoint: records.checkpoint()?.map(|note| note.to_string()),
                usage: self.usage.log().end().0,
                anchors: anchors(&tables)?.into_iter().collect(),
                gaps: records.gaps()?,
                kept_from: records.kept_from()?,
            })
        };
        answer().map_err(|e: symbolon_protocol::table::StoreFault| self.cx.fail(&e))
    }

    async fn revocation_list(&self) -> Result<RevocationsAnswer, Refusal> {
        let mut last = self.revocations.lock().await;
        let (now, tables) = (self.cx.now_s(), self.cx.tables());
        // One that says the same is as good, for a while.
        let lines = revocations::lines(&tables, u64::MAX).or_stop(&self.cx)?;
        if let Some((signed_s, answer)) = &*last
            && answer.lines == lines
            && answer.signed.certificate.core == self.history.log_certificate()?.core
            && now.abs_diff(*signed_s) < REVOCATIONS_S
        {
            return Ok(answer.clone());
        }
        let (checkpoint, _) = self.notary.checkpoint_of(self.replica.history_size()).await?;
        let note = self.notary.sign_statement(Statement::Revocations { size: checkpoint.size, time_s: now }).await?;
        let lines = revocations::lines(&tables, checkpoint.size).or_stop(&self.cx)?;
        let answer = RevocationsAnswer { signed: self.notary.signed(&note)?, lines };
        *last = Some((now, answer.clone()));
        Ok(answer)
    }

    /// The next part of this node's own store.
    fn examine_part(&self, after: &Bytes) -> Result<Examined, StoreFault> {
        let (store, genesis, vault) = (&self.cx.store, &*self.cx.genesis, self.shares.vault());
        let removable_ms = self.auditing.removable_ms(self.cx.now_ms());
        Examiner { store, genesis, vault, me: self.cx.me, removable_ms }.part(after)
    }

    /// Usage records as they are shown.
    pub(crate) fn explain_views(&self, records: Vec<UsageRecord>) -> Result<Vec<ExplainView>, Refusal> {
        let mut views = Vec::new();
        for record in records {
            let body: RequestBody = decode(&record.request.body.0)?;
            let client = records::client_of(&self.cx.tables(), &body.client).or_stop(&self.cx)?;
            let reason = match record.refused {
                Some(code) => format!("{code}: {}", record.reason),
                None => "granted by its own state; a signature share was made".to_owned(),
            };
            views.push(ExplainView {
                node: self.cx.me,
                request: body.request_id,
                client: client.map_or_else(|| body.client.to_string(), |c| c.name.to_string()),
                action: body.action.name().to_owned(),
                time_ms: record.time_ms,
                granted: record.refused.is_none(),
                reason,
                key: record.used,
                coordinator: record.coordinator,
            });
        }
        Ok(views)
    }
}
