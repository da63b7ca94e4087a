//! KV mounts, their settings, and the paths of their secrets.

use std::collections::BTreeMap;

use serde_json::json;
use symbolon_client::mounts::Engine;
use symbolon_client::secret_names::{Position, named_mount, stored_path};

use super::api::{Called, Fields, Server};
use super::mover::Mover;
use super::report::{Cause, Fault, KV_MOUNT, Outcome, SECRET};
use super::settings::{Record, has, only, text};
use super::value::Secret;
use super::versions::{self, RULES, limit_versions};
use crate::cli::common::out::Done;

const TUNING: &str = "description default_lease_ttl max_lease_ttl";
/// What every Vault has. It holds no data that outlives a token, or that [`super::rest`] does not list.
const BUILT_IN: [&str; 4] = ["system", "identity", "cubbyhole", "agent_registry"];

struct Mount<'a> {
    path: &'a str,
    is_versioned: bool,
    /// Whether a dry run has only pretended to enable it.
    is_pretended: bool,
    /// Whether its secrets can be copied. Otherwise they are only listed.
    is_ready: bool,
}

/// None for another engine.
fn is_versioned(mount: &Fields) -> Option<bool> {
    let version = mount.get("options").and_then(|options| options.get("version"));
    matches!(text(mount, "type"), "kv" | "generic").then(|| version.is_some_and(|version| version == "2"))
}

pub(super) async fn carry(mover: &Mover<'_>, engines: &BTreeMap<String, Fields>) -> Done {
    let mut mounts = Vec::new();
    for (path, fields) in engines {
        let engine = text(fields, "type").trim_start_matches("ns_");
        match is_versioned(fields) {
            Some(_) if is_only_a_folder(mover, path, engines).await? => {}
            Some(is_versioned) => mounts.push(carry_mount(mover, path, fields, is_versioned).await?),
            None if BUILT_IN.contains(&engine) => {}
            None => mover.leave("engine", path, Cause::Unsupported, format!("only KV is copied, and this is {engine}")),
        }
    }
    let secrets = walk(mover, &mounts).await?;
    mover
        .each(Some("secrets"), &secrets, async |(mount, path)| {
            mover.carry(SECRET, &format!("{}/{path}", mount.path), async || mount.secret(mover, path).await).await
        })
        .await
        .map(drop)
}

/// An agent lists `secret` even if it is unused and has mounts inside it, where Vault takes only the one or the others.
async fn is_only_a_folder(mover: &Mover<'_>, path: &str, engines: &BTreeMap<String, Fields>) -> Done<bool> {
    let folder = format!("{path}/");
    if !engines.keys().any(|other| other.starts_with(&folder)) {
        return Ok(false);
    }
    let list = async || mover.source.list(&format!("{folder}metadata/")).await;
    Ok(mover.attempt("folder", &folder, list).await?.is_some_and(|names| names.is_empty()))
}

/// Refuses a mount whose secrets the target would put into a namespace, for that tenant's clients to read.
async fn check_namespace(mover: &Mover<'_>, path: &str) -> Called {
    let first = path.split('/').next().unwrap_or(path);
    match mover.target.read(&format!("sys/namespaces/{first}")).await {
        Ok(Some(_)) => {
            let reason = format!("the target takes `{first}` for a tenant's namespace: move the mount to another path");
            Err(Fault::new(Cause::Refused, reason))
        }
        // An agent tells every owner, and Vault itself refuses such a mount.
        Err(fault) if fault.cause != Cause::Denied => Err(fault),
        _ => Ok(()),
    }
}

/// Whether a path in `secret` means to this token what it means to one with policies.
async fn is_literal(server: &Server, path: &str) -> Called<bool> {
    let mount: Fields = server.existing(&format!("sys/internal/ui/mounts/{path}")).await?;
    // Only Vault gives mounts a UUID. An agent of release 0.4.0 has neither field.
    Ok(has(&mount, "is_literal_path") || has(&mount, "uuid"))
}

