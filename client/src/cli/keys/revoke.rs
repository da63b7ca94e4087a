//! `symbolon key revoke`.

use symbolon_client::Name;
use symbolon_protocol::id::KeyVersion;

use super::change::print_change;
use super::controls;
use crate::cli::common::context::Context;
use crate::cli::common::enforcement::BARRIER_DEADLINE;
use crate::cli::common::out::Done;
use crate::cli::common::parse;

#[derive(Debug, clap::Args)]
pub(crate) struct Revoke {
    /// Name of the key
    #[arg(value_parser = parse::name)]
    key: Name,
    /// Reason, recorded permanently with the key
    #[arg(long, value_name = "TEXT")]
    reason: String,
    /// Key version [default: all]
    #[arg(long, value_parser = parse::version)]
    pub(super) version: Option<KeyVersion>,
}

pub(crate) async fn revoke(context: &Context, args: Revoke) -> Done {
    let client = context.client(BARRIER_DEADLINE).await?;
    let change = client.revoke_key(&args.key, args.version, &args.reason).await?;
    if change.key_id.purpose().protects_data() {
        let key = &args.key;
        let known = client.key_controls(&args.key).await.ok();
        let secrets = |version| known.as_ref().and_then(|known| known.secrets.get(version));
        let count: u64 = change.versions.iter().filter_map(|(version, _)| secrets(version)).sum();
        let including = if count > 0 { format!(", including {},", controls::secrets(count)) } else { String::new() };
        context.out.warn(&format!(
            "what depends on a revoked version{including} is refused until `symbolon key reopen {key} --version N` is approved"
        ));
    }
    print_change(context, &client, &args.key, &change, None)
}
