//! The accessor of a token as an argument.

use std::ffi::OsStr;

use clap::builder::TypedValueParser;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use symbolon_protocol::identity::PublicKey;

/// What the accessor of a token from an agent's token file starts with.
const FILE_ACCESSOR: &str = "file.";

/// Parses an accessor. Unlike clap's own errors, its errors do not repeat the value, which may be the token itself.
#[derive(Clone)]
pub(crate) struct Accessor {
    /// What to do about a token from a file, which the cluster does not know.
    pub(crate) for_file_token: &'static str,
}

impl TypedValueParser for Accessor {
    type Value = PublicKey;

    fn parse_ref(
        &self,
        _: &clap::Command,
        argument: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<PublicKey, clap::Error> {
        let text = value.to_string_lossy();
        if let Ok(accessor) = text.parse() {
            return Ok(accessor);
        }
        let reason = if text.starts_with(FILE_ACCESSOR) {
            format!("this token comes from an agent's token file, so only that agent knows it: {}", self.for_file_token)
        } else {
            "this is not an accessor, and is not shown in case it is a token. An accessor has 64 hexadecimal digits: \
             `vault token lookup` shows that of the token in VAULT_TOKEN, and `symbolon session list` those of all \
             sessions"
                .to_owned()
        };
        let name = argument.map(ToString::to_string).unwrap_or_default();
        let mut error = clap::Error::raw(ErrorKind::ValueValidation, format!("invalid value for '{name}': {reason}\n"));
        error.insert(ContextKind::InvalidArg, ContextValue::String(name));
        Err(error)
    }
}
