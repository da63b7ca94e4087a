//! The Prometheus exposition of the counters and vitals.

use std::sync::atomic::Ordering;

use symbolon_rpc::http::Exposition;

use super::backup::BackupHealth;
use super::vitals::Vitals;
use crate::core::conditions::Condition;
use crate::core::disk::DiskHealth;
use crate::metrics::{ATTEMPT_ENDS, Counters, code_name};

/// The values of [`Vitals::role`].
const ROLES: [&str; 6] = ["leader", "follower", "candidate", "learner", "waiting", "stopped"];

pub(crate) fn text(counters: &Counters, vitals: &Vitals, key_series: usize) -> String {
    let mut out = Exposition::default();
    process(&mut out, counters);
    signing(&mut out, counters, vitals);
    conditions(&mut out, vitals);
    raft(&mut out, vitals);
    peers(&mut out, counters, vitals);
    keys(&mut out, vitals, key_series);
    operations(&mut out, counters, vitals);
    backup(&mut out, &vitals.keys.backup);
    scrubbing(&mut out, &vitals.disk);
    out.finish()
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1000.0
}

fn process(out: &mut Exposition, counters: &Counters) {
    let build = [(vec![env!("CARGO_PKG_VERSION").to_owned()], 1)];
    out.many(("symbolon_build_info", "gauge", "Release of this node."), &["version"], build);
    let help = "Process start time in seconds since the Unix epoch.";
    out.one("process_start_time_seconds", "gauge", help, seconds(counters.started_ms));
    let requests = counters.requests.all();
    let ended = || {
        let labels = |call: &str, code| vec![call.to_owned(), code_name(code).to_owned()];
        requests.iter().map(move |((call, code), times)| (labels(call, *code), &**times))
    };
    let family = ("symbolon_requests_total", "counter", "Client requests answered, by call and outcome.");
    out.many(family, &["call", "code"], ended().map(|(labels, times)| (labels, times.count())));
    out.histograms(("symbolon_request_seconds", "Request latency, by call and outcome."), &["call", "code"], ended());
    let help = "Client requests rejected because too many were in flight.";
    out.one("symbolon_requests_turned_away_total", "counter", help, counters.turned_away.load(Ordering::Relaxed));
    out.one("symbolon_requests_in_flight", "gauge", "Client requests in flight.", counters.requests_open.get());
    let help = "Outgoing peer calls in flight on the work lane.";
    out.one("symbolon_work_calls_in_flight", "gauge", help, counters.calls_open.get());
    let help = "Incoming peer calls in flight on the work lane.";
    out.one("symbolon_work_answers_in_flight", "gauge", help, counters.answers_open.get());
    let help = "Webhook events delivered or dropped, and failed delivery attempts.";
    let events = counters.webhooks.counts([]).into_iter();
    let events = events.map(|((name, outcome), count)| (vec![name, outcome.to_owned()], count));
    out.many(("symbolon_webhook_events_total", "counter", help), &["webhook", "outcome"], events);
}

fn signing(out: &mut Exposition, counters: &Counters, vitals: &Vitals) {
    let help = "Holder sets tried per successful signature coordinated by this node.";
    out.histograms(("symbolon_sign_sessions", help), &[], [(Vec::new(), &counters.sign_sessions)]);
    let counts = counters.shares.counts([None]).into_iter();
    let family = ("symbolon_share_answers_total", "counter", "Requests for this node's shares, by outcome.");
    out.many(family, &["code"], counts.map(|(code, count)| (vec![code_name(code).to_owned()], count)));
    out.one("symbolon_usage_log_bytes", "gauge", "Size of the usage log.", vitals.capacity.usage_log_bytes);
    let help = "Usage log size at which this node stops using its shares.";
    out.one("symbolon_usage_log_max_bytes", "gauge", help, vitals.capacity.usage_log_max_bytes);
    out.one("symbolon_disk_free_bytes", "gauge", "Free space in the data directory.", vitals.capacity.disk_free_bytes);
    if let Some(age_ms) = vitals.lease.age_ms {
        let help = "Time since a majority of the voters confirmed the state of this node.";
        out.one("symbolon_lease_age_seconds", "gauge", help, seconds(age_ms));
    }
    if vitals.lease.staleness_ms.is_some() {
        let help = "Whether this node's lease is fresh enough for every key it holds a share of.";
        out.one("symbolon_lease_fresh", "gauge", help, u8::from(vitals.lease.not_fresh.is_none()));
    }
}

