//! What an owner administers: ACL policies, external groups, auth mounts, their roles and secret ids
//! (`docs/vault-access.md`).
//!
//! Its policies grant these calls only with its [`consent`]. The cluster refuses the changes of a delegated session
//! without that too.

mod auth_mounts;
mod consent;
mod group_aliases;
mod groups;
mod policies;
mod role_fields;
mod roles;
mod secret_ids;

use std::collections::BTreeSet;
use std::sync::Arc;

use symbolon_client::delegation::{Collection, Delegations, Record, RecordId, Stored, folded_name, stored_name};
use symbolon_client::{AccessChange, Name};
use symbolon_files::escape::excerpt;
use symbolon_protocol::error::ErrorCode;

use super::admission::Admission;
use super::call::{Call, Verb};
use super::error::{Error, Result, bad};
use super::guard::{denied, lacks};
use super::namespace::Namespace;
use super::reply::{Reply, no_content};
use crate::auth::credentials::Bearer;
use crate::auth::delegator::Delegator;
use crate::auth::methods::entity;
use crate::backend::{Writes, changing};

/// How often a write starts over because another has changed the record.
const ATTEMPTS: usize = 8;
const NO_OWNER: &str = "unsupported path: policies and auth methods take the token of a client that has the role \
                        `delegator`, and `delegator = true` in the agent's configuration";
pub(super) const OPT_IN: &str =
    "policies grant that only after the owner's `vault write sys/config/administration by_policy=true`";
pub(super) const CONSENT: [&str; 3] = ["sys", "config", "administration"];

/// Whether a path below a namespace is one of these.
pub(super) fn is_served(own: &[&str]) -> bool {
    match own {
        ["sys", "policy" | "policies" | "auth", ..] | ["sys", "mounts", "auth", _, ..] => true,
        ["identity", "group" | "group-alias", ..] | ["identity", "lookup", "group"] => true,
        ["auth", mount, ..] => *mount != "token",
        _ => own == CONSENT,
    }
}

/// The owner whose records and tokens a caller may administer. A delegated caller is also bound by its policies.
pub(super) async fn administered(bearer: &Bearer) -> Result<&Arc<Delegator>> {
    let owner = bearer.minter.delegator.as_ref().ok_or_else(|| Error::new(404, NO_OWNER))?;
    if bearer.delegate.is_some() && !owner.is_administered_by_policy().await? {
        return Err(denied(&format!(
            "only an owner's token administers policies, auth methods, groups and accessors; {OPT_IN}"
        )));
    }
    Ok(owner)
}

/// A call of an owner, or one that its policies allow.
#[derive(Clone, Copy)]
struct Administration<'a> {
    call: &'a Call<'a>,
    delegator: &'a Delegator,
    /// As the caller's session sees and changes them, so that the cluster records its subject.
    records: &'a Delegations,
    /// Whether the record that it writes may be new, or may exist.
    writes: Writes,
}

pub(super) async fn dispatch(
    call: &Call<'_>,
    bearer: &Bearer,
    namespace: &Namespace<'_>,
    own: &[&str],
) -> Result<Reply> {
    if own == CONSENT && bearer.delegate.is_some() {
        return Err(denied("only an owner's token decides whether policies grant administration"));
    }
    let delegator = administered(bearer).await?;
    if !namespace.is_callers() {
        return bad("an owner's policies and auth methods are those of its own namespace: use an owner in that tenant");
    }
    let records = &delegator.seen_by(call.backend.patient_client()).await?;
    let mut mount = None;
    // As the tables have it.
    let path = match own {
        ["sys", "mounts", rest @ ..] => [&["sys"], rest].concat(),
        ["auth", rest @ ..] => {
            let (found, rest) = auth_mounts::holding(records, rest).await?;
            [&["auth", mount.insert(found).record.method.name()], rest].concat()
        }
        _ => own.to_vec(),
    };
    let writes = if call.permit.is_some() { complete_decision(call, own, &path)? } else { Writes::Both };
    let admission = Admission::new(call, &path)?;
    let this = Administration { call: &admission.call, delegator, records, writes };
    let reply = match (path.as_slice(), &mount) {
        (["sys", "config", "administration"], _) => Box::pin(this.consent(bearer)).await,
        (["sys", "policies", "acl", name @ ..], _) => this.policy(name, "policy").await,
        (["sys", "policy", name @ ..], _) => this.policy(name, "rules").await,
        (["sys", "auth", path @ ..], _) => this.auth_mount(path).await,
        (["identity", rest @ ..], _) => Box::pin(this.identity(rest)).await,
        ([_, _, "config"], Some(mount)) => this.method_config(mount).await,
        ([_, "approle", "role", role, last], Some(mount)) if let Some(field) = role_fields::field_at(last) => {
            this.role_field(mount, role, field).await
        }
        ([_, _, "role", rest @ ..], Some(mount)) => this.role(mount, rest).await,
        _ => super::error::unsupported_path(),
    };
    Ok(admission.finish(reply?))
}

