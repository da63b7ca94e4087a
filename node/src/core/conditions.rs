//! The health model: every reason for which a node refuses valid work, and every risk of an outage or a loss.
//!
//! Readiness, `status`, `doctor`, metrics, events and the console all report these conditions. To add one, give it a row
//! here and detect it in `health::assess`. The test there then asks for the rest.

use std::collections::BTreeSet;

use symbolon_protocol::events::Kind;
use symbolon_protocol::events::alarm::Alarm;
use symbolon_protocol::id::{Name, NodeId};
use symbolon_protocol::readiness::{Cause, Impact, ProblemView};
use symbolon_protocol::state::view::Level;

/// The most names that one text lists.
const MAX_LISTED: usize = 8;

/// What to do about a usage log that is filling up.
pub(crate) const TRIM_ADVICE: &str =
    "make room with `symbolon audit archive create --node NODE --out FILE --trim`, or raise usage_log_max_mib";
const DISK_ADVICE: &str = "free space in the data directory of NODE, or trim its usage log with \
                           `symbolon audit archive create --node NODE --out FILE --trim`";
const QUARANTINE_ADVICE: &str = "a quarantined store was rolled back or runs twice: start that node once, from its current data \
                                 directory, or else replace it with `symbolon member replace`: see docs/operating/recovery.md";
const HOLDERS_ADVICE: &str = "bring back the holders that `symbolon status` shows as unusable, or add holders with \
                              `symbolon key reshare KEY --roster NAMES`";

const SEATS_ADVICE: &str = "start the holders that are down, or fill their seats with `symbolon member replace`; for \
                            more seats, run `symbolon key rotate KEY --roster NAMES`";

