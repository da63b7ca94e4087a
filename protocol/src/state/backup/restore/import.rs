//! Imports a snapshot, and activates its key versions once their new holders have stored their shares.

use std::collections::{BTreeMap, BTreeSet};

use super::supplement::{KeyExtras, Supplement};
use super::{Loaded, RestoreRecord, clear, forget_snapshot, gap, has_keys, secrets};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, Epoch, KeyId, KeyVersion, NodeId, Threshold};
use crate::base::limits;
use crate::base::required_version::RequiredVersion;
use crate::base::table::{Tables, Transaction, read};
use crate::base::wire::Bytes;
use crate::command::request::{DataGrant, Grant};
use crate::format::schema::replicated as schema;
use crate::format::v1::certificate::{CertificateCore, Ready};
use crate::format::v1::genesis::Member;
use crate::format::v1::key::Purpose;
use crate::format::v2::backup::Origin;
use crate::model::change::Change;
use crate::model::lifecycle::KeyState;
use crate::model::suite::KeySuite;
use crate::state::access::policies;
use crate::state::audit::log_key::LOG_KEY;
use crate::state::audit::revocations::Revocation;
use crate::state::backup::backups::Inclusion;
use crate::state::backup::custody;
use crate::state::backup::snapshot::{SavedClient, SavedKey, Snapshot};
use crate::state::backup::tenancy::Tenancy;
use crate::state::handler::Execution;
use crate::state::keys::controls::Controls;
use crate::state::keys::deletion::DeletionStatus;
use crate::state::keys::{classes, generation, post_quantum};
use crate::state::records::{self, ClusterRecord, KeyRecord, Schedules, ShareSet, StoredCertificate, VersionRecord};
use crate::state::rules::Rules;
use crate::state::shares::upkeep;
use crate::state::{Stop, catalog, refuse};

/// The maximum number of attempts of one restore. Each may leave shares that must be tracked until they are erased.
const ATTEMPTS: u32 = 32;

/// The chunks of a snapshot that a client has uploaded.
pub(super) struct Upload {
    pub(super) digest: Digest,
    pub(super) chunks: u32,
    pub(super) has_supplement: bool,
}

pub(super) fn load(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    record: RestoreRecord,
    origin: Origin,
    Upload { digest, chunks, has_supplement }: Upload,
) -> Result<(), Stop> {
    if origin.cluster != record.terms.source {
        return refuse(ErrorCode::WrongCluster, format!("the restore is from cluster {}", record.terms.source));
    }
    let epoch = record.loaded.map_or(Some(Epoch::FIRST), |loaded| loaded.epoch.next());
    let Some(epoch) = epoch.filter(|epoch| epoch.get() <= ATTEMPTS) else {
        return refuse(
            ErrorCode::WrongState,
            format!("the restore was tried {ATTEMPTS} times: restore into another new cluster"),
        );
    };
    let is_new = record.loaded.is_none_or(|loaded| loaded.snapshot != digest);
    tables
        .put(schema::restore(), &RestoreRecord { loaded: Some(Loaded { origin, snapshot: digest, epoch }), ..record });
    if is_new {
        if has_keys(tables)? {
            return refuse(ErrorCode::WrongState, "keys were restored from another snapshot already");
        }
        let mut bytes = Vec::new();
        for number in 0..chunks {
            bytes.append(&mut read::<Bytes>(tables, &schema::restore_chunk(number))?.unwrap_or_default().0);
        }
        let rules = Rules::of(cx.cluster.state_version)?;
        let decoded: Result<(Snapshot, Supplement), _> = match has_supplement {
            true => rules.decode(&bytes),
            false => rules.decode(&bytes).map(|snapshot| (snapshot, Supplement::default())),
        };
        drop(bytes);
        let decoded = decoded.ok().filter(|(snapshot, supplement)| {
            supplement.digest_with(snapshot) == digest && is_supported(supplement, rules)
        });
        let Some((snapshot, supplement)) = decoded else {
            return refuse(ErrorCode::InvalidArgument, "the uploaded snapshot is incomplete or malformed");
        };
        import_snapshot(tables, cx, snapshot)?;
        supplement.import(tables, cx)?;
    }
    Ok(clear(tables, &[schema::RESTORE_CHUNKS])?)
}

