//! What clients are answered: ordered requests and reads. (Signing: [`super::signing`].)

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
mod versions;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::type_config::TypeConfigExt as _;
use symbolon_protocol::entry::Payload;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::fresh::Report;
use symbolon_protocol::id::{KeyId, NodeId};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::limits;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{Action, Path, RequestBody, SignedRequest, VerifiedRequest};
use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::state::records::{self, ClientRecord, RequestRecord};
use symbolon_protocol::state::view::{self, ExplainView, KeyStatus, KeyView, NodeView, StatusView};
use symbolon_protocol::state::{Viewer, decide_right, unknown_client};
use symbolon_protocol::table::{StoreFault, read};
use symbolon_protocol::usage::UsageRecord;
use symbolon_protocol::wire::decode;

use super::raft_state::RequestName;
use super::types::{NodeTypes, Surroundings, Transport};
use super::vitals::{KEYS_AT_ONCE, Margin, due_warnings, has_shares};
use super::{Core, lock};
use crate::store::Store;

/// How long an ordered request may take to be ordered.
const ORDER: Duration = Duration::from_secs(4);
/// How long a read waits for a state that is certainly current.
const CURRENT: Duration = Duration::from_millis(500);
/// Between two questions to the leader on behalf of clients that this node does not know, milliseconds.
const STRANGER_MS: u64 = 100;

fn name_of(request: &VerifiedRequest) -> RequestName {
    (request.body().client, request.body().request_id)
}

/// An answer to an ordered request.
#[derive(Debug)]
pub struct Ordered {
    /// Index of the entry.
    pub index: u64,
    /// What became of it.
    pub outcome: Outcome,
    /// For a new key version: the key as it is now.
    pub key: Option<KeyView>,
    /// For a request that takes a right away: how far the right is gone.
    pub barrier: Option<Report>,
}

impl<C: NodeTypes, T: Transport, S: Store, E: Surroundings> Core<C, T, S, E> {
    /// The door for clients: encoding, signature, time, path, registered identity, and for reads the right to them.
    async fn admit(&self, request: &SignedRequest, path: Path) -> Result<(VerifiedRequest, ClientRecord), Refusal> {
        let verified = request.verify(&self.0.cluster)?;
        if verified.body().action.path() != path {
            let message = format!("`{}` does not go this way", verified.body().action.name());
            return Err(Refusal::new(ErrorCode::InvalidArgument, message));
        }
        verified.check_time(self.now_ms())?;
        // A stranger was registered a moment ago, perhaps, and this node lags. But strangers make the leader work only seldom.
        let known = self.client(&verified)?.is_some();
        let behind = if known { path == Path::Read } else { self.may_ask_for_stranger() };
        let lags = behind && !self.catch_up(CURRENT).await;
        match self.client(&verified)? {
            Some(client) => {
                // What is ordered is decided where it is applied. A refusal by an old state may be wrong, and is not written down.
                if path == Path::Read
                    && let Err(refusal) = self.check_right(&client, &verified)
                {
                    if !lags {
                        self.log_usage(self.0.me, request, &verified, Some(&refusal), None)?;
                    }
                    return Err(refusal);
                }
                Ok((verified, client))
            }
            None if lags => Err(self.may_lag(&unknown_client(&verified))),
            None => Err(unknown_client(&verified)),
        }
    }

    /// The same for reads.
    pub(crate) async fn admit_read(&self, request: &SignedRequest) -> Result<(VerifiedRequest, ClientRecord), Refusal> {
        self.admit(request, Path::Read).await
    }

    pub(super) fn client(&self, request: &VerifiedRequest) -> Result<Option<ClientRecord>, Refusal> {
        records::client_of(&self.tables(), &request.body().client).map_err(|e| self.fail(&e))
    }

    pub(crate) fn check_right(&self, client: &ClientRecord, request: &VerifiedRequest) -> Result<(), Refusal> {
        decide_right(&self.tables(), client, request).map_err(|e| self.fail(&e))?
    }

