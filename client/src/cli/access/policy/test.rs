//! `symbolon policy test`: a file of expected decisions, about a cluster or about policies in files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::Deserialize;
use symbolon_client::audit::rights::decide_offline;
use symbolon_client::describe::question::{action, completed, default_key, is_about_secret, path};
use symbolon_client::{Client, DataGrant, Error, KeyPurpose, Name, Question, now_ms};
use symbolon_files::config::read_toml;
use symbolon_files::escape::excerpt;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::internal::backup::BACKUP_GROUP;
use symbolon_protocol::kind::KeyOrigin;
use symbolon_protocol::lifecycle::{KeyState, STATES};
use symbolon_protocol::payload;
use symbolon_protocol::policy::{Asker, Decision, KeyFacts, Policies, Subject, is_about_key};
use symbolon_protocol::request::{Grant, Role};
use symbolon_protocol::state::policies::PolicyRecord;

use super::file::read_policy;
use super::question::{answer, describe_question};
use crate::cli::access::json;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::files;
use crate::cli::common::out::{Done, Stop, fail};
use crate::cli::common::parse::{self, AnyRole};

/// Exit code when something is not as expected.
const MISSED: u8 = 1;

/// The file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Expectations {
    /// Policies by name, each with its file, seen from this one. Without them the cluster is asked.
    #[serde(default)]
    policies: BTreeMap<String, String>,
    /// Clients that the expectations are about.
    #[serde(default)]
    clients: BTreeMap<String, Who>,
    /// Keys that they are about.
    #[serde(default)]
    keys: BTreeMap<String, What>,
    /// What is expected.
    expect: Vec<Expected>,
}

/// A client.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Who {
    groups: Vec<String>,
    /// Each a role and the keys or secrets that it is for: `signer release*`, `secret-reader shop/*`.
    roles: Vec<String>,
}

/// A key.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct What {
    tags: BTreeMap<String, String>,
    threshold: usize,
    /// `active` unless said otherwise.
    state: Option<String>,
    /// `sign` unless said otherwise.
    purpose: Option<String>,
    /// `master`, for instance.
    class: Option<String>,
    /// The type of the payloads that it signs, such as `sshsig`; `raw` unless said otherwise.
    signs: Option<String>,
    /// `ed25519` unless said otherwise.
    suite: Option<String>,
    /// Whether its origin is `imported`.
    imported: bool,
}

/// A question with its answer.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Expected {
    client: String,
    action: String,
    key: Option<String>,
    /// A string or a TOML date.
    at: Option<toml::Value>,
    #[serde(default)]
    context: BTreeMap<String, String>,
    /// Whether it is permitted.
    permitted: bool,
    /// The policies that decide; any where none are named.
    by: Option<BTreeSet<String>>,
}

fn wrong<T>(what: impl std::fmt::Display) -> Done<T> {
    fail(ErrorCode::InvalidArgument, format!("invalid expectations: {}", excerpt(&what.to_string())))
}

fn named(text: &str) -> Done<Name> {
    parse::name(text).or_else(wrong)
}

impl Expected {
    fn question(&self) -> Done<Question> {
        let at = match &self.at {
            None => None,
            Some(toml::Value::String(text)) => Some(text.clone()),
            Some(toml::Value::Datetime(date)) => Some(date.to_string()),
            Some(_) => return wrong("`at` must be a date, such as 2027-01-04T09:30:00Z"),
        };
        let at = at.as_deref().map(parse::when).transpose().or_else(wrong)?;
        Ok(Question {
            client: named(&self.client)?,
            action: action(&self.action),
            key: self.key.as_deref().map(named).transpose()?,
            at_ms: at.map(|at| at.at_ms(now_ms())),
            context: self.context.clone(),
        })
    }
    fn is_met(&self, found: &Decision) -> bool {
        self.permitted == found.permitted && self.by.as_ref().is_none_or(|by| *by == found.policies)
    }
    fn words(&self) -> String {
        let by = self.by.iter().flatten().cloned().collect::<Vec<_>>().join(", ");
        let by = if by.is_empty() { by } else { format!(" by {by}") };
        format!("{}{by}", if self.permitted { "permitted" } else { "denied" })
    }
}

pub(super) async fn run(context: &Context, file: &Path) -> Done {
    let expectations: Expectations = read_toml(file).map_err(files::refused(ErrorCode::InvalidArgument, file))?;
    let judge = if expectations.policies.is_empty() {
        Judge::Cluster(Box::new(context.client(DEADLINE).await?))
    } else {
        Judge::Files(Box::new(Files::read(&expectations, file.parent().unwrap_or(Path::new("")))?))
    };
    let mut passed = 0;
    let mut failed = Vec::new();
    for (number, expected) in (1..).zip(&expectations.expect) {
        let question = expected.question()?;
        let asked = describe_question(&question);
        let found = judge.decide(question).await?;
        if expected.is_met(&found) {
            passed += 1;
        } else {
            let words = answer(&found);
            failed.push((
                json::Missed { number, question: asked, expected: expected.words(), found: found.into() },
                words,
            ));
        }
    }
    report(context, passed, failed)
}

