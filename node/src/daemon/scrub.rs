//! Scrubbing: reads the node's files back from the disk, on a timer and on request, so that damage is found before a restart
//! needs them.

use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rand_core::{OsRng, RngCore as _};
use symbolon_protocol::id::Digest;
use symbolon_protocol::identity::tagged_hash;
use zeroize::Zeroizing;

use super::{day_ms, workers};
use crate::config::Config;
use crate::core::disk::{DiskHealth, Repair, Scrub};
use crate::core::lock;
use crate::core::types::Priority;
use crate::host::{evict, is_shortage};
use crate::load::TICKET;
use crate::seal::{FileVault, SlotScrubber};
use crate::store::rocks::{self, RocksStore};
use crate::store::suspect;

/// The first scrub runs at a random time within this long after the start, so that nodes do not scrub together.
const FIRST_WITHIN: Duration = Duration::from_secs(600);
/// The pause after a scrub that could not finish.
const RETRY_DELAY: Duration = Duration::from_secs(60);
pub(super) const THREAD: &str = "scrub";
/// The largest of the files that a start reads beside the store.
const FILE_BYTES: usize = symbolon_protocol::internal::strict::VOUCHED_TICKET_BYTES;

/// The handle of the thread that scrubs. The thread ends after the handle is dropped.
#[derive(Debug)]
pub(super) struct Scrubber {
    progress: Arc<Mutex<Progress>>,
    wake: SyncSender<()>,
}

#[derive(Debug, Default)]
struct Progress {
    begun: u64,
    health: DiskHealth,
}

/// A file that the next start needs, with the digest that it had at this one.
struct StartFile {
    path: PathBuf,
    digest: Digest,
}

fn digest_of(path: &Path) -> Option<Digest> {
    // A pipe would block, and has nothing to read again.
    evict(&path.is_file().then(|| std::fs::File::open(path).ok())??);
    let bytes = Zeroizing::new(symbolon_files::input::read(path, FILE_BYTES).ok()?);
    Some(tagged_hash("symbolon/start-file/v1", &bytes))
}

struct Targets {
    store: RocksStore,
    directory: PathBuf,
    slots: SlotScrubber,
    config: PathBuf,
    files: Vec<StartFile>,
}

impl Scrubber {
    pub(super) fn start(config_path: &Path, config: &Config, store: RocksStore, vault: &FileVault) -> Self {
        let slots = vault.scrubber();
        let paths =
            [config.genesis.clone(), config.identity.expose().to_owned(), config.seal_file(), config.data.join(TICKET)];
        let files = paths.into_iter().filter_map(|path| Some(StartFile { digest: digest_of(&path)?, path })).collect();
        let directory = rocks::directory(&config.data);
        let targets = Targets { store, directory, slots, config: config_path.to_owned(), files };
        let progress = Arc::<Mutex<Progress>>::default();
        note_repair(&mut lock(&progress).health, 0, Vec::from_iter(slot_copies(vault.damaged_at_open())));
        let shared = Arc::clone(&progress);
        let interval = config.scrub_interval();
        let (wake, woken) = sync_channel(1);
        workers::spawn_named(THREAD, Priority::Background, Box::new(move || run(&targets, &shared, interval, &woken)));
        Self { progress, wake }
    }

    pub(super) fn health(&self) -> DiskHealth {
        lock(&self.progress).health.clone()
    }

    /// Asks for a scrub that begins after this call, and returns its number.
    pub(super) fn request(&self) -> u64 {
        let mut progress = lock(&self.progress);
        // If the channel is full, a request is waiting already.
        let _ = self.wake.try_send(());
        progress.health.requested = progress.begun + 1;
        progress.health.requested
    }
}

fn run(targets: &Targets, progress: &Arc<Mutex<Progress>>, interval: Option<Duration>, woken: &Receiver<()>) {
    let fraction = f64::from(OsRng.next_u32()) / f64::from(u32::MAX);
    let mut pause = interval.map(|interval| interval.min(FIRST_WITHIN).mul_f64(0.5 + fraction / 2.0));
    // A request may still be queued when the handle is dropped.
    let has_handle = || Arc::strong_count(progress) > 1;
    while woken.recv_timeout(pause.unwrap_or(Duration::MAX)) != Err(RecvTimeoutError::Disconnected) && has_handle() {
        let number = {
            let mut progress = lock(progress);
            progress.begun += 1;
            progress.begun
        };
        let started = Instant::now();
        let mut repaired = Vec::new();
        let failure = targets.scrub(&mut repaired);
        let changed_files = targets.changed_files();
        let last = Scrub { number, finished_ms: day_ms(), took: started.elapsed() };
        pause = interval.map(|interval| interval.max(last.rest()));
        let health = &mut lock(progress).health;
        note_repair(health, number, repaired);
        health.last = Some(last);
        health.unfinished = failure.clone().filter(|failure| is_shortage(failure));
        if let Some(cause) = &health.unfinished {
            tracing::warn!(%cause, "a scrub could not finish");
            pause = pause.map(|_| RETRY_DELAY);
            continue;
        }
        if let Some(damage) = failure.as_ref().filter(|damage| health.damage.as_ref() != Some(damage)) {
            tracing::error!(%damage, "the disk is damaged; this node goes on while it can, and must not be restarted");
        }
        // A compaction may have replaced a damaged table from the cache. The disk is no better for that.
        if health.damage.is_some() && failure.is_none() {
            note_repair(health, number, vec!["the damage that an earlier scrub found".to_owned()]);
        }
        health.damage = failure;
        health.changed_files = changed_files;
    }
}

fn note_repair(health: &mut DiskHealth, scrub: u64, repaired: Vec<String>) {
    if !repaired.is_empty() {
        let what = repaired.join(", ");
        tracing::warn!(%what, "the disk had damaged data, which was repaired");
        health.repairs += 1;
        health.last_repair = Some(Repair { scrub, time_ms: day_ms(), what });
    }
}

fn slot_copies(count: usize) -> Option<String> {
    match count {
        0 => None,
        1 => Some("1 copy in the key-slot file".to_owned()),
        _ => Some(format!("{count} copies in the key-slot file")),
    }
}

impl Targets {
    /// Returns the damage that remains, or why it could not finish.
    fn scrub(&self, repaired: &mut Vec<String>) -> Option<String> {
        let slots = self.slots.scrub().map(|copies| repaired.extend(slot_copies(copies)));
        let store = self.store.scrub(repaired).map_err(|fault| fault.to_string());
        match &store {
            Ok(()) => suspect::clear(&self.directory),
            Err(cause) if is_shortage(cause) => {}
            Err(damage) => suspect::mark(&self.directory, damage),
        }
        store.and(slots).err()
    }

    fn changed_files(&self) -> Vec<String> {
        let changed =
            self.files.iter().filter(|file| digest_of(&file.path) != Some(file.digest)).map(|file| &file.path);
        // The configuration may be edited, but must stay valid.
        let invalid =
            Some(&self.config).filter(|path| !path.exists() || (path.is_file() && Config::load(path).is_err()));
        changed.chain(invalid).map(|path| path.display().to_string()).collect()
    }
}
