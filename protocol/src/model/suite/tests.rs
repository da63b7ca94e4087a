//! Key ids, and who may ask a key of each suite for what.

use std::collections::BTreeMap;

use rand_chacha::ChaCha20Rng;

use super::migration::{ATTRIBUTE, Party, Statement};
use super::*;
use crate::base::error::ErrorCode::{ApprovalNeeded, InvalidArgument, PayloadRefused, PermissionDenied, Unsupported};
use crate::base::id::{Digest, KeyId, KeyVersion, NodeId};
use crate::base::table::read;
use crate::base::wire::{Bytes, encode};
use crate::command::request::*;
use crate::format::schema::replicated as schema;
use crate::format::v1::certificate::CertificateCore;
use crate::format::v1::payload::ContentRule;
use crate::model::payload::{DIGEST, Pattern, RAW, Sshsig};
use crate::model::public_shares::PublicShares;
use crate::model::purpose::KeyPurpose;
use crate::model::suite::in_group;
use crate::schemes::evaluate::tests::{Cluster, ROOT};
use crate::sharing::generate::{Ceremony, ShareSecret};
use crate::sharing::redistribute::bridge;
use crate::state::access::signing::{Clocks, Standing};
use crate::state::records::VersionRecord;
use crate::state::rules::FIRST;
use crate::testing::{create_key_with, identity, name, plan};

/// Deals a key in place of a DKG.
pub(crate) fn deal(
    ceremony: &Ceremony,
    key: &ShareSecret,
    rng: &mut ChaCha20Rng,
) -> (CertificateCore, BTreeMap<NodeId, ShareSecret>) {
    let suite = ceremony.key.suite();
    let shares = in_group!(suite, G => bridge::deal::<G>(key, ceremony.threshold, &ceremony.roster, rng), Rsa => None)
        .unwrap()
        .subshares;
    let digest = |node: &NodeId| quorum::HolderKey::of(&identity(node.get()), &ceremony.key, ceremony.version).digest();
    let is_hybrid = suite == KeySuite::Ed25519MlDsa65;
    let quorum = if is_hybrid { quorum::words(ceremony.threshold, shares.keys().map(digest)) } else { Vec::new() };
    let core = in_group!(suite, G => {
        let point = |share: &ShareSecret| share.verifying_share_in::<G>().unwrap();
        let shares = shares.iter().map(|(node, share)| (*node, point(share))).collect();
        ceremony.conclude("test", &0u8, &PublicShares::<G> { public_key: point(key), shares, holder_keys: quorum })
    }, Rsa => unreachable!());
    (core, shares)
}

fn command(called: &str, suite: KeySuite, content: ContentRule) -> Command {
    let action = create_key_with(called, plan(2, 3), KeyPolicy { content, ..KeyPolicy::default() }, None);
    if suite == KeySuite::Ed25519 { action.into() } else { KeyCommand::CreateWithSuite { suite, action }.into() }
}

fn create(cluster: &mut Cluster, called: &str, suite: KeySuite, content: ContentRule) -> KeyId {
    let outcome = cluster.ask(ROOT, None, command(called, suite, content)).unwrap();
    cluster.deal(outcome)
}

fn git() -> ContentRule {
    ContentRule::Sshsig(Sshsig { namespaces: [Pattern::new("git").unwrap()].into() })
}

fn signer(cluster: &mut Cluster) -> u16 {
    let grant = Grant { role: Role::Signer, keys: "*".to_owned() };
    cluster.ask(ROOT, None, Action::AddClient { name: name("signer"), key: identity(110).public(), grant }).unwrap();
    110
}

/// What a holder decides about one message.
fn decide(
    cluster: &mut Cluster,
    (by, key): (u16, KeyId),
    (payload_type, is_migration): (&str, bool),
    message: &[u8],
) -> Result<(), ErrorCode> {
    let body = RequestBody {
        version: VersionSelector::Active,
        payload_type: payload_type.to_owned(),
        context: is_migration.then(|| (ATTRIBUTE.to_owned(), "next".to_owned())).into_iter().collect(),
        messages: vec![MessageDigest::of(message)],
        ..cluster.body(by, Some(key), Action::Sign)
    };
    let request = SignedRequest::sign_command(&body, &identity(by)).verify(&body.cluster).unwrap();
    let standing = Standing::of(&cluster.world.tables, &request).unwrap().map_err(|refusal| refusal.code)?;
    let clocks = Clocks { now_ms: body.not_before_ms, state_ms: body.not_before_ms };
    standing.allows_messages(clocks, &request, &[Bytes(message.to_vec())]).map(drop).map_err(|refusal| refusal.code)
}

#[test]
fn an_id_states_its_suite() {
    let id = KeyId::from_bytes([2; 32]);
    for &suite in KeySuite::KNOWN {
        assert_eq!(
            (suite.mark(id).suite(), suite.mark(id).purpose(), suite.name().parse()),
            (suite, KeyPurpose::Sign, Ok(suite))
        );
    }
    assert_eq!(KeySuite::Ed25519.mark(id), id);
    assert_eq!(KeySuite::Bip340.mark(id).to_string(), "02".repeat(24) + "0073756974650004");
    assert_eq!(KeyPurpose::Agree.key_id(&Digest::from_bytes([2; 32])).suite(), KeySuite::Ed25519);
    assert_eq!("RSA-2048".parse::<KeySuite>().unwrap_err().code, Unsupported);
}

