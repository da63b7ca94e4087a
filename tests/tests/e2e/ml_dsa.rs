//! Threshold ML-DSA on real processes. aws-lc verifies the signatures.

use std::collections::BTreeSet;
use std::fs;

use aws_lc_rs::signature::{ML_DSA_44, ML_DSA_65, ML_DSA_87, UnparsedPublicKey};
use serde_json::{Value, json};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::request::{Action, SignedRequest};
use symbolon_protocol::suite::MlDsaContext;
use symbolon_tests::{Cluster, PATIENCE, Raw, Shell, body, hurt, memory, sign_body, stopped, wait_until, workspace};

use crate::backup::{deal, deal_directory, successor, with_custodians};
use crate::backup_service::{ONCE, restore};
use crate::membership::{Newcomer, join};
use crate::rsa_generation::key_id;
use crate::suites::let_ann_approve;

const ENABLE: &str = "symbolon cluster settings --enable ml-dsa";
const NEVER_REFRESHED: &str = "never refreshed: whoever gets";

fn create(sh: &Shell, key: &str, options: &str) {
    sh.ok(&format!("symbolon key create {key} {options}")).says(NEVER_REFRESHED);
    sh.ok(&format!("symbolon key export-public {key} --format raw --out {key}.public"));
}

/// Waits for a signature, which must verify under the public key that was exported when the key was made.
fn assert_signs(sh: &Shell, key: &str) {
    let sign = format!("date >message; symbolon sign {key} message --format raw --out - >signature");
    wait_until("a signature", PATIENCE, || sh.run(&sign).code == 0);
    let [public, message, signature] =
        [&format!("{key}.public"), "message", "signature"].map(|file| fs::read(sh.path(file)).unwrap());
    let algorithm = match public.len() {
        1312 => &ML_DSA_44,
        1952 => &ML_DSA_65,
        _ => &ML_DSA_87,
    };
    UnparsedPublicKey::new(algorithm, public).verify(&message, &signature).unwrap();
}

fn first_version(sh: &Shell, key: &str) -> Value {
    sh.ok(&format!("symbolon key show {key} -o json")).json()["versions"][0].clone()
}

