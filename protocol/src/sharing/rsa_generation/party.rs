//! One party's way through the rounds.
//!
//! [`Party::advance`] takes every party's message of a round, this party's own included, and consumes the state. So no
//! round can be computed twice.

use crypto_bigint::BoxedUint;
use rand_core::CryptoRngCore;

use super::biprimality::{self, TRIALS, TRIALS_PER_ROUND, Tested};
use super::candidates::{Candidates, Survivor};
use super::exponent::{self, Exponent};
use super::{BATCH, Fault, Generated, Terms};
use crate::base::id::Digest;
use crate::crypto::hash::hash32;
use crate::sharing::replicated::{Commitments, Contributions, Outgoing, split};

/// What the messages of a round are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Round {
    /// Commitments to the contributions to seeds.
    Commit,
    /// The contributions, in private.
    Reveal,
    /// Parts of N, for a batch.
    Product,
    /// Parts of c.
    Check,
    /// Pieces of the coin.
    Coin,
    /// Pieces of σ.
    Sigma,
    /// Pieces of τ.
    Tau,
    /// Powers of the filter.
    Filter,
    /// Powers of the biprimality test.
    Trial,
    /// Pieces of p+q modulo e.
    Residues,
    /// Commitments to the pieces of d.
    Exponent,
    /// The hash of all public messages so far.
    Echo,
}

impl Round {
    /// Whether an echo follows, because nothing else shows that a party told everybody the same.
    const fn is_echoed(self) -> bool {
        match self {
            Self::Commit | Self::Product | Self::Check | Self::Filter => true,
            Self::Coin | Self::Sigma | Self::Tau | Self::Trial | Self::Residues | Self::Exponent => false,
            Self::Reveal | Self::Echo => false,
        }
    }
}

/// What follows a round.
pub enum Next {
    /// The party sends these messages, and waits for those of the others.
    Round(Box<Party>, Outgoing),
    /// The attempt has succeeded, and the seeds are erased.
    Done(Generated),
}

/// One party in one attempt. Dropping it wipes its secrets.
pub struct Party {
    stage: Stage,
    transcript: Digest,
    /// The messages of the stage's round, while they wait for the echo.
    unconfirmed: Option<Vec<Vec<u8>>>,
}

enum Stage {
    Commit(Terms, Contributions),
    Reveal(Terms, Commitments),
    /// The search in the batch that begins at a candidate.
    Search(Candidates, u64, Search),
    /// The work on the candidate that passed the filter.
    Found(Candidates, Found),
}

enum Search {
    Product,
    Check(Vec<Survivor>),
    Coin(Vec<Survivor>, Vec<BoxedUint>),
    Sigma(Challenged),
    Tau(Challenged),
    Filter(Vec<Tested>),
}

struct Challenged {
    survivors: Vec<Survivor>,
    /// c, for each survivor.
    checks: Vec<BoxedUint>,
    /// ρ.
    challenge: BoxedUint,
}

enum Found {
    /// The round of trials that begins with this one.
    Trial(Tested, u32),
    Residues(Tested),
    Exponent(Exponent),
}

/// A stage's successor and its messages, or the result.
enum Transition {
    To(Stage, Outgoing),
    Done(Generated),
}

impl Party {
    /// Draws this party's contributions to the seeds, and returns the messages of the first round.
    pub fn start(terms: Terms, rng: &mut impl CryptoRngCore) -> (Box<Self>, Outgoing) {
        let contributions = Contributions::draw(&terms.layout, rng);
        let message = contributions.commit(&terms.layout, &terms.session);
        let party = Self { transcript: terms.session, stage: Stage::Commit(terms, contributions), unconfirmed: None };
        (Box::new(party), Outgoing::Broadcast(message))
    }

    /// The round whose messages the party waits for.
    #[must_use]
    pub const fn round(&self) -> Round {
        match &self.stage {
            _ if self.unconfirmed.is_some() => Round::Echo,
            Stage::Commit(..) => Round::Commit,
            Stage::Reveal(..) => Round::Reveal,
            Stage::Search(.., Search::Product) => Round::Product,
            Stage::Search(.., Search::Check(_)) => Round::Check,
            Stage::Search(.., Search::Coin(..)) => Round::Coin,
            Stage::Search(.., Search::Sigma(_)) => Round::Sigma,
            Stage::Search(.., Search::Tau(_)) => Round::Tau,
            Stage::Search(.., Search::Filter(_)) => Round::Filter,
            Stage::Found(_, Found::Trial(..)) => Round::Trial,
            Stage::Found(_, Found::Residues(_)) => Round::Residues,
            Stage::Found(_, Found::Exponent(_)) => Round::Exponent,
        }
    }

    /// The number of candidates that were discarded, or `None` once one has passed the filter.
    #[must_use]
    pub const fn candidates(&self) -> Option<u64> {
        match self.stage {
            Stage::Commit(..) | Stage::Reveal(..) => Some(0),
            Stage::Search(_, first, _) => Some(first),
            Stage::Found(..) => None,
        }
    }

