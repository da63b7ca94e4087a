//! Who asks: a client that signs its requests, asks again where that may help, and believes nothing that it has not checked.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Mutex;
use std::time::Duration;

use symbolon_node::core::request::CommitReply;
use symbolon_node::core::signing::Signed;
use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::fresh::{Checked, Claim, Enforced, Expected, Report};
use symbolon_protocol::id::{KeyId, KeyVersion, NodeId, RequestId, Threshold};
use symbolon_protocol::identity::{Identity, PublicKey, Signature};
use symbolon_protocol::internal::strict::{
    CommittingKey, Opening, Voucher, Vouchers, signatures_of_request, take_links,
};
use symbolon_protocol::membership::Followed;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{
    Action, Command, Grant, KeyPolicy, MessageDigest, Purpose, RequestBody, Role, RosterPlan, SessionKey,
    SignedRequest, Suite, VersionSelector,
};
use symbolon_protocol::state::view::{KeyView, MembersView};
use symbolon_protocol::wire::Bytes;
use tokio::time::{Instant, sleep};

use super::cluster::{Cluster, TIMEOUT, administrator, identity_from, name};
use super::environment::SharedRng;
use super::types::{SimCore, derive, lock};

/// Between two tries.
pub(crate) const AGAIN: Duration = Duration::from_millis(250);
/// How long a request is valid.
const LIFETIME_MS: u64 = 180_000;
/// How often a key is asked for anew when its generation failed.
const GENERATIONS: u32 = 3;
/// How often a change is asked for while another one of the same key is not finished.
const BUSY_TRIES: u32 = 40;

/// The outer error fails the run; the inner one is the node's refusal.
type Answer<T> = Result<Result<T, Refusal>, String>;

/// The administrator of the simulated cluster.
pub(crate) struct Client {
    pub(super) cluster: Rc<Cluster>,
    pub(super) identity: Identity,
    rng: SharedRng,
    /// Who belongs to the cluster, as far as links led.
    followed: Mutex<Followed>,
}

/// All of `roster` hold shares, and `threshold` of them sign.
pub(crate) fn plan(roster: Vec<NodeId>, threshold: usize) -> Result<RosterPlan, String> {
    let threshold = Threshold::new(threshold, roster.len()).ok_or("the threshold does not fit the roster")?;
    Ok(RosterPlan { roster, spares: Vec::new(), threshold })
}

/// Registers a client that may only read.
pub(crate) fn add_guest(guest: &str, secret: &[u8; 32]) -> Result<Action, String> {
    let grant = Grant { role: Role::Auditor, keys: "*".to_owned() };
    Ok(Action::AddClient { name: name(guest)?, key: Identity::from_seed(secret).public(), grant })
}

impl Client {
    pub(crate) fn new(seed: u64, cluster: Rc<Cluster>) -> Self {
        let rng = SharedRng::new(derive(seed, "client", &[]));
        let followed = Mutex::new(Followed::genesis(&cluster.genesis));
        Self { identity: administrator(seed, cluster.strictness), cluster, rng, followed }
    }

    /// Another client with a new identity, which nobody has registered yet.
    pub(crate) fn stranger(&self) -> Self {
        let identity = identity_from(self.cluster.strictness, &self.rng.bytes());
        let rng = SharedRng::new(self.rng.bytes());
        Self { cluster: Rc::clone(&self.cluster), identity, rng, followed: Mutex::new(self.followed()) }
    }

    pub(crate) fn public(&self) -> PublicKey {
        self.identity.public()
    }

    /// The proof that this client's identity commits to an ML-DSA key.
    pub(crate) fn opening(&self) -> Result<Opening, String> {
        Ok(CommittingKey::of(&self.identity).ok_or("the client has no ML-DSA key")?.opening().clone())
    }

    pub(crate) fn session_key(&self) -> SessionKey {
        SessionKey::of(&self.identity)
    }

    /// A signed request that is valid from now on.
    pub(crate) fn request(&self, action: Action, key: Option<KeyId>, messages: &[&[u8]]) -> SignedRequest {
        self.request_with(action, key, messages, BTreeMap::new())
    }

