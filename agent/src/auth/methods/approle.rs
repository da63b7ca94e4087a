//! AppRole: a role id, and a secret id of which the cluster keeps the hash.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use symbolon_client::delegation::{AuthRole, Entity, SecretId, shown_name};
use symbolon_client::now_ms;

use super::lifetime::capped;
use super::settings::{LONGEST_S, MountSettings, Subject, TokenSettings, admits, display_prefix, lie_within, parse};
use crate::auth::login::Failure;

pub(super) const INVALID: &str = "invalid role or secret ID";

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RoleSettings {
    pub(crate) secret_id_bound_cidrs: Vec<String>,
    pub(crate) secret_id_num_uses: u32,
    pub(crate) secret_id_ttl: u64,
    #[serde(flatten)]
    pub(crate) token: TokenSettings,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SecretIdSettings {
    pub(crate) metadata: BTreeMap<String, String>,
    pub(crate) cidr_list: Vec<String>,
    /// The networks of the tokens, in place of the role's.
    pub(crate) token_bound_cidrs: Vec<String>,
    pub(crate) secret_id_ttl: u64,
}

impl SecretIdSettings {
    /// The settings of the tokens that this secret id yields, given those of its role.
    pub(crate) fn token(&self, mut of_role: TokenSettings) -> TokenSettings {
        if !self.token_bound_cidrs.is_empty() {
            of_role.token_bound_cidrs.clone_from(&self.token_bound_cidrs);
        }
        of_role
    }
}

/// Whether a secret id is still valid. The cluster checks this too, and counts the uses.
pub(crate) fn is_live(secret_id: &SecretId) -> bool {
    secret_id.expires_ms.is_none_or(|end_ms| now_ms() < end_ms)
}

/// The longest lifetime of a secret id that has one, in seconds.
pub(crate) const fn longest_s(mount: &MountSettings) -> u64 {
    if mount.max_lease_ttl > 0 { mount.max_lease_ttl } else { LONGEST_S }
}

/// A warning if a mount gives secret ids less than this lifetime.
pub(crate) fn shortened(ttl_s: u64, mount: &MountSettings) -> Option<String> {
    capped("secret_id_ttl", ttl_s, longest_s(mount)).map(|cut| format!("{cut}: tune the mount's `max_lease_ttl`"))
}

impl RoleSettings {
    /// The subject of a secret id that the role has, and the settings of its token.
    pub(super) fn check(
        self,
        role: &AuthRole,
        secret_id: &SecretId,
        peer: IpAddr,
    ) -> Result<(Subject, TokenSettings), Failure> {
        let own: SecretIdSettings = parse(&secret_id.settings)?;
        if !is_live(secret_id) {
            return Err(Failure::Refused(INVALID.to_owned()));
        }
        if !admits(&self.secret_id_bound_cidrs, peer) || !admits(&own.cidr_list, peer) {
            return Err(Failure::Refused(format!("source address {peer} unauthorized by CIDR restrictions")));
        }
        if !lie_within(&own.cidr_list, &self.secret_id_bound_cidrs) {
            return Err(Failure::Refused("the secret id's CIDR blocks are no longer among the role's".to_owned()));
        }
        let token = own.token(self.token);
        Ok((subject(role, own.metadata), token))
    }
}

/// The subject that a secret id with this metadata logs in as. As in Vault, the metadata cannot name another role.
pub(crate) fn subject(role: &AuthRole, mut metadata: BTreeMap<String, String>) -> Subject {
    metadata.insert("role_name".to_owned(), shown_name(&role.name));
    let entity = Entity { name: role.login_name().to_owned(), metadata: metadata.clone(), ..Entity::default() };
    Subject {
        name: shown_name(&role.name),
        display_name: display_prefix(&role.mount),
        metadata,
        entity,
        claimed_groups: [].into(),
    }
}
