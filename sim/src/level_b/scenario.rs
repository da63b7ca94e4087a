//! What is done. The seed decides that too: of each million seeds, a scenario has a thousand.

mod archive;
mod barrier;
mod churn;
mod ciphertexts;
mod clocks;
mod degraded;
mod deletion;
mod escrow;
mod forks;
mod hardware;
mod import;
mod keys;
mod liars;
mod mixed;
mod ml_dsa;
mod partitions;
mod post_quantum;
mod restart;
mod restore;
mod retired;
mod rights;
mod rsa_cheaters;
mod rsa_generation;
mod seats;
mod shares;
mod slow_disks;
mod spoilers;
mod staging;
mod standstill;
mod stores;
mod story;
mod strict;
mod suites;
mod timing;
mod transfer;
mod upgrade;
mod upkeep;
mod withdrawals;
mod world;

use std::fmt;

use symbolon_protocol::internal::strict::Strictness;

use super::evaluation::checks::{self, Bug};
use crate::invariants::{NO_FALSE_BLAME, NONCE_ONCE, USAGE_FIRST};

/// The consecutive seeds of one scenario.
const SEEDS: u64 = 1_000;
/// After this many seeds, the scenarios repeat.
const PERIOD: u64 = 1_000_000;

/// One row for each scenario: its name, the function that plays a seed, and for an injected fault the error that it must cause.
macro_rules! scenarios {
    ($(
        $(#[$doc:meta])*
        $variant:ident($name:literal) => $module:ident::$play:ident($($argument:expr)?) $(, fails with $error:expr)?;
    )*) => {
        /// A scenario. Its position decides its seeds, so new ones go last.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Scenario {
            $($(#[$doc])* $variant,)*
        }

        /// Every scenario.
        pub const SCENARIOS: [Scenario; [$($name),*].len()] = [$(Scenario::$variant),*];

        impl Scenario {
            /// Its name.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// Where a bug is planted: what the run must fail with.
            #[must_use]
            pub const fn fails_with(self) -> Option<&'static str> {
                match self {
                    $($(Self::$variant => Some($error),)?)*
                    _ => None,
                }
            }
        }

        /// Plays the scenario of a seed and returns its report.
        pub(super) async fn play(seed: u64) -> Result<String, String> {
            match Scenario::of(seed) {
                $(Scenario::$variant => $module::$play(seed $(, $argument)?).await,)*
            }
        }
    };
}

scenarios! {
    /// A key comes about and signs with a link cut, with a node down, and after its restart.
    Story("story") => story::play();
    /// Nodes of two releases, and the cluster goes over to higher rules.
    Upgrade("upgrade") => upgrade::play();
    /// Shares are renewed and moved while messages are lost, a leader is cut off, nodes crash or are away.
    Shares("shares") => shares::play();
    /// A key is revoked while a minority is cut off that could sign with it.
    Barrier("barrier") => barrier::play(barrier::Clocks::WithinBounds);
    /// Clients change things while links are cut in one direction or both, and while all nodes lose power.
    Partitions("partitions") => partitions::play();
    /// The planted bug: as [`Scenario::Barrier`], but the clocks of the minority run at half speed, which no barrier allows for.
    /// It must fail.
    SlowClocks("slow-clocks") => barrier::play(barrier::Clocks::HalfSpeed),
        fails with "after the revocation was answered";
    /// Members come, go and are replaced while keys are made, renewed and used.
    Churn("churn") => churn::play();
    /// Keys are revoked while a minority stands still, which goes on after the answer and finds a thousand requests.
    Standstill("standstill") => standstill::play();
    /// Times of day are wrong, also that of the leader, and a node that fell behind takes a checkpoint.
    Clocks("clocks") => clocks::play();
    /// A leader and voters that lie.
    Liars("liars") => liars::play(None);
    /// Stores that are empty, old or there twice.
    Stores("stores") => stores::play(false);
    /// A refresh is due and the leader does not begin it; a share is damaged on a node that runs.
    Upkeep("upkeep") => upkeep::play();
    /// A leader that feeds two histories.
    Forks("forks") => forks::play(false);
    /// Voters that left, run on, and vouch for the state from before.
    Retired("retired") => retired::play();
    /// Leaders lose power with entries on their way, and are back at once.
    Restart("restart") => restart::play();
    /// The planted bug: as in [`Scenario::Liars`], one leads whom nobody elected, and signs for the voters.
    ForgedBallots("forged-ballots") => liars::play(Some(liars::Lie::Unelected)),
        fails with "follows one whom nobody elected";
    /// The planted bug: as in [`Scenario::Liars`], a leader hands out forged checkpoints, and signs for the voters.
    ForgedHeads("forged-heads") => liars::play(Some(liars::Lie::Corrupts)),
        fails with "for a forged checkpoint to be refused";
    /// The planted bug: as [`Scenario::Forks`], but every node takes every head for its own.
    AnyHead("any-head") => forks::play(true), fails with "for those who are too few for their history to stop";
    /// The planted bug: as in [`Scenario::Stores`], a store goes back in time, and nobody remembers how far it was.
    NoMemory("no-memory") => stores::play(true), fails with "for the others to quarantine an image";
    /// Disks take seconds, first the leader's, then that of another.
    SlowDisks("slow-disks") => slow_disks::play();
    /// Injected fault: the holders' disks acknowledge a sync before they flush.
    EarlySync("early-sync") => hardware::play(hardware::Fault::EarlySync), fails with USAGE_FIRST;
    /// Injected fault: the coordinator's disk does.
    EarlyOwnSync("early-own-sync") => hardware::play(hardware::Fault::EarlyOwnSync),
        fails with "the coordinator's own share";
    /// Injected fault: the holders' entropy repeats.
    StuckEntropy("stuck-entropy") => hardware::play(hardware::Fault::StuckEntropy), fails with NONCE_ONCE;
    /// A key is created and refreshed while one of three nodes is down, and heals when the node returns.
    Degraded("degraded") => degraded::play();
    /// Nodes are far apart, and all clocks are a year ahead: on running nodes, and across a restart.
    Timing("timing") => timing::play();
    /// Data is encrypted and derived while keys expire, rotate and are reshared, nodes crash, and every node is replaced.
    Ciphertexts("ciphertexts") => ciphertexts::play();
    /// Clients try to open altered and locked ciphertexts, and those that they have no right to.
    Rights("rights") => rights::play(None);
    /// Access to data is withdrawn in every way while a minority with enough shares is cut off.
    Withdrawals("withdrawals") => withdrawals::play(barrier::Clocks::WithinBounds);
    /// Holders and coordinators falsify evaluations.
    Spoilers("spoilers") => spoilers::play(None);
    /// Planted bug: clients trust the certificate in a reply.
    TrustsReply("trusts-reply") => spoilers::play(Some(Bug::TrustsReply)), fails with checks::DECRYPTS;
    /// Planted bug: clients derive with the active version in place of the one that was named.
    ForgetsVersion("forgets-version") => spoilers::play(Some(Bug::ForgetsVersion)), fails with checks::SAME_OUTPUT;
    /// Planted bug: readers take the coordinator's word for which version of a secret is current.
    StaleSecret("stale-secret") => spoilers::play(Some(Bug::StaleSecret)), fails with checks::READS_BACK;
    /// Planted bug: clients do not tell the coordinator whom to exclude.
    NoExclusion("no-exclusion") => spoilers::play(Some(Bug::NoExclusion)), fails with checks::LIAR_EXCLUDED;
    /// Planted bug: a coordinator has the identities of the holders.
    StolenIdentity("stolen-identity") => spoilers::play(Some(Bug::StolenIdentity)), fails with NO_FALSE_BLAME;
    /// Planted bug: clients leave the encryption context out.
    NoContext("no-context") => rights::play(Some(Bug::NoContext)), fails with checks::AUTHENTIC;
    /// Planted bug: every clock is ahead.
    FastClocks("fast-clocks") => rights::play(Some(Bug::FastClocks)), fails with checks::TIME_LOCK;
    /// Planted bug: the encrypter's grant includes decryption.
    WideGrant("wide-grant") => rights::play(Some(Bug::WideGrant)), fails with checks::NEEDS_RIGHT;
    /// Planted bug: secrets are sealed in the hash domain of ordinary ciphertexts.
    SharedDomain("shared-domain") => rights::play(Some(Bug::SharedDomain)), fails with checks::SECRETS_APART;
    /// Planted bug: a plaintext is used as an encryption context, and logged.
    PlaintextInContext("plaintext-in-context") => rights::play(Some(Bug::PlaintextInContext)),
        fails with "a plaintext in a message, a plaintext on a disk, a plaintext in a log";
    /// Injected fault: disks acknowledge the usage record of a contribution before they flush it.
    EarlyDataSync("early-data-sync") => rights::play(Some(Bug::EarlySync)), fails with USAGE_FIRST;
    /// Planted bug: as [`Scenario::Withdrawals`], but the clocks of the minority run at half speed.
    LongLeases("long-leases") => withdrawals::play(barrier::Clocks::HalfSpeed), fails with checks::WITHDRAWN;
    /// A key is deleted and undeleted while nodes crash and its shares move; another is erased while a holder is away.
    Deletion("deletion") => deletion::play(None);
    /// New versions wait for the backup service, which a holder misses.
    Staging("staging") => staging::play(None);
    /// A backup service follows a cluster through crashes. The cluster is then lost, and restored from the folder.
    Restore("restore") => restore::play(None);
    /// ECDSA, BIP-340 and hybrid keys sign through crashes, refreshes, a slow holder and a cheater, until they are revoked.
    Suites("suites") => suites::play(None);
    /// An RSA key is imported, signs through the same faults, and is healed and reshared.
    Rsa("rsa") => suites::play_rsa(None);
    /// An RSA key is backed up, and restored into a cluster that crashes halfway.
    RsaRestore("rsa-restore") => restore::play_rsa();
    /// Injected fault: the disks of RSA signers acknowledge a sync before they flush.
    EarlyRsaSync("early-rsa-sync") => suites::play_rsa(Some(suites::Bug::EarlySync)), fails with USAGE_FIRST;
    /// Injected fault: the disks of multiparty signers acknowledge a sync before they flush.
    EarlySessionSync("early-session-sync") => suites::play(Some(suites::Bug::EarlySync)), fails with USAGE_FIRST;
    /// Injected fault: their entropy repeats.
    StuckSessionEntropy("stuck-session-entropy") => suites::play(Some(suites::Bug::StuckEntropy)), fails with NONCE_ONCE;
    /// Planted bug: a node forgets whom it has banned when it restarts.
    ForgetsBans("forgets-bans") => suites::play(Some(suites::Bug::ForgetsBans)), fails with suites::BANNED_SILENT;
    /// Planted bug: the revocation is reported although nobody committed it.
    LostRevocation("lost-revocation") => suites::play(Some(suites::Bug::LostRevocation)), fails with suites::REVOKED_SILENT;
    /// Holders and coordinators falsify envelopes and the PRF values of post-quantum versions.
    PostQuantum("post-quantum") => post_quantum::play(None);
    /// Planted bug: clients take the PRF value of one holder.
    TrustsOnePrf("trusts-one-prf") => post_quantum::play(Some(Bug::TrustsOnePrf)), fails with checks::DECRYPTS;
    /// Planted bug: clients give up when PRF values differ.
    NeverAsksEveryone("never-asks-everyone") => post_quantum::play(Some(Bug::NeverAsksEveryone)),
        fails with checks::LIAR_EXCLUDED;
    /// Planted bug: reply keys travel beside their replies.
    LeaksReplyKey("leaks-reply-key") => post_quantum::play(Some(Bug::LeaksReplyKey)), fails with "a reply key in a message";
    /// Planted bug: one node seals its shares, but not the PRF keys beside them.
    ExposesPrfKeys("exposes-prf-keys") => post_quantum::play(Some(Bug::ExposesPrfKeys)), fails with checks::PRF_SEALED;
    /// Leaders hand over before they stop, also while they lose power or a link.
    Transfer("transfer") => transfer::play();
    /// A key is imported while a holder crashes, after a holder has refused a share of another key.
    Import("import") => import::play(None);
    /// Planted bug: the importer puts the whole key into its request.
    LeaksWholeKey("leaks-whole-key") => import::play(Some(Bug::LeaksWholeKey)), fails with "an imported key in a message";
    /// Two of five holders give false RSA partial signatures.
    RsaCheaters("rsa-cheaters") => rsa_cheaters::play_signers();
    /// A dealer of an RSA key publishes a false offset, or sends false subshares.
    RsaDealer("rsa-dealer") => rsa_cheaters::play_dealer(None);
    /// Planted bug: holders acknowledge an RSA dealing without checking it.
    TrustsDealer("trusts-dealer") => rsa_cheaters::play_dealer(Some(Bug::TrustsDealer)), fails with checks::DEALING_REJECTED;
    /// Planted bug: a deletion is reported although nobody committed it.
    LostDeletion("lost-deletion") => deletion::play(Some(Bug::LostDeletion)), fails with checks::WITHDRAWN;
    /// Planted bug: a holder keeps the key slots of the shares that it erases.
    KeepsSlots("keeps-slots") => deletion::play(Some(Bug::KeepsSlots)), fails with "gives it with the key slots of today";
    /// Planted bug: the backup service reports too few dealings as complete.
    EarlyPromotion("early-promotion") => staging::play(Some(Bug::EarlyPromotion)), fails with checks::STAGED_UNUSED;
    /// Planted bug: the backup service reports a state that it has not written.
    StaleFolder("stale-folder") => restore::play(Some(Bug::StaleFolder)), fails with checks::RESTORED_WHOLE;
    /// An RSA key is generated while nodes crash, and no seed reaches a disk.
    RsaGeneration("rsa-generation") => rsa_generation::play();
    /// A strict cluster makes and refreshes a key, restarts a node, adds one through a snapshot, and excludes a voter.
    StrictStory("strict-story") => strict::play_story();
    /// An attacker who has the scalar of every identity tries each attack on a strict cluster. None may do harm.
    BrokenCurve("broken-curve") => strict::play_attacks(Strictness::Strict);
    /// The control: each of those attacks must do harm to a cluster that is not strict.
    BrokenCurveControl("broken-curve-control") => strict::play_attacks(Strictness::Off);
    /// The same attacker asks for a signature of a generated RSA key, in both kinds of cluster.
    BrokenCurveRsa("broken-curve-rsa") => strict::play_rsa();
    /// A cluster becomes strict while a node is down. That node follows, and so does a new one.
    StrictSwitch("strict-switch") => strict::play_switch();
    /// Seats move among seven nodes while newcomers crash, and a holder then tells every lie about envelopes.
    Seats("seats") => seats::play(None);
    /// Planted bug: a machine that has had a seat is enrolled again, so the cluster takes it for a new one.
    ForgetsSeats("forgets-seats") => seats::play(Some(Bug::ForgetsSeats)), fails with checks::ONE_SEAT;
    /// An ML-DSA key signs through the faults of `suites`, is healed, reaches its cap on attempts, and repeats a session.
    MlDsa("ml-dsa") => suites::play_ml_dsa(None);
    /// Injected fault: the disks of ML-DSA signers acknowledge a sync before they flush.
    EarlyMlDsaSync("early-ml-dsa-sync") => suites::play_ml_dsa(Some(suites::Bug::EarlySync)), fails with USAGE_FIRST;
    /// A 3-of-5 ML-DSA key is generated beside a liar, and its seats move among seven nodes while newcomers crash.
    MlDsaSeats("ml-dsa-seats") => ml_dsa::play_seats();
    /// A 3-of-5 ML-DSA key is restored into five or three nodes, which crash halfway.
    MlDsaRestore("ml-dsa-restore") => restore::play_ml_dsa();
}

impl Scenario {
    /// The one of a seed.
    #[must_use]
    pub fn of(seed: u64) -> Self {
        let number = usize::try_from(seed % PERIOD / SEEDS).unwrap_or(usize::MAX);
        SCENARIOS.get(number).copied().unwrap_or(Self::Story)
    }

    /// One of its seeds, by number. Numbers below 10^16 give distinct seeds.
    #[must_use]
    pub const fn seed(self, number: u64) -> u64 {
        number / SEEDS % (u64::MAX / PERIOD) * PERIOD + self as u64 * SEEDS + number % SEEDS
    }

    /// The one with a name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        SCENARIOS.into_iter().find(|scenario| scenario.name() == name)
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
