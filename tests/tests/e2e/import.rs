//! `symbolon key import`, with keys that OpenSSL and OpenSSH made.

use std::fs;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::json;
use symbolon_tests::{Cluster, PATIENCE, Shell, memory, wait_until};

use crate::backup::successor;
use crate::backup_service::{ONCE, prepared, restore};
use crate::inputs::VARIANTS;

pub(crate) const ALLOW: &str = "symbolon cluster settings --enable key-import; umask 077; echo message >message
    openssl genpkey -algorithm ed25519 -out ed.pem; openssl pkey -in ed.pem -pubout -out ed.pub";
const P256: &str = "openssl ecparam -name prime256v1 -genkey -out ec.pem; openssl pkey -in ec.pem -pubout -out ec.pub";

/// Writes `ed.jwk` and `ec.jwk`, from the bytes at their places in the DER files.
const JWKS: &str = r#"part() { tail -c $2 $1 | head -c 32 | basenc --base64url | tr -d =; }
    openssl pkey -in ed.pem -pubout -outform DER -out ed.spki
    printf '{"kty": "OKP", "crv": "Ed25519", "d": "%s", "x": "%s"}' $(part ed.der 32; part ed.spki 32) >ed.jwk
    printf '{"keys": [{"kty": "EC", "crv": "P-256", "d": "%s", "x": "%s", "y": "%s"}]}' \
      $(part ec.der +8; part ec.der 64; part ec.der 32) >ec.jwk"#;

const NEEDS_APPROVAL: &str = r#"echo '@approval("1 of custodians")
    forbid (principal, action == Action::"create key", resource);' | symbolon policy put p -"#;

fn shell(cluster: &Cluster) -> Shell {
    let sh = Shell::new(cluster.cli());
    sh.ok(ALLOW);
    sh
}

/// The key signs, and OpenSSL accepts that under the public key of `ed.pem`.
fn signs_as_before(key: &str) -> String {
    format!(
        "symbolon sign {key} message --format raw --out signature
         openssl pkeyutl -verify -pubin -inkey ed.pub -rawin -in message -sigfile signature"
    )
}

/// Writes `NAME` with a P-256 key that has this secret, and no public key.
fn p256_with_secret(name: &str, digits: &str) -> String {
    format!("echo 30310201010420{digits:0>64}A00A06082A8648CE3D030107 | basenc -d --base16 >{name}")
}

/// Writes `f` with an encrypted key whose scrypt parameters N and r are these eight bytes of DER.
fn with_scrypt_parameters(hex: &str) -> String {
    format!(
        "openssl pkcs8 -topk8 -in ec.pem -passout pass:a -scrypt -scrypt_N 256 -scrypt_r 256 -outform DER |
         basenc -w0 --base16 | sed s/0202010002020100/{hex}/ | basenc -d --base16 >f"
    )
}

/// The command that the refusal of a file advises.
fn hinted_command(sh: &Shell, file: &str, cause: &str) -> String {
    let error = sh.run(&format!("symbolon key import new {file} -o json")).exits(2).error();
    assert!(error["message"].as_str().unwrap().contains(cause), "{error}");
    error["hint"].as_str().unwrap().split_once(": ").unwrap().1.replace("FILE", file)
}

