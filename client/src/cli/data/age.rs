//! `symbolon age`.

use clap::Subcommand;
use symbolon_client::Name;
use symbolon_client::file::plugin;

use super::ciphertext::{TimeLock, encrypt_options};
use super::json;
use crate::cli::common::context::Context;
use crate::cli::common::out::Done;
use crate::cli::common::parse;

/// The longest line that age reads from a file of recipients.
const RECIPIENT_LINE_BYTES: usize = 8_192;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Print a recipient for `age -r`, with any --context and time lock
    ///
    /// For a key with purpose `encrypt`, the sender needs age-plugin-symbolon and permission to encrypt. For one with
    /// purpose `agree`, it needs only age.
    Recipient {
        /// Name of the key
        #[arg(value_parser = parse::name)]
        key: Name,
        #[command(flatten)]
        lock: TimeLock,
    },
    /// Print an identity for `age -d -i`, with any --context; it holds no secret
    Identity {
        /// Accept only this key; required for a key with purpose `agree`
        #[arg(value_parser = parse::name)]
        key: Option<Name>,
    },
}

pub(super) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Recipient { key, lock } => {
            let options = encrypt_options(context, &lock)?;
            let recipient =
                plugin::recipient(&context.encrypting_client().await?.show_recipient_key(&key).await?, &options)?;
            if recipient.len() > RECIPIENT_LINE_BYTES {
                context.out.warn("this recipient is too long for `age -R FILE`: use `age -r`, or a shorter --context");
            }
            if context.out.is_json() {
                return context.out.json(&json::AgeRecipient { key: key.to_string(), recipient });
            }
            context.out.line(&recipient)
        }
        Command::Identity { key } => {
            let pairs = context.encryption_context()?;
            let shown = match &key {
                Some(name) => Some(context.encrypting_client().await?.show_key(name).await?),
                None => None,
            };
            let identity = plugin::identity(shown.as_ref(), &pairs)?;
            if context.out.is_json() {
                return context.out.json(&json::AgeIdentity { key: key.as_ref().map(Name::to_string), identity });
            }
            context.out.line(&identity)
        }
    }
}
