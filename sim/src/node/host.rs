//! The simulated node as the [`Host`] of the release path. Bugs are planted by showing the production code false tables and clocks.

use std::cell::RefCell;

use memchr::memmem;
use rand_chacha::ChaCha20Rng;
use rand_core::RngCore as _;
use symbolon_protocol::blame::Blame;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::fresh::Evidence;
use symbolon_protocol::id::{Digest, NodeId, RequestId};
use symbolon_protocol::identity::{Identity, PublicKey};
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::release::{Body, Host, ReplayWindow, Touched};
use symbolon_protocol::schema::replicated;
use symbolon_protocol::state::records::{KeyRecord, VersionRecord};
use symbolon_protocol::table::{OrderedWrites, Pair, StoreFault, Tables};
use symbolon_protocol::usage::{Decision, NO_RECORD, UsageRecord};
use symbolon_protocol::wire::{Wire, decode, encode};
use zeroize::Zeroizing;

use super::{Env, Halt, Node, Seen, Stop};
use crate::bugs::Bug;
use crate::count::situation;
use crate::disk::{Column, Map};
use crate::draw;

pub(super) const DISK_FULL: &str = "the disk is full: a share needs its record";

/// Few, so that replays after a restart meet both the window and the lookup in the log.
const RESTORED_GRANTS: usize = 2;

/// Reads the usage log of earlier starts, which must be an unbroken chain. Returns its end and the replay window.
pub(super) fn open_usage_log(log: &Map) -> Result<((u64, Digest), ReplayWindow), Halt> {
    let records = log.values().map(|bytes| decode(bytes)).collect::<Result<Vec<UsageRecord>, _>>()?;
    let end = records.iter().try_fold((0, NO_RECORD), |(sequence, digest), record| {
        ((record.sequence, record.previous) == (sequence + 1, digest)).then(|| (record.sequence, record.digest()))
    });
    let end = end.ok_or_else(|| Halt::Fault("the usage log has a gap".to_owned()))?;
    Ok((end, ReplayWindow::restore(records.into_iter().rev().map(Ok), RESTORED_GRANTS)?))
}

/// The node during one call into the release path.
pub(super) struct View<'a> {
    pub(super) node: &'a Node,
    tables: &'a Map,
    env: &'a Env<'a>,
    effects: &'a RefCell<Effects>,
}

impl<'a> View<'a> {
    /// The same node with other tables.
    pub(super) fn showing(self, tables: &'a Map) -> Self {
        Self { tables, ..self }
    }
}

/// What such a call did. It is carried out when the call returns.
#[derive(Default)]
struct Effects {
    usage_end: Option<(u64, Digest)>,
    records: Vec<UsageRecord>,
    alarms: Vec<(NodeId, Vec<Blame>)>,
    fault: Option<StoreFault>,
}