async fn carry_mount<'a>(mover: &Mover<'_>, path: &'a str, fields: &Fields, is_versioned: bool) -> Done<Mount<'a>> {
    let enable = async || enable(mover, path, fields, is_versioned).await;
    let enabled = mover.attempt(KV_MOUNT, path, enable).await?;
    let is_pretended = mover.args.dry_run && enabled == Some(Outcome::Copied);
    let mount = Mount { path, is_versioned, is_pretended, is_ready: false };
    let Some(enabled) = enabled else { return Ok(mount) };
    let configure = async || Ok(enabled.max(mount.configure(mover).await?).max(mount.tune(mover, fields).await?));
    let check = async || mount.check_lifetime(mover).await;
    let is_ready = mover.carry(KV_MOUNT, path, configure).await?
        || mover.attempt("folder", &format!("{path}/"), check).await?.is_some();
    Ok(Mount { is_ready, ..mount })
}

async fn enable(mover: &Mover<'_>, path: &str, fields: &Fields, versioned: bool) -> Called<Outcome> {
    check_namespace(mover, path).await?;
    let present = async || Called::Ok(mover.target.mounts("sys/mounts").await?.remove(path));
    let fits = |mount: &Fields| is_versioned(mount) == Some(versioned);
    match present().await? {
        Some(mount) if fits(&mount) => return Ok(Outcome::Unchanged),
        // An agent lists `secret` before anybody has chosen its version.
        Some(_) if path != "secret" => {
            return Err(Fault::new(Cause::Differs, "the target has another engine or KV version at this path"));
        }
        _ if mover.args.dry_run => return Ok(Outcome::Copied),
        _ => {}
    }
    let mut body = only(fields, "options local seal_wrap");
    body.insert("type".to_owned(), "kv".into());
    let warnings = mover.target.write(&format!("sys/mounts/{path}"), json!(body).to_string()).await?;
    // Policies reach only the mounts that are listed.
    if !present().await?.as_ref().is_some_and(fits) {
        return Err(Fault::new(Cause::Refused, format!("the target does not list it: {}", warnings.join("; "))));
    }
    mover.warn(KV_MOUNT, path, warnings);
    Ok(Outcome::Copied)
}

