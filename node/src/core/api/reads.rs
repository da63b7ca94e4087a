//! Requests that only read. Each is admitted here, then answered from the tables or by a component.

use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt as _;
use symbolon_protocol::attestation::{HolderQuote, qualifying_data};
use symbolon_protocol::audit::question::Question;
use symbolon_protocol::blame::Proofs;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::events::Event;
use symbolon_protocol::events::question::{EventPage, Reader};
use symbolon_protocol::id::{KeyId, KeyVersion};
use symbolon_protocol::internal::import::Asked;
use symbolon_protocol::internal::pki::{PkiCommand, PkiOperation};
use symbolon_protocol::internal::rsa_generation::{GenerationStatus, staged_size};
use symbolon_protocol::internal::strict::StrictCommand;
use symbolon_protocol::internal::{Query, is_known_at};
use symbolon_protocol::request::{
    Action, BackupCommand, CatalogCommand, ClientCommand, Command, ImportCommand, KeyCommand, LeaseCommand,
    LoginCommand, Path, RestoreCommand, SecretCommand, ServiceCommand, SessionCommand, SignedRequest, UsageCommand,
};
use symbolon_protocol::state::records::ClientRecord;
use symbolon_protocol::state::view::{DoctorView, ExplainView, KeyView, MembersView, OperationView};
use symbolon_protocol::state::{
    Viewer, ceremonies, classes, controls, foresee, policies, principals, proposals, records, unknown_client, view,
};
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::wire::encode;

use super::admission::{Admission, Admitted, Freshness, Read, marked_stale};
use super::backups::BackupQueries;
use crate::core::audit::{Audit, AuditQueries, UsageSearch, UsageTrimmer};
use crate::core::consensus::{Barriers, Consensus, Replica};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::dealing::Dealing;
use crate::core::dealing::attempts::Attempts;
use crate::core::dealing::imports::Imports;
use crate::core::health::StatusReport;
use crate::core::health::{Doctor, EventFeed, Health, StatusReporter};
use crate::core::holder::Holder;
use crate::core::holder::evaluation::Evaluations;
use crate::core::holder::recorder::UsageRecorder;
use crate::core::types::{Environment as _, Platform};
use crate::store::Store as _;

/// The applied index, a page of share operations, and the id to continue after.
pub type OperationPage = (u64, Vec<OperationView>, Vec<u8>);

/// The applied index, some items, and the name to continue after.
pub(crate) type Page<T> = (u64, Vec<T>, Option<String>);

/// Implements the read methods of [`crate::core::Core`], which documents them.
pub(crate) struct Reads<P: Platform> {
    cx: Arc<NodeContext<P>>,
    replica: Arc<Replica<P>>,
    barriers: Arc<Barriers<P>>,
    evaluations: Arc<Evaluations<P>>,
    attempts: Arc<Attempts<P>>,
    imports: Arc<Imports<P>>,
    queries: Arc<AuditQueries<P>>,
    search: Arc<UsageSearch<P>>,
    trimmer: Arc<UsageTrimmer<P>>,
    usage: Arc<UsageRecorder<P>>,
    doctor: Arc<Doctor<P>>,
    events: Arc<EventFeed<P>>,
    status: Arc<StatusReporter<P>>,
    admission: Arc<Admission<P>>,
    backups: BackupQueries<P>,
    /// Held while a listing scans the tables, so that only one runs at a time.
    listing: Arc<tokio::sync::Mutex<()>>,
}

impl<P: Platform> Reads<P> {
    pub(super) fn new(
        consensus: &Consensus<P>,
        (holder, dealing): (&Holder<P>, &Dealing<P>),
        audit: &Audit<P>,
        health: &Health<P>,
        admission: &Arc<Admission<P>>,
        backups: BackupQueries<P>,
    ) -> Self {
        Self {
            cx: Arc::clone(&consensus.cx),
            replica: Arc::clone(&consensus.replica),
            barriers: Arc::clone(&consensus.barriers),
            evaluations: Arc::clone(&holder.evaluations),
            attempts: Arc::clone(&dealing.attempts),
            imports: Arc::clone(&dealing.imports),
            queries: Arc::clone(&audit.queries),
            search: Arc::clone(&audit.search),
            trimmer: Arc::clone(&audit.trimmer),
            usage: Arc::clone(&holder.usage),
            doctor: Arc::clone(&health.doctor),
            events: Arc::clone(&health.events),
            status: Arc::clone(&health.status),
            admission: Arc::clone(admission),
            backups,
            listing: Arc::default(),
        }
    }

