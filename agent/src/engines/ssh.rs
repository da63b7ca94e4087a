//! The SSH engine, for signed certificates.

use std::collections::BTreeMap;

use rand_core::{OsRng, RngCore as _};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use ssh_key::certificate::CertType;
use symbolon_client::format::any::to_ssh;
use symbolon_client::logins::Owner;
use symbolon_client::mounts::Mount;
use symbolon_client::ssh_certificate::{
    CRITICAL_OPTIONS, Content, MAX_PRINCIPALS, Unsigned, check_option, is_flag, is_network,
};
use symbolon_client::{KeySuite, RsaScheme, VerifyingKey};
use symbolon_files::escape::excerpt;
use symbolon_files::public_key::parse_ssh;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::payload::{CertificateKind, ContentRule};
use symbolon_protocol::suite::RsaSize;

use super::authority::{self, KeySource, longest_lifetime};
use super::ca_keys::{CaKey, NewKey};
use super::error::{Error, ErrorKind, Result, bad, own};
use super::lifetimes::now_s;
use super::mounted::Mounted;
use super::outcome::Outcome;
use super::settings::{self, Settings, check_lifetimes, split};
use super::state::Engines;
use crate::backend::{Age, Key};
use crate::base::fields::extend;

const NO_KEY: &str = "keys haven't been configured yet";
const KEY_ID_BYTES: usize = 512;
const PUBLIC_KEY_BYTES: usize = 16 * 1024;

type Options = BTreeMap<String, String>;

#[derive(Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "Vault's parameters")]
pub(crate) struct Role {
    key_type: String,
    allow_user_certificates: bool,
    allowed_users: String,
    allowed_users_template: bool,
    default_user: String,
    default_user_template: bool,
    allow_host_certificates: bool,
    allowed_domains: String,
    allow_bare_domains: bool,
    allow_subdomains: bool,
    allowed_critical_options: String,
    default_critical_options: Options,
    allowed_extensions: String,
    default_extensions: Options,
    allow_user_key_ids: bool,
    key_id_format: String,
    algorithm_signer: String,
    ttl: u64,
    max_ttl: u64,
    not_before_duration: u64,
}

impl Default for Role {
    fn default() -> Self {
        Self {
            key_type: String::new(),
            allow_user_certificates: false,
            allowed_users: String::new(),
            allowed_users_template: false,
            default_user: String::new(),
            default_user_template: false,
            allow_host_certificates: false,
            allowed_domains: String::new(),
            allow_bare_domains: false,
            allow_subdomains: false,
            allowed_critical_options: String::new(),
            default_critical_options: Options::new(),
            allowed_extensions: String::new(),
            default_extensions: Options::new(),
            allow_user_key_ids: false,
            key_id_format: String::new(),
            algorithm_signer: "default".to_owned(),
            ttl: 0,
            max_ttl: 0,
            not_before_duration: 30,
        }
    }
}

impl Settings for Role {
    fn validate(&mut self) -> Result<()> {
        if self.key_type != "ca" {
            return bad("`key_type` must be ca: one-time passwords are not supported");
        }
        if !self.allow_user_certificates && !self.allow_host_certificates {
            return bad("Either 'allow_user_certificates' or 'allow_host_certificates' must be set to 'true'");
        }
        for (users, is_template) in
            [(&self.allowed_users, self.allowed_users_template), (&self.default_user, self.default_user_template)]
        {
            split(users).filter(|_| is_template).try_for_each(|user| fill(user, Some("")).map(drop))?;
        }
        self.scheme()?;
        check_critical(&self.default_critical_options)?;
        check_lifetimes(self.ttl, self.max_ttl)
    }

    fn check_new(&self) -> Result<()> {
        let mut defaults = self.default_critical_options.iter().chain(&self.default_extensions);
        defaults.try_for_each(|(name, value)| check_option(name, value)).map_err(Error::bad)?;
        check_key_id(&self.key_id_format)
    }

    fn shown(&self) -> Value {
        let mut shown = json!(self);
        let refused = json!({
            "allow_empty_principals": false, "allowed_domains_template": false, "allowed_user_key_lengths": {},
            "default_extensions_template": false,
        });
        extend(&mut shown, refused);
        shown
    }
}

