//! When faults are over, everything comes to an end: no generation and no due destruction is left open, certificates are
//! complete, every honest node has applied the whole log and holds shares of committed versions only.

use std::collections::BTreeSet;

use symbolon_protocol::id::NodeId;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::schema::private;
use symbolon_protocol::state::records::{ShareSet, VersionRecord};

use super::{Disks, Oracle, Violation};
use crate::disk::Column;

/// What is not finished, in words; none when everything is.
pub(crate) fn unfinished(
    oracle: &Oracle,
    disks: &Disks<'_>,
    voters: (usize, usize),
    gone: &BTreeSet<NodeId>,
) -> Result<Option<String>, Violation> {
    let reference = &oracle.reference;
    if reference.running()? > 0 {
        return Ok(Some("a share operation neither ends nor fails".to_owned()));
    }
    let (honest_voters, all_voters) = voters;
    for core in oracle.committed() {
        let Some(record) = reference.version(&core.key, core.version)? else { continue };
        let name = format!("version {} of key `{}`", core.version, core.name);
        match record.state {
            // Who is gone for ever proves nothing. Where t needs that, the destruction stays open.
            KeyState::Destroying if lacks_proofs(&record, gone) => {}
            KeyState::Destroying => return Ok(Some(format!("the destruction of {name} does not end"))),
            KeyState::Destroyed => {}
            _ => {
                let enough = oracle.honest_holders(core) >= core.threshold.get() && honest_voters > all_voters / 2;
                if enough && !reference.is_certified(core)? {
                    return Ok(Some(format!("the certificate of {name} is not completed")));
                }
            }
        }
    }
    Ok(disks.iter().find_map(|(node, disk)| leftover(oracle, *node, disk)))
}

/// Whether shares of nodes that are gone, and one of a Byzantine node, are the key.
fn lacks_proofs(version: &VersionRecord, gone: &BTreeSet<NodeId>) -> bool {
    let lost = |set: &ShareSet| set.owing().iter().filter(|node| gone.contains(node)).count();
    version.shares.iter().any(|set| lost(set) > 0 && lost(set) + 1 >= set.threshold.get())
}

/// A share of nothing that was committed.
fn leftover(oracle: &Oracle, node: NodeId, disk: &crate::disk::Disk) -> Option<String> {
    let committed: Vec<Vec<u8>> = oracle.kept().collect();
    let shares = disk.durable(Column::Private).range(private::SHARES.to_vec()..);
    let mut shares = shares.take_while(|(key, _)| key.starts_with(private::SHARES));
    shares.any(|(key, _)| !committed.contains(key)).then(|| format!("node {node} keeps the share of a failed attempt"))
}
