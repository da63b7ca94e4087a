//! The client service: decode, ask the core, encode.

mod envelope;
mod strict;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use subtle::ConstantTimeEq as _;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{Digest, KeyId, NodeId};
use symbolon_protocol::identity::{PublicKey, Signature};
use symbolon_protocol::internal::envelope::needs_envelope;
use symbolon_protocol::internal::strict::{Vouchers, switch_record};
use symbolon_protocol::internal::{Protocol, knows_extensions_at};
use symbolon_protocol::limits;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{AsCommand, RequestBody, RequestSignature, SignatureRole, SignedRequest};
use symbolon_protocol::state::sessions;
use symbolon_protocol::state::view::KeyView;
use symbolon_protocol::state::{links, records};
use symbolon_protocol::suite::KeySuite;
use symbolon_protocol::wire::{Bytes, Wire, encode};
use symbolon_rpc::anonymous::Account;
use symbolon_rpc::bootstrap::genesis_proof;
use symbolon_rpc::convert::to_status;
use symbolon_rpc::dispatch::run_on;
use symbolon_rpc::stream::{self, Replies};
use symbolon_rpc::v1::symbolon_server::{Symbolon, SymbolonServer};
use symbolon_rpc::v1::{
    AuditReply, BlameReply, Call, DoctorReply, EventsReply, ExplainReply, GenesisReply, GenesisRequest, HelloReply,
    HelloRequest, KeyReply, ListClientsReply, ListKeysReply, ListMembersReply, ListOperationsReply, NumberedCall,
    OrderReply, PoliciesReply, QueryCall, QueryReply, SignCall, SignReply, StatusReply,
};
use symbolon_rpc::{PROTOCOL_VERSION_NEWEST, PROTOCOL_VERSION_OLDEST, negotiate};
use tokio::runtime::Handle;
use tokio::sync::SemaphorePermit;
use tonic::{Request, Response, Status, Streaming};

use crate::core::StatusReport;
use crate::core::types::{Environment, NodeTypes, Transport};
use crate::core::{Core, Evaluated, Freshness, Read, Signatures};
use crate::metrics::Entered;
use crate::store::Store;

use super::room::{ClientPermits, RequestLimiter};

/// One message from a client, bytes: the largest sign request with its framing.
pub const CALL_BYTES: usize = limits::MESSAGES_BYTES + 64 * 1024;

/// The client service.
pub struct ClientService<C: NodeTypes, T: Transport, S: Store, E: Environment> {
    core: Core<C, T, S, E>,
    limiter: Arc<RequestLimiter>,
    /// The runtime of the core's own tasks.
    control: Handle,
}

/// The number of permits that must be free for a read to be allowed to wait.
const FREE_TO_WAIT: usize = 512;

/// A request that is worked on, and since when.
struct InFlight<'a> {
    begun: Instant,
    _permit: SemaphorePermit<'a>,
    _open: Entered<'a>,
}

/// What a request holds until it is answered.
struct Taken<'a> {
    _share: Option<ClientPermits<'a>>,
    _vouchers: Vouchers,
}

impl<C: NodeTypes, T: Transport, S: Store, E: Environment> ClientService<C, T, S, E> {
    /// The service, ready to be served; at most `requests` are worked on at the same time.
    /// If it is served on another runtime than `control`, which started the core, it needs the layer
    /// [`Dispatch`](symbolon_rpc::dispatch::Dispatch).
    pub fn server(core: Core<C, T, S, E>, requests: usize, control: Handle) -> SymbolonServer<Self> {
        SymbolonServer::new(Self { core, limiter: Arc::new(RequestLimiter::new(requests)), control })
            .max_decoding_message_size(CALL_BYTES)
    }