/// Replaces Vault's names for the caller's entity by its login's subject; none if that is needed and there is none.
fn fill(template: &str, subject: Option<&str>) -> Result<Option<String>> {
    let Some((before, rest)) = template.split_once("{{") else { return Ok(Some(template.to_owned())) };
    let (variable, after) = rest.split_once("}}").unwrap_or_default();
    match Vec::from_iter(variable.trim().split('.')).as_slice() {
        ["identity", "entity", "name"] | ["identity", "entity", "aliases", _, "name"] if !after.contains("{{") => {
            Ok(subject.map(|subject| format!("{before}{subject}{after}")))
        }
        _ => bad("a name may have one template: {{identity.entity.name}}, which is the subject of the login"),
    }
}

fn check_critical(options: &Options) -> Result<()> {
    if options.get("source-address").is_some_and(|networks| !networks.split(',').all(is_network)) {
        return bad("source-address takes addresses or networks such as 192.0.2.0/24, without host bits");
    }
    Ok(())
}

fn check_key_id(id: &str) -> Result<()> {
    if id.len() > KEY_ID_BYTES || id.contains(char::is_control) {
        return bad(format!("a key id has at most {KEY_ID_BYTES} bytes, and no control characters"));
    }
    Ok(())
}

/// Warns of options and extensions for which OpenSSH refuses a certificate, or which it ignores although they restrict.
fn option_warnings(kind: CertType, critical: &Options, extensions: &Options) -> Vec<String> {
    let of_critical = critical.iter().filter_map(|(name, value)| {
        let problem = match name.as_str() {
            _ if kind == CertType::Host => "ssh refuses a host certificate with the critical option",
            name if !CRITICAL_OPTIONS.contains(&name) => "sshd refuses a certificate with the unknown critical option",
            name if is_flag(name) && !value.is_empty() => "sshd refuses a certificate with a value for",
            name if !is_flag(name) && value.is_empty() => "sshd refuses a certificate without a value for",
            _ => return None,
        };
        Some((problem, name))
    });
    let of_extensions = extensions.iter().filter(|_| kind == CertType::User).filter_map(|(name, value)| {
        let problem = match name.as_str() {
            name if CRITICAL_OPTIONS.contains(&name) => "sshd applies this only as a critical option:",
            name if is_flag(name) && !value.is_empty() => "sshd refuses a certificate with a value for",
            _ => return None,
        };
        Some((problem, name))
    });
    of_critical.chain(of_extensions).map(|(problem, name)| format!("{problem} {:?}", excerpt(name))).collect()
}

impl Role {
    /// Stores it under a name, and warns of what signing or OpenSSH will refuse.
    pub(crate) async fn write(self, mounted: &Mounted<'_>, name: &str) -> Result<Outcome> {
        mounted.write_role(name, &self).await?;
        let mut warnings = self.own_warnings();
        if let Ok(Some(key)) = mounted.engines.key_of(&mounted.mount, Age::Recent).await {
            warnings.extend(self.rule_warning(&key));
        }
        Ok(Outcome { data: self.shown(), warnings })
    }