    /// The same with attributes.
    pub(crate) fn request_with(
        &self,
        action: Action,
        key: Option<KeyId>,
        messages: &[&[u8]],
        context: BTreeMap<String, String>,
    ) -> SignedRequest {
        let version = match action {
            Action::Sign | Action::CreateKey { .. } | Action::RefreshKey { .. } | Action::ReshareKey { .. } => {
                VersionSelector::Active
            }
            _ => VersionSelector::All,
        };
        self.signed(action.into(), key, version, messages, context)
    }

    /// The same for a command about the cluster.
    pub(crate) fn command(&self, command: Command) -> SignedRequest {
        self.signed(command, None, VersionSelector::All, &[], BTreeMap::new())
    }

    /// Any request, valid from now on.
    pub(crate) fn signed(
        &self,
        action: Command,
        key: Option<KeyId>,
        version: VersionSelector,
        messages: &[&[u8]],
        context: BTreeMap<String, String>,
    ) -> SignedRequest {
        let now = self.cluster.now_ms();
        let body = RequestBody {
            cluster: self.cluster.genesis.cluster_id(),
            client: self.identity.public(),
            request_id: RequestId::from_bytes(self.rng.bytes()),
            not_before_ms: now,
            expires_ms: now + LIFETIME_MS,
            action,
            key,
            version,
            purpose: Purpose::Sign,
            payload_type: "raw".to_owned(),
            context,
            messages: messages.iter().map(|message| MessageDigest::of(message)).collect(),
        };
        SignedRequest::sign_command(&body, &self.identity)
    }

    /// In a strict cluster, takes a request of this client through a node's door. Keep the result until it is answered.
    pub(crate) fn present(&self, on: NodeId, request: &SignedRequest) -> Result<Vouchers, String> {
        let Some(key) = CommittingKey::of(&self.identity) else { return Ok(Vouchers::default()) };
        let signatures = Vec::from_iter(signatures_of_request(request));
        let own = Vec::from_iter(signatures.iter().filter_map(|signed| key.recall(&signed.signature)));
        let voucher = Voucher::new(key, &self.cluster.genesis.cluster_id(), &own).map_err(|e| e.to_string())?;
        self.cluster.core(on)?.accept_vouchers(&signatures, &voucher.into()).map_err(|e| e.to_string())
    }

    /// Has a request committed through a node. A repeated request is idempotent.
    pub(crate) async fn commit(&self, on: NodeId, request: &SignedRequest) -> Answer<CommitReply> {
        let attempt = async || {
            let _vouchers = self.present(on, request)?;
            self.cluster.within("a committed request", self.cluster.core(on)?.commit_request(request.clone())).await
        };
        self.retry(attempt).await
    }

    /// Repeats an attempt while it ends in a retryable refusal, until the timeout.
    pub(crate) async fn retry<T>(&self, attempt: impl AsyncFn() -> Answer<T>) -> Answer<T> {
        let begun = Instant::now();
        loop {
            match attempt().await? {
                Err(refusal) if refusal.code.row().retryable && begun.elapsed() < TIMEOUT => {
                    self.cluster.trace.note("asked again", refusal.message.as_bytes());
                    sleep(AGAIN).await;
                }
                answer => return Ok(answer),
            }
        }
    }

    /// Has something committed that must not be refused.
    pub(crate) async fn change(&self, on: NodeId, action: Action, key: Option<KeyId>) -> Result<CommitReply, String> {
        self.change_by(on, action.name(), || self.request(action.clone(), key, &[])).await
    }

    /// The same for any request. It is made anew for each try.
    pub(crate) async fn change_by(
        &self,
        on: NodeId,
        what: &str,
        request: impl Fn() -> SignedRequest,
    ) -> Result<CommitReply, String> {
        for _ in 0..BUSY_TRIES {
            match self.commit(on, &request()).await? {
                Ok(committed) => {
                    self.cluster.trace.note(what, &committed.index.to_be_bytes());
                    return Ok(committed);
                }
                // The change before it is not finished everywhere; a client waits for that.
                Err(refusal) if refusal.code == ErrorCode::OperationRunning => {
                    sleep(AGAIN).await;
                }
                Err(refusal) => return Err(format!("`{what}` was refused through node {on}: {refusal}")),
            }
        }
        Err(format!("`{what}` was told to wait {BUSY_TRIES} times"))
    }

