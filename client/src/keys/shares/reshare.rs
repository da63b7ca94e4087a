//! Refreshing shares, moving them to other holders, and waiting until that is done.
//!
//! A change of shares is committed like everything that changes state, and then done by the nodes among themselves. For
//! this client it is over when the certificate of the new shares is there: their holders have them on disk, the
//! threshold of them said so once more after the commit, and a majority of the voters signed the history that it stands
//! in.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::id::{Epoch, KeyId, KeyVersion, Name, NodeId, RequestId};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::seats::min_holders;
use symbolon_protocol::limits;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{Action, RosterPlan, VersionSelector};
use symbolon_protocol::state::ACTIVATED;
use symbolon_protocol::state::view::{OperationView, VersionView};
use symbolon_protocol::suite::VerifyingKey;
use symbolon_rpc::{convert, v1};

use crate::base::error::Error;
use crate::keys::create::roster::{self, Holders, PlanOptions};
use crate::keys::lifecycle::deletion::is_pending;
use crate::keys::shares::failures::{faults, suggest_degraded};
use crate::transport::call::request::selector;
use crate::transport::client::Client;
use crate::transport::link::rpc::ListOperations;
use crate::trust::{Certified, Trust, VerifiedKey, bad, not_ed25519, read};

/// Pause between two looks at shares that are being moved; it doubles up to the longest.
const LOOK: Duration = Duration::from_millis(10);
const LONGEST_LOOK: Duration = Duration::from_millis(200);
/// Bytes of an operation's id, after which a page goes on.
const OPERATION_ID: usize = 32;

/// A refresh or resharing that has begun.
#[derive(Debug, Clone)]
pub struct ShareMove {
    /// Name of the key.
    pub key: Name,
    /// The id of the key.
    pub key_id: KeyId,
    /// The version.
    pub version: KeyVersion,
    /// Epoch of the first attempt.
    pub epoch: Epoch,
    /// The members that were left out.
    pub absent: Vec<NodeId>,
    /// Index of the entry in the log.
    pub index: u64,
    /// The id of the request.
    pub request_id: RequestId,
}

/// New shares of a version, certified by their holders.
#[derive(Debug, Clone)]
pub struct NewShares<K = PublicKey> {
    /// The shares' certificate: epoch, roster, holders, threshold, and the public key, which stays.
    pub certified: Certified<K>,
    /// Members of the roster without a share, and awaited nodes, according to the node that answered.
    pub stale: Vec<NodeId>,
}

/// A page of running share operations.
#[derive(Debug, Clone)]
pub struct OperationPage {
    /// The operations, by id.
    pub operations: Vec<OperationView>,
    /// Where the next page begins.
    pub next: Option<Vec<u8>>,
    /// The log index of the state that the page was read from.
    pub index: u64,
}

/// What is seen of a change of shares.
#[derive(Debug)]
enum Look {
    Done(NewShares<VerifyingKey>),
    Runs(OperationView),
    /// Votes are collected, or the asked node is behind.
    Nothing,
}

/// # Refreshing and moving shares
impl Client {
    /// Refreshes the shares of a version, by default the active one. It first waits until the previous redistribution
    /// is activated. Members that are `absent` take no part; by default these are the unreachable members of the
    /// roster.
    ///
    /// For a key that protects data, no version means all that are not destroyed. The older ones are done when this returns, and
    /// the result is that of the newest. One that fails does not stop the others, and is the error.
    ///
    /// # Errors
    /// `operation_running`, `below_threshold` and `roster_unreachable` when too few can take part, `wrong_state`,
    /// `not_found`, and the [general errors](Client#the-error-table) of a change.
    pub async fn refresh_key(
        &self,
        name: &Name,
        version: Option<KeyVersion>,
        absent: Option<&[NodeId]>,
    ) -> Result<ShareMove, Error> {
        let (key, _) = self.target(name, version).await?;
        self.each_version(&key, version, |version| self.refresh_version(&key, version, absent)).await
    }

