//! `symbolon config`: the cluster's rules as one file (`docs/operating/config.md`).
//!
//! [`source`] reads a [`mod@file`], [`cluster`] reads the cluster, [`mod@plan`] compares the two, and [`mod@apply`] takes
//! the steps.
//! [`access`], [`rules`] and [`payload`] translate sections of the file, in both directions.

mod access;
mod apply;
mod cluster;
mod file;
mod json;
mod payload;
mod plan;
mod rules;
mod source;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;
use symbolon_client::describe::side_effects;
use symbolon_client::tenants::Tenant;
use symbolon_client::{Client, DataGrant, Error, Name};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::Digest;
use symbolon_protocol::internal::config::{ClientAccess, ClientEntry, Delta, Edit};
use symbolon_protocol::policy::Approval;
use symbolon_protocol::request::{Action, Command as Request, TenantCommand};

use self::apply::Waiting;
use self::cluster::Cluster;
use self::plan::{Circumstances, Drift, Plan, Step, Work};
use self::source::Source;
use crate::cli::access::tenancy;
use crate::cli::common::clients::removal;
use crate::cli::common::context::{Context, KEY_DEADLINE};
use crate::cli::common::enforcement::BARRIER_DEADLINE;
use crate::cli::common::out::{Done, Stop, first_of, usage};
use crate::cli::common::parse;
use crate::cli::keys::rules::warn_of_pitfalls;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Print the cluster's rules as a file
    ///
    /// Applying it changes nothing. It holds no secret.
    Show {
        /// Write to this file, which must not exist [default: standard output]
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// Show how the cluster differs from a file
    ///
    /// Exits with 0 if the cluster is as the file states, with 5 if it is not, and with 2 if the file is wrong. It
    /// changes nothing, and says which approvals each step will need.
    Plan(Options),
    /// Make the cluster match a file
    ///
    /// Clients, groups, policies, tenants and login roles change at once, or not at all. No key is ever deleted or
    /// rotated. Where a step must wait, the command says for what and exits with 5; run it again to continue.
    Apply {
        #[command(flatten)]
        options: Options,
        /// Refuse unless the plan still has this digest, which `config plan` prints
        #[arg(long, value_name = "DIGEST", value_parser = parse::digest)]
        plan: Option<Digest>,
        /// How long new keys wait for the first report of a backup service
        #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse::duration)]
        wait: Duration,
    },
    /// Print the file's JSON Schema, for editors
    Schema,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The configuration file, or - for standard input
    file: PathBuf,
    /// Remove the clients, roles, group members, subjects, policies, login roles and tenants that the file lacks
    #[arg(long)]
    prune: bool,
    /// Let `apply` make changes that remove or weaken a restriction, such as a policy or a key's rule
    #[arg(long)]
    loosen: bool,
    /// Let `apply` give these clients the identity of a removed client
    #[arg(long, value_name = "CLIENT,...", value_delimiter = ',', value_parser = parse::name)]
    readmit: Vec<Name>,
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Show { out } => show(context, out.as_deref()).await,
        Command::Plan(options) => plan(context, &options).await,
        Command::Apply { options, plan, wait } => apply(context, &options, plan, wait).await,
        Command::Schema => context.out.block(&serde_json::to_string_pretty(&file::schema()).map_err(internal)?),
    }
}

fn internal(error: impl ToString) -> Error {
    Error::new(ErrorCode::Internal, error.to_string())
}

async fn show(context: &Context, out: Option<&Path>) -> Done {
    let out = context.outputs().optional(out)?.filter(|out| !out.is_stdout() || !context.out.is_json());
    let cluster = Cluster::read(&context.client(BARRIER_DEADLINE).await?).await?;
    let file = cluster.to_file();
    let text = cluster.explain(&toml::to_string(&file).map_err(internal)?).map_err(internal)?;
    match out {
        Some(out) if out.is_stdout() => return out.write(text.as_bytes()),
        // A file that people have written and commented is never replaced.
        Some(out) => out
            .create(text.as_bytes())
            .map_err(|stop| stop.with_hint("name a new file in a directory that you can write"))?,
        None if !context.out.is_json() => return context.out.raw(text.as_bytes()),
        None => {}
    }
    if context.out.is_json() { context.out.json(&toml::Table::try_from(&file).map_err(internal)?) } else { Ok(()) }
}

/// A plan, and the client that has read the cluster for it.
struct Planned {
    client: Client,
    plan: Plan,
    digest: Digest,
    /// The file's `prune_needs_plan`.
    prune_needs_plan: bool,
}

