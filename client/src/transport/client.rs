//! The client's configuration and state: credentials, links to the nodes, and what its handles share.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rand_core::{OsRng, RngCore as _};
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::genesis::Member;
use symbolon_protocol::id::{KeyVersion, NodeId, RequestId};
use symbolon_protocol::identity::{Identity, PublicKey};
use symbolon_protocol::internal::approval::check_justification;
use symbolon_protocol::request::VersionSelector;
use symbolon_protocol::suite::{MlDsaContext, RsaScheme, TaprootTweak};
use symbolon_rpc::serve::STREAMED;
use tokio::sync::SemaphorePermit;

use crate::base::STATE_VERSION_5;
use crate::base::error::{Error, UNCONFIRMED, WAITING};
use crate::base::{Attributes, lock};
use crate::transport::admission::Admission;
use crate::transport::batching::outbox::Outbox;
use crate::transport::batching::shared_queries::SharedQueries;
use crate::transport::connect::config::{Config, Report};
use crate::transport::connect::factor::SecondFactor;
use crate::transport::link::Link;
use crate::transport::vouching::OpenBatch;
use crate::trust::Trust;
use crate::trust::key_cache::KeyCache;

/// The limit on signing requests in flight. It is raised if the endpoints together can work on more.
const SIGNING: usize = 256;

/// The shortest time between two reports of a fallback.
const FALLBACK_REPORTS: Duration = Duration::from_mins(1);

/// The longest that a read or a change usually takes while all voters answer.
const USUAL_WAIT: Duration = Duration::from_secs(4);

/// What a client does when it cannot connect to a majority of the voters.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fallback {
    /// Accept the answer of the nodes that can be reached, and report the fallback.
    Reported,
    Forbidden,
}

/// Whether a handle reports that a call waits for the voters.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Waits {
    Silent,
    Reported,
}

/// Whether the time that an RSA generation takes counts towards a handle's deadline.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Generations {
    Counted,
    Outlasted,
}

/// Who has ordered a switch to strictness that a handle finds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Switcher {
    Unknown,
    ThisHandle,
}

/// Who answers the lists that change often.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lists {
    OneNode,
    Majority,
}

fn default_endpoints(members: &BTreeMap<NodeId, Member>) -> Vec<String> {
    members.values().map(|member| member.client_address.clone()).collect()
}

/// The state that is shared by all clients on the same connections, whatever their identity.
struct Network {
    trust: Trust,
    /// Links to the endpoints that were given, then to the other current members.
    links: Mutex<Arc<Vec<Arc<Link>>>>,
    /// How many endpoints were given.
    given: usize,
    /// Links to voters that are not among the endpoints, by address.
    spare_links: Mutex<BTreeMap<String, Arc<Link>>>,
    report: Option<Report>,
    /// When an unconfirmed answer was last reported.
    fallback_reported: Mutex<Option<Instant>>,
    /// Limits concurrent requests that use shares.
    signing: Admission,
}

/// The state that all handles of one client share.
struct Shared {
    network: Arc<Network>,
    identity: Identity,
    second_factor: Option<SecondFactor>,
    keys: KeyCache,
    shared_queries: SharedQueries,
    outbox: Outbox,
    open_batch: OpenBatch,
    committed: Mutex<Option<RequestId>>,
    /// Held while a use is proposed, so that concurrent calls make one proposal.
    proposing: tokio::sync::Mutex<()>,
}

impl Shared {
    fn new(network: Arc<Network>, identity: Identity, second_factor: Option<SecondFactor>) -> Arc<Self> {
        let (keys, shared_queries, outbox, open_batch, committed, proposing) = Default::default();
        Arc::new(Self {
            network,
            identity,
            second_factor,
            keys,
            shared_queries,
            outbox,
            open_batch,
            committed,
            proposing,
        })
    }
}

