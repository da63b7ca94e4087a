//! Deals this node's shares to the custodians, and signs the manifests of backups.

use std::sync::Arc;
use std::time::Duration;

use symbolon_protocol::backup::VersionId;
use symbolon_protocol::backup::archive::Manifest;
use symbolon_protocol::backup::dealing::{Dealing, Recipients};
use symbolon_protocol::backup::snapshot::Origin;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::generate::ShareSecret;
use symbolon_protocol::id::{Digest, Epoch, KeyId, Threshold};
use symbolon_protocol::identity::Signature;
use symbolon_protocol::internal::backup::IncrementManifest;
use symbolon_protocol::internal::strict::{SetSummary, VoterStatement, Vouched, check_history, check_sets};
use symbolon_protocol::limits;
use symbolon_protocol::request::{Command, SignedRequest, VerifiedRequest};
use symbolon_protocol::state::backups::view::{OpenBackup, SnapshotPage};
use symbolon_protocol::state::{decide_right, records, unknown_client};
use symbolon_protocol::table::{Overlay, StoreFault};
use symbolon_protocol::wire::encode;

use super::in_background;
use super::views::{Held, HeldViews};
use crate::core::consensus::records::Records;
use crate::core::consensus::{Consensus, LeaseKeeper, Replica};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::Holder;
use crate::core::holder::recorder::UsageRecorder;
use crate::core::holder::shares::ShareStore;
use crate::core::types::{Environment as _, Platform};
use crate::store::{AnyTables, Store as _};

/// How long a node waits for an entry that another has applied.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);

type Request = VerifiedRequest<Command>;
type Answer<T> = Result<Result<T, Refusal>, StoreFault>;

/// The authorisation of a request to deal shares: which sharings, to which recipients, and with which threshold.
struct Permit {
    recipients: Recipients,
    threshold: Threshold,
    /// For each version of the request, its sharing if it may be dealt.
    sharings: Vec<Option<CertificateCore>>,
}

pub(crate) struct Escrow<P: Platform> {
    cx: Arc<NodeContext<P>>,
    lease: Arc<LeaseKeeper<P>>,
    shares: Arc<ShareStore<P>>,
    usage: Arc<UsageRecorder<P>>,
    replica: Arc<Replica<P>>,
    views: Arc<HeldViews>,
}

impl<P: Platform> Escrow<P> {
    pub(super) fn new(consensus: &Consensus<P>, holder: &Holder<P>) -> Arc<Self> {
        let Consensus { cx, lease, replica, .. } = consensus.clone();
        let shares = Arc::clone(&holder.shares);
        let usage = Arc::clone(&holder.usage);
        Arc::new(Self { cx, lease, shares, usage, replica, views: HeldViews::new() })
    }

    pub(crate) async fn certificates(
        &self,
        request: &Request,
        backup: Digest,
        after: Option<KeyId>,
    ) -> Result<Vec<u8>, Refusal> {
        self.read(request, backup, move |open| Ok(encode(&open.certificates(after)?))).await
    }

    pub(crate) async fn hold(&self, request: &Request, backup: Digest, at_least: u64) -> Result<Vec<u8>, Refusal> {
        self.await_applied(at_least).await;
        self.read(request, backup, |_| Ok(())).await?;
        let tables = self.cx.store.view();
        let held = in_background(&self.cx, move || Ok(Held { index: Origin::of(&tables)?.index, tables })).await?;
        let answer = encode(&held.index);
        self.views.hold::<P>(backup, held);
        Ok(answer)
    }

