//! The rules of each state version (`docs/spec/state.md`).
//!
//! `apply` follows the version in the tables, never the release that runs it, so all releases compute the same history.
//! The rules of a released version are frozen. Anything that changes an outcome or a write belongs to the next version.

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
mod v1;
mod v2;
mod v3;
mod v4;
mod v5;

use super::access::policy::Dialect;
use super::records;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::limits;
use crate::base::required_version::RequiredVersion;
use crate::base::table::{StoreFault, Tables};
use crate::base::wire::{Tags, Wire, decode, decode_within};
use crate::command::membership::MembershipRules;
use crate::command::request::{
    Action, AsCommand as _, Command, LargeRequests, RequestBody, SignedRequest, VersionSelector,
};
use crate::format::STATE_VERSION;
use crate::format::v1::certificate::CertificateCore;

/// The rules of the newest version that this release supports.
pub(crate) const NEWEST: &Rules = &v5::RULES;
/// The rules of version 1.
#[cfg(test)]
pub(crate) const FIRST: &Rules = &v1::RULES;

const ALL: &[&Rules] = &[
    &v1::RULES,
    &v2::RULES,
    &v3::RULES,
    &v4::RULES,
    &v5::RULES,
    #[cfg(test)]
    &tests::EARLIER,
    #[cfg(test)]
    &tests::LATER,
];

