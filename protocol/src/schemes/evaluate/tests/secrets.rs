//! Secrets in the state, and what holders open of them.

use std::sync::Arc;

use ErrorCode::{InvalidArgument, NotFound, PermissionDenied, VerificationFailed, WrongState};

use super::gate::{Holder, call_by};
use super::*;
use crate::base::limits;
use crate::base::wire::{Wire, decode};
use crate::holder::release::{Touched, UseRequest as _};
use crate::model::secret::SecretRules;
use crate::state::secrets::metadata::SecretDetails;
use crate::state::secrets::view::{NextSecret, SealedSecret, SecretPage, answer};
use crate::state::{Viewer, decide_right, records};

const GRACE_MS: u64 = 10_000;

fn path(text: &str) -> SecretPath {
    SecretPath::new(text).unwrap()
}

fn with_key() -> (Cluster, KeyId) {
    let mut cluster = Cluster::new();
    let key = cluster.create("secrets", KeyPurpose::Encrypt);
    (cluster, key)
}

impl Cluster {
    /// A node's answer, without the check of the right that precedes it.
    fn query<A: Wire>(&mut self, by: u16, command: SecretCommand) -> Result<A, ErrorCode> {
        let body = self.body(by, None, command.clone());
        let tables = &self.world.tables;
        let client = records::client_of(tables, &body.client).unwrap().unwrap();
        let answer = answer(tables, &Viewer::of(tables, &client, &body).unwrap(), &command, self.time_ms).unwrap();
        answer.map(|bytes| decode(&bytes).unwrap()).map_err(|refusal| refusal.code)
    }

    fn write(&mut self, by: u16, key: KeyId, at: &str, value: &[u8]) -> Result<SecretCommand, ErrorCode> {
        let secret = self.query::<NextSecret>(by, SecretCommand::Prepare { path: path(at), key: None })?.id;
        let body = Seed::generate(&mut self.rng).encrypt(value).unwrap();
        let ciphertext = self.seal(by, key, Operation::SealSecret(secret.clone()), &body, ("", 0))?;
        Ok(SecretCommand::Put { secret, ciphertext, grace_ms: GRACE_MS, chose_key: true })
    }

    fn put(&mut self, by: u16, key: KeyId, at: &str, value: &str) -> Result<(), ErrorCode> {
        let command = self.write(by, key, at, value.as_bytes())?;
        self.ask(by, Some(key), command).map(drop)
    }

    fn fetch(&mut self, at: &str, version: Option<u32>) -> Result<SealedSecret, ErrorCode> {
        self.query(ROOT, SecretCommand::Fetch { path: path(at), version })
    }

    fn read(&mut self, by: u16, sealed: &SealedSecret, as_current: bool) -> Result<String, ErrorCode> {
        let body =
            self.open(by, Operation::ReadSecret { secret: sealed.id.clone(), as_current }, &sealed.ciphertext, "")?;
        Ok(String::from_utf8(body.plaintext().unwrap().to_vec()).unwrap())
    }

    fn get(&mut self, by: u16, at: &str, version: Option<u32>) -> Result<String, ErrorCode> {
        let sealed = self.fetch(at, version)?;
        self.read(by, &sealed, version.is_none())
    }

    fn rows(&self, table: &[u8]) -> usize {
        self.world.tables.keys().filter(|row| row.starts_with(table)).count()
    }
}

#[test]
fn no_other_right_or_path_opens_a_secret() {
    let (mut cluster, key) = with_key();
    let [decrypter, writer, admin] =
        [(110, DataRole::Decrypter), (111, DataRole::SecretWriter), (112, DataRole::SecretAdmin)]
            .map(|(number, role)| cluster.grant(number, role, "*"));
    cluster.put(writer, key, "bank/pin", "1234").unwrap();
    let sealed = cluster.fetch("bank/pin", None).unwrap();
    assert_eq!(
        [decrypter, writer, admin].map(|by| cluster.read(by, &sealed, true)),
        [const { Err(PermissionDenied) }; 3]
    );
    assert_eq!(cluster.decrypt(decrypter, &sealed.ciphertext, ""), Err(VerificationFailed));

    // A client that may read and write elsewhere copies the ciphertext there, or shows it to the holders.
    let thief = cluster.grant(113, DataRole::SecretReader, "own/*");
    cluster.grant(113, DataRole::SecretWriter, "own/*");
    assert_eq!(cluster.put(thief, key, "bank/pin", "0000"), Err(PermissionDenied));
    let secret = SecretId { path: path("own/copy"), ..sealed.id.clone() };
    cluster
        .ask(
            thief,
            Some(key),
            SecretCommand::Put { secret, ciphertext: sealed.ciphertext.clone(), grace_ms: 0, chose_key: true },
        )
        .unwrap();
    assert_eq!(cluster.get(thief, "own/copy", None), Err(VerificationFailed));
    let ordinary = cluster.encrypt(ROOT, key, "", 0).unwrap();
    let copy = cluster.fetch("own/copy", None).unwrap();
    assert_eq!(cluster.read(thief, &SealedSecret { ciphertext: ordinary, ..copy }, true), Err(WrongState));
    assert_eq!(cluster.get(ROOT, "bank/pin", None).unwrap(), "1234");
}

