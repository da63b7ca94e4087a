//! `symbolon x509`: a certificate authority whose key is in the cluster.

mod authority;
mod crl;
mod csr;
mod inputs;
mod names;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;
use symbolon_client::x509::names::{as_encoded_before, check_name, dns_name, is_same_name, is_well_formed, uri};
use symbolon_client::x509::request::{CA_LIMITS, Request};
use symbolon_client::x509::{
    Profile, Subject, Unsigned, Usage, chain, check_issuer, check_name_constraints, crl_location,
};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::payload::ContentRule;
use x509_cert::der::EncodePem as _;
use x509_cert::der::oid::AssociatedOid as _;
use x509_cert::der::oid::db::rfc5280::ANY_EXTENDED_KEY_USAGE;
use x509_cert::der::pem::LineEnding;
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage};
use x509_cert::name::Name;
use x509_cert::time::Validity;
use x509_cert::{Certificate, TbsCertificate};

use self::authority::{cluster_key, key_info, own_certificate, time, unencodable};
use self::inputs::{distinguished_name, read_certificates, read_request};
use self::names::AlternativeNames;
use super::issuer::{BACKDATE_S, Common, Issuer};
use super::json;
use super::read::invalid;
use crate::cli::common::context::Context;
use crate::cli::common::out::{Done, fail, usage};
use crate::cli::common::{keys, parse};
use crate::cli::keys::earlier;

const ROOT_VALIDITY: Duration = Duration::from_hours(10 * 365 * 24);
const INTERMEDIATE_VALIDITY: Duration = Duration::from_hours(5 * 365 * 24);
const LEAF_VALIDITY: Duration = Duration::from_hours(90 * 24);

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create the self-signed certificate of a root CA
    Root(Root),
    /// Issue a certificate for a server, a client or an intermediate CA
    Issue(Issue),
    /// Create a certificate signing request for a cluster key, to submit to another CA
    Csr(csr::Args),
    /// Create or renew a certificate revocation list
    Crl(crl::Args),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Root {
    #[command(flatten)]
    common: Common,
    /// Name of the CA, as 'CN=Example Root,O=Example' or '/O=Example/CN=Example Root'
    #[arg(long, value_name = "NAME", value_parser = distinguished_name)]
    subject: Name,
    /// Lifetime [default: 10y, or the key's --max-validity if that is shorter]
    #[arg(long, value_name = "TIME", value_parser = parse::duration)]
    valid_for: Option<Duration>,
    /// Levels of intermediate CAs allowed below the root [default: any number]
    #[arg(long, value_name = "N")]
    path_length: Option<u8>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Issue {
    #[command(flatten)]
    common: Common,
    /// Certificate signing request in PEM or DER; - is standard input. Its key and names are used, and with --ca
    /// its limits; --dns, --ip and --uri replace its alternative names
    #[arg(required_unless_present = "subject_key")]
    csr: Option<PathBuf>,
    /// The CA certificate of KEY, optionally with its chain
    #[arg(long, value_name = "FILE")]
    issuer: PathBuf,
    /// Certify this key of the cluster instead of a CSR
    #[arg(long, value_name = "KEY", value_parser = parse::name, conflicts_with = "csr", requires = "subject")]
    subject_key: Option<symbolon_client::Name>,
    /// Subject name [default: that of the CSR]
    #[arg(long, value_name = "NAME", value_parser = distinguished_name)]
    subject: Option<Name>,
    #[command(flatten)]
    names: AlternativeNames,
    /// Where verifiers find the issuer's revocation list
    #[arg(long, value_name = "URL", value_parser = uri)]
    crl_url: Option<GeneralName>,
    /// Also accept alternative names of the CSR that are not DNS names or IP addresses, such as email addresses and URIs
    #[arg(long)]
    all_names: bool,
    /// Extended key usages [default: server,client; for a CA, those of the CSR or any]
    #[arg(long = "usage", value_name = "USAGE,...", value_delimiter = ',')]
    usages: Vec<Usage>,
    /// Issue the certificate of an intermediate CA
    #[arg(long, conflicts_with_all = ["dns", "ip", "uri"])]
    ca: bool,
    /// Levels of further CAs allowed below the intermediate
    #[arg(long, value_name = "N", default_value_t = 0, requires = "ca")]
    path_length: u8,
    /// Lifetime [default: 90d, or 5y for a CA; at most what the key and the issuer's certificate allow]
    #[arg(long, value_name = "TIME", value_parser = parse::duration)]
    valid_for: Option<Duration>,
    /// Append the intermediate certificates of --issuer, as TLS servers send them
    #[arg(long)]
    chain: bool,
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Root(args) => root(context, args).await,
        Command::Issue(args) => issue(context, args).await,
        Command::Csr(args) => csr::run(context, args).await,
        Command::Crl(args) => crl::run(context, args).await,
    }
}