    pub(crate) async fn show_key(&self, read: Read<'_>, timeout: Duration) -> Result<(u64, KeyView), Refusal> {
        let query = self.admit(read).await?;
        let Some(Action::ShowKey { name }) = query.action() else { return Err(wrong_call()) };
        let unknown = || Refusal::new(ErrorCode::NotFound, format!("there is no key named `{name}`"));
        let view = || -> Result<KeyView, Refusal> {
            let record = records::key_named(&self.cx.tables(), name).or_stop(&self.cx)?;
            view::key_view(&self.cx.tables(), record.ok_or_else(unknown)?, self.cx.now_ms()).or_stop(&self.cx)
        };
        let mut key = view()?;
        if !timeout.is_zero() && !key.is_settled() {
            let settled = || view().map(|key| key.is_settled().then_some(key));
            let settled = self.cx.watch_key(key.id, self.replica.watch_applied(), settled);
            key = P::timeout(timeout, settled).await.unwrap_or_else(|_| view())?;
            // The permission may have been revoked during the wait.
            let client = self.cx.client(&query.request)?.ok_or_else(|| unknown_client(&query.request))?;
            self.admission.authorise(&client, &query.request)?;
        }
        Ok((self.applied(), self.attempts.refine_key(key)?))
    }

    pub(crate) async fn key_page(&self, read: Read<'_>, signing_only: bool) -> Result<Page<KeyView>, Refusal> {
        let query = self.admit(read).await?;
        let Some(Action::ListKeys { after, limit, tags }) = query.action() else { return Err(wrong_call()) };
        let tables = self.cx.tables();
        let viewer = self.viewer(&query)?;
        let (visible, next) =
            view::key_page(&tables, &viewer, after, page_size(*limit), tags, self.cx.now_ms()).or_stop(&self.cx)?;
        let mut keys = Vec::new();
        for key in visible {
            if !signing_only || viewer.may_sign(&tables, &key).or_stop(&self.cx)? {
                keys.push(self.attempts.refine_key(key)?);
            }
        }
        Ok((self.applied(), keys, next))
    }

    pub(crate) async fn list_clients(&self, read: Read<'_>) -> Result<Page<ClientRecord>, Refusal> {
        let query = self.admit(read).await?;
        let Some(Action::ListClients { after, limit }) = query.action() else { return Err(wrong_call()) };
        let (clients, next) = view::client_page(&self.cx.tables(), after, page_size(*limit)).or_stop(&self.cx)?;
        Ok((self.applied(), clients, next))
    }

    pub(crate) async fn list_members(&self, request: &SignedRequest) -> Result<MembersView, Refusal> {
        let query = self.admit(request).await?;
        let Some(Action::ListMembers { after_version }) = query.action() else { return Err(wrong_call()) };
        self.status.members(*after_version)
    }

    pub(crate) async fn list_operations(&self, read: Read<'_>) -> Result<OperationPage, Refusal> {
        let query = self.admit(read).await?;
        let Some(Action::ListOperations { after, limit }) = query.action() else { return Err(wrong_call()) };
        let tables = self.cx.tables();
        let viewer = self.viewer(&query)?;
        let (mut page, next) = view::operation_page(&tables, &viewer, after, page_size(*limit)).or_stop(&self.cx)?;
        for operation in &mut page {
            self.attempts.refine(operation)?;
        }
        Ok((self.applied(), page, next))
    }

