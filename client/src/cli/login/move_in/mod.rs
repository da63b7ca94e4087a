//! `symbolon move-in` (`docs/moving.md`): copies KV mounts, ACL policies, external groups and auth roles between two servers of Vault's API.
//!
//! Each item is read on both sides, written if the target lacks it, and read back. So no state is kept, and a repeated run
//! goes on where the last one stopped.

mod api;
mod auth;
mod groups;
mod identity;
mod ids;
mod kv;
mod mover;
mod policies;
mod report;
mod rest;
mod roles;
mod settings;
mod value;
mod versions;

use std::path::PathBuf;

use symbolon_files::secret::SecretFile;
use zeroize::Zeroizing;

use self::api::{Server, Target};
use self::groups::Groups;
use self::identity::Store;
use self::ids::NewIds;
use self::mover::Mover;
use self::policies::Texts;
use super::read_secret;
use crate::cli::common::context::{Context, KEY_DEADLINE};
use crate::cli::common::out::{Done, usage};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Address of the Vault to read, such as `https://vault.example.com:8200`
    #[arg(long, value_name = "URL")]
    from: String,
    /// Address of the agent's Vault API
    #[arg(long, value_name = "URL")]
    to: String,
    /// File with a token that may read the source [default: the token in SYMBOLON_FROM_TOKEN]
    #[arg(long, value_name = "FILE")]
    from_token_file: Option<SecretFile>,
    /// File with the token of an owner [default: the token in SYMBOLON_TO_TOKEN]
    #[arg(long, value_name = "FILE")]
    to_token_file: Option<SecretFile>,
    /// CA certificates of the source, in place of the system's
    #[arg(long, value_name = "FILE")]
    from_ca_file: Option<PathBuf>,
    /// CA certificates of the agent, in place of the system's
    #[arg(long, value_name = "FILE")]
    to_ca_file: Option<PathBuf>,
    /// Namespace to read [default: the root]
    #[arg(long, value_name = "NAME")]
    from_namespace: Option<String>,
    /// Namespace to write to [default: the owner's tenant, if it has one]
    #[arg(long, value_name = "NAME")]
    to_namespace: Option<String>,
    /// Read both sides, and report what would be copied
    #[arg(long)]
    dry_run: bool,
    /// Replace policies, groups, roles, settings and KV version 1 secrets that differ in the target
    #[arg(long)]
    overwrite: bool,
    /// Add a KV version 2 secret's later versions although the target's own can no longer be compared with the source
    #[arg(long)]
    append_versions: bool,
    /// Also copy the roles whose logins Vault may restrict by MFA, entities or groups that are left behind
    #[arg(long)]
    ignore_identity: bool,
    /// Exit with 0 even if this is left behind, such as `tokens` or `engine:pki`; it is still listed. May be repeated
    #[arg(long, value_name = "KIND[:NAME]")]
    accept: Vec<String>,
    /// Number of items to copy concurrently, at most 64
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u8).range(1..=64))]
    parallel: u8,
}

fn token(file: Option<&SecretFile>, side: &str) -> Done<Zeroizing<String>> {
    if let Some(file) = file {
        return read_secret(file);
    }
    let variable = format!("SYMBOLON_{}_TOKEN", side.to_ascii_uppercase());
    match Zeroizing::new(std::env::var(&variable).unwrap_or_default()).trim() {
        "" => usage(format!("there is no token for --{side}"), &format!("give --{side}-token-file, or set {variable}")),
        token => Ok(Zeroizing::new(token.to_owned())),
    }
}

pub(crate) async fn run(context: &Context, args: Args) -> Done {
    let from_token = token(args.from_token_file.as_ref(), "from")?;
    let to_token = token(args.to_token_file.as_ref(), "to")?;
    let deadline = context.deadline(KEY_DEADLINE);
    let source = Server::new(
        "source",
        &args.from,
        args.from_ca_file.as_deref(),
        args.from_namespace.clone(),
        from_token,
        deadline,
    )?;
    let target =
        Server::new("target", &args.to, args.to_ca_file.as_deref(), args.to_namespace.clone(), to_token, deadline)?;
    let mover = Mover::new(context, &args, source, Target::new(target));

    let engines = mover
        .source
        .mounts("sys/mounts")
        .await
        .map_err(|fault| fault.stop("check --from and its token, which must be allowed to read `sys/mounts`"))?;
    mover.target.mounts("sys/auth").await.map_err(|fault| {
        fault.stop("check --to and its token, which must be an owner's; `symbolon owner list` shows the owners")
    })?;
    kv::carry(&mover, &engines).await?;
    carry_access(&mover).await?;
    rest::list(&mover).await?;
    mover.into_report().accepting(&args.accept).print(context)
}

/// Each step needs the one before, and only the last lets anybody log in.
async fn carry_access(mover: &Mover<'_>) -> Done {
    let texts = Texts::read(mover).await?;
    let store = Store::read(mover).await?;
    store.list_rest(mover);
    let mut restrictions = store.restrictions(mover, &texts);

    let mounts = auth::carry(mover, &texts).await?;
    let groups = Groups::create(mover, &store, &mounts, &mut restrictions).await?;
    let accessors = mounts.iter().filter_map(|mount| Some((mount.accessor(), mount.new_accessor()?)));
    let ids = NewIds(accessors.chain(groups.ids()).map(|(old, new)| (old.to_owned(), new.to_owned())).collect());
    let policies = texts.carry(mover, &store, &ids).await?;
    groups.carry(mover, &policies, &mut restrictions).await?;
    roles::carry(mover, &mounts, &policies, &restrictions).await
}