#[test]
fn every_form_of_a_key_gives_its_public_key() {
    let cluster = Cluster::start(3);
    let sh = shell(&cluster);
    sh.ok(&format!(
        "{P256}; echo ' open sesame ' >pass; out='-passout file:pass'
         openssl pkey -in ed.pem -outform DER -out ed.der; openssl pkey -in ed.pem -aes128 $out -out ed.aes
         openssl pkey -in ed.pem -text -out ed.text
         openssl ec -in ec.pem -outform DER -out ec.der; openssl ec -in ec.pem -conv_form compressed -out ec.compressed
         openssl ec -in ec.pem -no_public -out ec.bare; openssl pkcs8 -topk8 -nocrypt -in ec.pem -out ec.pkcs8
         for cipher in aes128 aes192 aes256 des3; do openssl ec -in ec.pem -$cipher $out -out ec.$cipher; done
         openssl pkcs8 -topk8 -in ec.pem $out -outform DER -out ec.pbkdf2; openssl pkcs8 -topk8 -in ec.pem $out -scrypt -out ec.scrypt
         openssl pkcs8 -topk8 -in ec.pem $out -v2 des3 -v2prf hmacWithSHA1 -out ec.sha1
         openssl req -x509 -key ec.pem -subj /CN=a | cat - ec.pkcs8 >ec.bundle
         openssl req -x509 -key ec.pem -subj /CN=a | openssl pkcs12 -export -inkey ec.pem -name Müller -passout pass:a |
           openssl pkcs12 -passin pass:a -nocerts $out -out ec.pkcs12; LC_ALL=C grep -q $'M\\xfcller' ec.pkcs12
         sed 's/$/\\\\n/' ec.pkcs8 | tr -d '\\n' >ec.escaped; {JWKS}
         printf '{{\"type\": \"service_account\", \"private_key\": \"%s\"}}' \"$(<ec.escaped)\" >ec.account
         for cipher in aes256-ctr aes256-gcm@openssh.com chacha20-poly1305@openssh.com; do
           cp ec.pem ec.${{cipher%@*}}; ssh-keygen -q -p -a1 -Z $cipher -N ' open sesame ' -f ec.${{cipher%@*}}
         done"
    ));
    let encrypted = "aes128 aes192 aes256 des3 pbkdf2 scrypt sha1 aes256-ctr aes256-gcm chacha20-poly1305";
    for (key, forms) in [
        ("ed", "pem der aes text jwk".to_owned()),
        ("ec", format!("pem der compressed bare pkcs8 bundle pkcs12 escaped account jwk {encrypted}")),
    ] {
        let fingerprint =
            sh.ok(&format!("openssl pkey -pubin -in {key}.pub -outform DER | sha256sum | cut -c-64")).text();
        for form in forms.split(' ') {
            // Only the same public key counts as a repetition.
            let imported =
                sh.ok(&format!("symbolon key import {key} {key}.{form} --passphrase-file pass -o json")).json();
            assert_eq!(
                (&imported["fingerprint"], &imported["changed"]),
                (&json!(fingerprint.trim()), &json!(form == "pem")),
                "{form}"
            );
        }
    }
    for filter in VARIANTS {
        sh.ok(&format!("cat ec.aes256 | {filter} | symbolon key import ec - --passphrase-file pass"));
    }
    sh.ok(r"sed 's/$/\r/' pass | iconv -t UTF-16 | symbolon key import ec ec.aes256-ctr --passphrase-file -");
    for form in encrypted.split(' ') {
        sh.fails(
            2,
            "passphrase is wrong",
            &format!("echo other | symbolon key import new ec.{form} --passphrase-file -"),
        );
        sh.fails(2, "--passphrase-file", &format!("symbolon key import new ec.{form}"));
    }

    let proof = sh.ok("symbolon key import ec ec.pem -o json").says("the whole key is still in ec.pem").json();
    let [message, signature] =
        ["proof_message", "proof_signature"].map(|field| proof[field].as_str().unwrap().to_owned());
    sh.ok(&format!(
        "base64 -d <<<{signature} >proof; base64 -d <<<{message} | openssl dgst -sha256 -verify ec.pub -signature proof
         {}
         ssh-keygen -q -t ed25519 -N '' -f ssh; symbolon key import ssh ssh | grep -F $(ssh-keygen -l -f ssh | cut -d' ' -f2)
         {}; openssl ec -inform DER -in short.der -out short; ssh-keygen -q -p -N '' -f short
         symbolon key import short short; symbolon key import short short.der",
        signs_as_before("ed"),
        p256_with_secret("short.der", "4FD9D1BE12C7E36A8B05F1349C2D7780AE5B6613F8C4A290D3E7415B8E6F21")
    ));
}

