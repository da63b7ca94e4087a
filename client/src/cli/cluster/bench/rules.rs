//! `symbolon bench rules`: what clients and policies that are about others add to a signature.

use rand_core::{OsRng, RngCore as _};
use serde::Serialize;
use symbolon_client::{Client, Error, Name};
use symbolon_protocol::error::Refusal;
use symbolon_protocol::identity::Identity;
use symbolon_protocol::limits;
use symbolon_protocol::request::{Grant, Role};

use super::bounds::{CLIENTS, KEYS, SECONDS};
use super::figures::rounded;
use super::keys::for_each;
use super::sign::{self, Sign};
use crate::cli::common::context::{Context, KEY_DEADLINE};
use crate::cli::common::out::Done;
use crate::cli::common::parse;

/// Changes that are on the way at the same time.
const PARALLEL: u32 = 16;

#[derive(Debug, clap::Args)]
pub(crate) struct Rules {
    /// Name of the signing key
    #[arg(long, value_parser = parse::name)]
    key: Name,
    /// Number of concurrent signing clients
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=CLIENTS))]
    clients: u32,
    /// Duration of each signing run
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=SECONDS))]
    seconds: u32,
    /// Number of clients to register
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=KEYS))]
    registered: u32,
    /// Number of policies to add
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=limits::POLICIES as i64))]
    policies: u32,
}

/// What was measured.
#[derive(Debug, Serialize)]
struct Report {
    /// Without them, with them, with a policy that goes by the circumstances of each request, and without them again.
    rows: Vec<Row>,
    /// Clients that signed.
    clients: u32,
    /// Clients and policies that were added.
    registered: usize,
    policies: usize,
    key: String,
    release: &'static str,
}

#[derive(Debug, Serialize)]
struct Row {
    rules: String,
    #[serde(flatten)]
    cost: sign::Cost,
    /// Of signatures a second, against the first row.
    change_percent: f64,
    /// The change in processor time per signature, against the first row.
    cpu_change_percent: f64,
}

impl Row {
    fn new(rules: &str, cost: sign::Cost, first: Option<&Self>) -> Self {
        let first = first.map_or(cost, |first| first.cost);
        let change = |now: f64, before: f64| rounded((now / before - 1.0) * 100.0);
        Self {
            rules: rules.to_owned(),
            cost,
            change_percent: change(cost.signatures_per_second, first.signatures_per_second),
            cpu_change_percent: change(cost.node_cpu_us, first.node_cpu_us),
        }
    }
}

/// What is taken away again.
#[derive(Default)]
struct Added {
    clients: Vec<Name>,
    policies: Vec<Name>,
}

pub(crate) async fn run(context: &Context, args: Rules) -> Done {
    let client = context.client(KEY_DEADLINE).await?;
    let prefix = format!("bench-{:08x}", OsRng.next_u32());
    let mut added = Added::default();
    let measured = measure(context, &client, &args, &prefix, &mut added).await;
    added.remove(context, &client).await;
    let mut rows = measured?;
    // The same as at the beginning: by how much the two differ is chance.
    rows.push(Row::new("as it was", sign::cost(&client, &signing(&args)).await?, rows.first()));
    let report = Report {
        rows,
        clients: args.clients,
        registered: added.clients.len(),
        policies: added.policies.len(),
        key: args.key.to_string(),
        release: env!("CARGO_PKG_VERSION"),
    };
    if context.out.is_json() {
        return context.out.json(&report);
    }
    for Row { rules, cost, change_percent, cpu_change_percent } in &report.rows {
        let rate = format!("{:.0} signatures per second ({change_percent:+.1} %)", cost.signatures_per_second);
        let time = format!("{:.0} us of processor time for each ({cpu_change_percent:+.1} %)", cost.node_cpu_us);
        context.out.line(&format!("{rate}, {time}: {rules}"))?;
    }
    Ok(())
}

fn signing(args: &Rules) -> Sign {
    Sign {
        key: Some(args.key.clone()),
        prefix: None,
        clients: args.clients,
        seconds: args.seconds,
        messages: 1,
        rate: None,
        also: Vec::new(),
    }
}