/// Every secret that can be listed, one level of folders after the other.
async fn walk<'a, 'm>(mover: &Mover<'_>, mounts: &'a [Mount<'m>]) -> Done<Vec<(&'a Mount<'m>, String)>> {
    let mut secrets = Vec::new();
    let mut folders = Vec::from_iter(mounts.iter().map(|mount| (mount, String::new())));
    while !folders.is_empty() {
        let listed = mover.each(None, &folders, async |(mount, folder)| {
            let list = async || mover.source.list(&mount.listing(folder)).await;
            let names = mover.attempt("folder", &format!("{}/{folder}", mount.path), list).await?;
            let names = names.into_iter().flatten().filter(|name| !name.is_empty());
            Ok(Vec::from_iter(names.map(|name| (*mount, format!("{folder}{name}")))))
        });
        let found = listed.await?.concat();
        let (below, leaves): (Vec<_>, Vec<_>) = found.into_iter().partition(|(_, path)| path.ends_with('/'));
        secrets.extend(leaves);
        folders = below;
    }
    Ok(secrets)
}

impl Mount<'_> {
    fn listing(&self, folder: &str) -> String {
        format!("{}/{}{folder}", self.path, if self.is_versioned { "metadata/" } else { "" })
    }

    async fn check_path(&self, mover: &Mover<'_>, path: &str) -> Called {
        let prefix = Engine::Kv.prefix(self.path);
        if let Some(other) = named_mount(path).filter(|_| prefix.is_empty()) {
            let whole = format!("{}/{path}", self.path);
            if !is_literal(&mover.source, &whole).await?
                || !(self.is_pretended || is_literal(&mover.target, &whole).await?)
            {
                let reason = format!("in this mount, the agent takes `@{other}` for the mount or tenant `{other}`");
                return Err(Fault::new(Cause::Refused, reason));
            }
        }
        let position = if prefix.is_empty() { Position::Start } else { Position::Inner };
        stored_path(&prefix, path, position).map(drop).map_err(|error| Fault::new(Cause::Refused, error.message()))
    }

    async fn tune(&self, mover: &Mover<'_>, fields: &Fields) -> Called<Outcome> {
        let path = format!("sys/mounts/{}/tune", self.path);
        let record = Record { kind: KV_MOUNT, name: self.path, path: &path, wanted: &only(fields, TUNING) };
        let read = async || Called::Ok(mover.target.mounts("sys/mounts").await?.remove(self.path));
        let present = read().await?;
        let is_vacant = present.as_ref().is_some_and(|present| record.is_unset_in(present));
        record.converge(mover, present.as_ref(), is_vacant, read).await
    }

    /// The rules of a mount bind all of its secrets, so one that has some is not vacant.
    async fn configure(&self, mover: &Mover<'_>) -> Called<Outcome> {
        if !self.is_versioned {
            return Ok(Outcome::Unchanged);
        }
        let path = format!("{}/config", self.path);
        let mut wanted = only(&mover.source.existing::<Fields>(&path).await?, RULES);
        limit_versions(mover, KV_MOUNT, self.path, &mut wanted);
        if self.is_pretended {
            return Ok(Outcome::Copied);
        }
        let record = Record { kind: KV_MOUNT, name: self.path, path: &path, wanted: &wanted };
        let present: Fields = mover.target.existing(&path).await?;
        let is_vacant = record.is_unset_in(&present) && mover.target.list(&self.listing("")).await?.is_empty();
        record.converge(mover, Some(&present), is_vacant, async || mover.target.read(&path).await).await
    }

    /// A version's lifetime is fixed when it is written, so no later run could add it.
    async fn check_lifetime(&self, mover: &Mover<'_>) -> Called {
        const LIFETIME: &str = "delete_version_after";
        if !self.is_versioned {
            return Ok(());
        }
        let path = format!("{}/config", self.path);
        let wanted: Fields = mover.source.existing(&path).await?;
        let present = mover.target.read(&path).await?.unwrap_or_default();
        match has(&wanted, LIFETIME) && wanted.get(LIFETIME) != present.get(LIFETIME) {
            true => Err(Fault::new(Cause::Held, format!("its secrets would lack the mount's `{LIFETIME}`"))),
            false => Ok(()),
        }
    }

    async fn secret(&self, mover: &Mover<'_>, path: &str) -> Called<Outcome> {
        if !self.is_ready {
            return Err(Fault::new(Cause::Held, "its mount is left behind"));
        }
        self.check_path(mover, path).await?;
        if self.is_versioned {
            return versions::carry(mover, self.path, path, self.is_pretended).await;
        }
        let path = format!("{}/{path}", self.path);
        let wanted: Secret = mover.source.existing(&path).await?;
        wanted.check_size()?;
        let present = if self.is_pretended { None } else { mover.target.query::<Secret>(&path, "").await? };
        match &present {
            Some(present) if *present == wanted => return Ok(Outcome::Unchanged),
            Some(_) => mover.may_replace("another value")?,
            None => {}
        }
        if !mover.args.dry_run {
            mover.target.write(&path, wanted.json().to_owned()).await?;
        }
        if present.is_some() {
            mover.note_replaced(SECRET, &path);
        }
        if !mover.args.dry_run && mover.target.query::<Secret>(&path, "").await? != Some(wanted) {
            return Err(Fault::new(Cause::Differs, "after the copy, the target has another value"));
        }
        Ok(Outcome::Copied)
    }
}
