//! The one error type of sealing. Every message says what to do next.

use std::fmt;
use std::io;
use std::path::PathBuf;

use symbolon_files::secret;

/// What went wrong while sealing, unsealing or keeping the key slots.
#[derive(Debug)]
pub enum SealError {
    /// A file that was to be created already exists.
    AlreadyExists {
        /// The file.
        path: PathBuf,
    },
    /// An internal invariant was violated, which is a bug.
    Bug {
        /// What happened.
        what: &'static str,
    },
    /// Another process holds the slot file.
    FileInUse {
        /// The file.
        path: PathBuf,
    },
    /// The operating system refused an operation.
    Io {
        /// What was tried, as in "cannot {action} {path}".
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A key file of the wrong length.
    KeyFileLength {
        /// The file.
        path: PathBuf,
    },
    /// A file that must exist does not.
    Missing {
        /// The file.
        path: PathBuf,
        /// The kind of file, as in "the {what}".
        what: &'static str,
    },
    /// The slot file was moved or renamed while it was open.
    SlotFileMoved {
        /// The path at which the file was opened.
        path: PathBuf,
    },
    /// The path of a passphrase names no file, and may be the passphrase itself.
    NoSecretFile(secret::Missing),
    /// A secret is not in a regular file.
    NotAFile {
        /// The path that was given for the secret.
        path: PathBuf,
    },
    /// The parameter file of the passphrase cannot be understood.
    ParamsDamaged {
        /// The file.
        path: PathBuf,
    },
    /// The passphrase and its repetition differ.
    PassphrasesDiffer,
    /// A passphrase that is empty or too long.
    PassphraseUnusable {
        /// Where the passphrase came from: a path, or "the terminal".
        origin: String,
        /// What is wrong with the passphrase.
        why: &'static str,
    },
    /// A secret file that others may read or change.
    Permissions {
        /// The file.
        path: PathBuf,
        /// The file's permission bits.
        mode: u32,
    },
    /// The operating system gave no randomness.
    RandomUnavailable,
    /// A sealed record in a format that this release does not know.
    RecordFormat {
        /// The format version found.
        found: u8,
    },
    /// The record has a slot already.
    RecordPresent {
        /// The slot file.
        path: PathBuf,
        /// The record, in hexadecimal.
        record: String,
    },
    /// A sealed record fails authentication: it is damaged, or was sealed under another key.
    RecordUnreadable,
    /// A sequence number below the stored one.
    SequenceBackwards {
        /// The slot file.
        path: PathBuf,
        /// The stored number.
        stored: u64,
        /// The number that was to be stored.
        asked: u64,
    },
    /// Both copies of the sequence record are bad.
    SequenceUnreadable {
        /// The slot file.
        path: PathBuf,
    },
    /// Both copies of a slot decrypt and have the same generation, but their contents differ; or one record has
    /// two slots.
    SlotContradiction {
        /// The slot file.
        path: PathBuf,
        /// The slot, counted from 0.
        slot: u32,
    },
    /// Both copies of the header are bad.
    SlotFileDamaged {
        /// The slot file.
        path: PathBuf,
    },
    /// The slot file of another node or cluster.
    SlotFileForeign {
        /// The slot file.
        path: PathBuf,
        /// The node that the file belongs to.
        node: u16,
        /// The cluster that the file belongs to, in hexadecimal.
        cluster: String,
    },
    /// The slot file has reached its maximum number of slots.
    SlotFileFull {
        /// The slot file.
        path: PathBuf,
    },
    /// An earlier write or sync failed; what the disk holds is unknown.
    SlotFileStopped {
        /// The slot file.
        path: PathBuf,
    },
    /// Both copies of a slot are bad.
    SlotUnreadable {
        /// The slot file.
        path: PathBuf,
        /// The slot, counted from 0.
        slot: u32,
    },
    /// The passphrase could not be read from the terminal.
    Terminal {
        /// The terminal's I/O error.
        source: io::Error,
    },
    /// A file of a format that this release does not know.
    UnsupportedFormat {
        /// The file.
        path: PathBuf,
        /// The format version found.
        found: u16,
    },
    /// The passphrase does not match the parameter file.
    WrongPassphrase {
        /// The parameter file.
        path: PathBuf,
    },
    /// The slot file was sealed under another seal key.
    WrongSealKey {
        /// The slot file.
        path: PathBuf,
    },
}

/// The advice for lost slots: nobody can bring a wrapping key back, but the
/// cluster can give another node new shares.
const REPLACE_NODE: &str = "the shares sealed under it are lost here, not in the cluster: check the disk, \
     keep this directory as evidence, and replace this node (`symbolon member replace`)";

impl fmt::Display for SealError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::KeyFileLength { path } => write!(
                f,
                "the key file {} does not hold exactly 32 bytes: put the right key file there; \
                 if this node never finished its first start, delete the file and let a new one be made",
                path.display()
            ),
            Self::Missing { path, what } => write!(
                f,
                "the {what} {} does not exist: check the path in the configuration; \
                 a node that has stored anything needs the same file again, or must be replaced (`symbolon member replace`)",
                path.display()
            ),
            Self::SlotFileMoved { path } => write!(
                f,
                "the key-slot file was moved away from {} while in use: move it back before the node restarts, because a \
                 copy lacks later changes",
                path.display()
            ),
            Self::NoSecretFile(missing) => write!(f, "{missing}"),
            Self::NotAFile { path } => {
                write!(f, "{} is not a regular file: put the secret into an ordinary file", path.display())
            }
            Self::ParamsDamaged { path } => write!(
                f,
                "the passphrase parameters in {} are damaged: restore this file from a backup of the same \
                 node; if this node never finished its first start, delete it and start again",
                path.display()
            ),
            Self::PassphrasesDiffer => {
                f.write_str("the two passphrases differ: start again and type the same one twice")
            }
            Self::PassphraseUnusable { origin, why } => {
                write!(f, "the passphrase from {origin} is {why}: use one of 1 to 1024 bytes")
            }
            Self::Permissions { path, mode } => write!(
                f,
                "{} is open to group or others (mode {mode:04o}): run `chmod 600 {}`",
                path.display(),
                symbolon_files::escape::shell(path)
            ),
            Self::Terminal { source } => write!(
                f,
                "cannot read a passphrase from the terminal ({source}): start from a terminal, \
                 or configure a passphrase file"
            ),
            Self::WrongPassphrase { path } => write!(
                f,
                "wrong passphrase for {}: give the passphrase that this node was sealed with, byte for byte; \
                 a byte order mark, blank or extra line break in the original file counts",
                path.display()
            ),
            Self::WrongSealKey { path } => write!(
                f,
                "{} was sealed under another seal key: configure the key file or passphrase, or the device, that this \
                 node was last sealed with (if it is surely that one, the header is damaged: replace this node with \
                 `symbolon member replace`); nothing was changed",
                path.display()
            ),
            Self::SequenceBackwards { path, stored, asked } => write!(
                f,
                "{} holds sequence number {stored}, and {asked} is lower: the store has lost its last writes; put the \
                 current one back, or replace this node (`symbolon member replace`)",
                path.display()
            ),
            Self::SequenceUnreadable { path } => {
                write!(f, "both copies of the sequence record in {} are damaged: {REPLACE_NODE}", path.display())
            }
            Self::SlotContradiction { path, slot } => write!(
                f,
                "slot {slot} in {} contradicts its other copy or another slot (mixed versions of the file): {REPLACE_NODE}",
                path.display()
            ),
            Self::SlotFileDamaged { path } => {
                write!(f, "both copies of the header of {} are damaged: {REPLACE_NODE}", path.display())
            }
            Self::SlotFileForeign { path, node, cluster } => write!(
                f,
                "{} belongs to node {node} of cluster {cluster}: point this node at its own data directory",
                path.display()
            ),
            Self::SlotFileFull { path } => write!(
                f,
                "{} has no room for another slot: destroy keys that are no longer needed, or move keys to other nodes",
                path.display()
            ),
            Self::SlotFileStopped { path } => write!(
                f,
                "an earlier write to {} failed and what the disk holds is unknown: check the disk, then restart the node",
                path.display()
            ),
            Self::SlotUnreadable { path, slot } => {
                write!(f, "both copies of slot {slot} in {} are damaged: {REPLACE_NODE}", path.display())
            }
            Self::AlreadyExists { path } => {
                write!(f, "{} exists already and is never overwritten: use it, or move it away first", path.display())
            }
            Self::Bug { what } => write!(f, "{what}: this is a bug in symbolond, please report it"),
            Self::FileInUse { path } => write!(
                f,
                "{} is held by another process: stop the other symbolond that uses this data directory",
                path.display()
            ),
            Self::Io { action, path, source } => write!(
                f,
                "cannot {action} {}: {source}; check the path, its owner and the free space, then start again",
                path.display()
            ),
            Self::RandomUnavailable => f.write_str(
                "the operating system gives no random bytes: check that getrandom(2) is allowed, then start again",
            ),
            Self::RecordFormat { found } => write!(
                f,
                "a sealed record has format {found}, which this release does not know: run the release that wrote it"
            ),
            Self::RecordPresent { path, record } => {
                write!(f, "record {record} has a slot in {} already: erase it before writing it again", path.display())
            }
            Self::RecordUnreadable => f.write_str(
                "a sealed record does not open (damaged, or not the one its slot belongs to): \
                 `symbolon key refresh` gives this node a new share",
            ),
            Self::UnsupportedFormat { path, found } => write!(
                f,
                "{} has format {found}, which this release does not know: run the release that wrote it; nothing was changed",
                path.display()
            ),
        }
    }
}

impl std::error::Error for SealError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Io { source, .. } | Self::Terminal { source } => Some(source),
            _ => None,
        }
    }
}
