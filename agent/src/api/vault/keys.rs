//! Transit's keys: create, read, configure, rotate, trim, delete and list.
//!
//! What never changes is in a key's tags, and the rest in its labels. Symbolon never reuses a name, so a key that is created after
//! a deletion gets a suffix and the access of the first, and the old name becomes its alias.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Map, Value, json};
use symbolon_client::catalog::EntryChange;
use symbolon_client::deletion::DeletionRules;
use symbolon_client::format::any::{to_pem, to_spki_der};
use symbolon_client::names::COMPANION_TAG;
use symbolon_client::secrets::DEFAULT_KEY;
use symbolon_client::{KeyPurpose, KeySuite, Name, VerifyingKey};
use symbolon_files::escape::excerpt;
use symbolon_protocol::date::rfc3339_ms;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::payload::ContentRule;
use symbolon_protocol::state::log_key::LOG_KEY;
use symbolon_protocol::state::view::VersionView;
use symbolon_protocol::suite::RsaSize;

use super::call::Call;
use super::error::{Error, Result, bad};
use super::guard::denied;
use super::reply::{Reply, data, listing, no_content};
use crate::backend::{Age, Backend, Key, Rotation, Scope, SigningAlgorithm, Template, Writes, fit, version};
use crate::base::fields::{Fields, base64, extend, seconds};
use crate::engines::ca_keys::{AUTHORITY_TAG, KEY_PREFIX, NAME_DIGITS};

const TYPE: &str = "vault.type";
const DERIVED: &str = "vault.derived";
const DELETION_ALLOWED: &str = "vault.deletion_allowed";
const MIN_ENCRYPTION: &str = "vault.min_encryption_version";
/// Only for signing keys: the holders enforce the minimum of any other.
const MIN_DECRYPTION: &str = "vault.min_decryption_version";
const MIN_AVAILABLE: &str = "vault.min_available_version";

const DEFAULT_TYPE: &str = "aes256-gcm96";
/// Until then an administrator can undo a deletion or a trim.
const DESTRUCTION_WAIT: Duration = Duration::from_secs(7 * 24 * 3600);
const LISTED: usize = 10_000;

pub(super) fn type_of(key: &Key) -> String {
    match key.purpose() {
        KeyPurpose::Sign => key.rsa_bits(key.current).map_or_else(|| suite_type(key.suite()), rsa_type),
        KeyPurpose::Derive => "hmac".to_owned(),
        _ => key.tag(TYPE).unwrap_or(DEFAULT_TYPE).to_owned(),
    }
}

/// A suite as OpenBao names it.
fn suite_type(suite: KeySuite) -> String {
    suite.ml_dsa_number().map_or_else(|| suite.to_string(), |level| format!("mldsa-{level}"))
}

fn rsa_type(bits: u32) -> String {
    format!("rsa-{bits}")
}

fn public_text(key: &VerifyingKey) -> String {
    match SigningAlgorithm::of(key.suite()) {
        Some(SigningAlgorithm::Ed25519 | SigningAlgorithm::MlDsa) => base64(key.as_bytes()),
        Some(SigningAlgorithm::Ecdsa | SigningAlgorithm::Rsa) | None => to_pem(key),
    }
}

/// A public key in one of OpenBao's formats, or without one as Vault shows it.
fn exported(key: &VerifyingKey, format: &str) -> Result<String> {
    match format {
        "" => Ok(public_text(key)),
        "raw"
            if matches!(
                SigningAlgorithm::of(key.suite()),
                Some(SigningAlgorithm::Ed25519 | SigningAlgorithm::MlDsa)
            ) =>
        {
            Ok(public_text(key))
        }
        "pem" => Ok(to_pem(key)),
        "der" => to_spki_der(key).map(base64).or_else(|error| bad(error.to_string())),
        _ => bad("`format` must be der or pem, or raw for Ed25519 and ML-DSA"),
    }
}

/// What Vault calls the curve or size of a version.
fn version_name(key: &VerifyingKey) -> String {
    key.rsa_bits()
        .map_or_else(|| key.suite().spec().jwk_curve.map_or_else(|| suite_type(key.suite()), str::to_owned), rsa_type)
}

