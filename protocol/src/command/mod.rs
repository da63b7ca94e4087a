//! The inputs of the replicated state: requests, commands and log entries.

pub mod entry;
pub(crate) mod event_filter;
pub mod membership;
pub(crate) mod operation;
pub(crate) mod query;
pub(crate) mod record;
pub mod request;
pub(crate) mod statement;
pub mod usage;
pub(crate) mod usage_search;
pub(crate) mod vouched;
