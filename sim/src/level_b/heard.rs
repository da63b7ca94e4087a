//! What nodes write to their logs, every level of it, and whether a secret is in there.

use std::io;
use std::sync::{Arc, Mutex};

use memchr::memmem;
use tracing::Level;
use tracing::subscriber::{DefaultGuard, set_default};

use super::types::lock;

#[derive(Clone, Default)]
struct Pen(Arc<Mutex<Vec<u8>>>);

impl io::Write for Pen {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        lock(&self.0).extend_from_slice(bytes);
        Ok(bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The logs of all nodes of this thread, from the beginning of this value on.
pub(crate) struct Heard {
    written: Pen,
    _listens: DefaultGuard,
}

impl Heard {
    /// Begins to listen.
    pub(crate) fn begin() -> Self {
        let written = Pen::default();
        let pen = written.clone();
        let subscriber = tracing_subscriber::fmt()
            .with_max_level(Level::TRACE)
            .with_ansi(false)
            .without_time()
            .with_writer(move || pen.clone());
        Self { written, _listens: set_default(subscriber.finish()) }
    }

    /// Whether a secret was written.
    pub(crate) fn has(&self, secret: &[u8; 32]) -> Result<bool, String> {
        self.read(|written| spells(written, secret))
    }

    /// Examines everything that was written. An empty log is an error, because it would pass every check.
    pub(crate) fn read<T>(&self, examine: impl FnOnce(&[u8]) -> T) -> Result<T, String> {
        let written = lock(&self.written.0);
        if written.is_empty() { Err("no node wrote anything to its log".to_owned()) } else { Ok(examine(&written)) }
    }
}

/// A secret as careless code would write it: as it is, in digits, or as a list of numbers.
pub(crate) fn spellings(secret: &[u8; 32]) -> [Vec<u8>; 4] {
    let list = format!("{secret:?}");
    let list = list.trim_matches(['[', ']']);
    [&secret[..], hex::encode(secret).as_bytes(), hex::encode_upper(secret).as_bytes(), list.as_bytes()]
        .map(<[u8]>::to_vec)
}

/// Whether bytes contain a secret in any of its spellings.
pub(crate) fn spells(bytes: &[u8], secret: &[u8; 32]) -> bool {
    spellings(secret).iter().any(|spelling| memmem::find(bytes, spelling).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_found_however_it_was_written() {
        let secret = [0xab; 32];
        let heard = Heard::begin();
        assert!(heard.has(&secret).is_err());
        tracing::trace!("nothing of interest");
        assert_eq!(heard.has(&secret), Ok(false));
        tracing::trace!(share = ?secret, "a share");
        assert_eq!(heard.has(&secret), Ok(true));
        assert!(spells(format!("share={}", hex::encode(secret)).as_bytes(), &secret));
        assert!(spells(&secret, &secret) && !spells(&secret[1..], &secret));
    }
}
