//! `auth/token/create`: a child with all of its parent's rights, or a delegated session with policies.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use symbolon_client::delegation::{Delegate, NewToken, RecordId, TokenDetails, TokenEnd, TokenKind, shown_name};
use symbolon_client::logins::{Session, SessionKey};
use symbolon_client::{Name, millis};

use super::{Terms, current};
use crate::api::vault::access::{OPT_IN, policy_names};
use crate::api::vault::call::Call;
use crate::api::vault::error::{Result, bad};
use crate::api::vault::guard::denied;
use crate::api::vault::namespace::Namespace;
use crate::api::vault::reply::Reply;
use crate::auth::acl::{self, Capability};
use crate::auth::credentials::Bearer;
use crate::auth::delegator::Delegator;
use crate::auth::methods::entity;
use crate::auth::methods::lifetime::{Lifetime, capped};
use crate::auth::methods::settings::LONGEST_S;
use crate::auth::sessions::{Minter, Purpose};
use crate::base::fields::Fields;
use crate::engines::settings::{list, map};

/// The lifetime of a child without policies that asks for none.
const DEFAULT_TTL_S: u64 = 3600;
const NO_SUBSET: &str = "child policies must be subset of parent";
const ENDS_WITH_PARENT: &str = "this periodic token ends with its parent's max TTL; an orphan has no end";
const SAME_RIGHTS: &str = "a child token has all of its parent's rights; for fewer, log in under a login role, or use the \
                           token of a client with the role `delegator`, and `delegator = true` in the agent's configuration";

/// The kind of token and the lifetimes that a call asks for.
struct Asked {
    kind: TokenKind,
    lifetime: Lifetime,
}

impl Asked {
    fn of(fields: &Fields) -> Result<Self> {
        let seconds = |name| fields.duration(name).map(|given| given.map(|duration| duration.as_secs()));
        let lifetime = Lifetime {
            ttl_s: seconds("ttl")?.or(seconds("lease")?).unwrap_or(0),
            period_s: seconds("period")?.unwrap_or(0),
            explicit_max_ttl_s: seconds("explicit_max_ttl")?.unwrap_or(0),
            ..Lifetime::default()
        };
        let kind = match (fields.text("type")?.unwrap_or_default(), fields.flag("renewable")?) {
            ("batch", _) if lifetime.is_periodic() => return bad("batch tokens cannot have \"period\" set"),
            ("batch", _) => TokenKind::Batch,
            ("" | "service", Some(false)) => TokenKind::Fixed,
            ("" | "service", _) if lifetime.is_periodic() => TokenKind::Periodic,
            ("" | "service", _) => TokenKind::Renewable,
            _ => return bad("invalid 'token_type' value: `type` must be service or batch"),
        };
        Ok(Self { kind, lifetime })
    }

    /// The first lifetime, which is `default_s` unless the call gives one, and the longest.
    fn durations(&self, default_s: u64) -> [Duration; 2] {
        let first_s = self.lifetime.first_s().min(if self.lifetime.asked_s() > 0 { LONGEST_S } else { default_s });
        let longest_s = match self.kind {
            TokenKind::Fixed | TokenKind::Batch => first_s,
            TokenKind::Renewable | TokenKind::Periodic => self.lifetime.limit_s().unwrap_or(LONGEST_S),
        };
        [first_s, longest_s].map(Duration::from_secs)
    }

    /// The warnings if the session that was opened lasts less long.
    fn warnings(&self, session: &Session, end: TokenEnd) -> Vec<String> {
        let early_end = match end {
            _ if self.kind != TokenKind::Periodic => None,
            TokenEnd::Never => session.limit().map(|_| ENDS_WITH_PARENT.to_owned()),
            TokenEnd::AtMaxTtl => self.lifetime.early_end(end),
        };
        let cut = capped(self.lifetime.name(), self.lifetime.asked_s(), session.ttl_ms.div_ceil(1_000));
        cut.into_iter().chain(early_end).collect()
    }
}

