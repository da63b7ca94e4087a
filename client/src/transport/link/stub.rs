//! The generated gRPC client, and the guard that every use of it needs.

use std::panic::AssertUnwindSafe;

use futures::FutureExt as _;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_rpc::convert;
use symbolon_rpc::v1::symbolon_client::SymbolonClient;
use tonic::Status;
use tonic::transport::Channel;

pub(crate) type Stub = SymbolonClient<Channel>;

/// Turns a panic into a failed call: tonic panics on some malformed response headers, which the node chooses.
pub(crate) async fn catch_panic<R>(call: impl Future<Output = Result<R, Status>>) -> Result<R, Status> {
    AssertUnwindSafe(call).catch_unwind().await.unwrap_or_else(|_| {
        let message = "the node answered with headers that cannot be read";
        Err(convert::to_status(&Refusal::new(ErrorCode::BadCertificate, message)))
    })
}
