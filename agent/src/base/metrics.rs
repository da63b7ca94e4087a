//! What the agent counts for `--metrics` (`docs/operating/monitoring.md`). The counters outlive a reload.
//!
//! No label comes from a request, so callers cannot add series.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{LazyLock, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Instant;

use rustls::pki_types::CertificateDer;
use symbolon_client::{Error, Name, now_ms};
use symbolon_protocol::error::{ErrorCode, Fault};
use symbolon_rpc::http::{Exposition, Histogram, LATENCY_MICROS};
use x509_cert::Certificate;
use x509_cert::der::Decode as _;

pub(crate) static METRICS: LazyLock<Metrics> = LazyLock::new(Metrics::new);

/// A listener.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Service {
    Vault,
    Aws,
    Gcp,
    Console,
    Kubernetes,
    Ssh,
    Pkcs11,
    Tls,
}

impl Service {
    const NAMES: [&str; 8] = ["vault", "aws", "gcp", "console", "kubernetes", "ssh", "pkcs11", "tls"];

    /// The name of its flag.
    pub(crate) fn name(self) -> &'static str {
        Self::NAMES.get(self as usize).copied().unwrap_or_default()
    }
}

/// How a call or a login ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Ok,
    /// The caller is at fault.
    Refused,
    /// The agent, the cluster or another server is at fault.
    Failed,
}

impl Outcome {
    const NAMES: [&str; 3] = ["ok", "refused", "failed"];

    pub(crate) fn name(self) -> &'static str {
        Self::NAMES.get(self as usize).copied().unwrap_or_default()
    }

    pub(crate) fn of<T>(result: &Result<T, Error>) -> Self {
        match result.as_ref().map_err(Error::code) {
            Ok(_) => Self::Ok,
            Err(code) if code.row().fault == Fault::Caller && code != ErrorCode::LocalFile => Self::Refused,
            Err(_) => Self::Failed,
        }
    }

    pub(crate) const fn of_status(status: u16) -> Self {
        match status {
            ..400 => Self::Ok,
            // 501 answers a call that is not served.
            400..=499 | 501 => Self::Refused,
            _ => Self::Failed,
        }
    }
}

#[derive(Default)]
pub(crate) struct Outcomes([AtomicU64; Outcome::NAMES.len()]);

impl Outcomes {
    pub(crate) fn count(&self, outcome: Outcome) {
        if let Some(counter) = self.0.get(outcome as usize) {
            counter.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn counts(&self) -> impl Iterator<Item = (String, u64)> {
        Outcome::NAMES.iter().zip(&self.0).map(|(name, counter)| ((*name).to_owned(), counter.load(Ordering::Relaxed)))
    }
}

struct Calls {
    outcomes: Outcomes,
    latency: Histogram,
}

/// The validity of a certificate or a revocation list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Validity {
    /// In seconds since 1970.
    pub(crate) expiry_s: u64,
    pub(crate) lifetime_s: u64,
}

impl Validity {
    /// The validity of the certificate that expires first.
    pub(crate) fn earliest<'a>(certificates: impl IntoIterator<Item = &'a Certificate>) -> Option<Self> {
        let of = |certificate: &Certificate| {
            let validity = certificate.tbs_certificate().validity();
            let expiry_s = validity.not_after.to_unix_duration().as_secs();
            Self { expiry_s, lifetime_s: expiry_s.saturating_sub(validity.not_before.to_unix_duration().as_secs()) }
        };
        certificates.into_iter().map(of).min_by_key(|validity| validity.expiry_s)
    }

    pub(crate) fn of_chain(chain: &[CertificateDer<'_>]) -> Option<Self> {
        Self::earliest(&Vec::from_iter(chain.iter().filter_map(|encoded| Certificate::from_der(encoded).ok())))
    }
}

/// What was last seen of a mount.
#[derive(Debug, Clone, Default)]
pub(crate) struct MountFigures {
    pub(crate) ca: Option<Validity>,
    pub(crate) crl: Option<Validity>,
    pub(crate) leases: Option<LeaseCounts>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct LeaseCounts {
    pub(crate) all: usize,
    /// Ended a while ago, and their users are not dropped yet.
    pub(crate) overdue: usize,
}

pub(crate) struct Metrics {
    started_ms: u64,
    calls: [OnceLock<Calls>; Service::NAMES.len()],
    pub(crate) logins: Outcomes,
    certificates: Mutex<BTreeMap<&'static str, Validity>>,
    mounts: Mutex<BTreeMap<Name, MountFigures>>,
}

impl Metrics {
    fn new() -> Self {
        Self {
            started_ms: now_ms(),
            calls: Default::default(),
            logins: Outcomes::default(),
            certificates: Mutex::default(),
            mounts: Mutex::default(),
        }
    }

