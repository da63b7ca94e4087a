//! `sys/auth`, and the `config` of a mount.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Map, Value, json};
use symbolon_client::Name;
use symbolon_client::delegation::{AuthMethod, AuthMount, Collection, Delegations, Record, RecordId, Stored};
use symbolon_files::escape::excerpt;
use uuid::Uuid;

use super::Administration;
use crate::api::vault::call::Verb;
use crate::api::vault::error::{Error, Result, bad, unsupported_path};
use crate::api::vault::reply::{Reply, data, warned};
use crate::auth::methods::lifetime::MOUNT_TOO_LONG;
use crate::auth::methods::settings::{LONGEST_S, MountSettings, parse};
use crate::auth::methods::{jwt, kubernetes};
use crate::base::fields::{Fields, extend};
use crate::base::pem::withhold_private_keys;
use crate::engines::error::Result as EngineResult;
use crate::engines::settings::{Settings, check_lifetimes};

const ALGORITHMS: [&str; 10] =
    ["RS256", "RS384", "RS512", "ES256", "ES384", "ES512", "PS256", "PS384", "PS512", "EdDSA"];
const NO_REVIEWER: &str =
    "`token_reviewer_jwt` is not stored: put it into the `token_file` of the agent's [[client.issuer]] for this host";
const OWN_REVIEWER: &str = "`token_reviewer_jwt` is not stored: the agent uses the token in its own configuration";
const DISABLED: &str = "the mount was disabled meanwhile";

pub(super) struct Found {
    pub(super) record: AuthMount,
    /// Tells it from other mounts that had this path.
    created_index: u64,
}

impl Found {
    fn of(Stored { record, created_index, .. }: Stored) -> Option<Self> {
        if let Record::Mount(record) = record { Some(Self { record, created_index }) } else { None }
    }

    pub(super) fn settings(&self) -> Result<MountSettings> {
        Ok(parse(&self.record.settings)?)
    }

    /// `accessors` are those of all mounts, by their paths.
    fn shown(&self, accessors: &BTreeMap<Name, String>) -> Result<Value> {
        let accessor = accessors.get(&self.record.path).ok_or_else(|| Error::bad(DISABLED))?;
        Ok(shown(self.record.method.name(), accessor, self.created_index, &self.settings()?))
    }
}

impl Settings for kubernetes::Config {
    fn validate(&mut self) -> EngineResult<()> {
        Ok(())
    }
}

impl Settings for jwt::Config {
    fn validate(&mut self) -> EngineResult<()> {
        match self.jwt_supported_algs.iter().find(|name| !ALGORITHMS.contains(&name.as_str())) {
            Some(name) => {
                Err(crate::engines::error::Error::bad(format!("invalid supported algorithm: {}", excerpt(name))))
            }
            None => Ok(()),
        }
    }
}

/// The mount that a path below `auth/` lies in, and the rest of that path.
pub(super) async fn holding<'a, 's>(records: &Delegations, path: &'a [&'s str]) -> Result<(Found, &'a [&'s str])> {
    let names = (1..=path.len()).map_while(|end| Name::new(&path.get(..end)?.join("/")).ok());
    let found = records.show(names.map(RecordId::Mount).collect()).await?.records.pop().and_then(Found::of);
    let rest = found.as_ref().and_then(|found| path.get(found.record.path.as_str().split('/').count()..));
    found.zip(rest).ok_or_else(|| {
        let route = excerpt(&format!("auth/{}", path.join("/"))).to_string();
        Error::new(
            404,
            format!("no handler for route {route:?}: route entry not found; `vault auth list` shows the mounts"),
        )
    })
}

fn shown(method: &str, accessor: &str, created_index: u64, settings: &MountSettings) -> Value {
    let mut config = json!({
        "default_lease_ttl": settings.default_lease_ttl, "max_lease_ttl": settings.max_lease_ttl, "force_no_cache": false,
        "token_type": "default-service",
    });
    if !settings.listing_visibility.is_empty() {
        extend(&mut config, json!({"listing_visibility": settings.listing_visibility}));
    }
    json!({
        "type": method, "accessor": accessor, "config": config,
        "uuid": Uuid::from_u64_pair(0, created_index).to_string(), "description": settings.description,
        "local": settings.local, "seal_wrap": settings.seal_wrap, "external_entropy_access": false, "options": {},
        "plugin_version": "", "running_plugin_version": "", "running_sha256": "", "deprecation_status": "supported",
    })
}

/// Tokens are no mount here, but clients expect one.
fn token_mount() -> Value {
    shown(
        "token",
        "auth_token_00000000",
        0,
        &MountSettings { description: "token based credentials".to_owned(), ..MountSettings::default() },
    )
}

