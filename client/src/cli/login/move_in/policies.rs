//! ACL policies.

use std::collections::BTreeMap;

use symbolon_client::delegation::{DEFAULT_POLICY, folded_name};

use super::api::{Called, Fields, Server};
use super::identity::Store;
use super::ids::{NewIds, OF_ALIAS, code_lines, variables};
use super::mover::Mover;
use super::report::{Cause, Fault, Outcome, POLICY};
use super::settings::{Record, text};
use crate::cli::common::out::Done;

const FOLDER: &str = "sys/policies/acl";
/// No role can have the first, and the second bounds only the agents in Vault's own registry.
const BUILT_IN: [&str; 2] = ["root", "default-ceiling"];
/// The guide gives the source's token this policy. It has no use in the target.
const OWN: &str = "move-in";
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

/// The source's policies, by their names.
pub(super) struct Texts(BTreeMap<String, String>);

/// The source's policies that mean the same in the source and in the target.
pub(super) struct Carried(BTreeMap<String, String>);

fn may_deny(policy: &str) -> bool {
    policy.contains("\"deny\"")
}

impl Texts {
    pub(super) async fn read(mover: &Mover<'_>) -> Done<Self> {
        let mut names = mover.attempt(POLICY, "*", async || mover.source.list(FOLDER).await).await?.unwrap_or_default();
        names.retain(|name| !BUILT_IN.contains(&name.as_str()) && name != OWN);
        let texts = mover.each(None, &names, async |name| {
            let read = async || mover.source.existing::<Fields>(&format!("{FOLDER}/{name}")).await;
            Ok(mover
                .attempt(POLICY, name, read)
                .await?
                .map(|policy| (name.clone(), text(&policy, "policy").to_owned())))
        });
        Ok(Self(texts.await?.into_iter().flatten().collect()))
    }

    fn contain(&self, words: &str) -> bool {
        self.0.values().any(|policy| policy.contains(words))
    }

    /// Whether a template takes a value from the logins at a mount.
    pub(super) fn name_mount(&self, accessor: &str) -> bool {
        self.contain(&format!("{OF_ALIAS}{accessor}."))
    }

    /// Whether a template applies to the members of a group.
    pub(super) fn name_group(&self, group: &Fields) -> bool {
        ["id", "name"].iter().any(|field| self.contain(&format!("identity.groups.{field}s.{}.", text(group, field))))
    }

    /// The policies that deny come first, since the target may have roles from an earlier run.
    pub(super) async fn carry(self, mover: &Mover<'_>, store: &Store, ids: &NewIds) -> Done<Carried> {
        let (denying, others): (Vec<_>, Vec<_>) = self.0.into_iter().partition(|(_, policy)| may_deny(policy));
        let mut carried = BTreeMap::new();
        for (label, some) in [("policies that deny", denying), ("policies", others)] {
            let results = mover.each(Some(label), &some, async |(name, policy)| {
                let carry = async || {
                    check_aliases(store, policy)?;
                    carry_one(mover, ids, name, policy).await
                };
                let path = format!("{FOLDER}/{name}");
                let step = async || mover.check_absent(carry().await, &path, "enforces a policy of that name").await;
                let is_carried = mover.carry(POLICY, name, step).await?;
                Ok(is_carried.then(|| (name.clone(), policy.clone())))
            });
            carried.extend(results.await?.into_iter().flatten());
        }
        Ok(Carried(carried))
    }
}