    pub(crate) async fn refresh_version(
        &self,
        key: &VerifiedKey,
        version: Option<KeyVersion>,
        absent: Option<&[NodeId]>,
    ) -> Result<ShareMove, Error> {
        let shown = shown_version(key, version)?;
        let holders = self.holders_now(key, shown).await?;
        let absent = self.absent(absent, &holders.roster).await?;
        let plan = RosterPlan { roster: holders.roster, spares: Vec::new(), threshold: holders.threshold };

        let checked = self.check_parties(key, shown.number, &plan, &absent).map_err(Error::from);
        if key.has_seats(shown.number) {
            checked?
        } else {
            checked.map_err(suggest_degraded)?
        }
        self.begin(key, version, Action::RefreshKey { absent: absent.clone() }, absent).await
    }

    /// Moves the shares of a version to another roster or threshold ([`Client::plan_reshare`]); the public key stays. `version`
    /// and `absent` as in [`Client::refresh_key`], the latter of the old and the new roster.
    ///
    /// # Errors
    /// As [`Client::refresh_key`], and `invalid_argument`.
    pub async fn reshare_key(
        &self,
        name: &Name,
        version: Option<KeyVersion>,
        plan: RosterPlan,
        absent: Option<&[NodeId]>,
    ) -> Result<ShareMove, Error> {
        let (key, _) = self.target(name, version).await?;
        self.each_version(&key, version, |version| self.reshare_version(&key, version, plan.clone(), absent)).await
    }

    pub(crate) async fn reshare_version(
        &self,
        key: &VerifiedKey,
        version: Option<KeyVersion>,
        plan: RosterPlan,
        absent: Option<&[NodeId]>,
    ) -> Result<ShareMove, Error> {
        let shown = shown_version(key, version)?;
        let holders = self.holders_now(key, shown).await?;
        let concerned: Vec<NodeId> = plan.roster.iter().chain(&holders.roster).copied().collect();
        let absent = self.absent(absent, &concerned).await?;
        self.check_parties(key, shown.number, &plan, &absent)?;
        self.begin(key, version, Action::ReshareKey { plan, absent: absent.clone() }, absent).await
    }

    /// Plans a resharing: the roster and threshold of the options, each unchanged if not given.
    ///
    /// # Errors
    /// `invalid_argument` when the options do not fit the cluster, and the [general errors](Client#the-error-table) of
    /// a read.
    pub async fn plan_reshare(
        &self,
        name: &Name,
        version: Option<KeyVersion>,
        options: &PlanOptions,
    ) -> Result<RosterPlan, Error> {
        let (key, number) = self.target(name, version).await?;
        let shown = key.view.version(number).ok_or_else(|| no_version(name, number))?;
        let holders = self.holders_now(&key, shown).await?;

        let threshold = options.threshold.or(key.has_seats(number).then(|| holders.threshold.get()));
        let options = PlanOptions { threshold, ..options.clone() };
        Ok(roster::plan_move(&holders, &self.membership_for(&options).await.members, &options)?)
    }

