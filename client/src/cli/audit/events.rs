//! `symbolon events`: what operators are told, and whether a webhook is from whom it says.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Subcommand;
use symbolon_client::{Client, Error, Name, now_ms};
use symbolon_files::secret::SecretFile;
use symbolon_files::text;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::events::question::{EventPage, Filter};
use symbolon_protocol::events::webhook::{Message, Secret, by_cluster, is_said_by_cluster};
use symbolon_protocol::events::{Event, KINDS, Place, Severity};

use super::json;
use super::log_key::log_key;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::{Done, Out, Stop, fail, usage};
use crate::cli::common::{files, parse};

#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    list: List,
}

#[derive(Debug, clap::Args)]
struct List {
    /// Only events after this event id or entry index; 0 for all [default: the most recent events]
    #[arg(long, value_name = "ID")]
    after: Option<String>,
    /// Only events of this kind: a name from `events kinds`, or a prefix such as key.*
    #[arg(long = "kind", value_name = "KIND,...", value_delimiter = ',', value_parser = parse::word)]
    kinds: Vec<String>,
    /// Only events for this key
    #[arg(long, value_name = "KEY", value_parser = parse::name)]
    key: Option<Name>,
    /// Minimum severity: info, warning or critical
    #[arg(long, value_name = "SEVERITY", default_value = "info")]
    severity: Severity,
    /// Maximum number of recent events when --after is not given
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=500))]
    limit: u32,
    /// Follow new events; JSON output has one event per line
    #[arg(long)]
    follow: bool,
    /// Request and verify cluster signatures on events from the history, and include them in JSON output; requires the
    /// audit permission
    ///
    /// Without this option, an event is an unverified claim by the queried node.
    #[arg(long)]
    signed: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the kinds of events
    Kinds,
    /// Verify that an event was signed by the cluster or by the node that sent it
    Verify(Verify),
}

#[derive(Debug, clap::Args)]
struct Verify {
    /// Unmodified webhook body, or a line from `events --signed -o json`; - for standard input
    body: PathBuf,
    /// Value of the symbolon-signature header (the cluster's signature)
    #[arg(long, value_name = "SIGNATURE")]
    cluster_signature: Option<String>,
    /// Public log key as printed by `audit key`, or a file containing it [default: ask the cluster]
    #[arg(long, value_name = "KEY", env = "SYMBOLON_LOG_KEY", hide_env_values = true)]
    log_key: Option<String>,
    /// Value of the webhook-timestamp header
    #[arg(long, value_name = "SECONDS", requires = "signature")]
    timestamp: Option<u64>,
    /// Value of the webhook-signature header (the sending node's signature)
    #[arg(long, value_name = "SIGNATURES", requires = "timestamp")]
    signature: Option<String>,
    /// File of webhook secrets, one per line; the event must also be signed with one of them
    #[arg(long, value_name = "FILE", requires = "signature")]
    secret_file: Option<SecretFile>,
}

pub(crate) async fn run(context: &Context, args: Args) -> Done {
    match args.command {
        None => list(context, args.list).await,
        Some(Command::Kinds) => kinds(&context.out),
        Some(Command::Verify(args)) => verify(context, args).await,
    }
}

fn kinds(out: &Out) -> Done {
    if out.is_json() {
        return out.json(&json::EventKinds::new());
    }
    let row = |kind: &symbolon_protocol::events::Kind| {
        [kind.name(), kind.severity().name(), kind.advice()].map(str::to_owned)
    };
    out.table(&["KIND", "SEVERITY", "WHAT TO DO"], KINDS.iter().map(|kind| row(kind).to_vec()).collect())
}