    pub(crate) async fn read_policies(&self, read: Read<'_>, known_version: u32) -> Result<(u64, Vec<u8>), Refusal> {
        let query = self.admit(read).await?;
        let tables = self.cx.tables();
        let answer = match query.action().ok_or_else(wrong_call)? {
            Action::ListPolicies => encode(&policies::shown(&tables).or_stop(&self.cx)?),
            Action::ListGroups { after, limit } => {
                encode(&policies::group_page(&tables, after, page_size(*limit)).or_stop(&self.cx)?)
            }
            Action::ListClasses => encode(&classes::all(&tables).or_stop(&self.cx)?),
            Action::CheckPolicy { .. } => encode(&foresee(&tables, query.request.body()).or_stop(&self.cx)??),
            Action::ListProposals => {
                let is_auditor = self.viewer(&query)?.audits().or_stop(&self.cx)?;
                let mut views = proposals::list(&tables, &query.client, is_auditor).or_stop(&self.cx)?;
                views.retain(|view| is_known_at(known_version, &view.request));
                encode(&views)
            }
            Action::ShowCeremony { name } => {
                let shown @ (record, _) = &ceremonies::show(&tables, name).or_stop(&self.cx)??;
                // Clients of earlier releases cannot decode the request that creates an RSA key.
                if !is_known_at(known_version.max(4), &record.plan.request) {
                    let message = format!("the ceremony of key `{name}` needs a client of a newer release");
                    return Err(Refusal::new(ErrorCode::Unsupported, message));
                }
                encode(shown)
            }
            _ => return Err(wrong_call()),
        };
        Ok((self.applied(), answer))
    }

    pub(crate) async fn explain(&self, request: &SignedRequest) -> Result<Vec<ExplainView>, Refusal> {
        let query = self.admit(request).await?;
        let Some(Action::Explain { request: id }) = query.action() else { return Err(wrong_call()) };
        let mut views = self.queries.explain(id)?;
        if !self.viewer(&query)?.explains().or_stop(&self.cx)? {
            let own = principals::label_of(&self.cx.tables(), &query.client.key).or_stop(&self.cx)?;
            views.retain(|view| view.client == own);
        }
        views.sort_by_key(|view| (view.time_ms, view.node));
        Ok(views)
    }

    pub(crate) async fn show_blame(&self, request: &SignedRequest) -> Result<Proofs, Refusal> {
        let query = self.admit(request).await?;
        let Some(&Action::ShowBlame { accused, number }) = query.action() else { return Err(wrong_call()) };
        self.status.proofs(accused, number)
    }

    pub(crate) async fn read_events(&self, request: &SignedRequest) -> Result<EventPage, Refusal> {
        let query = self.admit(request).await?;
        let tables = self.cx.tables();
        let Some(Action::ReadEvents { after, limit, filter }) = query.action() else { return Err(wrong_call()) };
        let reader = Reader::of(&tables, &query.client, query.request.body()).or_stop(&self.cx)?;
        // The filter runs again on the redacted event, or a match would reveal keys that the client may not see.
        let select = |event: Event| match filter.takes(&event) {
            true => Ok(reader.shown(&tables, event)?.filter(|event| filter.takes(event))),
            false => Ok(None),
        };
        self.events.page(*after, page_size(*limit), &select).await
    }

    pub(crate) async fn cluster_status(
        &self,
        request: &SignedRequest,
        with_keys: bool,
    ) -> Result<StatusReport, Refusal> {
        let query = self.admit(request).await?;
        self.status.report(&self.viewer(&query)?, with_keys).await
    }

    pub(crate) async fn run_doctor(&self, request: &SignedRequest) -> Result<DoctorView, Refusal> {
        let Some(Action::Doctor) = self.admit(request).await?.action() else { return Err(wrong_call()) };
        self.doctor.examine().await
    }

    pub(crate) async fn query_audit(&self, read: Read<'_>) -> Result<Vec<u8>, Refusal> {
        let query = self.admit(read).await?;
        let Some(Action::Audit(question)) = query.action() else { return Err(wrong_call()) };
        if let (Freshness::Current { .. }, Question::Log { page, .. }) = (read.freshness, question) {
            self.queries.check_kept(page)?;
        }
        self.queries.answer(question).await
    }

