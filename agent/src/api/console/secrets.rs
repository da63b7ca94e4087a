//! The list of secrets, and the page of one. Neither asks the cluster for a value.

use symbolon_client::describe::secret::{client_name, key_name, shares, version_state};
use symbolon_client::describe::time::format_rounded;
use symbolon_client::secret_names::{self, Position};
use symbolon_client::secrets::{SecretDetails, SecretPath, SecretVersion, SecretView};
use symbolon_client::{Client, Error, now_ms};
use symbolon_files::escape::shell;
use symbolon_protocol::error::ErrorCode;

use super::cell::{Cell, code, key_link, lines, list as comma_list, moment, optional, text};
use super::form::Field;
use super::page::{Page, Section};
use super::query::Query;
use super::time::utc;

const NO_VALUES: &str = "The console never shows a value.";

fn path(query: &Query, parameter: &str) -> Result<Option<SecretPath>, Error> {
    query.parsed(parameter, "the path of a secret", |text| SecretPath::new(&secret_names::encode_typed_path(text)).ok())
}

/// A path, and what Vault's clients call it if that differs.
fn title(path: &SecretPath) -> String {
    match secret_names::decode(path.as_str(), Position::StartOrMount) {
        name if name == path.as_str() => name,
        name => format!("{path} ({name})"),
    }
}

pub(super) async fn list(client: &Client, query: &Query) -> Page {
    let pattern = secret_names::encode_typed_pattern(&format!("{}*", query.get("prefix").unwrap_or_default()));
    let prefix = pattern.strip_suffix('*').unwrap_or_default();
    let read = async { client.list_secrets(prefix, path(query, "after")?.as_ref()).await };
    let section = Section::of("Secrets", read.await, |heading, page| {
        let columns = &["Path", "Version", "State", "Written", "By", "Key", "Shared with"];
        let empty = if page.next.is_some() { "None so far." } else { "No secret that you may see matches." };
        Section::table(heading, columns, page.secrets.iter().filter_map(row), empty)
            .with([text(NO_VALUES)])
            .with(page.next.map(|after| query.link("Next page", "/secrets", ("after", after.as_str()))))
    });
    Page::new(client, "Secrets", vec![section])
        .with_form("Search", vec![Field::text(query, "prefix", "Path starts with")])
}

fn row(secret: &SecretView) -> Option<[Cell; 7]> {
    let record = &secret.record;
    let current = record.versions.get(&record.current)?;
    Some([
        text(title(&record.path)).linked("/secret", [("path", record.path.as_str())]),
        text(record.current),
        state(secret, record.current),
        moment(current.created_ms),
        text(client_name(secret, &current.created_by)),
        key(secret, current),
        comma_list(shares(secret, now_ms()).map(|(client, _)| client)),
    ])
}

fn state(secret: &SecretView, number: u32) -> Cell {
    match version_state(&secret.record, number, now_ms()) {
        (state, Some(until_ms)) => text(format!("{state} until {}", utc(until_ms))),
        (state, None) => text(state),
    }
}

fn key(secret: &SecretView, version: &SecretVersion) -> Cell {
    let label = text(format!("{}/{}", key_name(secret, version), version.key_version));
    Cell { link: key_link(secret.keys.get(&version.key)).link, ..label }
}

pub(super) async fn one(client: &Client, query: &Query) -> Page {
    read(client, query).await.unwrap_or_else(|error| Page::failed(client, "Secret", &error))
}

async fn read(client: &Client, query: &Query) -> Result<Page, Error> {
    let path = path(query, "path")?.ok_or_else(|| Error::new(ErrorCode::InvalidArgument, "no secret is named"))?;
    let (secret, details) = tokio::join!(client.show_secret(&path), client.secret_details(&path));
    let secret = secret?;
    let details = match details {
        // Below state version 3, secrets have no metadata.
        Err(error) if error.code() == ErrorCode::InvalidArgument => SecretDetails::default(),
        details => details?,
    };
    let sections = vec![metadata(&secret, &details), versions(&secret, &details)];
    Ok(Page::new(client, &format!("Secret {}", title(&path)), sections))
}

fn metadata(secret: &SecretView, details: &SecretDetails) -> Section {
    let labels = details.metadata.iter().flat_map(|metadata| &metadata.labels);
    let shares = shares(secret, now_ms()).map(|(client, until_ms)| format!("{client}, until {}", utc(until_ms)));
    let attribute = shell(format!("path={}", secret.record.path));
    let facts = [
        ("Labels", lines(labels.map(|(name, value)| format!("{name}={value}")))),
        ("Versions kept", optional(details.rules.max_versions)),
        ("Lifetime", optional(details.rules.lifetime_ms.map(format_rounded))),
        ("Check-and-set", text(if details.rules.requires_check_and_set { "required" } else { "optional" })),
        ("Shared with", lines(shares)),
        ("Who may read it", code(format!("symbolon policy check --action read-secret --context {attribute}"))),
    ];
    Section::facts("Metadata", facts).with([text(NO_VALUES)])
}

fn versions(secret: &SecretView, details: &SecretDetails) -> Section {
    let rows = secret.record.versions.iter().rev().map(|(number, version)| {
        [
            text(number),
            state(secret, *number),
            text(version.length),
            moment(version.created_ms),
            text(client_name(secret, &version.created_by)),
            key(secret, version),
            moment(details.metadata.as_ref().and_then(|metadata| metadata.expiries.get(number).copied())),
        ]
    });
    Section::table("Versions", &["Version", "State", "Bytes", "Written", "By", "Key", "Expires"], rows, "It has none.")
}
