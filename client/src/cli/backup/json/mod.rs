//! The JSON views of `custodian`, `backup` and `restore`.

mod basis;
mod custodians;
mod file;
mod folder;
mod restore;
mod status;

use symbolon_protocol::id::KeyVersion;

pub(crate) use self::basis::Basis;
pub(crate) use self::custodians::{Custodian, Custodians};
pub(crate) use self::file::{Backup, Verified};
pub(crate) use self::folder::{Folder, Run};
pub(crate) use self::restore::{Begun, Closed, Dealt, Finished, Named, Restore, Step};
pub(crate) use self::status::{Changed, Confirmed, Key, Recorded, Status, Summary, With};

fn texts(items: impl IntoIterator<Item = impl ToString>) -> Vec<String> {
    items.into_iter().map(|item| item.to_string()).collect()
}

fn numbers<'a>(versions: impl IntoIterator<Item = &'a KeyVersion>) -> Vec<u32> {
    versions.into_iter().map(|version| version.get()).collect()
}