    pub(crate) async fn query(&self, read: Read<'_>, attachment: &[u8]) -> Result<(Option<u64>, Vec<u8>), Refusal> {
        let query = self.admit(read).await?;
        match (query.index, self.answer(read.request, query, attachment).await) {
            (None, Err(refusal)) => Err(marked_stale(refusal)),
            (index, answer) => Ok((index, answer?)),
        }
    }

    async fn answer(&self, request: &SignedRequest, query: Admitted, attachment: &[u8]) -> Result<Vec<u8>, Refusal> {
        match &query.request.body().action {
            &Command::Usage(UsageCommand::Read { from, limit }) => {
                Ok(encode(&self.trimmer.records(from, limit).await?))
            }
            Command::Usage(UsageCommand::Search { from, filter }) => {
                Ok(encode(&self.search.page(*from, *filter.clone()).await?))
            }
            Command::Usage(UsageCommand::Summarise(key)) => {
                Ok(encode(&self.usage.counter.summary(key).await.or_stop(&self.cx)?))
            }
            Command::Backup(command) if !matches!(command, BackupCommand::Show { .. }) => {
                self.backups.backup(request, &query, command).await
            }
            Command::Service(
                command @ (ServiceCommand::Increment { .. }
                | ServiceCommand::ExtendedIncrement { .. }
                | ServiceCommand::ThirdFormatIncrement { .. }
                | ServiceCommand::Attest { .. }),
            ) => self.backups.service(&query, command).await,
            Command::Strict(command) if *command != StrictCommand::Show => self.backups.strict(&query, command).await,
            Command::Restore(command) if *command != RestoreCommand::ShowSteps => {
                self.backups.restore(command, attachment).await
            }
            &Command::Import(ImportCommand::Offer(version)) => {
                let key = query.request.body().key.ok_or_else(wrong_call)?;
                Ok(encode(&self.imports.offer(Asked { key, version, client: query.client.key }).await?))
            }
            &Command::Import(ImportCommand::Deliver { version, attachment: digest }) => {
                let key = query.request.body().key.ok_or_else(wrong_call)?;
                let client = query.client.key;
                let imports = Arc::clone(&self.imports);
                let bytes = attachment.to_vec();
                let deliver = async move { imports.deliver(Asked { key, version, client }, &digest, &bytes).await };
                run_to_end::<P>(deliver.map_ok(|()| encode(&()))).await
            }
            Command::Key(KeyCommand::ShowControls) => {
                let key = query.request.body().key.ok_or_else(wrong_call)?;
                let last_use = |version| self.evaluations.last_uses.get(key, version);
                Ok(encode(&controls::view(&self.cx.tables(), &key, last_use).or_stop(&self.cx)?))
            }
            &Command::Key(KeyCommand::ShowGeneration(version)) => {
                let key = query.request.body().key.ok_or_else(wrong_call)?;
                Ok(encode(&Box::pin(self.generation_status(&key, version)).await.or_stop(&self.cx)?))
            }
            Command::Key(KeyCommand::Attest { version, challenge }) => {
                self.attest(&query.request.body().key.ok_or_else(wrong_call)?, *version, challenge).await
            }
            Command::Secret(SecretCommand::List { .. } | SecretCommand::ListFolder { .. })
            | Command::Catalog(CatalogCommand::List { .. })
            | Command::Client(ClientCommand::ListUsers(_))
            | Command::Config(_)
            | Command::Lease(LeaseCommand::List { .. })
            | Command::Pki(PkiCommand { operation: PkiOperation::List { .. }, .. })
            | Command::Login(LoginCommand::ListRoles { .. })
            | Command::Session(SessionCommand::List { .. }) => self.list_from_tables(query).await,
            _ => Self::read_tables(&self.cx, &query),
        }
    }

