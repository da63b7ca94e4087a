//! Proofs in files, verified with the key of the log and nothing else.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use symbolon_protocol::audit::note::{Checkpoint, Note, VerifierKey};
use symbolon_protocol::audit::proof::{ConsistencyFile, InclusionFile, Proven};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::internal::strict::is_vouched_checkpoint;
use symbolon_protocol::membership::Followed;
use symbolon_protocol::wire::{decode, encode};

use crate::base::error::Error;

/// The first line of an export.
#[derive(Debug, Serialize, Deserialize)]
pub struct ExportHead {
    /// The checkpoint under which all lines are proved, as a signed note.
    pub checkpoint: String,
}

/// A line of an export: a leaf with its proof, and a readable description.
#[derive(Debug, Serialize, Deserialize)]
pub struct ExportedLeaf {
    /// The leaf with its record and its path, in its canonical form and Base64.
    pub proven: String,
    /// The record in readable form, which proves nothing.
    #[serde(flatten)]
    pub words: Map<String, Value>,
}

impl ExportedLeaf {
    /// The line for a leaf, without a description.
    #[must_use]
    pub fn new(proven: &Proven) -> Self {
        Self { proven: STANDARD.encode(encode(proven)), words: Map::new() }
    }
}

/// Whether a text is an export, the one kind of file with many entries.
#[must_use]
pub fn is_export(text: &str) -> bool {
    text.starts_with('{')
}

fn failed(message: impl Into<String>) -> Error {
    Error::new(ErrorCode::VerificationFailed, message)
}

/// Verifies audit files offline, and accumulates what they prove together.
#[derive(Debug)]
pub struct Verifier {
    key: VerifierKey,
    /// Checkpoints by size.
    checkpoints: BTreeMap<u64, Checkpoint>,
    /// The note of each of them, from every file.
    notes: Vec<Note>,
    /// The consistency proofs that are not checked yet.
    proofs: Vec<ConsistencyFile>,
    /// Leaves that are in the history, by index.
    pub leaves: BTreeMap<u64, Proven>,
    /// The exports' readable descriptions of the leaves, by index.
    pub words: BTreeMap<u64, Map<String, Value>>,
}

/// How the checkpoints in the verified files relate to each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct History {
    /// The sizes of the checkpoints.
    pub sizes: Vec<u64>,
    /// The pairs of sizes for which the files prove that the second checkpoint extends the first.
    pub continued: Vec<(u64, u64)>,
    /// The pairs of adjacent sizes for which the files have no consistency proof.
    pub unproved: Vec<(u64, u64)>,
}

impl Verifier {
    /// Creates a verifier that trusts this log key.
    #[must_use]
    pub fn new(key: VerifierKey) -> Self {
        let (checkpoints, notes, proofs, leaves, words) = Default::default();
        Self { key, checkpoints, notes, proofs, leaves, words }
    }

    /// Verifies the text of a file: an inclusion or consistency proof, a checkpoint, or an export.
    ///
    /// # Errors
    /// `verification_failed`, naming the check that failed, `invalid_argument` for a text that is none of these.
    pub fn take(&mut self, text: &str) -> Result<(), Error> {
        if is_export(text) {
            return self.take_export(text);
        }
        if text.starts_with("c2sp.org/") {
            let file: InclusionFile = parse(text)?;
            let checkpoint = self.take_checkpoint(&file.checkpoint)?;
            return self.take_leaf(file.proven, &checkpoint);
        }
        if text.starts_with("old ") {
            let file: ConsistencyFile = parse(text)?;
            self.take_checkpoint(&file.checkpoint)?;
            self.proofs.push(file);
            return Ok(());
        }
        self.take_checkpoint(&parse(text)?).map(drop)
    }

