//! State version 2: what differs from version 1. It can still change, because no release has it yet.

use super::{Rules, v1};

pub(super) const RULES: Rules =
    Rules { version: 2, previous: Some(&v1::RULES), reserves_operator_identities: true, ..v1::RULES };
