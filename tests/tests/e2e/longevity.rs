//! What was encrypted, derived or stored under a key's first version outlives its rotations, its nodes and its cluster.

use std::fs;
use std::time::Instant;

use serde_json::{Value, json};
use symbolon_client::derivation::DeriveOptions;
use symbolon_client::encryption::{Ciphertext, EncryptOptions, EncryptionContext};
use symbolon_client::secrets::{PutOptions, SecretPath};
use symbolon_client::{Client, Error, Name, now_ms};
use symbolon_protocol::error::ErrorCode::{self, UnknownClient, WrongState};
use symbolon_protocol::id::KeyVersion;
use symbolon_tests::{Background, Cli, Cluster, PATIENCE, Shell, wait_until, workspace};

const FIRST: KeyVersion = KeyVersion::FIRST;
const KEYS: [(&str, &str); 3] = [("secrets", "encrypt"), ("tokens", "derive"), ("inbox", "agree")];

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn path(text: &str) -> SecretPath {
    SecretPath::new(text).unwrap()
}

fn context() -> EncryptionContext {
    [("tenant".to_owned(), "a".to_owned())].into()
}

/// A client of the cluster whose identity is among the shell's files.
async fn app(cli: &Cli, sh: &Shell) -> Client {
    cli.identity(&sh.path("app")).library().await
}

/// Decrypts, derives, verifies a MAC, agrees and reads a secret. Each result must be what `made.json` records.
async fn open(client: &Client, sh: &Shell) -> [Result<(), ErrorCode>; 5] {
    let made: Value = serde_json::from_str(&sh.read("made.json")).unwrap();
    let bytes = |field: &str| hex::decode(made[field].as_str().unwrap()).unwrap();
    let ciphertext = Ciphertext::from_bytes(&bytes("ciphertext")).unwrap();
    let mac = made["mac"].as_str().unwrap();
    let tokens = name("tokens");
    let sender = bytes("sender").try_into().unwrap();
    let results: [Result<(), Error>; 5] = [
        client.decrypt(&ciphertext, &context()).await.map(|opened| assert_eq!(*opened.plaintext, b"plaintext")),
        (client.derive(&tokens, "a/b", DeriveOptions::default().with_version(FIRST)).await)
            .map(|derived| assert_eq!(*derived.bytes, bytes("derived"))),
        client.verify_mac(&tokens, b"message", &mac.parse().unwrap()).await,
        (client.agree(&name("inbox"), FIRST, &[sender]).await)
            .map(|shared| assert_eq!(shared[0].expose()[..], bytes("shared"))),
        client.get_secret(&path("shop/db"), None).await.map(|secret| assert_eq!(*secret.value, b"password")),
    ];
    results.map(|result| result.map_err(|error| error.code()))
}

async fn make(admin: &Client, sh: &Shell) {
    let tokens = name("tokens");
    let inbox = name("inbox");
    let options = EncryptOptions::default().with_context(context());
    let ciphertext = admin.encrypt(&name("secrets"), b"plaintext", &options).await.unwrap();
    // Any public key will do as the sender's.
    let sender = admin.show_key(&inbox).await.unwrap().x25519_public_key(FIRST).unwrap();
    let made = json!({
        "ciphertext": hex::encode(ciphertext.to_bytes()),
        "derived": hex::encode(&*admin.derive(&tokens, "a/b", DeriveOptions::default()).await.unwrap().bytes),
        "mac": admin.mac(&tokens, b"message").await.unwrap().to_string(),
        "sender": hex::encode(sender),
        "shared": hex::encode(admin.agree(&inbox, FIRST, &[sender]).await.unwrap()[0].expose()),
    });
    fs::write(sh.path("made.json"), format!("{made:#}\n")).unwrap();
    admin.put_secret(&path("shop/db"), b"password", &PutOptions::default()).await.unwrap();
    admin.share_secret(&path("shop/db"), &name("app"), now_ms() + 86_400_000).await.unwrap();
}

