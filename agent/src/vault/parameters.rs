//! The parameters of each endpoint. Others draw Vault's warning, or a refusal where the call would drop the caller's data.

use symbolon_files::escape::excerpt;

use super::route::{Endpoint, KeyAction};
use super::{Result, Verb, bad};
use crate::fields::Fields;

/// The longest name that an error repeats.
const NAME_BYTES: usize = 32;

const KV_SETTINGS: &str = "max_versions cas_required delete_version_after";
const NEW_KEY: &str =
    "type derived convergent_encryption exportable allow_plaintext_backup auto_rotate_period key_size";
const KEY_CONFIG: &str = "min_decryption_version min_encryption_version deletion_allowed exportable allow_plaintext_backup auto_rotate_period";
const MANAGED_KEY: &str = "managed_key_id managed_key_name";
const CIPHER: &str = "context associated_data nonce key_version";
const BATCH: &str = "batch_input partial_failure_response_code";
const SIGNATURE: &str = "input context algorithm hash_algorithm marshaling_algorithm prehashed salt_length \
    signature_algorithm signature_context";

/// What the agent reads, and what Vault 2.0 takes for key types that the agent does not have. Spaces separate the names.
fn known(endpoint: Endpoint<'_>) -> &'static [&'static str] {
    match endpoint {
        Endpoint::KvConfig => &[KV_SETTINGS],
        Endpoint::Kv("data", _) => &["data options version"],
        Endpoint::Kv("subkeys", _) => &["depth version"],
        Endpoint::Kv("metadata", _) => &[KV_SETTINGS, "custom_metadata"],
        Endpoint::Kv(..) => &["versions"],
        Endpoint::ListKeys | Endpoint::Engine(_) => &[],
        Endpoint::KeysConfig => &["disable_upsert"],
        Endpoint::Random(_) => &["bytes format source drbg"],
        Endpoint::Hash(_) => &["input algorithm format"],
        Endpoint::Key(_, action) => match action {
            KeyAction::Create => {
                &[NEW_KEY, MANAGED_KEY, "context parameter_set hybrid_key_type_ec hybrid_key_type_pqc"]
            }
            KeyAction::Read | KeyAction::Delete | KeyAction::Import | KeyAction::ExportPublic { .. } => &[],
            KeyAction::Configure => &[KEY_CONFIG],
            KeyAction::Rotate => &[MANAGED_KEY],
            KeyAction::Trim => &["min_available_version"],
            KeyAction::Encrypt => &[CIPHER, BATCH, NEW_KEY, "plaintext padding_scheme"],
            KeyAction::Decrypt => &[BATCH, "ciphertext context associated_data nonce padding_scheme"],
            KeyAction::Rewrap => &[CIPHER, BATCH, "ciphertext decrypt_padding_scheme encrypt_padding_scheme"],
            KeyAction::DataKey { .. } => &[CIPHER, "bits padding_scheme"],
            KeyAction::Sign(_) => &[SIGNATURE, BATCH, "key_version"],
            KeyAction::Hmac(_) => &[BATCH, "input algorithm key_version"],
            KeyAction::Verify(_) => &[SIGNATURE, BATCH, "signature hmac"],
        },
    }
}

fn is_among(name: &str, groups: &[&str]) -> bool {
    groups.iter().flat_map(|group| group.split(' ')).any(|known| known == name)
}

/// Returns the warning about unknown parameters, if there are any.
///
/// `is_engine_inferred` means that the caller may take the mount for one of KV version 1, where any write stores its body.
pub(super) fn check(
    verb: Verb,
    endpoint: Endpoint<'_>,
    is_engine_inferred: bool,
    fields: &Fields,
) -> Result<Option<String>> {
    // These engines check their parameters themselves.
    if matches!(endpoint, Endpoint::Engine(_)) {
        return Ok(None);
    }
    // Some clients repeat a part of the path.
    let repeats_path = |name: &str| match (name, endpoint) {
        ("list", _) => verb == Verb::List,
        ("name", Endpoint::Key(id, _)) => fields.text(name) == Ok(Some(id)),
        ("path", Endpoint::Kv(_, path)) => fields.text(name) == Ok(Some(path.join("/").as_str())),
        _ => false,
    };
    let known = known(endpoint);
    let mut unknown: Vec<&str> = fields.names().filter(|name| !repeats_path(name) && !is_among(name, known)).collect();
    if unknown.is_empty() {
        return Ok(None);
    }
    unknown.sort_unstable();
    let is_transit_call = || fields.names().any(|name| is_among(name, known) || is_among(name, &[KEY_CONFIG]));
    let why = match endpoint {
        _ if !matches!(verb, Verb::Write | Verb::Patch) => None,
        // Their reply is empty, and cannot carry a warning.
        Endpoint::KvConfig | Endpoint::Kv("metadata", _) => Some("this path holds only settings"),
        // These succeed without an existing key and without any parameter.
        Endpoint::Key(_, KeyAction::Create) | Endpoint::Random(_) | Endpoint::KeysConfig
            if is_engine_inferred && !is_transit_call() =>
        {
            Some("this path belongs to Transit, and the call has none of its parameters")
        }
        _ => None,
    };
    let Some(why) = why else {
        return Ok(Some(format!("Endpoint ignored these unrecognized parameters: [{}]", excerpt(&unknown.join(" ")))));
    };
    let names = excerpt(&unknown.into_iter().map(loggable).collect::<Vec<_>>().join(" "));
    bad(format!("unrecognized parameters [{names}]: {why}; nothing was stored. A secret is written to MOUNT/data/PATH"))
}

/// Errors are logged, and a missing `NAME=` turns a value into a name.
fn loggable(name: &str) -> &str {
    let is_word = name.len() <= NAME_BYTES && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    if is_word { name } else { "(hidden)" }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    const CREATE: Endpoint<'_> = Endpoint::Key("k", KeyAction::Create);

    fn write(endpoint: Endpoint<'_>, is_engine_inferred: bool, body: &str) -> Result<Option<String>> {
        check(Verb::Write, endpoint, is_engine_inferred, &Fields::parse(body.as_bytes()).unwrap())
    }

    #[test]
    fn unknown_parameters_are_named_as_vault_names_them() {
        for (endpoint, is_engine_inferred, body, names) in [
            (CREATE, false, r#"{"auto_rotation_period": "24h", "Type": "x"}"#, "Type auto_rotation_period"),
            (CREATE, true, r#"{"type": "hmac", "size": 32}"#, "size"),
            (CREATE, true, r#"{"deletion_allowed": true}"#, "deletion_allowed"),
            (Endpoint::Key("k", KeyAction::Rotate), true, r#"{"force": true}"#, "force"),
            (Endpoint::Kv("data", &["a"]), true, r#"{"data": {}, "cas": 1}"#, "cas"),
        ] {
            let expected = format!("Endpoint ignored these unrecognized parameters: [{names}]");
            assert_eq!(write(endpoint, is_engine_inferred, body).unwrap(), Some(expected));
        }
        for body in ["", r#"{"name": "k", "type": "hmac", "unset": null}"#] {
            assert_eq!(write(CREATE, true, body).unwrap(), None);
        }
    }

    #[test]
    fn a_write_that_would_drop_a_secret_is_refused() {
        let body = r#"{"password": "hunter2", "aHVudGVyMg": ""}"#;
        for endpoint in
            [Endpoint::KvConfig, Endpoint::Kv("metadata", &["a"]), CREATE, Endpoint::Random(&[]), Endpoint::KeysConfig]
        {
            let error = write(endpoint, true, body).unwrap_err();
            assert_eq!(error.status, 400);
            assert!(error.message.starts_with("unrecognized parameters [(hidden) password]: "), "{error:?}");
        }
        assert!(write(Endpoint::KvConfig, false, r#"{"max_versions": 0, "password": "x"}"#).is_err());
        assert!(write(CREATE, true, r#"{"name": "ann"}"#).is_err());
    }
}
