//! Questions to the policies and their answers, in words.

use symbolon_client::Question;
use symbolon_protocol::policy::Decision;

use crate::cli::common::parse;

/// A question in words.
pub(super) fn describe_question(question: &Question) -> String {
    let Question { client, action, key, at_ms, context } = question;
    let key = key.as_ref().map(|key| format!(" with key {key}")).unwrap_or_default();
    let at = at_ms.map(|ms| format!(" at {}", parse::rfc3339(ms))).unwrap_or_default();
    let with: Vec<String> = context.iter().map(|(name, value)| format!(" {name}={value}")).collect();
    format!("{client} {action}{key}{at}{}", with.concat())
}

/// A decision in words.
pub(super) fn answer(decision: &Decision) -> String {
    let names: Vec<&str> = decision.policies.iter().map(String::as_str).collect();
    let needed: Vec<String> = decision.approvals.iter().map(ToString::to_string).collect();
    if decision.lacks_factor {
        let then = if needed.is_empty() {
            String::new()
        } else {
            format!(", then waits for approval by {}", needed.join(" and "))
        };
        return format!("takes a second factor, asked for by policy {}{then}", names.join(", "));
    }
    if !needed.is_empty() {
        return format!("waits for approval by {}, asked for by policy {}", needed.join(" and "), names.join(", "));
    }
    match (decision.permitted, names.as_slice()) {
        (true, names) => format!("permitted by {}", names.join(", ")),
        (false, []) => "denied: no policy permits it".to_owned(),
        (false, names) => format!("denied by {}", names.join(", ")),
    }
}
