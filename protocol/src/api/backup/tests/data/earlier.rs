//! Earlier versions that sign, across a restore and a correction of the time.

use super::*;
use crate::api::backup::saved::{Provenance, SavedState};
use crate::command::request::{EarlierSigning, SigningCommand, TimeCommand, VerifiedRequest};
use crate::format::v1::payload::ContentRule;
use crate::model::payload;
use crate::model::settings::Setting;
use crate::state::access::signing::Standing;
use crate::state::backup::increment::{Increment, Secrets};
use crate::state::keys::earlier;

/// With an included key whose earlier versions sign for an hour.
fn with_rule() -> (Cluster, KeyId) {
    let mut cluster = Cluster::with_custodians();
    let key = cluster.create("ca", true);
    cluster.change(key, VersionSelector::All, SigningCommand::SetEarlier(Some(EarlierSigning::anything(HOUR_MS))));
    (cluster, key)
}

#[test]
fn the_version_before_a_staged_one_keeps_signing_if_a_restore_promotes_that() {
    let (mut cluster, key) = with_rule();
    cluster.ask(SettingsCommand::Change { enable: [Setting::BackupRequire].into(), disable: [].into() }).unwrap();
    cluster.rotate(key, None);
    let tables = &cluster.world.tables;
    for (dealt, until_ms) in [(1, None), (2, Some(cluster.time_ms + HOUR_MS))] {
        let origin = Origin::of(tables).unwrap();
        let full = Increment::full(tables, Secrets::All).unwrap();
        let mut saved = SavedState::of_increment(origin, full, Provenance::Folder).unwrap();
        saved.promote_staged(&(1..=dealt).map(|number| (key, v(number))).collect());
        assert_eq!(saved.supplement.keys[&key].earlier.until_ms(v(1)), until_ms);
    }
}

#[test]
fn setting_the_time_back_does_not_prolong_an_earlier_version() {
    let (mut cluster, key) = with_rule();
    let right_ms = cluster.time_ms;
    cluster.time_ms += 1_000 * HOUR_MS;
    cluster.order(Payload::Tick).unwrap();
    cluster.rotate(key, None);
    let state_ms = std::mem::replace(&mut cluster.time_ms, right_ms);
    cluster.ask(Command::Time(TimeCommand::Set { time_ms: right_ms, state_ms, sequence: 0 })).unwrap();
    assert_eq!(earlier::of(&cluster.world.tables, &key).unwrap().until_ms(v(1)), Some(right_ms + HOUR_MS));
}

#[test]
fn an_earlier_version_that_signs_only_revocation_lists_signs_no_digest() {
    for (only_crls, cause) in [(false, "the request is for `digest`"), (true, "only revocation lists, and no digest")] {
        let (mut cluster, key) = with_rule();
        let rule = EarlierSigning { only_crls, ..EarlierSigning::anything(HOUR_MS) };
        cluster.change(key, VersionSelector::All, SigningCommand::SetEarlier(Some(rule)));
        cluster.rotate(key, None);
        let [raw, digest] = [payload::RAW, payload::DIGEST].map(|payload_type| {
            let mut body = cluster.signing(ROOT, key).body().clone();
            body.version = VersionSelector::Number(v(1));
            body.payload_type = payload_type.to_owned();
            let standing = Standing::of(&cluster.world.tables, &VerifiedRequest::for_test(body.clone()));
            standing.unwrap().unwrap().signs(cluster.time_ms, &body).map(drop)
        });
        assert_eq!(raw, Ok(()));
        assert!(digest.unwrap_err().message.contains(cause), "{cause}");
    }
}

#[test]
fn an_earlier_version_for_revocation_lists_signs_nothing_once_the_payload_rule_excludes_them() {
    let (mut cluster, key) = with_rule();
    let rule = EarlierSigning { only_crls: true, ..EarlierSigning::anything(HOUR_MS) };
    cluster.change(key, VersionSelector::All, SigningCommand::SetEarlier(Some(rule)));
    cluster.rotate(key, None);
    let mut body = cluster.signing(ROOT, key).body().clone();
    body.version = VersionSelector::Number(v(1));
    body.payload_type = payload::TLS13_SERVER.to_owned();
    let standing = Standing::of(&cluster.world.tables, &VerifiedRequest::for_test(body.clone())).unwrap().unwrap();
    let refusal = standing.with_content(ContentRule::tls13_server()).signs(cluster.time_ms, &body).unwrap_err();
    let message = "version 1 of key `ca` signs only revocation lists, which its payload rule does not allow";
    assert_eq!(refusal, Refusal::new(ErrorCode::PayloadRefused, message));
}
