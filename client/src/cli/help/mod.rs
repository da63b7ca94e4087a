//! The help commands: `help` here, and [`man`] and [`completions`]. [`layout`] groups the commands and adds their [`examples`].

pub(super) mod completions;
mod examples;
pub(super) mod layout;
pub(super) mod man;

use clap::Command;
use symbolon_protocol::error::{Fault, TABLE};

use crate::cli::common::context::Context;
use crate::cli::common::json::ErrorRow;
use crate::cli::common::out::{Done, usage};

#[derive(Debug, clap::Args)]
pub(crate) struct Help {
    /// A command such as `key create`, `options` for the common options, or `errors` for all error codes
    topic: Vec<String>,
}

pub(crate) fn run(context: &Context, mut command: Command, args: &Help) -> Done {
    let text = match args.topic.first().map(String::as_str) {
        None => command.render_help(),
        Some("errors") => return errors(context),
        Some("options") => layout::common_options_help(&command),
        Some(_) => {
            command.build();
            let Some(found) = args.topic.iter().try_fold(&command, |outer, name| outer.find_subcommand(name)) else {
                return usage(format!("there is no help on `{}`", args.topic.join(" ")), "see `symbolon help`");
            };
            layout::full_help(found.clone())
        }
    };
    context.out.block(text.to_string().trim_end())
}

/// The whole error table.
fn errors(context: &Context) -> Done {
    let fault = |fault: Fault| match fault {
        Fault::Caller => "caller",
        Fault::Peer => "peer",
        Fault::Environment => "environment",
        Fault::Bug => "bug",
    };
    let rows: Vec<ErrorRow> = TABLE
        .iter()
        .map(|row| ErrorRow {
            code: row.name,
            exit: row.exit,
            grpc: row.grpc,
            fault: fault(row.fault),
            retryable: row.retryable,
            hint: row.hint,
        })
        .collect();
    if context.out.is_json() {
        return context.out.json(&rows);
    }
    let yes_no = |yes: bool| String::from(if yes { "yes" } else { "no" });
    let cells = rows.iter().map(|row| {
        let exit = row.exit.to_string();
        let grpc = row.grpc.to_string();
        vec![row.code.to_owned(), exit, grpc, row.fault.to_owned(), yes_no(row.retryable), row.hint.to_owned()]
    });
    context.out.table(&["CODE", "EXIT", "GRPC", "FAULT", "RETRY", "WHAT TO DO"], cells.collect())
}
