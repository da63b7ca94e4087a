//! Waits for a withdrawal of a right to be enforced, and reports how far it is.

use std::time::Duration;

use symbolon_client::{Client, Enforcement, Error};
use symbolon_protocol::certainty::Certainty;
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::fresh::Enforced;
use symbolon_protocol::id::NodeId;

use super::names::node_names;
use super::out::{Done, Out};

/// Deadline where a right is taken away, unless the user set one: its end is waited for.
pub(crate) const BARRIER_DEADLINE: Duration = Duration::from_secs(30);

/// Says how far a right is gone, and ends with an error when it is not: the change stands all the same.
pub(crate) fn enforced(out: &Out, client: &Client, enforcement: Option<&Enforcement>) -> Done {
    let Some(Enforcement { enforced, missing, .. }) = enforcement else { return Ok(()) };
    let names = node_names(client, missing).join(", ");
    if !out.is_json() {
        let guarantee = match enforced {
            Enforced::Byzantine => "yes, even if one node is malicious",
            Enforced::Crash => "yes, unless a node is malicious",
            Enforced::No => "no",
        };
        // A node that has left cannot confirm, and matters only while it weakens the guarantee.
        let membership = client.members();
        let matters = |node: &NodeId| *enforced != Enforced::Byzantine || membership.members.contains_key(node);
        let names = node_names(client, &Vec::from_iter(missing.iter().copied().filter(matters))).join(", ");
        let unconfirmed = if names.is_empty() { String::new() } else { format!("; not confirmed by {names}") };
        out.line(&format!("enforced: {guarantee}{unconfirmed}"))?;
    }
    if *enforced != Enforced::No {
        return Ok(());
    }
    let without = if names.is_empty() { String::new() } else { format!(", without {names}") };
    let message = format!("the change is committed, but nodes that have not received it may still act{without}");
    let hint = "bring the named nodes back or increase --timeout; enforcing any later change also enforces this one";
    let refusal = Refusal::new(ErrorCode::NoQuorum, message).with("missing", Detail::List(node_names(client, missing)));
    Err(Error::from(Certainty::Committed.mark(refusal)).with_hint(hint).into())
}