async fn root(context: &Context, args: Root) -> Done {
    let issuer = Issuer::new(context, &args.common, "x509", &[]).await?;
    let subject = Subject { name: args.subject, key: key_info(&issuer.public_key)?, alternative_names: Vec::new() };
    let constraints = BasicConstraints { ca: true, path_len_constraint: args.path_length };
    let expiry_s = issuer.expiry_s(args.valid_for, ROOT_VALIDITY)?;
    certify(
        &issuer,
        Profile { subject, parent: None, constraints, usages: &[], extensions: Vec::new() },
        expiry_s,
        &[],
    )
    .await?;
    let key_expires_ms = issuer.key.view.version(issuer.version).and_then(|version| version.expires_ms);
    if let Some(at_ms) = key_expires_ms.filter(|at_ms| at_ms / 1000 < expiry_s) {
        let at = parse::rfc3339(at_ms);
        context.out.warn(&format!("the certificate outlasts its key, which signs no certificates or CRLs after {at}"));
    }
    earlier::note_missing_rule(context, &issuer.client, &issuer.key).await;
    Ok(())
}

async fn issue(context: &Context, args: Issue) -> Done {
    let inputs: Vec<&Path> = args.csr.iter().chain([&args.issuer]).map(PathBuf::as_path).collect();
    let issuer = Issuer::new(context, &args.common, "x509", &inputs).await?;
    let certificates = read_certificates(&args.issuer)?;
    let own = parent(&issuer, &args, &certificates)?;
    let parent = own.tbs_certificate();

    let parent_expiry_s = parent.validity().not_after.to_unix_duration().as_secs();
    let expiry_s = issuer.expiry_s(args.valid_for, if args.ca { INTERMEDIATE_VALIDITY } else { LEAF_VALIDITY })?;
    if parent_expiry_s <= issuer.now_s || (args.valid_for.is_some() && parent_expiry_s < expiry_s) {
        let message = format!("the issuer's certificate is valid only until {}", parent.validity().not_after);
        return usage(message, "shorten --valid-for, or renew the issuer's certificate");
    }
    let usages = &usages(context, &args, parent)?;
    let request = args.csr.as_deref().map(read_request).transpose()?;
    let mut extensions = requested_limits(&args, request.as_ref())?;
    let subject = subject(&issuer, &args, request, !args.ca && usages.contains(&Usage::Server)).await?;
    if is_same_name(&subject.name, parent.subject()) {
        return usage("the subject equals the issuer's name, so it would look self-signed", "give another --subject");
    }
    if let Err(message) = check_name_constraints(&subject, args.ca, chain(own, &certificates)) {
        return usage(message, "verifiers would reject it: choose other names, or another issuer");
    }
    let constraints = BasicConstraints { ca: args.ca, path_len_constraint: args.ca.then_some(args.path_length) };
    let is_root = |one: &Certificate| one.tbs_certificate().subject() == one.tbs_certificate().issuer();
    let chain: Vec<&Certificate> = certificates.iter().filter(|one| args.chain && !is_root(one)).collect();
    extensions.extend(crl_location(Vec::from_iter(args.crl_url.clone())).map_err(unencodable)?);
    let profile = Profile { subject, parent: Some(parent), constraints, usages, extensions };
    certify(&issuer, profile, expiry_s.min(parent_expiry_s), &chain).await
}

/// The limits that a CA asks for itself. `--usage` replaces its usages.
fn requested_limits(args: &Issue, request: Option<&Request>) -> Done<Vec<Extension>> {
    let Some((request, path)) = request.zip(args.csr.as_ref()).filter(|_| args.ca) else { return Ok(Vec::new()) };
    let usages = args.usages.is_empty().then_some(ExtendedKeyUsage::OID);
    request.select(&Vec::from_iter(CA_LIMITS.into_iter().chain(usages))).map_err(|problem| invalid(path, problem))
}

/// The issuer's certificate, unless no verifier would accept the new one under it.
fn parent<'a>(issuer: &Issuer<'_>, args: &Issue, certificates: &'a [Certificate]) -> Done<&'a Certificate> {
    let parent = own_certificate(issuer, &args.issuer, certificates)?;
    check_issuer(parent.tbs_certificate(), args.ca.then_some(Some(args.path_length)))
        .map_err(|problem| invalid(&args.issuer, problem))?;
    Ok(parent)
}