fn tuning(mut shown: Value) -> Value {
    let mut tuning = shown.get_mut("config").map(Value::take).unwrap_or_default();
    for name in ["default_lease_ttl", "max_lease_ttl"] {
        tuning.get_mut(name).into_iter().filter(|ttl| **ttl == 0).for_each(|ttl| *ttl = LONGEST_S.into());
    }
    extend(&mut tuning, json!({"description": shown.get("description")}));
    tuning
}

/// Applies the settings that a request gives. `config` has all but the description.
fn tuned(mut settings: MountSettings, fields: &Fields, config: &Fields) -> Result<MountSettings> {
    if let Some(description) = fields.text("description")? {
        description.clone_into(&mut settings.description);
    }
    let lifetimes =
        [("default_lease_ttl", &mut settings.default_lease_ttl), ("max_lease_ttl", &mut settings.max_lease_ttl)];
    for (name, seconds) in lifetimes {
        match config.get(name) {
            None => {}
            Some(given) if given == "" => {}
            Some(given) if given == "system" => *seconds = 0,
            Some(_) => *seconds = config.duration(name)?.unwrap_or_default().as_secs(),
        }
    }
    check_lifetimes(settings.default_lease_ttl, settings.max_lease_ttl)?;
    if let Some(visibility) = config.text("listing_visibility")? {
        visibility.clone_into(&mut settings.listing_visibility);
    }
    Ok(settings)
}

/// Release 0.4.0 stored whatever followed the first block of a PEM text.
fn shown_config(mut config: Value, warning: Option<String>) -> Reply {
    const WITHHELD: &str = "a stored PEM text has a private key or other data, which is not shown: \
        replace that key, and write the configuration again";
    let withheld = withhold_private_keys(&mut config).then(|| WITHHELD.to_owned());
    Reply { warnings: warning.into_iter().chain(withheld).collect(), ..Reply::new(config) }
}

/// Adds a warning if a mount is set to give its tokens more time than the cluster does.
fn with_lifetime_warning(reply: Reply, set: &MountSettings) -> Result<Reply> {
    if set.max_lease_ttl.max(set.default_lease_ttl) > LONGEST_S { warned(MOUNT_TOO_LONG.to_owned()) } else { Ok(reply) }
}

/// What takes the place of one of Vault's other auth methods, after a colon.
fn instead_of(method: &str) -> &'static str {
    match method {
        "userpass" | "ldap" | "okta" | "radius" | "github" | "kerberos" | "saml" => {
            ": let people sign in with oidc, at your identity provider or at Dex or Keycloak in front of a directory"
        }
        "aws" | "aws-ec2" | "azure" | "gcp" | "alicloud" | "oci" | "cf" => {
            ": use jwt with the identity token that the cloud gives a workload, or kubernetes, or approle"
        }
        "cert" => ": give a machine an approle, bound to its network",
        _ => "",
    }
}

fn text(settings: &impl Serialize) -> String {
    json!(settings).to_string()
}

