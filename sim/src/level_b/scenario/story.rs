//! A cluster starts, a key comes about, it signs with a link cut, with a node down and after its restart. No share of all this is in
//! a log or lies open on a disk.

use symbolon_protocol::request::{Action, KeyPolicy};

use super::shares::is_healed;
use super::shuffled;
use crate::level_b::client::Client;
use crate::level_b::cluster::{Cluster, Shape};
use crate::level_b::heard::Heard;
use crate::level_b::surroundings::SharedRng;
use crate::level_b::types::derive;

/// Holders that a signature needs, of the three nodes.
const THRESHOLD: usize = 2;

pub(super) async fn play(seed: u64) -> Result<String, String> {
    let heard = Heard::begin();
    let client = Client::new(seed);
    let cluster = Cluster::found(seed, client.identity(), Shape::of(3))?;
    let chance = SharedRng::new(derive(seed, "scenario", &[]));
    cluster.start(&shuffled(&cluster.members(), &chance)).await?;

    // A key is made through one node and signs through another.
    let three = shuffled(&cluster.members(), &chance);
    let [first, second, third] = three.as_slice() else { return Err("the scenario is for three nodes".to_owned()) };
    let key = client.create_key(&cluster, *first, "release", THRESHOLD, KeyPolicy::default()).await?;
    cluster.settle().await?;
    client.sign(&cluster, *second, &key, b"signed by a whole cluster").await?;

    // Two nodes do not hear each other; the third one hears both.
    cluster.network().cut(*first, *second);
    client.sign(&cluster, *third, &key, b"signed with a cut link").await?;
    cluster.network().mend(*first, *second);

    // One node crashes, whichever it is; the others order and sign.
    let three = shuffled(&cluster.members(), &chance);
    let [victim, second, third] = three.as_slice() else { return Err("the scenario is for three nodes".to_owned()) };
    let remains = cluster.crash(*victim).await?;
    cluster.until("the others to agree on a leader", Cluster::is_well).await?;
    client.register(&cluster, *second, "auditor").await?;
    cluster.settle().await?;
    client.sign(&cluster, *third, &key, b"signed while a node is down").await?;

    // It comes back with what its disk and its vault kept, catches up, and signs with the share that it had.
    cluster.restart(*victim, remains).await?;
    cluster.until("the crashed node to be back", Cluster::is_well).await?;
    cluster.settle().await?;
    client.sign(&cluster, *victim, &key, b"signed after a restart").await?;

    // With new shares; the old ones are secrets all the same.
    let mut shares = cluster.shares()?;
    let id = key.core.key;
    client.change(&cluster, *second, Action::RefreshKey { absent: Vec::new() }, Some(id)).await?;
    cluster.until("all to have the next share", |cluster| is_healed(cluster, &id)).await?;
    client.sign(&cluster, *third, &key, b"signed with new shares").await?;
    shares.extend(cluster.shares()?);
    for share in &shares {
        if heard.has(share)? || cluster.disks_have(share) {
            return Err("a share is in a log, or lies open on a disk".to_owned());
        }
    }

    cluster.settle().await?;
    cluster.compare_histories()?;
    cluster.report()
}
