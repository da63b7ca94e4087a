//! A holder's side of an envelope. Each request passes the release path separately, and only released partials are
//! proved and sealed.

use std::sync::Arc;

use super::reply_key::Replier;
use crate::format::v5::strictness::Strictness;
use curve25519_dalek_5::RistrettoPoint;
use rand_core::{CryptoRng, RngCore};
use zeroize::Zeroizing;

use super::proof::Statement;
use super::reply_key::{Offer, ReplyKeys};
use super::{Claim, Reply};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, KeyVersion, SigningSession};
use crate::base::identity::Identity;
use crate::base::wire::Bytes;
use crate::command::operation::Points;
use crate::command::request::SignedRequest;
use crate::crypto::prf::PrfKey;
use crate::holder::release::{Caller, Context, Host, Scheme, Validated};
use crate::schemes::evaluate::{Call, Evaluator};
use crate::schemes::sign::HolderShare;
use crate::schemes::sign::keyring::LoadedKey;
use crate::state::access::evaluation::Request;

/// Evaluates the requests of one offer.
pub struct Prover<'a> {
    evaluator: &'a Evaluator,
    offer: &'a Offer,
}

/// A call that is ready to be computed.
pub struct Job {
    call: Arc<Call>,
    key: Arc<LoadedKey>,
    points: Vec<RistrettoPoint>,
}

/// The partials of one request. Only [`Prover::seal`] can read them.
pub struct Partials {
    claim: Claim,
    key: Arc<LoadedKey>,
    points: Vec<RistrettoPoint>,
    /// Half of each partial, because doubling is what lets many points be encoded with one inversion.
    halves: Zeroizing<Vec<RistrettoPoint>>,
    /// For each of this holder's PRF keys, its value at each point.
    prf_values: Zeroizing<Vec<[u8; 32]>>,
}

impl Partials {
    fn compute(request: Digest, key: &Arc<LoadedKey>, points: &[RistrettoPoint]) -> Result<Self, Refusal> {
        let share = key.share()?;
        let half = Zeroizing::new(share.secret().div_by_2());
        let mut prf_values = Zeroizing::new(Vec::with_capacity(key.prf_keys.len() * points.len()));
        if !key.prf_keys.is_empty() {
            let encoded = Vec::from_iter(points.iter().map(|point| point.compress().0));
            for prf_key in &key.prf_keys {
                prf_values.extend(encoded.iter().map(|point| *prf_key.evaluate(point)));
            }
        }
        Ok(Self {
            claim: Claim::of(request, share.node(), key.core()),
            key: Arc::clone(key),
            points: points.to_vec(),
            halves: Zeroizing::new(points.iter().map(|point| point * *half).collect()),
            prf_values,
        })
    }

    /// The key version that was used.
    #[must_use]
    pub const fn version(&self) -> KeyVersion {
        self.claim.version
    }
}

impl<'a> Prover<'a> {
    /// Creates a prover for an offer, which the caller must have checked.
    #[must_use]
    pub const fn new(evaluator: &'a Evaluator, offer: &'a Offer) -> Self {
        Self { evaluator, offer }
    }