/// One row of the table of conditions.
#[derive(Debug)]
pub struct Spec {
    /// The condition's name for scripts, in JSON and in metrics.
    pub code: &'static str,
    /// What the condition means, as the manual says it.
    pub meaning: &'static str,
    /// How much the condition affects the service.
    pub impact: Impact,
    /// The rule of `deploy/monitoring/alerts.yml` that reports the condition, without the prefix `Symbolon`.
    pub alert: &'static str,
    /// The check of `doctor` that reports the condition.
    pub(crate) check: &'static str,
    /// The kind of its events, and the start of their alarm's subject. Receivers match both, so they never change.
    alarm: (Kind, &'static str),
    /// What to do about the condition. `NODE` and `KEY` stand for the node and the key that it concerns.
    pub advice: &'static str,
}

/// Returns the whole table of conditions.
pub fn specs() -> impl Iterator<Item = Spec> {
    Condition::ALL.iter().map(|condition| condition.spec())
}

macro_rules! conditions {
    ($(
        #[doc = $meaning:literal]
        $name:ident = $code:literal, $impact:ident, $alert:literal, $check:literal, $kind:ident $about:literal,
        $advice:expr;
    )*) => {
        /// A health condition. `docs/reference/conditions.md` is generated from their table.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum Condition { $(#[doc = $meaning] $name,)* }

        impl Condition {
            pub(crate) const ALL: &[Self] = &[$(Self::$name),*];

            pub(crate) const fn spec(self) -> Spec {
                match self {
                    $(Self::$name => Spec {
                        code: $code,
                        meaning: $meaning.trim_ascii(),
                        impact: Impact::$impact,
                        alert: $alert,
                        check: $check,
                        alarm: (Kind::$kind, $about),
                        advice: $advice,
                    },)*
                }
            }
        }
    };
}

conditions! {
    // Time.
    /// The system clock jumped forward.
    ClockJump = "clock_jump", HolderStopped, "NodeNotReady", "ready", ClusterWarning "not-ready/clock_jump",
        "correct the clock; if the new time is right, run `symbolon cluster set-time --confirm` or restart the node";
    /// State time is over 30 s ahead of the node's clock.
    StateTimeAhead = "state_time_ahead", NotReady, "NodeNotReady", "state_time",
        ClusterWarning "not-ready/state_time_ahead",
        "correct the clock if it is wrong; if it is right, run `symbolon cluster set-time --confirm`";
    /// State time is over 90 s behind the node's clock.
    StateTimeBehind = "state_time_behind", NotReady, "NodeNotReady", "state_time",
        ClusterWarning "not-ready/state_time_behind",
        "correct the clock if it is wrong, or wait for the node to catch up; `symbolon doctor` compares the clocks";
    /// State time has skipped more than a day that no administrator has confirmed.
    TimeUnconfirmed = "time_unconfirmed", Risk, "Condition", "state_time", ClusterWarning "time",
        "retention and scheduled destructions lag by that much; check the clocks, then run `symbolon cluster set-time --confirm`";
    /// A peer's clock differs by over 1 s. Beyond 10 s, log entries are rejected.
    ClockSkew = "clock_skew", Risk, "ClockSkew", "clock", ClusterWarning "clock-skew",
        "synchronise the clocks: log entries are rejected beyond 10 s; `symbolon doctor` shows which node is off";

    // Consensus.
    /// The cluster has not started, or this node has not joined it.
    NotStarted = "not_started", NotReady, "NodeNotReady", "ready", ClusterWarning "not-ready/not_started",
        "start every voter listed in the genesis file; `symbolon status` shows which are up";
    /// The node has applied its own removal from the cluster.
    Removed = "removed", NotReady, "NodeNotReady", "ready", ClusterWarning "not-ready/removed",
        "stop it, and destroy its directory; `symbolon member list` shows the members";
    /// Too few voters are reachable.
    NoMajority = "no_majority", NotReady, "NoLeader", "ready", ClusterWarning "not-ready/no_majority",
        "bring back a majority of the voters; if they are lost for good, see `symbolon restore --help`";
    /// A majority is reachable, but no leader is.
    NoLeader = "no_leader", NotReady, "NoLeader", "ready", ClusterWarning "not-ready/no_leader",
        "an election takes a few seconds; if this lasts, run `symbolon doctor`";
    /// The leader is reachable, but a majority does not answer it in time, or it is giving up its leadership.
    CannotCommit = "cannot_commit", NotReady, "NodeNotReady", "ready", ClusterWarning "not-ready/cannot_commit",
        "raise max_round_trip_ms on every node if it is too low; otherwise check disks and clocks with `symbolon doctor`";
    /// Peers have quarantined this node, and it has no leader.
    Quarantined = "quarantined", NotReady, "NodeNotReady", "ready", ClusterWarning "not-ready/quarantined",
        QUARANTINE_ADVICE;
    /// This node has quarantined peers, and it has no leader.
    PeersQuarantined = "peers_quarantined", NotReady, "NodeNotReady", "ready",
        ClusterWarning "not-ready/peers_quarantined",
        QUARANTINE_ADVICE;
    /// The node has no fresh lease, and uses no shares.
    LeaseExpired = "lease_expired", Degraded, "NodeLeaseExpired", "freshness", ClusterWarning "not-fresh",
        "NODE uses no shares until it reaches a majority of the voters; `symbolon doctor` shows the round trips";
    /// The node is over 256 entries behind the leader.
    Lagging = "lagging", Risk, "NodeLagging", "applied", ClusterWarning "lagging",
        "if NODE does not catch up, check its disk and network with `symbolon doctor`";
    /// The round trip to a peer exceeds `max_round_trip_ms`, or is too long for a key's lease.
    SlowNetwork = "slow_network", Risk, "Condition", "round_trip", ClusterWarning "slow-network",
        "raise max_round_trip_ms on every node, or place the nodes closer together; `symbolon doctor` shows the round trips";
    /// Raft has not completed a change of the voters.
    VotersChanging = "voters_changing", Risk, "Condition", "members", ClusterWarning "voters",
        "start or remove the node that `symbolon member list` shows as unreachable";

    // Other members.
    /// A member does not answer.
    MemberUnreachable = "member_unreachable", Risk, "PeerUnreachable", "peers", MemberUnreachable "",
        "restart NODE or check the network; if it is lost, initialise a new node and run \
         `symbolon member replace NODE ENROLMENT --id NUMBER --ticket FILE --lost`";
    /// A member's store was rolled back, or runs twice.
    MemberQuarantined = "member_quarantined", Risk, "Condition", "peers", MemberQuarantined "",
        "stop it and put its current directory back; if that is lost, initialise a new node and run \
         `symbolon member replace NODE ENROLMENT --id NUMBER --ticket FILE --lost`";
    /// A member violated the signing protocol.
    MemberBlamed = "member_blamed", Risk, "ProtocolViolation", "peers", MemberBlamed "",
        "`symbolon blame show NODE` has the proof; check the node's release and hardware";
    /// A voter signed two different histories.
    MemberEquivocated = "member_equivocated", Risk, "ProtocolViolation", "freshness", MemberEquivocated "",
        "replace it; `symbolon blame show NODE` has the proof";
    /// A member's history differs from this node's.
    MemberDiverged = "member_diverged", Risk, "Condition", "peers", MemberDiverged "",
        "find the node that differs from the others with `symbolon audit verify --cluster`";
    /// A member failed a check of ECDSA signing.
    MemberBanned = "member_banned", Degraded, "Condition", "peers", ClusterWarning "banned",
        "treat NODE as compromised or faulty, and replace it; if it is sound, run `symbolon member unban NODE`";
    /// Within ten minutes, a member's RSA partial signature contradicted those that gave a valid signature.
    FalsePartial = "false_partial", Risk, "Condition", "peers", ClusterWarning "false-partial",
        "check the release and hardware of NODE; the name is no proof, because two other signers or the key's importer \
         can frame it: compare the signers in the coordinator's log before you run \
         `symbolon member replace NODE ENROLMENT --id NUMBER --ticket FILE --lost --confirm NODE`";
    /// The set-up for ECDSA with a reachable member keeps failing.
    PairingFails = "pairing_fails", Degraded, "Condition", "peers", ClusterWarning "pairing",
        "`symbolon status` at NODE shows whether it has banned this node; otherwise look for `pairwise set-up` in both logs";
    /// A member has started five times within 15 minutes.
    MemberRestarting = "member_restarting", Risk, "Condition", "peers", ClusterWarning "restarting",
        "read the last ERROR line in the log of NODE; if its store is damaged, initialise a new node and run \
         `symbolon member replace NODE ENROLMENT --id NUMBER --ticket FILE`";
    /// A second process connects with a member's identity, and is refused.
    MemberDuplicated = "member_duplicated", Risk, "Condition", "peers", ClusterWarning "duplicated",
        "find the copy of NODE, stop it and erase it; if it is not yours, treat NODE as stolen: \
         `symbolon member replace NODE ENROLMENT --id NUMBER --ticket FILE --lost --confirm NODE`";
    /// A node left the cluster with shares that can still be combined with those of the holders.
    SharesLeaked = "shares_leaked", Risk, "Condition", "members", ClusterWarning "left",
        "repeat the replacement of NODE if one was cut off, or run `symbolon key reshare KEY --version N --roster NAMES`; a \
         revoked version of a signing key cannot be reshared, so run `symbolon key destroy KEY --version N --confirm KEY`";

    // A node's resources.
    /// Under 4 GiB are free in the data directory.
    DiskLow = "disk_low", Risk, "DiskLow", "disk_space", ClusterWarning "disk-low", DISK_ADVICE;
    /// Under 256 MiB are free in the data directory.
    DiskFull = "disk_full", HolderStopped, "NodeNotReady", "disk_space", ClusterWarning "not-ready/disk_full",
        DISK_ADVICE;
    /// A scrub found damage that it cannot repair. The node may not start again.
    StoreDamaged = "store_damaged", Risk, "StoreDamaged", "store", ClusterWarning "store-damaged",
        "do not restart NODE: initialise a new node, and run `symbolon member replace NODE ENROLMENT --id NUMBER --ticket FILE`";
    /// Damaged data was repaired within the last day.
    DiskRepaired = "disk_repaired", Risk, "Condition", "store", ClusterWarning "disk-repaired",
        "check the disk of NODE; if it is failing, initialise a new node and run \
         `symbolon member replace NODE ENROLMENT --id NUMBER --ticket FILE`";
    /// A file that the next start needs is changed or gone.
    FilesChanged = "files_changed", Risk, "Condition", "store", ClusterWarning "files-changed",
        "put the files back before NODE restarts, and run `symbolon audit verify --cluster`";
    /// The usage log is 80% full.
    UsageLogFilling = "usage_log_filling", Risk, "UsageLogFilling", "usage_log", ClusterWarning "usage-log-80",
        TRIM_ADVICE;
    /// The usage log is 95% full.
    UsageLogNearlyFull = "usage_log_nearly_full", Risk, "UsageLogFilling", "usage_log", ClusterWarning "usage-log-95",
        TRIM_ADVICE;
    /// The usage log has reached `usage_log_max_mib`.
    UsageLogFull = "usage_log_full", HolderStopped, "NodeNotReady", "usage_log",
        ClusterWarning "not-ready/usage_log_full",
        TRIM_ADVICE;
    /// 90% of the limit on open files is in use.
    OpenFiles = "open_files", Risk, "Condition", "open_files", ClusterWarning "open-files",
        "raise LimitNOFILE (systemd) or `ulimit -n`, or lower max_connections; `symbolon doctor` says how many are needed";
    /// The node has recently rejected requests as `overloaded`.
    Overloaded = "overloaded", Degraded, "Overloaded", "load", ClusterWarning "overloaded",
        "spread clients over the endpoints that `symbolon member list` shows, reduce their concurrency, or raise max_requests";

    // Keys and secrets.
    /// Stopped holders leave every key below its threshold.
    NoUsableKey = "no_usable_key", NotReady, "NodeNotReady", "ready", ClusterWarning "not-ready/no_usable_key",
        "`symbolon status` says why those nodes do not use their shares";
    /// A key has too few usable holders.
    KeysBelowThreshold = "keys_below_threshold", Degraded, "KeysBelowThreshold", "keys", KeyBelowThreshold "",
        HOLDERS_ADVICE;
    /// One more failure stops a key.
    KeysAtThreshold = "keys_at_threshold", Risk, "KeysAtThreshold", "keys", KeyAtMargin "", HOLDERS_ADVICE;
    /// A key with seats has too few usable holders to encrypt.
    KeysCannotWrite = "keys_cannot_write", Degraded, "KeysCannotWrite", "keys", ClusterWarning "cannot-write",
        SEATS_ADVICE;
    /// One more failure stops a key with seats from encrypting.
    KeysAtWriteMargin = "keys_at_write_margin", Risk, "Condition", "keys", ClusterWarning "write-margin",
        SEATS_ADVICE;
    /// The node cannot unseal one of its shares.
    SharesUnreadable = "shares_unreadable", Risk, "Condition", "shares", ClusterWarning "shares-unreadable",
        "check the disk and the slot file of NODE; `symbolon key refresh KEY` gives it a new share if enough other holders remain";
    /// A P-256 or ML-DSA key version has made so many signatures that it should be rotated.
    SharesWorn = "shares_worn", Risk, "Condition", "shares", ClusterWarning "shares-worn",
        "run `symbolon key rotate KEY`, and let no earlier version sign; a refresh does not help";
    /// A lost node had a seat of a version, so an attacker who breaks the curve needs fewer holders than before.
    SeatsLost = "seats_lost", Risk, "Condition", "keys", ClusterWarning "seats-lost",
        "run `symbolon key rotate --all --exposed`, move files and ciphertexts to the new versions, and delete the earlier ones";
    /// A lost node had a seat of an ML-DSA key, so an attacker needs fewer holders than its threshold.
    MlDsaSeatsLost = "ml_dsa_seats_lost", Risk, "Condition", "keys", ClusterWarning "ml-dsa-seats-lost",
        "run `symbolon key rotate --all --exposed`, give verifiers the new public keys, and revoke the earlier versions";
    /// Lost nodes held every PRF key of a post-quantum version.
    PrfKeyExposed = "prf_key_exposed", Risk, "Condition", "keys", ClusterWarning "prf-key-exposed",
        "run `symbolon key rotate KEY` or `symbolon key rotate --all --exposed`, move the data to the new version, and delete \
         the earlier ones; `symbolon report algorithms` has the steps";
    /// An expiry or another date falls within a key's warning period.
    KeyDue = "key_due", Risk, "KeysExpiring", "key_dates", KeyWarning "",
        "`symbolon key show KEY` shows its dates and schedules";
    /// A key's version expired within the last day.
    KeyExpired = "key_expired", Degraded, "Condition", "key_dates", KeyExpired "", "run `symbolon key rotate KEY`";
    /// A key cannot be rotated automatically. The message names the cause.
    RotationStopped = "rotation_stopped", Risk, "Condition", "key_dates", ClusterWarning "rotation-stopped",
        "take the step that `symbolon doctor` names for the cause";
    /// A key cannot be used until it is rotated.
    NeedsRotation = "needs_rotation", Degraded, "Condition", "keys", ClusterWarning "needs-rotation",
        "run `symbolon key rotate KEY`";
    /// A restored hybrid key cannot sign until it is rotated.
    MlDsaKeysLost = "ml_dsa_keys_lost", Degraded, "Condition", "keys", ClusterWarning "ml-dsa-keys-lost",
        "run `symbolon key rotate KEY`, and publish its new public key";
    /// A restore is unfinished, or has left steps to do.
    RestoreIncomplete = "restore_incomplete", Risk, "Condition", "restore", ClusterWarning "restore-incomplete",
        "`symbolon restore status` lists what is left, with the command for each";
    /// A change of the custodians waits for its delay.
    CustodiansChanging = "custodians_changing", Risk, "Condition", "backup", ClusterWarning "custodians-changing",
        "`symbolon custodian list` names them; if nobody meant to appoint them, run `symbolon custodian cancel`";
    /// A key version or a change has no backup.
    NoBackup = "no_backup", Risk, "NoBackup", "backup", ClusterWarning "no-backup",
        "see `symbolon backup status`; run `symbolon backup run`, and include each key with `symbolon backup include` or exclude it";
    /// A new version waits for its backup.
    VersionStaged = "version_staged", Degraded, "VersionStaged", "backup", ClusterWarning "staged",
        "start `symbolon backup run`, or approve what it asks for; `symbolon backup promote KEY` overrides the wait";
    /// Secrets take over 75% of their quota.
    SecretsQuota = "secrets_quota", Risk, "Condition", "secrets", ClusterWarning "secrets-quota",
        "at the limit no secret can be written: remove secrets or old versions with `symbolon secret delete`";

    // Access.
    /// A login role has lost its last broker, and admits nobody.
    RolesWithoutBroker = "roles_without_broker", Degraded, "Condition", "logins", ClusterWarning "no-broker",
        "find them with `symbolon login-role list`; run `symbolon login-role assign-broker CLIENT ROLE`, or remove them";
    /// The key of a PKI or SSH mount does not exist.
    MountKeyMissing = "mount_key_missing", Degraded, "Condition", "mounts", ClusterWarning "mount-key-missing",
        "`symbolon config show` has the key of each mount: set those mounts up with a new key, or remove them";
}

impl Condition {
    /// The earlier stages that this condition implies. They keep their alarms, but people need not read them too.
    pub(crate) const fn implies(self) -> &'static [Self] {
        match self {
            Self::DiskFull => &[Self::DiskLow],
            Self::UsageLogNearlyFull => &[Self::UsageLogFilling],
            Self::UsageLogFull => &[Self::UsageLogFilling, Self::UsageLogNearlyFull],
            _ => &[],
        }
    }
}

