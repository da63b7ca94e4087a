//! `symbolon key list`.

use symbolon_client::{KeyClass, KeyPurpose, Name, VerifiedKey};
use symbolon_protocol::state::view::VersionView;

use super::json;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::keys::{of_class, some};
use crate::cli::common::out::Done;
use crate::cli::common::parse::{self, tag_map};

#[derive(Debug, clap::Args)]
pub(crate) struct List {
    /// Only keys with this tag (name=value); may be repeated
    #[arg(long = "tag", value_name = "NAME=VALUE", value_parser = parse::tag)]
    tags: Vec<(String, String)>,
    /// Only keys of this class
    #[arg(long, value_parser = parse::class)]
    class: Option<KeyClass>,
    /// Only keys with this purpose: sign, encrypt, derive or agree
    #[arg(long, value_parser = parse::purpose)]
    purpose: Option<KeyPurpose>,
    /// Only keys whose names sort after this one
    #[arg(long, value_name = "NAME", value_parser = parse::name)]
    after: Option<Name>,
    /// Maximum number of keys; each key's certificate is verified [default: all]
    #[arg(long, short = 'n', value_name = "COUNT")]
    limit: Option<usize>,
}

pub(super) async fn list(context: &Context, List { tags, class, purpose, after, limit }: List) -> Done {
    let tags = tag_map(tags)?;
    let client = context.client(DEADLINE).await?;
    let is_wanted = |key: &VerifiedKey| of_class(class)(key) && purpose.is_none_or(|purpose| key.purpose() == purpose);
    let keys = some(&client, &tags, is_wanted, (after, limit)).await?;
    if context.out.is_json() {
        return context
            .out
            .json(&json::Keys { keys: keys.iter().map(|key| json::Key::new(&client, key, None)).collect() });
    }
    let rows = keys.iter().filter_map(|key| {
        let view = &key.view;
        let version = view.current.and_then(|current| view.version(current)).or(view.latest())?;
        let tags: Vec<String> = view.tags.iter().map(|(name, value)| format!("{name}={value}")).collect();
        Some(vec![
            view.name.to_string(),
            version.number.to_string(),
            version.state.to_string(),
            needed(key, version),
            version.expires_ms.map_or_else(|| "-".to_owned(), parse::rfc3339),
            key.purpose().to_string(),
            view.policy.class.map_or("-", KeyClass::name).to_owned(),
            tags.join(" "),
        ])
    });
    context.out.table(&["KEY", "VERSION", "STATE", "NEEDED", "EXPIRES", "PURPOSE", "CLASS", "TAGS"], rows.collect())
}

/// The holders that a version needs, and those that it needs to write if they are more.
fn needed(key: &VerifiedKey, version: &VersionView) -> String {
    let holders = version.roster.len();
    match key.holders_needed(version.number).filter(|needed| needed.to_write > needed.to_attack) {
        Some(needed) if needed.to_read < needed.to_write => {
            format!("{} of {holders} ({} to write)", needed.to_read, needed.to_write)
        }
        Some(needed) => format!("{} of {holders}", needed.to_read),
        None => format!("{} of {holders}", version.threshold),
    }
}
