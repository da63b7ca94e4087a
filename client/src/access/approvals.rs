//! Proposals, which are requests that wait for approvals: making, reading, approving, rejecting and withdrawing them.

use std::collections::BTreeMap;

use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::id::{Digest, KeyId, Name, RequestId};
use symbolon_protocol::internal::approval::{ApprovalCommand, ProposalDetails};
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{
    Action, AsCommand, Command, MessageDigest, RequestBody, ServiceCommand, VersionSelector,
};
use symbolon_protocol::state::proposals::{ProposalState, ProposalView};

use crate::base::STATE_VERSION_5;
use crate::base::error::{Error, UNJUSTIFIED};
use crate::transport::barrier::Enforcement;
use crate::transport::client::Client;
use crate::trust::{Trust, bad};

/// A change that waits or waited for approvals. The client has verified the digest and the requester's signature, and a
/// majority of the voters has confirmed the rest.
#[derive(Debug, Clone)]
pub struct Proposal<A = Action> {
    /// What an approver signs: the digest of the request.
    pub digest: Digest,
    /// The request that is carried out, exactly as given, once it is approved.
    pub body: RequestBody<A>,
    /// The proposal's state, votes and expiry.
    pub view: ProposalView,
}

/// The result of approving, rejecting or withdrawing a proposal.
#[derive(Debug, Clone)]
pub enum Said {
    /// The proposal still waits for approvals.
    Waits,
    /// The proposal was rejected or withdrawn, and will not be carried out.
    Dropped,
    /// This was the last approval needed: the change is made, or has begun.
    Done {
        /// The outcome of the change.
        outcome: Outcome,
        /// How far any withdrawal of access is enforced; `None` if the change has only begun.
        enforcement: Option<Enforcement>,
    },
}

impl Proposal<Command> {
    fn new(trust: &Trust, view: ProposalView) -> Result<Self, Refusal> {
        let request = view.request.verify_command(&trust.cluster());
        let request =
            request.map_err(|refusal| bad(format!("returned a proposal with an invalid signature: {refusal}")))?;
        Ok(Self { digest: request.digest(), body: request.body().clone(), view })
    }

    /// Converts to a proposal of an [`Action`], if it asks for one.
    fn narrow(self) -> Option<Proposal> {
        let body = self.body.narrow().filter(|_| matches!(self.body.action, Command::Action(_)))?;
        Some(Proposal { digest: self.digest, body, view: self.view })
    }
}

impl<A: AsCommand> Proposal<A> {
    /// The key that outcomes of it name.
    fn key(&self) -> Option<KeyId> {
        let made = matches!(self.body.action.as_action(), Some(Action::CreateKey { .. }));
        match &*self.body.action.as_command() {
            _ if made => Some(self.body.action.new_key_id(&self.digest)),
            Command::Secret(_) => None,
            _ => self.body.key,
        }
    }
}

/// The one thing that was found by a digest.
fn only<T>(mut found: Vec<T>, digest: &str) -> Result<T, Error> {
    if found.len() > 1 {
        let message = format!("{} proposals begin with {digest}", found.len());
        return Err(Error::new(ErrorCode::InvalidArgument, message)
            .with_hint("give the whole digest: `symbolon approval list --all` shows them"));
    }
    found.pop().ok_or_else(|| {
        let message = format!("no proposal {digest} concerns this client");
        Error::new(ErrorCode::NotFound, message).with_hint("`symbolon approval list` shows those that do")
    })
}

/// # Approvals
impl Client {
    /// Lists the proposals of [`Client::all_proposals`] that ask for an [`Action`].
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn proposals(&self) -> Result<Vec<Proposal>, Error> {
        Ok(self.all_proposals().await?.into_iter().filter_map(Proposal::narrow).collect())
    }

