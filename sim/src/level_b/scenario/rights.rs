//! Clients try to open what they must not: altered ciphertexts, ciphertexts before their time lock, and data that their roles do
//! not cover. They try it through an honest coordinator, and through one that checks nothing.

use std::time::Duration;

use symbolon_protocol::error::ErrorCode::{
    self, InvalidArgument, NotFound, PermissionDenied, UnknownClient, VerificationFailed, WrongState,
};
use symbolon_protocol::evaluate::{Ciphertext, EncryptionContext, Item, Operation};
use symbolon_protocol::id::KeyId;
use symbolon_protocol::purpose::KeyPurpose;
use symbolon_protocol::request::{DataRole, KeyPolicy};
use symbolon_protocol::state::secrets::DEFAULT_KEY;
use symbolon_protocol::state::secrets::view::SealedSecret;
use tokio::time::sleep;

use super::archive::{DataWorld, expect, path, tenant};
use super::world::World;
use crate::level_b::cluster::Shape;
use crate::level_b::evaluation::checks::{AUTHENTIC, Bug, DECRYPTS, NEEDS_RIGHT, READS_BACK, SECRETS_APART, TIME_LOCK};
use crate::level_b::evaluation::{Failure, Question, Route, User};
use crate::level_b::heard::Heard;

/// How far one node's clock is ahead: less than makes its entries be refused.
const AHEAD_MS: i64 = 3_000;
/// How long a ciphertext is locked.
const LOCK_MS: u64 = 5_000;
/// How soon after its time a lock must open. State time would take up to a minute by itself.
const OPENS_WITHIN_MS: u64 = 3_000;
const POLL: Duration = Duration::from_millis(400);
/// How long an acknowledged write stays volatile under [`Bug::EarlySync`].
const WRITE_CACHE_MS: u64 = 1_000;

/// A ciphertext and what it was made from.
struct Sample {
    ciphertext: Ciphertext,
    context: EncryptionContext,
    plaintext: [u8; 32],
}

impl Sample {
    async fn new(user: User<'_>, key: KeyId, not_before_ms: u64) -> Result<Self, String> {
        let plaintext = user.plaintext();
        let mut context = tenant("acme");
        if user.library.has(Bug::PlaintextInContext) {
            context = tenant(&hex::encode(plaintext));
            tracing::debug!(?context, "encrypting");
        }
        Ok(Self { ciphertext: user.encrypt(key, &plaintext, &context, not_before_ms).await?, context, plaintext })
    }

    fn question(&self, operation: Operation) -> Question {
        Question::about(&self.ciphertext, operation, &self.context)
    }
}

pub(super) async fn play(seed: u64, bug: Option<Bug>) -> Result<String, String> {
    let heard = Heard::begin();
    let world = World::found(seed, Shape::of(3))?;
    let ahead = if bug == Some(Bug::FastClocks) { world.cluster.members() } else { vec![world.any_member()?] };
    ahead.iter().for_each(|node| world.cluster.set_day(*node, AHEAD_MS));
    let world = world.start_for_data(bug).await?;
    // Each attempt is made once, and must be refused for the right reason.
    world.cluster.network.lose(0);
    let key = world.create_data_key((DEFAULT_KEY, KeyPurpose::Encrypt), 2, (KeyPolicy::default(), None)).await?;
    world.cluster.settle().await?;
    if bug == Some(Bug::EarlySync) {
        let on = world.any_member()?;
        let holders = world.cluster.members();
        for holder in holders.into_iter().filter(|holder| *holder != on) {
            world.cluster.node(holder)?.store.acknowledge_early(WRITE_CACHE_MS);
        }
        Sample::new(world.admin().by(Route::Only(on)), key, 0).await?;
    }
    alterations(&world, key).await?;
    encrypter(&world, key).await?;
    secrets(&world, key).await?;
    time_lock(&world, key).await?;
    world.report(Some(&heard)).await
}

/// An honest coordinator, and one that checks nothing.
fn routes(world: &DataWorld) -> Result<[Route; 2], String> {
    Ok([Route::Only(world.any_member()?), Route::Unchecked(world.any_member()?)])
}