/// Whether a supplement holds only what the state version with these `rules` can restore.
fn is_supported(supplement: &Supplement, rules: &Rules) -> bool {
    (rules.has_restore_steps || supplement.additions.is_empty())
        && (rules.remembers_removed_clients || supplement.clients.is_empty())
}

/// Imports a snapshot. Rules take effect at once, while keys and clients are staged. Everything is validated as if a
/// request had created it.
fn import_snapshot(tables: &mut Transaction<'_>, cx: &Execution<'_>, snapshot: Snapshot) -> Result<(), Stop> {
    let &Execution { cluster, index, client: by, .. } = cx;
    forget_snapshot(tables)?;
    clear(tables, &[schema::POLICIES, schema::POLICY_SET, schema::CLASSES, schema::REVOCATIONS])?;
    if Rules::of(cluster.state_version)?.has_tenants {
        clear(tables, &Tenancy::TABLES)?;
    }
    for (name, text) in &snapshot.policies {
        policies::put(tables, cluster, by, name, text)?;
    }
    for (class, rules) in &snapshot.classes {
        rules.check(*class)?;
        classes::set(tables, *class, Some(rules))?;
    }
    clear(tables, &[schema::CUSTODY, schema::CUSTODIANS])?;
    if let Some(custody) = &snapshot.custody {
        snapshot.custodians.iter().try_for_each(|custodian| custody::register(tables, custodian))?;
        custody::set(tables, cluster, custody, custody::Onset::AtOnce)?;
    }
    for revocation in snapshot.revocations {
        tables.put(schema::revocation(&revocation.key, revocation.version), &Revocation { index, ..revocation });
    }
    let quotas = &Rules::of(cluster.state_version)?.quotas;
    for client in &snapshot.clients {
        let SavedClient { record, groups, data_grants } = client;
        record.grants.iter().try_for_each(Grant::check)?;
        data_grants.iter().try_for_each(DataGrant::check)?;
        record.credentials.values().try_for_each(|kind| kind.check())?;
        if record.grants.len().max(data_grants.len()) > quotas.grants
            || record.credentials.len() > quotas.credentials
            || groups.len() > quotas.groups
        {
            return refuse(ErrorCode::TooLarge, format!("client `{}` exceeds a quota", record.name));
        }
        tables.put(schema::restored_client(&record.name), client);
    }
    let mut names = BTreeSet::new();
    for key in snapshot.keys {
        let KeyRecord { id, name, purpose, policy, tags, .. } = &key.record;
        policy.check()?;
        policy.check_for(id.kind())?;
        generation::check_rotation_interval(cluster, &key.record)?;
        if *purpose == Purpose::Checkpoint
            || name.as_str() == LOG_KEY
            || tags.len() > limits::TAGS
            || !names.insert(name.clone())
        {
            return refuse(ErrorCode::InvalidArgument, format!("the snapshot has an invalid key `{name}`"));
        }
        tables.put(schema::restored_key(id), &key);
    }
    snapshot.catalog.values().try_for_each(|entry| catalog::store(tables, entry))?;
    let clients = snapshot.clients.iter().map(|client| client.record.key).collect();
    secrets::import(tables, cluster.time_ms, &clients, snapshot.secrets)
}

