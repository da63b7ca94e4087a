//! X.509 certificates, tokens and attestations, checked by OpenSSL, curl and PyJWT.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use symbolon_tests::{Cluster, PATIENCE, Shell, eventually, public_key, signature_of, skip, wait_until};

#[test]
fn a_chain_verifies_strictly_for_every_usual_key_type_and_serves_tls() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon key create root --payload x509 --subject '*' --authority --max-validity 30y
           symbolon key create ca --payload x509 --subject 'CN=*' --dns '*.example.org' --max-validity 30d
           symbolon x509 root root --subject '/C=DE/O=Example, Inc./CN=Root' --valid-for 30y --out root.crt
           symbolon x509 issue root --issuer root.crt --ca --subject-key ca --subject CN=Issuing --out ca.crt");
    let curves = ["P-256", "P-384", "P-521"].map(|curve| format!("ec -pkeyopt ec_paramgen_curve:{curve}"));
    for key in curves.iter().map(String::as_str).chain(["ed25519 -outform DER", "rsa:2048"]) {
        sh.ok(&format!(
            "openssl req -new -newkey {key} -nodes -keyout key -subj /CN=www.example.org -addext basicConstraints=CA:TRUE >csr
             symbolon x509 issue ca csr --issuer ca.crt --chain --out www.crt
             openssl verify -x509_strict -purpose sslserver -CAfile root.crt -untrusted www.crt www.crt"
        ));
        let shown = sh.ok("openssl x509 -in www.crt -noout -text").text();
        assert!(shown.contains("CA:FALSE") && shown.contains("DNS:www.example.org"), "{shown}");
    }
    let address = cluster.free_address();
    let _server = sh.spawn(&format!(
        "exec openssl s_server -quiet -www -accept {address} -key key -cert www.crt -cert_chain ca.crt"
    ));
    wait_until("the server to listen", PATIENCE, || std::net::TcpStream::connect(&address).is_ok());
    let curl = format!("curl -sS --noproxy '*' --cacert root.crt --connect-to ::{address}");
    sh.ok(&format!("{curl} https://www.example.org"));
    sh.run(&format!("{curl} https://other.example.org")).exits(60);

    sh.ok("openssl req -in csr -outform DER | LC_ALL=C sed s/www.example/xxx.example/ >forged
           openssl req -new -key key -subj /CN=web -addext subjectAltName=DNS:bank.test >foreign
           openssl req -new -key key -subj /CN=web -addext subjectAltName=email:root@example.org >mail
           symbolon x509 issue root --issuer root.crt --ca --usage server --subject-key ca --subject CN=Servers >servers.crt");
    for (code, cause, arguments) in [
        (3, "bank.test", "foreign --issuer ca.crt"),
        (2, "email:root@example.org", "mail --issuer ca.crt"),
        (2, "does not allow this usage", "csr --issuer servers.crt --usage client"),
        (2, "cannot be used with", "csr --issuer ca.crt --ca --dns example.org"),
        (2, "signature is wrong", "forged --issuer ca.crt"),
        (2, "found: PRIVATE KEY", "key --issuer ca.crt"),
        (2, "does not certify", "csr --issuer root.crt"),
        (2, "path length", "csr --issuer ca.crt --ca"),
        (2, "valid only until", "csr --issuer ca.crt --valid-for 6y"),
        (2, "also an input", "csr --issuer ca.crt --out ca.crt"),
    ] {
        sh.fails(code, cause, &format!("symbolon x509 issue ca {arguments}"));
    }
}

#[test]
fn a_master_key_issues_once_a_custodian_approves() {
    let cluster = Cluster::start(3);
    let (custodian, _) = cluster.new_client("custodian", "auditor", "*");
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon key create root --class master; symbolon group add custodians custodian");
    let root = "symbolon x509 root root --subject CN=Root --out root.crt --payload-out tbs";
    sh.fails(5, "add --wait", root);
    sh.fails(5, "withdrawn", &format!("{root} --wait 1s"));
    sh.fails(5, "withdrawn", "symbolon jwt sign root --valid-for 1s --wait 1h");
    sh.fails(5, "withdrawn", &format!("timeout --foreground --preserve-status -s INT 5 {root} --wait 1h"));
    std::thread::scope(|scope| {
        scope.spawn(|| sh.ok(&format!("{root} --wait 2m")));
        let digest = eventually("a proposal", PATIENCE, || {
            custodian.json(&["approval", "list"])["proposals"][0]["digest"].as_str().map(str::to_owned)
        });
        custodian.ok(&["approval", "show", &digest, "--file", sh.path("tbs").to_str().unwrap()]);
        custodian.ok(&["approval", "approve", &digest]);
    });
    sh.ok("openssl verify -x509_strict -check_ss_sig -CAfile root.crt root.crt");
}