#[test]
fn a_key_needs_the_setting_and_a_shape_and_is_never_refreshed() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    let make = "symbolon key create k --suite ml-dsa-44";
    sh.run(make).exits(5).says("--enable ml-dsa").says("only an administrator changes settings");
    sh.ok(r#"symbolon config show >cluster.toml; printf '[keys.filed]\nsuite = "ml-dsa-44"\nbackup = false\n' >>cluster.toml"#);
    sh.fails(2, "the setting `ml-dsa`", "symbolon config plan cluster.toml");
    sh.ok(ENABLE);
    sh.fails(2, "2 of 3 or 3 of 5", &format!("{make} --threshold 3"));
    sh.fails(2, "2 of 3 or 3 of 5", &format!("{make} --roster node1,node2"));
    sh.fails(2, "refresh", &format!("{make} --refresh-every 1d"));

    create(&sh, "k", "--suite ml-dsa-44 --class signing");
    assert_signs(&sh, "k");
    sh.ok("symbolon key show k").prints(NEVER_REFRESHED);
    sh.fails(2, "symbolon key rotate k", "symbolon key refresh k");
    sh.fails(2, "refresh", "symbolon key policy k --refresh-every 1d");
    sh.fails(2, "threshold", "symbolon key reshare k --threshold 3");
    sh.ok("symbolon key reshare k --roster node1,node2,node3; symbolon doctor -o json")
        .prints("every key has a refresh interval");
    sh.ok("symbolon identity new --file ann; symbolon client add ann --public-key ann.pub --role auditor --key none");
    sh.ok("symbolon ceremony plan root --class signing --suite ml-dsa-44 --participant admin=node1 --participant ann=node2,node3")
        .says(NEVER_REFRESHED);
    sh.ok(r#"symbolon config show >cluster.toml; printf '[keys.filed]\nsuite = "ml-dsa-44"\nbackup = false\n' >>cluster.toml
        symbolon config apply cluster.toml; symbolon config plan cluster.toml"#);

    sh.ok("symbolon key policy filed --rotate-every 1y; symbolon cluster settings --disable ml-dsa");
    sh.fails(5, "--enable ml-dsa", "symbolon key rotate k");
    sh.fails(2, "the setting `ml-dsa` is off", "symbolon key schedule k rotate --at 30d");
    sh.fails(2, "the setting `ml-dsa` is off", "symbolon key policy k --rotate-every 1y");
    sh.run("symbolon key rotate --all --dry-run").exits(4).prints("the setting `ml-dsa` is off");
    let stopped = "key `filed`: automatic rotation has stopped: the setting `ml-dsa` is off";
    wait_until("the cause", PATIENCE, || sh.run("symbolon doctor 2>&1 || true").text().contains(stopped));
    assert_signs(&sh, "k");
}

#[test]
fn a_tenant_confines_a_key_and_a_pending_deletion_stops_it() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok(&format!(
        "{ENABLE}; symbolon tenant add acme; symbolon tenant add other
        for tenant in acme other; do
          symbolon identity new --file $tenant.id
          symbolon client add $tenant-app --public-key $tenant.id.pub --tenant $tenant --role key-admin,signer,digest-signer --key '*'
        done
        symbolon --identity acme.id key create acme/k --suite ml-dsa-44; echo hello >message"
    ));
    let sign = "sign acme/k message --out message.sig";
    for form in ["", "--prehash"] {
        sh.run(&format!("symbolon --identity other.id {sign} {form}")).exits(3);
    }
    sh.ok(&format!(
        "symbolon --identity acme.id {sign}; symbolon --identity acme.id key delete acme/k --confirm acme/k"
    ));
    for form in ["", "--prehash"] {
        sh.run(&format!("symbolon --identity acme.id {sign} {form}")).exits(5);
    }
    sh.ok("symbolon --identity acme.id key undelete acme/k --resume");
    sh.ok(&format!("symbolon --identity acme.id {sign}; symbolon verify acme/k message message.sig"));
}

#[test]
fn nodes_refuse_an_earlier_release_the_key_and_another_suite_a_context() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok(&format!("{ENABLE}; symbolon key create k --suite ml-dsa-44; symbolon key create curve"));
    let administrator = cluster.administrator();
    let mut body_with_context = sign_body(cluster.genesis(), &administrator, key_id(&sh, "curve"), b"message");
    body_with_context.context.insert(MlDsaContext::ATTRIBUTE.to_owned(), "63".to_owned());
    let request = SignedRequest::sign(&body_with_context, &administrator);
    let refusal = Raw::connect(cluster.genesis(), &cluster.endpoint(1)).sign(&request, &[b"message"]).unwrap_err();
    assert!(refusal.message.contains("only an ML-DSA signature has a context"), "{refusal}");

    let show = Action::ShowKey { name: "k".parse().unwrap() };
    for (state_version, answer) in [(2, Err(ErrorCode::Unsupported)), (4, Err(ErrorCode::Unsupported)), (5, Ok(()))] {
        let mut client = Raw::connect(cluster.genesis(), &cluster.endpoint(1)).knowing(state_version);
        wait_until("the answer", PATIENCE, || {
            let request = SignedRequest::sign(&body(cluster.genesis(), &administrator, show.clone()), &administrator);
            client.show_key(&request).map(drop).map_err(|refusal| refusal.code) == answer
        });
    }
}

