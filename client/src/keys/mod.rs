//! Keys: reading them, creating versions, and changing their states.

pub(crate) mod change;
pub(crate) mod create;
pub(crate) mod show;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
