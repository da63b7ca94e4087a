//! ECDSA from state version 3: the set-up and the signing of `symbolon-dkls`, as rounds (`docs/spec/ecdsa.md`).

use sha2::{Digest as _, Sha256};
pub use symbolon_dkls::Setup as PairSetup;
use symbolon_dkls::{Abort, Curve, Offer, Progress, Share, Signing};

use super::Signer;
use super::rounds::{Messages, Seat, Step, aborted};
use crate::base::collect::CollectMap as _;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::NodeId;
use crate::base::wire::{Bytes, Wire as _, joined};
use crate::model::payload;
use crate::model::suite::VerifyingKey;
use crate::model::suite::spec::EcdsaCurve;

/// The most messages in one DKLs23 request. Each costs 82 kB of the 512 KiB that a signer may send to another.
pub const MESSAGES_PER_REQUEST: usize = 6;
/// The number of signatures of one holder after which a P-256 key version should be rotated. The masks that hide a
/// share from a co-signer are biased by 2^-32, which by a rough estimate reveals some bits of the key after 2^30
/// signatures. A co-signer can pool what it sees of up to 14 other holders, and across refreshes.
pub const P256_SIGNATURES_PER_VERSION: u64 = 1 << 26;

/// Begins the pairwise set-up of two nodes: they exchange offers, and then confirm that they derived the same set-up.
///
/// # Errors
/// There are not exactly two parties, or the operating system supplies no randomness.
pub fn set_up_pair(seat: Seat, curve: EcdsaCurve) -> Result<Step<PairSetup>, Refusal> {
    let [peer] = *Vec::from_iter(seat.others()) else { return Err(aborted("a set-up is for two nodes")) };
    let (offer, message) =
        Offer::new(curve.into(), seat.execution.as_bytes(), seat.me.get(), peer.get()).map_err(refusal)?;
    Ok(Step::send([(peer, Bytes(message))].into(), move |mut received, _| {
        let setup = offer.complete(&received.remove(&peer).unwrap_or_default().0).map_err(refusal)?;
        Ok(Step::send(seat.to_all(&setup.id()), move |received, _| {
            let is_same = seat.gather(setup.id(), &received)?.values().all(|id| *id == setup.id());
            is_same.then_some(Step::Done(setup)).ok_or_else(|| aborted(format_args!("node {peer} has another set-up")))
        }))
    }))
}

pub(super) fn start(
    seat: &Seat,
    signer: &Signer,
    curve: EcdsaCurve,
    key: &VerifyingKey,
    payload_type: &str,
    messages: &[Bytes],
) -> Result<Step<Vec<Bytes>>, Refusal> {
    let digest = |Bytes(message): &Bytes| match payload_type {
        payload::DIGEST => message.as_slice().try_into().ok(),
        _ => Some(Sha256::digest(message).into()),
    };
    let digests: Vec<[u8; 32]> = (messages.iter().map(digest).collect::<Option<_>>())
        .ok_or_else(|| Refusal::new(ErrorCode::InvalidArgument, "a digest has 32 bytes"))?;
    let setups = seat.others().map(|node| Some((node.get(), signer.pairs.get(&node)?.clone()))).collect::<Option<_>>();
    let setups = setups.ok_or_else(|| aborted("a pairwise set-up is missing"))?;
    let share = Share {
        curve: curve.into(),
        public_key: key.as_bytes(),
        label: &joined!(signer.core.key, signer.core.version, signer.core.epoch),
        holder: seat.me.get(),
        secret: signer.share.expose(),
    };
    let (signing, first) = Signing::start(&share, setups, seat.execution.as_bytes(), &digests).map_err(refusal)?;
    Ok(Step::send(by_node(first), move |received, _| advance(signing, received)))
}

fn advance(signing: Signing, received: Messages) -> Result<Step<Vec<Bytes>>, Refusal> {
    let received = received.into_iter().map(|(from, message)| (from.get(), message.0)).collect_map();
    Ok(match signing.advance(&received).map_err(refusal)? {
        Progress::Round(next, messages) => Step::withhold(&by_node(messages), |received, _| advance(next, received)),
        Progress::Signed(signatures) => Step::Done(signatures.iter().map(|one| Bytes(one.to_vec())).collect()),
    })
}

fn by_node(messages: symbolon_dkls::Messages) -> Messages {
    messages.into_iter().filter_map(|(to, message)| Some((NodeId::new(to)?, Bytes(message)))).collect_map()
}

fn refusal(abort: Abort) -> Refusal {
    match abort {
        Abort::Local(why) => Refusal::new(ErrorCode::Internal, why),
        Abort::Rejected(..) | Abort::Cheated(..) | Abort::Burnt(_) => aborted(abort),
    }
}

impl From<EcdsaCurve> for Curve {
    fn from(curve: EcdsaCurve) -> Self {
        match curve {
            EcdsaCurve::P256 => Self::P256,
            EcdsaCurve::Secp256k1 => Self::Secp256k1,
        }
    }
}
