//! Alternative names on the command line.

use std::net::IpAddr;

use rustls::pki_types::DnsName;
use x509_cert::der::asn1::Ia5String;
use x509_cert::ext::pkix::name::GeneralName;

#[derive(Debug, clap::Args)]
pub(super) struct AlternativeNames {
    /// DNS names
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', value_parser = dns_name)]
    dns: Vec<GeneralName>,
    /// IP addresses
    #[arg(long, value_name = "ADDRESS,...", value_delimiter = ',')]
    ip: Vec<IpAddr>,
    /// A URI, such as a SPIFFE ID; may be repeated
    #[arg(long, value_parser = uri)]
    uri: Vec<GeneralName>,
}

impl AlternativeNames {
    pub(super) fn given(&self) -> Option<Vec<GeneralName>> {
        let addresses = self.ip.iter().map(|ip| (*ip).into());
        let all: Vec<_> = self.dns.iter().cloned().chain(addresses).chain(self.uri.iter().cloned()).collect();
        (!all.is_empty()).then_some(all)
    }
}

pub(super) fn dns_name(text: &str) -> Result<GeneralName, &'static str> {
    let text = text.trim().trim_end_matches('.');
    let name = DnsName::try_from(text.strip_prefix("*.").unwrap_or(text)).ok().and(Ia5String::new(text).ok());
    name.map(GeneralName::DnsName).ok_or("a DNS name in ASCII (punycode) is expected; addresses take --ip")
}

pub(super) fn uri(text: &str) -> Result<GeneralName, &'static str> {
    let is_absolute = text.split_once(':').is_some_and(|(scheme, rest)| {
        let is_scheme = scheme.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte));
        is_scheme && scheme.starts_with(char::is_alphabetic) && !rest.is_empty()
    });
    let uri = Ia5String::new(text).ok().filter(|_| is_absolute && text.bytes().all(|byte| byte.is_ascii_graphic()));
    uri.map(GeneralName::UniformResourceIdentifier).ok_or("an absolute URI in ASCII, without spaces, is expected")
}