/// A client of one cluster. Calls may run at the same time, also on handles that share its connections
/// ([`Client::starting_at`], [`Client::with_deadline`]).
///
/// # Methods by task
///
/// An application needs the first few groups, and [the crate's page](crate#what-an-application-calls) picks a dozen
/// calls from them. The later groups administer the cluster.
///
/// - **Setting up:** [Connecting](#connecting) · [Handles with other settings](#handles-with-other-settings) ·
///   [What a client knows](#what-a-client-knows) · [Justifying proposals](#justifying-proposals) ·
///   [Confirmed reads](#confirmed-reads) · [Known members](#known-members)
/// - **Signing:** [Signing](#signing) · [Signing many messages](#signing-many-messages) ·
///   [Signing with approvals](#signing-with-approvals)
/// - **Protecting data:** [Encrypting and decrypting](#encrypting-and-decrypting) · [Data keys](#data-keys) ·
///   [Encrypted files](#encrypted-files) · [Secrets](#secrets) · [Derived keys and MACs](#derived-keys-and-macs) ·
///   [Key agreement](#key-agreement) · [Rewrapping](#rewrapping)
/// - **Reading and creating keys:** [Reading keys](#reading-keys) · [Labels and aliases](#labels-and-aliases) ·
///   [Creating and rotating keys](#creating-and-rotating-keys) · [Generating RSA keys](#generating-rsa-keys) ·
///   [Importing keys](#importing-keys) · [Key ceremonies](#key-ceremonies) ·
///   [Migrating to another suite](#migrating-to-another-suite)
/// - **Managing keys:** [Suspending, revoking and destroying](#suspending-revoking-and-destroying) ·
///   [Deleting keys](#deleting-keys) · [Scheduled actions](#scheduled-actions) · [Key policies](#key-policies) ·
///   [Earlier versions](#earlier-versions) ·
///   [Controls of keys that protect data](#controls-of-keys-that-protect-data) · [Key classes](#key-classes) ·
///   [Refreshing and moving shares](#refreshing-and-moving-shares) · [Attesting shares](#attesting-shares) ·
///   [Managing keys while nodes are down](#managing-keys-while-nodes-are-down)
/// - **Access:** [Logins and sessions](#logins-and-sessions) · [Approvals](#approvals) ·
///   [Clients and credentials](#clients-and-credentials) · [Roles for data and secrets](#roles-for-data-and-secrets) ·
///   [Policies and groups](#policies-and-groups) · [Tenants](#tenants) · [Mounts](#mounts) ·
///   [Credential leases](#credential-leases)
/// - **The cluster:** [Status](#status) · [Readiness and health](#readiness-and-health) · [Diagnosis](#diagnosis) ·
///   [Proofs against nodes](#proofs-against-nodes) · [Managing members](#managing-members) ·
///   [Cluster settings](#cluster-settings) · [Cluster time](#cluster-time) · [Upgrading](#upgrading)
/// - **Audit:** [The audit log](#the-audit-log) · [Events](#events) · [Searching all uses](#searching-all-uses) ·
///   [Uses of keys](#uses-of-keys) · [The revocation list](#the-revocation-list) ·
///   [Archiving usage logs](#archiving-usage-logs) · [Examining stores](#examining-stores) · [Who may](#who-may)
/// - **Backup:** [Custodians](#custodians) · [Including keys in backups](#including-keys-in-backups) ·
///   [Creating backups](#creating-backups) · [Backup status](#backup-status) · [Restoring](#restoring) ·
///   [Restoring key versions](#restoring-key-versions)
///
/// # The error table
///
/// Any call that asks the cluster can fail with a general code, such as `permission_denied`, `unreachable` or
/// `deadline_exceeded`. A change, which is committed through the cluster's Raft log, can also fail with
/// `approval_needed`, or [take effect despite its error](Error::may_take_effect). Each method documents only its own
/// specific codes. `symbolon help errors` prints the whole table, and [`ErrorCode`] lists its codes.
pub struct Client {
    shared: Arc<Shared>,
    /// The index of the endpoint that last gave a valid answer, which is tried first.
    preferred: Arc<AtomicUsize>,
    deadline: Duration,
    /// The attributes of this handle's requests.
    context: Arc<Attributes>,
    proposes: bool,
    /// The justification that is added to each proposal of this handle.
    justification: Option<Arc<str>>,
    /// The key version with which this handle signs.
    signing_version: VersionSelector,
    fallback: Fallback,
    lists: Lists,
    waits: Waits,
    generations: Generations,
    pub(super) switcher: Switcher,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("links", &self.shared.network.links).finish_non_exhaustive()
    }
}

