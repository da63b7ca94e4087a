//! The vouchers that a node of a strict cluster has at hand (`docs/spec/strict.md`).
//!
//! A node forwards requests and proposes entries far from where it checked their vouchers. So [`VoucherStore`] finds a
//! checked voucher by its signature, for as long as somebody keeps the [`Vouchers`] that the check returned.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::id::ClusterId;
use symbolon_protocol::identity::{Identity, Signature};
use symbolon_protocol::internal::strict::{
    self, CommittingKey, SharedScope, Signed, Strictness, SwitchRecord, Voucher, VoucherError, VoucherScope, Vouchers,
};
use symbolon_protocol::wire::WireError;

use super::{StartError, lock};

/// How many signatures may be added before the dropped ones are first swept out.
const SWEEP_MARGIN: usize = 1_024;
/// The most signatures in one message: a voucher's worth by a client, and as many by its second factor.
const MOST_SIGNATURES: usize = 2 * strict::VOUCHER_SIGNATURES;

const PLAIN_IDENTITY: &str =
    "the cluster is strict, and this node's identity is not: create the node with `symbolond init --strict`";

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

/// Checks, finds and makes vouchers. Until the cluster is strict it accepts everything, and returns none.
pub(crate) struct VoucherStore {
    cluster: ClusterId,
    key: Option<Arc<CommittingKey>>,
    scope: SharedScope,
    /// Whether this node knows of a switch that its tables lack. Its history so far may then be forged.
    tables_lack_switch: AtomicBool,
    /// Whether a peer has sent vouchers to this node, which is not strict and may have missed a switch.
    has_seen_vouchers: AtomicBool,
    held: Mutex<Held>,
}

impl VoucherStore {
    pub(super) fn new(genesis: &Genesis, identity: &Identity) -> Result<Self, StartError> {
        let cluster = genesis.cluster_id();
        let key = CommittingKey::of(identity).cloned();
        let scope = SharedScope::default();
        if Strictness::of(genesis).is_strict() {
            if key.as_ref().is_none_or(|key| key.commitment() != key.public()) {
                return Err(PLAIN_IDENTITY.into());
            }
            scope.get_or_init(|| cluster.into());
        }
        let (tables_lack_switch, has_seen_vouchers, held) = Default::default();
        Ok(Self { cluster, key, scope, tables_lack_switch, has_seen_vouchers, held })
    }

    /// Whose vouchers count, if the cluster is strict.
    pub(crate) fn scope(&self) -> Option<&VoucherScope> {
        self.scope.get()
    }

    pub(crate) fn shared_scope(&self) -> SharedScope {
        Arc::clone(&self.scope)
    }

    pub(crate) fn strictness(&self) -> Strictness {
        Strictness::from_flag(self.is_strict())
    }

    pub(crate) fn is_strict(&self) -> bool {
        self.scope().is_some()
    }

    /// Makes this node strict if a verified chain or its tables have a switch. The chain decides which one.
    pub(crate) fn follow_switch(&self, chained: Option<SwitchRecord>, applied: Option<SwitchRecord>) {
        self.tables_lack_switch.store(chained.is_some() && chained != applied, Ordering::Relaxed);
        if let Some(SwitchRecord { pin, scope }) = chained.or(applied)
            && self.scope.set(scope).is_ok()
        {
            tracing::info!(%pin, "the cluster has switched, and this node is strict");
        }
    }

    /// Whether an entry may still bring the switch into the tables.
    pub(crate) fn awaits_switch(&self) -> bool {
        !self.is_strict() || self.tables_lack_switch.load(Ordering::Relaxed)
    }

    /// Refuses until the tables have the switch that this node knows of. Entries before it have no vouchers, so a
    /// leader that breaks the curve could have sent any.
    pub(crate) fn check_tables_have_switch(&self) -> Result<(), Refusal> {
        if self.tables_lack_switch.load(Ordering::Relaxed) {
            let message = "this node's history has not reached the entry that made the cluster strict";
            return Err(Refusal::new(ErrorCode::NotFresh, message));
        }
        Ok(())
    }

    /// Whether a peer has sent vouchers since the last call, although this node is not strict.
    pub(crate) fn take_sign_of_switch(&self) -> bool {
        self.has_seen_vouchers.swap(false, Ordering::Relaxed)
    }