pub(super) fn is_derived(key: &Key) -> bool {
    key.tag(DERIVED).is_some()
}

pub(super) fn is_companion(key: &Key) -> bool {
    key.tag(COMPANION_TAG).is_some()
}

/// What the cluster itself uses the key with this name for. In Vault, no Transit key has such a use.
fn reserved_use(name: &Name) -> Option<&'static str> {
    match name.as_str() {
        DEFAULT_KEY => Some("protects the secrets of KV"),
        LOG_KEY => Some("signs the audit log"),
        _ => None,
    }
}

/// Whether a PKI or SSH mount generated it. It outlives that mount, whose path a Transit mount may then take.
fn is_authority(key: &Key) -> bool {
    let random = key.name().as_str().rsplit_once('/').and_then(|(_, own)| own.strip_prefix(KEY_PREFIX));
    // Release 0.4.0 set no tag. Without a payload rule, decimal digits are more likely the date in a Transit key's name.
    let is_drawn = |random: &str| {
        let has_rule = matches!(key.view.policy.content, ContentRule::X509(_));
        random.len() == NAME_DIGITS && hex::decode(random).is_ok() && (has_rule || random.contains(char::is_alphabetic))
    };
    key.tag(AUTHORITY_TAG).is_some() || (key.purpose() == KeyPurpose::Sign && random.is_some_and(is_drawn))
}

/// A companion has the access and the deletion rules of its key.
pub(super) fn companion_template(key: &Key, deletion: DeletionRules) -> Template {
    let mut template = Template { deletion, parent: Some(key.view.id), ..Template::new(KeyPurpose::Derive) };
    template.tag(COMPANION_TAG, true);
    template
}

/// Refuses a `key_version` other than the one that was used, which is always the newest.
pub(super) fn check_newest(fields: &Fields, used: KeyVersion) -> Result<()> {
    match fields.integer("key_version")? {
        Some(wanted) if wanted != 0 && wanted != i64::from(used.get()) => {
            bad(format!("requested version {wanted} is not available: only the latest, {used}, encrypts"))
        }
        _ => Ok(()),
    }
}

/// The version that a request to sign names, if any.
pub(super) async fn signing_version(backend: &Backend, key: &Key, fields: &Fields) -> Result<Option<KeyVersion>> {
    let wanted = match fields.integer("key_version")? {
        None | Some(0) => return Ok(None),
        Some(wanted) => wanted,
    };
    let Some(number) = version(wanted) else { return bad(format!("requested version {wanted} is invalid")) };
    if number < key.current && wanted < Config::of(backend, key).await?.min_encryption {
        return bad("requested version for signing is less than the minimum encryption key version");
    }
    Ok(Some(number))
}

pub(super) async fn min_decryption_version(backend: &Backend, key: &Key) -> Result<KeyVersion> {
    Ok(Config::of(backend, key).await?.min_decryption)
}

/// The version that a request for a MAC names, if it names one.
pub(super) async fn mac_version(call: &Call<'_>, key: &Key) -> Result<Option<KeyVersion>> {
    let Some(number) = call.fields.integer("key_version")?.filter(|number| *number != 0) else { return Ok(None) };
    let wanted = version(number).ok_or_else(|| Error::bad("key version does not exist"))?;
    if wanted < key.current {
        let config = Config::of(call.backend, key).await?;
        if wanted < config.min_decryption || number < config.min_encryption {
            return bad("cannot generate HMAC: version is too old (disallowed by policy)");
        }
    }
    Ok(Some(wanted))
}

/// The versions from `oldest` on that are neither revoked nor destroyed.
fn shown_versions(key: &Key, oldest: KeyVersion) -> impl Iterator<Item = &VersionView> {
    key.versions()
        .filter(move |one| one.number >= oldest && (key.is_open(one.number) || one.state == KeyState::Suspended))
}

/// What `keys/NAME/config` and `trim` set. 0 stands for no minimum.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Config {
    min_decryption: KeyVersion,
    min_encryption: i64,
    min_available: i64,
    deletion_allowed: bool,
}

