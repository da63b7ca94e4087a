//! RSA keys, against OpenSSL and OpenSSH. Their signatures are computed at low priority, like the set-ups of ECDSA.

use std::time::Duration;

use rand_core::OsRng;
use serde_json::json;
use symbolon_protocol::backup::dealing::{Dealing, Recipients};
use symbolon_protocol::backup::envelope::OpeningKey;
use symbolon_protocol::backup::file::File as _;
use symbolon_protocol::generate::ShareSecret;
use symbolon_protocol::internal::backup::Dealings;
use symbolon_tests::{Cluster, PATIENCE, Shell, hurt, stopped, wait_until, workspace};

use crate::backup::{deal, deal_directory, successor};
use crate::backup_service::{ONCE, files, prepared, replace_dealings, restore};
use crate::degraded::wait_healed;
use crate::suites::let_ann_approve;

const PREPARE: &str = "symbolon cluster settings --enable key-import; umask 077; echo message >message
    openssl genrsa -out a.pem 2048; openssl pkey -in a.pem -pubout -out a.pub";

fn shell(cluster: &Cluster) -> Shell {
    let sh = Shell::new(cluster.cli());
    sh.ok(PREPARE);
    sh
}

/// The key's signature equals the one that OpenSSL makes with a file.
fn signs_like(key: &str, file: &str) -> String {
    format!(
        "symbolon sign {key} message --format raw --out signature
         openssl dgst -sha256 -sign {file} message | cmp - signature"
    )
}

fn wait_until_it_signs(sh: &Shell, key: &str, file: &str) {
    wait_until("a signature", PATIENCE, || sh.run(&signs_like(key, file)).code == 0);
}

