//! The name constraints of CAs (RFC 5280, 4.2.1.10).

use std::mem::discriminant;

use x509_cert::Certificate;
use x509_cert::der::asn1::Ia5String;
use x509_cert::der::oid::db::{rfc3280, rfc4519};
use x509_cert::ext::pkix::NameConstraints;
use x509_cert::ext::pkix::name::GeneralName;

use super::Subject;
use super::names::{comparable, consists_of, describe, domain_of};

/// Refuses names that a CA of the chain may not certify. `is_ca` says whether the subject is a CA itself.
pub fn check_name_constraints<'a>(
    subject: &Subject,
    is_ca: bool,
    chain: impl IntoIterator<Item = &'a Certificate>,
) -> Result<(), String> {
    for ca in chain.into_iter().map(Certificate::tbs_certificate) {
        let unreadable = |error| format!("the name constraints of `{}` cannot be read: {error}", ca.subject());
        if let Some((_, constraints)) = ca.get_extension::<NameConstraints>().map_err(unreadable)?
            && let Some(name) = constrained_names(subject, is_ca).iter().find(|name| !is_permitted(&constraints, name))
        {
            return Err(format!("the name constraints of `{}` do not permit {}", ca.subject(), describe(name)));
        }
    }
    Ok(())
}

/// The alternative names, and those that verifiers find in the subject.
fn constrained_names(subject: &Subject, is_ca: bool) -> Vec<GeneralName> {
    let mut names = subject.alternative_names.clone();
    // Without a DNS name, TLS clients match the host against the common name.
    let is_named_by_subject = !is_ca && !names.iter().any(|name| matches!(name, GeneralName::DnsName(_)));
    for attribute in subject.name.iter() {
        let text = String::from_utf8_lossy(attribute.value.value());
        if attribute.oid == rfc4519::COMMON_NAME && is_named_by_subject && looks_like_host(&text) {
            names.extend(Ia5String::new(text.trim_end_matches('.')).ok().map(GeneralName::DnsName));
        } else if attribute.oid == rfc3280::EMAIL_ADDRESS {
            names.extend(Ia5String::new(&*text).ok().map(GeneralName::Rfc822Name));
        }
    }
    names.extend((!subject.name.is_empty()).then(|| GeneralName::DirectoryName(subject.name.clone())));
    names
}

/// OpenSSL takes an IPv4 address for a DNS name too, and a single word for none.
fn looks_like_host(common_name: &str) -> bool {
    common_name.trim_matches('.').contains('.') && consists_of(common_name, "-_.*")
}

/// Only subtrees of a name's own kind apply. A name that cannot be compared with one of them is not permitted.
fn is_permitted(constraints: &NameConstraints, name: &GeneralName) -> bool {
    let [permitted, excluded] = [&constraints.permitted_subtrees, &constraints.excluded_subtrees].map(|subtrees| {
        let bases = subtrees.iter().flatten().map(|subtree| &subtree.base);
        Vec::from_iter(bases.filter(|base| discriminant(*base) == discriminant(name)))
    });
    (permitted.is_empty() || permitted.iter().any(|base| lies_in(name, base) == Some(true)))
        && excluded.iter().all(|base| lies_in(name, base) == Some(false) && !is_wildcard_for(name, base))
}

/// None if the two cannot be compared.
fn lies_in(name: &GeneralName, base: &GeneralName) -> Option<bool> {
    Some(match (name, base) {
        (GeneralName::DnsName(name), GeneralName::DnsName(base)) => {
            is_host_in(name.as_str(), base.as_str()) || is_host_in(name.as_str(), &format!(".{base}"))
        }
        (GeneralName::UniformResourceIdentifier(uri), GeneralName::UniformResourceIdentifier(base)) => {
            is_host_in(domain_of(uri.as_str())?, base.as_str())
        }
        (GeneralName::Rfc822Name(address), GeneralName::Rfc822Name(base)) => {
            let (mailbox, host) = address.as_str().rsplit_once('@')?;
            match base.as_str().rsplit_once('@') {
                Some((only_mailbox, only_host)) => mailbox == only_mailbox && host.eq_ignore_ascii_case(only_host),
                None => is_host_in(host, base.as_str()),
            }
        }
        (GeneralName::IpAddress(address), GeneralName::IpAddress(base)) => {
            let (network, mask) = base.as_bytes().split_at(base.as_bytes().len() / 2);
            let mut bytes = address.as_bytes().iter().zip(network).zip(mask);
            address.as_bytes().len() == network.len()
                && bytes.all(|((address, network), mask)| (address ^ network) & mask == 0)
        }
        (GeneralName::DirectoryName(name), GeneralName::DirectoryName(base)) => {
            comparable(name).starts_with(&comparable(base))
        }
        _ => return None,
    })
}

