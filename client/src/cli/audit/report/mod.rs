//! `symbolon report`: documents about the live cluster (`docs/operating/reports.md`).

mod algorithms;
pub(crate) mod broken_curve;
mod cbom;
mod compliance;
mod cost;
mod document;
mod exposure;
mod reporter;

use clap::Subcommand;

use crate::cli::common::context::Context;
use crate::cli::common::out::Done;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Check the cluster against a standard's key-management controls; exit 5 if one is not met
    Compliance(compliance::Args),
    /// List the algorithms in use, their exposure to a quantum computer, and a migration plan
    Algorithms(algorithms::Args),
    /// Estimate nodes and three-year cost for the measured usage, compared with a cloud KMS and HSMs
    Cost(cost::Args),
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Compliance(args) => compliance::run(context, args).await,
        Command::Algorithms(args) => algorithms::run(context, args).await,
        Command::Cost(args) => cost::run(context, args).await,
    }
}
