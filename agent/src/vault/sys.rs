//! The calls under `sys/` and `auth/token/` that clients make by themselves.

use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::select_ok;
use serde_json::{Value, json};
use symbolon_client::now_ms;
use symbolon_protocol::date::rfc3339_ms;
use tokio::sync::Mutex;

use super::route::{Engine, is_kv_word};
use super::{Call, Error, JSON, Reply, Result, Verb, bad, data, no_content, tools};
use crate::credentials::Credentials;
use crate::fields::{Fields, extend};
use crate::http::{self, Response};

/// The release whose API the agent follows. Clients choose features by it.
const VERSION: &str = "1.19.0+symbolon";
/// These pages need no token, so they must not cost a request to the cluster each.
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
            _ => bad(format!("`{name}` is no status code")),
        }
    }
}

fn mount(kind: &str) -> Value {
    let options = (kind == "kv").then(|| json!({"version": "2"}));
    json!({
        "type": kind, "options": options, "description": "", "accessor": kind, "local": false, "seal_wrap": false,
        "external_entropy_access": false, "config": {"default_lease_ttl": 0, "max_lease_ttl": 0, "force_no_cache": false},
    })
}

/// Records nothing, and only checks that the mount can work.
fn enable(fields: &Fields, first: &str, rest: &[&str]) -> Result<Reply> {
    let engine = match (fields.text("type")?, fields.object("options")?.integer("version")?) {
        (Some("transit"), _) => Engine::Transit,
        (Some("kv-v2"), _) | (Some("kv"), Some(2)) => Engine::Kv,
        _ => return bad("only Transit and KV version 2 are supported, and they are present at every path"),
    };
    if Engine::reserved(first).is_some_and(|reserved| reserved != engine) {
        return bad(format!(
            "path is already in use at {first}/: `secret/` is KV only, and `transit/` is Transit only"
        ));
    }
    let Some(word) = rest.iter().copied().find(is_kv_word) else { return no_content() };
    let problem =
        format!("`{word}` names a KV endpoint, so calls take the mount to end before it: choose another path");
    // Reading and writing work in such a mount, under the names of secrets in the shorter one.
    if (engine, word) == (Engine::Kv, "data") {
        return Ok(Reply { warnings: vec![problem], ..Reply::new(Value::Null) });
    }
    bad(problem)
}

pub(super) fn system(call: &Call<'_>, path: &[&str]) -> Result<Reply> {
    match (call.verb, path) {
        (Verb::Read, ["mounts"]) => data(json!({"transit/": mount("transit"), "secret/": mount("kv")})),
        // How `vault kv` finds the engine's version.
        (Verb::Read, ["internal", "ui", "mounts", first, ..]) => {
            let mut found = mount(if Engine::reserved(first) == Some(Engine::Transit) { "transit" } else { "kv" });
            extend(&mut found, json!({"path": format!("{first}/")}));
            data(found)
        }
        (Verb::Write, ["mounts", first, rest @ ..]) => enable(&call.fields, first, rest),
        (Verb::Delete, ["mounts", _, ..]) => bad("a mount is only a prefix of names: delete its keys or secrets"),
        (Verb::Write, ["tools", "random", rest @ ..]) => tools::random(call, rest),
        (Verb::Write, ["tools", "hash", rest @ ..]) => tools::hash(call, rest),
        _ => Err(Error::new(404, "unsupported path: the cluster is administered with `symbolon`")),
    }
}

/// A token lasts as long as it is in the agent's files.
pub(super) fn token(call: &Call<'_>, action: &str, token: &str) -> Result<Reply> {
    let identity = call.backend.client().identity().to_string();
    let mut shown = json!({"accessor": "", "policies": ["default"], "entity_id": identity, "orphan": true, "renewable": false, "num_uses": 0});
    match (call.verb, action) {
        (Verb::Read | Verb::Write, "lookup-self") => {
            extend(
                &mut shown,
                json!({
                    "id": token, "display_name": "token", "path": "auth/token/create", "type": "service", "meta": null, "ttl": 0,
                    "creation_time": 0, "creation_ttl": 0, "explicit_max_ttl": 0, "expire_time": null, "issue_time": rfc3339_ms(0),
                }),
            );
            data(shown)
        }
        (Verb::Write, "renew-self") => {
            extend(
                &mut shown,
                json!({
                    "client_token": token, "token_policies": ["default"], "metadata": null, "lease_duration": 0, "token_type": "service",
                }),
            );
            Ok(Reply { auth: shown, ..Reply::new(Value::Null) })
        }
        _ => bad("tokens are created and revoked in the agent's token files"),
    }
}
