//! How long a token lasts, and the warnings if that is less than was asked for. Times are in seconds, and zero means
//! not set.

use symbolon_client::delegation::TokenEnd;
use symbolon_protocol::internal::duration::format_as_go;

use super::settings::{LONGEST_S, MountSettings, TokenSettings};

const PERIOD_ENDS: &str = "a periodic token ends after 32 days at the latest, and its holder must then get another";
pub(crate) const MOUNT_TOO_LONG: &str =
    "a token that is not periodic ends after 32 days at the latest, whatever the mount allows";
const MAX_TOO_LONG: &str = "token_max_ttl is greater than the backend mount's maximum TTL value; issued tokens' max TTL value will be truncated";

/// The lifetimes that a role and its mount, or the creator of a token, ask for.
#[derive(Clone, Copy, Default)]
pub(crate) struct Lifetime {
    pub(crate) ttl_s: u64,
    pub(crate) period_s: u64,
    /// Bounds a periodic token's period, and any other token's life.
    pub(crate) max_ttl_s: u64,
    /// Bounds the life of every token.
    pub(crate) explicit_max_ttl_s: u64,
    /// The mount's bound on `max_ttl_s`.
    pub(crate) mount_max_ttl_s: u64,
}

/// The least of the limits that are not zero.
fn least(limits: &[u64]) -> u64 {
    limits.iter().copied().filter(|limit| *limit > 0).min().unwrap_or(0)
}

/// The least of the limits that are not zero, capped at what the cluster allows.
fn allowed(limits: &[u64]) -> u64 {
    least(&[least(limits), LONGEST_S])
}

/// A duration as Vault's warnings have it: `1h` and `1h30m`.
fn spelt(seconds: u64) -> String {
    let mut text = format_as_go(seconds.saturating_mul(1_000));
    for zero in ["m0s", "h0m"] {
        if text.ends_with(zero) {
            text.truncate(text.len() - 2);
        }
    }
    text
}

/// Vault's warning, if a limit cuts a lifetime. `what` names that lifetime.
pub(crate) fn capped(what: &str, asked_s: u64, limit_s: u64) -> Option<String> {
    (asked_s > limit_s).then(|| {
        let [asked, limit] = [asked_s, limit_s].map(spelt);
        format!("{what} of {asked:?} exceeded the effective max_ttl of {limit:?}; {what} value is capped accordingly")
    })
}

impl Lifetime {
    pub(crate) const fn of_role(role: &TokenSettings, mount: &MountSettings) -> Self {
        Self {
            ttl_s: if role.token_ttl > 0 { role.token_ttl } else { mount.default_lease_ttl },
            period_s: role.token_period,
            max_ttl_s: role.token_max_ttl,
            explicit_max_ttl_s: role.token_explicit_max_ttl,
            mount_max_ttl_s: mount.max_lease_ttl,
        }
    }

    pub(crate) const fn is_periodic(&self) -> bool {
        self.period_s > 0
    }

    /// The period, or else the lifetime, that is asked for.
    pub(crate) const fn asked_s(&self) -> u64 {
        if self.is_periodic() { self.period_s } else { self.ttl_s }
    }

    /// The name of [`Self::asked_s`] in Vault's warnings.
    pub(crate) const fn name(&self) -> &'static str {
        if self.is_periodic() { "period" } else { "TTL" }
    }

    /// How long the token lasts unless it is renewed.
    pub(crate) fn first_s(&self) -> u64 {
        allowed(&[self.asked_s(), self.max_ttl_s, self.explicit_max_ttl_s, self.mount_max_ttl_s])
    }

    /// How long the token lasts with renewals. `None` if it lives for as long as it is renewed.
    pub(crate) fn limit_s(&self) -> Option<u64> {
        match (self.is_periodic(), self.explicit_max_ttl_s) {
            (true, 0) => None,
            (true, explicit_s) => Some(allowed(&[explicit_s])),
            (false, explicit_s) => Some(allowed(&[explicit_s, self.max_ttl_s, self.mount_max_ttl_s])),
        }
    }

    /// When the token's renewals end. Tokens without an end need state version 5.
    pub(crate) fn end(&self, is_at_version_5: bool) -> TokenEnd {
        if is_at_version_5 && self.limit_s().is_none() { TokenEnd::Never } else { TokenEnd::AtMaxTtl }
    }

    /// Says why a periodic token ends earlier than it would in Vault.
    pub(crate) fn early_end(&self, end: TokenEnd) -> Option<String> {
        match self.limit_s() {
            None if end == TokenEnd::AtMaxTtl => {
                Some(format!("{PERIOD_ENDS}: tokens created after `symbolon cluster upgrade --to 5` have no end"))
            }
            Some(_) if self.is_periodic() && self.explicit_max_ttl_s > LONGEST_S => {
                Some(format!("{PERIOD_ENDS}: one without an explicit max TTL has no end"))
            }
            _ => None,
        }
    }

    /// The warnings of a login.
    pub(crate) fn warnings(&self, end: TokenEnd) -> Vec<String> {
        let in_vault_s = least(&[self.max_ttl_s, self.explicit_max_ttl_s, self.mount_max_ttl_s]);
        let ends_early = !self.is_periodic() && self.mount_max_ttl_s > LONGEST_S && in_vault_s > LONGEST_S;
        let warnings = [
            capped(self.name(), self.asked_s(), self.first_s()),
            self.early_end(end),
            ends_early.then(|| MOUNT_TOO_LONG.to_owned()),
        ];
        warnings.into_iter().flatten().collect()
    }

    /// The warnings to return when a role is written.
    pub(crate) fn warnings_of_role(&self, end: TokenEnd) -> Vec<String> {
        let mut warnings = self.warnings(end);
        warnings.extend((self.max_ttl_s > allowed(&[self.mount_max_ttl_s])).then(|| MAX_TOO_LONG.to_owned()));
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_spelt_as_in_vaults_warnings() {
        assert_eq!([36_000, 5_400, 3_601, 600, 70, 10].map(spelt), ["10h", "1h30m", "1h0m1s", "10m", "1m10s", "10s"]);
    }

    #[test]
    fn only_a_period_without_an_explicit_limit_has_no_end_and_only_from_version_5() {
        for (period_s, explicit_max_ttl_s, is_at_version_5, end, is_warned) in [
            (60, 0, true, TokenEnd::Never, false),
            (60, 0, false, TokenEnd::AtMaxTtl, true),
            (60, 600, true, TokenEnd::AtMaxTtl, false),
            (60, LONGEST_S + 1, true, TokenEnd::AtMaxTtl, true),
            (0, 0, true, TokenEnd::AtMaxTtl, false),
        ] {
            let lifetime = Lifetime { period_s, explicit_max_ttl_s, ..Lifetime::default() };
            assert_eq!(lifetime.end(is_at_version_5), end, "{period_s} {explicit_max_ttl_s}");
            assert_eq!(!lifetime.warnings(end).is_empty(), is_warned, "{period_s} {explicit_max_ttl_s}");
        }
    }
}
