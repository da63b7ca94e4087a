//! ACL policies.

use std::collections::BTreeSet;

use symbolon_client::delegation::DEFAULT_POLICY;

use super::api::{Called, Server};
use super::mover::Mover;
use super::report::{Cause, Fault, Outcome, POLICY};
use super::settings::{Record, only, text};
use crate::cli::common::out::Done;

const FOLDER: &str = "sys/policies/acl";
/// No role can have the first, and the second bounds only the agents in Vault's own registry.
const BUILT_IN: [&str; 2] = ["root", "default-ceiling"];
const UNENFORCED: [&str; 8] = [
    "allowed_parameters",
    "denied_parameters",
    "required_parameters",
    "min_wrapping_ttl",
    "max_wrapping_ttl",
    "control_group",
    "mfa_methods",
    "subscribe_event_types",
];

/// The policies that have the same text on both sides.
pub(super) struct Carried(BTreeSet<String>);

pub(super) async fn carry(mover: &Mover<'_>) -> Done<Carried> {
    let mut names = mover.attempt(POLICY, "*", async || mover.source.list(FOLDER).await).await?.unwrap_or_default();
    names.retain(|name| !BUILT_IN.contains(&name.as_str()));
    let carried = mover.each(Some("policies"), &names, async |name| {
        Ok(mover.carry(POLICY, name, async || carry_one(mover, name).await).await?.then(|| name.clone()))
    });
    Ok(Carried(carried.await?.into_iter().flatten().collect()))
}

async fn carry_one(mover: &Mover<'_>, name: &str) -> Called<Outcome> {
    let path = format!("{FOLDER}/{name}");
    let wanted = only(&mover.source.existing(&path).await?, "policy");
    let read = async || mover.target.read(&path).await;
    let present = read().await?;
    let is_vacant =
        name == "default" && present.as_ref().is_some_and(|present| text(present, "policy") == DEFAULT_POLICY);
    let record = Record { kind: POLICY, name, path: &path, wanted: &wanted };
    let outcome = record.converge(mover, present.as_ref(), is_vacant, read).await?;
    match unenforced(text(&wanted, "policy")).filter(|_| mover.args.dry_run && outcome == Outcome::Copied) {
        Some(feature) => Err(Fault::new(Cause::Refused, format!("it seems to use {feature}, which the agent refuses"))),
        None => Ok(outcome),
    }
}

/// A guess for the dry run: only the agent parses policies. It accepts templates where it serves nothing.
fn unenforced(policy: &str) -> Option<&'static str> {
    let lines = policy.lines().map(str::trim_start);
    lines.filter(|line| !line.starts_with('#') && !line.starts_with("//")).find_map(|line| {
        let has_template = line.contains("{{") && !line.contains("\"identity/") && !line.contains("\"cubbyhole/");
        UNENFORCED.into_iter().find(|word| line.contains(word)).or(has_template.then_some("a template"))
    })
}

impl Carried {
    /// Checks that a role's policy means the same on both sides. A missing one may deny, or narrow a wider path of another.
    pub(super) async fn check(&self, mover: &Mover<'_>, name: &str) -> Called {
        let name = name.trim().to_lowercase();
        let exists = async |server: &Server| match server.read(&format!("{FOLDER}/{name}")).await {
            Err(fault) if fault.cause == Cause::Denied => Ok(true),
            found => found.map(|policy| policy.is_some()),
        };
        let reason = if self.0.contains(&name) {
            return Ok(());
        } else if exists(&mover.source).await? {
            format!("its policy `{name}` is left behind")
        } else if exists(&mover.target).await? {
            format!("its policy `{name}` exists only in the target")
        } else {
            return Ok(());
        };
        Err(Fault::new(Cause::Held, reason))
    }
}
