//! The runtime on which a command runs.

use std::future::Future;
use std::pin::Pin;

use symbolon_client::Error;
use symbolon_protocol::error::ErrorCode;

use super::out::{Done, Stop};

/// One thread is enough for one command. Behind a pointer all commands have one type, and the runtime is compiled for that once.
pub(crate) fn block_on<'a>(command: impl Future<Output = Done> + 'a) -> Done {
    let command: Pin<Box<dyn Future<Output = Done> + 'a>> = Box::pin(command);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| no_runtime(&error))?.block_on(command)
}

pub(crate) fn no_runtime(error: &std::io::Error) -> Stop {
    Error::new(ErrorCode::Internal, format!("cannot start the runtime: {error}")).into()
}
