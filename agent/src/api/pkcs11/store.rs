//! The objects that programs make, below the prefix of `--pkcs11-generate`.
//!
//! A program may change a label, and use one twice, so keys and certificates get names that mean nothing. What it calls
//! them is in the catalog entry of that name: each attribute in a label `pkcs11.PART.VERSION.ATTRIBUTE`, in base64. So
//! after a rotation, an id that a certificate or a DNSKEY record goes with does not lead to another key.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

#[allow(clippy::wildcard_imports, reason = "the names of the standard")]
use cryptoki_sys::*;
use symbolon_client::catalog::EntryChange;
use symbolon_client::deletion::DeletionRules;
use symbolon_client::{Error, KeyPurpose, KeySuite, Name, now_ms};
use symbolon_pkcs11::wire::{Attributes, CALL_ID, Object, Refusal};
use symbolon_protocol::date::rfc3339;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::limits::NAME_BYTES;
use symbolon_protocol::suite::RsaSize;
use tokio::sync::Mutex;

use super::objects::{Certificate, Key, Kind, modifiable};
use super::refusal;
use super::template::{self, NAMES, refuse};
use crate::backend::{self, Age, Awaited, Backend, MAX_KEYS, Template, log_refusal};
use crate::base::fields::{PADDED, base64, decode};
use crate::base::random::random;
use crate::engines::catalog::{Labels, entries};

/// How long a destroyed key can be brought back, unless its own rule says longer.
const DELETION_WAIT: Duration = Duration::from_secs(30 * 86_400);
/// With the size of names and certificates, these keep a store below half of the catalog, and its keys within a listing.
const KEYS: usize = 512;
const CERTIFICATES: usize = 64;
const CERTIFICATE_BYTES: usize = 12 * 1024;
const RANDOM_BYTES: usize = 8;
/// The version of a new key, and of every certificate.
const FIRST: u32 = 1;
const CERTIFICATE: &str = "pkcs11.certificate";
/// When a program asked for a key, in milliseconds.
const GENERATED: &str = "pkcs11.generated";
/// After this long, no program waits for its key any more.
const GENERATION_MS: u64 = 3_600_000;
const SLOT: &str = "pkcs11.slot";

/// The label that is present once a program has destroyed the object of a public key.
fn public_destroyed(version: u32) -> String {
    format!("pkcs11.public.{version}.destroyed")
}

/// Whether a change that failed so will never take effect.
fn is_final(error: &Error) -> bool {
    !error.may_take_effect() && error.proposal().is_none()
}

fn rsa_template(size: RsaSize) -> Template {
    let mut template = Template::new(KeyPurpose::Sign);
    template.set_rsa(size);
    template
}

fn deletion_refusal(error: Error) -> Refusal {
    match refusal(error) {
        // The key is there, but its state rules this out.
        Refusal { code: CKR_KEY_HANDLE_INVALID, message } => Refusal { code: CKR_FUNCTION_REJECTED, message },
        other => other,
    }
}

pub(crate) fn parse_prefix(text: &str) -> Result<String, String> {
    let longest = NAME_BYTES - 2 * RANDOM_BYTES;
    let is_valid = text.ends_with('/') && text.len() <= longest && Name::new(&format!("{text}0")).is_ok();
    is_valid.then(|| text.to_owned()).ok_or_else(|| {
        format!("the prefix must be the start of a valid key name, end with /, and have at most {longest} bytes")
    })
}

/// One of the objects that a name may stand for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    Private,
    Public,
    Certificate,
}

impl Part {
    const fn name(self) -> &'static str {
        match self {
            Self::Private => "private",
            Self::Public => "public",
            Self::Certificate => "certificate",
        }
    }

    pub(super) fn of(self, key: &Key) -> Object {
        if self == Self::Private { key.private_object() } else { key.public_object() }
    }

    fn label(self, version: u32, attribute: CK_ATTRIBUTE_TYPE) -> String {
        format!("pkcs11.{}.{version}.{attribute:x}", self.name())
    }

    fn encode(self, version: u32, names: &Attributes) -> impl Iterator<Item = (String, String)> {
        names.iter().map(move |(attribute, value)| (self.label(version, *attribute), base64(value)))
    }

    /// Gives an object the names that are stored for it.
    fn named(self, object: Object, name: &str, version: u32, labels: Option<&Labels>) -> Object {
        let value =
            |attribute| Some((attribute, decode(&PADDED, labels?.get(&self.label(version, attribute))?)?.to_vec()));
        modifiable(object, format!("{} {name} {version}", self.name()), &NAMES.into_iter().filter_map(value).collect())
    }
}

