//! The usage logs of all nodes as one stream, in order of time, which can be resumed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::io::{BufReader, Read as _};
use std::path::Path;
use std::time::{Duration, Instant};

use futures::future::join_all;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use symbolon_client::audit::search::UseDetails;
use symbolon_client::{Client, Error, Name};
use symbolon_files::input;
use symbolon_protocol::audit::event::Filter;
use symbolon_protocol::audit::question::{Page, UsageLine, UsagePage};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::limits::PAGE_ITEMS;

use crate::cli::common::files;
use crate::cli::common::out::{Done, Out};

/// Short, because a silent node holds up the others.
pub(super) const DEADLINE: Duration = Duration::from_secs(3);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a node that did not answer is left alone.
const RETRY: Duration = Duration::from_secs(5);
const MEMBERSHIP_INTERVAL: Duration = Duration::from_secs(10);
const FILE_BYTES: u64 = 512 << 20;

/// The number of the next record to process, by node number.
pub(super) type Cursors = BTreeMap<u16, u64>;

pub(super) enum Item {
    /// With its details, if [`Logs::reads_details`] is set and the node can tell them.
    Record(UsageLine, Option<Box<UseDetails>>),
    Gap(Gap),
}

/// Records of one node that the stream lacks, or whose numbers the node will use again.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Gap {
    node: String,
    from: u64,
    /// None if the node cannot be asked where its log ends.
    to: Option<u64>,
    cause: GapCause,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum GapCause {
    Trimmed,
    Rewound,
    NodeLeft,
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = &self.node;
        let from = self.from;
        let to = self.to.unwrap_or(self.from);
        match self.cause {
            GapCause::Trimmed => write!(f, "records {from} to {to} of {node} were trimmed before they were read"),
            GapCause::Rewound => write!(f, "{node} no longer has its records {from} to {to}, which were read"),
            GapCause::NodeLeft => write!(f, "{node} left the cluster; any records from {from} on were not read"),
        }
    }
}

#[derive(Default)]
struct Log {
    /// The record to ask for next. None until the node has said where its log ends.
    next: Option<u64>,
    buffer: VecDeque<Item>,
    /// Whether the node has records beyond the buffer.
    has_more: bool,
    failure: Option<(Instant, Error)>,
}

impl Log {
    async fn fill(&mut self, client: &Client, node: &Name, history: u64, reads_details: bool) {
        if !self.buffer.is_empty() || self.failure.as_ref().is_some_and(|(at, _)| at.elapsed() < RETRY) {
            return;
        }
        let read = async {
            let page = self.read(client, node, history).await?;
            let ends = page.lines.first().zip(page.lines.last()).filter(|_| reads_details);
            let details = match ends {
                Some((first, last)) => {
                    client.use_details(node, first.sequence..last.sequence.saturating_add(1)).await?
                }
                None => BTreeMap::new(),
            };
            Ok((page, details))
        };
        match read.await {
            Ok((page, details)) => self.accept(node, page, details),
            Err(error) => {
                self.has_more = false;
                self.failure = Some((Instant::now(), error));
            }
        }
    }

    async fn read(&self, client: &Client, node: &Name, history: u64) -> Result<UsagePage, Error> {
        let page =
            async |from, down, limit| client.usage_log(node, Page { from, down, limit }, &Filter::default()).await;
        let from = match self.next {
            Some(next) => next,
            None => page(u64::MAX, true, 1).await?.last.saturating_add(1).saturating_sub(history),
        };
        page(from, false, PAGE_ITEMS).await
    }

    /// Buffers a page, with a gap wherever its numbers do not continue.
    fn accept(
        &mut self,
        node: &Name,
        UsagePage { lines, next, last }: UsagePage,
        mut details: BTreeMap<u64, UseDetails>,
    ) {
        self.has_more = next > self.next && !lines.is_empty();
        self.failure = None;
        for line in lines {
            self.skip_to(node, line.sequence);
            self.next = Some(line.sequence.saturating_add(1));
            let details = details.remove(&line.sequence).map(Box::new);
            self.buffer.push_back(Item::Record(line, details));
        }
        self.skip_to(node, next.unwrap_or(last.saturating_add(1)));
    }