/// A condition that holds.
#[derive(Debug, Clone)]
pub(crate) struct Problem {
    pub(crate) condition: Condition,
    /// What is wrong, without the names of keys, which not every reader may see.
    pub(crate) detail: String,
    pub(crate) advice: String,
    /// The advice with `KEY` in place of a key's name, for events.
    pub(crate) general_advice: &'static str,
    /// How `doctor` grades it.
    pub(crate) level: Level,
    pub(crate) node: Option<NodeId>,
    pub(crate) keys: BTreeSet<Name>,
    /// Distinguishes it from other problems of its condition, for as long as it lasts.
    pub(crate) subject: String,
    /// Its magnitude. An increase raises another event.
    pub(crate) weight: u64,
    /// Whether a peer reported it about itself. That peer raises the events and exports the metrics.
    pub(crate) is_relayed: bool,
}

impl Problem {
    pub(crate) fn new(condition: Condition, detail: impl Into<String>) -> Self {
        let Spec { impact, advice, .. } = condition.spec();
        Self {
            condition,
            detail: detail.into(),
            advice: advice.to_owned(),
            general_advice: advice,
            level: if impact >= Impact::NotReady { Level::Failure } else { Level::Warning },
            node: None,
            keys: BTreeSet::new(),
            subject: String::new(),
            weight: 0,
            is_relayed: false,
        }
    }