fn certificate_object(name: &str, labels: &Labels) -> Option<Object> {
    let certificate = Certificate::parse(&decode(&PADDED, labels.get(CERTIFICATE)?)?).ok()?;
    Some(Part::Certificate.named(certificate.object(), name, FIRST, Some(labels)))
}

/// The catalog entries of a store, as they were read.
pub(super) struct Stored {
    prefix: String,
    entries: BTreeMap<String, Labels>,
}

impl Stored {
    /// None if a program has destroyed it. A key outside the prefix cannot be changed.
    pub(super) fn key_object(&self, key: &Key, part: Part) -> Option<Object> {
        let name = &key.signer.key;
        if !name.starts_with(&self.prefix) || !key.is_changeable() {
            return Some(part.of(key));
        }
        let labels = self.entries.get(name);
        let is_destroyed = part == Part::Public
            && labels.is_some_and(|labels| labels.contains_key(&public_destroyed(key.signer.version)));
        (!is_destroyed).then(|| part.named(part.of(key), name, key.signer.version, labels))
    }

    pub(super) fn certificates(&self, slot: CK_SLOT_ID) -> impl Iterator<Item = Object> {
        let own = self.entries.iter().filter(move |(_, labels)| labels.get(SLOT) == Some(&slot.to_string()));
        own.filter_map(|(name, labels)| certificate_object(name, labels))
    }
}

/// An object that is to be changed.
struct Target {
    part: Part,
    name: Name,
    version: u32,
    /// None for a certificate.
    key: Option<backend::Key>,
}

pub(crate) struct Store {
    backend: Arc<Backend>,
    prefix: String,
    /// Held from counting the entries until one is added.
    adding: Mutex<()>,
}

impl Store {
    pub(crate) fn new(backend: Arc<Backend>, prefix: String) -> Self {
        Self { backend, prefix, adding: Mutex::default() }
    }

    /// From a majority of the voters, since a label chooses the key that signs.
    pub(super) async fn read(&self) -> Result<Stored, Error> {
        let entries = entries(&self.backend, &self.prefix).await?.into_iter();
        Ok(Stored {
            prefix: self.prefix.clone(),
            entries: entries.map(|(name, labels)| (name.to_string(), labels)).collect(),
        })
    }

    fn random_name(&self) -> Result<Name, Error> {
        let name = Name::new(&format!("{}{}", self.prefix, hex::encode(random(RANDOM_BYTES))));
        name.map_err(|error| Error::new(ErrorCode::InvalidArgument, error.to_string()))
    }

    /// The name for an RSA key. A program that is started again finds its job by the label and id of the private key.
    /// Without those, only the requests of one call share a job.
    async fn rsa_name(&self, private: &Attributes, call_id: Option<Vec<u8>>, size: RsaSize) -> Result<Name, Error> {
        let names = [CKA_LABEL, CKA_ID].map(|kind| private.get(&kind).map(hex::encode).unwrap_or_default());
        let request = match call_id {
            _ if names.iter().any(|name| !name.is_empty()) => names.join(" ").into_bytes(),
            Some(call_id) => call_id,
            None => return self.random_name(),
        };
        let is_spent = |_: &backend::Key, awaited: Awaited| !awaited.is_recent();
        self.backend.generator.name_for((&self.prefix, 2 * RANDOM_BYTES), &request, &rsa_template(size), is_spent).await
    }

    async fn add(&self, name: &Name, labels: &Labels) -> Result<(), Error> {
        // The identity would not see a key that it may not sign with.
        self.backend.authorise("sign", name.as_str()).await?;
        self.change(name, labels.iter().map(|(label, value)| (label.clone(), Some(value.clone())))).await
    }

    async fn change(&self, name: &Name, labels: impl Iterator<Item = (String, Option<String>)>) -> Result<(), Error> {
        let mut change = EntryChange::default();
        change.labels = labels.collect();
        Box::pin(self.backend.lifecycle.change_entry(name, change)).await
    }

