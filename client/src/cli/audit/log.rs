//! `symbolon audit log`.

use std::time::Duration;

use symbolon_client::{Client, Name, now_ms};
use symbolon_files::escape;
use symbolon_protocol::audit::event::Filter;
use symbolon_protocol::audit::question::{LogLine, Page, UsageLine};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::limits;

use super::json;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::{Done, Stop, usage};
use crate::cli::common::parse::{self, When};

/// Between two looks for new entries.
const LOOK: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Args {
    /// Only entries for this key
    #[arg(long, value_name = "KEY", value_parser = parse::name)]
    key: Option<Name>,
    /// Only requests by this client, or by ROLE:SUBJECT or a public key
    #[arg(long, value_name = "CLIENT")]
    client: Option<String>,
    /// Only this action, such as create-key or write-secret; with --node, such as sign, decrypt or read-secret
    #[arg(long, value_name = "ACTION")]
    action: Option<String>,
    /// Start time: 2027-01-31, 2027-01-31T12:00:00Z or a duration before now such as 7d
    #[arg(long, value_name = "DATE", value_parser = parse::when)]
    since: Option<When>,
    /// End time (exclusive)
    #[arg(long, value_name = "DATE", value_parser = parse::when)]
    until: Option<When>,
    /// Show this node's usage log instead; `audit search` merges those of all nodes
    #[arg(long, value_name = "NODE", value_parser = parse::name, conflicts_with = "all")]
    node: Option<Name>,
    /// Only requests refused by the cluster or by individual nodes
    #[arg(long)]
    refused: bool,
    /// Include entries proposed by nodes (votes, ticks and anchors), and in a table the backup service's routine entries
    #[arg(long)]
    all: bool,
    /// Maximum number of recent entries; 0 for all
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 100)]
    limit: usize,
    /// Follow new entries
    #[arg(long)]
    follow: bool,
    #[arg(skip)]
    hides_backup_parts: bool,
}

impl Args {
    fn filter(&self) -> Filter {
        let now = now_ms();
        let at = |when: When| when.before_ms(now);
        Filter {
            key: self.key.clone(),
            client: self.client.clone(),
            action: self.action.clone(),
            since_ms: self.since.map_or(0, at),
            until_ms: self.until.map_or(u64::MAX, at),
            nodes: self.all,
            refused: self.refused,
        }
    }
    /// The command that finds the uses by the same client, and of the same key.
    fn search(&self) -> String {
        let flag = |client: &str| if client.contains(':') { "--subject" } else { "--client" };
        let client = self.client.as_deref().map(|client| format!(" {} {}", flag(client), escape::shell(client)));
        let key = self.key.as_ref().map(|key| format!(" --key {key}"));
        format!("symbolon audit search{}{}", client.unwrap_or_default(), key.unwrap_or_default())
    }
    fn wanted(&self) -> usize {
        if self.limit == 0 { usize::MAX } else { self.limit }
    }
}

/// What is shown of either log.
trait Line: Sized {
    const HEADINGS: &'static [&'static str];
    /// A page, and where the log ends.
    async fn page(client: &Client, args: &Args, page: Page) -> Done<(Vec<Self>, Option<u64>, u64)>;
    fn row(&self, client: &Client) -> Vec<String>;
    fn json(&self, client: &Client) -> impl serde::Serialize;
}

impl Line for LogLine {
    const HEADINGS: &'static [&'static str] = &["INDEX", "TIME", "WHO", "ACTION", "ON", "DETAIL", "OUTCOME"];
    async fn page(client: &Client, args: &Args, page: Page) -> Done<(Vec<Self>, Option<u64>, u64)> {
        let mut found = client.audit_log(page, &args.filter()).await?;
        if args.hides_backup_parts {
            found.lines.retain(|line| {
                let entry = json::LogEntry::new(client, &line.record, None, None);
                entry.action != "record backup part" || entry.outcome != "done"
            });
        }
        Ok((found.lines, found.next, found.size))
    }
    fn row(&self, client: &Client) -> Vec<String> {
        let entry = json::LogEntry::new(client, &self.record, self.client.as_ref(), self.key.as_ref());
        let dash = || "-".to_owned();
        // A client that was removed below state version 5 has only its key.
        let who = entry.client.or(entry.client_key.map(|key| key.chars().take(16).collect())).or(entry.node);
        vec![
            entry.index.to_string(),
            entry.time.unwrap_or_else(dash),
            who.unwrap_or_else(dash),
            entry.action.to_owned(),
            entry.key.or(entry.named).unwrap_or_else(dash),
            entry.detail,
            entry.outcome.to_owned(),
        ]
    }
    fn json(&self, client: &Client) -> impl serde::Serialize {
        json::LogEntry::new(client, &self.record, self.client.as_ref(), self.key.as_ref())
    }
}