/// Verifiers accept only usages that the issuer's certificate also has.
fn usages(context: &Context, args: &Issue, parent: &TbsCertificate) -> Done<Vec<Usage>> {
    let limit = parent.get_extension::<ExtendedKeyUsage>().map_err(|error| invalid(&args.issuer, error))?;
    let lists = |oid| limit.as_ref().is_none_or(|(_, allowed)| allowed.0.contains(&oid));
    let is_allowed = |usage: &Usage| lists(usage.oid()) || lists(ANY_EXTENDED_KEY_USAGE);
    let defaults = [Usage::Server, Usage::Client].into_iter().filter(|usage| !args.ca && is_allowed(usage));
    let lists_one = defaults.clone().any(|usage| lists(usage.oid()));
    let defaults = defaults.filter(|usage| !lists_one || lists(usage.oid()));
    let usages = if args.usages.is_empty() { defaults.collect() } else { args.usages.clone() };
    if !usages.iter().all(is_allowed) || (usages.is_empty() && !args.ca) {
        return usage("the issuer's certificate does not allow this usage", "give a --usage that it lists");
    }
    if !usages.iter().all(|usage| lists(usage.oid())) {
        context
            .out
            .warn("the issuer allows this usage only through anyExtendedKeyUsage, which OpenSSL does not honour");
    }
    Ok(usages)
}

async fn subject(issuer: &Issuer<'_>, args: &Issue, request: Option<Request>, is_server: bool) -> Done<Subject> {
    let mut subject = match (request, &args.subject_key) {
        (Some(request), _) => request.subject,
        (None, Some(name)) => {
            let key = issuer.client.show_key(name).await?;
            keys::check_signs(&key)?;
            key.suite().check_signs("x509")?;
            let Some(active) = key.any_active() else {
                return fail(ErrorCode::WrongState, format!("key `{name}` has no active version"));
            };
            Subject { name: Name::default(), key: key_info(&active.public_key)?, alternative_names: Vec::new() }
        }
        (None, None) => return usage("there is nothing to certify", "give a CSR or --subject-key"),
    };
    if let Some(given) = args.subject.clone() {
        subject.name = as_encoded_before(given, Some(&subject.name).filter(|_| args.ca));
    }
    if let Some(names) = args.names.given() {
        subject.alternative_names = names;
    }
    if let Err(problem) = check_name(&subject.name) {
        return usage(format!("the request's subject is invalid: {problem}"), "replace it with --subject");
    }
    if !subject.alternative_names.iter().all(is_well_formed) {
        let message = format!("the request has a malformed alternative name: {subject}");
        return usage(message, "replace its names with --dns, --ip or --uri");
    }
    let is_host = |name: &GeneralName| matches!(name, GeneralName::DnsName(_) | GeneralName::IpAddress(_));
    if !args.all_names && args.names.given().is_none() && !subject.alternative_names.iter().all(is_host) {
        let message = format!("the request asks for more than host names: {subject}");
        return usage(message, "check them and add --all-names, or replace them with --dns, --ip or --uri");
    }
    if is_server && subject.alternative_names.is_empty() {
        let is_allowed = !matches!(&issuer.rule, ContentRule::X509(rule) if rule.dns_names.is_empty());
        let common_name = subject.name.common_name().ok().flatten().filter(|_| is_allowed);
        let host = |name: &str| name.parse::<IpAddr>().map(GeneralName::from).or(dns_name(name)).ok();
        match common_name.and_then(|name| host(&name.value())) {
            Some(host) => subject.alternative_names.push(host),
            None => issuer.context.out.warn("no DNS name: TLS servers need --dns; for a client, give --usage client"),
        }
    }
    if subject.name.is_empty() && (args.ca || subject.alternative_names.is_empty()) {
        return usage("the request names no subject", "give --subject");
    }
    Ok(subject)
}

async fn certify(issuer: &Issuer<'_>, profile: Profile<'_>, expiry_s: u64, chain: &[&Certificate]) -> Done {
    let validity = Validity::new(time(issuer.now_s.saturating_sub(BACKDATE_S))?, time(expiry_s)?);
    issuer.context.out.note(&format!("certifying {} until {}", profile.subject, validity.not_after));

    let unsigned = Unsigned::new(profile, validity, cluster_key(issuer)).map_err(unencodable)?;
    let (signed, signature) = issuer.sign(&unsigned.payload, Some(expiry_s)).await?;
    let serial = unsigned.serial;
    let certificate = unsigned.signed(&signature).map_err(unencodable)?;

    let pem: Result<String, _> = [&certificate].iter().chain(chain).map(|one| one.to_pem(LineEnding::LF)).collect();
    issuer.deliver(&signed, json::Document::new(&pem.map_err(unencodable)?, Some(hex::encode(serial)), Some(expiry_s)))
}
