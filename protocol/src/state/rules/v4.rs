//! State version 4, introduced by release 0.4.0: what differs from version 3. Frozen.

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
    has_delegation: true,
    has_stored_certificates: true,
    ..v3::RULES
};

pub(super) const TAGS: Tags = &[
    ("Action", &[141..=143]),
    ("AuthMethod", &[1..=4]),
    ("Collection", &[1..=4]),
    ("ConfigCommand", &[1..=5]),
    ("DataRole", &[8..=8]),
    ("Delegation", &[1..=11]),
    ("Edit", &[1..=5]),
    ("GrantCommand", &[3..=3]),
    ("KeyCommand", &[9..=9]),
    ("LoginCommand", &[9..=9]),
    ("PkiOperation", &[1..=8]),
    ("Record", &[1..=4]),
    ("RecordId", &[1..=4]),
    ("RestoreCommand", &[15..=18]),
    ("RestoreStep", &[1..=18]),
    ("RevertedFor", &[1..=3]),
    ("SecretCommand", &[15..=15]),
    ("ServiceCommand", &[13..=14]),
    ("SessionCommand", &[10..=10]),
    ("TokenKind", &[1..=4]),
];