impl Line for UsageLine {
    const HEADINGS: &'static [&'static str] =
        &["NUMBER", "TIME", "CLIENT", "ACTION", "KEY", "DECISION", "COORDINATOR", "REQUEST", "WHY"];
    async fn page(client: &Client, args: &Args, page: Page) -> Done<(Vec<Self>, Option<u64>, u64)> {
        let Some(node) = &args.node else { return usage("no node was given", "name one with --node") };
        let filter = args.filter();
        let mut found = client.usage_log(node, page, &filter).await?;
        // Nodes of release 0.1.0 do not look for actions.
        found.lines.retain(|line| filter.takes_action(&line.view.action));
        Ok((found.lines, found.next, found.last.saturating_add(1)))
    }
    fn row(&self, client: &Client) -> Vec<String> {
        let entry = json::UsageEntry::new(client, self);
        vec![
            entry.number.to_string(),
            entry.time,
            requester(client, &entry.client),
            entry.action,
            entry.key.unwrap_or_else(|| "-".to_owned()),
            String::from(if entry.granted { "granted" } else { "refused" }),
            entry.coordinator,
            entry.request_id,
            entry.reason,
        ]
    }
    fn json(&self, client: &Client) -> impl serde::Serialize {
        json::UsageEntry::new(client, self)
    }
}

/// Who asked, according to a usage record. That has only the identity of a node, which asks for the signatures of checkpoints.
pub(super) fn requester(client: &Client, recorded: &str) -> String {
    let membership = client.members();
    let node = membership.members.values().find(|member| member.key.to_string() == recorded);
    node.map_or_else(|| recorded.to_owned(), |member| format!("node {}", member.name))
}

pub(crate) async fn run(context: &Context, mut args: Args) -> Done {
    // With a busy backup service, they are every second entry.
    args.hides_backup_parts = !(args.all || args.action.is_some() || args.client.is_some() || context.out.is_json());
    let client = context.client(DEADLINE).await?;
    if let Some((role, _)) = args.client.as_ref().and_then(|client| client.split_once(':')) {
        warn_if_unknown_role(context, &client, role).await;
        context.out.note(&format!(
            "this covers live sessions, and the last {} that ended within 30 days: `--action open-session` gives the ids of older ones",
            limits::ENDED_SESSIONS
        ));
    }
    if args.refused || args.node.is_some() {
        client.refresh_members().await;
    }
    if args.refused && args.node.is_none() {
        return refused(context, &client, &args).await;
    }
    if let Some(node) = &args.node {
        let shown = shown::<UsageLine>(context, &client, &args).await?;
        let entries = shown.iter().map(|line| json::UsageEntry::new(&client, line)).collect();
        return finish(context, &args, &json::Usage { node: node.to_string(), entries });
    }
    let shown = shown::<LogLine>(context, &client, &args).await?;
    if let (true, Some(action)) = (shown.is_empty(), &args.action) {
        let advice = "see the ACTION column for valid names; `symbolon audit search` lists uses of keys";
        context.out.note(&format!("no entry has the action `{action}`: {advice}"));
    } else if (args.client.is_some() || args.key.is_some()) && !context.out.is_json() {
        context.out.note(&format!("this shows only changes: `{}` lists the uses of keys and secrets", args.search()));
    }
    let entry = |line: &LogLine| json::LogEntry::new(&client, &line.record, line.client.as_ref(), line.key.as_ref());
    finish(context, &args, &json::Log { entries: shown.iter().map(entry).collect() })
}