#[test]
fn every_form_of_a_key_gives_its_public_key() {
    let cluster = Cluster::start(3);
    let sh = shell(&cluster);
    sh.ok("echo sesame >pass; out='-passout file:pass'
        openssl pkcs8 -topk8 -nocrypt -in a.pem -outform DER -out a.der; openssl pkey -in a.pem -aes256 $out -out a.pbes2
        openssl rsa -in a.pem -traditional -out a.pkcs1; openssl rsa -in a.pem -traditional -outform DER -out a.pkcs1-der
        openssl rsa -in a.pem -traditional -des3 $out -out a.des3; openssl rsa -in a.pem -text -out a.text
        cp a.pem a.ssh; ssh-keygen -q -p -N '' -f a.ssh; cp a.pem a.ssh-locked; ssh-keygen -q -p -a1 -N sesame -f a.ssh-locked");
    let fingerprint = sh.ok("openssl pkey -pubin -in a.pub -outform DER | sha256sum | cut -c-64").text();
    for form in ["pem", "der", "pbes2", "pkcs1", "pkcs1-der", "des3", "text", "ssh", "ssh-locked"] {
        let imported = sh.ok(&format!("symbolon key import a a.{form} --passphrase-file pass -o json")).json();
        let expected = [json!(fingerprint.trim()), json!(form == "pem")];
        assert_eq!([imported["fingerprint"].clone(), imported["changed"].clone()], expected, "{form}");
    }
    sh.ok("symbolon key export-public a | cmp - a.pub
        test \"$(symbolon key export-public a --format ssh | cut -d' ' -f1,2)\" = \"$(ssh-keygen -y -f a.pem | cut -d' ' -f1,2)\"");
    sh.ok("symbolon key show a").prints("imported: the private key was once whole").prints(fingerprint.trim());
    sh.ok("symbolon key import classed a.pem --class signing 2>notes; ! grep 'first attempt' notes");
}

#[test]
fn weak_and_unsupported_keys_are_refused_by_name() {
    let cluster = Cluster::start(3);
    let sh = shell(&cluster);
    // These bytes are in the private exponent.
    let other_exponent = "openssl rsa -in a.pem -traditional -outform DER -out f
        printf wrong | dd of=f bs=1 seek=400 conv=notrunc";
    for (make, cause) in [
        ("openssl genrsa -out f 1024", "RSA of 1024 bits"),
        ("openssl genrsa -out f 2040", "RSA of 2040 bits"),
        ("openssl genrsa -3 -out f 2048", "another public exponent"),
        ("openssl genrsa -primes 3 -out f 2048", "more than two primes"),
        ("openssl genpkey -algorithm rsa-pss -out f", "PSS"),
        (other_exponent, "does not belong"),
        ("cp a.pub f", "it is a public key"),
        ("openssl rsa -in a.pem -RSAPublicKey_out -out f", "it is a public key"),
    ] {
        sh.ok(&format!("umask 077; rm -f f; {make}"));
        sh.fails(2, cause, "symbolon key import new f");
    }
    sh.fails(2, "after the import", "symbolon key import new a.pem --rotate-every 30d");
    sh.fails(2, "cannot become", "symbolon key import new a.pem --suite ed25519");
    assert_eq!(sh.ok("symbolon key list -o json").json()["keys"], json!([]));
    sh.fails(2, "leave --rsa-scheme out", "symbolon key create ed; symbolon sign ed message --rsa-scheme pss-sha256");
}

#[test]
fn pkcs1_signatures_equal_those_of_openssl_and_it_accepts_pss() {
    let cluster = Cluster::start(3);
    let sh = shell(&cluster);
    // One modulus does not fill its first byte.
    sh.ok("openssl genrsa -out b.pem 2050; openssl pkey -in b.pem -pubout -out b.pub
        head -c 2M /dev/urandom >large; for key in a b; do symbolon key import $key $key.pem; done");
    for (key, hash) in [("a", "sha256"), ("a", "sha384"), ("a", "sha512"), ("b", "sha256")] {
        sh.ok(&format!(
            "pss='-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest'
             symbolon sign {key} message --rsa-scheme pkcs1-{hash} --format raw --out signature
             openssl dgst -{hash} -sign {key}.pem message | cmp - signature
             {hash}sum large | symbolon sign {key} - --digest --rsa-scheme pkcs1-{hash} --format raw --out signature
             openssl dgst -{hash} -sign {key}.pem large | cmp - signature
             symbolon verify {key} large signature; {hash}sum large | symbolon verify {key} - signature --digest
             symbolon sign {key} message --rsa-scheme pss-{hash} --format raw --out signature
             openssl dgst -{hash} $pss -verify {key}.pub -signature signature message
             openssl dgst -{hash} -sigopt rsa_padding_mode:pss -sign {key}.pem -out signature message
             symbolon verify {key} message signature --public-key {key}.pub"
        ));
        sh.run(&format!("symbolon verify {key} large signature")).exits(6);
    }
    sh.ok("openssl req -x509 -key a.pem -subj /CN=a -out a.crt; cat a.pub b.pub >both.pub");
    for (file, cause) in
        [("a.crt", "cannot use the PEM public key: it is a certificate"), ("both.pub", "exactly one key")]
    {
        sh.fails(2, cause, &format!("symbolon verify a message signature --public-key {file}"));
    }
    sh.fails(2, "SHA-512 digest", "sha256sum message | symbolon sign a - --digest --rsa-scheme pss-sha512");
    sh.ok("for n in {1..10}; do echo $n >$n; sha256sum $n >$n.digest; done
        symbolon sign a {1..10} --format raw; symbolon sign a {1..10}.digest --digest --format raw
        for n in {1..10}; do openssl dgst -sha256 -sign a.pem $n | cmp - $n.sig; cmp $n.sig $n.digest.sig; done
        symbolon sign a message --format sshsig --out sshsig; echo \"me $(ssh-keygen -y -f a.pem)\" >signers
        ssh-keygen -Y verify -f signers -I me -n file -s sshsig <message; symbolon verify a message sshsig");
}

#[test]
fn digests_take_their_own_role_and_policies_see_the_scheme() {
    let cluster = Cluster::start(3);
    let sh = shell(&cluster);
    sh.ok("symbolon key import a a.pem; symbolon key import ca a.pem --payload x509 --subject 'CN=*' --max-validity 1d
        sha256sum message >digest
        for role in signer digest-signer; do
          symbolon identity new --file $role; symbolon client add $role --public-key $role.pub --role $role --key '*'
        done
        symbolon --identity digest-signer sign a digest --digest; symbolon --identity signer sign a message");
    sh.fails(3, "digest", "symbolon --identity signer sign a digest --digest");
    for payload in ["digest --digest", "message"] {
        sh.fails(3, "x509", &format!("symbolon --identity digest-signer sign ca {payload}"));
    }
    sh.ok(r#"echo 'forbid (principal, action == Action::"sign", resource) when { resource.suite == "rsa" }
        unless { context.request.hasTag("symbolon.rsa") && context.request.getTag("symbolon.rsa") like "pss-*" };' |
        symbolon policy put pss -; symbolon sign a message --rsa-scheme pss-sha384"#);
    sh.fails(3, "forbid", "symbolon sign a message");
}

#[test]
fn a_root_issues_certificates_requests_and_crls_under_every_scheme() {
    let cluster = Cluster::start(3);
    let sh = shell(&cluster);
    sh.ok("openssl req -x509 -key a.pem -subj /CN=Root -addext keyUsage=critical,keyCertSign,cRLSign -out root.crt
        symbolon key import ca a.pem --payload x509 --subject 'CN=*' --dns www.example.org --authority --allow-csr --allow-crl --max-validity 7d
        openssl req -new -newkey ed25519 -nodes -keyout www.key -subj /CN=www.example.org -out www.csr");
    for (scheme, name) in
        [("pkcs1-sha256", "sha256WithRSA"), ("pkcs1-sha384", "sha384WithRSA"), ("pss-sha512", "rsassaPss")]
    {
        sh.ok(&format!(
            "rm -f www.crt crl; scheme='--rsa-scheme {scheme}'
             symbolon x509 issue ca www.csr --issuer root.crt --out www.crt $scheme
             openssl verify -x509_strict -CAfile root.crt www.crt; openssl x509 -in www.crt -text | grep {name}
             symbolon x509 csr ca --subject CN=Root $scheme | openssl req -verify -noout 2>&1 | grep 'verify OK'
             symbolon x509 crl ca --issuer root.crt --first --revoke www.crt --out crl $scheme"
        ));
        sh.fails(2, "certificate revoked", "openssl verify -crl_check -CRLfile crl -CAfile root.crt www.crt");
    }
    // Before the import, the CA signed with SHA-1 and wrote lists of version 1.
    sh.ok(r"printf '%s\n' '[ca]' default_ca=old '[old]' database=index default_md=sha1 default_crl_days=1 >ca.cnf; : >index
        for n in 1 2; do openssl x509 -req -sha1 -in www.csr -CA root.crt -CAkey a.pem -set_serial $n -out old$n.crt; done
        old='openssl ca -config ca.cnf -cert root.crt -keyfile a.pem'; $old -revoke old1.crt; $old -gencrl -out old.crl
        openssl crl -in old.crl -text | grep 'Version 1'
        symbolon x509 crl ca --issuer root.crt --previous old.crl --revoke old2.crt --out new.crl
        test $(openssl crl -in new.crl -text | grep -c 'Serial Number: 0[12]$') = 2
        openssl req -x509 -newkey rsa:2048 -sha1 -nodes -keyout other.key -subj /CN=Root -out other.crt");
    sh.ok(r"printf '%s\n' '[delta]' 2.5.29.27=critical,ASN1:INTEGER:1 >>ca.cnf
        openssl ca -config ca.cnf -cert root.crt -keyfile a.pem -gencrl -crlexts delta -out delta.crl
        openssl ecparam -name prime256v1 -genkey -out ec.pem; openssl req -x509 -key ec.pem -subj /CN=EC -out ec.crt
        openssl ca -config ca.cnf -cert ec.crt -keyfile ec.pem -md sha384 -gencrl -out ec.crl
        symbolon key import ec ec.pem; symbolon x509 crl ec --issuer ec.crt --previous ec.crl");
    sh.fails(2, "delta list", "symbolon x509 crl ca --issuer root.crt --previous delta.crl");
    sh.fails(2, "did not issue", "symbolon x509 crl ca --issuer root.crt --previous new.crl --revoke other.crt");
    sh.fails(3, "other.example.org", "symbolon x509 issue ca www.csr --issuer root.crt --dns other.example.org");
}

#[test]
fn a_key_signs_without_a_holder_and_after_refresh_healing_and_resharing() {
    let mut cluster = Cluster::start(4);
    let sh = shell(&cluster);
    let signs = signs_like("a", "a.pem");
    sh.ok(&format!("symbolon key import a a.pem --roster node2,node3,node4; symbolon key refresh a; {signs}"));
    crate::degraded::take_down(&mut cluster, 4);
    sh.ok(&format!("{signs}; symbolon key refresh a --allow-degraded; {signs}"));
    cluster.rejoin(4);
    wait_healed(cluster.cli(), "a");
    sh.ok(&format!("symbolon key reshare a --roster node1,node2,node3,node4 --threshold 3; {signs}"));
    cluster.kill(2);
    wait_until_it_signs(&sh, "a", "a.pem");
}

#[test]
fn an_imported_key_rotates_by_importing_a_new_private_key() {
    let cluster = Cluster::start(3);
    let sh = shell(&cluster);
    sh.ok(
        "openssl genrsa -out b.pem 3072; openssl genrsa -out c.pem 2048; openssl genpkey -algorithm ed25519 -out ed.pem
        symbolon key import a a.pem; symbolon key create ed
        symbolon identity new --file ann; symbolon client add ann --public-key ann.pub --role key-admin --key '*'",
    );
    sh.ok("symbolon key schedule a rotate --at 1d; symbolon key policy a --rotate-every 30d");
    sh.fails(2, "only RSA keys rotate by import", "symbolon key rotate ed --import b.pem");
    sh.fails(2, "only RSA keys rotate by import", "symbolon key rotate a --import ed.pem");
    sh.fails(3, "import key", "symbolon --identity ann key rotate a --import b.pem");
    sh.ok("symbolon key rotate --all --dry-run").prints("0 done, 0 failed, 1 pending, 1 skipped");

    sh.ok(&format!("{}; cp signature first", signs_like("a", "a.pem")));
    sh.ok("symbolon key suspend a; symbolon key rotate a --import b.pem").says("was suspended and signs again");
    assert_eq!(sh.ok("symbolon key rotate a --import b.pem -o json").json()["changed"], false);
    sh.ok(&format!("{}; symbolon verify a message first", signs_like("a", "b.pem")));
    let versions = sh.ok("symbolon key show a -o json").json()["versions"].clone();
    assert_eq!([&versions[0]["origin"], &versions[1]["origin"]], ["imported", "imported"]);
    sh.fails(5, "version 1", "symbolon key rotate a --import a.pem");
    sh.fails(
        3,
        "--enable key-import",
        "symbolon cluster settings --disable key-import; symbolon key rotate a --import c.pem",
    );
    sh.ok(&format!("{}; symbolon key migrate a --suite ed25519 --out migration.json", signs_like("a", "b.pem")));
    sh.ok("symbolon audit init; symbolon key revoke a --version 1 --reason leaked
        hash=$(openssl rsa -in a.pem -noout -modulus | cut -d= -f2 | basenc -d --base16 | sha256sum | cut -c-64)
        symbolon key show a | grep $hash; symbolon revocations --out list; grep ^$hash list");
    sh.ok("openssl pkey -in b.pem -pubout -out b.pub; symbolon key verify-migration migration.json --public-key b.pub");
}

#[test]
fn a_generation_that_cannot_work_is_refused_before_it_begins() {
    let mut cluster = Cluster::start(4);
    let sh = shell(&cluster);
    for (options, cause) in [
        ("--suite rsa --threshold 3", "takes 5 nodes, and the roster has 4: generate it with threshold 2"),
        ("--suite rsa --roster node1,node2", "add a node"),
        ("--suite rsa --bits 1024", "2048, 3072 or 4096"),
        ("--suite rsa --allow-degraded", "never generated degraded"),
        ("--suite rsa-2048", "the suite is `rsa`"),
        ("--bits 2048", "only to keys of suite rsa"),
        ("--no-wait", "only to keys of suite rsa"),
    ] {
        sh.fails(2, cause, &format!("symbolon key create new {options}"));
    }
    crate::degraded::take_down(&mut cluster, 4);
    let run = sh.run("symbolon key create new --suite rsa --roster node1,node2,node3,node4 --no-wait").exits(4);
    assert!(run.stderr.contains("node4") && !run.stderr.contains("--allow-degraded"), "{}", run.stderr);
    assert_eq!(sh.ok("symbolon key list -o json").json()["keys"], json!([]));
}

/// A search may end at any time, so the job under test is queued behind several large ones.
#[test]
fn a_job_is_left_resumed_and_cancelled() {
    let cluster = Cluster::start(4);
    let sh = shell(&cluster);
    sh.ok("for n in {1..6}; do symbolon key create ahead$n --suite rsa --bits 4096 --no-wait; done");
    let create = "symbolon key create new --suite rsa --bits 2048 --roster node1,node2,node3";
    let first = sh.ok(&format!("{create} --no-wait -o json")).json();
    let again = sh.ok(&format!("{create} --no-wait -o json")).json();
    assert_eq!(
        [&again["key_id"], &again["state"], &again["request_id"]],
        [&first["key_id"], &json!("pending"), &json!(null)]
    );
    sh.fails(5, "with 2048 bits", "symbolon key create new --suite rsa");
    sh.fails(5, "another threshold or roster", &create.replace("node3", "node4"));
    sh.fails(5, "another threshold or roster", &format!("{create},node4"));
    sh.fails(5, "other tags or rules", &format!("{create} --tag env=prod"));
    sh.fails(5, "another expiry", &format!("{create} --expires 30d"));
    sh.fails(4, "symbolon key wait new", &format!("{create} --timeout 5s"));
    sh.ok("symbolon key wait new 2>notes & until grep -q 'queued behind' notes; do kill -0 $!; sleep 0.1; done
        kill $!; wait $! || grep 'symbolon key cancel new' notes");
    assert_eq!(sh.ok("symbolon key show new -o json").json()["versions"][0]["generation"]["bits"], 2048);

    sh.fails(5, "`symbolon key cancel new` cancels it", "symbolon key delete new --confirm new");
    sh.ok("symbolon key import a a.pem --threshold 2; symbolon key rotate a --no-wait")
        .says("once the new version is active");
    sh.ok("symbolon status").prints("key a version 2, generate 2048 bits (queued");
    assert!(!sh.run("symbolon doctor --production").text().contains("ahead1"));
    sh.ok("symbolon client changes admin").prints("symbolon key cancel new");

    assert_eq!(sh.ok("symbolon key cancel new -o json").json()["state"], "failed");
    assert!(sh.run("symbolon key wait new").stderr.contains("it was cancelled"));
    sh.fails(5, "no RSA version", "symbolon key cancel new");
    sh.fails(5, "a new key may take the name", "symbolon key delete new --confirm new");
    assert_ne!(sh.ok(&format!("{create} --no-wait -o json")).json()["key_id"], first["key_id"]);
}

#[test]
fn a_generated_key_signs_for_openssl_and_an_imported_one_rotates_to_a_generated_version() {
    let cluster = Cluster::start(3);
    let sh = shell(&cluster);
    let verifies = |key: &str| {
        format!(
            "symbolon sign {key} message --format raw --out signature; symbolon key export-public {key} >new.pub
             openssl dgst -sha256 -verify new.pub -signature signature message"
        )
    };
    let await_end = |key: &str| {
        let wait = format!("symbolon key wait {key} --timeout 10s");
        wait_until("the generation", Duration::from_mins(15), || sh.run(&wait).code == 0);
        sh.ok(&wait)
    };
    sh.ok("symbolon key create new --suite rsa --bits 2048 --no-wait; symbolon key import a a.pem
        symbolon key rotate a --no-wait");
    await_end("new").prints("modulus of 2048 bits").says("preview");
    sh.ok(&format!("{}; symbolon key show new", verifies("new"))).prints("at threshold 2: the private key was never");

    await_end("a").prints("version 2 is active").prints("enforced: yes");
    sh.ok(&format!("{}; ! cmp new.pub a.pub", verifies("a")));
    let versions = sh.ok("symbolon key show a -o json").json()["versions"].clone();
    assert_eq!([&versions[0]["origin"], &versions[1]["origin"]], ["imported", "generated"]);
    assert_eq!(versions[1]["generation_threshold"], 2);
}

#[test]
fn a_rotation_by_import_waits_for_its_backup_and_leaves_a_deleted_key_alone() {
    let cluster = Cluster::start(3);
    let sh = prepared(&cluster);
    sh.ok(&format!(
        "{PREPARE}; openssl genrsa -out b.pem 2048; openssl genrsa -out c.pem 2048
         symbolon key import a a.pem --backup; {ONCE}; symbolon cluster settings --enable backup-require"
    ));
    wait_until("a staged version", PATIENCE, || {
        sh.run("symbolon key rotate a --import b.pem --timeout 5s").exits(4).stderr.contains("is staged")
    });
    sh.ok(&format!("{}; {ONCE}", signs_like("a", "a.pem")));
    sh.ok("symbolon key rotate a --import b.pem").says("once a backup has the key");
    sh.ok(&signs_like("a", "b.pem"));

    sh.ok("symbolon key delete a --confirm a");
    sh.fails(5, "is deleted", "symbolon key rotate a --import c.pem");
    sh.ok(&format!("symbolon key undelete a --resume; {}", signs_like("a", "b.pem")));
}

#[test]
fn an_approver_of_a_rotation_sees_the_fingerprint() {
    let cluster = Cluster::start(3);
    let sh = shell(&cluster);
    sh.ok("openssl genrsa -out b.pem 2048; symbolon key import a a.pem");
    let_ann_approve(&sh, &["rotate key"]);
    let proposal =
        sh.run("symbolon key rotate a --import b.pem -o json").exits(5).error()["details"]["proposal"].clone();
    let proposal = proposal.as_str().unwrap();
    let signs_as_before = signs_like("a", "a.pem");
    let fingerprint = sh.ok("openssl pkey -in b.pem -pubout -outform DER | sha256sum | cut -c-64").text();
    sh.ok(&format!("{signs_as_before}; symbolon --identity ann approval show {proposal}")).prints(fingerprint.trim());
    sh.ok(&format!("symbolon --identity ann approval approve {proposal}"));
    sh.fails(5, "waits for an import", "symbolon key wait a");
    sh.fails(5, "no RSA version", "symbolon key cancel a");
    sh.ok("symbolon key rotate a --import b.pem");
    sh.ok(&signs_like("a", "b.pem"));
}

#[test]
fn an_approver_of_a_generation_sees_the_size_and_the_rules() {
    let cluster = Cluster::start(3);
    let sh = shell(&cluster);
    sh.ok("symbolon key import a a.pem");
    let_ann_approve(&sh, &["create key", "rotate key"]);
    let shown = |command: &str| {
        let proposal = sh.run(&format!("{command} -o json")).exits(5).error()["details"]["proposal"].clone();
        sh.ok(&format!("symbolon --identity ann approval show {}", proposal.as_str().unwrap()))
    };
    shown("symbolon key rotate a --bits 3072").prints("3072 bits");
    shown("symbolon key create b --suite rsa --bits 2048 --no-backup")
        .prints("2048 bits")
        .prints("excluded from backups");
}

#[test]
fn the_ceremony_of_an_rsa_key_is_shown_while_its_job_runs() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon identity new --file ann; symbolon client add ann --public-key ann.pub --role auditor --key '*'");
    let plan =
        "symbolon ceremony plan root --suite rsa --participant admin=node1 --participant ann=node2,node3 -o json";
    let digest = sh.ok(plan).json()["digest"].clone();
    sh.ok(&format!("symbolon --identity ann ceremony confirm {digest}"));
    sh.ok(&format!("symbolon ceremony run {digest} --timeout 3s || test $? = 4"));
    wait_until("the ceremony", PATIENCE, || sh.run("symbolon ceremony show root").text().contains("confirmed by"));
}

/// Prints the share in the file `share` plus e·d - 1, then plus half of that, and so on while it is even.
const SHIFTED_SHARES: &str = r#"python3 - $(openssl rsa -in a.pem -traditional | openssl asn1parse | sed -n '5s/.*://p') <<'END'
import sys
share, shift = int.from_bytes(open("share", "rb").read()[1:], "big", signed=True), int(sys.argv[1], 16) * 65537 - 1
for halvings in range((shift & -shift).bit_length()):
    print("01" + (share + (shift >> halvings)).to_bytes(640, "big", signed=True).hex())
END"#;

/// A share plus the least multiple of the base's order passes every check. Its Lagrange coefficient beside holder 3 is 3/2.
#[tokio::test(flavor = "multi_thread")]
async fn dealings_of_a_share_that_was_spoiled_with_the_factors_count_as_no_backup() {
    let mut cluster = Cluster::start(3);
    let sh = prepared(&cluster);
    sh.ok(&format!("{PREPARE}; symbolon key import a a.pem --backup --roster node1,node2,node3; {ONCE}"));
    let read = |path| (Dealings::from_file(&std::fs::read(&path).unwrap()).unwrap(), path);
    let (mut set, path) = files(&sh, "dealings")
        .into_iter()
        .map(read)
        .find(|(set, _)| set.part.certificate.core.name.as_str() == "a")
        .unwrap();
    let core = set.part.certificate.core.clone();
    (1..=3).for_each(|node| cluster.stop(node));
    let [first, third] = [1, 3].map(|node| stopped::share(&cluster.config(node), &core).unwrap());
    std::fs::write(sh.path("share"), first.to_bytes()).unwrap();
    let shifted = sh.ok(SHIFTED_SHARES).text();
    let mut shifted = shifted.lines().map(|line| ShareSecret::from_bytes(&hex::decode(line).unwrap()).unwrap());
    let spoiled = shifted.rfind(|share| share.is_share_of(&core, core.roster[0])).unwrap();

    let keys = set.custody.numbered().map(|(number, ..)| (number, OpeningKey::from_seed(&[1; 32]).public())).collect();
    let to = (&Recipients { context: set.session, keys }, set.custody.threshold);
    let deal = |dealer @ (node, _)| (node, Dealing::new(&core, dealer, to, &mut OsRng).unwrap());
    set.part.dealings = [(core.roster[0], &spoiled), (core.roster[2], &third)].map(deal).into();
    replace_dealings(&path, &set);
    sh.fails(6, "do not fit its certificate", "symbolon backup verify folder");

    stopped::replace_share(&cluster.config(1), &core, &spoiled).await;
    [1, 3].into_iter().for_each(|node| cluster.start_node(node));
    for backup in ["create --out keys.backup", "run --dir another --once"] {
        wait_until("a backup that names the key", PATIENCE, || {
            let run = sh.run(&format!("rm -f keys.backup; symbolon backup {backup}"));
            run.code != 0 && run.stderr.contains("its shares cannot be reshared")
        });
    }
}

#[test]
fn a_restore_brings_a_rotated_key_back_from_custodians_and_from_disks() {
    let old = Cluster::start(3);
    let sh = prepared(&old);
    sh.ok(&format!(
        "{PREPARE}; openssl genrsa -out b.pem 4096; symbolon key import a a.pem --backup
         symbolon key policy a --earlier-versions-sign 1y; symbolon key rotate a --import b.pem; {ONCE}
         symbolon backup verify folder --key alice.key"
    ));
    let (mut second, sh) = successor(old, &sh, 3);
    sh.ok(&format!("{}; symbolon restore confirm --all", restore(&second, "alice bob", "")));
    wait_until_it_signs(&sh, "a", "b.pem");
    wait_until_it_signs(&sh, "a --version 1", "a.pem");
    sh.ok("cp $SYMBOLON_GENESIS second.genesis; rm invitation *.handover");
    second.kill_all();
    (1..=3).for_each(|node| hurt::copy(&second.node_directory(node), &sh.path(&format!("node{node}"))));

    let (third, sh) = successor(second, &sh, 3);
    sh.ok("symbolon restore begin --from second.genesis --out invitation");
    sh.ok(&["node1", "node2", "node3"].map(|directory| deal_directory(&third, directory)).join("\n"));
    sh.ok("symbolon restore apply node?.handover; symbolon restore confirm --all");
    wait_until_it_signs(&sh, "a", "b.pem");
    sh.ok("symbolon key show a").prints("imported: the private key was once whole");
}

#[test]
fn frozen_shares_and_their_backup_give_the_frozen_signature() {
    for (source, dealers) in [("keys.backup", ["alice", "bob"]), ("old.genesis", ["node1", "node2"])] {
        let cluster = Cluster::start(3);
        let sh = Shell::new(cluster.cli());
        let fixture = workspace().join("tests/fixtures/rsa-v1.tar.gz");
        sh.ok(&format!("tar -xf {}; symbolon restore begin --from {source} --out invitation", fixture.display()));
        let dealing = if source == "keys.backup" { deal } else { deal_directory };
        sh.ok(&dealers.map(|dealer| dealing(&cluster, dealer)).join("\n"));
        sh.ok("symbolon restore apply *.handover; symbolon restore confirm --all");
        let signs = "symbolon sign rsa message --format raw --out signature; cmp signature expected";
        wait_until("the frozen signature", PATIENCE, || sh.run(signs).code == 0);
    }
}
