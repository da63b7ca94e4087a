//! The calls behind `symbolon config` (`docs/spec/config.md`). They need state version 4, and any release may change them.

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{KeyId, Name};
use symbolon_protocol::internal::config::{ConfigCommand, Configuration, KeyConfiguration, Piece};
use symbolon_protocol::payload;
use symbolon_protocol::request::{Command, VersionSelector};
use symbolon_protocol::state::proposals::ProposalState;
use symbolon_rpc::v1;

use crate::access::approvals::Proposal;
use crate::base::error::Error;
use crate::transport::barrier::Enforcement;
use crate::transport::client::Client;
use crate::transport::link::rpc::Query;
use crate::trust::{bad, read};

impl Client {
    /// The cluster's rules, according to a majority of the voters.
    #[doc(hidden)]
    pub async fn configuration(&self) -> Result<Configuration, Error> {
        self.without_fallback().query_majority("configuration", self.prepare(ConfigCommand::Show)?).await
    }

    /// Every key with its rules, by name, according to a majority of the voters.
    #[doc(hidden)]
    pub async fn key_configurations(&self) -> Result<Vec<KeyConfiguration>, Error> {
        let mut keys: Vec<KeyConfiguration> = Vec::new();
        loop {
            let after: Option<Name> = keys.last().map(|key| key.name.clone());
            let request = self.prepare(ConfigCommand::ShowKeys { after: after.clone() })?;
            let page: Vec<KeyConfiguration> =
                self.without_fallback().query_majority("rules of the keys", request).await?;
            match page.last() {
                None => return Ok(keys),
                Some(last) if Some(&last.name) > after.as_ref() => keys.extend(page),
                Some(_) => return Err(bad("returned a page of keys that does not advance the list").into()),
            }
        }
    }

    /// Commits one command of a plan, which is about all versions of `key`, or about no key.
    #[doc(hidden)]
    pub async fn commit_planned(&self, command: Command, key: Option<KeyId>) -> Result<Option<Enforcement>, Error> {
        let request = self.prepare_as(payload::RAW, command, key, VersionSelector::All, Vec::new())?;
        Ok(self.commit(request, key, None).await?.enforcement)
    }

    /// Puts the uploaded edits of an atomic change of access into its proposal, which names them only by their digests.
    pub(super) async fn with_uploaded_edits(
        &self,
        mut proposal: Proposal<Command>,
    ) -> Result<Proposal<Command>, Error> {
        let Command::Config(ConfigCommand::Apply(change)) = &mut proposal.body.action else { return Ok(proposal) };
        if change.uploaded.is_empty() {
            return Ok(proposal);
        }
        let uploaded = &change.uploaded;
        let check = |reply: v1::QueryReply| {
            let pieces: Vec<Piece> = read("pieces of a change", &reply.answer)?;
            let is_genuine = pieces.iter().map(Piece::digest).eq(uploaded.iter().copied());
            if is_genuine { Ok(pieces) } else { Err(bad("returned edits that differ from the proposed ones")) }
        };
        match self.read_one(Query::of, self.prepare(ConfigCommand::ShowPieces(proposal.digest))?, check).await {
            Ok(pieces) => {
                change.last.edits.splice(..0, pieces.for_display().into_iter().flat_map(|piece| piece.edits));
                change.uploaded.clear();
            }
            // Pieces are not kept for a proposal that has ended.
            Err(error) if error.code() == ErrorCode::NotFound && proposal.view.state != ProposalState::Waiting => {}
            Err(error) => return Err(error),
        }
        Ok(proposal)
    }
}
