//! The life of one call.
//!
//! `request` signs it, `failover` sends it to one node after another, and `retry` decides when to stop. A change is
//! committed through `commit`. A read goes through `confirm`, which asks a majority, or through `unconfirmed`, which
//! asks one node. `tally` counts the voters' answers. `discovery` follows the membership, and `member_links` reaches
//! particular members.

pub(crate) mod commit;
pub(crate) mod confirm;
pub(crate) mod discovery;
pub(crate) mod failover;
pub(crate) mod member_links;
pub(crate) mod request;
pub(crate) mod retry;
mod tally;
pub(crate) mod unconfirmed;
mod votes;
