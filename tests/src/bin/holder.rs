//! Drives one holder alone, for `scripts/bench/holder.sh`: `holder CONFIG SIGNING-KEY ENCRYPTION-KEY REQUESTS`.
//!
//! It runs the node of a configuration in this process and calls it as a coordinator would, with requests that were signed beforehand.
//! That covers decoding, verification, authorisation, nonces, the synced usage record and the contribution, but no network. It prints
//! signature shares and decryption contributions per second. The client is that of `SYMBOLON_GENESIS` and `SYMBOLON_IDENTITY`.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rand_core::{OsRng, RngCore as _};
use symbolon_client::encryption::{EncryptOptions, EncryptionContext};
use symbolon_client::{Client, Config, Name};
use symbolon_node::core::types::Lane;
use symbolon_node::daemon::{self, Node};
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::evaluate::{Call, Operation, Session};
use symbolon_protocol::id::{NodeId, RequestId, SigningSession};
use symbolon_protocol::identity::Identity;
use symbolon_protocol::payload::RAW;
use symbolon_protocol::peer::{EvaluateAnswer, PeerCall, WorkAnswer, WorkCall};
use symbolon_protocol::request::{
    Action, AsCommand as _, Command, MessageDigest, Purpose, RequestBody, SignedRequest, VersionSelector,
};
use symbolon_protocol::sign::drawn::{DrawnPair, DrawnSigner};
use symbolon_protocol::sign::lot::Lot;
use symbolon_protocol::sign::{OneRound, Round1};
use symbolon_protocol::wire::{Bytes, Wire, decode, encode};
use tokio::task::JoinSet;

/// As in `symbolond`.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Calls in flight: what two busy coordinators send.
const CALLERS: usize = 128;
/// The nonce pairs that each caller requests at a time.
const PAIRS: usize = 24;

type Done<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

fn argument(number: usize) -> Done<String> {
    Ok(std::env::args().nth(number).ok_or("usage: holder CONFIG SIGNING-KEY ENCRYPTION-KEY REQUESTS")?)
}

fn client_config() -> Done<Config> {
    let path = |name| std::env::var_os(name).map(PathBuf::from).ok_or(format!("{name} is not set"));
    Ok(Config::load(&path("SYMBOLON_GENESIS")?, &path("SYMBOLON_IDENTITY")?)?)
}

fn main() -> Done {
    let task = |node| Box::pin(async { measure(node).await.map_err(|error| error.to_string()) }) as _;
    Ok(daemon::run_until(Path::new(&argument(1)?), None, task)?)
}

