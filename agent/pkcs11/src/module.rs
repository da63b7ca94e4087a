//! Tokens, objects and sessions.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cryptoki_sys::{
    CK_ATTRIBUTE_TYPE, CK_FLAGS, CK_MECHANISM_TYPE, CK_OBJECT_HANDLE, CK_SESSION_HANDLE, CK_SLOT_ID, CK_ULONG, CKA_ID,
    CKR_DATA_LEN_RANGE, CKR_GENERAL_ERROR, CKR_KEY_FUNCTION_NOT_PERMITTED, CKR_KEY_HANDLE_INVALID,
    CKR_MECHANISM_INVALID, CKR_OBJECT_HANDLE_INVALID, CKR_OPERATION_ACTIVE, CKR_OPERATION_NOT_INITIALIZED,
    CKR_SESSION_COUNT, CKR_SESSION_HANDLE_INVALID, CKR_SLOT_ID_INVALID,
};

use crate::process::with_module;
use crate::wire::{DATA_BYTES, Object, Request, Signer, Token};
use crate::{Result, agent};

/// How long a list of objects is used. Programs search several times for each key.
const LIST_TTL: Duration = Duration::from_secs(1);
pub(crate) const MAX_SESSIONS: CK_ULONG = 16_384;

pub(crate) struct Module {
    socket: PathBuf,
    listed: Option<Instant>,
    /// A slot stays, empty, when its last key goes.
    slots: BTreeMap<CK_SLOT_ID, Slot>,
    /// Every object that was ever listed, so that a handle never changes its meaning.
    objects: BTreeMap<CK_OBJECT_HANDLE, (CK_SLOT_ID, Arc<Object>)>,
    handles: HashMap<(CK_SLOT_ID, Arc<Object>), CK_OBJECT_HANDLE>,
    sessions: BTreeMap<CK_SESSION_HANDLE, Session>,
    last_session: CK_SESSION_HANDLE,
}

pub(crate) struct Slot {
    pub(crate) label: String,
    pub(crate) mechanisms: BTreeMap<CK_MECHANISM_TYPE, CK_FLAGS>,
    pub(crate) key_bits: (CK_ULONG, CK_ULONG),
    objects: Vec<CK_OBJECT_HANDLE>,
}

pub(crate) struct Session {
    pub(crate) slot: CK_SLOT_ID,
    pub(crate) flags: CK_FLAGS,
    /// The rest of a search.
    pub(crate) found: Option<std::vec::IntoIter<CK_OBJECT_HANDLE>>,
    pub(crate) signing: Option<Signing>,
}

/// A signature in progress.
pub(crate) struct Signing {
    pub(crate) signer: Signer,
    mechanism: CK_MECHANISM_TYPE,
    /// The length that the data must have, if the parameters state it.
    data_bytes: Option<usize>,
    data: Vec<u8>,
}

impl Signing {
    pub(crate) fn with(mut self, data: &[u8]) -> Result<Self> {
        if data.len() > DATA_BYTES - self.data.len() {
            return Err(CKR_DATA_LEN_RANGE);
        }
        self.data.extend_from_slice(data);
        Ok(self)
    }

    /// Asks the agent for the signature.
    pub(crate) fn finish(self) -> Result<Vec<u8>> {
        if self.data_bytes.is_some_and(|length| length != self.data.len()) {
            return Err(CKR_DATA_LEN_RANGE);
        }
        let Self { signer, mechanism, data, .. } = self;
        let socket = with_module(|module| Ok(module.socket.clone()))?;
        let length = signer.signature_bytes;
        let signature: Vec<u8> = agent::call(&socket, &Request::Sign { signer, mechanism, data })?;
        if signature.len() == length { Ok(signature) } else { Err(CKR_GENERAL_ERROR) }
    }
}

/// Asks the agent for its tokens, unless it has just listed them.
pub(crate) fn refresh() -> Result {
    let is_current = |module: &Module| module.listed.is_some_and(|at| at.elapsed() < LIST_TTL);
    let Some(socket) = with_module(|module| Ok((!is_current(module)).then(|| module.socket.clone())))? else {
        return Ok(());
    };
    let tokens = agent::call(&socket, &Request::List)?;
    with_module(|module| {
        module.replace_tokens(tokens);
        Ok(())
    })
}

/// Runs work on a slot. A program may name one without listing them first.
pub(crate) fn with_slot<T>(slot: CK_SLOT_ID, work: impl FnOnce(&Slot) -> Result<T>) -> Result<T> {
    if !with_module(|module| Ok(module.slots.contains_key(&slot)))? {
        refresh()?;
    }
    with_module(|module| work(module.slots.get(&slot).ok_or(CKR_SLOT_ID_INVALID)?))
}

pub(crate) fn with_session<T>(session: CK_SESSION_HANDLE, work: impl FnOnce(&mut Session) -> Result<T>) -> Result<T> {
    with_module(|module| work(module.session(session)?))
}

impl Module {
    pub(crate) fn new() -> Self {
        let (slots, objects, handles, sessions) = Default::default();
        Self { socket: agent::DEFAULT_SOCKET.into(), listed: None, slots, objects, handles, sessions, last_session: 0 }
    }

