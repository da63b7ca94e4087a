//! Wires flags and configuration to the listeners. An unreachable cluster stops none of them: it may start later.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use symbolon_client::connection::Connection;
use symbolon_client::{Error, Name};
use symbolon_files::escape;
use tokio::sync::watch;

use crate::access::{Access, Identities};
use crate::http::Listener;
use crate::reload::Reloader;
use crate::socket::{self, Socket};
use crate::{Args, aws, console, gcp, keyless, kubernetes, misconfigured, ssh, vault};

type Listeners = Vec<LocalBoxFuture<'static, ()>>;

/// Binds every listener, or none. Each serves once its future is polled.
pub(crate) async fn bind(args: Args, connection: Connection) -> Result<(Listeners, Reloader), Error> {
    let mut identities = Identities::new(&args, &connection)?;
    let access = watch::Sender::new(Arc::new(Access::load(&args, &mut identities).await?));
    let (mut listeners, mut proxy) = (bind_http(&args, &access).await?, None);
    if let Some(path) = &args.kubernetes {
        let key = only_key(&args, "--kubernetes")?;
        let plugin = kubernetes::Plugin::new(identities.own().await?, key.clone());
        listeners.push(plugin.serve(socket(path)?).boxed_local());
    } else if let (Some(address), Some(upstream), Some(certificate)) = (&args.tls, &args.upstream, &args.cert) {
        let (key, address) = (only_key(&args, "--tls")?, socket::resolve("tls", address).await?);
        if socket::resolve("upstream", upstream).await.is_ok_and(|upstream| upstream == address) {
            return Err(misconfigured("--upstream is the address of --tls", "give the address of the application"));
        }
        let leaf = (!args.leaf.is_empty()).then(|| (args.leaf.clone(), Duration::from_secs(args.leaf_seconds)));
        let source = keyless::Source { key: key.clone(), certificate: certificate.clone(), leaf };
        let new = proxy.insert(keyless::Proxy::new(identities.own().await?.client(), source, upstream).await?);
        listeners.push(Arc::clone(new).serve(socket::listen(address).await?).boxed_local());
    } else if let Some(path) = &args.ssh {
        let own = identities.own().await?;
        let client = own.client().with_deadline(own.client().deadline());
        let (keys, socket) = (Arc::new(ssh::Keys::new(client, args.keys.clone())), socket(path)?);
        let serve = async move {
            tracing::info!("listening: export SSH_AUTH_SOCK={}", escape::line(&escape::shell(socket.path())));
            tokio::join!(keys.announce(), socket.serve(|stream| ssh::session(stream, Arc::clone(&keys))));
        };
        listeners.push(serve.boxed_local());
    } else if !args.keys.is_empty() {
        return Err(misconfigured(
            "--key applies to --ssh, --kubernetes and --tls only",
            "limit other listeners by the identity's roles",
        ));
    }
    Ok((listeners, Reloader { args, connection, access, proxy }))
}

async fn bind_http(args: &Args, access: &watch::Sender<Arc<Access>>) -> Result<Listeners, Error> {
    let (initial, mut listeners) = (Arc::clone(&access.borrow()), Vec::new());
    let bind = |name, address| Listener::bind(name, address, access.subscribe());
    if let Some(address) = &args.vault {
        initial.credentials.require_token("--vault")?;
        listeners.push(bind("vault", address).await?.serve(vault::Api::default()).boxed_local());
    }
    if let Some(address) = &args.aws {
        initial.credentials.require_access_key()?;
        listeners.push(bind("aws", address).await?.serve(aws::Api).boxed_local());
    }
    if let Some(address) = &args.gcp {
        initial.credentials.require_token("--gcp")?;
        listeners.push(bind("gcp", address).await?.serve(gcp::Api::new()?).boxed_local());
    }
    if let Some(address) = &args.console {
        initial.credentials.require_token("--console")?;
        listeners.push(bind("console", address).await?.serve(console::Api).boxed_local());
    }
    Ok(listeners)
}

fn only_key<'a>(args: &'a Args, flag: &str) -> Result<&'a Name, Error> {
    let [key] = args.keys.as_slice() else {
        return Err(misconfigured(format!("{flag} takes one key"), "give one --key"));
    };
    Ok(key)
}

fn socket(path: &Path) -> Result<Socket, Error> {
    Socket::bind(path).map_err(|error| Error::file("listen on", path, &error))
}
