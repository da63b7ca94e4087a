//! Input files.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use symbolon_client::Error;
use symbolon_protocol::error::ErrorCode;

use super::out::{Done, Stop};

/// Longest key or signature file, bytes.
pub(crate) const SMALL_BYTES: usize = 64 * 1024;

/// Opens a file; `-` is standard input.
pub(crate) fn open(path: &Path) -> Done<Box<dyn Read>> {
    if path.as_os_str() == "-" {
        return Ok(Box::new(io::stdin().lock()));
    }
    let file = File::open(path).map_err(|error| Error::file("read", path, &error))?;
    Ok(Box::new(file))
}

/// The error of reading a file.
pub(crate) fn unreadable(path: &Path, error: &io::Error) -> Stop {
    Error::file("read", path, error).into()
}

/// Reads a whole file of at most `limit` bytes; none when it is longer.
pub(crate) fn read(path: &Path, limit: usize) -> Done<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    let most = u64::try_from(limit).unwrap_or(u64::MAX).saturating_add(1);
    open(path)?.take(most).read_to_end(&mut bytes).map_err(|error| unreadable(path, &error))?;
    Ok((bytes.len() <= limit).then_some(bytes))
}

/// Reads a key or signature file.
pub(crate) fn read_small(path: &Path) -> Done<Vec<u8>> {
    read(path, SMALL_BYTES)?.ok_or_else(|| {
        let message = format!("{} has more than {SMALL_BYTES} bytes: it is no key or signature", path.display());
        Error::new(ErrorCode::LocalFile, message).into()
    })
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn long_files_are_not_read() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        std::fs::write(&path, [7; 10]).unwrap();
        assert_eq!(read(&path, 10).unwrap().map(|bytes| bytes.len()), Some(10));
        assert_eq!(read(&path, 9).unwrap(), None);
    }
}
