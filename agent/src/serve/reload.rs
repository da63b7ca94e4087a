//! Reads the agent's files again on SIGHUP. Credentials change all at once or not at all, and no connection is closed.

use std::sync::Arc;

use symbolon_client::Error;
use symbolon_client::connection::Connection;
use symbolon_files::{escape, secret};
use tokio::runtime::Handle;
use tokio::signal::unix::Signal;
use tokio::sync::watch;

use super::access::{self, Identities};
use super::args::Args;
use crate::api::tls::Proxy;
use crate::base::audit;
use crate::base::error::misconfigured;
use crate::http::Access;

pub(crate) struct Reloader {
    pub(crate) args: Args,
    pub(crate) connection: Connection,
    pub(crate) access: watch::Sender<Arc<Access>>,
    pub(crate) proxy: Option<Arc<Proxy>>,
}

impl Reloader {
    pub(crate) async fn run(self, mut hangups: Signal) {
        let reloader = Arc::new(self);
        while hangups.recv().await.is_some() {
            // First, so that a rotation works even if another file is unusable.
            audit::reopen();
            let reloader = Arc::clone(&reloader);
            // Reading a file may block, and must not hold up any call.
            match tokio::task::spawn_blocking(move || Handle::current().block_on(reloader.reload())).await {
                Ok(Ok(())) => tracing::info!("reloaded"),
                Ok(Err(outcome)) => tracing::error!("not reloaded{outcome}"),
                Err(error) => tracing::error!("not reloaded: {error}"),
            }
        }
    }

    /// The certificate of `--tls` comes last and by itself: checking it needs the cluster, and withdrawing a token must not.
    async fn reload(&self) -> Result<(), String> {
        let explain = |what: &str, error: Error| {
            let [message, hint] = [error.message(), error.hint()].map(|text| escape::line(&secret::redact(text)));
            format!("{what}: {message} ({hint})")
        };
        let mut identities =
            self.reload_access().await.map_err(|error| explain(", so the earlier credentials stay valid", error))?;
        let Some(proxy) = &self.proxy else { return Ok(()) };
        let reloaded = async { proxy.reload(identities.own().await?.client()).await };
        reloaded.await.map_err(|error| explain(" in full: --tls keeps its certificate", error))
    }

    async fn reload_access(&self) -> Result<Identities<'_>, Error> {
        let mut identities = Identities::new(&self.args, &self.connection)?;
        let access = access::load(&self.args, &mut identities).await?;
        if access.tls.is_some() != self.access.borrow().tls.is_some() {
            return Err(misconfigured("[tls] was added or removed", "restart the agent to turn TLS on or off"));
        }
        self.access.send_replace(Arc::new(access));
        Ok(identities)
    }
}