    /// Waits until new shares are certified. `told` is called repeatedly with the running operation, or with `None`
    /// while votes for the certificate are collected.
    ///
    /// # Errors
    /// `roster_unreachable` naming who was at fault when every attempt failed, `wrong_state` when the version was withdrawn,
    /// `deadline_exceeded` when it is not over within the deadline of a call; it then still goes on.
    pub async fn await_any_shares(
        &self,
        begun: &ShareMove,
        mut told: impl FnMut(Option<&OperationView>),
    ) -> Result<NewShares<VerifyingKey>, Error> {
        let started = Instant::now();
        let mut pause = LOOK;
        loop {
            let left = self.deadline().saturating_sub(started.elapsed());
            if left.is_zero() {
                let message =
                    format!("the shares of version {} of key `{}` are still being moved", begun.version, begun.key);
                let hint = "the cluster continues in the background: `symbolon operation show KEY` shows the progress";
                let error = Error::new(ErrorCode::DeadlineExceeded, message).with_hint(hint);
                return Err(error.after_commit(begun.request_id));
            }
            let asked = Instant::now();
            let shown = self.with_deadline(left).peek_settled(&begun.key).await;
            // A failed read says nothing about the operation.
            let shown = shown.map_err(|error| error.after_commit(begun.request_id));
            match shown.and_then(|key| look(&key, begun, self.trust())) {
                Ok(Look::Done(shares)) => {
                    self.key_cache().remove(&begun.key);
                    return Ok(shares);
                }
                Ok(Look::Runs(operation)) => told(Some(&operation)),
                Ok(Look::Nothing) => told(None),
                Err(error) if error.code() != ErrorCode::RosterUnreachable && error.is_retryable() => {}
                Err(error) => return Err(error.of_request(begun.request_id)),
            }
            // A node that waits for the end spares a pause.
            tokio::time::sleep(pause.saturating_sub(asked.elapsed()).min(left)).await;
            pause = LONGEST_LOOK.min(pause * 2);
        }
    }

    /// [`Client::await_any_shares`] for an Ed25519 key.
    ///
    /// # Errors
    /// Also `unsupported` for another suite.
    pub async fn await_shares(
        &self,
        begun: &ShareMove,
        told: impl FnMut(Option<&OperationView>),
    ) -> Result<NewShares, Error> {
        let NewShares { certified, stale } = self.await_any_shares(begun, told).await?;
        let other_suite = || {
            Error::from(not_ed25519(&begun.key, begun.key_id.suite(), "await_any_shares"))
                .after_commit(begun.request_id)
        };
        Ok(NewShares { certified: certified.ed25519().ok_or_else(other_suite)?, stale })
    }