impl Config {
    async fn of(backend: &Backend, key: &Key) -> Result<Self> {
        let (labels, controls) =
            tokio::try_join!(backend.lifecycle.labels(key.name()), backend.lifecycle.controls(key))?;
        let number = |label| labels.get(label).and_then(|text| text.parse().ok()).unwrap_or(0);
        Ok(Self {
            min_decryption: version(number(MIN_DECRYPTION)).unwrap_or(controls.min_version),
            min_encryption: number(MIN_ENCRYPTION),
            min_available: number(MIN_AVAILABLE),
            deletion_allowed: labels.get(DELETION_ALLOWED).is_some_and(|allowed| allowed == "true"),
        })
    }

    fn changed(mut self, fields: &Fields, latest: KeyVersion) -> Result<Self> {
        let minimum = |name: &str| match fields.integer(name)? {
            Some(..0) => bad(format!("`{name}` cannot be negative")),
            Some(number) if number > latest.get().into() => {
                bad(format!("cannot set `{name}` to {number}: latest key version is {latest}"))
            }
            number => Ok(number),
        };
        if let Some(number) = minimum("min_decryption_version")? {
            self.min_decryption = version(number).unwrap_or(KeyVersion::FIRST);
        }
        self.min_encryption = minimum("min_encryption_version")?.unwrap_or(self.min_encryption);
        self.deletion_allowed = fields.flag("deletion_allowed")?.unwrap_or(self.deletion_allowed);
        let min_decryption = i64::from(self.min_decryption.get());
        if (1..min_decryption).contains(&self.min_encryption) {
            return bad("the min encryption version must be greater than or equal to the min decryption version");
        }
        if min_decryption.min(self.min_encryption) < self.min_available {
            return bad("a minimum version should not be less than the min available version");
        }
        Ok(self)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Creation {
    Explicit,
    OnFirstUse,
}

/// A key as a request names it. It need not exist.
pub(super) struct Named<'a> {
    backend: &'a Backend,
    scope: &'a Scope,
    id: &'a str,
    name: Name,
    /// What policies leave the caller, if they decide its path. That must then be the key's only one.
    delegated: Option<Writes>,
}

impl<'a> Named<'a> {
    pub(super) fn new(backend: &'a Backend, scope: &'a Scope, id: &'a str) -> Result<Self> {
        let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
        if !(id.starts_with(is_word)
            && id.ends_with(is_word)
            && id.chars().all(|c| is_word(c) || matches!(c, '-' | '.')))
        {
            return Err(Error::new(404, "unsupported path"));
        }
        Ok(Self { backend, scope, id, name: scope.name(id)?, delegated: None })
    }

    pub(super) fn delegated(self, delegated: Option<Writes>) -> Result<Self> {
        match delegated.and(reserved_use(&self.name)) {
            Some(used) => Err(denied(&format!("the name `{}` is reserved for the key that {used}", self.id))),
            None => Ok(Self { delegated, ..self }),
        }
    }

    /// The last key that had this name, deleted or not. An earlier one that is brought back does not regain it.
    async fn last(&self, age: Age) -> Result<Option<Key>> {
        let first = self.backend.key(&self.name, age).await?;
        let successor = match &first {
            Some(key) if key.is_enabled() => self.backend.successor(&self.name, age).await?,
            _ => self.backend.alias(&self.name, age).await?,
        };
        let last = match successor {
            Some(successor) => self.backend.key(&successor, age).await?.or(first),
            None => first,
        };
        let is_elsewhere =
            |key: &Key| is_companion(key) || is_authority(key) || Scope::of(key) != (self.scope.clone(), self.id);
        if self.delegated.is_some() && last.as_ref().is_some_and(is_elsewhere) {
            return Err(denied("this name stands for a key that has another path"));
        }
        Ok(last)
    }

    /// The name of the key that comes after a deleted one, or of the first.
    fn next_name(&self, deleted: Option<&Key>) -> Result<Name> {
        let Some(deleted) = deleted else { return Ok(self.name.clone()) };
        Ok(fit(&format!("{}/{:.8}", self.name, deleted.view.id.to_string()))?)
    }

