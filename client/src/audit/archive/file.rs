//! The archive of a usage log: JSON lines with a header, a hash chain of records, and the node's signature over the last.

use std::io::{BufRead, Read as _, Write};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use symbolon_protocol::audit::Anchor;
use symbolon_protocol::date::rfc3339_ms;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{Digest, Name, NodeId};
use symbolon_protocol::usage::{NO_RECORD, UsageRecord};
use symbolon_protocol::wire::{Wire, decode, encode};

use crate::base::error::Error;
use crate::trust::Trust;

const FORMAT: &str = "symbolon-usage-archive-v1";
/// The longest line, in bytes.
const LINE_BYTES: u64 = 64 << 10;

#[derive(Serialize, Deserialize)]
struct Header {
    format: String,
    cluster: String,
    node_id: u16,
    first: u64,
}

/// A record, with its main fields repeated for people and tools.
#[derive(PartialEq, Serialize, Deserialize)]
struct RecordLine {
    number: u64,
    time: String,
    client_key: Option<String>,
    request_id: Option<String>,
    key_id: Option<String>,
    refused: Option<String>,
    record: String,
}

impl RecordLine {
    fn new(record: &UsageRecord) -> Self {
        let body = record.command();
        let key = record.used.map(|(key, _)| key).or(body.as_ref().and_then(|body| body.key));
        Self {
            number: record.sequence,
            time: rfc3339_ms(record.time_ms),
            client_key: body.as_ref().map(|body| body.client.to_string()),
            request_id: body.map(|body| body.request_id.to_string()),
            key_id: key.map(|key| key.to_string()),
            refused: record.refused.map(|code| code.row().name.to_owned()),
            record: STANDARD.encode(encode(record)),
        }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Line {
    Record(RecordLine),
    End { anchor: String },
}

pub(super) fn failed(message: String) -> Error {
    Error::new(ErrorCode::VerificationFailed, message)
        .with_hint("the archive is damaged or incomplete: do not rely on it")
}

/// Checks records in order, for both writing and reading.
pub(in crate::audit) struct Chain {
    node: NodeId,
    first: u64,
    next: u64,
    /// The hash of the record before the first, and that of the last.
    hashes: Option<(Digest, Digest)>,
}

impl Chain {
    pub(in crate::audit) const fn new(node: NodeId, first: u64) -> Self {
        Self { node, first, next: first, hashes: None }
    }

    pub(in crate::audit) fn add(&mut self, record: &UsageRecord) -> Result<(), Error> {
        let (previous, last) = self.hashes.unwrap_or((record.previous, record.previous));
        if record.sequence != self.next {
            return Err(failed(format!("record {} is missing: record {} follows", self.next, record.sequence)));
        }
        if record.previous != last || (record.sequence == 1 && last != NO_RECORD) {
            return Err(failed(format!("record {} does not continue the one before", record.sequence)));
        }
        self.next = self.next.saturating_add(1);
        self.hashes = Some((previous, record.digest()));
        Ok(())
    }

    fn finish(&self, trust: &Trust, end: &Anchor) -> Result<UsageArchive, Error> {
        let followed = trust.followed();
        let member = followed.member(self.node).ok_or_else(|| {
            failed(format!("node {} is not known as a member", self.node))
                .with_hint("run `symbolon member list` once to learn of new members")
        })?;
        let is_signed = end.node == self.node && end.verifies(&member.key, &trust.cluster());
        match self.hashes {
            Some((previous, last))
                if is_signed && (end.sequence.checked_add(1), end.digest) == (Some(self.next), last) =>
            {
                Ok(UsageArchive { node: member.name.clone(), first: self.first, previous, end: end.clone() })
            }
            _ => Err(failed(format!("{} did not sign these records", member.name))),
        }
    }
}

pub(super) struct ArchiveWriter<'a> {
    out: &'a mut (dyn Write + Send),
    trust: &'a Trust,
    chain: Chain,
}

impl<'a> ArchiveWriter<'a> {
    pub(super) fn begin(
        out: &'a mut (dyn Write + Send),
        trust: &'a Trust,
        node: NodeId,
        first: u64,
    ) -> Result<Self, Error> {
        let mut writer = Self { out, trust, chain: Chain::new(node, first) };
        let format = FORMAT.to_owned();
        let cluster = trust.cluster().to_string();
        writer.write(&Header { format, cluster, node_id: node.get(), first })?;
        Ok(writer)
    }

    pub(super) const fn next_number(&self) -> u64 {
        self.chain.next
    }

    pub(super) fn add(&mut self, record: &UsageRecord) -> Result<(), Error> {
        self.chain.add(record)?;
        self.write(&RecordLine::new(record))
    }

    pub(super) fn finish(mut self, end: &Anchor) -> Result<(), Error> {
        self.chain.finish(self.trust, end)?;
        self.write(&Line::End { anchor: STANDARD.encode(encode(end)) })
    }

