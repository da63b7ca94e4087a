//! Secrets in the replicated state (`docs/spec/secrets.md`): their ciphertexts and versions. No node can decrypt one.

pub(crate) mod folder;
pub mod metadata;
mod on_restore;
pub(crate) mod sharing;
pub mod store;
pub mod view;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use self::store::{count, generation, record, value};
use self::store::{remove_value, save, store_value};
use super::records::KeyRecord;
use super::{Stop, key_of, leases, refuse};
use crate::base::error::{Detail, ErrorCode, Refusal};
use crate::base::id::{KeyId, KeyVersion, Name};
use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::command::operation::Operation;
use crate::command::request::{Availability, SecretCommand};
use crate::format::schema::replicated as schema;
use crate::format::v2::ciphertext::{Ciphertext, Header};
use crate::model::change::Change;
use crate::model::secret::{SecretId, SecretPath};
use crate::state::access::policy::KeyFacts;
use crate::state::access::{proposals, tenants};
use crate::state::backup::restore::gap;
use crate::state::backup::updates::Updater;
use crate::state::handler::{Executed, Execution, Handler, Query};
use crate::state::keys::controls::Controls;
use crate::state::rules::Rules;
use crate::state::shares::upkeep;

/// The name of the key that protects a new secret, unless its writer names another. A tenant has its own,
/// with this name below the tenant's.
pub const DEFAULT_KEY: &str = "secrets";
/// The refusal detail that names the key which a write lacks.
pub const MISSING_KEY: &str = "key";
/// The refusal detail that says that the secret changed after the request was prepared. A new request may succeed.
pub const CONFLICT: &str = "conflict";

/// A secret, without its values.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SecretRecord {
    /// The secret's path.
    pub path: SecretPath,
    /// A number that distinguishes this secret from every earlier secret at the same path.
    pub generation: u64,
    /// The version that readers get.
    pub current: u32,
    /// The highest version number that is used up. After a restore it is far above the kept versions.
    pub latest: u32,
    /// The versions that are kept.
    pub versions: BTreeMap<u32, SecretVersion>,
    /// The clients that the secret is shared with, each until a time in milliseconds since 1970.
    pub shares: BTreeMap<PublicKey, u64>,
    /// The kept versions that are not enabled, each since a state time.
    pub closed: BTreeMap<u32, (Availability, u64)>,
}
wire_extended!(SecretRecord { 0xff => closed; path, generation, current, latest, versions, shares });

/// One version of a secret.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SecretVersion {
    /// The key that protects this version.
    pub key: KeyId,
    /// The key version that protects this version of the secret.
    pub key_version: KeyVersion,
    /// The length of the plaintext value, in bytes.
    pub length: u32,
    /// The state time at which the version was written.
    pub created_ms: u64,
    /// The identity of the client that wrote the version.
    pub created_by: PublicKey,
    /// The version's grace period in state time: when it was replaced, and when readers stop getting it.
    pub grace: Option<(u64, u64)>,
}
crate::wire_struct!(SecretVersion { key, key_version, length, created_ms, created_by, grace });

impl SecretRecord {
    /// Whether a version is kept and enabled.
    pub(crate) fn is_open(&self, number: u32) -> bool {
        self.versions.contains_key(&number) && !self.closed.contains_key(&number)
    }

    /// An empty record whose first version will be `id`.
    pub(crate) fn starting_at(id: &SecretId) -> Self {
        let SecretId { path, generation, version } = id.clone();
        Self {
            path,
            generation,
            current: version,
            latest: version,
            versions: BTreeMap::new(),
            shares: BTreeMap::new(),
            closed: BTreeMap::new(),
        }
    }

    /// The key that protects the current version.
    #[must_use]
    pub fn key(&self) -> Option<KeyId> {
        self.versions.get(&self.current).map(|version| version.key)
    }

    /// Whether a version is the highest so far, or the highest kept one with the gap of a restore above it.
    #[must_use]
    pub fn is_latest(&self, version: u32) -> bool {
        let is_highest_kept = self.versions.keys().next_back() == Some(&version);
        version == self.latest || (is_highest_kept && self.latest.saturating_sub(version) >= gap::SHORTEST_GAP)
    }

    /// The id of a version of this secret.
    #[must_use]
    pub fn id(&self, version: u32) -> SecretId {
        SecretId { path: self.path.clone(), generation: self.generation, version }
    }

    /// Whether a version is current or in its grace period. A grace period that starts after `time_ms`, because the
    /// clock was set back, counts as over.
    #[must_use]
    pub fn is_served(&self, version: u32, time_ms: u64) -> bool {
        let grace = self.versions.get(&version).and_then(|version| version.grace);
        version == self.current || grace.is_some_and(|(from_ms, until_ms)| (from_ms..until_ms).contains(&time_ms))
    }

