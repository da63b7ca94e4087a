//! Subjects and alternative names: their syntax.

use std::net::{IpAddr, Ipv6Addr};

use rustls::pki_types::DnsName;
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::asn1::{Ia5String, PrintableStringRef};
use x509_cert::der::oid::db::rfc4519;
use x509_cert::der::{Tag, Tagged as _};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::name::Name;

/// What the path, the query and the fragment of a URI may have beside letters and digits (RFC 3986).
const URI_PUNCTUATION: &str = "-._~!$&'()*+,;=:@/?%";

/// The refusal of a common name that is too long.
pub const LONG_COMMON_NAME: &str = "a common name (CN) must have at most 64 characters";

/// The text of an attribute; none if it has another type, or bytes that its string type does not allow.
fn text_of(attribute: &AttributeTypeAndValue) -> Option<String> {
    let bytes = attribute.value.value();
    let utf8 = || std::str::from_utf8(bytes).ok().map(str::to_owned);
    match attribute.value.tag() {
        Tag::Utf8String => utf8(),
        Tag::PrintableString => utf8().filter(|text| is_printable(text)),
        Tag::Ia5String => utf8().filter(|text| text.is_ascii()),
        Tag::NumericString => utf8().filter(|text| text.bytes().all(|byte| byte.is_ascii_digit() || byte == b' ')),
        Tag::TeletexString => utf8().or_else(|| Some(bytes.iter().copied().map(char::from).collect())),
        Tag::BmpString => {
            let (units, rest) = bytes.as_chunks::<2>();
            let characters = units.iter().map(|unit| char::from_u32(u16::from_be_bytes(*unit).into()));
            characters.collect::<Option<String>>().filter(|_| rest.is_empty())
        }
        _ => None,
    }
}

/// Whether a PrintableString can hold a text.
pub fn is_printable(text: &str) -> bool {
    PrintableStringRef::new(text).is_ok()
}

/// Refuses a name that verifiers cannot read, or that exceeds the bounds of RFC 5280 which they enforce.
pub fn check_name(name: &Name) -> Result<(), &'static str> {
    let is_bits =
        |one: &AttributeTypeAndValue| one.oid == rfc4519::X_500_UNIQUE_IDENTIFIER && one.value.tag() == Tag::BitString;
    for attribute in name.iter().filter(|one| !is_bits(one)) {
        let text = text_of(attribute);
        if attribute.oid == rfc4519::COUNTRY_NAME
            && !text.as_ref().is_some_and(|code| code.len() == 2 && code.bytes().all(|byte| byte.is_ascii_alphabetic()))
        {
            return Err("a country (C) must be a code of two letters, such as DE");
        }
        let text = text.ok_or(match attribute.value.tag() {
            Tag::Ia5String => "an emailAddress, a DC and any other IA5String must be ASCII: write a domain in punycode",
            Tag::PrintableString => {
                "a serialNumber or other PrintableString may have only ASCII letters, digits, spaces and '()+,-./:=?"
            }
            _ => "an attribute of the name is not valid text",
        })?;
        if text.contains(char::is_control) {
            return Err("a subject must not have control characters");
        }
        if attribute.oid == rfc4519::COMMON_NAME && text.chars().count() > 64 {
            return Err(LONG_COMMON_NAME);
        }
    }
    Ok(())
}

/// The parts of a name, without the differences in string type, letter case and spacing that RFC 5280 ignores.
pub(super) fn comparable(name: &Name) -> Vec<Vec<String>> {
    let plain = |attribute: &AttributeTypeAndValue| {
        let text = text_of(attribute).unwrap_or_else(|| String::from_utf8_lossy(attribute.value.value()).into_owned());
        let text = text.to_ascii_lowercase();
        format!("{}={}", attribute.oid, Vec::from_iter(text.split_ascii_whitespace()).join(" "))
    };
    name.iter_rdn().map(|part| part.iter().map(plain).collect()).collect()
}

/// Whether two names are equal under RFC 5280. OpenSSL and Java compare this way; Go, GnuTLS and others compare bytes.
pub fn is_same_name(one: &Name, other: &Name) -> bool {
    comparable(one) == comparable(other)
}