#[test]
fn a_secp256k1_key_signs_with_ecdsa_or_bip340() {
    let cluster = Cluster::start(3);
    let sh = shell(&cluster);
    sh.ok("openssl ecparam -name secp256k1 -genkey -out key; openssl pkey -in key -pubout -out key.pub
        symbolon key import wallet key; symbolon sign wallet message --format raw --out signature
        openssl dgst -sha256 -verify key.pub -signature signature message");
    // Secret 1 of the vectors of BIP-340.
    sh.ok("echo 302E0201010420B7E151628AED2A6ABF7158809CF4F3C762E7160F38B4DA56A784D9045190CFEFA00706052B8104000A |
        basenc -d --base16 | symbolon key import schnorr - --suite bip340")
        .prints("public key dff1d77f2a671c5f36183726db2341be58feae1da2deced843240f7b502ba659");
    sh.ok("echo 0xb7e151628aed2a6abf7158809cf4f3c762e7160f38b4da56a784d9045190cfef >hex");
    let convert = hinted_command(&sh, "hex", "64 hexadecimal digits");
    sh.ok(&format!("{} --suite bip340", convert.replace("NAME", "schnorr"))).says("imported before");
}

#[test]
fn a_wrong_weak_or_unsupported_key_is_refused_by_name_and_creates_nothing() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    let import = sh.run("openssl genpkey -algorithm ed25519 | symbolon key import new -");
    import.exits(3).says("--enable key-import").says("only an administrator changes settings");
    sh.fails(
        3,
        "--enable key-import",
        "symbolon cluster settings --recommended; openssl genpkey -algorithm ed25519 | symbolon key import new -",
    );
    sh.ok(&format!("{ALLOW}; {P256}; openssl req -x509 -key ec.pem -subj /CN=a -out crt"));
    let other_public_key = "{ openssl ec -in ec.pem -outform DER | head -c -64
        openssl ecparam -name prime256v1 -genkey -noout -outform DER | tail -c 64; } >f";
    for (make, cause) in [
        ("openssl ecparam -name secp384r1 -genkey -out f", "P-384"),
        ("ssh-keygen -q -t ecdsa -b 521 -N '' -f f", "nistp521"),
        ("openssl genpkey -algorithm x25519 -out f", "X25519"),
        ("openssl ec -in ec.pem -param_enc explicit -out f", "explicit curve parameters"),
        ("openssl pkcs8 -topk8 -v1 PBE-SHA1-3DES -in ec.pem -passout pass:a -out f", "encrypted in an unsupported way"),
        (&with_scrypt_parameters("0201000203008000"), "encrypted in an unsupported way"),
        (&with_scrypt_parameters("0202400002027FFF"), "encrypted in an unsupported way"),
        ("openssl pkcs12 -export -inkey ec.pem -in crt -passout pass:a -out f", "PKCS#12"),
        ("cp crt f", "it is a certificate"),
        ("cp ec.pub f", "it is a public key"),
        ("ssh-keygen -y -f ec.pem >f", "it is a public key"),
        ("cat ec.pem ed.pem >f", "several private keys"),
        ("head -n -1 ed.pem >f", "damaged"),
        (": >f", "no private key"),
        (r#"echo '{"kty": "OKP",}' >f"#, "not valid JSON: trailing comma at line 1"),
        ("echo dff1d77f2a671c5f36183726db2341be58feae1da2deced843240f7b502ba659 >f", "64 hexadecimal digits"),
        (r#"echo '{"kty": "OKP", "crv": "Ed25519", "x": "AA"}' >f"#, "it is a public key"),
        (r#"echo '{"kty": "EC", "crv": "P-384", "d": "AA"}' >f"#, "P-384"),
        (
            r#"printf '{"kty": "OKP", "crv": "Ed25519", "d": "%s", "x": "AA"}' $(openssl rand 32 | basenc --base64url) >f"#,
            "public key does not belong",
        ),
        (other_public_key, "public key does not belong"),
        (&p256_with_secret("f", "1"), "weak"),
        (&p256_with_secret("f", "FFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632550"), "weak"),
        (
            &p256_with_secret("f", "FFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551"),
            "not below the order",
        ),
        ("printf 302E020100300506032B657004220420%064d 0 | basenc -d --base16 >f", "weak"),
    ] {
        sh.ok(&format!("umask 077; rm -f f f.pub; {make}"));
        sh.fails(2, cause, "symbolon key import new f");
    }
    sh.ok("echo sesame >pass");
    let encrypt = "openssl pkcs8 -topk8 -in ed.pem -passout pass:sesame -out f";
    for (make, by_import, as_identity) in [
        ("ssh-keygen -q -t ed25519 -Z 3des-cbc -N sesame -f f", "3des-cbc", "3des-cbc"),
        (&format!("{encrypt} -v2 camellia128"), "unsupported way", "encrypted PKCS#8"),
        (&format!("{encrypt} -v2 camellia128 -outform DER"), "unsupported way", "encrypted PKCS#8"),
        (
            "openssl ec -in ec.pem -param_enc explicit -aes128 -passout pass:sesame -out f",
            "explicit curve parameters",
            "encrypted PEM",
        ),
        ("openssl pkcs12 -export -inkey ec.pem -in crt -passout pass:a -out f", "PKCS#12", "PKCS#12"),
        ("iconv -t UTF-32 ed.pem >f", "UTF-32", "UTF-32"),
        ("base64 ed.pem >f", "base64 without", "base64 without"),
        ("grep -v '^-' ed.pem >f", "base64 without", "base64 without"),
        ("sed 's/PRIVATE KEY/PGP & BLOCK/' ed.pem >f", "OpenPGP", "OpenPGP"),
    ] {
        sh.ok(&format!("umask 077; rm -f f f.pub; {make}"));
        sh.fails(2, by_import, "symbolon key import new f --passphrase-file pass");
        sh.run("symbolon --identity f status").says(as_identity);
    }
    for form in ["PEM", "DER"] {
        sh.ok(&format!(
            "openssl genrsa 1024 | openssl pkcs8 -topk8 -v1 PBE-SHA1-3DES -passout pass:a -outform {form} -out old"
        ));
        let convert = hinted_command(&sh, "old", "encrypted in an unsupported way");
        sh.ok(&format!("{convert} -passin pass:a -passout pass:sesame; grep -q 'ENCRYPTED PRIVATE KEY' COPY; rm COPY"));
    }
    sh.fails(2, "cannot become one of suite bip340", "symbolon key import new ec.pem --suite bip340");
    sh.fails(2, "cannot become", "symbolon key import new ed.pem --suite ed25519-mldsa65");
    sh.fails(2, "does not apply to the log key", "symbolon key import audit-log ed.pem");
    assert_eq!(sh.ok("symbolon key list -o json").json()["keys"], json!([]));

    sh.ok("symbolon key import new ed.pem --roster node1,node2 --threshold 2");
    sh.ok("symbolon key import new ed.pem --roster node2,node3 --threshold 2").says("other holders");
    for other in ["ec.pem", "ed.pem --threshold 3", "ed.pem --deletion-lock on", "ed.pem --tag a=b"] {
        sh.fails(5, "exists", &format!("symbolon key import new {other}"));
    }
    sh.fails(
        3,
        "is imported, but",
        "symbolon cluster settings --disable key-import; symbolon key import new ed.pem --threshold 2",
    );
}

#[test]
fn an_import_waits_for_approval_resumes_without_a_node_and_can_be_cancelled() {
    let mut cluster = Cluster::start(3);
    let sh = shell(&cluster);
    sh.ok("symbolon identity new --file ann; symbolon client add ann --public-key ann.pub --role auditor --key '*'
        symbolon group add custodians ann");
    sh.ok(NEEDS_APPROVAL);
    let approve = |import: &str| {
        let proposals =
            [0, 1].map(|_| sh.run(&format!("{import} -o json")).exits(5).error()["details"]["proposal"].clone());
        assert_eq!(proposals[0], proposals[1]);
        let digest = proposals[0].as_str().unwrap();
        sh.ok(&format!("symbolon --identity ann approval show {digest}")).prints("imported, not generated");
        sh.ok(&format!("symbolon --identity ann approval approve {digest} 2>&1")).prints("repeat the import");
    };
    approve("symbolon key import abandoned ed.pem");
    sh.ok("symbolon key show abandoned").prints("repeat the import").prints("import runs");
    sh.ok("symbolon status").prints("key abandoned version 1, import: ");
    sh.fails(5, "--cancel", "symbolon policy remove p; symbolon key create abandoned");
    sh.fails(5, "no version", "symbolon key rotate abandoned");
    sh.ok(NEEDS_APPROVAL);
    sh.ok("symbolon key import abandoned --cancel; symbolon key show abandoned").prints("version 1 is failed");
    sh.fails(5, "no import", "symbolon key import abandoned --cancel");

    let import = "symbolon key import root ed.pem --class master --payload x509 --subject 'CN=*' --max-validity 1d --roster node1,node2,node3";
    approve(import);
    cluster.kill(3);
    sh.fails(4, "repeat the import", &format!("{import} --timeout 4s"));
    cluster.rejoin(3);
    sh.ok(import).prints("proved by a signature");

    sh.ok(r#"symbolon policy remove p
        echo 'permit (principal == Client::"ann", action == Action::"import key", resource) when { resource.origin == "imported" };' |
        symbolon policy put q -"#);
    let check = "symbolon policy check --client ann --action 'import key' --key unused";
    sh.run(check).exits(3);
    sh.ok(&format!(
        r#"echo 'permit (principal == Client::"ann", action == Action::"create key", resource);' | symbolon policy put r -
           {check}; symbolon policy check --client ann --action 'import key' --key abandoned"#
    ));
    cluster.kill(3);
    let degraded = "symbolon key import degraded ed.pem --roster node1,node2,node3 --allow-degraded";
    wait_until("a degraded import", PATIENCE, || sh.run(degraded).code == 0);
    cluster.rejoin(3);
    crate::degraded::wait_healed(cluster.cli(), "degraded");
    cluster.kill(1);
    wait_until("a signature", PATIENCE, || sh.run(&signs_as_before("degraded")).code == 0);
}

#[test]
fn an_import_that_is_killed_at_any_time_can_be_repeated() {
    let cluster = Cluster::start(3);
    let sh = shell(&cluster);
    for delay_ms in [10, 20, 30, 45, 60, 80, 120, 200, 400] {
        let import = format!("symbolon key import key{delay_ms} ed.pem --expires 30d");
        let running = sh.spawn(&format!("exec {import} 2>/dev/null"));
        // The delay chooses where it is cut off; nothing waits for it.
        std::thread::sleep(Duration::from_millis(delay_ms));
        let _ = nix::sys::signal::kill(running.pid(), Signal::SIGKILL);
        sh.ok(&format!("{import}; {}", signs_as_before(&format!("key{delay_ms}"))));
    }
}

#[test]
fn the_origin_outlasts_rotation_resharing_backup_and_restore() {
    let old = Cluster::start(3);
    let sh = prepared(&old);
    sh.ok(&format!(
        "{ALLOW}; symbolon key import kept ed.pem --backup; symbolon key import rotated ed.pem --backup
         symbolon key rotate rotated; symbolon key reshare kept --threshold 3; {ONCE}"
    ));
    sh.fails(5, "nothing was changed", "symbolon key import rotated ed.pem --backup");
    sh.ok("symbolon events").prints("imported");
    sh.ok("symbolon report compliance --standard pci-dss || true").prints("These keys were imported");
    let (new, sh) = successor(old, &sh, 3);
    sh.ok(&format!("{}; symbolon restore confirm --all", restore(&new, "alice bob", "")));
    wait_until("a signature", PATIENCE, || sh.run(&signs_as_before("kept")).code == 0);
    sh.ok("symbolon key show kept").prints("imported: the private key was once whole");
    let shown = sh.ok("symbolon key show rotated -o json").json();
    let origins = [&shown, &shown["versions"][0], &shown["versions"][1]].map(|one| one["origin"].clone());
    assert_eq!(origins, ["imported", "imported", "generated"]);
    assert_eq!(sh.ok("symbolon key show data -o json").json()["origin"], "generated");
    sh.fails(
        3,
        "forbid",
        r#"echo 'forbid (principal, action == Action::"sign", resource) when { resource.origin == "imported" };' |
        symbolon policy put p -; symbolon sign kept message"#,
    );
}

/// Multiplies a big-endian number by a factor below 2^48.
fn times(number: &[u8], factor: u128) -> Vec<u8> {
    let mut product = [&[0; 6], number].concat();
    let mut carry = 0;
    for byte in product.iter_mut().rev() {
        let sum = u128::from(*byte) * factor + carry;
        *byte = sum.to_le_bytes()[0];
        carry = sum >> 8;
    }
    product
}

#[test]
fn the_whole_key_is_in_no_nodes_memory_disk_or_log() {
    let cluster = Cluster::start(3);
    let sh = shell(&cluster);
    sh.ok(&format!(
        "{P256}; openssl ec -in ec.pem -outform DER -out ec.der; openssl pkey -in ed.pem -outform DER | tail -c 32 >seed
         openssl dgst -sha512 -binary seed >hash
         openssl genrsa -traditional -out rsa.pem 2048; openssl asn1parse -in rsa.pem | tail -n 6 | sed 's/.*://' >rsa.secrets
         for key in ec ed rsa; do symbolon key import $key $key.pem -o json >$key.json; symbolon sign $key message; done
         mkdir memory; tar -cf disks -C {} node1 node2 node3 || test -s disks",
        cluster.root().display()
    ));
    if !memory::dump_all(&cluster, &sh.path("memory")) {
        return;
    }
    let read = |name: &str| fs::read(sh.path(name)).unwrap();
    let mut clamped: [u8; 32] = read("hash")[..32].try_into().unwrap();
    clamped[0] &= 248;
    clamped[31] = clamped[31] & 127 | 64;
    let reduced = curve25519_dalek::Scalar::from_bytes_mod_order(clamped).to_bytes();
    let mut secrets = vec![read("ec.der")[7..39].to_vec(), read("seed"), clamped.to_vec(), reduced.to_vec()];
    // The private exponent, the primes and the three CRT values; and the multiple of the exponent that is shared.
    let mut numbers = Vec::from_iter(sh.read("rsa.secrets").lines().map(|line| hex::decode(line).unwrap()));
    numbers.push((0..3).fold(numbers[0].clone(), |number, _| times(&number, 2 * (1..=15).product::<u128>())));
    assert_eq!(numbers.len(), 7);
    secrets.extend(numbers.iter().map(|number| number[40..72].to_vec()));
    // Arithmetic keeps a number in either byte order.
    let forms =
        secrets.iter().flat_map(|one| [one.clone(), one.iter().rev().copied().collect(), hex::encode(one).into()]);
    let forms: Vec<Vec<u8>> = forms.collect();
    // The public key is the control: it does reach the nodes, so the same search must find it.
    let shown: serde_json::Value = serde_json::from_str(&sh.read("ed.json")).unwrap();
    let control = hex::decode(shown["public_key"].as_str().unwrap()).unwrap();
    let control_rsa = hex::decode(sh.ok("symbolon key export-public rsa --format hex").text().trim()).unwrap();
    for place in ["disks", "memory/1", "memory/2", "memory/3"] {
        let content = read(place);
        let has = |wanted: &[u8]| memchr::memmem::find(&content, wanted).is_some();
        assert!(has(&control) && has(&control_rsa[..32]) && !forms.iter().any(|form| has(form)), "{place}");
    }
    assert!((1..=3).all(|node| secrets.iter().all(|secret| !cluster.log(node).contains(&hex::encode(secret)))));
}
