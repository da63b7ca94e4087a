//! The roles of an auth mount. A write changes the parameters that it gives, and keeps the others, but for those that Vault resets.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use symbolon_client::Name;
use symbolon_client::delegation::{AuthMethod, AuthRole, Collection, Entity, Record, RecordId, shown_name};
use symbolon_files::escape::excerpt;

use super::auth_mounts::Found;
use super::{Administration, policy_names, role_name};
use crate::api::vault::call::Verb;
use crate::api::vault::error::{Error, Result, bad, unsupported_path};
use crate::api::vault::reply::{Reply, data, listing};
use crate::api::vault::sign_in::REDIRECT_BYTES;
use crate::api::vault::token::missing_policies;
use crate::auth::acl::{DEFAULT, ROOT};
use crate::auth::methods::lifetime::Lifetime;
use crate::auth::methods::settings::{LONGEST_S, MountSettings, Subject, TokenSettings, network, parse};
use crate::auth::methods::{approle, entity, jwt, kubernetes};
use crate::base::fields::{Fields, extend};
use crate::base::random::random_uuid;
use crate::engines::error::{Error as EngineError, Result as EngineResult};
use crate::engines::settings::Settings;

/// Vault's earlier names of parameters, each before its present one.
const FORMER_NAMES: [(&str, &str); 6] = [
    ("policies", "token_policies"),
    ("ttl", "token_ttl"),
    ("max_ttl", "token_max_ttl"),
    ("period", "token_period"),
    ("bound_cidrs", "token_bound_cidrs"),
    ("bound_cidr_list", "secret_id_bound_cidrs"),
];

const LEEWAYS: [&str; 3] = ["clock_skew_leeway", "expiration_leeway", "not_before_leeway"];
const NO_SIGN_IN: &str = "this role has the type oidc, and nobody can sign in without `oidc_client_id` in the mount's \
                          configuration: for signed tokens, give `role_type=jwt` in each write of the role";

/// The settings of one method's roles.
trait RoleSettings: Settings {
    fn token(&self) -> &TokenSettings;

    /// The subject whose token is the smallest that a role with these settings gives.
    fn smallest_subject(&self, role: &AuthRole) -> Subject;

    /// Names the settings that will not do what they seem to.
    fn warnings(&self, mount: &MountSettings) -> Vec<String>;

    /// The warnings about the settings, including those about the lifetimes of the role's tokens.
    fn all_warnings(&self, mount: &MountSettings, is_at_version_5: bool) -> Vec<String> {
        let lifetime = Lifetime::of_role(self.token(), mount);
        [lifetime.warnings_of_role(lifetime.end(is_at_version_5)), self.warnings(mount)].concat()
    }

    /// The settings after a write.
    fn rewritten(self, fields: &Fields) -> EngineResult<Self> {
        self.updated(fields)
    }
}

fn invalid(message: impl Into<String>) -> EngineResult<()> {
    Err(EngineError::bad(message))
}

pub(super) fn check_networks(networks: &[String]) -> EngineResult<()> {
    match networks.iter().find(|text| network(text).is_none()) {
        Some(text) => invalid(format!("{:?} is not an IP address or CIDR block", excerpt(text))),
        None => Ok(()),
    }
}

/// Gives a setting its default, and checks that it is one of some words.
fn choose(name: &str, setting: &mut String, words: &[&str]) -> EngineResult<()> {
    if setting.is_empty() {
        setting.push_str(words.first().unwrap_or(&""));
    }
    if words.contains(&setting.as_str()) {
        Ok(())
    } else {
        invalid(format!("`{name}` must be one of {}", words.join(", ")))
    }
}

fn validate_token(token: &mut TokenSettings) -> EngineResult<()> {
    choose("token_type", &mut token.token_type, &["default", "service", "batch", "default-service"])?;
    if token.token_max_ttl > 0 && token.token_ttl > token.token_max_ttl {
        return invalid("'token_ttl' cannot be greater than 'token_max_ttl'");
    }
    if token.token_type == "batch" && token.token_period > 0 {
        return invalid("'token_type' cannot be 'batch' when set to generate periodic tokens");
    }
    check_networks(&token.token_bound_cidrs)
}

impl Settings for approle::RoleSettings {
    fn validate(&mut self) -> EngineResult<()> {
        check_networks(&self.secret_id_bound_cidrs).and(validate_token(&mut self.token))
    }

    fn shown(&self) -> Value {
        let mut shown = json!({"bind_secret_id": true, "local_secret_ids": false});
        extend(&mut shown, json!(self));
        shown
    }
}

