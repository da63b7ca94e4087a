//! What a handler answers, and how that is sent.

use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::error::{Error, Result};
use crate::base::fields::extend;
use crate::base::random::random_uuid;
use crate::engines::outcome::{Leased, Outcome};
use crate::http::{self, JSON, Response};

pub(super) const NO_CONTENT: u16 = 204;
const ENVELOPE: [&str; 9] =
    ["request_id", "lease_id", "renewable", "lease_duration", "data", "wrap_info", "warnings", "auth", "mount_type"];

/// Vault's envelope, without the fields that are always the same.
pub(super) struct Reply {
    pub(super) status: u16,
    pub(super) data: Data,
    pub(super) auth: Value,
    pub(super) warnings: Vec<String>,
    /// The id of its lease, and the seconds that are left of it.
    pub(super) lease: Option<(String, u64)>,
    /// Members of the envelope that Vault adds or sets otherwise for this call.
    pub(super) top: Value,
}

#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum Data {
    Parsed(Value),
    /// Holds a secret as it was written, so that no number is rounded.
    Exact(Box<RawValue>),
    /// A file with this content type, which is sent without the envelope.
    #[serde(skip)]
    File(&'static str, Vec<u8>),
}

impl Reply {
    pub(super) const fn new(data: Value) -> Self {
        Self {
            status: 200,
            data: Data::Parsed(data),
            auth: Value::Null,
            warnings: Vec::new(),
            lease: None,
            top: Value::Null,
        }
    }

    /// Vault's oldest calls have their data beside the envelope's own members too.
    pub(super) fn flat(data: Value) -> Self {
        let mut top = data.clone();
        top.as_object_mut().into_iter().for_each(|top| top.retain(|name, _| !ENVELOPE.contains(&name.as_str())));
        Self { top, ..Self::new(data) }
    }

    pub(super) fn file(content_type: &'static str, content: impl Into<Vec<u8>>) -> Self {
        Self { data: Data::File(content_type, content.into()), ..Self::new(Value::Null) }
    }

    pub(super) fn exact(data: Box<RawValue>) -> Self {
        Self { data: Data::Exact(data), ..Self::new(Value::Null) }
    }

    pub(super) fn send(self) -> Result<Response> {
        #[derive(Serialize)]
        struct Envelope {
            #[serde(flatten)]
            rest: Value,
            data: Data,
        }
        if self.status == NO_CONTENT {
            return Ok(http::respond(NO_CONTENT, JSON, String::new()));
        }
        if let Data::File(content_type, content) = self.data {
            return Ok(http::respond(self.status, content_type, content));
        }
        let renewable = self.lease.is_some();
        let (id, seconds) = self.lease.unwrap_or_default();
        let mut rest =
            json!({"request_id": random_uuid(), "lease_id": id, "renewable": renewable, "lease_duration": seconds});
        let warnings = Some(self.warnings).filter(|warnings| !warnings.is_empty());
        extend(&mut rest, json!({"wrap_info": null, "warnings": warnings, "auth": self.auth, "mount_type": ""}));
        extend(&mut rest, self.top);
        let body = serde_json::to_string(&Envelope { rest, data: self.data });
        Ok(http::respond(self.status, JSON, body.map_err(|_| Error::new(500, "the reply cannot be encoded"))?))
    }
}

impl From<Outcome> for Reply {
    fn from(Outcome { data, warnings }: Outcome) -> Self {
        Self { warnings, ..Self::new(data) }
    }
}

impl From<Leased> for Reply {
    fn from(Leased { id, seconds, outcome }: Leased) -> Self {
        Self { lease: Some((id, seconds)), ..Self::from(outcome) }
    }
}

pub(super) fn data(data: Value) -> Result<Reply> {
    Ok(Reply::new(data))
}

pub(super) fn no_content() -> Result<Reply> {
    Ok(Reply { status: NO_CONTENT, ..Reply::new(Value::Null) })
}

/// A reply that has only a warning.
pub(super) fn warned(warning: String) -> Result<Reply> {
    Ok(Reply { warnings: vec![warning], ..Reply::new(Value::Null) })
}

/// The reply to a change that has no result, and may have a warning.
pub(super) fn done(warning: Option<String>) -> Result<Reply> {
    warning.map_or_else(no_content, warned)
}

/// The reply to a LIST.
pub(super) fn listing(keys: impl IntoIterator<Item = String>, is_truncated: bool) -> Result<Reply> {
    let keys: Vec<String> = keys.into_iter().collect();
    if keys.is_empty() {
        return Err(Error::absent());
    }
    let warnings = Vec::from_iter(is_truncated.then(|| "the list is too long, and was cut short".to_owned()));
    Ok(Reply { warnings, ..Reply::new(json!({"keys": keys})) })
}
