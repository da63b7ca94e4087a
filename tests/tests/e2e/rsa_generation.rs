//! RSA keys that the nodes generate: under crashes, in memory and on disk, and through backups.

use std::fs;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;

use serde_json::{Value, json};
use symbolon_protocol::backup::BackupFile;
use symbolon_protocol::backup::file::File as _;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{KeyId, KeyVersion, Name};
use symbolon_protocol::internal::rsa_generation::{GenerationStatus, RsaProgress};
use symbolon_protocol::request::{Action, Command, KeyCommand, RequestBody, SignedRequest};
use symbolon_protocol::schema::private;
use symbolon_protocol::state::view::KeyView;
use symbolon_protocol::wire::{decode, encode};
use symbolon_tests::{
    Cluster, PATIENCE, Random, Raw, Shell, body, eventually, memory, say, sign_body, stopped, wait_until, workspace,
};

use crate::backup::{deal, deal_directory, successor, with_custodians};
use crate::backup_service::{ONCE, files, restore};
use crate::degraded::wait_healed;
use crate::suites::let_ann_approve;

/// One search in 20 takes three times the mean, and other tests run meanwhile.
const GENERATION: Duration = Duration::from_mins(15);
const CREATE: &str = "symbolon key create ca --suite rsa --bits 2048 --no-wait";
const APPLY: &str = "symbolon restore apply *.handover; symbolon restore confirm --all";

fn shown(sh: &Shell, key: &str) -> Value {
    sh.ok(&format!("symbolon key show {key} -o json")).json()
}

pub(crate) fn key_id(sh: &Shell, key: &str) -> KeyId {
    shown(sh, key)["id"].as_str().unwrap().parse().unwrap()
}

/// Waits until the first version of `ca` is no longer pending, and returns it.
fn decided(sh: &Shell) -> Value {
    eventually("the end of the generation", GENERATION, || {
        let run = sh.run("symbolon key show ca -o json");
        (run.code == 0).then(|| run.json()["versions"][0].clone()).filter(|version| version["state"] != "pending")
    })
}

/// Asks the first node about the generation of `ca`.
struct Watcher {
    raw: Raw,
    key: KeyId,
}

impl Watcher {
    fn new(cluster: &Cluster, sh: &Shell) -> Self {
        Self { raw: Raw::connect(cluster.genesis(), &cluster.endpoint(1)), key: key_id(sh, "ca") }
    }

    /// Waits until the progress meets a condition. `None` if the generation ends first.
    fn until(&mut self, cluster: &Cluster, is_reached: impl Fn(&RsaProgress) -> bool) -> Option<RsaProgress> {
        let administrator = cluster.administrator();
        eventually("the generation to advance", GENERATION, || {
            let status = encode(&body(cluster.genesis(), &administrator, Action::Status));
            let mut body: RequestBody<Command> = decode(&status).unwrap();
            body.action = KeyCommand::ShowGeneration(KeyVersion::FIRST).into();
            body.key = Some(self.key);
            let answer = self.raw.query(&SignedRequest::sign_command(&body, &administrator)).ok()?.answer;
            match decode(&answer).unwrap() {
                GenerationStatus::Running(generation) => generation.progress.filter(&is_reached).map(Some),
                _ => Some(None),
            }
        })
    }
}

/// OpenSSL verifies a new signature under the key's first exported public key.
fn wait_until_it_signs(sh: &Shell) {
    let script = "test -s ca.pem || symbolon key export-public ca --out ca.pem
        echo message >message; symbolon sign ca message --format raw --out signature
        openssl dgst -sha256 -verify ca.pem -signature signature message";
    wait_until("a signature", PATIENCE, || sh.run(script).code == 0);
}

/// Writes `keys.backup`, and returns the sharing of the one version in it.
fn back_up(sh: &Shell) -> CertificateCore {
    let create = "rm -f keys.backup; symbolon backup create --out keys.backup";
    wait_until("a backup", PATIENCE, || sh.run(create).code == 0);
    let file = BackupFile::from_file(&fs::read(sh.path("keys.backup")).unwrap()).unwrap();
    file.contents().parts[0].certificate.core.clone()
}

/// Takes N and the shares at the positions 1 and 2. Prints bits 512 to 575 of N, and then of each number that would
/// factor it.
const FACTOR: &str = r#"import math, sys
n = int(sys.argv[1], 16)
first, second = (int.from_bytes(bytes.fromhex(share)[1:], "big", signed=True) for share in sys.argv[2:])
scaled = 2 * first - second
d = scaled // (2 * math.factorial(15)) ** 3
multiple = abs(65537 * d - 1)
phi = multiple // (multiple // n + 1)
total = n + 1 - phi
p = (total + math.isqrt(total * total - 4 * n)) // 2
q = total - p
assert p * q == n and all(prime.bit_length() == 1024 and pow(3, prime - 1, prime) == 1 for prime in (p, q))
for number in n, p, q, d, scaled, phi, phi // 4, total, total // 4, d % (p - 1), d % (q - 1):
    print(f"{abs(number) >> 512 & 2**64 - 1:016x}")"#;

