//! symbolond as a process: files, hardening, listeners, signals; and `dev`, which runs several of them.

mod check;
mod cpu;
mod data;
mod dev;
pub mod handover;
mod overrides;
mod raft_logs;
mod reload;
mod scrub;
mod threads;
mod workers;

use std::collections::BTreeMap;
use std::future::{Ready, pending, ready};
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::future::BoxFuture;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::time::TimeValLike as _;
use nix::time::ClockId;
use rand_core::{OsRng, RngCore as _};
use symbolon_protocol::attestation::Quote;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::genesis::Member;
use symbolon_protocol::id::{Digest, NodeId};
use symbolon_protocol::internal::strict::NodeKey;
use symbolon_protocol::internal::strict::vouching_identity;
use symbolon_protocol::state::records::STATE_VERSION;
use symbolon_protocol::state::view::Check;
use symbolon_rpc::anonymous::Meter;
use symbolon_rpc::dispatch::{Dispatch, run_on};
use symbolon_rpc::serve::{AcceptLimits, Acceptor, incoming, incoming_anonymous};
use symbolon_rpc::strict::Vouching;
use symbolon_rpc::{serve as rpc_serve, tls};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};

pub use self::check::{check, repair, show_seal};
use self::data::DataDirectory;
pub use self::dev::dev_run;
use self::overrides::AddressOverrides;
use self::reload::Reloader;
use self::scrub::Scrubber;
pub use self::threads::Node;
use crate::config::Config;
use crate::core::consensus::boots::{Arrival, PeerBoots};
use crate::core::consensus::store_identity::{last_boot, open_store};
use crate::core::disk::DiskHealth;
use crate::core::types::{EntryBytes, Environment, LeaderId, OutcomeBytes, Priority, no_tpm};
use crate::core::{Core, Parts};
use crate::harden::harden_process;
use crate::host::Host;
use crate::link::Peers;
use crate::link::inbound::PeerService;
use crate::link::outbound::Links;
use crate::load::{Loaded, load};
use crate::ports::ports;
use crate::seal::{FileVault, SealError, SealKey, SlotFile, Tpm};
use crate::serve::metrics::Page;
use crate::serve::{client::ClientService, health, metrics};
use crate::store::rocks::{self, Closing, RocksStore};
use crate::store::suspect;
use crate::webhook::config::open_all;

openraft::declare_raft_types!(
    /// Raft on tokio.
    pub TokioTypes: D = EntryBytes, R = OutcomeBytes, NodeId = u64, Node = openraft::EmptyNode,
    LeaderId = LeaderId, AsyncRuntime = openraft_rt_tokio::TokioRuntime,
);

/// Connections of peers at once.
const PEER_CONNECTIONS: usize = 1024;

/// The core as symbolond runs it.
pub type Daemon = Core<TokioTypes, Links, RocksStore, System>;

/// See [`run_until`].
pub type Task = fn(Node) -> BoxFuture<'static, Result<(), String>>;

/// The system's clock and entropy, and the machine.
#[derive(Debug, Clone)]
pub struct System {
    host: Arc<Host>,
    overrides: Arc<AddressOverrides>,
    scrubber: Arc<Scrubber>,
    /// Locked for each quote.
    tpm: Option<Arc<tokio::sync::Mutex<Tpm>>>,
}

impl Environment for System {
    type Rng = OsRng;

    fn now_ms(&self) -> u64 {
        day_ms()
    }

    fn boot_ms(&self) -> u64 {
        // Every kernel has this clock; the start made sure.
        let now = ClockId::CLOCK_BOOTTIME.now().map_or(0, |now| now.num_milliseconds());
        u64::try_from(now).unwrap_or(0)
    }

    fn rng(&self) -> OsRng {
        OsRng
    }

    async fn examine(&self, me: Option<&Member>) -> Vec<Check> {
        let mut checks = self.host.examine();
        if let Some(me) = me {
            checks.push(ports(me).await);
        }
        checks.extend(self.overrides.check(me));
        checks
    }

    async fn quote(&self, data: Digest) -> Result<Quote, Refusal> {
        let tpm = self.tpm.clone().ok_or_else(no_tpm)?.lock_owned().await;
        let quoted = tokio::task::spawn_blocking(move || tpm.quote(&data)).await.unwrap_or_else(|e| Err(e.to_string()));
        quoted.map_err(|why| Refusal::new(ErrorCode::Internal, why))
    }

