//! The kinds of events, and their severities.

use std::str::FromStr;

use crate::base::wire::{Reader, Wire, WireError, Writer};

/// How urgent an event is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Severity {
    /// Needs no action.
    #[default]
    Info,
    /// Needs attention.
    Warning,
    /// Needs immediate attention.
    Critical,
}
crate::wire_enum!(Severity { 1 => Info, 2 => Warning, 3 => Critical });
impl_names!(Severity { Info => "info", Warning => "warning", Critical => "critical" });

impl FromStr for Severity {
    type Err = WireError;
    fn from_str(text: &str) -> Result<Self, WireError> {
        let all = [Self::Info, Self::Warning, Self::Critical];
        let found = all.into_iter().find(|severity| severity.name() == text);
        found.ok_or(WireError::Invalid("a severity (info, warning or critical)"))
    }
}

macro_rules! kinds {
    ($($(#[doc = $doc:literal])* $variant:ident = $tag:literal, $name:literal, $severity:ident, $advice:literal;)*) => {
        /// The kind of an event.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Kind { $($(#[doc = $doc])* $variant,)* }

        /// Every kind, in the order of the tags.
        pub const KINDS: &[Kind] = &[$(Kind::$variant),*];

        impl Kind {
            /// The kind's stable name, such as `key.created`.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }
            /// The severity of the event, or of the onset of the condition.
            #[must_use]
            pub const fn severity(self) -> Severity {
                match self { $(Self::$variant => Severity::$severity,)* }
            }
            /// The recommended action.
            #[must_use]
            pub const fn advice(self) -> &'static str {
                match self { $(Self::$variant => $advice,)* }
            }
        }

        impl Wire for Kind {
            fn put(&self, w: &mut Writer) {
                let tag: u8 = match self { $(Self::$variant => $tag,)* };
                tag.put(w);
            }
            fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
                match u8::take(r)? {
                    $($tag => Ok(Self::$variant),)*
                    _ => Err(WireError::Invalid("a kind of event")),
                }
            }
        }
    };
}

kinds! {
    /// The first version of a key is active.
    KeyCreated = 1, "key.created", Info, "`symbolon key show KEY` shows it";
    /// A later version is active.
    KeyRotated = 2, "key.rotated", Info, "give the new public key to whoever verifies: `symbolon key export-public KEY`";
    /// The generation of a version failed.
    KeyFailed = 3, "key.failed", Warning, "`symbolon key show KEY` says who was at fault; create or rotate the key again when they are well";
    /// A key was suspended, and does not sign until it is resumed.
    KeySuspended = 4, "key.suspended", Warning, "if nobody meant to: `symbolon key resume KEY`";
    /// A suspended key was resumed.
    KeyResumed = 5, "key.resumed", Info, "nothing to do";
    /// A version was revoked permanently.
    KeyRevoked = 6, "key.revoked", Warning, "tell whoever verifies: `symbolon revocations` prints the signed list";
    /// A version's shares are to be erased.
    KeyDestroying = 7, "key.destroying", Warning, "during its waiting time, `symbolon key undelete KEY` cancels it";
    /// A destruction was cancelled.
    KeyDestructionCancelled = 8, "key.destruction-cancelled", Info, "nothing to do";
    /// A version was destroyed.
    KeyDestroyed = 9, "key.destroyed", Info, "nothing to do";
    /// A key's settings were changed.
    KeyChanged = 10, "key.changed", Info, "`symbolon key show KEY` shows how it is kept";
    /// A change waits for approvals.
    ApprovalWaiting = 11, "approval.waiting", Warning, "`symbolon approval show PROPOSAL` says what it would do; then approve or reject it";
    /// A proposal was rejected or withdrawn.
    ApprovalDropped = 12, "approval.dropped", Info, "nothing to do";
    /// A client was registered, changed or removed.
    ClientChanged = 13, "client.changed", Info, "`symbolon client list` shows who may do what";
    /// A policy, a group, or the rules of a class of keys were changed.
    PolicyChanged = 14, "policy.changed", Warning, "`symbolon policy list`, `symbolon group list` and `symbolon class list` show what holds now";
    /// The membership, or a member's address, was changed.
    MemberChanged = 15, "member.changed", Warning, "`symbolon member list` shows who belongs to it";
    /// The cluster started, or its state version was raised.
    ClusterChanged = 16, "cluster.changed", Info, "nothing to do";
    /// An action was scheduled for a key.
    KeyScheduled = 17, "key.scheduled", Info, "if nobody meant to: `symbolon key schedule KEY --cancel NUMBER`";
    /// A scheduled action was cancelled.
    KeyScheduleCancelled = 18, "key.schedule-cancelled", Info, "nothing to do";
    /// A scheduled action did not run when it was due, and is not retried.
    KeyScheduleMissed = 19, "key.schedule-missed", Warning, "do it now, if it is still wanted";
    /// An advance warning about a key.
    KeyWarning = 30, "key.warning", Warning, "`symbolon key rotate KEY` makes the next version";
    /// The signing version expired.
    KeyExpired = 31, "key.expired", Critical, "`symbolon key rotate KEY` makes a version that signs";
    /// A key cannot lose another holder.
    KeyAtMargin = 32, "key.at-margin", Warning, "bring the members back that cannot be reached; `symbolon status` names them";
    /// Too few holders can be reached to sign.
    KeyBelowThreshold = 33, "key.below-threshold", Critical, "bring the members back that cannot be reached; `symbolon status` names them";
    /// A member cannot be reached.
    MemberUnreachable = 34, "member.unreachable", Warning, "look at the machine and the network; `symbolon doctor` asks every node";
    /// A member's store was rolled back or cloned.
    MemberQuarantined = 35, "member.quarantined", Critical, "take it out of service and put another in its place: `symbolon member replace`";
    /// A member provably broke the signing protocol.
    MemberBlamed = 36, "member.blamed", Critical, "`symbolon blame show NODE` has the proof; take the node out of service and look at it";
    /// A member signed two conflicting histories.
    MemberEquivocated = 37, "member.equivocated", Critical, "`symbolon blame show NODE` has the proof; replace the member, and look at who can reach its identity";
    /// Any other warning of the cluster status.
    ClusterWarning = 38, "cluster.warning", Warning, "`symbolon status` and `symbolon doctor` say more";
    /// A member's history differs from that of the reporting node.
    MemberDiverged = 39, "member.diverged", Critical, "compare the nodes: `symbolon audit verify --cluster`";
    /// A proposal expired before it was approved.
    ApprovalExpired = 40, "approval.expired", Warning, "whoever still wants it asks again";
}

impl Kind {
    /// Whether the end of this condition is also reported.
    #[must_use]
    pub const fn ends(self) -> bool {
        matches!(
            self,
            Self::KeyAtMargin
                | Self::KeyBelowThreshold
                | Self::MemberUnreachable
                | Self::MemberQuarantined
                | Self::ClusterWarning
        )
    }

    /// Whether any restart can cause this condition briefly, so that it is reported only if it persists.
    #[must_use]
    pub const fn flickers(self) -> bool {
        self.ends() && !matches!(self, Self::MemberQuarantined)
    }

    /// Whether the kind's name matches a pattern: an exact name, or a prefix followed by `*`.
    #[must_use]
    pub fn is_like(self, pattern: &str) -> bool {
        match pattern.strip_suffix('*') {
            Some(beginning) => self.name().starts_with(beginning),
            None => self.name() == pattern,
        }
    }
}

impl_fmt!(Display for Kind, |this| "{}", this.name());
