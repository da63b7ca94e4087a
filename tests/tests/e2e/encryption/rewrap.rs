//! `symbolon rewrap`.

use std::time::Instant;

use serde_json::Value;
use symbolon_tests::{PATIENCE, wait_until};

use super::{client, has_stock_age, start};

fn statuses(report: &Value) -> String {
    let files = report["files"].as_array().unwrap().iter();
    files.map(|file| format!("{}={} ", file["path"].as_str().unwrap(), file["status"].as_str().unwrap())).collect()
}

#[test]
fn a_ciphertext_that_is_left_behind_fails_the_command() {
    let (_cluster, sh) = start();
    sh.ok("mkdir d; symbolon -o json datakey new data --no-plaintext >d/key.json
        symbolon encrypt data plain --out file; tar -cf d/files.tar plain file; cp plain d
        symbolon encrypt data plain --armor | sed 's/$/\\\\n/' | tr -d '\\n' | sed 's/.*/[\"&\"]/' >d/armored.json
        symbolon encrypt inbox plain --out tip.age; symbolon key rotate data");
    let report = sh.run("symbolon rewrap d -o json").exits(2).json();
    assert_eq!(statuses(&report), "d/armored.json=failed d/files.tar=failed d/key.json=failed d/plain=skipped ");
    sh.ok("symbolon rewrap d --key inbox").says("4 skipped, 0 failed");
    sh.run("symbolon rewrap tip.age").exits(2).prints("--key");
}

#[test]
fn rewrapping_changes_headers_and_nothing_else() {
    let (cluster, sh) = start();
    sh.ok("mkdir -p d/sub; echo text >d/text
        symbolon encrypt data plain --out d/binary --context tenant=a; chmod 640 d/binary
        symbolon encrypt data plain --out d/sub/armored --armor --context tenant=b
        symbolon datakey new data --out d/key --key-out key --not-before 2020-01-01
        symbolon encrypt data plain --out outside; ln -s ../outside d/link
        symbolon encrypt data plain --out locked --not-before 1d
        symbolon encrypt data plain --out linked; ln linked linked2
        sed '1a -> added\\n' outside >altered
        symbolon key create other --purpose encrypt; symbolon key rotate data
        cp -a d before; cp outside outside.before");

    let planned = sh.ok("symbolon rewrap d d/binary --dry-run -o json; diff -r d before").json();
    let expected = "d/binary=would_rewrap d/key=would_rewrap d/link=skipped d/sub/armored=would_rewrap d/text=skipped ";
    assert_eq!(statuses(&planned), expected);
    sh.run(&format!("{} symbolon rewrap d", client(&cluster, "decrypter"))).exits(3).says("3 failed");
    sh.run("symbolon rewrap d/binary --to inbox").exits(2).prints("no context or time lock");
    sh.ok("diff -r d before");

    assert_eq!(statuses(&sh.ok("symbolon rewrap d -o json").json()), expected.replace("would_rewrap", "rewrapped"));
    sh.ok("cp -a d after; symbolon rewrap d; diff -r d after").says("0 rewrapped, 3 up to date, 2 skipped, 0 failed");
    sh.ok("cmp <(tail -c 140064 d/binary) <(tail -c 140064 before/binary); test $(stat -c %a d/binary) = 640
        grep -q 'BEGIN AGE' d/sub/armored; cmp outside outside.before; test -L d/link");

    // One failure stops no other file.
    let mixed =
        sh.run("symbolon rewrap altered linked locked missing outside --parallel 1").exits(6).says("1 rewrapped");
    mixed.prints("header of the file was altered").prints("hard links").prints("time-locked").prints("No such file");
    sh.run("symbolon rewrap d/link").exits(1).prints("symbolic link");
    sh.run("symbolon rewrap locked --dry-run").exits(5).prints("locked until");

    sh.ok("symbolon rewrap d --to other; symbolon key suspend data
        symbolon decrypt d/binary --key other --context tenant=a | cmp - plain
        symbolon decrypt d/sub/armored --context tenant=b | cmp - plain
        symbolon datakey unwrap d/key --out - | cmp - key");
    assert_eq!(sh.ok("symbolon datakey unwrap d/key -o json").json()["not_before"], "2020-01-01T00:00:00Z");
}

#[test]
fn a_file_under_a_withdrawn_latest_version_is_not_up_to_date() {
    let (cluster, sh) = start();
    let encrypt = |key: &str| {
        sh.ok(&format!("symbolon key create {key} --purpose encrypt"));
        sh.ok(&format!("echo x | symbolon encrypt {key} - --out {key}.age; symbolon rewrap {key}.age"))
            .says("1 up to date");
    };
    let is_refused = |key: &str, reason: &str, hint: &str| {
        sh.run(&format!("symbolon rewrap {key}.age")).exits(5).prints(reason).prints(hint);
    };
    let begun = Instant::now();
    encrypt("expired");
    sh.ok(&format!("symbolon key policy expired --max-age {}s", begun.elapsed().as_secs() + 10));

    for (key, withdrawal, state, hint) in [
        (
            "trimmed",
            "delete trimmed --version 1 --confirm trimmed",
            "is destroying",
            "key undelete trimmed --version 1",
        ),
        ("deleted", "delete deleted --confirm deleted", "is destroying", "without --version"),
        ("revoked", "revoke revoked --reason test", "is revoked", "key reopen revoked --version 1"),
    ] {
        encrypt(key);
        sh.ok(&format!("symbolon key {withdrawal}"));
        is_refused(key, state, hint);
    }

    sh.ok("symbolon key undelete trimmed --version 1; symbolon key undelete deleted; symbolon rewrap trimmed.age deleted.age");

    // A reopened version is no longer active.
    let custodian = client(&cluster, "auditor");
    sh.ok("symbolon group add custodians auditor");
    let waiting = sh.run("symbolon key reopen revoked --version 1 -o json").exits(5).error();
    sh.ok(&format!("{custodian} symbolon approval approve {}", waiting["details"]["proposal"]));
    sh.ok("symbolon key schedule revoked destroy --at 7d --confirm revoked");
    is_refused("revoked", "is rotated, and a destruction is scheduled", "key schedule revoked --cancel 1");
    sh.ok("symbolon key schedule revoked --cancel 1; symbolon key rotate revoked; symbolon rewrap revoked.age")
        .says("1 rewrapped");

    // Suspension alone loses nothing. With the revocation, it is how the agent deletes below state version 3.
    encrypt("scheduled");
    sh.ok("symbolon key suspend scheduled; symbolon rewrap scheduled.age").says("1 up to date");
    sh.ok("symbolon key schedule scheduled revoke --at 7d --reason 'deleted through symbolon-agent'");
    is_refused("scheduled", "is scheduled for", "key undelete scheduled");

    sh.ok("symbolon key schedule expired destroy --at 7d --confirm expired");
    wait_until("the expiry", PATIENCE, || cluster.cli().state("expired", 1) == "expired");
    is_refused("expired", "is expired, and a destruction is scheduled", "key schedule expired --cancel 1");
    sh.ok("symbolon key schedule expired --cancel 1; symbolon rewrap expired.age").says("1 up to date");
}

#[test]
fn a_file_under_several_keys_is_rewrapped_while_one_is_intact() {
    if !has_stock_age() {
        return;
    }
    let (_cluster, sh) = start();
    sh.ok("symbolon key create other --purpose encrypt
        age -r $(symbolon age recipient data) -r $(symbolon age recipient other) -o both plain
        symbolon key revoke other --reason test; symbolon key rotate data");
    sh.ok("symbolon rewrap both").says("1 rewrapped");
    sh.ok("symbolon rewrap both").says("1 up to date");
    sh.ok("symbolon key revoke data --reason test");
    sh.run("symbolon rewrap both").exits(5).prints("is revoked");
}
