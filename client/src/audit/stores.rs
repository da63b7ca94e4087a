//! Checks that no node's store was altered: each node scrubs its own, and the client compares what they signed.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use symbolon_protocol::audit::note::{Checkpoint, Note, VerifierKey};
use symbolon_protocol::audit::question::{Examined, Finding, PlaceAnswer, Question};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::wire::Bytes;
use symbolon_rpc::convert::bounded;
use symbolon_rpc::scrub::is_store_damage;
use tokio::time::Instant;

use super::SignedCheckpoint;
use crate::base::error::Error;
use crate::transport::client::Client;
use crate::transport::link::Link;

/// How long a node gets to list membership changes.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a node gets to scrub its disk, unless the deadline of a call is longer.
const SCRUB_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// The result of examining one node's store.
#[derive(Debug)]
pub struct StoreReport {
    /// The node, or its endpoint when it could not be reached.
    pub node: String,
    /// The findings about the store and the number of records read, or the node's error.
    pub result: Result<(Vec<Finding>, u64), Error>,
    /// The half-open ranges of indexes whose records the node knows that it lacks.
    pub gaps: Vec<(u64, u64)>,
}

impl StoreReport {
    /// Whether the node's scrub has found its store damaged, or has not read all of it. Every node takes part in a checkpoint,
    /// so **if one report says this, no node was compared with a checkpoint.**
    #[must_use]
    pub fn may_be_damaged(&self) -> bool {
        match &self.result {
            Ok((findings, _)) => findings.iter().any(is_store_damage),
            Err(error) => error.code() == ErrorCode::DeadlineExceeded,
        }
    }
}

/// What the nodes signed and had committed before they were asked again.
#[derive(Debug, Default)]
struct Evidence {
    newest: Option<Checkpoint>,
    /// The largest checkpoint that each member cosigned.
    cosigned: BTreeMap<NodeId, u64>,
    /// The highest record of each usage log that is anchored in somebody's history.
    anchored: BTreeMap<NodeId, u64>,
}

/// # Examining stores
impl Client {
    /// Makes every node scrub its store, and compares the nodes by what they signed. The largest logs take minutes; the
    /// client's deadline applies to each call to a node.
    ///
    /// # Errors
    /// `invalid_argument` if the request cannot be signed. What a node answers is in the list. A list without findings
    /// or errors is returned only if a node has confirmed the membership; otherwise the error says why none did.
    pub async fn examine_stores(&self) -> Result<Vec<StoreReport>, Error> {
        // Finds the cluster through the endpoints if all members that this client knows have left.
        self.refresh_members().await;
        let (links, unconfirmed) = self.links_to_current_members().await?;
        // Each examination begins with a scrub. Any other question may read a damaged block, which stops the node.
        let mut reports = join_all(links.iter().map(|link| self.examine_store(link))).await;
        // Every node takes part in a checkpoint. The log may also have no key yet.
        let checkpoint =
            if reports.iter().any(StoreReport::may_be_damaged) { None } else { self.checkpoint(None).await.ok() };
        let mut readable = Vec::from_iter(links.iter().zip(&mut reports));
        readable.retain(|(_, report)| report.result.is_ok() && !report.may_be_damaged());
        let places =
            readable.iter().map(|(link, _)| self.ask_audit_at::<PlaceAnswer>(link, Question::Place { size: 0 }));
        let places: Vec<_> = join_all(places).await.into_iter().flatten().collect();
        let evidence = self.evidence(checkpoint.as_ref().map(|(signed, _)| signed), &places);
        join_all(readable.into_iter().map(|(link, report)| self.compare(link, &evidence, report))).await;
        find_lost(&mut reports);
        let is_clean = |report: &StoreReport| report.result.as_ref().is_ok_and(|(findings, _)| findings.is_empty());
        match unconfirmed {
            Some(refusal) if reports.iter().all(is_clean) => {
                let message =
                    format!("the known nodes are intact, but none confirmed the membership: {}", refusal.message);
                Err(bounded(Refusal { message, ..refusal }).into())
            }
            _ => Ok(reports),
        }
    }

    /// Asks every member for membership changes, so that no single node can hide a new one. Returns a link to each
    /// member, and a refusal if none of them answered.
    async fn links_to_current_members(&self) -> Result<(Vec<Link>, Option<Refusal>), Error> {
        let budget = self.deadline().min(MEMBERSHIP_TIMEOUT);
        loop {
            let known = self.members().version;
            let links = self.links_to_all().await?;
            let answers = join_all(links.iter().map(|link| self.follow_at(link, budget))).await;
            if self.members().version == known {
                let is_confirmed = answers.iter().any(Result::is_ok);
                let refusal = answers.into_iter().find_map(Result::err).filter(|_| !is_confirmed);
                return Ok((links, refusal));
            }
        }
    }

    fn evidence(&self, newest: Option<&SignedCheckpoint>, places: &[PlaceAnswer]) -> Evidence {
        let mut evidence = Evidence { newest: newest.map(|signed| signed.checkpoint.clone()), ..Evidence::default() };
        let Some(signed) = newest else { return evidence.with_anchors(places) };
        let cluster = self.trust().cluster();
        let notes = places.iter().filter_map(|place| place.checkpoint.as_ref()?.parse::<Note>().ok());
        for note in notes.chain([signed.note.clone()]).filter(|note| note.signed_by(&signed.key).is_some()) {
            let Ok(checkpoint) = note.text.parse::<Checkpoint>() else { continue };
            for (node, member) in &self.trust().membership().members {
                let key = VerifierKey::of_member(&cluster, member.name.as_str(), member.key);
                if note.signed_by(&key).is_some() {
                    let largest = evidence.cosigned.entry(*node).or_default();
                    *largest = checkpoint.size.max(*largest);
                }
            }
            if evidence.newest.as_ref().is_none_or(|newest| newest.size < checkpoint.size) {
                evidence.newest = Some(checkpoint);
            }
        }
        evidence.with_anchors(places)
    }