/// Completes the decision for a delegated call, whose `path` is as the tables have it. Returns what it may write.
fn complete_decision(call: &Call<'_>, own: &[&str], path: &[&str]) -> Result<Writes> {
    match (call.verb, own, path) {
        (Verb::Read, ["sys", "policies", "acl"], _) => Err(Error::unsupported_operation()),
        (Verb::Write, ["sys", "mounts", "auth", _, .., "tune"], _) => Ok(Writes::Both),
        // Vault lacks these calls, which would do without the `sudo` that `sys/auth` takes.
        (Verb::Write | Verb::Delete, ["sys", "mounts", ..], _) => {
            bad("an auth method is enabled and disabled at sys/auth")
        }
        // Only here does Vault ask whether something exists.
        (Verb::Write, _, ["auth", _, "role", _]) => Ok(call.writes()),
        _ if call.writes() == Writes::OnlyCreate => Err(lacks("update", own)),
        _ => Ok(Writes::Both),
    }
}

/// The path with the name of its policy, role or group as that is stored, if the call spells it otherwise.
pub(super) fn usual_spelling(own: &[&str]) -> Option<String> {
    let name_at = match own {
        ["sys", "policy", ..] => 2,
        ["sys", "policies", "acl", ..] | ["identity", "group", "name", ..] => 3,
        ["auth", ..] => own.iter().skip(2).position(|segment| *segment == "role")? + 3,
        _ => return None,
    };
    let (start, name) = own.split_at_checked(name_at)?;
    let usual = format!("{}/{}", start.join("/"), folded_name(name.join("/").trim()));
    (!name.is_empty() && usual != own.join("/")).then_some(usual)
}

/// Fails if a holder may not know a change yet.
pub(super) fn enforced(change: &AccessChange) -> Result<()> {
    Ok(crate::backend::enforced(change.enforcement.as_ref())?)
}

/// The name of a policy. Vault ignores its case.
fn policy_name(text: &str) -> Result<Name> {
    stored_name(text).ok_or_else(|| {
        let rule = "use 1 to 64 bytes without control characters; a byte outside a-z 0-9 . _ - / counts as three";
        Error::bad(format!("{:?} cannot name a policy: {rule}", excerpt(text)))
    })
}

/// The name of a role. Vault ignores its case.
fn role_name(text: &str) -> Result<Name> {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let is_plain = text.starts_with(is_word) && text.chars().all(|c| is_word(c) || matches!(c, '.' | '-'));
    stored_name(text).filter(|_| is_plain).ok_or_else(|| {
        let rule = "use up to 64 characters from a-z 0-9 . _ - and start with a letter, a digit or `_`; \
                    a leading `_` counts as three";
        Error::bad(format!("{:?} cannot name a role: {rule}", excerpt(text)))
    })
}

pub(super) fn policy_names(texts: &[String]) -> Result<BTreeSet<Name>> {
    texts.iter().map(|text| policy_name(text)).collect()
}

impl Administration<'_> {
    /// Stores what `change` makes of a record, if there is one.
    async fn update(
        &self,
        id: &RecordId,
        mut change: impl FnMut(Option<&Record>) -> Result<Record> + Send,
    ) -> Result<Reply> {
        for _ in 0..ATTEMPTS {
            let found = self.records.show(id.parent().into_iter().chain([id.clone()]).collect()).await?.records;
            let before = found.iter().find(|stored| stored.record.id() == *id);
            let parent = found.iter().find(|stored| stored.record.id() != *id);
            self.writes.check(before.is_some())?;
            let record = change(before.map(|stored| &stored.record))?;
            record.check().map_err(|refusal| Error::bad(refusal.message))?;
            match changing(Box::pin(self.records.put(record, before, parent))).await {
                Err(error) if error.code() == ErrorCode::WrongState && !error.may_take_effect() => {}
                Err(error) if error.code() == ErrorCode::AlreadyExists => return bad(error.message()),
                stored => return enforced(&stored?).and_then(|()| no_content()),
            }
        }
        Err(Error::new(503, format!("{id} keeps changing: try again")))
    }

    async fn remove(&self, id: RecordId) -> Result<Reply> {
        self.try_remove(id).await?.map_or_else(no_content, Ok)
    }

    /// `None` if there is no such record.
    async fn try_remove(&self, id: RecordId) -> Result<Option<Reply>> {
        match changing(Box::pin(self.records.remove(id))).await {
            Err(error) if error.code() == ErrorCode::NotFound => Ok(None),
            removed => enforced(&removed?).and_then(|()| no_content()).map(Some),
        }
    }

    /// Refuses a feature that came with state version 5 in a cluster before that.
    async fn require_version_5(&self, feature: &str) -> Result<()> {
        if entity::is_supported(self.delegator).await? {
            return Ok(());
        }
        bad(format!("{feature} needs state version 5: run `symbolon cluster upgrade --to 5`"))
    }

    async fn all(&self, collection: Collection) -> Result<impl Iterator<Item = Record> + use<>> {
        Ok(self.records.list(&collection).await?.into_iter().map(|Stored { record, .. }| record))
    }
}
