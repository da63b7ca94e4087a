//! The signed membership, from the tables or from a verified chain of links that leads further.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use symbolon_protocol::error::Refusal;
use symbolon_protocol::genesis::{Member, MemberRole, StartCertificate};
use symbolon_protocol::id::{NodeId, StoreId};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::CollectMap as _;
use symbolon_protocol::internal::strict::{SwitchRecord, take_links};
use symbolon_protocol::limits;
use symbolon_protocol::membership::{Followed, Link, is_majority};
use symbolon_protocol::schema::private as schema;
use symbolon_protocol::state::members::VoterSets;
use symbolon_protocol::state::{links, members, records};
use symbolon_protocol::table::{StoreFault, Tables};

use super::election::Voters;
use super::store_identity::FormatRecord;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::Platform;
use crate::store::{Column, Store};

/// The members known to this node, and the voter sets that Raft may use.
#[derive(Debug)]
pub(crate) struct Membership {
    /// The number of changes since genesis.
    pub(crate) version: u64,
    pub(crate) members: BTreeMap<NodeId, Member>,
    /// All current and former members in the applied state. Raft replicates to former members until it is reconfigured.
    pub(crate) ever: BTreeSet<NodeId>,
    /// The voter sets that the applied state allows Raft to use.
    pub(crate) sets: VoterSets,
    /// The voter sets of the newest known version, with keys. A majority of any of them elects a leader.
    pub(crate) electorates: Vec<Voters>,
}

impl Membership {
    pub(crate) fn read(tables: &impl Tables) -> Result<Self, StoreFault> {
        let members = records::members(tables)?;
        let sets = members::voter_sets(tables)?;
        let keys = |set: &BTreeMap<NodeId, Member>| set.iter().map(|(id, member)| (*id, member.key)).collect_map();
        Ok(Self {
            version: records::cluster(tables)?.membership,
            ever: members.keys().copied().chain(members::departed(tables)?.into_keys()).collect(),
            members,
            electorates: sets.sets.iter().map(keys).collect(),
            sets,
        })
    }

    /// The membership of the chain if that is ahead of the tables, otherwise that of the tables.
    fn newest(tables: &impl Tables, chain: Option<&Followed>) -> Result<Self, StoreFault> {
        let applied = Self::read(tables)?;
        let Some(chain) = chain.filter(|chain| chain.version() > applied.version) else { return Ok(applied) };
        let newest = chain.newest();
        let voters = chain.newest().voters();
        // Raft may still use the previous voter set, but no older one.
        let mut earlier = (0..newest.version).rev().filter_map(|version| Some(chain.at(version)?.voters()));
        let before = earlier.find(|before| *before != voters);
        let electorates = std::iter::once(voters).chain(before).collect();
        let ever = applied.ever.iter().chain(newest.departed.keys()).copied().collect();
        Ok(Self { version: newest.version, members: newest.members.clone(), ever, electorates, ..applied })
    }

    pub(crate) fn voters(&self) -> BTreeSet<NodeId> {
        self.members.iter().filter(|(_, member)| member.role == MemberRole::Voter).map(|(id, _)| *id).collect()
    }

    /// The members and, until Raft is reconfigured, the departing voters: the change may need their votes.
    pub(crate) fn peers(&self) -> BTreeMap<NodeId, Member> {
        let leaving = self.sets.sets.iter().filter(|_| !self.sets.is_settled()).flatten();
        let mut peers: BTreeMap<NodeId, Member> = leaving.map(|(id, member)| (*id, member.clone())).collect_map();
        peers.extend(self.members.iter().map(|(id, member)| (*id, member.clone())));
        peers
    }

    /// The nodes that may lead or request votes.
    pub(crate) fn candidates(&self) -> BTreeSet<NodeId> {
        self.sets.sets.iter().flat_map(BTreeMap::keys).copied().chain(self.voters()).collect()
    }
}

/// Who belongs to the cluster, and whether this store is the one registered for this node.
pub(crate) struct Members<P: Platform> {
    cx: Arc<NodeContext<P>>,
    current: Mutex<Arc<Membership>>,
    /// Verified links, which may lead further than the tables.
    chain: Mutex<Option<Followed>>,
    /// Whether this store may take part in Raft.
    admitted: AtomicBool,
}