async fn measure(context: &Context, client: &Client, args: &Rules, prefix: &str, added: &mut Added) -> Done<Vec<Row>> {
    let sign = signing(args);
    let mut rows = vec![Row::new("as it is", sign::cost(client, &sign).await?, None)];

    let clients = args.registered;
    let policies = args.policies;
    context.out.note(&format!("adding {clients} clients and {policies} policies"));
    added.clients(client, prefix, clients).await?;
    added.policies(client, (1..=policies).map(|number| about_others(prefix, number)).collect()).await?;
    let more = format!("{clients} clients and {policies} policies more");
    rows.push(Row::new(&more, sign::cost(client, &sign).await?, rows.first()));

    let by_circumstances = format!(
        "forbid (principal, action == Action::\"sign\", resource == Key::\"{}\") unless {{ context.clock < 2400 && context.messages > 0 }};",
        args.key
    );
    // In the place of the last one: there may be no room for another.
    added.policies(client, vec![(format!("{prefix}-{policies}"), by_circumstances)]).await?;
    let cost = sign::cost(client, &sign).await?;
    rows.push(Row::new("one of them by the circumstances of each request", cost, rows.first()));
    Ok(rows)
}

/// A policy about clients, groups, keys and tags in turn, none of which anybody has who signs.
fn about_others(prefix: &str, number: u32) -> (String, String) {
    let text = match number % 4 {
        0 => format!("forbid (principal == Client::\"{prefix}-{number}\", action, resource);"),
        1 => format!("permit (principal in Group::\"{prefix}-{number}\", action in Action::\"signer\", resource);"),
        2 => format!("forbid (principal, action == Action::\"sign\", resource == Key::\"{prefix}-{number}\");"),
        _ => format!(
            "forbid (principal, action == Action::\"sign\", resource) \
             when {{ resource.hasTag(\"{prefix}\") && resource.getTag(\"{prefix}\") == \"{number}\" }};"
        ),
    };
    (format!("{prefix}-{number}"), text)
}

fn name(text: &str) -> Result<Name, Error> {
    Name::new(text).map_err(|error| Refusal::from(error).into())
}

/// Keeps what came about, and gives the first error.
fn keep(results: Vec<Result<Name, Error>>, into: &mut Vec<Name>) -> Result<(), Error> {
    let mut failed = Ok(());
    for result in results {
        match result {
            Ok(name) => into.push(name),
            Err(error) => failed = failed.and(Err(error)),
        }
    }
    failed
}

impl Added {
    async fn clients(&mut self, client: &Client, prefix: &str, count: u32) -> Result<(), Error> {
        let names = (1..=count).map(|number| format!("{prefix}-{number}")).collect();
        let registered = for_each(client, names, PARALLEL, |client, text: String| async move {
            let name = name(&text)?;
            let key = Identity::generate(&mut OsRng).public();
            let grant = Grant { role: Role::Signer, keys: text };
            client.add_client(&name, key, grant).await.map(|_| name)
        });
        keep(registered.await, &mut self.clients)
    }

    async fn policies(&mut self, client: &Client, policies: Vec<(String, String)>) -> Result<(), Error> {
        let put = for_each(client, policies, PARALLEL, |client, (text, policy): (String, String)| async move {
            let name = name(&text)?;
            client.put_policy(&name, &policy).await.map(|_| name)
        });
        keep(put.await, &mut self.policies)?;
        self.policies.sort();
        self.policies.dedup();
        Ok(())
    }

    /// Warns about failures and continues.
    async fn remove(&self, context: &Context, client: &Client) {
        let policies = for_each(client, self.policies.clone(), PARALLEL, |client, name| async move {
            let removed = client.remove_policy(&name).await;
            removed.err().map(|error| format!("cannot clean up policy {name}: {error}"))
        });
        let mut left = policies.await;
        let clients = for_each(client, self.clients.clone(), PARALLEL, |client, name| async move {
            let removed = client.remove_client(&name).await;
            removed.err().map(|error| format!("cannot clean up client {name}: {error}"))
        });
        left.extend(clients.await);
        left.into_iter().flatten().for_each(|what| context.out.warn(&what));
    }
}
