//! The vouchers that a node of a strict cluster has at hand (`docs/spec/strict.md`).
//!
//! A node forwards requests and proposes entries far from where it checked their vouchers. So [`VoucherStore`] finds a
//! checked voucher by its signature, for as long as somebody keeps the [`Vouchers`] that the check returned.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::id::ClusterId;
use symbolon_protocol::identity::{Identity, Signature};
use symbolon_protocol::internal::strict::{self, CommittingKey, Signed, Strictness, Voucher, VoucherError, Vouchers};
use symbolon_protocol::wire::WireError;

use super::{StartError, lock};

/// How many signatures may be added before the dropped ones are first swept out.
const SWEEP_MARGIN: usize = 1_024;
/// The most signatures in one message: a voucher's worth by a client, and as many by its second factor.
const MOST_SIGNATURES: usize = 2 * strict::VOUCHER_SIGNATURES;

#[derive(Default)]
struct Held {
    vouchers: BTreeMap<Signed, Weak<Voucher>>,
    /// The number of signatures after the last sweep.
    swept: usize,
}

impl Held {
    fn get(&self, signed: &Signed) -> Option<Arc<Voucher>> {
        self.vouchers.get(signed)?.upgrade()
    }

    /// Returns the voucher that stands for the signature from now on. One that is still held stays.
    fn insert(&mut self, signed: Signed, voucher: &Arc<Voucher>) -> Arc<Voucher> {
        if let Some(held) = self.get(&signed) {
            return held;
        }
        if self.vouchers.len() >= 2 * self.swept + SWEEP_MARGIN {
            self.vouchers.retain(|_, voucher| voucher.strong_count() > 0);
            self.swept = self.vouchers.len();
        }
        self.vouchers.insert(signed, Arc::downgrade(voucher));
        Arc::clone(voucher)
    }
}

/// Checks, finds and makes vouchers. Outside a strict cluster it accepts everything, and returns none.
pub(crate) struct VoucherStore {
    cluster: ClusterId,
    /// This node's key, if the cluster is strict.
    key: Option<Arc<CommittingKey>>,
    held: Mutex<Held>,
}

impl VoucherStore {
    pub(super) fn new(genesis: &Genesis, identity: &Identity) -> Result<Self, StartError> {
        let plain =
            "the cluster is strict, and this node's identity is not: create the node with `symbolond init --strict`";
        let key = match Strictness::of(genesis) {
            Strictness::Off => None,
            Strictness::Strict => Some(Arc::clone(CommittingKey::of(identity).ok_or(plain)?)),
        };
        Ok(Self { cluster: genesis.cluster_id(), key, held: Mutex::default() })
    }

    pub(crate) const fn strictness(&self) -> Strictness {
        Strictness::from_flag(self.is_strict())
    }

    pub(crate) const fn is_strict(&self) -> bool {
        self.key.is_some()
    }

    /// Separates a peer's call or answer from its vouchers, which are not checked yet.
    pub(crate) fn unwrap<'a>(&self, bytes: &'a [u8]) -> Result<(&'a [u8], Vouchers), WireError> {
        if self.is_strict() { strict::unwrap(bytes) } else { Ok((bytes, Vouchers::default())) }
    }

    /// Refuses signatures unless all have a valid voucher among those offered. Keep the result for as long as the
    /// signatures may be passed on.
    pub(crate) fn accept(&self, signatures: &[Signed], offered: &Vouchers) -> Result<Vouchers, Refusal> {
        if self.is_strict() && signatures.len().max(offered.len()) > MOST_SIGNATURES {
            let message = format!("a message has at most {MOST_SIGNATURES} signatures, and as many vouchers");
            return Err(Refusal::new(ErrorCode::TooLarge, message));
        }
        let mut accepted = Vouchers::default();
        for signed in signatures.iter().filter(|_| self.is_strict()) {
            let voucher = offered.find(&self.cluster, signed).ok_or_else(|| signed.unvouched())?;
            accepted.add(&lock(&self.held).insert(*signed, voucher));
        }
        Ok(accepted)
    }

    /// The vouchers for signatures that this node has accepted or made, in their order. It makes one for its own.
    pub(crate) fn gather(&self, signatures: &[Signed]) -> Result<Vouchers, Refusal> {
        let Some(key) = &self.key else { return Ok(Vouchers::default()) };
        let mut offered = self.held(signatures);
        let lacking = signatures.iter().filter(|signed| offered.find(&self.cluster, signed).is_none());
        let recall = |signed: &Signed| key.recall(&signed.signature).ok_or_else(|| signed.unvouched());
        let own = lacking.map(recall).collect::<Result<Vec<_>, _>>()?;
        if !own.is_empty() {
            offered.add(&Voucher::new(key, &self.cluster, &own)?);
        }
        self.accept(signatures, &offered)
    }

    /// The vouchers that are still held for any of these signatures.
    pub(crate) fn held(&self, signatures: &[Signed]) -> Vouchers {
        let held = lock(&self.held);
        Vec::from_iter(signatures.iter().filter_map(|signed| held.get(signed))).iter().collect()
    }

    /// Vouches for a signature that this node has just made, and that it sends once.
    pub(crate) fn vouch(&self, signature: &Signature) -> Result<Vouchers, Refusal> {
        let Some(key) = &self.key else { return Ok(Vouchers::default()) };
        let own = key.claim(signature).ok_or(VoucherError::ForeignSignature)?;
        Ok(Voucher::new(key, &self.cluster, &[own])?.into())
    }
}
