//! Mounts: finding the one that a path lies in, and `sys/mounts`.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Map, Value, json};
use symbolon_client::delegation::outlast_caches;
use symbolon_client::mounts::{Engine, Mount, MountPage};
use symbolon_client::secret_names::named_mount;
use symbolon_client::{Name, STATE_VERSION_5};
use symbolon_files::escape::excerpt;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::limits::{MOUNT_PATH_BYTES, PATH_BYTES};

use super::call::{Call, Verb};
use super::error::{Error, Result, bad};
use super::guard::check_tenant;
use super::keys::Named;
use super::kv::lookup::{Location, is_visible, secret_path};
use super::kv::removal::empty_mount;
use super::namespace::Namespace;
use super::reply::{Reply, data, no_content, warned};
use super::route::{Endpoint, Route, UNVERSIONED, is_kv_word, is_unversioned, is_word};
use crate::backend::{Age, Backend, Failure, Scope};
use crate::base::fields::{Fields, extend};
use crate::engines::authority::key_stays;
use crate::engines::ca_keys::abandon_keys;
use crate::engines::lifetimes::{LEASES, lease, lifetimes};
use crate::engines::pki::config::check_understood;
use crate::engines::pki::management::forget_mount;

const DESCRIPTION: &str = "description";
const FLAGS: [&str; 3] = ["local", "seal_wrap", "external_entropy_access"];
/// Leaves room for the names of its key, roles and revocations.
const AUTHORITY_PATH_BYTES: usize = 48;
const NO_ACCESS: &str =
    "preflight capability check returned 403, please ensure client's policies grant access to the path";
const ENABLE: &str = "enable it with `vault secrets enable`";

/// What is recorded at and around a path.
struct Place {
    /// With the namespace.
    path: String,
    page: Arc<MountPage>,
    /// The default mount that it lies in, and the length of that mount's path.
    reserved: Option<(Engine, usize)>,
}

impl Place {
    async fn of(backend: &Backend, namespace: &Namespace<'_>, segments: &[&str], age: Age) -> Result<Self> {
        let reserved = segments.get(namespace.len()).and_then(|first| Engine::reserved(first));
        Ok(Self {
            path: segments.join("/"),
            page: backend.mounts(segments.first().unwrap_or(&""), age).await?,
            reserved: reserved.map(|engine| (engine, namespace.prefix().len() + engine.default_path().len())),
        })
    }

    /// The recorded mount that it lies in, or else the default one.
    fn mount(&self) -> Option<Mount> {
        let default = || {
            let (engine, length) = self.reserved?;
            Some(Mount::new(Name::new(self.path.get(..length)?).ok()?, engine))
        };
        self.recorded().cloned().or_else(default)
    }

    fn recorded(&self) -> Option<&Mount> {
        self.page.mounts.iter().find(|mount| format!("{}/", self.path).starts_with(&format!("{}/", mount.path)))
    }

    /// Whether a recorded mount is a default one, also where that is given as the namespace.
    fn is_default(&self, mount: &Mount) -> bool {
        self.reserved == Some((mount.engine, mount.path.as_str().len()))
            || mount.path.as_str() == mount.engine.default_path()
    }

    /// Whether a folder has a secret that lies in no recorded mount.
    async fn has_loose_secret(&self, backend: &Backend, path: &str) -> Result<bool> {
        let folder = format!("@{path}/");
        let mounted = kv_prefixes(&self.page, &self.path);
        Ok(folder.len() <= PATH_BYTES && backend.has_secret_outside(&folder, &mounted).await?)
    }

    /// The default mount that it lies inside and its path in there, unless a recorded mount has the place.
    fn nesting(&self) -> Option<(Mount, &str)> {
        let own = if self.page.is_tenant { self.path.split_once('/')?.1 } else { &self.path };
        let (first, inner) = own.split_once('/').filter(|_| self.recorded().is_none())?;
        let path = self.path.strip_suffix(inner)?.trim_end_matches('/');
        Some((Mount::new(Name::new(path).ok()?, Engine::reserved(first)?), inner))
    }

    /// The mount that it is.
    fn exact(&self) -> Option<Mount> {
        self.mount().filter(|mount| mount.path.as_str() == self.path)
    }
}