impl Settings for kubernetes::RoleSettings {
    fn validate(&mut self) -> EngineResult<()> {
        if self.bound_service_account_names.is_empty() || self.bound_service_account_namespaces.is_empty() {
            return invalid(
                "\"bound_service_account_names\" and \"bound_service_account_namespaces\" can not be empty",
            );
        }
        let mixes = |names: &Vec<String>| names.len() > 1 && names.iter().any(|name| name == "*");
        if mixes(&self.bound_service_account_names) || mixes(&self.bound_service_account_namespaces) {
            return invalid("can not mix \"*\" with values");
        }
        choose("alias_name_source", &mut self.alias_name_source, &["serviceaccount_uid", "serviceaccount_name"])?;
        validate_token(&mut self.token)
    }

    fn shown(&self) -> Value {
        let mut shown = json!({"bound_service_account_namespace_selector": ""});
        extend(&mut shown, json!(self));
        shown
    }
}

impl Settings for jwt::RoleSettings {
    fn validate(&mut self) -> EngineResult<()> {
        choose("role_type", &mut self.role_type, &["oidc", "jwt"])?;
        choose("bound_claims_type", &mut self.bound_claims_type, &["string", "glob"])?;
        let is_bound = !self.bound_audiences.is_empty()
            || !self.bound_subject.is_empty()
            || !self.bound_claims.is_empty()
            || !self.token.token_bound_cidrs.is_empty();
        let is_glob = self.bound_claims_type == "glob";
        let is_plain = |bound: &Value| bound.is_string() || (!is_glob && (bound.is_number() || bound.is_boolean()));
        let keys = BTreeSet::from_iter(self.claim_mappings.values().map(String::as_str));
        match self {
            _ if self.user_claim.is_empty() => invalid("a user claim must be defined on the role"),
            _ if self.is_oidc() && self.allowed_redirect_uris.is_empty() => {
                invalid("'allowed_redirect_uris' must be set if 'role_type' is 'oidc' or unspecified.")
            }
            _ if !self.is_oidc() && !is_bound => {
                invalid("must have at least one bound constraint when creating/updating a role")
            }
            _ if !self.bound_claims.values().flat_map(jwt::items).all(is_plain) => invalid(
                "a bound claim must be a string, a number, a boolean or a list of those; a glob must be a string",
            ),
            _ if self.clock_skew_leeway.unsigned_abs() > LONGEST_S => {
                invalid("`clock_skew_leeway` must be at most 32 days")
            }
            _ if keys.contains("role") => invalid("metadata key \"role\" is reserved"),
            _ if keys.len() < self.claim_mappings.len() => invalid("multiple claims are mapped to one metadata key"),
            _ => validate_token(&mut self.token),
        }
    }

    fn shown(&self) -> Value {
        let mut shown = json!({"max_age": 0, "verbose_oidc_logging": false});
        extend(&mut shown, json!(self));
        // Terraform takes an empty map for one that was set.
        for name in ["bound_claims", "claim_mappings"] {
            shown.get_mut(name).into_iter().filter(|map| **map == json!({})).for_each(|map| *map = Value::Null);
        }
        shown
    }
}

impl RoleSettings for approle::RoleSettings {
    fn token(&self) -> &TokenSettings {
        &self.token
    }

    fn smallest_subject(&self, role: &AuthRole) -> Subject {
        approle::subject(role, BTreeMap::new())
    }

    fn warnings(&self, mount: &MountSettings) -> Vec<String> {
        Vec::from_iter(approle::shortened(self.secret_id_ttl, mount))
    }
}

impl RoleSettings for kubernetes::RoleSettings {
    fn token(&self) -> &TokenSettings {
        &self.token
    }

    fn smallest_subject(&self, role: &AuthRole) -> Subject {
        fn shortest(globs: &[String]) -> String {
            globs.iter().map(|glob| glob.replace('*', "")).min_by_key(String::len).unwrap_or_default()
        }
        let account = kubernetes::Account {
            namespace: &shortest(&self.bound_service_account_namespaces),
            name: &shortest(&self.bound_service_account_names),
            uid: &random_uuid(),
            secret_name: "",
        };
        self.subject(role, &account)
    }

    fn warnings(&self, _: &MountSettings) -> Vec<String> {
        let globs = self.bound_service_account_names.iter().chain(&self.bound_service_account_namespaces);
        let impossible =
            globs.filter(|glob| !glob.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '.' | '-' | '*')));
        let why = "matches no service account or namespace, whose names have only a-z 0-9 . -";
        impossible.map(|glob| format!("{:?} {why}", excerpt(glob))).collect()
    }
}

impl RoleSettings for jwt::RoleSettings {
    fn token(&self) -> &TokenSettings {
        &self.token
    }

