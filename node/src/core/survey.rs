//! What a node finds by looking at everything once, at its start and after a checkpoint came in. With many keys that takes a while, so it looks
//! at a few at a time, and everything else goes on.

use openraft::type_config::TypeConfigExt as _;
use symbolon_protocol::id::{KeyId, KeyVersion};
use symbolon_protocol::schema::replicated;
use symbolon_protocol::state::owes_witness;
use symbolon_protocol::state::records::{KeyRecord, VersionRecord};
use symbolon_protocol::table::{StoreFault, Tables as _, read};
use symbolon_protocol::wire::{Reader, Wire, decode};

use super::types::{NodeTypes, REST, Surroundings, Transport};
use super::{Core, lock};
use crate::store::Store;

/// Versions that are looked at before others have their turn: about a millisecond.
const AT_ONCE: usize = 16;

impl<C: NodeTypes, T: Transport, S: Store, E: Surroundings> Core<C, T, S, E> {
    /// Looks for versions that lack this node's witness, for shares that it lacks, and for the key that must be the freshest.
    pub(crate) async fn survey(self) {
        let mut after = Vec::new();
        loop {
            match self.survey_page(&after) {
                Ok(Some(last)) => after = last,
                Ok(None) => break self.0.wake.notify_one(),
                Err(fault) => break drop(self.fail(&fault)),
            }
            C::sleep(REST).await;
        }
    }

    /// The next versions, and the last one of them.
    fn survey_page(&self, after: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        let tables = self.tables();
        let page = tables.scan(replicated::VERSIONS, after, AT_ONCE)?;
        for (row, value) in &page {
            let mut row = Reader::new(row.get(replicated::VERSIONS.len()..).unwrap_or_default());
            let (key, number): (KeyId, KeyVersion) = Wire::take(&mut row)?;
            let version: VersionRecord = decode(value)?;
            if version.certificate.is_none() {
                continue;
            }
            if owes_witness(&tables, &key, number, self.0.me)? {
                lock(&self.0.owed).insert((key, number));
            }
            if !version.roster.contains(&self.0.me) {
                continue;
            }
            if self.lacks_share(&key, number)?.is_some() {
                self.note_need(key, number);
            }
            let record: Option<KeyRecord> = read(&tables, &replicated::key_record(&key))?;
            if let Some(record) = record.filter(|record| record.current == Some(number)) {
                self.measure_staleness(&record);
            }
        }
        Ok(page.last().map(|(last, _)| last.clone()))
    }
}
