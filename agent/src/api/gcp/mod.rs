//! Google Cloud KMS over REST and gRPC (`docs/compatibility.md`).
//!
//! Key `K` of ring `R` is the key `R/K`, or for the ring `default` just `K`. A tenant's credentials name their tenant as the
//! project, and the key is then below it. Any other project, and the location, are repeated and otherwise ignored.

mod crypto;
mod error;
mod grpc;
mod keys;
mod methods;
mod rings;
mod versions;

use base64::Engine as _;
use serde_json::{Value, json};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::KeyVersion;

use self::error::{Code, Error, invalid};
use self::methods::Binding;
use crate::backend::{self, Age, Backend, Key, Scope};
use crate::base::fields::{Fields, Malformed, URL_SAFE, decode, extend};
use crate::base::parameters::{self, GOOGLE};
use crate::http::{self, Access, Request, Response};

const BODY_BYTES: usize = 512 * 1024;
const DEFAULT_RING: &str = "default";
const MAX_PAGE: usize = 1000;

type Result<T> = std::result::Result<T, Error>;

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
        grpc::is_used_by(request).then(|| error.status().into_http())
    }
}

/// A call in the terms of the REST API.
struct RestCall {
    method: String,
    /// The path after `/v1/`.
    resource: String,
    /// What follows the resource and a colon, such as `encrypt`.
    verb: String,
    body: Fields,
    query: Fields,
}