    fn skip_to(&mut self, node: &Name, number: u64) {
        let Some(expected) = self.next.replace(number).filter(|expected| *expected != number) else { return };
        let cause = if expected < number { GapCause::Trimmed } else { GapCause::Rewound };
        let from = expected.min(number);
        let end = expected.max(number);
        self.buffer.push_back(Item::Gap(Gap { node: node.to_string(), from, to: Some(end - 1), cause }));
    }

    /// Where to resume, so that everything in the buffer comes again.
    fn cursor(&self) -> Option<u64> {
        match self.buffer.front() {
            Some(Item::Record(line, _)) => Some(line.sequence),
            Some(Item::Gap(Gap { cause: GapCause::Rewound, to, .. })) => to.map(|to| to + 1),
            Some(Item::Gap(gap)) => Some(gap.from),
            None => self.next,
        }
    }
}

pub(super) struct Logs {
    logs: BTreeMap<(NodeId, Name), Log>,
    /// How many earlier records are read of a node without a cursor. None reads its log from the first record.
    pub(super) history: Option<u64>,
    /// Whether records come with their details, which takes a second call for each page.
    pub(super) reads_details: bool,
    /// The cursors of nodes that are not known to be members, or to have left.
    unclaimed: Cursors,
    /// The nodes whose departure has been reported.
    pub(super) departed: BTreeSet<u16>,
    listed: Option<Instant>,
    /// The nodes whose failure has been reported.
    failing: Vec<Name>,
}

impl Logs {
    pub(super) const fn new(resumed: Cursors, history: Option<u64>) -> Self {
        Self {
            logs: BTreeMap::new(),
            history,
            reads_details: false,
            unclaimed: resumed,
            departed: BTreeSet::new(),
            listed: None,
            failing: Vec::new(),
        }
    }

    /// The next records and gaps; perhaps none. Fails only if the nodes refuse this client.
    pub(super) async fn next(&mut self, client: &Client, out: &Out) -> Done<Vec<Item>> {
        let mut items = self.follow_membership(client).await;
        let history = self.history;
        let reads_details = self.reads_details;
        let fills = self.logs.iter_mut().map(|((_, node), log)| {
            log.next = log.next.or(history.is_none().then_some(1));
            log.fill(client, node, history.unwrap_or_default(), reads_details)
        });
        join_all(fills).await;
        self.report_failures(out)?;
        items.extend(std::iter::from_fn(|| self.pop_earliest()));
        Ok(items)
    }

    /// Opens the logs of new members, and returns a gap for each node that has left.
    async fn follow_membership(&mut self, client: &Client) -> Vec<Item> {
        if self.listed.is_none_or(|at| at.elapsed() >= MEMBERSHIP_INTERVAL) {
            // An outage shows when the logs are read.
            client.refresh_members().await;
            self.listed = Some(Instant::now());
        }
        let membership = client.members();
        let removed =
            self.logs.extract_if(.., |(id, _), log| !membership.members.contains_key(id) && log.buffer.is_empty());
        self.unclaimed.extend(removed.map(|((id, _), log)| (id.get(), log.next.unwrap_or(1))));
        for (id, member) in &membership.members {
            let next = self.unclaimed.remove(&id.get());
            self.logs.entry((*id, member.name.clone())).or_insert_with(|| Log { next, ..Log::default() });
        }
        let gaps = membership.departed.keys().filter_map(|gone| {
            let is_open = self.logs.keys().any(|(id, _)| id == gone);
            if is_open || !self.departed.insert(gone.get()) {
                return None;
            }
            // A node may have come and gone while nobody followed.
            let from = self.unclaimed.remove(&gone.get()).or(self.history.is_none().then_some(1))?;
            Some(Item::Gap(Gap { node: client.node_name(*gone), from, to: None, cause: GapCause::NodeLeft }))
        });
        gaps.collect()
    }