    /// Refuses the label or id of a key outside the prefix, whose users would then find two keys.
    fn check_free(&self, names: &Attributes, offered: &[Key]) -> Result<(), Refusal> {
        let is_namesake = |key: &&Key| {
            let own = key.private_object().attributes;
            [CKA_LABEL, CKA_ID].iter().any(|kind| names.get(kind) == own.get(kind))
        };
        match offered.iter().filter(|key| !key.signer.key.starts_with(&self.prefix)).find(is_namesake) {
            Some(key) => refuse(CKR_ATTRIBUTE_VALUE_INVALID, format!("key `{}` has this label or id", key.signer.key)),
            None => Ok(()),
        }
    }

    /// If there is none, the entries of keys that are destroyed or never came make room.
    async fn has_room_for_key(&self) -> Result<bool, Error> {
        let mut entries = entries(&self.backend, &self.prefix).await?;
        entries.retain(|(_, labels)| labels.contains_key(GENERATED));
        if entries.len() < KEYS {
            return Ok(true);
        }
        let mut removed = 0;
        for (name, labels) in &entries {
            let since_ms = labels.get(GENERATED).and_then(|at_ms| at_ms.parse().ok()).unwrap_or(0);
            let is_abandoned = now_ms().saturating_sub(since_ms) > GENERATION_MS;
            let key = self.backend.key_with_job(name, Age::Fresh).await?.filter(|key| !key.has_failed());
            if key.map_or(is_abandoned, |key| key.is_destroyed()) {
                self.backend.lifecycle.remove_entry(name).await?;
                removed += 1;
            }
        }
        Ok(entries.len() - removed < KEYS)
    }

    /// Adds the entry of a new key, if there is room.
    async fn add_key(&self, name: &Name, labels: &Labels, offered: &[Key]) -> Result<(), Refusal> {
        let _turn = self.adding.lock().await;
        if offered.len() >= MAX_KEYS || !Box::pin(self.has_room_for_key()).await.map_err(refusal)? {
            return refuse(
                CKR_DEVICE_MEMORY,
                format!("at most {KEYS} keys can be under `{}`, and at most {MAX_KEYS} are offered", self.prefix),
            );
        }
        self.add(name, labels).await.map_err(refusal)
    }

    /// Removes the entry of a key that will never come.
    async fn or_remove(&self, name: &Name, created: Result<backend::Key, Error>) -> Result<backend::Key, Refusal> {
        if created.as_ref().is_err_and(is_final) {
            let _ = self.backend.lifecycle.remove_entry(name).await;
        }
        created.map_err(|error| match refusal(error) {
            // The queue of RSA generations is full.
            Refusal { code: CKR_DATA_LEN_RANGE, message } => Refusal { code: CKR_DEVICE_MEMORY, message },
            other => other,
        })
    }

    /// Begins or finds the job of an RSA key, and waits a while. `CKR_PENDING` makes the module ask again.
    async fn provide_rsa(
        &self,
        name: &Name,
        size: RsaSize,
        labels: &Labels,
        offered: &[Key],
    ) -> Result<backend::Key, Refusal> {
        let generator = &self.backend.generator;
        let template = rsa_template(size);
        let found = self.backend.key_with_job(name, Age::Fresh).await.map_err(refusal)?;
        if let Some(key) = found.filter(|key| !key.has_failed()) {
            template.check_same(&key).map_err(refusal)?;
            generator.mark(name, KeyVersion::FIRST).await.map_err(refusal)?;
        } else {
            self.add_key(name, labels, offered).await?;
            generator.mark(name, KeyVersion::FIRST).await.map_err(refusal)?;
            match generator.join(name, template.clone()).await {
                // The entry is that of the call which came first.
                Err(error) if error.code() == ErrorCode::AlreadyExists => return Err(refusal(error)),
                begun => self.or_remove(name, begun).await?,
            };
        }
        let key = match generator.wait(name, KeyVersion::FIRST).await {
            Ok(Some(key)) => key,
            Ok(None) => return Err(Refusal { code: CKR_PENDING, message: format!("generating RSA key `{name}`") }),
            Err(error) => return Err(Refusal { code: CKR_FUNCTION_FAILED, ..refusal(error) }),
        };
        Box::pin(generator.check_own(&key, &template)).await.map_err(refusal)?;
        // The call that began the job may have had other names.
        let all = [Part::Public, Part::Private].into_iter().flat_map(|part| NAMES.map(|kind| part.label(FIRST, kind)));
        let names = Vec::from_iter(all.map(|label| (label.clone(), labels.get(&label).cloned())));
        self.change(name, names.into_iter()).await.map_err(refusal)?;
        generator.hand_over(name).await.map(|()| key).map_err(refusal)
    }

