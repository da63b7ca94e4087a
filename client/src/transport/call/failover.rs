//! Failover: sending one signed request to node after node until a reply verifies. [`crate::transport::call::retry`]
//! decides when to stop.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rand_core::{OsRng, RngCore as _};
use symbolon_protocol::certainty::Certainty;
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::multiparty::PROGRESS;
use symbolon_protocol::readiness::CAUSE;
use symbolon_rpc::convert;

use crate::transport::call::retry::{Attempts, Round, Source, leaves_outcome_open};
use crate::transport::client::Client;
use crate::transport::link::load::SLOW;
use crate::transport::link::rpc::Rpc;
use crate::transport::link::{Link, Responder};
use crate::trust::{is_incomplete, is_newer};

impl Client {
    /// Sends the same call to one node after another, until `check` accepts a reply or the deadline passes.
    pub(super) async fn call<R: Rpc, T>(
        &self,
        rpc: R,
        check: impl Fn(R::Reply) -> Result<T, Refusal> + Send + Sync,
    ) -> Result<T, Refusal> {
        // Boxed, so that this large future is not inlined into the future of every caller.
        Box::pin(self.call_preferring(rpc, &[], check)).await
    }

    /// Like [`Client::call`], but tries `nodes` first.
    pub(crate) async fn call_preferring<R: Rpc, T>(
        &self,
        rpc: R,
        nodes: &[NodeId],
        check: impl Fn(R::Reply) -> Result<T, Refusal> + Send + Sync,
    ) -> Result<T, Refusal> {
        self.catch_up().await?;
        let mut failover = Failover::preferring(self, nodes);
        failover.attempts.changes_state = R::CHANGES_STATE;
        loop {
            let known = self.trust().membership().version;
            let result = failover.round(&rpc, &check).await;
            let no_node_answered = match &result {
                Some(result) => result.as_ref().is_err_and(|refusal| refusal.code == ErrorCode::Unreachable),
                None => failover.attempts.no_node_answered(),
            };
            // All known members may have been replaced. A concurrent call may be the one that finds the new ones.
            if no_node_answered {
                Box::pin(self.follow_at_unknown_nodes()).await;
                if self.trust().membership().version > known {
                    failover.restart();
                    continue;
                }
            }
            if let Some(result) = result {
                return result;
            }
        }
    }

    /// Sends a call to one node, once. A failure after which a change may still take effect is marked
    /// [`Certainty::Unknown`].
    pub(super) async fn attempt<R: Rpc>(&self, link: &Link, rpc: &R, budget: Duration) -> Result<R::Reply, Refusal> {
        self.attempt_after(link, rpc, budget, self.follow_switch_at(link, budget)).await
    }

    /// Like [`Self::attempt`], with a step between the handshake and the call.
    pub(super) async fn attempt_after<R: Rpc>(
        &self,
        link: &Link,
        rpc: &R,
        budget: Duration,
        step: impl Future<Output = Result<(), Refusal>>,
    ) -> Result<R::Reply, Refusal> {
        let open = link.begin();
        let responder = link.responder();
        let mut sent = false;
        let exchange = async {
            link.handshake(&self.trust().cluster()).await?;
            step.await?;
            sent = true;
            rpc.send(link, budget).await.map_err(|status| {
                sent = !convert::was_never_sent(&status);
                convert::from_status(&status)
            })
        };
        let result = tokio::time::timeout(budget, exchange).await.unwrap_or_else(|_| {
            let message = format!("no answer within {:.1} s", budget.as_secs_f64());
            Err(Refusal::new(ErrorCode::DeadlineExceeded, message))
        });
        let result = link.check_responder(responder, self.trust()).and(result);
        match result.as_ref().map_err(|refusal| refusal.code) {
            Err(ErrorCode::Unreachable) => {
                open.failed();
                link.reset();
            }
            Err(ErrorCode::DeadlineExceeded) => open.failed(),
            _ => open.answered(),
        }
        result.map_err(|refusal| {
            let is_open = R::CHANGES_STATE && sent && leaves_outcome_open(&refusal);
            if is_open { Certainty::Unknown.mark(refusal) } else { refusal }
        })
    }
}

