//! `symbolon policy`.

pub(crate) mod comparisons;
mod file;
mod question;
pub(crate) mod references;
pub(crate) mod spare;
mod test;
mod who_may;

use std::path::PathBuf;

use clap::Subcommand;
use symbolon_client::describe::question::{action, completed, is_suspended, obstacle, path};
use symbolon_client::{Name, Question, now_ms};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::policy;
use symbolon_protocol::request::Action;

use self::file::read_policy;
use self::question::{answer, describe_question};
use super::change::changed;
use super::{approvers, json, side_effects};
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::enforcement::BARRIER_DEADLINE;
use crate::cli::common::out::{Done, Stop, fail, usage};
use crate::cli::common::parse;

/// Exit code of a question that is answered with no: that of `permission_denied`.
const DENIED: u8 = 3;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create or replace a policy; it is enforced on every node when the command returns
    Put {
        /// Name of the policy, shown when it denies a request
        #[arg(value_parser = parse::name)]
        name: Name,
        /// File of Cedar statements; - for standard input
        file: PathBuf,
    },
    /// List policies
    List,
    /// Print a policy
    Show {
        /// Name of the policy, or role:NAME for a built-in one such as role:signer
        name: String,
    },
    /// Remove a policy
    Remove {
        /// Name of the policy
        #[arg(value_parser = parse::name)]
        name: Name,
    },
    /// Check whether a client may perform an action, or list who may, and show the deciding policy; exit 0 if allowed,
    /// 3 if denied
    Check(Check),
    /// Test policies against expected decisions; exit 0 if all match, 1 otherwise
    Test {
        /// File of expected decisions; the test runs offline if the file includes policies
        file: PathBuf,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Check {
    /// Client to check [default: list the clients and login roles that may, and who could grant the right]
    #[arg(long, value_parser = parse::name)]
    client: Option<Name>,
    /// Action to check, such as sign, "create key" or read-secret. For derive and actions on secrets, add --context path=PATH
    #[arg(long)]
    action: String,
    /// Key that the action applies to [default for a secret: its key]
    #[arg(long, value_parser = parse::name)]
    key: Option<Name>,
    /// Evaluation time: 2027-01-31T12:00:00Z or a duration from now such as 12h [default: now]
    #[arg(long, value_parser = parse::when)]
    at: Option<parse::When>,
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Put { name, file } => {
            let (text, approvals) = read_policy(&file)?;
            check_comparisons(context, &text)?;
            let client = context.client(BARRIER_DEADLINE).await?;
            let command = Action::PutPolicy { name: name.clone(), text: text.clone() };
            let change = side_effects::reported(context, &client, command, client.put_policy(&name, &text)).await?;
            approvers::warn_of_small_groups(context, &client, &approvals, "this policy").await;
            spare::warn_if_no_spare(context, &client, &approvals).await;
            references::warnings(&client, &text).await.iter().for_each(|warning| context.out.warn(warning));
            changed(context, &client, &name, &change, &format!("policy {name} is stored"))
        }
        Command::Remove { name } => {
            let client = context.client(BARRIER_DEADLINE).await?;
            let command = Action::RemovePolicy { name: name.clone() };
            let change = side_effects::reported(context, &client, command, client.remove_policy(&name)).await?;
            changed(context, &client, &name, &change, &format!("policy {name} is removed"))
        }
        Command::List => list(context).await,
        Command::Show { name } => show(context, &name).await,
        Command::Check(args) => check(context, args).await,
        Command::Test { file } => test::run(context, &file).await,
    }
}

/// Refuses a comparison that can never hold if the policy then allows more than it says. Warns of any other.
fn check_comparisons(context: &Context, text: &str) -> Done {
    for comparison in comparisons::impossible(text) {
        if comparison.drops_restriction {
            return usage(
                comparison.message,
                "nothing was stored, because the restriction that depends on this would never apply",
            );
        }
        context.out.warn(&comparison.message);
    }
    Ok(())
}

async fn list(context: &Context) -> Done {
    let policies = context.client(DEADLINE).await?.policies().await?;
    if context.out.is_json() {
        return context.out.json(&json::Policies { policies: policies.iter().map(Into::into).collect() });
    }
    let rows = policies.iter().map(|policy| {
        let lines = policy.text.lines().count().to_string();
        vec![policy.name.to_string(), lines, policy.put_by.to_string(), parse::rfc3339(policy.put_ms)]
    });
    context.out.table(&["NAME", "LINES", "PUT BY", "PUT"], rows.collect())
}

async fn show(context: &Context, name: &str) -> Done {
    if name.contains(':') {
        return show_built_in(context, name);
    }
    let name = parse::name(name).or_else(|wrong| fail(ErrorCode::InvalidArgument, wrong))?;
    let policies = context.client(DEADLINE).await?.policies().await?;
    let Some(policy) = policies.iter().find(|policy| policy.name == name) else {
        return fail(ErrorCode::NotFound, format!("there is no policy `{name}`"));
    };
    if context.out.is_json() {
        context.out.json(&json::Policy::from(policy))
    } else {
        context.out.block(policy.text.trim_end())
    }
}

/// Prints a built-in policy. It is part of every release, so no node is asked.
fn show_built_in(context: &Context, name: &str) -> Done {
    let all = policy::built_in();
    let Some((name, text)) = all.iter().find(|(known, _)| *known == name) else {
        let names: Vec<&str> = all.iter().map(|(name, _)| *name).collect();
        return fail(
            ErrorCode::NotFound,
            format!("there is no policy `{name}`; the built-in policies are {}", names.join(", ")),
        );
    };
    if context.out.is_json() { context.out.json(&json::BuiltInPolicy { name, text }) } else { context.out.block(text) }
}

async fn check(context: &Context, args: Check) -> Done {
    let client = context.client(DEADLINE).await?;
    path(&action(&args.action), &context.attributes())?;
    let at_ms = args.at.map(|at| at.at_ms(now_ms()));
    let question = Question {
        // Without --client, no step looks at it.
        client: args.client.clone().unwrap_or_else(|| Name::pseudonym(&client.identity())),
        action: action(&args.action),
        key: args.key,
        at_ms,
        context: context.attributes(),
    };
    let question = completed(&client, question).await?;
    if args.client.is_none() {
        return who_may::run(context, &client, &question.into()).await;
    }
    let (decision, is_suspended) =
        tokio::join!(client.check_policy(question.clone()), is_suspended(&client, &question));
    let decision = decision?;
    let is_suspended = match is_suspended {
        Err(error) if error.code() == ErrorCode::PermissionDenied => {
            context.out.warn(&format!("cannot tell whether the client is suspended: {error}"));
            false
        }
        known => known?,
    };
    let permitted = decision.permitted && !is_suspended;
    if permitted && let Some(obstacle) = obstacle(&client, &question).await {
        context.out.warn(&obstacle);
    }
    if context.out.is_json() {
        context.out.json(&json::Decided::from(decision).of_client(is_suspended))?;
    } else {
        let lead = if is_suspended { "denied while it is suspended; otherwise " } else { "" };
        context.out.line(&format!("{}: {lead}{}", describe_question(&question), answer(&decision)))?;
    }
    if permitted { Ok(()) } else { Err(Stop::Told(DENIED)) }
}
