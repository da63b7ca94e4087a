//! This node's own history, against which it checks every statement before signing it with the log key.

use std::sync::{Arc, Mutex};

use symbolon_protocol::audit::note::Checkpoint;
use symbolon_protocol::audit::{Record, Statement};
use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::entry::Payload;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::history::root_of;
use symbolon_protocol::limits;
use symbolon_protocol::request::{MessageDigest, Purpose, RequestBody};
use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::state::log_key::{LOG_KEY, log_key};
use symbolon_protocol::state::records::VersionRecord;
use symbolon_protocol::state::{records, revocations};
use symbolon_protocol::table::{StoreFault, read};
use symbolon_protocol::wire::Bytes;

use crate::core::consensus::Consensus;
use crate::core::consensus::members::Members;
use crate::core::consensus::records::Records;
use crate::core::consensus::replica::Replica;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::StatementCheck;
use crate::core::lock;
use crate::core::types::Platform;

/// The records of the history, and the statements that follow from them.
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
        Arc::new(Self {
            cx: Arc::clone(&consensus.cx),
            members: Arc::clone(&consensus.members),
            replica: Arc::clone(&consensus.replica),
            records,
            signing: Mutex::default(),
        })
    }

    /// Decides, as a holder of the log key, whether this node stands for what a request names: only for what its own tables say,
    /// and only as long as they continue what it signed before. Requests for other keys pass.
    ///
    /// # Errors
    /// `not_fresh` when this node is not so far, `peer_misbehaved` when its tables say something else, `not_found` for an event that it
    /// does not know or tells in other words.
    fn vouch(&self, body: &RequestBody) -> Result<(), Refusal> {
        if body.purpose != Purpose::Checkpoint {
            return Ok(());
        }
        let statement = Statement::from_context(&body.context)?;
        let text = self.text_of(statement)?;
        let is_own = body.messages == [MessageDigest::of(text.as_bytes())];
        match statement {
            // Another release may have other words, and a client that was removed has no name any more: that is no other history.
            Statement::Event { index } if !is_own => {
                let message = format!("{} tells of entry {index} in other words", self.members.name_of(self.cx.me));
                Err(Refusal::new(ErrorCode::NotFound, message))
            }
            _ if !is_own => {
                tracing::error!(client = %body.client, ?statement, "member requested a signature over another history");
                Err(Refusal::new(
                    ErrorCode::PeerMisbehaved,
                    "what is to be signed is not what this node's history says",
                ))
            }
            Statement::Event { .. } => Ok(()),
            Statement::Checkpoint { .. } => self.continue_signed(&text.parse()?),
            Statement::Revocations { size, time_s } => self.check_date(size, time_s),
        }
    }

    /// Whether a revocation list is as new as it says: an old one with the date of today would hide what was revoked since.
    fn check_date(&self, size: u64, time_s: u64) -> Result<(), Refusal> {
        let refuse = |message: &str| Err(Refusal::new(ErrorCode::NotFresh, message));
        if time_s.abs_diff(self.cx.now_s()) > limits::REVOCATIONS_S {
            return refuse("the clocks of the nodes differ too much for a list with a date");
        }
        let since_ms = time_s.saturating_sub(limits::REVOCATIONS_S).saturating_mul(1_000);
        if revocations::lacks(&self.cx.tables(), size, since_ms).or_stop(&self.cx)? {
            return refuse("the list lacks what was revoked before its date");
        }
        Ok(())
    }

    /// What a statement says by this node's own history.
    pub(super) fn text_of(&self, statement: Statement) -> Result<String, Refusal> {
        let text = statement.text(&self.cx.cluster, &self.cx.tables(), |index| self.first_record(index));
        text.or_stop(&self.cx)?.ok_or_else(|| {
            let (me, size) = (self.members.name_of(self.cx.me), statement.size());
            if self.replica.history_size() < size {
                return Refusal::new(ErrorCode::NotFresh, format!("{me} has not applied {size} entries yet"));
            }
            Refusal::new(ErrorCode::NotFound, format!("{me} knows of no event that the last of {size} entries makes"))
        })
    }

    /// Whether this node's history still continues the largest checkpoint that it signed. The new one is remembered, and durable with
    /// the usage record, before a share leaves.
    fn continue_signed(&self, new: &Checkpoint) -> Result<(), Refusal> {
        let records = self.records();
        let _signing = lock(&self.signing);
        let tables = self.cx.tables();
        let continues = records.continue_signed((new.size, new.root), |size| root_of(&tables, size));
        if continues.or_stop(&self.cx)? {
            return Ok(());
        }
        tracing::error!(
            size = new.size,
            "local history does not extend what this node signed: its tables were replaced"
        );
        let message = format!("{} signs no history: its own does not continue", self.members.name_of(self.cx.me));
        Err(Refusal::new(ErrorCode::Quarantined, message))
    }

    /// The record of an entry, if that may make an event.
    fn first_record(&self, index: u64) -> Result<Option<Record>, StoreFault> {
        match self.records().get(index)? {
            Some(record) if !self.is_repeated(&record)? => Ok(Some(record)),
            _ => Ok(None),
        }
    }

    /// Whether the same request had the same outcome in an earlier entry. The id alone does not tell: somebody else may use it too.
    pub(crate) fn is_repeated(&self, record: &Record) -> Result<bool, StoreFault> {
        let Some(id) = record.request_id() else { return Ok(false) };
        let body = body_of(record);
        let earlier = self.records().indices_of(&id)?.into_iter().filter(|index| *index < record.index);
        for index in earlier {
            let earlier = self.records().get(index)?;
            if earlier.is_some_and(|earlier| earlier.outcome == record.outcome && body_of(&earlier) == body) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The certificate of the log key.
    ///
    /// # Errors
    /// `not_found` while there is no such key.
    pub(super) fn log_certificate(&self) -> Result<KeyCertificate, Refusal> {
        let tables = self.cx.tables();
        let read_it = || {
            let Some(key) = log_key(&tables)? else { return Ok(None) };
            let Some(number) = key.current else { return Ok(None) };
            let version: Option<VersionRecord> = read(&tables, &schema::version(&key.id, number))?;
            version.map_or(Ok(None), |version| records::shown_certificate(&tables, &key.id, &version))
        };
        let certificate = read_it().or_stop(&self.cx)?;
        certificate.ok_or_else(|| {
            let message = "the history is not signed yet: an administrator makes its key with `symbolon audit init`";
            Refusal::new(ErrorCode::NotFound, message)
        })
    }

    /// Whether the log has a key.
    pub(super) fn has_log_key(&self) -> bool {
        self.log_certificate().is_ok_and(|certificate| certificate.core.name.as_str() == LOG_KEY)
    }

    pub(crate) fn records(&self) -> &Records<P::Store> {
        &self.records
    }
}

impl<P: Platform> StatementCheck for History<P> {
    fn check(&self, body: &RequestBody) -> Result<(), Refusal> {
        self.vouch(body)
    }
}

fn body_of(record: &Record) -> Option<Bytes> {
    match record.entry()?.payload {
        Payload::Request(request) => Some(request.body),
        _ => None,
    }
}
