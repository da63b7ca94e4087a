//! AppRole: a role id, and a secret id of which the cluster keeps the hash.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use symbolon_client::delegation::SecretId;
use symbolon_client::now_ms;

use super::settings::{Subject, TokenSettings, admits, lie_within, parse};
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
    /// In place of the role's.
    pub(crate) token_bound_cidrs: Vec<String>,
    pub(crate) secret_id_ttl: u64,
}

/// The cluster checks that too, and counts the uses.
pub(crate) fn is_live(secret_id: &SecretId) -> bool {
    secret_id.expires_ms.is_none_or(|end_ms| now_ms() < end_ms)
}

impl RoleSettings {
    /// The subject of a secret id that the role has, and the settings of its token.
    pub(super) fn check(self, secret_id: &SecretId, peer: IpAddr) -> Result<(Subject, TokenSettings), Failure> {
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
        let mut token = self.token;
        if !own.token_bound_cidrs.is_empty() {
            token.token_bound_cidrs = own.token_bound_cidrs;
        }
        let mut metadata = own.metadata;
        metadata.insert("role_name".to_owned(), secret_id.role.to_string());
        let display_name = secret_id.mount.as_str().replace('/', "-");
        Ok((Subject { name: secret_id.role.to_string(), display_name, metadata }, token))
    }
}