/// Everything that a state version decides.
pub(crate) struct Rules {
    pub(crate) version: u32,
    pub(crate) previous: Option<&'static Self>,
    /// The tags that entries and requests may contain at any depth: one list for each version that added some.
    tags: &'static [Tags],
    pub(crate) quotas: Quotas,
    /// The maximum size of a request body. Only a request that stores a secret may be this large.
    pub(crate) request_bytes: usize,
    /// The Cedar schema and the roles.
    pub(crate) policies: &'static Dialect,
    pub(crate) membership: MembershipRules,
    /// Whether a request can leave absent nodes out of a key generation or resharing, to be healed later.
    pub(crate) degraded_operations: bool,
    /// Whether gaps in state time and forgotten requests are recorded, so that the time can be set.
    pub(crate) tracks_time: bool,
    /// Whether the attribute [`crate::backup::ATTRIBUTE`] includes a new key in backups.
    pub(crate) has_backups: bool,
    /// Whether a key can have the payload rule `tls13-server`.
    pub(crate) has_handshake_keys: bool,
    /// Whether a request can be for a digest, or for a statement that names a successor of another suite.
    pub(crate) has_suites: bool,
    /// Whether a version that awaits its destruction is maintained, backed up and restored, and a deletion that the
    /// agent scheduled binds other requests.
    pub(crate) has_pending_deletion: bool,
    /// Whether a disabled or destroyed version of a secret can be rewrapped.
    pub(crate) rewraps_closed_secrets: bool,
    /// Whether a restore leaves a gap in the numbers of key versions and secrets, so that limits must count versions.
    pub(crate) has_number_gaps: bool,
    /// Whether a new key can be included in backups while a change of the custodians is pending.
    pub(crate) includes_during_custody_change: bool,
    /// Whether there are cluster settings and the backup service, exclusions from backups are recorded, and a restore
    /// reserves the names of lost keys.
    pub(crate) has_backup_service: bool,
    /// Whether a key can be rotated while the cluster refreshes or heals its newest version.
    pub(crate) rotates_during_upkeep: bool,
    /// Whether the minimum version of a suspended key can be one above its current version.
    pub(crate) disables_every_version: bool,
    /// Whether the groups of tenants and sessions confine their members.
    pub(crate) has_tenants: bool,
    /// Whether an AWS alias never means two keys: the one of its name, and the target of its entry in the catalog.
    pub(crate) has_implied_aliases: bool,
    /// Whether the identity of an administrator or operator can change, and so differ from that in the membership.
    pub(crate) has_movable_seats: bool,
    /// Whether ECDSA keys sign with DKLs23 instead of CGGMP24.
    pub(crate) has_dkls23: bool,
    /// Whether a member can have the shares of an ECDSA key refreshed before that is due.
    pub(crate) has_early_refresh: bool,
    /// Whether a signing request can name a version or a Taproot tweak, and keys of every suite have ceremonies.
    pub(crate) has_signing_options: bool,
    /// Whether a key version can have a PRF key.
    pub(crate) has_post_quantum: bool,
    /// Whether a key can be imported, and then signs a proof of the import for its importer.
    pub(crate) has_import: bool,
    /// Whether a client is barred from leaving its tenant while one of its rights reaches beyond that tenant.
    pub(crate) guards_tenant_exit: bool,
    /// Whether the proposals that would give rights end when their client or login role is removed or changed.
    pub(crate) expires_proposed_grants: bool,
    /// Whether a login role is refused a broker from another tenant.
    pub(crate) checks_broker_tenant: bool,
    /// Whether sessions keep a shortened lifetime when their role's is lengthened again.
    pub(crate) keeps_session_limits: bool,
    /// Whether lost members, and the former holders of post-quantum versions, are recorded.
    pub(crate) tracks_prf_holders: bool,
    /// Whether the key of a PKI or SSH mount can be excluded from backups without ever being included.
    pub(crate) excludes_authorities: bool,
    /// Whether one command can change clients, groups, policies, tenants and login roles together.
    pub(crate) has_atomic_changes: bool,
    /// Whether backups have their additions, such as leases, and a restore records the steps that it leaves to do.
    pub(crate) has_restore_steps: bool,
    /// Whether a version's refresh is due from the entry that restores it, so that no single entry rewrites all
    /// versions.
    pub(crate) has_refresh_on_restore: bool,
    /// Whether a client can delegate part of its rights to sessions.
    pub(crate) has_delegation: bool,
    /// Whether a PKI mount can store the certificates that it issues.
    pub(crate) has_stored_certificates: bool,
    /// Whether revoking a session ends the proposals that it made.
    pub(crate) expires_revoked_proposals: bool,
    /// Whether a removed client is remembered and its proposals end, and a restore takes suspended and removed clients.
    pub(crate) remembers_removed_clients: bool,
    /// Whether a session can withdraw a proposal of its own principal.
    pub(crate) lets_sessions_withdraw: bool,
    /// Whether an auth mount's accessor is recorded, and a delegated session has a lineage.
    pub(crate) has_entities: bool,
    /// Whether any recoverable version of a secret prevents the removal of its mount, and not only a current version.
    pub(crate) keeps_recoverable_secrets: bool,
    /// Whether a mount can lie inside a default mount that is not recorded.
    pub(crate) has_nested_mounts: bool,
    /// Whether a secret's labels may be as large as Vault's, and a request that changes them as large as one that
    /// stores a secret.
    pub(crate) has_large_labels: bool,
    /// Whether a cluster can be strict.
    pub(crate) has_strictness: bool,
    /// Whether RSA versions are generated, also by a rotation, and a certificate says so.
    pub(crate) generates_rsa: bool,
    /// Whether a version can have seats.
    pub(crate) has_seats: bool,
    /// Whether there are ML-DSA keys, and requests with a context for them.
    pub(crate) has_ml_dsa: bool,
    /// Whether a proposal to sign a migration statement also waits for the approvals of a rotation.
    pub(crate) approves_migrations: bool,
}

/// The maximum numbers of records that `apply` allows. [`crate::limits`] describes each quota and has its newest value.
/// Table scans are bounded by that value, so a quota never shrinks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Quotas {
    pub(crate) grants: usize,
    pub(crate) credentials: usize,
    pub(crate) groups: usize,
    pub(crate) policies: usize,
    pub(crate) proposals: usize,
    pub(crate) proposals_of_client: usize,
    pub(crate) proposals_to_sign: usize,
    pub(crate) consents: usize,
    pub(crate) consents_of_client: usize,
    pub(crate) schedules: usize,
}

// Table scans are bounded by `limits`, so it must state the newest quotas.
const _: () = {
    let Quotas {
        policies,
        proposals,
        proposals_of_client,
        proposals_to_sign,
        consents,
        consents_of_client,
        groups,
        credentials,
        grants,
        schedules,
    } = NEWEST.quotas;
    assert!(policies == limits::POLICIES);
    assert!(proposals == limits::PROPOSALS);
    assert!(proposals_of_client == limits::PROPOSALS_OF_CLIENT);
    assert!(proposals_to_sign == limits::PROPOSALS_TO_SIGN);
    assert!(consents == limits::CONSENTS);
    assert!(consents_of_client == limits::CONSENTS_OF_CLIENT);
    assert!(groups == limits::GROUPS);
    assert!(credentials == limits::CREDENTIALS);
    assert!(grants == limits::GRANTS);
    assert!(schedules == limits::SCHEDULES);
    assert!(NEWEST.request_bytes == limits::SECRET_REQUEST_BYTES);
    assert!(NEWEST.version == STATE_VERSION);
};

