//! Carries the messages of sessions to and from the other parties, and drives their state machines.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, ready, try_join, try_join_all};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{Digest, NodeId};
use symbolon_protocol::internal::CollectMap as _;
use symbolon_protocol::internal::session::{Inbox, Messages, Outgoing, Seat, Step};
use symbolon_protocol::limits;
use symbolon_protocol::multiparty::{Answer, Contribution, Message, Signers, aborted};
use symbolon_protocol::peer::PeerCall;
use symbolon_protocol::wire::{Bytes, encode};
use tokio::sync::mpsc;

use crate::core::consensus::Peers;
use crate::core::context::NodeContext;
use crate::core::lock;
use crate::core::types::{Environment, Platform, Priority};

/// How long a party waits for the delivery of a message, and for another to open the session.
const DELIVERY: Duration = Duration::from_secs(5);
/// The first pause before a message is offered again to a party that has not opened the session.
const RETRY: Duration = Duration::from_millis(2);
/// How often a waiting party checks that the others are reachable.
pub(super) const WATCH: Duration = Duration::from_millis(250);
/// The fixed charge for each message against its sender's quota, in addition to its length.
pub(super) const OVERHEAD_BYTES: usize = 4_096;

type Received = (NodeId, Bytes);
pub(super) type Rng<P> = <<P as Platform>::Environment as Environment>::Rng;
/// Takes a contribution through the release path.
pub(super) type Releaser<'a> = &'a (dyn Fn(Contribution) -> BoxFuture<'a, Result<Vec<u8>, Refusal>> + Sync);

/// The [`Releaser`] of a set-up.
pub(super) fn no_release<'a>(_: Contribution) -> BoxFuture<'a, Result<Vec<u8>, Refusal>> {
    ready(Err(aborted("a set-up releases nothing"))).boxed()
}

/// The parameters of one session.
pub(super) struct Terms {
    pub(super) id: Digest,
    pub(super) signers: Signers,
    pub(super) priority: Priority,
    pub(super) timeout: Duration,
    /// The longest wait for the others in one round.
    pub(super) round_timeout: Duration,
    /// How many bytes each other party may send ahead of the rounds that this node has finished.
    pub(super) quota: usize,
}

/// Whether a message is sent again to a party that does not know its session.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Resend {
    /// For a short while, because the party may not have opened the session yet.
    UntilOpened,
    /// Never, because every party has opened the session before.
    Never,
}

/// How a session ended.
pub(super) struct Ended<T> {
    pub(super) result: Result<T, Refusal>,
    /// Whether every party had joined the session.
    pub(super) was_opened: bool,
}

struct Mailbox {
    sender: mpsc::UnboundedSender<Received>,
    quotas: BTreeMap<NodeId, usize>,
}

/// The open sessions of this node.
pub(super) struct Sessions<P: Platform> {
    pub(super) cx: Arc<NodeContext<P>>,
    peers: Arc<Peers<P>>,
    mailboxes: Mutex<BTreeMap<Digest, Mailbox>>,
}

impl<P: Platform> Sessions<P> {
    pub(super) fn new(cx: Arc<NodeContext<P>>, peers: Arc<Peers<P>>) -> Arc<Self> {
        Arc::new(Self { cx, peers, mailboxes: Mutex::default() })
    }

    /// Takes a message from another party.
    pub(super) fn deliver(&self, from: NodeId, message: Message) -> Result<(), Refusal> {
        let mut mailboxes = lock(&self.mailboxes);
        let unknown = || Refusal::new(ErrorCode::NotFound, "no such session is open");
        let Mailbox { sender, quotas } = mailboxes.get_mut(&message.session).ok_or_else(unknown)?;
        let quota = quotas.get_mut(&from).ok_or_else(unknown)?;
        let left = quota.checked_sub(message.body.0.len() + OVERHEAD_BYTES);
        *quota = left.ok_or_else(|| Refusal::new(ErrorCode::TooLarge, "more was sent than a session needs"))?;
        sender.send((from, message.body)).map_err(|_| unknown())
    }

