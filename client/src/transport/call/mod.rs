//! The course of one call.
//!
//! `request` signs it, `failover` sends it to one node after another, and `retry` decides when to stop. A change goes through
//! `order`, and a read through `query`. `discovery` follows the membership, and `member_links` reaches one particular member.

pub(crate) mod discovery;
pub(crate) mod failover;
pub(crate) mod member_links;
pub(crate) mod order;
pub(crate) mod query;
pub(crate) mod request;
pub(crate) mod retry;
