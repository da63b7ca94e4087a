//! Warns where data is open to a quantum computer although the user may think otherwise.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_client::settings::Setting;
use symbolon_client::{Client, Error, KeyPurpose, KeySuite, Name, VerifiedKey};
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::internal::ml_dsa;
use symbolon_protocol::internal::strict::Strictness;

use super::context::Context;
use super::keys;
use super::out::{Done, first_of, usage};

/// A version of a key.
pub(crate) type Version = (Name, KeyVersion);

/// What a run of moves does to the keys below the moved ciphertexts.
#[derive(Clone, Copy)]
pub(crate) enum Moved {
    /// File keys and data keys stay.
    Headers,
    /// Files get new file keys.
    Contents,
}

pub(crate) fn loss(name: &Name, version: KeyVersion) -> String {
    format!("version {version} of key `{name}` is not post-quantum: data that moves to it loses that protection")
}

/// Looks at the distinct pairs of source and target. Nothing is said about a key that this client may not see.
pub(crate) async fn warn(context: &Context, client: &Client, moves: &BTreeSet<(Version, Version)>, moved: Moved) {
    let mut keys = BTreeMap::new();
    for name in BTreeSet::from_iter(moves.iter().flat_map(|((from, _), (to, _))| [from, to])) {
        let Ok(key) = client.peek_key(name).await else { continue };
        keys.extend(resistant_versions(client, &key).await.ok().map(|versions| (name, versions)));
    }
    let is_post_quantum = |(name, version): &Version| keys.get(name).map(|versions| versions.contains(version));
    let warnings = moves.iter().filter_map(|(from, to @ (name, version))| {
        match (is_post_quantum(from)?, is_post_quantum(to)?, moved) {
            (true, false, _) => Some(loss(name, *version)),
            // The rotation that was to come first may still await its approval.
            (false, false, Moved::Contents) => Some(format!("version {version} of key `{name}` is not post-quantum")),
            (false, true, Moved::Headers) => Some(
                "file keys and data keys stay, so a quantum computer gets them from any old copy; for files, add --reencrypt"
                    .to_owned(),
            ),
            _ => None,
        }
    });
    BTreeSet::from_iter(warnings).iter().for_each(|warning| context.out.warn(warning));
}

/// The post-quantum versions of a key, without those whose PRF key a lost node exposed.
pub(crate) async fn resistant_versions(client: &Client, key: &VerifiedKey) -> Result<BTreeSet<KeyVersion>, Error> {
    let exposed = client.exposed_versions(key).await?;
    let numbers = key.view.versions.iter().map(|version| version.number);
    Ok(numbers.filter(|number| key.is_post_quantum(*number) && !exposed.contains_key(number)).collect())
}

/// The versions in use that a lost node has exposed, or that have lost a seat.
pub(crate) async fn weakened_versions(client: &Client, key: &VerifiedKey) -> Result<BTreeSet<KeyVersion>, Error> {
    let mut versions = BTreeSet::from_iter(client.exposed_versions(key).await?.into_keys());
    let seats = client.seats(key).await?.into_iter();
    versions.extend(seats.filter(|(_, history)| history.has_lost_seats()).map(|(number, _)| number));
    versions.retain(|number| is_in_use(key, *number));
    Ok(versions)
}

fn is_in_use(key: &VerifiedKey, number: KeyVersion) -> bool {
    let matters =
        |state| key.purpose().maintains(state) || (!key.suite().spec().is_refreshable && ml_dsa::is_trusted(state));
    key.view.version(number).is_some_and(|version| matters(version.state))
}