/// # Connecting
impl Client {
    /// Creates a client. Connections are opened on first use, and reopened after they break.
    ///
    /// This function is asynchronous because it must run inside a Tokio runtime.
    ///
    /// # Errors
    /// `invalid_argument` for an endpoint that is not `host:port`.
    pub async fn connect(config: Config) -> Result<Self, Error> {
        let trust = Trust::new(config.genesis, config.state.as_deref());
        let given = config.endpoints.len();
        let (endpoints, first) = if config.endpoints.is_empty() {
            let endpoints = default_endpoints(&trust.membership().members);
            // The caller has no preference, so start at a random node to spread the load.
            let first = usize::try_from(OsRng.next_u32()).unwrap_or(0) % endpoints.len().max(1);
            (endpoints, first)
        } else {
            (config.endpoints, 0)
        };
        let signing = Admission::new(SIGNING.max(STREAMED.saturating_mul(endpoints.len())));
        let links = endpoints.into_iter().map(|address| Link::new(address, &trust).map(Arc::new));
        let links = Mutex::new(Arc::new(links.collect::<Result<Vec<_>, Error>>()?));
        let Config { identity, second_factor, report, .. } = config;
        let (spare_links, fallback_reported) = Default::default();
        let network = Network { trust, links, given, spare_links, report, fallback_reported, signing };
        let shared = Shared::new(Arc::new(network), identity, second_factor);
        let preferred = Arc::new(AtomicUsize::new(first));
        let client = Self {
            shared,
            preferred,
            deadline: config.deadline,
            context: Arc::new(config.context),
            proposes: true,
            justification: None,
            signing_version: VersionSelector::Active,
            fallback: Fallback::Reported,
            lists: Lists::OneNode,
            waits: Waits::Silent,
            generations: Generations::Counted,
            switcher: Switcher::Unknown,
        };
        client.update_links();
        Ok(client)
    }

    /// Updates the links after a membership change. Keeps the endpoints that were given, and otherwise only those of
    /// current members.
    pub(crate) fn update_links(&self) {
        let membership = self.trust().membership();
        if membership.version == 0 {
            return;
        }
        let mut current = default_endpoints(&membership.members);
        lock(&self.shared.network.spare_links).clear();
        let mut links = lock(&self.shared.network.links);
        let is_kept = |(at, link): &(usize, &Arc<Link>)| {
            *at < self.shared.network.given || current.iter().any(|address| address == link.address())
        };
        let mut all = Vec::from_iter(links.iter().enumerate().filter(is_kept).map(|(_, link)| Arc::clone(link)));
        current.retain(|address| all.iter().all(|link| link.address() != address));
        all.extend(current.into_iter().filter_map(|address| Link::new(address, self.trust()).ok().map(Arc::new)));
        *links = Arc::new(all);
    }
}

/// # Handles with other settings
impl Client {
    /// A handle on the same connections that tries the endpoint with index `node` first, for callers that spread their
    /// load.
    #[must_use]
    pub fn starting_at(&self, node: usize) -> Self {
        self.handle(node % self.links().len().max(1))
    }

    /// A client with another identity, such as a session's, on the same connections.
    #[must_use]
    pub fn with_identity(&self, identity: Identity) -> Self {
        Self { shared: Shared::new(Arc::clone(&self.shared.network), identity, None), ..self.twin() }
    }