    /// Proves and seals the partials that the gate has released to this prover. Returns `None` if there are none.
    ///
    /// # Errors
    /// `invalid_argument` if a key of the offer is invalid.
    pub fn seal(
        &self,
        host: &dyn Host,
        keys: &ReplyKeys,
        released: &[Partials],
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Result<Option<Reply>, Refusal> {
        let strictness = Strictness::from_flag(host.is_strict());
        let replier = Replier { identity: host.identity(), strictness, boot_ms: host.boot_ms() };
        seal(self.offer, released, replier, keys, rng)
    }
}

fn seal(
    offer: &Offer,
    released: &[Partials],
    replier: Replier<'_>,
    keys: &ReplyKeys,
    rng: &mut (impl RngCore + CryptoRng),
) -> Result<Option<Reply>, Refusal> {
    let Some(first) = released.first() else { return Ok(None) };
    let node = first.key.share()?.node();
    let cluster = &first.key.core().cluster;
    let invalid = || Refusal::new(ErrorCode::InvalidArgument, "the client's keys for replies are invalid");
    let agreed = keys.get_or_agree(offer, cluster, node, replier, rng).ok_or_else(invalid)?;
    let mut nonce = [0; 12];
    let mut random = Zeroizing::new([0; 32]);
    rng.fill_bytes(&mut nonce);
    rng.fill_bytes(random.as_mut_slice());
    let claims = released.iter().map(|one| one.claim).collect();
    let agreement = Arc::clone(&agreed.agreement);
    let reply = Reply { node, agreement, claims, nonce, sealed: Bytes(Vec::new()), vouchers: agreed.vouchers.clone() };
    let binding = reply.binding(&offer.digest());

    let encoded =
        Zeroizing::new(RistrettoPoint::double_and_compress_batch(released.iter().flat_map(|one| one.halves.iter())));
    let partials = Zeroizing::new(Vec::from_iter(encoded.iter().map(|partial| partial.0)));
    let shares = released.iter().map(|one| Ok(one.key.share()?.secret())).collect::<Result<Vec<_>, Refusal>>()?;
    let requests = released.iter().map(|one| (&one.claim.verifying_share, one.points.as_slice())).collect();
    let proof = Statement { context: &binding, requests }.prove(&shares, &partials, &random);
    let prf_values = released.iter().map(|one| one.prf_values.as_flattened());
    let plaintext = Zeroizing::new(Vec::from_iter([proof.as_slice()].into_iter().chain(prf_values)).concat());
    let sealed = agreed.key.seal(&nonce, &binding, &plaintext).ok_or_else(invalid)?;
    Ok(Some(Reply { sealed: Bytes(sealed), ..reply }))
}

/// Forges a reply from any PRF keys and identity, bypassing the release path, with its partials multiplied by `factor`.
/// It lets tests play a Byzantine holder.
pub fn forge_reply(
    offer: &Offer,
    request: &Request,
    share: HolderShare,
    prf_keys: &[[u8; 32]],
    factor: u8,
    identity: &Identity,
    rng: &mut (impl RngCore + CryptoRng),
) -> Option<Reply> {
    let key = Arc::new(LoadedKey::of(share, prf_keys.iter().map(PrfKey::new).collect()));
    let digest = request.digest();
    let Ok(Points::Hashed(points)) = request.operation().points(&key.core().public_key, &digest, request.items())
    else {
        return None;
    };
    let mut partials = Partials::compute(digest, &key, &points).ok()?;
    partials.halves.iter_mut().for_each(|half| *half *= curve25519_dalek_5::Scalar::from(factor));
    let replier = Replier { identity, strictness: Strictness::Off, boot_ms: 0 };
    seal(offer, &[partials], replier, &ReplyKeys::default(), rng).ok()?
}

impl Scheme for Prover<'_> {
    type Request = Request;
    type Input = Arc<Call>;
    type Job = Job;
    type Nonces = ();
    type Reply = Partials;

    fn carried_request(call: &Arc<Call>) -> Option<&SignedRequest> {
        Some(&call.request)
    }

    fn subject(job: &Job) -> (&SignedRequest, SigningSession) {
        (&job.call.request, job.call.session)
    }

    fn validate(&self, context: &Context<'_, Request>, call: &Arc<Call>) -> Result<Validated<Self>, Refusal> {
        // Otherwise a coordinator could have the partials sealed to keys of its choice.
        self.offer.check_request(context.caller.request.verified.body())?;
        match self.evaluator.prepare(context, call)? {
            (key, Points::Hashed(points)) => Ok(Validated::New(Job { call: Arc::clone(call), key, points })),
            (_, Points::Senders(_)) => {
                Err(Refusal::new(ErrorCode::InvalidArgument, "key agreement does not go in an envelope"))
            }
        }
    }

    fn take_nonces(&self, _: &Context<'_, Request>, _: &Job) -> Result<(), Refusal> {
        Ok(())
    }

    fn compute(&self, _: &dyn Host, caller: &Caller<Request>, job: &Job, (): ()) -> Result<Partials, Refusal> {
        Partials::compute(caller.request.digest(), &job.key, &job.points)
    }
}
