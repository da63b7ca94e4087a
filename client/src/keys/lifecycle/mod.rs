//! From a key's creation to its end: changes of its `states`, `deletion` with a waiting time, and `schedules` of actions.

pub mod deletion;
pub(crate) mod schedules;
pub(crate) mod states;
