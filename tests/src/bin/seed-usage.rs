//! Appends 30 days of signing requests to the usage logs of three stopped nodes, for `scripts/bench/search.sh`:
//!
//! ```text
//! seed-usage CLUSTER RECORDS KEY-ID...
//! ```
//!
//! The administrator signs each request, and two nodes record it, so that each gets RECORDS more. The index by request id is
//! not written, since a search does not read it.

use std::error::Error;
use std::path::Path;

use symbolon_client::Config;
use symbolon_protocol::date::DAY_MS;
use symbolon_protocol::id::{Digest, Epoch, KeyId, KeyVersion, NodeId};
use symbolon_protocol::request::{RequestBody, SignedRequest};
use symbolon_protocol::usage::{Decision, NO_RECORD, UsageRecord};
use symbolon_protocol::wire::{decode, encode};
use symbolon_tests::tamper::Tampered;
use symbolon_tests::{now_ms, sign_body};

const PERIOD_MS: u64 = 30 * DAY_MS;

struct Log {
    store: Tampered,
    end: (u64, Digest),
    bytes: u64,
}

impl Log {
    fn open(directory: &Path) -> Result<Self, Box<dyn Error>> {
        let store = Tampered::open(directory);
        let rows = store.rows("usage", b"u");
        let last: Option<UsageRecord> = rows.last().map(|(_, encoded)| decode(encoded)).transpose()?;
        let end = last.map_or((0, NO_RECORD), |last| (last.sequence, last.digest()));
        Ok(Self { store, end, bytes: rows.iter().map(|(_, encoded)| encoded.len() as u64).sum() })
    }

    fn append(&mut self, decision: &Decision<'_>) {
        let record = decision.record(self.end);
        let encoded = encode(&record);
        self.store.put("usage", &[&b"u"[..], &record.sequence.to_be_bytes()].concat(), &encoded);
        self.end = (record.sequence, UsageRecord::digest_of(&encoded));
        self.bytes += encoded.len() as u64;
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [cluster, records, keys @ ..] = arguments.as_slice() else {
        return Err("usage: seed-usage CLUSTER RECORDS KEY-ID...".into());
    };
    let keys = keys.iter().map(|id| id.parse()).collect::<Result<Vec<KeyId>, _>>()?;
    let config =
        Config::load(std::env::var("SYMBOLON_GENESIS")?.as_ref(), std::env::var("SYMBOLON_IDENTITY")?.as_ref())?;
    let open = |node| Log::open(&Path::new(cluster).join(format!("node{node}")));
    let mut logs = [open(1)?, open(2)?, open(3)?];
    let requests = records.parse::<u64>()? * 3 / 2;
    let start_ms = now_ms() - PERIOD_MS;
    for (number, key) in (0..requests).zip(keys.iter().cycle()) {
        let now_ms = start_ms + number * PERIOD_MS / requests;
        let body = sign_body(&config.genesis, &config.identity, *key, &number.to_be_bytes());
        let body = RequestBody { not_before_ms: now_ms - 30_000, expires_ms: now_ms + 60_000, ..body };
        let request = &SignedRequest::sign(&body, &config.identity);
        let used = Some((*key, (KeyVersion::FIRST, Epoch::FIRST)));
        for (_, log) in (0..).zip(&mut logs).filter(|(node, _)| *node != number % 3) {
            log.append(&Decision { now_ms, request, coordinator: NodeId::MIN, refused: None, used });
        }
    }
    for log in logs {
        log.store.put("usage", b"t", &log.bytes.to_be_bytes());
    }
    Ok(())
}
