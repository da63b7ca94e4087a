//! A request for a new key version: whether it can begin, and waiting for its end.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::type_config::TypeConfigExt as _;
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::generate::FaultKind;
use symbolon_protocol::id::{KeyId, KeyVersion, NodeId};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::request::Action;
use symbolon_protocol::state::view::{self, KeyView};

use crate::core::Core;
use crate::core::types::{NodeTypes, Surroundings, Transport};
use crate::store::Store;

/// How long a generation may take, all attempts together, before the client is told that it still runs.
const GENERATION: Duration = Duration::from_secs(50);

impl<C: NodeTypes, T: Transport, S: Store, E: Surroundings> Core<C, T, S, E> {
    /// A generation needs all of its roster: better refused now than failed in a minute.
    pub(super) fn check_roster_reachable(&self, action: &Action) -> Result<(), Refusal> {
        let (Action::CreateKey { plan, .. } | Action::RotateKey { plan, .. }) = action else { return Ok(()) };
        let down: BTreeSet<NodeId> = plan
            .roster
            .iter()
            .copied()
            .filter(|node| self.member_key(*node).is_some() && !self.is_reachable(*node))
            .collect();
        if down.is_empty() {
            return Ok(());
        }
        let names: Vec<String> = down.into_iter().map(|node| self.name_of(node)).collect();
        let message = format!("nodes of the roster cannot be reached: {}", names.join(", "));
        Err(Refusal::new(ErrorCode::RosterUnreachable, message).with("unreachable", Detail::List(names)))
    }

    /// Waits for a version to be certified.
    pub(super) async fn generated(&self, key: KeyId, version: KeyVersion) -> Result<KeyView, Refusal> {
        match C::timeout(GENERATION, self.watch_key(key, || self.certified(key, version))).await {
            Ok(result) => result,
            Err(_) => {
                let message = "the generation still runs; `symbolon key show KEY` tells how far it is";
                Err(Refusal::new(ErrorCode::DeadlineExceeded, message))
            }
        }
    }

    fn certified(&self, key: KeyId, version: KeyVersion) -> Result<Option<KeyView>, Refusal> {
        let tables = self.tables();
        let record = self.key_record(&key).map_err(|e| self.fail(&e))?;
        let Some(record) = record else { return Ok(None) };
        let view = view::key_view(&tables, record, self.now_ms()).map_err(|e| self.fail(&e))?;
        let Some(made) = view.version(version) else { return Ok(None) };
        if made.state == KeyState::Failed {
            return Err(self.generation_failed(&view, made));
        }
        let complete = match &made.certificate {
            Some(certificate) => {
                let voters = self.voters_of(certificate.activation.head.membership).map_err(|e| self.fail(&e))?;
                voters.is_some_and(|voters| certificate.is_complete(voters.len()))
            }
            None => false,
        };
        Ok(complete.then_some(view))
    }

    fn generation_failed(&self, key: &KeyView, version: &view::VersionView) -> Refusal {
        let attempts: Vec<String> = version
            .attempts
            .iter()
            .map(|attempt| {
                let who: Vec<String> = attempt.culprits.iter().map(|node| self.name_of(*node)).collect();
                let who = if who.is_empty() { "nobody named".to_owned() } else { who.join(", ") };
                format!("{} ({who})", attempt.fault.map_or("committed", FaultKind::name))
            })
            .collect();
        let message = format!(
            "generation of key `{}` failed after {} attempts: {}",
            key.name,
            attempts.len(),
            attempts.join("; ")
        );
        let culprits: BTreeSet<String> =
            version.attempts.iter().flat_map(|a| &a.culprits).map(|node| self.name_of(*node)).collect();
        Refusal::new(ErrorCode::GenerationFailed, message)
            .with("culprits", Detail::List(culprits.into_iter().collect()))
    }
}
