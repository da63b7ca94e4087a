//! What Vault says about a token.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use symbolon_client::Name;
use symbolon_client::delegation::{Delegate, LoggedIn, TokenDetails, TokenKind, shown_name};
use symbolon_client::logins::{LoginRole, Owner, Session};
use symbolon_client::now_ms;
use symbolon_protocol::date::rfc3339_ms;
use symbolon_protocol::identity::PublicKey;

use crate::api::vault::error::Result;
use crate::api::vault::reply::Reply;
use crate::auth::acl;
use crate::auth::delegator::Delegator;
use crate::auth::methods::Granted;
use crate::auth::methods::entity::ShownEntity;
use crate::auth::methods::settings::display_prefix;
use crate::base::fields::extend;

pub(crate) struct Terms {
    policies: Vec<String>,
    entity: ShownEntity,
    metadata: Value,
    pub(super) ttl: Duration,
    is_renewable: bool,
    is_orphan: bool,
    is_batch: bool,
}

fn subject_metadata(role: &Name, subject: &str) -> Value {
    json!({"role": role.as_str(), "role_name": role.as_str(), "subject": subject})
}

/// A token that no policy narrows shows one all the same.
fn all_rights(is_owner: bool) -> Vec<String> {
    vec![if is_owner { acl::ROOT } else { acl::DEFAULT }.to_owned()]
}

impl Terms {
    /// A token from a file lasts as long as it is there.
    pub(super) fn of_file(is_owner: bool) -> Self {
        let policies = all_rights(is_owner);
        Self {
            policies,
            entity: ShownEntity::default(),
            metadata: Value::Null,
            ttl: Duration::ZERO,
            is_renewable: false,
            is_orphan: true,
            is_batch: false,
        }
    }

    fn of_delegate<'a>(policies: impl IntoIterator<Item = &'a Name>, details: &TokenDetails, ttl: Duration) -> Self {
        Self {
            policies: BTreeSet::from_iter(policies.into_iter().map(shown_name)).into_iter().collect(),
            entity: ShownEntity::default(),
            metadata: json!(Some(&details.metadata).filter(|metadata| !metadata.is_empty())),
            ttl,
            is_renewable: matches!(details.kind, TokenKind::Renewable | TokenKind::Periodic),
            is_orphan: details.is_orphan,
            is_batch: details.kind == TokenKind::Batch,
        }
    }

    /// The reply to a login at an auth mount.
    pub(crate) fn grant_login(Granted { text, policies, token, entity, warnings }: Granted) -> Reply {
        let terms =
            Self { entity, ..Self::of_delegate(&policies, &token.details, Duration::from_millis(token.ttl_ms)) };
        Reply { warnings, ..terms.grant(&text, &token.identity.public) }
    }

    pub(crate) fn of_login_role(role: &LoginRole, subject: &str, ttl: Duration) -> Self {
        let metadata = subject_metadata(&role.name, subject);
        Self { metadata, ttl, is_renewable: role.ttl_ms < role.max_ttl_ms, ..Self::of_file(false) }
    }

    /// `owner` is the owner for which the session acts, if any.
    pub(super) async fn of(session: &Session, owner: Option<&Delegator>) -> Result<Self> {
        let entity = match owner {
            Some(owner) => Box::pin(ShownEntity::of_session(owner, session)).await?,
            None => ShownEntity::default(),
        };
        Ok(Self { entity, ..Self::without_entity(session, owner.is_some()) })
    }

    fn without_entity(session: &Session, is_owner: bool) -> Self {
        // To the nearest second, and never 0, which means for ever.
        let ttl = Duration::from_secs(((session.ends_ms.saturating_sub(now_ms()) + 500) / 1_000).max(1));
        let is_renewable = session.opened_ms.saturating_add(session.ttl_ms) < session.limit_ms;
        let child = Self { ttl, is_renewable, is_orphan: false, ..Self::of_file(is_owner) };
        match &session.owner {
            Owner::Delegate(delegate) => Self::of_delegate(&delegate.policies, &delegate.details, ttl),
            Owner::Subject { role, subject, .. } => {
                Self { metadata: subject_metadata(role, subject), is_orphan: session.depth == 0, ..child }
            }
            _ => child,
        }
    }

    const fn kind(&self) -> &'static str {
        if self.is_batch { "batch" } else { "service" }
    }

    pub(crate) fn grant(self, token: &str, identity: &PublicKey) -> Reply {
        let of_groups = self.entity.policies.iter().map(shown_name);
        let all = BTreeSet::from_iter(self.policies.iter().cloned().chain(of_groups));
        let mut auth = json!({
            "client_token": token, "accessor": identity.to_string(), "policies": all,
            "token_policies": self.policies, "metadata": self.metadata, "lease_duration": self.ttl.as_secs(),
            "renewable": self.is_renewable, "entity_id": self.entity.id, "token_type": self.kind(), "orphan": self.is_orphan,
            "num_uses": 0, "mfa_requirement": null,
        });
        extend(&mut auth, self.identity_policies());
        Reply { auth, ..Reply::new(Value::Null) }
    }

    /// The field of that name, which Vault leaves out if there are none.
    fn identity_policies(&self) -> Value {
        let names = BTreeSet::from_iter(self.entity.policies.iter().map(shown_name));
        if names.is_empty() { json!({}) } else { json!({"identity_policies": names}) }
    }

    fn shown(&self, token: &str) -> Value {
        json!({
            "accessor": "", "policies": self.policies, "entity_id": self.entity.id, "orphan": self.is_orphan,
            "renewable": self.is_renewable, "num_uses": 0, "id": token, "display_name": "token",
            "path": "auth/token/create", "type": self.kind(), "meta": self.metadata, "ttl": self.ttl.as_secs(),
            "creation_time": 0, "creation_ttl": 0, "explicit_max_ttl": 0, "expire_time": null, "issue_time": rfc3339_ms(0),
        })
    }
}