#[test]
fn a_later_suite_needs_state_version_2() {
    let body = Cluster::new().body(ROOT, None, command("key", KeySuite::Bip340, ContentRule::Raw));
    assert!(FIRST.decode::<RequestBody<Command>>(&encode(&body)).unwrap_err().message.contains("cluster upgrade"));
}

#[test]
fn a_payload_rule_must_fit_the_suite() {
    let mut cluster = Cluster::new();
    assert_eq!(command("key", KeySuite::Bip340, git()).check().unwrap_err().code, InvalidArgument);
    let key = create(&mut cluster, "key", KeySuite::EcdsaSecp256k1, ContentRule::Raw);
    let policy = KeyPolicy { content: git(), ..KeyPolicy::default() };
    assert_eq!(cluster.ask(ROOT, Some(key), Action::SetKeyPolicy { policy }), Err(InvalidArgument));
    assert!(ContentRule::migration().check().is_err());
}

#[test]
fn a_digest_takes_its_own_right_and_an_ecdsa_key_without_a_rule() {
    let mut cluster = Cluster::new();
    let [raw, ruled, schnorr] = [
        ("raw", KeySuite::EcdsaP256, ContentRule::Raw),
        ("ruled", KeySuite::EcdsaP256, git()),
        ("schnorr", KeySuite::Bip340, ContentRule::Raw),
    ]
    .map(|(called, suite, content)| create(&mut cluster, called, suite, content));
    let signer = signer(&mut cluster);
    let digester = cluster.grant(111, DataRole::DigestSigner, "*");
    for (by, key, payload_type, expected) in [
        (signer, raw, RAW, Ok(())),
        (signer, raw, DIGEST, Err(PermissionDenied)),
        (digester, raw, DIGEST, Ok(())),
        (digester, raw, RAW, Ok(())),
        (digester, schnorr, RAW, Err(PermissionDenied)),
        (ROOT, ruled, DIGEST, Err(PayloadRefused)),
        (ROOT, schnorr, DIGEST, Err(PayloadRefused)),
    ] {
        assert_eq!(
            decide(&mut cluster, (by, key), (payload_type, false), &[7; 32]),
            expected,
            "{by} {payload_type} {}",
            key.suite()
        );
    }
    cluster.policy(r#"permit (principal, action, resource);"#);
    assert_eq!(
        decide(&mut cluster, (signer, raw), (DIGEST, false), &[7; 32]),
        Err(PermissionDenied),
        "a permit of state version 1"
    );
    cluster.policy(r#"forbid (principal, action == Action::"sign", resource) when { resource.suite == "ecdsa-p256" && !resource.hasTag("") };"#);
    assert_eq!(decide(&mut cluster, (digester, raw), (DIGEST, false), &[7; 32]), Err(PermissionDenied));
    assert_eq!(decide(&mut cluster, (signer, schnorr), (RAW, false), &[7; 32]), Ok(()));
}

#[test]
fn a_migration_statement_takes_the_right_to_rotate_and_opens_nothing_else() {
    let mut cluster = Cluster::new();
    let keys = [("old", KeySuite::Ed25519), ("new", KeySuite::EcdsaP256), ("other", KeySuite::Ed25519)]
        .map(|(called, suite)| create(&mut cluster, called, suite, git()));
    let [from, to, _] = keys.map(|key| {
        let version: VersionRecord =
            read(&cluster.world.tables, &schema::version(&key, KeyVersion::FIRST)).unwrap().unwrap();
        Party::of(version.core().unwrap()).unwrap()
    });
    let statement =
        Statement { cluster: cluster.world.genesis.cluster_id(), from, to, overlap_ends_ms: 1 }.to_message();
    let [old, new, other] = keys;
    let signer = signer(&mut cluster);
    for (by, key, is_migration, message, expected) in [
        (ROOT, old, true, &statement[..], Ok(())),
        (ROOT, new, true, &statement, Ok(())),
        (ROOT, other, true, &statement, Err(PayloadRefused)),
        (ROOT, old, false, &statement, Err(PayloadRefused)),
        (ROOT, old, true, b"anything", Err(PayloadRefused)),
        (signer, old, true, &statement, Err(PermissionDenied)),
    ] {
        assert_eq!(
            decide(&mut cluster, (by, key), ("sshsig", is_migration), message),
            expected,
            "{by} {key} {is_migration}"
        );
    }
    let raw = create(&mut cluster, "raw", KeySuite::Ed25519, ContentRule::Raw);
    assert_eq!(decide(&mut cluster, (signer, raw), (RAW, false), &statement), Err(PayloadRefused));
    cluster.policy(r#"@approval("1 of custodians") forbid (principal, action == Action::"rotate key", resource);"#);
    assert_eq!(decide(&mut cluster, (ROOT, old), ("sshsig", true), &statement), Err(ApprovalNeeded));
}
