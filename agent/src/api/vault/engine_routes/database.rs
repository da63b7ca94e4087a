//! The paths of a database mount.

use symbolon_client::secrets::SecretPath;

use crate::api::vault::call::Verb;
use crate::api::vault::error::{Error, Result, unsupported_path};
use crate::api::vault::namespace::Namespace;
use crate::api::vault::reply::{Reply, data, done, listing, no_content};
use crate::engines::catalog::named;
use crate::engines::database::records::Folder;
use crate::engines::database::{administration, leases};
use crate::engines::mounted::Mounted;

pub(super) async fn dispatch(
    mounted: &Mounted<'_>,
    verb: Verb,
    namespace: &Namespace<'_>,
    path: &[&str],
) -> Result<Reply> {
    let mount = &mounted.mount.path;
    match (verb, path) {
        (Verb::Read, ["creds", role]) => {
            Ok(leases::open(mounted, &namespace.prefix(), &named("", role)?).await?.into())
        }
        (_, ["creds", _]) => Err(Error::unsupported_operation()),
        (Verb::List, [word @ ("config" | "roles")]) => {
            let folder = if *word == "config" { Folder::Connections } else { Folder::Roles };
            listing(folder.names(mounted.caller, mount).await?, false)
        }
        (_, ["roles", name]) => role(mounted, verb, &Folder::Roles.path(mount, &named("", name)?)?).await,
        (Verb::Read, ["config", name]) => data(administration::show(mounted, &named("", name)?).await?),
        (Verb::Write, ["config", name]) => done(Box::pin(administration::configure(mounted, &named("", name)?)).await?),
        (Verb::Delete, ["config", name]) => {
            administration::remove(mounted, &named("", name)?).await?;
            no_content()
        }
        (Verb::Write, ["reset", name]) => {
            administration::reset(mounted, &named("", name)?).await?;
            no_content()
        }
        (Verb::Write, ["rotate-root", name]) => {
            done(Box::pin(administration::rotate(mounted, &named("", name)?)).await?)
        }
        _ => unsupported_path(),
    }
}

async fn role(mounted: &Mounted<'_>, verb: Verb, path: &SecretPath) -> Result<Reply> {
    match verb {
        Verb::Read => return data(administration::show_role(mounted, path).await?),
        Verb::Write => administration::configure_role(mounted, path).await?,
        Verb::Delete => mounted.delete(path).await?,
        Verb::List | Verb::Patch => return Err(Error::unsupported_operation()),
    }
    no_content()
}
