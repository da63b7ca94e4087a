//! Vault's HTTP API: the Transit and KV version 2 engines (`docs/compatibility.md`).
//!
//! Every mount exists, and is a prefix of the names of keys or the paths of secrets. The word after it tells the engine.

mod batch;
mod crypto;
mod error;
mod keys;
mod kv;
mod signing;
mod sys;
mod tools;

use std::sync::Arc;

use serde::Serialize;
use serde_json::{Value, json};

use self::error::{Error, bad};
use crate::backend::{Backend, Scope, random_uuid};
use crate::credentials::Credentials;
use crate::fields::{Fields, extend};
use crate::http::{self, Request, Response};

/// Vault's own default.
const BODY_BYTES: usize = 32 << 20;
const JSON: &str = "application/json";
const MERGE_PATCH: &str = "application/merge-patch+json";
const NO_EXPORT: &str = "no whole key exists anywhere, so none can be exported or imported: see `symbolon backup`";
const TRANSIT_WORDS: [&str; 19] = [
    "keys",
    "encrypt",
    "decrypt",
    "rewrap",
    "datakey",
    "sign",
    "verify",
    "hmac",
    "random",
    "hash",
    "export",
    "byok-export",
    "backup",
    "restore",
    "wrapping_key",
    "cache-config",
    "cmac",
    "config",
    "derivedkeys",
];
const KV_WORDS: [&str; 6] = ["data", "metadata", "delete", "undelete", "destroy", "subkeys"];

type Result<T> = std::result::Result<T, Error>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verb {
    Read,
    List,
    Write,
    Patch,
    Delete,
}

/// An authenticated request.
struct Call<'a> {
    backend: &'a Backend,
    verb: Verb,
    /// Of the body, or for a read of the query.
    fields: Fields,
}

/// Vault's envelope, without the fields that are always the same.
struct Reply<D = Value> {
    status: u16,
    data: D,
    auth: Value,
    warnings: Vec<String>,
}

impl<D: Serialize> Reply<D> {
    const fn new(data: D) -> Self {
        Self { status: 200, data, auth: Value::Null, warnings: Vec::new() }
    }

    fn send(self) -> Result<Response> {
        #[derive(Serialize)]
        struct Envelope<D> {
            #[serde(flatten)]
            rest: Value,
            data: D,
        }
        let mut rest = json!({"request_id": random_uuid(), "lease_id": "", "renewable": false, "lease_duration": 0});
        let warnings = Some(self.warnings).filter(|warnings| !warnings.is_empty());
        extend(&mut rest, json!({"wrap_info": null, "warnings": warnings, "auth": self.auth, "mount_type": ""}));
        let body = serde_json::to_string(&Envelope { rest, data: self.data });
        Ok(http::respond(self.status, JSON, body.map_err(|_| Error::new(500, "the reply cannot be encoded"))?))
    }
}

fn data(data: Value) -> Result<Response> {
    Reply::new(data).send()
}

fn no_content() -> Result<Response> {
    Ok(http::respond(204, JSON, String::new()))
}

/// The reply to a LIST.
fn listing(keys: impl IntoIterator<Item = String>, is_truncated: bool) -> Result<Response> {
    let keys: Vec<String> = keys.into_iter().collect();
    if keys.is_empty() {
        return Err(Error::absent());
    }
    let warnings = Vec::from_iter(is_truncated.then(|| "the list is too long, and was cut short".to_owned()));
    Reply { warnings, ..Reply::new(json!({"keys": keys})) }.send()
}

pub(crate) struct Api {
    credentials: Arc<Credentials>,
    health: sys::Health,
}

impl Api {
    /// `backends` are those of all tokens.
    pub(crate) fn new(credentials: Arc<Credentials>, backends: Vec<Arc<Backend>>) -> Self {
        Self { credentials, health: sys::Health::new(backends) }
    }
}

impl http::Api for Api {
    type Error = Error;