    /// The key that has this name now, or the RSA key that is being generated for it.
    pub(super) async fn find_with_unfinished(&self, age: Age) -> Result<Option<Key>> {
        let last = self.last(age).await?;
        if last.as_ref().is_some_and(|key| !key.is_deleted()) {
            return Ok(last);
        }
        let is_own =
            |key: &Key| !is_companion(key) && !is_authority(key) && Scope::of(key) == (self.scope.clone(), self.id);
        // A successor gets the name only from the call that creates it.
        let is_next = |key: &Key| key.job.is_some() || (last.is_none() && key.is_enabled());
        match self.backend.key_with_job(&self.next_name(last.as_ref())?, age).await {
            // Until a successor exists, a right on the first key does not cover its name.
            Err(error) if error.code() == ErrorCode::PermissionDenied => Ok(None),
            next => Ok(next?.filter(|key| is_own(key) && is_next(key))),
        }
    }

    /// A key that is being generated is an error which clients retry.
    pub(super) async fn find(&self, age: Age) -> Result<Option<Key>> {
        match self.find_with_unfinished(age).await? {
            Some(key) if key.is_unfinished() => {
                let message = format!(
                    "key {} is being generated: `symbolon key wait {}` shows the progress",
                    self.id,
                    key.name()
                );
                Err(Error::new(503, message))
            }
            found => Ok(found),
        }
    }

    async fn existing(&self) -> Result<Key> {
        let missing = || Error::bad(format!("no existing key named {} could be found", self.id));
        self.find(Age::Fresh).await?.ok_or_else(missing)
    }

    /// Every agent picks the same name for the next key, so a race makes only one.
    pub(super) async fn provide(&self, options: &Fields, creation: Creation) -> Result<Key> {
        let mut template = template(options)?;
        let last = self.last(Age::Fresh).await?;
        let name = match &last {
            Some(key) if !key.is_deleted() => {
                self.delegated.unwrap_or(Writes::Both).check(true)?;
                return Ok(key.clone());
            }
            // With a successor, undeleting the key would no longer bring its data back under this name.
            Some(key) if creation == Creation::OnFirstUse && !key.is_destroyed() => {
                return bad(format!(
                    "encryption key not found: it is pending deletion; run `symbolon key undelete {}`, or create a new key by this name",
                    key.name()
                ));
            }
            deleted => self.next_name(deleted.as_ref())?,
        };
        self.scope.mark(self.id, &name, &mut template);
        let mut is_first_lost = false;
        if name != self.name {
            // A restore does not bring the first key back once it is destroyed.
            let first = self.backend.key(&self.name, Age::Fresh).await?;
            is_first_lost = first.is_none();
            template.parent = first.or(last).map(|parent| parent.view.id);
        }
        let key = match self.generate(&name, template.clone()).await {
            // A successor from release 0.2.0 has no parent to pass on.
            Err(error) if is_first_lost && error.code() == ErrorCode::InvalidArgument => {
                template.parent = None;
                self.generate(&name, template).await?
            }
            provided => provided?,
        };
        if name != self.name {
            if Scope::of(&key) != (self.scope.clone(), self.id) {
                return bad(format!("the key cannot be created again: the name `{name}` belongs to another key"));
            }
            self.backend.lifecycle.change_entry(&self.name, EntryChange::default().with_target(name)).await?;
        }
        Ok(key)
    }

    /// A caller that may only create must not get a key that another has created meanwhile. It creates a key by
    /// encrypting, so that key is never RSA.
    async fn generate(&self, name: &Name, template: Template) -> std::result::Result<Key, symbolon_client::Error> {
        let Some(writes @ Writes::OnlyCreate) = self.delegated else {
            return self.backend.generator.provide(name, template).await;
        };
        let created = Box::pin(self.backend.generator.create(name, template)).await;
        writes.check(created.as_ref().is_err_and(|error| error.code() == ErrorCode::AlreadyExists))?;
        created
    }

