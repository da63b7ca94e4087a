//! `--audit-log`: a line of JSON for each call (`docs/operating/agent-audit.md`).
//!
//! [`record`] gives each call an [`Entry`], which the code that serves the call fills in through [`note`]. No reply leaves before
//! its line is written, and no call begins while a line is outstanding.

mod entry;
mod writer;

use std::path::Path;
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::{fmt, io};

use symbolon_client::{Error, RequestIds};
use symbolon_protocol::error::ErrorCode;

pub(crate) use self::entry::{Entry, Peer};
use self::writer::Writer;
use super::metrics::{Outcome, Service};

static LOG: OnceLock<Writer> = OnceLock::new();

tokio::task_local! {
    static ENTRY: Arc<Mutex<Entry>>;
}

/// Why a call is refused, or its reply withheld.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Unwritable {
    BeforeCall,
    AfterCall,
}

impl fmt::Display for Unwritable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::BeforeCall => "the agent cannot write its audit log, so it serves no call",
            Self::AfterCall => {
                "the agent cannot write its audit log, so it withholds the reply (the call may have taken effect)"
            }
        })
    }
}

impl From<Unwritable> for Error {
    fn from(unwritable: Unwritable) -> Self {
        Self::new(ErrorCode::Unreachable, unwritable.to_string())
    }
}

impl From<Unwritable> for io::Error {
    fn from(unwritable: Unwritable) -> Self {
        Self::other(unwritable.to_string())
    }
}

/// Turns the log on.
pub(crate) fn open(path: &Path) -> Result<(), Error> {
    let writer = Writer::start(path).map_err(|error| Error::file("append the audit log to", path, &error))?;
    LOG.get_or_init(|| writer);
    Ok(())
}

pub(crate) fn is_on() -> bool {
    LOG.get().is_some()
}

/// Opens the file again by its name, after a rotation.
pub(crate) fn reopen() {
    LOG.get().into_iter().for_each(Writer::reopen);
}

/// Succeeds once the lines of all finished calls are written.
pub(crate) async fn check_writable() -> Result<(), Unwritable> {
    match LOG.get() {
        Some(log) if !log.catch_up().await => Err(Unwritable::BeforeCall),
        _ => Ok(()),
    }
}

/// Changes the entry of the running call. Without a log, `change` does not run.
pub(crate) fn note(change: impl FnOnce(&mut Entry)) {
    let _ = ENTRY.try_with(|entry| change(&mut entry.lock().unwrap_or_else(PoisonError::into_inner)));
}

/// Runs a call, which notes its own outcome, and writes its line.
pub(super) async fn record<T>(
    service: Service,
    peer: Peer,
    call: Pin<&mut impl Future<Output = T>>,
) -> Result<T, Unwritable> {
    check_writable().await?;
    let entry = Arc::new(Mutex::new(Entry::new(service, peer)));
    let requests = RequestIds::collecting();
    let mut open = OpenCall { entry: Some(Arc::clone(&entry)), requests: requests.clone() };
    let result = ENTRY.scope(entry, requests.scope(call)).await;
    match LOG.get().zip(open.close()) {
        Some((log, entry)) => log.append(entry).await.map(|()| result),
        None => Ok(result),
    }
}

/// Gives a call its line also if it is dropped halfway, as when its caller hangs up.
struct OpenCall {
    entry: Option<Arc<Mutex<Entry>>>,
    requests: RequestIds,
}

impl OpenCall {
    /// The finished entry. A connection that ended before anything was asked of the cluster has none.
    fn close(&mut self) -> Option<Entry> {
        let mut entry = self.entry.take()?.lock().unwrap_or_else(PoisonError::into_inner).clone();
        entry.request_ids = self.requests.collected().iter().map(ToString::to_string).collect();
        entry.issued.take_if(|_| entry.outcome != Some(Outcome::Ok));
        (entry.outcome.is_some() || !entry.request_ids.is_empty()).then_some(entry)
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        if let Some((log, entry)) = LOG.get().zip(self.close()) {
            log.append_later(entry);
        }
    }
}
