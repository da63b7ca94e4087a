//! Keys that protect data, and their secrets: a restore loses nothing and widens no access.

mod delegation;
mod deletion;
mod earlier;
mod engines;
mod explanations;
mod history;
mod identities;
mod numbers;
mod pki;
mod quotas;
mod rights;
mod service;
mod sessions;
mod steps;
mod suspensions;
mod tenants;
mod thief;
mod upkeep;
mod widening;

use super::journey::{import_as, invite, load};
use super::*;
use crate::base::wire::decode;
use crate::command::request::{DataGrant, DataRole, GrantCommand, KeyCommand, SecretCommand, VersionSelector};
use crate::format::v2::ciphertext::{Ciphertext, Header};
use crate::model::lifecycle::KeyState;
use crate::model::purpose::KeyPurpose;
use crate::model::secret::{SecretId, SecretPath};
use crate::state::backup::restore;
use crate::state::backup::snapshot::Snapshot;
use crate::state::keys::controls::Controls;
use crate::state::secrets::{SecretRecord, store};

const APP: u16 = 110;
const HOUR_MS: u64 = 3_600_000;

fn v(number: u32) -> KeyVersion {
    KeyVersion::new(number).unwrap()
}

fn path(text: &str) -> SecretPath {
    SecretPath::new(text).unwrap()
}

fn header(key: KeyId, version: u32) -> Header {
    Header { key, version: v(version), not_before_ms: 0, nonce: [1; 32], commitment: [2; 32], wrapped: [3; 32] }
}

fn revoke() -> Action {
    Action::RevokeKey { reason: "test".to_owned() }
}

impl Cluster {
    /// With the included key `data`, the secret `db` under it, and the client `app` that `db` is shared with.
    fn with_data() -> (Self, KeyId) {
        let mut cluster = Self::with_custodians();
        let key = cluster.create_for_data("data", true);
        cluster.add_app();
        cluster.put("db", key, 1);
        cluster.share("db", 2 * HOUR_MS);
        (cluster, key)
    }

    fn add_app(&mut self) {
        let grant = DataGrant { role: DataRole::Decrypter, pattern: "data".to_owned() };
        self.ask(GrantCommand::Add { name: name("app"), key: identity(APP).public(), grant }).unwrap();
    }

    fn create_for_data(&mut self, called: &str, included: bool) -> KeyId {
        let action = create_key_with(called, plan(2, 3), KeyPolicy::default(), None);
        let mut body = self.body(ROOT, None, KeyCommand::Create { purpose: KeyPurpose::Encrypt, action });
        body.context.extend(included.then(|| (ATTRIBUTE.to_owned(), custody(2, &CUSTODIANS).digest().to_string())));
        let key = KeyPurpose::Encrypt.key_id(&self.submit(ROOT, &body).unwrap().0);
        self.generate(key, v(1));
        key
    }

    fn change(&mut self, key: KeyId, version: VersionSelector, command: impl Into<Command>) -> (Digest, Outcome) {
        let body = RequestBody { version, ..self.body(ROOT, Some(key), command) };
        self.submit(ROOT, &body).unwrap()
    }

    fn on_key(&mut self, key: KeyId, command: impl Into<Command>) -> (Digest, Outcome) {
        self.change(key, VersionSelector::Active, command)
    }

    fn rotate(&mut self, key: KeyId, expires_ms: Option<u64>) {
        let (_, outcome) = self.on_key(key, Action::RotateKey { plan: plan(2, 3), expires_ms });
        let Outcome::Generating { version, .. } = outcome else { panic!("{outcome:?}") };
        self.generate(key, version);
    }

    fn secret(&self, at: &str) -> Option<SecretRecord> {
        store::record(&self.world.tables, &path(at)).unwrap()
    }

    fn next_id(&self, at: &str) -> SecretId {
        let generation = store::generation(&self.world.tables, &path(at)).unwrap();
        self.secret(at).map_or(SecretId { path: path(at), generation, version: 1 }, |old| old.id(old.latest + 1))
    }

    fn put(&mut self, at: &str, key: KeyId, version: u32) -> SecretId {
        let secret = self.next_id(at);
        let ciphertext = Ciphertext { header: header(key, version), body: vec![7; 40].into() };
        self.on_key(key, SecretCommand::Put { secret: secret.clone(), ciphertext, grace_ms: HOUR_MS, chose_key: true });
        secret
    }