/// Attributes the result of an attempt to its source. `before` is the link's responder from before the attempt.
pub(super) fn source_of(
    client: &Client,
    (link, before): (&Link, Responder),
    failure: Option<&Refusal>,
    budget: Duration,
) -> Source {
    match failure.map(|refusal| refusal.code).filter(|_| !link.is_greeted()) {
        // A slow node may have used up the budget, which must not make the others look unreachable.
        Some(ErrorCode::DeadlineExceeded) if budget < SLOW => Source::Unknown,
        Some(ErrorCode::Unreachable | ErrorCode::DeadlineExceeded | ErrorCode::WrongCluster) => Source::Disconnected,
        _ => link.member_since(before, client.trust()).map_or(Source::Unknown, Source::Member),
    }
}

/// The failure of an endpoint that is not asked, because connecting to it has just timed out.
pub(super) fn still_silent() -> Refusal {
    Refusal::new(ErrorCode::Unreachable, "connecting to it has just timed out")
}

pub(super) async fn sleep_with_jitter(pause: Duration) {
    let jitter = f64::from(OsRng.next_u32()) / f64::from(u32::MAX);
    tokio::time::sleep(pause.mul_f64(0.5 + jitter)).await;
}

/// The progress of one call through the nodes.
pub(crate) struct Failover<'a> {
    client: &'a Client,
    /// Indexes of the client's links, in the order in which they are tried.
    pub(crate) order: Vec<usize>,
    /// Links to the voters that are not among the endpoints. Set once a refusal or an invalid reply makes it necessary
    /// to ask them.
    other_voters: Option<Vec<Arc<Link>>>,
    attempts: Attempts,
    /// The timeout of one attempt, if it is shorter than the deadline allows.
    longest_attempt: Duration,
    /// The holders' progress, as last reported.
    progress: Option<Detail>,
    switch: Switch,
}

/// A switch to strictness ends each node's connections once, so it can fail a whole round.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Switch {
    /// It has happened, this client would not outlast it, or the call has had its further round.
    Irrelevant,
    Possible,
    /// An open connection has broken.
    Suspected,
}

impl<'a> Failover<'a> {
    fn new(client: &'a Client) -> Self {
        let order = client.link_order();
        let attempts = Attempts::new(Instant::now(), client.deadline(), order.len(), client.members());
        let switch = if client.awaits_switch() { Switch::Possible } else { Switch::Irrelevant };
        Self { client, attempts, order, other_voters: None, longest_attempt: Duration::MAX, progress: None, switch }
    }

    /// Starts again, with the endpoints that the client knows now.
    fn restart(&mut self) {
        self.order = self.client.link_order();
        self.other_voters = None;
        self.attempts.restart(Instant::now(), self.order.len(), self.client.members());
    }

    /// Limits the time of each attempt, so that a node that hangs cannot use up a long deadline.
    pub(crate) fn limit_attempts(&mut self, longest: Duration) {
        self.longest_attempt = longest;
    }

    /// Starts a failover that tries `nodes` first, because the others could only forward the work. Handles whose
    /// preferred node is not among `nodes` are spread evenly over them.
    pub(crate) fn preferring(client: &'a Client, nodes: &[NodeId]) -> Self {
        let failover = Self::new(client);
        let links = client.links();
        if nodes.is_empty() || nodes.len() >= links.len() {
            return failover;
        }
        let is_wanted = |at: &usize| {
            links.get(*at).and_then(|link| link.node(client.trust())).is_some_and(|to| nodes.contains(&to))
        };
        let preferred = failover.order.first().copied().unwrap_or_default();
        let (mut order, others): (Vec<_>, Vec<_>) = failover.order.iter().copied().partition(is_wanted);
        if !order.is_empty() && !order.contains(&preferred) {
            let by = preferred % order.len();
            order.rotate_left(by);
        }
        order.extend(others);
        Self { order, ..failover }
    }

