//! The key that verifies the log's checkpoints: `--log-key`.

use std::path::Path;

use symbolon_client::Error;
use symbolon_protocol::audit::note::VerifierKey;
use symbolon_protocol::error::ErrorCode;

use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::files;
use crate::cli::common::out::Done;

/// The key of the log: the one that was given, as text or in a file, else the one that the cluster certifies.
pub(crate) async fn log_key(context: &Context, given: Option<&str>) -> Done<VerifierKey> {
    let Some(given) = given else {
        let client = context.client(DEADLINE).await?;
        return Ok(client.checkpoint(None).await?.0.key);
    };
    let text = match given.parse::<VerifierKey>() {
        Ok(key) => return Ok(key),
        Err(_) if Path::new(given).exists() => files::read_lines(Path::new(given), ErrorCode::InvalidArgument)?,
        Err(_) => given.trim().to_owned(),
    };
    text.lines().next().unwrap_or_default().parse().map_err(|error| {
        Error::new(ErrorCode::InvalidArgument, format!("`{given}` is not a log key: {error}"))
            .with_hint("give the first line of `symbolon audit key`, or a file that begins with it")
            .into()
    })
}