    /// Reads a page from the view that is held for a backup.
    pub(crate) async fn held_page(
        &self,
        request: &Request,
        backup: Digest,
        page: impl FnOnce(&OpenBackup<'_, AnyTables>) -> Answer<SnapshotPage> + Send + 'static,
    ) -> Result<Vec<u8>, Refusal> {
        self.read(request, backup, |_| Ok(())).await?;
        let held = self.views.get(&backup)?;
        let body = request.body().clone();
        let work = move || match OpenBackup::of(&held.tables, &backup, &body)? {
            Ok(open) => page(&open),
            Err(refusal) => Ok(Err(refusal)),
        };
        Ok(encode(&in_background(&self.cx, work).await??))
    }

    /// Signs a manifest if this node had the same state at its origin.
    pub(crate) async fn attest(&self, request: &Request, manifest: &Manifest) -> Result<Vec<u8>, Refusal> {
        let copy = manifest.clone();
        self.check_at(request, manifest.backup, manifest.origin.index, move |open| open.check(&copy)).await?;
        self.vouched(manifest.sign(&self.cx.identity))
    }

    /// Signs the manifest of the backup service's increment if this node had the same state at its origin.
    pub(crate) async fn attest_increment(
        &self,
        request: &Request,
        session: Digest,
        manifest: &IncrementManifest,
    ) -> Result<Vec<u8>, Refusal> {
        let copy = manifest.clone();
        self.check_at(request, session, manifest.origin.index, move |open| open.check_increment(&copy)).await?;
        self.vouched(manifest.sign(&self.cx.identity))
    }

    /// Vouches for sets of dealings, if this node has their certificates.
    pub(crate) async fn attest_dealings(
        &self,
        request: &Request,
        backup: Digest,
        sets: &[SetSummary],
    ) -> Result<Vec<u8>, Refusal> {
        self.read(request, backup, |_| Ok(())).await?;
        check_sets(&self.cx.tables(), sets).or_stop(&self.cx)??;
        self.vouched(VoterStatement::Dealings(sets.to_vec()).sign(&self.cx.identity, &self.cx.cluster))
    }

    /// Vouches for the root of this node's history at some size, such as that of an export.
    pub(crate) async fn attest_history(&self, size: u64, root: Digest) -> Result<Vec<u8>, Refusal> {
        self.await_applied(size.saturating_sub(1)).await;
        check_history(&self.cx.tables(), size, &root).or_stop(&self.cx)??;
        self.vouched(VoterStatement::History { size, root }.sign(&self.cx.identity, &self.cx.cluster))
    }

    /// The answer with a signature that this node has just made and, in a strict cluster, its voucher.
    fn vouched(&self, signature: Signature) -> Result<Vec<u8>, Refusal> {
        Ok(encode(&Vouched::new(signature, self.cx.vouchers.vouch(&signature)?)))
    }

    /// Runs a check on the state after an entry, which is rebuilt from the held view.
    async fn check_at(
        &self,
        request: &Request,
        backup: Digest,
        index: u64,
        check: impl FnOnce(&OpenBackup<'_, Overlay<'_, AnyTables>>) -> Answer<()> + Send + 'static,
    ) -> Result<(), Refusal> {
        self.await_applied(index).await;
        self.read(request, backup, |_| Ok(())).await?;
        let held = self.views.get(&backup)?;
        let body = request.body().clone();
        let records = Records::of(self.cx.store.clone());
        let genesis = self.cx.genesis.clone();
        let work = move || {
            let Some(tables) = held.advance((&records, &genesis), index)? else {
                let message = format!("this node cannot rebuild its state at entry {index}");
                return Ok(Err(Refusal::new(ErrorCode::WrongState, message)));
            };
            match OpenBackup::of(&tables, &backup, &body)? {
                Ok(open) => check(&open),
                Err(refusal) => Ok(Err(refusal)),
            }
        };
        in_background(&self.cx, work).await?
    }

    async fn await_applied(&self, index: u64) {
        let mut applied = self.replica.watch_applied();
        let wait = async move { applied.wait_for(|at| *at >= Some(index)).await.is_ok() };
        let _ = P::timeout(APPLY_TIMEOUT, wait).await;
    }

    /// Deals this node's shares of some versions to a backup's recipients. As with any use of a share, the dealings are
    /// released only after the usage record is durable and the request has been authorised a second time.
    pub(crate) async fn deal(
        &self,
        (signed, request): (&SignedRequest, &Request),
        backup: &Digest,
        versions: &[(VersionId, Epoch)],
    ) -> Result<Vec<u8>, Refusal> {
        let Permit { recipients, threshold, sharings } = self.permit(request, backup, versions).await?;
        let with_share = |core: CertificateCore| Some((self.shares.read(&core).ok()?, core));
        let shares: Vec<_> = sharings.into_iter().map(|core| core.and_then(with_share)).collect();
        let me = self.cx.me;
        let mut rng = self.cx.env.rng();
        let deal = move |held: Option<(ShareSecret, CertificateCore)>| {
            held.and_then(|(share, core)| Dealing::new(&core, (me, &share), (&recipients, threshold), &mut rng))
        };
        let dealings: Vec<_> = in_background(&self.cx, move || Ok(shares.into_iter().map(deal).collect())).await?;
        self.usage.log_grant(signed, request).await?;
        let still = self.permit(request, backup, versions).await?.sharings;
        let released: Vec<_> = dealings.into_iter().zip(still).map(|(dealing, core)| core.and(dealing)).collect();
        Ok(encode(&released))
    }

    /// Authorises from state that the lease shows to be current enough for every key that is named.
    async fn permit(
        &self,
        request: &Request,
        backup: &Digest,
        versions: &[(VersionId, Epoch)],
    ) -> Result<Permit, Refusal> {
        self.lease.await_fresh(request).await;
        let evidence = self.lease.evidence();
        let view = self.cx.store.view();
        let body = request.body();
        let client =
            records::client_of(&view, &body.client).or_stop(&self.cx)?.ok_or_else(|| unknown_client(request))?;
        decide_right(&view, &client, request).or_stop(&self.cx)??;
        let open = OpenBackup::of(&view, backup, body).or_stop(&self.cx)??;
        let staleness_ms = open.staleness_ms(versions.iter().map(|((key, _), _)| *key)).or_stop(&self.cx)??;
        let staleness_ms = staleness_ms.unwrap_or(limits::STALENESS_MS).into();
        if evidence.and_then(|evidence| evidence.fresh(self.cx.boot_ms(), staleness_ms)).is_none() {
            return Err(self.lease.not_fresh(staleness_ms));
        }
        self.lease.check_withdrawn(body)?;
        let (recipients, threshold) = open.recipients().or_stop(&self.cx)?;
        let sharings: Result<_, _> = versions.iter().map(|(version, epoch)| open.dealable(*version, *epoch)).collect();
        Ok(Permit { recipients, threshold, sharings: sharings.or_stop(&self.cx)? })
    }

    /// Reads from one consistent view, if the client may still collect the backup.
    async fn read<R: Send + 'static>(
        &self,
        request: &Request,
        backup: Digest,
        read: impl FnOnce(&OpenBackup<'_, AnyTables>) -> Result<R, StoreFault> + Send + 'static,
    ) -> Result<R, Refusal> {
        let view = self.cx.store.view();
        let body = request.body().clone();
        let work = move || match OpenBackup::of(&view, &backup, &body)? {
            Ok(open) => read(&open).map(Ok),
            Err(refusal) => Ok(Err(refusal)),
        };
        in_background(&self.cx, work).await?
    }
}