async fn list(context: &Context, args: List) -> Done {
    let filter = Filter { kinds: args.kinds, key: args.key, severity: args.severity };
    filter.check()?;
    let client = context.client(DEADLINE).await?;
    let (shown, next) = match &args.after {
        None => {
            let EventPage { events, next, .. } = client.events(None, args.limit, &filter).await?;
            (events, next)
        }
        Some(after) => {
            let after = Place::parse(after, &client.trust().cluster())
                .map_err(|error| Error::new(ErrorCode::InvalidArgument, format!("--after {after}: {error}")))?;
            (Vec::new(), after)
        }
    };
    let mut stream = client.event_stream(next, filter.clone());
    if args.follow {
        print(context, &client, &shown, args.signed).await?;
        return follow(context, &client, stream, args.signed).await;
    }
    let mut all = shown;
    while args.after.is_some() && stream.has_more() {
        all.extend(stream.next().await?);
    }
    let signatures = signatures(context, &client, &all, args.signed).await;
    if context.out.is_json() {
        let next = stream.place().unwrap_or(next).id(&client.trust().cluster());
        let events = all.iter().map(|event| document(&client, event, &signatures)).collect();
        return context.out.json(&json::Events { events, next });
    }
    if all.is_empty() {
        context.out.note("no matching events");
        return Ok(());
    }
    context.out.table(&HEADINGS, all.iter().map(row).collect())?;
    if let (None, Some(first)) = (&args.after, all.first().filter(|_| all.len() >= args.limit as usize)) {
        note_earlier_warnings(context, &client, filter, first).await;
    }
    Ok(())
}

/// Routine events can push an outage out of a list within seconds.
async fn note_earlier_warnings(context: &Context, client: &Client, filter: Filter, first_shown: &Event) {
    const RECENT_MS: u64 = 3_600_000;
    const SHOWN: usize = 5;
    if filter.severity != Severity::Info {
        return;
    }
    let Ok(page) = client.events(None, 100, &Filter { severity: Severity::Warning, ..filter }).await else { return };
    let since_ms = now_ms().saturating_sub(RECENT_MS);
    let is_left_out = |event: &&Event| event.place < first_shown.place && event.time_ms >= since_ms;
    let earlier = Vec::from_iter(page.events.iter().filter(is_left_out));
    if !earlier.is_empty() {
        context.out.note("the last hour also had these warnings; `--severity warning` lists all:");
    }
    for event in earlier.iter().skip(earlier.len().saturating_sub(SHOWN)) {
        context.out.note(&row(event).join("  "));
    }
}

/// Goes on for ever, also while no node answers.
async fn follow(
    context: &Context,
    client: &Client,
    mut stream: symbolon_client::EventStream<'_>,
    signed: bool,
) -> Done {
    loop {
        match stream.next().await {
            Ok(events) => print(context, client, &events, signed).await?,
            Err(error) if error.is_retryable() => context.out.note(&format!("{}; retrying", error.message())),
            Err(error) => return Err(error.into()),
        }
    }
}

async fn print(context: &Context, client: &Client, events: &[Event], signed: bool) -> Done {
    let signatures = signatures(context, client, events, signed).await;
    events.iter().try_for_each(|event| match context.out.is_json() {
        true => context.out.json(&document(client, event, &signatures)),
        false => context.out.line(&row(event).join("  ")),
    })
}

/// What the cluster signed of events, by their place. What it does not sign now is shown all the same, and named.
async fn signatures(context: &Context, client: &Client, events: &[Event], wanted: bool) -> BTreeMap<Place, String> {
    let mut signatures = BTreeMap::new();
    for event in events.iter().filter(|event| wanted && event.place.node.is_none()) {
        match client.event_signature(event).await {
            Ok(signature) => drop(signatures.insert(event.place, by_cluster(&signature))),
            Err(error) => {
                let index = event.place.index;
                context.out.note(&format!("{index} is an unverified claim by one node: {}", error.message()));
                // Of a single event too few may have the record. Else nothing is signed, and the others need not wait for that.
                if error.code() != ErrorCode::NotFound {
                    break;
                }
            }
        }
    }
    signatures
}

const HEADINGS: [&str; 5] = ["ID", "TIME", "SEVERITY", "KIND", "WHAT"];

fn row(event: &Event) -> Vec<String> {
    let Place { index, node, number } = event.place;
    let id = node.map_or_else(|| index.to_string(), |node| format!("{index}-{node}-{number}"));
    let kind = event.kind.name().to_owned();
    vec![id, parse::rfc3339(event.time_ms), event.severity().name().to_owned(), kind, event.text()]
}

fn document<'a>(client: &'a Client, event: &'a Event, signatures: &BTreeMap<Place, String>) -> json::Event<'a> {
    json::Event { document: client.event_document(event), signature: signatures.get(&event.place).cloned() }
}

/// What an event says of itself.
#[derive(Debug, serde::Deserialize)]
struct Claim {
    id: String,
    cluster_id: String,
    node: Option<String>,
    text: String,
}

