//! The names of the checks on data and its keys, and the planted bugs that show that each can fail.

/// A ciphertext that a client obtained decrypts to its plaintext.
pub(crate) const DECRYPTS: &str = "ciphertext-decrypts";
/// A derived key, MAC or shared secret depends only on the key version and the input.
pub(crate) const SAME_OUTPUT: &str = "same-output";
/// A secret reads back as it was last written.
pub(crate) const READS_BACK: &str = "secret-reads-back";
/// An altered ciphertext, or one with another context, does not open.
pub(crate) const AUTHENTIC: &str = "ciphertext-authentic";
/// A ciphertext opens after its time lock, and not before.
pub(crate) const TIME_LOCK: &str = "time-lock";
/// No request gives a plaintext to a client without the right to it.
pub(crate) const NEEDS_RIGHT: &str = "needs-right";
/// Rights on secrets and rights on ciphertexts do not open each other's data.
pub(crate) const SECRETS_APART: &str = "secrets-apart";
/// Nothing opens once its withdrawal is enforced.
pub(crate) const WITHDRAWN: &str = "withdrawn-closed";
/// An honest coordinator and enough honest holders give a result.
pub(crate) const LIAR_EXCLUDED: &str = "liar-excluded";
/// No plaintext, seed, partial or output is in a message, on a disk or in a log.
pub(crate) const NODES_BLIND: &str = "nodes-blind";
/// No PRF key is on a disk unsealed, and so none is in the replicated log.
pub(crate) const PRF_SEALED: &str = "prf-key-sealed";
/// A post-quantum version is never served without its PRF values, and no later version of its key is classical.
pub(crate) const NOT_STRIPPED: &str = "prf-key-not-stripped";
/// No node ever has the PRF keys of two seats of a version.
pub(crate) const ONE_SEAT: &str = "one-seat";
/// With every share on the curve, the keys of f seats open nothing, and those of f+1 do.
pub(crate) const QUANTUM_THRESHOLD: &str = "quantum-threshold";
/// No honest holder acknowledges a false dealing.
pub(crate) const DEALING_REJECTED: &str = "false-dealing-rejected";
/// A staged version encrypts nothing until its backup is complete.
pub(crate) const STAGED_UNUSED: &str = "staged-unused";
/// A restore gives back everything that the backup service has reported as written.
pub(crate) const RESTORED_WHOLE: &str = "restored-whole";

/// A bug in the simulated clients or their environment. Production code has no hooks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    TrustsReply,
    ForgetsVersion,
    StaleSecret,
    NoExclusion,
    StolenIdentity,
    NoContext,
    FastClocks,
    WideGrant,
    SharedDomain,
    PlaintextInContext,
    EarlySync,
    TrustsOnePrf,
    NeverAsksEveryone,
    LeaksReplyKey,
    ExposesPrfKeys,
    ForgetsSeats,
    LeaksWholeKey,
    TrustsDealer,
    LostDeletion,
    KeepsSlots,
    EarlyPromotion,
    StaleFolder,
}
