//! Encryption, derivation and secrets through the library: rights, limits, approvals, time locks and key states.

use std::time::Duration;

use symbolon_client::derivation::DeriveOptions;
use symbolon_client::encryption::{Ciphertext, EncryptOptions, EncryptionContext};
use symbolon_client::secrets::{PutOptions, SecretPath};
use symbolon_client::{Client, Error, Name, now_ms};
use symbolon_protocol::error::ErrorCode::{self, *};
use symbolon_protocol::id::KeyVersion;
use symbolon_tests::{Cli, Cluster, PATIENCE, Shell, skip, workspace};

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn tenant(tenant: &str) -> EncryptionContext {
    [("tenant".to_owned(), tenant.to_owned())].into()
}

fn for_tenant(name: &str) -> EncryptOptions {
    EncryptOptions::default().with_context(tenant(name))
}

#[track_caller]
fn code<T: std::fmt::Debug>(result: Result<T, Error>) -> ErrorCode {
    result.unwrap_err().code()
}

fn create(cli: &Cli, key: &str, purpose: &str, more: &[&str]) -> Name {
    cli.ok(&[&["key", "create", key, "--purpose", purpose], more].concat());
    name(key)
}

async fn client(cluster: &Cluster, name: &str, role: &str, scope: &str) -> Client {
    cluster.new_client(name, role, scope).0.library().await
}

async fn approve(approver: &Client, error: &Error) {
    let proposal = approver.any_proposal(&error.proposal().unwrap().to_string()).await.unwrap();
    approver.approve(&proposal).await.unwrap();
}

#[tokio::test]
async fn each_right_covers_its_own_operation_only() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    let admin = cluster.cli().library().await;
    let key = create(cli, "secrets", "encrypt", &[]);
    let deriving = create(cli, "tokens", "derive", &[]);
    let encrypter = client(&cluster, "in", "encrypter", "*").await;
    let decrypter = client(&cluster, "out", "decrypter", "*").await;

    let ciphertext = encrypter.encrypt(&key, b"payload", &for_tenant("a")).await.unwrap();
    assert_eq!(code(encrypter.decrypt(&ciphertext, &tenant("a")).await), PermissionDenied);
    assert_eq!(*decrypter.decrypt(&ciphertext, &tenant("a")).await.unwrap().plaintext, b"payload");
    assert_eq!(code(decrypter.decrypt(&ciphertext, &tenant("b")).await), VerificationFailed);
    assert_eq!(code(decrypter.encrypt(&key, b"payload", &for_tenant("a")).await), PermissionDenied);
    assert_eq!(code(decrypter.derive(&deriving, "x", DeriveOptions::default()).await), PermissionDenied);
    assert_eq!(code(admin.sign(&key, b"message").await), WrongState);
    assert_eq!(code(admin.encrypt(&deriving, b"payload", &for_tenant("a")).await), WrongState);

    let path = SecretPath::new("shop/db").unwrap();
    admin.put_secret(&path, &[7; 24 * 1024], &PutOptions::default()).await.unwrap();
    assert_eq!(code(decrypter.get_secret(&path, None).await), PermissionDenied);
    let reader = client(&cluster, "shop", "secret-reader", "shop/*").await;
    assert_eq!(*reader.get_secret(&path, None).await.unwrap().value, [7; 24 * 1024]);
    assert_eq!(code(reader.decrypt(&ciphertext, &tenant("a")).await), PermissionDenied);

    // Policies see each item's own context, also where it is too long for the request.
    let only_a = r#"forbid (principal == Client::"out", action == Action::"decrypt", resource)
        unless { context.request.hasTag("tenant") && context.request.getTag("tenant") like "a*" };"#;
    cli.ok(&["policy", "put", "only-a", &cluster.write("only-a.cedar", only_a)]);
    let long = "a".repeat(4_000);
    let long_options = for_tenant(&long);
    let other_options = for_tenant("b");
    let made = encrypter.encrypt_batch(&key, &[(b"long", &long_options), (b"other", &other_options)]).await.unwrap();
    let results = decrypter
        .decrypt_batch(&[(&made[0], &tenant(&long)), (&made[1], &tenant("b")), (&ciphertext, &tenant("a"))])
        .await;
    let results: Vec<_> =
        results.into_iter().map(|one| one.map(|one| one.plaintext.to_vec()).map_err(|e| e.code())).collect();
    assert_eq!(results, [Ok(b"long".to_vec()), Err(PermissionDenied), Ok(b"payload".to_vec())]);

    cli.ok(&["client", "remove", "out"]);
    assert_eq!(code(decrypter.decrypt(&ciphertext, &tenant("a")).await), UnknownClient);
}

