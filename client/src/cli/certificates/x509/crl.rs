//! `symbolon x509 crl`. The cluster keeps no list of revoked certificates: each CRL carries on the one before.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::ArgGroup;
use symbolon_client::KeyOrigin;
use symbolon_client::x509::check_crl_issuer;
use symbolon_client::x509::crl::{self, Serial};
use symbolon_client::x509::names::encoding_warning;
use x509_cert::TbsCertificate;
use x509_cert::crl::RevokedCert;
use x509_cert::der::oid::AssociatedOid as _;
use x509_cert::der::oid::db::rfc5280::{ID_CE_DELTA_CRL_INDICATOR, ID_CE_ISSUING_DISTRIBUTION_POINT};
use x509_cert::der::pem::LineEnding;
use x509_cert::der::{Decode as _, Encode as _, EncodePem as _};
use x509_cert::ext::ToExtension as _;
use x509_cert::ext::pkix::{CrlNumber, CrlReason};
use x509_cert::serial_number::SerialNumber;
use x509_cert::time::Validity;

use super::authority::{cluster_key, key_info, own_certificate, time, unencodable};
use super::inputs::read_certificates;
use crate::cli::certificates::issuer::{BACKDATE_S, Common, Issuer, check_nothing_is_lost};
use crate::cli::certificates::json;
use crate::cli::certificates::read::{invalid, read_list};
use crate::cli::common::context::Context;
use crate::cli::common::out::Done;
use crate::cli::common::parse;

const VALIDITY: Duration = Duration::from_hours(7 * 24);