    /// Ends all sessions. A child keeps its parent's socket if, like a worker of nginx, it has lost the variable.
    pub(crate) fn restart(&mut self) {
        self.sessions.clear();
        if let Some(socket) = agent::configured_socket() {
            self.socket = socket;
        }
    }

    fn replace_tokens(&mut self, tokens: Vec<Token>) {
        self.slots.values_mut().for_each(|slot| slot.objects.clear());
        for Token { slot, label, mechanisms, key_bits, objects } in tokens {
            let objects = objects.into_iter().map(|object| self.handle_of(slot, Arc::new(object))).collect();
            self.slots.insert(slot, Slot { label, mechanisms, key_bits, objects });
        }
        self.listed = Some(Instant::now());
    }

    fn handle_of(&mut self, slot: CK_SLOT_ID, object: Arc<Object>) -> CK_OBJECT_HANDLE {
        let next = self.objects.last_key_value().map_or(1, |(last, _)| last + 1);
        *self.handles.entry((slot, object)).or_insert_with_key(|entry| {
            self.objects.insert(next, entry.clone());
            next
        })
    }

    pub(crate) fn slots(&self) -> Vec<CK_SLOT_ID> {
        self.slots.keys().copied().collect()
    }

    pub(crate) fn open_session(&mut self, slot: CK_SLOT_ID, flags: CK_FLAGS) -> Result<CK_SESSION_HANDLE> {
        if self.sessions.len() >= MAX_SESSIONS as usize {
            return Err(CKR_SESSION_COUNT);
        }
        self.last_session += 1;
        self.sessions.insert(self.last_session, Session { slot, flags, found: None, signing: None });
        Ok(self.last_session)
    }

    pub(crate) fn close_session(&mut self, session: CK_SESSION_HANDLE) -> Result {
        self.sessions.remove(&session).map(drop).ok_or(CKR_SESSION_HANDLE_INVALID)
    }

    pub(crate) fn close_sessions(&mut self, slot: CK_SLOT_ID) -> Result {
        self.sessions.retain(|_, session| session.slot != slot);
        if self.slots.contains_key(&slot) { Ok(()) } else { Err(CKR_SLOT_ID_INVALID) }
    }

    fn session(&mut self, session: CK_SESSION_HANDLE) -> Result<&mut Session> {
        self.sessions.get_mut(&session).ok_or(CKR_SESSION_HANDLE_INVALID)
    }

    /// An object on the token of a session.
    pub(crate) fn object(&mut self, session: CK_SESSION_HANDLE, object: CK_OBJECT_HANDLE) -> Result<Arc<Object>> {
        let slot = self.session(session)?.slot;
        let found = self.objects.get(&object).filter(|(own, _)| *own == slot);
        found.map(|(_, object)| Arc::clone(object)).ok_or(CKR_OBJECT_HANDLE_INVALID)
    }

    pub(crate) fn begin_search(
        &mut self,
        session: CK_SESSION_HANDLE,
        template: &[(CK_ATTRIBUTE_TYPE, &[u8])],
    ) -> Result {
        let slot = self.session(session)?.slot;
        let has =
            |object: &Object, (kind, value): &(_, &[u8])| object.attributes.get(kind).is_some_and(|own| own == value);
        let matches = |handle: &CK_OBJECT_HANDLE| {
            self.objects.get(handle).is_some_and(|(_, object)| template.iter().all(|wanted| has(object, wanted)))
        };
        let mut found =
            Vec::from_iter(self.slots.get(&slot).iter().flat_map(|slot| &slot.objects).copied().filter(matches));
        // After a fork, OpenSSL's engine finds its key again by id. That version may still sign, although it was rotated.
        if found.is_empty() && template.iter().any(|(kind, _)| *kind == CKA_ID) {
            let keys = self.objects.iter().filter(|(_, (own, object))| *own == slot && object.signer.is_some());
            found.extend(keys.map(|(handle, _)| *handle).find(matches));
        }
        begin(&mut self.session(session)?.found, found.into_iter())
    }

    pub(crate) fn begin_signing(
        &mut self,
        session: CK_SESSION_HANDLE,
        (mechanism, data_bytes): (CK_MECHANISM_TYPE, Option<usize>),
        key: CK_OBJECT_HANDLE,
    ) -> Result {
        let slot = self.session(session)?.slot;
        let key = self.object(session, key).map_err(|_| CKR_KEY_HANDLE_INVALID)?;
        let signer = key.signer.clone().ok_or(CKR_KEY_FUNCTION_NOT_PERMITTED)?;
        if !self.slots.get(&slot).is_some_and(|slot| slot.mechanisms.contains_key(&mechanism)) {
            return Err(CKR_MECHANISM_INVALID);
        }
        begin(&mut self.session(session)?.signing, Signing { signer, mechanism, data_bytes, data: Vec::new() })
    }
}

fn begin<T>(active: &mut Option<T>, operation: T) -> Result {
    if active.is_some() {
        return Err(CKR_OPERATION_ACTIVE);
    }
    *active = Some(operation);
    Ok(())
}

/// Ends an operation, and returns it.
pub(crate) fn end<T>(active: &mut Option<T>) -> Result<T> {
    active.take().ok_or(CKR_OPERATION_NOT_INITIALIZED)
}
