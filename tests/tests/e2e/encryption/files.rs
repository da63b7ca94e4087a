//! `symbolon encrypt` and `decrypt`.

use std::fs;
use std::io::{Read as _, Write as _};

use nix::sys::signal::{Signal, kill};
use symbolon_client::Name;
use symbolon_client::encryption::EncryptOptions;
use symbolon_client::file::{Encoding, EncryptedFile};
use symbolon_client::wrapped::DecryptOptions;
use symbolon_tests::{Cluster, PATIENCE, Shell, wait_until};

use super::{client, start};

fn temporaries(sh: &Shell) -> usize {
    let names = fs::read_dir(sh.path("")).unwrap().map(|entry| entry.unwrap().file_name());
    names.filter(|name| name.to_string_lossy().starts_with(".symbolon-")).count()
}

#[test]
fn a_file_decrypts_whole_or_not_at_all() {
    let (cluster, sh) = start();
    let encrypter = client(&cluster, "encrypter");
    let decrypter = client(&cluster, "decrypter");
    let made = sh.ok(&format!("{encrypter} symbolon encrypt data plain --out f --context tenant=a -o json")).json();
    assert_eq!((&made["version"], &made["bytes"]), (&1.into(), &140_000.into()));
    sh.ok(&format!(
        "echo old >out; chmod 644 out; {decrypter} symbolon decrypt f --out out --context tenant=a --key data
        cmp out plain; test $(stat -c %a out) = 600"
    ));

    // Pipes, an empty file, armor as Windows saves it, and a context far beyond the limits of request attributes.
    sh.ok(r#"long=(--context "note=$(printf '%7000s' x)" --context={a,b,c,d,e,f,g,h,i}=1)
        symbolon encrypt data "${long[@]}" <plain | symbolon decrypt - "${long[@]}" | cmp - plain
        symbolon encrypt data </dev/null | symbolon decrypt | cmp - /dev/null
        echo text | symbolon encrypt data --armor >armored
        { echo; sed 's/$/ \r/' armored; } | iconv -t UTF-16 | symbolon decrypt | grep -x text"#);

    sh.ok(r#"head -c -1 f >short; head -c -8944 f >chunk-missing; { cat f; echo; } >long; { cat armored; echo x; } >armored-long
        { head -c 100000 f; printf 12345678; tail -c +100009 f; } >changed
        symbolon encrypt data plain --out locked --not-before 1d --context tenant=a
        echo kept >kept; rm out"#);
    for (code, cause, command) in [
        (6, "altered", "symbolon decrypt short --context tenant=a"),
        (6, "truncated", "symbolon decrypt chunk-missing --context tenant=a"),
        (6, "extended", "symbolon decrypt long --context tenant=a"),
        (6, "altered", "symbolon decrypt changed --context tenant=a"),
        (6, "after end marker", "symbolon decrypt armored-long"),
        (6, "not an age file", "symbolon decrypt plain"),
        (6, "exactly these names: tenant", "symbolon decrypt f"),
        (6, "a value differs", "symbolon decrypt f --context tenant=b"),
        (6, "not `inbox`", "symbolon decrypt f --context tenant=a --key inbox"),
        (5, "time-locked until", "symbolon decrypt locked --context tenant=a"),
        (3, "decrypt", &format!("{encrypter} symbolon decrypt f --context tenant=a")),
        (3, "encrypt", &format!("{decrypter} symbolon encrypt data plain")),
        (2, "given twice", "symbolon encrypt data plain --context a=1 --context a=2"),
        (2, "no context or time lock", "symbolon encrypt inbox plain --not-before 1d"),
    ] {
        sh.fails(code, cause, &format!("{command} --out out || {command} --out kept"));
        assert!(!sh.path("out").exists() && sh.read("kept") == "kept\n" && temporaries(&sh) == 0, "{command}");
    }
    sh.fails(2, "also an input", "symbolon encrypt data plain --out plain");
    sh.fails(2, "also an input", "symbolon decrypt --context tenant=a --out f <f");
    sh.fails(1, "private key", "symbolon decrypt f --context tenant=a --out $SYMBOLON_IDENTITY");
    sh.fails(1, "No space left", "symbolon decrypt f --context tenant=a --out /dev/full");

    // The input stalls after its first chunks, and the user gives up.
    let mut stalled = sh.spawn(
        "mkfifo pipe; exec 3<>pipe; head -c 100000 f >&3 & exec symbolon decrypt pipe --context tenant=a --out out",
    );
    wait_until("the output to be started", PATIENCE, || {
        let caught = fs::read_to_string(format!("/proc/{}/status", stalled.pid())).unwrap();
        let caught = caught.lines().find_map(|line| line.strip_prefix("SigCgt:")).unwrap().trim().to_owned();
        u64::from_str_radix(&caught, 16).unwrap() & (1 << 14) != 0 && temporaries(&sh) == 1
    });
    kill(stalled.pid(), Signal::SIGTERM).unwrap();
    wait_until("it to end", PATIENCE, || stalled.succeeded() == Some(false));
    assert!(!sh.path("out").exists() && temporaries(&sh) == 0);
}

#[tokio::test]
async fn every_byte_of_a_file_is_authenticated() {
    let cluster = Cluster::start(3);
    cluster.cli().ok(&["key", "create", "data", "--purpose", "encrypt"]);
    let client = cluster.cli().library().await;
    let key = Name::new("data").unwrap();
    let encryptor = client.file_encryptor(&key, &EncryptOptions::default()).await.unwrap();
    let mut writer = encryptor.writer(Vec::new(), Encoding::Binary).unwrap();
    writer.write_all(b"payload").unwrap();
    let file = writer.finish().unwrap();

    let decrypt = async |bytes: Vec<u8>| {
        let file = EncryptedFile::open(bytes.as_slice()).ok()?;
        let mut plaintext = Vec::new();
        let key = client.unlock_file(file.header(), &DecryptOptions::default()).await.ok()?;
        file.decrypt(&key).ok()?.read_to_end(&mut plaintext).ok().map(|_| plaintext)
    };
    assert_eq!(decrypt(file.clone()).await.unwrap(), b"payload");
    for at in 0..file.len() {
        let mut changed = file.clone();
        changed[at] ^= 1;
        assert_eq!(decrypt(changed).await, None, "byte {at} changed");
        assert_eq!(decrypt(file[..at].to_vec()).await, None, "cut at {at}");
    }
}
