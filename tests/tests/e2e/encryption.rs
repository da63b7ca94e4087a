//! Encrypted files and data keys, as users handle them.

mod age;
mod datakeys;
mod files;
mod post_quantum;
mod residue;
mod rewrap;
mod seats;

use symbolon_tests::{Cluster, Shell, skip};

/// A cluster with the keys `data` (encrypt) and `inbox` (agree), and a shell with `plain`, a file of two chunks and a bit.
fn start() -> (Cluster, Shell) {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon key create data --purpose encrypt
        symbolon key create inbox --purpose agree
        head -c 140000 /dev/urandom >plain");
    (cluster, sh)
}

/// Whether stock age is installed. If not, the test is reported as skipped.
fn has_stock_age() -> bool {
    let is_installed = Shell::offline().run("age --version").code == 0;
    if !is_installed {
        skip("interop", "stock age", "age is not installed");
    }
    is_installed
}

/// Registers a client with one role on every key, and returns the start of its commands.
fn client(cluster: &Cluster, role: &str) -> String {
    let (cli, _) = cluster.new_client(role, role, "*");
    format!("SYMBOLON_IDENTITY={}", cli.path("SYMBOLON_IDENTITY").display())
}
