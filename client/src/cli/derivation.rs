//! `symbolon derive` and `mac`.

use clap::Subcommand;

use super::context::Context;
use super::out::Done;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {}

pub(crate) async fn run(_context: &Context, command: Command) -> Done {
    match command {}
}
