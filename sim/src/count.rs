//! What happened how often: faults by class, and situations that a sweep of seeds must meet to be worth something.

use std::collections::BTreeMap;

/// Declares one constant for each label, and `ALL`.
macro_rules! labels {
    ($($name:ident = $label:literal;)*) => {
        $(#[doc = $label] pub const $name: &str = $label;)*
        /// Every label of this module.
        pub const ALL: &[&str] = &[$($name),*];
    };
}

/// Classes of faults.
pub mod fault {
    labels! {
        DROP = "message dropped";
        DUPLICATE = "message duplicated";
        SPIKE = "message held back";
        CRASH_PERSIST = "crash at a persist point";
        CRASH = "crash at any time";
        LOST_WRITES = "unsynced batches lost";
        LAG = "applier behind";
        LEADERLESS = "no leader";
        NEW_LEADER = "leader changed";
        ISOLATED = "node cut off";
        ECHO = "message repeated much later";
        SYNC_FAILED = "sync failed";
        BLACKOUT = "crash of all nodes at once";
        LONG_AWAY = "node away for long";
        PAUSED = "node paused";
        FULL = "disk full";
        CLOCK = "clock set wrong";
        ONE_WAY = "links cut in one direction";
        LEADER_CUT = "leader cut in one direction";
        BRIDGE = "one node between two sides";
        RING = "links of a ring only";
        SWIZZLED = "links cut one by one";
        BYZANTINE_MAKER = "lie while a key is made";
        BYZANTINE_HOLDER = "lie of a holder";
        BYZANTINE_COORDINATOR = "lie of a coordinator";
        BYZANTINE_DEALER = "lie while shares move";
        BYZANTINE_VOTER = "lie of a voter";
        BYZANTINE_LEADER = "lie of a leader";
        GONE = "node lost for ever";
        PUT_BACK = "disk put back";
        TWICE = "node run twice";
        PARTED = "network parted";
        WITHHELD = "log withheld";
    }
}

/// Situations that are interesting.
pub mod situation {
    labels! {
        BEFORE_SYNC = "crash before a sync";
        AFTER_SYNC = "crash between sync and send";
        AFTER_SEND = "crash after the effects left";
        SLOT_WRITTEN = "crash between slot and share";
        SLOT_WIPED = "crash between a slot's end and its share's";
        DRAWN = "request with pooled commitments";
        ONE_ROUND = "shares given in one round";
        FULL = "share refused by a full disk";
        REPLAY_REFUSED = "reused request id refused";
        RATE_REFUSED = "request over the rate limit refused";
        SERIALS_REFUSED = "serials refused";
        WITHHELD_FOR_GOOD = "computed share refused its second permit";
        STAGED = "crash between stage and vote";
        RESTARTED = "restart within an attempt";
        OLD_ATTEMPT = "message of another attempt";
        SECOND_ATTEMPT = "key made after a failed attempt";
        SPARE = "attempt with a spare";
        FAILED = "generation failed for good";
        WITHOUT_CHEAT = "signature without an excluded holder";
        REPEATED_SHARE = "share repeated for a repeated package";
        REUSE_REFUSED = "second use of nonces refused";
        CHANGED_REFUSED = "changed request refused by a holder";
        SPLIT_PROVED = "split view proved";
        ACCUSED = "accusation without proof";
        ERASED = "share erased for a destruction";
        ORPHAN = "orphaned share erased";
        ROTATED = "rotation finished";
        ORDERED_TWICE = "request committed twice";
        MOVED = "redistribution committed";
        RESHARED = "roster or threshold changed";
        MOVED_AGAIN = "redistribution tried again";
        READY_LOST = "READY lost beside another one";
        NOT_MOVED = "redistribution given up";
        DEALING_ACCUSED = "dealing accused";
        NEEDED = "share asked for";
        STOOD_BY = "vote repeated after a restart";
        OLD_ERASED = "shares of an earlier epoch erased";
        RANKED = "secret put to the rank test";
        LAPSED = "share wanted with a lapsed lease";
        RENEWED = "lease renewed for a request that waited";
        NOT_FRESH = "share refused without a lease";
        IDLE_ANSWER = "answer that counted for nothing more";
        EQUIVOCATED = "equivocation proved";
        AHEAD = "voter said to be ahead";
        NOT_READY = "position refused after a restart";
        POSITION_SYNCED = "crash between sync and position";
        OLD_SHOWN = "old head shown to a victim";
        NOTICE_REFUSED = "notice of a withdrawal refused";
        ENFORCED_CRASH = "withdrawal enforced against crashes";
        ENFORCED_BYZANTINE = "withdrawal enforced against a Byzantine voter";
        NOT_ENFORCED = "withdrawal committed only";
        WAITED_OUT = "barrier waited for a holder's lease to end";
        SLOW_CLOCK = "barrier waited for a slower clock";
    }
}

/// Counters of one run or of many.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counters {
    faults: BTreeMap<&'static str, u64>,
    situations: BTreeMap<&'static str, u64>,
    /// Signatures that clients got and verified.
    pub signatures: u64,
    /// Key versions that became active.
    pub keys: u64,
}

impl Counters {
    pub(crate) fn fault(&mut self, class: &'static str) {
        self.faults(class, 1);
    }
    pub(crate) fn faults(&mut self, class: &'static str, count: u64) {
        *self.faults.entry(class).or_default() += count;
    }
    pub(crate) fn situation(&mut self, what: &'static str) {
        *self.situations.entry(what).or_default() += 1;
    }
    /// Adds those of another run.
    pub fn add(&mut self, other: &Self) {
        for (class, count) in &other.faults {
            *self.faults.entry(class).or_default() += count;
        }
        for (what, count) in &other.situations {
            *self.situations.entry(what).or_default() += count;
        }
        self.signatures += other.signatures;
        self.keys += other.keys;
    }
    /// How often a fault of a class was injected.
    #[must_use]
    pub fn faults_of(&self, class: &str) -> u64 {
        self.faults.get(class).copied().unwrap_or(0)
    }
    /// How often a situation was met.
    #[must_use]
    pub fn times(&self, what: &str) -> u64 {
        self.situations.get(what).copied().unwrap_or(0)
    }
    /// Faults of all classes.
    #[must_use]
    pub fn all_faults(&self) -> u64 {
        self.faults.values().sum()
    }
}
