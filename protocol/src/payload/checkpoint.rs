//! What is signed of a transparency log's checkpoint (C2SP, `tlog-checkpoint`): the text of a note with the log's name, its size
//! and the root of its tree.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::dsse::decimal;
use super::pattern::{allow, demand};
use super::{Checked, Patterns, Signer, Typed, Wrong};

/// Constraints of checkpoints.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checkpoint {
    /// Origins: names of logs.
    pub origins: Patterns,
}
crate::wire_struct!(Checkpoint { origins });

impl Typed for Checkpoint {
    fn name(&self) -> &'static str {
        "checkpoint"
    }
    fn check(&self) -> Checked {
        demand(&self.origins, "origin")
    }
    fn admit(&self, _: &Signer<'_>, payload: &[u8]) -> Checked {
        let text = std::str::from_utf8(payload).map_err(|_| "it is not text")?;
        let lines: Vec<&str> = text.split('\n').collect();
        let [origin, size, root, ""] = lines.as_slice() else {
            return Err(Wrong::from("it is not three lines: origin, size and root"));
        };
        // The origin is also the name of the key that signs the note, which has neither.
        if origin.is_empty() || origin.contains(|c: char| c.is_whitespace() || c.is_control() || c == '+') {
            return Err(Wrong::from("its origin is empty, or holds a space, a control character or `+`"));
        }
        if decimal(size.as_bytes()).is_none() {
            return Err(Wrong::from("its size is not a decimal number"));
        }
        if STANDARD.decode(root).map_or(0, |root| root.len()) != 32 {
            return Err(Wrong::from("its root is not 32 bytes in base64"));
        }
        allow(&self.origins, "origin", origin)
    }
}
