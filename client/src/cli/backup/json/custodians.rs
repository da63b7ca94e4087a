//! `custodian`.

use serde::Serialize;
use symbolon_protocol::backup::custodian;
use symbolon_protocol::state::custody::CustodyRecord;

use super::texts;
use crate::cli::common::parse::{format_duration, rfc3339};

/// `custodian new` and `custodian show`.
#[derive(Debug, Serialize)]
pub(crate) struct Custodian {
    pub(crate) name: String,
    pub(crate) fingerprint: String,
}

#[derive(Debug, Serialize)]
pub(crate) struct Custody {
    threshold: usize,
    pub(crate) custodians: Vec<Custodian>,
    delay_seconds: u64,
    digest: String,
}

impl Custody {
    pub(super) fn new(custody: &custodian::Custody) -> Self {
        let each = custody
            .numbered()
            .map(|(_, name, print)| Custodian { name: name.to_string(), fingerprint: print.to_string() });
        Self {
            threshold: custody.threshold.get(),
            custodians: each.collect(),
            delay_seconds: custody.delay_ms / 1_000,
            digest: custody.digest().to_string(),
        }
    }

    pub(crate) fn summary(&self) -> String {
        format!("{} of {}", self.threshold, texts(self.custodians.iter().map(|custodian| &custodian.name)).join(", "))
    }
}

/// `custodian list`, `set` and `cancel`.
#[derive(Debug, Serialize)]
pub(crate) struct Custodians {
    pub(crate) current: Option<Custody>,
    pub(crate) next: Option<Custody>,
    next_from: Option<String>,
}

impl Custodians {
    pub(crate) fn new(record: Option<&CustodyRecord>) -> Self {
        let next = record.and_then(|record| record.next.as_ref());
        Self {
            current: record.map(|record| Custody::new(&record.current)),
            next: next.map(|(_, custody)| Custody::new(custody)),
            next_from: next.map(|(from_ms, _)| rfc3339(*from_ms)),
        }
    }

    pub(crate) fn summary(&self) -> String {
        let Some(current) = &self.current else { return "no custodians are set".to_owned() };
        let next = self.next.iter().zip(&self.next_from).map(|(next, from)| {
            format!("; from {from} {}, unless an administrator runs `symbolon custodian cancel`", next.summary())
        });
        let delay = format_duration(current.delay_seconds.saturating_mul(1_000));
        let next: String = next.collect();
        format!(
            "custodians: {}{next}; time to cancel a later `custodian set` or `backup include`: {delay}",
            current.summary()
        )
    }
}
