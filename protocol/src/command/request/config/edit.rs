//! One entry of an atomic change, and the ordinary commands that it stands for.

use std::collections::{BTreeMap, BTreeSet};

use super::access::{ClientAccess, ClientEntry};
use super::difference::{Difference, Line, Mark};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::Name;
use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::base::wire::{Wire, encode};
use crate::command::request::{
    Action, ClientCommand, Command, Grant, GrantCommand, LoginCommand, LoginRole, TenantCommand,
};
use crate::model::tenant::Tenant;

/// A named entry before and after a change. Because it holds both, the signed request alone shows an approver the
/// difference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delta<T> {
    /// The name of the entry.
    pub name: Name,
    /// The entry before the change. `None` if it is added.
    pub before: Option<T>,
    /// The entry after the change. `None` if it is removed.
    pub after: Option<T>,
}
crate::wire_struct!(Delta<T: Wire> { name, before, after });

impl<T: Clone + PartialEq> Delta<T> {
    /// The entries that differ, by name.
    pub(super) fn between<'a>(
        before: &'a BTreeMap<Name, T>,
        after: &'a BTreeMap<Name, T>,
    ) -> impl Iterator<Item = Self> + use<'a, T> {
        let names = BTreeSet::from_iter(before.keys().chain(after.keys()));
        names.into_iter().filter(move |name| before.get(*name) != after.get(*name)).map(move |name| Self {
            name: name.clone(),
            before: before.get(name).cloned(),
            after: after.get(name).cloned(),
        })
    }

    pub(super) fn apply_to(&self, entries: &mut BTreeMap<Name, T>) {
        entries.remove(&self.name);
        entries.extend(self.after.clone().map(|after| (self.name.clone(), after)));
    }

    fn difference(&self, kind: &'static str, facts: impl Fn(&T) -> Vec<String>) -> Difference {
        Difference::of_facts(kind, &self.name, self.before.as_ref().map(&facts), self.after.as_ref().map(&facts))
    }
}

/// The change of one tenant, client, login role or policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Edit {
    /// Adds a tenant.
    AddTenant(Tenant),
    /// Removes a tenant. Its keys and secrets stay.
    RemoveTenant(Tenant),
    /// Adds, changes or removes a client, but never its role `admin` or `operator`.
    Client(Delta<ClientEntry>),
    /// Adds, changes or removes a login role.
    LoginRole(Delta<LoginRole>),
    /// Adds, changes or removes the text of a policy.
    Policy(Delta<String>),
}
crate::wire_enum!(Edit {
    1 => AddTenant(tenant),
    2 => RemoveTenant(tenant),
    3 => Client(delta),
    4 => LoginRole(delta),
    5 => Policy(delta),
});

/// The stage at which a command runs within an atomic change. In this order each command finds what it refers to, and
/// removals make room under the quotas first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    NewTenants,
    Removals,
    Clients,
    Rules,
    RemovedTenants,
}

impl Edit {
    /// The ordinary commands that make these edits, in order.
    pub(crate) fn commands(edits: &[Self]) -> Vec<Command> {
        let mut staged = Vec::from_iter(edits.iter().flat_map(Self::staged_commands));
        staged.sort_by_key(|(stage, _)| *stage);
        staged.into_iter().map(|(_, command)| command).collect()
    }

    fn staged_commands(&self) -> Vec<(Stage, Command)> {
        match self {
            Self::AddTenant(tenant) => vec![(Stage::NewTenants, TenantCommand::Add(tenant.clone()).into())],
            Self::RemoveTenant(tenant) => vec![(Stage::RemovedTenants, TenantCommand::Remove(tenant.clone()).into())],
            Self::Client(Delta { name, after: None, .. }) => {
                vec![(Stage::Removals, Action::RemoveClient { name: name.clone() }.into())]
            }
            Self::Client(Delta { name, before, after: Some(after) }) => {
                let commands = client_commands(name, before.as_ref(), after);
                commands.into_iter().map(|command| (Stage::Clients, command)).collect()
            }
            Self::LoginRole(delta) => {
                let remove = || LoginCommand::RemoveRole(delta.name.clone());
                let removal =
                    (delta.after.is_none() || leaves_tenant(delta)).then(|| (Stage::Removals, remove().into()));
                let put = delta.after.clone().map(|role| LoginCommand::PutRole { role, replace: true });
                removal.into_iter().chain(put.map(|put| (Stage::Rules, put.into()))).collect()
            }
            Self::Policy(Delta { name, after: None, .. }) => {
                vec![(Stage::Removals, Action::RemovePolicy { name: name.clone() }.into())]
            }
            Self::Policy(Delta { name, after: Some(text), .. }) => {
                vec![(Stage::Rules, Action::PutPolicy { name: name.clone(), text: text.clone() }.into())]
            }
        }
    }

    /// Validates the edit, as far as that is possible without the cluster's state.
    ///
    /// # Errors
    /// `invalid_argument` or `too_large`, naming the entry.
    pub fn check(&self) -> Result<(), Refusal> {
        let about = |refusal: Refusal| {
            let Difference { kind, name, .. } = self.difference();
            Refusal { message: format!("{kind} `{name}`: {}", refusal.message), ..refusal }
        };
        let commands = self.staged_commands();
        self.check_shape().and_then(|()| commands.iter().try_for_each(|(_, command)| command.check())).map_err(about)
    }

