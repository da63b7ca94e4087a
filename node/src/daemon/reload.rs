//! The settings that a running node takes over on SIGHUP.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use tokio::signal::unix::Signal;
use tokio::task::JoinSet;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Registry, fmt, reload};

use super::Daemon;
use super::raft_logs::RepeatedLines;
use crate::config::{Config, LogFormat};
use crate::webhook::Sender;
use crate::webhook::config::{Webhook, open_all};

const RELOADED: [&str; 3] = ["log_filter", "usage_log_max_mib", "webhook"];

pub(super) struct Reloader {
    path: PathBuf,
    /// The configuration that the node started with.
    started: Config,
    log_filter: reload::Handle<EnvFilter, Registry>,
}

impl Reloader {
    /// Starts the process's log.
    pub(super) fn new(path: PathBuf, config: &Config) -> Result<Self, String> {
        let (filter, log_filter) = reload::Layer::new(log_filter(config)?);
        let logs = tracing_subscriber::registry().with(filter).with(RepeatedLines::default());
        let lines = fmt::layer().with_writer(std::io::stderr);
        let started = match config.log_format {
            LogFormat::Text => logs.with(lines.with_ansi(false)).try_init(),
            LogFormat::Json => logs.with(lines.json()).try_init(),
        };
        started.map_err(|error| error.to_string())?;
        Ok(Self { path, started: config.clone(), log_filter })
    }

    /// The configuration file.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Runs the webhooks, and reloads at each signal. A webhook resumes at its stored position.
    pub(super) async fn run(self, core: Daemon, mut hooks: Vec<Webhook>, mut hangup: Signal) {
        loop {
            let mut senders = JoinSet::from_iter(hooks.into_iter().map(|hook| Sender::new(core.clone(), hook).run()));
            hooks = loop {
                if hangup.recv().await.is_none() {
                    return;
                }
                match self.reload(&core) {
                    Ok(hooks) => break hooks,
                    Err(why) => {
                        tracing::error!(%why, "the configuration was not reloaded; the previous one stays in use")
                    }
                }
            };
            senders.shutdown().await;
        }
    }

    /// Changes nothing unless the whole file is valid.
    fn reload(&self, core: &Daemon) -> Result<Vec<Webhook>, String> {
        let config = Config::load(&self.path).map_err(|error| error.to_string())?;
        let filter = log_filter(&config)?;
        let hooks = open_all(&config.webhook)?;
        self.log_filter.reload(filter).map_err(|error| error.to_string())?;
        core.set_usage_log_limit(config.usage_log_max_mib.saturating_mul(1 << 20));
        config.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
        let pending = needing_restart(&self.started, &config);
        if !pending.is_empty() {
            tracing::warn!(settings = pending.join(", "), "these changed settings need a restart");
        }
        tracing::info!(settings = RELOADED.join(", "), "reloaded the configuration");
        Ok(hooks)
    }
}

fn log_filter(config: &Config) -> Result<EnvFilter, String> {
    // Whoever reloads must see the result, also under a mistyped filter.
    let with_reloads = |_| EnvFilter::try_new(format!("{},{}=info", config.log_filter, module_path!()));
    EnvFilter::try_new(&config.log_filter).and_then(with_reloads).map_err(|error| format!("log_filter: {error}"))
}

fn needing_restart(started: &Config, now: &Config) -> Vec<String> {
    let [started, now] = [started, now].map(|config| toml::Table::try_from(config).unwrap_or_default());
    let names: BTreeSet<&String> = started.keys().chain(now.keys()).collect();
    let is_pending = |name: &&String| !RELOADED.contains(&name.as_str()) && started.get(*name) != now.get(*name);
    names.into_iter().filter(is_pending).cloned().collect()
}
