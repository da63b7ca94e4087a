//! Logins (`docs/logins.md`): the broker checks a credential against a login role, and asks the cluster for a session. The
//! credential goes no further.

mod broker;
mod failure;
mod issuers;
mod jwt;
mod key_set;
mod limiter;
mod token_review;
mod web_identity;

pub(crate) use self::broker::{Broker, ConsoleLogin, Login, NO_BROKER};
pub(crate) use self::failure::Failure;
pub(crate) use self::jwt::Nonce;
pub(crate) use self::web_identity::{DURATIONS_S, WebIdentity};
