//! Tokens and sessions.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

#[allow(clippy::wildcard_imports, reason = "the names of the standard")]
use cryptoki_sys::*;
use serde::de::DeserializeOwned;

use crate::objects::Objects;
use crate::operation::{HASHES, Hasher, Input, Signing, Verifying};
use crate::process::with_module;
use crate::wire::{Attributes, CALL_ID, Object, Request, Token};
use crate::{Result, agent};

/// How long a list of objects is used. Programs search several times for each key.
const LIST_TTL: Duration = Duration::from_secs(1);
/// While other threads keep changing a token, a search then makes do with the last list and their changes.
const LIST_ATTEMPTS: usize = 3;
pub(crate) const MAX_SESSIONS: CK_ULONG = 16_384;
/// The slots that an agent may fill. Without an agent they are there, and empty.
const SLOTS: std::ops::Range<CK_SLOT_ID> = 0..4;
/// The length of a signature of ECDSA and of EdDSA.
const CURVE_SIGNATURE_BYTES: usize = 64;

pub(crate) struct Module {
    socket: PathBuf,
    /// When the agent last listed its tokens; none after a change.
    listed: Option<Instant>,
    /// Whether the agent has ever listed them. From then on its tokens stay: Java never takes back one that was removed.
    has_answered: bool,
    /// Whether a program has asked for the slots.
    pub(crate) was_asked: bool,
    /// How many changes this process has asked for.
    changes: u64,
    /// A token stays, empty, when its last key goes.
    slots: BTreeMap<CK_SLOT_ID, Slot>,
    objects: Objects,
    sessions: BTreeMap<CK_SESSION_HANDLE, Session>,
    last_session: CK_SESSION_HANDLE,
}

pub(crate) struct Slot {
    pub(crate) label: String,
    pub(crate) mechanisms: BTreeMap<CK_MECHANISM_TYPE, CK_FLAGS>,
    pub(crate) key_bits: (CK_ULONG, CK_ULONG),
    objects: Vec<CK_OBJECT_HANDLE>,
}

impl Slot {
    pub(crate) fn is_writable(&self) -> bool {
        self.mechanisms.values().any(|flags| flags & CKF_GENERATE_KEY_PAIR != 0)
    }
}

#[derive(Default)]
pub(crate) struct Session {
    pub(crate) slot: CK_SLOT_ID,
    pub(crate) flags: CK_FLAGS,
    /// The rest of a search.
    pub(crate) found: Option<std::vec::IntoIter<CK_OBJECT_HANDLE>>,
    pub(crate) signing: Option<Signing>,
    pub(crate) verifying: Option<Verifying>,
    pub(crate) digesting: Option<Hasher>,
}

/// Calls the agent, without the lock.
pub(crate) fn ask<T: DeserializeOwned>(request: &Request) -> Result<T> {
    agent::call(&with_module(|module| Ok(module.socket.clone()))?, request)
}

/// Asks the agent for its tokens, unless it has just listed them.
pub(crate) fn refresh() -> Result {
    let is_current = |module: &Module| module.listed.is_some_and(|at| at.elapsed() < LIST_TTL);
    for _ in 0..LIST_ATTEMPTS {
        let Some(changes) = with_module(|module| Ok((!is_current(module)).then_some(module.changes)))? else { break };
        let tokens = ask(&Request::List)?;
        // A list from before another thread's change would undo that.
        if with_module(|module| Ok((module.changes == changes).then(|| module.replace_tokens(tokens))))?.is_some() {
            break;
        }
    }
    Ok(())
}

/// Runs work on a slot, which may be empty. A program may name one without listing them first.
pub(crate) fn with_slot<T>(slot: CK_SLOT_ID, work: impl FnOnce(Option<&Slot>) -> Result<T>) -> Result<T> {
    if !with_module(|module| Ok(module.slots.contains_key(&slot)))? {
        // A failure leaves the slot empty. An error would make p11-kit hide the tokens of every other module.
        let _ = refresh();
    }
    with_module(|module| match module.slots.get(&slot) {
        None if !SLOTS.contains(&slot) => Err(CKR_SLOT_ID_INVALID),
        token => work(token),
    })
}

pub(crate) fn with_token<T>(slot: CK_SLOT_ID, work: impl FnOnce(&Slot) -> Result<T>) -> Result<T> {
    with_slot(slot, |token| work(token.ok_or(CKR_TOKEN_NOT_PRESENT)?))
}