    /// Creates a key whose shares all members hold, and checks its certificate against genesis.
    pub(crate) async fn create_key(
        &self,
        on: NodeId,
        key: &str,
        threshold: usize,
        policy: KeyPolicy,
    ) -> Result<KeyCertificate, String> {
        self.create_key_on(on, key, (self.cluster.members(), threshold), policy).await
    }

    /// Creates a key whose shares these members hold, so many of whom sign, and checks its certificate.
    pub(crate) async fn create_key_on(
        &self,
        on: NodeId,
        key: &str,
        (roster, threshold): (Vec<NodeId>, usize),
        policy: KeyPolicy,
    ) -> Result<KeyCertificate, String> {
        let plan = plan(roster, threshold)?;
        let threshold = plan.threshold;
        let action = Action::CreateKey {
            name: name(key)?,
            suite: Suite::Ed25519,
            plan,
            tags: BTreeMap::new(),
            expires_ms: None,
            policy,
            ceremony: None,
        };
        let view = self.generate(on, key, || self.request(action.clone(), None, &[])).await?;
        let certificate = self.certified(on, &view).await?;
        if certificate.core.name.as_str() != key || certificate.core.threshold != threshold {
            return Err(format!("the certificate of key `{key}` is for something else"));
        }
        self.cluster.trace.note("key created", &certificate.core.public_key);
        Ok(certificate)
    }

    /// Creates or rotates a key. The request is made anew when a generation fails.
    pub(crate) async fn generate(
        &self,
        on: NodeId,
        key: &str,
        request: impl Fn() -> SignedRequest,
    ) -> Result<KeyView, String> {
        let mut tried = 0;
        loop {
            tried += 1;
            match self.commit(on, &request()).await? {
                Ok(committed) => return Ok(committed.key.ok_or("a generation was answered without a key")?),
                // Lost calls may be too many for one generation; the name is free again.
                Err(refusal) if refusal.code == ErrorCode::GenerationFailed && tried < GENERATIONS => {
                    self.cluster.trace.note("generation failed", refusal.message.as_bytes());
                }
                Err(refusal) => return Err(format!("key `{key}` was not made through node {on}: {refusal}")),
            }
        }
    }

    /// Who belongs to the cluster, as far as this client was led.
    pub(crate) fn followed(&self) -> Followed {
        lock(&self.followed).clone()
    }

    /// Follows the members through a node until they are known at a version, and gives how the node shows them.
    pub(crate) async fn follow(&self, on: NodeId, version: u64) -> Result<MembersView, String> {
        let begun = Instant::now();
        loop {
            let mut followed = self.followed();
            let action = Action::ListMembers { after_version: followed.version() };
            let request = self.request(action, None, &[]);
            let shown = self.cluster.served(on, "the members", |core| async move { core.list_members(&request).await });
            if let Ok(view) = shown.await? {
                let vouchers = self.cluster.core(on)?.vouchers_of_links(&view.links).map_err(|e| e.to_string())?;
                take_links(&mut followed, view.links.clone(), &vouchers)
                    .map_err(|why| format!("node {on} shows links that do not hold: {why}"))?;
                let led = followed.version();
                if lock(&self.followed).version() < led {
                    *lock(&self.followed) = followed;
                }
                if led >= version {
                    return Ok(view);
                }
            }
            if begun.elapsed() >= TIMEOUT {
                return Err(format!("node {on} does not lead to membership {version}"));
            }
            sleep(AGAIN).await;
        }
    }

    /// Changes the members, and follows that.
    pub(crate) async fn change_members(&self, on: NodeId, action: Action) -> Result<Followed, String> {
        let committed = self.change(on, action, None).await?;
        let Outcome::MembershipChanged { version, .. } = committed.outcome else {
            return Err(format!("a change of the members came out as {:?}", committed.outcome));
        };
        self.follow(on, version).await?;
        Ok(self.followed())
    }

