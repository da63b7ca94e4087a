//! The paths of a PKI mount.

use serde_json::json;
use symbolon_client::mounts::Mount;

use super::roles;
use crate::api::vault::call::Verb;
use crate::api::vault::error::{Error, Result, bad, unsupported_path};
use crate::api::vault::reply::{Reply, data, done, listing, no_content};
use crate::backend::Age;
use crate::base::fields::extend;
use crate::engines::error::NO_EXPORT;
use crate::engines::mounted::Mounted;
use crate::engines::pki::config::{self, ClusterPaths, CrlSettings, Urls};
use crate::engines::pki::documents::pem;
use crate::engines::pki::issuers::Issuers;
use crate::engines::pki::role::Role;
use crate::engines::pki::setup::Intent::{Addition, Renewal};
use crate::engines::pki::{certificates, management, revocation, setup, store, tidy};
use crate::engines::state::Engines;

const DEFAULT: &str = "default";
const CERTIFICATE_TYPE: &str = "application/pkix-cert";
const PEM_TYPE: &str = "application/pem-certificate-chain";

/// What anybody may read. The texts are references to issuers, and serial numbers.
#[derive(Clone, Copy)]
pub(super) enum Published<'a> {
    Issuers,
    Certificate(&'a str, Encoding),
    Chain(Encoding),
    Crl(&'a str, Encoding),
    /// There are none, and `vault pki health-check` asks for them.
    DeltaCrl,
    Issued(&'a str, Encoding),
}

#[derive(Clone, Copy)]
pub(super) enum Encoding {
    Der,
    Pem,
    /// PEM in the field with this name.
    Json(&'static str),
}

impl<'a> Published<'a> {
    pub(super) fn at(verb: Verb, path: &[&'a str]) -> Option<Self> {
        use Encoding::{Der, Json, Pem};
        const CERTIFICATE: Encoding = Json("certificate");
        Some(match *path {
            ["issuers"] if verb == Verb::List => Self::Issuers,
            _ if verb != Verb::Read => return None,
            ["ca"] => Self::Certificate(DEFAULT, Der),
            ["ca", "pem"] => Self::Certificate(DEFAULT, Pem),
            ["cert", "ca"] | ["issuer", DEFAULT] => Self::Certificate(DEFAULT, CERTIFICATE),
            ["issuer", issuer, "der"] => Self::Certificate(issuer, Der),
            ["issuer", issuer, "pem"] => Self::Certificate(issuer, Pem),
            ["issuer", issuer, "json"] => Self::Certificate(issuer, CERTIFICATE),
            ["ca_chain"] => Self::Chain(Pem),
            ["cert", "ca_chain"] => Self::Chain(CERTIFICATE),
            ["crl"] => Self::Crl(DEFAULT, Der),
            ["crl", "pem"] => Self::Crl(DEFAULT, Pem),
            ["cert", "crl"] => Self::Crl(DEFAULT, CERTIFICATE),
            ["issuer", issuer, "crl"] => Self::Crl(issuer, Json("crl")),
            ["issuer", issuer, "crl", "der"] => Self::Crl(issuer, Der),
            ["issuer", issuer, "crl", "pem"] => Self::Crl(issuer, Pem),
            ["issuer", _, "crl", "delta"] | ["cert", "delta-crl"] => Self::DeltaCrl,
            ["cert", serial] => Self::Issued(serial, CERTIFICATE),
            ["cert", serial, "raw"] => Self::Issued(serial, Der),
            ["cert", serial, "raw", "pem"] => Self::Issued(serial, Pem),
            _ => return None,
        })
    }

    pub(super) async fn send(self, engines: &Engines, mount: &Mount) -> Result<Reply> {
        use Encoding::{Der, Json, Pem};
        let issuers = || Issuers::of(engines, mount, Age::Recent);
        let (reference, encoding) = match self {
            Self::Issuers => return data(issuers().await?.list(false)?),
            Self::DeltaCrl => return Err(Error::absent()),
            Self::Issued(serial, Json(_)) => return data(store::show(engines, mount, serial).await?),
            Self::Issued(serial, Der) => {
                return Ok(Reply::file(CERTIFICATE_TYPE, store::published(engines, mount, serial).await?.der));
            }
            Self::Issued(serial, Pem) => {
                return Ok(Reply::file(PEM_TYPE, store::published(engines, mount, serial).await?.pem + "\n"));
            }
            Self::Certificate(reference, encoding) | Self::Crl(reference, encoding) => (reference, encoding),
            Self::Chain(encoding) => (DEFAULT, encoding),
        };
        let issuers = issuers().await?;
        let entry = issuers.find(reference)?;
        let (der, text) = match self {
            Self::Crl(..) => {
                let der = issuers.revocation_list(engines, entry, Age::Recent).await?;
                (der.clone(), pem("X509 CRL", der))
            }
            Self::Chain(_) => (Vec::new(), issuers.chain_pem(entry).join("\n")),
            _ => (entry.certificate.der.clone(), entry.certificate.pem.clone()),
        };
        match (self, encoding) {
            (Self::Crl(..), Der) => Ok(Reply::file("application/pkix-crl", der)),
            (Self::Crl(..), Pem) => Ok(Reply::file("application/x-pem-file", text + "\n")),
            (Self::Chain(_), Pem) => Ok(Reply::file(CERTIFICATE_TYPE, text + "\n")),
            (_, Der) => Ok(Reply::file(CERTIFICATE_TYPE, der)),
            (_, Pem) => Ok(Reply::file(PEM_TYPE, text + "\n")),
            (_, Json(name)) => {
                let mut shown = issuers.summary(entry);
                // Clients take this field for the document that they asked for.
                shown.as_object_mut().and_then(|fields| fields.remove("certificate"));
                extend(&mut shown, json!({name: text, "authority_key_id": entry.certificate.authority_key_id()}));
                data(shown)
            }
        }
    }
}

/// Whether Vault has such a path below an issuer.
pub(crate) fn is_below_issuer(rest: &[&str]) -> bool {
    matches!(
        rest,
        [] | ["der" | "pem" | "json" | "crl" | "revoke"]
            | ["crl", "der" | "pem" | "delta"]
            | ["issue" | "sign" | "sign-verbatim" | "sign-intermediate", ..]
    )
}

/// Any other path below the default issuer means the one at the mount's top. The parameter table and the handler are both
/// chosen by this.
pub(super) fn usual_path<'a>(path: &'a [&'a str]) -> &'a [&'a str] {
    match path.strip_prefix(&["issuer", DEFAULT]).filter(|rest| !is_below_issuer(rest)).unwrap_or(path) {
        ["sign-intermediate"] => &["root", "sign-intermediate"],
        usual => usual,
    }
}

/// The issuer that the path of a call names, and the rest of it.
pub(super) fn split_issuer<'a>(path: &'a [&'a str]) -> (Option<&'a str>, &'a [&'a str]) {
    match path {
        ["issuer", issuer, "sign-intermediate"] => (Some(issuer), &["root", "sign-intermediate"]),
        ["issuer", issuer, rest @ ..] if matches!(rest, ["issue" | "sign" | "sign-verbatim", ..]) => {
            (Some(issuer), rest)
        }
        _ => (None, path),
    }
}

fn warned(warnings: Vec<String>) -> Result<Reply> {
    if warnings.is_empty() { no_content() } else { Ok(Reply { warnings, ..Reply::new(serde_json::Value::Null) }) }
}

pub(super) async fn dispatch(mounted: &Mounted<'_>, verb: Verb, path: &[&str]) -> Result<Reply> {
    use Verb::{List, Patch, Read, Write};
    let Mounted { engines, mount, .. } = mounted;
    let (issuer, path) = split_issuer(path);
    let outcome = match (verb, path) {
        (List, ["issuers"]) => return data(Issuers::of(engines, mount, Age::Fresh).await?.list(true)?),
        (Read, ["issuer", reference]) => {
            let issuers = Issuers::of(engines, mount, Age::Fresh).await?;
            return data(issuers.show(issuers.find(reference)?));
        }
        _ if let Some(published) = Published::at(verb, path) => return published.send(engines, mount).await,
        (Write, ["issue", role]) => certificates::issue(mounted, issuer, role).await,
        (Write, ["sign", role]) => certificates::sign(mounted, issuer, role).await,
        (Write, ["sign-verbatim", role @ ..]) if role.len() <= 1 => {
            certificates::sign_verbatim(mounted, issuer, role.first().copied()).await
        }
        (Write, ["root", "sign-intermediate"]) => certificates::sign_intermediate(mounted, issuer).await,
        (Write | Patch, ["roles", name]) => {
            roles::updated::<Role>(mounted, verb, name).await?.write(mounted, name).await
        }
        (_, ["roles", rest @ ..]) => return roles::dispatch::<Role>(mounted, verb, rest).await,
        (Write, ["revoke"]) => revocation::revoke(mounted).await,
        (Write, ["revoke-with-key"]) => Box::pin(revocation::revoke_with_key(mounted)).await,
        (Write, ["tidy"]) => Box::pin(tidy::run(mounted)).await,
        (Read, ["crl", "rotate"]) => {
            return Ok(Reply { warnings: revocation::rotate(mounted).await?, ..Reply::new(json!({"success": true})) });
        }
        (List, ["certs", "revoked"]) => return listing(revocation::list(mounted).await?, false),
        (List, ["certs"]) => return listing(store::list(mounted).await?, false),
        (_, ["config" | "tidy-status", ..]) => return Box::pin(configure(mounted, verb, path)).await,
        _ => return Box::pin(administer(mounted, verb, path)).await,
    };
    Ok(outcome?.into())
}

/// The calls that add, change and remove issuers and keys.
async fn administer(mounted: &Mounted<'_>, verb: Verb, path: &[&str]) -> Result<Reply> {
    use Verb::{Delete, List, Patch, Read, Write};
    let outcome = match (verb, path) {
        (Write, [.., "generate" | "rotate" | "root" | "intermediate", "exported"] | ["keys", "import"]) => {
            return bad(NO_EXPORT);
        }
        (Write, ["root", "generate", kind] | ["issuers", "generate", "root", kind]) => {
            Box::pin(setup::generate_root(mounted, kind, Renewal)).await
        }
        (Write, ["root", "rotate", kind]) => Box::pin(setup::generate_root(mounted, kind, Addition)).await,
        (Write, ["intermediate", "generate", kind] | ["issuers", "generate", "intermediate", kind]) => {
            Box::pin(setup::generate_request(mounted, kind, Renewal)).await
        }
        (Write, ["intermediate", "cross-sign"]) => {
            Box::pin(setup::generate_request(mounted, "existing", Addition)).await
        }
        (Write, ["intermediate", "set-signed"]) => Box::pin(setup::import(mounted, "certificate", Renewal)).await,
        (Write, ["issuers", "import", "cert" | "bundle"]) => {
            Box::pin(setup::import(mounted, "pem_bundle", Addition)).await
        }
        (Write, ["keys", "generate", "internal"]) => Box::pin(setup::generate_key(mounted)).await,
        (Write, ["root", "replace"]) => Box::pin(management::set_default(mounted, true)).await,
        (Write | Patch, ["issuer", issuer]) => {
            Box::pin(management::update_issuer(mounted, issuer, verb == Patch)).await
        }
        (Write, ["issuer", issuer, "revoke"]) => Box::pin(management::revoke_issuer(mounted, issuer)).await,
        (Delete, ["issuer", issuer]) => return warned(Box::pin(management::delete_issuer(mounted, issuer)).await?),
        (Delete, ["root"]) => return warned(Box::pin(management::delete_root(mounted)).await?),
        (List, ["keys"]) => return data(management::list_keys(mounted).await?),
        // The id of a key is its name in the cluster, which has slashes.
        (Read, ["key", key @ ..]) if !key.is_empty() => {
            return data(management::show_key(mounted, &key.join("/")).await?);
        }
        (Write, ["key", key @ ..]) if !key.is_empty() => {
            return data(Box::pin(management::rename_key(mounted, &key.join("/"))).await?);
        }
        (Delete, ["key", key @ ..]) if !key.is_empty() => {
            return done(Box::pin(management::delete_key(mounted, &key.join("/"))).await?);
        }
        _ => return unsupported_path(),
    };
    Ok(outcome?.into())
}

async fn configure(mounted: &Mounted<'_>, verb: Verb, path: &[&str]) -> Result<Reply> {
    use Verb::{Read, Write};
    let shown = match (verb, path) {
        (Write, ["config", "ca"]) => return Ok(Box::pin(setup::import(mounted, "pem_bundle", Renewal)).await?.into()),
        (Write, ["config", "issuers"]) => return Ok(Box::pin(management::set_default(mounted, false)).await?.into()),
        (Read, ["config", "issuers"]) => management::show_default(mounted).await,
        (Read, ["config", "keys"]) => management::show_default_key(mounted).await,
        (Write, ["config", "keys"]) => management::set_default_key(mounted).await,
        (Read, ["config", "urls"]) => config::show::<Urls>(mounted).await,
        (Write, ["config", "urls"]) => return Ok(config::configure_urls::<Urls>(mounted).await?.into()),
        (Read, ["config", "crl"]) => config::show::<CrlSettings>(mounted).await,
        (Write, ["config", "crl"]) => config::configure::<CrlSettings>(mounted).await,
        (Read, ["config", "cluster"]) => config::show::<ClusterPaths>(mounted).await,
        (Write, ["config", "cluster"]) => return Ok(config::configure_urls::<ClusterPaths>(mounted).await?.into()),
        (Read, ["config", "auto-tidy"]) => config::show::<tidy::Schedule>(mounted).await,
        (Write, ["config", "auto-tidy"]) => config::configure::<tidy::Schedule>(mounted).await,
        (Read, ["tidy-status"]) => config::show::<tidy::Status>(mounted).await,
        (Read, ["config", "acme"]) => Ok(json!({"enabled": false})),
        _ => return unsupported_path(),
    };
    data(shown?)
}
