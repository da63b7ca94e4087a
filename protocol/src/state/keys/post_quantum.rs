//! Which keys get post-quantum versions, with which quantum threshold, and which of those lost nodes have exposed
//! (`docs/spec/post-quantum.md`). Once a key has asked for such a version, all its later versions are post-quantum.

use std::collections::{BTreeMap, BTreeSet};

use super::degraded::Placement;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{KeyId, KeyVersion, NodeId, Threshold};
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::command::request::{Command, RequestBody, check_post_quantum};
use crate::format::schema::replicated as schema;
use crate::format::v1::certificate::CertificateCore;
use crate::model::pieces::Pieces;
use crate::model::roster::RosterPlan;
use crate::model::seats::{QuantumThreshold, Seats};
use crate::model::settings::Setting;
use crate::sharing::generate::PrfKeys;
use crate::state::cluster::{settings, strict};
use crate::state::records::{self, ClusterRecord, KeyRecord, VersionRecord};
use crate::state::rules::Rules;
use crate::state::shares::seats::{self, SeatHistory};
use crate::state::shares::share_records::leaked_holders;
use crate::state::{Stop, refuse};

impl ClusterRecord {
    /// Whether the cluster's state version supports post-quantum key versions.
    #[must_use]
    pub fn has_post_quantum(&self) -> bool {
        Rules::of(self.state_version).is_ok_and(|rules| rules.has_post_quantum)
    }
}

/// Whether the version of a key that is being generated, and every later one, is post-quantum.
pub(crate) fn is_required(tables: &impl Tables, key: &KeyId) -> Result<bool, StoreFault> {
    Ok(tables.get(&schema::post_quantum(key))?.is_some())
}

/// Makes the next version of a key post-quantum, and every later one.
pub(crate) fn require(tables: &mut Transaction<'_>, key: &KeyId) -> Result<(), Refusal> {
    check_post_quantum(key.purpose())?;
    tables.put(schema::post_quantum(key), &true);
    Ok(())
}

/// Makes a key post-quantum if the cluster's setting requires it, or if the key that it succeeds or accompanies is
/// post-quantum.
pub(super) fn inherit(tables: &mut Transaction<'_>, key: &KeyId, parent: Option<KeyId>) -> Result<(), Stop> {
    if inherits(tables, key, parent)? {
        require(tables, key)?;
    }
    Ok(())
}

fn inherits(tables: &impl Tables, key: &KeyId, parent: Option<KeyId>) -> Result<bool, StoreFault> {
    let parent_requires = parent.map_or(Ok(false), |parent| is_required(tables, &parent))?;
    Ok(key.purpose().can_be_post_quantum() && (parent_requires || settings::is_enabled(tables, Setting::PostQuantum)?))
}

/// The tolerance of a key's current version; 0 if it has no seats.
fn current_tolerance(tables: &impl Tables, key: &KeyRecord) -> Result<u8, StoreFault> {
    let seats = super::current(tables, key)?.and_then(|version| version.core()?.pieces().seats());
    Ok(seats.map_or(0, Seats::tolerance))
}

/// The quantum threshold that was chosen by number for a key's current version.
fn chosen_threshold(tables: &impl Tables, key: &KeyRecord) -> Result<Option<u8>, StoreFault> {
    key.current.map_or(Ok(None), |current| read(tables, &schema::quantum_threshold(&key.id, current)))
}

/// What decides the quantum threshold of a key's next version.
struct Succession<'a> {
    /// The key, unless it is yet to be created.
    key: Option<&'a KeyRecord>,
    parent: Option<KeyId>,
    asked: Option<QuantumThreshold>,
}

