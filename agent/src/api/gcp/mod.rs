//! Google Cloud KMS over REST and gRPC (`docs/reference/compatibility.md`).
//!
//! Key `K` of ring `R` is the key `R/K`, or for the ring `default` just `K`. A tenant's credentials name their tenant as the
//! project, and the key is then below it. Any other project, and the location, are repeated and otherwise ignored.

mod call;
mod crypto;
mod error;
mod grpc;
mod keys;
mod methods;
mod properties;
mod resources;
mod response;
mod rest;
mod rings;
mod versions;

use serde_json::Value;
use symbolon_protocol::error::ErrorCode;

use self::call::{Call, camel_case};
use self::error::{Code, Error, Result, invalid, no_route};
use self::methods::Binding;
use self::resources::Ring;
use self::response::respond;
use self::rest::RestCall;
use crate::backend::{Age, Backend};
use crate::base::audit;
use crate::base::fields::{Fields, Malformed};
use crate::base::parameters::{self, GOOGLE};
use crate::http::{self, Access, Request, Response};

pub(crate) struct Api {
    grpc: grpc::Service,
}

impl Api {
    pub(crate) fn new() -> std::result::Result<Self, symbolon_client::Error> {
        let broken = || symbolon_client::Error::new(ErrorCode::Internal, "the built-in gRPC descriptors are invalid");
        Ok(Self { grpc: grpc::Service::new().ok_or_else(broken)? })
    }
}

impl http::Api for Api {
    type Error = Error;

    const SERVES_HTTP2: bool = true;

    async fn handle(&self, Access { credentials, .. }: &Access, request: &mut Request) -> Result<Response> {
        let bearer = credentials.by_token(request.bearer_token().unwrap_or_default()).await?;
        let backend = &bearer
            .ok_or_else(|| Error::new(Code::Unauthenticated, "Request had invalid authentication credentials."))?
            .backend;
        if grpc::is_used_by(request) {
            let method = self.grpc.method(request)?;
            return method.respond(method.read(request).await?.run(backend).await?);
        }
        Ok(respond(200, &RestCall::read(request).await?.run(backend).await?))
    }

    fn adapt_error(request: &Request, error: &Error) -> Option<Response> {
        grpc::is_used_by(request).then(|| error.grpc_status().into_http())
    }
}

impl RestCall {
    async fn run(self, backend: &Backend) -> Result<Value> {
        let Self { method, resource, verb, body, query } = self;
        let segments: Vec<&str> = resource.split('/').collect();
        let binding = Binding::of_rest(&method, &segments, &verb);
        audit::note(|entry| {
            entry.set_operation(binding.map_or(method.as_str(), |binding| binding.rpc));
            entry.path = Some(format!("/v1/{resource}"));
        });
        let ["projects", project, "locations", location, rest @ ..] = segments.as_slice() else {
            return Err(no_route());
        };
        // That one works while the cluster is down.
        let root = if verb == "generateRandomBytes" { String::new() } else { backend.root().await? };
        if let Some(tenant) = root.strip_suffix('/').filter(|tenant| tenant != project) {
            return Err(Error::new(
                Code::PermissionDenied,
                format!("these credentials are for the project `{tenant}` only"),
            ));
        }
        let field = binding.and_then(|binding| binding.body);
        let message = request_message(query, body, field, &verb)?;
        let rpc = binding.map_or("", |binding| binding.rpc);
        let admitted = parameters::admit(GOOGLE, rpc, &[], message).map_err(Malformed::from)?;
        let query = admitted.fields.clone();
        let body = field.map_or_else(|| Ok(query.clone()), |field| query.object(field))?;
        let call = Call { backend, root, location: format!("projects/{project}/locations/{location}"), body, query };
        let reply = Box::pin(route(&call, &method, rest, &verb)).await?;
        admitted.finish();
        Ok(reply)
    }
}

/// Puts together what REST spreads over query and body. The body is one `field`, or with a `verb` the whole message.
fn request_message(query: Fields, mut body: Fields, field: Option<&str>, verb: &str) -> Result<Fields> {
    // The other nested objects have labels, or names of one word.
    if body.get("versionTemplate").is_some() {
        body.set("versionTemplate", body.object("versionTemplate")?.renamed(camel_case).into_values());
    }
    let mut message = query.into_values();
    match field {
        Some(field) => message.extend([(field.to_owned(), body.into_values().into())]),
        None if verb.is_empty() => {}
        None => message.extend(body.into_values()),
    }
    Ok(message.into())
}

