//! Lies about who leads: one who was not elected, one who ends every leadership, one who drives the terms of others apart, and one who
//! leads and holds time back.

use std::sync::Arc;
use std::time::Duration;

use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, VoteRequest, VoteResponse};
use openraft::{EntryPayload, LogId, Vote};
use symbolon_node::core::raft_log::{pack, unpack};
use symbolon_node::core::types::{Committed, EntryBytes, Lane, RaftEntry, RaftLogId};
use symbolon_protocol::ballot::{Ballot, Grants};
use symbolon_protocol::entry::{Entry, Payload};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::identity::Identity;
use symbolon_protocol::limits;
use symbolon_protocol::peer::{RaftAnswer, RaftCall};
use symbolon_protocol::wire::{Bytes, decode, encode};
use tokio::time::sleep;

use super::{keys, raft_call, voters};
use crate::level_b::byzantine::{Keeps, append_in};
use crate::level_b::cluster::Cluster;
use crate::level_b::network::Deceit;
use crate::level_b::scenario::world::Keyed;
use crate::level_b::types::{SimTypes, without};

type Answer = AppendEntriesResponse<SimTypes>;

/// How often somebody tries to lead without an election.
const TRIES: u64 = 5;
/// Changes that are committed beside one who ends every leadership.
const CHANGES: usize = 6;
/// How long each of them may take.
const SOON: Duration = Duration::from_secs(50);
/// How often terms are lifted, and for how long in between.
const LIFTS: (u64, Duration) = (200, Duration::from_millis(100));
/// By how much.
const LIFT: u64 = 1_000;

/// A voter that says to everybody who leads, or wants to, that it knows a newer vote.
struct Deposes {
    me: NodeId,
}

impl Deceit for Deposes {
    fn answers(&self, _to: NodeId, lane: Lane, call: &[u8], answer: Vec<u8>) -> Vec<u8> {
        let newer = |term: u64| Vote::new(term + 1, u64::from(self.me.get()));
        let claim = match decode::<RaftCall>(call) {
            _ if lane != Lane::Raft => None,
            Ok(RaftCall::Append(..)) => append_in(call).and_then(|(rpc, _)| {
                pack(&AppendEntriesResponse::<SimTypes>::HigherVote(newer(rpc.vote.leader_id.term))).ok()
            }),
            Ok(RaftCall::Vote(Bytes(bytes)) | RaftCall::PreVote(Bytes(bytes))) => {
                unpack::<openraft::raft::VoteRequest<SimTypes>>(&bytes)
                    .and_then(|rpc| pack(&VoteResponse::<SimTypes>::new(newer(rpc.vote.leader_id.term), None, false)))
                    .ok()
            }
            _ => None,
        };
        claim.map_or(answer, |claim| encode(&RaftAnswer::Raft(Bytes(claim))))
    }
}

/// Half of the others are told one entry and half another, both committed, by one whom nobody elected.
pub(super) async fn lead_unelected(world: &Keyed, forges: bool) -> Result<(), String> {
    let cluster = &world.cluster;
    let leader = world.cluster.leader()?;
    let byzantine = world.chance.pick(&without(&voters(world), &[leader]))?;
    for turn in 1..=TRIES {
        let last = last_entry(cluster, byzantine)?;
        let next = LogId::new(Committed { term: last.leader_id.term + turn }, last.index + 1);
        let ballot = Ballot { term: next.leader_id.term, leader: byzantine };
        let mut grants = keys(world, byzantine, forges)?;
        grants.remove(&byzantine);
        let sign = |(node, key): (NodeId, Arc<Identity>)| (node, ballot.sign(&key, &cluster.genesis.cluster_id()));
        let grants: Grants = grants.into_iter().map(sign).collect();
        for (number, to) in (0u64..).zip(world.chance.shuffled(&cluster.others(&[byzantine]))) {
            let entry = Entry { time_ms: cluster.now_ms() + number % 2, payload: Payload::Tick };
            let payload = EntryPayload::Normal(EntryBytes(encode(&entry)));
            let rpc = AppendEntriesRequest::<SimTypes> {
                vote: Vote::new_committed(next.leader_id.term, u64::from(byzantine.get())),
                prev_log_id: Some(last),
                entries: vec![openraft::Entry { log_id: next, payload }],
                leader_commit: Some(next),
            };
            let call = RaftCall::Append(Bytes(pack(&rpc).map_err(|e| e.to_string())?), grants.clone());
            match raft_call(cluster, byzantine, to, &call).await? {
                RaftAnswer::Refused(_) => {}
                // Its term was over before it began.
                RaftAnswer::Raft(Bytes(bytes))
                    if matches!(unpack::<Answer>(&bytes), Ok(AppendEntriesResponse::HigherVote(_))) => {}
                answer => return Err(format!("node {to} follows one whom nobody elected: {answer:?}")),
            }
        }
    }
    if world.cluster.leader()? == leader {
        Ok(())
    } else {
        Err("one whom nobody elected brought the leader down".to_owned())
    }
}