/// Factors the key with two stopped nodes' shares, and searches files for one limb of each secret. That finds a number
/// at any alignment, in either byte order, and in any order of limbs. N is the control: the files `with_modulus` must
/// have it.
fn assert_no_secret(
    cluster: &Cluster,
    sh: &Shell,
    core: &CertificateCore,
    with_modulus: &[PathBuf],
    others: &[PathBuf],
) {
    let share = |node| hex::encode(stopped::share(&cluster.config(node), core).unwrap().to_bytes());
    let modulus = hex::encode(core.verifying_key().unwrap().as_bytes());
    let limbs = sh.ok(&format!("python3 - {modulus} {} {} <<'END'\n{FACTOR}\nEND", share(1), share(2))).text();
    let limbs = Vec::from_iter(limbs.lines().map(|line| u64::from_str_radix(line, 16).unwrap()));
    let (control, secrets) = limbs.split_first().unwrap();
    assert_eq!(secrets.len(), 10);
    for path in with_modulus.iter().chain(others) {
        let content = fs::read(path).unwrap();
        let has = |limb: &u64| {
            let forms = [limb.to_be_bytes().into(), limb.to_le_bytes().into(), format!("{limb:016x}").into_bytes()];
            forms.iter().any(|form| memchr::memmem::find(&content, form).is_some())
        };
        assert_eq!(secrets.iter().position(has), None, "{}", path.display());
        assert!(has(control) || others.contains(path), "{}", path.display());
    }
}

/// The files with each node's memory. None if it cannot be read.
fn dump(cluster: &Cluster, sh: &Shell, moment: &str) -> Vec<PathBuf> {
    let directory = sh.path(moment);
    fs::create_dir(&directory).unwrap();
    let is_dumped = memory::dump_all(cluster, &directory);
    (1..=cluster.count()).filter(|_| is_dumped).map(|node| directory.join(node.to_string())).collect()
}

/// A stopped node has one sealed share of the key, and otherwise only its votes, which have no room for a seed beside
/// the digest that they name.
fn assert_only_share_and_votes(cluster: &Cluster, node: usize, core: &CertificateCore) {
    let mut rows = stopped::private_rows(&cluster.config(node));
    let names_key = |bytes: &[u8]| memchr::memmem::find(bytes, core.key.as_bytes()).is_some();
    rows.retain(|row, value| names_key(row) || names_key(value));
    assert!(rows.remove(&private::share(&core.key, core.version, core.epoch)).is_some());
    for (row, value) in rows {
        let is_vote = row.starts_with(private::READY_VOTES) || row.starts_with(private::ACTIVATED_VOTES);
        assert!(is_vote && value.len() < 64, "node {node}: {}", hex::encode(row));
    }
}

#[test]
fn a_key_survives_a_crash_is_never_whole_and_is_refreshed_healed_and_restored() {
    let mut cluster = Cluster::start(3);
    let sh = with_custodians(&cluster);
    sh.ok(&format!("{CREATE} --backup"));
    let mut watcher = Watcher::new(&cluster, &sh);
    let searching = watcher.until(&cluster, |progress| progress.candidates > 0).filter(|progress| !progress.is_found);
    cluster.kill(3);
    cluster.start_node(3);
    cluster.wait_ready();

    let mut during = dump(&cluster, &sh, "search");
    for moment in ["found", "tested", "shared"] {
        if watcher.until(&cluster, |progress| progress.is_found).is_some() {
            during.extend(dump(&cluster, &sh, moment));
        }
    }
    let version = decided(&sh);
    assert_eq!((&version["state"], &version["origin"]), (&json!("active"), &json!("generated")), "{version}");
    assert!(searching.is_none() || version["failed_attempts"].to_string().contains("restarted"), "{version}");
    let mut after = dump(&cluster, &sh, "done");
    say(&format!("{} copies of a node's memory are from before the end of the generation", during.len()));

    let core = back_up(&sh);
    (1..=3).for_each(|node| cluster.stop(node));
    sh.ok(&format!("tar -cf disks -C {} node1 node2 node3", cluster.root().display()));
    after.push(sh.path("disks"));
    assert_no_secret(&cluster, &sh, &core, &after, &during);
    (1..=3).for_each(|node| assert_only_share_and_votes(&cluster, node, &core));
    sh.ok("rm -rf disks search found tested shared done");

    (1..=2).for_each(|node| cluster.start_node(node));
    wait_until_it_signs(&sh);
    wait_until("a refresh", PATIENCE, || sh.run("symbolon key refresh ca --allow-degraded").code == 0);
    cluster.rejoin(3);
    wait_healed(cluster.cli(), "ca");
    let healed = back_up(&sh);
    assert!(healed.epoch > core.epoch && healed.rsa_generation_threshold() == Some(core.threshold));

    let (new, sh) = successor(cluster, &sh, 3);
    sh.ok("symbolon restore begin --from keys.backup --out invitation");
    sh.ok(&["alice", "bob"].map(|custodian| deal(&new, custodian)).join("\n"));
    sh.ok(APPLY);
    wait_until_it_signs(&sh);
}

