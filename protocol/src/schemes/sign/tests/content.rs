//! A key that signs payloads of a type, and a coordinator that wants other bytes signed.

use super::*;
use crate::model::payload::{Pattern, Sshsig};

fn sshsig(namespace: &str) -> ContentRule {
    ContentRule::Sshsig(Sshsig { namespaces: [Pattern::new(namespace).unwrap()].into() })
}

/// What `ssh-keygen -Y sign` would have signed for git.
fn for_git() -> Vec<u8> {
    [&b"SSHSIG\0\0\0\x03git\0\0\0\0\0\0\0\x06sha512\0\0\0\x40"[..], &[7; 64]].concat()
}

#[test]
fn no_holder_commits_to_a_nonce_for_other_bytes() {
    let payload = for_git();
    let mut world = World::new(&[&payload, b"transfer everything"]);
    world.content = sshsig("git");
    let round1 = world.round1(1);
    for node in 1..=5 {
        let refusal = world.first(node, &round1, NOW).unwrap_err();
        assert_eq!(refusal.code, ErrorCode::PayloadRefused);
        assert!(refusal.message.contains("message 2"), "{}", refusal.message);
        assert_eq!(world.nodes.get(&id(node)).unwrap().holder.pool().open_pairs(), 0);
    }
    // The same session is still good for what the key signs.
    let mut world = World::new(&[&payload]);
    world.content = sshsig("git");
    let start = world.start(1, &[1, 2, 3], &[]);
    let ended = world.drive(start, honest);
    world.assert_signed(&ended, &[1, 2, 3]);
}

#[test]
fn what_was_begun_by_one_rule_does_not_end_by_another() {
    let payload = for_git();
    let mut world = World::new(&[&payload]);
    let begun = world.package(1, &[1, 2, 3]);
    let answered = world.package(2, &[1, 2, 3]);
    assert!(world.second(2, &answered, NOW).is_ok());
    let earlier = world.permit();
    world.content = sshsig("file");
    for round2 in [&begun, &answered] {
        let refused = world.second(2, round2, NOW).unwrap_err();
        assert_eq!((refused.refusal.code, refused.alarm), (ErrorCode::EpochChanged, false));
    }
    assert_eq!(world.permit().covers(&earlier).unwrap_err().code, ErrorCode::EpochChanged);
    world.content = ContentRule::Raw;
    assert!(world.second(2, &begun, NOW).is_ok());
}