    pub(super) async fn create(&self, options: &Fields) -> Result<Reply> {
        let key = self.provide(options, Creation::Explicit).await?;
        let one_cipher = "every type of encryption key uses Symbolon's one cipher, which is built on AES-256-GCM";
        let mut warnings = Vec::from_iter(key.tag(TYPE).map(|_| one_cipher.to_owned()));
        warnings.extend(reserved_use(&self.name).map(|used| {
            format!("the cluster takes the key with this name for the one that {used}, and tokens with policies cannot use it")
        }));
        if !has_options(&key, options)? {
            warnings.push(format!("key {} already existed, and keeps its type and settings", self.id));
        }
        Ok(Reply { warnings, ..Reply::new(self.describe(&key).await?) })
    }

    pub(super) async fn read(&self) -> Result<Reply> {
        data(self.describe(&self.find(Age::Fresh).await?.ok_or_else(Error::absent)?).await?)
    }

    /// `wanted` is `latest`, `N` or `vN`; without it, all versions.
    pub(super) async fn export_public(&self, wanted: Option<&str>, options: &Fields) -> Result<Reply> {
        let key = self.find(Age::Fresh).await?.ok_or_else(Error::absent)?;
        if key.purpose() != KeyPurpose::Sign {
            return bad(format!("key type {} has no public key", type_of(&key)));
        }
        let oldest = min_decryption_version(self.backend, &key).await?;
        let latest = key.current.to_string();
        let wanted = wanted.map(|text| if text == "latest" { latest.as_str() } else { text.trim_start_matches('v') });
        let format = options.text("format")?.unwrap_or_default();
        let keys = shown_versions(&key, oldest)
            .filter_map(|one| Some((one.number.to_string(), key.verifying_key(one.number)?)))
            .filter(|(number, _)| wanted.is_none_or(|wanted| wanted == number.as_str()))
            .map(|(number, public)| Ok((number, exported(public, format)?)))
            .collect::<Result<BTreeMap<_, _>>>()?;
        if keys.is_empty() {
            return bad("version does not exist or cannot be found");
        }
        data(json!({"name": self.id, "type": type_of(&key), "keys": keys}))
    }

    async fn describe(&self, key: &Key) -> Result<Value> {
        let config = Config::of(self.backend, key).await?;
        let mut versions = Map::new();
        let deletion_allowed = config.deletion_allowed && !self.backend.lifecycle.deletion_rules(key).await?.locked;
        let encrypts = key.purpose() == KeyPurpose::Encrypt;
        let signs = key.purpose() == KeyPurpose::Sign;
        for one in shown_versions(key, config.min_decryption) {
            let shown = match key.verifying_key(one.number) {
                Some(public) if signs => json!({
                    "name": version_name(public), "public_key": public_text(public), "creation_time": rfc3339_ms(one.created_ms),
                    "certificate_chain": "", "hybrid_public_key": "",
                }),
                None if signs => continue,
                _ => json!(one.created_ms / 1000),
            };
            versions.insert(one.number.to_string(), shown);
        }
        let is_imported = key.is_imported(KeyVersion::FIRST);
        let mut shown = json!({
            "name": self.id, "type": type_of(key), "derived": is_derived(key), "latest_version": key.current.get(),
            "min_decryption_version": config.min_decryption.get(), "min_encryption_version": config.min_encryption,
            "min_available_version": config.min_available, "deletion_allowed": deletion_allowed,
            "auto_rotate_period": key.view.policy.rotate_every_ms.unwrap_or(0) / 1000,
            "exportable": false, "allow_plaintext_backup": false, "imported_key": is_imported,
            "supports_encryption": encrypts,
            "supports_decryption": encrypts, "supports_derivation": encrypts, "supports_signing": signs,
        });
        extend(&mut shown, if encrypts || signs { json!({"keys": versions}) } else { json!({"key_size": 32}) });
        if is_imported {
            let may_rotate = key.suite() != KeySuite::Rsa || self.backend.generator.generates_rsa().await?;
            extend(&mut shown, json!({"imported_key_allow_rotation": may_rotate}));
        }
        if is_derived(key) {
            extend(&mut shown, json!({"kdf": "symbolon", "convergent_encryption": false}));
        }
        Ok(shown)
    }

