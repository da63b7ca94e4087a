use std::future::{pending, ready};
use std::pin::Pin;

use futures::FutureExt as _;
use symbolon_protocol::error::ErrorCode;
use tokio::sync::oneshot;

use super::*;

const PATIENCE: Duration = Duration::from_millis(500);

type Reply = Result<QueryReply, Error>;
/// A read in progress. Its result is the answer, and whether that was reused.
type Read<'a> = Pin<Box<dyn Future<Output = Result<(Bytes, bool), Error>> + 'a>>;

fn reply(answer: &'static str, index: u64) -> Reply {
    Ok(QueryReply { answer: answer.into(), index: Some(index) })
}

fn read<'a>(fetches: &'a SharedQueries, secret: u8, query: impl Future<Output = Reply> + 'a) -> Read<'a> {
    Box::pin(async move {
        Ok(match fetches.get(&(vec![secret], Attributes::new()), PATIENCE, query).await? {
            Fetched::New(reply) => (reply.answer, false),
            Fetched::Reused(answer) => (answer, true),
        })
    })
}

fn begun(mut read: Read<'_>) -> Read<'_> {
    assert!((&mut read).now_or_never().is_none());
    read
}

/// With the answer "old" for three secrets, from index 7.
async fn warm() -> SharedQueries {
    let fetches = SharedQueries::default();
    for secret in 0..3 {
        read(&fetches, secret, ready(reply("old", 7))).await.unwrap();
    }
    fetches
}

/// The result of a reader who joins another's query, which ends with `shared`, or is given up.
async fn joining(shared: Option<Reply>) -> (Bytes, bool) {
    let fetches = warm().await;
    let _stuck = begun(read(&fetches, 0, pending()));
    let sender = begun(read(&fetches, 1, ready(shared.clone().unwrap_or_else(|| reply("", 7)))));
    let joiner = begun(read(&fetches, 2, ready(reply("new", 8))));
    if shared.is_some() {
        drop(sender.await)
    } else {
        drop(sender)
    }
    joiner.await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn an_answer_is_reused_only_if_a_shared_query_reports_its_index() {
    assert_eq!(joining(Some(reply("other", 7))).await, ("old".into(), true));
    let refused = Err(Error::new(ErrorCode::PermissionDenied, "no"));
    let without_index = Ok(QueryReply::default());
    for shared in [Some(reply("other", 8)), Some(reply("other", 6)), Some(without_index), Some(refused), None] {
        assert_eq!(joining(shared).await, ("new".into(), false));
    }
}

#[tokio::test(start_paused = true)]
async fn a_query_that_was_sent_before_a_reader_arrived_proves_nothing_to_it() {
    let fetches = warm().await;
    let (answer, answered) = oneshot::channel();
    let early = begun(read(&fetches, 0, answered.map(Result::unwrap)));
    let late = begun(read(&fetches, 1, ready(reply("new", 8))));
    answer.send(reply("old", 7)).unwrap();
    early.await.unwrap();
    assert_eq!(late.await.unwrap(), ("new".into(), false));
}

#[tokio::test(start_paused = true)]
async fn a_reader_does_not_wait_long_for_a_query_that_hangs() {
    let fetches = warm().await;
    let start = Instant::now();
    let _stuck = [0, 1].map(|secret| begun(read(&fetches, secret, pending())));
    assert_eq!(read(&fetches, 2, ready(reply("new", 7))).await.unwrap(), ("new".into(), false));
    assert_eq!(start.elapsed(), PATIENCE);
}

#[tokio::test(start_paused = true)]
async fn answers_are_kept_briefly_within_a_limit_and_for_the_same_attributes() {
    let fetches = warm().await;
    let question = (vec![0], Attributes::new());
    assert!(fetches.recent(&question).is_some());
    assert!(fetches.recent(&(vec![0], Attributes::from([("team".to_owned(), "a".to_owned())]))).is_none());

    let large = QueryReply { answer: vec![0; CAPACITY * 2 / 5].into(), index: Some(8) };
    for secret in [10, 10, 10, 11, 12] {
        read(&fetches, secret, ready(Ok(large.clone()))).await.unwrap();
    }
    assert_eq!(
        [10, 11, 12].map(|secret| fetches.recent(&(vec![secret], Attributes::new())).is_some()),
        [true, true, false]
    );

    sleep(TTL * 2).await;
    assert!(lock(&fetches.answers).by_question.is_empty());
}

#[tokio::test(start_paused = true)]
async fn forgotten_answers_leave_only_one_sweep_behind() {
    let fetches = SharedQueries::default();
    let question = (vec![0], Attributes::new());
    for _ in 0..2 {
        read(&fetches, 0, ready(reply("refused", 7))).await.unwrap();
        fetches.forget(&question);
        sleep(TTL * 3 / 5).await;
    }
    read(&fetches, 0, ready(reply("kept", 7))).await.unwrap();
    sleep(TTL * 3 / 5).await;
    assert!(fetches.recent(&question).is_some());
}
