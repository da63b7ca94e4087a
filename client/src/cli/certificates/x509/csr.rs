//! `symbolon x509 csr`.

use symbolon_client::x509::request;
use x509_cert::der::pem::LineEnding;
use x509_cert::der::{Encode as _, EncodePem as _};
use x509_cert::name::Name;

use super::authority::{cluster_key, unencodable};
use super::inputs::distinguished_name;
use super::names::AlternativeNames;
use crate::cli::certificates::issuer::{Common, Issuer};
use crate::cli::certificates::json;
use crate::cli::common::context::Context;
use crate::cli::common::out::Done;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    common: Common,
    /// Subject name, as 'CN=Example TLS,O=Example' or '/O=Example/CN=Example TLS'
    #[arg(long, value_name = "NAME", value_parser = distinguished_name)]
    subject: Name,
    #[command(flatten)]
    names: AlternativeNames,
    /// Request a CA certificate
    #[arg(long)]
    ca: bool,
}

pub(super) async fn run(context: &Context, args: Args) -> Done {
    let issuer = Issuer::new(context, &args.common, "x509", &[]).await?;
    let key = cluster_key(&issuer);
    let info = request::unsigned(&key, args.subject, args.names.given(), args.ca, &[]).map_err(unencodable)?;
    let (signed, signature) = issuer.sign(&info.to_der().map_err(unencodable)?, None).await?;
    let pem = request::signed(&key, info, &signature).map_err(unencodable)?.to_pem(LineEnding::LF);
    issuer.deliver(&signed, json::Document::new(&pem.map_err(unencodable)?, None, None))
}
