//! Keys: reading them, creating versions, and changing their states.

mod change;
mod create;
mod show;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;

pub use self::change::KeyChange;
pub(crate) use self::change::selector;
pub use self::create::{CreateOptions, Created, KeyKind, NewKey, RotateOptions};
pub use self::show::KeyPage;
pub(crate) use self::show::{check_reply, page_end};
