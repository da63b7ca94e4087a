//! Creates, finds and destroys the keys of a benchmark.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures::stream::{self, StreamExt as _};
use symbolon_client::{Client, Error, Name, NewKey, PlanOptions, VerifiedKey};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::lifecycle::KeyState;

use crate::cli::common::context::Context;
use crate::cli::common::keys;
use crate::cli::common::out::{Done, fail};

/// Makes one key; its time, and threshold and size of its roster.
pub(super) async fn make(
    client: &Client,
    name: &str,
    options: &PlanOptions,
) -> Result<(Name, Duration, (usize, usize)), Error> {
    let name = Name::new(name).map_err(symbolon_protocol::error::Refusal::from)?;
    // Who is reachable is asked before the clock starts: it is not part of the generation.
    let plan = client.plan(&name, options).await?;
    let shape = (plan.threshold.get(), plan.roster.len());
    let started = Instant::now();
    client.create_key(&name, NewKey::new(plan)).await?;
    Ok((name, started.elapsed(), shape))
}

/// Active keys whose names begin with a prefix, by name.
pub(super) async fn existing(
    client: &Client,
    prefix: &str,
    suits: impl Fn(&VerifiedKey) -> bool,
    most: usize,
) -> Done<Vec<Name>> {
    let is_wanted = |key: &VerifiedKey| {
        let state = key.view.current.and_then(|current| key.view.version(current)).map(|version| version.state);
        key.view.name.as_str().starts_with(prefix) && state == Some(KeyState::Active) && suits(key)
    };
    let found = keys::some(client, &BTreeMap::new(), is_wanted, (None, Some(most))).await?;
    if found.is_empty() {
        return fail(
            ErrorCode::NotFound,
            format!("there is no active key for this benchmark whose name begins with `{prefix}`"),
        );
    }
    Ok(found.into_iter().map(|key| key.view.name).collect())
}

/// Does something for each item, so many at a time, each time with a client that begins at another node. The results come as they are
/// done; whatever did not come to an end has none.
pub(super) async fn for_each<T, R, F>(
    client: &Client,
    items: Vec<T>,
    parallel: u32,
    work: impl Fn(Client, T) -> F,
) -> Vec<R>
where
    R: Send + 'static,
    F: Future<Output = R> + Send + 'static,
{
    let parallel = usize::try_from(parallel).unwrap_or(1).max(1);
    let begun =
        items.into_iter().enumerate().map(|(number, item)| tokio::spawn(work(client.starting_at(number), item)));
    stream::iter(begun).buffer_unordered(parallel).filter_map(|done| async { done.ok() }).collect().await
}

/// Keys that are taken out of the way at the same time.
const CLEANERS: u32 = 16;

/// Takes the keys out of the way; what fails is told and left.
pub(super) async fn clean_up(context: &Context, client: &Client, made: &[Name]) {
    let left = for_each(client, made.to_vec(), CLEANERS, |client, name| async move {
        let revoked = client.revoke_key(&name, None, "benchmark is over").await;
        let result = match revoked {
            Ok(_) => client.destroy_key(&name, None, &name, Duration::ZERO).await,
            Err(error) => Err(error),
        };
        result.err().map(|error| format!("cannot clean up key {name}: {error}"))
    });
    left.await.into_iter().flatten().for_each(|what| context.out.warn(&what));
}
