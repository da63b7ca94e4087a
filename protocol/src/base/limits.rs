//! Limits and timeouts, with their units.
//!
//! Limits that `apply` uses are part of the state version. It reads quotas from the rules of the cluster's version. The
//! other limits are common to all versions and pinned by a test: to change one, first move it into the rules.

/// Canonical request body, bytes.
pub const REQUEST_BODY_BYTES: usize = 4096;
/// The body of a request that stores a secret, bytes.
pub const SECRET_REQUEST_BYTES: usize = 28 * 1024;
/// One secret, bytes.
pub const SECRET_BYTES: usize = 24 * 1024;
/// The path of a secret or of a derived key, bytes.
pub const PATH_BYTES: usize = 255;
/// Versions that are kept of one secret.
pub const SECRET_VERSIONS: usize = 16;
/// The stored size of all secrets with their metadata, bytes.
pub const SECRETS_BYTES: u64 = 64 << 20;
/// Clients that one secret is shared with at once.
pub const SECRET_SHARES: usize = 32;
/// Secrets that are shared with one client at once.
pub const SECRET_SHARES_OF_CLIENT: usize = 1_024;
/// The longest grace period of a replaced version of a secret, and the longest time that one is shared for,
/// milliseconds.
pub const SECRET_GRANT_MS: u64 = 366 * 24 * 3_600_000;
/// Labels of one catalog entry.
pub const LABELS: usize = 128;
/// The names and values of one catalog entry's labels together, bytes.
pub const LABELS_BYTES: usize = 24 * 1024;
/// The names and values of a secret's labels together, bytes, from state version 5 on. Earlier versions use
/// [`LABELS_BYTES`].
#[doc(hidden)]
pub const SECRET_LABELS_BYTES: usize = 40 * 1024;
/// The stored size of the catalog, bytes.
pub const CATALOG_BYTES: u64 = 8 << 20;
/// An encryption context, bytes: its names and values, and 8 for each pair.
pub const ENCRYPTION_CONTEXT_BYTES: usize = 8 * 1024;
/// Pairs in an encryption context.
pub const ENCRYPTION_CONTEXT_PAIRS: usize = 128;
/// One raw message to sign, bytes.
pub const MESSAGE_BYTES: usize = 1 << 20;
/// All messages of one request together, bytes.
pub const MESSAGES_BYTES: usize = 1 << 20;
/// Messages in one request.
pub const MESSAGES_PER_REQUEST: usize = 64;
/// Signatures on one request body.
pub const REQUEST_SIGNATURES: usize = 8;
/// Lifetime of a request, milliseconds.
pub const REQUEST_LIFETIME_MS: u64 = 5 * 60 * 1000;
/// Name of a key, client, node or cluster, bytes.
pub const NAME_BYTES: usize = 64;
/// Free text such as the reason of a revocation, bytes.
pub const REASON_BYTES: usize = 512;
/// Tags of one key.
pub const TAGS: usize = 16;
/// Name or value of a tag or of a context pair, bytes.
pub const TAG_BYTES: usize = 64;
/// Attributes of one request.
pub const CONTEXT: usize = 8;
/// Policies of a cluster.
pub const POLICIES: usize = 256;
/// Text of one policy, bytes. It must fit in a request.
pub const POLICY_BYTES: usize = 3_584;
/// Approvals that one rule may require.
pub const APPROVALS: u8 = 16;
/// Default lifetime of a proposal that awaits approvals, milliseconds.
pub const PROPOSAL_MS: u64 = 7 * 24 * 3600 * 1000;
/// Shortest proposal lifetime that a rule can set, milliseconds.
pub const PROPOSAL_MIN_MS: u64 = 10 * 60 * 1000;
/// Longest proposal lifetime that a rule can set, milliseconds.
pub const PROPOSAL_MAX_MS: u64 = 90 * 24 * 3600 * 1000;
/// Stored proposals, including finished ones.
pub const PROPOSALS: usize = 128;
/// Pending proposals of one client.
pub const PROPOSALS_OF_CLIENT: usize = 16;
/// Pending signing proposals of all clients.
pub const PROPOSALS_TO_SIGN: usize = 64;
/// How long an approved request may be used, milliseconds.
pub const CONSENT_MS: u64 = 24 * 3600 * 1000;
/// Approved signing requests that are stored until they expire.
pub const CONSENTS: usize = 1_024;
/// Approved signing requests of one client.
pub const CONSENTS_OF_CLIENT: usize = 128;
/// Groups of one client.
pub const GROUPS: usize = 32;
/// A pattern in a payload rule, bytes.
pub const PATTERN_BYTES: usize = 255;
/// How far a payload's validity may exceed the limit of its rule, milliseconds. Clocks differ, and `ssh-keygen`
/// backdates certificates by up to two minutes.
pub const VALIDITY_SLACK_MS: u64 = 300_000;
/// Participants of a key ceremony.
pub const PARTICIPANTS: usize = 16;
/// Second credentials of one client.
pub const CREDENTIALS: usize = 8;
/// Grants of one client.
pub const GRANTS: usize = 32;
/// Members of a roster.
pub const ROSTER_NODES: usize = 15;
/// Spares of a roster.
pub const SPARES: usize = 15;
/// Size of the default roster, nodes.
pub const DEFAULT_ROSTER_NODES: usize = 7;
/// Members of a cluster.
pub const MEMBERS: usize = 255;
/// Voters of a cluster.
pub const VOTERS: usize = 7;
/// Administrators in a genesis file.
pub const GENESIS_ADMINISTRATORS: usize = 16;
/// Administrators of a cluster.
pub const ADMINISTRATORS: usize = 64;
/// Membership changes on one page.
pub const LINKS: usize = 64;
/// A join ticket, bytes.
pub const TICKET_BYTES: usize = 16 << 20;
/// How far a node may lag behind the end of the log when it is promoted to voter, entries.
pub const VOTER_LAG_ENTRIES: u64 = 64;
/// A genesis file, bytes.
pub const GENESIS_BYTES: usize = 64 * 1024;
/// Attempts of one Generate operation.
pub const GENERATE_ATTEMPTS: u32 = 3;
/// Timeout of one Generate attempt in state time, milliseconds.
pub const GENERATE_ATTEMPT_MS: u64 = 10_000;
/// RSA key generations that run or wait for one tenant, client or login role.
pub const RSA_JOBS_OF_ACCOUNT: usize = 16;
/// How long an import waits for its shares in state time, milliseconds.
pub const IMPORT_MS: u64 = 86_400_000;
/// Imports that wait for their shares at once.
pub const PENDING_IMPORTS: usize = 256;
/// Attempts of one Redistribute operation.
pub const REDISTRIBUTE_ATTEMPTS: u32 = 4;
/// Timeout of one Redistribute attempt in state time, milliseconds.
pub const REDISTRIBUTE_ATTEMPT_MS: u64 = 6_000;
/// Timeout of one Redistribute attempt for an RSA key, whose arithmetic is far slower, milliseconds.
pub const RSA_REDISTRIBUTE_ATTEMPT_MS: u64 = 45_000;
/// Concurrent redistributions. Further ones are queued.
pub const REDISTRIBUTIONS_AT_ONCE: usize = 32;
/// Concurrent redistributions of RSA keys, within [`REDISTRIBUTIONS_AT_ONCE`]. A node computes them one at a time.
pub const RSA_REDISTRIBUTIONS_AT_ONCE: usize = 4;
/// A scheduled refresh starts only while there are fewer redistributions than this. The remaining capacity is reserved
/// for requests.
pub const SCHEDULED_AT_ONCE: usize = REDISTRIBUTIONS_AT_ONCE / 2;
/// Minimum interval between a node's requests to be healed for one key, milliseconds.
pub const HEAL_MS: u64 = 3_600_000;
/// The minimum age of an ECDSA key's shares before a member may ask for their refresh, milliseconds.
pub const EARLY_REFRESH_MS: u64 = 300_000;
/// Delay from the start of a failed scheduled refresh or rotation to its retry, milliseconds. It doubles with each
/// further failure since the last commit.
pub const REFRESH_RETRY_MS: u64 = 60_000;
/// Upper bound of the backoff that starts at [`REFRESH_RETRY_MS`], milliseconds.
pub const REFRESH_RETRY_MAX_MS: u64 = 4 * 3_600_000;
/// Retry delay of a scheduled refresh that could not start, milliseconds.
pub const REFRESH_REFUSED_MS: u64 = 600_000;
/// Shortest interval between scheduled refreshes of a key, milliseconds.
pub const REFRESH_EVERY_MS: u64 = 10_000;
/// The refresh interval that clients give a new key by default, milliseconds.
pub const DEFAULT_REFRESH_MS: u64 = 30 * 24 * 3_600_000;
/// Shortest interval between scheduled rotations of a key, milliseconds.
pub const ROTATE_EVERY_MS: u64 = 10_000;
/// Default warning period before a version expires or rotates, milliseconds.
pub const WARN_MS: u64 = 7 * 24 * 3_600_000;
/// Longest warning period, milliseconds.
pub const WARN_MAX_MS: u64 = 365 * 24 * 3_600_000;
/// Highest rate limit, uses per minute.
pub const RATE: u32 = 1_000_000;
/// Scheduled actions of one key.
pub const SCHEDULES: usize = 16;
/// How far ahead an action can be scheduled, milliseconds.
pub const SCHEDULE_AHEAD_MS: u64 = 10 * 365 * 24 * 3_600_000;
/// Timeout of a query that waits for a key's share operation to finish, milliseconds.
pub const KEY_PATIENCE_MS: u32 = 1_000;
/// Retry delay of a scheduled action that cannot start yet, milliseconds.
pub const SCHEDULE_RETRY_MS: u64 = 60_000;
/// Timeout for retrying a scheduled action, counted from its due time, milliseconds.
pub const SCHEDULE_PATIENCE_MS: u64 = 24 * 3_600_000;
/// The divisor that sizes a grant of serial numbers: a coordinator gets a version's remaining uses divided by this.
pub const SERIALS_PART: u64 = 64;
/// Most serial numbers in one grant to a coordinator.
pub const SERIALS: u64 = 1_024;
/// Pairs of client and key for which a holder tracks a rate limit.
pub const METERED: usize = 65_536;
/// A key with this many versions is rotated only on request, because all versions are returned with the key.
pub const SCHEDULED_VERSIONS: usize = 1_024;
/// A scheduled rotation starts only while fewer key generations than this are running.
pub const ROTATIONS_AT_ONCE: usize = 8;
/// A node that owes erasure proofs for this many epochs of a version gets no further shares from automatic
/// redistributions.
pub const OWED_EPOCHS: usize = 64;
/// Results of share operations that are kept per key version.
pub const ATTEMPTS_KEPT: usize = 32;
/// Default lease duration, milliseconds: a holder stops signing this long after it last heard from a majority.
pub const STALENESS_MS: u32 = 1_000;
/// Shortest lease duration, milliseconds.
pub const STALENESS_MIN_MS: u32 = 300;
/// Longest lease duration, milliseconds.
pub const STALENESS_MAX_MS: u32 = 300_000;
/// Longest waiting period before a destruction, milliseconds.
pub const DESTROY_WAIT_MS: u64 = 365 * 24 * 3600 * 1000;
/// Items on one page of a list.
pub const PAGE_ITEMS: u32 = 500;
/// The edits in one request of an atomic change of access, bytes.
pub const ACCESS_PIECE_BYTES: usize = 20 * 1024;
/// Pieces that are uploaded for one atomic change of access.
pub const ACCESS_PIECES: usize = 100;
/// Pieces of atomic changes that a cluster stores, at most half of them from one client.
pub const STORED_ACCESS_PIECES: usize = 4 * ACCESS_PIECES;
/// The minimum time for which a piece of an atomic change is kept, milliseconds. A piece that a pending proposal needs
/// is kept longer.
pub const ACCESS_PIECE_MS: u64 = 3_600_000;
/// Tenants in a cluster.
pub const TENANTS: usize = 1024;
/// The name of a tenant, bytes.
pub const TENANT_BYTES: usize = 24;
/// Recorded mounts in a cluster.
pub const MOUNTS: usize = 4096;
/// Recorded mounts whose paths have the same first segment.
pub const MOUNTS_OF_TENANT: usize = 128;
/// The path of a recorded mount, bytes.
pub const MOUNT_PATH_BYTES: usize = 56;
/// The labels of a mount, bytes in all.
pub const MOUNT_LABEL_BYTES: usize = 1024;
/// Additional keys of one PKI mount.
pub const KEYS_OF_MOUNT: usize = 32;
/// The stored size of the certificates of all PKI mounts, bytes.
pub const CERTIFICATES_BYTES: u64 = 1 << 30;
/// The stored size of the certificates of all PKI mounts whose paths have the same first segment, bytes.
pub const CERTIFICATES_BYTES_OF_TENANT: u64 = 128 << 20;
/// Certificates that one request stores.
pub const CERTIFICATES_PER_REQUEST: usize = 64;
/// Certificates that one request removes.
pub const CERTIFICATES_PER_REMOVAL: usize = 512;
/// Certificates that one page lists.
pub const CERTIFICATES_PER_PAGE: usize = 1024;
/// The serial number of a certificate, bytes.
pub const SERIAL_NUMBER_BYTES: usize = 21;
/// Credential leases in a cluster, including ended ones that are not closed yet.
pub const CREDENTIAL_LEASES: u64 = 100_000;
/// Credential leases of one mount.
pub const CREDENTIAL_LEASES_OF_MOUNT: u64 = 25_000;
/// Credential leases that one request names, or one page lists.
pub const CREDENTIAL_LEASES_PER_REQUEST: usize = 128;
/// Login roles in a cluster.
pub const LOGIN_ROLES: usize = 1024;
/// The name of a login role, bytes.
pub const LOGIN_ROLE_BYTES: usize = 48;
/// Secret ids of one login role.
pub const SECRET_IDS: usize = 256;
/// The subject of a login, bytes.
pub const SUBJECT_BYTES: usize = 255;
/// Login subjects that one client is known by.
pub const SUBJECTS_OF_CLIENT: usize = 16;
/// The longest life of a session, milliseconds.
pub const SESSION_MS: u64 = 32 * 24 * 3_600_000;
/// Sessions that have not expired. Revoked ones count until their room is needed.
pub const SESSIONS: u64 = 50_000;
/// Unexpired sessions of one login role.
pub const SESSIONS_OF_ROLE: u64 = 25_000;
/// Unexpired sessions of one subject of a login role.
pub const SESSIONS_OF_SUBJECT: u64 = 12_000;
/// Unexpired sessions that one client has opened for itself.
pub const SESSIONS_OF_CLIENT: u64 = 1_000;
/// Logins in one request.
pub const LOGINS_PER_REQUEST: usize = 16;
/// The ancestors of a session.
pub const SESSION_DEPTH: usize = 4;
/// Ended sessions whose subject is still shown in records.
pub const ENDED_SESSIONS: u64 = 50_000;
/// The longest time for which an ended session's subject is still shown in records, milliseconds.
pub const ENDED_SESSION_MS: u64 = 30 * 24 * 3_600_000;
/// One ACL policy, auth mount, auth role or secret id, bytes.
pub const DELEGATION_RECORD_BYTES: usize = 24 * 1024;
/// All ACL policies, auth mounts, auth roles and secret ids of one owner, bytes.
pub const DELEGATION_BYTES_OF_OWNER: u64 = 8 << 20;
/// All ACL policies, auth mounts, auth roles and secret ids in a cluster, bytes.
pub const DELEGATION_BYTES: u64 = 16 << 20;
/// The auth mounts of one owner.
pub const AUTH_MOUNTS_OF_OWNER: usize = 256;
/// The ACL policies of a delegated session.
pub const POLICIES_OF_TOKEN: usize = 64;
/// The size of a delegated session's networks, display name and metadata.
pub const TOKEN_DETAILS_BYTES: usize = 2048;
/// The size of a delegated session's entity: its name, metadata and groups.
#[doc(hidden)]
pub const ENTITY_BYTES: usize = 16 * 1024;
/// The external groups of one owner.
#[doc(hidden)]
pub const EXTERNAL_GROUPS_OF_OWNER: usize = 1024;
/// The subjects that are remembered as the authors of one auth mount, auth role or secret id.
#[doc(hidden)]
pub const AUTHORS: usize = 64;
/// How long an agent uses an owner's records, from when it asked for them. A change returns this long after its
/// barrier.
pub const DELEGATION_CACHE_MS: u64 = 1_000;
/// Expired request ids pruned per applied entry.
pub const FORGET_PER_ENTRY: usize = 4;
/// One log entry, bytes.
pub const ENTRY_BYTES: usize = 32 * 1024;
/// An entry may be this far ahead of the receiving node's clock, milliseconds.
pub const ENTRY_AHEAD_MS: u64 = 10_000;
/// The leader proposes a tick when the last entry is this old, milliseconds.
pub const TICK_MS: u64 = 60_000;
/// How far the Raft term of a history that a node adopts may exceed its own term.
pub const TERM_AHEAD: u64 = 1000;
/// Votes that a node grants one candidate without result. After that it grants one per [`HEARSAY_MS`].
pub const VOTES_IN_VAIN: u32 = 5;
/// A peer's unproven claim of a newer Raft vote is accepted at most once in this interval, milliseconds.
pub const HEARSAY_MS: u64 = 10_000;
/// A follower abandons a leader that has delivered no entry for this long, milliseconds. By then a tick is overdue, but
/// holders still sign.
pub const IDLE_LEADER_MS: u64 = 75_000;
/// How long a node neither follows nor votes for a leader that it abandoned, milliseconds.
pub const LEFT_LEADER_MS: u64 = 30_000;
/// Latest log indices whose heads are kept.
pub const HEADS_KEPT: u64 = 100_000;
/// Latest rounds of lease queries whose answers are still accepted.
pub const LEASE_QUESTIONS: usize = 8;
/// Shortest interval between rounds of lease queries, milliseconds.
pub const LEASE_PERIOD_MIN_MS: u64 = 100;
/// Signed positions that a node keeps per voter, to compare with later ones.
pub const POSITIONS_KEPT: usize = 256;
/// Signed positions that one query carries: two per voter.
pub const POSITIONS_TOLD: usize = 2 * VOTERS;
/// Calls per second from one peer on the work stream.
pub const PEER_CALLS: u32 = 50_000;
/// Position queries per second from one peer, if it makes no other calls. A lease needs at most 10, a barrier 1 or 2.
pub const PEER_QUESTIONS: u32 = 1_000;
/// Cosignature requests per second from one peer, if it makes no other calls. The leader makes two per minute.
pub const PEER_COSIGNATURES: u32 = 50;
/// Already committed requests that one peer may submit again per second, if it makes no other calls.
pub const PEER_REPEATS: u32 = 10;
/// Requests per second that one client may commit through one leader.
pub const CLIENT_ORDERS: u32 = 100;
/// Provably faulty calls per second from one peer. At this rate they use up its budget, and its other calls are
/// refused.
pub const PEER_FAULTS: u32 = 100;
/// A node whose state time is further behind its own clock than this is not fresh, milliseconds.
pub const STATE_BEHIND_MS: u64 = 90_000;
/// A node whose state time is further ahead of its own clock than this is not ready, milliseconds.
pub const STATE_AHEAD_MS: u64 = 30_000;
/// The longest forward step of a clock that is not a jump, milliseconds.
pub const CLOCK_STEP_MS: u64 = 600_000;
/// The longest jump that a node follows unconfirmed, because its machine may have been paused, milliseconds.
pub const CLOCK_PAUSE_MS: u64 = 24 * 3_600_000;
/// How long a clock jump must persist before the node follows it unconfirmed, milliseconds.
pub const CLOCK_SETTLE_MS: u64 = 300_000;
/// Warning threshold for the total of unconfirmed gaps in state time, milliseconds.
pub const UNCONFIRMED_WARN_MS: u64 = 24 * 3_600_000;
/// A node raises an alarm about the positions of one voter at most once in this time, milliseconds.
pub const ALARM_MS: u64 = 60_000;
/// Permission withdrawals that a node remembers until its state has their outcome.
pub const WITHDRAWALS: usize = 4096;
/// How long a barrier waits for the voters that it needs, milliseconds.
pub const BARRIER_MS: u64 = 3_000;
/// The shorter wait of a barrier when too few voters are reachable for the `byzantine` level, milliseconds.
pub const BARRIER_HOPELESS_MS: u64 = 500;
/// Longest time that a barrier delays a reply, milliseconds.
pub const BARRIER_LONGEST_MS: u64 = 12_000;
/// Barriers that a node remembers, and also log positions of their requests.
pub const BARRIERS_KEPT: usize = 256;
/// Default distance between checkpoints, entries; fixed per cluster by genesis.
pub const CHECKPOINT_ENTRIES: u64 = 4096;
/// A signed note, bytes: room for the cosignatures of all members.
pub const NOTE_BYTES: usize = 64 * 1024;
/// A node's usage log is anchored at most once in this time, milliseconds.
pub const ANCHOR_MS: u64 = 10_000;
/// Log key statements per minute for which a holder gives one member signature shares. Events and other statements are
/// counted separately.
pub const STATEMENTS: u32 = 600;
/// How far the time in a signed revocation list may differ from its signers' clocks, seconds.
pub const REVOCATIONS_S: u64 = 60;
/// One item on a peer stream, bytes: a chunk of a snapshot or a batch of Raft entries with its framing.
pub const PEER_ITEM_BYTES: usize = 4 << 20;
/// Raft entries in one append message, bytes together.
pub const APPEND_BYTES: usize = 2 << 20;
/// One chunk of a snapshot, bytes.
pub const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;
/// Whole snapshot, bytes.
pub const SNAPSHOT_BYTES: u64 = 8 << 30;
/// Unused nonce sets that one holder keeps.
pub const OPEN_NONCES: usize = 65_536;
/// Lifetime of an unused nonce, milliseconds.
pub const NONCE_MS: u64 = 5_000;
/// Nonce pairs in one nonce batch.
pub const LOT_PAIRS: usize = 256;
/// Batched nonce pairs that one holder keeps for one coordinator.
pub const LOT_PAIRS_OPEN: usize = 4_096;
/// Lifetime of a nonce batch, milliseconds.
pub const LOT_MS: u64 = 10_000;
/// Timeout after which a coordinator that waits for a holder in a signing round also asks others, milliseconds.
pub const SIGN_PATIENCE_MS: u64 = 300;
/// Responses that are cached for an identical repeat of a signing package.
pub const CACHED_ANSWERS: usize = 4096;
/// Newest blames, with their evidence, that a node keeps per accused node.
pub const BLAMES_PER_NODE: u64 = 16;
/// How long a transient condition must last before it is reported, milliseconds, so that a restart raises no alarm.
pub const ALARM_LASTS_MS: u64 = 15_000;
/// Minimum interval between reports of a condition that keeps worsening, milliseconds.
pub const ALARM_AGAIN_MS: u64 = 600_000;
/// Keys that one event names.
pub const EVENT_KEYS: usize = 100;
/// Findings that a node keeps.
pub const FINDINGS: u64 = 10_000;
/// Requests that a holder remembers for replay protection.
pub const SEEN_REQUESTS: usize = 1 << 20;
/// The multiparty sessions and repeated contributions that a holder grants one coordinator for one request.
pub const SESSIONS_PER_REQUEST: u8 = 32;