    fn share(&mut self, at: &str, for_ms: u64) {
        self.ask(SecretCommand::Share { path: path(at), client: name("app"), until_ms: self.time_ms + for_ms })
            .unwrap();
    }

    fn delete(&mut self, at: &str, version: Option<u32>) {
        self.ask(SecretCommand::Delete { path: path(at), version }).unwrap();
    }

    /// The versions of a key that decrypt.
    fn open_versions(&self, key: KeyId) -> Vec<u32> {
        let tables = &self.world.tables;
        let controls = Controls::of(tables, &key).unwrap();
        let record = read(tables, &schema::key_record(&key)).unwrap();
        let open = |version: &VersionRecord| controls.check_open(record.as_ref().unwrap(), version).is_ok();
        records::versions(tables, &key).unwrap().into_iter().filter(open).map(|version| version.number.get()).collect()
    }

    fn rows(&self, prefix: &[u8]) -> Vec<(Vec<u8>, Vec<u8>)> {
        self.world.tables.scan(prefix, b"", usize::MAX).unwrap()
    }

    fn gap(&self) -> u32 {
        restore::gap::length(&self.world.tables).unwrap()
    }

    /// The rows of a restored cluster, with the gap taken out of each secret's highest version.
    fn rows_before_gap(&self, prefix: &[u8]) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut rows = self.rows(prefix);
        for (_, value) in rows.iter_mut().filter(|_| prefix == schema::SECRETS) {
            let mut record: SecretRecord = decode(value).unwrap();
            record.latest -= self.gap();
            *value = encode(&record);
        }
        rows
    }

    fn restored(&mut self) -> Self {
        let archive = self.backup();
        import_as(&archive, &archive.snapshot)
    }

    fn confirm(&mut self, key: KeyId) -> Result<(), Refusal> {
        self.ask(RestoreCommand::ConfirmKeys([key].into())).map(drop)
    }
}

#[test]
fn secrets_grants_and_controls_come_back_and_nothing_opens_before_confirmation() {
    let (mut old, key) = Cluster::with_data();
    old.put("gone", key, 1);
    old.delete("gone", None);
    (0..3).for_each(|_| old.rotate(key, None));
    old.put("db", key, 4);
    old.change(key, VersionSelector::Number(v(3)), revoke());
    old.on_key(key, KeyCommand::SetMinVersion(v(2)));

    let mut new = old.restored();
    // Only a folder has the metadata.
    for table in store::TABLES.into_iter().filter(|table| *table != schema::SECRET_METADATA) {
        assert!(
            !old.rows(table).is_empty() && new.rows_before_gap(table) == old.rows(table),
            "{}",
            schema::row_name(table)
        );
    }
    assert_eq!((new.open_versions(key), new.rows(schema::DATA_GRANTS)), (vec![], vec![]));
    assert!((1..=4).all(|number| new.numbered(&key, v(number)).refresh_ms == Some(new.time_ms)));

    new.confirm(key).unwrap();
    new.ask(RestoreCommand::ConfirmClients([name("app")].into())).unwrap();
    new.ask(RestoreCommand::Finish).unwrap();
    assert_eq!((new.open_versions(key), new.numbered(&key, v(4)).state), (vec![2, 4], KeyState::Active));
    for table in [schema::DATA_GRANTS, schema::SECRETS] {
        assert_eq!(new.rows_before_gap(table), old.rows(table));
    }
}

#[test]
fn the_whole_key_waits_whatever_the_state_of_its_current_version() {
    for is_suspended in [false, true] {
        let (mut old, key) = Cluster::with_data();
        old.rotate(key, None);
        old.change(key, VersionSelector::Number(v(2)), revoke());
        if is_suspended {
            old.on_key(key, Action::SuspendKey);
        }
        let mut new = old.restored();
        assert!(new.open_versions(key).is_empty());
        assert_eq!(new.confirm(key).is_err(), is_suspended);
        if is_suspended {
            assert!(new.open_versions(key).is_empty());
            new.on_key(key, Action::ResumeKey);
        }
        assert_eq!(new.open_versions(key), [1]);
    }
}

#[test]
fn a_version_that_expired_before_its_successor_was_made_opens_again() {
    let (mut old, key) = Cluster::with_data();
    old.rotate(key, Some(old.time_ms + 1_000));
    old.wait(2_000);
    old.rotate(key, None);
    assert_eq!(old.numbered(&key, v(2)).state, KeyState::Active, "nothing marked it as rotated");
    let mut new = old.restored();
    new.confirm(key).unwrap();
    assert_eq!(new.open_versions(key), [1, 2, 3]);
}

