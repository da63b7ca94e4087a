//! The three rounds of signing. Each message has one part for each digest, and the digests are fixed before round 1.

use std::collections::BTreeMap;
use std::sync::Arc;

use dkls23_core::protocols::derivation::DerivData;
use dkls23_core::protocols::signing::{
    Broadcast3to4, KeepPhase1to2, KeepPhase2to3, SignData, TransmitPhase1to2, TransmitPhase2to3, UniqueKeep1to2,
    UniqueKeep2to3,
};
use dkls23_core::protocols::{Parameters, PartiesMessage, Party, PartyIndex};
use dkls23_core::utilities::zero_shares::{SeedPair, ZeroShare};
use p256::elliptic_curve::ff::{Field as _, PrimeField as _};
use p256::elliptic_curve::group::GroupEncoding;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::setup::Halves;
use crate::{Abort, Arithmetic, Check, Curve, Messages, Node, Setup, decode, encode, reseed};

const UNUSABLE: Abort = Abort::Local("this node's share, public key or set-ups do not fit together");

/// A node's Shamir share of a key.
pub struct Share<'a> {
    /// The key's curve.
    pub curve: Curve,
    /// The key's compressed public key.
    pub public_key: &'a [u8],
    /// Identifies the key, its version and the epoch of the shares.
    pub label: &'a [u8],
    /// The node that holds the share.
    pub holder: Node,
    /// The share, big-endian.
    pub secret: &'a [u8; 32],
}

/// A signer that waits for one message from each other signer.
pub struct Signing(Box<NextRound>);

type NextRound = dyn FnOnce(&Messages) -> Result<Progress, Abort> + Send;

/// The result of a round of signing.
pub enum Progress {
    /// The messages of round 2 or 3, which depend on the share.
    Round(Signing, Messages),
    /// The verified signature of each digest: r, then a low s.
    Signed(Vec<[u8; 64]>),
}

impl Signing {
    /// Makes the messages of round 1, which do not depend on the share. There is one set-up for each other signer.
    /// `execution` is the same for all signers.
    ///
    /// # Errors
    /// A set-up is burnt, or the inputs are unusable.
    pub fn start(
        share: &Share<'_>,
        setups: BTreeMap<Node, Arc<Setup>>,
        execution: &[u8; 32],
        digests: &[[u8; 32]],
    ) -> Result<(Self, Messages), Abort> {
        match share.curve {
            Curve::P256 => Signer::<p256::NistP256>::new(share, setups, execution, digests).ok_or(UNUSABLE)?.round1(),
            Curve::Secp256k1 => {
                Signer::<k256::Secp256k1>::new(share, setups, execution, digests).ok_or(UNUSABLE)?.round1()
            }
        }
    }

    /// Checks a round's messages, and computes the next. It may briefly wait for other threads that use the same
    /// set-ups.
    ///
    /// # Errors
    /// The first check that fails.
    pub fn advance(self, received: &Messages) -> Result<Progress, Abort> {
        (self.0)(received)
    }
}

/// One digest's part of a round 3 message. It adds r to the message of `dkls23-core`, without which signers would not
/// notice that they sign with different nonces.
#[derive(Clone, Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) struct SignatureShare<C: Arithmetic> {
    r: [u8; 32],
    share: Broadcast3to4<C>,
}

type AfterRound1<C> = (UniqueKeep1to2<C>, BTreeMap<PartyIndex, KeepPhase1to2<C>>);
type AfterRound2<C> = (UniqueKeep2to3<C>, BTreeMap<PartyIndex, KeepPhase2to3<C>>);

/// One signer's state in a session. It is not `Debug`, because `Party` would print the share.
pub(crate) struct Signer<C: Arithmetic> {
    party: Party<C>,
    /// The other signers, with their positions among all signers.
    others: BTreeMap<Node, (PartyIndex, Arc<Setup>)>,
    /// The signing job of each digest.
    jobs: Vec<SignData>,
}

