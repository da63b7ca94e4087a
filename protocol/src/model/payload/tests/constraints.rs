//! What each type allows and refuses.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::*;

fn refused(rule: &ContentRule, payload: &[u8], why: &str) {
    let said = admit(rule, payload);
    assert!(said.as_ref().is_err_and(|said| said.contains(why)), "{why}: {said:?}");
}

/// The same with other bytes of the same length in one place.
fn changed(payload: &[u8], from: &[u8], to: &[u8]) -> Vec<u8> {
    let at = payload.windows(from.len()).position(|window| window == from).unwrap();
    [&payload[..at], to, &payload[at + from.len()..]].concat()
}

const DAY_MS: u64 = 24 * 3_600_000;

#[test]
fn patterns() {
    for wrong in ["", "a\nb", "a?b", &"x".repeat(256)] {
        assert!(Pattern::new(wrong).is_err(), "{wrong:?}");
    }
    let pattern = Pattern::new("*.example.org").unwrap();
    assert!(pattern.covers("a.b.example.org") && !pattern.covers("example.org") && !pattern.covers("a.example.org."));
    assert_eq!(pattern::allow(&names(&["b", "a*"]), "user", "abc"), Ok(()));
    let said = pattern::allow(&names(&["b", "a*"]), "user", "\n").unwrap_err().to_string();
    assert_eq!(said, r#"the user "\n" is not allowed; allowed: a*, b"#);
}

#[test]
fn a_rule_allows_something() {
    let none = Patterns::new;
    let max_validity_ms = DAY_MS;
    let certificate = SshCertificate {
        kind: CertificateKind::User,
        principals: none(),
        any_principal: false,
        max_validity_ms,
        options: none(),
    };
    let endless = SshCertificate { any_principal: true, max_validity_ms: 0, ..certificate.clone() };
    let statements = names(&["application/*"]);
    let jws = |max_validity_ms| Jws {
        types: names(&["JWT"]),
        issuers: names(&["a"]),
        audiences: names(&["b"]),
        max_validity_ms,
    };
    for rule in [
        ContentRule::SshUserauth(SshUserauth { users: none() }),
        ContentRule::SshCertificate(certificate),
        ContentRule::SshCertificate(endless),
        ContentRule::Sshsig(Sshsig { namespaces: none() }),
        ContentRule::X509(X509 { subjects: none(), dns_names: none(), authority: true, max_validity_ms }),
        ContentRule::Jws(jws(0)),
        ContentRule::Jws(Jws { audiences: none(), ..jws(max_validity_ms) }),
        ContentRule::Dsse(Dsse { payload_types: statements, predicate_types: none() }),
        ContentRule::Checkpoint(Checkpoint { origins: none() }),
    ] {
        assert_eq!(rule.check().unwrap_err().code, ErrorCode::InvalidArgument, "{rule:?}");
    }
    let others = Dsse { payload_types: names(&["text/x-own"]), predicate_types: none() };
    assert_eq!(ContentRule::Dsse(others).check(), Ok(()), "without statements there are no predicates");
}

#[test]
fn logins() {
    let rule = ContentRule::SshUserauth(SshUserauth { users: names(&["nobody"]) });
    let login = payload("login");
    assert_eq!(admit(&rule, &login), Ok(()));
    refused(&rule, &changed(&login, b"nobody", b"rooted"), r#"the user "rooted""#);
    // For `sshd` these are logins as `root`.
    let any = ContentRule::SshUserauth(SshUserauth { users: names(&["*"]) });
    refused(&any, &changed(&login, b"nobody", b"root:x"), "a style or a role");
    refused(&any, &changed(&login, b"nobody", b"root/x"), "a style or a role");
    refused(&rule, &changed(&login, b"ssh-connection", b"ssh-connectioN"), "the service");
    refused(&rule, &changed(&login, b"publickey\x01", b"publickey\x00"), "only asks whether");
    refused(&rule, &changed(&login, b"\x20\x21\x52", b"\x20\x21\x53"), "is not the key");
    refused(&rule, &changed(&login, &[0, 0, 0, 64], &[0, 0, 0, 63]), "session id");
}

#[test]
fn ssh_certificates() {
    let rule = SshCertificate {
        kind: CertificateKind::User,
        principals: names(&["alice", "dep*"]),
        any_principal: false,
        max_validity_ms: MONTH_MS,
        options: names(&["permit-*"]),
    };
    let of = ContentRule::SshCertificate;
    let alice = payload("user certificate, ed25519");
    assert_eq!(admit(&of(rule.clone()), &alice), Ok(()));
    refused(&of(SshCertificate { principals: names(&["alice"]), ..rule.clone() }), &alice, r#"principal "deploy""#);
    refused(&of(SshCertificate { options: names(&["permit-pty"]), ..rule.clone() }), &alice, "permit-X11");
    refused(&of(SshCertificate { kind: CertificateKind::Host, ..rule.clone() }), &alice, "for a user");
    refused(&of(SshCertificate { max_validity_ms: 29 * DAY_MS, ..rule.clone() }), &alice, "2592000 s");
    let listed = changed(&alice, b"deploy", b"dep,me");
    refused(&of(rule.clone()), &listed, "holds a comma");
    refused(&of(rule.clone()), &payload("host certificate"), "for a host");
    refused(&of(rule.clone()), &payload("user certificate for everybody"), "names no principal");
    refused(&of(rule.clone()), &payload("user certificate, restricted"), "backup");
    refused(&of(rule.clone()), &changed(&alice, b"permit-pty", b"permit-zzz"), "not in order");
    refused(&of(rule), &changed(&alice, b"\x20\x21\x52", b"\x20\x21\x53"), "is not the key");
}

#[test]
fn what_is_certified_ends_in_time() {
    let (_, now_ms, public_key) = vectors();
    let signer = Signer { key: &core(public_key), now_ms };
    let now_s = now_ms / 1000;
    let day_s = 86_400;
    let check = |from_s, until_s| signer.check_validity(DAY_MS, from_s, until_s).is_ok();
    assert!(check(Some(now_s), now_s + day_s) && check(None, now_s + day_s));
    assert!(check(Some(now_s + 30), now_s + day_s + 30) && check(Some(now_s - 120), now_s + day_s), "clocks differ");
    assert!(!check(None, now_s + day_s + 301));
    assert!(!check(Some(now_s + 1_000_000), now_s + 1_000_000 + day_s), "one that begins later");
    assert!(!check(Some(now_s - day_s), now_s + day_s), "two days");
    assert!(!check(Some(now_s), now_s) && !check(Some(0), u64::MAX) && !check(None, u64::MAX));
}

#[test]
fn x509_certificates() {
    let rule = X509 {
        subjects: names(&["C=DE", "O=Example, Inc.", "CN=*.example.org"]),
        dns_names: names(&["*.example.org"]),
        authority: false,
        max_validity_ms: MONTH_MS,
    };
    let of = ContentRule::X509;
    let server = payload("certificate: a server's");
    assert_eq!(admit(&of(rule.clone()), &server), Ok(()));
    refused(&of(X509 { subjects: names(&["C=DE"]), ..rule.clone() }), &server, "O=Example, Inc.");
    refused(&of(X509 { dns_names: names(&["www.*"]), ..rule.clone() }), &server, "*.api.example.org");
    refused(&of(X509 { max_validity_ms: DAY_MS, ..rule.clone() }), &server, "allowed: 86400 s");
    refused(&of(rule.clone()), &payload("certificate: of an authority below"), "of an authority");
    let own = payload("certificate: an authority's own, with constraints");
    let subjects = names(&["O=Example", "CN=Example Root"]);
    refused(&of(X509 { subjects: subjects.clone(), ..rule.clone() }), &own, "of an authority");
    assert_eq!(admit(&of(X509 { subjects, authority: true, ..rule.clone() }), &own), Ok(()));
    // Who may use its key for OCSP says which certificates of the authority are revoked.
    let use_of = |last: u8| [&[0x2b, 6, 1, 5, 5, 7, 3][..], &[last]].concat();
    refused(&of(rule.clone()), &changed(&server, &use_of(1), &use_of(9)), "speaks for one");
    let authority = of(X509 { authority: true, ..rule.clone() });
    assert_eq!(admit(&authority, &changed(&server, &use_of(1), &use_of(9))), Ok(()));
    // A name with a NUL, which some take for its end.
    refused(&of(rule.clone()), &changed(&server, b"www.example.org0", b"ww\0.example.org0"), "of a name is not text");
    refused(&of(rule.clone()), &changed(&server, b"\x82\x0fwww.", b"\x82\x0fww\0."), "not a DNS name");
    // `FALSE` is left out in DER: it is the default.
    let explicit = changed(&server, b"\x01\x01\xff\x04\x02\x30\x00", b"\x01\x01\x00\x04\x02\x30\x00");
    refused(&of(rule.clone()), &explicit, "not in DER");
    // Another algorithm: Ed448 in the place of Ed25519.
    refused(&of(rule), &changed(&server, b"\x06\x03\x2b\x65\x70", b"\x06\x03\x2b\x65\x71"), "another algorithm");
}

fn token(header: &str, claims: &str) -> Vec<u8> {
    [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part)).join(".").into_bytes()
}

#[test]
fn untyped_tokens_and_fractional_times_each_need_their_option() {
    let rule = |types| {
        ContentRule::Jws(Jws {
            types: names(types),
            issuers: names(&["*"]),
            audiences: names(&["*"]),
            max_validity_ms: 900_000,
        })
    };
    let expiring =
        |exp: &str| token(r#"{"alg":"EdDSA","typ":"JWT"}"#, &format!(r#"{{"iss":"joe","aud":"api","exp":{exp}}}"#));
    let untyped = token(r#"{"alg":"EdDSA"}"#, r#"{"iss":"joe","aud":"api","exp":1}"#);
    let may_omit = rule(&["at+jwt", Jws::UNTYPED]);
    let may_round = rule(&["*", Jws::FRACTIONAL_TIME]);
    refused(&rule(&["*", "<*>"]), &untyped, "--allow-untyped");
    refused(&may_round, &untyped, "--allow-untyped");
    assert_eq!(admit(&may_omit, &untyped), Ok(()));
    refused(&may_omit, &expiring("1"), r#"type "JWT""#);
    refused(&may_omit, &token(r#"{"alg":"EdDSA","Typ":"JWT"}"#, "{}"), "another spelling");
    refused(&may_omit, &token(r#"{"alg":"EdDSA","typ":null}"#, "{}"), "not text");

    refused(&rule(&["*", "<*>", Jws::UNTYPED]), &expiring("1.5"), "--allow-fractional-time");
    let last_s = (vectors().1 + 900_000 + limits::VALIDITY_SLACK_MS) / 1000;
    assert_eq!(admit(&may_round, &expiring(&format!("{}.5", last_s - 1))), Ok(()));
    refused(&may_round, &expiring(&format!("{last_s}.5")), "allowed: 900 s");
    for exp in ["-0.5", "1e300"] {
        refused(&may_round, &expiring(exp), "whole number");
    }
}

#[test]
fn an_origin_with_spaces_needs_a_pattern_with_spaces() {
    let rule = |origins| ContentRule::Checkpoint(Checkpoint { origins: names(origins) });
    let of = |origin: &str| CHECKPOINT.replacen("example.com/behind-the-sofa", origin, 1).into_bytes();
    assert_eq!(admit(&rule(&["go.sum database tree"]), &of("go.sum database tree")), Ok(()));
    assert_eq!(admit(&rule(&["rekor.example - *"]), &of("rekor.example - 12")), Ok(()));
    refused(&rule(&["*", "another log"]), &of("go.sum database tree"), "a space");
    refused(&rule(&["* *"]), &of("a b+c"), "`+`");
    refused(&rule(&["* *"]), &of("DSSEv1 1 a 56 "), "DSSE");
}

#[test]
fn tokens() {
    let rule = Jws {
        types: names(&["JWT"]),
        issuers: names(&["https://issuer.example.org", "joe"]),
        audiences: names(&["api", "web"]),
        max_validity_ms: 900_000,
    };
    let of = ContentRule::Jws;
    let good = payload("token");
    assert_eq!(admit(&of(rule.clone()), &good), Ok(()));
    refused(&of(Jws { issuers: names(&["joe"]), ..rule.clone() }), &good, "issuer");
    refused(&of(Jws { audiences: names(&["api"]), ..rule.clone() }), &good, r#"audience "web""#);
    refused(&of(Jws { types: names(&["at+jwt"]), ..rule.clone() }), &good, r#"type "JWT""#);
    refused(&of(Jws { max_validity_ms: 60_000, ..rule.clone() }), &good, "allowed: 60 s");

    // RFC 7519, section 3.1, has another algorithm; with ours it has no audience, and ended long ago.
    let claims = "{\"iss\":\"joe\",\r\n \"exp\":1300819380,\r\n \"http://example.com/is_root\":true}";
    let of_rfc = b"eyJ0eXAiOiJKV1QiLA0KICJhbGciOiJIUzI1NiJ9.eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ";
    assert_eq!(token("{\"typ\":\"JWT\",\r\n \"alg\":\"HS256\"}", claims), of_rfc);
    refused(&of(rule.clone()), of_rfc, "neither EdDSA nor Ed25519");
    let header = r#"{"typ":"JWT","alg":"Ed25519"}"#;
    refused(&of(rule.clone()), &token(header, claims), "names no audience");
    let for_api = claims.replace('{', r#"{"aud":"api","#);
    assert_eq!(admit(&of(rule.clone()), &token(header, &for_api)), Ok(()));
    // RFC 8037, A.4, signs a text.
    refused(&of(rule.clone()), b"eyJhbGciOiJFZERTQSJ9.RXhhbXBsZSBvZiBFZDI1NTE5IHNpZ25pbmc", "not a JSON object");

    let rule = of(rule);
    for (header, claims, why) in [
        (r#"{"alg":"EdDSA"}"#, for_api.as_str(), "`typ` is missing"),
        (r#"{"alg":"EdDSA","typ":"JWT","crit":["b64"],"b64":false}"#, &for_api, "changes what is signed"),
        (r#"{"alg":"none","alg":"EdDSA","typ":"JWT"}"#, &for_api, "occurs twice"),
        (header, r#"{"iss":"joe","aud":"api","exp":1,"x":{"a":1,"a":2}}"#, "occurs twice"),
        (header, r#"{"iss":"joe","aud":"api"}"#, "`exp` is missing"),
        (header, r#"{"iss":"joe","aud":"api","exp":1.5}"#, "whole number"),
        (header, r#"{"iss":"joe","aud":"api","exp":99999999999}"#, "allowed: 900 s"),
        (header, r#"{"iss":"joe","aud":["api",7],"exp":1}"#, "a value that is not text"),
        (header, r#"{"iss":["joe"],"aud":"api","exp":1}"#, "`iss` is not text"),
        (header, r#"{"iss":"joe","aud":"api","exp":1} "#, "not a JSON object"),
        // For others these are tokens for `admin`, without an end, and with an issuer like no other.
        (header, r#"{"iss":"joe","aud":"api","exp":1,"Aud":"admin"}"#, "another spelling of `aud`"),
        (header, r#"{"iss":"joe","aud":"api","exp":1,"EXP":99999999999}"#, "another spelling of `exp`"),
        (header, "{\"iss\":\"joe\",\"aud\":\"api\",\"exp\":1,\"i\u{17f}s\":\"x\"}", "another spelling of `iss`"),
        (header, r#"{"iss":"joe","aud":"api","exp":1,"aud\u0000":"admin"}"#, "contains a NUL"),
        (r#"{"alg":"EdDSA","typ":"JWT","B64":false}"#, &for_api, "another spelling of `b64`"),
    ] {
        refused(&rule, &token(header, claims), why);
    }
    let deep = format!("{{\"x\":{}{}}}", "[".repeat(100_000), "]".repeat(100_000));
    refused(&rule, &token(header, &deep), "not strict JSON");
}

#[test]
fn envelopes() {
    let statements = names(&["application/vnd.in-toto+json"]);
    let rule = Dsse { payload_types: statements, predicate_types: names(&["https://slsa.dev/provenance/*"]) };
    let of = ContentRule::Dsse;
    let good = payload("in-toto statement");
    assert_eq!(admit(&of(rule.clone()), &good), Ok(()));
    refused(&of(Dsse { predicate_types: names(&["https://x"]), ..rule.clone() }), &good, "predicate type");
    refused(&of(rule.clone()), DSSE.as_bytes(), "payload type");
    refused(&of(rule.clone()), &changed(&good, b"Statement/v1", b"Statement/v9"), "not a version");
    refused(&of(rule.clone()), &changed(&good, b"\"digest\"", b"\"digesT\""), "subjects");
    let twice = r#"{"_type":"https://in-toto.io/Statement/v1","subject":[{"digest":{"sha256":"00"}}],"predicateType":"https://slsa.dev/provenance/v1","PredicateType":"x"}"#;
    let twice = format!("DSSEv1 28 application/vnd.in-toto+json {} {twice}", twice.len());
    refused(&of(rule.clone()), twice.as_bytes(), "another spelling of `predicateType`");
    let rule = of(rule);
    for (text, why) in [
        ("DSSEv2 1 a 1 b", "DSSEv1"),
        ("DSSEv1 01 a 1 b", "payload type"),
        ("DSSEv1 +1 a 1 b", "payload type"),
        ("DSSEv1  a 1 b", "payload type"),
        ("DSSEv1 1 a 2 b", "the payload"),
        ("DSSEv1 1 a 99999999999999999999 b", "the payload"),
    ] {
        refused(&rule, text.as_bytes(), why);
    }
}

#[test]
fn checkpoints() {
    let rule = ContentRule::Checkpoint(Checkpoint { origins: names(&["example.com/*"]) });
    assert_eq!(admit(&rule, CHECKPOINT.as_bytes()), Ok(()));
    let with = |from: &str, to: &str| CHECKPOINT.replacen(from, to, 1);
    for (text, why) in [
        (with("example.com", "example.net"), "the origin"),
        (with("behind-the", "behind the"), "a space"),
        (with("example.com/behind-the-sofa", ""), "its origin is empty"),
        (with("20852163", "020852163"), "size"),
        (with("20852163", ""), "size"),
        (with("20852163", "99999999999999999999"), "size"),
        (with("CsUY", ""), "32 bytes"),
        (with("2I=", "2J="), "32 bytes"),
        (with("=\n", "=\nan extension\n"), "three lines"),
        (with("=\n", "=\r\n"), "32 bytes"),
    ] {
        refused(&rule, text.as_bytes(), why);
    }
}
