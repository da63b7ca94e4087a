//! A response of AWS KMS.

use hyper::header::HeaderValue;
use serde_json::Value;

use crate::base::random::random_uuid;
use crate::http::{self, Response};

pub(super) fn respond(status: u16, body: &Value) -> Response {
    let mut response = http::respond(status, "application/x-amz-json-1.1", body.to_string());
    response.headers_mut().extend(
        HeaderValue::try_from(random_uuid())
            .ok()
            .map(|id| (hyper::header::HeaderName::from_static("x-amzn-requestid"), id)),
    );
    response
}
