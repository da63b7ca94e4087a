//! Auth mounts and their configuration. A mount admits no login until it has a role.

use std::cell::OnceCell;

use serde_json::{Value, json};
use symbolon_protocol::internal::duration::format_as_go;
use symbolon_protocol::limits::SESSION_MS;

use super::api::{Called, Fields};
use super::mover::Mover;
use super::policies::Texts;
use super::report::{AUTH_MOUNT, Cause, Fault, Outcome};
use super::settings::{Record, Schema, has, only, text};
use crate::cli::common::out::Done;

const TUNING: Schema = Schema {
    copied: &["description default_lease_ttl max_lease_ttl listing_visibility"],
    dropped: "force_no_cache audit_non_hmac_request_keys audit_non_hmac_response_keys passthrough_request_headers \
              allowed_response_headers allowed_managed_keys identity_token_key plugin_version external_entropy_access \
              trim_request_trailing_slashes user_lockout_disable",
    fixed: &[("token_type", r#""default-service""#)],
};

const TOKEN: &str = "token_ttl token_max_ttl token_explicit_max_ttl token_period token_type token_policies \
                     token_no_default_policy token_bound_cidrs";

pub(super) struct Method {
    config: Option<Schema>,
    pub(super) role: Schema,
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

pub(super) struct Mount {
    pub(super) path: String,
    /// As the source lists it.
    pub(super) fields: Fields,
    pub(super) method: &'static Method,
    /// Whether the target has it with its tuning and configuration.
    pub(super) is_carried: bool,
    /// Set once the target has the same method at this path.
    new_accessor: OnceCell<String>,
}

/// Returns the mounts whose methods the agent has.
pub(super) async fn carry(mover: &Mover<'_>, policies: &Texts) -> Done<Vec<Mount>> {
    let listed = mover.attempt(AUTH_MOUNT, "*", async || mover.source.mounts("sys/auth").await).await?;
    let mut mounts = Vec::new();
    for (path, fields) in listed.into_iter().flatten() {
        let method = match text(&fields, "type") {
            "approle" => &APP_ROLE,
            "kubernetes" => &KUBERNETES,
            "jwt" | "oidc" => &JWT,
            "token" | "ns_token" => {
                mover.attempt(AUTH_MOUNT, &path, async || check_token_lifetimes(mover).await).await?;
                continue;
            }
            other => {
                mover.leave(AUTH_MOUNT, &path, Cause::Unsupported, format!("the agent has no method {other}"));
                continue;
            }
        };
        mounts.push(Mount { path, fields, method, is_carried: false, new_accessor: OnceCell::new() });
    }
    let carried = mover.each(Some("auth mounts"), &mounts, async |mount| {
        let is_carried = mover.carry(AUTH_MOUNT, &mount.path, async || mount.carry(mover, policies).await).await?;
        Ok(is_carried.then(|| mount.path.clone()))
    });
    let carried = Vec::from_iter(carried.await?.into_iter().flatten());
    Ok(mounts.into_iter().map(|mount| Mount { is_carried: carried.contains(&mount.path), ..mount }).collect())
}

/// The lifetimes of created tokens, from the tuning of `token/` or from the server. The agent has no setting for them.
async fn check_token_lifetimes(mover: &Mover<'_>) -> Called {
    const TUNE: &str = "sys/mounts/auth/token/tune";
    let lifetimes = |tuning: Fields| {
        let milliseconds =
            |name: &str| tuning.get(name).and_then(Value::as_u64).map(|seconds| seconds.saturating_mul(1_000));
        let max = milliseconds("max_lease_ttl").unwrap_or(SESSION_MS);
        [milliseconds("default_lease_ttl").unwrap_or(SESSION_MS).min(max), max]
    };
    let wanted = lifetimes(mover.source.existing(TUNE).await?);
    if wanted == [SESSION_MS; 2] || wanted == lifetimes(mover.target.existing(TUNE).await?) {
        return Ok(());
    }
    let [default, max] = wanted.map(format_as_go);
    let reason = format!(
        "in the source a created token lasts {default} by default and {max} at most, and at the agent 32 days: give \
         each `vault token create` a -ttl and an -explicit-max-ttl"
    );
    Err(Fault::new(Cause::Unsupported, reason))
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
    /// The source's.
    pub(super) fn accessor(&self) -> &str {
        text(&self.fields, "accessor")
    }

    pub(super) fn new_accessor(&self) -> Option<&str> {
        self.new_accessor.get().map(String::as_str)
    }

    async fn carry(&self, mover: &Mover<'_>, policies: &Texts) -> Called<Outcome> {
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
        self.new_accessor.get_or_init(|| text(present.as_ref().unwrap_or(&self.fields), "accessor").to_owned());
        outcome = outcome.max(record.converge(mover, present.as_ref(), false, read).await?);
        Ok(outcome.max(self.configure(mover, policies).await?))
    }

    async fn configure(&self, mover: &Mover<'_>, policies: &Texts) -> Called<Outcome> {
        let Some(schema) = &self.method.config else { return Ok(Outcome::Unchanged) };
        let path = format!("auth/{}/config", self.path);
        let read = async || mover.target.read(&path).await;
        let present = read().await?;
        let Some(config) = mover.source.read(&path).await? else {
            return present.map_or(Ok(Outcome::Unchanged), |_| {
                Err(Fault::new(Cause::Differs, "only the target has configured it"))
            });
        };
        if has(&config, "use_annotations_as_alias_metadata") && policies.name_mount(self.accessor()) {
            return Err(Fault::new(Cause::Refused, "templates may use annotations, which the agent does not read"));
        }
        let record = Record { kind: AUTH_MOUNT, name: &self.path, path: &path, wanted: &schema.select(&config)? };
        let outcome = record.converge(mover, present.as_ref(), false, read).await?;
        let has_reviewer = |config: &Fields| has(config, "token_reviewer_jwt_set");
        if has_reviewer(&config) && !read().await?.is_some_and(|present| has_reviewer(&present)) {
            let reason = "Vault does not give out `token_reviewer_jwt`: it belongs in the agent's [[client.issuer]]";
            mover.leave(AUTH_MOUNT, &self.path, Cause::Partial, reason);
        }
        Ok(outcome)
    }
}

/// The `config` of a new mount, where Vault takes only strings.
fn lifetimes_as_text(tuning: &Fields) -> Fields {
    let mut config = only(tuning, "default_lease_ttl max_lease_ttl listing_visibility");
    config.values_mut().filter(|value| value.is_number()).for_each(|seconds| *seconds = format!("{seconds}s").into());
    config
}
