//! A place for a node: it runs there, or its disk waits for the next start.

use crate::byzantine::Byzantine;
use crate::disk::Disk;
use crate::node::Node;

/// The first of two that run under one name, or the only one, has the number of its start.
type Running = (u64, Node);

/// A place for a node.
#[derive(Default)]
pub(super) struct Slot {
    pub(super) running: Option<Node>,
    /// Number of its start.
    pub(super) boot: u64,
    /// The disk while it does not run.
    pub(super) down: Option<Disk>,
    pub(super) byzantine: Option<Byzantine>,
    /// Starts so far, of both that run under one name.
    pub(super) boots: u64,
    /// The other one, where two run under one name.
    pub(super) twin: Option<Running>,
    /// An earlier image of the disk, and the end of the log at that time.
    pub(super) image: Option<(Disk, u64)>,
    /// How far its clock is off, milliseconds.
    pub(super) skew_ms: i64,
    /// How far it is off beside that, because somebody set it, milliseconds.
    pub(super) jump_ms: i64,
    /// Rate of its clock that nobody sets, of a thousand, and where it began, milliseconds.
    pub(super) rate: u64,
    pub(super) begun_ms: u64,
    /// Until when it stands still, and until when its disk is full.
    pub(super) paused_until_ms: u64,
    pub(super) full_until_ms: u64,
    /// The index after the last entry in its log, which it has from before it applies.
    pub(super) logged: u64,
    /// Whether it is about to apply.
    pub(super) apply_due: bool,
}

impl Slot {
    pub(super) fn disk(&self) -> Option<&Disk> {
        self.running.as_ref().map(Node::disk).or(self.down.as_ref())
    }

    /// Lets the other one of two come to the front.
    pub(super) fn swap(&mut self) {
        if let (Some((boot, node)), Some(front)) = (self.twin.take(), self.running.take()) {
            self.twin = Some((self.boot, front));
            self.boot = boot;
            self.running = Some(node);
        }
    }

    /// Brings the one with a number to the front; false when it does not run any more.
    pub(super) fn front(&mut self, boot: u64) -> bool {
        if self.boot != boot && self.twin.as_ref().is_some_and(|(of, _)| *of == boot) {
            self.swap();
        }
        self.boot == boot && self.running.is_some()
    }

    /// The clock that people set, from the true time in milliseconds.
    pub(super) fn clock_ms(&self, true_ms: u64) -> u64 {
        true_ms.saturating_add_signed(self.skew_ms).saturating_add_signed(self.jump_ms)
    }
}
