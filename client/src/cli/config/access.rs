//! Tenants, clients, groups, policies and login roles: from the file to an [`AccessState`], and back.
//!
//! The cluster may hold what a file could not add, such as a broker that a restore left out. Whatever the file states
//! exactly as the cluster has it is therefore taken unchecked.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_client::bootstrap::RequestedRole;
use symbolon_client::format::parse_public;
use symbolon_client::logins::{LoginMethod, LoginRole, TokenRule};
use symbolon_client::tenants::Tenant;
use symbolon_client::{DataGrant, Name};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::backup::BACKUP_GROUP;
use symbolon_protocol::internal::config::{AccessState, ClientAccess, ClientEntry};
use symbolon_protocol::payload::Pattern;
use symbolon_protocol::request::{Grant, Role};

use super::file::{self, File};
use super::rules::duration_ms;
use super::source::{Checked, Place};
use crate::cli::access::exact;
use crate::cli::common::parse::{self, AnyRole, format_duration};

/// The access that a file states.
pub(super) fn from_file(file: &File, present: &AccessState) -> Checked<AccessState> {
    let tenants = Place::default().parse_all("tenants", &file.tenants, parse::tenant)?;
    let mut state = AccessState { tenants, ..AccessState::default() };
    let mut owners = BTreeMap::new();
    for (name, stated) in &file.clients {
        let place = Place::of("clients").at(name);
        let name = place.check(Name::new(name))?;
        let entry = client(stated, &place, present.clients.get(&name))?;
        if let Some(other) = owners.insert(entry.key, name.clone()) {
            return place.at("public_key").refuse(format!("client `{other}` has the same public key"));
        }
        state.clients.insert(name, entry);
    }
    for (group, members) in &file.groups {
        let place = Place::of("groups").at(group);
        let group = place.check(Name::new(group))?;
        for member in members {
            let entry = Name::new(member).ok().and_then(|member| state.clients.get_mut(&member));
            entry.ok_or_else(|| place.problem(undefined("client", member)))?.access.groups.insert(group.clone());
        }
    }
    for (name, stated) in &file.login_roles {
        let place = Place::of("login_roles").at(name);
        let name = place.check(Name::new(name))?;
        let unchanged = present.login_roles.get(&name).filter(|role| login_role_section(role) == *stated);
        let role = unchanged.map_or_else(|| login_role(&name, stated, &place), |role| Ok(role.clone()))?;
        state.login_roles.insert(name, role);
    }
    for (name, stated) in &file.policies {
        let name = Place::of("policies").at(name).check(Name::new(name))?;
        let text = stated.text.clone().unwrap_or_default();
        // Editors add and drop the last line end.
        let unchanged = present.policies.get(&name).filter(|stored| stored.trim_end() == text.trim_end());
        state.policies.insert(name, unchanged.cloned().unwrap_or(text));
    }
    check_references(&state, present)?;
    Ok(state)
}

pub(super) fn undefined(kind: &str, name: &dyn std::fmt::Display) -> String {
    format!("the file defines no {kind} `{name}`")
}

fn check_references(state: &AccessState, present: &AccessState) -> Checked<()> {
    for (name, ClientEntry { access, .. }) in &state.clients {
        let was_dangling = |tenant: &Tenant| {
            let was_in = present.clients.get(name).is_some_and(|old| old.access.groups.contains(&tenant.group()));
            was_in && !present.tenants.contains(tenant)
        };
        let mut tenants = Tenant::of_groups(&access.groups);
        if let Some(tenant) = tenants.find(|tenant| !state.tenants.contains(tenant) && !was_dangling(tenant)) {
            return Place::of("clients").at(name).at("tenant").refuse(undefined("tenant", &tenant));
        }
    }
    for (name, role) in &state.login_roles {
        let place = Place::of("login_roles").at(name);
        if let Some(tenant) = role.tenant.as_ref().filter(|tenant| !state.tenants.contains(tenant)) {
            return place.at("tenant").refuse(undefined("tenant", tenant));
        }
        let was_dangling =
            |broker: &Name| present.login_roles.get(name) == Some(role) && !present.clients.contains_key(broker);
        if let Some(broker) = role.brokers.iter().find(|one| !state.clients.contains_key(*one) && !was_dangling(one)) {
            return place.at("brokers").refuse(undefined("client", broker));
        }
    }
    Ok(())
}