    fn override_addresses(&self, peers: &mut BTreeMap<NodeId, Member>) {
        self.overrides.apply(peers);
    }

    fn spawn_worker(&self, priority: Priority, work: Box<dyn FnOnce() + Send>) {
        workers::spawn(priority, work);
    }

    fn compute(&self, priority: Priority, work: Box<dyn FnOnce() + Send>) {
        workers::queue(priority, work);
    }

    fn compute_rsa(&self, work: Box<dyn FnOnce() + Send>) {
        workers::queue_rsa(work);
    }

    fn cores(&self) -> usize {
        workers::cores()
    }

    fn thread_time(&self) -> Duration {
        ClockId::CLOCK_THREAD_CPUTIME_ID.now().map(Duration::from).unwrap_or_default()
    }

    fn storage_time(&self) -> Duration {
        cpu::time_of_threads(|name| name == "wal-flush" || name.starts_with("rocksdb"))
    }

    fn process_time(&self) -> Duration {
        let all = ClockId::CLOCK_PROCESS_CPUTIME_ID.now().map(Duration::from).unwrap_or_default();
        // Asking for this figure causes a scrub, which is no part of the work that it measures.
        all.saturating_sub(cpu::time_of_threads(|name| name == scrub::THREAD))
    }

    fn open_files(&self) -> Option<(u64, u64)> {
        crate::host::open_files()
    }

    fn disk_free(&self) -> u64 {
        self.host.disk_free()
    }

    fn disk_health(&self) -> DiskHealth {
        self.scrubber.health()
    }

    fn request_scrub(&self) -> u64 {
        self.scrubber.request()
    }
}

fn open_slots(loaded: &Loaded) -> Result<SlotFile, String> {
    open_slots_with(loaded, SlotFile::open)
}

type OpenSlots = fn(&Path, &SealKey, [u8; 32], u16) -> Result<SlotFile, SealError>;

fn open_slots_with(loaded: &Loaded, open: OpenSlots) -> Result<SlotFile, String> {
    let path = loaded.config.slots();
    let cluster = *loaded.genesis.cluster_id().as_bytes();
    let fresh = !rocks::directory(&loaded.config.data).exists();
    let open = if fresh && !path.exists() { SlotFile::create } else { open };
    let slots = loaded.with_seal_key(|key| open(&path, key, cluster, loaded.me.get()))?;
    let slots = slots.map_err(|e| e.to_string())?;
    // Refused before RocksDB creates an empty store in its place.
    let store = rocks::directory(&loaded.config.data);
    if slots.sequence() > 0 && matches!(store.join("CURRENT").try_exists(), Ok(false)) {
        return Err(format!(
            "{}: the store is missing, although this node has run before. Is its file system mounted? If the store is \
             lost, this node is quarantined: replace it (`symbolon member replace`)",
            store.display()
        ));
    }
    Ok(slots)
}

/// The clock of this machine, milliseconds since 1970.
fn day_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// The slot file remembers the boot that was counted last: a store that counts lower has lost what it had written.
fn check_boot(slots: &SlotFile, store: &RocksStore) -> Result<(), String> {
    let counted = last_boot(store)?;
    if slots.sequence() <= counted {
        return Ok(());
    }
    Err(format!(
        "the store is older than the key slots (boot {counted} after {}): it was restored or lost its latest \
         writes. This node is quarantined: it must not sign or vote again with this identity. Replace it \
         (`symbolon member replace`)",
        slots.sequence()
    ))
}

/// The line with the key that a switch to strictness binds to this node. The node may be running.
///
/// # Errors
/// When its files cannot be read, or its identity cannot be unsealed.
pub fn strict_key(config: &Path) -> Result<String, String> {
    drop(harden_process());
    let loaded = load(config, None)?;
    Ok(NodeKey::of(&loaded.identity, &loaded.genesis.cluster_id()).to_string())
}

/// Runs a node until it is told to stop or must stop; with a join ticket when it was not a member from the beginning.
///
/// # Errors
/// Why it did not start, or why it stopped on purpose.
pub fn run(path: &Path, ticket: Option<&Path>) -> Result<(), String> {
    run_until(path, ticket, |_| Box::pin(pending()))
}

