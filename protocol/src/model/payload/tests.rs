//! Payloads as other programs make them, and what is close to one.

mod constraints;
mod fuzz;

use proptest::prelude::*;
use serde_json::Value;

use super::*;
use crate::base::wire::{decode, encode};
use crate::format::v1::certificate::CertificateCore;
use crate::format::v1::payload::ContentRule;

/// What a payload of the vectors is refused for by a rule that allows every name; the others are good.
const REFUSED: [(&str, &str); 4] = [
    ("certificate: without basicConstraints", "it has no basicConstraints"),
    ("certificate: for an address", "the IP address"),
    ("certificate: for a mail address", "not a DNS name"),
    ("certificate: of version 1", "not of version 3"),
];

pub(super) struct Vector {
    pub(super) name: String,
    pub(super) kind: String,
    pub(super) payload: Vec<u8>,
}

/// The vectors, with the time for which they are good, milliseconds since 1970, and the key.
pub(super) fn vectors() -> (Vec<Vector>, u64, [u8; 32]) {
    let document: Value = serde_json::from_str(include_str!("../../../tests/vectors/payloads.json")).unwrap();
    let text = |value: &Value, name: &str| value[name].as_str().unwrap().to_owned();
    let vector = |value: &Value| Vector {
        name: text(value, "name"),
        kind: text(value, "type"),
        payload: hex::decode(text(value, "payload")).unwrap(),
    };
    let key = hex::decode(text(&document, "public_key")).unwrap().try_into().unwrap();
    let list = document["payloads"].as_array().unwrap().iter().map(vector).collect();
    (list, document["now_s"].as_u64().unwrap() * 1000, key)
}

/// The payload of a vector.
pub(super) fn payload(name: &str) -> Vec<u8> {
    vectors().0.into_iter().find(|vector| vector.name == name).unwrap().payload
}

pub(super) fn names(list: &[&str]) -> Patterns {
    list.iter().map(|text| Pattern::new(text).unwrap()).collect()
}

pub(super) fn core(public_key: [u8; 32]) -> CertificateCore {
    crate::schemes::sign::arithmetic::testing::core_of(
        public_key,
        2,
        &[1, 2].map(|number| (crate::testing::node(number), public_key)),
    )
}

/// What a rule says to a payload at the time of the vectors.
pub(super) fn admit(rule: &ContentRule, payload: &[u8]) -> Result<(), String> {
    let (_, now_ms, public_key) = vectors();
    let signer = Signer { key: &core(public_key), now_ms };
    rule.decoded().typed().unwrap().admit(&signer, payload).map_err(|wrong| wrong.to_string())
}

const MONTH_MS: u64 = 30 * 24 * 3_600_000;

/// A rule of each type that allows every name; `for_hosts` is about SSH certificates.
pub(super) fn wide(for_hosts: bool) -> Vec<ContentRule> {
    let any = || names(&["*"]);
    let kind = if for_hosts { CertificateKind::Host } else { CertificateKind::User };
    let max_validity_ms = MONTH_MS;
    vec![
        ContentRule::SshUserauth(SshUserauth { users: any() }),
        ContentRule::SshCertificate(SshCertificate {
            kind,
            principals: any(),
            any_principal: true,
            max_validity_ms,
            options: any(),
        }),
        ContentRule::Sshsig(Sshsig { namespaces: any() }),
        ContentRule::X509(X509 { subjects: any(), dns_names: any(), authority: true, max_validity_ms }),
        ContentRule::Jws(Jws { types: any(), issuers: any(), audiences: any(), max_validity_ms }),
        ContentRule::Dsse(Dsse { payload_types: any(), predicate_types: any() }),
        ContentRule::Checkpoint(Checkpoint { origins: any() }),
        ContentRule::tls13_server(),
    ]
}

/// The example of C2SP, `tlog-checkpoint`.
const CHECKPOINT: &str = "example.com/behind-the-sofa\n20852163\nCsUYapGGPo4dkMgIAUqom/Xajj7h2fB2MPA3j2jxq2I=\n";
/// The test vector of the DSSE protocol.
const DSSE: &str = "DSSEv1 29 http://example.com/HelloWorld 11 hello world";

/// Every payload that is good, with its type.
fn good() -> Vec<(String, Vec<u8>)> {
    let refused = |vector: &Vector| REFUSED.iter().any(|(name, _)| *name == vector.name);
    let vectors = vectors().0.into_iter().filter(|vector| !refused(vector)).map(|vector| (vector.kind, vector.payload));
    let handshake = format!("{:64}TLS 1.3, server CertificateVerify\0{}", "", "\x01".repeat(32));
    let examples = [("checkpoint", CHECKPOINT), ("dsse", DSSE), (TLS13_SERVER, &handshake)];
    vectors.chain(examples.map(|(kind, text)| (kind.to_owned(), text.as_bytes().to_vec()))).collect()
}

