//! The handles of objects. A handle never changes its meaning.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use cryptoki_sys::{CK_OBJECT_HANDLE, CK_SESSION_HANDLE, CK_SLOT_ID, CKA_UNIQUE_ID, CKR_DEVICE_MEMORY};

use crate::Result;
use crate::wire::Object;

const MAX_SESSION_OBJECTS: usize = 16_384;

/// What makes an object the same one in the next listing.
#[derive(PartialEq, Eq, Hash)]
enum Identity {
    UniqueId(Vec<u8>),
    /// An object that cannot be changed.
    Content(Arc<Object>),
}

impl Identity {
    fn of(object: &Arc<Object>) -> Self {
        object
            .attributes
            .get(&CKA_UNIQUE_ID)
            .map_or_else(|| Self::Content(Arc::clone(object)), |id| Self::UniqueId(id.clone()))
    }
}

/// Every object that was ever listed, unless this process has destroyed it, and those of open sessions.
#[derive(Default)]
pub(crate) struct Objects {
    by_handle: BTreeMap<CK_OBJECT_HANDLE, (CK_SLOT_ID, Arc<Object>)>,
    handles: HashMap<(CK_SLOT_ID, Identity), CK_OBJECT_HANDLE>,
    /// The session with which each session object ends.
    owners: BTreeMap<CK_OBJECT_HANDLE, CK_SESSION_HANDLE>,
    last_handle: CK_OBJECT_HANDLE,
}

impl Objects {
    /// Adds an object, or takes its new attributes.
    pub(crate) fn insert(&mut self, slot: CK_SLOT_ID, object: Object) -> CK_OBJECT_HANDLE {
        let object = Arc::new(object);
        let handle = *self.handles.entry((slot, Identity::of(&object))).or_insert_with(|| {
            self.last_handle += 1;
            self.last_handle
        });
        self.by_handle.insert(handle, (slot, object));
        handle
    }

    pub(crate) fn insert_for_session(
        &mut self,
        slot: CK_SLOT_ID,
        session: CK_SESSION_HANDLE,
        object: Object,
    ) -> Result<CK_OBJECT_HANDLE> {
        if self.owners.len() >= MAX_SESSION_OBJECTS {
            return Err(CKR_DEVICE_MEMORY);
        }
        self.last_handle += 1;
        self.by_handle.insert(self.last_handle, (slot, Arc::new(object)));
        self.owners.insert(self.last_handle, session);
        Ok(self.last_handle)
    }

    pub(crate) fn of_sessions(&self) -> impl Iterator<Item = CK_OBJECT_HANDLE> + Clone {
        self.owners.keys().copied()
    }

    pub(crate) fn is_of_session(&self, handle: CK_OBJECT_HANDLE) -> bool {
        self.owners.contains_key(&handle)
    }

    /// Removes the objects of sessions that have ended.
    pub(crate) fn retain_sessions(&mut self, is_open: impl Fn(CK_SESSION_HANDLE) -> bool) {
        for (handle, _) in self.owners.extract_if(.., |_, session| !is_open(*session)) {
            self.by_handle.remove(&handle);
        }
    }

    pub(crate) fn remove(&mut self, handle: CK_OBJECT_HANDLE) {
        self.owners.remove(&handle);
        if let Some((slot, object)) = self.by_handle.remove(&handle) {
            self.handles.remove(&(slot, Identity::of(&object)));
        }
    }

    pub(crate) fn get(&self, slot: CK_SLOT_ID, handle: CK_OBJECT_HANDLE) -> Option<&Arc<Object>> {
        self.by_handle.get(&handle).filter(|(own, _)| *own == slot).map(|(_, object)| object)
    }

    pub(crate) fn handles(&self) -> impl Iterator<Item = CK_OBJECT_HANDLE> {
        self.by_handle.keys().copied()
    }
}