    fn write(&mut self, line: &impl Serialize) -> Result<(), Error> {
        let written = serde_json::to_string(line).map_err(Into::into).and_then(|line| writeln!(self.out, "{line}"));
        written.map_err(|error| Error::new(ErrorCode::LocalFile, format!("cannot write the archive: {error}")))
    }
}

/// A verified archive of consecutive records of one node's usage log.
#[derive(Debug, Clone)]
pub struct UsageArchive {
    node: Name,
    first: u64,
    /// The hash of the record before the first.
    previous: Digest,
    end: Anchor,
}

impl UsageArchive {
    /// Reads an archive of any length, and verifies it against the node's identity. This needs no cluster.
    ///
    /// # Errors
    /// `invalid_argument` for another kind of file, `wrong_cluster`, `verification_failed` for an archive that was altered
    /// or cut short, and `local_file` if reading fails.
    pub fn verify(input: impl BufRead, trust: &Trust) -> Result<Self, Error> {
        let mut reader = ArchiveReader::open(input, trust)?;
        loop {
            if let ArchiveItem::End(archive) = reader.next(trust)? {
                return Ok(archive);
            }
        }
    }

    /// The node whose usage log is archived.
    #[must_use]
    pub const fn node(&self) -> &Name {
        &self.node
    }

    /// The number of the archive's first record.
    #[must_use]
    pub const fn first(&self) -> u64 {
        self.first
    }

    /// The number of the archive's last record.
    #[must_use]
    pub const fn last(&self) -> u64 {
        self.end.sequence
    }

    /// The node's signature over the last record.
    #[must_use]
    pub const fn end(&self) -> &Anchor {
        &self.end
    }

    /// Whether this archive's first record directly follows the last one of another archive, by number and by hash.
    #[must_use]
    pub fn continues(&self, earlier: &Self) -> bool {
        self.end.node == earlier.end.node
            && earlier.last().checked_add(1) == Some(self.first)
            && self.previous == earlier.end.digest
    }
}

/// Reads an archive record by record. Only its end shows that the node signed them.
pub(in crate::audit) struct ArchiveReader<R> {
    lines: Lines<R>,
    chain: Chain,
}

pub(in crate::audit) enum ArchiveItem {
    Record(UsageRecord),
    End(UsageArchive),
}

impl<R: BufRead> ArchiveReader<R> {
    pub(in crate::audit) fn open(input: R, trust: &Trust) -> Result<Self, Error> {
        let mut lines = Lines { input, number: 0, bytes: 0 };
        let header = match lines.next::<Header>() {
            Err(error) if error.code() == ErrorCode::LocalFile => return Err(error),
            header => header.ok().flatten().filter(|header| header.format == FORMAT),
        };
        let Some((node, header)) = header.and_then(|header| Some((NodeId::new(header.node_id)?, header))) else {
            return Err(Error::new(ErrorCode::InvalidArgument, "it is not a usage log archive")
                .with_hint("give a file that `symbolon audit archive create` wrote, uncompressed and in UTF-8"));
        };
        if header.cluster != trust.cluster().to_string() {
            return Err(Error::new(ErrorCode::WrongCluster, "it is an archive of another cluster"));
        }
        Ok(Self { lines, chain: Chain::new(node, header.first) })
    }

    pub(in crate::audit) const fn node(&self) -> NodeId {
        self.chain.node
    }

    pub(in crate::audit) const fn bytes_read(&self) -> u64 {
        self.lines.bytes
    }

    pub(in crate::audit) fn next(&mut self, trust: &Trust) -> Result<ArchiveItem, Error> {
        let Self { lines, chain } = self;
        match lines.next()? {
            Some(Line::Record(line)) => {
                let record = lines.decode(&line.record)?;
                if RecordLine::new(&record) != line {
                    return Err(failed(format!("line {} does not match its record", lines.number)));
                }
                chain.add(&record).map(|()| ArchiveItem::Record(record))
            }
            Some(Line::End { anchor }) => {
                let archive = chain.finish(trust, &lines.decode(&anchor)?)?;
                match lines.next::<serde_json::Value>()? {
                    None => Ok(ArchiveItem::End(archive)),
                    Some(_) => Err(failed(format!("line {} follows the node's signature", lines.number))),
                }
            }
            None => Err(failed("it ends before the node's signature".to_owned())),
        }
    }
}

struct Lines<R> {
    input: R,
    number: u64,
    bytes: u64,
}

impl<R: BufRead> Lines<R> {
    /// The next line that is not blank.
    fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>, Error> {
        loop {
            let mut line = Vec::new();
            let read = (&mut self.input).take(LINE_BYTES).read_until(b'\n', &mut line);
            let read = read.map_err(|error| Error::new(ErrorCode::LocalFile, format!("cannot read it: {error}")))?;
            self.number += 1;
            self.bytes += read as u64;
            if read as u64 == LINE_BYTES {
                return Err(failed(format!("line {} exceeds the limit of {LINE_BYTES} bytes", self.number)));
            }
            match line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&line).trim_ascii() {
                [] if read == 0 => return Ok(None),
                [] => {}
                text => return serde_json::from_slice(text).map(Some).map_err(|_| self.malformed()),
            }
        }
    }

    fn decode<T: Wire>(&self, text: &str) -> Result<T, Error> {
        STANDARD.decode(text).ok().and_then(|bytes| decode(&bytes).ok()).ok_or_else(|| self.malformed())
    }

    fn malformed(&self) -> Error {
        failed(format!("line {} is malformed", self.number))
    }
}