    /// A handle on the same connections with another deadline for its calls.
    #[must_use]
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        Self { deadline, ..self.handle(self.preferred.load(Ordering::Relaxed)) }
    }

    /// A handle on the same connections whose requests have these attributes, and no others.
    #[must_use]
    pub fn with_context(&self, context: BTreeMap<String, String>) -> Self {
        Self { context: Arc::new(context), ..self.handle(self.preferred.load(Ordering::Relaxed)) }
    }

    /// A handle on the same connections that gives approvers this justification whenever one of its requests becomes a
    /// proposal.
    ///
    /// # Errors
    /// `invalid_argument` for a text that is blank or longer than 512 bytes, or below state version 5; and the [general
    /// errors](Client#the-error-table) of a read.
    pub async fn with_justification(&self, text: &str) -> Result<Self, Error> {
        check_justification(text)?;
        if self.state_version_at_least_2().await? < STATE_VERSION_5 {
            let message = format!("a justification needs state version {STATE_VERSION_5}");
            let hint = format!("leave it out, or run `symbolon cluster upgrade --to {STATE_VERSION_5}`");
            return Err(Error::new(ErrorCode::InvalidArgument, message).with_hint(hint));
        }
        Ok(Self { justification: Some(text.into()), ..self.twin() })
    }

    /// A handle on the same connections whose uses of keys fail with `approval_needed` without asking for approval.
    #[must_use]
    pub fn without_proposals(&self) -> Self {
        Self { proposes: false, ..self.twin() }
    }

    /// A handle on the same connections that accepts an answer or a refusal only from a majority of the voters.
    ///
    /// By default, a client that cannot connect to a majority falls back to the nodes that it reaches, and tells
    /// [`Config::report`]. An attacker who controls the network can force that fallback. The client of a
    /// strict cluster never falls back.
    #[must_use]
    pub fn without_fallback(&self) -> Self {
        Self { fallback: Fallback::Forbidden, ..self.twin() }
    }

    /// A handle on the same connections whose lists of keys, secrets, catalog entries, sessions and leases are
    /// confirmed by a majority of the voters, as other reads are. Use it where an omission would do harm. A page that
    /// changes all the time can fail with `no_quorum`.
    #[must_use]
    pub fn with_confirmed_lists(&self) -> Self {
        Self { lists: Lists::Majority, ..self.twin() }
    }

    /// A handle on the same connections that combines [`Client::with_confirmed_lists`] and
    /// [`Client::without_fallback`].
    #[must_use]
    pub fn by_majority(&self) -> Self {
        Self { fallback: Fallback::Forbidden, lists: Lists::Majority, ..self.twin() }
    }

    /// A handle on the same connections that tells [`Config::report`] when a read or a change has waited unusually long
    /// for the voters.
    #[doc(hidden)] // shared with the command line
    #[must_use]
    pub fn reporting_waits(&self) -> Self {
        Self { waits: Waits::Reported, ..self.twin() }
    }

    /// A handle on the same connections that waits for an RSA generation for as long as the cluster shows it under way.
    /// The deadline runs from the last time that it did.
    #[doc(hidden)] // shared with the command line
    #[must_use]
    pub fn outlasting_generations(&self) -> Self {
        Self { generations: Generations::Outlasted, ..self.twin() }
    }

    pub(crate) fn outlasts_generations(&self) -> bool {
        self.generations == Generations::Outlasted
    }

    /// A handle on the same connections that orders the switch to strictness, and so does not warn of its pin.
    pub(crate) fn for_switch(&self) -> Self {
        Self { switcher: Switcher::ThisHandle, ..self.twin() }
    }

    /// Awaits a call that needs a majority of the voters.
    pub(crate) async fn await_voters<T>(&self, call: impl Future<Output = T>) -> T {
        let mut call = pin!(call);
        if self.waits == Waits::Reported {
            if let Ok(result) = tokio::time::timeout(USUAL_WAIT, &mut call).await {
                return result;
            }
            let message = "this needs a majority of the voters, and a withdrawal waits for all reachable nodes";
            self.report(
                &Refusal::new(ErrorCode::NoQuorum, message).with(WAITING, Detail::Number(USUAL_WAIT.as_secs())),
            );
        }
        call.await
    }

    pub(crate) fn may_fall_back(&self) -> bool {
        self.fallback == Fallback::Reported && !self.trust().is_strict()
    }

    pub(crate) fn confirms_lists(&self) -> bool {
        self.lists == Lists::Majority
    }

    /// Whether this handle accepts the answer of these nodes, the only ones that it can connect to. If so, it reports
    /// the fallback.
    pub(crate) fn falls_back_to<'a>(&self, labels: impl Iterator<Item = &'a str>) -> bool {
        if !self.may_fall_back() {
            return false;
        }
        let mut reported = lock(&self.shared.network.fallback_reported);
        if reported.is_none_or(|at| at.elapsed() >= FALLBACK_REPORTS) {
            *reported = Some(Instant::now());
            drop(reported);
            let labels = Vec::from_iter(labels.map(str::to_owned));
            let message = format!(
                "no majority of the voters can be reached: taking the word of {}; let this machine reach the others",
                labels.join(", ")
            );
            self.report(&Refusal::new(ErrorCode::NoQuorum, message).with(UNCONFIRMED, Detail::List(labels)));
        }
        true
    }

    /// A handle on the same connections that signs with this version of a key, and no other. An earlier version signs
    /// only by its key's rule: see [`Client::set_earlier_signing`]. Needs state version 3.
    #[must_use]
    pub fn with_signing_version(&self, version: KeyVersion) -> Self {
        Self { signing_version: VersionSelector::Number(version), ..self.twin() }
    }

    /// A handle on the same connections that signs with `bip340` keys under a Taproot tweak. A signature's
    /// `public_key` is then the output key. Needs state version 3.
    #[must_use]
    pub fn with_taproot(&self, tweak: TaprootTweak) -> Self {
        let mut context = self.context().clone();
        context.insert(TaprootTweak::ATTRIBUTE.to_owned(), tweak.attribute_value());
        self.twin_with(context)
    }

    /// A handle on the same connections that signs with RSA keys in this scheme. Keys of other suites sign as before.
    #[must_use]
    pub fn with_rsa_scheme(&self, scheme: RsaScheme) -> Self {
        let mut context = self.context().clone();
        context.insert(RsaScheme::ATTRIBUTE.to_owned(), scheme.to_string());
        self.twin_with(context)
    }

    /// A handle on the same connections that signs with ML-DSA keys under a context. Keys of other suites refuse it,
    /// unless it is empty.
    #[must_use]
    pub fn with_ml_dsa_context(&self, context: &MlDsaContext) -> Self {
        let mut attributes = self.context().clone();
        attributes.remove(MlDsaContext::ATTRIBUTE);
        attributes.extend(context.attribute_value().map(|value| (MlDsaContext::ATTRIBUTE.to_owned(), value)));
        self.twin_with(attributes)
    }

    pub(crate) const fn signing_version(&self) -> VersionSelector {
        self.signing_version
    }

    /// Whether this handle makes a proposal when the use of a key fails with this error.
    pub(crate) fn proposes_after(&self, error: &Error) -> bool {
        self.proposes && error.code() == ErrorCode::ApprovalNeeded
    }

    pub(crate) async fn proposing(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.shared.proposing.lock().await
    }

    pub(crate) fn justification(&self) -> Option<&str> {
        self.justification.as_deref()
    }

    /// A copy of this handle, for example for a spawned task. Both share their preferred node.
    pub(crate) fn twin(&self) -> Self {
        Self { preferred: Arc::clone(&self.preferred), ..self.handle(0) }
    }

    /// Like [`Client::twin`], with other request attributes.
    pub(crate) fn twin_with(&self, context: Attributes) -> Self {
        Self { context: Arc::new(context), ..self.twin() }
    }

    fn handle(&self, first: usize) -> Self {
        let shared = Arc::clone(&self.shared);
        let preferred = Arc::new(AtomicUsize::new(first));
        Self {
            shared,
            preferred,
            deadline: self.deadline,
            context: Arc::clone(&self.context),
            proposes: self.proposes,
            justification: self.justification.clone(),
            signing_version: self.signing_version,
            fallback: self.fallback,
            lists: self.lists,
            waits: self.waits,
            generations: self.generations,
            switcher: self.switcher,
        }
    }
}

