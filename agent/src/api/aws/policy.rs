//! Key policies. The default one leaves every decision to the account's own rules, which here are the cluster's roles and
//! policies. Any other would not be enforced, and is refused.

use serde_json::{Value, json};
use symbolon_client::catalog::EntryChange;

use super::account::Account;
use super::call::{Call, changeable, page};
use super::error::{Error, Result, unsupported};

/// The label with the policy as it was given. Tools compare its `Id` and `Sid` with their own.
const POLICY: &str = "aws.policy";
const NAME: &str = "default";
const POLICY_BYTES: usize = 2048;

fn default(account: Account<'_>) -> Value {
    json!({
        "Version": "2012-10-17", "Id": "key-default-1",
        "Statement": [{
            "Sid": "Enable IAM User Permissions", "Effect": "Allow", "Principal": {"AWS": account.iam_arn("root")},
            "Action": "kms:*", "Resource": "*",
        }],
    })
}

/// Without the names that decide nothing, and with each list of one item replaced by that item.
fn meaning(value: &Value) -> Value {
    match value {
        Value::Array(items) if let [item] = items.as_slice() => meaning(item),
        Value::Object(fields) => {
            let is_name = |field: &str, value: &Value| matches!(field, "Id" | "Sid") && value.is_string();
            let kept = fields.iter().filter(|(field, value)| !is_name(field, value));
            Value::Object(kept.map(|(field, value)| (field.clone(), meaning(value))).collect())
        }
        other => other.clone(),
    }
}

fn is_default(policy: &Value, account: Account<'_>) -> bool {
    let mut given = meaning(policy);
    if let Some(principal) = given.pointer_mut("/Statement/Principal/AWS").filter(|principal| *principal == account.id)
    {
        *principal = account.iam_arn("root").into();
    }
    policy.is_object() && given == meaning(&default(account))
}

/// Adds the request's policy, if it has one, to a change of the key's labels.
pub(super) fn with_policy(call: &Call<'_>, change: EntryChange) -> Result<EntryChange> {
    let Some(text) = call.fields.text("Policy")?.filter(|text| !text.is_empty()) else { return Ok(change) };
    let malformed = |message: String| Error::new("MalformedPolicyDocumentException", message);
    let policy: Value =
        serde_json::from_str(text).map_err(|error| malformed(format!("the policy is not JSON: {error}")))?;
    if !is_default(&policy, call.account) {
        return unsupported(format!(
            "only the default key policy is accepted, which allows kms:* to {}; any other would not be enforced: use \
             `symbolon policy`",
            call.account.iam_arn("root")
        ));
    }
    match policy.to_string() {
        compact if compact.len() <= POLICY_BYTES => Ok(change.with_label(POLICY, compact)),
        _ => Err(Error::new("LimitExceededException", format!("a key policy has at most {POLICY_BYTES} bytes"))),
    }
}

fn check_name(call: &Call<'_>) -> Result<()> {
    match call.fields.text("PolicyName")? {
        None | Some(NAME) => Ok(()),
        Some(_) => Err(Error::new("NotFoundException", format!("the only key policy is named `{NAME}`"))),
    }
}

pub(super) async fn get(call: &Call<'_>) -> Result<Value> {
    check_name(call)?;
    let given = call.backend.lifecycle.labels(call.managed_key("KeyId").await?.key.name()).await?.remove(POLICY);
    Ok(json!({"Policy": given.unwrap_or_else(|| default(call.account).to_string()), "PolicyName": NAME}))
}

pub(super) async fn put(call: &Call<'_>) -> Result<Value> {
    check_name(call)?;
    call.text("Policy")?;
    let change = with_policy(call, EntryChange::default())?;
    call.backend.lifecycle.change_entry(changeable(call, "KeyId").await?.key.name(), change).await?;
    Ok(json!({}))
}

pub(super) async fn list(call: &Call<'_>) -> Result<Value> {
    call.managed_key("KeyId").await.map(|_| page("PolicyNames", vec![NAME.into()], None))
}