/// One field of every version of a key.
fn of_versions(cli: &Cli, key: &str, field: &str) -> Vec<Value> {
    cli.json(&["key", "show", key])["versions"].as_array().unwrap().iter().map(|one| one[field].clone()).collect()
}

/// Replaces a node by `nodeID`, which serves clients at `address` until it is dropped.
fn replace(cluster: &mut Cluster, sh: &Shell, (old, id): (usize, usize), address: &str) -> Background {
    let peer = cluster.free_address();
    sh.ok(&format!(
        "symbolond init $STRICT --dir node{id} --name node{id} --zone node{id} --peer {peer} --peer-bind {peer} \
             --client {address} --client-bind {address} >enrolment
         cp $SYMBOLON_GENESIS node{id}/genesis
         symbolon member add enrolment --id {id} --ticket ticket{id}"
    ));
    let node = sh.spawn(&format!("exec symbolond run --config node{id}/symbolond.toml --ticket ticket{id} 2>log{id}"));
    sh.ok(&format!("symbolon member replace node{old} enrolment --id {id} --ticket again"));
    wait_until("Raft to have the new voters", PATIENCE, || {
        sh.ok("symbolon member list -o json").json()["settled"] == true
    });
    cluster.kill(old);
    node
}

/// Starts a cluster, copies the files, and applies `keys.backup` without confirming anything.
pub(crate) fn restore(files: &Shell) -> (Cluster, Shell) {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    let fingerprint = cluster.genesis().cluster_id();
    let applied = sh.ok(&format!(
        "cp -a {}. .
         symbolon restore begin --from keys.backup --out invitation
         for name in alice bob; do
           symbolon restore deal keys.backup --key $name.key --invitation invitation --fingerprint {fingerprint} --out $name.handover
         done
         symbolon restore apply *.handover",
        files.path("").display()
    ));
    let secrets = match cluster.cli().json(&["restore", "status"])["secret_versions"].as_u64().unwrap() {
        1 => "1 version of a secret is restored\n".to_owned(),
        count => format!("{count} versions of secrets are restored\n"),
    };
    applied.prints(&secrets).prints("decrypter on *");
    (cluster, sh)
}