pub(crate) fn with_session<T>(session: CK_SESSION_HANDLE, work: impl FnOnce(&mut Session) -> Result<T>) -> Result<T> {
    with_module(|module| work(module.session(session)?))
}

/// Has the agent change the token of a session. `request` gets its slot.
pub(crate) fn change<T: DeserializeOwned>(
    session: CK_SESSION_HANDLE,
    request: impl FnOnce(&mut Module, CK_SLOT_ID) -> Result<Request>,
) -> Result<T> {
    let request = with_module(|module| {
        let &mut Session { slot, flags, .. } = module.session(session)?;
        if !module.slots.get(&slot).is_some_and(Slot::is_writable) {
            return Err(CKR_TOKEN_WRITE_PROTECTED);
        }
        if flags & CKF_RW_SESSION == 0 { Err(CKR_SESSION_READ_ONLY) } else { request(module, slot) }
    })?;
    let reply = ask(&request);
    // One that has failed may have taken effect too.
    with_module(|module| {
        module.listed = None;
        module.changes += 1;
        reply
    })
}

/// Has the agent generate a key pair, and waits for as long as that takes.
pub(crate) fn generate(
    session: CK_SESSION_HANDLE,
    mechanism: CK_MECHANISM_TYPE,
    public: &Attributes,
    mut private: Attributes,
) -> Result<[Object; 2]> {
    if mechanism == CKM_RSA_PKCS_KEY_PAIR_GEN {
        // A forked child has its parent's random state.
        let id = RandomState::new().hash_one((std::process::id(), Instant::now()));
        private.insert(CALL_ID, id.to_be_bytes().into());
    }
    loop {
        let request = |slot| Request::Generate { slot, mechanism, public: public.clone(), private: private.clone() };
        match change(session, |_, slot| Ok(request(slot))) {
            Err(CKR_PENDING) => {}
            pair => return pair,
        }
    }
}

/// A public key for verification stays in this process, so a read-only token takes it too. The agent stores anything else.
pub(crate) fn create(session: CK_SESSION_HANDLE, template: Attributes) -> Result<CK_OBJECT_HANDLE> {
    let is_public_key = template.get(&CKA_CLASS).is_some_and(|class| *class == CKO_PUBLIC_KEY.to_ne_bytes());
    if !is_public_key || template.get(&CKA_TOKEN).is_some_and(|value| *value != [CK_FALSE]) {
        let object = change(session, |_, slot| Ok(Request::Create { slot, template }))?;
        return with_module(|module| module.adopt(session, object));
    }
    let slot = with_session(session, |session| Ok(session.slot))?;
    let object = ask(&Request::Describe { slot, template })?;
    with_module(|module| {
        // Another thread may have closed it meanwhile.
        module.session(session)?;
        module.objects.insert_for_session(slot, session, object)
    })
}

pub(crate) fn is_session_object(session: CK_SESSION_HANDLE, object: CK_OBJECT_HANDLE) -> Result<bool> {
    with_module(|module| module.object(session, object).map(|_| module.objects.is_of_session(object)))
}

pub(crate) fn destroy(session: CK_SESSION_HANDLE, object: CK_OBJECT_HANDLE) -> Result {
    if !is_session_object(session, object)? {
        change::<()>(session, |module, _| Ok(Request::Destroy { object: module.unique_id(session, object)? }))?;
    }
    with_module(|module| {
        module.objects.remove(object);
        Ok(())
    })
}

/// Adds what the module does itself, or with other requests, to the mechanisms that an agent lists.
fn all_mechanisms(mut mechanisms: BTreeMap<CK_MECHANISM_TYPE, CK_FLAGS>) -> BTreeMap<CK_MECHANISM_TYPE, CK_FLAGS> {
    mechanisms.values_mut().filter(|flags| **flags & CKF_SIGN != 0).for_each(|flags| *flags |= CKF_VERIFY);
    for hash in &HASHES {
        mechanisms.insert(hash.digest, CKF_DIGEST);
        if let Some(&flags) = mechanisms.get(&CKM_ECDSA) {
            mechanisms.insert(hash.ecdsa, flags);
        }
    }
    mechanisms
}

impl Module {
    pub(crate) fn new() -> Self {
        Self {
            socket: agent::DEFAULT_SOCKET.into(),
            listed: None,
            has_answered: false,
            was_asked: false,
            changes: 0,
            slots: BTreeMap::new(),
            objects: Objects::default(),
            sessions: BTreeMap::new(),
            last_session: 0,
        }
    }

