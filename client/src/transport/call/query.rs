//! Commands that the asked node answers itself, over the `Query` call.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use symbolon_protocol::error::{ErrorCode, Fault, STALE};
use symbolon_protocol::genesis::MemberRole;
use symbolon_protocol::id::Name;
use symbolon_protocol::membership::majority;
use symbolon_protocol::wire::Wire;
use symbolon_rpc::{convert, v1};
use tokio::time::{Instant, sleep};

use crate::base::error::Error;
use crate::transport::call::request::Prepared;
use crate::transport::client::Client;
use crate::transport::link::rpc::Query;
use crate::trust::read;

/// The first and the longest pause before the voters are asked again.
const MAJORITY_RETRY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_millis(800));

/// Whether the node could not catch up first. Its answer may then lack a withdrawal, and its refusal a grant.
fn is_stale(reply: &Result<v1::QueryReply, Error>) -> bool {
    match reply {
        Ok(reply) => reply.index.is_none(),
        Err(refusal) => refusal.details().contains_key(STALE),
    }
}

impl Client {
    /// Asks any node, or [a majority](Client::by_majority). `what` names the answer in errors.
    pub(crate) async fn query_any<A: Wire>(&self, what: &str, request: Prepared) -> Result<A, Error> {
        if self.asks_majority() {
            let ask = |client: Self, node: Name| {
                let request = request.clone();
                async move {
                    let reply = client.reply_of(&node, request, Vec::new()).await;
                    if is_stale(&reply) {
                        return Err(Error::new(ErrorCode::NoQuorum, format!("{node} is behind")));
                    }
                    reply.map(|reply| reply.answer)
                }
            };
            let question = format!("the {what}");
            let started = Instant::now();
            let (mut pause, longest) = MAJORITY_RETRY;
            loop {
                match Box::pin(self.ask_majority(&question, &ask)).await {
                    // An election may be under way, or the answer changing.
                    Err(error) if error.code() == ErrorCode::NoQuorum && started.elapsed() < self.deadline() => {
                        sleep(pause).await;
                        pause = longest.min(2 * pause);
                    }
                    answer => return Ok(read(what, &answer?)?),
                }
            }
        }
        self.query(Query::of, request, |reply: v1::QueryReply| read(what, &reply.answer)).await
    }

    /// Asks one member, once.
    pub(crate) async fn query_node<A: Wire>(
        &self,
        node: &Name,
        what: &str,
        request: Prepared,
        attachment: Vec<u8>,
    ) -> Result<A, Error> {
        let id = request.id;
        let reply = self.reply_of(node, request, attachment).await?;
        read(what, &reply.answer).map_err(|refusal| Error::from(convert::bounded(refusal)).of_request(id))
    }

    async fn reply_of(&self, node: &Name, request: Prepared, attachment: Vec<u8>) -> Result<v1::QueryReply, Error> {
        let link = self.link_to(node).await?;
        let rpc = Query(v1::QueryCall { call: Some(request.call), attachment: attachment.into() });
        let reply = Box::pin(self.attempt(&link, &rpc, self.deadline())).await;
        reply.map_err(|refusal| Error::from(convert::bounded(refusal)).of_request(request.id))
    }

    /// The answer, or the refusal, on which a majority of the voters agree. `what` names the question in errors.
    pub(crate) async fn ask_majority<A: Clone + PartialEq, F: Future<Output = Result<A, Error>>>(
        &self,
        what: &str,
        ask: impl Fn(Self, Name) -> F,
    ) -> Result<A, Error> {
        if let Some(agreed) = self.ask_voters(&ask).await {
            return agreed;
        }
        // The answer may have changed meanwhile, or this client may not know today's voters.
        self.list_members().await?;
        let split = || Error::new(ErrorCode::NoQuorum, format!("no majority of the voters agrees on {what}"));
        self.ask_voters(&ask).await.unwrap_or_else(|| Err(split()))
    }

    async fn ask_voters<A: Clone + PartialEq, F: Future<Output = Result<A, Error>>>(
        &self,
        ask: &impl Fn(Self, Name) -> F,
    ) -> Option<Result<A, Error>> {
        let membership = self.trust().membership();
        let mut replies = FuturesUnordered::new();
        for member in membership.members.values().filter(|member| member.role == MemberRole::Voter) {
            replies.push(ask(self.with_deadline(self.deadline() / 3), member.name.clone()));
        }
        let majority = majority(replies.len());
        let mut votes = Vec::new();
        while let Some(reply) = replies.next().await {
            let vote = reply.clone().map_err(|error| error.code());
            if vote.as_ref().is_err_and(|code| code.row().fault != Fault::Caller) {
                continue;
            }
            if votes.iter().filter(|other| **other == vote).count() + 1 >= majority {
                return Some(reply);
            }
            votes.push(vote);
        }
        None
    }
}
