//! Subject alternative names.

use std::net::IpAddr;
use std::str::FromStr;

use x509_cert::ext::pkix::name::GeneralName;

use super::X509;
use crate::model::payload::pattern::{allow, covers};
use crate::model::payload::{Checked, Pattern, Patterns, Violation};

/// One address, or a network such as `10.0.0.0/8`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IpNetwork {
    address: IpAddr,
    host_bits: u32,
}

impl FromStr for IpNetwork {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "an IP address, or a network such as 10.0.0.0/8, is expected";
        let (address, length) = text.split_once('/').map_or((text, None), |(address, length)| (address, Some(length)));
        let address: IpAddr = address.parse().map_err(|_| EXPECTED)?;
        let bits: u32 = if address.is_ipv4() { 32 } else { 128 };
        let host_bits = length.map_or(Some(0), |length| bits.checked_sub(length.parse().ok()?)).ok_or(EXPECTED)?;
        Ok(Self { address, host_bits })
    }
}

impl IpNetwork {
    fn contains(self, other: IpAddr) -> bool {
        let difference = match (self.address, other) {
            (IpAddr::V4(own), IpAddr::V4(other)) => u128::from(own.to_bits() ^ other.to_bits()),
            (IpAddr::V6(own), IpAddr::V6(other)) => own.to_bits() ^ other.to_bits(),
            _ => return false,
        };
        difference.unbounded_shr(self.host_bits) == 0
    }
}

/// Whether a text is a host name, optionally with a leading `*.` wildcard.
pub(super) fn is_dns_name(name: &str) -> bool {
    name.strip_prefix("*.").unwrap_or(name).split('.').all(is_dns_label)
}

/// Whether a text is one label of a host name. Underscores are allowed.
fn is_dns_label(label: &str) -> bool {
    let is_plain = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));
    is_plain && (1..=63).contains(&label.len())
}

/// Whether a URI is printable ASCII without dot segments, which could escape the path that a pattern allows.
fn is_plain_uri(uri: &str) -> bool {
    let lower = uri.to_ascii_lowercase().replace("%2e", ".").replace("%2f", "/");
    let has_dots = lower.split(['/', '\\', '?', '#']).any(|segment| matches!(segment, "." | ".."));
    uri.contains(':') && uri.bytes().all(|byte| byte.is_ascii_graphic()) && !has_dots
}

/// Checks that a name matches one of the patterns, as [`allow`] does, but ignoring ASCII case, as host names do.
pub(super) fn allow_any_case(patterns: &Patterns, what: &str, name: &str) -> Checked {
    let lower = name.to_ascii_lowercase();
    let is_covered = patterns.iter().any(|pattern| covers(&pattern.as_str().to_ascii_lowercase(), &lower));
    if is_covered && !name.contains(char::is_control) { Ok(()) } else { allow(patterns, what, name) }
}

pub(super) fn admit_alternative_name(rule: &X509, name: &GeneralName) -> Checked {
    match name {
        GeneralName::DnsName(name) if is_dns_name(name.as_str()) => {
            allow_any_case(&rule.dns_names, "DNS name", name.as_str())
        }
        GeneralName::UniformResourceIdentifier(uri) if is_plain_uri(uri.as_str()) => {
            let patterns = rule.alternative_names(X509::URI).filter_map(|text| Pattern::new(text).ok());
            allow(&patterns.collect(), "URI", uri.as_str())
        }
        GeneralName::IpAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes.as_bytes()).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes.as_bytes()).map(IpAddr::from));
            let address = address.map_err(|_| "an IP address has neither 4 nor 16 bytes")?;
            let mut networks = rule.alternative_names(X509::IP).filter_map(|text| text.parse::<IpNetwork>().ok());
            if networks.any(|network| network.contains(address)) {
                return Ok(());
            }
            Err(Violation::from(format!("the IP address {address} is not allowed")))
        }
        _ => Err(Violation::from("an alternative name is not a DNS name, IP address or plain URI")),
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use x509_cert::der::asn1::Ia5String;

    use super::*;

    fn admits(entries: &[&str], name: &GeneralName) -> bool {
        let dns_names = entries.iter().map(|entry| Pattern::new(entry).unwrap()).collect();
        let rule = X509 { subjects: Patterns::new(), dns_names, authority: true, max_validity_ms: 0 };
        admit_alternative_name(&rule, name).is_ok()
    }

    #[test]
    fn an_address_needs_a_network_of_its_family() {
        for (entry, address, expected) in [
            ("*", "10.0.0.1", false),
            ("10.0.0.1", "10.0.0.1", false),
            ("IP:10.0.0.1", "10.0.0.1", true),
            ("IP:10.0.0.1", "10.0.0.0", false),
            ("IP:10.0.0.0/9", "10.127.255.255", true),
            ("IP:10.0.0.0/9", "10.128.0.0", false),
            ("IP:10.0.0.0/33", "10.0.0.0", false),
            ("IP:0.0.0.0/0", "::ffff:10.0.0.1", false),
            ("IP:::/0", "2001:db8::1", true),
            ("IP:2001:db8::/32", "2001:db9::1", false),
        ] {
            assert_eq!(admits(&[entry], &address.parse::<IpAddr>().unwrap().into()), expected, "{entry} {address}");
        }
    }

    #[test]
    fn host_names_have_no_case_and_uris_stay_in_their_path() {
        let dns = |name: &str| GeneralName::DnsName(Ia5String::new(name).unwrap());
        assert!(admits(&["*.Example.org"], &dns("WWW.example.ORG")));
        assert!(!admits(&["URI:*", "IP:::/0"], &dns("example.org")));
        let uri = |name: &str| GeneralName::UniformResourceIdentifier(Ia5String::new(name).unwrap());
        assert!(admits(&["URI:spiffe://org/a/*"], &uri("spiffe://org/a/web")));
        for outside in ["spiffe://org/b/web", "spiffe://org/a/../b", "spiffe://org/a/%2E./b", "spiffe://org/a/x y"] {
            assert!(!admits(&["*", "URI:spiffe://org/a/*"], &uri(outside)), "{outside}");
        }
    }
}
