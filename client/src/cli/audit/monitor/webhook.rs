//! Sends anomalies to a webhook in the background, signed as Standard Webhooks.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use symbolon_client::{Error, now_ms};
use symbolon_files::secret::SecretFile;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::events::webhook::{Message, SIGNATURE, Secret};
use symbolon_rpc::http::post::{Receiver, ReceiverError};
use symbolon_rpc::http::webhook::{self, Failure};
use tokio::sync::watch;
use tokio::time::sleep;
use zeroize::Zeroizing;

use super::metrics::Metrics;
use crate::cli::audit::events;
use crate::cli::common::files;
use crate::cli::common::out::{Done, Out, fail};

const QUEUE: usize = 1_000;
/// The pause before each attempt.
const PAUSES_S: [u64; 5] = [0, 1, 5, 15, 60];

#[derive(Debug, clap::Args)]
#[group(id = "webhook")]
pub(super) struct Args {
    /// POST each anomaly to the URL in this file: https, or http on loopback
    #[arg(long, value_name = "FILE")]
    webhook_url_file: Option<SecretFile>,
    /// Sign webhook requests with the secrets in this file, one `whsec_...` per line
    #[arg(long, value_name = "FILE", requires = "webhook_url_file")]
    webhook_secret_file: Option<SecretFile>,
    /// Trust the CA certificates in this file instead of the system's
    #[arg(long, value_name = "FILE", requires = "webhook_url_file")]
    webhook_ca_file: Option<PathBuf>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Queued {
    pub(super) id: String,
    pub(super) body: String,
}

pub(super) struct Webhook {
    /// An anomaly stays at the front until it is delivered or dropped.
    queue: watch::Sender<VecDeque<Queued>>,
    metrics: Metrics,
}

impl Args {
    pub(super) fn files(&self) -> impl Iterator<Item = &Path> {
        let secrets = self.webhook_url_file.iter().chain(&self.webhook_secret_file);
        secrets.map(SecretFile::expose).chain(self.webhook_ca_file.as_deref())
    }

    pub(super) fn start(&self, out: &Arc<Out>, metrics: &Metrics, undelivered: &[Queued]) -> Done<Option<Webhook>> {
        let Some(file) = &self.webhook_url_file else { return Ok(None) };
        let url = Zeroizing::new(files::read_lines(file.existing()?, ErrorCode::LocalFile)?);
        let receiver = Receiver::parse(url.trim(), self.webhook_ca_file.as_deref(), false).map_err(|error| {
            let why = match error {
                ReceiverError::Unencrypted => "http is for loopback only".to_owned(),
                other => other.to_string(),
            };
            Error::new(ErrorCode::InvalidArgument, format!("the webhook of {file}: {why}"))
                .with_hint("the file holds one https URL")
        })?;
        let secrets = self.webhook_secret_file.as_ref().map(events::read_secrets).transpose()?;
        if secrets.as_ref().is_some_and(Vec::is_empty) {
            return fail(ErrorCode::LocalFile, "the file of --webhook-secret-file has no secret");
        }
        let queue = watch::Sender::new(VecDeque::from(undelivered.to_vec()));
        let shared = queue.clone();
        let out = Arc::clone(out);
        let counted = metrics.clone();
        tokio::spawn(async move {
            let mut changes = shared.subscribe();
            while let Ok(Some(Queued { id, body })) =
                changes.wait_for(|queue| !queue.is_empty()).await.map(|queue| queue.front().cloned())
            {
                match deliver(&receiver, secrets.as_deref(), &id, &body).await {
                    Ok(()) => counted.counts().delivered += 1,
                    Err(why) => {
                        counted.counts().dropped += 1;
                        out.warn_now(&format!("anomaly {id} was not delivered: {why}"));
                    }
                }
                shared.send_modify(|queue| _ = queue.pop_front());
            }
        });
        Ok(Some(Webhook { queue, metrics: metrics.clone() }))
    }
}

impl Webhook {
    /// A slow receiver must not hold up detection, so a full queue drops the anomaly. Returns whether it was queued.
    pub(super) fn send(&self, anomaly: Queued) -> bool {
        if self.queue.borrow().len() >= QUEUE {
            self.metrics.counts().dropped += 1;
            return false;
        }
        self.queue.send_modify(|queue| queue.push_back(anomaly));
        true
    }

    pub(super) fn undelivered(&self) -> Vec<Queued> {
        self.queue.borrow().iter().cloned().collect()
    }

    /// Waits for the queue to empty.
    pub(super) async fn drain(&self) {
        let _ = self.queue.subscribe().wait_for(VecDeque::is_empty).await;
    }
}

async fn deliver(receiver: &Receiver, secrets: Option<&[Secret]>, id: &str, body: &str) -> Result<(), String> {
    let mut failure = String::new();
    for pause in PAUSES_S {
        sleep(Duration::from_secs(pause)).await;
        let message = Message { id, time_s: now_ms() / 1000, body: body.as_bytes() };
        let signature = secrets.map(|secrets| (SIGNATURE, message.signatures(secrets).join(" ")));
        failure = match webhook::attempt(receiver, id, message.time_s, body, Vec::from_iter(signature)).await {
            Ok(reply) if (200..300).contains(&reply.status) => return Ok(()),
            Ok(reply) => format!("the receiver answered with status {}", reply.status),
            Err(Failure::Transport(why)) => why,
            Err(Failure::TimedOut) => "the receiver did not answer in time".to_owned(),
        };
    }
    Err(failure)
}