#[tokio::test]
async fn a_version_decrypts_until_it_is_withdrawn_and_again_once_that_is_undone() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    let admin = cluster.cli().library().await;
    let key = create(cli, "data", "encrypt", &[]);
    let first = KeyVersion::FIRST;
    let second = KeyVersion::new(2).unwrap();
    let old = admin.encrypt(&key, b"old", &for_tenant("a")).await.unwrap();
    let opens =
        async |ciphertext: &Ciphertext| admin.decrypt(ciphertext, &tenant("a")).await.map(drop).map_err(|e| e.code());
    cli.ok(&["key", "rotate", "data"]);
    let new = admin.rewrap(&old, &tenant("a"), None).await.unwrap();
    assert_eq!((old.header.version, new.header.version), (first, second));
    assert!(admin.key_controls(&key).await.unwrap().last_used.keys().eq([&first]));

    cli.ok(&["key", "suspend", "data"]);
    assert_eq!([opens(&old).await, opens(&new).await], [Err(WrongState); 2]);
    cli.refused(5, "wrong_state", &["key", "rotate", "data"]);
    cli.ok(&["key", "resume", "data"]);
    admin.set_min_version(&key, second).await.unwrap();
    assert_eq!([opens(&old).await, opens(&new).await], [Err(WrongState), Ok(())]);
    admin.set_min_version(&key, first).await.unwrap();
    assert_eq!(opens(&old).await, Ok(()));

    cli.ok(&["key", "revoke", "data", "--version", "1", "--reason", "test"]);
    assert_eq!([opens(&old).await, opens(&new).await], [Err(WrongState), Ok(())]);
    let custodian = client(&cluster, "custodian", "auditor", "*").await;
    cli.ok(&["group", "add", "custodians", "custodian"]);
    let waiting = admin.reopen_key(&key, first).await.unwrap_err();
    assert_eq!(opens(&old).await, Err(WrongState));
    approve(&custodian, &waiting).await;
    assert_eq!(opens(&old).await, Ok(()));
}

#[tokio::test]
async fn limits_time_locks_and_approvals_hold_at_the_holders() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli();
    let admin = cluster.cli().library().await;

    let counted = create(cli, "counted", "encrypt", &["--uses", "2"]);
    let ciphertext = admin.encrypt(&counted, b"one", &for_tenant("a")).await.unwrap();
    admin.encrypt(&counted, b"two", &for_tenant("a")).await.unwrap();
    assert_eq!(code(admin.encrypt(&counted, b"three", &for_tenant("a")).await), UsesSpent);
    admin.decrypt(&ciphertext, &tenant("a")).await.unwrap();

    let key = create(cli, "locked", "encrypt", &[]);
    let opens_ms = now_ms() + 3_000;
    let locked = admin.encrypt(&key, b"later", &for_tenant("a").with_not_before(opens_ms)).await.unwrap();
    let mut unlocked = locked.clone();
    unlocked.header.not_before_ms = 0;
    assert_eq!(code(admin.decrypt(&unlocked, &tenant("a")).await), VerificationFailed);
    while let Err(error) = admin.decrypt(&locked, &tenant("a")).await {
        assert_eq!(error.code(), WrongState, "{error}");
        assert!(Duration::from_millis(now_ms().saturating_sub(opens_ms)) < PATIENCE, "it stays locked");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    assert!(now_ms() >= opens_ms);

    let custodian = client(&cluster, "custodian", "auditor", "*").await;
    cli.ok(&["group", "add", "custodians", "custodian"]);
    let master = create(cli, "master", "encrypt", &["--class", "master", "--threshold", "2"]);
    approve(&custodian, &admin.encrypt(&master, b"x", &for_tenant("a")).await.unwrap_err()).await;
    assert_eq!(code(admin.encrypt(&master, b"x", &for_tenant("b")).await), ApprovalNeeded);
    let one = admin.encrypt(&master, b"one", &for_tenant("a")).await.unwrap();
    let other = admin.encrypt(&master, b"other", &for_tenant("a")).await.unwrap();
    let waiting = admin.decrypt(&one, &tenant("a")).await.unwrap_err();
    assert_eq!(admin.decrypt(&one, &tenant("a")).await.unwrap_err().proposal(), waiting.proposal());
    approve(&custodian, &waiting).await;
    assert_eq!(*admin.decrypt(&one, &tenant("a")).await.unwrap().plaintext, b"one");
    assert_eq!(code(admin.decrypt(&other, &tenant("a")).await), ApprovalNeeded);

    let deriving = create(cli, "tokens", "derive", &[]);
    let derive = async || admin.derive(&deriving, "a/b", DeriveOptions::default()).await.unwrap().bytes;
    let derived = derive().await;
    let mac = admin.mac(&deriving, b"message").await.unwrap();
    cli.ok(&["key", "refresh", "tokens"]);
    cluster.kill(1);
    assert_eq!(derive().await, derived);
    admin.verify_mac(&deriving, b"message", &mac).await.unwrap();
    assert_eq!(code(admin.verify_mac(&deriving, b"massage", &mac).await), VerificationFailed);
}

#[test]
fn an_independent_implementation_agrees_with_the_vectors() {
    let sh = Shell::offline();
    if sh.run("/usr/bin/python3 -c 'import cryptography'").code != 0 {
        return skip("interop", "the reference implementation", "python3-cryptography is not installed");
    }
    let script = workspace().join("protocol/tests/vectors/check_evaluation.py");
    sh.run(&format!("/usr/bin/python3 -B '{}'", script.display()))
        .exits(0)
        .prints("10 vectors agree")
        .prints("8 outputs of an envelope agree");
}
