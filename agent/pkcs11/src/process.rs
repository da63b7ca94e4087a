//! The module's state in this process, across `fork`.
//!
//! Another thread may hold the lock at a fork, and would never release it in the child. So a child takes a lock of its own, and the
//! state if that was free. It can go on with its parent's sessions, or call `C_Initialize` as the standard asks.

use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError, TryLockError};

use cryptoki_sys::{CKR_CRYPTOKI_ALREADY_INITIALIZED, CKR_CRYPTOKI_NOT_INITIALIZED};

use crate::Result;
use crate::module::Module;

static FIRST: OnceLock<Box<Process>> = OnceLock::new();

struct Process {
    id: u32,
    state: Mutex<State>,
    /// Set only in the memory of a child.
    child: OnceLock<Box<Self>>,
}

#[derive(Default)]
struct State {
    module: Option<Module>,
    /// Whether this process has called `C_Initialize` itself.
    is_initialized: bool,
}

fn lock() -> MutexGuard<'static, State> {
    let id = std::process::id();
    let new = |module| {
        Box::new(Process { id, state: Mutex::new(State { module, is_initialized: false }), child: OnceLock::new() })
    };
    let mut last = FIRST.get_or_init(|| new(None));
    while last.id != id || last.child.get().is_some() {
        last = last.child.get_or_init(|| match last.state.try_lock() {
            Ok(mut state) => new(state.module.take()),
            Err(TryLockError::Poisoned(state)) => new(state.into_inner().module.take()),
            Err(TryLockError::WouldBlock) => new(None),
        });
    }
    last.state.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn initialize() -> Result {
    let mut state = lock();
    if std::mem::replace(&mut state.is_initialized, true) {
        return Err(CKR_CRYPTOKI_ALREADY_INITIALIZED);
    }
    state.module.get_or_insert_with(Module::new).restart();
    Ok(())
}

pub(crate) fn finalize() -> Result {
    std::mem::take(&mut *lock()).module.map(drop).ok_or(CKR_CRYPTOKI_NOT_INITIALIZED)
}

/// Runs work under the lock. It must not wait for the agent.
pub(crate) fn with_module<T>(work: impl FnOnce(&mut Module) -> Result<T>) -> Result<T> {
    work(lock().module.as_mut().ok_or(CKR_CRYPTOKI_NOT_INITIALIZED)?)
}
