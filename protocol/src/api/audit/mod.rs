//! The audit log: the records behind the leaves of the history, and how to verify them (`docs/spec/audit.md`).
//!
//! - [`Record`]: an applied entry, as a node stores it. [`event`] describes and filters records.
//! - [`Anchor`]: the end of a node's usage log, committed through Raft so that truncation or rewriting is detected.
//! - [`Statement`]: a text that the log key signs. Each holder derives it from its own tables.
//! - [`note`]: signed notes, checkpoints and cosignatures in the C2SP formats. [`proof`]: proof files.
//! - [`question`]: an auditor's queries to a node, and their answers.

pub mod event;
pub mod note;
pub mod proof;
pub mod question;
mod statement;
#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests;
pub(crate) mod vouched;

pub use self::statement::revocations_head;
pub use crate::command::record::{Content, Record};
pub use crate::command::statement::Statement;
pub use crate::format::v1::anchor::Anchor;
