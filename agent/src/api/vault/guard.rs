//! Decides each call of a delegated session by its ACL policies, before anything else looks at it
//! (`docs/spec/delegation.md`).
//!
//! A policy names paths, so nothing may have a second path at which another rule would apply.

use std::net::IpAddr;

use symbolon_client::delegation::Delegate;
use symbolon_client::mounts::{Engine, Mount, MountPage};
use symbolon_client::names::looks_shortened;
use symbolon_files::escape::excerpt;
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::COMPANION_SUFFIX;

use super::access::usual_spelling;
use super::call::Verb;
use super::engine_routes::pki::is_below_issuer;
use super::error::{Error, Result, bad, unsupported_path};
use super::namespace::Namespace;
use super::route::{Endpoint, KeyAction, Route};
use crate::auth::acl::{Acl, Capabilities, Capability};
use crate::auth::delegator::Delegator;
use crate::auth::methods::settings::admits;
use crate::backend::Writes;

/// The digits that follow the name of a deleted key in that of its successor.
const SUCCESSOR_DIGITS: usize = 8;
const OWN_NAMESPACE: &str = "a token with policies stays in its owner's namespace";
const UNFILLED: &str =
    "a template for this path is not filled: the login's value is missing, empty, or has `/`, `*` or `+`";

/// A call that the policies allow, as far as its path alone tells.
#[derive(Clone, Copy)]
pub(super) struct Permit<'a> {
    pub(super) delegator: &'a Delegator,
    pub(super) acl: &'a Acl,
    pub(super) writes: Writes,
}

pub(super) fn denied(why: &str) -> Error {
    Error::new(403, format!("permission denied: {why}"))
}

/// The rules of a session that may be used from this address.
pub(super) async fn acl(delegator: &Delegator, session: PublicKey, delegate: &Delegate, peer: IpAddr) -> Result<Acl> {
    if !admits(&delegate.details.networks, peer) {
        return Err(denied("the token is bound to other addresses"));
    }
    Ok(Box::pin(delegator.acl(session, delegate)).await?)
}

/// Refuses what Vault takes from no token with policies, and the agent would read as another call.
pub(super) fn check_spelling(method: &str, path: &str) -> Result<()> {
    match method {
        _ if path.starts_with('/') || path.contains("//") || path.split('/').any(|one| matches!(one, "." | "..")) => {
            bad("request paths must be canonical and not relative: this one has `//`, `.` or `..`")
        }
        "HEAD" => Err(denied("no policy allows HEAD")),
        "POST" | "PUT" | "PATCH" if path.ends_with('/') => bad("cannot write to a path ending in '/'"),
        _ => Ok(()),
    }
}

/// Refuses a path that leads from the root into a tenant. `page` is that of its first segment.
pub(super) fn check_tenant(namespace: &Namespace<'_>, page: &MountPage) -> Result<()> {
    if page.is_tenant && namespace.len() == 0 { Err(denied(OWN_NAMESPACE)) } else { Ok(()) }
}

/// Whether Vault requires `sudo` at a path outside the mounts.
fn takes_sudo(own: &[&str]) -> bool {
    matches!(
        own,
        ["sys", "revoke-prefix" | "revoke-force", ..]
            | ["sys", "leases", "revoke-prefix" | "revoke-force", ..]
            | ["sys", "leases", "lookup", _, ..]
            | ["sys", "auth", _, ..]
    )
}

/// Whether Vault ignores a final slash in a call that is no list.
fn is_slash_optional(own: &[&str]) -> bool {
    matches!(own, ["sys", "mounts" | "auth", _, ..]) && own.last() != Some(&"tune")
}

/// The capabilities that a call has under each spelling of its path.
fn capabilities(acl: &Acl, verb: Verb, own: &[&str], has_final_slash: bool) -> [Capabilities; 2] {
    let path = own.join("/");
    match verb {
        Verb::List => [acl.for_list(&format!("{path}/")); 2],
        _ if !has_final_slash => [acl.at(&path); 2],
        // Vault decides only the path as it is spelt, which lets the second spelling past a denial of the first.
        _ if is_slash_optional(own) => [acl.at(&path), acl.at(&format!("{path}/"))],
        _ => [acl.at(&format!("{path}/")); 2],
    }
}

/// What the rules allow for a policy, role or group under its usual name, if the call spells it otherwise and a rule
/// names that. In Vault another case gets past such a rule.
pub(super) fn as_usually_spelt(acl: &Acl, verb: Verb, own: &[&str]) -> Option<Capabilities> {
    let path = usual_spelling(own)?;
    let folder = format!("{path}/");
    let bound = if verb == Verb::List {
        (acl.has_rule_for(&path) || acl.has_rule_for(&folder)).then(|| acl.for_list(&folder))
    } else {
        acl.has_rule_for(&path).then(|| acl.at(&path))
    };
    // The author of an exact rule meant that spelling.
    bound.filter(|bound| bound.is_denial() || acl.exact(&own.join("/")).is_none())
}

/// Whether a write may take `create`. For an engine or an auth mount, that is known once the path is resolved.
fn may_create(own: &[&str]) -> bool {
    !matches!(own, ["sys" | "identity", ..] | ["auth", "token", ..])
}

