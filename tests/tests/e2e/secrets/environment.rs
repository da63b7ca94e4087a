//! Fields of secrets, and `.env` files.

use serde_json::json;
use symbolon_tests::Cluster;

use super::{json, shell};

#[test]
fn a_field_is_read_alike_by_get_and_run() {
    let cluster = Cluster::start(3);
    let sh = shell(&cluster, &[]);
    sh.ok(r#"echo '{"user": "ann", "value": "a\"b"}' | symbolon secret put shop/db; printf old | symbolon secret put shop/pw"#);
    assert_eq!(sh.ok("symbolon secret get shop/db --field value").text(), "a\"b");
    assert_eq!(json(&sh, "symbolon secret get shop/db --field user")["text"], "ann");
    sh.fails(5, "has no field `port`", "symbolon secret get shop/db --field port");

    let run = "symbolon secret run --env U=shop/db#user --stdin shop/db --env-prefix shop --field value";
    assert_eq!(sh.ok(&format!("{run} -- sh -c 'printf %s/ $U $PW; cat'")).text(), "ann/old/a\"b");
    sh.ok("symbolon secret run --env DB=shop/db -- printenv DB").prints("\"user\"").says("DB gets a whole JSON object");
    sh.fails(5, "has no field `user`", "symbolon secret run --env-prefix shop --field user -- touch started");
    assert!(!sh.path("started").exists());
}

#[test]
fn an_import_writes_nothing_unless_it_can_write_all_and_is_safe_to_repeat() {
    const IMPORT: &str = "symbolon secret import shop --from .env";
    let cluster = Cluster::start(3);
    let sh = shell(&cluster, &[("writer", "secret-writer", "shop/*")]);
    let refused = sh.fails(2, "line 2", &format!("printf 'A=1\\nB=$hunter2\\n' >.env; {IMPORT}"));
    assert!(!refused.stderr.contains("hunter2"), "{refused}");

    for (text, cause) in [
        (
            format!("SESSION_KEY={}\n{}hunter2=", "Ab3d".repeat(15), "Ab3d".repeat(4)),
            "line 2 seems to be the end of a base64",
        ),
        (format!("KEY=\n{}hunter2=", "Ab3d".repeat(9)), "line 2 seems to be the end of a base64"),
        ("A=\"encrypted:BDqhunter2\"".to_owned(), "line 1 is still encrypted"),
        ("export A=1 B=hunter2".to_owned(), "line 1 seems to set several variables"),
        ("A=\u{a0}\"hunter2\"".to_owned(), "line 1 has a no-break space"),
        ("A=„hunter2“".to_owned(), "line 1 starts its value with a backtick or a typographic quote"),
    ] {
        std::fs::write(sh.path(".env"), text).unwrap();
        let refused = sh.fails(2, cause, IMPORT);
        assert!(!refused.stderr.contains("hunter2"), "{refused}");
    }

    let first = json(&sh, &format!(r#"printf 'export B="x\\ny"\r\n' >.env; {IMPORT}"#));
    assert_eq!((&first["written"], &first["created_key"]["key"]), (&json!(["shop/B"]), &json!("secrets")));
    let second = json(&sh, &format!("echo C=3 >>.env; {IMPORT}"));
    assert_eq!((&second["written"], &second["unchanged"]), (&json!(["shop/C"]), &json!(["shop/B"])));
    let variables = r#"symbolon secret run --env-prefix shop -- sh -c 'printf %s/ "$A" "$B" "$C"'"#;

    sh.fails(5, "`shop/C` exists with another value", &format!("printf 'A=1\\nC=4' >.env; {IMPORT}"));
    sh.fails(5, "cannot be compared", &format!("{IMPORT} --identity writer"));
    assert_eq!(sh.ok(variables).text(), "/x\ny/3/");
    sh.ok(&format!("{IMPORT} --identity writer --overwrite"));
    assert_eq!(sh.ok(variables).text(), "1/x\ny/4/");
}
