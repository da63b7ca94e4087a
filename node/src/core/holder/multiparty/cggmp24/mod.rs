//! ECDSA below state version 3: the search for Paillier primes, the set-ups of signer sets, and CGGMP24 sessions.

mod bridge;
mod paillier;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::Digest;
use symbolon_protocol::multiparty::paillier::{Material, Setup};
use symbolon_protocol::multiparty::{Signer, Signers, Status};
use symbolon_protocol::wire::Bytes;

use self::paillier::PaillierStore;
pub(in crate::core::holder) use self::paillier::SLOT as PAILLIER_SLOT;
use super::recent::{Failures, RecentSets};
use super::sessions::{Ended, Releaser, Sessions, Terms, no_release};
use super::slots::{Slots, Taken};
use crate::core::context::NodeContext;
use crate::core::holder::shares::ShareStore;
use crate::core::lock;
use crate::core::types::{Environment as _, Platform, Priority};

/// The most set-ups that run at once.
const SETUPS: usize = 2;
/// The timeout of a set-up, for each signer.
const SETUP_TIMEOUT: Duration = Duration::from_secs(150);
/// How long a finished set-up is not run again, in milliseconds. Slower signers may still be finishing it.
const COOL_DOWN_MS: u64 = 60_000;

pub(super) struct Cggmp24<P: Platform> {
    cx: Arc<NodeContext<P>>,
    sessions: Arc<Sessions<P>>,
    failures: Arc<Failures<P>>,
    pub(super) paillier: Arc<PaillierStore<P>>,
    /// The slots for signing sessions, one for each core.
    pub(super) signing_slots: Slots,
    setup_slots: Slots,
    setting_up: Mutex<Vec<Signers>>,
    just_set_up: RecentSets,
}

impl<P: Platform> Cggmp24<P> {
    pub(super) fn new(sessions: Arc<Sessions<P>>, shares: Arc<ShareStore<P>>, failures: Arc<Failures<P>>) -> Arc<Self> {
        let cx = Arc::clone(&sessions.cx);
        Arc::new(Self {
            paillier: PaillierStore::open(Arc::clone(&cx), shares),
            signing_slots: Slots::new(cx.me, cx.env.cores()),
            setup_slots: Slots::new(cx.me, SETUPS),
            setting_up: Mutex::default(),
            just_set_up: RecentSets::default(),
            cx,
            sessions,
            failures,
        })
    }

    /// Adds this node's primes and set-ups to the answer to a probe.
    pub(super) fn report(&self, status: &mut Status) {
        self.paillier.wake.notify_one();
        for signers in lock(&self.setting_up).iter().chain(&self.just_set_up.at(self.cx.boot_ms())) {
            status.sets.entry(signers.clone()).or_default().is_setting_up = true;
        }
        let material = self.paillier.material();
        status.primes = material.found();
        for (signers, setup) in material.setups() {
            status.sets.entry(signers.clone()).or_default().setup = Some(setup.digest());
        }
    }

    pub(super) fn setup_of(&self, signers: &Signers) -> Option<Arc<Setup>> {
        self.paillier.material().setups().get(signers).cloned()
    }

    /// Starts a set-up in the background, unless it is running.
    pub(super) fn set_up(self: &Arc<Self>, id: Digest, signers: &Signers) -> Result<(), Refusal> {
        let mut running = lock(&self.setting_up);
        if running.contains(signers) || self.just_set_up.at(self.cx.boot_ms()).contains(signers) {
            return Ok(());
        }
        let (primes, generation) = {
            let material = self.paillier.material();
            (material.primes(), material.generation())
        };
        let primes =
            primes.ok_or_else(|| Refusal::new(ErrorCode::Overloaded, "this node is still searching for primes"))?;
        let this = Arc::clone(self);
        let slot = self.setup_slots.take(self.sessions.cx.me, 1)?;
        running.push(signers.clone());
        let timeout = SETUP_TIMEOUT * u32::try_from(signers.len()).unwrap_or(1);
        let signers = signers.clone();
        let terms = Terms { id, signers, priority: Priority::Low, timeout, round_timeout: timeout, quota: 4 << 20 };
        P::spawn(async move {
            tracing::info!(signers = ?terms.signers, "starting a Paillier set-up");
            let ended = bridge::run(&this.sessions, (&terms, slot), &no_release, move |session, rng| {
                session.set_up(&primes, rng)
            });
            // An absent signer counts too: nothing else would make coordinators try another set.
            if let Ok(setup) = this.failures.note(&terms.signers, Ended { was_opened: true, ..ended.await }) {
                // A set-up contains its primes, so keeping it after they were replaced would keep the old primes.
                let keep = |material: &mut Material| {
                    if material.generation() == generation {
                        material.add_setup(terms.signers.clone(), setup)
                    }
                };
                this.paillier.update(keep).await;
                this.just_set_up.insert(&terms.signers, this.cx.boot_ms() + COOL_DOWN_MS);
                tracing::info!(signers = ?terms.signers, "finished a Paillier set-up");
            }
            lock(&this.setting_up).retain(|signers| *signers != terms.signers);
        });
        Ok(())
    }

    pub(super) async fn sign(
        &self,
        terms: (&Terms, Taken),
        release: Releaser<'_>,
        (signer, payload_type, messages): (Signer, String, Vec<Bytes>),
    ) -> Ended<Vec<Bytes>> {
        bridge::run(&self.sessions, terms, release, move |session, rng| {
            session.sign(&signer, (&payload_type, &messages), rng)
        })
        .await
    }
}
