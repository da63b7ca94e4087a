//! The lifetimes that a mount sets for what it hands out.

use symbolon_client::mounts::Mount;
use symbolon_client::now_ms;

/// The mount settings that limit the lifetimes of certificates and database users. KV and Transit have no leases.
pub(crate) const LEASES: [&str; 2] = ["default_lease_ttl", "max_lease_ttl"];
/// Vault's default for both of those, in seconds.
const DEFAULT_LEASE: u64 = 2_764_800;

pub(crate) fn lease(mount: &Mount, name: &str) -> Option<u64> {
    mount.labels.get(name)?.parse().ok()
}

/// The default and the longest lifetime of what a mount hands out, in seconds.
pub(crate) fn lifetimes(mount: &Mount) -> [u64; 2] {
    LEASES.map(|name| lease(mount, name).unwrap_or(DEFAULT_LEASE))
}

pub(super) fn now_s() -> u64 {
    now_ms() / 1000
}
