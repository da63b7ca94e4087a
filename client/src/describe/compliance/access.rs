//! What the cluster's clients and policies mean for a report.

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::Name;
use symbolon_protocol::policy::{Asker, Policies};
use symbolon_protocol::request::Role;
use symbolon_protocol::state::records::ClientRecord;

use crate::base::error::Error;
use crate::transport::client::Client;

pub struct Access {
    /// The clients that may be able to manage keys: by their role or, if a policy permits anything, all.
    pub managers: Vec<Name>,
    /// The policies with an approval that may depend on the time or on request attributes.
    pub conditional: Vec<Name>,
    /// From the client that makes the report.
    pub may_hide_keys: bool,
    /// Whether the node that answers is ready, and so has the current state.
    pub is_current: bool,
}

impl Access {
    /// Why a report may be incomplete.
    pub fn caveats(&self) -> impl Iterator<Item = &'static str> {
        let hidden = self.may_hide_keys.then_some("a policy may hide keys from this client");
        hidden
            .into_iter()
            .chain((!self.is_current).then_some("the node that answers is not ready, so its state may be out of date"))
    }

    pub async fn read(client: &Client) -> Result<Self, Error> {
        let policies = client.policies().await?;
        let groups = client.groups().await?;
        let clients = client.all_clients().await?;
        let may_hide_keys = |own: &ClientRecord| {
            let groups =
                groups.into_iter().filter(|(_, members)| members.contains(&own.name)).map(|(group, _)| group).collect();
            Policies::read(&policies)?.may_hide_keys(&Asker {
                name: own.name.clone(),
                groups,
                grants: own.grants.clone(),
            })
        };
        let may_hide_keys = clients.iter().find(|one| one.key == client.identity()).map_or(Ok(true), may_hide_keys);
        let has_permits = policies.iter().any(|policy| policy.text.contains("permit"));
        let manages = |one: &ClientRecord| {
            has_permits || one.grants.iter().any(|grant| !matches!(grant.role, Role::Signer | Role::Auditor))
        };
        let conditional =
            policies.iter().filter(|policy| policy.text.contains("@approval") && policy.text.contains("context"));
        Ok(Self {
            is_current: client.not_ready_causes().await?.is_empty(),
            managers: clients.into_iter().filter(manages).map(|one| one.name).collect(),
            conditional: conditional.map(|policy| policy.name.clone()).collect(),
            may_hide_keys: may_hide_keys
                .map_err(|fault| Error::new(ErrorCode::Unsupported, format!("the policies cannot be read: {fault}")))?,
        })
    }
}