    /// The certificate of the first version of a key, checked against the members at its versions.
    pub(crate) async fn certified(&self, on: NodeId, view: &KeyView) -> Result<KeyCertificate, String> {
        self.certified_version(on, view, KeyVersion::FIRST).await
    }

    /// The same for any version.
    pub(crate) async fn certified_version(
        &self,
        on: NodeId,
        view: &KeyView,
        number: KeyVersion,
    ) -> Result<KeyCertificate, String> {
        let key = &view.name;
        let version = view.version(number).ok_or_else(|| format!("key `{key}` has no version {number}"))?;
        let certificate = version.certificate.clone().ok_or_else(|| format!("key `{key}` has no certificate"))?;
        let newest = certificate.activation.head.membership;
        if newest > self.followed().version() {
            self.follow(on, newest).await?;
        }
        let followed = self.followed();
        let members = |version| followed.at(version).map(|membership| &membership.members);
        let checked = certificate.verify_under(&self.cluster.genesis.cluster_id(), members);
        checked.map_err(|error| format!("the certificate of key `{key}`: {error}"))?;
        if (certificate.core.key, certificate.core.version) != (view.id, number) || certificate.core.name != *key {
            return Err(format!("the certificate of key `{key}` is for something else"));
        }
        Ok(certificate)
    }

    /// Reads a key through a node, and checks that its public key is the one that was certified before.
    pub(crate) async fn show_key(&self, on: NodeId, key: &KeyCertificate) -> Result<KeyView, String> {
        let request = self.request(Action::ShowKey { name: key.core.name.clone() }, None, &[]);
        let core = self.cluster.core(on)?;
        let shown = self.cluster.within("a key to be shown", core.show_key(&request, Duration::ZERO)).await?;
        let (_, view) = shown.map_err(|refusal| format!("node {on} does not show a key: {refusal}"))?;
        let now = self.certified(on, &view).await?.core;
        if now.key != key.core.key || now.public_key != key.core.public_key {
            return Err(format!("node {on} shows another public key than before for `{}`", key.core.name));
        }
        Ok(view)
    }

    /// What the status of a node warns of.
    pub(crate) async fn warnings(&self, on: NodeId) -> Result<Vec<String>, String> {
        let request = self.request(Action::Status, None, &[]);
        let asked = |core: SimCore| async move { core.status(&request, true).await };
        let status = self.cluster.served(on, "a status", asked).await?;
        status.map(|status| status.warnings).map_err(|refusal| format!("node {on} shows no status: {refusal}"))
    }

    /// Registers another client that may do nothing but read: one more entry in the log.
    pub(crate) async fn register(&self, on: NodeId, client: &str) -> Result<(), String> {
        self.change(on, add_guest(client, &self.rng.bytes())?, None).await.map(drop)
    }

    /// Withdraws a permission through a node, until that is enforced as far as it can be, and checks the report:
    /// nothing in it but the wait is the node's word.
    pub(crate) async fn withdraw(&self, on: NodeId, action: Action, key: Option<KeyId>) -> Result<Checked, String> {
        self.withdraw_by(on, &self.request(action, key, &[])).await
    }

    /// The same with a request that is there already.
    pub(crate) async fn withdraw_by(&self, on: NodeId, request: &SignedRequest) -> Result<Checked, String> {
        let what = "a withdrawal";
        let followed = self.followed();
        let begun = Instant::now();
        loop {
            let answer = self.commit(on, request).await?;
            let committed = answer.map_err(|refusal| format!("`{what}` was refused through node {on}: {refusal}"))?;
            let report = committed.barrier.ok_or_else(|| format!("`{what}` was answered without a report"))?;
            let checked = check_report(&followed, (request, &committed.outcome, committed.index), &report);
            let checked = checked.map_err(|why| format!("node {on} gave a report of a barrier {why}"))?;
            self.cluster.trace.note(what, checked.enforced.name().as_bytes());
            if checked.enforced != Enforced::No {
                return Ok(checked);
            }
            if begun.elapsed() >= TIMEOUT {
                return Err(format!("`{what}` is not enforced; missing: {:?}", checked.missing));
            }
            sleep(AGAIN).await;
        }
    }

