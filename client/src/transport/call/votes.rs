//! Has a majority of the voters sign something for readers who are offline.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{Digest, NodeId};
use symbolon_protocol::identity::{PublicKey, Signature};
use symbolon_protocol::internal::strict::{
    SetSummary, Signed, StrictCommand, VoterProof, VoterStatement, Votes, Vouched, Vouchers,
};
use symbolon_protocol::membership::is_majority;
use symbolon_protocol::request::Command;
use tokio::time::timeout;

use crate::base::error::Error;
use crate::transport::client::Client;

/// How long a proof waits for each voter beyond a majority. Its reader may know other voters, and needs a majority of those.
const GRACE: Duration = Duration::from_millis(250);

impl Client {
    /// The signatures of a majority on what a command asks for, or each voter's refusal. Once it has a majority, it
    /// waits for `grace` for each further voter.
    pub(crate) async fn collect_votes(
        &self,
        command: Command,
        (membership, grace): (u64, Duration),
        is_signed: impl Fn(&PublicKey, &Signature) -> bool + Sync,
    ) -> Result<Votes, Vec<String>> {
        let voters = self.trust().followed().at(membership).map(|members| members.voters()).unwrap_or_default();
        let command = &command;
        let is_signed = &is_signed;
        let ask = |(node, key)| async move { (node, self.vote_of((node, key), command, is_signed).await) };
        let mut answers: FuturesUnordered<_> = voters.clone().into_iter().map(ask).collect();
        let mut votes = Votes { membership, ..Votes::default() };
        let mut refusals = Vec::new();
        loop {
            let has_majority = is_majority(votes.signatures.len(), voters.len());
            let next =
                if has_majority { timeout(grace, answers.next()).await.ok().flatten() } else { answers.next().await };
            let Some((node, answer)) = next else { return if has_majority { Ok(votes) } else { Err(refusals) } };
            match answer {
                Ok((signature, vouchers)) => {
                    votes.signatures.insert(node, signature);
                    votes.vouchers.merge(&vouchers);
                }
                Err(error) => refusals.push(format!("{}: {}", self.node_name(node), error.message())),
            }
        }
    }

    async fn vote_of(
        &self,
        (node, signer): (NodeId, PublicKey),
        command: &Command,
        is_signed: &(impl Fn(&PublicKey, &Signature) -> bool + Sync),
    ) -> Result<(Signature, Vouchers), Error> {
        let request = self.prepare(command.clone())?;
        let name = self.member_name(node)?;
        let answer = self.query_node::<Vouched<Signature>>(&name, "signature", request, Vec::new());
        let (signature, offered) = answer.await?.for_check().into_parts();
        if !is_signed(&signer, &signature) {
            return Err(Error::new(ErrorCode::BadSignature, "its signature is invalid"));
        }
        let Some(scope) = self.trust().scope() else { return Ok((signature, Vouchers::default())) };
        Ok((signature, offered.select(scope, &[Signed { signer, signature }])?))
    }

    /// In a strict cluster, the voters' proof that these sets of dealings are of the cluster's certificates.
    pub(crate) async fn prove_sets(&self, backup: Digest, sets: Vec<SetSummary>) -> Result<Option<VoterProof>, Error> {
        let command = StrictCommand::AttestDealings { backup, sets: sets.clone() };
        self.prove_statement(command, VoterStatement::Dealings(sets)).await
    }

    /// In a strict cluster, the voters' proof that the history had this root at this size.
    pub(crate) async fn prove_history(&self, size: u64, root: Digest) -> Result<Option<VoterProof>, Error> {
        self.prove_statement(StrictCommand::AttestHistory { size, root }, VoterStatement::History { size, root }).await
    }

    async fn prove_statement(
        &self,
        command: StrictCommand,
        statement: VoterStatement,
    ) -> Result<Option<VoterProof>, Error> {
        if !self.trust().is_strict() {
            return Ok(None);
        }
        let cluster = self.trust().cluster();
        let is_signed = |voter: &PublicKey, signature: &Signature| statement.is_signed_by(voter, &cluster, signature);
        match self.collect_votes(command.into(), (self.members().version, GRACE), is_signed).await {
            Ok(votes) => Ok(Some(VoterProof { statement, votes })),
            Err(causes) => Err(Error::new(ErrorCode::NoQuorum, format!("too few voters vouch: {}", causes.join("; ")))),
        }
    }
}
