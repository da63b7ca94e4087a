//! Administrators and operators: the clients that may change the membership.

use super::{Membership, refuse};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::Name;
use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::command::request::properties::About;
use crate::command::request::{Action, Role};

impl Membership {
    /// Whether `signer` may sign a link for `action`. An administrator may sign any, an operator only changes of nodes.
    #[must_use]
    pub fn accepts(&self, signer: &PublicKey, action: &Action) -> bool {
        let is_operator = self.operators.values().any(|key| key == signer);
        self.is_administrator(signer) || (is_operator && action.properties().about == About::Members)
    }

    pub(crate) fn is_administrator(&self, signer: &PublicKey) -> bool {
        self.administrators.values().any(|key| key == signer)
    }

    /// Whether a client is an administrator or operator, and so a membership signer.
    #[must_use]
    pub fn is_steward(&self, name: &Name) -> bool {
        self.administrators.contains_key(name) || self.operators.contains_key(name)
    }

    pub(super) fn appoint(&mut self, name: &Name, key: PublicKey, role: Role) -> Result<(), Refusal> {
        let list = if role == Role::Admin { &self.administrators } else { &self.operators };
        if list.contains_key(name) || list.values().any(|other| *other == key) {
            return refuse(ErrorCode::AlreadyExists, format!("`{name}` has the role `{role}` already"));
        }
        let nodes = self.members.iter().map(|(id, member)| (id, &member.key)).chain(&self.departed);
        if let Some((id, _)) = nodes.into_iter().find(|(_, other)| **other == key) {
            let message = format!("identity {key} is or was that of node {id}: a client needs an identity of its own");
            return refuse(ErrorCode::AlreadyExists, message);
        }
        if list.len() >= limits::ADMINISTRATORS {
            let message = format!("a cluster has at most {} clients with the role `{role}`", limits::ADMINISTRATORS);
            return refuse(ErrorCode::InvalidArgument, message);
        }
        let list = if role == Role::Admin { &mut self.administrators } else { &mut self.operators };
        list.insert(name.clone(), key);
        Ok(())
    }

    pub(super) fn dismiss(&mut self, name: &Name) -> Result<(), Refusal> {
        self.operators.remove(name);
        if self.administrators.remove(name).is_some() && self.administrators.is_empty() {
            return refuse(ErrorCode::LastAdministrator, format!("`{name}` is the last administrator"));
        }
        Ok(())
    }
}
