//! What is so now, and making findings of it.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::type_config::TypeConfigExt as _;
use symbolon_protocol::error::Refusal;
use symbolon_protocol::events::alarm::{Alarm, Alarms};
use symbolon_protocol::events::{Event, Kind, Severity};
use symbolon_protocol::id::Name;
use symbolon_protocol::request::RequestBody;
use symbolon_protocol::state::proposals;
use symbolon_protocol::table::{StoreFault, Tables};
use symbolon_protocol::wire::decode;

use crate::core::Core;
use crate::core::boots::PeerBoots;
use crate::core::types::{NodeTypes, Surroundings, Transport};
use crate::core::vitals::{KeptKey, Margin};
use crate::store::Store;

/// Between two looks.
const LOOK: Duration = Duration::from_secs(10);
/// The last day before a date is told of again, milliseconds.
const DAY_MS: u64 = 24 * 3_600_000;

impl<C: NodeTypes, T: Transport, S: Store, E: Surroundings> Core<C, T, S, E> {
    /// What the status warns of, but for single keys.
    pub(crate) fn cluster_alarms(&self) -> Result<Vec<Alarm>, Refusal> {
        let mut alarms = self.lease_alarms();
        let boots = PeerBoots::new(self.0.store.clone());
        for node in boots.quarantined(&self.others()).map_err(|e| self.fail(&e))? {
            let node = self.name_of(node);
            let says = format!("{node} is quarantined: its store went back in time, or it runs twice");
            alarms.push(Alarm::new(Kind::MemberQuarantined, node, says));
        }
        alarms.extend(self.membership_alarms().map_err(|e| self.fail(&e))?);
        Ok(alarms)
    }

    async fn alarms(&self) -> Result<Vec<Alarm>, Refusal> {
        let mut alarms = self.cluster_alarms()?;
        for node in self.others() {
            let name = self.name_of(node);
            if !self.is_reachable(node) {
                let says = format!("{name} cannot be reached from {}", self.name_of(self.0.me));
                alarms.push(Alarm::new(Kind::MemberUnreachable, name.clone(), says));
            }
            if let Some(blamed) = self.0.blames.of(node).map_err(|e| self.fail(&e))? {
                let (kind, times) = (blamed.kind, blamed.count);
                let says = format!("{name} provably broke the signing protocol, {times} times so far; last: {kind}");
                alarms.push(Alarm { weight: times, ..Alarm::new(Kind::MemberBlamed, name, says) });
            }
        }
        let kept = self.kept_keys().await?;
        alarms.extend(of_margins(&self.margins(kept.signing(self.now_ms()))));
        alarms.extend(kept.keys.iter().flat_map(|key| of_dates(key, self.now_ms())));
        alarms.extend(of_proposals(&self.tables()).map_err(|e| self.fail(&e))?);
        Ok(alarms)
    }

    /// Looks again and again, and makes findings of what is news.
    pub(crate) async fn watch_for_alarms(self) {
        let mut told = match self.0.findings.alarms() {
            Ok(alarms) => alarms,
            Err(fault) => return drop(self.fail(&fault)),
        };
        loop {
            C::sleep(LOOK).await;
            // A node that never applied anything knows of nothing.
            if self.admitted()
                && self.applied_index().is_some()
                && let Err(refusal) = self.tell_alarms(&mut told).await
            {
                tracing::warn!(%refusal, "failed to evaluate alarms");
            }
        }
    }

    async fn tell_alarms(&self, told: &mut Alarms) -> Result<(), Refusal> {
        let alarms = self.alarms().await?;
        let next = self.0.findings.begin(self.0.me, || self.applied_index().unwrap_or(0));
        let news = told.look(self.now_ms(), next, &alarms);
        self.0.findings.settle(&news, told).await.map_err(|e| self.fail(&e))?;
        news.iter().for_each(log);
        Ok(())
    }
}

fn log(event: &Event) {
    let (kind, text) = (event.kind.name(), event.text());
    match event.severity() {
        Severity::Info => tracing::info!(kind, "{text}"),
        Severity::Warning => tracing::warn!(kind, "{text}"),
        Severity::Critical => tracing::error!(kind, "{text}"),
    }
}

/// Keys without a holder to spare, and those that do not sign: one alarm each, because one member that is lost may concern all keys.
pub(super) fn of_margins(margins: &[Margin]) -> Vec<Alarm> {
    let with = |wanted: &dyn Fn(i64) -> bool| -> BTreeSet<Name> {
        margins.iter().filter(|key| wanted(key.margin)).map(|key| key.key.clone()).collect()
    };
    let at = Alarm::new(Kind::KeyAtMargin, "", "no holder to spare: with one less there are no signatures");
    let below = Alarm::new(Kind::KeyBelowThreshold, "", "too few holders can be reached: there are no signatures");
    let all = [Alarm { keys: with(&|margin| margin == 0), ..at }, Alarm { keys: with(&|margin| margin < 0), ..below }];
    all.into_iter().filter(|alarm| !alarm.keys.is_empty()).collect()
}

/// Changes that did not get their approvals in time, for a day.
fn of_proposals(tables: &impl Tables) -> Result<Vec<Alarm>, StoreFault> {
    let mut alarms = Vec::new();
    for (digest, view) in proposals::expired(tables, DAY_MS)? {
        let body: RequestBody = decode(&view.request.body.0)?;
        let by = view.client.map(|client| format!(" by {client}")).unwrap_or_default();
        let says = format!("`{}` was not approved in time, asked{by}", body.action.name());
        let keys = view.key.into_iter().collect();
        alarms.push(Alarm { keys, ..Alarm::new(Kind::ApprovalExpired, digest.to_string(), says) });
    }
    Ok(alarms)
}

/// What is about to happen to a key, one alarm for each date, and an expiry that has just been.
pub(super) fn of_dates(key: &KeptKey, now_ms: u64) -> Vec<Alarm> {
    let alarm = |kind, at_ms: u64, says: String| {
        let alarm = Alarm::new(kind, format!("{}/{}", key.name, at_ms / 1000), says);
        Alarm { keys: BTreeSet::from([key.name.clone()]), ..alarm }
    };
    let warnings = key.warnings(now_ms).into_iter().map(|(at_ms, says)| {
        let is_near = at_ms.saturating_sub(now_ms) <= DAY_MS;
        Alarm { weight: u64::from(is_near), ..alarm(Kind::KeyWarning, at_ms, says) }
    });
    let expired = key.expires_ms.filter(|at_ms| (*at_ms..at_ms.saturating_add(DAY_MS)).contains(&now_ms));
    let expired = expired
        .map(|at_ms| alarm(Kind::KeyExpired, at_ms, format!("version {} is expired and signs no more", key.version)));
    warnings.chain(expired).collect()
}
