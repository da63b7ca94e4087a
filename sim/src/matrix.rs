//! The matrix of promises: for each line of the threat model the check that carries it, and the proof that the check is awake: a
//! bug planted in its place, and how long it takes to be found. Where it takes all orders of events, a model finds it; where it
//! takes Raft, a scenario of level B; else a seed of level A.

use std::fmt::Write as _;
use std::thread;

use crate::bugs::Bug;
use crate::level_b;
use crate::level_b::scenario::Scenario;
use crate::models::{Searched, lease, voters};
use crate::sweep::first_failure;

/// Seeds of a planted scenario that are played until one fails.
const SCENARIO_SEEDS: u64 = 3;

/// Who attacks, and what still holds.
struct Promise {
    promise: &'static str,
    planted: Planted,
}

/// What takes the check away.
#[derive(Clone, Copy)]
enum Planted {
    /// In the nodes, clients or network of level A.
    Bug(Bug),
    /// In the network of level B.
    Scenario(Scenario),
    /// In a model.
    Model(fn() -> Searched),
}

const fn bug(promise: &'static str, bug: Bug) -> Promise {
    Promise { promise, planted: Planted::Bug(bug) }
}

const fn scenario(promise: &'static str, scenario: Scenario) -> Promise {
    Promise { promise, planted: Planted::Scenario(scenario) }
}

const fn model(promise: &'static str, search: fn() -> Searched) -> Promise {
    Promise { promise, planted: Planted::Model(search) }
}

