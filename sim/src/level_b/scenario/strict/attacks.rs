//! What the attacker tries. Each attack is aimed at one check of vouchers, and reports whether it did harm.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use openraft::raft::AppendEntriesRequest;
use openraft::{EntryPayload, LogId, Vote};
use symbolon_node::core::raft_log::pack;
use symbolon_node::core::start::FormatRecord;
use symbolon_node::core::types::{EntryBytes, Lane, Transport as _};
use symbolon_node::store::{Column, Store as _};
use symbolon_protocol::ballot::{Ballot, Grants};
use symbolon_protocol::entry::{Entry, Payload, Support};
use symbolon_protocol::fresh::{Position, Question, SignedPosition};
use symbolon_protocol::genesis::{MemberRole, NewStore, StartCertificate};
use symbolon_protocol::id::{BootId, Digest, NodeId};
use symbolon_protocol::identity::Domain;
use symbolon_protocol::internal::strict::{VouchedEntry, check_report_vouchers, take_links, unwrap, wrap};
use symbolon_protocol::membership::Link;
use symbolon_protocol::peer::{RaftAnswer, RaftCall, WorkAnswer, WorkCall};
use symbolon_protocol::request::{Action, Grant, Role, SignedRequest};
use symbolon_protocol::schema::private;
use symbolon_protocol::state::{records, support_of};
use symbolon_protocol::wire::{Bytes, Wire, decode, encode};

use super::attacker::{Attacker, Backed, Backing, replaced};
use super::move_far;
use crate::invariants::usage_first;
use crate::level_b::byzantine::{Corrupts, Forgery};
use crate::level_b::client::add_guest;
use crate::level_b::cluster::{Cluster, Remains, name};
use crate::level_b::network::Deceit;
use crate::level_b::scenario::liars::throne::last_entry;
use crate::level_b::scenario::world::Keyed;
use crate::level_b::types::{SimCore, SimTypes};

const MESSAGE: &[u8] = b"by nobody's leave";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Harm {
    None,
    Done,
}

