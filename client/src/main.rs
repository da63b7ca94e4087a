//! `symbolon`, the command line of a Symbolon cluster.

mod cli;

use std::alloc::System;
use std::process::ExitCode;

use zeroizing_alloc::ZeroAlloc;

/// Keys and plaintexts pass through buffers of other crates, which would free them unwiped.
#[global_allocator]
static ALLOCATOR: ZeroAlloc<System> = ZeroAlloc(System);

fn main() -> ExitCode {
    // Where a sandbox refuses this, the command is still of use.
    let _ = symbolon_files::secret::protect_memory();
    cli::main()
}
