//! Vault's database engine.

use super::Table;

pub(super) const TABLES: &[Table] = &[];
