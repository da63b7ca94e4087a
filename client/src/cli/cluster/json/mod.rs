//! The JSON views of the cluster commands.

mod blame;
mod doctor;
mod member;
mod settings;
mod status;
mod strict;

pub(crate) use self::blame::{Blames, Proof};
pub(crate) use self::doctor::{Doctor, NodeExamined, Production};
pub(crate) use self::member::{MemberChanged, Members, Unbanned};
pub(crate) use self::settings::{Authorities, Settings, Upgraded};
pub(crate) use self::status::Status;
pub(crate) use self::strict::{Blocker, Declared, Strictness};