/// Checks that every holder voted for a sharing of this attempt.
fn check_votes(
    tables: &impl Tables,
    cluster: &ClusterRecord,
    record: &RestoreRecord,
    core: &CertificateCore,
    ready: &BTreeMap<NodeId, Ready>,
) -> Result<(), Stop> {
    // A version with seats goes only to the nodes that get one, and each must have the seat of its number.
    let pieces = core.pieces().restored(&record.terms.roster);
    let roster = &Vec::from_iter(record.terms.roster.iter().copied().filter(|node| pieces.admits(*node)));
    let rules = Rules::of(cluster.state_version)?;
    if !rules.knows_extensions_of(core) {
        let message = format!(
            "key `{}` is {}, which needs state version 5: run `symbolon cluster upgrade --to 5`",
            core.name,
            core.extension_name()
        );
        return Err(RequiredVersion(5).mark(Refusal::new(ErrorCode::WrongState, message)).into());
    }
    let fits = (core.cluster, core.membership) == (cluster.cluster, cluster.membership)
        && record.loaded.is_some_and(|loaded| loaded.epoch == core.epoch)
        && (&core.roster, &core.holders) == (roster, roster)
        && core.has_all_words()
        && core.pieces() == pieces
        && (core.key.suite() != KeySuite::Rsa || rules.has_import)
        && (!core.key.suite().is_ml_dsa() || rules.has_ml_dsa)
        && Threshold::new(core.threshold.get(), roster.len()).is_some();
    if !fits {
        return refuse(ErrorCode::WrongState, "the shares belong to another attempt of the restore: repeat it");
    }
    let members = records::members(tables)?;
    if ready.len() == roster.len() && roster.iter().all(|node| has_voted(&members, ready, core, *node)) {
        return Ok(());
    }
    refuse(ErrorCode::BadSignature, format!("not every holder voted for the shares of key `{}`", core.name))
}

/// Whether `node` is a member and `ready` has its valid READY vote for `core`.
fn has_voted(
    members: &BTreeMap<NodeId, Member>,
    ready: &BTreeMap<NodeId, Ready>,
    core: &CertificateCore,
    node: NodeId,
) -> bool {
    members.get(&node).zip(ready.get(&node)).is_some_and(|(member, vote)| vote.verifies(core, node, &member.key))
}

/// The state in which a version comes back. No version is active until an administrator confirms its key.
fn restored_state(key: &KeyId, saved: KeyState, number: KeyVersion, newest: KeyVersion) -> KeyState {
    match saved {
        // A version that expired before its successor was created was never marked as rotated. Nothing would resume it.
        KeyState::Active | KeyState::Suspended if key.purpose().protects_data() && number < newest => KeyState::Rotated,
        KeyState::Active => KeyState::Suspended,
        other => other,
    }
}

