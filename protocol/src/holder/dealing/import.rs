//! A holder's part in an import: it offers a one-time key, verifies the share that is sealed to it, and votes.

use std::collections::BTreeMap;

use rand_core::CryptoRngCore;
use zeroize::Zeroizing;

use super::attempt::own_votes;
use super::{Effect, Host};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{KeyId, KeyVersion};
use crate::base::identity::{Identity, PublicKey, Signature};
use crate::base::step::Step;
use crate::base::table::StoreFault;
use crate::base::wire::{Wire as _, joined};
use crate::command::entry::Payload;
use crate::format::v1::certificate::CertificateCore;
use crate::sharing::escrow::envelope::{OpeningKey, SealingKey};
use crate::sharing::generate::{self, Ceremony, ShareSecret, VoteRefused};
use crate::sharing::import::Delivery;
use crate::state::keys::import::{self, ImportRecord};
use crate::state::{Stop, refuse, split_stop};

const OFFER: &str = "symbolon/import/offer/v1";

/// A holder's signed statement of the import that it takes part in, and of the key to seal its share to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offer {
    /// The attempt that imports the key.
    pub ceremony: Ceremony,
    /// Who imports which key.
    pub record: ImportRecord,
    /// The public half of the one-time key.
    pub key: SealingKey,
    signature: Signature,
}
crate::wire_struct!(Offer { ceremony, record, key, signature });

impl Offer {
    /// Signs an offer as the holder with this identity.
    #[must_use]
    pub fn new(ceremony: Ceremony, record: ImportRecord, key: SealingKey, holder: &Identity) -> Self {
        let signature = holder.sign_tagged(OFFER, &ceremony.cluster, &joined!(ceremony, record, key));
        Self { ceremony, record, key, signature }
    }

    /// Whether the holder with this identity signed the offer.
    #[must_use]
    pub fn is_signed_by(&self, holder: &PublicKey) -> bool {
        let Self { ceremony, record, key, signature } = self;
        holder.verifies_tagged(OFFER, &ceremony.cluster, &joined!(ceremony, record, key), signature)
    }
}

/// A key version, and the client that asks about its import.
#[derive(Debug, Clone, Copy)]
pub struct Asked {
    /// The key.
    pub key: KeyId,
    /// The version that is being imported.
    pub version: KeyVersion,
    /// The client's identity.
    pub client: PublicKey,
}

/// An imported share that the holder has verified.
#[derive(Debug)]
pub struct Received {
    ceremony: Ceremony,
    /// The certificate core to which the share belongs.
    pub core: CertificateCore,
    /// The share, unless the host has stored it already. A stored share is never replaced, because the node may have
    /// voted for it.
    pub share: Option<ShareSecret>,
}

/// A holder's one-time keys for imports. They exist only in memory: after a restart the importer asks for a new one.
#[derive(Debug, Default)]
pub struct OneTimeKeys(BTreeMap<(KeyId, KeyVersion), OpeningKey>);

impl OneTimeKeys {
    /// Returns this node's offer for a pending import, creating its one-time key if needed.
    ///
    /// # Errors
    /// The inner error is the refusal. The outer is a [`StoreFault`] when the store cannot be read.
    pub fn offer(
        &mut self,
        host: &impl Host,
        asked: Asked,
        rng: &mut impl CryptoRngCore,
    ) -> Result<Result<Offer, Refusal>, StoreFault> {
        let is_pending = |key: &KeyId, version| matches!(import::pending(&host.state(), key, version), Ok(Some(_)));
        self.0.retain(|(key, version), _| is_pending(key, *version));
        split_stop(admit(host, asked).map(|(ceremony, record)| {
            let key = self.0.entry((ceremony.key, ceremony.version)).or_insert_with(|| {
                let mut seed = Zeroizing::new([0; 32]);
                rng.fill_bytes(seed.as_mut_slice());
                OpeningKey::from_seed(&seed)
            });
            Offer::new(ceremony, record, key.public(), host.identity())
        }))
    }

    /// Opens and verifies a share, and wipes the one-time key. The host stages the share, and then
    /// [votes](Received::vote).
    ///
    /// # Errors
    /// As [`OneTimeKeys::offer`].
    pub fn receive(
        &mut self,
        host: &impl Host,
        asked: Asked,
        delivery: &Delivery,
    ) -> Result<Result<Received, Refusal>, StoreFault> {
        split_stop(admit(host, asked).and_then(|(ceremony, _)| {
            let invalid = |what: &str| Refusal::new(ErrorCode::InvalidArgument, format!("the imported share {what}"));
            let key = self.0.remove(&(ceremony.key, ceremony.version));
            let core = delivery.core(&ceremony).ok_or_else(|| invalid("has invalid commitments"))?;
            import::check_vote(&host.state(), &ceremony, &core)?;
            let own = own_votes(host, &ceremony)?;
            own.may_vote_ready(&core.digest()).map_err(not_voted)?;
            if own.participation.is_some() {
                return Ok(Received { ceremony, core, share: None });
            }
            let Some(key) = key else {
                return refuse(ErrorCode::EpochChanged, "this node has no one-time key for the import: ask for one");
            };
            let share = delivery.open(&ceremony, &core, host.me(), &key);
            let share = share.ok_or_else(|| invalid("does not open, or does not match its commitments"))?;
            Ok(Received { ceremony, core, share: Some(share) })
        }))
    }
}

impl Received {
    /// Votes READY for the share as it is stored.
    ///
    /// # Errors
    /// As [`OneTimeKeys::offer`].
    pub fn vote(
        &self,
        host: &impl Host,
        rng: &mut impl CryptoRngCore,
    ) -> Result<Result<Step<Effect>, Refusal>, StoreFault> {
        let own = own_votes(host, &self.ceremony)?;
        let awaited = |effect| match effect {
            generate::Effect::Propose(vote) => Effect::Propose(Payload::Generate(vote)),
            other => other.into(),
        };
        Ok(host.share(&self.core).and_then(|share| {
            let step = generate::ready_vote(host.me(), &self.core, &share, own, host.identity(), rng);
            Ok(step.map_err(not_voted)?.map(awaited))
        }))
    }
}

fn not_voted(why: VoteRefused) -> Refusal {
    Refusal::new(ErrorCode::WrongState, why.to_string())
}

/// Returns the import, provided that it is pending, this node is in its roster, and the asking client began it.
fn admit(host: &impl Host, asked: Asked) -> Result<(Ceremony, ImportRecord), Stop> {
    let Asked { key, version, client } = asked;
    let state = host.state();
    let record = import::begun_by(&state, &client, Some(key), version)?;
    import::check_enabled(&state)?;
    match import::pending(&state, &key, version)? {
        Some(ceremony) if ceremony.roster.contains(&host.me()) => Ok((ceremony, record)),
        Some(_) => refuse(ErrorCode::WrongState, "this node is not in the roster of the import"),
        None => refuse(ErrorCode::WrongState, "the import is no longer waiting for shares"),
    }
}
