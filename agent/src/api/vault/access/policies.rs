//! `sys/policies/acl`, and `sys/policy`, which calls the text `rules`.

use std::collections::BTreeSet;

use serde_json::json;
use symbolon_client::Name;
use symbolon_client::delegation::{AclPolicy, Collection, Record, RecordId};

use super::{Administration, named};
use crate::api::vault::call::Verb;
use crate::api::vault::error::{Error, Result, bad};
use crate::api::vault::reply::{Reply, warned};
use crate::auth::acl::{DEFAULT, DEFAULT_TEXT, Policy, ROOT};
use crate::base::fields::{PADDED, decode};

const ADMINISTRATION: [&str; 3] = ["sys/policies/", "sys/policy/", "sys/auth/"];
const NOT_GRANTED: &str = "only an owner's token administers policies and auth methods, so this policy's rules for \
                           them grant nothing";

fn warning(policy: &Policy) -> Option<String> {
    ADMINISTRATION.iter().any(|folder| policy.grants_below(folder)).then(|| NOT_GRANTED.to_owned())
}

impl Administration<'_> {
    pub(super) async fn policy(&self, path: &[&str], text_field: &str) -> Result<Reply> {
        if path.is_empty() {
            return match self.call.verb {
                Verb::List | Verb::Read => self.list_policies().await,
                _ => Err(Error::unsupported_operation()),
            };
        }
        let name = named("policy", &path.join("/"));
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
                let warnings = Vec::from_iter(Policy::parse(&text).ok().as_ref().and_then(warning));
                Ok(Reply { warnings, ..Reply::flat(json!({"name": name.as_str(), text_field: text})) })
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
                names.insert(policy.name.to_string());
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
        let policy = Policy::parse(&text).or_else(|problem| bad(format!("failed to parse policy: {problem}")))?;
        let reply = self.update(&record.id(), |_| Ok(record.clone())).await?;
        warning(&policy).map_or(Ok(reply), warned)
    }
}
