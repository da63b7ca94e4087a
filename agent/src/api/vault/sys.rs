//! The health pages under `sys/`, which need no token.

use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::select_ok;
use serde_json::{Value, json};
use symbolon_client::now_ms;
use tokio::sync::Mutex;

use super::error::{Result, bad};
use crate::auth::credentials::Credentials;
use crate::base::fields::{Fields, extend};
use crate::http::{self, JSON, Response};

/// The release whose API the agent follows. Clients choose features by it.
const VERSION: &str = "1.19.0+symbolon";
/// How long the cluster's health is cached. The health pages need no token, so they must not cost a request to the
/// cluster each.
const HEALTH_TTL: Duration = Duration::from_secs(1);
/// Identities that are asked, in case one has been removed.
const HEALTH_IDENTITIES: usize = 3;

/// The agent counts as sealed while no node is ready.
#[derive(Default)]
pub(super) struct Health {
    last: Mutex<Option<(Instant, bool)>>,
}

impl Health {
    async fn is_sealed(&self, credentials: &Credentials) -> bool {
        let mut last = self.last.lock().await;
        if let Some((_, sealed)) = last.filter(|(at, _)| at.elapsed() < HEALTH_TTL) {
            return sealed;
        }
        let mut probes = Vec::new();
        for backend in credentials.token_holders().into_iter().take(HEALTH_IDENTITIES) {
            probes.push(async { backend.client().ready_node().await.ok().flatten().ok_or(()) }.boxed());
        }
        let sealed = probes.is_empty() || select_ok(probes).await.is_err();
        *last = Some((Instant::now(), sealed));
        sealed
    }

    pub(super) async fn page(&self, credentials: &Credentials, page: &str, query: &Fields) -> Result<Response> {
        let send = |status, body: Value| Ok(http::respond(status, JSON, body.to_string()));
        let sealed = match page {
            "init" => return send(200, json!({"initialized": true})),
            "leader" => {
                return send(
                    200,
                    json!({
                        "ha_enabled": false, "is_self": false, "leader_address": "", "leader_cluster_address": "",
                        "active_time": "0001-01-01T00:00:00Z", "performance_standby": false,
                        "performance_standby_last_remote_wal": 0,
                    }),
                );
            }
            _ => self.is_sealed(credentials).await,
        };
        let mut body = json!({"initialized": true, "sealed": sealed, "version": VERSION, "cluster_name": "symbolon", "cluster_id": "symbolon"});
        if page == "seal-status" {
            extend(
                &mut body,
                json!({
                    "type": "shamir", "t": 1, "n": 1, "progress": 0, "nonce": "", "build_date": "", "migration": false,
                    "recovery_seal": false, "storage_type": "symbolon",
                }),
            );
            return send(200, body);
        }
        extend(
            &mut body,
            json!({
                "standby": false, "performance_standby": false, "server_time_utc": now_ms() / 1000, "enterprise": false,
                "replication_performance_mode": "disabled", "replication_dr_mode": "disabled",
                "echo_duration_ms": 0, "clock_skew_ms": 0, "replication_primary_canary_age_ms": 0,
            }),
        );
        let (name, default) = if sealed { ("sealedcode", 503) } else { ("activecode", 200) };
        match u16::try_from(query.integer(name)?.unwrap_or(default)) {
            Ok(status @ 200..600) => send(status, body),
            _ => bad(format!("`{name}` is not an HTTP status code")),
        }
    }
}
