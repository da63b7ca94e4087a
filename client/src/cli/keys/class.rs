//! `symbolon class`.

use clap::Subcommand;
use symbolon_client::{ClassRules, KeyClass, Quorum};
use symbolon_protocol::id::RequestId;

use super::json;
use super::rules::RuleOptions;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::Done;
use crate::cli::common::parse;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List classes with their rules
    List,
    /// Show the rules of a class
    Show(Target),
    /// Set the cluster-wide rules of a class; omitted options keep their values
    ///
    /// A key can then be assigned the class only if its rules are at least as strict, whoever creates it. Existing keys
    /// are not changed.
    Set(Set),
    /// Restore the built-in values of a class and allow its keys to have any rules
    Reset(Target),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Target {
    /// Key class: master, kek, dek, api, signing or tls
    #[arg(value_parser = parse::class)]
    class: KeyClass,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Set {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    rules: RuleOptions,
    /// Minimum fraction of a key's holders required to use it: majority, two-thirds or all
    #[arg(long, value_parser = parse::quorum)]
    quorum: Option<Quorum>,
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    let client = context.client(DEADLINE).await?;
    match command {
        Command::List => {
            let known = client.classes().await?;
            if context.out.is_json() {
                let classes = KeyClass::ALL.map(|class| json::Class::new(class, known.get(&class), None));
                return context.out.json(&json::Classes { classes: classes.into() });
            }
            let rows = KeyClass::ALL.map(|class| {
                let (from, rules) = describe(class, known.get(&class));
                vec![class.to_string(), from.to_owned(), rules]
            });
            context.out.table(&["CLASS", "FROM", "RULES"], rows.into())
        }
        Command::Show(Target { class }) => {
            let rules = client.classes().await?.remove(&class);
            show(context, class, rules.as_ref(), None)
        }
        Command::Set(Set { target: Target { class }, rules, quorum }) => {
            let before = client.classes().await?.remove(&class).unwrap_or_else(|| ClassRules::built_in(class));
            let rules = ClassRules { policy: rules.over(before.policy), quorum: quorum.unwrap_or(before.quorum) };
            let request = client.set_class(class, Some(rules.clone())).await?;
            show(context, class, Some(&rules), Some(request))
        }
        Command::Reset(Target { class }) => {
            let request = client.set_class(class, None).await?;
            show(context, class, None, Some(request))
        }
    }
}

/// Where the rules of a class come from, and what they are.
fn describe(class: KeyClass, rules: Option<&ClassRules>) -> (&'static str, String) {
    match rules {
        Some(rules) => ("cluster", rules.to_string()),
        None => ("built in", ClassRules::built_in(class).to_string()),
    }
}

fn show(context: &Context, class: KeyClass, rules: Option<&ClassRules>, request: Option<RequestId>) -> Done {
    if context.out.is_json() {
        return context.out.json(&json::Class::new(class, rules, request));
    }
    context.out.line(&format!("class {class}: {}", describe(class, rules).1))?;
    context.out.line(match rules {
        Some(_) => "keys get it only with these rules or stricter ones",
        None => "these are the built-in values; a key of it may have others",
    })
}