pub(super) fn look_up_static(identity: &PublicKey, accessor: &str, token: &str, is_owner: bool) -> Value {
    let mut shown = Terms::of_file(is_owner).shown(token);
    extend(&mut shown, json!({"accessor": accessor, "entity_id": identity.to_string()}));
    shown
}

/// The role under which a session itself has logged in.
///
/// A child names its ancestor's role, and so does an orphan that was created. Only the display name tells such an orphan
/// from a login. If it is like a login's, the orphan's renewals are bound by the role as well.
pub(super) fn own_login<'a>(session: &Session, delegate: &'a Delegate) -> Option<&'a LoggedIn> {
    let login = delegate.login.as_ref().filter(|_| session.depth == 0)?;
    let rest = delegate.details.display_name.strip_prefix(&display_prefix(&login.mount))?;
    (rest.is_empty() || rest.starts_with('-')).then_some(login)
}

pub(super) async fn look_up(session: &Session, token: &str, owner: Option<&Delegator>) -> Result<Value> {
    let terms = Terms::of(session, owner).await?;
    let mut shown = terms.shown(token);
    if !terms.entity.policies.is_empty() {
        extend(&mut shown, terms.identity_policies());
        extend(&mut shown, json!({"external_namespace_policies": {}}));
    }
    let of_session = json!({
        "accessor": session.identity.to_string(), "display_name": session.owner.label(),
        "creation_time": session.opened_ms / 1_000, "creation_ttl": session.ttl_ms / 1_000,
        "explicit_max_ttl": session.limit().map_or(0, |limit_ms| limit_ms.saturating_sub(session.opened_ms) / 1_000),
        "expire_time": rfc3339_ms(session.ends_ms), "issue_time": rfc3339_ms(session.opened_ms),
    });
    extend(&mut shown, of_session);
    match &session.owner {
        Owner::Delegate(delegate) => {
            let details = &delegate.details;
            let mut more = json!({"display_name": details.display_name});
            if let Some(login) = own_login(session, delegate) {
                extend(&mut more, json!({"path": format!("auth/{}/login", login.mount)}));
            }
            if details.kind == TokenKind::Periodic {
                extend(&mut more, json!({"period": session.ttl_ms / 1_000}));
            }
            if !details.networks.is_empty() {
                extend(&mut more, json!({"bound_cidrs": details.networks}));
            }
            extend(&mut shown, more);
        }
        Owner::Subject { .. } if session.depth == 0 => extend(&mut shown, json!({"path": "auth/login"})),
        _ => {}
    }
    Ok(shown)
}