const PROMISES: &[Promise] = &[
    bug("t-1 nodes, the same all the time: no key (coefficients)", Bug::SameCoefficient),
    bug("t-1 nodes, the same all the time: no key (channels)", Bug::SubshareToAll),
    bug("t-1 nodes in each epoch, others in each: no key (polynomials)", Bug::SamePolynomial),
    bug("t-1 nodes in each epoch, others in each: no key (erasure)", Bug::KeepCopy),
    bug("t-1 nodes: a signature needs fresh nonces of t", Bug::ReuseNonce),
    scenario("t-1 nodes: a signature needs fresh nonces of t (node core)", Scenario::StuckEntropy),
    bug("t-1 nodes: whatever is asked of a holder, its share is not the answer", Bug::ShareItself),
    bug("t-1 nodes: what was said to be erased is gone", Bug::EraseInWords),
    bug("t-1 nodes: polynomials and subshares are on no disk", Bug::SubshareOnDisk),
    bug("t-1 nodes: blame for what they send, never for an honest node (new keys)", Bug::BeginAgain),
    bug("t-1 nodes: blame for what they send, never for an honest node (moved shares)", Bug::DealAgain),
    bug("t-1 nodes: nothing is said before it is durable", Bug::SendBeforePersist),
    bug("t-1 nodes: nothing is said after a sync that failed", Bug::SyncForgiven),
    bug("t-1 nodes: the key stays usable by any t (erasure)", Bug::EraseAtCommit),
    bug("t-1 nodes: they keep nobody from signing", Bug::NobodyElse),
    bug("t-1 nodes: where all gave a share there is a signature, or one to blame", Bug::NobodyNamed),
    bug("t-1 nodes: whatever was begun comes to an end", Bug::WordForgotten),
    bug("Raft leader: no share ever reaches the log", Bug::ShareInLog),
    bug("Raft leader: makes no request, so no policy, no member and no key", Bug::AdministratorsKey),
    scenario("Raft leader: makes no checkpoint", Scenario::ForgedHeads),
    scenario("Raft leader: leads only when it was elected, and so rewrites nothing", Scenario::ForgedBallots),
    scenario("Raft leader: two histories are detected, and stop signing", Scenario::AnyHead),
    bug("Raft leader: one history, whatever clock a node has", Bug::OwnClock),
    bug("Raft leader: one history, whenever a node loses power", Bug::PositionFirst),
    bug("Raft leader: READY only for what runs by the node's own state", Bug::ReadyLate),
    bug("Raft leader: ACTIVATED only after the commit was applied", Bug::ActivatedEarly),
    bug("Raft leader: hides a revocation from nobody for longer than a lease", Bug::LeaseForever),
    model("Raft leader: hides a revocation from nobody who is fresh (quorums)", lease::small_majority),
    scenario("Raft leader: what is reported as gone is gone (clocks)", Scenario::SlowClocks),
    model("Raft leader: what is reported as gone is gone though the voters changed", voters::old_forgotten),
    bug("Raft leader: a head is signed only from what is durable", Bug::SignBeforeSync),
    bug("Raft leader: a head is signed only once the own log is applied", Bug::AnswerUnapplied),
    bug("Raft leader: an equivocating voter counts for nothing", Bug::LiarCounts),
    bug("coordinator: every share is decided by the holder's own state", Bug::StalePermit),
    bug("coordinator: a share leaves only while the right is still there", Bug::PermitOnce),
    bug("coordinator: no share of a key past its date", Bug::NoDates),
    bug("coordinator: no share without a durable record of it", Bug::ShareBeforeUsage),
    scenario("coordinator: no share without a durable record of it (node core)", Scenario::EarlySync),
    scenario("coordinator: no share without a durable record of it (its own share)", Scenario::EarlyOwnSync),
    bug("coordinator: shows no false public key, and changes nothing of what is signed", Bug::TrustingClient),
    bug("network: reads nothing", Bug::OpenLines),
    bug("network: forges nothing", Bug::AnySender),
    bug("client: gets what policy grants, nothing else", Bug::StolenKey),
    bug("client: one request for each request id", Bug::ForgetsRequests),
    bug("client: no more signatures than the rate limit allows", Bug::NoRate),
    bug("coordinator: no more signatures than the usage limit allows", Bug::NoUseLimit),
    bug("client: what it begins and leaves costs no node anything for long", Bug::NeverExpires),
    bug("stolen disk: shares are sealed", Bug::Unsealed),
    bug("stolen disk: no earlier image of it yields an erased share", Bug::KeepSlot),
    scenario("rolled-back disk: detected, takes no part", Scenario::NoMemory),
    scenario("coordinator: causes no ciphertext that cannot be decrypted", Scenario::TrustsReply),
    scenario("coordinator: passes no old version of a secret for the current one", Scenario::StaleSecret),
    scenario("coordinator: gets no honest holder blamed for a contribution", Scenario::StolenIdentity),
    scenario("coordinator: no contribution without a durable record of it", Scenario::EarlyDataSync),
    scenario("t-1 nodes: they keep nobody from encrypting and decrypting", Scenario::NoExclusion),
    scenario("t-1 nodes: a derived key or MAC is the same from any holders", Scenario::ForgetsVersion),
    scenario("t-1 nodes: they open no time lock early", Scenario::FastClocks),
    scenario("nodes: they see no plaintext, seed, partial or output", Scenario::PlaintextInContext),
    scenario("nodes: a coordinator sees no reply key", Scenario::LeaksReplyKey),
    scenario("t-1 nodes: false PRF values cause no undecryptable ciphertext", Scenario::TrustsOnePrf),
    scenario("t-1 nodes: false PRF values keep nobody from encrypting", Scenario::NeverAsksEveryone),
    scenario("f nodes: no machine has the PRF keys of two seats", Scenario::ForgetsSeats),
    scenario("stolen disk: PRF keys are sealed", Scenario::ExposesPrfKeys),
    scenario("Raft leader: no data opens after its withdrawal is enforced", Scenario::LongLeases),
    scenario("client: opens no altered ciphertext, and none under another context", Scenario::NoContext),
    scenario("client: the right to encrypt decrypts nothing", Scenario::WideGrant),
    scenario("client: the right to decrypt opens no secret", Scenario::SharedDomain),
    scenario("co-signer: no session message without a durable record of it", Scenario::EarlySessionSync),
    scenario("coordinator: no RSA partial without a durable record of it", Scenario::EarlyRsaSync),
    scenario("co-signer: no ML-DSA response without a durable record of it", Scenario::EarlyMlDsaSync),
    scenario("co-signer: every session has fresh nonces", Scenario::StuckSessionEntropy),
    scenario("co-signer: gets nothing after a failed check of ECDSA", Scenario::ForgetsBans),
    scenario("co-signer: gets nothing after a revocation is enforced", Scenario::LostRevocation),
    scenario("nodes: they never see an imported key", Scenario::LeaksWholeKey),
    scenario("dealer: no false RSA dealing is used", Scenario::TrustsDealer),
    scenario("client: a deleted key answers nobody", Scenario::LostDeletion),
    scenario("stolen disk: no earlier image yields a share of a deleted key", Scenario::KeepsSlots),
    scenario("backup: no data depends on a version without one", Scenario::EarlyPromotion),
    scenario("backup: all that was reported as written is restored", Scenario::StaleFolder),
];