fn conditions(out: &mut Exposition, vitals: &Vitals) {
    let problems = Vec::from_iter(vitals.problems().into_iter().filter(|problem| !problem.is_relayed));
    let causes = Vec::from_iter(problems.iter().filter(|problem| problem.is_cause()));
    out.one("symbolon_ready", "gauge", "Whether this node can serve requests.", u8::from(causes.is_empty()));
    let causes = causes.iter().map(|cause| (vec![cause.condition.spec().code.to_owned()], 1));
    let family = ("symbolon_not_ready", "gauge", "The current causes for which this node is not ready.");
    out.many(family, &["cause"], causes);
    let all = Condition::ALL.iter().map(|condition| {
        let spec = condition.spec();
        let holds = problems.iter().any(|problem| problem.condition == *condition);
        (vec![spec.code.to_owned(), spec.impact.to_string()], u8::from(holds))
    });
    out.many(("symbolon_condition", "gauge", "Whether a health condition holds."), &["condition", "impact"], all);
}

fn raft(out: &mut Exposition, vitals: &Vitals) {
    out.one("symbolon_applied_index", "gauge", "Index of the last applied entry.", vitals.applied);
    if let Some(behind) = vitals.behind {
        let help = "Entries applied by the leader but not yet by this node.";
        out.one("symbolon_applied_lag_entries", "gauge", help, behind);
    }
    let roles = ROLES.map(|role| (vec![role.to_owned()], u8::from(vitals.role == role)));
    out.many(("symbolon_raft_role", "gauge", "Raft role of this node: 1 for the current role."), &["role"], roles);
    out.one("symbolon_raft_term", "gauge", "Current Raft term.", vitals.term);
    let help = "Whether this node knows of a leader with a quorum.";
    out.one("symbolon_raft_leader_known", "gauge", help, u8::from(vitals.leader.is_some()));
    let help = "Version of the replicated state machine's rules.";
    out.one("symbolon_state_version", "gauge", help, vitals.state_version);
    let help = "State time in seconds since the Unix epoch.";
    out.one("symbolon_state_time_seconds", "gauge", help, seconds(vitals.state_ms));
}

fn peers(out: &mut Exposition, counters: &Counters, vitals: &Vitals) {
    let named = |name: &str| vec![name.to_owned()];
    let reachable = vitals.peers.iter().map(|peer| (named(&peer.name), u8::from(peer.reachable)));
    let family = ("symbolon_peer_reachable", "gauge", "Whether the peer is reachable from this node.");
    out.many(family, &["node"], reachable);
    let reachable = vitals.peers.iter().filter(|peer| peer.reachable);
    let ahead = reachable.filter_map(|peer| Some((named(&peer.name), peer.ahead_ms? as f64 / 1000.0)));
    let family = ("symbolon_peer_clock_ahead_seconds", "gauge", "Lower bound on how far the peer's clock is ahead.");
    out.many(family, &["node"], ahead);
    let measured = vitals.peers.iter().filter(|peer| peer.reachable);
    let measured = measured.filter_map(|peer| Some((named(&peer.name), seconds(peer.round_trip_ms?))));
    out.many(("symbolon_peer_round_trip_seconds", "gauge", "Recent round-trip time to the peer."), &["node"], measured);
    let blamed = counters.blame.counts(vitals.peers.iter().map(|peer| peer.id)).into_iter().map(|(node, count)| {
        let peer = vitals.peers.iter().find(|peer| peer.id == node);
        (vec![peer.map_or_else(|| node.to_string(), |peer| peer.name.clone())], count)
    });
    let family = ("symbolon_blame_total", "counter", "Protocol violations attributed to a member.");
    out.many(family, &["node"], blamed);
}

fn keys(out: &mut Exposition, vitals: &Vitals, key_series: usize) {
    let count = |wanted: &dyn Fn(i64) -> bool| vitals.keys.margins.iter().filter(|key| wanted(key.margin)).count();
    out.one("symbolon_keys", "gauge", "Keys in use (active, suspended or protecting data).", vitals.keys.margins.len());
    let help = "Keys in use with fewer usable holders than their threshold.";
    out.one("symbolon_keys_below_threshold", "gauge", help, count(&|margin| margin < 0));
    let help = "Keys in use with exactly as many usable holders as their threshold.";
    out.one("symbolon_keys_at_threshold", "gauge", help, count(&|margin| margin == 0));
    let help = "Keys whose active version expires within the key's warning period.";
    out.one("symbolon_keys_expiring", "gauge", help, vitals.keys.expiring);
    let shown = vitals.keys.margins.iter().take(key_series).map(|key| (vec![key.key.to_string()], key.margin));
    let help = "Holders that a key's worst version can lose and still be used. Only the lowest margins are exported, up to key_series.";
    out.many(("symbolon_key_margin", "gauge", help), &["key"], shown);
    let shown = vitals.keys.write_margins.iter().take(key_series).map(|(key, margin)| (vec![key.to_string()], *margin));
    let help = "Holders that a key with seats can lose and still encrypt. Only the lowest margins are exported, up to key_series.";
    out.many(("symbolon_key_write_margin", "gauge", help), &["key"], shown);
}

