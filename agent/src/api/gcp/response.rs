//! A response of Google's REST API.

use serde_json::Value;

use crate::http::{self, Response};

pub(super) fn respond(status: u16, body: &Value) -> Response {
    http::respond(status, "application/json; charset=UTF-8", body.to_string())
}
