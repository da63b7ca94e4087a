//! Reads the agent's files again on SIGHUP. Either all of them take effect or none, and no connection is closed.

use std::sync::Arc;

use symbolon_client::Error;
use symbolon_client::connection::Connection;
use symbolon_files::{escape, secret};
use tokio::runtime::Handle;
use tokio::signal::unix::Signal;
use tokio::sync::watch;

use crate::access::{Access, Identities};
use crate::keyless::Proxy;
use crate::{Args, misconfigured};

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
            let reloader = Arc::clone(&reloader);
            // Reading a file may block, and must not hold up any call.
            match tokio::task::spawn_blocking(move || Handle::current().block_on(reloader.reload())).await {
                Ok(Ok(())) => tracing::info!("reloaded"),
                Ok(Err(error)) => {
                    let [message, hint] =
                        [error.message(), error.hint()].map(|text| escape::line(&secret::redact(text)));
                    tracing::error!("not reloaded, so the earlier credentials stay valid: {message} ({hint})");
                }
                Err(error) => tracing::error!("not reloaded: {error}"),
            }
        }
    }

    async fn reload(&self) -> Result<(), Error> {
        let mut identities = Identities::new(&self.args, &self.connection)?;
        let access = Access::load(&self.args, &mut identities).await?;
        if access.tls.is_some() != self.access.borrow().tls.is_some() {
            return Err(misconfigured("[tls] was added or removed", "restart the agent to turn TLS on or off"));
        }
        // The last step that can fail.
        if let Some(proxy) = &self.proxy {
            proxy.reload(identities.own().await?.client()).await?;
        }
        self.access.send_replace(Arc::new(access));
        Ok(())
    }
}