    pub(crate) fn on(self, node: NodeId, name: &str) -> Self {
        Self { node: Some(node), advice: self.advice.replace("NODE", name), subject: name.to_owned(), ..self }
    }

    /// With other advice than that of its condition.
    pub(crate) fn advising(self, advice: &'static str) -> Self {
        Self { advice: advice.to_owned(), general_advice: advice, ..self }
    }

    /// None without keys.
    pub(crate) fn of_keys(self, keys: impl IntoIterator<Item = Name>) -> Option<Self> {
        let keys: BTreeSet<Name> = keys.into_iter().collect();
        let only = keys.first().filter(|_| keys.len() == 1).map(Name::as_str);
        let advice = only.map_or_else(|| self.advice.clone(), |key| self.advice.replace("KEY", key));
        (!keys.is_empty()).then_some(Self { keys, advice, ..self })
    }

    pub(crate) fn failing_if(self, is_failure: bool) -> Self {
        Self { level: if is_failure { Level::Failure } else { self.level }, ..self }
    }

    /// Whether it makes this node unready.
    pub(crate) fn is_cause(&self) -> bool {
        !self.is_relayed && self.condition.spec().impact >= Impact::NotReady
    }

    /// The detail with the names of the first keys.
    pub(crate) fn described(&self) -> String {
        let keys = listed(self.keys.iter().map(|key| format!("`{key}`")));
        match (self.condition, self.keys.len()) {
            (_, 0) => self.detail.clone(),
            (Condition::KeyDue, _) => format!("key {keys} {}", self.detail),
            (_, 1) => format!("key {keys}: {}", self.detail),
            _ => format!("keys {keys}: {}", self.detail),
        }
    }

