//! Warns of what a change of access does beyond what it names.

use symbolon_client::describe::side_effects;
use symbolon_client::{Client, Error};
use symbolon_protocol::request::Command;

use crate::cli::common::context::Context;

/// Makes a change, and warns of the side effects of its command unless it is refused.
pub(crate) async fn reported<T>(
    context: &Context,
    client: &Client,
    command: impl Into<Command>,
    change: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let warnings = side_effects::of(client, &command.into()).await;
    let result = change.await;
    if result.as_ref().err().is_none_or(|error| error.may_take_effect() || error.proposal().is_some()) {
        warnings.iter().for_each(|warning| context.out.warn(warning));
    }
    result
}
