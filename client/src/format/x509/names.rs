//! Subjects and alternative names: their syntax.

use std::net::{IpAddr, Ipv6Addr};

use rustls::pki_types::DnsName;
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::asn1::Ia5String;
use x509_cert::der::oid::db::rfc4519;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::name::Name;

/// What the path, the query and the fragment of a URI may have beside letters and digits (RFC 3986).
const URI_PUNCTUATION: &str = "-._~!$&'()*+,;=:@/?%";

/// The refusal of a common name that is too long.
pub const LONG_COMMON_NAME: &str = "a common name (CN) has at most 64 characters";

/// The bounds of RFC 5280 that verifiers enforce.
pub fn check_name(name: &Name) -> Result<(), &'static str> {
    for attribute in name.iter() {
        let value = attribute.value.value();
        if attribute.oid == rfc4519::COUNTRY_NAME
            && !matches!(value, [_, _] if value.iter().all(u8::is_ascii_alphabetic))
        {
            return Err("a country (C) is a code of two letters, such as DE");
        }
    }
    let common_name = name.common_name().ok().flatten();
    if common_name.is_some_and(|name| name.value().chars().count() > 64) {
        return Err(LONG_COMMON_NAME);
    }
    Ok(())
}

/// The parts of a name, without the differences in string type, letter case and spacing that verifiers ignore.
pub(super) fn comparable(name: &Name) -> Vec<Vec<String>> {
    let plain = |attribute: &AttributeTypeAndValue| {
        let text = String::from_utf8_lossy(attribute.value.value()).to_ascii_lowercase();
        format!("{}={}", attribute.oid, Vec::from_iter(text.split_ascii_whitespace()).join(" "))
    };
    name.iter_rdn().map(|part| part.iter().map(plain).collect()).collect()
}

/// Whether verifiers take two names for one.
pub fn is_same_name(one: &Name, other: &Name) -> bool {
    comparable(one) == comparable(other)
}

/// An alternative name as OpenSSL prints it.
pub fn describe(name: &GeneralName) -> String {
    match name {
        GeneralName::DnsName(name) => format!("DNS:{name}"),
        GeneralName::Rfc822Name(name) => format!("email:{name}"),
        GeneralName::UniformResourceIdentifier(name) => format!("URI:{name}"),
        GeneralName::IpAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes.as_bytes()).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes.as_bytes()).map(IpAddr::from));
            address.map_or_else(|_| format!("{name:?}"), |address| format!("IP:{address}"))
        }
        GeneralName::DirectoryName(name) => format!("DirName:{name}"),
        other => format!("{other:?}"),
    }
}

/// Parses a DNS name, which may start with `*.`.
pub fn dns_name(text: &str) -> Result<GeneralName, &'static str> {
    let text = text.trim().trim_end_matches('.');
    let name = DnsName::try_from(text.strip_prefix("*.").unwrap_or(text)).ok().and(Ia5String::new(text).ok());
    name.map(GeneralName::DnsName).ok_or("a DNS name in ASCII (punycode) is expected; addresses take --ip")
}

/// Parses an absolute URI.
pub fn uri(text: &str) -> Result<GeneralName, &'static str> {
    if text.len() > 2048 {
        return Err("a URI has at most 2,048 bytes");
    }
    let (scheme, rest) = text.split_once(':').unwrap_or_default();
    let is_scheme = scheme.starts_with(char::is_alphabetic) && consists_of(scheme, "+-.");
    let is_absolute = is_scheme && !rest.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
    let Some(uri) = Ia5String::new(text).ok().filter(|_| is_absolute) else {
        return Err("an absolute URI in ASCII, without spaces, is expected");
    };
    let (authority, tail) = split_authority(rest);
    let is_escape = |after: &str| after.get(..2).is_some_and(|digits| hex::decode(digits).is_ok());
    let (located, fragment) = tail.split_once('#').unwrap_or((tail, ""));
    let is_escaped = [located, fragment].iter().all(|part| consists_of(part, URI_PUNCTUATION));
    if !is_escaped || !rest.split('%').skip(1).all(is_escape) {
        return Err("a URI writes special characters as % and two hexadecimal digits");
    }
    if host_of(authority).is_none() {
        return Err("the URI has a malformed host or port");
    }
    Ok(GeneralName::UniformResourceIdentifier(uri))
}

/// Whether a text has only ASCII letters, digits and some other characters.
pub(super) fn consists_of(text: &str, others: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c))
}

/// Splits what follows a URI's scheme into its authority, which may be empty, and the rest.
fn split_authority(after_scheme: &str) -> (&str, &str) {
    match after_scheme.strip_prefix("//") {
        Some(rest) => rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len())),
        None => ("", after_scheme),
    }
}

/// The host in a URI's authority, which may be empty; none if the authority is malformed.
fn host_of(authority: &str) -> Option<&str> {
    let (user, address) = authority.split_once('@').unwrap_or(("", authority));
    let (host, port) = address.rsplit_once(':').filter(|_| !address.ends_with(']')).unwrap_or((address, ""));
    let is_label = |label: &str| !label.is_empty() && consists_of(label, "-_~!$&'()*+,;=");
    let is_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => host.is_empty() || host.split('.').all(is_label),
    };
    (is_host && consists_of(user, URI_PUNCTUATION) && port.bytes().all(|byte| byte.is_ascii_digit())).then_some(host)
}

/// The host of a URI, unless it has none or that is an address.
pub(super) fn domain_of(uri: &str) -> Option<&str> {
    let host = host_of(split_authority(uri.split_once(':')?.1).0)?;
    Some(host).filter(|host| !host.is_empty() && !host.starts_with('[') && host.parse::<IpAddr>().is_err())
}

/// Whether a requested name is one that [`dns_name`] or [`uri`] would produce.
pub fn is_well_formed(name: &GeneralName) -> bool {
    match name {
        GeneralName::DnsName(text) => dns_name(text.as_str()).is_ok_and(|parsed| parsed == *name),
        GeneralName::UniformResourceIdentifier(text) => uri(text.as_str()).is_ok(),
        GeneralName::IpAddress(bytes) => [4, 16].contains(&bytes.as_bytes().len()),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_uri_has_the_syntax_of_rfc_3986() {
        for (text, domain) in [
            ("spiffe://example.org/ns/a_b", Some("example.org")),
            ("https://ann:x@A.example:8443/a%20b?c=d/e#f", Some("A.example")),
            ("https://a.example?b@c.example", Some("a.example")),
            ("ldap:///CN=A%20B,DC=example?certificateRevocationList?base", None),
            ("https://[::1]/", None),
            ("https://[::1]:8/", None),
            ("https://10.0.0.1/", None),
            ("urn:uuid:1-2", None),
        ] {
            assert!(uri(text).is_ok(), "{text}");
            assert_eq!(domain_of(text), domain, "{text}");
        }
        let hosts = ["a..b", ".a", "a.", "a:x", "[x", "[x]", "%41", "a@b@c", "a\\@b", "a b", "ä"];
        let paths = ["%zz", "%4", "%", "<b>", "{b}", "b#c#d", "[b]"];
        let hosts = hosts.map(|host| format!("https://{host}/"));
        let paths = paths.map(|path| format!("https://a/{path}"));
        for text in hosts.iter().chain(&paths).map(String::as_str).chain(["", "a", "a:", "1:a", "/a:b"]) {
            assert!(uri(text).is_err(), "{text}");
        }
    }
}
