//! Observability. `vitals` measures, `assess` turns that into the problems of [`super::conditions`], and readiness, status,
//! `doctor`, metrics and events report them. Nothing here affects the cluster.

mod access;
mod alarms;
mod assess;
mod backup;
mod capacity;
mod doctor;
pub(crate) mod events;
mod findings;
mod inventory;
mod keys;
mod readiness;
mod refresh;
mod round_trip;
pub(crate) mod series;
mod status;
mod vitals;

use std::sync::Arc;

use symbolon_protocol::table::StoreFault;

use self::alarms::AlarmMonitor;
use self::capacity::Capacities;
pub(crate) use self::doctor::Doctor;
pub(crate) use self::events::EventFeed;
use self::findings::Findings;
use self::inventory::KeyInventory;
use self::readiness::Readiness;
pub(crate) use self::status::{StatusReport, StatusReporter};
use self::vitals::VitalsReader;
use super::audit::Audit;
use super::consensus::Consensus;
use super::holder::Holder;
use super::types::Platform;

/// The health components. Each uses only those above it in this list.
pub(crate) struct Health<P: Platform> {
    pub(crate) readiness: Arc<Readiness<P>>,
    pub(crate) vitals: Arc<VitalsReader<P>>,
    pub(crate) doctor: Arc<Doctor<P>>,
    pub(crate) alarms: Arc<AlarmMonitor<P>>,
    pub(crate) events: Arc<EventFeed<P>>,
    pub(crate) status: Arc<StatusReporter<P>>,
}

impl<P: Platform> Health<P> {
    pub(super) fn open(consensus: &Consensus<P>, holder: &Holder<P>, audit: &Audit<P>) -> Result<Self, StoreFault> {
        let findings = Arc::new(Findings::open(consensus.cx.store.clone())?);
        let inventory = KeyInventory::new(consensus);
        let capacities = Capacities::new(consensus, holder);
        let readiness = Readiness::new(consensus, inventory.clone(), capacities.clone());
        let vitals = VitalsReader::new(consensus, holder, inventory.clone(), capacities, readiness.clone());
        let doctor = Doctor::new(consensus, holder, inventory.clone(), vitals.clone());
        let alarms = AlarmMonitor::new(consensus, vitals.clone(), inventory.clone(), findings.clone());
        let events = EventFeed::new(consensus, audit, findings.clone());
        let status = StatusReporter::new(consensus, inventory.clone(), vitals.clone(), holder.blames.clone());
        Ok(Self { readiness, vitals, doctor, alarms, events, status })
    }
}