    pub(crate) fn revocation(&self, key: &KeyCertificate) -> SignedRequest {
        self.request(Action::RevokeKey { reason: "the simulation says so".to_owned() }, Some(key.core.key), &[])
    }

    pub(crate) async fn revoke(&self, on: NodeId, key: &KeyCertificate) -> Result<Checked, String> {
        self.withdraw_by(on, &self.revocation(key)).await
    }

    /// Asks for a signature through a node, once, and checks it under the certified key. Returns the signers.
    pub(crate) async fn try_sign(&self, on: NodeId, key: &KeyCertificate, message: &[u8]) -> Answer<Vec<NodeId>> {
        let request = self.request(Action::Sign, Some(key.core.key), &[message]);
        self.try_sign_by(on, key, (request, message)).await
    }

    /// The same with a request that is there already, and the message that it is about.
    pub(crate) async fn try_sign_by(
        &self,
        on: NodeId,
        key: &KeyCertificate,
        (request, message): (SignedRequest, &[u8]),
    ) -> Answer<Vec<NodeId>> {
        let message_bytes = vec![Bytes(message.to_vec())];
        let disk = self.cluster.node(on)?.store;
        let _vouchers = self.present(on, &request)?;
        let sent = request.clone();
        let asked = |core: SimCore| async move { core.coordinate(sent, message_bytes).await };
        match self.cluster.served(on, "a signature", asked).await? {
            Ok(signed) => {
                self.cluster.ledger.signed(on, &disk, &request, &signed.holders);
                check_signature(&signed, key, message).map_err(|why| format!("through node {on}: {why}"))?;
                self.cluster.trace.note("signed", &signed.signatures.concat());
                Ok(Ok(signed.holders))
            }
            Err(refusal) => Ok(Err(refusal)),
        }
    }

    /// Has a message signed through a node, and gives the holders that signed it.
    pub(crate) async fn sign(&self, on: NodeId, key: &KeyCertificate, message: &[u8]) -> Result<Vec<NodeId>, String> {
        let signed = self.retry(async || self.try_sign(on, key, message).await).await?;
        signed.map_err(|refusal| format!("nothing was signed through node {on}: {refusal}"))
    }
}

/// Checks what is reported of a barrier, by the members that were known when the request was made: what came of it comes after
/// them. So nobody who left since can make up that it came before.
pub(crate) fn check_report(
    followed: &Followed,
    (request, outcome, index): (&SignedRequest, &Outcome, u64),
    report: &Report,
) -> Result<Checked, String> {
    if followed.links().last().is_some_and(|link| index <= link.place.head.index) {
        return Err("for an entry that was there before the request".to_owned());
    }
    let claim = Claim::Request(request, outcome, index);
    report.check(&Expected { cluster: followed.cluster(), followed, claim })
}

/// Shares may have changed since the key was certified; the public key must not.
fn check_signature(signed: &Signed, key: &KeyCertificate, message: &[u8]) -> Result<(), String> {
    let now = &signed.core;
    let then = &key.core;
    if (now.key, now.version, now.public_key) != (then.key, then.version, then.public_key) {
        return Err("the answer names another key".to_owned());
    }
    let [signature] = signed.signatures.as_slice() else {
        return Err(format!("{} signatures for one message", signed.signatures.len()));
    };
    let public = PublicKey::from_bytes(&then.public_key).map_err(|e| e.to_string())?;
    if !public.verifies_raw(message, &Signature::from_bytes(*signature)) {
        return Err("the signature does not verify under the certified key".to_owned());
    }
    if signed.holders.len() != now.threshold.get() || signed.holders.iter().any(|id| !now.holders.contains(id)) {
        return Err(format!("signed by {:?}, which is no quorum of the holders", signed.holders));
    }
    Ok(())
}