impl Administration<'_> {
    pub(super) async fn auth_mount(&self, path: &[&str]) -> Result<Reply> {
        let name = |path: &[&str]| {
            Name::new(&path.join("/"))
                .or_else(|_| bad("the path of an auth mount must have at most 64 characters from a-z A-Z 0-9 . _ - /"))
        };
        match (self.call.verb, path) {
            (Verb::Read, []) => self.list_mounts().await,
            (_, []) => Err(Error::unsupported_operation()),
            (Verb::Read, ["token"]) => data(token_mount()),
            (Verb::Read, ["token", "tune"]) => data(tuning(token_mount())),
            (_, ["token", ..]) => bad("path is already in use at token/, which has no settings and cannot be disabled"),
            (Verb::Read, [path @ .., "tune"]) if !path.is_empty() => {
                Ok(Reply::flat(tuning(self.show_mount(&name(path)?).await?)))
            }
            (Verb::Write, [path @ .., "tune"]) if !path.is_empty() => {
                let fields = &self.call.fields;
                let found = self.existing(&name(path)?).await?;
                let reply = self.change_mount(&found, |settings| tuned(settings, fields, fields)).await?;
                with_lifetime_warning(reply, &tuned(MountSettings::default(), fields, fields)?)
            }
            (Verb::Delete, [_, .., "tune"]) => Err(Error::unsupported_operation()),
            (Verb::Read, _) => data(self.show_mount(&name(path)?).await?),
            (Verb::Write, _) => self.enable(name(path)?).await,
            (Verb::Delete, _) => self.remove(RecordId::Mount(name(path)?)).await,
            (Verb::List | Verb::Patch, _) => Err(Error::unsupported_operation()),
        }
    }

    async fn existing(&self, path: &Name) -> Result<Found> {
        let found = self.records.get(&RecordId::Mount(path.clone())).await?.and_then(Found::of);
        found.ok_or_else(|| Error::bad(format!("No auth engine at {path}/")))
    }

    async fn show_mount(&self, path: &Name) -> Result<Value> {
        self.existing(path).await?.shown(&self.records.accessors().await?)
    }

    async fn list_mounts(&self) -> Result<Reply> {
        let mut all = Map::from_iter([("token/".to_owned(), token_mount())]);
        let mounts = self.records.list(&Collection::Mounts).await?;
        let accessors = self.records.accessors().await?;
        for found in mounts.into_iter().filter_map(Found::of).filter(|found| accessors.contains_key(&found.record.path))
        {
            all.insert(format!("{}/", found.record.path), found.shown(&accessors)?);
        }
        Ok(Reply::flat(all.into()))
    }

    async fn enable(&self, path: Name) -> Result<Reply> {
        let fields = &self.call.fields;
        let kind = fields.text("type")?.unwrap_or_default();
        let Some(method) = AuthMethod::named(kind) else {
            return bad(format!(
                "only the auth methods approle, kubernetes, jwt and oidc are supported{}",
                instead_of(kind)
            ));
        };
        let settings = MountSettings {
            local: fields.is_set("local"),
            seal_wrap: fields.is_set("seal_wrap"),
            ..tuned(MountSettings::default(), fields, &fields.object("config")?)?
        };
        let record = Record::Mount(AuthMount { path: path.clone(), method, settings: text(&settings) });
        let new = |before: Option<&Record>| match before {
            Some(_) => bad(format!("path is already in use at {path}/")),
            None => Ok(record.clone()),
        };
        with_lifetime_warning(self.update(&record.id(), new).await?, &settings)
    }

    async fn change_mount(
        &self,
        found: &Found,
        change: impl Fn(MountSettings) -> Result<MountSettings> + Sync,
    ) -> Result<Reply> {
        let changed = |before: Option<&Record>| match before {
            Some(Record::Mount(mount)) if mount.method == found.record.method => {
                Ok(Record::Mount(AuthMount { settings: text(&change(parse(&mount.settings)?)?), ..mount.clone() }))
            }
            _ => bad(DISABLED),
        };
        self.update(&RecordId::Mount(found.record.path.clone()), changed).await
    }

    /// A write replaces the whole configuration, as in Vault.
    pub(super) async fn method_config(&self, mount: &Found) -> Result<Reply> {
        let fields = &self.call.fields;
        let servers = &self.delegator.methods.servers;
        let store = async |config: String| {
            self.change_mount(mount, |settings| Ok(MountSettings { method_config: Some(config.clone()), ..settings }))
                .await
        };
        match (self.call.verb, mount.record.method) {
            (Verb::Read, AuthMethod::Kubernetes) => {
                let config: kubernetes::Config = mount.settings()?.config()?.ok_or_else(Error::absent)?;
                let mut shown = json!({
                    "pem_keys": [], "use_annotations_as_alias_metadata": false,
                    "token_reviewer_jwt_set": config.check(servers).unwrap_or_default(),
                });
                extend(&mut shown, json!(config));
                Ok(shown_config(shown, None))
            }
            (Verb::Write, AuthMethod::Kubernetes) => {
                let config = kubernetes::Config::default().updated(fields)?;
                match (fields.is_set("token_reviewer_jwt"), config.check(servers)?) {
                    (true, false) => bad(NO_REVIEWER),
                    (true, true) => store(text(&config)).await.and_then(|_| warned(OWN_REVIEWER.to_owned())),
                    (false, _) => store(text(&config)).await,
                }
            }
            (Verb::Read, AuthMethod::Jwt | AuthMethod::Oidc) => {
                let config: jwt::Config = mount.settings()?.config()?.ok_or_else(Error::absent)?;
                let mut shown = json!({
                    "jwks_pairs": [], "oidc_response_mode": "", "oidc_response_types": [], "provider_config": {},
                    "unsupported_critical_cert_extensions": [],
                });
                extend(&mut shown, json!(config));
                Ok(shown_config(shown, config.warning(servers)))
            }
            (Verb::Write, AuthMethod::Jwt | AuthMethod::Oidc) => {
                let config = jwt::Config { namespace_in_state: true, ..jwt::Config::default() }.updated(fields)?;
                config.check(servers, fields.text("oidc_client_secret")?.filter(|secret| !secret.is_empty())).await?;
                let reply = store(text(&config)).await?;
                config.warning(servers).map_or(Ok(reply), warned)
            }
            _ => unsupported_path(),
        }
    }
}
