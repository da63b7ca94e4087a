//! From a backup to a confirmed key in another cluster, and what goes wrong on the way.

use super::super::handover::{Handover, Invitation, OneTimeKey};
use super::super::plan::{Choice, Dealers, Shortfall, newest};
use super::*;
use crate::command::request::{Grant, Role};
use crate::format::v2::backup::CHUNK_BYTES;
use crate::model::lifecycle::KeyState;
use crate::model::pieces::{Pieces, Placement, Seating};
use crate::model::purpose::KeyPurpose;
use crate::model::seats::Seats;
use crate::sharing::escrow::dealing::Target;
use crate::sharing::escrow::envelope::OpeningKey;
use crate::state::backup::restore;
use crate::state::backup::restore::supplement::Supplement;
use crate::state::backup::snapshot::Snapshot;

fn opening_key(node: NodeId) -> OpeningKey {
    OpeningKey::from_seed(identity(50 + node.get()).expose_seed())
}

/// A new cluster of five with an open restore.
pub(super) fn invite(source: ClusterId) -> (Cluster, Invitation) {
    invite_with(source, RestoreCommand::Begin)
}

pub(super) type Begin = fn(Terms) -> RestoreCommand;

fn invite_with(source: ClusterId, begin: Begin) -> (Cluster, Invitation) {
    let mut cluster = Cluster::new(5);
    let terms = cluster.terms(source);
    let (restore, _) = cluster.ask(begin(terms.clone())).unwrap();
    let sign = |node: &NodeId| {
        OneTimeKey::new(opening_key(*node).public(), &cluster.id(), (&restore, &terms), &identity(node.get()))
    };
    let keys = terms.roster.iter().map(|node| (*node, sign(node))).collect();
    let invitation = Invitation { genesis: cluster.world.genesis.clone(), restore, terms, keys };
    (cluster, invitation)
}

pub(super) fn deal(archive: &Archive, invitation: &Invitation, custodian: u16) -> Handover {
    let accepted =
        invitation.accept(&invitation.genesis.cluster_id(), &archive.signed.manifest.origin.cluster).unwrap();
    let mut rng = ChaCha20Rng::seed_from_u64(custodian.into());
    accepted.deal_archive(&archive.verify(&mut || ()).unwrap(), &identity(custodian), &mut rng, &mut || ()).unwrap()
}

pub(super) fn load(cluster: &mut Cluster, origin: Origin, snapshot: &Snapshot) -> Result<Target, Refusal> {
    load_with(cluster, origin, snapshot, &Supplement::default())
}

fn load_with(cluster: &mut Cluster, origin: Origin, snapshot: &Snapshot, more: &Supplement) -> Result<Target, Refusal> {
    let bytes = if more.is_empty() { encode(snapshot) } else { encode(&(snapshot.clone(), more.clone())) };
    let mut chunks = 0;
    for (number, piece) in (0..).zip(bytes.chunks(CHUNK_BYTES)) {
        cluster.ask(RestoreCommand::Upload { number, bytes: piece.to_vec().into() })?;
        chunks = number + 1;
    }
    let snapshot = more.digest_with(snapshot);
    cluster.ask(match more.is_empty() {
        true => RestoreCommand::Load { origin, snapshot, chunks },
        false => RestoreCommand::LoadSupplemented { origin, snapshot, chunks },
    })?;
    let record = restore::record(&cluster.world.tables).unwrap().unwrap();
    let context = record.id;
    let epoch = record.loaded.unwrap().epoch;
    let roster = record.terms.roster;
    Ok(Target { context, cluster: cluster.id(), membership: 0, epoch, roster })
}

/// Has every node receive its share, and returns the request that activates them.
fn stage(
    cluster: &mut Cluster,
    target: &Target,
    Choice { resharing, .. }: &Choice,
) -> (CertificateCore, RestoreCommand) {
    let core = resharing.result(target).unwrap();
    let mut ready = BTreeMap::new();
    for node in &target.roster {
        let (_, share) = resharing.for_recipient(*node).receive(target, *node, &opening_key(*node)).unwrap();
        ready.insert(*node, ready_vote(&core, (*node, &identity(node.get())), &share, &mut cluster.rng).unwrap());
        cluster.shares.insert(((core.key, core.version), *node), share);
    }
    (core.clone(), RestoreCommand::Activate { core, ready })
}

