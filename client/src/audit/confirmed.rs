//! Reads the history as a majority of the voters has it.

use futures::future::join_all;
use symbolon_protocol::audit::event::Filter;
use symbolon_protocol::audit::question::{LogLine, LogPage, Page, Question};
use symbolon_protocol::error::Refusal;
use symbolon_protocol::internal::search::KEPT_FROM;
use symbolon_protocol::limits::PAGE_ITEMS;
use symbolon_protocol::membership::majority;
use symbolon_protocol::request::Action;
use symbolon_rpc::v1;

use crate::base::clock::now_ms;
use crate::base::error::Error;
use crate::transport::client::Client;
use crate::transport::link::rpc::Audit;
use crate::trust::read;

/// The first entries are Raft's own, and have no time.
const FIRST_ENTRIES: u32 = 8;
/// How often the start of the history is looked for while pruning moves it.
const START_ATTEMPTS: usize = 3;

/// The start of the part of the history that a majority of the voters still has. Nodes prune the history, and a node
/// that joins later lacks its earlier part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HistoryStart {
    index: u64,
    /// The time of the first available entry, in milliseconds since 1970.
    pub time_ms: u64,
}

impl HistoryStart {
    /// Whether no entry from this time on is missing.
    #[must_use]
    pub const fn covers(&self, since_ms: u64) -> bool {
        self.index == 0 || self.time_ms <= since_ms
    }
}

impl Client {
    /// Visits the matching entries of the history, oldest first, and returns where the available history begins.
    #[doc(hidden)]
    pub async fn visit_confirmed_history(
        &self,
        filter: &Filter,
        mut visit: impl FnMut(LogLine) + Send,
    ) -> Result<HistoryStart, Error> {
        let size = self.longest_history().await?;
        let mut start = self.history_start().await?;
        // Between these bounds honest nodes find the same pages, although their histories grow meanwhile.
        let bounded = |reply: &v1::AuditReply| {
            let LogPage { mut lines, next, .. } = log_page(reply)?;
            lines.retain(|line| line.record.index < size);
            Ok::<_, Refusal>((lines, next.filter(|next| *next < size)))
        };
        let mut next = Some(start.index);
        while let Some(from) = next {
            let page = Page { from, down: false, limit: PAGE_ITEMS };
            let request = self.prepare(Action::Audit(Question::Log { page, filter: filter.clone() }))?;
            let reply = match self.read_majority("history", Audit, request, bounded).await {
                Err(error) if is_overtaken(&error) => {
                    start = self.history_start().await?;
                    if start.index <= from {
                        return Err(error);
                    }
                    next = Some(start.index).filter(|next| *next < size);
                    continue;
                }
                reply => reply?,
            };
            let (lines, after) = bounded(&reply)?;
            next = after.filter(|after| *after > from);
            lines.into_iter().for_each(&mut visit);
        }
        Ok(start)
    }

    pub(crate) async fn history_start(&self) -> Result<HistoryStart, Error> {
        for _ in 1..START_ATTEMPTS {
            match self.confirm_start().await {
                Err(error) if is_overtaken(&error) => {}
                confirmed => return confirmed,
            }
        }
        self.confirm_start().await
    }

    /// Asks every voter where its history begins, and has a majority confirm the entry there.
    async fn confirm_start(&self) -> Result<HistoryStart, Error> {
        let voters = self.members().voters();
        let hasty = self.with_deadline(self.deadline() / 4);
        let mut links = hasty.links_to_all().await?;
        links.retain(|link| link.node(self.trust()).is_some_and(|node| voters.contains_key(&node)));
        let answers = join_all(links.iter().map(|link| hasty.ask_audit_at(link, first_entries(0)))).await;
        let mut starts = Vec::from_iter(answers.iter().flatten().map(|page| start_of(page).0));
        starts.sort_unstable();
        // With fewer answers, a page is confirmed only if the client may fall back to the nodes that it reaches.
        let from = starts.get(majority(voters.len()).saturating_sub(1)).or(starts.last()).copied().unwrap_or(0);
        let essence = |reply: &v1::AuditReply| log_page(reply).map(|page| start_of(&page));
        let request = self.prepare(Action::Audit(first_entries(from)))?;
        let (index, time_ms) = essence(&self.read_majority("history", Audit, request, essence).await?)?;
        Ok(HistoryStart { index, time_ms: time_ms.unwrap_or_else(now_ms) })
    }

    /// The greatest size of the history among a majority of the voters, of which one is honest and has caught up.
    async fn longest_history(&self) -> Result<u64, Error> {
        let page = Page { from: u64::MAX, down: false, limit: 1 };
        let request = self.prepare(Action::Audit(Question::Log { page, filter: Filter::default() }))?;
        let is_page = |reply: &v1::AuditReply| log_page(reply).map(drop);
        let replies = Box::pin(self.confirm("history", Audit(self.current(request)), is_page)).await?;
        Ok(replies.iter().flat_map(log_page).map(|page| page.size).max().unwrap_or(0))
    }
}

/// Whether a read failed because nodes have pruned the entries that it asked for.
fn is_overtaken(error: &Error) -> bool {
    error.details().contains_key(KEPT_FROM)
}

fn first_entries(from: u64) -> Question {
    let page = Page { from, down: false, limit: FIRST_ENTRIES };
    Question::Log { page, filter: Filter { nodes: true, ..Filter::default() } }
}

/// The index of a page's first entry, and the first time in it.
fn start_of(LogPage { lines, size, .. }: &LogPage) -> (u64, Option<u64>) {
    let time_ms = lines.iter().find_map(|line| Some(line.record.entry()?.time_ms));
    (lines.first().map_or(*size, |line| line.record.index), time_ms)
}

fn log_page(reply: &v1::AuditReply) -> Result<LogPage, Refusal> {
    read("page of the history", &reply.answer)
}
