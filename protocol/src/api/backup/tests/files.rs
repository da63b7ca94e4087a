//! Damage to any file is noticed and named.

use super::super::file::File;
use super::super::handover::Handover;
use super::journey::{deal, invite};
use super::*;

fn check<F: File + PartialEq + std::fmt::Debug>(value: &F) {
    let file = value.to_file();
    assert_eq!(F::from_file(&file).as_ref(), Ok(value));
    let body = file.iter().position(|byte| *byte == b'\n').unwrap() + 1;
    for at in (body..file.len() - 8).step_by(file.len() / 40) {
        let mut flipped = file.clone();
        flipped[at] ^= 1;
        for damaged in [flipped.as_slice(), &file[..at]] {
            assert!(F::from_file(damaged).unwrap_err().starts_with("is damaged"), "{} at {at}", F::KIND);
        }
    }
    let newer = [format!("symbolon {} v3\n", F::KIND).as_bytes(), &file[body..]].concat();
    assert!(F::from_file(&newer).unwrap_err().contains("newer"));
    assert!(F::from_file(b"").unwrap_err().starts_with("is not a Symbolon"));
    if F::IS_TEXT {
        assert_eq!(
            F::from_file(String::from_utf8(file).unwrap().replace('\n', " \r\n").as_bytes()).as_ref(),
            Ok(value)
        );
    }
}

#[test]
fn every_kind_round_trips_and_notices_damage() {
    let mut cluster = Cluster::with_custodians();
    cluster.create("key", true);
    let archive = cluster.backup();
    let (_, invitation) = invite(cluster.id());
    check(&custodian(200));
    check(&archive);
    check(&receipt(&archive, 200).unwrap());
    check(&invitation);
    check(&deal(&archive, &invitation, 200));
    assert_eq!(
        Handover::from_file(&archive.to_file()).unwrap_err(),
        "is a backup file; a restore handover file is needed"
    );
}
