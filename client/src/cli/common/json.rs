//! The JSON views that all groups share: errors, and how far a change is enforced. Each group has its own in its `json`.
//!
//! `-o json` prints one document per command, complete, and the same in every release of the same major number. Times are RFC 3339
//! in UTC; ids and public keys are hexadecimal; nodes are named as in genesis; what is unknown or does not apply is `null`; fields
//! may be added, never renamed or removed. Errors stand alone on standard error ([`ErrorDocument`]); a warning beside a good result
//! is a line `{"warning": text}` there.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;
use symbolon_client::{Client, Error};
use symbolon_protocol::error::Detail;

use super::names::node_names;

/// Every error: `{"error": {...}}`.
#[derive(Debug, Serialize)]
pub(crate) struct ErrorDocument {
    error: ErrorBody,
}

#[derive(Debug, Serialize)]
struct ErrorBody {
    /// An error code, as `symbolon help errors` lists them.
    code: &'static str,
    message: String,
    /// What to do next.
    hint: String,
    /// The request, where one was sent.
    request_id: Option<String>,
    /// Whether the same command may succeed later.
    retryable: bool,
    /// For scripts, by code; `below_threshold` has `reachable`, `needed` and `unreachable`. `warnings` where there were any.
    details: BTreeMap<String, Value>,
}

impl ErrorDocument {
    pub(crate) fn new(error: &Error, warnings: Vec<String>) -> Self {
        let value = |detail: &Detail| match detail {
            Detail::Text(text) => Value::from(text.as_str()),
            Detail::Number(number) => Value::from(*number),
            Detail::List(list) => Value::from(list.clone()),
        };
        let mut details: BTreeMap<_, _> = error.details().iter().map(|(k, v)| (k.clone(), value(v))).collect();
        if !warnings.is_empty() {
            details.insert("warnings".to_owned(), Value::from(warnings));
        }
        Self {
            error: ErrorBody {
                code: error.code().row().name,
                message: error.message().to_owned(),
                hint: error.hint().to_owned(),
                request_id: error.request_id().map(|id| id.to_string()),
                retryable: error.is_retryable(),
                details,
            },
        }
    }
}

/// Each row of `help errors`.
#[derive(Debug, Serialize)]
pub(crate) struct ErrorRow {
    pub(crate) code: &'static str,
    pub(crate) exit: u8,
    /// Number of google.rpc.Code.
    pub(crate) grpc: i32,
    /// `caller`, `peer`, `environment` or `bug`.
    pub(crate) fault: &'static str,
    pub(crate) retryable: bool,
    pub(crate) hint: &'static str,
}

/// How far a right is gone that was taken away.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Enforcement {
    /// How far a withdrawal is enforced. `byzantine`: even with one Byzantine voter; `crash`: if all voters are honest;
    /// `no`: committed, but nodes that have not received it may still act. Null if nothing is withdrawn.
    enforced: Option<&'static str>,
    /// Voters and holders that did not confirm.
    missing: Vec<String>,
}

impl Enforcement {
    pub(crate) fn new(client: &Client, enforcement: Option<&symbolon_client::Enforcement>) -> Self {
        enforcement.map_or_else(Self::default, |found| Self {
            enforced: Some(found.enforced.name()),
            missing: node_names(client, &found.missing),
        })
    }
}

/// Why a node does not answer.
#[derive(Debug, Serialize)]
pub(crate) struct NodeError {
    pub(crate) code: &'static str,
    pub(crate) message: String,
}

#[cfg(test)]
mod tests {
    use symbolon_protocol::error::{ErrorCode, Refusal};

    use super::*;

    #[test]
    fn errors_have_the_shape_that_scripts_rely_on() {
        let refusal = Refusal::new(ErrorCode::BelowThreshold, "2 of 3 needed signers can be reached")
            .with("reachable", Detail::Number(2))
            .with("needed", Detail::Number(3))
            .with("unreachable", Detail::List(vec!["node4".to_owned()]));
        let document = serde_json::to_value(ErrorDocument::new(&Error::from(refusal), Vec::new()));
        let expected = serde_json::json!({"error": {
            "code": "below_threshold",
            "message": "2 of 3 needed signers can be reached",
            "hint": "bring back enough holders; if they are lost for good, see `symbolon restore --help`",
            "request_id": null,
            "retryable": true,
            "details": {"reachable": 2, "needed": 3, "unreachable": ["node4"]},
        }});
        assert_eq!(document.ok(), Some(expected));
    }
}
