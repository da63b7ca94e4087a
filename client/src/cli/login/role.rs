//! `symbolon login-role`.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Subcommand, ValueEnum};
use symbolon_client::logins::{LoginMethod, LoginRole, TokenRule};
use symbolon_client::oidc::random_text;
use symbolon_client::tenants::Tenant;
use symbolon_client::{DataGrant, Error, Name, millis};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::limits;
use symbolon_protocol::payload::Pattern;
use symbolon_protocol::request::{Command as Request, Grant, LoginCommand};
use symbolon_protocol::wire::encode;

use super::{fields, json};
use crate::cli::access::{approvers, change, exact, side_effects, tenancy};
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::enforcement::BARRIER_DEADLINE;
use crate::cli::common::out::{Done, usage};
use crate::cli::common::parse::{self, AnyRole};

/// What a request leaves for a role, beside its header.
const ROLE_BYTES: usize = limits::REQUEST_BODY_BYTES - 196;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Add a login role
    Add(Box<Add>),
    /// List login roles
    List,
    /// Show a login role
    Show(Named),
    /// Remove a login role, and end its sessions
    Remove(Named),
    /// Create or remove the secret id with which a subject logs in to an approle role
    SecretId(SecretId),
    /// Add a client to the brokers of login roles, without changing anything else
    AssignBroker {
        /// Name of the client; it can act as any subject of these roles
        #[arg(value_parser = parse::name)]
        client: Name,
        /// Names of the login roles
        #[arg(value_parser = parse::name, required = true)]
        roles: Vec<Name>,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Named {
    /// Name of the login role
    #[arg(value_parser = parse::name)]
    name: Name,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Method {
    /// A CI job's token, or an OIDC provider's ID token (also called oidc)
    #[value(alias = "oidc")]
    Jwt,
    /// The token of a Kubernetes service account
    Kubernetes,
    /// A secret id from `login-role secret-id`
    Approle,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Add {
    /// Name of the login role
    #[arg(value_parser = parse::name)]
    name: Name,
    /// Kind of credential that the role accepts; `oidc` is another name for `jwt`
    #[arg(long, value_enum)]
    method: Method,
    /// Client that may open sessions, usually an agent; it can act as any subject of this role. May be repeated
    #[arg(long = "broker", value_name = "CLIENT", required = true, value_parser = parse::name)]
    brokers: Vec<Name>,
    /// The token's `iss`
    #[arg(long, value_name = "URL", value_parser = exact::issuer)]
    issuer: Option<String>,
    /// The token's `aud`; for OIDC, the client id
    #[arg(long, value_parser = exact::text)]
    audience: Option<String>,
    /// Claim that must match, by name or JSON pointer; * is a wildcard. Repeating a name allows either value
    #[arg(long = "claim", value_name = "NAME=PATTERN", value_parser = claim)]
    claims: Vec<(String, Pattern)>,
    /// Service account that may log in; * is a wildcard. May be repeated
    #[arg(long = "service-account", value_name = "NAMESPACE/NAME", value_parser = service_account)]
    service_accounts: Vec<Pattern>,
    /// Claim that names the subject in records [default: sub]
    #[arg(long, value_name = "NAME", value_parser = exact::text)]
    subject_claim: Option<String>,
    /// Role of its sessions, and the keys or secrets that it covers, such as 'encrypter=orders'. May be repeated
    #[arg(long = "grant", value_name = "ROLE=PATTERN", value_parser = grant)]
    grants: Vec<(AnyRole, String)>,
    /// Group of its sessions in policies; may be repeated
    #[arg(long = "group", value_name = "GROUP", value_parser = parse::name)]
    groups: Vec<Name>,
    /// Confine its sessions to this tenant
    #[arg(long, value_parser = parse::tenant)]
    tenant: Option<Tenant>,
    /// How long a session lasts unless it is renewed [default: 1h, or --max-ttl if that is shorter]
    #[arg(long, value_name = "DURATION", value_parser = parse::duration)]
    ttl: Option<Duration>,
    /// How long a session lasts with renewals, at most 32d [default: 24h, or --ttl if that is longer]
    #[arg(long, value_name = "DURATION", value_parser = parse::duration)]
    max_ttl: Option<Duration>,
    /// Replace an existing role with exactly these options; its sessions get the new rights, and end if its requirements or tenant change
    #[arg(long)]
    replace: bool,
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("what").required(true))]
pub(crate) struct SecretId {
    /// Name of the login role, which is also its role id
    #[arg(value_parser = parse::name)]
    role: Name,
    /// Who logs in with it, such as a host's name; records show it
    subject: String,
    /// Write a new secret id to this file, or - for standard output; it replaces the subject's earlier one
    #[arg(long, value_name = "FILE", group = "what")]
    out: Option<PathBuf>,
    /// Remove the subject's secret id, and end its sessions
    #[arg(long, group = "what")]
    remove: bool,
}

fn pattern(text: &str) -> Result<Pattern, String> {
    Pattern::new(&exact::text(text)?).map_err(|error| error.to_string())
}

fn claim(text: &str) -> Result<(String, Pattern), String> {
    let (name, value) = text.split_once('=').ok_or("write NAME=PATTERN")?;
    Ok((exact::text(name)?, pattern(value)?))
}

fn service_account(text: &str) -> Result<Pattern, String> {
    let parts = text.split_once('/').filter(|(namespace, name)| !namespace.is_empty() && !name.is_empty());
    let (namespace, name) = parts.ok_or("write NAMESPACE/NAME")?;
    pattern(&format!("system:serviceaccount:{}:{}", exact::text(namespace)?, exact::text(name)?))
}

fn grant(text: &str) -> Result<(AnyRole, String), String> {
    let (role, pattern) = text.split_once('=').ok_or("write ROLE=PATTERN, such as 'encrypter=orders'")?;
    Ok((parse::any_role(role)?, pattern.to_owned()))
}

impl Add {
    fn method(&self) -> Done<LoginMethod> {
        if self.method != Method::Kubernetes && !self.service_accounts.is_empty() {
            return usage("--service-account is for --method kubernetes", "change the method, or use --claim");
        }
        if !self.service_accounts.is_empty() && self.claims.iter().any(|(name, _)| name == "sub") {
            return usage("--service-account sets the claim `sub`", "leave --claim sub=… out");
        }
        let mut rule = match (self.method, &self.issuer, &self.audience) {
            (Method::Approle, None, None) if self.claims.is_empty() && self.subject_claim.is_none() => {
                return Ok(LoginMethod::AppRole);
            }
            (Method::Approle, ..) => {
                return usage("--method approle takes no token", "leave --issuer, --audience and the claims out");
            }
            (_, Some(issuer), Some(audience)) => TokenRule::new(issuer.clone(), audience.clone()),
            _ => return usage("a token's issuer and audience are required", "add --issuer URL and --audience NAME"),
        };
        let accounts = self.service_accounts.iter().map(|account| ("sub".to_owned(), account.clone()));
        for (name, pattern) in self.claims.iter().cloned().chain(accounts) {
            rule.claims.entry(name).or_default().insert(pattern);
        }
        if rule.claims.is_empty() {
            let hint = "add --claim NAME=PATTERN or --service-account; --claim 'sub=*' admits all, on purpose";
            return usage("this role would admit everybody who can get a token from the issuer", hint);
        }
        rule.subject_claim = self.subject_claim.clone().unwrap_or(rule.subject_claim);
        Ok(if self.method == Method::Jwt { LoginMethod::Jwt(rule) } else { LoginMethod::Kubernetes(rule) })
    }

    fn role(&self, context: &Context) -> Done<LoginRole> {
        let mut role = LoginRole::new(self.name.clone(), self.method()?);
        self.issuer
            .iter()
            .chain(&self.audience)
            .filter_map(|value| exact::doubt(value))
            .chain(self.issuer.as_deref().and_then(exact::undiscoverable))
            .for_each(|doubt| context.out.warn(&doubt));
        for (granted, pattern) in self.grants.iter().cloned() {
            self.tenant.iter().for_each(|tenant| tenancy::warn_if_outside(context, tenant, &pattern));
            match granted {
                AnyRole::Plain(plain) => role.grants.insert(Grant { role: plain, keys: pattern }),
                AnyRole::Data(data) => role.data_grants.insert(DataGrant { role: data, pattern }),
                AnyRole::Backup | AnyRole::Broker => {
                    return usage("a session cannot be a backup service or a broker", "register a client for that");
                }
            };
        }
        role.brokers = self.brokers.iter().cloned().collect();
        role.groups = self.groups.iter().cloned().collect();
        role.tenant.clone_from(&self.tenant);
        role.max_ttl_ms = self.max_ttl.map_or(role.max_ttl_ms.max(self.ttl.map_or(0, millis)), millis);
        role.ttl_ms = self.ttl.map_or(role.ttl_ms.min(role.max_ttl_ms), millis);
        role.check()?;
        Ok(role)
    }
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Add(args) => {
            let role = args.role(context)?;
            let client = context.client(BARRIER_DEADLINE).await?;
            let command = LoginCommand::PutRole { role: role.clone(), replace: args.replace };
            let put = client.put_login_role(role.clone(), args.replace);
            let stored = side_effects::reported(context, &client, command, put).await;
            let change = stored.map_err(|error| explain_size(error, &role))?;
            change::changed(context, &client, &args.name, &change, &format!("login role {} is stored", args.name))
        }
        Command::Remove(Named { name }) => {
            let client = context.client(BARRIER_DEADLINE).await?;
            let change = client.remove_login_role(&name).await?;
            change::changed(
                context,
                &client,
                &name,
                &change,
                &format!("login role {name} is removed, with its sessions"),
            )
        }
        Command::List => list(context).await,
        Command::Show(Named { name }) => show(context, &name).await,
        Command::SecretId(args) => secret_id(context, args).await,
        Command::AssignBroker { client, roles } => assign_broker(context, &client, &roles).await,
    }
}

/// One request for each role. Those that have the broker are skipped, so repeating the command completes it.
async fn assign_broker(context: &Context, broker: &Name, roles: &[Name]) -> Done {
    let client = context.client(DEADLINE).await?;
    // Nodes of an earlier release would call the request malformed.
    if client.state_version().await.is_ok_and(|version| version < 4) {
        let hint = "run `symbolon cluster upgrade`, or define each role anew with `symbolon login-role add --replace`";
        return usage("assigning a broker needs state version 4", hint);
    }
    // A misspelt name should leave nothing half done.
    for role in roles {
        if let Err(error) = client.login_role(role).await
            && error.code() == ErrorCode::NotFound
        {
            return Err(error.into());
        }
    }
    let proposed = approvers::own_waiting(&client).await;
    let mut waiting = Vec::new();
    for role in roles {
        let command = Request::from(LoginCommand::AssignBroker { role: role.clone(), client: broker.clone() });
        if let Some(proposal) = proposed.iter().find(|proposal| proposal.body.action == command) {
            client.justify_earlier(proposal.digest).await;
            waiting.push(proposal.digest);
            continue;
        }
        match client.assign_broker(role, broker).await {
            Err(error) if let Some(proposal) = error.proposal() => waiting.push(proposal),
            Err(error) if error.code() != ErrorCode::AlreadyExists => return Err(error.into()),
            Ok(_) | Err(_) => context.out.note(&format!("{broker} is among the brokers of login role {role}")),
        }
    }
    if !waiting.is_empty() {
        return Err(approvers::all_waiting(&waiting).into());
    }
    if context.out.is_json() {
        let login_roles = roles.iter().map(Name::to_string).collect();
        return context.out.json(&json::BrokerAssigned { client: broker.to_string(), login_roles });
    }
    context.out.line(&format!("client {broker} is a broker of {}, beside any others", joined(roles)))
}

/// Names the role as what is too large, where it is that and not a quota.
fn explain_size(error: Error, role: &LoginRole) -> Error {
    let bytes = encode(role).len();
    if error.code() != ErrorCode::TooLarge || bytes <= ROLE_BYTES {
        return error;
    }
    let values: usize = role.method.token_rule().iter().flat_map(|rule| rule.claims.values()).map(BTreeSet::len).sum();
    let grants = role.grants.len() + role.data_grants.len();
    let message = format!(
        "login role `{}` has {bytes} bytes, with {values} claim values and {grants} grants; the limit is about {ROLE_BYTES} bytes",
        role.name
    );
    Error::new(ErrorCode::TooLarge, message).with_hint("match several values with one * pattern, or split the role")
}

/// Refuses a new subject that only looks like the one whose secret id was to be replaced. One that is stored may keep its form.
fn check_subject(context: &Context, subject: &str, stored: &[String]) -> Done {
    if stored.iter().any(|other| other == subject) {
        return Ok(());
    }
    if let Err(problem) = exact::text(subject) {
        return usage(
            format!("subject {subject:?}: {problem}"),
            "`symbolon login-role show` lists the role's subjects",
        );
    }
    exact::doubt(subject).iter().for_each(|doubt| context.out.warn(doubt));
    for other in stored.iter().filter(|other| other.trim().eq_ignore_ascii_case(subject)) {
        context.out.warn(&format!("{other:?} is another subject, and its secret id stays valid"));
    }
    Ok(())
}

/// The file comes first: a secret id that the cluster accepts, and nobody has, would lock the subject out.
async fn secret_id(context: &Context, SecretId { role, subject, out, .. }: SecretId) -> Done {
    let client = context.client(BARRIER_DEADLINE).await?;
    let Some(path) = out else {
        let change = client.set_secret_id(&role, &subject, None).await?;
        return change::changed(context, &client, &role, &change, &format!("{subject} can no longer log in as {role}"));
    };
    let out = context.outputs().claim(&path)?;
    let secret = random_text();
    if !out.is_stdout() && path.exists() {
        return usage(format!("{} exists", path.display()), "name a new file: the old secret id may still be in use");
    }
    let record = client.login_role(&role).await.ok();
    if record.as_ref().is_some_and(|record| record.role.method != LoginMethod::AppRole) {
        return usage(format!("login role `{role}` takes tokens, not secret ids"), "name a role with --method approle");
    }
    check_subject(
        context,
        &subject,
        &record.map(|record| json::LoginRole::new(&record).secret_ids).unwrap_or_default(),
    )?;
    out.write_private(zeroize::Zeroizing::new(format!("{}\n", *secret)).as_bytes())?;
    let change = client.set_secret_id(&role, &subject, Some(&secret)).await.inspect_err(|error| {
        if !out.is_stdout() && !error.may_take_effect() && error.proposal().is_none() {
            let _ = std::fs::remove_file(&path);
        }
    })?;
    if out.is_stdout() {
        return Ok(());
    }
    let text = format!("{subject} logs in with the role id {role} and the secret id in {}", path.display());
    change::changed(context, &client, &role, &change, &text)
}

fn joined<T: ToString>(items: &[T]) -> String {
    items.iter().map(T::to_string).collect::<Vec<_>>().join(", ")
}

fn brokers(names: &[String]) -> String {
    if names.is_empty() { "none: admits nobody".to_owned() } else { joined(names) }
}

async fn list(context: &Context) -> Done {
    let records = context.client(DEADLINE).await?.login_roles().await?;
    let login_roles: Vec<_> = records.iter().map(json::LoginRole::new).collect();
    if context.out.is_json() {
        return context.out.json(&json::LoginRoles { login_roles });
    }
    let row = |role: json::LoginRole| {
        vec![
            role.name,
            role.method.to_owned(),
            role.tenant.unwrap_or_default(),
            brokers(&role.brokers),
            joined(&role.grants),
        ]
    };
    context.out.table(&["NAME", "METHOD", "TENANT", "BROKERS", "ROLES"], login_roles.into_iter().map(row).collect())
}

async fn show(context: &Context, name: &Name) -> Done {
    let role = json::LoginRole::new(&context.client(DEADLINE).await?.login_role(name).await?);
    if context.out.is_json() {
        return context.out.json(&role);
    }
    let claims: Vec<_> = role.claims.iter().map(|(name, values)| format!("{name}={}", values.join(" or "))).collect();
    let [ttl, max_ttl] =
        [role.ttl_seconds, role.max_ttl_seconds].map(|seconds| parse::format_duration(seconds * 1_000));
    fields::print_fields(
        context,
        [
            ("login role", role.name),
            ("method", role.method.to_owned()),
            ("issuer", role.issuer.unwrap_or_default()),
            ("audience", role.audience.unwrap_or_default()),
            ("claims", joined(&claims)),
            ("subject", role.subject_claim.unwrap_or_default()),
            ("secret ids", joined(&role.secret_ids)),
            ("brokers", brokers(&role.brokers)),
            ("roles", joined(&role.grants)),
            ("groups", joined(&role.groups)),
            ("tenant", role.tenant.unwrap_or_default()),
            ("lifetime", format!("{ttl}, with renewals {max_ttl}")),
        ],
    )
}
