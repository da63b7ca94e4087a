//! The roles of auth mounts. They admit logins, so they come after all that may restrict one.

use std::cell::Cell;

use super::api::{Called, Fields, Server};
use super::auth::Mount;
use super::identity::Restrictions;
use super::mover::Mover;
use super::policies::Carried;
use super::report::{Cause, Fault, Outcome, ROLE};
use super::settings::{Record, has, text, texts};
use crate::cli::common::names::counted;
use crate::cli::common::out::Done;

pub(super) async fn carry(
    mover: &Mover<'_>,
    mounts: &[Mount],
    policies: &Carried,
    restrictions: &Restrictions,
) -> Done {
    let mounts = Vec::from_iter(mounts);
    let roles = mover.each(None, &mounts, async |mount| {
        let list = async || mover.source.list(&format!("auth/{}/role", mount.path)).await;
        let names = mover.attempt(ROLE, &format!("{}/*", mount.path), list).await?;
        Ok(Vec::from_iter(names.into_iter().flatten().map(|name| (*mount, name))))
    });
    let roles = roles.await?.concat();
    let carried = mover.each(Some("roles"), &roles, async |(mount, name)| {
        let is_new = Cell::new(false);
        let carry = async || {
            if !mount.is_carried {
                return Err(Fault::new(Cause::Held, "its mount is left behind"));
            }
            restrictions.check(&mount.fields)?;
            mount.carry_role(mover, policies, name, &is_new).await
        };
        let path = mount.role_path(name);
        let step = async || mover.check_absent(carry().await, &path, "has the role, and admits logins").await;
        mover.carry(ROLE, &format!("{}/{name}", mount.path), step).await?;
        mount.list_secret_ids(mover, name).await
    });
    carried.await.map(drop)
}

impl Mount {
    fn is_app_role(&self) -> bool {
        text(&self.fields, "type") == "approle"
    }

    async fn role(&self, server: &Server, path: &str) -> Called<Option<Fields>> {
        let Some(mut role) = server.read(path).await? else { return Ok(None) };
        if self.is_app_role() {
            role.extend(server.existing::<Fields>(&format!("{path}/role-id")).await?);
        }
        Ok(Some(role))
    }

    fn role_path(&self, name: &str) -> String {
        format!("auth/{}/role/{name}", self.path)
    }

    /// `is_new` remembers over repetitions that the target lacked the role.
    async fn carry_role(
        &self,
        mover: &Mover<'_>,
        policies: &Carried,
        name: &str,
        is_new: &Cell<bool>,
    ) -> Called<Outcome> {
        let path = self.role_path(name);
        let role = self.role(&mover.source, &path).await?;
        let role = role.ok_or_else(|| Fault::new(Cause::Refused, "the source lists it, but does not show it"))?;
        let wanted = self.method.role.select(&role)?;
        let default = (!has(&wanted, "token_no_default_policy")).then_some("default");
        for policy in texts(&wanted, "token_policies").chain(default) {
            policies.check(mover, policy).await?;
        }
        let read = async || self.role(&mover.target, &path).await;
        let present = read().await?;
        is_new.set(is_new.get() || present.is_none());
        let record = Record { kind: ROLE, name: &format!("{}/{name}", self.path), path: &path, wanted: &wanted };
        let outcome = record.converge(mover, present.as_ref(), false, read).await;
        // What the target has made of it may admit more.
        if is_new.get() && outcome.as_ref().is_err_and(|fault| fault.cause == Cause::Differs) {
            mover.target.delete(&path).await?;
        }
        outcome
    }

    async fn list_secret_ids(&self, mover: &Mover<'_>, role: &str) -> Done {
        if self.is_app_role() {
            let name = format!("{}/{role}", self.path);
            let list = async || mover.source.list(&format!("auth/{}/role/{role}/secret-id", self.path)).await;
            if let Some(ids) = mover.attempt("secret_ids", &name, list).await?.filter(|ids| !ids.is_empty()) {
                let reason =
                    format!("{}, of which Vault keeps only hashes: issue new ones", counted(ids.len(), "secret id"));
                mover.leave("secret_ids", &name, Cause::Unsupported, reason);
            }
        }
        Ok(())
    }
}