/// Unpacks the fixture, and deals from its backup file or from its nodes' directories. Its key `generated` was never
/// whole, and `rotated` has an imported and a generated version.
fn dealt_from_fixture(cluster: &Cluster, source: &str) -> Shell {
    let sh = Shell::new(cluster.cli());
    let fixture = workspace().join("tests/fixtures/rsa-v2.tar.gz");
    sh.ok(&format!("tar -xf {}; symbolon restore begin --from {source} --out invitation", fixture.display()));
    let commands = match source {
        "keys.backup" => ["alice", "bob"].map(|custodian| deal(cluster, custodian)),
        _ => ["node1", "node2"].map(|directory| deal_directory(cluster, directory)),
    };
    sh.ok(&commands.join("\n"));
    sh
}

fn assert_restored(sh: &Shell) {
    let first_lines = sh.ok("head -qn 1 *.handover").text();
    assert_eq!(Vec::from_iter(first_lines.lines()), ["symbolon restore handover v3"; 2]);
    for key in ["generated", "rotated"] {
        let signs = format!("symbolon sign {key} message --format raw --out signature; cmp signature {key}.expected");
        wait_until("the frozen signature", PATIENCE, || sh.run(&signs).code == 0);
    }
    let origins = [0, 1].map(|position| shown(sh, "rotated")["versions"][position]["origin"].clone());
    assert_eq!(origins, ["imported", "generated"]);
}

