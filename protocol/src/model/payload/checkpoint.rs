//! The signed text of a transparency log's checkpoint (C2SP, `tlog-checkpoint`): the log's name, its size and its root
//! hash.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::dsse::decimal;
use super::pattern::{allow, require_patterns};
use super::{Checked, Pattern, Patterns, Signer, Typed, Violation};

/// Constraints of checkpoints.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checkpoint {
    /// Origins: names of logs.
    pub origins: Patterns,
}
crate::wire_struct!(Checkpoint { origins });

/// Whether a pattern spells out every kind of white space and `+` that an origin contains.
fn names_discouraged_characters(pattern: &Pattern, origin: &str) -> bool {
    origin.chars().filter(|c| c.is_whitespace() || *c == '+').all(|c| pattern.as_str().contains(c))
}

impl Typed for Checkpoint {
    fn name(&self) -> &'static str {
        "checkpoint"
    }
    fn check(&self) -> Checked {
        require_patterns(&self.origins, "origin")
    }
    fn admit(&self, _: &Signer<'_>, payload: &[u8]) -> Checked {
        let text = std::str::from_utf8(payload).map_err(|_| "it is not text")?;
        let lines: Vec<&str> = text.split('\n').collect();
        let [origin, size, root, ""] = lines.as_slice() else {
            return Err(Violation::from("it is not three lines: origin, size and root"));
        };
        if origin.is_empty() || origin.contains(char::is_control) {
            return Err(Violation::from("its origin is empty, or holds a control character"));
        }
        if origin.starts_with("DSSEv1 ") {
            return Err(Violation::from("its origin begins like a DSSE envelope"));
        }
        if decimal(size.as_bytes()).is_none() {
            return Err(Violation::from("its size is not a decimal number"));
        }
        if STANDARD.decode(root).map_or(0, |root| root.len()) != 32 {
            return Err(Violation::from("its root is not 32 bytes in base64"));
        }
        allow(&self.origins, "origin", origin)?;
        // C2SP discourages these characters, so a wildcard alone does not admit them.
        if self.origins.iter().any(|pattern| pattern.covers(origin) && names_discouraged_characters(pattern, origin)) {
            return Ok(());
        }
        Err(Violation::from("its origin holds a space or `+`, and the pattern that matches it does not"))
    }
}
