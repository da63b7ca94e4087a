//! The signing input of a JSON web token (RFC 7515, section 5.1; RFC 7519): header and claims, both in base64url.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::json::{self, Json, Object};
use super::pattern::{allow, require_patterns};
use super::{Checked, Patterns, Signer, Typed, Violation, require_max_validity};

/// Header parameters that change the signing input or its interpretation.
const FORBIDDEN_HEADERS: [&str; 2] = ["crit", "b64"];

/// Constraints of JSON web tokens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Jws {
    /// Allowed values of the `typ` header, such as `JWT` or `at+jwt`. May also hold [`Jws::UNTYPED`] and
    /// [`Jws::FRACTIONAL_TIME`].
    pub types: Patterns,
    /// Allowed issuers.
    pub issuers: Patterns,
    /// Allowed audiences. Every audience that a token names must be allowed.
    pub audiences: Patterns,
    /// Longest validity, milliseconds.
    pub max_validity_ms: u64,
}
crate::wire_struct!(Jws { types, issuers, audiences, max_validity_ms });

fn part(text: Option<&[u8]>, what: &str) -> Checked<Object> {
    let text = text.ok_or_else(|| Violation::from("it is not a header and claims with a dot between them"))?;
    let bytes = URL_SAFE_NO_PAD.decode(text);
    json::object(&bytes.map_err(|_| Violation::from(format!("{what} is not base64url without padding")))?, what)
}

impl Jws {
    /// The entry of `types` that allows tokens without a `typ` header. No wildcard implies it, and no media type has
    /// this name.
    pub const UNTYPED: &str = "<untyped>";
    /// The entry of `types` that allows fractions of a second in `exp`, `nbf` and `iat`. No wildcard implies it.
    pub const FRACTIONAL_TIME: &str = "<fractional-time>";

    /// The allowed values of `typ`: `types` without the entries that are options.
    #[must_use]
    pub fn token_types(&self) -> Patterns {
        let is_option = |entry: &str| [Self::UNTYPED, Self::FRACTIONAL_TIME].contains(&entry);
        self.types.iter().filter(|entry| !is_option(entry.as_str())).cloned().collect()
    }

    fn allows(&self, option: &str) -> bool {
        self.types.iter().any(|entry| entry.as_str() == option)
    }

    /// A claim in seconds since 1970, rounded down and up.
    fn seconds(&self, claims: &Object, name: &str) -> Checked<Option<(u64, u64)>> {
        match json::member(claims, name)? {
            None => Ok(None),
            Some(Json::Seconds(seconds)) => Ok(Some((*seconds, *seconds))),
            Some(Json::Fractional(down, up)) if self.allows(Self::FRACTIONAL_TIME) => Ok(Some((*down, *up))),
            Some(Json::Fractional(..)) => Err(Violation::from(format!(
                "`{name}` is not a whole number of seconds, and the rule lacks --allow-fractional-time"
            ))),
            Some(_) => Err(Violation::from(format!("`{name}` is not a whole number of seconds"))),
        }
    }

    fn admit_header(&self, signer: &Signer<'_>, header: &Object) -> Checked {
        for name in FORBIDDEN_HEADERS {
            if json::member(header, name)?.is_some() {
                return Err(Violation::from(format!("its header has `{name}`, which changes what is signed")));
            }
        }
        let algorithms = signer.key.suite().jws_algorithms();
        if !algorithms.contains(&json::text(header, "alg")?) {
            let word = if algorithms.len() > 1 { "neither" } else { "not" };
            return Err(Violation::from(format!("its `alg` is {word} {}", algorithms.join(" nor "))));
        }
        match json::member(header, "typ")? {
            None if self.allows(Self::UNTYPED) => Ok(()),
            None => Err(Violation::from("`typ` is missing, and the rule lacks --allow-untyped")),
            Some(_) => allow(&self.token_types(), "type", json::text(header, "typ")?),
        }
    }

    fn admit_audiences(&self, claims: &Object) -> Checked {
        let several = match json::member(claims, "aud")? {
            Some(Json::List(list)) if !list.is_empty() => list.as_slice(),
            Some(one @ Json::Text(_)) => std::slice::from_ref(one),
            _ => return Err(Violation::from("`aud` names no audience")),
        };
        several.iter().try_for_each(|audience| match audience {
            Json::Text(audience) => allow(&self.audiences, "audience", audience),
            _ => Err(Violation::from("`aud` contains a value that is not text")),
        })
    }
}

impl Typed for Jws {
    fn name(&self) -> &'static str {
        "jws"
    }
    fn check(&self) -> Checked {
        require_patterns(&self.types, "type")?;
        require_patterns(&self.issuers, "issuer")?;
        require_patterns(&self.audiences, "audience")?;
        require_max_validity(self.max_validity_ms)
    }
    fn admit(&self, signer: &Signer<'_>, payload: &[u8]) -> Checked {
        let mut parts = payload.split(|byte| *byte == b'.');
        let header = part(parts.next(), "the header")?;
        let claims = part(parts.next(), "the claims")?;
        if parts.next().is_some() {
            return Err(Violation::from("data follows the claims"));
        }
        self.admit_header(signer, &header)?;
        allow(&self.issuers, "issuer", json::text(&claims, "iss")?)?;
        self.admit_audiences(&claims)?;
        let begins = [self.seconds(&claims, "iat")?, self.seconds(&claims, "nbf")?].into_iter().flatten().min();
        let (_, until_s) = self.seconds(&claims, "exp")?.ok_or("`exp` is missing")?;
        signer.check_validity(self.max_validity_ms, begins.map(|(from_s, _)| from_s), until_s)
    }
}
