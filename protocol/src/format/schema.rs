//! The key prefixes and key encodings of all stored data.
//!
//! The replicated tables and a node's private store are separate key spaces. Numbers are big-endian, so that keys sort
//! numerically. A table that is described as a singleton has one row.

use crate::base::id::{Digest, Epoch, KeyId, KeyVersion, LeaseId, Name, NodeId, OperationId, RequestId};
use crate::base::identity::PublicKey;
use crate::model::class::KeyClass;
use crate::model::secret::SecretPath;

/// Concatenates a table's prefix and the parts of a key.
fn key(prefix: u8, parts: &[&[u8]]) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + parts.iter().map(|part| part.len()).sum::<usize>());
    key.push(prefix);
    for part in parts {
        key.extend_from_slice(part);
    }
    key
}

macro_rules! schema {
    ($($(#[$doc:meta])* $prefix_name:ident = $prefix:literal, $function:ident($($argument:ident: $type:ty => $bytes:expr),*);)*) => {
        $(
            $(#[$doc])*
            #[must_use]
            pub fn $function($($argument: $type),*) -> Vec<u8> {
                key($prefix, &[$(&$bytes[..]),*])
            }
            #[doc = concat!("Prefix of [`", stringify!($function), "()`].")]
            pub const $prefix_name: &[u8] = &[$prefix];
        )*
        /// Every table, with its name.
        pub const TABLES: &[(&[u8], &str)] = &[$(($prefix_name, stringify!($function))),*];
    };
}

/// Defines tables as `schema!` does, and also an enum of them, so that a `match` must handle a new table.
macro_rules! enumerated_schema {
    ($($(#[$doc:meta])* $prefix_name:ident = $prefix:literal, $function:ident $arguments:tt;)*) => {
        schema! { $($(#[$doc])* $prefix_name = $prefix, $function $arguments;)* }

        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[expect(non_camel_case_types, clippy::upper_case_acronyms, reason = "named as their prefixes are")]
        #[repr(u8)]
        pub(crate) enum Table {
            $($prefix_name = $prefix),*
        }

        impl Table {
            pub(crate) const ALL: &[Self] = &[$(Self::$prefix_name),*];

            pub(crate) const fn prefix(self) -> &'static [u8] {
                match self {
                    $(Self::$prefix_name => $prefix_name),*
                }
            }
        }
    };
}

/// Keys of the replicated tables.
pub mod replicated {
    use super::*;
    enumerated_schema! {
        /// The cluster record (singleton).
        CLUSTER = b'A', cluster();
        /// Gaps in state time, its corrections, and which requests were pruned (singleton).
        CLOCK = b'i', clock();
        /// A member, by id.
        MEMBERS = b'M', member(node: NodeId => node.get().to_be_bytes());
        /// Store id of a member.
        STORES = b'S', store(node: NodeId => node.get().to_be_bytes());
        /// Identity of an administrator, by name.
        ADMINISTRATORS = b'a', administrator(name: &Name => name.as_str().as_bytes());
        /// Identity of an operator, by name.
        OPERATORS = b'B', operator(name: &Name => name.as_str().as_bytes());
        /// The link that created a membership version.
        LINKS = b'm', link(version: u64 => version.to_be_bytes());
        /// The membership versions whose link has fewer signed heads than a barrier quorum (singleton).
        OPEN_LINKS = b'o', open_links();
        /// The voters at a version of the membership.
        VOTERS = b'v', voters(version: u64 => version.to_be_bytes());
        /// The voter sets that Raft may have (singleton).
        VOTER_SETS = b'W', voter_sets();
        /// A node that left, by id.
        DEPARTED = b'X', departed(node: NodeId => node.get().to_be_bytes());
        /// A key version that needs a share of a node, by node.
        HOLDINGS = b'H', holding(node: NodeId => node.get().to_be_bytes(), id: &KeyId => id.as_bytes(), number: KeyVersion => number.get().to_be_bytes());
        /// The nodes whose shares a version needs.
        HOLDERS = b'h', holders(id: &KeyId => id.as_bytes(), number: KeyVersion => number.get().to_be_bytes());
        /// How many key versions need a share of a node.
        HOLDING_COUNTS = b'n', holding_count(node: NodeId => node.get().to_be_bytes());
        /// A client, by name.
        CLIENTS = b'C', client(name: &Name => name.as_str().as_bytes());
        /// Name of a client, by its identity or a former one.
        CLIENT_NAMES = b'c', client_name(identity: &PublicKey => identity.as_bytes());
        /// The identities that a client had before its current one, by its name.
        FORMER_IDENTITIES = b'_', former_identities(client: &Name => client.as_str().as_bytes());
        /// The groups that a client is in, by its name.
        GROUPS = b'G', groups(client: &Name => client.as_str().as_bytes());
        /// When a tenant was added, by its name.
        TENANTS = b'/', tenant(name: &Name => name.as_str().as_bytes());
        /// A login role, by name.
        LOGIN_ROLES = b'<', login_role(name: &Name => name.as_str().as_bytes());
        /// The login subjects that a client is known by, by its name.
        SUBJECTS = b'>', subjects(client: &Name => client.as_str().as_bytes());
        /// A session that has not been swept, by its identity.
        SESSIONS = b'[', session(identity: &PublicKey => identity.as_bytes());
        /// The principal that sessions act for, by its id.
        PRINCIPALS = b']', principal(id: &PublicKey => id.as_bytes());
        /// Whom an ended session or a removed principal stood for.
        ENDED_SESSIONS = b'{', ended_session(identity: &PublicKey => identity.as_bytes());
        /// An index of sessions, principals and ended sessions, by table and by the time at which a row is removed.
        SESSION_EXPIRIES = b'}', session_expiry(table: &[u8] => table, at_ms: u64 => at_ms.to_be_bytes(), identity: &PublicKey => identity.as_bytes());
        /// The number of sessions, principals or ended sessions, or of the sessions of one login role or owner.
        SESSION_COUNTS = b'|', session_count(table: &[u8] => table, role: &str => role.as_bytes());
        /// The last entry that revoked a session (singleton).
        SESSION_REVOCATION = b';', session_revocation();
        /// A recorded mount, by path.
        MOUNTS = b':', mount(path: &Name => path.as_str().as_bytes());
        /// The number of recorded mounts (singleton).
        MOUNT_COUNT = b',', mount_count();
        /// A policy, by name.
        POLICIES = b'p', policy(name: &Name => name.as_str().as_bytes());
        /// Digest of all policies (singleton).
        POLICY_SET = b'w', policy_set();
        /// A pending or finished proposal, by the digest of its request.
        PROPOSALS = b'U', proposal(request: &Digest => request.as_bytes());
        /// An approval for a client to use a key, by key, client and the digest of the approved operation.
        CONSENTS = b'u', consent(id: &KeyId => id.as_bytes(), client: &PublicKey => client.as_bytes(), wanted: &Digest => wanted.as_bytes());
        /// The ceremony in which a key was made, by the key's id.
        CEREMONIES = b'5', ceremony(id: &KeyId => id.as_bytes());
        /// The rules that the cluster has for a class of keys, by its name.
        CLASSES = b'6', class(class: KeyClass => class.name().as_bytes());
        /// A key, by id.
        KEYS = b'K', key_record(id: &KeyId => id.as_bytes());
        /// Id of a key, by name.
        KEY_NAMES = b'k', key_name(name: &Name => name.as_str().as_bytes());
        /// A version of a key.
        VERSIONS = b'V', version(id: &KeyId => id.as_bytes(), number: KeyVersion => number.get().to_be_bytes());
        /// A share operation that is not finished.
        OPERATIONS = b'O', operation(id: &OperationId => id.as_bytes());
        /// The queue of unfinished share operations: running ones first, then waiting ones in order.
        TURNS = b'Q', turn(rank: u64 => rank.to_be_bytes(), id: &OperationId => id.as_bytes());
        /// The outcome of a committed request, by client and request id, until it expires.
        REQUESTS = b'R', request(client: &PublicKey => client.as_bytes(), id: &RequestId => id.as_bytes());
        /// An index of requests by expiry, for pruning.
        REQUEST_EXPIRIES = b'r', request_expiry(expires_ms: u64 => expires_ms.to_be_bytes(), client: &PublicKey => client.as_bytes(), id: &RequestId => id.as_bytes());
        /// The position in the history at which an epoch of a version became active.
        PLACES = b'P', place(id: &KeyId => id.as_bytes(), number: KeyVersion => number.get().to_be_bytes(), epoch: Epoch => epoch.get().to_be_bytes());
        /// Shares of earlier epochs that a node has to erase, by node.
        ERASURES = b'E', erasure(node: NodeId => node.get().to_be_bytes(), id: &KeyId => id.as_bytes(), number: KeyVersion => number.get().to_be_bytes());
        /// A version's next scheduled refresh, by due time.
        REFRESHES = b'F', refresh(at_ms: u64 => at_ms.to_be_bytes(), id: &KeyId => id.as_bytes(), number: KeyVersion => number.get().to_be_bytes());
        /// A version's scheduled rotation, by due time.
        ROTATIONS = b'L', rotation(at_ms: u64 => at_ms.to_be_bytes(), id: &KeyId => id.as_bytes(), number: KeyVersion => number.get().to_be_bytes());
        /// A version's pending destruction, by the time at which erasure begins.
        DESTRUCTIONS = b'D', destruction(at_ms: u64 => at_ms.to_be_bytes(), id: &KeyId => id.as_bytes(), number: KeyVersion => number.get().to_be_bytes());
        /// A scheduled action of a key, by the time at which it is due.
        SCHEDULES = b'1', schedule(at_ms: u64 => at_ms.to_be_bytes(), id: &KeyId => id.as_bytes(), number: u32 => number.to_be_bytes());
        /// A key's scheduled action and who scheduled it, by the action's number. The row outlives the action.
        APPOINTMENTS = b'3', appointment(id: &KeyId => id.as_bytes(), number: u32 => number.to_be_bytes());
        /// The number of the scheduled action that created a version.
        APPOINTED = b'4', appointed(id: &KeyId => id.as_bytes(), number: KeyVersion => number.get().to_be_bytes());
        /// The latest serial numbers of a version that were granted to a coordinator.
        SERIALS = b'2', serials(id: &KeyId => id.as_bytes(), number: KeyVersion => number.get().to_be_bytes(), node: NodeId => node.get().to_be_bytes());
        /// The state versions that a member supports.
        SUPPORTS = b's', support(node: NodeId => node.get().to_be_bytes());
        /// The last record of a node's usage log that is archived.
        ARCHIVED = b'x', archived(node: NodeId => node.get().to_be_bytes());
        /// The last anchor of a node's usage log.
        ANCHORS = b'y', anchor(node: NodeId => node.get().to_be_bytes());
        /// When and why a version was revoked.
        REVOCATIONS = b'z', revocation(id: &KeyId => id.as_bytes(), number: KeyVersion => number.get().to_be_bytes());
        /// The set of custodians (singleton).
        CUSTODY = b'b', custody();
        /// A custodian's public keys, by fingerprint.
        CUSTODIANS = b'd', custodian(fingerprint: &Digest => fingerprint.as_bytes());
        /// Whether a key is included in backups.
        INCLUSIONS = b'e', inclusion(id: &KeyId => id.as_bytes());
        /// A recent backup, by the digest of its request.
        BACKUPS = b'f', backup(request: &Digest => request.as_bytes());
        /// The versions of a key that a backup is to hold, until the backup is good.
        BACKUP_KEYS = b'g', backup_key(request: &Digest => request.as_bytes(), id: &KeyId => id.as_bytes());
        /// The sessions of backup services, by the digest of their request.
        BACKUP_SESSIONS = b'@', backup_session(request: &Digest => request.as_bytes());
        /// The keys that were explicitly excluded from backups.
        EXCLUSIONS = b'!', exclusion(id: &KeyId => id.as_bytes());
        /// The sets of dealings that backup services have written of a version.
        DEALINGS = b'#', dealings(id: &KeyId => id.as_bytes(), number: KeyVersion => number.get().to_be_bytes());
        /// The version of a key that waits for its backup.
        STAGED = b'$', staged(id: &KeyId => id.as_bytes());
        /// Where the journal of changes begins, and how far it is written (a singleton).
        JOURNAL_HEAD = b'(', journal_head();
        /// The items that changed, by the entry of their last change.
        JOURNAL = b')', journal(index: u64 => index.to_be_bytes(), item: &[u8] => item);
        /// The entry under which an item is in the journal.
        JOURNAL_PLACES = b'*', journal_place(item: &[u8] => item);
        /// The enabled cluster settings (a singleton).
        SETTINGS = b'%', settings();
        /// The names of keys that a restore did not bring back.
        LOST_NAMES = b'~', lost_name(name: &Name => name.as_str().as_bytes());
        /// The deletion rules and exclusions of the keys in [`RESTORED_KEYS`].
        RESTORED_EXTRAS = b'&', restored_extras(id: &KeyId => id.as_bytes());
        /// The restore into this cluster (singleton).
        RESTORE = b'I', restore();
        /// A piece of the snapshot that is being uploaded.
        RESTORE_CHUNKS = b'J', restore_chunk(number: u32 => number.to_be_bytes());
        /// A key of the snapshot that is being restored, until the restore is finished.
        RESTORED_KEYS = b'N', restored_key(id: &KeyId => id.as_bytes());
        /// A client of the snapshot that is being restored, until the client is confirmed.
        RESTORED_CLIENTS = b'Y', restored_client(name: &Name => name.as_str().as_bytes());
        /// The lowest number that a later version of a restored key may have.
        VERSION_FLOORS = b'^', version_floor(id: &KeyId => id.as_bytes());
        /// A client's roles for encryption, derivation and secrets, by its name.
        DATA_GRANTS = b'7', data_grants(client: &Name => client.as_str().as_bytes());
        /// The suspension and minimum version of a key that protects data.
        KEY_CONTROLS = b'8', key_controls(id: &KeyId => id.as_bytes());
        /// A key's deletion rules, and whether it is deleted as a whole.
        DELETIONS = b'-', deletion(id: &KeyId => id.as_bytes());
        /// A secret's versions and the clients that it is shared with, by path.
        SECRETS = b'Z', secret(path: &SecretPath => path.as_str().as_bytes());
        /// The rules and labels at a secret's path, and when its versions expire.
        SECRET_METADATA = b'?', secret_metadata(path: &SecretPath => path.as_str().as_bytes());
        /// The ciphertext of one version of a secret.
        SECRET_VALUES = b'j', secret_value(version: u32 => version.to_be_bytes(), path: &SecretPath => path.as_str().as_bytes());
        /// How many versions of secrets a key version protects.
        SECRET_COUNTS = b'l', secret_count(id: &KeyId => id.as_bytes(), number: KeyVersion => number.get().to_be_bytes());
        /// An index of shared secrets, by client.
        SECRET_SHARES = b'q', secret_share(client: &PublicKey => client.as_bytes(), path: &SecretPath => path.as_str().as_bytes());
        /// How many secrets were deleted whose paths hash to these two bytes.
        SECRET_GENERATIONS = b'9', secret_generation(bucket: [u8; 2] => bucket);
        /// The stored size of all secrets (singleton).
        SECRETS_SIZE = b'0', secrets_size();
        /// A catalog entry, by name: its labels and, for an alias, the key.
        CATALOG = b'+', catalog(name: &Name => name.as_str().as_bytes());
        /// The stored size of the catalog (singleton).
        CATALOG_SIZE = b'=', catalog_size();
        /// The last entry that lifted the bans of a node from ECDSA sessions.
        BAN_LIFTS = b'.', ban_lift(node: NodeId => node.get().to_be_bytes());
        /// A key's rule for its earlier versions, and the versions that it covers.
        EARLIER_SIGNING = b'`', earlier_signing(id: &KeyId => id.as_bytes());
        /// The keys whose new versions are post-quantum.
        POST_QUANTUM = b'"', post_quantum(id: &KeyId => id.as_bytes());
        /// The nodes that held a post-quantum version, and so knew its PRF key, and have proved its erasure.
        FORMER_PRF_HOLDERS = 0x80, former_prf_holders(id: &KeyId => id.as_bytes(), number: KeyVersion => number.get().to_be_bytes());
        /// The nodes that were removed as lost.
        LOST_MEMBERS = 0x81, lost_member(node: NodeId => node.get().to_be_bytes());
        /// An uploaded piece of an atomic change of access, by its digest.
        ACCESS_PIECES = 0x82, access_piece(digest: &Digest => digest.as_bytes());
        /// Present if the restore into this cluster is strict (singleton).
        STRICT_RESTORE = 0x83, strict_restore();
        /// A step that a restore has left to do, by what can complete it and by its digest.
        RESTORE_STEPS = 0x84, restore_step(scope: &[u8] => scope, digest: &Digest => digest.as_bytes());
        /// The credential leases that were restored, and so have no holder.
        RESTORED_LEASES = 0x85, restored_lease(mount: &Name => mount.as_str().as_bytes(), id: &LeaseId => [&[0], id.as_bytes().as_slice()].concat());
        /// The restored post-quantum versions whose PRF key a lost node of an earlier cluster may know.
        RESTORED_EXPOSURES = 0x86, restored_exposure(id: &KeyId => id.as_bytes(), number: KeyVersion => number.get().to_be_bytes());
        /// A client with the role `delegator`, by its name.
        OWNERS = 0x87, owner(client: &Name => client.as_str().as_bytes());
        /// A record of an owner, such as an ACL policy, by its kind, its owner and its path.
        DELEGATIONS = 0x88, delegation(kind: u8 => [kind], path: &[u8] => path);
        /// An index of auth roles, by the hash of their name and of their role id, and by their owner and path.
        AUTH_ROLE_NAMES = 0x89, auth_role_name(hash: &Digest => hash.as_bytes(), path: &[u8] => path);
        /// The stored size of an owner's records; under the empty name, the total of all owners.
        DELEGATION_SIZES = 0x8a, delegation_size(owner: &str => owner.as_bytes());
        /// The records of an owner in [`RESTORED_CLIENTS`], until it is confirmed.
        RESTORED_OWNERS = 0x8b, restored_owner(client: &Name => client.as_str().as_bytes());
        /// The keys with which a PKI mount signs beside its `authority`.
        MOUNT_KEYS = 0x8c, mount_keys(mount: &Name => mount.as_str().as_bytes());
        /// A certificate that a PKI mount has issued, by its serial number.
        CERTIFICATES = 0x8d, certificate(mount: &Name => mount.as_str().as_bytes(), serial: &[u8] => [&[0], serial].concat());
        /// An index of issued certificates, by mount and expiry.
        CERTIFICATE_EXPIRIES = 0x8e, certificate_expiry(mount: &Name => [mount.as_str().as_bytes(), &[0]].concat(), at_s: u64 => at_s.to_be_bytes(), serial: &[u8] => serial);
        /// The stored size of issued certificates, by the first segment of their mount's path; under the empty name,
        /// the total.
        CERTIFICATES_SIZES = 0x8f, certificates_size(first: &str => first.as_bytes());
        /// The suspension of a client, by its name.
        SUSPENSIONS = 0x90, suspension(client: &Name => client.as_str().as_bytes());
        /// A client that was removed, by each identity that it had.
        REMOVED_CLIENTS = 0x91, removed_client(identity: &PublicKey => identity.as_bytes());
        /// The requester's justification of a stored proposal, by the digest of its request.
        JUSTIFICATIONS = 0x92, justification(request: &Digest => request.as_bytes());
        /// A replacement that was approved, by the node that it replaces.
        APPROVED_REPLACEMENTS = 0x93, approved_replacement(old: NodeId => old.get().to_be_bytes());
        /// The entity and the authors behind a delegated principal, by its id.
        LINEAGES = 0x94, lineage(id: &PublicKey => id.as_bytes());
        /// The size and the place in the queue of a running or waiting RSA key generation.
        RSA_JOBS = 0x95, rsa_job(id: &OperationId => id.as_bytes());
        /// In a strict cluster, the vouchers for the request and the endorsements of a link.
        LINK_VOUCHERS = 0x96, link_vouchers(version: u64 => version.to_be_bytes());
        /// In a strict cluster, the voucher for a proposal that may become a link.
        PROPOSAL_VOUCHERS = 0x97, proposal_vouchers(request: &Digest => request.as_bytes());
        /// The pin and the bound keys of a cluster that has switched to strictness (singleton).
        SWITCH = 0x98, switch();
        /// The seats of a version, and every node that a resharing has given one.
        SEATS = 0x9b, seats(id: &KeyId => id.as_bytes(), number: KeyVersion => number.get().to_be_bytes());
        /// A version's quantum threshold, if that was chosen by number. Its successor keeps it.
        QUANTUM_THRESHOLDS = 0x9c, quantum_threshold(id: &KeyId => id.as_bytes(), number: KeyVersion => number.get().to_be_bytes());
        /// Marks a cluster that is strict or switching (singleton).
        STRICT = 0x9a, strict();
        /// Marks a client's or custodian's key that is known to commit to an ML-DSA key.
        COMMITTING = 0x99, committing(key: &PublicKey => key.as_bytes());
        /// Who imports or imported a version into this cluster, and its public key.
        IMPORTS = b'\'', import(id: &KeyId => id.as_bytes(), number: KeyVersion => number.get().to_be_bytes());
        /// A credential lease, by mount and id.
        CREDENTIAL_LEASES = b'\\', credential_lease(mount: &Name => mount.as_str().as_bytes(), id: &LeaseId => [&[0], id.as_bytes().as_slice()].concat());
        /// The number of credential leases in a mount; under the empty name, in the whole cluster.
        CREDENTIAL_LEASE_COUNTS = b' ', credential_lease_count(mount: &str => mount.as_bytes());
        /// Node of the history tree, by level and position.
        TREE = b'T', tree(level: u8 => [level], position: u64 => position.to_be_bytes());
        /// Root of the history right after an index.
        ROOTS = b't', root(index: u64 => index.to_be_bytes());
    }
    /// A readable name for a row: its table, and the rest of its key.
    #[must_use]
    pub fn row_name(key: &[u8]) -> String {
        let table = TABLES.iter().find(|(prefix, _)| key.starts_with(prefix)).map_or("unknown", |(_, name)| name);
        let rest = key.get(1..).unwrap_or_default();
        match std::str::from_utf8(rest) {
            Ok(text) if text.chars().all(|c| c.is_ascii_graphic()) => format!("{table} {text}"),
            _ => format!("{table} {}", hex::encode(rest)),
        }
    }
    /// Prefix of one mount's credential leases.
    #[must_use]
    pub fn credential_leases_of(mount: &Name) -> Vec<u8> {
        key(b'\\', &[mount.as_str().as_bytes(), &[0]])
    }
    /// Prefix of one mount's rows in [`certificate_expiry`].
    pub(crate) fn certificate_expiries_of(mount: &Name) -> Vec<u8> {
        [CERTIFICATE_EXPIRIES, mount.as_str().as_bytes(), &[0]].concat()
    }
    /// Prefix of one node's erasures.
    #[must_use]
    pub fn erasures_of(node: NodeId) -> Vec<u8> {
        key(b'E', &[&node.get().to_be_bytes()])
    }
    /// Prefix of the key versions that need a share of one node.
    #[must_use]
    pub fn holdings_of(node: NodeId) -> Vec<u8> {
        key(b'H', &[&node.get().to_be_bytes()])
    }
    /// Prefix of the share operations of one rank.
    #[must_use]
    pub fn turns_of(rank: u64) -> Vec<u8> {
        key(b'Q', &[&rank.to_be_bytes()])
    }
    /// Prefix of one version's serial numbers.
    #[must_use]
    pub fn serials_of(id: &KeyId, number: KeyVersion) -> Vec<u8> {
        key(b'2', &[id.as_bytes(), &number.get().to_be_bytes()])
    }
    /// Prefix of one client's approvals for one key.
    #[must_use]
    pub fn consents_of(id: &KeyId, client: &PublicKey) -> Vec<u8> {
        key(b'u', &[id.as_bytes(), client.as_bytes()])
    }
    /// Whether a row of [`consent`] belongs to this client, for any key.
    pub(crate) fn is_consent_of(row: &[u8], client: &PublicKey) -> bool {
        row.get(33..65) == Some(client.as_bytes().as_slice())
    }
    /// Prefix of the keys of one backup.
    #[must_use]
    pub fn keys_of_backup(request: &Digest) -> Vec<u8> {
        key(b'g', &[request.as_bytes()])
    }
    /// Prefix of the versions of one key.
    #[must_use]
    pub fn versions_of(id: &KeyId) -> Vec<u8> {
        key(b'V', &[id.as_bytes()])
    }
}

/// Keys of a node's private store.
pub mod private {
    use super::*;
    schema! {
        /// The store's format, and the ids of the cluster, node and store (singleton).
        FORMAT = b'f', format();
        /// The boot counter (singleton).
        BOOT = b'b', boot();
        /// The highest boot id seen from a peer.
        PEER_BOOTS = b'p', peer_boot(node: NodeId => node.get().to_be_bytes());
        /// A peer's last signed position, and the boot in which it signed.
        PEER_POSITIONS = b'P', peer_position(node: NodeId => node.get().to_be_bytes());
        /// The store's latest finished boots (singleton).
        LINEAGE = b'U', lineage();
        /// The boot for which a peer is quarantined, if another store of that peer can end the quarantine.
        REFUSED_BOOTS = b'u', refused_boot(node: NodeId => node.get().to_be_bytes());
        /// A sealed share record.
        SHARES = b's', share(key_id: &KeyId => key_id.as_bytes(), version: KeyVersion => version.get().to_be_bytes(), epoch: Epoch => epoch.get().to_be_bytes());
        /// This node's participation in the attempt of an epoch: begun, or READY for a core.
        READY_VOTES = b'v', ready_vote(key_id: &KeyId => key_id.as_bytes(), version: KeyVersion => version.get().to_be_bytes(), epoch: Epoch => epoch.get().to_be_bytes());
        /// Core digest of this node's ACTIVATED vote for an epoch.
        ACTIVATED_VOTES = b'a', activated_vote(key_id: &KeyId => key_id.as_bytes(), version: KeyVersion => version.get().to_be_bytes(), epoch: Epoch => epoch.get().to_be_bytes());
        /// Intent to erase a share record.
        ERASE_INTENTS = b'e', erase_intent(record: &Digest => record.as_bytes());
        /// The start certificate.
        START = b'S', start();
        /// Proof that a voter equivocated, by signing two conflicting histories; by voter.
        EQUIVOCATIONS = b'q', equivocation(node: NodeId => node.get().to_be_bytes());
        /// In a strict cluster, the vouchers for a proof of equivocation; by voter.
        EQUIVOCATION_VOUCHERS = b'Q', equivocation_vouchers(node: NodeId => node.get().to_be_bytes());
        /// In a strict cluster, the vouchers for the start certificate (singleton).
        START_VOUCHERS = b'V', start_vouchers();
        /// In a strict cluster, the voucher for a voter's last signature on the head of a snapshot; by voter.
        HEAD_VOUCHERS = b'h', head_vouchers(node: NodeId => node.get().to_be_bytes());
        /// A blame against another node, numbered from 1 for each node.
        BLAMES = b'B', blame(accused: NodeId => accused.get().to_be_bytes(), number: u64 => number.to_be_bytes());
        /// A finding that this node reported, by number.
        FINDINGS = b'w', finding(number: u64 => number.to_be_bytes());
        /// Notification progress: each webhook's cursor, and under the empty name the alarms that were reported.
        TOLD = b'W', told(webhook: &str => webhook.as_bytes());
        /// This node's record of having adopted another node's history (singleton).
        ADOPTION = b't', adoption();
        /// Present from when this node makes a one-time key for a restore until it has erased it (singleton).
        RESTORING = b'r', restoring();
        /// When this node last helped to decrypt or derive with a key version.
        LAST_USES = b'l', last_use(key_id: &KeyId => key_id.as_bytes(), version: KeyVersion => version.get().to_be_bytes());
        /// How often a client used a key at this node, by day since 1970, key and the client's label.
        USE_COUNTS = b'c', use_counts(day: u64 => day.to_be_bytes(), key_id: &KeyId => key_id.as_bytes(), client: &str => client.as_bytes());
        /// When this node began to count uses (singleton).
        COUNTED_SINCE = b'C', counted_since();
        /// The node's sealed Paillier primes and set-ups, for ECDSA below state version 3 (singleton).
        PAILLIER = b'E', paillier();
        /// A node that is banned from ECDSA sessions with this one, and the last entry applied when that happened.
        BANS = b'x', ban(node: NodeId => node.get().to_be_bytes());
        /// How many signatures of a P-256 key version this node has contributed to.
        VERSION_USES = b'N', version_uses(key_id: &KeyId => key_id.as_bytes(), version: KeyVersion => version.get().to_be_bytes());
        /// How many ECDSA signatures a share has contributed to. Only release 0.3.0 writes this.
        SHARE_USES = b'n', share_uses(key_id: &KeyId => key_id.as_bytes(), version: KeyVersion => version.get().to_be_bytes(), epoch: Epoch => epoch.get().to_be_bytes());
        /// A scratch row that `doctor` writes to time the disk (singleton).
        PROBE = b'z', probe();
    }
    /// Prefix of the blames against one node.
    #[must_use]
    pub fn blames_of(accused: NodeId) -> Vec<u8> {
        key(b'B', &[&accused.get().to_be_bytes()])
    }
    /// Prefix of the share records of one key version.
    #[must_use]
    pub fn shares_of(id: &KeyId, version: KeyVersion) -> Vec<u8> {
        key(b's', &[id.as_bytes(), &version.get().to_be_bytes()])
    }
}
