//! Alternative names on the command line.

use std::net::IpAddr;

use symbolon_client::x509::names::{dns_name, uri};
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