impl RestCall {
    async fn read(request: &mut Request) -> Result<Self> {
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

    async fn run(self, backend: &Backend) -> Result<Value> {
        let Self { method, resource, verb, body, query } = self;
        let segments: Vec<&str> = resource.split('/').collect();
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
        let binding = Binding::of_rest(&method, &segments, &verb);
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

fn respond(status: u16, body: &Value) -> Response {
    http::respond(status, "application/json; charset=UTF-8", body.to_string())
}

fn no_route() -> Error {
    Error::new(Code::Unimplemented, "this method is not supported")
}

/// Protobuf's JSON has two names for each field.
fn camel_case(name: &str) -> String {
    let capitalised = |word: &str| {
        word.char_indices().map(|(at, c)| if at == 0 { c.to_ascii_uppercase() } else { c }).collect::<String>()
    };
    let mut words = name.split('_');
    words.next().map(str::to_owned).into_iter().chain(words.map(capitalised)).collect()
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
    if is_use && key.version(number).is_err() {
        key = ring.key(call, id, Age::Fresh).await?;
    }
    let version = key.version(number)?;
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

/// An authenticated request.
struct Call<'a> {
    backend: &'a Backend,
    /// What the names of its keys start with: its tenant and a slash, or nothing.
    root: String,
    /// `projects/P/locations/L`.
    location: String,
    body: Fields,
    query: Fields,
}

impl Call<'_> {
    /// What the page before ended with, and the size of this one. The only order is by name.
    fn paging(&self) -> Result<(String, usize)> {
        let token = decode(&URL_SAFE, self.query.text("pageToken")?.unwrap_or_default())
            .and_then(|bytes| String::from_utf8(bytes.to_vec()).ok());
        match (token, usize::try_from(self.query.integer("pageSize")?.unwrap_or(0))) {
            (Some(after), Ok(size)) => Ok((after, if size == 0 { MAX_PAGE } else { size.min(MAX_PAGE) })),
            _ => invalid("`pageToken` is not one that was returned, or `pageSize` is negative"),
        }
    }

    /// The fields that a PATCH changes.
    fn update_mask(&self) -> Result<Vec<String>> {
        match self.query.text("updateMask")? {
            None | Some("") => invalid("`updateMask` is required"),
            Some(mask) => Ok(mask.split(',').map(|field| camel_case(field.trim())).collect()),
        }
    }
}

/// A page of a list. `last` is what the next one continues after.
fn page(name: &str, items: Vec<Value>, last: Option<String>, total: Option<usize>) -> Value {
    let mut page = json!({name: items});
    extend(&mut page, last.map_or(Value::Null, |last| json!({"nextPageToken": URL_SAFE.encode(last)})));
    extend(&mut page, total.map_or(Value::Null, |total| json!({"totalSize": total})));
    page
}

/// A page of a list that is at hand in full. Each item comes with a text that no other has.
fn page_of(call: &Call<'_>, name: &str, all: Vec<(String, Value)>) -> Result<Value> {
    let (after, size) = call.paging()?;
    let total = all.len();
    let start = match all.iter().position(|(id, _)| *id == after) {
        Some(last) => last + 1,
        None if after.is_empty() => 0,
        None => return invalid("`pageToken` is not one that was returned"),
    };
    let (ids, items): (Vec<_>, Vec<_>) = all.into_iter().skip(start).take(size).unzip();
    Ok(page(name, items, ids.last().filter(|_| start + size < total).cloned(), Some(total)))
}

/// An enum's name. Clients send either that or its number.
fn enumerated(fields: &Fields, field: &str, known: &[(i64, &'static str)]) -> Result<Option<&'static str>> {
    let is_unspecified =
        |value: &&Value| **value == 0 || value.as_str().is_some_and(|name| name.ends_with("_UNSPECIFIED"));
    let Some(value) = fields.get(field).filter(|value| !is_unspecified(value)) else { return Ok(None) };
    match known.iter().find(|(number, name)| *value == *number || *value == *name) {
        Some((_, name)) => Ok(Some(name)),
        None => invalid(format!(
            "only these values of `{field}` are supported: {}",
            known.iter().map(|(_, name)| *name).collect::<Vec<_>>().join(", ")
        )),
    }
}

fn check_id(id: &str) -> Result<()> {
    let is_id = (1..=63).contains(&id.len())
        && id.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-'));
    if is_id { Ok(()) } else { invalid("an id has 1 to 63 of a-z A-Z 0-9 _ -") }
}

/// A key ring, which need not exist.
struct Ring {
    scope: Scope,
    resource: String,
}

impl Ring {
    fn new(call: &Call<'_>, id: &str) -> Result<Self> {
        check_id(id)?;
        Ok(Self {
            scope: Scope::new(id, DEFAULT_RING).below(&call.root),
            resource: format!("{}/keyRings/{id}", call.location),
        })
    }

    fn holding(&self, key: Key) -> CryptoKey {
        CryptoKey { resource: format!("{}/cryptoKeys/{}", self.resource, Scope::of(&key).1), key }
    }

    async fn key(&self, call: &Call<'_>, id: &str, age: Age) -> Result<CryptoKey> {
        let resource = format!("{}/cryptoKeys/{id}", self.resource);
        match call.backend.key(&self.scope.name(id)?, age).await? {
            Some(key) => Ok(CryptoKey { key, resource }),
            None => Err(Error::new(Code::NotFound, format!("CryptoKey {resource} not found."))),
        }
    }
}

/// A key, and what the request calls it.
struct CryptoKey {
    key: Key,
    resource: String,
}

impl CryptoKey {
    fn version(&self, number: &str) -> Result<KeyVersion> {
        let version = number
            .parse()
            .ok()
            .and_then(backend::version)
            .filter(|version| self.key.versions().any(|one| one.number == *version));
        version.ok_or_else(|| {
            Error::new(Code::NotFound, format!("CryptoKeyVersion {} not found.", self.version_resource(number)))
        })
    }

    fn version_resource(&self, number: impl std::fmt::Display) -> String {
        format!("{}/cryptoKeyVersions/{number}", self.resource)
    }

    /// After a change.
    async fn reloaded(&self, call: &Call<'_>) -> Result<Self> {
        let key = call.backend.key(self.key.name(), Age::Fresh).await?.unwrap_or_else(|| self.key.clone());
        Ok(Self { key, resource: self.resource.clone() })
    }
}
