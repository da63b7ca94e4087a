//! State version 1, introduced by release 0.1.0. Frozen.

use super::{Quotas, Rules};
use crate::base::wire::Tags;
use crate::command::membership::MembershipRules;
use crate::state::access::policy::Dialect;

pub(super) const RULES: Rules = Rules {
    version: 1,
    previous: None,
    tags: &[TAGS],
    quotas: Quotas {
        grants: 32,
        credentials: 8,
        groups: 32,
        policies: 256,
        proposals: 128,
        proposals_of_client: 16,
        proposals_to_sign: 64,
        consents: 1_024,
        consents_of_client: 128,
        schedules: 16,
    },
    request_bytes: 4_096,
    policies: &POLICIES,
    membership: MembershipRules::FIRST,
    degraded_operations: false,
    tracks_time: false,
    has_backups: false,
    has_handshake_keys: false,
    has_suites: false,
    has_pending_deletion: false,
    rewraps_closed_secrets: true,
    has_number_gaps: false,
    includes_during_custody_change: false,
    has_backup_service: false,
    rotates_during_upkeep: false,
    disables_every_version: false,
    has_tenants: false,
    has_implied_aliases: false,
    has_movable_seats: false,
    has_dkls23: false,
    has_early_refresh: false,
    has_signing_options: false,
    has_post_quantum: false,
    has_import: false,
    guards_tenant_exit: false,
    expires_proposed_grants: false,
    checks_broker_tenant: false,
    keeps_session_limits: false,
    tracks_prf_holders: false,
    excludes_authorities: false,
    has_atomic_changes: false,
    has_restore_steps: false,
    has_refresh_on_restore: false,
    has_delegation: false,
    has_stored_certificates: false,
    expires_revoked_proposals: false,
    remembers_removed_clients: false,
    lets_sessions_withdraw: false,
};

static POLICIES: Dialect = Dialect::new(include_str!("v1.cedarschema"), include_str!("v1.cedar"));

pub(super) const TAGS: Tags = &[
    // In an entry.
    ("Payload", &[1..=11, 20..=20, 40..=40, 45..=45, 50..=51]),
    ("SignatureRole", &[1..=4]),
    ("Vote", &[1..=2]),
    ("FaultKind", &[1..=8]),
    ("Kind", &[1..=3]),
    ("DealingVote", &[1..=2]),
    ("Suite", &[1..=1]),
    // In the body of a request.
    ("Action", &[1..=25, 30..=31, 60..=60, 70..=76, 80..=84, 90..=93, 100..=100, 110..=114]),
    ("VersionSelector", &[1..=3]),
    ("Purpose", &[1..=1, 40..=40]),
    ("ContentRule", &[1..=8]),
    ("CertificateKind", &[1..=2]),
    ("KeyClass", &[1..=6]),
    ("Quorum", &[1..=3]),
    ("Planned", &[1..=5]),
    ("Role", &[1..=5]),
    ("CredentialKind", &[1..=2]),
    ("MemberRole", &[1..=2]),
    ("Question", &[1..=9]),
    ("Target", &[1..=2]),
    ("Severity", &[1..=3]),
];
