//! The engines that hand out short-lived credentials: PKI, SSH and database (`docs/spec/engines.md`).
//!
//! A caller needs a right to a role, and none to the CA's key or the database's password. The cluster confirms that right, and
//! the agent then acts with an identity of its own. Settings are written with the caller's identity, and read from a majority
//! of the voters.

mod authority;
pub(crate) mod database;
mod pki;
pub(super) mod rights;
mod setback;
mod settings;
mod ssh;

use std::collections::BTreeMap;
use std::sync::Arc;

use symbolon_client::logins::Owner;
use symbolon_client::mounts::{Engine, Mount};
use symbolon_client::{Name, now_ms};
use symbolon_files::escape::excerpt;
use symbolon_protocol::limits::{NAME_BYTES, TAG_BYTES};

use self::setback::Setback;
use super::admission::Admission;
use super::call::Call;
use super::error::{Error, Result, bad};
use super::mounts;
use super::namespace::Namespace;
use super::reply::Reply;
use crate::backend::{Age, Backend, Cache, Failure};
use crate::base::config::EngineSettings;

const NO_IDENTITY: &str =
    "this agent has no identity for the PKI, SSH and database engines: set `identity` under [engines]";

type Labels = BTreeMap<String, String>;

/// The agent's own access to the cluster, and what it has read through that.
pub(crate) struct Engines {
    pub(crate) backend: Arc<Backend>,
    settings: EngineSettings,
    mounts: Cache<Name, Mount>,
    /// Catalog entries, by name.
    entries: Cache<Name, Arc<Labels>>,
    /// By role and caller.
    deputies: Cache<(String, String), Arc<Backend>>,
    /// Callers without a token look up their mounts one at a time.
    public_lookups: tokio::sync::Mutex<Setback>,
    /// The public keys of SSH mounts, by key. Failures are kept too, since callers need no token.
    ssh_keys: Cache<Name, Result<String>>,
    pki: pki::State,
    database: database::State,
}

impl Engines {
    pub(crate) fn new(backend: Arc<Backend>, settings: EngineSettings) -> Self {
        let (mounts, entries, deputies, public_lookups, ssh_keys, pki, database) = Default::default();
        Self { backend, settings, mounts, entries, deputies, public_lookups, ssh_keys, pki, database }
    }

    async fn mount(&self, path: &str, age: Age) -> Result<Mount> {
        let missing = || Error::no_route(path);
        let path = Name::new(path).map_err(|_| missing())?;
        let ask = async {
            let page = self.backend.client().by_majority().mounts(path.as_str()).await?;
            Ok(page.mounts.into_iter().find(|mount| mount.path == path))
        };
        self.mounts.get(&path, age, Box::pin(ask)).await.map_err(own)?.ok_or_else(missing)
    }

    /// The labels of a catalog entry; none if it does not exist, or the agent may not see it.
    async fn entry(&self, name: &Name, age: Age) -> Result<Option<Arc<Labels>>> {
        let ask = async {
            Ok(self.backend.client().by_majority().catalog_entry(name).await?.map(|entry| Arc::new(entry.labels)))
        };
        self.entries.get(name, age, Box::pin(ask)).await.map_err(own)
    }

    /// The agent's access, with requests that name a role and the caller that they are made for.
    async fn deputy(&self, role: &str, caller: &Owner) -> Result<Arc<Backend>> {
        let cut = |text: &str| text.get(..text.floor_char_boundary(TAG_BYTES)).unwrap_or_default().to_owned();
        let role = cut(role);
        let caller = cut(&caller.label());
        let attributes =
            [("vault.role", &role), ("vault.caller", &caller)].map(|(name, value)| (name.to_owned(), value.clone()));
        let make = async { Ok(Some(self.backend.with_attributes(attributes.into()))) };
        Ok(self.deputies.get(&(role, caller), Age::Recent, make).await?.unwrap_or_else(|| Arc::clone(&self.backend)))
    }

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

/// The segments of a path after its mount, if it lies in this one.
fn within<'a, 's>(mount: &Mount, segments: &'a [&'s str]) -> Option<&'a [&'s str]> {
    let (head, rest) = segments.split_at_checked(mount.path.as_str().split('/').count())?;
    (head.join("/") == mount.path.as_str()).then_some(rest)
}

/// An error of a request that the agent made with its own identity.
fn own(error: symbolon_client::Error) -> Error {
    let is_about_rights = error.code() != symbolon_protocol::error::ErrorCode::PayloadRefused;
    match Failure::of(&error) {
        Failure::Denied if is_about_rights => {
            Error::new(403, format!("permission denied to the agent's own identity: {error}"))
        }
        _ => error.into(),
    }
}

/// A call in a mount.
struct Mounted<'a> {
    call: &'a Call<'a>,
    engines: &'a Engines,
    mount: Mount,
}

impl<'a> Mounted<'a> {
    async fn new(call: &'a Call<'a>, mount: &str) -> Result<Self> {
        let engines = call.engines.ok_or_else(|| Error::bad(NO_IDENTITY))?;
        Ok(Self { call, engines, mount: engines.mount(mount, Age::Recent).await? })
    }

    /// The same call, with the mount as it is now.
    async fn refreshed(&self) -> Result<Self> {
        Ok(Self { mount: self.engines.mount(self.mount.path.as_str(), Age::Fresh).await?, ..*self })
    }

    /// A lifetime in seconds and its upper limit: as asked or else by default, within the maximum. A role's zeros mean
    /// the mount's values.
    fn lifetime(&self, asked: Option<u64>, (default, max): (u64, u64)) -> (u64, u64) {
        let [mount_default, mount_max] = mounts::lifetimes(&self.mount);
        let max = if max == 0 { mount_max } else { max };
        (asked.unwrap_or(if default == 0 { mount_default } else { default }).min(max), max)
    }

    /// The seconds in a parameter.
    fn seconds(&self, name: &str) -> Result<Option<u64>> {
        Ok(self.call.fields.duration(name)?.map(|duration| duration.as_secs()))
    }

    /// A parameter that is not empty.
    fn text(&self, name: &str) -> Result<Option<&'a str>> {
        Ok(self.call.fields.text(name)?.map(str::trim).filter(|text| !text.is_empty()))
    }

    fn required(&self, name: &str) -> Result<&'a str> {
        self.text(name)?.ok_or_else(|| Error::bad(format!("missing {name}")))
    }
}

/// The name of a role or connection, after a prefix.
fn named(prefix: &str, own: &str) -> Result<Name> {
    let room = NAME_BYTES.saturating_sub(prefix.len());
    let name = Name::new(own).ok().and_then(|_| Name::new(&format!("{prefix}{own}")).ok());
    name.ok_or_else(|| {
        Error::bad(format!("invalid name {:?}: here it has at most {room} of a-z A-Z 0-9 . _ -", excerpt(own)))
    })
}

fn now_s() -> u64 {
    now_ms() / 1000
}

fn unsupported_path<T>() -> Result<T> {
    Err(Error::new(404, "unsupported path"))
}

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
