//! `symbolond restore deal`: deals the shares in a stopped node's directory to a new cluster. The store is only read.

use std::collections::BTreeMap;
use std::path::Path;

use rand_core::OsRng;
use symbolon_files::input::read_lines;
use symbolon_files::output::{PRIVATE, create_new};
use symbolon_protocol::backup::file::{File as _, SMALL_BYTES};
use symbolon_protocol::backup::handover::{Invitation, Source};
use symbolon_protocol::backup::snapshot::{Lineage, Origin, Snapshot, is_kept};
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::id::{ClusterId, KeyId};
use symbolon_protocol::internal::CollectMap as _;
use symbolon_protocol::internal::backup::{
    Dealer, Dealt, HandoverWriter, Increment, Secrets, handover_header, state_digest,
};
use symbolon_protocol::internal::seats::TooFewSeats;
use symbolon_protocol::internal::strict::{
    Assurance, Strictness, Vouched, take_links, vouchers_of_links, vouching_identity,
};
use symbolon_protocol::membership::Followed;
use symbolon_protocol::schema::private;
use symbolon_protocol::state::records;
use symbolon_protocol::table::{Overlay, StoreFault, Tables};

use super::open_slots;
use crate::core::consensus::raft_state::apply_log_tail;
use crate::core::consensus::snapshot::SnapshotStore;
use crate::core::holder::shares::unseal;
use crate::load::load;
use crate::seal::FileVault;
use crate::store::rocks::{self, RocksStore};
use crate::store::{AnyTables, Column, Store as _};

/// Writes a handover for an invitation from the cluster with this fingerprint, and says what it holds.
///
/// # Errors
/// A message for the operator. Nothing is written then.
pub fn deal(config: &Path, invitation: &Path, fingerprint: &ClusterId, out: &Path) -> Result<String, String> {
    deal_with(config, invitation, fingerprint, out, TooFewSeats::Refuse)
}

