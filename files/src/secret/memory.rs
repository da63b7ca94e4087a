//! Keeps the secrets in a process's memory from outliving it.

use rustix::process::{Resource, getrlimit};

const MIB: usize = 1 << 20;
/// The depths to which the stack can be wiped, in bytes. Each page costs time, so the smallest that suffices is used.
const WIPES: [(usize, fn()); 3] = [
    (MIB, zeroize::zeroize_stack::<MIB>),
    (2 * MIB, zeroize::zeroize_stack::<{ 2 * MIB }>),
    (4 * MIB, zeroize::zeroize_stack::<{ 4 * MIB }>),
];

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
    let limit = getrlimit(Resource::Stack).current.unwrap_or(u64::MAX);
    let mut possible = WIPES.iter().filter(|(depth, _)| 2 * *depth as u64 <= limit);
    let used = used_stack_bytes().unwrap_or(usize::MAX);
    if let Some((_, wipe)) = possible.clone().find(|(depth, _)| *depth >= used).or_else(|| possible.next_back()) {
        wipe();
    }
    result
}

/// The greatest depth that the main thread's stack has had, if Linux says so.
fn used_stack_bytes() -> Option<usize> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix("VmStk:")?.strip_suffix("kB"))?;
    kib.trim().parse::<usize>().ok()?.checked_mul(1_024)
}