    /// Tries each node once, until `check` accepts a reply. Returns `None`, after a backoff, if another round is due.
    pub(crate) async fn round<R: Rpc, T>(
        &mut self,
        rpc: &R,
        check: impl Fn(R::Reply) -> Result<T, Refusal> + Send + Sync,
    ) -> Option<Result<T, Refusal>> {
        let client = self.client;
        let links = client.links();
        // Members may have left meanwhile.
        self.order.retain(|index| *index < links.len());
        // The sort is stable, so the preferred order holds among the nodes that are ready.
        self.order.sort_by_cached_key(|index| links.get(*index).map(|link| link.rank()));
        for turn in 0.. {
            let index = self.order.get(turn).copied();
            let other = || self.other_voters.as_ref()?.get(turn - self.order.len());
            let Some(link) = index.map_or_else(other, |index| links.get(index)).cloned() else { break };
            let Some(budget) = self.attempts.budget(Instant::now()) else { return Some(Err(self.give_up())) };
            let budget = budget.min(self.longest_attempt);
            if self.other_voters.is_some() && link.is_silent() {
                self.attempts.add_failure((&link.label(client.trust()), Source::Disconnected), still_silent());
                continue;
            }
            let asked = Instant::now();
            let before = link.responder();
            let was_open = link.is_greeted();
            match self.try_node(&link, rpc, budget, &check).await {
                Ok(value) => {
                    index.into_iter().for_each(|index| client.prefer(index));
                    self.report_overruled(None);
                    return Some(Ok(value));
                }
                Err(refusal) => {
                    if self.switch == Switch::Possible
                        && refusal.code == ErrorCode::Unreachable
                        && (was_open || link.member_since(before, client.trust()).is_some())
                    {
                        self.switch = Switch::Suspected;
                    }
                    let source = source_of(client, (&link, before), Some(&refusal), budget);
                    if let Some(refusal) = self.note(&link, source, refusal, asked) {
                        self.report_overruled(Some(refusal.code));
                        return Some(Err(refusal));
                    }
                }
            }
        }
        Box::pin(self.end_round()).await.map(Err)
    }

    /// Records the failure of an attempt that began at `asked`. Returns the refusal if it is final.
    fn note(&mut self, link: &Link, source: Source, refusal: Refusal, asked: Instant) -> Option<Refusal> {
        let client = self.client;
        let refusal = annotate(client, link, refusal);
        if let Some(progress) = refusal.details.get(PROGRESS).filter(|now| self.progress.as_ref() != Some(*now)) {
            self.progress = Some(progress.clone());
            client.report(&refusal);
        }
        let label = link.label(client.trust());
        let is_invalid = refusal.code == ErrorCode::BadCertificate && !is_incomplete(&refusal);
        let hangs = matches!(refusal.code, ErrorCode::Unreachable | ErrorCode::DeadlineExceeded)
            && asked.elapsed() >= SLOW
            && self.order.len() > 1;
        if self.attempts.is_first_round() && (is_invalid || hangs) {
            // The message of an invalid reply reads as a predicate ("shows ..."), so it follows the node's name
            // directly.
            let colon = if hangs { ":" } else { "" };
            let message = format!("node {label}{colon} {}", refusal.message);
            client.report(&Refusal { message, ..refusal.clone() });
        }
        let is_faulty = is_invalid || refusal.code == ErrorCode::PeerMisbehaved;
        let last = self.attempts.note(Instant::now(), (&label, source), refusal);
        let needs_voters = is_faulty || self.attempts.needs_majority();
        if last.is_none() && needs_voters && self.other_voters.is_none() {
            let others = client.other_voters();
            // All at once, or voters behind a firewall would use up the deadline one after another.
            others.iter().skip(1).for_each(|other| client.greet_soon(other));
            self.attempts.add_nodes(others.len());
            self.other_voters = Some(others);
        }
        last
    }

    /// Reports the nodes whose refusal was overruled, by a successful reply or by a refusal with the code `by`.
    /// Refusals that may have been true at the time are left out: a rate limit expires, and a suspended key may be
    /// resumed between two attempts.
    fn report_overruled(&self, by: Option<ErrorCode>) {
        for (label, Refusal { code, message, .. }) in self.attempts.decisions() {
            let may_pass = code.row().retryable || (*code == ErrorCode::WrongState && !self.attempts.changes_state);
            if Some(*code) != by && !may_pass {
                self.client.report(&Refusal::new(*code, format!("node {label} is alone in refusing: {message}")));
            }
        }
    }