async fn carry_one(mover: &Mover<'_>, ids: &NewIds, name: &str, policy: &str) -> Called<Outcome> {
    check_templates(ids, policy)?;
    let path = format!("{FOLDER}/{name}");
    let rewritten = ids.rewrite(policy);
    let read = async || mover.target.read(&path).await;
    let present = read().await?;
    // An earlier run may have copied it before a mount or group that it names.
    let is_vacant = (present.as_ref().map(|present| text(present, "policy")))
        .is_some_and(|present| (name == "default" && present == DEFAULT_POLICY) || ids.rewrite(present) == rewritten);
    let wanted = Fields::from_iter([("policy".to_owned(), rewritten.into())]);
    let record = Record { kind: POLICY, name, path: &path, wanted: &wanted };
    let outcome = record.converge(mover, present.as_ref(), is_vacant, read).await?;
    if let Some(feature) = unenforced(policy).filter(|_| mover.args.dry_run && outcome == Outcome::Copied) {
        return Err(Fault::new(Cause::Refused, format!("it seems to use {feature}, which the agent refuses")));
    }
    for id in ids.lacking(policy) {
        let effect = "at the agent its rule allows nothing, and a `deny` refuses all that it might cover";
        mover.leave(POLICY, name, Cause::Partial, format!("a template names {id}, which is not copied: {effect}"));
    }
    Ok(outcome)
}

/// A group gets its alias after the policies, so they cannot have its new id, and a `deny` would miss it.
fn check_aliases(store: &Store, policy: &str) -> Called {
    match store.group_alias_ids().find(|id| code_lines(policy).any(|line| line.contains(id))) {
        Some(id) => Err(Fault::new(Cause::Refused, format!("it names the group alias {id}, whose id changes"))),
        None => Ok(()),
    }
}

/// Refuses a template that would get another value in the target, and so allow or deny another path.
fn check_templates(ids: &NewIds, policy: &str) -> Called {
    let is_group_id = |variable: &str| {
        variable.starts_with("identity.groups.") && variable.ends_with(".id") && !variable.contains(".metadata.")
    };
    let reason = if variables(policy).any(is_group_id) {
        "a template puts a group's id into a path, and that id changes: write the id itself".to_owned()
    } else if let Some(id) = ids.lacking(policy).into_iter().find(|id| ids.is_taken(id)) {
        format!("a template names {id}, which is not copied, and means something else in the target")
    } else {
        return Ok(());
    };
    Err(Fault::new(Cause::Refused, reason))
}

/// A guess for the dry run: only the agent parses policies. It accepts any template where it serves nothing.
fn unenforced(policy: &str) -> Option<&'static str> {
    let takes_store = |variable: &str| match variable.strip_prefix(OF_ALIAS).and_then(|rest| rest.split_once('.')) {
        Some((_, field)) => field != "name" && !field.starts_with("metadata."),
        None => !variable.starts_with("identity.groups."),
    };
    code_lines(policy).find_map(|line| {
        let is_served = !line.contains("\"identity/") && !line.contains("\"cubbyhole/");
        let template = (is_served && variables(line).any(takes_store)).then_some("a template of the identity store");
        UNENFORCED.into_iter().find(|word| line.contains(word)).or(template)
    })
}

impl Carried {
    pub(super) fn contains(&self, name: &str) -> bool {
        self.0.contains_key(&folded_name(name.trim()))
    }

    pub(super) fn may_deny(&self, name: &str) -> bool {
        self.0.get(&folded_name(name.trim())).is_some_and(|policy| may_deny(policy))
    }

    /// Checks that a policy of a role or group means the same on both sides. A missing one may deny, or narrow a wider path
    /// of another.
    pub(super) async fn check(&self, mover: &Mover<'_>, name: &str) -> Called {
        let name = folded_name(name.trim());
        let exists = async |server: &Server, folder: &str| match server.read(&format!("{folder}/{name}")).await {
            Err(fault) if fault.cause == Cause::Denied => Ok(true),
            found => found.map(|policy| policy.is_some()),
        };
        let reason = if self.contains(&name) {
            return Ok(());
        } else if exists(&mover.source, FOLDER).await? || exists(&mover.source, "sys/policies/rgp").await? {
            format!("its policy `{name}` is left behind")
        } else if exists(&mover.target, FOLDER).await? {
            format!("its policy `{name}` exists only in the target")
        } else {
            return Ok(());
        };
        Err(Fault::new(Cause::Held, reason))
    }
}
