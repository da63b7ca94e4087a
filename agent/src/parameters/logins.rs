//! Vault's logins, which need no token.

use super::Table;

pub(super) const TABLES: &[Table] = &[];
