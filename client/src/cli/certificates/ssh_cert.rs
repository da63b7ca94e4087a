//! `symbolon ssh-cert`: OpenSSH user and host certificates.

use std::path::Path;
use std::time::Duration;

use clap::Subcommand;
use rand_core::{OsRng, RngCore as _};
use ssh_key::PublicKey;
use ssh_key::certificate::CertType;
use symbolon_client::ssh_certificate::{
    CRITICAL_OPTIONS, Content, DEFAULT_EXTENSIONS, MAX_PRINCIPALS, Unsigned, is_flag, is_network,
};
use symbolon_files::{escape, public_key, text};
use symbolon_protocol::payload::{CertificateKind, ContentRule};

use super::issuer::{BACKDATE_S, Common, Issuer};
use super::json;
use super::read::invalid;
use crate::cli::common::context::Context;
use crate::cli::common::out::{Done, usage};
use crate::cli::common::{files, parse};

const DEFAULT_VALIDITY: Duration = Duration::from_hours(8);

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Certify an SSH public key for users or hosts
    Issue(Issue),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Issue {
    #[command(flatten)]
    common: Common,
    /// The SSH public key to certify, or its .pub file; - is standard input
    public_key: String,
    /// User or host names that the certificate is valid for
    #[arg(long = "principal", value_name = "NAME,...", value_delimiter = ',', value_parser = parse::word, required = true)]
    principals: Vec<String>,
    /// Issue a host certificate [default: a user certificate, unless the key signs only host certificates]
    #[arg(long)]
    host: bool,
    /// Key ID, which sshd logs [default: the first principal]
    #[arg(long, value_name = "TEXT", value_parser = parse::word)]
    id: Option<String>,
    /// Lifetime [default: 8h, or the key's --max-validity if that is shorter]
    #[arg(long, value_name = "TIME", value_parser = parse::duration)]
    valid_for: Option<Duration>,
    /// Serial number, for revocation lists [default: random]
    #[arg(long, value_name = "N")]
    serial: Option<u64>,
    /// Add force-command=COMMAND, source-address=CIDR, verify-required, or an extension such as permit-pty; may be repeated
    #[arg(long = "option", value_name = "NAME[=VALUE]", value_parser = option)]
    options: Vec<CertificateOption>,
    /// Omit the default extensions, which are ssh-keygen's permit-* extensions that the key allows
    #[arg(long)]
    no_default_extensions: bool,
}

#[derive(Debug, Clone)]
struct CertificateOption {
    name: String,
    value: String,
}

/// Unknown names are refused: sshd would ignore a misspelt restriction.
fn option(text: &str) -> Result<CertificateOption, String> {
    let (name, value) = text.split_once('=').unwrap_or((text, ""));
    match (is_flag(name), value.is_empty()) {
        (true, false) => Err(format!("{name} takes no value")),
        (false, true) if CRITICAL_OPTIONS.contains(&name) => Err(format!("{name}=VALUE is expected")),
        (false, _) if !CRITICAL_OPTIONS.contains(&name) && !name.contains('@') => {
            let known = [&CRITICAL_OPTIONS[..], &DEFAULT_EXTENSIONS].concat().join(", ");
            Err(format!("the options are {known}, no-touch-required and NAME@DOMAIN"))
        }
        _ if name == "source-address" && !value.split(',').all(is_network) => {
            Err("addresses or networks such as 192.0.2.0/24 are expected, without host bits, separated by commas"
                .to_owned())
        }
        _ => Ok(CertificateOption { name: name.to_owned(), value: value.to_owned() }),
    }
}

pub(crate) async fn run(context: &Context, Command::Issue(mut args): Command) -> Done {
    if args.principals.len() > MAX_PRINCIPALS {
        return usage(format!("OpenSSH reads at most {MAX_PRINCIPALS} principals"), "issue several certificates");
    }
    let subject = read_subject(&args.public_key)?;
    let issuer = Issuer::new(context, &args.common, "ssh-certificate", &[Path::new(&args.public_key)]).await?;
    args.host |= matches!(&issuer.rule, ContentRule::SshCertificate(rule) if rule.kind == CertificateKind::Host);
    if args.host && args.options.iter().any(|option| CRITICAL_OPTIONS.contains(&option.name.as_str())) {
        return usage("ssh refuses a host certificate with critical options", "leave --option out");
    }
    let expiry_s = issuer.expiry_s(args.valid_for, DEFAULT_VALIDITY)?;
    let serial = args.serial.unwrap_or_else(|| OsRng.next_u64());
    let (critical_options, extensions) = options(&args, &issuer.rule);
    let content = Content {
        key: subject.key_data().clone(),
        comment: escape::line(subject.comment()).to_string(),
        kind: if args.host { CertType::Host } else { CertType::User },
        serial,
        key_id: args.id.as_ref().or(args.principals.first()).cloned().unwrap_or_default(),
        principals: args.principals.clone(),
        validity: issuer.now_s.saturating_sub(BACKDATE_S)..expiry_s,
        critical_options,
        extensions,
    };
    let failed = |problem| invalid("the certificate", problem);
    let unsigned = Unsigned::new(content, issuer.public_key.clone()).map_err(failed)?;
    let (signed, signature) = issuer.sign(&unsigned.payload, Some(expiry_s)).await?;
    let document = unsigned.signed(&signature).map_err(failed)?;
    issuer.deliver(&signed, json::Document::new(&document, Some(serial.to_string()), Some(expiry_s)))
}

fn read_subject(argument: &str) -> Done<PublicKey> {
    let text = text::decode(&files::key_or_file(argument)?).map_err(|error| invalid(argument, error))?;
    public_key::parse_ssh(&text::tidy(&text)).map_err(|error| match error {
        public_key::Error::Unknown => invalid(argument, "an OpenSSH public key such as id_ed25519.pub is expected"),
        error => invalid(argument, error),
    })
}

type Options = Vec<(String, String)>;

/// The critical options and the extensions.
fn options(args: &Issue, rule: &ContentRule) -> (Options, Options) {
    let rule = if let ContentRule::SshCertificate(rule) = rule { Some(rule) } else { None };
    let is_added = |name: &&str| {
        let is_allowed = rule.is_none_or(|rule| rule.options.iter().any(|pattern| pattern.covers(name)));
        is_allowed
            && !args.host
            && !args.no_default_extensions
            && args.options.iter().all(|option| option.name != *name)
    };
    let given = args.options.iter().map(|option| (option.name.clone(), option.value.clone()));
    let defaults = DEFAULT_EXTENSIONS.into_iter().filter(is_added).map(|name| (name.to_owned(), String::new()));
    given.chain(defaults).partition(|(name, _)| CRITICAL_OPTIONS.contains(&name.as_str()))
}
