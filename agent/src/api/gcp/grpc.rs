//! Google's API over gRPC. Each call is transcoded to its REST form, so both transports share one implementation.

use std::future::ready;

use http_body_util::{BodyExt as _, Full};
use hyper::HeaderMap;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor, ServiceDescriptor};
use serde_json::Value;

use super::error::{Code, Error, Result, invalid, no_route};
use super::methods::Binding;
use super::rest::{BODY_BYTES, RestCall};
use crate::base::fields::{Bytes, Fields};
use crate::http::{Request, Response};

const SERVICE: &str = "google.cloud.kms.v1.KeyManagementService";
const GRPC: &str = "application/grpc";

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
        let found = self.0.methods().find(|method| method.name() == name).zip(Binding::named(name));
        found.map(|(descriptor, binding)| Method { descriptor, binding }).ok_or_else(no_route)
    }
}

pub(super) struct Method {
    descriptor: MethodDescriptor,
    binding: &'static Binding,
}

impl Method {
    pub(super) async fn read(&self, request: &mut Request) -> Result<RestCall> {
        let malformed =
            || Error::new(Code::InvalidArgument, format!("the body is not a valid {} request", self.descriptor.name()));
        let message = DynamicMessage::decode(self.descriptor.input(), read_message(request).await?.as_slice());
        let json = serde_json::to_vec(&message.map_err(|_| malformed())?).map_err(|_| malformed())?;
        let query = Fields::parse(&Bytes::new(json))?;
        let binding = self.binding;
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
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests {
    use prost_reflect::Kind;

    use super::*;

    #[test]
    fn every_method_has_a_rest_form() {
        for method in Service::new().unwrap().0.methods() {
            let body = Binding::named(method.name()).unwrap().body;
            assert!(body.is_none_or(|field| method.input().get_field_by_json_name(field).is_some()), "{method:?}");
        }
    }

    /// Decoding drops a field that the message lacks, before its table can apply or refuse it.
    #[test]
    fn the_messages_have_every_field_that_is_not_inert() {
        let described = crate::base::parameters::describe();
        let tables = described["tables"].as_array().unwrap();
        for method in Service::new().unwrap().0.methods() {
            let is_own = |table: &&Value| {
                table["service"] == crate::base::parameters::GOOGLE
                    && table["endpoints"].as_array().unwrap().contains(&method.name().into())
            };
            let parameters = tables.iter().find(is_own).unwrap()["parameters"].as_object().unwrap();
            for (name, _) in parameters.iter().filter(|(_, parameter)| parameter["treatment"] != "inert") {
                let kind = name.split('.').try_fold(Kind::Message(method.input()), |kind, field| {
                    Some(kind.as_message()?.get_field_by_json_name(field)?.kind())
                });
                assert!(kind.is_some(), "{} lacks {name}", method.name());
            }
        }
    }
}
