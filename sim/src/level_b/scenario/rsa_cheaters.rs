//! Holders of an RSA key that cheat: with false partial signatures, and with false dealings.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use symbolon_node::core::types::Lane;
use symbolon_protocol::id::{KeyVersion, NodeId};
use symbolon_protocol::multiparty::Answer;
use symbolon_protocol::redistribute::Dealings;
use symbolon_protocol::request::{Action, KeyPolicy};
use symbolon_protocol::schema::replicated;
use symbolon_protocol::state::operation_id;
use symbolon_protocol::state::records::OperationRecord;
use symbolon_protocol::table::read;
use symbolon_protocol::wire::decode;

use super::import::rsa_key;
use super::keys::{epoch_on, until_healed};
use super::suites::Cheater;
use super::world::{Keyed, World};
use crate::invariants::NO_FALSE_BLAME;
use crate::level_b::byzantine::{FalseDealer, Falsified, LateDealer, Voter};
use crate::level_b::client::plan;
use crate::level_b::cluster::Shape;
use crate::level_b::evaluation::checks::{Bug, DEALING_REJECTED, LIAR_EXCLUDED};
use crate::level_b::network::Deceit;

/// A coordinator draws its first signers at random, and avoids both cheaters one time in four.
const REQUESTS: usize = 24;

/// Every request to a 3-of-5 key succeeds at its first try, and only cheaters are named, and then avoided.
/// Odd seeds have a use limit.
pub(super) async fn play_signers(seed: u64) -> Result<String, String> {
    let world = World::found(seed, Shape::of(5))?.start().await?;
    let members = world.cluster.members();
    let key = world.import("release", &rsa_key()?, plan(members.clone(), 3)?, BTreeMap::new()).await?;
    let world = world.with_key(key);
    // A lost answer would make an honest holder a third faulty one.
    world.cluster.network.lose(0);
    let on = world.any_member()?;
    if seed % 2 == 1 {
        let policy = KeyPolicy { uses: Some(100_000), ..KeyPolicy::default() };
        world.client.change(on, Action::SetKeyPolicy { policy }, Some(world.key.core.key)).await?;
    }
    world.cluster.recover().await?;
    world.signers_through(on).await?;

    let cheaters = BTreeSet::from_iter(world.chance.shuffled(&world.cluster.others(&[on])).into_iter().take(2));
    let watched = BTreeMap::from_iter(cheaters.iter().map(|cheater| (*cheater, Arc::<WatchedCheater>::default())));
    watched.iter().for_each(|(node, cheater)| world.cluster.network.deceive(*node, Arc::clone(cheater) as _));
    let mut named = BTreeSet::new();
    let mut asked_again = 0;
    for _ in 0..REQUESTS {
        let signers = world.ask(on, world.signing_request()).await?;
        signers.map_err(|refusal| format!("{LIAR_EXCLUDED}: {refusal}"))?;
        for (node, cheater) in &watched {
            asked_again += usize::from(cheater.has_answered.swap(false, Ordering::Relaxed) && named.contains(node));
        }
        named = world.named_by(on).await?;
        if !named.is_subset(&cheaters) {
            return Err(format!("{NO_FALSE_BLAME}: {named:?} are named, and {cheaters:?} cheat"));
        }
    }
    if named.is_empty() {
        return Err("no cheater was named".to_owned());
    }
    // A named holder is still asked when an honest one answers its probe late.
    if asked_again > REQUESTS / 4 {
        return Err(format!("{LIAR_EXCLUDED}: named cheaters were asked {asked_again} more times"));
    }
    world.cluster.report()
}

#[derive(Default)]
struct WatchedCheater {
    has_answered: AtomicBool,
}

impl Deceit for WatchedCheater {
    fn answers(&self, to: NodeId, lane: Lane, call: &[u8], answer: Vec<u8>) -> Vec<u8> {
        self.has_answered.fetch_or(matches!(decode(&answer), Ok(Answer::Partials(_))), Ordering::Relaxed);
        Cheater.answers(to, lane, call, answer)
    }
}

/// Both honest holders of a 2-of-3 key accuse a false dealer, and the refresh ends without its dealing. A fourth node leads.
pub(super) async fn play_dealer(seed: u64, bug: Option<Bug>) -> Result<String, String> {
    let world = World::found(seed, Shape::of(4))?.start().await?;
    let roster = world.cluster.others(&[world.cluster.leader()?]);
    let key = world.import("release", &rsa_key()?, plan(roster.clone(), 2)?, BTreeMap::new()).await?;
    let world = world.with_key(key);
    let cluster = &world.cluster;
    let key = world.key.core.key;
    cluster.network.lose(0);
    cluster.recover().await?;

    // The import's crash may have made a holder the leader, which then plays the punctual one.
    let leader = cluster.leader()?;
    let followers = Vec::from_iter(world.chance.shuffled(&roster).into_iter().filter(|node| *node != leader));
    let [byzantine_node, late, ..] = *followers else { return Err("too few holders follow".to_owned()) };
    let voter = |node| Ok::<_, String>(Voter { core: cluster.core(node)?, identity: cluster.identity(node)? });
    let falsified = if seed.is_multiple_of(2) { Falsified::Offset } else { Falsified::Subshares };
    cluster.network.deceive(byzantine_node, Arc::new(FalseDealer::new(voter(byzantine_node)?, falsified)));
    cluster.network.deceive(late, Arc::new(LateDealer { voter: voter(late)?, is_trusting: bug.is_some() }));

    let before = epoch_on(cluster, leader, &key)?;
    let refresh = world.client.change(leader, Action::RefreshKey { absent: Vec::new() }, Some(key));
    let verdicts = async {
        let honest = || roster.iter().copied().filter(|node| *node != byzantine_node);
        let is_accused = |_: &_| {
            let dealings = world.dealings(leader)?;
            if let Some(holder) = honest().find(|holder| dealings.acknowledges(*holder, byzantine_node)) {
                return Err(format!(
                    "{DEALING_REJECTED}: node {holder} acknowledged false {falsified:?} of node {byzantine_node}"
                ));
            }
            Ok(honest().all(|holder| dealings.accused.contains(&(byzantine_node, holder))))
        };
        cluster.until("the honest holders to accuse the dealer", is_accused).await?;
        cluster.network.repent(late);
        Ok(())
    };
    futures::future::try_join(refresh, verdicts).await?;
    cluster.until("the refresh", |cluster| Ok(epoch_on(cluster, leader, &key)? > before)).await?;
    cluster.network.repent(byzantine_node);
    until_healed(cluster, &key).await?;
    for on in roster {
        world.signers_through(on).await?;
    }
    cluster.report()
}

impl Keyed {
    /// The holders that a coordinator's status names for false partial signatures.
    async fn named_by(&self, on: NodeId) -> Result<BTreeSet<NodeId>, String> {
        let warnings = self.client.warnings(on).await?;
        let is_named = |node: &NodeId| warnings.iter().any(|warning| warning.contains(&format!("node{node} gave ")));
        Ok(self.cluster.members().into_iter().filter(is_named).collect())
    }

    /// Those of the running attempt; none before it begins.
    fn dealings(&self, on: NodeId) -> Result<Dealings, String> {
        let row = replicated::operation(&operation_id(&self.key.core.key, KeyVersion::FIRST));
        let operation = read::<OperationRecord>(&self.cluster.core(on)?.state_tables(), &row);
        let moved = operation.map_err(|e| e.to_string())?.and_then(|operation| operation.moved);
        Ok(moved.map(|moved| moved.dealings).unwrap_or_default())
    }
}