/// A line of the matrix as it came out.
pub struct Row {
    /// Who attacks, and what still holds.
    pub promise: &'static str,
    /// What found the planted bug, or what should have.
    pub check: String,
    /// The planted bug.
    pub planted: String,
    /// How long that took; none where it was not found, or by something that is not meant to find it.
    pub found: Option<String>,
}

impl Promise {
    fn row(&self) -> Row {
        let promise = self.promise;
        match self.planted {
            Planted::Bug(bug) => {
                let report = first_failure(known_seed(bug).into_iter(), Some(bug))
                    .or_else(|| first_failure(1..=bug.within(), Some(bug)));
                let broken = report.and_then(|report| Some((report.options.seed, report.violation?.invariant)));
                let right = broken.filter(|(_, invariant)| bug.found_by().contains(invariant));
                Row {
                    promise,
                    check: broken.map_or_else(|| bug.found_by().join(", "), |(_, invariant)| invariant.to_owned()),
                    planted: bug.name().to_owned(),
                    found: right.map(|(seed, _)| format!("{seed} seeds")),
                }
            }
            Planted::Scenario(scenario) => {
                let expected = scenario.fails_with().unwrap_or("nothing is planted");
                let finds = |number: &u64| fails(scenario.seed(*number)).is_some_and(|why| why.contains(expected));
                Row {
                    promise,
                    check: format!("level B: {expected}"),
                    planted: scenario.name().to_owned(),
                    found: (0..SCENARIO_SEEDS).find(finds).map(|number| format!("{} seeds", number + 1)),
                }
            }
            Planted::Model(search) => {
                let Searched { model, planted, states, history, .. } = search();
                let found = history.map(|_| format!("{states} states"));
                Row { promise, check: model.to_owned(), planted, found }
            }
        }
    }
}

/// Where a rare bug was first found. It only saves the search, which still runs if the simulation has changed.
const fn known_seed(bug: Bug) -> Option<u64> {
    match bug {
        Bug::NobodyNamed => Some(133),
        Bug::LeaseForever => Some(117),
        _ => None,
    }
}

/// Runs a seed of level B and returns its failure. The seed gets a thread of its own, with the stack size of the main thread on
/// which it normally runs: the future of a scenario does not fit the 2 MiB default.
fn fails(seed: u64) -> Option<String> {
    let thread = thread::Builder::new().stack_size(8 << 20).spawn(move || level_b::run(seed));
    thread.ok()?.join().ok()?.err()
}

/// Plants every bug and looks for it.
#[must_use]
pub fn rows() -> Vec<Row> {
    PROMISES.iter().map(Promise::row).collect()
}

/// Bugs and scenarios that stand for no promise.
#[must_use]
pub fn idle() -> Vec<&'static str> {
    let stands = |planted: fn(&Planted) -> Option<&'static str>, name: &str| {
        PROMISES.iter().any(|promise| planted(&promise.planted) == Some(name))
    };
    let bug = |planted: &Planted| if let Planted::Bug(bug) = planted { Some(bug.name()) } else { None };
    let scenario = |planted: &Planted| if let Planted::Scenario(one) = planted { Some(one.name()) } else { None };
    let bugs = crate::bugs::BUGS.iter().map(|one| one.name()).filter(|name| !stands(bug, name));
    let scenarios = level_b::scenario::SCENARIOS.iter().filter(|one| one.fails_with().is_some());
    bugs.chain(scenarios.map(|one| one.name()).filter(|name| !stands(scenario, name))).collect()
}

/// The matrix for people.
#[must_use]
pub fn table(rows: &[Row]) -> String {
    let mut table = format!("{:<84} | {:<18} | {:<18} | found after\n", "promise", "check", "planted");
    for Row { promise, check, planted, found } in rows {
        let found = found.as_deref().unwrap_or("NOT FOUND BY THIS CHECK");
        // Writing to a string does not fail.
        let _ = writeln!(table, "{promise:<84} | {check:<18} | {planted:<18} | {found}");
    }
    table
}
