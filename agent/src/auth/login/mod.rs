//! Logins (`docs/logins.md`): the broker checks a credential against a login role, and asks the cluster for a session. The
//! credential goes no further.

mod broker;
pub(super) mod claims;
mod failure;
pub(super) mod issuers;
pub(super) mod jwt;
pub(super) mod key_set;
pub(super) mod limiter;
pub(super) mod token_review;
mod web_identity;

pub(crate) use self::broker::{Broker, ConsoleLogin, Login, NO_BROKER, user_info};
pub(crate) use self::failure::Failure;
pub(super) use self::failure::refused;
pub(crate) use self::jwt::Nonce;
pub(crate) use self::web_identity::{DURATIONS_S, WebIdentity};