    fn own_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.allow_user_certificates {
            warnings.extend(option_warnings(CertType::User, &self.default_critical_options, &self.default_extensions));
            // What a template allows depends on the caller.
            let is_fixed = !self.default_user_template && !self.allowed_users_template;
            if split(&self.allowed_users).next().is_none() {
                warnings.push("the role signs for no user: `allowed_users` is empty".to_owned());
            } else if is_fixed
                && split(&self.default_user).next().is_some()
                && let Err(error) = self.principals(CertType::User, Vec::new(), None)
            {
                warnings.push(format!("the role does not sign for its `default_user`: {}", error.message));
            }
        }
        if self.allow_host_certificates {
            warnings.extend(option_warnings(CertType::Host, &self.default_critical_options, &self.default_extensions));
            let has_names = split(&self.allowed_domains).next().is_some();
            if self.allowed_domains.trim() != "*" && !(has_names && (self.allow_bare_domains || self.allow_subdomains))
            {
                let needs = "`allowed_domains`, with `allow_bare_domains` or `allow_subdomains`";
                warnings.push(format!("the role signs for no host: that takes {needs}"));
            }
        }
        warnings
    }

    /// Warns if the payload rule of the mount's key refuses a kind of certificate, or a default, of the role.
    fn rule_warning(&self, key: &Key) -> Option<String> {
        let ContentRule::SshCertificate(rule) = &key.view.policy.content else { return None };
        let mut defaults = self.default_critical_options.keys().chain(self.default_extensions.keys());
        let refused = if self.allow_user_certificates && rule.kind == CertificateKind::Host {
            "user certificates".to_owned()
        } else if self.allow_host_certificates && rule.kind != CertificateKind::Host {
            "host certificates".to_owned()
        } else {
            let name = defaults.find(|name| !rule.options.iter().any(|pattern| pattern.covers(name)))?;
            format!("the default {:?}", excerpt(name))
        };
        Some(format!("the payload rule of key `{}` refuses {refused}", key.name()))
    }

    fn scheme(&self) -> Result<RsaScheme> {
        match self.algorithm_signer.as_str() {
            "" | "default" | "rsa-sha2-256" => Ok(RsaScheme::Pkcs1Sha256),
            "rsa-sha2-512" => Ok(RsaScheme::Pkcs1Sha512),
            _ => bad("`algorithm_signer` must be rsa-sha2-256 or rsa-sha2-512"),
        }
    }

    /// A subject is one name, whatever characters it has: lists are split before it is put in.
    fn users(list: &str, is_template: bool, subject: Option<&str>) -> Result<Vec<String>> {
        let user = |user: &str| if is_template { fill(user, subject) } else { Ok(Some(user.to_owned())) };
        split(list).filter_map(|one| user(one).transpose()).collect()
    }

    fn principals(&self, kind: CertType, mut asked: Vec<String>, subject: Option<&str>) -> Result<Vec<String>> {
        let (is_enabled, name, allowed) = match kind {
            CertType::User => (self.allow_user_certificates, "user", &self.allowed_users),
            CertType::Host => (self.allow_host_certificates, "host", &self.allowed_domains),
        };
        if !is_enabled {
            return bad(format!("cert_type '{name}' is not allowed by role"));
        }
        if asked.is_empty() && kind == CertType::User {
            asked = Self::users(&self.default_user, self.default_user_template, subject)?;
        }
        asked.sort_unstable();
        asked.dedup();
        if !(1..=MAX_PRINCIPALS).contains(&asked.len()) {
            return bad(format!(
                "a certificate has 1 to {MAX_PRINCIPALS} valid_principals; only a login has a subject for templates"
            ));
        }
        let names = Self::users(allowed, self.allowed_users_template && kind == CertType::User, subject)?;
        let covers = |principal: &str, name: &String| match kind {
            CertType::User => name == principal,
            CertType::Host if name == principal => self.allow_bare_domains,
            CertType::Host => self.allow_subdomains && principal.ends_with(&format!(".{name}")),
        };
        let is_allowed = |principal: &String| {
            // sshd takes commas, and in some places wildcards, for more than one name.
            let is_one = !principal.contains(|c: char| c.is_control() || ",*?".contains(c));
            is_one && (allowed.trim() == "*" || names.iter().any(|name| covers(principal, name)))
        };
        match asked.iter().find(|principal| !is_allowed(principal)) {
            Some(principal) => bad(format!("{} is not a valid value for valid_principals", excerpt(principal))),
            None => Ok(asked),
        }
    }

    /// The critical options and the extensions. Those that are asked for replace the role's defaults, except for critical
    /// options that it does not list as allowed: in Vault, callers can drop a forced command.
    fn options(&self, mut critical: Options, extensions: Options) -> Result<[Options; 2]> {
        let lists = |allowed: &str, name: &str| split(allowed).any(|known| known == name);
        let is_fixed = |name: &String| {
            self.default_critical_options.contains_key(name) && !lists(&self.allowed_critical_options, name)
        };
        let is_open = self.allowed_critical_options.trim().is_empty();
        if let Some(name) =
            critical.keys().find(|name| is_fixed(name) || !(is_open || lists(&self.allowed_critical_options, name)))
        {
            return bad(format!("critical options [{}] are not on allowed list", excerpt(name)));
        }
        // As in Vault, this is the only place where a star stands for all.
        let allows_all = self.allowed_extensions.trim() == "*";
        if let Some(name) = extensions.keys().find(|name| !allows_all && !lists(&self.allowed_extensions, name)) {
            return bad(format!("extensions [{}] are not on allowed list", excerpt(name)));
        }
        check_critical(&critical)?;
        let keeps_all = critical.is_empty();
        critical
            .extend(self.default_critical_options.clone().into_iter().filter(|(name, _)| keeps_all || is_fixed(name)));
        Ok([critical, if extensions.is_empty() { self.default_extensions.clone() } else { extensions }])
    }

    fn key_id(&self, asked: Option<&str>, (role, caller): (&str, &Owner), public_key: &[u8]) -> Result<String> {
        let default = "vault-{{token_display_name}}-{{public_key_hash}}";
        let id = match asked {
            Some(_) if !self.allow_user_key_ids => return bad("setting key_id is not allowed by role"),
            Some(id) => id.to_owned(),
            None => if self.key_id_format.is_empty() { default } else { &self.key_id_format }
                .replace("{{public_key_hash}}", &hex::encode(Sha256::digest(public_key)))
                .replace("{{role_name}}", role)
                .replace("{{token_display_name}}", &caller.label()),
        };
        check_key_id(&id).map(|()| id)
    }
}

