//! Answers auditors' queries.

use std::sync::Arc;

use symbolon_protocol::audit::Statement;
use symbolon_protocol::audit::event::{Event, Filter, Wanted, data_detail, with_attributes};
use symbolon_protocol::audit::proof::{Proven, Shown};
use symbolon_protocol::audit::question::{
    CheckpointAnswer, EventAnswer, Examined, ExportPage, Finding, LogLine, LogPage, Page, PlaceAnswer, ProofAnswer,
    Question, RevocationsAnswer, Target, UsageLine, UsagePage,
};
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::history::{consistency, path, root_of};
use symbolon_protocol::id::{Digest, KeyId, Name, RequestId};
use symbolon_protocol::internal::removed_client;
use symbolon_protocol::internal::search::KEPT_FROM;
use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::state::anchors::anchors;
use symbolon_protocol::state::view::ExplainView;
use symbolon_protocol::state::{principals, revocations};
use symbolon_protocol::table::{StoreFault, read};
use symbolon_protocol::usage::UsageRecord;
use symbolon_protocol::wire::{Bytes, encode};

use super::examine::{Examiner, awaited_scrub, disk_findings, scrub_cursor};
use super::{Auditing, History, Notary};
use crate::core::consensus::{Consensus, Members, Peers, Replica};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::Holder;
use crate::core::holder::recorder::UsageRecorder;
use crate::core::holder::shares::ShareStore;
use crate::core::types::{Environment as _, Platform};
use crate::store::Store as _;

/// The most records scanned for one page.
const SCAN_LIMIT: usize = 10_000;
const PAGE_BYTES: usize = 1 << 20;
/// Entry times are only roughly ordered, so a backward search continues this far past its time limit.
const TIME_SKEW_MS: u64 = 600_000;
/// How long a signed revocation list is reused while nothing new is revoked.
const REVOCATIONS_TTL_S: u64 = 30;

