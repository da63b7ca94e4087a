//! What a caller is told when shares could not be generated or moved.

use std::collections::BTreeSet;

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::internal::seats::WHOLE_ROSTER;
use symbolon_protocol::state::records::AttemptRecord;

use crate::base::error::Error;

/// What went wrong in attempts, in words, and everybody who is blamed for it.
pub(crate) fn faults<'a>(
    attempts: impl IntoIterator<Item = &'a AttemptRecord>,
    names: impl Fn(&[NodeId]) -> Vec<String>,
) -> (String, Vec<String>) {
    let mut said = Vec::new();
    let mut culprits = BTreeSet::new();
    for attempt in attempts {
        let Some(fault) = attempt.fault else { continue };
        said.push(match attempt.culprits.as_slice() {
            [] => format!("epoch {}: {fault}", attempt.epoch),
            blamed => format!("epoch {}: {fault} ({})", attempt.epoch, names(blamed).join(", ")),
        });
        culprits.extend(attempt.culprits.iter().copied());
    }
    let culprits: Vec<NodeId> = culprits.into_iter().collect();
    (said.join("; "), names(&culprits))
}

/// Points to the degraded form of an operation that failed for lack of nodes, if it has one.
pub(crate) fn suggest_degraded(error: Error) -> Error {
    if error.code() != ErrorCode::RosterUnreachable || error.details().contains_key(WHOLE_ROSTER) {
        return error;
    }
    error.with_hint(
        "bring the named nodes back. While a majority of the voters is up, --allow-degraded goes on without them",
    )
}
