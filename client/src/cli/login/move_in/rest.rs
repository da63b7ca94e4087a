//! Lists what else the source holds. None of it is copied.

use super::mover::Mover;
use super::report::Cause;
use crate::cli::common::out::Done;

/// The kind of each name in a list, and what to do about it.
const NAMED: [(&str, &str, &str); 10] = [
    ("token_role", "auth/token/roles", "create tokens with the owner's token, or give the application an AppRole"),
    ("mfa_enforcement", "identity/mfa/login-enforcement", "have the identity provider ask for the second factor"),
    ("identity_token_role", "identity/oidc/role", "see `symbolon jwt`"),
    ("oidc_client", "identity/oidc/client", "the agent is no OIDC provider: register it at your identity provider"),
    ("quota", "sys/quotas/lease-count", "the agent has only its own limits on sessions and leases"),
    ("quota", "sys/quotas/rate-limit", "limit the rate of a key with `symbolon key policy`"),
    ("password_policy", "sys/policies/password", "the agent has none"),
    ("sentinel_policy", "sys/policies/egp", "it binds no role here: write it with `symbolon policy put`"),
    ("sentinel_policy", "sys/policies/rgp", "it binds no role here: write it with `symbolon policy put`"),
    ("namespace", "sys/namespaces", "move it with --from-namespace, to an owner in a tenant of its own"),
];

pub(super) async fn list(mover: &Mover<'_>) -> Done {
    let names = async |kind: &'static str, path: &str| {
        Done::Ok(mover.attempt(kind, "*", async || mover.source.list(path).await).await?.unwrap_or_default())
    };
    for (kind, path, advice) in NAMED {
        names(kind, path).await?.iter().for_each(|name| mover.leave(kind, name, Cause::Unsupported, advice));
    }
    // One of them is the source's token.
    let tokens = names("tokens", "auth/token/accessors").await?.len().saturating_sub(1);
    if tokens > 0 {
        mover.leave("tokens", "*", Cause::Unsupported, format!("{tokens} in all; their users must log in again"));
    }
    let devices = mover.attempt("audit_device", "*", async || mover.source.read("sys/audit").await).await?;
    for (path, _) in devices.flatten().into_iter().flatten() {
        mover.leave("audit_device", &path, Cause::Unsupported, "see `symbolon audit`");
    }
    Ok(())
}
