//! Batches of slot changes that are written to disk together.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use super::layout::Side;

/// The result of writing [`Changes`]. A failure names the operation that failed.
pub type Written = Result<(), (&'static str, io::Error)>;

/// One side of a slot, sealed.
pub(super) struct Change {
    pub(super) position: u32,
    pub(super) side: Side,
    pub(super) sealed: Vec<u8>,
}

/// Changes that are written together. They do not need the slot file, which can be read and changed meanwhile; but only
/// one batch may be under way at a time, and in the order in which they were taken.
pub struct Changes {
    pub(super) file: Arc<File>,
    pub(super) changes: Vec<Change>,
}

impl Changes {
    /// Writes and syncs side A of every changed slot, then side B: while one side is being written, all of the other is
    /// left alone.
    ///
    /// # Errors
    /// The file system's error. It is then unknown which of the changes reached the disk.
    pub fn write(&self) -> Written {
        for side in Side::BOTH.into_iter().filter(|side| self.changes.iter().any(|change| change.side == *side)) {
            for Change { position, sealed, .. } in self.changes.iter().filter(|change| change.side == side) {
                self.file.write_all_at(sealed, side.slot_offset(*position)).map_err(|error| ("write", error))?;
            }
            self.file.sync_data().map_err(|error| ("sync", error))?;
        }
        Ok(())
    }
}