/// A leader that goes silent has half of the others vote in terms that the rest is far from, again and again. They elect
/// somebody all the same.
pub(super) async fn drive_apart(world: &Keyed) -> Result<(), String> {
    let cluster = &world.cluster;
    let byzantine = world.cluster.leader()?;
    let others = world.chance.shuffled(&without(&voters(world), &[byzantine]));
    let asks = |_: NodeId, lane, call: &[u8]| lane != Lane::Raft || matches!(decode(call), Ok(RaftCall::Vote(_)));
    cluster.network.deceive(byzantine, Arc::new(Keeps(asks)));
    // Whoever has the longest log may be elected by all, and nobody can look whether it has.
    let last = last_entry(cluster, byzantine)?;
    let longest = LogId::new(last.leader_id, last.index + LIFT);
    for lift in 1..=LIFTS.0 {
        let vote = Vote::new(last.leader_id.term + lift * LIFT, u64::from(byzantine.get()));
        let rpc = VoteRequest::<SimTypes>::new(vote, Some(longest));
        let call = RaftCall::Vote(Bytes(pack(&rpc).map_err(|e| e.to_string())?));
        for to in others.iter().take(others.len() / 2) {
            raft_call(cluster, byzantine, *to, &call).await?;
        }
        sleep(LIFTS.1).await;
    }
    if !has_left(cluster, byzantine)? {
        return Err("one who asks for votes again and again keeps all others from being elected".to_owned());
    }
    let remains = cluster.crash(byzantine).await?;
    cluster.network.repent(byzantine);
    cluster.until("the others to elect somebody", Cluster::is_well).await?;
    cluster.restart(byzantine, remains).await
}

/// Changes are committed all the same.
pub(super) async fn depose(world: &Keyed) -> Result<(), String> {
    let cluster = &world.cluster;
    let leader = world.cluster.leader()?;
    let byzantine = world.chance.pick(&without(&voters(world), &[leader]))?;
    cluster.network.deceive(byzantine, Arc::new(Deposes { me: byzantine }));
    let others = cluster.others(&[byzantine]);
    for number in 0..CHANGES {
        let on = world.chance.pick(&others)?;
        let name = format!("beside-{byzantine}-{number}");
        let registered = tokio::time::timeout(SOON, world.client.register(on, &name)).await;
        registered.map_err(|_| "one voter that says it knows a newer vote leaves nobody time to lead".to_owned())??;
        sleep(Duration::from_secs(1)).await;
    }
    cluster.network.repent(byzantine);
    Ok(())
}

/// It is left before anybody stops signing.
pub(super) async fn idle(world: &Keyed) -> Result<(), String> {
    let cluster = &world.cluster;
    let leader = world.cluster.leader()?;
    let others = cluster.others(&[leader]);
    // From here on everybody waits.
    world.client.register(leader, "the-last-one").await?;
    cluster.settle().await?;
    let orders_nothing = |_: NodeId, lane, call: &[u8]| {
        lane != Lane::Raft || append_in(call).is_none_or(|(rpc, _)| rpc.entries.is_empty())
    };
    cluster.network.deceive(leader, Arc::new(Keeps(orders_nothing)));
    sleep(Duration::from_millis(limits::TICK_MS)).await;
    if world.cluster.leader()? != leader {
        return Err("a leader was left before a tick was due".to_owned());
    }
    cluster.until("the others to replace a leader that commits nothing", |cluster| has_left(cluster, leader)).await?;
    world.sign_through(&others, b"after a leader that ordered nothing").await?;
    cluster.network.repent(leader);
    cluster.recover().await?;
    cluster.compare_histories()
}

/// So is one that commits much, and dates all of it to one moment.
pub(super) async fn freeze_time(world: &Keyed) -> Result<(), String> {
    let cluster = &world.cluster;
    let leader = world.cluster.leader()?;
    let frozen_ms = cluster.now_ms();
    while !has_left(cluster, leader)? {
        let behind_ms = cluster.now_ms() - frozen_ms;
        if behind_ms >= limits::STATE_BEHIND_MS {
            return Err("a leader holds state time back until nobody signs".to_owned());
        }
        cluster.set_day(leader, -behind_ms.cast_signed());
        // Refused once it is left.
        let _ = cluster.core(leader)?.propose(&Payload::Tick, Duration::from_secs(1)).await;
        sleep(Duration::from_secs(2)).await;
    }
    cluster.set_day(leader, 0);
    cluster.recover().await
}

/// Whether all others follow somebody else.
fn has_left(cluster: &Cluster, leader: NodeId) -> Result<bool, String> {
    let mut others = cluster.others(&[leader]).into_iter();
    others.try_fold(true, |all, on| Ok(all && cluster.core(on)?.leader().is_some_and(|other| other != leader)))
}

/// Where the log of a node ends, as far as it is applied.
pub(in crate::level_b::scenario) fn last_entry(cluster: &Cluster, on: NodeId) -> Result<RaftLogId, String> {
    let (_, entry) = cluster.log_after(on, None)?.pop_last().ok_or("its log is empty")?;
    Ok(unpack::<RaftEntry>(&entry).map_err(|e| e.to_string())?.log_id)
}
