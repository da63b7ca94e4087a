//! Reports a change of access.

use symbolon_client::{AccessChange, Client, Name};

use super::json;
use crate::cli::common;
use crate::cli::common::context::Context;
use crate::cli::common::enforcement::enforced;
use crate::cli::common::out::Done;

/// Reports a change to access rights, and how far any withdrawal is enforced.
pub(crate) fn changed(context: &Context, client: &Client, name: &Name, change: &AccessChange, text: &str) -> Done {
    let enforcement = change.enforcement.as_ref();
    if context.out.is_json() {
        context.out.json(&json::AccessChanged {
            name: name.to_string(),
            request_id: change.request_id.to_string(),
            enforcement: common::json::Enforcement::new(client, enforcement),
        })?;
    } else {
        context.out.line(text)?;
    }
    enforced(&context.out, client, enforcement)
}