impl<C: Arithmetic> Signer<C> {
    /// Creates a signer. `dkls23-core` numbers parties with one byte, so it is given the signers' positions, and a
    /// share that is rescaled to them.
    pub(crate) fn new(
        share: &Share<'_>,
        setups: BTreeMap<Node, Arc<Setup>>,
        execution: &[u8; 32],
        digests: &[[u8; 32]],
    ) -> Option<Self> {
        let mut nodes = Vec::from_iter(setups.keys().copied().chain([share.holder]));
        nodes.sort_unstable();
        let count = u8::try_from(nodes.len()).ok()?;
        let position = |node: Node| (1..=count).zip(&nodes).find(|(_, at)| **at == node)?.0.try_into().ok();
        let me: PartyIndex = position(share.holder)?;
        let others: BTreeMap<_, _> =
            setups.into_iter().map(|(node, setup)| Some((node, (position(node)?, setup)))).collect::<Option<_>>()?;

        let by_node = lagrange::<C>(share.holder, others.keys().copied())?;
        let by_position = lagrange::<C>(me.as_u8().into(), others.values().map(|(at, _)| at.as_u8().into()))?;
        let secret =
            C::Scalar::from_repr(share.secret.as_slice().try_into().ok()?).into_option().map(Zeroizing::new)?;
        let pk = point::<C>(share.public_key)?;
        let seed = |(other, setup): &(PartyIndex, Arc<Setup>)| SeedPair {
            lowest_index: me < *other,
            index_counterparty: *other,
            seed: *setup.zero_seed,
        };
        let mut party = Party {
            parameters: Parameters::new(count, count).ok()?,
            party_index: me,
            session_id: share.label.to_vec(),
            poly_point: *secret * by_node * by_position.invert().into_option()?,
            pk,
            zero_share: ZeroShare::initialize(others.values().map(seed).collect()),
            mul_senders: BTreeMap::new(),
            mul_receivers: BTreeMap::new(),
            // Unused, except that the chain code is hashed.
            derivation_data: DerivData {
                depth: 0,
                child_number: 0,
                parent_fingerprint: [0; 4],
                poly_point: C::Scalar::ZERO,
                pk,
                chain_code: [0; 32],
            },
            address: String::new(),
        };
        for (other, setup) in others.values() {
            let Halves { sender, receiver } = setup.halves.downcast_ref::<Halves<C>>()?;
            party.mul_senders.insert(*other, sender.clone());
            party.mul_receivers.insert(*other, receiver.clone());
        }
        let counterparties = Vec::from_iter(others.values().map(|(other, _)| *other));
        // Signing would silently skip the mask of a missing seed.
        party.zero_share.try_compute::<C>(&counterparties, execution).ok()?;
        let job = |(number, digest): (u64, &[u8; 32])| SignData {
            sign_id: [execution.as_slice(), &number.to_be_bytes()].concat(),
            counterparties: counterparties.clone(),
            message_hash: *digest,
        };
        Some(Self { jobs: (0..).zip(digests).map(job).collect(), party, others })
    }

    fn round1(self) -> Result<(Signing, Messages), Abort> {
        let phase = |job| self.party.sign_phase1(job).map(|(own, pairs, parts)| ((own, pairs), parts));
        let (kept, parts): (Vec<_>, Vec<_>) = self.guarded(self.jobs.iter().map(phase))?.into_iter().unzip();
        let messages = self.address(&parts, |part| &part.parties)?;
        Ok((Signing(Box::new(move |received| self.round2(kept, received))), messages))
    }

    fn round2(self, kept: Vec<AfterRound1<C>>, received: &Messages) -> Result<Progress, Abort> {
        let received = self.read(received, |part: &TransmitPhase1to2| Some(&part.parties))?;
        let phase = |((job, (own, pairs)), parts): ((_, AfterRound1<C>), &Vec<_>)| {
            self.party.sign_phase2(job, own, pairs, parts).map(|(own, pairs, parts)| ((own, pairs), parts))
        };
        let (kept, parts): (Vec<_>, Vec<_>) =
            self.guarded(self.jobs.iter().zip(kept).zip(&received).map(phase))?.into_iter().unzip();
        let messages = self.address(&parts, |part| &part.parties)?;
        Ok(Progress::Round(Signing(Box::new(move |received| self.round3(kept, received))), messages))
    }

    fn round3(self, kept: Vec<AfterRound2<C>>, received: &Messages) -> Result<Progress, Abort> {
        let received = self.read(received, |part: &TransmitPhase2to3<C>| Some(&part.parties))?;
        let phase = |((job, (own, pairs)), parts): ((_, AfterRound2<C>), &Vec<_>)| {
            self.party.sign_phase3(job, own, pairs, parts)
        };
        let shares = self.guarded(self.jobs.iter().zip(kept).zip(&received).map(phase))?;
        let shares: Vec<SignatureShare<C>> = shares
            .into_iter()
            .map(|(r, share)| Ok(SignatureShare { r: unhex(&r)?, share }))
            .collect::<Result<_, _>>()?;
        let message = encode(&shares)?;
        let messages = self.others.keys().map(|node| (*node, message.clone())).collect();
        Ok(Progress::Round(Signing(Box::new(move |received| self.combine(&shares, received))), messages))
    }

