//! The engines that hand out short-lived credentials: PKI, SSH and database (`docs/spec/engines.md`).
//!
//! A caller needs a right to a role, and none to the CA's key or the database's password. The cluster confirms that right, and
//! the agent then acts with an identity of its own. Settings are written with the caller's identity, and read from a majority
//! of the voters.

mod authority;
mod catalog;
pub(crate) mod database;
pub(super) mod default_key;
mod error;
pub(super) mod lifetimes;
mod mounted;
mod pki;
pub(super) mod rights;
mod setback;
mod settings;
mod ssh;
pub(crate) mod state;

use symbolon_client::mounts::Engine;

use self::error::own;
use self::mounted::Mounted;
use self::state::Engines;
use super::admission::Admission;
use super::call::Call;
use super::error::{Result, bad};
use super::namespace::Namespace;
use super::reply::Reply;
use super::route::within;
use crate::backend::Age;

pub(super) async fn dispatch(call: &Call<'_>, namespace: &Namespace<'_>, mount: &str, rest: &[&str]) -> Result<Reply> {
    let mounted = Mounted::new(call, mount).await?;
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
    let mounted = Mounted { call: &admission.call, engines: mounted.engines, mount: mounted.mount };
    let reply = match mounted.mount.engine {
        Engine::Pki => Box::pin(pki::dispatch(&mounted, rest)).await,
        Engine::Ssh => Box::pin(ssh::dispatch(&mounted, rest)).await,
        Engine::Database => Box::pin(database::dispatch(&mounted, namespace, rest)).await,
        _ => bad("the mount was changed meanwhile"),
    }?;
    Ok(admission.finish(reply))
}

impl Engines {
    /// What an authority publishes at a path, to callers without a token too.
    pub(super) async fn published(&self, segments: &[&str]) -> Result<Option<Reply>> {
        let is_public = |rest: &[&str]| pki::Published::at(rest).is_some() || rest == ssh::PUBLIC_KEY;
        if !(1..segments.len()).any(|at| is_public(segments.split_at(at).1)) {
            return Ok(None);
        }
        // One list for all paths, so that strangers cannot cause a query with each call.
        let page = self.backend.mounts("", Age::Recent).await.map_err(own)?;
        let mut found = page.mounts.iter().filter(|mount| mount.engine.is_authority());
        let Some((mount, rest)) = found.find_map(|mount| Some((mount, within(mount, segments)?))) else {
            return Ok(None);
        };
        // Only an outage concerns the other mounts too.
        let lookup = async {
            match self.mount(mount.path.as_str(), Age::Recent).await {
                Err(error) if error.status >= 500 => Err(error),
                found => Ok(found),
            }
        };
        let mount = self.public_lookups.lock().await.attempt(Age::Recent, lookup).await??;
        match (mount.engine, pki::Published::at(rest)) {
            (Engine::Pki, Some(published)) => published.send(self, &mount).await.map(Some),
            (Engine::Ssh, _) if rest == ssh::PUBLIC_KEY => ssh::public_key_file(self, &mount).await.map(Some),
            _ => Ok(None),
        }
    }
}