    /// Looks at the stages in their order, so that a version which advances meanwhile is not missed.
    async fn generation_status(&self, key: &KeyId, version: KeyVersion) -> Result<GenerationStatus, StoreFault> {
        if let Some(job) = self.attempts.rsa_generation(key, version)? {
            return Ok(GenerationStatus::Running(job));
        }
        if let Some(size) = staged_size(&self.cx.tables(), key, version)? {
            return Ok(GenerationStatus::Staged(size));
        }
        let barrier = self.barriers.confirm_activation(key, version).await?;
        Ok(barrier.map_or(GenerationStatus::Other, |(report, vouchers)| GenerationStatus::Activated(report, vouchers)))
    }

    async fn attest(&self, key: &KeyId, version: KeyVersion, challenge: &str) -> Result<Vec<u8>, Refusal> {
        let certificate = match self.cx.version_record(key, version).or_stop(&self.cx)? {
            Some(record) => records::shown_certificate(&self.cx.tables(), key, &record).or_stop(&self.cx)?,
            None => None,
        };
        let core = certificate.map(|certificate| certificate.core).filter(|core| core.holders.contains(&self.cx.me));
        let core = core.ok_or_else(|| Refusal::new(ErrorCode::NotFound, "this node holds no share of that version"))?;
        let quote = self.cx.env.quote(qualifying_data(&core, &self.cx.identity.public(), challenge)).await?;
        Ok(encode(&HolderQuote::new(quote, &core, &self.cx.identity)))
    }

    /// Answers from one view of the tables, because a secret spans several rows.
    fn read_tables(cx: &NodeContext<P>, Admitted { request, client, .. }: &Admitted) -> Result<Vec<u8>, Refusal> {
        Query { client, body: request.body(), now_ms: cx.now_ms() }.answer(&cx.store.view()).or_stop(cx)?
    }

    /// Answers a listing on a blocking thread, because it may read every row.
    async fn list_from_tables(&self, query: Admitted) -> Result<Vec<u8>, Refusal> {
        let cx = Arc::clone(&self.cx);
        // The guard goes with the work, which continues if the client has gone.
        let listing = Arc::clone(&self.listing).lock_owned().await;
        let answer = move || (Self::read_tables(&cx, &query), drop(listing)).0;
        P::spawn_blocking(answer)
            .await
            .unwrap_or_else(|_| Err(Refusal::new(ErrorCode::Unreachable, "the node is stopping")))
    }

    /// Returns the encoded certificate of a key version. Certificates are public, so no signed request is needed.
    pub(crate) fn certificate(&self, core: &CertificateCore) -> Option<Vec<u8>> {
        self.cx.revisions.read(|| {
            let version = self.cx.version_record(&core.key, core.version).ok()??;
            Some(encode(&records::shown_certificate(&self.cx.tables(), &core.key, &version).ok()??))
        })
    }

    async fn admit(&self, read: impl Into<Read<'_>>) -> Result<Admitted, Refusal> {
        let Read { request, freshness } = read.into();
        self.admission.admit(request, Path::Read, freshness).await
    }

    fn viewer<'a>(&self, query: &'a Admitted) -> Result<Viewer<'a>, Refusal> {
        Viewer::of(&self.cx.tables(), &query.client, query.request.body()).or_stop(&self.cx)
    }

    fn applied(&self) -> u64 {
        self.replica.applied_index().unwrap_or(0)
    }
}

fn page_size(limit: u32) -> usize {
    usize::try_from(limit).unwrap_or(1)
}

/// Finishes work that stores a share even if the client has gone, because a write that is abandoned halfway could
/// escape its erasure.
pub(super) async fn run_to_end<P: Platform>(
    work: impl Future<Output = Result<Vec<u8>, Refusal>> + Send + 'static,
) -> Result<Vec<u8>, Refusal> {
    let (answer, answered) = tokio::sync::oneshot::channel();
    P::spawn(async move { drop(answer.send(work.await)) });
    answered.await.unwrap_or_else(|_| Err(Refusal::new(ErrorCode::Unreachable, "the node is stopping")))
}

pub(super) fn wrong_call() -> Refusal {
    Refusal::new(ErrorCode::InvalidArgument, "the signed request does not match the call that carries it")
}
