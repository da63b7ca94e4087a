//! The filter of a request for events.

use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::Name;
use crate::model::event_kind::{KINDS, Severity};

/// Selects events. An empty field matches every event.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filter {
    /// Names of event kinds, or prefixes followed by `*`.
    pub kinds: Vec<String>,
    /// Only events about this key.
    pub key: Option<Name>,
    /// The minimum severity. An event that ends a condition has the severity of that condition.
    pub severity: Severity,
}
crate::wire_struct!(Filter { kinds, key, severity });

impl Filter {
    /// Checks the limits, and that each pattern matches some kind. A misspelt one would silently match nothing.
    ///
    /// # Errors
    /// `invalid_argument`.
    pub fn check(&self) -> Result<(), Refusal> {
        let unknown = self.kinds.iter().find(|pattern| !KINDS.iter().any(|kind| kind.is_like(pattern)));
        match unknown {
            Some(pattern) => {
                let known: Vec<&str> = KINDS.iter().map(|kind| kind.name()).collect();
                let message = format!("there is no kind of event `{pattern}`; there are {}", known.join(", "));
                Err(Refusal::new(ErrorCode::InvalidArgument, message))
            }
            None if self.kinds.len() > KINDS.len() => Err(Refusal::new(
                ErrorCode::InvalidArgument,
                "the filter lists more kinds of event than exist: name each once",
            )),
            None => Ok(()),
        }
    }
}
