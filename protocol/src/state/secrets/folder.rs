//! Lists one folder of secrets, at a cost that does not depend on what its subfolders hold.

use super::SecretRecord;
use crate::base::table::{StoreFault, Tables};
use crate::base::wire::decode;
use crate::format::schema::replicated as schema;
use crate::state::Viewer;

/// The number of entries on one page.
const PAGE: usize = 1_000;
/// The number of rows read in one scan. Rows after the first in a subfolder are wasted.
const ROWS: usize = 8;
/// A character that sorts after every character allowed in a path.
const LAST_CHARACTER: char = '~';

/// One page of the entries of a folder that a client may see. A subfolder is listed if the client may see a secret in
/// it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FolderPage {
    /// The full paths of the entries, in order. A subfolder's path ends with a slash.
    pub entries: Vec<String>,
    /// Whether more entries may follow this page.
    pub has_more: bool,
}
crate::wire_struct!(FolderPage { entries, has_more });

/// The entry of a folder that a path is, or lies in.
#[must_use]
pub fn entry_of<'a>(folder: &str, path: &'a str) -> &'a str {
    let name = path.strip_prefix(folder).and_then(|rest| rest.split_inclusive('/').next());
    name.and_then(|name| path.get(..folder.len() + name.len())).unwrap_or(path)
}

/// A text that sorts at or after all paths of an entry, and before those of the next entry.
#[must_use]
pub fn end_of(entry: &str) -> String {
    if entry.ends_with('/') { format!("{entry}{LAST_CHARACTER}") } else { entry.to_owned() }
}

pub(super) fn page(
    tables: &impl Tables,
    viewer: &Viewer<'_>,
    folder: &str,
    after: &str,
) -> Result<FolderPage, StoreFault> {
    let mut sees = viewer.sees_secrets(tables);
    let mut cursor = row(&end_of(after));
    let mut entries = Vec::new();
    while entries.len() < PAGE {
        let rows = tables.scan(&row(folder), &cursor, ROWS)?;
        if rows.is_empty() {
            return Ok(FolderPage { entries, has_more: false });
        }
        for (key, record) in rows {
            if key <= cursor {
                continue;
            }
            let record: SecretRecord = decode(&record)?;
            cursor = key;
            if sees(&record)? {
                let entry = entry_of(folder, record.path.as_str());
                cursor = row(&end_of(entry));
                entries.push(entry.to_owned());
            }
        }
    }
    Ok(FolderPage { entries, has_more: true })
}

fn row(path: &str) -> Vec<u8> {
    [schema::SECRETS, path.as_bytes()].concat()
}
