//! From a key's creation to its end: changes of its `states`, `deletion` with a waiting time, and `schedules` of actions.

// In the order of their sections on the page of `Client`.
pub(crate) mod states;

pub mod deletion;
pub(crate) mod schedules;
