//! `policy` and `group`.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use symbolon_protocol::policy::Decision;
use symbolon_protocol::state::policies::PolicyRecord;

use crate::cli::common::json::Enforcement;
use crate::cli::common::parse::rfc3339;

/// `policy put`, `policy remove`, `group add` and `group remove`.
#[derive(Debug, Serialize)]
pub(crate) struct AccessChanged {
    /// The policy or group.
    pub(crate) name: String,
    pub(crate) request_id: String,
    #[serde(flatten)]
    pub(crate) enforcement: Enforcement,
}

/// `policy list`.
#[derive(Debug, Serialize)]
pub(crate) struct Policies {
    pub(crate) policies: Vec<Policy>,
}

/// `policy show role:NAME`.
#[derive(Debug, Serialize)]
pub(crate) struct BuiltInPolicy {
    pub(crate) name: &'static str,
    pub(crate) text: &'static str,
}

/// `policy show`, and each item of `policy list`.
#[derive(Debug, Serialize)]
pub(crate) struct Policy {
    name: String,
    text: String,
    put: String,
    put_by: String,
}

impl From<&PolicyRecord> for Policy {
    fn from(policy: &PolicyRecord) -> Self {
        Self {
            name: policy.name.to_string(),
            text: policy.text.clone(),
            put: rfc3339(policy.put_ms),
            put_by: policy.put_by.to_string(),
        }
    }
}

/// `group list`.
#[derive(Debug, Serialize)]
pub(crate) struct Groups {
    /// The clients in each group.
    pub(crate) groups: BTreeMap<String, Vec<String>>,
}

/// `policy check`.
#[derive(Debug, Serialize)]
pub(crate) struct Decided {
    permitted: bool,
    /// The policies that decided it; none when no policy permits it.
    policies: BTreeSet<String>,
    /// The approvals that it takes first, all of them.
    approvals: Vec<String>,
    /// Whether it takes a second factor.
    second_factor: bool,
}

/// `policy check` without a client.
#[derive(Debug, Serialize)]
pub(crate) struct WhoMay {
    /// Everybody who may, by name.
    pub(crate) clients: BTreeMap<String, Decided>,
}

impl From<Decision> for Decided {
    fn from(decision: Decision) -> Self {
        let approvals = decision.approvals.iter().map(ToString::to_string).collect();
        let permitted = decision.permitted;
        let second_factor = decision.lacks_factor;
        Self { permitted, policies: decision.policies, approvals, second_factor }
    }
}

/// `policy test`.
#[derive(Debug, Serialize)]
pub(crate) struct Expectations {
    pub(crate) passed: usize,
    pub(crate) failed: Vec<Missed>,
}

/// An expectation that was not met.
#[derive(Debug, Serialize)]
pub(crate) struct Missed {
    /// Its place in the file, from 1.
    pub(crate) number: usize,
    pub(crate) question: String,
    pub(crate) expected: String,
    #[serde(flatten)]
    pub(crate) found: Decided,
}
