//! Checks the claims of a verified token against a role. A login role and an owner's auth role both become a [`Rule`], whose
//! fields name all that differs between them: an auth role decides as Vault does.

use serde_json::Value;
use symbolon_client::logins::TokenRule;
use symbolon_files::escape::excerpt;
use symbolon_protocol::internal::{check_subject, glob_matches};

use super::failure::{Failure, refused};
use super::jwt::Nonce;

/// The magnitude from which different integers share one floating-point value.
const INEXACT_FLOAT: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;

/// What a role requires of a token's claims.
pub(in crate::auth) struct Rule<'a> {
    /// The bounds on claims, all of which must be met.
    pub(in crate::auth) bounds: Vec<Bound<'a>>,
    pub(in crate::auth) globs: Globs,
    pub(in crate::auth) scalars: Scalars,
    /// The value that `sub` must have, if the role names one. It is never a glob.
    pub(in crate::auth) bound_subject: Option<&'a str>,
    /// The claim that says who logs in.
    pub(in crate::auth) subject: Location<'a>,
    pub(in crate::auth) party: Party<'a>,
    pub(in crate::auth) email: Email,
    pub(in crate::auth) user_info: UserInfo,
}

/// A claim, and the values of which it must have one.
pub(in crate::auth) struct Bound<'a> {
    pub(in crate::auth) claim: Location<'a>,
    pub(in crate::auth) allowed: Vec<Value>,
}

/// Where a claim is found.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::auth) enum Location<'a> {
    Name(&'a str),
    /// A JSON pointer (RFC 6901).
    Pointer(&'a str),
}

/// What a `*` in an allowed value stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::auth) enum Globs {
    AnyText,
    Literal,
}

/// How a claim that is a number or a boolean is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::auth) enum Scalars {
    /// The value is compared as text, and may be the subject.
    AsText,
    /// The value equals only a value of its own type. A number matches only if it is an integer, and not in a list.
    Typed,
}

/// What is required of the claim `azp`, which names the application that a token was issued to.
#[derive(Clone, Copy)]
pub(in crate::auth) enum Party<'a> {
    Any,
    /// If `azp` is among the token's audiences, it must be one of these. An ID token lists its own application in
    /// `aud`. In other tokens, such as those of Google's service accounts, `azp` names the caller.
    NoOtherAudience(&'a [&'a str]),
    /// The token is an ID token of this application (OpenID Connect Core, 3.1.3.7).
    Application(&'a str),
}

/// How the claim `email` is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::auth) enum Email {
    /// The claim is an address, whose domain is compared without case. A rule that relies on it refuses a token whose
    /// `email_verified` is false.
    Address,
    LikeAnyClaim,
}

/// Which value counts if the UserInfo endpoint and the token both have a claim.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::auth) enum UserInfo {
    TokenWins,
    /// The UserInfo value counts. The token's own value must meet the bounds too, and names the subject.
    Wins,
}

/// A token that meets a rule.
pub(in crate::auth) struct Accepted {
    pub(in crate::auth) subject: String,
    /// The token's claims, merged with those of the UserInfo endpoint.
    pub(in crate::auth) claims: Value,
}

impl<'a> Location<'a> {
    /// Parses a claim's name, or a JSON pointer if the text starts with a slash.
    pub(in crate::auth) fn of(text: &'a str) -> Self {
        if text.starts_with('/') { Self::Pointer(text) } else { Self::Name(text) }
    }

    pub(in crate::auth) fn find(self, claims: &Value) -> Option<&Value> {
        match self {
            Self::Name(name) => claims.get(name),
            Self::Pointer(pointer) => claims.pointer(pointer),
        }
    }

    fn is(self, name: &str) -> bool {
        match self {
            Self::Name(own) => own == name,
            Self::Pointer(pointer) => pointer.strip_prefix('/') == Some(name),
        }
    }
}

impl std::fmt::Display for Location<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (Self::Name(text) | Self::Pointer(text)) = self;
        write!(f, "the claim `{}`", excerpt(text))
    }
}