    fn smallest_subject(&self, role: &AuthRole) -> Subject {
        let metadata = self.claim_mappings.values().map(|key| (key.clone(), String::new())).collect();
        jwt::subject(role, "x".to_owned(), Entity { metadata, ..Entity::default() })
    }

    fn warnings(&self, mount: &MountSettings) -> Vec<String> {
        let mut warnings = Vec::new();
        for (name, bound) in &self.bound_claims {
            let problem = bound_claim_problem(jwt::items(bound), &self.bound_claims_type);
            warnings.extend(problem.map(|problem| format!("the bound claim {:?} {problem}", excerpt(name))));
        }
        let literals = [
            ("bound_subject", std::slice::from_ref(&self.bound_subject)),
            ("bound_audiences", self.bound_audiences.as_slice()),
            ("allowed_redirect_uris", self.allowed_redirect_uris.as_slice()),
        ];
        for (name, _) in literals.iter().filter(|(_, values)| values.iter().any(|value| value.contains('*'))) {
            warnings.push(format!("a `*` in `{name}` matches only itself: only `bound_claims` takes globs"));
        }
        if self.allowed_redirect_uris.iter().any(|uri| uri.len() > REDIRECT_BYTES) {
            warnings.push(format!("no sign-in can use a redirect URI of more than {REDIRECT_BYTES} bytes"));
        }
        let config = mount.config::<jwt::Config>().ok().flatten();
        if self.is_oidc() && config.is_some_and(|config| config.oidc_client_id.is_empty()) {
            warnings.push(NO_SIGN_IN.to_owned());
        }
        warnings
    }

    fn rewritten(mut self, fields: &Fields) -> EngineResult<Self> {
        // Vault gives both types their default in a write that leaves them out. Without a redirect URI it refuses that
        // write, and here the role keeps its type.
        self.bound_claims_type.clear();
        let has_redirect = match fields.get("allowed_redirect_uris") {
            Some(_) => fields.is_set("allowed_redirect_uris"),
            None => !self.allowed_redirect_uris.is_empty(),
        };
        if has_redirect {
            self.role_type.clear();
        }
        let mut unsigned = fields.clone();
        let signs = LEEWAYS.map(|name| take_sign(&mut unsigned, name));
        let mut changed = self.updated(&unsigned)?;
        let leeways = [&mut changed.clock_skew_leeway, &mut changed.expiration_leeway, &mut changed.not_before_leeway];
        for (leeway, sign) in leeways.into_iter().zip(signs) {
            *leeway = leeway.saturating_mul(sign);
        }
        Ok(changed)
    }
}

/// Why some of a bound claim's values match no token, or not what they seem to.
fn bound_claim_problem(values: &[Value], claims_type: &str) -> Option<&'static str> {
    if values.is_empty() {
        Some("has no value, so no token meets it")
    } else if values.iter().any(|value| value.is_number() && !value.is_i64()) {
        Some("has a number that is not an integer, which matches nothing")
    } else if claims_type != "glob" && values.iter().filter_map(Value::as_str).any(|text| text.contains('*')) {
        Some("has a `*`, which matches only itself: give `bound_claims_type=glob` in each write of the role")
    } else {
        None
    }
}

/// Removes the minus sign of a duration, and returns -1 if it had one, and else 1.
fn take_sign(fields: &mut Fields, name: &str) -> i64 {
    let text = fields.get(name).map(|given| given.as_str().map_or_else(|| given.to_string(), str::to_owned));
    match text.as_deref().and_then(|text| text.strip_prefix('-')).filter(|rest| !rest.is_empty()) {
        Some(magnitude) => {
            fields.set(name, magnitude);
            -1
        }
        None => 1,
    }
}

/// Whether a value is `null`, or an empty text or list.
pub(super) fn is_empty(value: &Value) -> bool {
    value.is_null() || value == "" || value.as_array().is_some_and(Vec::is_empty)
}

/// The present name wins. If it has no networks and the former has some, those count, or their restriction would be dropped.
fn with_present_names(fields: &Fields) -> Fields {
    let mut renamed = fields.clone();
    for (former, present) in FORMER_NAMES {
        let is_unset = fields.get(present).is_none_or(|value| present.ends_with("_cidrs") && is_empty(value));
        if let Some(value) = fields.get(former).filter(|_| is_unset) {
            renamed.set(present, value.clone());
        }
    }
    renamed
}

