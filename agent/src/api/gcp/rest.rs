//! The form that both transports give a call.

use super::call::camel_case;
use super::error::{Result, no_route};
use crate::base::fields::Fields;
use crate::http::Request;

pub(super) const BODY_BYTES: usize = 512 * 1024;

/// A call in the terms of the REST API.
pub(super) struct RestCall {
    pub(super) method: String,
    /// The path after `/v1/`.
    pub(super) resource: String,
    /// What follows the resource and a colon, such as `encrypt`.
    pub(super) verb: String,
    pub(super) body: Fields,
    pub(super) query: Fields,
}

impl RestCall {
    pub(super) async fn read(request: &mut Request) -> Result<Self> {
        let body = request.body(BODY_BYTES).await?;
        let body = Fields::parse(&request.inflate(body, "content-encoding", BODY_BYTES).await?)?;
        let path = request.decoded_path();
        let path = path.strip_prefix("/v1/").ok_or_else(no_route)?;
        let (resource, verb) = path.rsplit_once(':').filter(|(_, verb)| !verb.contains('/')).unwrap_or((path, ""));
        // Java's clients cannot send PATCH.
        let method = request.header("x-http-method-override").filter(|_| request.method() == "POST");
        Ok(Self {
            method: method.unwrap_or(request.method()).to_owned(),
            resource: resource.to_owned(),
            verb: verb.to_owned(),
            body: body.renamed(camel_case),
            query: request.query().renamed(camel_case),
        })
    }
}