/// Like [`run`], but the node also stops when a task that is given the node ends. Benchmarks drive a node this way.
///
/// # Errors
/// As [`run`], or the task's.
pub fn run_until(path: &Path, ticket: Option<&Path>, task: Task) -> Result<(), String> {
    // Unsealing can take seconds, in which a reload must not end the process.
    SigSet::from(Signal::SIGHUP).thread_block().map_err(|e| e.to_string())?;
    let protections = harden_process();
    let data = DataDirectory::inspect(path)?;
    let loaded = load(path, ticket)?;
    let reloader = Reloader::new(path.to_owned(), &loaded.config)?;
    loaded.keep_ticket()?;
    for warning in protections.iter().filter(|it| !it.is_needless()).filter_map(|it| it.warning.as_ref()) {
        tracing::warn!(%warning, "process hardening is incomplete");
    }
    let host = Host {
        data: loaded.config.data.clone(),
        slots: loaded.config.slots(),
        connections: (PEER_CONNECTIONS + loaded.config.max_connections) as u64,
        protections,
        safeguards: symbolon_protocol::state::view::Safeguards {
            seal: loaded.config.seal.name().to_owned(),
            retention_days: loaded.config.audit.retention_days,
            usage_log_keep_mib: loaded.config.audit.usage_log_keep_mib,
        },
        has_metrics: loaded.config.metrics.listen.is_some(),
        free: Default::default(),
    };
    let no_threads = |error| format!("cannot start threads: {error}");
    let control = threads::control().map_err(no_threads)?;
    let workers = threads::workers(loaded.config.worker_threads()).map_err(no_threads)?;
    let mut closing = None;
    let result = control.block_on(serve(loaded, &data, host, reloader, (workers.handle(), task), &mut closing));
    // Every task goes, and with the last of them the store.
    drop((workers, control));
    if let Some(closing) = closing {
        close(closing, &result);
    }
    result
}

/// A scrub cannot be interrupted, and keeps the store open. All that was acknowledged is synced, so the process may just end.
#[expect(unsafe_code, reason = "`process::exit` would run RocksDB's destructors while it works")]
fn close(closing: Closing, result: &Result<(), String>) {
    const TIMEOUT: Duration = Duration::from_secs(10);
    let (closed, waiting) = std::sync::mpsc::channel::<()>();
    let failure = result.clone().err();
    let _ = std::thread::Builder::new().spawn(move || {
        if waiting.recv_timeout(TIMEOUT) == Err(std::sync::mpsc::RecvTimeoutError::Timeout) {
            failure.iter().for_each(|reason| tracing::error!(%reason, "the node has failed"));
            tracing::info!("stopping without waiting for the store to close");
            // SAFETY: `_exit` has no preconditions.
            unsafe { nix::libc::_exit(failure.is_some().into()) }
        }
    });
    closing.wait();
    drop(closed);
}

async fn open_core(loaded: &Loaded, data: &DataDirectory) -> Result<(RocksStore, FileVault, Arrival), String> {
    let mut slots = open_slots(loaded)?;
    let directory = rocks::directory(&loaded.config.data);
    suspect::verify_if_marked(&directory)?;
    suspect::clear(&directory);
    let store = RocksStore::open(&directory).map_err(|e| format!("{}: {e}", directory.display()))?;
    let mut random = [0; 16];
    OsRng.fill_bytes(&mut random);
    // Before anything is counted, so that starting again and again does not wear the difference out.
    check_boot(&slots, &store)?;
    let cluster = loaded.genesis.cluster_id();
    data.consume_store_id(&store, cluster, loaded.me).await?;
    let boot = open_store(&store, cluster, loaded.me, random).await?;
    slots.set_sequence(boot.counter).map_err(|e| e.to_string())?;
    let arrival = Arrival::new(&store, boot).map_err(|e| e.to_string())?;
    Ok((store, FileVault::new(slots).map_err(|e| e.to_string())?, arrival))
}

