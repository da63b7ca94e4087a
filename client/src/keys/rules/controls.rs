//! The controls of a key that protects data, and what depends on its versions.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{KeyVersion, Name, NodeId};
use symbolon_protocol::internal::seats::SeatHistory;
use symbolon_protocol::request::{KeyCommand, VersionSelector};
use symbolon_protocol::state::controls::ControlsView;

use crate::base::error::Error;
use crate::keys::lifecycle::states::KeyChange;
use crate::transport::client::Client;
use crate::trust::{Trust, VerifiedKey};

/// # Controls of keys that protect data
impl Client {
    /// A key's suspension, minimum version and secrets, and when each version last decrypted or derived. That time is the latest that
    /// a reachable member knows of, so it misses uses by holders that have all left or are down.
    ///
    /// # Errors
    /// As [`Client::show_key`].
    pub async fn key_controls(&self, name: &Name) -> Result<ControlsView, Error> {
        let id = Trust::certified_id(&*self.look_up(name).await?)?;
        let request = || self.prepare_for(KeyCommand::ShowControls, id, VersionSelector::All);
        let mut view = self.peek_key_controls(name).await?;
        let nodes = self.current_node_names().await;
        let quick = &self.with_deadline(self.deadline() / 4);
        let ask = async |node: &Name| {
            quick.query_node::<ControlsView>(node, "view of a key's controls", request()?, Vec::new()).await
        };
        for other in join_all(nodes.iter().map(ask)).await.into_iter().flatten() {
            for (version, time_ms) in other.for_display().last_used {
                view.last_used.entry(version).and_modify(|known| *known = time_ms.max(*known)).or_insert(time_ms);
            }
        }
        Ok(view)
    }

    /// Like [`Client::key_controls`], with only the last uses that one node knows of.
    ///
    /// # Errors
    /// As [`Client::show_key`].
    pub async fn peek_key_controls(&self, name: &Name) -> Result<ControlsView, Error> {
        let id = Trust::certified_id(&*self.look_up(name).await?)?;
        let request = self.prepare_for(KeyCommand::ShowControls, id, VersionSelector::All)?;
        let replicated = |view: ControlsView| (view.controls, view.secrets);
        self.query_majority_on("view of a key's controls", request, replicated).await
    }

    /// The post-quantum versions of a key that no longer resist a quantum computer, each with the former members that may know
    /// its PRF key.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn exposed_versions(&self, key: &VerifiedKey) -> Result<BTreeMap<KeyVersion, BTreeSet<NodeId>>, Error> {
        let post_quantum = || key.view.versions.iter().filter(|version| key.is_post_quantum(version.number));
        if post_quantum().next().is_none() {
            return Ok(BTreeMap::new());
        }
        let request = self.prepare_for(KeyCommand::ShowExposed, key.view.id, VersionSelector::All)?;
        match self.query_majority("list of exposed versions", request).await {
            // State version 3 knows only of the nodes that left without proving an erasure.
            Err(error) if error.code() == ErrorCode::InvalidArgument => Ok(post_quantum()
                .filter_map(|version| Some((version.number, version.shares.as_ref()?.leaked_holders())))
                .filter(|(_, nodes)| !nodes.is_empty())
                .collect()),
            exposed => exposed,
        }
    }

    /// The history of the seats of each version that has them.
    #[doc(hidden)]
    pub async fn seats(&self, key: &VerifiedKey) -> Result<BTreeMap<KeyVersion, SeatHistory>, Error> {
        if !key.view.versions.iter().any(|version| key.has_seats(version.number)) {
            return Ok(BTreeMap::new());
        }
        let request = self.prepare_for(KeyCommand::ShowSeats, key.view.id, VersionSelector::All)?;
        self.query_majority("history of the seats", request).await
    }

    /// Makes holders refuse every version below this one. Nothing is lost: the minimum can be lowered again.
    ///
    /// # Errors
    /// `invalid_argument` above the current version, `wrong_state` for a signing key, and the
    /// [general errors](Client#the-error-table) of a change.
    pub async fn set_min_version(&self, name: &Name, version: KeyVersion) -> Result<KeyChange, Error> {
        self.change(name, KeyCommand::SetMinVersion(version), VersionSelector::All).await
    }

    /// Asks that a revoked version may decrypt again. A member of the group `custodians` has to approve that.
    ///
    /// # Errors
    /// `approval_needed` with the [`Error::proposal`] to approve; `wrong_state` unless the version is revoked.
    pub async fn reopen_key(&self, name: &Name, version: KeyVersion) -> Result<KeyChange, Error> {
        self.change(name, KeyCommand::Reopen(version), VersionSelector::All).await
    }
}