    /// Lists the running share operations of the keys that this client may see. `after` is an operation's id, or empty
    /// for the first page.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn list_operations(&self, after: &[u8], limit: u32) -> Result<OperationPage, Error> {
        let action = Action::ListOperations { after: after.to_vec(), limit };
        let prepared = self.prepare(action)?;
        let check = |reply: v1::ListOperationsReply| {
            let operations: Result<Vec<OperationView>, Refusal> =
                reply.operations.iter().map(|bytes| read("operation", bytes)).collect();
            Ok(OperationPage { operations: operations?, next: page_end(after, &reply.next)?, index: reply.index })
        };
        Ok(self.read_one(ListOperations, prepared, check).await?.for_display())
    }

    /// The key with the version that is meant.
    pub(crate) async fn target(
        &self,
        name: &Name,
        version: Option<KeyVersion>,
    ) -> Result<(VerifiedKey, KeyVersion), Error> {
        let key = match version {
            Some(version) => self.show_version(name, version).await?,
            None => self.show_key(name).await?,
        };
        Trust::certified_id(&key)?;
        match version.or(key.view.current) {
            Some(number) => Ok((key, number)),
            None => Err(Error::new(ErrorCode::WrongState, format!("key `{name}` has no active version"))),
        }
    }

    /// Who holds the shares of a version: according to their certificate, or to the node if there is none.
    pub(crate) async fn holders_now(&self, key: &VerifiedKey, version: &VersionView) -> Result<Holders, Error> {
        let name = &key.view.name;
        let number = version.number;
        let Some(certified) = key.any_certified(number) else {
            return Ok(Holders { roster: version.roster.clone(), threshold: version.threshold });
        };
        if key.is_settled(number) {
            return Ok(Holders::from(&certified.core));
        }
        // Shares that changed a moment ago are certified in the next.
        let settled = self.show(name, |key| key.demand_settled(number)).await?;
        let certified = settled.any_certified(number).ok_or_else(|| no_version(name, number))?;
        Ok(Holders::from(&certified.core))
    }

    /// Who takes no part: who is named, else those of `concerned` that cannot be reached. Ascending.
    pub(crate) async fn absent(&self, named: Option<&[NodeId]>, concerned: &[NodeId]) -> Result<Vec<NodeId>, Error> {
        let absent: BTreeSet<NodeId> = match named {
            Some(named) => named.iter().copied().collect(),
            None => self.unreachable_members().await?.into_iter().filter(|node| concerned.contains(node)).collect(),
        };
        Ok(absent.into_iter().collect())
    }

    /// Refuses here, by name, what every node would refuse: too few that deal their share, or too few that take a new one.
    fn check_parties(
        &self,
        key: &VerifiedKey,
        version: KeyVersion,
        plan: &RosterPlan,
        absent: &[NodeId],
    ) -> Result<(), Refusal> {
        let present = |nodes: &[NodeId]| nodes.iter().filter(|node| !absent.contains(node)).count();
        let dealers = key.any_certified(version).filter(|_| key.is_settled(version));
        if let Some(CertificateCore { holders, threshold, .. }) = dealers.map(|certified| &certified.core)
            && present(holders) < threshold.get()
        {
            let message = format!("{threshold} holders must deal their shares, but only {} can", present(holders));
            return Err(self.too_few(ErrorCode::BelowThreshold, &message, (present(holders), threshold.get()), absent));
        }
        let n = plan.roster.len();
        let needed = key
            .any_certified(version)
            .map_or(n.min(plan.threshold.get() + 1), |certified| min_holders(&certified.core, n, plan.threshold));
        let reached = present(&plan.roster);
        if reached < needed {
            let message =
                format!("{needed} of the {n} nodes of the roster must receive new shares, but only {reached} can");
            return Err(self.too_few(ErrorCode::RosterUnreachable, &message, (reached, needed), absent));
        }
        Ok(())
    }

    fn too_few(&self, code: ErrorCode, what: &str, (reached, needed): (usize, usize), absent: &[NodeId]) -> Refusal {
        let number = |count: usize| Detail::Number(u64::try_from(count).unwrap_or(u64::MAX));
        let names: Vec<String> = absent.iter().map(|node| self.node_name(*node)).collect();
        Refusal::new(code, format!("{what}; absent: {}", names.join(", ")))
            .with("reachable", number(reached))
            .with("needed", number(needed))
            .with("unreachable", Detail::List(names))
    }

    async fn begin(
        &self,
        key: &VerifiedKey,
        version: Option<KeyVersion>,
        action: Action,
        absent: Vec<NodeId>,
    ) -> Result<ShareMove, Error> {
        let key_id = Trust::certified_id(key)?;
        let name = key.view.name.clone();
        let meant = selector(version, VersionSelector::Active);
        let started = Instant::now();
        let (request_id, committed) = loop {
            let left = self.deadline().saturating_sub(started.elapsed());
            let prepared = self.prepare_for(action.clone(), key_id, meant)?;
            let request_id = prepared.id;
            match self.with_deadline(left).commit(prepared, Some(key_id), None).await {
                Ok(committed) => break (request_id, committed),
                Err(error) if is_not_activated(&error) && left > LONGEST_LOOK => tokio::time::sleep(LONGEST_LOOK).await,
                Err(error) => return Err(self.with_names(error)),
            }
        };
        let Outcome::Redistributing { version: number, epoch, .. } = committed.outcome else {
            let message = format!("unexpected outcome of a refresh or resharing: {:?}", committed.outcome);
            return Err(Error::new(ErrorCode::Internal, message).of_request(request_id));
        };
        Ok(ShareMove { key: name, key_id, version: number, epoch, absent, index: committed.index, request_id })
    }

    /// Puts names where the cluster's log knows only numbers.
    fn with_names(&self, mut error: Error) -> Error {
        if let Some(Detail::List(nodes)) = error.details_mut().get_mut("unreachable") {
            for node in nodes {
                if let Some(id) = node.parse().ok().and_then(NodeId::new) {
                    *node = self.node_name(id);
                }
            }
        }
        error
    }
}