/// A base that starts with a dot stands for the hosts below it, an empty one for all, and any other for one host.
fn is_host_in(host: &str, base: &str) -> bool {
    let host = host.to_ascii_lowercase();
    let base = base.to_ascii_lowercase();
    if base.is_empty() || base.starts_with('.') { host.ends_with(&base) } else { host == base }
}

/// Whether a name such as `*.example.org` also stands for a host such as `hr.example.org`.
fn is_wildcard_for(name: &GeneralName, host: &GeneralName) -> bool {
    let (GeneralName::DnsName(name), GeneralName::DnsName(host)) = (name, host) else { return false };
    let Some((label, parent)) = host.as_str().split_once('.') else { return false };
    !label.is_empty() && name.as_str().strip_prefix("*.").is_some_and(|domain| domain.eq_ignore_ascii_case(parent))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use x509_cert::ext::pkix::constraints::name::GeneralSubtree;

    use super::*;

    fn parse(text: &str) -> GeneralName {
        let (kind, value) = text.split_once(':').unwrap();
        let ascii = Ia5String::new(value).unwrap();
        match kind {
            "DNS" => GeneralName::DnsName(ascii),
            "URI" => GeneralName::UniformResourceIdentifier(ascii),
            "email" => GeneralName::Rfc822Name(ascii),
            _ => GeneralName::DirectoryName(value.parse().unwrap()),
        }
    }

    #[test]
    fn each_kind_of_name_is_compared_with_its_own_subtrees() {
        // A subtree, a name, and whether that passes where the subtree is permitted, and where it is excluded.
        for (base, name, expected) in [
            ("DNS:example.org", "DNS:Example.org", [true, false]),
            ("DNS:example.org", "DNS:*.example.org", [true, false]),
            ("DNS:example.org", "DNS:badexample.org", [false, true]),
            ("DNS:.example.org", "DNS:example.org", [false, true]),
            ("DNS:hr.example.org", "DNS:*.example.org", [false, false]),
            ("DNS:a.hr.example.org", "DNS:*.example.org", [false, true]),
            ("DNS:", "DNS:a.test", [true, false]),
            ("DNS:example.org", "URI:https://a.test/", [true, true]),
            ("URI:example.org", "URI:spiffe://example.org:1/a", [true, false]),
            ("URI:example.org", "URI:spiffe://a.example.org/", [false, true]),
            ("URI:.example.org", "URI:spiffe://a.example.org/", [true, false]),
            ("URI:example.org", "URI:https://example.org@a.test/", [false, true]),
            ("URI:example.org", "URI:urn:example.org", [false, false]),
            ("URI:example.org", "URI:https://10.0.0.1/", [false, false]),
            ("email:example.org", "email:ann@example.org", [true, false]),
            ("email:example.org", "email:ann@a.example.org", [false, true]),
            ("email:ann@example.org", "email:ann@EXAMPLE.org", [true, false]),
            ("email:ann@example.org", "email:bob@example.org", [false, true]),
            ("dirName:O=Example,C=DE", "dirName:CN=a,O=EXAMPLE,C=DE", [true, false]),
            ("dirName:O=Example,C=DE", "dirName:CN=a,O=Example", [false, true]),
        ] {
            let subtrees = Some(vec![GeneralSubtree { base: parse(base), minimum: 0, maximum: None }]);
            let permitted = NameConstraints { permitted_subtrees: subtrees.clone(), excluded_subtrees: None };
            let excluded = NameConstraints { permitted_subtrees: None, excluded_subtrees: subtrees };
            assert_eq!([permitted, excluded].map(|one| is_permitted(&one, &parse(name))), expected, "{name} in {base}");
        }
    }
}