/// What the secrets start with in the KV mounts around a path: the recorded ones, and a tenant's default one.
pub(super) fn kv_prefixes(page: &MountPage, path: &str) -> Vec<String> {
    let recorded = page.mounts.iter().filter(|mount| mount.engine == Engine::Kv).map(|mount| mount.path.to_string());
    let tenant = path.split('/').next().filter(|_| page.is_tenant);
    let default = tenant.map(|tenant| format!("{tenant}/{}", Engine::Kv.default_path()));
    recorded.chain(default).map(|mount| Engine::Kv.prefix(&mount)).filter(|prefix| !prefix.is_empty()).collect()
}

/// Splits a path into a mount and an endpoint.
pub(super) async fn route<'a>(
    backend: &Backend,
    verb: Verb,
    namespace: &Namespace<'_>,
    segments: &'a [&'a str],
) -> Result<Route<'a>> {
    let inferred = Route::resolve(verb, segments, namespace.len());
    let is_default = inferred.as_ref().is_ok_and(Route::is_in_default_mount);
    if is_default && namespace.is_callers() {
        // Only a record can say that `secret` is of version 1.
        if segments.get(namespace.len()).copied().and_then(Engine::reserved) == Some(Engine::Kv)
            && let Some(mount) = Place::of(backend, namespace, segments, Age::Recent).await?.recorded()
            && is_unversioned(mount)
        {
            return Route::within(verb, segments, mount);
        }
        return inferred;
    }
    let mut place = Place::of(backend, namespace, segments, Age::Recent).await?;
    if place.recorded().is_none() && (place.page.is_strict || inferred.is_err()) {
        place = Place::of(backend, namespace, segments, Age::Fresh).await?;
    }
    let is_lenient = !place.page.is_strict;
    match (place.recorded(), inferred) {
        (Some(mount), inferred) => match (Route::within(verb, segments, mount), inferred) {
            // A default mount is recorded as a side effect of changing a setting, so its record rules nothing out.
            (Err(_), Ok(older)) if is_lenient && (place.is_default(mount) || exists(backend, &older).await?) => {
                Ok(older)
            }
            (Ok(engine), Ok(older)) if is_lenient && engine.may_hide(&older) && exists(backend, &older).await? => {
                Ok(older)
            }
            (route, _) => route,
        },
        (None, inferred) if is_lenient || (is_default && namespace.len() == 1 && place.page.is_tenant) => inferred,
        // A mount that has become a tenant cannot be recorded.
        (None, Ok(older))
            if place.page.is_tenant
                && older.mount.len() == 1
                && (verb == Verb::List || exists(backend, &older).await?) =>
        {
            Ok(older)
        }
        (None, Err(error)) if place.reserved.is_some() => Err(error),
        (None, _) => Err(no_mount(&place)),
    }
}

fn no_mount(place: &Place) -> Error {
    Error::new(404, format!("no handler for route {:?}: route entry not found; {ENABLE}", excerpt(&place.path)))
}

/// The recorded or default mount that a path lies in. Nothing is inferred, so a path has one meaning.
pub(super) async fn certain(backend: &Backend, namespace: &Namespace<'_>, segments: &[&str]) -> Result<Mount> {
    let mut place = Place::of(backend, namespace, segments, Age::Recent).await?;
    if place.mount().is_none() {
        place = Place::of(backend, namespace, segments, Age::Fresh).await?;
    }
    check_tenant(namespace, &place.page)?;
    place.mount().ok_or_else(|| no_mount(&place))
}

/// Whether a route leads to an existing key or secret.
async fn exists(backend: &Backend, route: &Route<'_>) -> Result<bool> {
    Ok(match route.endpoint {
        Endpoint::Kv(_, path) => is_visible(backend, &secret_path(route.mount, path)).await?,
        Endpoint::Key(id, _) => {
            let scope = Scope::new(&route.mount.join("/"), "transit");
            Box::pin(Named::new(backend, &scope, id)?.find_with_unfinished(Age::Recent)).await?.is_some()
        }
        _ => false,
    })
}

/// Whether a Transit mount is recorded at a path.
pub(super) async fn is_recorded(backend: &Backend, path: &Name) -> Result<bool> {
    let page = backend.mounts(path.as_str(), Age::Recent).await?;
    Ok(page.mounts.iter().any(|mount| mount.path == *path && mount.engine == Engine::Transit))
}

