//! Test fixtures: a complete voter without disk or network.

use std::collections::BTreeMap;
use std::future::{Future, ready};
use std::sync::{Arc, Mutex};

use openraft::EmptyNode;
use rand_core::OsRng;
use symbolon_protocol::genesis::{Genesis, Member, MemberRole};
use symbolon_protocol::id::{ClusterId, Name, NodeId, RequestId};
use symbolon_protocol::identity::Identity;
use symbolon_protocol::limits;
use symbolon_protocol::request::{Action, Purpose, RequestBody, VersionSelector};
use symbolon_protocol::sign::arithmetic::Backend;
use symbolon_protocol::table::{Pair, StoreFault, Tables};
use zeroize::Zeroizing;

use super::audit::Auditing;
use super::consensus::store_identity::open_store;
use super::types::{EntryBytes, Environment, Lane, LeaderId, LinkError, OutcomeBytes, Timing, Transport, Vault};
use super::{Core, Parts, lock};
use crate::store::{AnyTables, Batch, Change, Column, Store};

openraft::declare_raft_types!(
    /// The Raft types of tests.
    pub(crate) Types: D = EntryBytes, R = OutcomeBytes, NodeId = u64, Node = EmptyNode,
    LeaderId = LeaderId, AsyncRuntime = openraft_rt_tokio::TokioRuntime,
);

/// The fixed time of all tests.
pub(crate) const NOW_MS: u64 = 1_800_000_000_000;

type Table = BTreeMap<Vec<u8>, Vec<u8>>;

/// An in-memory store whose writes are durable at once.
#[derive(Clone, Default)]
pub(crate) struct MemoryStore(Arc<Mutex<BTreeMap<Column, Table>>>);

impl Store for MemoryStore {
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        lock(&self.0).get(&column).map_or(Ok(None), |table| Tables::get(table, key))
    }

    fn scan(&self, column: Column, prefix: &[u8], after: &[u8], limit: usize) -> Result<Vec<Pair>, StoreFault> {
        lock(&self.0).get(&column).map_or(Ok(Vec::new()), |table| Tables::scan(table, prefix, after, limit))
    }

    fn last(&self, column: Column, prefix: &[u8]) -> Result<Option<Pair>, StoreFault> {
        Ok(self.scan(column, prefix, b"", usize::MAX)?.pop())
    }

    fn write(&self, batch: Batch) -> Result<(), StoreFault> {
        let mut tables = lock(&self.0);
        for change in batch.0 {
            let table = tables.entry(change.column()).or_default();
            match change {
                Change::Put(_, key, value) => drop(table.insert(key, value)),
                Change::Remove(_, key) => drop(table.remove(&key)),
                Change::RemoveRange(_, from, to) => table.retain(|key, _| *key < from || *key >= to),
            }
        }
        Ok(())
    }

    fn sync(&self) -> impl Future<Output = Result<(), StoreFault>> + Send + 'static {
        ready(Ok(()))
    }

    fn view(&self) -> AnyTables {
        AnyTables::new(lock(&self.0).get(&Column::State).cloned().unwrap_or_default())
    }
}

/// A network on which nobody answers.
#[derive(Clone)]
pub(crate) struct Alone;

impl Transport for Alone {
    fn call(&self, to: NodeId, _: Lane, _: Vec<u8>) -> impl Future<Output = Result<Vec<u8>, LinkError>> + 'static {
        ready(Err(LinkError(format!("node {to} does not run"))))
    }

    fn reachable(&self, _node: NodeId) -> bool {
        false
    }
}

/// A clock fixed at [`NOW_MS`].
#[derive(Clone)]
pub(crate) struct Still;

impl Environment for Still {
    type Rng = OsRng;

    fn now_ms(&self) -> u64 {
        NOW_MS
    }

    fn boot_ms(&self) -> u64 {
        0
    }

    fn rng(&self) -> OsRng {
        OsRng
    }
}

/// A vault for tests that create no keys.
pub(crate) struct NoVault;

impl Vault for NoVault {
    fn seal(&self, _record: [u8; 32], _secret: &[u8]) -> Result<Vec<u8>, String> {
        Err("there is no vault".to_owned())
    }

    fn open(&self, _record: [u8; 32], _sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, String> {
        Err("there is no vault".to_owned())
    }

    fn erase(&self, _record: [u8; 32]) -> Result<(), String> {
        Ok(())
    }

    fn records(&self) -> Vec<[u8; 32]> {
        Vec::new()
    }
}

/// A running voter among nodes 1 to 3. It receives only the calls that the test passes to it.
pub(crate) type Voter = Core<Types, Alone, MemoryStore, Still>;

pub(crate) fn node(number: u16) -> NodeId {
    NodeId::new(number).unwrap()
}

pub(crate) fn identity(number: u16) -> Identity {
    Identity::from_seed(&[u8::try_from(number).unwrap(); 32])
}

pub(crate) fn genesis() -> Genesis {
    let member = |number: u16| Member {
        name: Name::new(&format!("node{number}")).unwrap(),
        key: identity(number).public(),
        peer_address: format!("node{number}:1"),
        client_address: format!("node{number}:2"),
        zone: String::new(),
        role: MemberRole::Voter,
    };
    Genesis {
        name: Name::new("test").unwrap(),
        members: (1..=3).map(|number| (node(number), member(number))).collect(),
        administrators: BTreeMap::from([(Name::new("admin").unwrap(), identity(100).public())]),
        checkpoint_entries: limits::CHECKPOINT_ENTRIES,
        salt: [7; 16],
    }
}

/// The body of a request from `identity(client)`, valid at [`NOW_MS`].
pub(crate) fn request_body(cluster: ClusterId, client: u16, id: u8, action: Action) -> RequestBody {
    RequestBody {
        cluster,
        client: identity(client).public(),
        request_id: RequestId::from_bytes([id; 16]),
        not_before_ms: NOW_MS,
        expires_ms: NOW_MS + 60_000,
        action,
        key: None,
        version: VersionSelector::Active,
        purpose: Purpose::Sign,
        payload_type: "raw".to_owned(),
        context: BTreeMap::new(),
        messages: Vec::new(),
    }
}

/// Starts an admitted voter with an empty log and the genesis state.
pub(crate) async fn voter(number: u16) -> Voter {
    voter_with(number, MemoryStore::default(), Box::new(NoVault)).await
}

pub(crate) async fn voter_with(number: u16, store: MemoryStore, vault: Box<dyn Vault>) -> Voter {
    let genesis = Arc::new(genesis());
    let me = node(number);
    let boot = open_store(&store, genesis.cluster_id(), me, [9; 16]).await.unwrap();
    let parts = Parts {
        me,
        identity: identity(number),
        genesis,
        boot,
        store,
        transport: Alone,
        env: Still,
        vault,
        timing: Timing::default(),
        usage_bytes: 1 << 20,
        backend: Backend::default(),
        state_version: symbolon_protocol::state::records::STATE_VERSION,
        auditing: Auditing::default(),
        apply: symbolon_protocol::state::apply,
    };
    let voter = Voter::start(parts).await.unwrap();
    voter.0.consensus.members.set_admitted();
    voter
}