fn backup(out: &mut Exposition, health: &BackupHealth) {
    let help = "Key versions that need a backup and are neither written nor in a good backup file.";
    out.one("symbolon_backup_missing_versions", "gauge", help, health.versions);
    let help = "Changes to secrets, keys and rules that no backup holds, up to 1,000.";
    out.one("symbolon_backup_missing_changes", "gauge", help, health.changes);
    out.one("symbolon_backup_staged_versions", "gauge", "Key versions that wait for their backup.", health.staged);
}

fn scrubbing(out: &mut Exposition, disk: &DiskHealth) {
    out.one(
        "symbolon_scrub_repairs_total",
        "counter",
        "Scrubs that wrote damaged data again from memory.",
        disk.repairs,
    );
    if let Some(last) = disk.last {
        let help = "When the last scrub of the store and the key slots finished.";
        out.one("symbolon_scrub_last_timestamp_seconds", "gauge", help, seconds(last.finished_ms));
        out.one("symbolon_scrub_duration_seconds", "gauge", "How long the last scrub took.", last.took.as_secs_f64());
    }
}

fn operations(out: &mut Exposition, counters: &Counters, vitals: &Vitals) {
    out.one("symbolon_share_operations_running", "gauge", "Share operations in progress.", vitals.operations);
    let ends = counters.attempts.counts(ATTEMPT_ENDS).into_iter();
    let help = "Finished share operation attempts, by outcome: new shares, a retry, or failure.";
    let family = ("symbolon_share_attempts_ended_total", "counter", help);
    out.many(family, &["end"], ends.map(|(end, count)| (vec![end.to_owned()], count)));
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::time::Duration;

    use symbolon_protocol::error::{ErrorCode, Refusal};

    use super::*;
    use crate::core::health::vitals::tests::{healthy, margin};

    /// Parses the exposition strictly, and returns the value of each series.
    fn parse(text: &str) -> BTreeMap<String, f64> {
        let mut series = BTreeMap::new();
        let mut families = BTreeSet::new();
        let mut family = String::new();
        let mut kind = String::new();
        assert!(text.ends_with('\n'));
        for line in text.lines() {
            if let Some(rest) = line.strip_prefix("# HELP ") {
                family = rest.split_once(' ').unwrap().0.to_owned();
                assert!(families.insert(family.clone()), "{family} begins twice");
                kind.clear();
            } else if let Some(rest) = line.strip_prefix("# TYPE ") {
                let (name, of) = rest.split_once(' ').unwrap();
                assert_eq!(name, family);
                kind = of.to_owned();
            } else {
                let (name, value) = line.rsplit_once(' ').unwrap();
                let base = name.split('{').next().unwrap();
                let suffix = base.strip_prefix(family.as_str()).unwrap_or("in another family");
                let fits = suffix.is_empty() != (kind == "histogram");
                assert!(fits && ["", "_bucket", "_sum", "_count"].contains(&suffix), "{line} in {kind} {family}");
                assert!(kind != "counter" || family.ends_with("_total"), "{family}");
                assert!(series.insert(name.to_owned(), value.parse().unwrap()).is_none(), "{name} is there twice");
            }
        }
        series
    }

    #[test]
    fn exposition_is_well_formed_and_shows_the_counts() {
        let counters = Counters::new(1_500);
        counters.request::<()>("sign", &Ok(()), Duration::from_millis(20));
        counters.request::<()>("sign", &Err(Refusal::new(ErrorCode::NoQuorum, "x")), Duration::from_secs(4));
        counters.share::<()>(&Err(Refusal::new(ErrorCode::PermissionDenied, "x")));
        counters.signed(2);
        let vitals = healthy();
        counters.blame.count(vitals.peers.first().unwrap().id);
        let series = parse(&text(&counters, &vitals, 100));
        for (name, value) in [
            ("process_start_time_seconds", 1.5),
            ("symbolon_requests_total{call=\"sign\",code=\"ok\"}", 1.0),
            ("symbolon_requests_total{call=\"sign\",code=\"no_quorum\"}", 1.0),
            ("symbolon_request_seconds_bucket{call=\"sign\",code=\"ok\",le=\"0.01\"}", 0.0),
            ("symbolon_request_seconds_bucket{call=\"sign\",code=\"ok\",le=\"0.025\"}", 1.0),
            ("symbolon_request_seconds_sum{call=\"sign\",code=\"no_quorum\"}", 4.0),
            ("symbolon_sign_sessions_sum", 2.0),
            ("symbolon_share_answers_total{code=\"ok\"}", 0.0),
            ("symbolon_share_answers_total{code=\"permission_denied\"}", 1.0),
            ("symbolon_blame_total{node=\"node2\"}", 1.0),
            ("symbolon_blame_total{node=\"node3\"}", 0.0),
            ("symbolon_raft_role{role=\"follower\"}", 1.0),
            ("symbolon_raft_role{role=\"leader\"}", 0.0),
            ("symbolon_lease_age_seconds", 0.25),
            ("symbolon_lease_fresh", 1.0),
            ("symbolon_share_attempts_ended_total{end=\"failed\"}", 0.0),
            ("symbolon_key_margin{key=\"release\"}", 1.0),
        ] {
            assert_eq!(series.get(name), Some(&value), "{name} in {series:#?}");
        }
    }

    #[test]
    fn smallest_margins_get_a_series_and_all_keys_are_counted() {
        let mut vitals = healthy();
        let mut margins: Vec<_> = (0..500).map(|at| margin(&format!("key{at}"), 2)).collect();
        margins.extend([margin("zero", 0), margin("below", -2)]);
        margins.sort_unstable();
        vitals.keys.margins = margins;
        let shown = |bound| parse(&text(&Counters::new(0), &vitals, bound));
        let per_key = |series: &BTreeMap<String, f64>| {
            series.keys().filter(|name| name.starts_with("symbolon_key_margin{")).count()
        };
        let few = shown(3);
        assert_eq!(per_key(&few), 3);
        assert_eq!(few.get("symbolon_key_margin{key=\"below\"}"), Some(&-2.0));
        assert_eq!(few.get("symbolon_key_margin{key=\"zero\"}"), Some(&0.0));
        assert_eq!(few.get("symbolon_keys"), Some(&502.0));
        assert_eq!(few.get("symbolon_keys_below_threshold"), Some(&1.0));
        assert_eq!(few.get("symbolon_keys_at_threshold"), Some(&1.0));
        assert_eq!(per_key(&shown(0)), 0);
        assert_eq!(per_key(&shown(1_000)), 502);
        assert_eq!(few.len() + 499, shown(1_000).len(), "only series of keys depend on the bound");
    }

    #[test]
    fn work_in_flight_counts_until_it_ends() {
        let counters = Counters::new(0);
        let mut vitals = healthy();
        vitals.behind = Some(7);
        let shown = || {
            let series = parse(&text(&counters, &vitals, 100));
            let names = ["requests", "work_calls", "work_answers"].map(|what| format!("symbolon_{what}_in_flight"));
            names.map(|name| series.get(&name).copied())
        };
        let _requests = [counters.requests_open.enter(), counters.requests_open.enter()];
        let calls = [(); 3].map(|()| counters.calls_open.enter());
        let answer = counters.answers_open.enter();
        assert_eq!(shown(), [Some(2.0), Some(3.0), Some(1.0)]);
        drop((calls, answer));
        assert_eq!(shown(), [Some(2.0), Some(0.0), Some(0.0)]);
        let series = parse(&text(&counters, &vitals, 100));
        assert_eq!(series.get("symbolon_applied_lag_entries"), Some(&7.0));
    }

    #[test]
    fn unknown_values_are_omitted() {
        let mut vitals = healthy();
        vitals.behind = None;
        vitals.leader = None;
        vitals.lease.age_ms = None;
        vitals.lease.staleness_ms = None;
        let series = parse(&text(&Counters::new(0), &vitals, 100));
        assert!(!series.contains_key("symbolon_applied_lag_entries"));
        assert!(!series.keys().any(|name| name.starts_with("symbolon_lease")));
        assert_eq!(series.get("symbolon_raft_leader_known"), Some(&0.0));
    }
}