#[tokio::test]
async fn data_outlives_rotation_expiry_revocation_every_node_and_the_cluster() {
    let mut old = Cluster::start(3);
    let addresses = [(); 3].map(|()| old.free_address());
    let cli = old.cli().endpoints(&[&[1, 2, 3].map(|node| old.endpoint(node))[..], &addresses].concat());
    let sh = Shell::new(&cli);
    let admin = old.cli().library().await;
    sh.ok(
        "for name in alice bob; do symbolon custodian new $name; done; symbolon custodian set --threshold 2 *.custodian
           symbolon identity new --file app
           for role in decrypter deriver; do symbolon client add app --public-key app.pub --role $role --key '*'; done
           symbolon group add custodians app",
    );
    for (key, purpose) in KEYS {
        cli.ok(&["key", "create", key, "--purpose", purpose, "--backup", "--max-age", "20s"]);
    }
    make(&admin, &sh).await;

    for (key, _) in KEYS {
        sh.ok(&format!(
            "symbolon key rotate {key}; symbolon key rotate {key}; symbolon key policy {key} --max-age never"
        ));
    }
    wait_until("the old versions to expire", PATIENCE, || KEYS.iter().all(|(key, _)| cli.state(key, 2) == "expired"));
    assert_eq!(open(&app(old.cli(), &sh).await, &sh).await, [Ok(()); 5]);
    cli.ok(&["key", "revoke", "secrets", "--version", "1", "--reason", "test"]);
    admin.await_shares(&admin.refresh_key(&name("secrets"), None, None).await.unwrap(), |_| ()).await.unwrap();
    let key = admin.show_key(&name("secrets")).await.unwrap();
    assert!(key.view.versions.iter().all(|version| version.shares.as_ref().unwrap().epoch.get() > 1));

    // The weakest version counts, although it is revoked.
    cli.ok(&["key", "reshare", "secrets", "--version", "1", "--threshold", "3"]);
    wait_until("status to show the weakest version", PATIENCE, || {
        let worst = &cli.json(&["status"])["keys"][0];
        worst["name"] == "secrets" && worst["version"] == 1 && worst["margin"] == 0
    });
    sh.fails(5, "data would be lost", "symbolon member remove node1 --lost");
    cli.ok(&["key", "reshare", "secrets", "--version", "1", "--threshold", "2"]);

    let nodes = [1, 2, 3].map(|node| replace(&mut old, &sh, (node, node + 3), &addresses[node - 1]));
    let cli = cli.endpoints(&addresses);
    let admin = cli.endpoints(&addresses).library().await;
    let client = app(&cli.endpoints(&addresses), &sh).await;
    assert_eq!(of_versions(&cli, "secrets", "state"), ["revoked", "expired", "active"]);
    assert_eq!(open(&client, &sh).await, [Err(WrongState), Ok(()), Ok(()), Ok(()), Err(WrongState)]);
    let proposal = admin.reopen_key(&name("secrets"), FIRST).await.unwrap_err().proposal().unwrap();
    client.approve(&client.any_proposal(&proposal.to_string()).await.unwrap()).await.unwrap();
    assert_eq!(open(&client, &sh).await, [Ok(()); 5]);

    // Secrets are written for as long as the backup takes.
    let mut backup = sh.spawn("symbolon backup create --out keys.backup");
    let started = Instant::now();
    while backup.succeeded().is_none() && started.elapsed() < PATIENCE {
        admin.put_secret(&path("busy"), b"value", &PutOptions::default()).await.unwrap();
    }
    assert_eq!(backup.succeeded(), Some(true));
    if let Ok(fixture) = std::env::var("SYMBOLON_FREEZE") {
        sh.ok(&format!("set -C; tar -cz --owner 0 --group 0 keys.backup alice.key bob.key app made.json >'{fixture}'"));
    }
    drop((nodes, old));

    let (new, sh) = restore(&sh);
    let admin = new.cli().library().await;
    let client = app(new.cli(), &sh).await;
    assert_eq!(open(&admin, &sh).await, [Err(WrongState); 5]);
    assert_eq!(open(&client, &sh).await, [Err(UnknownClient); 5]);
    sh.ok("symbolon restore confirm --all").prints("3 keys and 1 client\n");
    wait_until("every version to be refreshed", PATIENCE, || {
        KEYS.iter().flat_map(|(key, _)| of_versions(new.cli(), key, "epoch")).all(|epoch| epoch.as_u64() > Some(1))
    });
    assert_eq!(open(&client, &sh).await, [Ok(()); 5]);
}

#[tokio::test]
async fn the_frozen_backup_of_data_keys_opens_what_they_protected() {
    let files = Shell::offline();
    files.ok(&format!("tar -xzf {}", workspace().join("tests/fixtures/backup-data-v1.tar.gz").display()));
    let (cluster, sh) = restore(&files);
    sh.ok("symbolon restore confirm --all");
    assert_eq!(open(&cluster.cli().library().await, &sh).await, [Ok(()); 5]);
    sh.ok(&format!(
        "tar -xzf {}
         symbolon decrypt report.age --context tenant=a | cmp - plain
         symbolon decrypt armored.age | cmp - plain
         symbolon decrypt stock.age --key inbox | cmp - plain
         symbolon datakey unwrap data.key | cmp - data.plain
         symbolon datakey open for-device --private-key device | cmp - data.plain",
        workspace().join("tests/fixtures/encrypted-v1.tar.gz").display()
    ));
    // Its share of the secret has run out.
    assert_eq!(open(&app(cluster.cli(), &sh).await, &sh).await[..4], [Ok(()); 4]);
}
