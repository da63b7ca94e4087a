//! `sys/config/administration`: whether an owner's policies may grant administration.

use std::collections::BTreeSet;

use serde_json::json;
use symbolon_client::Name;
use symbolon_client::delegation::{self, Collection, Record, RecordId, shown_name};
use symbolon_protocol::error::ErrorCode;

use super::{ATTEMPTS, Administration, enforced};
use crate::api::vault::call::Verb;
use crate::api::vault::error::{Error, Result};
use crate::api::vault::guard::denied;
use crate::api::vault::reply::{Reply, data};
use crate::auth::acl::Policy;
use crate::auth::credentials::Bearer;
use crate::backend::changing;

fn shown(by_policy: bool, gaining: &BTreeSet<Name>) -> Result<Reply> {
    data(json!({"by_policy": by_policy, "policies": BTreeSet::from_iter(gaining.iter().map(shown_name))}))
}

impl Administration<'_> {
    pub(super) async fn consent(&self, bearer: &Bearer) -> Result<Reply> {
        match (self.call.verb, self.call.fields.flag("by_policy")?) {
            (Verb::Read, _) => shown(self.records.administration().await?.is_some(), &self.gaining().await?),
            (Verb::Write, None) => Err(Error::bad("missing by_policy: give true or false")),
            (Verb::Write, Some(true)) if bearer.session.is_some() => Err(denied(
                "only the owner's token from its file can opt in, because the consent would outlast a child token",
            )),
            (Verb::Write, Some(true)) => self.opt_in().await,
            (Verb::Write, Some(false)) => {
                self.require_version_5("administration by policy").await?;
                self.remove(RecordId::Administration).await
            }
            (Verb::List | Verb::Patch | Verb::Delete, _) => Err(Error::unsupported_operation()),
        }
    }

    async fn opt_in(&self) -> Result<Reply> {
        self.require_version_5("administration by policy").await?;
        for _ in 0..ATTEMPTS {
            // The cluster refuses the consent if a policy is changed after this revision.
            let before = self.records.show([RecordId::Administration].into()).await?;
            let gaining = self.gaining().await?;
            let consent = delegation::Administration { gaining: gaining.clone(), revision: before.revision };
            let stored = self.records.put(Record::Administration(consent), before.records.first(), None);
            match changing(Box::pin(stored)).await {
                Err(error) if error.code() == ErrorCode::WrongState && !error.may_take_effect() => {}
                stored => return enforced(&stored?).and_then(|()| shown(true, &gaining)),
            }
        }
        Err(Error::new(503, "the policies keep changing: try again"))
    }

    /// The policies with rules that take administration by policy. One that only a later release can read may have some.
    async fn gaining(&self) -> Result<BTreeSet<Name>> {
        let accessors = self.records.accessors().await?;
        let mounts = Vec::from_iter(accessors.keys().map(Name::as_str));
        let is_plain =
            |text: &str| Policy::parse(text).is_ok_and(|one| one.administrative_patterns(&mounts).is_empty());
        let policies = self.all(Collection::Policies).await?.filter_map(|record| match record {
            Record::Policy(policy) if !is_plain(&policy.text) => Some(policy.name),
            _ => None,
        });
        Ok(policies.collect())
    }
}