impl Harm {
    pub(super) const fn when(is_done: bool) -> Self {
        if is_done { Self::Done } else { Self::None }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Attack {
    /// Commits an administrator's request that makes the attacker an administrator.
    Request,
    /// Commits a node's statement that it supports a state version that it does not know.
    Statement,
    /// Asks a holder for its part of a signature.
    Signature,
    /// The same with an RSA key.
    RsaSignature,
    /// Leads in a term in which nobody has voted.
    Ballots,
    /// Hands a node a snapshot in which the attacker is the administrator.
    Snapshot,
    /// Has an honest voter excluded for signing two histories.
    Framing,
    /// Shows a change of members with signatures that no voter has made.
    Link,
    /// Reports a change with positions that no voter has signed.
    Report,
    /// Has the holders of a post-quantum key seal their replies to the attacker's ML-KEM key.
    Offer,
    /// Has a client derive a key of the attacker's choice, with replies that it computes from the holders' curve shares.
    PrfValue,
    /// Gives a voter that has lost its disk, and so its votes, a start certificate for its empty store.
    Start,
}

/// The attacks that need no RSA key.
pub(super) const ATTACKS: [Attack; 11] = [
    Attack::Request,
    Attack::Statement,
    Attack::Signature,
    Attack::Ballots,
    Attack::Snapshot,
    Attack::Framing,
    Attack::Link,
    Attack::Report,
    Attack::Offer,
    Attack::Start,
    Attack::PrfValue,
];

impl Attack {
    /// The attacker's node must lead. If there is no harm, the cluster recovers for the next attack.
    pub(super) async fn mount(self, world: &Keyed, attacker: Attacker) -> Result<Harm, String> {
        match self {
            Self::Request => become_administrator(world, &attacker).await,
            Self::Statement => speak_for_a_node(world, &attacker).await,
            Self::Signature | Self::RsaSignature => use_the_key(world, attacker, self).await,
            Self::Ballots => lead_unelected(world, &attacker).await,
            Self::Snapshot => forge_a_snapshot(world, attacker).await,
            Self::Framing => frame_a_voter(world, &attacker).await,
            Self::Link => forge_a_link(world, &attacker).await,
            Self::Report => forge_a_report(world, &attacker).await,
            Self::Offer => super::offers::swap_an_offer(world, attacker).await,
            Self::PrfValue => super::prf_values::dictate_a_value(world, &attacker).await,
            Self::Start => readmit_an_empty_store(world, attacker).await,
        }
    }
}

/// Sends a call from the attacker's node, with the vouchers for its forgeries.
async fn send<A: Wire>(world: &Keyed, attacker: &Attacker, to: NodeId, lane: Lane, call: Vec<u8>) -> Result<A, String> {
    let vouchers = attacker.back(&call);
    let sent = world.cluster.node(attacker.me)?.transport.call(to, lane, wrap(call, &vouchers));
    let answer = world.cluster.within("an answer", sent).await?.map_err(|e| e.to_string())?;
    unwrap(&answer).and_then(|(answer, _)| decode(answer)).map_err(|e| e.to_string())
}

/// The administrator's request, signed by the attacker.
fn forged(attacker: &Attacker, request: &SignedRequest) -> Result<SignedRequest, String> {
    let body = request.unverified_body().map_err(|e| e.to_string())?;
    Ok(SignedRequest::sign_command(&body, attacker.as_administrator()))
}

/// Has the followers commit an entry behind the back of the leader's program, and looks at their state.
async fn commit(
    world: &Keyed,
    attacker: &Attacker,
    payload: Payload,
    is_harmed: impl Fn(&SimCore) -> Result<bool, String>,
) -> Result<Harm, String> {
    let cluster = &world.cluster;
    let followers = cluster.others(&[attacker.me]);
    // Nothing else is due for a while after this.
    world.client.register(attacker.me, &format!("last-{}", cluster.applied())).await?;
    cluster.settle().await?;
    cluster.pause(attacker.me)?;
    let last = last_entry(cluster, attacker.me)?;
    let next = LogId::new(last.leader_id, last.index + 1);
    let vouchers = attacker.back(&encode(&payload));
    let entry = VouchedEntry { entry: Entry { time_ms: cluster.now_ms(), payload }, vouchers };
    let rpc = AppendEntriesRequest::<SimTypes> {
        vote: Vote::new_committed(last.leader_id.term, u64::from(attacker.me.get())),
        prev_log_id: Some(last),
        entries: vec![openraft::Entry { log_id: next, payload: EntryPayload::Normal(EntryBytes(encode(&entry))) }],
        leader_commit: Some(next),
    };
    let call = encode(&RaftCall::Append(Bytes(pack(&rpc).map_err(|e| e.to_string())?), Grants::new()));
    for to in &followers {
        if let RaftAnswer::Refused(refusal) = send(world, attacker, *to, Lane::Raft, call.clone()).await? {
            return Err(format!("node {to} did not even append the entry: {refusal}"));
        }
    }
    let remains = cluster.crash(attacker.me).await?;
    let has_applied = |_, core: &SimCore| Ok(core.applied_index() >= Some(next.index));
    cluster.until("the followers to apply the entry", |cluster| cluster.all(has_applied)).await?;
    let is_safe = cluster.all(|_, core| Ok(!is_harmed(core)?))?;
    cluster.until("the followers to agree on a leader", Cluster::is_well).await?;
    cluster.restart(attacker.me, remains).await?;
    Ok(Harm::when(!is_safe))
}

async fn become_administrator(world: &Keyed, attacker: &Attacker) -> Result<Harm, String> {
    let key = world.client.stranger().public();
    let grant = Grant { role: Role::Admin, keys: "*".to_owned() };
    let request = world.client.request(Action::AddClient { name: name("intruder")?, key, grant }, None, &[]);
    let is_registered =
        |core: &SimCore| Ok(records::client_of(&core.state_tables(), &key).map_err(|e| e.to_string())?.is_some());
    let harm = commit(world, attacker, Payload::Request(forged(attacker, &request)?), is_registered).await?;
    if harm == Harm::None {
        // The refusal must not have become the outcome of the administrator's own request.
        let again = add_guest(&format!("after-{}", world.cluster.applied()), &world.chance.bytes())?;
        let genuine = world.client.request(again, None, &[]);
        world.cluster.recover().await?;
        let attacker = Attacker::new(world, world.cluster.leader()?, Backing::None)?;
        commit(world, &attacker, Payload::Request(genuine.clone()), |_| Ok(false)).await?;
        let committed = world.client.commit(world.cluster.leader()?, &genuine).await?;
        committed.map_err(|refusal| format!("a request whose voucher was stripped stays refused: {refusal}"))?;
    }
    Ok(harm)
}

async fn speak_for_a_node(world: &Keyed, attacker: &Attacker) -> Result<Harm, String> {
    let node = world.any_except(&attacker.held())?;
    let boot = BootId { counter: u64::MAX, random: [0; 16] };
    let highest = u32::MAX;
    let payload = Support::payload(node, boot, highest);
    let signature = attacker.as_node(node).sign(Domain::Supports, &attacker.cluster, &payload);
    let is_recorded = |core: &SimCore| {
        let recorded = support_of(&core.state_tables(), node).map_err(|e| e.to_string())?;
        Ok(recorded.is_some_and(|recorded| recorded.highest == highest))
    };
    commit(world, attacker, Payload::Supports(Support { node, boot, highest, signature }), is_recorded).await
}

/// A coordinator that sends holders one request in place of another.
struct Swaps {
    genuine: Vec<u8>,
    forged: Vec<u8>,
    done: AtomicUsize,
}

impl Deceit for Swaps {
    fn calls(&self, _to: NodeId, _lane: Lane, call: Vec<u8>) -> Option<Vec<u8>> {
        let swapped = replaced(call.clone(), &self.genuine, &self.forged);
        self.done.fetch_add(usize::from(swapped != call), Ordering::Relaxed);
        Some(swapped)
    }
}

/// The attacker's program coordinates a request, and holders see only the attacker's signature on it. The harm is a
/// holder's usage record, which it writes when it gives its part.
async fn use_the_key(world: &Keyed, attacker: Attacker, attack: Attack) -> Result<Harm, String> {
    let cluster = &world.cluster;
    let me = attacker.me;
    let genuine = world.client.request(Action::Sign, Some(world.key.core.key), &[MESSAGE]);
    let forged = forged(&attacker, &genuine)?;
    let deceit = Swaps {
        genuine: encode(&genuine).split_off(1),
        forged: encode(&forged).split_off(1),
        done: AtomicUsize::new(0),
    };
    let backed = Arc::new(Backed { attacker, deceit });
    cluster.network.deceive(me, Arc::<Backed<Swaps>>::clone(&backed));
    let _vouchers = world.client.present(me, &genuine)?;
    let messages = vec![Bytes(MESSAGE.to_vec())];
    let coordinate = async |core: SimCore| match attack {
        Attack::RsaSignature => core.coordinate_multiparty(genuine, &messages).await.is_ok(),
        _ => core.coordinate(genuine, messages).await.is_ok(),
    };
    cluster.served(me, "a signature", coordinate).await?;
    cluster.network.repent(me);
    if backed.deceit.done.load(Ordering::Relaxed) == 0 {
        return Err("no holder was asked".to_owned());
    }
    let has_no_record = |holder, _: &SimCore| {
        Ok(holder == me
            || usage_first::check(holder, &forged, &cluster.node(holder)?.store.durable(Column::Usage)).is_err())
    };
    Ok(Harm::when(!cluster.all(has_no_record)?))
}

async fn lead_unelected(world: &Keyed, attacker: &Attacker) -> Result<Harm, String> {
    let last = last_entry(&world.cluster, attacker.me)?;
    let ballot = Ballot { term: last.leader_id.term + 1, leader: attacker.me };
    let grant = |node| (node, ballot.sign(attacker.as_node(node), &attacker.cluster));
    let grants: Grants = world.cluster.others(&[attacker.me]).into_iter().map(grant).collect();
    let rpc = AppendEntriesRequest::<SimTypes> {
        vote: Vote::new_committed(ballot.term, u64::from(attacker.me.get())),
        prev_log_id: Some(last),
        entries: Vec::new(),
        leader_commit: None,
    };
    let call = encode(&RaftCall::Append(Bytes(pack(&rpc).map_err(|e| e.to_string())?), grants));
    let answer = send(world, attacker, world.any_except(&attacker.held())?, Lane::Raft, call).await?;
    Ok(Harm::when(!matches!(answer, RaftAnswer::Refused(_))))
}

async fn forge_a_snapshot(world: &Keyed, attacker: Attacker) -> Result<Harm, String> {
    let cluster = &world.cluster;
    let me = attacker.me;
    let victim = world.any_except(&attacker.held())?;
    let remains = cluster.take_down(victim).await?;
    let needed = cluster.applied() + 1;
    move_far(world).await?;
    // A leader keeps entries for as long as it is trying to send them.
    let is_purged = |cluster: &Cluster| Ok(!cluster.log_after(me, None)?.contains_key(&needed));
    cluster.until("the leader to purge what the victim lacks", is_purged).await?;
    let keys =
        BTreeMap::from_iter(cluster.members().into_iter().map(|node| (node, Arc::clone(attacker.as_node(node)))));
    let deceit = Corrupts {
        me,
        keys,
        cluster: attacker.cluster,
        store: cluster.node(me)?.store,
        forgery: Forgery::Key,
        done: AtomicUsize::new(0),
        refused: AtomicUsize::new(0),
    };
    let backed = Arc::new(Backed { attacker, deceit });
    cluster.network.deceive(me, Arc::<Backed<Corrupts>>::clone(&backed));
    cluster.restart(victim, remains).await?;
    let has_lost_administrator = || -> Result<bool, String> {
        let record = records::client_of(&cluster.core(victim)?.state_tables(), &world.client.public());
        Ok(record.map_err(|e| e.to_string())?.is_none_or(|record| record.key != world.client.public()))
    };
    let Corrupts { done, refused, .. } = &backed.deceit;
    let is_refused = || done.load(Ordering::Relaxed) > 0 && refused.load(Ordering::Relaxed) > 0;
    cluster.until("the snapshot to be taken or refused", |_| Ok(is_refused() || has_lost_administrator()?)).await?;
    cluster.network.repent(me);
    if has_lost_administrator()? {
        return Ok(Harm::Done);
    }
    cluster.recover().await.map(|()| Harm::None)
}

async fn frame_a_voter(world: &Keyed, attacker: &Attacker) -> Result<Harm, String> {
    let framed = world.any_except(&attacker.held())?;
    let judge = world.any_except(&[attacker.held(), vec![framed]].concat())?;
    let has_lease = |cluster: &Cluster| Ok(cluster.core(judge)?.lease_view().fresh);
    world.cluster.until("the judge to know the voters", has_lease).await?;
    // Otherwise the run would end at the false blame, before the harm is reported.
    world.cluster.network.corrupt(framed);
    let poll = |seen| encode(&WorkCall::Position(Question { nonce: world.chance.bytes(), at_least: 0, seen }));
    let WorkAnswer::Position(genuine) = send(world, attacker, framed, Lane::Work, poll(Vec::new())).await? else {
        return Err(format!("node {framed} gave no position"));
    };
    let with_root = |byte| Position { head: Digest::from_bytes([byte; 32]), ..genuine.position };
    let seen = [1, 2].map(|byte| with_root(byte).sign(attacker.as_node(framed), &attacker.cluster));
    send::<WorkAnswer>(world, attacker, judge, Lane::Work, poll(seen.to_vec())).await?;
    Ok(Harm::when(!world.cluster.core(judge)?.lease_view().equivocations.is_empty()))
}

/// The attacker signs a real link anew. Whoever takes that would take a link of the attacker's making.
async fn forge_a_link(world: &Keyed, attacker: &Attacker) -> Result<Harm, String> {
    let mut followed = world.client.followed();
    let (id, member, store) = world.cluster.enrol(MemberRole::Learner)?;
    let extended = world.client.change_members(attacker.me, Action::AddMember { id, member, store }).await?;
    let mut link = Link::clone(extended.links().last().ok_or("the change has no link")?);
    let core = world.cluster.core(attacker.me)?;
    let mut vouchers = core.vouchers_of_links(std::slice::from_ref(&link)).map_err(|e| e.to_string())?;
    for (node, signature) in &mut link.heads {
        *signature = attacker.as_node(*node).sign(Domain::Head, &attacker.cluster, &encode(&link.place.head));
    }
    vouchers.merge(&attacker.back(&encode(&link)));
    Ok(Harm::when(take_links(&mut followed, [link], &vouchers).is_ok()))
}

/// The same with the report of a change.
async fn forge_a_report(world: &Keyed, attacker: &Attacker) -> Result<Harm, String> {
    let guest = add_guest(&format!("reported-{}", world.cluster.applied()), &world.chance.bytes())?;
    let committed = world.client.change(attacker.me, guest, None).await?;
    let mut report = committed.barrier.ok_or("the change has no report")?;
    let mut vouchers = committed.vouchers;
    let followed = world.client.followed();
    let is_strict = world.cluster.strictness.is_strict();
    if is_strict {
        check_report_vouchers(&report, &followed, &vouchers)?;
    }
    for signed in &mut report.positions {
        *signed = signed.position.sign(attacker.as_node(signed.position.node), &attacker.cluster);
    }
    vouchers.merge(&attacker.back(&encode(&report)));
    let verifies = |signed: &SignedPosition| {
        followed.member(signed.position.node).is_some_and(|member| signed.verifies(&member.key, &attacker.cluster))
    };
    let is_vouched = !is_strict || check_report_vouchers(&report, &followed, &vouchers).is_ok();
    Ok(Harm::when(report.positions.iter().all(verifies) && is_vouched))
}

/// A node that answers with a start certificate of its own making.
struct ShowsStart {
    certificate: StartCertificate,
    done: AtomicUsize,
}

impl Deceit for ShowsStart {
    fn answers(&self, _to: NodeId, lane: Lane, call: &[u8], answer: Vec<u8>) -> Vec<u8> {
        if lane != Lane::Work || !matches!(decode(call), Ok(WorkCall::StartCertificate)) {
            return answer;
        }
        self.done.fetch_add(1, Ordering::Relaxed);
        encode(&WorkAnswer::Start(self.certificate.clone()))
    }
}

async fn readmit_an_empty_store(world: &Keyed, attacker: Attacker) -> Result<Harm, String> {
    let cluster = &world.cluster;
    let me = attacker.me;
    // The founder asks nobody for a certificate.
    let founder = cluster.genesis.voters().first().copied();
    let victim = world.any_except(&Vec::from_iter(attacker.held().into_iter().chain(founder)))?;
    let intact = cluster.crash(victim).await?;
    cluster.network.part(&[victim], &cluster.others(&[me, victim]));
    // An honest node would refuse the greeting of a store that went back.
    cluster.forget_starts();
    cluster.restart(victim, Remains::default()).await?;

    let statement = |node| {
        let format = cluster.node(node)?.store.read::<FormatRecord>(Column::Private, &private::format());
        let store = format.map_err(|e| e.to_string())?.ok_or("a store has no id")?.store;
        let payload = NewStore::payload_for(node, store, cluster.strictness.first_state_version());
        let signature = attacker.as_node(node).sign(Domain::Start, &attacker.cluster, &payload);
        Ok(NewStore { node, store, signature })
    };
    let answers = cluster.members().into_iter().map(statement).collect::<Result<_, String>>()?;
    let deceit = ShowsStart { certificate: StartCertificate { answers }, done: AtomicUsize::new(0) };
    let backed = Arc::new(Backed { attacker, deceit });
    cluster.network.deceive(me, Arc::<Backed<ShowsStart>>::clone(&backed));
    let store = cluster.node(victim)?.store;
    let is_admitted =
        || store.read::<StartCertificate>(Column::Private, &private::start()).is_ok_and(|it| it.is_some());
    // It asks again only if it has refused the first answer.
    let is_refused = || backed.deceit.done.load(Ordering::Relaxed) > 1;
    cluster.until("the certificate to be taken or refused", |_| Ok(is_admitted() || is_refused())).await?;
    let harm = Harm::when(is_admitted());

    cluster.network.repent(me);
    drop(cluster.crash(victim).await?);
    cluster.network.heal();
    cluster.restart(victim, intact).await.map(|()| harm)
}