/// Whether a release whose newest state version is `version` can decode a request, and accepts its attributes' lengths.
#[must_use]
pub fn is_known_at(version: u32, request: &SignedRequest) -> bool {
    let Ok(rules) = Rules::of(version.min(STATE_VERSION)) else { return false };
    let Ok(body) = rules.decode::<RequestBody<Command>>(&request.body.0) else { return false };
    rules.has_ml_dsa || body.context.values().all(|value| value.len() <= limits::TAG_BYTES)
}

/// Whether a release whose newest state version is `version` knows the extensions of a certificate core.
#[must_use]
pub fn knows_extensions_at(version: u32, core: &CertificateCore) -> bool {
    Rules::of(version.clamp(1, STATE_VERSION)).is_ok_and(|rules| rules.knows_extensions_of(core))
}

impl Rules {
    /// The rules of a version. A node that lacks them must stop.
    pub(crate) fn of(version: u32) -> Result<&'static Self, StoreFault> {
        let rules = ALL.iter().copied().find(|rules| rules.version == version);
        rules.ok_or_else(|| StoreFault(format!("state version {version} is not supported: install a newer release")))
    }

    /// Whether releases that stop at this version can read a certificate core. To them a later extension is malformed.
    pub(crate) fn knows_extensions_of(&self, core: &CertificateCore) -> bool {
        (self.generates_rsa || core.rsa_generation_threshold().is_none()) && (self.has_seats || !core.has_seating())
    }

    /// The rules of the version in the tables.
    pub(crate) fn in_force(tables: &impl Tables) -> Result<&'static Self, StoreFault> {
        Self::of(records::cluster(tables)?.state_version)
    }

    pub(crate) const fn large_requests(&self) -> LargeRequests {
        LargeRequests {
            bytes: self.request_bytes,
            has_rsa: self.has_import,
            has_seats: self.has_seats,
            has_atomic_changes: self.has_atomic_changes,
            has_delegation: self.has_delegation,
            has_stored_certificates: self.has_stored_certificates,
            has_large_labels: self.has_large_labels,
            has_strictness: self.has_strictness,
        }
    }

    /// Decodes like a release that supports no later state version: a later tag makes the input malformed.
    pub(crate) fn decode<T: Wire>(&self, bytes: &[u8]) -> Result<T, Refusal> {
        decode_within(bytes, self.tags)
            .map_err(|error| if decode::<T>(bytes).is_ok() { self.needs_upgrade() } else { error.into() })
    }

    /// Refuses a later feature that earlier releases decode, and then find invalid.
    pub(crate) fn admit(&self, body: &RequestBody<Command>) -> Result<(), Refusal> {
        let signs = body.action.as_action().is_some_and(Action::names_messages);
        if signs && body.version != VersionSelector::Active && !self.has_signing_options {
            return Err(Refusal { code: ErrorCode::Unsupported, ..self.needs_upgrade() });
        }
        let is_ceremony = body.action.creates_key().is_some_and(|create| create.ceremony.is_some());
        if is_ceremony && !matches!(body.action, Command::Action(_)) && !self.has_signing_options {
            return Err(self.needs_upgrade());
        }
        let policy = match &body.action {
            Command::Action(Action::SetKeyPolicy { policy }) => Some(policy),
            command => command.creates_key().map(|create| create.policy),
        };
        let is_tls13 = policy.is_some_and(|policy| policy.content.is_tls13_server());
        if is_tls13 && !self.has_handshake_keys { Err(self.needs_upgrade()) } else { Ok(()) }
    }

    /// The refusal of a later version's feature. It differs from that of malformed input only in its message and its
    /// [`RequiredVersion`], which are not hashed.
    pub(crate) fn needs_upgrade(&self) -> Refusal {
        let message = format!(
            "the cluster is at state version {}, which lacks this feature: run `symbolon cluster upgrade --to {}`",
            self.version,
            self.version + 1
        );
        RequiredVersion(self.version + 1).mark(Refusal::new(ErrorCode::InvalidArgument, message))
    }
}
