//! Reads that a majority of the voters confirms (`docs/spec/answers.md`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use prost::bytes::Bytes;
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::id::Digest;
use symbolon_protocol::wire::Wire;
use symbolon_rpc::v1;

use crate::base::error::{Error, UNCONFIRMED};
use crate::transport::call::failover::{annotate, sleep_with_jitter, source_of, still_silent};
use crate::transport::call::request::{Prepared, failed_read};
use crate::transport::call::retry::{Attempts, Round, Source, is_decision};
use crate::transport::call::tally::{Tally, Verdict, needed};
use crate::transport::client::Client;
use crate::transport::link::Link;
use crate::transport::link::rpc::{Hello, Query, Rpc};
use crate::trust::{PROVES_CHANGES, bad, read};

/// After this time without a majority, the remaining voters are asked too.
const HEDGE: Duration = Duration::from_millis(200);

/// A node's vote: the part of its reply on which voters must agree (the *essence*), or its refusal.
type Vote<K> = Result<K, Verdict>;
/// The votes of one poll, each with its link and the whole answer.
type Votes<K, Reply> = Tally<Vote<K>, (Arc<Link>, Result<Reply, Refusal>)>;

/// # Confirmed reads
impl Client {
    /// The cluster's state version, according to a majority of the voters. Nodes older than release 0.3.0 report it
    /// only in their status, so a single node is trusted to tell version 1 from version 2.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn state_version(&self) -> Result<u32, Error> {
        let version = self.state_version_at_least_2().await?;
        if version > 2 {
            return Ok(version);
        }
        Ok(self.node_status().await.map_or(version, |status| status.state_version.min(version)))
    }

    pub(crate) async fn state_version_at_least_2(&self) -> Result<u32, Error> {
        let version = |reply: &v1::HelloReply| reply.state_version.max(2);
        let replies =
            self.await_voters(Box::pin(self.confirm("state version", Hello, |reply| Ok(version(reply))))).await?;
        Ok(replies.first().map_or(2, version))
    }

    /// Sends a command over the `Query` call, and returns the answer on which a majority agrees. `what` names the
    /// answer in errors.
    pub(crate) async fn query_majority<A: Wire>(&self, what: &str, request: Prepared) -> Result<A, Error> {
        let answer = self.read_majority(what, Query::of, request, |reply| Ok(reply.answer.clone())).await?.answer;
        Ok(read(what, &answer)?)
    }

    /// Like [`Client::query_majority`], for an answer in which honest nodes may differ. They need only agree on the
    /// part that `essence` extracts.
    pub(crate) async fn query_majority_on<A: Wire, K: PartialEq + Send + Sync>(
        &self,
        what: &str,
        request: Prepared,
        essence: impl Fn(A) -> K + Send + Sync,
    ) -> Result<A, Error> {
        let essence = |reply: &v1::QueryReply| read(what, &reply.answer).map(&essence);
        Ok(read(what, &self.read_majority(what, Query::of, request, essence).await?.answer)?)
    }

    /// Polls the voters, and returns one of the replies on whose `essence` a majority agrees.
    pub(crate) async fn read_majority<R: Rpc + 'static, K: PartialEq + Send + Sync>(
        &self,
        what: &str,
        method: fn(v1::Call) -> R,
        request: Prepared,
        essence: impl Fn(&R::Reply) -> Result<K, Refusal> + Send + Sync,
    ) -> Result<R::Reply, Error> {
        let id = request.id;
        // Boxed, so that this large future is not inlined into the future of every caller.
        let replies = self.await_voters(Box::pin(self.confirm(what, method(self.current(request)), essence))).await;
        let best = replies.and_then(|replies| replies.into_iter().min_by_key(R::clock_error).ok_or_else(still_silent));
        best.map_err(|refusal| failed_read(refusal, id))
    }

    /// Turns a request into a call that a node answers only after it has caught up with the leader.
    pub(crate) fn current(&self, request: Prepared) -> v1::Call {
        let named = |(proved_index, leaf): (u64, Digest)| v1::Current {
            proved_index,
            proved_leaf: Bytes::copy_from_slice(leaf.as_bytes()),
        };
        v1::Call { current: Some(self.trust().newest_proved().map(named).unwrap_or_default()), ..request.call }
    }

    /// Polls the voters until a majority gives the same refusal, or replies with the same `essence`.
    pub(crate) async fn confirm<R: Rpc + 'static, K: PartialEq + Send + Sync>(
        &self,
        what: &str,
        rpc: R,
        essence: impl Fn(&R::Reply) -> Result<K, Refusal> + Send + Sync,
    ) -> Result<Vec<R::Reply>, Refusal> {
        self.catch_up().await?;
        let rpc = Arc::new(rpc);
        let begin = || Attempts::new(Instant::now(), self.deadline(), self.members().members.len(), self.members());
        let mut attempts = begin();
        // The nodes that the last round reached, if they agreed but this handle may not fall back to a minority.
        let mut too_few = None;
        loop {
            let Some(budget) = attempts.budget(Instant::now()) else {
                return Err(give_up(attempts.give_up(), too_few));
            };
            let membership = self.members();
            let votes = self.poll(self.poll_order(), &rpc, &essence, (&mut attempts, budget)).await;
            if let Some(agreed) = votes.majority(&membership) {
                let dissenters = self.sideline_dissenters(&votes, agreed);
                // During an upgrade, a newer node knows a call that the majority does not.
                let is_too_new = agreed.as_ref().is_err_and(|verdict| verdict.code() == ErrorCode::VersionUnknown);
                if !dissenters.is_empty() && !is_too_new {
                    self.report_dissenters(what, dissenters, (&rpc, &essence), agreed).await;
                }
                return answers(&votes, agreed);
            }
            // The voters that this client knows may have been replaced.
            let count = votes.answers().count();
            if count == 0 || (attempts.is_first_round() && count < needed(&membership)) {
                self.find_new_members().await;
            }
            if self.members().version > membership.version {
                attempts = begin();
                continue;
            }
            let labels = Vec::from_iter(votes.answers().map(|(link, _)| link.label(self.trust())));
            let is_cut_off = attempts.only_connections_failed();
            let lone = votes.unanimous().filter(|_| is_cut_off);
            if let Some(agreed) = lone.filter(|_| self.falls_back_to(labels.iter().map(String::as_str))) {
                return answers(&votes, agreed);
            }
            // If the only failures are the client's own connections, do not wait for the deadline.
            for label in labels.iter().filter(|_| lone.is_none()) {
                let message = format!("no majority of the voters confirms its answer ({what})");
                attempts.add_failure((label, Source::Unknown), Refusal::new(ErrorCode::NoQuorum, message));
            }
            too_few = lone.map(|_| labels);
            match attempts.round_over(Instant::now()) {
                Round::Again(pause) => sleep_with_jitter(pause).await,
                Round::Unconfirmed(refusal) | Round::Over(refusal) => return Err(give_up(refusal, too_few)),
            }
        }
    }

    /// Asks just enough voters for a majority, and further ones as soon as one of them fails, dissents or is slow.
    async fn poll<R: Rpc + 'static, K: PartialEq + Send + Sync>(
        &self,
        links: Vec<Arc<Link>>,
        rpc: &Arc<R>,
        essence: &(impl Fn(&R::Reply) -> Result<K, Refusal> + Sync),
        (attempts, budget): (&mut Attempts, Duration),
    ) -> Votes<K, R::Reply> {
        let membership = self.members();
        let mut links = links.into_iter();
        let mut votes = Votes::default();
        let mut pending = FuturesUnordered::new();
        // The pending attempts that are expected to end in a vote.
        let mut awaited = 0;
        let mut hedge = Some(tokio::time::Instant::now() + HEDGE);
        while votes.lacking(&membership) > 0 {
            while (hedge.is_none() || awaited < votes.lacking(&membership))
                && let Some(link) = links.next()
            {
                let is_awaited = !link.is_sidelined();
                awaited += usize::from(is_awaited);
                // Spawned, so that the attempt finishes even if the other voters decide the poll: a connection that is
                // dropped halfway fails its next call.
                let asking = tokio::spawn(self.twin().ask_voter(Arc::clone(&link), Arc::clone(rpc), budget));
                pending.push(async move { (link, is_awaited, asking.await) });
            }
            let next = match hedge {
                Some(at) => tokio::time::timeout_at(at, pending.next()).await.inspect_err(|_| hedge = None),
                None => Ok(pending.next().await),
            };
            let (link, is_awaited, ended) = match next {
                Ok(Some(ended)) => ended,
                Ok(None) => break,
                Err(_) => continue,
            };
            awaited -= usize::from(is_awaited);
            let (source, answer) = ended.unwrap_or_else(|_| (Source::Unknown, Err(still_silent())));
            let vote = match &answer {
                Ok(reply) => essence(reply).map(Ok),
                // `version_unknown` needs a majority too: callers conclude from it that the cluster lacks a feature.
                Err(refusal) if is_decision(refusal) || refusal.code == ErrorCode::VersionUnknown => {
                    Ok(Err(Verdict::of(refusal)))
                }
                Err(refusal) => Err(refusal.clone()),
            };
            match (source, vote) {
                (Source::Member(node), Ok(vote)) => votes.add(node, vote, (link, answer)),
                (_, vote) => {
                    let changed =
                        || Refusal::new(ErrorCode::NoQuorum, "the node at this endpoint changed during the request");
                    let failure = vote.err().or(answer.err()).unwrap_or_else(changed);
                    if !link.sideline() && failure.code == ErrorCode::BadCertificate {
                        self.report_misbehaviour(&link, &failure.message);
                    }
                    attempts.add_failure((&link.label(self.trust()), source), failure);
                }
            }
        }
        votes
    }

    async fn ask_voter<R: Rpc>(
        self,
        link: Arc<Link>,
        rpc: Arc<R>,
        budget: Duration,
    ) -> (Source, Result<R::Reply, Refusal>) {
        if link.is_silent() {
            return (Source::Disconnected, Err(still_silent()));
        }
        let before = link.responder();
        let answer = self.attempt(&link, &*rpc, budget).await.map_err(|refusal| annotate(&self, &link, refusal));
        if answer.as_ref().is_err_and(|refusal| refusal.code == ErrorCode::DeadlineExceeded) {
            link.sideline();
        }
        (source_of(&self, (&link, before), answer.as_ref().err(), budget), answer)
    }

    /// After a poll with a majority, reinstates the nodes that agreed and sidelines the others. Returns the links that
    /// were newly sidelined.
    fn sideline_dissenters<K: PartialEq, Reply>(&self, votes: &Votes<K, Reply>, agreed: &Vote<K>) -> Vec<Arc<Link>> {
        let agreeing = || votes.votes().filter(|(vote, _)| *vote == agreed).map(|(_, (link, _))| link);
        agreeing().for_each(|link| link.reinstate());
        if agreeing().all(|link| link.state_version() >= PROVES_CHANGES) {
            self.trust().demand_proofs();
        }
        let dissenting = votes.votes().filter(|(vote, _)| *vote != agreed).map(|(_, (link, _))| link);
        let dissenters = dissenting.filter(|link| !link.sideline()).cloned().collect();
        self.avoid_sidelined();
        dissenters
    }

    /// Reports the nodes that contradict the majority. A concurrent change makes honest nodes differ too, so a node is
    /// reported only if it dissents again while the majority repeats its answer.
    async fn report_dissenters<R: Rpc + 'static, K: PartialEq + Send + Sync>(
        &self,
        what: &str,
        dissenters: Vec<Arc<Link>>,
        (rpc, essence): (&Arc<R>, &(impl Fn(&R::Reply) -> Result<K, Refusal> + Sync)),
        agreed: &Vote<K>,
    ) {
        let mut links = self.poll_order();
        links.retain(|link| !dissenters.iter().any(|dissenter| Arc::ptr_eq(link, dissenter)));
        let budget = self.deadline() / 4;
        let ask = |link: &Arc<Link>| self.twin().ask_voter(Arc::clone(link), Arc::clone(rpc), budget);
        let again = futures::future::join_all(dissenters.iter().map(ask)).await;
        let mut unconvinced = Vec::new();
        for (link, (_, answer)) in dissenters.iter().zip(again) {
            let vote =
                answer.as_ref().map_or_else(|refusal| Ok(Err(Verdict::of(refusal))), |reply| essence(reply).map(Ok));
            if vote.as_ref() == Ok(agreed) {
                link.reinstate();
            } else if answer.as_ref().err().is_none_or(is_decision) {
                unconvinced.push(link);
            }
        }
        let mut unused = Attempts::new(Instant::now(), budget, links.len(), self.members());
        if !unconvinced.is_empty()
            && self.poll(links, rpc, essence, (&mut unused, budget)).await.majority(&self.members()) == Some(agreed)
        {
            let message = format!("contradicts a majority of the voters on the {what}");
            unconvinced.into_iter().for_each(|link| self.report_misbehaviour(link, &message));
        }
    }

    fn report_misbehaviour(&self, link: &Link, predicate: &str) {
        let refusal = bad(format!("node {} {predicate}", link.label(self.trust())));
        self.report(&refusal.with("node", Detail::Text(link.name(self.trust()))));
    }
}

/// The error of a read without a majority. `too_few` are the labels of the only nodes that the client can connect to.
fn give_up(failure: Refusal, too_few: Option<Vec<String>>) -> Refusal {
    let Some(labels) = too_few else { return failure };
    let others = failure.details.get("nodes").map(Detail::to_string).filter(|nodes| !nodes.is_empty());
    let others = others.map(|nodes| format!(": {nodes}")).unwrap_or_default();
    let message =
        format!("a majority of the voters is required, but only {} can be reached{others}", labels.join(", "));
    Refusal { code: ErrorCode::NoQuorum, message, ..failure }.with(UNCONFIRMED, Detail::List(labels))
}

/// The replies of the nodes that cast the `agreed` vote, or their refusal if the vote is one.
fn answers<K: PartialEq, Reply: Clone>(votes: &Votes<K, Reply>, agreed: &Vote<K>) -> Result<Vec<Reply>, Refusal> {
    votes.votes().filter(|(vote, _)| *vote == agreed).map(|(_, (_, answer))| answer.clone()).collect()
}
