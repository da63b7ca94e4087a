//! The documents that `-o json` prints, with one file for each group of commands.

mod blame;
mod doctor;
mod members;
pub(super) mod settings;
mod status;

pub(crate) use self::blame::{Blames, Proof};
pub(crate) use self::doctor::{Doctor, NodeExamined};
pub(crate) use self::members::{Authorities, MemberChanged, Members, Unbanned, Upgraded};
pub(crate) use self::status::Status;
