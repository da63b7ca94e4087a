//! At the moment a share leaves, the holder's own tables still allow it.

use symbolon_protocol::id::NodeId;
use symbolon_protocol::lifecycle::{Event, Verdict, decide};
use symbolon_protocol::schema::replicated;
use symbolon_protocol::state::records::{self, VersionRecord};
use symbolon_protocol::table::read;

use super::{PERMIT_CURRENT, Violation, safety};
use crate::disk::Map;
use crate::node::Permitted;

pub(super) fn check(
    node: NodeId,
    Permitted { key, version, client }: &Permitted,
    tables: &Map,
) -> Result<(), Violation> {
    let record: Option<VersionRecord> = read(tables, &replicated::version(key, *version)).unwrap_or_default();
    let signs = record.is_some_and(|record| decide(record.state, Event::Sign) != Verdict::No);
    if signs && records::client_of(tables, client).is_ok_and(|client| client.is_some()) {
        return Ok(());
    }
    let what = format!("node {node} released a share of key {key}, version {version}, which its own state forbids");
    Err(safety(PERMIT_CURRENT, what))
}