    /// Gives the senders of a round their quota back. An ML-DSA session has many large rounds.
    fn refund(&self, session: &Digest, round: &Messages) {
        let mut mailboxes = lock(&self.mailboxes);
        for (node, quota) in mailboxes.get_mut(session).into_iter().flat_map(|mailbox| &mut mailbox.quotas) {
            *quota += round.get(node).map_or(0, |message| message.0.len() + OVERHEAD_BYTES);
        }
    }

    /// Opens this node's mailbox for a session.
    pub(super) fn join<'a>(self: &'a Arc<Self>, terms: &'a Terms) -> Result<Link<'a, P>, Refusal> {
        let me = self.cx.me;
        let (sender, received) = mpsc::unbounded_channel();
        let quotas = terms.signers.iter().filter(|node| **node != me).map(|node| (*node, terms.quota)).collect_map();
        match lock(&self.mailboxes).entry(terms.id) {
            Entry::Vacant(entry) => entry.insert(Mailbox { sender, quotas }),
            Entry::Occupied(_) => return Err(aborted("the session is already open")),
        };
        Ok(Link { sessions: self, terms, received, inbox: Inbox::new(me, &terms.signers), is_opened: false })
    }

    /// Runs the opening round, and then the state machine that `start` begins.
    pub(super) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        terms: &Terms,
        release: Releaser<'_>,
        start: impl FnOnce(Seat, &mut Rng<P>) -> Result<Step<T>, Refusal> + Send + 'static,
    ) -> Ended<T> {
        let mut link = match self.join(terms) {
            Ok(link) => link,
            Err(refusal) => return Ended { result: Err(refusal), was_opened: false },
        };
        let session = async {
            let opening = Seat::open(terms.id, self.cx.me, &terms.signers, &mut self.cx.env.rng());
            let seat = link.drive(opening, release).await?;
            link.is_opened = true;
            let first = self.compute(terms.priority, move |rng| start(seat, rng)).await?;
            link.drive(first, release).await
        };
        let result = within::<P, _>(terms.timeout, session).await;
        link.end(result)
    }

    /// Tells the other parties not to wait for this node.
    pub(super) fn abort(self: &Arc<Self>, id: Digest, signers: &[NodeId], resend: Resend) {
        for to in signers.iter().copied().take(limits::ROSTER_NODES).filter(|node| *node != self.cx.me) {
            let this = Arc::clone(self);
            P::spawn(async move { drop(this.send(id, (to, Bytes(Vec::new())), resend).await) });
        }
    }

    async fn compute<T: Send + 'static>(
        &self,
        priority: Priority,
        work: impl FnOnce(&mut Rng<P>) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        let mut rng = self.cx.env.rng();
        self.cx.compute(priority, move || work(&mut rng)).await?
    }

    async fn send(&self, session: Digest, (to, body): Received, resend: Resend) -> Result<(), Refusal> {
        let call = encode(&PeerCall::Session(Message { session, body }));
        let mut pause = RETRY;
        let mut waited = Duration::ZERO;
        loop {
            match self.peers.call_encoded(to, call.clone(), DELIVERY).await.map_err(aborted)? {
                Answer::Taken => return Ok(()),
                Answer::Refused(refusal)
                    if refusal.code == ErrorCode::NotFound
                        && resend == Resend::UntilOpened
                        && waited < DELIVERY / 2 => {}
                _ => return Err(aborted(format_args!("node {to} does not take part"))),
            }
            P::sleep(pause).await;
            waited += pause;
            pause *= 2;
        }
    }
}

/// This node's end of a session. Dropping it closes the mailbox.
pub(super) struct Link<'a, P: Platform> {
    sessions: &'a Arc<Sessions<P>>,
    terms: &'a Terms,
    received: mpsc::UnboundedReceiver<Received>,
    inbox: Inbox,
    /// Whether every party has joined.
    pub(super) is_opened: bool,
}