    /// Warns once when a node stops answering.
    fn report_failures(&mut self, out: &Out) -> Done {
        let is_denied = |error: &&Error| {
            matches!(
                error.code(),
                ErrorCode::PermissionDenied | ErrorCode::UnknownClient | ErrorCode::SecondFactorNeeded
            )
        };
        let failures = Vec::from_iter(self.health().filter_map(|(node, error)| Some((node, error?))));
        if let Some(error) =
            failures.iter().map(|(_, error)| *error).find(is_denied).filter(|_| failures.len() == self.logs.len())
        {
            return Err(error.clone().into());
        }
        for (node, error) in failures.iter().filter(|(node, _)| !self.failing.contains(node)) {
            out.warn_now(&format!("cannot read the usage log of {node}: {}", error.message()));
        }
        self.failing = failures.into_iter().map(|(node, _)| node.clone()).collect();
        Ok(())
    }

    /// None once a node's buffer is empty although its log goes on: its next record may be the earliest.
    fn pop_earliest(&mut self) -> Option<Item> {
        if self.logs.values().any(|log| log.has_more && log.buffer.is_empty()) {
            return None;
        }
        let buffers = self.logs.values_mut().map(|log| &mut log.buffer).filter(|buffer| !buffer.is_empty());
        let time_ms = |item: &Item| if let Item::Record(line, _) = item { line.view.time_ms } else { 0 };
        buffers.min_by_key(|buffer| buffer.front().map(time_ms))?.pop_front()
    }

    /// Whether every node that answers has been read to its end.
    pub(super) fn is_caught_up(&self) -> bool {
        self.logs.values().all(|log| !log.has_more && log.buffer.is_empty())
    }

    /// Each node, and why it cannot be read.
    pub(super) fn health(&self) -> impl Iterator<Item = (&Name, Option<&Error>)> {
        self.logs.iter().map(|((_, node), log)| (node, log.failure.as_ref().map(|(_, error)| error)))
    }

    pub(super) fn cursors(&self) -> Cursors {
        let open = self.logs.iter().filter_map(|((node, _), log)| Some((node.get(), log.cursor()?)));
        open.chain(self.unclaimed.clone()).collect()
    }
}

/// A kind of JSON file in which a command keeps its cursors.
pub(super) struct SavedKind {
    pub(super) format: &'static str,
    pub(super) name: &'static str,
    pub(super) flag: &'static str,
}

impl SavedKind {
    /// None if there is no such file.
    pub(super) fn load<T: DeserializeOwned>(&self, path: &Path, cluster_id: &str) -> Done<Option<T>> {
        #[derive(Deserialize)]
        struct Header {
            format: String,
            cluster_id: String,
        }
        let Self { format, name, flag } = self;
        let open = || {
            input::open(path)
                .map(|file| BufReader::new(file.take(FILE_BYTES)))
                .map_err(files::refused(ErrorCode::LocalFile, path))
        };
        if !path.try_exists().map_err(files::refused(ErrorCode::LocalFile, path))? {
            return Ok(None);
        }
        let malformed =
            |error: serde_json::Error| format!("is not {name}: see line {}, column {}", error.line(), error.column());
        let loaded = match serde_json::from_reader::<_, Header>(open()?).map_err(malformed) {
            Ok(header) if header.format != *format => Err(format!("is not {name} that this release can read")),
            Ok(header) if header.cluster_id != cluster_id => Err("belongs to another cluster".to_owned()),
            Ok(_) => serde_json::from_reader(open()?).map_err(malformed),
            Err(problem) => Err(problem),
        };
        loaded.map(Some).map_err(|problem| {
            let error = Error::new(ErrorCode::LocalFile, format!("{} {problem}", path.display()));
            error.with_hint(format!("restore it, or give {flag} a new file to read the logs again")).into()
        })
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_does_not_continue_has_a_gap_which_a_restart_repeats() {
        for (last, gap) in [(9, None), (14, Some((10, 14, GapCause::Trimmed))), (6, Some((7, 9, GapCause::Rewound)))] {
            let mut log = Log { next: Some(10), ..Log::default() };
            log.accept(
                &Name::new("node1").unwrap(),
                UsagePage { lines: Vec::new(), next: None, last },
                BTreeMap::new(),
            );
            assert_eq!(log.cursor(), Some(10));
            let found =
                log.buffer.pop_front().and_then(|item| if let Item::Gap(gap) = item { Some(gap) } else { None });
            assert_eq!(found.map(|gap| (gap.from, gap.to.unwrap(), gap.cause)), gap);
            assert_eq!(log.cursor(), Some(last + 1));
        }
    }
}