// The limits and thresholds of `doctor`. It fails a clock that is off by more than `ENTRY_AHEAD_MS`, since that node's
// entries are refused.
/// Checks in one node's `doctor` report.
pub const DOCTOR_CHECKS: usize = 64;
/// One text of a `doctor` check, bytes.
pub const CHECK_TEXT_BYTES: usize = 1024;
/// Shares that a node unseals as a test for `doctor`.
pub const DOCTOR_SHARES: usize = 1_000;
/// Keys that a status examines for a client that may not see all: those with the lowest margins.
pub const MARGIN_KEYS: usize = 10_000;
/// Keys that a status shows, those with the smallest margin.
pub const STATUS_KEYS: usize = 100;
/// Warning threshold for the clock offset from a peer, milliseconds.
pub const CLOCK_WARN_MS: u64 = 1_000;
/// Warning threshold for the latency of a synced write, milliseconds.
pub const SYNC_WARN_MS: u64 = 100;
/// Failure threshold for the latency of a synced write, milliseconds. A leader cannot stay elected on such a disk.
pub const SYNC_FAIL_MS: u64 = 1_000;
/// Warning threshold for free disk space, bytes.
pub const DISK_WARN_BYTES: u64 = 4 << 30;
/// Failure threshold for free disk space, bytes. A full disk stops the node.
pub const DISK_FAIL_BYTES: u64 = 512 << 20;
/// Warning threshold for the lag behind the leader, entries.
pub const LAG_WARN_ENTRIES: u64 = 256;
/// Failure threshold for the lag behind the leader, entries.
pub const LAG_FAIL_ENTRIES: u64 = 4_096;

