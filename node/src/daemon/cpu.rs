//! How this process uses the CPU.

use std::fs;
use std::time::Duration;

/// The unit of CPU times in `/proc`.
const TICK_MS: u64 = 10;

/// The backend that curve25519-dalek selects for variable-base and multiscalar multiplication. The crate does not tell, so this
/// follows its rule: the widest one that was compiled in and that the CPU has.
pub(super) fn curve_backend() -> &'static str {
    #[cfg(target_arch = "x86_64")]
    {
        let is_compiled = cfg!(any(curve25519_dalek_backend = "avx512", target_feature = "avx512ifma"));
        if is_compiled && is_x86_feature_detected!("avx512ifma") && is_x86_feature_detected!("avx512vl") {
            return "avx512-ifma";
        }
        if is_x86_feature_detected!("avx2") {
            return "avx2";
        }
    }
    "serial"
}

/// The CPU time of this process's threads that have a wanted name; zero without `/proc`.
pub(super) fn time_of_threads(is_wanted: impl Fn(&str) -> bool) -> Duration {
    let ticks = |thread: fs::DirEntry| {
        let stat = fs::read_to_string(thread.path().join("stat")).ok()?;
        let (name, fields) = stat.split_once('(')?.1.rsplit_once(')')?;
        // Time in user mode, and in the kernel.
        let times = fields.split_whitespace().skip(11).take(2).filter_map(|ticks| ticks.parse::<u64>().ok());
        is_wanted(name).then(|| times.sum::<u64>())
    };
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    Duration::from_millis(threads.filter_map(ticks).sum::<u64>().saturating_mul(TICK_MS))
}
