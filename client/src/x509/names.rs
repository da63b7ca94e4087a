//! Subjects and alternative names: their syntax, and name constraints.

use std::net::IpAddr;

use rustls::pki_types::DnsName;
use x509_cert::der::asn1::Ia5String;
use x509_cert::der::oid::db::rfc4519;
use x509_cert::ext::pkix::NameConstraints;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::name::Name;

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
        return Err("a common name (CN) has at most 64 characters");
    }
    Ok(())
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
    let is_absolute = text.split_once(':').is_some_and(|(scheme, rest)| {
        let is_scheme = scheme.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte));
        is_scheme && scheme.starts_with(char::is_alphabetic) && !rest.is_empty()
    });
    let uri = Ia5String::new(text).ok().filter(|_| is_absolute && text.bytes().all(|byte| byte.is_ascii_graphic()));
    uri.map(GeneralName::UniformResourceIdentifier).ok_or("an absolute URI in ASCII, without spaces, is expected")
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

/// Whether name constraints permit a DNS name or an address (RFC 5280, 4.2.1.10). Other kinds of names pass.
pub(super) fn is_permitted(constraints: &NameConstraints, name: &GeneralName) -> bool {
    let [permitted, excluded] = [&constraints.permitted_subtrees, &constraints.excluded_subtrees]
        .map(|subtrees| Vec::from_iter(subtrees.iter().flatten().filter_map(|subtree| lies_in(name, &subtree.base))));
    (permitted.is_empty() || permitted.contains(&true)) && !excluded.contains(&true)
}

/// None if the subtree is about another kind of name.
fn lies_in(name: &GeneralName, subtree: &GeneralName) -> Option<bool> {
    match (name, subtree) {
        (GeneralName::DnsName(name), GeneralName::DnsName(base)) => {
            let [name, base] = [name, base].map(|text| text.as_str().to_ascii_lowercase());
            let is_boundary =
                |rest: &str| rest.is_empty() || rest.ends_with('.') || base.is_empty() || base.starts_with('.');
            Some(name.strip_suffix(&base).is_some_and(is_boundary))
        }
        (GeneralName::IpAddress(address), GeneralName::IpAddress(base)) => {
            let (address, (network, mask)) = (address.as_bytes(), base.as_bytes().split_at(base.as_bytes().len() / 2));
            let mut bytes = address.iter().zip(network).zip(mask);
            Some(
                address.len() == network.len()
                    && bytes.all(|((address, network), mask)| (address ^ network) & mask == 0),
            )
        }
        _ => None,
    }
}
