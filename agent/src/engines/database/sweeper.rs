//! Ends leases. Every agent looks for ended ones, and it does no harm if several drop the same user.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use symbolon_client::leases::{LeaseCommand, LeaseId};
use symbolon_client::{Client, Name};
use symbolon_files::escape;
use symbolon_protocol::limits::CREDENTIAL_LEASES_PER_REQUEST;
use tokio::time::sleep;

use crate::engines::error::{Error, ErrorKind, Result, own};
use crate::engines::state::Engines;

/// The shortest pause between two looks at a mount's leases.
const PAUSE: Duration = Duration::from_millis(500);
/// A pause is this many times as long as listing the leases took, which bounds the load on the nodes.
const REST: u32 = 5;
/// The pause before something that failed is tried again.
const RETRY: Duration = Duration::from_secs(5);
/// The pause for a mount whose leases this agent may not manage.
const DENIED_RETRY: Duration = Duration::from_secs(30);
/// The pause between two searches for expired users without a lease.
const STRAYS_PAUSE: Duration = Duration::from_secs(300);

/// More pages than a mount's leases fill, so that no node can hold up a round for ever.
const PAGES: usize = 256;

pub(crate) struct Sweeper {
    engines: Arc<Engines>,
    mount: Name,
    /// When leases whose users could not be dropped are tried again.
    postponed: HashMap<LeaseId, Instant>,
    /// The last problem that was logged.
    problem: String,
}

impl Sweeper {
    pub(crate) fn new(engines: &Arc<Engines>, mount: &Name) -> Self {
        Self { engines: Arc::clone(engines), mount: mount.clone(), postponed: HashMap::new(), problem: String::new() }
    }

    pub(crate) async fn run(mut self) {
        let mut strays_due = Instant::now();
        for round in 0.. {
            // Each round asks another node first, so that no single one can hide a lease.
            let pause = match self.sweep(&self.engines.backend.client().starting_at(round)).await {
                Ok(listing) => PAUSE.max(listing * REST).min(RETRY),
                Err(error) => {
                    self.report("cannot end leases", &error);
                    sleep(if error.kind == ErrorKind::Denied { DENIED_RETRY } else { PAUSE }).await;
                    continue;
                }
            };
            if Instant::now() >= strays_due {
                strays_due = Instant::now() + STRAYS_PAUSE;
                let engines = Arc::clone(&self.engines);
                let mount = self.mount.clone();
                tokio::spawn(async move { engines.drop_expired_strays(&mount).await });
            }
            sleep(pause).await;
        }
    }

    fn report(&mut self, what: &str, error: &Error) {
        if self.problem != error.message {
            tracing::warn!("mount `{}`: {what}: {}", self.mount, escape::line(&error.message));
            self.problem.clone_from(&error.message);
        }
    }

    /// Ends the leases that a node lists as ended. Returns how long it took to list them.
    async fn sweep(&mut self, node: &Client) -> Result<Duration> {
        let mut after = None;
        let mut listing = Duration::ZERO;
        let mut ids = BTreeSet::new();
        let mut is_revoked = true;
        self.postponed.retain(|_, until| Instant::now() < *until);
        for _ in 0..PAGES {
            let started = Instant::now();
            let page = node.list_leases(&self.mount, after, true).await.map_err(own)?;
            listing += started.elapsed();
            for lease in page.leases {
                if !self.postponed.contains_key(&lease.id) {
                    ids.insert(lease.id);
                    is_revoked &= lease.is_revoked;
                }
                if ids.len() == CREDENTIAL_LEASES_PER_REQUEST {
                    self.end(std::mem::take(&mut ids), std::mem::replace(&mut is_revoked, true)).await?;
                }
            }
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        self.end(ids, is_revoked).await.map(|()| listing)
    }

    async fn end(&mut self, ids: BTreeSet<LeaseId>, is_revoked: bool) -> Result<()> {
        if ids.is_empty() {
            return Ok(());
        }
        if !is_revoked {
            let expire = LeaseCommand::Expire(self.mount.clone(), ids.clone());
            self.engines.backend.client().without_proposals().change_leases(expire).await.map_err(own)?;
        }
        let failures = self.engines.close_leases(&self.mount, ids).await?;
        if self.postponed.is_empty() && failures.is_empty() {
            self.problem.clear();
        }
        self.postponed.extend(failures.iter().map(|(lease, _)| (lease.id, Instant::now() + RETRY)));
        if let Some((lease, error)) = failures.first() {
            self.report(&format!("cannot drop the users of {} leases, such as {}", failures.len(), lease.id), error);
        }
        Ok(())
    }
}
