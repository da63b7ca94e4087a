//! Symbolon's protocols and replicated state, without I/O.
//!
//! Symbolon is a key-management cluster in which no machine holds a whole private key. This crate has its types, codec,
//! protocol state machines and replicated state. It opens no file or socket, reads no clock and draws no randomness:
//! time and random bytes are parameters, and effects are returned as values. The one exception is a voucher, whose
//! ML-DSA signature aws-lc hedges with randomness of its own.
//!
//! The source is arranged in layers. Each uses only those before it in this table, which is also the reading order:
//!
//! | Folder | Contents | Public modules |
//! |---|---|---|
//! | `base` | The codec, identifiers, errors and identities | [`wire`], [`id`], [`limits`], [`error`], [`certainty`], [`date`], [`step`], [`table`], [`identity`] |
//! | `crypto` | Groups and proofs | [`group`], [`pop`] |
//! | `model` | What a key is | [`kind`], [`suite`], [`purpose`], [`lifecycle`] |
//! | `format` | Released encodings | [`genesis`], [`certificate`], [`payload`], [`outcome`], [`schema`] |
//! | `sharing` | Key generation and resharing | [`generate`], [`redistribute`] |
//! | `command` | What is asked of the cluster | [`request`], [`entry`], [`membership`], [`usage`] |
//! | `state` | The replicated state | [`state`], [`policy`], [`history`] |
//! | `holder` | What a node does with its shares | [`fresh`], [`contribute`], [`release`], [`dealing`] |
//! | `schemes` | The ways of using a share | [`sign`], [`blame`], [`multiparty`], [`evaluate`] |
//! | `api` | What peers, auditors and operators exchange | [`peer`], [`ballot`], [`audit`], [`events`], [`backup`], [`ceremony`], [`attestation`], [`readiness`] |

#[macro_use]
mod macros;

mod api;
mod base;
mod command;
mod crypto;
mod format;
mod holder;
#[doc(hidden)]
pub mod internal;
mod model;
mod schemes;
mod sharing;
pub mod state;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod testing;

pub use self::api::{attestation, audit, backup, ballot, ceremony, events, peer, readiness};
pub use self::base::{certainty, date, error, id, identity, limits, step, table, wire};
pub use self::command::{entry, membership, request, usage};
pub use self::crypto::{group, pop};
pub use self::format::schema;
pub use self::format::v1::{certificate, genesis, outcome, payload};
pub use self::holder::{contribute, dealing, fresh, release};
pub use self::model::{kind, lifecycle, purpose, suite};
pub use self::schemes::{blame, evaluate, multiparty, sign};
pub use self::sharing::{generate, redistribute};
pub use self::state::access::policy;
pub use self::state::audit::history;
