//! Renewals. As in Vault, a token that has logged in is renewed under its role's present settings.

use std::time::Duration;

use symbolon_client::delegation::{Delegate, LoggedIn, Record, RecordId, TokenKind};
use symbolon_client::logins::Session;
use symbolon_client::now_ms;

use super::terms::{Terms, own_login};
use crate::api::vault::call::Call;
use crate::api::vault::error::{Error, Result, bad};
use crate::api::vault::reply::Reply;
use crate::auth::delegator::Delegator;
use crate::auth::methods::lifetime::{Lifetime, capped};
use crate::auth::methods::settings::{LONGEST_S, TokenSettings, parse};

/// The cluster's clock sets the end of a token, and the agent's gives the time that is left.
const CLOCK_MARGIN_S: u64 = 5;
const NOT_SHORTENED: &str =
    "a renewal does not shorten a token's life: revoke it, or use a child token with that `ttl`";

/// One renewal of a session.
pub(super) struct Renewal {
    /// How long the session may last from now on.
    pub(super) ttl: Duration,
    /// What the call and the token's role ask for.
    lifetime: Lifetime,
    /// The call's parameter.
    increment_s: Option<u64>,
    /// How long the role's limit lets the session last from now on.
    left: Duration,
}

impl Renewal {
    pub(super) async fn of(
        call: &Call<'_>,
        session: &Session,
        delegated: Option<(&Delegator, &Delegate)>,
    ) -> Result<Self> {
        let increment_s = call.fields.duration("increment")?.map(|increment| increment.as_secs());
        let first_s = session.ttl_ms.div_ceil(1_000);
        let mut lifetime = Lifetime { ttl_s: first_s, ..Lifetime::default() };
        let mut left = Duration::MAX;
        if let Some((delegator, delegate)) = delegated {
            match delegate.details.kind {
                TokenKind::Renewable => {}
                TokenKind::Periodic => lifetime.period_s = first_s,
                TokenKind::Fixed | TokenKind::Batch => return bad("lease is not renewable"),
            }
            if let Some(login) = own_login(session, delegate) {
                lifetime = of_role(delegator, session, delegate, login).await?;
                left = time_left(session, &lifetime)?;
            }
        }
        lifetime.ttl_s = increment_s.unwrap_or(lifetime.ttl_s);
        // The cluster takes no less than a second.
        let ttl = Duration::from_secs(lifetime.first_s()).min(left).max(Duration::from_secs(1));
        Ok(Self { ttl, lifetime, increment_s, left })
    }

    /// `session` is as the renewal has left it.
    pub(super) async fn reply(&self, session: &Session, token: &str, owner: Option<&Delegator>) -> Result<Reply> {
        let terms = Terms::of(session, owner).await?;
        Ok(Reply { warnings: self.warnings(terms.ttl.as_secs()), ..terms.grant(token, &session.identity) })
    }

    /// The warnings if the session lasts less long than was asked for, or longer.
    fn warnings(&self, granted_s: u64) -> Vec<String> {
        let Self { lifetime, increment_s, left, .. } = self;
        let is_less_than = |asked_s| granted_s.saturating_add(CLOCK_MARGIN_S) < asked_s;
        if lifetime.is_periodic() {
            // Vault first cuts the period to the limits, and then cuts that to the time that is left.
            let period_s = lifetime.first_s();
            let left_s = if is_less_than(period_s) { granted_s } else { left.as_secs().saturating_add(1) };
            let cuts = [capped("period", lifetime.period_s, period_s), capped("TTL", period_s, left_s)];
            return cuts.into_iter().flatten().collect();
        }
        if is_less_than(lifetime.ttl_s) {
            return Vec::from_iter(capped("TTL", lifetime.ttl_s, granted_s));
        }
        let is_longer = increment_s.is_some_and(|asked_s| granted_s > asked_s.saturating_add(CLOCK_MARGIN_S));
        Vec::from_iter(is_longer.then(|| NOT_SHORTENED.to_owned()))
    }
}

/// What the role under which a session has logged in now gives its tokens.
async fn of_role(delegator: &Delegator, session: &Session, delegate: &Delegate, login: &LoggedIn) -> Result<Lifetime> {
    let ids = [RecordId::Mount(login.mount.clone()), RecordId::Role(login.mount.clone(), login.role.clone())];
    let shown = delegator.seen_by(delegator.backend().client().by_majority()).await?.show(ids.into()).await?;
    let records = Vec::from_iter(shown.records.iter().map(|stored| &stored.record));
    let [Record::Mount(mount), Record::Role(role)] = records.as_slice() else { return Err(Error::invalid_token()) };
    // A token from before state version 5 was granted on these terms, and an upgrade widens nothing.
    if role.policies != delegate.policies && delegator.alias(session.identity, delegate).await?.is_none() {
        return bad("the role's policies have changed, not renewing: log in again");
    }
    let settings: TokenSettings =
        serde_json::from_str(&role.settings).map_err(|_| Error::bad("the role cannot be read"))?;
    Ok(Lifetime::of_role(&settings, &parse(&mount.settings)?))
}

/// How long a role lets a session last from now on, with all renewals.
fn time_left(session: &Session, lifetime: &Lifetime) -> Result<Duration> {
    let Some(limit_s) = lifetime.limit_s() else { return Ok(Duration::from_secs(LONGEST_S)) };
    match session.opened_ms.saturating_add(limit_s * 1_000).saturating_sub(now_ms()) {
        0 => bad("past the max TTL, cannot renew"),
        left_ms => Ok(Duration::from_millis(left_ms)),
    }
}