/// The encoded attributes of one request, bytes. One of them may be an ML-DSA context of 255 bytes, in hexadecimal.
const CONTEXT_BYTES: usize = CONTEXT * 2 * (4 + TAG_BYTES) - TAG_BYTES + 2 * 255;

// A request body with the most messages still fits: 36 bytes each, its attributes, and 256 bytes of fixed fields.
const _: () = assert!(MESSAGES_PER_REQUEST * 36 + CONTEXT_BYTES + 256 < REQUEST_BODY_BYTES);
const _: () = assert!(POLICY_BYTES + 256 < REQUEST_BODY_BYTES);
const _: () =
    assert!(SECRET_BYTES + 2048 + PATH_BYTES < SECRET_REQUEST_BYTES && SECRET_REQUEST_BYTES + 1024 < ENTRY_BYTES);
const _: () = assert!(ACCESS_PIECE_BYTES + ACCESS_PIECES * 32 + 2048 < SECRET_REQUEST_BYTES);
const _: () = assert!(TICK_MS < STATE_BEHIND_MS && CLOCK_WARN_MS < ENTRY_AHEAD_MS);
const _: () = assert!(TICK_MS + ENTRY_AHEAD_MS < IDLE_LEADER_MS && IDLE_LEADER_MS < STATE_BEHIND_MS);
const _: () = assert!(APPEND_BYTES + 64 * 1024 < PEER_ITEM_BYTES);
// A page of links fits with their vouchers, of 4 KiB each. Only the switch to strictness has a larger request.
const _: () = assert!(LINKS * (2 * REQUEST_BODY_BYTES + (1 + VOTERS) * 4096) + ENTRY_BYTES < PEER_ITEM_BYTES);
const _: () = assert!(SNAPSHOT_CHUNK_BYTES + 64 * 1024 < PEER_ITEM_BYTES);

/// The challenge in an attestation request, bytes.
pub const CHALLENGE_BYTES: usize = 256;
