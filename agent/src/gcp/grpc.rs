//! Google's API over gRPC. Each call is transcoded to its REST form, so both transports share one implementation.

use std::future::ready;

use http_body_util::{BodyExt as _, Full};
use hyper::HeaderMap;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor, ServiceDescriptor};
use serde_json::Value;

use super::{BODY_BYTES, Code, Error, RestCall, Result, invalid, no_route};
use crate::fields::{Bytes, Fields};
use crate::http::{Request, Response};

const SERVICE: &str = "google.cloud.kms.v1.KeyManagementService";
const GRPC: &str = "application/grpc";

/// A kind of resource, as the number of segments in its name.
type Depth = usize;
const LOCATION: Depth = 4;
const RING: Depth = 6;
const KEY: Depth = 8;
const VERSION: Depth = 10;

/// The REST form of a method.
struct Binding {
    method: &'static str,
    /// The kinds of resource that the request may name.
    targets: &'static [Depth],
    /// The collection below that resource.
    collection: Option<&'static str>,
    verb: &'static str,
    /// The field with the body, unless that is the whole request.
    body: Option<&'static str>,
}

fn binding(rpc: &str) -> Option<Binding> {
    let on = |method, targets, verb| Binding { method, targets, collection: None, verb, body: None };
    let below = |method, targets, collection| Binding { collection: Some(collection), ..on(method, targets, "") };
    let (key, version) = (Some("cryptoKey"), Some("cryptoKeyVersion"));
    Some(match rpc {
        "GenerateRandomBytes" => on("POST", &[LOCATION], "generateRandomBytes"),
        "CreateKeyRing" => below("POST", &[LOCATION], "keyRings"),
        "ListKeyRings" => below("GET", &[LOCATION], "keyRings"),
        "GetKeyRing" => on("GET", &[RING], ""),
        "CreateCryptoKey" => Binding { body: key, ..below("POST", &[RING], "cryptoKeys") },
        "ListCryptoKeys" => below("GET", &[RING], "cryptoKeys"),
        "GetCryptoKey" => on("GET", &[KEY], ""),
        "UpdateCryptoKey" => Binding { body: key, ..on("PATCH", &[KEY], "") },
        "UpdateCryptoKeyPrimaryVersion" => on("POST", &[KEY], "updatePrimaryVersion"),
        "Encrypt" => on("POST", &[KEY, VERSION], "encrypt"),
        "Decrypt" => on("POST", &[KEY], "decrypt"),
        "CreateCryptoKeyVersion" => Binding { body: version, ..below("POST", &[KEY], "cryptoKeyVersions") },
        "ListCryptoKeyVersions" => below("GET", &[KEY], "cryptoKeyVersions"),
        "GetCryptoKeyVersion" => on("GET", &[VERSION], ""),
        "UpdateCryptoKeyVersion" => Binding { body: version, ..on("PATCH", &[VERSION], "") },
        "DestroyCryptoKeyVersion" => on("POST", &[VERSION], "destroy"),
        "RestoreCryptoKeyVersion" => on("POST", &[VERSION], "restore"),
        "GetPublicKey" => below("GET", &[VERSION], "publicKey"),
        "AsymmetricSign" => on("POST", &[VERSION], "asymmetricSign"),
        "MacSign" => on("POST", &[VERSION], "macSign"),
        "MacVerify" => on("POST", &[VERSION], "macVerify"),
        _ => return None,
    })
}

pub(super) fn is_used_by(request: &Request) -> bool {
    matches!(request.header("content-type"), Some(GRPC | "application/grpc+proto"))
}

pub(super) struct Service(ServiceDescriptor);

impl Service {
    pub(super) fn new() -> Option<Self> {
        let pool = DescriptorPool::decode(include_bytes!(concat!(env!("OUT_DIR"), "/cloud_kms.bin")).as_slice());
        pool.ok()?.get_service_by_name(SERVICE).map(Self)
    }

    pub(super) fn method(&self, request: &Request) -> Result<Method> {
        let name = request.path().strip_prefix('/').and_then(|path| path.strip_prefix(SERVICE)?.strip_prefix('/'));
        let name = name.filter(|_| request.method() == "POST").ok_or_else(no_route)?;
        let found = self.0.methods().find(|method| method.name() == name).zip(binding(name));
        found.map(|(descriptor, binding)| Method { descriptor, binding }).ok_or_else(no_route)
    }
}

pub(super) struct Method {
    descriptor: MethodDescriptor,
    binding: Binding,
}

impl Method {
    pub(super) async fn read(&self, request: &mut Request) -> Result<RestCall> {
        let malformed =
            || Error::new(Code::InvalidArgument, format!("the body is no {} request", self.descriptor.name()));
        let message = DynamicMessage::decode(self.descriptor.input(), read_message(request).await?.as_slice());
        let json = serde_json::to_vec(&message.map_err(|_| malformed())?).map_err(|_| malformed())?;
        let (query, binding) = (Fields::parse(&Bytes::new(json))?, &self.binding);
        let body = binding.body.map_or_else(|| Ok(query.clone()), |field| query.object(field))?;
        let name = query.text("parent")?.or(query.text("location")?).or(body.text("name")?).unwrap_or_default();
        // Otherwise the path would be that of another method.
        if !binding.targets.contains(&name.split('/').count()) {
            return invalid(format!("the resource name is not of the kind that {} takes", self.descriptor.name()));
        }
        let resource = binding.collection.map_or_else(|| name.to_owned(), |collection| format!("{name}/{collection}"));
        Ok(RestCall { method: binding.method.to_owned(), resource, verb: binding.verb.to_owned(), body, query })
    }

    pub(super) fn respond(&self, reply: Value) -> Result<Response> {
        let failed = || Error::new(Code::Internal, "the call succeeded, but its reply cannot be encoded");
        let message = DynamicMessage::deserialize(self.descriptor.output(), reply).map_err(|_| failed())?;
        let length = u32::try_from(message.encoded_len()).map_err(|_| failed())?;
        let mut frame = [[0].as_slice(), &length.to_be_bytes()].concat();
        message.encode(&mut frame).map_err(|_| failed())?;
        let mut trailers = HeaderMap::new();
        tonic::Status::ok("").add_header(&mut trailers).map_err(|_| failed())?;
        // Mapping the frames hides the length, with which a client would stop before the trailers.
        let body = Full::from(frame).map_frame(|frame| frame).with_trailers(ready(Some(Ok(trailers))));
        let mut response = Response::new(body.boxed());
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(GRPC));
        Ok(response)
    }
}

/// The one message of a unary call. It follows a flag for compression, and its length.
async fn read_message(request: &mut Request) -> Result<Bytes> {
    let body = request.body(BODY_BYTES).await?;
    let framed = body.split_first_chunk().filter(|([_, length @ ..], message): &(&[u8; 5], _)| {
        u32::try_from(message.len()) == Ok(u32::from_be_bytes(*length))
    });
    match framed {
        Some(([0, ..], message)) => Ok(Bytes::new(message.to_vec())),
        Some(([1, ..], message)) => {
            Ok(request.inflate(Bytes::new(message.to_vec()), "grpc-encoding", BODY_BYTES).await?)
        }
        _ => invalid("the body is not one gRPC message"),
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn every_method_has_a_rest_form() {
        for method in Service::new().unwrap().0.methods() {
            let body = binding(method.name()).unwrap().body;
            assert!(body.is_none_or(|field| method.input().get_field_by_json_name(field).is_some()), "{method:?}");
        }
    }
}