async fn serve(
    loaded: Loaded,
    data: &DataDirectory,
    host: Host,
    reloader: Reloader,
    (workers, task): (&Handle, Task),
    closing: &mut Option<Closing>,
) -> Result<(), String> {
    ClockId::CLOCK_BOOTTIME.now().map_err(|e| format!("this system has no CLOCK_BOOTTIME: {e}"))?;
    let hangup = signal(SignalKind::hangup()).map_err(|e| e.to_string())?;
    SigSet::from(Signal::SIGHUP).thread_unblock().map_err(|e| e.to_string())?;
    let hooks = open_all(&loaded.config.webhook)?;
    let (store, vault, arrival) = open_core(&loaded, data).await?;
    let boot = arrival.boot;
    *closing = Some(store.closing());
    let Loaded { config, genesis, identity, me, followed, .. } = loaded;
    let genesis = Arc::new(genesis);
    let cluster = genesis.cluster_id();
    tracing::info!(node = %me, %cluster, name = %genesis.name, boot = boot.counter, "symbolond starting");
    tracing::info!(worker_threads = config.worker_threads(), curve_backend = cpu::curve_backend(), "using the CPU");
    if genesis.administrators.len() < 2 {
        tracing::warn!("the genesis file has only one administrator: register a second in case that identity is lost");
    }
    std::fs::write(config.data.join("pid"), std::process::id().to_string()).map_err(|e| e.to_string())?;
    let peers = run_on(workers, bind(config.peer_bind.clone())).await?;
    let clients = run_on(workers, bind(config.client_bind.clone())).await?;
    let asked = match &config.metrics.listen {
        Some(address) => Some(bind(address.clone()).await?),
        None => None,
    };
    // Nobody is a peer before the core has looked who is a member.
    let known = Peers::new(BTreeMap::new());
    let peer_tls = tls::peer_server_config(&identity, known.allowed()).map_err(|e| e.to_string())?;
    let client_tls = tls::client_server_config(&identity).map_err(|e| e.to_string())?;
    let vouching = Vouching::of_node(&genesis, &identity);
    let peer_acceptor = Acceptor::new(peer_tls, vouching.clone());
    let client_acceptor = Acceptor::new(client_tls, vouching.clone());
    let transport =
        Links::new(&identity, &vouching, arrival, PeerBoots::new(store.clone()), known.clone(), workers.clone());
    let transport = transport.map_err(|e| e.to_string())?;
    let overrides = Arc::new(AddressOverrides::new(config.peer_addresses.clone()));
    let scrubber = Arc::new(Scrubber::start(reloader.path(), &config, store.clone(), &vault));
    let tpm = config.tpm().map(|tpm| Arc::new(tpm.into()));
    let parts = Parts {
        me,
        identity: vouching_identity(&identity),
        genesis,
        boot,
        store,
        transport,
        env: System { host: Arc::new(host), overrides, scrubber, tpm },
        vault: Box::new(vault),
        timing: config.timing(),
        usage_bytes: config.usage_log_max_mib.saturating_mul(1 << 20),
        backend: config.signing.backend.into(),
        state_version: STATE_VERSION,
        auditing: (&config.audit).into(),
        apply: symbolon_protocol::state::apply,
    };
    let core: Daemon = Core::start(parts).await?;
    core.join(followed).map_err(|e| e.to_string())?;
    let limits =
        AcceptLimits { max_connections: PEER_CONNECTIONS, max_per_ip: 256, handshake_timeout: Duration::from_secs(5) };
    let node = Node { core: core.clone(), control: Handle::current(), workers: workers.clone() };
    let peer_service = PeerService::server(known, cluster, arrival, node.clone());
    let peer_server = run_on(workers, async move {
        let connections = incoming(peers, peer_acceptor, limits);
        rpc_serve::server().add_service(peer_service).serve_with_incoming(connections).await
    });
    let limits = AcceptLimits {
        max_connections: config.max_connections,
        max_per_ip: config.max_connections_per_address,
        handshake_timeout: Duration::from_secs(5),
    };
    let (_, grpc_health) = tonic_health::server::health_reporter();
    let client_service = ClientService::server(core.clone(), config.max_requests, Handle::current());
    let mut server = rpc_serve::server().layer(Meter).layer(Dispatch(Handle::current()));
    let client_server = run_on(workers, async move {
        let connections = incoming_anonymous(clients, client_acceptor, limits);
        server.add_service(client_service).add_service(grpc_health).serve_with_incoming(connections).await
    });
    health::serve(config.health_socket.clone(), health_of(core.clone()))
        .map_err(|e| format!("{}: {e}", config.health_socket.display()))?;
    let ready_socket = health::ready_socket(&config.health_socket);
    health::serve(ready_socket.clone(), readiness_of(core.clone()))
        .map_err(|e| format!("{}: {e}", ready_socket.display()))?;
    if let Some(listener) = asked {
        serve_metrics(listener, core.clone(), config.metrics.key_series)?;
    }
    tokio::spawn(reloader.run(core.clone(), hooks, hangup));
    let mut terminate = signal(SignalKind::terminate()).map_err(|e| e.to_string())?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(|e| e.to_string())?;
    tracing::info!(peers = %config.peer_bind, clients = %config.client_bind, "symbolond listening");
    // The listeners run until another node has taken over.
    let stopped = async {
        futures::future::select(pin!(terminate.recv()), pin!(interrupt.recv())).await;
        core.transfer_leadership().await;
    };
    let result = tokio::select! {
        served = peer_server => served.map_err(|e| format!("the peer listener failed: {e}")),
        served = client_server => served.map_err(|e| format!("the client listener failed: {e}")),
        reason = core.failed() => {
            suspect::mark(&rocks::directory(&config.data), &reason);
            Err(reason)
        }
        ended = task(node) => ended,
        () = stopped => Ok(()),
    };
    core.shutdown().await;
    let _ = std::fs::remove_file(&config.health_socket);
    let _ = std::fs::remove_file(&ready_socket);
    let _ = std::fs::remove_file(config.data.join("pid"));
    tracing::info!(node = %me, "symbolond stopping");
    result
}