    pub(super) async fn configure(&self, fields: &Fields) -> Result<Reply> {
        let key = self.existing().await?;
        let lifecycle = &self.backend.lifecycle;
        let old = Config::of(self.backend, &key).await?;
        let period = rotation_period(fields)?;
        let new = old.changed(fields, key.current)?;
        let mut change = EntryChange::default();
        if new.min_decryption != old.min_decryption && key.purpose().protects_data() {
            lifecycle.set_min_version(&key, new.min_decryption).await?;
        } else if new.min_decryption != old.min_decryption {
            change = change.with_label(MIN_DECRYPTION, new.min_decryption.to_string());
        }
        if new.min_encryption != old.min_encryption {
            change = change.with_label(MIN_ENCRYPTION, new.min_encryption.to_string());
        }
        if fields.flag("deletion_allowed")?.is_some() {
            lifecycle.set_deletion_lock(&key, !new.deletion_allowed).await?;
        }
        if new.deletion_allowed != old.deletion_allowed {
            change = change.with_label(DELETION_ALLOWED, new.deletion_allowed.to_string());
        }
        lifecycle.change_entry(key.name(), change).await?;
        if fields.get("auto_rotate_period").is_some() {
            lifecycle.set_rotation(&key, period).await?;
        }
        self.read().await
    }

    pub(super) async fn rotate(&self) -> Result<Reply> {
        let key = self.find(Age::Fresh).await?.ok_or_else(|| Error::bad("key not found"))?;
        let (key, rotation) = match key.suite() {
            KeySuite::Rsa => Box::pin(self.backend.generator.rotate_once(key.name())).await?,
            _ => (self.backend.generator.rotate(&key).await?, Rotation::Awaited),
        };
        // A failure must not make the client rotate again. The companion also catches up at its next use.
        if let Ok(Some(companion)) = self.backend.client().companion_of(key.name()).await {
            let _ = self.backend.generator.follow(&companion.view.name, key.current).await;
        }
        let warnings = Vec::from_iter((rotation == Rotation::Earlier).then(|| {
            format!(
                "version {} was generated for an earlier call that could not wait: call again to rotate once more",
                key.current
            )
        }));
        Ok(Reply { warnings, ..Reply::new(self.describe(&key).await?) })
    }

    pub(super) async fn trim(&self, fields: &Fields) -> Result<Reply> {
        let key = self.existing().await?;
        let config = Config::of(self.backend, &key).await?;
        let wanted =
            fields.integer("min_available_version")?.ok_or_else(|| Error::bad("missing min_available_version"))?;
        let lowest = config.min_available.max(1);
        let highest = config.min_encryption.min(config.min_decryption.get().into());
        if !(lowest..=highest).contains(&wanted) {
            return bad(
                "minimum available version cannot be decremented, nor exceed the minimum versions for encryption and decryption",
            );
        }
        let is_left = |state| !matches!(state, KeyState::Destroying | KeyState::Destroyed);
        let trimmed = key.versions().filter(|one| i64::from(one.number.get()) < wanted && is_left(one.state));
        for number in trimmed.map(|one| one.number).collect::<Vec<_>>() {
            self.backend.lifecycle.trim(&key, number, DESTRUCTION_WAIT).await?;
        }
        self.backend
            .lifecycle
            .change_entry(key.name(), EntryChange::default().with_label(MIN_AVAILABLE, wanted.to_string()))
            .await?;
        self.read().await
    }

