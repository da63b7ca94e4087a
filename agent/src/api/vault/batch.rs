//! `batch_input`: one operation on many items, each with its own result.

use futures::StreamExt as _;
use serde_json::{Value, json};

use super::call::Call;
use super::error::{Error, Result, bad};
use super::reply::{Reply, data};
use crate::base::fields::{Fields, extend};

const MAX_ITEMS: usize = 10_000;
/// Enough to fill two requests to the cluster.
const CONCURRENCY: usize = 128;

/// What Vault does about items that fail.
pub(super) struct OnFailure {
    /// Whether they make the status 400.
    pub(super) fails_request: bool,
    /// The fields that they have besides `error`.
    pub(super) fields: Value,
}

pub(super) fn is_batch(call: &Call<'_>) -> bool {
    call.fields.get("batch_input").is_some()
}

/// Refuses a batch in which only some items have a context, or that would ignore one beside it.
pub(super) fn check_contexts(call: &Call<'_>) -> Result<()> {
    let Some(items) = call.fields.get("batch_input").and_then(Value::as_array) else { return Ok(()) };
    for name in ["context", "associated_data"].into_iter().filter(|name| call.fields.is_set(name)) {
        if !items.iter().all(|item| item.get(name) == call.fields.get(name)) {
            return bad(format!("`{name}` beside `batch_input` would be ignored: give it in each item instead"));
        }
    }
    let contexts = items.iter().filter_map(|item| item.get("context")?.as_str()).filter(|text| !text.is_empty());
    if (1..items.len()).contains(&contexts.count()) {
        return bad("context should be set either in all the request blocks or in none");
    }
    Ok(())
}

/// Runs an operation on the items of `batch_input`, or without that on the request itself.
pub(super) async fn run<F>(call: &Call<'_>, on_failure: OnFailure, operation: impl Fn(Fields) -> F) -> Result<Reply>
where
    F: Future<Output = Result<Value>>,
{
    let Some(items) = call.fields.objects("batch_input")? else { return data(operation(call.fields.clone()).await?) };
    if items.is_empty() {
        return bad("missing batch input to process");
    }
    if items.len() > MAX_ITEMS {
        return bad(format!("a batch has at most {MAX_ITEMS} items"));
    }
    let partial_status = call.fields.integer("partial_failure_response_code")?;
    let partial_status =
        partial_status.and_then(|code| u16::try_from(code).ok()).filter(|code| (200..600).contains(code));
    let references: Vec<Value> =
        items.iter().map(|item| item.get("reference").cloned().unwrap_or_else(|| "".into())).collect();
    let mut outcomes = futures::stream::iter(items).map(operation).buffered(CONCURRENCY);
    let mut results = Vec::new();
    let mut errors = Vec::<Error>::new();
    for reference in references {
        let mut result = match outcomes.next().await {
            Some(Ok(result)) => result,
            // Clients retry a whole request, and never an item.
            Some(Err(error)) if error.status >= 429 => return Err(error),
            Some(Err(error)) => {
                let mut result = on_failure.fields.clone();
                extend(&mut result, json!({"error": error.message}));
                errors.push(error);
                result
            }
            None => break,
        };
        extend(&mut result, json!({"reference": reference}));
        results.push(result);
    }
    let status = match errors.first() {
        Some(first) if errors.len() == results.len() && errors.iter().all(|error| error.status == 403) => {
            return Err(first.clone());
        }
        Some(_) if on_failure.fails_request => partial_status.filter(|_| errors.len() < results.len()).unwrap_or(400),
        _ => 200,
    };
    Ok(Reply { status, ..Reply::new(json!({"batch_results": results})) })
}
