//! The public paths of items that live inside the components.

pub use super::consensus::{adopt, boots, raft_log, raft_net, raft_state, store_identity as start};
pub use super::holder::{blames, shares, usage};

/// Cache invalidation.
pub mod generation {
    pub use symbolon_protocol::release::Revisions as Generation;
}

/// Share operations.
pub mod operations {
    pub use crate::core::api::reads::OperationPage;
}

/// Requests that are committed to the log.
pub mod request {
    pub use crate::core::consensus::barrier::CommitReply;
}

/// Signing.
pub mod signing {
    pub use crate::core::holder::coordinator::Signed;
}
