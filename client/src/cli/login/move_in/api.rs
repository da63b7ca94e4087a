//! Calls of Vault's HTTP API. Only a [`Target`] can write. Errors repeat only the `errors` of a reply.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::path::Path;
use std::time::Duration;

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Map, Value};
use symbolon_client::Error;
use symbolon_protocol::error::ErrorCode;
use symbolon_rpc::http::post::{Receiver, ReceiverError, tls_config};
use zeroize::Zeroizing;

use super::report::{Cause, Fault};
use crate::cli::common::out::{Done, usage};

/// Enough for a list of a million names.
const REPLY_BYTES: usize = 64 << 20;
const MESSAGE_CHARS: usize = 300;

pub(super) type Fields = Map<String, Value>;
pub(super) type Called<T = ()> = Result<T, Fault>;

/// A server, as far as it is read.
pub(super) struct Server {
    /// What messages call it.
    side: &'static str,
    url: String,
    tls: Option<rustls::ClientConfig>,
    namespace: Option<String>,
    token: Zeroizing<String>,
    deadline: Duration,
}

pub(super) struct Target(Server);

#[derive(Deserialize)]
struct Reply<T> {
    data: Option<T>,
    warnings: Option<Vec<String>>,
}

/// A path as a URL has it.
fn encoded(path: &str) -> String {
    let segment =
        |segment: &str| form_urlencoded::byte_serialize(segment.as_bytes()).collect::<String>().replace('+', "%20");
    Vec::from_iter(path.split('/').map(segment)).join("/")
}

/// The error of a reply, on one line.
fn message(status: u16, body: &[u8]) -> String {
    #[derive(Deserialize)]
    struct Errors {
        errors: Vec<String>,
    }
    let text = serde_json::from_slice::<Errors>(body).map(|reply| reply.errors.join(" ")).unwrap_or_default();
    match Vec::from_iter(text.trim_start_matches("1 error occurred:\n\t*").split_whitespace()).join(" ") {
        _ if (300..400).contains(&status) => "it redirects: give the address of the active node".to_owned(),
        text if text.is_empty() => format!("status {status}"),
        text => text.chars().take(MESSAGE_CHARS).collect(),
    }
}

impl Server {
    pub(super) fn new(
        side: &'static str,
        url: &str,
        ca_file: Option<&Path>,
        namespace: Option<String>,
        token: Zeroizing<String>,
        deadline: Duration,
    ) -> Done<Self> {
        let tls = url.starts_with("https://").then(|| tls_config(ca_file)).transpose();
        let tls = tls.map_err(|problem| Error::new(ErrorCode::LocalFile, problem))?;
        let source = Self { side, url: url.trim_end_matches('/').to_owned(), tls, namespace, token, deadline };
        let problem = match source.receiver("") {
            Ok(_) if url.contains(['?', '#']) => "it has a query or a fragment".to_owned(),
            Ok(_) => return Ok(source),
            Err(ReceiverError::Unencrypted) => "secrets would cross the network unencrypted".to_owned(),
            Err(error) => error.to_string(),
        };
        usage(
            format!("the {side}'s address cannot be used: {problem}"),
            "give https://HOST:PORT, or http:// on loopback",
        )
    }

    fn receiver(&self, path_and_query: &str) -> Result<Receiver, ReceiverError> {
        let tls = || self.tls.clone().ok_or_else(|| "write https:// in lower case".to_owned());
        Receiver::parse_with(&format!("{}/v1/{path_and_query}", self.url), tls, false)
    }

    fn headers(&self) -> impl Iterator<Item = (&'static str, String)> {
        let namespace = self.namespace.clone().map(|namespace| ("x-vault-namespace", namespace));
        [("x-vault-token", self.token.as_str().to_owned())].into_iter().chain(namespace)
    }

    /// A GET, or with a body a POST.
    async fn send(&self, path: &str, query: &str, body: Option<String>) -> Called<(u16, Zeroizing<Vec<u8>>)> {
        let receiver = self.receiver(&(encoded(path) + query));
        let receiver = receiver.map_err(|_| Fault::new(Cause::Unsupported, "the path cannot be put into a URL"))?;
        let call = receiver.call(self.headers(), body.map(|body| ("application/json", body)), REPLY_BYTES);
        let answer =
            tokio::time::timeout(self.deadline, call).await.unwrap_or_else(|_| Err("the request timed out".to_owned()));
        let answer = answer
            .map_err(|why| Fault::new(Cause::Unreachable, format!("the {} does not answer: {why}", self.side)))?;
        Ok((answer.status, Zeroizing::new(answer.body)))
    }