#[test]
fn a_large_file_is_signed_under_the_version_in_its_digest_and_damaged_files_are_named() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok(&format!("{ENABLE}; head -c 3M /dev/urandom >large; echo small >small"));
    create(&sh, "k", "--suite ml-dsa-44");
    sh.fails(2, "--prehash", "symbolon sign k large");
    sh.ok("symbolon sign k large small --prehash --format raw");
    for file in ["large", "small"] {
        let [public, message, signature] =
            ["k.public", file, &format!("{file}.sig")].map(|file| fs::read(sh.path(file)).unwrap());
        UnparsedPublicKey::new(&ML_DSA_44, public).verify(&message, &signature).unwrap();
    }

    sh.ok("symbolon sign k - --prehash --ml-dsa-context c --out first.sig <large; head -c 64 /dev/urandom >mu");
    sh.ok("symbolon key rotate --all --dry-run").says("if key `k` is an X.509 CA: its version stops signing CRLs");
    sh.ok("symbolon key rotate k; symbolon key export-public k --version 1 --out first.pem");
    sh.ok("symbolon verify k - first.sig --ml-dsa-context c <large").prints("version 1");
    sh.ok("symbolon verify k large first.sig --ml-dsa-context c --public-key first.pem");
    sh.fails(6, "--ml-dsa-context", "symbolon verify k large first.sig");
    sh.fails(2, "--version", "symbolon sign k mu --digest");
    sh.run("symbolon sign k mu --digest --version 1").exits(5);
    sh.run("symbolon sign k large --prehash --version 1").exits(5);
    sh.fails(2, "μ, and not SHA-2", "sha512sum large | symbolon sign k - --digest --version 2");
    sh.ok("symbolon sign k large --prehash --out second.sig; symbolon verify k large second.sig").prints("version 2");
    // The pipe is full until `sign` has read the key, which is then rotated.
    sh.run("{ cat large; symbolon key rotate k >/dev/null; } | symbolon sign k - --prehash").exits(5);

    let offline = "symbolon verify k large large.sig --public-key";
    sh.ok(&format!("od -An -v -tx1 k.public >k.hex; {offline} k.hex; {offline} k.public"));
    sh.fails(2, "of ml-dsa-44, and not of ml-dsa-65", &format!("{offline} k.hex --suite ml-dsa-65"));
    sh.fails(2, "it has 32 bytes", &format!("head -n 2 k.hex >short.hex; {offline} short.hex --suite ml-dsa-44"));
    sh.fails(2, "has 63 bytes", "head -c 63 mu | symbolon sign k - --digest --version 3");
    sh.fails(6, "ML-DSA 2420", "head -c 2000 large.sig >short.sig; symbolon verify k large short.sig");
    sh.fails(6, "of ml-dsa-44 have 2420", "head -c 3309 /dev/urandom >other.sig; symbolon verify k large other.sig");
    sh.fails(
        2,
        "key export-public",
        "sed 3d first.pem >short.pem; symbolon verify k large large.sig --public-key short.pem",
    );
}