impl Succession<'_> {
    /// The quantum threshold that is chosen by number, now or for the current version.
    fn chosen(&self, tables: &impl Tables) -> Result<Option<u8>, StoreFault> {
        match self.asked {
            Some(QuantumThreshold::Holders(count)) => Ok(Some(count)),
            Some(QuantumThreshold::Auto) => Ok(None),
            None => self.key.map_or(Ok(None), |key| chosen_threshold(tables, key)),
        }
    }

    /// The quantum threshold for a shape. If nobody has chosen one, it is no lower than before, follows the key's
    /// parent as far as the shape allows, and in a strict cluster is at least the automatic one.
    fn wanted(&self, tables: &impl Tables, threshold: Threshold, nodes: usize) -> Result<QuantumThreshold, StoreFault> {
        if let Some(wanted) = self.asked.or(self.chosen(tables)?.map(QuantumThreshold::Holders)) {
            return Ok(wanted);
        }
        let mut tolerance = self.key.map_or(Ok(0), |key| current_tolerance(tables, key))?;
        let mut is_automatic = strict::is_strict(tables)?;
        if let Some(parent) =
            self.parent.map(|id| read::<KeyRecord>(tables, &schema::key_record(&id))).transpose()?.flatten()
        {
            tolerance =
                tolerance.max(current_tolerance(tables, &parent)?.min(Seats::highest_tolerance(threshold, nodes, 0)));
            is_automatic &= chosen_threshold(tables, &parent)?.is_none();
        }
        if is_automatic {
            tolerance = tolerance.max(Seats::highest_tolerance(threshold, nodes, 1));
        }
        Ok(QuantumThreshold::Holders(tolerance + 1))
    }
}

/// Whether the version that a request would generate on `plan` gets seats, and so is never generated degraded.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn gives_seats(tables: &impl Tables, body: &RequestBody<Command>, plan: &RosterPlan) -> Result<bool, StoreFault> {
    let record = |id: Option<KeyId>| id.map_or(Ok(None), |id| read::<KeyRecord>(tables, &schema::key_record(&id)));
    let key = record(body.key)?;
    let (kind, parent) = match (body.action.creates_key(), &key) {
        (Some(new), _) => (new.kind, record(new.parent)?.map(|named| named.parent.unwrap_or(named.id))),
        (None, Some(key)) => (key.id.kind(), key.parent),
        (None, None) => return Ok(false),
    };
    if !kind.purpose().can_be_post_quantum() {
        return Ok(kind.suite().is_ml_dsa());
    }
    let succession = Succession { key: key.as_ref(), parent, asked: body.action.quantum_threshold() };
    let wanted = succession.wanted(tables, plan.threshold, plan.roster.len())?;
    Ok(wanted.resolve(plan.threshold, plan.roster.len()).is_ok_and(|count| count > 1))
}

/// The seats of a version that is yet to be generated.
#[derive(Default)]
struct SeatPlan {
    seats: Option<Seats>,
    /// Its quantum threshold, if that was chosen by number.
    chosen: Option<u8>,
}

impl SeatPlan {
    fn new(
        tables: &impl Tables,
        key: &KeyRecord,
        placement: &Placement,
        asked: Option<QuantumThreshold>,
    ) -> Result<Self, Stop> {
        if !Rules::in_force(tables)?.has_seats
            || !(is_required(tables, &key.id)? || inherits(tables, &key.id, key.parent)?)
        {
            return Ok(Self::default());
        }
        let threshold = placement.plan.threshold;
        let nodes = placement.intended_holders();
        let succession = Succession { key: Some(key), parent: key.parent, asked };
        let wanted = succession.wanted(tables, threshold, nodes)?;
        let of_key = |refusal: Refusal| Refusal::new(refusal.code, format!("key `{}`: {}", key.name, refusal.message));
        let seats = Seats::new(nodes, wanted.resolve(threshold, nodes).map_err(of_key)? - 1);
        if seats.is_some() {
            seats::check_whole_roster(tables, key, &placement.awaited)?;
        }
        Ok(Self { seats, chosen: succession.chosen(tables)? })
    }
}

/// Decides and records the seats of a key's latest version, which is about to be generated. Writes nothing if it is
/// refused. The records are that version's own, so one that never becomes current changes no later one.
pub(super) fn plan_seats(
    tables: &mut Transaction<'_>,
    key: &KeyRecord,
    placement: &Placement,
    asked: Option<QuantumThreshold>,
) -> Result<(), Stop> {
    let SeatPlan { seats, chosen } = SeatPlan::new(tables, key, placement, asked)?;
    if let Some(seats) = seats {
        seats::reserve(tables, &key.id, key.latest, seats);
    }
    if let Some(count) = chosen {
        tables.put(schema::quantum_threshold(&key.id, key.latest), &count);
    }
    Ok(())
}