    async fn examine_store(&self, link: &Link) -> StoreReport {
        let ask = |after| self.ask_audit_at(link, Question::Examine { after });
        let result = examine_parts(ask, self.deadline().max(SCRUB_TIMEOUT)).await;
        StoreReport { node: link.name(self.trust()), result, gaps: Vec::new() }
    }

    /// Adds to a node's report what it lacks of the evidence.
    async fn compare(&self, link: &Link, evidence: &Evidence, report: &mut StoreReport) {
        // Asked after all evidence was there: an honest node has only grown since.
        let size = evidence.newest.as_ref().map_or(0, |newest| newest.size);
        let place = self.ask_audit_at::<PlaceAnswer>(link, Question::Place { size }).await;
        match (place, &mut report.result) {
            (Ok(place), Ok((findings, _))) => {
                findings.splice(..0, evidence.judge(&place));
                report.gaps = place.gaps;
            }
            (Err(error), Ok((findings, _))) if findings.is_empty() => report.result = Err(error),
            _ => {}
        }
    }
}

/// Asks for one part of a store after another. A node repeats its cursor until its scrub ends.
async fn examine_parts<F: Future<Output = Result<Examined, Error>>>(
    ask: impl Fn(Bytes) -> F,
    timeout: Duration,
) -> Result<(Vec<Finding>, u64), Error> {
    let mut findings = Vec::new();
    let mut read = 0u64;
    let mut after = Bytes::default();
    let mut advanced = Instant::now();
    loop {
        let part = ask(after.clone()).await?;
        findings.extend(part.findings);
        read = read.saturating_add(part.read);
        let Some(next) = part.next else { return Ok((findings, read)) };
        if next != after {
            advanced = Instant::now();
        } else if advanced.elapsed() >= timeout {
            let message = format!("its scrub has not finished after {} s", timeout.as_secs());
            return Err(
                Error::new(ErrorCode::DeadlineExceeded, message).with_hint("check its disk, or increase --timeout")
            );
        }
        after = next;
    }
}

/// Records that every node lacks were taken out: no gap comes about but by a checkpoint of somebody who had them.
fn find_lost(reports: &mut [StoreReport]) {
    let lacks = |report: &StoreReport, index: u64| report.gaps.iter().any(|(from, to)| (*from..*to).contains(&index));
    let mut firsts = reports.iter().flat_map(|report| &report.gaps).map(|(from, _)| *from);
    let Some(lost) = firsts.find(|first| reports.iter().all(|report| lacks(report, *first))) else { return };
    for (findings, _) in reports.iter_mut().flat_map(|report| &mut report.result) {
        findings.push(Finding::new("record", format!("entry {lost}"), "is missing here, and on every other node"));
    }
}

impl Evidence {
    fn with_anchors(mut self, places: &[PlaceAnswer]) -> Self {
        for (node, anchor) in places.iter().flat_map(|place| &place.anchors) {
            let highest = self.anchored.entry(*node).or_default();
            *highest = anchor.sequence.max(*highest);
        }
        self
    }

    /// What a node should have, by what it signed before.
    fn judge(&self, place: &PlaceAnswer) -> Vec<Finding> {
        let mut findings = Vec::new();
        let newest = self.newest.as_ref().filter(|newest| place.size >= newest.size);
        if let Some(newest) = newest.filter(|newest| place.root != Some(newest.root)) {
            let what = "has another root than the one that the log signed";
            findings.push(Finding::new("history", format!("first {} entries", newest.size), what));
        }
        let cosigned = self.cosigned.get(&place.node).copied().unwrap_or(0);
        if cosigned > place.size {
            let what = format!("are missing: the node cosigned {cosigned} entries, its store was put back");
            findings.push(Finding::new("rollback", format!("entries from {} on", place.size), what));
        }
        let anchored = self.anchored.get(&place.node).copied().unwrap_or(0);
        if anchored > place.usage {
            let what = format!("is missing: {anchored} was anchored in the history, the store was put back");
            findings.push(Finding::new("rollback", format!("usage record {}", place.usage + 1), what));
        }
        findings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_node_that_makes_no_progress_times_out() {
        let examine = |step: u8| {
            let ask = move |after: Bytes| async move {
                tokio::time::sleep(SCRUB_TIMEOUT / 2).await;
                let cursor = after.0.first().map_or(0, |cursor| cursor + step);
                Ok(Examined { next: (cursor < 5).then(|| Bytes(vec![cursor])), read: 1, ..Examined::default() })
            };
            examine_parts(ask, SCRUB_TIMEOUT)
        };
        assert_eq!(examine(1).await.map(|(_, read)| read).ok(), Some(6));
        assert_eq!(examine(0).await.err().map(|error| error.code()), Some(ErrorCode::DeadlineExceeded));
    }

    #[test]
    fn a_gap_is_a_finding_where_nobody_can_fill_it() {
        let found = |gaps: [(u64, u64); 2]| {
            let mut reports =
                gaps.map(|gap| StoreReport { node: String::new(), result: Ok((Vec::new(), 0)), gaps: vec![gap] });
            find_lost(&mut reports);
            let findings = reports.into_iter().flat_map(|report| report.result).flat_map(|(findings, _)| findings);
            findings.map(|finding| finding.record).collect::<Vec<_>>()
        };
        assert!(found([(0, 5), (5, 9)]).is_empty());
        assert_eq!(found([(0, 6), (5, 9)]), ["entry 5", "entry 5"]);
    }
}
