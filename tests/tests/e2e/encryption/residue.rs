//! No plaintext or data key stays on a node, because none gets there.

use std::fs;

use symbolon_tests::memory;

use super::start;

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

    if !memory::dump_all(&cluster, &sh.path("memory")) {
        return;
    }
    search("memory", "control").exits(0);
    search("memory", "secrets").exits(1);
}
