//! Auth mounts, their configuration and their roles.

use std::cell::Cell;

use serde_json::{Value, json};
use symbolon_protocol::limits::SESSION_MS;

use super::api::{Called, Fields, Server};
use super::identity::Restrictions;
use super::mover::Mover;
use super::policies::Carried;
use super::report::{AUTH_MOUNT, Cause, Fault, Outcome, ROLE};
use super::settings::{Record, Schema, has, only, text, texts};
use crate::cli::common::names::counted;
use crate::cli::common::out::Done;

const TUNING: Schema = Schema {
    copied: &["description default_lease_ttl max_lease_ttl listing_visibility"],
    dropped: "force_no_cache audit_non_hmac_request_keys audit_non_hmac_response_keys passthrough_request_headers \
              allowed_response_headers allowed_managed_keys identity_token_key plugin_version external_entropy_access \
              trim_request_trailing_slashes",
    fixed: &[("token_type", r#""default-service""#)],
};

const TOKEN: &str = "token_ttl token_max_ttl token_explicit_max_ttl token_period token_type token_policies \
                     token_no_default_policy token_bound_cidrs";

struct Method {
    config: Option<Schema>,
    role: Schema,
}

const APP_ROLE: Method = Method {
    config: None,
    role: Schema {
        copied: &[TOKEN, "role_id secret_id_bound_cidrs secret_id_num_uses secret_id_ttl"],
        dropped: "alias_metadata",
        fixed: &[("bind_secret_id", "true")],
    },
};

const KUBERNETES: Method = Method {
    config: Some(Schema {
        copied: &["kubernetes_host kubernetes_ca_cert issuer disable_iss_validation disable_local_ca_jwt"],
        dropped: "token_reviewer_jwt_set use_annotations_as_alias_metadata",
        fixed: &[],
    }),
    role: Schema {
        copied: &[TOKEN, "bound_service_account_names bound_service_account_namespaces audience alias_name_source"],
        dropped: "alias_metadata",
        fixed: &[],
    },
};

const JWT: Method = Method {
    config: Some(Schema {
        copied: &[
            "oidc_discovery_url oidc_discovery_ca_pem oidc_client_id jwks_url jwks_ca_pem jwt_validation_pubkeys \
                   jwt_supported_algs bound_issuer default_role namespace_in_state",
        ],
        dropped: "",
        fixed: &[("oidc_response_mode", r#""query""#), ("oidc_response_types", r#"["code"]"#)],
    }),
    role: Schema {
        copied: &[
            TOKEN,
            "role_type bound_audiences bound_subject bound_claims bound_claims_type user_claim user_claim_json_pointer \
             groups_claim claim_mappings oidc_scopes allowed_redirect_uris clock_skew_leeway expiration_leeway \
             not_before_leeway",
        ],
        dropped: "alias_metadata verbose_oidc_logging",
        fixed: &[],
    },
};

struct Mount {
    path: String,
    /// As the source lists it.
    fields: Fields,
    method: &'static Method,
}

pub(super) async fn carry(mover: &Mover<'_>, policies: &Carried) -> Done {
    let listed = mover.attempt(AUTH_MOUNT, "*", async || mover.source.mounts("sys/auth").await).await?;
    let mut mounts = Vec::new();
    for (path, fields) in listed.into_iter().flatten() {
        let method = match text(&fields, "type") {
            "approle" => &APP_ROLE,
            "kubernetes" => &KUBERNETES,
            "jwt" | "oidc" => &JWT,
            "token" | "ns_token" => continue,
            other => {
                mover.leave(AUTH_MOUNT, &path, Cause::Unsupported, format!("the agent has no method {other}"));
                continue;
            }
        };
        mounts.push(Mount { path, fields, method });
    }
    let restrictions = if mounts.is_empty() { Restrictions::default() } else { Restrictions::read(mover).await? };
    let mounts = Vec::from_iter(&mounts);
    let roles = mover.each(Some("auth mounts"), &mounts, async |mount| {
        let is_carried = mover.carry(AUTH_MOUNT, &mount.path, async || mount.carry(mover).await).await?;
        let list = async || mover.source.list(&format!("auth/{}/role", mount.path)).await;
        let names = mover.attempt(ROLE, &format!("{}/*", mount.path), list).await?;
        Ok(Vec::from_iter(names.into_iter().flatten().map(|name| (*mount, is_carried, name))))
    });
    let roles = roles.await?.concat();
    let carried = mover.each(Some("roles"), &roles, async |(mount, is_carried, name)| {
        let is_new = Cell::new(false);
        let carry = async || {
            if !*is_carried {
                return Err(Fault::new(Cause::Held, "its mount is left behind"));
            }
            restrictions.check(&mount.fields)?;
            mount.carry_role(mover, policies, name, &is_new).await
        };
        let step = async || match carry().await {
            Err(fault) if fault.cause == Cause::Held && mover.target.read(&mount.role_path(name)).await?.is_some() => {
                Err(Fault::new(
                    Cause::Differs,
                    format!("{}, yet the target has the role, and admits logins", fault.reason),
                ))
            }
            outcome => outcome,
        };
        mover.carry(ROLE, &format!("{}/{name}", mount.path), step).await?;
        mount.list_secret_ids(mover, name).await
    });
    carried.await.map(drop)
}

/// The lifetimes in force may be the server's. Only those that are the agent's defaults too can be left unset.
fn settle_lifetimes(tuning: &mut Fields) {
    let longest = SESSION_MS / 1_000;
    let seconds = |name: &str| tuning.get(name).and_then(Value::as_u64).filter(|given| *given != longest).unwrap_or(0);
    let max = seconds("max_lease_ttl");
    let default = if max == 0 { seconds("default_lease_ttl") } else { seconds("default_lease_ttl").min(max) };
    tuning.extend([("default_lease_ttl".to_owned(), default.into()), ("max_lease_ttl".to_owned(), max.into())]);
}

impl Mount {
    fn is_app_role(&self) -> bool {
        text(&self.fields, "type") == "approle"
    }

    async fn carry(&self, mover: &Mover<'_>) -> Called<Outcome> {
        // Unlike `sys/auth/PATH/tune`, this takes no `sudo`.
        let tune = format!("sys/mounts/auth/{}/tune", self.path);
        let mut tuning = TUNING.select(&mover.source.existing(&tune).await?)?;
        settle_lifetimes(&mut tuning);
        let read = async || Called::Ok(mover.target.mounts("sys/auth").await?.remove(&self.path));
        let record = Record { kind: AUTH_MOUNT, name: &self.path, path: &tune, wanted: &tuning };
        let mut outcome = Outcome::Unchanged;
        let mut present = read().await?;
        if present.is_none() {
            outcome = Outcome::Copied;
            if !mover.args.dry_run {
                let mut body = only(&self.fields, "type description local seal_wrap");
                body.insert("config".to_owned(), lifetimes_as_text(&tuning).into());
                mover
                    .write(AUTH_MOUNT, &self.path, &format!("sys/auth/{}", self.path), json!(body).to_string())
                    .await?;
                present = read().await?;
            }
        }
        if present.as_ref().is_some_and(|present| text(present, "type") != text(&self.fields, "type")) {
            return Err(Fault::new(Cause::Differs, "the target has another method at this path"));
        }
        Ok(outcome.max(record.converge(mover, present.as_ref(), false, read).await?).max(self.configure(mover).await?))
    }

    async fn configure(&self, mover: &Mover<'_>) -> Called<Outcome> {
        let Some(schema) = &self.method.config else { return Ok(Outcome::Unchanged) };
        let path = format!("auth/{}/config", self.path);
        let read = async || mover.target.read(&path).await;
        let present = read().await?;
        let Some(config) = mover.source.read(&path).await? else {
            return present.map_or(Ok(Outcome::Unchanged), |_| {
                Err(Fault::new(Cause::Differs, "only the target has configured it"))
            });
        };
        let record = Record { kind: AUTH_MOUNT, name: &self.path, path: &path, wanted: &schema.select(&config)? };
        let outcome = record.converge(mover, present.as_ref(), false, read).await?;
        let has_reviewer = |config: &Fields| has(config, "token_reviewer_jwt_set");
        if has_reviewer(&config) && !read().await?.is_some_and(|present| has_reviewer(&present)) {
            let reason = "Vault does not give out `token_reviewer_jwt`: it belongs in the agent's [[client.issuer]]";
            mover.leave(AUTH_MOUNT, &self.path, Cause::Partial, reason);
        }
        Ok(outcome)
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

/// The `config` of a new mount, where Vault takes only strings.
fn lifetimes_as_text(tuning: &Fields) -> Fields {
    let mut config = only(tuning, "default_lease_ttl max_lease_ttl listing_visibility");
    config.values_mut().filter(|value| value.is_number()).for_each(|seconds| *seconds = format!("{seconds}s").into());
    config
}
