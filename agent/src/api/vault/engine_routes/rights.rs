//! The right that each call in a PKI, SSH or database mount takes, for `sys/capabilities-self`.
//!
//! This enforces nothing. It repeats the checks of [`crate::engines`], and must change with them.

use symbolon_client::mounts::{Engine, Mount};

use super::{pki, ssh};
use crate::api::vault::call::{Call, Verb};
use crate::api::vault::error::Result;
use crate::api::vault::need::Need;

pub(crate) async fn need(call: &Call<'_>, verb: Verb, mount: &str, path: &[&str]) -> Result<Need> {
    let mount = match call.in_mount(mount).await {
        Err(error) if error.status < 429 => return Ok(Need::Impossible),
        mounted => mounted?.mount,
    };
    Ok(match (verb, path) {
        (Verb::List, ["roles"]) => Need::Nothing,
        _ if mount.engine == Engine::Database => in_database(&mount, verb, path),
        _ => in_authority(&mount, verb, path),
    })
}

fn in_authority(mount: &Mount, verb: Verb, path: &[&str]) -> Need {
    use Engine::{Pki, Ssh};
    use Verb::{Delete, List, Patch, Read, Write};
    let on = |action, entry: &str| Need::Action(action, format!("{}/{entry}", mount.path));
    let path = if mount.engine == Pki { pki::split_issuer(pki::usual_path(path)).1 } else { path };
    match (mount.engine, verb, path) {
        (Pki, Write, [.., "generate" | "rotate" | "root" | "intermediate", "exported"]) => Need::Impossible,
        (Pki, ..) if pki::Published::at(verb, path).is_some() => Need::Nothing,
        (Pki, Read, ["issuer", _] | ["config", "acme"]) => Need::Nothing,
        (Pki, List, ["certs"]) => on("show key", "certs"),
        (Ssh, Read, _) if path == ssh::PUBLIC_KEY => Need::Nothing,
        (Pki, List, ["certs", "revoked"]) | (Ssh, Read, ["config", "ca"]) => Need::Nothing,
        (_, Write, ["sign", role]) | (Pki, Write, ["issue", role]) => on("sign", &format!("roles/{role}")),
        (_, Read, ["roles", role]) => on("show key", &format!("roles/{role}")),
        (_, Write | Patch | Delete, ["roles", role]) => on("set key policy", &format!("roles/{role}")),
        (Pki, Write, ["sign-verbatim"] | ["sign-verbatim", _] | ["root", "sign-intermediate"]) => {
            mount.authority.as_ref().map_or(Need::Impossible, |key| Need::Action("sign", key.to_string()))
        }
        (Pki, Write, ["revoke" | "revoke-with-key" | "tidy"]) | (Pki, Read, ["crl", "rotate"]) => {
            on("set key policy", "revoked/00")
        }
        (
            Pki,
            Read,
            ["config", "urls" | "crl" | "cluster" | "issuers" | "keys" | "auto-tidy"]
            | ["tidy-status"]
            | ["key", _, ..],
        )
        | (Pki, List, ["keys"]) => on("show key", "issuer"),
        (Ssh, Write | Delete, ["config", "ca"])
        | (Pki, Delete, ["root"] | ["issuer", _] | ["key", _, ..])
        | (Pki, Patch, ["issuer", _])
        | (
            Pki,
            Write,
            ["config", "urls" | "crl" | "ca" | "cluster" | "issuers" | "keys" | "auto-tidy"]
            | ["root", "rotate", _]
            | ["root", "replace"]
            | ["issuer", _]
            | ["issuer", _, "revoke"]
            | ["issuers", "import", "cert" | "bundle"]
            | ["keys", "generate", "internal"]
            | ["key", _, ..]
            | ["root" | "intermediate", "generate", _]
            | ["issuers", "generate", "root" | "intermediate", _]
            | ["intermediate", "set-signed" | "cross-sign"],
        ) => on("set key policy", "issuer"),
        _ => Need::Impossible,
    }
}

fn in_database(mount: &Mount, verb: Verb, path: &[&str]) -> Need {
    let (action, folder, name) = match (verb, path) {
        (Verb::List, ["config"]) => return Need::Nothing,
        (Verb::Read, ["creds", role]) => ("read secret", "creds", role),
        (Verb::Read, [folder @ ("config" | "roles"), name]) => ("show secret", *folder, name),
        (Verb::Write, [folder @ ("config" | "roles"), name]) => ("write secret", *folder, name),
        (Verb::Delete, [folder @ ("config" | "roles"), name]) => ("delete secret", *folder, name),
        (Verb::Write, ["reset" | "rotate-root", name]) => ("write secret", "config", name),
        _ => return Need::Impossible,
    };
    Need::Action(action, format!("{}{folder}/{name}", mount.engine.prefix(mount.path.as_str())))
}
