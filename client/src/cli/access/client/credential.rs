//! `symbolon client credential`.

use clap::Subcommand;
use symbolon_client::factor::parse_credential;
use symbolon_client::{Name, describe};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::request::CredentialKind;

use crate::cli::access::json;
use crate::cli::common::clients::GivenKey;
use crate::cli::common::clients::all;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::enforcement::{BARRIER_DEADLINE, enforced};
use crate::cli::common::out::{Done, fail};
use crate::cli::common::{self, files, parse};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Register a second-factor credential for a client
    Add(Target),
    /// List a client's second-factor credentials
    List {
        /// Name of the client
        #[arg(value_parser = parse::name)]
        name: Name,
    },
    /// Remove a second-factor credential from a client
    Remove(Target),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Target {
    /// Name of the client
    #[arg(value_parser = parse::name)]
    name: Name,
    /// Public key of the credential: 64 hexadecimal digits or a file; for an OpenSSH security key, its .pub file
    #[arg(long, value_name = "KEY|FILE")]
    public_key: String,
}

impl Target {
    fn credential(&self) -> Done<(GivenKey, CredentialKind)> {
        let bytes = files::key_or_file(&self.public_key)?;
        let (key, kind) = parse_credential(&bytes)?;
        Ok((GivenKey::within(key, &bytes), kind))
    }
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Add(target) => add(context, &target).await,
        Command::List { name } => list(context, &name).await,
        Command::Remove(target) => remove(context, &target).await,
    }
}

async fn add(context: &Context, target: &Target) -> Done {
    let (given, kind) = target.credential()?;
    let key = given.key;
    let words = format!("has {} as a second credential", describe::credential(&kind));
    let client = context.client(DEADLINE).await?;
    let is_file = kind == CredentialKind::File;
    if is_file {
        given.check_committing(&client)?;
    }
    let request = client.add_credential(&target.name, key, kind).await?;
    if is_file {
        context.out.warn(
            "--second-factor needs this key's private file, and cannot use ssh-agent: try it before a policy \
                 requires it",
        );
    }
    changed(context, target, key, &request.to_string(), &words, common::json::Enforcement::new(&client, None))
}

async fn remove(context: &Context, target: &Target) -> Done {
    let key = target.credential()?.0.key;
    let client = context.client(BARRIER_DEADLINE).await?;
    let (request, enforcement) = client.remove_credential(&target.name, key).await?;
    let enforcement = enforcement.as_ref();
    let shown = common::json::Enforcement::new(&client, enforcement);
    changed(context, target, key, &request.to_string(), "no longer has this credential", shown)?;
    enforced(&context.out, &client, enforcement)
}

fn changed(
    context: &Context,
    target: &Target,
    key: PublicKey,
    request_id: &str,
    words: &str,
    enforcement: common::json::Enforcement,
) -> Done {
    if context.out.is_json() {
        let client = target.name.to_string();
        let public_key = key.to_string();
        let request_id = request_id.to_owned();
        return context.out.json(&json::CredentialChanged { client, public_key, request_id, enforcement });
    }
    context.out.line(&format!("client {} {words}", target.name))
}

async fn list(context: &Context, name: &Name) -> Done {
    let clients = all(&context.client(DEADLINE).await?).await?;
    let Some(client) = clients.iter().find(|client| client.name == *name) else {
        return fail(ErrorCode::NotFound, format!("there is no client `{name}`"));
    };
    if context.out.is_json() {
        let credentials = json::credentials(client);
        return context.out.json(&json::Credentials { client: name.to_string(), credentials });
    }
    let rows = client.credentials.iter().map(|(key, kind)| vec![key.to_string(), describe::credential(kind)]);
    context.out.table(&["PUBLIC KEY", "KIND"], rows.collect())
}
