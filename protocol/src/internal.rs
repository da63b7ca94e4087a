//! What the other crates of this workspace need beyond the public API. Any release may change it.

pub use crate::model::deletion::{COMPANION_SUFFIX, SCHEDULED_DELETION_REASON};
pub use crate::model::suite::spec::{
    Algorithm, ClientTimeouts, EcdsaCurve, GroupId, Multiparty, Preparation, Protocol, SshNames, SuiteSpec, Timeouts,
    X509Names,
};
pub use crate::state::backup::restore::gap::{SHORTEST_GAP, is_beyond_gap};
pub use crate::state::handler::Query;
pub use crate::state::rules::is_known_at;