/// The record of a KV mount that a route has found, if it has one.
pub(super) async fn record(backend: &Backend, path: &str) -> Result<Option<Mount>> {
    Ok(backend.mounts(path, Age::Fresh).await?.mounts.iter().find(|mount| mount.path.as_str() == path).cloned())
}

/// The calls below `sys/`.
pub(super) async fn system(call: &Call<'_>, namespace: &Namespace<'_>, path: &[&str]) -> Result<Reply> {
    let place = async |own: &[&str]| {
        let place = Place::of(call.backend, namespace, &namespace.with(own), Age::Fresh).await?;
        call.permit.map_or(Ok(()), |_| check_tenant(namespace, &place.page))?;
        Ok::<_, Error>(place)
    };
    match (call.verb, path) {
        (Verb::Read, ["mounts"]) => data(list(call, namespace, |_| true).await?.into()),
        (Verb::Read, ["internal", "ui", "mounts"]) => {
            let all = list(call, namespace, |path| call.permit.is_none_or(|permit| permit.acl.reaches(path))).await?;
            data(json!({"secret": all, "auth": {}}))
        }
        (Verb::Read, ["internal", "ui", "mounts", own @ ..]) => {
            let mut found = match call.permit {
                None => look_up(call.backend, namespace, own, &place(own).await?).await?,
                Some(permit) => {
                    let mount = place(own).await?.mount();
                    let own =
                        |mount: &Mount| Some(format!("{}/", mount.path.as_str().strip_prefix(&namespace.prefix())?));
                    let path = mount.as_ref().and_then(own).filter(|path| permit.acl.reaches(path));
                    let (mount, path) = mount.zip(path).ok_or_else(|| Error::new(403, NO_ACCESS))?;
                    let mut found = shown(&mount);
                    extend(&mut found, json!({"path": path}));
                    found
                }
            };
            if let [first, name @ ..] = own
                && Engine::reserved(first) == Some(Engine::Kv)
                && named_mount(&name.join("/")).is_some()
            {
                let location = Box::pin(Location::of(call, &namespace.with(&[first]), name)).await?;
                extend(&mut found, json!({"is_literal_path": location.is_literal()}));
            }
            data(found)
        }
        (Verb::Read, ["namespaces", name]) => {
            match namespace.is_named_by(name) || (namespace.len() == 0 && place(&[name]).await?.page.is_tenant) {
                true => data(json!({"id": name, "path": format!("{name}/"), "custom_metadata": {}})),
                false => Err(Error::absent()),
            }
        }
        (Verb::Read, ["mounts", own @ .., "tune"]) if !own.is_empty() => data(tuning(&existing(&place(own).await?)?)),
        (Verb::Write, ["mounts", own @ .., "tune"]) if !own.is_empty() => tune(call, &place(own).await?).await,
        (Verb::Read, ["mounts", own @ ..]) => data(shown(&existing(&place(own).await?)?)),
        (Verb::Write, ["mounts", own @ ..]) if !own.is_empty() => enable(call, own, &place(own).await?).await,
        (Verb::Delete, ["mounts", own @ ..]) if !own.is_empty() => disable(call, &place(own).await?).await,
        _ => Err(Error::new(404, "unsupported path: the cluster is administered with `symbolon`")),
    }
}

fn existing(place: &Place) -> Result<Mount> {
    place.exact().ok_or_else(|| Error::bad(format!("No secret engine mount at {}/", excerpt(&place.path))))
}

fn options(mount: &Mount) -> Value {
    match (mount.engine, mount.labels.get(UNVERSIONED).map(String::as_str)) {
        (Engine::Kv, None) => json!({"version": "2"}),
        (Engine::Kv, Some("1")) => json!({"version": "1"}),
        _ => Value::Null,
    }
}

fn shown(mount: &Mount) -> Value {
    let mut config: Map<_, _> =
        LEASES.map(|name| (name.to_owned(), lease(mount, name).unwrap_or(0).into())).into_iter().collect();
    config.insert("force_no_cache".to_owned(), false.into());
    let mut shown = json!({
        "type": mount.engine.name(), "options": options(mount), "accessor": mount.engine.name(), "config": config,
        "description": mount.labels.get(DESCRIPTION).map_or("", String::as_str),
    });
    extend(&mut shown, FLAGS.into_iter().map(|name| (name, mount.labels.contains_key(name))).collect());
    shown
}

