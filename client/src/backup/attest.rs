//! Reads a snapshot from one voter, and has a majority confirm that they had the same state at that entry.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use symbolon_protocol::backup::snapshot::Origin;
use symbolon_protocol::backup::{PAGE_BYTES, SNAPSHOT_BYTES};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{Digest, NodeId};
use symbolon_protocol::identity::{PublicKey, Signature};
use symbolon_protocol::internal::strict::Votes;
use symbolon_protocol::request::{BackupCommand, Command};
use symbolon_protocol::state::backups::view::SnapshotPage;
use symbolon_protocol::wire::Wire;

use crate::base::error::Error;
use crate::transport::call::unconfirmed::Unconfirmed;
use crate::transport::client::Client;
use crate::trust::{bad, read};

/// Snapshots that are tried.
const TRIES: usize = 4;
/// Lets a lagging node catch up.
const RETRY_DELAY: Duration = Duration::from_millis(300);

/// A kind of snapshot, with its requests.
pub(super) trait Attestable: Sync {
    /// What is read.
    type Content: Wire + Send;
    /// What voters sign for it.
    type Manifest: Send + Sync;

    fn page(&self, page: u8) -> Command;
    fn manifest(&self, content: &Self::Content, origin: Origin, membership: u64) -> Self::Manifest;
    fn attest(&self, manifest: &Self::Manifest) -> Command;
    fn is_signed(manifest: &Self::Manifest, voter: &PublicKey, signature: &Signature) -> bool;
}

/// Where a snapshot is taken.
pub(super) struct Voters<'a> {
    /// The backup or session.
    pub(super) backup: Digest,
    /// An entry that the snapshot should not be older than.
    pub(super) at_least: u64,
    /// Voters that are not waited for at the first try.
    pub(super) down: &'a BTreeSet<NodeId>,
}

impl Client {
    /// A snapshot with its manifest, and the signatures of a majority of the voters.
    pub(super) async fn attested<A: Attestable>(
        &self,
        kind: &A,
        voters: &Voters<'_>,
    ) -> Result<(A::Content, A::Manifest, Votes), Error> {
        let mut refusals = Vec::new();
        for attempt in 0..TRIES {
            self.list_members().await?;
            let (content, origin, membership) = match self.take_snapshot(kind, voters, attempt).await {
                Ok(taken) => taken,
                Err(error) if attempt + 1 == TRIES => return Err(error),
                Err(_) => continue,
            };
            let manifest = kind.manifest(&content, origin, membership);
            let is_signed = |voter: &PublicKey, signature: &Signature| A::is_signed(&manifest, voter, signature);
            match self.collect_votes(kind.attest(&manifest), (membership, Duration::ZERO), is_signed).await {
                Ok(votes) => return Ok((content, manifest, votes)),
                Err(causes) => refusals = causes,
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Err(Error::new(ErrorCode::NoQuorum, format!("too few voters signed the backup: {}", refusals.join("; "))))
    }

    /// Has every voter hold a view of its state, and reads the snapshot from one that holds a later view. Each attempt
    /// asks another, in case one lies.
    async fn take_snapshot<A: Attestable>(
        &self,
        kind: &A,
        &Voters { backup, at_least, down }: &Voters<'_>,
        attempt: usize,
    ) -> Result<(A::Content, Origin, u64), Error> {
        let quick = &self.with_deadline(self.deadline() / 2);
        let hold = |node: NodeId, at_least| async move {
            let name = self.member_name(node)?;
            let request = self.prepare(BackupCommand::Hold { backup, at_least })?;
            Ok::<_, Error>((node, quick.query_node::<u64>(&name, "index", request, Vec::new()).await?.for_check()))
        };
        let mut asked: Vec<NodeId> = self.trust().membership().voters().into_keys().collect();
        asked.retain(|node| attempt > 0 || !down.contains(node));
        let answers = join_all(asked.into_iter().map(|node| hold(node, at_least))).await;
        let held: Vec<(NodeId, u64)> = answers.iter().flatten().copied().collect();
        let Some((source, _)) = held.iter().cycle().nth(attempt) else {
            let none = || Error::new(ErrorCode::NoQuorum, "no voter answers");
            return Err(answers.into_iter().find_map(Result::err).unwrap_or_else(none));
        };
        hold(*source, held.iter().map(|(_, index)| *index).max().unwrap_or_default()).await?;
        let name = self.member_name(*source)?;
        let mut encoded = Vec::new();
        for page in (0..).take(SNAPSHOT_BYTES / PAGE_BYTES + 1) {
            let answer = self.query_node(&name, "snapshot", self.prepare(kind.page(page))?, Vec::new()).await;
            let SnapshotPage { origin, membership, bytes } =
                answer.map(Unconfirmed::for_check).map_err(|error| match error.code() {
                    ErrorCode::TooLarge => {
                        error.with_hint("delete secrets, remove clients, or exclude keys from backups")
                    }
                    _ => error,
                })?;
            encoded.extend_from_slice(&bytes.0);
            if bytes.0.len() < PAGE_BYTES {
                return Ok((read("snapshot", &encoded)?, origin, membership));
            }
        }
        Err(bad("keeps returning further pages of the snapshot").into())
    }
}