#[test]
fn pyjwt_verifies_tokens_by_kid_until_their_version_is_revoked() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    if sh.run("/usr/bin/python3 -c 'import jwt, cryptography'").code != 0 {
        return skip("interop", "PyJWT", "python3-jwt and python3-cryptography are not installed");
    }
    sh.ok(r#"symbolon key create t --payload jws --issuer me --audience api --max-validity 10m
             symbolon jwt sign t --subject old >old; symbolon key rotate t
             echo '{"sub": "file", "roles": ["é"]}' | symbolon jwt sign t - --subject new --claim team=a --valid-for 5m >new"#);
    let decode = |file: &str| {
        sh.run(&format!(
            r#"symbolon key export-public t --format jwks | /usr/bin/python3 -c '
import json, sys, jwt
token = open("{file}").read().strip()
key = jwt.PyJWKSet.from_json(sys.stdin.read())[jwt.get_unverified_header(token)["kid"]]
print(json.dumps(jwt.decode(token, key.key, ["EdDSA"], audience="api", issuer="me")))'"#
        ))
    };
    let lifetime = |claims: &Value| claims["exp"].as_u64().unwrap() - claims["iat"].as_u64().unwrap();
    let [old, new] = ["old", "new"].map(|file| decode(file).exits(0).json());
    assert_eq!((lifetime(&old), lifetime(&new)), (600, 300));
    assert_eq!([&new["sub"], &new["roles"][0], &new["team"]], ["new", "é", "a"]);
    sh.ok("symbolon key revoke t --version 1 --reason leaked");
    decode("old").exits(1).says("t/1");
    decode("new").exits(0);
    sh.fails(2, "before its `nbf`", r#"echo '{"nbf": 99999999999}' | symbolon jwt sign t -"#);
    sh.fails(3, "max validity 10m", "symbolon jwt sign t --valid-for 1y");
    sh.fails(3, "audience", "symbolon jwt sign t --audience other");
    sh.fails(2, "must be a number", "symbolon jwt sign t --claim exp=tomorrow");
}

#[test]
fn an_attestation_names_its_files_and_verifies() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    let kind = "application/vnd.in-toto.provenance+json";
    sh.ok(&format!("symbolon key create b --payload dsse --payload-type {kind} --predicate-type 'urn:ok*'"));
    let digest = sh.ok("truncate -s 2M app; echo '{\"by\": \"é\"}' >p; sha256sum app | cut -c-64").text();
    let envelope = sh
        .ok(&format!("symbolon attest b app --subject image@sha256:{digest} --predicate-type urn:ok --predicate p"))
        .json();
    let body = String::from_utf8(STANDARD.decode(envelope["payload"].as_str().unwrap()).unwrap()).unwrap();
    let signature = signature_of(&json!({"signature": envelope["signatures"][0]["sig"]}));
    let signed = format!("DSSEv1 39 {kind} {} {body}", body.len());
    assert!(public_key(cluster.cli(), "b", None).verifies_raw(signed.as_bytes(), &signature));
    let statement: Value = serde_json::from_str(&body).unwrap();
    assert_eq!(
        statement["subject"],
        json!(["image", "app"].map(|name| json!({"name": name, "digest": {"sha256": digest}})))
    );
    assert_eq!([&statement["predicate"]["by"], &envelope["payloadType"]], ["é", kind]);
    assert_eq!(
        sh.ok(&format!("echo '{body}' | symbolon attest b --statement -")).json()["payload"],
        envelope["payload"]
    );
    sh.fails(3, "predicate type", "symbolon attest b app --predicate-type urn:other");
}

