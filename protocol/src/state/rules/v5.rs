//! State version 5: what differs from version 4. New rules go here until this version is released.

use super::{Rules, v4};

pub(super) const RULES: Rules =
    Rules { version: 5, previous: Some(&v4::RULES), expires_revoked_proposals: true, ..v4::RULES };
