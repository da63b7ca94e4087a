//! Vault's leases: `sys/leases`.

use super::Table;

pub(super) const TABLES: &[Table] = &[];
