//! A backup service follows a cluster through rotations, refreshes and crashes. Then every node is lost, and two
//! custodians restore all that was acknowledged into a new cluster, whose nodes crash halfway.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_protocol::backup::dealing::{Staged, Target};
use symbolon_protocol::backup::handover::{Invitation, Terms};
use symbolon_protocol::backup::plan::{Choice, Dealers};
use symbolon_protocol::backup::{ATTRIBUTE, CHUNK_BYTES};
use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::internal::backup::{CustodianKey, Dealt, SavedState, choose_state};
use symbolon_protocol::request::{MessageDigest, RestoreCommand, Setting};
use symbolon_protocol::state::restore::view::RestoreView;
use symbolon_protocol::suite::KeySuite;
use symbolon_protocol::wire::encode;

use super::archive::{Archive, DataWorld, KEY_NAMES, eventually, path};
use super::ciphertexts::power_cycle;
use super::escrow::{Service, stage};
use super::import::rsa_key;
use super::ml_dsa::PIECES_OF_A_SEAT;
use super::world::{Keyed, World};
use crate::level_b::client::plan;
use crate::level_b::cluster::Shape;
use crate::level_b::evaluation::checks::{Bug, ONE_SEAT, RESTORED_WHOLE};

const VOTERS: u16 = 3;

pub(super) async fn play(seed: u64, bug: Option<Bug>) -> Result<String, String> {
    let old = World::found(seed, Shape::of(VOTERS))?.start_for_data(bug).await?;
    let mut service = Service::start(&old).await?;
    let mut archive = Archive::create(&old, 2, None).await?;
    service.step().await?;
    old.set(Setting::BackupRequire, true).await?;
    // The first versions are classical, and the later ones are not.
    old.set(Setting::PostQuantum, true).await?;
    let keys: Vec<_> = archive.keys().into_iter().zip(KEY_NAMES).collect();
    let mut earlier = None;
    for (key, name) in old.chance.shuffled(&keys) {
        earlier = Some(service.saved_state()?);
        archive.put_secret(old.admin(), path(name)?).await?;
        stage(&old, key).await?;
        power_cycle(&old, &[old.any_member()?]).await?;
        old.cluster.recover().await?;
        service.step().await?;
        old.certify_all(name).await?;
        archive.add_ciphertext(old.admin()).await?;
    }
    // Neither of these reaches the folder, and no data depends on them.
    old.reshare_all(&plan(old.cluster.members(), 2)?).await?;
    stage(&old, archive.encrypt).await?;
    archive.add_ciphertext(old.admin()).await?;
    archive.check(old.admin()).await?;
    let report = old.report(None).await?;
    old.cluster.crash_all(&old.cluster.members()).await?;

    let new = World::found(!seed, Shape::of(VOTERS))?.start_for_data(None).await?;
    let state = earlier.filter(|_| bug == Some(Bug::StaleFolder)).unwrap_or(service.saved_state()?);
    restore(&new, &service, state).await?;
    for name in KEY_NAMES {
        new.certify_all(name).await?;
    }
    archive.check(new.admin()).await.map_err(|why| format!("{RESTORED_WHOLE}: {why}"))?;
    Ok(format!("{report}\n{}", new.report(None).await?))
}

/// The same for an imported RSA key, whose shares are integers.
pub(super) async fn play_rsa(seed: u64) -> Result<String, String> {
    let old = World::found(seed, Shape::of(VOTERS))?.start_for_data(None).await?;
    let service = Service::start(&old).await?;
    let key = old.import("release", &rsa_key()?, plan(old.cluster.members(), 2)?, inclusion(&service)).await?;
    let new = restore_release_key(&old, service, &key, World::found(!seed, Shape::of(VOTERS))?).await?;
    new.all_pairs_sign().await?;
    new.cluster.report()
}

/// The same for a 3-of-5 ML-DSA key. Odd seeds restore it into three nodes, which leaves two seats empty.
pub(super) async fn play_ml_dsa(seed: u64) -> Result<String, String> {
    let old = World::found(seed, Shape::of(5))?.start_for_data(None).await?;
    let service = Service::start(&old).await?;
    old.set(Setting::MlDsa, true).await?;
    let key = old.create_with_suite(KeySuite::MlDsa44, plan(old.cluster.members(), 3)?, inclusion(&service)).await?;
    let nodes = if seed.is_multiple_of(2) { 5 } else { 3 };
    let new = restore_release_key(&old, service, &key, World::found(!seed, Shape::of(nodes))?).await?;
    new.cluster.network.lose(0);
    let mut seats = BTreeSet::new();
    for on in new.cluster.members() {
        new.signers_through(on).await?;
        let pieces = BTreeSet::from_iter(new.cluster.prf_keys_on(on, &key.core.key)?);
        if pieces.len() != PIECES_OF_A_SEAT || !seats.insert(pieces) {
            return Err(format!("{ONE_SEAT}: node {on} has no seat of its own"));
        }
    }
    new.cluster.report()
}

/// The attribute by which a request includes its new key in the backups.
fn inclusion(service: &Service<'_>) -> BTreeMap<String, String> {
    [(ATTRIBUTE.to_owned(), service.custody.digest().to_string())].into()
}

/// Backs up the key `release`, loses its cluster, and restores it into `new`, which has not started yet.
async fn restore_release_key(
    old: &DataWorld,
    mut service: Service<'_>,
    key: &KeyCertificate,
    new: World,
) -> Result<Keyed, String> {
    service.step().await?;
    old.cluster.crash_all(&old.cluster.members()).await?;
    let new = new.start_for_data(None).await?;
    restore(&new, &service, service.saved_state()?).await?;
    let restored = new.certificate(new.any_member()?, "release").await?;
    if restored.core.verifying_key() != key.core.verifying_key() {
        return Err("the restored key has another public key".to_owned());
    }
    Ok(new.with_key(restored))
}