impl<'a, P: Platform> Link<'a, P> {
    async fn drive<T: Send + 'static>(&mut self, mut step: Step<T>, release: Releaser<'_>) -> Result<T, Refusal> {
        loop {
            let (messages, round) = match step {
                Step::Done(result) => return Ok(result),
                Step::Send(Outgoing::Open(messages), round) => (messages, round),
                Step::Send(Outgoing::Withheld(withheld), round) => {
                    (Outgoing::released(&release(withheld).await?)?, round)
                }
            };
            let timeout =
                if self.is_opened { self.terms.round_timeout } else { self.terms.round_timeout.min(DELIVERY) };
            let timeout = self.sessions.cx.round_trips.extend(timeout, 1);
            let received = within::<P, _>(timeout, self.exchange(messages)).await?;
            step = if self.is_opened {
                self.sessions.compute(self.terms.priority, move |rng| round.finish(received, rng)).await?
            } else {
                // The opening round only hashes.
                round.finish(received, &mut self.sessions.cx.env.rng())?
            };
        }
    }

    /// Sends one round's messages and receives the others' concurrently: a party that refuses the session sends an
    /// abort, but never accepts a message.
    async fn exchange(&mut self, messages: Messages) -> Result<Messages, Refusal> {
        try_join(self.send(messages), self.receive_round()).await.map(|((), round)| round)
    }

    async fn receive_round(&mut self) -> Result<Messages, Refusal> {
        loop {
            if let Some(round) = self.inbox.take_round() {
                self.sessions.refund(&self.terms.id, &round);
                return Ok(round);
            }
            match P::timeout(WATCH, self.receive()).await {
                Ok(received) => received.map(|(from, message)| self.inbox.push(from, message))?,
                Err(_) => {
                    if let Some(lost) = self.inbox.awaited().find(|node| !self.sessions.peers.is_reachable(*node)) {
                        return Err(aborted(format_args!("node {lost} is unreachable")));
                    }
                }
            }
        }
    }

    pub(super) fn send(&self, messages: Messages) -> impl Future<Output = Result<(), Refusal>> + use<'a, P> {
        let sessions = self.sessions;
        let id = self.terms.id;
        let resend = if self.is_opened { Resend::Never } else { Resend::UntilOpened };
        let sends = Vec::from_iter(messages.into_iter().map(|message| sessions.send(id, message, resend)));
        try_join_all(sends).map(|sent| sent.map(drop))
    }

    /// The next message of any party.
    pub(super) async fn receive(&mut self) -> Result<Received, Refusal> {
        let timeout = if self.is_opened { self.terms.round_timeout } else { DELIVERY };
        match P::timeout(timeout, self.received.recv()).await.ok().flatten() {
            Some((from, message)) if message.0.is_empty() => Err(aborted(format_args!("node {from} left"))),
            Some(received) => Ok(received),
            None => Err(aborted("a signer did not answer")),
        }
    }

    /// Closes the session, and tells the others if it failed.
    pub(super) fn end<T>(self, result: Result<T, Refusal>) -> Ended<T> {
        if result.is_err() && self.is_opened {
            self.sessions.abort(self.terms.id, &self.terms.signers, Resend::Never);
        }
        Ended { result, was_opened: self.is_opened }
    }
}

impl<P: Platform> Drop for Link<'_, P> {
    fn drop(&mut self) {
        lock(&self.sessions.mailboxes).remove(&self.terms.id);
    }
}

pub(super) async fn within<P: Platform, T>(
    timeout: Duration,
    work: impl Future<Output = Result<T, Refusal>> + Send,
) -> Result<T, Refusal> {
    P::timeout(timeout, work).await.unwrap_or_else(|_| Err(aborted(format_args!("it took more than {timeout:?}"))))
}