impl Administration<'_> {
    pub(super) async fn role(&self, mount: &Found, path: &[&str]) -> Result<Reply> {
        match mount.record.method {
            AuthMethod::AppRole => self.role_of::<approle::RoleSettings>(mount, path).await,
            AuthMethod::Kubernetes => self.role_of::<kubernetes::RoleSettings>(mount, path).await,
            AuthMethod::Jwt | AuthMethod::Oidc => self.role_of::<jwt::RoleSettings>(mount, path).await,
            _ => unsupported_path(),
        }
    }

    async fn role_of<S: RoleSettings>(&self, found: &Found, path: &[&str]) -> Result<Reply> {
        let mount = &found.record.path;
        let is_app_role = found.record.method == AuthMethod::AppRole;
        let [name, rest @ ..] = path else {
            if self.call.verb != Verb::List {
                return Err(Error::unsupported_operation());
            }
            let name = |record| if let Record::Role(role) = record { Some(shown_name(&role.name)) } else { None };
            return listing(self.all(Collection::Roles(mount.clone())).await?.filter_map(name), false);
        };
        let name =
            role_name(name).map_err(|error| if self.call.verb == Verb::Read { Error::absent() } else { error })?;
        let id = RecordId::Role(mount.clone(), name.clone());
        let existing = async || match self.records.get(&id).await?.map(|stored| stored.record) {
            Some(Record::Role(role)) => Ok(role),
            _ => Err(Error::absent()),
        };
        match (self.call.verb, rest) {
            (Verb::Read, []) => {
                let settings = parse::<S>(&existing().await?.settings)?;
                let mut shown = settings.shown();
                extend(&mut shown, json!({"token_num_uses": 0, "alias_metadata": {}}));
                // Those of its write, so that a repeated `move-in` reports them too.
                let mut warnings =
                    settings.all_warnings(&found.settings()?, entity::is_supported(self.delegator).await?);
                let policies = policy_names(&settings.token().token_policies)?;
                warnings.extend(missing_policies(self.delegator, policies).await?);
                Ok(Reply { warnings, ..Reply::new(shown) })
            }
            (Verb::Write, []) => self.write_role::<S>(found, name).await,
            (Verb::Delete, []) => self.remove(id).await,
            (Verb::Read, ["role-id"]) if is_app_role => data(json!({"role_id": existing().await?.role_id})),
            (Verb::Write, ["role-id"]) if is_app_role => {
                let role_id = self.role_id()?.ok_or_else(|| Error::bad("missing role_id"))?;
                let renamed = |before: Option<&Record>| match before {
                    Some(Record::Role(role)) => {
                        Ok(Record::Role(AuthRole { role_id: Some(role_id.clone()), ..role.clone() }))
                    }
                    _ => Err(Error::new(404, format!("there is no {id}"))),
                };
                self.update(&id, renamed).await
            }
            (_, action) if is_app_role => Box::pin(self.secret_id(found, &name, action)).await,
            _ => unsupported_path(),
        }
    }

    fn role_id(&self) -> Result<Option<String>> {
        Ok(self.call.fields.text("role_id")?.map(str::trim).filter(|id| !id.is_empty()).map(str::to_owned))
    }

    async fn write_role<S: RoleSettings>(&self, found: &Found, name: Name) -> Result<Reply> {
        let mount = &found.record.path;
        let is_app_role = found.record.method == AuthMethod::AppRole;
        let tuning = found.settings()?;
        let is_at_version_5 = entity::is_supported(self.delegator).await?;
        let fields = with_present_names(&self.call.fields);
        let chosen_id = self.role_id()?;
        let mut warnings = Vec::new();
        let mut named_policies = BTreeSet::new();
        let change = |before: Option<&Record>| {
            let before = if let Some(Record::Role(role)) = before { Some(role) } else { None };
            let settings =
                before.map(|role| parse::<S>(&role.settings)).transpose()?.unwrap_or_default().rewritten(&fields)?;
            let token = settings.token();
            warnings = settings.all_warnings(&tuning, is_at_version_5);
            let mut policies = policy_names(&token.token_policies)?;
            if policies.iter().any(|policy| policy.as_str() == ROOT) {
                return bad("auth methods cannot create root tokens");
            }
            named_policies.clone_from(&policies);
            policies.extend(Name::new(DEFAULT).ok().filter(|_| !token.token_no_default_policy));
            let role_id = chosen_id.clone().or_else(|| before?.role_id.clone()).unwrap_or_else(random_uuid);
            let role_id = is_app_role.then_some(role_id);
            let text = json!(settings).to_string();
            let role = AuthRole { mount: mount.clone(), name: name.clone(), role_id, policies, settings: text };
            token.check_size(&settings.smallest_subject(&role))?;
            Ok(Record::Role(role))
        };
        let reply = self.update(&RecordId::Role(mount.clone(), name.clone()), change).await?;
        // The role is stored, so a failure of this read must not fail the call.
        warnings.extend(missing_policies(self.delegator, named_policies).await.unwrap_or_default());
        Ok(if warnings.is_empty() { reply } else { Reply { warnings, ..Reply::new(Value::Null) } })
    }
}
