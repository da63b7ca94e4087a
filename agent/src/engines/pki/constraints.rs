//! The name constraints that a call asks for in a CA's certificate.

use ipnet::IpNet;
use symbolon_client::x509::names::is_mailbox;
use symbolon_files::escape::excerpt;
use x509_cert::der::asn1::{Ia5String, OctetString};
use x509_cert::ext::pkix::NameConstraints;
use x509_cert::ext::pkix::constraints::name::GeneralSubtree;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::{Extension, ToExtension as _};

use super::documents::unencodable;
use super::role::host_name;
use crate::base::fields::Fields;
use crate::engines::error::{Error, Result};
use crate::engines::settings::list;

type Parser = fn(&str) -> Option<GeneralName>;
/// The ends of the parameters' names, after `permitted_` or `excluded_`.
const KINDS: [(&str, Parser); 4] = [
    ("dns_domains", |text| domain(text).map(GeneralName::DnsName)),
    ("ip_ranges", network),
    ("email_addresses", mailbox),
    ("uri_domains", |text| domain(text).map(GeneralName::UniformResourceIdentifier)),
];

/// A leading dot stands for the names below a domain. A wildcard would match nothing, and so exclude nothing.
fn domain(text: &str) -> Option<Ia5String> {
    let is_plain = !text.contains('*') && host_name(text.strip_prefix('.').unwrap_or(text)).is_some();
    Ia5String::new(text).ok().filter(|_| is_plain)
}

fn mailbox(text: &str) -> Option<GeneralName> {
    let address = || Ia5String::new(text).ok().filter(|_| is_mailbox(text) && !text.contains('*'));
    domain(text).or_else(address).map(GeneralName::Rfc822Name)
}

fn network(text: &str) -> Option<GeneralName> {
    let bytes = match text.parse::<IpNet>().ok()? {
        IpNet::V4(network) => [network.network().octets(), network.netmask().octets()].concat(),
        IpNet::V6(network) => [network.network().octets(), network.netmask().octets()].concat(),
    };
    OctetString::new(bytes).ok().map(GeneralName::IpAddress)
}

fn subtrees(fields: &Fields, prefix: &str) -> Result<Option<Vec<GeneralSubtree>>> {
    let mut all = Vec::new();
    for (kind, parse) in KINDS {
        let parameter = format!("{prefix}_{kind}");
        for text in list(fields, &parameter)? {
            let invalid = || Error::bad(format!("the value {:?} is not valid in {parameter}", excerpt(&text)));
            all.push(GeneralSubtree { base: parse(&text).ok_or_else(invalid)?, minimum: 0, maximum: None });
        }
    }
    Ok((!all.is_empty()).then_some(all))
}

/// None if the call has no such parameter.
pub(super) fn name_constraints(fields: &Fields) -> Result<Option<Extension>> {
    let constraints = NameConstraints {
        permitted_subtrees: subtrees(fields, "permitted")?,
        excluded_subtrees: subtrees(fields, "excluded")?,
    };
    let is_asked = constraints.permitted_subtrees.is_some() || constraints.excluded_subtrees.is_some();
    is_asked.then(|| (true, &constraints).to_extension(&Default::default(), &[]).map_err(unencodable)).transpose()
}