    fn take_export(&mut self, text: &str) -> Result<(), Error> {
        let wrong = |line: usize, error: String| {
            Error::new(ErrorCode::InvalidArgument, format!("line {line} is not part of an export: {error}"))
        };
        let mut lines = text.lines().enumerate().map(|(at, line)| (at + 1, line));
        let head = lines.next().map_or("", |(_, line)| line);
        let head: ExportHead = serde_json::from_str(head).map_err(|error| wrong(1, error.to_string()))?;
        let checkpoint = self.take_checkpoint(&parse(&head.checkpoint)?)?;
        let mut next = None;
        for (at, line) in lines {
            let leaf: ExportedLeaf = serde_json::from_str(line).map_err(|error| wrong(at, error.to_string()))?;
            let proven = STANDARD.decode(leaf.proven).map_err(|error| wrong(at, error.to_string()))?;
            let proven: Proven = decode(&proven).map_err(|error| wrong(at, error.to_string()))?;
            let index = proven.index;
            if let Some(missing) = next.filter(|next| *next != index) {
                return Err(failed(format!("line {at} should have entry {missing}, and has entry {index}")));
            }
            self.take_leaf(proven, &checkpoint)?;
            self.words.insert(index, leaf.words);
            next = index.checked_add(1);
        }
        match next {
            Some(next) if next < checkpoint.size => {
                Err(failed(format!("the export ends before entry {next}; its checkpoint has {}", checkpoint.size)))
            }
            _ => Ok(()),
        }
    }

    fn take_checkpoint(&mut self, note: &Note) -> Result<Checkpoint, Error> {
        if note.signed_by(&self.key).is_none() {
            return Err(failed(format!("a checkpoint that the key {} did not sign", self.key.name))
                .with_hint("`symbolon audit key` prints the key of the log; it changes when the key is rotated"));
        }
        let checkpoint: Checkpoint = parse(&note.text)?;
        if checkpoint.origin != self.key.name {
            return Err(failed(format!("a checkpoint of another log, {}", checkpoint.origin)));
        }
        let known = self.checkpoints.entry(checkpoint.size).or_insert_with(|| checkpoint.clone());
        if *known == checkpoint {
            self.notes.push(note.clone());
            return Ok(checkpoint);
        }
        let size = checkpoint.size;
        Err(failed(format!("the history has forked: the log key signed two different checkpoints of size {size}"))
            .with_hint("keep both files: together they prove that the holders of the log key lied"))
    }

    fn take_leaf(&mut self, proven: Proven, checkpoint: &Checkpoint) -> Result<(), Error> {
        if !proven.is_in(checkpoint) {
            let message = format!("entry {} is not in the checkpoint of size {}", proven.index, checkpoint.size);
            return Err(failed(message));
        }
        self.leaves.insert(proven.index, proven);
        Ok(())
    }

    /// Whether a majority of a strict cluster's voters vouches for the checkpoint of every file, which then holds even
    /// if the log key's curve is broken.
    #[must_use]
    pub fn is_vouched(&self, followed: &Followed) -> bool {
        self.notes.iter().all(|note| is_vouched_checkpoint(note, followed))
    }

    /// Checks the consistency proofs between the checkpoints of all files.
    ///
    /// # Errors
    /// `verification_failed` when a proof does not show that one continues another.
    pub fn history(&self) -> Result<History, Error> {
        let mut continued = BTreeSet::new();
        for file in &self.proofs {
            let new: Checkpoint = parse(&file.checkpoint.text)?;
            let Some(old) = self.checkpoints.get(&file.old) else { continue };
            if !file.continues(old, &new) {
                let message =
                    format!("the checkpoint of size {} does not continue that of size {}", new.size, old.size);
                return Err(failed(message));
            }
            continued.insert((old.size, new.size));
        }
        let sizes: Vec<u64> = self.checkpoints.keys().copied().collect();
        let unproved = sizes.iter().zip(sizes.iter().skip(1)).map(|(old, new)| (*old, *new));
        let unproved = unproved.filter(|pair| !continued.contains(pair)).collect();
        Ok(History { sizes, continued: continued.into_iter().collect(), unproved })
    }
}

fn parse<T: std::str::FromStr<Err = symbolon_protocol::wire::WireError>>(text: &str) -> Result<T, Error> {
    text.parse().map_err(|error| {
        Error::new(ErrorCode::InvalidArgument, format!("this is not an audit log file: {error}"))
            .with_hint("give a proof, a checkpoint or an export that `symbolon audit` wrote")
    })
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
