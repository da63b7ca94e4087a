//! `auth/token/create`: a child with all of its parent's rights, or a delegated session with policies.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use symbolon_client::delegation::{NewToken, RecordId, TokenDetails, TokenKind};
use symbolon_client::logins::SessionKey;
use symbolon_client::{Name, millis};

use super::{MAX_TTL, Terms, current};
use crate::api::vault::access::policy_names;
use crate::api::vault::call::Call;
use crate::api::vault::error::{Result, bad};
use crate::api::vault::guard::denied;
use crate::api::vault::namespace::Namespace;
use crate::api::vault::reply::Reply;
use crate::auth::acl;
use crate::auth::credentials::Bearer;
use crate::auth::delegator::Delegator;
use crate::auth::sessions::{Minter, Purpose};
use crate::base::fields::Fields;
use crate::engines::settings::{list, map};

/// The lifetime of a child without policies that asks for none.
const DEFAULT_TTL: Duration = Duration::from_secs(3600);
const SAME_RIGHTS: &str = "a child token has all of its parent's rights; for fewer, log in under a login role, or use the \
                           token of a client with the role `delegator`, and `delegator = true` in the agent's configuration";

/// The lifetimes that a call asks for.
struct Lifetime {
    ttl: Option<Duration>,
    max_ttl: Duration,
    kind: TokenKind,
}

impl Lifetime {
    fn of(fields: &Fields) -> Result<Self> {
        let period = fields.duration("period")?;
        let ttl = period.or(fields.duration("ttl")?.or(fields.duration("lease")?));
        let kind = match (fields.text("type")?.unwrap_or_default(), fields.flag("renewable")?) {
            ("batch", _) => TokenKind::Batch,
            ("" | "service", Some(false)) => TokenKind::Fixed,
            ("" | "service", _) if period.is_some() => TokenKind::Periodic,
            ("" | "service", _) => TokenKind::Renewable,
            _ => return bad("invalid 'token_type' value: `type` is service or batch"),
        };
        Ok(Self { ttl, max_ttl: fields.duration("explicit_max_ttl")?.unwrap_or(MAX_TTL).min(MAX_TTL), kind })
    }

    /// The first lifetime and the longest.
    fn or(&self, default: Duration) -> [Duration; 2] {
        let ttl = self.ttl.unwrap_or(default).min(self.max_ttl);
        [ttl, if matches!(self.kind, TokenKind::Fixed | TokenKind::Batch) { ttl } else { self.max_ttl }]
    }
}

/// A token is refused in a namespace that should confine it further than its parent.
pub(super) async fn create(
    call: &Call<'_>,
    parent: &Bearer,
    namespace: &Namespace<'_>,
    is_orphan: bool,
) -> Result<Reply> {
    if !namespace.is_callers() {
        return bad(
            "a child token would not stay in this namespace, because it has all of its parent's rights: use a credential of \
             the tenant, or create the token without a namespace (Terraform: set `namespace` in the provider block, not VAULT_NAMESPACE)",
        );
    }
    let fields = &call.fields;
    let is_orphan = fields.flag("no_parent")? == Some(true) || is_orphan;
    let Some(delegator) = &parent.minter.delegator else {
        // Not `is_set`, because a policy may be named `0` or `false`.
        let is_empty = |given: &Value| given == "" || given.as_array().is_some_and(Vec::is_empty);
        let has_policies = fields.get("policies").is_some_and(|given| !is_empty(given));
        return match (has_policies, fields.is_set("no_default_policy")) {
            (true, _) => bad(format!("`policies` is not supported: {SAME_RIGHTS}")),
            (_, true) => bad(format!("`no_default_policy` is not supported: {SAME_RIGHTS}")),
            _ => with_all_rights(call, parent, is_orphan).await,
        };
    };
    let mut policies = policy_names(&list(fields, "policies")?)?;
    // An unset variable in a script must not yield a token with all rights.
    if policies.is_empty() && fields.get("policies").is_some_and(|given| !given.as_array().is_some_and(Vec::is_empty)) {
        return bad("the name of a policy is empty");
    }
    let is_root = policies.iter().any(|name| name.as_str() == acl::ROOT);
    let mut default = Name::new(acl::DEFAULT).ok();
    match &parent.delegate {
        None if is_root || policies.is_empty() => {
            fields.flag("no_default_policy")?;
            return with_all_rights(call, parent, is_orphan).await;
        }
        None => {}
        Some(own) if own.details.kind == TokenKind::Batch => return bad("batch tokens cannot create more tokens"),
        Some(_) if is_orphan || fields.is_set("period") => {
            return Err(denied("only an owner's token creates an orphan or a periodic token"));
        }
        Some(own) => {
            default.take_if(|default| !own.policies.contains(default));
            if policies.is_empty() {
                policies.clone_from(&own.policies);
            }
        }
    }
    policies.extend(default);
    if fields.flag("no_default_policy")? == Some(true) {
        policies.retain(|name| name.as_str() != acl::DEFAULT);
    }
    Box::pin(with_policies(call, parent, delegator, policies, is_orphan)).await
}

