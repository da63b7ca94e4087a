//! This node's own history, against which it checks every statement before signing it with the log key.

use std::sync::{Arc, Mutex};

use symbolon_protocol::audit::note::Checkpoint;
use symbolon_protocol::audit::{Record, Statement};
use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::entry::Payload;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::history::root_of;
use symbolon_protocol::limits;
use symbolon_protocol::request::{MessageDigest, RequestBody};
use symbolon_protocol::state::log_key::{LOG_KEY, log_key};
use symbolon_protocol::state::{records, revocations};
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::wire::Bytes;

use crate::core::consensus::records::Records;
use crate::core::consensus::{Consensus, Members, Replica};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::StatementCheck;
use crate::core::lock;
use crate::core::types::Platform;

pub(crate) struct History<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    replica: Arc<Replica<P>>,
    records: Records<P::Store>,
    /// Held while a checkpoint is compared with the last signed one, and stored.
    signing: Mutex<()>,
}

impl<P: Platform> History<P> {
    pub(crate) fn new(consensus: &Consensus<P>, records: Records<P::Store>) -> Arc<Self> {
        let Consensus { cx, members, replica, .. } = consensus.clone();
        Arc::new(Self { cx, members, replica, records, signing: Mutex::default() })
    }

    pub(crate) fn records(&self) -> &Records<P::Store> {
        &self.records
    }

    /// Whether an earlier entry had the same request and outcome. Ids alone do not tell: another client may reuse one.
    pub(crate) fn is_repeated(&self, record: &Record) -> Result<bool, StoreFault> {
        let Some(id) = record.request_id() else { return Ok(false) };
        let body = body_of(record);
        for index in self.records.indices_of(&id)?.into_iter().filter(|index| *index < record.index) {
            let earlier = self.records.get(index)?;
            if earlier.is_some_and(|earlier| earlier.outcome == record.outcome && body_of(&earlier) == body) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The text of a statement according to this node's history.
    pub(super) fn text_of(&self, statement: Statement) -> Result<String, Refusal> {
        let text = statement.text(&self.cx.cluster, &self.cx.tables(), |index| self.event_record(index));
        text.or_stop(&self.cx)?.ok_or_else(|| {
            let me = self.members.name_of(self.cx.me);
            let size = statement.size();
            if self.replica.history_size() < size {
                return Refusal::new(ErrorCode::NotFresh, format!("{me} has not applied {size} entries yet"));
            }
            Refusal::new(ErrorCode::NotFound, format!("{me} knows of no event for the last of {size} entries"))
        })
    }

    pub(super) fn log_certificate(&self) -> Result<KeyCertificate, Refusal> {
        let tables = self.cx.tables();
        let find = || {
            let Some(key) = log_key(&tables)? else { return Ok(None) };
            let Some(current) = key.current else { return Ok(None) };
            let Some(version) = self.cx.version_record(&key.id, current)? else { return Ok(None) };
            records::shown_certificate(&tables, &key.id, &version)
        };
        find().or_stop(&self.cx)?.ok_or_else(|| {
            let message = "the history is not signed yet: an administrator makes its key with `symbolon audit init`";
            Refusal::new(ErrorCode::NotFound, message)
        })
    }

    pub(super) fn has_log_key(&self) -> bool {
        self.log_certificate().is_ok_and(|certificate| certificate.core.name.as_str() == LOG_KEY)
    }

    /// Refuses an old revocation list under a recent date, which would hide later revocations.
    fn check_revocation_date(&self, size: u64, time_s: u64) -> Result<(), Refusal> {
        let refuse = |message: &str| Err(Refusal::new(ErrorCode::NotFresh, message));
        if time_s.abs_diff(self.cx.now_s()) > limits::REVOCATIONS_S {
            return refuse("the clocks of the nodes differ too much to sign a dated revocation list");
        }
        let since_ms = time_s.saturating_sub(limits::REVOCATIONS_S).saturating_mul(1_000);
        if revocations::lacks(&self.cx.tables(), size, since_ms).or_stop(&self.cx)? {
            return refuse("the list lacks what was revoked before its date");
        }
        Ok(())
    }

    /// Checks that the history extends the largest checkpoint that this node signed, and stores the new one. It becomes
    /// durable with the usage record, before the share is released.
    fn extend_signed(&self, new: &Checkpoint) -> Result<(), Refusal> {
        let _signing = lock(&self.signing);
        let tables = self.cx.tables();
        let size = new.size;
        if self.records.continue_signed((size, new.root), |size| root_of(&tables, size)).or_stop(&self.cx)? {
            return Ok(());
        }
        tracing::error!(size, "local history does not extend what this node signed: its tables were replaced");
        let message = format!(
            "{} signs no checkpoint: its history does not extend the one that it signed",
            self.members.name_of(self.cx.me)
        );
        Err(Refusal::new(ErrorCode::Quarantined, message))
    }

    /// The record of an entry, unless it is a repeat, which yields no event.
    fn event_record(&self, index: u64) -> Result<Option<Record>, StoreFault> {
        match self.records.get(index)? {
            Some(record) if !self.is_repeated(&record)? => Ok(Some(record)),
            _ => Ok(None),
        }
    }
}

impl<P: Platform> StatementCheck for History<P> {
    /// Accepts a statement only if it follows from this node's own tables, and those extend what it signed before.
    fn check(&self, body: &RequestBody) -> Result<(), Refusal> {
        let statement = Statement::from_context(&body.context)?;
        let text = self.text_of(statement)?;
        let matches_local = body.messages == [MessageDigest::of(text.as_bytes())];
        match statement {
            // No sign of a fork: another release may word an event differently, and a removed client has no name.
            Statement::Event { index } if !matches_local => {
                let message = format!("{} has another event text for entry {index}", self.members.name_of(self.cx.me));
                Err(Refusal::new(ErrorCode::NotFound, message))
            }
            _ if !matches_local => {
                tracing::error!(client = %body.client, ?statement, "member requested a signature over another history");
                let message = "the statement to be signed does not match this node's history";
                Err(Refusal::new(ErrorCode::PeerMisbehaved, message))
            }
            Statement::Event { .. } => Ok(()),
            Statement::Checkpoint { .. } => self.extend_signed(&text.parse()?),
            Statement::Revocations { size, time_s } => self.check_revocation_date(size, time_s),
        }
    }
}

fn body_of(record: &Record) -> Option<Bytes> {
    match record.entry()?.payload {
        Payload::Request(request) => Some(request.body),
        _ => None,
    }
}
