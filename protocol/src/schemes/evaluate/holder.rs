//! Evaluation as a [`Scheme`] of the release path. It is deterministic and keeps no state, so a retry is simply
//! computed again.

use std::sync::Arc;

use curve25519_dalek_5::Scalar;
use zeroize::Zeroizing;

use super::contribution::Contribution;
use super::envelope::check_single;
use super::proof::{Statement, Target};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Epoch, KeyVersion, SigningSession};
use crate::base::identity::{Identity, Signature};
use crate::base::wire::Bytes;
use crate::command::operation::Points;
use crate::command::request::SignedRequest;
use crate::crypto::group::{Ed25519, Ristretto255};
use crate::holder::release::{Caller, Context, Host, Scheme, Validated};
use crate::schemes::sign::HolderShare;
use crate::schemes::sign::keyring::{Keyring, LoadedKey};
use crate::state::access::evaluation::Request;

/// A coordinator's request to a holder for one evaluation.
#[derive(Debug, Clone)]
pub struct Call {
    /// The client's request.
    pub request: SignedRequest,
    /// The request's encoded items.
    pub items: Vec<Bytes>,
    /// The version that all holders are to use.
    pub version: KeyVersion,
    /// The epoch of the shares to use.
    pub epoch: Epoch,
    /// The session id, which carries the first serial if the key has a usage limit.
    pub session: SigningSession,
}
crate::wire_struct!(Call { request, items, version, epoch, session });

/// A holder's side of evaluation.
pub struct Evaluator(Arc<Keyring>);

impl Evaluator {
    /// Evaluates with the shares in a keyring.
    #[must_use]
    pub const fn new(keys: Arc<Keyring>) -> Self {
        Self(keys)
    }

    /// Checks a call against its permit, loads the share and computes the points.
    pub(super) fn prepare(
        &self,
        context: &Context<'_, Request>,
        call: &Call,
    ) -> Result<(Arc<LoadedKey>, Points), Refusal> {
        let core = context.permit.core();
        let request = &context.caller.request;
        if (core.version, core.epoch) != (call.version, call.epoch) {
            let message = format!("key `{}` is at version {} epoch {} here", core.name, core.version, core.epoch);
            return Err(Refusal::new(ErrorCode::EpochChanged, message));
        }
        // The permit may come from a cache. Check again, so that a key serves only its own purpose whatever the cache
        // holds.
        request.operation().check_key(&core.key, &core.name)?;
        let key = self.0.load(context.host, core)?;
        key.share()?;
        Ok((key, request.operation().points(&core.public_key, &request.digest(), request.items())?))
    }
}

/// A call that is ready to be computed.
pub struct Job {
    call: Arc<Call>,
    key: Arc<LoadedKey>,
    points: Points,
}

impl Scheme for Evaluator {
    type Request = Request;
    type Input = Arc<Call>;
    type Job = Job;
    type Nonces = ();
    type Reply = Contribution;

    fn carried_request(call: &Arc<Call>) -> Option<&SignedRequest> {
        Some(&call.request)
    }

    fn subject(job: &Job) -> (&SignedRequest, SigningSession) {
        (&job.call.request, job.call.session)
    }

    fn validate(&self, context: &Context<'_, Request>, call: &Arc<Call>) -> Result<Validated<Self>, Refusal> {
        check_single(context.permit.core())?;
        let (key, points) = self.prepare(context, call)?;
        Ok(Validated::New(Job { call: Arc::clone(call), key, points }))
    }

    fn take_nonces(&self, _: &Context<'_, Request>, _: &Job) -> Result<(), Refusal> {
        Ok(())
    }

    fn compute(&self, host: &dyn Host, caller: &Caller<Request>, job: &Job, (): ()) -> Result<Contribution, Refusal> {
        contribute_to(&job.points, job.key.share()?, host.identity(), &caller.request)
    }
}

/// A holder's arithmetic alone, for benchmarks and test vectors. Nodes reach it only through the release path.
///
/// # Errors
/// `invalid_argument` for a sender's key or a reply key that is not of prime order, `unsupported` for a post-quantum
/// version.
pub fn contribute(share: &HolderShare, identity: &Identity, request: &Request) -> Result<Contribution, Refusal> {
    let points = request.operation().points(&share.group().core().public_key, &request.digest(), request.items())?;
    contribute_to(&points, share, identity, request)
}

fn contribute_to(
    points: &Points,
    share: &HolderShare,
    identity: &Identity,
    request: &Request,
) -> Result<Contribution, Refusal> {
    let core = share.group().core();
    let digest = request.digest();
    check_single(core)?;
    let unsealed = Contribution {
        node: share.node(),
        version: core.version,
        epoch: core.epoch,
        verifying_share: core.verifying_share(share.node()).copied().unwrap_or_default(),
        sealed: Bytes(Vec::new()),
        signature: Signature::from_bytes([0; 64]),
    };
    Ok(seal(unsealed, points, share.secret(), request)?.signed(identity, &core.cluster, &digest))
}

impl Contribution {
    /// Recomputes the sealed part from an arbitrary share, without signing again. It lets tests play a Byzantine
    /// holder.
    ///
    /// # Errors
    /// As [`contribute`].
    #[doc(hidden)]
    pub fn computed_with(self, share: &Scalar, public_key: &[u8; 32], request: &Request) -> Result<Self, Refusal> {
        let points = request.operation().points(public_key, &request.digest(), request.items())?;
        seal(self, &points, share, request)
    }
}

/// Fills in the sealed part of a contribution.
fn seal(unsealed: Contribution, points: &Points, share: &Scalar, request: &Request) -> Result<Contribution, Refusal> {
    let binding = unsealed.binding(&request.digest());
    let proof = match points {
        Points::Hashed(points) => prove::<Ristretto255>(&binding, points, share),
        Points::Senders(points) => prove::<Ed25519>(&binding, points, share),
    };
    let sealed = request.reply_key().seal(&binding, &proof);
    let sealed = sealed.ok_or_else(|| Refusal::new(ErrorCode::InvalidArgument, "the reply key has small order"))?;
    Ok(Contribution { sealed, ..unsealed })
}

fn prove<G: Target>(context: &[u8], points: &[G::Point], share: &Scalar) -> Zeroizing<Vec<u8>> {
    let encoded: Vec<[u8; 32]> = points.iter().map(G::encode).collect();
    Statement::<G> { context, points, encoded: &encoded }.prove(share)
}