#[test]
fn openssl_honours_revocation_lists_and_answers_requests() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    let rule = "--payload x509 --subject 'CN=*.example.org' --dns '*.example.org' --ip 10.0.0.0/8 \
                --uri 'spiffe://example.org/*' --max-validity 30d";
    sh.ok(&format!("symbolon key create ca {rule}; symbolon key create leaf"));
    sh.fails(3, "--allow-csr", "symbolon x509 csr ca --ca --subject CN=Issuing");
    sh.ok(&format!(
        "symbolon key policy ca {rule} --allow-csr
         symbolon x509 csr ca --ca --subject CN=Issuing --out ca.csr
         openssl req -x509 -newkey ed25519 -nodes -subj /CN=Root -keyout root.key -out root.crt
         openssl x509 -req -in ca.csr -CA root.crt -CAkey root.key -copy_extensions copy -days 40 -out ca.crt
         symbolon x509 csr leaf --subject CN=WWW.Example.org --dns WWW.Example.org --ip 10.1.2.3 --out leaf.csr
         openssl req -in leaf.csr -verify -noout"
    ));
    let issue = "symbolon x509 issue ca leaf.csr --issuer ca.crt";
    sh.fails(3, "IP address 11.0.0.1", &format!("{issue} --ip 11.0.0.1"));
    sh.ok(&format!("symbolon key policy ca {rule} --subject 'CN=*'; {issue} --ip 10.0.0.1 --subject CN=10.0.0.1"));
    sh.fails(3, "bank.test", &format!("{issue} --ip 10.0.0.1 --subject CN=bank.test"));
    sh.ok(&format!("symbolon key policy ca {rule}"));
    sh.fails(3, "URI", &format!("{issue} --uri spiffe://example.com/web"));
    sh.ok(&format!(
        "{issue} --out 1.crt; {issue} --out 3.crt
         {issue} --uri spiffe://example.org/web --crl-url http://example.org/ca.crl --out 2.crt"
    ));
    sh.ok("openssl x509 -in 1.crt -noout -text").prints("DNS:WWW.Example.org, IP Address:10.1.2.3");
    sh.ok("openssl x509 -in 2.crt -noout -text").prints("URI:spiffe://example.org/web").prints("/ca.crl");

    let crl = "symbolon x509 crl ca --issuer ca.crt --out ca.crl";
    let verify =
        |file: &str| format!("openssl verify -crl_check -CRLfile ca.crl -CAfile root.crt -untrusted ca.crt {file}");
    sh.fails(3, "--allow-crl", &format!("{crl} --first"));
    sh.ok(&format!("symbolon key policy ca {rule} --allow-crl; {crl} --first; {}", verify("1.crt")));
    sh.ok(&format!(
        "cp ca.crl old.crl
         {crl} --previous ca.crl --revoke 1.crt --reason key-compromise
         {crl} --previous ca.crl --revoke 1.crt --serial $(openssl x509 -in 2.crt -noout -serial)
         {}",
        verify("3.crt")
    ));
    for revoked in ["1.crt", "2.crt"] {
        sh.fails(2, "certificate revoked", &verify(revoked));
    }
    let shown = sh.ok("openssl crl -in ca.crl -noout -text -crlnumber").prints("crlNumber=0x03").text();
    assert_eq!(["Serial Number", "Key Compromise"].map(|text| shown.matches(text).count()), [2, 1]);
    assert!(!sh.ok("openssl asn1parse -in ca.crl").text().contains("GENERALIZEDTIME"));

    let before = sh.read("ca.crl");
    sh.ok("symbolon x509 root leaf --subject CN=Issuing >other.crt; symbolon x509 crl leaf --issuer other.crt --first >other.crl");
    for (code, cause, arguments) in [
        (2, "--previous", ""),
        (2, "did not issue it", "--previous ca.crl --revoke other.crt"),
        (2, "did not sign it", "--previous other.crl"),
        (2, "would be lost", "--first"),
        (2, "would be lost", "--previous old.crl"),
        (2, "--revoke", "--previous ca.crl --reason superseded"),
        (3, "allowed: 2592000 s", "--previous ca.crl --valid-for 31d"),
    ] {
        sh.fails(code, cause, &format!("{crl} {arguments}"));
    }
    sh.fails(2, "would be lost", &format!("{issue} --out ca.crl"));
    assert_eq!(sh.read("ca.crl"), before);
}
