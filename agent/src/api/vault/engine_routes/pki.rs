//! The paths of a PKI mount.

use serde_json::json;
use symbolon_client::mounts::Mount;

use super::roles;
use crate::api::vault::call::Verb;
use crate::api::vault::error::{Error, Result, bad, unsupported_path};
use crate::api::vault::reply::{Reply, data, done, listing};
use crate::backend::Age;
use crate::engines::error::NO_EXPORT;
use crate::engines::mounted::Mounted;
use crate::engines::pki::issuer::{self, CrlSettings, Issuer, Urls, pem};
use crate::engines::pki::role::Role;
use crate::engines::pki::{certificates, revocation, setup};
use crate::engines::state::Engines;

/// What anybody may read.
#[derive(Clone, Copy)]
pub(super) enum Published {
    Certificate(Encoding),
    Chain(Encoding),
    Crl(Encoding),
}

#[derive(Clone, Copy)]
pub(super) enum Encoding {
    Der,
    Pem,
    /// PEM in the field with this name.
    Json(&'static str),
}

impl Published {
    pub(super) fn at(path: &[&str]) -> Option<Self> {
        use Encoding::{Der, Json, Pem};
        Some(match path {
            ["ca"] | ["issuer", "default", "der"] => Self::Certificate(Der),
            ["ca", "pem"] | ["issuer", "default", "pem"] => Self::Certificate(Pem),
            ["cert", "ca"] | ["issuer", "default"] | ["issuer", "default", "json"] => {
                Self::Certificate(Json("certificate"))
            }
            ["ca_chain"] => Self::Chain(Pem),
            ["cert", "ca_chain"] => Self::Chain(Json("certificate")),
            ["crl"] | ["issuer", "default", "crl", "der"] => Self::Crl(Der),
            ["crl", "pem"] | ["issuer", "default", "crl", "pem"] => Self::Crl(Pem),
            ["cert", "crl"] => Self::Crl(Json("certificate")),
            ["issuer", "default", "crl"] => Self::Crl(Json("crl")),
            _ => return None,
        })
    }

    pub(super) async fn send(self, engines: &Engines, mount: &Mount) -> Result<Reply> {
        let issuer = Issuer::of(engines, mount, Age::Recent).await?;
        let (encoding, content_type, der, text) = match self {
            Self::Certificate(encoding) => (encoding, "application/pkix-cert", issuer.der()?, issuer.pem().to_owned()),
            Self::Chain(encoding) => (encoding, "application/pkix-cert", Vec::new(), issuer.chain_pem.join("\n")),
            Self::Crl(encoding) => {
                let der = engines.revocation_list(mount, &issuer, Age::Recent).await?;
                (encoding, "application/pkix-crl", der.clone(), pem("X509 CRL", der))
            }
        };
        match encoding {
            Encoding::Der => Ok(Reply::file(content_type, der)),
            Encoding::Pem if matches!(self, Self::Crl(_)) => Ok(Reply::file("application/x-pem-file", text + "\n")),
            Encoding::Pem if matches!(self, Self::Chain(_)) => Ok(Reply::file(content_type, text + "\n")),
            Encoding::Pem => Ok(Reply::file("application/pem-certificate-chain", text + "\n")),
            Encoding::Json(name) => data(
                json!({name: text, "ca_chain": issuer.chain_pem, "revocation_time": 0, "revocation_time_rfc3339": ""}),
            ),
        }
    }
}

/// A path without the name of the mount's one issuer. The parameter table and the handler are both chosen by this.
pub(super) fn usual_path<'a>(path: &'a [&'a str]) -> &'a [&'a str] {
    match path.strip_prefix(&["issuer", "default"]).filter(|_| Published::at(path).is_none()).unwrap_or(path) {
        ["sign-intermediate"] => &["root", "sign-intermediate"],
        usual => usual,
    }
}

pub(super) async fn dispatch(mounted: &Mounted<'_>, verb: Verb, path: &[&str]) -> Result<Reply> {
    use Verb::{Delete, List, Read, Write};
    if let Some(published) = Published::at(path).filter(|_| verb == Read) {
        return published.send(mounted.engines, &mounted.mount).await;
    }
    match (verb, path) {
        (Write, ["issue", role]) => Ok(certificates::issue(mounted, role).await?.into()),
        (Write, ["sign", role]) => Ok(certificates::sign(mounted, role).await?.into()),
        (Write, ["sign-verbatim", role @ ..]) if role.len() <= 1 => {
            Ok(certificates::sign_verbatim(mounted, role.first().copied()).await?.into())
        }
        (Write, ["root", "sign-intermediate"]) => Ok(certificates::sign_intermediate(mounted).await?.into()),
        (_, ["roles", rest @ ..]) => roles::dispatch::<Role>(mounted, verb, rest).await,
        (Write, ["revoke"]) => Ok(revocation::revoke(mounted).await?.into()),
        (Write, ["tidy"]) => data(revocation::tidy(mounted).await?),
        (Read, ["crl", "rotate"]) => {
            revocation::rotate(mounted).await?;
            data(json!({"success": true}))
        }
        (List, ["certs", "revoked"]) => listing(revocation::list(mounted).await?, false),
        (List, ["certs"]) | (Read, ["cert", _]) => {
            Err(Error::new(404, "issued certificates are not stored, as with no_store=true"))
        }
        (Write, ["root" | "intermediate", "generate", "exported"]) => bad(NO_EXPORT),
        (Write, ["root", "generate", kind] | ["issuers", "generate", "root", kind]) => {
            Ok(Box::pin(setup::generate_root(&mounted.refreshed().await?, kind)).await?.into())
        }
        (Write, ["intermediate", "generate", kind] | ["issuers", "generate", "intermediate", kind]) => {
            Ok(Box::pin(setup::generate_request(&mounted.refreshed().await?, kind)).await?.into())
        }
        (Write, ["intermediate", "set-signed"]) => {
            Ok(Box::pin(setup::install(&mounted.refreshed().await?, "certificate")).await?.into())
        }
        (Write, ["config", "ca"]) => {
            Ok(Box::pin(setup::install(&mounted.refreshed().await?, "pem_bundle")).await?.into())
        }
        (Delete, ["root"]) => done(mounted.unbind().await?),
        (Read, ["config", "urls"]) => data(setup::show::<Urls>(mounted, issuer::URLS).await?),
        (Write, ["config", "urls"]) => data(setup::configure::<Urls>(mounted, issuer::URLS).await?),
        (Read, ["config", "crl"]) => data(setup::show::<CrlSettings>(mounted, issuer::CRL).await?),
        (Write, ["config", "crl"]) => data(setup::configure::<CrlSettings>(mounted, issuer::CRL).await?),
        _ => unsupported_path(),
    }
}