/// Metrics go to whoever asks; so the listener should be reached by nobody else.
fn serve_metrics(listener: TcpListener, core: Daemon, key_series: usize) -> Result<(), String> {
    let address = listener.local_addr().map_err(|e| e.to_string())?;
    tracing::info!(%address, "serving metrics");
    if !address.ip().is_loopback() {
        tracing::warn!(%address, "serving metrics unencrypted on a non-loopback address; they include key and node names");
    }
    tokio::spawn(metrics::serve(listener, move |page| {
        let core = core.clone();
        async move {
            match page {
                Page::Metrics => core.series(key_series).await.map_err(|_| "the node stops\n".to_owned()),
                Page::Ready => readiness(core).await.map(|text| text + "\n").map_err(|text| text + "\n"),
            }
        }
    }));
    Ok(())
}

async fn bind(address: String) -> Result<TcpListener, String> {
    TcpListener::bind(&address).await.map_err(|e| format!("{address}: {e}"))
}

fn health_of(core: Daemon) -> impl Fn() -> Ready<health::Answer> + Send + 'static {
    move || {
        let text = format!(
            "node {} applied {} leader {}",
            core.me(),
            core.applied_index().map_or_else(|| "nothing".to_owned(), |index| index.to_string()),
            core.believable_leader().map_or_else(|| "unknown".to_owned(), |leader| leader.to_string())
        );
        ready(if core.believable_leader().is_some() && core.applied_index().is_some() { Ok(text) } else { Err(text) })
    }
}

fn readiness_of(core: Daemon) -> impl Fn() -> BoxFuture<'static, health::Answer> + Send + 'static {
    move || Box::pin(readiness(core.clone()))
}

/// `ready`, or one line for each cause.
async fn readiness(core: Daemon) -> health::Answer {
    let causes = core.readiness().await.map_err(|refusal| refusal.message)?;
    let lines: Vec<String> = causes.iter().map(|cause| cause.to_warning()).collect();
    if lines.is_empty() { Ok("ready".to_owned()) } else { Err(lines.join("\n")) }
}

/// Asks a node on this machine how it is.
///
/// # Errors
/// What is wrong.
pub fn ask_health(path: &Path) -> Result<String, String> {
    let config = Config::load(path).map_err(|e| e.to_string())?;
    block_on(health::ask(&config.health_socket))
}

/// Asks a node on this machine whether it can serve requests.
///
/// # Errors
/// The causes for which it cannot.
pub fn ask_ready(path: &Path) -> Result<String, String> {
    let config = Config::load(path).map_err(|e| e.to_string())?;
    block_on(health::ask_ready(&config.health_socket))
}

fn block_on(asking: impl Future<Output = health::Answer>) -> health::Answer {
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|e| e.to_string())?.block_on(asking)
}