    /// Takes a permit for a request, or refuses it as overloaded before queues grow.
    fn enter(&self) -> Result<InFlight<'_>, Status> {
        let begun = Instant::now();
        let permit = self.limiter.enter().ok_or_else(|| self.turn_away())?;
        Ok(InFlight { begun, _permit: permit, _open: self.core.counters().requests_open.enter() })
    }

    /// Charges a request to its client's permits. Many messages cost more: two more signatures take as long as another
    /// request. Nobody who is not registered gets more.
    fn share(&self, body: &RequestBody<impl AsCommand>, messages: usize) -> Result<Option<ClientPermits<'_>>, Status> {
        let more = messages.min(limits::MESSAGES_PER_REQUEST) / 2;
        if more > 0 && !self.is_registered(&body.client) {
            return Ok(None);
        }
        self.limiter
            .share((*body.client.as_bytes(), *body.request_id.as_bytes()), more)
            .map(Some)
            .ok_or_else(|| self.turn_away())
    }

    /// The request of a call, with the permits charged to its client, since even a read may wait for a majority. Its
    /// signature is to be verified before anything is waited for.
    fn take(&self, call: Request<Call>) -> Result<(SignedRequest, Taken<'_>), Status> {
        let account = self.account_of(&call)?;
        let (request, vouchers) = self.take_vouched(call.into_inner())?;
        self.authenticate(&account, &request);
        let share = request.unverified_body().map_or(Ok(None), |body| self.share(&body, 0))?;
        Ok((request, Taken { _share: share, _vouchers: vouchers }))
    }

    fn is_registered(&self, client: &PublicKey) -> bool {
        matches!(sessions::requester(&self.core.state_tables(), client, self.core.clock_ms()), Ok(Some(_)))
    }

    /// Lifts the limits of an anonymous connection if this is a valid request of a registered client.
    fn authenticate(&self, account: &Account, request: &SignedRequest) {
        // The cheap check comes first, so that strangers cause no second verification.
        if account.is_anonymous()
            && request.signatures.first().is_some_and(|first| self.is_registered(&first.signer))
            && let Ok(verified) = request.verify_command(&self.core.cluster())
            && self.is_registered(&verified.body().client)
            && verified.check_time(self.core.clock_ms()).is_ok()
        {
            account.authenticate();
        }
    }

    /// Coordinates a request for signatures or for an evaluation.
    async fn use_shares(&self, account: &Account, call: SignCall) -> Result<SignReply, Status> {
        let mut reply = self.coordinate(account, call).await?;
        if !reply.certificate.is_empty() {
            reply.activations = self.prove_encoded([reply.certificate.as_ref()]).await;
        }
        Ok(reply)
    }

    async fn coordinate(&self, account: &Account, call: SignCall) -> Result<SignReply, Status> {
        let SignCall { call, messages, known_certificate, excluded, envelope, vouchers } = call;
        // Nothing is verified while all permits are taken. A request holds none while it awaits verification: anybody
        // can name a client.
        drop(self.enter()?);
        self.core.check_not_far_behind().map_err(|refusal| to_status(&refusal))?;
        if !envelope.is_empty() {
            return Box::pin(self.reply_to_envelope(account, &envelope, &vouchers)).await;
        }
        let call = call.unwrap_or_default();
        let verifiable = Verifiable::by(&call);
        let (request, _vouchers) = self.take_vouched(call)?;
        self.authenticate(account, &request);
        let verified = self.core.coordinator().verify_arrival(&request).await;
        let in_flight = self.enter()?;
        let verified = verified.or_else(|refusal| self.note(&in_flight, "sign", &request, Err(refusal)))?;
        let _share = self.share(verified.body(), messages.len())?;
        let _signing = self.core.counters().signing_open.enter();
        let messages: Vec<Bytes> = messages.into_iter().map(|message| Bytes(message.to_vec())).collect();
        match verified.into_action() {
            Ok(verified) if verified.body().key.is_some_and(is_multiparty) => {
                let core = self.core.clone();
                let own = request.clone();
                let signing = Box::pin(async move { core.multiparty().coordinate(&own, verified, &messages).await });
                let signed = run_on(&self.control, signing).await;
                let signed = signed.and_then(|signed| verifiable.check_extensions(&signed.core).map(|()| signed));
                let Signatures { signatures, core, holders, attempts } =
                    self.note(&in_flight, "sign", &request, signed)?;
                self.core.counters().signed(attempts);
                let reply = self.reply_under(&core, holders.into_iter(), &known_certificate);
                Ok(SignReply {
                    signatures: signatures.into_iter().map(|one| one.0.into()).collect(),
                    attempts,
                    ..reply
                })
            }
            Ok(verified) => {
                let signed = self.core.coordinator().coordinate_verified(request.clone(), verified, messages).await;
                let signed = self.note(&in_flight, "sign", &request, signed)?;
                self.core.counters().signed(signed.attempts);
                Ok(SignReply {
                    signatures: signed.signatures.iter().map(|signature| signature.to_vec().into()).collect(),
                    attempts: signed.attempts,
                    ..self.reply_under(&signed.core, signed.holders.iter().copied(), &known_certificate)
                })
            }
            Err(verified) => {
                let what = verified.body().action.name();
                let excluded = excluded
                    .into_iter()
                    .take(limits::ROSTER_NODES)
                    .filter_map(|node| NodeId::new(node.try_into().ok()?));
                let evaluating =
                    self.core.evaluations().coordinate((request.clone(), verified), messages, excluded.collect());
                let Evaluated { contributions, core } = match Box::pin(evaluating).await {
                    // It is counted when it comes back in an envelope.
                    Err(refusal) if needs_envelope(&refusal) => return Err(to_status(&refusal)),
                    evaluated => self.note(&in_flight, what, &request, evaluated)?,
                };
                let reply = self.reply_under(&core, contributions.iter().map(|one| one.node), &known_certificate);
                Ok(SignReply { contributions: contributions.iter().map(bytes_of).collect(), ..reply })
            }
        }
    }

    /// A reply that says whose shares were used, with their certificate unless the client knows it.
    fn reply_under(&self, core: &CertificateCore, holders: impl Iterator<Item = NodeId>, known: &[u8]) -> SignReply {
        let certificate = (known != core.digest().as_bytes()).then(|| self.core.certificate_bytes(core)).flatten();
        SignReply {
            version: core.version.get(),
            epoch: core.epoch.get(),
            coordinator: self.core.me().get().into(),
            holders: holders.map(|node| node.get().into()).collect(),
            certificate: certificate.unwrap_or_default().into(),
            ..SignReply::default()
        }
    }

    fn turn_away(&self) -> Status {
        self.core.counters().turned_away.fetch_add(1, Ordering::Relaxed);
        let message =
            "this node has too many requests in flight, in total or from this client, or is already handling this one";
        to_status(&Refusal::new(ErrorCode::Overloaded, message))
    }

    /// Counts and logs the end of a request, with its id, so that it can be followed across nodes.
    fn note<R>(
        &self,
        in_flight: &InFlight<'_>,
        what: &'static str,
        request: &SignedRequest,
        result: Result<R, Refusal>,
    ) -> Result<R, Status> {
        self.core.counters().request(what, &result, in_flight.begun.elapsed());
        let id = || {
            let body = request.unverified_body();
            body.map_or_else(|_| "unreadable".to_owned(), |body| body.request_id.to_string())
        };
        match result {
            Ok(reply) => {
                tracing::debug!(request = %id(), what, "request answered");
                Ok(reply)
            }
            Err(refusal) => {
                tracing::info!(request = %id(), what, code = %refusal.code, message = %refusal.message, "request refused");
                Err(to_status(&refusal))
            }
        }
    }
}

