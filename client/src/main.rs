//! `symbolon`, the command line of a Symbolon cluster.

mod cli;

use std::alloc::System;
use std::process::ExitCode;

use zeroizing_alloc::ZeroAlloc;

/// Keys and plaintexts pass through buffers of other crates, which would free them unwiped.
#[global_allocator]
static ALLOCATOR: ZeroAlloc<System> = ZeroAlloc(System);

fn main() -> ExitCode {
    symbolon_files::secret::run_protected(cli::main)
}
