//! Runs a unit test as a fuzz target, so that it can reach a private parser and every test run compiles it.
//!
//! `scripts/fuzz.sh` finds these tests by their names, which start with `fuzz_`.

/// Asserts that `check` accepts every seed. Under `scripts/fuzz.sh`, libFuzzer then mutates the seeds until the process ends.
///
/// `check` returns whether the parser accepted its input, and panics if a property does not hold.
///
/// # Panics
/// If there is no seed, or one is refused: the fuzzer would not reach the end of the parser.
pub fn run(seeds: impl IntoIterator<Item = impl AsRef<[u8]>>, check: impl Fn(&[u8]) -> bool + 'static) {
    let seeds = Vec::from_iter(seeds.into_iter().map(|seed| seed.as_ref().to_vec()));
    assert!(!seeds.is_empty(), "a fuzz target needs a seed");
    for (number, seed) in seeds.iter().enumerate() {
        assert!(check(seed), "seed {number} is refused: {}", seed.escape_ascii());
    }
    #[cfg(feature = "libfuzzer")]
    libfuzzer::run(&seeds, Box::new(check));
}

/// [`run`] for a parser of text.
pub fn run_text(seeds: impl IntoIterator<Item = impl AsRef<[u8]>>, check: impl Fn(&str) -> bool + 'static) {
    run(seeds, move |bytes| str::from_utf8(bytes).is_ok_and(&check));
}

#[cfg(feature = "libfuzzer")]
#[expect(clippy::unwrap_used, reason = "a fuzzer reports by panicking")]
mod libfuzzer {
    use std::cell::OnceCell;
    use std::ffi::{CString, c_char, c_int};
    use std::path::Path;
    use std::{env, fs, ptr};

    type Check = Box<dyn Fn(&[u8]) -> bool>;
    type Callback = unsafe extern "C" fn(*const u8, usize) -> c_int;

    thread_local!(static CHECK: OnceCell<Check> = const { OnceCell::new() });

    libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
        CHECK.with(|check| check.get().unwrap()(bytes));
    });

    #[expect(unsafe_code, reason = "libFuzzer's entry point for a program with its own `main`")]
    unsafe extern "C" {
        fn LLVMFuzzerRunDriver(argc: *mut c_int, argv: *mut *const *const c_char, callback: Callback) -> c_int;
        fn LLVMFuzzerTestOneInput(data: *const u8, size: usize) -> c_int;
    }

    /// `SYMBOLON_FUZZ` has libFuzzer's arguments, one on each line: first the corpus, or a file to replay.
    pub(super) fn run(seeds: &[Vec<u8>], check: Check) {
        let Ok(arguments) = env::var("SYMBOLON_FUZZ") else { return };
        let corpus = Path::new(arguments.lines().next().unwrap());
        for (number, seed) in seeds.iter().enumerate().filter(|_| corpus.is_dir()) {
            fs::write(corpus.join(format!("seed-{number}")), seed).unwrap();
        }
        CHECK.with(|cell| _ = cell.set(check));
        let arguments =
            Vec::from_iter(["fuzz"].into_iter().chain(arguments.lines()).map(|one| CString::new(one).unwrap()));
        let pointers = Vec::from_iter(arguments.iter().map(|one| one.as_ptr()).chain([ptr::null()]));
        let mut count = arguments.len().try_into().unwrap();
        #[expect(unsafe_code, reason = "libFuzzer's entry point for a program with its own `main`")]
        // SAFETY: `pointers` has `count` strings and a null pointer, which outlive the call. libFuzzer only reads them.
        let status = unsafe { LLVMFuzzerRunDriver(&raw mut count, &mut pointers.as_ptr(), LLVMFuzzerTestOneInput) };
        assert_eq!(status, 0);
    }
}
