//! The paths below `sys/leases`.

use std::collections::BTreeSet;

use symbolon_client::Name;
use symbolon_client::mounts::Engine;

use crate::api::vault::call::{Call, Verb};
use crate::api::vault::error::{Error, Result, bad, unsupported_path};
use crate::api::vault::guard::check_tenant;
use crate::api::vault::namespace::Namespace;
use crate::api::vault::reply::{Reply, data, listing, no_content};
use crate::api::vault::route::within;
use crate::backend::Age;
use crate::engines::database::leases::{below, look_up, renew, segments};
use crate::engines::database::revocation;
use crate::engines::mounted::Mounted;

/// The database mount that a lease id or a prefix lies in, and the segments after it.
async fn locate<'a>(
    call: &'a Call<'a>,
    namespace: &Namespace<'_>,
    path: &'a str,
) -> Result<Option<(Mounted<'a>, Vec<&'a str>)>> {
    let own = Vec::from_iter(path.split('/').filter(|segment| !segment.is_empty()));
    let full = namespace.with(&own);
    let page = call.backend.mounts(full.first().unwrap_or(&""), Age::Fresh).await?;
    call.permit.map_or(Ok(()), |_| check_tenant(namespace, &page))?;
    for mount in page.mounts.iter().filter(|mount| mount.engine == Engine::Database) {
        if let Some(rest) = within(mount, &full) {
            let rest = own.get(own.len().saturating_sub(rest.len())..).unwrap_or_default().to_vec();
            return Ok(Some((call.in_mount(mount.path.as_str()).await?, rest)));
        }
    }
    Ok(None)
}

/// A lease id or prefix is in the path or in a parameter.
pub(crate) async fn dispatch(call: &Call<'_>, namespace: &Namespace<'_>, path: &[&str]) -> Result<Reply> {
    let [action, rest @ ..] = path else { return unsupported_path() };
    // Only the tables of the calls for one lease have this parameter.
    let target =
        call.fields.text("lease_id")?.filter(|id| !id.is_empty()).map_or_else(|| rest.join("/"), str::to_owned);
    let located = locate(call, namespace, &target).await?;
    match (call.verb, *action, located) {
        (Verb::List, "lookup", Some((mounted, prefix))) => {
            let paths = below(&mounted, &prefix).await?.into_iter().map(|lease| segments(&lease));
            let child =
                |path: [String; 3]| Some(path.get(prefix.len())?.clone() + if prefix.len() < 2 { "/" } else { "" });
            listing(BTreeSet::from_iter(paths.filter_map(child)), false)
        }
        (Verb::List, "lookup", None) => Err(Error::absent()),
        (Verb::Write, "revoke-prefix" | "revoke-force", Some((mounted, prefix))) => {
            Box::pin(revocation::by_prefix(&mounted, &namespace.prefix(), &prefix, *action == "revoke-force")).await?;
            no_content()
        }
        (Verb::Write, "revoke-prefix" | "revoke-force", None) => bad("the prefix must start with a database mount"),
        // Vault lacks this call, so no policy was written with it in mind.
        (Verb::Write, "lookup", _) if call.permit.is_some() && !rest.is_empty() => Err(Error::unsupported_operation()),
        (Verb::Write, "lookup" | "renew" | "revoke", located) => {
            let parsed = located.and_then(|(mounted, rest)| match rest.as_slice() {
                ["creds", role, id] => Some((mounted, Name::new(role).ok()?, id.parse().ok()?)),
                _ => None,
            });
            let (mounted, role, id) = parsed.ok_or_else(|| Error::bad("invalid lease ID"))?;
            match *action {
                "lookup" => data(look_up(&mounted, (&role, id), target.clone()).await?),
                "renew" => Ok(renew(&mounted, (&role, id), target.clone()).await?.into()),
                _ => {
                    Box::pin(revocation::by_id(&mounted, &role, id)).await?;
                    no_content()
                }
            }
        }
        _ => unsupported_path(),
    }
}
