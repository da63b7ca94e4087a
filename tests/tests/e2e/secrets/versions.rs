//! A secret's life: writing, reading, grace periods, rollback and deletion, and handing it to a process.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use serde_json::json;
use symbolon_tests::{Cluster, PATIENCE, Shell, wait_until};

use super::{assert_enforced, column, json, shell};

#[test]
fn a_secret_has_versions_and_reaches_a_process() {
    let cluster = Cluster::start(3);
    let sh = shell(&cluster, &[("shop", "secret-reader", "shop/*"), ("deploy", "secret-writer", "shop/*")]);
    first_writers_share_the_default_key(&sh);
    values_are_exact(&sh);
    versions_come_and_go(&sh);
    a_process_gets_all_or_nothing(&sh);
}

fn first_writers_share_the_default_key(sh: &Shell) {
    sh.fails(
        5,
        "symbolon key create secrets --purpose encrypt",
        "echo x | symbolon --identity deploy secret put shop/a",
    );
    sh.ok(r#"for n in 1 2 3 4; do printf $n | symbolon secret put race -o json >$n.json 2>$n.err & pids+=($!); done
             for pid in "${pids[@]}"; do wait "$pid" || { cat ./*.err >&2; exit 1; }; done"#);
    let mut creators = 0;
    for writer in 1..=4 {
        let written: serde_json::Value = serde_json::from_str(&sh.read(&format!("{writer}.json"))).unwrap();
        let value = sh.ok(&format!("symbolon secret get race --version {}", written["version"]));
        assert_eq!(value.text(), writer.to_string(), "no write is lost");
        if !written["created_key"].is_null() {
            assert!(sh.read(&format!("{writer}.err")).contains("not backed up"));
            creators += 1;
        }
    }
    assert_eq!(creators, 1);
    sh.fails(5, "highest version of secret `race` is 4", "echo x | symbolon secret put race --if-latest 3");
    sh.fails(5, "no key named `other`", "echo x | symbolon secret put race --key other");
}

fn values_are_exact(sh: &Shell) {
    let largest: Vec<u8> = (0..=255).cycle().take(24 * 1024).collect();
    fs::write(sh.path("largest"), &largest).unwrap();
    sh.ok("symbolon secret put blob --from largest; symbolon secret put empty </dev/null").says("empty");
    assert_eq!(sh.ok("symbolon secret get blob").stdout, largest);
    assert_eq!(sh.ok("symbolon secret get empty").stdout, b"");
    sh.ok("touch old; chmod 644 old; symbolon secret get blob --out old; symbolon secret get blob --out new");
    for file in ["old", "new"].map(|file| sh.path(file)) {
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read(file).unwrap(), largest);
    }
    sh.fails(2, "at most 24576 bytes", "symbolon secret put blob </dev/zero");
    assert!(!sh.fails(2, "standard input", "symbolon secret put blob hunter2").stderr.contains("hunter2"));
    sh.fails(5, "symbolon secret list", "symbolon secret get missing --out none");
    assert!(!sh.path("none").exists());
}

fn versions_come_and_go(sh: &Shell) {
    let put = |value: &str, flags: &str| {
        json(sh, &format!("printf {value} | symbolon --identity deploy secret put shop/db {flags}"))
    };
    let get = |flags: &str| sh.run(&format!("symbolon --identity shop secret get shop/db {flags}"));
    put("one", "--if-latest 0");
    assert_eq!(put("two", "")["version"], 2);
    assert_eq!([get("").exits(0).text(), get("--version 1").exits(0).text()], ["two", "one"]);
    let history = json(sh, "symbolon secret history shop/db");
    assert_eq!(column(&history["versions"], "state"), json!(["grace", "current"]));
    assert_eq!(column(&history["versions"], "created_by"), json!(["deploy", "deploy"]));

    put("three", "--grace 1s");
    wait_until("the grace period ends", PATIENCE, || get("--version 2").code == 3);
    get("--version 2").exits(3).says("read old secret");
    assert_eq!(get("--version 1").exits(0).text(), "one", "its own grace period goes on");
    assert_enforced(&json(sh, "symbolon --identity deploy secret rollback shop/db --grace 0s"));
    assert_eq!(get("-o json").exits(0).json()["text"], "two");
    get("--version 3").exits(3);

    sh.fails(5, "is current", "symbolon secret delete shop/db --version 2");
    sh.ok("symbolon secret delete shop/db --version 3").prints("enforced: ");
    sh.fails(5, "no version 3", "symbolon secret get shop/db --version 3");
    assert_enforced(&json(sh, "symbolon secret delete shop/db"));
    get("").exits(5);
    assert_eq!(put("again", "")["version"], 1);
    assert_eq!(get("--version 1").exits(0).text(), "again");
}

fn a_process_gets_all_or_nothing(sh: &Shell) {
    sh.ok("printf 'k=1 $x\n' | symbolon secret put shop/api/access-key").says("final newline");
    let shown = r#"sh -c 'printf "%s|" "$DB" "$API_ACCESS_KEY" "${SYMBOLON_IDENTITY-none}"; exit 42'"#;
    let ran = sh.run(&format!("symbolon --identity shop secret run --env DB=shop/db --env-prefix shop -- {shown}"));
    assert_eq!(ran.exits(42).text(), "again|k=1 $x\n|none|");
    sh.ok("symbolon secret run --stdin blob -- cmp - largest");
    sh.ok(r#"symbolon secret run --env A=empty -- sh -c 'echo $$' >pid & wait $!; test "$(cat pid)" = $!"#);

    sh.fails(3, "`race`", "symbolon --identity shop secret run --env A=shop/db --env B=race -- touch started");
    sh.fails(2, "NUL", "symbolon secret run --env A=blob -- touch started");
    sh.fails(2, "would both set", "symbolon secret run --env A=race --env A=empty -- touch started");
    sh.fails(5, "no secret under `none/`", "symbolon secret run --env-prefix none -- touch started");
    sh.ok("printf x | symbolon --identity deploy secret put shop/ld-preload");
    sh.fails(2, "LD_PRELOAD", "symbolon secret run --env-prefix shop -- touch started");
    assert!(!sh.path("started").exists());
    sh.ok("symbolon secret run --env-prefix APP_=shop -- printenv APP_LD_PRELOAD").prints("x");
    sh.fails(127, "cannot run ./absent", "symbolon secret run --env A=empty -- ./absent");
}