async fn key_of(engines: &Engines, mount: &Mount, age: Age) -> Result<Key> {
    engines.key_of(mount, age).await?.ok_or_else(|| Error::bad(NO_KEY))
}

fn current(key: &Key) -> Result<&VerifyingKey> {
    key.verifying_key(key.current)
        .ok_or_else(|| Error::new(ErrorKind::Unavailable, format!("key `{}` has no certificate yet", key.name())))
}

/// A line for `TrustedUserCAKeys`.
fn public_key(key: &Key) -> Result<String> {
    let data = to_ssh(current(key)?).map_err(|error| Error::bad(error.to_string()))?;
    Ok(ssh_key::PublicKey::from(data).to_openssh().map_err(|error| Error::bad(error.to_string()))? + "\n")
}

/// The CA's public key as a line for `TrustedUserCAKeys`, for callers without a token.
pub(crate) async fn published_key(engines: &Engines, mount: &Mount) -> Result<String> {
    let load = || async { public_key(&engines.key_of(mount, Age::Fresh).await?.ok_or_else(Error::absent)?) };
    let name = mount.authority.as_ref().ok_or_else(Error::absent)?;
    let known = engines.ssh_keys.get(name, Age::Recent, || async { Ok(Some(load().await)) }).await?;
    known.ok_or_else(Error::absent)?
}

pub(crate) async fn show(mounted: &Mounted<'_>) -> Result<Value> {
    Ok(json!({"public_key": public_key(&key_of(mounted.engines, &mounted.mount, Age::Recent).await?)?}))
}

pub(crate) async fn configure(mounted: &Mounted<'_>) -> Result<Outcome> {
    if mounted.mount.authority.is_some() {
        return bad("keys are already configured; delete them before reconfiguring");
    }
    let suite = match mounted.text("key_type")? {
        None => None,
        Some("ed25519" | "ssh-ed25519") => Some(KeySuite::Ed25519),
        Some("ec" | "ecdsa-sha2-nistp256") => Some(KeySuite::EcdsaP256),
        Some("rsa" | "ssh-rsa") => Some(KeySuite::Rsa),
        Some(_) => return bad("`key_type` must be ssh-ed25519, ecdsa-sha2-nistp256 or ssh-rsa"),
    };
    let source = match (mounted.text("key_ref")?, mounted.fields.flag("generate_signing_key")?) {
        (Some(name), _) => KeySource::Existing(name),
        (None, Some(false)) => return bad("missing key_ref"),
        (None, _) => KeySource::New(NewKey {
            default: RsaSize::Bits4096,
            fallback: KeySuite::Ed25519,
            rule: ContentRule::default(),
            call: "ssh".to_owned(),
            certified: Vec::new(),
        }),
    };
    let CaKey { key, mut warnings, claim } = mounted.provide_key(source, suite).await?;
    let public_key = public_key(&key)?;
    mounted.bind(Some(key.name())).await?;
    // The mount has its key, so the call must not fail now. Removing the key hands it over too.
    let _ = mounted.hand_over(claim).await;
    warnings.extend(mounted.key_warnings(&key).await);
    let rule = &key.view.policy.content;
    if !matches!(rule, ContentRule::SshCertificate(_)) && *rule != ContentRule::default() {
        let name = key.name();
        warnings.push(format!(
            "key `{name}` has a payload rule other than ssh-certificate, which may refuse every certificate"
        ));
    }
    Ok(Outcome { data: json!({"public_key": public_key, "key_name": key.name().as_str()}), warnings })
}

