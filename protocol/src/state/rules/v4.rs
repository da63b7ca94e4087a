//! State version 4: what differs from version 3. New rules go here until this version is released.

use super::{Rules, v1, v2, v3};
use crate::base::wire::Tags;

pub(super) const RULES: Rules = Rules {
    version: 4,
    previous: Some(&v3::RULES),
    tags: &[v1::TAGS, v2::TAGS, v3::TAGS, TAGS],
    has_early_refresh: false,
    guards_tenant_exit: true,
    expires_proposed_grants: true,
    checks_broker_tenant: true,
    keeps_session_limits: true,
    tracks_prf_holders: true,
    excludes_authorities: true,
    has_atomic_changes: true,
    has_restore_steps: true,
    has_refresh_on_restore: true,
    ..v3::RULES
};

const TAGS: Tags = &[
    ("Action", &[141..=141]),
    ("ConfigCommand", &[1..=5]),
    ("Edit", &[1..=5]),
    ("KeyCommand", &[9..=9]),
    ("LoginCommand", &[9..=9]),
    ("RestoreCommand", &[15..=18]),
    ("RestoreStep", &[1..=18]),
    ("RevertedFor", &[1..=3]),
    ("ServiceCommand", &[13..=14]),
];
