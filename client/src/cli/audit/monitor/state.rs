//! The file in which the monitor keeps what it has learned, and how far it has read.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::detector::Detector;
use super::webhook::Queued;
use crate::cli::audit::usage_logs::{Cursors, SavedKind};
use crate::cli::common::out::Done;

const KIND: SavedKind =
    SavedKind { format: "symbolon-monitor-v1", name: "a state file of `symbolon monitor`", flag: "--state" };

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct State {
    format: String,
    cluster_id: String,
    /// Earlier requests are only learned from.
    pub(super) report_from_ms: u64,
    pub(super) cursors: Cursors,
    pub(super) detector: Detector,
    /// The webhook's queue.
    #[serde(default)]
    pub(super) undelivered: Vec<Queued>,
}

impl State {
    /// A new state if there is no such file.
    pub(super) fn load(path: Option<&Path>, cluster_id: String, report_from_ms: u64) -> Done<Self> {
        let saved = path.map(|path| KIND.load(path, &cluster_id)).transpose()?.flatten();
        Ok(saved.unwrap_or_else(|| Self {
            format: KIND.format.to_owned(),
            cluster_id,
            report_from_ms,
            cursors: Cursors::new(),
            detector: Detector::default(),
            undelivered: Vec::new(),
        }))
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }
}