fn tuning(mount: &Mount) -> Value {
    let description = mount.labels.get(DESCRIPTION).map_or("", String::as_str);
    let mut tuning = json!({"description": description, "force_no_cache": false, "options": options(mount)});
    extend(&mut tuning, LEASES.into_iter().zip(lifetimes(mount)).collect());
    tuning
}

async fn list(
    call: &Call<'_>,
    namespace: &Namespace<'_>,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<Map<String, Value>> {
    let prefix = namespace.prefix();
    let mut all = Map::new();
    for engine in [Engine::Kv, Engine::Transit] {
        let default = Name::new(engine.default_path()).map(|path| shown(&Mount::new(path, engine)));
        all.extend(default.ok().map(|shown| (format!("{}/", engine.default_path()), shown)));
    }
    for mount in &call.backend.mounts(&prefix, Age::Fresh).await?.mounts {
        all.extend(mount.path.as_str().strip_prefix(&prefix).map(|own| (format!("{own}/"), shown(mount))));
    }
    all.retain(|path, _| is_wanted(path));
    // A token with policies does not see into tenants.
    if call.permit.is_some() && namespace.len() == 0 {
        let folders = all.keys().filter_map(|path| Some(path.trim_end_matches('/').split_once('/')?.0.to_owned()));
        for folder in folders.collect::<BTreeSet<_>>() {
            if call.backend.mounts(&folder, Age::Recent).await?.is_tenant {
                all.retain(|path, _| !path.starts_with(&format!("{folder}/")));
            }
        }
    }
    Ok(all)
}

/// Whether a KV mount is recorded below `first`, the first segment of a path and its slash.
fn has_neighbour(place: &Place, first: &str) -> bool {
    place.page.mounts.iter().any(|mount| mount.engine == Engine::Kv && mount.path.as_str().starts_with(first))
}

/// Whether a path names secrets from before a mount or tenant was recorded over it. Those stay within reach.
async fn is_older(
    backend: &Backend,
    namespace: &Namespace<'_>,
    own: &[&str],
    place: &Place,
    first: &str,
) -> Result<bool> {
    let path = if place.page.is_strict {
        let is_named_like_tenant = namespace.len() == 0 || namespace.prefix().strip_suffix('/') == own.first().copied();
        (place.page.is_tenant && is_named_like_tenant && place.recorded().is_none()).then(|| own.join("/"))
    } else {
        let is_shadowed = place.recorded().map_or(has_neighbour(place, first), |mount| mount.engine != Engine::Kv);
        is_shadowed.then(|| place.path.clone())
    };
    match path.filter(|_| place.reserved.is_none()) {
        Some(path) if own.len() == 1 => place.has_loose_secret(backend, &path).await,
        // A longer folder may be meant as the mount, and the command would then drop all but its first segment.
        Some(path) => is_visible(backend, &format!("@{path}")).await,
        None => Ok(false),
    }
}

/// How `vault kv` finds where a mount ends. It builds its path from the answer, also when it was given the mount.
async fn look_up(backend: &Backend, namespace: &Namespace<'_>, own: &[&str], place: &Place) -> Result<Value> {
    let first = format!("{}{}/", namespace.prefix(), own.first().unwrap_or(&""));
    let is_older = is_older(backend, namespace, own, place, &first).await?;
    let (mut found, path) = match place.mount().filter(|_| !is_older) {
        Some(mount) => (shown(&mount), format!("{}/", mount.path)),
        // Probably a mistyped mount.
        None if (place.page.is_strict || has_neighbour(place, &first)) && !is_older => {
            return Err(Error::new(
                403,
                format!("preflight capability check returned 403: no mount has this path; {ENABLE}"),
            ));
        }
        None => {
            let engine = own.first().and_then(|first| Engine::reserved(first)).unwrap_or(Engine::Kv);
            (Name::new(engine.name()).map(|name| shown(&Mount::new(name, engine))).unwrap_or_default(), first)
        }
    };
    extend(&mut found, json!({"path": path.strip_prefix(&namespace.prefix()).unwrap_or_default()}));
    Ok(found)
}

