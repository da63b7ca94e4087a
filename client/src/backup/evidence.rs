//! Signed records of what a cluster did after its snapshot was taken.

use symbolon_protocol::audit::note::VerifierKey;
use symbolon_protocol::audit::proof::Shown;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{ClusterId, Digest};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::backup::SavedState;
use symbolon_protocol::internal::strict::{Assurance, Pin, Strictness};
use symbolon_protocol::state::revocations::Revocation;

use crate::audit::offline::{Verifier, is_export};
use crate::audit::revocations::{Revocations, Revoked};
use crate::base::error::Error;

/// Files of the old cluster, verified under its log key as the snapshot has it.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Evidence {
    /// The text of a signed revocation list.
    pub revocations: Option<String>,
    /// The text of an export of the history.
    pub history: Option<String>,
    /// The old cluster's log key, for one that was created or rotated after the snapshot.
    pub log_key: Option<VerifierKey>,
    /// For a strict cluster: the pin of an old cluster that had switched to strictness.
    #[doc(hidden)]
    pub pin: Option<Pin>,
    /// For a strict cluster: the digests of the states that it restores although nobody vouches for them.
    pub state_digests: Vec<Digest>,
}

/// What evidence has done to a state.
pub(super) struct Applied {
    /// The changes, in words.
    pub(super) updates: Vec<String>,
    /// The time of the last entry that the state now includes.
    pub(super) known_until_ms: u64,
}

impl Evidence {
    pub(super) const fn is_empty(&self) -> bool {
        self.revocations.is_none() && self.history.is_none()
    }

    /// Checks that a strict cluster may believe the state in a handover, which whoever breaks the curve could forge.
    pub(super) fn check_basis(&self, label: &str, state: &SavedState) -> Result<(), Error> {
        let failed = |why: &str| Error::new(ErrorCode::VerificationFailed, format!("{label}: {why}"));
        // No error shows the digest: it must be learned from somebody trusted.
        match state.basis.assurance() {
            Assurance::Curve if state.basis.digest.is_some_and(|digest| self.state_digests.contains(&digest)) => Ok(()),
            Assurance::Curve if !self.state_digests.is_empty() => Err(failed(
                "this cluster is strict, and the handover has no vouchers, and another state digest than the one given",
            )
            .with_hint(
                "a file, a folder and each --as-of have digests of their own: check which one the custodians dealt; if it \
                 is the same, the handover may be forged",
            )),
            Assurance::Curve => Err(failed(
                "this cluster is strict, and the handover has neither vouchers nor a given state digest",
            )
            .with_hint(
                "give --state-digest, as `symbolon backup verify` prints it for a copy of the backup that you trust",
            )),
            vouched => vouched.check_pin(self.pin).map_err(|refusal| {
                failed(&refusal.message)
                    .with_hint("--backup-pin takes the pin that the old cluster's administrators recorded")
            }),
        }
    }

    pub(super) fn apply(&self, state: &mut SavedState, strictness: Strictness) -> Result<Applied, Error> {
        let strict_chain = state.basis.strict_chain.clone();
        let origin = state.origin;
        let mut known_until_ms = origin.time_ms;
        let log_keys = state.snapshot.log_keys.clone();
        let source = (&origin.cluster, log_keys.as_slice());
        let mut updater = state.updater();
        if let Some(text) = &self.history {
            if !is_export(text) {
                let error = Error::new(ErrorCode::InvalidArgument, "the history is not an export");
                return Err(error.with_hint("give a file written by `symbolon audit export`"));
            }
            let verifier = self.verified(source, |key| {
                let mut verifier = Verifier::new(key.clone());
                verifier.take(text).map(|()| verifier)
            })?;
            // An export can add policies and secrets. A revocation list only withdraws.
            if strictness.is_strict() && !strict_chain.is_some_and(|followed| verifier.is_vouched(&followed)) {
                let message = "this cluster is strict, and no majority of the backup's voters vouches for the history";
                return Err(Error::new(ErrorCode::VerificationFailed, message).with_hint(
                    "leave --history out, and repeat by hand what the old cluster withdrew after the backup",
                ));
            }
            let records = verifier.leaves.values().filter_map(|proven| match &proven.shown {
                Shown::Record(record) => Some(record),
                Shown::Hash(_) => None,
            });
            let after = origin.index;
            let last = verifier.leaves.keys().next_back().copied().unwrap_or_default();
            if last < after {
                let message = format!("the history ends at entry {last}, before the snapshot at entry {after}");
                return Err(
                    Error::new(ErrorCode::VerificationFailed, message).with_hint("give a later export, or none")
                );
            }
            let times = records.clone().filter_map(|record| Some(record.entry()?.time_ms));
            known_until_ms = times.fold(known_until_ms, u64::max);
            let later = records.clone().filter(|record| record.index > after).count();
            if u64::try_from(later).is_ok_and(|later| later < last.saturating_sub(after)) {
                let message =
                    format!("the history lacks some of the entries after {after}, where the snapshot was taken");
                return Err(
                    Error::new(ErrorCode::VerificationFailed, message).with_hint("give a complete export, or none")
                );
            }
            updater.replay(records, after);
        }
        if let Some(text) = &self.revocations {
            for revoked in self.verified(source, |key| Revocations::verify(text, key))?.revoked {
                let damaged =
                    || Error::new(ErrorCode::VerificationFailed, "a line of the revocation list is malformed");
                updater.revoke(revocation(revoked).ok_or_else(damaged)?);
            }
        }
        let lost_names = updater.lost_names().clone();
        let updates = updater.finish();
        state.supplement.lost_names.extend(lost_names);
        Ok(Applied { updates, known_until_ms })
    }

    /// Tries every log key that the old cluster is known to have had.
    fn verified<T>(
        &self,
        (cluster, log_keys): (&ClusterId, &[[u8; 32]]),
        verify: impl Fn(&VerifierKey) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let saved = log_keys.iter().filter_map(|key| PublicKey::from_bytes(key).ok());
        let keys = saved.chain(self.log_key.iter().map(|given| given.key));
        let mut error = Error::new(ErrorCode::VerificationFailed, "the backup has no log key to verify this file with");
        for key in keys {
            match verify(&VerifierKey::of_log(cluster, key)) {
                Ok(verified) => return Ok(verified),
                Err(cause) => error = cause,
            }
        }
        Err(error.with_hint("if the old cluster's log key is newer than the snapshot, give it with --log-key"))
    }
}

fn revocation(Revoked { public_key, time_s, key_id, version, name, reason }: Revoked) -> Option<Revocation> {
    let key = key_id.parse().ok()?;
    let public_key = hex::decode(public_key).ok()?.try_into().ok()?;
    Some(Revocation { index: 0, time_ms: time_s.saturating_mul(1_000), key, name, version, public_key, reason })
}