/// The seats that a key's next version would get, if no quantum threshold is asked for.
pub(super) fn successor_seats(
    tables: &impl Tables,
    key: &KeyRecord,
    placement: &Placement,
) -> Result<Option<Seats>, Stop> {
    Ok(SeatPlan::new(tables, key, placement, None)?.seats)
}

/// The PRF keys that the generation of a pending version is to produce.
pub(crate) fn prf_keys(tables: &impl Tables, key: &KeyId, version: KeyVersion) -> Result<PrfKeys, StoreFault> {
    Ok(match seats::reserved(tables, key, version)? {
        Some(seats) => PrfKeys::Seated(seats),
        None if is_required(tables, key)? => PrfKeys::One,
        None => PrfKeys::None,
    })
}

/// Refuses the result of a key generation that has other PRF keys than were asked for.
pub(crate) fn check_generated(tables: &impl Tables, core: &CertificateCore) -> Result<(), Stop> {
    let pieces = core.pieces();
    let is_as_asked = match prf_keys(tables, &core.key, core.version)? {
        PrfKeys::None => pieces == Pieces::None,
        PrfKeys::One => matches!(pieces, Pieces::One(_)),
        PrfKeys::Seated(seats) => pieces.seated() == Some((seats, &Seats::at_generation(&core.roster))),
    };
    if Rules::in_force(tables)?.has_post_quantum && !is_as_asked {
        return refuse(
            ErrorCode::WrongState,
            "the vote disagrees on whether the version is post-quantum, or on its seats",
        );
    }
    Ok(())
}

fn former_holders(tables: &impl Tables, core: &CertificateCore) -> Result<BTreeSet<NodeId>, StoreFault> {
    Ok(read(tables, &schema::former_prf_holders(&core.key, core.version))?.unwrap_or_default())
}

/// Records a former holder of a post-quantum version that has proved erasure. If that node is later removed as lost,
/// its proof is worthless and the version counts as exposed.
pub(crate) fn note_erasure(
    tables: &mut Transaction<'_>,
    version: &VersionRecord,
    node: NodeId,
) -> Result<(), StoreFault> {
    if let Some(core) = version.core().filter(|core| core.has_prf_keys() && !core.holders.contains(&node))
        && Rules::in_force(tables)?.tracks_prf_holders
    {
        let mut former = former_holders(tables, core)?;
        former.insert(node);
        tables.put(schema::former_prf_holders(&core.key, core.version), &former);
    }
    Ok(())
}

/// The former members that may know a version's PRF keys: those that left without proving their erasure, and those
/// that held one once and were removed as lost. `None` if the version is not exposed, because together they lack one.
///
/// The nodes of a cluster that the version was restored from are not listed, so the set may be empty.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn exposed_to(tables: &impl Tables, version: &VersionRecord) -> Result<Option<BTreeSet<NodeId>>, StoreFault> {
    let Some(core) = version.core().filter(|core| core.has_prf_keys()) else { return Ok(None) };
    if let Some(history) = SeatHistory::of(tables, version)? {
        return Ok((history.margin() == 0).then_some(history.lost));
    }
    let mut nodes = leaked_holders(&version.shares, &records::left(tables, version)?);
    for node in former_holders(tables, core)? {
        nodes.extend(tables.get(&schema::lost_member(node))?.map(|_| node));
    }
    let is_exposed = !nodes.is_empty() || tables.get(&schema::restored_exposure(&core.key, core.version))?.is_some();
    Ok(is_exposed.then_some(nodes))
}

/// The exposed versions of a key, each with the nodes that [`exposed_to`] reports.
pub(crate) fn exposed_versions(
    tables: &impl Tables,
    key: &KeyId,
) -> Result<BTreeMap<KeyVersion, BTreeSet<NodeId>>, StoreFault> {
    let mut exposed = BTreeMap::new();
    for version in records::versions(tables, key)? {
        exposed.extend(exposed_to(tables, &version)?.map(|nodes| (version.number, nodes)));
    }
    Ok(exposed)
}
