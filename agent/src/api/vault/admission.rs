//! Passes a call through its parameter table. Unknown parameters draw Vault's warning, or a refusal where the call would drop
//! the caller's data.

use serde_json::{Map, Value};
use symbolon_files::escape::excerpt;

use super::call::{Call, Verb};
use super::error::{Result, bad};
use super::reply::{NO_CONTENT, Reply};
use super::route::{Endpoint, KeyAction, Route};
use crate::base::fields::Fields;
use crate::base::parameters::{self, Admitted, VAULT, system, transit};
use crate::http::Request;

/// The longest name that an error repeats.
const NAME_BYTES: usize = 32;

/// Refuses the headers and query parameters that no endpoint supports.
pub(super) fn check_request(request: &Request, query: &Fields) -> Result<()> {
    for (name, value) in request.headers().iter().filter(|(name, _)| name.as_str().starts_with("x-vault-")) {
        // Otherwise a namespace that is not text would read as the root.
        let Ok(value) = value.to_str() else {
            return bad(format!("the header {} is not ASCII", excerpt(name.as_str())));
        };
        system::HEADERS.admit(Map::from_iter([(name.to_string(), Value::from(value))]).into())?;
    }
    system::QUERY.admit(query.clone())?;
    Ok(())
}

/// A call with only the parameters that its table applies.
pub(super) struct Admission<'a> {
    pub(super) call: Call<'a>,
    admitted: Admitted,
    /// Whether an empty reply gets a body for the sake of a warning.
    always_warns: bool,
}

impl<'a> Admission<'a> {
    /// `path` is as the tables have it: an engine is mounted at its usual name.
    pub(super) fn new(call: &Call<'a>, path: &[&str]) -> Result<Self> {
        let method = match call.verb {
            Verb::Read => "GET",
            Verb::List => "LIST",
            Verb::Write => "POST",
            Verb::Patch => "PATCH",
            Verb::Delete => "DELETE",
        };
        let mut admitted = parameters::admit(VAULT, method, path, call.fields.clone())?;
        admitted.unknown.retain(|name| call.verb != Verb::List || name != "list");
        let always_warns = call.verb == Verb::Write
            && matches!(
                path,
                ["pki" | "ssh" | "database", ..]
                    | ["sys", "mounts", _, .., "tune"]
                    | ["sys", "auth" | "policy" | "policies", ..]
                    | ["auth", _, "role" | "config", ..]
                    | ["identity", "group", "id" | "name", ..]
            );
        Ok(Self { call: Call { fields: admitted.fields.clone(), ..*call }, admitted, always_warns })
    }

    /// Like [`Self::new`], for a call in a KV or Transit mount.
    pub(super) fn in_mount(call: &Call<'a>, route: &Route<'_>, segments: &[&str]) -> Result<Self> {
        let mut admission = Self::new(call, &route.usual_path(segments))?;
        review_unknown(&mut admission.admitted.unknown, &call.fields, call.verb, route)?;
        Ok(admission)
    }

    /// Completes the handler's reply.
    pub(super) fn finish(&self, mut reply: Reply) -> Reply {
        let warning = if reply.status < 300 { warning(&self.admitted) } else { ignored(&self.admitted.unknown) };
        let null_warning = self.admitted.null_warning().filter(|_| reply.status < 300);
        if reply.status == NO_CONTENT && (null_warning.is_some() || (warning.is_some() && self.always_warns)) {
            reply.status = 200;
        }
        reply.warnings.extend(warning.into_iter().chain(null_warning));
        reply
    }
}

/// Finishes a call that succeeded, and returns the warning about what it ignored.
pub(super) fn warning(admitted: &Admitted) -> Option<String> {
    ignored(&[admitted.unknown.clone(), admitted.finish()].concat())
}

fn ignored(names: &[String]) -> Option<String> {
    let warning = || format!("Endpoint ignored these unrecognized parameters: [{}]", excerpt(&names.join(" ")));
    (!names.is_empty()).then(warning)
}