pub(super) fn public_key(text: &str) -> Result<PublicKey, String> {
    if text.ends_with("_KEY") {
        let hint = "put in the public key that `symbolon connect` or `symbolon identity show --full` printed";
        return Err(format!("this is a placeholder: {hint}"));
    }
    let bytes = parse_public(text.as_bytes()).map_err(|error| error.to_string())?;
    PublicKey::from_bytes(&bytes).map_err(|error| error.to_string())
}

fn auditor() -> Grant {
    Grant { role: Role::Auditor, keys: "*".to_owned() }
}

/// The grants that roles such as `signer=release/*` stand for, and the group of backup services.
fn roles(texts: &[String], place: &Place) -> Checked<ClientAccess> {
    if texts.iter().any(|text| text.contains(',')) {
        return place.at("roles").refuse(r#"give each role its own quotes: ["encrypter=a", "decrypter=a"]"#);
    }
    let mut access = ClientAccess::default();
    for role in place.parse_all::<_, _, Vec<_>>("roles", texts, str::parse::<RequestedRole>)? {
        let pattern = role.pattern().to_owned();
        match place.at("roles").check(parse::any_role(role.name()))? {
            AnyRole::Plain(role) => _ = access.grants.insert(Grant { role, keys: pattern }),
            AnyRole::Data(role) => _ = access.data_grants.insert(DataGrant { role, pattern }),
            AnyRole::Backup => {
                access.grants.insert(auditor());
                access.groups.extend(Name::new(BACKUP_GROUP));
            }
            AnyRole::Broker => {}
        }
    }
    Ok(access)
}

fn role_texts(grants: &BTreeSet<Grant>, data_grants: &BTreeSet<DataGrant>) -> Vec<String> {
    let on_keys = grants.iter().map(|Grant { role, keys }| match role.is_steward() {
        true => role.to_string(),
        false => format!("{role}={keys}"),
    });
    let on_data = data_grants.iter().map(|grant| match *grant == DataGrant::delegator() {
        true => grant.role.to_string(),
        false => format!("{}={}", grant.role, grant.pattern),
    });
    on_keys.chain(on_data).collect()
}

fn client(stated: &file::Client, place: &Place, present: Option<&ClientEntry>) -> Checked<ClientEntry> {
    let key = place.at("public_key").check(public_key(&stated.public_key))?;
    let mut access = roles(&stated.roles, place)?;
    let tenant = place.parse("tenant", stated.tenant.as_ref(), parse::tenant)?;
    access.groups.extend(tenant.as_ref().map(Tenant::group));
    let is_linked = |subject: &str| present.is_some_and(|client| client.access.subjects.contains(subject));
    let subject = |text: &str| if is_linked(text) { Ok(text.to_owned()) } else { exact::subject(text) };
    access.subjects = place.parse_all("subjects", &stated.subjects, subject)?;
    let was_confined = |tenant: &Tenant| present.is_some_and(|client| client.access.groups.contains(&tenant.group()));
    let had_roles = present.is_some_and(|client| client.access.steward_grants() == access.steward_grants());
    if tenant.is_some_and(|tenant| !(had_roles && was_confined(&tenant))) && !access.steward_grants().is_empty() {
        return place.at("tenant").refuse("an administrator or operator cannot be in a tenant");
    }
    Ok(ClientEntry { key, access })
}

fn method(stated: &file::LoginRole, place: &Place) -> Checked<LoginMethod> {
    let issuer = place.parse("issuer", stated.issuer.as_ref(), exact::issuer)?;
    let audience = place.parse("audience", stated.audience.as_ref(), exact::text)?;
    let subject_claim = place.parse("subject_claim", stated.subject_claim.as_ref(), exact::text)?;
    let with_rule = match stated.method.as_str() {
        "jwt" | "oidc" => LoginMethod::Jwt,
        "kubernetes" => LoginMethod::Kubernetes,
        "approle" if issuer.is_none() && audience.is_none() && subject_claim.is_none() && stated.claims.is_empty() => {
            return Ok(LoginMethod::AppRole);
        }
        "approle" => return place.refuse("the method approle takes no token, and so no issuer, audience or claims"),
        _ => return place.at("method").refuse("the methods are jwt, oidc, kubernetes and approle"),
    };
    let (Some(issuer), Some(audience)) = (issuer, audience) else {
        return place.refuse("a token's `issuer` and `audience` are required");
    };
    let mut rule = TokenRule::new(issuer, audience);
    rule.subject_claim = subject_claim.unwrap_or(rule.subject_claim);
    let pattern = |text: &str| Pattern::new(&exact::text(text)?).map_err(|error| error.to_string());
    let claims = place.at("claims");
    for (claim, patterns) in &stated.claims {
        rule.claims.insert(claims.at(claim).check(exact::text(claim))?, claims.parse_all(claim, patterns, pattern)?);
    }
    Ok(with_rule(rule))
}

fn login_role(name: &Name, stated: &file::LoginRole, place: &Place) -> Checked<LoginRole> {
    let mut role = LoginRole::new(name.clone(), method(stated, place)?);
    let ClientAccess { grants, data_grants, groups, .. } = roles(&stated.roles, place)?;
    if !groups.is_empty() {
        return place.at("roles").refuse("a session cannot be a backup service");
    }
    role.grants = grants;
    role.data_grants = data_grants;
    role.brokers = place.parse_all("brokers", &stated.brokers, Name::new)?;
    role.groups = place.parse_all("groups", &stated.groups, Name::new)?;
    role.tenant = place.parse("tenant", stated.tenant.as_ref(), parse::tenant)?;
    let ttl_ms = place.parse("ttl", stated.ttl.as_ref(), duration_ms)?;
    let max_ttl_ms = place.parse("max_ttl", stated.max_ttl.as_ref(), duration_ms)?;
    role.max_ttl_ms = max_ttl_ms.unwrap_or(role.max_ttl_ms.max(ttl_ms.unwrap_or(0)));
    role.ttl_ms = ttl_ms.unwrap_or(role.ttl_ms.min(role.max_ttl_ms));
    place.admit(role.check())?;
    Ok(role)
}

fn texts<'a, T: ToString + 'a>(items: impl IntoIterator<Item = &'a T>) -> Vec<String> {
    items.into_iter().map(ToString::to_string).collect()
}

fn login_role_section(role: &LoginRole) -> file::LoginRole {
    let rule = role.method.token_rule();
    let claims = rule.iter().flat_map(|rule| &rule.claims).map(|(claim, patterns)| (claim.clone(), texts(patterns)));
    file::LoginRole {
        method: role.method.name().to_owned(),
        brokers: texts(&role.brokers),
        issuer: rule.map(|rule| rule.issuer.clone()),
        audience: rule.map(|rule| rule.audience.clone()),
        subject_claim: rule.map(|rule| rule.subject_claim.clone()),
        roles: role_texts(&role.grants, &role.data_grants),
        groups: texts(&role.groups),
        tenant: role.tenant.as_ref().map(Tenant::to_string),
        ttl: Some(format_duration(role.ttl_ms)),
        max_ttl: Some(format_duration(role.max_ttl_ms)),
        claims: claims.collect(),
    }
}

/// A file that states this access, and nothing else.
pub(super) fn to_file(state: &AccessState) -> File {
    let mut file = File { tenants: texts(&state.tenants), ..File::default() };
    for (name, ClientEntry { key, access }) in &state.clients {
        let ClientAccess { mut groups, mut grants, data_grants, subjects } = access.clone();
        let tenant = Tenant::of_groups(&groups).next();
        groups.retain(|group| Tenant::of_group(group).is_none_or(|own| Some(own) != tenant));
        let is_backup = groups.iter().any(|group| group.as_str() == BACKUP_GROUP) && grants.remove(&auditor());
        groups.retain(|group| !is_backup || group.as_str() != BACKUP_GROUP);
        let mut roles = role_texts(&grants, &data_grants);
        roles.extend(is_backup.then(|| "backup".to_owned()));
        for group in groups {
            file.groups.entry(group.to_string()).or_default().push(name.to_string());
        }
        let tenant = tenant.as_ref().map(Tenant::to_string);
        let client = file::Client { public_key: key.to_string(), roles, tenant, subjects: texts(&subjects) };
        file.clients.insert(name.to_string(), client);
    }
    file.login_roles.extend(state.login_roles.iter().map(|(name, role)| (name.to_string(), login_role_section(role))));
    let policy = |text: &String| file::Policy { text: Some(text.clone()), file: None };
    file.policies.extend(state.policies.iter().map(|(name, text)| (name.to_string(), policy(text))));
    file
}