/// Whether the holders of the last change have yet to say ACTIVATED, which they do within moments: refused for nothing else.
fn is_not_activated(error: &Error) -> bool {
    error.code() == ErrorCode::OperationRunning && error.details().contains_key(ACTIVATED)
}

/// A version, by default the current one.
pub(crate) fn shown_version(key: &VerifiedKey, version: Option<KeyVersion>) -> Result<&VersionView, Error> {
    let number = version.or(key.view.current).unwrap_or(KeyVersion::FIRST);
    key.view.version(number).ok_or_else(|| no_version(&key.view.name, number))
}

fn no_version(name: &Name, version: KeyVersion) -> Error {
    Error::new(ErrorCode::NotFound, format!("key `{name}` has no version {version}"))
}

/// How far a change of shares is, by what one node shows; an error when it will never be done.
fn look(key: &VerifiedKey, begun: &ShareMove, trust: &Trust) -> Result<Look, Error> {
    let Some(version) = key.view.version(begun.version).filter(|_| key.view.id == begun.key_id) else {
        return Ok(Look::Nothing);
    };
    if let Some(certified) = key.any_certified(begun.version).filter(|certified| certified.core.epoch >= begun.epoch) {
        let stale = version.shares.as_ref().map(|shares| shares.stale.clone()).unwrap_or_default();
        return Ok(Look::Done(NewShares { certified: certified.clone(), stale }));
    }
    if let Some(running) = version.running.as_ref().filter(|running| running.epoch >= begun.epoch) {
        return Ok(Look::Runs(running.clone()));
    }
    let committed = version.shares.as_ref().is_some_and(|shares| shares.epoch >= begun.epoch);
    if committed || key.index < begun.index {
        return Ok(Look::Nothing);
    }
    let what = format!("version {} of key `{}`", begun.version, begun.key);
    if !begun.key_id.purpose().redistributes(version.state) && !is_pending(version, key.time_ms) {
        let message = format!("{what} is {}: its shares are no longer moved", version.state);
        return Err(Error::new(ErrorCode::WrongState, message));
    }
    // The attempts of one operation follow each other, and it gives up only after the last of them.
    let last = begun.epoch.get().saturating_add(limits::REDISTRIBUTE_ATTEMPTS - 1);
    let own = || version.attempts.iter().filter(|ended| (begun.epoch.get()..=last).contains(&ended.epoch.get()));
    if own().all(|ended| ended.epoch.get() < last) {
        return Ok(Look::Nothing);
    }
    let names = |nodes: &[NodeId]| nodes.iter().map(|node| trust.node_name(*node)).collect::<Vec<_>>();
    let (attempts, culprits) = faults(own(), names);
    let refusal =
        Refusal::new(ErrorCode::RosterUnreachable, format!("the shares of {what} stay as they were ({attempts})"))
            .with("culprits", Detail::List(culprits));
    Err(Error::from(convert::bounded(refusal)).with_hint("look at the nodes that the message names, then try again"))
}

/// Where the next page begins. A list that does not move forward would never end.
fn page_end(after: &[u8], next: &[u8]) -> Result<Option<Vec<u8>>, Refusal> {
    match next {
        [] => Ok(None),
        next if next.len() == OPERATION_ID && next > after => Ok(Some(next.to_vec())),
        _ => Err(bad("returned a page of operations that does not advance the list")),
    }
}

/// The nodes that a degraded version still waits for, according to the node that showed it.
#[must_use]
pub fn awaited(version: &VersionView) -> Vec<NodeId> {
    let stale = version.shares.iter().flat_map(|shares| &shares.stale);
    stale.copied().filter(|node| !version.roster.contains(node)).collect()
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
