//! Fuzz targets for the payload parsers.

use std::sync::LazyLock;

use super::vectors;
use crate::base::id::{ClusterId, Digest, Epoch, KeyId, KeyVersion, Name, Threshold};
use crate::base::wire::Bytes;
use crate::command::request::Suite;
use crate::format::v1::certificate::CertificateCore;
use crate::format::v1::payload::{
    CertificateKind, Checkpoint, ContentRule, Dsse, Jws, Pattern, SshCertificate, SshUserauth, Sshsig, X509,
};

/// The seeds were made for the key and the time of the vectors.
static KEY: LazyLock<CertificateCore> = LazyLock::new(|| CertificateCore {
    cluster: ClusterId::from_bytes([0; _]),
    key: KeyId::from_bytes([0; _]),
    name: Name::new("fuzz").unwrap(),
    version: KeyVersion::FIRST,
    suite: Suite::Ed25519,
    public_key: vectors().2,
    roster: Vec::new(),
    holders: Vec::new(),
    threshold: Threshold::new(2, 3).unwrap(),
    membership: 0,
    epoch: Epoch::new(1).unwrap(),
    verifying_shares: Vec::new(),
    transcript: Digest::from_bytes([0; _]),
    previous: None,
});

/// A rule of each type that allows every name.
static RULES: LazyLock<[ContentRule; 8]> = LazyLock::new(|| {
    let any = || [Pattern::new("*").unwrap()].into();
    let kind = CertificateKind::User;
    let max_validity_ms = 365 * 24 * 3_600_000;
    [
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
});

/// No payload of one type is also one of another.
fn fuzz(kind: &'static str, seeds: impl IntoIterator<Item = impl AsRef<[u8]>>) {
    let (_, now_ms, _) = vectors();
    let admitting = move |bytes: &[u8]| {
        let messages = [Bytes(bytes.to_vec())];
        RULES.iter().filter(move |rule| rule.admit(&KEY, now_ms, &messages).is_ok()).map(ContentRule::name)
    };
    let valid = seeds.into_iter().filter(|seed| admitting(seed.as_ref()).any(|name| name == kind));
    symbolon_fuzz::run(valid, move |bytes| {
        let kinds = Vec::from_iter(admitting(bytes));
        assert!(kinds.len() <= 1, "{kinds:?}");
        kinds == [kind]
    });
}

fn payloads() -> impl Iterator<Item = Vec<u8>> {
    vectors().0.into_iter().map(|vector| vector.payload)
}

/// A payload that the vectors lack.
fn seed(name: &str) -> Option<Vec<u8>> {
    include_str!("seeds.txt").lines().find_map(|line| hex::decode(line.strip_prefix(name)?.trim()).ok())
}

#[test]
fn fuzz_ssh_userauth() {
    fuzz("ssh-userauth", payloads());
}

#[test]
fn fuzz_ssh_certificate() {
    fuzz("ssh-certificate", payloads());
}

#[test]
fn fuzz_sshsig() {
    fuzz("sshsig", payloads());
}

#[test]
fn fuzz_x509() {
    fuzz("x509", payloads());
}

#[test]
fn fuzz_crl() {
    fuzz("x509", seed("crl"));
}

#[test]
fn fuzz_csr() {
    fuzz("x509", seed("csr"));
}

#[test]
fn fuzz_jws() {
    fuzz("jws", payloads());
}

#[test]
fn fuzz_dsse() {
    fuzz("dsse", payloads());
}

#[test]
fn fuzz_checkpoint() {
    fuzz("checkpoint", [format!("example.org/log\n1\n{}=\n", "A".repeat(43))]);
}

#[test]
fn fuzz_tls() {
    fuzz("tls13-server", seed("tls"));
}