/// Forgets the unknown names that repeat a part of the path, and refuses a write whose others may be a secret's fields.
fn review_unknown(unknown: &mut Vec<String>, given: &Fields, verb: Verb, route: &Route<'_>) -> Result<()> {
    let is_transit_call =
        given.names().count() > unknown.len() || unknown.iter().any(|name| transit::CONFIGURE_KEY.has(name));
    unknown.retain(|name| match (name.as_str(), route.endpoint) {
        ("name", Endpoint::Key(id, _)) => given.text(name) != Ok(Some(id)),
        ("path", Endpoint::Kv(_, path)) => given.text(name) != Ok(Some(path.join("/").as_str())),
        _ => true,
    });
    let why = match route.endpoint {
        _ if unknown.is_empty() || !matches!(verb, Verb::Write | Verb::Patch) => return Ok(()),
        // Their reply is empty, and cannot carry a warning.
        Endpoint::KvConfig | Endpoint::Kv("metadata", _) => "this path holds only settings",
        // These succeed without an existing key and without any parameter. The caller may take the mount for one of
        // KV version 1, where any write stores its body.
        Endpoint::Key(_, KeyAction::Create) | Endpoint::Random(_) | Endpoint::KeysConfig
            if route.is_engine_inferred() && !is_transit_call =>
        {
            "this path belongs to Transit, and the call has none of its parameters"
        }
        _ => return Ok(()),
    };
    let names = excerpt(&unknown.iter().map(|name| loggable(name)).collect::<Vec<_>>().join(" "));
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

    /// The warning of a write. Only the mounts `secret` and `transit` have a certain engine.
    fn write(path: &str, body: &str) -> Result<Option<String>> {
        let segments = Vec::from_iter(path.split('/'));
        let route = Route::resolve(Verb::Write, &segments, 0).unwrap();
        let given = Fields::parse(body.as_bytes()).unwrap();
        let path = route.usual_path(&segments);
        let mut unknown = parameters::admit(VAULT, "POST", &path, given.clone()).unwrap().unknown;
        review_unknown(&mut unknown, &given, Verb::Write, &route)?;
        Ok(ignored(&unknown))
    }

    #[test]
    fn unknown_parameters_are_named_as_vault_names_them() {
        for (path, body, names) in [
            ("transit/keys/k", r#"{"auto_rotation_period": "24h", "Type": "x"}"#, "Type auto_rotation_period"),
            ("shop/keys/k", r#"{"type": "hmac", "size": 32}"#, "size"),
            ("shop/keys/k", r#"{"deletion_allowed": true}"#, "deletion_allowed"),
            ("shop/keys/k/rotate", r#"{"force": true}"#, "force"),
            ("shop/data/a", r#"{"data": {}, "cas": 1}"#, "cas"),
        ] {
            let expected = format!("Endpoint ignored these unrecognized parameters: [{names}]");
            assert_eq!(write(path, body).unwrap(), Some(expected));
        }
        for body in ["", r#"{"name": "k", "type": "hmac", "unset": null}"#] {
            assert_eq!(write("shop/keys/k", body).unwrap(), None);
        }
    }

    #[test]
    fn a_write_that_would_drop_a_secret_is_refused() {
        let body = r#"{"password": "hunter2", "aHVudGVyMg": ""}"#;
        for path in ["shop/config", "shop/metadata/a", "shop/keys/k", "shop/random", "shop/config/keys"] {
            let error = write(path, body).unwrap_err();
            assert_eq!(error.status, 400);
            assert!(error.message.starts_with("unrecognized parameters [(hidden) password]: "), "{error:?}");
        }
        assert!(write("secret/config", r#"{"max_versions": 0, "password": "x"}"#).is_err());
        assert!(write("shop/keys/k", r#"{"name": "ann"}"#).is_err());
    }
}