fn import(archive: &Archive) -> Cluster {
    import_as(archive, &archive.snapshot)
}

/// Restores with alice and carol the versions of a backup that a snapshot keeps, and ends the import.
pub(super) fn import_as(archive: &Archive, snapshot: &Snapshot) -> Cluster {
    import_with(archive, snapshot, &Supplement::default(), RestoreCommand::Begin)
}

/// Gives up the versions that the backup lacks.
pub(super) fn import_with(archive: &Archive, snapshot: &Snapshot, more: &Supplement, begin: Begin) -> Cluster {
    let mut new = activate_with(archive, snapshot, more, begin);
    new.ask(RestoreCommand::EndImport).unwrap();
    new
}

fn activate_with(archive: &Archive, snapshot: &Snapshot, more: &Supplement, begin: Begin) -> Cluster {
    let (mut new, invitation) = invite_with(archive.signed.manifest.origin.cluster, begin);
    let handovers = [200, 202].map(|custodian| deal(archive, &invitation, custodian));
    let target = load_with(&mut new, archive.signed.manifest.origin, snapshot, more).unwrap();
    for key in &snapshot.keys {
        let is_dealt = |version: &&KeyVersion| archive.parts.iter().any(|part| part.id() == (key.record.id, **version));
        let restorable = key.versions.iter().filter(|(_, saved)| saved.is_restorable(true));
        for version in restorable.map(|(version, _)| version).filter(is_dealt) {
            let (core, activate) = stage(&mut new, &target, &Dealers::new(&handovers).choose(key, *version).unwrap());
            new.ask(activate).unwrap();
            new.witness(&core);
        }
    }
    new
}

#[test]
fn refreshes_wait_for_the_end_of_the_import_which_rewrites_no_version() {
    let mut old = Cluster::with_custodians();
    let key = old.create("key", true);
    let archive = old.backup();
    let mut new = activate_with(&archive, &archive.snapshot, &Supplement::default(), RestoreCommand::Begin);
    let due =
        |new: &Cluster, after_ms| crate::state::due_refreshes(&new.world.tables, new.time_ms + after_ms, 8).unwrap();
    assert_eq!(due(&new, 0), []);
    assert_eq!(due(&new, 3_600_000), [(key, KeyVersion::FIRST)], "an import may never end");
    let before = new.version(&key);
    new.time_ms += 1_000;
    new.ask(RestoreCommand::EndImport).unwrap();
    assert_eq!(new.version(&key), before);
    assert_eq!(due(&new, 0), [(key, KeyVersion::FIRST)]);
}

#[test]
fn two_custodians_restore_the_same_key_into_a_larger_cluster() {
    let mut old = Cluster::with_custodians();
    let key = old.create("key", true);
    let grant = Grant { role: Role::Signer, keys: "key".to_owned() };
    old.ask(Action::AddClient { name: name("app"), key: identity(110).public(), grant }).unwrap();
    let mut new = import(&old.backup());

    let before = old.version(&key);
    let after = new.version(&key);
    let certificate = records::certificate(&new.world.tables, &key, &after).unwrap().unwrap();
    certificate.verify(&new.id(), 0, &new.world.genesis.members).unwrap();
    let three = [1, 3, 5].map(|number| (node(number), &new.shares[&((key, KeyVersion::FIRST), node(number))]));
    let secret =
        crate::model::suite::in_group!(key.suite(), G => bridge::combine::<G>(&three, after.threshold), Rsa => None)
            .unwrap();
    assert_eq!(secret.verifying_share(), Some(before.core().unwrap().public_key));
    assert_eq!((after.state, after.refresh_ms), (KeyState::Suspended, Some(new.time_ms)));

    let is_registered =
        |new: &Cluster| records::client_of(&new.world.tables, &identity(110).public()).unwrap().is_some();
    assert!(!is_registered(&new));
    assert_eq!(code(new.create_with("other", None, KeyPolicy::default())), ErrorCode::WrongState);
    new.ask(RestoreCommand::ConfirmClients([name("app")].into())).unwrap();
    new.ask(RestoreCommand::ConfirmKeys([key].into())).unwrap();
    new.ask(RestoreCommand::Finish).unwrap();
    assert!(is_registered(&new) && new.version(&key).state == KeyState::Active);
    assert_eq!(new.backed_up().unwrap(), ["key"], "it stays included");
    assert_eq!(code(new.ask(RestoreCommand::DropPolicy(name("any")))), ErrorCode::WrongState);
    assert_eq!(code(new.ask(RestoreCommand::Begin(new.terms(old.id())))), ErrorCode::WrongState);
}

