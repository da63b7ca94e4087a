//! Random bytes and hashes, which the agent makes itself.

use serde_json::json;
use symbolon_files::escape::excerpt;

use super::call::Call;
use super::error::{Error, Result, bad};
use super::reply::{Reply, data};
use crate::backend::mac::Hash;
use crate::base::fields::{Fields, base64};
use crate::base::random::random as random_bytes;

const RANDOM_BYTES: usize = 128 * 1024;

pub(super) fn hash_named(name: &str) -> Result<Hash> {
    let hash = name.strip_prefix("sha2-").and_then(Hash::sha2).or_else(|| Hash::sha3(name.strip_prefix("sha3-")?));
    hash.ok_or_else(|| Error::bad(format!("unsupported algorithm {}", excerpt(name))))
}

/// What the rest of the path names, or else a field.
pub(super) fn hash_name<'a>(fields: &'a Fields, path: &[&'a str], field: &str) -> Result<Option<&'a str>> {
    match path {
        [] => Ok(fields.text(field)?.filter(|name| !name.is_empty())),
        [name] => Ok(Some(*name)),
        _ => bad("invalid hash algorithm"),
    }
}

pub(super) fn hash_of(fields: &Fields, path: &[&str], field: &str) -> Result<Hash> {
    hash_name(fields, path, field)?.map_or(Ok(Hash::Sha256), hash_named)
}

fn encoded(fields: &Fields, default: &str, bytes: &[u8]) -> Result<String> {
    match fields.text("format")?.unwrap_or(default) {
        "hex" => Ok(hex::encode(bytes)),
        "base64" => Ok(base64(bytes)),
        _ => bad("unsupported encoding format: use hex or base64"),
    }
}

pub(super) fn random(call: &Call<'_>, path: &[&str]) -> Result<Reply> {
    let count = match path {
        [] | ["platform" | "all"] => call.fields.integer("bytes")?.unwrap_or(32),
        [count] | ["platform" | "all", count] => count.parse().unwrap_or(0),
        _ => return bad("unsupported entropy source: use platform or all"),
    };
    let Some(count) = usize::try_from(count).ok().filter(|count| (1..=RANDOM_BYTES).contains(count)) else {
        return bad(format!("`bytes` must be from 1 to {RANDOM_BYTES}"));
    };
    data(json!({"random_bytes": encoded(&call.fields, "base64", &random_bytes(count))?}))
}

pub(super) fn hash(call: &Call<'_>, path: &[&str]) -> Result<Reply> {
    let input = call.fields.bytes("input")?.ok_or_else(|| Error::bad("input missing"))?;
    data(json!({"sum": encoded(&call.fields, "hex", &hash_of(&call.fields, path, "algorithm")?.digest(&input))?}))
}