    /// The names are stored first, so that no key appears without them.
    pub(super) async fn generate(
        &self,
        slot: CK_SLOT_ID,
        mechanism: CK_MECHANISM_TYPE,
        mut public: Attributes,
        mut private: Attributes,
        offered: &[Key],
    ) -> Result<[Object; 2], Refusal> {
        // GnuTLS generates with the mechanism that signs.
        let mechanism = if mechanism == CKM_EDDSA { CKM_EC_EDWARDS_KEY_PAIR_GEN } else { mechanism };
        let Some((suite, kind)) = Kind::all().find(|(_, kind)| kind.slot == slot && kind.generation == Some(mechanism))
        else {
            return refuse(
                CKR_MECHANISM_INVALID,
                "keys are generated on the token of their suite: ecdsa-p256, ed25519 or rsa",
            );
        };
        let call_id = private.remove(&CALL_ID);
        let rsa_size =
            (suite == KeySuite::Rsa).then(|| template::take_rsa_size(&mut public, &mut private)).transpose()?;
        let public = template::of_key(&public, CKO_PUBLIC_KEY, suite, &kind)?;
        let private = template::of_key(&private, CKO_PRIVATE_KEY, suite, &kind)?;
        [&public, &private].into_iter().try_for_each(|names| self.check_free(names, offered))?;
        let name = match rsa_size {
            Some(size) => Box::pin(self.rsa_name(&private, call_id, size)).await,
            None => self.random_name(),
        };
        let name = name.map_err(refusal)?;
        let mut labels =
            Labels::from_iter(Part::Public.encode(FIRST, &public).chain(Part::Private.encode(FIRST, &private)));
        labels.insert(GENERATED.to_owned(), now_ms().to_string());
        let key = match rsa_size {
            Some(size) => Box::pin(self.provide_rsa(&name, size, &labels, offered)).await?,
            None => {
                self.add_key(&name, &labels, offered).await?;
                let template = Template { suite, ..Template::new(KeyPurpose::Sign) };
                self.or_remove(&name, Box::pin(self.backend.generator.create(&name, template)).await).await?
            }
        };
        let Some(key) = key.any_active().and_then(|active| Key::of(&key, active).ok()) else {
            return refuse(CKR_DEVICE_ERROR, format!("key `{name}` was created, but is not active yet"));
        };
        Ok([Part::Public, Part::Private]
            .map(|part| part.named(part.of(&key), name.as_str(), key.signer.version, Some(&labels))))
    }

    pub(super) async fn create(&self, slot: CK_SLOT_ID, given: &Attributes) -> Result<Object, Refusal> {
        let names = template::of_certificate(given)?;
        let value = given.get(&CKA_VALUE).filter(|value| value.len() <= CERTIFICATE_BYTES);
        let Some((value, certificate)) = value.and_then(|value| Some((value, Certificate::parse(value).ok()?))) else {
            return refuse(
                CKR_ATTRIBUTE_VALUE_INVALID,
                format!("a certificate in DER is expected, of at most {CERTIFICATE_BYTES} bytes"),
            );
        };
        let _turn = self.adding.lock().await;
        let stored = self.read().await.map_err(refusal)?;
        if stored.entries.values().filter(|labels| labels.contains_key(CERTIFICATE)).count() >= CERTIFICATES {
            return refuse(
                CKR_DEVICE_MEMORY,
                format!("at most {CERTIFICATES} certificates are stored below `{}`", self.prefix),
            );
        }
        let mut labels = Labels::from([(CERTIFICATE.to_owned(), base64(value)), (SLOT.to_owned(), slot.to_string())]);
        labels.extend(Part::Certificate.encode(FIRST, &names));
        let name = self.random_name().map_err(refusal)?;
        self.add(&name, &labels).await.map_err(refusal)?;
        Ok(Part::Certificate.named(certificate.object(), name.as_str(), FIRST, Some(&labels)))
    }