#[test]
fn what_other_programs_make_is_read() {
    let host = "host certificate";
    for Vector { name, kind, payload } in vectors().0 {
        let rules = wide(name == host);
        let said = admit(rules.iter().find(|rule| rule.name() == kind).unwrap(), &payload);
        match REFUSED.iter().find(|(refused, _)| *refused == name) {
            None => assert_eq!(said, Ok(()), "{name}"),
            Some((_, why)) => assert!(said.as_ref().is_err_and(|said| said.contains(why)), "{name}: {said:?}"),
        }
    }
    for (kind, payload) in good() {
        let admits = [false, true].iter().flat_map(|host| wide(*host)).filter(|rule| admit(rule, &payload).is_ok());
        assert!(admits.map(|rule| rule.name()).all(|name| name == kind), "{kind}");
    }
}

#[test]
fn no_payload_of_one_type_is_one_of_another() {
    for (kind, payload) in good() {
        for rule in [false, true].into_iter().flat_map(wide).filter(|rule| rule.name() != kind) {
            assert!(admit(&rule, &payload).is_err(), "{kind} taken for {}", rule.name());
        }
    }
    // Made to be both: the session id is the name of a certificate, the payload of an envelope a checkpoint.
    let mut login = payload("login");
    let session = b"ssh-ed25519-cert-v01@openssh.com";
    login.splice(0..68, [&32_u32.to_be_bytes()[..], session].concat());
    let rules = wide(false);
    assert_eq!(admit(&rules[0], &login), Ok(()));
    assert!(admit(&rules[1], &login).is_err());
    let body = format!("\n7\n{}\n", "A".repeat(43) + "=");
    let envelope = format!("DSSEv1 1 x {} {body}", body.len());
    assert_eq!(admit(&rules[5], envelope.as_bytes()), Ok(()));
    assert!(admit(&rules[6], envelope.as_bytes()).is_err());
}

#[test]
fn a_part_of_a_payload_and_a_longer_one_are_refused() {
    for (kind, payload) in good() {
        let rules: Vec<ContentRule> = [false, true].into_iter().flat_map(wide).filter(|r| r.name() == kind).collect();
        let admitted = |payload: &[u8]| rules.iter().any(|rule| admit(rule, payload).is_ok());
        assert!(admitted(&payload));
        for end in 0..payload.len() {
            assert!(!admitted(&payload[..end]), "the first {end} bytes of {kind}");
        }
        for more in [&[0][..], b"\n", b" ", b"A", b"}", b"ICAg", b".e30", &payload] {
            assert!(!admitted(&[&payload, more].concat()), "{kind} and {more:?}");
        }
    }
}

#[test]
fn every_type_has_its_name_and_one_encoding() {
    let mut rules = vec![ContentRule::Raw];
    rules.extend(wide(false));
    let named: Vec<&str> = rules.iter().map(ContentRule::name).collect();
    assert_eq!(named, [&TYPES[..], &[TLS13_SERVER]].concat());
    for rule in rules {
        assert_eq!(decode(&encode(&rule)), Ok(rule.clone()));
        assert_eq!(rule.check(), Ok(()));
    }
}

#[test]
fn the_handshake_rule_signs_for_no_client() {
    let rule = ContentRule::tls13_server();
    let handshake = |side: &str| format!("{:64}TLS 1.3, {side} CertificateVerify\0{:48}", "", "").into_bytes();
    assert_eq!(admit(&rule, &handshake("server")), Ok(()));
    assert!(admit(&rule, &handshake("client")).is_err());
}

proptest! {
    #[test]
    fn nothing_panics(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        for rule in wide(false) {
            prop_assert!(admit(&rule, &bytes).is_err());
        }
    }

    /// Also where most of it is good. What is still taken says something else in the same form.
    #[test]
    fn nothing_that_is_nearly_good_panics(
        pick in any::<prop::sample::Index>(),
        at in any::<prop::sample::Index>(),
        cut in 0_usize..4,
        put in prop::collection::vec(any::<u8>(), 0..4),
    ) {
        let good = good();
        let (_, mut payload) = good[pick.index(good.len())].clone();
        let at = at.index(payload.len());
        let end = (at + cut).min(payload.len());
        payload.splice(at..end, put);
        for rule in wide(false) {
            let _ = admit(&rule, &payload);
        }
    }
}