    fn kept(&self, version: u32) -> Result<&SecretVersion, Refusal> {
        self.versions.get(&version).ok_or_else(|| not_found(&self.id(version).to_string()))
    }

    /// Refuses a version that is not kept or not enabled.
    fn check_enabled(&self, version: u32) -> Result<(), Refusal> {
        self.kept(version)?;
        let Some((availability, _)) = self.closed.get(&version) else { return Ok(()) };
        Err(Refusal::new(ErrorCode::NotFound, format!("{} is {availability}", self.id(version))))
    }

    pub(crate) fn set_availability(&mut self, versions: &BTreeSet<u32>, to: Availability, time_ms: u64) {
        for number in versions.iter().filter(|number| self.versions.contains_key(number)) {
            match (self.closed.get(number), to) {
                (Some((Availability::Destroyed, _)), _) | (Some(_), Availability::Disabled) => None,
                (_, Availability::Enabled) => self.closed.remove(number),
                _ => self.closed.insert(*number, (to, time_ms)),
            };
        }
    }

    pub(crate) fn remove_version(&mut self, version: u32) {
        self.versions.remove(&version);
        self.closed.remove(&version);
    }

    /// Makes a version current, and gives the replaced one a grace period. If `grace_ms` is 0, every earlier grace
    /// period ends too.
    pub(crate) fn switch(&mut self, to: u32, time_ms: u64, grace_ms: u64) {
        for (number, version) in &mut self.versions {
            if *number == to || grace_ms == 0 {
                version.grace = None;
            } else if *number == self.current {
                version.grace = Some((time_ms, time_ms.saturating_add(grace_ms)));
            }
        }
        self.current = to;
    }
}

fn not_found(what: &str) -> Refusal {
    Refusal::new(ErrorCode::NotFound, format!("there is no {what}"))
}

pub(crate) fn conflict(path: &SecretPath) -> Refusal {
    Refusal::new(ErrorCode::WrongState, format!("secret `{path}` was changed meanwhile"))
        .with(CONFLICT, Detail::Number(1))
}

fn existing(tables: &impl Tables, path: &SecretPath) -> Result<SecretRecord, Stop> {
    Ok(record(tables, path)?.ok_or_else(|| not_found(&format!("secret `{path}`")))?)
}

/// The id that the next version at a path gets.
fn next_id(tables: &impl Tables, path: &SecretPath) -> Result<SecretId, Stop> {
    let Some(record) = record(tables, path)? else {
        return Ok(SecretId { path: path.clone(), generation: generation(tables, path)?, version: 1 });
    };
    let exhausted =
        || Refusal::new(ErrorCode::WrongState, format!("the version numbers of secret `{path}` are used up"));
    Ok(record.id(record.latest.checked_add(1).ok_or_else(exhausted)?))
}

/// The key that protects a new secret at a path.
pub(crate) fn default_key(tables: &impl Tables, path: &SecretPath) -> Result<Name, StoreFault> {
    let tenant = tenants::owning(tables, path.as_str())?.map(|tenant| format!("{tenant}/")).unwrap_or_default();
    Ok(Name::new(&format!("{tenant}{DEFAULT_KEY}"))?)
}

/// The name of the key of a secret's current version, or else of the default key.
fn key_name(tables: &impl Tables, path: &SecretPath, secret: Option<&SecretRecord>) -> Result<Name, StoreFault> {
    let present = secret.and_then(SecretRecord::key).map(|key| read::<KeyRecord>(tables, &schema::key_record(&key)));
    present.transpose()?.flatten().map_or_else(|| default_key(tables, path), |key| Ok(key.name))
}

/// The key that policies are asked about for a secret: that of its current version, or the default key.
pub(crate) fn key_facts(
    tables: &impl Tables,
    path: &SecretPath,
    secret: Option<&SecretRecord>,
) -> Result<KeyFacts, StoreFault> {
    let present = secret.and_then(SecretRecord::key).map(|key| KeyFacts::by_id(tables, &key)).transpose()?.flatten();
    present.map_or_else(|| KeyFacts::named(tables, &default_key(tables, path)?), Ok)
}

/// Whether a version of a secret is one that every reader gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VersionAge {
    /// The version is current, or within its grace period.
    Served,
    /// Reading the version also takes `read old secret`.
    Old,
}

/// The header of a version that is to be read, and the version's age at this time.
pub(crate) fn header_to_read(
    tables: &impl Tables,
    secret: &SecretId,
    as_current: bool,
    time_ms: u64,
) -> Result<(Header, VersionAge), Stop> {
    let record = existing(tables, &secret.path)?;
    if record.generation != secret.generation || (as_current && record.current != secret.version) {
        return Err(conflict(&secret.path).into());
    }
    record.check_enabled(secret.version)?;
    metadata::check_unexpired(tables, secret, time_ms)?;
    super::leases::check_confirmed(tables, &secret.path)?;
    let age = if record.is_served(secret.version, time_ms) { VersionAge::Served } else { VersionAge::Old };
    Ok((value(tables, &secret.path, secret.version)?.header, age))
}

