//! Checks the registered claims (RFC 7519, section 4.1) of a token whose signature was verified.

use serde::Deserialize;
use serde_json::Value;

use crate::auth::login::failure::{Failure, refused};

const NOT_YET_VALID: &str = "the token is not valid yet";

/// What a token must have.
pub(in crate::auth) struct Expected<'a> {
    pub(in crate::auth) issuer: Option<&'a str>,
    /// The token must name one of these audiences. If the list is empty, the token must name none.
    pub(in crate::auth) audiences: Vec<&'a str>,
    /// The allowed algorithms; empty allows all.
    pub(in crate::auth) algorithms: &'a [String],
    pub(in crate::auth) leeway_s: u64,
    /// Whether Kubernetes reviews the token afterwards. The token of a legacy Secret has neither an audience nor an
    /// expiry.
    pub(in crate::auth) is_reviewed: bool,
    /// Whether keys without an id are skipped if the token names a key id.
    pub(in crate::auth) needs_key_id: bool,
}

/// The registered claims. Parsing refuses a token that has one of them twice.
#[derive(Deserialize)]
struct Registered {
    iss: Option<Value>,
    aud: Option<Value>,
    #[serde(default, deserialize_with = "even_if_null")]
    exp: Option<Value>,
    #[serde(default, deserialize_with = "even_if_null")]
    nbf: Option<Value>,
    sub: Option<Value>,
}

/// Deserialises a member for which `null` is an invalid value, and does not mean absent.
pub(super) fn even_if_null<'de, D: serde::Deserializer<'de>>(claim: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(claim).map(Some)
}

impl Expected<'_> {
    /// Parses the claims of a token, and returns them if they are as expected at this time.
    pub(super) fn check(&self, json: &[u8], now_s: u64) -> Result<Value, Failure> {
        let (Ok(claims @ Value::Object(_)), Ok(registered)) =
            (serde_json::from_slice(json), serde_json::from_slice::<Registered>(json))
        else {
            return refused("the token's claims are not a JSON object, or repeat a name");
        };
        if registered.sub.as_ref().is_some_and(|sub| sub.is_array() || sub.is_object()) {
            return Err(invalid_claim("sub"));
        }
        self.check_validity(&registered, now_s)?;
        self.check_issuer(&registered)?;
        self.check_audience(&registered)?;
        check_age(&claims, now_s, self.leeway_s)?;
        Ok(claims)
    }

    fn check_validity(&self, registered: &Registered, now_s: u64) -> Result<(), Failure> {
        match seconds("exp", registered.exp.as_ref())? {
            None if !self.is_reviewed => return Err(invalid_claim("exp")),
            Some(end) if end < now_s.saturating_sub(self.leeway_s) => {
                return Err(Failure::Expired("the token has expired".to_owned()));
            }
            _ => {}
        }
        match seconds("nbf", registered.nbf.as_ref())? {
            Some(start) if start > now_s.saturating_add(self.leeway_s) => refused(NOT_YET_VALID),
            _ => Ok(()),
        }
    }

    fn check_issuer(&self, registered: &Registered) -> Result<(), Failure> {
        let Some(expected) = self.issuer else { return Ok(()) };
        let issuers = registered.iss.as_ref().and_then(strings).ok_or_else(|| invalid_claim("iss"))?;
        if issuers.contains(&expected) { Ok(()) } else { refused("the token is from another issuer") }
    }

    fn check_audience(&self, registered: &Registered) -> Result<(), Failure> {
        if registered.aud.is_none() && (self.audiences.is_empty() || self.is_reviewed) {
            return Ok(());
        }
        let audiences = registered.aud.as_ref().and_then(strings).ok_or_else(|| invalid_claim("aud"))?;
        if audiences.iter().any(|audience| self.audiences.contains(audience)) {
            Ok(())
        } else {
            refused("the token is for another audience")
        }
    }
}

fn invalid_claim(name: &str) -> Failure {
    Failure::Refused(format!("the token has no valid claim `{name}`"))
}

/// The time in a claim that the token may lack. A fraction is rounded.
fn seconds(name: &str, claim: Option<&Value>) -> Result<Option<u64>, Failure> {
    let Some(claim) = claim else { return Ok(None) };
    let time = claim.as_f64().filter(|time| (0.0..u64::MAX as f64).contains(time));
    claim.as_u64().or(time.map(|time| time.round() as u64)).map(Some).ok_or_else(|| invalid_claim(name))
}

/// The content of a claim that is one string, or a list of strings.
fn strings(claim: &Value) -> Option<Vec<&str>> {
    claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice).iter().map(Value::as_str).collect()
}

/// The time in seconds at a JSON pointer, given as a number or a numeric string. `name` names the claim in an error.
fn time_at(claims: &Value, pointer: &str, name: &str) -> Result<Option<f64>, Failure> {
    let Some(time) = claims.pointer(pointer).filter(|time| !time.is_null()) else { return Ok(None) };
    let seconds = time.as_f64().or_else(|| time.as_str()?.parse().ok());
    seconds.filter(|seconds| seconds.is_finite()).map(Some).ok_or_else(|| invalid_claim(name))
}

/// Checks when the token was issued, and when Kubernetes meant it to end. Each may be absent, or a number in a string.
pub(super) fn check_age(claims: &Value, now_s: u64, leeway_s: u64) -> Result<(), Failure> {
    if time_at(claims, "/iat", "iat")?.is_some_and(|issued| issued > now_s.saturating_add(leeway_s) as f64) {
        return refused(format!("{NOT_YET_VALID}: its `iat` lies in the future"));
    }
    // Kubernetes gives a pod's default token a year, for old clients. This is the end that was asked for, and the
    // kubelet replaces the token well before it.
    if time_at(claims, "/kubernetes.io/warnafter", "warnafter")?
        .is_some_and(|end| end < now_s.saturating_sub(leeway_s) as f64)
    {
        let reason = "the token has expired by its `warnafter`: read the pod's token file again for each login";
        return Err(Failure::Expired(reason.to_owned()));
    }
    Ok(())
}