    fn check_shape(&self) -> Result<(), Refusal> {
        let too_large = |bytes| Err(Refusal::new(ErrorCode::TooLarge, format!("it has more than {bytes} bytes")));
        let problem = match self {
            Self::Client(Delta { before, after, .. }) if before == after => "it does not change",
            Self::LoginRole(Delta { before, after, .. }) if before == after => "it does not change",
            Self::Policy(Delta { before, after, .. }) if before == after => "it does not change",
            Self::Client(delta) if changes_membership(delta) => {
                "an administrator or operator is appointed, dismissed or given a new identity by a command of its own"
            }
            Self::LoginRole(Delta { name, after: Some(role), .. }) if role.name != *name => "it has another name",
            Self::LoginRole(Delta { after: Some(role), .. }) if encode(role).len() > limits::REQUEST_BODY_BYTES => {
                return too_large(limits::REQUEST_BODY_BYTES);
            }
            _ if encode(self).len() > limits::ACCESS_PIECE_BYTES => return too_large(limits::ACCESS_PIECE_BYTES),
            _ => return Ok(()),
        };
        Err(Refusal::new(ErrorCode::InvalidArgument, problem))
    }

    /// The edit as a diff, which plans and approvers are shown.
    #[must_use]
    pub fn difference(&self) -> Difference {
        match self {
            Self::AddTenant(tenant) => Difference::of_facts("tenant", tenant, None, Some(Vec::new())),
            Self::RemoveTenant(tenant) => Difference::of_facts("tenant", tenant, Some(Vec::new()), None),
            Self::Client(delta) => delta.difference("client", client_facts),
            Self::LoginRole(delta) => {
                let mut difference = delta.difference("login role", LoginRole::facts);
                let loss = || Line { mark: Mark::Removed, text: "its secret ids and sessions".to_owned() };
                difference.lines.extend(leaves_tenant(delta).then(loss));
                difference
            }
            Self::Policy(Delta { name, before, after }) => {
                Difference::of_text("policy", name, before.as_deref(), after.as_deref())
            }
        }
    }
}

/// Whether an edit of a client would change the signed membership, which needs a link of its own.
fn changes_membership(Delta { before, after, .. }: &Delta<ClientEntry>) -> bool {
    membership_entry(before.as_ref()) != membership_entry(after.as_ref())
}

/// What the signed membership records of a client: its identity, and its grants of `admin` and `operator`.
fn membership_entry(client: Option<&ClientEntry>) -> Option<(PublicKey, BTreeSet<Grant>)> {
    client.map(|client| (client.key, client.access.steward_grants())).filter(|(_, grants)| !grants.is_empty())
}

/// Whether an edit takes a login role out of its tenant without giving it another. No command does that, so the role is
/// removed and added again.
fn leaves_tenant(Delta { before, after, .. }: &Delta<LoginRole>) -> bool {
    before.as_ref().zip(after.as_ref()).is_some_and(|(before, after)| before.tenant.is_some() && after.tenant.is_none())
}

/// The commands that turn the client `before` into `after`, with removals first.
fn client_commands(client: &Name, before: Option<&ClientEntry>, after: &ClientEntry) -> Vec<Command> {
    let name = || client.clone();
    let key = after.key;
    let old = before.map(|before| before.access.clone()).unwrap_or_default();
    let new = &after.access;
    let mut commands: Vec<Command> = Vec::new();
    match before {
        None => commands.push(LoginCommand::AddBroker { name: name(), key }.into()),
        Some(before) if before.key != key => {
            commands.push(ClientCommand::SetIdentity { name: name(), key, overlap_ms: 0 }.into());
        }
        Some(_) => {}
    }

    // A client that leaves its tenant loses its roles, which were granted for the tenant alone. Those that it should
    // keep are granted again, which needs the right to grant them.
    let mut left = Vec::from_iter(old.groups.difference(&new.groups));
    let kept = match left.iter().any(|group| Tenant::of_group(group).is_some()) {
        true => ClientAccess { grants: old.steward_grants(), ..ClientAccess::default() },
        false => ClientAccess {
            grants: &old.grants & &new.grants,
            data_grants: &old.data_grants & &new.data_grants,
            ..ClientAccess::default()
        },
    };
    let grants = &old.grants - &kept.grants;
    let data_grants = &old.data_grants - &kept.data_grants;
    if !grants.is_empty() || !data_grants.is_empty() {
        commands.push(ClientCommand::RemoveGrants { name: name(), grants, data_grants }.into());
    }
    // The exit from a tenant is checked against the groups that remain.
    left.sort_by_key(|group| Tenant::of_group(group).is_some());
    for group in left {
        commands.push(Action::RemoveFromGroup { group: group.clone(), clients: [name()].into() }.into());
    }

    for group in new.groups.difference(&old.groups) {
        commands.push(Action::AddToGroup { group: group.clone(), clients: [name()].into() }.into());
    }
    for grant in new.grants.difference(&kept.grants) {
        commands.push(Action::AddClient { name: name(), key, grant: grant.clone() }.into());
    }
    for grant in new.data_grants.difference(&kept.data_grants) {
        commands.push(GrantCommand::Add { name: name(), key, grant: grant.clone() }.into());
    }
    if old.subjects != new.subjects {
        commands.push(LoginCommand::SetSubjects { client: name(), subjects: new.subjects.clone() }.into());
    }
    commands
}

fn client_facts(ClientEntry { key, access }: &ClientEntry) -> Vec<String> {
    let group = |group: &Name| Tenant::of_group(group).map_or(format!("group {group}"), |own| format!("tenant {own}"));
    std::iter::once(format!("public key {key}"))
        .chain(access.grants.iter().map(|grant| format!("role {} on {:?}", grant.role, grant.keys)))
        .chain(access.data_grants.iter().map(|grant| format!("role {} on {:?}", grant.role, grant.pattern)))
        .chain(access.groups.iter().map(group))
        .chain(access.subjects.iter().map(|subject| format!("subject {subject:?}")))
        .collect()
}