fn must_fail(check: &str, what: &str, result: Result<Vec<u8>, Failure>, codes: &[ErrorCode]) -> Result<(), String> {
    match result {
        Err(Failure::Refused(refusal)) if codes.contains(&refusal.code) => Ok(()),
        Err(Failure::Refused(refusal)) => Err(format!("{what} failed with `{refusal}`, and not with one of {codes:?}")),
        Err(Failure::Fatal(why)) => Err(why),
        Ok(_) => Err(format!("{check}: {what} gave a plaintext")),
    }
}

/// A change to any byte, a missing or extra byte, and any other context.
async fn alterations(world: &DataWorld, key: KeyId) -> Result<(), String> {
    let admin = world.admin();
    let Sample { ciphertext, context, plaintext } = Sample::new(admin, key, 0).await?;
    for route in routes(world)? {
        expect(DECRYPTS, "decryption", admin.by(route).decrypt(&ciphertext, &context).await, &plaintext)?;
    }
    let extended = context.clone().into_iter().chain([("region".to_owned(), String::new())]).collect();
    for other in [tenant("other"), EncryptionContext::new(), extended] {
        must_fail(AUTHENTIC, "another context", admin.decrypt(&ciphertext, &other).await, &[VerificationFailed])?;
    }
    let bytes = ciphertext.to_bytes();
    let flipped = (0..bytes.len()).map(|at| {
        let bit = 1 << world.chance.below(8);
        let flip = |(index, byte): (usize, &u8)| if index == at { byte ^ bit } else { *byte };
        (format!("a change to byte {at}"), bytes.iter().enumerate().map(flip).collect())
    });
    let resized = [
        ("a missing byte".to_owned(), bytes.iter().copied().take(bytes.len() - 1).collect()),
        ("an extra byte".to_owned(), [bytes.as_slice(), &[0]].concat()),
    ];
    for (what, altered) in flipped.chain(resized).collect::<Vec<(String, Vec<u8>)>>() {
        let opened = async { admin.decrypt(&Ciphertext::from_bytes(&altered)?, &context).await }.await;
        must_fail(AUTHENTIC, &what, opened, &[VerificationFailed, NotFound, WrongState])?;
    }
    Ok(())
}

/// A client that may only encrypt cannot open its own ciphertext, however it words the request.
async fn encrypter(world: &DataWorld, key: KeyId) -> Result<(), String> {
    let roles: &[DataRole] = if world.library().has(Bug::WideGrant) {
        &[DataRole::Encrypter, DataRole::Decrypter]
    } else {
        &[DataRole::Encrypter]
    };
    let encrypter = world.add_client("encrypter", roles, "*").await?;
    let elsewhere = world.add_client("elsewhere", &[DataRole::Decrypter], "other-*").await?;
    let stranger = world.client.stranger();
    world.cluster.settle().await?;
    let sample = Sample::new(world.user(&encrypter), key, 0).await?;
    let decrypt = || sample.question(Operation::Decrypt);
    let label = decrypt().item.label().cloned().ok_or("a ciphertext has no label")?;
    let again = Question { item: Item::New(label), ..sample.question(Operation::Encrypt) };
    let disguised = Question { disguise: Some(Operation::Encrypt), ..decrypt() };
    let attempts = [
        ("decrypting as an encrypter", &encrypter, decrypt(), PermissionDenied),
        ("encrypting the same label again", &encrypter, again, VerificationFailed),
        ("a decryption disguised as an encryption", &encrypter, disguised, InvalidArgument),
        ("decrypting with a grant on other keys", &elsewhere, decrypt(), PermissionDenied),
        ("decrypting as a stranger", &stranger, decrypt(), UnknownClient),
    ];
    for (what, client, question, code) in attempts {
        for route in routes(world)? {
            must_fail(
                NEEDS_RIGHT,
                what,
                world.user(client).by(route).open(&sample.ciphertext, &question).await,
                &[code],
            )?;
        }
    }
    Ok(())
}