async fn restore(world: &DataWorld, service: &Service<'_>, state: SavedState) -> Result<(), String> {
    let terms = Terms { source: state.origin.cluster, roster: world.cluster.members(), threshold: None };
    let dealt = deal(world, service, &invite(world, terms).await?)?;
    let versions = service.dealings.keys().copied().collect();
    let (_, state, _) = choose_state(vec![(String::new(), state)], &versions).ok_or("there is no state")?;
    let target = load(world, &state).await?;
    power_cycle(world, &world.cluster.members()).await?;
    world.cluster.recover().await?;

    let dealers = Dealers::of(dealt.iter().map(|(at, one)| (*at, one.dealer, &one.base, &one.dealing)));
    for key in &state.snapshot.keys {
        for version in key.versions.keys() {
            let choice = dealers.choose(key, *version).map_err(|lack| format!("too few dealers: {lack:?}"))?;
            activate(world, &target, &choice).await?;
        }
    }
    let is_final = async || {
        let keys = status(world).await?.keys;
        keys.iter().all(|key| key.is_final).then_some(()).ok_or_else(|| "a restored key is not certified".to_owned())
    };
    eventually(is_final).await?;
    let keys = state.snapshot.keys.iter().map(|key| key.record.id).collect();
    for command in [RestoreCommand::EndImport, RestoreCommand::ConfirmKeys(keys), RestoreCommand::Finish] {
        world.commit(command, None).await?;
    }
    Ok(())
}

async fn invite(world: &DataWorld, terms: Terms) -> Result<Invitation, String> {
    let restore = world.commit(RestoreCommand::Begin(terms.clone()), None).await?;
    let mut keys = BTreeMap::new();
    for on in &terms.roster {
        keys.insert(
            *on,
            eventually(async || world.query(*on, RestoreCommand::OneTimeKey { restore }, &[]).await).await?,
        );
    }
    Ok(Invitation { genesis: (*world.cluster.genesis).clone(), restore, terms, keys })
}

/// The dealings of any two custodians, each with the position of its dealer.
fn deal(world: &DataWorld, service: &Service<'_>, invitation: &Invitation) -> Result<Vec<(usize, Dealt)>, String> {
    let accepted = invitation.accept(&invitation.genesis.cluster_id(), &invitation.terms.source);
    let accepted = accepted.map_err(|e| e.to_string())?;
    let mut dealt = Vec::new();
    let absent = world.chance.below(service.custodians.len());
    for (position, identity) in service.custodians.iter().enumerate().filter(|(position, _)| *position != absent) {
        let key = CustodianKey::new(identity);
        for set in service.dealings.values() {
            let seat = key.seat(&set.custody).ok_or("a custodian is not among the recipients")?;
            let (sharing, share) =
                key.share(set, &seat, &BTreeSet::new()).map_err(|bad| format!("bad dealers: {bad:?}"))?;
            let threshold = set.part.certificate.core.threshold;
            let rng = &mut world.chance.clone();
            let (base, dealing) =
                accepted.deal(sharing, (seat.number, &share), threshold, rng).map_err(|e| e.to_string())?;
            dealt.push((position, Dealt { dealer: seat.number, base, dealing }));
        }
    }
    Ok(dealt)
}

async fn load(
    world: &DataWorld,
    SavedState { origin, snapshot, supplement, .. }: &SavedState,
) -> Result<Target, String> {
    let mut chunks = 0;
    for piece in encode(&(snapshot.clone(), supplement.clone())).chunks(CHUNK_BYTES) {
        world.commit(RestoreCommand::Upload { number: chunks, bytes: piece.to_vec().into() }, None).await?;
        chunks += 1;
    }
    let snapshot = supplement.digest_with(snapshot);
    world.commit(RestoreCommand::LoadSupplemented { origin: *origin, snapshot, chunks }, None).await?;
    let RestoreView { record, membership, .. } = status(world).await?;
    let cluster = world.cluster.genesis.cluster_id();
    let epoch = record.loaded.ok_or("nothing was loaded")?.epoch;
    Ok(Target { context: record.id, cluster, membership, epoch, roster: record.terms.roster })
}

async fn activate(world: &DataWorld, target: &Target, Choice { resharing, .. }: &Choice) -> Result<(), String> {
    let &Target { epoch, membership, .. } = target;
    let mut ready = BTreeMap::new();
    for on in &target.roster {
        let attachment = encode(&vec![resharing.for_recipient(*on)]);
        let stage = RestoreCommand::Stage { epoch, membership, attachment: MessageDigest::of(&attachment).digest };
        let mut answers: Vec<Staged> = eventually(async || world.query(*on, stage.clone(), &attachment).await).await?;
        ready.insert(*on, answers.pop().and_then(|(vote, _)| vote).ok_or("a node rejected its share")?);
    }
    let core = resharing.result(target).map_err(|bad| format!("bad dealers: {bad:?}"))?;
    world.commit(RestoreCommand::Activate { core, ready }, None).await.map(drop)
}

async fn status(world: &DataWorld) -> Result<RestoreView, String> {
    world.cluster.settle().await?;
    let view: Option<RestoreView> = world.query(world.any_member()?, RestoreCommand::Show, &[]).await?;
    view.ok_or_else(|| "no restore is open".to_owned())
}