impl<'a> Rule<'a> {
    /// The rule of a login role that accepts tokens for `audiences`.
    pub(super) fn of_login_role(role: &'a TokenRule, audiences: &'a [&'a str]) -> Self {
        let mut bounds = Vec::new();
        for (name, patterns) in &role.claims {
            let allowed = patterns.iter().map(|pattern| pattern.as_str().into()).collect();
            bounds.push(Bound { claim: Location::of(name), allowed });
        }
        let decides_party = bounds.iter().any(|bound| bound.claim.is("azp"));
        Self {
            bounds,
            globs: Globs::AnyText,
            scalars: Scalars::AsText,
            bound_subject: None,
            subject: Location::of(&role.subject_claim),
            party: if decides_party { Party::Any } else { Party::NoOtherAudience(audiences) },
            email: Email::Address,
            user_info: UserInfo::TokenWins,
        }
    }

    pub(in crate::auth) fn check(
        &self,
        mut claims: Value,
        user_info: Option<&Value>,
        nonce: Nonce<'_>,
    ) -> Result<Accepted, Failure> {
        nonce.check(&claims)?;
        self.party.check(&claims)?;
        add_user_info(&mut claims, user_info);
        self.check_bounds(&claims)?;
        let subject = self.subject(&claims)?;
        if let Some(user_info) = user_info.filter(|info| self.user_info == UserInfo::Wins && is_about(info, &claims)) {
            let signed = std::mem::replace(&mut claims, user_info.clone());
            add_user_info(&mut claims, Some(&signed));
            self.check_bounds(&claims)?;
        }
        Ok(Accepted { subject, claims })
    }

    fn check_bounds(&self, claims: &Value) -> Result<(), Failure> {
        if self.bound_subject.is_some_and(|bound| claims.get("sub").is_none_or(|given| given != bound)) {
            return refused("the token has another subject than `bound_subject`");
        }
        for Bound { claim, allowed } in &self.bounds {
            if !self.values(*claim, claims).iter().any(|given| allowed.iter().any(|one| self.allows(one, given))) {
                return refused(format!("{claim} does not have a value that the role allows"));
            }
        }
        if self.is_email_verified(claims) == Some(false) {
            return refused("the issuer has not verified the email address");
        }
        Ok(())
    }

    /// The values of a claim that may meet a bound.
    fn values(&self, location: Location<'_>, claims: &Value) -> Vec<Value> {
        let Some(claim) = location.find(claims) else { return Vec::new() };
        let given = items(claim).iter();
        let mut values: Vec<Value> = match self.scalars {
            Scalars::AsText => given.filter_map(text).map(Value::from).collect(),
            Scalars::Typed => {
                given.filter(|one| !one.is_null() && (!one.is_number() || claim.is_i64())).cloned().collect()
            }
        };
        if self.email == Email::Address && location.is("email") {
            let folded = Vec::from_iter(values.iter().filter_map(Value::as_str).filter_map(with_lowercase_domain));
            values.extend(folded.into_iter().map(Value::from));
        }
        values
    }

    fn allows(&self, allowed: &Value, given: &Value) -> bool {
        match (self.globs, allowed, given) {
            (Globs::AnyText, Value::String(glob), Value::String(text)) => glob_matches(glob, text),
            _ => allowed == given,
        }
    }

    /// Whether the issuer has verified the email address that the rule relies on. `None` if it does not say.
    pub(super) fn is_email_verified(&self, claims: &Value) -> Option<bool> {
        let is_relied_on = self.subject.is("email") || self.bounds.iter().any(|bound| bound.claim.is("email"));
        if self.email != Email::Address || !is_relied_on {
            return Some(true);
        }
        let verified = claims.get("email_verified").filter(|verified| !verified.is_null())?;
        Some(verified == true || verified == "true")
    }

    pub(in crate::auth) fn subject(&self, claims: &Value) -> Result<String, Failure> {
        let location = self.subject;
        let claim = location.find(claims).filter(|claim| claim.is_string() || self.scalars == Scalars::AsText);
        if claim.is_some_and(is_rounded) {
            return refused(format!("{location} is a number that cannot be read exactly: have it sent as a string"));
        }
        match claim.and_then(text).filter(|subject| check_subject(subject).is_ok()) {
            Some(subject) => Ok(subject),
            None => refused(format!("{location} is missing, or is not a valid subject")),
        }
    }
}

impl Party<'_> {
    fn check(self, claims: &Value) -> Result<(), Failure> {
        const ANOTHER: &str = "the token was issued to another application, which its `azp` names";
        let audiences = claims.get("aud").and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
        match (self, claims.get("azp")) {
            (Self::NoOtherAudience(own), Some(party))
                if audiences.contains(party) && own.iter().all(|own| party != own) =>
            {
                refused(format!("{ANOTHER}; a role accepts that with `--claim azp=`"))
            }
            (Self::Application(_), _) if claims.get("sub").and_then(Value::as_str).is_none_or(str::is_empty) => {
                refused("the token has no subject")
            }
            (Self::Application(own), Some(party)) if party != own => refused(ANOTHER),
            (Self::Application(_), None) if audiences.len() > 1 => {
                refused("the token has several audiences, and no `azp`")
            }
            _ => Ok(()),
        }
    }
}

/// The items of a list, or else the value itself.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Whether a number may have lost digits in parsing.
fn is_rounded(value: &Value) -> bool {
    value.is_f64() && value.as_f64().is_some_and(|number| number.abs() >= INEXACT_FLOAT)
}

fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) if is_rounded(value) => None,
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// An address with its domain in lower case. Only the part before that may depend on case.
fn with_lowercase_domain(address: &str) -> Option<String> {
    let (local, domain) = address.rsplit_once('@')?;
    Some(format!("{local}@{}", domain.to_ascii_lowercase()))
}

fn is_about(user_info: &Value, claims: &Value) -> bool {
    user_info.get("sub").is_some_and(|sub| claims.get("sub") == Some(sub))
}

/// Adds the claims that only the UserInfo endpoint has, if they are about the same subject.
fn add_user_info(claims: &mut Value, user_info: Option<&Value>) {
    let user_info = user_info.filter(|info| is_about(info, claims));
    let (Some(claims), Some(Value::Object(more))) = (claims.as_object_mut(), user_info) else { return };
    // `email_verified` counts only beside the address that it is about.
    let has_other_email = claims.get("email").is_some_and(|email| more.get("email") != Some(email));
    if !claims.contains_key("email") && more.contains_key("email") {
        claims.remove("email_verified");
    }
    for (name, value) in more {
        // Only the signed token says which sign-in it belongs to.
        if name == "nonce" || (has_other_email && name == "email_verified") {
            continue;
        }
        claims.entry(name).or_insert_with(|| value.clone());
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