    pub(crate) fn viewer<'a>(&self, client: &ClientRecord, body: &'a RequestBody) -> Result<Viewer<'a>, Refusal> {
        Viewer::of(&self.tables(), client, body).map_err(|e| self.fail(&e))
    }

    /// Has a request ordered; for a new key version waits until it is certified or failed.
    ///
    /// # Errors
    /// The refusal of this node or, in the outcome, of the cluster.
    pub async fn order_request(&self, request: SignedRequest) -> Result<Ordered, Refusal> {
        let (verified, _) = self.admit(&request, Path::Ordered).await?;
        self.check_place(self.0.me, &request, &verified).await?;
        if let Err(refusal) = self.check_roster_reachable(&verified.body().action) {
            self.log_refusal(self.0.me, &request, &verified, &refusal)?;
            return Err(refusal);
        }
        if verified.body().action.takes_away() {
            self.spread_withdrawal(&request);
        }
        let payload = Payload::Request(request);
        let (index, told) = self.propose(&payload, ORDER).await?;
        let outcome = self.own_outcome(&verified, told).await?;
        let key = match &outcome {
            Outcome::Refused(refusal) => return Err(lock(&self.0.words).of(&name_of(&verified), refusal)),
            // Who approved it did not ask for it, and does not wait for it.
            Outcome::Generating { key, version } if verified.body().action.proposal().is_none() => {
                Some(self.generated(*key, *version).await?)
            }
            _ => None,
        };
        self.proved(&outcome).await?;
        let takes_away = outcome.takes_away(&verified.body().action);
        let ordered = Ordered { index, outcome, key, barrier: None };
        if takes_away { self.enforced(&verified, ordered).await } else { Ok(ordered) }
    }

    /// Who has no right to something gets no place in the log, where it would stay for ever; the usage log of this node has the refusal. A
    /// right may have been given a moment ago, so only a state that is certainly current refuses; and whoever has the right is told by the log
    /// alone what else is wrong. `from` is the node that was asked.
    ///
    /// # Errors
    /// `permission_denied`, `not_found`, `unknown_client`, or `not_fresh` when this node cannot tell; `overloaded` for who has much ordered.
    pub(crate) async fn check_place(
        &self,
        from: NodeId,
        request: &SignedRequest,
        verified: &VerifiedRequest,
    ) -> Result<(), Refusal> {
        let decide = || match self.client(verified)? {
            Some(client) => {
                self.check_right(&client, verified)?;
                // Whoever signs may ask for this, without a right to change anything: only what can be approved gets a place.
                let signs = matches!(verified.body().action, Action::AllowSignatures);
                // One that was ordered has its answer, and changes nothing more.
                let is_new = signs && self.recorded(verified)?.is_none();
                if is_new { self.rehearse(&Payload::Request(request.clone())) } else { Ok(()) }
            }
            None => Err(unknown_client(verified)),
        };
        if decide().is_err() {
            let is_current = self.catch_up(CURRENT).await;
            if let Err(refusal) = decide() {
                if !is_current {
                    return Err(self.may_lag(&refusal));
                }
                // Strangers leave no record: there are too many.
                if refusal.code != ErrorCode::UnknownClient {
                    self.log_usage(from, request, verified, Some(&refusal), None)?;
                }
                return Err(refusal);
            }
        }
        // Only now: a peer that repeats what was refused must not use up what the client may have.
        lock(&self.0.orders).charge(verified.body().client, self.boot_ms(), limits::CLIENT_ORDERS)
    }

    /// What became of a request, if it was ordered before.
    pub(crate) fn recorded(&self, request: &VerifiedRequest) -> Result<Option<Outcome>, Refusal> {
        let row = schema::request(&request.body().client, &request.body().request_id);
        let record: Option<RequestRecord> = read(&self.tables(), &row).map_err(|e| self.fail(&e))?;
        Ok(record.filter(|record| record.digest == request.digest()).map(|record| record.outcome))
    }

    /// What became of a request by this node's own state: a leader's word is not passed on as its own. A refusal that was not
    /// recorded withholds, and that a leader can do anyway.
    async fn own_outcome(&self, request: &VerifiedRequest, told: Outcome) -> Result<Outcome, Refusal> {
        let wait = async {
            let mut applied = self.0.applied.subscribe();
            loop {
                if let Some(outcome) = self.recorded(request)? {
                    return Ok(outcome);
                }
                if matches!(told, Outcome::Refused(_)) {
                    return Ok(told.clone());
                }
                if applied.changed().await.is_err() {
                    return Err(self.no_quorum());
                }
            }
        };
        C::timeout(ORDER, wait).await.unwrap_or_else(|_| Err(self.no_quorum()))
    }

    /// Whether a stranger may make this node ask the leader: seldom.
    pub(crate) fn may_ask_for_stranger(&self) -> bool {
        let now = self.now_ms();
        let last = self.0.asked_for_stranger.load(Ordering::Relaxed);
        if now.abs_diff(last) < STRANGER_MS {
            return false;
        }
        self.0.asked_for_stranger.store(now, Ordering::Relaxed);
        true
    }

    /// A key with its certificates. While its shares are being made or moved, it is waited for the end of that, with so much patience.
    ///
    /// # Errors
    /// `not_found`, `permission_denied`, or what the door says.
    pub async fn show_key(&self, request: &SignedRequest, patience: Duration) -> Result<(u64, KeyView), Refusal> {
        let (verified, _) = self.admit(request, Path::Read).await?;
        let Action::ShowKey { name } = &verified.body().action else { return Err(wrong_call()) };
        let unknown = || Refusal::new(ErrorCode::NotFound, format!("there is no key named `{name}`"));
        let view = || -> Result<KeyView, Refusal> {
            let record = records::key_named(&self.tables(), name).map_err(|e| self.fail(&e))?;
            view::key_view(&self.tables(), record.ok_or_else(unknown)?, self.now_ms()).map_err(|e| self.fail(&e))
        };
        let mut key = view()?;
        if !patience.is_zero() && !key.is_settled() {
            let settled = self.watch_key(key.id, || view().map(|key| key.is_settled().then_some(key)));
            key = C::timeout(patience, settled).await.unwrap_or_else(|_| view())?;
            // The right may be gone since.
            let client = self.client(&verified)?.ok_or_else(|| unknown_client(&verified))?;
            self.check_right(&client, &verified)?;
        }
        Ok((self.applied_index().unwrap_or(0), self.refine_key(key)?))
    }

    /// Looks at a key, and again whenever the tables say something else of it, until that is what was waited for.
    async fn watch_key<R>(
        &self,
        key: KeyId,
        look: impl Fn() -> Result<Option<R>, Refusal> + Send,
    ) -> Result<R, Refusal> {
        let mut applied = self.0.applied.subscribe();
        loop {
            let seen = self.0.generation.of(Some(key));
            if let Some(found) = look()? {
                return Ok(found);
            }
            while self.0.generation.of(Some(key)) == seen {
                if applied.changed().await.is_err() {
                    return Err(Refusal::new(ErrorCode::Unreachable, "the node stops"));
                }
            }
        }
    }

    /// A page of keys, and the name to go on after.
    ///
    /// # Errors
    /// What the door says.
    pub async fn list_keys(&self, request: &SignedRequest) -> Result<(u64, Vec<KeyView>, Option<String>), Refusal> {
        self.key_page(request, false).await
    }

    /// As [`Core::list_keys`], optionally only with keys that the client may sign with.
    pub(crate) async fn key_page(
        &self,
        request: &SignedRequest,
        signing_only: bool,
    ) -> Result<(u64, Vec<KeyView>, Option<String>), Refusal> {
        let (verified, client) = self.admit(request, Path::Read).await?;
        let Action::ListKeys { after, limit, tags } = &verified.body().action else { return Err(wrong_call()) };
        let limit = usize::try_from(*limit).unwrap_or(1);
        let viewer = self.viewer(&client, verified.body())?;
        let page = view::key_page(&self.tables(), &viewer, after, limit, tags, self.now_ms());
        let (visible, next) = page.map_err(|e| self.fail(&e))?;
        let mut keys = Vec::new();
        for key in visible {
            if !signing_only || viewer.may_sign(&self.tables(), &key).map_err(|e| self.fail(&e))? {
                keys.push(self.refine_key(key)?);
            }
        }
        Ok((self.applied_index().unwrap_or(0), keys, next))
    }

    /// A page of clients, and the name to go on after.
    ///
    /// # Errors
    /// `permission_denied`, or what the door says.
    pub async fn list_clients(
        &self,
        request: &SignedRequest,
    ) -> Result<(u64, Vec<ClientRecord>, Option<String>), Refusal> {
        let (verified, _) = self.admit(request, Path::Read).await?;
        let Action::ListClients { after, limit } = &verified.body().action else { return Err(wrong_call()) };
        let limit = usize::try_from(*limit).unwrap_or(1);
        let (clients, next) = view::client_page(&self.tables(), after, limit).map_err(|e| self.fail(&e))?;
        Ok((self.applied_index().unwrap_or(0), clients, next))
    }

    /// What this node did for a request. Auditors see everybody's requests, others their own.
    ///
    /// # Errors
    /// What the door says.
    pub async fn explain(&self, request: &SignedRequest) -> Result<Vec<ExplainView>, Refusal> {
        let (verified, client) = self.admit(request, Path::Read).await?;
        let Action::Explain { request: asked } = &verified.body().action else { return Err(wrong_call()) };
        let own = self.0.usage.explain(asked).map_err(|e| self.fail(&e))?;
        let mut views = self.explain_views(own)?;
        if !self.viewer(&client, verified.body())?.explains().map_err(|e| self.fail(&e))? {
            views.retain(|view| view.client == client.name.as_str());
        }
        views.sort_by_key(|view| (view.time_ms, view.node));
        Ok(views)
    }

    /// Usage records as they are shown.
    pub(crate) fn explain_views(&self, records: Vec<UsageRecord>) -> Result<Vec<ExplainView>, Refusal> {
        let mut views = Vec::new();
        for record in records {
            let body: RequestBody = decode(&record.request.body.0)?;
            let client = records::client_of(&self.tables(), &body.client).map_err(|e| self.fail(&e))?;
            let reason = match record.refused {
                Some(code) => format!("{code}: {}", record.reason),
                None => "granted by its own state; a signature share was made".to_owned(),
            };
            views.push(ExplainView {
                node: self.0.me,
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

    /// The cluster as this node sees it, with keys or without. Answered without a majority too: that is when it is needed most.
    ///
    /// # Errors
    /// What the door says.
    pub async fn status(&self, request: &SignedRequest, with_keys: bool) -> Result<StatusView, Refusal> {
        let (verified, client) = self.admit(request, Path::Read).await?;
        let viewer = self.viewer(&client, verified.body())?;
        let cluster = records::cluster(&self.tables()).map_err(|e| self.fail(&e))?;
        let kept = if with_keys { self.kept_keys().await? } else { Arc::default() };
        let mut shown = Vec::new();
        for some in kept.keys.chunks(KEYS_AT_ONCE) {
            for key in some {
                if viewer.sees(key.facts.clone()).map_err(|e| self.fail(&e))? {
                    shown.push(&**key);
                }
            }
            tokio::task::yield_now().await;
        }
        let dates = due_warnings(&shown, self.now_ms());
        let mut margins = self.margins(shown);
        let key_count = u64::try_from(margins.len()).unwrap_or(u64::MAX);
        margins.truncate(limits::STATUS_KEYS);
        let mut warnings: Vec<String> = self.cluster_alarms()?.into_iter().map(|alarm| alarm.says).collect();
        if !cluster.started {
            warnings.push("the cluster has not started: every voter of genesis must be up once".to_owned());
        }
        warnings.extend(dates);
        Ok(StatusView {
            cluster: cluster.cluster,
            name: cluster.name,
            asked: self.0.me,
            leader: self.believable_leader(),
            state_version: cluster.state_version,
            membership: cluster.membership,
            time_ms: cluster.time_ms,
            applied_index: self.applied_index().unwrap_or(0),
            nodes: self.membership().members.keys().map(|id| self.node_view(*id)).collect::<Result<_, _>>()?,
            keys: self.key_statuses(&margins).map_err(|e| self.fail(&e))?,
            key_count,
            all_counted: kept.all,
            warnings,
        })
    }

    fn node_view(&self, id: NodeId) -> Result<NodeView, Refusal> {
        let heard = lock(&self.0.heard).get(&id).map(|heard| heard.status.clone());
        let status = if id == self.0.me { Some(self.own_status()) } else { heard };
        let reachable = self.is_reachable(id);
        let role = match (&status, reachable) {
            (Some(status), true) => status.role.clone(),
            _ => "unknown".to_owned(),
        };
        let name = self.membership().members.get(&id).map(|member| member.name.clone());
        Ok(NodeView {
            id,
            name: name.unwrap_or_else(|| self.0.genesis.name.clone()),
            reachable,
            role,
            applied_index: status.as_ref().map(|s| s.applied_index),
            release: status.as_ref().map(|s| s.release.clone()).unwrap_or_default(),
            boot: status.map(|s| s.boot),
            blamed: self.0.blames.of(id).map_err(|e| self.fail(&e))?,
        })
    }

    fn key_statuses(&self, keys: &[Margin]) -> Result<Vec<KeyStatus>, StoreFault> {
        let mut statuses = Vec::new();
        for Margin { key, .. } in keys {
            let Some(record) = records::key_named(&self.tables(), key)? else { continue };
            statuses.extend(self.key_status(&view::key_view(&self.tables(), record, self.now_ms())?));
        }
        Ok(statuses)
    }

    fn key_status(&self, key: &KeyView) -> Option<KeyStatus> {
        let version = key.current.and_then(|number| key.version(number)).or_else(|| key.latest())?;
        // What has no shares has no margin to watch; `key list` still shows it.
        if matches!(version.state, KeyState::Destroyed | KeyState::Failed) {
            return None;
        }
        let shares = version.shares.as_ref();
        let holds = |node: &NodeId| shares.is_some_and(|shares| !shares.stale.contains(node));
        let usable = |node: &NodeId| has_shares(version.state) && holds(node) && self.is_reachable(*node);
        Some(KeyStatus {
            name: key.name.clone(),
            version: version.number,
            state: version.state,
            threshold: version.threshold,
            holders: version.roster.clone(),
            usable: version.roster.iter().copied().filter(usable).collect(),
            stale: shares.map(|shares| shares.stale.clone()).unwrap_or_default(),
            epoch: shares.map(|shares| (shares.epoch, shares.committed_ms)),
            open: shares.map(|shares| shares.open().iter().map(|set| set.epoch).collect()).unwrap_or_default(),
            running: version.running.clone(),
        })
    }
}

fn wrong_call() -> Refusal {
    Refusal::new(ErrorCode::InvalidArgument, "the request asks for something else than the call")
}
