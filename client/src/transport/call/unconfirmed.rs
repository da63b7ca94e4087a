//! Reads that one node answers. Their results are wrapped in [`Unconfirmed`], and only the commands listed here may be
//! read this way.

use std::time::Duration;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::Name;
use symbolon_protocol::wire::Wire;
use symbolon_rpc::{convert, v1};

use crate::base::error::Error;
use crate::transport::call::request::{Prepared, failed_read};
use crate::transport::client::Client;
use crate::transport::link::Link;
use crate::transport::link::rpc::{Query, Rpc};
use crate::trust::read;

/// Which nodes may answer a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Freshness {
    /// Only a node that has caught up with the leader.
    Current,
    /// Any node, even one that is cut off.
    Any,
}

/// The commands that may be asked of one node, by name. `docs/threat-model.md` has the same table, with what a
/// Byzantine node can gain from each.
const UNCONFIRMED: &[(Freshness, &[&str])] = &[
    // Lists that change too often for a majority to agree on a page.
    (
        Freshness::Current,
        &[
            "list keys",
            "list secrets",
            "list catalog",
            "list sessions",
            "list leases",
            "list certificates",
            "show delegation",
        ],
    ),
    // Labels and dates in the reply to a write.
    (Freshness::Current, &["show written secret"]),
    // Data that the holders verify when it is used.
    (Freshness::Current, &["fetch secret", "prepare secret"]),
    (Freshness::Any, &["show key"]),
    // Data that the client verifies, by signatures or digests.
    (Freshness::Any, &["list members", "show blame", "show access change", "attest key", "show ceremony"]),
    // The progress of a job, and the report of a barrier, which the client verifies.
    (Freshness::Any, &["show key generation"]),
    (Freshness::Any, &["read import key", "deliver imported share", "read restore key", "stage restored shares"]),
    (
        Freshness::Any,
        &[
            "list backup contents",
            "deal to custodians",
            "hold backup snapshot",
            "read backup snapshot",
            "sign backup manifest",
            "poll for changes",
            "list backup offers",
            "read backup increment",
            "sign backup increment",
            "attest dealings",
            "attest history",
        ],
    ),
    // Diagnostics, and a node's own records.
    (
        Freshness::Any,
        &[
            "status",
            "examine nodes",
            "show strictness",
            "show time",
            "list operations",
            "show key controls",
            "explain request",
            "read usage log",
            "read events",
            "audit",
        ],
    ),
];

fn freshness(request: &Prepared) -> Result<Freshness, Refusal> {
    let listed = UNCONFIRMED.iter().find(|(_, names)| names.contains(&request.name));
    let unlisted = || Refusal::new(ErrorCode::Internal, format!("`{}` needs a majority of the voters", request.name));
    listed.map(|(freshness, _)| *freshness).ok_or_else(unlisted)
}

/// One node's answer. No decision may rest on it.
#[must_use]
pub(crate) struct Unconfirmed<T>(T);

impl<T> Unconfirmed<T> {
    /// The answer, to be shown as a list or a diagnosis.
    pub(crate) fn for_display(self) -> T {
        self.0
    }

    /// The answer, for a caller that verifies it, or that sends it to holders who do.
    pub(crate) fn for_check(self) -> T {
        self.0
    }
}

impl Client {
    /// Asks one node after another, until `check` accepts a reply. A refusal still needs a majority.
    pub(crate) async fn read_one<R: Rpc, T>(
        &self,
        method: fn(v1::Call) -> R,
        request: Prepared,
        check: impl Fn(R::Reply) -> Result<T, Refusal> + Send + Sync,
    ) -> Result<Unconfirmed<T>, Error> {
        let id = request.id;
        let answer = match freshness(&request)? {
            Freshness::Current => self.await_voters(self.call(method(self.current(request)), check)).await,
            Freshness::Any => self.call(method(request.call), check).await,
        };
        answer.map(Unconfirmed).map_err(|refusal| failed_read(refusal, id))
    }

    /// [`Client::read_one`] for a command that goes over the `Query` call. `what` names the answer in errors.
    pub(crate) async fn query_one<A: Wire>(&self, what: &str, request: Prepared) -> Result<Unconfirmed<A>, Error> {
        self.read_one(Query::of, request, |reply| read(what, &reply.answer)).await
    }

    /// Reads a page of a list from one node, or from a majority if this handle [confirms
    /// lists](Client::with_confirmed_lists).
    pub(crate) async fn query_list<A: Wire>(&self, what: &str, request: Prepared) -> Result<A, Error> {
        if self.confirms_lists() {
            return self.query_majority(what, request).await;
        }
        self.query_one(what, request).await.map(Unconfirmed::for_display)
    }

    /// Asks one member, once.
    pub(crate) async fn query_node<A: Wire>(
        &self,
        node: &Name,
        what: &str,
        request: Prepared,
        attachment: Vec<u8>,
    ) -> Result<Unconfirmed<A>, Error> {
        let link = self.link_to(node).await?;
        let method = |call| Query(v1::QueryCall { call: Some(call), attachment: attachment.into() });
        let reply = Box::pin(self.ask_at(&link, method, &request, self.deadline())).await;
        let answer = reply.and_then(|reply| read(what, &reply.0.answer)).map(Unconfirmed);
        answer.map_err(|refusal| Error::from(convert::bounded(refusal)).of_request(request.id))
    }

    /// Asks one endpoint, once.
    pub(crate) async fn ask_at<R: Rpc>(
        &self,
        link: &Link,
        method: impl FnOnce(v1::Call) -> R,
        request: &Prepared,
        budget: Duration,
    ) -> Result<Unconfirmed<R::Reply>, Refusal> {
        freshness(request)?;
        self.attempt(link, &method(request.call.clone()), budget).await.map(Unconfirmed)
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::collections::BTreeSet;

    use symbolon_protocol::identity::Identity;
    use symbolon_protocol::request::SessionCommand;

    use super::*;
    use crate::transport::connect::config::Config;
    use crate::trust::tests::genesis;

    #[test]
    fn the_threat_model_names_every_unconfirmed_read() {
        let page = include_str!("../../../../docs/threat-model.md");
        let (_, section) = page.split_once("### Reads that one node answers").unwrap();
        let rows = section.lines().skip_while(|line| !line.starts_with('|')).take_while(|line| line.starts_with('|'));
        let first_cells = rows.filter_map(|row| row.split('|').nth(1));
        let documented = BTreeSet::from_iter(first_cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)));
        assert_eq!(documented, UNCONFIRMED.iter().flat_map(|(_, names)| names.iter().copied()).collect());
    }

    #[tokio::test]
    async fn a_read_that_is_not_listed_cannot_be_asked_of_one_node() {
        let client = Client::connect(Config::new(genesis(), Identity::from_seed(&[99; 32]))).await.unwrap();
        let answer = client.query_one::<()>("own identity", client.prepare(SessionCommand::ShowOwn).unwrap()).await;
        assert_eq!(answer.map(Unconfirmed::for_display).unwrap_err().code(), ErrorCode::Internal);
    }
}