/// Only a warning, since the sessions of a removed role keep their records.
async fn warn_if_unknown_role(context: &Context, client: &Client, role: &str) {
    let exists = match Name::new(role) {
        Ok(name) => !client.login_role(&name).await.is_err_and(|error| error.code() == ErrorCode::NotFound),
        Err(_) => false,
    };
    if !exists {
        context.out.warn(&format!("there is no login role `{}`: see `symbolon login-role list`", role.escape_debug()));
    }
}

/// In JSON all entries are one document, unless they go on for ever.
fn finish(context: &Context, args: &Args, document: &impl serde::Serialize) -> Done {
    if context.out.is_json() && !args.follow { context.out.json(document) } else { Ok(()) }
}

/// What was refused, in one table: the history has what was committed, the usage log of each node what it decided by
/// itself.
async fn refused(context: &Context, client: &Client, args: &Args) -> Done {
    if args.follow {
        return usage(
            "cannot follow refusals on all nodes at once",
            "name one node with --node NODE, or use `symbolon audit follow`",
        );
    }
    let (ordered, _) = newest::<LogLine>(client, args).await?;
    let ordered =
        ordered.iter().map(|line| json::LogEntry::new(client, &line.record, line.client.as_ref(), line.key.as_ref()));
    let mut entries: Vec<json::RefusedEntry> = ordered.map(Into::into).collect();
    let members = client.members();
    for member in members.members.values() {
        let of_node = Args { node: Some(member.name.clone()), ..args.clone() };
        match newest::<UsageLine>(client, &of_node).await {
            Ok((lines, _)) => entries.extend(
                lines.iter().map(|line| json::RefusedEntry::by(&member.name, json::UsageEntry::new(client, line))),
            ),
            Err(Stop::Error(error)) => {
                context.out.warn(&format!("cannot read refusals from {}: {}", member.name, error.message()))
            }
            Err(other) => return Err(other),
        }
    }
    entries.sort_by(|a, b| a.time.cmp(&b.time));
    let entries = entries.split_off(entries.len().saturating_sub(args.wanted()));
    if context.out.is_json() {
        return context.out.json(&json::Refusals { entries });
    }
    let rows = entries.into_iter().map(json::RefusedEntry::row);
    context.out.table(&["TIME", "BY", "CLIENT", "ACTION", "ON", "REQUEST", "WHY"], rows.collect())
}

/// The newest entries, in order, and where the log ends.
async fn newest<L: Line>(client: &Client, args: &Args) -> Done<(Vec<L>, u64)> {
    let wanted = args.wanted();
    let mut lines = Vec::new();
    let mut from = u64::MAX;
    let mut end = 0;
    while lines.len() < wanted {
        let limit = u32::try_from(wanted - lines.len()).unwrap_or(u32::MAX).min(limits::PAGE_ITEMS);
        let (page, next, size) = L::page(client, args, Page { from, down: true, limit }).await?;
        lines.extend(page);
        end = size.max(end);
        match next {
            Some(next) => from = next,
            None => break,
        }
    }
    lines.reverse();
    Ok((lines, end))
}

/// Finds the newest entries and prints them where they are a table or go on for ever; then never returns.
async fn shown<L: Line>(context: &Context, client: &Client, args: &Args) -> Done<Vec<L>> {
    let (lines, mut end) = newest::<L>(client, args).await?;
    let is_json = context.out.is_json();
    if !is_json {
        context.out.table(L::HEADINGS, lines.iter().map(|line| line.row(client)).collect())?;
    }
    if !args.follow {
        return Ok(lines);
    }
    if is_json {
        lines.iter().try_for_each(|line| context.out.json(&line.json(client)))?;
    }
    let mut is_failing = false;
    loop {
        tokio::time::sleep(LOOK).await;
        let page = Page { from: end, down: false, limit: limits::PAGE_ITEMS };
        let (page, next, size) = match L::page(client, args, page).await {
            Err(Stop::Error(error)) if error.is_retryable() => {
                if !std::mem::replace(&mut is_failing, true) {
                    context.out.warn_now(&format!("{}; trying again", error.message()));
                }
                continue;
            }
            read => read?,
        };
        is_failing = false;
        for line in &page {
            if is_json {
                context.out.json(&line.json(client))?;
            } else {
                context.out.line(&line.row(client).join("  "))?;
            }
        }
        // Another node may be a little behind.
        end = next.unwrap_or(size).max(end);
    }
}
