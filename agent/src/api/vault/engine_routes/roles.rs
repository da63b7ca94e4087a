//! The paths below `roles` in a PKI or SSH mount.

use serde_json::json;

use crate::api::vault::call::Verb;
use crate::api::vault::error::{Result, unsupported_path};
use crate::api::vault::reply::{Reply, data, listing, no_content};
use crate::engines::mounted::Mounted;
use crate::engines::settings::Settings;

pub(super) async fn dispatch<R: Settings>(mounted: &Mounted<'_>, verb: Verb, path: &[&str]) -> Result<Reply> {
    match (verb, path) {
        (Verb::List, []) => listing(mounted.role_names().await?, false),
        (Verb::Read, [role]) => data(json!(mounted.stored_role::<R>(role).await?)),
        (Verb::Write, [role]) => data(mounted.write_role(role, R::default()).await?),
        (Verb::Patch, [role]) => {
            let before = mounted.stored_role::<R>(role).await?;
            data(mounted.write_role(role, before).await?)
        }
        (Verb::Delete, [role]) => {
            mounted.delete_role(role).await?;
            no_content()
        }
        _ => unsupported_path(),
    }
}
