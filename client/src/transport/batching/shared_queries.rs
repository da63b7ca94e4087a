//! Lets concurrent readers of secrets share one query (`docs/spec/secrets.md`).
//!
//! A node's answer names the log index that it was read at. A query that is sent after a reader arrives, and that is
//! answered at the same index, shows that nothing has changed. The reader then uses the earlier answer. Answers hold
//! ciphertexts, never plaintexts.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use prost::bytes::Bytes;
use symbolon_rpc::v1::QueryReply;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::base::error::Error;
use crate::base::{Attributes, lock};

/// How long an answer can be reused.
const TTL: Duration = Duration::from_secs(1);
/// The most bytes of questions and answers that are kept.
const CAPACITY: usize = 1 << 20;
/// The longest that a shared query waits for the previous one, while more readers join it.
const LINGER: Duration = Duration::from_millis(10);

/// An encoded command, and the request attributes under which it was authorised.
pub(crate) type Question = (Vec<u8>, Attributes);

pub(crate) enum Fetched {
    /// The reply to this reader's own query.
    New(QueryReply),
    /// An earlier answer that is still current.
    Reused(Bytes),
}

struct Answer {
    bytes: Bytes,
    index: u64,
    asked: Instant,
}

#[derive(Default)]
struct Answers {
    by_question: HashMap<Question, Answer>,
    bytes: usize,
    /// The task that clears the answers after [`TTL`], so that an idle identity keeps nothing.
    sweep: Option<JoinHandle<()>>,
}

impl Answers {
    fn insert(&mut self, question: &Question, answer: Answer) {
        self.remove(question);
        let bytes = self.bytes + size(question, &answer);
        if bytes <= CAPACITY {
            self.bytes = bytes;
            self.by_question.insert(question.clone(), answer);
        }
    }

    fn remove(&mut self, question: &Question) {
        self.bytes -= self.by_question.remove(question).map_or(0, |answer| size(question, &answer));
    }
}

fn size((command, attributes): &Question, answer: &Answer) -> usize {
    let attributes: usize = attributes.iter().map(|(name, value)| name.len() + value.len()).sum();
    command.len() + attributes + answer.bytes.len()
}

/// A reader's part in a shared query.
enum Role {
    /// The reader sends its own query, and tells the listeners the index of the reply.
    Sender(watch::Sender<Option<u64>>),
    Listener(watch::Receiver<Option<u64>>),
}

/// One identity's recent answers.
#[derive(Default)]
pub(crate) struct SharedQueries {
    answers: Arc<Mutex<Answers>>,
    /// The index that the next shared query reports. That query has not been sent yet.
    next: Mutex<Option<watch::Receiver<Option<u64>>>>,
    /// Held during a shared query.
    turn: tokio::sync::Mutex<()>,
}

impl SharedQueries {
    /// Answers a question with data at least as new as `query` would get. Waits at most `wait_limit` for another
    /// reader's query.
    pub(crate) async fn get(
        &self,
        question: &Question,
        wait_limit: Duration,
        query: impl Future<Output = Result<QueryReply, Error>>,
    ) -> Result<Fetched, Error> {
        let query = self.remember(question, query);
        let Some((bytes, index)) = self.recent(question) else { return query.await.map(Fetched::New) };
        match self.join() {
            Role::Listener(mut shared) => {
                let reported = timeout(wait_limit, async { *shared.wait_for(Option::is_some).await.ok()? }).await;
                if reported == Ok(Some(index)) { Ok(Fetched::Reused(bytes)) } else { query.await.map(Fetched::New) }
            }
            Role::Sender(report) => {
                let _turn = timeout(LINGER, self.turn.lock()).await;
                // Readers that arrive from now on could miss a change that is made while the query is under way.
                *lock(&self.next) = None;
                let reply = query.await?;
                report.send_replace(reply.index);
                Ok(Fetched::New(reply))
            }
        }
    }

    /// Drops a cached answer that turned out to be unusable.
    pub(crate) fn forget(&self, question: &Question) {
        lock(&self.answers).remove(question);
    }

    fn recent(&self, question: &Question) -> Option<(Bytes, u64)> {
        let answers = lock(&self.answers);
        let answer = answers.by_question.get(question).filter(|answer| answer.asked.elapsed() < TTL)?;
        Some((answer.bytes.clone(), answer.index))
    }

    fn join(&self) -> Role {
        let mut next = lock(&self.next);
        // The reader that was to send the shared query may have given up.
        if let Some(shared) = next.clone().filter(|shared| shared.has_changed().is_ok()) {
            return Role::Listener(shared);
        }
        let (report, shared) = watch::channel(None);
        *next = Some(shared);
        Role::Sender(report)
    }

    async fn remember(
        &self,
        question: &Question,
        query: impl Future<Output = Result<QueryReply, Error>>,
    ) -> Result<QueryReply, Error> {
        let asked = Instant::now();
        let reply = query.await.inspect_err(|_| self.forget(question))?;
        let Some(index) = reply.index else { return Ok(reply) };
        // A copy, because the reply may be part of a larger buffer.
        let bytes = Bytes::copy_from_slice(&reply.answer);
        let mut answers = lock(&self.answers);
        if answers.sweep.as_ref().is_none_or(JoinHandle::is_finished) {
            let kept = Arc::clone(&self.answers);
            answers.sweep = Some(tokio::spawn(async move {
                sleep(TTL).await;
                *lock(&kept) = Answers::default();
            }));
        }
        answers.insert(question, Answer { bytes, index, asked });
        Ok(reply)
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
