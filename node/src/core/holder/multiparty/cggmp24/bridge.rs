//! Runs a blocking [`Session`] on a thread of its own, and serves its requests from the runtime.

use std::sync::Arc;

use symbolon_protocol::error::Refusal;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::multiparty::{Channel, Contribution, Session, aborted};
use symbolon_protocol::wire::Bytes;
use tokio::sync::{mpsc, oneshot};

use crate::core::context::lost_worker;
use crate::core::holder::multiparty::sessions::{Ended, Releaser, Rng, Sessions, Terms, within};
use crate::core::holder::multiparty::slots::Taken;
use crate::core::types::{Environment as _, Platform};

/// What a worker asks of the runtime.
enum Want<T> {
    Send(NodeId, Vec<u8>),
    Receive(oneshot::Sender<(NodeId, Bytes)>),
    Release(Contribution, oneshot::Sender<Vec<u8>>),
    Opened,
    Done(Result<T, Refusal>),
}

/// The worker thread's end of the channel to the runtime. When the session ends, its calls fail and the worker returns.
struct Worker<T>(mpsc::UnboundedSender<Want<T>>);

impl<T> Worker<T> {
    fn ask<R>(&self, want: impl FnOnce(oneshot::Sender<R>) -> Want<T>) -> Result<R, Refusal> {
        let (reply, answer) = oneshot::channel();
        self.0.send(want(reply)).map_err(aborted)?;
        answer.blocking_recv().map_err(aborted)
    }
}

impl<T> Channel for Worker<T> {
    fn send(&mut self, to: NodeId, message: Vec<u8>) -> Result<(), Refusal> {
        self.0.send(Want::Send(to, message)).map_err(aborted)
    }
    fn receive(&mut self) -> Result<(NodeId, Vec<u8>), Refusal> {
        self.ask(Want::Receive).map(|(from, message)| (from, message.0))
    }
    fn release(&mut self, contribution: Contribution) -> Result<Vec<u8>, Refusal> {
        self.ask(|reply| Want::Release(contribution, reply))
    }
}

/// Runs a session to its end. The worker holds `slot` for as long as it computes.
pub(super) async fn run<P: Platform, T: Send + 'static>(
    sessions: &Arc<Sessions<P>>,
    (terms, slot): (&Terms, Taken),
    release: Releaser<'_>,
    protocol: impl FnOnce(Session<'_>, &mut Rng<P>) -> Result<T, Refusal> + Send + 'static,
) -> Ended<T> {
    let mut link = match sessions.join(terms) {
        Ok(link) => link,
        Err(refusal) => return Ended { result: Err(refusal), was_opened: false },
    };
    let me = sessions.cx.me;
    let id = terms.id;
    let signers = terms.signers.clone();
    let (worker, mut wants) = mpsc::unbounded_channel();
    let mut rng = sessions.cx.env.rng();
    let work = move || {
        let result = Session::open(id, (me, &signers), &mut Worker(worker.clone()), &mut rng).and_then(|session| {
            let _ = worker.send(Want::Opened);
            protocol(session, &mut rng)
        });
        drop(slot);
        let _ = worker.send(Want::Done(result));
    };
    sessions.cx.env.spawn_worker(terms.priority, Box::new(work));
    let serve = async {
        loop {
            match wants.recv().await.ok_or_else(lost_worker)? {
                Want::Send(to, message) => link.send([(to, Bytes(message))].into()).await?,
                Want::Receive(reply) => drop(reply.send(link.receive().await?)),
                Want::Release(contribution, reply) => drop(reply.send(release(contribution).await?)),
                Want::Opened => link.is_opened = true,
                Want::Done(result) => return result,
            }
        }
    };
    let result = within::<P, _>(terms.timeout, serve).await;
    link.end(result)
}
