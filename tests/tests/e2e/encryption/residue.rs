//! No plaintext or data key stays on a node, because none gets there.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use symbolon_tests::skip;

use super::start;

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
    let (memory, mut to) = (File::open(format!("/proc/{pid}/mem"))?, File::create(to).unwrap());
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

#[test]
fn no_plaintext_or_data_key_is_in_a_nodes_memory_disk_or_log() {
    let (cluster, sh) = start();
    // The context is the control: it does reach the holders, so the same search must find it.
    sh.ok("openssl rand -hex 16 >text; openssl rand -hex 16 >control; context=--context=control=$(cat control)
        symbolon encrypt data text --out file $context; symbolon decrypt file $context | cmp - text
        symbolon encrypt inbox text | symbolon decrypt --key inbox | cmp - text
        symbolon datakey new data --bytes 64 --out wrapped --key-out key $context
        symbolon datakey unwrap wrapped $context >base64
        symbolon key rotate data; symbolon rewrap file wrapped");
    let key = fs::read(sh.path("key")).unwrap();
    let raw = key.split(|byte| *byte == b'\n').max_by_key(|piece| piece.len()).unwrap();
    let encoded = format!("{}{}{}\n", sh.read("text"), sh.read("base64"), hex::encode(&key));
    fs::write(sh.path("secrets"), [encoded.as_bytes(), raw].concat()).unwrap();

    let search = |place: &str, patterns: &str| sh.run(&format!("LC_ALL=C grep -rlaF -f {patterns} {place}"));
    search("key", "secrets").exits(0);
    sh.ok("mkdir logs memory");
    (1..=3).for_each(|node| fs::write(sh.path(&format!("logs/{node}")), cluster.log(node)).unwrap());
    let disks = (1..=3).map(|node| format!("{} ", cluster.node_directory(node).display())).collect::<String>() + "logs";
    search(&disks, "control").exits(0);
    assert_eq!(search(&disks, "secrets").text(), "");

    for node in 1..=3 {
        if let Err(error) = dump(&pid_of(&cluster.config(node)), &sh.path(&format!("memory/{node}"))) {
            return skip("memory", "searching the nodes' memory", &format!("it cannot be read: {error}"));
        }
    }
    search("memory", "control").exits(0);
    search("memory", "secrets").exits(1);
}
