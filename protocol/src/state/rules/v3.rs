//! State version 3, introduced by release 0.3.0: what differs from version 2. Frozen.

use super::{Rules, v1, v2};
use crate::base::wire::Tags;
use crate::state::access::policy::Dialect;

pub(super) const RULES: Rules = Rules {
    version: 3,
    previous: Some(&v2::RULES),
    tags: &[v1::TAGS, v2::TAGS, TAGS],
    policies: &POLICIES,
    has_pending_deletion: true,
    rewraps_closed_secrets: false,
    has_number_gaps: true,
    includes_during_custody_change: true,
    has_backup_service: true,
    rotates_during_upkeep: true,
    disables_every_version: true,
    has_tenants: true,
    has_implied_aliases: true,
    has_movable_seats: true,
    has_dkls23: true,
    has_early_refresh: true,
    has_signing_options: true,
    has_post_quantum: true,
    has_import: true,
    ..v2::RULES
};

static POLICIES: Dialect = Dialect::new(
    concat!(include_str!("v1.cedarschema"), include_str!("v2.cedarschema"), include_str!("v3.cedarschema")),
    concat!(include_str!("v1.cedar"), include_str!("v2.cedar"), include_str!("v3.cedar")),
)
.with_origin();

pub(super) const TAGS: Tags = &[
    ("Action", &[130..=140]),
    ("BackupCommand", &[15..=15]),
    ("ClientCommand", &[1..=4]),
    ("DeletionCommand", &[1..=4]),
    ("Engine", &[1..=5]),
    ("ImportCommand", &[1..=6]),
    ("KeyCommand", &[7..=8]),
    ("KeySuite", &[6..=6]),
    ("LeaseCommand", &[1..=7]),
    ("LoginCommand", &[1..=8]),
    ("LoginMethod", &[1..=3]),
    ("MountCommand", &[1..=3]),
    ("RestoreCommand", &[13..=14]),
    ("SecretCommand", &[12..=14]),
    ("ServiceCommand", &[1..=12]),
    ("SessionCommand", &[1..=9]),
    ("SessionSelector", &[1..=3]),
    ("Setting", &[1..=5]),
    ("SettingsCommand", &[1..=2]),
    ("SigningCommand", &[1..=3]),
    ("TenantCommand", &[1..=4]),
    ("UsageCommand", &[3..=3]),
];
