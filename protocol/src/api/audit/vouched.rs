//! Checkpoints for which the voters of a strict cluster vouch (`docs/spec/strict.md`, Audit proofs).
//!
//! The proof is one more signature line of the note, which other verifiers ignore.

use super::note::{Checkpoint, Note, NoteSignature};
use crate::api::voters::{VoterProof, Votes};
use crate::base::wire::{decode, encode};
use crate::command::membership::Followed;
use crate::format::v5::statement::VoterStatement;

/// The key id of the line. It names no key.
const ID: [u8; 4] = *b"MLDS";

fn name_of(checkpoint: &Checkpoint) -> String {
    // No member's name has a colon.
    format!("{}:voters", checkpoint.origin)
}

/// The line that carries the votes for a checkpoint.
#[must_use]
pub fn votes_line(checkpoint: &Checkpoint, votes: &Votes) -> NoteSignature {
    NoteSignature { name: name_of(checkpoint), id: ID, bytes: encode(votes) }
}

/// Whether a note is a checkpoint for which a majority of this strict cluster's voters vouches.
#[must_use]
pub fn is_vouched_checkpoint(note: &Note, followed: &Followed) -> bool {
    let Ok(checkpoint) = note.text.parse::<Checkpoint>() else { return false };
    let line = note.signatures.iter().find(|line| line.id == ID && line.name == name_of(&checkpoint));
    let statement = VoterStatement::History { size: checkpoint.size, root: checkpoint.root };
    line.and_then(|line| decode(&line.bytes).ok()).is_some_and(|votes| VoterProof { statement, votes }.holds(followed))
}