async fn planned(context: &Context, options: &Options) -> Done<Planned> {
    let source = Source::read(&options.file)?;
    let stated = source.parse()?;
    let client = context.client(KEY_DEADLINE).await?;
    let cluster = Cluster::read_for(&client, &stated.file).await?;
    let drift = if options.prune { Drift::Prune } else { Drift::Keep };
    let mut plan = Plan::new(&stated, &cluster, drift).map_err(|problem| source.locate(problem))?;
    let creates_keys = plan.works().any(|work| matches!(work, Work::CreateKey(_) | Work::CreateLogKey));
    // Not everybody who may plan may ask for the status.
    let reachable = if creates_keys { client.reachable_members().await.ok() } else { None };
    let reachable = reachable.unwrap_or_else(|| cluster.nodes());
    plan.foresee(&cluster, &Circumstances { attributes: context.attributes(), reachable });
    if !context.out.is_json() {
        print(context, &plan)?;
    }
    let is_caller =
        |name: &&Name| cluster.configuration.access.clients.get(*name).is_some_and(|one| one.key == cluster.caller);
    if let Some(other) = plan.requester.as_ref().filter(|name| !is_caller(name)) {
        context.out.note(&format!("approvals and failures are shown as if administrator `{other}` applied this"));
    }
    plan.warnings.iter().for_each(|warning| context.out.warn(warning));
    for (name, removed) in &plan.readmitted {
        context.out.warn(&format!("client `{name}`: {}. Bringing it back takes --readmit {name}", removal(removed)));
    }
    for work in plan.works() {
        warn_of(context, &client, work).await;
    }
    let prune_needs_plan = stated.file.prune_needs_plan == Some(true);
    if !plan.pruned.is_empty() && stated.file.prune_needs_plan.is_none() {
        context.out.warn(&format!(
            "--prune removes everything that the file lacks, even if the file is truncated: {}. `prune_needs_plan = \
             true` in its first lines guards against that",
            pruned(&plan)
        ));
    }
    Ok(Planned { digest: plan.digest(&cluster), client, plan, prune_needs_plan })
}

fn pruned(plan: &Plan) -> String {
    first_of(plan.pruned.iter().map(|difference| difference.heading()))
}

/// The lines that say what a step will need.
fn outlook(Step { changes, outlook, .. }: &Step) -> Vec<String> {
    let step = match changes.len() {
        0 | 1 => "it".to_owned(),
        count => format!("the step with the {count} changes above"),
    };
    let needs = |what: &str, approvals: &BTreeSet<Approval>| {
        let rules = Vec::from_iter(approvals.iter().map(Approval::to_string)).join("; ");
        (!approvals.is_empty()).then(|| format!("{what} needs approvals: {rules}"))
    };
    (needs(&step, &outlook.approvals).into_iter())
        .chain(needs("its backup", &outlook.backup_approvals))
        .chain(outlook.needs_second_factor.then(|| format!("{step} needs --second-factor")))
        .chain(outlook.obstacles.iter().map(|obstacle| format!("will fail: {obstacle}")))
        .map(|line| format!("!     {line}"))
        .collect()
}

fn print(context: &Context, plan: &Plan) -> Done {
    let mut lines = Vec::new();
    for step in &plan.steps {
        for change in &step.changes {
            lines.push(change.difference.to_string());
            lines.extend(change.widens.iter().map(|how| format!("!     widens access: {how}")));
            lines.extend(change.loosens().then(|| "!     removes or changes a restriction: takes --loosen".to_owned()));
        }
        lines.extend(outlook(step));
    }
    if !plan.drift.is_empty() {
        lines.push("\nDrift: the cluster has this, and the file does not. It stays unless you add --prune.".to_owned());
        lines.extend(plan.drift.iter().map(ToString::to_string));
        lines.extend(plan.conflicts.iter().map(|conflict| format!("! without --prune, {conflict}")));
    }
    if plan.is_empty() {
        lines.push("the cluster is as the file states".to_owned());
    }
    context.out.difference(lines.join("\n").trim_start())
}

/// Warns of what the command for the same change would.
async fn warn_of(context: &Context, client: &Client, work: &Work) {
    let (change, pieces) = match work {
        Work::Access { change, pieces } => (change, pieces),
        Work::CreateKey(key) => return warn_of_pitfalls(context, &key.policy, key.kind.purpose()),
        Work::Commit { command: Request::Action(Action::SetKeyPolicy { policy }), key: Some(key) } => {
            return warn_of_pitfalls(context, policy, key.purpose());
        }
        _ => return,
    };
    for edit in pieces.iter().chain([&change.last]).flat_map(|piece| &piece.edits) {
        if let Edit::Client(delta) = edit {
            warn_of_lost_owner(context, delta);
        }
        match edit {
            Edit::AddTenant(tenant) => {
                let taken_over = side_effects::of(client, &TenantCommand::Add(tenant.clone()).into()).await;
                taken_over.iter().for_each(|warning| context.out.warn(warning));
            }
            Edit::Client(Delta { after: Some(client), .. }) => {
                let ClientAccess { groups, grants, data_grants, .. } = &client.access;
                let patterns =
                    grants.iter().map(|grant| &grant.keys).chain(data_grants.iter().map(|grant| &grant.pattern));
                if let Some(tenant) = Tenant::of_groups(groups).next() {
                    patterns.for_each(|pattern| tenancy::warn_if_outside(context, &tenant, pattern));
                }
            }
            _ => {}
        }
    }
}

