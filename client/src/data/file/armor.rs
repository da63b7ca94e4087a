//! Telling encrypted files by their start, and reading armor as editors and mail programs save it.

use std::io::{self, BufRead, Read};

use super::errors::invalid;
use super::header::VERSION_LINE;
use crate::data::wrapped;

/// How much of a file's start [`Encoding::of`] and [`is_wrapped_key`] need, bytes.
pub const SNIFF_BYTES: usize = 512;
/// The longest line of armor, with the blanks around it.
const LINE_BYTES: u64 = 1024;
const BEGIN: &str = "-----BEGIN AGE ENCRYPTED FILE-----";

/// The two encodings of an age file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Encoding {
    /// A text header, then binary chunks.
    Binary,
    /// The binary encoding, wrapped in PEM.
    Armor,
}

impl Encoding {
    /// The encoding of a file with this start; `None` if it is not an age file.
    #[must_use]
    pub fn of(start: &[u8]) -> Option<Self> {
        // Without the line ending: a file whose line endings were converted is a damaged age file.
        if start.starts_with(VERSION_LINE.trim_ascii_end()) {
            return Some(Self::Binary);
        }
        starts_with_text(start, BEGIN).then_some(Self::Armor)
    }
}

/// Whether a file with this start holds the text of a [`wrapped::WrappedKey`].
#[must_use]
pub fn is_wrapped_key(start: &[u8]) -> bool {
    starts_with_text(start, wrapped::PREFIX)
}

/// Whether armor with this start has lost its line feeds.
pub(super) fn is_joined(start: &[u8]) -> bool {
    let first_line = start.split(|byte| *byte == b'\n').find(|line| line.contains(&b'-')).unwrap_or_default();
    first_line.iter().filter(|byte| byte.is_ascii_graphic()).count() > BEGIN.len()
}

/// In UTF-8 or UTF-16, after any byte order mark and blanks.
fn starts_with_text(start: &[u8], text: &str) -> bool {
    let start: Vec<u8> = without_mark(start).iter().copied().filter(|byte| *byte != 0).collect();
    start.trim_ascii_start().starts_with(text.as_bytes())
}

fn without_mark(bytes: &[u8]) -> &[u8] {
    let marks: [&[u8]; 3] = [b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff"];
    marks.into_iter().find_map(|mark| bytes.strip_prefix(mark)).unwrap_or(bytes)
}

/// Streams ASCII text without its byte order mark, blank lines and the blanks around lines. It also bounds the length of a line,
/// which the age crate does not.
pub(super) struct Tidy<R> {
    input: R,
    is_utf16: bool,
    is_first: bool,
    line: io::Cursor<Vec<u8>>,
}

impl<R: BufRead> Tidy<R> {
    pub(super) fn new(input: R, is_utf16: bool) -> Self {
        Self { input, is_utf16, is_first: true, line: io::Cursor::default() }
    }

    /// Empty at the end.
    fn next_line(&mut self) -> io::Result<Vec<u8>> {
        loop {
            let mut line = Vec::with_capacity(2 * 66);
            match self.input.by_ref().take(LINE_BYTES).read_until(b'\n', &mut line)? as u64 {
                0 => return Ok(line),
                LINE_BYTES => {
                    return Err(invalid("its armor has a line that is too long, or ends lines with CR alone"));
                }
                _ => {}
            }
            if self.is_utf16 {
                line.retain(|byte| *byte != 0);
            }
            let text = if std::mem::take(&mut self.is_first) { without_mark(&line) } else { &line }.trim_ascii();
            if !text.is_empty() {
                return Ok([text, b"\n"].concat());
            }
        }
    }
}

impl<R: BufRead> Read for Tidy<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.line.fill_buf()?.is_empty() {
            self.line = io::Cursor::new(self.next_line()?);
        }
        self.line.read(buffer)
    }
}