/// Activates a restored version. The outcome is that of any activation, so holders and voters certify the version as
/// usual.
pub(super) fn activate(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    record: &RestoreRecord,
    core: &CertificateCore,
    ready: &BTreeMap<NodeId, Ready>,
) -> Result<Change, Stop> {
    check_votes(tables, cluster, record, core, ready)?;
    let id = &core.key;
    let number = core.version;
    let what = format!("version {number} of key `{}`", core.name);
    let unknown = || Refusal::new(ErrorCode::NotFound, format!("{what} is not in the snapshot, or is destroyed"));
    let key = read::<SavedKey>(tables, &schema::restored_key(id))?.filter(|key| key.record.name == core.name);
    let SavedKey { record: key, included, mut versions, controls } = key.ok_or_else(unknown)?;
    let newest = versions.keys().copied().rfind(|number| may_be_current(cluster, &key, *number)).unwrap_or(number);
    let current = may_be_current(cluster, &key, number).then_some(number);
    versions.retain(|_, saved| saved.is_restorable(cluster.has_pending_deletion()));
    let is_deleted = versions.values().all(|saved| saved.state == KeyState::Destroying);
    let saved = versions.remove(&number).filter(|saved| saved.public_key == core.public_key).ok_or_else(unknown)?;
    if tables.get(&schema::version(id, number))?.is_some() {
        return refuse(ErrorCode::AlreadyExists, format!("{what} is restored already"));
    }
    let key = match read::<KeyRecord>(tables, &schema::key_record(id))? {
        Some(present) if present.purpose == Purpose::Checkpoint => return Err(unknown().into()),
        Some(present) => KeyRecord { current: present.current.max(current), ..present },
        None => {
            let latest = key.latest.max(newest);
            KeyRecord { current, latest, lowered: None, schedules: Schedules::default(), ..key }
        }
    };
    // Earlier attempts may have left shares too. Listing their epochs gets them erased.
    let epochs = (1..=core.epoch.get()).filter_map(Epoch::new);
    let set =
        |epoch| ShareSet { epoch, holders: core.holders.clone(), threshold: core.threshold, erased: BTreeSet::new() };
    let activated = BTreeMap::new();
    let heads = BTreeMap::new();
    let state = restored_state(id, saved.state, number, newest);
    if id.purpose().protects_data() {
        tables.put(schema::key_controls(id), &Controls { suspended: true, ..controls });
    }
    let KeyExtras { deletion, is_excluded, earlier, is_post_quantum } =
        read(tables, &schema::restored_extras(id))?.unwrap_or_default();
    if (is_post_quantum || core.has_prf_keys()) && Rules::of(cluster.state_version)?.has_post_quantum {
        post_quantum::require(tables, id)?;
    }
    if core.has_seating() {
        // The nodes of the old cluster never proved that they erased their seats.
        tables.put(schema::restored_exposure(id, number), &true);
    }
    // Keep a rule that is already there: an administrator may have changed it since another version was restored.
    if earlier.rule.is_some() && !crate::state::keys::earlier::had_rule(tables, id)? {
        tables.put(schema::earlier_signing(id), &earlier);
    }
    let is_covered = match &deletion.deleted {
        Some(covered) => covered.contains(&number) && state == KeyState::Destroying,
        // A version below the minimum was trimmed before the key was deleted, so undeleting the key does not cover it.
        None => is_deleted && number >= controls.min_version.min(newest),
    };
    DeletionStatus::update(tables, id, |status| {
        status.rules = deletion.rules;
        status.earliest_ms = deletion.earliest_ms;
        if is_covered {
            status.deleted.get_or_insert_default().insert(number);
        }
    })?;
    if is_excluded && !included {
        tables.put(schema::exclusion(id), &true);
    }
    // A pending deletion comes back without a date.
    let mut version = VersionRecord {
        state,
        expires_ms: saved.expires_ms,
        reason: saved.reason,
        epoch: core.epoch,
        certificate: Some(StoredCertificate { core: core.clone(), ready: ready.clone(), activated, heads }),
        shares: epochs.map(set).collect(),
        committed_ms: cluster.time_ms,
        ends_ms: saved.ends_ms,
        grace_ends_ms: saved.grace_ends_ms,
        uses: saved.uses,
        ..VersionRecord::pending(number, core.roster.clone(), core.threshold, saved.created_ms)
    };
    upkeep::plan(tables, cluster, &key, &mut version)?;
    gap::reserve(tables, &key)?;
    tables.put(schema::key_name(&key.name), id);
    tables.put(schema::key_record(id), &key);
    tables.put(schema::version(id, number), &version);
    if Rules::of(cluster.state_version)?.has_refresh_on_restore {
        upkeep::refresh_version_soon(tables, cluster, id, version)?;
    }
    // The key counts as exported, because the source of the restore still exists.
    tables.put(
        schema::inclusion(id),
        &Inclusion { from_ms: included.then_some(0), exported: true, ..Inclusion::default() },
    );
    Ok(Change::VersionRestored { key: core.key, version: core.version, core: core.digest() })
}

/// Whether a saved version may become the restored key's current version. A version above the saved current one was
/// revoked while it was staged, and never does.
fn may_be_current(cluster: &ClusterRecord, key: &KeyRecord, number: KeyVersion) -> bool {
    !cluster.has_pending_deletion() || Some(number) <= key.current
}
