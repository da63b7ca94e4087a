//! The further keys and the stored certificates of a PKI mount (`docs/spec/engines.md`), for the agent and the command line.
//! They need state version 4. Any release may change this module.

use std::collections::BTreeSet;

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::Name;
pub use symbolon_protocol::internal::pki::IssuedCertificate;
use symbolon_protocol::internal::pki::{PkiCommand, PkiOperation};
use symbolon_protocol::limits::{CERTIFICATES_BYTES_OF_TENANT, CERTIFICATES_PER_PAGE, CERTIFICATES_PER_REMOVAL};
use symbolon_protocol::wire::{Bytes, Wire};

use crate::base::error::Error;
use crate::transport::client::Client;
use crate::trust::bad;

const STATE_VERSION: u32 = 4;
/// More certificates than fit into a quota. It bounds what one node can make a client do.
const MOST: u64 = CERTIFICATES_BYTES_OF_TENANT / 256;

/// Whether a read was refused because the cluster, or the node, does not have it yet.
fn is_too_new(error: &Error) -> bool {
    matches!(error.code(), ErrorCode::Unsupported | ErrorCode::InvalidArgument)
}

/// A PKI mount. Its list of certificates comes from one node, unless the client [confirms
/// lists](Client::with_confirmed_lists).
///
/// Below state version 4, reads find nothing, and changes fail.
pub struct PkiMount<'a> {
    client: &'a Client,
    path: &'a Name,
}

impl<'a> PkiMount<'a> {
    /// The mount at a path.
    #[must_use]
    pub const fn new(client: &'a Client, path: &'a Name) -> Self {
        Self { client, path }
    }

    async fn commit(&self, operation: PkiOperation) -> Result<(), Error> {
        Box::pin(self.client.commit_command(PkiCommand { mount: self.path.clone(), operation })).await.map(drop)
    }

    async fn ask<A: Wire + Default>(&self, what: &str, operation: PkiOperation) -> Result<A, Error> {
        let is_list = matches!(operation, PkiOperation::List { .. });
        let request = self.client.prepare(PkiCommand { mount: self.path.clone(), operation })?;
        let answer = if is_list {
            Box::pin(self.client.query_list(what, request)).await
        } else {
            Box::pin(self.client.query_majority(what, request)).await
        };
        answer.or_else(|error| if is_too_new(&error) { Ok(A::default()) } else { Err(error) })
    }

    /// Whether the cluster is at state version 4 or later.
    pub async fn is_supported(&self) -> Result<bool, Error> {
        Ok(self.client.state_version().await? >= STATE_VERSION)
    }

    /// The mount's signing keys besides its `authority`, which may also be listed.
    pub async fn keys(&self) -> Result<BTreeSet<Name>, Error> {
        self.ask("keys of a mount", PkiOperation::ShowKeys).await
    }

    /// Lets agents sign with a key for the mount's roles. This needs control of the key, and the right to sign with it.
    pub async fn add_key(&self, key: &Name) -> Result<(), Error> {
        self.commit(PkiOperation::AddKey(key.clone())).await
    }

    /// Removes a key from the mount, unless it is the mount's `authority`.
    pub async fn remove_key(&self, key: &Name) -> Result<(), Error> {
        self.commit(PkiOperation::RemoveKey(key.clone())).await
    }

    /// Stores certificates, or fails with `too_large` if a quota is full.
    pub async fn store(&self, certificates: Vec<IssuedCertificate>) -> Result<(), Error> {
        self.commit(PkiOperation::Store(certificates)).await
    }

    /// The certificate with a serial number.
    pub async fn certificate(&self, serial: &[u8]) -> Result<Option<IssuedCertificate>, Error> {
        self.ask("certificate", PkiOperation::Show(serial.to_vec().into())).await
    }

    /// The serial numbers of all certificates, in order.
    pub async fn serials(&self) -> Result<Vec<Vec<u8>>, Error> {
        let mut all: Vec<Vec<u8>> = Vec::new();
        loop {
            let after = all.last().cloned().unwrap_or_default();
            let operation = PkiOperation::List { after: after.clone().into() };
            let page: Vec<Bytes> = self.ask("list of certificates", operation).await?;
            if page.last().is_some_and(|last| last.0 <= after) || all.len() as u64 > MOST {
                return Err(bad("shows a list of certificates that does not advance or end").into());
            }
            let is_last = page.len() < CERTIFICATES_PER_PAGE;
            all.extend(page.into_iter().map(|serial| serial.0));
            if is_last {
                return Ok(all);
            }
        }
    }

    /// Removes the certificates that expire before a time, in seconds since 1970. Returns how many.
    pub async fn forget(&self, before_s: u64) -> Result<u64, Error> {
        let mut removed = 0;
        loop {
            let due: u64 = self.ask("number of certificates", PkiOperation::CountExpiring { before_s }).await?;
            if due > CERTIFICATES_PER_REMOVAL as u64 || removed > MOST {
                return Err(bad("counts more certificates than a mount can have").into());
            }
            if due > 0 {
                self.commit(PkiOperation::Forget { before_s }).await?;
            }
            removed += due;
            if due < CERTIFICATES_PER_REMOVAL as u64 {
                return Ok(removed);
            }
        }
    }
}
