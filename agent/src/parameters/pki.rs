//! Vault's PKI engine.

use super::Table;

pub(super) const TABLES: &[Table] = &[];
