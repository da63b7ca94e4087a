//! ECDSA below state version 3: the `cggmp24` crate over shares from our DKG. Its messages travel as JSON.
//!
//! Signing is always interactive, with the digest fixed before the first round. A presignature would allow forgery.

pub mod paillier;
pub(crate) mod range_proofs;

use std::error::Error;

use cggmp24::generic_ec::coords::{AlwaysHasAffineX, HasAffineX};
use cggmp24::generic_ec::{Curve, NonZero, Point, Scalar, SecretScalar};
use cggmp24::key_share::{DirtyIncompleteKeyShare, DirtyKeyInfo, Validate as _, VssSetup};
use cggmp24::round_based::state_machine::{ProceedResult, StateMachine};
use cggmp24::round_based::{Incoming, MessageDestination, MessageType};
use cggmp24::signing::msg::Msg;
use cggmp24::{ExecutionId, KeyShare, PrehashedDataToSign, supported_curves};
use rand_core::CryptoRngCore;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use self::paillier::{Primes, Setup};
use self::range_proofs::RangeProofs;
use super::rounds::{aborted, malformed};
use super::{Contribution, Session, Signer};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::NodeId;
use crate::base::wire::Bytes;
use crate::crypto::group::{Group, P256, Secp256k1};
use crate::model::payload;
use crate::model::suite::spec::EcdsaCurve;

/// The most hexadecimal digits of a number in a message. The largest honest one has about 1,750.
const DIGITS: usize = 2_560;

pub(super) fn set_up(
    session: &mut Session<'_>,
    primes: &Primes,
    rng: &mut impl CryptoRngCore,
) -> Result<Setup, Refusal> {
    let execution = session.seat.execution;
    let (i, n) = place(session).ok_or_else(unusable)?;
    let builder =
        cggmp24::aux_info_gen(ExecutionId::new(execution.as_bytes()), i, n, primes.read().ok_or_else(unusable)?);
    let aux = drive(session, builder.into_state_machine(rng), |_, _| true, |_| false)?;
    Setup::new(&aux).ok_or_else(unusable)
}

pub(super) fn sign(
    session: &mut Session<'_>,
    signer: &Signer,
    curve: EcdsaCurve,
    payload_type: &str,
    messages: &[Bytes],
    rng: &mut impl CryptoRngCore,
) -> Result<Vec<Bytes>, Refusal> {
    let (Some(setup), [Bytes(message)]) = (&signer.setup, messages) else {
        return Err(Refusal::new(ErrorCode::Overloaded, "this node has no Paillier set-up for these signers"));
    };
    let digest = if payload_type == payload::DIGEST { message.clone() } else { Sha256::digest(message).to_vec() };
    let signature = match curve {
        EcdsaCurve::P256 => sign_on::<P256, supported_curves::Secp256r1>(session, signer, setup, &digest, rng),
        EcdsaCurve::Secp256k1 => {
            sign_on::<Secp256k1, supported_curves::Secp256k1>(session, signer, setup, &digest, rng)
        }
    };
    Ok(vec![signature?])
}

fn sign_on<G: Group, E: Curve>(
    session: &mut Session<'_>,
    signer: &Signer,
    setup: &Setup,
    digest: &[u8],
    rng: &mut impl CryptoRngCore,
) -> Result<Bytes, Refusal>
where
    Point<E>: HasAffineX<E>,
    NonZero<Point<E>>: AlwaysHasAffineX<E>,
{
    let execution = session.seat.execution;
    let (i, n) = place(session).ok_or_else(unusable)?;
    let share = key_share::<G, E>(session, signer, setup).ok_or_else(unusable)?;
    let all = Vec::from_iter(0..n);
    let digest = PrehashedDataToSign::from_scalar(Scalar::from_be_bytes_mod_order(digest));
    let execution = ExecutionId::new(execution.as_bytes());
    let machine = cggmp24::signing(execution, i, &all, &share).sign_sync(rng, &digest);
    let mut proofs = RangeProofs::new(execution, i, &share.aux);
    let uses_share = |message: &Msg<_, _>| matches!(message, Msg::Round2(_) | Msg::Round4(_));
    let signature = drive(session, machine, |sender, message| proofs.admit(sender, message), uses_share)?.normalize_s();
    Ok(Bytes([signature.r, signature.s].map(|scalar| scalar.to_be_bytes().to_vec()).concat()))
}

