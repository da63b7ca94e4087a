//! What PKI and SSH mounts share: a key of the cluster, and roles in the catalog.

use serde_json::{Value, json};
use symbolon_client::catalog::EntryChange;
use symbolon_client::delegation::Delegations;
use symbolon_client::logins::Owner;
use symbolon_client::mounts::Mount;
use symbolon_client::x509::names::LONG_COMMON_NAME;
use symbolon_client::{KeyPurpose, KeySuite, Name, RsaScheme};
use symbolon_files::escape::excerpt;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::limits::{LABELS_BYTES, VALIDITY_SLACK_MS};
use symbolon_protocol::payload::ContentRule;

use super::ca_keys::{CaKey, NewKey, abandon_keys, fits_curve};
use super::catalog::{Labels, entries, named};
use super::error::{Error, ErrorKind, Result, bad, own};
use super::mounted::Mounted;
use super::settings::{Settings, size, text_within};
use super::state::Engines;
use crate::backend::{Age, Backend, Input, Key, Scope};
use crate::base::fields::Fields;

/// The label of a role's entry that has its settings, in JSON.
const ROLE: &str = "vault.role";
/// The longest parameter. It bounds the memory of a call, whose parameters are copied and encoded several times.
const PARAMETER_BYTES: usize = 256 * 1024;

