//! `symbolon connect`.

use std::path::PathBuf;

use symbolon_client::bootstrap::{self, Bootstrap, Registration, RequestedRole};
use symbolon_client::profiles::Profiles;
use symbolon_client::{Error, Name};
use symbolon_files::account::in_private_directory;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::ClusterId;
use symbolon_protocol::request::Role;

use super::json;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::{Done, usage};
use crate::cli::common::parse;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Client address of any node; the default port is 7401
    #[arg(value_name = "HOST[:PORT]", value_parser = bootstrap::parse_host)]
    host: String,
    /// Full cluster id. Get it from a trusted source: nothing else authenticates the cluster
    #[arg(long, value_name = "ID", value_parser = bootstrap::parse_cluster_id)]
    cluster: ClusterId,
    /// Client name to ask for [default: yours in the genesis file, or your user name]
    #[arg(long, value_parser = parse::name)]
    name: Option<Name>,
    /// Roles to ask for, separated by commas, such as operator or 'signer=release/*'
    #[arg(long = "role", value_name = "ROLE[=PATTERN]", value_delimiter = ',')]
    roles: Vec<RequestedRole>,
    /// Name of the profile [default: the cluster's name]
    #[arg(long, value_name = "NAME", value_parser = parse::name, conflicts_with_all = ["dir", "owner"])]
    save_as: Option<Name>,
    /// For a service: keep the genesis file and an identity of its own in this directory, and save no profile
    #[arg(long, value_name = "DIR", requires = "name")]
    dir: Option<PathBuf>,
    /// User who will own that directory and run the service; needs root [default: the current user]
    #[arg(long, value_name = "USER", requires = "dir")]
    owner: Option<String>,
}

pub(crate) async fn run(context: &Context, args: Args) -> Done {
    let given = context.given_connection();
    if args.dir.is_some() {
        bootstrap::unused_by_service(given).iter().for_each(|warning| context.out.warn(warning));
    } else {
        if given.endpoints.iter().any(|endpoint| !endpoint.trim().is_empty()) {
            let host = &args.host;
            context.out.warn(&format!(
                "the profile reaches the cluster through {host}; ignored, as flag or variable: --endpoints"
            ));
        }
        // `--profile` selects one that exists.
        let hint = "name the new profile with --save-as, and leave --profile and SYMBOLON_PROFILE out";
        context.connection().map_err(|stop| stop.with_hint_for(ErrorCode::InvalidArgument, hint))?;
    }
    let bootstrap = Bootstrap::fetch(&args.host, args.cluster, context.deadline(DEADLINE)).await?;
    let cluster = &bootstrap.genesis().name;
    let profile = args.save_as.as_ref().unwrap_or(cluster).to_string();
    let saved = match &args.dir {
        Some(directory) => {
            in_private_directory(directory, args.owner.as_deref(), || bootstrap.save_service(directory, given))
                .map_err(|message| Error::new(ErrorCode::LocalFile, message))??
        }
        None => bootstrap.save_profile(&profile, given)?,
    };

    let out = &context.out;
    out.note(&format!("verified the genesis file of cluster {cluster}: {}", saved.genesis.display()));
    out.note(&format!("{} the identity {}", if saved.is_new { "created" } else { "kept" }, saved.identity.display()));
    let profile = args.dir.is_none().then_some(profile);
    if let Some(profile) = &profile {
        let is_selected = Profiles::load()?.default.as_ref() == Some(profile) && !context.names_genesis();
        let advice = if is_selected { "it is the default".to_owned() } else { format!("pass --profile {profile}") };
        out.note(&format!("saved the profile {profile}: {advice}"));
    }
    // Lines without the role would take it away.
    let founder = bootstrap.genesis().administrators.iter().find(|(_, key)| **key == saved.public_key);
    let mut roles = args.roles;
    if let Some((name, _)) = founder {
        out.note(&format!("the genesis file names this identity as administrator `{name}`"));
        if roles.is_empty() {
            roles.extend(Role::Admin.name().parse().ok());
        } else if !roles.iter().any(|role| role.name() == Role::Admin.name()) {
            out.warn("these lines lack the role `admin`: add it to --role if you are to keep it");
        }
    }
    let user = || Name::new(&std::env::var("USER").ok()?).ok();
    let Some(name) = args.name.or_else(|| founder.map(|(name, _)| name.clone())).or_else(user) else {
        return usage("your user name cannot name the client", "the files are saved: run it again with --name");
    };
    let registration = Registration::of_saved(name.clone(), &saved, roles);
    if out.is_json() {
        return out.json(&json::Connected {
            cluster_id: args.cluster.to_string(),
            profile,
            genesis: saved.genesis.display().to_string(),
            identity: saved.identity.display().to_string(),
            client: name.to_string(),
            public_key: saved.public_key.to_string(),
            roles: registration.roles(),
            config: registration.config(),
            commands: registration.commands(),
        });
    }
    out.note("send an administrator these lines for the cluster's configuration file:");
    out.block(&registration.config())?;
    if founder.is_some() {
        out.block("# The genesis file made it an administrator. If it was removed since, do not add it again.")?;
    }
    out.note("without such a file, the administrator runs:");
    registration.commands().iter().for_each(|command| out.note(&format!("  {command}")));
    Ok(())
}
