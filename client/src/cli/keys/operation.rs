//! `symbolon operation`: share operations that run and how earlier ones ended; and how far one is, for whoever waits for it.

use std::io::{IsTerminal as _, stderr};
use std::time::Duration;

use clap::Subcommand;
use futures::{StreamExt as _, stream};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use symbolon_client::{Client, KeyOrigin, Name, now_ms};
use symbolon_protocol::id::{Epoch, KeyVersion};
use symbolon_protocol::limits;
use symbolon_protocol::state::records::Trigger;
use symbolon_protocol::state::view::{OperationPhase, OperationView};

use super::{generation, json};
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::names::node_names;
use crate::cli::common::out::Done;
use crate::cli::common::parse;

/// The time for looking up which generations are imports.
const ORIGIN_LOOKUP: Duration = Duration::from_secs(1);

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List running share operations
    List,
    /// Show a key's running and past share operations, with outcomes and blamed nodes
    Show {
        /// Name of the key
        #[arg(value_parser = parse::name)]
        key: Name,
    },
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::List => list(context).await,
        Command::Show { key } => show(context, &key).await,
    }
}

/// The operations that run or wait, from all pages.
pub(crate) async fn all(client: &Client) -> Done<Vec<OperationView>> {
    let mut operations = Vec::new();
    let mut after = Vec::new();
    loop {
        let page = client.list_operations(&after, limits::PAGE_ITEMS).await?;
        operations.extend(page.operations);
        match page.next {
            Some(next) => after = next,
            None => return Ok(operations),
        }
    }
}

async fn list(context: &Context) -> Done {
    let client = context.client(DEADLINE).await?;
    let operations = all(&client).await?;
    if context.out.is_json() {
        let operations = operations.iter().map(|operation| json::Operation::new(&client, operation)).collect();
        return context.out.json(&json::Operations { operations });
    }
    print(context, &client, &operations).await
}

async fn show(context: &Context, name: &Name) -> Done {
    let client = context.client(DEADLINE).await?;
    let key = client.peek_key(name).await?;
    let versions = &key.view.versions;
    let running: Vec<OperationView> = versions.iter().filter_map(|version| version.running.clone()).collect();
    let ended: Vec<json::Ended> = versions.iter().flat_map(|version| json::Ended::all(&client, version)).collect();
    if context.out.is_json() {
        return context.out.json(&json::KeyOperations {
            key: key.view.name.to_string(),
            key_id: key.view.id.to_string(),
            running: running.iter().map(|operation| json::Operation::new(&client, operation)).collect(),
            ended,
        });
    }
    print(context, &client, &running).await?;
    context.out.line("")?;
    let origin_of =
        |number| KeyVersion::new(number).map_or(KeyOrigin::Generated, |version| key.view.origin_of(version));
    let rows = ended.iter().map(|attempt| {
        vec![
            attempt.version.to_string(),
            attempt.epoch.to_string(),
            attempt.cause.words_for(origin_of(attempt.version)),
            format!("{} of {}", attempt.threshold, attempt.roster.join(", ")),
            attempt.ended.clone(),
            attempt.words(),
        ]
    });
    context.out.table(&["VERSION", "EPOCH", "WHY", "NEEDED", "ENDED", "RESULT"], rows.collect())
}

/// Why each operation runs, in words. Only the key tells an import from a generation.
pub(crate) async fn causes<'a>(
    client: &Client,
    operations: impl IntoIterator<Item = &'a OperationView>,
) -> Vec<String> {
    let deadline = tokio::time::Instant::now() + ORIGIN_LOOKUP;
    let cause = |OperationView { key, version, trigger, .. }: &'a OperationView| async move {
        let is_asked = *trigger == Trigger::Generate && tokio::time::Instant::now() < deadline;
        let words = if is_asked {
            tokio::time::timeout_at(deadline, generation_words(client, key, *version)).await.ok().flatten()
        } else {
            None
        };
        words.unwrap_or_else(|| json::Cause::new(client, *trigger).words())
    };
    stream::iter(operations).map(cause).buffered(8).collect().await
}

/// The words for a running import or RSA generation.
async fn generation_words(client: &Client, name: &Name, version: KeyVersion) -> Option<String> {
    let key = client.peek_key(name).await.ok()?;
    Some(match client.rsa_job_of(&key).await.ok()? {
        Some((_, job)) => format!("generate {} bits ({})", job.size, generation::describe(&job)),
        None => json::Cause::new(client, Trigger::Generate).words_for(key.view.origin_of(version)),
    })
}

async fn print(context: &Context, client: &Client, operations: &[OperationView]) -> Done {
    if operations.is_empty() {
        return context.out.line("no share operation runs");
    }
    let rows = operations.iter().zip(causes(client, operations).await).map(|(operation, cause)| {
        let waiting = node_names(client, &operation.waiting);
        vec![
            operation.key.to_string(),
            operation.version.to_string(),
            cause,
            operation.epoch.to_string(),
            operation.attempt.to_string(),
            operation.phase.name().to_owned(),
            if waiting.is_empty() { "-".to_owned() } else { waiting.join(", ") },
            parse::format_age(now_ms().saturating_sub(operation.begun_ms)),
        ]
    });
    let headings = ["KEY", "VERSION", "WHY", "EPOCH", "ATTEMPT", "PHASE", "WAITS FOR", "AGE"];
    context.out.table(&headings, rows.collect())
}

/// How far an operation is, in words.
pub(crate) fn describe(client: &Client, operation: &OperationView) -> String {
    let OperationView { epoch, attempt, phase, .. } = operation;
    let waiting = node_names(client, &operation.waiting);
    let waits = if waiting.is_empty() { String::new() } else { format!(", waits for {}", waiting.join(", ")) };
    format!("epoch {epoch}, attempt {attempt}: {}{waits}", phase.name())
}

/// A spinner with a message and the elapsed time, which clears its line when it is dropped.
pub(super) fn spinner() -> ProgressBar {
    let bar = ProgressBar::new_spinner().with_finish(ProgressFinish::AndClear);
    if let Ok(style) = ProgressStyle::with_template("{spinner} {msg}, {elapsed}") {
        bar.set_style(style);
    }
    bar.enable_steady_tick(Duration::from_millis(100));
    bar
}

/// Shows how far an operation is to whoever waits for it: a spinner on a terminal, else a line whenever it gets further.
pub(super) struct Progress<'a> {
    context: &'a Context,
    what: String,
    bar: Option<ProgressBar>,
    last: Option<(Epoch, OperationPhase)>,
}

impl<'a> Progress<'a> {
    pub(super) fn new(context: &'a Context, what: String) -> Self {
        let bar = (!context.out.is_json() && stderr().is_terminal()).then(|| {
            let bar = spinner();
            bar.set_message(what.clone());
            bar
        });
        Self { context, what, bar, last: None }
    }

    /// Takes what was seen; none while votes for the certificate are collected.
    pub(super) fn show(&mut self, client: &Client, operation: Option<&OperationView>) {
        let now = operation.map(|operation| (operation.epoch, operation.phase));
        let further = now.is_some() && now != self.last;
        let text = operation.map_or_else(|| "collecting votes".to_owned(), |operation| describe(client, operation));
        match &self.bar {
            Some(bar) => bar.set_message(format!("{}, {text}", self.what)),
            None if further => self.context.out.note(&format!("{}, {text}", self.what)),
            None => {}
        }
        self.last = now.or(self.last);
    }
}