#[test]
fn a_client_that_is_not_confirmed_loses_its_shares() {
    let mut new = Cluster::with_data().0.restored();
    new.ask(RestoreCommand::Finish).unwrap();
    new.add_app();
    assert!(new.secret("db").unwrap().shares.is_empty() && new.rows(schema::SECRET_SHARES).is_empty());
}

#[test]
fn secrets_without_their_key_are_reported_and_their_ids_are_not_used_again() {
    let (mut old, key) = Cluster::with_data();
    let other = old.create_for_data("other", false);
    let left_out = old.put("left-out", other, 1);
    let moved = old.put("db", other, 1);
    assert_eq!(old.coverage("other").secrets, [(v(1), 2)].into());

    let archive = old.backup();
    assert_eq!(archive.snapshot.secrets.unreadable(|(id, _)| *id == key), [moved]);
    let mut new = import_as(&archive, &archive.snapshot);
    let view = restore::view::show(&new.world.tables).unwrap().unwrap();
    assert_eq!((view.secrets, view.unreadable_secrets), (1, 1));
    assert!(new.secret("left-out").is_none() && new.next_id("left-out").generation > left_out.generation);
    assert_eq!(new.secret("db").unwrap().current, 2, "readers do not get the older version instead");

    new.confirm(key).unwrap();
    assert_eq!(new.put("db", key, 1).version, 3 + new.gap());
    new.delete("db", None);
    assert!(new.rows(schema::SECRET_COUNTS).is_empty() && new.rows(schema::SECRETS_SIZE).is_empty());
}

#[test]
fn a_secret_that_is_written_after_a_backup_outdates_it() {
    let (mut old, key) = Cluster::with_data();
    old.wait(10);
    let archive = old.backup();
    for custodian in CUSTODIANS {
        old.ask(BackupCommand::Confirm(receipt(&archive, custodian).unwrap())).unwrap();
    }
    assert!(!old.coverage("data").inclusion.has_newer_secrets());
    old.put("db", key, 1);
    assert!(old.coverage("data").inclusion.has_newer_secrets());
}

#[test]
fn a_snapshot_that_no_request_could_have_made_is_refused() {
    let (mut old, _) = Cluster::with_data();
    let archive = old.backup();
    fn db(snapshot: &mut Snapshot) -> &mut crate::state::backup::secrets::SavedSecret {
        snapshot.secrets.by_path.get_mut(&path("db")).unwrap()
    }
    let alterations: [&dyn Fn(&mut Snapshot); 8] = [
        &|snapshot| db(snapshot).values.clear(),
        &|snapshot| db(snapshot).record.current = 2,
        &|snapshot| db(snapshot).record.latest = 0,
        &|snapshot| db(snapshot).record.path = path("other"),
        &|snapshot| db(snapshot).record.generation = u64::MAX,
        &|snapshot| db(snapshot).values.get_mut(&1).unwrap().header.version = v(9),
        &|snapshot| snapshot.clients.clear(),
        &|snapshot| {
            let grant = DataGrant { role: DataRole::SecretReader, pattern: "/".to_owned() };
            snapshot.clients[0].data_grants.insert(grant);
        },
    ];
    let (mut new, _) = invite(old.id());
    for alter in alterations {
        let mut snapshot = archive.snapshot.clone();
        alter(&mut snapshot);
        assert_eq!(code(load(&mut new, archive.signed.manifest.origin, &snapshot)), ErrorCode::InvalidArgument);
    }
    load(&mut new, archive.signed.manifest.origin, &archive.snapshot).unwrap();
    new.ask(RestoreCommand::Begin(new.terms(old.id()))).unwrap();
    assert!(store::TABLES.iter().all(|table| new.rows(table).is_empty()), "another restore starts afresh");
}

#[test]
fn a_snapshot_has_one_encoding() {
    let (old, _) = Cluster::with_data();
    let snapshot = Snapshot::whole(&old.world.tables).unwrap();
    assert_eq!(snapshot.secrets.by_path.len(), 1);
    assert_eq!(decode(&encode(&snapshot)), Ok(snapshot));
    let plain = encode(&Snapshot::of(&old.world.tables, []).unwrap());
    let padded = [&plain[..1], &[0xff], &[0; 8], &plain[1..]].concat();
    assert!(decode::<Snapshot>(&plain).is_ok() && decode::<Snapshot>(&padded).is_err());
}