fn take_request(call: Call) -> Result<SignedRequest, Status> {
    let bad = |what: &str| to_status(&Refusal::new(ErrorCode::InvalidArgument, what));
    if call.signatures.len() > limits::REQUEST_SIGNATURES {
        return Err(bad("the request carries too many signatures"));
    }
    let mut signatures = Vec::new();
    for signature in call.signatures {
        let role =
            u8::try_from(signature.role).ok().and_then(|role| SignatureRole::from_parts(role, &signature.touch).ok());
        let Some(role) = role else { return Err(bad("a signature has an unknown role")) };
        let signer = signature.signer.as_ref().try_into().ok().and_then(|key| PublicKey::from_bytes(key).ok());
        let bytes: Option<[u8; 64]> = signature.signature.as_ref().try_into().ok();
        let (Some(signer), Some(bytes)) = (signer, bytes) else { return Err(bad("a signature is malformed")) };
        signatures.push(RequestSignature { role, signer, signature: Signature::from_bytes(bytes) });
    }
    let request = SignedRequest { body: Bytes(call.body.to_vec()), signatures };
    request.check_size(limits::SECRET_REQUEST_BYTES).map_err(|refusal| to_status(&refusal))?;
    Ok(request)
}

fn freshness_of(call: &Call) -> Result<Freshness, Status> {
    let Some(current) = &call.current else { return Ok(Freshness::Any) };
    let proved = match current.proved_leaf.as_ref().try_into() {
        Ok(leaf) => Some((current.proved_index, Digest::from_bytes(leaf))),
        Err(_) if current.proved_leaf.is_empty() => None,
        Err(_) => return Err(to_status(&Refusal::new(ErrorCode::InvalidArgument, "the hash of a leaf has 32 bytes"))),
    };
    Ok(Freshness::Current { proved })
}

