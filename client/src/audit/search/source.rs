//! Reads one node's usage log, or one archive, a page at a time.

use std::collections::VecDeque;
use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::internal::search::{LISTED_IDS, UsageFilter, UsageMatches};
use symbolon_protocol::request::UsageCommand;
use symbolon_protocol::usage::UsageRecord;

use super::merge::Sighting;
use crate::audit::archive::file::{ArchiveItem, ArchiveReader, Chain};
use crate::base::STATE_VERSION_5;
use crate::base::clock::now_ms;
use crate::base::error::Error;
use crate::transport::client::Client;
use crate::transport::link::Link;

/// The records that are read from an archive at once. Every archive has a buffer.
const ARCHIVE_PAGE_RECORDS: usize = 256;

/// The consecutive records that a source has.
#[derive(Debug, Clone, Copy)]
pub(super) struct Span {
    pub(super) first: u64,
    pub(super) last: u64,
    /// No earlier record is later than this.
    pub(super) from_ms: u64,
    /// No later record is earlier than this.
    pub(super) until_ms: u64,
}

impl Span {
    /// The records of a live log, from this one on.
    const fn open(first: u64, from_ms: u64) -> Self {
        Self { first, last: u64::MAX, from_ms, until_ms: u64::MAX }
    }
}

pub(super) struct Source {
    pub(super) node: NodeId,
    pub(super) buffer: VecDeque<Sighting>,
    /// Why the records of a node prove nothing about the rest of its log.
    pub(super) failure: Option<Error>,
    reader: Reader,
    is_finished: bool,
}

enum Reader {
    Node(NodeReader),
    Archive(Box<FileReader>),
}

impl Source {
    pub(super) fn node(client: &Client, link: &Link) -> Option<Self> {
        let node = link.node(client.trust())?;
        let link = link.pinned_to(client.members().members.get(&node)?);
        let reader = NodeReader { link, next: 1, newest: None, span: Span::open(1, 0), chain: None };
        Some(Self::new(node, Reader::Node(reader)))
    }

    pub(super) fn archive(client: &Client, path: &Path) -> Result<Self, Error> {
        let file = symbolon_files::input::open(path).map_err(|error| Error::file("read", path, &error))?;
        let bytes = file.metadata().map_or(0, |metadata| metadata.len());
        let records = ArchiveReader::open(BufReader::new(file), client.trust()).map_err(in_file(path))?;
        let node = records.node();
        Ok(Self::new(node, Reader::Archive(Box::new(FileReader { path: path.to_owned(), bytes, records, span: None }))))
    }

    const fn new(node: NodeId, reader: Reader) -> Self {
        Self { node, buffer: VecDeque::new(), failure: None, reader, is_finished: false }
    }

    pub(super) const fn is_node(&self) -> bool {
        matches!(self.reader, Reader::Node(_))
    }

    pub(super) fn must_be_read(&self) -> bool {
        self.buffer.is_empty() && !self.is_finished
    }

    /// The records that it accounts for.
    pub(super) fn span(&self) -> Option<Span> {
        match &self.reader {
            _ if self.failure.is_some() => None,
            Reader::Node(node) => Some(node.span),
            Reader::Archive(file) => file.span,
        }
    }

    /// The error that ended its reading.
    pub(super) fn read_error(&self) -> Option<&Error> {
        self.failure.as_ref().filter(|error| error.code() != ErrorCode::VerificationFailed)
    }

    pub(super) fn leave_out(&mut self) {
        self.is_finished = true;
        self.failure = Some(Error::new(ErrorCode::Unreachable, "it was left out on request"));
    }

    pub(super) fn distrust(&mut self, error: Error) {
        self.failure.get_or_insert(error);
    }

    /// The records read, and about how many there are.
    pub(super) fn progress(&self) -> (u64, u64) {
        let (done, all) = match &self.reader {
            Reader::Node(NodeReader { next, newest, span, .. }) => {
                (next.saturating_sub(span.first), newest.unwrap_or(0).saturating_add(1).saturating_sub(span.first))
            }
            Reader::Archive(file) => {
                let done = file.span.map_or(0, |span| span.last - span.first + 1);
                (done, file.bytes.saturating_mul(done) / file.records.bytes_read().max(1))
            }
        };
        if self.is_finished { (done, done) } else { (done, all.max(done)) }
    }

