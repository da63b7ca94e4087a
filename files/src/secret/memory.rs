//! Keeps the secrets in a process's memory from outliving it.

use rustix::process::{Resource, getrlimit};

/// Covers the frames that handle keys. An unoptimised build uses a little more stack than this.
const WIPED_STACK_BYTES: usize = 1 << 20;

/// On Linux, keeps this process's memory from core dumps and from debuggers of the same user, as ssh-agent does. Programs that
/// it starts are not affected.
///
/// # Errors
/// A sandbox refuses the system call.
pub fn protect_memory() -> std::io::Result<()> {
    #[cfg(target_os = "linux")]
    rustix::process::set_dumpable_behavior(rustix::process::DumpableBehavior::NotDumpable)?;
    Ok(())
}

/// Runs a command on the main thread under [`protect_memory`], and then wipes its stack. Every move of a key leaves a copy there,
/// and the kernel does not clear a process's pages until it reuses them.
pub fn run_protected<T>(command: fn() -> T) -> T {
    // Where a sandbox refuses this, the command is still of use.
    let _ = protect_memory();
    // Inlined, the command would keep its variables in this frame, which is not wiped.
    let result = std::hint::black_box(command)();
    // Overflowing a small stack would report a failure for work that is done.
    if getrlimit(Resource::Stack).current.is_none_or(|bytes| bytes >= 2 * WIPED_STACK_BYTES as u64) {
        zeroize::zeroize_stack::<WIPED_STACK_BYTES>();
    }
    result
}