#[test]
fn confirming_revives_no_key_that_did_not_sign() {
    for (action, state) in [
        (Action::SuspendKey, KeyState::Suspended),
        (Action::RevokeKey { reason: "lost".to_owned() }, KeyState::Revoked),
    ] {
        let mut old = Cluster::with_custodians();
        let key = old.create("key", true);
        old.ask_about(ROOT, Some(key), action).unwrap();
        let mut new = import(&old.backup());
        assert_eq!(code(new.ask(RestoreCommand::ConfirmKeys([key].into()))), ErrorCode::WrongState);
        assert_eq!(new.version(&key).state, state);
    }
}

#[test]
fn a_restore_does_not_finish_with_its_administrators_locked_out() {
    let mut old = Cluster::with_custodians();
    old.create("key", true);
    old.ask(Action::AddToGroup { group: name("staff"), clients: [name("root")].into() }).unwrap();
    old.policy("staff", r#"forbid (principal, action, resource) unless { principal in Group::"staff" };"#);
    let mut new = import(&old.backup());
    assert_eq!(code(new.ask(RestoreCommand::Finish)), ErrorCode::LastAdministrator);
    new.ask(RestoreCommand::DropPolicy(name("staff"))).unwrap();
    new.ask(RestoreCommand::Finish).unwrap();
}

#[test]
fn a_restore_cannot_be_used_to_bypass_the_policies_of_a_cluster_in_use() {
    let mut cluster = Cluster::new(3);
    cluster.policy("rule", r#"forbid (principal == Client::"second", action, resource);"#);
    let terms = cluster.terms(ClusterId::from_bytes([1; 32]));
    assert_eq!(code(cluster.ask_about(SECOND, None, RestoreCommand::Begin(terms))), ErrorCode::WrongState);
}

#[test]
fn votes_of_an_earlier_attempt_or_of_too_few_holders_activate_nothing() {
    let mut old = Cluster::with_custodians();
    let key = old.create("key", true);
    let archive = old.backup();
    let (mut new, invitation) = invite(old.id());
    let handovers = [200, 201].map(|custodian| deal(&archive, &invitation, custodian));
    let choice = Dealers::new(&handovers).choose(&archive.snapshot.keys[0], KeyVersion::FIRST).unwrap();
    let [first, second] = [(); 2].map(|()| {
        let target = load(&mut new, archive.signed.manifest.origin, &archive.snapshot).unwrap();
        stage(&mut new, &target, &choice).1
    });
    assert_eq!(code(new.ask(first)), ErrorCode::WrongState);
    let RestoreCommand::Activate { core, mut ready } = second.clone() else { panic!("{second:?}") };
    ready.remove(&node(4));
    assert_eq!(code(new.ask(RestoreCommand::Activate { core: core.clone(), ready })), ErrorCode::BadSignature);
    new.ask(second).unwrap();
    new.witness(&core);
    assert!(new.version(&key).owes_erasure(node(4), core.epoch), "the shares of the first attempt are erased");
}

#[test]
fn a_holder_that_deals_an_invalid_subshare_is_named_by_its_victim() {
    let mut cluster = Cluster::with_custodians();
    cluster.create("key", true);
    let archive = cluster.backup_with(|parts| {
        let subshares = &mut parts[0].dealings.get_mut(&node(2)).unwrap().subshares;
        subshares.insert(node(1), subshares[&node(3)].clone());
    });
    assert_eq!(
        receipt(&archive, 200).unwrap_err().message,
        "node2 dealt an invalid subshare of version 1 of key `key`"
    );
    receipt(&archive, 201).unwrap();

    let archive = cluster.backup_with(|parts| parts[0].dealings.get_mut(&node(1)).unwrap().commitments.swap(0, 1));
    assert!(archive.verify(&mut || ()).unwrap_err().message.starts_with("node1 dealt an invalid"));
}

#[test]
fn an_altered_backup_or_a_strangers_key_is_refused() {
    let mut cluster = Cluster::with_custodians();
    cluster.create("key", true);
    let archive = cluster.backup();
    let other = cluster.backup();
    assert!(receipt(&archive, 203).unwrap_err().message.contains("held by 2 of alice, bob, carol"));
    let alterations: [&dyn Fn(&mut Archive); 4] = [
        &|archive| archive.snapshot.clients.clear(),
        &|archive| archive.parts.clone_from(&other.parts),
        &|archive| archive.signed.signatures.retain(|voter, _| *voter == node(1)),
        &|archive| archive.lineage.genesis.salt[0] ^= 1,
    ];
    for alter in alterations {
        let mut altered = archive.clone();
        alter(&mut altered);
        assert_eq!(code(altered.verify(&mut || ())), ErrorCode::VerificationFailed);
    }
}

#[test]
fn dealers_accept_only_the_invitation_of_the_cluster_that_they_were_told() {
    let source = ClusterId::from_bytes([1; 32]);
    let (new, invitation) = invite(source);
    invitation.accept(&new.id(), &source).unwrap();
    assert!(invitation.accept(&source, &source).unwrap_err().message.contains("fingerprint"));
    assert!(invitation.accept(&new.id(), &new.id()).is_err());
    let alterations: [&dyn Fn(&mut Invitation); 3] = [
        &|invitation| invitation.terms.threshold = Threshold::new(2, 5),
        &|invitation| invitation.terms.roster.truncate(2),
        &|invitation| invitation.keys.get_mut(&node(2)).unwrap().key = opening_key(node(9)).public(),
    ];
    for alter in alterations {
        let mut altered = invitation.clone();
        alter(&mut altered);
        assert!(altered.accept(&new.id(), &source).unwrap_err().message.contains("altered"));
    }
}

#[test]
fn handovers_of_one_custodian_or_of_two_backups_do_not_add_up() {
    let mut old = Cluster::with_custodians();
    old.create("key", true);
    let one = old.backup();
    let two = old.backup();
    let (_, invitation) = invite(old.id());
    let handovers = [deal(&one, &invitation, 200), deal(&one, &invitation, 200), deal(&two, &invitation, 201)];
    let chosen = Dealers::new(&handovers).choose(&one.snapshot.keys[0], KeyVersion::FIRST);
    assert_eq!(chosen.unwrap_err(), Shortfall { present: 1, needed: 2 });

    assert_eq!(handovers[0].verify(&invitation.restore, &old.id()).unwrap(), "custodian `alice`");
    let mut posing = handovers[0].clone();
    posing.content.dealer = node(2);
    assert!(posing.verify(&invitation.restore, &old.id()).is_err());
    assert!(
        handovers[0].verify(&one.signed.manifest.backup, &old.id()).unwrap_err().message.contains("another restore")
    );
}

#[test]
fn the_default_threshold_is_never_lower_than_the_roster_forces() {
    let new = |old, nodes: u16| {
        let terms =
            Terms { source: ClusterId::from_bytes([1; 32]), roster: (1..=nodes).map(node).collect(), threshold: None };
        terms.threshold_for(Threshold::new(old, 15).unwrap()).unwrap().get()
    };
    assert_eq!([new(2, 3), new(2, 5), new(3, 3), new(4, 5), new(5, 3)], [2, 3, 3, 4, 3]);
}

#[test]
fn one_directory_cannot_choose_the_custodians_of_the_new_cluster() {
    let mut old = Cluster::with_custodians();
    old.create("key", true);
    let archive = old.backup();
    let (_, invitation) = invite(old.id());
    let mut handovers = [200, 201].map(|custodian| deal(&archive, &invitation, custodian));
    handovers.iter_mut().for_each(|handover| handover.content.source.backup = None);
    let names = ["honest", "liar"].map(str::to_owned);
    assert_eq!(
        newest(&handovers, &names).map(|(source, notes)| (source.snapshot, notes)),
        Some((archive.snapshot, vec![]))
    );

    handovers[0].content.source.snapshot.keys[0].included = false;
    let lie = &mut handovers[1].content.source;
    lie.origin.index = u64::MAX;
    lie.snapshot.custodians[0] = custodian(203);
    lie.snapshot.policies.insert(name("open"), String::new());
    let (source, notes) = newest(&handovers, &names).unwrap();
    assert_eq!((source.snapshot.custody, source.snapshot.keys[0].included), (None, false));
    assert_eq!(notes[0], "liar is newer than honest, and is followed for: key `key`, policy `open`");
}

#[test]
fn a_version_that_a_backup_was_never_to_hold_is_not_missing() {
    let mut old = Cluster::with_custodians();
    old.create("key", true);
    let archive = old.backup();
    let (_, invitation) = invite(old.id());
    let mut handover = deal(&archive, &invitation, 200);
    let second = KeyVersion::new(2).unwrap();
    let versions = &mut handover.content.source.snapshot.keys[0].versions;
    versions.insert(second, versions[&KeyVersion::FIRST].clone());
    let (source, notes) = newest(&[handover], &[String::new()]).unwrap();
    assert_eq!(
        source.snapshot.keys[0].versions.values().map(|saved| saved.state).collect::<Vec<_>>(),
        [KeyState::Active, KeyState::Destroyed]
    );
    assert_eq!(notes, ["version 2 of key `key` is not in the backup"]);
}

/// A node that got another seat in each attempt would collect the PRF keys of several.
#[test]
fn a_version_is_restored_only_with_each_node_in_the_seat_of_its_number() {
    let mut old = Cluster::with_custodians();
    old.create("key", true);
    let archive = old.backup();
    let (mut new, invitation) = invite(old.id());
    let handovers = [200, 201].map(|custodian| deal(&archive, &invitation, custodian));
    let choice = Dealers::new(&handovers).choose(&archive.snapshot.keys[0], KeyVersion::FIRST).unwrap();
    let target = load(&mut new, archive.signed.manifest.origin, &archive.snapshot).unwrap();
    let key = KeyPurpose::Encrypt.key_id(&Digest::from_bytes([1; 32]));
    let core = CertificateCore { key, ..choice.resharing.result(&target).unwrap() };
    let mut activate_without_votes = |seats: [u8; 5]| {
        let placement = Placement::Seated(Seats::new(5, 1).unwrap(), (1..).map(node).zip(seats).collect());
        let core = core.clone().with_pieces(Pieces::Many(Seating { placement, hashes: vec![[0; 32]; 5] }));
        assert!(core.has_all_words());
        code(new.ask(RestoreCommand::Activate { core, ready: BTreeMap::new() }))
    };
    assert_eq!(activate_without_votes([0, 1, 2, 3, 4]), ErrorCode::BadSignature, "only the votes are missing");
    assert_eq!(activate_without_votes([1, 0, 2, 3, 4]), ErrorCode::WrongState);
}

#[test]
fn an_rsa_version_is_not_restored_below_state_version_3() {
    let mut old = Cluster::with_custodians();
    old.create("key", true);
    let archive = old.backup();
    let (mut new, _) = invite(old.id());
    let Target { cluster, membership, epoch, .. } =
        load(&mut new, archive.signed.manifest.origin, &archive.snapshot).unwrap();
    let core = crate::sharing::rsa::tests::Shared::import(0, &[1, 2, 3, 4, 5], 2).core;
    let core = CertificateCore { cluster, membership, epoch, ..core };
    let without_votes = RestoreCommand::Activate { core, ready: BTreeMap::new() };
    assert_eq!(code(new.ask(without_votes.clone())), ErrorCode::BadSignature);
    new.set_state_version(2);
    assert_eq!(code(new.ask(without_votes)), ErrorCode::WrongState);
}
