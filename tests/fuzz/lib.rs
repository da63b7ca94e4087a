//! The properties that the fuzz targets check, beyond the absence of panics.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "a fuzzer reports by panicking")]

use std::sync::LazyLock;

use serde_json::Value;
use symbolon_protocol::audit::Record;
use symbolon_protocol::backup::BackupFile;
use symbolon_protocol::backup::file::File;
use symbolon_protocol::backup::handover::{Handover, Invitation};
use symbolon_protocol::blame::Proofs;
use symbolon_protocol::certificate::{CertificateCore, KeyCertificate};
use symbolon_protocol::entry::Entry;
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::id::{ClusterId, Digest, Epoch, KeyId, KeyVersion, Name, Threshold};
use symbolon_protocol::internal::backup::{Dealings, Receipts, StateFile};
use symbolon_protocol::internal::envelope::{Envelope, EnvelopeAnswer};
use symbolon_protocol::membership::JoinTicket;
use symbolon_protocol::payload::{
    CertificateKind, Checkpoint, ContentRule, Dsse, Jws, Pattern, SshCertificate, SshUserauth, Sshsig, X509,
};
use symbolon_protocol::peer::{RaftAnswer, RaftCall, WorkAnswer, WorkCall};
use symbolon_protocol::request::{RequestBody, Suite};
use symbolon_protocol::state::view::{KeyView, StatusView};
use symbolon_protocol::wire::{Bytes, Wire, decode, encode};

/// Whatever decodes has exactly one encoding.
pub fn wire(bytes: &[u8]) {
    fn canonical<T: Wire>(bytes: &[u8]) {
        if let Ok(value) = decode::<T>(bytes) {
            assert_eq!(encode(&value), bytes, "{}", std::any::type_name::<T>());
        }
    }
    canonical::<RequestBody>(bytes);
    canonical::<Entry>(bytes);
    canonical::<Record>(bytes);
    canonical::<RaftCall>(bytes);
    canonical::<RaftAnswer>(bytes);
    canonical::<WorkCall>(bytes);
    canonical::<WorkAnswer>(bytes);
    canonical::<KeyCertificate>(bytes);
    canonical::<KeyView>(bytes);
    canonical::<StatusView>(bytes);
    canonical::<Genesis>(bytes);
    canonical::<JoinTicket>(bytes);
    canonical::<Proofs>(bytes);
    canonical::<Envelope>(bytes);
    canonical::<EnvelopeAnswer>(bytes);
}

/// Reads the bytes as each kind of file, and as the content behind a correct checksum. Returns whether they are a valid backup.
pub fn backup_file(bytes: &[u8]) -> bool {
    fn read<F: File>(bytes: &[u8]) -> Option<F> {
        let _ = F::from_file(bytes);
        let file = decode::<F>(bytes).ok()?.to_file();
        let read = F::from_file(&file).unwrap();
        assert_eq!(encode(&read), bytes, "{}", F::KIND);
        Some(read)
    }
    let _ = read::<StateFile>(bytes).map(|state| state.verify());
    let _ = read::<Handover>(bytes).map(|handover| handover.verify(&KEY.transcript, &KEY.cluster));
    let _ = (read::<Dealings>(bytes), read::<Receipts>(bytes), read::<Invitation>(bytes));
    read::<BackupFile>(bytes).is_some_and(|file| file.verify(&mut || ()).is_ok())
}

/// No payload of one type is also one of another. Returns whether it is one of this type.
pub fn payload(kind: &str, bytes: &[u8]) -> bool {
    let now_ms = VECTORS["now_s"].as_u64().unwrap() * 1000;
    let messages = [Bytes(bytes.to_vec())];
    let admits = |rule: &&ContentRule| rule.admit(&KEY, now_ms, &messages).is_ok();
    let is_admitted = RULES.iter().any(|rule| rule.name() == kind && admits(&rule));
    assert!(!is_admitted || RULES.iter().filter(admits).all(|rule| rule.name() == kind));
    is_admitted
}

/// The corpus starts from these vectors, so the key and the time are theirs.
static VECTORS: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(include_str!("../../protocol/tests/vectors/payloads.json")).unwrap());

static KEY: LazyLock<CertificateCore> = LazyLock::new(|| CertificateCore {
    cluster: ClusterId::from_bytes([0; _]),
    key: KeyId::from_bytes([0; _]),
    name: Name::new("fuzz").unwrap(),
    version: KeyVersion::FIRST,
    suite: Suite::Ed25519,
    public_key: hex::FromHex::from_hex(VECTORS["public_key"].as_str().unwrap()).unwrap(),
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

#[test]
fn the_corpus_reaches_the_end_of_each_parser() {
    let vectors = VECTORS["payloads"].as_array().unwrap();
    let seeds: Vec<Vec<u8>> =
        vectors.iter().map(|one| hex::decode(one["payload"].as_str().unwrap()).unwrap()).collect();
    for kind in vectors.iter().map(|one| one["type"].as_str().unwrap()) {
        assert!(seeds.iter().any(|seed| payload(kind, seed)), "{kind}");
    }
}

#[test]
fn the_further_seeds_are_admitted() {
    for (target, digits) in include_str!("seeds.txt").lines().filter_map(|line| line.split_once(' ')) {
        let kind = match target {
            "crl" | "csr" => "x509",
            "tls" => "tls13-server",
            _ => continue,
        };
        assert!(payload(kind, &hex::decode(digits).unwrap()), "{target}");
    }
}
