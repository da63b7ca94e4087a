//! Values that a login must match exactly. One that no token has would be stored, and then guard nothing or admit nobody.

use symbolon_client::oidc::Web;
use symbolon_files::escape;

const SEVERAL: &str = "give each subject as an argument of its own, without commas";

/// Text without the blanks and invisible characters that copying adds.
pub(crate) fn text(given: &str) -> Result<String, &'static str> {
    if given.trim() != given {
        return Err("it starts or ends with a space, which would have to match too");
    }
    if escape::line(given) != given {
        return Err("it has an invisible character, which would have to match too");
    }
    Ok(given.to_owned())
}

/// A token's `iss`.
pub(crate) fn issuer(given: &str) -> Result<String, &'static str> {
    if given.contains("/.well-known/") {
        return Err("give the `issuer` that the discovery document names, usually the part before /.well-known/");
    }
    text(given)
}

/// A warning about an issuer whose keys no agent can find by itself.
pub(crate) fn undiscoverable(issuer: &str) -> Option<String> {
    let remedy = "give each broker a [[login.issuer]] for it, with `keys_url` or `keys_file`";
    let is_usable = issuer.starts_with("https://") || Web::default().receiver(issuer).is_ok();
    (!is_usable).then(|| format!("`{issuer}` is not an https URL, so its keys cannot be discovered: {remedy}"))
}

/// Parses a subject that a client logs in as.
pub(crate) fn subject(given: &str) -> Result<String, &'static str> {
    if given.contains('*') {
        return Err("a subject is matched exactly, without wildcards");
    }
    let addresses = given.split([',', ';', ' ']).filter(|part| part.contains('@')).count();
    // A person's name, such as `Doe, Jane`, has a blank after its comma.
    let has_bare_comma = given.split(',').skip(1).any(|part| !part.starts_with(' '));
    if !is_distinguished_name(given) && (addresses > 1 || has_bare_comma) {
        return Err(SEVERAL);
    }
    text(given)
}

/// Whether a text starts with an attribute, as in `CN=Doe\, Jane,OU=Ops`.
fn is_distinguished_name(text: &str) -> bool {
    text.split_once('=').is_some_and(|(attribute, _)| attribute.chars().all(|c| c.is_ascii_alphanumeric() || c == '.'))
}

/// What is probably a mistake in a value that may also be meant.
pub(crate) fn doubt(value: &str) -> Option<String> {
    if value.contains('*') {
        return Some(format!("`{value}` is matched exactly: * is not a wildcard here"));
    }
    let unescaped = value.replace(r"\,", "");
    let has_only_attributes = unescaped.split(',').all(|part| part.contains('='));
    let is_list = unescaped.contains(',') && (!has_only_attributes || value.matches('@').count() > 1);
    is_list.then(|| format!("`{value}` is one value, comma included"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_is_one_exact_value() {
        for good in
            ["alice@example.com", "CN=Alice,OU=Ops", "Doe, Jane", "repo:acme/shop:ref:refs/heads/main", "Müller"]
        {
            assert_eq!(subject(good).as_deref(), Ok(good));
        }
        for (name, is_doubtful) in [
            (r"CN=Doe\, Jane,OU=Ops", false),
            ("CN=a,O=Acme,Inc", true),
            ("CN=Alice,alice@example.com", true),
            ("uid=a@x,uid=b@y", true),
        ] {
            assert_eq!((subject(name).as_deref(), doubt(name).is_some()), (Ok(name), is_doubtful));
        }
        for several in
            ["a@example.com,a@corp.example", "a@example.com, a@corp.example", "a@x;a@y", "a@x a@y", "a,b", "a,"]
        {
            assert_eq!(subject(several), Err(SEVERAL), "{several}");
        }
        for unmatchable in ["alice ", " alice", "alice\u{a0}", "\u{feff}alice", "ali\u{200b}ce", "*@example.com"] {
            assert!(subject(unmatchable).is_err(), "{unmatchable}");
        }
    }
}