/// After a node has left: warns of the keys that this has weakened, since resharing them looks like the cure.
pub(crate) async fn warn_of_exposed(context: &Context, client: &Client) {
    let Ok(Weakened { exposed, with_lost_seats, ml_dsa }) = Weakened::read(client).await else {
        return context.out.warn("run `symbolon report algorithms` to see whether a post-quantum key needs a rotation");
    };
    if !exposed.is_empty() {
        context.out.warn(&format!(
            "a lost node held versions of these keys, which are no longer post-quantum, even after a resharing: {}. \
             Run `symbolon key rotate --all --exposed`; `symbolon report algorithms` has the further steps",
            first_of(exposed.iter())
        ));
    }
    if !with_lost_seats.is_empty() {
        context.out.warn(&format!(
            "a lost node had a seat of these keys, so an attacker who breaks the curve needs fewer holders, even \
             after a resharing: {}. Run `symbolon key rotate --all --exposed`",
            first_of(with_lost_seats.iter())
        ));
    }
    if !ml_dsa.is_empty() {
        context.out.warn(&format!(
            "a lost node had a seat of these ML-DSA keys, so an attacker needs fewer holders, even after a resharing: \
             {}. Run `symbolon key rotate --all --exposed`",
            first_of(ml_dsa.iter())
        ));
    }
}

/// The keys that have [`weakened_versions`].
#[derive(Default)]
struct Weakened {
    exposed: Vec<Name>,
    with_lost_seats: Vec<Name>,
    ml_dsa: Vec<Name>,
}

impl Weakened {
    async fn read(client: &Client) -> Done<Self> {
        let mut weakened = Self::default();
        for key in keys::all(&client.with_confirmed_lists(), &BTreeMap::new(), None).await? {
            if client.exposed_versions(&key).await?.into_keys().any(|number| is_in_use(&key, number)) {
                weakened.exposed.push(key.view.name);
            } else if !weakened_versions(client, &key).await?.is_empty() {
                if key.suite().is_ml_dsa() { &mut weakened.ml_dsa } else { &mut weakened.with_lost_seats }
                    .push(key.view.name);
            }
        }
        Ok(weakened)
    }
}

/// The enabled settings. A cluster below state version 3 has none.
pub(crate) async fn settings(client: &Client) -> Result<BTreeSet<Setting>, Error> {
    if client.supports_deletion().await? { client.settings().await } else { Ok(BTreeSet::new()) }
}

/// Whether the cluster setting `post-quantum` is on.
pub(crate) async fn is_default(client: &Client) -> Result<bool, Error> {
    Ok(settings(client).await?.contains(&Setting::PostQuantum))
}

/// Refuses `--post-quantum` for a key that cannot be.
pub(crate) fn check_post_quantum(purpose: KeyPurpose) -> Done {
    let hint = match purpose {
        _ if purpose.can_be_post_quantum() => return Ok(()),
        KeyPurpose::Sign => {
            "for encryption add --purpose encrypt; signing keys have the suites ml-dsa-65 and ed25519-mldsa65"
        }
        _ => "senders to an `agree` key use X25519; use a key with purpose `encrypt`",
    };
    usage(format!("post-quantum versions are for the purposes `encrypt` and `derive`, not `{purpose}`"), hint)
}

/// What an attacker who breaks the curve can do to a cluster as a whole, and the way out.
pub(crate) const fn broken_curve_summary(strictness: Strictness) -> &'static str {
    match strictness {
        Strictness::Off => {
            "whoever breaks 256-bit curves can become an administrator of this cluster. `symbolon cluster strict \
             status` lists the steps that prevent it"
        }
        Strictness::Strict => {
            "whoever breaks 256-bit curves cannot change this cluster, since it is strict. Keys on a curve still fall"
        }
    }
}

/// Says which clusters accept a new public file, since the configured cluster may have decided that.
pub(crate) fn note_key_kind(context: &Context, strictness: Strictness) {
    context.out.note(match strictness {
        Strictness::Off => "the public file has no ML-DSA key: a strict cluster needs a public file made with --strict",
        Strictness::Strict => "the public file includes an ML-DSA key, so strict clusters accept it too",
    });
}

/// For a new key that is not on a curve, and so may be thought to outlast it.
pub(crate) fn note_broken_curve(context: &Context, client: &Client, suite: KeySuite, is_post_quantum: bool) {
    let outlasts_curve =
        is_post_quantum || suite.is_ml_dsa() || matches!(suite, KeySuite::Rsa | KeySuite::Ed25519MlDsa65);
    if outlasts_curve && !client.trust().strictness().is_strict() {
        context.out.note(
            "this cluster is not strict, so whoever breaks 256-bit curves can still use the key: see `symbolon cluster \
             strict status`",
        );
    }
}