    fn calls(&self, service: Service) -> Option<&Calls> {
        let new = || Calls { outcomes: Outcomes::default(), latency: Histogram::new(LATENCY_MICROS, 1_000_000) };
        Some(self.calls.get(service as usize)?.get_or_init(new))
    }

    /// Starts a listener's series at 0, so that its first failures show as a rate.
    pub(crate) fn register(&self, service: Service) {
        self.calls(service);
    }

    pub(super) fn count_call(&self, service: Service, outcome: Outcome, started: Instant) {
        if let Some(calls) = self.calls(service) {
            calls.outcomes.count(outcome);
            calls.latency.observe(started.elapsed().as_micros().try_into().unwrap_or(u64::MAX));
        }
    }

    /// How many calls all listeners have answered.
    pub(crate) fn finished_calls(&self) -> u64 {
        let counters = self.calls.iter().filter_map(OnceLock::get).flat_map(|calls| &calls.outcomes.0);
        counters.map(|counter| counter.load(Ordering::Relaxed)).sum()
    }

    /// Notes the certificates that a part of the agent uses from now on.
    pub(crate) fn set_certificate(&self, name: &'static str, validity: Option<Validity>) {
        let mut certificates = self.certificates.lock().unwrap_or_else(PoisonError::into_inner);
        certificates.remove(name);
        certificates.extend(validity.map(|validity| (name, validity)));
    }

    pub(crate) fn mounts(&self) -> MutexGuard<'_, BTreeMap<Name, MountFigures>> {
        self.mounts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The text that Prometheus reads.
    pub(crate) fn exposition(&self) -> String {
        let mut out = Exposition::default();
        let build = [(vec![env!("CARGO_PKG_VERSION").to_owned()], 1)];
        out.many(("symbolon_agent_build_info", "gauge", "Release of this agent."), &["version"], build);
        let help = "Process start time in seconds since the Unix epoch.";
        out.one("process_start_time_seconds", "gauge", help, self.started_ms / 1000);
        self.expose_calls(&mut out);
        self.expose_leases(&mut out);
        self.expose_validities(&mut out);
        out.finish()
    }

    fn expose_calls(&self, out: &mut Exposition) {
        let served = || Service::NAMES.iter().zip(&self.calls).filter_map(|(api, calls)| Some((*api, calls.get()?)));
        let outcomes = served().flat_map(|(api, calls)| {
            calls.outcomes.counts().map(move |(outcome, count)| (vec![api.to_owned(), outcome], count))
        });
        let family = ("symbolon_agent_calls_total", "counter", "Calls answered, by API and outcome.");
        out.many(family, &["api", "outcome"], outcomes);
        let latencies = served().map(|(api, calls)| (vec![api.to_owned()], &calls.latency));
        out.histograms(("symbolon_agent_call_seconds", "Call latency, by API."), &["api"], latencies);
        let logins = self.logins.counts().map(|(outcome, count)| (vec![outcome], count));
        out.many(("symbolon_agent_logins_total", "counter", "Logins, by outcome."), &["outcome"], logins);
    }

    fn expose_leases(&self, out: &mut Exposition) {
        let mounts = self.mounts();
        let counts = || mounts.iter().filter_map(|(mount, figures)| Some((vec![mount.to_string()], figures.leases?)));
        let family = ("symbolon_agent_leases", "gauge", "Leases of database users.");
        out.many(family, &["mount"], counts().map(|(labels, leases)| (labels, leases.all)));
        let family = ("symbolon_agent_leases_overdue", "gauge", "Leases that have ended, and whose users remain.");
        out.many(family, &["mount"], counts().map(|(labels, leases)| (labels, leases.overdue)));
    }

    fn expose_validities(&self, out: &mut Exposition) {
        let labels = |kind: &str, name: &str| vec![kind.to_owned(), name.to_owned()];
        let mut all = Vec::new();
        for (name, validity) in self.certificates.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            all.push((labels("certificate", name), *validity));
        }
        for (mount, figures) in self.mounts().iter() {
            all.extend(figures.ca.map(|validity| (labels("ca", mount.as_str()), validity)));
            all.extend(figures.crl.map(|validity| (labels("crl", mount.as_str()), validity)));
        }
        let help = "When a CA, revocation list or certificate expires, in seconds since the Unix epoch.";
        let expiries = all.iter().map(|(labels, validity)| (labels.clone(), validity.expiry_s));
        out.many(("symbolon_agent_expiry_timestamp_seconds", "gauge", help), &["kind", "name"], expiries);
        let help = "The whole lifetime of a CA, revocation list or certificate.";
        let lifetimes = all.into_iter().map(|(labels, validity)| (labels, validity.lifetime_s));
        out.many(("symbolon_agent_lifetime_seconds", "gauge", help), &["kind", "name"], lifetimes);
    }
}
