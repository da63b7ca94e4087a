//! `symbolon bench secrets`.

use std::ops::Range;
use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use rand_core::{OsRng, RngCore as _};
use serde::Serialize;
use symbolon_client::secrets::{DEFAULT_KEY, PutOptions, SecretPath};
use symbolon_client::{Client, Config, DataGrant, DataRole, Error, Name};
use symbolon_protocol::error::{ErrorCode, Refusal};

use super::bounds::{CLIENTS, KEYS, SECONDS};
use super::figures::rounded;
use super::sign::random_message;
use super::tally::{Measured, Tally};
use crate::cli::common::context::{Context, KEY_DEADLINE};
use crate::cli::common::out::{Done, usage};

/// Temporary identities that write: each may order only 100 changes a second.
const WRITERS: u32 = 16;
/// Writes that are under way at once.
const PARALLEL: usize = 128;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Number of secrets in the first run; the key `secrets` protects them
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=KEYS))]
    few: u32,
    /// Number of secrets in the second run
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..=KEYS))]
    many: u32,
    /// Number of concurrent readers
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=CLIENTS))]
    clients: u32,
    /// Duration of each run
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=SECONDS))]
    seconds: u32,
    /// Keep the secrets afterwards
    #[arg(long)]
    keep: bool,
}

#[derive(Debug, Serialize)]
struct Report {
    few: Measured,
    many: Measured,
    /// The rate among many, by that among few.
    ratio: f64,
}

pub(super) async fn run(context: &Context, args: Args) -> Done {
    if args.few > args.many {
        return usage("--few exceeds --many", "give --many the larger number");
    }
    let client = context.client(KEY_DEADLINE).await?;
    client.show_key(&name(DEFAULT_KEY)?).await.map_err(|error| match error.code() {
        ErrorCode::NotFound => error.with_hint(format!("run `symbolon key create {DEFAULT_KEY} --purpose encrypt`")),
        _ => error,
    })?;
    let mut run = Run { prefix: format!("bench-{:08x}", OsRng.next_u32()), writers: Vec::new() };
    let report = run.measure(context, &client, &args).await;
    let cleaned = run.clean_up(&client, if args.keep { 0 } else { args.many }).await;
    let report = report?;
    cleaned?;
    if context.out.is_json() {
        return context.out.json(&report);
    }
    context.out.line(&format!("among {}: {}", args.few, report.few))?;
    context.out.line(&format!("among {}: {}", args.many, report.many))?;
    context.out.line(&format!("ratio {}", report.ratio))
}

fn name(text: &str) -> Result<Name, Error> {
    Ok(Name::new(text).map_err(Refusal::from)?)
}

fn path(prefix: &str, number: u32) -> Result<SecretPath, Error> {
    Ok(SecretPath::new(&format!("{prefix}/{number}")).map_err(Refusal::from)?)
}

/// What a run has made in the cluster.
struct Run {
    prefix: String,
    writers: Vec<(Name, Client)>,
}

impl Run {
    async fn measure(&mut self, context: &Context, client: &Client, args: &Args) -> Done<Report> {
        for number in 0..WRITERS {
            let name = name(&format!("{}-{number}", self.prefix))?;
            let identity = client.trust().strictness().generate(&mut OsRng);
            let key = identity.public();
            let config = Config { deadline: KEY_DEADLINE, ..Config::new(client.trust().genesis().clone(), identity) };
            let grant = |role| DataGrant { role, pattern: format!("{}/*", self.prefix) };
            client.add_data_grant(&name, key, grant(DataRole::SecretWriter)).await?;
            self.writers.push((name.clone(), Client::connect(config).await?));
            client.add_data_grant(&name, key, grant(DataRole::SecretAdmin)).await?;
        }
        let reads = async |numbers: Range<u32>| {
            context.out.note(&format!("writing {} secrets", numbers.len()));
            let prefix = Arc::new(self.prefix.clone());
            let count = numbers.end;
            self.each(numbers, async |writer, path| {
                writer.put_secret(&path, &random_message(), &PutOptions::default()).await.map(drop)
            })
            .await?;
            let read = move |client: Arc<Client>| {
                let path = path(&prefix, OsRng.next_u32() % count);
                async move { client.get_secret(&path?, None).await }
            };
            Tally::of_calls(client, (args.clients, args.seconds), read).await
        };
        let few = reads(0..args.few).await?;
        let many = reads(args.few..args.many).await?;
        Ok(Report { ratio: rounded(many.per_second / few.per_second), few, many })
    }

    async fn each(
        &self,
        numbers: Range<u32>,
        change: impl AsyncFn(&Client, SecretPath) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let changes = numbers
            .zip(self.writers.iter().cycle())
            .map(async |(number, (_, writer))| change(writer, path(&self.prefix, number)?).await);
        stream::iter(changes).buffer_unordered(PARALLEL).try_collect().await
    }

    async fn clean_up(&self, client: &Client, secrets: u32) -> Result<(), Error> {
        let deleted =
            self.each(0..secrets, async |writer, path| writer.delete_secret(&path, None).await.map(drop)).await;
        for (name, _) in &self.writers {
            client.remove_client(name).await?;
        }
        deleted
    }
}