    /// Finishes the round. `messages` has what each party sent to this one, in the order of the parties.
    ///
    /// # Errors
    /// The [`Fault`] that aborts the attempt. The party's secrets are wiped.
    pub fn advance(mut self: Box<Self>, messages: &[&[u8]]) -> Result<Next, Fault> {
        let round = self.round();
        if messages.len() != usize::from(self.stage.terms().layout.parties) {
            return Err(Fault::Malformed(self.stage.terms().layout.me));
        }
        if let Some(confirmed) = self.unconfirmed.take() {
            let own = self.transcript.as_bytes();
            for (party, message) in (0..).zip(messages) {
                if split(party, message, 1, own.len())?.any(|echo| echo != own) {
                    return Err(Fault::EchoDiffers);
                }
            }
            return self.compute(&Vec::from_iter(confirmed.iter().map(Vec::as_slice)));
        }
        if round != Round::Reveal {
            let parts = [&[self.transcript.as_bytes().as_slice()], messages].concat();
            self.transcript = Digest::from_bytes(*hash32("symbolon/rsa-generation/transcript/v1", &parts));
        }
        if !round.is_echoed() {
            return self.compute(messages);
        }
        self.unconfirmed = Some(messages.iter().map(|message| message.to_vec()).collect());
        let echo = Outgoing::Broadcast(self.transcript.as_bytes().to_vec());
        Ok(Next::Round(self, echo))
    }

    fn compute(self, messages: &[&[u8]]) -> Result<Next, Fault> {
        let Self { stage, transcript, .. } = self;
        let transition = match stage {
            Stage::Commit(terms, contributions) => {
                let commitments = Commitments::parse(&terms.layout, messages)?;
                let reveals = (0..terms.layout.parties).map(|to| contributions.reveal(&terms.layout, to)).collect();
                Transition::To(Stage::Reveal(terms, commitments), Outgoing::Private(reveals))
            }
            Stage::Reveal(terms, commitments) => {
                let seeds = commitments.agree(&terms.layout, &terms.session, messages)?;
                begin_batch(Candidates::new(terms, seeds), 0)?
            }
            Stage::Search(candidates, first, search) => search.next(candidates, first, messages)?,
            Stage::Found(candidates, found) => found.next(candidates, messages, transcript)?,
        };
        Ok(match transition {
            Transition::To(stage, sent) => Next::Round(Box::new(Self { stage, transcript, unconfirmed: None }), sent),
            Transition::Done(generated) => Next::Done(generated),
        })
    }
}

impl_fmt!(Debug for Party, |this| "Party in round {:?}", this.round());

impl Stage {
    const fn terms(&self) -> &Terms {
        match self {
            Self::Commit(terms, _) | Self::Reveal(terms, _) => terms,
            Self::Search(candidates, ..) | Self::Found(candidates, _) => &candidates.terms,
        }
    }
}

fn begin_batch(candidates: Candidates, first: u64) -> Result<Transition, Fault> {
    if first >= candidates.terms.most_candidates() {
        return Err(Fault::OutOfCandidates);
    }
    let message = candidates.modulus_parts(first);
    Ok(Transition::To(Stage::Search(candidates, first, Search::Product), Outgoing::Broadcast(message)))
}

fn begin_trials(candidates: Candidates, tested: Tested, first_trial: u32) -> Result<Transition, Fault> {
    let message = tested.trial_powers(&candidates, first_trial)?;
    Ok(Transition::To(Stage::Found(candidates, Found::Trial(tested, first_trial)), Outgoing::Broadcast(message)))
}

impl Search {
    fn next(self, candidates: Candidates, first: u64, messages: &[&[u8]]) -> Result<Transition, Fault> {
        let (message, next) = match self {
            Self::Product => match candidates.survivors(first, messages)? {
                survivors if survivors.is_empty() => return begin_batch(candidates, first + BATCH),
                survivors => (candidates.check_parts(&survivors), Self::Check(survivors)),
            },
            Self::Check(survivors) => {
                let checks = candidates.checks(&survivors, messages)?;
                (candidates.coin(first), Self::Coin(survivors, checks))
            }
            Self::Coin(survivors, checks) => {
                let challenge = candidates.challenge(messages)?;
                let message = candidates.sigma_pieces(&survivors, &challenge);
                (message, Self::Sigma(Challenged { survivors, checks, challenge }))
            }
            Self::Sigma(challenged) => (candidates.tau_pieces(&challenged.survivors, messages)?, Self::Tau(challenged)),
            Self::Tau(Challenged { survivors, checks, challenge }) => {
                let products = candidates.verify(survivors, &checks, &challenge, messages)?;
                let batch = products.iter().map(Tested::new).collect::<Result<Vec<_>, _>>()?;
                let powers = batch.iter().map(|tested| tested.filter_power(&candidates));
                (powers.collect::<Result<Vec<_>, _>>()?.concat(), Self::Filter(batch))
            }
            Self::Filter(batch) => {
                return match biprimality::first_to_pass(&candidates.terms, batch, messages)? {
                    Some(tested) => begin_trials(candidates, tested, 1),
                    None => begin_batch(candidates, first + BATCH),
                };
            }
        };
        Ok(Transition::To(Stage::Search(candidates, first, next), Outgoing::Broadcast(message)))
    }
}

impl Found {
    fn next(self, candidates: Candidates, messages: &[&[u8]], transcript: Digest) -> Result<Transition, Fault> {
        let terms = &candidates.terms;
        let (message, next) = match self {
            Self::Trial(tested, first_trial) => {
                tested.check_trials(terms, messages)?;
                if first_trial + TRIALS_PER_ROUND <= TRIALS {
                    return begin_trials(candidates, tested, first_trial + TRIALS_PER_ROUND);
                }
                (exponent::residues(&tested.factor_sum(&candidates)), Self::Residues(tested))
            }
            Self::Residues(tested) => {
                let factor_sum = tested.factor_sum(&candidates);
                let exponent = Exponent::derive(terms, tested.modulus, &factor_sum, messages)?;
                (exponent.commit(terms)?, Self::Exponent(exponent))
            }
            Self::Exponent(exponent) => return exponent.convert(terms, messages, transcript).map(Transition::Done),
        };
        Ok(Transition::To(Stage::Found(candidates, next), Outgoing::Broadcast(message)))
    }
}
