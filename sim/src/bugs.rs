//! Planted bugs, which show that each invariant can fail. They live in the simulated drivers; production code has no hooks.

use std::fmt;

use crate::invariants;

/// Declares each bug with its name, the number of seeds within which it must be found, and the invariants that may find it.
macro_rules! bugs {
    ($($(#[$doc:meta])* $bug:ident $name:literal within $seeds:literal by [$($invariant:ident),+];)*) => {
        /// A bug that can be planted.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Bug {
            $($(#[$doc])* $bug,)*
        }

        /// All of them.
        pub const BUGS: &[Bug] = &[$(Bug::$bug),*];

        impl Bug {
            /// Its name on the command line.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$bug => $name,)* }
            }

            /// How many seeds may pass until it is found.
            #[must_use]
            pub const fn within(self) -> u64 {
                match self { $(Self::$bug => $seeds,)* }
            }

            /// The invariants that may find it.
            #[must_use]
            pub const fn found_by(self) -> &'static [&'static str] {
                match self { $(Self::$bug => &[$(invariants::$invariant),+],)* }
            }
        }
    };
}

bugs! {
    /// A holder proposes READY before share and vote are synced.
    /// Having lost both, it also deals again, which peers can prove.
    SendBeforePersist "send-before-persist" within 150 by [KEY_USABLE, NO_FALSE_BLAME];
    /// A holder makes its nonces from a generator that always starts at the same place.
    ReuseNonce "reuse-nonce" within 20 by [NONCE_ONCE];
    /// A node applies entries with its own clock in the place of the entry's time.
    OwnClock "own-clock" within 5 by [HEADS_EQUAL];
    /// A node writes the applied index in a batch of its own, before what the entry changed.
    /// The protocol layer may find the gap itself and stop the node.
    PositionFirst "position-first" within 60 by [NODE_RUNS, HEADS_EQUAL];
    /// A node that restarted in the middle of a generation begins again with another polynomial.
    /// The second share may replace the one it voted for.
    BeginAgain "begin-again" within 100 by [NO_FALSE_BLAME, KEY_USABLE];
    /// A holder decides by the state that it had when the key was first used. After a rotation this also stalls signing.
    StalePermit "stale-permit" within 150 by [PERMIT_CURRENT, REVOCATION_FINAL, WITHDRAWN_SILENT, SIGN_ANSWERED];
    /// A node puts its share where its word of activation should be, into the ordered log.
    ShareInLog "share-in-log" within 10 by [NO_SECRET_IN_LOG];
    /// A holder gives its signature share before the usage record is durable.
    ShareBeforeUsage "share-before-usage" within 20 by [USAGE_FIRST];
    /// A node that restarted in the middle of a redistribution deals again with another polynomial.
    /// Its subshares no longer match the commitments in the log.
    DealAgain "deal-again" within 150 by [NO_FALSE_BLAME, KEY_USABLE];
    /// A node erases the shares before a new epoch as soon as that is committed.
    EraseAtCommit "erase-at-commit" within 20 by [KEY_USABLE];
    /// A node says that shares are erased and keeps them.
    EraseInWords "erase-in-words" within 20 by [ERASED_GONE];
    /// A dealer draws the same polynomial in every redistribution.
    SamePolynomial "same-polynomial" within 150 by [MOBILE, SECRET];
    /// A dealer takes one number for all coefficients of its polynomials.
    SameCoefficient "same-coefficient" within 60 by [SECRET, MOBILE];
    /// A dealer sends the subshare of one holder to the other holders too.
    SubshareToAll "subshare-to-all" within 60 by [SECRET, MOBILE];
    /// A holder keeps a subshare on its disk.
    SubshareOnDisk "subshare-on-disk" within 60 by [MEMORY_ONLY];
    /// A node keeps a copy of the shares that it erases. The copy is not sealed.
    KeepCopy "keep-copy" within 60 by [MOBILE, SEALED];
    /// A node that erases a share leaves the key under which that was sealed.
    KeepSlot "keep-slot" within 20 by [IMAGES_SILENT];
    /// A node takes a sync that failed for one that worked. That breaks whatever had to be durable first.
    SyncForgiven "sync-forgiven" within 150
        by [KEY_USABLE, POSITION_DURABLE, USAGE_FIRST, ERASED_GONE, NO_FALSE_BLAME, HEADS_EQUAL, NODE_RUNS];
    /// A node says ACTIVATED before it has applied the commit.
    ActivatedEarly "activated-early" within 20 by [VOTES_FOLLOW_LOG];
    /// A node goes on with an attempt that its own state says is over.
    ReadyLate "ready-late" within 300 by [VOTES_FOLLOW_LOG];
    /// A node signs where it is before that is durable.
    SignBeforeSync "sign-before-sync" within 5 by [POSITION_DURABLE];
    /// A node counts the answers of a voter that it can prove to have equivocated.
    LiarCounts "liar-counts" within 40 by [LIAR_SILENT];
    /// A node says where it is before it has applied what its log held at the start.
    AnswerUnapplied "answer-unapplied" within 60 by [POSITION_DURABLE];
    /// A holder takes every lease for young, however old it is.
    LeaseForever "lease-forever" within 300 by [REVOCATION_FINAL];
    /// A holder asks once whether a request is allowed, and not again before its share leaves.
    PermitOnce "permit-once" within 100 by [PERMIT_CURRENT, REVOCATION_FINAL];
    /// A stranger signs with the key of a client: nothing that nodes look at tells them apart.
    StolenKey "stolen-key" within 300 by [SHARE_AUTHORISED];
    /// Byzantine nodes sign with the key of an administrator: nothing tells what they commit from what the
    /// administrator does.
    AdministratorsKey "administrators-key" within 300 by [REQUEST_MADE];
    /// A client believes every certificate and every signature. That includes false public keys.
    TrustingClient "trusting-client" within 300 by [SIGNATURE_VALID, KEY_USABLE];
    /// Everybody reads what nodes send to each other.
    OpenLines "open-lines" within 300 by [SECRET, MOBILE];
    /// Byzantine nodes send in the name of others, and the channel does not know.
    AnySender "any-sender" within 300 by [NO_FALSE_BLAME];
    /// A holder answers with its share in the place of a signature share.
    ShareItself "share-itself" within 300 by [NOTHING_TOLD];
    /// A holder keeps nonces that nobody asked to be used.
    NeverExpires "never-expires" within 300 by [AT_REST];
    /// A node does not say again what it owes the log when the first time was in vain.
    WordForgotten "word-forgotten" within 300 by [CONVERGED];
    /// A coordinator asks nobody in the place of a holder that does not answer. The client waits for ever.
    NobodyElse "nobody-else" within 300 by [SIGN_ANSWERED, AT_REST];
    /// A coordinator holds nothing against a holder whose shares are wrong.
    NobodyNamed "nobody-named" within 300 by [CHEAT_NAMED];
    /// A node stores a share as it is, beside the sealed one.
    Unsealed "unsealed" within 300 by [SEALED];
    /// A holder takes every version for one without a date.
    NoDates "no-dates" within 300 by [EXPIRED_SILENT, WITHDRAWN_SILENT];
    /// A holder reads every key as having no rate limit.
    NoRate "no-rate" within 100 by [WITHIN_RATE];
    /// A holder reads every key as having no usage limit.
    NoUseLimit "no-use-limit" within 100 by [WITHIN_USES];
    /// A holder keeps losing its replay window.
    ForgetsRequests "forgets-requests" within 100 by [REQUEST_ONCE];
}

impl Bug {
    /// The bug with a name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        BUGS.iter().copied().find(|bug| bug.name() == name)
    }
}

impl fmt::Display for Bug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
