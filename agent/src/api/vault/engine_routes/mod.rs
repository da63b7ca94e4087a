//! The paths of the PKI, SSH and database engines. They choose a call of an engine, and put its result into a reply.

mod database;
pub(super) mod leases;
pub(super) mod pki;
pub(super) mod rights;
mod roles;
mod ssh;

use symbolon_client::mounts::Engine;

use self::pki::Published;
use super::admission::Admission;
use super::call::{Call, Verb};
use super::error::{Result, bad};
use super::namespace::Namespace;
use super::reply::Reply;
use super::route::within;
use crate::engines::authority;
use crate::engines::mounted::Mounted;
use crate::engines::state::Engines;

pub(super) async fn dispatch(call: &Call<'_>, namespace: &Namespace<'_>, mount: &str, rest: &[&str]) -> Result<Reply> {
    let mounted = call.in_mount(mount).await?;
    if mounted.mount.engine.is_authority() {
        authority::check_sizes(&call.fields)?;
    }
    let usual_mount = match mounted.mount.engine {
        Engine::Pki => "pki",
        Engine::Ssh => "ssh",
        _ => "database",
    };
    let rest = if mounted.mount.engine == Engine::Pki { pki::usual_path(rest) } else { rest };
    let admission = Admission::new(call, &[&[usual_mount], rest].concat())?;
    let mounted = Mounted { fields: &admission.call.fields, ..mounted };
    let reply = match mounted.mount.engine {
        Engine::Pki => Box::pin(pki::dispatch(&mounted, call.verb, rest)).await,
        Engine::Ssh => Box::pin(ssh::dispatch(&mounted, call.verb, rest)).await,
        Engine::Database => Box::pin(database::dispatch(&mounted, call.verb, namespace, rest)).await,
        _ => bad("the mount was changed meanwhile"),
    }?;
    Ok(admission.finish(reply))
}

/// What an authority publishes at a path, to callers without a token too.
pub(super) async fn published(engines: &Engines, verb: Verb, segments: &[&str]) -> Result<Option<Reply>> {
    let is_public =
        |rest: &[&str]| Published::at(verb, rest).is_some() || (verb == Verb::Read && rest == ssh::PUBLIC_KEY);
    if !(1..segments.len()).any(|at| is_public(segments.split_at(at).1)) {
        return Ok(None);
    }
    let page = engines.public_mounts().await?;
    let mut found = page.mounts.iter().filter(|mount| mount.engine.is_authority());
    let Some((mount, rest)) = found.find_map(|mount| Some((mount, within(mount, segments)?))) else {
        return Ok(None);
    };
    let mount = engines.public_mount(&mount.path).await?;
    match (mount.engine, Published::at(verb, rest)) {
        (Engine::Pki, Some(published)) => published.send(engines, &mount).await.map(Some),
        (Engine::Ssh, _) if verb == Verb::Read && rest == ssh::PUBLIC_KEY => {
            ssh::public_key_file(engines, &mount).await.map(Some)
        }
        _ => Ok(None),
    }
}