    /// What a `CKA_UNIQUE_ID` stands for. Whoever has the socket can send any, so this keeps changes below the prefix.
    async fn resolve(&self, unique_id: &[u8]) -> Result<Target, Refusal> {
        let text = String::from_utf8_lossy(unique_id);
        let mut words = text.split(' ');
        let part = words.next().and_then(|word| {
            [Part::Private, Part::Public, Part::Certificate].into_iter().find(|part| part.name() == word)
        });
        let name = words.next().filter(|name| name.starts_with(&self.prefix)).and_then(|name| Name::new(name).ok());
        let (Some(part), Some(name), Some(version)) = (part, name, words.next().and_then(|word| word.parse().ok()))
        else {
            return refuse(CKR_ACTION_PROHIBITED, format!("only objects below `{}` can be changed", self.prefix));
        };
        let gone = || refuse(CKR_OBJECT_HANDLE_INVALID, format!("`{name}` does not exist any more, or was rotated"));
        if part == Part::Certificate {
            let exists = self.backend.lifecycle.labels(&name).await.map_err(refusal)?.contains_key(CERTIFICATE);
            return if exists { Ok(Target { part, name, version, key: None }) } else { gone() };
        }
        let is_shown = |key: &backend::Key| {
            key.purpose() == KeyPurpose::Sign
                && key.current.get() == version
                && Kind::of(key.suite()).is_some_and(|kind| kind.generation.is_some())
                && (key.suite() != KeySuite::Rsa || !key.is_imported(key.current))
        };
        let key = Box::pin(self.backend.key(&name, Age::Fresh)).await.map_err(refusal)?.filter(is_shown);
        if key.is_some() { Ok(Target { part, name, version, key }) } else { gone() }
    }

    pub(super) async fn modify(&self, unique_id: &[u8], names: &Attributes, offered: &[Key]) -> Result<(), Refusal> {
        template::check_change(names)?;
        let Target { part, name, version, key } = self.resolve(unique_id).await?;
        key.map_or(Ok(()), |_| self.check_free(names, offered))?;
        self.change(&name, part.encode(version, names).map(|(label, value)| (label, Some(value))))
            .await
            .map_err(refusal)
    }

    /// A key keeps its names, for the case that its deletion is cancelled.
    pub(super) async fn destroy(&self, unique_id: &[u8]) -> Result<(), Refusal> {
        let Target { part, name, version, key } = self.resolve(unique_id).await?;
        let lifecycle = &self.backend.lifecycle;
        let mark_public = |mark| self.change(&name, [(public_destroyed(version), mark)].into_iter());
        // Programs destroy the public key first or last. Both objects come back with the key, unless the public one
        // went while the deletion waited for approvals.
        let unmark_public = async || mark_public(None).await.unwrap_or_else(|error| log_refusal(&error));
        let Some(key) = key else { return lifecycle.remove_entry(&name).await.map_err(refusal) };
        if key.is_deleted() {
            unmark_public().await;
            return Ok(());
        }
        let has_rules = self.backend.is_upgraded().await.map_err(refusal)?;
        let rules =
            if has_rules { lifecycle.deletion_rules(&key).await.map_err(refusal)? } else { DeletionRules::default() };
        if rules.locked {
            return refuse(CKR_ACTION_PROHIBITED, format!("key `{name}` is locked against deletion"));
        }
        if part == Part::Public {
            return mark_public(Some(String::new())).await.map_err(refusal);
        }
        let wait = DELETION_WAIT.max(Duration::from_millis(rules.min_wait_ms));
        let deleted = Box::pin(lifecycle.delete(&key, wait)).await;
        if !deleted.as_ref().is_err_and(is_final) {
            unmark_public().await;
        }
        let at_ms = deleted.map_err(deletion_refusal)?;
        tracing::warn!(
            "key `{name}` is deleted, and will be destroyed at {}: `symbolon key undelete` cancels that",
            rfc3339(at_ms)
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use symbolon_protocol::id::RequestId;

    use super::*;

    #[test]
    fn a_deletion_that_may_take_effect_is_not_called_rejected() {
        for code in [ErrorCode::WrongState, ErrorCode::PermissionDenied] {
            assert_eq!(deletion_refusal(Error::new(code, "")).code, CKR_FUNCTION_REJECTED);
            let committed = Error::new(code, "").after_commit(RequestId::from_bytes([0; 16]));
            assert_eq!(deletion_refusal(committed).code, CKR_DEVICE_ERROR);
        }
        assert_eq!(deletion_refusal(Error::new(ErrorCode::DeadlineExceeded, "")).code, CKR_DEVICE_ERROR);
    }
}
