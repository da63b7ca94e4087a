//! Pending withdrawals: requests that withdraw a permission and are not applied yet. A node that knows of one stops
//! acting on the permission until its own state has the outcome.

use std::collections::BTreeMap;

use crate::base::error::Refusal;
use crate::base::id::{ClusterId, Digest, KeyId, KeyVersion, RequestId};
use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, read};
use crate::command::request::{Action, AsCommand, RequestBody, SignedRequest, VerifiedRequest, VersionSelector};
use crate::format::schema::replicated as schema;
use crate::state::access::suspensions;
use crate::state::records::{ClientRecord, KeyRecord, RequestRecord};
use crate::state::sessions::{self, Requester};
use crate::state::{judge_right, unknown_client};

/// What a request withdraws.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    /// Signing with the current version of a key.
    Key(KeyId),
    /// Everything that a client may do.
    Client(PublicKey),
}

impl Subject {
    /// What a request withdraws as soon as it is applied; `None` if that does not affect signing now.
    ///
    /// # Errors
    /// [`StoreFault`] when the state cannot be read.
    pub fn of(tables: &impl Tables, body: &RequestBody) -> Result<Option<Self>, StoreFault> {
        match &body.action {
            Action::SuspendKey | Action::RevokeKey { .. } | Action::DestroyKey { .. } => {
                let key = body.key.map_or(Ok(None), |id| read::<KeyRecord>(tables, &schema::key_record(&id)))?;
                Ok(key.filter(|key| means_current(body.version, key.current)).map(|key| Self::Key(key.id)))
            }
            Action::RemoveClient { name } if !crate::state::access::seats::is_requested(tables, body)? => {
                let client: Option<ClientRecord> = read(tables, &schema::client(name))?;
                Ok(client.map(|client| Self::Client(client.key)))
            }
            // After a rotation the old version signs until a later entry activates the new one. Removing a member
            // withdraws no client's permission, and a key keeps signing under a new payload rule.
            _ => Ok(None),
        }
    }

    /// Verifies and authorises a request that is not in the log yet, as if it were, and returns what it withdraws, if
    /// anything.
    ///
    /// # Errors
    /// The inner error is the reason why the request is invalid. The outer is a [`StoreFault`] when the state cannot be
    /// read.
    pub fn withdrawn_by(
        tables: &impl Tables,
        cluster: &ClusterId,
        now_ms: u64,
        request: &SignedRequest,
    ) -> Result<Result<Option<(VerifiedRequest, Self)>, Refusal>, StoreFault> {
        let verified = match request.verify(cluster).and_then(|good| good.check_time(now_ms).map(|()| good)) {
            Ok(verified) => verified,
            Err(refusal) => return Ok(Err(refusal)),
        };
        let Some(Requester { client, .. }) = sessions::requester(tables, &verified.body().client, now_ms)? else {
            return Ok(Err(unknown_client(&verified)));
        };
        match judge_right(tables, &client, &verified.widen())? {
            Err(refusal) => return Ok(Err(refusal)),
            // A request that needs approvals withdraws nothing yet.
            Ok(approvals) if !approvals.is_empty() || suspensions::is_suspended(tables, &client.name)? => {
                return Ok(Ok(None));
            }
            Ok(_) => {}
        }
        let subject = Self::of(tables, verified.body())?;
        Ok(Ok(subject.map(|subject| (verified, subject))))
    }

    fn concerns(self, body: &RequestBody<impl AsCommand>) -> bool {
        match self {
            Self::Key(key) => body.key == Some(key),
            Self::Client(client) => body.client == client,
        }
    }
}

pub(super) fn means_current(version: VersionSelector, current: Option<KeyVersion>) -> bool {
    match version {
        VersionSelector::Active | VersionSelector::All => true,
        VersionSelector::Number(number) => current == Some(number),
    }
}

#[derive(Debug)]
struct Withdrawal {
    subject: Subject,
    request: Digest,
    expires_ms: u64,
}

impl Withdrawal {
    /// Whether the tables have the outcome of this very request, and not of another with its id.
    fn is_applied(&self, tables: &impl Tables, client: &PublicKey, id: &RequestId) -> Result<bool, StoreFault> {
        let record: Option<RequestRecord> = read(tables, &schema::request(client, id))?;
        Ok(record.is_some_and(|record| record.digest == self.request))
    }
}

/// The withdrawals that a node knows of but has not applied yet.
#[derive(Debug, Default)]
pub struct Withdrawals {
    list: BTreeMap<(PublicKey, RequestId), Withdrawal>,
}

impl Withdrawals {
    /// Whether no withdrawal is pending.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Adds a request that passed [`Subject::withdrawn_by`]. Beyond [`limits::WITHDRAWALS`] it is dropped, which is
    /// safe because the barrier does not rely on it.
    pub fn note(&mut self, request: &VerifiedRequest, subject: Subject) {
        let body = request.body();
        if self.list.len() < limits::WITHDRAWALS {
            let withdrawal = Withdrawal { subject, request: request.digest(), expires_ms: body.expires_ms };
            self.list.insert((body.client, body.request_id), withdrawal);
        }
    }

    /// Whether a request needs a permission that is being withdrawn. `now_ms` is the node's clock, in milliseconds
    /// since 1970.
    #[must_use]
    pub fn hit(&self, body: &RequestBody<impl AsCommand>, now_ms: u64) -> bool {
        self.list.values().any(|one| now_ms < one.expires_ms && one.subject.concerns(body))
    }

    /// Drops withdrawals that have expired or been applied, whatever their outcome, and returns whether there were any.
    /// Only requests that pass `may_be_there` are looked up, so that applying an entry costs one lookup.
    ///
    /// # Errors
    /// [`StoreFault`] when the state cannot be read.
    pub fn settle(
        &mut self,
        tables: &impl Tables,
        now_ms: u64,
        may_be_there: impl Fn(&PublicKey, &RequestId) -> bool,
    ) -> Result<bool, StoreFault> {
        let mut done = Vec::new();
        for ((client, id), one) in &self.list {
            if now_ms >= one.expires_ms || (may_be_there(client, id) && one.is_applied(tables, client, id)?) {
                done.push((*client, *id));
            }
        }
        for key in &done {
            self.list.remove(key);
        }
        Ok(!done.is_empty())
    }
}
