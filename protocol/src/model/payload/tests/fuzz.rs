//! Fuzz targets for the payload parsers.

use super::{core, good, vectors, wide};
use crate::base::wire::Bytes;
use crate::format::v1::payload::ContentRule;

/// No payload of one type is also one of another.
fn fuzz(kind: &'static str, seeds: impl IntoIterator<Item = Vec<u8>>) {
    let (_, now_ms, public_key) = vectors();
    let key = core(public_key);
    let rules = [wide(false), wide(true)].concat();
    symbolon_fuzz::run(seeds, move |bytes| {
        let messages = [Bytes(bytes.to_vec())];
        let admitting = rules.iter().filter(|rule| rule.admit(&key, now_ms, &messages).is_ok());
        let kinds = Vec::from_iter(admitting.map(ContentRule::name));
        assert!(kinds.windows(2).all(|pair| pair.first() == pair.last()), "{kinds:?}");
        kinds.contains(&kind)
    });
}

fn from_good_payloads(kind: &'static str) {
    fuzz(kind, good().into_iter().filter(|(own, _)| own == kind).map(|(_, payload)| payload));
}

/// A payload that the vectors lack.
fn seed(name: &str) -> Option<Vec<u8>> {
    include_str!("seeds.txt").lines().find_map(|line| hex::decode(line.strip_prefix(name)?.trim()).ok())
}

#[test]
fn fuzz_ssh_userauth() {
    from_good_payloads("ssh-userauth");
}

#[test]
fn fuzz_ssh_certificate() {
    from_good_payloads("ssh-certificate");
}

#[test]
fn fuzz_sshsig() {
    from_good_payloads("sshsig");
}

#[test]
fn fuzz_x509() {
    from_good_payloads("x509");
}

#[test]
fn fuzz_jws() {
    from_good_payloads("jws");
}

#[test]
fn fuzz_dsse() {
    from_good_payloads("dsse");
}

#[test]
fn fuzz_checkpoint() {
    from_good_payloads("checkpoint");
}

#[test]
fn fuzz_tls() {
    from_good_payloads("tls13-server");
}

#[test]
fn fuzz_crl() {
    fuzz("x509", seed("crl"));
}

#[test]
fn fuzz_csr() {
    fuzz("x509", seed("csr"));
}