/// Applies the settings that a request gives. `config` has those of leases.
fn configured(mut mount: Mount, fields: &Fields, config: &Fields) -> Result<Mount> {
    let mut set = |name: &str, value: Option<String>| match value.filter(|value| !value.is_empty()) {
        Some(value) => mount.labels.insert(name.to_owned(), value),
        None => mount.labels.remove(name),
    };
    if let Some(description) = fields.text(DESCRIPTION)? {
        set(DESCRIPTION, Some(description.to_owned()));
    }
    for name in LEASES.into_iter().filter(|name| config.get(name).is_some_and(|given| given != "")) {
        let given =
            if config.get(name).is_some_and(|given| given == "system") { None } else { config.duration(name)? };
        set(name, given.map(|lease| lease.as_secs().to_string()));
    }
    for name in FLAGS.into_iter().filter(|name| fields.is_set(name)) {
        set(name, Some(true.to_string()));
    }
    Ok(mount)
}

/// A new KV mount as one of version 1. That keeps no earlier values, so no secret of version 2 may lie at its path.
async fn unversioned(call: &Call<'_>, mut mount: Mount, place: &Place) -> Result<Mount> {
    let prefix = mount.engine.prefix(mount.path.as_str());
    let is_own = |entry: &str| !(prefix.is_empty() && entry.starts_with('@'));
    if place.recorded().is_some() || call.backend.has_secret_entry(&prefix, is_own).await? {
        return bad(format!("path is already in use at {}/, by KV version 2", mount.path));
    }
    // Terraform expects the options back as it gave them.
    let is_stated =
        call.fields.text("type")? == Some("kv-v1") || call.fields.object("options")?.integer("version")?.is_some();
    mount.labels.insert(UNVERSIONED.to_owned(), if is_stated { "1" } else { "default" }.to_owned());
    mount.rules.max_versions = Some(1);
    Ok(mount)
}