    /// Lists the open and closed proposals that concern this client, oldest first. Auditors see all of them.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn all_proposals(&self) -> Result<Vec<Proposal<Command>>, Error> {
        let mut prepared = self.prepare(Action::ListProposals)?;
        prepared.call.all_commands = true;
        let views: Vec<ProposalView> = self.confirm_policies("list of proposals", prepared).await?;
        let proposals = views.into_iter().map(|view| Proposal::new(self.trust(), view));
        Ok(proposals.collect::<Result<_, _>>()?)
    }

    /// Finds a proposal by its digest, or by a prefix of it. A short prefix proves nothing: a requester can make two
    /// proposals that share it.
    ///
    /// # Errors
    /// `not_found`, `invalid_argument` when several begin like this, and the [general errors](Client#the-error-table)
    /// of a read.
    pub async fn proposal(&self, digest: &str) -> Result<Proposal, Error> {
        only(Vec::from_iter(self.any_proposal(digest).await?.narrow()), digest)
    }

    /// Like [`Client::proposal`], for any command.
    ///
    /// # Errors
    /// As [`Client::proposal`].
    pub async fn any_proposal(&self, digest: &str) -> Result<Proposal<Command>, Error> {
        let mut found = self.all_proposals().await?;
        found.retain(|proposal| proposal.digest.to_string().starts_with(digest));
        self.with_uploaded_edits(only(found, digest)?).await
    }

    /// The justification of a proposal, if its requester gave one.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn justification_of(&self, proposal: &Digest) -> Result<Option<String>, Error> {
        Ok(self.details_of(proposal).await?.justification)
    }

    /// Adds this handle's justification to a proposal from an earlier call, unless it has one. The proposal waits
    /// either way, so a failure is only reported.
    #[doc(hidden)]
    pub async fn justify_earlier(&self, proposal: Digest) {
        let Some(text) = self.justification() else { return };
        if let Err(error) = Box::pin(self.justify_once(proposal, text)).await {
            let message =
                format!("proposal {proposal} already exists, and this justification was not added to it: {error}");
            self.report(&Refusal::new(error.code(), message).with(UNJUSTIFIED, Detail::Text(proposal.to_string())));
        }
    }

    async fn justify_once(&self, proposal: Digest, text: &str) -> Result<(), Error> {
        match self.justification_of(&proposal).await? {
            None => self.justify(proposal, text).await,
            Some(first) if first == text => Ok(()),
            Some(_) => {
                Err(Error::new(ErrorCode::AlreadyExists, "the first one stands, unless you withdraw it and ask again"))
            }
        }
    }

    /// The [details](Client::proposal_details) of one proposal.
    #[doc(hidden)]
    pub async fn details_of(&self, proposal: &Digest) -> Result<ProposalDetails, Error> {
        Ok(self.proposal_details().await?.remove(proposal).unwrap_or_default())
    }

    /// The details of [`Client::all_proposals`], by digest. There are none below state version 5.
    #[doc(hidden)]
    pub async fn proposal_details(&self) -> Result<BTreeMap<Digest, ProposalDetails>, Error> {
        if self.state_version_at_least_2().await? < STATE_VERSION_5 {
            return Ok(BTreeMap::new());
        }
        self.query_majority("details of proposals", self.prepare(ApprovalCommand::ListDetails)?).await
    }

    /// The name of the key that a proposal is about, according to the key's certificate; `None` if it is about no
    /// existing key.
    ///
    /// # Errors
    /// `bad_certificate` when the node that told the name meant another key, and those of [`Client::show_key`].
    pub async fn key_of(&self, proposal: &Proposal<impl AsCommand>) -> Result<Option<Name>, Error> {
        let (Some(id), Some(name)) = (proposal.body.key, &proposal.view.key) else { return Ok(None) };
        if Trust::certified_id(&self.show_key(name).await?)? == id {
            return Ok(Some(name.clone()));
        }
        Err(Error::from(bad(format!("claims that the proposal is about key `{name}`, but it is about another key"))))
    }

    /// Approves a proposal by signing its digest. The last approval returns once the change is made and any withdrawal
    /// is enforced. For a new key version or a redistribution, it returns once that has begun.
    ///
    /// # Errors
    /// `permission_denied` if this client is in no approving group, `already_exists` if it has approved before,
    /// `wrong_state` when it is too late; what the change itself may be refused with; and the
    /// [general errors](Client#the-error-table) of a change.
    pub async fn approve(&self, proposal: &Proposal<impl AsCommand>) -> Result<(RequestId, Said), Error> {
        self.speak(proposal, Action::Approve { proposal: proposal.digest }).await
    }

    /// Rejects a proposal. It is dropped once it has as many rejections as it needs approvals.
    ///
    /// # Errors
    /// As [`Client::approve`].
    pub async fn reject(&self, proposal: &Proposal<impl AsCommand>) -> Result<(RequestId, Said), Error> {
        self.speak(proposal, Action::Reject { proposal: proposal.digest }).await
    }

    /// Withdraws a proposal that this client made.
    ///
    /// # Errors
    /// `permission_denied` when another client asked, `wrong_state` when it is too late, and the
    /// [general errors](Client#the-error-table) of a change.
    pub async fn withdraw(&self, proposal: &Proposal<impl AsCommand>) -> Result<(RequestId, Said), Error> {
        self.speak(proposal, Action::Withdraw { proposal: proposal.digest }).await
    }

    /// Asks for approval of a use of a key, unless the same request waits already. Its messages are compared if they are approved.
    pub(crate) async fn propose_use(
        &self,
        payload_type: &str,
        command: Command,
        (key, version): (KeyId, VersionSelector),
        (messages, are_approved): (Vec<MessageDigest>, bool),
    ) -> Result<Digest, Error> {
        let is_same = |Proposal { body, view, .. }: &Proposal<Command>| {
            view.state == ProposalState::Waiting
                && (body.client, &body.action, body.key, body.version)
                    == (self.identity(), &command, Some(key), version)
                && (body.payload_type.as_str(), &body.context) == (payload_type, self.context())
                && (body.messages == messages || !are_approved)
        };
        let _proposing = self.proposing().await;
        if let Some(waiting) = self.all_proposals().await?.into_iter().find(is_same) {
            self.justify_earlier(waiting.digest).await;
            return Ok(waiting.digest);
        }
        let prepared = self.prepare_as(payload_type, command, Some(key), version, messages)?;
        match self.commit(prepared, Some(key), None).await {
            Err(error) => error.proposal().ok_or(error),
            Ok(_) => Err(Error::new(
                ErrorCode::Internal,
                "the node accepted a use of a key without the approvals that were requested",
            )),
        }
    }

    async fn speak(&self, proposal: &Proposal<impl AsCommand>, action: Action) -> Result<(RequestId, Said), Error> {
        let is_approval = matches!(action, Action::Approve { .. });
        let mut prepared = self.prepare(action)?;
        if let Some(change) = prepared.change.as_mut().filter(|_| is_approval) {
            change.approves(&proposal.body.action.as_command());
        }
        let request_id = prepared.id;
        let key = match &*proposal.body.action.as_command() {
            // Its request has only the key's name.
            Command::Service(ServiceCommand::Promote(name)) => Some(self.peek_key(name).await?.view.id),
            _ => proposal.key(),
        };
        let committed = self.commit(prepared, key, None).await?;
        let said = match committed.outcome {
            Outcome::Waiting { .. } => Said::Waits,
            Outcome::Dropped { .. } => Said::Dropped,
            outcome => Said::Done { outcome, enforcement: committed.enforcement },
        };
        if let Some(name) = &proposal.view.key {
            self.key_cache().remove(name);
        }
        if matches!((&said, &*proposal.body.action.as_command()), (Said::Done { .. }, Command::Delegation(_))) {
            super::delegation::outlast_caches().await;
        }
        Ok((request_id, said))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_beginning_of_a_digest_means_one_proposal_or_none() {
        let meant = |found: &[u8]| only(found.to_vec(), "5f0c1234").map_err(|error| error.code());
        assert_eq!(meant(&[1]), Ok(1));
        assert_eq!(meant(&[1, 2]), Err(ErrorCode::InvalidArgument));
        assert_eq!(meant(&[]), Err(ErrorCode::NotFound));
    }
}