fn report(context: &Context, passed: usize, failed: Vec<(json::Missed, String)>) -> Done {
    let is_met = failed.is_empty();
    if context.out.is_json() {
        let failed = failed.into_iter().map(|(missed, _)| missed).collect();
        context.out.json(&json::Expectations { passed, failed })?;
    } else {
        for (missed, words) in &failed {
            let json::Missed { number, question, expected, .. } = missed;
            context.out.line(&format!("{number}. {question}: expected {expected}, is {words}"))?;
        }
        context.out.line(&format!("{passed} as expected, {} not", failed.len()))?;
    }
    if is_met { Ok(()) } else { Err(Stop::Told(MISSED)) }
}

/// Who says what is decided.
enum Judge {
    Cluster(Box<Client>),
    Files(Box<Files>),
}

impl Judge {
    async fn decide(&self, question: Question) -> Done<Decision> {
        match self {
            Self::Cluster(client) => Ok(client.check_policy(completed(client, question).await?).await?),
            Self::Files(files) => files.decide(&question),
        }
    }
}

/// Policies in files, and what they are asked about.
struct Files {
    policies: Policies,
    clients: BTreeMap<Name, (Asker, BTreeSet<DataGrant>)>,
    keys: BTreeMap<Name, KeyFacts>,
}

impl Files {
    fn read(expectations: &Expectations, directory: &Path) -> Done<Self> {
        let mut records = Vec::new();
        for (name, file) in &expectations.policies {
            let (text, _) = read_policy(&directory.join(file))?;
            records.push(PolicyRecord { name: named(name)?, text, put_by: named("nobody")?, put_ms: 0 });
        }
        let policies = Policies::read(&records).map_err(|fault| Error::new(ErrorCode::Internal, fault.to_string()))?;
        let clients = expectations.clients.iter().map(|(name, who)| asker(named(name)?, who));
        let keys = expectations.keys.iter().map(|(name, what)| key(named(name)?, what));
        Ok(Self { policies, clients: clients.collect::<Done<_>>()?, keys: keys.collect::<Done<_>>()? })
    }

    fn decide(&self, question: &Question) -> Done<Decision> {
        let Question { client, action, key, context, .. } = question;
        let Some(asker) = self.clients.get(client) else {
            return wrong(format!("there is no client `{client}`"));
        };
        path(action, context)?;
        let of_secret = is_about_secret(action);
        let key = &if of_secret && key.is_none() { Some(default_key()?) } else { key.clone() };
        let subject = match (is_about_key(action), key) {
            (Some(false), None) => Subject::Cluster(named("test")?),
            (Some(true), Some(name)) => {
                Subject::Key(self.keys.get(name).cloned().unwrap_or_else(|| KeyFacts::missing(name.clone())))
            }
            (None, _) => return wrong(format!("unknown action `{action}`")),
            _ => return wrong(format!("`{action}` takes {} key", if key.is_some() { "no" } else { "a" })),
        };
        Ok(decide_offline(&self.policies, asker, &Question { key: key.clone(), ..question.clone() }, &subject)?)
    }
}

fn asker(name: Name, who: &Who) -> Done<(Name, (Asker, BTreeSet<DataGrant>))> {
    let mut grants = BTreeSet::new();
    let mut data = BTreeSet::new();
    let mut groups: BTreeSet<Name> = who.groups.iter().map(|group| named(group)).collect::<Done<_>>()?;
    for text in &who.roles {
        let (role, pattern) = text.split_once(' ').unwrap_or((text, "*"));
        match parse::any_role(role).or_else(wrong)? {
            AnyRole::Plain(role) => grants.extend([Grant { role, keys: pattern.to_owned() }]),
            AnyRole::Data(role) => data.extend([DataGrant { role, pattern: pattern.to_owned() }]),
            AnyRole::Backup => {
                grants.insert(Grant { role: Role::Auditor, keys: "*".to_owned() });
                groups.insert(named(BACKUP_GROUP)?);
            }
            // A broker has no right to any key.
            AnyRole::Broker => {}
        }
    }
    grants.iter().try_for_each(Grant::check)?;
    data.iter().try_for_each(DataGrant::check)?;
    Ok((name.clone(), (Asker { name, groups, grants }, data)))
}

fn key(name: Name, what: &What) -> Done<(Name, KeyFacts)> {
    let state = match &what.state {
        Some(text) => STATES.into_iter().find(|state| state.name() == text),
        None => Some(KeyState::Active),
    };
    let Some(state) = state else { return wrong(format!("key `{name}` has an unknown state")) };
    let tags = what.tags.clone();
    let threshold = what.threshold;
    let class = what.class.as_deref().map(parse::class).transpose().or_else(wrong)?;
    let signs = what.signs.as_deref().unwrap_or(payload::RAW);
    let Some(signs) = payload::TYPES.into_iter().find(|known| *known == signs) else {
        return wrong(format!(
            "key `{name}` has unknown payload type `{signs}`; the types are {}",
            payload::TYPES.join(", ")
        ));
    };
    let purpose = what.purpose.as_deref().map_or(Ok(KeyPurpose::Sign), parse::purpose).or_else(wrong)?;
    if purpose.protects_data() && what.signs.is_some() {
        return wrong(format!("key `{name}` has purpose `{purpose}`, so it signs nothing"));
    }
    let facts = KeyFacts { tags, threshold, state: Some(state), class, signs, ..KeyFacts::missing(name.clone()) };
    let suite = what.suite.as_deref().map(parse::suite).transpose().or_else(wrong)?;
    let origin = if what.imported { KeyOrigin::Imported } else { KeyOrigin::Generated };
    Ok((name, facts.for_purpose(purpose).with_suite(suite.unwrap_or_default()).with_origin(origin)))
}