async fn enable(call: &Call<'_>, own: &[&str], place: &Place) -> Result<Reply> {
    let kind = call.fields.text("type")?;
    let version = call.fields.object("options")?.integer("version")?;
    let is_v1 = matches!((kind, version), (Some("kv" | "generic"), None | Some(1)) | (Some("kv-v1"), _));
    let engine = match (kind, version) {
        _ if is_v1 => Engine::Kv,
        (Some("transit"), _) => Engine::Transit,
        (Some("kv-v2"), _) | (Some("kv"), Some(2)) => Engine::Kv,
        (Some("pki"), _) => Engine::Pki,
        (Some("ssh"), _) => Engine::Ssh,
        (Some("database"), _) => Engine::Database,
        _ => return bad("only Transit, KV, PKI, SSH and database engines are supported"),
    };
    let needs_record = is_v1 || !matches!(engine, Engine::Kv | Engine::Transit);
    // An owner's policies reach no mount that is not recorded.
    let is_strict = place.page.is_strict || needs_record || call.has_owner;
    if engine.is_authority() && place.path.len() > AUTHORITY_PATH_BYTES {
        return bad(format!("the path of a PKI or SSH mount has at most {AUTHORITY_PATH_BYTES} bytes"));
    }
    let in_use = |mount: &Mount| bad(format!("path is already in use at {}/, by {}", mount.path, mount.engine));
    let name = Name::new(&place.path).ok().filter(|_| place.path.len() <= MOUNT_PATH_BYTES);
    let default = place.nesting().map(|(default, _)| default);
    // Without a record, all that lies inside a default mount has its engine.
    let is_strict = is_strict || default.as_ref().is_some_and(|default| default.engine != engine);
    // A record would keep scripts for release 0.4.0 from setting up the default mount, so it is made only where it is needed.
    let default = default.filter(|_| is_strict || place.reserved.is_none());
    let obstacle = if default.is_some() { Box::pin(obstacle_to_nesting(call, place, engine)).await? } else { None };
    let recorded = async || {
        let reply = changed(is_v1 || default.is_some()).await;
        default.as_ref().and_then(|default| shared_grants(default, engine)).map_or(reply, warned)
    };
    let why = match (place.mount().filter(|_| default.is_none()), name) {
        _ if let Some(obstacle) = obstacle => obstacle,
        (Some(mount), _) if mount.engine != engine => return in_use(&mount),
        (Some(mount), _) if mount.path.as_str() == place.path => {
            return match (is_unversioned(&mount), is_v1) {
                (false, true) => {
                    let mount = unversioned(call, mount, place).await?;
                    let mount = configured(mount, &call.fields, &call.fields.object("config")?)?;
                    call.backend.put_mount(mount, None).await?;
                    changed(true).await
                }
                (true, false) => bad(format!("path is already in use at {}/, by KV version 1", mount.path)),
                // It would tune the mount, at a path that policies take for another call.
                _ if call.permit.is_some() && place.recorded().is_some() => in_use(&mount),
                _ => enable_again(call, mount, place).await,
            };
        }
        _ if matches!(own.first(), Some(&("sys" | "auth" | "identity" | "cubbyhole"))) => {
            return bad("this path is reserved");
        }
        (None, _) if place.page.is_tenant && !place.path.contains('/') && is_strict => {
            return bad(format!(
                "`{}` is a tenant: enable mounts inside it, with the tenant as the namespace",
                place.path
            ));
        }
        (Some(mount), _) if place.reserved.is_none() || place.page.is_strict => return in_use(&mount),
        (Some(mount), _) => format!("it lies inside {}/", mount.path),
        (None, None) => {
            format!("a recorded path must have at most {MOUNT_PATH_BYTES} characters from a-z A-Z 0-9 . _ - /")
        }
        (None, Some(_)) if !needs_record && !call.backend.is_upgraded().await? => {
            return enable_unrecorded(own, engine, None);
        }
        (None, Some(name)) => {
            let mount = Mount::new(name, engine);
            let mount = if is_v1 { unversioned(call, mount, place).await? } else { mount };
            let mount = configured(mount, &call.fields, &call.fields.object("config")?)?;
            match call.backend.put_mount(mount, None).await {
                Err(error) if error.code() == ErrorCode::PermissionDenied && !is_strict => error.to_string(),
                // Another call has just recorded it.
                Err(error)
                    if error.code() == ErrorCode::WrongState
                        && record(call.backend, &place.path)
                            .await?
                            .is_some_and(|now| now.engine == engine && is_unversioned(&now) == is_v1) =>
                {
                    return recorded().await;
                }
                Err(error) => return Err(error.into()),
                Ok(()) => return recorded().await,
            }
        }
    };
    if is_strict {
        return bad(format!("the mount cannot be recorded: {why}"));
    }
    enable_unrecorded(own, engine, Some(&why))
}

/// A warning if the names in a mount start with those of the default mount around it, as they do in a tenant.
fn shared_grants(default: &Mount, engine: Engine) -> Option<String> {
    let prefix = default.engine.prefix(default.path.as_str());
    (!prefix.is_empty() && prefix == engine.prefix(default.path.as_str())).then(|| {
        format!("a role that is granted on '{prefix}*' also covers this mount; ACL policies keep the two apart")
    })
}

/// Why a place inside a default mount cannot be recorded.
async fn obstacle_to_nesting(call: &Call<'_>, place: &Place, engine: Engine) -> Result<Option<String>> {
    let Some((default, inner)) = place.nesting() else { return Ok(None) };
    let folder = format!("{}{inner}/", default.engine.prefix(default.path.as_str()));
    let why = if let Some(word) = inner.split('/').next().filter(is_word) {
        format!("where `{word}` names an endpoint")
    } else if engine == Engine::Database && shared_grants(&default, engine).is_some() {
        "whose readers would get the passwords of its connections".to_owned()
    } else if call.backend.client().state_version().await? < STATE_VERSION_5 {
        "which takes `symbolon cluster upgrade --to 5`".to_owned()
    } else if default.engine == Engine::Kv
        && place.path.len() <= MOUNT_PATH_BYTES
        && call.backend.has_secret_outside(&folder, &[]).await?
    {
        format!("which has secrets in the folder {}/", excerpt(inner))
    } else {
        return Ok(None);
    };
    Ok(Some(format!("it lies inside {}/, {why}", default.path)))
}

/// The reply to a change of a mount. After some changes, other agents would misread paths until they know of them.
async fn changed(has_other_paths: bool) -> Result<Reply> {
    if has_other_paths {
        outlast_caches().await;
    }
    no_content()
}