    fn reply<T: DeserializeOwned>(&self, path: &str, status: u16, body: &[u8]) -> Called<Reply<T>> {
        let side = self.side;
        let (cause, verb) = match status {
            204 => return Ok(Reply { data: None, warnings: None }),
            200 => {
                let malformed =
                    |_| Fault::new(Cause::Refused, format!("the {side}'s reply for {path} is not in Vault's format"));
                return serde_json::from_slice(body).map_err(malformed);
            }
            401 | 403 => (Cause::Denied, "denies"),
            412 | 429 | 500.. => (Cause::Failed, "fails at"),
            _ => (Cause::Refused, "refuses"),
        };
        Err(Fault::new(cause, format!("the {side} {verb} {path}: {}", message(status, body))))
    }

    /// The `data` of a reply, if the path exists.
    pub(super) async fn query<T: DeserializeOwned>(&self, path: &str, query: &str) -> Called<Option<T>> {
        Ok(self.get(path, query).await?.data)
    }

    async fn get<T: DeserializeOwned>(&self, path: &str, query: &str) -> Called<Reply<T>> {
        match self.send(path, query, None).await? {
            (404, _) => Ok(Reply { data: None, warnings: None }),
            (status, body) => self.reply(path, status, &body),
        }
    }

    /// The warnings with which a path is read.
    pub(super) async fn warnings(&self, path: &str) -> Called<Vec<String>> {
        Ok(self.get::<IgnoredAny>(path, "").await?.warnings.unwrap_or_default())
    }

    pub(super) async fn read(&self, path: &str) -> Called<Option<Fields>> {
        self.query(path, "").await
    }

    /// Reads a path that must exist.
    pub(super) async fn existing<T: DeserializeOwned>(&self, path: &str) -> Called<T> {
        let (status, body) = self.send(path, "", None).await?;
        let absent = || Fault::new(Cause::Refused, format!("the {} has nothing at {path}", self.side));
        self.reply(path, status, &body)?.data.ok_or_else(absent)
    }

    pub(super) async fn list(&self, path: &str) -> Called<Vec<String>> {
        #[derive(Deserialize)]
        struct Keys {
            keys: Option<Vec<String>>,
        }
        let Reply { data, warnings } = self.get::<Keys>(path, "?list=true").await?;
        // It may say that the list was cut short.
        match warnings.unwrap_or_default().first() {
            Some(warning) => Err(Fault::new(Cause::Refused, format!("the {} warns of {path}: {warning}", self.side))),
            None => Ok(data.and_then(|list| list.keys).unwrap_or_default()),
        }
    }

    /// A table of mounts, by their paths without the last slash. Each has the fields of its `config` beside its own.
    pub(super) async fn mounts(&self, table: &str) -> Called<BTreeMap<String, Fields>> {
        let flat = |(path, mut mount): (String, Fields)| {
            if let Some(Value::Object(config)) = mount.remove("config") {
                mount.extend(config);
            }
            (path.trim_end_matches('/').to_owned(), mount)
        };
        Ok(self.existing::<BTreeMap<String, Fields>>(table).await?.into_iter().map(flat).collect())
    }
}

impl Target {
    pub(super) const fn new(server: Server) -> Self {
        Self(server)
    }

    /// Returns the warnings of the reply.
    pub(super) async fn write(&self, path: &str, body: String) -> Called<Vec<String>> {
        let (status, reply) = self.send(path, "", Some(body)).await?;
        Ok(self.reply::<IgnoredAny>(path, status, &reply)?.warnings.unwrap_or_default())
    }

    pub(super) async fn delete(&self, path: &str) -> Called {
        let receiver = self.receiver(&encoded(path)).map_err(|error| Fault::new(Cause::Failed, error.to_string()))?;
        let status = tokio::time::timeout(self.deadline, receiver.delete(self.headers())).await;
        match status {
            Ok(Ok(200 | 204)) => Ok(()),
            _ => Err(Fault::new(Cause::Differs, format!("the target has stored {path} differently: delete it there"))),
        }
    }
}

impl Deref for Target {
    type Target = Server;

    fn deref(&self) -> &Server {
        &self.0
    }
}