fn bytes_of(value: &impl Wire) -> prost::bytes::Bytes {
    encode(value).into()
}

fn is_multiparty(key: KeyId) -> bool {
    match key.suite().spec().protocol {
        Protocol::CoordinatedFrost => false,
        Protocol::Multiparty(_) => true,
    }
}

/// Which certificates a caller's release can verify.
#[derive(Clone, Copy)]
struct Verifiable {
    suites: &'static [KeySuite],
    state_version: u32,
}

impl Verifiable {
    fn by(call: &Call) -> Self {
        let suites: &[KeySuite] = match call.state_version {
            _ if !call.all_suites => &[KeySuite::Ed25519],
            ..=2 => &KeySuite::ALL,
            3.. => KeySuite::KNOWN,
        };
        Self { suites, state_version: call.state_version }
    }

    fn includes(self, core: &CertificateCore) -> bool {
        self.suites.contains(&core.key.suite()) && knows_extensions_at(self.state_version, core)
    }

    /// Refuses a version whose certificate has an extension that the caller does not know. It would take a signature
    /// for a forgery.
    fn check_extensions(self, core: &CertificateCore) -> Result<(), Refusal> {
        if knows_extensions_at(self.state_version, core) {
            return Ok(());
        }
        let message = format!(
            "version {} of key `{}` is {}, which this client cannot verify: install a newer release",
            core.version,
            core.name,
            core.extension_name()
        );
        Err(Refusal::new(ErrorCode::Unsupported, message))
    }

    /// Refuses an ML-DSA key to a caller that does not know the suite, and would show it as Ed25519.
    fn check_key(self, key: &KeyView) -> Result<(), Refusal> {
        let newest = key.versions.iter().rev().find_map(|version| version.certificate.as_ref());
        newest.filter(|_| key.id.suite().is_ml_dsa()).map_or(Ok(()), |newest| self.check_extensions(&newest.core))
    }
}

/// A key for a client. It would take a certificate that it cannot verify for a forgery, so it is not shown that one.
fn key_bytes(mut key: KeyView, verifiable: Verifiable) -> prost::bytes::Bytes {
    for version in &mut key.versions {
        version.certificate.take_if(|certificate| !verifiable.includes(&certificate.core));
    }
    bytes_of(&key)
}