/// Warns if two names are equal under RFC 5280, but not byte for byte.
pub fn encoding_warning(one: &Name, other: &Name) -> Option<String> {
    (one != other && is_same_name(one, other)).then(|| {
        format!("the name `{one}` is encoded in two ways, which Go, GnuTLS and other verifiers take for two CAs")
    })
}

/// The first of some existing names that has the attributes of a new one, or else the new one. A CA must keep the bytes of its
/// name (RFC 5280, 4.1.2.6), and parameters say nothing about string types, order or grouping.
pub fn as_encoded_before<'a>(new: Name, existing: impl IntoIterator<Item = &'a Name>) -> Name {
    let attributes = |name: &Name| {
        let mut all = name.iter().map(|one| Some((one.oid, text_of(one)?))).collect::<Option<Vec<_>>>()?;
        all.sort();
        Some(all)
    };
    let wanted = attributes(&new);
    existing.into_iter().find(|name| wanted.is_some() && attributes(name) == wanted).cloned().unwrap_or(new)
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
        return Err("a URI must encode special characters as % and two hexadecimal digits");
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

/// Whether a text is an email address in ASCII, without quoting.
pub fn is_mailbox(text: &str) -> bool {
    text.split_once('@').is_some_and(|(local, host)| {
        let is_host = DnsName::try_from(host).is_ok() && !host.ends_with('.');
        is_host && !local.is_empty() && consists_of(local, "!#$%&'*+-/=?^_`{|}~.")
    })
}

/// Whether a requested name has the syntax of its kind.
pub fn is_well_formed(name: &GeneralName) -> bool {
    match name {
        GeneralName::DnsName(text) => dns_name(text.as_str()).is_ok_and(|parsed| parsed == *name),
        GeneralName::UniformResourceIdentifier(text) => uri(text.as_str()).is_ok(),
        GeneralName::IpAddress(bytes) => [4, 16].contains(&bytes.as_bytes().len()),
        GeneralName::Rfc822Name(text) => is_mailbox(text.as_str()),
        GeneralName::DirectoryName(name) => check_name(name).is_ok(),
        _ => true,
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn each_attribute_has_only_what_its_string_type_allows() {
        let check = |text: &str| check_name(&text.parse().unwrap());
        for text in ["CN=Köln_*", "emailAddress=a_b@example.org", "serialNumber=A-1", "CN=#1e0200e4", "CN=#1401e4"] {
            assert_eq!(check(text), Ok(()), "{text}");
        }
        let second_is_long = format!("CN={},CN=a", "a".repeat(65));
        let typed = ["emailAddress=jö@example.org", "DC=bücher", "serialNumber=a_1", "serialNumber=ä", "C=D1"];
        let escaped = [r"CN=\ff", r"CN=a\00b", r"O=a\0ab", "CN=#0500", "CN=#020101", "CN=#1e0100", "CN=#1e02d800"];
        for text in typed.into_iter().chain(escaped).chain([second_is_long.as_str()]) {
            assert!(check(text).is_err(), "{text}");
        }
        assert!(is_mailbox("a.b+c@example.org"));
        assert!(!["a", "@a", "a@", "a b@c", "a@b@c", "a\0@b", "a@b\0.c", "a@.b"].into_iter().any(is_mailbox));
    }

    #[test]
    fn a_name_keeps_its_earlier_bytes() {
        let name = |text: &str| text.parse::<Name>().unwrap();
        // PrintableString, BMPString, and another order and grouping.
        for earlier in ["CN=#130141,O=B,O=C", "CN=#1e020041,O=B,O=C", "O=B+O=C,CN=A"].map(name) {
            assert_eq!(as_encoded_before(name("CN=A,O=B,O=C"), [&name("CN=A"), &earlier]), earlier);
            assert_eq!(as_encoded_before(name("CN=A,O=B"), [&earlier]), name("CN=A,O=B"));
        }
        let warns = |other| encoding_warning(&name("CN=A"), &name(other)).is_some();
        assert_eq!(["CN=A", "CN=B", "CN=a", "CN=#130141"].map(warns), [false, false, true, true]);
    }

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