    pub(crate) fn to_cause(&self) -> Cause {
        Cause::new(self.condition.spec().code, self.described(), self.advice.as_str())
    }

    pub(crate) fn to_view(&self) -> ProblemView {
        let mut view = ProblemView::new(self.to_cause(), self.condition.spec().impact, self.node);
        view.keys = self.keys.iter().take(MAX_LISTED).cloned().collect();
        view
    }

    pub(crate) fn into_alarm(self) -> Alarm {
        let Spec { alarm: (kind, prefix), .. } = self.condition.spec();
        let subject = if self.is_cause() { "" } else { &self.subject };
        let about = Vec::from_iter([prefix, subject].into_iter().filter(|part| !part.is_empty())).join("/");
        let says = match kind {
            _ if self.is_cause() => self.to_cause().to_warning(),
            // An event lists its keys apart, so that each reader gets only those that it may see.
            Kind::ClusterWarning if !self.keys.is_empty() => {
                // Its counts are those of the whole cluster.
                let has_counts = self.condition == Condition::NoBackup && self.subject.is_empty();
                let detail = if has_counts { "no backup of the latest state".to_owned() } else { self.detail };
                Cause::new("", detail, self.general_advice.replace("NODE", &self.subject)).to_string()
            }
            Kind::ClusterWarning => self.to_cause().to_string(),
            // Other kinds of events have their own advice.
            _ => self.detail,
        };
        Alarm { keys: self.keys, weight: self.weight, ..Alarm::new(kind, about, says) }
    }
}

/// Leaves out the problems that a worse one on the same node implies.
pub(crate) fn without_implied(problems: &[Problem]) -> impl Iterator<Item = &Problem> {
    let worse = Vec::from_iter(problems.iter().filter(|problem| !problem.condition.implies().is_empty()));
    problems.iter().filter(move |problem| {
        !worse.iter().any(|worse| worse.node == problem.node && worse.condition.implies().contains(&problem.condition))
    })
}

/// Joins the first few names, and counts the rest.
pub(crate) fn listed(names: impl ExactSizeIterator<Item = impl ToString>) -> String {
    let more = names.len().saturating_sub(MAX_LISTED);
    let shown = Vec::from_iter(names.take(MAX_LISTED).map(|name| name.to_string())).join(", ");
    if more == 0 { shown } else { format!("{shown} and {more} more") }
}