/// Serves clients that are already authorised.
pub(crate) struct AuditQueries<P: Platform> {
    cx: Arc<NodeContext<P>>,
    replica: Arc<Replica<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    usage: Arc<UsageRecorder<P>>,
    shares: Arc<ShareStore<P>>,
    history: Arc<History<P>>,
    notary: Arc<Notary<P>>,
    auditing: Auditing,
    /// The last signed revocation list, with its time in seconds since the Unix epoch.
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
            members: Arc::clone(&consensus.members),
            peers: Arc::clone(&consensus.peers),
            usage: Arc::clone(&holder.usage),
            shares: Arc::clone(&holder.shares),
            history: Arc::clone(history),
            notary: Arc::clone(notary),
            auditing,
            revocations: tokio::sync::Mutex::default(),
        })
    }

    pub(crate) async fn answer(self: &Arc<Self>, question: &Question) -> Result<Vec<u8>, Refusal> {
        let resolve = |filter: &Filter| filter.resolve(&self.cx.tables()).or_stop(&self.cx)?;
        Ok(match question {
            Question::Log { page, filter } => encode(&self.log_page(page, &resolve(filter)?)?),
            Question::Usage { page, filter } => {
                let found = self.usage_page(page, filter, &resolve(filter)?)?;
                // A follower would miss the records that get these numbers again after a power loss.
                if !page.down && !found.lines.is_empty() {
                    self.cx.store.sync().await.or_stop(&self.cx)?;
                }
                encode(&found)
            }
            Question::Prove(target) => encode(&self.prove(target).await?),
            Question::Export { page, size } => encode(&self.export_page(page, *size)?),
            Question::Checkpoint { since } => encode(&self.checkpoint_since(*since).await?),
            Question::Place { size } => encode(&self.place(*size)?),
            Question::Examine { after } => encode(&self.examine(after.clone()).await?),
            Question::Revocations => encode(&self.revocation_list().await?),
            Question::Event { index } => {
                let (_, signature) = self.notary.sign_event(*index).await?;
                encode(&EventAnswer { signature, certificate: self.history.log_certificate()? })
            }
        })
    }

    /// This node's usage records for a request.
    pub(crate) fn explain(&self, request: &RequestId) -> Result<Vec<ExplainView>, Refusal> {
        self.usage.log().explain(request).or_stop(&self.cx)?.into_iter().map(|record| self.usage_view(record)).collect()
    }

    /// Refuses to vote on a page while this node lacks entries from its start on. It would skip them, and a Byzantine
    /// node could copy that.
    pub(crate) fn check_kept(&self, page: &Page) -> Result<(), Refusal> {
        let records = self.history.records();
        let gap_ends = records.gaps().or_stop(&self.cx)?.into_iter().map(|(_, to)| to);
        let first = gap_ends.fold(records.kept_from().or_stop(&self.cx)?, u64::max);
        if page.down || page.from >= first {
            return Ok(());
        }
        let message = format!("this node has the whole history only from entry {first} on");
        Err(Refusal::new(ErrorCode::NoQuorum, message).with(KEPT_FROM, Detail::Number(first)))
    }

    fn log_page(&self, page: &Page, wanted: &Wanted) -> Result<LogPage, Refusal> {
        let size = self.replica.history_size();
        let first = self.history.records().kept_from().or_stop(&self.cx)?;
        let mut lines = Vec::new();
        let mut bytes = 0;
        for (scanned, index) in page.numbers(first, size).enumerate() {
            let full = lines.len() as u64 >= u64::from(page.limit) || bytes > PAGE_BYTES;
            if full || scanned >= SCAN_LIMIT {
                return Ok(LogPage { lines, next: Some(index), size });
            }
            let Some(record) = self.history.records().get(index).or_stop(&self.cx)? else { continue };
            let event = Event::of(&record);
            if wanted.takes_from_anybody(&event)
                && wanted.is_by(&self.cx.tables(), event.client.as_ref()).or_stop(&self.cx)?
            {
                let (client, key) = self.names(&event)?;
                bytes += encode(&record).len();
                lines.push(LogLine { record, client, key });
            } else if page.down
                && event.time_ms.is_some_and(|time_ms| wanted.is_after(time_ms.saturating_add(TIME_SKEW_MS)))
            {
                break;
            }
        }
        Ok(LogPage { lines, next: None, size })
    }

    fn usage_page(&self, page: &Page, filter: &Filter, wanted: &Wanted) -> Result<UsagePage, Refusal> {
        let (last, _) = self.usage.log().end();
        let (removed, _) = self.usage.log().removed().or_stop(&self.cx)?.end();
        let mut lines = Vec::new();
        let mut bytes = 0;
        for (scanned, sequence) in page.numbers(removed.saturating_add(1), last.saturating_add(1)).enumerate() {
            if lines.len() as u64 >= u64::from(page.limit) || scanned >= SCAN_LIMIT || bytes > PAGE_BYTES {
                return Ok(UsagePage { lines, next: Some(sequence), last });
            }
            let Some(record) = self.usage.log().record(sequence).or_stop(&self.cx)? else { continue };
            let time_ms = record.time_ms;
            let body = record.command();
            if page.down && wanted.is_after(time_ms) {
                break;
            }
            let key = record.used.map(|(key, _)| key).or(body.as_ref().and_then(|body| body.key));
            let client = body.as_ref().map(|body| &body.client);
            let is_wanted = wanted.is_at(time_ms)
                && wanted.takes_end(record.refused.is_some())
                && filter.takes_action(body.as_ref().map_or("", |body| body.action.name()));
            if is_wanted
                && wanted.is_about(key.as_ref())
                && wanted.is_by(&self.cx.tables(), client).or_stop(&self.cx)?
            {
                let view = self.usage_view(record)?;
                bytes += view.reason.len();
                lines.push(UsageLine { sequence, key: self.key_name(key)?, view });
            }
        }
        Ok(UsagePage { lines, next: None, last })
    }

    fn usage_view(&self, record: UsageRecord) -> Result<ExplainView, Refusal> {
        let body = record.request.unverified_body()?;
        let client = principals::label_of(&self.cx.tables(), &body.client).or_stop(&self.cx)?;
        let detail = data_detail(&body.action, &body.context);
        let mut reason = match record.refused {
            Some(code) => format!("{code}: {}", record.reason),
            None if record.used.is_none() => "permitted".to_owned(),
            None if detail.is_some() => "permitted; a partial result was sealed to the client".to_owned(),
            None => "permitted; a signature share was made".to_owned(),
        };
        // The view is released and has no field for it.
        let detail = detail.unwrap_or_else(|| with_attributes("", &body.context));
        if !detail.is_empty() {
            reason = format!("{reason}; {detail}");
        }
        Ok(ExplainView {
            node: self.cx.me,
            request: body.request_id,
            client,
            action: body.action.name().to_owned(),
            time_ms: record.time_ms,
            granted: record.refused.is_none(),
            reason,
            key: record.used,
            coordinator: record.coordinator,
        })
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

    fn export_page(&self, page: &Page, size: u64) -> Result<ExportPage, Refusal> {
        let mut leaves = Vec::new();
        let mut names = Vec::new();
        let mut bytes = 0;
        let end = size.min(self.replica.history_size());
        for index in page.numbers(0, end).take(usize::try_from(page.limit).unwrap_or(1)) {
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

    async fn checkpoint_since(&self, since: u64) -> Result<CheckpointAnswer, Refusal> {
        // Any client may ask, so an impossible size is refused before it can hold up others.
        let tables = self.cx.tables();
        let own = self.replica.history_size();
        if since > own {
            return Err(Refusal::new(ErrorCode::NotFound, format!("the history has {own} entries, not {since}")));
        }
        let (checkpoint, note) = self.notary.checkpoint_of(since.max(1)).await?;
        let path = consistency(&tables, since, checkpoint.size).or_stop(&self.cx)?;
        let path = path.ok_or_else(|| Refusal::new(ErrorCode::NotFound, "the history was never so long"))?;
        Ok(CheckpointAnswer { signed: self.notary.signed(&note)?, path })
    }

    fn place(&self, size: u64) -> Result<PlaceAnswer, Refusal> {
        let tables = self.cx.tables();
        let records = self.history.records();
        let answer = || -> Result<_, StoreFault> {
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
        answer().or_stop(&self.cx)
    }

    /// Examines one part of the store. The first is a scrub of the disk: the others may be read from a cache, and reading a
    /// damaged block would stop the node.
    async fn examine(self: &Arc<Self>, after: Bytes) -> Result<Examined, Refusal> {
        let env = &self.cx.env;
        let number = match awaited_scrub(&after) {
            Some(number) if number <= env.disk_health().requested => number,
            None if !after.0.is_empty() => return self.examine_records(after).await,
            // After a restart, scrubs are numbered anew.
            _ => env.request_scrub(),
        };
        let Some(health) = self.cx.await_scrub(number).await else {
            return Ok(Examined { next: Some(scrub_cursor(number)), ..Examined::default() });
        };
        let mut examined = match health.damage {
            Some(_) => Examined::default(),
            None => self.examine_records(Bytes::default()).await?,
        };
        examined.findings.extend(disk_findings(health, number).into_iter().chain(self.quarantine()?));
        Ok(examined)
    }

    /// Examines some records on a blocking thread, and again if a snapshot may have replaced the tables meanwhile.
    async fn examine_records(self: &Arc<Self>, after: Bytes) -> Result<Examined, Refusal> {
        let part = || {
            let this = Arc::clone(self);
            let after = after.clone();
            P::spawn_blocking(move || {
                let store = &this.cx.store;
                let genesis = &*this.cx.genesis;
                let vault = this.shares.vault();
                let removable_ms = this.auditing.removable_ms(this.cx.now_ms());
                let usage_keep_bytes = this.auditing.usage_keep_bytes;
                Examiner { store, genesis, vault, me: this.cx.me, removable_ms, usage_keep_bytes }.part(&after)
            })
        };
        let before = self.cx.revisions.of(None);
        let mut examined = part().await;
        if self.cx.revisions.of(None) != before {
            examined = part().await;
        }
        let examined = examined.map_err(|e| Refusal::new(ErrorCode::Internal, e.to_string()))?;
        examined.map_err(|e| Refusal::new(ErrorCode::StorageFailed, e.to_string()))
    }

    /// An older copy of a store is consistent in itself, so only the peers' refusal shows it. One alone may lie.
    fn quarantine(&self) -> Result<Option<Finding>, Refusal> {
        let peers: Vec<_> = self.peers.quarantined_by()?.into_iter().map(|node| self.members.name_of(node)).collect();
        let what = format!("is quarantined by {}: it was restored from an older copy, or runs twice", peers.join(", "));
        Ok((2 * peers.len() > self.members.others().len()).then(|| Finding::new("rollback", "the store", what)))
    }

    async fn revocation_list(&self) -> Result<RevocationsAnswer, Refusal> {
        let mut last = self.revocations.lock().await;
        let now = self.cx.now_s();
        let tables = self.cx.tables();
        let lines = revocations::lines(&tables, u64::MAX).or_stop(&self.cx)?;
        if let Some((signed_s, answer)) = &*last
            && answer.lines == lines
            && answer.signed.certificate.core == self.history.log_certificate()?.core
            && now.abs_diff(*signed_s) < REVOCATIONS_TTL_S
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

    fn names(&self, event: &Event) -> Result<(Option<Name>, Option<Name>), Refusal> {
        let tables = self.cx.tables();
        let name_of = |key| match principals::name_of(&tables, &key)? {
            None => removed_client(&tables, &key).map(|removed| removed.map(|removed| removed.name)),
            known => Ok(known),
        };
        let client = event.client.map_or(Ok(None), name_of).or_stop(&self.cx)?;
        Ok((client, self.key_name(event.key)?))
    }

    fn key_name(&self, key: Option<KeyId>) -> Result<Option<Name>, Refusal> {
        let record = key.map_or(Ok(None), |key| self.cx.key_record(&key)).or_stop(&self.cx)?;
        Ok(record.map(|record| record.name))
    }

    /// A leaf with its inclusion proof in the tree of `size`.
    fn proven(&self, index: u64, size: u64) -> Result<Proven, Refusal> {
        let tables = self.cx.tables();
        let found = path(&tables, index, size).or_stop(&self.cx)?;
        let leaf: Option<Digest> = read(&tables, &schema::tree(0, index)).or_stop(&self.cx)?;
        let (Some(path), Some(leaf)) = (found, leaf) else {
            return Err(Refusal::new(ErrorCode::NotFound, format!("a history of {size} entries has no entry {index}")));
        };
        let shown = self.history.records().get(index).or_stop(&self.cx)?.map_or(Shown::Hash(leaf), Shown::Record);
        Ok(Proven { index, shown, path })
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
}
