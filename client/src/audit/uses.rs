//! Recent uses of keys, merged from the usage logs of all nodes.

use std::collections::BTreeMap;
use std::ops::Range;

use futures::future::join_all;
use symbolon_protocol::audit::event::Filter;
use symbolon_protocol::audit::question::{Page, UsageLine};
use symbolon_protocol::id::{KeyId, Name};
use symbolon_protocol::limits;
use symbolon_protocol::request::{UsageCommand, UsageSummary};

use super::search::UseDetails;
use crate::base::error::Error;
use crate::transport::client::Client;

/// The newest uses that match a filter.
#[derive(Debug)]
#[non_exhaustive]
pub struct RecentUses {
    /// One record for each request, oldest first. A request counts as granted if any node granted it.
    pub lines: Vec<UsageLine>,
    /// Set if there were too many records to read: `lines` begins at this time, in milliseconds since 1970.
    pub truncated_at_ms: Option<u64>,
    /// The nodes that did not answer.
    pub unread: Vec<(Name, Error)>,
}

/// # Uses of keys
impl Client {
    /// Reads at most `pages` pages from the end of each node's usage log. Each record is one node's unverified claim.
    ///
    /// # Errors
    /// As [`Client::usage_log`], if no node answers.
    pub async fn recent_uses(&self, filter: &Filter, pages: usize) -> Result<RecentUses, Error> {
        let nodes = self.current_node_names().await;
        let logs = join_all(nodes.iter().map(|node| self.newest_uses(node, filter, pages))).await;
        let mut requests = BTreeMap::new();
        let mut truncated_at_ms = None;
        let mut unread = Vec::new();
        for (node, log) in nodes.iter().zip(logs) {
            let Ok((lines, cut_ms)) = log.map_err(|error| unread.push((node.clone(), error))) else { continue };
            truncated_at_ms = truncated_at_ms.max(cut_ms);
            // A client chooses its ids and may reuse them, so a further record on one node is a further request.
            let mut occurrences = BTreeMap::<_, usize>::new();
            for line in lines {
                let id = (line.view.client.clone(), line.view.request, line.key.clone());
                let request = (id.clone(), *occurrences.entry(id).and_modify(|count| *count += 1).or_default());
                if line.view.granted || !requests.contains_key(&request) {
                    requests.insert(request, line);
                }
            }
        }
        if let Some((_, error)) = unread.first().filter(|_| unread.len() == nodes.len()) {
            return Err(error.clone());
        }
        let mut lines: Vec<UsageLine> =
            requests.into_values().filter(|line| Some(line.view.time_ms) >= truncated_at_ms).collect();
        lines.sort_by_key(|line| line.view.time_ms);
        Ok(RecentUses { lines, truncated_at_ms, unread })
    }

    /// The details of one node's usage records with these numbers. Empty if the node predates release 0.3.0.
    #[doc(hidden)]
    pub async fn use_details(&self, node: &Name, numbers: Range<u64>) -> Result<BTreeMap<u64, UseDetails>, Error> {
        let link = self.link_to(node).await?;
        let mut details = BTreeMap::new();
        let mut next = numbers.start;
        // A cluster at state version 1 would refuse the read, and record that. Earlier releases do not tell their version.
        while next < numbers.end && link.state_version() >= 2 {
            let records = self.usage_records(&link, next, numbers.end - next).await?.records;
            next = if records.is_empty() { numbers.end } else { next.saturating_add(records.len() as u64) };
            details.extend(
                records.iter().filter_map(|record| Some((record.sequence, UseDetails::of(&record.command()?)))),
            );
        }
        Ok(details)
    }

    /// The sum of all nodes' counts of a key's uses, and the nodes that did not answer. Needs state version 3.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read, if no node answers.
    pub async fn usage_summary(&self, key: KeyId) -> Result<(UsageSummary, Vec<Name>), Error> {
        let nodes = self.current_node_names().await;
        let answers = join_all(nodes.iter().map(|node| self.summary_at(node, key))).await;
        let mut sum = UsageSummary::default();
        let mut unread = Vec::new();
        for (node, answer) in nodes.iter().zip(answers) {
            match answer {
                Ok(summary) => sum.add(summary),
                Err(error) if unread.len() + 1 == nodes.len() => return Err(error),
                Err(_) => unread.push(node.clone()),
            }
        }
        Ok((sum, unread))
    }

    async fn summary_at(&self, node: &Name, key: KeyId) -> Result<UsageSummary, Error> {
        let request = self.prepare(UsageCommand::Summarise(key))?;
        Ok(self.query_node(node, "summary of uses", request, Vec::new()).await?.for_display())
    }

    /// With the time of the first record that was not read.
    async fn newest_uses(
        &self,
        node: &Name,
        filter: &Filter,
        pages: usize,
    ) -> Result<(Vec<UsageLine>, Option<u64>), Error> {
        let mut lines = Vec::new();
        let mut from = u64::MAX;
        for _ in 0..pages {
            let page = self.usage_log(node, Page { from, down: true, limit: limits::PAGE_ITEMS }, filter).await?;
            lines.extend(page.lines);
            let Some(next) = page.next else { return Ok((lines, None)) };
            from = next;
        }
        let next = self.usage_log(node, Page { from, down: true, limit: 1 }, &Filter::default()).await?;
        Ok((lines, next.lines.first().map(|line| line.view.time_ms)))
    }
}
