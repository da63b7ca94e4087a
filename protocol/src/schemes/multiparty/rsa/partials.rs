//! The partial signatures that a coordinator collects for one request. They do not depend on the set of signers, so
//! each is kept, and any t true ones give the signature (`docs/spec/rsa.md`, "False partial signatures").

use std::collections::BTreeMap;
use std::sync::Arc;

use super::RsaJob;
use crate::base::id::NodeId;
use crate::base::wire::Bytes;
use crate::crypto::rsa::RsaError;
use crate::schemes::multiparty::Signers;
use crate::schemes::multiparty::selection::subsets;

/// The first contribution of each signer.
#[derive(Clone)]
pub struct Partials {
    job: Arc<RsaJob>,
    received: BTreeMap<NodeId, Bytes>,
}

/// Verified signatures, with the holders whose partial signatures produced or contradict them.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Combined {
    /// One signature for each message.
    pub signatures: Vec<Bytes>,
    /// The t holders whose partial signatures were combined.
    pub signers: Signers,
    /// The holders whose partial signatures contradict those of `signers`. They are invalid, unless two of the signers
    /// collude.
    pub inconsistent: Vec<NodeId>,
}

impl Partials {
    /// An empty collection for a request.
    #[must_use]
    pub fn new(job: RsaJob) -> Self {
        Self { job: Arc::new(job), received: BTreeMap::new() }
    }

    /// Whether a holder has contributed.
    #[must_use]
    pub fn has(&self, node: NodeId) -> bool {
        self.received.contains_key(&node)
    }

    /// Stores a holder's first contribution, and returns the signer sets that it completes. No set is returned twice.
    pub fn add(&mut self, node: NodeId, contribution: Bytes) -> Vec<Signers> {
        if self.has(node) {
            return Vec::new();
        }
        self.received.insert(node, contribution);
        let mut sets = subsets(&Vec::from_iter(self.received.keys().copied()), self.job.threshold.get());
        sets.retain(|set| set.contains(&node));
        sets
    }

    /// The signatures of one set. Every other contribution is then tried in the place of the first signer's.
    ///
    /// # Errors
    /// As [`RsaJob::combine`].
    pub fn combine(&self, signers: Signers) -> Result<Combined, RsaError> {
        let signatures = self.signatures(signers.iter())?;
        let is_inconsistent =
            |node: &&NodeId| !signers.contains(node) && self.signatures(signers.iter().skip(1).chain([*node])).is_err();
        let inconsistent = self.received.keys().filter(is_inconsistent).copied().collect();
        Ok(Combined { signatures, signers, inconsistent })
    }

    fn signatures<'a>(&self, signers: impl Iterator<Item = &'a NodeId>) -> Result<Vec<Bytes>, RsaError> {
        let contributions = signers.filter_map(|node| Some((*node, self.received.get(node)?.clone())));
        self.job.combine(&Vec::from_iter(contributions))
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests {
    use std::collections::BTreeSet;

    use super::super::tests::{MESSAGE, contributions, request};
    use super::*;
    use crate::base::wire::{decode, encode};
    use crate::model::payload;
    use crate::model::suite::spec::Multiparty;
    use crate::schemes::multiparty::{Choice, Selection, Status};
    use crate::sharing::rsa::tests::Shared;
    use crate::testing::node;

    /// Every holder's true contribution to a request with two messages.
    struct Holders {
        shared: Shared,
        empty: Partials,
        honest: BTreeMap<NodeId, Bytes>,
    }

    impl Holders {
        fn new(threshold: usize, count: u16) -> Self {
            let roster = Vec::from_iter(1..=count);
            let shared = Shared::import(0, &roster, threshold);
            let messages = [Bytes(b"first".to_vec()), Bytes(MESSAGE.to_vec())];
            let job = RsaJob::new(&shared.core, &request("pkcs1-sha256", payload::RAW, 1), &messages).unwrap();
            let honest = contributions(&job, &shared, &roster).into_iter().collect();
            Self { shared, empty: Partials::new(job), honest }
        }

        /// It is false only for the last message.
        fn lie(&self, node: NodeId) -> Bytes {
            let mut partials: Vec<Bytes> = decode(&self.honest[&node].0).unwrap();
            partials[1].0[255] ^= 1;
            Bytes(encode(&partials))
        }

        /// Signs as a coordinator does. Returns the result, and the holders that were asked.
        fn sign(&self, cheaters: &[NodeId]) -> (Option<Combined>, BTreeSet<NodeId>) {
            let roster = &self.shared.core.roster;
            let selection = Selection::new(Arc::new(self.shared.core.clone()), BTreeSet::new());
            let mut selection = selection.using(Multiparty::Rsa, roster.clone());
            roster.iter().for_each(|node| selection.probed(*node, Status::default()));
            let mut partials = self.empty.clone();
            let mut asked = BTreeSet::new();
            while let Choice::Sign(set) = selection.choose() {
                let missing = Vec::from_iter(set.into_iter().filter(|node| !partials.has(*node)));
                assert!(!missing.is_empty(), "an attempt asks nobody");
                for node in missing {
                    asked.insert(node);
                    selection.contributed(node);
                    let answer = if cheaters.contains(&node) { self.lie(node) } else { self.honest[&node].clone() };
                    let combined = partials.add(node, answer).into_iter().find_map(|set| partials.combine(set).ok());
                    if combined.is_some() {
                        return (combined, asked);
                    }
                }
            }
            (None, asked)
        }
    }

    #[test]
    fn any_t_honest_holders_sign_and_every_cheater_that_was_asked_is_named() {
        let holders = Holders::new(4, 7);
        let key = holders.shared.core.verifying_key().unwrap();
        for cheaters in (0..=3).flat_map(|count| subsets(&holders.shared.core.roster, count)) {
            let (combined, asked) = holders.sign(&cheaters);
            let Combined { signatures, signers, inconsistent } = combined.unwrap();
            assert!(key.verifies(MESSAGE, &signatures[1].0));
            assert!(!signers.iter().any(|signer| cheaters.contains(signer)));
            assert_eq!(inconsistent, Vec::from_iter(cheaters.iter().copied().filter(|node| asked.contains(node))));
        }
    }

    #[test]
    fn fewer_than_t_honest_holders_give_no_signature() {
        let (combined, asked) = Holders::new(3, 4).sign(&[node(1), node(3)]);
        assert_eq!(combined, None);
        assert_eq!(asked.len(), 4);
    }

    #[test]
    fn a_holder_contributes_once_and_a_spare_true_contribution_is_not_named() {
        let holders = Holders::new(2, 4);
        let mut partials = holders.empty.clone();
        let mut add = |number, contribution: &Bytes| partials.add(node(number), contribution.clone()).len();
        assert_eq!(add(3, &Bytes(Vec::new())), 0);
        assert_eq!(add(3, &holders.honest[&node(3)]), 0);
        assert_eq!([1, 2, 4].map(|number| add(number, &holders.honest[&node(number)])), [1, 2, 3]);
        assert_eq!(partials.combine(vec![node(2), node(4)]).unwrap().inconsistent, [node(3)]);
    }
}