pub(crate) async fn sign(mounted: &Mounted<'_>, role_name: &str, age: Age) -> Result<Outcome> {
    let (name, role, caller): (_, Role, _) = mounted.use_role(role_name).await?;
    let fields = mounted.fields;
    let key = key_of(mounted.engines, &mounted.mount, age).await?;
    let unparsed =
        |problem: &dyn std::fmt::Display| Error::bad(format!("failed to parse public_key as SSH key: {problem}"));
    let text = Some(mounted.required("public_key")?).filter(|text| text.len() <= PUBLIC_KEY_BYTES);
    let subject_key = parse_ssh(text.ok_or_else(|| unparsed(&"it is too long"))?).map_err(|error| unparsed(&error))?;
    let kind = match mounted.text("cert_type")? {
        None | Some("user") => CertType::User,
        Some("host") => CertType::Host,
        Some(_) => return bad("cert_type must be either 'user' or 'host'"),
    };
    let asked = mounted.seconds("ttl")?;
    let (ttl, max_ttl) = mounted.lifetime(asked, (role.ttl, role.max_ttl));
    if asked.is_some_and(|asked| asked > max_ttl) {
        return bad(format!("ttl is larger than maximum allowed {max_ttl}"));
    }
    let ttl = if asked.is_some() { ttl } else { ttl.min(longest_lifetime(&key, role.not_before_duration)) };
    let subject = if let Owner::Subject { subject, .. } = &caller { Some(subject.as_str()) } else { None };
    let [critical_options, extensions] =
        role.options(settings::map(fields, "critical_options")?, settings::map(fields, "extensions")?)?;
    let warnings = option_warnings(kind, &critical_options, &extensions);
    let serial = OsRng.next_u64();
    let now_s = now_s();
    let content = Content {
        key_id: role.key_id(
            mounted.text("key_id")?,
            (role_name, &caller),
            &subject_key.to_bytes().map_err(|error| unparsed(&error))?,
        )?,
        key: subject_key.into(),
        comment: String::new(),
        kind,
        serial,
        principals: role.principals(kind, settings::list(fields, "valid_principals")?, subject)?,
        validity: now_s.saturating_sub(role.not_before_duration)..now_s.saturating_add(ttl),
        critical_options: Vec::from_iter(critical_options),
        extensions: Vec::from_iter(extensions),
    };
    let unsigned = Unsigned::new(content, current(&key)?.clone()).map_err(Error::bad)?;
    let deputy = mounted.engines.deputy(name.as_str(), &caller).await?;
    let signature = match authority::sign(&deputy, (&key, key.current), role.scheme()?, &unsigned.payload).await {
        // The key may just have been rotated.
        Err(error) if error.code() == ErrorCode::WrongState && age == Age::Recent => {
            return sign_again(mounted, role_name).await;
        }
        signature => signature.map_err(own)?,
    };
    let certificate = unsigned.signed(&signature).map_err(Error::bad)?;
    let data = json!({"serial_number": format!("{serial:x}"), "signed_key": format!("{}\n", certificate.trim_end())});
    Ok(Outcome { data, warnings })
}

fn sign_again<'a>(mounted: &'a Mounted<'a>, role: &'a str) -> futures::future::BoxFuture<'a, Result<Outcome>> {
    Box::pin(sign(mounted, role, Age::Fresh))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_subject_is_one_principal_whatever_it_contains() {
        let template = "{{identity.entity.name}}".to_owned();
        let role = Role {
            allow_user_certificates: true,
            allowed_users: format!("deploy,{template}"),
            default_user: template,
            allowed_users_template: true,
            default_user_template: true,
            ..Role::default()
        };
        let principals = |asked: &str, subject| {
            role.principals(CertType::User, split(asked).map(str::to_owned).collect(), subject).ok()
        };
        assert_eq!(principals("", Some("ann")).unwrap(), ["ann"]);
        assert_eq!(principals("deploy", None).unwrap(), ["deploy"]);
        for (asked, subject) in [
            ("root", Some("ann")),
            ("root", Some("*")),
            ("root", Some("ann,root")),
            ("", Some("ann,root")),
            ("", Some("*")),
            ("", None),
        ] {
            assert_eq!(principals(asked, subject), None, "{asked} for {subject:?}");
        }
    }

    #[test]
    fn a_forced_command_is_replaced_only_if_the_role_says_so() {
        let option = |name: &str| Options::from([(name.to_owned(), String::new())]);
        let mut role = Role { default_critical_options: option("force-command"), ..Role::default() };
        let names = |role: &Role, asked| {
            role.options(option(asked), Options::new()).ok().map(|[critical, _]| Vec::from_iter(critical.into_keys()))
        };
        for allowed in ["", "verify-required"] {
            role.allowed_critical_options = allowed.to_owned();
            assert_eq!(names(&role, "verify-required").unwrap(), ["force-command", "verify-required"]);
            assert_eq!(names(&role, "force-command"), None);
        }
        role.allowed_critical_options = "force-command,verify-required".to_owned();
        assert_eq!(names(&role, "verify-required").unwrap(), ["verify-required"]);
        assert!(role.options(Options::new(), option("permit-pty")).is_err());
        role.allowed_critical_options = "*".to_owned();
        assert_eq!(names(&role, "force-command"), None);
    }
}
