//! State version 5: what differs from version 4. New rules go here until this version is released.

use super::{Rules, v1, v2, v3, v4};
use crate::base::wire::Tags;
use crate::state::access::policy::Dialect;

pub(super) const RULES: Rules = Rules {
    version: 5,
    previous: Some(&v4::RULES),
    tags: &[v1::TAGS, v2::TAGS, v3::TAGS, v4::TAGS, TAGS],
    policies: &POLICIES,
    expires_revoked_proposals: true,
    remembers_removed_clients: true,
    lets_sessions_withdraw: true,
    has_entities: true,
    keeps_recoverable_secrets: true,
    has_nested_mounts: true,
    has_large_labels: true,
    has_strictness: true,
    generates_rsa: true,
    has_seats: true,
    has_ml_dsa: true,
    approves_migrations: true,
    ..v4::RULES
};

static POLICIES: Dialect = Dialect::new(
    concat!(include_str!("v1.cedarschema"), include_str!("v2.cedarschema"), include_str!("v3.cedarschema")),
    concat!(include_str!("v1.cedar"), include_str!("v2.cedar"), include_str!("v3.cedar"), include_str!("v5.cedar")),
)
.with_origin();

const TAGS: Tags = &[
    ("Action", &[144..=145]),
    ("ApprovalCommand", &[1..=3]),
    ("Author", &[1..=2]),
    ("ClientCommand", &[5..=9]),
    ("Collection", &[5..=7]),
    ("Delegation", &[12..=14]),
    ("KeyCommand", &[10..=16]),
    ("KeySuite", &[7..=9]),
    ("QuantumThreshold", &[1..=2]),
    ("Record", &[5..=8]),
    ("RecordId", &[5..=8]),
    ("RsaSize", &[1..=3]),
    ("SecretCommand", &[16..=16]),
    ("ServiceCommand", &[15..=15]),
    ("Setting", &[6..=7]),
    ("StrictCommand", &[1..=7]),
    ("TokenEnd", &[1..=2]),
    ("UsageCommand", &[4..=5]),
];
