//! How a node tells a client that its scrub has found the store damaged. A [`Finding`] has no field for that, so both
//! sides use the marker values defined here.

use symbolon_protocol::audit::question::Finding;

const KIND: &str = "disk";
const RECORD: &str = "the store";

/// The finding of a store that is damaged, or could not be read whole.
#[must_use]
pub fn store_damage(what: String) -> Finding {
    Finding::new(KIND, RECORD, what)
}

/// Whether a finding was made by [`store_damage`].
#[must_use]
pub fn is_store_damage(finding: &Finding) -> bool {
    finding.kind == KIND && finding.record == RECORD
}