/// A token with policies that its parent may create.
struct Child {
    policies: BTreeSet<Name>,
    is_orphan: bool,
    /// Whether it is more than a child with some of a delegated parent's policies.
    takes_administration: bool,
}

/// A token is refused in a namespace that should confine it further than its parent.
pub(super) async fn create(
    call: &Call<'_>,
    parent: &Bearer,
    namespace: &Namespace<'_>,
    endpoint: &str,
) -> Result<Reply> {
    if !namespace.is_callers() {
        return bad(
            "a child token would not stay in this namespace, because it has all of its parent's rights: use a credential of \
             the tenant, or create the token without a namespace (Terraform: set `namespace` in the provider block, not VAULT_NAMESPACE)",
        );
    }
    let fields = &call.fields;
    let is_orphan = fields.flag("no_parent")? == Some(true) || endpoint == "create-orphan";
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
    let policies = policy_names(&list(fields, "policies")?)?;
    // An unset variable in a script must not yield a token with all rights.
    if policies.is_empty() && fields.get("policies").is_some_and(|given| !given.as_array().is_some_and(Vec::is_empty)) {
        return bad("the name of a policy is empty");
    }
    let is_root = policies.iter().any(|name| name.as_str() == acl::ROOT);
    let child = match &parent.delegate {
        None if is_root || policies.is_empty() => {
            fields.flag("no_default_policy")?;
            return with_all_rights(call, parent, is_orphan).await;
        }
        None => Child { policies: with_default(policies, true, fields)?, is_orphan, takes_administration: false },
        Some(_) if is_root => return bad("root tokens may not be created without parent token being root"),
        Some(own) => child_of_delegate(call, delegator, own, endpoint, policies, is_orphan).await?,
    };
    Box::pin(with_policies(call, parent, delegator, child)).await
}

/// Adds the policy `default` if the parent may give it, unless the call asks for a token without it.
fn with_default(mut policies: BTreeSet<Name>, may_give: bool, fields: &Fields) -> Result<BTreeSet<Name>> {
    policies.extend(Name::new(acl::DEFAULT).ok().filter(|_| may_give));
    if fields.flag("no_default_policy")? == Some(true) {
        policies.retain(|name| name.as_str() != acl::DEFAULT);
    }
    Ok(policies)
}

/// Decides as Vault does what a token with policies may create. The cluster checks only that the owner has opted in.
async fn child_of_delegate(
    call: &Call<'_>,
    delegator: &Delegator,
    parent: &Delegate,
    endpoint: &str,
    asked: BTreeSet<Name>,
    is_orphan: bool,
) -> Result<Child> {
    if parent.details.kind == TokenKind::Batch {
        return bad("batch tokens cannot create more tokens");
    }
    let fields = &call.fields;
    let is_periodic = fields.duration("period")?.is_some();
    let path = format!("auth/token/{endpoint}");
    let has_sudo = call.permit.is_some_and(|permit| permit.acl.at(&path).allows(Capability::Sudo));
    let by_policy = (has_sudo || is_orphan || is_periodic) && delegator.is_administered_by_policy().await?;
    let may_give_any = has_sudo && by_policy;
    let has_default = parent.policies.iter().any(|name| name.as_str() == acl::DEFAULT);
    let policies = match asked.is_empty() {
        true => with_default(parent.policies.clone(), has_default, fields)?,
        false => with_default(asked, has_default || may_give_any, fields)?,
    };
    let is_subset = policies.is_subset(&parent.policies);
    let child = Child { policies, is_orphan, takes_administration: is_orphan || is_periodic || !is_subset };
    if may_give_any {
        return Ok(child);
    }
    if !by_policy && (is_orphan || is_periodic) {
        return Err(denied(&format!("only an owner's token creates an orphan or a periodic token; {OPT_IN}")));
    }
    if !is_subset {
        return bad(if has_sudo { format!("{NO_SUBSET}, despite `sudo`: {OPT_IN}") } else { NO_SUBSET.to_owned() });
    }
    if is_periodic {
        return bad("root or sudo privileges required to create periodic token");
    }
    if fields.flag("no_parent")? == Some(true) {
        return bad("root or sudo privileges required to create orphan token");
    }
    Ok(child)
}

