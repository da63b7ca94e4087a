//! Archiving a node's usage log, and trimming it afterwards.

pub(super) mod file;

use std::io::Write;
use std::time::{Duration, Instant};

use symbolon_protocol::audit::question::{PlaceAnswer, Question};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{Digest, Name, NodeId};
use symbolon_protocol::request::{UsageCommand, UsageRecords};
use symbolon_protocol::usage::UsageRecord;
use symbolon_protocol::wire::Wire;

pub use self::file::UsageArchive;
use self::file::{ArchiveWriter, failed};
use crate::base::error::Error;
use crate::transport::call::discovery::no_member;
use crate::transport::client::Client;
use crate::transport::link::Link;
use crate::transport::link::rpc::Query;
use crate::trust::read;

/// How long the other nodes get to name their anchors.
const ANCHOR_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval at which a trimming node is asked how far it is.
const POLL: Duration = Duration::from_millis(200);

/// # Archiving usage logs
impl Client {
    /// Writes a node's oldest usage records that are not archived yet, up to `max_records`, as an archive. Returns their
    /// number; with none, nothing is written. The records must match the node's latest anchor in the history.
    ///
    /// # Errors
    /// `not_found` for an unknown node, `verification_failed` for records that were altered, `local_file` if writing fails,
    /// and those of any read. What was written is then no archive.
    pub async fn archive_usage_log(
        &self,
        node: &Name,
        max_records: u64,
        out: &mut (dyn Write + Send),
    ) -> Result<u64, Error> {
        self.list_members().await?;
        let id = self.member_id(node)?;
        let link = self.link_by_id(id, node).await?;
        let anchors = self.anchors_of(id).await?;
        let mut page = self.usage_records(&link, 0, max_records).await?;
        let Some(first) = page.records.first().map(|record| record.sequence) else { return Ok(0) };
        // Records that are added meanwhile are left for the next archive.
        let last = page.newest.min(first.saturating_add(max_records.saturating_sub(1)));
        let mut archive = ArchiveWriter::begin(out, self.trust(), id, first)?;
        loop {
            let Some(end) = page.end.filter(|_| !page.records.is_empty()) else {
                return Err(failed(format!("{node} withholds usage records that it claims to have")));
            };
            for record in &page.records {
                check_anchors(node, record, &anchors)?;
                archive.add(record)?;
            }
            let next = archive.next_number();
            if next > last {
                return archive.finish(&end).map(|()| next - first);
            }
            page = self.usage_records(&link, next, last - next + 1).await?;
        }
    }

    /// Makes a node remove the archived records. Store the archive safely first. The history records this. Waits for
    /// the node up to the client's deadline, and returns whether it has finished; if not, it continues in the
    /// background.
    ///
    /// # Errors
    /// `wrong_state` if the node has older records that are in no archive, and the
    /// [general errors](Client#the-error-table) of a change.
    pub async fn trim_usage_log(&self, archive: &UsageArchive) -> Result<bool, Error> {
        let link = self.link_by_id(archive.end().node, archive.node()).await?;
        let unarchived = self.usage_records(&link, 0, 1).await?.records.first().map(|record| record.sequence);
        if let Some(oldest) = unarchived.filter(|oldest| *oldest <= archive.last()) {
            if oldest < archive.first() {
                let node = archive.node();
                let first = archive.first();
                let message = format!("the archive begins with record {first}, but {node} still has record {oldest}");
                return Err(Error::new(ErrorCode::WrongState, message).with_hint("make a new archive"));
            }
            self.commit(self.prepare(UsageCommand::Trim(archive.end().clone()))?, None, None).await?;
        }
        let begun = Instant::now();
        while self.usage_records(&link, 0, 1).await?.oldest <= archive.last() {
            if begun.elapsed() >= self.deadline() {
                return Ok(false);
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(true)
    }

    /// A link that accepts only that member's replies.
    async fn link_by_id(&self, id: NodeId, name: &Name) -> Result<Link, Error> {
        let links = self.with_deadline(ANCHOR_TIMEOUT).links_to_all().await?;
        links.into_iter().find(|link| link.node(self.trust()) == Some(id)).ok_or_else(|| no_member(name))
    }

    /// The latest anchor of a node's log according to each member that answers.
    async fn anchors_of(&self, node: NodeId) -> Result<Vec<(u64, Digest)>, Error> {
        let client = self.with_deadline(ANCHOR_TIMEOUT);
        let links = client.links_to_all().await?;
        let asked = links.iter().map(|link| client.ask_audit_at::<PlaceAnswer>(link, Question::Place { size: 0 }));
        let anchors = futures::future::join_all(asked).await.into_iter().flatten().flat_map(|place| place.anchors);
        Ok(anchors.filter(|(of, _)| *of == node).map(|(_, anchor)| (anchor.sequence, anchor.digest)).collect())
    }

    pub(super) async fn usage_records(&self, link: &Link, from: u64, wanted: u64) -> Result<UsageRecords, Error> {
        let limit = u32::try_from(wanted).unwrap_or(u32::MAX).min(UsageCommand::MAX_RECORDS);
        self.ask_usage_log(link, UsageCommand::Read { from, limit }).await
    }

    pub(super) async fn ask_usage_log<A: Wire>(&self, link: &Link, command: UsageCommand) -> Result<A, Error> {
        let prepared = self.prepare(command)?;
        let reply = self.ask_at(link, Query::of, &prepared, self.deadline()).await;
        let page = reply.and_then(|reply| read("page of usage records", &reply.for_check().answer));
        page.map_err(|refusal| Error::from(refusal).of_request(prepared.id))
    }
}

fn check_anchors(node: &Name, record: &UsageRecord, anchors: &[(u64, Digest)]) -> Result<(), Error> {
    if anchors.iter().any(|(sequence, digest)| *sequence == record.sequence && *digest != record.digest()) {
        let message = format!("usage record {} of {node} is not the one anchored in the history", record.sequence);
        return Err(failed(message).with_hint("find the damaged store with `symbolon audit verify --cluster`"));
    }
    Ok(())
}