    /// Ends all sessions. A child keeps its parent's socket if, like a worker of nginx, it has lost the variable.
    pub(crate) fn restart(&mut self) {
        self.sessions.clear();
        self.objects.retain_sessions(|_| false);
        if let Some(socket) = agent::configured_socket() {
            self.socket = socket;
        }
    }

    fn replace_tokens(&mut self, tokens: Vec<Token>) {
        self.slots.values_mut().for_each(|slot| slot.objects.clear());
        for Token { slot, label, mechanisms, key_bits, objects } in tokens {
            let objects = objects.into_iter().map(|object| self.objects.insert(slot, object)).collect();
            self.slots.insert(slot, Slot { label, mechanisms: all_mechanisms(mechanisms), key_bits, objects });
        }
        self.listed = Some(Instant::now());
        self.has_answered = true;
    }

    pub(crate) fn slots(&self, only_with_tokens: bool) -> Vec<CK_SLOT_ID> {
        match self.has_answered {
            false => SLOTS.filter(|_| !only_with_tokens).collect(),
            true => {
                // Programs that name no token take the first, and must not get an RSA token that has nothing yet.
                let is_last =
                    |slot: &Slot| slot.objects.is_empty() && slot.mechanisms.contains_key(&CKM_RSA_PKCS_KEY_PAIR_GEN);
                let mut slots = Vec::from_iter(&self.slots);
                slots.sort_by_key(|(_, slot)| is_last(slot));
                slots.into_iter().map(|(id, _)| *id).collect()
            }
        }
    }

    pub(crate) fn open_session(&mut self, slot: CK_SLOT_ID, flags: CK_FLAGS) -> Result<CK_SESSION_HANDLE> {
        if self.sessions.len() >= MAX_SESSIONS as usize {
            return Err(CKR_SESSION_COUNT);
        }
        self.last_session += 1;
        self.sessions.insert(self.last_session, Session { slot, flags, ..Session::default() });
        Ok(self.last_session)
    }

    pub(crate) fn close_session(&mut self, session: CK_SESSION_HANDLE) -> Result {
        self.objects.retain_sessions(|owner| owner != session);
        self.sessions.remove(&session).map(drop).ok_or(CKR_SESSION_HANDLE_INVALID)
    }

    pub(crate) fn close_sessions(&mut self, slot: CK_SLOT_ID) -> Result {
        self.sessions.retain(|_, session| session.slot != slot);
        self.objects.retain_sessions(|owner| self.sessions.contains_key(&owner));
        if SLOTS.contains(&slot) || self.slots.contains_key(&slot) { Ok(()) } else { Err(CKR_SLOT_ID_INVALID) }
    }

    fn session(&mut self, session: CK_SESSION_HANDLE) -> Result<&mut Session> {
        self.sessions.get_mut(&session).ok_or(CKR_SESSION_HANDLE_INVALID)
    }

    /// An object on the token of a session.
    pub(crate) fn object(&mut self, session: CK_SESSION_HANDLE, object: CK_OBJECT_HANDLE) -> Result<Arc<Object>> {
        let slot = self.session(session)?.slot;
        self.objects.get(slot, object).cloned().ok_or(CKR_OBJECT_HANDLE_INVALID)
    }

    /// What the agent calls an object that can be changed.
    pub(crate) fn unique_id(&mut self, session: CK_SESSION_HANDLE, object: CK_OBJECT_HANDLE) -> Result<Vec<u8>> {
        self.object(session, object)?.attributes.get(&CKA_UNIQUE_ID).cloned().ok_or(CKR_ACTION_PROHIBITED)
    }

    /// Takes an object that the agent has made or changed.
    pub(crate) fn adopt(&mut self, session: CK_SESSION_HANDLE, object: Object) -> Result<CK_OBJECT_HANDLE> {
        let slot = self.session(session)?.slot;
        let handle = self.objects.insert(slot, object);
        if let Some(token) = self.slots.get_mut(&slot).filter(|token| !token.objects.contains(&handle)) {
            token.objects.push(handle);
        }
        Ok(handle)
    }

    pub(crate) fn amend(
        &mut self,
        session: CK_SESSION_HANDLE,
        object: CK_OBJECT_HANDLE,
        changed: Attributes,
    ) -> Result {
        let mut object = Object::clone(&*self.object(session, object)?);
        object.attributes.extend(changed);
        self.adopt(session, object).map(drop)
    }