async fn measure(node: Node) -> Done {
    let client = Client::connect(client_config()?).await?;
    let identity = client_config()?.identity;
    let signing = Name::new(&argument(2)?)?;
    let encryption = Name::new(&argument(3)?)?;
    let count = argument(4)?.parse()?;
    let started = Instant::now();
    while !node.core.readiness().await?.is_empty() {
        if started.elapsed() > Duration::from_secs(30) {
            return Err("the node did not become ready".into());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }

    let holder = Holder::of(&node, &client, &signing).await?;
    let round1 = |_| {
        let messages = vec![Bytes(random().to_vec())];
        let request = holder.request(&identity, Action::Sign.into(), &messages);
        let CertificateCore { key, version, epoch, .. } = holder.key;
        Arc::new(Round1 { session: SigningSession::from_bytes(random()), key, version, epoch, request, messages })
    };
    let signed = holder.per_second((0..count).map(round1).collect(), Holder::sign).await?;

    let holder = Holder::of(&node, &client, &encryption).await?;
    let ciphertext = client.encrypt(&encryption, &random(), &EncryptOptions::default()).await?;
    let session = Session::new(Operation::Decrypt, vec![ciphertext.header.item(EncryptionContext::new())], &mut OsRng)?;
    let call = |_| {
        let items = session.messages();
        let CertificateCore { version, epoch, .. } = &holder.key;
        let request = holder.request(&identity, session.command().into(), &items);
        Arc::new(Call {
            request,
            items,
            version: *version,
            epoch: *epoch,
            session: SigningSession::from_bytes(random()),
        })
    };
    let decrypted = holder.per_second((0..count / 2).map(call).collect(), Holder::evaluate).await?;
    Ok(writeln!(std::io::stdout(), "{signed:.0} {decrypted:.0}")?)
}

fn random() -> [u8; 16] {
    let mut bytes = [0; 16];
    OsRng.fill_bytes(&mut bytes);
    bytes
}

/// The node as a holder of one key.
struct Holder {
    node: Node,
    key: CertificateCore,
    /// Another holder, in whose name the node is called.
    coordinator: NodeId,
}

impl Holder {
    async fn of(node: &Node, client: &Client, name: &Name) -> Done<Arc<Self>> {
        let key = client.show_key(name).await?.current().ok_or("the key has no active version")?.core.clone();
        let coordinator =
            *key.holders.iter().find(|other| **other != node.core.me()).ok_or("there is no other holder")?;
        Ok(Arc::new(Self { node: node.clone(), key, coordinator }))
    }

    fn request(&self, identity: &Identity, action: Command, messages: &[Bytes]) -> SignedRequest {
        let now_ms = self.node.core.clock_ms();
        let body = RequestBody {
            cluster: self.key.cluster,
            client: identity.public(),
            request_id: RequestId::from_bytes(random()),
            not_before_ms: now_ms,
            expires_ms: now_ms + 60_000,
            version: if action.as_action().is_some() {
                VersionSelector::Active
            } else {
                VersionSelector::Number(self.key.version)
            },
            action,
            key: Some(self.key.key),
            purpose: Purpose::Sign,
            payload_type: RAW.to_owned(),
            context: BTreeMap::new(),
            messages: messages.iter().map(|message| MessageDigest::of(&message.0)).collect(),
        };
        SignedRequest::sign_command(&body, identity)
    }

    /// Divides the requests among the callers, and runs those on the node's worker threads.
    async fn per_second<R: Clone, F>(
        self: &Arc<Self>,
        requests: Vec<R>,
        caller: fn(Arc<Self>, Vec<R>) -> F,
    ) -> Done<f64>
    where
        F: Future<Output = Done> + Send + 'static,
    {
        let started = Instant::now();
        let mut callers = JoinSet::new();
        for own in requests.chunks(requests.len().div_ceil(CALLERS).max(1)) {
            callers.spawn_on(caller(Arc::clone(self), own.to_vec()), &self.node.workers);
        }
        callers.join_all().await.into_iter().collect::<Done>()?;
        Ok(requests.len() as f64 / started.elapsed().as_secs_f64())
    }

    async fn call<A: Wire>(&self, call: &impl Wire) -> Done<A> {
        Ok(decode(&self.node.core.answer_peer(self.coordinator, Lane::Work, encode(call)).await)?)
    }

    async fn sign(self: Arc<Self>, requests: Vec<Arc<Round1>>) -> Done {
        for some in requests.chunks(PAIRS) {
            let lot = match self.call(&Lot::call(some.len())).await? {
                WorkAnswer::Lot(lot) => lot,
                other => return Err(format!("no nonce batch: {other:?}").into()),
            };
            for ((round1, sequence), sent) in some.iter().zip(lot.first_sequence..).zip(lot.pairs) {
                // To the holder, any valid points will do as the coordinator's commitments.
                let signer = |node| DrawnSigner { node, boot: lot.boot, pairs: vec![DrawnPair { sequence, sent }] };
                let mut signers = [lot.node, self.coordinator].map(signer).to_vec();
                signers.sort_by_key(|signer| signer.node);
                let call = WorkCall::SignOneRound(OneRound { round1: Arc::clone(round1), signers: Arc::new(signers) });
                match self.call(&call).await? {
                    WorkAnswer::Shares(_) => {}
                    other => return Err(format!("no signature share: {other:?}").into()),
                }
            }
        }
        Ok(())
    }

    async fn evaluate(self: Arc<Self>, calls: Vec<Arc<Call>>) -> Done {
        for call in calls {
            if let EvaluateAnswer::Refused(refusal) = self.call(&PeerCall::Evaluate(call)).await? {
                return Err(refusal.into());
            }
        }
        Ok(())
    }
}
