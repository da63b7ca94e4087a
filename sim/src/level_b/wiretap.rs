//! Records every message and every write of a run, and searches them and the logs for values that only clients may know.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use symbolon_node::store::{Batch, Change};

use super::heard::{Heard, spellings};
use super::types::lock;
use crate::secrecy::sieve::Sieve;

#[derive(Default)]
struct Recording {
    messages: Vec<u8>,
    /// Keys and values, also those that were never synced or were deleted later.
    writes: Vec<u8>,
}

/// Records nothing until it is started. Clones are handles to the same recording.
#[derive(Clone, Default)]
pub(crate) struct Wiretap(Arc<Mutex<Option<Recording>>>);

impl Wiretap {
    pub(crate) fn start(&self) {
        lock(&self.0).get_or_insert_default();
    }

    /// Records a message between two nodes, or between a node and a client.
    pub(crate) fn sent(&self, message: &[u8]) {
        if let Some(recording) = &mut *lock(&self.0) {
            recording.messages.extend_from_slice(message);
        }
    }

    /// Drops the messages that were recorded so far, to bound the memory of a run that sends much.
    pub(crate) fn forget_messages(&self) {
        if let Some(recording) = &mut *lock(&self.0) {
            recording.messages.clear();
        }
    }

    pub(crate) fn written(&self, batch: &Batch) {
        let Some(recording) = &mut *lock(&self.0) else { return };
        for change in &batch.0 {
            if let Change::Put(_, key, value) = change {
                recording.writes.extend_from_slice(key);
                recording.writes.extend_from_slice(value);
            }
        }
    }

    /// The kind of a secret that was written to a disk, if any. Holders may send these to each other.
    pub(crate) fn search_disks(&self, secrets: &Secrets) -> Option<&'static str> {
        secrets.find_in(&lock(&self.0).as_ref()?.writes)
    }

    /// Says where secrets were found, if anywhere.
    pub(crate) fn search(&self, secrets: &Secrets, logs: Option<&Heard>) -> Result<Option<String>, String> {
        let recording = lock(&self.0);
        let recording = recording.as_ref().ok_or("the wiretap was not started")?;
        let places = [
            ("in a message", secrets.find_in(&recording.messages)),
            ("on a disk", secrets.find_in(&recording.writes)),
            ("in a log", logs.map(|logs| logs.read(|written| secrets.find_in(written))).transpose()?.flatten()),
        ];
        let found: Vec<String> =
            places.iter().filter_map(|(place, kind)| Some(format!("{} {place}", (*kind)?))).collect();
        Ok((!found.is_empty()).then(|| found.join(", ")))
    }
}

/// Values to search for.
#[derive(Default)]
pub(crate) struct Secrets {
    /// The kind of each value, by the first 32 bytes of each of its spellings.
    kinds: BTreeMap<[u8; 32], &'static str>,
    sieve: Sieve,
}

impl Secrets {
    pub(crate) fn add(&mut self, kind: &'static str, secret: &[u8; 32]) {
        for start in spellings(secret).iter().filter_map(|spelling| spelling.first_chunk()) {
            self.sieve.add(start);
            self.kinds.insert(*start, kind);
        }
    }

    fn find_in(&self, bytes: &[u8]) -> Option<&'static str> {
        bytes
            .windows(32)
            .filter(|window| self.sieve.may_hold(window))
            .find_map(|window| self.kinds.get(window).copied())
    }
}
