//! How soon a thread runs once it is woken.
//!
//! A thread that waits for the disk computes next to nothing, and many wait for it. On a busy machine Linux lets whoever runs finish
//! its slice first, which is noticed once in a tick: up to 4 ms, for a write that took 0.2. A thread with shorter slices goes first
//! (Linux 6.12 and later). It gets no more time for that, and needs no privilege.

use std::time::Duration;

/// Slices of threads that wait for the disk.
pub const DISK_SLICE: Duration = Duration::from_micros(100);

/// Asks for slices of this length for the calling thread; the kernel takes 0.1 to 100 ms. Its priority stays. Where the system does
/// not know of slices nothing changes, and nobody needs to know.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "two system calls that no safe wrapper has")]
pub fn request_time_slice(length: Duration) {
    use nix::libc::{SYS_sched_getattr, SYS_sched_setattr, sched_attr, syscall};
    let Ok(runtime) = u64::try_from(length.as_nanos()) else { return };
    let size = u32::try_from(size_of::<sched_attr>()).unwrap_or(0);
    let mut now = sched_attr {
        size,
        sched_policy: 0,
        sched_flags: 0,
        sched_nice: 0,
        sched_priority: 0,
        sched_runtime: 0,
        sched_deadline: 0,
        sched_period: 0,
    };
    // SAFETY: the kernel writes at most `size` bytes to `now`, which has that many; 0 is the calling thread.
    let read = unsafe { syscall(SYS_sched_getattr, 0, &raw mut now, size, 0) };
    // Whoever was given another policy (SCHED_OTHER is 0) knows better.
    if read != 0 || now.sched_policy != 0 {
        return;
    }
    now.size = size;
    now.sched_runtime = runtime;
    // SAFETY: the kernel only reads `now`, `size` bytes of it; 0 is the calling thread.
    let _ = unsafe { syscall(SYS_sched_setattr, 0, &raw const now, 0) };
}

/// Nothing: only Linux has such slices.
#[cfg(not(target_os = "linux"))]
pub fn request_time_slice(_: Duration) {}

/// The released name.
pub use self::request_time_slice as wish_slices;