async fn verify(context: &Context, args: Verify) -> Done {
    let mut body = files::read_small(&args.body)?;
    let mut word = args.cluster_signature;
    if let Some((document, signature)) = text::decode(&body).ok().and_then(|line| signed_line(line.trim().as_bytes())) {
        body = document;
        word = Some(signature);
    }
    let Ok(claim) = serde_json::from_slice::<Claim>(&body) else {
        return fail(
            ErrorCode::VerificationFailed,
            format!(
                "{} is not an event; a webhook body must be saved byte for byte, without a byte order mark",
                args.body.display()
            ),
        );
    };
    if let Some(word) = &word {
        let log = log_key(context, args.log_key.as_deref()).await?;
        if !is_said_by_cluster(&log.key, &body, word) {
            return fail(ErrorCode::VerificationFailed, "the cluster did not sign this");
        }
    }
    let mut node = None;
    let mut sent = None;
    if let (Some(time_s), Some(header)) = (args.timestamp, &args.signature) {
        let message = Message { id: &claim.id, time_s, body: &body };
        check_secret(&message, header, args.secret_file.as_ref())?;
        node = Some(sender(context, &claim, &message, header).await?);
        sent = Some(parse::rfc3339(time_s.saturating_mul(1000)));
    } else if word.is_none() {
        return usage("there is no signature to check", "give --cluster-signature, or --timestamp and --signature");
    }
    if context.out.is_json() {
        return context.out.json(&json::EventVerified { id: claim.id, cluster: word.is_some(), node, sent });
    }
    if word.is_some() {
        context.out.line(&format!("the cluster says: {}", claim.text))?;
    }
    match (node, sent) {
        (Some(node), Some(sent)) => context.out.line(&format!("{node} sent this at {sent}: {}", claim.text)),
        _ => Ok(()),
    }
}

/// The document and the signature in a line of `events --signed -o json`.
fn signed_line(line: &[u8]) -> Option<(Vec<u8>, String)> {
    // Within a text a quote has a backslash before it.
    let (document, signature) = std::str::from_utf8(line).ok()?.trim_end().rsplit_once(r#","signature":""#)?;
    Some((format!("{document}}}").into_bytes(), signature.strip_suffix("\"}")?.to_owned()))
}

/// A file of webhook secrets, one on each line.
pub(super) fn read_secrets(file: &SecretFile) -> Done<Vec<Secret>> {
    let path = file.existing()?;
    let text = zeroize::Zeroizing::new(files::read_lines(path, ErrorCode::LocalFile)?);
    let secrets = text.lines().filter(|line| !line.trim().is_empty()).map(Secret::parse);
    secrets.collect::<Result<_, _>>().map_err(|error| {
        Stop::from(Error::new(ErrorCode::LocalFile, format!("{}: {error} is expected", path.display())))
    })
}

/// Checks that whoever sent a webhook has one of the secrets in a file, if there is one.
fn check_secret(message: &Message<'_>, header: &str, file: Option<&SecretFile>) -> Done {
    let Some(file) = file else { return Ok(()) };
    if read_secrets(file)?.iter().any(|secret| message.is_signed_with(secret, header)) {
        return Ok(());
    }
    fail(ErrorCode::VerificationFailed, "the event is not signed with any of the given secrets")
}

/// The member that sent a webhook: the one that found something, and anybody for what the history says.
async fn sender(context: &Context, claim: &Claim, message: &Message<'_>, header: &str) -> Done<String> {
    let failed = |message: String| fail(ErrorCode::VerificationFailed, message);
    let client = context.client(DEADLINE).await?;
    if claim.cluster_id != client.trust().cluster().to_string() {
        return failed(format!("the event belongs to another cluster, {}", claim.cluster_id));
    }
    let node = claim.node.as_deref();
    let signer = || {
        let known = client.members();
        let mut members = known.members.values().filter(|member| node.is_none_or(|node| member.name.as_str() == node));
        members.find(|member| message.is_signed_by(&member.key, header)).map(|member| member.name.to_string())
    };
    // A known sender is verified offline.
    if let Some(name) = signer() {
        return Ok(name);
    }
    client.refresh_members().await;
    match (signer(), node) {
        (Some(name), _) => Ok(name),
        (None, Some(node)) => failed(format!("{node} did not sign this")),
        (None, None) => failed("no member of the cluster signed this".to_owned()),
    }
}
