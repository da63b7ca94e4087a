//! The paths below `roles` in a PKI or SSH mount.

use crate::api::vault::call::Verb;
use crate::api::vault::error::{Result, unsupported_path};
use crate::api::vault::reply::{Reply, data, listing, no_content};
use crate::engines::mounted::Mounted;
use crate::engines::settings::Settings;

/// The role that a write or a patch asks for.
pub(super) async fn updated<R: Settings>(mounted: &Mounted<'_>, verb: Verb, role: &str) -> Result<R> {
    let before = if verb == Verb::Patch { mounted.stored_role(role).await? } else { R::default() };
    Ok(before.updated(mounted.fields)?)
}

/// The calls that read and delete roles. Each engine writes its own.
pub(super) async fn dispatch<R: Settings>(mounted: &Mounted<'_>, verb: Verb, path: &[&str]) -> Result<Reply> {
    match (verb, path) {
        (Verb::List, []) => listing(mounted.role_names().await?, false),
        (Verb::Read, [role]) => data(mounted.stored_role::<R>(role).await?.shown()),
        (Verb::Delete, [role]) => {
            mounted.delete_role(role).await?;
            no_content()
        }
        _ => unsupported_path(),
    }
}