/// # What a client knows
impl Client {
    /// The trust anchor against which this client verifies certificates.
    #[must_use]
    pub fn trust(&self) -> &Trust {
        &self.shared.network.trust
    }
    /// The public key of the identity that signs this client's requests.
    #[must_use]
    pub fn identity(&self) -> PublicKey {
        self.shared.identity.public()
    }
    /// The deadline of each call.
    #[must_use]
    pub fn deadline(&self) -> Duration {
        self.deadline
    }
    /// The last change that any handle of this client saw committed. See [`Error::after_commit`].
    #[must_use]
    pub fn last_committed(&self) -> Option<RequestId> {
        *lock(&self.shared.committed)
    }
    pub(crate) fn note_committed(&self, request: RequestId) {
        *lock(&self.shared.committed) = Some(request);
    }
    /// The attributes of this handle's requests.
    pub(crate) fn context(&self) -> &Attributes {
        &self.context
    }
    /// The name of a node.
    #[must_use]
    pub fn node_name(&self, node: NodeId) -> String {
        self.trust().node_name(node)
    }
    /// Whether the client signs its changes with a second credential too.
    #[doc(hidden)] // shared with the agent
    #[must_use]
    pub fn has_second_factor(&self) -> bool {
        self.shared.second_factor.is_some()
    }
    pub(crate) fn credentials(&self) -> (&Identity, Option<&SecondFactor>) {
        (&self.shared.identity, self.shared.second_factor.as_ref())
    }
    pub(crate) fn key_cache(&self) -> &KeyCache {
        &self.shared.keys
    }
    pub(crate) fn shared_queries(&self) -> &SharedQueries {
        &self.shared.shared_queries
    }
    pub(crate) fn outbox(&self) -> &Outbox {
        &self.shared.outbox
    }
    pub(crate) fn open_batch(&self) -> &OpenBatch {
        &self.shared.open_batch
    }
    pub(crate) fn links(&self) -> Arc<Vec<Arc<Link>>> {
        Arc::clone(&lock(&self.shared.network.links))
    }
    /// A cached link to a voter's own address; `None` if the address is not valid.
    pub(crate) fn spare_link(&self, address: &str) -> Option<Arc<Link>> {
        let mut spare = lock(&self.shared.network.spare_links);
        if !spare.contains_key(address) {
            spare.insert(address.to_owned(), Arc::new(Link::new(address.to_owned(), self.trust()).ok()?));
        }
        spare.get(address).cloned()
    }
    pub(crate) fn report(&self, refusal: &Refusal) {
        if let Some(report) = &self.shared.network.report {
            report(refusal);
        }
    }

