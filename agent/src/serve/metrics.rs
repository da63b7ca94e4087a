//! `--metrics`: the listener, and the survey of the mounts that feeds it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use symbolon_rpc::http::metrics::{self, Page};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::base::metrics::METRICS;
use crate::engines::survey::Survey;
use crate::http::Access;

/// The shortest pause between two surveys.
const PAUSE: Duration = Duration::from_secs(5);
/// A pause is this many times as long as the survey took, which bounds the load on the nodes.
const REST: u32 = 100;
const LONGEST_PAUSE: Duration = Duration::from_secs(120);

pub(super) async fn serve(listener: TcpListener, access: watch::Receiver<Arc<Access>>) {
    if let Ok(address) = listener.local_addr() {
        if !address.ip().is_loopback() {
            tracing::warn!("--metrics has no TLS or authentication: whoever reaches it learns the names of the mounts");
        }
        tracing::info!("listening: --metrics on http://{address}");
    }
    let page = |page| {
        std::future::ready(Ok(match page {
            Page::Metrics => METRICS.exposition(),
            Page::Ready => "ready\n".to_owned(),
        }))
    };
    tokio::join!(metrics::serve(listener, page), survey(access));
}

async fn survey(access: watch::Receiver<Arc<Access>>) {
    let mut survey = Survey::default();
    loop {
        let started = Instant::now();
        let engines = access.borrow().engines.clone();
        if let Some(engines) = engines {
            Box::pin(survey.round(&engines)).await;
        }
        tokio::time::sleep((started.elapsed() * REST).clamp(PAUSE, LONGEST_PAUSE)).await;
    }
}