    async fn handle(&self, request: &mut Request) -> Result<Response> {
        let (path, query) = (request.decoded_path(), request.query());
        let path = path.strip_prefix("/v1/").ok_or_else(Error::absent)?;
        let verb = match request.method() {
            "GET" if query.flag("list")? == Some(true) => Verb::List,
            "GET" | "HEAD" => Verb::Read,
            "LIST" => Verb::List,
            "POST" | "PUT" => Verb::Write,
            "PATCH" => Verb::Patch,
            "DELETE" => Verb::Delete,
            _ => return Err(Error::unsupported_operation()),
        };
        let mut segments: Vec<&str> = path.split('/').filter(|segment| !segment.is_empty()).collect();
        if let (Verb::Read, &["sys", page @ ("health" | "seal-status" | "init" | "leader")]) =
            (verb, segments.as_slice())
        {
            return self.health.page(page, &query).await;
        }
        let token = request.header("x-vault-token").or_else(|| request.bearer_token()).unwrap_or_default().to_owned();
        let backend =
            self.credentials.by_token(&token).ok_or_else(|| Error::new(403, "permission denied: invalid token"))?;
        if request.header("x-vault-wrap-ttl").is_some_and(|ttl| ttl != "0") {
            return bad("response wrapping is not supported: the agent keeps no state");
        }
        if verb == Verb::Patch && !request.header("content-type").is_some_and(|kind| kind.starts_with(MERGE_PATCH)) {
            return Err(Error::new(415, format!("PATCH requires Content-Type of {MERGE_PATCH}")));
        }
        let body = request.body(BODY_BYTES).await?;
        let fields = if matches!(verb, Verb::Write | Verb::Patch) { Fields::parse(&body)? } else { query };
        let call = Call { backend, verb, fields };
        match segments.as_slice() {
            ["sys", rest @ ..] => return sys::system(&call, rest),
            ["auth", "token", action] => return sys::token(&call, action, &token),
            ["auth" | "identity" | "cubbyhole", ..] => return Err(Error::no_route(path)),
            _ => {}
        }
        // A folder is never the key or secret of the same name.
        match verb {
            _ if !path.ends_with('/') => {}
            Verb::List => {}
            Verb::Read => segments.push(""),
            Verb::Write | Verb::Patch | Verb::Delete => return bad("cannot write to a path ending in '/'"),
        }
        // Vault treats a namespace in the header like one in the path.
        let namespace = request.header("x-vault-namespace").unwrap_or_default().split('/');
        segments.splice(..0, namespace.filter(|segment| !matches!(*segment, "" | "root")));
        let is_word = |segment: &&str| TRANSIT_WORDS.contains(segment) || KV_WORDS.contains(segment);
        let at = segments.iter().skip(1).position(is_word).ok_or_else(|| Error::no_route(path))?;
        let (mount, route) = segments.split_at(at + 1);
        match route {
            ["config"] => kv::config(&call),
            [word, rest @ ..] if KV_WORDS.contains(word) => {
                let path = kv::secret_path(mount, rest);
                Box::pin(kv::route(&call, word, &path, &body)).await
            }
            _ => transit(&call, &Scope::new(&mount.join("/"), "transit"), route).await,
        }
    }
}

async fn transit(call: &Call<'_>, scope: &Scope, route: &[&str]) -> Result<Response> {
    use Verb::{Delete, List, Patch, Read, Write};
    let key = |id| keys::Named::new(call.backend, scope, id);
    match (call.verb, route) {
        (Write, &["encrypt", id]) => Box::pin(crypto::encrypt(call, &key(id)?)).await,
        (Write, &["decrypt", id]) => Box::pin(crypto::decrypt(call, &key(id)?)).await,
        (Write, &["rewrap", id]) => Box::pin(crypto::rewrap(call, &key(id)?)).await,
        (Write, &["datakey", kind, id]) => Box::pin(crypto::data_key(call, &key(id)?, kind)).await,
        (Write, &["sign", id, ref hash @ ..]) => Box::pin(signing::sign(call, &key(id)?, hash)).await,
        (Write, &["hmac", id, ref hash @ ..]) => Box::pin(signing::hmac(call, &key(id)?, hash)).await,
        (Write, &["verify", id, ref hash @ ..]) => Box::pin(signing::verify(call, &key(id)?, hash)).await,
        (Write, ["random", rest @ ..]) => tools::random(call, rest),
        (Write, ["hash", rest @ ..]) => tools::hash(call, rest),
        (List, ["keys"]) => Box::pin(keys::list(call, scope)).await,
        (Read, &["keys", id]) => Box::pin(key(id)?.read()).await,
        (Write, &["keys", id]) => Box::pin(key(id)?.create(&call.fields)).await,
        (Delete, &["keys", id]) => Box::pin(key(id)?.delete()).await,
        (Write, &["keys", id, "config"]) => Box::pin(key(id)?.configure(&call.fields)).await,
        (Write, &["keys", id, "rotate"]) => Box::pin(key(id)?.rotate()).await,
        (Write, &["keys", id, "trim"]) => Box::pin(key(id)?.trim(&call.fields)).await,
        (Read, &["export", "public-key", id]) => Box::pin(key(id)?.export_public(None)).await,
        (Read, &["export", "public-key", id, version]) => Box::pin(key(id)?.export_public(Some(version))).await,
        (Write, ["config", "keys"]) if call.fields.is_set("disable_upsert") => {
            bad("disable_upsert cannot be set: an identity without the role `key-admin` never creates a key")
        }
        (Read | Write, ["config", "keys"]) => data(json!({"disable_upsert": false})),
        (
            _,
            ["export" | "byok-export" | "backup" | "restore" | "wrapping_key", ..]
            | ["keys", _, "import" | "import_version"],
        ) => bad(NO_EXPORT),
        (
            Read | Write | Patch | Delete,
            ["keys"]
            | ["keys" | "encrypt" | "decrypt" | "rewrap", _]
            | ["keys", _, "config" | "rotate" | "trim"]
            | ["sign" | "verify" | "hmac" | "datakey", _, ..]
            | ["random" | "hash", ..],
        ) => Err(Error::unsupported_operation()),
        _ => Err(Error::new(404, "unsupported path")),
    }
}
