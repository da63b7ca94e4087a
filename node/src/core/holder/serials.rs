//! Serial numbers that a coordinator allocates for keys with a use limit (`docs/spec/rules.md`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::entry::{Payload, SerialsWanted};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{Epoch, KeyId, KeyVersion};
use symbolon_protocol::identity::Domain;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::VerifiedRequest;
use symbolon_protocol::sign::meter::Meter;
use symbolon_protocol::state::{Serials, serials_of};
use tokio::sync::{OwnedRwLockReadGuard, RwLock};

use crate::core::consensus::Consensus;
use crate::core::consensus::replica::Replica;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::Platform;

/// How long it may take to get serials.
const SERIALS: Duration = Duration::from_secs(3);
/// Blocks that a request may wait for, while others use them up.
const BLOCKS: usize = 4;

/// The block of serials for a key. Holders take those of the newest one only, so another is asked for when nobody uses this one.
#[derive(Default)]
struct Stock {
    left: Mutex<Option<Left>>,
    using: Arc<RwLock<()>>,
}

/// What is left of a block.
struct Left {
    version: KeyVersion,
    next: u64,
    end: u64,
    epoch: Epoch,
}

/// Serials of a request that is under way.
pub(super) struct Taken {
    /// The shares that they are for.
    pub(super) of: (KeyVersion, Epoch),
    /// The first of them.
    pub(super) first: u64,
    _using: OwnedRwLockReadGuard<()>,
}

impl Stock {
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

impl Left {
    /// The next serial when so many are taken; none when there are too few, or they are for other shares.
    fn after(&self, core: &CertificateCore, count: usize) -> Option<u64> {
        let next = self.next.saturating_add(u64::try_from(count).ok()?);
        ((self.version, self.epoch) == (core.version, core.epoch) && next <= self.end).then_some(next)
    }
}

/// Blocks of serials obtained through the log.
pub(crate) struct SerialPool<P: Platform> {
    cx: Arc<NodeContext<P>>,
    replica: Arc<Replica<P>>,
    /// Client rates. Holders count too late to keep a client from using up serials.
    asked: Mutex<Meter>,
    stock: Mutex<BTreeMap<KeyId, Arc<Stock>>>,
}

impl<P: Platform> SerialPool<P> {
    pub(super) fn new(consensus: &Consensus<P>) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&consensus.cx),
            replica: Arc::clone(&consensus.replica),
            asked: Mutex::default(),
            stock: Mutex::default(),
        })
    }

    /// Counts a request before it takes serials: who is over the rate must not use them up.
    pub(super) fn count_asked(&self, key: KeyId, verified: &VerifiedRequest, rate: u32) -> Result<(), Refusal> {
        let body = verified.body();
        lock(&self.asked).count((body.client, key), body.messages.len(), rate, self.cx.now_ms())
    }

    /// Serials for the signatures of a request that this node coordinates.
    pub(super) async fn take_serials(&self, core: &CertificateCore, count: usize) -> Result<Taken, Refusal> {
        let stock = Arc::clone(lock(&self.stock).entry(core.key).or_default());
        for _ in 0..BLOCKS {
            let using = Arc::clone(&stock.using).read_owned().await;
            if let Some(first) = stock.take(core, count) {
                return Ok(Taken { of: (core.version, core.epoch), first, _using: using });
            }
            drop(using);
            let _alone = stock.using.write().await;
            // Somebody else may have got some meanwhile.
            if !stock.has(core, count) {
                let given = self.get_serials(core, count).await?;
                let (version, next, end, epoch) = (core.version, given.first, given.end(), given.epoch);
                *lock(&stock.left) = Some(Left { version, next, end, epoch });
            }
        }
        let message = format!("serials of key `{}` are used faster than they are given", core.name);
        Err(Refusal::new(ErrorCode::Overloaded, message))
    }

    /// Has the next block ordered.
    async fn get_serials(&self, core: &CertificateCore, count: usize) -> Result<Serials, Refusal> {
        let (key, version, node) = (core.key, core.version, self.cx.me);
        let given = || serials_of(&self.cx.tables(), &key, version, node).or_stop(&self.cx);
        let before = given()?;
        let (end, least) = (before.map_or(0, |before| before.end()), u32::try_from(count).unwrap_or(u32::MAX));
        let payload = SerialsWanted::payload(&key, version, node, end, least);
        let signature = self.cx.identity.sign(Domain::Serials, &self.cx.cluster, &payload);
        let wanted = Payload::Serials(SerialsWanted { key, version, node, least, signature });
        // Whoever asks for signatures that there are no more of gets no place in the log.
        self.replica.dry_run(&wanted)?;
        let (_, outcome) = self.replica.propose(&wanted, SERIALS).await?;
        // When a leader was lost it may have been ordered twice, of which the second was refused.
        match (given()?.filter(|given| Some(given) != before.as_ref()), outcome) {
            (Some(given), _) => Ok(given),
            (None, Outcome::Refused(refusal)) => Err(refusal),
            (None, _) => {
                Err(Refusal::new(ErrorCode::NotFresh, "this node has not heard yet of the serials that it got"))
            }
        }
    }

    /// Forgets what is left of serials that holders do not take.
    pub(super) fn drop_serials(&self, core: &CertificateCore, refused: &Taken) {
        let stock = lock(&self.stock).get(&core.key).cloned();
        if let Some(stock) = stock {
            lock(&stock.left).take_if(|left| (left.version, left.epoch) == refused.of);
        }
    }
}
