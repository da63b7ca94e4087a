//! What the manifest of a store says, as a digest in a small file beside it.
//!
//! The manifest names the files that the store is made of. RocksDB takes a last record with a damaged length for one that a loss of
//! power tore, and goes on with an older list of files. So what was synced of the manifest is noted here, whenever it grew.
//!
//! The file itself is not synced, so that it costs little. It never says more than is true: the manifest is synced before it is
//! read, and nothing in it changes after that. When the file is lost only the check is lost, until the next start.
//!
//! Layout, 56 bytes: number of the manifest (u64, big-endian), so many bytes of it (u64), their SHA-256, the first 8 bytes of
//! `H("symbolon/manifest/v1", all this)`.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};
use symbolon_protocol::identity::tagged_hash;

const CHECK: &str = "symbolon/manifest/v1";
const LENGTH: u64 = 56;
/// Read at once, bytes.
const CHUNK: usize = 64 << 10;

/// What is known of a manifest.
struct Note {
    number: u64,
    length: u64,
    digest: [u8; 32],
}

impl Note {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = [&self.number.to_be_bytes()[..], &self.length.to_be_bytes(), &self.digest].concat();
        let check = tagged_hash(CHECK, &bytes);
        bytes.extend(check.as_bytes().iter().take(8));
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (number, rest) = bytes.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let (digest, _) = rest.split_first_chunk()?;
        let note = Self { number: u64::from_be_bytes(*number), length: u64::from_be_bytes(*length), digest: *digest };
        (note.encode() == bytes).then_some(note)
    }
}

fn path(store: &Path) -> PathBuf {
    store.with_extension("manifest")
}

/// Number and path of the manifest that counts; none where its name cannot be read.
fn current(store: &Path) -> io::Result<Option<(u64, PathBuf)>> {
    let name = fs::read(store.join("CURRENT"))?;
    let name = std::str::from_utf8(&name).ok().and_then(|name| name.strip_suffix('\n'));
    let number = name.and_then(|name| name.strip_prefix("MANIFEST-")?.parse().ok());
    Ok(number.zip(name.map(|name| store.join(name))))
}

/// Adds what comes next in a file to a digest, up to a number of bytes; how many there were.
fn add(file: &mut File, digest: &mut Sha256, bytes: u64) -> io::Result<u64> {
    let mut rest = file.take(bytes);
    let mut chunk = vec![0; CHUNK];
    let mut added = 0;
    loop {
        let read = rest.read(&mut chunk)?;
        if read == 0 {
            return Ok(added);
        }
        digest.update(chunk.get(..read).unwrap_or_default());
        added += read as u64;
    }
}

/// Follows the manifest of a store that is open, and notes what it says.
pub(super) struct Watch {
    store: PathBuf,
    notes: File,
    manifest: File,
    number: u64,
    length: u64,
    digest: Sha256,
}

impl Watch {
    /// Notes the manifest of a store that was just opened.
    ///
    /// # Errors
    /// What the file system says.
    pub(super) fn begin(store: &Path) -> io::Result<Self> {
        let notes = File::options().create(true).truncate(false).write(true).mode(0o600).open(path(store))?;
        // Anything after the note would invalidate it.
        notes.set_len(notes.metadata()?.len().min(LENGTH))?;
        let (number, manifest) = current(store)?.ok_or_else(|| io::Error::other("CURRENT names no manifest"))?;
        let manifest = File::open(manifest)?;
        let mut watch = Self { store: store.to_owned(), notes, manifest, number, length: 0, digest: Sha256::new() };
        watch.look()?;
        Ok(watch)
    }

    /// Notes what the manifest says by now, where it grew or another one took its place.
    ///
    /// # Errors
    /// What the file system says.
    pub(super) fn look(&mut self) -> io::Result<()> {
        let there = self.manifest.metadata()?;
        // RocksDB removes the old one once the new one counts, durably.
        if there.nlink() == 0 {
            *self = Self::begin(&self.store)?;
            return Ok(());
        }
        if there.len() == self.length {
            return Ok(());
        }
        self.manifest.sync_data()?;
        self.manifest.seek(SeekFrom::Start(self.length))?;
        self.length += add(&mut self.manifest, &mut self.digest, there.len().saturating_sub(self.length))?;
        let digest = self.digest.clone().finalize().into();
        self.notes.write_all_at(&Note { number: self.number, length: self.length, digest }.encode(), 0)
    }
}

/// Whether a store that is not open has the manifest that was noted, or a later one.
///
/// # Errors
/// What the file system says.
pub(super) fn is_whole(store: &Path) -> io::Result<bool> {
    let bytes = match fs::read(path(store)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(true),
        read => read?,
    };
    let Some(note) = Note::decode(&bytes) else {
        if !bytes.is_empty() {
            tracing::warn!(file = %path(store).display(), "file damaged: cannot detect a truncated manifest at this start");
        }
        return Ok(true);
    };
    let Some((number, manifest)) = current(store)? else { return Ok(false) };
    if number != note.number {
        return Ok(number > note.number);
    }
    let mut digest = Sha256::new();
    let length = add(&mut File::open(manifest)?, &mut digest, note.length)?;
    Ok(length == note.length && note.digest == <[u8; 32]>::from(digest.finalize()))
}

/// Whether the file beside a store is there and intact.
pub(super) fn is_noted(store: &Path) -> bool {
    fs::read(path(store)).is_ok_and(|bytes| Note::decode(&bytes).is_some())
}