async fn with_all_rights(call: &Call<'_>, parent: &Bearer, is_orphan: bool) -> Result<Reply> {
    if is_orphan {
        return bad("`no_parent` is not supported: a child token without policies ends with its parent");
    }
    if call.fields.is_set("period") {
        return bad("`period` is not supported: give a token without policies `ttl` and `explicit_max_ttl`");
    }
    let [ttl, max_ttl] = Lifetime::of(&call.fields)?.or(DEFAULT_TTL);
    let (token, identity) = parent.minter.mint(Purpose::Token);
    call.backend.client().open_child_session(SessionKey::of(&identity), ttl, max_ttl).await?;
    let session = current(&call.backend.for_session(identity)).await?;
    let warnings = Vec::from_iter(call.fields.is_set("meta").then(|| "`meta` is not kept".to_owned()));
    Ok(Reply { warnings, ..Terms::of(&session, parent.as_owner().is_some()).grant(&token, &session.identity) })
}

/// As Vault spells it.
fn display_name(given: &str) -> String {
    let name = format!("token-{given}").replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    name.strip_suffix('-').unwrap_or(&name).to_owned()
}

async fn with_policies(
    call: &Call<'_>,
    parent: &Bearer,
    delegator: &Arc<Delegator>,
    policies: BTreeSet<Name>,
    is_orphan: bool,
) -> Result<Reply> {
    let lifetime = Lifetime::of(&call.fields)?;
    let [ttl, max_ttl] = lifetime.or(MAX_TTL);
    let name = call.fields.text("display_name")?.filter(|name| !name.is_empty());
    let mut details = TokenDetails::default();
    details.kind = lifetime.kind;
    details.is_orphan = is_orphan;
    details.display_name = display_name(name.unwrap_or_default());
    details.metadata = map(&call.fields, "meta")?;
    let minter = if is_orphan { Minter::of_orphans(delegator) } else { Arc::clone(&parent.minter) };
    let (text, identity) = minter.mint(Purpose::Delegated);
    let token = NewToken {
        identity: SessionKey::of(&identity),
        subject: name.unwrap_or("token").to_owned(),
        ttl_ms: millis(ttl),
        max_ttl_ms: millis(max_ttl),
        details,
    };
    delegator.seen_by(call.backend.patient_client()).await?.create_token(policies.clone(), is_orphan, token).await?;
    let session = current(&call.backend.for_session(identity)).await?;
    let warnings = missing_policies(delegator, policies).await.unwrap_or_default();
    Ok(Reply { warnings, ..Terms::of(&session, false).grant(&text, &session.identity) })
}

/// Vault's warning for each policy that does not exist.
async fn missing_policies(delegator: &Delegator, mut names: BTreeSet<Name>) -> Result<Vec<String>> {
    let shown = delegator.own().await?.show(names.iter().cloned().map(RecordId::Policy).collect()).await?;
    let is_stored =
        |name: &Name| shown.records.iter().any(|stored| stored.record.id() == RecordId::Policy(name.clone()));
    names.retain(|name| name.as_str() != acl::DEFAULT && !is_stored(name));
    Ok(names.iter().map(|name| format!("Policy \"{name}\" does not exist")).collect())
}