/// Vault refuses this, but scripts for release 0.2.0 enable their mounts at every start.
async fn enable_again(call: &Call<'_>, present: Mount, place: &Place) -> Result<Reply> {
    let mut mount = configured(present.clone(), &call.fields, &call.fields.object("config")?)?;
    // Clients send an empty value for what was not given.
    mount.labels = present.labels.clone().into_iter().chain(mount.labels).collect();
    if mount == present || !call.backend.is_upgraded().await? {
        return no_content();
    }
    let changes_leases =
        !matches!(mount.engine, Engine::Kv | Engine::Transit) && lifetimes(&mount) != lifetimes(&present);
    match call.backend.put_mount(mount, place.recorded().cloned()).await {
        Err(error) if Failure::of(&error) == Failure::Denied && !changes_leases => {
            warned(format!("the mount exists, and keeps its settings: {error}"))
        }
        stored => stored.map_err(Error::from).and_then(|()| no_content()),
    }
}

/// Checks that a mount can work without a record, as every mount does below state version 3.
fn enable_unrecorded(own: &[&str], engine: Engine, why: Option<&str>) -> Result<Reply> {
    let mut warnings = Vec::from_iter(why.map(|why| format!("the mount works, but is not recorded or listed: {why}")));
    if let Some(word) = own.iter().skip(1).copied().find(is_kv_word) {
        let problem =
            format!("`{word}` names a KV endpoint, so calls take the mount to end before it: choose another path");
        // Reading and writing work in such a mount, under the names of secrets in the shorter one.
        if (engine, word) != (Engine::Kv, "data") {
            return bad(problem);
        }
        warnings.push(problem);
    }
    if why.is_some() && engine == Engine::Kv && own.len() > 1 {
        warnings.push(
            "`vault kv -mount` takes such a mount to end at its first slash, and shares that one's secrets".to_owned(),
        );
    }
    if warnings.is_empty() { no_content() } else { Ok(Reply { warnings, ..Reply::new(Value::Null) }) }
}

async fn tune(call: &Call<'_>, place: &Place) -> Result<Reply> {
    let before = existing(place)?;
    let mut mount = configured(before.clone(), &call.fields, &call.fields)?;
    match (call.fields.object("options")?.integer("version")?, is_unversioned(&before)) {
        (None, _) | (Some(1), true) | (Some(2), false) => {}
        (Some(2), true) => {
            mount.labels.remove(UNVERSIONED);
            mount.rules.max_versions = None;
        }
        _ => return bad("a KV mount's version can only be changed from 1 to 2"),
    }
    let has_other_version = is_unversioned(&mount) != is_unversioned(&before);
    if mount != before {
        call.backend.put_mount(mount, place.recorded().cloned()).await?;
    }
    changed(has_other_version).await
}

async fn disable(call: &Call<'_>, place: &Place) -> Result<Reply> {
    let Some(mount) = place.recorded().filter(|mount| mount.path.as_str() == place.path) else {
        return bad("this mount is not recorded, and only a prefix of names: delete its keys or secrets");
    };
    let mut pki = None;
    if mount.engine == Engine::Pki {
        check_understood(call.backend, mount).await?;
        pki = call.in_mount(&place.path).await.ok();
    }
    if mount.engine == Engine::Kv {
        Box::pin(empty_mount(call.backend, mount)).await?;
    }
    call.backend.remove_mount(mount).await?;
    let mut warnings = Vec::new();
    if mount.engine.is_authority() {
        match Box::pin(abandon_keys(call.backend, &mount.path, None)).await {
            Ok(finished) => warnings.extend(finished.iter().map(key_stays)),
            Err(error) => warnings.push(format!(
                "the mount is disabled, but RSA keys may still be generated for it, until `symbolon key cancel`: {}",
                error.message
            )),
        }
    }
    if let Some(pki) = pki
        && let Err(error) = Box::pin(forget_mount(&pki)).await
    {
        warnings
            .push(format!("the mount is disabled, but its issuers or stored certificates remain: {}", error.message));
    }
    if !warnings.is_empty() {
        return Ok(Reply { warnings, ..Reply::new(Value::Null) });
    }
    changed(is_unversioned(mount)).await
}
