//! Proved activations. Whoever breaks the curve can forge every signature of a key certificate, so the client of a
//! strict cluster accepts one only if a majority of the voters vouches for a history that activated it
//! (`docs/spec/strict.md`, Key certificates).

use std::collections::HashSet;
use std::sync::Mutex;

use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::error::Refusal;
use symbolon_protocol::id::Digest;
use symbolon_protocol::internal::strict::{ActivationProof, ProofError, activation_leaf};

use super::replies::{bad, incomplete, newer, read};
use super::{PROVEN, Trust};
use crate::base::lock;

/// The hashes of the leaves that were proved lately.
#[derive(Debug, Default)]
pub(super) struct Activations(Mutex<Generations>);

/// When the newer set is full it replaces the older, so that no proof is forgotten before its reply is checked.
#[derive(Debug, Default)]
struct Generations {
    newer: HashSet<Digest>,
    older: HashSet<Digest>,
}

impl Activations {
    pub(super) fn has(&self, certificate: &KeyCertificate) -> bool {
        let leaf = activation_leaf(certificate).hash();
        let known = lock(&self.0);
        known.newer.contains(&leaf) || known.older.contains(&leaf)
    }

    fn extend(&self, leaves: impl Iterator<Item = Digest>) {
        let mut known = lock(&self.0);
        if known.newer.len() >= PROVEN {
            known.older = std::mem::take(&mut known.newer);
        }
        known.newer.extend(leaves);
    }
}

impl Trust {
    /// Verifies the proof beside a reply's certificates, before those are checked. Without one, only certificates that
    /// were proved earlier are accepted.
    pub(crate) fn take_activations(&self, proof: &[u8]) -> Result<(), Refusal> {
        if proof.is_empty() {
            return Ok(());
        }
        let proof: ActivationProof = read("proof of activations", proof)?;
        let followed = self.followed();
        let leaves = proof.verify(&followed).map_err(|error| match error {
            ProofError::Newer(version) => newer(version),
            ProofError::NoMajority => incomplete("shows certificates for which too few voters vouch".to_owned()),
            ProofError::History => bad("shows a certificate that is not in the history of the voters"),
        })?;
        self.activations.extend(leaves);
        Ok(())
    }
}
