//! What everything else builds on: the error type, the clock, names of keys and secrets, ids of requests, the user's directories and the identity's file.

pub(crate) mod clock;
pub(crate) mod directories;
pub mod error;
#[doc(hidden)]
pub mod json_text;
pub(crate) mod key_form;
pub mod keyfile;
#[doc(hidden)]
pub mod names;
pub(crate) mod request_ids;
#[doc(hidden)]
pub mod secret_names;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The state version that release 0.5.0 introduces. An older cluster does not know its commands.
pub const STATE_VERSION_5: u32 = 5;

/// The attributes of a request, by name.
pub(crate) type Attributes = BTreeMap<String, String>;

/// Nothing here leaves a half-made change behind when it panics, so a poisoned lock is as good as any.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