/// Secrets and ciphertexts are under one key here, and neither's rights open the other.
async fn secrets(world: &DataWorld, key: KeyId) -> Result<(), String> {
    let decrypter = world.add_client("decrypter", &[DataRole::Encrypter, DataRole::Decrypter], "*").await?;
    let writer = world.add_client("writer", &[DataRole::SecretWriter, DataRole::SecretAdmin], "*").await?;
    let reader = world.add_client("reader", &[DataRole::SecretReader], "own/*").await?;
    let admin = world.admin();
    let own = path("own/password")?;
    let foreign = path("foreign/password")?;
    let value = admin.plaintext();
    let bare = EncryptionContext::new();
    admin.put_secret(&own, &value).await?;
    admin.put_secret(&foreign, &admin.plaintext()).await?;
    world.cluster.settle().await?;
    let own = admin.fetch_secret(&own).await?;
    let foreign = admin.fetch_secret(&foreign).await?;
    let ordinary = admin.encrypt(key, &admin.plaintext(), &bare, 0).await?;

    let read = |secret: &SealedSecret| Operation::ReadSecret { secret: secret.id.clone(), as_current: true };
    let seal = Operation::SealSecret(foreign.id.clone());
    let secret = &foreign.ciphertext;
    let attempts = [
        ("decrypting a secret", &decrypter, secret, Operation::Decrypt, None, VerificationFailed),
        ("reading as a decrypter", &decrypter, secret, read(&foreign), None, PermissionDenied),
        ("reading as a writer", &writer, secret, read(&foreign), None, PermissionDenied),
        ("a read disguised as a write", &writer, secret, read(&foreign), Some(seal), InvalidArgument),
        ("reading another path", &reader, secret, read(&foreign), None, PermissionDenied),
        ("reading another secret under one's own path", &reader, secret, read(&own), None, WrongState),
        ("reading a ciphertext as a secret", &reader, &ordinary, read(&own), None, WrongState),
        ("decrypting as a reader", &reader, &ordinary, Operation::Decrypt, None, PermissionDenied),
    ];
    for (what, client, ciphertext, operation, disguise, code) in attempts {
        let question = Question { disguise, ..Question::about(ciphertext, operation, &bare) };
        for route in routes(world)? {
            must_fail(SECRETS_APART, what, world.user(client).by(route).open(ciphertext, &question).await, &[code])?;
        }
    }
    expect(READS_BACK, "reading with the right to", world.user(&reader).get_secret(&own.id.path).await, &value)
}

/// One clock that is ahead opens no lock, even the leader's. Removing the lock from the header spoils the ciphertext.
async fn time_lock(world: &DataWorld, key: KeyId) -> Result<(), String> {
    let cluster = &world.cluster;
    let admin = world.admin();
    let opens_ms = cluster.now_ms() + LOCK_MS;
    let Sample { ciphertext, context, plaintext } = Sample::new(admin, key, opens_ms).await?;
    let mut unlocked = ciphertext.clone();
    unlocked.header.not_before_ms = 0;
    must_fail(TIME_LOCK, "removing the lock", admin.decrypt(&unlocked, &context).await, &[VerificationFailed])?;
    while cluster.now_ms() < opens_ms {
        for route in cluster.members().into_iter().flat_map(|on| [Route::Only(on), Route::Unchecked(on)]) {
            match admin.by(route).decrypt(&ciphertext, &context).await {
                Ok(_) if cluster.now_ms() < opens_ms => {
                    return Err(format!("{TIME_LOCK}: it opened {} ms early", opens_ms - cluster.now_ms()));
                }
                Err(Failure::Fatal(why)) => return Err(why),
                _ => {}
            }
        }
        sleep(POLL).await;
    }
    expect(TIME_LOCK, "decryption after the lock", admin.decrypt(&ciphertext, &context).await, &plaintext)?;
    match cluster.now_ms() - opens_ms {
        ..=OPENS_WITHIN_MS => Ok(()),
        late_ms => Err(format!("{TIME_LOCK}: it opened {late_ms} ms late")),
    }
}
