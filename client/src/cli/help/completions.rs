//! `symbolon completions`.

use clap::Command;
use clap_complete::Shell;

use crate::cli::common::context::Context;
use crate::cli::common::out::Done;

#[derive(Debug, clap::Args)]
pub(crate) struct Completions {
    /// Shell to generate completions for
    #[arg(value_enum)]
    shell: Shell,
}

pub(crate) fn run(context: &Context, mut command: Command, args: &Completions) -> Done {
    // Into memory first: clap panics when writing fails.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, "symbolon", &mut script);
    context.out.raw(&script)
}
