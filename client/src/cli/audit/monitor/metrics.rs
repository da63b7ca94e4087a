//! The monitor's own metrics.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use symbolon_client::Error;
use symbolon_protocol::error::ErrorCode;
use symbolon_rpc::http::Exposition;
use symbolon_rpc::http::metrics::{Page, serve};
use tokio::net::TcpListener;

use super::detector::Kind;
use crate::cli::common::out::Done;

#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) anomalies: BTreeMap<Kind, u64>,
    pub(super) records: u64,
    pub(super) is_readable: BTreeMap<String, bool>,
    pub(super) delivered: u64,
    pub(super) dropped: u64,
    /// Whether the history has been read.
    pub(super) is_following: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Metrics(Arc<Mutex<Counts>>);

impl Metrics {
    pub(super) fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Serves `/metrics` and `/readyz` in the background.
    pub(super) async fn listen(&self, address: &str) -> Done {
        let refused = |error| {
            Error::new(ErrorCode::LocalFile, format!("cannot listen on {address}: {error}"))
                .with_hint("give --metrics a free HOST:PORT")
        };
        let listener = TcpListener::bind(address).await.map_err(refused)?;
        let metrics = self.clone();
        tokio::spawn(serve(listener, move |page| std::future::ready(metrics.counts().page(page))));
        Ok(())
    }
}

impl Counts {
    fn page(&self, page: Page) -> Result<String, String> {
        match page {
            Page::Metrics => Ok(self.exposition()),
            _ if self.is_following && self.is_readable.values().any(|is| *is) => Ok("ready\n".to_owned()),
            _ => Err("not following the usage logs\n".to_owned()),
        }
    }

    fn exposition(&self) -> String {
        let mut out = Exposition::default();
        let label = |text: &str| vec![text.to_owned()];
        let anomalies = Kind::ALL.map(|kind| (label(kind.name()), self.anomalies.get(&kind).copied().unwrap_or(0)));
        out.many(("symbolon_anomalies_total", "counter", "Unusual uses of keys."), &["kind"], anomalies);
        out.one("symbolon_monitor_records_total", "counter", "Requests examined.", self.records);
        let nodes = self.is_readable.iter().map(|(node, is)| (label(node), u8::from(*is)));
        out.many(
            ("symbolon_monitor_node_readable", "gauge", "Whether the node's usage log can be read."),
            &["node"],
            nodes,
        );
        let outcomes = [(label("delivered"), self.delivered), (label("dropped"), self.dropped)];
        out.many(
            ("symbolon_monitor_webhook_total", "counter", "Anomalies sent to the webhook."),
            &["outcome"],
            outcomes,
        );
        out.finish()
    }
}
