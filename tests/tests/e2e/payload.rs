//! Keys for one purpose: `docs/payloads.md` as it stands, and what such keys refuse.

use symbolon_tests::{Cluster, Shell};

use crate::guides::blocks;

/// A key of each type that `docs/payloads.md` does not create, and what it signed.
const OTHER_TYPES: &str = "
    symbolon key create deploy --payload ssh-userauth --user deploy
    symbolon key create ssh-ca --payload ssh-certificate --certificate user --principal alice --max-validity 8h
    symbolon ssh-cert issue ssh-ca allowed_signers --principal alice --payload-out alice.tbs
    symbolon key create tls-ca --payload x509 --subject CN=Root --authority --max-validity 1d
    symbolon x509 root tls-ca --subject CN=Root --payload-out root.tbs --out root.crt
    symbolon key policy tls-ca --payload x509 --subject 'CN=*' --dns www --max-validity 1d
    symbolon x509 issue tls-ca --issuer root.crt --subject-key log --subject CN=www --payload-out www.tbs
    symbolon key create tokens --payload jws --issuer me --audience api --max-validity 15m
    symbolon jwt sign tokens --payload-out token
    symbolon key create builds --payload dsse --payload-type '*' --predicate-type urn:x
    symbolon attest builds notes.txt --predicate-type urn:x --payload-out statement.pae";

#[test]
fn each_type_of_key_signs_its_payload_and_nothing_else() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    let sh = Shell::new(cli);
    let script = blocks("docs/payloads.md".as_ref(), "sh") + OTHER_TYPES;
    assert!(script.matches("symbolon key create").count() == 7, "a type without a recipe:\n{script}");
    sh.ok(&script);

    let path = |file: &str| sh.path(file).to_str().unwrap().to_owned();
    // What each key signed, and the notes.
    let payloads = ["alice.tbs", "www.tbs", "token", "statement.pae", "checkpoint", "notes.txt"].map(path);
    let keys = ["ssh-ca", "tls-ca", "tokens", "builds", "log", "artifacts", "deploy"];
    for (number, key) in keys.iter().enumerate() {
        for (of, payload) in payloads.iter().enumerate() {
            if of == number && *key != "artifacts" {
                cli.ok(&["sign", key, payload]);
            } else {
                cli.refused(3, "payload_refused", &["sign", key, payload]);
            }
        }
    }

    // Files are signed for what the key is for, and the refusal says how.
    let refused = cli.refused(3, "payload_refused", &["sign", "artifacts", &path("notes.txt")]);
    assert!(refused.error()["message"].as_str().unwrap().contains("--format sshsig"), "{refused}");
    let sshsig = |namespace: &str| {
        let file = path("notes.txt");
        cli.call(&["sign", "artifacts", &file, "--format", "sshsig", "--namespace", namespace, "-o", "json"])
    };
    assert_eq!(sshsig("git").code, 0);
    assert_eq!(sshsig("email").exits(3).error_code(), "payload_refused");
    let shown = cli.json(&["key", "show", "artifacts"]);
    assert_eq!(shown["policy"]["payload"]["type"], "sshsig", "{shown}");
    assert_eq!(shown["policy"]["payload"]["namespaces"], serde_json::json!(["file", "git"]), "{shown}");

    // The authority's own certificate was made before that right was taken away.
    cli.refused(3, "payload_refused", &["sign", "tls-ca", &path("root.tbs")]);
    // A tighter rule holds as soon as it was answered, and says so.
    let changed = cli.json(&["key", "policy", "artifacts", "--payload", "sshsig", "--namespace", "file"]);
    assert_eq!(changed["enforced"], "byzantine", "{changed}");
    assert_eq!(sshsig("git").exits(3).error_code(), "payload_refused");
    let opened = cli.json(&["key", "policy", "artifacts", "--payload", "raw"]);
    assert_eq!(opened["enforced"], "byzantine", "as every change of a policy: {opened}");
    cli.ok(&["sign", "artifacts", &path("notes.txt")]);
}

#[test]
fn predicate_types_bind_every_form_of_in_toto_payload_type() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    let create = "symbolon key create --payload dsse --predicate-type 'https://slsa.dev/provenance/*' --payload-type";
    let named = "application/vnd.in-toto.provenance+json";
    sh.ok(&format!("{create} {named} named; {create} '*' any; {create} 'application/vnd.in-toto.*+json' family"));
    for (key, kind) in [("named", named), ("family", named), ("any", "Application/VND.in-toto+JSON; charset=utf-8")] {
        let sign = |predicate: &str| {
            let body = serde_json::json!({
                "_type": "https://in-toto.io/Statement/v1",
                "subject": [{"digest": {"sha256": "00"}}],
                "predicateType": predicate,
            });
            let body = body.to_string();
            cluster.cli().sign(key, format!("DSSEv1 {} {kind} {} {body}", kind.len(), body.len()).as_bytes())
        };
        sign("https://slsa.dev/provenance/v1").exits(0);
        sign("https://slsa.dev/verification_summary/v1").exits(3).says("predicate type");
    }
    for kind in ["application/json", "text/*", "*+xml"] {
        sh.fails(2, "can never apply", &format!("{create} '{kind}' never"));
    }
}

#[test]
fn dns_names_bind_the_common_name_of_a_certificate_without_alternative_names() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon key create ca --payload x509 --subject 'CN=*' --dns '*.example.org' --max-validity 2d
           openssl genpkey -algorithm ed25519 -out key");
    let sign = |subject: &str, extension: &str| {
        sh.run(&format!(
            "printf 'basicConstraints=CA:FALSE\n{extension}' >ext
             openssl x509 -new -subj '{subject}' -signkey key -days 1 -extfile ext |
               openssl asn1parse -strparse 4 -noout -out tbs
             symbolon sign ca tbs"
        ))
    };
    for subject in ["/CN=bank.test", "/CN=b*.bank.test", "/CN=intranet", "/CN=www.example.org/CN=bank.test"] {
        sign(subject, "").exits(3).says("common name");
    }
    sign("/CN=bank.test", "subjectAltName=DER:3000").exits(3);
    sign("/CN=www.example.org", "").exits(0);
    sign("/CN=Build Service", "").exits(0);
    sign("/CN=web", "subjectAltName=DNS:www.example.org").exits(0);
}