/// The key as a t-of-t sharing among the signers, whose node numbers are the abscissas.
fn key_share<G: Group, E: Curve>(session: &Session<'_>, signer: &Signer, setup: &Setup) -> Option<KeyShare<E>> {
    let public = signer.core.public_shares::<G>()?;
    let (i, n) = place(session)?;
    let point = |bytes: &G::Encoding| NonZero::from_point(Point::from_bytes(bytes).ok()?);
    let abscissas = session.seat.signers.iter().map(|node| NonZero::from_scalar(Scalar::from(node.get())));
    let key_info = DirtyKeyInfo {
        curve: Default::default(),
        shared_public_key: point(&public.public_key)?,
        public_shares: session.seat.signers.iter().map(|node| point(&public.of(*node)?)).collect::<Option<_>>()?,
        vss_setup: Some(VssSetup { min_signers: n, I: abscissas.collect::<Option<_>>()? }),
    };
    let x = NonZero::from_secret_scalar(SecretScalar::from_be_bytes(signer.share.expose()).ok()?)?;
    KeyShare::from_parts((DirtyIncompleteKeyShare { i, key_info, x }.validate().ok()?, setup.read()?)).ok()
}

/// This signer's index, and the number of signers.
fn place(session: &Session<'_>) -> Option<(u16, u16)> {
    Some((index(session, session.seat.me)?, session.seat.signers.len().try_into().ok()?))
}

fn index(session: &Session<'_>, node: NodeId) -> Option<u16> {
    session.seat.signers.iter().position(|signer| *signer == node)?.try_into().ok()
}

/// Runs a protocol of the `cggmp24` crate. Each message is a byte that says whether it is broadcast, followed by JSON.
fn drive<T, F: Error, M: Serialize + DeserializeOwned>(
    session: &mut Session<'_>,
    mut machine: impl StateMachine<Output = Result<T, F>, Msg = M>,
    mut admit: impl FnMut(u16, &mut M) -> bool,
    is_contribution: impl Fn(&M) -> bool,
) -> Result<T, Refusal> {
    for id in 0.. {
        match machine.proceed() {
            ProceedResult::SendMsg(outgoing) => {
                let mut message = vec![u8::from(outgoing.is_broadcast())];
                serde_json::to_writer(&mut message, &outgoing.msg).map_err(|_| unusable())?;
                if is_contribution(&outgoing.msg) {
                    message = session.channel.release(Contribution(message))?;
                }
                match outgoing.recipient {
                    MessageDestination::AllParties => session.broadcast(&message)?,
                    MessageDestination::OneParty(to) => {
                        session
                            .channel
                            .send(*session.seat.signers.get(usize::from(to)).ok_or_else(unusable)?, message)?;
                    }
                }
            }
            ProceedResult::NeedsOneMoreMessage => {
                let (from, message) = session.receive()?;
                let ((msg_type, mut msg), sender) =
                    read(&message).zip(index(session, from)).ok_or_else(|| malformed(from))?;
                if !admit(sender, &mut msg) {
                    return Err(aborted(format_args!("node {from} sent an invalid range proof")));
                }
                machine.received_msg(Incoming { id, sender, msg_type, msg }).map_err(|_| unusable())?;
            }
            ProceedResult::Yielded => {}
            // Report only the first cause: deeper ones can quote messages.
            ProceedResult::Output(output) => return output.map_err(|error| aborted(error.source().unwrap_or(&error))),
            ProceedResult::Error(_) => break,
        }
    }
    Err(unusable())
}

pub(super) fn read<M: DeserializeOwned>(message: &[u8]) -> Option<(MessageType, M)> {
    let (kind, json) = match message {
        [0, json @ ..] => (MessageType::P2P, json),
        [1, json @ ..] => (MessageType::Broadcast, json),
        _ => return None,
    };
    let value = serde_json::from_slice(json).ok().filter(is_bounded)?;
    Some((kind, serde_json::from_value(value).ok()?))
}

/// Whether a JSON value is safe for `cggmp24` to parse. That crate reads numbers of any size, and panics on a radix
/// above 36, which it takes from an object or from a pair.
fn is_bounded(value: &Value) -> bool {
    match value {
        Value::String(digits) => digits.len() <= DIGITS,
        Value::Array(items) => {
            !matches!(items[..], [Value::Number(_), Value::String(_)]) && items.iter().all(is_bounded)
        }
        Value::Object(members) => {
            members.get("radix").is_none_or(|radix| *radix == 16) && members.values().all(is_bounded)
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => true,
    }
}

fn unusable() -> Refusal {
    Refusal::new(ErrorCode::Internal, "the ECDSA library refused this node's own share, primes or set-up")
}