#[test]
fn the_previous_version_is_served_for_its_grace_period() {
    let (mut cluster, key) = with_key();
    let reader = cluster.grant(110, DataRole::SecretReader, "db");
    for value in ["one", "two", "three"] {
        cluster.wait(GRACE_MS);
        cluster.put(ROOT, key, "db", value).unwrap();
    }
    let readable = |cluster: &mut Cluster| [1, 2, 3].map(|version| cluster.get(reader, "db", Some(version)).is_ok());
    assert_eq!(readable(&mut cluster), [false, true, true]);
    let previous = cluster.fetch("db", Some(2)).unwrap();
    assert_eq!(cluster.read(reader, &previous, true), Err(WrongState), "a node cannot pass it off as current");
    cluster.ahead_ms = GRACE_MS;
    assert_eq!(readable(&mut cluster), [false, false, true]);
    assert_eq!(cluster.get(ROOT, "db", Some(1)).unwrap(), "one");

    cluster.ask(ROOT, None, SecretCommand::Rollback { path: path("db"), version: 1, grace_ms: 0 }).unwrap();
    assert_eq!(
        (cluster.get(reader, "db", None).unwrap().as_str(), readable(&mut cluster)),
        ("one", [true, false, false])
    );
    cluster.put(ROOT, key, "db", "four").unwrap();
    assert_eq!(cluster.fetch("db", None).unwrap().id.version, 4);
}

#[test]
fn a_holder_does_not_reuse_the_permission_to_seal_one_secret_for_another() {
    let (mut cluster, key) = with_key();
    let writer = cluster.grant(110, DataRole::SecretWriter, "db");
    let calls = ["db", "other"].map(|at| {
        let item = Seed::generate(&mut cluster.rng).encrypt(PLAINTEXT).unwrap().item(context(""), 0);
        let secret = SecretId { path: path(at), generation: 0, version: 1 };
        call_by(&mut cluster, writer, key, Operation::SealSecret(secret), item)
    });
    let holder = Holder::of(&cluster, 1);
    assert_eq!(calls.map(|call| holder.begin(&call)), [Ok(()), Err(PermissionDenied)]);
}

#[test]
fn a_cached_lookup_ends_with_a_grace_period_a_share_a_lifetime_or_any_write() {
    let (mut cluster, key) = with_key();
    let reader = cluster.grant(110, DataRole::SecretReader, "db");
    let guest = cluster.grant(111, DataRole::Deriver, "none");
    cluster.put(ROOT, key, "db", "one").unwrap();
    let rules = Some(SecretRules { lifetime_ms: Some(2 * GRACE_MS), ..SecretRules::default() });
    cluster.ask(ROOT, None, SecretCommand::ChangeMetadata { path: path("db"), labels: [].into(), rules }).unwrap();
    cluster.put(ROOT, key, "db", "two").unwrap();
    let until_ms = cluster.time_ms + GRACE_MS / 2;
    cluster.ask(ROOT, None, SecretCommand::Share { path: path("db"), client: name("c111"), until_ms }).unwrap();
    let reads = [(guest, 2, true), (reader, 1, false), (reader, 2, true), (reader, 1, true)].map(
        |(by, version, as_current)| {
            let SealedSecret { id, ciphertext } = cluster.fetch("db", Some(version)).unwrap();
            let item = ciphertext.header.item(EncryptionContext::new());
            call_by(&mut cluster, by, key, Operation::ReadSecret { secret: id, as_current }, item).0.request
        },
    );
    let holder = Holder::of(&cluster, 1);
    let standing = |request: &Request| request.standing(&holder.gate, &holder).ok();
    let served_after = |ms| {
        holder.ahead_ms.set(ms);
        let clocks = holder.gate.clocks(&holder).unwrap();
        reads.each_ref().map(|request| standing(request).is_some_and(|found| found.allows(clocks, request).is_ok()))
    };
    assert_eq!(served_after(0), [true, true, true, false]);
    let first = standing(&reads[2]).unwrap();
    let is_same = Arc::ptr_eq;
    standing(&reads[1]).unwrap();
    assert!(is_same(&first, &standing(&reads[2]).unwrap()));
    holder.revisions.change(&Touched::default(), || ());
    assert!(!is_same(&first, &standing(&reads[2]).unwrap()));
    let yes = true;
    let no = false;
    assert_eq!(
        [0, GRACE_MS / 2, GRACE_MS, 2 * GRACE_MS].map(served_after),
        [[yes, yes, yes, no], [no, yes, yes, no], [no, no, yes, no], [no; 4]]
    );
}