impl<'a> Permit<'a> {
    /// `own` is the path below the namespace.
    pub(super) fn new(
        delegator: &'a Delegator,
        acl: &'a Acl,
        verb: Verb,
        namespace: &Namespace<'_>,
        own: &[&str],
        has_final_slash: bool,
    ) -> Result<Self> {
        if !namespace.is_callers() {
            return Err(denied(OWN_NAMESPACE));
        }
        let permit = Self { delegator, acl, writes: Writes::Both };
        // Its answer is filtered instead.
        if let (Verb::Read, ["sys", "internal", "ui", "mounts", ..]) = (verb, own) {
            return Ok(permit);
        }
        let found = capabilities(acl, verb, own, has_final_slash);
        let usual = as_usually_spelt(acl, verb, own);
        let allows = |capability| found.iter().chain(&usual).all(|at| at.allows(capability));
        let writes = match (verb, allows(Capability::Create), allows(Capability::Update)) {
            (Verb::Write, true, true) => Some(Writes::Both),
            (Verb::Write, false, true) => Some(Writes::OnlyUpdate),
            (Verb::Write, true, false) => may_create(own).then_some(Writes::OnlyCreate),
            (Verb::Write, false, false) => None,
            (Verb::Read, ..) => allows(Capability::Read).then_some(Writes::Both),
            (Verb::List, ..) => allows(Capability::List).then_some(Writes::Both),
            (Verb::Patch, ..) => allows(Capability::Patch).then_some(Writes::Both),
            (Verb::Delete, ..) => allows(Capability::Delete).then_some(Writes::Both),
        };
        let takes_sudo = takes_sudo(own) || (verb == Verb::List && own == ["sys", "leases", "lookup"]);
        match writes {
            Some(_) if takes_sudo && !allows(Capability::Sudo) => Err(lacks("sudo", own)),
            Some(_) if has_final_slash && verb != Verb::List && !is_slash_optional(own) => unsupported_path(),
            Some(writes) => Ok(Self { writes, ..permit }),
            None if usual.is_some() => {
                Err(denied("the token's policies must also allow this for the name in lower case"))
            }
            None if acl.has_unfilled_rule_for(&own.join("/")) => Err(denied(UNFILLED)),
            None => Err(lacks(verb.capability(), own)),
        }
    }

    /// Completes the decision for a path in a mount.
    pub(super) fn check_route(&self, verb: Verb, mount: &Mount, route: &Route<'_>, own: &[&str]) -> Result<()> {
        let creates = match (mount.engine, route.endpoint) {
            (_, Endpoint::Key(id, _)) if is_literal_name(mount, id) => {
                return Err(denied(
                    "this is the agent's internal name of a key, which a token with policies may not use",
                ));
            }
            (Engine::Pki, Endpoint::Engine(["root"])) if !self.acl.at(&own.join("/")).allows(Capability::Sudo) => {
                return Err(lacks("sudo", own));
            }
            (Engine::Pki, Endpoint::Engine(["issuer", "default", rest @ ..])) if !is_below_issuer(rest) => {
                return unsupported_path();
            }
            // In Vault a key's id is one segment, so a rule such as `pki/key/+` must bind here too.
            (Engine::Pki, Endpoint::Engine(["key", folders @ .., last])) if !folders.is_empty() => {
                let short = [own.get(..own.len() - folders.len() - 1).unwrap_or_default(), &[last]].concat();
                let needed = match verb {
                    Verb::Read => Capability::Read,
                    Verb::Delete => Capability::Delete,
                    Verb::Write | Verb::Patch | Verb::List => Capability::Update,
                };
                if !self.acl.at(&short.join("/")).allows(needed) {
                    return Err(lacks(verb.capability(), &short));
                }
                false
            }
            // Vault lacks these calls, so no policy was written with them in mind.
            (Engine::Pki, Endpoint::Engine(["sign-intermediate"])) => return unsupported_path(),
            (_, Endpoint::KvConfig) | (Engine::Ssh, _) if verb == Verb::Patch => {
                return Err(Error::unsupported_operation());
            }
            (
                _,
                Endpoint::Kv("data" | "metadata", _) | Endpoint::KvV1 { .. } | Endpoint::Key(_, KeyAction::Encrypt),
            )
            | (Engine::Database, Endpoint::Engine(["config" | "roles", _])) => true,
            _ => false,
        };
        if self.writes == Writes::OnlyCreate && !creates { Err(lacks("update", own)) } else { Ok(()) }
    }
}

pub(super) fn lacks(capability: &str, own: &[&str]) -> Error {
    denied(&format!("the token's policies do not allow `{capability}` at {}", excerpt(&own.join("/"))))
}

/// Whether an id may be the cluster's name for a key that has another path: a shortened one, a successor or a companion.
fn is_literal_name(mount: &Mount, id: &str) -> bool {
    let is_suffix = COMPANION_SUFFIX.trim_start_matches('/') == id
        || (id.len() == SUCCESSOR_DIGITS && id.bytes().all(|c| matches!(c, b'0'..=b'9' | b'a'..=b'f')));
    looks_shortened(id) || (is_suffix && !mount.engine.prefix(mount.path.as_str()).is_empty())
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::auth::acl::Policy;

    #[test]
    fn a_final_slash_is_part_of_the_path_and_an_optional_one_needs_both_spellings() {
        let rules = ["kv/a/", "kv/b", "sys/mounts/a/", "sys/mounts/b/", "sys/mounts/b"];
        let acl = Acl::of(rules.map(|path| Policy::parse(&format!("path {path:?} {{ policy = \"read\" }}")).unwrap()));
        for (verb, path, is_allowed) in [
            (Verb::Read, "kv/a", false),
            (Verb::Read, "kv/a/", true),
            (Verb::Read, "kv/b", true),
            (Verb::Read, "kv/b/", false),
            (Verb::List, "kv/a", true),
            (Verb::List, "kv/b/", true),
            (Verb::Read, "sys/mounts/a/", false),
            (Verb::Read, "sys/mounts/b/", true),
        ] {
            let spellings = capabilities(&acl, verb, &Vec::from_iter(path.split_terminator('/')), path.ends_with('/'));
            assert_eq!(spellings.iter().all(|one| one.allows(Capability::Read)), is_allowed, "{verb:?} {path}");
        }
    }
}