#[test]
fn a_context_or_a_digest_is_signed_only_as_asked_and_as_allowed() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok(&format!("{ENABLE}; symbolon audit init; symbolon key create curve; echo hello >message"));
    create(&sh, "k", "--suite ml-dsa-65");
    let longest = "c".repeat(255);
    sh.ok(&format!(
        "symbolon sign k message --ml-dsa-context {longest} --out message.sig; symbolon key export-public k --out k.pem"
    ));
    for verify in ["symbolon verify k message message.sig", "symbolon verify k message message.sig --public-key k.pem"]
    {
        sh.ok(&format!("{verify} --ml-dsa-context-hex {}", hex::encode(&longest)));
        sh.run(verify).exits(6);
        sh.run(&format!("{verify} --ml-dsa-context other")).exits(6);
    }
    sh.fails(2, "255", &format!("symbolon sign k message --ml-dsa-context c{longest}"));
    sh.fails(2, "only an ML-DSA signature has a context", "symbolon sign curve message --ml-dsa-context c");
    sh.ok("symbolon audit search --key k -o json").prints(&hex::encode(&longest));

    sh.ok("symbolon identity new --file app; symbolon client add app --public-key app.pub --role signer --key k
        head -c 64 /dev/urandom >mu; symbolon sign k mu --digest --version 1 --out mu.sig; symbolon verify k mu mu.sig --digest");
    sh.run("symbolon --identity app sign k mu --digest --version 1").exits(3);
    sh.run("symbolon --identity app sign k message --prehash").exits(3);
    sh.ok("symbolon identity new --file hasher; symbolon client add hasher --public-key hasher.pub --role digest-signer --key '*'
        symbolon --identity hasher sign k message --prehash --out - | symbolon verify k message -");
    sh.run("symbolon --identity hasher sign curve message").exits(3);
    sh.fails(2, "μ, and not SHA-2", "sha256sum message | symbolon sign k - --digest");

    create(&sh, "tokens", "--suite ml-dsa-44 --payload jws --issuer i --audience a --max-validity 15m --uses 2");
    sh.run("symbolon sign tokens message").exits(3);
    sh.run("symbolon sign tokens message --prehash").exits(3);
    sh.ok("symbolon jwt sign tokens --subject s; symbolon jwt sign tokens --subject s");
    sh.fails(5, "limit of 2 uses", "symbolon jwt sign tokens --subject s");

    let_ann_approve(&sh, &["sign"]);
    let sign = "symbolon sign k message --out - -o json --ml-dsa-context";
    let proposal = sh.run(&format!("{sign} approved")).exits(5).error()["details"]["proposal"].clone();
    sh.ok(&format!("symbolon --identity ann approval approve {proposal}"));
    sh.run(&format!("{sign} other")).exits(5);
    sh.ok(&format!("{sign} approved; symbolon audit verify --cluster; symbolon key revoke k --reason test"));
    sh.run(&format!("{sign} approved")).exits(5).says("revoked");
}

#[test]
fn a_key_migrates_to_ml_dsa() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok(&format!("{ENABLE}; symbolon key create old; symbolon key export-public old --out old.pem"));
    sh.ok("symbolon report algorithms").prints("--suite ml-dsa-65");
    sh.ok("symbolon key migrate old --suite ml-dsa-87 --name new --out migration.json").says(NEVER_REFRESHED);
    sh.ok("symbolon key verify-migration migration.json --public-key old.pem >new.pem
        symbolon key export-public new | cmp - new.pem; symbolon key export-public new --format raw --out new.public");
    assert_signs(&sh, "new");
    sh.ok("symbolon report algorithms --cbom cbom.json; cat cbom.json").prints("ML-DSA-87");
    sh.ok("symbolon key migrate new --suite ed25519 --name back");
    let policy = |key| sh.ok(&format!("symbolon key show {key} -o json")).json()["policy"].clone();
    assert!(policy("back") == policy("old") && policy("new") != policy("old"));
}

#[tokio::test]
async fn any_three_of_five_strict_nodes_sign_and_each_has_only_its_own_pieces() {
    let mut cluster = Cluster::start_with(5, &["--strict"]);
    let sh = Shell::new(cluster.cli());
    sh.ok(ENABLE);
    for level in [44, 65, 87] {
        create(&sh, &format!("k{level}"), &format!("--suite ml-dsa-{level}"));
        assert_signs(&sh, &format!("k{level}"));
    }
    sh.ok("symbolon key create root --suite ml-dsa-44 --class master").says("shared 2 of 3").says("--threshold 3");
    sh.ok(r#"symbolon config show >cluster.toml
        for class in master signing; do printf '[keys.%s]\nsuite = "ml-dsa-44"\nclass = "%s"\nbackup = false\n' $class $class; done >>cluster.toml"#);
    sh.run("symbolon config plan cluster.toml").exits(5).prints("# shared 2 of 3").prints("# shared 3 of 5");
    sh.ok("symbolon config apply cluster.toml; symbolon config plan cluster.toml");
    let holders = |key| first_version(&sh, key)["holders"].as_array().unwrap().len();
    assert_eq!(["root", "master", "signing"].map(holders), [3, 3, 5]);
    (1..=2).for_each(|node| cluster.stop(node));
    assert_signs(&sh, "k44");
    sh.fails(4, "node1", "symbolon key rotate k44 --allow-degraded --roster node1,node2,node3,node4,node5");
    (1..=2).for_each(|node| cluster.start_node(node));
    cluster.wait_ready();
    assert_signs(&sh, "k44");

    let key = cluster.cli().library().await.show_key(&"k44".parse().unwrap()).await.unwrap();
    let core = &key.any_current().unwrap().core;
    assert_eq!((core.threshold.get(), core.holders.len()), (3, 5));
    let has_memory = memory::dump_all(&cluster, &sh.path(""));
    cluster.kill_all();
    let own = [1, 2, 3, 4, 5].map(|node| {
        let share = stopped::share(&cluster.config(node.into()), core).unwrap();
        BTreeSet::from_iter(share.prf_keys(core, NodeId::new(node).unwrap()).unwrap().iter().copied())
    });
    let all = BTreeSet::from_iter(own.iter().flatten().copied());
    let found_in = |file| {
        let bytes = fs::read(file).unwrap();
        BTreeSet::from_iter(all.iter().copied().filter(|seed| memchr::memmem::find(&bytes, seed).is_some()))
    };
    for (node, own) in (1..).zip(own) {
        assert_eq!((own.len(), all.len()), (6, 10));
        let files = hurt::files(&cluster.node_directory(node).join("store"), "", "");
        assert!(files.into_iter().all(|file| found_in(file).is_empty()), "the store of node {node}");
        if has_memory {
            let dump = sh.path(&node.to_string());
            let memory = fs::read(&dump).unwrap();
            assert!(memchr::memmem::find(&memory, &core.public_key).is_some(), "the dump of node {node} lacks the key");
            assert!(found_in(dump).is_subset(&own), "node {node} has another seat's piece in memory");
            assert!(!has_short_polynomial(&memory), "node {node} has an expanded piece in memory");
        }
    }
    let planted = Vec::from_iter((0..256_i32).flat_map(|index| (index % 5 - 2).to_ne_bytes()));
    assert!(has_short_polynomial(&planted));
}

/// Whether memory has 256 small coefficients in a row, with many of each sign: those of a piece, a sum of pieces, or its
/// product with a challenge. A challenge itself has at most 60 that are not zero.
fn has_short_polynomial(memory: &[u8]) -> bool {
    const Q: i32 = 8_380_417;
    let centred = |word: &[u8; 4]| match i32::from_ne_bytes(*word) {
        residue if (Q / 2..Q).contains(&residue) => residue - Q,
        value => value,
    };
    let is_balanced = |run: &[[u8; 4]]| {
        let count =
            |values: [i32; 2]| run.iter().filter(|word| (values[0]..=values[1]).contains(&centred(word))).count();
        count([-200, -2]).min(count([2, 200])) >= 20 && count([-200, -1]).min(count([1, 200])) >= 64
    };
    memory
        .as_chunks()
        .0
        .split(|word| centred(word).unsigned_abs() > 200)
        .any(|run| run.len() >= 240 && is_balanced(run))
}

#[test]
fn a_replacement_takes_the_seat_and_a_lost_one_is_counted() {
    let mut cluster = Cluster::start(4);
    let sh = Shell::new(cluster.cli());
    sh.ok(ENABLE);
    create(&sh, "k", "--suite ml-dsa-44 --roster node1,node2,node3");
    sh.ok(r#"symbolon config show >cluster.toml; printf '[keys.filed]\nsuite = "ml-dsa-44"\nthreshold = 2\nbackup = false\n' >>cluster.toml"#);
    sh.run("symbolon config plan cluster.toml").exits(5).prints("filed");
    sh.ok("symbolon key reshare k --roster node4,node2,node3");
    sh.fails(2, "have had the same one", "symbolon key reshare k --roster node4,node1,node3");
    sh.ok("symbolon key show k").prints("formerly held by node1");

    cluster.stop(2);
    cluster.wait_ready();
    assert_signs(&sh, "k");
    let mut newcomer = Newcomer::init(&cluster, "node5");
    join(&cluster, &mut newcomer, "5");
    sh.ok(&format!("symbolon member replace node2 '{}' --id 5 --ticket ticket --lost", newcomer.line));
    wait_until("the new holder", PATIENCE, || first_version(&sh, "k")["holders"] == json!(["node4", "node5", "node3"]));
    cluster.stop(3);
    assert_signs(&sh, "k");
    cluster.start_node(3);

    let shown =
        sh.ok("symbolon key show k").prints("with the lost seats of node2, an attacker needs only 1 holder").text();
    assert!(!shown.contains("is closed"), "{shown}");
    sh.ok("symbolon member list").says("ML-DSA keys stay a risk");
    let is_reported = || sh.run("symbolon status -o json || true").text().contains("ml_dsa_seats_lost");
    wait_until("the report of the lost seat", PATIENCE, is_reported);
    wait_until("a rotation", PATIENCE, || sh.run("symbolon key rotate --all --exposed").code == 0);
    let check = "symbolon report algorithms --check";
    sh.run(check).exits(5).prints("that have lost a seat");
    assert!(is_reported(), "verifiers still trust the first version");
    sh.ok("symbolon key show k").prints("1 holder; revoke this version");
    sh.ok(&format!("symbolon key revoke k --version 1 --reason lost; {check}"));
    assert!(!sh.ok("symbolon key show k").text().contains("1 holder;"));
    wait_until("the end of the report", PATIENCE, || !is_reported());
}

#[test]
fn a_backup_takes_every_holder_and_no_restore_merges_seats() {
    let old = Cluster::start(5);
    let sh = with_custodians(&old);
    sh.ok(ENABLE);
    create(&sh, "k", "--suite ml-dsa-65 --backup");
    let shortfall = "key `k` was dealt by 4 of its holders, and it has seats, so all 5 must";
    sh.fails(4, shortfall, "symbolon backup create --without node1 --out short.backup");
    sh.ok("symbolon backup create --out keys.backup");

    let (new, sh) = successor(old, &sh, 3);
    let dealt = format!("{} --merge-seats; {} --merge-seats", deal(&new, "alice"), deal(&new, "carol"));
    sh.ok("symbolon restore begin --from keys.backup --roster node1,node2 --out invitation");
    sh.fails(4, "of its 5 seats filled", &dealt);
    sh.ok(&format!(
        "rm invitation; symbolon restore begin --from keys.backup --out invitation; {dealt}
        symbolon restore apply *.handover; symbolon restore confirm --all"
    ));
    assert_signs(&sh, "k");
    sh.ok("symbolon key show k").prints("whoever gets 3 seats").prints("the disks of the earlier cluster");
    sh.run("symbolon key rotate --all --exposed").prints("--roster and --threshold");
    sh.fails(2, "not shared 2 of 3 or 3 of 5", "symbolon key schedule k rotate --at 30d");
    sh.ok("symbolon key rotate k --roster node1,node2,node3 --threshold 2");
}

#[test]
fn a_frozen_key_is_restored_from_a_file_from_disks_and_then_from_a_folder() {
    let finish = |sh: &Shell, apply: &str| {
        sh.ok(&format!("{apply}; symbolon restore confirm --all"));
        assert_eq!(sh.ok("head -qn 1 *.handover | sort -u").text(), "symbolon restore handover v3");
        assert_signs(sh, "frozen");
        sh.ok("symbolon verify frozen frozen.message frozen.sig --ml-dsa-context frozen; rm invitation *.handover");
    };
    let first = Cluster::start(3);
    let sh = Shell::new(first.cli());
    let fixture = workspace().join("tests/fixtures/ml-dsa-v1.tar.gz");
    sh.ok(&format!("tar -xf {}; symbolon restore begin --from keys.backup --out invitation", fixture.display()));
    finish(&sh, &format!("{}; {}; symbolon restore apply *.handover", deal(&first, "alice"), deal(&first, "bob")));

    let (second, sh) = successor(first, &sh, 3);
    sh.ok("symbolon restore begin --from old.genesis --out invitation");
    sh.ok(&["node1", "node2"].map(|directory| deal_directory(&second, directory)).join("\n"));
    finish(&sh, "symbolon restore apply *.handover");
    sh.ok("symbolon identity new --file job; symbolon client add job --public-key job.pub --role backup");
    wait_until("a complete folder", PATIENCE, || sh.run(ONCE).code == 0);

    let (third, sh) = successor(second, &sh, 3);
    finish(&sh, &restore(&third, "alice bob", ""));
}