/// Like [`deal`], with a choice for versions whose seats the new cluster cannot fill.
///
/// # Errors
/// As [`deal`].
#[doc(hidden)]
pub fn deal_with(
    config: &Path,
    invitation: &Path,
    fingerprint: &ClusterId,
    out: &Path,
    seats: TooFewSeats,
) -> Result<String, String> {
    // Shares are about to be in memory. Unlike a node, this has no log for what could not be hardened.
    drop(crate::harden::harden_process());
    let loaded = load(config, None)?;
    let text = read_lines(invitation, SMALL_BYTES).map_err(|e| format!("cannot read {}: {e}", invitation.display()))?;
    let invitation =
        Vouched::<Invitation>::from_file(text.as_bytes()).map_err(|e| format!("{} {e}", invitation.display()))?;
    let accepted = invitation.accept(fingerprint, &loaded.genesis.cluster_id()).map_err(|refusal| refusal.message)?;

    let accepted = accepted.with_seats(seats);
    let directory = rocks::directory(&loaded.config.data);
    let damaged = |fault: StoreFault| format!("{}: {fault}", directory.display());
    let store = RocksStore::open_read_only(&directory).map_err(|e| format!("{}: {e}", directory.display()))?;
    // The slot file is locked while the node runs.
    let slots = open_slots(&loaded)?;
    let mut report = match slots.repaired_at_open() {
        0 => String::new(),
        count => format!("repaired damaged copies in the key-slot file: {count}\n"),
    };
    let vault = FileVault::new(slots).map_err(|e| e.to_string())?;
    if SnapshotStore::new(store.clone()).is_installing().map_err(damaged)? {
        return Err("the node stopped while installing a snapshot: start it once to finish the installation".to_owned());
    }
    let applied = AnyTables::of(&store);
    let mut tables = Overlay::new(&applied);
    // Clients of earlier state versions read only the first format of handovers. It has no term by which to compare
    // uncommitted entries, so those are left out.
    let term = match records::cluster(&applied).map_err(damaged)?.has_pending_deletion() {
        true => Some(
            apply_log_tail(&store, &loaded.genesis, &mut tables)
                .map_err(|e| format!("{}: {e}", directory.display()))?,
        ),
        false => None,
    };
    let lineage = Lineage::of(&tables, &loaded.genesis).map_err(damaged)?;
    let vouchers = vouchers_of_links(&tables, &lineage.links).map_err(damaged)?;
    let mut followed = Followed::genesis(&loaded.genesis);
    take_links(&mut followed, lineage.links.clone(), &vouchers).map_err(|e| format!("{}: {e}", directory.display()))?;
    let assurance = Assurance::of(&followed);
    accepted.check_source(assurance).map_err(|refusal| refusal.message)?;
    let origin = Origin::of(&tables).map_err(damaged)?;
    let snapshot = Snapshot::whole(&tables).map_err(damaged)?;

    let mut dealings = Vec::new();
    for key in &snapshot.keys {
        // Around a refresh a node has two epochs, and other directories may have either.
        let mut cores = sharings(&tables, &key.record.id, origin.time_ms).map_err(damaged)?;
        cores.append(&mut sharings(&applied, &key.record.id, origin.time_ms).map_err(damaged)?);
        for (row, core) in cores {
            let Some(record) = store.get(Column::Private, &row).map_err(damaged)? else { continue };
            let what = format!("version {} of key `{}`", core.version, core.name);
            let threshold = core.threshold;
            let dealt = unseal(&vault, &row, &record).and_then(|share| {
                accepted.deal(core, (loaded.me, &share), threshold, &mut OsRng).map_err(|refusal| refusal.message)
            });
            match dealt {
                Ok(dealing) => dealings.push(dealing),
                Err(why) => report.push_str(&format!("skipped {what}: {why}\n")),
            }
        }
    }
    if dealings.is_empty() {
        return Err(format!("{report}this directory has no share to deal"));
    }
    let count = dealings.len();
    let index = origin.index;
    let (file, content) = if let Some(term) = term {
        let mut file = handover_header(dealings.iter().map(|(base, _)| base)).to_vec();
        let mut writer = HandoverWriter::default();
        for (base, dealing) in dealings {
            file.append(&mut writer.push(&Dealt { dealer: loaded.me, base, dealing }));
        }
        let state = Increment::full(&tables, Secrets::All).map_err(damaged)?;
        let content = state.digest();
        let dealer = Dealer::Node { node: loaded.me, lineage, origin, term, state };
        let end = writer.finish(&accepted, dealer, &vouching_identity(&loaded.identity), vouchers);
        file.append(&mut end.map_err(|refusal| refusal.message)?);
        (file, content)
    } else {
        let content = snapshot.digest();
        let source = Source { lineage, origin, snapshot, backup: None };
        (accepted.handover(source, (loaded.me, &loaded.identity), dealings).to_file(), content)
    };
    match assurance {
        Assurance::Switch(pin) => report.push_str(&format!("pin {pin}\n")),
        Assurance::Curve if Strictness::of(&invitation.value.genesis).is_strict() => {
            report.push_str(&format!("state digest {}\n", state_digest(&origin, &content)));
        }
        Assurance::Curve | Assurance::Genesis => {}
    }
    create_new(out, PRIVATE, &file).map_err(|e| format!("cannot create {}: {e}", out.display()))?;
    let shares = if count == 1 { "share" } else { "shares" };
    Ok(format!(
        "{report}dealt {count} {shares} as of entry {index} to {}\nwrote {}",
        invitation.value.summary(),
        out.display()
    ))
}

/// The sharings of a key's versions that can be restored, by the row of this node's share.
fn sharings(tables: &impl Tables, key: &KeyId, time_ms: u64) -> Result<BTreeMap<Vec<u8>, CertificateCore>, StoreFault> {
    let versions = records::versions(tables, key)?.into_iter();
    let kept = versions.filter(|version| is_kept(version.state) || version.is_pending_deletion(time_ms));
    let cores = kept.flat_map(|version| [version.certificate, version.retiring]).flatten().map(|stored| stored.core);
    Ok(cores.map(|core| (private::share(&core.key, core.version, core.epoch), core)).collect_map())
}