fn warn_of_lost_owner(context: &Context, Delta { name, before, after }: &Delta<ClientEntry>) {
    let is_owner = |client: &ClientEntry| client.access.data_grants.contains(&DataGrant::delegator());
    if before.as_ref().is_some_and(is_owner) && !after.as_ref().is_some_and(is_owner) {
        context.out.warn(&format!(
            "the delegated sessions of {name} end, and its ACL policies and auth mounts are deleted. Giving the role again \
             does not bring them back. `symbolon owner show {name}` lists them"
        ));
    }
}

async fn plan(context: &Context, options: &Options) -> Done {
    let Planned { client, plan, digest, .. } = planned(context, options).await?;
    let Waiting { asked, replaced } = Waiting::read(context, &client, &plan).await?;
    for proposal in asked {
        context
            .out
            .note(&format!("proposal {} asks for a step of this plan, and waits for approvals", proposal.digest));
    }
    for proposal in replaced {
        context.out.warn(&format!("applying this file withdraws proposal {}", proposal.digest));
    }
    if context.out.is_json() {
        context.out.json(&json::Plan::new(&plan, digest, false))?;
    } else if !plan.steps.is_empty() {
        context.out.block(&format!("\n{}; plan {digest}", counted(&plan)))?;
    }
    if plan.is_empty() { Ok(()) } else { Err(Stop::Told(ErrorCode::WrongState.row().exit)) }
}

fn counted(plan: &Plan) -> String {
    match plan.changes().count() {
        1 => "1 change".to_owned(),
        count => format!("{count} changes"),
    }
}

/// Refuses a plan that does more than the options allow.
fn check_allowed(plan: &Plan, options: &Options) -> Done {
    if !plan.conflicts.is_empty() {
        let hint = "nothing was changed; add --prune, or state in the file what is to stay";
        return usage(format!("without --prune, {}", first_of(plan.conflicts.iter())), hint);
    }
    let unasked =
        Vec::from_iter(plan.readmitted.iter().map(|(name, _)| name).filter(|name| !options.readmit.contains(name)));
    if !unasked.is_empty() {
        return usage(
            format!("the file has identities that were removed from the cluster: {}", first_of(unasked.iter())),
            "nothing was changed; take them out of the file, or give them new identities. If one was not stolen, name it with --readmit",
        );
    }
    let loosening = plan.changes().filter(|change| change.loosens()).map(|change| change.difference.heading());
    match Vec::from_iter(loosening) {
        named if named.is_empty() || options.loosen => Ok(()),
        named => usage(
            format!("this removes or changes a restriction: {}", first_of(named.iter())),
            "nothing was changed; if that is meant, add --loosen",
        ),
    }
}

async fn apply(context: &Context, options: &Options, expected: Option<Digest>, wait: Duration) -> Done {
    let Planned { client, plan, digest, prune_needs_plan } = planned(context, options).await?;
    if expected.is_some_and(|expected| expected != digest) {
        let stale = Error::new(ErrorCode::WrongState, "the cluster or the file has changed since that plan");
        let hint =
            "nothing was changed; review `symbolon config plan` again, and give --prune to both commands or neither";
        return Err(stale.with_hint(hint).into());
    }
    check_allowed(&plan, options)?;
    if prune_needs_plan && expected.is_none() && !plan.pruned.is_empty() {
        return usage(
            format!("the file has `prune_needs_plan`, and --prune would take access away: {}", pruned(&plan)),
            &format!("nothing was changed; if the file is complete and that is meant, add --plan {digest}"),
        );
    }
    apply::run(context, &client, &plan, wait).await?;
    if !plan.drift.is_empty() {
        let kept = first_of(plan.drift.iter().map(|drift| format!("{} {}", drift.kind, drift.name)));
        context.out.warn(&format!("access that the file lacks still works; --prune removes it: {kept}"));
    }
    match context.out.is_json() {
        true => context.out.json(&json::Plan::new(&plan, digest, true)),
        false if plan.steps.is_empty() => Ok(()),
        false => context.out.line(&format!("applied {}", counted(&plan))),
    }
}
