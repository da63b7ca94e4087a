//! Serial numbers that a coordinator allocates for keys with a use limit (`docs/spec/rules.md`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::contribute::UseLimits;
use symbolon_protocol::entry::{Payload, SerialsWanted};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{Epoch, KeyId, KeyVersion, SigningSession};
use symbolon_protocol::identity::{Domain, PublicKey};
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::sign::meter::Meter;
use symbolon_protocol::state::{Serials, serials_of};
use tokio::sync::{OwnedRwLockReadGuard, RwLock};

use crate::core::consensus::Consensus;
use crate::core::consensus::replica::Replica;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::Platform;

/// The timeout for obtaining a block.
const TIMEOUT: Duration = Duration::from_secs(3);
/// How many blocks a request waits for while others use them up.
const BLOCKS: usize = 4;

/// The block of serials for a key. Holders accept only the newest block, so it is replaced only while nobody uses it.
#[derive(Default)]
struct Block {
    left: Mutex<Option<Remainder>>,
    using: Arc<RwLock<()>>,
}

struct Remainder {
    version: KeyVersion,
    next: u64,
    end: u64,
    epoch: Epoch,
}

/// The part of a key's use limit that a request in flight has reserved.
#[derive(Default)]
pub(super) struct Claim {
    serials: Option<Allocation>,
    /// Whether the request was counted against the client's rate.
    is_counted: bool,
}

impl Claim {
    /// Whether the request has serials, as it does under a use limit.
    pub(super) const fn has_serials(&self) -> bool {
        self.serials.is_some()
    }

    /// A session id that carries the request's first serial, if it has any.
    pub(super) fn session(&self, random: [u8; 16]) -> SigningSession {
        match (random, &self.serials) {
            ([a, b, c, d, e, f, g, h, ..], Some(taken)) => {
                SigningSession::with_serial([a, b, c, d, e, f, g, h], taken.first)
            }
            (random, None) => SigningSession::from_bytes(random),
        }
    }
}

struct Allocation {
    /// The version and epoch that the serials are valid for.
    of: (KeyVersion, Epoch),
    first: u64,
    _using: OwnedRwLockReadGuard<()>,
}

impl Block {
    fn has(&self, core: &CertificateCore, count: usize) -> bool {
        let left = lock(&self.left);
        left.as_ref().is_some_and(|left| left.after(core, count).is_some())
    }

    fn take(&self, core: &CertificateCore, count: usize) -> Option<u64> {
        let mut left = lock(&self.left);
        let left = left.as_mut()?;
        let next = left.after(core, count)?;
        Some(std::mem::replace(&mut left.next, next))
    }
}

impl Remainder {
    /// The next serial after taking `count`; none if too few remain or the epoch differs.
    fn after(&self, core: &CertificateCore, count: usize) -> Option<u64> {
        let next = self.next.saturating_add(u64::try_from(count).ok()?);
        ((self.version, self.epoch) == (core.version, core.epoch) && next <= self.end).then_some(next)
    }
}

/// Blocks of serials obtained through the log.
pub(crate) struct SerialPool<P: Platform> {
    cx: Arc<NodeContext<P>>,
    replica: Arc<Replica<P>>,
    /// The clients' rates of use. Holders enforce them too, but too late to keep a client from using up serials.
    rates: Mutex<Meter>,
    blocks: Mutex<BTreeMap<(KeyId, KeyVersion), Arc<Block>>>,
}

impl<P: Platform> SerialPool<P> {
    pub(super) fn new(consensus: &Consensus<P>) -> Arc<Self> {
        let Consensus { cx, replica, .. } = consensus.clone();
        Arc::new(Self { cx, replica, rates: Mutex::default(), blocks: Mutex::default() })
    }

    /// Gives a request that this node coordinates its serials, if the key has a use limit. Its rate is counted first.
    pub(super) async fn assign(
        &self,
        claim: &mut Claim,
        (core, limits): (&CertificateCore, UseLimits),
        (client, count): (PublicKey, usize),
    ) -> Result<(), Refusal> {
        // Release stale serials first: a new block is fetched only when none are held.
        claim.serials.take_if(|taken| limits.uses.is_none() || taken.of != (core.version, core.epoch));
        if limits.uses.is_some() && claim.serials.is_none() {
            if let Some(rate) = limits.rate.filter(|_| !claim.is_counted) {
                lock(&self.rates).count((client, core.key), count, rate, self.cx.now_ms())?;
                claim.is_counted = true;
            }
            claim.serials = Some(self.allocate(core, count).await?);
        }
        Ok(())
    }

    async fn allocate(&self, core: &CertificateCore, count: usize) -> Result<Allocation, Refusal> {
        let block = Arc::clone(lock(&self.blocks).entry((core.key, core.version)).or_default());
        for _ in 0..BLOCKS {
            let using = Arc::clone(&block.using).read_owned().await;
            if let Some(first) = block.take(core, count) {
                return Ok(Allocation { of: (core.version, core.epoch), first, _using: using });
            }
            drop(using);
            let _alone = block.using.write().await;
            // Another request may have fetched a block meanwhile.
            if !block.has(core, count) {
                let given = self.next_block(core, count).await?;
                let version = core.version;
                let next = given.first;
                let end = given.end();
                let epoch = given.epoch;
                *lock(&block.left) = Some(Remainder { version, next, end, epoch });
            }
        }
        let message = format!(
            "the serial numbers for the use limit of key `{}` run out faster than they are allocated",
            core.name
        );
        Err(Refusal::new(ErrorCode::Overloaded, message))
    }

    async fn next_block(&self, core: &CertificateCore, count: usize) -> Result<Serials, Refusal> {
        let key = core.key;
        let version = core.version;
        let node = self.cx.me;
        let given = || serials_of(&self.cx.tables(), &key, version, node).or_stop(&self.cx);
        let before = given()?;
        let end = before.map_or(0, |before| before.end());
        let least = u32::try_from(count).unwrap_or(u32::MAX);
        let payload = SerialsWanted::payload(&key, version, node, end, least);
        let signature = self.cx.identity.sign(Domain::Serials, &self.cx.cluster, &payload);
        let wanted = Payload::Serials(SerialsWanted { key, version, node, least, signature });
        // Keep requests for an exhausted key out of the log.
        self.replica.dry_run(&wanted)?;
        let (_, outcome) = self.replica.propose(&wanted, TIMEOUT).await?;
        // After a leader change it may have been committed twice, and refused the second time.
        match (given()?.filter(|given| Some(given) != before.as_ref()), outcome) {
            (Some(given), _) => Ok(given),
            (None, Outcome::Refused(refusal)) => Err(refusal),
            (None, _) => {
                Err(Refusal::new(ErrorCode::NotFresh, "this node has not yet applied its allocation of serial numbers"))
            }
        }
    }

    /// Drops the rest of a block that holders refuse.
    pub(super) fn discard(&self, core: &CertificateCore, claim: &mut Claim) {
        let block = lock(&self.blocks).get(&(core.key, core.version)).cloned();
        if let Some((refused, block)) = claim.serials.take().zip(block) {
            lock(&block.left).take_if(|left| (left.version, left.epoch) == refused.of);
        }
    }
}