async fn with_all_rights(call: &Call<'_>, parent: &Bearer, is_orphan: bool) -> Result<Reply> {
    if is_orphan {
        return bad("`no_parent` is not supported: a child token without policies ends with its parent");
    }
    if call.fields.is_set("period") {
        return bad("`period` is not supported: give a token without policies `ttl` and `explicit_max_ttl`");
    }
    let asked = Asked::of(&call.fields)?;
    let [ttl, max_ttl] = asked.durations(DEFAULT_TTL_S);
    let (token, identity) = parent.minter.mint(Purpose::Token);
    call.backend.client().open_child_session(SessionKey::of(&identity), ttl, max_ttl).await?;
    let session = current(&call.backend.for_session(identity)).await?;
    let mut warnings = asked.warnings(&session, TokenEnd::AtMaxTtl);
    warnings.extend(call.fields.is_set("meta").then(|| "`meta` is not kept".to_owned()));
    let terms = Terms::of(&session, parent.minter.delegator.as_deref()).await?;
    Ok(Reply { warnings, ..terms.grant(&token, &session.identity) })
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
    Child { policies, is_orphan, takes_administration }: Child,
) -> Result<Reply> {
    let asked = Asked::of(&call.fields)?;
    let [ttl, max_ttl] = asked.durations(LONGEST_S);
    let end = match asked.kind {
        TokenKind::Periodic => asked.lifetime.end(entity::is_supported(delegator).await?),
        TokenKind::Renewable | TokenKind::Fixed | TokenKind::Batch => TokenEnd::AtMaxTtl,
    };
    let name = call.fields.text("display_name")?.filter(|name| !name.is_empty());
    let mut details = TokenDetails::default();
    details.kind = asked.kind;
    details.is_orphan = is_orphan;
    details.display_name = display_name(name.unwrap_or_default());
    details.metadata = map(&call.fields, "meta")?;
    let minter = if is_orphan { Minter::of_orphans(delegator) } else { Arc::clone(&parent.minter) };
    // A child has its parent's entity, and so its groups. An orphan has none.
    let is_member = parent.purpose == Purpose::GroupMember && !is_orphan;
    let (text, identity) = minter.mint(if is_member { Purpose::GroupMember } else { Purpose::Delegated });
    let token = NewToken {
        identity: SessionKey::of(&identity),
        subject: name.unwrap_or("token").to_owned(),
        ttl_ms: millis(ttl),
        max_ttl_ms: millis(max_ttl),
        details,
    };
    let records = delegator.seen_by(call.backend.patient_client()).await?;
    if takes_administration || end == TokenEnd::Never {
        records.issue_token(policies.clone(), is_orphan, token, end).await?;
    } else {
        records.create_token(policies.clone(), is_orphan, token).await?;
    }
    let session = current(&call.backend.for_session(identity)).await?;
    let mut warnings = asked.warnings(&session, end);
    warnings.extend(missing_policies(delegator, policies).await.unwrap_or_default());
    Ok(Reply { warnings, ..Terms::of(&session, Some(delegator)).await?.grant(&text, &session.identity) })
}

/// Vault's warning for each policy that does not exist.
pub(in crate::api::vault) async fn missing_policies(
    delegator: &Delegator,
    mut names: BTreeSet<Name>,
) -> Result<Vec<String>> {
    let shown = delegator.own().await?.show(names.iter().cloned().map(RecordId::Policy).collect()).await?;
    let is_stored =
        |name: &Name| shown.records.iter().any(|stored| stored.record.id() == RecordId::Policy(name.clone()));
    names.retain(|name| name.as_str() != acl::DEFAULT && !is_stored(name));
    Ok(names.iter().map(|name| format!("Policy \"{}\" does not exist", shown_name(name))).collect())
}
