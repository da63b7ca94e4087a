//! Reads the files behind an [`Access`], and connects the identities that they name.

use std::sync::Arc;

use symbolon_client::Error;
use symbolon_client::connection::Connection;
use symbolon_files::secret::SecretFile;

use super::args::Args;
use crate::auth::credentials::Credentials;
use crate::auth::login::Broker;
use crate::backend::Backend;
use crate::base::config::{ClientSettings, LoginSettings, Settings};
use crate::engines::state::Engines;
use crate::http::{Access, tls};

pub(crate) async fn load(args: &Args, identities: &mut Identities<'_>) -> Result<Access, Error> {
    let flags = ClientSettings {
        token_file: args.token_file.clone(),
        aws_credentials: args.aws_credentials.clone(),
        ..ClientSettings::default()
    };
    let mut credentials = Credentials::default();
    let settings = Arc::clone(&identities.settings);
    for client in
        [&flags].into_iter().chain(&settings.clients).filter(|client| client.has_credentials() || client.delegator)
    {
        credentials.add(client, &identities.of(client).await?)?;
        let identity = match client.identity.clone() {
            Some(identity) => identity,
            None => SecretFile::new("--identity", identities.connection.identity_path()?),
        };
        for file in client.token_file.iter().chain(&client.aws_credentials) {
            tracing::info!("{file} has the rights of the identity {identity}");
        }
    }
    for delegator in credentials.delegators() {
        tokio::spawn(Arc::clone(delegator).warn_unless_owner());
    }
    if let Some(login) = settings.login.clone().or_else(|| args.broker.then(LoginSettings::default)) {
        let broker = ClientSettings { identity: login.identity.clone(), ..ClientSettings::default() };
        credentials.set_broker(Broker::new(identities.of(&broker).await?, login)?);
    }
    let mut engines = None;
    if args.vault.is_some() {
        let named = ClientSettings { identity: settings.engines.identity.clone(), ..ClientSettings::default() };
        let backend =
            if named.identity.is_some() { Some(identities.of(&named).await?) } else { identities.own.clone() };
        engines = backend.map(|backend| Arc::new(Engines::new(backend, settings.engines.clone())));
    }
    let serves_http = [&args.vault, &args.aws, &args.gcp, &args.console].into_iter().any(Option::is_some);
    let tls = settings.tls.as_ref().filter(|_| serves_http).map(tls::server_config).transpose()?;
    Ok(Access { credentials, engines, tls, hosts: settings.hosts.clone() })
}

/// Loads the agent's own identity only if something uses it.
pub(crate) struct Identities<'a> {
    connection: &'a Connection,
    settings: Arc<Settings>,
    own: Option<Arc<Backend>>,
}

impl<'a> Identities<'a> {
    /// Reads the configuration file, if there is one.
    pub(crate) fn new(args: &Args, connection: &'a Connection) -> Result<Self, Error> {
        let settings = args.config.as_deref().map(Settings::load).transpose()?.unwrap_or_default();
        Ok(Self { connection, settings: Arc::new(settings), own: None })
    }

    pub(crate) async fn own(&mut self) -> Result<Arc<Backend>, Error> {
        let own = match self.own.take() {
            Some(own) => own,
            None => Backend::connect(self.connection, &self.settings).await?,
        };
        Ok(Arc::clone(self.own.insert(own)))
    }

    async fn of(&mut self, client: &ClientSettings) -> Result<Arc<Backend>, Error> {
        let Some(identity) = &client.identity else { return self.own().await };
        let mut connection = self.connection.clone();
        connection.identity = Some(identity.existing()?.to_owned());
        connection.second_factor = client.second_factor.as_ref().map(SecretFile::existing).transpose()?.map(Into::into);
        Backend::connect(&connection, &self.settings).await
    }
}
