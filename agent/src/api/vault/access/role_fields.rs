//! The paths below an AppRole at which one of its settings is read, written or reset. Policies name them to grant no more.

use serde_json::{Map, Value, json};

use super::Administration;
use super::auth_mounts::Found;
use super::roles::is_empty;
use crate::api::vault::call::{Call, Verb};
use crate::api::vault::error::{Error, Result, bad};
use crate::api::vault::reply::{Data, Reply, data};
use crate::backend::Writes;

/// The last segment of each path, and the parameter that it stands for.
const FIELDS: [(&str, &str); 8] = [
    ("policies", "token_policies"),
    ("period", "token_period"),
    ("token-ttl", "token_ttl"),
    ("token-max-ttl", "token_max_ttl"),
    ("token-bound-cidrs", "token_bound_cidrs"),
    ("secret-id-ttl", "secret_id_ttl"),
    ("secret-id-num-uses", "secret_id_num_uses"),
    ("secret-id-bound-cidrs", "secret_id_bound_cidrs"),
];

/// The parameter that a segment below a role stands for.
pub(super) fn field_at(segment: &str) -> Option<&'static str> {
    FIELDS.into_iter().find(|(known, _)| *known == segment).map(|(_, field)| field)
}

impl Administration<'_> {
    /// The table of the call has left only that parameter, under its present or its former name.
    pub(super) async fn role_field(&self, mount: &Found, role: &str, field: &str) -> Result<Reply> {
        let at_role = async |verb, fields| {
            let call = &Call { verb, fields, ..*self.call };
            // A role that is removed meanwhile must not come back.
            Box::pin(Administration { call, writes: Writes::OnlyUpdate, ..*self }.role(mount, &[role])).await
        };
        let Data::Parsed(settings) = at_role(Verb::Read, Map::new().into()).await?.data else {
            return Err(Error::absent());
        };
        let value = settings.get(field);
        let given = self.call.fields.clone().into_values();
        match self.call.verb {
            Verb::Read => data(json!({field: value})),
            Verb::Write if given.is_empty() => bad(format!("missing {field}")),
            Verb::Write if field.ends_with("_cidrs") && given.values().all(is_empty) => {
                bad(format!("missing {field}: to remove the restriction, use DELETE"))
            }
            Verb::Write => at_role(Verb::Write, self.call.fields.clone()).await,
            Verb::Delete => {
                let unset = if value.is_some_and(Value::is_number) { json!(0) } else { json!([]) };
                at_role(Verb::Write, Map::from_iter([(field.to_owned(), unset)]).into()).await
            }
            Verb::List | Verb::Patch => Err(Error::unsupported_operation()),
        }
    }
}