    fn combine(self, own: &[SignatureShare<C>], received: &Messages) -> Result<Progress, Abort> {
        let received = self.read(received, |_: &SignatureShare<C>| None)?;
        let combine = |((job, own), theirs): ((_, &SignatureShare<C>), Vec<SignatureShare<C>>)| {
            if theirs.iter().any(|theirs| theirs.r != own.r) {
                // Nobody is blamed: a third signer may have shown these two signers different nonce points.
                return Err(Abort::Rejected(None, Check::SameNonce));
            }
            let shares = Vec::from_iter(theirs.iter().chain([own]).map(|one| one.share.clone()));
            let (s, _) = self
                .party
                .sign_phase4(job, &hex::encode(own.r), &shares, true)
                .map_err(|abort| self.explain(&abort))?;
            [own.r, unhex(&s)?].as_flattened().try_into().map_err(|_| UNUSABLE)
        };
        self.jobs.iter().zip(own).zip(received).map(combine).collect::<Result<_, _>>().map(Progress::Signed)
    }

    /// Runs a phase for each digest under the [ledgers](crate::ledger) of the set-ups, and burns the set-up with a
    /// signer that cheats.
    pub(crate) fn guarded<T>(
        &self,
        phases: impl Iterator<Item = Result<T, dkls23_core::protocols::Abort>>,
    ) -> Result<Vec<T>, Abort> {
        reseed()?;
        let ledgers = || self.others.iter().map(|(node, (_, setup))| (*node, &setup.ledger));
        let tickets: Vec<_> =
            ledgers().map(|(node, ledger)| ledger.begin().ok_or(Abort::Burnt(node))).collect::<Result<_, _>>()?;
        let result = phases.collect::<Result<Vec<T>, _>>().map_err(|abort| self.explain(&abort));
        if let Err(Abort::Cheated(cheater, _)) = result {
            ledgers().filter(|(node, _)| *node == cheater).for_each(|(_, ledger)| ledger.burn());
        }
        drop(tickets);
        let outputs = result?;
        ledgers().find(|(_, ledger)| ledger.is_burnt()).map_or(Ok(outputs), |(node, _)| Err(Abort::Burnt(node)))
    }

    fn explain(&self, abort: &dkls23_core::protocols::Abort) -> Abort {
        Abort::of(abort, |position| self.others.iter().find(|(_, (at, _))| *at == position).map(|(node, _)| *node))
    }

    /// Turns the parts for each digest into one message for each signer.
    fn address<T: Serialize>(&self, parts: &[Vec<T>], route: fn(&T) -> &PartiesMessage) -> Result<Messages, Abort> {
        let message = |to| encode(&Vec::from_iter(parts.iter().flatten().filter(|part| route(part).receiver == to)));
        self.others.iter().map(|(node, (to, _))| Ok((*node, message(*to)?))).collect()
    }

    /// The inverse of [`Signer::address`]. A part's sender is only a claim: unchecked, it could get another node
    /// banned.
    fn read<T: DeserializeOwned>(
        &self,
        received: &Messages,
        route: fn(&T) -> Option<&PartiesMessage>,
    ) -> Result<Vec<Vec<T>>, Abort> {
        let mut by_digest = Vec::from_iter(self.jobs.iter().map(|_| Vec::new()));
        for (&node, (from, _)) in &self.others {
            let parts: Vec<T> = decode(node, received.get(&node).map_or(&[], Vec::as_slice))?;
            if parts.len() != self.jobs.len() {
                return Err(Abort::Rejected(Some(node), Check::Encoding));
            }
            let is_misrouted =
                |route: &PartiesMessage| (route.sender, route.receiver) != (*from, self.party.party_index);
            if parts.iter().filter_map(route).any(is_misrouted) {
                return Err(Abort::Rejected(Some(node), Check::Routing));
            }
            by_digest.iter_mut().zip(parts).for_each(|(all, part)| all.push(part));
        }
        Ok(by_digest)
    }
}

/// The Lagrange coefficient at zero of the abscissa `own`.
fn lagrange<C: Arithmetic>(own: u16, mut others: impl Iterator<Item = u16>) -> Option<C::Scalar> {
    let scalar = |x: u16| C::Scalar::from(u64::from(x));
    others.try_fold(C::Scalar::ONE, |product, x| {
        Some(product * scalar(x) * (scalar(x) - scalar(own)).invert().into_option()?)
    })
}

fn point<C: Arithmetic>(compressed: &[u8]) -> Option<C::AffinePoint> {
    let mut bytes = <C::AffinePoint as GroupEncoding>::Repr::default();
    (bytes.as_ref().len() == compressed.len()).then(|| bytes.as_mut().copy_from_slice(compressed))?;
    C::AffinePoint::from_bytes(&bytes).into_option()
}

fn unhex(digits: &str) -> Result<[u8; 32], Abort> {
    let mut bytes = [0; 32];
    hex::decode_to_slice(digits, &mut bytes).map_err(|_| UNUSABLE)?;
    Ok(bytes)
}
