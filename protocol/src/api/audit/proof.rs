//! Proof files: C2SP tlog-proof for inclusion, and the `add-checkpoint` body of C2SP tlog-witness for consistency.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::note::{Checkpoint, Note, hash};
use crate::base::id::Digest;
use crate::base::wire::{WireError, decode, encode};
use crate::command::record::Record;
use crate::crypto::merkle::{includes, is_continued};

const INCLUSION: &str = "c2sp.org/tlog-proof@v1\n";

/// A leaf's record, or only its hash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Shown {
    /// The record.
    Record(Record),
    /// Only the hash, because the node has pruned the record or never received it.
    Hash(Digest),
}
crate::wire_enum!(Shown { 1 => Record(record), 2 => Hash(hash) });

impl Shown {
    /// The hash of the leaf.
    #[must_use]
    pub fn leaf_hash(&self) -> Digest {
        match self {
            Self::Record(record) => record.leaf().hash(),
            Self::Hash(hash) => *hash,
        }
    }
}

/// A leaf with its inclusion path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proven {
    /// Index of the leaf.
    pub index: u64,
    /// The leaf's record, or only its hash.
    pub shown: Shown,
    /// The leaf's inclusion path in the tree of some checkpoint, from the leaf up.
    pub path: Vec<Digest>,
}
crate::wire_struct!(Proven { index, shown, path });

impl Proven {
    /// Whether the leaf is in a checkpoint's tree, and the record has the leaf's index.
    #[must_use]
    pub fn is_in(&self, checkpoint: &Checkpoint) -> bool {
        let own = match &self.shown {
            Shown::Record(record) => record.index == self.index,
            Shown::Hash(_) => true,
        };
        own && includes(&self.shown.leaf_hash(), self.index, checkpoint.size, &self.path, &checkpoint.root)
    }
}

/// A proof that a leaf is in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InclusionFile {
    /// The leaf.
    pub proven: Proven,
    /// The checkpoint that the leaf is proved against.
    pub checkpoint: Note,
}

/// A checkpoint, with the proof that it is consistent with an older one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsistencyFile {
    /// The size of the older checkpoint.
    pub old: u64,
    /// The consistency proof.
    pub path: Vec<Digest>,
    /// The newer checkpoint.
    pub checkpoint: Note,
}

impl ConsistencyFile {
    /// Whether this proves that `new` extends `old`.
    #[must_use]
    pub fn continues(&self, old: &Checkpoint, new: &Checkpoint) -> bool {
        self.old == old.size
            && old.origin == new.origin
            && is_continued((old.size, &old.root), (new.size, &new.root), &self.path)
    }
}

fn write_path(f: &mut fmt::Formatter<'_>, path: &[Digest]) -> fmt::Result {
    path.iter().try_for_each(|hash| writeln!(f, "{}", STANDARD.encode(hash.as_bytes())))
}

/// Splits a file into the lines before the first empty one, and the note after it.
fn split(text: &str) -> Result<(impl Iterator<Item = &str>, Note), WireError> {
    let (head, note) = text.split_once("\n\n").ok_or(WireError::Invalid("a proof: it has no checkpoint"))?;
    Ok((head.split('\n'), note.parse()?))
}

fn number(line: Option<&str>, word: &str) -> Result<u64, WireError> {
    let number = line.and_then(|line| line.strip_prefix(word)?.parse().ok());
    number.ok_or(WireError::Invalid("the index or size in a proof"))
}

impl fmt::Display for InclusionFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Proven { index, shown, path } = &self.proven;
        write!(f, "{INCLUSION}extra {}\nindex {index}\n", STANDARD.encode(encode(shown)))?;
        write_path(f, path)?;
        write!(f, "\n{}", self.checkpoint)
    }
}

impl FromStr for InclusionFile {
    type Err = WireError;
    fn from_str(text: &str) -> Result<Self, WireError> {
        let wrong = WireError::Invalid("a proof of inclusion of this log");
        let (mut lines, checkpoint) = split(text.strip_prefix(INCLUSION).ok_or(wrong)?)?;
        let extra = lines.next().and_then(|line| line.strip_prefix("extra ")).ok_or(wrong)?;
        let shown = decode(&STANDARD.decode(extra).map_err(|_| wrong)?)?;
        let index = number(lines.next(), "index ")?;
        let path = lines.map(hash).collect::<Result<_, _>>()?;
        Ok(Self { proven: Proven { index, shown, path }, checkpoint })
    }
}

impl fmt::Display for ConsistencyFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "old {}", self.old)?;
        write_path(f, &self.path)?;
        write!(f, "\n{}", self.checkpoint)
    }
}

impl FromStr for ConsistencyFile {
    type Err = WireError;
    fn from_str(text: &str) -> Result<Self, WireError> {
        let (mut lines, checkpoint) = split(text)?;
        let old = number(lines.next(), "old ")?;
        let path = lines.map(hash).collect::<Result<_, _>>()?;
        Ok(Self { old, path, checkpoint })
    }
}
