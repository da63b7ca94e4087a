//! Requests that only read. Each is admitted here, then answered from the tables or by a component.

use std::sync::Arc;
use std::time::Duration;

use symbolon_protocol::blame::Proofs;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::events::Event;
use symbolon_protocol::events::question::{EventPage, Reader};
use symbolon_protocol::request::{Action, Path, SignedRequest};
use symbolon_protocol::schema::replicated;
use symbolon_protocol::state::records::ClientRecord;
use symbolon_protocol::state::view::{
    DoctorView, ExplainView, KeyView, MembersView, OperationView, StatusView, members_view,
};
use symbolon_protocol::state::{ceremonies, classes, foresee, policies, proposals, records, unknown_client, view};
use symbolon_protocol::table::read;
use symbolon_protocol::wire::encode;

use super::admission::Admission;
use super::orders::Orders;
use crate::core::audit::Audit;
use crate::core::audit::queries::AuditQueries;
use crate::core::consensus::Consensus;
use crate::core::consensus::lease::LeaseKeeper;
use crate::core::consensus::members::Members;
use crate::core::consensus::peers::Peers;
use crate::core::consensus::replica::Replica;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::dealing::Dealing;
use crate::core::dealing::attempts::Attempts;
use crate::core::health::Health;
use crate::core::health::doctor::Doctor;
use crate::core::health::events::EventFeed;
use crate::core::health::status::StatusReporter;
use crate::core::holder::Holder;
use crate::core::holder::blames::Blames;
use crate::core::holder::recorder::UsageRecorder;
use crate::core::types::Platform;

/// A page of operations as a node shows it: index of the state, the operations, the id to go on after.
pub type OperationPage = (u64, Vec<OperationView>, Vec<u8>);

/// The applied index, some items, and the name to continue after.
pub(crate) type Page<T> = (u64, Vec<T>, Option<String>);

/// Answers reads.
pub(crate) struct Reads<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    lease: Arc<LeaseKeeper<P>>,
    usage: Arc<UsageRecorder<P>>,
    attempts: Arc<Attempts<P>>,
    queries: Arc<AuditQueries<P>>,
    doctor: Arc<Doctor<P>>,
    events: Arc<EventFeed<P>>,
    status: Arc<StatusReporter<P>>,
    admission: Arc<Admission<P>>,
    orders: Arc<Orders<P>>,
    blames: Arc<Blames<P::Store>>,
}