    /// Separates a peer's call or answer from its vouchers, which are not checked yet.
    pub(crate) fn unwrap<'a>(&self, bytes: &'a [u8]) -> Result<(&'a [u8], Vouchers), WireError> {
        let (message, vouchers) = strict::unwrap(bytes)?;
        if !vouchers.is_empty() && !self.is_strict() {
            self.has_seen_vouchers.store(true, Ordering::Relaxed);
        }
        Ok((message, vouchers))
    }

    /// Refuses signatures unless all have a valid voucher among those offered. Keep the result for as long as the
    /// signatures may be passed on.
    pub(crate) fn accept(&self, signatures: &[Signed], offered: &Vouchers) -> Result<Vouchers, Refusal> {
        let Some(scope) = self.scope() else { return Ok(Vouchers::default()) };
        if signatures.len().max(offered.len()) > MOST_SIGNATURES {
            let message = format!("a message has at most {MOST_SIGNATURES} signatures, and as many vouchers");
            return Err(Refusal::new(ErrorCode::TooLarge, message));
        }
        let mut accepted = Vouchers::default();
        for signed in signatures {
            let voucher = offered.find(scope, signed).ok_or_else(|| signed.unvouched())?;
            accepted.add(&lock(&self.held).insert(*signed, voucher));
        }
        Ok(accepted)
    }

    /// The vouchers for signatures that this node has accepted or made, in their order. It makes one for its own.
    pub(crate) fn gather(&self, signatures: &[Signed]) -> Result<Vouchers, Refusal> {
        let Some((key, scope)) = self.key.as_ref().zip(self.scope()) else { return Ok(Vouchers::default()) };
        let mut offered = self.held(signatures);
        let lacking = signatures.iter().filter(|signed| offered.find(scope, signed).is_none());
        let recall = |signed: &Signed| key.recall(&signed.signature).ok_or_else(|| signed.unvouched());
        let own = lacking.map(recall).collect::<Result<Vec<_>, _>>()?;
        if !own.is_empty() {
            self.check_tables_have_switch()?;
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
        self.check_tables_have_switch()?;
        self.vouch_for_ballot(signature)
    }

    /// Like [`Self::vouch`]. A ballot says nothing about the history, so a node gives it at any time.
    pub(crate) fn vouch_for_ballot(&self, signature: &Signature) -> Result<Vouchers, Refusal> {
        let Some(key) = self.key.as_ref().filter(|_| self.is_strict()) else { return Ok(Vouchers::default()) };
        let own = key.claim(signature).ok_or(VoucherError::ForeignSignature)?;
        Ok(Voucher::new(key, &self.cluster, &[own])?.into())
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use symbolon_protocol::identity::Domain;
    use symbolon_protocol::internal::strict::vouching_identity;

    use super::*;

    #[test]
    fn a_node_vouches_only_for_ballots_until_its_tables_have_the_switch_of_its_chain() {
        let cluster = ClusterId::from_bytes([1; 32]);
        let identity = vouching_identity(&Identity::from_seed(&[2; 32]));
        let (scope, tables_lack_switch, has_seen_vouchers, held) = Default::default();
        let key = CommittingKey::of(&identity).cloned();
        let store = VoucherStore { cluster, key, scope, tables_lack_switch, has_seen_vouchers, held };
        let switch = |digits: &str| {
            Some(SwitchRecord { pin: format!("1-{}", digits.repeat(32)).parse().unwrap(), scope: cluster.into() })
        };
        let sign = |domain| identity.sign(domain, &cluster, b"statement");
        for applied in [None, switch("bb")] {
            store.follow_switch(switch("aa"), applied);
            assert_eq!(store.vouch(&sign(Domain::Head)).unwrap_err().code, ErrorCode::NotFresh);
            let own = Signed { signer: identity.public(), signature: sign(Domain::Head) };
            assert_eq!(store.gather(&[own]).unwrap_err().code, ErrorCode::NotFresh);
            assert_eq!(store.vouch_for_ballot(&sign(Domain::Ballot)).unwrap().len(), 1);
        }
        store.follow_switch(switch("aa"), switch("aa"));
        assert_eq!(store.vouch(&sign(Domain::Head)).unwrap().len(), 1);
    }
}