/// The next time after `time_ms` at which a secret's access changes without an entry: a grace period begins or ends, a
/// share ends, or a version expires.
pub(crate) fn next_change_ms(tables: &impl Tables, path: &SecretPath, time_ms: u64) -> Result<Option<u64>, Stop> {
    let record = existing(tables, path)?;
    let metadata = metadata::of(tables, path)?.unwrap_or_default();
    let graces = record.versions.values().filter_map(|version| version.grace).flat_map(<[u64; 2]>::from);
    let times = graces.chain(record.shares.values().copied()).chain(metadata.expiries.into_values());
    Ok(times.filter(|at_ms| *at_ms > time_ms).min())
}

/// Whether there is a secret whose current version is enabled and never expires.
pub(super) fn stays_readable(tables: &impl Tables, path: &SecretPath) -> Result<bool, StoreFault> {
    let Some(SecretRecord { current, closed, .. }) = record(tables, path)? else { return Ok(false) };
    let expiries = metadata::of(tables, path)?.unwrap_or_default().expiries;
    Ok(!closed.contains_key(&current) && !expiries.contains_key(&current))
}

/// Refuses to destroy a key version that protects secrets.
pub(super) fn check_unused(
    tables: &impl Tables,
    key: &KeyRecord,
    version: KeyVersion,
) -> Result<Result<(), Refusal>, StoreFault> {
    let name = &key.name;
    let count = count(tables, &key.id, version)?;
    if count == 0 {
        return Ok(Ok(()));
    }
    let message = format!(
        "version {version} of key `{name}` protects {count} versions of secrets: move them with `symbolon secret rewrap`, or delete them"
    );
    Ok(Err(Refusal::new(ErrorCode::WrongState, message).with("secrets", Detail::Number(count))))
}

impl Handler for SecretCommand {
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
        let key = cx.body().key;
        let time_ms = cx.cluster.time_ms;
        match self {
            Self::Put { secret, ciphertext, grace_ms, chose_key } => {
                check_header(tables, key, *chose_key, &secret.path, &ciphertext.header)?;
                put(tables, cx, secret, ciphertext, *grace_ms)
            }
            Self::Rewrap { secret, header, chose_key } => {
                check_header(tables, key, *chose_key, &secret.path, header)?;
                rewrap(tables, secret, header)
            }
            Self::Rollback { path, version, grace_ms } => roll_back(tables, cx, path, *version, *grace_ms),
            Self::Delete { path, version } => delete(tables, path, *version, time_ms),
            Self::Share { path, client: with, until_ms } => sharing::share(tables, cx, path, with, *until_ms),
            Self::Unshare { path, client } => sharing::unshare(tables, path, client),
            Self::SetAvailability { path, versions, to } => {
                let mut record = existing(tables, path)?;
                record.set_availability(versions, *to, time_ms);
                if *to == Availability::Enabled {
                    metadata::start_lifetime(tables, &record, versions, time_ms)?;
                }
                Ok(save(tables, &record)?)
            }
            Self::ChangeMetadata { path, labels, rules } => metadata::change(tables, path, labels, *rules, time_ms),
            Self::ChangeMetadataIf { exists, path, labels, rules } => {
                if (record(tables, path)?.is_some() || metadata::of(tables, path)?.is_some()) != *exists {
                    return Err(conflict(path).into());
                }
                metadata::change(tables, path, labels, *rules, time_ms)
            }
            Self::Show(_)
            | Self::ShowDetails(_)
            | Self::List { .. }
            | Self::ListFolder { .. }
            | Self::Fetch { .. }
            | Self::FetchWithDetails(_)
            | Self::Prepare { .. } => cx.refuse_as_read(),
        }?;
        self.path().map_or(Ok(()), |path| leases::check_connection_kept(tables, path))?;
        Ok(Change::Secret)
    }

    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        Ok(view::answer(tables, &cx.viewer(tables)?, self, cx.now_ms)??)
    }

    fn on_restore(&self, updater: &mut Updater<'_>, cx: &Executed<'_>) {
        updater.apply_to_secret(self, cx);
    }
}