#[tonic::async_trait]
impl<C: NodeTypes, T: Transport, S: Store, E: Environment> Symbolon for ClientService<C, T, S, E> {
    async fn hello(&self, request: Request<HelloRequest>) -> Result<Response<HelloReply>, Status> {
        let theirs = request.into_inner();
        if negotiate(theirs.oldest, theirs.newest).is_none() {
            let message = format!(
                "this node speaks protocol versions {PROTOCOL_VERSION_OLDEST} to {PROTOCOL_VERSION_NEWEST} (release {})",
                env!("CARGO_PKG_VERSION")
            );
            return Err(to_status(&Refusal::new(ErrorCode::VersionUnknown, message)));
        }
        Ok(Response::new(HelloReply {
            oldest: PROTOCOL_VERSION_OLDEST,
            newest: PROTOCOL_VERSION_NEWEST,
            cluster_id: self.core.cluster().as_bytes().to_vec().into(),
            time_ms: self.core.clock_ms(),
            release: env!("CARGO_PKG_VERSION").to_owned(),
            state_version: records::cluster(&self.core.state_tables()).map_or(0, |cluster| cluster.state_version),
        }))
    }

    async fn show_genesis(&self, request: Request<GenesisRequest>) -> Result<Response<GenesisReply>, Status> {
        let _in_flight = self.enter()?;
        let expected = genesis_proof(&self.core.cluster(), &self.core.public_key());
        if !bool::from(expected.as_bytes().as_slice().ct_eq(&request.get_ref().proof)) {
            return Err(to_status(&Refusal::new(ErrorCode::WrongCluster, "this node belongs to another cluster")));
        }
        let switch = switch_record(&self.core.state_tables()).ok().flatten();
        let switch_pin = switch.map(|switch| switch.pin.to_string()).unwrap_or_default();
        Ok(Response::new(GenesisReply { genesis: bytes_of(self.core.genesis()), switch_pin }))
    }

    async fn order(&self, request: Request<Call>) -> Result<Response<OrderReply>, Status> {
        let in_flight = self.enter()?;
        let verifiable = Verifiable::by(request.get_ref());
        let (request, _taken) = self.take(request)?;
        let committed = self.note(&in_flight, "order", &request, self.core.commit_request(request.clone()).await)?;
        let links = match committed.outcome {
            Outcome::MembershipChanged { version, .. } => {
                let after = version.saturating_sub(limits::LINKS as u64);
                links::links_after(&self.core.state_tables(), after, limits::LINKS).ok()
            }
            _ => None,
        };
        let mut vouchers = self.vouchers_of(links.as_deref().unwrap_or_default())?;
        vouchers.merge(&committed.vouchers);
        // The commit is reported even if its certificates cannot be proved.
        let activations = self.prove_keys(committed.key.as_slice()).await.unwrap_or_default();
        Ok(Response::new(OrderReply {
            vouchers: vouchers.to_field().into(),
            links: links.map(|links| bytes_of(&links)).unwrap_or_default(),
            index: committed.index,
            outcome: bytes_of(&committed.outcome),
            key: committed.key.map(|key| KeyReply {
                index: committed.index,
                key: key_bytes(key, verifiable),
                time_ms: self.core.clock_ms(),
                activations,
            }),
            barrier: committed.barrier.map(|report| bytes_of(&report)).unwrap_or_default(),
        }))
    }

    async fn sign(&self, request: Request<SignCall>) -> Result<Response<SignReply>, Status> {
        self.use_shares(&self.account_of(&request)?, request.into_inner()).await.map(Response::new)
    }

    type SignStreamStream = Replies;

