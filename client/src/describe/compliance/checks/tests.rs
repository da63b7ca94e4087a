//! Each check passes on a sound cluster, and finds each flaw that is put into it.

use symbolon_protocol::id::{Digest, KeyVersion, Name, NodeId};
use symbolon_protocol::purpose::KeyPurpose;

use super::Check::*;
use super::Status::{NeedsEvidence, NotMet};
use super::*;

const CHECKS: [Check; 9] =
    [Cryptoperiod, DualControl, SplitKnowledge, Sealing, AuditRetention, AuditIntegrity, Erasure, Escrow, Resilience];
const PERIODS: Periods = Periods { cryptoperiod_days: 730, retention_days: 366 };

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn sound() -> Evidence {
    let nodes = [1, 2, 3].map(|number| NodeId::new(number).unwrap());
    let version = Version {
        origin: KeyOrigin::Generated,
        generation_threshold: None,
        number: KeyVersion::FIRST,
        state: KeyState::Active,
        created_ms: 0,
        expires_ms: Some(730 * DAY_MS),
        rotate_ms: None,
        destroy_ms: None,
        threshold: 2,
        holders: nodes.into(),
        has_open_epoch: false,
        is_post_quantum: false,
        is_exposed: false,
        quantum_margin: 0,
    };
    let key = |(called, purpose): (&str, KeyPurpose)| {
        let id = purpose.key_id(&Digest::from_bytes([1; 32]));
        Key {
            name: name(called),
            id,
            payload: "raw",
            is_refreshed: true,
            predecessor: None,
            versions: vec![version.clone()],
            maintained: [version.number].into(),
        }
    };
    let safeguards = Safeguards { seal: "tpm".to_owned(), retention_days: Some(366), usage_log_keep_mib: None };
    Evidence {
        now_ms: DAY_MS,
        keys: [("release", KeyPurpose::Sign), ("data", KeyPurpose::Encrypt), ("audit-log", KeyPurpose::Sign)]
            .map(key)
            .into(),
        zones: nodes.map(|node| (node, format!("zone{node}"))).into(),
        safeguards: [("node1".to_owned(), Some(safeguards))].into(),
        has_backups: true,
        has_checkpoint: true,
        reachable: nodes.into(),
        ..Evidence::default()
    }
}

fn version(evidence: &mut Evidence, key: usize) -> &mut Version {
    &mut evidence.keys[key].versions[0]
}

fn node(evidence: &mut Evidence) -> &mut Safeguards {
    evidence.safeguards.get_mut("node1").unwrap().as_mut().unwrap()
}

/// Each finding with its check, and the keys and nodes that it names.
fn findings(evidence: &Evidence) -> Vec<(Check, Status, String)> {
    let of = |check: Check| {
        check.run(evidence, PERIODS).into_iter().map(move |finding| {
            assert_eq!(finding.fix.is_some(), finding.status == NotMet, "{finding:?}");
            (check, finding.status, [finding.keys, finding.nodes].concat().join(" "))
        })
    };
    CHECKS.into_iter().flat_map(of).collect()
}

#[test]
fn each_flaw_is_found_by_its_check_alone() {
    type Flaw = fn(&mut Evidence);
    let flaws: [(Flaw, Check, Status, &str); 25] = [
        (|it| version(it, 0).expires_ms = None, Cryptoperiod, NotMet, "release"),
        (|it| version(it, 1).expires_ms = Some(731 * DAY_MS), Cryptoperiod, NotMet, "data"),
        (|it| it.now_ms = 800 * DAY_MS, Cryptoperiod, NotMet, "release data"),
        (
            |it| drop(it.dual_control.keys.insert(name("data"), (name("admin"), "destroy key"))),
            DualControl,
            NotMet,
            "data",
        ),
        (|it| it.dual_control.cluster = Some((name("admin"), "put policy")), DualControl, NotMet, ""),
        (|it| it.dual_control.unexamined.push(name("data")), DualControl, NeedsEvidence, "data"),
        (
            |it| it.zones.values_mut().take(2).for_each(|zone| "a".clone_into(zone)),
            SplitKnowledge,
            NotMet,
            "release data audit-log",
        ),
        (|it| version(it, 0).has_open_epoch = true, SplitKnowledge, NotMet, "release"),
        (|it| it.keys[1].is_refreshed = false, SplitKnowledge, NotMet, "data"),
        (|it| "key-file".clone_into(&mut node(it).seal), Sealing, NotMet, "node1"),
        (|it| "passphrase".clone_into(&mut node(it).seal), Sealing, NeedsEvidence, "node1"),
        (|it| node(it).retention_days = Some(365), AuditRetention, NotMet, "node1"),
        (|it| node(it).usage_log_keep_mib = Some(64), AuditRetention, NeedsEvidence, "node1"),
        (|it| it.has_checkpoint = false, AuditIntegrity, NotMet, ""),
        (|it| it.dual_control.conditional.push(name("by-day")), DualControl, NeedsEvidence, ""),
        (|it| it.zones.values_mut().for_each(String::clear), SplitKnowledge, NeedsEvidence, "release data audit-log"),
        (|it| version(it, 0).state = KeyState::Rotated, Erasure, NeedsEvidence, "release"),
        (|it| it.reachable.retain(|node| node.get() > 1), Resilience, NotMet, "release data"),
        (|it| version(it, 0).state = KeyState::Revoked, Erasure, NotMet, "release"),
        (
            |it| {
                version(it, 1).state = KeyState::Destroying;
                version(it, 1).destroy_ms = Some(0);
            },
            Erasure,
            NotMet,
            "data",
        ),
        (|it| version(it, 1).state = KeyState::Destroyed, Erasure, NeedsEvidence, "data"),
        (|it| it.without_backup = [name("data")].into(), Escrow, NotMet, "data"),
        (|it| it.without_backup = [name("release")].into(), Escrow, NeedsEvidence, "release"),
        (|it| version(it, 0).threshold = 3, Resilience, NotMet, "release"),
        (
            |it| {
                version(it, 1).state = KeyState::Rotated;
                version(it, 1).threshold = 3;
            },
            Resilience,
            NotMet,
            "data",
        ),
    ];
    assert_eq!(findings(&sound()), []);
    for (number, (flaw, check, status, names)) in flaws.into_iter().enumerate() {
        let mut evidence = sound();
        flaw(&mut evidence);
        assert_eq!(findings(&evidence), [(check, status, names.to_owned())], "flaw {number}");
    }
}

#[test]
fn what_the_cluster_cannot_show_is_never_met() {
    assert_eq!(findings(&Evidence { may_hide_keys: true, ..sound() }).len(), 6);
    let mut evidence = sound();
    evidence.safeguards.insert("node2".to_owned(), None);
    assert_eq!(findings(&evidence), [Sealing, AuditRetention].map(|check| (check, NeedsEvidence, "node2".to_owned())));
    assert_eq!(
        [Validation, Procedure("")].map(|check| check.run(&sound(), PERIODS)[0].status),
        [NotMet, NeedsEvidence]
    );
}