    /// Ends a round. Returns the refusal that ends the call, or `None`, after a backoff, if another round is due.
    async fn end_round(&mut self) -> Option<Refusal> {
        // The voters that would confirm a refusal may have been replaced.
        if self.attempts.is_first_round() && self.attempts.decisions().next().is_some() {
            self.client.find_new_members().await;
            if self.client.members().version > self.attempts.membership.version {
                self.restart();
                return None;
            }
        }
        match self.attempts.round_over(Instant::now()) {
            Round::Again(pause) => {
                sleep_with_jitter(pause).await;
                None
            }
            Round::Unconfirmed(refusal) => {
                let labels = self.attempts.decisions().map(|(label, _)| label.as_str());
                Some(if self.client.falls_back_to(labels) { refusal } else { self.attempts.give_up() })
            }
            Round::Over(_) if self.switch == Switch::Suspected && self.attempts.keep_deadline(Instant::now()) => {
                self.switch = Switch::Irrelevant;
                self.restart();
                None
            }
            Round::Over(refusal) => {
                self.pass_over_lone_refuser();
                Some(refusal)
            }
        }
    }

    fn give_up(&mut self) -> Refusal {
        self.pass_over_lone_refuser();
        self.attempts.give_up()
    }

    /// If the first node refused, makes the next call start at another. The other nodes had little time after that
    /// refusal, and the new first node gets the whole deadline.
    fn pass_over_lone_refuser(&self) {
        let links = self.client.links();
        let has_refused = |index: &&usize| {
            links.get(**index).is_some_and(|link| self.attempts.has_refused(&link.label(self.client.trust())))
        };
        if self.order.first().as_ref().is_some_and(has_refused) {
            self.order.iter().find(|index| !has_refused(index)).inspect(|index| self.client.prefer(**index));
        }
    }

    /// Sends the call to one node and checks the reply. A reply that names a newer membership is checked again once the
    /// node has proved that membership.
    async fn try_node<R: Rpc, T>(
        &self,
        link: &Link,
        rpc: &R,
        budget: Duration,
        check: impl Fn(R::Reply) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let reply = self.client.attempt(link, rpc, budget).await?;
        let checked = match check(reply.clone()) {
            Err(refusal) if is_newer(&refusal) => {
                Box::pin(self.client.follow_at(link, budget)).await.and_then(|_| check(reply))
            }
            checked => checked,
        };
        // A node that replies to a change claims to have committed it, whatever is wrong with the reply.
        checked.map_err(|refusal| {
            let is_open = R::CHANGES_STATE && Certainty::of(&refusal).is_none();
            if is_open { Certainty::Unknown.mark(refusal) } else { refusal }
        })
    }
}

/// Truncates a refusal and adds what only the client knows: who sent it, and the clock offset.
pub(super) fn annotate(client: &Client, link: &Link, refusal: Refusal) -> Refusal {
    // Truncation can drop the details, and the certainty with them.
    let refusal = match (Certainty::of(&refusal), convert::bounded(refusal)) {
        (Some(certainty), refusal) => certainty.mark(refusal),
        (None, refusal) => refusal,
    };
    match refusal.code {
        ErrorCode::BadCertificate => refusal.with("node", Detail::Text(link.name(client.trust()))),
        ErrorCode::RequestExpired | ErrorCode::RequestNotYetValid => match link.ahead_ms() {
            // The node has named another cause, and the clocks agree.
            Some(-999..=999) if refusal.details.contains_key(CAUSE) => refusal,
            Some(ahead_ms) => with_clocks(refusal, &link.label(client.trust()), ahead_ms),
            None => refusal,
        },
        _ => refusal,
    }
}

/// Adds the difference between this machine's clock and the node's to a refusal.
fn with_clocks(mut refusal: Refusal, label: &str, ahead_ms: i64) -> Refusal {
    let seconds = (ahead_ms.unsigned_abs() + 500) / 1000;
    let side = if ahead_ms < 0 { "behind" } else { "ahead of" };
    refusal.message = format!("{}; this machine's clock is {seconds} s {side} that of {label}", refusal.message);
    refusal.with("clock_difference_seconds", Detail::Number(seconds))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
