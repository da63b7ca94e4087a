//! Lets executables find a prebuilt RocksDB at run time, and warns of an optimised node without its allocator. The `sim` and `tests`
//! crates use this script too.

use std::env;

fn main() {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    println!("cargo::rerun-if-env-changed=ROCKSDB_COMPILE");
    let bundled = env::var("ROCKSDB_COMPILE").is_ok_and(|value| value == "1" || value.eq_ignore_ascii_case("true"));
    if !bundled && let Ok(directory) = env::var("ROCKSDB_LIB_DIR") {
        println!("cargo::rustc-link-arg=-Wl,-rpath,{directory}");
    }

    let is = |variable: &str, value: &str| env::var(variable).is_ok_and(|found| found == value);
    if is("CARGO_PKG_NAME", "symbolon-node") && is("PROFILE", "release") && !is("CARGO_FEATURE_JEMALLOC", "1") {
        println!(
            "cargo::warning=without `--features jemalloc`, which `make build` passes, symbolond signs more slowly"
        );
    }
}
