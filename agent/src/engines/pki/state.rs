//! What the PKI engine keeps in memory.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use symbolon_client::Name;

use super::issuer::Issuer;
use crate::backend::Cache;
use crate::engines::catalog::Labels;
use crate::engines::error::Result;
use crate::engines::setback::Setback;

/// A list, and what it was made from.
pub(super) struct Signed {
    pub(super) issuer: String,
    pub(super) revocations: Arc<Labels>,
    pub(super) number: u64,
    pub(super) lifetime_s: u64,
    pub(super) renewal_s: u64,
    pub(super) expiry_s: u64,
    pub(super) der: Vec<u8>,
}

/// The last list of a mount, and the last failure to make one.
#[derive(Default)]
pub(super) struct Slot {
    pub(super) signed: Option<Signed>,
    pub(super) failure: Setback,
    /// The last failure to read the revocations.
    pub(super) outage: Setback,
}

#[derive(Default)]
pub(super) struct Lists {
    /// By mount, with the time in milliseconds at which reading them began.
    pub(super) revocations: Cache<Name, (u64, Arc<Labels>)>,
    /// By mount. One call at a time reads the revocations and signs, since callers need no token.
    pub(super) slots: Mutex<HashMap<Name, Arc<tokio::sync::Mutex<Slot>>>>,
}

#[derive(Default)]
pub(crate) struct PkiState {
    /// By mount. Failures are kept too, since callers need no token.
    pub(super) issuers: Cache<Name, Result<Arc<Issuer>>>,
    pub(super) lists: Lists,
}
