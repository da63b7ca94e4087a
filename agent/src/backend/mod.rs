//! What the APIs have in common: one identity's use of keys, secrets and mounts, in terms that each of them can translate.
//!
//! A [`Backend`] is that identity's handle to the cluster. It caches lookups, and never a holder's decision.

mod adoption;
mod authorisation;
mod batch;
mod cache;
mod caller;
mod deletion;
mod failure;
mod generation;
mod handle;
mod jobs;
mod key;
mod known;
mod lifecycle;
pub(crate) mod mac;
mod mounts;
mod moves;
mod names;
mod secrets;
mod signing_keys;
mod writes;

pub(crate) use self::batch::{LogIn, StoreCertificate};
pub(crate) use self::cache::{Age, Cache, changing, logging_out};
pub(crate) use self::failure::{Failure, describe, describe_to_bearer};
pub(crate) use self::generation::Template;
pub(crate) use self::handle::Backend;
pub(crate) use self::jobs::{Awaited, Rotation};
pub(crate) use self::key::{Input, Key, SigningAlgorithm, version};
pub(crate) use self::lifecycle::enforced;
pub(crate) use self::names::{Scope, fit};
pub(crate) use self::signing_keys::{MAX_KEYS, SigningKeys, log_refusal};
pub(crate) use self::writes::Writes;
