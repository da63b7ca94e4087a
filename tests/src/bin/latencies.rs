//! Signs with 16 clients in the cluster that the environment names, and prints one line for each signature: when it was asked
//! for, in seconds since 1970, and how many milliseconds it took.
//!
//! ```text
//! latencies KEY SECONDS
//! ```
#![allow(clippy::unwrap_used, reason = "a measurement: whatever is not as it should be ends it, with a message")]

use std::io::{BufWriter, Write as _};
use std::time::{Duration, Instant};

use symbolon_tests::load::{Load, Traffic};
use symbolon_tests::{Cli, now_ms, public_key};

const CLIENTS: usize = 16;

fn main() {
    let key = std::env::args().nth(1).unwrap();
    let seconds = std::env::args().nth(2).unwrap().parse().unwrap();
    let home = tempfile::tempdir().unwrap();
    let cli = Cli::new(&std::env::vars().filter(|(name, _)| name.starts_with("SYMBOLON_")).collect(), home.path());
    let public = public_key(&cli, &key, None);
    let began = Instant::now();
    let began_s = now_ms() as f64 / 1e3;
    let load = Load::start(&cli, &key, &public, CLIENTS, &Traffic::default());
    std::thread::sleep(Duration::from_secs(seconds));
    let mut out = BufWriter::new(std::io::stdout());
    for one in load.answered() {
        let took_ms = (one.had - one.asked).as_secs_f64() * 1e3;
        writeln!(out, "{:.3} {took_ms:.2}", began_s + (one.asked - began).as_secs_f64()).unwrap();
    }
    load.stop();
}