    async fn sign_stream(&self, request: Request<Streaming<NumberedCall>>) -> Result<Response<Replies>, Status> {
        let service = Arc::new(Self {
            core: self.core.clone(),
            limiter: Arc::clone(&self.limiter),
            control: self.control.clone(),
        });
        let account = self.account_of(&request)?;
        stream::answer(request, move |call| {
            let service = Arc::clone(&service);
            let account = account.clone();
            async move { service.use_shares(&account, call).await }
        })
    }

    async fn show_key(&self, request: Request<Call>) -> Result<Response<KeyReply>, Status> {
        let in_flight = self.enter()?;
        // A waiting read holds a permit that others may need, so it waits only while enough are free.
        let may_wait = self.limiter.free() >= FREE_TO_WAIT;
        let timeout_ms = if may_wait { request.get_ref().patience_ms.min(limits::KEY_PATIENCE_MS) } else { 0 };
        let timeout = Duration::from_millis(timeout_ms.into());
        let verifiable = Verifiable::by(request.get_ref());
        let freshness = freshness_of(request.get_ref())?;
        let (request, _taken) = self.take(request)?;
        let read = Read { request: &request, freshness };
        let shown = self.core.show_key(read, timeout).await;
        let shown = shown.and_then(|(index, key)| verifiable.check_key(&key).map(|()| (index, key)));
        let (index, key) = self.note(&in_flight, "show key", &request, shown)?;
        let activations = self.prove_keys(std::slice::from_ref(&key)).await?;
        Ok(Response::new(KeyReply {
            index,
            key: key_bytes(key, verifiable),
            time_ms: self.core.clock_ms(),
            activations,
        }))
    }

    async fn list_keys(&self, request: Request<Call>) -> Result<Response<ListKeysReply>, Status> {
        let in_flight = self.enter()?;
        let signing_only = request.get_ref().signing_only;
        let verifiable = Verifiable::by(request.get_ref());
        let freshness = freshness_of(request.get_ref())?;
        let (request, _taken) = self.take(request)?;
        let read = Read { request: &request, freshness };
        let page = self.core.key_page(read, signing_only).await;
        let (index, keys, next) = self.note(&in_flight, "list keys", &request, page)?;
        Ok(Response::new(ListKeysReply {
            index,
            activations: self.prove_keys(&keys).await?,
            keys: keys.into_iter().map(|key| key_bytes(key, verifiable)).collect(),
            next: next.unwrap_or_default(),
            time_ms: self.core.clock_ms(),
        }))
    }

    async fn list_clients(&self, request: Request<Call>) -> Result<Response<ListClientsReply>, Status> {
        let in_flight = self.enter()?;
        let freshness = freshness_of(request.get_ref())?;
        let (request, _taken) = self.take(request)?;
        let read = Read { request: &request, freshness };
        let (index, clients, next) =
            self.note(&in_flight, "list clients", &request, self.core.list_clients(read).await)?;
        let clients = clients.iter().map(bytes_of).collect();
        Ok(Response::new(ListClientsReply { index, clients, next: next.unwrap_or_default() }))
    }

    async fn query(&self, request: Request<QueryCall>) -> Result<Response<QueryReply>, Status> {
        let in_flight = self.enter()?;
        let attachment = request.get_ref().attachment.clone();
        let request = request.map(|query| query.call.unwrap_or_default());
        let freshness = freshness_of(request.get_ref())?;
        let (request, _taken) = self.take(request)?;
        let read = Read { request: &request, freshness };
        let (index, answer) =
            self.note(&in_flight, "query", &request, self.core.indexed_query(read, &attachment).await)?;
        Ok(Response::new(QueryReply { answer: answer.into(), index }))
    }

    async fn list_operations(&self, request: Request<Call>) -> Result<Response<ListOperationsReply>, Status> {
        let in_flight = self.enter()?;
        let freshness = freshness_of(request.get_ref())?;
        let (request, _taken) = self.take(request)?;
        let read = Read { request: &request, freshness };
        let (index, operations, next) =
            self.note(&in_flight, "list operations", &request, self.core.list_operations(read).await)?;
        let operations = operations.iter().map(bytes_of).collect();
        Ok(Response::new(ListOperationsReply { index, operations, next: next.into() }))
    }

