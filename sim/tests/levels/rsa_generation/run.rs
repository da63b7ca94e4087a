//! One attempt, in lockstep. The cheaters speak last in every round.

use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng as _;
use sha2::{Digest as _, Sha256};
use sim::rsa_seeds;
use symbolon_protocol::id::{Digest, Threshold};
use symbolon_protocol::internal::rsa_generation::{Fault, Generated, Next, Outgoing, Party, Round, Terms};

use super::auditor::{Auditor, check_keys};
use super::cheaters::{Attack, Cheaters};
use super::oracle::{BITS, Oracle};

const ATTEMPT: Digest = Digest::from_bytes([7; 32]);

/// The messages of a round, by sender and then by receiver. Those of a party that has stopped are empty.
#[derive(Clone)]
pub(super) struct Mail(pub(super) Vec<Vec<Vec<u8>>>);

impl Mail {
    pub(super) fn inbox(&self, to: usize) -> Vec<&[u8]> {
        self.0.iter().map(|sent| sent[to].as_slice()).collect()
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = (usize, usize)> + use<> {
        let parties = self.0.len();
        (0..parties).flat_map(move |from| (0..parties).map(move |to| (from, to)))
    }
}

/// How an attempt ends for the honest parties.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// All of them have a share, and so vote READY.
    Key,
    /// Some report this fault, and so never vote. The others wait, or vote in vain.
    Aborted(Fault),
}

pub(super) struct Run {
    pub(super) seed: u64,
    pub(super) outcome: Outcome,
    /// The results of the honest parties that finished.
    pub(super) keys: Vec<Generated>,
    /// What was delivered.
    pub(super) rounds: Vec<(Round, Mail)>,
    pub(super) cheaters: Cheaters,
    pub(super) oracle: Oracle,
}

fn entropy(seed: u64, party: usize) -> ChaCha20Rng {
    let hash = Sha256::new().chain_update(seed.to_be_bytes()).chain_update([party as u8]);
    ChaCha20Rng::from_seed(hash.finalize().into())
}

/// Plays until a party stops. The error names the invariant that broke.
pub(super) fn play(threshold: usize, seed: u64, attack: Attack) -> Result<Run, String> {
    let count = 2 * threshold - 1;
    let terms = |me| Terms::new(&ATTEMPT, BITS, Threshold::new(threshold, count).unwrap(), me).unwrap();
    let start = |me| Some(Party::start(terms(me), &mut entropy(seed, me)));
    let mut parties: Vec<Option<(Box<Party>, Outgoing)>> = (0..count).map(start).collect();
    let mut cheaters = Cheaters::new(attack, threshold, seed);
    let honest = Vec::from_iter((0..count).filter(|party| !cheaters.members.contains(party)));
    let mut oracle = Oracle::new(rsa_seeds::session(&ATTEMPT, BITS), threshold);
    let mut auditor = Auditor::default();
    let mut rounds = Vec::new();
    let mut keys = Vec::new();
    let mut faults = Vec::new();
    while let Some(round) = honest.iter().find_map(|me| Some(parties[*me].as_ref()?.0.round())) {
        let message = |party: &Option<(_, Outgoing)>, to| party.as_ref().map(|(_, sent)| sent.to(to).to_vec());
        let outbox = |party| Vec::from_iter((0..count).map(|to| message(party, to).unwrap_or_default()));
        let mut mail = Mail(parties.iter().map(outbox).collect());
        oracle.begin(round, &mail);
        for &me in honest.iter().filter(|me| parties[**me].is_some()) {
            auditor.check_message(&oracle, round, me, &mail.0[me][me])?;
        }
        if parties.iter().any(Option::is_none) {
            break;
        }
        cheaters.alter(&oracle, round, &mut mail);
        oracle.deliver(round, &mail.inbox(honest[0]));
        auditor.deliver(round, &mail, &honest);
        for (me, slot) in parties.iter_mut().enumerate() {
            match slot.take().unwrap().0.advance(&mail.inbox(me)) {
                Ok(Next::Round(party, outgoing)) => *slot = Some((party, outgoing)),
                Ok(Next::Done(key)) if honest.contains(&me) => keys.push(key),
                Err(fault) if honest.contains(&me) => faults.push(fault),
                Ok(Next::Done(_)) | Err(_) => {}
            }
        }
        rounds.push((round, mail));
    }
    check_keys(&oracle, &keys)?;
    faults.dedup();
    let outcome = match faults[..] {
        [] if keys.len() == honest.len() => Outcome::Key,
        [fault] => Outcome::Aborted(fault),
        _ => return Err(format!("the honest parties end with {} keys and the faults {faults:?}", keys.len())),
    };
    Ok(Run { seed, outcome, keys, rounds, cheaters, oracle })
}
