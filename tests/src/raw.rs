//! A client without the client library: it sends what it is told to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand_core::{OsRng, RngCore as _};
use symbolon_protocol::error::Refusal;
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::id::{KeyId, RequestId};
use symbolon_protocol::identity::Identity;
use symbolon_protocol::internal::envelope::{Envelope, EnvelopeAnswer};
use symbolon_protocol::internal::strict::{CommittingKey, Voucher, Vouchers};
use symbolon_protocol::request::{Action, MessageDigest, Purpose, RequestBody, SignedRequest, VersionSelector};
use symbolon_protocol::wire::{decode, encode};
use symbolon_rpc::connect::vouched_channel;
use symbolon_rpc::strict::Vouching;
use symbolon_rpc::v1::symbolon_client::SymbolonClient;
use symbolon_rpc::{convert, tls, v1};
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;
use tokio_stream::StreamExt as _;
use tonic::transport::Channel;

use crate::now_ms;

/// How long a node may take for an answer.
const ANSWER: Duration = Duration::from_secs(45);
/// How long a connection may take.
const CONNECT: Duration = Duration::from_secs(5);
/// How long a request is valid unless it says otherwise, milliseconds.
const LIFETIME_MS: u64 = 60_000;

/// A connection to one node.
#[derive(Debug)]
pub struct Raw {
    runtime: Runtime,
    client: SymbolonClient<Channel>,
    state_version: Option<u32>,
    vouchers: Vouchers,
}

impl Raw {
    /// Connects to a node of a cluster when it is first used.
    ///
    /// # Panics
    /// When no runtime or no TLS configuration can be had.
    #[must_use]
    pub fn connect(genesis: &Genesis, address: &str) -> Self {
        Self::connect_with(genesis, address, Some(Vouching::of_genesis(genesis)))
    }

    /// Connects like a release that knows no strict clusters.
    #[must_use]
    pub fn connect_as_released(genesis: &Genesis, address: &str) -> Self {
        Self::connect_with(genesis, address, None)
    }

    fn connect_with(genesis: &Genesis, address: &str, vouching: Option<Vouching>) -> Self {
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        let members = tls::only(genesis.members.values().map(|member| member.key));
        let config = tls::client_config(members).expect("a TLS configuration");
        let inside = runtime.enter();
        let client = SymbolonClient::new(vouched_channel(address.to_owned(), config, vouching, CONNECT, drop));
        drop(inside);
        Self { runtime, client, state_version: None, vouchers: Vouchers::default() }
    }

    /// Signs and reads keys like a release whose newest state version is this one.
    #[must_use]
    pub const fn knowing(mut self, state_version: u32) -> Self {
        self.state_version = Some(state_version);
        self
    }

    /// Sends a voucher by this identity for a request that it has just signed, from now on with every call.
    ///
    /// # Panics
    /// If the identity is not committing, or has not signed the request.
    pub fn vouch(&mut self, genesis: &Genesis, identity: &Identity, request: &SignedRequest) {
        let key = CommittingKey::of(identity).expect("a committing identity");
        let own = Vec::from_iter(request.signatures.iter().filter_map(|one| key.recall(&one.signature)));
        self.vouchers = Voucher::new(key, &genesis.cluster_id(), &own).expect("a voucher").into();
    }

    fn call(&self, request: &SignedRequest) -> v1::Call {
        let state_version = self.state_version.unwrap_or(0);
        v1::Call { all_suites: self.state_version.is_some(), state_version, ..self.plain_call(request) }
    }

    fn plain_call(&self, request: &SignedRequest) -> v1::Call {
        let call = call(request);
        if self.vouchers.is_empty() { call } else { v1::Call { vouchers: self.vouchers.to_field().into(), ..call } }
    }

    /// Sends an ordered request.
    ///
    /// # Errors
    /// What the node answers.
    ///
    /// # Panics
    /// When it does not answer.
    pub fn order(&mut self, request: &SignedRequest) -> Result<v1::OrderReply, Refusal> {
        let call = self.plain_call(request);
        let Self { runtime, client, .. } = self;
        wait(runtime, client.order(call))
    }

    /// Sends a request for signatures with its messages.
    ///
    /// # Errors
    /// What the node answers.
    ///
    /// # Panics
    /// When it does not answer.
    pub fn sign(&mut self, request: &SignedRequest, messages: &[&[u8]]) -> Result<v1::SignReply, Refusal> {
        let sign = v1::SignCall { call: Some(self.call(request)), ..sign_call(request, messages) };
        let Self { runtime, client, .. } = self;
        wait(runtime, client.sign(sign))
    }

    /// Sends an envelope with these vouchers beside it.
    ///
    /// # Errors
    /// What the node answers.
    ///
    /// # Panics
    /// When it does not answer.
    pub fn post(&mut self, envelope: &Envelope, vouchers: &Vouchers) -> Result<EnvelopeAnswer, Refusal> {
        let call = v1::SignCall {
            envelope: encode(envelope).into(),
            vouchers: vouchers.to_field().into(),
            ..Default::default()
        };
        let Self { runtime, client, .. } = self;
        Ok(decode(&wait(runtime, client.sign(call))?.envelope).expect("the answer of an honest node"))
    }