impl<P: Platform> Members<P> {
    pub(super) fn new(cx: &Arc<NodeContext<P>>, membership: Membership) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(cx),
            current: Mutex::new(Arc::new(membership)),
            chain: Mutex::default(),
            admitted: AtomicBool::default(),
        })
    }

    pub(crate) fn current(&self) -> Arc<Membership> {
        Arc::clone(&lock(&self.current))
    }

    pub(crate) fn voters(&self) -> BTreeSet<NodeId> {
        self.current().voters()
    }

    pub(crate) fn key_of(&self, node: NodeId) -> Option<PublicKey> {
        self.current().members.get(&node).map(|member| member.key)
    }

    pub(crate) fn others(&self) -> Vec<NodeId> {
        self.current().members.keys().copied().filter(|id| *id != self.cx.me).collect()
    }

    /// A node's name, for messages.
    pub(crate) fn name_of(&self, node: NodeId) -> String {
        self.current().members.get(&node).map_or_else(|| format!("node {node}"), |member| member.name.to_string())
    }

    pub(crate) fn is_voter(&self, node: NodeId) -> bool {
        self.current().members.get(&node).is_some_and(|member| member.role == MemberRole::Voter)
    }

    /// The voters of a membership version, if it is known.
    pub(crate) fn voters_of(&self, version: u64) -> Result<Option<Voters>, StoreFault> {
        let applied = members::voters_at(&self.cx.tables(), version)?;
        Ok(applied.or_else(|| Some(lock(&self.chain).as_ref()?.at(version)?.voters())))
    }

    /// The voters whose signatures certify a snapshot: those of the newest known membership, so that former voters
    /// cannot vouch for one. If this node is needed for their majority, the voters from before it joined.
    pub(super) fn snapshot_voters(&self) -> Result<Voters, StoreFault> {
        let membership = self.current();
        let voters = membership.members.iter().filter(|(_, member)| member.role == MemberRole::Voter);
        let voters: Voters = voters.map(|(node, member)| (*node, member.key)).collect_map();
        let others = voters.len().saturating_sub(usize::from(voters.contains_key(&self.cx.me)));
        if is_majority(others, voters.len()) {
            return Ok(voters);
        }
        for version in (0..membership.version).rev() {
            let earlier = self.voters_of(version)?.unwrap_or_default();
            if !earlier.contains_key(&self.cx.me) {
                return Ok(earlier);
            }
        }
        Ok(voters)
    }

    pub(crate) fn links_after(&self, version: u64) -> Result<Vec<Link>, Refusal> {
        links::links_after(&self.cx.tables(), version, limits::LINKS).or_stop(&self.cx)
    }

    /// The longest chain that this node can verify without asking a peer.
    pub(super) fn verified_chain(&self) -> Result<Followed, StoreFault> {
        let known = lock(&self.chain).clone();
        let mut followed = known.unwrap_or_else(|| Followed::genesis(&self.cx.genesis));
        loop {
            let links = links::links_after(&self.cx.tables(), followed.version(), limits::LINKS)?;
            let vouchers = self.cx.link_vouchers(&links)?;
            match take_links(&mut followed, links, &vouchers) {
                Ok(0) => return Ok(followed),
                Ok(_) => {}
                Err(error) => return Err(StoreFault(format!("a stored membership link is invalid: {error}"))),
            }
        }
    }

    /// The switch to strictness, if the verified chain has one.
    pub(super) fn chained_switch(&self) -> Option<SwitchRecord> {
        let chain = lock(&self.chain);
        let chain = chain.as_ref()?;
        Some(SwitchRecord { pin: chain.pin()?, scope: chain.voucher_scope()?.clone() })
    }

    pub(crate) fn is_admitted(&self) -> bool {
        self.admitted.load(Ordering::Relaxed)
    }

    pub(super) fn store_id(&self) -> Result<StoreId, StoreFault> {
        let record: Option<FormatRecord> = self.cx.store.read(Column::Private, &schema::format())?;
        Ok(record.ok_or_else(|| StoreFault("the store's first record is missing".to_owned()))?.store)
    }

    pub(crate) fn start_certificate(&self) -> Result<Option<StartCertificate>, StoreFault> {
        self.cx.store.read(Column::Private, &schema::start())
    }

    /// Admits this store if it is the one registered for this node, and revokes its admission otherwise.
    pub(super) fn check_admission(&self) -> Result<(), StoreFault> {
        let me = self.cx.me;
        let membership = self.current();
        let Some(member) = membership.members.get(&me) else {
            // A departing voter stays admitted: it must endorse the change, and Raft may need its vote.
            if !membership.peers().contains_key(&me) && self.admitted.swap(false, Ordering::Relaxed) {
                tracing::error!(node = %me, "this node was removed from the cluster and no longer participates");
            }
            return Ok(());
        };
        let by_chain = lock(&self.chain).as_ref().and_then(|chain| chain.store_of(me));
        let by_start = self.start_certificate()?.and_then(|certificate| certificate.store_of(me));
        let certified = members::store_of(&self.cx.tables(), me)?.or(by_chain).or(by_start);
        let admitted = match certified {
            Some(store) => store == self.store_id()?,
            // A genesis learner does not vote, so losing its disk is harmless.
            None => member.role == MemberRole::Learner,
        };
        if certified.is_some() && !admitted {
            tracing::error!(
                node = %me,
                "the cluster has another store registered for this node: its disk was lost. It cannot participate; \
                 replace it with a node that has a new identity"
            );
        }
        self.admitted.store(admitted, Ordering::Relaxed);
        Ok(())
    }

    /// Admits this store, once its start certificate is durable.
    pub(crate) fn set_admitted(&self) {
        self.admitted.store(true, Ordering::Relaxed);
    }

    /// Keeps a verified chain if it is longer than the known one. It takes effect at the next reload.
    pub(super) fn extend_chain(&self, followed: Followed) {
        let mut chain = lock(&self.chain);
        if chain.as_ref().is_none_or(|known| known.version() < followed.version()) {
            *chain = Some(followed);
        }
    }

    pub(super) fn reload(&self) -> Result<Arc<Membership>, StoreFault> {
        let next = Arc::new(Membership::newest(&self.cx.tables(), lock(&self.chain).as_ref())?);
        *lock(&self.current) = Arc::clone(&next);
        Ok(next)
    }
}
