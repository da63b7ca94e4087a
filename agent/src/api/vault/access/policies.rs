//! `sys/policies/acl`, and `sys/policy`, which calls the text `rules`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use symbolon_client::Name;
use symbolon_client::delegation::{AclPolicy, Collection, Record, RecordId, shown_name};
use symbolon_files::escape::excerpt;

use super::{Administration, OPT_IN, policy_name};
use crate::api::vault::call::Verb;
use crate::api::vault::error::{Error, Result, bad};
use crate::api::vault::reply::Reply;
use crate::auth::acl::{DEFAULT, DEFAULT_TEXT, Policy, ROOT};
use crate::base::fields::{PADDED, decode};

/// How many rules a reply names for each kind of warning.
const NAMED: usize = 8;
const FILE_NAME: &str = "this looks like the name of a file: `policy=@FILE` sends its content";

fn parse(text: &str) -> Result<Policy> {
    Policy::parse(text).or_else(|problem| {
        let is_one_word = !text.trim().contains(|c: char| c.is_whitespace() || matches!(c, '{' | '"'));
        bad(format!("failed to parse policy: {}", if is_one_word { FILE_NAME } else { &problem }))
    })
}

impl Administration<'_> {
    pub(super) async fn policy(&self, path: &[&str], text_field: &str) -> Result<Reply> {
        if path.is_empty() {
            return match self.call.verb {
                Verb::List | Verb::Read => self.list_policies().await,
                _ => Err(Error::unsupported_operation()),
            };
        }
        let name = policy_name(&path.join("/"));
        match (self.call.verb, name) {
            (Verb::Read, Err(_)) => Err(Error::absent()),
            (_, Err(error)) => Err(error),
            (Verb::Read, Ok(name)) => {
                let text = match self.records.get(&RecordId::Policy(name.clone())).await?.map(|stored| stored.record) {
                    Some(Record::Policy(policy)) => policy.text,
                    _ if name.as_str() == DEFAULT => DEFAULT_TEXT.to_owned(),
                    _ if name.as_str() == ROOT => String::new(),
                    _ => return Err(Error::absent()),
                };
                let warnings = match Policy::parse(&text) {
                    Ok(policy) => self.warnings(&policy).await?,
                    Err(problem) => vec![format!("this agent refuses the tokens that have this policy: {problem}")],
                };
                Ok(Reply { warnings, ..Reply::flat(json!({"name": shown_name(&name), text_field: text})) })
            }
            (Verb::Write, Ok(name)) if name.as_str() == ROOT => bad("cannot update \"root\" policy"),
            (Verb::Write, Ok(name)) => self.write_policy(name).await,
            (Verb::Delete, Ok(name)) if [ROOT, DEFAULT].contains(&name.as_str()) => {
                bad(format!("cannot delete {name} policy"))
            }
            (Verb::Delete, Ok(name)) => self.remove(RecordId::Policy(name)).await,
            (Verb::List | Verb::Patch, _) => Err(Error::unsupported_operation()),
        }
    }

    async fn list_policies(&self) -> Result<Reply> {
        let mut names = BTreeSet::from([DEFAULT.to_owned()]);
        for record in self.all(Collection::Policies).await? {
            if let Record::Policy(policy) = record {
                names.insert(shown_name(&policy.name));
            }
        }
        let names = Vec::from_iter(names.into_iter().chain([ROOT.to_owned()]));
        Ok(Reply::flat(json!({"keys": names, "policies": names})))
    }

    async fn write_policy(&self, name: Name) -> Result<Reply> {
        let fields = &self.call.fields;
        let given = [fields.text("policy")?, fields.text("rules")?].into_iter().flatten().find(|text| !text.is_empty());
        let given = given.ok_or_else(|| Error::bad("'policy' parameter not supplied or empty"))?;
        let decoded = decode(&PADDED, given).and_then(|bytes| String::from_utf8(bytes.to_vec()).ok());
        let text = decoded.filter(|text| !text.is_empty()).unwrap_or_else(|| given.to_owned());
        let record = Record::Policy(AclPolicy { name, text: text.clone() });
        record.check().map_err(|refusal| Error::bad(refusal.message))?;
        let policy = parse(&text)?;
        if let Some(fault) = &policy.fault {
            return bad(format!("failed to parse policy: {fault}"));
        }
        if policy.needs_version_5() {
            self.require_version_5("a policy with templates").await?;
        }
        let warnings = self.warnings(&policy).await?;
        let reply = self.update(&record.id(), |_| Ok(record.clone())).await?;
        Ok(if warnings.is_empty() { reply } else { Reply { warnings, ..Reply::new(Value::Null) } })
    }

    /// Names the rules that are without effect.
    async fn warnings(&self, policy: &Policy) -> Result<Vec<String>> {
        let accessors = if policy.concerns_auth_mounts() { self.records.accessors().await? } else { BTreeMap::new() };
        let mut warnings = Vec::from_iter(policy.mistakes().take(NAMED));
        let unknown = policy.accessors().into_iter().filter(|named| !accessors.values().any(|known| known == named));
        warnings.extend(unknown.take(NAMED).map(|accessor| {
            format!("no auth mount has the accessor {:?}, so no token fills its templates", excerpt(accessor))
        }));
        if !policy.unknown_groups(&[]).is_empty() {
            let unknown = policy.unknown_groups(&self.records.groups().await?).into_iter().take(NAMED);
            warnings.extend(unknown.map(|group| {
                format!("no group has the name or id {:?}, so no token fills its templates", excerpt(group))
            }));
        }
        let patterns = policy.administrative_patterns(&Vec::from_iter(accessors.keys().map(Name::as_str)));
        if !patterns.is_empty() && self.records.administration().await?.is_none() {
            let named = Vec::from_iter(patterns.iter().take(NAMED).map(|pattern| format!("{:?}", excerpt(pattern))));
            let more = if patterns.len() > NAMED { " and others" } else { "" };
            warnings.push(format!(
                "the rules for {}{more} grant nothing that administers policies, auth methods, groups or tokens: {OPT_IN}",
                named.join(", ")
            ));
        }
        Ok(warnings)
    }
}
