//! What STS adds to a login: a fixed lifetime, and the claims with which an issuer restricts a token there.

use std::ops::RangeInclusive;
use std::time::Duration;

use serde_json::Value;
use symbolon_client::logins::LoginRole;

use super::failure::Failure;
use crate::base::fields::integer;

/// The lifetimes that STS knows, in seconds.
pub(crate) const DURATIONS_S: RangeInclusive<u64> = 900..=43_200;
/// STS's default. Every role of AWS allows it, so some clients always ask for it.
const USUAL_DURATION: Duration = Duration::from_secs(3600);
const ROLES_CLAIM: &str = "https://aws.amazon.com/roles";
const DURATION_CLAIM: &str = "https://aws.amazon.com/session_duration";
const NAME_CLAIM: &str = "https://aws.amazon.com/role_session_name";

/// What `AssumeRoleWithWebIdentity` asks for.
pub(crate) struct WebIdentity<'a> {
    pub(crate) role_arn: &'a str,
    pub(crate) session_name: Option<&'a str>,
    pub(crate) duration: Option<Duration>,
}

impl WebIdentity<'_> {
    /// Checks the request against a role and a verified token, and returns the session's lifetime.
    pub(super) fn lifetime(&self, role: &LoginRole, claims: &Value) -> Result<Duration, Failure> {
        if claims.get(ROLES_CLAIM).is_some_and(|roles| !self.is_among(roles)) {
            return Err(Failure::Refused(format!("the token's claim `{ROLES_CLAIM}` does not have this `RoleArn`")));
        }
        if claims.get(NAME_CLAIM).zip(self.session_name).is_some_and(|(claimed, asked)| claimed != asked) {
            return Err(Failure::Invalid(format!("`RoleSessionName` differs from the token's claim `{NAME_CLAIM}`")));
        }
        let max_ttl = Duration::from_millis(role.max_ttl_ms);
        let lifetime = match self.duration {
            None => USUAL_DURATION.min(Duration::from_millis(role.ttl_ms)),
            Some(asked) if asked <= max_ttl.max(USUAL_DURATION) => asked.min(max_ttl),
            Some(_) => {
                let limit = max_ttl.as_secs();
                return Err(Failure::Invalid(format!("`DurationSeconds` exceeds the login role's {limit} seconds")));
            }
        };
        let Some(claimed) = claims.get(DURATION_CLAIM) else { return Ok(lifetime) };
        match integer(claimed).and_then(|seconds| u64::try_from(seconds).ok()) {
            Some(seconds) if DURATIONS_S.contains(&seconds) => Ok(lifetime.min(Duration::from_secs(seconds))),
            _ => Err(Failure::Refused(format!("the token has no valid claim `{DURATION_CLAIM}`"))),
        }
    }

    /// Whether the requested role is among `roles`, which is a list or a text with semicolons.
    fn is_among(&self, roles: &Value) -> bool {
        match roles {
            Value::String(text) => text.split(';').any(|arn| arn.trim() == self.role_arn),
            Value::Array(items) => items.iter().any(|arn| arn == self.role_arn),
            _ => false,
        }
    }
}
