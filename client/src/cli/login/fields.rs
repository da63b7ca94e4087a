//! Prints a record as one field per line.

use crate::cli::common::context::Context;
use crate::cli::common::out::Done;

/// Prints each field that has a value.
pub(super) fn print_fields<const N: usize>(context: &Context, fields: [(&str, String); N]) -> Done {
    let given = fields.iter().filter(|(_, value)| !value.is_empty());
    given.into_iter().try_for_each(|(name, value)| context.out.line(&format!("{name:<11} {value}")))
}