    /// The next records that may match, if the buffer is empty. Only an archive fails: a node's failure is a gap.
    pub(super) async fn read(&mut self, client: &Client, filter: &UsageFilter) -> Result<Vec<UsageRecord>, Error> {
        if !self.must_be_read() {
            return Ok(Vec::new());
        }
        let page = match &mut self.reader {
            Reader::Archive(file) => file.read(client).map_err(in_file(&file.path))?,
            Reader::Node(node) => node.read(client, self.node, filter).await.unwrap_or_else(Page::failed),
        };
        self.is_finished = page.is_last;
        self.failure = self.failure.take().or(page.failure);
        Ok(page.records)
    }
}

struct Page {
    records: Vec<UsageRecord>,
    is_last: bool,
    failure: Option<Error>,
}

impl Page {
    const fn failed(error: Error) -> Self {
        Self { records: Vec::new(), is_last: true, failure: Some(error) }
    }
}

struct NodeReader {
    link: Link,
    next: u64,
    /// The newest record when the search began. The search ends there, however busy the node is.
    newest: Option<u64>,
    span: Span,
    chain: Option<Chain>,
}

impl NodeReader {
    async fn read(&mut self, client: &Client, node: NodeId, filter: &UsageFilter) -> Result<Page, Error> {
        let found = match self.link.state_version() {
            STATE_VERSION_5.. => self.search(client, filter).await?,
            _ => self.read_all(client, node).await?,
        };
        let newest = *self.newest.get_or_insert(found.newest);
        if found.next <= self.next && self.next <= newest {
            return Err(Error::new(ErrorCode::VerificationFailed, format!("it withholds record {}", self.next)));
        }
        if found.removed >= self.next {
            self.span = Span::open(found.removed.saturating_add(1), found.removed_ms);
        }
        self.next = found.next;
        let broken = |at| Error::new(ErrorCode::VerificationFailed, format!("its hash chain breaks at record {at}"));
        Ok(Page { records: found.records, is_last: self.next > newest, failure: found.broken_at.map(broken) })
    }

    async fn search(&self, client: &Client, filter: &UsageFilter) -> Result<UsageMatches, Error> {
        let mut filter = Box::new(filter.clone());
        // Longer lists do not fit a request, so only the client applies them.
        if filter.identities.len() > LISTED_IDS {
            filter.identities.clear();
        }
        if filter.requests.len() > LISTED_IDS {
            filter.requests.clear();
        }
        client.ask_usage_log(&self.link, UsageCommand::Search { from: self.next, filter }).await
    }

    /// For a node that cannot search: every record, with the chain checked here.
    async fn read_all(&mut self, client: &Client, node: NodeId) -> Result<UsageMatches, Error> {
        let from = match self.newest {
            Some(_) => self.next,
            None => client.usage_records(&self.link, 0, 1).await?.oldest.max(1),
        };
        let page = client.usage_records(&self.link, from, u64::MAX).await?;
        let chain = self.chain.get_or_insert(Chain::new(node, from));
        page.records.iter().try_for_each(|record| chain.add(record))?;
        Ok(UsageMatches {
            next: from.saturating_add(page.records.len() as u64),
            newest: page.newest,
            removed: from - 1,
            removed_ms: page.records.first().map_or_else(now_ms, |record| record.time_ms),
            broken_at: None,
            records: page.records,
        })
    }
}

struct FileReader {
    path: PathBuf,
    bytes: u64,
    records: ArchiveReader<BufReader<File>>,
    span: Option<Span>,
}

impl FileReader {
    fn read(&mut self, client: &Client) -> Result<Page, Error> {
        let mut records = Vec::new();
        while records.len() < ARCHIVE_PAGE_RECORDS {
            let ArchiveItem::Record(record) = self.records.next(client.trust())? else {
                return Ok(Page { records, is_last: true, failure: None });
            };
            let start = self.span.unwrap_or(Span::open(record.sequence, record.time_ms));
            self.span = Some(Span { last: record.sequence, until_ms: record.time_ms, ..start });
            records.push(record);
        }
        Ok(Page { records, is_last: false, failure: None })
    }
}

fn in_file(path: &Path) -> impl FnOnce(Error) -> Error {
    move |error| {
        let message = format!("{}: {}", path.display(), error.message());
        error.with_message(message)
    }
}