    /// The indexes of all links, starting with the preferred one.
    pub(crate) fn link_order(&self) -> Vec<usize> {
        let count = self.links().len();
        let first = self.preferred.load(Ordering::Relaxed);
        (first..count).chain(0..first.min(count)).collect()
    }
    pub(crate) fn prefer(&self, node: usize) {
        self.preferred.store(node, Ordering::Relaxed);
    }
    /// Prefers the next endpoint that has not failed or dissented in its last poll.
    pub(crate) fn avoid_sidelined(&self) {
        let links = self.links();
        let is_sound = |index: &usize| links.get(*index).is_some_and(|link| !link.is_sidelined());
        self.link_order().into_iter().find(is_sound).into_iter().for_each(|index| self.prefer(index));
    }

    /// Admits a request that uses shares, or sheds it.
    pub(crate) async fn signing_permit(&self) -> Result<SemaphorePermit<'_>, Error> {
        self.shared.network.signing.admit(self.deadline).await
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests {
    use symbolon_protocol::id::Name;
    use symbolon_protocol::request::Action;

    use super::*;
    use crate::transport::call::failover::Failover;
    use crate::trust::tests::genesis;

    async fn client(endpoints: &[&str]) -> Result<Client, Error> {
        let mut config = Config::new(genesis(), Identity::from_seed(&[99; 32]));
        config.endpoints = endpoints.iter().map(|&endpoint| endpoint.to_owned()).collect();
        Client::connect(config).await
    }

    #[tokio::test]
    async fn a_request_that_finds_no_place_is_told_to_come_later() {
        let client = client(&["127.0.0.1:1"]).await.unwrap().with_deadline(Duration::from_millis(100));
        let mut taken = futures::future::try_join_all((0..SIGNING).map(|_| client.signing_permit())).await.unwrap();
        let other = client.starting_at(0);
        let key = Name::new("release").unwrap();
        assert_eq!(other.sign(&key, b"").await.unwrap_err().code(), ErrorCode::Overloaded);
        taken.pop();
        assert_ne!(
            other.sign(&key, b"").await.unwrap_err().code(),
            ErrorCode::Overloaded,
            "it asks, and nobody is there"
        );
    }

    #[tokio::test]
    async fn nodes_are_asked_in_turn_from_the_preferred_one_on() {
        let client = client(&["a:1", "b:2", "c:3"]).await.unwrap();
        assert_eq!(client.link_order(), [0, 1, 2]);
        client.prefer(2);
        assert_eq!(client.link_order(), [2, 0, 1]);
        assert_eq!(client.with_deadline(Duration::from_secs(1)).link_order(), [2, 0, 1]);
        assert_eq!(client.starting_at(4).link_order(), [1, 2, 0]);
        let names: Vec<String> = client.links().iter().map(|link| link.label(client.trust())).collect();
        assert_eq!(names, ["a:1", "b:2", "c:3"]);
    }

    #[tokio::test]
    async fn holders_are_asked_before_who_can_only_pass_on() {
        let client = client(&[]).await.unwrap();
        let links = client.links();
        let node = |at: &usize| links[*at].node(client.trust()).unwrap().get();
        let asked = |start: usize, holders: &[u16]| -> Vec<u16> {
            let holders: Vec<_> = holders.iter().copied().filter_map(NodeId::new).collect();
            Failover::preferring(&client.starting_at(start), &holders).order.iter().map(node).collect()
        };
        for start in 0..3 {
            assert_eq!(asked(start, &[2])[0], 2);
            assert_eq!(asked(start, &[1, 2])[2], 3);
            assert_eq!(asked(start, &[1, 2, 3])[0], node(&start), "all of them are good");
            assert_eq!(asked(start, &[])[0], node(&start));
        }
    }

    #[tokio::test]
    async fn endpoints_of_genesis_are_the_default() {
        let client = client(&[]).await.unwrap();
        let mut order = client.link_order();
        order.sort_unstable();
        assert_eq!(order, [0, 1, 2]);
        let first = client.links().first().cloned().unwrap();
        assert_eq!(first.label(client.trust()), "node1 (127.0.0.1:1)");
    }

    #[tokio::test]
    async fn only_the_first_search_for_a_member_waits_for_a_silent_endpoint() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let client = client(&[&silent.local_addr().unwrap().to_string()]).await.unwrap();
        let client = client.with_deadline(crate::transport::link::load::SLOW);
        let node = "node1".parse().unwrap();
        assert_eq!(client.link_to(&node).await.unwrap().address(), "127.0.0.1:1");
        assert!(futures::FutureExt::now_or_never(client.link_to(&node)).is_some());
        let (_, member) = client.find_member(&node).await.unwrap();
        assert_eq!(client.no_endpoint(&member).code(), ErrorCode::Unreachable);
    }

    #[tokio::test]
    async fn an_endpoint_without_a_port_is_refused() {
        assert_eq!(client(&["localhost"]).await.unwrap_err().code(), ErrorCode::InvalidArgument);
    }

    #[tokio::test]
    async fn a_request_is_valid_for_at_most_five_minutes() {
        let client = client(&["a:1"]).await.unwrap();
        for seconds in [1, 10, 60, 3600] {
            let client = client.with_deadline(Duration::from_secs(seconds));
            let prepared = client.prepare(Action::Status);
            assert!(prepared.is_ok(), "{seconds}");
        }
    }

    #[tokio::test]
    async fn dead_endpoints_are_told_by_name() {
        // Port 1 of the loopback address: nothing listens there.
        let client = client(&["127.0.0.1:1"]).await.unwrap().with_deadline(Duration::from_millis(300));
        let error = client.status().await.unwrap_err();
        assert_eq!(error.code(), ErrorCode::Unreachable, "{error}");
        assert!(error.message().contains("127.0.0.1:1"), "{error}");
        assert!(error.request_id().is_some());
    }
}