    pub(crate) fn begin_search(
        &mut self,
        session: CK_SESSION_HANDLE,
        template: &[(CK_ATTRIBUTE_TYPE, &[u8])],
    ) -> Result {
        let slot = self.session(session)?.slot;
        let has =
            |object: &Object, (kind, value): &(_, &[u8])| object.attributes.get(kind).is_some_and(|own| own == value);
        let matching = |handle: &CK_OBJECT_HANDLE| {
            self.objects.get(slot, *handle).filter(|object| template.iter().all(|wanted| has(object, wanted)))
        };
        let listed = self.slots.get(&slot).into_iter().flat_map(|slot| &slot.objects).copied();
        let all = listed.clone().chain(self.objects.of_sessions());
        let mut found = Vec::from_iter(all.filter(|handle| matching(handle).is_some()));
        // After a fork, OpenSSL's engine finds its key again by id. That version may still sign, although it was rotated.
        if found.is_empty() && template.iter().any(|(kind, _)| *kind == CKA_ID) {
            let name_of = |handle| Some(&self.objects.get(slot, handle)?.signer.as_ref()?.key);
            let is_still_offered = |name| listed.clone().any(|handle| name_of(handle) == Some(name));
            let is_earlier_version = |handle: &CK_OBJECT_HANDLE| {
                matching(handle).is_some() && name_of(*handle).is_some_and(is_still_offered)
            };
            found.extend(self.objects.handles().find(is_earlier_version));
        }
        begin(&mut self.session(session)?.found, found.into_iter())
    }

    /// A key of a session's token, for a mechanism that has a flag.
    fn key(
        &mut self,
        session: CK_SESSION_HANDLE,
        key: CK_OBJECT_HANDLE,
        mechanism: CK_MECHANISM_TYPE,
        flag: CK_FLAGS,
    ) -> Result<Arc<Object>> {
        let slot = self.session(session)?.slot;
        let key = self.object(session, key).map_err(|_| CKR_KEY_HANDLE_INVALID)?;
        let attribute = if flag == CKF_SIGN { CKA_SIGN } else { CKA_VERIFY };
        if key.attributes.get(&attribute).is_none_or(|value| *value != [CK_TRUE]) {
            return Err(CKR_KEY_FUNCTION_NOT_PERMITTED);
        }
        let flags = self.slots.get(&slot).and_then(|slot| slot.mechanisms.get(&mechanism));
        flags.filter(|flags| *flags & flag != 0).map(|_| key).ok_or(CKR_MECHANISM_INVALID)
    }

    pub(crate) fn begin_signing(&mut self, session: CK_SESSION_HANDLE, input: Input, key: CK_OBJECT_HANDLE) -> Result {
        let key = self.key(session, key, input.mechanism, CKF_SIGN)?;
        let signer = key.signer.clone().ok_or(CKR_KEY_FUNCTION_NOT_PERMITTED)?;
        begin(&mut self.session(session)?.signing, Signing { signer, input })
    }

    pub(crate) fn begin_verifying(
        &mut self,
        session: CK_SESSION_HANDLE,
        input: Input,
        key: CK_OBJECT_HANDLE,
    ) -> Result {
        let key = self.key(session, key, input.mechanism, CKF_VERIFY)?;
        let public_key = key.attributes.get(&CKA_PUBLIC_KEY_INFO).cloned().ok_or(CKR_KEY_FUNCTION_NOT_PERMITTED)?;
        let signature_bytes = key.attributes.get(&CKA_MODULUS).map_or(CURVE_SIGNATURE_BYTES, Vec::len);
        begin(&mut self.session(session)?.verifying, Verifying { public_key, signature_bytes, input })
    }
}

pub(crate) fn begin<T>(active: &mut Option<T>, operation: T) -> Result {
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

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn session_objects_have_a_limit_and_end_with_their_sessions() {
        let mut module = Module::new();
        let add = |module: &mut Module, slot| {
            let session = module.open_session(slot, 0).unwrap();
            let object = || Object { attributes: Attributes::new(), signer: None };
            std::iter::from_fn(|| module.objects.insert_for_session(slot, session, object()).ok()).take(10_000).count()
        };
        assert_eq!([add(&mut module, 0), add(&mut module, 1)], [10_000, 6_384]);
        module.close_sessions(0).unwrap();
        assert_eq!(module.objects.handles().count(), 6_384);
        module.restart();
        assert_eq!((module.objects.handles().count(), add(&mut module, 0)), (0, 10_000));
    }
}
