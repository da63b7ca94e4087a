//! Reads the memory of running nodes.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use crate::{Cluster, skip};

const PAGE: usize = 4096;

/// The child of this process that runs with a configuration.
fn pid_of(config: &Path) -> String {
    let tasks = fs::read_dir("/proc/self/task").unwrap().map(|task| task.unwrap().path().join("children"));
    let children: String = tasks.filter_map(|path| fs::read_to_string(path).ok()).collect();
    let is_node = |pid: &&str| {
        fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.contains(config.to_str().unwrap()))
    };
    children.split_whitespace().find(is_node).unwrap().to_owned()
}

/// Copies the writable pages that are not blank. A node lets only a privileged process read them.
fn dump(pid: &str, to: &Path) -> std::io::Result<()> {
    let memory = File::open(format!("/proc/{pid}/mem"))?;
    let mut to = File::create(to).unwrap();
    for line in fs::read_to_string(format!("/proc/{pid}/maps"))?.lines().filter(|line| line.contains(" rw")) {
        let (start, end) = line.split(' ').next().unwrap().split_once('-').unwrap();
        let [start, end] = [start, end].map(|address| u64::from_str_radix(address, 16).unwrap());
        let mut page = [0; PAGE];
        for address in (start..end).step_by(PAGE) {
            if memory.read_exact_at(&mut page, address).is_ok() && page != [0; PAGE] {
                to.write_all(&page).unwrap();
            }
        }
    }
    Ok(())
}

/// Writes the memory of each node to a file in a directory. Returns false, and skips the test, if it cannot be read.
///
/// # Panics
/// When a node does not run.
#[must_use]
pub fn dump_all(cluster: &Cluster, directory: &Path) -> bool {
    let dump_one = |node: usize| dump(&pid_of(&cluster.config(node)), &directory.join(node.to_string()));
    let dumped = (1..=cluster.count()).try_for_each(dump_one);
    dumped
        .inspect_err(|error| skip("memory", "searching the nodes' memory", &format!("it cannot be read: {error}")))
        .is_ok()
}
