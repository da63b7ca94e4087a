//! Lies that apply to every change and every read, whatever its command.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use symbolon_protocol::certainty::Certainty;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::fresh::{Enforced, Report};
use symbolon_protocol::id::{Digest, Epoch, KeyId, KeyVersion, Name, NodeId, OperationId};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{Command, KeyPolicy, Path, RequestBody, SignedRequest};
use symbolon_protocol::state::view::KeyView;
use symbolon_protocol::wire::{decode, encode};
use symbolon_rpc::convert::to_status;
use symbolon_rpc::v1::{Call, KeyReply, ListClientsReply, ListKeysReply, OrderReply, PoliciesReply, QueryReply};
use tonic::{Response, Status};

use super::Proxy;

/// The number of kinds of outcomes.
pub const OUTCOMES: usize = 23;

/// How a liar treats changes and reads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Conduct {
    /// It passes them on, and remembers the replies.
    #[default]
    Honest,
    /// It proposes no change, and reports the outcome with this number below [`OUTCOMES`].
    Swallow(usize),
    /// It refuses with this code, after this time.
    Refuse(ErrorCode, Duration),
    /// It makes changes, and says that the cluster refused them.
    Deny,
    /// It gives the last honest reply to the same command, or to any change.
    Replay,
    /// It changes the replies: keys lose their rules and swap their states, proofs lose a voter, and other answers a bit.
    Alter,
}

#[derive(Default)]
pub(super) struct Memory {
    /// Honest replies, by what was asked.
    replies: BTreeMap<Vec<u8>, Box<dyn Any + Send>>,
    pub(super) lied_about: BTreeSet<&'static str>,
}

/// A reply that a [`Conduct`] can falsify.
pub(super) trait Reply: Clone + Send + 'static {
    fn alter(&mut self);

    /// The reply to a change that was never proposed.
    fn invented(_: &Outcome) -> Option<Self> {
        None
    }
}

impl Proxy {
    pub(super) async fn refuse(&self) -> Result<(), Status> {
        let Conduct::Refuse(code, delay) = self.telling.lies.lock().unwrap().conduct else { return Ok(()) };
        self.telling.told.fetch_add(1, Ordering::SeqCst);
        tokio::time::sleep(delay).await;
        Err(to_status(&Refusal::new(code, "the liar says so")))
    }

    /// The reply to a call. `honest` asks the real node.
    pub(super) async fn conduct<R: Reply>(
        &self,
        call: &Call,
        honest: impl Future<Output = Result<Response<R>, Status>>,
    ) -> Result<R, Status> {
        let request = SignedRequest { body: call.body.to_vec().into(), signatures: Vec::new() };
        let Ok(body) = request.unverified_body() else { return Ok(honest.await?.into_inner()) };
        let is_change = body.action.path() == Path::Ordered;
        let asked = if is_change { Vec::new() } else { encode(&(body.action.clone(), (body.client, body.key))) };
        let conduct = self.telling.lies.lock().unwrap().conduct;
        let memory = || self.telling.memory.lock().unwrap();
        let note_lie = || {
            self.telling.told.fetch_add(1, Ordering::SeqCst);
            memory().lied_about.insert(body.action.name());
        };
        let invented = match conduct {
            Conduct::Swallow(number) => R::invented(&outcome(number, &body, request.digest())),
            Conduct::Replay => memory().replies.get(&asked).and_then(|reply| reply.downcast_ref()).cloned(),
            Conduct::Refuse(..) => {
                note_lie();
                self.refuse().await?;
                None
            }
            Conduct::Honest | Conduct::Deny | Conduct::Alter => None,
        };
        if let Some(reply) = invented {
            note_lie();
            return Ok(reply);
        }
        let mut reply = honest.await?.into_inner();
        match conduct {
            Conduct::Deny if is_change => {
                note_lie();
                return Err(to_status(
                    &Certainty::Recorded.mark(Refusal::new(ErrorCode::NotFound, "the liar says so")),
                ));
            }
            Conduct::Alter => {
                note_lie();
                reply.alter();
            }
            _ => drop(memory().replies.insert(asked, Box::new(reply.clone()))),
        }
        Ok(reply)
    }
}

/// An outcome of each kind, as fitting for the request as it can be.
fn outcome(number: usize, body: &RequestBody<Command>, request: Digest) -> Outcome {
    let key = body.key.unwrap_or(KeyId::from_bytes([0; 32]));
    let proposal = body.action.proposal().unwrap_or(request);
    let name = || Name::new("sessions").unwrap();
    let node = NodeId::new(1).unwrap();
    let version = KeyVersion::FIRST;
    let epoch = Epoch::FIRST;
    let all: [Outcome; OUTCOMES] = [
        Outcome::Noted,
        Outcome::Refused(Refusal::new(ErrorCode::NotFound, "the liar says so")),
        Outcome::Started,
        Outcome::Generating { key, version },
        Outcome::Activated { key, version, core: request },
        Outcome::Redistributing { key, version, epoch },
        Outcome::Advanced { operation: OperationId::from_bytes([0; _]) },
        Outcome::PolicyChanged { key },
        Outcome::AttemptEnded { key, version, epoch, next: None },
        Outcome::KeyChanged { key, versions: vec![(version, KeyState::Revoked)] },
        Outcome::ClientChanged { name: name() },
        Outcome::MembershipChanged { version: 1, request, membership: request },
        Outcome::VotersMoved { version: 1 },
        Outcome::AccessChanged { name: name() },
        Outcome::Waiting { proposal },
        Outcome::Dropped { proposal },
        Outcome::Allowed { key, until_ms: u64::MAX },
        Outcome::Scheduled { key, number: 1 },
        Outcome::Missed { key, number: 1, why: ErrorCode::NotFound, again: false },
        Outcome::Granted { key, version, node, first: 0, count: 1 },
        Outcome::Attested { key, node },
        Outcome::CeremonyClosed { key, record: request },
        Outcome::Upgraded { to: 5 },
    ];
    all[number].clone()
}

fn with_last_bit_flipped(bytes: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    bytes.last_mut().into_iter().for_each(|last| *last ^= 1);
    bytes
}

fn altered_key(bytes: &[u8]) -> Vec<u8> {
    let mut key: KeyView = decode(bytes).expect("a key of an honest node");
    key.policy = KeyPolicy::default();
    for version in &mut key.versions {
        version.state = if version.state == KeyState::Active { KeyState::Suspended } else { KeyState::Active };
    }
    encode(&key)
}

impl Reply for OrderReply {
    fn alter(&mut self) {
        let mut report: Report = decode(&self.barrier).expect("the report of an honest node");
        report.positions.truncate(1);
        report.enforced = Enforced::Byzantine;
        self.barrier = encode(&report).into();
    }

    fn invented(outcome: &Outcome) -> Option<Self> {
        Some(Self { index: 1 << 20, outcome: encode(outcome).into(), ..Self::default() })
    }
}

impl Reply for KeyReply {
    fn alter(&mut self) {
        self.key = altered_key(&self.key).into();
    }
}

impl Reply for ListKeysReply {
    fn alter(&mut self) {
        self.keys = self.keys.iter().skip(1).map(|key| altered_key(key).into()).collect();
    }
}

impl Reply for ListClientsReply {
    fn alter(&mut self) {
        self.clients.pop();
    }
}

impl Reply for PoliciesReply {
    fn alter(&mut self) {
        self.answer = with_last_bit_flipped(&self.answer).into();
    }
}

impl Reply for QueryReply {
    fn alter(&mut self) {
        self.answer = with_last_bit_flipped(&self.answer).into();
    }
}