    async fn list_members(&self, request: Request<Call>) -> Result<Response<ListMembersReply>, Status> {
        let in_flight = self.enter()?;
        let (request, _taken) = self.take(request)?;
        let members = self.note(&in_flight, "list members", &request, self.core.list_members(&request).await)?;
        let vouchers = self.vouchers_of(&members.links)?.to_field().into();
        Ok(Response::new(ListMembersReply { view: bytes_of(&members), vouchers }))
    }

    async fn status(&self, request: Request<Call>) -> Result<Response<StatusReply>, Status> {
        let in_flight = self.enter()?;
        let with_keys = !request.get_ref().without_keys;
        let (request, _taken) = self.take(request)?;
        let StatusReport { status, problems, write_margins } =
            self.note(&in_flight, "status", &request, self.core.health(&request, with_keys).await)?;
        let lease = bytes_of(&self.core.lease_view());
        Ok(Response::new(StatusReply {
            status: bytes_of(&status),
            lease,
            problems: bytes_of(&problems),
            write_margins: bytes_of(&write_margins),
        }))
    }

    async fn explain(&self, request: Request<Call>) -> Result<Response<ExplainReply>, Status> {
        let in_flight = self.enter()?;
        let (request, _taken) = self.take(request)?;
        let records = self.note(&in_flight, "explain", &request, self.core.explain(&request).await)?;
        let records = records.iter().map(bytes_of).collect();
        Ok(Response::new(ExplainReply { records, node: self.core.me().get().into() }))
    }

    async fn doctor(&self, request: Request<Call>) -> Result<Response<DoctorReply>, Status> {
        let in_flight = self.enter()?;
        let (request, _taken) = self.take(request)?;
        let view = self.note(&in_flight, "doctor", &request, self.core.doctor(&request).await)?;
        Ok(Response::new(DoctorReply { view: bytes_of(&view) }))
    }

    async fn read_policies(&self, request: Request<Call>) -> Result<Response<PoliciesReply>, Status> {
        let in_flight = self.enter()?;
        let call = request.get_ref();
        let known_version = if call.all_commands { call.state_version.max(2) } else { 1 };
        let freshness = freshness_of(request.get_ref())?;
        let (request, _taken) = self.take(request)?;
        let read = Read { request: &request, freshness };
        let (index, answer) =
            self.note(&in_flight, "read policies", &request, self.core.policies_answer(read, known_version).await)?;
        Ok(Response::new(PoliciesReply { index, answer: answer.into() }))
    }
    async fn audit(&self, request: Request<Call>) -> Result<Response<AuditReply>, Status> {
        let in_flight = self.enter()?;
        let freshness = freshness_of(request.get_ref())?;
        let (request, _taken) = self.take(request)?;
        let read = Read { request: &request, freshness };
        let answer = self.note(&in_flight, "audit", &request, self.core.audit(read).await)?;
        Ok(Response::new(AuditReply { answer: answer.into() }))
    }

    async fn show_blame(&self, request: Request<Call>) -> Result<Response<BlameReply>, Status> {
        let in_flight = self.enter()?;
        let (request, _taken) = self.take(request)?;
        let proofs = self.note(&in_flight, "show blame", &request, self.core.show_blame(&request).await)?;
        Ok(Response::new(BlameReply { proofs: bytes_of(&proofs) }))
    }

    async fn read_events(&self, request: Request<Call>) -> Result<Response<EventsReply>, Status> {
        let in_flight = self.enter()?;
        let (request, _taken) = self.take(request)?;
        let page = self.note(&in_flight, "read events", &request, self.core.read_events(&request).await)?;
        Ok(Response::new(EventsReply { page: bytes_of(&page) }))
    }
}
