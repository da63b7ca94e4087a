//! AWS STS.

use super::Table;

pub(super) const TABLES: &[Table] = &[];
