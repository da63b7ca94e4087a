//! Compiles each policy text once, however many tokens use it and whichever other policies change.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use sha2::{Digest as _, Sha256};

use super::policy::Policy;

#[derive(Default)]
pub(crate) struct Compiler(Mutex<Compiled>);

#[derive(Default)]
struct Compiled {
    /// The policies that are in use, by the hash of their text.
    policies: HashMap<[u8; 32], Weak<Policy>>,
    #[cfg(test)]
    count: usize,
}

impl Compiler {
    /// Returns the compiled policy. It holds the lock while compiling, so that concurrent callers do not repeat the
    /// work.
    pub(crate) fn compile(&self, text: &str) -> Result<Arc<Policy>, String> {
        let digest = Sha256::digest(text).into();
        let mut compiled = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(policy) = compiled.policies.get::<[u8; 32]>(&digest).and_then(Weak::upgrade) {
            return Ok(policy);
        }
        let policy = Arc::new(Policy::parse(text)?);
        #[cfg(test)]
        {
            compiled.count += 1;
        }
        compiled.policies.retain(|_, policy| policy.strong_count() > 0);
        compiled.policies.insert(digest, Arc::downgrade(&policy));
        Ok(policy)
    }

    /// The number of texts compiled so far.
    #[cfg(test)]
    pub(crate) fn count(&self) -> usize {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).count
    }
}