async fn route(call: &Call<'_>, method: &str, path: &[&str], verb: &str) -> Result<Value> {
    let unimplemented = |why| Err(Error::new(Code::Unimplemented, why));
    let (ring, path) = match (method, path, verb) {
        (_, _, "setIamPolicy" | "getIamPolicy" | "testIamPermissions") => {
            return unimplemented("IAM would not be enforced: use `symbolon policy`");
        }
        (_, _, "import" | "importTrustedKeyWrappedCryptoKeyVersion" | "exportTrustedKeyWrappedCryptoKeyVersion")
        | (_, [_, _, "importJobs", ..], _) => {
            return unimplemented("no key can be exported, or imported through the agent: see `symbolon key import`");
        }
        (_, _, "asymmetricDecrypt" | "rawEncrypt" | "rawDecrypt" | "decapsulate") => {
            return unimplemented("no key here has that purpose");
        }
        ("DELETE", _, _) => return unimplemented("keys and versions stay on record: destroy the versions instead"),
        ("POST", [], "generateRandomBytes") => return crypto::random_bytes(call),
        ("POST", ["keyRings"], "") => return Box::pin(rings::create(call)).await,
        ("GET", ["keyRings"], "") => return Box::pin(rings::list(call)).await,
        (_, ["keyRings", ring, rest @ ..], _) => (Ring::new(call, ring)?, rest),
        _ => return Err(no_route()),
    };
    let (id, path) = match (method, path, verb) {
        ("GET", [], "") => return Box::pin(rings::get(call, &ring)).await,
        ("POST", ["cryptoKeys"], "") => return Box::pin(keys::create(call, &ring)).await,
        ("GET", ["cryptoKeys"], "") => return Box::pin(keys::list(call, &ring)).await,
        (_, ["cryptoKeys", id, rest @ ..], _) => (*id, rest),
        _ => return Err(no_route()),
    };
    let age = if matches!(verb, "encrypt" | "decrypt") { Age::Recent } else { Age::Fresh };
    let (number, path) = match (method, path, verb) {
        ("POST", [], "encrypt") => return Box::pin(crypto::encrypt(call, &ring.key(call, id, age).await?, None)).await,
        ("POST", [], "decrypt") => return Box::pin(crypto::decrypt(call, &ring.key(call, id, age).await?)).await,
        ("GET", [], "") => return Box::pin(keys::describe(call, &ring.key(call, id, age).await?)).await,
        ("PATCH", [], "") => return Box::pin(keys::update(call, &ring.key(call, id, age).await?)).await,
        ("POST", [], "updatePrimaryVersion") => {
            return Box::pin(keys::set_primary(call, &ring.key(call, id, age).await?)).await;
        }
        ("POST", ["cryptoKeyVersions"], "") => {
            return Box::pin(versions::create(call, &ring.key(call, id, age).await?)).await;
        }
        ("GET", ["cryptoKeyVersions"], "") => {
            return Box::pin(versions::list(call, &ring.key(call, id, age).await?)).await;
        }
        (_, ["cryptoKeyVersions", number, rest @ ..], _) => (*number, rest),
        _ => return Err(no_route()),
    };
    let is_use = matches!(verb, "encrypt" | "asymmetricSign" | "macSign" | "macVerify");
    let mut key = ring.key(call, id, if is_use { Age::Recent } else { Age::Fresh }).await?;
    if is_use && key.version(number).and_then(|version| versions::check_generated(&key, version)).is_err() {
        key = ring.key(call, id, Age::Fresh).await?;
    }
    let version = key.version(number)?;
    if is_use || path == ["publicKey"] {
        versions::check_generated(&key, version)?;
    }
    match (method, path, verb) {
        ("POST", [], "encrypt") => Box::pin(crypto::encrypt(call, &key, Some(version))).await,
        ("POST", [], "decrypt") => invalid("decrypting takes the name of the key: the ciphertext names its version"),
        ("POST", [], "asymmetricSign") => Box::pin(crypto::sign(call, &key, version)).await,
        ("POST", [], "macSign") => Box::pin(crypto::mac_sign(call, &key, version)).await,
        ("POST", [], "macVerify") => Box::pin(crypto::mac_verify(call, &key, version)).await,
        ("GET", ["publicKey"], "") => crypto::public_key(call, &key, version),
        ("GET", [], "") => Box::pin(versions::get(call, &key, version)).await,
        ("PATCH", [], "") => Box::pin(versions::update(call, &key, version)).await,
        ("POST", [], "destroy") => Box::pin(versions::destroy(call, &key, version)).await,
        ("POST", [], "restore") => Box::pin(versions::restore(call, &key, version)).await,
        _ => Err(no_route()),
    }
}
