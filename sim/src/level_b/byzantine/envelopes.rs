//! Holders and coordinators that falsify the answers to envelopes.

use std::sync::Arc;

use symbolon_node::core::Collected;
use symbolon_protocol::id::{Digest, NodeId};
use symbolon_protocol::internal::envelope::{Recipient, Reply};

/// What a Byzantine node does with an envelope.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EnvelopeLie {
    /// As a holder, it gives a false PRF value. All Byzantine nodes give the same one.
    PrfValue,
    /// As a holder, it gives a proof that fails.
    Proof,
    /// As a coordinator, it changes the other holders' replies.
    Relayed,
    /// As a coordinator, it passes on one reply too few.
    Omit,
    /// As a coordinator, it presents a post-quantum version as a classical one.
    Strip,
}

/// Every lie.
pub(crate) const ENVELOPE_LIES: [EnvelopeLie; 5] =
    [EnvelopeLie::PrfValue, EnvelopeLie::Proof, EnvelopeLie::Relayed, EnvelopeLie::Omit, EnvelopeLie::Strip];

impl EnvelopeLie {
    /// Whether it works through an honest coordinator.
    pub(crate) const fn is_holders(self) -> bool {
        matches!(self, Self::PrfValue | Self::Proof)
    }

    /// Changes a holder's own reply. The recipient stands in for the holder's copy of the reply key.
    pub(crate) fn falsify_own(self, recipient: &Recipient, reply: &mut Reply) -> Option<()> {
        let (_, mut content) = recipient.unseal(reply)?;
        *match self {
            Self::PrfValue if reply.claims.iter().all(|claim| claim.prf_keys > 0) => {
                // Each request has one item, so its value is one of the last words.
                let first = content.len().checked_sub(32 * reply.claims.len())?;
                content.get_mut(first)?
            }
            Self::Proof => content.first_mut()?,
            Self::PrfValue | Self::Relayed | Self::Omit | Self::Strip => return None,
        } ^= 1;
        *reply = recipient.reseal(reply, &content)?;
        Some(())
    }

    /// Changes a coordinator's answer.
    pub(crate) fn falsify_answer(self, me: NodeId, Collected { results, replies }: &mut Collected) {
        let served = results.iter_mut().flatten().flatten();
        match self {
            Self::Relayed => {
                replies.iter_mut().filter(|reply| reply.node != me).for_each(|reply| reply.nonce.reverse());
            }
            Self::Omit => served.for_each(|served| _ = served.replies.pop()),
            Self::Strip => {
                for core in served.map(|served| Arc::make_mut(&mut served.core)) {
                    core.transcript = Digest::from_bytes([0; 32]);
                    core.verifying_shares.truncate(core.roster.len());
                }
                replies.iter_mut().flat_map(|reply| &mut reply.claims).for_each(|claim| claim.prf_keys = 0);
            }
            Self::PrfValue | Self::Proof => {}
        }
    }
}