/// Where the key of a new CA comes from.
pub(super) enum KeySource<'a> {
    /// The cluster has a key of this name.
    Existing(&'a str),
    /// The mount has it already.
    Own(Key),
    /// It is generated.
    New(NewKey<'a>),
}

impl Engines {
    /// The key of a mount, if it has one.
    pub(super) async fn key_of(&self, mount: &Mount, age: Age) -> Result<Option<Key>> {
        let Some(name) = &mount.authority else { return Ok(None) };
        let lost = || Error::bad(format!("the mount's key `{name}` does not exist"));
        Box::pin(self.backend.key(name, age)).await.map_err(own)?.ok_or_else(lost).map(Some)
    }
}

/// Signs with a version of a key. Only an RSA key uses the scheme.
pub(super) async fn sign(
    signer: &Backend,
    (key, version): (&Key, KeyVersion),
    scheme: RsaScheme,
    payload: &[u8],
) -> std::result::Result<Vec<u8>, symbolon_client::Error> {
    let input = Input::of_message(payload, (key.suite() == KeySuite::Rsa).then_some(scheme));
    Ok(Box::pin(signer.sign(key, Some(version), input)).await?.1)
}

/// The longest lifetime that a key's payload rule allows, in seconds, if validity starts some seconds ago.
pub(super) fn longest_lifetime(key: &Key, backdating_s: u64) -> u64 {
    let validity_ms = match &key.view.policy.content {
        ContentRule::X509(rule) => rule.max_validity_ms,
        ContentRule::SshCertificate(rule) => rule.max_validity_ms,
        _ => u64::MAX,
    };
    // Half of the rule's slack is left for clocks that differ.
    (validity_ms / 1000).saturating_sub(backdating_s.saturating_sub(VALIDITY_SLACK_MS / 2000)).max(1)
}

impl Mounted<'_> {
    /// A key that the caller names.
    pub(super) async fn existing_key(&self, name: &str) -> Result<Key> {
        let missing = || Error::bad(format!("there is no signing key {:?} in the cluster", excerpt(name)));
        // Its policies speak only of this mount, and the owner may control other keys.
        let is_free = self.delegated.is_none() || self.mount.authority.as_ref().is_some_and(|own| own.as_str() == name);
        let mount = format!("{}/", self.mount.path);
        let check_within = |path: &str| {
            let message = format!("permission denied: a token with policies names only keys below {mount}");
            (is_free || path.starts_with(&mount)).then_some(()).ok_or(Error::new(ErrorKind::Denied, message))
        };
        check_within(name)?;
        let key = Box::pin(self.caller.key(&Name::new(name).map_err(|_| missing())?, Age::Fresh)).await?;
        let key = key.filter(|key| key.purpose() == KeyPurpose::Sign).ok_or_else(missing)?;
        // The successor of a Transit key is named below that key, which may be called like this mount.
        check_within(Scope::of(&key).0.prefix()).map(|()| key)
    }

    /// The key of a new CA. It has the `suite` that the call names, and is as strong as its `key_bits`.
    pub(super) async fn provide_key(&self, source: KeySource<'_>, suite: Option<KeySuite>) -> Result<CaKey> {
        let bits = self.fields.integer("key_bits")?.unwrap_or(0);
        let key = match source {
            KeySource::Existing(name) => self.existing_key(name).await?,
            KeySource::Own(key) => key,
            KeySource::New(new) => return Box::pin(self.generate_key(suite, bits, new)).await,
        };
        let is_strong = key.rsa_bits(key.current).map_or(fits_curve(suite, bits), |own| i64::from(own) >= bits);
        if !is_strong || suite.is_some_and(|suite| suite != key.suite()) {
            let name = key.name();
            return bad(format!("key `{name}` is {}, and does not match `key_type` and `key_bits`", key.suite()));
        }
        Ok(key.into())
    }

    /// Makes a key the mount's authority.
    pub(super) async fn bind(&self, key: Option<&Name>) -> Result<()> {
        let mut mount = self.mount.clone();
        mount.authority = key.cloned();
        if mount != self.mount {
            Box::pin(self.caller.put_mount(mount, Some(self.mount.clone()))).await?;
        }
        Ok(())
    }

    /// What threatens a key that has become a CA's.
    pub(super) async fn key_warnings(&self, key: &Key) -> Vec<String> {
        self.backup_warning(key).await.into_iter().chain(self.transit_warning(key).await).collect()
    }

    /// Warns an owner if its policies reach the key outside this mount too.
    async fn transit_warning(&self, key: &Key) -> Option<String> {
        let mount = &self.mount.path;
        let is_within = Scope::of(key).0.prefix().starts_with(&format!("{mount}/"));
        let client = self.caller.patient_client();
        let owner = Name::new(&self.caller.caller(Age::Recent).await.ok()??.label).ok().filter(|_| !is_within)?;
        Box::pin(Delegations::new(client, owner).show([].into())).await.ok()?;
        Some(format!(
            "key `{}` is a Transit key too, so a policy that names it there can use, rotate and delete it: deny that \
             path, or use a key whose name starts with `{mount}/`",
            key.name()
        ))
    }

    /// Warns if no backup will hold a CA's key. None also if the caller may not see that.
    async fn backup_warning(&self, key: &Key) -> Option<String> {
        let name = key.name();
        let overview = Box::pin(self.caller.client().backups_of(name)).await.ok()?;
        let first_step = if overview.custody.is_some() { "" } else { "`symbolon custodian set`, and then " };
        overview.keys.first()?.inclusion.from_ms.is_none().then(|| {
            format!("key `{name}` is not included in backups, so this CA is lost with the cluster: run {first_step}`symbolon backup include {name}`")
        })
    }

    /// Takes the key from the mount, and cancels the generation of any other. It deletes nothing, and returns warnings
    /// of that.
    pub(crate) async fn unbind(&self) -> Result<Vec<String>> {
        let now = self.refreshed().await?;
        now.bind(None).await?;
        let mut keys = Box::pin(abandon_keys(self.caller, &self.mount.path, None)).await?;
        keys.extend(now.mount.authority.filter(|key| !keys.contains(key)));
        Ok(keys.iter().map(key_stays).collect())
    }

    /// Sets or removes labels of a catalog entry, with the caller's rights.
    pub(super) async fn label(
        &self,
        entry: &Name,
        labels: impl IntoIterator<Item = (String, Option<String>)>,
    ) -> Result<()> {
        let mut change = EntryChange::default();
        change.labels = labels.into_iter().collect();
        Ok(Box::pin(self.caller.lifecycle.change_entry(entry, change)).await?)
    }

    /// A role that the caller may use, and whom the caller acts for.
    pub(super) async fn use_role<R: Settings>(&self, role: &str) -> Result<(Name, R, Owner)> {
        let name = named(&self.mount.roles_prefix(), role)?;
        let caller = self.caller.authorise("sign", name.as_str()).await?;
        let labels = self.engines.entry(&name, Age::Recent).await?;
        let unknown =
            || Error::bad(format!("unknown role: {role}; or the agent's own identity has no role on `{name}`"));
        Ok((name.clone(), parse_role(labels.as_deref())?.ok_or_else(unknown)?, caller))
    }

    /// The roles that the caller may see.
    pub(crate) async fn role_names(&self) -> Result<Vec<String>> {
        let prefix = self.mount.roles_prefix();
        let roles = entries(self.caller, &prefix).await?.into_iter().filter(|(_, labels)| labels.contains_key(ROLE));
        Ok(roles.filter_map(|(name, _)| name.as_str().strip_prefix(&prefix).map(str::to_owned)).collect())
    }

    /// A role as it is now, read with the caller's rights.
    pub(crate) async fn stored_role<R: Settings>(&self, role: &str) -> Result<R> {
        let name = named(&self.mount.roles_prefix(), role)?;
        let entry = self.caller.client().by_majority().catalog_entry(&name).await?;
        parse_role(entry.map(|entry| entry.labels).as_ref())?.ok_or_else(Error::absent)
    }

    pub(crate) async fn write_role<R: Settings>(&self, role: &str, settings: &R) -> Result<()> {
        let name = named(&self.mount.roles_prefix(), role)?;
        self.label(&name, [(ROLE.to_owned(), Some(label_text(ROLE, &json!(settings))?))]).await
    }

    pub(crate) async fn delete_role(&self, role: &str) -> Result<()> {
        let name = named(&self.mount.roles_prefix(), role)?;
        match Box::pin(self.caller.lifecycle.remove_entry(&name)).await {
            Err(error) if error.code() != ErrorCode::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }
}

/// The warning for a key that a mount no longer has.
pub(crate) fn key_stays(key: &Name) -> String {
    format!("key `{key}` stays in the cluster: `symbolon key delete` deletes it")
}

/// Refuses a parameter that is far too long, before anything copies it.
pub(crate) fn check_sizes(fields: &Fields) -> Result<()> {
    match fields.names().find(|name| fields.get(name).is_some_and(|value| size(value) > PARAMETER_BYTES)) {
        None => Ok(()),
        Some("common_name") => bad(LONG_COMMON_NAME),
        Some(name) => bad(format!("`{}` is too long: a parameter has at most {PARAMETER_BYTES} bytes", excerpt(name))),
    }
}

/// Settings as the value of a label, unless they are too long for the catalog.
pub(super) fn label_text(label: &str, settings: &Value) -> Result<String> {
    text_within(settings, LABELS_BYTES - label.len())
}

fn parse_role<R: Settings>(labels: Option<&Labels>) -> Result<Option<R>> {
    labels.and_then(|labels| labels.get(ROLE)).map(|stored| R::parse(stored.as_bytes())).transpose()
}
