//! Logs that release 0.1.0 ordered under state version 1 still give the same outcomes and history roots.

use std::collections::BTreeSet;
use std::fs;

use symbolon_protocol::audit::Record;
use symbolon_protocol::entry::LogEntry;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::state::{apply, records};
use symbolon_protocol::table::{Overlay, write_to};
use symbolon_protocol::wire::decode;
use symbolon_tests::Shell;

#[test]
fn version_1_logs_replay_to_their_frozen_roots() {
    let sh = Shell::offline();
    sh.ok(&format!("tar --extract --file '{}'", super::fixture("../log-v1.tar.gz").display()));
    let mut replayed = 0;
    for directory in fs::read_dir(sh.path("log-v1")).unwrap().map(|entry| entry.unwrap().path()) {
        let genesis = symbolon_client::load_genesis(&directory.join("genesis")).unwrap();
        let mut tables = records::initial(&genesis);
        for line in fs::read_to_string(directory.join("log")).unwrap().lines() {
            let words: Vec<&str> = line.split(' ').collect();
            let record: Record = decode(&hex::decode(words[1]).unwrap()).unwrap();
            let voters: BTreeSet<NodeId> =
                words[2..].iter().filter_map(|id| NodeId::new(id.parse().unwrap())).collect();
            let mut entry = record.content.log_entry();
            if let LogEntry::Membership { voters: named, .. } = &mut entry {
                *named = (!voters.is_empty()).then_some(&voters);
            }
            let mut overlay = Overlay::new(&tables);
            let applied = apply(&mut overlay, &genesis, record.index, entry).unwrap();
            let place = format!("entry {} of {}", record.index, directory.display());
            assert_eq!(applied.outcome.without_words(), record.outcome, "{place}");
            assert_eq!(applied.root.to_string(), words[0], "{place}");
            let writes = overlay.into_writes();
            write_to(&mut tables, writes);
            replayed += 1;
        }
    }
    assert_eq!(replayed, 1565);
}
