//! Vault's SSH engine.

use super::Table;

pub(super) const TABLES: &[Table] = &[];