    pub(super) async fn delete(&self) -> Result<Reply> {
        let refused = |why| Error::bad(format!("error deleting policy {}: {why}", self.id));
        let key =
            self.find_with_unfinished(Age::Fresh).await?.ok_or_else(|| refused("could not delete key; not found"))?;
        // Nothing is lost with it, and its `deletion_allowed` cannot be set yet.
        if key.is_unfinished() {
            self.backend.generator.cancel(&key).await?;
            return no_content();
        }
        if !Config::of(self.backend, &key).await?.deletion_allowed {
            return Err(refused("deletion is not allowed for this key"));
        }
        self.backend.lifecycle.delete(&key, DESTRUCTION_WAIT).await?;
        no_content()
    }
}

pub(super) async fn list(call: &Call<'_>, scope: &Scope) -> Result<Reply> {
    let is_delegated = call.permit.is_some();
    let is_hidden = |key: &Key| {
        let is_reserved = scope.name(Scope::of(key).1).is_ok_and(|name| reserved_use(&name).is_some());
        is_companion(key) || (is_delegated && (is_reserved || is_authority(key)))
    };
    let is_listed =
        |key: &Key| Scope::of(key).0 == *scope && !key.is_deleted() && !key.is_unfinished() && !is_hidden(key);
    let (keys, has_more) = call.backend.list((&scope.listed_prefix(), ""), LISTED, is_listed).await?;
    listing(keys.iter().map(|key| Scope::of(key).1.to_owned()).collect::<BTreeSet<_>>(), has_more)
}

/// Whether a key is as a request to create it asks.
fn has_options(key: &Key, options: &Fields) -> Result<bool> {
    Ok(options.text("type")?.is_none_or(|kind| kind.is_empty() || kind == type_of(key))
        && (options.flag("derived")? != Some(true) || is_derived(key))
        && rotation_period(options)?.is_none_or(|period| key.view.policy.rotate_every_ms == Some(period)))
}

fn template(options: &Fields) -> Result<Template> {
    let kind = options.text("type")?.filter(|kind| !kind.is_empty()).unwrap_or(DEFAULT_TYPE);
    let rsa_size = RsaSize::ALL.iter().copied().find(|size| rsa_type(size.bits()) == kind);
    let purpose = match kind {
        DEFAULT_TYPE | "aes128-gcm96" | "chacha20-poly1305" => KeyPurpose::Encrypt,
        "ed25519" | "ecdsa-p256" | "mldsa-44" | "mldsa-65" | "mldsa-87" => KeyPurpose::Sign,
        "hmac" => KeyPurpose::Derive,
        _ if rsa_size.is_some() => KeyPurpose::Sign,
        _ => {
            let known = "ed25519, ecdsa-p256, rsa-2048, rsa-3072, rsa-4096, mldsa-44, mldsa-65, mldsa-87 or hmac";
            return bad(format!("unknown key type {}: use {DEFAULT_TYPE}, {known}", excerpt(kind)));
        }
    };
    match options.integer("key_size")? {
        None | Some(0) => {}
        Some(32..=512) if purpose == KeyPurpose::Derive => {}
        Some(_) => return bad("invalid key_size: only an hmac key has one, of 32 to 512 bytes"),
    }
    let mut template = Template {
        suite: KeySuite::KNOWN.iter().copied().find(|suite| suite_type(*suite) == kind).unwrap_or_default(),
        rotate_every_ms: rotation_period(options)?,
        deletion: DeletionRules::default().with_lock(true),
        ..Template::new(purpose)
    };
    template.set_min_deletion_wait(DESTRUCTION_WAIT);
    if let Some(size) = rsa_size {
        template.set_rsa(size);
    }
    if purpose == KeyPurpose::Encrypt && kind != DEFAULT_TYPE {
        template.tag(TYPE, kind);
    }
    match options.flag("derived")? {
        Some(true) if purpose != KeyPurpose::Encrypt => {
            return bad(format!("key derivation is not supported for keys of type {kind}"));
        }
        Some(true) => template.tag(DERIVED, true),
        _ => {}
    }
    Ok(template)
}

fn rotation_period(fields: &Fields) -> Result<Option<u64>> {
    match fields.get("auto_rotate_period").map_or(Some(0), seconds) {
        Some(0) => Ok(None),
        Some(seconds @ 3600..) => Ok(Some(seconds.saturating_mul(1000))),
        None => bad("auto_rotate_period is not a duration: give seconds, or a number with a unit such as 720h or 90d"),
        Some(_) => bad("auto rotate period must be 0 to disable or at least an hour"),
    }
}
