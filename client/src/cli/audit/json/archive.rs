//! `audit archive`.

use std::path::Path;

use serde::Serialize;
use symbolon_client::audit::archive::UsageArchive;

#[derive(Debug, Serialize)]
pub(crate) struct UsageArchives {
    /// Empty if there was nothing to archive.
    archives: Vec<Archive>,
    /// Whether the node was told to remove the records.
    trimmed: bool,
}

#[derive(Debug, Serialize)]
struct Archive {
    file: String,
    node: String,
    first: u64,
    last: u64,
    /// The hash of the last record, as the history shows it after a trim.
    digest: String,
}

impl UsageArchives {
    pub(crate) fn new(archives: &[(&Path, UsageArchive)], trimmed: bool) -> Self {
        let archive = |(path, archive): &(&Path, UsageArchive)| Archive {
            file: path.display().to_string(),
            node: archive.node().to_string(),
            first: archive.first(),
            last: archive.last(),
            digest: archive.end().digest.to_string(),
        };
        Self { archives: archives.iter().map(archive).collect(), trimmed }
    }
}
