//! Earlier versions of a key that keep signing after a rotation.

use std::collections::BTreeMap;

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{KeyVersion, Name};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::request::{EarlierSigning, EarlierVersions, SigningCommand, VersionSelector};

use crate::base::clock::now_ms;
use crate::base::error::Error;
use crate::keys::lifecycle::states::KeyChange;
use crate::transport::client::Client;
use crate::trust::VerifiedKey;

/// # Earlier versions
impl Client {
    /// Lets the versions that are rotated from now on keep signing for a time; see [`Client::with_signing_version`].
    /// A changed rule also applies to the versions that still sign. `None` stops them all, for good.
    ///
    /// # Errors
    /// `invalid_argument` below state version 3, `wrong_state` for a key that does not sign, and the
    /// [general errors](Client#the-error-table) of a change.
    pub async fn set_earlier_signing(&self, name: &Name, rule: Option<EarlierSigning>) -> Result<KeyChange, Error> {
        self.change(name, SigningCommand::SetEarlier(rule), VersionSelector::All).await
    }

    /// A key's rule for its earlier versions, and those that it covers.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn earlier_versions(&self, key: &VerifiedKey) -> Result<EarlierVersions, Error> {
        if key.purpose().protects_data() || key.view.is_log_key() {
            return Ok(EarlierVersions::default());
        }
        let request = self.prepare_for(SigningCommand::ShowEarlier, key.view.id, VersionSelector::All)?;
        match self.query_majority("rule for earlier versions", request).await {
            // Below state version 3 no key has a rule.
            Err(error) if matches!(error.code(), ErrorCode::InvalidArgument | ErrorCode::VersionUnknown) => {
                Ok(EarlierVersions::default())
            }
            answer => answer,
        }
    }

    /// The versions whose shares the cluster refreshes and heals, ascending.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn maintained_versions(&self, key: &VerifiedKey) -> Result<Vec<KeyVersion>, Error> {
        let earlier = self.earlier_signers(key).await?;
        let versions = key.view.versions.iter();
        let maintained = versions.filter(|one| key.purpose().maintains(one.state) || earlier.contains_key(&one.number));
        Ok(maintained.map(|version| version.number).collect())
    }

    /// The earlier versions that sign while the key is active, each with the time at which it stops.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn earlier_signers(&self, key: &VerifiedKey) -> Result<BTreeMap<KeyVersion, u64>, Error> {
        if key.view.versions.iter().all(|version| version.state != KeyState::Rotated) {
            return Ok(BTreeMap::new());
        }
        Ok(key.signers_under(&self.earlier_versions(key).await?))
    }
}

impl VerifiedKey {
    /// The earlier versions that a rule covers now, each with the time at which the rule ends or the version expires.
    #[must_use]
    pub fn signers_under(&self, earlier: &EarlierVersions) -> BTreeMap<KeyVersion, u64> {
        let rotated = self.view.versions.iter().filter(|version| version.state == KeyState::Rotated);
        let ends = rotated.filter_map(|version| {
            Some((version.number, earlier.until_ms(version.number)?.min(version.expires_ms.unwrap_or(u64::MAX))))
        });
        ends.filter(|(_, until_ms)| now_ms() < *until_ms).collect()
    }
}