#[test]
fn fetching_with_details_takes_both_rights() {
    let (mut cluster, key) = with_key();
    let reader = cluster.grant(110, DataRole::SecretReader, "db");
    let writer = cluster.grant(111, DataRole::SecretWriter, "db");
    cluster.put(ROOT, key, "db", "one").unwrap();
    let command = SecretCommand::FetchWithDetails(path("db"));
    let (sealed, details): (SealedSecret, SecretDetails) = cluster.query(reader, command.clone()).unwrap();
    assert_eq!(sealed, cluster.fetch("db", None).unwrap());
    assert_eq!(details, cluster.query(reader, SecretCommand::ShowDetails(path("db"))).unwrap());
    let may = |cluster: &mut Cluster, by| {
        let body = cluster.body(by, None, command.clone());
        let request = SignedRequest::sign_command(&body, &identity(by)).verify_command(&body.cluster).unwrap();
        let client = records::client_of(&cluster.world.tables, &body.client).unwrap().unwrap();
        decide_right(&cluster.world.tables, &client, &request).unwrap().is_ok()
    };
    assert_eq!([reader, writer].map(|by| may(&mut cluster, by)), [true, false]);
    cluster.policy(r#"forbid (principal, action == Action::"show secret", resource);"#);
    assert!(!may(&mut cluster, reader));
}

#[test]
fn a_disabled_version_opens_again_and_a_destroyed_one_never() {
    let (mut cluster, key) = with_key();
    let writer = cluster.grant(110, DataRole::SecretWriter, "db");
    cluster.put(ROOT, key, "db", "one").unwrap();
    let sealed = cluster.fetch("db", None).unwrap();
    let set = |to| SecretCommand::SetAvailability { path: path("db"), versions: [1, 2].into(), to };
    assert_eq!(cluster.ask(writer, None, set(Availability::Disabled)), Err(PermissionDenied));
    let steps = [Availability::Disabled, Availability::Enabled, Availability::Destroyed, Availability::Enabled];
    let opens = steps.map(|to| cluster.ask(ROOT, None, set(to)).and_then(|_| cluster.read(ROOT, &sealed, true)));
    assert_eq!(opens, [Err(NotFound), Ok("one".to_owned()), Err(NotFound), Err(NotFound)]);

    cluster.put(ROOT, key, "db", "two").unwrap();
    assert_eq!(cluster.get(ROOT, "db", None).unwrap(), "two", "a version that did not exist was not marked");
    assert_eq!(
        cluster.ask(ROOT, None, SecretCommand::Rollback { path: path("db"), version: 1, grace_ms: 0 }),
        Err(NotFound)
    );
}

#[test]
fn a_deleted_secret_stays_shut_when_its_path_is_used_again() {
    let (mut cluster, key) = with_key();
    let first = cluster.write(ROOT, key, "db", b"old").unwrap();
    cluster.ask(ROOT, Some(key), first.clone()).unwrap();
    assert_eq!(cluster.ask(ROOT, Some(key), first.clone()), Err(WrongState), "two writers do not get one version");
    let sealed = cluster.fetch("db", None).unwrap();
    cluster.ask(ROOT, None, SecretCommand::Delete { path: path("db"), version: None }).unwrap();
    assert_eq!(cluster.read(ROOT, &sealed, false), Err(NotFound));
    let tables = [schema::SECRETS, schema::SECRET_VALUES, schema::SECRET_COUNTS, schema::SECRETS_SIZE];
    assert_eq!(tables.map(|table| cluster.rows(table)), [0; 4]);

    assert_eq!(cluster.ask(ROOT, Some(key), first), Err(WrongState));
    let secret = SecretId { generation: sealed.id.generation + 1, ..sealed.id };
    cluster
        .ask(
            ROOT,
            Some(key),
            SecretCommand::Put { secret, ciphertext: sealed.ciphertext, grace_ms: 0, chose_key: true },
        )
        .unwrap();
    assert_eq!(cluster.get(ROOT, "db", None), Err(VerificationFailed));
}

#[test]
fn a_share_ends_with_its_time_its_withdrawal_or_its_client() {
    let (mut cluster, key) = with_key();
    let admin = cluster.grant(110, DataRole::SecretAdmin, "*");
    let guest = cluster.grant(111, DataRole::Deriver, "none");
    for at in ["db", "other"] {
        cluster.put(ROOT, key, at, "value").unwrap();
    }
    let share = |client: &str, until_ms| SecretCommand::Share { path: path("db"), client: name(client), until_ms };
    assert_eq!(cluster.ask(admin, None, share("c110", 20_000)), Err(PermissionDenied));
    assert_eq!(cluster.ask(admin, None, share("c111", cluster.time_ms)), Err(InvalidArgument));
    for end in 0..3 {
        cluster.ask(admin, None, share("c111", cluster.time_ms + 5_000)).unwrap();
        assert_eq!(["db", "other"].map(|at| cluster.get(guest, at, None).is_ok()), [true, false]);
        let page: SecretPage =
            cluster.query(guest, SecretCommand::List { prefix: String::new(), after: String::new() }).unwrap();
        assert!(page.secrets.iter().map(|secret| secret.record.path.as_str()).eq(["db"]));
        match end {
            0 => cluster.wait(5_000),
            1 => drop(
                cluster.ask(admin, None, SecretCommand::Unshare { path: path("db"), client: name("c111") }).unwrap(),
            ),
            _ => {
                cluster.ask(ROOT, None, Action::RemoveClient { name: name("c111") }).unwrap();
                cluster.grant(111, DataRole::Deriver, "none");
            }
        }
        assert_eq!(cluster.get(guest, "db", None), Err(PermissionDenied), "{end}");
    }
    assert_eq!(cluster.rows(schema::SECRET_SHARES), 0);
}

#[test]
fn secrets_block_the_destruction_of_their_key_version_until_they_are_rewrapped() {
    let (mut cluster, key) = with_key();
    cluster.put(ROOT, key, "db", "value").unwrap();
    cluster.rotate(key);
    let sealed = cluster.fetch("db", None).unwrap();
    let secret = sealed.id.clone();
    let seal = Operation::SealSecret(sealed.id.clone());
    let body = cluster
        .open(ROOT, Operation::ReadSecret { secret: secret.clone(), as_current: false }, &sealed.ciphertext, "")
        .unwrap();
    let destroy = || Action::DestroyKey { confirm: name("secrets"), wait_ms: 0 };
    cluster.change(key, 1, Action::RevokeKey { reason: "old".to_owned() }).unwrap();
    assert_eq!(cluster.change(key, 1, destroy()), Err(WrongState));

    let other = Seed::generate(&mut cluster.rng).encrypt(b"other").unwrap();
    let header = cluster.seal(ROOT, key, seal.clone(), &other, ("", 0)).unwrap().header;
    assert_eq!(
        cluster.ask(ROOT, Some(key), SecretCommand::Rewrap { secret: secret.clone(), header, chose_key: false }),
        Err(InvalidArgument)
    );
    let header = cluster.seal(ROOT, key, seal, &body, ("", 0)).unwrap().header;
    cluster.ask(ROOT, Some(key), SecretCommand::Rewrap { secret, header, chose_key: false }).unwrap();
    cluster.change(key, 1, destroy()).unwrap();
    assert_eq!(cluster.get(ROOT, "db", None).unwrap(), "value");
}

#[test]
fn a_writer_uses_another_key_only_with_the_right_to_encrypt_and_under_the_rules_of_both() {
    let (mut cluster, default) = with_key();
    let own = cluster.create("own", KeyPurpose::Encrypt);
    let writer = cluster.grant(110, DataRole::SecretWriter, "*");
    assert_eq!(cluster.put(writer, own, "db", "value"), Err(PermissionDenied));
    cluster.put(ROOT, own, "db", "value").unwrap();
    cluster.put(writer, own, "db", "value").unwrap();
    cluster.policy(r#"forbid (principal, action == Action::"write secret", resource == Key::"own") when { context.path == "db" };"#);
    assert_eq!(cluster.put(writer, default, "db", "value"), Err(PermissionDenied));
    cluster.grant(110, DataRole::Encrypter, "own");
    cluster.put(writer, own, "new", "value").unwrap();

    // A node answers a writer that named no key with another one.
    let mut misled = cluster.write(writer, default, "new", b"value").unwrap();
    let SecretCommand::Put { chose_key, .. } = &mut misled else { unreachable!() };
    *chose_key = false;
    assert_eq!(cluster.ask(writer, Some(default), misled), Err(WrongState));

    // An earlier version keeps the protection of its own key.
    cluster.put(writer, default, "new", "moved").unwrap();
    cluster.policy(r#"forbid (principal, action == Action::"delete secret", resource == Key::"own");"#);
    assert_eq!(
        cluster.ask(ROOT, None, SecretCommand::Delete { path: path("new"), version: Some(1) }),
        Err(PermissionDenied)
    );
}

#[test]
fn an_approval_applies_neither_to_a_later_secret_nor_to_a_later_client() {
    let (mut cluster, key) = with_key();
    let approver = cluster.grant(110, DataRole::Deriver, "none");
    cluster.ask(ROOT, None, Action::AddToGroup { group: name("g"), clients: [name("c110")].into() }).unwrap();
    cluster.policy(r#"@approval("1 of g") forbid (principal, action == Action::"share secret", resource);"#);
    cluster.grant(111, DataRole::Deriver, "none");
    cluster.put(ROOT, key, "db", "old").unwrap();
    for replaced in ["client", "secret"] {
        let share = SecretCommand::Share { path: path("db"), client: name("c111"), until_ms: 50_000 };
        let Ok(Outcome::Waiting { proposal }) = cluster.ask(ROOT, None, share) else { unreachable!() };
        cluster.wait(1);
        if replaced == "client" {
            cluster.ask(ROOT, None, Action::RemoveClient { name: name("c111") }).unwrap();
            cluster.grant(111, DataRole::Deriver, "none");
        } else {
            cluster.ask(ROOT, None, SecretCommand::Delete { path: path("db"), version: None }).unwrap();
            cluster.put(ROOT, key, "db", "new").unwrap();
        }
        assert_eq!(cluster.ask(approver, None, Action::Approve { proposal }), Err(WrongState), "{replaced}");
    }
}

#[test]
fn a_stranger_cannot_tell_whether_a_secret_exists() {
    let (mut cluster, key) = with_key();
    let stranger = cluster.grant(110, DataRole::Deriver, "none");
    cluster.policy(
        r#"permit (principal, action == Action::"read secret", resource) when { context.path like "public/*" };"#,
    );
    cluster.put(ROOT, key, "db", "value").unwrap();
    let mut sealed = cluster.fetch("db", None).unwrap();
    sealed.id.path = path("missing");
    assert_eq!(cluster.read(stranger, &sealed, true), Err(PermissionDenied));
}

#[test]
fn versions_and_sizes_are_bounded() {
    let (mut cluster, key) = with_key();
    cluster.put(ROOT, key, "db", "first").unwrap();
    for _ in 1..limits::SECRET_VERSIONS {
        cluster.put(ROOT, key, "db", "later").unwrap();
    }
    cluster.ask(ROOT, None, SecretCommand::Rollback { path: path("db"), version: 1, grace_ms: 0 }).unwrap();
    cluster.put(ROOT, key, "db", &"x".repeat(limits::SECRET_BYTES)).unwrap();
    assert_eq!(
        [1, 2].map(|version| cluster.fetch("db", Some(version)).is_ok()),
        [true, false],
        "the replaced one is in its grace period"
    );
    assert_eq!(cluster.rows(schema::SECRET_VALUES), limits::SECRET_VERSIONS);
    assert_eq!(cluster.put(ROOT, key, "db", &"x".repeat(limits::SECRET_BYTES + 1)), Err(ErrorCode::TooLarge));

    cluster.world.tables.insert(schema::secrets_size(), crate::base::wire::encode(&(limits::SECRETS_BYTES - 100)));
    assert_eq!((cluster.put(ROOT, key, "new", "value"), cluster.fetch("new", None)), (Err(WrongState), Err(NotFound)));
    for wrong in ["", "/a", "a/", "a//b", "a/../b", "-a", "a b", "a*", "é", &"a".repeat(256)] {
        assert!(SecretPath::new(wrong).is_err(), "{wrong}");
    }
}