#[test]
fn frozen_generated_versions_are_restored_from_disks_and_then_from_a_folder() {
    let old = Cluster::start(3);
    let sh = dealt_from_fixture(&old, "old.genesis");
    sh.ok(APPLY);
    assert_restored(&sh);
    sh.ok("rm invitation *.handover; symbolon identity new --file job
           symbolon client add job --public-key job.pub --role backup");
    wait_until("a complete folder", PATIENCE, || sh.run(ONCE).code == 0);
    let formats = files(&sh, "dealings").into_iter().map(|path| sh.ok(&format!("head -n 1 {}", path.display())).text());
    let mut formats = Vec::from_iter(formats);
    formats.sort();
    assert_eq!(formats, ["v1", "v3", "v3"].map(|format| format!("symbolon backup dealings {format}")));

    let (new, sh) = successor(old, &sh, 3);
    sh.ok(&format!("{}; symbolon restore confirm --all", restore(&new, "alice bob", "")));
    assert_restored(&sh);
}

#[test]
fn a_frozen_backup_is_restored_and_earlier_clients_are_shown_no_forgery() {
    let cluster = Cluster::start(3);
    let sh = dealt_from_fixture(&cluster, "keys.backup");
    assert_eq!(sh.ok("head -n 1 keys.backup").text(), "symbolon backup v3");
    sh.ok(APPLY);
    assert_restored(&sh);

    let administrator = cluster.administrator();
    let signed = |body: RequestBody| SignedRequest::sign(&body, &administrator);
    let key = key_id(&sh, "rotated");
    let digest = [7; 32];
    for (state_version, certified, signing) in
        [(4, [true, false], Err(ErrorCode::Unsupported)), (5, [true, true], Ok(1))]
    {
        let mut client = Raw::connect(cluster.genesis(), &cluster.endpoint(1)).knowing(state_version);
        let show = Action::ShowKey { name: Name::new("rotated").unwrap() };
        wait_until("the certificates that the client can verify", PATIENCE, || {
            let reply = client.show_key(&signed(body(cluster.genesis(), &administrator, show.clone()))).unwrap();
            let view: KeyView = decode(&reply.key).unwrap();
            view.versions.iter().map(|version| version.certificate.is_some()).eq(certified)
        });
        wait_until("the answer to a request to sign", PATIENCE, || {
            let reply = client.sign(&signed(sign_body(cluster.genesis(), &administrator, key, &digest)), &[&digest]);
            reply.map(|reply| reply.signatures.len()).map_err(|refusal| refusal.code) == signing
        });
    }
}

#[test]
fn nodes_that_die_at_any_moment_leave_a_key_that_works_or_none() {
    let mut random = Random::from_environment("nodes die during RSA generation");
    // Three kills can use up the attempts.
    for kills in [1, 2, 2, 3, 3] {
        let mut cluster = Cluster::start(3);
        let sh = Shell::new(cluster.cli());
        sh.ok(CREATE);
        let mut watcher = Watcher::new(&cluster, &sh);
        for _ in 0..kills {
            // The steps after the search are short, so half of the kills aim at them.
            if random.below(2) == 0 {
                watcher.until(&cluster, |progress| progress.is_found);
            }
            sleep(Duration::from_millis(random.below(6_000)));
            let node = usize::try_from(random.below(3)).unwrap() + 1;
            cluster.kill(node);
            cluster.start_node(node);
            cluster.wait_ready();
        }
        let version = decided(&sh);
        say(&format!("after {kills} kills the key is {}", version["state"]));
        if version["state"] == "active" {
            wait_healed(cluster.cli(), "ca");
            wait_until_it_signs(&sh);
        } else {
            assert_eq!((&version["state"], kills), (&json!("failed"), 3), "{version}");
            sh.ok(&format!("{CREATE}; symbolon key cancel ca"));
        }
    }
}

#[test]
fn five_nodes_end_as_five_holders_whether_three_or_all_of_them_generate() {
    for threshold in [2, 3] {
        let mut cluster = Cluster::start(5);
        let sh = Shell::new(cluster.cli());
        sh.ok(&format!("{CREATE} --threshold {threshold} --roster node1,node2,node3,node4,node5"));
        assert_eq!(decided(&sh)["state"], "active");
        wait_until("five holders", GENERATION, || {
            let status = cluster.status().unwrap_or_default();
            let key = &status["keys"][0];
            key["usable"] == 5 && key["threshold"] == threshold && key["open_epochs"] == json!([])
        });
        (1..=2).for_each(|node| cluster.kill(node));
        wait_until_it_signs(&sh);
    }
}

#[test]
fn keys_come_from_the_file_of_a_cluster_a_ceremony_an_approval_and_a_migration() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    // Each command gives up before the shell would, and is then repeated.
    let finish_within = |limit: Duration, command: &str| {
        wait_until(command, limit, || {
            let run = sh.run(&format!("{command} --timeout 20s"));
            run.code == 0 || run.exits(4).code == 0
        });
    };
    let finish = |command: &str| finish_within(GENERATION, command);
    let versions = |key| shown(&sh, key)["versions"].as_array().unwrap().clone();

    sh.ok(r#"symbolon config show >cluster.toml; printf '[keys.ca]\nsuite = "rsa"\nbits = 2048\nbackup = false\n' >>cluster.toml"#);
    finish("symbolon config apply cluster.toml");
    wait_until_it_signs(&sh);
    sh.ok("symbolon config show").prints("bits = 2048");
    assert_eq!(versions("ca").len(), 1);

    let_ann_approve(&sh, &["rotate key"]);
    let refused = sh.run("symbolon key rotate ca -o json").exits(5).error();
    let proposal = refused["details"]["proposal"].as_str().unwrap();
    assert_eq!(versions("ca").len(), 1);
    sh.ok(&format!("symbolon --identity ann approval show {proposal}")).prints("2048");
    sh.ok(&format!("symbolon --identity ann approval approve {proposal}"));
    finish("symbolon key wait ca");
    assert_eq!(shown(&sh, "ca")["current"], 2);

    let plan =
        "symbolon ceremony plan root --suite rsa --bits 2048 --participant admin=node1 --participant ann=node2,node3";
    let planned = sh.ok(&format!("{plan} -o json")).json();
    let digest = planned["digest"].as_str().unwrap();
    sh.ok(&format!("symbolon --identity ann ceremony confirm {digest}"));
    sh.ok(&format!("symbolon ceremony run {digest} --timeout 20s || test $? = 4"));
    finish("symbolon key wait root");
    let check = sh.ok("symbolon ceremony show root -o json").json()["check_value"].clone();
    sh.ok(&format!(
        r#"check={check}
        symbolon ceremony attest root --node node1 --check "$check"
        for node in node2 node3; do symbolon --identity ann ceremony attest root --node $node --check "$check"; done
        symbolon ceremony record root --out record.json; symbolon ceremony verify record.json"#
    ));

    sh.ok("symbolon policy remove p; symbolon key create old; symbolon key export-public old --out old.pem");
    // The successor has 3072 bits, which take six times as long as 2048.
    finish_within(6 * GENERATION, "symbolon key migrate old --suite rsa --name new --out migration.json");
    sh.ok("symbolon key verify-migration migration.json --public-key old.pem | openssl pkey -pubin -text")
        .prints("3072 bit");

    for key in ["ca", "root", "new"] {
        assert!(versions(key).iter().all(|version| version["generation_threshold"] == 2), "{key}");
    }
    sh.ok("symbolon report algorithms --cbom cbom.json; cat cbom.json").prints("generation-threshold");
}
