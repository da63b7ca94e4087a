//! Keeps the memory of the process off the disk and away from other processes, as far as the system lets.

use nix::sys::mman::{MlockAllFlags, mlockall};
use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit, rlim_t, setrlimit};

/// One protection of the process.
#[derive(Debug, Clone)]
pub struct Protection {
    /// Its name, as `doctor` has it.
    pub name: &'static str,
    /// What holds where it could be had.
    pub held: &'static str,
    /// None where it holds.
    pub warning: Option<Warning>,
}

const MEMORY_LOCK: &str = "memory_lock";

impl Protection {
    /// Whether nothing is exposed without it at the moment: memory needs no lock on a machine without swap.
    #[must_use]
    pub fn is_needless(&self) -> bool {
        self.name == MEMORY_LOCK && std::fs::read_to_string("/proc/swaps").is_ok_and(|table| lists_no_swap(&table))
    }
}

/// The first line has the headings.
fn lists_no_swap(table: &str) -> bool {
    table.starts_with("Filename") && table.lines().count() == 1
}

/// Why a protection is not in place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    /// What is unprotected, and the cause.
    pub problem: String,
    /// What to set.
    pub advice: &'static str,
}

impl std::fmt::Display for Warning {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}; {}", self.problem, self.advice)
    }
}

/// Forbids core files, forbids other processes of the same user to attach or to read the memory, and locks
/// all memory (present and future) so that it is never swapped out. Call it first thing, before a secret is
/// read and before a thread is started.
///
/// Returns what came of each protection; that one could not be had is no reason not to start. Memory is
/// locked only where `RLIMIT_MEMLOCK` allows any amount: under a limit, the allocation that exceeds it
/// fails, at any later time and anywhere in the process.
#[must_use = "the warnings tell the operator what is not protected"]
pub fn harden_process() -> Vec<Protection> {
    let protection = |name, held, warning| Protection { name, held, warning };
    vec![
        protection("core_files", "core files are forbidden", forbid_core_files()),
        protection("debuggers", "other processes cannot read the memory", forbid_tracing()),
        protection(MEMORY_LOCK, "all memory is locked", lock_memory()),
    ]
}

fn forbid_core_files() -> Option<Warning> {
    // The hard limit too, so that nothing in the process can raise it again.
    setrlimit(Resource::RLIMIT_CORE, 0, 0).err().map(|error| Warning {
        problem: format!("core files are not forbidden ({error}): a crash may write secrets to the disk"),
        advice: "set LimitCORE=0 (systemd), `ulimits: core: 0` (compose) or `ulimit -c 0`",
    })
}

/// `PR_SET_DUMPABLE` 0: no core file even through a pipe handler, no ptrace and no /proc/PID/mem for other
/// processes of the same user.
#[cfg(target_os = "linux")]
fn forbid_tracing() -> Option<Warning> {
    nix::sys::prctl::set_dumpable(false).err().map(|error| Warning {
        problem: format!("the process stays dumpable ({error}): other processes of its user can read its memory"),
        advice: "run symbolond as a user of its own and allow prctl(2)",
    })
}

#[cfg(not(target_os = "linux"))]
fn forbid_tracing() -> Option<Warning> {
    Some(Warning {
        problem: "other processes of the same user can read the memory of symbolond on this system".to_owned(),
        advice: "run it on Linux, or as a user of its own",
    })
}

fn lock_memory() -> Option<Warning> {
    let (soft, hard) = match getrlimit(Resource::RLIMIT_MEMLOCK) {
        Ok(limits) => limits,
        Err(error) => return Some(not_locked(&error.to_string())),
    };
    if let Some(warning) = memory_limit_warning(hard) {
        return Some(warning);
    }
    if soft != RLIM_INFINITY
        && let Err(error) = setrlimit(Resource::RLIMIT_MEMLOCK, hard, hard)
    {
        return Some(not_locked(&error.to_string()));
    }
    let flags = MlockAllFlags::MCL_CURRENT | MlockAllFlags::MCL_FUTURE;
    // Locks each page when it is first used. Otherwise whole thread stacks and allocator reserves become resident.
    #[cfg(target_os = "linux")]
    let flags = flags | MlockAllFlags::from_bits_retain(nix::libc::MCL_ONFAULT);
    mlockall(flags).err().map(|error| not_locked(&error.to_string()))
}

/// Why memory is not locked under this hard limit (in bytes); `None` when there is no limit.
fn memory_limit_warning(hard: rlim_t) -> Option<Warning> {
    (hard != RLIM_INFINITY).then(|| not_locked(&format!("RLIMIT_MEMLOCK is {hard} bytes, not unlimited")))
}

fn not_locked(why: &str) -> Warning {
    Warning {
        problem: format!("memory is not locked ({why}): secrets may be swapped to the disk"),
        advice: "set LimitMEMLOCK=infinity (systemd), `ulimits: memlock: -1` (compose) or `ulimit -l unlimited`, \
                 or run without swap",
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    // `lock_memory` is not called here: it would lock the memory of every other test in this process.

    #[test]
    fn core_files_are_forbidden_for_good() {
        assert_eq!(forbid_core_files(), None);
        assert_eq!(getrlimit(Resource::RLIMIT_CORE).unwrap(), (0, 0));
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn the_process_is_not_dumpable() {
        assert_eq!(forbid_tracing(), None);
        assert!(!nix::sys::prctl::get_dumpable().unwrap());
    }

    #[test]
    fn only_an_empty_table_shows_that_there_is_no_swap() {
        let headings = "Filename\tType\tSize\tUsed\tPriority\n";
        let tables = [headings, &format!("{headings}/swap file 1024 0 -2\n"), ""];
        assert_eq!(tables.map(lists_no_swap), [true, false, false]);
    }

    #[test]
    fn a_memory_limit_is_named_with_its_cure() {
        assert_eq!(memory_limit_warning(RLIM_INFINITY), None);
        let warning = memory_limit_warning(8 * 1024 * 1024).unwrap().to_string();
        assert!(warning.contains("8388608 bytes") && warning.contains("LimitMEMLOCK=infinity"), "{warning}");
    }
}
