//! What an owner's token administers: ACL policies, auth mounts, their roles and secret ids (`docs/vault-access.md`).
//!
//! No policy grants these calls. The cluster refuses them to a delegated session too.

mod auth_mounts;
mod policies;
mod roles;
mod secret_ids;

use std::collections::BTreeSet;
use std::sync::Arc;

use symbolon_client::delegation::{Collection, Delegations, Record, RecordId, Stored};
use symbolon_client::{AccessChange, Name};
use symbolon_files::escape::excerpt;
use symbolon_protocol::error::ErrorCode;

use super::admission::Admission;
use super::call::Call;
use super::error::{Error, Result, bad};
use super::guard::denied;
use super::namespace::Namespace;
use super::reply::{Reply, no_content};
use crate::auth::credentials::Bearer;
use crate::auth::delegator::Delegator;
use crate::backend::changing;

/// How often a write starts over because another has changed the record.
const ATTEMPTS: usize = 8;
const NO_OWNER: &str = "unsupported path: policies and auth methods take the token of a client that has the role \
                        `delegator`, and `delegator = true` in the agent's configuration";

/// Whether a path below a namespace is one of these.
pub(super) fn is_served(own: &[&str]) -> bool {
    match own {
        ["sys", "policy" | "policies" | "auth", ..] | ["sys", "mounts", "auth", _, ..] => true,
        ["auth", mount, ..] => *mount != "token",
        _ => false,
    }
}

/// The owner whose own token a caller has.
pub(super) fn owner(bearer: &Bearer) -> Result<&Arc<Delegator>> {
    bearer.as_owner().ok_or_else(|| match bearer.delegate {
        Some(_) => {
            denied("only an owner's token administers policies, auth methods and accessors; no policy grants that")
        }
        None => Error::new(404, NO_OWNER),
    })
}

/// A call of an owner.
struct Administration<'a> {
    call: &'a Call<'a>,
    delegator: &'a Delegator,
    records: &'a Delegations,
}

pub(super) async fn dispatch(
    call: &Call<'_>,
    bearer: &Bearer,
    namespace: &Namespace<'_>,
    own: &[&str],
) -> Result<Reply> {
    let delegator = owner(bearer)?;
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
    let admission = Admission::new(call, &path)?;
    let this = Administration { call: &admission.call, delegator, records };
    let reply = match (path.as_slice(), &mount) {
        (["sys", "policies", "acl", name @ ..], _) => this.policy(name, "policy").await,
        (["sys", "policy", name @ ..], _) => this.policy(name, "rules").await,
        (["sys", "auth", path @ ..], _) => this.auth_mount(path).await,
        ([_, _, "config"], Some(mount)) => this.method_config(mount).await,
        ([_, _, "role", rest @ ..], Some(mount)) => this.role(mount, rest).await,
        _ => super::error::unsupported_path(),
    };
    Ok(admission.finish(reply?))
}

/// Fails if a holder may not know a change yet.
pub(super) fn enforced(change: &AccessChange) -> Result<()> {
    Ok(crate::backend::enforced(change.enforcement.as_ref())?)
}

/// The name of a policy or role. Vault ignores its case.
fn named(what: &str, text: &str) -> Result<Name> {
    Name::new(&text.trim().to_ascii_lowercase()).or_else(|_| {
        bad(format!(
            "{:?} cannot name a {what}: use up to 64 of a-z 0-9 . _ - and start with a letter or digit",
            excerpt(text)
        ))
    })
}

pub(super) fn policy_names(texts: &[String]) -> Result<BTreeSet<Name>> {
    texts.iter().map(|text| named("policy", text)).collect()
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
            let record = change(before.map(|stored| &stored.record))?;
            match changing(Box::pin(self.records.put(record, before, parent))).await {
                Err(error) if error.code() == ErrorCode::WrongState && !error.may_take_effect() => {}
                Err(error) if error.code() == ErrorCode::AlreadyExists => return bad(error.message()),
                stored => return enforced(&stored?).and_then(|()| no_content()),
            }
        }
        Err(Error::new(503, format!("{id} keeps changing: try again")))
    }

    async fn remove(&self, id: RecordId) -> Result<Reply> {
        match changing(Box::pin(self.records.remove(id))).await {
            Err(error) if error.code() == ErrorCode::NotFound => no_content(),
            removed => enforced(&removed?).and_then(|()| no_content()),
        }
    }

    async fn all(&self, collection: Collection) -> Result<impl Iterator<Item = Record> + use<>> {
        Ok(self.records.list(&collection).await?.into_iter().map(|Stored { record, .. }| record))
    }
}