impl<P: Platform> Reads<P> {
    pub(super) fn new(
        consensus: &Consensus<P>,
        holder: &Holder<P>,
        dealing: &Dealing<P>,
        audit: &Audit<P>,
        health: &Health<P>,
        admission: &Arc<Admission<P>>,
        orders: &Arc<Orders<P>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&consensus.cx),
            members: Arc::clone(&consensus.members),
            peers: Arc::clone(&consensus.peers),
            replica: Arc::clone(&consensus.replica),
            lease: Arc::clone(&consensus.lease),
            usage: Arc::clone(&holder.usage),
            attempts: Arc::clone(&dealing.attempts),
            queries: Arc::clone(&audit.queries),
            doctor: Arc::clone(&health.doctor),
            events: Arc::clone(&health.events),
            status: Arc::clone(&health.status),
            admission: Arc::clone(admission),
            orders: Arc::clone(orders),
            blames: Arc::clone(&holder.blames),
        })
    }

    /// A key with its certificates. While its shares are being made or moved, it is waited for the end of that, with so much timeout.
    ///
    /// # Errors
    /// `not_found`, `permission_denied`, or what the door says.
    pub(crate) async fn show_key(&self, request: &SignedRequest, timeout: Duration) -> Result<(u64, KeyView), Refusal> {
        let (verified, _) = self.admission.admit(request, Path::Read).await?;
        let Action::ShowKey { name } = &verified.body().action else { return Err(wrong_call()) };
        let unknown = || Refusal::new(ErrorCode::NotFound, format!("there is no key named `{name}`"));
        let view = || -> Result<KeyView, Refusal> {
            let record = records::key_named(&self.cx.tables(), name).or_stop(&self.cx)?;
            view::key_view(&self.cx.tables(), record.ok_or_else(unknown)?, self.cx.now_ms()).or_stop(&self.cx)
        };
        let mut key = view()?;
        if !timeout.is_zero() && !key.is_settled() {
            let settled = self.orders.watch_key(key.id, || view().map(|key| key.is_settled().then_some(key)));
            key = P::timeout(timeout, settled).await.unwrap_or_else(|_| view())?;
            // The right may be gone since.
            let client = self.cx.client(&verified)?.ok_or_else(|| unknown_client(&verified))?;
            self.admission.check_right(&client, &verified)?;
        }
        Ok((self.replica.applied_index().unwrap_or(0), self.attempts.refine_key(key)?))
    }

    /// As [`Core::list_keys`], optionally only with keys that the client may sign with.
    pub(crate) async fn key_page(&self, request: &SignedRequest, signing_only: bool) -> Result<Page<KeyView>, Refusal> {
        let (verified, client) = self.admission.admit(request, Path::Read).await?;
        let Action::ListKeys { after, limit, tags } = &verified.body().action else { return Err(wrong_call()) };
        let limit = usize::try_from(*limit).unwrap_or(1);
        let viewer = self.admission.viewer(&client, verified.body())?;
        let page = view::key_page(&self.cx.tables(), &viewer, after, limit, tags, self.cx.now_ms());
        let (visible, next) = page.or_stop(&self.cx)?;
        let mut keys = Vec::new();
        for key in visible {
            if !signing_only || viewer.may_sign(&self.cx.tables(), &key).or_stop(&self.cx)? {
                keys.push(self.attempts.refine_key(key)?);
            }
        }
        Ok((self.replica.applied_index().unwrap_or(0), keys, next))
    }

    /// A page of clients, and the name to go on after.
    ///
    /// # Errors
    /// `permission_denied`, or what the door says.
    pub(crate) async fn list_clients(&self, request: &SignedRequest) -> Result<Page<ClientRecord>, Refusal> {
        let (verified, _) = self.admission.admit(request, Path::Read).await?;
        let Action::ListClients { after, limit } = &verified.body().action else { return Err(wrong_call()) };
        let limit = usize::try_from(*limit).unwrap_or(1);
        let (clients, next) = view::client_page(&self.cx.tables(), after, limit).or_stop(&self.cx)?;
        Ok((self.replica.applied_index().unwrap_or(0), clients, next))
    }

    /// The members, and complete links after a version.
    ///
    /// # Errors
    /// What the door says.
    pub(crate) async fn list_members(&self, request: &SignedRequest) -> Result<MembersView, Refusal> {
        let (verified, _) = self.admission.admit_read(request).await?;
        let Action::ListMembers { after_version } = &verified.body().action else { return Err(wrong_call()) };
        let mut view = members_view(&self.cx.tables(), *after_version).or_stop(&self.cx)?;
        for member in &mut view.members {
            member.reachable = self.peers.is_reachable(member.id);
            let heard = self.peers.last_report(member.id).map(|heard| heard.status);
            let status = if member.id == self.cx.me { Some(self.replica.status()) } else { heard };
            if let Some(status) = status.filter(|_| member.reachable) {
                (member.raft, member.release, member.applied) =
                    (status.role, status.release, Some(status.applied_index));
            }
        }
        Ok(view)
    }

    /// A page of the share operations that run.
    ///
    /// # Errors
    /// What the door says.
    pub(crate) async fn list_operations(&self, request: &SignedRequest) -> Result<OperationPage, Refusal> {
        let (verified, client) = self.admission.admit_read(request).await?;
        let Action::ListOperations { after, limit } = &verified.body().action else { return Err(wrong_call()) };
        let limit = usize::try_from(*limit).unwrap_or(1);
        let viewer = self.admission.viewer(&client, verified.body())?;
        let page = view::operation_page(&self.cx.tables(), &viewer, after, limit).or_stop(&self.cx)?;
        let (mut operations, next) = page;
        for operation in &mut operations {
            self.attempts.refine(operation)?;
        }
        Ok((self.replica.applied_index().unwrap_or(0), operations, next))
    }

    /// Policies, groups, classes, what would be decided, what waits for approvals, or a ceremony: index of the state and the
    /// canonical answer to the action of the request.
    ///
    /// # Errors
    /// `permission_denied`, or what the door says; `not_found` and `invalid_argument` naming what does not exist.
    pub(crate) async fn read_policies(&self, request: &SignedRequest) -> Result<(u64, Vec<u8>), Refusal> {
        let (verified, client) = self.admission.admit_read(request).await?;
        let (tables, body) = (self.cx.tables(), verified.body());
        let answer = match &body.action {
            Action::ListPolicies => encode(&policies::shown(&tables).or_stop(&self.cx)?),
            Action::ListGroups { after, limit } => {
                let limit = usize::try_from(*limit).unwrap_or(1);
                let page = policies::group_page(&tables, after, limit).or_stop(&self.cx)?;
                encode(&page)
            }
            Action::ListClasses => encode(&classes::all(&tables).or_stop(&self.cx)?),
            Action::CheckPolicy { .. } => encode(&foresee(&tables, body).or_stop(&self.cx)??),
            Action::ListProposals => {
                let audits = self.admission.viewer(&client, body)?.audits().or_stop(&self.cx)?;
                encode(&proposals::list(&tables, &client, audits).or_stop(&self.cx)?)
            }
            Action::ShowCeremony { name } => encode(&ceremonies::show(&tables, name).or_stop(&self.cx)??),
            _ => return Err(wrong_call()),
        };
        Ok((self.replica.applied_index().unwrap_or(0), answer))
    }

    /// What this node did for a request. Auditors see everybody's requests, others their own.
    ///
    /// # Errors
    /// What the door says.
    pub(crate) async fn explain(&self, request: &SignedRequest) -> Result<Vec<ExplainView>, Refusal> {
        let (verified, client) = self.admission.admit(request, Path::Read).await?;
        let Action::Explain { request: asked } = &verified.body().action else { return Err(wrong_call()) };
        let own = self.usage.log().explain(asked).or_stop(&self.cx)?;
        let mut views = self.queries.explain_views(own)?;
        if !self.admission.viewer(&client, verified.body())?.explains().or_stop(&self.cx)? {
            views.retain(|view| view.client == client.name.as_str());
        }
        views.sort_by_key(|view| (view.time_ms, view.node));
        Ok(views)
    }

    /// What this node can prove against another, for auditors of all keys.
    ///
    /// # Errors
    /// `not_found` when there is nothing, `permission_denied`, or what the door says.
    pub(crate) async fn show_blame(&self, request: &SignedRequest) -> Result<Proofs, Refusal> {
        let (verified, _) = self.admission.admit_read(request).await?;
        let Action::ShowBlame { accused, number } = verified.body().action else { return Err(wrong_call()) };
        let (count, blame) = self.blames.show(accused, number).or_stop(&self.cx)?;
        let equivocation = self.lease.view().equivocations.into_iter().find(|proof| proof.node() == accused);
        if blame.is_none() && equivocation.is_none() {
            let (me, other) = (self.members.name_of(self.cx.me), self.members.name_of(accused));
            return Err(Refusal::new(
                ErrorCode::NotFound,
                format!("{me} can prove nothing of this kind against {other}"),
            ));
        }
        Ok(Proofs { accused, count, blame, equivocation })
    }

    /// Events for a client, as far as it may see them.
    ///
    /// # Errors
    /// `not_fresh` when this node lacks records of what comes next, `not_found` when they were removed because of their age, and what
    /// the door says.
    pub(crate) async fn read_events(&self, request: &SignedRequest) -> Result<EventPage, Refusal> {
        let (verified, client) = self.admission.admit_read(request).await?;
        let Action::ReadEvents { after, limit, filter } = &verified.body().action else { return Err(wrong_call()) };
        let tables = self.cx.tables();
        let reader = Reader::of(&tables, &client, verified.body()).or_stop(&self.cx)?;
        // Asked twice: what is left of an event must still be what was wanted, or a filter would tell of keys that are hidden.
        let shown = |event: Event| match filter.takes(&event) {
            true => Ok(reader.shown(&tables, event)?.filter(|event| filter.takes(event))),
            false => Ok(None),
        };
        self.events.page(*after, usize::try_from(*limit).unwrap_or(1), &shown).await
    }

    /// The encoded certificate of a key version. Certificates are public, so this needs no request.
    pub(crate) fn certificate(&self, core: &CertificateCore) -> Option<Vec<u8>> {
        let tables = self.cx.tables();
        let version = read(&tables, &replicated::version(&core.key, core.version)).ok()??;
        Some(encode(&records::shown_certificate(&tables, &core.key, &version).ok()??))
    }

    pub(crate) async fn cluster_status(&self, request: &SignedRequest, with_keys: bool) -> Result<StatusView, Refusal> {
        let (verified, client) = self.admission.admit_read(request).await?;
        self.status.report(&self.admission.viewer(&client, verified.body())?, with_keys).await
    }

    pub(crate) async fn run_doctor(&self, request: &SignedRequest) -> Result<DoctorView, Refusal> {
        let (verified, _) = self.admission.admit_read(request).await?;
        let Action::Doctor = verified.body().action else { return Err(wrong_call()) };
        self.doctor.examine().await
    }

    pub(crate) async fn query_audit(&self, request: &SignedRequest) -> Result<Vec<u8>, Refusal> {
        let (verified, _) = self.admission.admit_read(request).await?;
        let Action::Audit(question) = &verified.body().action else { return Err(wrong_call()) };
        self.queries.answer(question).await
    }
}

fn wrong_call() -> Refusal {
    Refusal::new(ErrorCode::InvalidArgument, "the request asks for something else than the call")
}
