//! The handles of objects. A handle never changes its meaning.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use cryptoki_sys::{CK_OBJECT_HANDLE, CK_SLOT_ID, CKA_UNIQUE_ID};

use crate::wire::Object;

/// What makes an object the same one in the next listing.
#[derive(PartialEq, Eq, Hash)]
enum Identity {
    UniqueId(Vec<u8>),
    /// It cannot be changed.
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

/// Every object that was ever listed, unless this process has destroyed it.
#[derive(Default)]
pub(crate) struct Objects {
    by_handle: BTreeMap<CK_OBJECT_HANDLE, (CK_SLOT_ID, Arc<Object>)>,
    handles: HashMap<(CK_SLOT_ID, Identity), CK_OBJECT_HANDLE>,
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

    pub(crate) fn remove(&mut self, handle: CK_OBJECT_HANDLE) {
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
