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

use super::access::{self, Identities};
use super::args::Args;
use super::leases::end_leases;
use super::metrics;
use super::reload::Reloader;
use crate::api::{aws, console, gcp, kubernetes, pkcs11, ssh, tls, vault};
use crate::backend::{Backend, SigningKeys};
use crate::base::error::misconfigured;
use crate::base::metrics::{METRICS, Service};
use crate::base::socket::{self, Socket, Users};
use crate::http::{Access, Listener};

type Listeners = Vec<LocalBoxFuture<'static, ()>>;

/// Binds every listener, or none. Each serves once its future is polled.
pub(crate) async fn bind(args: Args, connection: Connection) -> Result<(Listeners, Reloader), Error> {
    let mut identities = Identities::new(&args, &connection)?;
    let access = watch::Sender::new(Arc::new(access::load(&args, &mut identities).await?));
    let mut listeners = bind_http(&args, &access).await?;
    let mut proxy = None;
    if let Some(path) = &args.kubernetes {
        let key = only_key(&args, "--kubernetes")?;
        let plugin = kubernetes::Plugin::new(identities.own().await?, key.clone());
        listeners.push(plugin.serve(socket(path, Users::Owner)?).boxed_local());
    } else if let (Some(address), Some(upstream), Some(certificate)) = (&args.tls, &args.upstream, &args.cert) {
        let key = only_key(&args, "--tls")?;
        let address = socket::resolve("tls", address).await?;
        if socket::resolve("upstream", upstream).await.is_ok_and(|upstream| upstream == address) {
            return Err(misconfigured("--upstream is the address of --tls", "give the address of the application"));
        }
        let leaf = (!args.leaf.is_empty()).then(|| (args.leaf.clone(), Duration::from_secs(args.leaf_seconds)));
        let source = tls::Source { key: key.clone(), certificate: certificate.clone(), leaf };
        let new = proxy.insert(tls::Proxy::new(identities.own().await?.client(), source, upstream).await?);
        listeners.push(Arc::clone(new).serve(socket::listen(address).await?).boxed_local());
    } else if args.ssh.is_some() || args.pkcs11.is_some() {
        listeners.extend(bind_signers(&args, &identities.own().await?)?);
    } else if !args.keys.is_empty() {
        return Err(misconfigured(
            "--key applies to --ssh, --pkcs11, --kubernetes and --tls only",
            "limit other listeners by the identity's roles",
        ));
    }
    if let Some(address) = &args.metrics {
        let listener = socket::listen(socket::resolve("metrics", address).await?).await?;
        listeners.push(metrics::serve(listener, access.subscribe()).boxed_local());
    }
    Ok((listeners, Reloader { args, connection, access, proxy }))
}

fn bind_signers(args: &Args, backend: &Arc<Backend>) -> Result<Listeners, Error> {
    let mut listeners = Vec::new();
    let keys = || SigningKeys::new(backend.client(), args.keys.clone());
    let log = |variable: &str, socket: &Socket| {
        tracing::info!("listening: export {variable}={}", escape::line(&escape::shell(socket.path())));
    };
    if let Some(path) = &args.ssh {
        METRICS.register(Service::Ssh);
        let keys = Arc::new(ssh::Keys(keys()));
        let socket = socket(path, Users::Owner)?;
        let serve = async move {
            log("SSH_AUTH_SOCK", &socket);
            tokio::join!(keys.announce(), socket.serve(|stream| ssh::session(stream, Arc::clone(&keys))));
        };
        listeners.push(serve.boxed_local());
    }
    if let Some(path) = &args.pkcs11 {
        METRICS.register(Service::Pkcs11);
        let users = if args.pkcs11_group { Users::Group } else { Users::Owner };
        let store = args.pkcs11_generate.clone().map(|prefix| pkcs11::Store::new(Arc::clone(backend), prefix));
        let tokens = pkcs11::Tokens::new(keys(), args.cert.clone(), store)?;
        let socket = socket(path, users)?;
        let serve = async move {
            log("SYMBOLON_PKCS11_SOCKET", &socket);
            tokio::join!(tokens.announce(), socket.serve(|stream| Arc::clone(&tokens).answer(stream)));
        };
        listeners.push(serve.boxed_local());
    }
    Ok(listeners)
}

async fn bind_http(args: &Args, access: &watch::Sender<Arc<Access>>) -> Result<Listeners, Error> {
    let initial = Arc::clone(&access.borrow());
    let mut listeners = Vec::new();
    let bind = |service, address| Listener::bind(service, address, access.subscribe());
    if let Some(address) = &args.vault {
        initial.credentials.require_token("--vault")?;
        listeners.push(bind(Service::Vault, address).await?.serve(vault::Api::default()).boxed_local());
        listeners.push(end_leases(access.subscribe()).boxed_local());
    }
    if let Some(address) = &args.aws {
        initial.credentials.require_access_key()?;
        listeners.push(bind(Service::Aws, address).await?.serve(aws::Api).boxed_local());
    }
    if let Some(address) = &args.gcp {
        initial.credentials.require_token("--gcp")?;
        listeners.push(bind(Service::Gcp, address).await?.serve(gcp::Api::new()?).boxed_local());
    }
    if let Some(address) = &args.console {
        initial.credentials.require_token("--console")?;
        listeners.push(bind(Service::Console, address).await?.serve(console::Api).boxed_local());
    }
    Ok(listeners)
}

fn only_key<'a>(args: &'a Args, flag: &str) -> Result<&'a Name, Error> {
    let [key] = args.keys.as_slice() else {
        return Err(misconfigured(format!("{flag} takes one key"), "give one --key"));
    };
    Ok(key)
}

fn socket(path: &Path, users: Users) -> Result<Socket, Error> {
    Socket::bind(path, users).map_err(|error| Error::file("listen on", path, &error))
}
