//! A client's vouchers in a strict cluster (`docs/spec/strict.md`, Requests).
//!
//! A read or a change has a voucher of its own. Uses of keys that are made at the same time share one, because an
//! ML-DSA signature costs about as much as a whole use.

use std::sync::{Arc, Mutex, OnceLock};

use prost::bytes::Bytes;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::identity::{Identity, PublicKey};
use symbolon_protocol::internal::strict::{
    CommittingKey, OwnSignature, Signed, Voucher, VoucherError, Vouchers, signatures_of_request,
};
use symbolon_protocol::request::SignedRequest;

use crate::base::error::Error;
use crate::base::lock;
use crate::transport::client::Client;
use crate::transport::connect::factor::SecondFactor;

/// The most requests that share a voucher outside an envelope. Each of them carries it, with 64 bytes for every other.
const BATCH_REQUESTS: usize = 32;

/// Requests that share their vouchers. The first to need those closes the batch, and makes them.
#[derive(Default)]
struct Batch {
    requests: Mutex<Vec<Vec<OwnSignature>>>,
    vouchers: OnceLock<Result<Bytes, Refusal>>,
}

/// The batch that an identity's next use of a key joins.
#[derive(Default)]
pub(crate) struct OpenBatch(Mutex<Option<Arc<Batch>>>);

impl OpenBatch {
    fn join(&self, signatures: &[OwnSignature]) -> Arc<Batch> {
        let mut open = lock(&self.0);
        open.take_if(|batch| lock(&batch.requests).len() >= BATCH_REQUESTS);
        let batch = open.get_or_insert_default();
        lock(&batch.requests).push(signatures.to_vec());
        Arc::clone(batch)
    }

    fn close(&self, batch: &Arc<Batch>) {
        lock(&self.0).take_if(|open| Arc::ptr_eq(open, batch));
    }
}

fn not_committing(identity: PublicKey) -> Error {
    let message = format!("this cluster is strict, and identity {identity} commits to no ML-DSA key");
    let hint =
        "use an identity from `symbolon identity new --strict --file FILE`, once an administrator has registered it";
    Error::new(ErrorCode::InvalidArgument, message).with_hint(hint)
}

impl Client {
    /// The keys of this client's identity and of its second factor, as far as they can vouch.
    pub(crate) fn committing_keys(&self) -> impl Iterator<Item = &Arc<CommittingKey>> {
        let (identity, factor) = self.credentials();
        let factor: Option<&Identity> = match factor {
            Some(SecondFactor::File(identity)) => Some(identity),
            Some(SecondFactor::SecurityKey { .. }) | None => None,
        };
        std::iter::once(identity).chain(factor).filter_map(CommittingKey::of)
    }

    /// The signatures that need a voucher, in a request that this client has just signed.
    pub(crate) fn unvouched(&self, request: &SignedRequest) -> Result<Vec<OwnSignature>, Error> {
        let claim = |Signed { signer, signature }| {
            let key =
                self.committing_keys().find(|key| key.public() == signer).ok_or_else(|| not_committing(signer))?;
            Ok(key.claim(&signature).ok_or(Refusal::from(VoucherError::ForeignSignature))?)
        };
        // An identity that can vouch always does, since the cluster may have switched without this client knowing.
        let is_due = |signed: &Signed| {
            self.trust().is_strict() || self.committing_keys().any(|key| key.public() == signed.signer)
        };
        signatures_of_request(request).filter(is_due).map(claim).collect()
    }

    /// One voucher for each of this client's identities that has made some of these signatures.
    pub(crate) fn vouch(&self, signatures: &[OwnSignature]) -> Result<Vouchers, Refusal> {
        let mut vouchers = Vouchers::default();
        for key in self.committing_keys() {
            let own = Vec::from_iter(signatures.iter().copied().filter(|own| own.signer() == key.public()));
            if !own.is_empty() {
                vouchers.add(&Voucher::new(key, &self.trust().cluster(), &own)?);
            }
        }
        Ok(vouchers)
    }

    /// The encoded vouchers for a use of a key, shared with the other uses that are ready to be sent.
    pub(crate) async fn vouch_together(&self, signatures: &[OwnSignature]) -> Result<Bytes, Refusal> {
        if signatures.is_empty() {
            return Ok(Bytes::new());
        }
        let batch = self.open_batch().join(signatures);
        tokio::task::yield_now().await;
        self.open_batch().close(&batch);
        batch.vouchers.get_or_init(|| Ok(self.vouch(&lock(&batch.requests).concat())?.to_field().into())).clone()
    }
}