/// Checks that a ciphertext is under the key that was authorised, in a version that can open it.
fn check_header(
    tables: &impl Tables,
    key: Option<KeyId>,
    chose_key: bool,
    path: &SecretPath,
    header: &Header,
) -> Result<(), Stop> {
    let key = key_of(tables, key)?;
    if header.key != key.id {
        return refuse(ErrorCode::InvalidArgument, format!("the ciphertext is not under key `{}`", key.name));
    }
    if !chose_key && key_name(tables, path, record(tables, path)?.as_ref())? != key.name {
        return Err(conflict(path).into());
    }
    Operation::Encrypt.check_key(&key.id, &key.name)?;
    Ok(Controls::of(tables, &key.id)?.check_open(&key, &upkeep::version(tables, &key.id, header.version)?)?)
}

fn put(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    secret: &SecretId,
    ciphertext: &Ciphertext,
    grace_ms: u64,
) -> Result<(), Stop> {
    let client = cx.client;
    let time_ms = cx.cluster.time_ms;
    let path = &secret.path;
    let version = secret.version;
    if next_id(tables, path)? != *secret {
        return Err(conflict(path).into());
    }
    let rules = metadata::rules_in_force(tables, path)?;
    if rules.requires_check_and_set && !cx.body().context.contains_key(metadata::CHECK_AND_SET) {
        let message =
            format!("check-and-set parameter required for this call: name the version of `{path}` that is replaced");
        return Err(Refusal::new(ErrorCode::InvalidArgument, message)
            .with(metadata::CHECK_AND_SET, Detail::Number(1))
            .into());
    }
    let mut record = record(tables, path)?.unwrap_or_else(|| SecretRecord::starting_at(secret));
    let Header { key, version: key_version, .. } = ciphertext.header;
    let length = u32::try_from(ciphertext.plaintext_len()).unwrap_or(u32::MAX);
    let written = SecretVersion { key, key_version, length, created_ms: time_ms, created_by: client.key, grace: None };
    if record.versions.len() >= limits::SECRET_VERSIONS
        && let Some(oldest) = record.versions.keys().copied().find(|number| *number != record.current)
    {
        record.remove_version(oldest);
        remove_value(tables, &record.path, oldest)?;
    }
    record.versions.insert(version, written);
    record.latest = version;
    record.switch(version, time_ms, grace_ms);
    store_value(tables, &record.path, version, ciphertext)?;
    let excess = rules.max_versions.map_or(0, |kept| record.versions.len().saturating_sub(kept as usize));
    for oldest in record.versions.keys().copied().take(excess).collect::<Vec<_>>() {
        record.remove_version(oldest);
        remove_value(tables, path, oldest)?;
    }
    metadata::start_lifetime(tables, &record, &BTreeSet::from([version]), time_ms)?;
    save(tables, &record)?;
    store::check_quota(tables)
}

fn rewrap(tables: &mut Transaction<'_>, secret: &SecretId, header: &Header) -> Result<(), Stop> {
    let mut record = existing(tables, &secret.path)?;
    if record.generation == secret.generation
        && record.versions.contains_key(&secret.version)
        && !Rules::in_force(tables)?.rewraps_closed_secrets
    {
        record.check_enabled(secret.version)?;
    }
    let version = record.versions.get_mut(&secret.version).filter(|_| record.generation == secret.generation);
    let Some(version) = version else { return Err(conflict(&secret.path).into()) };
    let before = remove_value(tables, &secret.path, secret.version)?;
    if before.header.commitment != header.commitment {
        return refuse(ErrorCode::InvalidArgument, format!("the new header of {secret} commits to another value"));
    }
    version.key = header.key;
    version.key_version = header.version;
    store_value(tables, &secret.path, secret.version, &Ciphertext { header: *header, ..before })?;
    Ok(save(tables, &record)?)
}

fn roll_back(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    path: &SecretPath,
    version: u32,
    grace_ms: u64,
) -> Result<(), Stop> {
    let mut record = existing(tables, path)?;
    record.check_enabled(version)?;
    metadata::check_unexpired(tables, &record.id(version), cx.cluster.time_ms)?;
    if version == record.current {
        return refuse(ErrorCode::AlreadyExists, format!("{} is current already", record.id(version)));
    }
    record.switch(version, cx.cluster.time_ms, grace_ms);
    Ok(save(tables, &record)?)
}

fn delete(tables: &mut Transaction<'_>, path: &SecretPath, version: Option<u32>, time_ms: u64) -> Result<(), Stop> {
    if version.is_none() && metadata::remove(tables, path)? && record(tables, path)?.is_none() {
        return Ok(());
    }
    let mut record = existing(tables, path)?;
    let Some(version) = version else {
        proposals::expire_about(tables, path, time_ms)?;
        return Ok(store::remove(tables, &record)?);
    };
    record.kept(version)?;
    if version == record.current {
        let message = format!("{} is current: roll back first, or delete the whole secret", record.id(version));
        return refuse(ErrorCode::WrongState, message);
    }
    record.remove_version(version);
    remove_value(tables, path, version)?;
    Ok(save(tables, &record)?)
}