#[derive(Debug, clap::Args)]
#[command(group = ArgGroup::new("base").required(true), group = ArgGroup::new("revoked").multiple(true))]
pub(crate) struct Args {
    #[command(flatten)]
    common: Common,
    /// The CA certificate of KEY, or of an earlier version that still signs
    #[arg(long, value_name = "FILE")]
    issuer: PathBuf,
    /// The CA's latest list, whose entries are kept; it may also be --out
    #[arg(long, value_name = "FILE", group = "base")]
    previous: Option<PathBuf>,
    /// Start the CA's first list
    #[arg(long, group = "base")]
    first: bool,
    /// Revoke the first certificate in this file; may be repeated
    #[arg(long = "revoke", value_name = "FILE", group = "revoked")]
    certificates: Vec<PathBuf>,
    /// Revoke by serial number, in hexadecimal
    #[arg(long = "serial", value_name = "HEX,...", value_delimiter = ',', value_parser = Serial::parse, group = "revoked")]
    serials: Vec<Serial>,
    /// Revocation reason [default: not stated]
    #[arg(long, requires = "revoked")]
    reason: Option<Reason>,
    /// Time until the next list is due [default: 7d, or the key's --max-validity if that is shorter]
    #[arg(long, value_name = "TIME", value_parser = parse::duration)]
    valid_for: Option<Duration>,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Reason {
    KeyCompromise,
    CaCompromise,
    AffiliationChanged,
    Superseded,
    CessationOfOperation,
    PrivilegeWithdrawn,
}

impl Reason {
    const fn code(self) -> CrlReason {
        match self {
            Self::KeyCompromise => CrlReason::KeyCompromise,
            Self::CaCompromise => CrlReason::CaCompromise,
            Self::AffiliationChanged => CrlReason::AffiliationChanged,
            Self::Superseded => CrlReason::Superseded,
            Self::CessationOfOperation => CrlReason::CessationOfOperation,
            Self::PrivilegeWithdrawn => CrlReason::PrivilegeWithdrawn,
        }
    }
}

pub(super) async fn run(context: &Context, args: Args) -> Done {
    let inputs: Vec<&Path> = args.certificates.iter().chain([&args.issuer]).map(PathBuf::as_path).collect();
    let issuer = Issuer::replacing(context, &args.common, "x509", &inputs).await?;
    let certificates = read_certificates(&args.issuer)?;
    let issuer = issuer.with_version(|key| {
        key_info(key)
            .is_ok_and(|key| certificates.iter().any(|one| *one.tbs_certificate().subject_public_key_info() == key))
    });
    let authority = own_certificate(&issuer, &args.issuer, &certificates)?.tbs_certificate();
    check_crl_issuer(authority).map_err(|problem| invalid(&args.issuer, problem))?;
    let is_imported = issuer.key.view.origin_of(issuer.version) == KeyOrigin::Imported;
    for serial in &args.serials {
        let warning = serial.check(is_imported).map_err(|problem| invalid("--serial", problem))?;
        warning.iter().for_each(|warning| context.out.warn(warning));
    }
    let previous = args.previous.as_deref().map(|path| read_previous(&issuer, authority, path)).transpose()?;
    let (number, mut entries) = previous.unwrap_or((1, Vec::new()));

    let name = authority.subject();
    let this_update = time(issuer.now_s.saturating_sub(BACKDATE_S))?;
    let reason = args.reason.map(|reason| (false, &reason.code()).to_extension(name, &[]).map(|one| vec![one]));
    let crl_entry_extensions = reason.transpose().map_err(unencodable)?;
    let mut listed: BTreeSet<Vec<u8>> = entries.iter().map(|entry| entry.serial_number.as_bytes().to_vec()).collect();
    let from_files = args.certificates.iter().map(|path| serial_of(&issuer, authority, path));
    for serial_number in from_files.chain(args.serials.iter().map(|serial| Ok(serial.number().clone()))) {
        let serial_number = serial_number?;
        let crl_entry_extensions = crl_entry_extensions.clone();
        if listed.insert(serial_number.as_bytes().to_vec()) {
            entries.push(RevokedCert { serial_number, revocation_date: this_update, crl_entry_extensions });
        }
    }

    check_nothing_is_lost(&args.common, |serial| listed.contains(serial))?;

    let key = cluster_key(&issuer);
    let expiry_s = issuer.expiry_s(args.valid_for, VALIDITY)?;
    let summary = format!("list {number} of `{name}`; revoked certificates: {}", entries.len());
    let validity = Validity::new(this_update, time(expiry_s)?);
    let list = crl::unsigned((&key, authority), number, validity, entries).map_err(unencodable)?;
    let (signed, signature) = issuer.sign(&list.to_der().map_err(unencodable)?, Some(expiry_s)).await?;
    context.out.note(&summary);
    let pem = crl::signed(&key, list, &signature).map_err(unencodable)?.to_pem(LineEnding::LF).map_err(unencodable)?;
    issuer.deliver(&signed, json::Document::new(&pem, Some(format!("{number:02x}")), Some(expiry_s)))
}

/// The next list's number, and the entries so far.
fn read_previous(issuer: &Issuer<'_>, authority: &TbsCertificate, path: &Path) -> Done<(u64, Vec<RevokedCert>)> {
    let (list, signed) = read_list(path)?;
    if list.tbs_cert_list.issuer != *authority.subject() || !cluster_key(issuer).has_signed(&signed, &list.signature) {
        return Err(invalid(path, "this CA did not sign it, or used ECDSA with a hash other than SHA-2"));
    }
    let mut extensions = list.tbs_cert_list.crl_extensions.iter().flatten();
    if extensions.clone().any(|extension| extension.extn_id == ID_CE_DELTA_CRL_INDICATOR) {
        return Err(invalid(path, "it is a delta list, which lacks earlier revocations")
            .with_hint("give the CA's latest complete list"));
    }
    if extensions.clone().any(|extension| extension.extn_id == ID_CE_ISSUING_DISTRIBUTION_POINT) {
        issuer.context.out.warn("the previous list may cover only a part of the CA's certificates: add the entries of its other lists with --serial");
    }
    let number = extensions.find(|extension| extension.extn_id == CrlNumber::OID);
    let next = number.map_or(Some(1), |number| u64::from_der(number.extn_value.as_bytes()).ok()?.checked_add(1));
    let next = next.ok_or_else(|| invalid(path, "its CRL number exceeds 64 bits"))?;
    Ok((next, list.tbs_cert_list.revoked_certificates.unwrap_or_default()))
}

fn serial_of(issuer: &Issuer<'_>, authority: &TbsCertificate, path: &Path) -> Done<SerialNumber> {
    let first = read_certificates(path)?.into_iter().next();
    let own = first.filter(|one| cluster_key(issuer).has_issued(one));
    let own = own.ok_or_else(|| invalid(path, "this CA did not issue it"))?;
    crl::check_covers(authority, own.tbs_certificate()).map_err(|problem| invalid(path, problem))?;
    if let Some(warning) = encoding_warning(authority.subject(), own.tbs_certificate().issuer()) {
        issuer.context.out.warn(&format!("{warning}: for them, make a list with the earlier certificate as --issuer"));
    }
    Ok(own.tbs_certificate().serial_number().clone())
}
