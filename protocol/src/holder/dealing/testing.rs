//! A minimal host for tests of the drivers.

use std::collections::BTreeMap;

use super::{Host, ShareId};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::NodeId;
use crate::base::identity::Identity;
use crate::base::table::{Overlay, Tables};
use crate::format::v1::certificate::CertificateCore;
use crate::sharing::generate::ShareSecret;

/// A node whose tables are maps, and whose shares are not sealed.
pub(super) struct Node {
    pub(super) me: NodeId,
    pub(super) identity: Identity,
    pub(super) state: BTreeMap<Vec<u8>, Vec<u8>>,
    pub(super) private: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Host for Node {
    fn me(&self) -> NodeId {
        self.me
    }
    fn identity(&self) -> &Identity {
        &self.identity
    }
    fn state(&self) -> impl Tables {
        Overlay::new(&self.state)
    }
    fn private(&self) -> impl Tables {
        Overlay::new(&self.private)
    }
    fn share(&self, core: &CertificateCore) -> Result<ShareSecret, Refusal> {
        let share = self.private.get(&ShareId::of(core).record_key()).and_then(|share| share.first_chunk());
        share.map(ShareSecret::new).ok_or_else(|| Refusal::new(ErrorCode::StorageFailed, "no share"))
    }
}