    /// Sends requests for signatures in one stream, all at once; their answers in their order.
    ///
    /// # Panics
    /// When the stream breaks, or does not end.
    pub fn sign_all(&mut self, requests: &[(SignedRequest, &[&[u8]])]) -> Vec<Result<v1::SignReply, Refusal>> {
        let calls = (0..).zip(requests).map(|(number, (request, messages))| v1::NumberedCall {
            number,
            call: Some(sign_call(request, messages)),
            timeout_ms: 0,
        });
        let calls = tokio_stream::iter(calls.collect::<Vec<_>>());
        let Self { runtime, client, .. } = self;
        let all = async { client.sign_stream(calls).await?.into_inner().collect::<Result<Vec<_>, _>>().await };
        let mut replies =
            runtime.block_on(async { timeout(ANSWER, all).await }).expect("an end in time").expect("a stream");
        replies.sort_by_key(|reply| reply.number);
        replies.into_iter().map(|reply| reply.result().map_err(|status| convert::from_status(&status))).collect()
    }

    /// Sends a request to read a key.
    ///
    /// # Errors
    /// What the node answers.
    ///
    /// # Panics
    /// When it does not answer.
    pub fn show_key(&mut self, request: &SignedRequest) -> Result<v1::KeyReply, Refusal> {
        let call = self.call(request);
        let Self { runtime, client, .. } = self;
        wait(runtime, client.show_key(call))
    }

    /// Sends a command that the node answers itself.
    ///
    /// # Errors
    /// What the node answers.
    ///
    /// # Panics
    /// When it does not answer.
    pub fn query(&mut self, request: &SignedRequest) -> Result<v1::QueryReply, Refusal> {
        let Self { runtime, client, .. } = self;
        wait(runtime, client.query(v1::QueryCall { call: Some(call(request)), ..Default::default() }))
    }

    /// Sends a read that names an entry of the history as proved.
    ///
    /// # Errors
    /// The node's refusal.
    ///
    /// # Panics
    /// When the node does not answer in time.
    pub fn list_keys_since(
        &mut self,
        request: &SignedRequest,
        proved: v1::Current,
    ) -> Result<v1::ListKeysReply, Refusal> {
        let Self { runtime, client, .. } = self;
        wait(runtime, client.list_keys(v1::Call { current: Some(proved), ..call(request) }))
    }

    /// Sends an auditor's question, as one whose answer counts towards a majority.
    ///
    /// # Errors
    /// The node's refusal.
    ///
    /// # Panics
    /// When the node does not answer in time.
    pub fn audit_to_confirm(&mut self, request: &SignedRequest) -> Result<v1::AuditReply, Refusal> {
        let Self { runtime, client, .. } = self;
        wait(runtime, client.audit(v1::Call { current: Some(v1::Current::default()), ..call(request) }))
    }
}

fn wait<T>(
    runtime: &Runtime,
    call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
) -> Result<T, Refusal> {
    let answer = runtime.block_on(async { timeout(ANSWER, call).await }).expect("an answer in time");
    answer.map(tonic::Response::into_inner).map_err(|status| convert::from_status(&status))
}

fn sign_call(request: &SignedRequest, messages: &[&[u8]]) -> v1::SignCall {
    let messages = messages.iter().map(|message| message.to_vec().into()).collect();
    v1::SignCall { call: Some(call(request)), messages, ..Default::default() }
}

/// The committing identities that tests have taken from their clusters. Their requests get vouchers unasked.
static VOUCHING: Mutex<Vec<Arc<CommittingKey>>> = Mutex::new(Vec::new());

pub(crate) fn vouch_for(identity: Identity) -> Identity {
    VOUCHING.lock().expect("a sound list").extend(CommittingKey::of(&identity).cloned());
    identity
}

fn known_vouchers(request: &SignedRequest) -> Vouchers {
    let Ok(body) = request.unverified_body() else { return Vouchers::default() };
    let keys = VOUCHING.lock().expect("a sound list");
    let vouch =
        |signature| keys.iter().find_map(|key| Voucher::new(key, &body.cluster, &[key.recall(signature)?]).ok());
    let signatures = BTreeSet::from_iter(request.signatures.iter().map(|one| &one.signature));
    Vec::from_iter(signatures.into_iter().filter_map(vouch)).iter().collect()
}

/// A request as it travels.
fn call(request: &SignedRequest) -> v1::Call {
    let signatures = request.signatures.iter().map(|one| {
        let (role, touch) = one.role.to_parts();
        v1::RoleSignature {
            role: role.into(),
            signer: one.signer.as_bytes().to_vec().into(),
            signature: one.signature.as_bytes().to_vec().into(),
            touch: touch.into(),
        }
    });
    v1::Call {
        signatures: signatures.collect(),
        body: request.body.0.clone().into(),
        all_suites: false,
        patience_ms: 0,
        without_keys: false,
        signing_only: false,
        all_commands: false,
        state_version: 0,
        current: None,
        vouchers: known_vouchers(request).to_field().into(),
    }
}

/// A sound body for an action, valid now and for a minute.
#[must_use]
pub fn body(genesis: &Genesis, client: &Identity, action: Action) -> RequestBody {
    let mut id = [0; 16];
    OsRng.fill_bytes(&mut id);
    let now = now_ms();
    RequestBody {
        cluster: genesis.cluster_id(),
        client: client.public(),
        request_id: RequestId::from_bytes(id),
        not_before_ms: now - 1_000,
        expires_ms: now + LIFETIME_MS,
        action,
        key: None,
        version: VersionSelector::Active,
        purpose: Purpose::Sign,
        payload_type: "raw".to_owned(),
        context: BTreeMap::new(),
        messages: vec![],
    }
}

/// A sound body that asks for a signature over one message.
#[must_use]
pub fn sign_body(genesis: &Genesis, client: &Identity, key: KeyId, message: &[u8]) -> RequestBody {
    RequestBody { key: Some(key), messages: vec![MessageDigest::of(message)], ..body(genesis, client, Action::Sign) }
}
