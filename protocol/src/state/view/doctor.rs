//! The results of a node's self-checks, for `doctor`.

use crate::base::id::NodeId;
use crate::base::limits;

/// The severity of a check's result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// The check passed.
    Ok,
    /// The node works, but needs attention.
    Warning,
    /// Something does not work, or will fail soon.
    Failure,
}
crate::wire_enum!(Level { 1 => Ok, 2 => Warning, 3 => Failure });

impl_name!(Level { Ok => "ok", Warning => "warning", Failure => "failure" });

/// The result of one self-check. It contains no secret and no client name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Check {
    /// The name of the check. Scripts rely on it.
    pub name: String,
    /// The severity of the result.
    pub level: Level,
    /// What the check found. Like `name` and `advice`, at most [`limits::CHECK_TEXT_BYTES`] long.
    pub detail: String,
    /// The suggested remedy; empty if none is needed.
    pub advice: String,
}
crate::wire_struct!(Check { name, level, detail, advice });

impl Check {
    /// Creates a result, truncating `detail` and `advice` if they are too long.
    #[must_use]
    pub fn new(name: &str, level: Level, detail: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { name: name.to_owned(), level, detail: truncate(detail.into()), advice: truncate(advice.into()) }
    }
    /// A passing check.
    #[must_use]
    pub fn ok(name: &str, detail: impl Into<String>) -> Self {
        Self::new(name, Level::Ok, detail, "")
    }
}

/// Truncates a text that exceeds the limit, and marks it with an ellipsis.
fn truncate(mut text: String) -> String {
    const MARK: &str = " ...";
    if text.len() > limits::CHECK_TEXT_BYTES {
        text.truncate(text.floor_char_boundary(limits::CHECK_TEXT_BYTES - MARK.len()));
        text.push_str(MARK);
    }
    text
}

/// The results of a node's self-checks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DoctorView {
    /// The node.
    pub node: NodeId,
    /// The result of each check.
    pub checks: Vec<Check>,
    /// The processor time that the node has used since it started.
    pub spent: Spent,
}
crate::wire_struct!(DoctorView { node, checks, spent });

/// Processor time of a node since its start, microseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Spent {
    /// The time of the whole process.
    pub all_us: u64,
    /// The time spent creating usage records and in the threads that write to disk. While a node only signs, this is
    /// the cost of its usage log. The first part is estimated from a sample.
    pub records_us: u64,
}
crate::wire_struct!(Spent { all_us, records_us });

impl DoctorView {
    /// Whether the number of checks and the length of each text are within the limits.
    #[must_use]
    pub fn is_within_limits(&self) -> bool {
        let fits = |text: &String| text.len() <= limits::CHECK_TEXT_BYTES;
        self.checks.len() <= limits::DOCTOR_CHECKS
            && self.checks.iter().all(|check| [&check.name, &check.detail, &check.advice].into_iter().all(fits))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::wire::{decode, encode};

    #[test]
    fn texts_of_checks_are_cut_at_a_character() {
        let check = Check::new("peers", Level::Failure, "ß".repeat(limits::CHECK_TEXT_BYTES), "short");
        assert!(check.detail.len() <= limits::CHECK_TEXT_BYTES && check.detail.ends_with("ß ..."), "{}", check.detail);
        assert_eq!(check.advice, "short");
    }

    #[test]
    fn a_view_over_the_limits_is_told_from_one_within() {
        let view = |checks| NodeId::new(1).map(|node| DoctorView { node, checks, spent: Spent::default() });
        let good = view(vec![Check::ok("clock", "x"); limits::DOCTOR_CHECKS]);
        assert!(good.as_ref().is_some_and(DoctorView::is_within_limits));
        assert_eq!(good.as_ref().map(|view| decode::<DoctorView>(&encode(view))), good.clone().map(Ok));
        let many = view(vec![Check::ok("clock", "x"); limits::DOCTOR_CHECKS + 1]);
        assert!(many.is_some_and(|view| !view.is_within_limits()));
        let long = Check { detail: "x".repeat(limits::CHECK_TEXT_BYTES + 1), ..Check::ok("clock", "") };
        assert!(view(vec![long]).is_some_and(|view| !view.is_within_limits()));
    }
}
