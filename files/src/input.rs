//! Input files. Every read has a size limit; `-` is standard input.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::os::fd::AsFd as _;
use std::path::Path;

use crate::{is_stdio, text};

/// Size limit of a key, signature, certificate or other short document.
pub const SMALL_BYTES: usize = 64 * 1024;
/// Size limit of a configuration file.
pub const CONFIG_BYTES: usize = 1 << 20;

/// Opens a file to stream it.
///
/// # Errors
/// When it cannot be opened or is a directory.
pub fn open(path: &Path) -> io::Result<File> {
    let file = if is_stdio(path) { io::stdin().as_fd().try_clone_to_owned()?.into() } else { File::open(path)? };
    if file.metadata()?.is_dir() {
        return Err(io::Error::new(ErrorKind::IsADirectory, "it is a directory, not a file"));
    }
    Ok(file)
}

/// Reads the exact bytes of a file.
///
/// # Errors
/// [`ErrorKind::FileTooLarge`] naming the limit, or when it cannot be read.
pub fn read(path: &Path, limit: usize) -> io::Result<Vec<u8>> {
    read_open(&open(path)?, limit)
}

/// As [`read`], from an open file. The buffer is allocated once, so wiping the result wipes every copy of a secret.
///
/// # Errors
/// As [`read`].
pub fn read_open(file: &File, limit: usize) -> io::Result<Vec<u8>> {
    let too_large = || io::Error::new(ErrorKind::FileTooLarge, format!("it exceeds the size limit of {limit} bytes"));
    let metadata = file.metadata()?;
    let expected = if metadata.is_file() { usize::try_from(metadata.len()).unwrap_or(usize::MAX) } else { limit };
    if expected > limit {
        return Err(too_large());
    }
    let mut bytes = Vec::new();
    // If a stream's limit cannot be reserved, the buffer grows with what really arrives.
    let _ = bytes.try_reserve_exact(expected.saturating_add(1));
    file.take((limit as u64).saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() > limit { Err(too_large()) } else { Ok(bytes) }
}

/// The first bytes of a regular file between 16 MiB and its limit, so that one of the wrong kind is refused before it is read whole.
#[must_use]
pub fn start_if_large(path: &Path, limit: usize) -> Option<Vec<u8>> {
    path.metadata()
        .ok()
        .filter(|found| found.is_file() && (16 << 20..=limit as u64).contains(&found.len()) && !is_stdio(path))?;
    let mut start = vec![0; 4096];
    File::open(path).and_then(|mut file| file.read_exact(&mut start)).ok().map(|()| start)
}

/// Reads source text such as TOML, JSON or Cedar: see [`text::decode`]. Lines and columns stay as in the editor.
///
/// # Errors
/// As [`read`], and [`ErrorKind::InvalidData`] when it is not text.
pub fn read_text(path: &Path, limit: usize) -> io::Result<String> {
    // Two zero bytes are in no text, not even in UTF-16.
    if let Some(start) = start_if_large(path, limit).filter(|start| start.as_chunks().0.contains(&[0, 0])) {
        text::decode(&start)?;
    }
    text::decode(&read(path, limit)?)
}

/// Reads a line-based document that may have been copied or mailed: see [`text::tidy`].
///
/// # Errors
/// As [`read_text`].
pub fn read_lines(path: &Path, limit: usize) -> io::Result<String> {
    read_text(path, limit).map(|text| text::tidy(&text))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn the_limit_holds_for_files_and_streams() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, [7; 10]).unwrap();
        assert_eq!(read(file.path(), 10).unwrap(), [7; 10]);
        for path in [file.path(), Path::new("/dev/zero")] {
            assert_eq!(read(path, 9).unwrap_err().to_string(), "it exceeds the size limit of 9 bytes");
        }
    }
}