impl Node {
    /// Calls into the release path.
    pub(super) fn hosting<R>(
        &mut self,
        env: &mut Env<'_>,
        call: impl FnOnce(View<'_>) -> Result<R, Refusal>,
    ) -> Result<R, Stop> {
        let effects = RefCell::default();
        let result = call(View { node: self, tables: self.tables(), env, effects: &effects });
        let Effects { usage_end, records, alarms, fault } = effects.into_inner();
        self.usage_end = usage_end.unwrap_or(self.usage_end);
        for record in records {
            self.disk.write(vec![(Column::Usage, record.sequence.to_be_bytes().to_vec(), Some(encode(&record)))]);
        }
        for (against, blames) in alarms {
            env.count.situation(situation::REUSE_REFUSED);
            env.saw(Seen::Alarm { against });
            for blame in blames {
                env.count.situation(situation::SPLIT_PROVED);
                env.saw(Seen::Blamed { culprits: vec![blame.accused], what: blame.kind().to_string() });
            }
        }
        fault.map_or(result.map_err(Stop::from), |fault| Err(Halt::from(fault).into()))
    }

    /// Randomness for nonces.
    pub(super) fn nonce_rng(&mut self, env: &Env<'_>) -> ChaCha20Rng {
        draw::stream(if env.has(Bug::ReuseNonce) { 0 } else { self.rng.next_u64() }, "nonces")
    }

    /// Tells the permission cache of writes to the tables. A traitor hides them, and so keeps using revoked permissions.
    pub(super) fn invalidate(&self, env: &Env<'_>, outcome: &Outcome, writes: &OrderedWrites) {
        let hidden = env.has(Bug::StalePermit) || env.treason;
        self.revisions.change(&if hidden { Touched::default() } else { Touched::by(outcome, writes) }, || ());
    }
}

impl Host for View<'_> {
    fn now_ms(&self) -> u64 {
        self.env.now_ms
    }
    fn boot_ms(&self) -> u64 {
        self.node.lease_clock_ms(self.env)
    }
    fn tables(&self) -> &dyn Tables {
        self
    }
    fn evidence(&self) -> Option<Evidence> {
        self.node.evidence()
    }
    fn not_fresh(&self, _staleness_ms: u64) -> Refusal {
        Refusal::new(ErrorCode::NotFresh, "too few voters find this node current")
    }
    fn veto(&self, body: Body<'_>) -> Result<(), Refusal> {
        let withholds = match body {
            Body::Sign(body) => self.node.withholds(body, self.env.now_ms),
            Body::Evaluate(body) => self.node.withholds(body, self.env.now_ms),
        };
        if !self.env.treason && withholds {
            return Err(Refusal::new(ErrorCode::NotFresh, "the withdrawal of this permission is pending"));
        }
        Ok(())
    }
    fn records_of(&self, request: &RequestId) -> Result<Vec<UsageRecord>, Refusal> {
        let rows = self.node.disk.live(Column::Usage).values();
        let has_id = |bytes: &&Vec<u8>| memmem::find(bytes, request.as_bytes()).is_some();
        Ok(rows.filter(has_id).map(|bytes| decode(bytes)).collect::<Result<_, _>>()?)
    }
    fn identity(&self) -> &Identity {
        &self.node.identity
    }
    fn member_key(&self, node: NodeId) -> Option<PublicKey> {
        self.node.genesis.members.get(&node).map(|member| member.key)
    }
    fn share(&self, core: &CertificateCore) -> Result<Zeroizing<[u8; 32]>, Refusal> {
        let secret = self.node.read_share(core).map_err(|halt| self.fail(&StoreFault(format!("{halt:?}"))))?;
        let secret = secret.ok_or_else(|| Refusal::new(ErrorCode::StorageFailed, "this node has no usable share"))?;
        Ok((*secret.expose()).into())
    }
    fn append(&self, _body: Body<'_>, decision: &Decision<'_>) -> Result<(), Refusal> {
        if self.env.full {
            return decision.refused.map(drop).ok_or_else(|| Refusal::new(ErrorCode::StorageFailed, DISK_FULL));
        }
        let mut effects = self.effects.borrow_mut();
        let record = decision.record(effects.usage_end.unwrap_or(self.node.usage_end));
        effects.usage_end = Some((record.sequence, record.digest()));
        effects.records.push(record);
        Ok(())
    }
    fn alarm(&self, coordinator: NodeId, _refusal: &Refusal, _core: &CertificateCore, blames: Vec<Blame>) {
        self.effects.borrow_mut().alarms.push((coordinator, blames));
    }
    fn fail(&self, fault: &StoreFault) -> Refusal {
        self.effects.borrow_mut().fault = Some(fault.clone());
        Refusal::new(ErrorCode::StorageFailed, fault.to_string())
    }
}

impl Tables for View<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        let Some(row) = self.tables.get(key) else { return Ok(None) };
        let is_key = key.starts_with(replicated::KEYS);
        let is_version = key.starts_with(replicated::VERSIONS);
        match self.env.bug {
            Some(Bug::NoDates) if is_version => falsify(row, |version: &mut VersionRecord| version.expires_ms = None),
            Some(Bug::NoRate) if is_key => falsify(row, |key: &mut KeyRecord| key.policy.rate = None),
            Some(Bug::NoUseLimit) if is_key => falsify(row, |key: &mut KeyRecord| key.policy.uses = None),
            _ => Ok(Some(row.clone())),
        }
    }
    fn scan(&self, prefix: &[u8], after: &[u8], limit: usize) -> Result<Vec<Pair>, StoreFault> {
        self.tables.scan(prefix, after, limit)
    }
}

fn falsify<R: Wire>(row: &[u8], edit: impl FnOnce(&mut R)) -> Result<Option<Vec<u8>>, StoreFault> {
    let mut record = decode(row)?;
    edit(&mut record);
    Ok(Some(encode(&record)))
}
